//! Copies a restore point to a backup.

use std::pin::pin;
use std::sync::Arc;

use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_client::transfer::Transfer;
use lockgate_extensions::{CopyOptions, CopyReport};
use lockgate_store_bucket::{PointStore, Transfers};

use crate::buckets::{Target, open_points, open_target, warn_of_refusal};
use crate::{BackupFuture, BackupResult, Notify};

/// Fails if a backup at the URL `to` would be lost together with the cluster at `from`.
pub fn check_backup_url(from: &str, to: &str) -> lockgate_client::Result<()> {
    let cluster: ClusterUrl = from.parse()?;
    Ok(cluster.check_backup(&to.parse::<ClusterUrl>()?)?)
}

/// Copies a point into the backup at the URL `to`.
pub fn copy_point<'a>(
    transfer: &'a Transfer,
    to: &'a str,
    options: CopyOptions,
    notify: Notify,
) -> BackupFuture<'a, CopyReport> {
    Box::pin(async move {
        check_backup_url(&transfer.from, to)?;
        let source = open_points(&transfer.from).await?;
        let Target { bucket, transfers } = open_target(to, transfer).await?;

        let copying = pin!(copy(&source, transfer.id.as_deref(), bucket, options, &transfers));
        warn_of_refusal(&transfers, notify, copying).await
    })
}

async fn copy(
    from: &PointStore,
    id: Option<&str>,
    to: Bucket,
    options: CopyOptions,
    transfers: &Arc<Transfers>,
) -> BackupResult<CopyReport> {
    let point = from.read(id).await?;
    let backup = PointStore::for_backup(to).await?;
    let deleted = backup.copy_from(from, &point, options, transfers).await?;

    let status = backup.status(&point);
    if options.notify_cluster {
        from.write_last_copy(&status).await?;
    }
    Ok(CopyReport { point: status, copied: transfers.copied(), deleted })
}
