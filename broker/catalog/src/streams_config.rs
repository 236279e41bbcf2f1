//! The configs that apply to a streams group (KIP-1071): its own, otherwise the cluster-wide `group.streams.*`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::CatalogImage;
use super::group_config::{self, GROUP_CONFIGS, GroupTimes};
use super::topic_config::ConfigDefinition;

pub(crate) const RECOVERY_LAG: &str = "streams.acceptable.recovery.lag";
pub(crate) const ASSIGNOR_OFFLOAD: &str = "streams.assignor.offload.enable";
pub(crate) const HEARTBEAT_INTERVAL: &str = "streams.heartbeat.interval.ms";
pub(crate) const INITIAL_REBALANCE_DELAY: &str = "streams.initial.rebalance.delay.ms";
pub(crate) const STANDBY_REPLICAS: &str = "streams.num.standby.replicas";
pub(crate) const RACK_TAGS: &str = "streams.rack.aware.assignment.tags";
pub(crate) const SESSION_TIMEOUT: &str = "streams.session.timeout.ms";
pub(crate) const TASK_OFFSET_INTERVAL: &str = "streams.task.offset.interval.ms";
pub(crate) const WARMUP_REPLICAS: &str = "streams.num.warmup.replicas";

/// Kafka Streams has the same limit.
const MAX_RACK_TAGS: usize = 5;

/// The configs of streams groups. Each has a dynamic broker config as its default.
pub fn definitions() -> impl Iterator<Item = &'static ConfigDefinition> {
    GROUP_CONFIGS.iter().filter(|config| config.name.starts_with("streams."))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamsConfig<'a> {
    pub times: GroupTimes,
    pub initial_rebalance_delay: Duration,
    pub task_offset_interval: Duration,
    pub standby_replicas: usize,
    pub acceptable_recovery_lag: i64,
    /// The client tags that count for the placement of standby tasks, separated by commas.
    pub rack_tags: &'a str,
}

/// The configs in which the values for a streams group are looked up.
struct ConfigSources<'a> {
    group_configs: Option<&'a BTreeMap<String, String>>,
    broker_configs: &'a BTreeMap<String, String>,
}

impl<'a> ConfigSources<'a> {
    /// The value of a config as text. It is empty for a name that is not in [`GROUP_CONFIGS`].
    fn text(&self, name: &str) -> &'a str {
        let Some(config) = group_config::find(name) else { return "" };
        let group_value = self.group_configs.and_then(|configs| configs.get(name));
        match group_value.or_else(|| self.broker_configs.get(config.broker_name)) {
            Some(value) => value.trim(),
            None => config.default,
        }
    }

    fn duration(&self, name: &str) -> Duration {
        Duration::from_millis(self.text(name).parse().unwrap_or_default())
    }
}

impl<'a> StreamsConfig<'a> {
    pub fn of(group: &str, image: &'a CatalogImage) -> Self {
        Self::new(image.group_configs.get(group), &image.broker_configs)
    }

    /// The values for a group that has no configs of its own.
    pub(crate) fn defaults(broker_configs: &'a BTreeMap<String, String>) -> Self {
        Self::new(None, broker_configs)
    }

    /// Takes each value from the group's configs, or else from the broker configs, or else from the built-in default.
    pub(crate) fn new(
        group_configs: Option<&'a BTreeMap<String, String>>,
        broker_configs: &'a BTreeMap<String, String>,
    ) -> Self {
        let sources = ConfigSources { group_configs, broker_configs };
        Self {
            times: GroupTimes {
                session_timeout: sources.duration(SESSION_TIMEOUT),
                heartbeat_interval: sources.duration(HEARTBEAT_INTERVAL),
            },
            initial_rebalance_delay: sources.duration(INITIAL_REBALANCE_DELAY),
            task_offset_interval: sources.duration(TASK_OFFSET_INTERVAL),
            standby_replicas: sources.text(STANDBY_REPLICAS).parse().unwrap_or_default(),
            acceptable_recovery_lag: sources.text(RECOVERY_LAG).parse().unwrap_or_default(),
            rack_tags: sources.text(RACK_TAGS),
        }
    }

    pub fn rack_tags(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.rack_tags.split(',').map(str::trim).filter(|tag| !tag.is_empty()).take(MAX_RACK_TAGS)
    }
}
