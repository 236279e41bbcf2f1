//! A login with a password, and its mechanisms.

use std::fmt;
use std::str::FromStr;

use lockgate_common::Secret;

use crate::error::Result;

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    pub mechanism: SaslMechanism,
    pub username: String,
    pub password: Secret,
}

/// SASL mechanisms that carry a name and a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl SaslMechanism {
    /// All mechanisms, the strongest first.
    pub const BY_STRENGTH: [Self; 3] = [Self::ScramSha512, Self::ScramSha256, Self::Plain];

    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

impl fmt::Display for SaslMechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for SaslMechanism {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::BY_STRENGTH
            .into_iter()
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("{text:?} is not one of PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512"))
    }
}
