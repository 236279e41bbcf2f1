//! PLAIN (RFC 4616). Passwords are checked against the SCRAM credentials in the catalog, and never stored.
//!
//! Deriving a credential from a password is expensive on purpose. So a keyed hash of each correct password and its
//! credential is cached: reconnects are cheap, and a changed credential invalidates the entry.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use lockgate_catalog::revocation::CheckedPassword;
use lockgate_catalog::{ScramCredential, ScramMechanism, UserCredentials};
use lockgate_extensions::PasswordAge;
use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;

use super::SaslMechanism;
use super::{SaslFailure, SaslStep};
use crate::{Principal, Proof};

/// Each takes about 200 bytes.
const MAX_CACHED_PASSWORDS: usize = 10_000;
/// More would let wrong passwords occupy all processors.
const MAX_CONCURRENT_DERIVATIONS: usize = 2;
const MAX_NAME_OR_PASSWORD_BYTES: usize = 1024;

pub(super) struct PlainVerifier {
    /// The key of the hashes in the cache, and of fake credentials.
    secret: [u8; 32],
    /// The [`Self::cache_tag`] of each user's current and previous password.
    cache: Mutex<HashMap<(String, PasswordAge), Vec<u8>>>,
    derivations: Arc<Semaphore>,
}

/// Reads user name and password from the message `authzid\0user\0password`. The authorization id (`authzid`) names the user
/// as whom the client wants to act, and may be empty. Never panics.
pub fn parse(message: &[u8]) -> Result<(&str, &str), &'static str> {
    const WRONG_PART_COUNT: &str = "it does not have three parts";

    let text = std::str::from_utf8(message).map_err(|_| "it is not UTF-8")?;
    let (authzid, user_and_password) = text.split_once('\0').ok_or(WRONG_PART_COUNT)?;
    let (user, password) = user_and_password.split_once('\0').ok_or(WRONG_PART_COUNT)?;
    if password.contains('\0') {
        return Err(WRONG_PART_COUNT);
    }

    if user.is_empty() || password.is_empty() {
        return Err("user name or password is empty");
    }
    if user.len() > MAX_NAME_OR_PASSWORD_BYTES || password.len() > MAX_NAME_OR_PASSWORD_BYTES {
        return Err("user name or password is too long");
    }
    if !authzid.is_empty() && authzid != user {
        return Err("the authorization id is not the user");
    }
    Ok((user, password))
}

/// The strongest credential of the user. Credentials are sorted by mechanism, with the strongest last.
pub fn strongest_credential(user: &UserCredentials) -> Option<(ScramMechanism, &ScramCredential)> {
    user.iter().next_back().map(|(mechanism, credential)| (*mechanism, credential))
}

impl PlainVerifier {
    pub(super) fn new() -> Self {
        Self {
            secret: rand::random(),
            cache: Mutex::default(),
            derivations: Arc::new(Semaphore::new(MAX_CONCURRENT_DERIVATIONS)),
        }
    }

    pub(super) async fn authenticate(
        &self,
        users: &BTreeMap<String, Arc<UserCredentials>>,
        message: &[u8],
    ) -> SaslStep {
        let (user, password) = match parse(message) {
            Ok(parts) => parts,
            Err(reason) => return SaslStep::Failed(SaslFailure::malformed(SaslMechanism::Plain, reason)),
        };

        let credentials = users.get(user);
        let user_credential = credentials.and_then(|credentials| strongest_credential(credentials));
        if let Some(age) = self.verify(user, password, user_credential).await
            && let Some(credentials) = credentials
            && let Some((mechanism, _)) = user_credential
        {
            let password = CheckedPassword { credentials: credentials.clone(), mechanism, age };
            let principal = Principal::user(user).with_proof(Proof::Password(password));
            return SaslStep::Done { principal, bytes: Bytes::new(), ends_ms: None };
        }
        SaslStep::Failed(SaslFailure::refused(SaslMechanism::Plain, user, "unknown user or wrong password"))
    }

    /// Which of the user's passwords this is, if any. `user_credential` is `None` for an unknown user. A correct password is cached.
    async fn verify(
        &self,
        user: &str,
        password: &str,
        user_credential: Option<(ScramMechanism, &ScramCredential)>,
    ) -> Option<PasswordAge> {
        // An unknown user takes the same derivation, so that the response time does not reveal which users exist.
        let (mechanism, credential) = match user_credential {
            Some((mechanism, credential)) => (mechanism, credential.clone()),
            None => (ScramMechanism::Sha512, super::scram::fake_credential(ScramMechanism::Sha512, user, &self.secret)),
        };

        for age in PasswordAge::ALL {
            if self.is_cached(user, age, &self.cache_tag(password, &credential, age)) {
                return Some(age);
            }
        }

        let age = self.derive_and_compare(mechanism, password.to_owned(), credential.clone()).await?;
        self.add_to_cache(user, age, self.cache_tag(password, &credential, age));
        Some(age)
    }

    /// Which of the credential's passwords this is. One derivation serves for both, since they share the salt. It runs on a
    /// blocking thread, so that it does not hold up connections.
    async fn derive_and_compare(
        &self,
        mechanism: ScramMechanism,
        password: String,
        credential: ScramCredential,
    ) -> Option<PasswordAge> {
        let permit = self.derivations.clone().acquire_owned().await.ok()?;
        let derivation = tokio::task::spawn_blocking(move || {
            // The thread holds the permit, because it runs on if this future is dropped.
            let _permit = permit;
            let salted_password =
                mechanism.salted_password(password.as_bytes(), &credential.salt, credential.iterations);
            // Only the stored key is compared, so the derived credential needs no copy of the salt.
            let derived_credential =
                ScramCredential::from_salted(mechanism, &salted_password, Vec::new(), credential.iterations);
            credential.age_of_key(&derived_credential.stored_key)
        });
        derivation.await.unwrap_or(None)
    }

    /// A keyed hash of the password and a stored key. It is cheap to compute, and changes if either of them changes.
    fn cache_tag(&self, password: &str, credential: &ScramCredential, age: PasswordAge) -> Vec<u8> {
        let stored_key = credential.keys(age).unwrap_or_default().stored_key;
        // The key is hashed to a fixed length, so that no part of a password can stand in for it.
        let mut message = ScramMechanism::Sha256.hash(&stored_key);
        message.extend_from_slice(password.as_bytes());
        ScramMechanism::Sha256.hmac(&self.secret, &message)
    }

    fn is_cached(&self, user: &str, age: PasswordAge, tag: &[u8]) -> bool {
        self.cache.lock().get(&(user.to_owned(), age)).is_some_and(|cached_tag| cached_tag.ct_eq(tag).into())
    }

    fn add_to_cache(&self, user: &str, age: PasswordAge, tag: Vec<u8>) {
        let key = (user.to_owned(), age);
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED_PASSWORDS && !cache.contains_key(&key) {
            cache.clear();
        }
        cache.insert(key, tag);
    }
}
