//! Creating, configuring, enlarging, emptying and deleting topics. Each change reads its form and returns a [`Plan`].
//! Nothing changes until the user confirms the preview, and the plan's `apply` future is awaited.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_client::admin::{
    Alteration, ConfigChange, ConfigResource, NewPartitions, NewTopic, OffsetSpec, OffsetTarget, loss_warnings,
};
use lockgate_common::hcl::{HclExpression, quoted};

use super::offsets::{MovedOffsets, partitions_of, preview_field, previewed};
use super::{
    Apply, ChangeKind, Details, EXECUTE, FormField, Plan, VALIDATE_ONLY, bare, command, required, resource, text,
};
use crate::PageError;
use crate::context::{PageContext, all};
use crate::render::link;

pub(super) const KINDS: &[ChangeKind] = &[
    ChangeKind {
        name: "create-topic",
        title: "Create a topic",
        fields: &[FormField::text("topic", "Name"), FormField::text("partitions", "Partitions (empty: the default)")],
        plan: |context| create(context).boxed(),
    },
    ChangeKind {
        name: "configure-topic",
        title: "Configure a topic",
        fields: &[
            FormField::text("topic", "Topic"),
            FormField::text("config", "Config"),
            FormField::text("value", "Value (empty: the default)"),
        ],
        plan: |context| configure(context).boxed(),
    },
    ChangeKind {
        name: "add-partitions",
        title: "Add partitions",
        fields: &[
            FormField::text("topic", "Topic"),
            FormField::text("partitions", "New number of partitions in total"),
        ],
        plan: |context| add_partitions(context).boxed(),
    },
    ChangeKind {
        name: "empty-topic",
        title: "Empty a topic",
        fields: &[FormField::text("topic", "Topic")],
        plan: |context| empty(context).boxed(),
    },
    ChangeKind {
        name: "delete-topic",
        title: "Delete a topic",
        fields: &[FormField::text("topic", "Topic")],
        plan: |context| delete(context).boxed(),
    },
];

fn topic_resource(name: &str, partitions: i32, extra_attribute: Option<(&str, HclExpression)>) -> String {
    let mut attributes = vec![("name", text(name)), ("partitions", bare(partitions))];
    attributes.extend(extra_attribute);
    resource("lockgate_topic", name, attributes)
}

async fn create(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let name = required(context, "topic")?.trim();
    let partitions =
        context.request.number::<u16>("partitions")?.map_or(context.services.config.default_partitions, i32::from);
    let topic = [NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replication_factor: None,
        configs: BTreeMap::new(),
    }];
    all(context.admin.create_topics(&topic, VALIDATE_ONLY).await?)?;

    Ok(Plan {
        summary: format!(
            "Create the topic {name} with {partitions} partition{}.",
            if partitions == 1 { "" } else { "s" }
        ),
        command: command("topic create", &[("partitions", &partitions.to_string())], name),
        terraform: topic_resource(name, partitions, None),
        details: Details::default(),
        next: link("topics", [("search", name)]),
        apply: Apply::request(async move { context.admin.create_topics(&topic, EXECUTE).await }),
    })
}

async fn configure(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let topic = context.topic(Operation::AlterConfigs)?;
    let config = required(context, "config")?.trim();
    let value = context.request.field("value").trim();
    let name = topic.name.as_str();

    let mut configs = topic.configs.clone();
    let change = if value.is_empty() {
        configs.remove(config);
        ConfigChange::Delete
    } else {
        configs.insert(config.to_owned(), value.to_owned());
        ConfigChange::Set(value.to_owned())
    };
    let command = if value.is_empty() {
        command("config delete", &[("topic", name)], config)
    } else {
        command("config set", &[("topic", name)], &format!("{config}={value}"))
    };

    let alteration =
        [Alteration { resource: ConfigResource::Topic(name.to_owned()), changes: vec![(config.to_owned(), change)] }];
    all(context.admin.alter_configs(&alteration, VALIDATE_ONLY).await?)?;

    // The Terraform resource shows the other configs only to users who may describe them.
    configs.retain(|other, _| other == config || context.may_on_topic(Operation::DescribeConfigs, name));
    let object = HclExpression::Object(configs.iter().map(|(name, value)| (quoted(name), text(value))).collect());
    let config_attribute = if configs.is_empty() { None } else { Some(("config", object)) };

    let mut warnings = loss_warnings(&context.admin.record_losses(&alteration[0]).await);
    warnings.extend(context.admin.alteration_warnings(&alteration[0]).await);
    Ok(Plan {
        summary: format!(
            "Set {config} of the topic {name} to {}.",
            if value.is_empty() { "its default" } else { value }
        ),
        command,
        terraform: topic_resource(name, topic.partitions, config_attribute),
        details: Details { warnings, ..Details::default() },
        next: link("topic", [("topic", name)]),
        apply: Apply::request(async move { context.admin.alter_configs(&alteration, EXECUTE).await }),
    })
}

async fn add_partitions(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let name = context.request.field("topic");
    let before = context.topic(Operation::Alter)?.partitions;
    let total = context.request.number::<i32>("partitions")?.filter(|total| *total > before).ok_or_else(|| {
        PageError::invalid(format!("Enter a number above {before}: partitions can be added, but not removed."))
    })?;

    let added = [NewPartitions { topic: name.to_owned(), total }];
    all(context.admin.create_partitions(&added, VALIDATE_ONLY).await?)?;

    let warning = "Producers choose a record's partition by its key and the number of partitions. New records of a key \
                   can go to another partition, and be read before its older ones.";
    let mut warnings = vec![warning.to_owned()];
    warnings.extend(context.admin.moved_keys_warning(name, &[]).await);

    Ok(Plan {
        summary: format!("Raise the number of partitions of the topic {name} from {before} to {total}."),
        command: command("topic alter", &[("partitions", &total.to_string())], name),
        terraform: format!("# Change only partitions in the resource.\n{}", topic_resource(name, total, None)),
        details: Details { is_final: true, warnings, ..Details::default() },
        next: link("topic", [("topic", name)]),
        apply: Apply::request(async move { context.admin.create_partitions(&added, EXECUTE).await }),
    })
}

/// Whether records can be deleted from the topic. As in Kafka, they cannot if its only cleanup policy is compaction.
pub(crate) fn may_lose_records(context: &PageContext, topic: &Topic) -> bool {
    context.config_of(topic, "cleanup.policy") != "compact"
}

async fn empty(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let name = context.request.field("topic");
    let topic = context.topic(Operation::Delete)?;
    if !may_lose_records(context, &topic) {
        return Err(PageError::invalid(format!(
            "The topic {name} is compacted, so it cannot be emptied. Set its cleanup.policy to compact,delete first."
        )));
    }

    let partitions = partitions_of(&topic);
    let start_offsets =
        BTreeMap::from_iter(all(context.admin.list_offsets(&partitions, OffsetSpec::Earliest).await?)?);
    let planned = all(context.admin.plan_offsets(&partitions, &start_offsets, OffsetTarget::Latest).await?)?;
    let moves: Vec<_> = planned.into_iter().map(|(_, planned)| planned).collect();

    let apply = async move {
        let end_offsets = previewed(context)?;
        if end_offsets.keys().any(|partition| partition.topic != name) {
            return Err(PageError::invalid("The preview is of another topic."));
        }
        let results = context.admin.delete_records(&end_offsets).await?;
        Ok(MovedOffsets {
            action: "Delete records by moving the first offsets",
            group: None,
            before: start_offsets,
            results,
        })
    };

    Ok(Plan {
        summary: format!(
            "Delete all records that the topic {name} has now, by moving its first offsets. Later records stay."
        ),
        command: command("topic delete-records --all", &[], name),
        terraform: "# Terraform does not manage records.".to_owned(),
        details: Details {
            is_final: true,
            destroys: Some(name.to_owned()),
            hidden: vec![preview_field(&moves)],
            moves,
            ..Details::default()
        },
        next: link("topic", [("topic", name)]),
        apply: Apply::ByPartition(apply.boxed()),
    })
}

async fn delete(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let name = context.request.field("topic");
    let partitions = context.topic(Operation::Delete)?.partitions;
    let warnings = context.admin.deletion_warnings(&[name.to_owned()]).await;

    Ok(Plan {
        summary: format!("Delete the topic {name} with all its records."),
        command: command("topic delete", &[], name),
        terraform: format!(
            "# Apply this, then remove the resource.\n{}",
            topic_resource(name, partitions, Some(("deletion_protection", bare(false))))
        ),
        details: Details {
            is_final: lockgate_services::topics::deletion_grace_ms(&context.services) == 0,
            warnings,
            destroys: Some(name.to_owned()),
            ..Details::default()
        },
        next: link("topics", []),
        apply: Apply::request(async move { context.admin.delete_topics(&[name]).await }),
    })
}
