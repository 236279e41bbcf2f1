//! Finds the segments that are missing in a partition's folder, and fills their offsets when an operator gives them up.
//!
//! Every appended batch begins where the one before it ends. So if a closed segment's last batch ends before the next
//! segment begins, either files are missing or incomplete, or compaction has removed the batches. To tell the two apart,
//! compaction lists the offsets that it empties at the ends of segments in the file `cleaned`.
//!
//! A list that exists is complete: a broker that compacts without keeping one deletes every file whose name ends in
//! `cleaned`. Without a list, all gaps of a partition that may have been compacted count as compaction's.

use std::io;
use std::ops::Range;
use std::path::Path;

use lockgate_log::lost_batches::{aborted_producers, lost_batches};
use lockgate_log::store::{Offset, StoreError};

use super::batch::HeaderScanner;
use super::checkpoint::read_state;
use super::fs::{DataFile, FileSystem, ReadMode};
use super::index::{OffsetEntry, last_offset_entry};
use super::replace::{commit_swap, write_segments};
use super::segment::{INDEX_EXTENSION, LOG_EXTENSION, LocalSegment, MAX_SEGMENT_BYTES, base_of, file_path};
use super::small_file::{read_checksummed, write_checksummed};
use super::state::{CleanedOffsets, SegmentSwap};
use super::{StoreContext, unknown};

pub(super) const CLEANED_FILE: &str = "cleaned";

/// Reads the list. `None` if it is missing or damaged.
pub(super) fn read_cleaned(fs: &dyn FileSystem, folder: &Path) -> io::Result<Option<CleanedOffsets>> {
    match read_checksummed(fs, &folder.join(CLEANED_FILE)) {
        Ok(bytes) => Ok(bytes.and_then(|bytes| CleanedOffsets::decode(&bytes))),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes the list. The caller syncs the folder to make that durable.
pub(super) fn write_cleaned(fs: &dyn FileSystem, folder: &Path, cleaned: &CleanedOffsets) -> io::Result<()> {
    write_checksummed(fs, &folder.join(CLEANED_FILE), &cleaned.encode())
}

/// The offsets between the last batch of each segment and the next segment.
pub(super) fn gaps_after<'a>(
    fs: &dyn FileSystem,
    segments: impl IntoIterator<Item = &'a LocalSegment>,
) -> io::Result<Vec<Range<Offset>>> {
    let mut gaps = Vec::new();
    for segment in segments {
        if let Some(batches_end) = end_of_batches(fs, segment)?
            && batches_end < segment.end
        {
            gaps.push(batches_end..segment.end);
        }
    }
    Ok(gaps)
}

/// The offset after a segment's last batch. `None` if its end is damaged, which reads and the scrubber report.
fn end_of_batches(fs: &dyn FileSystem, segment: &LocalSegment) -> io::Result<Option<Offset>> {
    let file = fs.open(&file_path(segment.folder(), segment.base_offset, LOG_EXTENSION))?;

    // The index only saves time: it may be missing, damaged, or made for a longer file.
    let index = fs.open(&file_path(segment.folder(), segment.base_offset, INDEX_EXTENSION));
    if let Ok(Some(entry)) = index.and_then(|index| last_offset_entry(&*index))
        && u64::from(entry.position) < segment.len
        && let Some(end) = scan_to_end(&*file, segment, entry)?
    {
        return Ok(Some(end));
    }
    scan_to_end(&*file, segment, OffsetEntry { relative_offset: 0, position: 0 })
}

fn scan_to_end(file: &dyn DataFile, segment: &LocalSegment, start: OffsetEntry) -> io::Result<Option<Offset>> {
    let mut scanner = HeaderScanner::new(file, segment.len, ReadMode::Blocking);
    let mut position = u64::from(start.position);
    let mut end = segment.base_offset + i64::from(start.relative_offset);
    while position < segment.len {
        let Some(header) = scanner.header(position)?.filter(|header| header.base_offset >= end) else {
            return Ok(None);
        };
        position += header.size;
        end = header.last_offset + 1;
    }
    Ok(Some(end))
}

/// The parts of `gaps` that neither compaction nor the log start explains.
pub(super) fn unexplained(gaps: &[Range<Offset>], cleaned: &CleanedOffsets, log_start: Offset) -> Vec<Range<Offset>> {
    let mut missing = Vec::new();
    for gap in gaps {
        let mut start = gap.start.max(log_start);
        while let Some(emptied) = cleaned.0.iter().find(|emptied| emptied.contains(&start)) {
            start = emptied.end;
        }
        if start < gap.end {
            missing.push(start..gap.end);
        }
    }
    missing
}

/// Stores segments without records for these offsets, atomically.
pub(super) fn fill(shared: &StoreContext, folder: &Path, missing: &[Range<Offset>]) -> Result<(), StoreError> {
    let fs = &*shared.fs;
    let now_ms = shared.clock.now_ms();
    let failed = |error: io::Error| unknown(format_args!("filling the gaps in {}: {error}", folder.display()));
    let aborted = aborted_producers(read_state(fs, folder)?.entries.into_iter());

    // The segments are tiny, and the partition is offline without them.
    shared.space.make_room();
    let mut claim = shared.space.claim(0).map_err(failed)?;
    let mut swap = SegmentSwap::default();
    for gap in missing {
        let batches = lost_batches(gap.clone(), &aborted, now_ms).into_iter().map(|(_, batch)| Ok(batch));
        let segments = write_segments(fs, &mut claim, folder, gap, Box::new(batches), MAX_SEGMENT_BYTES)?;
        swap.new_base_offsets.extend(segments.iter().map(|segment| segment.base_offset));
    }

    // The missing segments may have left their index files.
    for name in fs.read_dir(folder).map_err(failed)? {
        if let Some(base_offset) = base_of(&name, INDEX_EXTENSION)
            && missing.iter().any(|gap| gap.contains(&base_offset))
        {
            swap.old_base_offsets.push(base_offset);
        }
    }
    commit_swap(shared, folder, &swap).map_err(failed)
}

/// Formats offsets like `100-199, 300-399`.
pub(super) fn list(ranges: &[Range<Offset>]) -> String {
    Vec::from_iter(ranges.iter().map(|range| format!("{}-{}", range.start, range.end - 1))).join(", ")
}
