//! Chooses the package and the provider for `--update`, and warns of risky changes.
//!
//! A package with another checksum makes the next `terraform apply` replace every broker. A folder *names its release*
//! if it has [`RELEASE_FILE`], which records the checksums.

use lockgate_fleet::{BrokerPackage, is_older};

use super::binaries::{Binaries, PACKAGE, Sources};
use super::release::{PackageId, RELEASE_FILE, Release, VERSION, X86, own_platform};
use crate::failure::{CliError, CliResult};

/// Chooses the binaries for a folder that names no release.
pub(super) fn of_unnamed(sources: &Sources, warnings: &mut Vec<String>) -> CliResult<Binaries> {
    let old = own_package(sources);
    let package = sources.package(old.as_ref().map(|old| old.architecture.as_str()))?;
    let binaries = sources.binaries(Some(package))?;

    let new = binaries.release.package.as_ref().expect("it was made with a package");
    match old {
        Some(old) => warnings.extend(doubts(&old.version, &old.architecture, new)),
        None => warnings.push(format!(
            "the folder has no {PACKAGE} and names no release. The new package is version {} for {}: unless it is the very \
             file that the brokers run, the next apply replaces all of them. To avoid that, copy {PACKAGE} and terraform.d/ \
             from the person who applied last.",
            new.version, new.architecture
        )),
    }
    Ok(binaries)
}

/// Chooses the binaries for a folder that names its release. If the folder lacks that release's package, as a fresh clone
/// does, changing the package needs `force`: the user probably meant `--restore`.
pub(super) fn of_named(
    sources: &Sources,
    old: Release,
    force: bool,
    warnings: &mut Vec<String>,
) -> CliResult<Binaries> {
    // If this program belongs to the folder's release, keep that release. A package that is built from this program
    // could differ from the released one.
    let wants_other_files = force || sources.is_chosen();
    if !wants_other_files && old.has_program(&own_platform(), &sources.read_program()?) {
        return sources.restore(old);
    }

    let architecture = old.package.as_ref().map(|package| package.architecture.as_str());
    let package = match sources.package(architecture) {
        Ok(package) => Some(package),
        // A folder whose machines boot from an image can stay without a package.
        Err(_) if old.package.is_none() && !sources.is_chosen() => None,
        Err(error) => return Err(error),
    };
    let mut binaries = sources.binaries(package)?;

    let new = &mut binaries.release;
    // No broker changes, so the programs that others use with this release stay valid.
    if new.has_same_brokers(&old) {
        new.add_programs(&old);
        return Ok(binaries);
    }

    let replaces_package = old.package.is_some() && old.package != new.package;
    if !force && replaces_package && old.package != own_package(sources) {
        return Err(CliError::Text(format!(
            "{} names release {}, whose package is not in the folder. These files of {VERSION} have other checksums, so an \
             apply would replace every broker. To work with the running cluster, use --restore instead of --update, and pass \
             that release's files with --release. To change the release, add --force.",
            sources.output.join(RELEASE_FILE).display(),
            old.version,
        )));
    }

    warn_of_change(&old, new, warnings);
    Ok(binaries)
}

fn warn_of_change(old: &Release, new: &Release, warnings: &mut Vec<String>) {
    if let Some(package) = &new.package {
        warnings.extend(match &old.package {
            Some(before) => doubts(&before.version, &before.architecture, package),
            // A folder without a package was written with machines for x86-64.
            None => doubts(&old.version, X86, package),
        });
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

/// The package that the output folder has now. `None` if it is missing or unreadable.
fn own_package(sources: &Sources) -> Option<PackageId> {
    BrokerPackage::read(&sources.output.join(PACKAGE)).ok().as_ref().map(PackageId::of)
}

/// Returns warnings about an older version and about another architecture. They are no errors, because both can be
/// intended: a rollback, or a change of the machines' type.
fn doubts(old_version: &str, old_architecture: &str, new: &PackageId) -> Vec<String> {
    let mut doubts = Vec::new();
    if is_older(&new.version, old_version) {
        doubts.push(format!(
            "the new package, version {}, is older than the folder's, {old_version}. Its brokers may refuse the cluster's \
             settings and data. Unless this is a rollback, run --update with {old_version} or later before you apply.",
            new.version
        ));
    }
    if new.architecture != old_architecture {
        doubts.push(format!(
            "the new package is for {}, but the folder's machines were chosen for {old_architecture} and cannot run it. \
             Change machine_type before you apply, or run --update again with a package for {old_architecture} as --package.",
            new.architecture
        ));
    }
    doubts
}
