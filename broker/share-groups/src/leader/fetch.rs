//! Acquires records for a ShareFetch, and waits for them as long as the client allows. As in Fetch, responses refer to
//! records in files, and no read waits for a bucket.
//!
//! To *visit* a partition is to read its log and acquire records from it. A fetch visits the partitions in its session's
//! ready queue. If they have nothing, it *parks*: it sleeps until a partition is added to the queue. New records wake only
//! one parked fetch, so a fetch that does not take them has to wake the next one.

use std::collections::VecDeque;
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
use crate::state::{AcquireMode, AcquireRequest, Batch, LogRead};

/// What the response may still take.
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

/// One ShareFetch in progress. Each partition that it takes from the session's queue either waits for records, is unattached,
/// or is in `ready`, `deferred` or `served`. The partitions in those lists go back to the queue when the fetch is dropped.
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
    /// Partitions whose records are too few, too large, or being loaded.
    deferred: Vec<PartitionId>,
    /// Partitions that have records in the response.
    served: IndexSet<PartitionId>,
    /// The partition that ended the last wait, if one did.
    woken_for: Option<PartitionId>,
    /// Partitions of this round whose next records are in the bucket. `at` is the place in `cold_logs`.
    cold: Vec<ColdPartition>,
    cold_logs: Vec<Arc<LivePartition>>,
    should_attach: bool,
    has_new_errors: bool,
}

impl Drop for ShareFetch<'_> {
    fn drop(&mut self) {
        // This fetch may have been the only one that was woken for these partitions, so it wakes the next one for each.
        let woken_for = [self.session.queue.unpark(), self.woken_for];
        let passed_on: Vec<_> = woken_for.into_iter().flatten().chain(self.deferred.iter().copied()).collect();
        self.session.queue.restore(self.deferred.drain(..).chain(self.ready.drain(..)).collect(), &self.served);

        for live in passed_on.into_iter().filter_map(|id| self.session.group.partition(id)) {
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

    pub async fn run(mut self) {
        let broker = self.broker;
        let queue = &self.session.queue;
        loop {
            if self.should_attach {
                self.should_attach = false;
                self.attach().await;
            }
            // Other connections of the client may have used up its quota during the wait.
            if (self.is_throttled)()
                || self.session.state.lock().slots.is_empty()
                || broker.parts().stopping.is_cancelled()
            {
                return;
            }

            let is_loading = self.visit_ready().await;
            let deadline = if is_loading { self.limits.load_deadline } else { self.limits.deadline };
            let has_response = !self.served.is_empty() || self.has_new_errors;
            if has_response {
                return;
            }
            if self.should_attach {
                tokio::task::yield_now().await;
                continue;
            }
            if Instant::now() >= deadline {
                return;
            }

            let is_parked = queue.park();
            if !is_parked {
                tokio::task::yield_now().await;
                continue;
            }
            tokio::select! {
                () = queue.notify.notified() => {}
                () = sleep_until(deadline) => {}
                () = broker.parts().stopping.cancelled() => {}
            }
            self.woken_for = queue.unpark();
        }
    }

    async fn attach(&mut self) {
        let mut results = Vec::new();
        let attaching =
            timeout(SHARE_STATE_TIMEOUT, attach(self.broker, self.access, self.leases, self.session, &mut results));
        self.broker.parts().stopping.run_until_cancelled(Box::pin(attaching)).await;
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
                    self.outcomes.of(id).error = None;
                }
            }
            Err(mut error) => {
                // The topic was deleted. Kafka's sessions still know its name then, and so report an unknown name, not id.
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

    /// Marks the partition to be attached again. That also finds its error, if it has one.
    fn detach(&mut self, id: PartitionId) {
        let mut state = self.session.state.lock();
        if state.slots.contains_key(&id) {
            state.unattached.insert(id);
        }
    }

    /// Acquires records from the ready partitions until the response is full. Returns whether any wait for the bucket.
    async fn visit_ready(&mut self) -> bool {
        let rules = self.session.group.refresh_rules(self.broker.as_ref());
        let mut ready = self.session.queue.take();
        ready.extend(self.deferred.drain(..).chain(self.ready.drain(..)));
        self.ready.extend(ready);

        if self.limits.min_bytes > 1 && Instant::now() < self.limits.deadline && !self.has_min_bytes(&rules).await {
            self.deferred.extend(self.ready.drain(..));
            return false;
        }

        // A partition stays in the list during its visit, in case the request is cancelled.
        while self.limits.max_records > 0
            && self.limits.max_bytes > 0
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

        let cold = std::mem::take(&mut self.cold);
        let logs = std::mem::take(&mut self.cold_logs);
        start_loads(&cold, self.limits.max_bytes, |cold, bytes| {
            logs[cold.at].log.partition.read_ahead(cold.next_offset, bytes, &self.session.queue.notify)
        });
        cold.iter().any(ColdPartition::is_waiting)
    }

    /// Whether the ready partitions have `min_bytes` of records.
    /// It is also true if one has an error or records in the bucket, which a visit handles.
    async fn has_min_bytes(&self, rules: &GroupRules) -> bool {
        let queue = &self.session.queue;
        let mut missing_bytes = self.limits.min_bytes;
        for live in self.ready.iter().filter_map(|id| self.session.attached(*id)) {
            live.wait_for_more(queue);
            let from = match live.supply(queue, 1, rules) {
                Supply::Records(offsets) => offsets.start,
                Supply::Nothing if live.log.check(self.broker.as_ref(), self.leases).is_ok() => continue,
                Supply::Nothing | Supply::Closed => return true,
            };

            let at_least_one = true;
            let read = live
                .log
                .partition
                .fetch_buffered(from, missing_bytes, at_least_one, rules.isolation, &queue.notify)
                .await;
            let Ok((fetched, cold)) = read else { return true };
            if cold.is_some() {
                return true;
            }

            missing_bytes = missing_bytes.saturating_sub(fetched.slice.len());
            // A read that stops before the visible end has left records that exceed the missing bytes.
            if missing_bytes == 0 || fetched.slice.next_offset < fetched.bounds.visible_end(rules.isolation) {
                return true;
            }
        }
        false
    }

    async fn visit(&mut self, live: &Arc<LivePartition>, rules: &GroupRules) -> Result<(), ShareError> {
        let id = live.id();
        let queue = &self.session.queue;
        let log = &live.log;
        readable_topic(self.access, id)?;

        // A read brings nothing if another member was faster, or if it has only markers and aborted records.
        for attempt in 0..SHARE_READS_PER_VISIT {
            let mut offsets = match live.supply(queue, self.limits.max_records as u64, rules) {
                Supply::Records(offsets) => offsets,
                Supply::Nothing if log.check_open().is_ok() => return Ok(log.check(self.broker.as_ref(), self.leases)?),
                Supply::Nothing | Supply::Closed => {
                    self.detach(id);
                    self.should_attach = true;
                    return Ok(());
                }
            };

            // Each attempt doubles the least number of offsets to read, to get past long runs without records.
            offsets.end = offsets.end.max(offsets.start.saturating_add(1 << attempt));
            let from = offsets.start;
            let is_first = self.served.is_empty();
            let read = log
                .partition
                .list_batches(offsets, self.limits.max_bytes, is_first, rules.isolation, &queue.notify)
                .await;
            // This is checked after the read: another broker may have taken over while this one was suspended.
            log.check(self.broker.as_ref(), self.leases)?;
            let list = match read {
                // Retention has moved the log's start.
                Err(LogError::OffsetOutOfRange { .. }) => continue,
                read => read?,
            };

            let has_records = self.acquire(live, from, &list);
            if !has_records && list.next_offset > from {
                continue;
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
            return Ok(());
        }

        // All attempts have found nothing to deliver. The next round continues with this partition.
        queue.push(id);
        Ok(())
    }

    /// Returns whether the member got records.
    fn acquire(&mut self, live: &Arc<LivePartition>, from: i64, list: &BatchList) -> bool {
        let batches: Vec<_> = list
            .batches
            .iter()
            .map(|batch| Batch {
                base_offset: batch.first,
                last_offset: batch.last,
                deliverable: batch.is_for_consumers,
            })
            .collect();
        let read = LogRead { offsets: from..list.next_offset, batches: &batches };
        let FetchLimits { mode, max_records, batch_size, .. } = self.limits;
        let request = AcquireRequest { member: self.session.holder(), mode, max_records, batch_size };

        let now = Instant::now().into_std();
        let acquired = live.change(|state, config| state.acquire(&request, &read, config, now)).unwrap_or_default();
        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else { return false };

        let records = list.slice(first.first_offset, last.last_offset);
        let count: i64 = acquired.iter().map(|range| range.last_offset - range.first_offset + 1).sum();
        self.limits.max_records = max_records.saturating_sub(count.try_into().unwrap_or(i32::MAX));
        self.limits.max_bytes = self.limits.max_bytes.saturating_sub(records.len());

        // A session's first records come from only one partition. Kafka answers as soon as it has loaded the state of one
        // partition, and librdkafka's tests rely on that.
        let had_delivered = std::mem::replace(&mut self.session.state.lock().has_delivered, true);
        if !had_delivered {
            self.limits.max_records = 0;
        }

        live.log.partition.count_sent(records.len());
        self.broker.parts().metrics.count_fetched(live.log.topic.name.as_str(), records.len() as u64);
        let outcome = self.outcomes.of(live.id());
        outcome.records = records;
        outcome.acquired = acquired;
        true
    }
}
