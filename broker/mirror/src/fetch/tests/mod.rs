//! Fetchers with logs on disk and a mock source.

mod batches;
mod copying;
mod divergence;
mod leaders;
mod session;

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use lockgate_catalog::memory_log::MemoryCatalogLog;
use lockgate_catalog::mirrors::{Mirror, TopicMirror, TopicMirrorState};
use lockgate_catalog::topic_config::TopicDefaults;
use lockgate_catalog::{Catalog, CatalogRecord, Topic, TopicName};
use lockgate_cluster_state::view::{ConfirmedLeases, Membership, testing};
use lockgate_common::clock::ManualClock;
use lockgate_extensions::MirrorSpec;
use lockgate_log::header::{Attributes, BatchHeader};
use lockgate_log::records::{NewRecord, build_batch, read_records};
use lockgate_log::store::PartitionId;
use lockgate_log::{IfMissing, LogManager, Partition, read_slice};
use lockgate_monitoring::metrics::{Metrics, ObservedState};
use lockgate_services::cluster::ClusterServices;
use lockgate_store_disk::{Durability, LocalSettings, LocalStore, fs::RealFs};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::context::{BrokerContext, FetchTiming};
use super::{Fetchers, PartitionProgress};
use crate::source::mock::{CLUSTER_ID, MockSource};

const NOW: i64 = 1_000_000;
const TIMEOUT: Duration = Duration::from_secs(120);
const TOPIC: &str = "orders";

/// A batch with one record for each timestamp and value. Keys equal values.
fn timed_batch(offset: i64, records: &[(i64, &str)], change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let record = |&(timestamp, value): &(i64, &str)| {
        let value = Some(Bytes::copy_from_slice(value.as_bytes()));
        NewRecord { key: value.clone(), value, timestamp }
    };
    let (mut header, body) = build_batch(&records.iter().map(record).collect::<Vec<_>>());
    header.base_offset = offset;
    header.leader_epoch = 0;
    change(&mut header);
    header.seal(&body);
    [&header.encode()[..], &body].concat().into()
}

fn batch(offset: i64, value: &str) -> Bytes {
    timed_batch(offset, &[(NOW, value)], |_| {})
}

fn transactional(offset: i64, producer: i64, value: &str) -> Bytes {
    timed_batch(offset, &[(NOW, value)], |header| {
        header.producer_id = producer;
        header.attributes = header.attributes.with_transactional();
    })
}

fn marker(offset: i64, producer: i64, commit: bool) -> Bytes {
    timed_batch(offset, &[(NOW, if commit { "\0\0\0\x01" } else { "\0\0\0\0" })], |header| {
        header.producer_id = producer;
        header.attributes = Attributes::control_batch();
    })
}

async fn until<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            match find() {
                Some(found) => return found,
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, found).await.unwrap_or_else(|_| panic!("Timed out: {what}"))
}

/// A broker with one mirror of [`TOPIC`]. Its fetchers run from [`Self::start`] on.
struct Target {
    source: MockSource,
    cluster: ClusterServices,
    leases: Arc<Mutex<HashSet<u32>>>,
    clock: Arc<ManualClock>,
    mirror: Mirror,
    topic: Topic,
    running: Option<(Arc<Fetchers>, Metrics, AbortOnDropHandle<()>)>,
    _folder: tempfile::TempDir,
}

impl Target {
    /// A single broker, and a source with two brokers.
    async fn new(partitions: i32) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let clock = Arc::new(ManualClock::at(NOW));
        let settings =
            LocalSettings { path: folder.path().to_owned(), durability: Durability::Fsync, reserve_bytes: 0 };
        let store = LocalStore::open(settings, Arc::new(RealFs), clock.clone()).expect("an open store");
        let cluster = ClusterServices {
            id: "target".into(),
            catalog: Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty catalog"),
            membership: Membership::single_broker(1),
            logs: LogManager::new(store, clock.clone()),
            peers: None,
        };
        let source = MockSource::start(2).await;
        let mirror = Mirror {
            id: Uuid::new_v4(),
            name: "old".to_owned(),
            spec: MirrorSpec { source: source.settings(), ..MirrorSpec::default() },
            source_cluster_id: CLUSTER_ID.to_owned(),
            ..Mirror::default()
        };
        let topic = Topic {
            id: Uuid::new_v4(),
            name: TopicName::parse("copy").expect("a name"),
            partitions,
            replication_factor: 1,
            configs: BTreeMap::new(),
            shards: Vec::new(),
            holder: None,
            mirror: Some(Box::new(TopicMirror::new(&mirror, TOPIC, Some(source.create_topic(TOPIC, partitions))))),
        };
        Self { source, cluster, leases: Arc::default(), clock, mirror, topic, running: None, _folder: folder }
    }

    /// Broker 1 of [`testing::view`], with one partition in each of the shards 1 and 2.
    async fn in_cluster() -> Self {
        let mut target = Self::new(2).await;
        let leases = Arc::clone(&target.leases);
        leases.lock().extend([1, 2]);
        target.cluster.membership = Membership::in_cluster(Arc::new(move |shard| leases.lock().contains(&shard)));
        target.cluster.membership.update(Some(1), testing::view());
        target.topic.shards = vec![1, 2];
        target
    }

    fn compact(&mut self) {
        self.topic.configs.insert("cleanup.policy".to_owned(), "compact".to_owned());
    }

    /// Stores the mirror and the topic as they are now, and opens the partitions.
    async fn store(&self) {
        let defaults = TopicDefaults { file: &BTreeMap::new(), dynamic: &BTreeMap::new() };
        for index in 0..self.topic.partitions {
            let id = PartitionId { topic: self.topic.id, index };
            let config = Arc::new(self.topic.log_config(&defaults));
            self.cluster.logs.open(id, config, IfMissing::Create).await.expect("an open partition");
        }
        let records = vec![self.mirror.clone().into_record(), CatalogRecord::Topic(self.topic.clone())];
        self.cluster.catalog.change(|_| Ok::<_, Infallible>((records.clone(), ()))).await.expect("a change");
    }

    /// Starts fetchers that know nothing but the catalog and the logs.
    async fn start(&mut self) {
        self.stop().await;
        self.store().await;
        let catalog = Arc::clone(&self.cluster.catalog);
        let stop_topic = move |id, reason| {
            let catalog = Arc::clone(&catalog);
            let topic = catalog
                .image()
                .topic_by_id(id)
                .expect("a topic")
                .with_mirror_state(TopicMirrorState::Stopped { reason });
            async move {
                let stop = catalog.change(|_| Ok::<_, Infallible>((vec![CatalogRecord::Topic(topic.clone())], ())));
                stop.await.expect("a change");
                Ok(())
            }
            .boxed()
        };
        let short = Duration::from_millis(100);
        let timing = FetchTiming {
            fetch_wait: short,
            check_interval: short,
            metadata_interval: 5 * short,
            truncation_delay: short,
        };
        let broker = BrokerContext {
            cluster: self.cluster.clone(),
            clock: self.clock.clone(),
            config: Arc::default(),
            timing,
            stop_topic: Box::new(stop_topic),
        };
        let metrics = Metrics::new(0);
        let fetchers = Fetchers::with_context(broker, &metrics);
        let task = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&fetchers).run(CancellationToken::new())));
        self.running = Some((fetchers, metrics, task));
    }

    async fn stop(&mut self) {
        if let Some((_, _, task)) = self.running.take() {
            task.abort();
            task.await.expect_err("aborted");
        }
    }

    fn append(&self, batches: impl IntoIterator<Item = Bytes>) {
        for batch in batches {
            self.source.append(TOPIC, 0, batch);
        }
    }

    fn log(&self, index: i32) -> Arc<Partition> {
        self.cluster.partition(&self.topic, index).expect("an open partition")
    }

    fn progress(&self, index: i32) -> Option<PartitionProgress> {
        let (fetchers, ..) = self.running.as_ref().expect("running fetchers");
        fetchers
            .progress(&self.mirror.name, &ConfirmedLeases::NONE)
            .into_iter()
            .find(|progress| progress.partition == index)
    }

    async fn until(&self, index: i32, holds: impl Fn(&PartitionProgress) -> bool) -> PartitionProgress {
        until("the progress of a partition", || self.progress(index).filter(&holds)).await
    }

    async fn reaches(&self, index: i32, end: i64) -> PartitionProgress {
        self.until(index, |progress| progress.end == end && progress.end_matches_source).await
    }

    /// Waits until the topic is stopped, and returns the reason.
    async fn stopped(&self) -> String {
        until("a stopped topic", || self.stop_reason()).await
    }

    fn stop_reason(&self) -> Option<String> {
        match &self.cluster.catalog.image().topic_by_id(self.topic.id)?.mirror.as_ref()?.state {
            TopicMirrorState::Stopped { reason } => Some(reason.clone()),
            _ => None,
        }
    }

    /// The records of a partition as `offset=value`.
    async fn records(&self, index: i32) -> String {
        let log = self.log(index);
        let mut records = Vec::new();
        let mut from = log.bounds().log_start;
        while from < log.bounds().log_end {
            let slice = log.read_to_log_end(from, 1 << 20).await.expect("a read");
            from = slice.next_offset;
            for record in read_records(read_slice(slice).await.expect("bytes")).expect("records") {
                records.push(format!(
                    "{}={}",
                    record.offset,
                    String::from_utf8_lossy(&record.value.unwrap_or_default())
                ));
            }
        }
        records.join(" ")
    }

    fn has_metric(&self, line: &str) -> bool {
        let (_, metrics, _) = self.running.as_ref().expect("running fetchers");
        metrics.text(&ObservedState::default()).lines().any(|found| found == line)
    }
}
