//! TLS of listeners, with certificates from files or from the cluster's authority. Changed certificates apply to new
//! connections.
//!
//! [`ListenerTls`] owns the current `ServerConfig` of a listener; every connection keeps the one that it started with.
//! Client certificates are checked against the listener's own authorities, never against the cluster's: otherwise a
//! stolen broker key would authenticate a client. A listener's authority may have signed the cluster's authority, so
//! certificates of brokers are also refused explicitly.

mod client_files;
mod clients;
mod identity;
mod issuers;
mod replacement;
mod revocation;
mod subject;

use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use lockgate_auth::Principal;
use lockgate_auth::mapping::{InvalidMappingRule, MappingRules};
use lockgate_common::clock::Clock;
use lockgate_common::listeners::ListenerTrust;
use lockgate_common::pem;
use lockgate_common::pem::PemError;
use lockgate_common::{crypto, text};
use lockgate_config::{ClientCertificates, ListenerSettings, TlsVersion};
use parking_lot::Mutex;
use rcgen::CertifiedKey;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SingleCertAndKey;
use thiserror::Error;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{ClusterTrust, IssuedCertificate, TrustError};

pub use clients::with_refusal_reason;
pub use subject::subject_rfc2253;

use client_files::ClientFiles;
use revocation::Revocations;

/// Interval between checks of certificate files and of the broker's own certificate. The manual promises that a revocation
/// takes effect within 3 s, which includes the reload.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before the next attempt after a failed renewal (milliseconds).
const RETRY_DELAY_MS: i64 = 60_000;

#[derive(Debug, Error)]
pub enum TlsError {
    #[error("cannot read {path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error(
        "cannot read {path}: {reason}. It has to be PEM: convert a key store with `openssl pkcs12 -in STORE -nodes -out \
         FILE`, and JKS to PKCS12 first with `keytool -importkeystore`"
    )]
    NotPem { path: PathBuf, reason: String },
    #[error("{path} cannot be used: {reason}")]
    Unusable { path: PathBuf, reason: String },
    #[error("certificate_file and key_file must be set together; omit both for the broker's own certificate")]
    HalfPair,
    #[error("client certificates are enabled, but client_ca_file is not set")]
    NoClientAuthority,
    #[error("{0} contains the cluster's own CA, which signs brokers only: use a separate CA for clients")]
    ClusterAuthority(PathBuf),
    #[error(transparent)]
    Mapping(#[from] InvalidMappingRule),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("TLS cannot be set up: {0}")]
    Rustls(#[from] rustls::Error),
}

/// The errors of one reload. The files that they do not name are in use.
#[derive(Debug, Error)]
#[error("{}", messages(.0).join(". "))]
pub struct ReloadError(Vec<TlsError>);

fn messages(errors: &[TlsError]) -> Vec<String> {
    errors.iter().map(TlsError::to_string).collect()
}

/// The certificates of a listener, and those that it accepts from clients.
#[derive(Clone, Debug, Default)]
pub struct ListenerTlsSettings {
    /// By default the broker creates its own certificate.
    pub files: Option<CertificateFiles>,
    /// PEM file with the CAs that verify the certificate in `files`.
    pub ca_file: Option<PathBuf>,
    /// `None` if the listener does not ask clients for certificates.
    pub clients: Option<ClientAuthentication>,
    pub client_crl_file: Option<PathBuf>,
    pub mapping: MappingRules,
    pub min_version: TlsVersion,
    /// The hosts to which clients connect. A reload does not give up a certificate for one that lacks any of them.
    pub hosts: Vec<String>,
}

/// Both files are PEM.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    pub certificate_file: PathBuf,
    pub key_file: PathBuf,
}

/// How a listener checks the certificates of its clients.
#[derive(Clone, Debug)]
pub struct ClientAuthentication {
    /// PEM file with the authorities that sign client certificates.
    pub ca_file: PathBuf,
    /// Whether a client without a certificate is refused.
    pub is_required: bool,
}

impl ListenerTlsSettings {
    pub fn from_listener(listener: &ListenerSettings) -> Result<Self, TlsError> {
        let files = match (&listener.certificate_file, &listener.key_file) {
            (Some(certificate), Some(key)) => {
                Some(CertificateFiles { certificate_file: certificate.clone(), key_file: key.clone() })
            }
            (None, None) => None,
            _ => return Err(TlsError::HalfPair),
        };

        let clients = match listener.client_certificates {
            ClientCertificates::None => None,
            ClientCertificates::Optional | ClientCertificates::Required => Some(ClientAuthentication {
                ca_file: listener.client_ca_file.clone().ok_or(TlsError::NoClientAuthority)?,
                is_required: matches!(listener.client_certificates, ClientCertificates::Required),
            }),
        };

        let mapping = MappingRules::parse(&listener.principal_mapping_rules)?;
        let ca_file = listener.ca_file.clone();
        Ok(Self {
            files,
            ca_file,
            clients,
            client_crl_file: listener.client_crl_file.clone(),
            mapping,
            ..Self::default()
        })
    }

    /// Loads the files as [`ListenerTls::new`] does, without the checks that need the cluster's authority.
    pub fn check_files(&self) -> Result<(), TlsError> {
        if let Some(CertificateFiles { certificate_file, key_file }) = &self.files {
            ServerIdentity::read(self, certificate_file, key_file)?;
        }
        ClientFiles::read(self, None)?;
        Ok(())
    }

    /// All files whose change causes a reload.
    fn paths(&self) -> Vec<&Path> {
        let mut paths = Vec::new();
        if let Some(files) = &self.files {
            paths.extend([files.certificate_file.as_path(), files.key_file.as_path()]);
        }
        if let Some(ca_file) = &self.ca_file {
            paths.push(ca_file.as_path());
        }
        if let Some(clients) = &self.clients {
            paths.push(clients.ca_file.as_path());
        }
        if let Some(revoked) = &self.client_crl_file {
            paths.push(revoked.as_path());
        }
        paths
    }
}

/// The inputs of the current configuration. Comparing them with the present ones shows whether it is outdated.
struct ReloadState {
    /// The version of each of the settings' files. `None` for a file whose metadata cannot be read.
    file_versions: Vec<Option<FileVersion>>,
    identity: ServerIdentity,
    client_files: ClientFiles,
    /// When a refused certificate file becomes valid, if that is still to come (milliseconds since 1970).
    refused_certificate_valid_from_ms: Option<i64>,
    /// The error messages of the last reload.
    failures: Vec<String>,
}

/// When the broker's own certificate has to be renewed.
struct CertificateRenewal {
    /// The certificate is renewed as soon as the clock is outside this range (milliseconds since 1970).
    use_ms: Range<i64>,
    /// The certificate is also renewed when another authority signs.
    signer: CertificateDer<'static>,
}

impl CertificateRenewal {
    /// Keeps the current certificate in use for a while, so that a failed renewal is not retried at every check.
    fn postpone(&mut self, now_ms: i64) {
        self.use_ms = now_ms..now_ms + RETRY_DELAY_MS;
    }
}

pub struct ListenerTls {
    settings: ListenerTlsSettings,
    trust: Arc<ClusterTrust>,
    clock: Arc<dyn Clock>,
    current: ArcSwap<ServerConfig>,
    revocations: watch::Sender<Arc<Revocations>>,
    listener_trust: watch::Sender<ListenerTrust>,
    reload_state: Mutex<ReloadState>,
}

impl ListenerTls {
    pub fn new(
        settings: ListenerTlsSettings,
        trust: Arc<ClusterTrust>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, TlsError> {
        let files = file_versions(&settings);
        let identity = ServerIdentity::load(&settings, &trust)?;
        let client_files = ClientFiles::read(&settings, Some(&trust.authority_certificate()))?;

        let revocations = Arc::new(client_files.revocations());
        let config = build(&settings, &identity, &client_files, revocations.clone())?;
        let listener_trust = identity.listener_trust.clone();
        let reload_state = Mutex::new(ReloadState {
            file_versions: files,
            identity,
            client_files,
            refused_certificate_valid_from_ms: None,
            failures: Vec::new(),
        });
        Ok(Arc::new(Self {
            settings,
            trust,
            clock,
            current: ArcSwap::new(config),
            revocations: watch::Sender::new(revocations),
            listener_trust: watch::Sender::new(listener_trust),
            reload_state,
        }))
    }

    /// The configuration for the next connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.current.load_full()
    }

    /// The CAs that verify the current certificate.
    pub fn watch_trust(&self) -> watch::Receiver<ListenerTrust> {
        self.listener_trust.subscribe()
    }

    /// Expiry of the current certificate, milliseconds since 1970.
    pub fn expires_at_ms(&self) -> i64 {
        certificate_expiry_ms(&self.reload_state.lock().identity.certificate)
    }

    /// Why the last reload has left a part of the configuration as it was. Empty if it has succeeded.
    pub fn reload_failures(&self) -> Vec<String> {
        self.reload_state.lock().failures.clone()
    }

    /// Reads the files again, or renews the broker's own certificate. The certificate, the client CAs and the
    /// revocation lists are independent: after an error in one, that one stays as it is, and the others are replaced.
    pub fn reload(&self) -> Result<(), ReloadError> {
        let mut reload_state = self.reload_state.lock();
        // The versions are read first, so that the next check finds files that change during the reload.
        reload_state.file_versions = file_versions(&self.settings);

        let cluster_authority = self.trust.authority_certificate();
        let results = [
            self.reload_identity(&mut reload_state),
            reload_state.client_files.reload_ca_file(&self.settings, Some(&cluster_authority)),
            reload_state.client_files.reload_crl_file(&self.settings),
            self.publish(&reload_state),
        ];

        let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        reload_state.failures = messages(&errors);
        if errors.is_empty() { Ok(()) } else { Err(ReloadError(errors)) }
    }

    /// Replaces the certificate, unless the new file would lock out clients that accept the current one.
    fn reload_identity(&self, state: &mut ReloadState) -> Result<(), TlsError> {
        let now_ms = self.clock.now_ms();
        state.refused_certificate_valid_from_ms = None;

        let new = match ServerIdentity::load(&self.settings, &self.trust) {
            Ok(new) => new,
            Err(error) => {
                if let Some(renewal) = &mut state.identity.renewal {
                    renewal.postpone(now_ms);
                }
                return Err(error);
            }
        };

        if let Some(CertificateFiles { certificate_file: path, .. }) = &self.settings.files
            && let Some(reason) =
                replacement::refusal(&state.identity.certificate, &new.certificate, &self.settings.hosts, now_ms)
        {
            let valid_from_ms = replacement::valid_from_ms(&new.certificate);
            if now_ms < valid_from_ms {
                state.refused_certificate_valid_from_ms = Some(valid_from_ms);
            }
            return Err(TlsError::Unusable { path: path.clone(), reason });
        }

        state.identity = new;
        Ok(())
    }

    /// Applies `state` to new connections, and its revocations to open ones too.
    fn publish(&self, state: &ReloadState) -> Result<(), TlsError> {
        let revocations = Arc::new(state.client_files.revocations());
        self.current.store(build(&self.settings, &state.identity, &state.client_files, revocations.clone())?);
        self.revocations.send_replace(revocations);
        if *self.listener_trust.borrow() != state.identity.listener_trust {
            self.listener_trust.send_replace(state.identity.listener_trust.clone());
        }
        Ok(())
    }

    /// Calls [`Self::reload`] if a file or the authority has changed, if a refused certificate has become valid, or if
    /// the broker's own certificate has to be renewed. Returns whether it did.
    pub fn reload_if_stale(&self) -> Result<bool, ReloadError> {
        let stale = self.is_stale();
        if stale {
            self.reload()?;
        }
        Ok(stale)
    }

    fn is_stale(&self) -> bool {
        let reload_state = self.reload_state.lock();
        if reload_state.file_versions != file_versions(&self.settings) {
            return true;
        }

        if reload_state.refused_certificate_valid_from_ms.is_some_and(|from_ms| from_ms <= self.clock.now_ms()) {
            return true;
        }

        let Some(renewal) = &reload_state.identity.renewal else { return false };
        !renewal.use_ms.contains(&self.clock.now_ms()) || renewal.signer != self.trust.authority_certificate()
    }

    /// Checks the certificates at regular intervals until cancelled.
    pub fn watch(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // The thread sleeps by itself, which costs an idle broker one wake-up. A timer that starts a blocking call costs eight.
            let (keep_running, stopped) = mpsc::channel::<()>();
            let checks = tokio::task::spawn_blocking(move || {
                while stopped.recv_timeout(RELOAD_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    self.reload_and_log();
                }
            });

            stop.cancelled().await;
            drop(keep_running);
            _ = checks.await;
        })
    }

    fn reload_and_log(&self) {
        match catch_unwind(AssertUnwindSafe(|| self.reload_if_stale())) {
            Ok(Ok(false)) => {}
            Ok(Ok(true)) => tracing::info!("certificates reloaded"),
            Ok(Err(error)) => tracing::error!(%error, "certificates cannot be reloaded: keeping the last valid ones"),
            Err(_) => tracing::error!("certificate reload interrupted: keeping the current ones"),
        }
    }

    /// Whether a certificate of a client's chain is revoked.
    pub fn is_revoked(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.revocations.borrow().contains_any(chain)
    }

    pub async fn wait_until_revoked(&self, chain: &[CertificateDer<'_>]) {
        // The wait cannot fail, because the sender lives as long as `self`.
        let _ = self.revocations.subscribe().wait_for(|revocations| revocations.contains_any(chain)).await;
    }

    /// The principal of a client: the mapping rules applied to the subject of its certificate, or anonymous without a
    /// certificate. `None` if no rule matches; the client is then refused.
    pub fn principal(&self, certificates: Option<&[CertificateDer<'_>]>) -> Option<Principal> {
        let Some([certificate, ..]) = certificates else { return Some(Principal::anonymous()) };
        let subject = subject_rfc2253(certificate)?;
        self.settings.mapping.apply(&subject).map(|name| Principal::user(&name))
    }
}

/// A configuration with a self-signed certificate, for health checks before the cluster's authority is known.
pub fn provisional_config(min_version: TlsVersion) -> Result<Arc<ServerConfig>, TlsError> {
    let CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).map_err(TrustError::from)?;
    let provider = Arc::new(crypto::ring_provider());
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(versions_from(min_version))?;
    Ok(Arc::new(builder.with_no_client_auth().with_single_cert(vec![cert.der().clone()], signing_key.into())?))
}

fn versions_from(lowest: TlsVersion) -> &'static [&'static rustls::SupportedProtocolVersion] {
    static NEWEST: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS13];
    match lowest {
        TlsVersion::V1_2 => rustls::DEFAULT_VERSIONS,
        TlsVersion::V1_3 => NEWEST,
    }
}

/// The metadata that shows whether a file has changed. The modification time alone is not enough: a file that is
/// renamed over the old one may have the same time.
#[derive(PartialEq, Eq)]
struct FileVersion {
    modified: SystemTime,
    inode: u64,
    length: u64,
}

fn file_versions(settings: &ListenerTlsSettings) -> Vec<Option<FileVersion>> {
    settings.paths().into_iter().map(file_version).collect()
}

fn file_version(path: &Path) -> Option<FileVersion> {
    let metadata = std::fs::metadata(path).ok()?;
    Some(FileVersion { modified: metadata.modified().ok()?, inode: metadata.ino(), length: metadata.len() })
}

/// The certificate that a listener presents to clients.
struct ServerIdentity {
    certificate: CertificateDer<'static>,
    /// The certificate with its issuers and its key.
    resolver: Arc<SingleCertAndKey>,
    listener_trust: ListenerTrust,
    /// `None` if the certificate comes from a file.
    renewal: Option<CertificateRenewal>,
}

impl ServerIdentity {
    fn load(settings: &ListenerTlsSettings, trust: &ClusterTrust) -> Result<Self, TlsError> {
        match &settings.files {
            Some(CertificateFiles { certificate_file, key_file }) => Self::read(settings, certificate_file, key_file),
            None => Self::issue(trust),
        }
    }

    fn read(settings: &ListenerTlsSettings, certificate_file: &Path, key_file: &Path) -> Result<Self, TlsError> {
        let chain = read_certificates(certificate_file)?;
        let key = read_key(key_file)?;
        let resolver = identity::from_files(chain.clone(), key, certificate_file, key_file, &crypto::provider())?;
        let certificate = chain.first().cloned().ok_or(rustls::Error::NoCertificatesPresented)?;
        Ok(Self { certificate, resolver, listener_trust: settings.trust_of(&chain)?, renewal: None })
    }

    fn issue(trust: &ClusterTrust) -> Result<Self, TlsError> {
        let IssuedCertificate { certificate, key, intermediates, use_ms, signer } = trust.issue_server_certificate()?;
        let chain = [vec![certificate.clone()], intermediates].concat();
        let certified_key = rustls::sign::CertifiedKey::from_der(chain, key, &crypto::provider())?;
        Ok(Self {
            certificate,
            resolver: Arc::new(SingleCertAndKey::from(certified_key)),
            listener_trust: ListenerTrust::of_cluster(),
            renewal: Some(CertificateRenewal { use_ms, signer }),
        })
    }
}

fn build(
    settings: &ListenerTlsSettings,
    identity: &ServerIdentity,
    client_files: &ClientFiles,
    revocations: Arc<Revocations>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto::provider()))
        .with_protocol_versions(versions_from(settings.min_version))?;
    let builder = match &settings.clients {
        Some(clients) => builder.with_client_cert_verifier(client_files.verifier(clients, revocations)?),
        None => builder.with_no_client_auth(),
    };
    Ok(Arc::new(builder.with_cert_resolver(identity.resolver.clone())))
}

/// Expiry of a certificate, milliseconds since 1970. A certificate that cannot be parsed counts as expired, at 0.
pub fn certificate_expiry_ms(certificate: &CertificateDer<'_>) -> i64 {
    use x509_parser::prelude::{FromDer, X509Certificate};
    X509Certificate::from_der(certificate).map_or(0, |(_, parsed)| parsed.validity().not_after.timestamp() * 1000)
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    pem::certificates(&read(path)?).map_err(|error| pem_error(path, error))
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    pem::private_key(&read(path)?).map_err(|error| pem_error(path, error))
}

fn pem_error(path: &Path, error: PemError) -> TlsError {
    TlsError::Unusable { path: path.to_owned(), reason: error.to_string() }
}

fn read(path: &Path) -> Result<String, TlsError> {
    text::read(path).map_err(|source| match source.kind() {
        io::ErrorKind::InvalidData => TlsError::NotPem { path: path.to_owned(), reason: source.to_string() },
        _ => TlsError::Read { path: path.to_owned(), source },
    })
}

#[cfg(test)]
mod tests;
