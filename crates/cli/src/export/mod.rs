//! `lockgate export`: writes a cluster's objects as configuration of another tool.

mod acls;
mod page;
mod provider_block;
mod quotas;
mod schemas;
mod topics;
mod users;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use lockgate_client::Admin;
use lockgate_client::registry::Registry;
use serde::Serialize;

use super::connection::ConnectionArgs;
use super::failure::CliResult;
use super::folder::OutputFolder;
use super::output::Output;
use page::{ExportFile, IMPORTS_FILE, one_line};

/// The files of an export.
const FILES: [&str; 6] = [provider_block::FILE, topics::FILE, acls::FILE, users::FILE, quotas::FILE, IMPORTS_FILE];

#[derive(Debug, Subcommand)]
pub enum ExportCommand {
    /// Write topics, ACLs, users, quotas and schemas of any Kafka cluster as configuration of the Terraform provider
    ///
    /// Writes provider.tf, topics.tf, acls.tf, users.tf, quotas.tf and imports.tf, and does not change the cluster.
    /// With imports.tf, Terraform imports the existing objects; without it, it creates the same objects in another
    /// cluster. The files contain no secrets: the password of the connection is read from LOCKGATE_SASL_PASSWORD.
    /// With a schema registry, it also writes schemas.tf and the folder schemas.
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
    not_exported: Vec<String>,
}

pub(super) async fn run(command: ExportCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let ExportCommand::Terraform(args) = command;
    export_terraform(args, connection, output).await
}

async fn export_terraform(args: TerraformArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let folder = OutputFolder::new(args.output, args.force, "overwrite with --force");
    // Checked before the export, which may take long.
    folder.check(&FILES)?;
    let settings = connection.resolved()?;
    let provider = provider_block::provider_file(&settings)?;
    let admin = Admin::open(settings).await?;
    let registry = match &args.schema_registry_url {
        Some(url) => Registry::at_url(url, std::env::var("LOCKGATE_SCHEMA_REGISTRY_USER_INFO").ok().as_deref())?,
        None => admin.schema_registry(),
    };
    let mut pages = vec![
        topics::export_topics(&admin).await?,
        acls::export_acls(&admin).await?,
        users::export_users(&admin).await?,
        quotas::export_quotas(&admin).await?,
    ];
    if let Some((page, texts)) = schemas::export_schemas(&registry).await? {
        folder.check(&texts.iter().map(|text| text.name.as_str()).chain([page.file]).collect::<Vec<_>>())?;
        texts.iter().try_for_each(|text| folder.write_file(text))?;
        pages.push(page);
    }
    folder.write(provider_block::FILE, &provider)?;
    for page in &pages {
        folder.write(page.file, &page.to_string())?;
    }
    folder.write(IMPORTS_FILE, &page::imports(&pages))?;
    print_summary(&pages, folder, output)
}

fn print_summary(pages: &[ExportFile], folder: OutputFolder, output: Output) -> CliResult {
    let notes =
        |page: &ExportFile| page.left_out.iter().map(|note| format!("{}: {}", page.file, one_line(note))).collect();
    let not_exported: Vec<String> = pages.iter().flat_map::<Vec<_>, _>(notes).collect();
    for note in &not_exported {
        eprintln!("lockgate: not exported to {note}");
    }
    let [topics, acls, users, quotas, schemas] =
        std::array::from_fn(|index| pages.get(index).map_or(0, |page| page.blocks.len()));
    let of_schemas = if schemas > 0 { format!(" {schemas} schemas,") } else { String::new() };
    let line = format!(
        "Wrote {topics} topics,{of_schemas} {acls} ACL resources, {users} users and {quotas} quotas to {}.",
        folder.path().display()
    );
    Ok(output.print_line(
        &ExportSummary { folder: folder.into_path(), topics, acls, users, quotas, schemas, not_exported },
        &line,
    )?)
}
