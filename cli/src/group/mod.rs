//! `lockgate group`. The plain tables for scripts are made here, and those for people in [`terminal`].

mod dead_letters;
mod offsets;
mod summary;
mod terminal;

use clap::Subcommand;
use futures_util::future::join_all;
use lockgate_client::Admin;
use lockgate_client::admin::{
    Group, GroupKind, GroupListing, GroupMember, PartitionProgress, TopicPartition, WaitingLetters,
};
use lockgate_common::duration;
use serde::Serialize;

use self::dead_letters::ResendArgs;
pub(super) use self::offsets::group_kind;
use self::offsets::{DeleteOffsetsArgs, ResetArgs};
use super::connection::ConnectionArgs;
use super::failure::{CliResult, ItemErrors};
use super::input::confirm;
use super::output::{Layout, Output, Table, or_dash};

#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups and share groups
    ///
    /// On a terminal or with --wide, shows how far each group is behind, with the largest lag first. It waits up to 10
    /// seconds for the lags.
    List,
    /// Show members, committed offsets (of a share group: start offsets), lag, and dead letters that wait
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
    ResetOffsets(ResetArgs),
    /// Delete a group's offsets of topics that it does not read at the moment
    DeleteOffsets(DeleteOffsetsArgs),
    /// Send the records in a share group's dead letters back to their topic, where every group reads them again
    ResendDeadLetters(ResendArgs),
}

#[derive(Serialize)]
struct GroupView {
    #[serde(flatten)]
    group: Group,
    offsets: Vec<PartitionProgress>,
    /// Partitions without a committed offset. They are kept out of `offsets`, because scripts expect a committed offset
    /// in each entry there.
    uncommitted: Vec<PartitionProgress>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waiting_dead_letters: Vec<WaitingLetters>,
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
        GroupCommand::ResetOffsets(args) => offsets::reset(&connection.admin().await?, args, output).await,
        GroupCommand::DeleteOffsets(args) => offsets::delete(&connection.admin().await?, args, output).await,
        GroupCommand::ResendDeadLetters(args) => dead_letters::resend(&connection.admin().await?, args, output).await,
    }
}

async fn list(admin: &Admin, output: Output) -> CliResult {
    let groups = admin.list_groups().await?;
    if output.layout() != Layout::Plain {
        let table = terminal::list(admin, groups).await;
        return output.print_text(table);
    }

    output.print(&groups, || list_table(&groups))
}

fn list_table(groups: &[GroupListing]) -> Table {
    let mut table = Table::new(&["GROUP", "STATE", "TYPE", "PROTOCOL"]);
    for group in groups {
        table.add_row(vec![
            group.group.clone(),
            or_dash(group.state.clone()),
            group.protocol_type.clone(),
            or_dash(group.group_type.clone()),
        ]);
    }
    table
}

async fn describe(admin: &Admin, names: &[String], output: Output) -> CliResult {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut groups = Vec::new();
    for (name, description) in admin.describe_groups(&names).await? {
        groups.extend(failures.collect(&format!("group {name}"), description));
    }

    let results = admin.progress_of_groups(&groups).await.unwrap_or_else(|error| vec![Err(error); groups.len()]);
    let mut progress = Vec::new();
    for (group, result) in groups.iter().zip(results) {
        progress.push(failures.collect(&format!("offsets of group {}", group.group), result).unwrap_or_default());
    }
    if let Some(warning) = missing_ends_warning(progress.iter().flatten()) {
        eprintln!("lockgate: warning: {warning}");
    }
    if let Err(error) = admin.add_backlogs(progress.iter_mut().flatten().collect()).await {
        eprintln!("lockgate: warning: the lag in seconds is missing: {error}");
    }

    let names = Vec::from_iter(groups.iter().map(|group| group.group.clone()));
    let mut views = Vec::new();
    for (group, partitions) in groups.into_iter().zip(progress) {
        views.push(view(admin, group, partitions));
    }
    print_views(&join_all(views).await, output)?;

    crate::client::note_rebalances(admin, &names).await;
    failures.into_result()
}

fn missing_ends_warning<'a>(mut partitions: impl Iterator<Item = &'a PartitionProgress>) -> Option<String> {
    let topic = &partitions.find(|row| row.end.is_none())?.partition.topic;
    Some(format!("end offsets are missing; `lockgate topic describe {topic}` says why"))
}

async fn view(admin: &Admin, group: Group, partitions: Vec<PartitionProgress>) -> GroupView {
    // A record that waits for its dead letter keeps the group's start offset before the end.
    let is_at_end =
        !partitions.is_empty() && partitions.iter().all(|row| row.end.is_some() && row.committed == row.end);
    let waiting_dead_letters = if is_at_end { Vec::new() } else { dead_letters::waiting(admin, &group).await };

    let (offsets, uncommitted) = partitions.into_iter().partition(|progress| progress.committed.is_some());
    GroupView { group, offsets, uncommitted, waiting_dead_letters }
}

fn print_views(views: &[GroupView], output: Output) -> CliResult {
    if output.is_json() {
        return output.print_json(&views);
    }
    if output.layout() != Layout::Plain {
        let texts = Vec::from_iter(views.iter().map(|view| terminal::describe(view, output.layout())));
        return output.print_text(texts.join("\n"));
    }

    for view in views {
        output.print_text(members(view))?;
        output.print_text(lags(view))?;
        if !view.waiting_dead_letters.is_empty() {
            output.print_text(dead_letters::waiting_table(&view.waiting_dead_letters))?;
        }
    }
    Ok(())
}

/// A group without members gets one row, which shows its state.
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

/// A table with the group's offset and lag in each partition. It is indented, because it follows the members' table.
fn lags(view: &GroupView) -> Table {
    let kind = view.group.kind();
    let mut table = Table::new(match kind {
        GroupKind::Consumer => &["  TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER", "LOST", "BEHIND"],
        GroupKind::Share => &["  TOPIC", "PARTITION", "START", "END", "LAG", "MEMBERS", "LOST", "BEHIND"],
    });

    for progress in view.offsets.iter().chain(&view.uncommitted) {
        table.add_row(vec![
            format!("  {}", progress.partition.topic),
            progress.partition.partition.to_string(),
            or_dash(progress.committed),
            or_dash(progress.end),
            or_dash(progress.lag),
            holder_cell(&view.group, progress),
            or_dash(progress.lost),
            or_dash(progress.lag_seconds.map(duration::approximate)),
        ]);
    }
    table
}

/// The id of the member that a partition is assigned to. In a share group, the number of such members.
fn holder_cell(group: &Group, progress: &PartitionProgress) -> String {
    let mut assigned_members = group.members.iter().filter(|member| is_assigned(member, &progress.partition));
    match group.kind() {
        GroupKind::Consumer => or_dash(assigned_members.next().map(|member| &member.member_id)),
        GroupKind::Share => assigned_members.count().to_string(),
    }
}

fn is_assigned(member: &GroupMember, TopicPartition { topic, partition }: &TopicPartition) -> bool {
    member.assignment.iter().any(|assigned| assigned.topic == *topic && assigned.partitions.contains(partition))
}

async fn delete(admin: &Admin, names: &[String], output: Output) -> CliResult {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let deleted = failures.succeeded("group", admin.delete_groups(&names).await?);
    if output.is_json() || !deleted.is_empty() {
        output.print_line(&DeletedGroups { groups: &deleted }, &format!("Deleted {}.", deleted.join(", ")))?;
    }
    failures.into_result()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(topic: &str, end: Option<i64>) -> PartitionProgress {
        let partition = TopicPartition::new(topic, 0);
        PartitionProgress { partition, committed: Some(0), end, lag: end, lag_seconds: None, lost: None }
    }

    #[test]
    fn warning_names_a_topic_whose_end_is_missing() {
        let partitions = [progress("audit", Some(3)), progress("orders", None)];

        assert_eq!(missing_ends_warning(partitions[..1].iter()), None);
        let warning = missing_ends_warning(partitions.iter()).expect("a warning");
        assert!(warning.contains("`lockgate topic describe orders`"), "{warning}");
    }
}
