//! Requests about restore points, and the reports of copies and restores.

use serde::{Deserialize, Serialize};

use super::DamageReport;

/// A request in [`BACKUP_TAG`](super::BACKUP_TAG). The response has the new point, all points, or none.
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
    /// The point has all that was acknowledged before this time.
    pub created_ms: i64,
    /// `None` in a backup, which keeps it until it is deleted.
    pub expires_ms: Option<i64>,
    /// `manual`, `schedule` or `rollout`.
    pub reason: String,
    pub cluster_id: String,
    /// Shards that no longer keep its objects. It cannot be restored then.
    pub missing_shards: Vec<u32>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CopiedObjects {
    pub objects: u64,
    pub bytes: u64,
    /// Objects that the target had already.
    pub skipped: u64,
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

/// What comes back with a restore point.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RestoreReport {
    pub point: RestorePointStatus,
    pub topics: usize,
    pub users: Vec<String>,
    pub acls: Vec<String>,
    /// The certificates that clients have to trust.
    pub authorities: Vec<String>,
    pub paused_mirrors: Vec<String>,
    /// Topics that got `retention.ms=-1`.
    pub retention_disabled: Vec<String>,
    pub copied: CopiedObjects,
    /// `None` in a dry run.
    pub check: Option<DamageReport>,
}
