//! Builds a cluster from a restore point:
//!
//! 1. Open the point, and change its catalog in memory: skip schema ids, pause mirrors and retention, and disable
//!    retention if asked to.
//! 2. Report what the restored cluster will have. A dry run ends here.
//! 3. Write the objects to the target bucket, and repair the shards that were damaged in the point.
//! 4. Store the outcome in the target, so that a repeated command only reports it again.

mod catalog;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};
use lockgate_bucket::Bucket;
use lockgate_catalog::{CatalogImage, ChangeError};
use lockgate_client::transfer::Transfer;
use lockgate_cluster::damage;
use lockgate_cluster::runtime::CATALOG_ID;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_extensions::{DamageReport, DamageTask, RestoreOptions, RestoreReport};
use lockgate_log::LogManager;
use lockgate_monitoring::logs::audit_direct_change;
use lockgate_store_bucket::{PointStore, Restore, RestoreOutcome, RestorePoint, RestoreTarget, Transfers};
use tokio::sync::watch;

use self::catalog::{changes, load_catalog, seconds_since, topic_ends, unusable_catalog};
use crate::buckets::{Target, open_points, open_target, warn_of_refusal};
use crate::limits::{RESTORE_EPOCH_MARGIN, RESTORE_WAIT_FOR_BROKERS};
use crate::{BackupFuture, BackupResult, Notice, Notify};

/// Restores a point to the URL `to`, and notes that in the restored cluster's audit log.
pub fn restore_cluster<'a>(
    transfer: &'a Transfer,
    to: &'a str,
    options: RestoreOptions,
    notify: Notify,
) -> BackupFuture<'a, RestoreReport> {
    Box::pin(async move {
        let source = open_points(&transfer.from).await?;
        let Target { bucket, transfers } = open_target(to, transfer).await?;

        let now_ms = SystemClock.now_ms();
        let restoring = pin!(restore(&source, transfer.id.as_deref(), &bucket, options, now_ms, &transfers));
        let report = warn_of_refusal(&transfers, notify, restoring).await?;

        // A repeated restore has written nothing, because the target had it already.
        if !options.dry_run && !report.repeated {
            let resource = format!("RestorePoint:{}", report.point.id);
            if let Err(error) = audit_direct_change(bucket.clone(), now_ms, "RestoreCluster", resource).await {
                notify(Notice::AuditFailed(error));
            }
        }
        Ok(report)
    })
}

async fn restore(
    from: &PointStore,
    id: Option<&str>,
    to: &Bucket,
    options: RestoreOptions,
    now_ms: i64,
    transfers: &Arc<Transfers>,
) -> BackupResult<RestoreReport> {
    let point = from.choose(id).await?;
    let target = RestoreTarget::new(to, &point);

    // The check fails if the point cannot be restored into this bucket.
    if let Some(earlier_outcome) = target.check().await? {
        // An earlier run has restored this point already, so its outcome is reported again.
        if options.disable_retention && !earlier_outcome.disable_retention {
            return Err(target.not_empty("this point, restored without --disable-retention").into());
        }
        return Ok(repeated_report(earlier_outcome));
    }

    if !options.dry_run {
        // This marks the target as unfinished, which keeps brokers from starting on it.
        target.begin().await?;
    }
    let mut restore = Restore::open(from, &target).await?;

    // The catalog is changed in memory, so that a dry run can report the changes.
    let logs = LogManager::new(restore.store.clone(), restore.clock.clone());
    let catalog = load_catalog(&logs, &restore).await?;
    let is_original_url = was_taken_at(&point, to, &catalog.image());
    let change_result = catalog.change(|image| Ok::<_, Infallible>(changes(image, &point, options, now_ms))).await;
    let mut report = change_result.map_err(|ChangeError::Catalog(error)| unusable_catalog(error))?;

    let partition_ends = restore.partition_ends().await?;
    report.topic_ends = topic_ends(&catalog.image(), &partition_ends);
    // Only objects without a recorded checksum have to be read.
    report.bytes_to_read = restore.load_checksums(transfers).await?;
    if options.dry_run {
        return Ok(RestoreReport { point: restore.status().await?, ..report });
    }

    if is_original_url {
        // Brokers that still run must find the URL empty and stop writing before the restore makes it look intact.
        tokio::time::sleep(RESTORE_WAIT_FOR_BROKERS).await;
    }

    let epochs_to_skip = RESTORE_EPOCH_MARGIN + seconds_since(&point, now_ms);
    restore.write(&target, epochs_to_skip, transfers).await?;
    let status = restore.status().await?;

    let has_damaged_shards = !status.missing_shards.is_empty();
    let mut damage_report = if has_damaged_shards {
        // The restore has verified each object, so the repair reads only the parts of shards in which it found damage.
        let task = DamageTask { repair: true, checksums: true };
        let unwatched_progress = watch::Sender::default();
        damage::run_on_shards(to, task, restore.damaged_scope(), &skip_audit, &unwatched_progress).await?
    } else {
        DamageReport { shards: point.manifests.len(), ..DamageReport::default() }
    };
    // The restore itself has repaired the catalog, so that damage is only reported.
    if let Some(catalog_damage) = &restore.catalog_damage {
        damage_report.damaged.insert(0, damage::describe(to, catalog_damage, &catalog.image()));
    }

    let outcome = RestoreOutcome { point: status, check: damage_report, disable_retention: options.disable_retention };
    target.finish(&outcome).await?;
    Ok(RestoreReport { point: outcome.point, check: Some(outcome.check), copied: transfers.copied(), ..report })
}

/// Whether the point's cluster has had this URL. `image` is the point's unchanged catalog.
fn was_taken_at(point: &RestorePoint, bucket: &Bucket, image: &CatalogImage) -> bool {
    let restored_ms = image.restored.as_ref().map_or(0, |restored| restored.at_ms);
    let catalog_id = image.broker_configs.get(CATALOG_ID).map_or("", String::as_str);
    RestorePoint::origin_of(bucket, &point.cluster_id, restored_ms, catalog_id) == point.origin
}

fn repeated_report(outcome: RestoreOutcome) -> RestoreReport {
    RestoreReport { point: outcome.point, check: Some(outcome.check), repeated: true, ..RestoreReport::default() }
}

fn skip_audit(_resource: String) -> BoxFuture<'static, std::io::Result<()>> {
    Box::pin(ready(Ok(())))
}
