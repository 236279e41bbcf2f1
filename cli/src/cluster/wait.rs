//! Waits for a status of the cluster, which may be out of reach meanwhile.

use std::time::Duration;

use lockgate_client::Admin;
use lockgate_client::admin::ClusterStatus;
use lockgate_client::rollout::StartFailureReader;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_common::duration;
use tokio::time::{Instant, sleep, timeout_at};

use crate::connection::ConnectionArgs;
use crate::failure::{CliError, CliResult};
use crate::output::format_time;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
const UNREACHABLE_NOTICE_DELAY: Duration = Duration::from_secs(3);
const START_FAILURE_READ_INTERVAL: Duration = Duration::from_secs(10);
/// Failed starts stay in the bucket. While the cluster answers, only those younger than this are reported.
const RECENT_FAILURE_MS: i64 = 600_000;

/// Polls the cluster's status until `reason_to_wait` returns `None` for it. Transient errors are retried.
pub(crate) async fn wait_for_status(
    connection: &ConnectionArgs,
    timeout: Duration,
    reason_to_wait: impl Fn(&ClusterStatus) -> Option<String>,
) -> CliResult<ClusterStatus> {
    let started_at = Instant::now();
    let mut poller = StatusPoller { connection, admin: None };
    let mut has_printed_notice = false;
    let mut start_failures = StartFailureReporter {
        reader: StartFailureReader::new(&connection.resolved()?),
        next_read_at: started_at + UNREACHABLE_NOTICE_DELAY,
        last_message: None,
    };

    loop {
        let outcome = poller.poll().await?;
        let is_reachable = matches!(outcome, PollOutcome::Status(_));
        let reason = match outcome {
            PollOutcome::Status(status) => match reason_to_wait(&status) {
                None => return Ok(*status),
                Some(reason) => reason,
            },
            PollOutcome::Unreachable { reason } => reason,
        };

        if !is_reachable && !has_printed_notice && started_at.elapsed() >= UNREACHABLE_NOTICE_DELAY {
            has_printed_notice = true;
            eprintln!("Waiting for the cluster, up to {}: {reason}", duration::format(timeout));
        }
        start_failures.print_newest_if_due(started_at + timeout, is_reachable).await;

        if started_at.elapsed() + POLL_INTERVAL > timeout {
            return Err(timeout_error(timeout, &reason, start_failures.last_message));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn timeout_error(timeout: Duration, reason: &str, start_failure: Option<String>) -> CliError {
    // Keep this format: `lockgate fleet` takes the reason from after the colon.
    let mut message = format!("Timed out after {}: {reason}", duration::format(timeout));
    if let Some(failure) = start_failure {
        message += &format!("\n{failure}");
    }
    CliError::Text(message)
}

/// Tells a waiting user about brokers that failed to start, since that may explain the wait. Brokers leave these failures
/// in the bucket.
struct StartFailureReporter {
    reader: StartFailureReader,
    next_read_at: Instant,
    last_message: Option<String>,
}

impl StartFailureReporter {
    /// Reads the failures if it is time to, and prints the newest one. The read is given up at `deadline`.
    async fn print_newest_if_due(&mut self, deadline: Instant, is_cluster_reachable: bool) {
        if Instant::now() < self.next_read_at {
            return;
        }
        self.next_read_at = Instant::now() + START_FAILURE_READ_INTERVAL;

        let newest_first = timeout_at(deadline, self.reader.read()).await.unwrap_or_default();
        let Some(newest) = newest_first.first() else { return };
        let is_old = newest.time_ms <= SystemClock.now_ms() - RECENT_FAILURE_MS;
        if is_cluster_reachable && is_old {
            return;
        }

        let message = format!("Last failed start of a broker, at {}: {newest}", format_time(newest.time_ms));
        if self.last_message.as_ref() != Some(&message) {
            eprintln!("{message}");
            self.last_message = Some(message);
        }
    }
}

struct StatusPoller<'a> {
    connection: &'a ConnectionArgs,
    /// `None` if the next poll has to create a client.
    admin: Option<Admin>,
}

enum PollOutcome {
    Status(Box<ClusterStatus>),
    Unreachable { reason: String },
}

impl StatusPoller<'_> {
    /// Fails only with errors that waiting cannot end.
    async fn poll(&mut self) -> CliResult<PollOutcome> {
        match self.fetch_status().await {
            Ok(status) => Ok(PollOutcome::Status(Box::new(status))),
            Err(CliError::Client(error)) if error.is_transient() || error.permission_delay().is_some() => {
                // The addresses may be outdated. Drop the client, so that the next attempt reads them again.
                self.admin = None;
                Ok(PollOutcome::Unreachable { reason: error.to_string() })
            }
            Err(error) => Err(error),
        }
    }

    async fn fetch_status(&mut self) -> CliResult<ClusterStatus> {
        let admin = match &mut self.admin {
            Some(admin) => admin,
            None => self.admin.insert(self.connection.admin_unconnected().await?),
        };
        Ok(admin.cluster_status().await?)
    }
}
