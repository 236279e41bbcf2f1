//! A broker that has joined its cluster, and does not serve shards yet.
//!
//! The caller builds the broker's [`Services`] from the public parts of [`JoinedCluster`]. [`JoinedCluster::start`]
//! then connects these services to the cluster, and spawns the background tasks.
//!
//! The driver's notices go to the [`ShardManager`], which hands each data shard to the [`ShardServer`], and shard 0 to
//! the [`CatalogLeader`]. While another broker has shard 0, the [`CatalogFollower`] copies the catalog from there.

use std::sync::Arc;

use futures_util::FutureExt;
use lockgate_auth::quota::QuotaDivider;
use lockgate_catalog::Catalog;
use lockgate_cluster_state::view::Membership;
use lockgate_cluster_state::{Address, Incarnation};
use lockgate_common::clock::Clock;
use lockgate_common::tasks::essential;
use lockgate_config::Config;
use lockgate_log::LogManager;
use lockgate_services::Services;
use lockgate_services::acknowledgement::allows_journals;
use lockgate_services::control::ClusterControl;
use lockgate_services::peers::PeerBrokers;
use lockgate_store_bucket::requests::RequestStats;
use lockgate_store_bucket::{BucketStore, ShardEnvironment};
use lockgate_trust::ClusterTrust;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::admin::ClusterAdmin;
use super::catalog_follower::CatalogFollower;
use super::catalog_leader::{CatalogLeader, ReplicationWaiter};
use super::driver::{DriverHandle, DriverNotice};
use super::hanging_transactions::HangingTransactionCheck;
use super::journal_cleanup::clean_up_journals;
use super::journal_reader::PeerJournalReader;
use super::moves::{Mover, OwnerSteps, ShardOwners};
use super::peers::{BrokerRequestHandler, PeerClient, RelayHandler};
use super::quotas::SharedQuotas;
use super::settings::{FileDefaults, SettingsExchange, max_absence, settings_report};
use super::shard_journal::JournalSettings;
use super::shard_manager::ShardManager;
use super::shard_server::{CoordinatorClaims, ShardServer};
use super::{ClusterObserver, ClusterRuntime, StartupCheck};
use crate::rpc;
use crate::rpc::{JournalKeeper, PeerMesh, PeerTls};

pub struct JoinedCluster {
    pub(super) handle: DriverHandle,
    pub(super) notices: mpsc::UnboundedReceiver<DriverNotice>,
    pub(super) driver: JoinHandle<()>,
    pub(super) mesh: Arc<PeerMesh>,
    /// Closes the connections to other brokers.
    pub(super) disconnect: CancellationToken,
    pub(super) incarnation: Incarnation,
    pub(super) address: Address,
    pub(super) listener: TcpListener,
    pub(super) tls: Arc<PeerTls>,
    pub(super) trust: Arc<ClusterTrust>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) journal_keeper: Arc<JournalKeeper>,
    pub(super) journal_reader: Arc<PeerJournalReader>,
    /// Timestamps and retention of records follow this clock.
    pub record_clock: Arc<dyn Clock>,
    pub requests: Arc<RequestStats>,
    pub(super) admin: Arc<ClusterAdmin>,
    /// The memory budget and the statistics that all shards share. The metrics read them.
    pub(super) environment: ShardEnvironment,
    pub store: Arc<BucketStore>,
    pub catalog: Arc<Catalog>,
    pub logs: Arc<LogManager>,
    pub membership: Arc<Membership>,
}

impl JoinedCluster {
    pub fn peer_client(&self) -> Arc<dyn PeerBrokers> {
        Arc::new(PeerClient(self.mesh.clone()))
    }

    pub fn admin(&self) -> Arc<dyn ClusterControl> {
        self.admin.clone()
    }

    /// Starts to serve the shards that the controller assigns to this broker. `stop` is the token that ends the driver.
    pub fn start(
        self,
        services: &Arc<Services>,
        relay: Box<dyn RelayHandler>,
        stop: CancellationToken,
    ) -> ClusterRuntime {
        let startup_check = self.startup_check();
        let observer = self.observer();
        let bucket_check = self.tls.bucket_check.clone();
        let quotas = Arc::new(self.shared_quotas(services));

        // Set up the serving of shards. `refusal` gets the reason if the cluster refuses this broker for good.
        let settings = self.settings_exchange(&services.config);
        let shard_server = Arc::new(self.shard_server(services, settings.file_defaults.subscribe()));
        let (refusal_sender, refusal) = watch::channel(None);
        let owners = ShardOwners { membership: self.membership.clone(), mesh: self.mesh.clone() };
        // A moved partition reads its old records from its former shard, which another broker may own.
        self.store.set_remote_shards(Arc::new(owners.clone()));
        let mover = self.mover(services, OwnerSteps { owners, own: shard_server.clone() });
        let shard_manager = self.shard_manager(services, shard_server.clone(), mover, refusal_sender);

        // Set up the exchange with other brokers.
        let request_handler = Arc::new(self.request_handler(services, relay, quotas.clone(), shard_server));
        let follower = self.catalog_follower();

        // Start the background tasks, all of which end at `stop`.
        let hanging_transactions = HangingTransactionCheck { services: services.clone(), mesh: self.mesh.clone() };
        let restore_points = self.admin.restore_points.clone().run();
        let peer_listener = rpc::serve(self.listener, self.tls.clone(), request_handler, stop.clone());
        let journal_losses = self.journal_reader.losses.clone().store_later();
        let journal_cleanup = clean_up_journals(self.journal_keeper, self.handle.clone(), self.catalog.clone());
        let tasks = vec![
            tokio::spawn(essential("journal losses", run_until(stop.clone(), journal_losses))),
            tokio::spawn(essential("journal cleanup", run_until(stop.clone(), journal_cleanup))),
            tokio::spawn(essential("hanging transactions", hanging_transactions.run(stop.clone()))),
            tokio::spawn(essential("restore points", run_until(stop.clone(), restore_points))),
            tokio::spawn(essential("settings", run_until(stop.clone(), settings.run()))),
            tokio::spawn(essential("shared quotas", quotas.run(stop.clone()))),
            tokio::spawn(essential("balancer", self.admin.balancing.clone().run(stop.clone()))),
            tokio::spawn(essential("shards", shard_manager.run(self.notices, stop.clone()))),
            tokio::spawn(essential("catalog follower", follower.run(stop.clone()))),
            tokio::spawn(essential("peer listener", peer_listener)),
            tokio::spawn(essential("peer certificates", self.tls.watch(stop.clone()))),
            tokio::spawn(essential("bucket check", bucket_check.clone().refresh(stop.clone()))),
        ];

        ClusterRuntime {
            handle: self.handle,
            catalog: self.catalog,
            driver: self.driver,
            mesh: self.mesh,
            disconnect: self.disconnect,
            bucket_check,
            tasks,
            stop,
            admin: self.admin,
            refusal,
            observer,
            startup_check,
        }
    }

    fn shard_manager(
        &self,
        services: &Services,
        shard_server: Arc<ShardServer>,
        mover: Mover,
        refusal_sender: watch::Sender<Option<Arc<str>>>,
    ) -> ShardManager {
        // Through this channel, the manager tells the catalog's leader which version all serving brokers have applied.
        let (replicated_version_sender, replicated_version) = watch::channel(0);
        ShardManager {
            handle: self.handle.clone(),
            membership: self.membership.clone(),
            catalog_leader: Arc::new(self.catalog_leader(services, replicated_version, mover)),
            shard_server,
            metrics: services.metrics.clone(),
            journal_keeper: self.journal_keeper.clone(),
            replicated: replicated_version_sender,
            lasting_refusal: refusal_sender,
        }
    }

    /// Creates the handler for the requests of other brokers. `relay` answers the clients' requests that they forward.
    fn request_handler(
        &self,
        services: &Arc<Services>,
        relay: Box<dyn RelayHandler>,
        quotas: Arc<SharedQuotas>,
        shard_server: Arc<ShardServer>,
    ) -> BrokerRequestHandler {
        BrokerRequestHandler {
            handle: self.handle.clone(),
            services: services.clone(),
            relay,
            admin: self.admin.clone(),
            quotas,
            journal_keeper: self.journal_keeper.clone(),
            journal_reader: self.journal_reader.clone(),
            moves: shard_server,
        }
    }

    fn catalog_follower(&self) -> CatalogFollower {
        CatalogFollower { handle: self.handle.clone(), catalog: self.catalog.clone(), mesh: self.mesh.clone() }
    }

    fn startup_check(&self) -> StartupCheck {
        StartupCheck {
            handle: self.handle.clone(),
            catalog: self.catalog.clone(),
            logs: self.logs.clone(),
            membership: self.membership.clone(),
            trust: self.trust.clone(),
            admin: self.admin.clone(),
        }
    }

    fn observer(&self) -> ClusterObserver {
        ClusterObserver {
            handle: self.handle.clone(),
            store: self.store.clone(),
            environment: self.environment.clone(),
            tls: self.tls.clone(),
            journal_keeper: self.journal_keeper.clone(),
            journal_reader: self.journal_reader.clone(),
            watermarks: Arc::default(),
            mesh: self.mesh.clone(),
            restore_points: self.admin.restore_points.clone(),
            damage: self.admin.damage.clone(),
            cluster: self.admin.cluster.clone(),
            balancing: self.admin.balancing.clone(),
        }
    }

    fn shared_quotas(&self, services: &Services) -> SharedQuotas {
        SharedQuotas {
            handle: self.handle.clone(),
            mesh: self.mesh.clone(),
            quotas: services.clients.quotas.clone(),
            clock: services.clock.clone(),
            incarnation: self.incarnation,
            divider: QuotaDivider::default(),
        }
    }

    fn mover(&self, services: &Services, steps: OwnerSteps) -> Mover {
        Mover {
            catalog: self.catalog.clone(),
            membership: self.membership.clone(),
            steps: Arc::new(steps),
            clock: services.clock.clone(),
            audit: services.clients.authorizer.audit().clone(),
        }
    }

    fn catalog_leader(&self, services: &Services, replicated: watch::Receiver<u64>, mover: Mover) -> CatalogLeader {
        CatalogLeader {
            mover,
            cluster: services.cluster.clone(),
            handle: self.handle.clone(),
            store: self.store.clone(),
            catalog: self.catalog.clone(),
            logs: self.logs.clone(),
            clock: self.clock.clone(),
            trust: self.trust.clone(),
            replication: Arc::new(ReplicationWaiter { handle: self.handle.clone(), replicated }),
            configured_data_shards: services.config.cluster.shards,
        }
    }

    fn settings_exchange(&self, config: &Config) -> SettingsExchange {
        SettingsExchange {
            handle: self.handle.clone(),
            catalog: self.catalog.clone(),
            address: self.address.clone(),
            report: settings_report(config, self.incarnation.0),
            listeners: self.trust.own_listeners().subscribe(),
            own_defaults: config.topic_defaults.clone(),
            max_absence: max_absence(),
            file_defaults: watch::Sender::new(None),
        }
    }

    fn shard_server(&self, services: &Services, file_defaults: watch::Receiver<FileDefaults>) -> ShardServer {
        let journal_settings = JournalSettings {
            handle: self.handle.clone(),
            mesh: self.mesh.clone(),
            keeper: self.journal_keeper.clone(),
            own_incarnation: self.incarnation,
        };
        ShardServer {
            journal: allows_journals(&services.config).then_some(journal_settings),
            stopping: services.stopping.clone(),
            handle: self.handle.clone(),
            config: services.config.clone(),
            store: self.store.clone(),
            catalog: self.catalog.clone(),
            logs: self.logs.clone(),
            groups: services.groups.clone(),
            transactions: services.transactions.clone(),
            coordinators: CoordinatorClaims::default(),
            file_defaults,
        }
    }
}

/// Runs a task that has no cancellation of its own, and drops it at `stop`.
fn run_until(stop: CancellationToken, task: impl Future<Output = ()>) -> impl Future<Output = ()> {
    stop.run_until_cancelled_owned(task).map(|_outcome| ())
}
