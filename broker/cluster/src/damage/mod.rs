//! `lockgate cluster check` and `lockgate cluster repair`, which run in a broker or in the command line.
//!
//! `lockgate_store_bucket` finds and repairs the damage of each shard. This module names the affected topics from the
//! catalog, writes an audit entry before each repair, and puts the results together in one report.

mod report;

use futures_util::future::{BoxFuture, try_join};
use lockgate_bucket::Bucket;
use lockgate_catalog::record::CatalogRecord;
use lockgate_catalog::{CATALOG_PARTITION, CatalogImage};
use lockgate_extensions::{
    DamageReport, DamageTask, DamagedObject, DamagedShard, RestorePointStatus, TransferProgress,
};
use lockgate_log::records::read_records;
use lockgate_log::store::StoreError;
use lockgate_store_bucket::{
    CA_KEY, CreatedPartition, OffsetSkip, PointStore, Scope, ShardReport, Transfers, check_scope, has_lost_catalog,
    read_catalog_batches, repair,
};
use object_store::ObjectStoreExt;
use tokio::sync::watch;

pub use self::report::describe;
use self::report::{LOST_CATALOG, is_catalog_gone};

const MAX_OBJECTS_PER_AUDIT_ENTRY: usize = 10;
/// The memory for reading the objects of restore points (MiB). It is small, because a broker may do that.
const POINT_READS_MIB: usize = 32;
const CHECK_WITHOUT_CHECKSUMS: DamageTask = DamageTask { repair: false, checksums: false };

#[derive(Debug, thiserror::Error)]
pub enum DamageError {
    #[error(
        "there are no shards at {0}. If a cluster ran there, its objects are gone: restore it with \
         `lockgate backup restore`, since `lockgate cluster repair` brings nothing back. Otherwise check the URL"
    )]
    NoShards(String),
    #[error(
        "{0} is the data folder of a single broker, not a cluster: it checks its segments in the background while it \
         runs, see the metric lockgate_segments_damaged"
    )]
    SingleBroker(String),
    /// A repair would leave a cluster that no broker starts, and objects that are put back would have no effect.
    #[error("Nothing was repaired. {}", LOST_CATALOG)]
    CatalogGone,
    #[error("the check did not finish: {}", reason(.0))]
    Store(#[from] StoreError),
}

/// The text of an error, without its prefix about the outcome of a write.
pub fn reason(error: &StoreError) -> String {
    match error {
        StoreError::Unknown(reason) | StoreError::Rejected(reason) | StoreError::Corrupt(reason) => reason.to_string(),
        other => other.to_string(),
    }
}

/// Writes the audit entry for the repair of the resource that its argument names. If it fails, the repair does not
/// begin.
pub type Audit<'a> = &'a (dyn Fn(String) -> BoxFuture<'static, std::io::Result<()>> + Sync);

/// Returns a text that differs between a bucket and its copies. It needs only the right to read `public/`.
pub async fn bucket_fingerprint(bucket: &Bucket) -> object_store::Result<String> {
    let meta = bucket.store.head(&bucket.path("public/ca.pem")).await?;
    // The URL of a local folder is left out, because many paths lead to one folder. Its ETags contain the inode, which
    // is enough to tell it from a copy.
    let url = if bucket.local { String::new() } else { bucket.object_url("") };
    Ok(format!("{url} {} {}", meta.e_tag.unwrap_or_default(), meta.last_modified.timestamp()))
}

/// Checks or repairs all shards. A check also covers the key of the certificate authority and the restore points.
pub fn run<'a>(
    bucket: &'a Bucket,
    task: DamageTask,
    audit: Audit<'a>,
    progress: &'a watch::Sender<TransferProgress>,
) -> BoxFuture<'a, Result<DamageReport, DamageError>> {
    let shards = run_on_shards(bucket, task, Scope::default(), audit, progress);
    if task.repair {
        return shards;
    }

    Box::pin(async move {
        // Both run at once, so that the progress soon has the total size.
        let points = PointStore::of_cluster(bucket.clone());
        let (mut report, damaged_points) = try_join(shards, find_damaged_points(&points, task, progress)).await?;
        report.damaged_points = damaged_points;

        if !points.trust_files().await?.contains_key(CA_KEY) {
            report.other_objects.push(DamagedObject::missing(CA_KEY));
        }
        // Shard 0 can be intact and yet have no catalog, if it was begun again after its loss.
        if has_lost_catalog(bucket).await? {
            report.other_objects.push(DamagedObject::missing("shards/0/"));
        }
        Ok(report)
    })
}

async fn find_damaged_points(
    points: &PointStore,
    task: DamageTask,
    progress: &watch::Sender<TransferProgress>,
) -> Result<Vec<RestorePointStatus>, DamageError> {
    let reads = task.checksums.then(|| Transfers::without_copier(POINT_READS_MIB, progress.clone()));
    let mut statuses = points.verify_all(reads.as_ref()).await?;
    statuses.retain(RestorePointStatus::is_damaged);
    Ok(statuses)
}

/// Checks the shards within `scope`, and repairs the damaged ones if the task says so.
pub fn run_on_shards<'a>(
    bucket: &'a Bucket,
    task: DamageTask,
    scope: Scope,
    audit: Audit<'a>,
    progress: &'a watch::Sender<TransferProgress>,
) -> BoxFuture<'a, Result<DamageReport, DamageError>> {
    Box::pin(async move {
        let FoundDamage { checked_shards, journal_shards, reports, catalog } =
            find_damage(bucket, task, scope, progress.clone()).await?;
        if task.repair && reports.iter().any(is_catalog_gone) {
            return Err(DamageError::CatalogGone);
        }

        let mut damaged = if task.repair {
            repair_shards(bucket, &reports, task.checksums, &catalog, audit).await
        } else {
            reports.iter().map(|report| describe(bucket, report, &catalog)).collect()
        };

        // If a shard has lost writes, its repair rebuilds the headers of its partitions. That of a moved
        // partition may then refer to batches that its old shard has deleted since. So all shards are checked again.
        let has_rebuilt_headers = task.repair && reports.iter().any(|report| report.lacks_writes);
        let are_all_repaired = damaged.iter().all(|shard| shard.error.is_none());
        if has_rebuilt_headers && are_all_repaired {
            damaged.extend(find_damage_after_repair(bucket).await?);
        }

        Ok(DamageReport { shards: checked_shards, damaged, journal_shards, ..DamageReport::default() })
    })
}

/// Audits and repairs each reported shard, and describes the results in the order of `reports`. A shard that turns out
/// to be no longer damaged is left out.
async fn repair_shards(
    bucket: &Bucket,
    reports: &[ShardReport],
    checksums: bool,
    catalog: &CatalogImage,
    audit: Audit<'_>,
) -> Vec<DamagedShard> {
    let mut results = Vec::new();

    // Shard 0, which has the catalog, is repaired last, because brokers accept no logins while it is offline.
    for report in reports.iter().rev() {
        let description = describe(bucket, report, catalog);
        let repair_result = match audit(audit_resource(&description)).await {
            Ok(()) => repair_shard(bucket, report, checksums, catalog).await,
            Err(error) => Err(StoreError::Rejected(format!("the audit entry was not written: {error}").into())),
        };
        match repair_result {
            Ok(Some(repaired_shard)) => results.push(repaired_shard),
            // The shard is no longer damaged.
            Ok(None) => {}
            Err(error) => results.push(DamagedShard { error: Some(reason(&error)), ..description }),
        }
    }

    results.reverse();
    results
}

/// Checks all shards again, and describes each damaged one with an error that asks for another repair.
async fn find_damage_after_repair(bucket: &Bucket) -> Result<Vec<DamagedShard>, DamageError> {
    let FoundDamage { reports, catalog, .. } =
        find_damage(bucket, CHECK_WITHOUT_CHECKSUMS, Scope::default(), watch::Sender::default()).await?;

    let mut damaged_shards = Vec::new();
    for report in &reports {
        let error = Some("it lacks records that a repaired shard needs; repeat the command".to_owned());
        damaged_shards.push(DamagedShard { error, ..describe(bucket, report, &catalog) });
    }
    Ok(damaged_shards)
}

struct FoundDamage {
    checked_shards: usize,
    /// See [`DamageReport::journal_shards`].
    journal_shards: Vec<u32>,
    /// One report for each damaged shard.
    reports: Vec<ShardReport>,
    /// The catalog is read only if there is damage, and is empty otherwise.
    catalog: CatalogImage,
}

async fn find_damage(
    bucket: &Bucket,
    task: DamageTask,
    scope: Scope,
    progress: watch::Sender<TransferProgress>,
) -> Result<FoundDamage, DamageError> {
    let mut reports = check_scope(bucket, task.checksums, scope, progress).await?;
    let checked_shards = reports.len();
    if checked_shards == 0 {
        return Err(explain_missing_shards(bucket).await);
    }
    let journal_shards = reports.iter().filter(|report| report.has_journal).map(|report| report.shard).collect();

    let has_damage = reports.iter().any(ShardReport::is_damaged);
    let catalog = if has_damage { read_catalog(bucket).await? } else { CatalogImage::default() };

    for report in &mut reports {
        // Shards delete their parts of a topic one after the other, so missing records of a deleted topic are no
        // damage.
        report.lost.retain(|lost| !catalog.deleted_topics.contains(&lost.id.topic));
        report.offline.retain(|offline| !catalog.deleted_topics.contains(&offline.id.topic));
    }
    reports.retain(ShardReport::is_damaged);
    Ok(FoundDamage { checked_shards, journal_shards, reports, catalog })
}

async fn explain_missing_shards(bucket: &Bucket) -> DamageError {
    // Only a single broker writes a client config.
    if bucket.store.head(&bucket.path("admin/client.properties")).await.is_ok() {
        return DamageError::SingleBroker(bucket.url.clone());
    }
    DamageError::NoShards(bucket.object_url("shards/"))
}

/// Builds the catalog from those of its records that can still be read.
async fn read_catalog(bucket: &Bucket) -> Result<CatalogImage, DamageError> {
    let mut catalog = CatalogImage::default();
    let batches = read_catalog_batches(bucket).await?;
    let readable_records = batches.into_iter().filter_map(|batch| read_records(batch).ok()).flatten();
    for record in readable_records {
        let Some(value) = record.value else { continue };
        let Ok(record) = serde_json::from_slice::<CatalogRecord>(&value) else { continue };
        // Applying `SnapshotStart` would discard the earlier records. They are kept, because the snapshot only repeats
        // them, and may be incomplete.
        if record != CatalogRecord::SnapshotStart {
            catalog.apply(&record);
        }
    }
    Ok(catalog)
}

/// Repairs one shard, and stores the report in the folder `set_aside`, where the repair keeps the objects that it has
/// taken out of the shard. Returns that report, or `None` if the shard is no longer damaged.
async fn repair_shard(
    bucket: &Bucket,
    damage: &ShardReport,
    checksums: bool,
    catalog: &CatalogImage,
) -> Result<Option<DamagedShard>, StoreError> {
    let skip = offset_skip(catalog, damage.shard);
    let Some(repaired) = repair(bucket, damage, checksums, Some(&skip)).await? else { return Ok(None) };
    let path = bucket.path(&format!("{}/report.json", repaired.set_aside));
    let mut shard = DamagedShard { set_aside: Some(repaired.set_aside), ..describe(bucket, &repaired.report, catalog) };
    if !repaired.is_complete {
        shard.error = Some("a check after the repair still finds damage".to_owned());
    }

    if let Err(error) = bucket.store.put(&path, serde_json::json!(shard).to_string().into()).await {
        shard.consequences.push(format!("Keep this report: it could not be written to {path} ({error})."));
    }
    Ok(Some(shard))
}

/// Which partitions of the shard skip offsets if it has lost writes.
fn offset_skip(catalog: &CatalogImage, shard: u32) -> OffsetSkip {
    let mut skip = OffsetSkip::default();
    skip.spared_topics.insert(CATALOG_PARTITION.topic);
    for (id, topic) in catalog.partitions_of_shard(shard) {
        if topic.active_mirror().is_some() {
            // The mirror copies the lost records again, to their old offsets.
            skip.spared_topics.insert(id.topic);
        }
        let made_by = catalog.moves.placed(id).map_or(0, |placement| placement.move_number);
        skip.created_partitions.push(CreatedPartition::new(id, made_by));
    }
    skip
}

fn audit_resource(shard: &DamagedShard) -> String {
    let names: Vec<_> =
        shard.objects.iter().take(MAX_OBJECTS_PER_AUDIT_ENTRY).map(|object| object.name.as_str()).collect();
    format!("Shard:{} with {} damaged objects: {}", shard.shard, shard.objects.len(), names.join(", "))
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::moves::Placement;
    use lockgate_catalog::{Topic, TopicName};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn pinned_and_moved_partitions_are_created_again_like_others() {
        let topic = Topic {
            id: Uuid::from_u128(1),
            name: TopicName::parse("orders").expect("a name"),
            partitions: 4,
            replication_factor: 3,
            configs: Default::default(),
            shards: vec![1, 1, 2, 2],
            holder: None,
            mirror: None,
        };
        let mut catalog = CatalogImage::default();
        catalog.apply(&CatalogRecord::DataShards { count: 2 });
        catalog.apply(&CatalogRecord::Topic(topic.clone()));
        for (index, move_number) in [(1, 0), (2, 3)] {
            let placement = Placement { shard: 1, move_number, epoch_offset: 0, moved_ms: 0, pinned_until_ms: 1 };
            catalog.apply(&CatalogRecord::PartitionPlaced { topic: topic.id, index, placement });
        }

        let expected =
            [(0, 0), (1, 0), (2, 3)].map(|(index, made_by)| CreatedPartition::new(topic.partition_id(index), made_by));
        assert_eq!(offset_skip(&catalog, 1).created_partitions, expected);
    }
}
