//! Opens a broker's storage: certificate authority, catalog and partitions. A single broker has them in its data
//! folder, a cluster in its bucket.

use std::io;
use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use lockgate_bucket::Bucket;
use lockgate_catalog::broker_settings::Retention;
use lockgate_catalog::topic_config::legacy_lz4;
use lockgate_catalog::{CATALOG_PARTITION, Catalog, CatalogImage, PartitionCatalogLog};
use lockgate_cluster::runtime::{AdvertisedListeners, ClusterBootstrap, JoinedCluster};
use lockgate_cluster_state::Address;
use lockgate_cluster_state::view::Membership;
use lockgate_common::clock::Clock;
use lockgate_common::format::Format;
use lockgate_config::{Config, Durability, LogSettings};
use lockgate_coordinator::CoordinatorKind;
use lockgate_log::store::{PartitionId, Store};
use lockgate_log::{IfMissing, LogConfig, LogManager};
use lockgate_monitoring::metrics::Metrics;
use lockgate_services::remembered_defaults;
use lockgate_store_disk::{LocalSettings, LocalStore};
use lockgate_trust as trust;
use lockgate_trust::{ClusterTrust, TrustError, VolumeGate};
use tokio_util::sync::CancellationToken;

use super::forwarding::direct_address;
use super::listener::BoundListener;
use super::metrics_targets::metrics_address;
use super::{Components, certificate_names};

/// Delay of the first check for damage, because the start needs the disk.
const SCRUB_DELAY: Duration = Duration::from_secs(60);

pub(super) struct BrokerStorage {
    pub(super) trust: Arc<ClusterTrust>,
    pub(super) store: Arc<dyn Store>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) logs: Arc<LogManager>,
    pub(super) membership: Arc<Membership>,
    /// The cluster that this broker has joined; `None` for a single broker.
    pub(super) joined: Option<JoinedCluster>,
    /// Its requests are left out of the request statistics, so their
    /// failures do not affect readiness.
    pub(super) log_files_bucket: Option<Bucket>,
}

/// Opens the data folder, or joins the cluster in `cluster.url`. Cancelling `leave` ends the broker's part in the cluster.
pub(super) async fn open(
    config: &Config,
    components: Components,
    listeners: &[BoundListener],
    metrics: Arc<Metrics>,
    leave: CancellationToken,
) -> anyhow::Result<BrokerStorage> {
    let Components { clock, file_system, bucket, obstacle } = components;
    let names = certificate_names(config, listeners);
    if config.cluster.url.is_none() {
        return BrokerStorage::open_data_folder(config, &names, clock, file_system, metrics).await;
    }

    let bootstrap = ClusterBootstrap::open(bucket, config, &names, clock, &obstacle).await?;
    Ok(BrokerStorage::join_cluster(bootstrap, config, listeners, metrics, leave))
}

impl BrokerStorage {
    /// The clock for the timestamps of records: the cluster's clock, or `own_clock` for a single broker.
    pub(super) fn record_clock(&self, own_clock: &Arc<dyn Clock>) -> Arc<dyn Clock> {
        match &self.joined {
            Some(cluster) => cluster.record_clock.clone(),
            None => own_clock.clone(),
        }
    }

    /// The task that deletes the brokers' old log files from the bucket, or `None` if none are stored there. It uses the
    /// cluster's time, so one wrong clock does not delete them early.
    pub(super) fn log_retention(&self, settings: &LogSettings) -> Option<impl Future<Output = ()> + use<>> {
        if !settings.bucket {
            return None;
        }
        let bucket = self.log_files_bucket.as_ref()?;
        let cluster = self.joined.as_ref()?;

        let catalog = self.catalog.clone();
        let configured_days = u64::from(settings.bucket_retention_days);
        // Brokers may have different settings. The longest retention applies, and is looked up anew each time.
        let retention_days = move || {
            let longest_days = catalog.image().broker_settings.longest(Retention::Logs, configured_days);
            u32::try_from(longest_days).unwrap_or(u32::MAX)
        };
        Some(lockgate_monitoring::logs::run_retention(
            bucket.clone(),
            Box::new(retention_days),
            cluster.record_clock.clone(),
        ))
    }

    async fn open_data_folder(
        config: &Config,
        certificate_names: &[String],
        clock: Arc<dyn Clock>,
        file_system: Arc<dyn lockgate_store_disk::fs::FileSystem>,
        metrics: Arc<Metrics>,
    ) -> anyhow::Result<Self> {
        anyhow::ensure!(
            config.cluster.create != Some(false) || config.data.join("partitions").exists(),
            "{} has no data, and `cluster.create` is false; mount the volume, or restore the folder",
            config.data.display()
        );

        // The trust files come first, because they create the data folder with the right permissions. But only the store can
        // make room for them on a full volume.
        let gate = Arc::new(StoreGate::default());
        let open_trust = || trust::open_behind_gate(&config.data, gate.clone(), certificate_names, clock.clone());
        let trust = match open_trust().await {
            Err(error) if is_volume_full(&error) => None,
            result => Some(result?),
        };
        let store = open_store(config, file_system, clock.clone(), metrics)?;
        gate.store.get_or_init(|| store.clone());
        let trust = match trust {
            Some(trust) => Arc::new(trust),
            None => Arc::new(open_trust().await?),
        };

        // The catalog is created only in an empty store. If other partitions exist without it, a restore was incomplete.
        let is_store_empty = store.list().await.context("listing the partitions")?.is_empty();
        if is_store_empty {
            check_no_catalog_has_existed(&trust, config).await?;
        }
        let (catalog, logs) = open_catalog(config, &trust, store.clone(), is_store_empty, clock).await?;

        prepare_catalog(&catalog, &trust, config).await?;

        let membership = Membership::single_broker(config.node_id);
        Ok(Self { trust, store, catalog, logs, membership, joined: None, log_files_bucket: None })
    }

    /// Joins the cluster in the bucket. The catalog and partitions become available after this broker is registered.
    fn join_cluster(
        bootstrap: ClusterBootstrap,
        config: &Config,
        listeners: &[BoundListener],
        metrics: Arc<Metrics>,
        leave: CancellationToken,
    ) -> Self {
        let bucket = bootstrap.uncounted_bucket.clone();
        let trust = bootstrap.trust.clone();
        let metrics_address = metrics_address(&config.http, bootstrap.host());
        let addresses = advertised_listeners(listeners, bootstrap.host(), metrics_address);
        let cluster = bootstrap.join(config, addresses, leave);
        cluster.store.observe_flushes(move |duration| metrics.flush_seconds.observe(duration.as_secs_f64()));

        Self {
            trust,
            store: cluster.store.clone(),
            catalog: cluster.catalog.clone(),
            logs: cluster.logs.clone(),
            membership: cluster.membership.clone(),
            joined: Some(cluster),
            log_files_bucket: Some(bucket),
        }
    }
}

/// The addresses that this broker registers. `host` is where other brokers reach this one.
fn advertised_listeners(listeners: &[BoundListener], host: &str, metrics: Option<Address>) -> AdvertisedListeners {
    // A listener with a domain advertises an address that all brokers share. Other brokers need a direct address to forward
    // connections to this one, so that address is registered too.
    let direct_addresses = listeners
        .iter()
        .filter(|listener| listener.domain().is_some())
        .map(|listener| direct_address(&listener.name, host.trim_matches(['[', ']']), listener.address.port()));
    AdvertisedListeners {
        listeners: listeners.iter().map(BoundListener::listener_address).chain(direct_addresses).collect(),
        metrics,
    }
}

/// Lets the store account for the trust files, as soon as it is open.
#[derive(Default)]
struct StoreGate {
    store: OnceLock<Arc<LocalStore>>,
}

impl VolumeGate for StoreGate {
    fn write(&self, bytes: usize, write: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        match self.store.get() {
            Some(store) => store.write_small_file(bytes, write),
            None => write(),
        }
    }
}

fn is_volume_full(error: &TrustError) -> bool {
    matches!(error, TrustError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
}

fn open_store(
    config: &Config,
    file_system: Arc<dyn lockgate_store_disk::fs::FileSystem>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
) -> anyhow::Result<Arc<LocalStore>> {
    let durability = match config.durability {
        Durability::Fsync => lockgate_store_disk::Durability::Fsync,
        Durability::PageCache => lockgate_store_disk::Durability::PageCache,
    };
    let settings = LocalSettings { path: config.data.clone(), durability, reserve_bytes: config.reserve_bytes };
    let store = LocalStore::open(settings, file_system, clock)?;

    if let Some(rate) = NonZeroU64::new(config.scrub_bytes_per_second) {
        store.start_scrubber(rate, SCRUB_DELAY).context("cannot start a thread")?;
    }
    store.observe_flushes(move |duration| metrics.flush_seconds.observe(duration.as_secs_f64()));
    Ok(store)
}

/// Fails if a single broker has served from this data folder. It publishes its addresses only after it has a catalog, so
/// an interrupted first start passes.
async fn check_no_catalog_has_existed(trust: &ClusterTrust, config: &Config) -> anyhow::Result<()> {
    let has_served = !trust.is_first_start() || !trust.published_description().await?.bootstrap_servers.is_empty();
    anyhow::ensure!(
        !has_served,
        "the broker in {} has lost its catalog with all topics: its log in partitions/ is missing or empty; mount \
         its volume, or restore the folder. An empty broker needs an empty folder",
        config.data.display()
    );
    Ok(())
}

async fn open_catalog(
    config: &Config,
    trust: &ClusterTrust,
    store: Arc<dyn Store>,
    is_first_start: bool,
    clock: Arc<dyn Clock>,
) -> anyhow::Result<(Arc<Catalog>, Arc<LogManager>)> {
    let logs = LogManager::new(store, clock.clone());
    let catalog_config = Arc::new(PartitionCatalogLog::config());
    let if_missing = if is_first_start { IfMissing::Create } else { IfMissing::Fail };
    logs.open(CATALOG_PARTITION, catalog_config, if_missing).await.with_context(|| {
        format!(
            "opening the catalog, which has to be in {}/partitions/{}-{}; if it is missing, restore the whole data folder",
            config.data.display(),
            CATALOG_PARTITION.topic,
            CATALOG_PARTITION.index
        )
    })?;

    let catalog_log = Box::new(PartitionCatalogLog::new(logs.clone(), clock));
    let catalog = Catalog::load(catalog_log).await.with_context(|| {
        format!("reading the catalog in {} (if it is damaged, restore the folder from a backup)", config.data.display())
    })?;
    if catalog.image().version == 0 {
        check_no_catalog_has_existed(trust, config).await?;
    }

    let partitions = known_partitions(&catalog.image(), config);
    // `load` sets aside or deletes the partitions that the catalog does not list, so the catalog's own needs an exception.
    let unlisted_to_keep = [CATALOG_PARTITION];
    logs.load(partitions, &unlisted_to_keep).await.context("opening the partitions")?;
    Ok((catalog, logs))
}

async fn prepare_catalog(catalog: &Catalog, trust: &ClusterTrust, config: &Config) -> anyhow::Result<()> {
    legacy_lz4::mark_new_catalog(catalog).await.context("writing the catalog")?;
    let format = if config.hold_features { Format::BASE } else { Format::NEWEST };
    catalog.raise_format(format).await.context("writing the catalog")?;
    trust.install_users(catalog).await?;
    // Remember the config file's defaults for topics. A failure is only logged.
    remembered_defaults::update_on_single_broker(catalog, &config.topic_defaults).await;
    Ok(())
}

fn known_partitions(image: &CatalogImage, config: &Config) -> Vec<(PartitionId, Arc<LogConfig>)> {
    let defaults = image.config_defaults(&config.topic_defaults);
    let mut partitions = Vec::new();
    for topic in image.stored_topics() {
        let settings = Arc::new(match CoordinatorKind::from_topic(topic.name.as_str()) {
            Some(kind) => kind.topic().log_config(),
            None => topic.log_config(&defaults),
        });
        partitions.extend((0..topic.partitions).map(|index| (topic.partition_id(index), settings.clone())));
    }
    partitions
}
