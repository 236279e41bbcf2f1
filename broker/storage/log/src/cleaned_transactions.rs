//! Tells a cleaning pass which batches belong to aborted transactions, and which markers are not needed any more.
//!
//! As in Kafka's `CleanedTransactionMetadata`, compaction removes the records of aborted transactions, and removes a
//! marker once its transaction has no batches left.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::header::BatchHeader;
use super::marker::EndMarker;
use super::store::Offset;
use super::transactions::AbortedTxn;

/// The transactions that a cleaning pass has met. It must be given every batch in log order. A clone continues at the same place.
#[derive(Clone)]
pub(super) struct CleanedTransactionMetadata {
    /// The aborted transactions in order of their first offsets.
    aborted: Arc<[AbortedTxn]>,
    /// The index of the first transaction in `aborted` that the pass has not reached yet.
    next_aborted_index: usize,
    /// The current aborted transactions, by producer id.
    aborting: HashMap<i64, Aborting>,
    /// Producers whose current transaction will be committed and has batches.
    committing_producers: HashSet<i64>,
}

/// An aborted transaction whose first offset the pass has reached, but not yet its marker.
#[derive(Clone, Copy)]
struct Aborting {
    marker_offset: Offset,
    /// Whether the pass has met a batch of it.
    has_batches: bool,
}

/// What a marker is still needed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MarkerUse {
    /// Its transaction still has batches in the log.
    Batches,
    /// Its transaction has no batches left, but is still in the partition's index of aborted transactions, which consumers get.
    /// Without the marker, consumers would treat the producer's later batches as aborted, too.
    Index,
    /// Neither batches nor the index refer to the marker.
    Unused,
}

impl CleanedTransactionMetadata {
    /// `aborted` has the transactions with a marker at or above the offset of the first batch, in order of their first offsets.
    pub(super) fn new(aborted: Vec<AbortedTxn>) -> Self {
        Self {
            aborted: aborted.into(),
            next_aborted_index: 0,
            aborting: HashMap::new(),
            committing_producers: HashSet::new(),
        }
    }

    /// Notes that the transaction of a data batch has batches. Returns whether that transaction is aborted.
    pub(super) fn on_batch_read(&mut self, header: &BatchHeader) -> bool {
        if !header.attributes.transactional() {
            return false;
        }

        self.start_aborted_transactions(header);
        match self.aborting.get_mut(&header.producer_id) {
            // The offsets are compared because the abort marker may be missing in a log that was compacted too
            // soon. The entry then outlives its transaction, and must not apply to the producer's later batches.
            Some(aborting) if header.base_offset < aborting.marker_offset => {
                aborting.has_batches = true;
                true
            }
            _ => {
                self.committing_producers.insert(header.producer_id);
                false
            }
        }
    }

    /// Ends the transaction of a marker, and returns what the marker is still needed for.
    pub(super) fn on_control_batch_read(&mut self, header: &BatchHeader, batch: &[u8]) -> MarkerUse {
        self.start_aborted_transactions(header);
        // A control batch that cannot be read as a marker is kept.
        let Some(marker) = EndMarker::read(header, batch) else { return MarkerUse::Batches };

        if marker.commit {
            let has_batches = self.committing_producers.remove(&header.producer_id);
            return if has_batches { MarkerUse::Batches } else { MarkerUse::Unused };
        }
        match self.aborting.remove(&header.producer_id) {
            Some(Aborting { has_batches: true, .. }) => MarkerUse::Batches,
            Some(Aborting { has_batches: false, .. }) => MarkerUse::Index,
            None => MarkerUse::Unused,
        }
    }

    /// Adds to `aborting` the aborted transactions that begin at or before the last offset of this batch.
    fn start_aborted_transactions(&mut self, header: &BatchHeader) {
        while let Some(transaction) = self.aborted.get(self.next_aborted_index)
            && transaction.first_offset <= header.last_offset()
        {
            self.aborting.insert(
                transaction.producer_id,
                Aborting { marker_offset: transaction.marker_offset, has_batches: false },
            );
            self.next_aborted_index += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::flags::ABORT;
    use crate::testing::transactional;
    use crate::transactions::PartitionTransactions;

    #[test]
    fn aborted_transaction_ends_at_the_offset_of_a_marker_that_is_gone() {
        let aborted = PartitionTransactions::default().end(1, 3, 5, ABORT).expect("an entry");
        let mut metadata = CleanedTransactionMetadata::new(vec![aborted]);
        let header = BatchHeader::parse(&transactional(1, 0, 0, &[("key", "value")])).expect("a header");
        assert!(metadata.on_batch_read(&BatchHeader { base_offset: 4, ..header }));
        assert!(!metadata.on_batch_read(&BatchHeader { base_offset: 6, ..header }));
    }
}
