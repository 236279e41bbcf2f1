//! Reads why brokers did not start, and decides whether that ends a rollout.
//!
//! A broker that fails to start writes a [`StartFailure`] into the bucket. A *reading* is the list of these failures at one
//! poll. A failure is *fatal* if waiting will not help: its cause is a bad setting, or the broker keeps crashing.

use std::time::Duration;

use lockgate_bucket::{Bucket, ClusterUrl, StartFailure};
use tokio::sync::OnceCell;

use super::target::Target;
use crate::admin::ClusterStatus;
use crate::settings::{AdminUser, Settings};

/// A bucket that does not answer must not hold up the wait for the brokers.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// Reads the failures under a cluster's URL. They only explain a wait, so an error of the bucket is not passed on.
pub struct StartFailureReader {
    url: Option<ClusterUrl>,
    user: AdminUser,
    bucket: OnceCell<Bucket>,
}

impl StartFailureReader {
    pub fn new(settings: &Settings) -> Self {
        Self { url: settings.cluster_url().ok().flatten(), user: settings.admin_user, bucket: OnceCell::new() }
    }

    /// The failures, newest first. Empty without a cluster URL.
    pub async fn read(&self) -> Vec<StartFailure> {
        let Some(url) = &self.url else { return Vec::new() };
        match tokio::time::timeout(READ_TIMEOUT, self.read_from_bucket(url)).await {
            Ok(Some(failures)) => failures,
            Ok(None) | Err(_) => Vec::new(),
        }
    }

    /// Logs an error of the bucket, and returns `None` for it.
    async fn read_from_bucket(&self, url: &ClusterUrl) -> Option<Vec<StartFailure>> {
        let bucket = self.bucket.get_or_try_init(|| url.open_as_client(self.user.file())).await;
        let bucket = bucket.inspect_err(|error| tracing::debug!(%error, "bucket not opened")).ok()?;
        bucket.start_failures().await.inspect_err(|error| tracing::debug!(?error, "start failures not read")).ok()
    }
}

/// The failed starts of the target's brokers, as last read from the bucket.
///
/// A failure stays in the bucket after its cause is fixed. Comparing two readings tells current failures from old ones,
/// without relying on the brokers' clocks.
#[derive(Default)]
pub(super) struct FailureHistory {
    /// The last reading, newest failure first. `None` before the first reading.
    last: Option<Vec<StartFailure>>,
}

impl FailureHistory {
    /// Records a reading, without the failures of other versions and revisions. Returns a fatal failure, if it has one.
    pub(super) fn observe(
        &mut self,
        mut failures: Vec<StartFailure>,
        target: &Target,
        status: Option<&ClusterStatus>,
    ) -> Option<StartFailure> {
        failures.retain(|failure| {
            let has_version = target.version.as_ref().is_none_or(|version| *version == failure.version);
            let has_revision = target.revision.is_none() || target.revision == failure.revision;
            has_version && has_revision
        });

        let no_broker_runs_revision =
            target.revision.is_some() && status.is_some_and(|status| !target.is_revision_running(status));
        let fatal_failure = failures.iter().find(|failure| self.is_fatal(failure, no_broker_runs_revision)).cloned();

        // Failures are never deleted, so an empty reading after others means an error of the bucket. Keep the last one then.
        if self.last.is_none() || !failures.is_empty() {
            self.last = Some(failures);
        }
        fatal_failure
    }

    fn is_fatal(&self, failure: &StartFailure, no_broker_runs_revision: bool) -> bool {
        // A revision identifies the settings. So even an old failure over a bad setting counts, until a broker runs that revision.
        if failure.is_bad_setting && no_broker_runs_revision {
            return true;
        }

        // Otherwise only a failure counts that is new since the last reading.
        let Some(last_reading) = &self.last else { return false };
        if last_reading.contains(failure) {
            return false;
        }

        // A short crash loop may end by itself. So a loop is fatal only once the broker has rewritten its failure, which it
        // does once a minute.
        let was_in_crash_loop = last_reading.iter().any(|earlier| earlier.host == failure.host && earlier.is_repeated);
        failure.is_bad_setting || (failure.is_repeated && was_in_crash_loop)
    }

    pub(super) fn newest(&self) -> Option<&StartFailure> {
        self.last.as_ref()?.first()
    }
}
