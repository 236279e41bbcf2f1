//! Replaces the certificate authority and the passwords of the first users while clients stay connected. Every step can
//! be repeated after an interruption.
//!
//! The rotation of the authority has three steps. Clients and brokers trust what is in the *bundle*, `public/ca.pem`.
//!
//! | step | stage afterwards | in the bundle | signs |
//! | --- | --- | --- | --- |
//! | begin | `Begun` | old and new | old |
//! | switch | `Switched` | old and new | new |
//! | finish | `Settled` | new | new |

use std::time::Duration;

use lockgate_catalog::{Catalog, CatalogImage};
use lockgate_common::extensions::{AuthorityProgress, AuthorityStage, AuthorityStep};
use lockgate_common::pem;
use rustls::pki_types::CertificateDer;

use super::authority::{ClusterAuthority, is_cluster_authority};
use super::authority_file::AuthorityFile;
use super::files::FileAccess;
use super::layout::TrustStorage;
use super::{
    AUTHORITY, AdminCredential, CA_BUNDLE, CLUSTER, ClusterDescription, ClusterTrust, FIRST_USERS, TrustError,
    credential_file, new_password, parse_json, parse_json_at, set_passwords, signed_authority, to_json,
};

/// Time after which a single broker uses a changed authority. It reads the file every 3 s.
const SINGLE_BROKER_DELAY_MS: i64 = 10_000;

/// A repeated switch within this time after the rotation is taken for a repetition, and succeeds.
const REPEAT_WINDOW_MS: i64 = 24 * 3_600 * 1_000;

const NO_REQUEST: &str = "the cluster has no pending certificate signing request: run `lockgate cluster rotate-ca \
     request`, and have its output signed";

const UNFINISHED: &str = "the previous CA is still trusted: run `lockgate cluster rotate-ca finish` first";

/// The state of a rotation.
struct AuthorityRotation {
    stage: AuthorityStage,
    changed_ms: i64,
    signing: ClusterAuthority,
    /// The next authority.
    /// It exists before the rotation begins if a certificate was requested for it, or if the first step was interrupted.
    next: Option<ClusterAuthority>,
}

impl ClusterTrust {
    /// The interval at which brokers in a cluster read the authorities, with two requests to the bucket. Tests shorten it in a
    /// development build.
    pub fn authority_check_interval() -> Duration {
        if cfg!(debug_assertions)
            && let Ok(variable) = std::env::var("LOCKGATE_TEST_AUTHORITY_CHECK_MS")
            && let Ok(ms) = variable.parse()
        {
            return Duration::from_millis(ms);
        }
        Duration::from_secs(30)
    }

    /// Reads the authority again, since another broker may have replaced it. If the file is missing, the broker keeps
    /// the one in use.
    pub async fn refresh_authority(&self) -> Result<(), TrustError> {
        let Some(text) = self.layout.read(AUTHORITY, FileAccess::Secret).await? else { return Ok(()) };
        let authority = AuthorityFile::read(&text).signing(&self.layout.place(AUTHORITY))?;
        if *authority.certificate() != self.authority_certificate() {
            tracing::info!("certificate authority changed: renewing this broker's certificates");
            self.authority.store(authority.into());
        }
        Ok(())
    }

    /// Does a step of the rotation, unless it is done already: create the next authority and trust both, sign with the
    /// next one, stop trusting the old one. Each step has to wait until all brokers use the result of the previous one.
    pub async fn rotate_authority(&self, step: AuthorityStep) -> Result<AuthorityProgress, TrustError> {
        let _guard = self.rotating.lock().await;

        // After an interrupted switch, this broker itself may still use the old authority.
        let certificate_in_use = self.authority_certificate();
        self.refresh_authority().await?;
        let found = self.read_rotation().await?;
        let wait_ms = if *found.signing.certificate() == certificate_in_use {
            self.remaining_wait_ms(found.changed_ms)
        } else {
            SINGLE_BROKER_DELAY_MS.max(self.remaining_wait_ms(found.changed_ms))
        };

        match (step, found.stage) {
            (AuthorityStep::Begin, AuthorityStage::Settled) => {
                let certificates_from_pki = None;
                self.trust_next(certificates_from_pki).await?;
            }
            (AuthorityStep::Switch, AuthorityStage::Begun) | (AuthorityStep::Finish, AuthorityStage::Switched)
                if wait_ms > 0 =>
            {
                let wait_seconds = u64::try_from(wait_ms).unwrap_or(0).div_ceil(1000);
                return Ok(AuthorityProgress { stage: found.stage, wait_seconds });
            }
            (AuthorityStep::Switch, AuthorityStage::Begun) => self.sign_with_next().await?,
            (AuthorityStep::Finish, AuthorityStage::Switched) => {
                let bundle = pem::certificate_text(found.signing.path());
                self.layout.replace(CA_BUNDLE, FileAccess::Public, bundle).await?;
            }
            (AuthorityStep::Switch, AuthorityStage::Settled) => {
                let repeats_finished_rotation =
                    found.next.is_none() && self.clock.now_ms() <= found.changed_ms.saturating_add(REPEAT_WINDOW_MS);
                if !repeats_finished_rotation {
                    return Err(refusal("clients trust no next authority yet: begin first"));
                }
            }
            (AuthorityStep::Finish, AuthorityStage::Begun) => {
                return Err(refusal("the former authority still signs: switch first"));
            }
            // The step is done already.
            _ => {}
        }

        let stage = self.read_rotation().await?.stage;
        tracing::info!(?step, ?stage, "certificate authority rotation step done");
        Ok(AuthorityProgress { stage, wait_seconds: 0 })
    }

    /// A certificate signing request for the next authority, as PEM text. Creates the authority if there is none yet;
    /// clients and brokers trust it only when the rotation begins.
    pub async fn request_authority_certificate(&self) -> Result<String, TrustError> {
        let _guard = self.rotating.lock().await;
        if self.read_rotation().await?.stage == AuthorityStage::Switched {
            return Err(refusal(UNFINISHED));
        }

        let new_authority = ClusterAuthority::generate(&self.cluster_id, self.clock.now_ms())?;
        self.change_authority_file(move |file| {
            if file.next.is_some() {
                return Ok(None);
            }
            Ok(Some(AuthorityFile { next: Some(new_authority.clone()), ..file }))
        })
        .await?;

        let next = self.read_rotation().await?.next;
        let next = next.ok_or_else(|| refusal("another rotation has used it in the meantime: request it again"))?;
        Ok(next.request(&self.cluster_id)?)
    }

    /// Begins the rotation with the certificate that another PKI has made for the request. `text` has the certificate as PEM,
    /// followed by its issuers up to the root. Nothing changes unless brokers and clients can use it.
    pub async fn begin_with_certificate(&self, text: &str) -> Result<AuthorityProgress, TrustError> {
        let _guard = self.rotating.lock().await;
        let mut certificates = pem::certificates(text).map_err(|error| refusal(&error.to_string()))?;
        // Some PKIs send the issuers with the certificate, and then they are appended once more.
        certificates.dedup();

        let found = self.read_rotation().await?;
        let is_installed_already = match found.stage {
            AuthorityStage::Begun => found.next.is_some_and(|next| next.path() == certificates),
            AuthorityStage::Settled | AuthorityStage::Switched => found.signing.path() == certificates,
        };
        if !is_installed_already {
            if found.stage == AuthorityStage::Switched {
                return Err(refusal(UNFINISHED));
            }
            self.trust_next(Some(certificates)).await?;
        }

        let stage = self.read_rotation().await?.stage;
        tracing::info!(?stage, "certificate authority rotation begun with a certificate from another PKI");
        Ok(AuthorityProgress { stage, wait_seconds: 0 })
    }

    /// How long other brokers may still use the previous authority (milliseconds).
    fn remaining_wait_ms(&self, changed_ms: i64) -> i64 {
        let delay_ms = match self.layout {
            TrustStorage::Folder(_) => SINGLE_BROKER_DELAY_MS,
            // One interval is for the next read, and two are for clocks that differ.
            TrustStorage::Bucket(_) => 3 * Self::authority_check_interval().as_millis() as i64,
        };
        changed_ms.saturating_add(delay_ms).saturating_sub(self.clock.now_ms()).clamp(0, delay_ms)
    }

    async fn read_rotation(&self) -> Result<AuthorityRotation, TrustError> {
        let Some(text) = self.layout.read(AUTHORITY, FileAccess::Secret).await? else {
            return Err(refusal("private/ca.pem is missing: restore it"));
        };
        let file = AuthorityFile::read(&text);
        let place = self.layout.place(AUTHORITY);
        let signing = file.signing(&place)?;
        let next = file.next(&place)?;

        let trusted = self.trusted_certificates().await?;
        let next_certificate = next.as_ref().map(ClusterAuthority::certificate);
        let trusts_next = next.as_ref().is_some_and(|next| next.path().iter().all(|one| trusted.contains(one)));
        let trusts_former = trusted
            .iter()
            .any(|one| is_cluster_authority(one) && one != signing.certificate() && Some(one) != next_certificate);
        let stage = if trusts_next {
            AuthorityStage::Begun
        } else if trusts_former {
            AuthorityStage::Switched
        } else {
            AuthorityStage::Settled
        };
        Ok(AuthorityRotation { stage, changed_ms: file.changed_ms, signing, next })
    }

    /// Adds the next authority to the bundle. `certificates` are those that another PKI has made for it; with `None`, it keeps
    /// its own. The private key is written before the bundle, so that clients never trust an authority whose key was lost.
    async fn trust_next(&self, certificates: Option<Vec<CertificateDer<'static>>>) -> Result<(), TrustError> {
        let now_ms = self.clock.now_ms();
        let new_authority = ClusterAuthority::generate(&self.cluster_id, now_ms)?;
        let place = self.layout.place(AUTHORITY);
        let names = self.names.clone();
        self.change_authority_file(move |file| {
            let next = match &certificates {
                None => file.next.unwrap_or_else(|| new_authority.clone()),
                Some(certificates) => {
                    let next = file.next(&place)?.ok_or_else(|| refusal(NO_REQUEST))?;
                    signed_authority::check(&next, certificates, &names, now_ms).map_err(TrustError::Refused)?;
                    next.text_with(certificates)
                }
            };
            Ok(Some(AuthorityFile { next: Some(next), changed_ms: now_ms, ..file }))
        })
        .await?;

        let AuthorityRotation { signing, next, .. } = self.read_rotation().await?;
        let mut trusted = signing.path().to_vec();
        if let Some(next) = &next {
            for certificate in next.path() {
                // The signing authority and the next one may have the same issuers.
                if !trusted.contains(certificate) {
                    trusted.push(certificate.clone());
                }
            }
        }
        self.layout.replace(CA_BUNDLE, FileAccess::Public, pem::certificate_text(&trusted)).await?;

        // The waiting time starts now, when brokers can read the bundle.
        let now_ms = self.clock.now_ms();
        self.change_authority_file(move |file| {
            let needs_later_time = file.next.is_some() && file.changed_ms < now_ms;
            Ok(if needs_later_time { Some(AuthorityFile { changed_ms: now_ms, ..file }) } else { None })
        })
        .await
    }

    async fn sign_with_next(&self) -> Result<(), TrustError> {
        let now_ms = self.clock.now_ms();
        self.change_authority_file(move |file| {
            Ok(file.next.map(|next| AuthorityFile { signing: next, next: None, changed_ms: now_ms }))
        })
        .await?;
        self.refresh_authority().await
    }

    /// Replaces `private/ca.pem` with the result of `change`, unless that is `None`.
    async fn change_authority_file(
        &self,
        change: impl Fn(AuthorityFile) -> Result<Option<AuthorityFile>, TrustError> + Send + 'static,
    ) -> Result<(), TrustError> {
        self.layout
            .update(AUTHORITY, FileAccess::Secret, move |found| {
                let changed = change(AuthorityFile::read(found.unwrap_or_default()))?;
                Ok(changed.map(|file| file.text()))
            })
            .await
    }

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

        let _guard = self.rotating.lock().await;
        let name = credential_file(user);

        // First the file gets the new password beside the current one.
        // An interrupted attempt may have left a password that is already in the catalog, so that one is used.
        let new_password = new_password();
        self.change_credential(&name, move |credential| {
            if credential.next.is_some() {
                return None;
            }
            Some(AdminCredential { next: Some(new_password.clone()), ..credential })
        })
        .await?;

        // Then the catalog gets it.
        let text = self.layout.read(&name, FileAccess::Secret).await?.unwrap_or_default();
        let stored: AdminCredential = parse_json(&self.layout, &name, &text)?;
        let Some(next) = stored.next.clone() else {
            return Err(refusal("another rotation has changed it in the meantime"));
        };
        let renewed = AdminCredential { current: next, next: None, pending: false, ..stored };
        let always_outdated = |_: &CatalogImage, _: &str| true;
        set_passwords(catalog, vec![renewed.clone()], always_outdated).await?;

        // Only now does the file forget the old password.
        self.change_credential(&name, move |found| {
            if found.next.as_ref() == Some(&renewed.current) { Some(renewed.clone()) } else { None }
        })
        .await?;
        tracing::info!(user, "password replaced");

        // The client config contains the password too. A bucket has no client config.
        if self.client_properties().is_none() {
            return Ok(());
        }
        let cluster = self.layout.read(CLUSTER, FileAccess::Public).await?.unwrap_or_default();
        let cluster: ClusterDescription = parse_json(&self.layout, CLUSTER, &cluster)?;
        self.publish_bootstrap(&cluster.bootstrap_servers).await
    }

    /// Replaces the credential with the result of `change`, unless that is `None`.
    pub(super) async fn change_credential(
        &self,
        name: &str,
        change: impl Fn(AdminCredential) -> Option<AdminCredential> + Send + 'static,
    ) -> Result<(), TrustError> {
        let place = self.layout.place(name);
        self.layout
            .update(name, FileAccess::Secret, move |found| {
                let credential = parse_json_at(&place, found.unwrap_or_default())?;
                Ok(change(credential).as_ref().map(to_json))
            })
            .await
    }
}

fn refusal(reason: &str) -> TrustError {
    TrustError::Refused(reason.to_owned())
}
