//! Checkpoints, trims and the clean close of a partition.
//!
//! The *checkpoint* is the position in the `state` file up to which the log is known to be durable. Recovery scans from
//! there. The same file has the log start offset, and the state entries that the layer above stores, such as its
//! producers' state. A *trim* advances the log start offset, and deletes the segments below it.
//!
//! Each update of that file moves the checkpoint to the [synced end](crate::partition).
//!
//! Everything here blocks, and holds the lock [`PartitionEntry::structure`](crate::PartitionEntry::structure).

use std::io;
use std::path::Path;
use std::sync::Arc;

use lockgate_log::descriptors::are_exhausted;
use lockgate_log::store::{Offset, StateEntry, StoreError};

use super::fs::FileSystem;
use super::index::EncodedIndex;
use super::missing::{gaps_after, read_cleaned, write_cleaned};
use super::partition::{IndexedPart, LocalPartition, write_error};
use super::preallocation::cut_zeros;
use super::segment::{INDEX_EXTENSION, LOG_EXTENSION, TIME_INDEX_EXTENSION, file_path};
use super::space::{BLOCK_BYTES, WritePurpose};
use super::state::{CleanedOffsets, LogPosition, PartitionState, read_checksummed, replace_file, write_checksummed};
use super::{rejected, unknown};

pub(super) const STATE_FILE: &str = "state";
/// The indexes of the active segment at the last clean stop, with its base offset and the bytes that they cover.
pub(super) const ACTIVE_INDEX_FILE: &str = "active-index";
/// At a clean stop, up to this many bytes at the end of a log may lie beyond the stored index and checkpoint. Scanning
/// them at the next start takes no longer than writing those files now.
const MAX_LEFT_FOR_START: u64 = 128 << 10;

/// Reads the `state` file, which exists since the partition was created.
pub(super) fn read_state(fs: &dyn FileSystem, folder: &Path) -> Result<PartitionState, StoreError> {
    let path = folder.join(STATE_FILE);
    let damaged = |reason: String| {
        StoreError::Corrupt(format!("{}: {reason}; restore the file or set the partition aside", path.display()).into())
    };
    match read_checksummed(fs, &path) {
        Ok(Some(bytes)) => PartitionState::decode(&bytes).ok_or_else(|| damaged("unknown layout".into())),
        Ok(None) => Err(damaged("the file is missing".into())),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(damaged(error.to_string())),
        // Too many files are open, so the file itself may be fine.
        Err(error) if are_exhausted(&error) => Err(rejected(format_args!("{}: {error}", path.display()))),
        Err(error) => Err(unknown(format_args!("{}: {error}", path.display()))),
    }
}

impl LocalPartition {
    /// Writes missing index files, and moves the stored checkpoint to the synced end of the log.
    pub(super) fn advance_checkpoint(&self) -> Result<(), StoreError> {
        self.update_state(|_| {})
    }

    /// Like [`Self::advance_checkpoint`], for a caller that holds the `structure` lock.
    pub(super) fn advance_checkpoint_locked(&self) -> Result<(), StoreError> {
        self.update_state_locked(WritePurpose::Internal, |_| {})
    }

    /// Writes the `state` file with the latest checkpoint and the changes by `change`.
    pub(super) fn update_state(&self, change: impl FnOnce(&mut PartitionState)) -> Result<(), StoreError> {
        let _structure = self.entry.structure.lock();
        self.update_state_locked(WritePurpose::Internal, change)
    }

    /// Like [`Self::update_state`], for a caller that holds the `structure` lock.
    fn update_state_locked(
        &self,
        purpose: WritePurpose,
        change: impl FnOnce(&mut PartitionState),
    ) -> Result<(), StoreError> {
        self.check_usable()?;
        let state = read_state(&*self.shared.fs, self.folder())?;
        self.write_state(purpose, state, change).map_err(|error| self.change_error("writing the checkpoint", &error))
    }

    /// Advances the checkpoint in `state`, and applies `change`. Then writes missing index files, and the `state` file
    /// unless it durably has this content already.
    fn write_state(
        &self,
        purpose: WritePurpose,
        mut state: PartitionState,
        change: impl FnOnce(&mut PartitionState),
    ) -> io::Result<()> {
        let old_bytes = state.encode();
        state.checkpoint = self.checkpoint_position()?;
        change(&mut state);
        self.complete_segments(purpose, state.checkpoint.offset)?;

        let new_bytes = state.encode();
        let was_durable = {
            let mut status = self.checkpoint_status.lock();
            let was_durable = status.durable;
            // The file counts as not durable until the write has succeeded, so that a failed one is repeated.
            status.durable = false;
            was_durable
        };
        if new_bytes != old_bytes || !was_durable {
            let write = || write_checksummed(&*self.shared.fs, &self.folder().join(STATE_FILE), &new_bytes);
            self.shared.space.write(purpose, new_bytes.len() as u64, write)?;
            self.sync_folder()?;
        }

        let mut status = self.checkpoint_status.lock();
        status.checkpoint = state.checkpoint;
        status.state_end = state.state_end;
        status.durable = true;
        Ok(())
    }

    /// Converts the error of an incomplete change of files, and fails the handle unless space or file descriptors ran
    /// out. After any other error, a later sync could report success although data was lost.
    fn change_error(&self, operation: &str, error: &io::Error) -> StoreError {
        match write_error(operation, self.folder(), error) {
            StoreError::Full(text) => StoreError::Full(text),
            other => {
                let text = other.to_string();
                self.fail(&text);
                unknown(text)
            }
        }
    }

    /// The position for a new checkpoint: the synced end of the log. If another segment starts at that offset, the
    /// checkpoint moves to the start of that segment, after the segment's file name has been made durable.
    ///
    /// For example, segment 0 has 4,096 bytes and ends at offset 100. Once segment 100 exists, "offset 100, at byte 4,096
    /// of segment 0" becomes "offset 100, at byte 0 of segment 100". Segment 0 can then be deleted or replaced.
    fn checkpoint_position(&self) -> io::Result<LogPosition> {
        let synced_end = *self.synced_end.borrow();
        let is_at_segment_start = synced_end.offset == synced_end.base;
        let moves_to_next_segment = self.has_segment_at(synced_end.offset) && !is_at_segment_start;
        if !moves_to_next_segment {
            return Ok(synced_end);
        }

        self.sync_folder()?;
        Ok(LogPosition { offset: synced_end.offset, base: synced_end.offset, position: 0 })
    }

    fn has_segment_at(&self, base: Offset) -> bool {
        let view = self.view.read();
        view.active.base == base || view.closed.iter().any(|segment| segment.base == base)
    }

    /// Writes missing index files of closed segments before `checkpoint`, and cuts their preallocated zeros. Both have
    /// to be durable before the checkpoint is stored, because recovery trusts the indexes and the files' sizes.
    fn complete_segments(&self, purpose: WritePurpose, checkpoint: Offset) -> io::Result<()> {
        let closed_segments = self.view.read().closed.clone();
        let mut indexed_segments = Vec::new();
        for segment in closed_segments.iter().filter(|segment| segment.end <= checkpoint) {
            if let Some(index) = segment.unwritten_index() {
                let fs = &*self.shared.fs;
                if segment.is_preallocated {
                    cut_zeros(fs, &file_path(segment.folder(), segment.base, LOG_EXTENSION), segment.len)?;
                }

                let EncodedIndex { offsets, times } = index.encode();
                for (extension, bytes) in [(INDEX_EXTENSION, offsets), (TIME_INDEX_EXTENSION, times)] {
                    let path = file_path(segment.folder(), segment.base, extension);
                    self.shared.space.write(purpose, bytes.len() as u64, || replace_file(fs, &path, &bytes))?;
                }
                indexed_segments.push(segment);
            }
        }

        if !indexed_segments.is_empty() {
            // With its first closed segment, a partition gets the list that tells compaction from missing segments.
            let fs = &*self.shared.fs;
            if indexed_segments.len() == closed_segments.len() && read_cleaned(fs, self.folder())?.is_none() {
                let cleaned = CleanedOffsets(gaps_after(fs, closed_segments.iter().map(Arc::as_ref))?);
                self.shared.space.write(purpose, BLOCK_BYTES, || write_cleaned(fs, self.folder(), &cleaned))?;
            }

            self.sync_folder()?;
            // The index files are durable now.
            for segment in &indexed_segments {
                segment.drop_index_from_memory();
            }
        }
        Ok(())
    }

    /// Stores the state entries, which reflect the records below `end`, with a new checkpoint. Entries without a value
    /// are dropped.
    pub(super) fn checkpoint_blocking(&self, end: Offset, mut entries: Vec<StateEntry>) -> Result<(), StoreError> {
        // Checkpoints happen regularly, so they also refill the ballast.
        self.shared.space.refill_ballast();

        entries.retain(|entry| !entry.value.is_empty());
        self.update_state(|state| {
            state.entries = entries;
            state.state_end = end;
        })
    }

    /// Stores the new log start offset, and then deletes the segments that lie wholly below it.
    pub(super) fn trim_blocking(&self, log_start: Offset) -> Result<(), StoreError> {
        let _structure = self.entry.structure.lock();
        self.check_usable()?;
        if log_start <= self.view.read().log_start {
            return Ok(());
        }
        debug_assert!(log_start <= self.synced_end.borrow().offset, "the log start does not pass the flushed end");

        self.roll_if_fully_trimmed(log_start)?;

        // This also syncs the folder, so that the name of the last segment is durable before others are removed.
        self.update_state_locked(WritePurpose::Essential, |state| state.log_start = log_start)?;
        self.remove_segments_below(log_start);
        Ok(())
    }

    /// Shows readers the new log start, and then removes the files of the closed segments that lie wholly below it.
    fn remove_segments_below(&self, log_start: Offset) {
        let trimmed_segments: Vec<_> = {
            let mut view = self.view.write();
            debug_assert!(view.log_start < log_start, "the log start only grows");
            view.log_start = log_start;
            let trimmed_count = view.closed.partition_point(|segment| segment.end <= log_start);
            view.closed.drain(..trimmed_count).collect()
        };
        for segment in trimmed_segments {
            remove_segment(&*self.shared.fs, self.folder(), segment.base);
            segment.close_files(&self.shared.segment_cache);
        }
    }

    /// Closes the active segment if all of its records are below `log_start`, because only closed segments are deleted.
    fn roll_if_fully_trimmed(&self, log_start: Offset) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        if writer.end == log_start && writer.len > 0 {
            self.shared
                .space
                .write(WritePurpose::Essential, 0, || self.roll_locked(&mut writer))
                .map_err(|error| write_error("starting a new segment", self.folder(), &error))?;
        }
        Ok(())
    }

    /// Closes the partition, whose batches are all synced.
    pub(super) fn close_blocking(&self) -> Result<(), StoreError> {
        let _structure = self.entry.structure.lock();
        self.check_usable()?;

        match self.prepare_next_opening() {
            Ok(()) => {}
            Err(StoreError::Full(error)) => {
                tracing::warn!(%error, "partition closed without a checkpoint: the next start reads more of it");
                // After a clean stop, recovery takes the files that it finds for durable.
                self.sync_folder().map_err(|error| self.change_error("syncing the folder", &error))?;
            }
            Err(error) => return Err(error),
        }

        self.finish_close();
        Ok(())
    }

    /// Saves the next opening time. It stores the index and the checkpoint only if they are far behind the end of the log.
    /// With very many partitions, reading a little of each at the next start takes much less time than writing files
    /// for all of them now.
    fn prepare_next_opening(&self) -> Result<(), StoreError> {
        self.cut_active_zeros().map_err(|error| self.change_error("cutting the preallocated end", &error))?;

        let synced_end = *self.synced_end.borrow();
        let status = *self.checkpoint_status.lock();
        let indexed_bytes = status.indexed(synced_end.base);
        let unindexed_bytes = synced_end.position - indexed_bytes;
        let index_is_old = unindexed_bytes > MAX_LEFT_FOR_START;
        if index_is_old {
            self.write_active_index().map_err(|error| self.change_error("writing the index", &error))?;
        }

        let checkpoint_is_old = status.checkpoint.base != synced_end.base
            || synced_end.position - status.checkpoint.position > MAX_LEFT_FOR_START;
        let last_write_failed = !status.durable;
        // A new index needs a new checkpoint, because recovery ignores an index that reaches beyond the checkpoint.
        if index_is_old || checkpoint_is_old || last_write_failed || self.has_unwritten_index() {
            self.advance_checkpoint_locked()?;
        }
        Ok(())
    }

    fn cut_active_zeros(&self) -> io::Result<()> {
        // The lock is held throughout, so that no append is cut off.
        let writer = self.writer.lock();
        if !writer.is_preallocated {
            return Ok(());
        }
        cut_zeros(&*self.shared.fs, &file_path(self.folder(), writer.base, LOG_EXTENSION), writer.len)
    }

    fn has_unwritten_index(&self) -> bool {
        self.view.read().closed.iter().any(|segment| segment.unwritten_index().is_some())
    }

    fn write_active_index(&self) -> io::Result<()> {
        let view = self.view.read();
        let EncodedIndex { offsets, times } = view.active.index.encode();
        let indexed_part = IndexedPart { base: view.active.base, bytes: view.active.len };
        let base = view.active.base.to_be_bytes();
        let len = view.active.len.to_be_bytes();
        let offsets_len = (offsets.len() as u64).to_be_bytes();
        let body = [&base[..], &len, &offsets_len, &offsets, &times].concat();
        drop(view);

        let write = || write_checksummed(&*self.shared.fs, &self.folder().join(ACTIVE_INDEX_FILE), &body);
        self.shared.space.write(WritePurpose::Internal, body.len() as u64, write)?;
        self.checkpoint_status.lock().indexed = indexed_part;
        Ok(())
    }
}

pub(super) fn remove_if_exists(fs: &dyn FileSystem, path: &Path) -> io::Result<()> {
    match fs.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes the files of a segment below the log start. The next opening removes those that are left after an error.
pub(super) fn remove_segment(fs: &dyn FileSystem, folder: &Path, base: Offset) {
    for extension in [LOG_EXTENSION, INDEX_EXTENSION, TIME_INDEX_EXTENSION] {
        if let Err(error) = remove_if_exists(fs, &file_path(folder, base, extension)) {
            tracing::warn!(folder = %folder.display(), base, extension, %error, "segment file not removed");
        }
    }
}
