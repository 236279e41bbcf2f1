//! The release file of a Terraform folder. It records the checksums of the broker's package and of the provider, so
//! that every clone of the folder uses the same ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use lockgate_common::text;
use lockgate_fleet::{BrokerPackage, sha256};
use semver::Version;
use serde::{Deserialize, Serialize};

use super::git_modules::check_url;
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

/// The file that names the folder's release. The module `presets` reads it too.
pub(super) const RELEASE_FILE: &str = "lockgate-release.json";
/// The version of this program, and of its modules.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(super) const AMD64: &str = "amd64";
pub(super) const ARM64: &str = "arm64";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Release {
    pub(super) version: String,
    /// `None` if the machines boot from an image instead of installing a package.
    pub(super) package: Option<PackageId>,
    /// For each of Terraform's platforms, the SHA-256 checksums of the builds of `lockgate` that may be the provider.
    pub(super) programs: BTreeMap<String, BTreeSet<String>>,
    /// The Git repository from which Terraform takes the modules. `None` if the folder has a copy of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) modules_url: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct PackageId {
    pub(super) version: String,
    /// The architecture as Debian names it.
    pub(super) architecture: String,
    pub(super) sha256: String,
}

impl PackageId {
    pub(super) fn of(package: &BrokerPackage) -> Self {
        let architecture = if package.is_arm { ARM64 } else { AMD64 }.to_owned();
        Self { version: package.version.clone(), architecture, sha256: sha256(&package.content) }
    }
}

impl Release {
    pub(super) fn read(folder: &Path) -> CliResult<Option<Self>> {
        let path = folder.join(RELEASE_FILE);
        let content = match text::read(&path) {
            Ok(content) => content,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(CliError::File(format!("The file {} cannot be read", path.display()), error)),
        };

        let damaged = |reason: &dyn std::fmt::Display| {
            CliError::Text(format!("{} is damaged: {reason}. Take it from version control.", path.display()))
        };
        let release: Self = serde_json::from_str(&content).map_err(|error| damaged(&error))?;
        // The version and the platforms are checked because they are put into paths.
        let is_valid =
            Version::parse(&release.version).is_ok() && release.programs.keys().all(|name| is_platform(name));
        if !is_valid {
            return Err(damaged(&"it has an invalid version or platform"));
        }
        if let Some(Err(reason)) = release.modules_url.as_deref().map(check_url) {
            return Err(damaged(&format!("modules_url {reason}")));
        }
        Ok(Some(release))
    }

    pub(super) fn to_file(&self) -> NewFile {
        NewFile::new(RELEASE_FILE, serde_json::to_string_pretty(self).expect("all keys are texts") + "\n")
    }

    pub(super) fn has_program(&self, platform: &str, content: &[u8]) -> bool {
        self.programs.get(platform).is_some_and(|checksums| checksums.contains(&sha256(content)))
    }

    /// Whether both have the same version and package, so that a change from one to the other replaces no broker.
    pub(super) fn has_same_brokers(&self, other: &Self) -> bool {
        self.version == other.version && self.package == other.package
    }

    pub(super) fn add_programs(&mut self, other: &Self) {
        for (platform, checksums) in &other.programs {
            self.programs.entry(platform.clone()).or_default().extend(checksums.iter().cloned());
        }
    }
}

/// Whether `name` has the form of a Terraform platform: a system and a processor, such as `linux_amd64`.
pub(super) fn is_platform(name: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'));
    name.split_once('_').is_some_and(|(system, processor)| is_word(system) && is_word(processor))
}

/// This machine's system and processor as Terraform names them.
pub(super) fn own_platform() -> String {
    let system = if std::env::consts::OS == "macos" { "darwin" } else { std::env::consts::OS };
    let processor = match std::env::consts::ARCH {
        "x86_64" => AMD64,
        "aarch64" => ARM64,
        other => other,
    };
    format!("{system}_{processor}")
}
