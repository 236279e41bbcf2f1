//! Bounds of the catalog that are not settings, each with its reason.

use std::time::Duration;

/// Deleted topics that the catalog of a cluster remembers. A shard without an owner still has their records, until a
/// new owner deletes them some seconds later.
pub const DELETED_TOPICS: usize = 10_000;

/// Maximum length of a config value (bytes), because the catalog is in memory. Only lists of throttled replicas get
/// long.
pub const CONFIG_VALUE: usize = 32 << 10;

/// Finished moves that the catalog remembers for status and console, with about 200 bytes each. The log has all.
pub const MOVE_HISTORY: usize = 200;

/// The number of problems and of warnings that a mirror stores for each of three parts: its topics, its groups, and its
/// ACLs, quotas and users.
pub const MIRROR_FINDINGS: usize = 100;

/// How long balancing leaves a partition where a person has placed it.
pub const PIN_TIME: Duration = Duration::from_secs(3_600);

/// By how much a move raises the leader epoch. The source may be opened again while the move finishes, and brokers show
/// its epoch until their catalog has the new placement.
pub const EPOCH_MARGIN: i32 = 1_000;

/// A partition with a larger epoch offset is not moved again, so that its leader epoch fits into 31 bits. It takes about
/// a million moves.
pub const EPOCH_OFFSET: i32 = 1 << 30;

/// Kafka's default of `offset.metadata.max.bytes`.
pub const MAX_OFFSET_METADATA_BYTES: usize = 4_096;

/// Length of a group id, instance id, protocol type or protocol name (bytes). Records and older responses have 16-bit
/// lengths, and a member id is an instance or client id followed by a UUID.
pub const MAX_NAME_BYTES: usize = 1_000;

/// The maximum number of namespaces in a cluster. Each has about ten time series at each broker.
pub const NAMESPACES: usize = 2_000;

/// The owners of a namespace can create this many ACLs inside it, unless the namespace has a limit of its own.
pub const NAMESPACE_ACLS: u64 = 1_000;
