//! The write side of a partition: where the next batch goes, and what the next flush has to include.

use std::sync::Arc;

use lockgate_log::store::{NewBatch, Offset, PartitionOptions, StoreError};

use crate::batch::MAX_BATCH_BYTES;
use crate::fs::DataFile;
use crate::rejected;
use crate::segment::MAX_SEGMENT_BYTES;
use crate::state::LogPosition;

pub(crate) struct LogWriter {
    pub(crate) options: PartitionOptions,
    /// Why the handle no longer works.
    pub(crate) failure: Option<Arc<str>>,
    /// The partition is being closed. That would not flush further appends, so they are refused.
    pub(super) is_closing: bool,
    pub(super) file: Arc<dyn DataFile>,
    /// The base offset of the active segment.
    pub(crate) base_offset: Offset,
    /// The size of the active segment (bytes).
    pub(crate) len: u64,
    /// Whether the active segment's file may have [preallocated](crate::preallocation) zeros after `len`.
    pub(crate) is_preallocated: bool,
    /// The log end, which is the base offset of the next batch.
    pub(crate) end: Offset,
    /// When the active segment got its first batch. `None` while it is empty.
    pub(super) first_append_ms: Option<i64>,
    pub(super) changes: UnflushedChanges,
    /// The log end when the last flush began. The next flush covers the bytes from here on.
    pub(super) previous_flush_end: LogPosition,
    /// The file that still needs a sync, because flushes have only copied its new bytes to the write-ahead log.
    pub(crate) logged_file: Option<LoggedFile>,
}

/// What has changed since the last flush began.
#[derive(Default)]
pub(super) struct UnflushedChanges {
    pub(super) written_files: Vec<Arc<dyn DataFile>>,
    /// The active segment's file is in `written_files`.
    has_active_file: bool,
    /// If so, the folder needs a sync.
    pub(super) has_created_segment: bool,
    /// If so, the closed segment needs index files.
    pub(super) has_rolled: bool,
}

/// A file with bytes that only the write-ahead log has made durable.
#[derive(Clone)]
pub(crate) struct LoggedFile {
    pub(crate) file: Arc<dyn DataFile>,
    /// The sequence number of the write-ahead log's last entry with bytes of this file.
    pub(crate) sequence: u64,
    /// The position up to which the write-ahead log has this file's bytes.
    pub(crate) end: LogPosition,
}

impl LogWriter {
    pub(crate) fn check_usable(&self) -> Result<(), StoreError> {
        match &self.failure {
            Some(reason) => Err(StoreError::Unknown(reason.clone())),
            None => Ok(()),
        }
    }

    pub(super) fn check_open(&self) -> Result<(), StoreError> {
        self.check_usable()?;
        if self.is_closing {
            return Err(rejected("the partition is being closed"));
        }
        Ok(())
    }

    /// Fails unless the batch starts at the log end, and has a valid last offset and `size`.
    pub(super) fn check_batch(&self, batch: &NewBatch<'_>, size: u64) -> Result<(), StoreError> {
        let starts_at_log_end = batch.base_offset == self.end;
        // `Offset::MAX` is excluded, because the log end after the batch would overflow.
        let has_valid_last_offset = (self.end..Offset::MAX).contains(&batch.last_offset);
        if starts_at_log_end && has_valid_last_offset && size <= MAX_BATCH_BYTES {
            return Ok(());
        }

        Err(rejected(format_args!(
            "a batch of {size} bytes at {}..={} cannot follow the log end {}",
            batch.base_offset, batch.last_offset, self.end
        )))
    }

    /// Advances the log end past a written batch, and adds the active file to the next flush.
    pub(super) fn record_append(&mut self, size: u64, last_offset: Offset, now_ms: i64) {
        self.first_append_ms.get_or_insert(now_ms);
        self.len += size;
        self.end = last_offset + 1;
        if !self.changes.has_active_file {
            self.changes.has_active_file = true;
            self.changes.written_files.push(self.file.clone());
        }
    }

    /// Continues at the log end in the new, empty `file`.
    pub(super) fn begin_segment(&mut self, file: Arc<dyn DataFile>) {
        self.file = file;
        self.base_offset = self.end;
        self.len = 0;
        self.is_preallocated = false;
        self.first_append_ms = None;
        self.changes.has_active_file = false;
        self.changes.has_created_segment = true;
        self.changes.has_rolled = true;
    }

    /// Whether a batch of `size` bytes does not fit into the active segment. An empty segment takes any batch.
    pub(super) fn needs_roll(&self, size: u64, last_offset: Offset) -> bool {
        if self.len == 0 {
            return false;
        }

        // The index stores offsets relative to the segment's base, in 32 bits.
        let overflows_index = last_offset - self.base_offset > i64::from(i32::MAX);
        self.len + size > MAX_SEGMENT_BYTES || overflows_index
    }

    /// Whether `segment.bytes` or `segment.ms` asks for a new segment before a batch of `size` bytes.
    pub(super) fn wants_roll(&self, size: u64, now_ms: i64) -> bool {
        if self.len == 0 {
            return false;
        }

        let is_old = self.first_append_ms.is_some_and(|first| now_ms.saturating_sub(first) >= self.options.segment_ms);
        self.len + size > self.options.segment_bytes || is_old
    }
}
