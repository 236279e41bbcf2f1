//! The lock of a group, and the queue in which its requests wait while one of them is slow.
//!
//! Usually a request locks its group at once. Before slow work, it takes the group's *turn*. Later requests then wait in a queue, in
//! their order, and occupy no thread. Code that visits many groups reads the summary here, so that it need not wait for a slow one.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use kafka_protocol::ResponseError;
use lockgate_log::append_lock::AppendLock;
use parking_lot::{Mutex, MutexGuard};

use super::coordinator::GroupEntry;
use super::memory::GroupSize;
use super::state::Group;
use crate::runtime::detach_if_waiting;

pub struct GroupLock {
    group: AppendLock<Group>,
    turn: tokio::sync::Mutex<()>,
    /// Includes the request that has the turn.
    queued_requests: AtomicUsize,
    size: Mutex<GroupSize>,
    may_have_pending_offsets: AtomicBool,
}

impl GroupLock {
    pub(super) fn new(group: Group) -> Self {
        Self {
            turn: tokio::sync::Mutex::new(()),
            queued_requests: AtomicUsize::new(0),
            size: Mutex::new(group.size()),
            may_have_pending_offsets: AtomicBool::new(!group.offsets.pending.is_empty()),
            group: AppendLock::new(group),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Group> {
        self.group.lock()
    }

    /// Returns at once unless the group is busy. The caller must be polled until it drops the turn: see [`detach_if_waiting`].
    pub(super) async fn wait_for_turn(&self) -> Turn<'_> {
        let mut turn = Turn { lock: self, is_queued: false, _guard: None };
        if self.is_busy() {
            turn.hold().await;
        }
        turn
    }

    pub(super) fn is_busy(&self) -> bool {
        self.queued_requests.load(SeqCst) > 0
    }

    /// The group's size after its last change.
    pub(super) fn size(&self) -> GroupSize {
        *self.size.lock()
    }

    pub(super) fn may_have_pending_offsets(&self) -> bool {
        self.may_have_pending_offsets.load(SeqCst)
    }

    /// Has to precede the append of a transaction's offsets, so that the marker behind them cannot miss the group.
    pub(super) fn expect_pending_offsets(&self) {
        self.may_have_pending_offsets.store(true, SeqCst);
    }

    /// Has to follow each change, while the group is still locked.
    pub(super) fn update_summary(&self, group: &Group) {
        *self.size.lock() = group.size();
        self.may_have_pending_offsets.store(!group.offsets.pending.is_empty(), SeqCst);
    }
}

/// The right to lock a group without overtaking earlier requests.
pub(super) struct Turn<'a> {
    lock: &'a GroupLock,
    is_queued: bool,
    _guard: Option<tokio::sync::MutexGuard<'a, ()>>,
}

impl Turn<'_> {
    /// Makes later requests wait until the turn is dropped.
    pub(super) async fn hold(&mut self) {
        if self.is_queued {
            return;
        }

        self.is_queued = true;
        self.lock.queued_requests.fetch_add(1, SeqCst);
        // Otherwise Tokio could make the request yield before it has its place in the queue.
        self._guard = Some(tokio::task::coop::unconstrained(self.lock.turn.lock()).await);
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.is_queued {
            self.lock.queued_requests.fetch_sub(1, SeqCst);
        }
    }
}

/// Calls `work` after the requests that are queued for the group.
pub(super) async fn in_turn<T: Send + 'static>(
    entry: Arc<GroupEntry>,
    work: impl FnOnce(&Arc<GroupEntry>) -> T + Send + 'static,
) -> Result<T, ResponseError> {
    if !entry.is_busy() {
        return Ok(work(&entry));
    }

    detach_if_waiting(async move {
        let _turn = entry.wait_for_turn().await;
        work(&entry)
    })
    .await
}
