//! `lockgate init`: its arguments, and the choice of the project to write.

mod alerts;
mod binaries;
mod download;
mod git_modules;
pub(crate) mod install;
mod lock_file;
mod modules;
mod owned_files;
mod projects;
mod provider;
mod release;
mod secrets;
mod size;
mod terraform;
mod terraformrc;
#[cfg(test)]
mod tests;
mod unused_options;
mod update;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use serde::Serialize;

use super::failure::{CliError, CliResult};
use super::output::Output;
use binaries::Sources;
use modules::MODULES_FOLDER;
use projects::{Builder, Tool};
pub(crate) use provider::FolderProvider;
use provider::ProviderAddress;
use release::{AMD64, ARM64};
use size::Size;

// The build script embeds files as lists of (path, text): MODULES, TEMPLATES, COLLECTION and PACKER.
include!(concat!(env!("OUT_DIR"), "/embedded_files.rs"));

const DEFAULT_NAME: &str = "events";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Cloud {
    Aws,
    Azure,
    Gcp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Terraform, for a cluster in AWS
    Aws,
    /// Terraform, for a cluster in Azure
    Azure,
    /// Terraform, for a cluster in Google Cloud
    Gcp,
    /// Ansible, for brokers on existing machines
    Ansible,
    /// Packer, for machine images
    Packer,
    /// Only the broker's package. A project for Ansible or Packer in the folder then uses it
    Package,
}

#[derive(Debug, Args)]
pub struct InitArgs {
    kind: Kind,
    /// Folder for the files; created if it is missing
    #[arg(long, short, value_name = "FOLDER")]
    output: PathBuf,
    /// Name of the cluster, used for its resources and as its prefix in the bucket
    #[arg(long, value_name = "NAME", default_value = DEFAULT_NAME, value_parser = parse_cluster_name)]
    // Where the name is not written, it has no default, so that a given one can be checked.
    #[arg(default_value_ifs = [
        ("update", "true", None),
        ("restore", "true", None),
        ("kind", "packer", None),
        ("kind", "package", None),
    ])]
    name: Option<String>,
    /// For a cloud: the region of all resources, such as eu-central-1; without it, Terraform asks for the region
    #[arg(long, value_name = "REGION", value_parser = parse_id)]
    region: Option<String>,
    /// Project in Google Cloud; without it, Terraform asks for the project
    #[arg(long, value_name = "PROJECT", value_parser = parse_id)]
    project: Option<String>,
    /// Id of an existing network for the cluster; by default the configuration creates one
    #[arg(long, value_name = "ID", requires = "subnets", value_parser = parse_id)]
    network: Option<String>,
    /// Ids of subnets in that network, on AWS one in each zone
    #[arg(long = "subnet", value_name = "ID", value_delimiter = ',', requires = "network", value_parser = parse_id)]
    subnets: Vec<String>,
    /// Machines for the brokers, ARM if the package is, with limits that fit them; the folder's README states their load and cost
    #[arg(long, conflicts_with_all = ["update", "restore"])]
    size: Option<Size>,
    /// Where alerts are sent: an email address in a cloud, or a webhook's URL for Ansible; asked for on a terminal; if empty, none are sent
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["update", "restore"])]
    alerts: Option<String>,
    /// Package of the broker (.deb) that the machines install; by default that of --release, or one built from this program
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Folder with the files of a release, from which package and provider are taken; by default both come from this program
    #[arg(long, value_name = "FOLDER")]
    release: Option<PathBuf>,
    /// Processor of the brokers' machines, which selects the package of --release; by default amd64 if the release has it
    #[arg(long, value_parser = [AMD64, ARM64], requires = "release", conflicts_with_all = ["package", "update", "restore"])]
    architecture: Option<String>,
    /// Folder with the Terraform modules, which are copied, instead of those of this program
    #[arg(long, value_name = "FOLDER", default_value = MODULES_FOLDER)]
    modules: PathBuf,
    /// Git repository with Lockgate's sources, in which the folder refers to the modules by this version's tag instead of copying them
    #[arg(long, value_name = "URL", conflicts_with_all = ["modules", "restore"])]
    modules_url: Option<String>,
    /// For Packer: where images are built, so that only those plugins are needed; by default all, and with --update the project's
    #[arg(long = "builder", value_name = "BUILDER", value_delimiter = ',')]
    builders: Vec<Builder>,
    /// Replace Lockgate's modules, provider, collection, templates and package in the folder of an earlier run; stops if you have changed them
    #[arg(long)]
    update: bool,
    /// With --update, change the release even if the folder lacks the package of its current one
    #[arg(long, requires = "update")]
    force: bool,
    /// For a cloud: add the package and the provider of the release that the folder names, after a clone or a pull; changes no other file
    #[arg(long, conflicts_with = "update")]
    restore: bool,
}

#[derive(Clone, Copy)]
enum Action {
    Create,
    Update,
    Restore,
}

impl InitArgs {
    fn cluster_name(&self) -> &str {
        self.name.as_deref().unwrap_or(DEFAULT_NAME)
    }

    fn action(&self) -> Action {
        if self.restore {
            Action::Restore
        } else if self.update {
            Action::Update
        } else {
            Action::Create
        }
    }
}

#[derive(Serialize)]
struct InitResult {
    folder: PathBuf,
    files: Vec<String>,
}

/// Checks a cluster's name as the Terraform modules do. Such a name is valid for every resource in every cloud.
fn parse_cluster_name(text: &str) -> Result<String, String> {
    let has_valid_characters = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let has_valid_ends = text.starts_with(|first: char| first.is_ascii_lowercase()) && !text.ends_with('-');
    if (2..=20).contains(&text.len()) && has_valid_characters && has_valid_ends {
        return Ok(text.to_owned());
    }
    Err("the name must be 2 to 20 lower-case letters, digits and hyphens, begin with a letter, and not end with a hyphen"
        .into())
}

/// Checks a cloud's name or id, which is written into the configuration.
fn parse_id(text: &str) -> Result<String, String> {
    let is_allowed = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/".contains(&byte));
    if !text.is_empty() && is_allowed {
        return Ok(text.to_owned());
    }
    Err("it may contain only letters, digits and the characters - _ . : /".into())
}

pub(super) fn run(mut args: InitArgs, output: Output) -> CliResult {
    alerts::ask_if_missing(&mut args, output)?;

    let mut warnings = Vec::new();
    let WriteReport { files, summary } = write(&args, &std::env::current_exe()?, &mut warnings)?;
    if matches!(args.kind, Kind::Aws | Kind::Azure | Kind::Gcp) {
        let configs = terraformrc::files(|name| std::env::var_os(name));
        warnings.extend(terraformrc::warning(&configs, &args.output, ProviderAddress::of(&args.output)));
    }
    for warning in warnings {
        eprintln!("lockgate: warning: {warning}");
    }
    if let Some(note) = alerts::note(&args)? {
        eprintln!("Note: {note}");
    }

    let line = summary.replace("FOLDER", &args.output.display().to_string());
    output.print_line(&InitResult { folder: args.output, files }, &line)
}

#[derive(Debug)]
struct WriteReport {
    files: Vec<String>,
    /// The message for the user, in which the word FOLDER stands for the output folder.
    summary: String,
}

/// The provider and the package are made from `program`, unless `--release` or `--package` supplies them.
fn write(args: &InitArgs, program: &Path, warnings: &mut Vec<String>) -> CliResult<WriteReport> {
    if args.project.is_some() && args.kind != Kind::Gcp {
        return Err(CliError::Usage("--project applies only to gcp".to_owned()));
    }
    if !args.builders.is_empty() && args.kind != Kind::Packer {
        return Err(CliError::Usage("--builder applies only to packer".to_owned()));
    }
    if args.name.is_some() && matches!(args.kind, Kind::Packer | Kind::Package) {
        return Err(CliError::Usage("--name applies only to aws, azure, gcp and ansible".to_owned()));
    }
    // The parser of arguments would print the URL, which may have a password.
    if let Some(Err(reason)) = args.modules_url.as_deref().map(git_modules::check_url) {
        return Err(CliError::Usage(format!("--modules-url {reason}")));
    }
    let alert_address = alerts::address(args)?;

    let address = match args.action() {
        Action::Create => ProviderAddress::Local,
        // An existing folder keeps the provider's address that its configuration uses.
        Action::Update | Action::Restore => ProviderAddress::of(&args.output),
    };
    let sources = Sources {
        program,
        package: args.package.as_deref(),
        release: args.release.as_deref(),
        output: &args.output,
        address,
    };

    let cloud = match args.kind {
        Kind::Aws => Cloud::Aws,
        Kind::Azure => Cloud::Azure,
        Kind::Gcp => Cloud::Gcp,
        Kind::Ansible => return projects::write(Tool::Ansible, args, alert_address, &sources, warnings),
        Kind::Packer => return projects::write(Tool::Packer, args, alert_address, &sources, warnings),
        Kind::Package => return projects::write_only_package(args, &sources, warnings),
    };
    terraform::write(cloud, args, alert_address, &sources, warnings)
}

impl Cloud {
    /// The folder of the cloud's module and templates.
    fn folder(self) -> &'static str {
        match self {
            Self::Aws => "aws",
            Self::Azure => "azure",
            Self::Gcp => "gcp",
        }
    }

    /// The name of the file that a template makes. Templates at the top level are for all clouds. Returns `None` for a
    /// template in another folder than this cloud's.
    fn file_of(self, template: &'static str) -> Option<&'static str> {
        let is_at_top_level = Path::new(template).parent() == Some(Path::new(""));
        if is_at_top_level {
            return Some(template);
        }
        template.strip_prefix(self.folder())?.strip_prefix('/')
    }
}
