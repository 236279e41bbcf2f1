//! Creating, configuring, enlarging, emptying and deleting topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_client::admin::{
    AlterMode, Alteration, ConfigChange, ConfigResource, NewPartitions, NewTopic, OffsetSpec, OffsetTarget,
    loss_warnings,
};
use lockgate_client::typed;
use lockgate_common::hcl::{HclExpression, quoted};
use lockgate_services::mirrors;

use super::offsets::{MovedOffsets, partitions_of, preview_field, previewed};
use super::{Apply, ChangeKind, Details, FormField, Plan, State, command, hcl_bare, required, resource, text};
use crate::PageError;
use crate::context::{PageContext, all_succeeded};
use crate::queries;
use crate::render::link;

/// The choice that leaves a config to the cluster.
const DEFAULT_CHOICE: &str = "default";

pub(super) const KINDS: &[ChangeKind] = &[
    ChangeKind {
        name: "create-topic",
        title: "Create a topic",
        fields: &[
            FormField::text("topic", "Name"),
            FormField::text("partitions", "Partitions (empty: the default)"),
            FormField::text("retention", "Retention, such as 12h, 3d or unlimited (empty: the default)"),
            FormField::choice("cleanup_policy", "Cleanup policy", &["default", "delete", "compact", "compact,delete"]),
        ],
        plan: |context| create(context).boxed(),
    },
    ChangeKind {
        name: "configure-topic",
        title: "Configure a topic",
        fields: &[
            FormField::text("topic", "Topic"),
            FormField::text("config", "Config"),
            FormField::text("value", "Value, with a unit such as 3d or 10GiB (empty: the default)"),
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
    let mut attributes = vec![("name", text(name)), ("partitions", hcl_bare(partitions))];
    attributes.extend(extra_attribute);
    resource("lockgate_topic", name, attributes)
}

/// The attribute of a Terraform resource with these configs, if there are any.
fn config_attribute(configs: &BTreeMap<String, String>) -> Option<(&'static str, HclExpression)> {
    if configs.is_empty() {
        return None;
    }
    Some(("config", HclExpression::Object(configs.iter().map(|(name, value)| (quoted(name), text(value))).collect())))
}

/// The topic that the form names, if the user may do the operation on it. No topic has a space in its name.
pub(super) fn named_topic(context: &PageContext, operation: Operation) -> Result<Arc<Topic>, PageError> {
    queries::topic(&context.access, operation, required(context, "topic")?)
}

/// Refuses the topics in which the brokers keep their own state. One wrong record there can destroy that state.
pub(crate) fn refuse_internal(topic: &Topic) -> Result<(), PageError> {
    let name = topic.name.as_str();
    if crate::context::is_internal(name) {
        return Err(PageError::invalid(format!(
            "The topic {name} is internal, so the console does not write, enlarge, empty or delete it."
        )));
    }
    Ok(())
}

/// Converts the units in a typed value.
fn config_value(config: &str, value: &str) -> Result<String, PageError> {
    typed::config_value(config, value)
        .map_err(|error| PageError::invalid(format!("{value:?} is not a valid {config}: {error}.")))
}

fn new_configs(context: &PageContext) -> Result<BTreeMap<String, String>, PageError> {
    let mut configs = BTreeMap::new();
    for (field, config) in [("retention", "retention.ms"), ("cleanup_policy", "cleanup.policy")] {
        let value = typed::name(context.request.field(field));
        if !value.is_empty() && value != DEFAULT_CHOICE {
            configs.insert(config.to_owned(), config_value(config, value)?);
        }
    }
    Ok(configs)
}

async fn create(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let name = required(context, "topic")?;
    let partitions =
        context.request.number::<u16>("partitions")?.map_or(context.services.config.default_partitions, i32::from);
    let configs = new_configs(context)?;
    let topic = [NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replication_factor: None,
        configs: configs.clone(),
    }];
    all_succeeded(context.admin.create_topics(&topic, AlterMode::ValidateOnly).await?)?;

    let plural = if partitions == 1 { "" } else { "s" };
    let mut summary = format!("Create the topic {name} with {partitions} partition{plural}");
    let mut config_values = Vec::new();
    for (config, value) in &configs {
        summary += &format!(", {config} {}", typed::shown_value(config, value));
        config_values.push(format!("{config}={value}"));
    }

    let partitions_text = partitions.to_string();
    let mut options = vec![("partitions", partitions_text.as_str())];
    options.extend(config_values.iter().map(|value| ("config", value.as_str())));

    let mut warnings = Vec::new();
    if configs.contains_key("retention.ms") && configs.get("cleanup.policy").is_some_and(|policy| policy == "compact") {
        warnings.push(
            "The retention has no effect with the cleanup policy compact. Choose compact,delete for both.".to_owned(),
        );
    }

    Ok(Plan {
        summary: summary + ".",
        command: command("topic create", &options, name),
        terraform: topic_resource(name, partitions, config_attribute(&configs)),
        details: Details { warnings, ..Details::default() },
        state: State::default().with(partitions, "the default number of partitions was changed"),
        result_link: link("topics", [("search", name)]),
        apply: Apply::request(async move { context.admin.create_topics(&topic, AlterMode::Apply).await }),
    })
}

async fn configure(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let topic = named_topic(context, Operation::AlterConfigs)?;
    let config = required(context, "config")?;
    let value = config_value(config, context.request.field("value"))?;
    let name = topic.name.as_str();

    let mut configs = topic.configs.clone();
    let change = if value.is_empty() {
        configs.remove(config);
        ConfigChange::Delete
    } else {
        configs.insert(config.to_owned(), value.clone());
        ConfigChange::Set(value.clone())
    };
    let command = if value.is_empty() {
        command("config delete", &[("topic", name)], config)
    } else {
        command("config set", &[("topic", name)], &format!("{config}={value}"))
    };

    let alteration =
        [Alteration { resource: ConfigResource::Topic(name.to_owned()), changes: vec![(config.to_owned(), change)] }];
    all_succeeded(context.admin.alter_configs(&alteration, AlterMode::ValidateOnly).await?)?;

    let before = context.config_of(&topic, config);
    let after = context.config_of(&Topic { configs: configs.clone(), ..Topic::clone(&topic) }, config);
    let mut summary = format!("Set {config} of the topic {name}");
    if !before.is_empty() {
        summary += &format!(" from {}", typed::shown_value(config, &before));
    }
    if !value.is_empty() {
        summary += &format!(" to {}.", typed::shown_value(config, &value));
    } else if after.is_empty() {
        summary += " to its default.";
    } else {
        summary += &format!(" to its default, {}.", typed::shown_value(config, &after));
    }

    // The Terraform resource shows the other configs only to users who may describe them.
    configs.retain(|other, _| other == config || context.may_on_topic(Operation::DescribeConfigs, name));

    let mut warnings = loss_warnings(&context.admin.record_losses(&alteration[0]).await);
    warnings.extend(context.admin.alteration_warnings(&alteration[0]).await);
    Ok(Plan {
        summary,
        command,
        terraform: topic_resource(name, topic.partitions, config_attribute(&configs)),
        details: Details { warnings, ..Details::default() },
        state: State::of_topic(&topic)
            .with(&topic.configs, format!("the configs of the topic {name} were changed"))
            .with([before, after], format!("the default of {config} was changed")),
        result_link: link("topic", [("topic", name)]),
        apply: Apply::request(async move { context.admin.alter_configs(&alteration, AlterMode::Apply).await }),
    })
}

async fn add_partitions(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let topic = named_topic(context, Operation::Alter)?;
    refuse_internal(&topic)?;

    let name = topic.name.as_str();
    let before = topic.partitions;
    let total = context.request.number::<i32>("partitions")?.filter(|total| *total > before).ok_or_else(|| {
        PageError::invalid(format!("Enter a number above {before}: partitions can be added, but not removed."))
    })?;

    let added = [NewPartitions { topic: name.to_owned(), total }];
    all_succeeded(context.admin.create_partitions(&added, AlterMode::ValidateOnly).await?)?;

    let warning = "Producers choose a record's partition by its key and the number of partitions. New records of a key \
                   can go to another partition, and be read before its older ones.";
    let mut warnings = vec![warning.to_owned()];
    warnings.extend(context.admin.moved_keys_warning(name, &[]).await);

    Ok(Plan {
        summary: format!("Raise the number of partitions of the topic {name} from {before} to {total}."),
        command: command("topic alter", &[("partitions", &total.to_string())], name),
        terraform: format!("# Change only partitions in the resource.\n{}", topic_resource(name, total, None)),
        details: Details { is_irreversible: true, warnings, ..Details::default() },
        state: State::of_partitions(&topic),
        result_link: link("topic", [("topic", name)]),
        apply: Apply::request(async move { context.admin.create_partitions(&added, AlterMode::Apply).await }),
    })
}

/// Whether records can be deleted from the topic. As in Kafka, they cannot if its only cleanup policy is compaction.
pub(crate) fn may_lose_records(context: &PageContext, topic: &Topic) -> bool {
    context.config_of(topic, "cleanup.policy") != "compact"
}

async fn empty(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let name = required(context, "topic")?;
    let topic = named_topic(context, Operation::Delete)?;
    refuse_internal(&topic)?;
    mirrors::check_own_records(&topic).map_err(PageError::invalid)?;
    if !may_lose_records(context, &topic) {
        return Err(PageError::invalid(format!(
            "The topic {name} is compacted, so it cannot be emptied. Set its cleanup.policy to compact,delete first."
        )));
    }

    let partitions = partitions_of(&topic);
    let start_offsets =
        BTreeMap::from_iter(all_succeeded(context.admin.list_offsets(&partitions, OffsetSpec::Earliest).await?)?);
    let planned = all_succeeded(context.admin.plan_offsets(&partitions, &start_offsets, OffsetTarget::Latest).await?)?;
    let moves: Vec<_> = planned.into_iter().map(|(_, planned)| planned).collect();

    let apply = async move {
        let end_offsets = previewed(context)?;
        if end_offsets.keys().any(|partition| partition.topic != name) {
            return Err(PageError::invalid("The preview is of another topic."));
        }
        let results = context.admin.delete_records(&end_offsets).await?;
        Ok(MovedOffsets {
            audit_prefix: "Delete records by moving the first offsets",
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
            is_irreversible: true,
            name_to_type: Some(name.to_owned()),
            hidden_fields: vec![preview_field(&moves)],
            moves,
            ..Details::default()
        },
        state: State::of_partitions(&topic),
        result_link: link("topic", [("topic", name)]),
        apply: Apply::ByPartition(apply.boxed()),
    })
}

async fn delete(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let name = required(context, "topic")?;
    let topic = named_topic(context, Operation::Delete)?;
    refuse_internal(&topic)?;
    mirrors::check_deletion(&topic).map_err(PageError::invalid)?;

    let warnings = context.admin.deletion_warnings(&[name.to_owned()]).await;

    Ok(Plan {
        summary: format!("Delete the topic {name} with all its records."),
        command: command("topic delete", &[], name),
        terraform: format!(
            "# Apply this, then remove the resource.\n{}",
            topic_resource(name, topic.partitions, Some(("deletion_protection", hcl_bare(false))))
        ),
        details: Details {
            is_irreversible: lockgate_services::topics::deletion_grace_ms(&context.services) == 0,
            warnings,
            name_to_type: Some(name.to_owned()),
            ..Details::default()
        },
        state: State::of_topic(&topic),
        result_link: link("topics", []),
        apply: Apply::request(async move { context.admin.delete_topics(&[name]).await }),
    })
}
