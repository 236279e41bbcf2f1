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

const INT_MAX: i64 = i32::MAX as i64;
const LONG_MAX: i64 = i64::MAX;
const LONG_MAX_TEXT: &str = "9223372036854775807";
/// Kafka's default of `max.decompressed.message.bytes`, the size of Java's largest array.
const NO_RECORD_LIMIT: &str = "2147483639";

const THROTTLED_REPLICAS_DOC: &str = "No effect; partitions have no replicas.";
const FLUSH_DOC: &str = "No effect; records are flushed when producers wait for acknowledgements.";
const TIERED_STORAGE_DOC: &str = "No effect; there is no tiered storage.";
const OLD_FORMATS_DOC: &str = "No effect; records always have format 2. Kafka 4.0 removed this config.";
const ONLY_DEFAULT_DOC: &str = "Only the default is accepted, so that topic definitions from Kafka can be used.";
const GZIP_LEVEL_DOC: &str =
    "Level for compressing batches when `compression.type` is `gzip`; -1 is the codec's default.";
const LZ4_LEVEL_DOC: &str = "No effect; batches are compressed with lz4's fast mode, as with Kafka's default level.";
const ZSTD_LEVEL_DOC: &str = "Level for compressing batches when `compression.type` is `zstd`.";
const KEY_VALIDATION_DOC: &str = "Refuses records whose key lacks the id of a schema that is registered for the topic.";
const VALUE_VALIDATION_DOC: &str =
    "Refuses records whose value lacks the id of a schema that is registered for the topic.";
const STRATEGY_DOC: &str = "The serializers' subject name strategy, which selects the subjects for validation.";

const TOPIC_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
pub(super) const TOPIC_RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
pub(super) const RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
pub(super) const STRATEGIES: &[&str] = &[TOPIC_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY, RECORD_NAME_STRATEGY];

/// Tools copy the configs that DescribeConfigs lists to Apache Kafka, and some of its releases refuse these.
pub(super) const PREFIXES_DESCRIBED_IF_SET: &[&str] = &[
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
        config(
            "compression.gzip.level",
            "compression.gzip.level",
            Int,
            "-1",
            NumberOr { min: 1, max: 9, other: -1 },
            GZIP_LEVEL_DOC,
        ),
        config("compression.lz4.level", "compression.lz4.level", Int, "9", Number { min: 1, max: 17 }, LZ4_LEVEL_DOC),
        config(
            "compression.type",
            "compression.type",
            String,
            "producer",
            OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
            "Codec of stored batches; `producer` keeps the producer's codec.",
        ),
        config(
            "compression.zstd.level",
            "compression.zstd.level",
            Int,
            "3",
            Number { min: -131_072, max: 22 },
            ZSTD_LEVEL_DOC,
        ),
        config("confluent.key.schema.validation", "", Boolean, "false", ValidValues::Boolean, KEY_VALIDATION_DOC),
        config("confluent.key.subject.name.strategy", "", String, TOPIC_NAME_STRATEGY, OneOf(STRATEGIES), STRATEGY_DOC),
        config("confluent.value.schema.validation", "", Boolean, "false", ValidValues::Boolean, VALUE_VALIDATION_DOC),
        config(
            "confluent.value.subject.name.strategy",
            "",
            String,
            TOPIC_NAME_STRATEGY,
            OneOf(STRATEGIES),
            STRATEGY_DOC,
        ),
        config(
            "delete.retention.ms",
            "log.cleaner.delete.retention.ms",
            Long,
            "86400000",
            Number { min: 0, max: LONG_MAX },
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
            Number { min: 0, max: LONG_MAX },
            "No effect; files stay readable until open reads have finished.",
        ),
        config(
            "flush.messages",
            "log.flush.interval.messages",
            Long,
            LONG_MAX_TEXT,
            Number { min: 1, max: LONG_MAX },
            FLUSH_DOC,
        ),
        config("flush.ms", "log.flush.interval.ms", Long, LONG_MAX_TEXT, Number { min: 0, max: LONG_MAX }, FLUSH_DOC),
        config("follower.replication.throttled.replicas", "", List, "", ThrottledReplicas, THROTTLED_REPLICAS_DOC),
        config(
            "index.interval.bytes",
            "log.index.interval.bytes",
            Int,
            "4096",
            Number { min: 0, max: INT_MAX },
            "No effect; the broker chooses the density of its indexes.",
        ),
        config("leader.replication.throttled.replicas", "", List, "", ThrottledReplicas, THROTTLED_REPLICAS_DOC),
        config("local.retention.bytes", "", Long, "-2", Number { min: -2, max: LONG_MAX }, TIERED_STORAGE_DOC),
        config("local.retention.ms", "", Long, "-2", Number { min: -2, max: LONG_MAX }, TIERED_STORAGE_DOC),
        config(
            "max.compaction.lag.ms",
            "log.cleaner.max.compaction.lag.ms",
            Long,
            LONG_MAX_TEXT,
            Number { min: 1, max: LONG_MAX },
            "Maximum time before a record of a compacted topic is compacted (ms).",
        ),
        config(
            "max.decompressed.message.bytes",
            "",
            Int,
            NO_RECORD_LIMIT,
            Unsupported { off_value: NO_RECORD_LIMIT, feature: "a topic's own limit for decompressed records" },
            ONLY_DEFAULT_DOC,
        ),
        config(
            "max.message.bytes",
            "message.max.bytes",
            Int,
            "1048588",
            Number { min: 0, max: INT_MAX },
            "Maximum size of a record batch as sent by the producer (bytes).",
        ),
        config("message.downconversion.enable", "", Boolean, "true", ValidValues::Boolean, OLD_FORMATS_DOC),
        config("message.format.version", "", String, "3.0-IV1", ValidValues::Any, OLD_FORMATS_DOC),
        config(
            "message.timestamp.after.max.ms",
            "log.message.timestamp.after.max.ms",
            Long,
            "3600000",
            Number { min: 0, max: LONG_MAX },
            "How far a record's own timestamp may be ahead of the broker's clock.",
        ),
        config(
            "message.timestamp.before.max.ms",
            "log.message.timestamp.before.max.ms",
            Long,
            LONG_MAX_TEXT,
            Number { min: 0, max: LONG_MAX },
            "How far a record's own timestamp may be behind the broker's clock.",
        ),
        config(
            "message.timestamp.difference.max.ms",
            "",
            Long,
            LONG_MAX_TEXT,
            Number { min: 0, max: LONG_MAX },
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
            Number { min: 0, max: LONG_MAX },
            "Minimum time before a record of a compacted topic is compacted (ms).",
        ),
        config(
            "min.insync.replicas",
            "min.insync.replicas",
            Int,
            "1",
            Number { min: 1, max: INT_MAX },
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
        config("remote.copy.lag.bytes", "", Long, "-1", Number { min: -1, max: LONG_MAX }, TIERED_STORAGE_DOC),
        config("remote.copy.lag.ms", "", Long, "0", Number { min: -1, max: LONG_MAX }, TIERED_STORAGE_DOC),
        config("remote.log.copy.disable", "", Boolean, "false", ValidValues::Boolean, TIERED_STORAGE_DOC),
        config("remote.log.delete.on.disable", "", Boolean, "false", ValidValues::Boolean, TIERED_STORAGE_DOC),
        config("remote.storage.enable", "", Boolean, "false", ValidValues::Boolean, TIERED_STORAGE_DOC),
        config(
            "retention.bytes",
            "log.retention.bytes",
            Long,
            "-1",
            Number { min: -1, max: LONG_MAX },
            "Largest size of a partition before its oldest segments are deleted; -1 means without limit.",
        ),
        config(
            "retention.ms",
            "log.retention.ms",
            Long,
            "604800000",
            Number { min: -1, max: LONG_MAX },
            "How long records are kept; -1 means forever.",
        ),
        config(
            "segment.bytes",
            "log.segment.bytes",
            Int,
            "1073741824",
            // Kafka's minimum (KIP-1030), to avoid a file for every few batches.
            Number { min: 1 << 20, max: INT_MAX },
            "Size at which a segment is closed and the next one begins.",
        ),
        config(
            "segment.index.bytes",
            "log.index.size.max.bytes",
            Int,
            "10485760",
            Number { min: 4, max: INT_MAX },
            "No effect; the broker chooses the size of its indexes.",
        ),
        config(
            "segment.jitter.ms",
            "log.roll.jitter.ms",
            Long,
            "0",
            Number { min: 0, max: LONG_MAX },
            "Maximum random time by which segments are closed earlier than `segment.ms`, different for each partition \
             (ms).",
        ),
        config(
            "segment.ms",
            "log.roll.ms",
            Long,
            "604800000",
            Number { min: 1, max: LONG_MAX },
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
