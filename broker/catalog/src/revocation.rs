//! Tells the sessions that have logged in with a password when it is *revoked*.
//!
//! A password is revoked when it is neither the current nor the previous one of its credential. A password that is set again with a
//! new salt, as Kafka's tools do, cannot be told from another one, and so counts as revoked.

use std::collections::HashMap;
use std::sync::Arc;

use lockgate_extensions::PasswordAge;
use tokio::sync::watch;

use crate::scram::PasswordKeys;
use crate::{Catalog, CatalogImage, ScramCredential, ScramMechanism, UserCredentials};

/// The password with which a client has logged in. It must not be logged.
#[derive(Clone)]
pub struct CheckedPassword {
    /// The user's credentials at the login.
    pub credentials: Arc<UserCredentials>,
    /// The mechanism of the credential that the password was checked against.
    pub mechanism: ScramMechanism,
    /// The password's age at the login.
    pub age: PasswordAge,
}

impl CheckedPassword {
    fn credential_and_keys(&self) -> Option<(&ScramCredential, PasswordKeys)> {
        let credential = self.credentials.get(&self.mechanism)?;
        Some((credential, credential.keys(self.age)?))
    }

    /// The password's [id](PasswordKeys::id) as it is stored, which may be empty.
    pub fn stored_id(&self) -> Vec<u8> {
        self.credential_and_keys().map(|(_, keys)| keys.id).unwrap_or_default()
    }

    /// The password's age among the credentials that the user has now, or `None` if it is revoked.
    pub fn age_in(&self, credentials: Option<&Arc<UserCredentials>>) -> Option<PasswordAge> {
        let credentials = credentials?;
        if Arc::ptr_eq(credentials, &self.credentials) {
            return Some(self.age);
        }

        let (credential_at_login, keys_at_login) = self.credential_and_keys()?;
        let id = credential_at_login.id_of(&keys_at_login);
        let credential = credentials.get(&self.mechanism)?;
        // A password that was hashed again has other keys, but the same id.
        PasswordAge::ALL.into_iter().find(|age| {
            credential.keys(*age).is_some_and(|keys| keys.stored_key == keys_at_login.stored_key || keys.id == id)
        })
    }
}

#[derive(PartialEq, Eq, Hash)]
struct PasswordName {
    user: String,
    stored_key: Vec<u8>,
}

struct WatchedPassword {
    password: CheckedPassword,
    /// Closing this channel signals the revocation.
    channel: watch::Sender<()>,
}

/// The valid passwords that have been used to log in.
#[derive(Default)]
pub(crate) struct PasswordWatches(HashMap<PasswordName, WatchedPassword>);

impl PasswordWatches {
    pub(crate) fn signal_revocations(&mut self, before: &CatalogImage, after: &CatalogImage) {
        if !Arc::ptr_eq(&before.users, &after.users) {
            self.0.retain(|name, watched| {
                let has_sessions = !watched.channel.is_closed();
                has_sessions && watched.password.age_in(after.users.get(&name.user)).is_some()
            });
        }
    }
}

/// The future revocation of one password.
pub struct PasswordRevocation(watch::Receiver<()>);

impl PasswordRevocation {
    pub async fn wait(mut self) {
        // Nothing is ever sent, so this returns when the channel is closed.
        _ = self.0.changed().await;
    }
}

impl Catalog {
    pub fn watch_password(&self, user: &str, password: &CheckedPassword) -> PasswordRevocation {
        let mut watches = self.password_watches.lock();

        // The catalog may have changed since the check.
        let is_valid = password.age_in(self.image().users.get(user)).is_some();
        if is_valid && let Some((_, keys)) = password.credential_and_keys() {
            let name = PasswordName { user: user.to_owned(), stored_key: keys.stored_key };
            let watched = watches
                .0
                .entry(name)
                .or_insert_with(|| WatchedPassword { password: password.clone(), channel: watch::Sender::new(()) });
            return PasswordRevocation(watched.channel.subscribe());
        }

        let (_, closed_channel) = watch::channel(());
        PasswordRevocation(closed_channel)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use lockgate_extensions::PasswordChange;
    use rand::RngExt;

    use super::*;
    use crate::CatalogRecord;
    use crate::ScramMechanism::{Sha256, Sha512};

    struct Password(u8);

    struct Iterations(u32);

    fn credential(Password(password): Password, salt: &[u8], Iterations(iterations): Iterations) -> ScramCredential {
        let salted = Sha512.salted_password(&[password], salt, iterations);
        ScramCredential::from_salted(Sha512, &salted, salt.to_vec(), iterations)
    }

    fn set(mechanism: ScramMechanism, credential: ScramCredential) -> CatalogRecord {
        CatalogRecord::UserCredential { user: "alice".to_owned(), mechanism, credential }
    }

    fn publish(catalog: &Catalog, record: &CatalogRecord) {
        let mut image = CatalogImage::clone(&catalog.image());
        image.apply(record);
        catalog.publish(image);
    }

    fn current_password(catalog: &Catalog) -> CheckedPassword {
        let credentials = catalog.image().users["alice"].clone();
        CheckedPassword { credentials, mechanism: Sha512, age: PasswordAge::Current }
    }

    #[test]
    fn password_is_revoked_by_deletion_and_by_replacement() {
        let first = credential(Password(1), b"salt", Iterations(1));
        let delete = |mechanism| CatalogRecord::UserCredentialDeleted { user: "alice".to_owned(), mechanism };

        for (changes, is_revoked) in [
            (
                vec![
                    set(Sha256, credential(Password(2), b"other", Iterations(1))),
                    delete(Sha256),
                    set(Sha512, first.clone()),
                ],
                false,
            ),
            (vec![set(Sha512, credential(Password(2), b"salt", Iterations(1)))], true),
            (vec![set(Sha512, credential(Password(1), b"other", Iterations(1)))], true),
            (vec![delete(Sha512), set(Sha512, first.clone())], true),
        ] {
            let catalog = Catalog::for_single_broker();
            publish(&catalog, &set(Sha512, first.clone()));

            let revocation = catalog.watch_password("alice", &current_password(&catalog));
            for record in &changes {
                publish(&catalog, record);
            }
            assert_eq!(revocation.wait().now_or_never().is_some(), is_revoked, "{changes:?}");
        }
    }

    #[test]
    fn password_that_is_replaced_during_the_login_is_revoked() {
        let catalog = Catalog::for_single_broker();
        publish(&catalog, &set(Sha512, credential(Password(1), b"salt", Iterations(1))));
        let password = current_password(&catalog);
        publish(&catalog, &set(Sha512, credential(Password(2), b"other", Iterations(1))));
        assert!(catalog.watch_password("alice", &password).wait().now_or_never().is_some());
    }

    #[test]
    fn sessions_end_exactly_when_their_password_no_longer_logs_in() {
        let mut random = lockgate_seed::rng(11);
        let catalog = Catalog::for_single_broker();
        publish(&catalog, &set(Sha512, credential(Password(0), b"salt", Iterations(1))));
        let mut sessions = vec![(0, catalog.watch_password("alice", &current_password(&catalog)))];

        for _ in 0..300 {
            let old = catalog.image().users["alice"][&Sha512].clone();
            let age_in = |stored: &ScramCredential, password| {
                stored
                    .age_of_key(&credential(Password(password), &stored.salt, Iterations(stored.iterations)).stored_key)
            };
            let password = random.random_range(0..3);
            let iterations = random.random_range(1..3);
            let change = PasswordChange {
                same_as: age_in(&old, password),
                has_previous: old.previous.is_some(),
                keep_previous: random.random(),
                changes_iterations: iterations != old.iterations,
            };
            let shares_salt = change.keep_previous && !change.changes_iterations;
            let salt = if shares_salt { old.salt.clone() } else { random.random::<[u8; 8]>().to_vec() };
            let Ok(new) = old.changed_to(credential(Password(password), &salt, Iterations(iterations)), change) else {
                assert!(change.check().is_err());
                continue;
            };
            publish(&catalog, &set(Sha512, new.clone()));

            assert_eq!(age_in(&new, password), Some(PasswordAge::Current));
            assert_eq!(new.previous.is_some(), change.leaves_previous());
            sessions.retain(|(password, revocation)| {
                let has_ended = revocation.0.has_changed().is_err();
                let age_before = age_in(&old, *password).expect("the session has not ended before");
                assert_eq!(has_ended, age_in(&new, *password).is_none(), "{change:?}");
                assert_eq!(has_ended, change.ended_passwords().contains(&age_before), "{change:?}");
                !has_ended
            });
            sessions.push((password, catalog.watch_password("alice", &current_password(&catalog))));
        }
    }
}
