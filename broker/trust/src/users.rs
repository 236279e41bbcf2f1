//! Creates the credentials of the first users, and installs them in the catalog.
//!
//! A credential is *pending* from the creation of its file until its password is in the catalog.

use std::convert::Infallible;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use lockgate_auth::sasl::DEFAULT_ITERATIONS;
use lockgate_catalog::{
    Catalog, CatalogError, CatalogImage, CatalogRecord, ChangeError, ScramCredential, ScramMechanism,
};
use rand::RngExt;
use rand::distr::Alphanumeric;
use serde::{Deserialize, Serialize};

use super::files::FileAccess;
use super::storage::TrustStorage;
use super::{ClusterTrust, FIRST_USERS, TrustError, parse_json, to_json};

pub(super) const PASSWORD_CHARACTERS: usize = 32;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredPassword {
    pub(super) password: String,
}

/// `admin/<user>.json`. While a password is replaced, `next` is the new one; clients try both.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AdminCredential {
    pub(super) username: String,
    pub(super) mechanism: ScramMechanism,
    pub(super) current: StoredPassword,
    #[serde(default)]
    pub(super) next: Option<StoredPassword>,
    /// The catalog does not have this password yet, because the file is new or replaces a lost one.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(super) pending: bool,
}

fn is_false(value: &bool) -> bool {
    !value
}

pub(super) fn credential_file(user: &str) -> String {
    format!("admin/{user}.json")
}

pub(super) fn new_password() -> StoredPassword {
    StoredPassword {
        password: rand::rng().sample_iter(Alphanumeric).take(PASSWORD_CHARACTERS).map(char::from).collect(),
    }
}

pub(super) async fn read_or_create_user(storage: &TrustStorage, user: &str) -> Result<AdminCredential, TrustError> {
    let name = credential_file(user);
    if let Some(text) = storage.read(&name, FileAccess::Secret).await? {
        return parse_json(storage, &name, &text);
    }

    let credential = AdminCredential {
        username: user.to_owned(),
        mechanism: ScramMechanism::Sha512,
        current: new_password(),
        next: None,
        pending: true,
    };
    let stored_text = storage.create(&name, FileAccess::Secret, to_json(&credential)).await?;
    parse_json(storage, &name, &stored_text)
}

impl ClusterTrust {
    /// Adds missing first users to the catalog, and the new passwords of users whose file was lost. Does not overwrite
    /// other passwords.
    pub fn install_users<'a>(&'a self, catalog: &'a Catalog) -> BoxFuture<'a, Result<(), TrustError>> {
        Box::pin(async move {
            let image_before = catalog.image();
            let credentials = self.credentials_to_install(&image_before).await?;
            if credentials.is_empty() {
                return Ok(());
            }

            let pending_users: Vec<String> = credentials
                .iter()
                .filter(|credential| credential.pending)
                .map(|credential| credential.username.clone())
                .collect();
            let is_missing_or_pending = |image: &CatalogImage, user: &str| {
                !image.users.contains_key(user) || pending_users.iter().any(|name| name == user)
            };
            set_passwords(catalog, credentials, is_missing_or_pending).await?;

            for user in &pending_users {
                self.clear_pending_mark(user).await?;

                // If the user existed before, its file was created to replace a lost one, and not for a new cluster.
                if image_before.users.contains_key(user.as_str()) {
                    self.is_first_start.store(false, Ordering::Relaxed);
                    tracing::warn!(user, "password replaced, because its file was missing");
                }
            }
            Ok(())
        })
    }

    /// The credentials of the first users that are missing from the catalog, and the credentials that are pending.
    async fn credentials_to_install(&self, image: &CatalogImage) -> Result<Vec<AdminCredential>, TrustError> {
        let mut credentials = Vec::new();
        for user in FIRST_USERS {
            let is_missing = !image.users.contains_key(user);
            if is_missing || self.pending_users.contains(&user) {
                // The file is read again, because another broker may have installed the password since the start.
                let credential = read_or_create_user(&self.storage, user).await?;
                if is_missing || credential.pending {
                    credentials.push(credential);
                }
            }
        }
        Ok(credentials)
    }

    /// Records in the user's file that the catalog has the password.
    async fn clear_pending_mark(&self, user: &str) -> Result<(), TrustError> {
        self.change_credential(&credential_file(user), |credential| {
            if credential.pending { Some(AdminCredential { pending: false, ..credential }) } else { None }
        })
        .await
    }
}

/// Writes the users' current passwords to the catalog. `is_outdated` gets the image at the time of the change and a
/// user's name, and says whether that user's password is to be written.
pub(super) async fn set_passwords(
    catalog: &Catalog,
    users: Vec<AdminCredential>,
    is_outdated: impl Fn(&CatalogImage, &str) -> bool + Send + Sync,
) -> Result<(), TrustError> {
    let records = tokio::task::spawn_blocking(move || derive_credentials(&users))
        .await
        .map_err(|error| TrustError::Catalog(CatalogError::Log(error.to_string().into())))?;

    let change = catalog.change::<(), Infallible>(|image| {
        let needed_records = records
            .iter()
            .filter(|record| matches!(record, CatalogRecord::UserCredential { user, .. } if is_outdated(image, user)));
        Ok((needed_records.cloned().collect(), ()))
    });
    change.await.map_err(|error| match error {
        ChangeError::Catalog(error) => TrustError::Catalog(error),
        ChangeError::Refused(never) => match never {},
    })
}

/// Derives credentials for both SCRAM mechanisms, since clients may use either. The derivations run in parallel,
/// because they delay the broker's start. The passwords are random and long, so a low iteration count is enough.
fn derive_credentials(users: &[AdminCredential]) -> Vec<CatalogRecord> {
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for user in users {
            for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
                threads.push(scope.spawn(move || CatalogRecord::UserCredential {
                    user: user.username.clone(),
                    mechanism,
                    credential: ScramCredential::from_password(mechanism, &user.current.password, DEFAULT_ITERATIONS),
                }));
            }
        }
        threads.into_iter().map(|thread| thread.join().expect("hashing does not panic")).collect()
    })
}
