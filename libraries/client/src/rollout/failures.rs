//! Reads why brokers did not start, and decides whether that ends a rollout.
//!
//! A broker that fails to start writes a [`StartFailure`] into the bucket. A *reading* is the list of these failures at
//! one poll. A failure is *fatal* if waiting will not help: its cause is a bad setting, or the broker keeps crashing.

use std::time::Duration;

use lockgate_bucket::{Bucket, ClusterUrl, StartFailure};
use tokio::sync::OnceCell;

use super::target::Target;
use crate::admin::ClusterStatus;
use crate::settings::{AdminUser, Settings};

/// A bucket that does not answer must not hold up the wait for the brokers.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// Reads the failures under a cluster's URL. A rollout can go on without them, so errors of the bucket are only logged.
pub struct StartFailureReader {
    url: Option<ClusterUrl>,
    user: AdminUser,
    /// Opened at the first read.
    bucket: OnceCell<Bucket>,
}

impl StartFailureReader {
    pub fn new(settings: &Settings) -> Self {
        Self { url: settings.cluster_url().ok().flatten(), user: settings.admin_user, bucket: OnceCell::new() }
    }

    /// The failures, newest first. Empty without a cluster URL, and if the bucket fails or does not answer in time.
    pub async fn read(&self) -> Vec<StartFailure> {
        let Some(url) = &self.url else { return Vec::new() };
        match tokio::time::timeout(READ_TIMEOUT, self.read_from_bucket(url)).await {
            Ok(Some(failures)) => failures,
            Ok(None) | Err(_) => Vec::new(),
        }
    }

    /// Returns `None`, and logs the error, if the bucket cannot be opened or read.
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
    /// Newest failure first. `None` before the first reading.
    last_reading: Option<Vec<StartFailure>>,
}

impl FailureHistory {
    /// Records a reading, and returns its newest fatal failure, if any. Ignores the failures of brokers whose version or revision
    /// is not the target's.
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

        // Failures are never deleted. So if a later reading is empty, either the last one was empty too or the bucket could not be
        // read. In both cases the last reading stays.
        let keep_last_reading = self.last_reading.is_some() && failures.is_empty();
        if !keep_last_reading {
            self.last_reading = Some(failures);
        }
        fatal_failure
    }

    fn is_fatal(&self, failure: &StartFailure, no_broker_runs_revision: bool) -> bool {
        // The same revision has the same bad setting, however old the failure is. Only a broker that runs this revision shows
        // that the settings work after all.
        if failure.is_bad_setting && no_broker_runs_revision {
            return true;
        }

        // Any other failure may be left over from a cause that is fixed. It counts only if it has appeared since the last reading.
        let Some(last_reading) = &self.last_reading else { return false };
        if last_reading.contains(failure) {
            return false;
        }

        if failure.is_bad_setting {
            return true;
        }

        // `is_repeated` means that the host has failed before: it is in a crash loop. A short loop may end by itself, so a loop is
        // fatal only if the last reading showed it too, and the broker has rewritten its failure since. It does that once a minute.
        let was_in_crash_loop = last_reading.iter().any(|earlier| earlier.host == failure.host && earlier.is_repeated);
        failure.is_repeated && was_in_crash_loop
    }

    pub(super) fn newest(&self) -> Option<&StartFailure> {
        self.last_reading.as_ref()?.first()
    }
}
