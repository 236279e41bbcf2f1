//! Lists, verifies and deletes restore points.

use std::time::Duration;

use lockgate_client::transfer::Transfer;
use lockgate_extensions::RestorePointStatus;
use lockgate_store_bucket::Transfers;

use crate::buckets::open_points;
use crate::{BackupError, BackupFuture};

const MAX_VERIFY_TIME_PER_LISTING: Duration = Duration::from_secs(20);

pub fn list_points(url: &str) -> BackupFuture<'_, Vec<RestorePointStatus>> {
    Box::pin(async move { Ok(open_points(url).await?.list(MAX_VERIFY_TIME_PER_LISTING).await?) })
}

/// Checks that points have all their objects. With `checksums`, it also verifies the objects' content.
pub fn verify_points(transfer: &Transfer, checksums: bool) -> BackupFuture<'_, Vec<RestorePointStatus>> {
    Box::pin(async move {
        let points = open_points(&transfer.from).await?;
        // Only the comparison of checksums transfers objects. It just reads them, so it needs no copier.
        let transfers = checksums.then(|| Transfers::without_copier(transfer.memory_mib, transfer.progress.clone()));
        Ok(points.verify(transfer.id.as_deref(), transfers.as_ref()).await?)
    })
}

/// Deletes a point in the backup at `url`. A cluster's own points are deleted by its brokers.
pub fn delete_copy<'a>(url: &'a str, id: &'a str) -> BackupFuture<'a, ()> {
    Box::pin(async move {
        let points = open_points(url).await?;
        if !points.is_backup() {
            let command = points.delete_command(id);
            return Err(BackupError::Text(format!("--from is not a backup; for a cluster, run `{command}`.")));
        }
        Ok(points.delete_copy(id).await?)
    })
}
