//! Writes of a mirror, and the modes of a partition.

mod batches;

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio_util::sync::CancellationToken;

use super::codec::Codec;
use super::header::{Attributes, BatchHeader, RecordBatches};
use super::testing::mirroring::*;
use super::tests::LogFixture;
use super::*;
use crate::limits::MAX_MIRRORED_OFFSET;
use crate::testing::flags::{ABORT, AT_LEAST_ONE_BATCH};
use crate::testing::{NOW, plain_batch, produced, record};
use crate::testing::{marker, write};

fn sealed() -> Arc<LogConfig> {
    Arc::new(LogConfig { mode: WriteMode::Sealed { mirror: "old".into() }, ..mirrored() })
}

async fn offsets(partition: &Partition) -> Vec<Offset> {
    records_of(&consume(partition).await).iter().map(|record| record.offset).collect()
}

fn plain(base_offset: Offset, deltas: &[i32]) -> Bytes {
    source_batch(base_offset, deltas, Codec::None, |_| {})
}

#[tokio::test]
async fn batch_keeps_its_records_and_loses_its_producer() {
    let (_, partition) = LogFixture::new(LogConfig { max_message_bytes: 1, ..mirrored() }).await;
    let batch = source_batch(10, &[0, 4], Codec::Zstd, |header| header.last_offset_delta = 6);
    assert_eq!(mirror(&partition, &batch).unwrap().unwrap().last_offset, 16);
    let stored = consume(&partition).await;
    assert_eq!(records_of(&stored), records_of(&batch));
    assert!(stored.ends_with(&batch[header::HEADER_LEN..]), "the records were not compressed again");
    for (header, _) in RecordBatches::new(&stored).flatten() {
        assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (-1, -1, -1));
        assert!(!header.attributes.transactional() && header.leader_epoch == partition.leader_epoch());
    }
    assert_eq!(partition.bounds(), LogBounds { log_start: 0, last_stable: 17, high_watermark: 17, log_end: 17 });
    assert!(partition.active_producers().unwrap().is_empty());
    assert!(mirror(&partition, &batch).unwrap().is_none(), "the log has it already");
}

#[tokio::test]
async fn records_that_a_reopening_lost_do_not_become_a_gap() {
    let (mut fixture, partition) = LogFixture::new(mirrored()).await;
    mirror(&partition, &plain(0, &[0])).unwrap();
    fixture.store.hold_flushes();
    mirror(&partition, &plain(1, &[0])).unwrap();
    let partition = fixture.restart().await;
    assert!(matches!(partition.append_mirrored(2, &plain(2, &[0]), Offset::MAX), Err(LogError::NotLeader)));
    assert!(matches!(partition.advance_to(2, 9), Err(LogError::NotLeader)));
    assert_eq!(partition.bounds().log_end, 1);
}

#[tokio::test]
async fn each_mode_refuses_the_other_writers() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    partition.append(produced(1, 0, 0, 2), Acks::All).unwrap();
    assert!(matches!(mirror(&partition, &plain(2, &[0])), Err(LogError::NotLeader)));
    assert!(matches!(partition.follow_log_start(1).await, Err(LogError::NotLeader)));
    for config in [sealed(), Arc::new(mirrored())] {
        partition.configure(config);
        let own = [record("k", "v", NOW)];
        for refused in [
            partition.append(plain_batch(1), Acks::All).err(),
            partition.append(produced(1, 0, 7, 1), Acks::All).err(),
            write(&partition, 2, 0, 0).err(),
            partition.append_records(&own).err(),
            partition.append_records_at(2, &own).err(),
        ] {
            let error = refused.unwrap();
            assert!(error.code() == ResponseError::PolicyViolation && !error.code().is_retriable());
            assert!(error.to_string().contains("mirror old"), "{error}");
        }
        assert!(partition.append(produced(1, 0, 0, 2), Acks::All).unwrap().duplicate);
    }
    mirror(&partition, &plain(5, &[0])).unwrap();
    partition.configure(sealed());
    assert!(matches!(mirror(&partition, &plain(6, &[0])), Err(LogError::NotLeader)));
    assert!(matches!(partition.advance_to(6, 9), Err(LogError::NotLeader)));
    partition.configure(Arc::default());
    assert_eq!(partition.append(plain_batch(1), Acks::All).unwrap().base_offset, 6);
}

#[tokio::test]
async fn markers_never_take_an_offset_of_a_mirrored_partition() {
    let (_, partition) = LogFixture::new(LogConfig::default()).await;
    write(&partition, 1, 0, 0).unwrap();
    partition.configure(sealed());
    assert!(matches!(partition.append_marker(marker(1, 0, ABORT)), Err(LogError::NotLeader)));
    partition.configure(Arc::new(mirrored()));
    assert!(matches!(partition.append_marker(marker(1, 0, ABORT)), Err(LogError::NotLeader)));
    partition.append_marker(marker(2, 0, ABORT)).unwrap().wait_until_durable().await.unwrap();
    assert_eq!(partition.bounds().log_end, 1);
}

#[tokio::test]
async fn sealed_end_waits_until_it_is_durable() {
    let (fixture, partition) = LogFixture::new(mirrored()).await;
    fixture.store.hold_flushes();
    mirror(&partition, &plain(3, &[0])).unwrap();
    assert_eq!(partition.sealed_end().await.unwrap(), None);
    partition.configure(sealed());
    let mut end = std::pin::pin!(partition.sealed_end());
    assert!(futures_util::FutureExt::now_or_never(end.as_mut()).is_none());
    fixture.store.release_flushes();
    assert_eq!(end.await.unwrap(), Some(4));
}

#[tokio::test]
async fn only_a_partition_without_records_starts_elsewhere() {
    let (mut fixture, partition) = LogFixture::new(LogConfig { cleanup: COMPACT, ..mirrored() }).await;
    // This is the state that a crash between the two steps leaves.
    partition.advance_to(0, 50).unwrap();
    let partition = fixture.restart().await;
    assert_eq!(partition.start_at(1 << 40).await.unwrap(), 1 << 40);
    assert_eq!(partition.bounds().readable(), 1 << 40..1 << 40);
    mirror(&partition, &plain(1 << 40, &[0, 1])).unwrap();
    assert_eq!(partition.start_at(1 << 41).await.unwrap(), (1 << 40) + 2);
    assert_eq!(offsets(&partition).await, [1 << 40, (1 << 40) + 1]);
    assert_eq!(partition.follow_log_start(1 << 41).await.unwrap(), (1 << 40) + 2);
    let error = partition.start_at(MAX_MIRRORED_OFFSET + 1).await.unwrap_err();
    assert!(error.to_string().contains("above the limit"), "{error}");
}

#[tokio::test]
async fn leader_epoch_begins_with_its_gap_also_after_a_replay() {
    let (mut fixture, partition) = LogFixture::new(mirrored()).await;
    mirror(&partition, &plain(0, &[0])).unwrap();
    let first = partition.leader_epoch();
    mirror(&*fixture.restart().await, &plain(1 << 40, &[0])).unwrap();
    let partition = fixture.restart().await;
    assert_eq!(partition.epoch_end(first), Some(EpochEnd { leader_epoch: first, end_offset: 1 }));
    assert_eq!(partition.epoch_of(5), first + 1);
}

#[tokio::test]
async fn gaps_do_not_delay_retention() {
    let (fixture, partition) = LogFixture::new(LogConfig { retention_ms: 1_000, ..mirrored() }).await;
    fixture.clock.advance(5_000);
    mirror(&partition, &plain(5, &[0])).unwrap();
    partition.advance_to(6, 9).unwrap();
    partition.maintain(&CancellationToken::new()).await;
    assert_eq!(partition.bounds().readable(), 9..9);
}

#[tokio::test]
async fn max_compaction_lag_counts_from_the_first_record_after_a_gap() {
    let (fixture, partition) =
        LogFixture::new(LogConfig { cleanup: COMPACT, max_compaction_lag_ms: 1_000, ..mirrored() }).await;
    mirror(&partition, &plain(5, &[0])).unwrap();
    mirror(&partition, &plain(6, &[3_000])).unwrap();
    fixture.clock.advance(2_000);
    partition.maintain(&CancellationToken::new()).await;
    assert_eq!(offsets(&partition).await, [3_006]);
}

#[tokio::test]
async fn nonsense_that_was_not_decompressed_costs_no_other_record() {
    let header = BatchHeader::parse(&source_batch(1, &[0], Codec::Lz4, |_| {})).unwrap();
    let outside = source_batch(1, &[-3], Codec::Lz4, |header| header.last_offset_delta = 0);
    for nonsense in [outside, with_body(header, b"?")] {
        let (mut fixture, partition) = LogFixture::new(LogConfig { segment_bytes: 1, ..mirrored() }).await;
        let batches = [plain(0, &[0]), nonsense, plain(2, &[1]), plain(4, &[2])];
        for batch in &batches {
            mirror(&partition, batch).unwrap();
        }
        let before = consume(&partition).await;
        fixture.config = Arc::new(LogConfig { cleanup: COMPACT, ..mirrored() });
        let partition = fixture.restart().await;
        partition.maintain(&CancellationToken::new()).await;
        assert!(consume(&partition).await == before);
        assert_eq!(partition.offset_of_max_timestamp().await.unwrap().map(|found| found.offset), Some(6));
    }
}

#[tokio::test]
async fn consumer_that_ignores_empty_batches_gets_all_records() {
    // Each bit says whether an offset has a record or an empty batch.
    for pattern in 0..128 {
        let (mut fixture, mut partition) = LogFixture::new(mirrored()).await;
        for offset in 0..7 {
            if pattern & (1 << offset) == 0 {
                partition.advance_to(offset, offset + 1).unwrap();
            } else {
                mirror(&partition, &plain(offset, &[0])).unwrap();
            }
        }
        let expected = offsets(&partition).await;

        for max_bytes in [usize::MAX, 1, 200, usize::MAX] {
            let mut found = Vec::new();
            let mut from = 0;
            while from < 7 {
                let loaded = Arc::default();
                let isolation = IsolationLevel::ReadCommitted;
                let read = partition
                    .fetch_without_empty_batches(from, max_bytes, AT_LEAST_ONE_BATCH, isolation, &loaded)
                    .await
                    .unwrap();
                let bytes = read_slice(read.fetched.slice).await.unwrap();
                let headers: Vec<_> = RecordBatches::new(&bytes).map(|batch| batch.unwrap().0).collect();
                assert!(headers.iter().rev().skip(1).all(|header| header.count > 0), "{pattern:b}");
                if read.is_gap {
                    assert_eq!(headers[0].last_offset(), 6);
                    break;
                }
                found.extend(records_of(&bytes).iter().map(|record| record.offset));
                from = found.last().unwrap() + 1;
            }
            assert_eq!(found, expected, "{pattern:b}");
            partition = fixture.restart().await;
        }
    }
}
