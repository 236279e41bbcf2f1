//! Checks, repairs, copies and restores, which use buckets without a broker.

mod advice;
mod restore_topic;

use std::sync::Arc;
use std::time::Duration;

use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_cli::{BucketAccess, CliError, CliFuture, CliResult, Transfer};
use lockgate_client::transfer::{TopicRestore, TopicRestoreReport};
use lockgate_cluster::backup::{self, BackupError, PointStore, Transfers};
use lockgate_cluster::damage;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_extensions::{
    CopyOptions, CopyReport, DamageReport, DamageTask, RestoreOptions, RestorePointStatus, RestoreReport,
    TransferProgress,
};
use lockgate_monitoring::logs::audit_direct_change;
use tokio::sync::watch;

/// How long the listing of restore points may spend on checking them for damage.
const VERIFY_TIME: Duration = Duration::from_secs(20);

pub(super) struct DirectAccess;

/// Opens a bucket with the standard credentials, or with Terraform's if the standard ones cannot read `public/ca.pem`.
async fn open(url: &str) -> lockgate_client::Result<Bucket> {
    Ok(url.parse::<ClusterUrl>()?.open_as_client("public/ca.pem").await?)
}

/// Fails if a backup at the URL `to` would be lost together with the cluster at `from`.
pub(super) fn check_backup_url(from: &str, to: &str) -> lockgate_client::Result<()> {
    let cluster: ClusterUrl = from.parse()?;
    Ok(cluster.check_backup(&to.parse::<ClusterUrl>()?)?)
}

/// The destination of a copy or a restore.
struct Target {
    bucket: Bucket,
    /// Moves objects from the source into `bucket`.
    transfers: Arc<Transfers>,
}

/// Opens the target of a copy or a restore. A folder is created, but a bucket has to exist.
async fn open_target(url: &str, transfer: &Transfer) -> lockgate_client::Result<Target> {
    let target_url: ClusterUrl = url.parse()?;
    target_url.make_folder()?;
    let bucket = open(url).await?;

    let source_url: ClusterUrl = transfer.from.parse()?;
    // The copier makes server-side copies. It is `None` if the store cannot make them.
    let copier = target_url.copier(&bucket, &source_url).await;
    let transfers = Transfers::new(transfer.memory_mib, copier, transfer.progress.clone());
    Ok(Target { bucket, transfers })
}

async fn open_points(url: &str) -> CliResult<PointStore> {
    PointStore::find(open(url).await?).await.map_err(|error| {
        CliError::Text(format!(
            "{}. Without a broker, this needs the brokers' rights on the bucket.",
            BackupError::from(error)
        ))
    })
}

fn failed(error: impl Into<BackupError>) -> CliError {
    CliError::Text(error.into().to_string())
}

/// Runs a copy or a restore. Warns as soon as the store refuses a server-side copy, because passing all bytes through
/// this machine can add days.
async fn warn_of_refusal<T>(transfers: &Transfers, mut work: impl Future<Output = T> + Unpin) -> T {
    let mut refusal = transfers.copy_refusal();
    let early_result = tokio::select! {
        result = &mut work => Some(result),
        _ = refusal.wait_for(Option::is_some) => None,
    };

    // Even if the work has ended first, a refusal may have come just before.
    warn_if_refused(transfers);
    match early_result {
        Some(result) => result,
        None => work.await,
    }
}

fn warn_if_refused(transfers: &Transfers) {
    let refusal = transfers.copy_refusal();
    if let Some(reason) = &*refusal.borrow() {
        eprintln!(
            "lockgate: warning: the store does not copy by itself, so all bytes pass through this machine: {reason}"
        );
    }
}

impl BucketAccess for DirectAccess {
    fn fingerprint<'a>(&self, url: &'a str) -> CliFuture<'a, String> {
        Box::pin(async move {
            let bucket = open(url).await?;
            damage::bucket_fingerprint(&bucket).await.map_err(|error| {
                CliError::Text(format!("public/ca.pem cannot be read: {}", lockgate_bucket::store_error_reason(&error)))
            })
        })
    }

    fn run<'a>(
        &self,
        url: &'a str,
        task: DamageTask,
        progress: &'a watch::Sender<TransferProgress>,
    ) -> CliFuture<'a, DamageReport> {
        Box::pin(async move {
            let bucket = open(url).await?;
            // A repair calls this function to write its audit entry. The cast turns the future into a trait object.
            let audit = |resource| {
                Box::pin(audit_direct_change(bucket.clone(), SystemClock.now_ms(), "RepairShard", resource)) as _
            };
            damage::run(&bucket, task, &audit, progress).await.map_err(|error| match error {
                damage::DamageError::NoShards(_)
                | damage::DamageError::SingleBroker(_)
                | damage::DamageError::CatalogGone => CliError::Text(error.to_string()),
                damage::DamageError::Store(_) => {
                    CliError::Text(format!("{error}. Without a broker, it needs the brokers' rights on the bucket."))
                }
            })
        })
    }

    fn list_points<'a>(&self, url: &'a str) -> CliFuture<'a, Vec<RestorePointStatus>> {
        Box::pin(async move { open_points(url).await?.list(VERIFY_TIME).await.map_err(failed) })
    }

    fn delete_copy<'a>(&self, url: &'a str, id: &'a str) -> CliFuture<'a, ()> {
        Box::pin(async move {
            let points = open_points(url).await?;
            if !points.is_backup() {
                let command = points.delete_command(id);
                return Err(CliError::Text(format!("--from is not a backup; for a cluster, run `{command}`.")));
            }
            points.delete_copy(id).await.map_err(failed)
        })
    }

    fn verify_points<'a>(&self, transfer: &'a Transfer, checksums: bool) -> CliFuture<'a, Vec<RestorePointStatus>> {
        Box::pin(async move {
            let points = open_points(&transfer.from).await?;
            // Only the comparison of checksums transfers objects. It just reads them, so it needs no copier.
            let transfers = checksums.then(|| Transfers::new(transfer.memory_mib, None, transfer.progress.clone()));
            points.verify(transfer.id.as_deref(), transfers.as_ref()).await.map_err(failed)
        })
    }

    fn copy_point<'a>(&self, transfer: &'a Transfer, to: &'a str, options: CopyOptions) -> CliFuture<'a, CopyReport> {
        Box::pin(async move {
            check_backup_url(&transfer.from, to)?;
            let source = open_points(&transfer.from).await?;
            let Target { bucket, transfers } = open_target(to, transfer).await?;

            let copying = backup::copy(&source, transfer.id.as_deref(), bucket, options, &transfers);
            warn_of_refusal(&transfers, copying).await.map_err(failed)
        })
    }

    fn restore<'a>(
        &self,
        transfer: &'a Transfer,
        to: &'a str,
        options: RestoreOptions,
    ) -> CliFuture<'a, RestoreReport> {
        Box::pin(async move {
            let source = open_points(&transfer.from).await?;
            let Target { bucket, transfers } = open_target(to, transfer).await?;

            let id = transfer.id.as_deref();
            let now_ms = SystemClock.now_ms();
            let restoring = backup::restore(&source, id, &bucket, options, now_ms, &transfers);
            let report = warn_of_refusal(&transfers, restoring).await.map_err(failed)?;

            // A repeated restore has written nothing, because the target had it already.
            if !options.dry_run && !report.repeated {
                let resource = format!("RestorePoint:{}", report.point.id);
                if let Err(error) = audit_direct_change(bucket, now_ms, "RestoreCluster", resource).await {
                    eprintln!("lockgate: warning: the audit entry was not written: {error}");
                }
            }
            Ok(report)
        })
    }

    fn restore_topic<'a>(&self, restore: &'a TopicRestore) -> CliFuture<'a, TopicRestoreReport> {
        Box::pin(restore_topic::run(restore))
    }

    fn advise<'a>(
        &self,
        url: &'a str,
        damaged: &'a [RestorePointStatus],
        cluster: Option<&'a str>,
    ) -> CliFuture<'a, Vec<String>> {
        Box::pin(advice::for_damaged_points(url, damaged, cluster))
    }
}
