//! Changes of a password without an outage, and comparisons of passwords.
//!
//! A user has a credential for each SCRAM mechanism. It has the current password, and on request also the previous one. SCRAM
//! tells the salt and the iterations before the client proves its password, so the two share both.
//!
//! A client that knows the salt derives a password's stored key (RFC 5802), by which a broker recognizes the password. Nobody can
//! log in with that key. Mechanisms have the numbers of Kafka's protocol.

use serde::{Deserialize, Serialize};

/// One of the two passwords of a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PasswordAge {
    Current,
    Previous,
}

impl PasswordAge {
    pub const ALL: [Self; 2] = [Self::Current, Self::Previous];
}

/// What DescribeUserScramCredentials adds to a credential on request. It is binary, because a response may list all users: one
/// byte of flags, and then the salt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialDetails {
    pub has_previous_password: bool,
    /// Whether all brokers accept previous passwords, which they do not during an upgrade.
    pub can_keep_previous_password: bool,
    /// It is no secret: SCRAM tells it to everybody who begins a login.
    pub salt: Vec<u8>,
}

impl CredentialDetails {
    const HAS_PREVIOUS: u8 = 1;
    const CAN_KEEP_PREVIOUS: u8 = 2;

    pub fn encode(&self) -> Vec<u8> {
        let mut flags = 0;
        if self.has_previous_password {
            flags |= Self::HAS_PREVIOUS;
        }
        if self.can_keep_previous_password {
            flags |= Self::CAN_KEEP_PREVIOUS;
        }
        [&[flags], self.salt.as_slice()].concat()
    }

    pub fn decode(field: &[u8]) -> Option<Self> {
        let (flags, salt) = field.split_first()?;
        Some(Self {
            has_previous_password: flags & Self::HAS_PREVIOUS != 0,
            can_keep_previous_password: flags & Self::CAN_KEEP_PREVIOUS != 0,
            salt: salt.to_vec(),
        })
    }
}

/// The content of [`PASSWORD_OPTIONS_TAG`](super::PASSWORD_OPTIONS_TAG), in an upsertion that replaces a credential.
#[derive(Clone, Serialize, Deserialize)]
pub struct PasswordOptions {
    /// The stored key of the new password, with the salt and the iterations of the existing credential.
    pub stored_key: Vec<u8>,
    /// Whether the current password stays valid as the previous one. The upsertion then needs the existing salt.
    pub keep_previous: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CredentialName {
    pub user: String,
    pub mechanism: i8,
}

/// A request in [`PASSWORD_CHECK_TAG`](super::PASSWORD_CHECK_TAG). It names each credential at most once. The response tells for each
/// password which one of its credential it is, if any.
#[derive(Clone, Serialize, Deserialize)]
pub struct PasswordCheck {
    pub passwords: Vec<ComparedPassword>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct ComparedPassword {
    pub credential: CredentialName,
    pub stored_key: Vec<u8>,
}

/// A request in [`REMOVE_PREVIOUS_PASSWORDS_TAG`](super::REMOVE_PREVIOUS_PASSWORDS_TAG). It succeeds for credentials that have none.
#[derive(Clone, Serialize, Deserialize)]
pub struct RemovePreviousPasswordsRequest {
    pub credentials: Vec<CredentialName>,
}

/// The setting of a password for an existing credential. Brokers decide by it, and plans foresee their decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PasswordChange {
    /// Which of the credential's passwords the new one is, if any.
    pub same_as: Option<PasswordAge>,
    pub has_previous: bool,
    pub keep_previous: bool,
    pub changes_iterations: bool,
}

impl PasswordChange {
    pub fn is_same_password(self) -> bool {
        self.same_as == Some(PasswordAge::Current)
    }

    /// Whether the credential has a previous password afterwards.
    pub fn leaves_previous(self) -> bool {
        if self.is_same_password() { self.has_previous } else { self.keep_previous }
    }

    /// The passwords that are no longer valid afterwards, by their age before the change.
    pub fn ended_passwords(self) -> Vec<PasswordAge> {
        let mut ended = Vec::new();
        if !self.is_same_password() && !self.keep_previous {
            ended.push(PasswordAge::Current);
        }
        if self.has_previous && self.same_as.is_none() {
            ended.push(PasswordAge::Previous);
        }
        ended
    }

    pub fn check(self) -> Result<(), &'static str> {
        if self.changes_iterations && self.leaves_previous() {
            return Err(
                "The iterations cannot change while a previous password is kept, because both passwords share them. \
                        Change them after the previous password is removed.",
            );
        }
        Ok(())
    }
}

/// A password with which a client has logged in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedPassword {
    /// The SCRAM mechanism of the password's credential. PLAIN and HTTP use the user's strongest one.
    pub credential: String,
    pub age: PasswordAge,
    pub connections: usize,
    /// The time since the latest login with it.
    pub login_ms_ago: u64,
}

#[cfg(test)]
mod tests {
    use super::PasswordAge::{Current, Previous};
    use super::*;

    #[test]
    fn details_are_decoded_as_they_were_encoded() {
        for flags in 0..4 {
            let field = [flags, 7, 0, 255];
            assert_eq!(CredentialDetails::decode(&field).expect("flags and a salt").encode(), field);
        }
        assert_eq!(CredentialDetails::decode(&[]), None);
    }

    #[test]
    fn change_ends_only_the_passwords_that_it_drops() {
        let cases = [
            (Some(Current), false, vec![]),
            (Some(Current), true, vec![]),
            (Some(Previous), false, vec![Current]),
            (Some(Previous), true, vec![]),
            (None, false, vec![Current, Previous]),
            (None, true, vec![Previous]),
        ];
        for (same_as, keep_previous, ended) in cases {
            let change = PasswordChange { same_as, has_previous: true, keep_previous, changes_iterations: false };
            assert_eq!(change.ended_passwords(), ended, "{change:?}");
        }
    }
}
