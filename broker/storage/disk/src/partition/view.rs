//! The segments of a partition, as reads see them.

use std::collections::VecDeque;
use std::sync::Arc;

use lockgate_log::store::{Offset, ReadRange};

use crate::batch::StoredBatchHeader;
use crate::fs::DataFile;
use crate::index::SegmentIndex;
use crate::search::SearchResult;
use crate::segment::LocalSegment;

/// The number of newest batches whose positions are kept in memory. Consumers at the end of the log are then served
/// without reading batch headers from the file.
const MAX_RECENT_BATCHES: usize = 64;

pub(crate) struct LogView {
    pub(crate) log_start: Offset,
    pub(crate) end: Offset,
    /// The closed segments, oldest first.
    pub(crate) closed_segments: Vec<Arc<LocalSegment>>,
    pub(crate) active: ActiveSegment,
}

pub(crate) struct ActiveSegment {
    pub(crate) base_offset: Offset,
    pub(crate) file: Arc<dyn DataFile>,
    pub(crate) len: u64,
    pub(crate) index: SegmentIndex,
    /// The newest batches, oldest first.
    recent_batches: VecDeque<RecentBatch>,
}

struct RecentBatch {
    header: StoredBatchHeader,
    /// The byte at which the batch starts in the segment's file.
    position: u64,
}

impl ActiveSegment {
    pub(crate) fn new(file: Arc<dyn DataFile>, len: u64, index: SegmentIndex) -> Self {
        Self { base_offset: index.base_offset(), file, len, index, recent_batches: VecDeque::new() }
    }

    pub(super) fn add(&mut self, header: StoredBatchHeader) {
        self.index.add(&header, self.len);
        if self.recent_batches.len() == MAX_RECENT_BATCHES {
            self.recent_batches.pop_front();
        }
        self.recent_batches.push_back(RecentBatch { header, position: self.len });
        self.len += header.size;
    }

    /// Finds the batches of a read from the offset `from` on, without reading the file.
    /// Returns `None` if `from` is not among the recent batches; the caller then has to search the file.
    pub(crate) fn read_recent(&self, read: &ReadRange, from: Offset) -> Option<SearchResult> {
        let oldest_batch = self.recent_batches.front()?;
        if from < oldest_batch.header.base_offset {
            return None;
        }
        let first_index = self.recent_batches.partition_point(|batch| batch.header.last_offset < from);
        let position = self.recent_batches.get(first_index)?.position;

        let mut len = 0;
        let mut next_offset = from;
        for RecentBatch { header, .. } in self.recent_batches.range(first_index..) {
            let is_first_batch = len == 0;
            let may_exceed_limit = is_first_batch && read.at_least_one;
            let is_too_large = len + header.size > read.max_bytes as u64 && !may_exceed_limit;
            if header.last_offset >= read.until || is_too_large {
                break;
            }
            len += header.size;
            next_offset = header.last_offset + 1;
        }

        if len == 0 {
            return Some(SearchResult::NextBatchOutsideLimits);
        }
        Some(SearchResult::Batches { position, len: len as usize, next_offset })
    }

    /// The size of the batches from `offset` on, counted from the last index entry at or before it.
    pub(super) fn bytes_from(&self, offset: Offset) -> u64 {
        if offset <= self.base_offset {
            return self.len;
        }

        let start_entry = self.index.floor(|entry| self.base_offset + i64::from(entry.relative_offset) <= offset);
        let start_position = start_entry.map_or(0, |entry| u64::from(entry.position));
        self.len - start_position
    }
}
