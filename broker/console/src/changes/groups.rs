//! Resetting offsets and deleting groups.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_client::admin::{OffsetSpec, TopicPartition};
use serde_json::{Value, json};

use super::{ChangeKind, Details, Plan, Reset, command, required};
use crate::PageError;
use crate::context::{PageContext, all};
use crate::queries::require;
use crate::render::{link, parse_time};

const NO_RESOURCE: &str =
    "# Terraform has no resource for this: consumers change their groups and offsets all the time.";

pub(super) const KINDS: &[ChangeKind] = &[
    ChangeKind {
        name: "reset-offsets",
        title: "Reset offsets",
        fields: &[
            ("group", "Group", ""),
            ("topic", "Topic (empty: all with offsets)", ""),
            ("to", "Reset to", "earliest latest offset time"),
            ("at", "Offset, or time in UTC", ""),
        ],
        plan: |context| reset(context).boxed(),
    },
    ChangeKind {
        name: "delete-group",
        title: "Delete a group",
        fields: &[("group", "Group", "")],
        plan: |context| delete(context).boxed(),
    },
];

async fn reset(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let (group, topic) = (required(context, "group")?, context.request.field("topic"));
    require(&context.access, Operation::Read, ResourceType::Group, group)?;
    if context.admin.describe_groups(&[group]).await?.into_values().flatten().any(|group| !group.members.is_empty()) {
        return Err(PageError::invalid("The group has members. Stop its consumers first."));
    }
    let before = BTreeMap::from_iter(all(context.admin.committed_offsets(group).await?)?);
    let partitions: Vec<_> = match topic {
        "" if before.is_empty() => return Err(PageError::invalid("The group has no offsets. Enter a topic.")),
        "" => before.keys().cloned().collect(),
        _ => (0..context.topic(Operation::Read)?.partitions)
            .map(|partition| TopicPartition { topic: topic.to_owned(), partition })
            .collect(),
    };
    let (option, after) = targets(context, &partitions).await?;
    let rows = after.iter().map(|(partition, after)| Reset {
        partition: partition.clone(),
        before: before.get(partition).map(|before| before.offset),
        after: *after,
    });
    let previewed: Value =
        after.iter().map(|(partition, offset)| json!([partition.topic, partition.partition, offset])).collect();
    Ok(Plan {
        summary: format!("Reset the offsets of the group {group} to {}.", option.replace('=', " ")),
        command: command(
            &format!("group reset-offsets --to-{option}"),
            Some(("topic", topic)).filter(|_| !topic.is_empty()).as_slice(),
            group,
        ),
        terraform: NO_RESOURCE.to_owned(),
        details: Details {
            resets: rows.collect(),
            hidden: vec![("offsets", previewed.to_string())],
            ..Details::default()
        },
        next: link("group", [("group", group)]),
        apply: commit_previewed(context, group).boxed(),
    })
}

/// The end of the command's option, and the new offsets.
async fn targets(
    context: &PageContext,
    partitions: &[TopicPartition],
) -> Result<(String, Vec<(TopicPartition, i64)>), PageError> {
    let offsets = |spec| async move { all(context.admin.list_offsets(partitions, spec).await?) };
    let at = context.request.field("at").trim();
    Ok(match context.request.field("to") {
        "earliest" => ("earliest".to_owned(), offsets(OffsetSpec::Earliest).await?),
        "latest" => ("latest".to_owned(), offsets(OffsetSpec::Latest).await?),
        "time" => (format!("time={}", parse_time(at)?), offsets(OffsetSpec::AtTime(parse_time(at)?)).await?),
        _ => {
            let wanted = at
                .parse::<i64>()
                .ok()
                .filter(|offset| *offset >= 0)
                .ok_or_else(|| PageError::invalid("Enter the offset as a number."))?;
            let bounds = offsets(OffsetSpec::Earliest).await?.into_iter().zip(offsets(OffsetSpec::Latest).await?);
            (
                format!("offset={wanted}"),
                bounds.map(|((partition, first), (_, end))| (partition, wanted.max(first).min(end))).collect(),
            )
        }
    })
}

/// The ends of partitions move, and the user has confirmed the offsets of the preview.
async fn commit_previewed(context: &PageContext, group: &str) -> Result<(), PageError> {
    let previewed: Vec<(String, i32, i64)> = serde_json::from_str(context.request.field("offsets"))
        .map_err(|_| PageError::invalid("The preview is missing."))?;
    let offsets =
        previewed.into_iter().map(|(topic, partition, offset)| (TopicPartition { topic, partition }, offset)).collect();
    all(context.admin.commit_offsets(group, &offsets).await?).map(drop)
}

async fn delete(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let group = required(context, "group")?;
    Ok(Plan {
        summary: format!("Delete the group {group} with its offsets."),
        command: command("group delete", &[], group),
        terraform: NO_RESOURCE.to_owned(),
        details: Details { is_final: true, ..Details::default() },
        next: link("groups", []),
        apply: async move { all(context.admin.delete_groups(&[group]).await?).map(drop) }.boxed(),
    })
}
