//! Keeps a restore and brokers from writing at the same URL at the same time.
//!
//! A restore writes an object, its *marker*, and deletes it when it has finished. Brokers do not start while the marker
//! exists. After writing the marker, the restore looks for the CA's key: if that exists, a broker has started first,
//! and the restore gives up.
//!
//! The functions of this file are the brokers' checks. [`RestoreTarget`] is the restore's side: `check`, `begin`, and
//! `finish`.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt};
use lockgate_bucket::Bucket;
use lockgate_extensions::{DamageReport, RestorePointStatus};
use lockgate_log::IfMissing;
use lockgate_log::store::StoreError;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::{BACKUP_FOLDER, CA_KEY, POINTS_FOLDER, RestorePoint, delete, delete_all, put};
use crate::check::retry;
use crate::check::snapshot::Snapshot;
use crate::integrity::{has_objects, read_manifest};
use crate::keys::SegmentPrefix;
use crate::object_reads::{get, list};
use crate::rejected;

/// The object that names the point while a restore runs, so that the same command can continue it.
const MARKER_OBJECT: &str = "shards/0/restoring";
const OUTCOME_OBJECT: &str = "private/restored.json";
/// The folder that has objects once brokers have served the cluster.
const CONTROLLERS_FOLDER: &str = "controller";
const ADMIN_CREDENTIAL: &str = "admin/admin.json";
const TERRAFORM_CREDENTIAL: &str = "admin/terraform.json";
const CLUSTER_DESCRIPTION_OBJECT: &str = "public/cluster.json";
/// The first write-ahead log object of shard 0, with which the first controller fenced it. Garbage collection never
/// deletes it.
const FIRST_FENCE: &str = "shards/0/wal/00000000000000000001.sst";

/// The result of a finished restore. It is stored, so that repeating the command reports the same result.
#[derive(Serialize, Deserialize)]
pub struct RestoreOutcome {
    pub point: RestorePointStatus,
    pub check: DamageReport,
    pub disable_retention: bool,
}

async fn has_object(bucket: &Bucket, name: &str) -> Result<bool, StoreError> {
    Ok(get(bucket, &bucket.path(name)).await?.is_some())
}

async fn has_folder(bucket: &Bucket, name: &str) -> Result<bool, StoreError> {
    has_objects(bucket, &bucket.path(name)).await
}

/// The content of the marker, if a restore is unfinished. The marker is ignored once brokers have served the cluster,
/// because some restored buckets still have it.
async fn read_marker(bucket: &Bucket) -> Result<Option<String>, StoreError> {
    let Some(marker) = get(bucket, &bucket.path(MARKER_OBJECT)).await? else { return Ok(None) };
    if has_folder(bucket, CONTROLLERS_FOLDER).await? {
        return Ok(None);
    }
    Ok(Some(String::from_utf8_lossy(&marker).into()))
}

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

/// The serialized [`RestoreOutcome`], if this cluster was restored. A change in it shows another restore. Fails while a
/// restore runs.
pub async fn last_restore(bucket: &Bucket) -> Result<Option<Bytes>, StoreError> {
    check_no_restore(bucket).await?;
    get(bucket, &bucket.path(OUTCOME_OBJECT)).await
}

/// Fails while a restore to this URL is unfinished.
pub async fn check_no_restore(bucket: &Bucket) -> Result<(), StoreError> {
    if read_marker(bucket).await?.is_none() {
        return Ok(());
    }
    let url = bucket.object_url("");
    Err(rejected(format_args!(
        "the restore to {url} has not finished; wait for `lockgate backup restore`, or repeat it"
    )))
}

/// The URL to which a point is restored.
pub struct RestoreTarget<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) point: &'a RestorePoint,
    /// The content of this restore's marker: `<point id> <origin> <nonce>`. The nonce is random, so that a restore
    /// notices when another one has overwritten the marker.
    marker: String,
}

impl<'a> RestoreTarget<'a> {
    pub fn new(bucket: &'a Bucket, point: &'a RestorePoint) -> Self {
        Self { bucket, point, marker: format!("{} {:08x} {}", point.id, point.origin, Uuid::new_v4()) }
    }

    /// The error for a target that is not empty. `content` describes the objects that were found.
    pub fn not_empty(&self, content: &str) -> StoreError {
        rejected(format_args!("{} is not empty: it has {content}; restore to a new URL", self.bucket.object_url("")))
    }

    /// Fails unless the point can be restored here. Returns the outcome if it is already restored, and `None` if that
    /// is still to do.
    pub async fn check(&self) -> Result<Option<RestoreOutcome>, StoreError> {
        let point = self.point.status();
        if let Some(marker) = read_marker(self.bucket).await? {
            self.check_can_take_over(&marker, &point).await?;
            return Ok(None);
        }

        if let Some(json) = get(self.bucket, &self.bucket.path(OUTCOME_OBJECT)).await?
            && let Ok(outcome) = serde_json::from_slice::<RestoreOutcome>(&json)
            && has_folder(self.bucket, "shards/0").await?
        {
            if outcome.point.id == point.id && outcome.point.origin == point.origin {
                return Ok(Some(outcome));
            }
            return Err(self.not_empty(&format!("a cluster that was restored from the point {}", outcome.point.id)));
        }

        self.check_empty().await?;
        Ok(None)
    }

    /// Fails unless a restore of `point` may take over from the unfinished restore that wrote `marker`.
    async fn check_can_take_over(&self, marker: &str, point: &RestorePointStatus) -> Result<(), StoreError> {
        let (marked_id, marked_origin_and_nonce) = marker.split_once(' ').unwrap_or_default();
        // An unfinished restore may be continued with the same or a later point of its cluster, since its own point may
        // be gone by now. A later point has the same shards or more, and shares most objects.
        let is_same_cluster = marked_origin_and_nonce.starts_with(&point.origin);
        let is_same_or_later_point = point.id.as_str() >= marked_id;
        let can_continue = is_same_cluster && is_same_or_later_point;

        // Any point may take over if nothing was copied yet.
        let has_only_marker = self.has_only_marker().await;
        if can_continue || has_only_marker {
            return Ok(());
        }
        Err(self.not_empty(&format!("an unfinished restore of the point {marked_id:?}")))
    }

    /// Whether the existing marker is the only object in `shards`. If the listing fails, the answer is no.
    async fn has_only_marker(&self) -> bool {
        let listing = self.bucket.store.list(Some(&self.bucket.path("shards")));
        let first_two = listing.take(2).try_collect::<Vec<_>>().await;
        first_two.is_ok_and(|objects| objects.len() == 1)
    }

    async fn check_empty(&self) -> Result<(), StoreError> {
        for folder in ["shards", "floors", CONTROLLERS_FOLDER, BACKUP_FOLDER, POINTS_FOLDER] {
            if has_folder(self.bucket, folder).await? {
                return Err(self.not_empty(&format!("{folder}/")));
            }
        }
        if has_object(self.bucket, CA_KEY).await? {
            return Err(self.not_empty(CA_KEY));
        }
        Ok(())
    }

    /// Writes the marker, which keeps brokers from starting. Then removes the objects of an earlier attempt, except the
    /// copied ones, which can be reused. Call [`Self::check`] first.
    pub async fn begin(&self) -> Result<(), StoreError> {
        let bucket = self.bucket;
        let is_continued = read_marker(bucket).await?.is_some();
        put(bucket, &bucket.path(MARKER_OBJECT), self.marker.clone()).await?;
        if is_continued {
            return self.clear_earlier_attempt().await;
        }

        if has_object(bucket, CA_KEY).await? {
            delete(bucket, &bucket.path(MARKER_OBJECT)).await?;
            return Err(self.not_empty("a broker that has just started"));
        }
        Ok(())
    }

    /// The folders whose objects decide in which state a broker finds the shards.
    fn state_folders(&self) -> Vec<String> {
        let mut folders = vec!["floors".to_owned()];
        for shard in self.point.manifests.keys() {
            folders.extend(["manifest", "wal", "compactions"].map(|folder| format!("shards/{shard}/{folder}")));
        }
        folders
    }

    async fn clear_earlier_attempt(&self) -> Result<(), StoreError> {
        let bucket = self.bucket;
        let mut folders = self.state_folders();
        // The files of shard 0 are no plain copies: each attempt changes the catalog in them.
        folders.push("shards/0/compacted".to_owned());
        for folder in folders {
            let objects = list(&*bucket.store, &bucket.path(&folder)).await?;
            delete_all(bucket, objects.into_keys()).await?;
        }
        Ok(())
    }

    /// Fails if a broker of the lost cluster has written here since [`Self::check`]. Its objects would take the place
    /// of the restored ones. Call this before the first manifest is written.
    pub(super) async fn check_no_broker_has_written(&self) -> Result<(), StoreError> {
        for folder in self.state_folders() {
            if has_folder(self.bucket, &folder).await? {
                let url = self.bucket.object_url(&folder);
                return Err(rejected(format_args!(
                    "a broker has written to {url} during the restore; stop all brokers that use this URL, and repeat \
                     the command"
                )));
            }
        }
        Ok(())
    }

    /// Fails if another restore has taken over, or has finished.
    pub(super) async fn check_own(&self) -> Result<(), StoreError> {
        if read_marker(self.bucket).await?.as_ref() != Some(&self.marker) {
            return Err(self.not_empty("another restore, or its brokers"));
        }
        Ok(())
    }

    /// Stores the outcome and deletes the marker, so that brokers can start.
    pub async fn finish(&self, outcome: &RestoreOutcome) -> Result<(), StoreError> {
        self.check_own().await?;

        // With the marker's nonce, brokers can tell this restore from an earlier one of the same point.
        let mut content = serde_json::json!(outcome);
        content["marker"] = self.marker.as_str().into();
        put(self.bucket, &self.bucket.path(OUTCOME_OBJECT), content.to_string()).await?;
        delete(self.bucket, &self.bucket.path(MARKER_OBJECT)).await
    }
}
