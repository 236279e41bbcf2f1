//! Allocates the segment files of the write-ahead log, and frees those of the previous process for reuse.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use parking_lot::MutexGuard;

use super::{
    BACKGROUND_FLUSH_BYTES, FILL_WRITE_BYTES, FREE_EXTENSION, MAX_SEGMENTS, WAL_FOLDER, WalSegment, WalState,
    WriteAheadLog, log_id_of, segment_name,
};
use crate::StoreContext;
use crate::fs::{DataFile, FileSystem};
use crate::space::{Admission, VolumeSpace, WritePurpose};

/// The pause after each write of [`FILL_WRITE_BYTES`].
const FILL_PAUSE: Duration = Duration::from_millis(10);

/// Renames the segments of the previous process to free files, which discards their entries. No partition may still
/// need them.
pub(crate) fn release_segments(fs: &dyn FileSystem, space: &VolumeSpace, data: &Path) -> io::Result<()> {
    let folder = data.join(WAL_FOLDER);
    let names = match fs.read_dir(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        names => names?,
    };

    let segment_names: Vec<_> = names.iter().filter(|name| log_id_of(name).is_some()).collect();
    let free_names = (0..).map(|number| format!("{number}{FREE_EXTENSION}")).filter(|name| !names.contains(name));
    for (old_name, free_name) in segment_names.iter().zip(free_names) {
        space.write(WritePurpose::Essential, 0, || fs.rename(&folder.join(old_name), &folder.join(&free_name)))?;
    }
    if segment_names.is_empty() {
        return Ok(());
    }
    fs.sync_dir(&folder)
}

impl WriteAheadLog {
    /// Creates all segments at the start, if the settings say so.
    pub(crate) fn allocate_at_start(&self, shared: &StoreContext) -> io::Result<()> {
        if !self.settings.allocates_at_start() {
            return Ok(());
        }
        for number in 0..MAX_SEGMENTS {
            let file = self.allocate(shared, number)?;
            self.state.lock().segments.push(WalSegment { file, entries: None });
        }
        Ok(())
    }

    /// Allocates one more segment. The lock is released meanwhile.
    pub(super) fn add_segment(&self, shared: &StoreContext, state: &mut MutexGuard<'_, WalState>) {
        let number = state.segments.len();
        match MutexGuard::unlocked(state, || self.allocate(shared, number)) {
            Ok(file) => state.segments.push(WalSegment { file, entries: None }),
            Err(error) => {
                let is_first_segment = number == 0;
                if is_first_segment {
                    state.disabled = true;
                }
                state.allocation_failed = true;
                tracing::warn!(
                    folder = %self.folder.display(), %error, bytes = self.settings.segment_bytes,
                    "write-ahead log not allocated: partitions are flushed one by one, which is slower"
                );
            }
        }
    }

    /// Prepares the segment `number`, from a free file if there is one. A new file is filled with zeros first, so that
    /// later writes change no metadata of the file system.
    fn allocate(&self, shared: &StoreContext, number: usize) -> io::Result<Arc<dyn DataFile>> {
        let fs = &*shared.fs;
        let bytes = self.settings.segment_bytes;
        // The ballast grows by the segment's size too, and as much again has to remain for records.
        let admission = shared.space.admit(WritePurpose::Optional, bytes * 3)?;

        admission.write(|| fs.create_dir(&self.folder))?;
        let names = fs.read_dir(&self.folder)?;
        let free_path = match names.iter().find(|name| name.ends_with(FREE_EXTENSION)) {
            Some(name) => self.folder.join(name),
            None => self.folder.join(format!("{number}{FREE_EXTENSION}")),
        };
        let is_complete = fs.open(&free_path).and_then(|file| file.size()).is_ok_and(|size| size == bytes);
        if !is_complete {
            self.create_free_file(shared, &admission, &free_path)?;
        }
        shared.space.provide_for_replay(bytes * (number as u64 + 1))?;

        if number == 0 {
            // Before the first entry is written, the data folder has to show that it depends on the log.
            shared.mark_wal_needed()?;
        }

        let segment_path = self.folder.join(segment_name(self.log_id, number));
        admission.write(|| fs.rename(&free_path, &segment_path))?;
        fs.sync_dir(&self.folder)?;
        fs.sync_dir(&shared.data)?;
        fs.open_durable(&segment_path)
    }

    fn create_free_file(&self, shared: &StoreContext, admission: &Admission<'_>, path: &Path) -> io::Result<()> {
        let result = admission.write(|| self.fill_with_zeros(shared, path));
        if result.is_err() {
            // An incomplete file only takes space.
            _ = shared.fs.remove_file(path);
        }
        result
    }

    fn fill_with_zeros(&self, shared: &StoreContext, path: &Path) -> io::Result<()> {
        let bytes = self.settings.segment_bytes;
        let file = shared.fs.create(path)?;
        let zeros = vec![0; FILL_WRITE_BYTES];

        let mut position = 0;
        while position < bytes {
            let part_len = (bytes - position).min(FILL_WRITE_BYTES as u64);
            file.write_bytes_at(position, &zeros[..part_len as usize])?;
            position += part_len;

            // A fast disk syncs each part. A slow one syncs less often, or producers would fill segments faster than
            // they appear.
            let must_sync = position == bytes || position.is_multiple_of(BACKGROUND_FLUSH_BYTES);
            if must_sync || !shared.flusher.times.is_disk_slow() {
                file.sync_data()?;
                if !self.settings.allocates_at_start() {
                    thread::sleep(FILL_PAUSE);
                }
            }
        }
        // Nothing reads the zeros, so they need not stay in the page cache.
        file.drop_cache(0)
    }
}
