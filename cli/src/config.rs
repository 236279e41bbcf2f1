//! `lockgate config`.

use clap::{Args, Subcommand};
use lockgate_client::admin::{
    AlterMode, Alteration, ConfigChange, ConfigEntry, ConfigResource, loss_warnings, losses_to_confirm,
};
use lockgate_client::{Admin, typed};
use serde::Serialize;

use super::connection::ConnectionArgs;
use super::failure::{CliResult, ItemErrors};
use super::input::confirm;
use super::output::{Output, Table, warn};

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show configs with the source of each value; with --all also the defaults
    Describe {
        #[command(flatten)]
        resource: ResourceArgs,
        /// Show defaults too
        #[arg(long)]
        all: bool,
    },
    /// Set configs
    Set {
        #[command(flatten)]
        resource: ResourceArgs,
        /// Durations and sizes take units, as in retention.ms=3d or retention.bytes=10GiB
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = config_entry)]
        configs: Vec<(String, String)>,
        /// Do not ask before a change that deletes records
        #[arg(long, short)]
        yes: bool,
        /// Check only, change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Reset configs to their defaults
    Delete {
        #[command(flatten)]
        resource: ResourceArgs,
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        /// Do not ask before a change that deletes records
        #[arg(long, short)]
        yes: bool,
        /// Check only, change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// What the configs belong to.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct ResourceArgs {
    /// Configs of this topic
    #[arg(long, short)]
    topic: Option<String>,
    /// Configs of the broker with this id
    #[arg(long, short, value_name = "ID")]
    broker: Option<i32>,
    /// Configs of all brokers
    #[arg(long)]
    all_brokers: bool,
    /// Configs of this group, which does not have to exist
    #[arg(long, short)]
    group: Option<String>,
}

impl ResourceArgs {
    fn resource(&self) -> ConfigResource {
        if let Some(topic) = &self.topic {
            ConfigResource::Topic(topic.clone())
        } else if let Some(group) = &self.group {
            ConfigResource::Group(group.clone())
        } else {
            // With `--all-brokers` the id is `None`, which stands for all brokers.
            ConfigResource::Broker(self.broker)
        }
    }
}

#[derive(Serialize)]
pub(super) struct ConfigView {
    pub(super) name: String,
    pub(super) value: Option<String>,
    /// The value that was set, if it differs from the `value` that Lockgate reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    configured: Option<String>,
    source: String,
    sensitive: bool,
    read_only: bool,
}

impl From<ConfigEntry> for ConfigView {
    fn from(entry: ConfigEntry) -> Self {
        Self {
            configured: entry.configured_value(),
            name: entry.name,
            value: entry.value,
            source: entry.source.to_string(),
            sensitive: entry.sensitive,
            read_only: entry.read_only,
        }
    }
}

#[derive(Serialize)]
struct ConfigAlteration {
    resource: String,
    dry_run: bool,
}

/// Reads `key=value`; the value may be empty and may hold more `=`.
pub(super) fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.to_owned())),
        _ => Err("it must be written as KEY=VALUE".to_owned()),
    }
}

/// Like [`key_value`], but converts units, and accepts `cleanup.policy=[compact,delete]`, the form that `kafka-configs.sh`
/// needs.
pub(super) fn config_entry(text: &str) -> Result<(String, String), String> {
    let (key, value) = key_value(text)?;
    let value = typed::config_value(&key, &value).map_err(|error| error.to_string())?;
    if key.ends_with("cleanup.policy")
        && let Some(list) = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'))
    {
        return Ok((key, list.to_owned()));
    }
    Ok((key, value))
}

/// Shows in a dry run how a duration or size was understood. Standard output keeps only the result, for scripts.
pub(super) fn show_unit(key: &str, value: &str) {
    let shown = typed::shown_value(key, value);
    if shown != value {
        eprintln!("lockgate: {key} would be {shown}");
    }
}

pub(super) fn show_units(alteration: &Alteration) {
    for (key, change) in &alteration.changes {
        if let ConfigChange::Set(value) = change {
            show_unit(key, value);
        }
    }
}

pub(super) async fn run(command: ConfigCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    match command {
        ConfigCommand::Describe { resource, all } => describe(&admin, resource.resource(), all, output).await,
        ConfigCommand::Set { resource, configs, yes, dry_run } => {
            let changes = configs.into_iter().map(|(key, value)| (key, ConfigChange::Set(value))).collect();
            let alteration = Alteration { resource: resource.resource(), changes };
            confirm_losses(&admin, &alteration, yes || dry_run).await?;
            alter(&admin, alteration, dry_run, output).await
        }
        ConfigCommand::Delete { resource, keys, yes, dry_run } => {
            let changes = keys.into_iter().map(|key| (key, ConfigChange::Delete)).collect();
            let alteration = Alteration { resource: resource.resource(), changes };
            confirm_losses(&admin, &alteration, yes || dry_run).await?;
            alter(&admin, alteration, dry_run, output).await
        }
    }
}

async fn describe(admin: &Admin, resource: ConfigResource, with_defaults: bool, output: Output) -> CliResult {
    let results = admin.describe_configs(&[resource]).await?;
    let entries_by_resource = ItemErrors::all(results.into_iter().collect())?;
    let entries = entries_by_resource.into_values().flatten();
    let views: Vec<_> = entries.filter(|entry| with_defaults || !entry.is_default()).map(ConfigView::from).collect();
    output.print(&views, || table(&views))
}

fn table(views: &[ConfigView]) -> Table {
    let mut table = Table::new(&["KEY", "VALUE", "SOURCE"]);
    for view in views {
        let value = match &view.value {
            Some(value) => value.clone(),
            None if view.sensitive => "(secret)".to_owned(),
            None => "-".to_owned(),
        };
        table.add_row(vec![view.name.clone(), value, view.source.clone()]);
    }
    table
}

/// Says which records an alteration deletes, and asks as the commands do that delete topics or records.
pub(super) async fn confirm_losses(admin: &Admin, alteration: &Alteration, yes: bool) -> CliResult {
    let losses = admin.record_losses(alteration).await;
    warn(loss_warnings(&losses));

    if losses.is_err() || !losses_to_confirm(alteration, &losses).is_empty() {
        confirm(&format!("Alter {}, and lose these records?", alteration.resource), yes)?;
    }
    Ok(())
}

async fn alter(admin: &Admin, alteration: Alteration, dry_run: bool, output: Output) -> CliResult {
    let name = alteration.resource.to_string();
    let results = admin.alter_configs(std::slice::from_ref(&alteration), AlterMode::from_dry_run(dry_run)).await?;
    ItemErrors::all(results.into_iter().collect())?;
    warn(admin.alteration_warnings(&alteration).await);
    warn(Vec::from_iter(admin.tiered_storage_warning(&alteration.changes).await));

    if dry_run {
        show_units(&alteration);
    }
    let verb = if dry_run { "Would alter" } else { "Altered" };
    let line = format!("{verb} the configs of {name}.");
    output.print_line(&ConfigAlteration { resource: name, dry_run }, &line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_be_empty_and_hold_equals_signs() {
        assert_eq!(key_value("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert_eq!(key_value("a="), Ok(("a".into(), String::new())));
        assert!(key_value("=b").is_err());
        assert!(key_value("a").is_err());
        assert_eq!(config_entry("cleanup.policy=[compact,delete]"), key_value("cleanup.policy=compact,delete"));
    }
}
