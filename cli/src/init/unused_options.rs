//! `--update` and `--restore` keep the project's own files. So they refuse an option whose value these files do not have.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::ValueEnum;

use super::git_modules::source_in;
use super::modules::MODULES_FOLDER;
use super::{Cloud, InitArgs};
use crate::failure::{CliError, CliResult};

pub(super) fn refuse_for_cloud(cloud: Cloud, args: &InitArgs) -> CliResult {
    if args.restore && args.modules != Path::new(MODULES_FOLDER) {
        return Err(CliError::Usage("--modules has no effect with --restore; omit it".to_owned()));
    }

    let main = read(&args.output, "main.tf");
    let calls = |cloud: Cloud| {
        let module = format!("/modules/{}", cloud.folder());
        main.lines().filter_map(source_in).any(|source| source.split('?').any(|part| part.ends_with(&module)))
    };
    if !calls(cloud)
        && let Some(other) = Cloud::value_variants().iter().find(|other| calls(**other))
    {
        let folder = args.output.display();
        return Err(CliError::Usage(format!("{folder} is a project for {}, not {}", other.folder(), cloud.folder())));
    }

    // A project for Google Cloud does not record its network, so there is nothing to compare with.
    if cloud == Cloud::Gcp && args.network.is_some() {
        let reason = "--network has no effect with --update and --restore for gcp; omit it and --subnet, or set `subnet_id` \
                      in terraform.tfvars";
        return Err(CliError::Usage(reason.to_owned()));
    }

    let options = [
        ("--name", "name", args.name.as_slice()),
        ("--region", "region", args.region.as_slice()),
        ("--project", "project", args.project.as_slice()),
        ("--network", "network_id", args.network.as_slice()),
        ("--subnet", if cloud == Cloud::Aws { "subnet_ids" } else { "subnet_id" }, args.subnets.as_slice()),
    ];
    let files = [read(&args.output, "terraform.tfvars"), read(&args.output, "variables.tf"), main];
    for (option, variable, given) in options {
        let given: BTreeSet<&str> = given.iter().map(String::as_str).collect();
        let value = files.iter().find_map(|text| value_in(text, variable)).unwrap_or_default();
        let strings: BTreeSet<&str> = value.split('"').skip(1).step_by(2).collect();
        if !given.is_empty() && given != strings {
            return Err(differs(option, &format!("`{variable}` in terraform.tfvars")));
        }
    }
    Ok(())
}

pub(super) fn refuse_for_ansible(args: &InitArgs) -> CliResult {
    let Some(name) = &args.name else { return Ok(()) };
    let inventory = read(&args.output, "inventory.yml");
    let url = inventory.lines().find_map(|line| line.trim().strip_prefix("broker_cluster_url:"));
    let Some(url) = url.and_then(|rest| rest.split_whitespace().next()) else { return Ok(()) };
    if !url.trim_end_matches(['"', '\'', '/']).ends_with(&format!("/{name}")) {
        return Err(differs("--name", "`broker_cluster_url` in inventory.yml"));
    }
    Ok(())
}

fn differs(option: &str, setting: &str) -> CliError {
    CliError::Usage(format!(
        "{option} differs from the project's, which --update and --restore do not change; omit it, or set {setting}"
    ))
}

/// The user may have removed any of these files.
fn read(project: &Path, name: &str) -> String {
    fs::read_to_string(project.join(name)).unwrap_or_default()
}

/// The expression in the first line that assigns to `variable`, or that is its default.
fn value_in<'a>(text: &'a str, variable: &str) -> Option<&'a str> {
    let header = format!("variable \"{variable}\"");
    let mut is_in_declaration = false;
    for line in text.lines() {
        if line.starts_with("variable ") {
            is_in_declaration = line.starts_with(&header);
        }
        let Some((key, value)) = line.split_once('=') else { continue };
        if key.trim() == variable || (is_in_declaration && key.trim() == "default") {
            return value.split('#').next();
        }
    }
    None
}
