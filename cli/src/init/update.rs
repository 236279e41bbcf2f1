//! Chooses the package and the provider for `--update`, and warns of risky changes.
//!
//! A package with another checksum makes the next `terraform apply` replace every broker.

use lockgate_fleet::{BrokerPackage, is_older};

use super::binaries::{Binaries, PACKAGE_FILE, Sources};
use super::provider::ProviderAddress;
use super::release::{AMD64, PackageId, RELEASE_FILE, Release, VERSION, own_platform};
use crate::failure::{CliError, CliResult};

/// Chooses the binaries for a folder that has no release file.
pub(super) fn without_release_file(sources: &Sources, warnings: &mut Vec<String>) -> CliResult<Binaries> {
    // With the registry's address, `terraform init` in a clone would ask the public registry for the provider.
    if sources.address != ProviderAddress::Local {
        let (old_source, new_source) = (sources.address.as_str(), ProviderAddress::Local.as_str());
        return Err(CliError::Text(format!(
            "{} has no {RELEASE_FILE}, and its provider is not {new_source}. Run `terraform state replace-provider \
             {old_source} {new_source}`, set that `source` in versions.tf, and repeat this command.",
            sources.output.display()
        )));
    }

    let old_package = package_in_folder(sources);
    let architecture = old_package.as_ref().map(|package| package.architecture.as_str());
    let package = sources.package(architecture)?;
    let binaries = sources.binaries(Some(package))?;

    let new_package = binaries.release.package.as_ref().expect("it was made with a package");
    match old_package {
        Some(old_package) => warnings.extend(package_change_warnings(&old_package.version, &old_package.architecture, new_package)),
        None => warnings.push(format!(
            "the folder has no {PACKAGE_FILE} and names no release. The new package is version {} for {}: unless it is the very \
             file that the brokers run, the next apply replaces all of them. To avoid that, copy {PACKAGE_FILE} and terraform.d/ \
             from the person who applied last.",
            new_package.version, new_package.architecture
        )),
    }
    Ok(binaries)
}

/// Chooses the binaries for a folder that names its release. The first case that applies decides:
///
/// 1. This program belongs to that release, and no flag asks for a change. The release stays.
/// 2. The new release has the same version and package. It gets the programs of both.
/// 3. The package would change, but the folder lacks the old one, as a fresh clone does. Without `force` that is an
///    error, because the user probably meant `--restore`.
/// 4. The new release replaces the old one, with warnings about risks.
pub(super) fn with_release_file(
    sources: &Sources,
    old_release: Release,
    force: bool,
    warnings: &mut Vec<String>,
) -> CliResult<Binaries> {
    // Keeping the release matters because a package that is built from this program could differ from the released one.
    let is_change_requested = force || sources.is_chosen();
    if !is_change_requested && includes_this_program(&old_release, sources)? {
        return sources.restore(old_release);
    }

    let package = successor_package(sources, &old_release)?;
    let mut binaries = sources.binaries(package)?;

    let new_release = &mut binaries.release;
    if new_release.has_same_brokers(&old_release) {
        // The version and the package stay the same, so the providers in other clones of the folder remain valid.
        new_release.add_programs(&old_release);
        return Ok(binaries);
    }

    if !force && replaces_absent_package(sources, &old_release, new_release) {
        return Err(CliError::Text(format!(
            "{} names release {}, whose package is not in the folder. These files of {VERSION} have other checksums, so an \
             apply would replace every broker. To work with the running cluster, use --restore instead of --update, and pass \
             that release's files with --release. To change the release, add --force.",
            sources.output.join(RELEASE_FILE).display(),
            old_release.version,
        )));
    }

    warn_of_change(&old_release, new_release, warnings);
    Ok(binaries)
}

fn includes_this_program(release: &Release, sources: &Sources) -> CliResult<bool> {
    let this_program = sources.read_program()?;
    Ok(release.has_program(&own_platform(), &this_program))
}

/// The package of `--package` or `--release`, or else one that is built from this program.
fn successor_package(sources: &Sources, old_release: &Release) -> CliResult<Option<BrokerPackage>> {
    // A folder whose machines boot from an image can stay without a package, unless one of those flags is given.
    let is_optional = old_release.package.is_none() && !sources.is_chosen();
    let architecture = old_release.package.as_ref().map(|package| package.architecture.as_str());
    match sources.package(architecture) {
        Ok(package) => Ok(Some(package)),
        Err(_) if is_optional => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether the new release replaces a package that the old release names but the folder does not contain.
fn replaces_absent_package(sources: &Sources, old: &Release, new: &Release) -> bool {
    if old.package.is_none() || old.package == new.package {
        return false;
    }
    let has_old_package = package_in_folder(sources) == old.package;
    !has_old_package
}

fn warn_of_change(old: &Release, new: &Release, warnings: &mut Vec<String>) {
    if let Some(new_package) = &new.package {
        let package_warnings = match &old.package {
            Some(old_package) => package_change_warnings(&old_package.version, &old_package.architecture, new_package),
            // A folder without a package was written with machines for x86-64.
            None => package_change_warnings(&old.version, AMD64, new_package),
        };
        warnings.extend(package_warnings);
    }

    if is_older(VERSION, &old.version) {
        warnings.push(format!("the provider and the modules of {VERSION} replace the newer ones of {}.", old.version));
    }

    let lost_platforms: Vec<_> =
        old.programs.keys().filter(|platform| !new.programs.contains_key(*platform)).cloned().collect();
    if !lost_platforms.is_empty() {
        let list = lost_platforms.join(", ");
        warnings
            .push(format!("the new release has no provider for {list}. Pass a release that has one with --release."));
    }
}

fn package_in_folder(sources: &Sources) -> Option<PackageId> {
    BrokerPackage::read(&sources.output.join(PACKAGE_FILE)).ok().as_ref().map(PackageId::of)
}

/// Returns warnings about an older version and about another architecture. They are no errors, because both can be
/// intended: a rollback, or a change of the machines' type.
fn package_change_warnings(old_version: &str, old_architecture: &str, new: &PackageId) -> Vec<String> {
    let mut warnings = Vec::new();
    if is_older(&new.version, old_version) {
        warnings.push(format!(
            "the new package, version {}, is older than the folder's, {old_version}. Its brokers may refuse the cluster's \
             settings and data. Unless this is a rollback, run --update with {old_version} or later before you apply.",
            new.version
        ));
    }
    if new.architecture != old_architecture {
        warnings.push(format!(
            "the new package is for {}, but machines that were chosen for {old_architecture} cannot run it. If the folder \
             sets machine_type, change it before you apply. Or run --update again with a package for {old_architecture} as --package.",
            new.architecture
        ));
    }
    warnings
}
