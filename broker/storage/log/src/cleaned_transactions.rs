//! Tells a cleaning pass which batches belong to aborted transactions, and which markers are not needed any more.
//!
//! Follows Kafka's class of the same name: compaction removes records of aborted transactions, and a marker once its
//! transaction has no batches left.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::header::BatchHeader;
use super::marker::EndMarker;
use super::transactions::AbortedTxn;

/// The transactions that a cleaning pass has met. It must be given every batch in log order. A clone continues at the same place.
#[derive(Clone)]
pub(super) struct CleanedTransactionMetadata {
    /// The aborted transactions in order of their first offsets. Those from `next` on begin after the last batch.
    aborted: Arc<[AbortedTxn]>,
    next: usize,
    /// Current aborted transactions by producer id, and whether they have batches.
    aborting: HashMap<i64, bool>,
    /// Producers whose current transaction will be committed and has batches.
    committing: HashSet<i64>,
}

impl CleanedTransactionMetadata {
    /// `aborted` has the transactions with a marker at or above the offset of the first batch, in order of their first offsets.
    pub(super) fn new(aborted: Vec<AbortedTxn>) -> Self {
        Self { aborted: aborted.into(), next: 0, aborting: HashMap::new(), committing: HashSet::new() }
    }

    /// Returns whether the data batch belongs to an aborted transaction.
    pub(super) fn on_batch_read(&mut self, header: &BatchHeader) -> bool {
        if !header.attributes.transactional() {
            return false;
        }
        self.start_aborted_transactions(header);
        match self.aborting.get_mut(&header.producer_id) {
            Some(has_batches) => {
                *has_batches = true;
                true
            }
            None => {
                self.committing.insert(header.producer_id);
                false
            }
        }
    }

    /// Returns whether the marker can be removed, because its transaction has no batches.
    pub(super) fn on_control_batch_read(&mut self, header: &BatchHeader, batch: &[u8]) -> bool {
        self.start_aborted_transactions(header);
        match EndMarker::read(header, batch) {
            Some(EndMarker { commit: true, .. }) => !self.committing.remove(&header.producer_id),
            Some(_) => !self.aborting.remove(&header.producer_id).unwrap_or(false),
            None => false,
        }
    }

    /// Starts the aborted transactions that begin up to the end of this batch.
    fn start_aborted_transactions(&mut self, header: &BatchHeader) {
        while let Some(begun) = self.aborted.get(self.next).filter(|aborted| aborted.first <= header.last_offset()) {
            self.aborting.insert(begun.producer_id, false);
            self.next += 1;
        }
    }
}
