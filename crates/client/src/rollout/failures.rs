//! Reads why brokers did not start, and decides whether that ends a rollout.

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
        let read = async {
            let bucket = self.bucket.get_or_try_init(|| url.open_as_client(self.user.file())).await;
            let bucket = bucket.inspect_err(|error| tracing::debug!(%error, "bucket not opened")).ok()?;
            bucket.start_failures().await.inspect_err(|error| tracing::debug!(?error, "start failures not read")).ok()
        };

        match tokio::time::timeout(READ_TIMEOUT, read).await {
            Ok(Some(failures)) => failures,
            Ok(None) | Err(_) => Vec::new(),
        }
    }
}

/// The failed starts of the target's brokers, as last read from the bucket.
///
/// A failure stays in the bucket after its cause is fixed. Comparing two readings tells current failures from old ones,
/// without relying on the brokers' clocks.
#[derive(Default)]
pub(super) struct FailureHistory {
    last: Option<Vec<StartFailure>>,
}

impl FailureHistory {
    /// Returns a failure after which the rollout will not succeed.
    pub(super) fn observe(
        &mut self,
        mut failures: Vec<StartFailure>,
        target: &Target,
        status: Option<&ClusterStatus>,
    ) -> Option<StartFailure> {
        failures.retain(|failure| {
            target.version.as_ref().is_none_or(|version| *version == failure.version)
                && (target.revision.is_none() || target.revision == failure.revision)
        });

        // A revision identifies the settings. So even an old failure over a bad setting counts, until a broker runs that revision.
        let is_unproven = target.revision.is_some() && status.is_some_and(|status| !target.is_revision_running(status));
        let fatal = failures.iter().find(|failure| self.is_fatal(failure, is_unproven)).cloned();

        // Failures are not deleted, so an empty reading after others is an error of the bucket.
        if self.last.is_none() || !failures.is_empty() {
            self.last = Some(failures);
        }
        fatal
    }

    /// `is_unproven` says that no broker runs with the target's revision yet.
    fn is_fatal(&self, failure: &StartFailure, is_unproven: bool) -> bool {
        if failure.is_bad_setting && is_unproven {
            return true;
        }

        // Otherwise only a failure counts that is new since the last reading.
        let Some(last) = &self.last else { return false };
        if last.contains(failure) {
            return false;
        }

        // A broker in a crash loop rewrites its failure once a minute. Wait for that, since a shorter loop may end by itself.
        let has_looped = last.iter().any(|earlier| earlier.host == failure.host && earlier.is_repeated);
        failure.is_bad_setting || (failure.is_repeated && has_looped)
    }

    pub(super) fn newest(&self) -> Option<&StartFailure> {
        self.last.as_ref()?.first()
    }
}
