//! The provider in a folder: its address, its files in `terraform.d/`, and its block in Terraform's lock file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use lockgate_common::text;

use super::install::{InstallArgs, install};
use super::lock_file::Lock;
use super::release::{RELEASE_FILE, Release};
use super::terraformrc;
use crate::failure::{CliError, CliResult};
use crate::folder::{NewFile, OutputFolder};

/// Terraform's filesystem mirror: the folder in which it looks for providers before it asks a registry.
pub(super) const MIRROR_FOLDER: &str = "terraform.d/plugins";
pub(super) const LOCK_FILE: &str = ".terraform.lock.hcl";

/// The provider's source in a configuration and its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProviderAddress {
    /// An address under `.invalid`. That host can never exist (RFC 6761), so if `terraform.d/` is missing, Terraform
    /// cannot download another program in the provider's place.
    Local,
    /// The address in Terraform's registry. A configuration that has it keeps it, because its state refers to it.
    Registry,
}

impl ProviderAddress {
    /// The address in a folder that `lockgate init` wrote. For other folders, see [`FolderProvider::of`].
    pub(super) fn of(folder: &Path) -> Self {
        if names_source(folder, Self::Local.as_str()) { Self::Local } else { Self::Registry }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Local => "lockgate.invalid/lockgate/lockgate",
            Self::Registry => "registry.terraform.io/lockgate/lockgate",
        }
    }

    /// The folder with all versions of the provider, relative to the configuration's folder.
    pub(super) fn folder(self) -> String {
        format!("{MIRROR_FOLDER}/{}", self.as_str())
    }

    /// The program's path, relative to the configuration's folder.
    pub(super) fn file(self, version: &str, platform: &str) -> String {
        format!("{MIRROR_FOLDER}/{}", self.in_mirror(version, platform))
    }

    /// The program's path, relative to a mirror such as [`MIRROR_FOLDER`].
    pub(super) fn in_mirror(self, version: &str, platform: &str) -> String {
        format!("{}/{version}/{platform}/{}", self.as_str(), file_name(version))
    }

    /// The folder's lock file with the hashes of the release's programs for all platforms. This is not left to
    /// `terraform init`, which would record only the hash for its own platform.
    pub(super) fn lock_file(self, folder: &Path, release: &Release) -> CliResult<NewFile> {
        self.file_with_lock(folder, &Lock::of(release))
    }

    /// The folder's lock file, with `lock` as this provider's block.
    pub(super) fn file_with_lock(self, folder: &Path, lock: &Lock) -> CliResult<NewFile> {
        let old_text = read_locks(folder)?;
        let new_text = lock.put(&old_text, self.as_str());
        Ok(NewFile::new(LOCK_FILE, new_text))
    }

    /// `None` if the folder's lock file does not name the provider.
    pub(super) fn read_lock(self, folder: &Path) -> CliResult<Option<Lock>> {
        let lock = Lock::find(&read_locks(folder)?, self.as_str());
        // The version is checked because it is put into paths.
        if lock.as_ref().is_some_and(|lock| semver::Version::parse(&lock.version).is_err()) {
            let path = folder.join(LOCK_FILE);
            return Err(CliError::Text(format!("{} is damaged. Take it from version control.", path.display())));
        }
        Ok(lock)
    }
}

impl Lock {
    pub(super) fn of(release: &Release) -> Self {
        let checksums = release.programs.values().flatten();
        let hashes = checksums.map(|checksum| folder_hash(&release.version, checksum)).collect();
        Self { version: release.version.clone(), hashes }
    }

    /// Whether Terraform accepts the program with this SHA-256 checksum.
    pub(super) fn accepts_program(&self, checksum: &str) -> bool {
        self.hashes.contains(&folder_hash(&self.version, checksum))
    }
}

/// Empty if there is no lock file.
fn read_locks(folder: &Path) -> CliResult<String> {
    let path = folder.join(LOCK_FILE);
    match text::read(&path) {
        Ok(locks) => Ok(locks),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(CliError::File(format!("The file {} cannot be read", path.display()), error)),
    }
}

/// The provider of a folder that `lockgate init` did not write. An existing configuration keeps its provider address,
/// because Terraform's state refers to it.
pub(crate) struct FolderProvider {
    pub(super) address: ProviderAddress,
}

impl FolderProvider {
    /// The folder may not name the provider yet. It then gets the local address.
    pub(crate) fn of(folder: &Path) -> Self {
        let uses_registry =
            names_source(folder, "lockgate/lockgate") || names_source(folder, ProviderAddress::Registry.as_str());
        Self { address: if uses_registry { ProviderAddress::Registry } else { ProviderAddress::Local } }
    }

    /// The address as a configuration writes it: without the host if that is Terraform's registry.
    pub(crate) fn source(&self) -> &'static str {
        self.address.as_str().trim_start_matches("registry.terraform.io/")
    }

    /// Installs the provider from `release`, or else this program. Nothing is installed if the folder already has a
    /// provider or uses the registry's address.
    pub(crate) fn install(&self, folder: &Path, release: Option<PathBuf>) -> CliResult {
        if self.address == ProviderAddress::Local && !self.is_set_up_in(folder) {
            return install_first_provider(folder, release);
        }

        if self.address == ProviderAddress::Registry {
            eprintln!(
                "lockgate: warning: the provider stays {}; do not install it from the public registry",
                self.source()
            );
        } else if release.is_some() {
            eprintln!(
                "lockgate: warning: the folder keeps its provider; `lockgate provider install --update` changes it"
            );
        }

        let configs = terraformrc::files(|name| std::env::var_os(name));
        if let Some(warning) = terraformrc::warning(&configs, folder, self.address) {
            eprintln!("lockgate: warning: {warning}");
        }
        Ok(())
    }

    /// Whether the folder has the provider's files, or a release file from which `--restore` can add them.
    fn is_set_up_in(&self, folder: &Path) -> bool {
        folder.join(self.address.folder()).exists() || folder.join(RELEASE_FILE).exists()
    }
}

/// Installs the provider in a folder that has none, and keeps it out of version control.
fn install_first_provider(folder: &Path, release: Option<PathBuf>) -> CliResult {
    if !folder.join(".gitignore").exists() {
        let ignored = "# After a clone, run `lockgate provider install`; for terraform -chdir, add `. --user`.\n\
                       terraform.d/\n.terraform/\n*.tfstate\n*.tfstate.*\n";
        OutputFolder::overwriting(folder).write(".gitignore", ignored)?;
    }

    // The same as `lockgate provider install FOLDER --update`, which changes the lock file to this version.
    install(&InstallArgs { folder: Some(folder.to_owned()), user: false, release, update: true })?;
    Ok(())
}

/// Whether a `.tf` file in the folder contains this provider address in quotes.
fn names_source(folder: &Path, source: &str) -> bool {
    let quoted = format!("\"{source}\"");
    let Ok(entries) = std::fs::read_dir(folder) else { return false };
    entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "tf"))
        .any(|path| text::read(&path).is_ok_and(|text| text.contains(&quoted)))
}

fn file_name(version: &str) -> String {
    format!("terraform-provider-lockgate_v{version}")
}

/// Terraform's hash `h1` of a folder that contains only the provider: the checksum of the list of its files' checksums.
fn folder_hash(version: &str, checksum: &str) -> String {
    let list = format!("{checksum}  {}\n", file_name(version));
    let digest = ring::digest::digest(&ring::digest::SHA256, list.as_bytes());
    format!("h1:{}", BASE64_STANDARD.encode(digest))
}
