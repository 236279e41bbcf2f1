//! `lockgate group reset-offsets` and `delete-offsets`.

use std::collections::BTreeMap;

use clap::Args;
use futures_util::future::join_all;
use lockgate_client::Admin;
use lockgate_client::admin::{GroupKind, OffsetTarget, TopicPartition};
use lockgate_client::time_argument::RecordTime;
use lockgate_common::display::shell_quoted;
use serde::Serialize;

use crate::failure::{CliError, CliResult, ItemErrors};
use crate::input::confirm;
use crate::offsets::{moves_table, new_offsets, partitions, time_ms};
use crate::output::Output;

#[derive(Debug, Args)]
pub struct ResetArgs {
    group: String,
    /// Topic, repeatable; by default all topics with committed offsets
    #[arg(long = "topic", short, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Only this partition of the topics, repeatable
    #[arg(long = "partition", short, value_name = "INDEX", requires = "topics")]
    partitions: Vec<i32>,
    #[command(flatten)]
    target: TargetArgs,
    /// If the group does not exist, create a share group and not a consumer group
    #[arg(long)]
    share: bool,
    /// Show the new offsets without changing them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct TargetArgs {
    /// To the first existing record
    #[arg(long)]
    to_earliest: bool,
    /// To the end
    #[arg(long)]
    to_latest: bool,
    /// To this offset in every partition
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// To the first record at or after this time: an age (90s, 15m, 1h, 7d), a day in UTC (2026-01-31), a time
    /// (2026-01-31T14:00:00Z), or milliseconds since 1970
    #[arg(long, value_name = "TIME")]
    to_time: Option<RecordTime>,
    /// Forward by this many offsets, or back if it is negative
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
}

impl TargetArgs {
    fn target(&self) -> OffsetTarget {
        if let Some(offset) = self.to_offset {
            OffsetTarget::Offset(offset)
        } else if let Some(time) = self.to_time {
            OffsetTarget::Time(time_ms(time))
        } else if let Some(count) = self.shift_by {
            OffsetTarget::Shift(count)
        } else if self.to_earliest {
            OffsetTarget::Earliest
        } else {
            OffsetTarget::Latest
        }
    }
}

#[derive(Debug, Args)]
pub struct DeleteOffsetsArgs {
    group: String,
    /// Topic, repeatable
    #[arg(long = "topic", short, required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Serialize)]
struct DeletedOffsets<'a> {
    group: &'a str,
    topics: &'a [&'a str],
}

fn requested_kind(is_share: bool) -> GroupKind {
    if is_share { GroupKind::Share } else { GroupKind::Consumer }
}

/// `None` if the group does not exist. With `is_share` (`--share`), a consumer group is an error.
pub(crate) async fn group_kind(admin: &Admin, group: &str, is_share: bool) -> CliResult<Option<GroupKind>> {
    let kind = look_up_kind_or_assume(admin, group, requested_kind(is_share)).await;
    if is_share && kind == Some(GroupKind::Consumer) {
        return Err(CliError::Text(format!(
            "The group {group} is a consumer group; leave out --share, or choose another name."
        )));
    }
    Ok(kind)
}

/// The lookup fails while the group is being loaded, or if it reads a topic that the user may not see. Later requests
/// may still work, so `assumed_kind` is returned then. If the assumption is wrong, the broker refuses those requests.
async fn look_up_kind_or_assume(admin: &Admin, group: &str, assumed_kind: GroupKind) -> Option<GroupKind> {
    admin.group_kind(group).await.unwrap_or(Some(assumed_kind))
}

/// A missing group has none. Fails if any partition has an error.
async fn read_offsets(admin: &Admin, group: &str, kind: GroupKind) -> CliResult<BTreeMap<TopicPartition, i64>> {
    match admin.group_offsets(group, kind).await {
        Ok(offsets) => ItemErrors::all(offsets),
        Err(error) if error.is_not_found() => Ok(BTreeMap::new()),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn reset(admin: &Admin, args: ResetArgs, output: Output) -> CliResult {
    let group = args.group.as_str();
    let target = args.target.target();
    let kind = group_kind(admin, group, args.share).await?.unwrap_or(requested_kind(args.share));
    let current_offsets = read_offsets(admin, group, kind).await?;
    // The first lookup fails while the coordinator is loading. Now it has answered.
    let is_new = current_offsets.is_empty() && matches!(admin.group_kind(group).await, Ok(None));

    let chosen_partitions = if args.topics.is_empty() {
        current_offsets.keys().cloned().collect()
    } else {
        partitions(admin, &args.topics, &args.partitions).await?
    };
    if chosen_partitions.is_empty() {
        return Err(CliError::Text(if is_new {
            format!(
                "The group {group} does not exist; `lockgate group list` shows the groups. To create it, add --topic."
            )
        } else {
            format!("The group {group} has committed no offsets; specify the topics with --topic.")
        }));
    }
    let kind_name = if args.share { "share" } else { "consumer" };
    if is_new {
        eprintln!("lockgate: warning: the group {group} does not exist yet; a reset creates it as a {kind_name} group");
    }

    // If one move cannot be planned, nothing is changed.
    let plan_results = admin.plan_offsets(&chosen_partitions, &current_offsets, target).await?;
    let moves: Vec<_> = ItemErrors::all(plan_results)?.into_values().collect();
    for offset_move in &moves {
        if let Some(out_of_range) = offset_move.out_of_range {
            eprintln!("lockgate: {} {out_of_range}; using {}", offset_move.partition, offset_move.after);
        }
    }

    if !args.dry_run {
        if moves.iter().any(|offset_move| offset_move.before.is_some_and(|before| before != offset_move.after)) {
            confirm(&format!("{}Move the offsets of {group}?", moves_table(&moves)), args.yes)?;
        }
        let results = admin.set_group_offsets(group, kind, &new_offsets(&moves)).await?;
        ItemErrors::all(results)?;
    }
    output.print(&moves, || moves_table(&moves))?;

    // A long table hides the warning, and looks as if an existing group had moved.
    if is_new && !args.dry_run {
        let end_of_flags = if group.starts_with('-') { "-- " } else { "" };
        let command = format!("lockgate group delete {end_of_flags}{}", shell_quoted(group));
        eprintln!("Created the {kind_name} group {group}. If the name is a typo, `{command}` removes it.");
    }
    Ok(())
}

pub(super) async fn delete(admin: &Admin, args: DeleteOffsetsArgs, output: Output) -> CliResult {
    let group = args.group.as_str();
    let Some(kind) = look_up_kind_or_assume(admin, group, GroupKind::Consumer).await else {
        return Err(CliError::Text(format!(
            "The group {group} does not exist; `lockgate group list` shows the groups."
        )));
    };
    confirm(&format!("Delete the offsets of {group} in {}?", args.topics.join(", ")), args.yes)?;

    let mut deletions = Vec::new();
    for topic in &args.topics {
        deletions.push(admin.delete_group_offsets(group, kind, topic));
    }
    let results = join_all(deletions).await;

    let mut failures = ItemErrors::default();
    let mut cleared_topics = Vec::new();
    for (topic, result) in args.topics.iter().zip(results) {
        if result.is_ok() {
            cleared_topics.push(topic.as_str());
        }
        failures.collect(&format!("topic {topic}"), result);
    }

    if output.is_json() || !cleared_topics.is_empty() {
        let line = format!("Deleted the offsets of {group} in {}.", cleared_topics.join(", "));
        output.print_line(&DeletedOffsets { group, topics: &cleared_topics }, &line)?;
    }
    failures.into_result()
}
