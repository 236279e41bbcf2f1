//! `lockgate init`: writes a folder with everything that `terraform apply` needs for a cluster in a cloud: the root module, the
//! modules that it uses, the provider, and the package that the machines install.

mod binaries;
mod modules;
mod secrets;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use serde::Serialize;
use tera::{Context, Tera};

use super::failure::{CliError, CliResult};
use super::folder::{NewFile, OutputFolder};
use super::output::Output;
use binaries::PACKAGE;
use modules::{MODULES_FOLDER, ModuleFiles};

include!(concat!(env!("OUT_DIR"), "/terraform_files.rs"));

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum Cloud {
    Aws,
    Azure,
    Gcp,
}

#[derive(Debug, Args)]
pub struct InitArgs {
    cloud: Cloud,
    /// Folder for the files; created if it is missing
    #[arg(long, short, value_name = "FOLDER")]
    output: PathBuf,
    /// Name of the cluster, used for its resources and as its prefix in the bucket
    #[arg(long, value_name = "NAME", default_value = "events", value_parser = parse_cluster_name)]
    name: String,
    /// Region of all resources, such as eu-central-1; without it, Terraform asks for the region
    #[arg(long, alias = "location", value_name = "REGION", value_parser = parse_id)]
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
    /// Package of the broker (.deb) that the machines install; by default one built from this program
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Folder with the Terraform modules, which are copied, instead of those of this program
    #[arg(long, value_name = "FOLDER", default_value = MODULES_FOLDER)]
    modules: PathBuf,
    /// Replace modules, provider and package in the folder of an earlier run, and keep all other files
    #[arg(long)]
    update: bool,
}

#[derive(Serialize)]
struct InitResult {
    folder: PathBuf,
    files: Vec<String>,
}

/// Checks a cluster's name by the modules' rule: all clouds accept it for all resources.
fn parse_cluster_name(text: &str) -> Result<String, String> {
    let allowed = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let ends = text.starts_with(|first: char| first.is_ascii_lowercase()) && !text.ends_with('-');
    if (2..=20).contains(&text.len()) && allowed && ends {
        return Ok(text.to_owned());
    }
    Err("the name must be 2 to 20 lower-case letters, digits and hyphens, begin with a letter, and not end with a hyphen"
        .into())
}

/// Names and ids of clouds, which are written into the configuration.
fn parse_id(text: &str) -> Result<String, String> {
    let allowed = |byte| matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b':' | b'/');
    if !text.is_empty() && text.bytes().all(allowed) {
        return Ok(text.to_owned());
    }
    Err("it may contain only letters, digits and the characters - _ . : /".into())
}

pub(super) fn run(args: InitArgs, output: Output) -> CliResult {
    write(args, &std::env::current_exe()?, output)
}

/// `program` becomes the provider, and the package if the user names none.
fn write(args: InitArgs, program: &Path, output: Output) -> CliResult {
    if args.project.is_some() && args.cloud != Cloud::Gcp {
        return Err(CliError::Usage("--project applies only to gcp".to_owned()));
    }
    let modules = ModuleFiles::read(&args.modules, args.cloud)?;
    let line = if args.update {
        "Updated Lockgate's files in FOLDER. `terraform init -upgrade` and `terraform plan` show what that changes."
    } else {
        "Wrote a Terraform configuration to FOLDER. See FOLDER/README.md for the next steps."
    };
    let files = if args.update { updated_files(&args, modules, program)? } else { new_files(&args, modules, program)? };
    let folder = OutputFolder::new(args.output, false, "update it with --update");
    let names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
    folder.check(&names)?;
    for file in &files {
        folder.write_file(file)?;
    }
    let line = line.replace("FOLDER", &folder.path().display().to_string());
    let files = files.into_iter().map(|file| file.name).collect();
    Ok(output.print_line(&InitResult { folder: folder.into_path(), files }, &line)?)
}

fn new_files(args: &InitArgs, modules: ModuleFiles, program: &Path) -> CliResult<Vec<NewFile>> {
    let package = match binaries::package(args.package.as_deref(), program) {
        Ok(package) => Some(package),
        // Folders without a region are older than packages: scripts set an image for them.
        Err(error) if args.region.is_none() && args.package.is_none() => {
            eprintln!("Note: {error} Or set `image` when you run Terraform.");
            None
        }
        Err(error) => return Err(error),
    };
    let mut files = render_templates(args, package.as_ref().is_some_and(|package| package.is_arm))?;
    files.extend(modules.into_files());
    files.extend(secrets::files(&args.name)?);
    files.extend(package.map(|package| NewFile::new(PACKAGE, package.content.to_vec())));
    files.push(binaries::provider(program)?);
    Ok(files)
}

/// Removes what they replace, after everything new has been read.
fn updated_files(args: &InitArgs, modules: ModuleFiles, program: &Path) -> CliResult<Vec<NewFile>> {
    let mut files = modules.into_files();
    // Folders of earlier releases get the provider from the registry, and an image.
    let has_binaries = args.output.join(secrets::PUBLIC_KEY).exists();
    if has_binaries {
        let package = binaries::package(args.package.as_deref(), program)?;
        files.push(NewFile::new(PACKAGE, package.content.to_vec()));
        files.push(binaries::provider(program)?);
    }
    modules::remove(&args.output, args.cloud)?;
    if has_binaries {
        binaries::remove(&args.output)?;
    }
    Ok(files)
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

    /// The name of the file that a template makes, if it is for this cloud.
    fn file_of(self, template: &'static str) -> Option<&'static str> {
        match Path::new(template).parent() {
            Some(folder) if folder == Path::new("") => Some(template),
            _ => template.strip_prefix(self.folder())?.strip_prefix('/'),
        }
    }
}

/// Renders the root module and its README.
fn render_templates(args: &InitArgs, is_arm: bool) -> CliResult<Vec<NewFile>> {
    let mut context = Context::new();
    context.insert("name", &args.name);
    context.insert("cloud", args.cloud.folder());
    context.insert("region", &args.region);
    context.insert("project", &args.project);
    context.insert("network", &args.network);
    context.insert("subnets", &args.subnets);
    context.insert("package", PACKAGE);
    context.insert("arm", &is_arm);
    let wanted = TEMPLATES.iter().filter_map(|(template, text)| Some((args.cloud.file_of(template)?, text)));
    let render = |(file, template): (&str, &&str)| match Tera::one_off(template, &context, false) {
        Ok(text) => Ok(NewFile::new(file, text)),
        Err(error) => Err(CliError::Text(format!("The template of {file} is invalid: {error:?}."))),
    };
    wanted.map(render).collect()
}
