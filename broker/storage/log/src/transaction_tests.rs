//! Tests of transactions in a partition: which batches are refused, what `read_committed` consumers get, and what
//! remains after restarts and compaction.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use rand::RngExt;
use tokio_util::sync::CancellationToken;

use super::codec::Codec;
use super::tests::LogFixture;
use super::*;
use crate::testing::flags::{ABORT, AT_LEAST_ONE_BATCH, COMMIT};
use crate::testing::{NOW, batch_of, plain_batch, produced, record};
use crate::testing::{committed, marker, transactional, write};

fn code<T: std::fmt::Debug>(result: Result<T, LogError>) -> ResponseError {
    result.unwrap_err().code()
}

#[tokio::test]
async fn last_stable_offset_waits_for_durable_marker() {
    let (mut fixture, mut partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(plain_batch(2), Acks::All).unwrap();
    write(&partition, 1, 0, 0).unwrap();
    partition.append(plain_batch(1), Acks::All).unwrap();
    for _ in 0..2 {
        assert_eq!(partition.bounds(), LogBounds { log_start: 0, last_stable: 2, high_watermark: 4, log_end: 4 });
        partition = fixture.restart().await;
    }
    fixture.store.hold_flushes();
    partition.append_marker(marker(1, 0, ABORT)).unwrap();
    assert_eq!(partition.bounds().last_stable, 2, "the marker is not durable");
    fixture.store.release_flushes();
    for _ in 0..2 {
        assert_eq!(partition.bounds().last_stable, 5);
        assert_eq!(committed(&partition).await.len(), 3);
        let fetched = partition.fetch(0, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadCommitted).await.unwrap();
        assert_eq!(fetched.aborted, [(1, 2)]);
        let fetched =
            partition.fetch(0, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap();
        assert!(fetched.aborted.is_empty());
        partition = fixture.restart().await;
    }
}

#[tokio::test]
async fn only_verified_batch_begins_transaction() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    let batch = || transactional(1, 0, 0, &[("k", "v")]);
    assert_eq!(code(partition.append(batch(), Acks::All)), ResponseError::InvalidTxnState);
    let late = partition.begin_verification(1, 0).unwrap();
    assert!(late.is_some());
    write(&partition, 1, 0, 0).unwrap();
    assert!(partition.begin_verification(1, 0).unwrap().is_none(), "it is open");
    assert!(partition.append(batch(), Acks::All).unwrap().duplicate);
    partition.append(transactional(1, 0, 1, &[("k", "v")]), Acks::All).unwrap();
    assert_eq!(code(partition.append(produced(1, 0, 2, 1), Acks::All)), ResponseError::InvalidTxnState);
    partition.append_marker(marker(1, 0, COMMIT)).unwrap();
    let next = transactional(1, 0, 2, &[("k", "v")]);
    let refused = code(partition.append_verified(next.clone(), Acks::All, late, super::EarlierBatches::Unknown));
    assert_eq!(refused, ResponseError::InvalidTxnState, "a transaction ended since it was verified");
    let guard = partition.begin_verification(1, 0).unwrap();
    partition.append_verified(next, Acks::All, guard, super::EarlierBatches::Unknown).unwrap();
}

#[tokio::test]
async fn markers_fence_old_producers_and_coordinators() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    write(&partition, 1, 3, 0).unwrap();
    assert_eq!(code(partition.append_marker(marker(1, 2, COMMIT))), ResponseError::InvalidProducerEpoch);
    partition.append_marker(EndMarker { coordinator_epoch: 5, ..marker(1, 4, COMMIT) }).unwrap();
    let previous = EndMarker { coordinator_epoch: 4, ..marker(1, 4, COMMIT) };
    assert_eq!(code(partition.append_marker(previous)), ResponseError::TransactionCoordinatorFenced);
    assert_eq!(code(write(&partition, 1, 3, 1)), ResponseError::InvalidProducerEpoch);
    assert_eq!(code(write(&partition, 1, 4, 1)), ResponseError::OutOfOrderSequenceNumber);
    write(&partition, 1, 4, 0).unwrap();
    let producers = partition.active_producers().unwrap();
    assert_eq!((producers[0].transaction_start, producers[0].coordinator_epoch), (2, 5));
}

/// Before transaction version 2, a producer uses one epoch for all its transactions.
#[tokio::test]
async fn late_copy_of_marker_is_refused() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    let sent = |attempt| EndMarker { attempt, ..marker(1, 3, COMMIT) };
    write(&partition, 1, 3, 0).unwrap();
    partition.append_marker(sent(7)).unwrap();
    let end = partition.append_marker(sent(9)).unwrap().last_offset;
    write(&partition, 1, 3, 1).unwrap();
    for late in [7, 8, 9] {
        assert_eq!(code(partition.append_marker(sent(late))), ResponseError::InvalidTxnState);
    }
    assert_eq!(partition.active_producers().unwrap()[0].transaction_start, end + 1);
    partition.append_marker(sent(10)).unwrap();
    // The next coordinator numbers its markers from 1 again.
    write(&partition, 1, 3, 2).unwrap();
    partition.append_marker(EndMarker { coordinator_epoch: 1, ..sent(1) }).unwrap();
    assert_eq!(partition.active_producers().unwrap()[0].transaction_start, -1);
}

#[tokio::test]
async fn compaction_removes_aborted_records_and_keeps_older_committed_ones() {
    let config = LogConfig {
        cleanup: CleanupPolicy { delete: false, compact: true },
        min_cleanable_dirty_ratio: 0.0,
        delete_retention_ms: 1_000,
        segment_bytes: 1,
        ..LogConfig::default()
    };
    let (mut fixture, partition) = LogFixture::new(config).await;
    let append = |producer: i64, sequence: i32, records: &[(&str, &str)]| {
        let guard = partition.begin_verification(producer, 0).unwrap();
        partition
            .append_verified(
                transactional(producer, 0, sequence, records),
                Acks::All,
                guard,
                super::EarlierBatches::Unknown,
            )
            .unwrap();
    };
    append(1, 0, &[("a", "old"), ("b", "old")]);
    partition.append_marker(marker(1, 0, COMMIT)).unwrap();
    append(2, 0, &[("a", "aborted")]);
    append(1, 2, &[("b", "new")]);
    partition.append_marker(marker(2, 0, ABORT)).unwrap();
    partition.append_marker(marker(1, 0, COMMIT)).unwrap();
    append(3, 0, &[("a", "open")]);
    partition.append(batch_of(&[record("c", "plain", NOW)], Codec::None, |_| {}), Acks::All).unwrap();
    assert_eq!(committed(&partition).await, ["old", "old", "new"]);
    let stop = CancellationToken::new();
    for _ in 0..4 {
        partition.maintain(&stop).await;
        assert_eq!(committed(&partition).await, ["old", "new"]);
        fixture.clock.advance(2_000);
        // Without a dirty segment there would be no pass.
        partition.append(batch_of(&[record("c", "plain", NOW)], Codec::None, |_| {}), Acks::All).unwrap();
    }
    let partition = fixture.restart().await;
    assert_eq!(committed(&partition).await, ["old", "new"]);
    partition.append_marker(marker(3, 0, ABORT)).unwrap();
    assert_eq!(committed(&partition).await[..2], ["old", "new"]);
    let kept = read_slice(partition.read_to_log_end(0, usize::MAX).await.unwrap()).await.unwrap();
    let batches: Vec<_> = header::RecordBatches::new(&kept).map(|batch| batch.unwrap().0).collect();
    let aborted = batches.iter().find(|header| header.producer_id == 2 && !header.attributes.control()).unwrap();
    assert_eq!(aborted.count, 0, "only the header of the producer's last batch is left");
}

#[tokio::test]
async fn interrupted_compactions_keep_what_a_producer_commits_after_an_abort() {
    let config = LogConfig {
        cleanup: CleanupPolicy { delete: false, compact: true },
        min_cleanable_dirty_ratio: 0.0,
        delete_retention_ms: 1_000,
        segment_bytes: 1,
        ..LogConfig::default()
    };
    let (fixture, partition) = LogFixture::new(config).await;
    for (sequence, value) in [(0, "aborted"), (1, "committed")] {
        let guard = partition.begin_verification(1, 0).unwrap();
        let batch = transactional(1, 0, sequence, &[(value, value)]);
        partition.append_verified(batch, Acks::All, guard, super::EarlierBatches::Unknown).unwrap();
        partition.append_marker(marker(1, 0, value == "committed")).unwrap();
    }
    let compact = async || {
        partition.append(batch_of(&[record("c", "plain", NOW)], Codec::None, |_| {}), Acks::All).unwrap();
        partition.maintain(&CancellationToken::new()).await;
        fixture.clock.advance(2_000);
        assert_eq!(committed(&partition).await[0], "committed");
    };
    for _ in 0..5 {
        compact().await;
        // A crash between the replacement of the segments and the checkpoint loses the pass's progress.
        partition.handle().unwrap().tail.lock().first_dirty_offset = 0;
    }
    for _ in 0..3 {
        compact().await;
    }
    let kept = read_slice(partition.read_to_log_end(0, usize::MAX).await.unwrap()).await.unwrap();
    let markers = header::RecordBatches::new(&kept).filter(|batch| batch.as_ref().unwrap().0.attributes.control());
    assert_eq!(markers.count(), 1, "complete passes remove the abort marker");
}

#[derive(Clone, Default)]
struct ModelProducer {
    epoch: i16,
    sequence: i32,
    open: Vec<String>,
    first: i64,
}

#[tokio::test]
async fn random_histories_with_restarts_agree_with_a_model() {
    for seed in 0..60 {
        let mut rng = lockgate_seed::rng(seed);
        let (mut fixture, mut partition) = LogFixture::new(LogConfig::default()).await;
        let mut model: BTreeMap<i64, ModelProducer> = BTreeMap::new();
        let mut committed_values: Vec<(i64, String)> = Vec::new();
        for step in 0..80 {
            let id = rng.random_range(0..4);
            let producer = model.entry(id).or_default();
            let end = partition.bounds().log_end;
            match rng.random_range(0..10) {
                0..5 => {
                    let value = format!("{id}/{step}");
                    let guard = partition.begin_verification(id, producer.epoch).unwrap();
                    assert_eq!(guard.is_none(), !producer.open.is_empty());
                    let batch = transactional(id, producer.epoch, producer.sequence, &[("k", &value)]);
                    partition.append_verified(batch, Acks::All, guard, super::EarlierBatches::Unknown).unwrap();
                    if producer.open.is_empty() {
                        producer.first = end;
                    }
                    producer.open.push(value);
                    producer.sequence += 1;
                }
                5..8 => {
                    let commit = rng.random_bool(0.5);
                    let bump = rng.random_bool(0.5);
                    let epoch = producer.epoch + i16::from(bump);
                    partition.append_marker(marker(id, epoch, commit)).unwrap();
                    let open = std::mem::take(&mut producer.open);
                    if commit {
                        let first = producer.first;
                        committed_values.extend(open.into_iter().map(|value| (first, value)));
                    }
                    if bump {
                        producer.epoch = epoch;
                        producer.sequence = 0;
                    }
                }
                8 => partition.checkpoint(&mut *partition.maintenance.lock().await).await.unwrap(),
                _ => partition = fixture.restart().await,
            }
            let bounds = partition.bounds();
            let first_unstable = model.values().filter(|p| !p.open.is_empty()).map(|p| p.first).min();
            assert_eq!(bounds.last_stable, first_unstable.unwrap_or(bounds.high_watermark), "seed {seed}, step {step}");
        }
        let stable = partition.bounds().last_stable;
        let found = committed(&partition).await;
        let mut expected: Vec<_> =
            committed_values.iter().filter(|(first, _)| *first < stable).map(|(_, value)| value).collect();
        let mut all: Vec<_> = found.iter().collect();
        // Transactions that began below the last stable offset may have records above it.
        expected.retain(|value| found.contains(value));
        all.sort_unstable();
        expected.sort_unstable();
        assert_eq!(all, expected, "seed {seed}");
        for (id, producer) in &model {
            partition.append_marker(marker(*id, producer.epoch + 1, ABORT)).unwrap();
        }
        let mut found = committed(&partition).await;
        let mut expected: Vec<_> = committed_values.into_iter().map(|(_, value)| value).collect();
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected, "seed {seed}, after all transactions ended");
    }
}
