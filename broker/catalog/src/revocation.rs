//! Tells the sessions that have logged in with a password when it is *revoked*.
//!
//! A password is revoked when its credential is deleted. That of one of the [`FIRST_USERS`] is also revoked when it is replaced,
//! because their clients find the new one under the cluster's URL. Other users' sessions outlast a change of the password: their
//! applications get the new one only later, and would be down until then.

use std::collections::HashMap;
use std::sync::Arc;

use lockgate_common::names::FIRST_USERS;
use tokio::sync::watch;

use crate::{Catalog, CatalogImage, ScramCredential, ScramMechanism};

#[derive(PartialEq, Eq, Hash)]
struct CredentialName {
    user: String,
    mechanism: ScramMechanism,
}

impl CredentialName {
    fn find_in<'a>(&self, image: &'a CatalogImage) -> Option<&'a ScramCredential> {
        image.users.get(&self.user)?.get(&self.mechanism)
    }

    /// Whether `image` revokes the password, whose credential was `earlier`.
    fn is_revoked(&self, earlier: Option<&ScramCredential>, image: &CatalogImage) -> bool {
        let current = self.find_in(image);
        current.is_none() || (current != earlier && FIRST_USERS.contains(&self.user.as_str()))
    }
}

/// A channel for each existing credential that has been used to log in. Closing it signals the revocation.
#[derive(Default)]
pub(crate) struct PasswordWatches(HashMap<CredentialName, watch::Sender<()>>);

impl PasswordWatches {
    pub(crate) fn signal_revocations(&mut self, before: &CatalogImage, after: &CatalogImage) {
        if !Arc::ptr_eq(&before.users, &after.users) {
            self.0.retain(|name, _| !name.is_revoked(name.find_in(before), after));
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
    /// Watches the password that was checked against `credential`.
    pub fn watch_password(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        credential: &ScramCredential,
    ) -> PasswordRevocation {
        let name = CredentialName { user: user.to_owned(), mechanism };
        let mut watches = self.password_watches.lock();

        // The catalog may have changed since the check.
        if name.is_revoked(Some(credential), &self.image()) {
            let (_, closed_channel) = watch::channel(());
            return PasswordRevocation(closed_channel);
        }
        PasswordRevocation(watches.0.entry(name).or_default().subscribe())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::CatalogRecord;
    use crate::ScramMechanism::{Sha256, Sha512};

    fn credential(salt: u8) -> ScramCredential {
        ScramCredential { iterations: 1, salt: vec![salt], stored_key: Vec::new(), server_key: Vec::new() }
    }

    #[test]
    fn password_is_revoked_by_deletion_and_that_of_a_first_user_also_by_replacement() {
        for user in ["admin", "alice"] {
            let set = |mechanism, salt| CatalogRecord::UserCredential {
                user: user.to_owned(),
                mechanism,
                credential: credential(salt),
            };
            let delete = |mechanism| CatalogRecord::UserCredentialDeleted { user: user.to_owned(), mechanism };

            for (changes, is_revoked) in [
                (vec![set(Sha256, 2), delete(Sha256), set(Sha512, 1)], false),
                (vec![set(Sha512, 2)], user == "admin"),
                (vec![set(Sha512, 2), delete(Sha512)], true),
                (vec![delete(Sha512), set(Sha512, 2)], true),
            ] {
                let catalog = Catalog::new(/* controller */ None);
                let publish = |record: &CatalogRecord| {
                    let mut image = CatalogImage::clone(&catalog.image());
                    image.apply(record);
                    catalog.publish(image);
                };
                publish(&set(Sha512, 1));

                let revocation = catalog.watch_password(user, Sha512, &credential(1));
                changes.iter().for_each(publish);
                assert_eq!(revocation.wait().now_or_never().is_some(), is_revoked, "{changes:?}");
            }
        }
    }

    #[test]
    fn password_that_is_deleted_during_the_login_is_revoked() {
        let revocation = Catalog::new(/* controller */ None).watch_password("alice", Sha512, &credential(1));
        assert!(revocation.wait().now_or_never().is_some());
    }
}
