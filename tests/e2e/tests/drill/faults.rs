//! What is already wrong when an operation begins.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use lockgate_harness::arguments::Brokers;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::until;

use super::TIMEOUT;
use super::fixture::{Drill, metric};
use super::installation::OLD_KEY;

/// A little more than the latency from which a bucket counts as slow.
const SLOW_BUCKET: Duration = Duration::from_millis(600);
/// Twice the topic's retention, so a broker that believed its clock would delete all records.
const CLOCK_AHEAD_SECONDS: i64 = 7_200;

/// A fault of one machine hits the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The keys of the running brokers have expired. Brokers that start get valid ones, and so can take over shards whose
    /// newest records only the others have.
    BucketRefuses,
    BucketIsSlow,
    BrokerIsDown,
    FolderIsUnwritable,
    /// The disk of the log is full on all machines, from the start.
    LogIsUnwritable,
    ClockIsWrong,
}

impl Fault {
    /// Whether a message tells an operator about this fault.
    pub(super) fn is_named_in(self, message: &str) -> bool {
        let phrases: &[&str] = match self {
            Self::BucketRefuses => &[
                "restore their access to the bucket",
                "403 Forbidden",
                "the bucket does not answer",
                "writes to the bucket are slow or failing",
            ],
            Self::BucketIsSlow => &["the bucket is slow"],
            Self::BrokerIsDown => &["brokers accept shards, but"],
            // No operation may stop because of one journal folder, or of the log.
            Self::FolderIsUnwritable | Self::LogIsUnwritable => &[],
            Self::ClockIsWrong => &["has a wrong clock"],
        };
        phrases.iter().any(|phrase| message.contains(phrase))
    }

    /// Returns when the fault has shown its effect.
    pub(super) fn cause(self, drill: &mut Drill) -> Result<()> {
        drill.fault = Some(self);
        let victim = drill.victim;
        match self {
            Self::BucketRefuses => {
                drill.installation.use_new_key()?;
                drill.store.revoke_key(Some(OLD_KEY));
                until(TIMEOUT, "the bucket refuses a request", || (drill.store.refusals() > 0).then_some(()))
            }
            Self::BucketIsSlow => {
                drill.set_bucket_faults(Faults { latency: SLOW_BUCKET, ..Faults::default() });
                drill.wait_for_log(victim, "requests and failovers take longer")
            }
            Self::BrokerIsDown => {
                drill.cluster.brokers[victim].kill()?;
                drill.cluster.settled_with(drill.in_service[0], Brokers(2))
            }
            // Permissions do not stop root, but a file in the folder's place does. The release before has its folder elsewhere.
            Self::FolderIsUnwritable if drill.began_with_previous_release() => {
                Ok(fs::write(drill.cluster.brokers[victim].journal_folder(), "")?)
            }
            Self::FolderIsUnwritable => {
                let broker = &drill.cluster.brokers[victim];
                let moved = broker.journal_folder().with_extension("moved");
                fs::rename(broker.journal_folder(), &moved)?;
                fs::write(broker.journal_folder(), "")?;
                fs::remove_dir_all(moved)?;
                drill.wait_for_log(victim, "journal folder failed")
            }
            // Its effect is checked at the end, when all brokers run the program that counts dropped lines.
            Self::LogIsUnwritable => Ok(()),
            Self::ClockIsWrong => {
                drill.clocks[victim].set(CLOCK_AHEAD_SECONDS)?;
                until(TIMEOUT, "the broker notices its clock", || {
                    let (_, reason) = drill.cluster.brokers[victim].health("/readyz").ok()?;
                    reason.contains("clock is wrong").then_some(())
                })?;
                drill.cluster.settled_with(drill.in_service[0], Brokers(2))
            }
        }
    }

    /// Removes the fault, and starts the brokers that it has kept from running.
    pub(super) fn mend(self, drill: &mut Drill) -> Result<()> {
        drill.fault = None;
        match self {
            Self::BucketRefuses => drill.store.revoke_key(None),
            Self::BucketIsSlow => drill.set_bucket_faults(Faults::default()),
            Self::BrokerIsDown => {}
            Self::FolderIsUnwritable => {
                let folder = drill.cluster.brokers[drill.victim].journal_folder();
                fs::remove_file(&folder)?;
                fs::create_dir_all(folder)?;
            }
            Self::LogIsUnwritable => {
                let has_dropped = |broker| metric(broker, "lockgate_unwritten_log_lines_total") > Some(0.0);
                until(TIMEOUT, "all brokers have dropped log lines", || {
                    drill.brokers().all(has_dropped).then_some(())
                })?;
            }
            Self::ClockIsWrong => drill.clocks[drill.victim].set(0)?,
        }
        for number in &drill.in_service {
            let broker = &mut drill.cluster.brokers[*number];
            if !broker.is_running() {
                broker.ended()?;
                broker.launch()?;
            }
        }
        Ok(())
    }
}
