//! `lockgate topic`.

mod delete_records;
mod deleted_topics;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Subcommand;
use lockgate_client::Admin;
use lockgate_client::admin::{
    AlterMode, Alteration, ConfigChange, ConfigResource, NewPartitions, NewTopic, OffsetSpec, Partition, Topic,
    TopicId, TopicPartition,
};
use serde::Serialize;

use self::delete_records::DeleteRecordsArgs;
use self::deleted_topics::{DeletedTopicArgs, RestoreArgs};
use super::config::{ConfigView, config_entry, confirm_losses, show_unit, show_units};
use super::connection::ConnectionArgs;
use super::failure::{CliResult, ItemErrors};
use super::input::confirm;
use super::output::{Output, Table, join_list, or_dash, warn};

/// How long `describe` waits for the offsets and sizes of partitions, in case a leader hangs.
const FIGURES_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// List the topics that the user may see
    List {
        /// Show internal topics too
        #[arg(long)]
        internal: bool,
        /// Show the deleted topics that can be restored instead
        #[arg(long, conflicts_with = "internal")]
        deleted: bool,
    },
    /// Show partitions with replicas, offsets and sizes, and the configs that differ from the defaults
    ///
    /// Sizes need Describe on the cluster, and are empty without it.
    Describe {
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
    },
    /// Create topics
    Create {
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// Number of partitions; by default the broker's
        #[arg(long, short, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Replication factor; by default the broker's
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
        replication_factor: Option<i16>,
        /// Topic config, such as retention.ms=3d; repeatable
        #[arg(long = "config", short, value_name = "KEY=VALUE", value_parser = config_entry)]
        configs: Vec<(String, String)>,
        /// Check only, create nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete topics with all their records
    Delete {
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Delete the oldest records of a topic, or all of them
    DeleteRecords(DeleteRecordsArgs),
    /// Bring back a deleted topic in its grace period, with its records, id, configs and committed offsets
    Restore(RestoreArgs),
    /// Delete the records of a deleted topic before its grace period ends
    Purge {
        #[command(flatten)]
        deleted: DeletedTopicArgs,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Add partitions, set or reset configs
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Alter {
        topic: String,
        /// New number of partitions in total; it can only grow
        #[arg(long, short, group = "change", value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Config to set, such as retention.bytes=10GiB; repeatable
        #[arg(long = "config", short, group = "change", value_name = "KEY=VALUE", value_parser = config_entry)]
        configs: Vec<(String, String)>,
        /// Config to reset to its default, repeatable
        #[arg(long, group = "change", value_name = "KEY")]
        delete_config: Vec<String>,
        /// Do not ask before a change that deletes records
        #[arg(long, short)]
        yes: bool,
        /// Check only, change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Serialize)]
struct TopicView {
    name: String,
    topic_id: Option<TopicId>,
    internal: bool,
    partitions: Vec<PartitionView>,
    replication_factor: usize,
    configs: Vec<ConfigView>,
}

impl From<Topic> for TopicView {
    fn from(topic: Topic) -> Self {
        let replication_factor = topic.replication_factor();
        let partitions = topic
            .partitions
            .into_iter()
            .map(|partition| PartitionView { partition, start_offset: None, end_offset: None, bytes: None })
            .collect();
        Self {
            name: topic.name,
            topic_id: topic.topic_id,
            internal: topic.internal,
            partitions,
            replication_factor,
            configs: Vec::new(),
        }
    }
}

#[derive(Serialize)]
struct PartitionView {
    #[serde(flatten)]
    partition: Partition,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    bytes: Option<i64>,
}

#[derive(Serialize)]
struct TopicChange<'a> {
    topics: &'a [String],
    dry_run: bool,
}

pub(super) async fn run(command: TopicCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    match command {
        TopicCommand::List { deleted: true, .. } => deleted_topics::list(&connection.admin().await?, output).await,
        TopicCommand::List { deleted: false, internal } => {
            list_topics(&connection.admin().await?, internal, output).await
        }
        TopicCommand::DeleteRecords(args) => delete_records::run(&connection.admin().await?, args, output).await,
        TopicCommand::Restore(args) => deleted_topics::restore(&connection.admin().await?, args, output).await,
        TopicCommand::Purge { deleted, yes } => {
            deleted_topics::purge(&connection.admin().await?, deleted, yes, output).await
        }
        TopicCommand::Describe { topics } => describe(&connection.admin().await?, &topics, output).await,
        TopicCommand::Create { topics, partitions, replication_factor, configs, dry_run } => {
            let configs: BTreeMap<_, _> = configs.into_iter().collect();
            if dry_run {
                for (key, value) in &configs {
                    show_unit(key, value);
                }
            }

            let new_topics: Vec<NewTopic> = topics
                .into_iter()
                .map(|name| NewTopic { name, partitions, replication_factor, configs: configs.clone() })
                .collect();
            create(&connection.admin().await?, &new_topics, dry_run, output).await
        }
        TopicCommand::Delete { topics, yes } => {
            let admin = connection.admin().await?;
            warn(admin.deletion_warnings(&topics).await);
            confirm(&format!("Delete {} with all records?", topics.join(", ")), yes)?;
            delete(&admin, &topics, output).await
        }
        TopicCommand::Alter { topic, partitions, configs, delete_config, yes, dry_run } => {
            let mut changes = Vec::new();
            changes.extend(configs.into_iter().map(|(key, value)| (key, ConfigChange::Set(value))));
            changes.extend(delete_config.into_iter().map(|key| (key, ConfigChange::Delete)));
            alter(&connection.admin().await?, &topic, partitions, changes, yes, dry_run, output).await
        }
    }
}

async fn list_topics(admin: &Admin, include_internal: bool, output: Output) -> CliResult {
    let mut topics = admin.list_topics().await?;
    if !include_internal {
        topics.retain(|topic| !topic.internal);
    }
    output.print(&topics, || list_table(&topics))
}

fn list_table(topics: &[Topic]) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "REPLICATION", "ID"]).optional(&["REPLICATION", "ID"]);
    for topic in topics {
        table.add_row(vec![
            topic.name.clone(),
            topic.partitions.len().to_string(),
            topic.replication_factor().to_string(),
            or_dash(topic.topic_id),
        ]);
    }
    table
}

async fn describe(admin: &Admin, names: &[String], output: Output) -> CliResult {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut views = Vec::new();
    for (name, result) in admin.describe_topics(&names).await? {
        let Some(topic) = failures.collect(&format!("topic {name}"), result) else { continue };
        views.push(TopicView::from(topic));
    }

    add_configs(admin, &mut views, &mut failures).await?;
    let timeout_result = tokio::time::timeout(FIGURES_TIMEOUT, add_figures(admin, &mut views)).await;
    if timeout_result.is_err() {
        eprintln!("lockgate: warning: offsets or sizes are missing: no answer within {FIGURES_TIMEOUT:?}");
    }

    if output.is_json() {
        output.print_json(&views)?;
    } else {
        for view in &views {
            output.print_text(summary(view))?;
            output.print_text(partitions(view))?;
        }
    }
    failures.into_result()
}

/// Adds the configs that differ from the defaults.
async fn add_configs(admin: &Admin, views: &mut [TopicView], failures: &mut ItemErrors) -> CliResult {
    if views.is_empty() {
        return Ok(());
    }

    let resources: Vec<_> = views.iter().map(|view| ConfigResource::Topic(view.name.clone())).collect();
    let mut configs = BTreeMap::from_iter(admin.describe_configs(&resources).await?);
    for (view, resource) in views.iter_mut().zip(&resources) {
        let Some(entries) = configs.remove(resource) else { continue };
        if let Some(entries) = failures.collect(&format!("configs of {resource}"), entries) {
            view.configs = entries.into_iter().filter(|entry| !entry.is_default()).map(ConfigView::from).collect();
        }
    }
    Ok(())
}

/// Adds the offsets and sizes that are available. It never fails, because `describe` is needed most while a leader is
/// down.
async fn add_figures(admin: &Admin, views: &mut [TopicView]) {
    // Only a leader can answer. A partition without one has the leader -1.
    let mut online_views = BTreeMap::new();
    for TopicView { name, partitions, .. } in views {
        for view in partitions.iter_mut().filter(|view| view.partition.leader >= 0) {
            online_views.insert(TopicPartition { topic: name.clone(), partition: view.partition.index }, view);
        }
    }
    if online_views.is_empty() {
        return;
    }

    let partitions: Vec<TopicPartition> = online_views.keys().cloned().collect();
    let (starts, ends) = tokio::join!(
        admin.list_offsets(&partitions, OffsetSpec::Earliest),
        admin.list_offsets(&partitions, OffsetSpec::Latest)
    );
    let starts = available_figures("start offsets", starts);
    let ends = available_figures("end offsets", ends);
    for (partition, view) in &mut online_views {
        view.start_offset = starts.get(partition).copied();
        view.end_offset = ends.get(partition).copied();
    }

    // The offsets are stored first, so that they are shown even if the caller's timeout ends the request for sizes.
    let sizes = available_figures("sizes", admin.partition_sizes(&partitions).await);
    for (partition, view) in &mut online_views {
        view.bytes = sizes.get(partition).copied();
    }
}

/// Leaves out the partitions that failed. Prints a warning with `figure_name` for the first error that is not a denied
/// access.
fn available_figures(
    figure_name: &str,
    response: lockgate_client::Result<BTreeMap<TopicPartition, lockgate_client::Result<i64>>>,
) -> BTreeMap<TopicPartition, i64> {
    let mut figures = BTreeMap::new();
    let mut errors = Vec::new();
    match response {
        Ok(results) => {
            for (partition, result) in results {
                match result {
                    Ok(figure) => {
                        figures.insert(partition, figure);
                    }
                    Err(error) => errors.push(error),
                }
            }
        }
        Err(error) => errors.push(error),
    }

    if let Some(error) = errors.iter().find(|error| !error.is_denied()) {
        eprintln!("lockgate: warning: {figure_name} are missing: {error}");
    }
    figures
}

fn summary(view: &TopicView) -> Table {
    let mut table =
        Table::new(&["TOPIC", "PARTITIONS", "REPLICATION", "ID", "CONFIGS"]).optional(&["REPLICATION", "ID"]);
    let configs: Vec<String> =
        view.configs.iter().map(|entry| format!("{}={}", entry.name, or_dash(entry.value.clone()))).collect();
    table.add_row(vec![
        view.name.clone(),
        view.partitions.len().to_string(),
        view.replication_factor.to_string(),
        or_dash(view.topic_id),
        if configs.is_empty() { "-".to_owned() } else { configs.join(",") },
    ]);
    table
}

fn partitions(view: &TopicView) -> Table {
    let mut table = Table::new(&["  PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC", "START", "END", "BYTES"])
        .optional(&["EPOCH", "REPLICAS", "IN SYNC"]);
    let or_empty = |figure: &Option<i64>| figure.map(|figure| figure.to_string()).unwrap_or_default();
    for PartitionView { partition, start_offset, end_offset, bytes } in &view.partitions {
        table.add_row(vec![
            format!("  {}", partition.index),
            if partition.leader < 0 { "none".to_owned() } else { partition.leader.to_string() },
            partition.leader_epoch.to_string(),
            join_list(&partition.replicas),
            join_list(&partition.in_sync_replicas),
            or_empty(start_offset),
            or_empty(end_offset),
            or_empty(bytes),
        ]);
    }
    table
}

async fn create(admin: &Admin, new_topics: &[NewTopic], dry_run: bool, output: Output) -> CliResult {
    let mut failures = ItemErrors::default();
    let created_names =
        failures.succeeded("topic", admin.create_topics(new_topics, AlterMode::from_dry_run(dry_run)).await?);
    warn(Vec::from_iter(admin.creation_warning(new_topics).await));

    let verb = if dry_run { "Would create" } else { "Created" };
    print_change(output, verb, &TopicChange { topics: &created_names, dry_run })?;
    failures.into_result()
}

async fn delete(admin: &Admin, names: &[String], output: Output) -> CliResult {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let deleted_names = failures.succeeded("topic", admin.delete_topics(&names).await?);
    print_change(output, "Deleted", &TopicChange { topics: &deleted_names, dry_run: false })?;
    failures.into_result()
}

async fn alter(
    admin: &Admin,
    topic: &str,
    partitions: Option<i32>,
    changes: Vec<(String, ConfigChange)>,
    yes: bool,
    dry_run: bool,
    output: Output,
) -> CliResult {
    let mut failures = ItemErrors::default();
    let alteration = Alteration { resource: ConfigResource::Topic(topic.to_owned()), changes };
    confirm_losses(admin, &alteration, yes || dry_run).await?;

    if let Some(total) = partitions {
        warn(Vec::from_iter(admin.moved_keys_warning(topic, &alteration.changes).await));
        let new_partitions = NewPartitions { topic: topic.to_owned(), total };
        for (name, result) in admin.create_partitions(&[new_partitions], AlterMode::from_dry_run(dry_run)).await? {
            failures.collect(&format!("partitions of {name}"), result);
        }
    }

    if !alteration.changes.is_empty() {
        for (resource, result) in
            admin.alter_configs(std::slice::from_ref(&alteration), AlterMode::from_dry_run(dry_run)).await?
        {
            let is_accepted = result.is_ok();
            failures.collect(&format!("configs of {resource}"), result);
            if is_accepted {
                warn(admin.alteration_warnings(&alteration).await);
                warn(Vec::from_iter(admin.tiered_storage_warning(&alteration.changes).await));
            }
        }
    }
    failures.into_result()?;

    if dry_run {
        show_units(&alteration);
    }
    let verb = if dry_run { "Would alter" } else { "Altered" };
    print_change(output, verb, &TopicChange { topics: &[topic.to_owned()], dry_run })
}

fn print_change(output: Output, verb: &str, change: &TopicChange<'_>) -> CliResult {
    if output.is_json() || !change.topics.is_empty() {
        output.print_line(change, &format!("{verb} {}.", change.topics.join(", ")))?;
    }
    Ok(())
}
