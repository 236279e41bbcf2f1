//! The start of a broker in a cluster, in two steps.
//!
//! 1. [`ClusterBootstrap::open`] binds the internal listener, and opens the bucket and the journal folder.
//! 2. [`ClusterBootstrap::join`] starts the [`driver`], which runs the cluster's state machine and so registers the
//!    broker. It also creates the catalog, the store and the services for operators.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::BoxFuture;
use lockgate_bucket::Bucket;
use lockgate_catalog::{CATALOG_PARTITION, Catalog};
use lockgate_cluster_state::view::Membership;
use lockgate_cluster_state::{Address, CATALOG_SHARD, ClusterTiming, Identity, Incarnation, ListenerAddress};
use lockgate_common::clock::Clock;
use lockgate_common::format::Format;
use lockgate_common::limits;
use lockgate_common::tasks::essential;
use lockgate_config::Config;
use lockgate_log::LogManager;
use lockgate_log::store::PartitionId;
use lockgate_services::acknowledgement::allows_journals;
use lockgate_services::cluster::ClusterServices;
use lockgate_store_bucket::clock::ClusterClock;
use lockgate_store_bucket::requests::RequestStats;
use lockgate_store_bucket::{BucketSettings, BucketStore, ColdReads, ShardEnvironment};
use lockgate_trust::ClusterTrust;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::admin::ClusterAdmin;
use super::balancing::Balancing;
use super::bucket_access::{BucketAccess, BucketOpener, StartObstacle};
use super::catalog_follower::ControllerProposals;
use super::damage::DamageService;
use super::driver::{self, DriverConfig, DriverHandle, StartedDriver};
use super::joined::JoinedCluster;
use super::journal_losses::JournalLosses;
use super::journal_reader::PeerJournalReader;
use super::peers::PeerClient;
use super::restore_points::{RestorePoints, Version, ask_before_join};
use crate::rpc::{FoundCopies, JournalFolder, JournalFolderError, JournalKeeper, PeerError, PeerMesh, PeerTls};

/// Opening a shard fails after this time without progress, so that another broker can try.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

/// How clients and monitoring reach this broker.
pub struct AdvertisedListeners {
    /// All listeners for clients, as Metadata shows them.
    pub listeners: Arc<[ListenerAddress]>,
    /// `host:port` at which other machines read this broker's metrics.
    pub metrics: Option<Address>,
}

/// The opened bucket, internal listener and certificates of a broker that has not joined its cluster yet.
pub struct ClusterBootstrap {
    bucket: Bucket,
    requests: Arc<RequestStats>,
    /// The same bucket, for requests whose failures must not affect readiness.
    pub uncounted_bucket: Bucket,
    listener: TcpListener,
    address: Address,
    incarnation: Incarnation,
    /// This machine's wall clock.
    clock: Arc<dyn Clock>,
    cluster_clock: Arc<ClusterClock>,
    pub trust: Arc<ClusterTrust>,
    tls: Arc<PeerTls>,
    journal_keeper: Arc<JournalKeeper>,
}

/// The parts of a joining broker that the services for operators use.
struct AdminParts<'a> {
    cluster: ClusterServices,
    handle: &'a DriverHandle,
    mesh: &'a Arc<PeerMesh>,
    store: &'a Arc<BucketStore>,
    environment: &'a ShardEnvironment,
    journal_reader: &'a Arc<PeerJournalReader>,
}

impl ClusterBootstrap {
    /// Binds the internal listener, and opens the bucket and the journal folder. Tests pass their own `bucket`, which
    /// is then used instead of `cluster.url`.
    pub fn open<'a>(
        bucket: Option<Bucket>,
        config: &'a Config,
        certificate_names: &'a [String],
        clock: Arc<dyn Clock>,
        obstacle: &'a StartObstacle,
    ) -> BoxFuture<'a, anyhow::Result<Self>> {
        Box::pin(async move {
            let settings = &config.cluster;
            let listener = TcpListener::bind(settings.bind).await;
            let listener = listener.with_context(|| format!("`cluster.bind` cannot be bound to {}", settings.bind))?;
            let address = advertised_address(settings.advertised.as_deref(), listener.local_addr()?);

            let incarnation = Incarnation(Uuid::new_v4());
            let journal_folder = match JournalFolder::open(config) {
                // Only a folder that the operator has chosen fails the start. Without one, the bucket acknowledges.
                Err(error) if config.journal_folder.is_some() && !matches!(error, JournalFolderError::NotSet) => {
                    return Err(error.into());
                }
                result => result,
            };
            let found = FoundCopies::read(config, journal_folder.as_ref().ok());
            let opener = BucketOpener {
                bucket,
                config,
                certificate_names,
                found_copies: &found,
                incarnation,
                clock: clock.clone(),
            };
            let BucketAccess { bucket, requests, uncounted_bucket, trust, tls, origin } =
                open_bucket(&opener, &listener, &address, obstacle).await?;

            let journal_keeper =
                JournalKeeper::new(incarnation, journal_folder, found, &origin, settings.journal_bytes);
            let cluster_clock = ClusterClock::new(clock.clone());
            Ok(Self {
                bucket,
                requests,
                uncounted_bucket,
                listener,
                address,
                incarnation,
                clock,
                cluster_clock,
                trust,
                tls,
                journal_keeper,
            })
        })
    }

    /// Host at which other brokers reach this one.
    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host)
    }

    /// Starts the driver, which keeps the broker registered until `stop`, and creates the parts that depend on it.
    /// Shards are served only after [`JoinedCluster::start`].
    pub fn join(self, config: &Config, advertised: AdvertisedListeners, stop: CancellationToken) -> JoinedCluster {
        // Cancelling `disconnect` closes the connections to other brokers.
        let disconnect = CancellationToken::new();
        let mesh = Arc::new(PeerMesh::new(self.address.clone(), self.tls.clone(), disconnect.clone()));
        let losses = JournalLosses::new(self.clock.clone());
        let journal_reader =
            PeerJournalReader::new(mesh.clone(), self.journal_keeper.clone(), self.incarnation, losses.clone());
        let environment = bucket_environment(config, self.cluster_clock.clone(), journal_reader.clone());

        // Start the driver, and the tasks that exchange information with it.
        let driver_config = self.driver_config(config, &advertised, &environment, &mesh);
        let StartedDriver { handle, notices, task } = driver::start(driver_config, stop);
        let driver = tokio::spawn(essential("driver", task));
        let suspect_refusing_brokers = handle.clone().suspect(mesh.refusals());
        tokio::spawn(essential("suspicions", disconnect.clone().run_until_cancelled_owned(suspect_refusing_brokers)));
        let journal_waits = journal_reader.waits.clone().follow(handle.status(), disconnect.clone());
        tokio::spawn(essential("journal waits", journal_waits));

        // Create the catalog and the storage, which the request handlers use.
        let catalog =
            Catalog::for_cluster(Arc::new(ControllerProposals { handle: handle.clone(), mesh: mesh.clone() }));
        let store = bucket_store(catalog.clone());
        let record_clock = Arc::new(RecordClock(self.cluster_clock.clone()));
        let logs = LogManager::new(store.clone(), record_clock.clone());
        let membership = membership(handle.clone());
        let cluster = ClusterServices {
            id: self.trust.cluster_id().into(),
            catalog: catalog.clone(),
            membership: membership.clone(),
            logs: logs.clone(),
            peers: Some(Arc::new(PeerClient(mesh.clone()))),
        };

        losses.connect(handle.clone(), cluster.clone());

        // Create the services for operators, and start to watch the bucket for damage.
        let admin_parts = AdminParts {
            cluster,
            handle: &handle,
            mesh: &mesh,
            store: &store,
            environment: &environment,
            journal_reader: &journal_reader,
        };
        let admin = self.admin(config, admin_parts);
        let damage_watch = admin.damage.clone().follow_view();
        tokio::spawn(essential("damage", disconnect.clone().run_until_cancelled_owned(damage_watch)));

        JoinedCluster {
            membership,
            handle,
            notices,
            driver,
            mesh,
            disconnect,
            requests: self.requests,
            incarnation: self.incarnation,
            listener: self.listener,
            address: self.address,
            tls: self.tls,
            trust: self.trust,
            clock: self.clock,
            journal_keeper: self.journal_keeper,
            journal_reader,
            record_clock,
            admin,
            environment,
            store,
            catalog,
            logs,
        }
    }

    fn driver_config(
        &self,
        config: &Config,
        advertised: &AdvertisedListeners,
        environment: &ShardEnvironment,
        mesh: &Arc<PeerMesh>,
    ) -> DriverConfig {
        DriverConfig {
            identity: self.identity(config, advertised),
            timing: timing(config),
            // The state machine learns the number from the catalog.
            data_shards: 0,
            bucket: self.bucket.clone(),
            requests: self.requests.clone(),
            environment: environment.clone(),
            clock: self.clock.clone(),
            peers: Arc::new(PeerClient(mesh.clone())),
        }
    }

    /// Creates the services for operators: restore points, checks and repairs, and balancing. It starts no task.
    fn admin(&self, config: &Config, parts: AdminParts<'_>) -> Arc<ClusterAdmin> {
        let AdminParts { cluster, handle, mesh, store, environment, journal_reader } = parts;
        let restore_points = Arc::new(RestorePoints {
            bucket: self.bucket.clone(),
            cluster: cluster.clone(),
            handle: handle.clone(),
            mesh: mesh.clone(),
            store: store.clone(),
            clock: self.cluster_clock.clone(),
            settings: config.cluster.clone(),
            own_version: own_version(config),
            state: Default::default(),
        });
        let damage = Arc::new(DamageService {
            bucket: self.bucket.clone(),
            handle: handle.clone(),
            mesh: mesh.clone(),
            store: store.clone(),
            environment: environment.clone(),
            jobs: Default::default(),
        });
        let balancing =
            Balancing::new(handle.clone(), mesh.clone(), cluster.clone(), self.clock.clone(), config.cluster.balance);

        Arc::new(ClusterAdmin {
            damage,
            restore_points,
            balancing,
            handle: handle.clone(),
            mesh: mesh.clone(),
            cluster,
            trust: self.trust.clone(),
            journal_reader: journal_reader.clone(),
            stopping: AtomicBool::new(false),
        })
    }

    fn identity(&self, config: &Config, advertised: &AdvertisedListeners) -> Identity {
        Identity {
            incarnation: self.incarnation,
            address: self.address.clone(),
            listeners: advertised.listeners.clone(),
            zone: config.cluster.zone.as_str().into(),
            machine: config.machine.as_str().into(),
            configured_id: config.cluster.node_id,
            newest_format: Format::NEWEST.number(),
            allows_journals: allows_journals(config),
            release: env!("CARGO_PKG_VERSION").into(),
            revision: config.revision.as_deref().map(Into::into),
            metrics: advertised.metrics.clone(),
            started_ms: self.clock.now_ms(),
        }
    }
}

/// Opens the bucket. Then checks the advertised address and requests a restore point: both steps contact other brokers,
/// and so need the certificates from the bucket.
async fn open_bucket(
    opener: &BucketOpener<'_>,
    listener: &TcpListener,
    address: &Address,
    obstacle: &StartObstacle,
) -> anyhow::Result<BucketAccess> {
    // A broker with journal files must not give up, because they may have records that the bucket lacks.
    let access = if opener.found_copies.are_needed() {
        // Other brokers ask for these files again and again, and need not wait for an answer.
        tokio::select! {
            access = opener.open_with_retries(obstacle) => access,
            never = close_connections(listener) => match never {},
        }
    } else {
        opener.open_once_permitted(obstacle).await?
    };
    check_address_is_free(listener, address, access.tls.clone()).await?;
    request_restore_point(opener.config, address, &access).await;
    Ok(access)
}

/// Closes each connection that arrives.
async fn close_connections(listener: &TcpListener) -> Infallible {
    loop {
        if listener.accept().await.is_err() {
            tokio::time::sleep(limits::ACCEPT_RETRY).await;
        }
    }
}

/// `host:port` of the internal listener for other brokers.
fn advertised_address(configured_address: Option<&str>, bound_address: SocketAddr) -> Address {
    match configured_address {
        Some(address) => address.into(),
        None => bound_address.to_string().into(),
    }
}

/// Fails if another broker answers at the address that this broker advertises. This broker would otherwise mistake the
/// other one for its own earlier process, and replace it in the cluster.
async fn check_address_is_free(listener: &TcpListener, address: &Address, tls: Arc<PeerTls>) -> anyhow::Result<()> {
    let disconnect = CancellationToken::new();
    let _disconnect_on_return = disconnect.clone().drop_guard();
    let mesh = PeerMesh::new(address.clone(), tls, disconnect);

    // If the address is correct, the test connection arrives at this broker's own listener. Closing it there makes the
    // test fail at once, and not only after its timeout.
    let is_taken = tokio::select! {
        reached = mesh.reach(address) => matches!(reached, Ok(()) | Err(PeerError::OtherBucket { .. })),
        never = close_connections(listener) => match never {},
    };

    anyhow::ensure!(
        !is_taken,
        "another broker answers at {address}, which this broker advertises; set `cluster.advertised` to this broker's own address"
    );
    Ok(())
}

/// If restore points are scheduled, tells the controller this broker's version before the broker joins. The controller
/// creates a restore point if no broker has that version yet.
async fn request_restore_point(config: &Config, address: &Address, access: &BucketAccess) {
    if config.cluster.backup_interval_ms > 0
        && let Some(controller) = driver::last_controller(&access.bucket).await
        && controller != *address
    {
        let disconnect = CancellationToken::new();
        let _disconnect_on_return = disconnect.clone().drop_guard();
        let version = own_version(config);
        ask_before_join(&PeerMesh::new(address.clone(), access.tls.clone(), disconnect), &controller, version).await;
    }
}

fn own_version(config: &Config) -> Version {
    (env!("CARGO_PKG_VERSION").to_owned(), config.revision.clone())
}

/// Creates the settings and caches that all shards of this broker share.
fn bucket_environment(
    config: &Config,
    clock: Arc<ClusterClock>,
    journal_reader: Arc<PeerJournalReader>,
) -> ShardEnvironment {
    let garbage_age = Duration::from_millis(config.cluster.garbage_age_ms);
    let settings = BucketSettings {
        flush_interval: Duration::from_millis(config.cluster.flush_interval_ms),
        open_timeout: OPEN_TIMEOUT,
        // SlateDB flushes its write buffer at this size, which limits what the next owner has to replay.
        l0_bytes: config.cluster.replay_bytes,
        garbage_interval: garbage_age,
        garbage_age,
        ..BucketSettings::default()
    };
    let settings = settings.with_buffer_bytes(config.cluster.buffer_bytes);
    ShardEnvironment {
        journal: Some(journal_reader),
        cold_reads: ColdReads::new(config.cluster.cache_bytes),
        ..ShardEnvironment::new(settings, clock, config.cluster.cache_bytes)
    }
}

/// The store of all partitions. The catalog says which shard has a partition.
fn bucket_store(catalog: Arc<Catalog>) -> Arc<BucketStore> {
    BucketStore::new(Arc::new(move |id: PartitionId| match id {
        CATALOG_PARTITION => Some(CATALOG_SHARD),
        _ => catalog.image().shard_of(id),
    }))
}

/// Creates the request handlers' view of the cluster, which asks the driver for leases.
fn membership(handle: DriverHandle) -> Arc<Membership> {
    let late_leases = Arc::new(handle.clone());
    Membership::with_late_leases(Arc::new(move |shard| handle.has_lease(shard)), Some(late_leases))
}

/// The clock for timestamps and retention of records: the cluster's time, which does not follow jumps of this machine's
/// wall clock.
struct RecordClock(Arc<ClusterClock>);

impl Clock for RecordClock {
    fn now_ms(&self) -> i64 {
        self.0.now_ms()
    }

    fn expiry_now_ms(&self) -> i64 {
        self.0.expiry_now_ms()
    }
}

/// In a development build, end-to-end tests shorten the times of failure detection with `LOCKGATE_TEST_TIME_SCALE`.
fn timing(config: &Config) -> ClusterTiming {
    let timing = ClusterTiming { suspect_after_ms: config.cluster.suspect_after_ms, ..ClusterTiming::default() };
    if !cfg!(debug_assertions) {
        return timing;
    }

    let Ok(scale) = std::env::var("LOCKGATE_TEST_TIME_SCALE") else { return timing };
    let timing = timing.scaled(scale.parse().expect("LOCKGATE_TEST_TIME_SCALE must be a number"));
    timing.expect("LOCKGATE_TEST_TIME_SCALE must keep the timing safe")
}
