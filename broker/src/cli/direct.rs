//! Connects the commands that use buckets without a broker to the crates that do their work.

use lockgate_backup::{self as backup, BackupError, BackupFuture, Notice};
use lockgate_cli::{BucketAccess, CliError, CliFuture, Transfer};
use lockgate_client::transfer::{TopicRestore, TopicRestoreReport};
use lockgate_cluster::damage;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_extensions::{
    CopyOptions, CopyReport, DamageReport, DamageTask, RestoreOptions, RestorePointStatus, RestoreReport,
    TransferProgress,
};
use lockgate_monitoring::logs::audit_direct_change;
use tokio::sync::watch;

pub(super) struct DirectAccess;

impl BucketAccess for DirectAccess {
    fn fingerprint<'a>(&self, url: &'a str) -> CliFuture<'a, String> {
        Box::pin(async move {
            let bucket = backup::open_bucket(url).await.map_err(cli_error)?;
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
            let bucket = backup::open_bucket(url).await.map_err(cli_error)?;
            // The cast turns the future into a trait object.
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
        with_cli_error(backup::list_points(url))
    }

    fn delete_copy<'a>(&self, url: &'a str, id: &'a str) -> CliFuture<'a, ()> {
        with_cli_error(backup::delete_copy(url, id))
    }

    fn verify_points<'a>(&self, transfer: &'a Transfer, checksums: bool) -> CliFuture<'a, Vec<RestorePointStatus>> {
        with_cli_error(backup::verify_points(transfer, checksums))
    }

    fn copy_point<'a>(&self, transfer: &'a Transfer, to: &'a str, options: CopyOptions) -> CliFuture<'a, CopyReport> {
        with_cli_error(backup::copy_point(transfer, to, options, print_notice))
    }

    fn restore<'a>(
        &self,
        transfer: &'a Transfer,
        to: &'a str,
        options: RestoreOptions,
    ) -> CliFuture<'a, RestoreReport> {
        with_cli_error(backup::restore_cluster(transfer, to, options, print_notice))
    }

    fn restore_topic<'a>(&self, restore: &'a TopicRestore) -> CliFuture<'a, TopicRestoreReport> {
        with_cli_error(backup::restore_topic(restore, print_notice))
    }

    fn advise<'a>(
        &self,
        url: &'a str,
        damaged: &'a [RestorePointStatus],
        cluster: Option<&'a str>,
    ) -> CliFuture<'a, Vec<String>> {
        with_cli_error(backup::advise_on_damage(url, damaged, cluster))
    }
}

fn with_cli_error<'a, T: 'a>(work: BackupFuture<'a, T>) -> CliFuture<'a, T> {
    Box::pin(async move { work.await.map_err(cli_error) })
}

fn cli_error(error: BackupError) -> CliError {
    match error {
        BackupError::Client(error) => CliError::Client(error),
        other => CliError::Text(other.to_string()),
    }
}

fn print_notice(notice: Notice<'_>) {
    match notice {
        Notice::CopyRefused { reason } => eprintln!(
            "lockgate: warning: the store does not copy by itself, so all bytes pass through this machine: {reason}"
        ),
        Notice::AuditFailed(error) => eprintln!("lockgate: warning: the audit entry was not written: {error}"),
        Notice::RestoringTopic { topic, point, new_topic } => {
            eprintln!("Restoring {topic} from the point {point} into {new_topic}.");
        }
        Notice::ContinuingOlderPoint { new_topic, point, newest_point } => eprintln!(
            "warning: {new_topic} was begun from the point {point}. To restore the newer {newest_point}, choose a new name with --as."
        ),
    }
}
