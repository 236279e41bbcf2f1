//! Derives the stored credential of a SCRAM password (RFC 5802, RFC 7677), and changes its password.
//!
//! A credential has the current password, and may have the previous one: see [`PasswordAge`].

use std::num::NonZeroU32;

use lockgate_extensions::{PasswordAge, PasswordChange};
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};

use super::{ScramCredential, ScramMechanism};

/// Salt length of credentials that the broker creates.
pub const SALT_OCTETS: usize = 32;

const PASSWORD_ID_OCTETS: usize = 16;

/// What a credential stores of one password. It must not be logged.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordKeys {
    #[serde(with = "super::record::base64_bytes")]
    pub stored_key: Vec<u8>,
    #[serde(with = "super::record::base64_bytes")]
    pub server_key: Vec<u8>,
    /// Names the password without revealing anything about it, and stays when the password is hashed again. It is empty for the
    /// first password with a salt, whose id is that salt.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::record::base64_bytes")]
    pub id: Vec<u8>,
}

impl ScramMechanism {
    /// The mechanism with this number in Kafka's protocol.
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Sha256, Self::Sha512].into_iter().find(|mechanism| *mechanism as i8 == code)
    }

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
        let server_key = mechanism.hmac(salted, b"Server Key");
        Self { iterations, salt, stored_key, server_key, password_id: Vec::new(), previous: None }
    }

    /// Derives the credential from a password, with a new salt.
    pub fn from_password(mechanism: ScramMechanism, password: &str, iterations: u32) -> Self {
        let salt: [u8; SALT_OCTETS] = rand::random();
        let salted = mechanism.salted_password(password.as_bytes(), &salt, iterations);
        Self::from_salted(mechanism, &salted, salt.to_vec(), iterations)
    }

    pub fn keys(&self, age: PasswordAge) -> Option<PasswordKeys> {
        match age {
            PasswordAge::Current => Some(self.current_keys()),
            PasswordAge::Previous => self.previous.as_deref().cloned(),
        }
    }

    fn current_keys(&self) -> PasswordKeys {
        PasswordKeys {
            stored_key: self.stored_key.clone(),
            server_key: self.server_key.clone(),
            id: self.password_id.clone(),
        }
    }

    /// The id of one of this credential's passwords, which is never empty.
    pub fn id_of(&self, keys: &PasswordKeys) -> Vec<u8> {
        if keys.id.is_empty() { self.salt.clone() } else { keys.id.clone() }
    }

    /// Which password has this stored key, if any.
    pub fn age_of_key(&self, stored_key: &[u8]) -> Option<PasswordAge> {
        // Hashes are compared, so that the time of a comparison tells nothing about the keys.
        let hash = |key: &[u8]| ScramMechanism::Sha256.hash(key);
        let wanted_hash = hash(stored_key);
        PasswordAge::ALL
            .into_iter()
            .find(|age| self.keys(*age).is_some_and(|keys| hash(&keys.stored_key) == wanted_hash))
    }

    /// The credential after `change`, which sets the password of `new`.
    pub fn changed_to(&self, new: Self, change: PasswordChange) -> Result<Self, &'static str> {
        change.check()?;
        let kept_password = if change.keep_previous { Some(Box::new(self.current_keys())) } else { None };

        let Some(known) = change.same_as.and_then(|age| self.keys(age)) else {
            let shares_salt = new.salt == self.salt;
            if change.keep_previous && !shares_salt {
                return Err("The password was changed by somebody else at the same time. Try again.");
            }
            let password_id =
                if shares_salt { rand::random::<[u8; PASSWORD_ID_OCTETS]>().to_vec() } else { Vec::new() };
            return Ok(Self { password_id, previous: kept_password, ..new });
        };

        if change.changes_iterations {
            return Ok(Self { password_id: self.id_of(&known), ..new });
        }
        if change.is_same_password() {
            return Ok(self.clone());
        }
        // The previous password becomes the current one again.
        Ok(Self {
            stored_key: known.stored_key,
            server_key: known.server_key,
            password_id: known.id,
            previous: kept_password,
            ..self.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Catalogs and backups contain this text.
    #[test]
    fn stored_form_never_changes() {
        let plain = json!({"iterations": 4096, "salt": "AQ==", "stored_key": "Ag==", "server_key": "Aw=="});
        let mut with_previous = plain.clone();
        with_previous["password_id"] = json!("BA==");
        with_previous["previous"] = json!({"stored_key": "BQ==", "server_key": "Bg==", "id": "Bw=="});

        for text in [plain, with_previous] {
            let credential: ScramCredential = serde_json::from_value(text.clone()).expect("a credential");
            assert_eq!(json!(credential), text);
        }
    }
}
