//! Finds this broker's problems, for the cluster's status, the console, the metrics and the log.

use std::time::{Duration, Instant};

use lockgate_cluster::runtime::ClusterObserver;
use lockgate_common::ticks::{SLOW_TICK, sleep_about};
use lockgate_extensions::BrokerProblem;
use lockgate_monitoring::metrics::LogLimiter;
use lockgate_store_bucket::requests::RequestKind;
use parking_lot::Mutex;

use super::observer::{ServerObserver, StartStage};

/// A bucket counts as unavailable after this time without a response, and as too slow if a write waits for this time.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Only brokers in a cluster have urgent problems, so a single broker checks less often.
const SINGLE_BROKER_CHECK_INTERVAL: Duration = SLOW_TICK;
const LOG_INTERVAL_PER_PROBLEM: Duration = Duration::from_secs(3_600);
const MAX_PROBLEMS_PER_LOG_INTERVAL: usize = 32;
/// Interval between two summaries of failed requests to the bucket. Each summary also probes the bucket. The interval has to be
/// below 10 s, because the request statistics count a failure after a longer gap as the start of a new outage.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(5);
/// Notices pauses of the process, as during the migration of its machine, so that they do not count as outages of the bucket.
#[derive(Default)]
pub(super) struct PauseDetector {
    /// `None` before the first check.
    period: Mutex<Option<AwakePeriod>>,
}

struct AwakePeriod {
    start: Instant,
    last_check: Instant,
}

impl PauseDetector {
    const MIN_PAUSE: Duration = Duration::from_secs(5);

    /// The time since the last pause. Before the first check no pause is known, so it is `Duration::MAX`.
    fn awake_for(&self, now: Instant) -> Duration {
        match &*self.period.lock() {
            Some(period) if now - period.last_check >= Self::MIN_PAUSE => Duration::ZERO,
            Some(period) => now - period.start,
            None => Duration::MAX,
        }
    }

    fn check(&self, now: Instant) {
        let mut current_period = self.period.lock();
        match &mut *current_period {
            Some(period) if now - period.last_check < Self::MIN_PAUSE => period.last_check = now,
            _ => *current_period = Some(AwakePeriod { start: now, last_check: now }),
        }
    }
}

pub(super) struct BucketOutage {
    pub(super) duration: Duration,
    /// The HTTP status and the error's code.
    pub(super) error: String,
    /// The sentence for the operator, which includes `error`.
    pub(super) message: String,
}

impl ServerObserver {
    pub(super) fn bucket_outage(&self) -> Option<BucketOutage> {
        let requests = self.bucket_requests.as_ref()?;

        // An outage has three symptoms, and the one that has lasted longest counts. Pending writes alone are not enough, because
        // they disappear when their shard is released after a long wait.
        let unanswered_for = requests.unanswered_for();
        let pending_write_age = self.cluster.as_ref().and_then(ClusterObserver::oldest_pending_write);
        let writes_failing_for = requests.writes_failing_for();
        let longest_symptom = [unanswered_for, pending_write_age, writes_failing_for].into_iter().flatten().max()?;

        // Only the time since the last pause of the process counts.
        let duration = longest_symptom.min(self.pause_detector.awake_for(Instant::now()));
        if duration < BUCKET_TIMEOUT {
            return None;
        }

        let error = requests.last_error().unwrap_or_else(|| "no response".to_owned());
        let message = if unanswered_for.is_some_and(|time| time >= BUCKET_TIMEOUT) {
            format!("the bucket does not answer or refuses requests: {error}")
        } else {
            format!("writes to the bucket are slow or failing: {error}")
        };
        Some(BucketOutage { duration, error, message })
    }

    fn problems(&self) -> Vec<BrokerProblem> {
        let mut problems = self.expiring_certificate_files();
        problems.extend(self.failed_tls_reloads());
        problems.extend(self.services.local_storage().problems());
        if let Some(outage) = self.bucket_outage() {
            problems.push(BrokerProblem::new(BrokerProblem::BUCKET, outage.message));
        }
        for message in self.services.metrics.forwarding_problems() {
            problems.push(BrokerProblem::new("listener", message));
        }

        for message in self.cluster.iter().flat_map(|cluster| cluster.journal_problems(&self.services.config)) {
            problems.push(BrokerProblem::new("journal", message));
        }

        let has_joined = *self.stage.borrow() != StartStage::Starting;
        if has_joined && self.cluster.as_ref().is_some_and(|cluster| !cluster.trusts_clock()) {
            let message = "the system clock is wrong, so the broker accepts no shards; check the time service";
            problems.push(BrokerProblem::new("clock", message.to_owned()));
        }
        problems
    }

    /// Keeps the list of problems up to date, and logs them. Never returns.
    pub(super) async fn watch_problems(&self) {
        let limiter = LogLimiter::new(LOG_INTERVAL_PER_PROBLEM, MAX_PROBLEMS_PER_LOG_INTERVAL);
        let interval = if self.cluster.is_some() { CHECK_INTERVAL } else { SINGLE_BROKER_CHECK_INTERVAL };

        loop {
            self.pause_detector.check(Instant::now());
            let problems = self.problems();
            for BrokerProblem { kind, message } in &problems {
                let may_log = limiter.admit(message.clone(), Instant::now()).is_some();
                if may_log {
                    tracing::warn!(kind, reason = message, "broker has a problem");
                }
            }
            *self.services.admin.health.problems.lock() = problems;
            sleep_about(interval).await;
        }
    }

    /// Logs how many requests have failed in spite of their retries. Never returns.
    pub(super) async fn summarize_bucket_failures(&self) {
        let Some(requests) = &self.bucket_requests else { return std::future::pending().await };
        let mut logged_failures = 0;
        loop {
            sleep_about(SUMMARY_INTERVAL).await;
            let failures: u64 = RequestKind::ALL.iter().map(|kind| requests.of(*kind).failed).sum();
            if failures > logged_failures {
                let new_failures = failures - logged_failures;
                tracing::warn!(requests = new_failures, error = requests.last_error(), "bucket requests failed");
                self.probe_bucket().await;
            }
            logged_failures = failures;
        }
    }

    /// Reads a small object, only so that the request statistics show whether an outage lasts. A broker that has lost its
    /// shards sends too few requests for that.
    async fn probe_bucket(&self) {
        let _ = self.trust.published_description().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_awake_begins_again_after_a_pause() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let pause_detector = PauseDetector::default();
        for second in 0..=30 {
            pause_detector.check(at(second));
        }
        assert_eq!(pause_detector.awake_for(at(31)).as_secs(), 31);
        assert_eq!(pause_detector.awake_for(at(50)).as_secs(), 0, "a scrape may come before the next check");
        pause_detector.check(at(50));
        assert_eq!(pause_detector.awake_for(at(51)).as_secs(), 1);
    }
}
