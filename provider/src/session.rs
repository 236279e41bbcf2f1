//! The provider's connection to its cluster, shared by all resources and data sources: how long to wait for it, and how a
//! failure is reported.
//!
//! A plan makes one attempt, and its failure is reported once. An apply waits until the cluster is ready, because the same
//! apply may create the cluster; a permanent error ends the wait at once. Terraform shows no message of a
//! provider before the call has ended, so the plan warns that the apply will wait, and the apply prints the reason itself.
//!
//! For example, with the default timeouts and a cluster that is down:
//!
//! | Time   | Event                                                                            |
//! |--------|----------------------------------------------------------------------------------|
//! | 0 s    | A deletion begins to wait. The limit is 15 s, as nothing is created or updated.  |
//! | 15 s   | It fails. Further deletions get the same failure at once.                        |
//! | 20 s   | A creation raises the limit to 20 min, still counted from 0 s, and waits again.  |
//! | 20 min | It fails, and so does every later change.                                        |

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex as SyncMutex};
use std::time::Duration;

use lockgate_client::Error;
use lockgate_client::admin::Cluster;
use lockgate_client::rollout::{StartFailure, TimeoutAdvice};
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_common::duration;
use lockgate_ssh::SshError;
use lockgate_tfplugin::Diagnostic;
use tokio::sync::{Mutex, RwLock};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::async_trait;

use crate::cluster::ClusterAdmin;
use crate::config::ConnectSetup;
use crate::ownership::Ownership;
use crate::resources::record_loss::RecordGuard;
use crate::resources::refusals::Refusals;
use crate::terminal;

/// Time between log messages of an apply that waits.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The pauses between attempts to connect grow from 250 ms to 5 s.
type Backoff = lockgate_common::Backoff<250, 5_000>;
/// How long a new SSH jump host may take to publish its key in the cluster's bucket, after it has answered for the first time, if
/// its permission works already.
const HOST_KEY_DELAY: Duration = Duration::from_secs(60);
/// Brokers' reports of failed starts stay in the bucket, so a report may be from an earlier apply. It is ignored once its age
/// reaches `timeouts.ready` plus this margin.
const START_FAILURE_AGE_MARGIN: Duration = Duration::from_secs(3600);
/// The longest delay that a cloud documents: S3 may answer that a new object is missing, after versioning was enabled for its bucket.
const NEW_BUCKET_DELAY: Duration = Duration::from_mins(15);
/// The default of `timeouts.ready`: that delay, and five minutes for the brokers' start after it.
const READY_TIMEOUT: Duration = Duration::from_mins(20);

/// Opens a connection to the configured cluster.
#[async_trait]
pub trait ClusterConnector: Send + Sync {
    async fn connect(&self) -> Result<ClusterConnection, Error>;

    /// The cluster's URL or addresses, for messages.
    fn cluster_name(&self) -> String;

    /// Why brokers did not start, newest first. Empty if that is not known.
    async fn start_failures(&self) -> Vec<StartFailure> {
        Vec::new()
    }

    /// Whether the key of the SSH host would be taken from the cluster's bucket, which has none.
    async fn lacks_published_host_key(&self) -> bool {
        false
    }
}

#[derive(Clone)]
pub struct ClusterConnection {
    pub admin: Arc<dyn ClusterAdmin>,
    pub cluster: Cluster,
    /// The addresses that the provider was given or found.
    pub bootstrap_servers: Vec<String>,
    /// The CA that the brokers' certificates are checked against.
    pub ca_pem: Option<String>,
}

/// How long the provider tries to connect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionTimeouts {
    /// The limit for one attempt to reach the cluster.
    pub connect: Duration,
    /// How long an apply waits for the cluster to be ready.
    pub ready: Duration,
    /// How long an apply waits if it only deletes. Such an apply creates no cluster, so this covers only a broker's restart.
    pub deletion: Duration,
}

impl Default for ConnectionTimeouts {
    fn default() -> Self {
        Self { connect: Duration::from_secs(30), ready: READY_TIMEOUT, deletion: Duration::from_secs(15) }
    }
}

fn no_cluster_error() -> Error {
    let sentence = "No cluster is configured. Set cluster in the provider block (or LOCKGATE_CLUSTER), or \
         bootstrap_servers (or LOCKGATE_BOOTSTRAP_SERVERS) with tls and sasl.";
    Error::Settings(sentence.to_owned())
}

/// What an apply does to an object of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    CreateOrUpdate,
    Delete,
}

/// Why there is no connection to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionFailure {
    pub error: Error,
    /// The wait limit that the apply has reached. `None` if there was no such timeout: in a plan, after a permanent error, and
    /// after an interruption.
    reached_limit: Option<Duration>,
    /// The call was for an existing resource, so the cluster has existed.
    cluster_existed: bool,
    /// What to check after a timeout, if the apply may have created the cluster.
    advice: TimeoutAdvice,
}

impl ConnectionFailure {
    fn new(error: Error) -> Self {
        Self { error, reached_limit: None, cluster_existed: false, advice: TimeoutAdvice::default() }
    }

    /// The same failure for a resource that is in the state.
    pub(crate) fn for_existing_resource(&self) -> Self {
        Self { cluster_existed: true, ..self.clone() }
    }

    /// Whether this is a timeout after a shorter limit than `wait_limit`. No other failure is worth another wait.
    fn timed_out_before(&self, wait_limit: Duration) -> bool {
        self.reached_limit.is_some_and(|earlier_limit| earlier_limit < wait_limit)
    }

    /// The first line of the error. A cluster that refuses a login or a certificate is not called unreachable.
    fn summary(&self) -> &'static str {
        match &self.error {
            Error::Authentication { .. } => "The cluster refused the login",
            Error::Unsupported { .. } => "The cluster is too old",
            error if error.is_transient() => "The cluster is unreachable",
            _ => "The connection to the cluster failed",
        }
    }
}

impl std::fmt::Display for ConnectionFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.error)?;
        if matches!(self.error, Error::Unsupported { .. }) {
            f.write_str(" The provider needs Lockgate, or Apache Kafka 2.8 or later.")?;
        }
        if let Some(limit) = self.reached_limit {
            write!(
                f,
                " The apply waited {} for the cluster; timeouts.ready can shorten that.",
                duration::format(limit)
            )?;
        }
        if self.cluster_existed && self.error.is_transient() {
            f.write_str(
                " If the brokers' machines are lost and the bucket or disks are not, create the brokers first, which brings all \
                 records back: terraform apply -target=lockgate_fleet.NAME, or -target with their module. Only if the data is \
                 gone, too, remove the cluster's resources from the state with terraform state rm.",
            )?;
        }
        write!(f, "{}", self.advice)
    }
}

/// The connection for a plan or a read.
pub enum PlanConnection {
    Ready(ClusterConnection),
    /// The provider's own configuration is known only after apply.
    Unknown,
    Failed(Arc<ConnectionFailure>),
}

impl PlanConnection {
    /// The connection's client. `None` without a connection, and for a cluster in memory.
    pub(crate) fn client(&self) -> Option<&lockgate_client::Admin> {
        if let Self::Ready(connection) = self { connection.admin.client() } else { None }
    }
}

/// The state that all resources and data sources of one provider configuration share; cheap to clone.
#[derive(Clone, Default)]
pub struct Session {
    config: Arc<RwLock<SessionConfig>>,
    /// Cancelled when the user interrupts Terraform.
    stop: CancellationToken,
    reported_causes: Arc<SyncMutex<HashSet<String>>>,
    ownership: Ownership,
    pub(crate) record_guard: Arc<RecordGuard>,
    pub(crate) refusals: Arc<Refusals>,
    /// The Kafka Connect client. `None` until the provider is configured.
    connect: Arc<SyncMutex<Option<ConnectSetup>>>,
}

#[derive(Default)]
enum SessionConfig {
    /// Terraform has not passed the provider block yet.
    #[default]
    Unconfigured,
    /// The provider block has a value that is known only after apply.
    Unknown,
    /// The provider block names no cluster, which only some resources need.
    WithoutCluster(ConnectionTimeouts),
    Known(Arc<ConfiguredCluster>),
}

struct ConfiguredCluster {
    connector: Box<dyn ClusterConnector>,
    timeouts: ConnectionTimeouts,
    state: Mutex<ConnectionState>,
    /// The apply creates or updates resources, so it may also create the cluster.
    creates_or_updates: AtomicBool,
}

#[derive(Default)]
struct ConnectionState {
    connection: Option<ClusterConnection>,
    /// The failure of the plan's one attempt.
    plan_failure: Option<Arc<ConnectionFailure>>,
    /// The failure that ended an apply's wait. Later resources get it at once, unless their limit is longer.
    apply_failure: Option<Arc<ConnectionFailure>>,
    /// When the first resource of an apply began to wait.
    waiting_since: Option<Instant>,
}

impl Session {
    pub async fn configure(&self, connector: Box<dyn ClusterConnector>, timeouts: ConnectionTimeouts) {
        let configured = ConfiguredCluster {
            connector,
            timeouts,
            state: Mutex::default(),
            creates_or_updates: AtomicBool::default(),
        };
        *self.config.write().await = SessionConfig::Known(Arc::new(configured));
        self.ownership.reset();
    }

    pub async fn configure_unknown(&self) {
        *self.config.write().await = SessionConfig::Unknown;
        self.ownership.reset();
    }

    pub async fn configure_without_cluster(&self, timeouts: ConnectionTimeouts) {
        *self.config.write().await = SessionConfig::WithoutCluster(timeouts);
        self.ownership.reset();
    }

    pub(crate) fn configure_connect(&self, setup: ConnectSetup) {
        *self.connect.lock().expect("the lock is not poisoned") = Some(setup);
    }

    /// The client for Kafka Connect, or `Ok(None)` before the provider is configured. This opens no connection.
    pub(crate) fn connect_client(&self) -> ConnectSetup {
        self.connect.lock().expect("the lock is not poisoned").clone().unwrap_or(Ok(None))
    }

    /// The setting `timeouts.ready`: how long an apply waits for a service that the same apply creates.
    pub(crate) async fn ready_timeout(&self) -> Duration {
        match &*self.config.read().await {
            SessionConfig::Known(configured) => configured.timeouts.ready,
            SessionConfig::WithoutCluster(timeouts) => timeouts.ready,
            SessionConfig::Unconfigured | SessionConfig::Unknown => ConnectionTimeouts::default().ready,
        }
    }

    pub(crate) fn ownership(&self) -> &Ownership {
        &self.ownership
    }

    /// Ends every wait.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Returns when the user has interrupted Terraform.
    pub(crate) async fn stopped(&self) {
        self.stop.cancelled().await;
    }

    /// The connection for plans and reads: all of them share the outcome of one attempt.
    pub async fn plan_connection(&self) -> PlanConnection {
        let configured = match &*self.config.read().await {
            SessionConfig::Unconfigured | SessionConfig::Unknown => return PlanConnection::Unknown,
            SessionConfig::WithoutCluster(_) => {
                return PlanConnection::Failed(Arc::new(ConnectionFailure::new(no_cluster_error())));
            }
            SessionConfig::Known(configured) => Arc::clone(configured),
        };

        let mut state = configured.state.lock().await;
        if let Some(connection) = &state.connection {
            return PlanConnection::Ready(connection.clone());
        }
        if let Some(failure) = &state.plan_failure {
            return PlanConnection::Failed(Arc::clone(failure));
        }

        match configured.connect().await {
            Ok(connection) => {
                state.connection = Some(connection.clone());
                PlanConnection::Ready(connection)
            }
            Err(error) => {
                let failure = Arc::new(ConnectionFailure::new(error));
                state.plan_failure = Some(Arc::clone(&failure));
                PlanConnection::Failed(failure)
            }
        }
    }

    /// The connection for a change: waits until the cluster is ready, up to a limit that all resources share.
    pub async fn apply_connection(&self, change: ChangeKind) -> Result<ClusterConnection, Arc<ConnectionFailure>> {
        let configured = match &*self.config.read().await {
            SessionConfig::Known(configured) => Arc::clone(configured),
            SessionConfig::Unconfigured | SessionConfig::Unknown => {
                let sentence = "The provider's configuration is not known, so there is no cluster to change.";
                return Err(Arc::new(ConnectionFailure::new(Error::Settings(sentence.to_owned()))));
            }
            SessionConfig::WithoutCluster(_) => return Err(Arc::new(ConnectionFailure::new(no_cluster_error()))),
        };

        if change == ChangeKind::CreateOrUpdate {
            // This is stored before the lock is taken, so that a deletion that holds the lock already gets the longer limit.
            configured.creates_or_updates.store(true, Ordering::SeqCst);
        }

        // The lock is held during the wait, so that one resource tries to connect and the others get its outcome.
        let mut state = configured.state.lock().await;
        if let Some(connection) = &state.connection {
            return Ok(connection.clone());
        }
        if let Some(failure) = &state.apply_failure
            && !failure.timed_out_before(configured.wait_limit())
        {
            return Err(Arc::clone(failure));
        }

        let waiting_since = *state.waiting_since.get_or_insert_with(Instant::now);
        match self.wait_until_ready(&configured, waiting_since).await {
            Ok(connection) => {
                state.connection = Some(connection.clone());
                Ok(connection)
            }
            Err(failure) => {
                state.apply_failure = Some(Arc::clone(&failure));
                Err(failure)
            }
        }
    }

    /// One attempt to open a connection that is not shared.
    pub(crate) async fn new_connection(&self) -> Result<ClusterConnection, Error> {
        self.configured().await.ok_or_else(no_cluster_error)?.connect().await
    }

    pub(crate) async fn cluster_name(&self) -> String {
        self.configured().await.map(|configured| configured.connector.cluster_name()).unwrap_or_default()
    }

    pub(crate) async fn start_failures(&self) -> Vec<StartFailure> {
        let Some(configured) = self.configured().await else { return Vec::new() };
        configured.connector.start_failures().await
    }

    /// The cluster that the provider block names. `None` if it names none, or is not known yet.
    async fn configured(&self) -> Option<Arc<ConfiguredCluster>> {
        let SessionConfig::Known(configured) = &*self.config.read().await else { return None };
        Some(Arc::clone(configured))
    }

    /// Retries until a connection succeeds, an error is permanent, the wait limit is reached, or the user interrupts.
    async fn wait_until_ready(
        &self,
        configured: &ConfiguredCluster,
        waiting_since: Instant,
    ) -> Result<ClusterConnection, Arc<ConnectionFailure>> {
        let mut backoff = Backoff::default();
        let mut last_logged_at: Option<Instant> = None;
        let mut host_key_refused_since: Option<Instant> = None;

        loop {
            let error = match configured.connect().await {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };

            let may_retry = match error_cause(&error, waiting_since, configured) {
                ErrorCause::Temporary => true,
                ErrorCause::UnpublishedHostKey => {
                    let refused_since = host_key_refused_since.get_or_insert_with(Instant::now);
                    // The key may have appeared since this attempt, so the short delay follows the long one.
                    if configured.may_publish_first_key(waiting_since.elapsed()).await {
                        *refused_since = Instant::now();
                    }
                    refused_since.elapsed() < HOST_KEY_DELAY
                }
                ErrorCause::Permanent => false,
            };
            if !may_retry {
                return Err(Arc::new(ConnectionFailure::new(error)));
            }

            let limit = configured.wait_limit();
            let pause = backoff.next_delay();
            if waiting_since.elapsed() + pause >= limit {
                return Err(Arc::new(configured.timeout_failure(error, limit).await));
            }

            if last_logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                configured.report_wait(&error, waiting_since);
                last_logged_at = Some(Instant::now());
            }

            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.stop.cancelled() => return Err(Arc::new(ConnectionFailure::new(error))),
            }
        }
    }

    /// Marks a cause as reported, and returns whether this is the first time. That keeps each resource from repeating it.
    pub(crate) fn is_first_report(&self, cause: &str) -> bool {
        self.reported_causes.lock().expect("the lock is not poisoned").insert(cause.to_owned())
    }

    /// The error for a failed connection, the first time only. On `None` the caller may return its state unchanged: the first
    /// error fails the whole operation.
    pub fn connection_error_once(&self, failure: &ConnectionFailure) -> Option<Diagnostic> {
        if !self.is_first_report("connection failure") {
            return None;
        }
        Some(Diagnostic::error(failure.summary(), failure.to_string()))
    }

    /// The warning for a plan without a connection, the first time only. It is only a warning, because the apply may create
    /// the cluster. If the provider block names no cluster at all, this returns an error instead.
    pub async fn unreachable_warning_once(&self) -> Option<Diagnostic> {
        let PlanConnection::Failed(failure) = self.plan_connection().await else { return None };
        let config = self.config.read().await;
        let configured = match &*config {
            SessionConfig::Known(configured) => configured,
            SessionConfig::WithoutCluster(_) | SessionConfig::Unconfigured | SessionConfig::Unknown => {
                return self.connection_error_once(&failure);
            }
        };
        if !self.is_first_report("unreachable during plan") {
            return None;
        }

        let cluster_name = configured.connector.cluster_name();
        let error = &failure.error;
        if !error.is_transient() {
            let detail = format!("{error} The apply will fail for the same reason, unless it fixes the cause itself.");
            return Some(Diagnostic::warning(format!("{} during plan", failure.summary()), detail));
        }

        let ready = duration::format(configured.timeouts.ready);
        let detail = format!(
            "{error} If the same apply creates the cluster, there is nothing to do: it waits up to {ready} \
             (timeouts.ready) for it. If not, correct the provider block first."
        );
        Some(Diagnostic::warning(format!("Cluster {cluster_name} unreachable during plan"), detail))
    }

    /// The warning that nothing was refreshed, the first time only.
    pub fn unknown_config_warning_once(&self) -> Option<Diagnostic> {
        if !self.is_first_report("unknown configuration") {
            return None;
        }
        Some(Diagnostic::warning(
            "The provider's configuration is not known yet",
            "Something in the lockgate provider block is known only after apply, so the state of topics, ACLs, users \
             and quotas was not refreshed, and plans were not checked against the cluster.",
        ))
    }

    /// The error for a change without a connection. Only the first such error has the cause, and later ones refer to
    /// it.
    pub fn change_error(&self, what: &str, failure: &ConnectionFailure) -> Diagnostic {
        let summary = failure.summary();
        match self.connection_error_once(failure) {
            Some(full_error) => {
                Diagnostic::error(format!("Could not {what}: {}", summary.to_lowercase()), full_error.detail)
            }
            None => {
                Diagnostic::error(format!("Could not {what}"), format!("{summary}; see the other error for the cause."))
            }
        }
    }
}

/// Whether the cause of a failed attempt to connect may go away by itself.
enum ErrorCause {
    Temporary,
    /// It may, within [`HOST_KEY_DELAY`] of the first such error, or later if the bucket has no key yet.
    UnpublishedHostKey,
    Permanent,
}

fn error_cause(error: &Error, waiting_since: Instant, configured: &ConfiguredCluster) -> ErrorCause {
    if error.is_transient() || may_become_allowed(error, waiting_since.elapsed()) {
        ErrorCause::Temporary
    } else if may_publish_key(error, &configured.connector.cluster_name()) {
        ErrorCause::UnpublishedHostKey
    } else {
        ErrorCause::Permanent
    }
}

/// Whether the error is a denied access that may be due to a new permission which the cloud has not applied yet.
fn may_become_allowed(error: &Error, waited: Duration) -> bool {
    error.permission_delay().is_some_and(|delay| waited < delay)
}

/// Whether the error may come from a new jump host that has not yet published its SSH host key in the cluster's bucket.
fn may_publish_key(error: &Error, cluster: &str) -> bool {
    let is_bucket_url = ["s3://", "gs://", "az://"].iter().any(|scheme| cluster.starts_with(scheme));
    is_bucket_url && matches!(error, Error::Ssh(SshError::HostKey(_)))
}

impl ConfiguredCluster {
    /// How long the apply may wait. The limit is short until some resource begins a create or an update.
    fn wait_limit(&self) -> Duration {
        if self.creates_or_updates.load(Ordering::SeqCst) {
            self.timeouts.ready
        } else {
            self.timeouts.ready.min(self.timeouts.deletion)
        }
    }

    /// Whether the cloud may still hold back the jump host's first key: by refusing its upload, or by not finding it.
    async fn may_publish_first_key(&self, waited: Duration) -> bool {
        if waited >= NEW_BUCKET_DELAY {
            return false;
        }

        let lacks_key = tokio::time::timeout(self.timeouts.connect, self.connector.lacks_published_host_key()).await;
        lacks_key.unwrap_or(true)
    }

    /// Tells the log and the user's terminal why the apply is still waiting.
    fn report_wait(&self, error: &Error, waiting_since: Instant) {
        let cluster = self.connector.cluster_name();
        let waited_seconds = waiting_since.elapsed().as_secs();
        tracing::warn!(%error, cluster, waited_seconds, "waiting for cluster");
        let elapsed = duration::approximate(waited_seconds);
        terminal::print(&format!("lockgate: waiting for {cluster} ({elapsed} elapsed): {error}"));
    }

    /// The failure of a wait that has reached its limit. `error` is from the last attempt.
    async fn timeout_failure(&self, error: Error, limit: Duration) -> ConnectionFailure {
        // An apply that only deletes cannot be creating the cluster, so it gets no advice about new brokers.
        let cluster_existed = !self.creates_or_updates.load(Ordering::SeqCst);
        let advice = if cluster_existed { TimeoutAdvice::default() } else { self.timeout_advice().await };
        ConnectionFailure { error, reached_limit: Some(limit), cluster_existed, advice }
    }

    /// The advice for a cluster that has not come up, with the newest report of a failed start if there is a recent one.
    async fn timeout_advice(&self) -> TimeoutAdvice {
        let max_age = self.timeouts.ready.saturating_add(START_FAILURE_AGE_MARGIN);
        let recent_failure = self.connector.start_failures().await.into_iter().find(|failure| {
            let age = Duration::from_millis(SystemClock.now_ms().abs_diff(failure.time_ms));
            age < max_age
        });
        TimeoutAdvice::new(&self.connector.cluster_name(), recent_failure)
    }

    /// Makes one attempt to connect, within `timeouts.connect`.
    async fn connect(&self) -> Result<ClusterConnection, Error> {
        let limit = self.timeouts.connect;
        match tokio::time::timeout(limit, self.connector.connect()).await {
            Ok(result) => result,
            Err(_elapsed) => Err(Error::Timeout {
                what: "the first connection".to_owned(),
                server: self.connector.cluster_name(),
                after: limit,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use lockgate_tfplugin::Severity;

    use super::*;
    use crate::fake::FakeCluster;

    const ONCE: usize = 1;
    const ALWAYS: usize = usize::MAX;

    /// Fails `failures` times, and then connects.
    struct FlakyConnector {
        failures: usize,
        error: Error,
        attempts: Arc<AtomicUsize>,
    }

    #[async_trait]
    impl ClusterConnector for FlakyConnector {
        async fn connect(&self) -> Result<ClusterConnection, Error> {
            if self.attempts.fetch_add(1, Ordering::SeqCst) < self.failures {
                return Err(self.error.clone());
            }
            Ok(FakeCluster::default().connection())
        }

        fn cluster_name(&self) -> String {
            "file:///c".to_owned()
        }
    }

    fn unreachable() -> Error {
        Error::unreachable("b1:9093", "connection refused")
    }

    async fn session_failing(failures: usize, error: Error) -> (Session, Arc<AtomicUsize>) {
        let session = Session::default();
        let attempts = Arc::new(AtomicUsize::new(0));
        let connector = FlakyConnector { failures, error, attempts: Arc::clone(&attempts) };
        let timeouts = ConnectionTimeouts { ready: Duration::from_millis(900), ..ConnectionTimeouts::default() };
        session.configure(Box::new(connector), timeouts).await;
        (session, attempts)
    }

    #[tokio::test]
    async fn plans_share_one_attempt_and_report_its_failure_once() {
        let (session, attempts) = session_failing(ALWAYS, unreachable()).await;
        for report in [true, false, false] {
            let PlanConnection::Failed(error) = session.plan_connection().await else { panic!("there is no cluster") };
            assert_eq!(session.connection_error_once(&error).is_some(), report);
        }
        assert_eq!(attempts.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn an_apply_waits_until_the_cluster_is_up() {
        let (session, attempts) = session_failing(ONCE, unreachable()).await;
        session.apply_connection(ChangeKind::CreateOrUpdate).await.expect("it comes up");
        session.apply_connection(ChangeKind::CreateOrUpdate).await.expect("it stays");
        assert_eq!(attempts.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn an_apply_waits_for_new_permissions() {
        let what = "cluster CA";
        let place = "s3://b/c/public/ca.pem".to_owned();
        let reason = "AccessDenied".to_owned();
        let (session, attempts) = session_failing(ONCE, Error::Denied { what, place, reason, who: "ask" }).await;
        session.apply_connection(ChangeKind::CreateOrUpdate).await.expect("they count now");
        assert_eq!(attempts.load(Ordering::SeqCst), 2);
    }

    #[test]
    fn unknown_host_key_may_be_published_for_clusters_on_buckets() {
        let error = Error::Ssh(SshError::HostKey("unknown".to_owned()));
        assert!(may_publish_key(&error, "s3://acme/events"));
        assert!(!may_publish_key(&error, "file:///var/lib/lockgate"));
        assert!(!may_publish_key(&unreachable(), "s3://acme/events"));
    }

    #[test]
    fn denied_access_may_become_allowed_for_minutes_at_google_and_azure() {
        let denied = |place: &str| Error::Denied {
            what: "cluster CA",
            place: place.to_owned(),
            reason: "AccessDenied".to_owned(),
            who: "ask",
        };
        let minutes = Duration::from_secs(300);
        assert!(may_become_allowed(&denied("gs://b/c/public/ca.pem"), minutes));
        assert!(may_become_allowed(&denied("az://a/b/c/public/ca.pem"), minutes));
        assert!(!may_become_allowed(&denied("s3://b/c/public/ca.pem"), minutes));
        assert!(!may_become_allowed(&unreachable(), Duration::ZERO));
    }

    #[derive(Debug, PartialEq)]
    enum WaitOutcome {
        Connected { minutes: u64 },
        Failed { minutes: u64 },
    }

    /// A cluster in a cloud that causes an error for some time.
    struct SlowCloud {
        url: &'static str,
        error: Error,
        until: Instant,
        has_older_host_key: bool,
    }

    impl SlowCloud {
        fn failing_for_minutes(url: &'static str, error: Error, minutes: u64) -> Self {
            Self { url, error, until: Instant::now() + Duration::from_mins(minutes), has_older_host_key: false }
        }

        async fn apply(self) -> WaitOutcome {
            let session = Session::default();
            session.configure(Box::new(self), ConnectionTimeouts::default()).await;

            let start = Instant::now();
            let connection = session.apply_connection(ChangeKind::CreateOrUpdate).await;
            let minutes = start.elapsed().as_secs() / 60;
            if connection.is_ok() { WaitOutcome::Connected { minutes } } else { WaitOutcome::Failed { minutes } }
        }
    }

    #[async_trait]
    impl ClusterConnector for SlowCloud {
        async fn connect(&self) -> Result<ClusterConnection, Error> {
            if Instant::now() < self.until {
                return Err(self.error.clone());
            }
            Ok(FakeCluster::default().connection())
        }

        fn cluster_name(&self) -> String {
            self.url.to_owned()
        }

        async fn lacks_published_host_key(&self) -> bool {
            !self.has_older_host_key && Instant::now() < self.until
        }
    }

    fn unknown_host_key() -> Error {
        Error::Ssh(SshError::HostKey("unknown".to_owned()))
    }

    fn denied_at(url: &str) -> Error {
        Error::Denied { what: "cluster CA", place: url.to_owned(), reason: "AccessDenied".to_owned(), who: "ask" }
    }

    #[tokio::test(start_paused = true)]
    async fn an_apply_outlasts_the_delays_that_the_clouds_document() {
        let missing = Error::Missing { what: "cluster CA", place: "s3://b/c".to_owned(), hint: "wait" };
        assert_eq!(
            SlowCloud::failing_for_minutes("s3://b/c", missing, 15).apply().await,
            WaitOutcome::Connected { minutes: 15 }
        );
        assert_eq!(
            SlowCloud::failing_for_minutes("s3://b/c", unknown_host_key(), 15).apply().await,
            WaitOutcome::Connected { minutes: 15 }
        );

        for url in ["az://a/b/c", "gs://b/c"] {
            assert_eq!(
                SlowCloud::failing_for_minutes(url, denied_at(url), 10).apply().await,
                WaitOutcome::Connected { minutes: 10 },
                "{url}"
            );
            assert_eq!(
                SlowCloud::failing_for_minutes(url, unknown_host_key(), 10).apply().await,
                WaitOutcome::Connected { minutes: 10 },
                "{url}"
            );
            // The brokers start only when their own role works.
            assert_eq!(
                SlowCloud::failing_for_minutes(url, unreachable(), 13).apply().await,
                WaitOutcome::Connected { minutes: 13 },
                "{url}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_refusal_ends_the_wait_before_its_limit() {
        assert_eq!(
            SlowCloud::failing_for_minutes("s3://b/c", denied_at("s3://b/c"), 60).apply().await,
            WaitOutcome::Failed { minutes: 0 }
        );
        assert_eq!(
            SlowCloud::failing_for_minutes("gs://b/c", denied_at("gs://b/c"), 60).apply().await,
            WaitOutcome::Failed { minutes: 10 }
        );

        let reason = "AuthenticationFailed".to_owned();
        let wrong_secret = Error::Denied { what: "cluster CA", place: "az://a/b/c".to_owned(), reason, who: "ask" };
        assert_eq!(
            SlowCloud::failing_for_minutes("az://a/b/c", wrong_secret, 60).apply().await,
            WaitOutcome::Failed { minutes: 0 }
        );

        let wrong_key = SlowCloud {
            has_older_host_key: true,
            ..SlowCloud::failing_for_minutes("az://a/b/c", unknown_host_key(), 60)
        };
        assert_eq!(wrong_key.apply().await, WaitOutcome::Failed { minutes: 1 });
    }

    #[tokio::test]
    async fn an_apply_without_a_cluster_fails_with_the_cause_after_the_limit() {
        let (session, attempts) = session_failing(ALWAYS, unreachable()).await;
        let start = Instant::now();
        let error = session.apply_connection(ChangeKind::CreateOrUpdate).await.err().expect("it never comes up");
        assert_eq!(error.error, unreachable());
        assert!(error.to_string().contains("waited 900ms"), "{error}");
        let waited = start.elapsed();
        assert!(waited > Duration::from_millis(700), "{waited:?}");
        let attempts_before = attempts.load(Ordering::SeqCst);
        session
            .apply_connection(ChangeKind::CreateOrUpdate)
            .await
            .err()
            .expect("the second resource does not wait again");
        assert_eq!(attempts.load(Ordering::SeqCst), attempts_before);
    }

    #[tokio::test]
    async fn an_apply_that_only_deletes_has_a_shorter_limit() {
        let session = Session::default();
        let connector = FlakyConnector { failures: ALWAYS, error: unreachable(), attempts: Arc::default() };
        let deletion = Duration::from_millis(300);
        let ready = Duration::from_millis(1500);
        session
            .configure(Box::new(connector), ConnectionTimeouts { deletion, ready, ..ConnectionTimeouts::default() })
            .await;
        let failure = session.apply_connection(ChangeKind::Delete).await.err().expect("there is no cluster");
        let message = failure.to_string();
        assert!(message.contains("waited 300ms") && message.contains("terraform state rm"), "{message}");
        assert!(message.contains("terraform apply -target=lockgate_fleet.NAME"), "{message}");
        let failure = session.apply_connection(ChangeKind::CreateOrUpdate).await.err().expect("there is no cluster");
        let message = failure.to_string();
        assert!(message.contains("waited 1s 500ms") && !message.contains("terraform state rm"), "{message}");
    }

    #[tokio::test]
    async fn a_plan_without_a_cluster_warns_once() {
        let (session, _) = session_failing(ALWAYS, unreachable()).await;
        let warning = session.unreachable_warning_once().await.expect("nothing answers");
        assert!(warning.summary.contains("file:///c") && warning.detail.contains("b1:9093"), "{warning:?}");
        assert!(warning.detail.contains("900ms"), "{warning:?}");
        assert_eq!(session.unreachable_warning_once().await, None);
        let PlanConnection::Failed(failure) = session.plan_connection().await else { panic!("there is no cluster") };
        assert!(
            session.connection_error_once(&failure).is_some(),
            "a warning does not replace the error that stops a plan"
        );
    }

    #[tokio::test]
    async fn wrong_credentials_fail_an_apply_at_once() {
        let wrong = Error::Authentication {
            server: "b1:9093".to_owned(),
            user: "terraform".to_owned(),
            mechanism: "SCRAM-SHA-512",
            reason: "wrong password".to_owned(),
        };
        let (session, attempts) = session_failing(ALWAYS, wrong).await;
        let error = session.apply_connection(ChangeKind::CreateOrUpdate).await.err().expect("refused");
        assert_eq!(attempts.load(Ordering::SeqCst), 1);
        let [first, second] = [(); 2].map(|()| session.change_error("create a topic", &error));
        assert_eq!(first.summary, "Could not create a topic: the cluster refused the login");
        assert!(first.detail.contains("wrong password"));
        assert_eq!(second.detail, "The cluster refused the login; see the other error for the cause.");
        let warning = session.unreachable_warning_once().await.expect("the plan has no connection either");
        assert_eq!(warning.summary, "The cluster refused the login during plan");
    }

    #[tokio::test]
    async fn an_apply_connects_after_the_plan_failed() {
        let (session, _) = session_failing(ONCE, unreachable()).await;
        assert!(matches!(session.plan_connection().await, PlanConnection::Failed(_)));
        session.apply_connection(ChangeKind::CreateOrUpdate).await.expect("it has come up");
        assert!(matches!(session.plan_connection().await, PlanConnection::Ready(_)));
    }

    #[tokio::test]
    async fn a_stop_ends_the_wait() {
        let (session, attempts) = session_failing(ALWAYS, unreachable()).await;
        let waiting = tokio::spawn({
            let session = session.clone();
            async move { session.apply_connection(ChangeKind::CreateOrUpdate).await.is_err() }
        });
        session.stop();
        assert!(waiting.await.expect("no panic"));
        assert!(attempts.load(Ordering::SeqCst) <= 1, "nothing is tried after the stop");
    }

    #[tokio::test]
    async fn a_plan_without_a_named_cluster_fails_with_one_error_that_names_the_settings() {
        let session = Session::default();
        session.configure_without_cluster(ConnectionTimeouts::default()).await;
        let error = session.unreachable_warning_once().await.expect("there is no cluster");
        assert_eq!(error.severity, Severity::Error);
        assert!(error.detail.contains("LOCKGATE_CLUSTER"), "{error:?}");
        assert_eq!(session.unreachable_warning_once().await, None);
        assert!(session.apply_connection(ChangeKind::Delete).await.is_err());
    }

    #[tokio::test]
    async fn an_unknown_configuration_gives_no_connection() {
        let session = Session::default();
        session.configure_unknown().await;
        assert!(matches!(session.plan_connection().await, PlanConnection::Unknown));
        assert!(session.apply_connection(ChangeKind::CreateOrUpdate).await.is_err());
        assert!(session.unknown_config_warning_once().is_some());
        assert!(session.unknown_config_warning_once().is_none());
    }
}
