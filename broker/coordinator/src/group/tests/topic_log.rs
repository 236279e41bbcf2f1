//! The group coordinator with partitions on disk.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt;
use kafka_protocol::ResponseError;
use lockgate_catalog::{CATALOG_PARTITION, Catalog, CatalogRecord, PartitionCatalogLog};
use lockgate_common::clock::{Clock, ManualClock};
use lockgate_log::store::PartitionId;
use lockgate_log::{IfMissing, LogConfig, LogManager};
use lockgate_store_disk::{Durability, LocalSettings, LocalStore, fs::RealFs};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::builders::{new_topic, offset_value, tool_identity};
use crate::CoordinatorKind;
use crate::group::{GroupCoordinator, GroupCoordinatorSettings, OffsetCommitValue};
use crate::runtime::{Coordinator, PartitionOwnership, Requester, StateLog, StateTopic, StateTopicLog};

const OFFSETS_TOPIC: StateTopic = CoordinatorKind::Group.topic();
const PARTITIONS: i32 = 3;

struct Broker {
    catalog: Arc<Catalog>,
    logs: Arc<LogManager>,
    coordinator: Arc<GroupCoordinator>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

/// Opens a broker's catalog and partitions. The returned log of the groups is not open yet.
async fn open(folder: &Path, clock: Arc<dyn Clock>) -> (Arc<Catalog>, Arc<LogManager>, StateTopicLog) {
    let settings = LocalSettings { path: folder.to_owned(), durability: Durability::Fsync, reserve_bytes: 0 };
    let store = LocalStore::open(settings, Arc::new(RealFs), clock.clone()).expect("an open store");
    let logs = LogManager::new(store, clock.clone());
    let config = Arc::new(LogConfig { internal: true, ..LogConfig::default() });
    logs.open(CATALOG_PARTITION, config, IfMissing::Create).await.expect("the catalog's partition");
    let log = PartitionCatalogLog::new(logs.clone(), clock.clone());
    let catalog = Catalog::load(Box::new(log)).await.expect("a catalog");
    let known = catalog.image().topic(OFFSETS_TOPIC.name).map_or_else(Vec::new, |topic| {
        let id = |index| PartitionId { topic: topic.id, index };
        (0..topic.partitions).map(|index| (id(index), Arc::new(OFFSETS_TOPIC.log_config()))).collect()
    });
    logs.load(known, &[CATALOG_PARTITION]).await.expect("loaded partitions");
    let log = StateTopicLog::new(OFFSETS_TOPIC, catalog.clone(), logs.clone(), None, PARTITIONS);
    (catalog, logs, log)
}

impl Broker {
    async fn start(folder: &Path) -> Self {
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::at(1_000_000));
        let (catalog, logs, log) = open(folder, clock.clone()).await;
        let coordinator =
            GroupCoordinator::new(GroupCoordinatorSettings::default(), clock, Arc::new(log), catalog.clone(), None);
        let stop = CancellationToken::new();
        let task = tokio::spawn(Arc::clone(&coordinator).run(PartitionOwnership::All, stop.clone()));
        while coordinator.list().1.is_some() {
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        }
        Self { catalog, logs, coordinator, stop, task }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.task.await.expect("the coordinator stops");
        self.logs.close().await.expect("closed logs");
    }

    /// Replaces a topic with a new one of the same name. The coordinator sees both changes at once.
    async fn replace_topic(&self, name: &str) {
        let id = self.catalog.image().topic(name).map(|topic| topic.id);
        let topic = new_topic(Uuid::new_v4(), name, 3);
        let deleted = id.map(|id| CatalogRecord::TopicDeleted { id });
        let records: Vec<_> = deleted.into_iter().chain([CatalogRecord::Topic(topic)]).collect();
        self.catalog.change(|_| Ok::<_, Infallible>((records.clone(), ()))).await.expect("changed");
    }

    async fn commit(&self, group: &str, offset: i64) -> Result<(), ResponseError> {
        let identity = tool_identity(group);
        let value = OffsetCommitValue {
            commit_timestamp: 1_000_000,
            topic_id: self.catalog.image().topic("t").map(|topic| topic.id),
            ..offset_value(offset)
        };
        let partitions = (0..3).map(|index| (("t".into(), index), value.clone()));
        self.coordinator.commit_offsets(Requester::for_tests(), &identity, partitions.collect()).await
    }

    fn committed(&self, group: &str) -> Option<i64> {
        let partition = self.coordinator.runtime.partitions.partition_for(group).expect("a log");
        let group = partition.get(group).expect("loaded")?;
        group.lock().offsets.get("t", 2).map(|value| value.offset)
    }
}

#[tokio::test]
async fn stop_during_first_start_leaves_no_partitions_without_topic() {
    let folder = tempfile::tempdir().expect("a folder");
    let (catalog, logs, log) = open(folder.path(), Arc::new(ManualClock::at(1_000_000))).await;
    assert!(log.open().now_or_never().is_none(), "the partitions are still being created");
    logs.close().await.expect("closed logs");
    let topic = catalog.image().topic(OFFSETS_TOPIC.name).expect("a topic").id;
    drop((catalog, logs, log));
    let broker = Broker::start(folder.path()).await;
    assert_eq!(broker.catalog.image().topic(OFFSETS_TOPIC.name).map(|found| found.id), Some(topic));
    assert!(!folder.path().join("strays").exists());
    broker.stop().await;
}

#[tokio::test]
async fn offsets_survive_broker_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let broker = Broker::start(folder.path()).await;
    let topic = broker.catalog.image().topic(OFFSETS_TOPIC.name).expect("a topic").clone();
    assert_eq!(topic.partitions, PARTITIONS);
    for number in 0..10 {
        broker.commit(&format!("group-{number}"), number).await.expect("committed");
        broker.commit(&format!("group-{number}"), number + 100).await.expect("committed");
    }
    let used = |index| {
        let partition = broker.logs.get(PartitionId { topic: topic.id, index }).expect("open");
        partition.bounds().log_end > 0
    };
    assert!((0..PARTITIONS).all(used), "groups are spread over the partitions");
    broker.coordinator.delete_group(Requester::for_tests(), &"group-9".into()).await.expect("deleted");
    broker.stop().await;

    let broker = Broker::start(folder.path()).await;
    assert_eq!(broker.catalog.image().topic(OFFSETS_TOPIC.name).map(|topic| topic.id), Some(topic.id));
    for number in 0..9 {
        assert_eq!(broker.committed(&format!("group-{number}")), Some(number + 100));
    }
    assert_eq!(broker.committed("group-9"), None);
    broker.stop().await;
}

#[tokio::test]
async fn new_topic_does_not_inherit_offsets_of_deleted_one() {
    let folder = tempfile::tempdir().expect("a folder");
    let broker = Broker::start(folder.path()).await;
    broker.replace_topic("t").await;
    broker.commit("g", 42).await.expect("committed");
    broker.stop().await;

    let broker = Broker::start(folder.path()).await;
    assert_eq!(broker.committed("g"), Some(42), "the topic has not changed");
    broker.replace_topic("t").await;
    broker.stop().await;

    let broker = Broker::start(folder.path()).await;
    while broker.committed("g").is_some() {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    let ends = |broker: &Broker| {
        let topic = broker.catalog.image().topic(OFFSETS_TOPIC.name).expect("a topic").id;
        let end = |index| broker.logs.get(PartitionId { topic, index }).expect("open").bounds().log_end;
        (0..PARTITIONS).map(end).sum::<i64>()
    };
    let written = ends(&broker);
    broker.commit("other", 7).await.expect("committed");
    broker.stop().await;

    let broker = Broker::start(folder.path()).await;
    assert_eq!((broker.committed("g"), broker.committed("other")), (None, Some(7)));
    assert_eq!(ends(&broker), written + 3, "offsets are removed only once");
    broker.stop().await;
}
