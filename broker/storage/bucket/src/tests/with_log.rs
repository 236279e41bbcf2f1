//! The log on this store: moves on a broker that has both shards, and mirrors.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use lockgate_bucket::Bucket;
use lockgate_common::clock::{ManualClock, SystemClock};
use lockgate_log::codec::Codec;
use lockgate_log::store::PartitionId;
use lockgate_log::store::Store;
use lockgate_log::testing::{NOW, batch_of, committed, marker, mirroring, plain_batch, produced, record, write};
use lockgate_log::*;
use object_store::memory::InMemory;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::clock::ClusterClock;
use crate::{BucketSettings, BucketStore, PartitionMove, PartitionPlacement, Shard, ShardEnvironment};

const ID: PartitionId = PartitionId { topic: Uuid::from_u128(1), index: 0 };

struct Broker {
    bucket: Bucket,
    store: Arc<BucketStore>,
    shards: Vec<Arc<Shard>>,
    clock: Arc<ManualClock>,
    logs: Arc<LogManager>,
    config: Arc<LogConfig>,
}

fn placement(last_move: u32) -> PartitionPlacement {
    PartitionPlacement { last_move, epoch_offset: 10 * last_move as i32 }
}

/// Odd moves go to shard 1, even ones back.
fn nth_move(number: u32) -> PartitionMove {
    PartitionMove { id: ID, number, source: (number + 1) % 2, target: number % 2 }
}

impl Broker {
    async fn new(config: LogConfig) -> (Self, Arc<Partition>) {
        let store = BucketStore::new(Arc::new(|_| None));
        let clock = Arc::new(ManualClock::at(NOW));
        let bucket = Bucket { store: Arc::new(InMemory::new()), prefix: "a".into(), url: String::new(), local: false };
        let logs = LogManager::new(store.clone(), clock.clone());
        let mut broker = Self { bucket, store, shards: Vec::new(), clock, logs, config: Arc::new(config) };
        broker.shards = vec![broker.open_shard(0).await, broker.open_shard(1).await];
        let partition = broker.open(0, placement(0)).await.unwrap();
        (broker, partition)
    }

    async fn open_shard(&self, number: u32) -> Arc<Shard> {
        let settings = BucketSettings { flush_interval: Duration::from_millis(1), ..BucketSettings::default() };
        let environment = ShardEnvironment::new(settings, ClusterClock::new(Arc::new(SystemClock)), 16 << 20);
        let shard = Shard::open(&self.bucket, number, None, environment).await.unwrap();
        self.store.insert(shard.clone());
        shard
    }

    async fn open(&self, shard: usize, placement: PartitionPlacement) -> Result<Arc<Partition>, LogError> {
        self.logs.open_in(self.shards[shard].clone(), ID, self.config.clone(), placement, true).await
    }

    async fn copy_rows(&self, number: u32) {
        let wanted = nth_move(number);
        self.logs.seal(&*self.shards[wanted.source as usize], &[wanted]).await.remove(0).unwrap();
        self.shards[wanted.target as usize].import(&[wanted]).await.remove(0).unwrap();
    }

    async fn run_move(&self, number: u32) -> Arc<Partition> {
        self.copy_rows(number).await;
        self.open(number as usize % 2, placement(number)).await.unwrap()
    }
}

#[tokio::test]
async fn producers_transactions_and_leader_epochs_move_with_the_partition() {
    let (broker, source) = Broker::new(LogConfig::default()).await;
    write(&source, 1, 0, 0).unwrap();
    source.append_marker(marker(1, 0, false)).unwrap();
    write(&source, 2, 0, 0).unwrap();
    let first_epoch = source.leader_epoch();
    let guard = source.begin_verification(4, 0).unwrap();
    let mut in_flight = source.append(produced(3, 0, 0, 2), Acks::All).unwrap();
    let target = broker.run_move(1).await;
    in_flight.wait_until_durable().await.unwrap();
    assert!(matches!(source.append(plain_batch(1), Acks::All), Err(LogError::NotLeader)));
    assert_eq!(target.bounds(), LogBounds { log_start: 0, last_stable: 2, high_watermark: 5, log_end: 5 });
    let retried = target.append(produced(3, 0, 0, 2), Acks::All).unwrap();
    assert!(retried.duplicate && retried.base_offset == 3);
    assert!(matches!(
        target.append_verified(produced(4, 0, 0, 1), Acks::All, guard, EarlierBatches::Unknown),
        Err(LogError::NotLeader)
    ));
    assert!(committed(&target).await.is_empty(), "one transaction is aborted, and one is open");
    target.append_marker(marker(2, 0, true)).unwrap();
    let returned = broker.run_move(2).await;
    assert_eq!(committed(&returned).await, ["v", "value 0", "value 1"]);
    assert_eq!([0, 5, 6].map(|offset| returned.epoch_of(offset) - first_epoch), [0, 10, 20]);
    assert_eq!(returned.epoch_end(first_epoch), Some(EpochEnd { leader_epoch: first_epoch, end_offset: 5 }));
}

#[tokio::test]
async fn operations_on_the_source_leave_the_target_open() {
    let (mut broker, source) = Broker::new(LogConfig::default()).await;
    source.append(plain_batch(1), Acks::All).unwrap().wait_until_durable().await.unwrap();
    let current = broker.open_shard(0).await;
    let former = std::mem::replace(&mut broker.shards[0], current);
    broker.open(0, placement(0)).await.unwrap().append(plain_batch(1), Acks::All).unwrap();
    {
        let moves = [nth_move(1)];
        let mut sealing = std::pin::pin!(broker.logs.seal(&*broker.shards[0], &moves));
        assert!(sealing.as_mut().now_or_never().is_none() && broker.logs.get(ID).is_err());
    }
    broker.copy_rows(1).await;
    let low = PartitionPlacement { epoch_offset: 0, ..placement(1) };
    assert!(broker.open(1, low).await.is_err_and(|error| error.to_string().contains("leader epoch")));
    let target = broker.open(1, placement(1)).await.unwrap();
    assert!(matches!(broker.open(0, placement(0)).await, Err(LogError::NotLeader)));
    assert!(broker.logs.open_in(former.clone(), ID, broker.config.clone(), placement(0), true).await.is_err());
    broker.logs.release_from(&*broker.shards[0], &[ID]);
    assert!(Arc::ptr_eq(&broker.logs.get(ID).unwrap(), &target) && target.shard() == Some(1));
    let returned = broker.run_move(2).await;
    broker.copy_rows(1).await;
    broker.logs.delete_from(&*broker.shards[1], &[ID]).await.unwrap();
    assert!(Arc::ptr_eq(&broker.logs.get(ID).unwrap(), &returned) && returned.bounds().log_end == 2);
    broker.logs.delete_from(&*broker.shards[0], &[ID]).await.unwrap();
    assert!(matches!(returned.append(plain_batch(1), Acks::All), Err(LogError::UnknownPartition)));
    assert!(broker.open_shard(0).await.stored_partitions().is_empty());
}

#[tokio::test]
async fn timestamps_and_retention_cover_foreign_segments() {
    let (broker, source) =
        Broker::new(LogConfig { retention_ms: 1_000, segment_bytes: 1, ..LogConfig::default() }).await;
    for time in [NOW, NOW + 100, NOW + 200] {
        source.append(batch_of(&[record("k", "v", time)], Codec::None, |_| {}), Acks::All).unwrap();
    }
    let target = broker.run_move(1).await;
    assert_eq!(target.offset_for_time(NOW + 50).await.unwrap().map(|found| found.offset), Some(1));
    assert_eq!(target.offset_of_max_timestamp().await.unwrap().map(|found| found.offset), Some(2));
    broker.clock.advance(1_150);
    target.maintain(&CancellationToken::new()).await;
    assert_eq!(target.bounds().readable(), 2..3);
}

#[tokio::test]
async fn compaction_brings_segments_home_even_if_it_changes_nothing() {
    let cleanup = CleanupPolicy { delete: false, compact: true };
    let (broker, source) = Broker::new(LogConfig { cleanup, segment_bytes: 1, ..LogConfig::default() }).await;
    for (key, value) in [("a", "1"), ("b", "2"), ("a", "3")] {
        source.append(batch_of(&[record(key, value, NOW)], Codec::None, |_| {}), Acks::All).unwrap();
    }
    let target = broker.run_move(1).await;
    target.maintain(&CancellationToken::new()).await;
    broker.shards[0].abort();
    assert_eq!(committed(&target).await, ["2", "3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bucket_keeps_a_source_through_restarts_and_compaction() {
    let bucket = Bucket { store: Arc::new(InMemory::new()), prefix: "a".into(), url: String::new(), local: false };
    mirroring::run(lockgate_seed::rng, async || {
        let pause = Duration::from_millis(1);
        let settings = BucketSettings { flush_interval: pause, linger: pause, ..BucketSettings::default() };
        let environment = ShardEnvironment::new(settings, ClusterClock::new(Arc::new(SystemClock)), 16 << 20);
        let store = BucketStore::new(Arc::new(|_| Some(0)));
        store.insert(Shard::open(&bucket, 0, None, environment).await.unwrap());
        store as Arc<dyn Store>
    })
    .await;
}
