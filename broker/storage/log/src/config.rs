//! The settings of a partition's log, made from its topic's configs. Kafka's `LogConfig`.

use std::sync::Arc;

/// Who may append to a partition. `mirror` is a mirror's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WriteMode {
    /// Producers and the broker may append.
    #[default]
    Writable,
    /// Only the mirror may append.
    Mirrored { mirror: Arc<str> },
    /// Neither producers nor the mirror may append, so the log end does not move.
    Sealed { mirror: Arc<str> },
}

/// `message.timestamp.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

/// `cleanup.policy`: both, one or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    pub delete: bool,
    pub compact: bool,
}

/// `compression.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// Keeps the producer's codec.
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// All settings that the log uses. Times are in milliseconds, sizes in bytes; -1 means without limit.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    pub cleanup: CleanupPolicy,
    pub compression: CompressionType,
    /// The level on the codec's own scale; `None` is its default.
    pub compression_level: Option<i32>,
    pub delete_retention_ms: i64,
    pub max_compaction_lag_ms: i64,
    pub max_message_bytes: usize,
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: i64,
    pub retention_bytes: i64,
    pub retention_ms: i64,
    pub segment_bytes: u64,
    pub segment_jitter_ms: i64,
    pub segment_ms: i64,
    pub timestamp_after_max_ms: i64,
    pub timestamp_before_max_ms: i64,
    pub timestamp_type: TimestampType,
    /// Whether this is one of the broker's own topics: clients may not append to it, and it may use the free-space
    /// reserve.
    pub internal: bool,
    /// Whether, in a cluster, the journal acknowledges records, and not only the bucket.
    pub journaled: bool,
    /// Whether stored batches may have lz4 frames that Kafka's Java client cannot read. Only then do fetches look for them.
    pub may_have_legacy_lz4: bool,
    pub mode: WriteMode,
}

impl Default for LogConfig {
    /// Apache Kafka's defaults.
    fn default() -> Self {
        Self {
            cleanup: CleanupPolicy { delete: true, compact: false },
            compression: CompressionType::Producer,
            compression_level: None,
            delete_retention_ms: 86_400_000,
            max_compaction_lag_ms: i64::MAX,
            max_message_bytes: 1_048_588,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            retention_bytes: -1,
            retention_ms: 604_800_000,
            segment_bytes: 1 << 30,
            segment_jitter_ms: 0,
            segment_ms: 604_800_000,
            timestamp_after_max_ms: 3_600_000,
            timestamp_before_max_ms: i64::MAX,
            timestamp_type: TimestampType::CreateTime,
            internal: false,
            journaled: false,
            may_have_legacy_lz4: false,
            mode: WriteMode::Writable,
        }
    }
}
