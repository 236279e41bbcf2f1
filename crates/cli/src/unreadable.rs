//! Finds out why no records arrive. krafka's consumer retries after every error and does not return it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use lockgate_client::admin::TopicPartition;
use lockgate_client::{Admin, Error};

use super::failure::{CliError, CliResult};

/// Interval between checks while no records arrive.
const INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct ReadCheck {
    partitions: Vec<TopicPartition>,
    /// When the next check is due.
    next: Instant,
    /// The last check failed. A single failure is ignored, since the broker may have just started.
    has_failed: bool,
    /// Partitions whose transient error was printed.
    reported: BTreeSet<TopicPartition>,
}

impl ReadCheck {
    /// Fails if the user may not read one of the partitions.
    pub(super) async fn start(admin: &Admin, partitions: Vec<TopicPartition>) -> CliResult<Self> {
        // `has_failed` is set, so that the first refusal already ends the command.
        let mut check = Self { partitions, next: Instant::now(), has_failed: true, reported: BTreeSet::new() };
        check.check_after_empty_poll(admin).await?;
        Ok(check)
    }

    /// Fails if a topic was deleted or may not be read any more. Called after each empty poll.
    pub(super) async fn check_after_empty_poll(&mut self, admin: &Admin) -> CliResult {
        if Instant::now() < self.next {
            return Ok(());
        }

        // A failed request is ignored, because the consumer itself waits for a broker that cannot be reached.
        let results = admin.check_readable(&self.partitions).await.unwrap_or_default();
        self.next = Instant::now() + INTERVAL;

        let mut refusal = None;
        for (partition, result) in results {
            match result {
                Ok(()) => {
                    self.reported.remove(&partition);
                }
                Err(error) if error.is_transient() => self.report(partition, &error),
                Err(error) => refusal = refusal.or(Some((partition.topic, error))),
            }
        }

        let has_failed_before = self.has_failed;
        self.has_failed = refusal.is_some();
        match refusal {
            Some((topic, error)) if has_failed_before => Err(CliError::Text(format!("topic {topic}: {error}"))),
            _ => Ok(()),
        }
    }

    fn report(&mut self, partition: TopicPartition, error: &Error) {
        if !self.reported.contains(&partition) {
            eprintln!("lockgate: waiting for {partition}: {error}");
            self.reported.insert(partition);
        }
    }
}
