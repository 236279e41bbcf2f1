//! An amount of memory that users share.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use lockgate_auth::Principal;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const BYTES_PER_PERMIT: usize = 1 << 10;

/// Gives out memory in the order of the requests for it. A user has or waits for at most half of it, so that many
/// requests of one user leave room for others. A single request may be larger than that, and then takes the whole share.
pub(super) struct SharedMemory {
    units: u32,
    total: Arc<Semaphore>,
    /// The share of each user that has or waits for memory.
    shares: Mutex<HashMap<Principal, Weak<Semaphore>>>,
}

/// Memory that is reserved until this is dropped.
pub struct MemoryPermit {
    _share: OwnedSemaphorePermit,
    _total: OwnedSemaphorePermit,
}

impl SharedMemory {
    pub(super) fn new(bytes: usize) -> Self {
        let units = u32::try_from(bytes / BYTES_PER_PERMIT).unwrap_or(u32::MAX);
        Self { units, total: Arc::new(Semaphore::new(units as usize)), shares: Mutex::default() }
    }

    pub(super) fn capacity(&self) -> usize {
        self.units as usize * BYTES_PER_PERMIT
    }

    /// Waits for this much memory, or for all of it if that is less.
    pub(super) async fn acquire(&self, user: &Principal, bytes: usize) -> MemoryPermit {
        const OPEN: &str = "the semaphores are never closed";
        let units = self.units_of(bytes);
        let share = self.share_of(user).acquire_many_owned(units.min(self.share_units())).await.expect(OPEN);
        let total = Arc::clone(&self.total).acquire_many_owned(units).await.expect(OPEN);
        MemoryPermit { _share: share, _total: total }
    }

    /// Like [`Self::acquire`], but returns `None` instead of waiting.
    pub(super) fn try_acquire(&self, user: &Principal, bytes: usize) -> Option<MemoryPermit> {
        let units = self.units_of(bytes);
        let share = self.share_of(user).try_acquire_many_owned(units.min(self.share_units())).ok()?;
        let total = Arc::clone(&self.total).try_acquire_many_owned(units).ok()?;
        Some(MemoryPermit { _share: share, _total: total })
    }

    fn units_of(&self, bytes: usize) -> u32 {
        bytes.min(self.capacity()).div_ceil(BYTES_PER_PERMIT) as u32
    }

    fn share_units(&self) -> u32 {
        self.units / 2
    }

    /// Returns the user's share, and creates it if needed. Shares that are no longer in use are removed then.
    fn share_of(&self, user: &Principal) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        if let Some(share) = shares.get(user).and_then(Weak::upgrade) {
            return share;
        }

        shares.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(self.share_units() as usize));
        shares.insert(user.clone(), Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_user_leaves_half_of_the_memory_to_others() {
        let memory = SharedMemory::new(100 * BYTES_PER_PERMIT);
        let [greedy, other, third] = ["greedy", "other", "third"].map(Principal::user);
        let first = memory.acquire(&greedy, 40 * BYTES_PER_PERMIT).await;
        let mut second = memory.acquire(&greedy, 40 * BYTES_PER_PERMIT).boxed();
        assert!((&mut second).now_or_never().is_none());

        let _other = memory
            .try_acquire(&other, 50 * BYTES_PER_PERMIT)
            .expect("a request that waits for its share takes nothing");
        assert!(memory.try_acquire(&third, 11 * BYTES_PER_PERMIT).is_none());
        drop(first);
        assert!(second.now_or_never().is_some());
    }

    #[tokio::test]
    async fn one_request_can_have_all_memory() {
        let memory = SharedMemory::new(100 * BYTES_PER_PERMIT);
        let [user, other] = ["app", "other"].map(Principal::user);
        let all = memory.acquire(&user, usize::MAX).await;
        assert!(memory.try_acquire(&other, 1).is_none());
        drop(all);
        assert!(memory.try_acquire(&other, 1).is_some());
    }
}
