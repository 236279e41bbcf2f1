//! Checks, repairs, copies and restores, which use buckets without a broker.

use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_cli::{BucketAccess, CliError, CliFuture, CliResult, Transfer};
use lockgate_cluster::backup::{self, BackupError, PointStore};
use lockgate_cluster::damage;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_common::extensions::{
    CopyReport, DamageReport, DamageTask, RestoreOptions, RestorePointStatus, RestoreReport,
};
use lockgate_monitoring::logs::audit_direct_change;

pub(super) struct DirectAccess;

async fn open(url: &str) -> lockgate_client::Result<Bucket> {
    Ok(url.parse::<ClusterUrl>()?.open_as_client("public/ca.pem").await?)
}

/// Opens the target of a copy or a restore. A folder is created, but a bucket has to exist.
async fn open_target(url: &str) -> lockgate_client::Result<Bucket> {
    url.parse::<ClusterUrl>()?.make_folder()?;
    open(url).await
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

impl BucketAccess for DirectAccess {
    fn fingerprint<'a>(&self, url: &'a str) -> CliFuture<'a, String> {
        Box::pin(async move {
            let read = damage::bucket_fingerprint(&open(url).await?).await;
            read.map_err(|error| {
                CliError::Text(format!("public/ca.pem cannot be read: {}", lockgate_bucket::store_error_reason(&error)))
            })
        })
    }

    fn run<'a>(&self, url: &'a str, task: DamageTask) -> CliFuture<'a, DamageReport> {
        Box::pin(async move {
            let bucket = open(url).await?;
            let audit = |resource| {
                Box::pin(audit_direct_change(bucket.clone(), SystemClock.now_ms(), "RepairShard", resource)) as _
            };
            damage::run(&bucket, task, &audit).await.map_err(|error| match error {
                damage::DamageError::NoShards(_) => CliError::Text(error.to_string()),
                damage::DamageError::Store(_) => {
                    CliError::Text(format!("{error}. Without a broker, it needs the brokers' rights on the bucket."))
                }
            })
        })
    }

    fn list_points<'a>(&self, url: &'a str) -> CliFuture<'a, Vec<RestorePointStatus>> {
        Box::pin(async move { open_points(url).await?.statuses().await.map_err(failed) })
    }

    fn delete_copy<'a>(&self, url: &'a str, id: &'a str) -> CliFuture<'a, ()> {
        Box::pin(async move {
            let points = open_points(url).await?;
            if !points.is_backup() {
                return Err(CliError::Text("--from is not a backup; for a cluster, use --cluster instead.".to_owned()));
            }
            points.delete_copies(&[id.to_owned()]).await.map(drop).map_err(failed)
        })
    }

    fn copy_point<'a>(&self, transfer: &'a Transfer, keep: Option<usize>) -> CliFuture<'a, CopyReport> {
        Box::pin(async move {
            let from = open_points(&transfer.from).await?;
            let to = open_target(&transfer.to).await?;
            backup::copy(&from, transfer.id.as_deref(), to, keep, &transfer.copied).await.map_err(failed)
        })
    }

    fn restore<'a>(&self, transfer: &'a Transfer, options: RestoreOptions) -> CliFuture<'a, RestoreReport> {
        Box::pin(async move {
            let from = open_points(&transfer.from).await?;
            let to = open_target(&transfer.to).await?;
            let id = transfer.id.as_deref();
            let now_ms = SystemClock.now_ms();
            let report = backup::restore(&from, id, &to, options, now_ms, &transfer.copied).await.map_err(failed)?;
            if !options.dry_run {
                let resource = format!("RestorePoint:{}", report.point.id);
                if let Err(error) = audit_direct_change(to, now_ms, "RestoreCluster", resource).await {
                    eprintln!("lockgate: warning: the audit entry was not written: {error}");
                }
            }
            Ok(report)
        })
    }
}
