//! Backups of a cluster: the work of `lockgate backup` that reads restore points directly from a bucket. It runs in the
//! command line, so it also works when the cluster is gone.
//!
//! # A backup from start to end
//!
//! 1. A broker creates a [restore point](lockgate_store_bucket::RestorePoint): a checkpoint of every shard, all of one
//!    instant. It lies in the cluster's own bucket, and keeps the objects that it needs from being deleted.
//! 2. [`copy_point`] copies those objects to another bucket, the *backup*, unless an earlier copy has brought them. It
//!    writes the point's record last, so the backup lists no point that is copied only in part.
//! 3. [`list_points`] and [`verify_points`] find missing and damaged objects, in a cluster or in a backup.
//!    [`advise_on_damage`] says how to mend them, and [`delete_copy`] gives a point up.
//! 4. [`restore_cluster`] builds a cluster from a point, at an empty URL. Or [`restore_topic()`] reads one topic from a
//!    point, and produces its records into a running cluster, as a client.
//!
//! # The other parts
//!
//! | part | where | why there |
//! | --- | --- | --- |
//! | arguments, progress and reports | `cli/src/backup` | `cli` has all commands, and does not depend on a store. The program connects it to this crate |
//! | the request to create, list or delete a cluster's points | `broker/services/src/control/restore_points.rs` | a broker audits it as a change by its client |
//! | creating points, on request and on schedule | `broker/cluster/src/runtime/restore_points` | the owners of all shards have to pause their writers together |
//! | checkpoints, the points' records, and the transfer and verification of objects | `broker/storage/bucket/src/backup` | they need the store's private formats |
//!
//! The store knows objects and partitions. This crate adds what needs the catalog, the coordinators or a client.

mod advice;
mod buckets;
mod copy;
mod limits;
mod points;
mod restore;
mod restore_topic;

use futures_util::future::LocalBoxFuture;
use lockgate_cluster::damage::{DamageError, reason};
use lockgate_log::store::StoreError;

pub use self::advice::advise_on_damage;
pub use self::buckets::open_bucket;
pub use self::copy::{check_backup_url, copy_point};
pub use self::points::{delete_copy, list_points, verify_points};
pub use self::restore::restore_cluster;
pub use self::restore_topic::restore_topic;

/// Boxed, so that callers do not compile these large futures again.
pub type BackupFuture<'a, T> = LocalBoxFuture<'a, BackupResult<T>>;

pub type BackupResult<T = ()> = Result<T, BackupError>;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A URL cannot be used, or a request to the cluster has failed.
    #[error("{0}")]
    Client(#[from] lockgate_client::Error),
    #[error("{}. Without a broker, this needs the brokers' rights on the bucket.", reason(.0))]
    OpenPoints(StoreError),
    #[error("{}", reason(.0))]
    Store(#[from] StoreError),
    #[error("the catalog of the restore point cannot be used: {0}")]
    Catalog(String),
    #[error("the restore point is damaged, and {0}; repeat the command")]
    Check(#[from] DamageError),
    #[error("interrupted")]
    Interrupted,
    #[error("{0}")]
    Text(String),
}

/// What the operator should learn while a command is still running.
pub enum Notice<'a> {
    /// The store refuses server-side copies. Passing all bytes through this machine can add days.
    CopyRefused {
        reason: &'a str,
    },
    /// The cluster is restored, but its audit log does not say so.
    AuditFailed(std::io::Error),
    RestoringTopic {
        topic: &'a str,
        point: &'a str,
        new_topic: &'a str,
    },
    /// An interrupted restore of a topic continues with the point that it began with, although there is a newer one.
    ContinuingOlderPoint {
        new_topic: &'a str,
        point: &'a str,
        newest_point: &'a str,
    },
}

/// Shows a [`Notice`] to the operator.
pub type Notify = fn(Notice<'_>);
