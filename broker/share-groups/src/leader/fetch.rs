//! Acquires records for a ShareFetch, and waits for them as long as the client allows.
//!
//! A fetch first [attaches](super::attach) its session's new partitions. Then it runs *rounds*. A round *visits* the
//! partitions in the session's [ready queue](super::ready): it reads their logs and acquires records. If they have
//! nothing, the fetch parks.
//!
//! No read waits for the records of a [`ColdPartition`]: the fetch starts to load them,
//! and is woken when they arrive.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use indexmap::IndexSet;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_log::read_ahead::{ColdPartition, start_loads};
use lockgate_log::store::PartitionId;
use lockgate_log::{BatchList, LogError};
use tokio::time::{Instant, sleep_until, timeout};

use super::Broker;
use super::Outcomes;
use super::attach::attach;
use super::group::GroupRules;
use super::live::{LivePartition, NextRead};
use super::sessions::ShareSession;
use super::{ShareError, readable_topic};
use crate::limits::{SHARE_READS_PER_VISIT, SHARE_STATE_RETRY_PAUSE, SHARE_STATE_TIMEOUT};
use crate::state::{AcquireMode, AcquireRequest, AcquiredRange, Batch, LogRead};

/// The limits of a fetch. `max_records` and `max_bytes` count down as the response fills.
pub struct FetchLimits {
    pub mode: AcquireMode,
    pub batch_size: i32,
    pub max_records: i32,
    pub max_bytes: usize,
    pub min_bytes: usize,
    pub deadline: Instant,
    /// This deadline applies instead of `deadline` while records are being loaded.
    pub load_deadline: Instant,
}

impl FetchLimits {
    fn subtract(&mut self, ranges: &[AcquiredRange], bytes: usize) {
        let record_count: i64 = ranges.iter().map(|range| range.last_offset - range.first_offset + 1).sum();
        self.max_records = self.max_records.saturating_sub(record_count.try_into().unwrap_or(i32::MAX));
        self.max_bytes = self.max_bytes.saturating_sub(bytes);
    }
}

/// Reduces the batches of a read to their offsets, and to whether consumers may see them.
fn batch_offsets(list: &BatchList) -> Vec<Batch> {
    list.batches
        .iter()
        .map(|batch| Batch { base_offset: batch.first, last_offset: batch.last, deliverable: batch.is_for_consumers })
        .collect()
}

enum VisitOutcome {
    /// Its records are in the response. The next fetch visits it again.
    Served,
    /// Its next records are too large, or cold. The next round visits it again.
    Deferred,
    /// It has no records. It adds itself to the session's queue when it has some.
    Empty,
    /// All reads that one visit may make have found nothing to deliver. The next round continues without waiting.
    OutOfReads,
    /// Its log or its live state was closed. It has to be attached again.
    Closed,
}

enum ReadOutcome {
    EndVisit(VisitOutcome),
    /// The read had nothing for this member, but a further one may have.
    ReadAgain,
}

/// What a round has found, besides records and errors.
#[derive(Default)]
struct RoundFindings {
    has_closed_partition: bool,
    /// Whether a cold partition waits for its records.
    is_loading: bool,
}

enum NextStep {
    Respond,
    AttachAgain,
    ParkUntil(Instant),
}

/// What a partition contributes to the fetch's `min_bytes`.
enum AvailableBytes {
    TooFew(usize),
    Enough,
    /// It is closed or cold, or has an error. Only a visit handles that.
    NeedsVisit,
}

#[derive(Default)]
struct ColdPartitions {
    /// The field `at` of each is its index in `live_states`.
    cold: Vec<ColdPartition>,
    live_states: Vec<Arc<LivePartition>>,
}

impl ColdPartitions {
    /// Adds the partition if the read that returned `list` has found it cold. `has_records` says whether it was served.
    fn add_if_cold(&mut self, live: &Arc<LivePartition>, list: BatchList, has_records: bool) {
        let Some(read) = list.cold else { return };
        let at = self.live_states.len();
        self.cold.push(ColdPartition { at, next_offset: list.next_offset, has_records, read });
        self.live_states.push(live.clone());
    }

    /// Starts to load the next records, for a response of `max_bytes`. Their arrival wakes the session's fetch.
    fn start_loading(&self, max_bytes: usize, session: &ShareSession) {
        start_loads(&self.cold, max_bytes, |cold_partition, bytes| {
            let partition = &self.live_states[cold_partition.at].log.partition;
            partition.read_ahead(cold_partition.next_offset, bytes, &session.queue.notify)
        });
    }

    fn is_any_waiting(&self) -> bool {
        self.cold.iter().any(ColdPartition::is_waiting)
    }
}

/// One ShareFetch in progress.
///
/// No partition that the fetch takes from the session's queue may be forgotten. Those in `ready`, `deferred` and `served` go back
/// to the queue when the fetch is dropped. The others add themselves again, when they have new records or have been attached.
pub struct ShareFetch<'a> {
    broker: &'a Arc<dyn Broker>,
    is_throttled: &'a (dyn Fn() -> bool + Sync),
    access: &'a Access,
    leases: &'a ConfirmedLeases,
    session: &'a ShareSession,
    limits: FetchLimits,
    outcomes: &'a mut Outcomes,
    /// Partitions that have yet to be visited.
    ready: VecDeque<PartitionId>,
    /// Partitions to visit again in the next round, because their records are too few, too large, or being loaded.
    deferred: Vec<PartitionId>,
    /// Partitions that have records in the response.
    served: IndexSet<PartitionId>,
    /// The partition that ended the last wait, if one did.
    woken_for: Option<PartitionId>,
    began_with_unattached: bool,
    /// With such an error, the fetch responds without waiting.
    has_unreported_errors: bool,
}

impl Drop for ShareFetch<'_> {
    fn drop(&mut self) {
        // A partition wakes only one fetch, so other fetches may still sleep although it has records. The wakeup is passed on
        // for the partitions that have woken this fetch, and for those whose records it has not taken.
        let pending_wakeup = self.session.queue.unpark();
        let wakeups = pending_wakeup.into_iter().chain(self.woken_for);
        let partitions_to_pass_on: Vec<_> = wakeups.chain(self.deferred.iter().copied()).collect();

        let unserved_partitions = self.deferred.drain(..).chain(self.ready.drain(..)).collect();
        self.session.queue.restore(unserved_partitions, &self.served);

        for live in partitions_to_pass_on.into_iter().filter_map(|id| self.session.group.partition(id)) {
            live.wake_next();
        }
    }
}

impl<'a> ShareFetch<'a> {
    pub fn new(
        broker: &'a Arc<dyn Broker>,
        is_throttled: &'a (dyn Fn() -> bool + Sync),
        access: &'a Access,
        leases: &'a ConfirmedLeases,
        session: &'a ShareSession,
        limits: FetchLimits,
        outcomes: &'a mut Outcomes,
    ) -> Self {
        let mut state = session.state.lock();
        // After a change of the catalog, all partitions are visited.
        let is_outdated = state.catalog_version_of_full_visit != access.image().version;
        state.catalog_version_of_full_visit = access.image().version;
        let ready = if is_outdated { state.slots.keys().copied().collect() } else { VecDeque::new() };

        Self {
            broker,
            is_throttled,
            access,
            leases,
            session,
            limits,
            outcomes,
            ready,
            deferred: Vec::new(),
            served: IndexSet::new(),
            woken_for: None,
            began_with_unattached: !state.unattached.is_empty(),
            has_unreported_errors: false,
        }
    }

    /// Runs rounds until there is something to respond, or the deadline has passed. The results go to `outcomes`.
    pub async fn run(mut self) {
        if self.began_with_unattached {
            self.attach().await;
        }

        while !self.must_end() {
            let findings = self.visit_ready().await;
            match self.next_step(findings) {
                NextStep::Respond => return,
                NextStep::AttachAgain => {
                    tokio::task::yield_now().await;
                    self.attach().await;
                }
                NextStep::ParkUntil(deadline) => self.wait_for_records(deadline).await,
            }
        }
    }

    fn next_step(&self, findings: RoundFindings) -> NextStep {
        if !self.served.is_empty() || self.has_unreported_errors {
            return NextStep::Respond;
        }
        if findings.has_closed_partition {
            return NextStep::AttachAgain;
        }

        let deadline = if findings.is_loading { self.limits.load_deadline } else { self.limits.deadline };
        if Instant::now() >= deadline { NextStep::Respond } else { NextStep::ParkUntil(deadline) }
    }

    /// Whether the fetch has to end without visiting partitions.
    fn must_end(&self) -> bool {
        // The quota is checked in each round, because other connections of the client may have used it up during the wait.
        (self.is_throttled)()
            || self.session.state.lock().slots.is_empty()
            || self.broker.parts().stopping.is_cancelled()
    }

    /// Parks until the fetch is woken, the deadline passes or the broker stops. Only yields if partitions are ready already.
    async fn wait_for_records(&mut self, deadline: Instant) {
        let broker = self.broker;
        let queue = &self.session.queue;
        let is_parked = queue.park();
        if !is_parked {
            tokio::task::yield_now().await;
            return;
        }

        tokio::select! {
            () = queue.notify.notified() => {}
            () = sleep_until(deadline) => {}
            () = broker.parts().stopping.cancelled() => {}
        }
        self.woken_for = queue.unpark();
    }

    /// Attaches the session's unattached partitions, as far as the coordinator answers in time, and reports their results.
    async fn attach(&mut self) {
        let mut results = Vec::new();
        let attach_with_timeout =
            timeout(SHARE_STATE_TIMEOUT, attach(self.broker, self.access, self.leases, self.session, &mut results));
        self.broker.parts().stopping.run_until_cancelled(Box::pin(attach_with_timeout)).await;
        for (id, result) in results {
            self.report(id, result);
        }

        // If partitions are left, this fetch ends soon, so that the client's next request tries again.
        if !self.session.state.lock().unattached.is_empty() {
            self.limits.deadline = self.limits.deadline.min(Instant::now() + SHARE_STATE_RETRY_PAUSE);
        }
    }

    /// Records a partition's result. Responses list a partition while it has an error, and once more when the error has ended.
    fn report(&mut self, id: PartitionId, result: Result<(), ShareError>) {
        let mut state = self.session.state.lock();
        let Some(slot) = state.slots.get_mut(&id) else { return };
        let had_error = slot.has_error;
        slot.has_error = result.is_err();

        match result {
            Ok(()) => {
                slot.was_attached = true;
                if had_error {
                    // This adds the partition to the response, which tells the client that the error has ended.
                    self.outcomes.of(id).error = None;
                }
            }
            Err(mut error) => {
                // The topic was deleted during the session. Kafka reports UNKNOWN_TOPIC_OR_PARTITION in that case,
                // because its sessions remember the topic's name.
                if slot.was_attached && error.code == ResponseError::UnknownTopicId {
                    error = ResponseError::UnknownTopicOrPartition.into();
                }
                if !had_error {
                    self.has_unreported_errors = true;
                }
                self.outcomes.of(id).error = Some(error);
            }
        }
    }

    /// Marks the partition as unattached. Attaching it again either succeeds, or finds the error to report.
    fn detach(&mut self, id: PartitionId) {
        let mut state = self.session.state.lock();
        if state.slots.contains_key(&id) {
            state.unattached.insert(id);
        }
    }

    /// Runs one round: acquires records from the ready partitions until the response is full.
    async fn visit_ready(&mut self) -> RoundFindings {
        let rules = self.session.group.refresh_rules(self.broker.as_ref());
        self.collect_ready_partitions();

        let waits_for_min_bytes = self.limits.min_bytes > 1 && Instant::now() < self.limits.deadline;
        if waits_for_min_bytes && !self.has_min_bytes(&rules).await {
            self.deferred.extend(self.ready.drain(..));
            return RoundFindings::default();
        }

        let mut cold = ColdPartitions::default();
        let mut has_closed_partition = false;
        // A partition stays in the list during its visit, in case the request is cancelled.
        while self.has_room()
            && let Some(&id) = self.ready.front()
        {
            if let Some(live) = self.session.attached(id) {
                let result = self.visit(&live, &rules, &mut cold).await;
                has_closed_partition |= matches!(result, Ok(VisitOutcome::Closed));
                self.finish_visit(id, result);
            }
            self.ready.pop_front();
        }

        cold.start_loading(self.limits.max_bytes, self.session);
        RoundFindings { has_closed_partition, is_loading: cold.is_any_waiting() }
    }

    /// Puts a visited partition where it waits for its next visit.
    fn finish_visit(&mut self, id: PartitionId, result: Result<VisitOutcome, ShareError>) {
        match result {
            Ok(VisitOutcome::Served) => {
                self.served.insert(id);
            }
            Ok(VisitOutcome::Deferred) => self.deferred.push(id),
            Ok(VisitOutcome::Empty) => {}
            Ok(VisitOutcome::OutOfReads) => {
                self.session.queue.push(id);
            }
            Ok(VisitOutcome::Closed) => self.detach(id),
            Err(error) => {
                self.detach(id);
                self.report(id, Err(error));
            }
        }
    }

    /// Puts the partitions of this round into `ready`, each once: first those of the session's queue, then those left over.
    fn collect_ready_partitions(&mut self) {
        let mut partitions: IndexSet<PartitionId> = self.session.queue.take();
        partitions.extend(self.deferred.drain(..).chain(self.ready.drain(..)));
        self.ready.extend(partitions);
    }

    fn has_room(&self) -> bool {
        self.limits.max_records > 0 && self.limits.max_bytes > 0
    }

    fn check_leadership(&self, live: &LivePartition) -> Result<(), LogError> {
        live.log.check(self.broker.as_ref(), self.leases)
    }

    /// Whether the wait for `min_bytes` is over: the ready partitions have that many, or one of them needs a visit anyway.
    async fn has_min_bytes(&self, rules: &GroupRules) -> bool {
        let mut missing_bytes = self.limits.min_bytes;
        for live in self.ready.iter().filter_map(|id| self.session.attached(*id)) {
            // The session registers before the partition is measured, so that all further records wake the fetch.
            live.wait_for_more(&self.session.queue);
            match self.measure(&live, missing_bytes, rules).await {
                AvailableBytes::TooFew(bytes) => missing_bytes -= bytes,
                AvailableBytes::Enough | AvailableBytes::NeedsVisit => return true,
            }
        }
        false
    }

    /// Finds out how many of `missing_bytes` a partition has, without acquiring records.
    async fn measure(&self, live: &Arc<LivePartition>, missing_bytes: usize, rules: &GroupRules) -> AvailableBytes {
        let queue = &self.session.queue;
        // Only the first offset is needed.
        let from = match live.next_read(queue, 1, rules) {
            NextRead::Offsets(offsets) => offsets.start,
            NextRead::Nothing if self.check_leadership(live).is_ok() => return AvailableBytes::TooFew(0),
            NextRead::Nothing | NextRead::Closed => return AvailableBytes::NeedsVisit,
        };

        let at_least_one = true;
        let read_result =
            live.log.partition.fetch_buffered(from, missing_bytes, at_least_one, rules.isolation, &queue.notify).await;
        let Ok((log_read, cold_read)) = read_result else { return AvailableBytes::NeedsVisit };
        if cold_read.is_some() {
            return AvailableBytes::NeedsVisit;
        }

        let bytes = log_read.slice.len();
        // A read stops before the visible end if the next batch is larger than the missing bytes, so there are enough.
        let has_more_records = log_read.slice.next_offset < log_read.bounds.visible_end(rules.isolation);
        if bytes >= missing_bytes || has_more_records { AvailableBytes::Enough } else { AvailableBytes::TooFew(bytes) }
    }

    /// Reads a partition's log, and acquires records from it. A cold partition is added to `cold`.
    async fn visit(
        &mut self,
        live: &Arc<LivePartition>,
        rules: &GroupRules,
        cold: &mut ColdPartitions,
    ) -> Result<VisitOutcome, ShareError> {
        let id = live.id();
        let queue = &self.session.queue;
        // The topic may have been deleted, or the client's permission removed, since the partition was attached.
        readable_topic(self.access, id)?;

        for attempt in 0..SHARE_READS_PER_VISIT {
            // This finds the offsets to read. If there are none, it arranges that new records wake the session.
            let mut offsets = match live.next_read(queue, self.limits.max_records as u64, rules) {
                NextRead::Offsets(offsets) => offsets,
                NextRead::Closed => return Ok(VisitOutcome::Closed),
                NextRead::Nothing if live.log.check_open().is_err() => return Ok(VisitOutcome::Closed),
                NextRead::Nothing => {
                    // A lost lease is reported to the client even without records.
                    self.check_leadership(live)?;
                    return Ok(VisitOutcome::Empty);
                }
            };

            // Reads cover at least 1, 2, 4, ... offsets, to get past long runs of offsets without records.
            let min_offset_count = 1 << attempt;
            offsets.end = offsets.end.max(offsets.start.saturating_add(min_offset_count));
            match self.read_and_acquire(live, offsets, rules, cold).await? {
                ReadOutcome::EndVisit(outcome) => return Ok(outcome),
                ReadOutcome::ReadAgain => {}
            }
        }
        Ok(VisitOutcome::OutOfReads)
    }

    /// Makes one attempt of a visit: reads the batches at `offsets`, and acquires records from them.
    async fn read_and_acquire(
        &mut self,
        live: &Arc<LivePartition>,
        offsets: Range<i64>,
        rules: &GroupRules,
        cold: &mut ColdPartitions,
    ) -> Result<ReadOutcome, ShareError> {
        let queue = &self.session.queue;
        let log = &live.log;
        let from = offsets.start;

        // The first batch of a response may exceed the size limit.
        let at_least_one = self.served.is_empty();
        let read_result = log
            .partition
            .list_batches(offsets, self.limits.max_bytes, at_least_one, rules.isolation, &queue.notify)
            .await;
        // This is checked after the read: another broker may have taken over while this one was suspended.
        self.check_leadership(live)?;
        let list = match read_result {
            Ok(list) => list,
            // Retention has moved the log start offset. The next attempt reads from the new one.
            Err(LogError::OffsetOutOfRange { .. }) => return Ok(ReadOutcome::ReadAgain),
            Err(error) => return Err(error.into()),
        };

        let has_records = self.acquire(live, from, &list);
        let has_read_advanced = list.next_offset > from;
        if !has_records && has_read_advanced {
            // Another member was faster, or these offsets have only transaction markers and aborted records.
            return Ok(ReadOutcome::ReadAgain);
        }

        cold.add_if_cold(live, list, has_records);
        let outcome = if has_records { VisitOutcome::Served } else { VisitOutcome::Deferred };
        Ok(ReadOutcome::EndVisit(outcome))
    }

    /// Locks records of the batches that were read from the offset `from`, and adds them to the response.
    /// Returns whether the member got any.
    fn acquire(&mut self, live: &Arc<LivePartition>, from: i64, list: &BatchList) -> bool {
        let batches = batch_offsets(list);
        let read = LogRead { offsets: from..list.next_offset, batches: &batches };
        let FetchLimits { mode, max_records, batch_size, .. } = self.limits;
        let request = AcquireRequest { member: self.session.lock_owner(), mode, max_records, batch_size };

        let now = Instant::now().into_std();
        let Some(ranges) = live.change(|state, config| state.acquire(&request, &read, config, now)) else {
            // The state was closed during the read.
            return false;
        };
        let Some(first_range) = ranges.first() else { return false };
        let last_range = &ranges[ranges.len() - 1];

        let records = list.slice(first_range.first_offset, last_range.last_offset);
        self.limits.subtract(&ranges, records.len());
        self.stop_if_first_delivery();

        live.log.partition.count_sent(records.len());
        self.broker.parts().metrics.count_fetched(live.log.topic.name.as_str(), records.len() as u64);
        let outcome = self.outcomes.of(live.id());
        outcome.records = records;
        outcome.acquired = ranges;
        true
    }

    /// Notes that the session has delivered records. If they are its first, the response takes no further records.
    ///
    /// So a session's first records come from only one partition. Kafka answers as soon as it has loaded the state of one
    /// partition, and librdkafka's tests rely on that.
    fn stop_if_first_delivery(&mut self) {
        let mut state = self.session.state.lock();
        if !state.has_delivered {
            state.has_delivered = true;
            self.limits.max_records = 0;
        }
    }
}
