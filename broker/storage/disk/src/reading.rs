//! Finds batches in an open partition by offset and by time.

use std::io;

use lockgate_log::descriptors::are_exhausted;
use lockgate_log::store::{BatchSlice, Offset, ReadRange, StoreError};

use super::index::OffsetEntry;
use super::partition::LocalPartition;
use super::segment::{SearchResult, SearchSpan, damage_error, locate};
use super::{rejected, unknown};

pub(super) fn read_error(error: io::Error) -> StoreError {
    if are_exhausted(&error) {
        return rejected(format_args!("reading failed: {error}"));
    }
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => StoreError::Corrupt(error.to_string().into()),
        _ => unknown(format_args!("reading failed: {error}")),
    }
}

impl LocalPartition {
    /// Finds batches. With `cached`, returns `WouldBlock` if this needs a read from the disk.
    pub(super) fn try_read(&self, read: &ReadRange, cached: bool) -> io::Result<BatchSlice> {
        let mut from = read.from;
        loop {
            let view = self.view.read();
            from = from.max(view.log_start);
            if from >= view.end.min(read.until) {
                return Ok(BatchSlice { pieces: Vec::new(), next_offset: read.from });
            }
            // The last index entry within the read's limits is a hint: the headers before it need not be read.
            let is_within_limits = |entry: OffsetEntry, base: Offset, start: u64| {
                u64::from(entry.position) <= start.saturating_add(read.max_bytes as u64)
                    && base + i64::from(entry.relative) <= read.until
            };
            let (file, found, end) = if from >= view.active.base {
                let active = &view.active;
                let end = view.end;
                let file = active.file.clone();
                let len = active.len;
                match active.read_recent(read, from) {
                    Some(found) => (file, found, end),
                    None => {
                        let position_of =
                            |entry: Option<OffsetEntry>| entry.map_or(0, |entry| u64::from(entry.position));
                        let base = active.base;
                        let start = position_of(active.index.floor(|entry| base + i64::from(entry.relative) <= from));
                        let hint = position_of(active.index.floor(|entry| is_within_limits(entry, base, start)));
                        // Appends must not wait while the file is read.
                        drop(view);
                        let found = locate(&SearchSpan { file: &*file, len, end, start, hint }, read, from, cached)?;
                        (file, found, end)
                    }
                }
            } else {
                let at = view.closed.partition_point(|segment| segment.end <= from);
                let Some(segment) = view.closed.get(at).cloned() else {
                    return Err(damage_error(format_args!("no segment holds offset {from}")));
                };
                drop(view);
                let open = segment.open(&*self.shared.fs, &self.shared.segment_cache, cached)?;
                let base = segment.base;
                let len = segment.len;
                let end = segment.end;
                let start = open.floor(|entry| base + i64::from(entry.relative) <= from, cached)?;
                let hint = open.floor(|entry| is_within_limits(entry, base, start), cached)?;
                let span = SearchSpan { file: &*open.file, len, end, start, hint };
                (open.file.clone(), locate(&span, read, from, cached)?, end)
            };
            match found {
                SearchResult::Batches { position, len, next_offset } => {
                    return Ok(BatchSlice { pieces: vec![file.byte_source(position, len)?], next_offset });
                }
                SearchResult::Nothing => return Ok(BatchSlice { pieces: Vec::new(), next_offset: read.from }),
                // This segment has no batch from `from` on, so the search continues in the next one.
                SearchResult::Past => from = end.max(from + 1),
            }
        }
    }

    pub(super) fn seek_blocking(&self, timestamp: i64) -> io::Result<Option<Offset>> {
        let (log_start, closed, active) = {
            let view = self.view.read();
            let index = &view.active.index;
            let active = (index.max_timestamp() >= timestamp).then(|| index.time_floor(timestamp));
            (view.log_start, view.closed.clone(), active)
        };
        let segment = closed.iter().find(|segment| segment.max_timestamp >= timestamp && segment.end > log_start);
        let offset = match segment {
            None => active,
            Some(segment) => {
                let open = segment.open(&*self.shared.fs, &self.shared.segment_cache, false)?;
                Some(open.time_floor(timestamp)?)
            }
        };
        Ok(offset.map(|offset| offset.max(log_start)))
    }
}
