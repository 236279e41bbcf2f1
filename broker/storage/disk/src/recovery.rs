//! Recovery of a partition when it is opened: completes a compaction that was replacing segments, checks the log after
//! the checkpoint, and cuts incomplete batches at its end.
//!
//! Bytes that are cut off the log are kept in `.cut` files for investigation.
//!
//! How much is done depends on the [`FileTrust`]:
//!
//! | trust | last MiB before the checkpoint | invalid bytes after it | scanned files |
//! | --- | --- | --- | --- |
//! | `Clean` | is not verified | are an error | are only read |
//! | `Synced` | is verified | are cut | are synced if they were cut |
//! | `Unsynced` | is verified | are cut | are synced |
//! | `Nothing` | is verified | are cut | get their batches written again, and are synced |
//!
//! [Preallocated](super::preallocation) zeros are not invalid bytes. They are always cut, without a copy.
//!
//! Invariant: the recovered log is durable before it is returned.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Buf;
use lockgate_log::store::{Offset, StoreError};
use lockgate_log::was_compacted;

use super::batch::{BatchScanner, HeaderScanner};
use super::checkpoint::read_state;
use super::closing::ACTIVE_INDEX_FILE;
use super::fs::{DataFile, FileSystem, ReadMode, read_exact_at};
use super::index::SegmentIndex;
use super::missing::{gaps_after, read_cleaned, unexplained, write_cleaned};
use super::partition::{ActiveSegment, CheckpointStatus, IndexedPart, RecoveredLog};
use super::replace::{SWAP_FILE, finish_swap, remove_cleaned};
use super::segment::{LOG_EXTENSION, LocalSegment, base_of, damage_error, extend_index, file_path};
use super::small_file::read_checksummed;
use super::space::{BLOCK_BYTES, VolumeSpace, WritePurpose};
use super::state::{CleanedOffsets, LogPosition, PartitionState, SegmentSwap};
use super::trim::remove_segment;
use super::{StoreContext, unknown};

/// After an unclean stop, only this much of the log before the checkpoint is checked (bytes). Damage by a crash is near
/// the end, and reading everything would delay the start by minutes.
const VERIFIED_BYTES_BELOW_CHECKPOINT: u64 = 1 << 20;
const MAX_CUT_FILES: usize = 8;
const MAX_ACTIVE_INDEX_BYTES: usize = 128 << 20;
const COPY_PIECE_BYTES: u64 = 1 << 20;

/// How far the files of a partition can be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileTrust {
    /// After a clean stop, everything is durable and complete, also after the checkpoint.
    Clean,
    /// The stop was not clean, but the whole volume was synced since.
    Synced,
    /// This process had the partition open before, and may have left unsynced bytes.
    Unsynced,
    /// A flush failed, so the page cache may contain bytes that never reach the disk.
    Nothing,
}

impl FileTrust {
    /// Whether the files may have changes that are only in the page cache.
    fn needs_sync(self) -> bool {
        matches!(self, Self::Unsynced | Self::Nothing)
    }
}

struct PartitionRecovery<'a> {
    fs: &'a dyn FileSystem,
    space: &'a VolumeSpace,
    folder: &'a Path,
    trust: FileTrust,
    state: PartitionState,
    has_changed_folder: bool,
}

/// The complete batches of one segment.
struct ScannedSegment {
    index: SegmentIndex,
    /// The offset after the last complete batch.
    end: Offset,
    /// The size of the complete batches (bytes).
    len: u64,
    file: Arc<dyn DataFile>,
}

/// The segments that recovery has accepted so far.
struct ScannedLog {
    closed_segments: Vec<Arc<LocalSegment>>,
    last: ScannedSegment,
}

impl ScannedLog {
    /// Closes the last segment at the base of `next`, which becomes the last one.
    fn push(&mut self, folder: &Path, next: ScannedSegment) {
        let end = next.index.base_offset();
        let previous = std::mem::replace(&mut self.last, next);
        self.closed_segments.push(Arc::new(LocalSegment::closed(folder, end, previous.len, Arc::new(previous.index))));
    }
}

/// An index of the first `indexed_bytes` of a segment.
struct PartialIndex {
    index: SegmentIndex,
    indexed_bytes: u64,
}

pub(super) struct Recovery {
    pub(super) log: RecoveredLog,
    pub(super) state: PartitionState,
    /// The offsets whose segments are missing. If there are any, the log must not be used.
    pub(super) missing_offsets: Vec<Range<Offset>>,
}

/// Recovers the partition in `folder`. `is_compacted` says whether its topic is compacted now.
pub(super) fn recover(
    shared: &StoreContext,
    folder: &Path,
    trust: FileTrust,
    is_compacted: bool,
) -> Result<Recovery, StoreError> {
    let fs = &*shared.fs;
    complete_swap(shared, folder)?;
    let state = read_state(fs, folder)?;
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            StoreError::Corrupt(format!("{}: {error}", folder.display()).into())
        }
        _ => unknown(format_args!("opening {}: {error}", folder.display())),
    };

    let mut recovery = PartitionRecovery { fs, space: &shared.space, folder, trust, state, has_changed_folder: false };
    let log = recovery.run().map_err(failed)?;
    let missing = recovery.find_missing(&log, is_compacted).map_err(failed)?;
    Ok(Recovery { log, state: recovery.state, missing_offsets: missing })
}

/// Compaction writes new segments beside the old ones, and commits them with a `swap` file. This puts them in place if
/// that file exists, and removes them otherwise.
fn complete_swap(shared: &StoreContext, folder: &Path) -> Result<(), StoreError> {
    let fs = &*shared.fs;
    let path = folder.join(SWAP_FILE);
    let io_error = |error: io::Error| unknown(format_args!("{}: {error}", path.display()));
    let corrupt_error =
        |reason: &str| StoreError::Corrupt(format!("{}: {reason}; set the partition aside", path.display()).into());

    match read_checksummed(fs, &path) {
        Ok(Some(bytes)) => {
            let swap = SegmentSwap::decode(&bytes).ok_or_else(|| corrupt_error("unknown layout"))?;
            finish_swap(shared, folder, &swap).map_err(io_error)
        }
        Ok(None) => {
            remove_cleaned(fs, folder);
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(corrupt_error(&error.to_string())),
        Err(error) => Err(io_error(error)),
    }
}

impl PartitionRecovery<'_> {
    fn run(&mut self) -> io::Result<RecoveredLog> {
        let names = self.fs.read_dir(self.folder)?;
        let mut bases = Self::bases(&names);
        self.remove_trimmed_segments(&mut bases);
        self.remove_temporary_files(&names)?;
        self.remove_old_cuts(names);

        let checkpoint = self.state.checkpoint;
        let Some(checkpoint_segment) = bases.iter().position(|base_offset| *base_offset == checkpoint.base_offset)
        else {
            return Err(damage_error(format_args!(
                "segment {}, which has the checkpoint, is missing",
                checkpoint.base_offset
            )));
        };

        // The segments before the one with the checkpoint need no scan. Each ends where the next begins.
        let mut closed_segments = Vec::new();
        for pair in bases[..=checkpoint_segment].windows(2) {
            let base_offset = pair[0];
            let end = pair[1];
            closed_segments.push(Arc::new(LocalSegment::load(self.fs, self.folder, base_offset, end)?));
        }

        let (last, indexed) = self.scan_from_checkpoint()?;
        let mut log = ScannedLog { closed_segments, last };
        self.scan_later_segments(&mut log, &bases[checkpoint_segment + 1..])?;
        if log.last.end < self.state.log_start {
            self.continue_at_log_start(&mut log)?;
        }
        self.finish(log, indexed)
    }

    /// Returns the offsets whose segments are [missing](super::missing).
    fn find_missing(&self, log: &RecoveredLog, is_compacted: bool) -> io::Result<Vec<Range<Offset>>> {
        let mut missing = Vec::new();
        let first_base = log.closed_segments.first().map_or(log.active.base_offset, |segment| segment.base_offset);
        if log.log_start < first_base {
            missing.push(log.log_start..first_base);
        }
        if log.closed_segments.is_empty() {
            return Ok(missing);
        }

        let gaps = gaps_after(self.fs, log.closed_segments.iter().map(Arc::as_ref))?;
        let cleaned = match read_cleaned(self.fs, self.folder)? {
            Some(cleaned) => cleaned,
            None => self.begin_cleaned_list(&gaps, is_compacted),
        };
        missing.extend(unexplained(&gaps, &cleaned, log.log_start));
        Ok(missing)
    }

    /// Stores the list of cleaned offsets for a partition that has none.
    fn begin_cleaned_list(&self, gaps: &[Range<Offset>], is_compacted: bool) -> CleanedOffsets {
        let may_have_cleaned_offsets = is_compacted || was_compacted(&self.state.entries);
        let cleaned = CleanedOffsets(if may_have_cleaned_offsets { gaps.to_vec() } else { Vec::new() });

        // An error is ignored, so that a partition opens on a full volume. The next opening tries again.
        _ = self.space.write(WritePurpose::Internal, BLOCK_BYTES, || write_cleaned(self.fs, self.folder, &cleaned));
        cleaned
    }

    /// Adds segments to `log` for as long as each begins where the log ends. The others are *set aside* as `.cut` files.
    ///
    /// For example, with the later bases 100 and 200: if a crash has left segment 100 only its offsets below 180, it is
    /// the last one, and segment 200 is set aside.
    fn scan_later_segments(&mut self, log: &mut ScannedLog, later_bases: &[Offset]) -> io::Result<()> {
        let mut later_bases = later_bases.iter().peekable();
        while let Some(&base_offset) = later_bases.next_if(|base_offset| **base_offset == log.last.end) {
            let start = LogPosition { offset: base_offset, base_offset, position: 0 };
            let next_segment = self.scan(start, SegmentIndex::new(base_offset))?;
            log.push(self.folder, next_segment);
        }

        // The remaining segments do not continue the log.
        for base_offset in later_bases {
            self.set_segment_aside(*base_offset)?;
        }
        Ok(())
    }

    /// The base offsets of the segments among these file names, oldest first.
    fn bases(names: &[String]) -> Vec<Offset> {
        let mut bases: Vec<_> = names.iter().filter_map(|name| base_of(name, LOG_EXTENSION)).collect();
        bases.sort_unstable();
        bases
    }

    /// Deletes the segments that an interrupted deletion has left below the log start, and removes them from `bases`.
    fn remove_trimmed_segments(&self, bases: &mut Vec<Offset>) {
        // A segment ends at the base of the next one. The segment with the checkpoint always stays.
        let ends = bases.iter().skip(1);
        let trimmed_count = bases
            .iter()
            .zip(ends)
            .take_while(|&(&base_offset, &end)| {
                end <= self.state.log_start && base_offset != self.state.checkpoint.base_offset
            })
            .count();
        for base_offset in bases.drain(..trimmed_count) {
            remove_segment(self.fs, self.folder, base_offset);
        }
    }

    fn remove_temporary_files(&self, names: &[String]) -> io::Result<()> {
        for name in names.iter().filter(|name| name.ends_with(".tmp")) {
            self.fs.remove_file(&self.folder.join(name))?;
        }
        Ok(())
    }

    fn remove_old_cuts(&self, names: Vec<String>) {
        let mut cuts: Vec<_> = names.into_iter().filter(|name| name.ends_with(".cut")).collect();
        cuts.sort_unstable();
        let surplus = cuts.len().saturating_sub(MAX_CUT_FILES);
        for name in &cuts[..surplus] {
            // An error is ignored: a surplus file only takes space, and the next opening tries again.
            _ = self.fs.remove_file(&self.folder.join(name));
        }
    }

    /// Opens a segment's file. Unless the stop was clean, it drops the cached pages from `position` on, so that the
    /// scan sees what the disk really has.
    fn open(&self, base_offset: Offset, position: u64) -> io::Result<Arc<dyn DataFile>> {
        let file = self.fs.open(&file_path(self.folder, base_offset, LOG_EXTENSION))?;
        if self.trust.needs_sync() {
            file.sync_data()?;
        }
        if self.trust != FileTrust::Clean {
            file.drop_cache(position)?;
        }
        Ok(file)
    }

    /// Scans the segment with the checkpoint. Damage before the checkpoint is an error; after it, incomplete batches
    /// are cut. It also returns the part of that segment which the `active-index` file covers.
    fn scan_from_checkpoint(&mut self) -> io::Result<(ScannedSegment, IndexedPart)> {
        let checkpoint = self.state.checkpoint;
        let file = self.open(checkpoint.base_offset, checkpoint.position)?;
        let len = file.size()?;
        if len < checkpoint.position {
            return Err(damage_error(format_args!(
                "segment {} has {len} bytes, though {} were durable",
                checkpoint.base_offset, checkpoint.position
            )));
        }

        // Start with the stored index, if there is one, and index the rest up to the checkpoint.
        let PartialIndex { mut index, indexed_bytes } = self
            .active_index(checkpoint.base_offset, checkpoint.position)
            .unwrap_or_else(|| PartialIndex { index: SegmentIndex::new(checkpoint.base_offset), indexed_bytes: 0 });
        extend_index(&mut index, &*file, indexed_bytes, checkpoint.position)?;

        let is_clean = self.trust == FileTrust::Clean;
        if !is_clean {
            self.check_below(checkpoint, &*file, &index)?;
        }

        let segment = if is_clean && len == checkpoint.position {
            ScannedSegment { index, end: checkpoint.offset, len, file }
        } else {
            self.scan(checkpoint, index)?
        };
        Ok((segment, IndexedPart { base_offset: checkpoint.base_offset, bytes: indexed_bytes }))
    }

    /// Verifies the last batches before the checkpoint, starting at an index entry.
    fn check_below(&self, checkpoint: LogPosition, file: &dyn DataFile, index: &SegmentIndex) -> io::Result<()> {
        let wanted_start = checkpoint.position.saturating_sub(VERIFIED_BYTES_BELOW_CHECKPOINT);
        let start_entry = index.floor(|entry| u64::from(entry.position) <= wanted_start);

        let mut scanner = BatchScanner::new(file, checkpoint.position);
        let mut position = start_entry.map_or(0, |entry| u64::from(entry.position));
        while position < checkpoint.position {
            let Some((header, _)) = scanner.batch(position)? else {
                return Err(damage_error(format_args!(
                    "segment {} is damaged at byte {position}, below the checkpoint at {}",
                    checkpoint.base_offset, checkpoint.position
                )));
            };
            position += header.size;
        }
        Ok(())
    }

    /// Keeps consecutive complete batches from `start` on, and cuts the rest of the segment. `index` covers the part
    /// before `start`.
    fn scan(&mut self, start: LogPosition, mut index: SegmentIndex) -> io::Result<ScannedSegment> {
        let base_offset = start.base_offset;
        let file = self.open(base_offset, start.position)?;
        let file_len = file.size()?;

        let mut position = start.position;
        let mut end_offset = start.offset;
        let mut scanner = BatchScanner::new(&*file, file_len);
        // The scanner returns `None` at the end of the file, and at an incomplete or damaged batch.
        while let Some((header, bytes)) = scanner.batch(position)? {
            if header.base_offset != end_offset {
                break;
            }
            if self.trust == FileTrust::Nothing {
                // Writing the same bytes again marks their pages as dirty, so that the sync below writes them to the
                // disk.
                self.space.write(WritePurpose::Essential, 0, || file.write_bytes_at(position, bytes))?;
            }
            index.add(&header, position);
            position += header.size;
            end_offset = header.last_offset + 1;
        }

        if position < file_len {
            self.cut_tail(&*file, base_offset, end_offset, position..file_len)?;
        } else if self.trust.needs_sync() {
            file.sync_data()?;
        }
        Ok(ScannedSegment { index, end: end_offset, len: position, file })
    }

    /// Durably cuts the invalid bytes `tail` off the segment at `base_offset`, which then ends at the offset `end`.
    fn cut_tail(&mut self, file: &dyn DataFile, base_offset: Offset, end: Offset, tail: Range<u64>) -> io::Result<()> {
        let position = tail.start;

        // Preallocated zeros are no damage even after a clean stop: the partition may be restored from a snapshot.
        let is_preallocated = self.fs.preallocation().is_unused_rest(file, tail.clone())?;
        if !is_preallocated {
            if self.trust == FileTrust::Clean {
                return Err(damage_error(format_args!(
                    "segment {base_offset} is damaged at byte {position}, though it was intact at the last clean stop"
                )));
            }
            self.save_cut_tail(file, base_offset, end, tail);
        }

        file.set_len(position)?;
        self.has_changed_folder = true;
        file.sync_data()
    }

    /// Copies the bytes `tail` of a segment to a `.cut` file, whose name has the segment's `base_offset` and new `end` offset.
    /// A failure is only logged, because recovery does not need the copy.
    fn save_cut_tail(&self, file: &dyn DataFile, base_offset: Offset, end: Offset, tail: Range<u64>) {
        let path = file_path(self.folder, base_offset, &format!("{end:020}.cut"));
        tracing::warn!(
            segment = %file_path(self.folder, base_offset, LOG_EXTENSION).display(),
            end,
            bytes = tail.end - tail.start,
            kept = %path.display(),
            "incomplete end of the log cut"
        );

        let copy = || self.copy_tail(file, tail.clone(), &path);
        if let Err(error) = self.space.write(WritePurpose::Maintenance, tail.end - tail.start, copy) {
            tracing::warn!(kept = %path.display(), %error, "cut end of the log not kept");
            // A part of the copy may have taken the last free space.
            _ = self.fs.remove_file(&path);
        }
    }

    fn copy_tail(&self, file: &dyn DataFile, tail: Range<u64>, to: &Path) -> io::Result<()> {
        let cut_file = self.fs.create(to)?;
        let mut buffer = vec![0; (tail.end - tail.start).min(COPY_PIECE_BYTES) as usize];

        let mut position = tail.start;
        while position < tail.end {
            let piece_len = (tail.end - position).min(COPY_PIECE_BYTES);
            let piece = &mut buffer[..piece_len as usize];
            read_exact_at(file, position, piece)?;
            cut_file.write_bytes_at(position - tail.start, piece)?;
            position += piece_len;
        }
        cut_file.sync_data()
    }

    /// Takes a segment out of the log: renames it to a `.cut` file, or deletes it if it is empty.
    fn set_segment_aside(&mut self, base_offset: Offset) -> io::Result<()> {
        let path = file_path(self.folder, base_offset, LOG_EXTENSION);
        let empty = self.fs.open(&path)?.size()? == 0;
        tracing::warn!(segment = %path.display(), empty, "segment after the end of the log cut");
        self.has_changed_folder = true;
        if empty {
            return self.fs.remove_file(&path);
        }
        self.space
            .write(WritePurpose::Essential, 0, || self.fs.rename(&path, &file_path(self.folder, base_offset, "cut")))
    }

    /// Reads the index of the active segment that the last clean stop has stored. Returns `None` if it is missing or
    /// damaged, belongs to another segment, or reaches beyond the checkpoint.
    fn active_index(&self, base_offset: Offset, checkpoint_position: u64) -> Option<PartialIndex> {
        let Ok(Some(bytes)) = read_checksummed(self.fs, &self.folder.join(ACTIVE_INDEX_FILE)) else { return None };
        let mut rest = &bytes[..];
        let stored_base = rest.try_get_i64().ok()?;
        let indexed_bytes = rest.try_get_u64().ok()?;
        let offsets_len = rest.try_get_u64().ok()? as usize;
        if stored_base != base_offset || indexed_bytes > checkpoint_position || bytes.len() > MAX_ACTIVE_INDEX_BYTES {
            return None;
        }

        let (offsets, times) = rest.split_at_checked(offsets_len)?;
        let index = SegmentIndex::decode(base_offset, offsets, times, indexed_bytes)?;
        Some(PartialIndex { index, indexed_bytes })
    }

    /// Adds an empty segment at the log start, for a log whose recovered end is below it.
    fn continue_at_log_start(&mut self, log: &mut ScannedLog) -> io::Result<()> {
        let log_start = self.state.log_start;
        let path = file_path(self.folder, log_start, LOG_EXTENSION);
        let file = self.space.write(WritePurpose::Essential, 0, || self.fs.create(&path))?;
        log.push(self.folder, ScannedSegment { index: SegmentIndex::new(log_start), end: log_start, len: 0, file });
        self.has_changed_folder = true;
        Ok(())
    }

    /// Syncs the folder if necessary, and makes the last segment the active one.
    fn finish(&self, log: ScannedLog, indexed: IndexedPart) -> io::Result<RecoveredLog> {
        if self.has_changed_folder || self.trust.needs_sync() {
            self.fs.sync_dir(self.folder)?;
        }

        let ScannedSegment { index, end, len, file } = log.last;
        let active = ActiveSegment::new(file, len, index);
        let PartitionState { log_start, checkpoint, state_end, .. } = self.state;
        let checkpoint_status = CheckpointStatus { checkpoint, state_end, is_state_file_durable: true, indexed };
        Ok(RecoveredLog { log_start, end, closed_segments: log.closed_segments, active, checkpoint_status })
    }
}

/// Time of the first append to the active segment, estimated by the timestamp of its first batch.
/// Returns `None` if the segment is empty or cannot be read.
pub(super) fn first_append_ms(active: &ActiveSegment, now_ms: i64) -> Option<i64> {
    let mut scanner = HeaderScanner::new(&*active.file, active.len, ReadMode::Blocking);
    let Ok(Some(header)) = scanner.header(0) else { return None };
    let is_plausible = (0..=now_ms).contains(&header.max_timestamp);
    Some(if is_plausible { header.max_timestamp } else { now_ms })
}
