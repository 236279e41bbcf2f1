//! The trust files in a folder. Each file is either complete or missing, even after a crash.
//!
//! A file is written and synced under a temporary name, and then linked or renamed to its real name. The calls of
//! `crash_point` mark the points at which tests simulate a crash; outside of tests they do nothing.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_common::text;

use super::TrustError;

const TEMPORARY_SUFFIX: &str = ".tmp";
/// The permission bits for users who are neither the owner nor in the group.
const OTHERS_BITS: u32 = 0o007;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileAccess {
    Public,
    Secret,
}

impl FileAccess {
    fn file_mode(self) -> u32 {
        match self {
            FileAccess::Public => 0o644,
            FileAccess::Secret => 0o600,
        }
    }

    fn folder_mode(self) -> u32 {
        match self {
            FileAccess::Public => 0o755,
            FileAccess::Secret => 0o700,
        }
    }
}

/// Decides how the free space of the data folder's volume is used.
pub trait VolumeGate: Send + Sync {
    /// Runs `write`, which takes `bytes`. It may repeat it after it has made room on a full volume.
    fn write(&self, bytes: usize, write: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()>;
}

pub(super) struct TrustFolder {
    root: PathBuf,
    /// `None` if nothing else uses the volume.
    gate: Option<Arc<dyn VolumeGate>>,
    /// How many calls of `crash_point` succeed before the simulated crash. `None` if there is no crash.
    #[cfg(test)]
    pub(super) crash_points_left: Option<std::sync::atomic::AtomicUsize>,
}

impl TrustFolder {
    pub(super) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            gate: None,
            #[cfg(test)]
            crash_points_left: None,
        }
    }

    pub(super) fn behind_gate(root: &Path, gate: Arc<dyn VolumeGate>) -> Self {
        Self { gate: Some(gate), ..Self::new(root) }
    }

    fn write_through_gate(&self, bytes: usize, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        match &self.gate {
            Some(gate) => gate.write(bytes, &mut write),
            None => write(),
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Creates the folder if it is missing, and deletes temporary files of interrupted writes.
    pub(super) fn prepare_folder(&self, name: &str, access: FileAccess) -> Result<(), TrustError> {
        let path = self.path(name);
        self.write_through_gate(0, || self.create_and_clean_folder(&path, access))
            .map_err(|error| self.folder_error(&path, &error))?;
        self.warn_if_open(&path, access);
        Ok(())
    }

    fn create_and_clean_folder(&self, path: &Path, access: FileAccess) -> io::Result<()> {
        self.crash_point()?;
        DirBuilder::new().recursive(true).mode(access.folder_mode()).create(path)?;
        self.crash_point()?;
        sync_parent_folder(path)?;

        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if name.starts_with('.') && name.ends_with(TEMPORARY_SUFFIX) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// The error for a folder that cannot be created. If permission was denied, it includes the command that creates
    /// the data folder for this user, which is needed when the broker was not installed from a package.
    fn folder_error(&self, path: &Path, error: &io::Error) -> TrustError {
        let path = path.display();
        let root = self.root.display();
        let hint = match error.kind() {
            io::ErrorKind::PermissionDenied => {
                format!(", or give {root} to this user: sudo install -d -o \"$(id -un)\" {root}")
            }
            _ => String::new(),
        };
        TrustError::Refused(format!(
            "the folder {path} cannot be created: {error}; choose another data folder (--data){hint}"
        ))
    }

    /// The file's text. `None` if the file is missing.
    pub(super) fn read(&self, name: &str, access: FileAccess) -> Result<Option<String>, TrustError> {
        let path = self.path(name);
        match text::read(&path) {
            Ok(content) => {
                self.warn_if_open(&path, access);
                Ok(Some(content))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(TrustError::io("read", &path, source)),
        }
    }

    /// Writes the file if it is missing. Returns the text that is there afterwards.
    pub(super) fn create(&self, name: &str, access: FileAccess, content: &str) -> Result<String, TrustError> {
        let path = self.path(name);
        self.write_through_gate(content.len(), || self.write_if_missing(&path, access, content))
            .map_err(|source| TrustError::io("write", &path, source))?;

        self.read(name, access)?.ok_or_else(|| {
            TrustError::io("read", &path, io::Error::new(io::ErrorKind::NotFound, "not found after it was written"))
        })
    }

    fn write_if_missing(&self, path: &Path, access: FileAccess, content: &str) -> io::Result<()> {
        let temporary = self.write_temporary(path, access, content)?;

        self.crash_point()?;
        // Unlike a rename, a link never replaces a file that another process has created.
        let link_result = match fs::hard_link(&temporary, path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            result => result,
        };

        // The temporary file is removed even if the link has failed.
        self.crash_point()?;
        fs::remove_file(&temporary)?;
        link_result?;
        self.sync_parent(path)
    }

    pub(super) fn replace(&self, name: &str, access: FileAccess, content: &str) -> Result<(), TrustError> {
        let path = self.path(name);
        let Err(error) = self.write_through_gate(content.len(), || self.write_and_rename(&path, access, content))
        else {
            return Ok(());
        };

        // A volume without ballast may stay full.
        let is_volume_full = error.kind() == io::ErrorKind::StorageFull;
        if is_volume_full && fs::read(&path).is_ok_and(|stored_bytes| stored_bytes == content.as_bytes()) {
            return Ok(());
        }
        Err(TrustError::io("write", &path, error))
    }

    fn write_and_rename(&self, path: &Path, access: FileAccess, content: &str) -> io::Result<()> {
        let temporary = self.write_temporary(path, access, content)?;
        self.crash_point()?;
        fs::rename(&temporary, path)?;
        self.sync_parent(path)
    }

    fn write_temporary(&self, path: &Path, access: FileAccess, content: &str) -> io::Result<PathBuf> {
        self.crash_point()?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let temporary = path.with_file_name(format!(".{name}.{:016x}{TEMPORARY_SUFFIX}", rand::random::<u64>()));
        let mut file = OpenOptions::new().write(true).create_new(true).mode(access.file_mode()).open(&temporary)?;
        // The umask must not keep other users from reading public files.
        file.set_permissions(Permissions::from_mode(access.file_mode()))?;

        self.crash_point()?;
        if let Err(error) = file.write_all(content.as_bytes()).and_then(|()| file.sync_all()) {
            // If this fails too, the next start deletes the file.
            _ = fs::remove_file(&temporary);
            return Err(error);
        }
        Ok(temporary)
    }

    fn sync_parent(&self, path: &Path) -> io::Result<()> {
        self.crash_point()?;
        sync_parent_folder(path)
    }

    /// Warns if a secret file or folder has permissions for all users of the machine.
    fn warn_if_open(&self, path: &Path, access: FileAccess) {
        let is_open_to_others =
            fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & OTHERS_BITS != 0);
        if access == FileAccess::Secret && is_open_to_others {
            tracing::warn!(path = %path.display(), "secret is readable for all users of this machine: remove their permissions (chmod o-rwx)");
        }
    }

    /// A point at which a test can simulate a crash. Outside of tests it always succeeds.
    fn crash_point(&self) -> io::Result<()> {
        #[cfg(test)]
        if let Some(left) = &self.crash_points_left {
            use std::sync::atomic::Ordering;
            if left.load(Ordering::Relaxed) == 0 {
                return Err(io::Error::other("interrupted"));
            }
            left.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Makes a directory entry durable. The parent of a relative name is the working directory.
fn sync_parent_folder(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => File::open(".")?.sync_all(),
        Some(parent) => File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}
