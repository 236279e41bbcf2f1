//! The work that commands do in a bucket without a broker.

use std::pin::Pin;

use lockgate_client::transfer::{TopicRestore, TopicRestoreReport};
use lockgate_extensions::{
    CopyOptions, CopyReport, DamageReport, DamageTask, RestoreOptions, RestorePointStatus, RestoreReport,
    TransferProgress,
};
use tokio::sync::watch;

use crate::{CliResult, Transfer};

pub type CliFuture<'a, T> = Pin<Box<dyn Future<Output = CliResult<T>> + 'a>>;

/// Operations directly on the bucket at a cluster's URL. They need the broker's storage code, which this crate does not
/// depend on, so the caller of this crate implements them.
pub trait BucketAccess {
    /// A value that distinguishes a cluster's bucket from its copies.
    fn fingerprint<'a>(&self, url: &'a str) -> CliFuture<'a, String>;
    /// Runs a check or repair without a broker.
    fn run<'a>(
        &self,
        url: &'a str,
        task: DamageTask,
        progress: &'a watch::Sender<TransferProgress>,
    ) -> CliFuture<'a, DamageReport>;
    fn list_points<'a>(&self, url: &'a str) -> CliFuture<'a, Vec<RestorePointStatus>>;
    /// Deletes the restore point `id` in the backup at `url`.
    fn delete_copy<'a>(&self, url: &'a str, id: &'a str) -> CliFuture<'a, ()>;
    /// Checks that restore points have all their objects. With `checksums`, it also verifies the objects' content.
    fn verify_points<'a>(&self, transfer: &'a Transfer, checksums: bool) -> CliFuture<'a, Vec<RestorePointStatus>>;
    /// Copies a restore point to the backup at the URL `to`.
    fn copy_point<'a>(&self, transfer: &'a Transfer, to: &'a str, options: CopyOptions) -> CliFuture<'a, CopyReport>;
    /// Builds a new cluster at the URL `to` from a restore point.
    fn restore<'a>(&self, transfer: &'a Transfer, to: &'a str, options: RestoreOptions)
    -> CliFuture<'a, RestoreReport>;
    /// Writes the records that one topic has in a restore point into a new topic of a running cluster.
    fn restore_topic<'a>(&self, restore: &'a TopicRestore) -> CliFuture<'a, TopicRestoreReport>;
    /// Says what to do about each of these damaged points. `cluster` is the URL that a backup may be mended from.
    fn advise<'a>(
        &self,
        url: &'a str,
        damaged: &'a [RestorePointStatus],
        cluster: Option<&'a str>,
    ) -> CliFuture<'a, Vec<String>>;
}
