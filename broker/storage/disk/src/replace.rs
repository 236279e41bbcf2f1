//! Replacing closed segments by compacted ones.
//!
//! The new segments are written beside the old ones. Then the `swap` file commits the replacement: after a crash,
//! recovery completes it if that file exists, and removes the new segments otherwise.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use lockgate_log::descriptors::retry_while_exhausted;
use lockgate_log::store::{Offset, StoreError};

use super::batch::{StoredBatchHeader, crc_matches};
use super::fs::{DataFile, FileSystem};
use super::index::{EncodedIndex, SegmentIndex};
use super::missing::{gaps_after, read_cleaned, write_cleaned};
use super::partition::{LocalPartition, write_error};
use super::segment::{
    INDEX_EXTENSION, LOG_EXTENSION, LocalSegment, MAX_SEGMENT_BYTES, TIME_INDEX_EXTENSION, file_path,
};
use super::small_file::write_checksummed;
use super::space::{BLOCK_BYTES, SpaceClaim, WritePurpose, segment_file_bytes};
use super::state::{CleanedOffsets, SegmentSwap};
use super::trim::remove_if_exists;
use super::{StoreContext, rejected, unknown};

pub(super) const SWAP_FILE: &str = "swap";
/// The extension that the files of new segments have until the replacement is committed.
const CLEANED_EXTENSION: &str = "cleaned";

pub(super) type Batches = Box<dyn Iterator<Item = Result<Bytes, StoreError>> + Send>;

impl LocalPartition {
    /// Replaces the closed segments that span exactly `offsets` by new segments with `batches`. Space for `bytes` of them is
    /// claimed before the first is written.
    pub(super) fn replace_blocking(
        &self,
        offsets: Range<Offset>,
        bytes: u64,
        batches: Batches,
    ) -> Result<(), StoreError> {
        let _structure = self.entry.structure_lock.lock();
        self.check_usable()?;
        let old_segments = self.segments_spanning(&offsets)?;

        // The checkpoint, where recovery starts, is a byte position. So it must not stay in a segment that is replaced.
        self.advance_checkpoint_locked()?;
        let new_segments = match self.write_replacement(&offsets, bytes, batches) {
            Ok(segments) => segments,
            Err(error) => {
                remove_cleaned(&*self.shared.fs, self.folder());
                return Err(error);
            }
        };

        let swap = SegmentSwap {
            old_base_offsets: old_segments.iter().map(|segment| segment.base_offset).collect(),
            new_base_offsets: new_segments.iter().map(|segment| segment.base_offset).collect(),
        };
        // Reads must not open segment files until the view matches the files again.
        let files = self.segment_files_lock.write();
        if let Err(error) = commit_swap(&self.shared, self.folder(), &swap) {
            // The `swap` file may or may not be durable. So the partition refuses changes until it is reopened and recovered.
            let text = format!("replacing segments in {}: {error}", self.folder().display());
            self.fail(&text);
            return Err(unknown(text));
        }

        let mut view = self.view.write();
        let first_index = view.closed_segments.partition_point(|segment| segment.base_offset < offsets.start);
        let old_indexes = first_index..first_index + old_segments.len();
        view.closed_segments.splice(old_indexes, new_segments.into_iter().map(Arc::new));
        drop(view);
        drop(files);

        for segment in old_segments {
            segment.close_files(&self.shared.segment_cache);
        }
        Ok(())
    }

    /// The closed segments within `offsets`. Fails unless they span exactly that range.
    fn segments_spanning(&self, offsets: &Range<Offset>) -> Result<Vec<Arc<LocalSegment>>, StoreError> {
        let old_segments: Vec<_> = {
            let view = self.view.read();
            view.closed_segments
                .iter()
                .filter(|segment| segment.base_offset >= offsets.start && segment.end <= offsets.end)
                .cloned()
                .collect()
        };
        let matches_bounds = old_segments.first().is_some_and(|first| first.base_offset == offsets.start)
            && old_segments.last().is_some_and(|last| last.end == offsets.end);
        if !matches_bounds {
            return Err(rejected(format_args!("{offsets:?} does not match the bounds of closed segments")));
        }
        Ok(old_segments)
    }

    /// Writes the new segments beside the old ones, durably, and lists the offsets that they leave empty at their ends.
    fn write_replacement(
        &self,
        offsets: &Range<Offset>,
        bytes: u64,
        batches: Batches,
    ) -> Result<Vec<LocalSegment>, StoreError> {
        let max_segment_bytes = self.writer.lock().options.segment_bytes.min(MAX_SEGMENT_BYTES);
        let claim = self.shared.space.claim(segment_file_bytes(bytes));
        let mut claim = claim.map_err(|error| write_error("compaction", self.folder(), &error))?;
        let written = write_segments(&*self.shared.fs, &mut claim, self.folder(), offsets, batches, max_segment_bytes)?;

        let mut segments = Vec::new();
        let mut emptied = Vec::new();
        for (number, replacement) in written.iter().enumerate() {
            // Each segment ends at the base of the next, and the last one at the end of the replaced range.
            let end = written.get(number + 1).map_or(offsets.end, |next| next.base_offset);
            if replacement.batches_end < end {
                emptied.push(replacement.batches_end..end);
            }

            let segment =
                LocalSegment::closed(self.folder(), end, replacement.len, Arc::new(replacement.index.clone()));
            // The index files are written already.
            segment.drop_index_from_memory();
            segments.push(segment);
        }

        if !emptied.is_empty() {
            self.list_cleaned(emptied)
                .map_err(|error| write_error("listing cleaned offsets", self.folder(), &error))?;
        }
        Ok(segments)
    }

    /// Adds offsets to the `cleaned` file. It keeps those of the present segments, because the replacement may still fail.
    fn list_cleaned(&self, emptied: Vec<Range<Offset>>) -> io::Result<()> {
        let fs = &*self.shared.fs;
        let segments = self.view.read().closed_segments.clone();
        let mut ranges = match read_cleaned(fs, self.folder())? {
            Some(cleaned) => cleaned.0,
            None => gaps_after(fs, segments.iter().map(Arc::as_ref))?,
        };
        ranges.retain(|range| segments.binary_search_by_key(&range.end, |segment| segment.end).is_ok());

        // Of the ranges with the same end, the longest includes the others.
        ranges.extend(emptied);
        ranges.sort_unstable_by_key(|range| (range.end, range.start));
        ranges.dedup_by_key(|range| range.end);
        let cleaned = CleanedOffsets(ranges);
        self.shared.space.write(WritePurpose::Internal, BLOCK_BYTES, || write_cleaned(fs, self.folder(), &cleaned))
    }
}

/// Commits a replacement by writing the `swap` file, and then carries it out.
pub(super) fn commit_swap(shared: &StoreContext, folder: &Path, swap: &SegmentSwap) -> io::Result<()> {
    let fs = &*shared.fs;
    // The names of the new segments have to be durable before the `swap` file refers to them.
    retry_while_exhausted(|| fs.sync_dir(folder))?;
    let write = || write_checksummed(fs, &folder.join(SWAP_FILE), &swap.encode());
    shared.space.write(WritePurpose::Essential, BLOCK_BYTES, write)?;
    retry_while_exhausted(|| fs.sync_dir(folder))?;
    finish_swap(shared, folder, swap)
}

/// Writes new segments for `offsets` durably, under the names that they have until a swap commits them.
pub(super) fn write_segments(
    fs: &dyn FileSystem,
    claim: &mut SpaceClaim<'_>,
    folder: &Path,
    offsets: &Range<Offset>,
    batches: Batches,
    max_segment_bytes: u64,
) -> Result<Vec<ReplacementSegment>, StoreError> {
    let io_error = |error: io::Error| write_error("writing replaced segments", folder, &error);

    let mut replacements = Vec::new();
    let mut current = ReplacementSegment::start(fs, claim, folder, offsets.start).map_err(io_error)?;
    for batch in batches {
        let batch = batch?;
        let next_offset = current.batches_end;
        let Some(header) = valid_header(&batch, next_offset..offsets.end) else {
            return Err(rejected(format_args!(
                "a batch for {offsets:?} is damaged or out of order, after {next_offset}"
            )));
        };

        if !current.has_room_for(&header, max_segment_bytes) {
            replacements.push(current);
            current = ReplacementSegment::start(fs, claim, folder, header.base_offset).map_err(io_error)?;
        }
        current.append(claim, &header, &batch).map_err(io_error)?;
    }
    replacements.push(current);

    for replacement in &replacements {
        replacement.finish(fs, claim, folder).map_err(io_error)?;
    }
    Ok(replacements)
}

/// Parses a batch's header. Returns `None` if the batch is damaged, or has offsets outside of `allowed_offsets`.
fn valid_header(batch: &[u8], allowed_offsets: Range<Offset>) -> Option<StoredBatchHeader> {
    let header = StoredBatchHeader::parse(batch)?;
    let is_intact = header.size == batch.len() as u64 && crc_matches(batch);
    let is_in_range = header.base_offset >= allowed_offsets.start && header.last_offset < allowed_offsets.end;
    if is_intact && is_in_range { Some(header) } else { None }
}

pub(super) struct ReplacementSegment {
    pub(super) base_offset: Offset,
    /// The offset after the last batch.
    batches_end: Offset,
    file: Arc<dyn DataFile>,
    len: u64,
    index: SegmentIndex,
}

impl ReplacementSegment {
    fn start(fs: &dyn FileSystem, claim: &mut SpaceClaim<'_>, folder: &Path, base_offset: Offset) -> io::Result<Self> {
        let path = file_path(folder, base_offset, LOG_EXTENSION).with_added_extension(CLEANED_EXTENSION);
        let file = claim.write(0, || fs.create(&path))?;
        Ok(Self { base_offset, batches_end: base_offset, file, len: 0, index: SegmentIndex::new(base_offset) })
    }

    /// Whether the batch still fits into this segment. An empty segment takes any batch.
    fn has_room_for(&self, header: &StoredBatchHeader, max_bytes: u64) -> bool {
        let fits_file = self.len + header.size <= max_bytes;
        // The index stores offsets relative to the segment's base, in 32 bits.
        let fits_index = header.last_offset - self.base_offset <= i64::from(i32::MAX);
        self.len == 0 || (fits_file && fits_index)
    }

    fn append(&mut self, claim: &mut SpaceClaim<'_>, header: &StoredBatchHeader, batch: &[u8]) -> io::Result<()> {
        claim.write(header.size, || self.file.write_bytes_at(self.len, batch))?;
        self.index.add(header, self.len);
        self.len += header.size;
        self.batches_end = header.last_offset + 1;
        Ok(())
    }

    /// Syncs the segment's file, and writes its index files.
    fn finish(&self, fs: &dyn FileSystem, claim: &mut SpaceClaim<'_>, folder: &Path) -> io::Result<()> {
        self.file.sync_data()?;
        let EncodedIndex { offsets, times } = self.index.encode();
        for (extension, bytes) in [(INDEX_EXTENSION, offsets), (TIME_INDEX_EXTENSION, times)] {
            let path = file_path(folder, self.base_offset, extension).with_added_extension(CLEANED_EXTENSION);
            claim.write(bytes.len() as u64, || {
                let file = fs.create(&path)?;
                file.write_bytes_at(0, &bytes)?;
                file.sync_data()
            })?;
        }
        Ok(())
    }
}

/// Completes a committed replacement. Steps that were done before a crash are skipped.
pub(super) fn finish_swap(shared: &StoreContext, folder: &Path, swap: &SegmentSwap) -> io::Result<()> {
    let fs = &*shared.fs;
    for base_offset in &swap.old_base_offsets {
        for extension in [LOG_EXTENSION, INDEX_EXTENSION, TIME_INDEX_EXTENSION] {
            // A new segment with the same base takes over this file name by the rename below. After a crash, that
            // rename may be done already, and removing the file would delete the new segment.
            let is_replaced_by_rename = extension == LOG_EXTENSION && swap.new_base_offsets.contains(base_offset);
            if !is_replaced_by_rename {
                remove_if_exists(fs, &file_path(folder, *base_offset, extension))?;
            }
        }
    }

    for base_offset in &swap.new_base_offsets {
        for extension in [LOG_EXTENSION, INDEX_EXTENSION, TIME_INDEX_EXTENSION] {
            let path = file_path(folder, *base_offset, extension);
            let rename = || fs.rename(&path.with_added_extension(CLEANED_EXTENSION), &path);
            match shared.space.write(WritePurpose::Essential, 0, rename) {
                Ok(()) => {}
                // Missing files were renamed by an earlier attempt.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
    }

    fs.sync_dir(folder)?;
    fs.remove_file(&folder.join(SWAP_FILE))?;
    fs.sync_dir(folder)
}

/// Removes the new segments of a replacement that was not committed.
pub(super) fn remove_cleaned(fs: &dyn FileSystem, folder: &Path) {
    let names = fs.read_dir(folder).unwrap_or_default();
    for name in names.iter().filter(|name| Path::new(name).extension().is_some_and(|end| end == CLEANED_EXTENSION)) {
        // An error is ignored: the file only takes space, and the next opening tries again.
        _ = fs.remove_file(&folder.join(name));
    }
}
