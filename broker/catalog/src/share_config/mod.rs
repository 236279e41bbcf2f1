//! Configs of share groups: the broker's defaults and bounds, and the effective values for one group.
//!
//! [`ShareGroupSettings`] comes from the broker's config file. A group can override its defaults with group configs.
//! [`ShareGroupSettings::of`] combines both into a [`ShareGroupConfig`].

mod offset_reset;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::offset_reset::OffsetReset;
use super::CatalogImage;
use super::topic_config::{ConfigDefinition, ConfigType, ValidValues};

pub const SESSION_TIMEOUT: &str = "share.session.timeout.ms";
pub const HEARTBEAT_INTERVAL: &str = "share.heartbeat.interval.ms";
pub const RECORD_LOCK_DURATION: &str = "share.record.lock.duration.ms";
pub const DELIVERY_COUNT_LIMIT: &str = "share.delivery.count.limit";
pub const MAX_RECORD_LOCKS: &str = "share.partition.max.record.locks";
pub const OFFSET_RESET: &str = "share.auto.offset.reset";
pub const ISOLATION_LEVEL: &str = "share.isolation.level";
pub const RENEWAL: &str = "share.renew.acknowledge.enable";
pub const REDELIVERY_BACKOFF: &str = "share.redelivery.backoff.ms";
pub const REDELIVERY_BACKOFF_MAX: &str = "share.redelivery.backoff.max.ms";
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub const DEAD_LETTER_COPIES: &str = "errors.deadletterqueue.copy.record.enable";
/// The topic config that allows a topic to take dead letters.
pub const ACCEPTS_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";

const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const CREATES_DEAD_LETTER_TOPICS: &str = "errors.deadletterqueue.auto.create.topics.enable";

/// Longest delay of a redelivery: one hour. It is limited because the group's start offset cannot pass a delayed record.
pub(crate) const LONGEST_BACKOFF_MS: u32 = 3_600_000;

/// Broker configs that can be changed at runtime. They then override their settings in the config file.
static BROKER_CONFIGS: [ConfigDefinition; 2] = [
    ConfigDefinition {
        name: CREATES_DEAD_LETTER_TOPICS,
        broker_name: CREATES_DEAD_LETTER_TOPICS,
        kind: ConfigType::Boolean,
        default: "false",
        valid: ValidValues::Boolean,
        doc: "Whether dead letter topics are created when needed.",
    },
    ConfigDefinition {
        name: DEAD_LETTER_PREFIX,
        broker_name: DEAD_LETTER_PREFIX,
        kind: ConfigType::String,
        default: "dlq.",
        valid: ValidValues::Any,
        doc: "Prefix of dead letter topics.",
    },
];

pub fn find_broker_config(name: &str) -> Option<&'static ConfigDefinition> {
    BROKER_CONFIGS.iter().find(|config| config.name == name)
}

type Configs = BTreeMap<String, String>;

/// The section `[share_groups]` of the config file. `min_` and `max_` bound the configs of groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ShareGroupSettings {
    /// Time without a heartbeat after which a member is removed (milliseconds). Kafka's
    /// `group.share.session.timeout.ms`.
    pub session_timeout_ms: u32,
    /// Lowest `share.session.timeout.ms` of a group. Kafka's `group.share.min.session.timeout.ms`.
    pub min_session_timeout_ms: u32,
    /// Highest `share.session.timeout.ms` of a group. Kafka's `group.share.max.session.timeout.ms`.
    pub max_session_timeout_ms: u32,
    /// Heartbeat interval of members (milliseconds). Kafka's `group.share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u32,
    /// Lowest `share.heartbeat.interval.ms` of a group. Kafka's `group.share.min.heartbeat.interval.ms`.
    pub min_heartbeat_interval_ms: u32,
    /// Highest `share.heartbeat.interval.ms` of a group. Kafka's `group.share.max.heartbeat.interval.ms`.
    pub max_heartbeat_interval_ms: u32,
    /// Time for which a member holds a record (milliseconds), from 1 s to 1 hour. Kafka's
    /// `group.share.record.lock.duration.ms`.
    pub record_lock_duration_ms: u32,
    /// Lowest `share.record.lock.duration.ms` of a group. Kafka's `group.share.min.record.lock.duration.ms`.
    pub min_record_lock_duration_ms: u32,
    /// Highest `share.record.lock.duration.ms` of a group. Kafka's `group.share.max.record.lock.duration.ms`.
    pub max_record_lock_duration_ms: u32,
    /// How often a record is delivered at most, from 2 to 10. Kafka's `group.share.delivery.count.limit`.
    pub delivery_count_limit: u32,
    /// Lowest `share.delivery.count.limit` of a group. Kafka's `group.share.min.delivery.count.limit`.
    pub min_delivery_count_limit: u32,
    /// Highest `share.delivery.count.limit` of a group. Kafka's `group.share.max.delivery.count.limit`.
    pub max_delivery_count_limit: u32,
    /// Records in flight for each group and partition, from 100 to 10,000. Kafka's
    /// `group.share.partition.max.record.locks`.
    pub partition_max_record_locks: u32,
    /// Lowest `share.partition.max.record.locks` of a group. Kafka's `group.share.min.partition.max.record.locks`.
    pub min_partition_max_record_locks: u32,
    /// Highest `share.partition.max.record.locks` of a group. Kafka's `group.share.max.partition.max.record.locks`.
    pub max_partition_max_record_locks: u32,
    /// Maximum number of members in a share group, at most 1,000. Kafka's `group.share.max.size`.
    pub max_size: usize,
    /// Maximum number of share sessions on a broker; a member has one with each leader. Kafka's
    /// `group.share.max.share.sessions`.
    pub max_sessions: usize,
    /// How the names of dead letter topics must begin; empty allows any name. Kafka's
    /// `errors.deadletterqueue.topic.name.prefix`, which overrides it if it is set for all brokers.
    pub dead_letter_topic_prefix: String,
    /// Whether a missing dead letter topic is created for its first record. Kafka's
    /// `errors.deadletterqueue.auto.create.topics.enable`, which overrides it if it is set for all brokers.
    pub auto_create_dead_letter_topics: bool,
}

impl Default for ShareGroupSettings {
    /// Apache Kafka's defaults.
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            min_session_timeout_ms: 45_000,
            max_session_timeout_ms: 60_000,
            heartbeat_interval_ms: 5_000,
            min_heartbeat_interval_ms: 5_000,
            max_heartbeat_interval_ms: 15_000,
            record_lock_duration_ms: 30_000,
            min_record_lock_duration_ms: 15_000,
            max_record_lock_duration_ms: 60_000,
            delivery_count_limit: 5,
            min_delivery_count_limit: 2,
            max_delivery_count_limit: 10,
            partition_max_record_locks: 2_000,
            min_partition_max_record_locks: 100,
            max_partition_max_record_locks: 4_000,
            max_size: 200,
            max_sessions: 2_000,
            dead_letter_topic_prefix: "dlq.".to_owned(),
            auto_create_dead_letter_topics: false,
        }
    }
}

/// A number that a group can set within the broker's bounds.
#[derive(Clone, Copy, Debug)]
pub struct BoundedConfig {
    /// The name of the group config.
    pub name: &'static str,
    pub default: u32,
    pub min: u32,
    pub max: u32,
}

impl BoundedConfig {
    fn set_by_group(self, configs: &Configs) -> Option<u32> {
        number(configs, self.name)
    }

    fn is_changed(self, old: &Configs, new: &Configs) -> bool {
        self.set_by_group(old) != self.set_by_group(new)
    }

    /// The group's value, or else the default. It is limited to the bounds, which may have changed since it was set.
    fn value(self, configs: &Configs) -> u32 {
        match self.set_by_group(configs) {
            Some(group_value) => group_value.max(self.min).min(self.max),
            None => self.default,
        }
    }
}

/// The effective configs of one share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub record_lock_duration: Duration,
    pub delivery_count_limit: i16,
    pub max_record_locks: u32,
    pub offset_reset: OffsetReset,
    pub is_read_committed: bool,
    pub allows_renewal: bool,
    pub backoff: RedeliveryBackoff,
    pub dead_letters: Option<DeadLetterConfig>,
}

/// How long a record waits after a failed delivery. By default, it does not wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RedeliveryBackoff {
    /// The delay after the first delivery.
    pub first: Duration,
    pub max: Duration,
}

impl RedeliveryBackoff {
    fn of(configs: &Configs) -> Self {
        let first_ms = number(configs, REDELIVERY_BACKOFF).unwrap_or(0);
        let max_ms = number(configs, REDELIVERY_BACKOFF_MAX).unwrap_or(LONGEST_BACKOFF_MS);
        Self { first: milliseconds(first_ms), max: milliseconds(max_ms) }
    }

    /// The delay after this many deliveries. It doubles with each.
    pub fn after(self, deliveries: i16) -> Duration {
        let doublings = u32::try_from(deliveries - 1).unwrap_or(0);
        self.first.saturating_mul(2u32.saturating_pow(doublings)).min(self.max)
    }
}

/// Where a group's failed records go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterConfig {
    pub topic: String,
    /// Whether dead letters have the key and the value of their records.
    pub copies_records: bool,
}

impl DeadLetterConfig {
    /// Reads the configs of a group. Returns `None` if they name no dead letter topic.
    pub fn of(configs: &Configs) -> Option<Self> {
        let topic = configs.get(DEAD_LETTER_TOPIC).filter(|topic| !topic.is_empty())?.clone();
        Some(Self { topic, copies_records: flag(configs, DEAD_LETTER_COPIES).unwrap_or(false) })
    }
}

fn milliseconds(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

fn number(configs: &Configs, name: &str) -> Option<u32> {
    configs.get(name)?.parse().ok()
}

fn flag(configs: &Configs, name: &str) -> Option<bool> {
    configs.get(name).map(|value| value.eq_ignore_ascii_case("true"))
}

impl ShareGroupSettings {
    /// All group configs that have bounds, each with its default and its bounds from these settings.
    pub fn bounded(&self) -> [BoundedConfig; 5] {
        [
            self.session_timeout_config(),
            self.heartbeat_interval_config(),
            self.lock_duration_config(),
            self.delivery_limit_config(),
            self.record_locks_config(),
        ]
    }

    fn session_timeout_config(&self) -> BoundedConfig {
        BoundedConfig {
            name: SESSION_TIMEOUT,
            default: self.session_timeout_ms,
            min: self.min_session_timeout_ms,
            max: self.max_session_timeout_ms,
        }
    }

    fn heartbeat_interval_config(&self) -> BoundedConfig {
        BoundedConfig {
            name: HEARTBEAT_INTERVAL,
            default: self.heartbeat_interval_ms,
            min: self.min_heartbeat_interval_ms,
            max: self.max_heartbeat_interval_ms,
        }
    }

    fn lock_duration_config(&self) -> BoundedConfig {
        BoundedConfig {
            name: RECORD_LOCK_DURATION,
            default: self.record_lock_duration_ms,
            min: self.min_record_lock_duration_ms,
            max: self.max_record_lock_duration_ms,
        }
    }

    fn delivery_limit_config(&self) -> BoundedConfig {
        BoundedConfig {
            name: DELIVERY_COUNT_LIMIT,
            default: self.delivery_count_limit,
            min: self.min_delivery_count_limit,
            max: self.max_delivery_count_limit,
        }
    }

    fn record_locks_config(&self) -> BoundedConfig {
        BoundedConfig {
            name: MAX_RECORD_LOCKS,
            default: self.partition_max_record_locks,
            min: self.min_partition_max_record_locks,
            max: self.max_partition_max_record_locks,
        }
    }

    /// The values that apply to a group: those that its configs set, and otherwise the defaults.
    pub fn of(&self, group: &str, image: &CatalogImage) -> ShareGroupConfig {
        let no_configs = Configs::new();
        let configs = image.group_configs.get(group).unwrap_or(&no_configs);
        let delivery_limit = self.delivery_limit_config().value(configs);
        let offset_reset = configs.get(OFFSET_RESET).and_then(|value| OffsetReset::parse(value));

        ShareGroupConfig {
            session_timeout: milliseconds(self.session_timeout_config().value(configs)),
            heartbeat_interval: milliseconds(self.heartbeat_interval_config().value(configs)),
            record_lock_duration: milliseconds(self.lock_duration_config().value(configs)),
            delivery_count_limit: i16::try_from(delivery_limit).unwrap_or(i16::MAX),
            max_record_locks: self.record_locks_config().value(configs),
            offset_reset: offset_reset.unwrap_or(OffsetReset::Latest),
            is_read_committed: configs.get(ISOLATION_LEVEL).is_some_and(|level| level == "read_committed"),
            allows_renewal: flag(configs, RENEWAL).unwrap_or(true),
            backoff: RedeliveryBackoff::of(configs),
            dead_letters: DeadLetterConfig::of(configs),
        }
    }

    /// How the names of dead letter topics must begin.
    pub fn dead_letter_prefix<'a>(&'a self, image: &'a CatalogImage) -> &'a str {
        image.broker_configs.get(DEAD_LETTER_PREFIX).unwrap_or(&self.dead_letter_topic_prefix)
    }

    pub fn creates_dead_letter_topics(&self, image: &CatalogImage) -> bool {
        flag(&image.broker_configs, CREATES_DEAD_LETTER_TOPICS).unwrap_or(self.auto_create_dead_letter_topics)
    }

    /// Checks a change of a group's configs. An unchanged value may be out of bounds, because [`Self::of`] clamps it anyway.
    pub fn validate_change(&self, old: &Configs, new: &Configs) -> Result<(), String> {
        for config in self.bounded() {
            let BoundedConfig { name, min, max, .. } = config;
            let Some(new_value) = config.set_by_group(new) else { continue };
            if config.is_changed(old, new) && !(min..=max).contains(&new_value) {
                return Err(format!("{name} must be in the range {min} to {max} inclusive."));
            }
        }

        let session_timeout = self.session_timeout_config();
        let heartbeat_interval = self.heartbeat_interval_config();
        let is_either_changed = session_timeout.is_changed(old, new) || heartbeat_interval.is_changed(old, new);
        if is_either_changed && session_timeout.value(new) <= heartbeat_interval.value(new) {
            return Err(format!("{SESSION_TIMEOUT} must be greater than {HEARTBEAT_INTERVAL}"));
        }

        let RedeliveryBackoff { first, max } = RedeliveryBackoff::of(new);
        if max < first {
            let first = first.as_millis();
            let max = max.as_millis();
            return Err(format!("{REDELIVERY_BACKOFF_MAX} ({max}) must be at least {REDELIVERY_BACKOFF} ({first})"));
        }
        Ok(())
    }
}
