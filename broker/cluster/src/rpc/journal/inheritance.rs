//! The copies of journals that earlier processes of this broker have left.
//!
//! They are read before the bucket is open ([`FoundCopies`]), and serve new owners from then on ([`Inheritance`]). Their files
//! are removed only when all shards have owners again.
//!
//! Files name their *origin*: the cluster, and the bucket as opposed to a copy of it. A copy of the bucket may use the files
//! too, because only a row that names their process leads to them. But the original may still need them, so they are set aside
//! instead of being deleted.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use lockgate_bucket::Bucket;
use lockgate_cluster_state::journal::{InheritedTail, InheritedTails, Sequence};
use lockgate_cluster_state::{Epoch, Incarnation, ShardId};
use lockgate_config::Config;
use lockgate_store_disk::fs::RealFs;
use lockgate_store_disk::journal::{TailId, read_log};
use object_store::{ObjectMeta, ObjectStoreExt, PutMode};
use uuid::Uuid;

use super::JournalMembership;
use super::folder::JournalFolder;
use super::tail_files::{self, TAIL_FILES_FOLDER, TailFiles};

const SET_ASIDE: &str = "set-aside";
/// An object that is written once. A copy of the object has another modification time, so it distinguishes the bucket
/// from a copy of the bucket, even if both have the same URL.
const STAMP: &str = "shards/stamp";

/// The files of one process, or of one of its tails.
struct FoundCopy {
    folder: PathBuf,
    member: Incarnation,
    origin: String,
    tails: Vec<FoundTail>,
    /// Whether the process has kept no other tails.
    is_whole_log: bool,
    /// Whether shards may wait for these files. Even an empty tail ends a wait.
    is_needed: bool,
}

struct FoundTail {
    shard: ShardId,
    /// The row that has named the process.
    joined: Sequence,
    tail: InheritedTail<Bytes>,
}

impl FoundCopy {
    fn is_of_cluster(&self, cluster_id: &str) -> bool {
        self.origin.starts_with(&origin_of_cluster(cluster_id))
    }
}

/// The files of earlier processes, before this broker knows its cluster.
#[derive(Default)]
pub struct FoundCopies {
    copies: Vec<FoundCopy>,
    unreadable_folders: u64,
    has_unread_files: bool,
}

impl FoundCopies {
    /// Reads the logs in the journal folder, and the files from before there were logs.
    pub fn read(config: &Config, folder: Option<&JournalFolder>) -> Self {
        let mut found = Self::default();
        if let Some(folder) = folder {
            found.add_logs(folder);
        }

        // The package's unit had the journal folder in its runtime directory.
        let runtime_directory = std::env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from);
        for parent in BTreeSet::from_iter(config.journal_path().into_iter().chain(runtime_directory)) {
            found.add_all(&parent.join(TAIL_FILES_FOLDER), read_tail_files);
        }
        found
    }

    pub(super) fn add_logs(&mut self, folder: &JournalFolder) {
        let has_marker = folder.marker().exists();
        self.add_all(&folder.processes(), |log| read_process(log, has_marker));
    }

    fn add_all(&mut self, parent: &Path, read: impl Fn(&Path) -> io::Result<FoundCopy>) {
        let Ok(entries) = fs::read_dir(parent) else { return };
        let folders: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        for folder in folders {
            if folder.extension().is_some_and(|extension| extension == SET_ASIDE) {
                continue;
            }
            match read(&folder) {
                Ok(copy) => self.copies.push(copy),
                Err(error) => {
                    self.unreadable_folders += 1;
                    if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::NotFound | ErrorKind::UnexpectedEof) {
                        set_aside(&folder, &error.to_string());
                    } else {
                        // The next start may be able to read it.
                        tracing::warn!(folder = %folder.display(), %error, "journal files not read");
                        self.has_unread_files = true;
                    }
                }
            }
        }
    }

    /// Whether a shard may wait for these files.
    pub fn are_needed(&self) -> bool {
        self.copies.iter().any(|copy| copy.is_needed)
    }

    /// Fails if the files are needed by another cluster, as after a typo in `cluster.url`.
    pub fn check_cluster(&self, cluster_id: &str) -> anyhow::Result<()> {
        for copy in &self.copies {
            anyhow::ensure!(
                copy.is_of_cluster(cluster_id) || !copy.is_needed,
                "the journal files have records of another cluster than the one at `cluster.url`; correct the URL, or \
                 delete {} to give them up, and restart the broker",
                copy.folder.parent().unwrap_or(&copy.folder).display()
            );
        }
        Ok(())
    }

    /// Returns the origin of this broker's own files.
    pub async fn origin(cluster_id: &str, bucket: &Bucket) -> object_store::Result<String> {
        let path = bucket.path(STAMP);
        let stamp = match bucket.store.head(&path).await {
            Err(object_store::Error::NotFound { .. }) => create_stamp(bucket, &path).await?,
            head_result => head_result?,
        };

        let cluster = origin_of_cluster(cluster_id);
        let written_ms = stamp.last_modified.timestamp_millis();
        Ok(format!("{cluster}{} {written_ms} {}", bucket.object_url(STAMP), stamp.e_tag.unwrap_or_default()))
    }
}

/// The tails of earlier processes, and their files.
#[derive(Default)]
pub(super) struct Inheritance {
    pub(super) tails: InheritedTails<Bytes>,
    /// The memberships of earlier processes whose tails a shard may still need.
    pub(super) unrecovered: Vec<JournalMembership>,
    /// Whether some files could not be read, although they may be intact.
    pub(super) has_unread_files: bool,
    /// The folders to delete, and to set aside, when no shard needs them.
    own_folders: Vec<PathBuf>,
    foreign_folders: Vec<PathBuf>,
    pub(super) unreadable_folders: u64,
}

impl Inheritance {
    pub(super) fn new(found: FoundCopies, origin: &str) -> Self {
        let mut inheritance = Self {
            unreadable_folders: found.unreadable_folders,
            has_unread_files: found.has_unread_files,
            ..Self::default()
        };
        for copy in found.copies {
            if copy.origin != origin && copy.is_needed {
                inheritance.foreign_folders.push(copy.folder);
            } else {
                inheritance.own_folders.push(copy.folder);
            }
            if copy.is_whole_log {
                inheritance.tails.insert_whole_log(copy.member);
            }

            for FoundTail { shard, joined, tail } in copy.tails {
                if copy.is_needed {
                    tracing::info!(shard, epoch = tail.epoch, writes = tail.writes.len(), "journal files found");
                }
                if copy.is_needed && copy.origin == origin {
                    let membership = JournalMembership { member: copy.member, shard, epoch: tail.epoch, joined };
                    inheritance.unrecovered.push(membership);
                }
                inheritance.tails.insert(shard, copy.member, tail);
            }
        }
        inheritance
    }

    /// Forgets the tails that were kept for owners before `epoch`.
    pub(super) fn forget_before(&mut self, shard: ShardId, epoch: Epoch) {
        self.tails.forget_before(shard, epoch);
        self.unrecovered.retain(|membership| membership.shard != shard || membership.epoch >= epoch);
    }

    /// Forgets a shard's tails if the row `joined`, which names this process in place of the earlier ones, is durable.
    pub(super) fn forget_replaced(&mut self, shard: ShardId, joined: Sequence, durable: Sequence) {
        self.tails.forget_replaced(shard, joined, durable);
        if durable >= joined {
            self.unrecovered.retain(|membership| membership.shard != shard);
        }
    }

    /// Takes the tails and their files, so that they can be removed.
    pub(super) fn take(&mut self) -> Self {
        let unreadable_folders = self.unreadable_folders;
        std::mem::replace(self, Self { unreadable_folders, ..Self::default() })
    }

    pub(super) fn remove_files(self) {
        for folder in self.foreign_folders {
            set_aside(&folder, "they are for another bucket, or the bucket was restored");
        }
        for folder in self.own_folders {
            if let Err(error) = delete(&folder) {
                tracing::warn!(folder = %folder.display(), %error, "journal files not deleted");
            }
        }
    }
}

fn read_process(folder: &Path, has_marker: bool) -> io::Result<FoundCopy> {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let member = Incarnation(name.parse().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?);
    let log = read_log(&RealFs, folder)?;

    let mut tails = Vec::new();
    for (shard, stored) in log.tails {
        let TailId { epoch, joined, .. } = stored.id;
        let tail = InheritedTail { epoch, durable: stored.durable, writes: stored.writes, is_damaged: log.is_damaged };
        tails.push(FoundTail { shard, joined, tail });
    }
    let is_whole_log = !log.is_damaged;
    let is_needed = has_marker && !tails.is_empty();
    Ok(FoundCopy { folder: folder.to_owned(), member, origin: log.origin, tails, is_whole_log, is_needed })
}

fn read_tail_files(folder: &Path) -> io::Result<FoundCopy> {
    let TailFiles { header, origin, tail } = tail_files::read(folder)?;
    let is_needed = !tail.writes.is_empty();
    // These files do not name the row. The first write that they have came after it.
    let tails = vec![FoundTail { shard: header.shard, joined: header.durable, tail }];
    Ok(FoundCopy { folder: folder.to_owned(), member: header.member, origin, tails, is_whole_log: false, is_needed })
}

fn delete(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn set_aside(folder: &Path, reason: &str) {
    let new_name = folder.with_added_extension(SET_ASIDE);
    match fs::rename(folder, &new_name) {
        Ok(()) => tracing::warn!(folder = %new_name.display(), reason, "journal files set aside"),
        Err(error) => tracing::warn!(folder = %folder.display(), reason, %error, "journal files not set aside"),
    }
}

/// The part of an origin before the bucket's identity.
fn origin_of_cluster(cluster_id: &str) -> String {
    format!("cluster {cluster_id}, bucket ")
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
