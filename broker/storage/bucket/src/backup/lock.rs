//! Locks that keep copies to a backup and deletions in it from running at the same time. A copy relies on the objects
//! that the backup already has.
//!
//! A lock is an object whose name starts with its kind, `copy` or `delete`. Each command writes its own lock before it
//! looks for locks of the other kind. Each renewal writes a new object, since an immutable bucket refuses to replace
//! one.
//!
//! For example, a deletion finds a copy's lock that is 10 s old, and waits. If the copy is running, it renews the lock about 5 s
//! later, and the deletion fails. If the copy was killed, its lock expires 80 s later, and the deletion proceeds.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use lockgate_bucket::Bucket;
use lockgate_extensions::TransferProgress;
use lockgate_log::store::StoreError;
use object_store::ObjectMeta;
use object_store::path::Path;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{BACKUP_FOLDER, delete, delete_all, put};
use crate::check::retry;
use crate::object_reads::list;
use crate::{rejected, unknown};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);
/// A command that cannot renew its lock stops working well before it expires.
const LOCK_LIFETIME: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub(super) enum LockKind {
    Copy,
    Delete,
}

impl LockKind {
    /// The start of the lock object's name, which is also the name of the command.
    fn name(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Delete => "delete",
        }
    }

    /// The kind that must not be held at the same time as this one.
    fn conflicting(self) -> Self {
        match self {
            Self::Copy => Self::Delete,
            Self::Delete => Self::Copy,
        }
    }
}

/// Fails unless a command could write its lock. No command waits for the lock that this writes.
pub(super) async fn check_writable(bucket: &Bucket) -> Result<(), StoreError> {
    let path = bucket.path(BACKUP_FOLDER).join("locks").join(format!("check-{}", Uuid::new_v4()));
    put(bucket, &path, "check".to_owned()).await?;
    // The error is ignored, because an immutable bucket refuses deletions but can still hold a backup.
    _ = delete(bucket, &path).await;
    Ok(())
}

/// What a waiting command knows about another command's lock.
enum LockState {
    /// The lock was written or renewed during the wait, so its command is running.
    Active,
    /// The lock is unchanged, but too young to tell whether its command is running.
    Undecided,
    Expired,
}

/// What a waiting command concludes from one listing of the locks.
enum Verdict {
    /// A running command holds a conflicting lock.
    Conflict,
    /// A conflicting lock is undecided.
    Wait,
    Proceed {
        expired_locks: Vec<Path>,
    },
}

/// The locks and the time at the start of a wait.
struct WaitStart {
    locks: BTreeMap<Path, ObjectMeta>,
    at: Instant,
    /// The same moment by the bucket's clock, from which the locks have their timestamps.
    bucket_time: DateTime<Utc>,
}

impl WaitStart {
    /// `listed_at` is the start of the listing that has the lock. A renewal after that may be missing from a long listing.
    fn state_of(&self, path: &Path, lock: &ObjectMeta, listed_at: Instant) -> LockState {
        let is_unchanged = self.locks.get(path) == Some(lock);
        if !is_unchanged {
            return LockState::Active;
        }

        let age_at_start = (self.bucket_time - lock.last_modified).to_std().unwrap_or_default();
        let age = age_at_start + listed_at.duration_since(self.at);
        if age > LOCK_LIFETIME { LockState::Expired } else { LockState::Undecided }
    }
}

/// The locks of one command.
pub(super) struct Locks<'a> {
    bucket: &'a Bucket,
    folder: Path,
    /// It is random, and part of the names of the command's locks.
    command_id: String,
    progress: &'a watch::Sender<TransferProgress>,
}

impl<'a> Locks<'a> {
    pub(super) fn new(bucket: &'a Bucket, progress: &'a watch::Sender<TransferProgress>) -> Self {
        Self {
            bucket,
            folder: bucket.path(BACKUP_FOLDER).join("locks"),
            command_id: Uuid::new_v4().to_string(),
            progress,
        }
    }

    /// Runs `work` under a lock of this kind. Fails if a running command holds a lock of the conflicting kind.
    pub(super) async fn hold<T>(
        &self,
        kind: LockKind,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        // The count is part of the lock's name. It is kept here, because the deletion needs it after `keep_renewing` is cancelled.
        let mut renewals = 0;
        put(self.bucket, &self.path(kind, renewals), kind.name().to_owned()).await?;

        let working = async {
            self.wait_for(kind.conflicting()).await?;
            work.await
        };
        let result = tokio::select! {
            result = working => result,
            error = self.keep_renewing(kind, &mut renewals) => Err(error),
        };

        // If the deletion fails, the lock expires.
        _ = delete(self.bucket, &self.path(kind, renewals)).await;
        result
    }

    /// Renews the lock at intervals, and counts the renewals. Returns only when a renewal fails.
    async fn keep_renewing(&self, kind: LockKind, renewals: &mut u32) -> StoreError {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            *renewals += 1;
            if let Err(error) = self.renew(kind, *renewals).await {
                return error;
            }
        }
    }

    fn is_own(&self, lock_path: &Path) -> bool {
        lock_path.as_ref().contains(&self.command_id)
    }

    /// The path of this command's lock after that many renewals.
    fn path(&self, kind: LockKind, renewals: u32) -> Path {
        self.folder.clone().join(format!("{}-{}-{renewals:08}", kind.name(), self.command_id))
    }

    /// Writes the next lock object, and tries to delete the previous one. Gives up after half of [`LOCK_LIFETIME`], so that
    /// the work stops before other commands consider the lock expired.
    async fn renew(&self, kind: LockKind, renewals: u32) -> Result<(), StoreError> {
        let next = self.path(kind, renewals);
        let renewal = async {
            retry(|| put(self.bucket, &next, kind.name().to_owned())).await?;
            let previous = self.path(kind, renewals - 1);
            _ = timeout(RENEWAL_INTERVAL, delete(self.bucket, &previous)).await;
            Ok(())
        };
        timeout(LOCK_LIFETIME / 2, renewal).await.map_err(|_| unknown(format_args!("writing {next} timed out")))?
    }

    async fn begin_wait(&self) -> Result<WaitStart, StoreError> {
        let locks = list(&*self.bucket.store, &self.folder).await?;
        let at = Instant::now();

        // This command's lock was written just now, so its timestamp is the bucket's time.
        let own_times = locks.values().filter(|lock| self.is_own(&lock.location)).map(|lock| lock.last_modified);
        let bucket_time = own_times.max().ok_or_else(|| unknown(format_args!("{} lacks the new lock", self.folder)))?;
        Ok(WaitStart { locks, at, bucket_time })
    }

    /// Waits until all locks of `conflicting_kind` have expired, as those of killed commands do, and then deletes the
    /// expired locks of all kinds. Fails if a conflicting lock is added or renewed, because its command is running.
    async fn wait_for(&self, conflicting_kind: LockKind) -> Result<(), StoreError> {
        let other_command = conflicting_kind.name();
        let start = self.begin_wait().await?;

        let mut locks = start.locks.clone();
        let mut listed_at = start.at;
        loop {
            match self.check_other_locks(locks, listed_at, &start, conflicting_kind) {
                Verdict::Conflict => {
                    return Err(rejected(format_args!(
                        "`lockgate backup {other_command}` is using this backup; try again when it has ended"
                    )));
                }
                Verdict::Wait => self.progress.send_modify(|progress| progress.waits_for_lock = true),
                Verdict::Proceed { expired_locks } => {
                    self.progress.send_modify(|progress| progress.waits_for_lock = false);
                    _ = delete_all(self.bucket, expired_locks.into_iter()).await;
                    return Ok(());
                }
            }

            sleep(POLL_INTERVAL).await;
            listed_at = Instant::now();
            locks = list(&*self.bucket.store, &self.folder).await?;
        }
    }

    /// Compares the other commands' locks in a listing with those at the start of the wait.
    fn check_other_locks(
        &self,
        locks: BTreeMap<Path, ObjectMeta>,
        listed_at: Instant,
        start: &WaitStart,
        conflicting_kind: LockKind,
    ) -> Verdict {
        let mut expired_locks = Vec::new();
        let mut must_wait = false;
        for (path, lock) in locks.into_iter().filter(|(path, _)| !self.is_own(path)) {
            let is_conflicting = path.filename().is_some_and(|name| name.starts_with(conflicting_kind.name()));
            match start.state_of(&path, &lock, listed_at) {
                LockState::Active if is_conflicting => return Verdict::Conflict,
                LockState::Undecided if is_conflicting => must_wait = true,
                LockState::Active | LockState::Undecided => {}
                LockState::Expired => expired_locks.push(path),
            }
        }
        if must_wait { Verdict::Wait } else { Verdict::Proceed { expired_locks } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lock_does_not_expire_during_a_long_listing() {
        let bucket = crate::backup::memory_bucket();
        let path = Path::from("locks/copy-other-00000000");
        put(&bucket, &path, "copy".to_owned()).await.expect("written");
        let locks = list(&*bucket.store, &Path::from("locks")).await.expect("listed");
        let lock = locks[&path].clone();
        let start = WaitStart { locks, at: Instant::now(), bucket_time: lock.last_modified };

        sleep(2 * LOCK_LIFETIME).await;
        assert!(matches!(start.state_of(&path, &lock, start.at + POLL_INTERVAL), LockState::Undecided));
        assert!(matches!(start.state_of(&path, &lock, Instant::now()), LockState::Expired));
    }
}
