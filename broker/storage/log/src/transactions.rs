//! The transactions in one partition: the last stable offset, and the index of aborted transactions.
//!
//! A transaction is *ongoing* until its marker is written, and then *completed* until the marker is durable. In both
//! states it is *unstable*, because a crash could lose the marker. The last stable offset is where the oldest unstable
//! transaction begins: consumers with `read_committed` read only up to there.
//!
//! An example with the producers A and B:
//!
//! | event | ongoing | completed | first unstable offset |
//! | --- | --- | --- | --- |
//! | A begins at 10 | A | | 10 |
//! | B begins at 12 | A, B | | 10 |
//! | A's abort marker is written at 15 | B | A | 10 |
//! | the high watermark reaches 16 | B | | 12 |
//!
//! A's entry in the index of aborted transactions has `first_offset` 10, `marker_offset` 15, and `last_stable` 12, where B begins.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, BufMut, Bytes};

use crate::store::{Offset, StateEntry};

/// The first byte of the key under which an aborted transaction is stored.
const KEY_TAG: u8 = b'a';
const VALUE_VERSION: u8 = 1;

/// An aborted transaction, as in Kafka's `TransactionIndex`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AbortedTxn {
    pub(super) producer_id: i64,
    pub(super) first_offset: Offset,
    pub(super) marker_offset: Offset,
    /// The first offset of the oldest transaction that was ongoing after the abort, or else the offset after the marker.
    /// No transaction that is aborted later begins below this offset.
    last_stable: Offset,
}

/// A transaction whose marker is written, but may not be durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CompletedTxn {
    marker_offset: Offset,
    first_offset: Offset,
}

/// The unstable and aborted transactions of a partition. Appends change them only while they hold the append lock.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PartitionTransactions {
    /// Producer ids of open transactions, by first offset.
    ongoing: BTreeMap<Offset, i64>,
    /// The transactions whose markers may not be durable yet, in order of the markers.
    completed: VecDeque<CompletedTxn>,
    /// The aborted transactions, in order of their markers.
    aborted: VecDeque<AbortedTxn>,
}

impl PartitionTransactions {
    pub(super) fn begin(&mut self, producer_id: i64, first_offset: Offset) {
        self.ongoing.insert(first_offset, producer_id);
    }

    /// Reverts [`Self::begin`] after a failed write.
    pub(super) fn undo_begin(&mut self, first_offset: Offset) {
        self.ongoing.remove(&first_offset);
    }

    /// Ends the transaction that began at `first_offset`, and returns its index entry if it was aborted.
    pub(super) fn end(
        &mut self,
        producer_id: i64,
        first_offset: Offset,
        marker_offset: Offset,
        commit: bool,
    ) -> Option<AbortedTxn> {
        self.ongoing.remove(&first_offset);
        self.completed.push_back(CompletedTxn { marker_offset, first_offset });
        if commit {
            return None;
        }

        // The addition saturates because a replayed offset may be damaged: the CRC does not cover it.
        let after_marker = marker_offset.saturating_add(1);
        let last_stable = match self.oldest_ongoing_start() {
            Some(ongoing_start) => ongoing_start.min(after_marker),
            None => after_marker,
        };
        let aborted = AbortedTxn { producer_id, first_offset, marker_offset, last_stable };
        self.aborted.push_back(aborted);
        Some(aborted)
    }

    /// Reverts [`Self::end`] after a failed write.
    pub(super) fn undo_end(&mut self, producer_id: i64, first_offset: Offset, marker_offset: Offset) {
        self.completed.retain(|completed| completed.marker_offset != marker_offset);
        self.aborted.retain(|aborted| aborted.marker_offset != marker_offset);
        self.begin(producer_id, first_offset);
    }

    /// First offset of the oldest transaction that is open or whose marker is not durable.
    /// It also drops the completed transactions whose markers have become durable.
    pub(super) fn first_unstable(&mut self, high_watermark: Offset) -> Option<Offset> {
        self.forget_durably_completed(high_watermark);

        let oldest_completed_start = self.completed.iter().map(|completed| completed.first_offset).min();
        match (oldest_completed_start, self.oldest_ongoing_start()) {
            (Some(completed_start), Some(ongoing_start)) => Some(completed_start.min(ongoing_start)),
            (Some(start), None) | (None, Some(start)) => Some(start),
            (None, None) => None,
        }
    }

    fn forget_durably_completed(&mut self, high_watermark: Offset) {
        while self.completed.front().is_some_and(|completed| completed.marker_offset < high_watermark) {
            self.completed.pop_front();
        }
    }

    fn oldest_ongoing_start(&self) -> Option<Offset> {
        self.ongoing.keys().next().copied()
    }

    /// Aborted transactions with records in `from..until`, as (producer id, first offset).
    pub(super) fn aborted_transactions_in(&self, from: Offset, until: Offset) -> Vec<(i64, Offset)> {
        // Skip the transactions whose markers are before the range.
        let start_index = self.aborted.partition_point(|aborted| aborted.marker_offset < from);
        let mut transactions = Vec::new();
        for aborted in self.aborted.range(start_index..) {
            if aborted.first_offset < until {
                transactions.push((aborted.producer_id, aborted.first_offset));
            }
            // All later entries begin at or after this one's `last_stable`, so none of them can be in the range.
            if aborted.last_stable >= until {
                break;
            }
        }
        transactions
    }

    /// Aborted transactions with a marker at or above `from`, in order of their first offsets.
    pub(super) fn aborted_transactions_from(&self, from: Offset) -> Vec<AbortedTxn> {
        let mut transactions: Vec<_> =
            self.aborted.iter().filter(|aborted| aborted.marker_offset >= from).copied().collect();
        transactions.sort_unstable_by_key(|aborted| aborted.first_offset);
        transactions
    }

    /// Removes aborted transactions whose markers are below `cutoff`.
    pub(super) fn forget_aborted_below(&mut self, cutoff: Offset) {
        while self.aborted.front().is_some_and(|aborted| aborted.marker_offset < cutoff) {
            self.aborted.pop_front();
        }
    }

    /// Removes aborted transactions whose markers are at or above `end`, and so not in the log.
    pub(super) fn truncate(&mut self, end: Offset) {
        while self.aborted.back().is_some_and(|aborted| aborted.marker_offset >= end) {
            self.aborted.pop_back();
        }
    }

    /// The aborted transactions as key-value entries for the store. Ongoing ones are stored with their producers.
    pub(super) fn entries(&self) -> impl Iterator<Item = StateEntry> {
        self.aborted.iter().map(AbortedTxn::entry)
    }

    /// Restores an entry and returns true, or returns false if it is not an aborted transaction's. Call
    /// [`Self::finish_restore`] after the last one.
    pub(super) fn restore(&mut self, state: &StateEntry) -> Result<bool, String> {
        let Some((&KEY_TAG, marker_bytes)) = state.key.split_first() else { return Ok(false) };
        let marker_offset = marker_bytes
            .try_into()
            .map(i64::from_be_bytes)
            .map_err(|_| "the key of an aborted transaction has an invalid length".to_owned())?;

        // An empty value stands for a removed entry.
        if !state.value.is_empty() {
            self.aborted.push_back(AbortedTxn::decode(marker_offset, &state.value)?);
        }
        Ok(true)
    }

    /// Sorts the restored entries, which come in any order.
    pub(super) fn finish_restore(&mut self) {
        self.aborted.make_contiguous().sort_unstable_by_key(|aborted| aborted.marker_offset);
    }
}

impl AbortedTxn {
    pub(super) fn entry(&self) -> StateEntry {
        let mut key = Vec::with_capacity(1 + size_of::<i64>());
        key.put_u8(KEY_TAG);
        key.put_i64(self.marker_offset);

        // The version, and three numbers.
        let mut value = Vec::with_capacity(1 + 3 * size_of::<i64>());
        value.put_u8(VALUE_VERSION);
        value.put_i64(self.producer_id);
        value.put_i64(self.first_offset);
        value.put_i64(self.last_stable);
        StateEntry { key: Bytes::from(key), value: Bytes::from(value) }
    }

    /// Decodes the value of an [`entry`](Self::entry) whose key has the offset `marker_offset`.
    fn decode(marker_offset: Offset, mut value: &[u8]) -> Result<Self, String> {
        let truncation_error = |_| "the state of an aborted transaction is truncated".to_owned();
        let version = value.try_get_u8().map_err(truncation_error)?;
        if version != VALUE_VERSION {
            return Err(format!("unsupported version {version} of an aborted transaction"));
        }

        let producer_id = value.try_get_i64().map_err(truncation_error)?;
        let first_offset = value.try_get_i64().map_err(truncation_error)?;
        let last_stable = value.try_get_i64().map_err(truncation_error)?;
        Ok(Self { producer_id, first_offset, marker_offset, last_stable })
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;
    use crate::testing::flags::{ABORT, COMMIT};

    #[test]
    fn transaction_is_unstable_until_its_marker_is_durable() {
        let mut transactions = PartitionTransactions::default();
        assert_eq!(transactions.first_unstable(100), None);
        transactions.begin(1, 10);
        transactions.begin(2, 20);
        assert_eq!(transactions.first_unstable(25), Some(10));
        assert_eq!(transactions.end(1, 10, 30, COMMIT), None);
        assert_eq!(transactions.first_unstable(30), Some(10), "the marker at 30 is not durable");
        assert_eq!(transactions.first_unstable(31), Some(20));
        assert!(transactions.end(2, 20, 31, ABORT).is_some());
        assert_eq!(transactions.first_unstable(32), None);
        assert_eq!(transactions.aborted_transactions_in(0, 32), [(2, 20)]);
    }

    #[test]
    fn undo_reverts_begin_and_end() {
        let mut transactions = PartitionTransactions::default();
        transactions.begin(1, 10);
        transactions.end(1, 10, 12, ABORT);
        transactions.undo_end(1, 10, 12);
        assert_eq!(transactions.first_unstable(100), Some(10));
        assert!(transactions.aborted_transactions_in(0, 100).is_empty());
        transactions.undo_begin(10);
        assert_eq!(transactions, PartitionTransactions::default());
    }

    #[test]
    fn random_histories_agree_with_a_model() {
        for seed in 0..300 {
            let mut rng = lockgate_seed::rng(seed);
            let mut transactions = PartitionTransactions::default();
            let mut open: BTreeMap<i64, Offset> = BTreeMap::new();
            let mut aborted: Vec<(i64, Offset, Offset)> = Vec::new();
            for offset in 0..200 {
                let producer = rng.random_range(0..6);
                if let Some(first_offset) = open.get(&producer).copied() {
                    if rng.random_bool(0.4) {
                        let commit = rng.random_bool(0.4);
                        transactions.end(producer, first_offset, offset, commit);
                        open.remove(&producer);
                        if !commit {
                            aborted.push((producer, first_offset, offset));
                        }
                    }
                } else {
                    transactions.begin(producer, offset);
                    open.insert(producer, offset);
                }
                assert_eq!(transactions.first_unstable(offset + 1), open.values().min().copied());
            }
            let mut restored = PartitionTransactions::default();
            let mut entries: Vec<_> = transactions.entries().collect();
            entries.reverse();
            assert!(entries.iter().all(|entry| restored.restore(entry) == Ok(true)));
            restored.finish_restore();
            assert_eq!(restored.aborted, transactions.aborted);
            for _ in 0..100 {
                let from = rng.random_range(0..200);
                let until = rng.random_range(from..=200);
                let mut found = transactions.aborted_transactions_in(from, until);
                let overlaps =
                    |(_, first_offset, last): &&(i64, Offset, Offset)| *last >= from && *first_offset < until;
                let mut wanted: Vec<_> =
                    aborted.iter().filter(overlaps).map(|(id, first_offset, _)| (*id, *first_offset)).collect();
                found.sort_unstable();
                wanted.sort_unstable();
                assert_eq!(found, wanted, "seed {seed}, {from}..{until}");
            }
        }
    }

    #[test]
    fn marker_at_the_largest_offset_does_not_overflow() {
        let mut transactions = PartitionTransactions::default();
        transactions.begin(7, 10);
        assert_eq!(transactions.end(7, 10, i64::MAX, ABORT).map(|aborted| aborted.last_stable), Some(i64::MAX));
    }
}
