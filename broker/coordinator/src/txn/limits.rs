//! Limits of the transaction coordinator.

/// Length of a transactional id or of a topic's name (bytes). Kafka's topic names have at most 249.
pub const MAX_NAME_BYTES: usize = 1 << 10;
/// Partitions of one transaction. The record of the largest one, with names of full length, fits into a batch.
pub const MAX_PARTITIONS: usize = 10_000;
/// Transactional ids of this broker. Each takes about 300 bytes without an open transaction.
pub const MAX_TRANSACTIONAL_IDS: usize = 200_000;
/// Memory for the partitions of all unfinished transactions (bytes). It is enough for each id to have one with a few partitions, or
/// for a thousand of the largest.
pub const MAX_OPEN_TRANSACTION_BYTES: usize = 128 << 20;
/// `max.message.bytes` of the topic: one record with [`MAX_PARTITIONS`].
pub const MAX_BATCH_BYTES: usize = 16 << 20;
/// Markers also go to topics that were deleted this long before their transaction began (milliseconds), in case the clock
/// was set back in between.
pub const DELETION_CLOCK_MARGIN_MS: i64 = 600_000;
