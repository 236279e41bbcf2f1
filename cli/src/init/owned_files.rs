//! Lockgate's own files in a project: the modules, the collection, and Packer's templates. `--update` replaces them.
//!
//! [`CHECKSUMS_FILE`] records what was written. That tells a file of an earlier release from one that the user has added
//! or edited, which an update must not touch.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Component, Path};

use lockgate_common::text;
use lockgate_fleet::sha256;

use super::download::parse_checksum_line;
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

/// It has the format of `sha256sum`, so `sha256sum --check` also shows the edits.
pub(super) const CHECKSUMS_FILE: &str = "lockgate-files.sha256";
/// Projects of the last release have no [`CHECKSUMS_FILE`].
const PREVIOUS_RELEASE_CHECKSUMS: &str = include_str!("previous_release.sha256");

type ChecksumsByPath = BTreeMap<String, String>;

pub(super) fn checksums_file(files: &[NewFile]) -> NewFile {
    let mut text = String::new();
    for (name, checksum) in checksums_of(files) {
        text += &format!("{checksum}  {name}\n");
    }
    NewFile::new(CHECKSUMS_FILE, text)
}

/// Removes Lockgate's files from a project, because its tools would also read those that a newer release no longer has.
///
/// `folders` hold only Lockgate's files, and `new_files` are about to be written. If the user has added or edited a file
/// among either, this fails and removes nothing.
pub(super) fn remove(project: &Path, folders: &[String], new_files: &[NewFile]) -> CliResult {
    let new_checksums = checksums_of(new_files);
    let recorded = read_checksums(project)?;

    let mut names: BTreeSet<String> = new_checksums.keys().cloned().collect();
    if let Some(recorded) = &recorded {
        names.extend(recorded.keys().cloned());
    }
    for folder in folders {
        list_files(project, folder, &mut names)?;
    }

    let old_checksums =
        recorded.unwrap_or_else(|| parse(PREVIOUS_RELEASE_CHECKSUMS).expect("the embedded list is valid"));
    let mut unchanged = Vec::new();
    let mut changes = String::new();
    for name in names {
        let path = project.join(&name);
        let checksum = match fs::read(&path) {
            Ok(content) => Some(sha256(&content)),
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            // A link to a folder.
            Err(error) if error.kind() == ErrorKind::IsADirectory => None,
            Err(error) => return Err(cannot_read(&path, error)),
        };

        // An interrupted update leaves new files beside the old record.
        let known_checksums = [old_checksums.get(&name), new_checksums.get(&name)];
        if checksum.is_some() && known_checksums.contains(&checksum.as_ref()) {
            unchanged.push(path);
        } else if old_checksums.contains_key(&name) {
            changes += &format!("\n  edited: {}", name.escape_debug());
        } else {
            changes += &format!("\n  added:  {}", name.escape_debug());
        }
    }

    if !changes.is_empty() {
        return Err(CliError::Text(format!(
            "The update would replace or delete these files of yours in {}, so nothing was changed:{changes}\nMove them \
             away and repeat the command, which writes Lockgate's files again.",
            project.display()
        )));
    }

    for path in &unchanged {
        remove_file(path)?;
    }
    Ok(())
}

pub(super) fn remove_checksums(project: &Path) -> CliResult {
    let path = project.join(CHECKSUMS_FILE);
    if path.exists() {
        remove_file(&path)?;
    }
    Ok(())
}

fn checksums_of(files: &[NewFile]) -> ChecksumsByPath {
    files.iter().map(|file| (file.name.clone(), sha256(file.content()))).collect()
}

fn read_checksums(project: &Path) -> CliResult<Option<ChecksumsByPath>> {
    let path = project.join(CHECKSUMS_FILE);
    let content = match text::read(&path) {
        Ok(content) => content,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(cannot_read(&path, error)),
    };

    match parse(&content) {
        Some(checksums) => Ok(Some(checksums)),
        None => Err(CliError::Text(format!("{} is damaged. Take it from version control.", path.display()))),
    }
}

fn parse(text: &str) -> Option<ChecksumsByPath> {
    let mut checksums = ChecksumsByPath::new();
    for line in text.lines() {
        let (name, checksum) = parse_checksum_line(line)?;
        // The files are deleted, so they have to be inside the project.
        if name.is_empty() || !Path::new(&name).components().all(|part| matches!(part, Component::Normal(_))) {
            return None;
        }
        checksums.insert(name, checksum);
    }
    Some(checksums)
}

/// Adds the files below `folder` to `names`. Hidden files and Python's caches are left out, because tools create them.
fn list_files(project: &Path, folder: &str, names: &mut BTreeSet<String>) -> CliResult {
    let path = project.join(folder);
    let entries = match fs::read_dir(&path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(cannot_read(&path, error)),
    };

    for entry in entries {
        let entry = entry.map_err(|error| cannot_read(&path, error))?;
        let file_name = entry.file_name().to_string_lossy().into_owned();
        if file_name.starts_with('.') || file_name == "__pycache__" {
            continue;
        }

        let name = format!("{folder}/{file_name}");
        if entry.file_type().map_err(|error| cannot_read(&path, error))?.is_dir() {
            list_files(project, &name, names)?;
        } else {
            names.insert(name);
        }
    }
    Ok(())
}

/// Its folder stays even if it is empty, so that an update that was interrupted still recognizes the project.
fn remove_file(path: &Path) -> CliResult {
    fs::remove_file(path)
        .map_err(|error| CliError::File(format!("The file {} cannot be replaced", path.display()), error))
}

fn cannot_read(path: &Path, error: io::Error) -> CliError {
    CliError::File(format!("{} cannot be read", path.display()), error)
}
