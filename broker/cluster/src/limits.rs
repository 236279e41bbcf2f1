//! Fixed limits of moves of partitions and of balancing, with their reasons.

use std::time::Duration;

/// Partitions that move together from one shard to another, with one write in each. Their producers wait for all of them.
pub(crate) const MOVES_PER_BATCH: usize = 256;

/// Batches of moves that the controller runs at the same time. The partitions of further ones are still served.
pub(crate) const MOVE_BATCHES: usize = 64;

/// Limit for a seal or an import, which wait for the bucket. Afterwards the controller repeats the step.
pub(crate) const MOVE_STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// Limit for a request of one shard to another. The storage layer gives up earlier.
pub(crate) const SHARD_CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Partitions with traffic in a broker's report to the controller, with about 40 bytes each. Five times as many as a broker
/// can create, because it takes over those of others.
pub(crate) const REPORTED_PARTITIONS: usize = 1_000_000;

/// The maximum number of restore points. SlateDB reads a manifest for each of them whenever it collects garbage.
pub(crate) const RESTORE_POINTS: usize = 100;

/// Limit for one attempt to create a restore point, in which all shards write their memory to the bucket.
pub(crate) const RESTORE_POINT_TIMEOUT: Duration = Duration::from_secs(90);

/// How long failed attempts to create a restore point are repeated. A failover ends well within this time.
pub(crate) const RESTORE_POINT_RETRY_TIME: Duration = Duration::from_secs(30);

/// By how much a restore raises leader epochs, besides one for each second since its point. Moves and repairs add 1,000 each.
pub(crate) const RESTORE_EPOCH_MARGIN: u64 = 100_000;

/// Schema ids that a restore skips, besides one for each second since its point.
pub(crate) const RESTORE_SCHEMA_ID_MARGIN: u64 = 1_000_000;
