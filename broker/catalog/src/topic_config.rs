//! Topic configs under Kafka's names: their types, defaults, valid values and documentation. [`log_config`] makes the
//! settings of a partition's log from them.

pub mod min_insync;

use std::collections::BTreeMap;

use lockgate_storage::log::{CleanupPolicy, CompressionType, LogConfig, TimestampType};

use crate::limits;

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
    /// An integer from the first to the second number, inclusive.
    Number(i64, i64),
    /// Like `Number`, or exactly the third number.
    NumberOr(i64, i64, i64),
    /// A fraction from 0 to 1.
    Ratio,
    OneOf(&'static [&'static str]),
    /// A list of these values, which may be empty.
    ListOf(&'static [&'static str]),
    /// Empty, `*`, or a list of `partition:broker`.
    ThrottledReplicas,
    /// Only this value, with which Kafka does not use the named feature either.
    Unsupported(&'static str, &'static str),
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

const fn config(
    name: &'static str,
    broker_name: &'static str,
    kind: ConfigType,
    default: &'static str,
    valid: ValidValues,
    doc: &'static str,
) -> ConfigDefinition {
    ConfigDefinition { name, broker_name, kind, default, valid, doc }
}

const INT: i64 = i32::MAX as i64;
const LONG: i64 = i64::MAX;
const LONG_MAX: &str = "9223372036854775807";
const THROTTLED: &str = "No effect; partitions have no replicas.";
const OWN_FLUSH: &str = "No effect; records are flushed when producers wait for acknowledgements.";
const TIERED: &str = "No effect; there is no tiered storage.";
const OLD_FORMATS: &str = "No effect; records always have format 2. Kafka 4.0 removed this config.";
const ONLY_DEFAULT: &str = "Only the default is accepted, so that topic definitions from Kafka can be used.";
/// Kafka's default of `max.decompressed.message.bytes`, the size of Java's largest array.
const NO_RECORD_LIMIT: &str = "2147483639";
const GZIP_LEVEL: &str = "Level for compressing batches when `compression.type` is `gzip`; -1 is the codec's default.";
const LZ4_LEVEL: &str = "No effect; batches are compressed with lz4's fast mode, as with Kafka's default level.";
const ZSTD_LEVEL: &str = "Level for compressing batches when `compression.type` is `zstd`.";
const KEY_VALIDATION: &str = "Refuses records whose key lacks the id of a schema that is registered for the topic.";
const VALUE_VALIDATION: &str = "Refuses records whose value lacks the id of a schema that is registered for the topic.";
const STRATEGY: &str = "The serializers' subject name strategy, which selects the subjects for validation.";
/// In the order of [`SubjectNameStrategy`].
const STRATEGIES: &[&str] = &[
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
];

/// Beginnings of the configs that are described only if they are set: some releases of Apache Kafka refuse them, and
/// tools copy configs there.
const DESCRIBED_IF_SET: &[&str] = &[
    "confluent.",
    "errors.deadletterqueue.",
    "local.retention.",
    "max.decompressed.",
    "message.downconversion.",
    "message.format.",
    "message.timestamp.difference.",
    "remote.",
];

/// Every topic config, by name.
pub static TOPIC_CONFIGS: &[ConfigDefinition] = {
    use ConfigType::*;
    use ValidValues::{ListOf, Number, NumberOr, OneOf, Ratio, ThrottledReplicas, Unsupported};
    &[
        config(
            "cleanup.policy",
            "log.cleanup.policy",
            List,
            "delete",
            ListOf(&["compact", "delete"]),
            "How old records are removed: `delete` removes them by time and size, `compact` keeps the newest record \
             of each key. Both may be set. If empty, all records are kept.",
        ),
        config("compression.gzip.level", "compression.gzip.level", Int, "-1", NumberOr(1, 9, -1), GZIP_LEVEL),
        config("compression.lz4.level", "compression.lz4.level", Int, "9", Number(1, 17), LZ4_LEVEL),
        config(
            "compression.type",
            "compression.type",
            String,
            "producer",
            OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
            "Codec of stored batches; `producer` keeps the producer's codec.",
        ),
        config("compression.zstd.level", "compression.zstd.level", Int, "3", Number(-131_072, 22), ZSTD_LEVEL),
        config("confluent.key.schema.validation", "", Boolean, "false", ValidValues::Boolean, KEY_VALIDATION),
        config("confluent.key.subject.name.strategy", "", String, STRATEGIES[0], OneOf(STRATEGIES), STRATEGY),
        config("confluent.value.schema.validation", "", Boolean, "false", ValidValues::Boolean, VALUE_VALIDATION),
        config("confluent.value.subject.name.strategy", "", String, STRATEGIES[0], OneOf(STRATEGIES), STRATEGY),
        config(
            "delete.retention.ms",
            "log.cleaner.delete.retention.ms",
            Long,
            "86400000",
            Number(0, LONG),
            "Time for which a compacted topic keeps tombstones, so that slow consumers see the deletion (ms).",
        ),
        config(
            "errors.deadletterqueue.group.enable",
            "",
            Boolean,
            "false",
            Unsupported("false", "share groups"),
            ONLY_DEFAULT,
        ),
        config(
            "file.delete.delay.ms",
            "log.segment.delete.delay.ms",
            Long,
            "60000",
            Number(0, LONG),
            "No effect; files stay readable until open reads have finished.",
        ),
        config("flush.messages", "log.flush.interval.messages", Long, LONG_MAX, Number(1, LONG), OWN_FLUSH),
        config("flush.ms", "log.flush.interval.ms", Long, LONG_MAX, Number(0, LONG), OWN_FLUSH),
        config("follower.replication.throttled.replicas", "", List, "", ThrottledReplicas, THROTTLED),
        config(
            "index.interval.bytes",
            "log.index.interval.bytes",
            Int,
            "4096",
            Number(0, INT),
            "No effect; the broker chooses the density of its indexes.",
        ),
        config("leader.replication.throttled.replicas", "", List, "", ThrottledReplicas, THROTTLED),
        config("local.retention.bytes", "", Long, "-2", Number(-2, LONG), TIERED),
        config("local.retention.ms", "", Long, "-2", Number(-2, LONG), TIERED),
        config(
            "max.compaction.lag.ms",
            "log.cleaner.max.compaction.lag.ms",
            Long,
            LONG_MAX,
            Number(1, LONG),
            "Maximum time before a record of a compacted topic is compacted (ms).",
        ),
        config(
            "max.decompressed.message.bytes",
            "",
            Int,
            NO_RECORD_LIMIT,
            Unsupported(NO_RECORD_LIMIT, "a topic's own limit for decompressed records"),
            ONLY_DEFAULT,
        ),
        config(
            "max.message.bytes",
            "message.max.bytes",
            Int,
            "1048588",
            Number(0, INT),
            "Maximum size of a record batch as sent by the producer (bytes).",
        ),
        config("message.downconversion.enable", "", Boolean, "true", ValidValues::Boolean, OLD_FORMATS),
        config("message.format.version", "", String, "3.0-IV1", ValidValues::Any, OLD_FORMATS),
        config(
            "message.timestamp.after.max.ms",
            "log.message.timestamp.after.max.ms",
            Long,
            "3600000",
            Number(0, LONG),
            "How far a record's own timestamp may be ahead of the broker's clock.",
        ),
        config(
            "message.timestamp.before.max.ms",
            "log.message.timestamp.before.max.ms",
            Long,
            LONG_MAX,
            Number(0, LONG),
            "How far a record's own timestamp may be behind the broker's clock.",
        ),
        config(
            "message.timestamp.difference.max.ms",
            "",
            Long,
            LONG_MAX,
            Unsupported(
                LONG_MAX,
                "this predecessor of message.timestamp.before.max.ms and message.timestamp.after.max.ms",
            ),
            ONLY_DEFAULT,
        ),
        config(
            "message.timestamp.type",
            "log.message.timestamp.type",
            String,
            "CreateTime",
            OneOf(&["CreateTime", "LogAppendTime"]),
            "Timestamp of records: `CreateTime` of the producer or `LogAppendTime` of the broker.",
        ),
        config(
            "min.cleanable.dirty.ratio",
            "log.cleaner.min.cleanable.ratio",
            Double,
            "0.5",
            Ratio,
            "Share of a compacted log that must be new before it is compacted.",
        ),
        config(
            "min.compaction.lag.ms",
            "log.cleaner.min.compaction.lag.ms",
            Long,
            "0",
            Number(0, LONG),
            "Minimum time before a record of a compacted topic is compacted (ms).",
        ),
        config(
            "min.insync.replicas",
            "min.insync.replicas",
            Int,
            "1",
            Number(1, INT),
            "No effect; records are durable without replicas. Described as 1 with `mask_min_insync_replicas`.",
        ),
        config(
            "preallocate",
            "log.preallocate",
            Boolean,
            "false",
            ValidValues::Boolean,
            "No effect; segment files grow as they are written.",
        ),
        config("remote.copy.lag.bytes", "", Long, "-1", Number(-1, LONG), TIERED),
        config("remote.copy.lag.ms", "", Long, "0", Number(-1, LONG), TIERED),
        config("remote.log.copy.disable", "", Boolean, "false", ValidValues::Boolean, TIERED),
        config("remote.log.delete.on.disable", "", Boolean, "false", ValidValues::Boolean, TIERED),
        config("remote.storage.enable", "", Boolean, "false", Unsupported("false", "tiered storage"), ONLY_DEFAULT),
        config(
            "retention.bytes",
            "log.retention.bytes",
            Long,
            "-1",
            Number(-1, LONG),
            "Largest size of a partition before its oldest segments are deleted; -1 means without limit.",
        ),
        config(
            "retention.ms",
            "log.retention.ms",
            Long,
            "604800000",
            Number(-1, LONG),
            "How long records are kept; -1 means forever.",
        ),
        config(
            "segment.bytes",
            "log.segment.bytes",
            Int,
            "1073741824",
            // Kafka's minimum (KIP-1030), to avoid a file for every few batches.
            Number(1 << 20, INT),
            "Size at which a segment is closed and the next one begins.",
        ),
        config(
            "segment.index.bytes",
            "log.index.size.max.bytes",
            Int,
            "10485760",
            Number(4, INT),
            "No effect; the broker chooses the size of its indexes.",
        ),
        config(
            "segment.jitter.ms",
            "log.roll.jitter.ms",
            Long,
            "0",
            Number(0, LONG),
            "Maximum random time by which segments are closed earlier than `segment.ms`, different for each partition \
             (ms).",
        ),
        config(
            "segment.ms",
            "log.roll.ms",
            Long,
            "604800000",
            Number(1, LONG),
            "Age at which a segment is closed even when it is small.",
        ),
        config(
            "unclean.leader.election.enable",
            "unclean.leader.election.enable",
            Boolean,
            "false",
            ValidValues::Boolean,
            "No effect; records are durable without replicas.",
        ),
    ]
};

/// The config with this name.
pub fn find(name: &str) -> Option<&'static ConfigDefinition> {
    TOPIC_CONFIGS.iter().find(|config| config.name == name)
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

/// Checks a value of a topic or broker config.
pub fn check_value(name: &str, kind: ConfigType, valid: ValidValues, value: &str) -> Result<(), String> {
    let text = value.trim();
    if value.len() > limits::CONFIG_VALUE {
        return Err(format!("Invalid value for configuration {name}: longer than {} bytes", limits::CONFIG_VALUE));
    }
    let invalid = |why: &str| Err(format!("Invalid value {value} for configuration {name}: {why}"));
    match valid {
        ValidValues::Boolean if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") => Ok(()),
        ValidValues::Boolean => invalid("Expected value to be either true or false"),
        ValidValues::Number(min, max) => match text.parse::<i64>() {
            Ok(number) if type_holds(kind, number) && number < min => invalid(&format!("Value must be at least {min}")),
            Ok(number) if type_holds(kind, number) && number > max => {
                invalid(&format!("Value must be no more than {max}"))
            }
            Ok(number) if type_holds(kind, number) => Ok(()),
            _ => invalid(&format!("Not a number of type {}", type_name(kind))),
        },
        ValidValues::NumberOr(min, max, other) => match text.parse::<i64>() {
            Ok(number) if (min..=max).contains(&number) || number == other => Ok(()),
            Ok(_) => invalid(&format!("Value must be between {min} and {max} or equal to {other}")),
            Err(_) => invalid(&format!("Not a number of type {}", type_name(kind))),
        },
        ValidValues::Ratio => match text.parse::<f64>() {
            Ok(number) if (0.0..=1.0).contains(&number) => Ok(()),
            Ok(number) if number > 1.0 => invalid("Value must be no more than 1"),
            Ok(number) if number < 0.0 => invalid("Value must be at least 0"),
            _ => invalid("Not a number of type DOUBLE"),
        },
        ValidValues::OneOf(allowed) if allowed.contains(&text) => Ok(()),
        ValidValues::OneOf(allowed) => invalid(&format!("String must be one of: {}", allowed.join(", "))),
        ValidValues::ListOf(allowed) => {
            let items: Vec<_> = list_items(text).collect();
            if let Some(item) = items.iter().find(|item| !allowed.contains(item)) {
                let message = format!("String must be one of: {}", allowed.join(", "));
                return Err(format!("Invalid value {item} for configuration {name}: {message}"));
            }
            Ok(())
        }
        ValidValues::Any => Ok(()),
        ValidValues::Unsupported(accepted, _) if text.eq_ignore_ascii_case(accepted) => Ok(()),
        ValidValues::Unsupported(accepted, feature) => {
            invalid(&format!("Lockgate does not support {feature}; remove the config, or set it to {accepted}"))
        }
        ValidValues::ThrottledReplicas => {
            let pair = |item: &str| {
                item.split_once(':').is_some_and(|(partition, broker)| {
                    partition.parse::<u32>().is_ok() && broker.parse::<u32>().is_ok()
                })
            };
            if text.is_empty() || text == "*" || list_items(text).all(pair) {
                Ok(())
            } else {
                invalid("Must be the literal '*' or a list of replicas in the form [partitionId]:[brokerId]")
            }
        }
    }
}

fn type_holds(kind: ConfigType, number: i64) -> bool {
    match kind {
        ConfigType::Int => i32::try_from(number).is_ok(),
        ConfigType::Short => i16::try_from(number).is_ok(),
        _ => true,
    }
}

fn type_name(kind: ConfigType) -> &'static str {
    match kind {
        ConfigType::Boolean => "BOOLEAN",
        ConfigType::String => "STRING",
        ConfigType::Int => "INT",
        ConfigType::Short => "SHORT",
        ConfigType::Long => "LONG",
        ConfigType::Double => "DOUBLE",
        ConfigType::List => "LIST",
    }
}

/// Removes spaces around a value, or around the items of a list.
pub fn normalize(kind: ConfigType, value: &str) -> String {
    match kind {
        ConfigType::List => list_items(value).collect::<Vec<_>>().join(","),
        _ => value.trim().to_owned(),
    }
}

/// The items of a list value.
pub fn list_items(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// This broker's defaults for all topics.
#[derive(Clone, Copy, Debug)]
pub struct TopicDefaults<'a> {
    /// From the config file, under the names of topic configs.
    pub file: &'a BTreeMap<String, String>,
    /// Set through the API, under the names of broker configs. They take precedence.
    pub dynamic: &'a BTreeMap<String, String>,
}

impl<'a> TopicDefaults<'a> {
    /// All default values of a config with their sources, in order of precedence.
    pub fn values_of(&self, config: &ConfigDefinition) -> impl Iterator<Item = (ConfigSource, &'a str)> + use<'a> {
        let dynamic = self.dynamic.get(config.broker_name).filter(|_| !config.broker_name.is_empty());
        let set = |source, value: Option<&'a String>| value.map(|value| (source, value.as_str()));
        let dynamic = set(ConfigSource::DynamicDefaultBroker, dynamic);
        let file = set(ConfigSource::StaticBroker, self.file.get(config.name));
        [dynamic, file, Some((ConfigSource::Default, config.default))].into_iter().flatten()
    }

    /// The default value of a config.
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
        let own = configs.get(config.name).map(|value| (ConfigSource::Topic, value.as_str()));
        let default = (ConfigSource::Default, config.default);
        let (source, value) = own.or_else(|| defaults.values_of(config).next()).unwrap_or(default);
        Self { config, value, source }
    }
}

/// All configs of a topic: its own values, and the defaults for the others.
pub fn effective_configs<'a>(
    configs: &'a BTreeMap<String, String>,
    defaults: &TopicDefaults<'a>,
) -> impl Iterator<Item = EffectiveConfig<'a>> {
    let all = TOPIC_CONFIGS.iter().map(move |config| EffectiveConfig::of(config, configs, defaults));
    all.filter(|effective| {
        effective.source != ConfigSource::Default
            || !DESCRIBED_IF_SET.iter().any(|start| effective.config.name.starts_with(start))
    })
}

/// How serializers name subjects: `TOPIC-key` and `TOPIC-value`, `TOPIC-RECORD`, or `RECORD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectNameStrategy {
    TopicName,
    TopicRecordName,
    RecordName,
}

/// For keys and for values, the strategy if their schema ids are validated.
pub fn schema_validation(
    configs: &BTreeMap<String, String>,
    defaults: &TopicDefaults,
) -> [Option<SubjectNameStrategy>; 2] {
    // Runs for each produce request, so it does not search the table.
    let value = |name: &str| configs.get(name).or_else(|| defaults.file.get(name)).map(|value| value.trim());
    let names = [
        ("confluent.key.schema.validation", "confluent.key.subject.name.strategy"),
        ("confluent.value.schema.validation", "confluent.value.subject.name.strategy"),
    ];
    names.map(|(enabled, strategy)| {
        value(enabled)?.eq_ignore_ascii_case("true").then(|| {
            match STRATEGIES.iter().position(|name| value(strategy) == Some(name)) {
                Some(1) => SubjectNameStrategy::TopicRecordName,
                Some(2) => SubjectNameStrategy::RecordName,
                _ => SubjectNameStrategy::TopicName,
            }
        })
    })
}

fn text_value<'a>(configs: &'a BTreeMap<String, String>, defaults: &TopicDefaults<'a>, name: &str) -> &'a str {
    let config = find(name).expect("the config name is in the table");
    EffectiveConfig::of(config, configs, defaults).value.trim()
}

/// Returns the table's default if the stored value was valid in an earlier release only.
fn number<T: std::str::FromStr>(configs: &BTreeMap<String, String>, defaults: &TopicDefaults, name: &str) -> T {
    let value = text_value(configs, defaults, name).parse().ok();
    let default = || find(name).and_then(|config| config.default.parse().ok());
    value.or_else(default).expect("defaults of the table are valid")
}

/// The log settings of a topic's partitions.
pub fn log_config(configs: &BTreeMap<String, String>, defaults: &TopicDefaults, internal: bool) -> LogConfig {
    let text = |name| text_value(configs, defaults, name);
    let long = |name| number::<i64>(configs, defaults, name);
    let size = |name| number::<i64>(configs, defaults, name).max(0) as u64;
    let (compression, compression_level) = match text("compression.type") {
        "uncompressed" => (CompressionType::Uncompressed, None),
        "gzip" => (
            CompressionType::Gzip,
            Some(number(configs, defaults, "compression.gzip.level")).filter(|level| *level > 0),
        ),
        "snappy" => (CompressionType::Snappy, None),
        "lz4" => (CompressionType::Lz4, None),
        "zstd" => (CompressionType::Zstd, Some(number(configs, defaults, "compression.zstd.level"))),
        _ => (CompressionType::Producer, None),
    };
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
        timestamp_after_max_ms: long("message.timestamp.after.max.ms"),
        timestamp_before_max_ms: long("message.timestamp.before.max.ms"),
        timestamp_type: match text("message.timestamp.type") {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        },
        internal,
        journaled: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn topic_configs_are_sorted_and_have_valid_defaults() {
        assert!(TOPIC_CONFIGS.is_sorted_by_key(|config| config.name));
        for config in TOPIC_CONFIGS {
            assert_eq!(validate(config.name, config.default), Ok(()));
        }
    }

    #[test]
    fn log_config_without_configs_has_kafkas_defaults() {
        let none = BTreeMap::new();
        let defaults = TopicDefaults { file: &none, dynamic: &none };
        assert_eq!(log_config(&none, &defaults, false), LogConfig::default());
    }

    #[test]
    fn topic_configs_precede_dynamic_defaults_and_those_precede_the_file() {
        let file = map(&[("retention.ms", "1"), ("segment.ms", "2"), ("retention.bytes", "3")]);
        let dynamic = map(&[("log.retention.ms", "10"), ("log.roll.ms", "20")]);
        let defaults = TopicDefaults { file: &file, dynamic: &dynamic };
        let config = log_config(&map(&[("retention.ms", "100"), ("cleanup.policy", "compact")]), &defaults, true);
        assert_eq!((config.retention_ms, config.segment_ms, config.retention_bytes), (100, 20, 3));
        assert_eq!(config.cleanup, CleanupPolicy { delete: false, compact: true });
        let kept = log_config(&map(&[("cleanup.policy", "")]), &defaults, false);
        assert_eq!(kept.cleanup, CleanupPolicy { delete: false, compact: false });
        assert!(config.internal);
    }

    #[test]
    fn invalid_values_are_refused_with_kafkas_messages() {
        for (name, value, message) in [
            ("no.such", "1", "Unknown topic config name: no.such"),
            ("retention.ms", "-2", "Invalid value -2 for configuration retention.ms: Value must be at least -1"),
            ("retention.ms", "soon", "Invalid value soon for configuration retention.ms: Not a number of type LONG"),
            (
                "segment.bytes",
                "3000000000",
                "Invalid value 3000000000 for configuration segment.bytes: Not a number of type INT",
            ),
            (
                "compression.gzip.level",
                "10",
                "Invalid value 10 for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1",
            ),
            (
                "compression.gzip.level",
                "0",
                "Invalid value 0 for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1",
            ),
            (
                "preallocate",
                "yes",
                "Invalid value yes for configuration preallocate: Expected value to be either true or false",
            ),
            (
                "cleanup.policy",
                "delete,burn",
                "Invalid value burn for configuration cleanup.policy: String must be one of: compact, delete",
            ),
            (
                "min.cleanable.dirty.ratio",
                "1.5",
                "Invalid value 1.5 for configuration min.cleanable.dirty.ratio: Value must be no more than 1",
            ),
            (
                "min.cleanable.dirty.ratio",
                "NaN",
                "Invalid value NaN for configuration min.cleanable.dirty.ratio: Not a number of type DOUBLE",
            ),
        ] {
            assert_eq!(validate(name, value), Err(message.to_owned()));
        }
        for (name, value) in
            [("cleanup.policy", "compact, delete"), ("leader.replication.throttled.replicas", "0:1,1:2")]
        {
            assert_eq!(validate(name, value), Ok(()));
        }
        assert!(validate("leader.replication.throttled.replicas", "0-1").is_err());
    }

    #[test]
    fn kafkas_configs_that_ask_for_nothing_are_accepted_and_described_only_if_set() {
        let none = BTreeMap::new();
        let defaults = TopicDefaults { file: &none, dynamic: &none };
        let described = |configs: &BTreeMap<String, String>, name: &str| {
            effective_configs(configs, &defaults)
                .find(|found| found.config.name == name)
                .map(|found| found.value.to_owned())
        };
        for (name, value) in [
            ("errors.deadletterqueue.group.enable", "false"),
            ("local.retention.bytes", "-2"),
            ("local.retention.ms", "1000"),
            ("max.decompressed.message.bytes", "2147483639"),
            ("message.downconversion.enable", "true"),
            ("message.format.version", "2.8-IV1"),
            ("message.timestamp.difference.max.ms", "9223372036854775807"),
            ("remote.copy.lag.bytes", "-1"),
            ("remote.copy.lag.ms", "0"),
            ("remote.log.copy.disable", "false"),
            ("remote.log.delete.on.disable", "false"),
            ("remote.storage.enable", "False"),
        ] {
            assert_eq!(validate(name, value), Ok(()));
            let configs = map(&[(name, value)]);
            assert_eq!(log_config(&configs, &defaults, false), LogConfig::default(), "{name}");
            assert_eq!((described(&configs, name).as_deref(), described(&none, name)), (Some(value), None));
        }
    }

    #[test]
    fn values_that_ask_for_an_unsupported_feature_are_refused_with_its_name() {
        for (name, value, part) in [
            ("remote.storage.enable", "true", "does not support tiered storage; remove the config, or set it to false"),
            ("errors.deadletterqueue.group.enable", "true", "share groups"),
            ("max.decompressed.message.bytes", "1000", "limit for decompressed records"),
            ("message.timestamp.difference.max.ms", "1000", "message.timestamp.before.max.ms"),
        ] {
            let message = validate(name, value).expect_err("refused");
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn compression_level_is_that_of_the_topics_codec() {
        let none = BTreeMap::new();
        let defaults = TopicDefaults { file: &none, dynamic: &none };
        let levels =
            [("compression.gzip.level", "7"), ("compression.zstd.level", "19"), ("compression.lz4.level", "5")];
        for (codec, level) in [("gzip", Some(7)), ("zstd", Some(19)), ("lz4", None), ("producer", None)] {
            let configs = map(&[&levels[..], &[("compression.type", codec)]].concat());
            assert_eq!(log_config(&configs, &defaults, false).compression_level, level, "{codec}");
        }
        let gzip = map(&[("compression.type", "gzip")]);
        assert_eq!(log_config(&gzip, &defaults, false).compression_level, None);
    }

    #[test]
    fn min_compaction_lag_above_max_is_refused() {
        let none = BTreeMap::new();
        let defaults = TopicDefaults { file: &none, dynamic: &none };
        let crossed = map(&[("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "5")]);
        assert!(validate_together(&crossed, &defaults).is_err_and(|message| message.contains("(10)")));
        assert_eq!(validate_together(&map(&[("min.compaction.lag.ms", "10")]), &defaults), Ok(()));
    }
}
