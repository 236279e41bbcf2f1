//! An output folder, in which existing files are only overwritten on request.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::failure::{CliError, CliResult};

const MAX_FILES_IN_ERROR: usize = 3;

pub(super) struct NewFile {
    /// A relative path.
    pub(super) name: String,
    content: Vec<u8>,
    /// The permissions, before the umask is applied.
    mode: u32,
}

impl NewFile {
    pub(super) fn new(name: impl Into<String>, content: impl Into<Vec<u8>>) -> Self {
        Self { name: name.into(), content: content.into(), mode: 0o666 }
    }

    /// A file that only its owner may read.
    pub(super) fn secret(name: &str, text: &str) -> Self {
        Self { mode: 0o600, ..Self::new(name, text) }
    }

    pub(super) fn executable(name: impl Into<String>, content: Vec<u8>) -> Self {
        Self { mode: 0o777, ..Self::new(name, content) }
    }

    pub(super) fn content(&self) -> &[u8] {
        &self.content
    }
}

pub(super) struct OutputFolder {
    path: PathBuf,
    force: bool,
    advice_if_files_exist: &'static str,
}

impl OutputFolder {
    pub(super) fn new(path: PathBuf, force: bool, advice_if_files_exist: &'static str) -> Self {
        Self { path, force, advice_if_files_exist }
    }

    pub(super) fn without_overwriting(path: &Path, advice_if_files_exist: &'static str) -> Self {
        Self { path: path.to_owned(), force: false, advice_if_files_exist }
    }

    /// No error has to suggest an alternative then.
    pub(super) fn overwriting(path: &Path) -> Self {
        Self { path: path.to_owned(), force: true, advice_if_files_exist: "" }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Fails if one of the files exists and may not be overwritten.
    pub(super) fn check(&self, files: &[&str]) -> CliResult {
        let existing_files: Vec<&str> = files.iter().copied().filter(|file| self.path.join(file).exists()).collect();
        if self.force || existing_files.is_empty() {
            return Ok(());
        }

        if existing_files.len() <= MAX_FILES_IN_ERROR {
            return Err(self.already_exists_error(&existing_files.join(", ")));
        }
        let (listed_files, other_files) = existing_files.split_at(MAX_FILES_IN_ERROR);
        Err(self.already_exists_error(&format!("{} and {} more files", listed_files.join(", "), other_files.len())))
    }

    /// Writes a text. `file` is a relative path, whose folders are created.
    pub(super) fn write(&self, file: &str, text: &str) -> CliResult {
        self.write_file(&NewFile::new(file, text))
    }

    pub(super) fn write_file(&self, file: &NewFile) -> CliResult {
        let path = self.path.join(&file.name);
        let folder = path.parent().unwrap_or(&self.path);
        std::fs::create_dir_all(folder)
            .map_err(|error| CliError::File(format!("The folder {} cannot be created", folder.display()), error))?;

        let mut options = OpenOptions::new();
        options.write(true).mode(file.mode);
        if self.force {
            options.create(true).truncate(true);
        } else {
            options.create_new(true);
        }

        let write_error = |error| CliError::File(format!("The file {} cannot be written", path.display()), error);
        match options.open(&path) {
            Ok(mut open_file) => open_file.write_all(&file.content).map_err(write_error),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(self.already_exists_error(&file.name)),
            Err(error) => Err(write_error(error)),
        }
    }

    fn already_exists_error(&self, files: &str) -> CliError {
        let folder = self.path.display();
        let advice_if_files_exist = self.advice_if_files_exist;
        CliError::Text(format!("{folder} already contains {files}. Choose another folder, or {advice_if_files_exist}."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_files_are_overwritten_only_with_force() {
        let parent = tempfile::tempdir().expect("a temporary folder");
        let path = parent.path().join("new/folder");
        let unforced = OutputFolder::without_overwriting(&path, "overwrite with --force");
        let forced = OutputFolder::overwriting(&path);
        unforced.write("acls.tf", "first").expect("written");
        for refusal in [unforced.check(&["acls.tf"]), unforced.write("acls.tf", "second")] {
            let sentence = refusal.expect_err("it is there").to_string();
            assert!(sentence.contains("already contains acls.tf") && sentence.contains("--force"), "{sentence}");
        }
        let read = || std::fs::read_to_string(path.join("acls.tf")).expect("readable");
        assert_eq!(read(), "first");
        forced.check(&["acls.tf"]).expect("forced");
        forced.write("acls.tf", "second").expect("written");
        assert_eq!(read(), "second");
    }

    #[test]
    fn check_ignores_other_files() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        std::fs::write(dir.path().join("backend.tf"), "").expect("written");
        OutputFolder::without_overwriting(dir.path(), "").check(&["main.tf"]).expect("nothing would be overwritten");
    }
}
