//! `lockgate export`: writes a cluster's objects as configuration of another tool.

mod provider_block;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use lockgate_client::Admin;
use lockgate_client::export::{self, ExportFile, HEADING, IMPORTS_FILE, one_line};
use lockgate_client::registry::Registry;
use serde::Serialize;

use super::connection::ConnectionArgs;
use super::failure::CliResult;
use super::folder::OutputFolder;
use super::init::FolderProvider;
use super::output::Output;

const FILES_OF_EVERY_EXPORT: [&str; 6] =
    [provider_block::FILE, "topics.tf", "acls.tf", "users.tf", "quotas.tf", IMPORTS_FILE];

#[derive(Debug, Subcommand)]
pub enum ExportCommand {
    /// Write topics, ACLs, users, quotas and schemas of any Kafka cluster as configuration of the Terraform provider
    ///
    /// Writes provider.tf, topics.tf, acls.tf, users.tf, quotas.tf and imports.tf, and does not change the cluster.
    /// With imports.tf, Terraform imports the existing objects; without it, it creates the same objects in another
    /// cluster. The files contain no secrets: the password of the connection is read from LOCKGATE_SASL_PASSWORD.
    /// If the cluster has them, it also writes schemas.tf with the folder schemas, configs.tf for the configs of all brokers
    /// and of groups, mirrors.tf and namespaces.tf. A new folder gets this program as its provider, in terraform.d.
    /// `lockgate provider install` restores it in a clone.
    Terraform(TerraformArgs),
}

#[derive(Debug, Args)]
pub struct TerraformArgs {
    /// Folder for the files; created if it is missing
    #[arg(long, short, value_name = "FOLDER")]
    output: PathBuf,
    /// Overwrite the files of an earlier export
    #[arg(long)]
    force: bool,
    /// Folder with the files of a release, so that a new lock file has the hashes of all platforms
    #[arg(long, value_name = "FOLDER")]
    release: Option<PathBuf>,
    /// Read the schemas from an external registry; LOCKGATE_SCHEMA_REGISTRY_USER_INFO has its
    /// USER:PASSWORD, and SSL_CERT_FILE its CA
    #[arg(long, value_name = "URL")]
    schema_registry_url: Option<String>,
}

#[derive(Serialize)]
struct ExportSummary {
    folder: PathBuf,
    topics: usize,
    acls: usize,
    users: usize,
    quotas: usize,
    schemas: usize,
    configs: usize,
    mirrors: usize,
    namespaces: usize,
    not_exported: Vec<String>,
}

pub(super) async fn run(command: ExportCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let ExportCommand::Terraform(args) = command;
    let folder = OutputFolder::new(args.output, args.force, "overwrite with --force");
    // Fail early if files are in the way, because the export may take long.
    folder.check(&FILES_OF_EVERY_EXPORT)?;

    let settings = connection.resolved()?;
    let provider = FolderProvider::of(folder.path());
    let provider_file = provider_block::provider_file(&settings, provider.source())?;

    let admin = Admin::open(settings).await?;
    let registry = match &args.schema_registry_url {
        Some(url) => {
            let user_info = std::env::var("LOCKGATE_SCHEMA_REGISTRY_USER_INFO").ok();
            Registry::at_url(url, user_info.as_deref())?
        }
        None => admin.schema_registry(),
    };
    let exports = export_objects(&admin, &registry, &folder).await?;

    let mut files: Vec<(String, String)> = exports.iter().flat_map(|exported| exported.attachments.clone()).collect();
    files.extend(exports.iter().map(|exported| (exported.file.to_owned(), exported.to_string())));
    files.push((provider_block::FILE.to_owned(), provider_file));
    files.push((IMPORTS_FILE.to_owned(), export::imports(&exports)));

    // Check again now that all names are known, so that a conflict is found before the first file is written.
    let names: Vec<_> = files.iter().map(|(name, _)| name.as_str()).collect();
    folder.check(&names)?;
    for (name, text) in &files {
        folder.write(name, text)?;
    }
    provider.install(folder.path(), args.release)?;
    print_summary(&exports, folder, output)
}

async fn export_objects(admin: &Admin, registry: &Registry, folder: &OutputFolder) -> CliResult<Vec<ExportFile>> {
    let mut exports = vec![
        export::export_topics(admin).await?,
        export::export_acls(admin).await?,
        export::export_users(admin).await?,
        export::export_quotas(admin).await?,
    ];
    exports.extend(export::export_schemas(registry).await?);

    // These files are left out when they are empty, unless they have to replace those of an earlier export.
    let optional_exports = [
        export::export_configs(admin).await?,
        export::export_mirrors(admin).await?,
        export::export_namespaces(admin).await?,
    ];
    for exported in optional_exports {
        let has_content = !exported.blocks.is_empty() || !exported.left_out.is_empty();
        if has_content || was_exported_before(folder, exported.file) {
            exports.push(exported);
        }
    }
    Ok(exports)
}

fn was_exported_before(folder: &OutputFolder, file: &str) -> bool {
    std::fs::read_to_string(folder.path().join(file)).is_ok_and(|text| text.contains(HEADING))
}

fn print_summary(exports: &[ExportFile], folder: OutputFolder, output: Output) -> CliResult {
    let mut not_exported = Vec::new();
    for exported in exports {
        for note in &exported.left_out {
            not_exported.push(format!("{}: {}", exported.file, one_line(note)));
        }
    }
    for note in &not_exported {
        eprintln!("lockgate: not exported to {note}");
    }

    let summary = ExportSummary {
        folder: folder.path().to_owned(),
        topics: count_resources(exports, "topics"),
        acls: count_resources(exports, "acls"),
        users: count_resources(exports, "users"),
        quotas: count_resources(exports, "quotas"),
        schemas: count_resources(exports, "schemas"),
        configs: count_resources(exports, "configs"),
        mirrors: count_resources(exports, "mirrors"),
        namespaces: count_resources(exports, "namespaces"),
        not_exported,
    };

    let mut optional_counts = String::new();
    for kind in ["schemas", "configs", "mirrors", "namespaces"] {
        let count = count_resources(exports, kind);
        if count > 0 {
            optional_counts += &format!(" {count} {kind},");
        }
    }
    let ExportSummary { topics, acls, users, quotas, .. } = &summary;
    let line = format!(
        "Wrote {topics} topics,{optional_counts} {acls} ACL resources, {users} users and {quotas} quotas to {}.",
        folder.path().display()
    );
    output.print_line(&summary, &line)
}

fn count_resources(exports: &[ExportFile], kind: &str) -> usize {
    exports.iter().find(|exported| exported.file.starts_with(kind)).map_or(0, |exported| exported.blocks.len())
}
