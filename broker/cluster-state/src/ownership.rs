//! The shards that this broker opens, serves and releases.
//!
//! Data shards go through these steps:
//!
//! 1. *Opening*: the controller has ordered this broker to open the shard.
//! 2. *Claimed*: the shard is open in a new epoch, and the broker's heartbeats list it.
//! 3. *Confirmed*: the controller has answered a claim by granting a lease.
//! 4. *Active*: the broker serves the shard. For that it must also have [settled](super::assignment).
//! 5. *Stopping*: the controller has ordered the broker to release the shard, and the last writes are being made durable.
//! 6. *Stopped*: the broker neither serves nor claims the shard. It closes the shard when the next owner serves it.
//!
//! Shard 0 needs no orders or claims: a broker opens it in an election, and is confirmed by winning that election.
//!
//! Reads of an active shard need a [`Lease`], which has one of two sources:
//!
//! * The controller grants it in the answer to a heartbeat, based on the controller's proof for shard 0.
//! * The owner gives it to itself, based on its own proof for the shard.
//!
//! Invariant: a shard is served only after a controller has confirmed its owner with a proof that is younger than the
//! opening. Then no other broker can be confirmed, and the leases of earlier owners have expired.

use std::collections::BTreeMap;

use super::event::Effect;
use super::lease::{LateLease, Lease};
use super::message::{Action, CATALOG_SHARD, Claim, Epoch, Order, OrderId, ShardId, View};
use super::time::{ActiveTime, ClockReading, Moment, MonotonicTime};
use super::timing::ClusterTiming;

const MAX_WAIT_FOR_NEXT_OWNER_MS: u64 = 15_000;

/// The state of one shard on this broker.
#[derive(Debug)]
enum ShardHandle {
    Opening {
        /// For how long after the opening the broker has to wait before it serves the shard.
        settle_ms: u64,
        /// The order that started the opening; `None` for shard 0.
        order: Option<OrderId>,
    },
    Open(OpenShard),
    /// The shard is not served any more, and closes when the next owner has opened it.
    Stopped {
        epoch: Epoch,
        since: ActiveTime,
    },
}

/// The states in which a shard is open. The module's description explains them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Claimed,
    Confirmed,
    Active,
    /// An [`Effect::StopWrites`] is under way. The shard is served until that has ended.
    Stopping,
}

#[derive(Debug, Default)]
struct ShardLeases {
    from_controller: Option<Lease>,
    from_own_proof: Option<Lease>,
    /// The newest lease, from either source, that arrived while the shard had no valid one.
    late: Option<LateLease>,
}

impl ShardLeases {
    /// The valid lease with the most remaining time.
    fn longest(&self, now: ClockReading) -> Option<Lease> {
        let leases = [self.from_controller, self.from_own_proof].into_iter().flatten();
        leases.filter(|lease| lease.holds(now)).max_by_key(|lease| lease.remaining_ms(now))
    }

    fn remove_expired(&mut self, now: ClockReading) {
        self.from_controller = self.from_controller.filter(|lease| lease.holds(now));
        self.from_own_proof = self.from_own_proof.filter(|lease| lease.holds(now));
        self.late = self.late.filter(|late| late.is_recent(now));
    }
}

/// A shard from the end of its opening until it is stopped.
#[derive(Debug)]
struct OpenShard {
    epoch: Epoch,
    /// The order to open the shard. It is kept until a granted lease shows that the controller has seen the claim.
    order: Option<OrderId>,
    opened_at: ClockReading,
    /// The time at which this owner has settled. It does not serve the shard before.
    settled_at: ActiveTime,
    stage: Stage,
    leases: ShardLeases,
    proof_requested_at: Option<ActiveTime>,
    /// The start of the oldest write that is not durable yet.
    undurable_since: Option<MonotonicTime>,
    journal_copies: u32,
}

impl OpenShard {
    fn new(at: &Moment, epoch: Epoch, settle_ms: u64, order: Option<OrderId>) -> Self {
        Self {
            epoch,
            order,
            opened_at: at.now,
            settled_at: at.active_time + settle_ms,
            stage: Stage::Claimed,
            leases: ShardLeases::default(),
            proof_requested_at: None,
            undurable_since: None,
            journal_copies: 0,
        }
    }

    fn is_served(&self) -> bool {
        matches!(self.stage, Stage::Active | Stage::Stopping)
    }

    fn confirm(&mut self) {
        if self.stage == Stage::Claimed {
            self.stage = Stage::Confirmed;
        }
    }

    fn add_granted_lease(&mut self, lease: Lease, now: ClockReading) {
        self.note_if_late(lease, now);
        self.leases.from_controller = Lease::longer(self.leases.from_controller, lease, now);
    }

    fn add_proven_lease(&mut self, lease: Lease, now: ClockReading) {
        self.note_if_late(lease, now);
        self.leases.from_own_proof = Lease::longer(self.leases.from_own_proof, lease, now);
    }

    /// Remembers an arriving lease as late if the shard is served and all its earlier leases have expired.
    fn note_if_late(&mut self, lease: Lease, now: ClockReading) {
        if self.is_served() && self.lease_left_ms(now) == 0 {
            LateLease::update(&mut self.leases.late, lease, now);
        }
    }

    /// The remaining time of the longer lease; 0 without a valid one.
    fn lease_left_ms(&self, now: ClockReading) -> u64 {
        self.leases.longest(now).map_or(0, |lease| lease.remaining_ms(now))
    }

    /// The age of the oldest write that is not durable yet; 0 if there is none.
    fn undurable_ms(&self, at: &Moment) -> u64 {
        self.undurable_since.map_or(0, |since| at.now.monotonic.since(since))
    }

    /// Whether the broker should start to serve the shard now.
    fn is_ready_to_activate(&self, at: &Moment) -> bool {
        let has_settled = at.active_time >= self.settled_at;
        self.stage == Stage::Confirmed && has_settled
    }
}

#[derive(Debug)]
pub(super) struct ShardOwnership {
    timing: ClusterTiming,
    handles: BTreeMap<ShardId, ShardHandle>,
    /// The newest order that this broker has followed for each shard. Repeated and older orders are ignored.
    followed_orders: BTreeMap<ShardId, OrderId>,
    /// The last order for each shard that this broker could not carry out. Heartbeats report them.
    failed_orders: BTreeMap<ShardId, OrderId>,
    needs_heartbeat: bool,
}

impl ShardOwnership {
    pub(super) fn new(timing: ClusterTiming) -> Self {
        Self {
            timing,
            handles: BTreeMap::new(),
            followed_orders: BTreeMap::new(),
            failed_orders: BTreeMap::new(),
            needs_heartbeat: false,
        }
    }

    /// Returns whether a shard has changed since the last call in a way that the controller should learn at once.
    pub(super) fn take_need_for_heartbeat(&mut self) -> bool {
        std::mem::take(&mut self.needs_heartbeat)
    }

    fn is_opening(&self, shard: ShardId) -> bool {
        matches!(self.handles.get(&shard), Some(ShardHandle::Opening { .. }))
    }

    /// Opens shard 0 in order to become controller.
    pub(super) fn open_catalog(&mut self, expected: Epoch, settle_ms: u64, effects: &mut Vec<Effect>) {
        self.open(CATALOG_SHARD, expected, settle_ms, None, effects);
    }

    /// Starts to open a shard, after closing it if it is still open in an earlier epoch.
    fn open(
        &mut self,
        shard: ShardId,
        expected_epoch: Epoch,
        settle_ms: u64,
        order: Option<OrderId>,
        effects: &mut Vec<Effect>,
    ) {
        self.drop_handle(shard, effects);
        self.handles.insert(shard, ShardHandle::Opening { settle_ms, order });
        effects.push(Effect::OpenShard { shard, expected: expected_epoch });
    }

    fn drop_handle(&mut self, shard: ShardId, effects: &mut Vec<Effect>) {
        // An opening cannot be cancelled, so its handle stays until it ends.
        if self.is_opening(shard) {
            return;
        }

        match self.handles.remove(&shard) {
            Some(ShardHandle::Open(open)) => {
                self.needs_heartbeat = true;
                // The controller may not have seen the claim, and so may still wait for the opening. Reporting the order as
                // failed spares it the wait for the order's timeout.
                if let Some(order) = open.order {
                    self.failed_orders.insert(shard, order);
                }
                if open.is_served() {
                    effects.push(Effect::ShardLost { shard, epoch: open.epoch });
                }
                effects.push(Effect::CloseShard { shard, epoch: open.epoch });
            }
            Some(ShardHandle::Stopped { epoch, .. }) => effects.push(Effect::CloseShard { shard, epoch }),
            Some(ShardHandle::Opening { .. }) | None => {}
        }
    }

    /// Follows the controller's orders. Without `accepts_shards`, an order to open a shard is reported as failed.
    pub(super) fn follow(&mut self, at: &Moment, orders: &[Order], accepts_shards: bool, effects: &mut Vec<Effect>) {
        for order in orders {
            if !self.should_follow(order) {
                continue;
            }

            self.followed_orders.insert(order.shard, order.id);
            match order.action {
                Action::Own { expected, settle_ms } => {
                    self.follow_order_to_own(order, expected, settle_ms, accepts_shards, effects)
                }
                Action::Release { epoch } => self.release(at, order.shard, epoch, effects),
            }
        }
    }

    /// Whether an order is new, and can be carried out now.
    fn should_follow(&self, order: &Order) -> bool {
        let is_outdated = self.followed_orders.get(&order.shard).is_some_and(|last_order| *last_order >= order.id);
        if is_outdated || order.shard == CATALOG_SHARD {
            return false;
        }

        // An opening cannot be interrupted. Skipping the order does no harm, because the controller repeats it.
        !self.is_opening(order.shard)
    }

    fn follow_order_to_own(
        &mut self,
        order: &Order,
        expected_epoch: Epoch,
        settle_ms: u64,
        accepts_shards: bool,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(ShardHandle::Open(open)) = self.handles.get_mut(&order.shard)
            && open.epoch > expected_epoch
        {
            // This broker has opened the shard already, and the controller has not seen the claim yet.
            open.order = Some(order.id);
            return;
        }

        if accepts_shards {
            self.open(order.shard, expected_epoch, settle_ms, Some(order.id), effects);
        } else {
            self.failed_orders.insert(order.shard, order.id);
            self.needs_heartbeat = true;
        }
    }

    /// Stops serving a shard, unless it is open in a later epoch than `epoch`. A served shard has to stop its writes first.
    fn release(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) {
        let Some(ShardHandle::Open(open)) = self.handles.get_mut(&shard) else { return };
        if open.epoch > epoch {
            return;
        }

        match open.stage {
            Stage::Claimed | Stage::Confirmed => {
                // The shard was never served, so there are no writes to stop.
                let stopped_handle = ShardHandle::Stopped { epoch: open.epoch, since: at.active_time };
                self.handles.insert(shard, stopped_handle);
                self.needs_heartbeat = true;
            }
            Stage::Active => {
                open.stage = Stage::Stopping;
                effects.push(Effect::StopWrites { shard, epoch: open.epoch });
            }
            Stage::Stopping => {}
        }
    }

    /// Stops writing to shard 0 in order to hand it over.
    pub(super) fn release_catalog(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        if let Some(epoch) = self.epoch(CATALOG_SHARD) {
            self.release(at, CATALOG_SHARD, epoch, effects);
        }
    }

    /// Handles the successful end of an opening. Returns whether this broker was waiting for it; if not, closes the shard.
    pub(super) fn opened(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) -> bool {
        let Some(&ShardHandle::Opening { settle_ms, order }) = self.handles.get(&shard) else {
            effects.push(Effect::CloseShard { shard, epoch });
            return false;
        };

        let open_shard = OpenShard::new(at, epoch, settle_ms, order);
        self.handles.insert(shard, ShardHandle::Open(open_shard));
        self.needs_heartbeat = true;
        true
    }

    /// Handles a failed opening. The next heartbeat reports its order as failed.
    pub(super) fn open_failed(&mut self, shard: ShardId) {
        if let Some(&ShardHandle::Opening { order, .. }) = self.handles.get(&shard) {
            self.handles.remove(&shard);
            if let Some(order) = order {
                self.failed_orders.insert(shard, order);
            }
            self.needs_heartbeat = true;
        }
    }

    /// Closes a shard that has failed in `epoch`. Returns whether it was open in that epoch, and not stopped yet.
    pub(super) fn handle_failed(&mut self, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) -> bool {
        let was_open = self.epoch(shard) == Some(epoch);
        let was_stopped = match self.handles.get(&shard) {
            Some(ShardHandle::Stopped { epoch: stopped_epoch, .. }) => *stopped_epoch == epoch,
            Some(ShardHandle::Opening { .. } | ShardHandle::Open(_)) | None => false,
        };

        if was_open || was_stopped {
            self.drop_handle(shard, effects);
        }
        was_open
    }

    /// Gives this broker a lease from its own proof that no other broker had opened the shard at `proof_start`.
    pub(super) fn proved(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, proof_start: ClockReading) {
        let lease = Lease::new(proof_start, self.timing.proven_lease_ms);
        if let Some(open) = self.open_mut(shard, epoch) {
            open.add_proven_lease(lease, at.now);
        }
    }

    /// Completes the release of a stopping shard, whose writes are all durable now.
    pub(super) fn writes_stopped(&mut self, at: &Moment, shard: ShardId, epoch: Epoch, effects: &mut Vec<Effect>) {
        if self.open_mut(shard, epoch).is_some_and(|open| open.stage == Stage::Stopping) {
            effects.push(Effect::ShardLost { shard, epoch });
            self.handles.insert(shard, ShardHandle::Stopped { epoch, since: at.active_time });
            self.needs_heartbeat = true;
        }
    }

    pub(super) fn set_undurable_since(&mut self, shard: ShardId, epoch: Epoch, since: Option<MonotonicTime>) {
        if let Some(open) = self.open_mut(shard, epoch) {
            open.undurable_since = since;
        }
    }

    pub(super) fn set_journal_copies(&mut self, shard: ShardId, epoch: Epoch, copies: u32) {
        if let Some(open) = self.open_mut(shard, epoch) {
            open.journal_copies = copies;
        }
    }

    /// Stores the leases that the controller has granted, and confirms this broker as the owner of those shards.
    /// `proof_start` is the start of the controller's proof for shard 0, on this machine's clocks.
    pub(super) fn record_grants(
        &mut self,
        at: &Moment,
        granted_shards: &[(ShardId, Epoch)],
        proof_start: ClockReading,
        lease_start: ClockReading,
        lease_ms: u64,
    ) {
        debug_assert!(lease_start.monotonic <= proof_start.monotonic, "a shard lease never starts after its proof");

        let lease = Lease::new(lease_start, lease_ms);
        for &(shard, epoch) in granted_shards {
            let Some(open) = self.open_mut(shard, epoch) else { continue };
            open.add_granted_lease(lease, at.now);
            open.order = None;

            // The controller may have been replaced since its proof. So the grant confirms this owner only if the proof
            // shows that the controller was still in charge when the shard was opened.
            if proof_start.monotonic > open.opened_at.monotonic {
                open.confirm();
            }
        }
    }

    /// Confirms this broker as the owner of shard 0, after it has announced itself as the controller in the bucket.
    pub(super) fn confirm_catalog(&mut self) {
        if let Some(ShardHandle::Open(open)) = self.handles.get_mut(&CATALOG_SHARD) {
            open.confirm();
        }
    }

    /// Removes expired leases, so that setting the wall clock back cannot make them valid again. If the clock was set back
    /// already, the age of a lease is unknown, so every lease is removed.
    pub(super) fn end_leases(&mut self, now: ClockReading, clock_was_set_back: bool) {
        for handle in self.handles.values_mut() {
            let ShardHandle::Open(open) = handle else { continue };
            if clock_was_set_back {
                open.leases = ShardLeases::default();
            } else {
                open.leases.remove_expired(now);
            }
        }
    }

    /// Activates confirmed shards, requests proofs before leases expire, and closes stopped shards.
    pub(super) fn tick(&mut self, at: &Moment, view: &View, effects: &mut Vec<Effect>) {
        let mut shards_to_close = Vec::new();
        for (shard, handle) in &mut self.handles {
            match handle {
                ShardHandle::Open(open) => {
                    if open.is_ready_to_activate(at) {
                        activate(*shard, open, effects);
                        self.needs_heartbeat = true;
                    }
                    ask_for_proof(at, *shard, open, &self.timing, effects);
                }
                ShardHandle::Stopped { epoch, since } => {
                    let has_next_owner = view.shards.get(shard).is_some_and(|owner| owner.epoch > *epoch);
                    if has_next_owner || at.active_time.since(*since) > MAX_WAIT_FOR_NEXT_OWNER_MS {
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

    pub(super) fn release_all(&mut self, effects: &mut Vec<Effect>) {
        let shards: Vec<_> = self.handles.keys().copied().collect();
        for shard in shards {
            self.drop_handle(shard, effects);
        }
    }

    /// The open data shards, as the next heartbeat lists them.
    pub(super) fn claims(&self, at: &Moment) -> Vec<Claim> {
        let mut claims = Vec::new();
        for (&shard, handle) in &self.handles {
            if shard != CATALOG_SHARD
                && let ShardHandle::Open(open) = handle
            {
                claims.push(Claim {
                    shard,
                    epoch: open.epoch,
                    active: open.is_served(),
                    undurable_ms: open.undurable_ms(at),
                    journal_copies: open.journal_copies,
                });
            }
        }
        claims
    }

    /// Age of the oldest write that is not durable yet (ms); 0 if there is none.
    pub(super) fn undurable_ms(&self, at: &Moment, shard: ShardId) -> u64 {
        match self.handles.get(&shard) {
            Some(ShardHandle::Open(open)) => open.undurable_ms(at),
            _ => 0,
        }
    }

    pub(super) fn failed_orders(&self) -> Vec<(ShardId, OrderId)> {
        self.failed_orders.iter().map(|(shard, order)| (*shard, *order)).collect()
    }

    pub(super) fn opening(&self) -> Vec<ShardId> {
        self.shards().filter(|shard| self.is_opening(*shard)).collect()
    }

    /// The data shards that have recently got a late lease, each with its epoch and that lease.
    pub(super) fn late_leases(&self) -> impl Iterator<Item = ((ShardId, Epoch), LateLease)> {
        self.handles.iter().filter_map(|(&shard, handle)| match handle {
            ShardHandle::Open(open) if shard != CATALOG_SHARD => {
                let late_lease = open.leases.late?;
                let shard_and_epoch = (shard, open.epoch);
                Some((shard_and_epoch, late_lease))
            }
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
            Some(ShardHandle::Open(open)) if open.is_served() => Some(open.epoch),
            _ => None,
        }
    }

    /// The longest valid lease for reads of a shard.
    pub(super) fn lease(&self, shard: ShardId, now: ClockReading) -> Option<Lease> {
        match self.handles.get(&shard) {
            Some(ShardHandle::Open(open)) if open.is_served() => open.leases.longest(now),
            _ => None,
        }
    }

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

    /// The shard's state, if it is open in exactly this epoch.
    fn open_mut(&mut self, shard: ShardId, epoch: Epoch) -> Option<&mut OpenShard> {
        match self.handles.get_mut(&shard) {
            Some(ShardHandle::Open(open)) if open.epoch == epoch => Some(open),
            _ => None,
        }
    }
}

fn activate(shard: ShardId, open: &mut OpenShard, effects: &mut Vec<Effect>) {
    debug_assert!(open.stage == Stage::Confirmed, "only a confirmed owner reads under a lease");
    open.stage = Stage::Active;
    effects.push(Effect::ShardActive { shard, epoch: open.epoch });
}

fn ask_for_proof(at: &Moment, shard: ShardId, open: &mut OpenShard, timing: &ClusterTiming, effects: &mut Vec<Effect>) {
    let needs_proof = if shard == CATALOG_SHARD {
        // The leases of all brokers depend on this proof, so it always has to be recent.
        true
    } else {
        // While the controller renews the lease, more than this time remains. If it does not, the owner asks early enough
        // for its own proof to arrive before the lease ends.
        let renew_below_ms = timing.proven_lease_ms / 2;
        open.is_served() && open.lease_left_ms(at.now) < renew_below_ms
    };

    let has_just_asked =
        open.proof_requested_at.is_some_and(|asked_at| at.active_time.since(asked_at) < timing.proof_interval_ms);
    if needs_proof && !has_just_asked {
        open.proof_requested_at = Some(at.active_time);
        effects.push(Effect::ProveShard { shard, epoch: open.epoch });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = 1;
    const OPENED_EPOCH: Epoch = 8;
    const ACCEPTS_SHARDS: bool = true;

    fn order_to_own(number: u64) -> Order {
        Order {
            id: OrderId { controller: 1, number },
            shard: SHARD,
            action: Action::Own { expected: OPENED_EPOCH - 1, settle_ms: 0 },
        }
    }

    #[test]
    fn shard_that_fails_before_the_controller_has_seen_its_claim_fails_its_order() {
        let at = Moment { now: ClockReading::default(), active_time: ActiveTime::default(), bucket_ms: 0 };
        let failed_after = |between: &dyn Fn(&mut ShardOwnership)| {
            let mut ownership = ShardOwnership::new(ClusterTiming::default());
            ownership.follow(&at, &[order_to_own(1)], ACCEPTS_SHARDS, &mut Vec::new());
            assert!(ownership.opened(&at, SHARD, OPENED_EPOCH, &mut Vec::new()));
            between(&mut ownership);
            assert!(ownership.handle_failed(SHARD, OPENED_EPOCH, &mut Vec::new()));
            ownership.failed_orders()
        };
        assert_eq!(failed_after(&|_| {}), [(SHARD, order_to_own(1).id)]);
        assert_eq!(
            failed_after(&|open| open.follow(&at, &[order_to_own(2)], ACCEPTS_SHARDS, &mut Vec::new())),
            [(SHARD, order_to_own(2).id)]
        );
        assert_eq!(failed_after(&|open| open.record_grants(&at, &[(SHARD, OPENED_EPOCH)], at.now, at.now, 2_000)), []);
    }
}
