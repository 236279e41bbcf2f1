//! Topic configs under Kafka's names: their types, defaults, valid values and documentation. [`log_config`] makes the
//! settings of a partition's log from them.
//!
//! A config's value comes from the first of these sources that has one: the topic, the broker configs that were set through the
//! API, the broker's config file, and the built-in default in [`TOPIC_CONFIGS`].
//!
//! The file's defaults that decide how long records live are also [`remembered`].

pub mod acknowledge;
pub mod legacy_lz4;
pub mod remembered;
mod table;
#[cfg(test)]
mod tests;
mod values;
mod vendors;

use std::collections::BTreeMap;

use lockgate_log::{CleanupPolicy, CompressionType, LogConfig, TimestampType, WriteMode};

use self::remembered::LifetimeConfig;
pub use self::table::TOPIC_CONFIGS;
use self::table::{PREFIXES_DESCRIBED_IF_SET, RECORD_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY};
pub use self::values::{check_length, check_value, list_items, normalize};
pub use self::vendors::VENDOR_CONFIGS;

/// Kafka's types of a config value. The numbers are its wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigType {
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
}

/// Where a value comes from. The numbers are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigSource {
    Topic = 1,
    DynamicDefaultBroker = 3,
    StaticBroker = 4,
    Default = 5,
    Group = 8,
}

/// The valid values of a config.
#[derive(Clone, Copy, Debug)]
pub enum ValidValues {
    Boolean,
    Number {
        min: i64,
        max: i64,
    },
    NumberOr {
        min: i64,
        max: i64,
        other: i64,
    },
    /// A fraction from 0 to 1.
    Ratio,
    OneOf(&'static [&'static str]),
    /// A list of these values, which may be empty.
    ListOf(&'static [&'static str]),
    /// Empty, `*`, or a list of `partition:broker`.
    ThrottledReplicas,
    /// See [`OffsetReset`](crate::share_config::OffsetReset).
    OffsetReset,
    /// A config of a feature that Lockgate lacks, so that it can only be turned off.
    Unsupported {
        off_value: &'static str,
        feature: &'static str,
    },
    Any,
}

/// The definition of a topic or group config.
#[derive(Clone, Copy, Debug)]
pub struct ConfigDefinition {
    pub name: &'static str,
    /// The broker config with the default for all topics; empty if there is none.
    pub broker_name: &'static str,
    pub kind: ConfigType,
    pub default: &'static str,
    pub valid: ValidValues,
    pub doc: &'static str,
}

pub fn find(name: &str) -> Option<&'static ConfigDefinition> {
    TOPIC_CONFIGS.iter().chain(VENDOR_CONFIGS).find(|config| config.name == name)
}

/// The topic config whose default is the broker config with this name.
pub fn find_by_broker_name(name: &str) -> Option<&'static ConfigDefinition> {
    TOPIC_CONFIGS.iter().find(|config| !name.is_empty() && config.broker_name == name)
}

/// Checks the value of a topic config. The error message is Kafka's.
pub fn validate(name: &str, value: &str) -> Result<(), String> {
    let config = find(name).ok_or_else(|| format!("Unknown topic config name: {name}"))?;
    check_value(name, config.kind, config.valid, value)
}

/// Checks configs of a topic that depend on each other.
pub fn validate_together(configs: &BTreeMap<String, String>, defaults: &TopicDefaults) -> Result<(), String> {
    let min: i64 = number(configs, defaults, "min.compaction.lag.ms");
    let max: i64 = number(configs, defaults, "max.compaction.lag.ms");
    if min > max {
        return Err(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
        ));
    }
    Ok(())
}

/// This broker's defaults for all topics.
#[derive(Clone, Copy, Debug)]
pub struct TopicDefaults<'a> {
    /// The defaults from the config file, under the names of topic configs.
    pub file: &'a BTreeMap<String, String>,
    /// The defaults that were set through the API, under the names of broker configs. They take precedence. The
    /// [`remembered`] defaults are in this map too.
    pub dynamic: &'a BTreeMap<String, String>,
}

impl<'a> TopicDefaults<'a> {
    /// All default values of a config with their sources, in order of precedence.
    pub fn values_of(&self, config: &ConfigDefinition) -> impl Iterator<Item = (ConfigSource, &'a str)> + use<'a> {
        let dynamic_value = if config.broker_name.is_empty() { None } else { self.dynamic.get(config.broker_name) };
        let file_value = self.file.get(config.name).map(String::as_str).or_else(|| self.remembered_value(config));

        let candidates = [
            dynamic_value.map(|value| (ConfigSource::DynamicDefaultBroker, value.as_str())),
            file_value.map(|value| (ConfigSource::StaticBroker, value)),
            Some((ConfigSource::Default, config.default)),
        ];
        candidates.into_iter().flatten()
    }

    /// The remembered value that stands in for one that the file lacks. `None` unless the config decides how long records live,
    /// and its built-in default would delete more of them.
    fn remembered_value(&self, config: &ConfigDefinition) -> Option<&'a str> {
        let lifetime_config = LifetimeConfig::named(config.name)?;
        lifetime_config.replacement(self.dynamic)
    }

    pub fn value_of(&self, config: &ConfigDefinition) -> &'a str {
        self.values_of(config).next().map_or(config.default, |(_, value)| value)
    }
}

/// The value of a config that applies to a topic, and its source.
#[derive(Clone, Copy, Debug)]
pub struct EffectiveConfig<'a> {
    pub config: &'static ConfigDefinition,
    pub value: &'a str,
    pub source: ConfigSource,
}

impl<'a> EffectiveConfig<'a> {
    fn of(
        config: &'static ConfigDefinition,
        configs: &'a BTreeMap<String, String>,
        defaults: &TopicDefaults<'a>,
    ) -> Self {
        let (source, value) = match configs.get(config.name) {
            Some(topic_value) => (ConfigSource::Topic, topic_value.as_str()),
            None => defaults.values_of(config).next().unwrap_or((ConfigSource::Default, config.default)),
        };
        Self { config, value, source }
    }

    /// Whether clients get this config when they describe the topic. Some configs are left out unless they are set.
    fn is_described(&self) -> bool {
        let is_set = self.source != ConfigSource::Default;
        if is_set {
            return true;
        }
        !PREFIXES_DESCRIBED_IF_SET.iter().any(|prefix| self.config.name.starts_with(prefix))
    }
}

/// All configs of a topic: its own values, and the defaults for the others.
pub fn effective_configs<'a>(
    configs: &'a BTreeMap<String, String>,
    defaults: &TopicDefaults<'a>,
) -> impl Iterator<Item = EffectiveConfig<'a>> {
    // The configs of other Kafka vendors are listed only if the topic sets them.
    let vendor_configs = VENDOR_CONFIGS.iter().filter(|config| configs.contains_key(config.name));
    TOPIC_CONFIGS
        .iter()
        .chain(vendor_configs)
        .map(move |config| EffectiveConfig::of(config, configs, defaults))
        .filter(EffectiveConfig::is_described)
}

/// How serializers name subjects: `TOPIC-key` and `TOPIC-value`, `TOPIC-RECORD`, or `RECORD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectNameStrategy {
    TopicName,
    TopicRecordName,
    RecordName,
}

/// A topic's subject name strategies. One is `None` if the topic does not validate the schema ids in that part of its
/// records.
#[derive(Clone, Copy, Debug)]
pub struct SchemaValidation {
    pub key_strategy: Option<SubjectNameStrategy>,
    pub value_strategy: Option<SubjectNameStrategy>,
}

pub fn schema_validation(configs: &BTreeMap<String, String>, defaults: &TopicDefaults) -> SchemaValidation {
    let key_strategy =
        validated_strategy(configs, defaults, "confluent.key.schema.validation", "confluent.key.subject.name.strategy");
    let value_strategy = validated_strategy(
        configs,
        defaults,
        "confluent.value.schema.validation",
        "confluent.value.subject.name.strategy",
    );
    SchemaValidation { key_strategy, value_strategy }
}

/// The strategy that the config `strategy_name` selects; `None` unless the config `switch_name` turns validation on.
fn validated_strategy(
    configs: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
    switch_name: &str,
    strategy_name: &str,
) -> Option<SubjectNameStrategy> {
    // This runs for each produce request, so it avoids `text_value`, which searches the table of all configs.
    let config_value = |name: &str| configs.get(name).or_else(|| defaults.file.get(name)).map(|value| value.trim());

    let is_enabled = config_value(switch_name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if !is_enabled {
        return None;
    }

    Some(match config_value(strategy_name) {
        Some(TOPIC_RECORD_NAME_STRATEGY) => SubjectNameStrategy::TopicRecordName,
        Some(RECORD_NAME_STRATEGY) => SubjectNameStrategy::RecordName,
        _ => SubjectNameStrategy::TopicName,
    })
}

/// The value of a config that applies to a topic, as trimmed text.
fn text_value<'a>(configs: &'a BTreeMap<String, String>, defaults: &TopicDefaults<'a>, name: &str) -> &'a str {
    let config = find(name).expect("the config name is in the table");
    EffectiveConfig::of(config, configs, defaults).value.trim()
}

/// The value of a numeric config. If the stored value does not parse, because it was stored without a check, the
/// built-in default applies.
fn number<T: std::str::FromStr>(configs: &BTreeMap<String, String>, defaults: &TopicDefaults, name: &str) -> T {
    if let Ok(value) = text_value(configs, defaults, name).parse() {
        return value;
    }
    find(name).and_then(|config| config.default.parse().ok()).expect("defaults of the table are valid")
}

/// The value of `message.timestamp.before.max.ms` or `message.timestamp.after.max.ms`. As in Kafka 3.6, the older config
/// `message.timestamp.difference.max.ms` applies instead if it is set, unless the topic itself sets the newer one.
fn timestamp_limit(configs: &BTreeMap<String, String>, defaults: &TopicDefaults, name: &str) -> i64 {
    let limit = number(configs, defaults, name);
    let legacy_limit = number(configs, defaults, "message.timestamp.difference.max.ms");

    // In both configs, `i64::MAX` means that there is no limit.
    let has_own_limit = configs.contains_key(name) && limit != i64::MAX;
    let has_legacy_limit = legacy_limit != i64::MAX;
    if has_legacy_limit && !has_own_limit { legacy_limit } else { limit }
}

/// The codec of stored batches, and its level if one applies.
fn compression_and_level(
    configs: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> (CompressionType, Option<i32>) {
    match text_value(configs, defaults, "compression.type") {
        "uncompressed" => (CompressionType::Uncompressed, None),
        "gzip" => {
            // The level -1 stands for the codec's default.
            let level = number(configs, defaults, "compression.gzip.level");
            (CompressionType::Gzip, (level > 0).then_some(level))
        }
        "snappy" => (CompressionType::Snappy, None),
        "lz4" => (CompressionType::Lz4, None),
        "zstd" => (CompressionType::Zstd, Some(number(configs, defaults, "compression.zstd.level"))),
        _ => (CompressionType::Producer, None),
    }
}

/// The log settings of a topic's partitions. [`LogConfig::internal`] and [`LogConfig::journaled`] are false; a caller
/// that needs them sets them.
pub fn log_config(configs: &BTreeMap<String, String>, defaults: &TopicDefaults) -> LogConfig {
    let text = |name| text_value(configs, defaults, name);
    let long = |name| number::<i64>(configs, defaults, name);
    let size = |name| number::<i64>(configs, defaults, name).max(0) as u64;

    let (compression, compression_level) = compression_and_level(configs, defaults);
    let policies: Vec<_> = list_items(text("cleanup.policy")).collect();
    LogConfig {
        cleanup: CleanupPolicy { delete: policies.contains(&"delete"), compact: policies.contains(&"compact") },
        compression,
        compression_level,
        delete_retention_ms: long("delete.retention.ms"),
        max_compaction_lag_ms: long("max.compaction.lag.ms"),
        max_message_bytes: size("max.message.bytes") as usize,
        min_cleanable_dirty_ratio: number(configs, defaults, "min.cleanable.dirty.ratio"),
        min_compaction_lag_ms: long("min.compaction.lag.ms"),
        retention_bytes: long("retention.bytes"),
        retention_ms: long("retention.ms"),
        segment_bytes: size("segment.bytes"),
        segment_jitter_ms: long("segment.jitter.ms"),
        segment_ms: long("segment.ms"),
        timestamp_after_max_ms: timestamp_limit(configs, defaults, "message.timestamp.after.max.ms"),
        timestamp_before_max_ms: timestamp_limit(configs, defaults, "message.timestamp.before.max.ms"),
        timestamp_type: match text("message.timestamp.type") {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        },
        internal: false,
        journaled: false,
        may_have_legacy_lz4: legacy_lz4::may_be_stored(defaults),
        mode: WriteMode::Writable,
    }
}
