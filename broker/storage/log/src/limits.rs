//! Fixed limits of the log, with their reasons.

/// Partitions that one request, or the start of the broker, opens or creates at the same time.
pub const PARTITIONS_OPENED_AT_ONCE: usize = 64;

/// Partitions of a shard that are opened, created or deleted at the same time. Each waits for a flush, which they share.
pub const PARTITIONS_SHARING_A_FLUSH: usize = 256;

/// Descriptors per partition: its active segment, and some of the closed ones during reads.
pub const FILES_PER_PARTITION: u64 = 2;

/// Descriptors that connections may not use, at most a quarter of all. Storage uses them for new segments, checkpoints,
/// and reads of up to 128 closed segments with three files each. Half of them are reserved for existing partitions.
pub const RESERVED_DESCRIPTORS: u64 = 1_024;

/// Descriptors for other purposes: listeners, timers, the log, and requests for metrics.
pub const OTHER_DESCRIPTORS: u64 = 32;

/// Refused records that the response to one produce request names. Clients usually send at most some thousand records
/// per batch, but a small compressed batch may contain millions. Clients assume that records without an error are
/// valid, and may send them again.
pub const RECORD_ERRORS: usize = 10_000;

/// Largest compressed batch that is decompressed on an async worker (bytes). This takes well under a millisecond for
/// normal data. The limit for decompressed batches ends it for malicious data.
pub const INLINE_DECOMPRESSION_BYTES: usize = 32 << 10;

/// Largest log end that a mirror takes from its source. The offsets above it are left for producers after a promotion.
pub const MAX_MIRRORED_OFFSET: i64 = 1 << 62;

/// The smallest load for a sequential consumer (bytes). Rather than make its loads smaller, a fetch of many partitions
/// loads only some of them at a time.
pub const MIN_READ_AHEAD_BYTES: usize = 256 << 10;

/// At least this much is read ahead for a fetch, even if its `max_bytes` is smaller (bytes).
pub const MIN_FETCH_READ_AHEAD_BYTES: usize = 8 << 20;

/// How long a fetch with a `max_wait_ms` of 0 waits for its first stored records. Such clients ask not to wait for new records,
/// and may take an empty response for the end of the log.
pub const STORED_RECORDS_WAIT: std::time::Duration = std::time::Duration::from_secs(5);
