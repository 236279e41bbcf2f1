//! Fixed limits of partition moves, balancing and restore points, with their reasons.

use std::time::Duration;

/// How many partitions move together from one shard to another, with one write in each shard. Producers of these
/// partitions wait until the whole batch has moved.
pub(crate) const MOVES_PER_BATCH: usize = 256;

/// How many batches of moves the controller runs at the same time. Partitions that wait for their turn are still
/// served.
pub(crate) const MOVE_BATCHES: usize = 64;

/// Time limit for one step of a move: sealing the partitions in the source shard, or importing them into the target
/// shard. Both steps wait for the bucket. After a timeout, the controller repeats the step.
pub(crate) const MOVE_STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// Limit for a request of one shard to another. The storage layer gives up earlier.
pub(crate) const SHARD_CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How many partitions a broker's traffic report may have, with about 40 bytes each. This is five times as many as a
/// broker can create, because it may also take over the partitions of other brokers.
pub(crate) const REPORTED_PARTITIONS: usize = 1_000_000;

/// The maximum number of restore points. SlateDB reads a manifest for each of them whenever it collects garbage.
pub(crate) const RESTORE_POINTS: usize = 100;

/// Limit for one attempt to create a restore point, in which all shards write their memory to the bucket.
pub(crate) const RESTORE_POINT_TIMEOUT: Duration = Duration::from_secs(90);

/// How long failed attempts to create a restore point are repeated. A failover ends well within this time.
pub(crate) const RESTORE_POINT_RETRY_TIME: Duration = Duration::from_secs(30);

/// How long a restored cluster deletes no records after its first start (ms): a day, for an operator to raise the
/// retention of topics whose records are older than that.
pub(crate) const RESTORE_RETENTION_PAUSE_MS: i64 = 86_400_000;
