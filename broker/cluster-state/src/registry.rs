//! Brokers that are registered with the controller, and their ids.
//!
//! The controller answers each heartbeat. A heartbeat says in `heard` which earlier heartbeat was last answered, and so
//! shows whether the broker is *reachable*: whether the answers arrive.
//!
//! A broker is in the registry from its first heartbeat on, and gets an id once an answer has reached it. It loses the id
//! when it becomes unreachable or is [suspected](super::suspicion) of having failed. It is removed when it leaves, or has
//! been silent for the failover time.
//!
//! For example:
//!
//! | Heartbeat | `heard` | State        | Reason                                                          |
//! |-----------|---------|--------------|-----------------------------------------------------------------|
//! | 1         | 0       | `Waiting`    | No answer has reached the broker yet.                           |
//! | 2         | 1       | `Registered` | Answers arrive.                                                 |
//! | none      |         | `Waiting`    | The broker refuses a connection, and is suspected.              |
//! | 3         | 2       | `Waiting`    | The broker may have sent this just before it was killed.        |
//! | 4         | 3       | `Registered` | An answer from after the suspicion has arrived, so it is alive. |

use std::collections::BTreeMap;

use lockgate_common::limits::PEER_BROKERS;

use super::message::{Address, BrokerId, Claim, Heartbeat, Identity, Incarnation, RegistrationState};
use super::suspicion::{FailureSign, SuspicionCause};
use super::time::{ActiveTime, Moment};
use super::timing::ClusterTiming;

/// Whether the controller has lost contact with a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contact {
    /// Answers reach the broker, or it is too new to tell.
    Intact,
    /// No answer has reached the broker for the failover time.
    TimedOut,
    /// The broker is suspected until it has received the answer to a later heartbeat than `suspected_sequence`.
    Suspected { suspected_sequence: u64 },
}

/// How far a broker's wall clock is from the controller's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClockSkew {
    Tolerated,
    /// The broker gets no shards.
    TooLarge,
}

#[derive(Debug)]
pub(super) struct BrokerRegistration {
    /// The newest heartbeat.
    pub(super) heartbeat: Heartbeat,
    pub(super) state: RegistrationState,
    pub(super) received: Moment,
    first_heartbeat_at: ActiveTime,
    /// The number of the first heartbeat that this controller got. Answers to earlier ones say nothing about reachability.
    first_sequence: u64,
    /// When a heartbeat last showed that the controller's answers arrive.
    last_reachable: ActiveTime,
    contact: Contact,
    /// Each heartbeat clears it.
    pub(super) first_failure_sign: Option<FailureSign>,
    pub(super) catalog_lease_end: ActiveTime,
    opening_failed_at: Option<ActiveTime>,
    pub(super) clock_skew: ClockSkew,
}

impl BrokerRegistration {
    fn new(at: &Moment, heartbeat: &Heartbeat, clock_skew: ClockSkew) -> Self {
        Self {
            state: RegistrationState::Waiting,
            received: *at,
            first_heartbeat_at: at.active_time,
            first_sequence: heartbeat.sequence,
            last_reachable: at.active_time,
            contact: Contact::Intact,
            first_failure_sign: None,
            catalog_lease_end: at.active_time,
            opening_failed_at: None,
            clock_skew,
            heartbeat: heartbeat.clone(),
        }
    }

    pub(super) fn id(&self) -> Option<BrokerId> {
        match self.state {
            RegistrationState::Registered(id) => Some(id),
            RegistrationState::Waiting | RegistrationState::Refused(_) => None,
        }
    }

    pub(super) fn claims(&self) -> &[Claim] {
        &self.heartbeat.shards
    }

    /// Whether answers reach the broker. Without them it cannot get shards.
    pub(super) fn is_reachable(&self) -> bool {
        let has_heard_this_controller = self.heartbeat.heard >= self.first_sequence;
        has_heard_this_controller && self.contact == Contact::Intact
    }

    pub(super) fn is_suspected(&self) -> bool {
        matches!(self.contact, Contact::Suspected { .. })
    }

    /// Whether the broker's next heartbeat shows that the controller's answers reach it.
    fn hears_answers(&self, heartbeat: &Heartbeat) -> bool {
        // A suspected broker must have got the answer to a heartbeat that arrived after the suspicion began. A heartbeat alone
        // is not enough, because it may be the last one of a killed broker.
        if let Contact::Suspected { suspected_sequence } = self.contact
            && heartbeat.heard <= suspected_sequence
        {
            return false;
        }

        let reports_new_answer = heartbeat.heard > self.heartbeat.heard;
        let was_previous_heartbeat_answered = heartbeat.heard + 1 >= heartbeat.sequence;
        reports_new_answer || was_previous_heartbeat_answered
    }

    /// Records that the controller's answers reach the broker, which also ends a suspicion.
    fn mark_reachable(&mut self, at: &Moment) {
        self.last_reachable = at.active_time;
        self.contact = Contact::Intact;
    }

    /// Records that no answer has reached the broker for too long, which frees its id. A suspicion stays.
    fn mark_timed_out(&mut self) {
        if self.contact == Contact::Intact {
            self.contact = Contact::TimedOut;
        }
        self.state = RegistrationState::Waiting;
    }

    /// Replaces the newest heartbeat. Its arrival disproves any sign of failure.
    fn record_heartbeat(&mut self, at: &Moment, heartbeat: Heartbeat) {
        let reports_new_failure = heartbeat.failed_orders != self.heartbeat.failed_orders;
        if reports_new_failure {
            self.opening_failed_at = Some(at.active_time);
        }

        self.first_failure_sign = None;
        self.heartbeat = heartbeat;
        self.received = *at;
    }

    /// Records a sign of failure, unless there is an earlier one.
    fn note_sign(&mut self, at: &Moment, cause: SuspicionCause) {
        if self.first_failure_sign.is_none() {
            self.first_failure_sign = Some(FailureSign { cause, seen_at: at.active_time });
        }
    }

    /// Marks the broker as suspected. The registration stays: the broker may have a lease on the catalog, which holds
    /// back catalog changes.
    pub(super) fn suspect(&mut self) {
        self.contact = Contact::Suspected { suspected_sequence: self.heartbeat.sequence };
        self.state = RegistrationState::Waiting;
    }

    /// Time since the newest heartbeat (ms).
    pub(super) fn silent_ms(&self, at: &Moment) -> u64 {
        at.active_time.since(self.received.active_time)
    }

    pub(super) fn accepts_shards(&self) -> bool {
        let heartbeat = &self.heartbeat;
        let wants_shards = heartbeat.clock_trusted && !heartbeat.draining && !heartbeat.leaving;
        self.id().is_some() && wants_shards && self.clock_skew == ClockSkew::Tolerated && self.is_reachable()
    }

    /// Whether shards may be moved to the broker for balance.
    pub(super) fn may_receive_moves(&self, at: &Moment, timing: &ClusterTiming) -> bool {
        at.active_time.since(self.first_heartbeat_at) >= timing.join_delay_ms && !self.failed_recently(at, timing)
    }

    /// Whether the broker has recently failed to open a shard, so that others are preferred.
    pub(super) fn failed_recently(&self, at: &Moment, timing: &ClusterTiming) -> bool {
        self.opening_failed_at.is_some_and(|failed_at| at.active_time.since(failed_at) < timing.move_pause_ms)
    }
}

#[derive(Debug, Default)]
pub(super) struct BrokerRegistry {
    by_incarnation: BTreeMap<Incarnation, BrokerRegistration>,
}

/// Effect of a heartbeat on the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeartbeatOutcome {
    /// The heartbeat was ignored, because it or a newer one has arrived before.
    Outdated,
    /// The heartbeat of a new broker was ignored, because the registry is full.
    TooManyBrokers,
    /// The broker's registration was renewed.
    Known,
    /// The broker was added.
    Registered,
    /// The broker is stopping, and was removed.
    Left,
}

impl BrokerRegistry {
    pub(super) fn get(&self, incarnation: Incarnation) -> Option<&BrokerRegistration> {
        self.by_incarnation.get(&incarnation)
    }

    pub(super) fn get_mut(&mut self, incarnation: Incarnation) -> Option<&mut BrokerRegistration> {
        self.by_incarnation.get_mut(&incarnation)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Incarnation, &BrokerRegistration)> {
        self.by_incarnation.iter().map(|(incarnation, registration)| (*incarnation, registration))
    }

    /// Brokers with an id.
    pub(super) fn registered(&self) -> impl Iterator<Item = (BrokerId, &BrokerRegistration)> {
        self.by_incarnation.values().filter_map(|registration| Some((registration.id()?, registration)))
    }

    /// Whether all brokers allow journals. It is false until some broker has an id.
    ///
    /// Brokers that wait for an id count too, because a new controller starts to assign ids and to activate journals at the
    /// same time.
    pub(super) fn all_allow_journals(&self) -> bool {
        if self.registered().next().is_none() {
            return false;
        }

        let mut brokers =
            self.by_incarnation.values().filter(|broker| !matches!(broker.state, RegistrationState::Refused(_)));
        brokers.all(|broker| broker.heartbeat.broker.allows_journals)
    }

    /// Registers a broker, or renews its registration. `may_assign_ids` says that all ids in use are known, so that new
    /// ones can be assigned. `format` is the cluster's.
    pub(super) fn heartbeat(
        &mut self,
        at: &Moment,
        heartbeat: Heartbeat,
        clock_skew: ClockSkew,
        may_assign_ids: bool,
        format: u8,
    ) -> HeartbeatOutcome {
        let incarnation = heartbeat.broker.incarnation;
        let old_registration = self.by_incarnation.get(&incarnation);
        if old_registration.is_some_and(|registration| registration.heartbeat.sequence >= heartbeat.sequence) {
            return HeartbeatOutcome::Outdated;
        }
        if heartbeat.leaving {
            self.by_incarnation.remove(&incarnation);
            return HeartbeatOutcome::Left;
        }
        let is_new = old_registration.is_none();
        if is_new && self.by_incarnation.len() >= PEER_BROKERS {
            return HeartbeatOutcome::TooManyBrokers;
        }

        self.supersede(at, &heartbeat.broker);
        let contact = self.update_contact(at, &heartbeat);
        let state = match contact {
            Contact::Intact => self.next_state(&heartbeat, may_assign_ids, format),
            Contact::TimedOut | Contact::Suspected { .. } => RegistrationState::Waiting,
        };

        let registration = self
            .by_incarnation
            .entry(incarnation)
            .or_insert_with(|| BrokerRegistration::new(at, &heartbeat, clock_skew));
        registration.record_heartbeat(at, heartbeat);
        registration.state = state;
        registration.clock_skew = clock_skew;

        if is_new { HeartbeatOutcome::Registered } else { HeartbeatOutcome::Known }
    }

    /// Restores the contact with the sender of a heartbeat if that shows that answers arrive. Returns the resulting contact.
    fn update_contact(&mut self, at: &Moment, heartbeat: &Heartbeat) -> Contact {
        let Some(registration) = self.get_mut(heartbeat.broker.incarnation) else { return Contact::Intact };
        if registration.hears_answers(heartbeat) {
            registration.mark_reachable(at);
        }
        registration.contact
    }

    /// Frees the ids of other processes at the address of `broker`. For a process that started before `broker`, it also
    /// records the restart as a sign of failure.
    ///
    /// The registrations stay until their leases have expired, because such a process may still run: `broker` itself may be
    /// the process that has ended, and its heartbeat a delayed one.
    fn supersede(&mut self, at: &Moment, broker: &Identity) {
        for (incarnation, registration) in &mut self.by_incarnation {
            if *incarnation != broker.incarnation && registration.heartbeat.broker.address == broker.address {
                registration.state = RegistrationState::Waiting;
                if broker.started_ms > registration.heartbeat.broker.started_ms {
                    registration.note_sign(at, SuspicionCause::Restarted);
                }
            }
        }
    }

    /// Records refused connections as a sign of failure for the processes at this address.
    pub(super) fn connections_refused(&mut self, at: &Moment, address: &Address) {
        for registration in self.by_incarnation.values_mut() {
            if registration.heartbeat.broker.address == *address {
                registration.note_sign(at, SuspicionCause::Refused);
            }
        }
    }

    /// Decides whether the sender of a heartbeat is refused, has to wait, or gets an id, and which one.
    fn next_state(&self, heartbeat: &Heartbeat, may_assign_ids: bool, format: u8) -> RegistrationState {
        let broker = &heartbeat.broker;
        if broker.newest_format < format {
            let reason = format!(
                "the cluster has format {format}, and this broker supports only up to {}; install a newer release",
                broker.newest_format
            );
            return RegistrationState::Refused(reason.into());
        }
        if let Some(id) = self.get(broker.incarnation).and_then(BrokerRegistration::id) {
            return RegistrationState::Registered(id);
        }
        // Clients must not learn of a broker that no answer has ever reached.
        if heartbeat.heard == 0 {
            return RegistrationState::Waiting;
        }

        let brokers_by_id: BTreeMap<BrokerId, &BrokerRegistration> = self.registered().collect();
        // A broker keeps the id that an earlier controller gave it, unless that is taken.
        if let Some(id) = heartbeat.id
            && id >= 0
            && !brokers_by_id.contains_key(&id)
        {
            return RegistrationState::Registered(id);
        }
        if !may_assign_ids {
            return RegistrationState::Waiting;
        }

        if let Some(id) = broker.configured_id {
            return state_with_configured_id(id, brokers_by_id.get(&id).copied());
        }
        match (0..=BrokerId::MAX).find(|id| !brokers_by_id.contains_key(id)) {
            Some(id) => RegistrationState::Registered(id),
            None => RegistrationState::Waiting,
        }
    }

    /// Removes brokers that were silent for the failover time. Brokers that answers do not reach lose their id, but
    /// stay in the registry: they may have leases from the last answers.
    pub(super) fn expire(&mut self, at: &Moment, timing: &ClusterTiming) {
        let limit_ms = at.with_bucket_latency(timing.failover_ms);
        self.by_incarnation.retain(|_, registration| registration.silent_ms(at) < limit_ms);
        for registration in self.by_incarnation.values_mut() {
            if at.active_time.since(registration.last_reachable) >= limit_ms {
                registration.mark_timed_out();
            }
        }
    }
}

/// Gives a broker the id from its configuration, unless that already has a holder or is negative.
fn state_with_configured_id(id: BrokerId, holder: Option<&BrokerRegistration>) -> RegistrationState {
    if let Some(holder) = holder {
        let address = &holder.heartbeat.broker.address;
        let reason = format!("broker id {id} is in use by the broker at {address}; configure another id, or none");
        return RegistrationState::Refused(reason.into());
    }
    if id < 0 {
        return RegistrationState::Refused(format!("broker id {id} is negative; it must be 0 or greater").into());
    }
    RegistrationState::Registered(id)
}
