//! Election of the controller.
//!
//! The controller is the broker that has opened shard 0. Each opening raises the shard's epoch, which fences the
//! previous controller.
//!
//! The newest [controller object](ControllerRef) in the bucket names the controller. A broker starts a
//! *pre-vote*, as in Kafka, if the controller has not answered for the failover time or is [suspected](super::suspicion):
//! the broker asks its peers whether they still hear the controller. If no peer does, the broker opens shard 0 with the
//! next epoch. If two brokers try that at once, one fails, because both expect to find the same epoch.
//!
//! A broker without a view, or without the votes of most brokers in its view, may itself be cut off from the network.
//! It takes over only if the controller also leaves a [liveness request](super::liveness) in the bucket unanswered.
//!
//! An election is *early* if a suspicion starts it before the failover time has passed. The winner *announces* itself by
//! creating the controller object for its epoch.
//!
//! With the default timing, the controller's silence has these consequences:
//!
//! | Silence | Check              | Consequence                                                              |
//! |---------|--------------------|--------------------------------------------------------------------------|
//! | 1.5 s   | `is_quiet`         | The broker *misses* the controller, and looks for a newer one.           |
//! | 3 s     | `hears_controller` | The broker no longer objects to the pre-votes of its peers.              |
//! | 3.5 s   | `is_early`         | The controller is suspected, so an early pre-vote may start.             |
//! | 6 s     | `is_due`           | The failover time has passed, so a regular pre-vote starts.              |
//! | 12 s    | `is_pre_vote_won`  | A broker that reaches only a minority of its peers has waited enough.    |
//!
//! A refused connection has the first three consequences at once.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::event::Effect;
use super::message::{Address, CATALOG_SHARD, ControllerRef, Epoch, Incarnation, Message, View};
use super::suspicion::ControllerSuspicion;
use super::time::{ActiveTime, Moment};
use super::timing::{ClusterTiming, OPENING_REQUESTS};

const EXTRA_WAIT_FOR_BUCKET_MS: u64 = 5_000;
/// An opened shard 0 without a controller object counts as abandoned after this time (ms).
const UNANNOUNCED_TIMEOUT_MS: u64 = 6_000;
/// An opening lists folders of its shard up to this many times in a row, with a margin. Reading the epoch lists one once.
const OPENING_LISTINGS: u64 = 8;
const MINORITY_WAIT_FACTOR: u64 = 2;
/// If no other broker registers while this broker is controller, its wait before the next election doubles, up to this many
/// times. That lets a broker with better connections go first.
const MAX_DOUBLINGS: u32 = 3;
/// The pause before the next pre-vote if a peer still hears a suspected controller (ms). It is short, because the peer may
/// notice the failure a moment later.
const EARLY_PRE_VOTE_PAUSE_MS: u64 = 200;
/// [`ControllerElection::list_soon`] shortens the wait for the next list to the usual interval divided by this.
const EARLY_LIST_DIVISOR: u64 = 5;

/// Under which condition this broker may replace a silent controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Candidacy {
    /// This broker cannot become controller now.
    None,
    /// The controller may be alive, so most brokers of the view have to miss it.
    WithMajority {
        /// The number of brokers in the controller's own view; 0 if it is unknown.
        controller_brokers: usize,
    },
    /// A liveness request has timed out, so no majority is needed.
    Unconditional,
}

/// The result of a won pre-vote: the caller has to open shard 0.
pub(super) struct Takeover {
    /// The epoch that the shard has before that opening.
    pub(super) expected_epoch: Epoch,
}

/// What this process found when it first listed the controller objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirstList {
    Pending,
    Empty,
    Newest(Epoch),
}

/// The questions to peers and bucket before this broker opens shard 0.
#[derive(Debug)]
struct PreVote {
    round: u64,
    began: ActiveTime,
    votes_due_at: ActiveTime,
    vote_by_peer: BTreeMap<Address, Vote>,
    has_controller_list: bool,
    /// The id of the request that reads `epoch`.
    epoch_request: u64,
    /// The writer epoch of shard 0, once the bucket has returned it.
    epoch: Option<Epoch>,
    /// How long it took until that request succeeded or failed (ms). `None` while it runs.
    epoch_read_ms: Option<u64>,
}

impl PreVote {
    /// The number of brokers that miss the controller, including this one.
    fn votes(&self) -> usize {
        1 + self.vote_by_peer.values().filter(|vote| **vote == Vote::MissesController).count()
    }

    /// Whether at most half of the voters have voted. The voters are this broker and its peers, without the controller.
    fn is_minority(&self) -> bool {
        let voters = 1 + self.vote_by_peer.len();
        self.votes() * 2 <= voters
    }

    /// Whether it is time to decide: all answers have arrived, or the missing ones have timed out.
    fn is_over(&self, at: &Moment) -> bool {
        // Its listing may take minutes, and that of the next pre-vote would take as long.
        if self.epoch_read_ms.is_none() {
            return false;
        }

        let has_bucket_answered = self.has_controller_list && self.epoch.is_some();
        if !has_bucket_answered {
            return at.active_time >= self.votes_due_at + at.with_bucket_latency(EXTRA_WAIT_FOR_BUCKET_MS);
        }

        let have_all_voted = self.vote_by_peer.values().all(|vote| *vote == Vote::MissesController);
        have_all_voted || at.active_time >= self.votes_due_at
    }
}

/// A peer's answer in a pre-vote. There is no vote against: a peer that still hears the controller ends the pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vote {
    Pending,
    MissesController,
}

/// An epoch in which some broker has opened shard 0, and for which there is no controller object yet.
#[derive(Clone, Copy, Debug)]
struct UnannouncedEpoch {
    epoch: Epoch,
    first_seen: ActiveTime,
}

/// The steps by which a broker becomes controller, in their order. Any failure leads back to `Following`.
#[derive(Debug)]
enum ElectionStep {
    Following,
    /// The broker asks its peers and the bucket whether the controller is gone.
    Asking(PreVote),
    /// The broker opens shard 0, which fences the old controller.
    Opening,
    /// The broker creates its controller object.
    Creating {
        object: ControllerRef,
        next_attempt_at: ActiveTime,
    },
    /// The broker is the controller.
    Leading,
}

#[derive(Debug)]
pub(super) struct ControllerElection {
    timing: ClusterTiming,
    own_incarnation: Incarnation,
    random: StdRng,

    /// The newest known controller.
    pub(super) controller: Option<ControllerRef>,
    /// When this broker learned of `controller`. As its successor, it works out from this when older leases end.
    pub(super) known_since: ActiveTime,
    suspicion: ControllerSuspicion,
    /// Addresses of earlier controllers, which are asked while there is no view.
    earlier_addresses: Vec<Address>,
    /// When the controller became known, or last answered. The wait for an election counts from here.
    silent_since: ActiveTime,
    /// When the controller last answered; `None` if this broker has only learned of it from a peer or the bucket.
    last_answer: Option<ActiveTime>,

    step: ElectionStep,
    next_pre_vote_not_before: ActiveTime,
    /// When the controller objects are listed again, if the controller is quiet then.
    next_list_at: ActiveTime,
    first_listed: FirstList,
    unannounced: Option<UnannouncedEpoch>,
    last_round: u64,
    wait_doublings: u32,
}

impl ControllerElection {
    pub(super) fn new(timing: ClusterTiming, own_incarnation: Incarnation, seed: u64) -> Self {
        Self {
            timing,
            own_incarnation,
            random: StdRng::seed_from_u64(seed),
            controller: None,
            known_since: ActiveTime::default(),
            suspicion: ControllerSuspicion::default(),
            earlier_addresses: Vec::new(),
            silent_since: ActiveTime::default(),
            last_answer: None,
            step: ElectionStep::Following,
            next_pre_vote_not_before: ActiveTime::default(),
            next_list_at: ActiveTime::default(),
            first_listed: FirstList::Pending,
            unannounced: None,
            last_round: 0,
            wait_doublings: 0,
        }
    }

    fn controller_epoch(&self) -> Epoch {
        self.controller.as_ref().map_or(0, |controller| controller.epoch)
    }

    /// Follows a controller from now on if it is newer than the known one. Returns whether it is.
    pub(super) fn learn_controller(&mut self, at: &Moment, controller: &ControllerRef) -> bool {
        if controller.epoch <= self.controller_epoch() {
            return false;
        }

        self.suspicion.controller_changed(at, self.controller.as_ref(), &self.timing);
        self.controller = Some(controller.clone());
        self.known_since = at.active_time;
        self.silent_since = at.active_time;
        self.last_answer = None;
        self.unannounced = None;
        self.cancel_pre_vote();
        true
    }

    fn cancel_pre_vote(&mut self) {
        if matches!(self.step, ElectionStep::Asking(_)) {
            self.step = ElectionStep::Following;
        }
    }

    /// Records an answer that was fresh enough to renew leases. It ends the controller's silence, and any pre-vote.
    pub(super) fn controller_answered(&mut self, at: &Moment) {
        self.silent_since = at.active_time;
        self.last_answer = Some(at.active_time);
        self.cancel_pre_vote();
    }

    /// Records any answer, even one that renews no lease. It ends only the suspicion of the controller.
    pub(super) fn answer_arrived(&mut self, at: &Moment, sender_epoch: Epoch) {
        if sender_epoch == self.controller_epoch() {
            self.suspicion.answer_arrived(at);
        }
    }

    /// Suspects the controller if it is the broker at `address`, which refuses connections.
    pub(super) fn connections_refused(&mut self, address: &Address) {
        if let Some(controller) = &self.controller
            && controller.address == *address
            && controller.incarnation != self.own_incarnation
        {
            self.suspicion.is_refused = true;
        }
    }

    /// Whether a suspicion allows an election before the failover time has passed.
    fn is_early(&self, at: &Moment) -> bool {
        let Some(controller) = &self.controller else { return false };
        let has_normal_wait = self.wait_doublings == 0;
        let is_before_failover = self.silent_ms(at) < at.with_bucket_latency(self.timing.failover_ms);
        has_normal_wait && is_before_failover && self.suspicion.allows_election(at, controller, &self.timing)
    }

    pub(super) fn silent_ms(&self, at: &Moment) -> u64 {
        at.active_time.since(self.silent_since)
    }

    /// Whether the controller refuses connections, or has been silent for several heartbeats (a quarter of the failover time).
    fn is_quiet(&self, at: &Moment) -> bool {
        self.suspicion.is_refused || self.silent_ms(at) > self.timing.failover_ms / 4
    }

    /// Whether another broker is the controller, and has left several heartbeats unanswered.
    pub(super) fn misses_controller(&self, at: &Moment) -> bool {
        let follows = matches!(self.step, ElectionStep::Following | ElectionStep::Asking(_));
        follows && self.controller.is_some() && self.is_quiet(at)
    }

    /// Whether this broker hears the controller of `epoch` or a newer one, so that a peer should not replace it.
    pub(super) fn hears_controller(&self, at: &Moment, epoch: Epoch) -> bool {
        // The limit is half of the failover time: otherwise, the first broker that misses a dead controller would hear
        // from its peers that it still lives.
        let limit_ms = at.with_bucket_latency(self.timing.failover_ms) / 2;
        let has_answered = self.last_answer.is_some_and(|answer_at| at.active_time.since(answer_at) < limit_ms);
        has_answered && self.controller_epoch() >= epoch && !self.suspicion.is_suspected(at, &self.timing)
    }

    /// Takes the controller objects from the bucket, and returns whether one is newer than the known controller.
    pub(super) fn controllers_listed(&mut self, at: &Moment, objects: &[ControllerRef]) -> bool {
        let newest_object = objects.iter().max_by_key(|object| object.epoch);
        if self.first_listed == FirstList::Pending {
            self.first_listed = newest_object.map_or(FirstList::Empty, |object| FirstList::Newest(object.epoch));
        }
        self.earlier_addresses = objects
            .iter()
            .filter(|object| object.incarnation != self.own_incarnation)
            .map(|object| object.address.clone())
            .collect();

        let has_newer_controller = match newest_object {
            Some(newest) => self.learn_controller(at, newest),
            None => false,
        };
        if let ElectionStep::Asking(pre_vote) = &mut self.step {
            pre_vote.has_controller_list = true;
        }
        has_newer_controller
    }

    /// Stores the epoch of shard 0 if the running pre-vote has requested it. `epoch` is `None` if the read has failed.
    pub(super) fn epoch_read(&mut self, at: &Moment, request: u64, epoch: Option<Epoch>) {
        if let ElectionStep::Asking(pre_vote) = &mut self.step
            && pre_vote.epoch_request == request
        {
            pre_vote.epoch = epoch;
            pre_vote.epoch_read_ms = Some(at.active_time.since(pre_vote.began));
        }
    }

    /// Counts a peer's answer in the pre-vote. If the peer hears the controller, the pre-vote ends, and the next one has to wait.
    pub(super) fn peer_answered(&mut self, at: &Moment, from: &Address, round: u64, hears_controller: bool) {
        let ElectionStep::Asking(pre_vote) = &mut self.step else { return };
        if pre_vote.round != round {
            return;
        }

        if hears_controller {
            let pause_ms = self.pause_after_objection_ms(at);
            self.next_pre_vote_not_before = at.active_time + pause_ms;
            self.step = ElectionStep::Following;
        } else if let Some(vote) = pre_vote.vote_by_peer.get_mut(from) {
            *vote = Vote::MissesController;
        }
    }

    /// The pause before the next pre-vote if a peer still hears the controller. Unless the election is early, it is a random
    /// time between half and all of the failover time.
    fn pause_after_objection_ms(&mut self, at: &Moment) -> u64 {
        if self.is_early(at) {
            return EARLY_PRE_VOTE_PAUSE_MS;
        }
        let min_pause_ms = self.timing.failover_ms / 2;
        min_pause_ms + self.random.random_range(0..=min_pause_ms)
    }

    /// Advances the election, and returns a takeover if this broker has just won a pre-vote.
    pub(super) fn tick(
        &mut self,
        at: &Moment,
        candidacy: Candidacy,
        view: &View,
        own_address: &Address,
        last_request_id: &mut u64,
        effects: &mut Vec<Effect>,
    ) -> Option<Takeover> {
        self.list_if_silent(at, effects);

        match &mut self.step {
            ElectionStep::Following => {
                // With only two brokers, the remaining one is no majority, so it needs an unanswered liveness request
                // to start early.
                let may_be_early = candidacy == Candidacy::Unconditional || view.brokers.len() > 2;
                if candidacy != Candidacy::None && self.is_due(at, own_address, may_be_early) {
                    self.ask_peers(at, view, own_address, last_request_id, effects);
                }
                None
            }
            ElectionStep::Asking(pre_vote) => {
                if pre_vote.is_over(at) {
                    self.decide(at, candidacy, view, own_address)
                } else {
                    None
                }
            }
            ElectionStep::Creating { object, next_attempt_at } => {
                if at.active_time >= *next_attempt_at {
                    *next_attempt_at = at.active_time + self.timing.list_interval_ms;
                    effects.push(Effect::CreateController(object.clone()));
                }
                None
            }
            ElectionStep::Opening | ElectionStep::Leading => None,
        }
    }

    /// Lists the controller objects at intervals while no controller answers, because another broker may have been elected.
    fn list_if_silent(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let lacks_controller = self.controller.is_none() || self.is_quiet(at);
        let has_catalog_shard = matches!(self.step, ElectionStep::Leading | ElectionStep::Creating { .. });
        if lacks_controller && !has_catalog_shard && at.active_time >= self.next_list_at {
            self.list(at, effects);
        }
    }

    fn list(&mut self, at: &Moment, effects: &mut Vec<Effect>) {
        let interval_ms = self.timing.list_interval_ms;
        let jitter_ms = self.random.random_range(0..=interval_ms / 4);
        self.next_list_at = at.active_time + interval_ms + jitter_ms;
        effects.push(Effect::ListControllers);
    }

    /// Lists the controller objects early, because the known controller may be outdated.
    pub(super) fn list_soon(&mut self, at: &Moment) {
        let soon = at.active_time + self.timing.list_interval_ms / EARLY_LIST_DIVISOR;
        self.next_list_at = self.next_list_at.min(soon);
    }

    /// Whether there is no controller, or the controller was an earlier process of this broker.
    fn is_surely_gone(&self, own_address: &Address) -> bool {
        let Some(controller) = &self.controller else { return true };
        let is_other_process_here =
            controller.address == *own_address && controller.incarnation != self.own_incarnation;

        // A controller that was elected after this process started cannot be an earlier process. It is another broker that
        // advertises the same address.
        let was_elected_earlier = match self.first_listed {
            FirstList::Newest(epoch_at_start) => controller.epoch <= epoch_at_start,
            FirstList::Pending | FirstList::Empty => false,
        };
        is_other_process_here && was_elected_earlier
    }

    fn with_backoff(&self, wait_ms: u64) -> u64 {
        wait_ms << self.wait_doublings
    }

    fn is_due(&self, at: &Moment, own_address: &Address, may_be_early: bool) -> bool {
        if self.first_listed == FirstList::Pending || at.active_time < self.next_pre_vote_not_before {
            return false;
        }

        let limit_ms = self.with_backoff(at.with_bucket_latency(self.timing.failover_ms));
        let has_timed_out = self.silent_ms(at) >= limit_ms;
        let starts_early = may_be_early && self.is_early(at);
        has_timed_out || starts_early || self.is_surely_gone(own_address)
    }

    /// Starts a pre-vote: asks the peers about the controller, and the bucket for the epoch and the controller objects.
    fn ask_peers(
        &mut self,
        at: &Moment,
        view: &View,
        own_address: &Address,
        last_request_id: &mut u64,
        effects: &mut Vec<Effect>,
    ) {
        self.last_round += 1;
        *last_request_id += 1;
        let epoch_request = *last_request_id;

        let peers = self.pending_votes(view, own_address);
        for peer in peers.keys() {
            let message = Message::Ask { round: self.last_round, controller: self.controller_epoch() };
            effects.push(Effect::Send { to: peer.clone(), message });
        }
        effects.push(Effect::ReadEpoch { shard: CATALOG_SHARD, request: epoch_request });

        let jitter_ms = self.random.random_range(0..=self.timing.ask_ms / 2);
        self.step = ElectionStep::Asking(PreVote {
            round: self.last_round,
            began: at.active_time,
            votes_due_at: at.active_time + self.timing.ask_ms + jitter_ms,
            vote_by_peer: peers,
            has_controller_list: false,
            epoch_request,
            epoch: None,
            epoch_read_ms: None,
        });
        self.list(at, effects);
    }

    fn pending_votes(&self, view: &View, own_address: &Address) -> BTreeMap<Address, Vote> {
        let controller_address = self.controller.as_ref().map(|controller| &controller.address);
        let known_peers: Vec<&Address> = if view.brokers.is_empty() {
            self.earlier_addresses.iter().collect()
        } else {
            view.brokers.values().map(|broker| &broker.address).collect()
        };
        known_peers
            .into_iter()
            .filter(|address| *address != own_address && Some(*address) != controller_address)
            .map(|address| (address.clone(), Vote::Pending))
            .collect()
    }

    /// Goes back to following, and schedules the next pre-vote. Returns the pre-vote that was running.
    fn end_pre_vote(&mut self, at: &Moment) -> Option<PreVote> {
        let ended_step = std::mem::replace(&mut self.step, ElectionStep::Following);
        let ElectionStep::Asking(pre_vote) = ended_step else {
            return None;
        };

        self.postpone_pre_vote(at);
        if self.is_early(at) {
            // The pause after an early pre-vote must not delay the regular one, which is due after the failover time.
            let regular_start = self.silent_since + at.with_bucket_latency(self.timing.failover_ms);
            self.next_pre_vote_not_before = self.next_pre_vote_not_before.min(regular_start);
        }
        Some(pre_vote)
    }

    /// Ends the pre-vote, and starts a takeover if its result allows one.
    fn decide(&mut self, at: &Moment, candidacy: Candidacy, view: &View, own_address: &Address) -> Option<Takeover> {
        let pre_vote = self.end_pre_vote(at)?;

        // A takeover needs both answers of the bucket: the controller objects and the epoch.
        if !pre_vote.has_controller_list || candidacy == Candidacy::None {
            return None;
        }
        let epoch = pre_vote.epoch?;
        let epoch_read_ms = pre_vote.epoch_read_ms?;

        let may_take_over = self.is_pre_vote_won(at, &pre_vote, candidacy, view) || self.is_surely_gone(own_address);
        if !may_take_over {
            return None;
        }

        // Another broker may have just opened shard 0. Opening it again would fence that one, so it gets time to announce itself.
        if !self.is_announced(epoch) && !self.is_abandoned(at, epoch, epoch_read_ms) {
            self.note_unannounced(at, epoch);
            return None;
        }

        self.step = ElectionStep::Opening;
        Some(Takeover { expected_epoch: epoch })
    }

    /// Delays the next pre-vote by a random time, so that brokers do not keep trying at the same moment.
    fn postpone_pre_vote(&mut self, at: &Moment) {
        let interval_ms = self.timing.list_interval_ms;
        self.next_pre_vote_not_before = at.active_time + interval_ms + self.random.random_range(0..=interval_ms);
    }

    /// Whether enough brokers miss the controller, and it has been silent for long enough.
    fn is_pre_vote_won(&self, at: &Moment, pre_vote: &PreVote, candidacy: Candidacy, view: &View) -> bool {
        if !self.has_waited_enough(at, pre_vote) {
            return false;
        }

        match candidacy {
            Candidacy::None => false,
            Candidacy::WithMajority { controller_brokers } => {
                self.has_majority(pre_vote.votes(), view, controller_brokers)
            }
            Candidacy::Unconditional => true,
        }
    }

    /// Whether the controller has been silent for long enough. A broker in a minority may itself be cut off, so it waits longer,
    /// and never takes over early.
    fn has_waited_enough(&self, at: &Moment, pre_vote: &PreVote) -> bool {
        let silent_ms = self.silent_ms(at);
        if pre_vote.is_minority() {
            silent_ms >= self.with_backoff(self.timing.failover_ms * MINORITY_WAIT_FACTOR)
        } else {
            silent_ms >= self.with_backoff(self.timing.failover_ms) || self.is_early(at)
        }
    }

    /// Whether this many votes may replace a controller that is alive, and has `controller_brokers` in its own view.
    /// Unlike in [`PreVote::is_minority`], the whole view counts here, including the controller.
    fn has_majority(&self, votes: usize, view: &View, controller_brokers: usize) -> bool {
        let has_vote_of_peer = votes > 1;
        let is_majority_of_view = !view.brokers.is_empty() && has_vote_of_peer && votes * 2 > view.brokers.len();

        // The view of an earlier controller may have shrunk to the brokers that were cut off with that controller. A majority
        // of such a view also has to outnumber the brokers of the current controller.
        let is_view_current = view.controller == self.controller_epoch();
        is_majority_of_view && (is_view_current || votes > controller_brokers)
    }

    fn is_announced(&self, epoch: Epoch) -> bool {
        epoch <= self.controller_epoch()
    }

    /// Whether this epoch of shard 0 has lacked a controller object for so long that its broker has probably failed.
    fn is_abandoned(&self, at: &Moment, epoch: Epoch, epoch_read_ms: u64) -> bool {
        let Some(unannounced) = self.unannounced else { return false };
        // The time that an opening takes at the bucket's present latency, or with its slow listings.
        let opening_ms = u64::max(OPENING_REQUESTS * at.bucket_ms, OPENING_LISTINGS * epoch_read_ms);
        unannounced.epoch == epoch
            && at.active_time.since(unannounced.first_seen) >= UNANNOUNCED_TIMEOUT_MS + opening_ms
    }

    /// Starts the time after which this epoch counts as abandoned, unless that time is running already.
    fn note_unannounced(&mut self, at: &Moment, epoch: Epoch) {
        if self.unannounced.is_none_or(|unannounced| unannounced.epoch != epoch) {
            self.unannounced = Some(UnannouncedEpoch { epoch, first_seen: at.active_time });
        }
    }

    /// Skips the pre-vote, because the controller of `resigned_epoch` has stopped writing to shard 0 and has chosen this broker
    /// as its successor. Returns whether the caller has to open the shard.
    pub(super) fn take_over_from(&mut self, resigned_epoch: Epoch) -> bool {
        let takes_over = self.controller_epoch() == resigned_epoch
            && matches!(self.step, ElectionStep::Following | ElectionStep::Asking(_));
        if takes_over {
            self.step = ElectionStep::Opening;
        }
        takes_over
    }

    /// Shard 0 is open, so its controller object can be created.
    pub(super) fn catalog_opened(&mut self, at: &Moment, object: ControllerRef) {
        if matches!(self.step, ElectionStep::Opening) {
            self.step = ElectionStep::Creating { object, next_attempt_at: at.active_time };
        }
    }

    pub(super) fn catalog_open_failed(&mut self, at: &Moment) {
        if matches!(self.step, ElectionStep::Opening) {
            self.step = ElectionStep::Following;
            self.postpone_pre_vote(at);
            self.next_list_at = at.active_time;
        }
    }

    /// Takes the controller object that the bucket has after an attempt to create one. Returns whether it makes this broker
    /// the controller.
    pub(super) fn object_created(&mut self, at: &Moment, object: &ControllerRef) -> bool {
        let ElectionStep::Creating { object: own_object, .. } = &self.step else {
            // This broker no longer waits for the result, which may still name a newer controller.
            self.learn_controller(at, object);
            return false;
        };
        if own_object.epoch != object.epoch {
            // The result belongs to an earlier election.
            return false;
        }

        let is_elected = own_object.incarnation == object.incarnation;
        self.learn_controller(at, object);
        self.step = if is_elected { ElectionStep::Leading } else { ElectionStep::Following };
        is_elected
    }

    /// Notes that this broker is no longer the controller. `had_followers` says whether other brokers had registered.
    pub(super) fn stepped_down(&mut self, at: &Moment, had_followers: bool) {
        if matches!(self.step, ElectionStep::Leading) {
            self.wait_doublings = if had_followers { 0 } else { (self.wait_doublings + 1).min(MAX_DOUBLINGS) };
            self.silent_since = at.active_time;
            self.last_answer = None;
            self.suspicion.forget_signs();
        }
        self.resume_following(at);
    }

    pub(super) fn resume_following(&mut self, at: &Moment) {
        self.step = ElectionStep::Following;
        self.next_list_at = at.active_time;
    }

    /// The broker is registered with a controller, so the next election starts without extra delay.
    pub(super) fn registered(&mut self) {
        self.wait_doublings = 0;
    }

    /// Whether this broker is opening shard 0, or has not announced it yet.
    pub(super) fn is_taking_over(&self) -> bool {
        matches!(self.step, ElectionStep::Opening | ElectionStep::Creating { .. })
    }

    pub(super) fn is_opening(&self) -> bool {
        matches!(self.step, ElectionStep::Opening)
    }

    pub(super) fn is_creating(&self) -> bool {
        matches!(self.step, ElectionStep::Creating { .. })
    }
}
