//! Creating, configuring and deleting topics.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use lockgate_catalog::acl::Operation;
use lockgate_client::admin::{Alteration, ConfigChange, ConfigResource, NewTopic};
use lockgate_common::hcl::{HclExpression, quoted};
use serde_json::json;

use super::{ChangeKind, Plan, bare, command, required, resource, text};
use crate::PageError;
use crate::render::link;
use crate::visit::{Visit, all};

pub(super) const KINDS: &[ChangeKind] = &[
    ChangeKind {
        name: "create-topic",
        title: "Create a topic",
        fields: &[("topic", "Name", ""), ("partitions", "Partitions (empty: the default)", "")],
        plan: |visit| create(visit).boxed(),
    },
    ChangeKind {
        name: "configure-topic",
        title: "Configure a topic",
        fields: &[("topic", "Topic", ""), ("config", "Config", ""), ("value", "Value (empty: the default)", "")],
        plan: |visit| configure(visit).boxed(),
    },
    ChangeKind {
        name: "delete-topic",
        title: "Delete a topic",
        fields: &[("topic", "Topic", "")],
        plan: |visit| delete(visit).boxed(),
    },
];

fn topic_resource(name: &str, partitions: i32, more: Option<(&str, HclExpression)>) -> String {
    resource(
        "lockgate_topic",
        name,
        [("name", text(name)), ("partitions", bare(partitions))].into_iter().chain(more).collect(),
    )
}

async fn create(visit: &Visit) -> Result<Plan<'_>, PageError> {
    let name = required(visit, "topic")?.trim();
    let partitions =
        visit.request.number::<u16>("partitions")?.map_or(visit.services.config.default_partitions, i32::from);
    let topic = [NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replication_factor: None,
        configs: BTreeMap::new(),
    }];
    all(visit.admin.create_topics(&topic, true).await?)?;
    Ok(Plan {
        summary: format!(
            "Create the topic {name} with {partitions} partition{}.",
            if partitions == 1 { "" } else { "s" }
        ),
        command: command("topic create", &[("partitions", &partitions.to_string())], name),
        terraform: topic_resource(name, partitions, None),
        details: json!({}),
        next: link("topics", [("search", name)]),
        apply: async move { all(visit.admin.create_topics(&topic, false).await?).map(drop) }.boxed(),
    })
}

async fn configure(visit: &Visit) -> Result<Plan<'_>, PageError> {
    let (topic, config, value) =
        (visit.topic(Operation::AlterConfigs)?, required(visit, "config")?.trim(), visit.request.field("value").trim());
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
    all(visit.admin.alter_configs(&alteration, true).await?)?;
    configs.retain(|other, _| other == config || visit.may_on_topic(Operation::DescribeConfigs, name));
    let object = HclExpression::Object(configs.iter().map(|(name, value)| (quoted(name), text(value))).collect());
    Ok(Plan {
        summary: format!(
            "Set {config} of the topic {name} to {}.",
            if value.is_empty() { "its default" } else { value }
        ),
        command: command(words, &[("topic", name)], &argument),
        terraform: topic_resource(name, topic.partitions, (!configs.is_empty()).then_some(("config", object))),
        details: json!({}),
        next: link("topic", [("topic", name)]),
        apply: async move { all(visit.admin.alter_configs(&alteration, false).await?).map(drop) }.boxed(),
    })
}

async fn delete(visit: &Visit) -> Result<Plan<'_>, PageError> {
    let (name, partitions) = (visit.request.field("topic"), visit.topic(Operation::Delete)?.partitions);
    Ok(Plan {
        summary: format!("Delete the topic {name} with all its records."),
        command: command("topic delete", &[], name),
        terraform: format!(
            "# Apply this, then remove the resource.\n{}",
            topic_resource(name, partitions, Some(("deletion_protection", bare(false))))
        ),
        details: json!({"is_final": true}),
        next: link("topics", []),
        apply: async move { all(visit.admin.delete_topics(&[name]).await?).map(drop) }.boxed(),
    })
}
