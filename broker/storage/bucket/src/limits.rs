//! Fixed limits of the bucket store, with their reasons.

use std::time::Duration;

/// Size at which the writes of a shard are flushed without waiting for the flush interval (bytes).
pub const FULL_GROUP_BYTES: usize = 8 << 20;

/// Sorted runs of one time span of a shard above which even large ones are merged. A read may need a request for each.
pub const MAX_RUNS: usize = 96;

/// A broker runs one large merge for every this many bytes of its memory for memtables, which is half of
/// `cluster.buffer_bytes`. That is about the memory that one merge needs.
pub const MEMTABLE_BYTES_PER_MERGE: usize = 64 << 20;

/// Least number of large merges that a broker runs at once: one of sorted runs, and one of L0 files.
pub const MIN_LARGE_MERGES: usize = 2;

/// Merges of headers, or of a few MiB, that a broker runs beside the large ones.
pub const SMALL_MERGES: usize = 2;

/// Parts of data files that a broker uploads at once, for each of its large merges (bytes). Above it, merges pause.
pub const UPLOAD_BYTES_PER_MERGE: usize = 15 << 20;

/// Smallest data object (bytes). Below it, its request ($0.000005) costs more than it saves: $0.004 for the merges
/// of each GB, and $0.007 for three days of the old versions that they leave.
pub const MIN_OBJECT_BYTES: usize = 460 << 10;

/// Least bytes of one partition in a data object. They are read with one request, and never merged.
pub const MIN_OBJECT_RUN_BYTES: usize = 128 << 10;

/// Least average size of a partition's batches in a data object (bytes). Each of them needs a row in SlateDB.
pub const MIN_OBJECT_BATCH_BYTES: usize = 4 << 10;

/// Unflushed batches of internal topics, for each shard (bytes). They are not throttled, so only a bucket that
/// accepts no writes gets near this.
pub const MAX_UNDURABLE_INTERNAL_BYTES: usize = 80 << 20;

/// Rows or batches in one response of a shard to another (bytes). A single larger batch is sent alone.
pub const MAX_SHARD_RESPONSE_BYTES: usize = 4 << 20;

/// Partitions that one request of a shard to another names. They share the size of the response.
pub const MAX_SHARD_REQUEST_PARTITIONS: usize = 512;

/// Loads for consumers that a broker runs at the same time. With 256 KiB and 100 ms each, they give 640 MiB/s.
pub const COLD_READS: usize = 256;

/// Requests for records that a broker sends to the bucket at the same time. Each needs a connection.
pub const COLD_REQUESTS: usize = 128;

/// Size of the first load at a new position in a partition, and of the largest one (bytes).
pub const FIRST_READ_AHEAD_BYTES: usize = 32 << 10;
pub const MAX_READ_AHEAD_BYTES: usize = 8 << 20;

/// How long loaded records are kept without a fetch, and how long at most while other loads wait for memory.
pub const READ_AHEAD_IDLE: std::time::Duration = std::time::Duration::from_secs(30);
pub const READ_AHEAD_AGE_WHEN_FULL: std::time::Duration = std::time::Duration::from_secs(5);

/// State of a shard's partitions that is read in one scan when the shard is opened (bytes).
pub const PRELOADED_STATE_BYTES: usize = 32 << 20;

/// Longest time for which a shard takes no writes because of a restore point. Usually it is one round trip between brokers.
pub const HOLD_TIME: Duration = Duration::from_millis(800);

/// Age at which a checkpoint without the record of a restore point is removed. Far above the time that a creation may take.
pub const UNRECORDED_CHECKPOINT_AGE: Duration = Duration::from_secs(600);
