//! Applies the rules of compaction to the batches of a group of segments, for the dry run and for the rewrite.

use std::sync::Arc;

use bytes::Bytes;

use super::cleaning_error;
use crate::cleaned_transactions::CleanedTransactionMetadata;
use crate::compact::{BatchRetention, CompactionRules};
use crate::header::RecordBatches;
use crate::slices::read_slice_blocking;
use crate::store::{BatchSlice, Offset, StoreError};

/// The offset in the error message for a batch whose header cannot be read.
const UNKNOWN_OFFSET: Offset = -1;

pub(super) struct DryRunResult {
    /// Whether compaction would change or delete any batch.
    pub(super) has_changes: bool,
    /// The size of the batches after compaction.
    pub(super) kept_bytes: u64,
    pub(super) metadata_at_end: CleanedTransactionMetadata,
}

struct BatchDecision {
    batch: Bytes,
    retention: BatchRetention,
}

impl BatchDecision {
    fn into_kept_batch(self) -> Option<Bytes> {
        match self.retention {
            BatchRetention::Delete => None,
            BatchRetention::Retain => Some(self.batch),
            BatchRetention::Replace(replacement) => Some(replacement),
        }
    }
}

/// The batches that compaction keeps. Reads one slice at a time.
pub(super) struct CleanedBatches {
    pub(super) slices: std::vec::IntoIter<BatchSlice>,
    pub(super) unread_slice_bytes: Bytes,
    pub(super) rules: Arc<CompactionRules>,
    pub(super) transaction_metadata: CleanedTransactionMetadata,
    pub(super) decompression_buffer: Vec<u8>,
}

impl CleanedBatches {
    pub(super) fn new(
        slices: Vec<BatchSlice>,
        rules: Arc<CompactionRules>,
        transaction_metadata: CleanedTransactionMetadata,
    ) -> Self {
        Self {
            slices: slices.into_iter(),
            unread_slice_bytes: Bytes::new(),
            rules,
            transaction_metadata,
            decompression_buffer: Vec::new(),
        }
    }

    /// Decides on all batches without keeping the results. Blocks.
    pub(super) fn finish_dry_run(mut self) -> Result<DryRunResult, StoreError> {
        let mut has_changes = false;
        let mut kept_bytes = 0;
        while let Some(decision) = self.next_batch()? {
            if decision.retention != BatchRetention::Retain {
                has_changes = true;
            }
            if let Some(batch) = decision.into_kept_batch() {
                kept_bytes += batch.len() as u64;
            }
        }
        Ok(DryRunResult { has_changes, kept_bytes, metadata_at_end: self.transaction_metadata })
    }

    /// Reads the next batch and decides on it. Returns `None` after the last batch.
    fn next_batch(&mut self) -> Result<Option<BatchDecision>, StoreError> {
        while self.unread_slice_bytes.is_empty() {
            match self.slices.next() {
                Some(slice) => self.unread_slice_bytes = read_slice_blocking(&slice)?,
                None => return Ok(None),
            }
        }

        let Some(parse_result) = RecordBatches::new(&self.unread_slice_bytes).next() else { return Ok(None) };
        let (header, borrowed_batch) = parse_result.map_err(|error| cleaning_error(UNKNOWN_OFFSET, error))?;
        let batch = self.unread_slice_bytes.slice_ref(borrowed_batch);
        self.unread_slice_bytes = self.unread_slice_bytes.slice(batch.len()..);

        let retention = self
            .rules
            .apply(&header, &batch, &mut self.transaction_metadata, &mut self.decompression_buffer)
            .map_err(|error| cleaning_error(header.base_offset, error))?;
        Ok(Some(BatchDecision { batch, retention }))
    }
}

impl Iterator for CleanedBatches {
    type Item = Result<Bytes, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let decision = match self.next_batch() {
                Ok(Some(decision)) => decision,
                Ok(None) => return None,
                Err(error) => return Some(Err(error)),
            };

            if let Some(batch) = decision.into_kept_batch() {
                return Some(Ok(batch));
            }
        }
    }
}
