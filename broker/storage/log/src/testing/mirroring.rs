//! Random logs of a source, mirrored into a store.

use std::collections::BTreeMap;

use rand::{RngExt, rngs::StdRng};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::IfMissing;
use crate::header::RecordBatches;
use crate::records::RecordView;
use crate::store::conformance::gaps::GAP_WIDTHS;
use crate::store::conformance::new_id;
use crate::testing::flags::{AT_LEAST_ONE_BATCH, CREATE_TIME};

pub const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
/// One header, `h: v`.
pub const HEADERS: &[u8] = &[2, 2, b'h', 2, b'v'];

pub const COMPACT: CleanupPolicy = CleanupPolicy { delete: false, compact: true };

/// Everything of a record that a mirror has to keep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WholeRecord {
    pub offset: Offset,
    pub timestamp: i64,
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<u8>,
}

pub fn mirrored() -> LogConfig {
    LogConfig { mode: WriteMode::Mirrored { mirror: "old".into() }, retention_ms: -1, ..LogConfig::default() }
}

/// A committed batch of the source with records at these deltas, each with the timestamp `NOW + delta` and one of three keys.
pub fn source_batch(base_offset: Offset, deltas: &[i32], codec: Codec, change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let mut body = Vec::new();
    for &offset_delta in deltas {
        let value = format!("{base_offset}+{offset_delta}");
        let key = Some(&[offset_delta.rem_euclid(3) as u8][..]);
        let value = Some(value.as_bytes());
        let timestamp_delta = offset_delta.into();
        records::encode(&mut body, &RecordView { timestamp_delta, offset_delta, key, value, headers: HEADERS });
    }
    let last_offset_delta = deltas.last().copied().unwrap_or(0);
    let mut header = BatchHeader {
        base_offset,
        leader_epoch: 77,
        attributes: Attributes::new(codec, CREATE_TIME).with_transactional(),
        last_offset_delta,
        base_timestamp: NOW,
        max_timestamp: NOW + i64::from(last_offset_delta),
        producer_id: 5,
        producer_epoch: 2,
        base_sequence: 40,
        count: deltas.len() as i32,
        ..build_batch(&[]).0
    };
    change(&mut header);
    with_body(header, &compress(codec, &body).unwrap())
}

pub fn with_body(mut header: BatchHeader, body: &[u8]) -> Bytes {
    header.seal(body);
    Bytes::from([&header.encode()[..], body].concat())
}

pub fn records_of(batches: &[u8]) -> Vec<WholeRecord> {
    let mut all = Vec::new();
    let mut buffer = Vec::new();
    for batch in RecordBatches::new(batches) {
        let (header, batch) = batch.unwrap();
        assert_eq!(header::crc_of(batch), header.crc);
        for view in records::views(records::plain(&header, batch, &mut buffer).unwrap(), header.count) {
            let view = view.unwrap();
            let offset = header.offset(view.offset_delta);
            let timestamp = header.timestamp(view.timestamp_delta);
            let key = view.key.unwrap_or_default().to_vec();
            let value = view.value.map(<[u8]>::to_vec);
            all.push(WholeRecord { offset, timestamp, key, value, headers: view.headers.to_vec() });
        }
    }
    all
}

/// Fetches like a client, which continues after the last batch that it got, until it reaches the high watermark.
pub async fn consume(partition: &Partition) -> Vec<u8> {
    let mut from = partition.bounds().log_start;
    let mut all = Vec::new();
    while from < partition.bounds().high_watermark {
        let fetched = partition.fetch(from, 500, AT_LEAST_ONE_BATCH, IsolationLevel::ReadCommitted).await.unwrap();
        let bytes = read_slice(fetched.slice).await.unwrap();
        from =
            RecordBatches::new(&bytes).last().expect("a batch below the high watermark").unwrap().0.last_offset() + 1;
        all.extend_from_slice(&bytes);
    }
    all
}

pub fn mirror(partition: &Partition, batch: &[u8]) -> Result<Option<LogAppendInfo>, LogError> {
    partition.append_mirrored(partition.bounds().log_end, batch, Offset::MAX)
}

/// Appends batches and gaps, and adds their records to `expected`.
async fn mirror_some(partition: &Partition, random: &mut StdRng, expected: &mut Vec<WholeRecord>) {
    for _ in 0..12 {
        let end = partition.bounds().log_end;
        let base_offset = match random.random_range(0..4) {
            0 => end + GAP_WIDTHS[random.random_range(0..GAP_WIDTHS.len())],
            1 => end - 2,
            _ => end,
        };
        let deltas: Vec<_> = (0..6).filter(|_| random.random_bool(0.6)).collect();
        let late = random.random_range(0..1_000);
        let batch = source_batch(base_offset, &deltas, CODECS[random.random_range(0..CODECS.len())], |header| {
            header.last_offset_delta = 6;
            header.base_timestamp += late;
            header.max_timestamp += late;
        });
        mirror(partition, &batch).unwrap();
        expected.extend(records_of(&batch).into_iter().filter(|record| record.offset >= end));
    }
    let end = partition.bounds().log_end;
    let last = partition.advance_to(end, end + GAP_WIDTHS[random.random_range(0..GAP_WIDTHS.len())]);
    last.unwrap().unwrap().wait_until_durable().await.unwrap();
}

async fn assert_lookups(partition: &Partition, expected: &[WholeRecord]) {
    let first_at = |time| expected.iter().find(|record| record.timestamp >= time).map(|record| record.offset);
    for time in [0, NOW + 500, NOW + 950, NOW + 2_000] {
        assert_eq!(partition.offset_for_time(time).await.unwrap().map(|found| found.offset), first_at(time));
    }
    let newest = expected.iter().map(|record| record.timestamp).max().unwrap();
    assert_eq!(partition.offset_of_max_timestamp().await.unwrap().map(|found| found.offset), first_at(newest));
}

fn last_values(records: &[WholeRecord]) -> BTreeMap<&[u8], &WholeRecord> {
    records.iter().map(|record| (&record.key[..], record)).collect()
}

/// Mirrors random logs into a store, and checks them after restarts and compaction. `rng` makes a generator from a run's number.
pub async fn run(rng: fn(u64) -> StdRng, open_store: impl AsyncFn() -> Arc<dyn Store>) {
    for (seed, start) in [(0, 7), (1, 1 << 31), (2, 1 << 61)] {
        let mut random = rng(seed);
        let id = new_id();
        let mut expected = Vec::new();
        let config = LogConfig { segment_bytes: 600, min_cleanable_dirty_ratio: 0.0, ..mirrored() };
        let open = async |config: LogConfig| {
            let logs = LogManager::new(open_store().await, Arc::new(ManualClock::at(NOW)));
            let partition = logs.open(id, Arc::new(config), IfMissing::Create).await.unwrap();
            (logs, partition)
        };
        for _ in 0..2 {
            let (logs, partition) = open(config.clone()).await;
            partition.start_at(start).await.unwrap();
            mirror_some(&partition, &mut random, &mut expected).await;
            assert_eq!(partition.bounds().log_start, start);
            assert_eq!(records_of(&consume(&partition).await), expected, "seed {seed}");
            assert_lookups(&partition, &expected).await;
            logs.close().await.unwrap();
        }
        let (logs, partition) = open(LogConfig { cleanup: COMPACT, ..config.clone() }).await;
        partition.compact(&mut *partition.maintenance.lock().await, &CancellationToken::new()).await.unwrap();
        logs.close().await.unwrap();
        drop((logs, partition));
        let (logs, partition) = open(LogConfig { cleanup: COMPACT, ..LogConfig::default() }).await;
        let kept = records_of(&consume(&partition).await);
        assert!(kept.len() < expected.len() / 2 && kept.iter().all(|record| expected.contains(record)), "seed {seed}");
        assert_eq!(last_values(&kept), last_values(&expected));
        assert_lookups(&partition, &kept).await;
        let end = partition.bounds().log_end;
        assert_eq!(partition.append(produced(1, 0, 0, 1), Acks::All).unwrap().base_offset, end);
        logs.close().await.unwrap();
    }
}
