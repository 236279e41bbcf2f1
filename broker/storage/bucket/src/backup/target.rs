//! Keeps a restore and brokers from writing at the same URL at the same time.
//!
//! A restore writes an object, its *marker*, and deletes it when it has finished. Brokers do not start while the marker
//! exists. After writing the marker, the restore looks for the CA's key: if that exists, a broker has started first,
//! and the restore gives up.
//!
//! [`check_no_restore`] is the brokers' side. [`RestoreTarget`] is the restore's side: `check`, `begin`, and
//! `finish`.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use lockgate_bucket::Bucket;
use lockgate_extensions::{DamageReport, RestorePointStatus};
use lockgate_log::store::StoreError;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{BACKUP_FOLDER, CA_KEY, POINTS_FOLDER, RestorePoint, delete, delete_all, put};
use crate::integrity::has_objects;
use crate::object_reads::{get, list};
use crate::rejected;

/// The object that names the point while a restore runs, so that the same command can continue it.
const MARKER_OBJECT: &str = "shards/0/restoring";
pub(super) const OUTCOME_OBJECT: &str = "private/restored.json";
/// The folder that has objects once brokers have served the cluster.
const CONTROLLERS_FOLDER: &str = "controller";
/// The result of a finished restore. It is stored, so that repeating the command reports the same result.
#[derive(Serialize, Deserialize)]
pub struct RestoreOutcome {
    pub point: RestorePointStatus,
    pub check: DamageReport,
    pub disable_retention: bool,
}

pub(super) async fn has_object(bucket: &Bucket, name: &str) -> Result<bool, StoreError> {
    Ok(get(bucket, &bucket.path(name)).await?.is_some())
}

pub(super) async fn has_folder(bucket: &Bucket, name: &str) -> Result<bool, StoreError> {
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
