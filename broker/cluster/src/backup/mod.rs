//! `lockgate backup copy` and `lockgate backup restore`, which run in the command line and not in a broker.
//!
//! A *point* is a restore point: a saved state of the cluster's *shards*, the databases that hold its partitions, and
//! of its *catalog*, the metadata. An *image* is the catalog in memory. A restore has these steps:
//!
//! 1. Open the point, and change its catalog in memory: skip schema ids, pause mirrors and retention, and disable
//!    retention if asked to.
//! 2. Report what the restored cluster will have. A dry run ends here.
//! 3. Write the objects to the target bucket, and repair the shards that were damaged in the point.
//! 4. Store the outcome in the target, so that a repeated command only reports it again.

mod topic;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};
use lockgate_bucket::Bucket;
use lockgate_catalog::record::RetentionPause;
use lockgate_catalog::{
    CATALOG_PARTITION, Catalog, CatalogImage, CatalogRecord, ChangeError, PartitionCatalogLog, Restored, SchemaIds,
    Topic,
};
use lockgate_coordinator::CoordinatorKind;
use lockgate_extensions::{
    CopyOptions, CopyReport, DamageReport, DamageTask, MirrorState, RestoreOptions, RestoreReport, RestoredTopic,
};
use lockgate_log::LogManager;
use lockgate_log::store::{PartitionId, StoreError};
use lockgate_services::schemas::SCHEMAS_TOPIC;
use lockgate_store_bucket::{PartitionEnd, Restore, RestoreOutcome, RestorePoint, RestoreTarget};
pub use lockgate_store_bucket::{PointStore, Transfers};
use tokio::sync::watch;
use x509_parser::pem::Pem;

pub use self::topic::{PointTopic, SourcePartition};
use crate::damage::{self, reason};
use crate::limits::{RESTORE_EPOCH_MARGIN, RESTORE_SCHEMA_ID_MARGIN, RESTORE_WAIT_FOR_BROKERS};

/// The value of `retention.ms` with which records never expire.
const UNLIMITED_RETENTION: &str = "-1";
/// The hidden broker config with a random id of the catalog.
pub(crate) const CATALOG_ID: &str = "lockgate.catalog.id";

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{}", reason(.0))]
    Store(#[from] StoreError),
    #[error("the catalog of the restore point cannot be used: {0}")]
    Catalog(String),
    #[error("the restore point is damaged, and {0}; repeat the command")]
    Check(#[from] damage::DamageError),
}

/// Copies the point `id`, or else the newest point, into the backup in the bucket `to`.
pub fn copy<'a>(
    from: &'a PointStore,
    id: Option<&'a str>,
    to: Bucket,
    options: CopyOptions,
    transfers: &'a Arc<Transfers>,
) -> BoxFuture<'a, Result<CopyReport, BackupError>> {
    Box::pin(async move {
        let point = from.read(id).await?;
        let backup = PointStore::for_backup(to).await?;
        let deleted = backup.copy_from(from, &point, options, transfers).await?;

        let status = backup.status(&point);
        if options.notify_cluster {
            from.write_last_copy(&status).await?;
        }
        Ok(CopyReport { point: status, copied: transfers.copied(), deleted })
    })
}

/// Restores the point `id`, or else the newest point, into the bucket `to`, and repairs the damaged shards. A dry run
/// only reports.
pub fn restore<'a>(
    from: &'a PointStore,
    id: Option<&'a str>,
    to: &'a Bucket,
    options: RestoreOptions,
    now_ms: i64,
    transfers: &'a Arc<Transfers>,
) -> BoxFuture<'a, Result<RestoreReport, BackupError>> {
    Box::pin(async move {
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
        let mut report = change_result.map_err(|ChangeError::Catalog(error)| unusable(error))?;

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
            // A point has one manifest, a list of files, for each shard.
            DamageReport { shards: point.manifests.len(), ..DamageReport::default() }
        };
        // The restore itself has repaired the catalog, so that damage is only reported.
        if let Some(catalog_damage) = &restore.catalog_damage {
            damage_report.damaged.insert(0, damage::describe(to, catalog_damage, &catalog.image()));
        }

        let outcome =
            RestoreOutcome { point: status, check: damage_report, disable_retention: options.disable_retention };
        target.finish(&outcome).await?;
        Ok(RestoreReport { point: outcome.point, check: Some(outcome.check), copied: transfers.copied(), ..report })
    })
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

/// Opens the existing catalog partition of the point in `logs`, and loads the catalog from it.
async fn load_catalog(logs: &Arc<LogManager>, restore: &Restore) -> Result<Arc<Catalog>, BackupError> {
    let config = Arc::new(PartitionCatalogLog::config());
    logs.open(CATALOG_PARTITION, config, /* create */ false).await.map_err(unusable)?;

    let log = Box::new(PartitionCatalogLog::new(logs.clone(), restore.clock.clone()));
    Catalog::load(log).await.map_err(unusable)
}

/// The error for a point whose catalog cannot be loaded or changed.
fn unusable(error: impl std::error::Error) -> BackupError {
    BackupError::Catalog(error.to_string())
}

/// A [`damage::Audit`] that writes no entry.
fn skip_audit(_resource: String) -> BoxFuture<'static, std::io::Result<()>> {
    Box::pin(ready(Ok(())))
}

/// All topics, except for the internal topics of coordinators.
fn non_coordinator_topics(image: &CatalogImage) -> impl Iterator<Item = &Arc<Topic>> {
    image.topics.values().filter(|topic| CoordinatorKind::from_topic(topic.name.as_str()).is_none())
}

/// Returns the end offsets and the newest record's timestamp of each topic, except for the topics of coordinators.
fn topic_ends(image: &CatalogImage, ends: &BTreeMap<PartitionId, PartitionEnd>) -> Vec<RestoredTopic> {
    let mut topics = Vec::new();
    for topic in non_coordinator_topics(image) {
        let mut restored = RestoredTopic { name: topic.name.to_string(), ..RestoredTopic::default() };
        for index in 0..topic.partitions {
            let end = ends.get(&topic.partition_id(index)).copied().unwrap_or_default();
            restored.end_offsets.push(end.offset);
            restored.newest_record_ms = restored.newest_record_ms.max(end.newest_ms);
        }
        topics.push(restored);
    }
    topics
}

/// The age of a point in seconds. A restore skips one more leader epoch and schema id for each second. That way, it
/// does not reuse the epochs and ids that the original cluster, or an earlier restore, has used in the meantime.
fn seconds_since(point: &RestorePoint, now_ms: i64) -> u64 {
    let age_ms = now_ms.saturating_sub(point.created_ms).max(0);
    age_ms.unsigned_abs() / 1_000
}

/// Returns the records that a restore adds to the catalog, and a report on the contents of the restored cluster.
fn changes(
    image: &CatalogImage,
    point: &RestorePoint,
    options: RestoreOptions,
    now_ms: i64,
) -> (Vec<CatalogRecord>, RestoreReport) {
    let ids = schema_ids_after_restore(image, point, now_ms);
    let restore_details = Restored {
        point: point.id.clone(),
        at_ms: now_ms,
        producer_ids_below: image.next_producer_id,
        retention_pause: RetentionPause::Unlimited,
    };
    let mut records = vec![CatalogRecord::Restored(restore_details), ids.record()];

    let mut report = RestoreReport {
        users: image.users.keys().cloned().collect(),
        acls: image.acls.iter().map(ToString::to_string).collect(),
        authorities: point.trust_files.get("public/ca.pem").map(|pem| describe_authorities(pem)).unwrap_or_default(),
        ..RestoreReport::default()
    };

    // Mirrors, which copy topics between clusters, are paused, because the original cluster may still run them.
    for mirror in image.mirrors.values().filter(|mirror| mirror.is_running()) {
        let pausing_records = mirror.cancel_records(image, MirrorState::Paused);
        records.extend(pausing_records);
        report.paused_mirrors.push(mirror.name.clone());
    }

    // Pausing a mirror can change its topics. The records below replace whole topics, so they would undo these changes
    // if they were built from the original image.
    let mut updated_image = image.clone();
    for record in &records {
        updated_image.apply(record);
    }

    for topic in non_coordinator_topics(&updated_image) {
        report.topics += 1;
        if options.disable_retention
            && let Some(changed_topic) = with_unlimited_retention(topic)
        {
            report.retention_disabled.push(topic.name.to_string());
            records.push(CatalogRecord::Topic(changed_topic));
        }
    }
    (records, report)
}

/// Skips the schema ids that may have been used since the point was created.
fn schema_ids_after_restore(image: &CatalogImage, point: &RestorePoint, now_ms: i64) -> SchemaIds {
    let ids_to_skip = i32::try_from(RESTORE_SCHEMA_ID_MARGIN + seconds_since(point, now_ms)).unwrap_or(i32::MAX);
    SchemaIds { max_id: image.schema_ids.max_id.saturating_add(ids_to_skip), ..image.schema_ids }
}

/// A copy of the topic whose records never expire; `None` if it has that setting already, or is the schema registry's topic.
fn with_unlimited_retention(topic: &Topic) -> Option<Topic> {
    let is_unlimited = topic.configs.get("retention.ms").map(String::as_str) == Some(UNLIMITED_RETENTION);
    if is_unlimited || topic.name.as_str() == SCHEMAS_TOPIC {
        return None;
    }

    let mut changed_topic = topic.clone();
    changed_topic.configs.insert("retention.ms".to_owned(), UNLIMITED_RETENTION.to_owned());
    Some(changed_topic)
}

/// Describes each certificate of a PEM bundle in one line. Certificates that cannot be parsed are skipped.
fn describe_authorities(bundle: &str) -> Vec<String> {
    Pem::iter_from_buffer(bundle.as_bytes()).filter_map(|pem| describe_authority(&pem.ok()?)).collect()
}

fn describe_authority(pem: &Pem) -> Option<String> {
    let certificate = pem.parse_x509().ok()?;
    let subject = certificate.subject();
    let serial = certificate.raw_serial_as_string();
    let expiry = certificate.validity().not_after;
    Some(format!("{subject}, serial number {serial}, valid until {expiry}"))
}
