//! The group coordinator. It owns the members, assignments and committed offsets of groups.
//!
//! Each group ([`state`]) is a state machine with a lock, and is of one kind at a time:
//!
//! - In a [`classic`] group, one member, the leader, assigns the partitions.
//! - In a [`consumer`] or [`streams`] group, the coordinator assigns them, with the code in [`modern`].
//! - In a [`share`] group, several members can read one partition. It tracks deliveries in place of [`offsets`].
//!
//! Changes are appended to a partition of `__consumer_offsets` under the group's lock, and take effect when they are
//! durable ([`changes`]). Slow work on a large group delays only that group ([`lock`], [`slow_heartbeats`]).

mod background;
mod causes;
mod changes;
mod classic;
mod consumer;
mod coordinator;
mod first_hour;
pub mod limits;
mod loaded;
mod lock;
mod member;
mod memory;
mod mirrored;
mod modern;
mod offset_requests;
mod offsets;
mod queries;
mod rebalance;
mod records;
mod restore;
mod series;
mod session;
mod share;
mod slow_heartbeats;
mod state;
mod streams;
#[cfg(test)]
mod tests;
mod timers;
mod transactional;
mod unused;

use std::time::Duration;

use lockgate_catalog::share_config::ShareGroupSettings;

pub use consumer::{
    Assignor, ConsumerGroupDescription, ConsumerGroupMemberDescription, ConsumerHeartbeatRequest,
    ConsumerHeartbeatResponse, ShardZoneSource, ShardZones, TopicIdPartitions,
};
pub use coordinator::GroupCoordinator;
pub use member::{
    GroupProtocol, JoinError, JoinRequest, JoinResponse, JoinResponseMember, JoinResult, MemberIdentity, SyncRequest,
    SyncResponse, SyncResult, duration_from_ms, duration_to_ms,
};
pub use memory::GroupSize;
pub use mirrored::MirroredOffset;
pub use modern::GroupError;
pub use offsets::{GroupOffsets, StoredOffset, TopicPartition};
pub use queries::{GroupCounts, GroupDescription, GroupListing, GroupType, MemberDescription};
pub use records::OffsetCommitValue;
#[cfg(fuzzing)]
pub use records::fuzz as fuzz_records;
pub use series::{CommittedOffset, GroupSeries, PartitionOwner};
pub use share::{
    LoadedShareState, ShareGroupDescription, ShareGroupMemberDescription, ShareHeartbeatRequest, ShareOffset,
    ShareStateLoad, ShareStateWrite, StartOffset,
};
pub use state::GroupState;
pub use streams::{StreamsHeartbeat, StreamsHeartbeatResult, StreamsStatus};
pub use transactional::TransactionalOffsetCommit;

/// The protocol type of consumers. The coordinator can decode their subscriptions.
pub const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// Settings with the names and defaults of Kafka's configs.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupCoordinatorSettings {
    /// `group.initial.rebalance.delay.ms`: how long the first members of an empty group wait for more.
    pub initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`
    pub min_session_timeout: Duration,
    /// `group.max.session.timeout.ms`
    pub max_session_timeout: Duration,
    /// `group.max.size`, for classic groups.
    pub max_size: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`
    pub retention_check: Duration,
    pub consumer: ConsumerGroupSettings,
    pub share: ShareGroupSettings,
}

/// Settings of groups with the consumer protocol (KIP-848).
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerGroupSettings {
    /// `group.consumer.session.timeout.ms`
    pub session_timeout: Duration,
    /// `group.consumer.heartbeat.interval.ms`
    pub heartbeat_interval: Duration,
    /// `group.consumer.max.size`
    pub max_size: usize,
    /// `group.consumer.assignors`. The first one is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`
    pub migration: GroupMigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`
    pub regex_refresh: Duration,
}

/// Between which protocols a group with members can change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupMigrationPolicy {
    #[default]
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl GroupMigrationPolicy {
    fn upgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    fn downgrades(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

impl Default for ConsumerGroupSettings {
    fn default() -> Self {
        Self {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            max_size: limits::DEFAULT_MAX_SIZE,
            assignors: Assignor::ALL.to_vec(),
            migration: GroupMigrationPolicy::default(),
            regex_refresh: Duration::from_secs(600),
        }
    }
}

impl Default for GroupCoordinatorSettings {
    fn default() -> Self {
        Self {
            initial_rebalance_delay: Duration::from_secs(3),
            min_session_timeout: Duration::from_secs(6),
            max_session_timeout: Duration::from_secs(1_800),
            max_size: limits::DEFAULT_MAX_SIZE,
            offsets_retention_ms: 7 * 24 * 3_600 * 1_000,
            retention_check: Duration::from_secs(600),
            consumer: ConsumerGroupSettings::default(),
            share: ShareGroupSettings::default(),
        }
    }
}
