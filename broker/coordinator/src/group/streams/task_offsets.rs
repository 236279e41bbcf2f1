//! The changelog offsets that members report for their tasks, and for other state on their disks. They are not stored:
//! members repeat them.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::messages::streams_group_heartbeat_request::TaskOffset;

use super::member::to_str_bytes;
use crate::group::limits::{MAX_GROUP_BYTES, TOPOLOGY_ITEM_BYTES};
use crate::group::memory::MemoryRoom;

#[derive(Debug, Default)]
pub(super) struct TaskOffsets {
    by_member: HashMap<Arc<str>, Vec<TaskOffset>>,
    pub(super) memory_bytes: usize,
}

impl TaskOffsets {
    pub(super) fn of(&self, member: &str) -> &[TaskOffset] {
        self.by_member.get(member).map_or(&[], Vec::as_slice)
    }

    /// Replaces a member's offsets. They are only a hint, so they are dropped if there is no room for them.
    pub(super) fn set(&mut self, member: &Arc<str>, offsets: &[TaskOffset], room: MemoryRoom<'_>) {
        let bytes_before = self.memory_bytes;
        if let Some(previous) = self.by_member.remove(member) {
            self.memory_bytes -= bytes_of(&previous);
        }

        let bytes_after = self.memory_bytes + bytes_of(offsets);
        let added_bytes = bytes_after.saturating_sub(bytes_before);
        if bytes_after > MAX_GROUP_BYTES || !room.fits(added_bytes) {
            return;
        }

        // The ids are copied, because a clone would keep the whole request in memory.
        let copies = offsets.iter().map(|task| {
            TaskOffset::default()
                .with_subtopology_id(to_str_bytes(&task.subtopology_id))
                .with_partition(task.partition)
                .with_offset(task.offset)
        });
        self.by_member.insert(Arc::clone(member), copies.collect());
        self.memory_bytes = bytes_after;
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(&str) -> bool) {
        for (_, offsets) in self.by_member.extract_if(|member, _| !is_member(member)) {
            self.memory_bytes -= bytes_of(&offsets);
        }
    }
}

fn bytes_of(offsets: &[TaskOffset]) -> usize {
    offsets.iter().map(|task| TOPOLOGY_ITEM_BYTES + task.subtopology_id.len()).sum()
}
