//! Appends a batch to the active segment, and rolls when that is due.
//!
//! Both block the calling async worker, so they run in [`WorkerCalls::call`](crate::worker_calls::WorkerCalls::call).

use std::io;
use std::path::Path;
use std::sync::Arc;

use lockgate_log::descriptors::{DescriptorPurpose, are_exhausted};
use lockgate_log::store::{CATALOG_PARTITION, NewBatch, PartitionOptions, StoreError};

use super::LocalPartition;
use super::view::ActiveSegment;
use super::writer::LogWriter;
use crate::batch::StoredBatchHeader;
use crate::index::SegmentIndex;
use crate::segment::{LOG_EXTENSION, LocalSegment, file_path};
use crate::space::{WritePurpose, is_out_of_space};
use crate::{rejected, unknown};

impl LocalPartition {
    /// Closes the active segment and starts a new one. The caller holds the writer's lock.
    pub(crate) fn roll_locked(&self, writer: &mut LogWriter) -> io::Result<()> {
        let file = self.shared.fs.create(&file_path(&self.folder, writer.end, LOG_EXTENSION))?;
        let mut view = self.view.write();
        let new_active = ActiveSegment::new(file.clone(), 0, SegmentIndex::new(writer.end));
        let old_active = std::mem::replace(&mut view.active, new_active);
        let mut segment = LocalSegment::closed(&self.folder, writer.end, old_active.len, Arc::new(old_active.index));
        segment.is_preallocated = writer.is_preallocated;
        view.closed_segments.push(Arc::new(segment));

        writer.begin_segment(file);
        Ok(())
    }

    /// On a full volume, only the catalog may use the ballast, to record the deletion of a topic. Other partitions
    /// would use that space up.
    fn append_purpose(&self, options: &PartitionOptions) -> WritePurpose {
        if self.id == CATALOG_PARTITION {
            WritePurpose::Essential
        } else if options.internal {
            WritePurpose::Internal
        } else {
            WritePurpose::Records
        }
    }

    /// Checks the batch, rolls if that is due, writes the batch, and advances the log end.
    pub(super) fn append_locked(&self, writer: &mut LogWriter, batch: &NewBatch<'_>) -> Result<(), StoreError> {
        writer.check_open()?;
        let size: u64 = batch.parts.iter().map(|part| part.len() as u64).sum();
        writer.check_batch(batch, size)?;
        let admission = match self.shared.space.admit(self.append_purpose(&writer.options), size) {
            Ok(admission) => admission,
            Err(error) if is_out_of_space(&error) => return Err(StoreError::Full(error.to_string().into())),
            Err(error) => return Err(rejected(error)),
        };

        let now = self.shared.clock.now_ms();
        // The old file stays open until its flush, so a new segment needs one more file descriptor. While these are scarce, a
        // roll that is only wanted is put off.
        let should_roll = writer.needs_roll(size, batch.last_offset)
            || (writer.wants_roll(size, now) && self.shared.fs.allows_open(DescriptorPurpose::Segment));
        if should_roll {
            admission
                .write(|| self.roll_locked(writer))
                .map_err(|error| write_error("starting a new segment", &self.folder, &error))?;
        }

        let written = self
            .preallocate(writer, size)
            .and_then(|()| admission.write(|| writer.file.write_at(writer.len, batch.parts)));
        if let Err(error) = written {
            return Err(self.undo_failed_append(writer, &error));
        }

        let NewBatch { base_offset, last_offset, max_timestamp, .. } = *batch;
        writer.record_append(size, last_offset, now);

        let mut view = self.view.write();
        view.active.add(StoredBatchHeader { base_offset, last_offset, max_timestamp, size });
        view.end = writer.end;
        Ok(())
    }

    /// Writes a block of zeros ahead of an append of `size` bytes, if that saves time.
    fn preallocate(&self, writer: &mut LogWriter, size: u64) -> io::Result<()> {
        let synced_len = || {
            let synced_end = *self.synced_end.borrow();
            if synced_end.base_offset == writer.base_offset { synced_end.position } else { 0 }
        };
        let preallocation = self.shared.fs.preallocation();
        let Some(position) = preallocation.block_before(writer.len..writer.len + size, synced_len) else {
            return Ok(());
        };

        let Ok(admission) = self.shared.space.admit(WritePurpose::Optional, preallocation.block_bytes) else {
            return Ok(());
        };

        writer.is_preallocated = true;
        if admission.write(|| preallocation.write_block(&*writer.file, position)).is_err() {
            // The batch alone may still fit on a nearly full disk.
            writer.file.set_len(writer.len)?;
        }
        Ok(())
    }

    /// Cuts a partly written batch off the file, and returns the error for the append.
    /// If the file cannot be cut, the writer becomes unusable.
    fn undo_failed_append(&self, writer: &mut LogWriter, error: &io::Error) -> StoreError {
        match writer.file.set_len(writer.len) {
            Ok(()) => write_error("appending to the log", &self.folder, error),
            Err(rollback_error) => {
                let reason = format!("appending failed ({error}), and so did the rollback ({rollback_error})");
                writer.failure = Some(reason.as_str().into());
                unknown(reason)
            }
        }
    }
}

/// The error for a failed write that changed nothing. `Full` if there is too little space, or too few file descriptors.
pub(crate) fn write_error(operation: &str, folder: &Path, error: &io::Error) -> StoreError {
    let text = format!("{operation} in {} failed: {error}", folder.display()).into();
    if is_out_of_space(error) || are_exhausted(error) { StoreError::Full(text) } else { StoreError::Rejected(text) }
}
