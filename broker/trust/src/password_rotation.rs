//! Replaces the password of one of the first users while clients stay connected. It can be repeated after an interruption.

use lockgate_catalog::Catalog;

use super::files::FileAccess;
use super::users::{AdminCredential, credential_file, new_password, set_passwords};
use super::{ClusterTrust, FIRST_USERS, TrustError, parse_json, parse_json_at, to_json};

impl ClusterTrust {
    /// Replaces the password of one of the first users. During the change, the user's file has the old and the new
    /// password, and clients that read the file try both.
    pub async fn rotate_password(&self, user: &str, catalog: &Catalog) -> Result<(), TrustError> {
        if !FIRST_USERS.contains(&user) {
            let reason = format!(
                "the passwords of {} are kept here; set others with `lockgate user create`",
                FIRST_USERS.join(" and ")
            );
            return Err(TrustError::Refused(reason));
        }

        let _guard = self.rotation_lock.lock().await;
        let name = credential_file(user);

        self.add_next_password(&name).await?;
        let new_credential = self.install_next_password(&name, catalog).await?;
        self.forget_old_password(&name, new_credential).await?;
        tracing::info!(user, "password replaced");

        self.rewrite_client_config().await
    }

    /// Writes a new password beside the current one in the credential file `name`.
    /// If an interrupted attempt has left one there, it stays, because the catalog may have it already.
    async fn add_next_password(&self, name: &str) -> Result<(), TrustError> {
        let new_password = new_password();
        self.change_credential(name, move |credential| {
            if credential.next.is_some() {
                return None;
            }
            Some(AdminCredential { next: Some(new_password.clone()), ..credential })
        })
        .await
    }

    /// Writes the file's next password to the catalog. Returns the credential that has only this password.
    async fn install_next_password(&self, name: &str, catalog: &Catalog) -> Result<AdminCredential, TrustError> {
        let text = self.storage.read(name, FileAccess::Secret).await?.unwrap_or_default();
        let credential: AdminCredential = parse_json(&self.storage, name, &text)?;
        let Some(next_password) = credential.next.clone() else {
            return Err(TrustError::Refused("another rotation has changed it in the meantime".to_owned()));
        };

        let new_credential = AdminCredential { current: next_password, next: None, pending: false, ..credential };
        // Whichever password the catalog has now counts as outdated.
        set_passwords(catalog, vec![new_credential.clone()], |_image, _user| true).await?;
        Ok(new_credential)
    }

    /// Replaces the file's content with `new_credential`, unless another rotation has changed its next password.
    async fn forget_old_password(&self, name: &str, new_credential: AdminCredential) -> Result<(), TrustError> {
        self.change_credential(name, move |credential| {
            let is_same_rotation = credential.next.as_ref() == Some(&new_credential.current);
            if is_same_rotation { Some(new_credential.clone()) } else { None }
        })
        .await
    }

    /// Writes the client config again, since it contains a password. Does nothing in a bucket, which has no such file.
    async fn rewrite_client_config(&self) -> Result<(), TrustError> {
        if self.client_properties().is_none() {
            return Ok(());
        }
        self.write_client_config(&self.published_description().await?).await
    }

    /// Replaces the credential with the result of `change`, unless that is `None`.
    pub(super) async fn change_credential(
        &self,
        name: &str,
        change: impl Fn(AdminCredential) -> Option<AdminCredential> + Send + 'static,
    ) -> Result<(), TrustError> {
        let place = self.storage.place(name);
        self.storage
            .update(name, FileAccess::Secret, move |text| {
                let credential = parse_json_at(&place, text.unwrap_or_default())?;
                Ok(change(credential).as_ref().map(to_json))
            })
            .await
    }
}
