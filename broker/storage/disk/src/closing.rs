//! Closes a partition cleanly, so that its next opening has little to read.

use std::io;

use lockgate_log::store::StoreError;

use super::index::EncodedIndex;
use super::partition::{IndexedPart, LocalPartition};
use super::preallocation::cut_zeros;
use super::segment::{LOG_EXTENSION, file_path};
use super::small_file::write_checksummed;
use super::space::WritePurpose;

/// The indexes of the active segment at the last clean stop, with its base offset and the bytes that they cover.
pub(super) const ACTIVE_INDEX_FILE: &str = "active-index";
/// At a clean stop, up to this many bytes at the end of a log may lie beyond the stored index and checkpoint. Scanning
/// them at the next start takes no longer than writing those files now.
const MAX_BYTES_LEFT_FOR_START: u64 = 128 << 10;

impl LocalPartition {
    /// Closes the partition, whose batches are all synced.
    pub(super) fn close_blocking(&self) -> Result<(), StoreError> {
        let _structure = self.entry.structure_lock.lock();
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
        let indexed_bytes = status.indexed_bytes_of(synced_end.base_offset);
        let unindexed_bytes = synced_end.position - indexed_bytes;
        let index_is_old = unindexed_bytes > MAX_BYTES_LEFT_FOR_START;
        if index_is_old {
            self.write_active_index().map_err(|error| self.change_error("writing the index", &error))?;
        }

        let checkpoint_is_old = status.checkpoint.base_offset != synced_end.base_offset
            || synced_end.position - status.checkpoint.position > MAX_BYTES_LEFT_FOR_START;
        let last_write_failed = !status.is_state_file_durable;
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
        cut_zeros(&*self.shared.fs, &file_path(self.folder(), writer.base_offset, LOG_EXTENSION), writer.len)
    }

    fn has_unwritten_index(&self) -> bool {
        self.view.read().closed_segments.iter().any(|segment| segment.unwritten_index().is_some())
    }

    fn write_active_index(&self) -> io::Result<()> {
        let view = self.view.read();
        let EncodedIndex { offsets, times } = view.active.index.encode();
        let indexed_part = IndexedPart { base_offset: view.active.base_offset, bytes: view.active.len };
        let base_offset = view.active.base_offset.to_be_bytes();
        let len = view.active.len.to_be_bytes();
        let offsets_len = (offsets.len() as u64).to_be_bytes();
        let body = [&base_offset[..], &len, &offsets_len, &offsets, &times].concat();
        drop(view);

        let write = || write_checksummed(&*self.shared.fs, &self.folder().join(ACTIVE_INDEX_FILE), &body);
        self.shared.space.write(WritePurpose::Internal, body.len() as u64, write)?;
        self.checkpoint_status.lock().indexed = indexed_part;
        Ok(())
    }
}
