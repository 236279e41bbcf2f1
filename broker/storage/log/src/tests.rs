//! Tests of the log over a store in memory.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use kafka_protocol::ResponseError;
use lockgate_common::clock::{Clock, ManualClock};
use rand::RngExt;
use uuid::Uuid;

use super::codec::Codec;
use super::memory::MemoryStore;
use super::records::read_records;
use super::*;
use crate::store::{PartitionId, Store};
use crate::testing::flags::{AT_LEAST_ONE_BATCH, WITHIN_MAX_BYTES};
use crate::testing::{NOW, batch_of, plain_batch, produced, record};

pub(super) struct LogFixture {
    pub(super) store: Arc<MemoryStore>,
    pub(super) clock: Arc<ManualClock>,
    pub(super) logs: Arc<LogManager>,
    pub(super) id: PartitionId,
    pub(super) config: Arc<LogConfig>,
}

impl LogFixture {
    pub(super) async fn new(config: LogConfig) -> (Self, Arc<Partition>) {
        let store = Arc::new(MemoryStore::default());
        let clock = Arc::new(ManualClock::at(NOW));
        let logs = LogManager::new(Arc::clone(&store) as Arc<dyn Store>, Arc::clone(&clock) as Arc<dyn Clock>);
        let id = PartitionId { topic: Uuid::from_u128(1), index: 0 };
        let fixture = Self { store, clock, logs, id, config: Arc::new(config) };
        let partition = fixture.logs.open(id, Arc::clone(&fixture.config), IfMissing::Create).await.unwrap();
        (fixture, partition)
    }

    /// Simulates a crash: opens the partition again with what the store has kept.
    pub(super) async fn restart(&mut self) -> Arc<Partition> {
        self.logs =
            LogManager::new(Arc::clone(&self.store) as Arc<dyn Store>, Arc::clone(&self.clock) as Arc<dyn Clock>);
        self.logs.open(self.id, Arc::clone(&self.config), IfMissing::Fail).await.unwrap()
    }
}

fn code<T: std::fmt::Debug>(result: Result<T, LogError>) -> ResponseError {
    result.unwrap_err().code()
}

async fn values(partition: &Partition, from: i64) -> Vec<String> {
    let fetched = partition.fetch(from, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap();
    let records = read_records(read_slice(fetched.slice).await.unwrap()).unwrap();
    records.iter().map(|record| String::from_utf8_lossy(record.value.as_ref().unwrap()).into_owned()).collect()
}

#[tokio::test]
async fn fetch_returns_appended_records_with_offsets() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let batch = batch_of(&[record("a", "1", NOW), record("b", "2", NOW)], codec, |_| {});
        let mut appended = partition.append(batch, Acks::All).unwrap();
        appended.wait_until_durable().await.unwrap();
        assert!(!appended.duplicate);
        assert_eq!(appended.log_append_time, -1);
    }
    let fetched = partition.fetch(3, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadCommitted).await.unwrap();
    let records = read_records(read_slice(fetched.slice).await.unwrap()).unwrap();
    assert_eq!(records.iter().map(|record| record.offset).collect::<Vec<_>>(), (2..10).collect::<Vec<_>>());
    assert_eq!(fetched.bounds, LogBounds { log_start: 0, last_stable: 10, high_watermark: 10, log_end: 10 });
}

#[tokio::test]
async fn acks_all_requests_flush_when_waiting_begins_or_is_dropped() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    let mut first = partition.append(plain_batch(1), Acks::All).unwrap();
    let second = partition.append(plain_batch(1), Acks::All).unwrap();
    assert_eq!(partition.bounds().high_watermark, 0, "both share the flush");
    first.wait_until_durable().await.unwrap();
    assert_eq!(partition.bounds().high_watermark, 2);
    let third = partition.append(plain_batch(1), Acks::All).unwrap();
    drop((second, third));
    assert_eq!(partition.bounds().high_watermark, 3, "records are flushed although their client has disconnected");
}

#[tokio::test]
async fn fetch_returns_only_durable_records() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(plain_batch(2), Acks::All).unwrap();
    fixture.store.hold_flushes();
    partition.append(plain_batch(3), Acks::None).unwrap();
    assert_eq!(values(&partition, 0).await.len(), 2);
    assert_eq!(values(&partition, 2).await.len(), 0);
    assert_eq!(values(&partition, 4).await.len(), 0);
    assert_eq!(partition.bounds().log_end, 5);
    assert_eq!(partition.read_to_log_end(0, usize::MAX).await.unwrap().next_offset, 5);
    assert_eq!(
        code(partition.fetch(6, 1, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await),
        ResponseError::OffsetOutOfRange
    );
    let mut watch = partition.watch();
    fixture.store.release_flushes();
    watch.changed().await.unwrap();
    assert_eq!(values(&partition, 2).await.len(), 3);
}

#[tokio::test]
async fn fetch_respects_max_bytes_except_for_first_batch() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    let len = plain_batch(1).len();
    for _ in 0..3 {
        partition.append(plain_batch(1), Acks::All).unwrap();
    }
    let fetch = |max, one| partition.fetch(0, max, one, IsolationLevel::ReadUncommitted);
    assert_eq!(fetch(len * 2 + 1, WITHIN_MAX_BYTES).await.unwrap().slice.len(), len * 2);
    assert_eq!(fetch(1, AT_LEAST_ONE_BATCH).await.unwrap().slice.len(), len);
    assert_eq!(fetch(1, WITHIN_MAX_BYTES).await.unwrap().slice.len(), 0);
}

#[tokio::test]
async fn reopening_after_failure_does_not_reuse_durable_offsets() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    let mut kept = partition.append(plain_batch(2), Acks::All).unwrap();
    kept.wait_until_durable().await.unwrap();
    fixture.store.hold_flushes();
    let mut lost = partition.append(plain_batch(3), Acks::All).unwrap();
    let epoch = partition.leader_epoch();
    fixture.store.fail_opens(2);
    fixture.store.fail_handle(fixture.id);
    assert_eq!(code(lost.wait_until_durable().await), ResponseError::NotLeaderOrFollower);
    assert_eq!(code(partition.append(plain_batch(1), Acks::All)), ResponseError::NotLeaderOrFollower);
    assert!(matches!(fixture.logs.get(fixture.id), Err(LogError::NotLeader)));
    let stop = tokio_util::sync::CancellationToken::new();
    let maintenance = tokio::spawn(Arc::clone(&fixture.logs).run_maintenance(
        std::time::Duration::from_secs(1),
        Box::new(|| false),
        stop.clone(),
    ));
    while fixture.logs.get(fixture.id).is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    stop.cancel();
    maintenance.await.unwrap();
    fixture.store.release_flushes();
    assert!(partition.leader_epoch() > epoch);
    assert_eq!(partition.append(plain_batch(1), Acks::All).unwrap().base_offset, 2);
    assert_eq!(partition.epoch_end(epoch), Some(EpochEnd { leader_epoch: epoch, end_offset: 2 }));
    assert_eq!(partition.epoch_of(1), epoch);
    assert_eq!(partition.epoch_of(2), partition.leader_epoch());
}

#[tokio::test]
async fn append_survives_full_disk_but_not_unknown_outcome() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    fixture.store.refuse_next_append(StoreError::Full(Arc::from("full")));
    assert_eq!(code(partition.append(plain_batch(1), Acks::All)), ResponseError::KafkaStorageError);
    assert_eq!(partition.append(plain_batch(1), Acks::All).unwrap().base_offset, 0);
    fixture.store.refuse_next_append(StoreError::Unknown(Arc::from("outcome unknown")));
    assert_eq!(code(partition.append(plain_batch(1), Acks::All)), ResponseError::NotLeaderOrFollower);
    assert_eq!(code(partition.append(plain_batch(1), Acks::All)), ResponseError::NotLeaderOrFollower);
}

#[tokio::test]
async fn duplicate_gets_original_offset_when_original_is_durable() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(plain_batch(1), Acks::All).unwrap();
    fixture.store.hold_flushes();
    partition.append(produced(7, 0, 0, 3), Acks::None).unwrap();
    let mut retry = partition.append(produced(7, 0, 0, 3), Acks::None).unwrap();
    assert!(retry.duplicate);
    assert_eq!((retry.base_offset, retry.last_offset), (1, 3));
    assert!(retry.wait_until_durable().now_or_never().is_none());
    fixture.store.fail_handle(fixture.id);
    assert_eq!(code(retry.wait_until_durable().await), ResponseError::NotLeaderOrFollower);
}

#[tokio::test]
async fn producer_state_survives_checkpoint_and_replay() {
    let (mut fixture, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(produced(7, 0, 0, 3), Acks::All).unwrap();
    partition.checkpoint(&mut *partition.maintenance.lock().await).await.unwrap();
    partition.append(produced(7, 0, 3, 2), Acks::All).unwrap();
    let before = fixture.store.deltas();
    let partition = fixture.restart().await;
    assert!(partition.append(produced(7, 0, 0, 3), Acks::All).unwrap().duplicate);
    let second = partition.append(produced(7, 0, 3, 2), Acks::All).unwrap();
    assert!(second.duplicate);
    assert_eq!((second.base_offset, second.last_offset), (3, 4));
    assert_eq!(code(partition.append(produced(7, 0, 9, 1), Acks::All)), ResponseError::OutOfOrderSequenceNumber);
    // A store that keeps deltas instead of replaying has the same state.
    let state = partition.handle().unwrap().tail.lock().state();
    let producer = state.iter().find(|entry| entry.key[0] == b'p').unwrap();
    assert_eq!(before.get(&producer.key), Some(&producer.value));
}

#[tokio::test]
async fn crash_removes_producer_state_of_lost_batches() {
    let (mut fixture, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(produced(7, 0, 0, 3), Acks::All).unwrap();
    fixture.store.hold_flushes();
    partition.append(produced(7, 0, 3, 3), Acks::None).unwrap();
    let partition = fixture.restart().await;
    fixture.store.release_flushes();
    let again = partition.append(produced(7, 0, 3, 3), Acks::All).unwrap();
    assert!(!again.duplicate);
    assert_eq!(again.base_offset, 3);
}

#[tokio::test]
async fn old_duplicate_is_acknowledged_only_when_durable() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    fixture.store.hold_flushes();
    for sequence in 0..7 {
        partition.append(produced(7, 0, sequence, 1), Acks::None).unwrap();
    }
    assert_eq!(code(partition.append(produced(7, 0, 0, 1), Acks::All)), ResponseError::NotLeaderOrFollower);
    fixture.store.release_flushes();
    assert_eq!(code(partition.append(produced(7, 0, 0, 1), Acks::All)), ResponseError::DuplicateSequenceNumber);
}

#[tokio::test]
async fn only_the_broker_appends_to_internal_topics() {
    let (_, partition) = LogFixture::new(LogConfig { internal: true, ..LogConfig::default() }).await;
    assert_eq!(code(partition.append(plain_batch(1), Acks::All)), ResponseError::InvalidTopicException);
    let mut appended = partition.append_records(&[record("k", "v", NOW), record("k", "w", NOW)]).unwrap();
    appended.wait_until_durable().await.unwrap();
    assert_eq!(values(&partition, 0).await, ["v", "w"]);
    assert_eq!(code(partition.append_records(&[])), ResponseError::InvalidRecord);
}

#[tokio::test]
async fn check_epoch_refuses_old_and_future_epochs() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    let epoch = partition.leader_epoch();
    partition.check_epoch(-1).unwrap();
    partition.check_epoch(epoch).unwrap();
    assert_eq!(code(partition.check_epoch(epoch - 1)), ResponseError::FencedLeaderEpoch);
    assert_eq!(code(partition.check_epoch(epoch + 1)), ResponseError::UnknownLeaderEpoch);
    assert_eq!(partition.epoch_end(epoch + 1), None);
}

#[tokio::test]
async fn offset_for_time_finds_exact_record() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    let at = |times: [i64; 2]| times.map(|time| record("k", "v", NOW + time));
    partition.append(batch_of(&at([0, 10]), Codec::Gzip, |_| {}), Acks::All).unwrap();
    partition.append(batch_of(&at([30, 20]), Codec::None, |_| {}), Acks::All).unwrap();
    let find = async |time: i64| partition.offset_for_time(NOW + time).await.unwrap().map(|found| found.offset);
    assert_eq!(find(-5).await, Some(0));
    assert_eq!(find(5).await, Some(1));
    assert_eq!(find(15).await, Some(2));
    assert_eq!(find(30).await, Some(2));
    assert_eq!(find(31).await, None);
    assert_eq!(partition.offset_of_max_timestamp().await.unwrap().unwrap().offset, 2);
    fixture.store.hold_flushes();
    partition.append(batch_of(&at([50, 60]), Codec::None, |_| {}), Acks::All).unwrap();
    assert_eq!(find(31).await, None);
    assert_eq!(partition.offset_of_max_timestamp().await.unwrap().unwrap().timestamp, NOW + 30);
    fixture.store.release_flushes();
    partition.delete_records(1).await.unwrap();
    assert_eq!(find(-5).await, Some(1));
}

#[tokio::test]
async fn load_sets_unknown_partitions_aside_and_keeps_damaged_ones_offline() {
    let (fixture, _) = LogFixture::new(LogConfig::default()).await;
    let other = |index| PartitionId { topic: Uuid::from_u128(2), index };
    for index in 0..4 {
        fixture.logs.open(other(index), Arc::clone(&fixture.config), IfMissing::Create).await.unwrap();
    }
    fixture.store.corrupt(other(0));
    let logs =
        LogManager::new(Arc::clone(&fixture.store) as Arc<dyn Store>, Arc::clone(&fixture.clock) as Arc<dyn Clock>);
    let known = [other(0), other(1), other(9)].map(|id| (id, Arc::clone(&fixture.config)));
    logs.load(known.to_vec(), &[other(2)]).await.unwrap();
    assert_eq!(*fixture.store.strays.lock(), [fixture.id, other(3)]);
    assert_eq!(code(logs.get(other(0)).map(drop)), ResponseError::KafkaStorageError);
    assert_eq!(code(logs.get(other(9)).map(drop)), ResponseError::KafkaStorageError);
    assert!(logs.get(other(1)).is_ok());
    assert!(matches!(logs.get(other(2)), Err(LogError::UnknownPartition)));
}

#[tokio::test]
async fn partition_that_failed_to_open_is_opened_by_maintenance() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(plain_batch(2), Acks::All).unwrap().wait_until_durable().await.unwrap();
    let logs =
        LogManager::new(Arc::clone(&fixture.store) as Arc<dyn Store>, Arc::clone(&fixture.clock) as Arc<dyn Clock>);
    fixture.store.fail_opens(3);
    logs.load(vec![(fixture.id, Arc::clone(&fixture.config))], &[]).await.unwrap();
    assert_eq!(code(logs.get(fixture.id).map(drop)), ResponseError::KafkaStorageError);
    let stop = tokio_util::sync::CancellationToken::new();
    let maintenance = tokio::spawn(Arc::clone(&logs).run_maintenance(
        std::time::Duration::from_secs(1),
        Box::new(|| false),
        stop.clone(),
    ));
    while logs.get(fixture.id).is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    stop.cancel();
    maintenance.await.unwrap();
    assert_eq!(logs.get(fixture.id).unwrap().append(plain_batch(1), Acks::All).unwrap().base_offset, 2);
}

#[tokio::test]
async fn delete_wakes_waiting_consumers() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    let mut watch = partition.watch();
    fixture.logs.delete(&[fixture.id]).await.unwrap();
    _ = watch.changed().await;
    assert_eq!(
        code(partition.fetch(0, 1, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await),
        ResponseError::UnknownTopicOrPartition
    );
    assert!(matches!(fixture.logs.get(fixture.id), Err(LogError::UnknownPartition)));
    fixture.logs.delete(&[fixture.id]).await.unwrap();
}

#[tokio::test]
async fn delete_records_moves_log_start_up_to_high_watermark() {
    let (mut fixture, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(plain_batch(4), Acks::All).unwrap();
    assert_eq!(partition.delete_records(3).await.unwrap(), 3);
    assert_eq!(partition.delete_records(1).await.unwrap(), 3);
    assert_eq!(code(partition.delete_records(5).await), ResponseError::OffsetOutOfRange);
    assert_eq!(
        code(partition.fetch(2, 1, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await),
        ResponseError::OffsetOutOfRange
    );
    assert_eq!(partition.delete_records(-1).await.unwrap(), 4);
    let partition = fixture.restart().await;
    assert_eq!(partition.bounds().log_start, 4);
    assert_eq!(partition.append(plain_batch(1), Acks::All).unwrap().base_offset, 4);
}

#[tokio::test]
async fn close_stores_checkpoint() {
    let (mut fixture, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(produced(7, 0, 0, 3), Acks::All).unwrap();
    fixture.logs.close().await.unwrap();
    assert_eq!(fixture.store.state(fixture.id).0, 3);
    let partition = fixture.restart().await;
    assert!(partition.append(produced(7, 0, 0, 3), Acks::All).unwrap().duplicate);
}

/// A producer has five batches in flight while flushes stall and handles fail. All acknowledged records must be in the
/// log, once and in order.
#[tokio::test]
async fn idempotent_producer_keeps_order_through_stalls_failures_and_restarts() {
    for seed in 0..60 {
        let mut rng = lockgate_seed::rng(seed);
        let (mut fixture, mut partition) = LogFixture::new(LogConfig::default()).await;
        let batch = |sequence: i32| {
            batch_of(&[record("k", &sequence.to_string(), NOW)], Codec::None, |header| {
                header.producer_id = 7;
                header.producer_epoch = 0;
                header.base_sequence = sequence;
            })
        };
        // Batches below are acknowledged. Those in flight above are retried in order.
        let mut acknowledged = 0;
        while acknowledged < 60 {
            match rng.random_range(0..10) {
                0 => fixture.store.hold_flushes(),
                1..4 => fixture.store.release_flushes(),
                4 => fixture.store.fail_handle(fixture.id),
                5 => partition = fixture.restart().await,
                _ => {}
            }
            if rng.random_bool(0.05) && !partition.needs_reopening() {
                // A checkpoint would wait for held flushes.
                fixture.store.release_flushes();
                partition.checkpoint(&mut *partition.maintenance.lock().await).await.unwrap();
            }
            if partition.needs_reopening() && rng.random_bool(0.5) {
                partition.reopen().await.unwrap();
            }
            let acks = if rng.random_bool(0.5) { Acks::All } else { Acks::None };
            let sent: Vec<_> =
                (acknowledged..acknowledged + 5).map(|next| partition.append(batch(next), acks)).collect();
            for result in sent {
                let acknowledged_now = match result {
                    Ok(mut appended) => matches!(appended.wait_until_durable().now_or_never(), Some(Ok(()))),
                    Err(error) => error.code() == ResponseError::DuplicateSequenceNumber,
                };
                if !acknowledged_now {
                    break;
                }
                acknowledged += 1;
            }
            // A late copy of an acknowledged batch arrives from another connection.
            if acknowledged > 0 {
                let late = rng.random_range(0..acknowledged);
                if let Ok(appended) = partition.append(batch(late), Acks::All) {
                    assert!(appended.duplicate, "seed {seed}: {late} was appended twice");
                }
            }
        }
        fixture.store.release_flushes();
        let partition = fixture.restart().await;
        let found = values(&partition, 0).await;
        let expected: Vec<_> = (0..found.len()).map(|sequence| sequence.to_string()).collect();
        assert_eq!(found, expected, "seed {seed}");
        assert!(found.len() >= acknowledged as usize, "seed {seed}");
    }
}

/// OUT_OF_ORDER_SEQUENCE_NUMBER would make the producer begin a new epoch, in which duplicates of earlier batches are
/// not detected.
#[tokio::test]
async fn batches_behind_a_refused_one_get_retriable_error() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(produced(7, 0, 0, 1), Acks::All).unwrap();
    assert_eq!(code(partition.append(produced(7, 0, 2, 1), Acks::All)), ResponseError::OutOfOrderSequenceNumber);
    fixture.store.fail_handle(fixture.id);
    assert_eq!(code(partition.append(produced(7, 0, 1, 1), Acks::All)), ResponseError::NotLeaderOrFollower);
    partition.reopen().await.unwrap();
    for (producer, sequence) in [(7, 2), (8, 1)] {
        let behind = partition.append(produced(producer, 0, sequence, 1), Acks::All);
        assert_eq!(code(behind), ResponseError::NotLeaderOrFollower);
    }
    for sequence in [1, 2] {
        partition.append(produced(7, 0, sequence, 1), Acks::All).unwrap();
    }
    let retry =
        |producer| partition.append_verified(produced(producer, 0, 9, 1), Acks::All, None, EarlierBatches::Completed);
    assert_eq!(code(retry(7)), ResponseError::OutOfOrderSequenceNumber, "acknowledged batches are lost");
    retry(8).expect("the producer's state has expired or was evicted");
}

/// The next batch may fit where a larger one did not. Its success would acknowledge both.
#[tokio::test]
async fn batches_behind_one_that_did_not_fit_get_retriable_error() {
    let (fixture, partition) = LogFixture::new(LogConfig::default()).await;
    fixture.store.refuse_next_append(StoreError::Full(Arc::from("no room")));
    assert_eq!(code(partition.append(produced(7, 0, 0, 2), Acks::All)), ResponseError::KafkaStorageError);
    let behind = partition.append_verified(produced(7, 0, 2, 1), Acks::All, None, EarlierBatches::Pending);
    assert_eq!(code(behind), ResponseError::NotLeaderOrFollower);
    for (sequence, records) in [(0, 2), (2, 1)] {
        partition.append(produced(7, 0, sequence, records), Acks::All).unwrap();
    }
}

#[test]
fn batches_are_compatible_with_kafka_protocol() {
    use kafka_protocol::indexmap::IndexMap;
    use kafka_protocol::protocol::StrBytes;
    use kafka_protocol::records::{
        Compression as Theirs, Record as TheirRecord, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
        TimestampType as TheirType,
    };
    let theirs: Vec<_> = (0..3)
        .map(|index| TheirRecord {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: 0,
            producer_id: 5,
            producer_epoch: 1,
            timestamp_type: TheirType::Creation,
            offset: index,
            sequence: index as i32,
            timestamp: NOW + index * 100,
            key: (index > 0).then(|| Bytes::from(vec![1; 70])),
            value: (index < 2).then(|| Bytes::from(vec![2; 9_000])),
            headers: IndexMap::from([(StrBytes::from_static_str("h"), Some(Bytes::from("v")))]),
        })
        .collect();
    let mut encoded = bytes::BytesMut::new();
    let options = RecordEncodeOptions { version: 2, compression: Theirs::None };
    RecordBatchEncoder::encode(&mut encoded, theirs.iter(), &options).unwrap();
    let encoded = encoded.freeze();
    validate::validate(&encoded, &LogConfig::default(), NOW).unwrap();
    let ours = read_records(encoded).unwrap();
    for (ours, theirs) in ours.iter().zip(&theirs) {
        assert_eq!((ours.offset, ours.timestamp), (theirs.offset, theirs.timestamp));
        assert_eq!((&ours.key, &ours.value), (&theirs.key, &theirs.value));
    }
    let mut built = batch_of(&[record("a", "1", NOW), record("b", "2", NOW - 70_000)], Codec::None, |_| {});
    let read = RecordBatchDecoder::decode(&mut built).unwrap().records;
    let shown: Vec<_> = read.iter().map(|record| (record.offset, record.timestamp, record.value.clone())).collect();
    assert_eq!(shown, [(0, NOW, Some(Bytes::from("1"))), (1, NOW - 70_000, Some(Bytes::from("2")))]);
}

#[tokio::test]
async fn pause_holds_compaction_until_it_ends() {
    let cleanup = CleanupPolicy { compact: true, delete: false };
    let (fixture, partition) = LogFixture::new(LogConfig { cleanup, segment_bytes: 1, ..LogConfig::default() }).await;
    for (key, value) in [("a", "old"), ("a", "new"), ("b", "last")] {
        let batch = batch_of(&[record(key, value, NOW)], Codec::None, |_| {});
        partition.append(batch, Acks::All).unwrap().wait_until_durable().await.unwrap();
    }
    fixture.clock.advance(1_000);

    let interval = std::time::Duration::from_millis(1);
    let stop = tokio_util::sync::CancellationToken::new();
    let is_paused = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let (asked, mut questions) = tokio::sync::mpsc::unbounded_channel();
    let pause = Arc::clone(&is_paused);
    let answer = move || {
        _ = asked.send(());
        pause.load(std::sync::atomic::Ordering::SeqCst)
    };
    let maintenance = tokio::spawn(Arc::clone(&fixture.logs).run_maintenance(interval, Box::new(answer), stop.clone()));
    for _round in 0..100 {
        questions.recv().await.unwrap();
    }
    assert_eq!(values(&partition, 0).await[0], "old");

    is_paused.store(false, std::sync::atomic::Ordering::SeqCst);
    while values(&partition, 0).await[0] != "new" {
        tokio::time::sleep(interval).await;
    }
    stop.cancel();
    maintenance.await.unwrap();
}
