//! Backups: copies of restore points in another bucket. The points of a cluster share their objects there, too.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use lockgate_bucket::Bucket;
use lockgate_common::extensions::CopiedObjects;
use lockgate_log::store::StoreError;
use object_store::ObjectStoreExt;
use object_store::buffered::BufWriter;
use object_store::path::Path;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use uuid::Uuid;

use super::pinned::PinnedShard;
use super::{BACKUP, PointStore, RestorePoint, delete, failed, put};
use crate::check::retry;
use crate::check::snapshot::list;
use crate::integrity::has_objects;
use crate::shard::shard_path;
use crate::{rejected, unknown};

/// Objects that are copied at the same time. Each copy holds up to three parts of 10 MiB in memory.
const PARALLEL_COPIES: usize = 8;
const PARALLEL_DELETIONS: usize = 32;
/// A running command writes its lock at this interval, and the lock of a killed one counts for five times as long.
const LOCK_INTERVAL: Duration = Duration::from_secs(60);

impl PointStore {
    /// Opens the destination of a backup. Fails if a cluster has the URL.
    pub async fn for_backup(bucket: Bucket) -> Result<Self, StoreError> {
        if has_objects(&bucket, &bucket.path("shards")).await? {
            return Err(rejected(format_args!("{} has a cluster; a backup needs its own URL", bucket.object_url(""))));
        }
        Ok(Self { bucket, is_backup: true })
    }

    /// Copies the objects that this backup lacks, and then the point's record.
    pub async fn copy_from(
        &self,
        from: &Self,
        point: &RestorePoint,
        copied: &watch::Sender<CopiedObjects>,
    ) -> Result<(), StoreError> {
        let source = from.data(point);
        let target = self.data(point);
        let copying = async {
            for (&number, &manifest) in &point.manifests {
                let mut shard = retry(|| PinnedShard::read(&source, number, manifest)).await?;
                shard.check_complete()?;
                // A backup also needs the point's manifest. A restore does not copy it, but writes a new one.
                let path = shard.manifest_path();
                let head = source.store.head(&path).await.map_err(|error| failed("reading", &path, &error))?;
                shard.objects.insert(path, head.size);
                copy_objects(&shard, &target, copied).await?;
                // The copy is read as a restore would read it.
                let copy = retry(|| PinnedShard::read(&target, number, manifest)).await?;
                copy.check_complete()?;
            }
            // The record comes last, so that the backup lists only complete points.
            self.write(point).await
        };
        self.with_lock("copy", "delete", copying).await
    }

    /// Deletes points of a backup, and then the objects that none of the others needs. Returns the number of these objects.
    pub async fn delete_copies(&self, ids: &[String]) -> Result<usize, StoreError> {
        let deleting = async {
            for id in ids {
                self.delete(id).await?;
            }
            let stored = list(&*self.bucket.store, &self.bucket.path(BACKUP).join("clusters")).await?;
            let mut unused = BTreeSet::from_iter(stored.into_keys());
            for point in self.read_all().await? {
                let data = self.data(&point);
                for (&number, &manifest) in &point.manifests {
                    let shard = retry(|| PinnedShard::read(&data, number, manifest)).await?;
                    for path in shard.objects.keys() {
                        unused.remove(path);
                    }
                    unused.remove(&shard.manifest_path());
                }
            }
            let count = unused.len();
            let deletions = stream::iter(unused).map(|path| async move { delete(&self.bucket, &path).await });
            deletions.buffer_unordered(PARALLEL_DELETIONS).try_collect::<()>().await.map(|()| count)
        };
        self.with_lock("delete", "copy", deleting).await
    }

    /// Runs `work` under the lock `own`, unless a command holds the lock `other`: a deletion would remove objects that a
    /// running copy counts on. Each command writes its lock before it looks for the other's.
    async fn with_lock<T>(
        &self,
        own: &str,
        other: &str,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let folder = self.bucket.path(BACKUP).join("locks");
        let lock = folder.clone().join(format!("{own}-{}", Uuid::new_v4()));
        let locked = async {
            put(&self.bucket, &lock, "").await?;
            let locks = list(&*self.bucket.store, &folder).await?;
            // Ages are measured by the bucket's clock: the own lock was written just now.
            let now = locks.get(&lock).ok_or_else(|| unknown(format_args!("{lock} is not listed")))?.last_modified;
            for (path, meta) in &locks {
                if (now - meta.last_modified).to_std().is_ok_and(|age| age > 5 * LOCK_INTERVAL) {
                    delete(&self.bucket, path).await?;
                } else if path.filename().is_some_and(|name| name.starts_with(other)) {
                    return Err(rejected(format_args!(
                        "`lockgate backup {other}` is using this backup; try again when it has ended, or 5 minutes after it was killed"
                    )));
                }
            }
            let renewing = async {
                loop {
                    tokio::time::sleep(LOCK_INTERVAL).await;
                    retry(|| put(&self.bucket, &lock, "")).await?;
                }
            };
            // The renewal ends only with an error, which cancels the work.
            tokio::select! {
                result = work => result,
                result = renewing => result,
            }
        };
        let result = locked.await;
        // If the deletion fails, the lock expires.
        _ = delete(&self.bucket, &lock).await;
        result
    }
}

/// Copies those objects of a shard that the target's folder of this shard lacks.
pub(super) async fn copy_objects(
    shard: &PinnedShard,
    target: &Bucket,
    copied: &watch::Sender<CopiedObjects>,
) -> Result<(), StoreError> {
    let source = &shard.snapshot;
    let folder = shard_path(target, shard.snapshot.number);
    let present = retry(|| list(&*target.store, &folder)).await?;
    let mut missing = Vec::new();
    for (path, &size) in &shard.objects {
        // The object keeps its path relative to the shard's folder.
        let to = path.prefix_match(&source.path).into_iter().flatten().fold(folder.clone(), Path::join);
        match present.get(&to) {
            None => missing.push((path, to, size)),
            Some(meta) if meta.size == size => copied.send_modify(|copied| copied.skipped += 1),
            Some(_) => return Err(rejected(format_args!("{to} differs from {path}; use a new URL"))),
        }
    }
    let mut copies = Vec::new();
    for (from, to, size) in missing {
        copies.push(async move {
            retry(|| copy_object(&source.bucket, from, target, &to)).await?;
            copied.send_modify(|copied| {
                copied.objects += 1;
                copied.bytes += size;
            });
            Ok(())
        });
    }
    stream::iter(copies).buffer_unordered(PARALLEL_COPIES).try_collect().await
}

/// Copies an object and reads the copy again. It is deleted unless it is known to be equal, because later runs trust it.
async fn copy_object(source: &Bucket, from: &Path, target: &Bucket, to: &Path) -> Result<(), StoreError> {
    let mut writer = BufWriter::new(target.store.clone(), to.clone()).with_max_concurrency(2);
    let copying = async {
        let mut pieces = read(source, from).await?;
        let mut crc = 0;
        while let Some(piece) = pieces.try_next().await? {
            crc = crc32c::crc32c_append(crc, &piece);
            writer.put(piece).await.map_err(|error| failed("writing", to, &error))?;
        }
        Ok(crc)
    };
    let crc = match copying.await {
        Ok(crc) => crc,
        Err(error) => {
            _ = writer.abort().await;
            return Err(error);
        }
    };
    let checking = async {
        writer.shutdown().await.map_err(|error| unknown(format_args!("writing {to} failed: {error}")))?;
        let add = |crc, piece: bytes::Bytes| std::future::ready(Ok(crc32c::crc32c_append(crc, &piece)));
        let is_equal = read(target, to).await?.try_fold(0, add).await? == crc;
        if is_equal { Ok(()) } else { Err(unknown(format_args!("{to} differs from what was written"))) }
    };
    let checked = checking.await;
    if checked.is_err() {
        _ = delete(target, to).await;
    }
    checked
}

async fn read<'a>(
    bucket: &Bucket,
    path: &'a Path,
) -> Result<stream::BoxStream<'a, Result<bytes::Bytes, StoreError>>, StoreError> {
    let failed = move |error| failed("reading", path, &error);
    Ok(bucket.store.get(path).await.map_err(failed)?.into_stream().map_err(failed).boxed())
}
