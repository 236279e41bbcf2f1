//! The journal folder, in which a broker's copies of journals outlast its process and a power failure.
//!
//! ```text
//! needed                        the marker: it exists while a shard may need this disk
//! processes/<incarnation>/      the log of one process, see `lockgate_store_disk::journal`
//! processes/<name>.set-aside/   a log that is damaged, or has writes for another bucket; it is never deleted
//! ```
//!
//! Other users may have access to the folder, as with a volume in Kubernetes, so `processes` is private.

use std::fs::{self, File, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_cluster_state::Incarnation;
use lockgate_config::Config;
use lockgate_store_disk::fs::RealFs;
use lockgate_store_disk::journal::{JournalLog, JournalLogSettings};
use thiserror::Error;

const MARKER: &str = "needed";
const PROCESSES: &str = "processes";
/// Size of a log's segments (bytes). A light load fills one in a few seconds, because each flush takes a block.
const SEGMENT_BYTES: u64 = 4 << 20;

/// Why a broker has no journal folder.
#[derive(Debug, Error)]
pub enum JournalFolderError {
    #[error("`journal_folder` is empty")]
    NotSet,
    #[error("`journal_folder`: cannot use {0}: {1}; choose a folder that the broker may write")]
    Unusable(PathBuf, io::Error),
    #[error("`journal_folder`: another process uses {0}; give each broker its own folder")]
    Locked(PathBuf),
    #[error("`journal_folder`: {0} is a link or belongs to another user; remove it")]
    NotPrivate(PathBuf),
    #[error(
        "`journal_folder`: {0} is in memory, where a power cut loses its records; choose a folder on a disk, by default \
         `journal` in the data folder"
    )]
    InMemory(PathBuf),
}

/// The locked journal folder of this broker.
pub struct JournalFolder {
    pub(super) path: PathBuf,
    _locked_processes_folder: File,
}

impl JournalFolder {
    /// Creates the folder if it is missing, and locks it.
    pub fn open(config: &Config) -> Result<Self, JournalFolderError> {
        let path = config.journal_path().ok_or(JournalFolderError::NotSet)?;
        check_on_disk(&path)?;
        Self::lock(&path)
    }

    pub(super) fn lock(path: &Path) -> Result<Self, JournalFolderError> {
        let unusable = |error| JournalFolderError::Unusable(path.to_owned(), error);
        let processes = path.join(PROCESSES);
        create_durably(&std::path::absolute(&processes).map_err(unusable)?).map_err(unusable)?;
        let metadata = fs::symlink_metadata(&processes).map_err(unusable)?;
        if !metadata.is_dir() || metadata.uid() != rustix::process::geteuid().as_raw() {
            return Err(JournalFolderError::NotPrivate(processes));
        }

        let lock = File::open(&processes).map_err(unusable)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => JournalFolderError::Locked(path.to_owned()),
            TryLockError::Error(error) => unusable(error),
        })?;
        lock.set_permissions(Permissions::from_mode(0o700)).map_err(unusable)?;
        Ok(Self { path: path.to_owned(), _locked_processes_folder: lock })
    }

    pub(super) fn processes(&self) -> PathBuf {
        self.path.join(PROCESSES)
    }

    pub(super) fn marker(&self) -> PathBuf {
        self.path.join(MARKER)
    }

    /// Creates the log of this process, for `memory_bytes` of writes.
    pub(super) fn create_log(
        &self,
        own_incarnation: Incarnation,
        origin: &str,
        memory_bytes: usize,
    ) -> Result<JournalLog, JournalFolderError> {
        let settings = JournalLogSettings {
            folder: self.processes().join(own_incarnation.0.to_string()),
            origin: origin.to_owned(),
            marker: self.marker(),
            segment_bytes: SEGMENT_BYTES,
            // Entries are padded, and a segment is freed only as a whole.
            max_bytes: 2 * memory_bytes as u64,
        };
        JournalLog::create(Arc::new(RealFs), settings)
            .map_err(|error| JournalFolderError::Unusable(self.path.clone(), error))
    }
}

/// Refuses a `journal_folder` that was set to a place in memory.
pub fn check_journal_folder(config: &Config) -> Result<(), JournalFolderError> {
    match config.journal_path() {
        Some(path) if config.journal_folder.is_some() => check_on_disk(&path),
        _ => Ok(()),
    }
}

/// Whether the journal folder has the marker, which says that a shard may need this disk.
pub fn has_journal_marker(config: &Config) -> bool {
    config.journal_path().is_some_and(|path| path.join(MARKER).exists())
}

#[cfg(target_os = "linux")]
fn check_on_disk(path: &Path) -> Result<(), JournalFolderError> {
    const TMPFS_AND_RAMFS_TYPES: [u32; 2] = [0x0102_1994, 0x8584_58f6];

    // A folder that does not exist yet will be on the file system of its nearest ancestor.
    let absolute_path = std::path::absolute(path).unwrap_or_default();
    let file_system = absolute_path.ancestors().find_map(|folder| rustix::fs::statfs(folder).ok());
    if file_system.is_some_and(|file_system| TMPFS_AND_RAMFS_TYPES.contains(&(file_system.f_type as u32))) {
        return Err(JournalFolderError::InMemory(path.to_owned()));
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn check_on_disk(_: &Path) -> Result<(), JournalFolderError> {
    Ok(())
}

/// Creates a folder and its parents, so that they survive a power failure.
fn create_durably(folder: &Path) -> io::Result<()> {
    let missing_folders: Vec<_> = folder.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    fs::create_dir_all(folder)?;
    for parent in missing_folders.into_iter().filter_map(Path::parent) {
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}
