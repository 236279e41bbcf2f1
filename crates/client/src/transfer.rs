//! What the command line asks to be read from a restore point, and what a restore of one topic reports.

use std::collections::BTreeMap;
use std::fmt::Write;

use lockgate_common::display::shell_quoted;
use lockgate_common::extensions::{RestorePointStatus, TransferProgress};
use serde::Serialize;
use tokio::sync::watch;

use crate::Admin;

/// A restore point that a command reads.
pub struct Transfer {
    pub id: Option<String>,
    pub from: String,
    pub memory_mib: usize,
    pub progress: watch::Sender<TransferProgress>,
}

/// A topic to restore.
pub struct TopicRestore {
    pub transfer: Transfer,
    pub topic: String,
    pub new_topic: String,
    pub dry_run: bool,
    /// The cluster that gets the new topic, and its URL if it was named by one.
    pub admin: Admin,
    pub cluster: Option<String>,
}

impl TopicRestore {
    /// The same command for a certain point.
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
    /// The configs that were set on the original. The new topic does not get them.
    pub original_configs: BTreeMap<String, String>,
    pub partitions: Vec<RestoredPartition>,
}

#[derive(Default, Serialize)]
pub struct RestoredPartition {
    pub partition: i32,
    /// The log start and the log end in the point.
    pub start_offset: i64,
    pub end_offset: i64,
    /// The committed records in the point. `None` unless all were read.
    pub records: Option<i64>,
    /// The records of aborted and open transactions, which were left out.
    pub uncommitted: i64,
    /// The records that the new topic had from an earlier run.
    pub restored_before: i64,
    /// The records that it has now, by its offsets. `None` in a dry run and after an error.
    pub restored: Option<i64>,
    pub error: Option<String>,
}
