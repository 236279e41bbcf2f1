//! Locks that keep copies to a backup and deletions in it from running at the same time. A copy relies on the objects that the
//! backup already has.
//!
//! A lock is an object whose name starts with its kind, `copy` or `delete`. Each command writes its own lock before it looks for
//! locks of the other kind. Each renewal writes a new object, since an immutable bucket refuses to replace one.

use std::time::Duration;

use lockgate_bucket::Bucket;
use lockgate_common::extensions::TransferProgress;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{BACKUP, delete, delete_all, put};
use crate::check::retry;
use crate::check::snapshot::list;
use crate::{rejected, unknown};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);
/// The age at which a lock expires. A holder that cannot renew its lock stops working well before that.
const LIFETIME: Duration = Duration::from_secs(90);
/// The age at which an empty lock expires. Release 0.3 writes empty locks, and renews them only once a minute.
const EMPTY_LOCK_LIFETIME: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Fails unless a command could write its lock. No command waits for the lock that this writes.
pub(super) async fn check_writable(bucket: &Bucket) -> Result<(), StoreError> {
    let path = bucket.path(BACKUP).join("locks").join(format!("check-{}", Uuid::new_v4()));
    put(bucket, &path, "check".to_owned()).await?;
    // An immutable bucket keeps it.
    _ = delete(bucket, &path).await;
    Ok(())
}

/// The locks of one command.
pub(super) struct Locks<'a> {
    bucket: &'a Bucket,
    folder: Path,
    holder: String,
    progress: &'a watch::Sender<TransferProgress>,
}

impl<'a> Locks<'a> {
    pub(super) fn new(bucket: &'a Bucket, progress: &'a watch::Sender<TransferProgress>) -> Self {
        Self { bucket, folder: bucket.path(BACKUP).join("locks"), holder: Uuid::new_v4().to_string(), progress }
    }

    /// Runs `work` under the lock `own`, unless a running command holds the lock `other`.
    pub(super) async fn hold<T>(
        &self,
        own: &str,
        other: &str,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let mut number = 0;
        put(self.bucket, &self.path(own, number), own.to_owned()).await?;

        let renewing = async {
            loop {
                sleep(RENEWAL_INTERVAL).await;
                number += 1;
                self.renew(own, number).await?;
            }
        };
        let locked = async {
            self.wait_for(other).await?;
            work.await
        };
        // The renewal ends only with an error, which cancels the work.
        let result = tokio::select! {
            result = locked => result,
            result = renewing => result,
        };

        // If the deletion fails, the lock expires.
        _ = delete(self.bucket, &self.path(own, number)).await;
        result
    }

    /// The path of the lock `own` after `number` renewals.
    fn path(&self, own: &str, number: u32) -> Path {
        self.folder.clone().join(format!("{own}-{}-{number:08}", self.holder))
    }

    /// Writes the lock with this number, and tries to delete the one before it.
    async fn renew(&self, own: &str, number: u32) -> Result<(), StoreError> {
        let next = self.path(own, number);
        let renewal = async {
            retry(|| put(self.bucket, &next, own.to_owned())).await?;
            _ = timeout(RENEWAL_INTERVAL, delete(self.bucket, &self.path(own, number - 1))).await;
            Ok(())
        };
        timeout(LIFETIME / 2, renewal).await.map_err(|_| unknown(format_args!("writing {next} timed out")))?
    }

    /// Waits until all locks of the kind `other` have expired, as those of killed commands do. Fails if one is added or renewed,
    /// which shows that its command is running.
    async fn wait_for(&self, other: &str) -> Result<(), StoreError> {
        let is_own = |path: &Path| path.as_ref().contains(&self.holder);
        let initial_locks = list(&*self.bucket.store, &self.folder).await?;
        let began = Instant::now();
        // Ages are measured by the bucket's clock: the own lock was written just now.
        let own_times = initial_locks.values().filter(|lock| is_own(&lock.location)).map(|lock| lock.last_modified);
        let bucket_time_at_start =
            own_times.max().ok_or_else(|| unknown(format_args!("{} lacks the new lock", self.folder)))?;

        let mut locks = initial_locks.clone();
        loop {
            let mut expired = Vec::new();
            let mut waits = false;
            for (path, lock) in locks.into_iter().filter(|(path, _)| !is_own(path)) {
                let is_other = path.filename().is_some_and(|name| name.starts_with(other));
                let is_new = initial_locks.get(&path) != Some(&lock);
                if is_other && is_new {
                    return Err(rejected(format_args!(
                        "`lockgate backup {other}` is using this backup; try again when it has ended"
                    )));
                }

                let age_at_start = (bucket_time_at_start - lock.last_modified).to_std().unwrap_or_default();
                let age = age_at_start + began.elapsed();
                let lifetime = if lock.size == 0 { EMPTY_LOCK_LIFETIME } else { LIFETIME };
                if !is_new && age > lifetime {
                    expired.push(path);
                } else if is_other {
                    waits = true;
                }
            }

            self.progress.send_modify(|progress| progress.waits_for_lock = waits);
            if !waits {
                _ = delete_all(self.bucket, expired.into_iter()).await;
                return Ok(());
            }

            sleep(POLL_INTERVAL).await;
            locks = list(&*self.bucket.store, &self.folder).await?;
        }
    }
}
