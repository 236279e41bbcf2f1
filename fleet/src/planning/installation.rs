//! Whether the payload has to be installed on a host, and whether the host can run it.

use super::PROGRAM;
use crate::inspection::Inspection;
use crate::package::PackageFormat;
use crate::payload::{Payload, PayloadKind};
use crate::plan::Change;

const MIB: u64 = 1 << 20;
const BUILD_CHECKSUM_DIGITS: usize = 8;
/// The system needs some space for its own logs.
const SPACE_MARGIN_BYTES: u64 = 16 * MIB;
const INSTALLED_BYTES_PER_PACKAGE_BYTE: u64 = 4;

/// Returns the change if the payload has to be installed, `None` if the host is up to date, and an error if the payload
/// must not replace the installed version.
pub(super) fn version_change(payload: &Payload, inspection: &Inspection) -> Result<Option<Change>, String> {
    let wanted = &payload.version;
    let installed = inspection.package_version.as_ref().or(inspection.version.as_ref());
    if let Some(installed) = installed
        && is_older(wanted, installed)
    {
        return Err(format!(
            "version {installed} is installed, but this is {wanted}; downgrades are not supported, so use {installed} or \
             newer"
        ));
    }

    let new_version = if payload.is_package() {
        package_to_install(payload, inspection)
    } else {
        program_to_install(payload, inspection)?
    };
    Ok(new_version.map(|to| Change::Version { from: installed.cloned(), to }))
}

/// Returns the package's version as the plan shows it, or `None` if the host already has this package.
fn package_to_install(payload: &Payload, inspection: &Inspection) -> Option<String> {
    let version = &payload.version;
    match &inspection.package_version {
        None => Some(format!("{version} (package)")),
        Some(installed_version) if installed_version != version => Some(version.clone()),
        Some(_) if is_other_build(payload, inspection) => Some(version_with_build(payload)),
        Some(_) => None,
    }
}

/// Returns the program's version as the plan shows it, or `None` if there is nothing to install. A program never
/// replaces a package.
fn program_to_install(payload: &Payload, inspection: &Inspection) -> Result<Option<String>, String> {
    let wanted = &payload.version;
    if let Some(package) = &inspection.package_version {
        if package == wanted {
            return Ok(None);
        }
        return Err(format!(
            "a package installed version {package}; to change it to {wanted}, set `package` to the .deb or .rpm of that version"
        ));
    }

    if !is_other_build(payload, inspection) {
        return Ok(None);
    }
    let has_same_version = inspection.version.as_ref() == Some(wanted);
    let label = if has_same_version { version_with_build(payload) } else { wanted.clone() };
    Ok(Some(label))
}

/// The version with the start of the checksum, which tells two builds of one version apart.
fn version_with_build(payload: &Payload) -> String {
    format!("{} (build {})", payload.version, &payload.sha256[..BUILD_CHECKSUM_DIGITS])
}

/// Whether the host's program is missing or differs from the payload's. `false` if the payload's checksum is unknown.
fn is_other_build(payload: &Payload, inspection: &Inspection) -> bool {
    let Some(wanted_sha256) = payload.program_sha256() else { return false };
    inspection.files.get(PROGRAM).is_none_or(|file| file.sha256 != wanted_sha256)
}

/// Whether the host keeps another program than the payload, because only a package can replace a package.
pub(crate) fn keeps_other_build(payload: &Payload, inspection: &Inspection) -> bool {
    !payload.is_package() && inspection.package_version.is_some() && is_other_build(payload, inspection)
}

/// Whether `wanted` is an older version. Forms other than Semantic Versioning are left to the package manager.
pub fn is_older(wanted: &str, installed: &str) -> bool {
    match (semver::Version::parse(wanted), semver::Version::parse(installed)) {
        (Ok(wanted), Ok(installed)) => wanted < installed,
        _ => false,
    }
}

pub(super) fn payload_problems(payload: &Payload, inspection: &Inspection) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(architecture) = payload.architecture
        && architecture != inspection.architecture
    {
        let remedy = "set `package` to one for its architecture";
        problems.push(format!(
            "the machine is {}, but the program is for {architecture}; {remedy}",
            inspection.architecture
        ));
    }

    match &payload.kind {
        PayloadKind::Program { glibc } => {
            if let Some(needed) = *glibc
                && inspection.glibc.is_none_or(|host_glibc| host_glibc < needed)
            {
                let host_glibc = inspection.glibc.map_or("none".to_owned(), |version| version.to_string());
                problems.push(format!("the program needs glibc {needed}, but the machine has {host_glibc}"));
            }
            check_space(inspection, "/usr/bin", payload.size_bytes, &mut problems);
        }
        PayloadKind::Package { format, name } => {
            if inspection.package_format != Some(*format) {
                let wanted = if inspection.package_format == Some(PackageFormat::Deb) { "a .deb" } else { "an .rpm" };
                problems.push(format!("{name} does not match the machine's distribution, which needs {wanted}"));
            }
            check_space(inspection, "/var/cache", payload.size_bytes, &mut problems);
            check_space(inspection, "/usr/bin", payload.size_bytes * INSTALLED_BYTES_PER_PACKAGE_BYTE, &mut problems);
        }
    }
    problems
}

fn check_space(inspection: &Inspection, folder: &str, added_bytes: u64, problems: &mut Vec<String>) {
    let free_bytes = inspection.free_bytes_by_folder.get(folder).copied().unwrap_or_default();
    let needed_bytes = added_bytes + SPACE_MARGIN_BYTES;
    if free_bytes < needed_bytes {
        problems.push(format!(
            "{folder} has {} MiB of free space, but {} MiB are needed",
            free_bytes / MIB,
            needed_bytes / MIB
        ));
    }
}
