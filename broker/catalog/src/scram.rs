//! Derives the stored credential of a SCRAM password (RFC 5802, RFC 7677).

use std::num::NonZeroU32;

use ring::{digest, hmac, pbkdf2};

use super::{ScramCredential, ScramMechanism};

/// Salt length of credentials that the broker creates.
pub const SALT_OCTETS: usize = 32;

/// The functions of RFC 5802 for each mechanism.
impl ScramMechanism {
    pub fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec()
    }

    pub fn hash(self, message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message).as_ref().to_vec()
    }

    /// The length of the hash in bytes.
    pub fn octets(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// `Hi` of RFC 5802, which is slow by design.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.octets()];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        salted
    }
}

impl ScramCredential {
    /// Derives the credential from a salted password, which admin clients send.
    pub fn from_salted(mechanism: ScramMechanism, salted: &[u8], salt: Vec<u8>, iterations: u32) -> Self {
        let stored_key = mechanism.hash(&mechanism.hmac(salted, b"Client Key"));
        Self { iterations, salt, stored_key, server_key: mechanism.hmac(salted, b"Server Key") }
    }

    /// Derives the credential from a password, with a new salt.
    pub fn from_password(mechanism: ScramMechanism, password: &str, iterations: u32) -> Self {
        let salt: [u8; SALT_OCTETS] = rand::random();
        let salted = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        Self::from_salted(mechanism, &salted, salt.to_vec(), iterations)
    }
}
