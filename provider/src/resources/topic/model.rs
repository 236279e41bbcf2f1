//! The attributes of `lockgate_topic`.

use lockgate_client::admin::NewTopic;
use lockgate_tfplugin::{Attribute, Field, Number, Schema, Type, model};

use crate::resources::config_field::ConfigField;
use crate::resources::record_loss;

model! {
    pub(crate) struct TopicModel {
        name: Field<String>,
        partitions: Field<Number>,
        replication_factor: Field<Number>,
        config: ConfigField,
        deletion_protection: Field<bool>,
        confirm_record_loss: ConfigField,
        adopt_existing: Field<bool>,
        id: Field<String>,
        topic_id: Field<String>,
        record_loss: Field<bool>,
    }
}

pub(super) fn schema() -> Schema {
    Schema::new(
        "A topic. The resource owns all of its configs: a key that is not in `config` goes back to the broker's default, \
         also if it was set outside Terraform. If that would keep fewer records or lower the durability, the plan stops and \
         prints the line to add. To leave a key to others, name it in `ignore_changes`.",
        vec![
            Attribute::required(
                "name",
                Type::String,
                "Name of the topic: 1 to 249 letters, digits, `.`, `_` and `-`. A change replaces the topic.",
            )
            .replaces_on_change(),
            Attribute::optional(
                "partitions",
                Type::Number,
                "Number of partitions, at least 1. Default: the broker's. It can be raised in place, and never lowered.",
            )
            .or_computed()
            .keeps_prior_on_update(),
            Attribute::optional(
                "replication_factor",
                Type::Number,
                "Number of replicas of each partition, 1 to 32767. Default, and with -1: the broker's. Lockgate needs no \
                 replicas, and accepts any number and any change. On other clusters it cannot be changed.",
            )
            .or_computed()
            .keeps_prior_on_update(),
            Attribute::optional(
                "config",
                Type::string_map(),
                "Topic configuration: Kafka's names, such as `retention.ms`, with their values as text. The broker checks both \
                 at plan, and the plan warns of a change that deletes records, now or later.",
            ),
            Attribute::optional(
                "deletion_protection",
                Type::Bool,
                "Refuses every plan and apply that would delete the topic, or that would make it lose records by a change of \
                 a value such as `retention.ms`, here or in `lockgate_cluster_config`. To delete it, first apply with \
                 `false`. Default `true`.",
            )
            .default(true),
            Attribute::optional(
                "confirm_record_loss",
                Type::string_map(),
                "The new values with which a protected topic may lose records, such as `{ \"retention.ms\" = 3600000 }`. The \
                 plan's error names them. Other values and the deletion are still refused. It can be removed after the apply.",
            ),
            Attribute::optional(
                "adopt_existing",
                Type::Bool,
                "Whether to take over a topic of this name that exists already. Otherwise the apply fails. Default `false`.",
            )
            .default(false),
            Attribute::computed("id", Type::String, "The name of the topic, as in Mongey/kafka."),
            Attribute::computed(
                "topic_id",
                Type::String,
                "The topic id, a UUID in Kafka's text form. Null where the brokers have none.",
            )
            .keeps_prior_on_update(),
            record_loss::attribute(),
        ],
    )
}

pub(super) fn config_keys(config: &ConfigField) -> impl Iterator<Item = &str> {
    config.known().into_iter().flatten().map(|(key, _)| key.as_str())
}

pub(super) fn object_name(topic: &str) -> String {
    format!("topic {topic}")
}

pub(super) fn to_i32(count: i64) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

pub(super) fn new_topic(planned: &TopicModel) -> NewTopic {
    NewTopic {
        name: planned.name.text().to_owned(),
        partitions: planned.partitions.as_i64().map(to_i32),
        replication_factor: planned.replication_factor.as_i64().map(|factor| i16::try_from(factor).unwrap_or(i16::MAX)),
        configs: planned.config.entries(),
    }
}
pub(super) const BROKER_DEFAULT_REPLICATION_FACTOR: i64 = -1;
