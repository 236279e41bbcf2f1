//! What the console remembers: three hours of samples of this broker's load and of the lag of its groups, failed brokers,
//! and the topics of groups. Keeping it up to date is the console's only work while no page is open.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use lockgate_auth::audit::AuditTotals;
use lockgate_monitoring::metrics::{ProcessUsage, TrafficTotals};
use lockgate_services::Services;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::failed_brokers::FailedBrokers;
use super::unassigned::UnassignedPartitions;
use crate::Console;

pub(crate) const SAMPLE_MS: i64 = 10_000;
/// Three hours of samples.
const KEPT_SAMPLES: usize = 1_080;
/// The lag is sampled once a minute, because that reads all committed offsets.
const SAMPLES_PER_LAG: usize = 6;
const LAG_SAMPLES: usize = KEPT_SAMPLES / SAMPLES_PER_LAG;
/// Maximum number of groups with a history. If there are more, those with the largest lag are kept.
const MAX_GROUPS: usize = 256;
// The whole history stays below 1 MiB.
const _: () = assert!(KEPT_SAMPLES * size_of::<Sample>() + MAX_GROUPS * LAG_SAMPLES * size_of::<LagSample>() < 1 << 20);
/// How early a timer may fire without causing a second sample for the same time.
const TIMER_TOLERANCE_MS: i64 = SAMPLE_MS / 10;

/// A time (ms since 1970), and a group's total lag in records at that time. Brokers exchange it as a JSON pair.
pub(crate) type LagSample = (i64, i64);

/// The broker's load at one time. Except for `connections`, the values are rates per second since the previous sample.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    /// The time is a multiple of [`SAMPLE_MS`], so that the samples of brokers can be added.
    pub(crate) at_ms: i64,
    #[serde(rename = "received")]
    pub(crate) received_bytes: f64,
    #[serde(rename = "sent")]
    pub(crate) sent_bytes: f64,
    pub(crate) produce_requests: f64,
    /// The time that the produce requests took.
    pub(crate) produce_ms: f64,
    pub(crate) connections: f64,
    /// Failed requests, refused batches and connections, denials, and failed authentications.
    pub(crate) errors: f64,
    pub(crate) cpu_seconds: f64,
    pub(crate) failures: f64,
    pub(crate) refused_batches: f64,
    pub(crate) denials: f64,
    pub(crate) authentication_failures: f64,
    pub(crate) refused_connections: f64,
    pub(super) timed_out_transactions: f64,
}

#[derive(Default)]
pub(crate) struct History {
    samples: Mutex<VecDeque<Sample>>,
    /// A group's name can have 32 KiB, so only its hash is kept.
    lags_by_group_hash: Mutex<HashMap<u64, VecDeque<LagSample>>>,
    hasher: RandomState,
    pub(super) failed_brokers: FailedBrokers,
    pub(super) unassigned: UnassignedPartitions,
}

fn push_bounded<T>(buffer: &mut VecDeque<T>, item: T, capacity: usize) {
    if buffer.len() == capacity {
        buffer.pop_front();
    }
    // Growing by doubling would allocate more than `capacity`.
    buffer.reserve_exact(capacity - buffer.len());
    buffer.push_back(item);
}

impl History {
    pub(super) fn newest(&self, count: usize) -> Vec<Sample> {
        let samples = self.samples.lock();
        samples.iter().skip(samples.len().saturating_sub(count)).copied().collect()
    }

    pub(super) fn lags_of(&self, group: &str) -> Vec<LagSample> {
        match self.lags_by_group_hash.lock().get(&self.hasher.hash_one(group)) {
            Some(samples) => samples.iter().copied().collect(),
            None => Vec::new(),
        }
    }

    /// Adds a sample for the groups with the largest lags, and forgets all other groups.
    pub(super) fn add_lags(&self, at_ms: i64, mut groups: Vec<(Arc<str>, i64)>) {
        groups.sort_unstable_by(|(name, lag), (other_name, other_lag)| other_lag.cmp(lag).then(name.cmp(other_name)));

        let mut lags_by_group_hash = self.lags_by_group_hash.lock();
        let mut previous_lags = std::mem::take(&mut *lags_by_group_hash);
        for (group, lag) in groups.into_iter().take(MAX_GROUPS) {
            let key = self.hasher.hash_one(&*group);
            let previous_samples = previous_lags.remove(&key).unwrap_or_default();
            let samples = lags_by_group_hash.entry(key).or_insert(previous_samples);
            push_bounded(samples, (at_ms, lag), LAG_SAMPLES);
        }
    }
}

/// Counters since the broker's start.
struct Totals {
    at: Instant,
    traffic: TrafficTotals,
    denials: u64,
    authentication_failures: u64,
    timed_out_transactions: u64,
    cpu_ms: u64,
}

impl Totals {
    fn read(services: &Services) -> Self {
        let AuditTotals { denied_operations: denials, authentication_failures } = services.audit().totals();
        Self {
            at: Instant::now(),
            traffic: services
                .metrics
                .traffic_totals(services.config.listeners.iter().map(|listener| listener.name.as_str())),
            denials,
            authentication_failures,
            timed_out_transactions: services.transactions.timed_out_count() as u64,
            cpu_ms: ProcessUsage::cpu_time().as_millis() as u64,
        }
    }

    fn since(&self, earlier: &Self, at_ms: i64) -> Sample {
        let seconds = (self.at - earlier.at).as_secs_f64();
        let rate = |counter: fn(&Self) -> u64| counter(self).saturating_sub(counter(earlier)) as f64 / seconds;

        Sample {
            at_ms,
            received_bytes: rate(|totals| totals.traffic.received),
            sent_bytes: rate(|totals| totals.traffic.sent),
            produce_requests: rate(|totals| totals.traffic.produce_requests),
            produce_ms: rate(|totals| totals.traffic.produce_micros) / 1e3,
            connections: self.traffic.connections as f64,
            errors: rate(|totals| {
                totals.traffic.failures
                    + totals.traffic.refused_batches
                    + totals.traffic.refused_connections
                    + totals.denials
                    + totals.authentication_failures
            }),
            cpu_seconds: rate(|totals| totals.cpu_ms) / 1e3,
            refused_batches: rate(|totals| totals.traffic.refused_batches),
            failures: rate(|totals| totals.traffic.failures),
            denials: rate(|totals| totals.denials),
            authentication_failures: rate(|totals| totals.authentication_failures),
            refused_connections: rate(|totals| totals.traffic.refused_connections),
            timed_out_transactions: rate(|totals| totals.timed_out_transactions),
        }
    }
}

/// The next multiple of [`SAMPLE_MS`] that is more than [`TIMER_TOLERANCE_MS`] away.
fn next_sample_ms(now_ms: i64) -> i64 {
    let current_interval = (now_ms + TIMER_TOLERANCE_MS) / SAMPLE_MS;
    (current_interval + 1) * SAMPLE_MS
}

/// Takes samples for the console's charts and alerts, until the task is dropped.
pub fn record_history(console: Arc<Console>, services: Arc<Services>) -> BoxFuture<'static, ()> {
    Box::pin(take_samples(console, services))
}

async fn take_samples(console: Arc<Console>, services: Arc<Services>) {
    let history = &console.history;
    let mut earlier = Totals::read(&services);
    for number in 0..=usize::MAX {
        console.rates.baseline(&services.metrics);
        history.failed_brokers.observe(&services.cluster.membership);

        let now_ms = services.clock.now_ms();
        let at_ms = next_sample_ms(now_ms);
        tokio::time::sleep(Duration::from_millis(at_ms.abs_diff(now_ms))).await;

        let totals = Totals::read(&services);
        push_bounded(&mut history.samples.lock(), totals.since(&earlier, at_ms), KEPT_SAMPLES);
        earlier = totals;

        if number.is_multiple_of(SAMPLES_PER_LAG)
            && let Ok(groups) = super::observed_groups(&console, &services).await
        {
            let lags_in_all_topics = super::total_lags(groups, |_topic| true);
            history.add_lags(at_ms, lags_in_all_topics);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_keeps_the_newest_samples_of_the_groups_with_the_largest_lag() {
        let history = History::default();
        for at in 0..200 {
            history.add_lags(at, (0..300).map(|lag| (lag.to_string().into(), lag)).collect());
        }
        assert_eq!(history.lags_of("299"), (20..200).map(|at| (at, 299)).collect::<Vec<_>>());
        assert_eq!(history.lags_of("43"), []);
    }
}
