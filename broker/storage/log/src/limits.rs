//! Fixed limits of the log, with their reasons.

/// Partitions that one request, or the start of the broker, opens or creates at the same time.
pub const PARTITIONS_OPENED_AT_ONCE: usize = 64;

/// Partitions of a shard that are opened, created or deleted at the same time. Each waits for a flush, which they share.
pub const PARTITIONS_SHARING_A_FLUSH: usize = 256;

/// File descriptors per partition: for its active segment, and for some of the closed ones during reads.
pub const FILES_PER_PARTITION: u64 = 2;

/// Descriptors that connections may not use, at most a quarter of all. Storage uses them for new segments, checkpoints,
/// and reads of up to 128 closed segments with three files each. Half of them are reserved for existing partitions.
pub const RESERVED_DESCRIPTORS: u64 = 1_024;

/// Descriptors for other purposes: listeners, timers, the log, and requests for metrics.
pub const OTHER_DESCRIPTORS: u64 = 32;

/// The most refused records that the response to one produce request names. A limit is needed because a small
/// compressed batch may contain millions. It is above the few thousand records of a usual batch, because clients assume
/// that a record that is not named is valid, and may send it again.
pub const RECORD_ERRORS: usize = 10_000;

/// Largest compressed batch that is decompressed on an async worker (bytes). This takes about a millisecond at most.
pub const INLINE_DECOMPRESSION_BYTES: usize = 32 << 10;
/// A batch that decompresses to more than this multiple of its size, and of [`INLINE_DECOMPRESSION_BYTES`], is validated in turn with
/// others of its kind. Together the two are 1 MiB, which is more than producers put into a batch by default.
pub const ORDINARY_COMPRESSION_RATIO: usize = 32;
/// The most batches that wait for such a turn. Each blocks one of Tokio's 512 threads for blocking work.
pub const WAITING_EXPANSIONS: usize = 128;

/// Largest log end that a mirror copies from its source cluster. The offsets above it are left for producers, which
/// write the topic once it is no longer mirrored.
pub const MAX_MIRRORED_OFFSET: i64 = 1 << 62;

/// The least that is read ahead from the bucket for one partition (bytes). Rather than read less for each partition, a
/// fetch of many partitions reads ahead for only some of them at a time.
pub const MIN_READ_AHEAD_BYTES: usize = 256 << 10;

/// At least this much is read ahead for a fetch, even if its `max_bytes` is smaller (bytes).
pub const MIN_FETCH_READ_AHEAD_BYTES: usize = 8 << 20;

/// How long a fetch with a `max_wait_ms` of 0 waits for its first stored records. Such clients ask not to wait for new records,
/// and may take an empty response for the end of the log.
pub const STORED_RECORDS_WAIT: std::time::Duration = std::time::Duration::from_secs(5);
