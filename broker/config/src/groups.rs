//! The section `[groups]`.

use std::ops::RangeInclusive;
use std::time::Duration;

use lockgate_catalog::group_config::GroupTimes;
use serde::{Deserialize, Serialize};

/// The section `[groups]`: consumer groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GroupSettings {
    /// Time for which the first rebalance of an empty group waits for further members (milliseconds).
    pub initial_rebalance_delay_ms: u64,
    /// Maximum number of members in a group with the classic protocol.
    pub max_size: usize,
    /// Minimum session timeout of members (milliseconds).
    pub min_session_timeout_ms: u64,
    /// Maximum session timeout of members (milliseconds).
    pub max_session_timeout_ms: u64,
    /// Time after which committed offsets expire (minutes). It starts when the group becomes empty, or with the commit
    /// if consumers assign partitions themselves, if the group no longer subscribes to the topic, and in groups with
    /// the consumer protocol. Kafka's `offsets.retention.minutes`.
    pub offsets_retention_minutes: u64,
    /// Interval between checks for expired offsets and groups (milliseconds). Kafka's
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: u64,
    /// Time without a heartbeat after which a member with the consumer protocol is removed (milliseconds). Kafka's
    /// `group.consumer.session.timeout.ms`.
    pub consumer_session_timeout_ms: u64,
    /// Heartbeat interval of members with the consumer protocol (milliseconds). Kafka's
    /// `group.consumer.heartbeat.interval.ms`.
    pub consumer_heartbeat_interval_ms: u64,
    /// Maximum number of members in a group with the consumer protocol. Kafka's `group.consumer.max.size`.
    pub consumer_max_size: usize,
    /// Server-side assignors: `uniform` (balanced and sticky) and `range` (co-partitioned); the first one is the
    /// default. Kafka's `group.consumer.assignors`; its class names are accepted too.
    pub consumer_assignors: Vec<String>,
    /// Direction in which groups with members may change between the classic and the consumer protocol:
    /// `bidirectional`, `upgrade`, `downgrade` or `disabled`. Kafka's `group.consumer.migration.policy`.
    pub consumer_migration_policy: MigrationPolicy,
    /// Subscriptions by regular expression are resolved again at least this often, and when topics change
    /// (milliseconds). Kafka's `group.consumer.regex.refresh.interval.ms`.
    pub consumer_regex_refresh_interval_ms: u64,
    /// Groups that raise no alerts on their lag, commits or lost records. `*` stands for any text.
    pub alert_exempt: Vec<String>,
}

impl GroupSettings {
    /// Timeouts of members with the consumer protocol, unless their group has its own.
    pub fn consumer_times(&self) -> GroupTimes {
        GroupTimes {
            session_timeout: Duration::from_millis(self.consumer_session_timeout_ms),
            heartbeat_interval: Duration::from_millis(self.consumer_heartbeat_interval_ms),
        }
    }

    /// Allowed session timeouts of members and groups (milliseconds).
    pub fn session_timeouts(&self) -> RangeInclusive<u64> {
        self.min_session_timeout_ms..=self.max_session_timeout_ms
    }
}

/// Directions in which groups with members may change between the classic and the consumer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl Default for GroupSettings {
    /// Apache Kafka's defaults.
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3_000,
            max_size: 10_000,
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            offsets_retention_minutes: 10_080,
            offsets_retention_check_interval_ms: 600_000,
            consumer_session_timeout_ms: 45_000,
            consumer_heartbeat_interval_ms: 5_000,
            consumer_max_size: 10_000,
            consumer_assignors: vec!["uniform".to_owned(), "range".to_owned()],
            consumer_migration_policy: MigrationPolicy::Bidirectional,
            consumer_regex_refresh_interval_ms: 600_000,
            alert_exempt: vec!["console-consumer-*".to_owned()],
        }
    }
}
