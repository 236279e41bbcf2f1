//! Updates a partition's `state` file.
//!
//! Its [`checkpoint`](PartitionState::checkpoint) is the position up to which the log is known to be durable. Recovery scans from
//! there. The same file has the log start offset, and the state entries that the layer above stores, such as its
//! producers' state.
//!
//! Each update of that file moves the checkpoint to the [synced end](crate::partition).
//!
//! Everything here blocks, and holds the lock [`crate::PartitionEntry::structure_lock`].

use std::io;
use std::path::Path;
use std::sync::Arc;

use lockgate_log::descriptors::are_exhausted;
use lockgate_log::store::{Offset, StateEntry, StoreError};

use super::fs::FileSystem;
use super::index::EncodedIndex;
use super::missing::{gaps_after, read_cleaned, write_cleaned};
use super::partition::{LocalPartition, write_error};
use super::preallocation::cut_zeros;
use super::segment::{INDEX_EXTENSION, LOG_EXTENSION, TIME_INDEX_EXTENSION, file_path};
use super::small_file::{read_checksummed, replace_file, write_checksummed};
use super::space::{BLOCK_BYTES, WritePurpose};
use super::state::{CleanedOffsets, LogPosition, PartitionState};
use super::{rejected, unknown};

pub(super) const STATE_FILE: &str = "state";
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

    /// Like [`Self::advance_checkpoint`], for a caller that holds `structure_lock`.
    pub(super) fn advance_checkpoint_locked(&self) -> Result<(), StoreError> {
        self.update_state_locked(WritePurpose::Internal, |_| {})
    }

    /// Writes the `state` file with the latest checkpoint and the changes by `change`.
    pub(super) fn update_state(&self, change: impl FnOnce(&mut PartitionState)) -> Result<(), StoreError> {
        let _structure = self.entry.structure_lock.lock();
        self.update_state_locked(WritePurpose::Internal, change)
    }

    /// Like [`Self::update_state`], for a caller that holds `structure_lock`.
    pub(super) fn update_state_locked(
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
            let was_durable = status.is_state_file_durable;
            // The file counts as not durable until the write has succeeded, so that a failed one is repeated.
            status.is_state_file_durable = false;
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
        status.is_state_file_durable = true;
        Ok(())
    }

    /// Converts the error of an incomplete change of files, and fails the handle unless space or file descriptors ran
    /// out. After any other error, a later sync could report success although data was lost.
    pub(super) fn change_error(&self, operation: &str, error: &io::Error) -> StoreError {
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
        let is_at_segment_start = synced_end.offset == synced_end.base_offset;
        let moves_to_next_segment = self.has_segment_at(synced_end.offset) && !is_at_segment_start;
        if !moves_to_next_segment {
            return Ok(synced_end);
        }

        self.sync_folder()?;
        Ok(LogPosition { offset: synced_end.offset, base_offset: synced_end.offset, position: 0 })
    }

    fn has_segment_at(&self, base_offset: Offset) -> bool {
        let view = self.view.read();
        view.active.base_offset == base_offset
            || view.closed_segments.iter().any(|segment| segment.base_offset == base_offset)
    }

    /// Writes missing index files of closed segments before `checkpoint`, and cuts their preallocated zeros. Both have
    /// to be durable before the checkpoint is stored, because recovery trusts the indexes and the files' sizes.
    fn complete_segments(&self, purpose: WritePurpose, checkpoint: Offset) -> io::Result<()> {
        let closed_segments = self.view.read().closed_segments.clone();
        let mut indexed_segments = Vec::new();
        for segment in closed_segments.iter().filter(|segment| segment.end <= checkpoint) {
            if let Some(index) = segment.unwritten_index() {
                let fs = &*self.shared.fs;
                if segment.is_preallocated {
                    cut_zeros(fs, &file_path(segment.folder(), segment.base_offset, LOG_EXTENSION), segment.len)?;
                }

                let EncodedIndex { offsets, times } = index.encode();
                for (extension, bytes) in [(INDEX_EXTENSION, offsets), (TIME_INDEX_EXTENSION, times)] {
                    let path = file_path(segment.folder(), segment.base_offset, extension);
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
}
