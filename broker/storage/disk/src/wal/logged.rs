//! A partition's side of the write-ahead log. Bytes are *logged* while they are durable only in the write-ahead log,
//! because the partition's own file is not synced yet.

use std::sync::Arc;

use crate::fs::DataFile;
use crate::partition::{LocalPartition, LoggedFile};
use crate::state::LogPosition;

impl LocalPartition {
    /// Advances the durable end to `end`, after the entry `sequence` of the write-ahead log has stored the new bytes
    /// of `file`.
    pub(crate) fn finish_logged(&self, file: Arc<dyn DataFile>, end: LogPosition, sequence: u64) {
        debug_assert!(end.offset <= self.view.read().end, "the durable end is not above the log end");
        self.writer.lock().logged_file = Some(LoggedFile { file, sequence, end });
        self.durable_end.send_if_modified(|durable| {
            if durable.failed.is_none() {
                durable.end = durable.end.max(end.offset);
            }
            // Report no change, so that waiting requests sleep on until `announce_durable_end`.
            false
        });
    }

    /// Wakes the requests that wait for the durable end, which [`Self::finish_logged`] has advanced silently.
    pub(crate) fn announce_durable_end(&self) {
        self.durable_end.send_modify(|_| {});
    }

    /// Flushes the file with bytes that only the write-ahead log has made durable.
    pub(crate) fn sync_logged(&self) {
        let _syncing = self.sync_lock.lock();
        let Some(logged_file) = self.logged() else { return };
        match logged_file.file.sync_data() {
            Ok(()) => {
                self.advance_synced(logged_file.end);
                self.release_logged(&logged_file);
            }
            Err(error) => self.fail(&format!("flushing {} failed: {error}", self.folder().display())),
        }
    }

    /// The file that needs a flush. Returns `None` after a failure, too: a repeated flush can succeed without having
    /// written the bytes.
    fn logged(&self) -> Option<LoggedFile> {
        let writer = self.writer.lock();
        if writer.failure.is_some() {
            return None;
        }
        writer.logged_file.clone()
    }

    /// Records that a file was synced, so that the write-ahead log no longer has to keep its bytes.
    pub(crate) fn release_logged(&self, synced_file: &LoggedFile) {
        {
            let mut writer = self.writer.lock();
            if writer.failure.is_some() {
                return;
            }

            // The file needs no further sync, unless more bytes were logged while this one was running.
            let is_fully_synced =
                writer.logged_file.as_ref().is_some_and(|newest| newest.sequence <= synced_file.sequence);
            if is_fully_synced {
                writer.logged_file = None;
            }
        }
        self.shared.wal.release(self.id, synced_file.sequence);
    }
}
