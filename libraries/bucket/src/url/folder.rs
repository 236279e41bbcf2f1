//! Keeps other users out of the folder of a `file://` cluster or backup, which has keys, passwords and records.
//!
//! The files in it get the modes that the umask leaves, so only the folder's own mode protects them.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

const OWNER_ONLY: u32 = 0o700;
const GROUP_AND_OTHERS: u32 = 0o077;
/// The bit of folders in which all users keep files, such as `/tmp`.
const STICKY: u32 = 0o1000;
const REMEDY: &str = "use a new folder below it, or run `chmod 700` on it";

/// Creates the folder, or takes the rights of other users from an existing one. The error is the reason with its remedy.
pub(super) fn make_private(path: &Path) -> Result<(), String> {
    create(path).map_err(|error| format!("the folder cannot be created: {error}"))?;

    // The content is read before the mode: a broker that starts at the same time changes the mode before it writes.
    let unreadable = |error| format!("the folder cannot be read: {error}");
    let has_other_use = has_other_use(path).map_err(unreadable)?;
    let mode = fs::metadata(path).map_err(unreadable)?.permissions().mode();
    if mode & GROUP_AND_OTHERS == 0 {
        return Ok(());
    }

    // Closing a folder such as `/srv` would break the programs that use it.
    if has_other_use || mode & STICKY != 0 {
        return Err(format!("other users could read the secrets in this folder, and it has other uses; {REMEDY}"));
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !GROUP_AND_OTHERS)).map_err(|error| {
        format!("other users could read the secrets in this folder, and its mode cannot be changed: {error}; {REMEDY}")
    })
}

fn create(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(OWNER_ONLY).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Whether the folder has files, but neither a cluster nor a backup.
fn has_other_use(path: &Path) -> io::Result<bool> {
    if path.join("private/backup").exists() || path.join("shards").exists() {
        return Ok(false);
    }

    for entry in fs::read_dir(path)? {
        // The root of a new file system has this folder.
        if entry?.file_name() != "lost+found" {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the mode of a folder with this subfolder afterwards, and whether it may be used.
    fn mode_after(mode: u32, subfolder: &str) -> (u32, bool) {
        let folder = tempfile::tempdir().expect("a folder");
        fs::create_dir_all(folder.path().join(subfolder)).expect("created");
        fs::set_permissions(folder.path(), Permissions::from_mode(mode)).expect("changed");

        let is_usable = make_private(folder.path()).is_ok();
        (fs::metadata(folder.path()).expect("it exists").permissions().mode() & 0o7777, is_usable)
    }

    #[test]
    fn existing_folder_is_closed_to_other_users() {
        for subfolder in ["", "lost+found", "shards", "private/backup"] {
            assert_eq!(mode_after(0o755, subfolder), (0o700, true), "{subfolder}");
        }
    }

    #[test]
    fn open_folder_with_other_uses_is_refused_and_keeps_its_mode() {
        assert_eq!(mode_after(0o755, "www"), (0o755, false));
        assert_eq!(mode_after(0o1777, ""), (0o1777, false));
        assert_eq!(mode_after(0o700, "www"), (0o700, true));
    }
}
