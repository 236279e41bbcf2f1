//! The configs that can be set for a group, under Kafka's names, and the checks that involve several of them.
//!
//! They apply to three kinds of groups: consumer groups with the protocol of KIP-848, in which the broker sets the members'
//! timeouts, [share groups](super::share_config), and [streams groups](super::streams_config).

mod assignor;
mod table;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

pub use self::assignor::Assignor;
pub use self::table::GROUP_CONFIGS;
use super::CatalogImage;
use super::share_config::{self, ShareGroupSettings};
use super::streams_config::{self, StreamsConfig};
use super::topic_config::ConfigDefinition;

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

    /// Checks that the session timeout is within `allowed_ms`.
    fn validate_session_bounds(self, config_prefix: &str, allowed_ms: &RangeInclusive<u64>) -> Result<(), String> {
        let session_ms = self.session_timeout.as_millis() as u64;
        if !allowed_ms.contains(&session_ms) {
            let name = format!("{config_prefix}.session.timeout.ms");
            return Err(format!(
                "{name} must be from {} to {}, but it is {session_ms}",
                allowed_ms.start(),
                allowed_ms.end()
            ));
        }
        Ok(())
    }

    /// Checks that the session timeout is longer than the heartbeat interval.
    fn validate(self, config_prefix: &str) -> Result<(), String> {
        if self.heartbeat_interval >= self.session_timeout {
            let name = format!("{config_prefix}.session.timeout.ms");
            let session = self.session_timeout.as_millis() as u64;
            let interval = self.heartbeat_interval.as_millis();
            return Err(format!(
                "{name} ({session}) must be greater than {config_prefix}.heartbeat.interval.ms ({interval})"
            ));
        }
        Ok(())
    }
}

/// Checks configs of a group that depend on each other.
pub fn validate_together(
    configs: &BTreeMap<String, String>,
    defaults: GroupTimes,
    image: &CatalogImage,
    allowed_session_timeouts_ms: RangeInclusive<u64>,
) -> Result<(), String> {
    let consumer_times = defaults.with(configs);
    // The bounds apply only to a timeout that the group sets itself.
    if configs.contains_key(SESSION_TIMEOUT) {
        consumer_times.validate_session_bounds("consumer", &allowed_session_timeouts_ms)?;
    }
    consumer_times.validate("consumer")?;

    let streams_times = StreamsConfig::new(Some(configs), &image.broker_configs).times;
    if configs.contains_key(streams_config::SESSION_TIMEOUT) {
        streams_times.validate_session_bounds("streams", &allowed_session_timeouts_ms)?;
    }
    streams_times.validate("streams")
}

/// Checks new broker configs as the defaults of streams groups. Each group is checked too, because it may set only one of
/// session timeout and heartbeat interval, and take the other from the defaults.
pub fn validate_streams_defaults(
    new_broker_configs: &BTreeMap<String, String>,
    image: &CatalogImage,
    allowed_session_timeouts_ms: RangeInclusive<u64>,
) -> Result<(), String> {
    let new_defaults = StreamsConfig::defaults(new_broker_configs).times;
    let old_defaults = StreamsConfig::defaults(&image.broker_configs).times;
    if new_defaults == old_defaults {
        return Ok(());
    }

    if new_broker_configs.contains_key("group.streams.session.timeout.ms") {
        new_defaults.validate_session_bounds("group.streams", &allowed_session_timeouts_ms)?;
    }
    new_defaults.validate("group.streams")?;

    for (group, configs) in image.group_configs.iter() {
        let times = StreamsConfig::new(Some(configs), new_broker_configs).times;
        times.validate("streams").map_err(|why| format!("in group '{group}', {why}"))?;
    }
    Ok(())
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
