//! Decides what compaction keeps of one batch: a pure function of the batch, the newest offset of each key, and the
//! time.
//!
//! The rules are Kafka's:
//!
//! - A record stays if it is the newest one of its key, and its transaction was not aborted. Its offset never changes.
//! - A tombstone stays until the *delete horizon*. A batch gets this time when it is first compacted, and stores it in place of
//!   its base timestamp.
//! - A transaction marker gets a delete horizon once its transaction has no batches left.
//! - A batch that loses all records is deleted, with two exceptions that stay as empty headers. A producer's last batch
//!   stays to preserve its sequence number. The last batch of the pass stays so that consumers can reach the log end.
//!
//! For example, a key has a value at offset 5 and a tombstone at offset 9, and `delete.retention.ms` is a day. A pass on Monday
//! at noon removes offset 5, and gives the tombstone's batch the horizon Tuesday at noon. The first pass after that removes it.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::cleaned_transactions::{CleanedTransactionMetadata, MarkerUse};
use super::codec::{self, Codec};
use super::header::{BatchHeader, HEADER_LEN, NO_TIMESTAMP};
use super::producer_state::LastRecord;
use super::records::{self, RecordError, RecordView};
use crate::store::Offset;

/// Maximum number of keys in one pass: some 26 MiB. Nothing else in a pass grows with the data.
pub(super) const MAX_KEYS: usize = 900_000;

/// 128 bits of a key's SHA-256. Clients cannot construct keys that collide, which would lose records.
#[derive(Clone, Copy, PartialEq, Eq)]
struct KeyHash {
    high: u64,
    low: u64,
}

impl KeyHash {
    fn of(key: &[u8]) -> Self {
        let digest: [u8; 32] = Sha256::digest(key).into();
        let bits = u128::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"));
        Self { high: (bits >> 64) as u64, low: bits as u64 }
    }
}

impl Hash for KeyHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.high);
    }
}

/// Passes the bits of a [`KeyHash`] through, because they are evenly distributed already.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    /// The trait requires this method, but a [`KeyHash`] calls only `write_u64`.
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| hash.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The newest offset of each key in the dirty part of a log, as in Kafka's `OffsetMap`.
#[derive(Default)]
pub(super) struct OffsetMap {
    newest_offsets: HashMap<KeyHash, Offset, BuildHasherDefault<IdentityHasher>>,
    /// One past the last offset of the batches that were added.
    pub(super) end: Offset,
}

impl OffsetMap {
    pub(super) fn is_full(&self) -> bool {
        self.newest_offsets.len() >= MAX_KEYS
    }

    /// Adds the keys of a batch. Batches must be added in log order.
    pub(super) fn add(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        transaction_metadata: &mut CleanedTransactionMetadata,
        decompression_buffer: &mut Vec<u8>,
    ) -> Result<(), RecordError> {
        if let BatchKind::Records = BatchKind::observe(header, batch, transaction_metadata) {
            let decompressed = records::plain(header, batch, decompression_buffer)?;
            for record in records::views(decompressed, header.count) {
                let record = record?;
                // Records that were mirrored from another cluster before the topic became compacted may never have been
                // validated, so their offsets are checked here.
                if !(0..=header.last_offset_delta).contains(&record.offset_delta) {
                    return Err(RecordError::OffsetDelta(record.offset_delta));
                }
                if let Some(key) = record.key {
                    self.newest_offsets.insert(KeyHash::of(key), header.offset(record.offset_delta));
                }
            }
        }

        // The addition can overflow if the base offset is damaged, which the CRC does not detect.
        self.end = header.last_offset().checked_add(1).ok_or(RecordError::BaseOffset(header.base_offset))?;
        Ok(())
    }

    /// Whether the dirty part has no record with this key after `offset`.
    fn is_newest(&self, key: &[u8], offset: Offset) -> bool {
        self.newest_offsets.get(&KeyHash::of(key)).is_none_or(|newest| offset >= *newest)
    }
}

/// Everything that the decision on a batch depends on, in one pass.
pub(super) struct CompactionRules {
    pub(super) offset_map: OffsetMap,
    pub(super) now_ms: i64,
    pub(super) delete_retention_ms: i64,
    /// The last batch of each producer, by producer id. At least its header has to stay.
    pub(super) last_records: HashMap<i64, LastRecord>,
    /// Set once the pass has left a segment as it is for lack of space. That segment may have the values which later
    /// tombstones delete, so these neither expire nor get a delete horizon.
    pub(super) has_skipped_segment: AtomicBool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum BatchRetention {
    Retain,
    Delete,
    Replace(Bytes),
}

enum BatchKind {
    /// The end of a transaction, and what still needs it.
    Marker(MarkerUse),
    AbortedRecords,
    Records,
}

impl BatchKind {
    /// Classifies the next batch of the log, and notes it in `transaction_metadata`, which follows where transactions begin and end.
    fn observe(header: &BatchHeader, batch: &[u8], transaction_metadata: &mut CleanedTransactionMetadata) -> Self {
        if header.attributes.control() {
            return Self::Marker(transaction_metadata.on_control_batch_read(header, batch));
        }
        let is_aborted = transaction_metadata.on_batch_read(header);
        if is_aborted { Self::AbortedRecords } else { Self::Records }
    }
}

impl CompactionRules {
    /// Decides on a batch, and notes it in `transaction_metadata`.
    pub(super) fn apply(
        &self,
        header: &BatchHeader,
        batch: &[u8],
        transaction_metadata: &mut CleanedTransactionMetadata,
        decompression_buffer: &mut Vec<u8>,
    ) -> Result<BatchRetention, RecordError> {
        // The transaction metadata has to see every batch, also those that this pass leaves alone.
        let kind = BatchKind::observe(header, batch, transaction_metadata);

        // The offset map does not cover this batch: the next pass will.
        if header.last_offset() >= self.offset_map.end {
            return Ok(BatchRetention::Retain);
        }
        if header.count == 0 {
            return Ok(if self.retains_empty_batch(header) { BatchRetention::Retain } else { BatchRetention::Delete });
        }

        match kind {
            BatchKind::Marker(marker_use) => self.retain_marker(header, batch, marker_use),
            BatchKind::AbortedRecords => Ok(self.remove_records(header)),
            BatchKind::Records => {
                let decompressed = records::plain(header, batch, decompression_buffer)?;
                self.filter_records(header, decompressed)
            }
        }
    }

    /// Decides on a data batch by its decompressed records.
    fn filter_records(&self, header: &BatchHeader, plain: &[u8]) -> Result<BatchRetention, RecordError> {
        let mut retained_count = 0;
        let mut has_tombstones = false;
        for record in records::views(plain, header.count) {
            let record = record?;
            if self.retains_record(header, &record) {
                retained_count += 1;
                has_tombstones |= record.value.is_none();
            }
        }

        if retained_count == 0 {
            return Ok(self.remove_records(header));
        }
        let needs_horizon = has_tombstones && !header.attributes.delete_horizon() && self.may_expire_tombstones();
        if retained_count == header.count && !needs_horizon {
            return Ok(BatchRetention::Retain);
        }

        let horizon = needs_horizon.then(|| self.new_delete_horizon());
        rebuild(header, plain, retained_count, horizon, |record| self.retains_record(header, record))
            .map(BatchRetention::Replace)
    }

    /// Keeps a marker for `delete.retention.ms` after the last batch of its transaction was removed.
    fn retain_marker(
        &self,
        header: &BatchHeader,
        batch: &[u8],
        marker_use: MarkerUse,
    ) -> Result<BatchRetention, RecordError> {
        let has_horizon = header.attributes.delete_horizon();
        match marker_use {
            // Its transaction still has batches in the log.
            MarkerUse::Batches => Ok(BatchRetention::Retain),
            // This is the first pass that finds the batches gone, so the marker's time begins to run.
            MarkerUse::Index | MarkerUse::Unused if !has_horizon => self.add_horizon_to_marker(header, batch),
            // Consumers still get the transaction from the index of aborted ones, and need the marker to see its end.
            MarkerUse::Index => Ok(BatchRetention::Retain),
            MarkerUse::Unused if self.is_past_delete_horizon(header) => Ok(self.remove_records(header)),
            MarkerUse::Unused => Ok(BatchRetention::Retain),
        }
    }

    fn add_horizon_to_marker(&self, header: &BatchHeader, batch: &[u8]) -> Result<BatchRetention, RecordError> {
        let records = batch.get(HEADER_LEN..).unwrap_or_default();
        let horizon = Some(self.new_delete_horizon());
        let retains_all = |_: &RecordView<'_>| true;
        rebuild(header, records, header.count, horizon, retains_all).map(BatchRetention::Replace)
    }

    fn new_delete_horizon(&self) -> i64 {
        self.now_ms.saturating_add(self.delete_retention_ms)
    }

    /// Decides on a batch that loses all its records: it is deleted, or stays as an empty header.
    fn remove_records(&self, header: &BatchHeader) -> BatchRetention {
        if self.retains_empty_batch(header) {
            BatchRetention::Replace(empty_batch(header))
        } else {
            BatchRetention::Delete
        }
    }

    fn retains_record(&self, header: &BatchHeader, record: &RecordView<'_>) -> bool {
        let offset = header.offset(record.offset_delta);
        let is_newest = record.key.is_some_and(|key| self.offset_map.is_newest(key, offset));
        let is_expired_tombstone =
            record.value.is_none() && self.is_past_delete_horizon(header) && self.may_expire_tombstones();
        is_newest && !is_expired_tombstone
    }

    fn may_expire_tombstones(&self) -> bool {
        !self.has_skipped_segment.load(Ordering::Relaxed)
    }

    fn is_past_delete_horizon(&self, header: &BatchHeader) -> bool {
        // The attribute says that the field `base_timestamp` holds a delete horizon.
        header.attributes.delete_horizon() && header.base_timestamp <= self.now_ms
    }

    fn retains_empty_batch(&self, header: &BatchHeader) -> bool {
        let is_last_of_pass = header.last_offset() + 1 == self.offset_map.end;
        is_last_of_pass || self.is_last_of_producer(header)
    }

    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        match self.last_records.get(&header.producer_id) {
            Some(LastRecord::Batch { last_offset }) => *last_offset == header.last_offset(),
            // The producer has written nothing in its current epoch, so its last batch is the marker with that epoch.
            Some(LastRecord::Marker { epoch }) => header.attributes.control() && *epoch == header.producer_epoch,
            None => false,
        }
    }
}

/// Builds the batch again with only the `count` records that `retains` selects.
/// `plain` has the decompressed records, and `horizon` is the delete horizon if the batch gets one now.
fn rebuild(
    header: &BatchHeader,
    plain: &[u8],
    count: i32,
    horizon: Option<i64>,
    retains: impl Fn(&RecordView<'_>) -> bool,
) -> Result<Bytes, RecordError> {
    let mut rebuilt = BatchHeader { count, ..*header };
    if let Some(horizon) = horizon {
        rebuilt.attributes = header.attributes.with_delete_horizon();
        rebuilt.base_timestamp = horizon;
    }

    let mut body = Vec::with_capacity(plain.len());
    let mut max_timestamp = NO_TIMESTAMP;
    for record in records::views(plain, header.count) {
        let record = record?;
        if retains(&record) {
            let timestamp = header.base_timestamp.saturating_add(record.timestamp_delta);
            max_timestamp = max_timestamp.max(timestamp);
            // Records store their time relative to the base timestamp, which a new horizon has just replaced.
            let timestamp_delta = timestamp.saturating_sub(rebuilt.base_timestamp);
            records::encode(&mut body, &RecordView { timestamp_delta, ..record });
        }
    }

    if !header.attributes.log_append_time() {
        rebuilt.max_timestamp = max_timestamp;
    }
    let codec = header.attributes.codec().ok_or(RecordError::UnknownCodec)?;
    Ok(seal_batch(rebuilt, &codec::compress(codec, &body)?))
}

/// An empty batch, which still has the offsets, epoch and sequence number.
fn empty_batch(header: &BatchHeader) -> Bytes {
    seal_batch(BatchHeader { count: 0, attributes: header.attributes.with_codec(Codec::None), ..*header }, &[])
}

/// Sets the header's length and CRC, and returns the bytes of the whole batch.
fn seal_batch(mut header: BatchHeader, body: &[u8]) -> Bytes {
    header.seal(body);
    Bytes::from([&header.encode()[..], body].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::plain_batch;

    #[test]
    fn offset_map_refuses_batch_at_the_largest_offset() {
        let batch = plain_batch(1);
        let header = BatchHeader { base_offset: i64::MAX, ..BatchHeader::parse(&batch).unwrap() };
        let mut transactions = CleanedTransactionMetadata::new(Vec::new());
        let added = OffsetMap::default().add(&header, &batch, &mut transactions, &mut Vec::new());
        assert!(matches!(added, Err(RecordError::BaseOffset(i64::MAX))), "{added:?}");
    }
}
