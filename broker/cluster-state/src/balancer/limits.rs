//! Thresholds of balancing, each with its reason.

use std::time::Duration;

/// Bytes in and out per second that any broker handles easily. A smaller load or difference is not worth a move.
pub const SIGNIFICANT_LOAD: u64 = 1 << 20;

/// A batch counts as at least this many bytes, because its requests take CPU time whatever its size.
pub const BATCH_WEIGHT: u64 = 4 << 10;

/// A number of partitions that any broker holds easily. If two brokers differ by more, idle partitions move too, because
/// they take memory and prolong a failover.
pub const SIGNIFICANT_PARTITIONS: usize = 500;

/// Bytes in and out per second below which a topic counts as idle. Its traffic between zones then costs next to nothing.
pub const IDLE_LOAD: u64 = 1 << 10;

/// Difference between two brokers, as a share of the mean, above which partitions move.
pub const START_DIFFERENCE: f64 = 0.2;

/// Difference at which moves end. Well below the one that starts them, so that noise does not start them again.
pub const END_DIFFERENCE: f64 = 0.1;

/// Writes per second from which a shard counts as busy. A busy shard's requests to the bucket cost about $13 a month.
pub const BUSY_WRITES: f64 = 1.0;

/// How long a difference has to last, so that a burst or a consumer that catches up moves nothing.
pub const IMBALANCE_DELAY: Duration = Duration::from_secs(300);

/// How long a difference has to last after a broker has joined or left. It is longer than a step of a rolling restart.
pub const BROKER_CHANGE_DELAY: Duration = Duration::from_secs(20);

/// For how long after a broker has joined or left [`BROKER_CHANGE_DELAY`] applies.
pub const BROKER_CHANGE_PERIOD: Duration = Duration::from_secs(120);

/// Interval at which the controller polls the loads.
pub const LOAD_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The length of a window of measurements. A load is the mean over one to two windows.
pub const LOAD_WINDOW: Duration = Duration::from_secs(30);

/// Moves that the balancer starts together. They share their writes to the bucket, and their producers pause together.
pub const MOVES_AT_ONCE: usize = 128;

/// How long the balancer waits for a move. The move of a damaged partition never ends, and must not hold back all others.
pub const MOVE_WAIT: Duration = Duration::from_secs(120);
