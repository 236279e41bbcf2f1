//! Projects for Ansible and Packer, and the package alone.
//!
//! A package's file name contains its version, so the previous package stays for a rollback. The project finds the
//! current one through a symbolic link (Ansible) or a file of variables (Packer).

mod packer;

use std::io::{self, ErrorKind};
use std::path::Path;

use lockgate_fleet::BrokerPackage;

use super::binaries::{PACKAGE_FILE, Sources};
use super::download::package_name;
use super::modules::MODULES_FOLDER;
use super::release::{PackageId, RELEASE_FILE};
use super::{COLLECTION, InitArgs, WriteReport, alerts, owned_files, secrets, unused_options};
use crate::failure::{CliError, CliResult};
use crate::folder::{NewFile, OutputFolder};
pub(super) use packer::Builder;

const COLLECTION_FOLDER: &str = "collections/ansible_collections/lockgate/cluster";
/// The variables with which Packer finds the package. For Ansible, [`PACKAGE_FILE`] is a link to it.
const PACKAGE_VARIABLES_FILE: &str = "package.auto.pkrvars.hcl";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tool {
    Ansible,
    Packer,
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Self::Ansible => "Ansible",
            Self::Packer => "Packer",
        }
    }

    fn of(folder: &Path) -> Option<Self> {
        if folder.join(PACKAGE_VARIABLES_FILE).exists() {
            return Some(Self::Packer);
        }

        // The link to the package marks an Ansible project. So does the collection, because copying a folder may turn
        // the link into a plain file.
        let has_collection = folder.join(COLLECTION_FOLDER).is_dir() && folder.join("ansible.cfg").exists();
        let has_ansible_files = folder.join(PACKAGE_FILE).is_symlink() || has_collection;
        // A folder with a release file belongs to Terraform, even if it has such files.
        if has_ansible_files && !folder.join(RELEASE_FILE).exists() { Some(Self::Ansible) } else { None }
    }

    /// The files that `--update` replaces.
    fn lockgate_files(self, builders: &[Builder]) -> Vec<NewFile> {
        let mut files = Vec::new();
        for (path, text) in COLLECTION {
            files.push(NewFile::new(format!("{COLLECTION_FOLDER}/{path}"), *text));
        }

        if self == Self::Packer {
            files.extend(packer::files(builders));
        }
        files
    }

    /// The files that belong to the user once they are written.
    fn user_files(self, name: &str, alert_address: Option<&str>) -> Vec<NewFile> {
        match self {
            Self::Ansible => ansible_files(name, alert_address),
            Self::Packer => vec![
                NewFile::new("README.md", include_str!("packer.md")),
                NewFile::new("image.auto.pkrvars.hcl", include_str!("image.auto.pkrvars.hcl")),
                NewFile::new("user-data", include_str!("../../../../packer/user-data")),
                NewFile::new(".gitignore", "lockgate_*.deb\nmanifest.json\nqemu/\n__pycache__/\n"),
            ],
        }
    }

    fn next_step(self) -> &'static str {
        match self {
            Self::Ansible => "`ansible-playbook lockgate.cluster.upgrade` installs the package.",
            Self::Packer => "The next `packer build` uses the package.",
        }
    }
}

fn ansible_files(name: &str, webhook: Option<&str>) -> Vec<NewFile> {
    let inventory =
        include_str!("inventory.yml").replace("@NAME@", name).replace("# @RECEIVER@", &alerts::inventory_line(webhook));
    let ignored = format!("metrics.token\n{}\nlockgate_*.deb\n__pycache__/\n", alerts::WEBHOOK_URL_FILE);

    let mut files = vec![
        NewFile::new("README.md", include_str!("ansible.md").replace("@NAME@", name)),
        NewFile::new("ansible.cfg", include_str!("ansible.cfg")),
        NewFile::new("inventory.yml", inventory),
        NewFile::secret("metrics.token", &secrets::password()),
        NewFile::new(".gitignore", ignored),
    ];
    if let Some(url) = webhook {
        files.push(NewFile::secret(alerts::WEBHOOK_URL_FILE, url));
    }
    files
}

pub(super) fn write(
    tool: Tool,
    args: &InitArgs,
    alert_address: Option<&str>,
    sources: &Sources,
    warnings: &mut Vec<String>,
) -> CliResult<WriteReport> {
    refuse_options_of_clouds(args)?;
    if args.update {
        update_project(tool, args, sources, warnings)
    } else {
        create_project(tool, args, alert_address, sources, warnings)
    }
}

fn create_project(
    tool: Tool,
    args: &InitArgs,
    alert_address: Option<&str>,
    sources: &Sources,
    warnings: &mut Vec<String>,
) -> CliResult<WriteReport> {
    let has_project = Tool::of(&args.output) == Some(tool);
    let advice_if_files_exist =
        if has_project { "update it with --update" } else { "move these files away, and merge them afterwards" };
    let folder = OutputFolder::without_overwriting(&args.output, advice_if_files_exist);

    let lockgate_files = tool.lockgate_files(&args.builders);
    let mut files = tool.user_files(args.cluster_name(), alert_address);
    files.push(owned_files::checksums_file(&lockgate_files));
    files.extend(lockgate_files);

    // If one of these names is taken, fail before anything is written.
    let mut needed_names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
    needed_names.extend([PACKAGE_FILE, PACKAGE_VARIABLES_FILE]);
    folder.check(&needed_names)?;

    let package = read_package(args, sources, warnings)?;
    let names = write_project(tool, files, &package, &folder)?;
    let summary = format!("Wrote a project for {} to FOLDER. See FOLDER/README.md for the next steps.", tool.name());
    Ok(WriteReport { files: names, summary })
}

fn update_project(
    tool: Tool,
    args: &InitArgs,
    sources: &Sources,
    warnings: &mut Vec<String>,
) -> CliResult<WriteReport> {
    if Tool::of(&args.output) != Some(tool) {
        let tool_name = tool.name();
        let folder = args.output.display();
        return Err(CliError::Text(format!(
            "{folder} has no project for {tool_name}; without --update a new one is written."
        )));
    }
    if tool == Tool::Ansible {
        unused_options::refuse_for_ansible(args)?;
    }

    let package = read_package(args, sources, warnings)?;
    let builders = if args.builders.is_empty() { packer::builders_in(&args.output) } else { args.builders.clone() };
    let mut files = tool.lockgate_files(&builders);
    owned_files::remove(&args.output, &[COLLECTION_FOLDER.to_owned()], &files)?;
    files.push(owned_files::checksums_file(&files));

    let folder = OutputFolder::overwriting(&args.output);
    let names = write_project(tool, files, &package, &folder)?;
    let summary = format!("Updated Lockgate's files in FOLDER. {}", tool.next_step());
    Ok(WriteReport { files: names, summary })
}

fn write_project(
    tool: Tool,
    files: Vec<NewFile>,
    package: &BrokerPackage,
    folder: &OutputFolder,
) -> CliResult<Vec<String>> {
    let mut names = Vec::new();
    for file in files {
        folder.write_file(&file)?;
        names.push(file.name);
    }

    let package_file = write_package(package, folder.path())?;
    let reference_file = refer_to_package(tool, &package_file, folder.path())?;
    names.extend([package_file.name, reference_file.to_owned()]);
    Ok(names)
}

/// Writes the package. If the folder has a project, that project then uses it.
pub(super) fn write_only_package(
    args: &InitArgs,
    sources: &Sources,
    warnings: &mut Vec<String>,
) -> CliResult<WriteReport> {
    refuse_options_of_clouds(args)?;
    if args.output.join(RELEASE_FILE).exists() {
        warnings.push(
            "Terraform does not use this package. For that, run `lockgate init` with its cloud and --update."
                .to_owned(),
        );
    }

    let tool = Tool::of(&args.output);
    let package = read_package(args, sources, warnings)?;
    let package_file = write_package(&package, &args.output)?;

    let mut files = vec![package_file.name.clone()];
    let mut summary = format!("Wrote FOLDER/{}.", package_file.name);
    if let Some(tool) = tool {
        let reference_file = refer_to_package(tool, &package_file, &args.output)?;
        files.push(reference_file.to_owned());
        summary += &format!(" {}", tool.next_step());
    }
    Ok(WriteReport { files, summary })
}

fn refuse_options_of_clouds(args: &InitArgs) -> CliResult {
    let options = [
        ("--region", args.region.is_some()),
        ("--network", args.network.is_some()),
        ("--size", args.size.is_some()),
        ("--modules", args.modules != Path::new(MODULES_FOLDER)),
        ("--modules-url", args.modules_url.is_some()),
        ("--restore", args.restore),
    ];
    for (option, is_given) in options {
        if is_given {
            return Err(CliError::Usage(format!("{option} applies only to aws, azure and gcp")));
        }
    }
    Ok(())
}

fn read_package(args: &InitArgs, sources: &Sources, warnings: &mut Vec<String>) -> CliResult<BrokerPackage> {
    let package = sources.package(args.architecture.as_deref())?;
    // The version is put into a file name and into Packer's variables, so it must not contain slashes or quotes.
    if !package.version.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".+-~:".contains(&byte)) {
        return Err(CliError::Text(format!("The package is damaged: {:?} is not a version.", package.version)));
    }
    warnings.extend(package.glibc_warning());
    Ok(package)
}

struct PackageFile {
    name: String,
    sha256: String,
}

fn write_package(package: &BrokerPackage, output: &Path) -> CliResult<PackageFile> {
    let id = PackageId::of(package);
    let name = package_name(&id.version, &id.architecture);
    let folder = OutputFolder::overwriting(output);
    folder.write_file(&NewFile::new(&name, package.content.to_vec()))?;
    Ok(PackageFile { name, sha256: id.sha256 })
}

/// Writes the link or the variables through which the tool's project finds the package. Returns that file's name.
fn refer_to_package(tool: Tool, package_file: &PackageFile, output: &Path) -> CliResult<&'static str> {
    let PackageFile { name, sha256 } = package_file;
    match tool {
        Tool::Ansible => {
            let link = output.join(PACKAGE_FILE);
            ignore_not_found(std::fs::remove_file(&link)).map_err(|error| cannot_replace(&link, error))?;
            std::os::unix::fs::symlink(name, &link).map_err(|error| cannot_replace(&link, error))?;
            Ok(PACKAGE_FILE)
        }
        Tool::Packer => {
            let text =
                format!("# Written by `lockgate init`.\npackage        = \"{name}\"\npackage_sha256 = \"{sha256}\"\n");
            OutputFolder::overwriting(output).write(PACKAGE_VARIABLES_FILE, &text)?;
            Ok(PACKAGE_VARIABLES_FILE)
        }
    }
}

fn ignore_not_found(removal: io::Result<()>) -> io::Result<()> {
    match removal {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn cannot_replace(path: &Path, error: io::Error) -> CliError {
    CliError::File(format!("{} cannot be replaced", path.display()), error)
}
