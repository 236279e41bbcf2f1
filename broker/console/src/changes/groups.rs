//! Resetting offsets and deleting groups.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_client::admin::{GroupKind, OffsetMove, OffsetTarget, TopicPartition};
use lockgate_client::time_argument::RecordTime;
use lockgate_client::typed;

use super::offsets::{MovedOffsets, partitions_of, preview_field, previewed};
use super::topics::named_topic;
use super::{Apply, ChangeKind, Details, FormField, Plan, State, command, required, required_exactly, visible};
use crate::PageError;
use crate::context::{PageContext, all_succeeded};
use crate::queries::{self, require};
use crate::render::{link, parse_time, time};

const NO_RESOURCE: &str =
    "# Terraform has no resource for this: consumers change their groups and offsets all the time.";

const OFFSETS_CHANGED: &str = "the offsets of the group were changed";
const HAS_MEMBERS: &str = "The group has members. Stop its consumers first.";

pub(super) const KINDS: &[ChangeKind] = &[
    ChangeKind {
        name: "reset-offsets",
        title: "Reset offsets",
        fields: &[
            FormField::text("group", "Group"),
            FormField::text("topic", "Topic (empty: all with offsets)"),
            FormField::text("partition", "Partition (empty: all)"),
            FormField::choice("to", "Reset to", &["earliest", "latest", "offset", "time", "shift"]),
            FormField::text("at", "Offset, time in UTC, age such as 15m, or shift such as 1 or -10"),
        ],
        plan: |context| reset(context).boxed(),
    },
    ChangeKind {
        name: "delete-group",
        title: "Delete a group",
        fields: &[FormField::text("group", "Group")],
        plan: |context| delete(context).boxed(),
    },
];

/// The group with exactly the name in the form if there is one, and otherwise that name without pasted spaces.
async fn stored_or_meant_group(context: &PageContext) -> Result<&str, PageError> {
    let name = context.request.field("group");
    if name != typed::name(name)
        && context.may_on_group(Operation::Read, name)
        && context.admin.group_kind(name).await?.is_some()
    {
        return Ok(name);
    }
    required(context, "group")
}

async fn reset(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let group = stored_or_meant_group(context).await?;
    let topic = typed::name(context.request.field("topic"));
    require(&context.access, Operation::Read, ResourceType::Group, group)?;

    // The broker does not describe a group that reads a topic which the user may not see. Such a group is assumed to be
    // a consumer group. If it is of another kind, the broker refuses the reset.
    let description = context.admin.describe_groups(&[group]).await?.remove(group).and_then(Result::ok);
    if description.as_ref().is_some_and(|group| !group.members.is_empty()) {
        return Err(PageError::invalid(HAS_MEMBERS));
    }

    let kind = description.as_ref().map_or(GroupKind::Consumer, |group| group.kind());
    let current_offsets = BTreeMap::from_iter(all_succeeded(context.admin.group_offsets(group, kind).await?)?);
    let index = context.request.number::<i32>("partition")?;
    let partitions = chosen_partitions(context, index, &current_offsets)?;
    let ResetTarget { target, warning } = target(context)?;
    let planned = all_succeeded(context.admin.plan_offsets(&partitions, &current_offsets, target).await?)?;
    let moves: Vec<_> = planned.into_iter().map(|(_, planned)| planned).collect();
    let state = reset_state(context, group, &moves)?;

    let mut warnings = Vec::from_iter(typed::exact_name_warning(group, typed::name(group)));
    if let Some(warning) = warning {
        warnings.push(format!("Warning: {warning}."));
    }
    if description.is_none() && current_offsets.is_empty() {
        warnings.push(format!("The group {group} does not exist yet. A reset creates it as a consumer group."));
    }
    if kind == GroupKind::Share {
        warnings.push("The share group forgets which records after the new offsets it has finished.".to_owned());
    }
    warnings.extend(moves.iter().find_map(out_of_range_warning));

    Ok(Plan {
        summary: format!("Reset the offsets of the group {} {}.", visible(group), describe_target(target)),
        command: reset_command(group, topic, index, target),
        terraform: NO_RESOURCE.to_owned(),
        details: Details { warnings, hidden_fields: vec![preview_field(&moves)], moves, ..Details::default() },
        state,
        result_link: link("group", [("group", group)]),
        apply: Apply::ByPartition(commit_previewed_offsets(context, group, kind, current_offsets).boxed()),
    })
}

/// The topics, and the offsets from which the group is moved. Fails unless the user may read these topics, as a commit would.
fn reset_state(context: &PageContext, group: &str, moves: &[OffsetMove]) -> Result<State, PageError> {
    let mut topic_ids = BTreeMap::new();
    let mut offsets = BTreeMap::new();
    for OffsetMove { partition, before, .. } in moves {
        let topic = queries::topic(&context.access, Operation::Read, &partition.topic)?;
        topic_ids.insert(&partition.topic, topic.id);
        offsets.insert(partition, before);
    }
    Ok(State::default()
        .with(topic_ids, "a topic was recreated, added or removed")
        .with((group, offsets), OFFSETS_CHANGED))
}

fn out_of_range_warning(offset_move: &OffsetMove) -> Option<String> {
    let range = offset_move.out_of_range?;
    Some(format!("{} {range}. Such offsets become the nearest that exists.", offset_move.partition))
}

/// The arguments of `lockgate` for the same reset.
fn reset_command(group: &str, topic: &str, index: Option<i32>, target: OffsetTarget) -> Vec<String> {
    let index_text = index.map_or_else(String::new, |index| index.to_string());
    let mut options = vec![("topic", topic), ("partition", index_text.as_str())];
    options.retain(|(_, value)| !value.is_empty());
    command(&format!("group reset-offsets {}", target_option(target)), &options, group)
}

/// Commits the offsets that the user has seen, although the partitions may have grown since. [`preview_field`] has put
/// them into a hidden field of the form.
async fn commit_previewed_offsets(
    context: &PageContext,
    group: &str,
    kind: GroupKind,
    current_offsets: BTreeMap<TopicPartition, i64>,
) -> Result<MovedOffsets, PageError> {
    let offsets = previewed(context)?;
    let mut results = BTreeMap::new();
    for (partition, result) in context.admin.set_group_offsets(group, kind, &offsets).await? {
        if let Some(&after) = offsets.get(&partition) {
            results.insert(partition, result.map(|()| after));
        }
    }
    Ok(MovedOffsets {
        audit_prefix: "Reset the offsets",
        group: Some(group.to_owned()),
        before: current_offsets,
        results,
    })
}

/// The partitions that the form selects. Without a topic, they are all those in which the group has an offset.
fn chosen_partitions(
    context: &PageContext,
    index: Option<i32>,
    current_offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<Vec<TopicPartition>, PageError> {
    let name = typed::name(context.request.field("topic"));
    if name.is_empty() {
        if index.is_some() {
            return Err(PageError::invalid("Enter the topic of the partition."));
        }
        if current_offsets.is_empty() {
            return Err(PageError::invalid("The group has no offsets. Enter a topic."));
        }
        return Ok(current_offsets.keys().cloned().collect());
    }

    let topic = named_topic(context, Operation::Read)?;
    let Some(partition) = index else { return Ok(partitions_of(&topic)) };
    let last = topic.partitions - 1;
    if !(0..=last).contains(&partition) {
        return Err(PageError::invalid(format!("The topic {name} has the partitions 0 to {last}.")));
    }
    Ok(vec![TopicPartition { topic: name.to_owned(), partition }])
}

struct ResetTarget {
    target: OffsetTarget,
    /// A warning about the time that the user has entered.
    warning: Option<String>,
}

/// Reads the target of a reset: its kind from the field `to`, and its offset, time or shift from `at`.
fn target(context: &PageContext) -> Result<ResetTarget, PageError> {
    let at = typed::name(context.request.field("at"));
    let target = match context.request.field("to") {
        "earliest" => OffsetTarget::Earliest,
        "latest" => OffsetTarget::Latest,
        "time" => {
            // The command line's notations of time are tried first, and then the console's own.
            let time = at.parse::<RecordTime>().or_else(|_| parse_time(at).map(RecordTime::Millis))?;
            let time_ms = time.time_ms(context.services.clock.now_ms());
            return Ok(ResetTarget { target: OffsetTarget::Time(time_ms), warning: time.warning() });
        }
        "shift" => match at.parse::<i64>() {
            Ok(shift) => OffsetTarget::Shift(shift),
            Err(_) => return Err(PageError::invalid("Enter the shift as a number, such as 1 or -10.")),
        },
        _ => match at.parse::<i64>() {
            Ok(offset) if offset >= 0 => OffsetTarget::Offset(offset),
            _ => return Err(PageError::invalid("Enter the offset as a number.")),
        },
    };
    Ok(ResetTarget { target, warning: None })
}

/// The target as an option of `lockgate group reset-offsets`.
fn target_option(target: OffsetTarget) -> String {
    match target {
        OffsetTarget::Earliest => "--to-earliest".to_owned(),
        OffsetTarget::Latest => "--to-latest".to_owned(),
        OffsetTarget::Offset(offset) => format!("--to-offset={offset}"),
        OffsetTarget::Time(ms) => format!("--to-time={ms}"),
        OffsetTarget::Shift(by) => format!("--shift-by={by}"),
    }
}

fn describe_target(target: OffsetTarget) -> String {
    match target {
        OffsetTarget::Earliest => "to earliest".to_owned(),
        OffsetTarget::Latest => "to latest".to_owned(),
        OffsetTarget::Offset(offset) => format!("to offset {offset}"),
        OffsetTarget::Time(ms) => format!("to {} UTC", time(ms)),
        OffsetTarget::Shift(by) => format!("to the current ones {by:+}"),
    }
}

async fn delete(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let group = required_exactly(context, "group")?;
    require(&context.access, Operation::Delete, ResourceType::Group, group)?;

    let kind = match context.admin.describe_groups(&[group]).await?.remove(group) {
        Some(Ok(description)) if !description.members.is_empty() => return Err(PageError::invalid(HAS_MEMBERS)),
        Some(Ok(description)) => description.kind(),
        // The group reads a topic that the user may not see, which does not forbid its deletion.
        Some(Err(error)) if error.is_denied() => GroupKind::Consumer,
        Some(Err(error)) if !error.is_not_found() => return Err(error.into()),
        Some(Err(_)) | None => return Err(PageError::new(404, format!("There is no group {}.", visible(group)))),
    };
    let offsets = all_succeeded(context.admin.group_offsets(group, kind).await?)?;

    Ok(Plan {
        summary: format!("Delete the group {} with its offsets.", visible(group)),
        command: command("group delete", &[], group),
        terraform: NO_RESOURCE.to_owned(),
        details: Details { is_irreversible: true, name_to_type: Some(group.to_owned()), ..Details::default() },
        state: State::default().with(offsets, OFFSETS_CHANGED),
        result_link: link("groups", []),
        apply: Apply::request(async move { context.admin.delete_groups(&[group]).await }),
    })
}
