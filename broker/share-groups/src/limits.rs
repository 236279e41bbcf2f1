//! Limits of share groups, each with its reason.

use std::time::Duration;

/// Offsets by which an acquisition may exceed its limit to reach the end of a batch. A compressed batch can have millions of
/// records, and each may need a range of its own in the stored state.
pub const MAX_BATCH_OVERSHOOT: i64 = 20_000;

/// Maximum number of characters in the id of a share group's member, as in Kafka. A UUID fits.
pub const MAX_SHARE_MEMBER_ID_CHARS: usize = 36;

/// Largest batch of dead letters, so that it fits into a request between brokers.
pub(crate) const DEAD_LETTER_BATCH_BYTES: usize = lockgate_common::limits::PEER_REQUEST_BYTES / 2;

/// Bytes of the log that are read for the copies in one batch of dead letters.
pub(crate) const DEAD_LETTER_READ_BYTES: usize = 1 << 20;

/// Batches of dead letters that are built and written at a time.
pub(crate) const DEAD_LETTER_WRITES: usize = 32;

/// The time limit for storing a batch of dead letters, the same as a producer's default.
pub(crate) const DEAD_LETTER_TIMEOUT: Duration = Duration::from_secs(30);

/// The delays between attempts to store dead letters (ms).
pub(crate) type DeadLetterBackoff = lockgate_common::Backoff<100, 5_000>;

/// This many failures in a row cause no warning. The first attempts also fail in an ordinary failover.
pub(crate) const DEAD_LETTER_QUIET_FAILURES: u32 = 3;

/// A warning about dead letters is repeated after this time.
pub(crate) const DEAD_LETTER_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How many pairs of group and reason the limiter of these warnings keeps track of.
pub(crate) const DEAD_LETTER_WARNINGS: usize = 100;

/// Maximum number of partitions in all share sessions of a broker. The existing partitions are no bound, because clients can
/// add topic ids that do not exist.
pub const SHARE_SESSION_PARTITIONS: usize = 1_000_000;

/// How long a request waits for the group's coordinator: longer than a failover, and shorter than clients wait.
pub(crate) const SHARE_STATE_TIMEOUT: Duration = Duration::from_secs(15);

/// Pause after a delivery state could not be loaded or stored.
pub(crate) const SHARE_STATE_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Interval at which live states are checked against the coordinator. A session may outlast its member, and the group's
/// offsets may be reset in that time.
pub(crate) const SHARE_STATE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Interval at which lease and start offset of a partition are checked for its share groups.
pub(crate) const SHARE_LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Shortest time between two searches for ended locks and delays. Each visits all live partitions of the group.
pub(crate) const SHARE_EXPIRY_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of writes of a group's delivery states at a time.
/// More would shorten the wait, but each write would then store fewer acknowledgements.
pub(crate) const SHARE_WRITES_IN_FLIGHT: usize = 2;

/// A write takes no more states above this size, so that it fits one record batch.
pub(crate) const SHARE_WRITE_BYTES: usize = 256 << 10;

/// States that are loaded with one request.
pub(crate) const SHARE_LOAD_PARTITIONS: usize = 100;

/// How often a fetch reads a partition without finding a record to deliver, before it turns to its other partitions.
pub(crate) const SHARE_READS_PER_VISIT: u32 = 12;
