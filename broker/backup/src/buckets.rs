//! Opens the buckets that a command reads and writes.

use std::sync::Arc;

use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_client::transfer::Transfer;
use lockgate_store_bucket::{PointStore, Transfers};

use crate::{BackupError, BackupFuture, BackupResult, Notice, Notify};

/// Opens a bucket with the standard credentials, or with Terraform's if the standard ones cannot read `public/ca.pem`.
pub fn open_bucket(url: &str) -> BackupFuture<'_, Bucket> {
    Box::pin(async move { Ok(open(url).await?) })
}

async fn open(url: &str) -> lockgate_client::Result<Bucket> {
    Ok(url.parse::<ClusterUrl>()?.open_as_client("public/ca.pem").await?)
}

/// Opens the restore points of a cluster or a backup.
pub(crate) async fn open_points(url: &str) -> BackupResult<PointStore> {
    PointStore::find(open(url).await?).await.map_err(BackupError::OpenPoints)
}

/// The destination of a copy or a restore.
pub(crate) struct Target {
    pub(crate) bucket: Bucket,
    /// Moves objects from the source into `bucket`.
    pub(crate) transfers: Arc<Transfers>,
}

/// Opens the target of a copy or a restore. A folder is created, but a bucket has to exist.
pub(crate) async fn open_target(url: &str, transfer: &Transfer) -> lockgate_client::Result<Target> {
    let target_url: ClusterUrl = url.parse()?;
    target_url.make_folder()?;
    let bucket = open(url).await?;

    let source_url: ClusterUrl = transfer.from.parse()?;
    // `None` if the store cannot make server-side copies.
    let copier = target_url.copier(&bucket, &source_url).await;
    let transfers = Transfers::new(transfer.memory_mib, copier, transfer.progress.clone());
    Ok(Target { bucket, transfers })
}

/// Runs a copy or a restore. Warns as soon as the store refuses a server-side copy.
pub(crate) async fn warn_of_refusal<T>(
    transfers: &Transfers,
    notify: Notify,
    mut work: impl Future<Output = T> + Unpin,
) -> T {
    let mut refusal = transfers.copy_refusal();
    let early_result = tokio::select! {
        result = &mut work => Some(result),
        _ = refusal.wait_for(Option::is_some) => None,
    };

    // Even if the work has ended first, a refusal may have come just before.
    if let Some(reason) = &*refusal.borrow() {
        notify(Notice::CopyRefused { reason });
    }
    match early_result {
        Some(result) => result,
        None => work.await,
    }
}
