//! Limits of the group coordinator.

use std::time::Duration;

pub use lockgate_catalog::limits::{MAX_NAME_BYTES, MAX_OFFSET_METADATA_BYTES};
pub use lockgate_share_groups::limits::MAX_SHARE_MEMBER_ID_CHARS;

/// The most groups in memory. A limit is needed because a client creates a group just by using its name.
pub const MAX_GROUPS: usize = 200_000;

/// Protocols (assignors) of one member. Clients send one to five.
pub const MAX_PROTOCOLS: usize = 64;

/// Names, subscriptions and assignments of a group's members (bytes). They are stored in one record.
pub const MAX_GROUP_BYTES: usize = 8 << 20;

/// `max.message.bytes` of the offsets topic: a record with [`MAX_GROUP_BYTES`], with room for its framing.
pub const MAX_BATCH_BYTES: usize = 10 << 20;

/// A change with many records is split into batches of about this size (bytes, before framing).
pub const BATCH_BYTES: usize = 512 << 10;

/// Partitions with a committed offset or a delivery state in one group.
pub const MAX_OFFSETS_PER_GROUP: usize = 500_000;

/// Committed offsets of one group with their metadata (bytes): [`MAX_OFFSETS_PER_GROUP`], each with short metadata.
pub const MAX_OFFSET_BYTES_PER_GROUP: usize = 128 << 20;

/// Approximate memory of an offset without its metadata (bytes).
pub const OFFSET_BYTES: usize = 128;

/// Approximate memory of a share group's partition without its ranges of records (bytes).
pub const SHARE_STATE_BYTES: usize = 192;

/// Approximate memory of a member without its names, subscriptions and assignment (bytes).
pub const MEMBER_BYTES: usize = 512;

/// Approximate memory of a topic in a subscription, or in the matches of a regular expression, without its name (bytes).
pub const SUBSCRIBED_TOPIC_BYTES: usize = 64;

/// Approximate memory of a partition, a task or a topic in the target and the current assignment of a member (bytes).
pub const ASSIGNED_ITEM_BYTES: usize = 128;

/// Members and offsets of all groups (bytes): a hundred thousand members with 4 KiB each and some million offsets.
pub const MAX_BYTES: usize = 1 << 30;

/// Mirrors add nothing once a broker has this many groups, so that a source cluster cannot crowd out local groups.
pub const MAX_GROUPS_FOR_MIRRORS: usize = MAX_GROUPS / 2;

/// Likewise, mirrors add nothing beyond this memory of all groups (bytes).
pub const MAX_BYTES_FOR_MIRRORS: usize = MAX_BYTES / 2;

/// The most metric series about individual groups: about 2 MiB of text.
pub const MAX_GROUP_SERIES: usize = 20_000;

/// Pairs of a member and a subscribed topic in a consumer group, which the time of an assignment grows with: 1,000 members with
/// 10,000 topics. Only regular expressions can get there.
pub const MAX_SUBSCRIPTIONS: usize = 10_000_000;

/// Work on up to this many topics, partitions or offsets takes a few milliseconds, and is done on an async worker.
pub const MAX_QUICK_ITEMS: usize = 5_000;

/// Minimum time between evaluations of a regular expression because of changed topics (milliseconds), as in Kafka.
pub const MIN_REGEX_REFRESH_INTERVAL_MS: u64 = 10_000;

/// A group is assigned without delay if its members and partitions together are at most this many. Computing such an
/// assignment takes some hundred microseconds.
pub const MAX_IMMEDIATE_ASSIGNMENT: u32 = 500;

/// Each member and each partition of a larger group adds this to the minimum time between its assignments. It is about
/// twenty times the computing time.
pub const ASSIGNMENT_INTERVAL_PER_ITEM: Duration = Duration::from_micros(50);

/// The upper limit of the time between assignments, which is Kafka's default interval.
pub const MAX_ASSIGNMENT_INTERVAL: Duration = Duration::from_secs(1);

/// Time for which the zones of its partitions must stay the same before a group with racks is assigned again: longer
/// than a failover, and than the steps of a rolling restart.
pub const ZONE_SETTLE_TIME: Duration = Duration::from_secs(30);

/// After this time a group with racks is assigned again, even if the zones keep changing.
pub const MAX_ZONE_SETTLE_TIME: Duration = Duration::from_secs(600);

/// The most links in an assignment by zones. A usual group has nine. The computing time grows with the square of their
/// number, and is tens of milliseconds at this limit.
pub const MAX_ZONE_LINKS: usize = 2_500;

/// The most comparisons of rack tags in the assignment of a streams group: racks times tags times standby tasks. Each takes some ten
/// nanoseconds. 100 racks with two tags and 10,000 standbys need a fifth of them.
pub const MAX_RACK_COMPARISONS: usize = 10_000_000;

/// Minimum heartbeat interval of members that wait for their first assignment.
pub const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(20);

/// Length of a subtopology's id (bytes), which each assignment repeats. Kafka Streams uses numbers.
pub const MAX_SUBTOPOLOGY_ID_BYTES: usize = 255;

/// Memory of a topic, config, tag or task offset in a streams group, without its text (bytes).
pub const TOPOLOGY_ITEM_BYTES: usize = 128;

/// Internal topics that one heartbeat of a streams group creates. A topology may have tens of thousands.
pub const MAX_CREATED_TOPICS: usize = 1_000;

/// Characters of an unknown assignor's name that the error message repeats.
pub const MAX_ASSIGNOR_NAME_CHARS: usize = 100;

/// The delay before the next attempt to remove (fence) expired members, after an append has failed.
pub const FENCE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Members of one group: `group.max.size`, which Kafka does not limit by default.
pub const DEFAULT_MAX_SIZE: usize = 10_000;
