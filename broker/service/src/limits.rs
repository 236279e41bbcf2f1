//! Fixed limits of the request handlers, with their reasons.

use std::time::Duration;

/// Minimum time between two messages about one topic. Clients ask several times per second.
pub(crate) const MISSING_TOPIC_LOG_INTERVAL: Duration = Duration::from_secs(300);
/// Topics that are logged in this time. Clients can invent names.
pub(crate) const MISSING_TOPICS_LOGGED: usize = 100;

/// Interval between checks of grace periods and of the free space, while there are deleted topics.
pub(crate) const PURGE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Pause after a purge has failed, which usually means a failover.
pub(crate) const PURGE_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Deleted topics are purged when less than this is free above the reserve: what a fast disk writes between two checks.
pub(crate) const PURGE_HEADROOM_BYTES: u64 = 1 << 30;
/// On a small disk, that is at most its size divided by this.
pub(crate) const PURGE_HEADROOM_DIVISOR: u64 = 20;

/// Topics whose produce requests are measured for advice at a time, each with about 200 bytes.
pub(crate) const MEASURED_TOPICS: usize = 10_000;
/// Connections of a topic that are measured. Its producers are usually alike.
pub(crate) const MEASURED_CONNECTIONS: usize = 4;

/// Time after the start of a move in which produce requests for its partition wait for the new leader. Clients that are refused
/// pause twice as long each time, and would return long after the move has finished.
pub(crate) const MOVE_WAIT: Duration = Duration::from_secs(2);
/// How long a reassignment waits for its brokers to get a data shard. Clients wait for 30 s.
pub(crate) const SHARD_WAIT: Duration = Duration::from_secs(20);

/// Largest batch of dead letters, so that it fits into a request between brokers.
pub(crate) const DEAD_LETTER_BATCH_BYTES: usize = lockgate_common::limits::PEER_REQUEST_BYTES / 2;
/// Bytes of the log that are read for the copies in one batch of dead letters.
pub(crate) const DEAD_LETTER_READ_BYTES: usize = 1 << 20;
/// Batches of dead letters that are built and written at a time.
pub(crate) const DEAD_LETTER_WRITES: usize = 32;
/// Time for storing one of them, as a producer's default.
pub(crate) const DEAD_LETTER_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a failure. It doubles up to the longest.
pub(crate) const DEAD_LETTER_FIRST_PAUSE: Duration = Duration::from_millis(100);
pub(crate) const DEAD_LETTER_LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Failures in a row without a warning. The first attempts also fail in an ordinary failover.
pub(crate) const DEAD_LETTER_QUIET_FAILURES: u32 = 3;
/// A warning about dead letters is repeated after this time, for this many pairs of group and reason.
pub(crate) const DEAD_LETTER_WARNING_INTERVAL: Duration = Duration::from_secs(60);
pub(crate) const DEAD_LETTER_WARNINGS: usize = 100;

/// Partitions in all share sessions of a broker. Clients can invent topic ids.
pub(crate) const SHARE_SESSION_PARTITIONS: usize = 1_000_000;
/// How long a request waits for the group's coordinator: longer than a failover, and shorter than clients wait.
pub(crate) const SHARE_STATE_TIMEOUT: Duration = Duration::from_secs(15);
/// Pause after a delivery state could not be loaded or stored.
pub(crate) const SHARE_STATE_RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Interval at which live states are checked against the coordinator. A session may outlast its member, and so a reset.
pub(crate) const SHARE_STATE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which lease and start offset of a partition are checked for its share groups.
pub(crate) const SHARE_LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Writes of a group's delivery states at a time. More would shorten the wait, but fewer acknowledgements would share one.
pub(crate) const SHARE_WRITES_IN_FLIGHT: usize = 2;
/// A write takes no more states above this size, so that it fits one record batch.
pub(crate) const SHARE_WRITE_BYTES: usize = 256 << 10;
/// States that are loaded with one request.
pub(crate) const SHARE_LOAD_PARTITIONS: usize = 100;
/// Reads of a partition without a record to deliver, before a fetch turns to its other partitions.
pub(crate) const SHARE_READS_PER_VISIT: u32 = 12;
