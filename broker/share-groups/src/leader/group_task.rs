//! The task of a share group on this broker. It has three jobs:
//!
//! - *Writes:* it stores the changed delivery states of partitions with the coordinator, several in one request.
//! - *Expiry:* it ends the record locks and redelivery delays whose time is over.
//! - *Checks:* it periodically asks the coordinator whether the stored states were reset or deleted.
//!
//! A write that fails is repeated with the newest state, so that members keep their records while the coordinator
//! moves.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep_until};

use super::coordinator::{is_refusal, write_states};
use super::group::LiveGroup;
use super::live::{LivePartition, WriteOutcome};
use super::{Broker, ShareStateWrite};
use crate::limits::{
    SHARE_EXPIRY_INTERVAL, SHARE_STATE_CHECK_INTERVAL, SHARE_STATE_RETRY_PAUSE, SHARE_STATE_TIMEOUT, SHARE_WRITE_BYTES,
    SHARE_WRITES_IN_FLIGHT,
};
use crate::state::Snapshot;

const WRITE_OVERHEAD_BYTES_PER_PARTITION: usize = 100;

struct WrittenPartition {
    live: Arc<LivePartition>,
    /// A partition numbers its changes and checks. A successful write confirms them up to this number.
    sequence: u64,
}

/// A write that is not sent yet.
struct PreparedWrite {
    partitions: Vec<WrittenPartition>,
    /// The request's entry for each of `partitions`.
    entries: Vec<ShareStateWrite>,
}

struct FinishedWrite {
    partitions: Vec<WrittenPartition>,
    /// The coordinator's answer: a result for each partition, or one error for all.
    results: Result<Vec<Result<(), ResponseError>>, ResponseError>,
}

pub(super) struct GroupTask {
    broker: Arc<dyn Broker>,
    group: Arc<LiveGroup>,
    writes: FuturesUnordered<BoxFuture<'static, FinishedWrite>>,
    writes_paused_until: Option<Instant>,
    /// `None` while writes succeed.
    warn_at: Option<Instant>,
    next_check: Instant,
    expiry_scan_not_before: Instant,
}

impl Drop for GroupTask {
    fn drop(&mut self) {
        self.group.close();
    }
}

impl GroupTask {
    pub(super) fn new(broker: Arc<dyn Broker>, group: Arc<LiveGroup>) -> Self {
        let expiry_scan_not_before = Instant::now();
        let next_check = Instant::now() + SHARE_STATE_CHECK_INTERVAL;
        Self {
            broker,
            group,
            writes: FuturesUnordered::new(),
            writes_paused_until: None,
            warn_at: None,
            next_check,
            expiry_scan_not_before,
        }
    }

    pub(super) async fn run(mut self) {
        let group = self.group.clone();
        let stopping = self.broker.parts().stopping.child_token();
        let mut stop_signal = pin!(stopping.cancelled());
        let mut has_seen_stop = false;
        let mut timer = pin!(sleep_until(self.next_check));

        loop {
            self.start_due_writes();
            if self.writes.is_empty() {
                let is_removed = group.remove_if_unused(self.broker.as_ref());
                if is_removed {
                    return;
                }
            }

            let wake_at = self.next_wakeup();
            if wake_at != timer.deadline() {
                timer.as_mut().reset(wake_at);
            }
            tokio::select! {
                Some(write) = self.writes.next() => self.finish_write(write),
                () = group.wake_task.notified() => {}
                () = &mut timer => self.run_timers(),
                // A stopping broker wakes the task once, because the group may then be removed although it has partitions.
                () = &mut stop_signal, if !has_seen_stop => has_seen_stop = true,
            }
        }
    }

    fn next_wakeup(&self) -> Instant {
        let mut next = self.next_check;
        if let Some(expiry) = self.next_expiry() {
            next = next.min(expiry);
        }
        if let Some(until) = self.writes_paused_until {
            next = next.min(until);
        }
        next
    }

    /// When to search for ended locks and delays: when the first one ends, but not too soon after the last search.
    fn next_expiry(&self) -> Option<Instant> {
        self.group.earliest_timeout().map(|at| at.max(self.expiry_scan_not_before))
    }

    fn run_timers(&mut self) {
        let now = Instant::now();
        if self.writes_paused_until.is_some_and(|until| until <= now) {
            self.writes_paused_until = None;
        }

        if self.next_expiry().is_some_and(|at| at <= now) {
            self.expiry_scan_not_before = now + SHARE_EXPIRY_INTERVAL;
            self.group.refresh_rules(self.broker.as_ref());
            self.group.expire(now);
        }

        if self.next_check <= now {
            self.next_check = now + SHARE_STATE_CHECK_INTERVAL;
            // A check is sent as part of a write.
            for partition in &self.group.partitions() {
                partition.request_check();
            }
        }
    }

    /// Starts writes until none is due or too many are in flight. Starts none during the pause after a failure.
    fn start_due_writes(&mut self) {
        while self.writes_paused_until.is_none()
            && self.writes.len() < SHARE_WRITES_IN_FLIGHT
            && let Some(write) = self.prepare_write()
        {
            self.start_write(write);
        }
    }

    /// Fills one write from the group's queue of due partitions. Returns `None` if none of them has anything to write.
    fn prepare_write(&self) -> Option<PreparedWrite> {
        let mut partitions = Vec::new();
        let mut entries = Vec::new();
        let mut bytes = 0;
        while bytes < SHARE_WRITE_BYTES
            && let Some(live) = self.group.next_due()
        {
            // This also starts to write the partition's dead letters, if any are due.
            match live.take_work(&self.broker) {
                Some(entry) => {
                    bytes +=
                        WRITE_OVERHEAD_BYTES_PER_PARTITION + entry.snapshot.as_ref().map_or(0, Snapshot::encoded_len);
                    partitions.push(WrittenPartition { live, sequence: entry.sequence });
                    entries.push(entry);
                }
                // It has nothing to write. A partition also becomes due when it is no longer used.
                None => self.group.remove_partition_if_unused(&live),
            }
        }
        if entries.is_empty() { None } else { Some(PreparedWrite { partitions, entries }) }
    }

    fn start_write(&mut self, PreparedWrite { partitions, entries }: PreparedWrite) {
        let broker = self.broker.clone();
        let group = self.group.name.clone();
        let write = async move {
            let results = write_states(broker.as_ref(), group, entries).await;
            FinishedWrite { partitions, results }
        };
        self.writes.push(write.boxed());
    }

    /// Passes the coordinator's answer on to each partition. A state that it has refused is outdated, and is closed.
    fn finish_write(&mut self, FinishedWrite { partitions, results }: FinishedWrite) {
        let mut failure = None;
        for (index, WrittenPartition { live, sequence }) in partitions.into_iter().enumerate() {
            let result = match &results {
                Ok(results) => results[index],
                Err(error) => Err(*error),
            };
            match result {
                Ok(()) => live.finish_write(sequence, WriteOutcome::Stored),
                Err(error) if is_refusal(error) => {
                    let group = &*self.group.name;
                    let topic = live.log.topic.name.as_str();
                    let partition = live.id().index;
                    tracing::debug!(group, topic, partition, %error, "delivery state dropped");
                    live.close();
                }
                Err(error) => {
                    failure = Some(error);
                    live.finish_write(sequence, WriteOutcome::Failed);
                }
            }
        }

        match failure {
            Some(error) => self.pause_after_failure(error),
            None => self.warn_at = None,
        }
    }

    /// Delays the next write. While writes keep failing, logs a warning once per [`SHARE_STATE_TIMEOUT`].
    fn pause_after_failure(&mut self, error: ResponseError) {
        let now = Instant::now();
        self.writes_paused_until = Some(now + SHARE_STATE_RETRY_PAUSE);
        let warn_at = *self.warn_at.get_or_insert(now + SHARE_STATE_TIMEOUT);
        if now >= warn_at {
            self.warn_at = Some(now + SHARE_STATE_TIMEOUT);
            tracing::warn!(group = &*self.group.name, %error, "delivery state not stored, retrying");
        }
    }
}
