//! The partitions of a session that may have records. A fetch visits only these, so idle partitions cost it nothing.
//!
//! A fetch that finds no records *parks*: it sleeps until a partition is added to its session's queue.
//! A partition with records wakes one parked fetch. That fetch wakes the next one if it leaves records behind, or if it
//! ends without visiting the partition.

use std::sync::Arc;

use indexmap::IndexSet;
use lockgate_log::store::PartitionId;
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(super) struct ReadyQueue {
    state: Mutex<State>,
    /// Wakes the session's fetch. It is also notified when records were loaded from the bucket.
    pub(super) notify: Arc<Notify>,
}

#[derive(Default)]
struct State {
    ready: IndexSet<PartitionId>,
    is_parked: bool,
    /// The partition that has woken the parked fetch.
    woken_for: Option<PartitionId>,
}

impl ReadyQueue {
    /// Adds a partition that may have records. Returns whether this has woken a parked fetch.
    pub(super) fn push(&self, id: PartitionId) -> bool {
        let mut state = self.state.lock();
        state.ready.insert(id);
        let was_parked = state.is_parked;
        if was_parked {
            state.is_parked = false;
            state.woken_for = Some(id);
            self.notify.notify_one();
        }
        was_parked
    }

    pub(super) fn take(&self) -> IndexSet<PartitionId> {
        std::mem::take(&mut self.state.lock().ready)
    }

    /// Parks the session's fetch. Returns false instead if partitions are ready.
    pub(super) fn park(&self) -> bool {
        let mut state = self.state.lock();
        state.is_parked = state.ready.is_empty();
        state.is_parked
    }

    /// Ends the wait of the session's fetch. Returns the partition that has woken it.
    pub(super) fn unpark(&self) -> Option<PartitionId> {
        let mut state = self.state.lock();
        state.is_parked = false;
        state.woken_for.take()
    }

    /// Puts partitions back at the end of a fetch. So that all get their turn, the unserved ones come first, then those that have
    /// become ready during the fetch, and last those whose records are in the response.
    pub(super) fn restore(&self, unserved: IndexSet<PartitionId>, served: &IndexSet<PartitionId>) {
        let mut state = self.state.lock();
        let mut new_queue = unserved;
        new_queue.extend(state.ready.iter().copied());

        // Inserting does not move a partition that the set already has, so the served ones are removed first.
        new_queue.retain(|id| !served.contains(id));
        new_queue.extend(served);

        if new_queue.is_empty() {
            new_queue.shrink_to_fit();
        }
        state.ready = new_queue;
    }
}
