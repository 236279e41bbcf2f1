//! `lockgate group`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use lockgate_client::Admin;
use lockgate_client::admin::{Group, Lag, OffsetSpec, TopicPartition};
use serde::Serialize;

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult, ItemErrors};
use super::input::confirm;
use super::output::{Output, Table, or_dash};

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups
    List,
    /// Show members, committed offsets and lag
    Describe {
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Delete groups with their offsets
    Delete {
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Set the offsets of a group without members
    ResetOffsets {
        group: String,
        /// Topic, repeatable; by default all topics with committed offsets
        #[arg(long = "topic", short, value_name = "TOPIC")]
        topics: Vec<String>,
        #[command(flatten)]
        target: TargetArgs,
        /// Show the new offsets without changing them
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct TargetArgs {
    /// To the first existing record
    #[arg(long)]
    to_earliest: bool,
    /// To the end
    #[arg(long)]
    to_latest: bool,
    /// To this offset in every partition
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// To the first record at or after this time (milliseconds since 1970)
    #[arg(long, value_name = "MILLIS", value_parser = clap::value_parser!(i64).range(0..))]
    to_time: Option<i64>,
}

#[derive(Serialize)]
struct GroupView {
    #[serde(flatten)]
    group: Group,
    offsets: Vec<Lag>,
}

#[derive(Serialize)]
struct OffsetReset {
    #[serde(flatten)]
    partition: TopicPartition,
    before: Option<i64>,
    after: i64,
}

#[derive(Serialize)]
struct DeletedGroups<'a> {
    groups: &'a [String],
}

pub(super) async fn run(command: GroupCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    match command {
        GroupCommand::List => list(&connection.admin().await?, output).await,
        GroupCommand::Describe { groups } => describe(&connection.admin().await?, &groups, output).await,
        GroupCommand::Delete { groups, yes } => {
            confirm(&format!("Delete {} with all committed offsets?", groups.join(", ")), yes)?;
            delete(&connection.admin().await?, &groups, output).await
        }
        GroupCommand::ResetOffsets { group, topics, target, dry_run } => {
            reset(&connection.admin().await?, &group, topics, &target, dry_run, output).await
        }
    }
}

async fn list(admin: &Admin, output: Output) -> CliResult {
    let groups = admin.list_groups().await?;
    let table = || {
        let mut table = Table::new(&["GROUP", "STATE", "TYPE", "PROTOCOL"]);
        for group in &groups {
            table.add_row(vec![
                group.group.clone(),
                or_dash(group.state.clone()),
                group.protocol_type.clone(),
                or_dash(group.group_type.clone()),
            ]);
        }
        table
    };
    Ok(output.print(&groups, table)?)
}

async fn describe(admin: &Admin, names: &[String], output: Output) -> CliResult {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut views = Vec::new();
    for (name, described) in admin.describe_groups(&names).await? {
        let Some(group) = failures.collect(&format!("group {name}"), described) else { continue };
        let lag = admin.group_lag(&name).await;
        let offsets = failures.collect(&format!("offsets of group {name}"), lag).unwrap_or_default();
        views.push(GroupView { group, offsets });
    }
    if output.is_json() {
        output.print_line(&views, "")?;
    } else {
        for view in &views {
            output.print(&(), || members(view))?;
            output.print(&(), || offsets(view))?;
        }
    }
    failures.into_result()
}

fn members(view: &GroupView) -> Table {
    let mut table = Table::new(&["GROUP", "STATE", "MEMBER", "CLIENT", "HOST", "PARTITIONS"]);
    if view.group.members.is_empty() {
        table.add_row(vec![
            view.group.group.clone(),
            view.group.state.clone(),
            "-".into(),
            "-".into(),
            "-".into(),
            "-".into(),
        ]);
    }
    for member in &view.group.members {
        let partitions: usize = member.assignment.iter().map(|topic| topic.partitions.len()).sum();
        table.add_row(vec![
            view.group.group.clone(),
            view.group.state.clone(),
            member.member_id.clone(),
            member.client_id.clone(),
            member.host.clone(),
            partitions.to_string(),
        ]);
    }
    table
}

fn offsets(view: &GroupView) -> Table {
    let mut table = Table::new(&["  TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"]);
    for lag in &view.offsets {
        let holds = |member: &&lockgate_client::admin::GroupMember| {
            member
                .assignment
                .iter()
                .any(|topic| topic.topic == lag.partition.topic && topic.partitions.contains(&lag.partition.partition))
        };
        let member = view.group.members.iter().find(holds).map(|member| member.member_id.clone());
        table.add_row(vec![
            format!("  {}", lag.partition.topic),
            lag.partition.partition.to_string(),
            lag.committed.to_string(),
            or_dash(lag.end),
            or_dash(lag.lag),
            or_dash(member),
        ]);
    }
    table
}

async fn delete(admin: &Admin, names: &[String], output: Output) -> CliResult {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut deleted = Vec::new();
    for (name, result) in admin.delete_groups(&names).await? {
        if failures.collect(&format!("group {name}"), result).is_some() {
            deleted.push(name);
        }
    }
    if output.is_json() || !deleted.is_empty() {
        output.print_line(&DeletedGroups { groups: &deleted }, &format!("Deleted {}.", deleted.join(", ")))?;
    }
    failures.into_result()
}

async fn reset(
    admin: &Admin,
    group: &str,
    topics: Vec<String>,
    target: &TargetArgs,
    dry_run: bool,
    output: Output,
) -> CliResult {
    let mut failures = ItemErrors::default();
    let mut before = BTreeMap::new();
    for (partition, offset) in admin.committed_offsets(group).await? {
        if let Some(offset) = failures.collect(&partition.to_string(), offset) {
            before.insert(partition, offset.offset);
        }
    }
    let partitions = partitions_to_reset(admin, topics, &before, &mut failures).await?;
    let targets = target_offsets(admin, &partitions, target, &mut failures).await?;
    // Offsets are only changed if there is a target for every partition.
    failures.into_result()?;
    if targets.is_empty() {
        return Err(CliError::Text(format!(
            "The group {group} has committed no offsets; specify the topics with --topic."
        )));
    }
    let mut failures = ItemErrors::default();
    if !dry_run {
        for (partition, result) in admin.commit_offsets(group, &targets).await? {
            failures.collect(&partition.to_string(), result);
        }
    }
    failures.into_result()?;
    let resets: Vec<OffsetReset> = targets
        .into_iter()
        .map(|(partition, after)| OffsetReset { before: before.get(&partition).copied(), partition, after })
        .collect();
    let table = || {
        let mut table = Table::new(&["TOPIC", "PARTITION", "BEFORE", "AFTER"]);
        for reset in &resets {
            let TopicPartition { topic, partition } = &reset.partition;
            table.add_row(vec![topic.clone(), partition.to_string(), or_dash(reset.before), reset.after.to_string()]);
        }
        table
    };
    Ok(output.print(&resets, table)?)
}

async fn partitions_to_reset(
    admin: &Admin,
    topics: Vec<String>,
    committed: &BTreeMap<TopicPartition, i64>,
    failures: &mut ItemErrors,
) -> CliResult<Vec<TopicPartition>> {
    if topics.is_empty() {
        return Ok(committed.keys().cloned().collect());
    }
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let mut partitions = Vec::new();
    for (name, topic) in admin.describe_topics(&names).await? {
        let Some(topic) = failures.collect(&format!("topic {name}"), topic) else { continue };
        let all = topic.partitions.iter().map(|partition| partition.index);
        partitions.extend(all.map(|partition| TopicPartition { topic: name.clone(), partition }));
    }
    Ok(partitions)
}

async fn target_offsets(
    admin: &Admin,
    partitions: &[TopicPartition],
    target: &TargetArgs,
    failures: &mut ItemErrors,
) -> CliResult<BTreeMap<TopicPartition, i64>> {
    let spec = match target {
        TargetArgs { to_offset: Some(offset), .. } => return within_bounds(admin, partitions, *offset, failures).await,
        TargetArgs { to_time: Some(millis), .. } => OffsetSpec::AtTime(*millis),
        TargetArgs { to_earliest: true, .. } => OffsetSpec::Earliest,
        TargetArgs { .. } => OffsetSpec::Latest,
    };
    let mut targets = BTreeMap::new();
    for (partition, offset) in admin.list_offsets(partitions, spec).await? {
        if let Some(offset) = failures.collect(&partition.to_string(), offset) {
            targets.insert(partition, offset);
        }
    }
    Ok(targets)
}

/// The offset `wanted`, or the nearest existing one, as in Kafka's tool. A consumer whose offset does not exist would
/// start where its config says, which is usually at the end.
async fn within_bounds(
    admin: &Admin,
    partitions: &[TopicPartition],
    wanted: i64,
    failures: &mut ItemErrors,
) -> CliResult<BTreeMap<TopicPartition, i64>> {
    let firsts = admin.list_offsets(partitions, OffsetSpec::Earliest).await?;
    let mut targets = BTreeMap::new();
    for (partition, end) in admin.list_offsets(partitions, OffsetSpec::Latest).await? {
        let Some(end) = failures.collect(&partition.to_string(), end) else { continue };
        let first = firsts.get(&partition).and_then(|first| first.as_ref().ok()).map_or(0, |first| (*first).min(end));
        let target = wanted.clamp(first, end);
        if target != wanted {
            eprintln!(
                "lockgate: {partition} has the offsets {first} to {end}, so {wanted} is out of range; using {target}"
            );
        }
        targets.insert(partition, target);
    }
    Ok(targets)
}
