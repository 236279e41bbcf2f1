//! The arguments of the commands that read a restore point, and the report of a restore of one topic.

use std::collections::BTreeMap;
use std::fmt::Write;

use lockgate_common::display::shell_quoted;
use lockgate_extensions::{RestorePointStatus, TransferProgress};
use serde::Serialize;
use tokio::sync::watch;

use crate::Admin;

/// A restore point that a command reads.
pub struct Transfer {
    /// The id of the restore point. `None` means the newest one.
    pub id: Option<String>,
    /// The URL under which the restore points are stored.
    pub from: String,
    /// The memory that the command may use for the data that it transfers.
    pub memory_mib: usize,
    pub progress: watch::Sender<TransferProgress>,
}

/// A topic to restore.
pub struct TopicRestore {
    pub transfer: Transfer,
    pub topic: String,
    pub new_topic: String,
    pub dry_run: bool,
    /// A client of the cluster that gets the new topic.
    pub admin: Admin,
    /// That cluster's URL, if the user has given one.
    pub cluster: Option<String>,
}

impl TopicRestore {
    /// The command line that repeats this restore from the restore point with the id `point`.
    pub fn command(&self, point: &str) -> String {
        let Self { topic, new_topic, .. } = self;
        let from = shell_quoted(&self.transfer.from);
        let mut command = format!("lockgate backup restore-topic {topic} {point} --from {from} --as {new_topic}");
        if let Some(url) = &self.cluster {
            let _ = write!(command, " --cluster {}", shell_quoted(url));
        }
        if self.dry_run {
            command += " --dry-run";
        }
        command
    }
}

#[derive(Serialize)]
pub struct TopicRestoreReport {
    pub point: RestorePointStatus,
    pub topic: String,
    pub new_topic: String,
    /// The configs that were set on the original topic. The new topic does not get them.
    pub original_configs: BTreeMap<String, String>,
    pub partitions: Vec<RestoredPartition>,
}

#[derive(Default, Serialize)]
pub struct RestoredPartition {
    pub partition: i32,
    /// The log start offset and the log end offset in the restore point.
    pub start_offset: i64,
    pub end_offset: i64,
    /// The number of committed records in the restore point. `None` unless all were read.
    pub records: Option<i64>,
    /// The number of records of aborted and open transactions, which were left out.
    pub uncommitted: i64,
    /// The number of records that the new partition had from an earlier run.
    pub restored_before: i64,
    /// The number of records that the new partition has now, computed from its offsets. `None` in a dry run and after an error.
    pub restored: Option<i64>,
    pub error: Option<String>,
}
