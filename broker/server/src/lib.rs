//! Starts and stops the broker. Owns the listeners and all background tasks.
//!
//! The start binds the sockets, opens the storage, builds the services, starts the background tasks, and then accepts
//! clients. The stop hands the shards over, closes the connections, ends the background tasks, and then closes the storage.
//!
//! Three tokens drive the stop, in this order:
//!
//! 1. `accepting`, the same token as `Services::stopping`, ends listeners and connections.
//! 2. `stop_tasks` ends the background tasks.
//! 3. `leave_cluster`, which the cluster's runtime holds, ends the broker's part in the cluster.
//!
//! Invariants: clients are served only after the catalog is complete, and storage closes after the last connection.

mod catalog_wait;
mod certificates;
#[cfg(test)]
mod cluster_tests;
mod connection_limiter;
mod forwarding;
mod kerberos;
mod lag;
mod limits;
mod listener;
mod memory;
mod metrics_targets;
mod observer;
mod operations;
mod problems;
mod published;
mod services;
mod storage;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use connection_limiter::ConnectionLimiter;
use forwarding::Forwarder;
use futures_util::FutureExt;
use listener::secured::{ListenerKind, SecuredListener, certificate_names, secure_listeners, tls_by_listener_name};
use listener::{BoundListener, ListenerApi, ListenerTask};
use lockgate_auth::quota::ConnectionRateLimiter;
use lockgate_auth::token::TokenVerifier;
use lockgate_bucket::Bucket;
use lockgate_cluster::runtime::{ClusterRuntime, StartObstacle};
use lockgate_common::clock::Clock;
use lockgate_common::tasks::essential;
use lockgate_config::Config;
use lockgate_connection::MemoryBudget;
use lockgate_console::Console;
use lockgate_console::record_history;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::runtime::PartitionOwnership;
use lockgate_handlers::RelayedRequests;
use lockgate_log::LogManager;
use lockgate_monitoring::metrics::Metrics;
use lockgate_schema_registry::SchemaRegistry;
use lockgate_services::Services;
use lockgate_trust::ClusterTrust;
use lockgate_trust::tls::{ListenerTls, ListenerTlsSettings};
use observer::{ServerObserver, StartStage};
use services::UpperLayers;
use storage::BrokerStorage;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Parts of a broker that tests replace.
pub struct Components {
    pub clock: Arc<dyn Clock>,
    pub file_system: Arc<dyn lockgate_store_disk::fs::FileSystem>,
    /// The cluster's bucket. By default it is the one in `cluster.url`.
    pub bucket: Option<Bucket>,
    /// If [`Server::start`] has to wait for an operator, it publishes the reason here.
    pub obstacle: StartObstacle,
}

pub struct Server {
    services: Arc<Services>,
    schemas: Arc<SchemaRegistry>,
    console: Arc<Console>,
    logs: Arc<LogManager>,
    trust: Arc<ClusterTrust>,
    observer: Arc<ServerObserver>,
    addresses: Vec<(Arc<str>, SocketAddr)>,
    /// Cancelling this token stops the listeners, and closes connections after their pending responses.
    accepting: CancellationToken,
    connections: TaskTracker,
    /// Stops background tasks such as retention, group timers and certificate renewal.
    stop_tasks: CancellationToken,
    tasks: TaskTracker,
    /// `None` for a single broker.
    cluster: Option<ClusterRuntime>,
    /// Closing the storage has no time limit.
    timeout_per_stop_step: Duration,
}

const READY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a rollout waits for a ready broker's shards. It goes on without them, because none move while the bucket is slow.
const SHARE_OF_SHARDS_TIMEOUT: Duration = Duration::from_secs(60);

impl Server {
    /// Starts a broker. Returns when it accepts clients.
    pub async fn start(config: Config, components: Components) -> anyhow::Result<Self> {
        let config = Arc::new(config);
        memory::check_limit(&config);
        let clock = components.clock.clone();
        let kerberos = kerberos::open(&config, &clock)?;

        let kafka_listeners = listener::bind_all(&config.listeners)?;
        let hosts = certificate_names(&config, &kafka_listeners);
        let registry_listeners = listener::bind_all(config.schema_registry.listener().as_slice())?;
        let http = operations::bind(&config.http).await?;

        let metrics = Arc::new(Metrics::new(clock.now_ms()));
        let leave_cluster = CancellationToken::new();
        let obstacle = components.obstacle.subscribe();
        let open_storage = storage::open(&config, components, &kafka_listeners, metrics.clone(), leave_cluster.clone());
        let storage = match &http {
            // Opening a bucket can take long. Health checks are answered meanwhile, so that the machine is not replaced.
            Some(http) if config.cluster.url.is_some() => {
                operations::serve_health_during(http, &config, obstacle, open_storage).await?
            }
            _ => open_storage.await?,
        };

        let mut listeners = secure_listeners(kafka_listeners, ListenerKind::Kafka, &storage.trust, &config, &clock)?;
        let registry_listeners =
            secure_listeners(registry_listeners, ListenerKind::SchemaRegistry, &storage.trust, &config, &clock)?;
        listeners.extend(registry_listeners);
        storage.trust.own_listeners().send_replace(published::describe(&listeners, &config));
        let http_tls = if http.is_some() && config.http.tls {
            let settings = ListenerTlsSettings { min_version: config.tls_min_version, ..Default::default() };
            Some(ListenerTls::new(settings, storage.trust.clone(), clock.clone())?)
        } else {
            None
        };

        let tokens = open_token_verifier(&config, &clock).await?;
        let schemas = Arc::new(SchemaRegistry::default());
        let console = Arc::new(Console::new(schemas.replica.clone()));
        let layers = UpperLayers { schemas, console, mirrors: Arc::default() };
        let services = services::build(&config, &clock, &storage, metrics, tokens.clone(), kerberos, &layers);
        let UpperLayers { schemas, console, mirrors } = layers;

        // These tasks are prepared first, because `Self::new` consumes the storage.
        let record_clock = storage.record_clock(&clock);
        let purge_task =
            lockgate_services::deleted_topics::purge_deleted_topics(services.clone(), record_clock.clone());
        let log_retention = storage.log_retention(&config.log);
        let bucket = storage.log_files_bucket.clone();
        let mut server = Self::new(services, schemas, console, storage, &listeners, http_tls.clone(), leave_cluster);
        server.spawn_background_tasks(tokens, record_clock);
        server.spawn("mirrors", mirrors.start(server.services.clone(), server.stop_tasks.clone()));
        server.spawn_until_stopped("purge", purge_task);

        // Health checks have to succeed while the broker still waits for its cluster.
        if let Some(http) = http {
            server.serve_operations(http, http_tls, hosts).await?;
        }
        if let Some(cluster) = &server.cluster {
            cluster.ready().await?;
        }
        if let Some(bucket) = &bucket {
            lockgate_cluster::last_cluster::note_joined_cluster(&config, bucket);
        }
        if let Some(retention) = log_retention {
            server.spawn_until_stopped("log retention", retention);
        }
        server.serve_clients(listeners, &clock).await?;
        Ok(server)
    }

    /// Assembles the server. In a cluster, this also starts the cluster's runtime.
    fn new(
        services: Arc<Services>,
        schemas: Arc<SchemaRegistry>,
        console: Arc<Console>,
        storage: BrokerStorage,
        listeners: &[SecuredListener],
        http_tls: Option<Arc<ListenerTls>>,
        leave_cluster: CancellationToken,
    ) -> Self {
        let BrokerStorage { trust, store, logs, joined: joined_cluster, .. } = storage;
        let bucket_requests = joined_cluster.as_ref().map(|cluster| cluster.requests.clone());
        let cluster = joined_cluster.map(|cluster| {
            let relay = Box::new(services::Relay(RelayedRequests::new(services.clone())));
            cluster.start(&services, relay, leave_cluster)
        });

        let observer = ServerObserver {
            schemas: schemas.replica.clone(),
            services: services.clone(),
            store,
            bucket_requests,
            lag_round: Default::default(),
            pause_detector: Default::default(),
            tls_by_listener: tls_by_listener_name(listeners, http_tls),
            stage: watch::Sender::new(StartStage::Starting),
            cluster: cluster.as_ref().map(|cluster| cluster.observer.clone()),
            trust: trust.clone(),
            first_advertised_host: listeners
                .first()
                .map(|listener| listener.bound.host().to_owned())
                .unwrap_or_default(),
        };

        Self {
            schemas,
            console,
            logs,
            trust,
            observer: Arc::new(observer),
            addresses: listeners.iter().map(|listener| (listener.bound.name.clone(), listener.bound.address)).collect(),
            accepting: services.stopping.clone(),
            connections: TaskTracker::new(),
            stop_tasks: CancellationToken::new(),
            tasks: TaskTracker::new(),
            cluster,
            timeout_per_stop_step: Duration::from_secs(services.config.limits.stop_seconds),
            services,
        }
    }

    /// Starts the background tasks that clients do not wait for.
    fn spawn_background_tasks(&self, tokens: Option<Arc<TokenVerifier>>, record_clock: Arc<dyn Clock>) {
        // The tasks that get `stop_tasks` end by themselves when it is cancelled. The others are dropped at that moment.
        let services = &self.services;

        let ownership = if self.cluster.is_some() { PartitionOwnership::Assigned } else { PartitionOwnership::All };
        for &kind in CoordinatorKind::ALL {
            self.spawn("coordinator", services.coordinator(kind).run(ownership, self.stop_tasks.clone()));
        }
        if let Some(tokens) = &tokens {
            for keys in tokens.keys() {
                self.spawn("token keys", keys.clone().run(self.stop_tasks.clone()));
            }
        }

        self.spawn(
            "quotas",
            services.clients.quotas.clone().follow_catalog(services.cluster.catalog.clone(), self.stop_tasks.clone()),
        );
        let interval = Duration::from_millis(services.config.maintenance_interval_ms);
        let catalog = services.cluster.catalog.clone();
        let is_paused = Box::new(move || catalog.image().retention_resumes_ms(record_clock.expiry_now_ms()).is_some());
        self.spawn("maintenance", self.logs.clone().run_maintenance(interval, is_paused, self.stop_tasks.clone()));
        for (name, tls) in &self.observer.tls_by_listener {
            let follower = published::follow_trust(name.clone(), tls.watch_trust(), self.trust.clone());
            self.spawn_until_stopped("listener CA", follower);
            self.spawn("certificates", tls.clone().watch(self.stop_tasks.clone()));
        }

        self.spawn_until_stopped("schemas", self.schemas.replica.clone().follow(services.clone()));
        self.spawn_until_stopped("usage", lockgate_services::usage::count_namespaces(services.clone()));
        self.connect_console_to_observer();
        self.spawn_until_stopped("history", record_history(self.console.clone(), services.clone()));
        self.spawn_observer();
    }

    /// Starts the task that watches certificates, problems, the bucket and the lag of groups.
    fn spawn_observer(&self) {
        let observer = self.observer.clone();
        self.spawn_until_stopped("observer", async move {
            tokio::join!(
                observer.watch_certificates(),
                observer.watch_problems(),
                observer.summarize_bucket_failures(),
                observer.follow_lags()
            );
        });
    }

    fn connect_console_to_observer(&self) {
        self.console.source.get_or_init(|| Arc::<ServerObserver>::downgrade(&self.observer));
    }

    /// Starts a background task that has to end by itself when the broker stops.
    fn spawn(&self, name: &'static str, task: impl Future<Output: Send> + Send + 'static) {
        // The box gives all tasks one type, so that Tokio's code for a task is compiled once.
        self.tasks.spawn(essential(name, task.map(drop).boxed()));
    }

    /// Starts a background task that is dropped when the broker stops.
    fn spawn_until_stopped(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(name, self.stop_tasks.clone().run_until_cancelled_owned(task));
    }

    /// Starts the listeners, and publishes the addresses for the first connection of clients.
    async fn serve_clients(&self, listeners: Vec<SecuredListener>, clock: &Arc<dyn Clock>) -> anyhow::Result<()> {
        let limits = &self.services.config.limits;
        let limiter = ConnectionLimiter::new(limits.connections, limits.connections_per_address);
        let budget = MemoryBudget::new(limits.in_flight_bytes, limits.request_bytes);
        let broker_rate_limiter = ConnectionRateLimiter::new(limits.connection_creation_rate, clock.clone());

        for SecuredListener { bound, kind, tls } in listeners {
            let forwarder = self.create_forwarder(&bound).await?;
            let api = match kind {
                ListenerKind::Kafka => ListenerApi::Kafka,
                ListenerKind::SchemaRegistry => ListenerApi::SchemaRegistry(self.schemas.clone()),
            };
            let listener_rate_limiter = bound.rate_limiter(clock.clone());
            // A rate without a limit has no limiter.
            let rate_limiters = [broker_rate_limiter.clone(), listener_rate_limiter].into_iter().flatten().collect();

            let task = ListenerTask {
                forwarder,
                api,
                rate_limiters,
                bound,
                tls,
                services: self.services.clone(),
                limiter: limiter.clone(),
                budget: budget.clone(),
                stop: self.accepting.clone(),
                connections: self.connections.clone(),
            };
            self.spawn("listener", task.run());
        }

        match &self.cluster {
            // The controller publishes the addresses of all brokers, so this broker does not.
            Some(cluster) => self.spawn_startup_check(cluster),
            None => {
                let changes = self.trust.own_listeners().subscribe();
                published::publish(&self.trust).await?;
                self.spawn_until_stopped("listeners", published::publish_changes(changes, self.trust.clone()));
                self.observer.stage.send_replace(StartStage::Started);
            }
        }
        Ok(())
    }

    /// Creates the forwarder of a listener on which all brokers share one address. Other listeners need none.
    async fn create_forwarder(&self, listener: &BoundListener) -> anyhow::Result<Option<Forwarder>> {
        let Some(domain) = listener.domain() else { return Ok(None) };
        let key = self.trust.forwarding_key().await?;
        Ok(Some(Forwarder::new(listener.name.clone(), domain, &key, self.services.clone())))
    }

    /// Starts the task that keeps the [`StartStage`] up to date, until the cluster is ready for clients.
    fn spawn_startup_check(&self, cluster: &ClusterRuntime) {
        let startup_check = cluster.startup_check.clone();
        let observer = self.observer.clone();
        self.spawn_until_stopped("startup check", async move {
            startup_check
                .wait_until_complete(|missing| {
                    observer.stage.send_replace(StartStage::WaitingFor(missing));
                })
                .await;
            observer.stage.send_replace(StartStage::Started);
        });
    }

    pub fn addresses(&self) -> &[(Arc<str>, SocketAddr)] {
        &self.addresses
    }

    pub fn services(&self) -> &Arc<Services> {
        &self.services
    }

    /// The console's URL, if the operations listener serves it.
    pub fn console_url(&self) -> Option<String> {
        self.console.listener.get().map(|listener| listener.url.clone())
    }

    pub fn trust(&self) -> &ClusterTrust {
        &self.trust
    }

    /// Reloads certificates. If a file is invalid, its last valid content stays in use.
    pub fn reload(&self) {
        for (listener, tls) in &self.observer.tls_by_listener {
            match tls.reload() {
                Ok(()) => tracing::info!(%listener, "certificates reloaded"),
                Err(error) => {
                    tracing::error!(%listener, %error, "certificates not reloaded: the last valid ones stay in use");
                }
            }
        }
    }

    /// Waits until the cluster has refused this broker permanently, and returns the reason.
    pub async fn refused(&self) -> Arc<str> {
        match &self.cluster {
            Some(cluster) => cluster.refused().await,
            None => std::future::pending().await,
        }
    }

    /// Waits until the start is complete, so that clients can use the whole cluster.
    pub async fn started(&self) {
        let mut stages = self.observer.stage.subscribe();
        // The wait cannot fail, because `self` keeps the sender alive.
        let _ = stages.wait_for(|stage| *stage == StartStage::Started).await;
    }

    pub fn not_ready(&self) -> Option<String> {
        self.observer.not_ready()
    }

    pub async fn ready(&self) {
        while self.not_ready().is_some() {
            tokio::time::sleep(READY_CHECK_INTERVAL).await;
        }
    }

    /// Waits until a rollout may stop an old broker: this one is ready, and has its share of the shards.
    pub async fn ready_with_shards(&self) {
        self.ready().await;
        let has_shards = async {
            while !self.observer.has_share_of_shards() {
                tokio::time::sleep(READY_CHECK_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(SHARE_OF_SHARDS_TIMEOUT, has_shards).await;
        self.ready().await;
    }

    /// Hands the shards over to other brokers within the time limit, and accepts none afterwards.
    pub async fn hand_over(&self, time_limit: Duration) {
        if let Some(cluster) = &self.cluster {
            cluster.drain(time_limit).await;
        }
    }

    /// Like [`Self::hand_over`], but returns only when the machine may be deleted with its disk, however long that takes.
    pub async fn release_machine(&self, time_limit: Duration) {
        self.hand_over(time_limit).await;
        if let Some(cluster) = &self.cluster {
            cluster.release_disk().await;
        }
    }

    /// Stops the broker: hands shards over, completes requests, and closes the storage. Each step is interrupted after the
    /// grace period.
    pub async fn stop(self) -> anyhow::Result<()> {
        self.hand_over(self.timeout_per_stop_step).await;

        // A `TaskTracker` has to be closed before a wait for it can end.
        self.accepting.cancel();
        self.connections.close();
        if tokio::time::timeout(self.timeout_per_stop_step, self.connections.wait()).await.is_err() {
            tracing::warn!(left = self.connections.len(), "connections still open after the grace period");
        }

        let changes = &self.services.admin.running_changes;
        changes.close();
        if tokio::time::timeout(self.timeout_per_stop_step, changes.wait()).await.is_err() {
            tracing::warn!(left = changes.len(), "catalog changes still running after the grace period");
        }

        self.stop_tasks.cancel();
        self.tasks.close();
        if tokio::time::timeout(self.timeout_per_stop_step, self.tasks.wait()).await.is_err() {
            tracing::warn!(left = self.tasks.len(), "background tasks still running after the grace period");
        }

        let departure = match self.cluster {
            Some(cluster) => cluster.leave(self.timeout_per_stop_step).await,
            None => Ok(()),
        };
        self.logs.close().await.context("closing the store")?;
        departure
    }
}

async fn open_token_verifier(config: &Config, clock: &Arc<dyn Clock>) -> anyhow::Result<Option<Arc<TokenVerifier>>> {
    if let Some(problem) = config.token_warning() {
        tracing::warn!(%problem, "token issuer is open to everyone");
    }
    let tokens = TokenVerifier::open(&config.oauthbearer, &config.issuers, &config.super_users, clock.clone()).await?;
    Ok(tokens)
}
