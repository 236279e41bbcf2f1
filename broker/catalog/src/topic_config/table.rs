//! The table of topic configs.

use super::{ConfigDefinition, ConfigType, ValidValues, acknowledge};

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

// The largest values of the types `Int` and `Long`, the latter also as text.
const INT: i64 = i32::MAX as i64;
const LONG: i64 = i64::MAX;
const LONG_MAX: &str = "9223372036854775807";
/// Kafka's default of `max.decompressed.message.bytes`, the size of Java's largest array.
const NO_RECORD_LIMIT: &str = "2147483639";

const THROTTLED: &str = "No effect; partitions have no replicas.";
const OWN_FLUSH: &str = "No effect; records are flushed when producers wait for acknowledgements.";
const TIERED: &str = "No effect; there is no tiered storage.";
const OLD_FORMATS: &str = "No effect; records always have format 2. Kafka 4.0 removed this config.";
const ONLY_DEFAULT: &str = "Only the default is accepted, so that topic definitions from Kafka can be used.";
const GZIP_LEVEL: &str = "Level for compressing batches when `compression.type` is `gzip`; -1 is the codec's default.";
const LZ4_LEVEL: &str = "No effect; batches are compressed with lz4's fast mode, as with Kafka's default level.";
const ZSTD_LEVEL: &str = "Level for compressing batches when `compression.type` is `zstd`.";
const KEY_VALIDATION: &str = "Refuses records whose key lacks the id of a schema that is registered for the topic.";
const VALUE_VALIDATION: &str = "Refuses records whose value lacks the id of a schema that is registered for the topic.";
const STRATEGY: &str = "The serializers' subject name strategy, which selects the subjects for validation.";

const TOPIC_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
pub(super) const TOPIC_RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
pub(super) const RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
pub(super) const STRATEGIES: &[&str] = &[TOPIC_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY, RECORD_NAME_STRATEGY];

/// Name prefixes of the configs that DescribeConfigs lists only if they are set. Tools copy the listed configs to Apache Kafka,
/// and some of its releases refuse these.
pub(super) const DESCRIBED_IF_SET: &[&str] = &[
    acknowledge::NAME,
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
            acknowledge::NAME,
            "",
            String,
            acknowledge::BUCKET,
            OneOf(&[acknowledge::BUCKET, acknowledge::JOURNAL, acknowledge::AUTO]),
            "What acknowledges records in a cluster: `bucket`, `journal` or `auto`. The default is the setting \
             `cluster.acknowledge`. No effect on a single broker.",
        ),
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
        config("confluent.key.subject.name.strategy", "", String, TOPIC_NAME_STRATEGY, OneOf(STRATEGIES), STRATEGY),
        config("confluent.value.schema.validation", "", Boolean, "false", ValidValues::Boolean, VALUE_VALIDATION),
        config("confluent.value.subject.name.strategy", "", String, TOPIC_NAME_STRATEGY, OneOf(STRATEGIES), STRATEGY),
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
            ValidValues::Boolean,
            "Whether share groups may use the topic for their dead letters.",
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
            Number(0, LONG),
            "Kafka 3's name for both `message.timestamp.after.max.ms` and `message.timestamp.before.max.ms`. A limit that \
             the topic has in one of those takes precedence.",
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
            "No effect; the broker decides by itself how segment files grow.",
        ),
        config("remote.copy.lag.bytes", "", Long, "-1", Number(-1, LONG), TIERED),
        config("remote.copy.lag.ms", "", Long, "0", Number(-1, LONG), TIERED),
        config("remote.log.copy.disable", "", Boolean, "false", ValidValues::Boolean, TIERED),
        config("remote.log.delete.on.disable", "", Boolean, "false", ValidValues::Boolean, TIERED),
        config("remote.storage.enable", "", Boolean, "false", ValidValues::Boolean, TIERED),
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
