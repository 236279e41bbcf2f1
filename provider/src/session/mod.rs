//! The provider's connection to its cluster, shared by all resources and data sources.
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

mod failure;
#[cfg(test)]
mod tests;
mod wait;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex as SyncMutex};
use std::time::Duration;

use lockgate_client::Error;
use lockgate_client::admin::Cluster;
use lockgate_client::rollout::StartFailure;
use tokio::sync::{Mutex, RwLock};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::async_trait;

pub use self::failure::ConnectionFailure;
use self::failure::no_cluster_error;
use self::wait::READY_TIMEOUT;
use crate::cluster::ClusterAdmin;
use crate::config::ConnectSetup;
use crate::ownership::Ownership;
use crate::resources::record_loss::RecordGuard;
use crate::resources::refusals::Refusals;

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
    /// An apply that only deletes creates no cluster, so this covers only a broker's restart.
    pub ready_for_deletions: Duration,
}

impl Default for ConnectionTimeouts {
    fn default() -> Self {
        Self { connect: Duration::from_secs(30), ready: READY_TIMEOUT, ready_for_deletions: Duration::from_secs(15) }
    }
}

/// What an apply does to an object of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    CreateOrUpdate,
    Delete,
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
    kafka_connect: Arc<SyncMutex<ConnectSetup>>,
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
        *self.kafka_connect.lock().expect("the lock is not poisoned") = setup;
    }

    /// This opens no connection.
    pub(crate) fn connect_setup(&self) -> ConnectSetup {
        self.kafka_connect.lock().expect("the lock is not poisoned").clone()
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
}
