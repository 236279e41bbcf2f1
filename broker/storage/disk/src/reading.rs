//! Finds batches in an open partition by offset and by time.
//!
//! A read by offset picks a segment, and looks up two byte positions in its sparse index: the `start`, at or before the
//! first wanted batch, and the `hint`, near the last one. [`locate`] then reads batch headers from there to find the
//! exact range.

use std::io;
use std::sync::Arc;

use lockgate_log::descriptors::are_exhausted;
use lockgate_log::store::{BatchSlice, Offset, ReadRange, StoreError};
use parking_lot::RwLockReadGuard;

use super::fs::{DataFile, ReadMode};
use super::index::OffsetEntry;
use super::partition::{LocalPartition, LogView};
use super::search::{SearchResult, SearchSpan, locate};
use super::segment::{LocalSegment, OpenSegment, damage_error};
use super::{rejected, unknown};

pub(super) fn read_error(error: io::Error) -> StoreError {
    // Too many files are open, which leaves the partition usable.
    if are_exhausted(&error) {
        return rejected(format_args!("reading failed: {error}"));
    }
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => StoreError::Corrupt(error.to_string().into()),
        _ => unknown(format_args!("reading failed: {error}")),
    }
}

struct SegmentSearch {
    file: Arc<dyn DataFile>,
    found: SearchResult,
    /// One past the segment's last offset.
    end: Offset,
}

/// Whether the batches between the byte `start` and this index entry fit into the read's size and range of offsets.
/// The last such entry is the hint.
fn is_within_limits(entry: OffsetEntry, read: &ReadRange, base_offset: Offset, start: u64) -> bool {
    let max_position = start.saturating_add(read.max_bytes as u64);
    u64::from(entry.position) <= max_position && base_offset + i64::from(entry.relative_offset) <= read.until
}

/// The byte to which an index entry points. Without an entry, it is the start of the segment.
fn position_of(entry: Option<OffsetEntry>) -> u64 {
    entry.map_or(0, |entry| u64::from(entry.position))
}

fn search_active(
    view: RwLockReadGuard<'_, LogView>,
    read: &ReadRange,
    from: Offset,
    mode: ReadMode,
) -> io::Result<SegmentSearch> {
    let active = &view.active;
    let end = view.end;
    let file = active.file.clone();
    // The positions of the newest batches are in memory.
    if let Some(found) = active.read_recent(read, from) {
        return Ok(SegmentSearch { file, found, end });
    }

    let base_offset = active.base_offset;
    let len = active.len;
    let start = position_of(active.index.floor(|entry| base_offset + i64::from(entry.relative_offset) <= from));
    let hint = position_of(active.index.floor(|entry| is_within_limits(entry, read, base_offset, start)));

    // Appends must not wait while the file is read.
    drop(view);
    let span = SearchSpan { file: &*file, len, end, start, hint };
    let found = locate(&span, read, from, mode)?;
    Ok(SegmentSearch { file, found, end })
}

impl LocalPartition {
    /// Finds the batches for a read. It may wait for the disk, and for a compaction that is replacing segment files.
    pub(super) fn read_blocking(&self, read: &ReadRange) -> io::Result<BatchSlice> {
        // Compaction must not replace the files that this read opens.
        let _files = self.segment_files_lock.read();
        self.try_read(read, ReadMode::Blocking)
    }

    /// Finds the batches for a read. They all come from one segment.
    pub(super) fn try_read(&self, read: &ReadRange, mode: ReadMode) -> io::Result<BatchSlice> {
        let mut from = read.from;
        loop {
            let view = self.view.read();
            from = from.max(view.log_start);
            if from >= view.end.min(read.until) {
                return Ok(BatchSlice { pieces: Vec::new(), next_offset: read.from });
            }

            let SegmentSearch { file, found, end } = self.search_segment(view, read, from, mode)?;
            match found {
                SearchResult::Batches { position, len, next_offset } => {
                    return Ok(BatchSlice { pieces: vec![file.byte_source(position, len)?], next_offset });
                }
                SearchResult::NextBatchOutsideLimits => {
                    return Ok(BatchSlice { pieces: Vec::new(), next_offset: read.from });
                }
                // This segment has no batch from `from` on, so the search continues in the next one. It advances by at
                // least one offset, so that the loop always ends.
                SearchResult::AllBeforeOffset => from = end.max(from + 1),
            }
        }
    }

    /// Searches the segment that has the offset `from`. It unlocks `view` before it reads a file.
    fn search_segment(
        &self,
        view: RwLockReadGuard<'_, LogView>,
        read: &ReadRange,
        from: Offset,
        mode: ReadMode,
    ) -> io::Result<SegmentSearch> {
        if from >= view.active.base_offset {
            return search_active(view, read, from, mode);
        }

        let segment_index = view.closed_segments.partition_point(|segment| segment.end <= from);
        let Some(segment) = view.closed_segments.get(segment_index).cloned() else {
            return Err(damage_error(format_args!("no segment holds offset {from}")));
        };
        drop(view);
        self.search_closed(&segment, read, from, mode)
    }

    /// Opens a closed segment. If another program has deleted it, the handle fails, so that the next opening reports it.
    fn open_segment(&self, segment: &LocalSegment, mode: ReadMode) -> io::Result<Arc<OpenSegment>> {
        let result = segment.open(&*self.shared.fs, &self.shared.segment_cache, mode);

        // A trim moves the log start before it deletes files.
        let is_not_found = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        if is_not_found && segment.end > self.view.read().log_start {
            self.fail(&format!("segment {} is missing", segment.base_offset));
        }
        result
    }

    fn search_closed(
        &self,
        segment: &LocalSegment,
        read: &ReadRange,
        from: Offset,
        mode: ReadMode,
    ) -> io::Result<SegmentSearch> {
        let open_segment = self.open_segment(segment, mode)?;
        let LocalSegment { base_offset, len, end, .. } = *segment;
        let start = open_segment.floor(|entry| base_offset + i64::from(entry.relative_offset) <= from, mode)?;
        let hint = open_segment.floor(|entry| is_within_limits(entry, read, base_offset, start), mode)?;

        let span = SearchSpan { file: &*open_segment.file, len, end, start, hint };
        let found = locate(&span, read, from, mode)?;
        Ok(SegmentSearch { file: open_segment.file.clone(), found, end })
    }

    /// The offset at which a search for the first record at or after `timestamp` starts, if there is such a record.
    pub(super) fn seek_blocking(&self, timestamp: i64) -> io::Result<Option<Offset>> {
        let _files = self.segment_files_lock.read();
        let view = self.view.read();
        let index = &view.active.index;
        let offset_in_active =
            if index.max_timestamp() >= timestamp { Some(index.time_floor(timestamp)) } else { None };
        let log_start = view.log_start;
        let closed_segments = view.closed_segments.clone();
        drop(view);

        // The oldest match counts, so the active segment is used only if no closed one has such a record.
        let segment =
            closed_segments.iter().find(|segment| segment.max_timestamp >= timestamp && segment.end > log_start);
        let offset = match segment {
            None => offset_in_active,
            Some(segment) => {
                let open_segment = self.open_segment(segment, ReadMode::Blocking)?;
                Some(open_segment.time_floor(timestamp)?)
            }
        };
        Ok(offset.map(|offset| offset.max(log_start)))
    }
}
