//! Turns the stored batches of a partition into batches that a producer may send, with only the committed records.
//!
//! [`Uncommitted`] tells which stored batches to leave out. [`BatchBuilder`] packs the records of the others.

use std::collections::BTreeMap;

use crate::codec::{self, Codec};
use crate::header::{BatchHeader, NO_TIMESTAMP};
use crate::producer_state::ProducerStateManager;
use crate::records::{self, RecordError, RecordView};
use crate::store::{Offset, StateEntry, StoreError};
use crate::transactions::PartitionTransactions;

/// The aborted and open transactions of a partition.
pub struct Uncommitted {
    ends: BTreeMap<TransactionStart, TransactionEnd>,
}

/// Identifies a transaction. The transactions of one producer sort next to each other, the oldest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TransactionStart {
    producer_id: i64,
    first_offset: Offset,
}

#[derive(PartialEq, Eq)]
struct TransactionEnd {
    marker_offset: Offset,
}

impl TransactionEnd {
    /// An open transaction has no marker yet, so it includes all later batches of its producer.
    const OPEN: Self = Self { marker_offset: Offset::MAX };
}

impl Uncommitted {
    /// Reads the stored state of a partition's producers and transactions, which has to be that of its log end.
    pub fn from_state(state: &[StateEntry]) -> Result<Self, StoreError> {
        let corrupt = |reason: String| StoreError::Corrupt(reason.into());
        let mut producers = ProducerStateManager::default();
        let mut transactions = PartitionTransactions::default();
        // Each `restore` ignores entries of other kinds.
        for entry in state {
            producers.restore(entry).map_err(corrupt)?;
            transactions.restore(entry).map_err(corrupt)?;
        }

        let mut ends = BTreeMap::new();
        for (producer_id, first_offset) in producers.open_transactions() {
            ends.insert(TransactionStart { producer_id, first_offset }, TransactionEnd::OPEN);
        }
        for aborted in transactions.aborted_transactions_from(0) {
            let start = TransactionStart { producer_id: aborted.producer_id, first_offset: aborted.first_offset };
            ends.insert(start, TransactionEnd { marker_offset: aborted.marker_offset });
        }
        Ok(Self { ends })
    }

    pub fn has_open_transactions(&self) -> bool {
        self.ends.values().any(|end| *end == TransactionEnd::OPEN)
    }

    /// Counts the producer's open transaction as committed.
    pub fn commit(&mut self, producer_id: i64) {
        self.ends.retain(|start, end| {
            let is_its_open_transaction = start.producer_id == producer_id && *end == TransactionEnd::OPEN;
            !is_its_open_transaction
        });
    }

    /// Whether a batch belongs to an aborted or open transaction.
    pub fn contains(&self, header: &BatchHeader) -> bool {
        if !header.attributes.transactional() {
            return false;
        }

        // Only the producer's last transaction that began at or before the batch can contain it.
        let earliest_start = TransactionStart { producer_id: header.producer_id, first_offset: 0 };
        let latest_start = TransactionStart { producer_id: header.producer_id, first_offset: header.base_offset };
        let last_transaction = self.ends.range(earliest_start..=latest_start).next_back();
        last_transaction.is_some_and(|(_, end)| header.base_offset < end.marker_offset)
    }
}

/// Collects records of stored batches in a new one, with consecutive offsets and their own timestamps.
pub struct BatchBuilder {
    header: BatchHeader,
    records: Vec<u8>,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        let (header, records) = records::build_batch(&[]);
        Self { header: BatchHeader { max_timestamp: NO_TIMESTAMP, ..header }, records }
    }
}

impl BatchBuilder {
    pub fn count(&self) -> i32 {
        self.header.count
    }

    /// Adds a record of the batch `source`. Returns false, and adds nothing, if its size or timestamp does not fit into this batch.
    /// The first record always fits.
    pub fn try_add(&mut self, source: &BatchHeader, record: &RecordView<'_>, max_bytes: usize) -> bool {
        let header = &mut self.header;
        let timestamp = source.timestamp(record.timestamp_delta);
        if header.count == 0 {
            header.base_timestamp = timestamp;
        }
        let Some(timestamp_delta) = timestamp.checked_sub(header.base_timestamp) else { return false };

        let previous_len = self.records.len();
        records::encode(&mut self.records, &RecordView { timestamp_delta, offset_delta: header.count, ..*record });
        if header.count > 0 && self.records.len() > max_bytes {
            self.records.truncate(previous_len);
            return false;
        }

        // Use the source batch's codec, because the topic's consumers are known to support it.
        if let Some(codec) = source.attributes.codec()
            && codec != Codec::None
        {
            header.attributes = header.attributes.with_codec(codec);
        }
        header.max_timestamp = header.max_timestamp.max(timestamp);
        header.last_offset_delta = header.count;
        header.count += 1;
        true
    }

    /// Encodes the batch for an idempotent producer that has already sent `sent_count` records.
    pub fn finish(self, producer_id: i64, sent_count: i64) -> Result<Vec<u8>, RecordError> {
        // Sequence numbers wrap at 2^31.
        let base_sequence = (sent_count & i64::from(i32::MAX)) as i32;
        let mut header = BatchHeader { producer_id, producer_epoch: 0, base_sequence, ..self.header };
        let codec = header.attributes.codec().ok_or(RecordError::UnknownCodec)?;
        let records = codec::compress(codec, &self.records)?;
        header.seal(&records);
        Ok([&header.encode()[..], &records].concat())
    }
}
