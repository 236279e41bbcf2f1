//! One queue with the deadlines of all groups. Each group has at most one current timer. A heartbeat does not change
//! it: when the timer is due, the group checks which of its deadlines have passed.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::coordinator::GroupEntry;

#[derive(Default)]
pub(super) struct GroupTimers {
    queue: Mutex<BinaryHeap<Reverse<GroupTimer>>>,
    pub(super) earliest_changed: Notify,
}

struct GroupTimer {
    at: Instant,
    group: Weak<GroupEntry>,
}

pub(super) struct DueTimer {
    pub(super) due_at: Instant,
    pub(super) entry: Arc<GroupEntry>,
}

impl GroupTimers {
    pub(super) fn add(&self, at: Instant, entry: &Arc<GroupEntry>) {
        let mut queue = self.queue.lock();
        let is_first = queue.peek().is_none_or(|Reverse(first)| at < first.at);
        queue.push(Reverse(GroupTimer { at, group: Arc::downgrade(entry) }));
        drop(queue);

        if is_first {
            self.earliest_changed.notify_one();
        }
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.queue.lock().peek().map(|Reverse(first)| first.at)
    }

    /// Leaves out the timers of groups that have been dropped.
    pub(super) fn take_due(&self, now: Instant) -> Vec<DueTimer> {
        let mut queue = self.queue.lock();
        let mut due = Vec::new();
        while queue.peek().is_some_and(|Reverse(first)| first.at <= now) {
            if let Some(Reverse(timer)) = queue.pop()
                && let Some(group) = timer.group.upgrade()
            {
                due.push(DueTimer { due_at: timer.at, entry: group });
            }
        }
        due
    }
}

impl PartialEq for GroupTimer {
    fn eq(&self, other: &Self) -> bool {
        self.at == other.at
    }
}

impl Eq for GroupTimer {}

impl PartialOrd for GroupTimer {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for GroupTimer {
    fn cmp(&self, other: &Self) -> Ordering {
        self.at.cmp(&other.at)
    }
}
