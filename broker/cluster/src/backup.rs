//! `lockgate backup copy` and `restore`, which run in the command line. The store copies the objects; this changes the catalog.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};
use lockgate_bucket::Bucket;
use lockgate_catalog::{
    CATALOG_PARTITION, Catalog, CatalogImage, CatalogRecord, ChangeError, PartitionCatalogLog, Restored, SchemaIds,
    Topic,
};
use lockgate_common::extensions::{CopiedObjects, CopyReport, DamageTask, MirrorState, RestoreOptions, RestoreReport};
use lockgate_coordinator::CoordinatorKind;
use lockgate_log::LogManager;
use lockgate_log::store::StoreError;
use lockgate_services::schemas::SCHEMAS_TOPIC;
pub use lockgate_store_bucket::PointStore;
use lockgate_store_bucket::{Restore, RestorePoint};
use tokio::sync::watch;
use x509_parser::pem::Pem;

use crate::damage::{self, reason};
use crate::limits::{RESTORE_EPOCH_MARGIN, RESTORE_SCHEMA_ID_MARGIN};

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{}", reason(.0))]
    Store(#[from] StoreError),
    #[error("the catalog of the restore point cannot be used: {0}")]
    Catalog(String),
    #[error("all objects are restored, but {0}; run `lockgate cluster check --direct --checksums` on the new URL")]
    Check(#[from] damage::DamageError),
}

/// Copies a point, by default the newest. `keep`: the number of newest points that stay in the backup.
pub fn copy<'a>(
    from: &'a PointStore,
    id: Option<&'a str>,
    to: Bucket,
    keep: Option<usize>,
    copied: &'a watch::Sender<CopiedObjects>,
) -> BoxFuture<'a, Result<CopyReport, BackupError>> {
    Box::pin(async move {
        let point = from.read(id).await?;
        let backup = PointStore::for_backup(to).await?;
        backup.copy_from(from, &point, copied).await?;
        let ids = backup.ids().await?;
        let mut deleted = Vec::new();
        if let Some(keep) = keep {
            // The ids are sorted oldest first. The point that was just copied stays, even if it is an old one.
            let surplus = ids.len().saturating_sub(keep);
            deleted = ids.into_iter().take(surplus).filter(|id| *id != point.id).collect();
            backup.delete_copies(&deleted).await?;
        }
        let mut point = point.status();
        // Points in a backup never expire.
        point.expires_ms = None;
        Ok(CopyReport { point, copied: *copied.borrow(), deleted })
    })
}

/// Restores a point, by default the newest, into the bucket `to`, and checks the result. A dry run only reports.
pub fn restore<'a>(
    from: &'a PointStore,
    id: Option<&'a str>,
    to: &'a Bucket,
    options: RestoreOptions,
    now_ms: i64,
    copied: &'a watch::Sender<CopiedObjects>,
) -> BoxFuture<'a, Result<RestoreReport, BackupError>> {
    Box::pin(async move {
        let point = from.read(id).await?;
        let restore = Restore::open(from, point.clone()).await?;
        restore.check_target(to).await?;
        let unusable = |error: &dyn std::error::Error| BackupError::Catalog(error.to_string());
        // The catalog is changed before anything is written to the target, so that a dry run can report the changes.
        let logs = LogManager::new(restore.store.clone(), restore.clock.clone());
        let opened = logs.open(CATALOG_PARTITION, Arc::new(PartitionCatalogLog::config()), false).await;
        opened.map_err(|error| unusable(&error))?;
        let log = Box::new(PartitionCatalogLog::new(logs.clone(), restore.clock.clone()));
        let catalog = Catalog::load(log).await.map_err(|error| unusable(&error))?;
        let changed = catalog.change(|image| Ok::<_, Infallible>(changes(image, &point, options, now_ms))).await;
        let mut report = changed.map_err(|ChangeError::Catalog(error)| unusable(&error))?;
        if !options.dry_run {
            restore.write(to, RESTORE_EPOCH_MARGIN + seconds_since(&point, now_ms), copied).await?;
            let task = DamageTask { repair: false, checksums: true };
            report.check = Some(damage::run(to, task, &|_| Box::pin(ready(Ok(())))).await?);
            report.copied = *copied.borrow();
        }
        Ok(report)
    })
}

/// The age of a point in seconds. A restore skips that many more epochs and schema ids: the original has used some
/// since the point, and so may an earlier restore of it.
fn seconds_since(point: &RestorePoint, now_ms: i64) -> u64 {
    now_ms.saturating_sub(point.created_ms).max(0).unsigned_abs() / 1_000
}

/// The catalog records that a restore adds, and the report of what the restored cluster has.
fn changes(
    image: &CatalogImage,
    point: &RestorePoint,
    options: RestoreOptions,
    now_ms: i64,
) -> (Vec<CatalogRecord>, RestoreReport) {
    let skipped = i32::try_from(RESTORE_SCHEMA_ID_MARGIN + seconds_since(point, now_ms)).unwrap_or(i32::MAX);
    let ids = SchemaIds { max_id: image.schema_ids.max_id.saturating_add(skipped), ..image.schema_ids };
    let restored = Restored { point: point.id.clone(), at_ms: now_ms, producer_ids_below: image.next_producer_id };
    let mut records = vec![CatalogRecord::Restored(restored), ids.record()];
    let mut report = RestoreReport {
        point: point.status(),
        users: image.users.keys().cloned().collect(),
        acls: image.acls.iter().map(ToString::to_string).collect(),
        authorities: point.trust_files.get("public/ca.pem").map(|pem| describe_authorities(pem)).unwrap_or_default(),
        ..RestoreReport::default()
    };
    // Mirrors are paused, because the original cluster may still run them.
    for mirror in image.mirrors.values().filter(|mirror| mirror.is_running()) {
        records.extend(mirror.cancel_records(image, MirrorState::Paused));
        report.paused_mirrors.push(mirror.name.clone());
    }
    // Pausing can change topics. A topic's record replaces all of it, so the next ones have to start from that state.
    let mut paused = image.clone();
    for record in &records {
        paused.apply(record);
    }
    for topic in paused.topics.values().filter(|topic| CoordinatorKind::from_topic(topic.name.as_str()).is_none()) {
        report.topics += 1;
        if options.disable_retention && topic.name.as_str() != SCHEMAS_TOPIC {
            let mut topic = Topic::clone(topic);
            let before = topic.configs.insert("retention.ms".to_owned(), "-1".to_owned());
            if before.as_deref() != Some("-1") {
                report.retention_disabled.push(topic.name.to_string());
                records.push(CatalogRecord::Topic(topic));
            }
        }
    }
    (records, report)
}

/// Describes each certificate of a PEM bundle in one line, and skips what cannot be parsed.
fn describe_authorities(bundle: &str) -> Vec<String> {
    let describe = |pem: Pem| {
        let certificate = pem.parse_x509().ok()?;
        let subject = certificate.subject();
        let serial = certificate.raw_serial_as_string();
        let end = certificate.validity().not_after;
        Some(format!("{subject}, serial number {serial}, valid until {end}"))
    };
    Pem::iter_from_buffer(bundle.as_bytes()).filter_map(|pem| describe(pem.ok()?)).collect()
}
