//! Restore points: a checkpoint of SlateDB in each shard, all of one instant, and a record that names them.
//!
//! | step | where |
//! | --- | --- |
//! | the writers of all shards are held at the same time, and each shard stores what it had until then | [`hold`] |
//! | the point's record is written last; checkpoints without one are removed | [`PointStore`], [`hold`] |
//! | a checkpoint keeps SlateDB's files, and the sweep keeps the data objects that it has rows of | [`pinned`] |
//! | these objects are copied to another bucket | [`copy`] |
//! | they get new manifests at another URL | [`restore`] |
//!
//! Invariant: the holds overlap, so a point is a state that a crash of all brokers could have left.

mod copy;
pub(super) mod hold;
pub(super) mod pinned;
mod restore;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use chrono::{DateTime, Datelike, Timelike};
use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::{Bucket, store_error_reason};
use lockgate_common::extensions::RestorePointStatus;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt};
use serde::{Deserialize, Serialize};

pub use self::hold::ShardHold;
pub use self::restore::Restore;
use super::check::snapshot::{get, list};
use super::integrity::{has_objects, read_manifest};
use super::{corrupt, rejected, unknown};

/// The folder of the points' records. It is below `private/`, because they have the CA's key.
const POINTS: &str = "private/points";
/// The folder with everything that belongs to a backup. No broker can be started on a backup, because none looks there.
const BACKUP: &str = "private/backup";
const PARALLEL_READS: usize = 16;
/// The files that a cluster has besides its shards and its description.
const TRUST_FILES: [&str; 5] =
    ["private/ca.pem", "public/ca.pem", "admin/admin.json", "admin/terraform.json", "admin/metrics.token"];

/// The record of a point. It has secrets, and so no `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub struct RestorePoint {
    pub id: String,
    pub created_ms: i64,
    pub expires_ms: i64,
    pub reason: String,
    pub cluster_id: String,
    /// Identifies the cluster among others whose objects can have the same names.
    pub origin: u32,
    /// The manifest of each shard's checkpoint.
    pub manifests: BTreeMap<u32, u64>,
    pub trust_files: BTreeMap<String, String>,
}

impl RestorePoint {
    /// The id of a point that is created at this time. Ids sort by time.
    pub fn id_at(time_ms: i64) -> String {
        let time = DateTime::from_timestamp_millis(time_ms).unwrap_or_default();
        let day = time.month() * 100 + time.day();
        let clock = time.hour() * 10_000 + time.minute() * 100 + time.second();
        format!("{}{day:04}-{clock:06}-{:03}", time.year(), time.timestamp_subsec_millis())
    }

    /// Computes a cluster's `origin`. `restored_ms` is the time when the cluster was restored, or 0.
    pub fn origin_of(bucket: &Bucket, cluster_id: &str, restored_ms: i64) -> u32 {
        crc32c::crc32c(format!("{} {cluster_id} {restored_ms}", bucket.object_url("")).as_bytes())
    }

    pub fn status(&self) -> RestorePointStatus {
        RestorePointStatus {
            id: self.id.clone(),
            created_ms: self.created_ms,
            expires_ms: Some(self.expires_ms),
            reason: self.reason.clone(),
            cluster_id: self.cluster_id.clone(),
            missing_shards: Vec::new(),
        }
    }
}

/// The points of a cluster, or those of a backup, which has copies of their objects.
#[derive(Clone)]
pub struct PointStore {
    bucket: Bucket,
    is_backup: bool,
}

impl PointStore {
    pub fn of_cluster(bucket: Bucket) -> Self {
        Self { bucket, is_backup: false }
    }

    /// Opens the points at a URL: those of a backup if there is one, and otherwise those of a cluster.
    pub async fn find(bucket: Bucket) -> Result<Self, StoreError> {
        Ok(Self { is_backup: has_objects(&bucket, &bucket.path(BACKUP)).await?, bucket })
    }

    pub fn is_backup(&self) -> bool {
        self.is_backup
    }

    fn folder(&self) -> Path {
        if self.is_backup { self.bucket.path(BACKUP).join("points") } else { self.bucket.path(POINTS) }
    }

    /// The folder that has the point's `shards/`.
    fn data(&self, point: &RestorePoint) -> Bucket {
        let copies = self.bucket.path(&format!("{BACKUP}/clusters/{:08x}", point.origin));
        Bucket { prefix: if self.is_backup { copies } else { self.bucket.prefix.clone() }, ..self.bucket.clone() }
    }

    /// The ids of all points, oldest first.
    pub async fn ids(&self) -> Result<Vec<String>, StoreError> {
        let listed = list(&*self.bucket.store, &self.folder()).await?;
        Ok(listed.keys().filter_map(|path| Some(path.filename()?.to_owned())).collect())
    }

    async fn get(&self, id: &str) -> Result<Option<RestorePoint>, StoreError> {
        let path = self.folder().join(id);
        let Some(json) = get(&self.bucket, &path).await? else { return Ok(None) };
        // The parser's message is dropped, because it could quote a secret.
        match serde_json::from_slice::<RestorePoint>(&json) {
            Ok(point) => Ok(Some(point)),
            Err(_) => Err(corrupt(format_args!("{path} is not a valid restore point; delete it"))),
        }
    }

    /// Reads the point with this id, or the newest one if there is no id.
    pub async fn read(&self, id: Option<&str>) -> Result<RestorePoint, StoreError> {
        let none = || rejected(format_args!("there is no restore point at {}", self.bucket.object_url("")));
        let id = match id {
            Some(id) => id.to_owned(),
            None => self.ids().await?.pop().ok_or_else(none)?,
        };
        self.get(&id).await?.ok_or_else(|| self.not_found(&id))
    }

    fn not_found(&self, id: &str) -> StoreError {
        let url = self.bucket.object_url("");
        rejected(format_args!("restore point {id:?} does not exist at {url}; see `lockgate backup list`"))
    }

    /// Reads all points, oldest first.
    async fn read_all(&self) -> Result<Vec<RestorePoint>, StoreError> {
        let reads = stream::iter(self.ids().await?).map(|id| async move { self.get(&id).await });
        let points: Vec<_> = reads.buffered(PARALLEL_READS).try_collect().await?;
        // A point that was deleted since the listing is left out.
        Ok(points.into_iter().flatten().collect())
    }

    /// The status of all points, oldest first. In a cluster, it names the shards that have lost the point's checkpoint
    /// together with their manifests.
    pub async fn statuses(&self) -> Result<Vec<RestorePointStatus>, StoreError> {
        let points = self.read_all().await?;
        let mut statuses: Vec<_> = points.iter().map(RestorePoint::status).collect();
        if self.is_backup {
            // The points of a backup do not expire.
            for status in &mut statuses {
                status.expires_ms = None;
            }
            return Ok(statuses);
        }
        let last_shard = points.iter().filter_map(|point| point.manifests.keys().max()).max().copied();
        let Some(last_shard) = last_shard else { return Ok(statuses) };
        for shard in 0..=last_shard {
            let stored = match read_manifest(&self.bucket, shard).await {
                // No garbage is collected in a shard that cannot be opened, and its points are needed most then.
                Ok(None) | Err(StoreError::Corrupt(_)) => continue,
                Ok(Some(manifest)) => {
                    Vec::from_iter(manifest.checkpoints().iter().map(|checkpoint| checkpoint.manifest_id))
                }
                Err(error) => return Err(error),
            };
            for (point, status) in points.iter().zip(&mut statuses) {
                if point.manifests.get(&shard).is_some_and(|id| !stored.contains(id)) {
                    status.missing_shards.push(shard);
                }
            }
        }
        Ok(statuses)
    }

    pub async fn write(&self, point: &RestorePoint) -> Result<(), StoreError> {
        put(&self.bucket, &self.folder().join(point.id.as_str()), serde_json::json!(point).to_string()).await
    }

    /// Deletes the record. In a cluster, the owners of the shards then free the objects.
    pub async fn delete(&self, id: &str) -> Result<(), StoreError> {
        let path = self.folder().join(id);
        if get(&self.bucket, &path).await?.is_none() {
            return Err(self.not_found(id));
        }
        delete(&self.bucket, &path).await
    }

    /// Reads the trust files as the cluster has them now.
    pub async fn trust_files(&self) -> Result<BTreeMap<String, String>, StoreError> {
        let mut files = BTreeMap::new();
        for name in TRUST_FILES {
            if let Some(content) = get(&self.bucket, &self.bucket.path(name)).await? {
                files.insert(name.to_owned(), String::from_utf8_lossy(&content).into_owned());
            }
        }
        Ok(files)
    }
}

async fn put(bucket: &Bucket, path: &Path, content: impl Into<object_store::PutPayload>) -> Result<(), StoreError> {
    bucket.store.put(path, content.into()).await.map(drop).map_err(|error| failed("writing", path, &error))
}

async fn delete(bucket: &Bucket, path: &Path) -> Result<(), StoreError> {
    match bucket.store.delete(path).await {
        Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
        Err(error) => Err(failed("deleting", path, &error)),
    }
}

/// Converts an error of the bucket. Errors that may be temporary become `Unknown`, which is the only kind that is retried.
fn failed(action: &str, path: &Path, error: &Error) -> StoreError {
    let text = format!("{action} {path} failed: {}", store_error_reason(error));
    match error {
        Error::NotFound { .. } | Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => rejected(text),
        _ => unknown(text),
    }
}
