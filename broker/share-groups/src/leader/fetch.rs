//! Acquires records for a ShareFetch, and waits for them as long as the client allows. As in Fetch, responses refer to
//! records in files, and no read waits for a bucket.
//!
//! To *visit* a partition is to read its log and acquire records from it. A fetch visits the partitions in its session's
//! ready queue. If they have nothing, it *parks*: it sleeps until a partition is added to the queue. New records wake only
//! one parked fetch, so a fetch that does not take them has to wake the next one.
//!
//! A partition can be visited only once it is *attached*: connected with its *live* state, the group's delivery state in memory.
//! A partition is *cold* if its next records are only in the bucket. The fetch starts to load them, and is woken when they arrive.
//!
//! So each round of a fetch attaches new partitions, visits the ready ones, and then either responds or parks.
//!
//! These are the usual results of a visit:
//!
//! | The partition                            | Goes to                    | Is visited again               |
//! |------------------------------------------|----------------------------|--------------------------------|
//! | has delivered records                    | `served`                   | by the next fetch              |
//! | has records that are too large, or cold  | `deferred`                 | in the next round              |
//! | has no records                           | no list                    | when it adds itself to the queue |
//! | has an error, or is closed               | the session's `unattached` | after it is attached again     |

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
use super::live::{LivePartition, Supply};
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
    /// Lowers the limits by the records and bytes that were added to the response.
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

/// How one read of a partition has ended.
enum ReadOutcome {
    /// The partition is served or deferred, so its visit is over.
    Done,
    /// The read had nothing for this member, but a further one may have.
    ReadAgain,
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
    /// The cold partitions of this round. The field `at` of each is its index in `cold_logs`.
    cold: Vec<ColdPartition>,
    /// The live states of the cold partitions, through which their logs are read.
    cold_logs: Vec<Arc<LivePartition>>,
    /// Whether the next round has partitions to attach.
    should_attach: bool,
    /// Whether a partition has an error that the client has not been told of. The fetch then responds without waiting.
    has_new_errors: bool,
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
        // After a change of the catalog all partitions are visited: topics, ACLs or the group's configs may have changed.
        let is_outdated = state.catalog_version != access.image().version;
        state.catalog_version = access.image().version;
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
            cold: Vec::new(),
            cold_logs: Vec::new(),
            should_attach: !state.unattached.is_empty(),
            has_new_errors: false,
        }
    }

    /// Runs rounds until there is something to respond, or the deadline has passed. The results go to `outcomes`.
    pub async fn run(mut self) {
        loop {
            if self.should_attach {
                self.should_attach = false;
                self.attach().await;
            }
            if self.must_end() {
                return;
            }

            let is_loading = self.visit_ready().await;
            let deadline = if is_loading { self.limits.load_deadline } else { self.limits.deadline };
            let has_response = !self.served.is_empty() || self.has_new_errors;
            if has_response {
                return;
            }
            if self.should_attach {
                // A visit has found a closed state. The next round replaces it, without waiting for records.
                tokio::task::yield_now().await;
                continue;
            }
            if Instant::now() >= deadline {
                return;
            }
            self.wait_for_records(deadline).await;
        }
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
                    self.has_new_errors = true;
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

    /// Acquires records from the ready partitions until the response is full. Returns whether a cold partition waits for its
    /// records to be loaded from the bucket.
    async fn visit_ready(&mut self) -> bool {
        let rules = self.session.group.refresh_rules(self.broker.as_ref());
        self.collect_ready_partitions();

        let waits_for_min_bytes = self.limits.min_bytes > 1 && Instant::now() < self.limits.deadline;
        if waits_for_min_bytes && !self.has_min_bytes(&rules).await {
            self.deferred.extend(self.ready.drain(..));
            return false;
        }

        // A partition stays in the list during its visit, in case the request is cancelled.
        while self.has_room()
            && let Some(&id) = self.ready.front()
        {
            if let Some(live) = self.session.attached(id)
                && let Err(error) = self.visit(&live, &rules).await
            {
                self.detach(id);
                self.report(id, Err(error));
            }
            self.ready.pop_front();
        }

        self.start_cold_loads()
    }

    /// Puts the partitions of this round into `ready`, each once: first those of the session's queue, then those left over.
    fn collect_ready_partitions(&mut self) {
        let mut partitions: IndexSet<PartitionId> = self.session.queue.take();
        partitions.extend(self.deferred.drain(..).chain(self.ready.drain(..)));
        self.ready.extend(partitions);
    }

    /// Whether the response can take more records.
    fn has_room(&self) -> bool {
        self.limits.max_records > 0 && self.limits.max_bytes > 0
    }

    /// Starts to load the next records of this round's cold partitions. Returns whether any partition waits for its load.
    fn start_cold_loads(&mut self) -> bool {
        let cold_partitions = std::mem::take(&mut self.cold);
        let cold_logs = std::mem::take(&mut self.cold_logs);
        start_loads(&cold_partitions, self.limits.max_bytes, |cold_partition, bytes| {
            let partition = &cold_logs[cold_partition.at].log.partition;
            partition.read_ahead(cold_partition.next_offset, bytes, &self.session.queue.notify)
        });
        cold_partitions.iter().any(ColdPartition::is_waiting)
    }

    /// Whether the ready partitions have `min_bytes` of records. It is also true if one has an error or is cold, because only a
    /// visit handles that.
    ///
    /// The session is registered as waiting with each partition before that is measured, so that further records wake the fetch.
    async fn has_min_bytes(&self, rules: &GroupRules) -> bool {
        let queue = &self.session.queue;
        let mut missing_bytes = self.limits.min_bytes;
        for live in self.ready.iter().filter_map(|id| self.session.attached(*id)) {
            live.wait_for_more(queue);
            // Asking for one record is enough, because only the first offset is needed.
            let from = match live.supply(queue, 1, rules) {
                Supply::Records(offsets) => offsets.start,
                Supply::Nothing if live.log.check(self.broker.as_ref(), self.leases).is_ok() => continue,
                // The partition is closed or has lost its lease.
                Supply::Nothing | Supply::Closed => return true,
            };

            let read_result = live
                .log
                .partition
                .fetch_buffered(from, missing_bytes, /* at_least_one */ true, rules.isolation, &queue.notify)
                .await;
            let Ok((log_read, cold_read)) = read_result else { return true };
            if cold_read.is_some() {
                return true;
            }

            missing_bytes = missing_bytes.saturating_sub(log_read.slice.len());
            // A read stops before the visible end if the next batch is larger than the missing bytes, so there are enough.
            let has_more_records = log_read.slice.next_offset < log_read.bounds.visible_end(rules.isolation);
            if missing_bytes == 0 || has_more_records {
                return true;
            }
        }
        false
    }

    /// Reads a partition's log, and acquires records from it.
    async fn visit(&mut self, live: &Arc<LivePartition>, rules: &GroupRules) -> Result<(), ShareError> {
        let id = live.id();
        let queue = &self.session.queue;
        let log = &live.log;
        // The topic may have been deleted, or the client's permission removed, since the partition was attached.
        readable_topic(self.access, id)?;

        for attempt in 0..SHARE_READS_PER_VISIT {
            let mut offsets = match live.supply(queue, self.limits.max_records as u64, rules) {
                Supply::Records(offsets) => offsets,
                Supply::Nothing if log.check_open().is_ok() => {
                    // There are no records now. A lost lease is still reported to the client.
                    log.check(self.broker.as_ref(), self.leases)?;
                    return Ok(());
                }
                // The log or the live state was closed, so the partition needs a new live state.
                Supply::Nothing | Supply::Closed => {
                    self.detach(id);
                    self.should_attach = true;
                    return Ok(());
                }
            };

            // Reads cover at least 1, 2, 4, ... offsets, to get past long runs of offsets without records.
            let min_offset_count = 1 << attempt;
            offsets.end = offsets.end.max(offsets.start.saturating_add(min_offset_count));
            match self.read_and_acquire(live, offsets, rules).await? {
                ReadOutcome::Done => return Ok(()),
                ReadOutcome::ReadAgain => {}
            }
        }

        // All attempts have found nothing to deliver. The next round continues with this partition.
        queue.push(id);
        Ok(())
    }

    /// Makes one attempt of a visit: reads the batches at `offsets`, and acquires records from them.
    async fn read_and_acquire(
        &mut self,
        live: &Arc<LivePartition>,
        offsets: Range<i64>,
        rules: &GroupRules,
    ) -> Result<ReadOutcome, ShareError> {
        let id = live.id();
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
        log.check(self.broker.as_ref(), self.leases)?;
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

        if let Some(read) = list.cold {
            self.cold.push(ColdPartition {
                at: self.cold_logs.len(),
                next_offset: list.next_offset,
                has_records,
                read,
            });
            self.cold_logs.push(live.clone());
        }
        if has_records {
            self.served.insert(id);
        } else {
            self.deferred.push(id);
        }
        Ok(ReadOutcome::Done)
    }

    /// Locks records of the batches that were read from the offset `from`, and adds them to the response.
    /// Returns whether the member got any.
    fn acquire(&mut self, live: &Arc<LivePartition>, from: i64, list: &BatchList) -> bool {
        let batches = batch_offsets(list);
        let read = LogRead { offsets: from..list.next_offset, batches: &batches };
        let FetchLimits { mode, max_records, batch_size, .. } = self.limits;
        let request = AcquireRequest { member: self.session.holder(), mode, max_records, batch_size };

        let now = Instant::now().into_std();
        let ranges = live.change(|state, config| state.acquire(&request, &read, config, now)).unwrap_or_default();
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
