//! The journal folder: local files with other brokers' newest writes, so that these outlive this process.
//!
//! A *shard* is a database of partitions that one broker, its *owner*, writes. Each new owner has a higher *epoch*.
//! Other brokers, the *members* of its *journal*, keep each write until it is *durable*: stored in the bucket.
//!
//! A *membership* is one period in which a process does that for one shard and owner, and its *tail* is the kept
//! writes. They are in the subfolder `<shard>-<incarnation>`, where the *incarnation* identifies the process. Subfolders
//! of earlier processes are *inherited*: they are read at the start, and deleted when no new owner can need them.
//!
//! Nothing is synced, so files are valid only until the machine reboots. They therefore record their *origin*: a text
//! that names the boot, the cluster and the bucket. Files with another origin are discarded.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use lockgate_bucket::Bucket;
use lockgate_cluster_state::journal::{InheritedTails, Sequence, TailHeader};
use lockgate_cluster_state::{Epoch, Incarnation, ShardId};
use lockgate_config::Config;
use object_store::{ObjectMeta, ObjectStoreExt, PutMode};
use thiserror::Error;
use uuid::Uuid;

use super::tail_files::{self, TailFiles};
use crate::rpc::wire::JournalMembership;
use crate::rpc::wire::proto::JournalWrite;

/// The broker's own folder inside the configured folder. It is needed because all users may have access to the
/// configured one, as with an `emptyDir` volume in Kubernetes.
pub(super) const PRIVATE_FOLDER: &str = "lockgate-journal";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// An object that is written once. A copy of the object has another modification time, so it distinguishes the bucket
/// from a copy of the bucket, even if both have the same URL.
const STAMP: &str = "shards/stamp";

/// Why a broker cannot start with its journal folder.
#[derive(Debug, Error)]
pub enum JournalFolderError {
    #[error("`journal_folder`: cannot use {0}; choose a folder that the broker may write")]
    Unusable(PathBuf, #[source] io::Error),
    #[error("`journal_folder`: another process uses {0}; give each broker its own folder")]
    Locked(PathBuf),
    #[error("`journal_folder`: {0} is a link or belongs to another user; remove it")]
    NotPrivate(PathBuf),
    #[error("`journal_folder` needs Linux: cannot read {BOOT_ID}")]
    NoBootId(#[source] io::Error),
    #[error("`journal_folder`: cannot read or create {STAMP} in the bucket")]
    NoStamp(#[from] object_store::Error),
}

/// A membership of this process, with its files.
struct OwnMembership {
    membership: JournalMembership,
    /// This is `None` after a write has failed.
    files: Option<TailFiles>,
}

/// The locked journal folder of this broker.
pub struct JournalFolder {
    path: PathBuf,
    /// The open folder, on which this process holds a file lock.
    lock: File,
    /// Names the boot, the cluster and the bucket. Files with another origin are discarded.
    origin: Bytes,
    /// This process's newest membership in each shard.
    own: BTreeMap<ShardId, OwnMembership>,
    /// The writes that earlier processes have left in the folder.
    pub(super) inherited: InheritedTails<Bytes>,
    /// Shards with inherited writes that have had no owner since this process started.
    pub(super) unrecovered: BTreeSet<ShardId>,
    /// The number of memberships that could not be written, or not be read at the start.
    pub(super) failures: u64,
}

impl JournalFolder {
    /// Opens the folder, and reads the inherited files. Returns `None` if no folder is configured.
    pub async fn open(config: &Config, cluster_id: &str, bucket: &Bucket) -> Result<Option<Self>, JournalFolderError> {
        let Some(parent) = configured_folder(config) else { return Ok(None) };
        let origin = origin_of_boot()? + &origin_of_cluster(cluster_id) + &bucket_identity(bucket).await?;
        Self::open_with_origin(parent, origin.into()).map(Some)
    }

    pub(super) fn open_with_origin(parent: &Path, origin: Bytes) -> Result<Self, JournalFolderError> {
        let path = parent.join(PRIVATE_FOLDER);
        let unusable = |error| JournalFolderError::Unusable(path.clone(), error);
        let lock = create_and_lock(&path)?;

        let mut inherited = InheritedTails::default();
        let mut unrecovered = BTreeSet::new();
        let mut failures = 0;
        for entry in fs::read_dir(&path).map_err(unusable)? {
            let folder = entry.map_err(unusable)?.path();
            match tail_files::read(&folder, &origin) {
                Ok((TailHeader { shard, epoch, member, .. }, tail)) => {
                    tracing::info!(shard, epoch, writes = tail.writes.len(), "journal files found");
                    if !tail.writes.is_empty() {
                        unrecovered.insert(shard);
                    }
                    inherited.insert(shard, member, tail);
                }
                Err(reason) => {
                    tracing::warn!(folder = %folder.display(), %reason, "journal files discarded");
                    failures += 1;
                    delete(&folder);
                }
            }
        }

        Ok(Self { path, lock, origin, own: BTreeMap::new(), inherited, unrecovered, failures })
    }

    /// Creates the files of a new membership. They replace those of this process's previous membership in the shard.
    pub(super) fn join(&mut self, membership: JournalMembership) -> io::Result<()> {
        let shard = membership.shard;
        if self.own.get(&shard).is_some_and(|own| own.membership == membership) {
            return Ok(());
        }

        match self.create_files(membership) {
            Ok(files) => {
                self.own.insert(shard, OwnMembership { membership, files: Some(files) });
                Ok(())
            }
            Err(error) => {
                self.fail(membership, &error);
                Err(error)
            }
        }
    }

    /// Replaces the membership's subfolder by one without writes.
    fn create_files(&mut self, membership: JournalMembership) -> io::Result<TailFiles> {
        let JournalMembership { member, shard, epoch, joined: joining_write } = membership;
        if !self.is_locked_folder_in_place()? {
            self.create_again()?;
        }
        let folder = self.folder_of(shard, member);
        delete(&folder);

        // The member keeps only the writes after the one with which it has joined, so its files start empty there.
        let header =
            TailHeader { shard, epoch, member, durable: joining_write, start: 0, end: 0, origin: self.origin.clone() };
        TailFiles::create(folder, header)
    }

    /// Whether the path still leads to the folder that this process has locked.
    fn is_locked_folder_in_place(&self) -> io::Result<bool> {
        let locked_folder = self.lock.metadata()?;
        let Ok(folder_at_path) = fs::symlink_metadata(&self.path) else { return Ok(false) };
        Ok(folder_at_path.dev() == locked_folder.dev() && folder_at_path.ino() == locked_folder.ino())
    }

    /// Creates and locks the folder again, after it was deleted or replaced while the broker ran.
    fn create_again(&mut self) -> io::Result<()> {
        self.lock = create_and_lock(&self.path).map_err(|error| match error {
            JournalFolderError::Unusable(_, cause) => cause,
            error => io::Error::other(error),
        })?;
        tracing::warn!(folder = %self.path.display(), "journal folder created again");
        Ok(())
    }

    /// Forgets the writes up to `durable`, which the bucket has, and appends `writes`. Returns the sequence number of
    /// the last write in the files.
    pub(super) fn keep(&mut self, shard: ShardId, durable: Sequence, writes: &[JournalWrite]) -> io::Result<Sequence> {
        let (membership, files) = self.writable_files(shard)?;
        let result = files.keep(durable, writes);
        if let Err(error) = &result {
            self.fail(membership, error);
        }

        // This depends only on what the bucket has, so it is done after a failure too.
        self.delete_replaced_tails(membership, durable);
        result
    }

    /// Deletes the shard's inherited tails if the write that made this process a member is durable. A new owner then no
    /// longer needs them.
    fn delete_replaced_tails(&mut self, membership: JournalMembership, durable: Sequence) {
        let JournalMembership { shard, joined: joining_write, .. } = membership;
        let replaced_members = self.inherited.forget_replaced(shard, joining_write, durable);
        for member in replaced_members {
            delete(&self.folder_of(shard, member));
        }
    }

    /// Frees the space of the writes that the bucket has. Fails if the files cannot take further writes.
    pub(super) fn shrink(&mut self, shard: ShardId) -> io::Result<()> {
        let (membership, files) = self.writable_files(shard)?;
        let result = files.shrink();
        if let Err(error) = &result {
            self.fail(membership, error);
        }
        result
    }

    /// Returns this process's membership in the shard, and its files. Fails after an earlier error in these files.
    fn writable_files(&mut self, shard: ShardId) -> io::Result<(JournalMembership, &mut TailFiles)> {
        match self.own.get_mut(&shard) {
            Some(OwnMembership { membership, files: Some(files) }) => Ok((*membership, files)),
            _ => Err(io::Error::other("an earlier write has failed")),
        }
    }

    /// Deletes the files that were kept for owners before `epoch`. Call it when the owner with that epoch serves the
    /// shard.
    pub(super) fn forget_before(&mut self, shard: ShardId, epoch: Epoch) {
        self.unrecovered.remove(&shard);

        // Forget the tails in memory, and collect their members, after which the subfolders are named.
        let mut obsolete_members = self.inherited.forget_before(shard, epoch);
        if let Some(own) = self.own.get(&shard)
            && own.membership.epoch < epoch
        {
            obsolete_members.push(own.membership.member);
            self.own.remove(&shard);
        }
        for member in obsolete_members {
            delete(&self.folder_of(shard, member));
        }
    }

    /// Logs and counts an error, and stops writing the membership's files. The files are not deleted, because they have
    /// the writes that this member has acknowledged.
    fn fail(&mut self, membership: JournalMembership, error: &io::Error) {
        tracing::warn!(shard = membership.shard, folder = %self.path.display(), %error, "journal folder failed");
        self.failures += 1;
        self.own.insert(membership.shard, OwnMembership { membership, files: None });
    }

    fn folder_of(&self, shard: ShardId, member: Incarnation) -> PathBuf {
        self.path.join(format!("{shard}-{}", member.0))
    }
}

/// Returns the setting `journal_folder`. An empty path counts as unset, so that users can override a service unit's
/// value.
pub(super) fn configured_folder(config: &Config) -> Option<&Path> {
    config.journal_folder.as_deref().filter(|path| !path.as_os_str().is_empty())
}

/// The text with which the origin of all files from this boot of the machine begins.
pub(super) fn origin_of_boot() -> Result<String, JournalFolderError> {
    let boot = fs::read_to_string(BOOT_ID).map_err(JournalFolderError::NoBootId)?;
    Ok(format!("boot {}", boot.trim()))
}

/// The part of an origin between the boot and the bucket's identity.
pub(super) fn origin_of_cluster(cluster_id: &str) -> String {
    format!(", cluster {cluster_id}, bucket ")
}

/// Creates the private folder if it is missing, and returns its lock.
fn create_and_lock(path: &Path) -> Result<File, JournalFolderError> {
    let unusable = |error| JournalFolderError::Unusable(path.to_owned(), error);
    fs::create_dir_all(path).map_err(unusable)?;
    let metadata = fs::symlink_metadata(path).map_err(unusable)?;
    if !metadata.is_dir() || metadata.uid() != rustix::process::geteuid().as_raw() {
        return Err(JournalFolderError::NotPrivate(path.to_owned()));
    }

    let lock = File::open(path).map_err(unusable)?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => JournalFolderError::Locked(path.to_owned()),
        TryLockError::Error(error) => unusable(error),
    })?;
    lock.set_permissions(Permissions::from_mode(0o700)).map_err(unusable)?;
    Ok(lock)
}

fn delete(folder: &Path) {
    if let Err(error) = fs::remove_dir_all(folder)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(folder = %folder.display(), %error, "journal files not deleted");
    }
}

/// Returns a text that differs between the bucket and its copies, from the object [`STAMP`].
async fn bucket_identity(bucket: &Bucket) -> object_store::Result<String> {
    let path = bucket.path(STAMP);
    let stamp = match bucket.store.head(&path).await {
        Err(object_store::Error::NotFound { .. }) => create_stamp(bucket, &path).await?,
        head_result => head_result?,
    };

    let written_ms = stamp.last_modified.timestamp_millis();
    Ok(format!("{} {written_ms} {}", bucket.object_url(STAMP), stamp.e_tag.unwrap_or_default()))
}

/// Creates the object [`STAMP`] at `path`, and returns its metadata.
async fn create_stamp(bucket: &Bucket, path: &object_store::path::Path) -> object_store::Result<ObjectMeta> {
    let content = Uuid::new_v4().to_string();
    let put_result = bucket.store.put_opts(path, content.into(), PutMode::Create.into()).await;

    // Another broker may have created the object first, so a failed write matters only if the object cannot be read.
    let head_result = bucket.store.head(path).await;
    if head_result.is_err() {
        put_result?;
    }
    head_result
}
