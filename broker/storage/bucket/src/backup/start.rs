//! A broker's checks that its URL has a cluster, and that the cluster has not lost its catalog.

use futures_util::future::BoxFuture;
use lockgate_bucket::Bucket;
use lockgate_log::IfMissing;
use lockgate_log::store::StoreError;
use serde_json::Value;

use super::target::{OUTCOME_OBJECT, check_no_restore, has_folder, has_object};
use super::{BACKUP_FOLDER, CA_KEY, POINTS_FOLDER};
use crate::check::retry;
use crate::check::snapshot::Snapshot;
use crate::integrity::read_manifest;
use crate::keys::SegmentPrefix;
use crate::object_reads::get;
use crate::rejected;

const ADMIN_CREDENTIAL: &str = "admin/admin.json";
const TERRAFORM_CREDENTIAL: &str = "admin/terraform.json";
const CLUSTER_DESCRIPTION_OBJECT: &str = "public/cluster.json";
/// The first write-ahead log object of shard 0, with which the first controller fenced it. Garbage collection never
/// deletes it.
const FIRST_FENCE: &str = "shards/0/wal/00000000000000000001.sst";

/// Fails if a broker must not start at this URL. `if_missing` follows the setting `cluster.create`, which matters only
/// where no catalog has ever existed.
pub async fn check_start(bucket: &Bucket, if_missing: IfMissing) -> Result<(), StoreError> {
    check_no_restore(bucket).await?;
    let url = bucket.object_url("");
    if has_folder(bucket, BACKUP_FOLDER).await? && !has_folder(bucket, "shards/0").await? {
        return Err(rejected(format_args!(
            "{url} has a backup, not a cluster; restore it to another URL with `lockgate backup restore`"
        )));
    }

    // The traces are read before the shard, so that a catalog that is created between the two reads does not look lost.
    if has_traces_of_catalog(bucket).await? {
        // Reading shard 0 would delay every start. If it turns out to be empty, the controller begins no catalog in it.
        if has_folder(bucket, "shards").await? {
            return Ok(());
        }
        return Err(rejected(format_args!(
            "the cluster at {url} has lost its catalog with all topics; put its objects back, or restore it to a new \
             URL with `lockgate backup restore`. An empty cluster needs an empty URL and `cluster.create = true`"
        )));
    }
    if if_missing == IfMissing::Create {
        return Ok(());
    }

    let has_cluster = has_secrets(bucket).await? && has_folder(bucket, "shards").await?;
    if !has_cluster {
        return Err(rejected(format_args!(
            "there is no cluster at {url}, and `cluster.create` is false, as it is by default after a broker has joined \
             one there; check `cluster.url`, or restore the cluster with `lockgate backup restore`, which needs an empty URL"
        )));
    }
    Ok(())
}

/// The content of a JSON object; `None` if it is missing. Invalid content is `null`: its own reader reports that.
async fn read_json(bucket: &Bucket, name: &str) -> Result<Option<Value>, StoreError> {
    let content = get(bucket, &bucket.path(name)).await?;
    Ok(content.map(|content| serde_json::from_slice(&content).unwrap_or_default()))
}

/// A first user's credential is marked as pending until a catalog has stored it.
fn is_pending(credential: &Value) -> bool {
    credential["pending"] == true
}

/// Whether any object outside the shards proves that a catalog has existed here. Each of these is written only after
/// the bucket has the catalog, so a first start that is running or was interrupted leaves none before that.
async fn has_traces_of_catalog(bucket: &Bucket) -> Result<bool, StoreError> {
    for name in [ADMIN_CREDENTIAL, TERRAFORM_CREDENTIAL] {
        if let Some(credential) = read_json(bucket, name).await?
            && !is_pending(&credential)
        {
            return Ok(true);
        }
    }

    if let Some(description) = read_json(bucket, CLUSTER_DESCRIPTION_OBJECT).await?
        && description["bootstrap_servers"][0].is_string()
    {
        return Ok(true);
    }
    Ok(has_object(bucket, OUTCOME_OBJECT).await? || has_folder(bucket, POINTS_FOLDER).await?)
}

/// Whether the CA's key or the admin's credential exists. Shards alone do not prove that a cluster exists: brokers that
/// keep running after their bucket was emptied can write shards again, but neither of these files.
async fn has_secrets(bucket: &Bucket) -> Result<bool, StoreError> {
    Ok(has_object(bucket, CA_KEY).await? || has_object(bucket, ADMIN_CREDENTIAL).await?)
}

/// Whether a controller would begin an empty catalog, although the cluster has had one.
pub fn has_lost_catalog(bucket: &Bucket) -> BoxFuture<'_, Result<bool, StoreError>> {
    Box::pin(retry(move || check_for_lost_catalog(bucket)))
}

async fn check_for_lost_catalog(bucket: &Bucket) -> Result<bool, StoreError> {
    // Every starting broker creates the admin's credential, so without one the bucket was emptied since. All this is
    // read before the shard, so that a catalog that is created between the reads does not look lost.
    if let Some(credential) = read_json(bucket, ADMIN_CREDENTIAL).await?
        && is_pending(&credential)
        && !has_traces_of_catalog(bucket).await?
    {
        return Ok(false);
    }

    // Usually the manifest already shows that shard 0 has records, so that the write-ahead log need not be read.
    if let Ok(Some(manifest)) = read_manifest(bucket, 0).await
        && manifest.segments().iter().any(|segment| is_record(segment.prefix()))
    {
        return Ok(false);
    }

    // A damaged shard does not count as lost: it stays offline, so no controller begins an empty catalog in it.
    match Snapshot::read(bucket, 0).await {
        Ok(shard) => Ok(is_intact_and_empty(shard)),
        Err(StoreError::Corrupt(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether a key, or a key prefix, belongs to records and not to the shard's metadata.
fn is_record(key: &[u8]) -> bool {
    SegmentPrefix::parse(key) != Some(SegmentPrefix::META)
}

fn is_intact_and_empty(shard: Snapshot) -> bool {
    let has_records_in_wal = shard.wal.keys().any(|key| is_record(key));
    let has_records_in_files = shard.files.keys().any(|prefix| *prefix != SegmentPrefix::META);
    let is_intact = shard.damaged.into_inner().is_empty();
    is_intact && !has_records_in_wal && !has_records_in_files
}

/// Whether the objects of a cluster that has run are gone. In an intact bucket, this is one request.
pub async fn is_emptied(bucket: &Bucket) -> Result<bool, StoreError> {
    if has_object(bucket, FIRST_FENCE).await? {
        return Ok(false);
    }
    let has_cluster = has_secrets(bucket).await? && has_folder(bucket, "shards/0/manifest").await?;
    Ok(!has_cluster)
}
