//! Advances the log start offset of a partition, and deletes the segments below it.

use std::io;
use std::path::Path;

use lockgate_log::store::{Offset, StoreError};

use super::fs::FileSystem;
use super::partition::{LocalPartition, write_error};
use super::segment::{INDEX_EXTENSION, LOG_EXTENSION, TIME_INDEX_EXTENSION, file_path};
use super::space::WritePurpose;

impl LocalPartition {
    /// Stores the new log start offset, and then deletes the segments that lie wholly below it.
    pub(super) fn trim_blocking(&self, log_start: Offset) -> Result<(), StoreError> {
        let _structure = self.entry.structure_lock.lock();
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
            let trimmed_count = view.closed_segments.partition_point(|segment| segment.end <= log_start);
            view.closed_segments.drain(..trimmed_count).collect()
        };
        for segment in trimmed_segments {
            remove_segment(&*self.shared.fs, self.folder(), segment.base_offset);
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
}

pub(super) fn remove_if_exists(fs: &dyn FileSystem, path: &Path) -> io::Result<()> {
    match fs.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes the files of a segment below the log start. The next opening removes those that are left after an error.
pub(super) fn remove_segment(fs: &dyn FileSystem, folder: &Path, base_offset: Offset) {
    for extension in [LOG_EXTENSION, INDEX_EXTENSION, TIME_INDEX_EXTENSION] {
        if let Err(error) = remove_if_exists(fs, &file_path(folder, base_offset, extension)) {
            tracing::warn!(folder = %folder.display(), base = base_offset, extension, %error, "segment file not removed");
        }
    }
}
