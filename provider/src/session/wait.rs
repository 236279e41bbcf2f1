//! The attempts to connect, and which errors an apply waits out.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use lockgate_client::Error;
use lockgate_client::rollout::TimeoutAdvice;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_common::duration;
use lockgate_ssh::SshError;
use tokio::time::Instant;

use super::failure::ConnectionFailure;
use super::{ClusterConnection, ConfiguredCluster, Session};
use crate::terminal;

/// Time between log messages of an apply that waits.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The pauses between attempts to connect grow from 250 ms to 5 s.
type Backoff = lockgate_common::Backoff<250, 5_000>;
/// How long a new SSH jump host may take to publish its key in the cluster's bucket, after it has answered for the first time, if
/// its permission works already.
const HOST_KEY_DELAY: Duration = Duration::from_secs(60);
/// Brokers' reports of failed starts stay in the bucket, so a report may be from an earlier apply. It is ignored once its age
/// reaches `timeouts.ready` plus this margin.
const START_FAILURE_AGE_MARGIN: Duration = Duration::from_secs(3600);
/// The longest delay that a cloud documents: S3 may answer that a new object is missing, after versioning was enabled for its bucket.
const NEW_BUCKET_DELAY: Duration = Duration::from_mins(15);
/// The default of `timeouts.ready`: that delay, and five minutes for the brokers' start after it.
pub(super) const READY_TIMEOUT: Duration = Duration::from_mins(20);

impl Session {
    /// Retries until a connection succeeds, an error is permanent, the wait limit is reached, or the user interrupts.
    pub(super) async fn wait_until_ready(
        &self,
        configured: &ConfiguredCluster,
        waiting_since: Instant,
    ) -> Result<ClusterConnection, Arc<ConnectionFailure>> {
        let mut backoff = Backoff::default();
        let mut last_logged_at: Option<Instant> = None;
        let mut host_key_refused_since: Option<Instant> = None;

        loop {
            let error = match configured.connect().await {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };

            let may_retry = match error_cause(&error, waiting_since, configured) {
                ErrorCause::Temporary => true,
                ErrorCause::UnpublishedHostKey => {
                    let refused_since = host_key_refused_since.get_or_insert_with(Instant::now);
                    // The key may have appeared since this attempt, so the short delay follows the long one.
                    if configured.may_publish_first_key(waiting_since.elapsed()).await {
                        *refused_since = Instant::now();
                    }
                    refused_since.elapsed() < HOST_KEY_DELAY
                }
                ErrorCause::Permanent => false,
            };
            if !may_retry {
                return Err(Arc::new(ConnectionFailure::new(error)));
            }

            let limit = configured.wait_limit();
            let pause = backoff.next_delay();
            if waiting_since.elapsed() + pause >= limit {
                return Err(Arc::new(configured.timeout_failure(error, limit).await));
            }

            if last_logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                configured.report_wait(&error, waiting_since);
                last_logged_at = Some(Instant::now());
            }

            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                () = self.stop.cancelled() => return Err(Arc::new(ConnectionFailure::new(error))),
            }
        }
    }
}

/// Whether the cause of a failed attempt to connect may go away by itself.
enum ErrorCause {
    Temporary,
    /// It may, within [`HOST_KEY_DELAY`] of the first such error, or later if the bucket has no key yet.
    UnpublishedHostKey,
    Permanent,
}

fn error_cause(error: &Error, waiting_since: Instant, configured: &ConfiguredCluster) -> ErrorCause {
    if error.is_transient() || may_become_allowed(error, waiting_since.elapsed()) {
        ErrorCause::Temporary
    } else if may_publish_key(error, &configured.connector.cluster_name()) {
        ErrorCause::UnpublishedHostKey
    } else {
        ErrorCause::Permanent
    }
}

/// Whether the error is a denied access that may be due to a new permission which the cloud has not applied yet.
pub(super) fn may_become_allowed(error: &Error, waited: Duration) -> bool {
    error.permission_delay().is_some_and(|delay| waited < delay)
}

/// Whether the error may come from a new jump host that has not yet published its SSH host key in the cluster's bucket.
pub(super) fn may_publish_key(error: &Error, cluster: &str) -> bool {
    let is_bucket_url = ["s3://", "gs://", "az://"].iter().any(|scheme| cluster.starts_with(scheme));
    is_bucket_url && matches!(error, Error::Ssh(SshError::HostKey(_)))
}

impl ConfiguredCluster {
    /// How long the apply may wait. The limit is short until some resource begins a create or an update.
    pub(super) fn wait_limit(&self) -> Duration {
        if self.creates_or_updates.load(Ordering::SeqCst) {
            self.timeouts.ready
        } else {
            self.timeouts.ready.min(self.timeouts.ready_for_deletions)
        }
    }

    /// Whether the cloud may still hold back the jump host's first key: by refusing its upload, or by not finding it.
    async fn may_publish_first_key(&self, waited: Duration) -> bool {
        if waited >= NEW_BUCKET_DELAY {
            return false;
        }

        let lacks_key = tokio::time::timeout(self.timeouts.connect, self.connector.lacks_published_host_key()).await;
        lacks_key.unwrap_or(true)
    }

    /// Tells the log and the user's terminal why the apply is still waiting.
    fn report_wait(&self, error: &Error, waiting_since: Instant) {
        let cluster = self.connector.cluster_name();
        let waited_seconds = waiting_since.elapsed().as_secs();
        tracing::warn!(%error, cluster, waited_seconds, "waiting for cluster");
        let elapsed = duration::approximate(waited_seconds);
        terminal::print(&format!("lockgate: waiting for {cluster} ({elapsed} elapsed): {error}"));
    }

    /// The failure of a wait that has reached its limit. `error` is from the last attempt.
    async fn timeout_failure(&self, error: Error, limit: Duration) -> ConnectionFailure {
        // An apply that only deletes cannot be creating the cluster, so it gets no advice about new brokers.
        let cluster_existed = !self.creates_or_updates.load(Ordering::SeqCst);
        let advice = if cluster_existed { TimeoutAdvice::default() } else { self.timeout_advice().await };
        ConnectionFailure { error, reached_wait_limit: Some(limit), cluster_existed, advice }
    }

    /// The advice for a cluster that has not come up, with the newest report of a failed start if there is a recent one.
    async fn timeout_advice(&self) -> TimeoutAdvice {
        let max_age = self.timeouts.ready.saturating_add(START_FAILURE_AGE_MARGIN);
        let recent_failure = self.connector.start_failures().await.into_iter().find(|failure| {
            let age = Duration::from_millis(SystemClock.now_ms().abs_diff(failure.time_ms));
            age < max_age
        });
        TimeoutAdvice::new(&self.connector.cluster_name(), recent_failure)
    }

    /// Makes one attempt to connect, within `timeouts.connect`.
    pub(super) async fn connect(&self) -> Result<ClusterConnection, Error> {
        let limit = self.timeouts.connect;
        match tokio::time::timeout(limit, self.connector.connect()).await {
            Ok(result) => result,
            Err(_elapsed) => Err(Error::Timeout {
                what: "the first connection".to_owned(),
                server: self.connector.cluster_name(),
                after: limit,
            }),
        }
    }
}
