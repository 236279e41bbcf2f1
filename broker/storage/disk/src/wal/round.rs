//! Decides which flushes of a round the write-ahead log can replace.

use super::MAX_ENTRY_BYTES;
use super::entry::ExtentPlace;
use crate::flush::PartitionFlush;

/// The flushes of one round, divided by how they become durable.
pub(super) struct RoundPlan {
    /// These are copied to the log.
    pub(super) wal_flushes: Vec<PartitionFlush>,
    /// These need a flush of the partition's own files.
    pub(super) file_flushes: Vec<PartitionFlush>,
}

impl RoundPlan {
    pub(super) fn new(flushes: Vec<PartitionFlush>) -> Self {
        let (wal_flushes, file_flushes) = flushes.into_iter().partition(PartitionFlush::fits_into_entry);
        Self { wal_flushes, file_flushes }
    }

    /// Keeps failed partitions out of the log. They may be reopened soon, and a replay of this round's entry would then
    /// overwrite their new appends.
    pub(super) fn exclude_failed_partitions(&mut self) {
        let failed_flushes = self.wal_flushes.extract_if(.., |flush| flush.partition.check_usable().is_err());
        self.file_flushes.extend(failed_flushes);
    }

    /// Returns all flushes, for a round that does not use the log.
    pub(super) fn into_all_flushes(mut self) -> Vec<PartitionFlush> {
        self.file_flushes.append(&mut self.wal_flushes);
        self.file_flushes
    }
}

/// The number of new bytes in each of these partitions.
pub(super) fn extent_lens(flushes: &[PartitionFlush]) -> impl Iterator<Item = usize> {
    flushes.iter().filter_map(PartitionFlush::place).map(|place| place.len)
}

/// Advances the durable ends of the partitions whose appends the entry `sequence` has made durable.
pub(super) fn advance_durable_ends(flushes: &[PartitionFlush], sequence: u64) {
    // All durable ends move before any request is woken. So a request for several partitions, which waits for
    // one after the other, wakes up only once.
    for flush in flushes {
        flush.finish_logged(sequence);
    }
    for flush in flushes {
        flush.partition.announce_durable_end();
    }
}

impl PartitionFlush {
    /// Where the new bytes belong in the partition's active file. Returns `None` if there are none, or if the
    /// write-ahead log cannot replace a flush of the partition's own files.
    pub(super) fn place(&self) -> Option<ExtentPlace> {
        let work = &self.work;

        // The log can only stand in for bytes that were appended to one existing file.
        let has_new_file =
            work.has_created_segment || work.has_rolled || work.previous_end.base_offset != work.end.base_offset;
        if has_new_file || work.is_sync_requested {
            return None;
        }
        if work.end.position <= work.previous_end.position {
            return None;
        }

        let len = (work.end.position - work.previous_end.position) as usize;
        Some(ExtentPlace {
            id: self.partition.id,
            base_offset: work.end.base_offset,
            position: work.previous_end.position,
            len,
        })
    }

    fn fits_into_entry(&self) -> bool {
        self.place().is_some_and(|place| place.len <= MAX_ENTRY_BYTES)
    }

    /// Advances the partition's durable end, without waking the requests that wait for it.
    fn finish_logged(&self, sequence: u64) {
        self.partition.finish_logged(self.work.active.clone(), self.work.end, sequence);
    }
}
