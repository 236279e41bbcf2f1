//! The configs that can be set for a group, under Kafka's names, and the checks that involve several of them.
//!
//! They apply to three kinds of groups: consumer groups with the protocol of KIP-848, in which the broker sets the members'
//! timeouts, [share groups](super::share_config), and [streams groups](super::streams_config).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::CatalogImage;
use super::share_config::{self, ShareGroupSettings};
use super::streams_config::{self, StreamsConfig};
use super::topic_config::{ConfigDefinition, ConfigType, ValidValues};

const MAX_LAG: &str = "alert.max.lag.ms";
const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
const ASSIGNOR_OFFLOAD: &str = "share.assignor.offload.enable";
/// The configs that DescribeConfigs lists only if a group sets them, because Kafka hides them or does not have them.
pub const DESCRIBED_IF_SET: [&str; 8] = [
    MAX_LAG,
    ASSIGNOR_OFFLOAD,
    share_config::REDELIVERY_BACKOFF,
    share_config::REDELIVERY_BACKOFF_MAX,
    streams_config::ASSIGNOR_OFFLOAD,
    streams_config::RECOVERY_LAG,
    streams_config::TASK_OFFSET_INTERVAL,
    streams_config::WARMUP_REPLICAS,
];

/// The largest value of a config of type `Int`.
const INT: i64 = i32::MAX as i64;

/// Every group config, sorted by name. `broker_name` is the broker config with the default, or empty if there is none.
pub static GROUP_CONFIGS: &[ConfigDefinition] = &[
    ConfigDefinition {
        name: MAX_LAG,
        broker_name: "",
        kind: ConfigType::Long,
        default: "0",
        valid: ValidValues::Number(0, i64::MAX),
        doc: "Age of the oldest unread record above which an alert fires, also without members (ms); 0 for none.",
    },
    ConfigDefinition {
        name: HEARTBEAT_INTERVAL,
        broker_name: "group.consumer.heartbeat.interval.ms",
        kind: ConfigType::Int,
        default: "5000",
        valid: ValidValues::Number(1, INT),
        doc: "Interval between heartbeats of members (ms); must be less than `consumer.session.timeout.ms`.",
    },
    ConfigDefinition {
        name: SESSION_TIMEOUT,
        broker_name: "group.consumer.session.timeout.ms",
        kind: ConfigType::Int,
        default: "45000",
        valid: ValidValues::Number(1, INT),
        doc: "Time without a heartbeat after which a member is removed from the group (ms).",
    },
    ConfigDefinition {
        name: share_config::DEAD_LETTER_COPIES,
        broker_name: "",
        kind: ConfigType::Boolean,
        default: "false",
        valid: ValidValues::Boolean,
        doc: "Whether dead letters have the key and value of their record. Needs Read on the topics that the group reads.",
    },
    ConfigDefinition {
        name: share_config::DEAD_LETTER_TOPIC,
        broker_name: "",
        kind: ConfigType::String,
        default: "",
        valid: ValidValues::Any,
        doc: "Topic for records that are rejected or have no deliveries left; empty for none. Needs Write on that topic.",
    },
    ConfigDefinition {
        name: "share.assignment.interval.ms",
        broker_name: "group.share.assignment.interval.ms",
        kind: ConfigType::Int,
        default: "1000",
        valid: ValidValues::Number(0, 15_000),
        doc: "No effect; partitions are assigned as soon as the group changes.",
    },
    ConfigDefinition {
        name: ASSIGNOR_OFFLOAD,
        broker_name: "group.share.assignor.offload.enable",
        kind: ConfigType::Boolean,
        default: "true",
        valid: ValidValues::Boolean,
        doc: "No effect; the coordinator assigns partitions itself.",
    },
    ConfigDefinition {
        name: share_config::OFFSET_RESET,
        broker_name: "",
        kind: ConfigType::String,
        default: "latest",
        valid: ValidValues::OffsetReset,
        doc: "Where a share group starts in a new partition: `earliest`, `latest` or `by_duration:PnDTnHnMn.nS`.",
    },
    ConfigDefinition {
        name: share_config::DELIVERY_COUNT_LIMIT,
        broker_name: "group.share.delivery.count.limit",
        kind: ConfigType::Int,
        default: "5",
        valid: ValidValues::Number(2, INT),
        doc: "How often a record is delivered at most.",
    },
    ConfigDefinition {
        name: share_config::HEARTBEAT_INTERVAL,
        broker_name: "group.share.heartbeat.interval.ms",
        kind: ConfigType::Int,
        default: "5000",
        valid: ValidValues::Number(1, INT),
        doc: "Interval between heartbeats of the members of a share group (ms).",
    },
    ConfigDefinition {
        name: share_config::ISOLATION_LEVEL,
        broker_name: "",
        kind: ConfigType::String,
        default: "read_uncommitted",
        valid: ValidValues::OneOf(&["read_committed", "read_uncommitted"]),
        doc: "With `read_committed`, a share group skips aborted records and waits for open transactions.",
    },
    ConfigDefinition {
        name: share_config::MAX_RECORD_LOCKS,
        broker_name: "group.share.partition.max.record.locks",
        kind: ConfigType::Int,
        default: "2000",
        valid: ValidValues::Number(100, INT),
        doc: "Records of a partition that may be in flight, counted from the start offset.",
    },
    ConfigDefinition {
        name: share_config::RECORD_LOCK_DURATION,
        broker_name: "group.share.record.lock.duration.ms",
        kind: ConfigType::Int,
        default: "30000",
        valid: ValidValues::Number(1_000, INT),
        doc: "Time for which a member holds a record before it is delivered again (ms).",
    },
    ConfigDefinition {
        name: share_config::REDELIVERY_BACKOFF_MAX,
        broker_name: "",
        kind: ConfigType::Int,
        default: "3600000",
        valid: ValidValues::Number(0, share_config::LONGEST_BACKOFF_MS as i64),
        doc: "Longest delay of a redelivery (ms).",
    },
    ConfigDefinition {
        name: share_config::REDELIVERY_BACKOFF,
        broker_name: "",
        kind: ConfigType::Int,
        default: "0",
        valid: ValidValues::Number(0, share_config::LONGEST_BACKOFF_MS as i64),
        doc: "Delay of a record's second delivery (ms), which doubles with each further one; 0 for none.",
    },
    ConfigDefinition {
        name: share_config::RENEWAL,
        broker_name: "",
        kind: ConfigType::Boolean,
        default: "true",
        valid: ValidValues::Boolean,
        doc: "Whether members may renew the locks of their records.",
    },
    ConfigDefinition {
        name: share_config::SESSION_TIMEOUT,
        broker_name: "group.share.session.timeout.ms",
        kind: ConfigType::Int,
        default: "45000",
        valid: ValidValues::Number(1, INT),
        doc: "Time without a heartbeat after which a member is removed from a share group (ms).",
    },
    ConfigDefinition {
        name: streams_config::RECOVERY_LAG,
        broker_name: "group.streams.acceptable.recovery.lag",
        kind: ConfigType::Long,
        default: "10000",
        valid: ValidValues::Number(0, i64::MAX),
        doc: "Sent to the members of a streams group. No effect on assignments, which have no warm-up tasks.",
    },
    ConfigDefinition {
        name: "streams.assignment.interval.ms",
        broker_name: "group.streams.assignment.interval.ms",
        kind: ConfigType::Int,
        default: "1000",
        valid: ValidValues::Number(0, 15_000),
        doc: "No effect; tasks are assigned as soon as the group changes.",
    },
    ConfigDefinition {
        name: "streams.assignor.name",
        broker_name: "group.streams.assignors",
        kind: ConfigType::String,
        default: "sticky",
        valid: ValidValues::OneOf(&["sticky"]),
        doc: "The assignor of a streams group.",
    },
    ConfigDefinition {
        name: streams_config::ASSIGNOR_OFFLOAD,
        broker_name: "group.streams.assignor.offload.enable",
        kind: ConfigType::Boolean,
        default: "true",
        valid: ValidValues::Boolean,
        doc: "No effect; the coordinator assigns tasks itself.",
    },
    ConfigDefinition {
        name: streams_config::HEARTBEAT_INTERVAL,
        broker_name: "group.streams.heartbeat.interval.ms",
        kind: ConfigType::Int,
        default: "5000",
        valid: ValidValues::Number(1, INT),
        doc: "Interval between heartbeats of the members of a streams group (ms); must be less than `streams.session.timeout.ms`.",
    },
    ConfigDefinition {
        name: streams_config::INITIAL_REBALANCE_DELAY,
        broker_name: "group.streams.initial.rebalance.delay.ms",
        kind: ConfigType::Int,
        default: "3000",
        valid: ValidValues::Number(0, INT),
        doc: "Time for which an empty streams group waits for more members before it assigns tasks (ms).",
    },
    ConfigDefinition {
        name: streams_config::STANDBY_REPLICAS,
        broker_name: "group.streams.num.standby.replicas",
        kind: ConfigType::Int,
        default: "0",
        valid: ValidValues::Number(0, 2),
        doc: "Standby tasks of each stateful task.",
    },
    ConfigDefinition {
        name: streams_config::WARMUP_REPLICAS,
        broker_name: "group.streams.num.warmup.replicas",
        kind: ConfigType::Int,
        default: "2",
        valid: ValidValues::Number(0, 20),
        doc: "No effect; there are no warm-up tasks.",
    },
    ConfigDefinition {
        name: streams_config::RACK_TAGS,
        broker_name: "group.streams.rack.aware.assignment.tags",
        kind: ConfigType::List,
        default: "",
        valid: ValidValues::Any,
        doc: "Client tags, such as `zone`, in which the instances with the copies of a task differ if they can.",
    },
    ConfigDefinition {
        name: streams_config::SESSION_TIMEOUT,
        broker_name: "group.streams.session.timeout.ms",
        kind: ConfigType::Int,
        default: "45000",
        valid: ValidValues::Number(1, INT),
        doc: "Time without a heartbeat after which a member is removed from a streams group (ms).",
    },
    ConfigDefinition {
        name: streams_config::TASK_OFFSET_INTERVAL,
        broker_name: "group.streams.task.offset.interval.ms",
        kind: ConfigType::Int,
        default: "60000",
        valid: ValidValues::Number(15_000, INT),
        doc: "Interval in which the members of a streams group report the offsets of their tasks (ms).",
    },
];

pub fn find(name: &str) -> Option<&'static ConfigDefinition> {
    GROUP_CONFIGS.iter().find(|config| config.name == name)
}

/// The lag above which an alert fires for the group. Returns `None` if the group has not set one, or has set it to 0.
pub fn max_lag(group: &str, image: &CatalogImage) -> Option<Duration> {
    let value = image.group_configs.get(group)?.get(MAX_LAG)?;
    match value.trim().parse().ok()? {
        0 => None,
        milliseconds => Some(Duration::from_millis(milliseconds)),
    }
}

/// Converts the config file's group settings to group configs. It omits values that equal the defaults of [`GROUP_CONFIGS`].
pub fn from_file(consumer_times: GroupTimes, share_settings: &ShareGroupSettings) -> BTreeMap<String, String> {
    let consumer_values = [
        (HEARTBEAT_INTERVAL, consumer_times.heartbeat_interval.as_millis()),
        (SESSION_TIMEOUT, consumer_times.session_timeout.as_millis()),
    ];
    let share_values = share_settings.bounded().map(|config| (config.name, u128::from(config.default)));

    consumer_values
        .into_iter()
        .chain(share_values)
        .map(|(name, value)| (name.to_owned(), value.to_string()))
        .filter(|(name, value)| find(name).is_some_and(|config| config.default != value))
        .collect()
}

/// Timeout and heartbeat interval for the members of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTimes {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
}

impl GroupTimes {
    /// The times that apply to a consumer group: those that its configs set, and otherwise the defaults in `self`.
    pub fn of(self, group: &str, image: &CatalogImage) -> Self {
        match image.group_configs.get(group) {
            Some(configs) => self.with(configs),
            None => self,
        }
    }

    fn with(self, configs: &BTreeMap<String, String>) -> Self {
        let configured_time =
            |name: &str| configs.get(name).and_then(|value| value.trim().parse().ok()).map(Duration::from_millis);
        Self {
            session_timeout: configured_time(SESSION_TIMEOUT).unwrap_or(self.session_timeout),
            heartbeat_interval: configured_time(HEARTBEAT_INTERVAL).unwrap_or(self.heartbeat_interval),
        }
    }

    /// Checks that the session timeout is within `allowed_ms`. `prefix`, such as `consumer`, starts the config's name in the error.
    fn validate_session_bounds(self, prefix: &str, allowed_ms: &RangeInclusive<u64>) -> Result<(), String> {
        let session_ms = self.session_timeout.as_millis() as u64;
        if !allowed_ms.contains(&session_ms) {
            let name = format!("{prefix}.session.timeout.ms");
            return Err(format!(
                "{name} must be from {} to {}, but it is {session_ms}",
                allowed_ms.start(),
                allowed_ms.end()
            ));
        }
        Ok(())
    }

    /// Checks that the session timeout is longer than the heartbeat interval. `prefix` starts the configs' names in the error.
    fn validate(self, prefix: &str) -> Result<(), String> {
        if self.heartbeat_interval >= self.session_timeout {
            let name = format!("{prefix}.session.timeout.ms");
            let session = self.session_timeout.as_millis() as u64;
            let interval = self.heartbeat_interval.as_millis();
            return Err(format!("{name} ({session}) must be greater than {prefix}.heartbeat.interval.ms ({interval})"));
        }
        Ok(())
    }
}

/// Checks configs of a group that depend on each other. `session_timeouts` are the allowed ones (milliseconds).
pub fn validate_together(
    configs: &BTreeMap<String, String>,
    defaults: GroupTimes,
    image: &CatalogImage,
    session_timeouts: RangeInclusive<u64>,
) -> Result<(), String> {
    let consumer_times = defaults.with(configs);
    // The bounds apply only to a timeout that the group sets itself.
    if configs.contains_key(SESSION_TIMEOUT) {
        consumer_times.validate_session_bounds("consumer", &session_timeouts)?;
    }
    consumer_times.validate("consumer")?;

    let streams_times = StreamsConfig::new(Some(configs), &image.broker_configs).times;
    if configs.contains_key(streams_config::SESSION_TIMEOUT) {
        streams_times.validate_session_bounds("streams", &session_timeouts)?;
    }
    streams_times.validate("streams")
}

/// Checks new broker configs as the defaults of streams groups. Each group is checked too, because it may set only one of
/// session timeout and heartbeat interval, and take the other from the defaults.
pub fn validate_streams_defaults(
    new_broker_configs: &BTreeMap<String, String>,
    image: &CatalogImage,
    session_timeouts: RangeInclusive<u64>,
) -> Result<(), String> {
    let new_defaults = StreamsConfig::defaults(new_broker_configs).times;
    let old_defaults = StreamsConfig::defaults(&image.broker_configs).times;
    if new_defaults == old_defaults {
        return Ok(());
    }

    if new_broker_configs.contains_key("group.streams.session.timeout.ms") {
        new_defaults.validate_session_bounds("group.streams", &session_timeouts)?;
    }
    new_defaults.validate("group.streams")?;

    for (group, configs) in image.group_configs.iter() {
        let times = StreamsConfig::new(Some(configs), new_broker_configs).times;
        times.validate("streams").map_err(|why| format!("in group '{group}', {why}"))?;
    }
    Ok(())
}

/// A server-side assignor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balances the number of partitions, and moves as few as possible.
    Uniform,
    /// Assigns a range of each topic, so that topics with equal partition counts are co-partitioned.
    Range,
}

impl Assignor {
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Accepts names and, as `group.consumer.assignors` does, Kafka's Java classes.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some(Self::Uniform),
            "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CatalogRecord;

    fn configs(session: &str, interval: &str) -> BTreeMap<String, String> {
        let set = [(SESSION_TIMEOUT, session), (HEARTBEAT_INTERVAL, interval)];
        let set = set.into_iter().filter(|(_, value)| !value.is_empty());
        set.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn validate_together_refuses_conflicting_times() {
        let defaults =
            GroupTimes { session_timeout: Duration::from_secs(45), heartbeat_interval: Duration::from_secs(5) };
        let validate = |configs| validate_together(&configs, defaults, &CatalogImage::default(), 6_000..=1_800_000);
        for good in [("6000", ""), ("", "44999"), ("1800000", "1799999"), ("50000", "15000")] {
            assert_eq!(validate(configs(good.0, good.1)), Ok(()), "{good:?}");
        }
        for (bad, message) in [
            (("5999", "1000"), "from 6000 to 1800000, but it is 5999"),
            (("1800001", ""), "from 6000 to 1800000"),
            (("", "45000"), "must be greater than"),
            (("10000", "10000"), "must be greater than"),
        ] {
            let error = validate(configs(bad.0, bad.1)).expect_err("they conflict");
            assert!(error.contains(message), "{bad:?}: {error}");
        }
    }

    #[test]
    fn group_configs_replace_default_times() {
        let mut image = CatalogImage::default();
        let record = |value: Option<&str>| CatalogRecord::GroupConfig {
            group: "payments".to_owned(),
            name: SESSION_TIMEOUT.to_owned(),
            value: value.map(str::to_owned),
        };
        let seconds = Duration::from_secs;
        let times = GroupTimes { session_timeout: seconds(45), heartbeat_interval: seconds(5) };
        image.apply(&record(Some("60000")));
        assert_eq!(times.of("payments", &image).session_timeout, seconds(60));
        assert_eq!(times.of("payments", &image).heartbeat_interval, seconds(5));
        assert_eq!(times.of("orders", &image), times);
        let mut again = CatalogImage::default();
        for record in &image.snapshot() {
            again.apply(record);
        }
        assert_eq!(again.group_configs, image.group_configs);
        image.apply(&record(None));
        assert!(image.group_configs.is_empty());
    }

    #[test]
    fn from_file_returns_only_changed_values() {
        let defaults =
            GroupTimes { session_timeout: Duration::from_secs(45), heartbeat_interval: Duration::from_secs(5) };
        assert!(from_file(defaults, &Default::default()).is_empty());
        let settings = GroupTimes { session_timeout: Duration::from_secs(30), ..defaults };
        assert_eq!(from_file(settings, &Default::default()), configs("30000", ""));
        let share = ShareGroupSettings { delivery_count_limit: 3, ..Default::default() };
        let changed = Vec::from_iter(from_file(defaults, &share));
        assert_eq!(changed, [("share.delivery.count.limit".to_owned(), "3".to_owned())]);
    }
}
