//! Serves one data shard: keeps the open partitions equal to those that the catalog assigns to the shard.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use lockgate_catalog::topic_config::{TopicDefaults, log_config};
use lockgate_catalog::{Catalog, CatalogImage, Topic, TopicName};
use lockgate_config::Config;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::group;
use lockgate_coordinator::runtime::DynCoordinator;
use lockgate_coordinator::txn;
use lockgate_service::acknowledgement::is_journaled;
use lockgate_storage::log::{LogConfig, LogManager};
use lockgate_storage::store::bucket::{BucketStore, Shard};
use lockgate_storage::store::{PartitionId, Store, StoreError};
use tokio_util::sync::CancellationToken;

use super::shard_journal::{JournalSettings, OwnedJournal};
use crate::runtime::driver::DriverHandle;

const MAX_CONCURRENT_OPENS: usize = 16;
/// Pause before failed openings and deletions are repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Opens, configures and deletes the partitions of data shards.
pub(super) struct ShardServer {
    /// `None` if the bucket acknowledges all writes.
    pub(super) journal: Option<JournalSettings>,
    pub(super) handle: DriverHandle,
    pub(super) config: Arc<Config>,
    pub(super) store: Arc<BucketStore>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) logs: Arc<LogManager>,
    pub(super) groups: Arc<group::GroupCoordinator>,
    pub(super) transactions: Arc<txn::TransactionCoordinator>,
}

/// The parts of the catalog that partitions depend on. Unchanged parts are shared between images, so comparing
/// pointers is enough.
type Topics = Arc<BTreeMap<TopicName, Arc<Topic>>>;
type Defaults = Arc<BTreeMap<String, String>>;

/// The partitions that a shard's task has opened, with the topic and the defaults at that time.
#[derive(Default)]
struct OpenPartitions {
    partitions: HashMap<PartitionId, (Arc<Topic>, Defaults)>,
    /// All partitions whose opening has started. A cancelled opening may have succeeded, so these are released as
    /// well.
    started: HashSet<PartitionId>,
    /// The catalog's state for which all partitions are up to date.
    up_to_date_with: Option<(Topics, Defaults)>,
}

impl OpenPartitions {
    fn is_up_to_date(&self, image: &CatalogImage) -> bool {
        self.up_to_date_with.as_ref().is_some_and(|(topics, defaults)| {
            Arc::ptr_eq(topics, &image.topics) && Arc::ptr_eq(defaults, &image.broker_configs)
        })
    }
}

impl ShardServer {
    /// Serves the shard until `stop`, or until the shard fails, and then releases its partitions.
    pub(super) async fn run(&self, shard: Arc<Shard>, stop: CancellationToken) {
        let journal_stop = stop.child_token();
        let _journal_guard = journal_stop.clone().drop_guard();
        let journal = self.journal.clone().map(|settings| OwnedJournal::new(&shard, settings));
        if let Some(journal) = &journal {
            shard.attach_journal(journal.clone());
            tokio::spawn(journal.clone().run(journal_stop));
        }
        self.store.insert(shard.clone());
        let mut open_partitions = OpenPartitions::default();
        let mut changes = self.catalog.watch();
        let mut failed = shard.failed();
        let mut stray_deletion = pin!(self.delete_strays(&shard));
        let mut has_strays = true;
        loop {
            changes.mark_unchanged();
            let done = stop.run_until_cancelled(self.sync(&shard, journal.as_deref(), &mut open_partitions)).await;
            let next_change = async {
                match done {
                    Some(true) => _ = changes.changed().await,
                    _ => tokio::time::sleep(RETRY_PAUSE).await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => break,
                _ = failed.wait_for(Option::is_some) => break,
                () = &mut stray_deletion, if has_strays => has_strays = false,
                () = next_change => {}
            }
        }
        self.release_partitions(&shard, open_partitions);
    }

    fn release_partitions(&self, shard: &Arc<Shard>, open_partitions: OpenPartitions) {
        let ids: Vec<_> = open_partitions.started.into_iter().collect();
        for (id, (topic, _)) in &open_partitions.partitions {
            if let Some(coordinator) = self.coordinator_of(topic) {
                coordinator.unload_partition(id.index);
            }
        }
        self.logs.release(&ids);
        if self.store.shard(shard.number()).is_some_and(|current| Arc::ptr_eq(&current, shard)) {
            self.store.remove(shard.number());
        }
    }

    /// Makes the shard's format, journal and partitions match the catalog. Returns false if something has to be
    /// repeated.
    async fn sync(&self, shard: &Shard, journal: Option<&OwnedJournal>, open_partitions: &mut OpenPartitions) -> bool {
        let image = self.catalog.image();
        if image.has_format_5
            && let Err(error) = shard.enable_data_objects().await
        {
            tracing::warn!(shard = shard.number(), %error, "shard format not switched, retrying");
            return false;
        }
        if open_partitions.is_up_to_date(&image) {
            return true;
        }
        let wanted = image.partitions_of_shard(shard.number());
        if let Some(journal) = journal {
            journal.set_needed(wanted.iter().any(|(_, topic)| is_journaled(&self.config, topic)));
        }
        self.sync_partitions(&image, wanted, open_partitions).await
    }

    /// Opens, reconfigures and deletes partitions. Returns false if something has to be repeated.
    async fn sync_partitions(
        &self,
        image: &CatalogImage,
        wanted: Vec<(PartitionId, &Arc<Topic>)>,
        open_partitions: &mut OpenPartitions,
    ) -> bool {
        let is_new = |(id, topic): &(PartitionId, &Arc<Topic>)| {
            let same = |(known, defaults): &(Arc<Topic>, Defaults)| {
                Arc::ptr_eq(known, topic) && Arc::ptr_eq(defaults, &image.broker_configs)
            };
            !open_partitions.partitions.get(id).is_some_and(same)
        };
        let gone: HashSet<_> = {
            let here: HashSet<_> = wanted.iter().map(|(id, _)| *id).collect();
            open_partitions.partitions.keys().copied().filter(|id| !here.contains(id)).collect()
        };
        let fresh: Vec<_> = wanted.into_iter().filter(is_new).collect();
        open_partitions.started.extend(fresh.iter().map(|(id, _)| *id));
        let mut complete = true;
        let mut configs: HashMap<_, Arc<LogConfig>> = HashMap::new();
        let opening: Vec<_> = fresh
            .into_iter()
            .map(|(id, topic)| {
                let config = configs.entry(id.topic).or_insert_with(|| self.log_config(image, topic)).clone();
                let topic = topic.clone();
                async move {
                    let result = self.logs.open(id, config, true).await;
                    (id, topic, result.map(drop))
                }
            })
            .collect();
        let mut opening = stream::iter(opening).buffer_unordered(MAX_CONCURRENT_OPENS);
        while let Some((id, topic, result)) = opening.next().await {
            match result {
                Ok(()) => {
                    if let Some(coordinator) = self.coordinator_of(&topic) {
                        coordinator.load_partition(id.index);
                    }
                    open_partitions.partitions.insert(id, (topic, image.broker_configs.clone()));
                }
                Err(error) => {
                    complete = false;
                    tracing::warn!(topic = %topic.name.as_str(), partition = id.index, %error, "partition not opened, retrying");
                }
            }
        }
        drop(opening);
        for id in gone {
            match self.logs.delete(&[id]).await {
                Ok(()) => {
                    open_partitions.partitions.remove(&id);
                    open_partitions.started.remove(&id);
                }
                Err(error) => {
                    complete = false;
                    tracing::warn!(topic = %id.topic, partition = id.index, %error, "partition not deleted, retrying");
                }
            }
        }
        if complete {
            open_partitions.up_to_date_with = Some((image.topics.clone(), image.broker_configs.clone()));
        }
        complete
    }

    /// Deletes partitions of topics that were deleted while no broker had the shard. This needs a catalog that is
    /// newer than the opening of the shard: in an older one, new topics are missing too.
    async fn delete_strays(&self, shard: &Shard) {
        self.handle.wait_for_current_catalog().await;
        let partitions = shard.partitions();
        // The list is read before the image, so a partition created in between is in the image.
        let image = self.catalog.image();
        for id in partitions.into_iter().filter(|id| image.shard_of(*id) != Some(shard.number())) {
            if !image.deleted_topics.contains(&id.topic) {
                tracing::warn!(topic = %id.topic, partition = id.index, "unknown partition kept: it is not in the catalog");
                continue;
            }
            match self.store.delete(id).await {
                Ok(()) => {
                    tracing::info!(topic = %id.topic, partition = id.index, "leftover partition of a deleted topic deleted")
                }
                Err(StoreError::NotFound) => {}
                Err(error) => {
                    tracing::warn!(topic = %id.topic, partition = id.index, %error, "leftover partition of a deleted topic not deleted");
                }
            }
        }
    }

    /// The coordinator that stores its state in this topic, if any.
    fn coordinator_of(&self, topic: &Topic) -> Option<Arc<dyn DynCoordinator>> {
        Some(match CoordinatorKind::from_topic(topic.name.as_str())? {
            CoordinatorKind::Group => self.groups.clone(),
            CoordinatorKind::Transaction => self.transactions.clone(),
        })
    }

    fn log_config(&self, image: &CatalogImage, topic: &Topic) -> Arc<LogConfig> {
        let defaults = TopicDefaults { file: &self.config.topic_defaults, dynamic: &image.broker_configs };
        let config = match CoordinatorKind::from_topic(topic.name.as_str()) {
            Some(kind) => kind.topic().log_config(),
            None => log_config(&topic.configs, &defaults, false),
        };
        Arc::new(LogConfig { journaled: is_journaled(&self.config, topic), ..config })
    }
}
