//! Finds the binaries that an output folder needs: the package and the programs. They are not in version control.
//!
//! The *package* is the `.deb` that the brokers' machines install. A *program* is a build of `lockgate` for one
//! platform, which Terraform runs as the provider. To *pack* this program is to build a package from it.
//!
//! A [`Release`] has only the checksums of these files, and [`Binaries`] adds their contents. There are two ways to get them:
//!
//! - [`Sources::binaries`] makes a new release from the files at hand.
//! - [`Sources::restore`] takes an existing release, and searches for files with its checksums.
//!
//! The search covers the folder of `--release` (a [`Download`]), the output folder, and this program itself.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use lockgate_fleet::{BrokerPackage, sha256};

use super::download::{self, Download};
use super::provider::ProviderAddress;
use super::release::{PackageId, RELEASE_FILE, Release, VERSION, own_platform};
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

pub(super) const PACKAGE_FILE: &str = "lockgate.deb";

pub(super) struct Sources<'a> {
    /// This program, which is also the provider.
    pub(super) program: &'a Path,
    /// The file that `--package` names.
    pub(super) package: Option<&'a Path>,
    /// The folder that `--release` names.
    pub(super) release: Option<&'a Path>,
    /// The output folder, which may already have binaries from an earlier run.
    pub(super) output: &'a Path,
    /// The provider's address in Terraform, which decides the programs' paths in the output folder.
    pub(super) address: ProviderAddress,
}

/// A release, and those of its files that are on this machine.
pub(super) struct Binaries {
    pub(super) release: Release,
    /// `None` if the machines boot from an image instead.
    package: Option<BrokerPackage>,
    /// The contents of the programs, by platform.
    programs: BTreeMap<String, Vec<u8>>,
}

impl Sources<'_> {
    /// Whether the user has chosen a package or a release, instead of this program.
    pub(super) fn is_chosen(&self) -> bool {
        self.package.is_some() || self.release.is_some()
    }

    /// Reads the package of `--package`, or else that of `--release`. Without either flag, it packs this program.
    /// `architecture` only selects among the packages of a release.
    pub(super) fn package(&self, architecture: Option<&str>) -> CliResult<BrokerPackage> {
        let to_error = |reason: String| CliError::Text(format!("{reason}."));
        if let Some(path) = self.package {
            BrokerPackage::read(path).map_err(to_error)
        } else if let Some(folder) = self.release {
            Download::read(folder)?.package(architecture)
        } else {
            self.pack_program().map_err(to_error)
        }
    }

    fn pack_program(&self) -> Result<BrokerPackage, String> {
        let package = BrokerPackage::of_program(self.program).map_err(|reason| {
            format!(
                "{reason}. Pass the files of release {VERSION} with --release, or its .deb for Linux with --package"
            )
        })?;
        crate::warn_of_development_build();
        Ok(package)
    }

    /// Describes a release of this version that has no package, only the programs.
    pub(super) fn release_without_package(&self) -> CliResult<Release> {
        Ok(self.binaries(None)?.release)
    }

    /// Makes a release of this version from the package and the programs of `--release`. If no program is listed for
    /// this platform, this program is added.
    pub(super) fn binaries(&self, package: Option<BrokerPackage>) -> CliResult<Binaries> {
        let id = package.as_ref().map(PackageId::of);
        let mut release =
            Release { version: VERSION.to_owned(), package: id, programs: BTreeMap::new(), modules_url: None };
        if let Some(folder) = self.release {
            release.programs = Download::read(folder)?.programs();
        }

        let mut found_programs = self.find_programs(&release);
        let platform = own_platform();
        if !release.programs.contains_key(&platform) {
            let content = self.read_program()?;
            release.programs.insert(platform.clone(), BTreeSet::from([sha256(&content)]));
            found_programs.insert(platform, content);
        }

        self.require_own_program(&found_programs)?;
        Ok(Binaries { release, package, programs: found_programs })
    }

    /// Fails if `--release` is given, but its program for this platform was not found.
    fn require_own_program(&self, found_programs: &BTreeMap<String, Vec<u8>>) -> CliResult {
        let platform = own_platform();
        if let Some(folder) = self.release
            && !found_programs.contains_key(&platform)
        {
            let path = folder.join(download::program_name(VERSION, &platform));
            let reason = format!("{} is missing or does not have the release's checksum", path.display());
            return Err(CliError::Text(format!("{reason}. Download it again.")));
        }
        Ok(())
    }

    /// Finds the package and the programs that have the release's checksums. Fails if the package or this platform's
    /// program is not found.
    pub(super) fn restore(&self, release: Release) -> CliResult<Binaries> {
        let programs = self.find_programs(&release);
        let has_own_program = programs.contains_key(&own_platform());

        let mut package = None;
        if let Some(id) = &release.package {
            // Packing is tried only if the release's program for this platform was found, which may be this one.
            let may_pack = has_own_program;
            let Some(found_package) = self.find_package(id, may_pack) else {
                return Err(self.missing_files_error(&release.version, Some(id), has_own_program));
            };
            package = Some(found_package);
        }

        if !has_own_program {
            return Err(self.missing_files_error(&release.version, None, has_own_program));
        }
        Ok(Binaries { release, package, programs })
    }

    fn missing_files_error(
        &self,
        version: &str,
        missing_package: Option<&PackageId>,
        has_own_program: bool,
    ) -> CliError {
        let mut missing_files = Vec::new();
        if let Some(id) = missing_package {
            let name = download::package_name(&id.version, &id.architecture);
            missing_files.push(format!("{name} (SHA-256 {})", id.sha256));
        }
        if !has_own_program {
            missing_files.push(download::program_name(version, &own_platform()));
        }

        let mut advice = format!(
            "Pass a folder with that release's files with --release. If it was built from source, pass one with a copy of \
             {PACKAGE_FILE} and terraform.d/ of the person who built it."
        );
        if !has_own_program {
            advice += &format!(
                " To add this program to the release instead, it has to be version {version}: run --update with the release's \
                 package as --package, and commit the changes."
            );
        }
        CliError::Text(format!(
            "{} names release {version}, and no file here has the checksum of its {}. {advice}",
            self.output.join(RELEASE_FILE).display(),
            missing_files.join(" and "),
        ))
    }

    pub(super) fn read_program(&self) -> CliResult<Vec<u8>> {
        std::fs::read(self.program)
            .map_err(|error| CliError::File(format!("The program {} cannot be read", self.program.display()), error))
    }

    /// The paths at which to look for a file. `--release` may be a download of a release or a copy of an output folder,
    /// so both of the file's names are tried there.
    fn places(&self, name_in_release: &str, name_in_output: &str) -> Vec<PathBuf> {
        let mut places = Vec::new();
        if let Some(folder) = self.release {
            places.push(folder.join(name_in_release));
            places.push(folder.join(name_in_output));
        }
        places.push(self.output.join(name_in_output));
        places
    }

    /// Reads the release's programs that are on this machine, by platform. Those for other platforms are included,
    /// since Terraform may run under emulation or on another machine.
    fn find_programs(&self, release: &Release) -> BTreeMap<String, Vec<u8>> {
        let mut programs = BTreeMap::new();
        for platform in release.programs.keys() {
            let program =
                self.find_program(&release.version, platform, |content| release.has_program(platform, content));
            if let Some(content) = program {
                programs.insert(platform.clone(), content);
            }
        }
        programs
    }

    /// Reads the first program for a platform whose content `accepts` approves.
    pub(super) fn find_program(
        &self,
        version: &str,
        platform: &str,
        accepts: impl Fn(&[u8]) -> bool,
    ) -> Option<Vec<u8>> {
        let places = self.program_places(version, platform);
        places.iter().filter_map(|path| std::fs::read(path).ok()).find(|content| accepts(content))
    }

    /// The paths at which to look for a program, the preferred one first. A release has two builds for Linux: the usual
    /// one, which needs glibc, and a static one, which lacks Kerberos.
    fn program_places(&self, version: &str, platform: &str) -> Vec<PathBuf> {
        let name_in_release = download::program_name(version, platform);
        let name_in_output = self.address.file(version, platform);
        let usual_build = self.places(&name_in_release, &name_in_output);
        let this_program = if platform == own_platform() { vec![self.program.to_owned()] } else { Vec::new() };
        let static_build = match self.release {
            Some(folder) => vec![folder.join(download::static_name(version, platform))],
            None => Vec::new(),
        };

        if crate::runs_without_glibc() {
            // This machine may have no glibc, and then the usual build would not start.
            [this_program, static_build, usual_build].concat()
        } else {
            [usual_build, this_program, static_build].concat()
        }
    }

    /// Finds the package with this checksum. With `may_pack`, the last resort is to pack this program: packing is
    /// reproducible, so the checksum matches if the package was made that way.
    fn find_package(&self, id: &PackageId, may_pack: bool) -> Option<BrokerPackage> {
        let name_in_release = download::package_name(&id.version, &id.architecture);
        let mut places = self.places(&name_in_release, PACKAGE_FILE);
        if let Some(chosen_package) = self.package {
            places.insert(0, chosen_package.to_owned());
        }

        let has_checksum = |package: &BrokerPackage| sha256(&package.content) == id.sha256;
        for path in &places {
            if let Ok(package) = BrokerPackage::read(path)
                && has_checksum(&package)
            {
                return Some(package);
            }
        }

        if !may_pack {
            return None;
        }
        BrokerPackage::of_program(self.program).ok().filter(has_checksum)
    }
}

impl Binaries {
    pub(super) fn into_files(self, address: ProviderAddress) -> Vec<NewFile> {
        let mut files = Vec::new();
        if let Some(package) = self.package {
            files.push(NewFile::new(PACKAGE_FILE, package.content.to_vec()));
        }
        for (platform, content) in self.programs {
            files.push(NewFile::executable(address.file(&self.release.version, &platform), content));
        }
        files
    }
}

/// Removes the package and the provider of an earlier run.
pub(super) fn remove(output: &Path, address: ProviderAddress) -> CliResult {
    let package = output.join(PACKAGE_FILE);
    let providers = output.join(address.folder());
    let failed = |path: &Path, error| CliError::File(format!("{} cannot be replaced", path.display()), error);

    if package.exists() {
        std::fs::remove_file(&package).map_err(|error| failed(&package, error))?;
    }
    if providers.exists() {
        std::fs::remove_dir_all(&providers).map_err(|error| failed(&providers, error))?;
    }
    Ok(())
}
