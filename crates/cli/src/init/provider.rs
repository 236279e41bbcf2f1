//! The provider in a folder: its address, its files in `terraform.d/`, and its block in Terraform's lock file.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::binaries::Sources;
use super::release::{RELEASE_FILE, Release};
use super::terraformrc;
use crate::failure::{CliError, CliResult};
use crate::folder::{NewFile, OutputFolder};

/// Terraform looks for providers there before it asks a registry.
pub(super) const MIRROR: &str = "terraform.d/plugins";
pub(super) const LOCK_FILE: &str = ".terraform.lock.hcl";

/// The provider's source in a configuration and its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProviderAddress {
    /// Its host can never exist (RFC 6761), so without `terraform.d/` no registry supplies another program.
    Local,
    /// The address in Terraform's registry, which folders use that do not name their release.
    Registry,
}

impl ProviderAddress {
    /// The address that the folder's configuration uses.
    pub(super) fn of(folder: &Path) -> Self {
        if names_source(folder, Self::Local.as_str()) { Self::Local } else { Self::Registry }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Local => "lockgate.invalid/lockgate/lockgate",
            Self::Registry => "registry.terraform.io/lockgate/lockgate",
        }
    }

    /// The folder of all versions.
    pub(super) fn folder(self) -> String {
        format!("{MIRROR}/{}", self.as_str())
    }

    pub(super) fn file(self, version: &str, platform: &str) -> String {
        format!("{}/{version}/{platform}/{}", self.folder(), file_name(version))
    }

    /// The folder's lock file with the release's programs. `terraform init` would record only those of its own platform.
    pub(super) fn lock_file(self, folder: &Path, release: &Release) -> CliResult<NewFile> {
        let path = folder.join(LOCK_FILE);
        match std::fs::read_to_string(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(CliError::File(format!("The file {} cannot be read", path.display()), error))
            }
            locks => Ok(NewFile::new(LOCK_FILE, self.lock(&locks.unwrap_or_default(), release))),
        }
    }

    /// Replaces or adds the provider's block, in Terraform's format, and keeps all other lines.
    fn lock(self, locks: &str, release: &Release) -> String {
        let head = format!("provider \"{}\" {{", self.as_str());
        let checksums = release.programs.values().flatten();
        let hashes: BTreeSet<_> = checksums.map(|checksum| folder_hash(&release.version, checksum)).collect();
        let hashes: String = hashes.iter().map(|hash| format!("    \"{hash}\",\n")).collect();
        let block = format!("{head}\n  version = \"{}\"\n  hashes = [\n{hashes}  ]\n}}\n", release.version);

        let mut lines = locks.lines();
        let line = |line| format!("{line}\n");
        let before: String = lines.by_ref().take_while(|line| line.trim() != head).map(line).collect();
        let after: String = lines.skip_while(|line| line.trim() != "}").skip(1).map(line).collect();
        let gap = if before.is_empty() || before.ends_with("\n\n") { "" } else { "\n" };
        format!("{before}{gap}{block}{after}")
    }
}

/// The provider of a folder that is not one of `lockgate init`. An existing folder keeps the address that is in its state.
pub(crate) struct FolderProvider(ProviderAddress);

impl FolderProvider {
    pub(crate) fn of(folder: &Path) -> Self {
        let is_old =
            ["lockgate/lockgate", ProviderAddress::Registry.as_str()].iter().any(|it| names_source(folder, it));
        Self(if is_old { ProviderAddress::Registry } else { ProviderAddress::Local })
    }

    pub(crate) fn source(&self) -> &'static str {
        self.0.as_str().trim_start_matches("registry.terraform.io/")
    }

    /// Makes this program the folder's provider, unless the folder has one or gets it elsewhere.
    pub(crate) fn install(&self, folder: &Path) -> CliResult {
        let Self(address) = *self;
        if address == ProviderAddress::Registry {
            eprintln!(
                "lockgate: warning: the provider stays {}; do not install it from the public registry",
                self.source()
            );
        } else if !folder.join(address.folder()).exists() && !folder.join(RELEASE_FILE).exists() {
            let program = &std::env::current_exe()?;
            let binaries = Sources { program, package: None, release: None, output: folder, address }.binaries(None)?;
            let mut files = vec![address.lock_file(folder, &binaries.release)?];
            files.extend(binaries.into_files(address));
            let output = OutputFolder::new(folder.to_owned(), true, "");
            files.iter().try_for_each(|file| output.write_file(file))?;
        }
        if let Some(warning) = terraformrc::warning(&terraformrc::files(|name| std::env::var_os(name)), folder, address)
        {
            eprintln!("lockgate: warning: {warning}");
        }
        Ok(())
    }
}

fn names_source(folder: &Path, source: &str) -> bool {
    let quoted = format!("\"{source}\"");
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut configuration = files.filter(|path| path.extension().is_some_and(|extension| extension == "tf"));
    configuration.any(|path| std::fs::read_to_string(path).is_ok_and(|text| text.contains(&quoted)))
}

fn file_name(version: &str) -> String {
    format!("terraform-provider-lockgate_v{version}")
}

/// Terraform's hash `h1` of a folder that contains only the provider: the checksum of the list of its files' checksums.
fn folder_hash(version: &str, checksum: &str) -> String {
    let list = format!("{checksum}  {}\n", file_name(version));
    format!("h1:{}", BASE64_STANDARD.encode(ring::digest::digest(&ring::digest::SHA256, list.as_bytes())))
}

#[cfg(test)]
mod tests {
    use rand::Rng;
    use rand::seq::IndexedRandom;

    use super::*;

    fn release(version: &str) -> Release {
        let programs = [("linux_amd64".to_owned(), BTreeSet::from(["0".repeat(64)]))].into();
        Release { version: version.to_owned(), package: None, programs }
    }

    #[test]
    fn lock_replaces_only_the_block_of_the_provider() {
        let other = |name: &str| format!("provider \"{name}\" {{\n  version = \"1.0.0\"\n  hashes = [\n  ]\n}}\n");
        let others = [other("a.example/a/a"), other(ProviderAddress::Registry.as_str()), "# A comment.\n".to_owned()];
        let lock = |locks: &str, version| ProviderAddress::Local.lock(locks, &release(version));
        let old = lock("", "1.0.0");
        let new = lock("", "2.0.0");
        for seed in 0..100 {
            let mut random = lockgate_seed::rng(seed);
            let count = random.random_range(1..5);
            let mut blocks: Vec<&str> = (0..count).map(|_| others.choose(&mut random).expect("one").as_str()).collect();
            assert_eq!(lock(&blocks.join("\n"), "2.0.0"), format!("{}\n{new}", blocks.join("\n")), "seed {seed}");
            let place = random.random_range(0..=count);
            blocks.insert(place, &old);
            let before = blocks.join("\n");
            blocks[place] = &new;
            assert_eq!(lock(&before, "2.0.0"), blocks.join("\n"), "seed {seed}");
            assert_eq!(lock(&before.replace('\n', "\r\n"), "2.0.0"), blocks.join("\n"), "seed {seed}");
        }
    }
}
