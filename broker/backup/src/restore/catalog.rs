//! What a restore changes in the point's catalog, and what it reports from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use lockgate_catalog::record::RetentionPause;
use lockgate_catalog::{
    CATALOG_PARTITION, Catalog, CatalogImage, CatalogRecord, PartitionCatalogLog, Restored, SchemaIds, Topic,
};
use lockgate_coordinator::CoordinatorKind;
use lockgate_extensions::{MirrorState, RestoreOptions, RestoreReport, RestoredTopic};
use lockgate_log::store::PartitionId;
use lockgate_log::{IfMissing, LogManager};
use lockgate_services::schemas::SCHEMAS_TOPIC;
use lockgate_store_bucket::{PartitionEnd, Restore, RestorePoint};
use x509_parser::pem::Pem;

use crate::BackupError;
use crate::limits::RESTORE_SCHEMA_ID_MARGIN;

/// The value of `retention.ms` with which records never expire.
const UNLIMITED_RETENTION: &str = "-1";

/// Opens the existing catalog partition of the point in `logs`, and loads the catalog from it.
pub(super) async fn load_catalog(logs: &Arc<LogManager>, restore: &Restore) -> Result<Arc<Catalog>, BackupError> {
    let config = Arc::new(PartitionCatalogLog::config());
    logs.open(CATALOG_PARTITION, config, IfMissing::Fail).await.map_err(unusable_catalog)?;

    let log = Box::new(PartitionCatalogLog::new(logs.clone(), restore.clock.clone()));
    Catalog::load(log).await.map_err(unusable_catalog)
}

pub(super) fn unusable_catalog(error: impl std::error::Error) -> BackupError {
    BackupError::Catalog(error.to_string())
}

fn non_coordinator_topics(image: &CatalogImage) -> impl Iterator<Item = &Arc<Topic>> {
    image.topics.values().filter(|topic| CoordinatorKind::from_topic(topic.name.as_str()).is_none())
}

/// Returns the end offsets and the newest record's timestamp of each topic, except for the topics of coordinators.
pub(super) fn topic_ends(image: &CatalogImage, ends: &BTreeMap<PartitionId, PartitionEnd>) -> Vec<RestoredTopic> {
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
pub(super) fn seconds_since(point: &RestorePoint, now_ms: i64) -> u64 {
    let age_ms = now_ms.saturating_sub(point.created_ms).max(0);
    age_ms.unsigned_abs() / 1_000
}

/// Returns the records that a restore adds to the catalog, and a report on the contents of the restored cluster.
pub(super) fn changes(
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

    // Mirrors are paused, because the original cluster may still run them.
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
