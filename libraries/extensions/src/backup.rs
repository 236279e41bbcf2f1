//! Requests about restore points, and the reports of copies and restores.

use serde::{Deserialize, Serialize};

use super::{DamageReport, DamagedObject};

/// A request in [`BACKUP_TAG`](super::BACKUP_TAG).
/// The response has the new point for `Create`, all points for `List`, and no point for `Delete`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum BackupRequest {
    /// Creates a restore point. By default it is kept for `cluster.backup_retention_ms`.
    Create {
        retention_ms: Option<u64>,
    },
    List,
    Delete {
        id: String,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestorePointStatus {
    pub id: String,
    /// The point contains all writes that were acknowledged before this time.
    pub created_ms: i64,
    /// When the point expires. `None` in a backup, where points stay until they are deleted.
    pub expires_ms: Option<i64>,
    /// `manual`, `schedule` or `rollout`.
    pub reason: String,
    pub cluster_id: String,
    /// Tells apart the clusters whose points are in one backup.
    /// A restored cluster has the original's id, but a new origin.
    pub origin: String,
    /// The shards that lack objects of this point, or no longer keep them.
    pub missing_shards: Vec<u32>,
    /// The first damaged objects of each shard.
    pub damaged_objects: Vec<DamagedObject>,
    /// Whether the check for damage was not completed for this listing, so that the two lists may be incomplete.
    pub unverified: bool,
}

impl RestorePointStatus {
    pub fn is_damaged(&self) -> bool {
        !self.missing_shards.is_empty() || !self.damaged_objects.is_empty()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CopiedObjects {
    pub objects: u64,
    pub bytes: u64,
    /// Objects that the target had already.
    pub skipped: u64,
    /// How many of the copied objects replace a damaged or lost copy.
    pub mended: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct TransferProgress {
    pub copied: CopiedObjects,
    /// The size of the objects that have to be copied or read. It is 0 while they are listed.
    pub total_bytes: u64,
    pub done_bytes: u64,
    /// Whether the transfer waits for a lock that another command holds.
    pub waits_for_lock: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct CopyOptions {
    /// How many of the source cluster's newest points stay in the backup.
    pub keep: Option<usize>,
    /// Whether the objects that earlier copies have verified are read again.
    pub checksums: bool,
    /// Whether the copy is recorded in the source's `admin/last-copy.json`, for the alert on outdated backups.
    pub notify_cluster: bool,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct CopyReport {
    pub point: RestorePointStatus,
    pub copied: CopiedObjects,
    /// Ids of the older points that were deleted in the backup.
    pub deleted: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RestoreOptions {
    pub dry_run: bool,
    pub disable_retention: bool,
}

/// The result of a restore, with a summary of the restored cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RestoreReport {
    pub point: RestorePointStatus,
    /// Whether the target had this restore already, so that nothing was written.
    pub repeated: bool,
    pub topics: usize,
    pub topic_ends: Vec<RestoredTopic>,
    pub users: Vec<String>,
    pub acls: Vec<String>,
    /// The certificates that clients have to trust.
    pub authorities: Vec<String>,
    pub paused_mirrors: Vec<String>,
    /// Topics that got `retention.ms=-1`.
    pub retention_disabled: Vec<String>,
    pub copied: CopiedObjects,
    /// The size of the objects that have to be read to verify their copies, since no checksum of the store does that.
    pub bytes_to_read: u64,
    /// The result of checking the restored cluster for damage. `None` in a dry run.
    pub check: Option<DamageReport>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct RestoredTopic {
    pub name: String,
    /// The end offset of each partition.
    pub end_offsets: Vec<i64>,
    /// The largest timestamp of a record.
    pub newest_record_ms: Option<i64>,
}
