//! Topic configs of Amazon MSK, Confluent, Aiven and Redpanda. They are stored, so that topic definitions from there work,
//! and have no effect. A value is refused only if it turns on a missing feature that applications would rely on.

use super::{ConfigDefinition, ConfigType, ValidValues};

const fn ignored(name: &'static str, kind: ConfigType, default: &'static str, valid: ValidValues) -> ConfigDefinition {
    let doc = "No effect; accepted so that topic definitions from other vendors can be used.";
    ConfigDefinition { name, broker_name: "", kind, default, valid, doc }
}

const fn switch(name: &'static str) -> ConfigDefinition {
    ignored(name, ConfigType::Boolean, "false", ValidValues::Boolean)
}

const fn number(name: &'static str) -> ConfigDefinition {
    ignored(name, ConfigType::Long, "-1", ValidValues::Number { min: i64::MIN, max: i64::MAX })
}

const fn text(name: &'static str) -> ConfigDefinition {
    ignored(name, ConfigType::String, "", ValidValues::Any)
}

const fn unsupported(name: &'static str, off_value: &'static str, feature: &'static str) -> ConfigDefinition {
    ignored(name, ConfigType::String, off_value, ValidValues::Unsupported { off_value, feature })
}

/// The configs by name. They are described only for topics that have them, and mirrors do not copy them.
pub static VENDOR_CONFIGS: &[ConfigDefinition] = &[
    unsupported("compaction.strategy", "offset", "compaction by timestamp or header"),
    text("confluent.placement.constraints"),
    number("confluent.prefer.tier.fetch.ms"),
    unsupported("confluent.schema.validation.context.name", "default", "validation in a schema context"),
    switch("confluent.segment.speculative.prefetch.enable"),
    text("confluent.tier.cleaner.compact.min.efficiency"),
    number("confluent.tier.cleaner.compact.segment.min.bytes"),
    switch("confluent.tier.cleaner.dual.compaction"),
    switch("confluent.tier.cleaner.enable"),
    text("confluent.tier.cleaner.min.cleanable.ratio"),
    switch("confluent.tier.enable"),
    number("confluent.tier.local.hotset.bytes"),
    number("confluent.tier.local.hotset.ms"),
    number("confluent.tier.segment.hotset.roll.min.bytes"),
    text("confluent.topic.type"),
    switch("diskless.enable"),
    number("flush.bytes"),
    number("initial.retention.local.target.bytes"),
    number("initial.retention.local.target.ms"),
    switch("inkless.enable"),
    switch("redpanda.cloud_topic.enabled"),
    switch("redpanda.iceberg.delete"),
    text("redpanda.iceberg.invalid.record.action"),
    unsupported("redpanda.iceberg.mode", "disabled", "Iceberg tables"),
    text("redpanda.iceberg.partition.spec"),
    number("redpanda.iceberg.target.lag.ms"),
    unsupported("redpanda.key.schema.id.validation", "false", "this name for confluent.key.schema.validation"),
    text("redpanda.key.subject.name.strategy"),
    text("redpanda.leaders.preference"),
    switch("redpanda.remote.allowgaps"),
    unsupported("redpanda.remote.delete", "true", "keeping a deleted topic's records without a time limit"),
    switch("redpanda.remote.read"),
    unsupported("redpanda.remote.recovery", "false", "recovery from Redpanda's bucket"),
    switch("redpanda.remote.write"),
    unsupported("redpanda.schema.registry.context", ".", "validation in a schema context"),
    text("redpanda.storage.mode"),
    text("redpanda.storage.mode.impl"),
    unsupported("redpanda.value.schema.id.validation", "false", "this name for confluent.value.schema.validation"),
    text("redpanda.value.subject.name.strategy"),
    text("remote.log.msk.disable.policy"),
    number("replication.factor"),
    number("retention.local.target.bytes"),
    number("retention.local.target.ms"),
    text("write.caching"),
];
