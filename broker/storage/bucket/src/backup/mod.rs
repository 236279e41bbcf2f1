//! Restore points and backups.
//!
//! A restore point (*point* for short) is a checkpoint of SlateDB in each shard, all of one instant, and a *record*: a
//! JSON object that names those checkpoints. A *backup* is another bucket with copies of points.
//!
//! | step | where |
//! | --- | --- |
//! | the writers of all shards are paused at the same time, and each shard stores a checkpoint | [`hold`] |
//! | the point's record is written last; checkpoints without one are removed | [`PointStore`], [`hold`] |
//! | the files of a checkpoint, and the data objects that they point to, are kept from deletion | [`pinned`] |
//! | listings show which of these objects a bucket has | [`inventory`], [`verify`] |
//! | objects that a target lacks are copied and verified | [`plan`], [`transfer`], [`window`], [`checksums`] |
//! | a copy to a backup ends by writing the point's record there | [`copy`], [`lock`] |
//! | a restore to a new cluster ends by writing new manifests | [`restore`], [`target`] |
//! | a restore need not read objects for which the store reports a known checksum | [`store_checksums`] |
//! | single partitions can be read from a point without a restore | [`reader`] |
//!
//! Invariant: there is an instant at which all writers are paused, so a point is a state that a crash of all brokers
//! could have left.

mod checksums;
mod copy;
pub(super) mod hold;
mod inventory;
mod lock;
pub(super) mod pinned;
mod plan;
mod point;
mod reader;
mod restore;
mod start;
mod store_checksums;
mod target;
#[cfg(any(test, feature = "testing"))]
pub(super) mod testing;
#[cfg(test)]
mod tests;
mod transfer;
mod verify;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use lockgate_bucket::{Bucket, store_error_reason};
use lockgate_common::display::shell_quoted;
use lockgate_extensions::RestorePointStatus;
use lockgate_log::store::StoreError;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt};

pub use self::hold::ShardHold;
use self::pinned::PointCheckpoint;
pub use self::point::RestorePoint;
pub use self::reader::{PartitionReader, PointPartition, PointReader};
pub use self::restore::{PartitionEnd, Restore};
pub use self::start::{check_start, has_lost_catalog, is_emptied};
pub use self::target::{RestoreOutcome, RestoreTarget, check_no_restore, last_restore};
pub use self::transfer::Transfers;
use super::check::snapshot::Snapshot;
use super::integrity::{has_objects, read_manifest};
use super::{corrupt, rejected, unknown};
use crate::object_reads::{get, list};

/// This folder is below `private/`, because a record contains the CA's key.
const POINTS_FOLDER: &str = "private/points";
const BACKUP_FOLDER: &str = "private/backup";
const PARALLEL_READS: usize = 16;
/// Shards that are listed at the same time.
const PARALLEL_SHARDS: usize = 4;
/// The private key of the cluster's CA. No broker starts without it.
pub const CA_KEY: &str = "private/ca.pem";
/// The object in a cluster's bucket that describes the last point that was copied to a backup.
const LAST_COPY: &str = "admin/last-copy.json";
/// The *trust files*: a cluster's CA and credentials. A point's record has copies of them.
const TRUST_FILES: [&str; 5] =
    [CA_KEY, "public/ca.pem", "admin/admin.json", "admin/terraform.json", "admin/metrics.token"];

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
        Ok(Self { is_backup: has_objects(&bucket, &bucket.path(BACKUP_FOLDER)).await?, bucket })
    }

    pub fn is_backup(&self) -> bool {
        self.is_backup
    }

    /// The URL, quoted for a shell, for messages that suggest a command.
    pub fn quoted_url(&self) -> String {
        shell_quoted(&self.bucket.url)
    }

    /// The command that deletes a point here.
    pub fn delete_command(&self, id: &str) -> String {
        let flag = if self.is_backup { "--from" } else { "--cluster" };
        format!("lockgate backup delete {} {flag} {}", shell_quoted(id), self.quoted_url())
    }

    /// Fails if the shard's manifest is not the point's. A shard that was lost and created again reuses manifest ids,
    /// so the id in an old record can name an unrelated manifest.
    fn check_manifest(&self, point: &RestorePoint, shard: &Snapshot) -> Result<(), StoreError> {
        let Some(manifest) = &shard.manifest else { return Ok(()) };
        if self.is_backup || PointCheckpoint::all(manifest).iter().any(|checkpoint| checkpoint.point_id == point.id) {
            return Ok(());
        }

        Err(corrupt(format_args!(
            "the restore point {} is lost at {}: shard {} has begun again since. Use a backup of it, or a later point",
            point.id,
            self.bucket.object_url(""),
            shard.number
        )))
    }

    /// The folder with the points' records.
    fn folder(&self) -> Path {
        if self.is_backup { self.bucket.path(BACKUP_FOLDER).join("points") } else { self.bucket.path(POINTS_FOLDER) }
    }

    /// This bucket, with its prefix set to the folder that contains the point's `shards/`.
    fn origin_bucket(&self, point: &RestorePoint) -> Bucket {
        let prefix = if self.is_backup {
            self.bucket.path(&format!("{BACKUP_FOLDER}/clusters/{:08x}", point.origin))
        } else {
            self.bucket.prefix.clone()
        };
        Bucket { prefix, ..self.bucket.clone() }
    }

    /// The ids of all points, oldest first.
    pub async fn ids(&self) -> Result<Vec<String>, StoreError> {
        let records = list(&*self.bucket.store, &self.folder()).await?;
        Ok(records.keys().filter_map(Path::filename).map(str::to_owned).collect())
    }

    async fn get(&self, id: &str) -> Result<Option<RestorePoint>, StoreError> {
        let path = self.folder().join(id);
        let Some(json) = get(&self.bucket, &path).await? else { return Ok(None) };
        match RestorePoint::parse(&json) {
            Some(point) => Ok(Some(point)),
            None => Err(corrupt(format_args!(
                "{path} is not a valid restore point; delete it with `{}`",
                self.delete_command(id)
            ))),
        }
    }

    /// Reads the point with this id, or the newest one if there is no id.
    pub async fn read(&self, id: Option<&str>) -> Result<RestorePoint, StoreError> {
        let id = match id {
            Some(id) => id.to_owned(),
            None => self.newest_id().await?,
        };
        self.get(&id).await?.ok_or_else(|| self.not_found(&id))
    }

    async fn newest_id(&self) -> Result<String, StoreError> {
        match self.ids().await?.pop() {
            Some(id) => Ok(id),
            None => Err(rejected(format_args!(
                "there is no restore point at {}; check the URL, or see `lockgate backup create`",
                self.bucket.object_url("")
            ))),
        }
    }

    fn not_found(&self, id: &str) -> StoreError {
        let url = self.bucket.object_url("");
        let from = self.quoted_url();
        rejected(format_args!("restore point {id:?} does not exist at {url}; see `lockgate backup list --from {from}`"))
    }

    /// Reads the point with this id, or else the newest. If a backup has several origins, the newest may be that of an
    /// empty cluster that took the place of the lost one, so the user has to choose.
    pub async fn choose(&self, id: Option<&str>) -> Result<RestorePoint, StoreError> {
        if id.is_none() && self.is_backup {
            self.check_single_origin().await?;
        }
        self.read(id).await
    }

    /// Fails if the points are of several origins. The error names the newest point of each.
    async fn check_single_origin(&self) -> Result<(), StoreError> {
        let mut newest_by_origin = BTreeMap::new();
        // The points come oldest first, so a newer one replaces an older one.
        for point in self.read_valid().await? {
            let line = format!("\n  {} (origin {:08x}, cluster {})", point.id, point.origin, point.cluster_id);
            newest_by_origin.insert(point.origin, line);
        }

        if newest_by_origin.len() > 1 {
            return Err(rejected(format_args!(
                "the backup has points of several origins, so name one; --dry-run shows what it has. The newest of each:{}",
                String::from_iter(newest_by_origin.into_values())
            )));
        }
        Ok(())
    }

    /// Returns the result of reading each point, oldest first. Fails as a whole only if the listing fails.
    async fn read_each(&self) -> Result<Vec<Result<RestorePoint, StoreError>>, StoreError> {
        let reads = stream::iter(self.ids().await?).map(|id| async move { self.get(&id).await });
        let results: Vec<_> = reads.buffered(PARALLEL_READS).collect().await;
        // A point that was deleted since the listing is `Ok(None)`, and is left out.
        Ok(results.into_iter().filter_map(Result::transpose).collect())
    }

    async fn read_all(&self) -> Result<Vec<RestorePoint>, StoreError> {
        self.read_each().await?.into_iter().collect()
    }

    /// Reads the points whose records are not corrupt, oldest first.
    pub async fn read_valid(&self) -> Result<Vec<RestorePoint>, StoreError> {
        self.read_each().await?.into_iter().filter(|read| !matches!(read, Err(StoreError::Corrupt(_)))).collect()
    }

    pub fn status(&self, point: &RestorePoint) -> RestorePointStatus {
        // The points of a backup do not expire.
        RestorePointStatus { expires_ms: (!self.is_backup).then_some(point.expires_ms), ..point.status() }
    }

    /// The status of all points, oldest first. In a cluster, a status lists a shard as missing if the shard's current
    /// manifest no longer has the point's checkpoint.
    pub async fn statuses(&self) -> Result<Vec<RestorePointStatus>, StoreError> {
        self.statuses_of(&self.read_all().await?).await
    }

    async fn statuses_of(&self, points: &[RestorePoint]) -> Result<Vec<RestorePointStatus>, StoreError> {
        let mut statuses: Vec<_> = points.iter().map(|point| self.status(point)).collect();
        if self.is_backup {
            return Ok(statuses);
        }

        let last_shard = points.iter().filter_map(|point| point.manifests.keys().max()).max().copied();
        let Some(last_shard) = last_shard else { return Ok(statuses) };
        for shard in 0..=last_shard {
            let checkpoint_manifests = match read_manifest(&self.bucket, shard).await {
                // A shard that cannot be opened collects no garbage, so its points are not reported as lost.
                Ok(None) | Err(StoreError::Corrupt(_)) => continue,
                Ok(Some(manifest)) => {
                    Vec::from_iter(manifest.checkpoints().iter().map(|checkpoint| checkpoint.manifest_id))
                }
                Err(error) => return Err(error),
            };

            for (point, status) in points.iter().zip(&mut statuses) {
                if point.manifests.get(&shard).is_some_and(|id| !checkpoint_manifests.contains(id)) {
                    status.missing_shards.push(shard);
                }
            }
        }
        Ok(statuses)
    }

    pub async fn write(&self, point: &RestorePoint) -> Result<(), StoreError> {
        let mut json = serde_json::json!(point);
        json["checksum"] = point.checksum().into();
        put(&self.bucket, &self.folder().join(point.id.as_str()), json.to_string()).await
    }

    /// Deletes the record. In a cluster, the brokers then free the objects.
    pub async fn delete(&self, id: &str) -> Result<(), StoreError> {
        let path = self.folder().join(id);
        if get(&self.bucket, &path).await?.is_none() {
            if self.is_backup {
                return Err(self.not_found(id));
            }
            // This message suggests no `--from URL`, because a broker's client may have no rights on the bucket.
            return Err(rejected(format_args!("restore point {id:?} does not exist; see `lockgate backup list`")));
        }
        delete(&self.bucket, &path).await
    }

    /// Tells the cluster that a backup has this point.
    pub async fn write_last_copy(&self, point: &RestorePointStatus) -> Result<(), StoreError> {
        put(&self.bucket, &self.bucket.path(LAST_COPY), serde_json::json!(point).to_string()).await
    }

    pub async fn read_last_copy(&self) -> Result<Option<RestorePointStatus>, StoreError> {
        let json = get(&self.bucket, &self.bucket.path(LAST_COPY)).await?;
        Ok(json.and_then(|json| serde_json::from_slice(&json).ok()))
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

fn memory_bucket() -> Bucket {
    Bucket { store: Arc::new(InMemory::new()), prefix: Path::default(), url: "memory://".to_owned(), local: false }
}

async fn put(bucket: &Bucket, path: &Path, content: impl Into<object_store::PutPayload>) -> Result<(), StoreError> {
    bucket.store.put(path, content.into()).await.map_err(|error| failed("writing", path, &error))?;
    Ok(())
}

async fn delete(bucket: &Bucket, path: &Path) -> Result<(), StoreError> {
    match bucket.store.delete(path).await {
        Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
        Err(error) => Err(failed("deleting", path, &error)),
    }
}

/// Deletes objects, with few requests where the store allows that.
async fn delete_all(bucket: &Bucket, paths: impl Iterator<Item = Path> + Send + 'static) -> Result<(), StoreError> {
    let mut deletions = bucket.store.delete_stream(stream::iter(paths.map(Ok)).boxed());
    while let Some(deleted) = deletions.next().await {
        match deleted {
            Ok(_) | Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(failed("deleting below", &bucket.prefix, &error)),
        }
    }
    Ok(())
}

/// Converts an error of the bucket. Errors that may be temporary become `Unknown`, which is the only kind that is
/// retried.
fn failed(action: &str, path: &Path, error: &Error) -> StoreError {
    let text = format!("{action} {path} failed: {}", store_error_reason(error));
    match error {
        Error::NotFound { .. } | Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => rejected(text),
        _ => unknown(text),
    }
}
