//! The shards that this broker opens, serves and releases.
//!
//! A *proof* is a request to the bucket which shows that no other broker had opened a shard when the request began. A new
//! owner has *settled* when the leases that earlier owners got from their own proofs have expired.
//!
//! Invariant: a shard is served only after a controller has confirmed its owner with a proof that is younger than the
//! opening. Then no other broker can be confirmed, and the leases of earlier owners have expired.

use std::collections::BTreeMap;

use super::event::Effect;
use super::lease::{LateLease, Lease};
use super::message::{Action, CATALOG_SHARD, Claim, Epoch, Order, OrderId, ShardId, View};
use super::time::{ActiveTime, ClockReading, Moment, MonotonicTime};
use super::timing::ClusterTiming;

/// A released shard is closed after this time, even if no next owner is known (ms).
const CLOSE_AFTER_MS: u64 = 15_000;

#[derive(Debug)]
enum ShardHandle {
    Opening {
        settle_ms: u64,
        order: Option<OrderId>,
    },
    Open(OpenShard),
    /// The shard is not served any more, and closes when the next owner has opened it.
    Stopped {
        epoch: Epoch,
        since: ActiveTime,
    },
}

#[derive(Debug)]
struct OpenShard {
    epoch: Epoch,
    /// The order whose result the controller may not have seen yet.
    order: Option<OrderId>,
    opened: ClockReading,
    /// Nothing is acknowledged before this time.
    settled: ActiveTime,
    /// A controller has confirmed this owner.
    confirmed: bool,
    /// The shard is served: it is confirmed and has settled.
    active: bool,
    stopping: bool,
    /// The lease from the controller.
    granted: Option<Lease>,
    /// The lease from this broker's own proofs.
    proven: Option<Lease>,
    late: Option<LateLease>,
    proof_asked: Option<ActiveTime>,
    undurable_since: Option<MonotonicTime>,
    journal_copies: u32,
}

impl OpenShard {
    fn new(at: &Moment, epoch: Epoch, settle_ms: u64, order: Option<OrderId>) -> Self {
        Self {
            epoch,
            order,
            opened: at.now,
            settled: at.active_time + settle_ms,
            confirmed: false,
            active: false,
            stopping: false,
            granted: None,
            proven: None,
            late: None,
            proof_asked: None,
            undurable_since: None,
            journal_copies: 0,
        }
    }

    /// Remembers a lease as late if the shard has no valid one left. Call it before the lease is stored.
    fn note_if_late(&mut self, lease: Lease, now: ClockReading) {
        if self.active && self.lease_left_ms(now) == 0 {
            LateLease::update(&mut self.late, lease, now);
        }
    }

    fn lease_left_ms(&self, now: ClockReading) -> u64 {
        [self.granted, self.proven].into_iter().flatten().map(|lease| lease.remaining_ms(now)).max().unwrap_or(0)
    }
}

#[derive(Debug)]
pub(super) struct ShardOwnership {
    timing: ClusterTiming,
    handles: BTreeMap<ShardId, ShardHandle>,
    /// The last followed order for each shard.
    followed: BTreeMap<ShardId, OrderId>,
    /// The last order for each shard that this broker could not carry out. Heartbeats report them.
    failed: BTreeMap<ShardId, OrderId>,
    /// Whether the controller should get a heartbeat immediately.
    pub(super) has_news: bool,
}

impl ShardOwnership {
    pub(super) fn new(timing: ClusterTiming) -> Self {
        Self { timing, handles: BTreeMap::new(), followed: BTreeMap::new(), failed: BTreeMap::new(), has_news: false }
    }

    /// Opens shard 0 in order to become controller.
    pub(super) fn open_catalog(&mut self, expected: Epoch, settle_ms: u64, effects: &mut Vec<Effect>) {
        self.open(CATALOG_SHARD, expected, settle_ms, None, effects);
    }

    fn open(
        &mut self,
        shard: ShardId,
        expected: Epoch,
        settle_ms: u64,
        order: Option<OrderId>,
        effects: &mut Vec<Effect>,
    ) {
        self.drop_handle(shard, effects);
        self.handles.insert(shard, ShardHandle::Opening { settle_ms, order });
        effects.push(Effect::OpenShard { shard, expected });
    }

    /// Removes a handle and closes its shard.
    fn drop_handle(&mut self, shard: ShardId, effects: &mut Vec<Effect>) {
        match self.handles.remove(&shard) {
            Some(ShardHandle::Open(open)) => {
                self.has_news = true;
                // The order is reported as failed. If the controller has missed the claim, it would otherwise wait for a timeout.
                if let Some(order) = open.order {
                    self.failed.insert(shard, order);
                }
                if open.active {
                    effects.push(Effect::ShardLost { shard, epoch: open.epoch });
                }
                effects.push(Effect::CloseShard { shard, epoch: open.epoch });
            }
            Some(ShardHandle::Stopped { epoch, .. }) => effects.push(Effect::CloseShard { shard, epoch }),
            // An opening cannot be cancelled, so its handle stays until it ends.
            Some(opening @ ShardHandle::Opening { .. }) => {
                self.handles.insert(shard, opening);
            }
            None => {}
        }
    }

    /// Follows the controller's orders. Without `accepts_shards`, an order to open a shard is reported as failed.
    pub(super) fn follow(&mut self, at: &Moment, orders: &[Order], accepts_shards: bool, effects: &mut Vec<Effect>) {
        for order in orders {
            let newest = self.followed.get(&order.shard);
            if newest.is_some_and(|newest| *newest >= order.id) || order.shard == CATALOG_SHARD {
                continue;
            }
            // An order that arrives during an opening is skipped. The controller repeats it.
            if matches!(self.handles.get(&order.shard), Some(ShardHandle::Opening { .. })) {
                continue;
            }

            self.followed.insert(order.shard, order.id);
            match order.action {
                // This broker has opened the shard already, and the controller has not seen the claim yet.
                Action::Own { expected, .. } if self.epoch(order.shard).is_some_and(|epoch| epoch > expected) => {
                    if let Some(ShardHandle::Open(open)) = self.handles.get_mut(&order.shard) {
                        open.order = Some(order.id);
                    }
                }
                Action::Own { .. } if !accepts_shards => {
                    self.failed.insert(order.shard, order.id);
                    self.has_news = true;
                }
                Action::Own { expected, settle_ms } => {
                    self.open(order.shard, expected, settle_ms, Some(order.id), effects);
                }
                Action::Release { epoch } => self.release(at, order.shard, epoch, effects),
            }
        }
    }

    /// Stops serving a shard, unless it is open in a later epoch than `epoch`. A served shard has to stop its writes first.
    fn release(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) {
        let Some(ShardHandle::Open(open)) = self.handles.get_mut(&shard) else { return };
        if open.epoch > epoch {
            return;
        }

        if !open.active {
            let stopped = ShardHandle::Stopped { epoch: open.epoch, since: at.active_time };
            self.handles.insert(shard, stopped);
            self.has_news = true;
        } else if !open.stopping {
            open.stopping = true;
            effects.push(Effect::StopWrites { shard, epoch: open.epoch });
        }
    }

    /// Stops writing to shard 0 in order to hand it over.
    pub(super) fn release_catalog(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let any_epoch = Epoch::MAX;
        self.release(at, CATALOG_SHARD, any_epoch, effects);
    }

    /// Takes an opened shard, or closes it if it is not expected. Returns whether it was expected.
    pub(super) fn opened(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) -> bool {
        match self.handles.get(&shard) {
            Some(&ShardHandle::Opening { settle_ms, order }) => {
                self.handles.insert(shard, ShardHandle::Open(OpenShard::new(at, epoch, settle_ms, order)));
                self.has_news = true;
                true
            }
            _ => {
                effects.push(Effect::CloseShard { shard, epoch });
                false
            }
        }
    }

    pub(super) fn open_failed(&mut self, shard: ShardId) {
        if let Some(&ShardHandle::Opening { order, .. }) = self.handles.get(&shard) {
            self.handles.remove(&shard);
            if let Some(order) = order {
                self.failed.insert(shard, order);
            }
            self.has_news = true;
        }
    }

    /// Removes a failed handle. Returns whether it was open.
    pub(super) fn handle_failed(&mut self, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) -> bool {
        let current = self.epoch(shard) == Some(epoch);
        let stopped =
            matches!(self.handles.get(&shard), Some(ShardHandle::Stopped { epoch: stopped, .. }) if *stopped == epoch);
        if current || stopped {
            self.drop_handle(shard, effects);
        }
        current
    }

    /// Takes a proof that no other broker had opened the shard at `began`.
    pub(super) fn proved(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, began: ClockReading) {
        let lease = Lease::new(began, self.timing.proven_lease_ms);
        if let Some(open) = self.open_mut(shard, epoch) {
            open.note_if_late(lease, at.now);
            open.proven = Lease::longer(open.proven, lease, at.now);
        }
    }

    pub(super) fn writes_stopped(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) {
        if self.open_mut(shard, epoch).is_some_and(|open| open.stopping) {
            effects.push(Effect::ShardLost { shard, epoch });
            self.handles.insert(shard, ShardHandle::Stopped { epoch, since: at.active_time });
            self.has_news = true;
        }
    }

    pub(super) fn undurable(&mut self, shard: ShardId, epoch: Epoch, since: Option<MonotonicTime>) {
        if let Some(open) = self.open_mut(shard, epoch) {
            open.undurable_since = since;
        }
    }

    pub(super) fn set_journal_copies(&mut self, shard: ShardId, epoch: Epoch, copies: u32) {
        if let Some(open) = self.open_mut(shard, epoch) {
            open.journal_copies = copies;
        }
    }

    /// Takes the controller's confirmation, with a lease of `lease_ms` that starts at `from`. `proof` is the start of the
    /// controller's proof for shard 0, on this machine's clocks.
    pub(super) fn granted(
        &mut self,
        at: &Moment,
        granted: &[(ShardId, Epoch)],
        proof: ClockReading,
        from: ClockReading,
        lease_ms: u64,
    ) {
        debug_assert!(from.monotonic <= proof.monotonic, "a shard lease never starts after its proof");

        let lease = Lease::new(from, lease_ms);
        for (shard, epoch) in granted {
            if let Some(open) = self.open_mut(*shard, *epoch) {
                open.note_if_late(lease, at.now);
                open.granted = Lease::longer(open.granted, lease, at.now);
                open.order = None;
                // Only a proof from after the opening shows that the controller was still in charge then.
                if proof.monotonic > open.opened.monotonic {
                    open.confirmed = true;
                }
            }
        }
    }

    /// Confirms this broker as the owner of shard 0, after it has created the controller object.
    pub(super) fn confirm_catalog(&mut self) {
        if let Some(ShardHandle::Open(open)) = self.handles.get_mut(&CATALOG_SHARD) {
            open.confirmed = true;
        }
    }

    /// Removes expired leases, which must not become valid again when the wall clock is set back. With `all`, removes
    /// every lease.
    pub(super) fn end_leases(&mut self, now: ClockReading, all: bool) {
        for handle in self.handles.values_mut() {
            let ShardHandle::Open(open) = handle else { continue };
            if all {
                open.granted = None;
                open.late = None;
                open.proven = None;
            } else {
                open.granted = open.granted.filter(|lease| lease.holds(now));
                open.late = open.late.filter(|late| late.is_recent(now));
                open.proven = open.proven.filter(|lease| lease.holds(now));
            }
        }
    }

    /// Activates confirmed shards, and requests proofs before leases expire.
    pub(super) fn tick(&mut self, at: &Moment, view: &View, effects: &mut Vec<Effect>) {
        let mut shards_to_close = Vec::new();
        for (shard, handle) in &mut self.handles {
            match handle {
                ShardHandle::Open(open) => {
                    let has_become_active = activate(at, *shard, open, effects);
                    if has_become_active {
                        self.has_news = true;
                    }
                    ask_for_proof(at, *shard, open, &self.timing, effects);
                }
                ShardHandle::Stopped { epoch, since } => {
                    let taken_over = view.shards.get(shard).is_some_and(|current| current.epoch > *epoch);
                    if taken_over || at.active_time.since(*since) > CLOSE_AFTER_MS {
                        shards_to_close.push(*shard);
                    }
                }
                ShardHandle::Opening { .. } => {}
            }
        }

        for shard in shards_to_close {
            self.drop_handle(shard, effects);
        }
    }

    /// Releases all shards immediately.
    pub(super) fn release_all(&mut self, effects: &mut Vec<Effect>) {
        let shards: Vec<_> = self.handles.keys().copied().collect();
        for shard in shards {
            self.drop_handle(shard, effects);
        }
    }

    /// The shards for the next heartbeat.
    pub(super) fn claims(&self, at: &Moment) -> Vec<Claim> {
        let mut claims = Vec::new();
        for (&shard, handle) in &self.handles {
            if shard != CATALOG_SHARD
                && let ShardHandle::Open(open) = handle
            {
                claims.push(Claim {
                    shard,
                    epoch: open.epoch,
                    active: open.active,
                    undurable_ms: open.undurable_since.map_or(0, |since| at.now.monotonic.since(since)),
                    journal_copies: open.journal_copies,
                });
            }
        }
        claims
    }

    /// Age of the oldest write that is not durable yet (ms); 0 if there is none.
    pub(super) fn undurable_ms(&self, at: &Moment, shard: ShardId) -> u64 {
        match self.handles.get(&shard) {
            Some(ShardHandle::Open(open)) => open.undurable_since.map_or(0, |since| at.now.monotonic.since(since)),
            _ => 0,
        }
    }

    pub(super) fn failed_orders(&self) -> Vec<(ShardId, OrderId)> {
        self.failed.iter().map(|(shard, order)| (*shard, *order)).collect()
    }

    pub(super) fn opening(&self) -> Vec<ShardId> {
        self.shards().filter(|shard| matches!(self.handles[shard], ShardHandle::Opening { .. })).collect()
    }

    pub(super) fn late_leases(&self) -> impl Iterator<Item = ((ShardId, Epoch), LateLease)> {
        self.handles.iter().filter_map(|(shard, handle)| match handle {
            ShardHandle::Open(open) if *shard != CATALOG_SHARD => Some(((*shard, open.epoch), open.late?)),
            _ => None,
        })
    }

    /// Shards that are open, being opened, or not closed yet.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.handles.keys().copied()
    }

    /// The epoch in which the shard is served, if it is.
    pub(super) fn active(&self, shard: ShardId) -> Option<Epoch> {
        match self.handles.get(&shard) {
            Some(ShardHandle::Open(open)) if open.active => Some(open.epoch),
            _ => None,
        }
    }

    /// The longest valid lease for reads of a shard.
    pub(super) fn lease(&self, shard: ShardId, now: ClockReading) -> Option<Lease> {
        match self.handles.get(&shard) {
            Some(ShardHandle::Open(open)) if open.active => {
                debug_assert!(open.confirmed, "only a confirmed owner reads under a lease");
                let leases = [open.granted, open.proven].into_iter().flatten();
                leases.filter(|lease| lease.holds(now)).max_by_key(|lease| lease.remaining_ms(now))
            }
            _ => None,
        }
    }

    /// The epoch of an open shard.
    pub(super) fn epoch(&self, shard: ShardId) -> Option<Epoch> {
        match self.handles.get(&shard) {
            Some(ShardHandle::Open(open)) => Some(open.epoch),
            _ => None,
        }
    }

    pub(super) fn serves_nothing(&self) -> bool {
        self.shards().all(|shard| self.active(shard).is_none())
    }

    /// Whether no shard is open or being opened.
    pub(super) fn is_idle(&self) -> bool {
        self.handles.values().all(|handle| matches!(handle, ShardHandle::Stopped { .. }))
    }

    fn open_mut(&mut self, shard: ShardId, epoch: Epoch) -> Option<&mut OpenShard> {
        match self.handles.get_mut(&shard) {
            Some(ShardHandle::Open(open)) if open.epoch == epoch => Some(open),
            _ => None,
        }
    }
}

/// Starts to serve a shard that is confirmed and has settled. Returns whether it did so now.
fn activate(at: &Moment, shard: ShardId, open: &mut OpenShard, effects: &mut Vec<Effect>) -> bool {
    let due = open.confirmed && !open.active && at.active_time >= open.settled;
    if due {
        open.active = true;
        effects.push(Effect::ShardActive { shard, epoch: open.epoch });
    }
    due
}

/// Requests a proof if one is due. The controller always needs a recent one for shard 0, because the leases of all
/// brokers depend on it. Other shards are proved only if the controller does not renew their leases.
fn ask_for_proof(at: &Moment, shard: ShardId, open: &mut OpenShard, timing: &ClusterTiming, effects: &mut Vec<Effect>) {
    let needed = match shard {
        CATALOG_SHARD => true,
        _ => open.active && open.lease_left_ms(at.now) < timing.proven_lease_ms / 2,
    };
    let recent = open.proof_asked.is_some_and(|asked| at.active_time.since(asked) < timing.proof_interval_ms);
    if needed && !recent {
        open.proof_asked = Some(at.active_time);
        effects.push(Effect::ProveShard { shard, epoch: open.epoch });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = 1;

    fn own(number: u64) -> Order {
        Order { id: OrderId { controller: 1, number }, shard: SHARD, action: Action::Own { expected: 7, settle_ms: 0 } }
    }

    #[test]
    fn shard_that_fails_before_the_controller_has_seen_its_claim_fails_its_order() {
        let at = Moment { now: ClockReading::default(), active_time: ActiveTime::default(), bucket_ms: 0 };
        let failed_after = |between: &dyn Fn(&mut ShardOwnership)| {
            let mut ownership = ShardOwnership::new(ClusterTiming::default());
            ownership.follow(&at, &[own(1)], true, &mut Vec::new());
            assert!(ownership.opened(&at, SHARD, 8, &mut Vec::new()));
            between(&mut ownership);
            assert!(ownership.handle_failed(SHARD, 8, &mut Vec::new()));
            ownership.failed_orders()
        };
        assert_eq!(failed_after(&|_| {}), [(SHARD, own(1).id)]);
        assert_eq!(failed_after(&|open| open.follow(&at, &[own(2)], true, &mut Vec::new())), [(SHARD, own(2).id)]);
        assert_eq!(failed_after(&|open| open.granted(&at, &[(SHARD, 8)], at.now, at.now, 2_000)), []);
    }
}
