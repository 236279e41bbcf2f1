//! Waits until a cloud or an operator has replaced all brokers, for `lockgate cluster status` and the resource `lockgate_rollout`.
//!
//! The cluster's status shows which brokers run the [`Target`]. A broker that fails to start is missing from the status, but
//! writes the reason into the bucket. A machine that never starts its broker writes nothing, so the error of a timeout
//! advises where to look in the cloud.

mod failures;
mod quota;
mod target;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

pub use failures::StartFailureReader;
pub use lockgate_bucket::StartFailure;
use lockgate_common::duration;
pub use target::Target;
use tokio::time::{Instant, sleep};

use self::failures::FailureHistory;
use self::quota::quota_advice;
use crate::admin::ClusterStatus;
use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time after which an unchanged reason to wait is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The cluster that [`wait`] observes, and the user who waits for it.
pub trait Observed: Send {
    /// Reads the cluster's status. Reconnects first if the previous call has failed.
    fn status(&mut self) -> impl Future<Output = Result<ClusterStatus>> + Send;

    /// The failed starts, newest first. Empty if they cannot be read.
    fn start_failures(&self) -> impl Future<Output = Vec<StartFailure>> + Send;

    /// The cluster's URL, if it has one. The URL's scheme selects the cloud for [`TimeoutAdvice`].
    fn cluster_name(&self) -> &str;

    /// Tells the user what the rollout still waits for.
    fn report(&self, waited: Duration, reason: &str);
}

/// When [`wait`] ends without success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// A limit for the whole wait.
    Total(Duration),
    /// Begins again whenever a new broker has joined or an old one has left, so it fits any number of brokers.
    WithoutProgress(Duration),
}

impl Timeout {
    fn time_left(self, began: Instant, last_progress: Instant) -> Duration {
        match self {
            Self::Total(limit) => limit.saturating_sub(began.elapsed()),
            Self::WithoutProgress(limit) => limit.saturating_sub(last_progress.elapsed()),
        }
    }
}

impl fmt::Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Total(limit) => f.write_str(&duration::format(*limit)),
            Self::WithoutProgress(limit) => write!(f, "{} without progress", duration::format(*limit)),
        }
    }
}

/// Why [`wait`] has failed. `missing` is a sentence about what the cluster still lacks to reach the target.
#[derive(Debug, thiserror::Error)]
pub enum RolloutError {
    /// The status cannot be read, and waiting does not help.
    #[error("{0}")]
    Client(#[from] Error),
    #[error("A new broker does not start: {failure}\n\nState of the cluster: {missing}")]
    StartFailed { failure: Box<StartFailure>, missing: String },
    #[error("Timed out after {timeout}: {missing}{advice}")]
    TimedOut { timeout: Timeout, missing: String, advice: TimeoutAdvice },
}

/// Hints at why brokers did not start in time. It is displayed at the end of an error message, with a paragraph for each hint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeoutAdvice {
    newest_failure: Option<Box<StartFailure>>,
    quota_advice: Option<String>,
}

impl TimeoutAdvice {
    pub fn new(cluster_url: &str, newest_failure: Option<StartFailure>) -> Self {
        Self { newest_failure: newest_failure.map(Box::new), quota_advice: quota_advice(cluster_url) }
    }
}

impl fmt::Display for TimeoutAdvice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(failure) = &self.newest_failure {
            write!(f, "\n\nLast failed start of a broker: {failure}")?;
        }
        if let Some(quota) = &self.quota_advice {
            write!(f, "\n\n{quota}")?;
        }
        Ok(())
    }
}

/// The furthest that the rollout has come. Only a new best counts as progress, so that a broker that keeps joining and
/// crashing does not extend the timeout.
///
/// For example, if the number of new brokers goes 1, 2, 1, 2, 3, the second 2 is no progress, but the 3 is.
struct Progress {
    most_brokers_on_target: usize,
    /// `None` before the first status.
    fewest_outdated_brokers: Option<usize>,
    improved_at: Instant,
}

impl Progress {
    fn observe(&mut self, target: &Target, status: &ClusterStatus) {
        let outdated_brokers = target.outdated(status).count();
        let current_brokers = status.brokers.len() - outdated_brokers;

        if current_brokers > self.most_brokers_on_target {
            self.most_brokers_on_target = current_brokers;
            self.improved_at = Instant::now();
        }
        if self.fewest_outdated_brokers.is_none_or(|fewest| outdated_brokers < fewest) {
            self.fewest_outdated_brokers = Some(outdated_brokers);
            self.improved_at = Instant::now();
        }
    }
}

struct Report {
    reason: String,
    at: Instant,
}

/// Tells the user why the rollout still waits, and repeats a reason only after [`REPORT_INTERVAL`].
#[derive(Default)]
struct Reporter {
    last: Option<Report>,
}

impl Reporter {
    fn report(&mut self, cluster: &impl Observed, waited: Duration, reason: String) {
        let is_repetition =
            self.last.as_ref().is_some_and(|last| last.reason == reason && last.at.elapsed() < REPORT_INTERVAL);
        if !is_repetition {
            cluster.report(waited, &reason);
            self.last = Some(Report { reason, at: Instant::now() });
        }
    }
}

/// What an unfinished rollout waits for.
enum Awaited<'a> {
    /// Further brokers have to start, or no status has been read yet.
    Brokers { newest_failure: Option<&'a StartFailure> },
    /// All brokers run, and the cluster has yet to settle. Failed starts no longer matter.
    Settling,
}

impl Awaited<'_> {
    fn timeout_advice(&self, cluster: &impl Observed) -> TimeoutAdvice {
        match *self {
            Self::Brokers { newest_failure } => TimeoutAdvice::new(cluster.cluster_name(), newest_failure.cloned()),
            Self::Settling => TimeoutAdvice::default(),
        }
    }

    /// The reason to report: the sentence `missing`, and the newest failed start if that matters.
    fn reason(&self, missing: String) -> String {
        match self {
            Self::Brokers { newest_failure: Some(failure) } => {
                format!("{missing} Last failed start of a broker: {failure}")
            }
            Self::Brokers { newest_failure: None } | Self::Settling => missing,
        }
    }
}

/// Polls the cluster, and returns the first status in which the target is reached. After any other status, it looks for
/// a failed start that ends the rollout, checks the timeout, and tells the user what it waits for.
pub async fn wait(
    cluster: &mut impl Observed,
    target: &Target,
    timeout: Timeout,
) -> Result<ClusterStatus, RolloutError> {
    let began = Instant::now();
    let mut progress = Progress { most_brokers_on_target: 0, fewest_outdated_brokers: None, improved_at: began };
    let mut failure_history = FailureHistory::default();
    let mut last_status: Option<ClusterStatus> = None;
    let mut reporter = Reporter::default();

    loop {
        let missing = match cluster.status().await {
            Ok(status) => {
                let Some(missing) = target.missing(&status) else {
                    return Ok(status);
                };
                progress.observe(target, &status);
                last_status = Some(status);
                missing
            }
            // One successful read proves that the client's settings are right. After it, every error is retried, because it may
            // come from a broker that is stopping.
            Err(error) if error.is_transient() || last_status.is_some() => error.to_string(),
            Err(error) => return Err(error.into()),
        };

        let lacks_brokers = last_status.as_ref().is_none_or(|status| target.lacks_brokers(status));
        let awaited = if lacks_brokers {
            let failures = cluster.start_failures().await;
            let fatal_failure = failure_history.observe(failures, target, last_status.as_ref());
            if let Some(failure) = fatal_failure {
                return Err(RolloutError::StartFailed { failure: Box::new(failure), missing });
            }
            Awaited::Brokers { newest_failure: failure_history.newest() }
        } else {
            Awaited::Settling
        };

        let time_left = timeout.time_left(began, progress.improved_at);
        if time_left.is_zero() {
            return Err(RolloutError::TimedOut { timeout, missing, advice: awaited.timeout_advice(&*cluster) });
        }

        reporter.report(&*cluster, began.elapsed(), awaited.reason(missing));
        sleep(POLL_INTERVAL.min(time_left)).await;
    }
}
