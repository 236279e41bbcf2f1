//! Batches for tests, and scenarios that the stores' crates run with the log on top of their store.

pub mod flags;
pub mod legacy_lz4;
pub mod mirroring;

use std::sync::Arc;

use bytes::Bytes;
use lockgate_common::clock::ManualClock;
use uuid::Uuid;

use crate::codec::{Codec, compress};
use crate::header::{Attributes, BatchHeader};
use crate::records::{NewRecord, build_batch, read_records};
use crate::store::{PartitionId, Store};
use crate::testing::flags::{AT_LEAST_ONE_BATCH, CREATE_TIME};
use crate::*;

pub const NOW: i64 = 1_700_000_000_000;

pub fn record(key: &str, value: &str, timestamp: i64) -> NewRecord {
    let bytes = |text: &str| Some(Bytes::copy_from_slice(text.as_bytes()));
    NewRecord { key: bytes(key), value: bytes(value), timestamp }
}

/// A client's batch whose header was changed by `change`.
pub fn batch_of(records: &[NewRecord], codec: Codec, change: impl FnOnce(&mut BatchHeader)) -> Bytes {
    let (mut header, body) = build_batch(records);
    let body = compress(codec, &body).unwrap();
    header.attributes = Attributes::new(codec, CREATE_TIME);
    change(&mut header);
    header.seal(&body);
    Bytes::from([&header.encode()[..], &body].concat())
}

pub fn plain_batch(count: usize) -> Bytes {
    let records: Vec<_> = (0..count).map(|index| record("key", &format!("value {index}"), NOW)).collect();
    batch_of(&records, Codec::None, |_| {})
}

pub fn produced(producer: i64, epoch: i16, sequence: i32, count: usize) -> Bytes {
    let records: Vec<_> = (0..count).map(|index| record("key", &format!("value {index}"), NOW)).collect();
    batch_of(&records, Codec::None, |header| {
        header.producer_id = producer;
        header.producer_epoch = epoch;
        header.base_sequence = sequence;
    })
}

pub fn transactional(producer: i64, epoch: i16, sequence: i32, records: &[(&str, &str)]) -> bytes::Bytes {
    let records: Vec<_> = records.iter().map(|(key, value)| record(key, value, NOW)).collect();
    batch_of(&records, Codec::None, |header| {
        header.producer_id = producer;
        header.producer_epoch = epoch;
        header.base_sequence = sequence;
        header.attributes = header.attributes.with_transactional();
    })
}

pub fn marker(producer_id: i64, producer_epoch: i16, commit: bool) -> EndMarker {
    EndMarker { producer_id, producer_epoch, coordinator_epoch: 0, commit, attempt: 0, decided_ms: None }
}

pub fn write(partition: &Partition, producer: i64, epoch: i16, sequence: i32) -> Result<LogAppendInfo, LogError> {
    let guard = partition.begin_verification(producer, epoch)?;
    partition.append_verified(
        transactional(producer, epoch, sequence, &[("k", "v")]),
        Acks::All,
        guard,
        super::EarlierBatches::Unknown,
    )
}

/// The values that a consumer with `read_committed` delivers.
pub async fn committed(partition: &Partition) -> Vec<String> {
    let from = partition.bounds().log_start;
    let fetched = partition.fetch(from, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadCommitted).await.unwrap();
    let mut aborted = fetched.aborted;
    let bytes = read_slice(fetched.slice).await.unwrap();
    let mut aborting = std::collections::HashSet::new();
    let mut values = Vec::new();
    for batch in header::RecordBatches::new(&bytes) {
        let (header, batch) = batch.unwrap();
        aborted.retain(|(producer, first)| {
            let begins = *first <= header.last_offset();
            if begins {
                aborting.insert(*producer);
            }
            !begins
        });
        if header.attributes.control() {
            aborting.remove(&header.producer_id);
        } else if !header.attributes.transactional() || !aborting.contains(&header.producer_id) {
            let records = read_records(bytes.slice_ref(batch)).unwrap();
            values.extend(records.into_iter().map(|r| String::from_utf8(r.value.unwrap().to_vec()).unwrap()));
        }
    }
    values
}
