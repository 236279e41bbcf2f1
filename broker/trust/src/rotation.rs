//! Replaces the certificate authority while clients stay connected. Every step can be repeated after an interruption.
//!
//! The rotation of the authority has three steps. The stage is not stored: it follows from comparing the bundle, which clients
//! and brokers trust, with `private/ca.pem`.
//!
//! | step | stage afterwards | in the bundle | signs |
//! | --- | --- | --- | --- |
//! | begin | `Begun` | old and new | old |
//! | switch | `Switched` | old and new | new |
//! | finish | `Settled` | new | new |
//!
//! Brokers learn of a step by polling the files, so the next step has to wait for them. In a cluster that takes 90 s:
//! a switch 20 s after the begin changes nothing, and returns `Begun` with a wait of 70 s.

use std::time::Duration;

use lockgate_common::pem;
use lockgate_extensions::{AuthorityProgress, AuthorityStage, AuthorityStep};
use rustls::pki_types::CertificateDer;

use super::authority::{ClusterAuthority, is_cluster_authority};
use super::authority_file::AuthorityFile;
use super::files::FileAccess;
use super::opening::parse_signing_authority;
use super::storage::TrustStorage;
use super::{AUTHORITY_FILE, CA_BUNDLE, ClusterTrust, TrustError, signed_authority};

/// Time after which a single broker uses a changed authority. It reads the file every 2 s.
const SINGLE_BROKER_DELAY_MS: i64 = 10_000;

/// For this long after a switch, repeating the switch succeeds without effect even if the rotation has finished.
const REPEAT_WINDOW_MS: i64 = 24 * 3_600 * 1_000;

const NO_REQUEST: &str = "the cluster has no pending certificate signing request: run `lockgate cluster rotate-ca \
     request`, and have its output signed";

const UNFINISHED: &str = "the previous CA is still trusted: run `lockgate cluster rotate-ca finish` first";

const SIGNED_BY_PKI: &str = "your PKI has signed the current CA, and clients that trust only its root would refuse a \
     self-signed one: have the output of `lockgate cluster rotate-ca request` signed, and pass it with --certificate \
     (Ansible: broker_rotation_chain), or leave the PKI with --self-signed (Ansible: broker_rotation_self_signed=true)";

struct AuthorityRotation {
    stage: AuthorityStage,
    /// The time of the last begin or switch (milliseconds since 1970).
    changed_ms: i64,
    signing: ClusterAuthority,
    /// The next authority.
    /// It also exists in the stage `Settled` if a certificate was requested for it, or if "begin" was interrupted.
    next: Option<ClusterAuthority>,
}

impl AuthorityRotation {
    /// Whether a begin without a certificate would replace an authority of another PKI by a self-signed one.
    /// After an interrupted begin with a certificate, the next authority has that certificate already.
    fn would_leave_pki(&self) -> bool {
        self.signing.is_signed_by_pki() && !self.next.as_ref().is_some_and(ClusterAuthority::is_signed_by_pki)
    }
}

/// What a requested step amounts to in the current stage.
enum RotationAction {
    TrustNext,
    SignWithNext,
    DistrustFormer,
    /// A switch without a rotation in progress is either a repetition or a mistake.
    CheckRepeatedSwitch,
    AlreadyDone,
}

impl RotationAction {
    fn for_step(step: AuthorityStep, stage: AuthorityStage) -> Result<Self, TrustError> {
        match step {
            AuthorityStep::Begin | AuthorityStep::BeginSelfSigned => match stage {
                AuthorityStage::Settled => Ok(Self::TrustNext),
                AuthorityStage::Begun | AuthorityStage::Switched => Ok(Self::AlreadyDone),
            },
            AuthorityStep::Switch => match stage {
                AuthorityStage::Begun => Ok(Self::SignWithNext),
                AuthorityStage::Switched => Ok(Self::AlreadyDone),
                AuthorityStage::Settled => Ok(Self::CheckRepeatedSwitch),
            },
            AuthorityStep::Finish => match stage {
                AuthorityStage::Begun => Err(refusal("the former authority still signs: switch first")),
                AuthorityStage::Switched => Ok(Self::DistrustFormer),
                AuthorityStage::Settled => Ok(Self::AlreadyDone),
            },
        }
    }
}

/// The certificate with which the next authority enters the bundle.
enum NextCertificate {
    /// The authority keeps its certificate. If there is no next authority yet, a self-signed one is created.
    Own,
    /// The certificate that another PKI has made for the authority, followed by its issuers.
    FromPki(Vec<CertificateDer<'static>>),
}

impl ClusterTrust {
    /// The interval at which brokers in a cluster read the authorities, with two requests to the bucket.
    /// Tests shorten it in a development build.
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
        let Some(text) = self.storage.read(AUTHORITY_FILE, FileAccess::Secret).await? else { return Ok(()) };
        let authority = parse_signing_authority(&self.storage, &text)?;
        if *authority.certificate() != self.authority_certificate() {
            tracing::info!("certificate authority changed: renewing this broker's certificates");
            self.authority.store(authority.into());
        }
        Ok(())
    }

    /// Does a step of the rotation, unless it is done already: create the next authority and trust both, sign with the
    /// next one, stop trusting the old one. Each step has to wait until all brokers use the result of the previous one.
    pub async fn rotate_authority(&self, step: AuthorityStep) -> Result<AuthorityProgress, TrustError> {
        let _guard = self.rotation_lock.lock().await;

        // After an interrupted switch, this broker itself may still use the old authority.
        let certificate_in_use = self.authority_certificate();
        self.refresh_authority().await?;
        let rotation = self.read_rotation().await?;
        let wait_seconds = self.seconds_until_next_step(&rotation, &certificate_in_use);

        match RotationAction::for_step(step, rotation.stage)? {
            RotationAction::TrustNext if step == AuthorityStep::Begin && rotation.would_leave_pki() => {
                return Err(refusal(SIGNED_BY_PKI));
            }
            RotationAction::TrustNext => self.trust_next(NextCertificate::Own).await?,
            RotationAction::SignWithNext | RotationAction::DistrustFormer if wait_seconds > 0 => {
                return Ok(AuthorityProgress { stage: rotation.stage, wait_seconds });
            }
            RotationAction::SignWithNext => self.sign_with_next().await?,
            RotationAction::DistrustFormer => self.trust_only(&rotation.signing).await?,
            RotationAction::CheckRepeatedSwitch => self.check_switch_is_repeated(&rotation)?,
            RotationAction::AlreadyDone => {}
        }

        let stage = self.read_rotation().await?.stage;
        tracing::info!(?step, ?stage, "certificate authority rotation step done");
        Ok(AuthorityProgress { stage, wait_seconds: 0 })
    }

    /// How long a switch or finish has to wait. `certificate_in_use` is the authority that this broker has used so far.
    fn seconds_until_next_step(
        &self,
        rotation: &AuthorityRotation,
        certificate_in_use: &CertificateDer<'static>,
    ) -> u64 {
        let wait_for_others_ms = self.remaining_wait_ms(rotation.changed_ms);

        // A broker that has only now loaded the new authority needs time to renew its own certificates.
        let has_just_loaded = rotation.signing.certificate() != certificate_in_use;
        let own_wait_ms = if has_just_loaded { SINGLE_BROKER_DELAY_MS } else { 0 };

        let wait_ms = wait_for_others_ms.max(own_wait_ms);
        u64::try_from(wait_ms).unwrap_or(0).div_ceil(1000)
    }

    /// Refuses a switch outside of a rotation, unless it repeats the switch of a rotation that has just finished.
    fn check_switch_is_repeated(&self, rotation: &AuthorityRotation) -> Result<(), TrustError> {
        let repeatable_until_ms = rotation.changed_ms.saturating_add(REPEAT_WINDOW_MS);
        if rotation.next.is_none() && self.clock.now_ms() <= repeatable_until_ms {
            return Ok(());
        }
        Err(refusal("clients trust no next authority yet: begin first"))
    }

    /// A certificate signing request for the next authority, as PEM text. Creates the authority if there is none yet;
    /// clients and brokers trust it only when the rotation begins.
    pub async fn request_authority_certificate(&self) -> Result<String, TrustError> {
        let _guard = self.rotation_lock.lock().await;
        if self.read_rotation().await?.stage == AuthorityStage::Switched {
            return Err(refusal(UNFINISHED));
        }

        let generated_pem = ClusterAuthority::generate(&self.cluster_id, self.clock.now_ms())?;
        self.change_authority_file(move |file| {
            if file.next_pem.is_some() {
                return Ok(None);
            }
            Ok(Some(AuthorityFile { next_pem: Some(generated_pem.clone()), ..file }))
        })
        .await?;

        let next = self.read_rotation().await?.next;
        let next = next.ok_or_else(|| refusal("another rotation has used it in the meantime: request it again"))?;
        Ok(next.request(&self.cluster_id)?)
    }

    /// Begins the rotation with the certificate that another PKI has made for the request. `text` has the certificate
    /// as PEM, followed by its issuers up to the root. Nothing changes unless brokers and clients can use it.
    pub async fn begin_with_certificate(&self, text: &str) -> Result<AuthorityProgress, TrustError> {
        let _guard = self.rotation_lock.lock().await;
        let mut certificates = pem::certificates(text).map_err(|error| refusal(&error.to_string()))?;
        // Some PKIs send the issuer with the certificate. If the operator appends it too, it appears twice.
        certificates.dedup();

        let rotation = self.read_rotation().await?;
        let is_installed_already = match rotation.stage {
            AuthorityStage::Begun => rotation.next.is_some_and(|next| next.path() == certificates),
            AuthorityStage::Settled | AuthorityStage::Switched => rotation.signing.path() == certificates,
        };
        if !is_installed_already {
            if rotation.stage == AuthorityStage::Switched {
                return Err(refusal(UNFINISHED));
            }
            self.trust_next(NextCertificate::FromPki(certificates)).await?;
        }

        let stage = self.read_rotation().await?.stage;
        tracing::info!(?stage, "certificate authority rotation begun with a certificate from another PKI");
        Ok(AuthorityProgress { stage, wait_seconds: 0 })
    }

    /// How long other brokers may still use the previous authority (milliseconds).
    fn remaining_wait_ms(&self, changed_ms: i64) -> i64 {
        let delay_ms = match self.storage {
            TrustStorage::Folder(_) => SINGLE_BROKER_DELAY_MS,
            // One interval is for the next read, and two are for clocks that differ.
            TrustStorage::Bucket(_) => 3 * Self::authority_check_interval().as_millis() as i64,
        };
        let known_to_all_at_ms = changed_ms.saturating_add(delay_ms);
        let remaining_ms = known_to_all_at_ms.saturating_sub(self.clock.now_ms());
        remaining_ms.clamp(0, delay_ms)
    }

    async fn read_rotation(&self) -> Result<AuthorityRotation, TrustError> {
        let Some(text) = self.storage.read(AUTHORITY_FILE, FileAccess::Secret).await? else {
            return Err(refusal("private/ca.pem is missing: restore it"));
        };
        let file = AuthorityFile::read(&text);
        let place = self.storage.place(AUTHORITY_FILE);
        let signing = file.signing(&place)?;
        let next = file.next(&place)?;

        let bundle = self.trusted_certificates().await?;
        let stage = stage_shown_by_bundle(&bundle, &signing, next.as_ref());
        Ok(AuthorityRotation { stage, changed_ms: file.changed_ms, signing, next })
    }

    /// The step "begin": adds the next authority to the bundle.
    async fn trust_next(&self, certificate: NextCertificate) -> Result<(), TrustError> {
        // The private key is written before the bundle, so that clients never trust an authority whose key was lost.
        self.store_next_authority(certificate).await?;
        self.publish_both_authorities().await?;
        self.restart_wait_for_switch().await
    }

    /// Writes the next authority with its key to `private/ca.pem`.
    async fn store_next_authority(&self, certificate: NextCertificate) -> Result<(), TrustError> {
        let now_ms = self.clock.now_ms();
        let generated_pem = ClusterAuthority::generate(&self.cluster_id, now_ms)?;
        let place = self.storage.place(AUTHORITY_FILE);
        let host_names = self.host_names.clone();
        self.change_authority_file(move |file| {
            let next_pem = match &certificate {
                NextCertificate::Own => file.next_pem.unwrap_or_else(|| generated_pem.clone()),
                NextCertificate::FromPki(path) => {
                    let requested = file.next(&place)?.ok_or_else(|| refusal(NO_REQUEST))?;
                    // If clients and brokers would accept the PKI's path, it is stored with the key of the request.
                    signed_authority::check(&requested, path, &host_names, now_ms).map_err(TrustError::Refused)?;
                    requested.text_with(path)
                }
            };
            Ok(Some(AuthorityFile { next_pem: Some(next_pem), changed_ms: now_ms, ..file }))
        })
        .await
    }

    /// Writes the paths of the signing authority and of the next one to the bundle.
    async fn publish_both_authorities(&self) -> Result<(), TrustError> {
        let AuthorityRotation { signing, next, .. } = self.read_rotation().await?;
        let mut bundle = signing.path().to_vec();
        if let Some(next) = &next {
            for certificate in next.path() {
                // The signing authority and the next one may have the same issuers.
                if !bundle.contains(certificate) {
                    bundle.push(certificate.clone());
                }
            }
        }
        self.storage.replace(CA_BUNDLE, FileAccess::Public, pem::certificate_text(&bundle)).await
    }

    /// Sets the time of the last change to now, so that the wait counts from when brokers can read the new bundle.
    async fn restart_wait_for_switch(&self) -> Result<(), TrustError> {
        let now_ms = self.clock.now_ms();
        self.change_authority_file(move |file| {
            let needs_later_time = file.next_pem.is_some() && file.changed_ms < now_ms;
            Ok(if needs_later_time { Some(AuthorityFile { changed_ms: now_ms, ..file }) } else { None })
        })
        .await
    }

    /// The step "switch": makes the next authority the signing one.
    async fn sign_with_next(&self) -> Result<(), TrustError> {
        let now_ms = self.clock.now_ms();
        self.change_authority_file(move |file| {
            Ok(file.next_pem.map(|next| AuthorityFile { signing_pem: next, next_pem: None, changed_ms: now_ms }))
        })
        .await?;
        self.refresh_authority().await
    }

    /// The step "finish": removes all other authorities from the bundle.
    async fn trust_only(&self, authority: &ClusterAuthority) -> Result<(), TrustError> {
        let bundle = pem::certificate_text(authority.path());
        self.storage.replace(CA_BUNDLE, FileAccess::Public, bundle).await
    }

    /// Replaces `private/ca.pem` with the result of `change`, unless that is `None`.
    async fn change_authority_file(
        &self,
        change: impl Fn(AuthorityFile) -> Result<Option<AuthorityFile>, TrustError> + Send + 'static,
    ) -> Result<(), TrustError> {
        self.storage
            .update(AUTHORITY_FILE, FileAccess::Secret, move |text| {
                let changed_file = change(AuthorityFile::read(text.unwrap_or_default()))?;
                Ok(changed_file.map(|file| file.text()))
            })
            .await
    }
}

/// Derives the stage from the authority that the bundle has besides the signing one.
fn stage_shown_by_bundle(
    bundle: &[CertificateDer<'static>],
    signing: &ClusterAuthority,
    next: Option<&ClusterAuthority>,
) -> AuthorityStage {
    let trusts_next = next.is_some_and(|next| next.path().iter().all(|certificate| bundle.contains(certificate)));

    let next_certificate = next.map(ClusterAuthority::certificate);
    // An authority in the bundle that is neither the signing one nor the next one has signed before the switch.
    let trusts_former = bundle
        .iter()
        .filter(|certificate| is_cluster_authority(certificate))
        .any(|authority| authority != signing.certificate() && Some(authority) != next_certificate);

    if trusts_next {
        AuthorityStage::Begun
    } else if trusts_former {
        AuthorityStage::Switched
    } else {
        AuthorityStage::Settled
    }
}

fn refusal(reason: &str) -> TrustError {
    TrustError::Refused(reason.to_owned())
}
