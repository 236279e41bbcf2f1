//! Compaction of a log in memory.

use bytes::Bytes;

use super::*;
use crate::codec::Codec;
use crate::config::LogConfig;
use crate::header::{BatchHeader, NO_TIMESTAMP};
use crate::records::{NewRecord, Record, read_records};
use crate::testing::flags::AT_LEAST_ONE_BATCH;
use crate::testing::{NOW, batch_of, produced, record};
use crate::tests::LogFixture;
use crate::{Acks, CleanupPolicy, IsolationLevel, read_slice};

fn compacted() -> LogConfig {
    LogConfig {
        cleanup: CleanupPolicy { delete: false, compact: true },
        min_cleanable_dirty_ratio: 0.0,
        segment_bytes: 200,
        ..LogConfig::default()
    }
}

async fn read_everything(partition: &Partition) -> Vec<Record> {
    let from = partition.bounds().log_start;
    let fetched = partition.fetch(from, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap();
    read_records(read_slice(fetched.slice).await.unwrap()).unwrap()
}

async fn clean(partition: &Partition) {
    let mut maintenance = partition.maintenance.lock().await;
    partition.compact(&mut maintenance, &CancellationToken::new()).await.unwrap();
}

fn shown(records: &[Record]) -> Vec<(i64, String, Option<String>)> {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let show =
        |record: &Record| (record.offset, record.key.as_ref().map(text).unwrap(), record.value.as_ref().map(text));
    records.iter().map(show).collect()
}

fn tombstone(key: &str) -> NewRecord {
    NewRecord { value: None, ..record(key, "", NOW) }
}

fn roll(partition: &Partition) {
    partition.handle().unwrap().store.roll().unwrap();
}

#[tokio::test]
async fn compaction_keeps_newest_record_per_key_at_its_offset() {
    for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let (mut fixture, partition) = LogFixture::new(compacted()).await;
        let append = |records: &[NewRecord]| {
            partition.append(batch_of(records, codec, |_| {}), Acks::All).unwrap();
        };
        append(&[record("a", "1", NOW), record("b", "1", NOW + 5), record("a", "2", NOW)]);
        append(&[record("b", "2", NOW)]);
        append(&[record("c", "1", NOW)]);
        roll(&partition);
        // Records of the active segment do not replace older ones yet.
        append(&[record("c", "2", NOW)]);
        clean(&partition).await;
        let expected = [(2, "a", "2"), (3, "b", "2"), (4, "c", "1"), (5, "c", "2")];
        let expected = expected.map(|(offset, key, value)| (offset, key.to_owned(), Some(value.to_owned())));
        assert_eq!(shown(&read_everything(&partition).await), expected, "{codec:?}");
        let first = partition.fetch(0, 1, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap();
        let header = BatchHeader::parse(&read_slice(first.slice).await.unwrap()).unwrap();
        assert_eq!((header.base_offset, header.last_offset(), header.max_timestamp), (0, 2, NOW));
        assert_eq!(header.attributes.codec(), Some(codec));
        // The cleaned offset survives a restart.
        let partition = fixture.restart().await;
        assert_eq!(partition.handle().unwrap().tail.lock().first_dirty_offset, 5);
    }
}

#[tokio::test]
async fn tombstones_are_kept_for_delete_retention_ms() {
    let (fixture, partition) = LogFixture::new(LogConfig { delete_retention_ms: 1_000, ..compacted() }).await;
    let append = |records: &[NewRecord]| {
        partition.append(batch_of(records, Codec::None, |_| {}), Acks::All).unwrap();
        roll(&partition);
    };
    append(&[record("a", "1", NOW), record("b", "1", NOW)]);
    append(&[tombstone("a")]);
    clean(&partition).await;
    let with_tombstone = [(1, "b".to_owned(), Some("1".to_owned())), (2, "a".to_owned(), None)];
    assert_eq!(shown(&read_everything(&partition).await), with_tombstone);
    assert_eq!(read_everything(&partition).await[1].timestamp, NOW, "the horizon does not change timestamps");
    append(&[record("c", "1", NOW)]);
    clean(&partition).await;
    assert_eq!(shown(&read_everything(&partition).await)[..2], with_tombstone);
    fixture.clock.advance(1_000);
    append(&[record("d", "1", NOW)]);
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.iter().map(|record| record.offset).collect::<Vec<_>>(), [1, 3, 4]);
}

#[tokio::test]
async fn compaction_keeps_last_sequence_number_of_producer() {
    let (_, partition) = LogFixture::new(compacted()).await;
    partition.append(produced(7, 0, 0, 2), Acks::All).unwrap();
    partition.append(produced(7, 0, 2, 2), Acks::All).unwrap();
    partition.append(batch_of(&[record("key", "last", NOW)], Codec::None, |_| {}), Acks::All).unwrap();
    roll(&partition);
    clean(&partition).await;
    let fetched = partition.fetch(0, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap();
    let bytes = read_slice(fetched.slice).await.unwrap();
    let headers: Vec<_> = RecordBatches::new(&bytes).map(|batch| batch.unwrap().0).collect();
    assert_eq!(headers.len(), 2);
    assert_eq!((headers[0].count, headers[0].base_offset, headers[0].last_sequence()), (0, 2, 3));
    assert_eq!(read_everything(&partition).await.len(), 1);
    clean(&partition).await;
}

#[tokio::test]
async fn compaction_skips_recent_and_undurable_segments() {
    let (fixture, partition) = LogFixture::new(LogConfig { min_compaction_lag_ms: 1_000, ..compacted() }).await;
    for _ in 0..2 {
        partition.append(batch_of(&[record("a", "1", NOW)], Codec::None, |_| {}), Acks::All).unwrap();
        roll(&partition);
    }
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.len(), 2);
    fixture.clock.advance(2_000);
    fixture.store.hold_flushes();
    partition.append(batch_of(&[record("a", "2", NOW)], Codec::None, |_| {}), Acks::None).unwrap();
    roll(&partition);
    let log =
        LogToClean::find(partition.handle().unwrap().store.segments(), 0, 2, &fixture.config, NOW + 2_000).unwrap();
    assert_eq!(log.end, 2);
    fixture.store.release_flushes();
    clean(&partition).await;
    assert_eq!(shown(&read_everything(&partition).await), [(2, "a".to_owned(), Some("2".to_owned()))]);
}

#[tokio::test]
async fn compaction_runs_at_dirty_ratio_or_max_lag() {
    let config = LogConfig { min_cleanable_dirty_ratio: 0.9, max_compaction_lag_ms: 5_000, ..compacted() };
    let (fixture, partition) = LogFixture::new(config).await;
    let append = |value: &str| {
        partition.append(batch_of(&[record("a", value, NOW)], Codec::None, |_| {}), Acks::All).unwrap();
        roll(&partition);
    };
    append("1");
    append("2");
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.len(), 1);
    append("3");
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.len(), 2, "half is clean");
    fixture.clock.advance(6_000);
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.len(), 1);
}

#[tokio::test]
async fn compaction_runs_only_above_dirty_ratio() {
    for (ratio, left) in [(0.5, 2), (0.49, 1)] {
        let config = LogConfig { min_cleanable_dirty_ratio: ratio, ..compacted() };
        let (_fixture, partition) = LogFixture::new(config).await;
        let append = |value: &str| {
            partition.append(batch_of(&[record("a", value, NOW)], Codec::None, |_| {}), Acks::All).unwrap();
            roll(&partition);
        };
        append("1");
        append("2");
        clean(&partition).await;
        assert_eq!(read_everything(&partition).await.len(), 1, "all of it was dirty");
        append("3");
        clean(&partition).await;
        assert_eq!(read_everything(&partition).await.len(), left, "half of it is dirty, {ratio} may be");
    }
}

#[tokio::test]
async fn max_lag_applies_to_any_dirty_segment_with_timestamp() {
    let config = LogConfig { min_cleanable_dirty_ratio: 1.0, max_compaction_lag_ms: 5_000, ..compacted() };
    let (fixture, partition) = LogFixture::new(config).await;
    let append = |value: &str, timestamp| {
        partition.append(batch_of(&[record("a", value, timestamp)], Codec::None, |_| {}), Acks::All).unwrap();
        roll(&partition);
    };
    append("1", NO_TIMESTAMP);
    append("2", NOW + 60_000);
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.len(), 2, "none is old");
    append("3", NOW);
    fixture.clock.advance(5_000);
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.len(), 3);
    fixture.clock.advance(1);
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.len(), 1);
}

#[tokio::test]
async fn max_lag_applies_to_active_segment() {
    let config = LogConfig {
        min_cleanable_dirty_ratio: 1.0,
        max_compaction_lag_ms: 5_000,
        segment_bytes: 1 << 20,
        ..compacted()
    };
    let (fixture, partition) = LogFixture::new(config).await;
    for timestamp in [NOW, NOW + 4_000] {
        partition.append(batch_of(&[record("a", "1", timestamp)], Codec::None, |_| {}), Acks::All).unwrap();
    }
    fixture.clock.advance(5_000);
    clean(&partition).await;
    assert_eq!(read_everything(&partition).await.len(), 2);
    fixture.clock.advance(1);
    clean(&partition).await;
    assert_eq!(
        read_everything(&partition).await.len(),
        1,
        "the first record has exceeded the lag, the last one has not"
    );
}

#[test]
fn segments_with_retention_are_grouped_only_with_those_of_similar_age() {
    let segment =
        |start, max_timestamp| LogSegment { offsets: start..start + 1, bytes: 10, max_timestamp, closed: true };
    let segments = [segment(0, NOW), segment(1, NOW + 500), segment(2, NOW + 1_001), segment(3, NOW + 5_000)];
    let sizes =
        |config: &LogConfig| group_segments(&segments, config, 40).iter().map(|group| group.len()).collect::<Vec<_>>();
    let both = LogConfig { cleanup: CleanupPolicy { delete: true, compact: true }, segment_ms: 1_000, ..compacted() };
    assert_eq!(sizes(&both), [2, 1, 1]);
    assert_eq!(sizes(&LogConfig { retention_ms: -1, ..both }), [4]);
    assert_eq!(sizes(&LogConfig { segment_bytes: 30, ..compacted() }), [3, 1]);
    let in_small_segments = group_segments(&segments, &compacted(), 25);
    assert_eq!(in_small_segments.iter().map(|group| group.len()).collect::<Vec<_>>(), [2, 2]);
}

#[test]
fn min_lag_applies_only_to_dirty_segments() {
    let segment = |offsets, max_timestamp, closed| LogSegment { offsets, bytes: 10, max_timestamp, closed };
    let segments = || vec![segment(0..2, NOW, true), segment(2..3, NOW - 500, true), segment(3..4, NOW, false)];
    let config = LogConfig { min_compaction_lag_ms: 500, ..compacted() };
    let log = LogToClean::find(segments(), 2, 4, &config, NOW).unwrap();
    assert_eq!((log.end, log.clean_bytes, log.dirty_bytes), (3, 10, 10));
    assert_eq!(LogToClean::find(segments(), 0, 4, &config, NOW), None);
}

async fn last_readable_offset(partition: &Partition) -> Offset {
    let fetched = partition.fetch(0, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap();
    let bytes = read_slice(fetched.slice).await.unwrap();
    RecordBatches::new(&bytes).last().unwrap().unwrap().0.last_offset()
}

#[tokio::test]
async fn consumer_reaches_log_end_after_compaction_removed_last_records() {
    let (_fixture, partition) = LogFixture::new(LogConfig { delete_retention_ms: 0, ..compacted() }).await;
    let append = |records: &[NewRecord]| {
        partition.append(batch_of(records, Codec::None, |_| {}), Acks::All).unwrap();
        roll(&partition);
    };
    append(&[record("a", "1", NOW), record("b", "1", NOW)]);
    append(&[tombstone("a")]);
    clean(&partition).await;
    partition.handle().unwrap().tail.lock().first_dirty_offset = 0;
    clean(&partition).await;
    assert_eq!(shown(&read_everything(&partition).await), [(1, "b".to_owned(), Some("1".to_owned()))]);
    assert_eq!((last_readable_offset(&partition).await, partition.bounds().log_end), (2, 3));
    append(&[record("c", "1", NOW)]);
    clean(&partition).await;
    let fetched = partition.fetch(2, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap();
    let bytes = read_slice(fetched.slice).await.unwrap();
    let header = BatchHeader::parse(&bytes).unwrap();
    assert_eq!((header.base_offset, header.count), (3, 1), "the empty batch is removed when there are later ones");
}

#[tokio::test]
async fn random_histories_agree_with_a_map() {
    use rand::RngExt;
    for seed in 0..30 {
        let mut rng = lockgate_seed::rng(seed);
        let (mut fixture, mut partition) = LogFixture::new(LogConfig { delete_retention_ms: 0, ..compacted() }).await;
        let mut newest = std::collections::BTreeMap::new();
        let mut offset = 0;
        for step in 0..60 {
            let records: Vec<_> = (0..rng.random_range(1..5))
                .map(|_| {
                    let key = format!("k{}", rng.random_range(0..12));
                    if rng.random_bool(0.2) { tombstone(&key) } else { record(&key, &format!("{step}"), NOW) }
                })
                .collect();
            for record in &records {
                newest.insert(record.key.clone().unwrap(), (offset, record.value.clone()));
                offset += 1;
            }
            let codec = Codec::from_id(rng.random_range(0..5)).unwrap();
            partition.append(batch_of(&records, codec, |_| {}), Acks::All).unwrap();
            fixture.clock.advance(1);
            if rng.random_bool(0.2) {
                clean(&partition).await;
            }
            if rng.random_bool(0.1) {
                partition = fixture.restart().await;
            }
        }
        let mut left = std::collections::BTreeMap::new();
        for record in read_everything(&partition).await {
            left.insert(record.key.clone().unwrap(), (record.offset, record.value.clone()));
        }
        newest.retain(|_, (_, value)| value.is_some());
        left.retain(|_, (_, value)| value.is_some());
        assert_eq!(left, newest, "seed {seed}");
    }
}
