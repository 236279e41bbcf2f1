//! Creating, configuring and deleting topics.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use lockgate_catalog::acl::Operation;
use lockgate_client::admin::{Alteration, ConfigChange, ConfigResource, NewTopic};
use lockgate_common::hcl::{HclExpression, quoted};

use super::{ChangeKind, Details, Plan, bare, command, required, resource, text};
use crate::PageError;
use crate::context::{PageContext, all};
use crate::render::link;

pub(super) const KINDS: &[ChangeKind] = &[
    ChangeKind {
        name: "create-topic",
        title: "Create a topic",
        fields: &[("topic", "Name", ""), ("partitions", "Partitions (empty: the default)", "")],
        plan: |context| create(context).boxed(),
    },
    ChangeKind {
        name: "configure-topic",
        title: "Configure a topic",
        fields: &[("topic", "Topic", ""), ("config", "Config", ""), ("value", "Value (empty: the default)", "")],
        plan: |context| configure(context).boxed(),
    },
    ChangeKind {
        name: "delete-topic",
        title: "Delete a topic",
        fields: &[("topic", "Topic", "")],
        plan: |context| delete(context).boxed(),
    },
];

fn topic_resource(name: &str, partitions: i32, more: Option<(&str, HclExpression)>) -> String {
    resource(
        "lockgate_topic",
        name,
        [("name", text(name)), ("partitions", bare(partitions))].into_iter().chain(more).collect(),
    )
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
    all(context.admin.create_topics(&topic, true).await?)?;
    Ok(Plan {
        summary: format!(
            "Create the topic {name} with {partitions} partition{}.",
            if partitions == 1 { "" } else { "s" }
        ),
        command: command("topic create", &[("partitions", &partitions.to_string())], name),
        terraform: topic_resource(name, partitions, None),
        details: Details::default(),
        next: link("topics", [("search", name)]),
        apply: async move { all(context.admin.create_topics(&topic, false).await?).map(drop) }.boxed(),
    })
}

async fn configure(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let (topic, config, value) = (
        context.topic(Operation::AlterConfigs)?,
        required(context, "config")?.trim(),
        context.request.field("value").trim(),
    );
    let (name, mut configs) = (topic.name.as_str(), topic.configs.clone());
    let (change, words, argument) = if value.is_empty() {
        configs.remove(config);
        (ConfigChange::Delete, "config delete", config.to_owned())
    } else {
        configs.insert(config.to_owned(), value.to_owned());
        (ConfigChange::Set(value.to_owned()), "config set", format!("{config}={value}"))
    };
    let alteration =
        [Alteration { resource: ConfigResource::Topic(name.to_owned()), changes: vec![(config.to_owned(), change)] }];
    all(context.admin.alter_configs(&alteration, true).await?)?;
    configs.retain(|other, _| other == config || context.may_on_topic(Operation::DescribeConfigs, name));
    let object = HclExpression::Object(configs.iter().map(|(name, value)| (quoted(name), text(value))).collect());
    Ok(Plan {
        summary: format!(
            "Set {config} of the topic {name} to {}.",
            if value.is_empty() { "its default" } else { value }
        ),
        command: command(words, &[("topic", name)], &argument),
        terraform: topic_resource(name, topic.partitions, (!configs.is_empty()).then_some(("config", object))),
        details: Details::default(),
        next: link("topic", [("topic", name)]),
        apply: async move { all(context.admin.alter_configs(&alteration, false).await?).map(drop) }.boxed(),
    })
}

async fn delete(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let (name, partitions) = (context.request.field("topic"), context.topic(Operation::Delete)?.partitions);
    Ok(Plan {
        summary: format!("Delete the topic {name} with all its records."),
        command: command("topic delete", &[], name),
        terraform: format!(
            "# Apply this, then remove the resource.\n{}",
            topic_resource(name, partitions, Some(("deletion_protection", bare(false))))
        ),
        details: Details { is_final: context.services.config.topic_deletion_grace_ms == 0, ..Details::default() },
        next: link("topics", []),
        apply: async move { all(context.admin.delete_topics(&[name]).await?).map(drop) }.boxed(),
    })
}
