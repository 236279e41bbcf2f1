//! The memory that groups take: members with their subscriptions and assignments, and committed offsets. Each group
//! keeps its share of the total up to date, so that a limit holds for all groups together. A share counts for the
//! principal that has last changed the group.

use std::sync::Arc;

use lockgate_common::holdings::{Holding, Holdings, SharedLimit};

use super::limits::MAX_BYTES;
use crate::runtime::Requester;

/// Memory of all groups (bytes).
#[derive(Debug, Default)]
pub(super) struct GroupMemory(pub(super) Arc<Holdings>);

impl GroupMemory {
    pub(super) fn bytes(&self) -> usize {
        self.0.total() as usize
    }

    /// Whether `growth` more bytes are within the limit. Concurrent requests can exceed it by their own size, which is
    /// limited.
    pub(super) fn has_room_for(&self, growth: usize) -> bool {
        has_room(&self.0, growth)
    }
}

fn has_room(total: &Holdings, growth: usize) -> bool {
    let admits = |principal: Option<&str>| {
        total.admits_at(SharedLimit::fixed(MAX_BYTES), total.total(), principal, growth as u64)
    };
    admits(None) || Requester::with_principal(|principal| admits(Some(principal))).unwrap_or(false)
}

/// The part of one group in [`GroupMemory`], which is subtracted on drop.
#[derive(Debug)]
pub(super) struct GroupMemoryShare(Holding);

impl GroupMemoryShare {
    pub(super) fn new(total: &GroupMemory) -> Self {
        Self(total.0.take(None, 0))
    }

    pub(super) fn set(&mut self, bytes: usize) {
        self.0.set(bytes as u64);
    }

    /// False outside of a client's request.
    pub(super) fn assign_to_requester(&mut self) -> bool {
        Requester::with_principal(|principal| self.0.assign(principal)).is_some()
    }

    pub(super) fn holder(&self) -> Option<&str> {
        self.0.holder()
    }
}

/// Whether the memory limit of all groups allows `growth` more bytes. A group without a share is not limited.
pub(super) fn may_grow_by(share: Option<&GroupMemoryShare>, growth: usize) -> bool {
    share.is_none_or(|share| has_room(share.0.holdings(), growth))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_added_and_subtracted_on_drop() {
        let total = GroupMemory::default();
        let mut first = GroupMemoryShare::new(&total);
        let mut second = GroupMemoryShare::new(&total);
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
