//! Finds out why no records arrive. The share consumer of krafka retries after every error and does not return it. So
//! while polls are empty, [`ReadCheck`] asks the brokers whether the partitions can be read.
//!
//! A transient error is printed once. Any other error is a *refusal*, which ends the command.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use lockgate_client::admin::TopicPartition;
use lockgate_client::{Admin, Error};

use super::failure::{CliError, CliResult};
use super::refused::name_missing_acl;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct ReadCheck {
    partitions: Vec<TopicPartition>,
    password_rotations_at_start: usize,
    next_check_at: Instant,
    was_refused: bool,
    partitions_with_printed_error: BTreeSet<TopicPartition>,
}

impl ReadCheck {
    /// Fails if the user may not read one of the partitions.
    pub(super) async fn start(admin: &Admin, partitions: Vec<TopicPartition>) -> CliResult<Self> {
        let mut check = Self {
            partitions,
            password_rotations_at_start: admin.password_rotations(),
            next_check_at: Instant::now(),
            was_refused: false,
            partitions_with_printed_error: BTreeSet::new(),
        };
        check.ask_brokers(admin).await?;
        Ok(check)
    }

    /// Fails if a topic was deleted or may not be read any more, or if the login has ended. Only the second refusal in a row
    /// counts, since the first may come from a broker that has just started.
    pub(super) async fn check_after_empty_poll(&mut self, admin: &Admin) -> CliResult {
        if Instant::now() < self.next_check_at {
            return Ok(());
        }

        let result = self.ask_brokers(admin).await;
        let was_refused_before = self.was_refused;
        self.was_refused = result.is_err();
        if was_refused_before { result } else { Ok(()) }
    }

    /// Prints transient errors, and fails with the first refusal.
    async fn ask_brokers(&mut self, admin: &Admin) -> CliResult {
        let answer = admin.check_readable(&self.partitions).await;
        self.next_check_at = Instant::now() + CHECK_INTERVAL;

        let results = match answer {
            Ok(results) => results,
            Err(error @ Error::Authentication { .. }) => return Err(error.into()),
            // The consumer itself waits for a broker that cannot be reached.
            Err(_) => return Ok(()),
        };
        check_password(admin, self.password_rotations_at_start)?;

        let mut first_refusal = None;
        for (partition, result) in results {
            match result {
                Ok(()) => {
                    self.partitions_with_printed_error.remove(&partition);
                }
                Err(error) if error.is_transient() => self.report(partition, &error),
                Err(error) => {
                    if first_refusal.is_none() {
                        let error = name_missing_acl(admin, error, "Read", &partition.topic);
                        first_refusal = Some(CliError::Text(format!("topic {}: {error}", partition.topic)));
                    }
                }
            }
        }

        match first_refusal {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }

    /// Prints a transient error, unless one was printed since the partition was last readable.
    fn report(&mut self, partition: TopicPartition, error: &Error) {
        if !self.partitions_with_printed_error.contains(&partition) {
            eprintln!("lockgate: waiting for {partition}: {error}");
            self.partitions_with_printed_error.insert(partition);
        }
    }
}

/// Fails if [`Admin::password_rotations`] has changed, because a group's member goes on logging in with the old password.
pub(super) fn check_password(admin: &Admin, rotations_at_start: usize) -> CliResult {
    if admin.password_rotations() == rotations_at_start {
        return Ok(());
    }
    Err(CliError::Text("The password was rotated, which has ended this session. Run the command again.".to_owned()))
}
