//! Finds the byte range of a read in one segment, from the headers of its batches.

use std::io;

use lockgate_log::store::{Offset, ReadRange};

use super::batch::{HeaderScanner, StoredBatchHeader};
use super::fs::{DataFile, ReadMode};
use super::segment::damage_error;

/// The bytes of a segment, and where to start a search.
pub(super) struct SearchSpan<'a> {
    pub(super) file: &'a dyn DataFile,
    pub(super) len: u64,
    /// One past the last offset.
    pub(super) end: Offset,
    /// Start of a batch at or before the requested offset.
    pub(super) start: u64,
    /// Start of a batch that the read is certain to reach, so that the headers before it can be skipped; 0 if the index
    /// has none.
    pub(super) hint: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum SearchResult {
    /// The read gets `len` bytes from `position` on, and the next read starts at `next_offset`.
    Batches {
        position: u64,
        len: usize,
        next_offset: Offset,
    },
    /// The next batch is too large, or not before the end of the requested range.
    NextBatchOutsideLimits,
    AllBeforeOffset,
}

impl SearchResult {
    fn batches(start_position: u64, end_position: u64, next_offset: Offset) -> Self {
        Self::Batches { position: start_position, len: (end_position - start_position) as usize, next_offset }
    }
}

/// Reads the header at a position where a batch has to start.
fn header_at(scanner: &mut HeaderScanner<'_>, position: u64) -> io::Result<StoredBatchHeader> {
    scanner.header(position)?.ok_or_else(|| damage_error(format_args!("expected a batch at byte {position}")))
}

/// Skips the batches that end before `from`. Returns the position and the header of the next one, if there is one.
fn find_first_batch(
    scanner: &mut HeaderScanner<'_>,
    span: &SearchSpan<'_>,
    from: Offset,
) -> io::Result<Option<(u64, StoredBatchHeader)>> {
    let mut position = span.start;
    while position < span.len {
        let header = header_at(scanner, position)?;
        if header.last_offset >= from {
            return Ok(Some((position, header)));
        }
        position += header.size;
    }
    Ok(None)
}

struct ReadEnd {
    position: u64,
    /// The offset at which the next read starts.
    next_offset: Offset,
}

/// Jumps from the end of a read's first batch to the hint, and from there adds batches until one would end after the
/// byte `max_position`, or reach the offset `until`.
fn find_read_end(
    scanner: &mut HeaderScanner<'_>,
    span: &SearchSpan<'_>,
    after_first_batch: ReadEnd,
    max_position: u64,
    until: Offset,
) -> io::Result<ReadEnd> {
    let mut position = after_first_batch.position.max(span.hint);
    // A batch starts at the hint, so after a jump the loop runs and replaces this offset.
    let mut next_offset = after_first_batch.next_offset;
    while position < span.len {
        let header = header_at(scanner, position)?;
        if position + header.size > max_position || header.last_offset >= until {
            return Ok(ReadEnd { position, next_offset: header.base_offset });
        }
        position += header.size;
        next_offset = header.last_offset + 1;
    }

    // After the last batch of the file, the next read starts at the next segment. Compaction may have left a gap before
    // that one.
    if position == span.len {
        next_offset = next_offset.max(span.end);
    }
    Ok(ReadEnd { position, next_offset })
}

/// Finds the byte range of the whole batches that a read gets from this segment, from the offset `from` on.
/// They end before the offset `read.until`. Only the first may exceed `read.max_bytes`, and only with
/// `read.at_least_one`.
///
/// Only the headers near both ends of the range are read. For example, all batches have 1,000 bytes, `from` is in the one
/// at byte 7,000, and the read may have 20,000 bytes. With `start` at 5,000 and `hint` at 25,000, the headers at 5,000 to
/// 7,000 and at 25,000 to 27,000 are read, and the range is `7_000..27_000`.
pub(super) fn locate(
    span: &SearchSpan<'_>,
    read: &ReadRange,
    from: Offset,
    mode: ReadMode,
) -> io::Result<SearchResult> {
    let mut scanner = HeaderScanner::new(span.file, span.len, mode);
    let Some((start_position, first_batch)) = find_first_batch(&mut scanner, span, from)? else {
        return Ok(SearchResult::AllBeforeOffset);
    };

    let first_batch_end = start_position + first_batch.size;
    let max_end_position = start_position.saturating_add(read.max_bytes as u64);
    let is_too_large = first_batch_end > max_end_position && !read.at_least_one;
    if first_batch.last_offset >= read.until || is_too_large {
        return Ok(SearchResult::NextBatchOutsideLimits);
    }

    // If the whole rest of the segment fits, no more headers have to be read.
    if read.until >= span.end && span.len <= max_end_position {
        return Ok(SearchResult::batches(start_position, span.len, span.end));
    }

    let after_first_batch = ReadEnd { position: first_batch_end, next_offset: first_batch.last_offset + 1 };
    let end = find_read_end(&mut scanner, span, after_first_batch, max_end_position, read.until)?;
    Ok(SearchResult::batches(start_position, end.position, end.next_offset))
}
