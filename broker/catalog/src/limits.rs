//! Bounds of the catalog that are not settings, each with its reason.

use std::time::Duration;

/// The number of deleted topics that the catalog of a cluster remembers. A shard that has no owner when a topic is
/// deleted keeps the topic's records. Its next owner deletes them some seconds later, if the topic is still remembered.
pub const MAX_REMEMBERED_DELETED_TOPICS: usize = 10_000;

/// Maximum length of a config value (bytes), because the catalog is in memory. Only lists of throttled replicas get
/// long.
pub const MAX_STORED_CONFIG_VALUE_BYTES: usize = 32 << 10;

/// The number of finished moves that the catalog remembers for the status and the console, at about 200 bytes each.
/// Older moves are only in the brokers' log messages.
pub const MAX_MOVE_HISTORY_ENTRIES: usize = 200;

/// The number of problems and of warnings that a mirror stores for each of three parts: its topics, its groups, and its
/// ACLs, quotas and users.
pub const MAX_MIRROR_FINDINGS_PER_PART: usize = 100;

/// How long balancing leaves a partition where a person has placed it.
pub const PIN_TIME: Duration = Duration::from_secs(3_600);

/// By how much a move raises a partition's leader epoch. The source shard may be opened again while the move finishes,
/// and brokers show the resulting higher epoch until their catalog has the new placement. The margin keeps the
/// target's leader epoch above that one.
pub const EPOCH_MARGIN: i32 = 1_000;

/// A partition with a larger epoch offset is not moved again, so that its leader epoch fits into 31 bits. Reaching this
/// limit takes about a million moves.
pub const MAX_EPOCH_OFFSET: i32 = 1 << 30;

/// Kafka's default of `offset.metadata.max.bytes`.
pub const MAX_OFFSET_METADATA_BYTES: usize = 4_096;

/// Maximum length of a group id, instance id, protocol type or protocol name (bytes). Stored records and older responses
/// encode lengths in 16 bits. That has to suffice for a member id too, which is an instance or client id plus a UUID.
pub const MAX_NAME_BYTES: usize = 1_000;

/// The maximum number of namespaces in a cluster. Each has about ten time series at each broker.
pub const NAMESPACES: usize = 2_000;

/// The owners of a namespace can create this many ACLs inside it, unless the namespace has a limit of its own.
pub const DEFAULT_MAX_NAMESPACE_ACLS: u64 = 1_000;
