//! The memory that groups take: members with their subscriptions and assignments, and committed offsets. Each group
//! keeps its share of the total up to date, so that a limit holds for all groups together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::limits::MAX_BYTES;

/// Memory of all groups (bytes).
#[derive(Debug, Default)]
pub(super) struct GroupMemory(AtomicUsize);

impl GroupMemory {
    pub(super) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Whether `growth` more bytes are within the limit. Concurrent requests can exceed it by their own size, which is
    /// limited.
    pub(super) fn has_room_for(&self, growth: usize) -> bool {
        growth == 0 || self.bytes().saturating_add(growth) <= MAX_BYTES
    }
}

/// The part of one group in [`GroupMemory`], which is subtracted on drop.
#[derive(Debug)]
pub(super) struct GroupMemoryShare {
    total: Arc<GroupMemory>,
    bytes: usize,
}

impl GroupMemoryShare {
    pub(super) fn new(total: &Arc<GroupMemory>) -> Self {
        Self { total: Arc::clone(total), bytes: 0 }
    }

    pub(super) fn set(&mut self, bytes: usize) {
        // The difference wraps if the share shrinks, and so does the sum.
        self.total.0.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

/// Whether the memory limit of all groups allows `growth` more bytes. A group without a share is not limited.
pub(super) fn may_grow_by(share: Option<&GroupMemoryShare>, growth: usize) -> bool {
    share.is_none_or(|share| share.total.has_room_for(growth))
}

impl Drop for GroupMemoryShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_added_and_subtracted_on_drop() {
        let total = Arc::new(GroupMemory::default());
        let (mut first, mut second) = (GroupMemoryShare::new(&total), GroupMemoryShare::new(&total));
        first.set(100);
        second.set(MAX_BYTES - 150);
        first.set(50);
        assert_eq!(total.bytes(), MAX_BYTES - 100);
        assert!(total.has_room_for(100) && !total.has_room_for(101));
        drop(first);
        assert!(total.has_room_for(150) && !total.has_room_for(151));
        second.set(MAX_BYTES + 1);
        assert!(total.has_room_for(0), "requests that need no memory are accepted");
        drop(second);
        assert_eq!(total.bytes(), 0);
    }
}
