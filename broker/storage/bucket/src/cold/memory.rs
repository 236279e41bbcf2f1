//! The memory for batches that are loaded for consumers.
//!
//! A load reserves its memory before it reads. The reservation then [travels with the bytes](Reservation::attach_to), so it
//! ends only when neither the read-ahead nor a response has them.
//!
//! While loads wait, memory is *short*, and whoever holds it without need gives it up: chunks expire sooner, fetches stop waiting
//! for more records, and connections whose clients do not read are closed.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, watch};

const BYTES_PER_PERMIT: usize = 1 << 10;
/// Sizes with the same highest bit are one class.
const SIZE_CLASSES: usize = u32::BITS as usize;

pub(super) struct LoadMemory {
    /// It is granted in order, so that no consumer starves.
    free: Arc<Semaphore>,
    total_permits: u32,
    /// The number of loads that wait. Receivers are woken only when it rises from 0 to 1.
    waiters: watch::Sender<usize>,
    /// A lock for each class of sizes, see [`Self::reserve_in_turn`].
    turns: [Mutex<()>; SIZE_CLASSES],
}

/// Memory that is reserved until this is dropped.
pub(super) struct Reservation(OwnedSemaphorePermit);

impl LoadMemory {
    pub(super) fn new(bytes: usize) -> Self {
        let permits = u32::try_from(bytes / BYTES_PER_PERMIT).unwrap_or(u32::MAX).max(1);
        Self {
            free: Arc::new(Semaphore::new(permits as usize)),
            total_permits: permits,
            waiters: watch::Sender::new(0),
            turns: Default::default(),
        }
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.total_permits as usize * BYTES_PER_PERMIT
    }

    pub(super) fn is_short(&self) -> bool {
        *self.waiters.borrow() > 0
    }

    /// Watches the number of loads that wait.
    pub(super) fn watch_waiters(&self) -> watch::Receiver<usize> {
        self.waiters.subscribe()
    }

    pub(super) async fn reserve(&self, bytes: usize) -> Reservation {
        let permits = self.permits_for(bytes);
        if let Ok(permit) = self.free.clone().try_acquire_many_owned(permits) {
            return Reservation(permit);
        }

        let _waiter = Waiter::new(&self.waiters);
        Reservation(self.free.clone().acquire_many_owned(permits).await.expect("the semaphore is never closed"))
    }

    /// Reserves memory for a batch that is larger than its load expected. Only one such load of each class of sizes is in the
    /// queue at a time. So other loads wait for one large batch, and not for hundreds.
    pub(super) async fn reserve_in_turn(&self, bytes: usize) -> Reservation {
        let class = self.permits_for(bytes).max(1).ilog2() as usize;
        let _turn = self.turns[class].lock().await;
        self.reserve(bytes).await
    }

    /// Shrinks or grows a reservation to `bytes`. If that would have to wait, it ends the reservation instead, because two
    /// growing loads could wait for each other.
    pub(super) fn try_resize(&self, reservation: Reservation, bytes: usize) -> Option<Reservation> {
        let Reservation(mut permit) = reservation;
        let permits = self.permits_for(bytes);
        if let Some(part) = permit.split(permits as usize) {
            return Some(Reservation(part));
        }

        let missing_permits = permits - permit.num_permits() as u32;
        permit.merge(self.free.clone().try_acquire_many_owned(missing_permits).ok()?);
        Some(Reservation(permit))
    }

    /// The permits that this many bytes need. A batch that is larger than the memory gets all of it.
    fn permits_for(&self, bytes: usize) -> u32 {
        bytes.div_ceil(BYTES_PER_PERMIT).min(self.total_permits as usize) as u32
    }
}

impl Reservation {
    /// Returns the same bytes, which keep the reservation until their last clone or slice is dropped.
    pub(super) fn attach_to(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { bytes, _reservation: Arc::clone(self) })
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Counts a load while it waits for memory.
struct Waiter<'a> {
    waiters: &'a watch::Sender<usize>,
}

impl<'a> Waiter<'a> {
    fn new(waiters: &'a watch::Sender<usize>) -> Self {
        waiters.send_if_modified(|count| {
            *count += 1;
            *count == 1
        });
        Self { waiters }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.waiters.send_if_modified(|count| {
            *count -= 1;
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn memory_is_free_when_the_last_slice_is_dropped() {
        let memory = LoadMemory::new(8 * MIB);
        let bytes = Arc::new(memory.reserve(7 * MIB).await).attach_to(Bytes::from_static(b"records"));
        let slice = bytes.slice(3..);
        drop(bytes);

        let mut next = pin!(memory.reserve(7 * MIB));
        assert!(poll!(&mut next).is_pending() && memory.is_short());
        drop(slice);
        assert!(poll!(&mut next).is_ready() && !memory.is_short());
    }

    #[tokio::test]
    async fn other_loads_wait_for_one_large_batch_and_not_for_all() {
        let memory = LoadMemory::new(8 * MIB);
        let held = memory.reserve(8 * MIB).await;
        let mut large_loads: Vec<_> = (0..10).map(|_| Box::pin(memory.reserve_in_turn(7 * MIB))).collect();
        for load in &mut large_loads {
            assert!(poll!(load).is_pending());
        }
        let mut small_load = pin!(memory.reserve(MIB / 4));
        let mut smaller_batch = pin!(memory.reserve_in_turn(MIB / 2));
        assert!(poll!(&mut small_load).is_pending() && poll!(&mut smaller_batch).is_pending());

        drop(held);
        assert!(poll!(&mut small_load).is_ready() && poll!(&mut smaller_batch).is_ready());
        for load in large_loads {
            load.await;
        }
    }

    #[tokio::test]
    async fn reservation_that_cannot_grow_ends() {
        let memory = LoadMemory::new(8 * MIB);
        let other = memory.try_resize(memory.reserve(MIB).await, 6 * MIB).expect("it grows");
        assert!(memory.try_resize(memory.reserve(MIB).await, 3 * MIB).is_none());
        assert_eq!(memory.free.available_permits() * BYTES_PER_PERMIT, 2 * MIB);

        let _other = memory.try_resize(other, MIB).expect("it shrinks");
        assert_eq!(memory.free.available_permits() * BYTES_PER_PERMIT, 7 * MIB);
    }
}
