//! The memory that groups take: members with their subscriptions and assignments, and committed offsets. Each group
//! keeps its share of the total up to date, so that a limit holds for all groups together. A share counts for the
//! principal that has last changed the group.

use std::sync::Arc;

use lockgate_common::holdings::{Holding, Holdings, SharedLimit};

use super::limits::{ASSIGNED_ITEM_BYTES, MAX_BYTES, MAX_QUICK_ITEMS};
use crate::runtime::Requester;

/// Approximate memory of one group (bytes).
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupSize {
    /// Members, subscriptions and assignments, and the topology or the delivery states.
    pub member_bytes: usize,
    pub offset_bytes: usize,
    /// The part of `offset_bytes` that is the metadata of durable offsets.
    pub offset_metadata_bytes: usize,
}

impl GroupSize {
    /// Whether work on all members, subscriptions or assignments is too slow for an async worker.
    pub(super) fn is_large(self) -> bool {
        self.member_bytes > MAX_QUICK_ITEMS * ASSIGNED_ITEM_BYTES
    }
}

#[derive(Debug, Default)]
pub(super) struct GroupMemory(pub(super) Arc<Holdings>);

impl GroupMemory {
    pub(super) fn bytes(&self) -> usize {
        self.0.total() as usize
    }

    /// Returns the limit check for a change by `requester`. Changes by timers, mirrors and other brokers have none.
    pub(super) fn room<'a>(&'a self, requester: Option<&'a Requester>) -> MemoryRoom<'a> {
        MemoryRoom { total: Some(&self.0), principal: requester.map(|requester| &*requester.principal) }
    }
}

/// Decides whether a change fits into the memory limit. That is a [`SharedLimit`], with a reserve.
#[derive(Clone, Copy)]
pub(super) struct MemoryRoom<'a> {
    /// The memory of all groups. It is `None` only in tests without a limit.
    total: Option<&'a Holdings>,
    principal: Option<&'a str>,
}

impl MemoryRoom<'_> {
    #[cfg(test)]
    pub(super) const UNLIMITED: Self = Self { total: None, principal: None };

    /// Whether `growth` more bytes are within the limit. This counts nothing yet, so concurrent requests together can
    /// exceed the limit by their own sizes.
    pub(super) fn fits(self, growth: usize) -> bool {
        let Some(total) = self.total else { return true };
        let limit = SharedLimit::fixed(MAX_BYTES);
        let fits_without_reserve = total.admits_at(limit, total.total(), None, growth as u64);
        if fits_without_reserve {
            return true;
        }

        // Only a principal can use the reserve.
        self.principal.is_some() && total.admits_at(limit, total.total(), self.principal, growth as u64)
    }
}

/// The part of one group in [`GroupMemory`], which is subtracted on drop.
#[derive(Debug)]
pub(super) struct GroupMemoryShare(Holding);

impl GroupMemoryShare {
    /// Returns a share of 0 bytes that is not charged to a principal yet.
    pub(super) fn new(total: &GroupMemory) -> Self {
        Self(total.0.take(None, 0))
    }

    pub(super) fn set(&mut self, bytes: usize) {
        self.0.set(bytes as u64);
    }

    pub(super) fn assign(&mut self, principal: &str) {
        self.0.assign(principal);
    }

    /// The principal that this memory is charged to.
    pub(super) fn holder(&self) -> Option<&str> {
        self.0.holder()
    }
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
        assert!(total.room(None).fits(100) && !total.room(None).fits(101));
        drop(first);
        assert!(total.room(None).fits(150) && !total.room(None).fits(151));
        second.set(MAX_BYTES + 1);
        assert!(total.room(None).fits(0), "requests that need no memory are accepted");
        drop(second);
        assert_eq!(total.bytes(), 0);
    }
}
