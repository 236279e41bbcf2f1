//! A partition's side of a flush: requests one, hands over the changes, and advances the durable and the synced end.

use std::sync::atomic::{AtomicU8, Ordering};

use lockgate_log::store::{Offset, StoreError};

use super::LocalPartition;
use crate::flush::{FlushUrgency, FlushWork, RequestChange};
use crate::state::LogPosition;
use crate::unknown;

/// The urgency of a partition's pending flush request, as an atomic value.
pub(super) struct PendingRequest(AtomicU8);

impl PendingRequest {
    const NONE: u8 = FlushUrgency::None as u8;

    pub(super) fn none() -> Self {
        Self(AtomicU8::new(Self::NONE))
    }

    pub(super) fn exists(&self) -> bool {
        self.0.load(Ordering::Acquire) != Self::NONE
    }

    fn raise_to(&self, urgency: FlushUrgency) -> RequestChange {
        let previous_urgency = self.0.fetch_max(urgency as u8, Ordering::AcqRel);
        if previous_urgency >= urgency as u8 {
            RequestChange::Unchanged
        } else if previous_urgency == Self::NONE {
            RequestChange::Queued
        } else {
            RequestChange::Raised
        }
    }

    /// Clears the request. Returns whether it asked for a sync of the partition's own files.
    fn clear(&self) -> bool {
        self.0.swap(Self::NONE, Ordering::AcqRel) == FlushUrgency::Files as u8
    }
}

impl LocalPartition {
    /// Queues this partition for a flush, or raises the urgency of its pending request.
    pub(crate) fn request_flush(&self, urgency: FlushUrgency) {
        let change = self.pending_request.raise_to(urgency);
        if change != RequestChange::Unchanged {
            self.shared.flusher.request(&self.to_arc(), change, urgency);
        }
    }

    /// Hands the unflushed changes over to a flush, and clears the pending request. Later appends request another one.
    pub(crate) fn take_flush_work(&self) -> FlushWork {
        let is_sync_requested = self.pending_request.clear();
        let mut writer = self.writer.lock();
        let changes = std::mem::take(&mut writer.changes);
        let log_end = LogPosition { offset: writer.end, base_offset: writer.base_offset, position: writer.len };
        let previous_end = writer.previous_flush_end;
        writer.previous_flush_end = log_end;

        FlushWork {
            written_files: changes.written_files,
            logged_file: writer.logged_file.clone(),
            active: writer.file.clone(),
            previous_end,
            has_created_segment: changes.has_created_segment,
            end: log_end,
            has_rolled: changes.has_rolled,
            is_sync_requested,
        }
    }

    fn advance_durable_end(&self, end: Offset) {
        debug_assert!(end <= self.view.read().end, "the durable end is not above the log end");
        self.durable_end.send_if_modified(|durable| {
            let advances = durable.failed.is_none() && durable.end < end;
            if advances {
                durable.end = end;
            }
            advances
        });
    }

    /// Advances the durable end and the synced end, after the files were synced up to `flushed_end`.
    pub(crate) fn finish_flush(&self, flushed_end: LogPosition) {
        self.advance_durable_end(flushed_end.offset);
        self.advance_synced(flushed_end);
    }

    /// Advances the synced end. It never moves back, although a sync in the background may finish after a newer one.
    pub(crate) fn advance_synced(&self, new_end: LogPosition) {
        let has_failed = self.durable_end.borrow().failed.is_some();
        if has_failed {
            return;
        }

        self.synced_end.send_if_modified(|synced_end| {
            // A roll moves the end to a new segment without changing its offset.
            let has_only_rolled = new_end.offset == synced_end.offset && new_end.base_offset > synced_end.base_offset;
            let advances = new_end.offset > synced_end.offset || has_only_rolled;
            if advances {
                *synced_end = new_end;
            }
            advances
        });
    }

    /// Requests syncs of the partition's files, and waits until the synced end has reached `end`.
    pub(crate) async fn wait_synced(&self, end: Offset) -> Result<(), StoreError> {
        let mut synced_end = self.synced_end.subscribe();
        loop {
            self.check_usable()?;
            if synced_end.borrow_and_update().offset >= end {
                return Ok(());
            }
            self.request_flush(FlushUrgency::Files);
            if synced_end.changed().await.is_err() {
                return Err(unknown("the partition was closed"));
            }
        }
    }
}
