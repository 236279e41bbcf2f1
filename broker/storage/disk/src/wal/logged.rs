//! Partitions whose files lack bytes that only the write-ahead log has made durable.

use std::sync::Arc;

use super::super::fs::DataFile;
use super::super::partition::{LocalPartition, LoggedFile};
use super::super::state::LogPosition;

impl LocalPartition {
    /// Notes that the write-ahead log has all new bytes up to `mark`, which are in `file`. Does not wake waiting requests yet.
    pub(in super::super) fn finish_logged(&self, file: Arc<dyn DataFile>, mark: LogPosition, sequence: u64) {
        debug_assert!(mark.offset <= self.view.read().end, "the durable end is not above the log end");
        self.writer.lock().logged = Some(LoggedFile { file, sequence, mark });
        self.durable.send_if_modified(|durable| {
            if durable.failed.is_none() {
                durable.end = durable.end.max(mark.offset);
            }
            false
        });
    }

    /// Wakes those who wait for the durable end.
    pub(in super::super) fn announce_durable_end(&self) {
        self.durable.send_modify(|_| {});
    }

    /// Flushes the file with bytes that only the write-ahead log has made durable.
    pub(in super::super) fn sync_logged(&self) {
        let _syncing = self.syncing.lock();
        let Some(logged) = self.logged() else { return };
        match logged.file.sync_data() {
            Ok(()) => {
                self.advance_synced(logged.mark);
                self.release_logged(&logged);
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
        writer.logged.clone()
    }

    /// Notes that the files now have the bytes of `logged`, so that the write-ahead log no longer has to keep them.
    pub(in super::super) fn release_logged(&self, logged: &LoggedFile) {
        {
            let mut writer = self.writer.lock();
            if writer.failure.is_some() {
                return;
            }
            writer.logged.take_if(|newest| newest.sequence <= logged.sequence);
        }
        self.shared.wal.release(self.id, logged.sequence);
    }
}
