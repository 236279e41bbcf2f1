//! A folder with files of a release, under the names that `make dist` gives them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use lockgate_common::text;
use lockgate_fleet::{BrokerPackage, sha256};

use super::release::{AMD64, ARM64, VERSION, is_platform};
use crate::failure::{CliError, CliResult};

const STATIC_SUFFIX: &str = "_static";
const SHA256_HEX_DIGITS: usize = 64;

pub(super) fn program_name(version: &str, platform: &str) -> String {
    format!("lockgate_{version}_{platform}")
}

/// The program for Linux that needs no C library.
pub(super) fn static_name(version: &str, platform: &str) -> String {
    program_name(version, platform) + STATIC_SUFFIX
}

pub(super) fn package_name(version: &str, architecture: &str) -> String {
    format!("lockgate_{version}_{architecture}.deb")
}

/// A downloaded release with this program's version. Its list of checksums covers all platforms, including those whose
/// files were not downloaded.
pub(super) struct Download {
    folder: PathBuf,
    checksums_file: PathBuf,
    checksums_by_file_name: BTreeMap<String, String>,
}

impl Download {
    pub(super) fn read(folder: &Path) -> CliResult<Self> {
        let checksums_file = folder.join(format!("lockgate_{VERSION}_SHA256SUMS"));
        let text = text::read(&checksums_file).map_err(|error| {
            let hint = format!("--release must be a folder with the files of {VERSION}, the version of this program");
            CliError::File(format!("{} cannot be read; {hint}", checksums_file.display()), error)
        })?;

        let mut checksums_by_file_name = BTreeMap::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            let Some((name, checksum)) = parse_checksum_line(line) else {
                return Err(CliError::Text(format!(
                    "{} is not a list of checksums. Download it again.",
                    checksums_file.display()
                )));
            };
            checksums_by_file_name.insert(name, checksum);
        }
        Ok(Self { folder: folder.to_owned(), checksums_by_file_name, checksums_file })
    }

    /// The checksums of the programs, by platform. A platform has two if there is also a static build for it.
    pub(super) fn programs(&self) -> BTreeMap<String, BTreeSet<String>> {
        let prefix = format!("lockgate_{VERSION}_");
        let mut programs = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, checksum) in &self.checksums_by_file_name {
            if let Some(platform) = name.trim_end_matches(STATIC_SUFFIX).strip_prefix(&prefix)
                && is_platform(platform)
            {
                programs.entry(platform.to_owned()).or_default().insert(checksum.clone());
            }
        }
        programs
    }

    /// Reads the package for an architecture. The default is x86-64, unless the release has only one for ARM.
    pub(super) fn package(&self, architecture: Option<&str>) -> CliResult<BrokerPackage> {
        let has_package = |architecture| self.checksums_by_file_name.contains_key(&package_name(VERSION, architecture));
        let default_architecture = if !has_package(AMD64) && has_package(ARM64) { ARM64 } else { AMD64 };
        let name = package_name(VERSION, architecture.unwrap_or(default_architecture));

        let path = self.folder.join(&name);
        let checksums_file = self.checksums_file.display();
        let Some(checksum) = self.checksums_by_file_name.get(&name) else {
            return Err(CliError::Text(format!(
                "{checksums_file} does not list {name}. Pass a package with --package."
            )));
        };

        let package = BrokerPackage::read(&path)
            .map_err(|reason| CliError::Text(format!("{reason}. Download it, or pass a package with --package.")))?;
        if sha256(&package.content) != *checksum {
            let reason =
                format!("{} does not have the checksum in {checksums_file}. Download both again.", path.display());
            return Err(CliError::Text(reason));
        }
        Ok(package)
    }
}

/// Returns the file name and the checksum in a line that `sha256sum` has printed.
pub(super) fn parse_checksum_line(line: &str) -> Option<(String, String)> {
    let (checksum, name) = line.split_once(' ')?;
    if checksum.len() != SHA256_HEX_DIGITS || !checksum.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    // The name follows a space in text mode, and an asterisk in binary mode.
    let name = name.trim_start_matches([' ', '*']);
    Some((name.to_owned(), checksum.to_ascii_lowercase()))
}
