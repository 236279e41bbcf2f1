//! Limits how many merges run at once. Each merge needs a slot. All shards of a broker share the slots,
//! and get them in the order in which they asked.
//!
//! The slots limit memory. A large merge buffers 1 MiB and the index of each of its up to 16 inputs, and 10 MiB of its output.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits::SMALL_MERGES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MergeKind {
    /// A merge of metadata, or of few bytes. These have their own slots.
    Small,
    /// A large merge of L0 files.
    L0,
    /// A merge of sorted runs. These may take minutes, so they get at most half of the large slots.
    Runs,
}

pub(crate) struct MergeSlots {
    /// The number of slots that [`MergeKind::L0`] and [`MergeKind::Runs`] share.
    large_merges: usize,
    state: Mutex<SlotState>,
}

#[derive(Default)]
struct SlotState {
    last_shard_id: u64,
    /// The running merges, by the id of their [`ShardSlots`].
    running: HashMap<u64, Vec<MergeKind>>,
    /// The requests for a slot, oldest first.
    waiting: Vec<SlotRequest>,
}

/// A shard's request for one slot.
struct SlotRequest {
    shard: u64,
    kind: MergeKind,
    wake: Arc<Notify>,
}

impl MergeSlots {
    pub(super) fn new(large_merges: usize) -> Arc<Self> {
        assert!(large_merges >= 2, "merges of runs leave a slot for L0 files");
        Arc::new(Self { large_merges, state: Mutex::default() })
    }

    /// Registers a shard. `wake` is notified when a slot is free that the shard has asked for.
    pub(crate) fn for_shard(self: &Arc<Self>, wake: Arc<Notify>) -> ShardSlots {
        let mut state = self.state.lock();
        state.last_shard_id += 1;
        ShardSlots { slots: self.clone(), shard: state.last_shard_id, wake }
    }

    fn has_room(&self, used_slots: &[MergeKind], kind: MergeKind) -> bool {
        let count = |kind| used_slots.iter().filter(|slot| **slot == kind).count();
        let has_large_slot = count(MergeKind::L0) + count(MergeKind::Runs) < self.large_merges;
        match kind {
            MergeKind::Small => count(MergeKind::Small) < SMALL_MERGES,
            MergeKind::L0 => has_large_slot,
            MergeKind::Runs => has_large_slot && count(MergeKind::Runs) < self.large_merges / 2,
        }
    }
}

/// One shard's use of the slots. Dropping it frees them.
pub(crate) struct ShardSlots {
    slots: Arc<MergeSlots>,
    shard: u64,
    wake: Arc<Notify>,
}

impl ShardSlots {
    /// Replaces the shard's running merges and its requests for slots. Returns the wanted kinds that have got a slot, which
    /// count as running from now on.
    pub(crate) fn update(&self, running: &[MergeKind], wanted: &[MergeKind]) -> Vec<MergeKind> {
        let mut state = self.slots.state.lock();
        self.update_requests(&mut state.waiting, wanted);

        // Hand out the free slots in the order of the queue.
        state.running.remove(&self.shard);
        let mut used_slots: Vec<_> = state.running.values().flatten().chain(running).copied().collect();
        let mut granted = Vec::new();
        for request in std::mem::take(&mut state.waiting) {
            if !self.slots.has_room(&used_slots, request.kind) {
                state.waiting.push(request);
                continue;
            }

            used_slots.push(request.kind);
            if request.shard == self.shard {
                granted.push(request.kind);
            } else {
                // The request stays queued, and so reserves the slot until its shard takes it or no longer wants it.
                request.wake.notify_one();
                state.waiting.push(request);
            }
        }

        if !running.is_empty() || !granted.is_empty() {
            state.running.insert(self.shard, [running, &granted].concat());
        }
        granted
    }

    /// Makes this shard's requests in the queue match `wanted`. A request that is already queued keeps its place.
    fn update_requests(&self, queue: &mut Vec<SlotRequest>, wanted: &[MergeKind]) {
        queue.retain(|request| request.shard != self.shard || wanted.contains(&request.kind));
        for &kind in wanted {
            let is_queued = queue.iter().any(|request| request.shard == self.shard && request.kind == kind);
            if !is_queued {
                queue.push(SlotRequest { shard: self.shard, kind, wake: self.wake.clone() });
            }
        }
    }
}

impl Drop for ShardSlots {
    fn drop(&mut self) {
        // Running nothing and wanting nothing frees the slots, and wakes the shards that wait for them.
        self.update(&[], &[]);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::MergeKind::{L0, Runs, Small};
    use super::*;

    fn three_shards() -> [ShardSlots; 3] {
        let slots = MergeSlots::new(2);
        [(); 3].map(|()| slots.for_shard(Arc::default()))
    }

    fn is_woken(shard: &ShardSlots) -> bool {
        shard.wake.notified().now_or_never().is_some()
    }

    #[test]
    fn merges_of_runs_leave_slots_for_l0_files_and_headers() {
        let [one, two, three] = three_shards();
        assert_eq!(one.update(&[], &[Runs, Small]), [Runs, Small]);
        assert_eq!(two.update(&[], &[Runs, L0, Small]), [L0, Small]);
        assert_eq!(three.update(&[], &[L0, Small]), []);
        assert_eq!(two.update(&[L0], &[Runs]), []);
        assert_eq!(three.update(&[], &[L0, Small]), [Small]);
    }

    #[test]
    fn shards_take_turns() {
        let [one, two, three] = three_shards();
        assert_eq!((one.update(&[], &[L0]), two.update(&[], &[L0])), (vec![L0], vec![L0]));
        assert!(three.update(&[], &[L0]).is_empty() && !is_woken(&three));
        assert_eq!(one.update(&[], &[L0]), [], "its merge is finished, but another shard has waited");
        assert!(is_woken(&three) && !is_woken(&one));
        assert_eq!(three.update(&[], &[L0]), [L0]);
        drop(two);
        assert!(is_woken(&one));
        assert_eq!(one.update(&[], &[L0]), [L0]);
    }
}
