//! TLS between brokers: both sides authenticate with certificates, which are renewed without closing connections.
//!
//! Each process issues its own certificate with the cluster's certificate authority. [`PeerTls::watch`] replaces it
//! when it gets old or the authorities change. Open connections are closed only when an authority is no longer trusted.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use lockgate_cluster_state::Incarnation;
use lockgate_common::clock::Clock;
use lockgate_common::ticks::sleep_about;
use lockgate_trust::tls::certificate_expiry_ms;
use lockgate_trust::{ClusterTrust, IssuedCertificate, TrustError};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{NoServerSessionStorage, VerifierBuilderError};
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{ClientConfig, CommonState, RootCertStore, ServerConfig};
use thiserror::Error;
use tokio_util::sync::CancellationToken;

use super::bucket_check::BucketCheck;
use super::verifier::{BrokerVerifier, incarnation_of};

/// Interval for comparing the certificate's validity with the clock. Short, because a broker that started while its
/// clock was ahead is refused by all others until it has a new certificate.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The ALPN name for HTTP/2 after a [`BucketCheck`].
pub(super) const CHECKED_HTTP2: &[u8] = b"lockgate-bucket-check";
/// The ALPN name for a [`BucketCheck`] followed by journal frames. A caller offers it only when it connects to send
/// those.
pub(super) const JOURNAL_FRAMES: &[u8] = b"lockgate-journal";

#[derive(Debug, Error)]
pub enum PeerTlsError {
    #[error(transparent)]
    ClusterTrust(#[from] TrustError),
    #[error("invalid CA bundle: {0}")]
    Authorities(#[from] VerifierBuilderError),
    #[error("TLS between brokers cannot be set up: {0}")]
    Rustls(#[from] rustls::Error),
}

/// This process's certificate, and the authorities that it accepts.
pub struct PeerTls {
    trust: Arc<ClusterTrust>,
    pub bucket_check: Arc<BucketCheck>,
    clock: Arc<dyn Clock>,
    current: ArcSwap<PeerTlsState>,
}

struct PeerTlsState {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    authorities: Vec<CertificateDer<'static>>,
    /// The authority that signed the current certificate.
    signer: CertificateDer<'static>,
    /// Open connections close when this token is cancelled, which happens when an authority is removed.
    trust_ended: CancellationToken,
    /// The certificate's period of use, in which it needs no renewal (ms since 1970).
    use_ms: Range<i64>,
    expires_at_ms: i64,
}

/// TLS configuration for one connection.
pub(super) struct ConnectionTls<C> {
    pub(super) config: Arc<C>,
    /// This token is cancelled when any authority is removed from the bundle, and the connection then has to close. All
    /// connections close, because it is unknown which of them depend on that authority, and reconnecting is fast.
    pub(super) trust_ended: CancellationToken,
}

impl PeerTls {
    pub async fn new(
        trust: Arc<ClusterTrust>,
        bucket_check: Arc<BucketCheck>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, PeerTlsError> {
        let own_incarnation = bucket_check.own_incarnation;
        let current = build(&trust, own_incarnation, &clock, trust.trusted_authorities().await?)?;
        Ok(Arc::new(Self { trust, bucket_check, clock, current: ArcSwap::from_pointee(current) }))
    }

    /// The configuration for the next connection from another broker.
    pub(super) fn server(&self) -> ConnectionTls<ServerConfig> {
        let current = self.current.load();
        ConnectionTls { config: current.server.clone(), trust_ended: current.trust_ended.clone() }
    }

    /// The configuration for the next connection to another broker.
    pub(super) fn client(&self) -> ConnectionTls<ClientConfig> {
        let current = self.current.load();
        ConnectionTls { config: current.client.clone(), trust_ended: current.trust_ended.clone() }
    }

    /// Expiry of the current certificate (ms since 1970).
    pub fn expires_at_ms(&self) -> i64 {
        self.current.load().expires_at_ms
    }

    /// Renews the certificate if the authorities have changed, if two thirds of its validity are over, or if it is
    /// not valid yet. Returns whether it did. After a failure the current certificate stays in use. Must not run
    /// concurrently.
    pub async fn reload_if_stale(&self) -> Result<bool, PeerTlsError> {
        // A failure is not fatal, because the current authority can still sign certificates.
        if let Err(error) = self.trust.refresh_authority().await {
            tracing::warn!(%error, "certificate authority refresh failed");
        }

        let authorities = self.trust.trusted_authorities().await?;
        let current = self.current.load();
        let has_same_authorities =
            current.authorities == authorities && current.signer == self.trust.authority_certificate();
        if has_same_authorities && current.use_ms.contains(&self.clock.now_ms()) {
            return Ok(false);
        }

        let mut next = self.with_new_certificate(authorities)?;
        let keeps_all_authorities = current.authorities.iter().all(|authority| next.authorities.contains(authority));
        if keeps_all_authorities {
            // Open connections stay. Their token is carried over, so that a later removal still closes them.
            next.trust_ended = current.trust_ended.clone();
            self.current.store(Arc::new(next));
        } else {
            // Open connections are closed after the switch, so that they reconnect with the new authorities.
            self.current.store(Arc::new(next));
            current.trust_ended.cancel();
        }
        Ok(true)
    }

    /// Builds the next state, which accepts `authorities`. It is not in use yet.
    fn with_new_certificate(&self, authorities: Vec<CertificateDer<'static>>) -> Result<PeerTlsState, PeerTlsError> {
        let own_incarnation = self.bucket_check.own_incarnation;
        build(&self.trust, own_incarnation, &self.clock, authorities)
    }

    /// Renews the certificate with the current authorities, which also works while the bucket is unavailable.
    fn renew(&self) -> Result<(), PeerTlsError> {
        let current = self.current.load();
        let next = self.with_new_certificate(current.authorities.clone())?;
        self.current.store(Arc::new(PeerTlsState { trust_ended: current.trust_ended.clone(), ..next }));
        Ok(())
    }

    /// Calls [`Self::renew`] if the certificate is outside its period of use. Returns whether it did.
    fn renew_if_due(&self) -> Result<bool, PeerTlsError> {
        if self.current.load().use_ms.contains(&self.clock.now_ms()) {
            return Ok(false);
        }
        self.renew()?;
        Ok(true)
    }

    /// Renews the certificate whenever it gets old or the authorities change, until `stop` is cancelled.
    pub async fn watch(self: Arc<Self>, stop: CancellationToken) {
        let mut last_authority_check = Instant::now();
        while stop.run_until_cancelled(sleep_about(RENEWAL_CHECK_INTERVAL)).await.is_some() {
            let is_authority_check_due = last_authority_check.elapsed() >= ClusterTrust::authority_check_interval();
            if is_authority_check_due {
                last_authority_check = Instant::now();
                let Some(reload_result) = stop.run_until_cancelled(self.reload_if_stale()).await else { return };
                log_renewal(reload_result);
            } else {
                log_renewal(self.renew_if_due());
            }
        }
    }
}

fn log_renewal(is_renewed: Result<bool, PeerTlsError>) {
    match is_renewed {
        Ok(true) => tracing::info!("peer certificate renewed"),
        Ok(false) => {}
        Err(error) => {
            tracing::error!(%error, "peer certificate renewal failed: the current certificate stays in use");
        }
    }
}

/// The process at the other end of a connection, if it takes part in a [`BucketCheck`].
pub(super) fn checked_peer(connection: &CommonState) -> Option<Incarnation> {
    if !matches!(connection.alpn_protocol(), Some(CHECKED_HTTP2 | JOURNAL_FRAMES)) {
        return None;
    }
    incarnation_of(connection.peer_certificates()?.first()?)
}

/// Issues a new certificate for this process, and builds the server's and the client's configuration with it.
fn build(
    trust: &ClusterTrust,
    incarnation: Incarnation,
    clock: &Arc<dyn Clock>,
    authorities: Vec<CertificateDer<'static>>,
) -> Result<PeerTlsState, PeerTlsError> {
    // The certificate is sent without a chain, because brokers trust its signer directly.
    let IssuedCertificate { certificate, key, use_ms, signer, .. } = trust.issue_broker_certificate(incarnation.0)?;
    let expires_at_ms = certificate_expiry_ms(&certificate);

    let mut roots = RootCertStore::empty();
    for authority in &authorities {
        roots.add(authority.clone())?;
    }
    let provider = Arc::new(lockgate_common::crypto::ring_provider());
    let verifier = Arc::new(BrokerVerifier::new(roots, trust.broker_uri_prefix(), &provider)?);
    let time: Arc<dyn TimeProvider> = Arc::new(CertificateClock(clock.clone()));

    // Sessions are not resumed, so that every connection is checked against the current authorities.
    let mut server = ServerConfig::builder_with_details(provider.clone(), time.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier.clone())
        .with_single_cert(vec![certificate.clone()], key.clone_key())?;
    // The server's order decides, so a caller that offers journal frames gets them.
    server.alpn_protocols = vec![JOURNAL_FRAMES.to_vec(), CHECKED_HTTP2.to_vec()];
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(NoServerSessionStorage {});

    let mut client = ClientConfig::builder_with_details(provider, time)
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(vec![certificate], key)?;
    client.alpn_protocols = vec![CHECKED_HTTP2.to_vec()];
    client.resumption = Resumption::disabled();
    client.enable_sni = false;

    let server = Arc::new(server);
    let client = Arc::new(client);
    let trust_ended = CancellationToken::new();
    Ok(PeerTlsState { server, client, authorities, signer, trust_ended, use_ms, expires_at_ms })
}

/// Checks the validity of certificates with the broker's clock.
struct CertificateClock(Arc<dyn Clock>);

impl TimeProvider for CertificateClock {
    fn current_time(&self) -> Option<UnixTime> {
        let now_ms = u64::try_from(self.0.now_ms()).ok()?;
        Some(UnixTime::since_unix_epoch(Duration::from_millis(now_ms)))
    }
}

impl fmt::Debug for CertificateClock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("CertificateClock")
    }
}
