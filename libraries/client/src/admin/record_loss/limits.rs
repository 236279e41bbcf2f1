//! The *limits* of a topic: the configs that bound the life of its records, such as `retention.ms`.
//!
//! A topic's config takes the first value that is set, in this order: on the topic, on its broker, for all brokers (the
//! *default* in names here), in the broker's file, and Kafka's built-in one. For example, a topic keeps records for 30
//! days, and the broker's file says 7 days. A reset on the topic then lowers the limit to 7 days, and the older records
//! are lost.

use std::collections::BTreeMap;

use crate::admin::configs::{Alteration, ConfigChange, ConfigEntry, ConfigSource, ConfigSynonym};

/// A topic config, and the default that is built into Kafka.
#[derive(Clone, Copy)]
pub(crate) struct TopicConfig {
    pub(crate) name: &'static str,
    pub(crate) kafka_default: &'static str,
}

pub(super) const CLEANUP_POLICY: TopicConfig = TopicConfig { name: "cleanup.policy", kafka_default: "delete" };
pub(super) const RETENTION_MS: TopicConfig = TopicConfig { name: "retention.ms", kafka_default: "604800000" };
pub(super) const RETENTION_BYTES: TopicConfig = TopicConfig { name: "retention.bytes", kafka_default: "-1" };

/// The configs by which records are deleted. The matching broker configs have the prefix `log.`.
pub(crate) const CLEANUP_CONFIGS: [TopicConfig; 3] = [CLEANUP_POLICY, RETENTION_MS, RETENTION_BYTES];
/// The configs for how long compaction keeps replaced records and tombstones. The matching broker configs have the prefix
/// `log.cleaner.`.
pub(super) const COMPACTION_CONFIGS: [TopicConfig; 2] = [
    TopicConfig { name: "min.compaction.lag.ms", kafka_default: "0" },
    TopicConfig { name: "delete.retention.ms", kafka_default: "86400000" },
];

/// A topic's limits, by the names of their configs. Unlimited ones, and those that its cleanup policy ignores, are left out.
pub(super) type Limits = BTreeMap<&'static str, i64>;

/// Converts the name of a broker config to that of the matching topic config: `log.retention.ms` to `retention.ms`.
/// The name of a topic config stays as it is.
pub fn topic_key(key: &str) -> &str {
    key.trim_start_matches("log.").trim_start_matches("cleaner.")
}

/// Whether a config of a topic or of the brokers decides how long records live.
pub fn is_cleanup_config(key: &str) -> bool {
    CLEANUP_CONFIGS.iter().chain(&COMPACTION_CONFIGS).any(|config| config.name == topic_key(key))
}

/// Explains why a loss of records cannot be confirmed with this key, if it cannot.
pub fn confirmation_key_problem(key: &str) -> Option<String> {
    let names: Vec<_> = CLEANUP_CONFIGS.iter().chain(&COMPACTION_CONFIGS).map(|config| config.name).collect();
    if names.contains(&key) {
        return None;
    }
    Some(format!("confirm_record_loss has the unknown key {key:?}. Its keys are: {}.", names.join(", ")))
}

/// The limits that a topic has after changes of its own configs and of those of all brokers. `entries` are its configs now.
pub(super) fn limits_after(
    entries: &[ConfigEntry],
    topic_changes: &[(String, ConfigChange)],
    default_changes: &[(String, ConfigChange)],
) -> Limits {
    let new_value_of = |config: TopicConfig| {
        let entry = entries.iter().find(|entry| entry.name == config.name)?;
        let topic_change = find_change(topic_changes, |key| key == config.name);
        let default_change = find_change(default_changes, |key| topic_key(key) == config.name);
        let value = value_after(entry, topic_change, default_change);
        Some(value.unwrap_or_else(|| config.kafka_default.to_owned()))
    };
    let policies = new_value_of(CLEANUP_POLICY).unwrap_or_default();

    let mut limits = Limits::new();
    for policy in policies.split(',') {
        let configs = match policy.trim() {
            "delete" => [RETENTION_MS, RETENTION_BYTES],
            "compact" => COMPACTION_CONFIGS,
            _ => continue,
        };
        for config in configs {
            // A negative number means that there is no limit.
            if let Some(text) = new_value_of(config)
                && let Ok(limit) = text.trim().parse::<i64>()
                && limit >= 0
            {
                limits.insert(config.name, limit);
            }
        }
    }
    limits
}

fn find_change(changes: &[(String, ConfigChange)], matches_key: impl Fn(&str) -> bool) -> Option<&ConfigChange> {
    let (_key, change) = changes.iter().find(|(key, _)| matches_key(key))?;
    Some(change)
}

/// The value of a topic's config after these changes. `None` stands for Kafka's default.
fn value_after(
    entry: &ConfigEntry,
    topic_change: Option<&ConfigChange>,
    default_change: Option<&ConfigChange>,
) -> Option<String> {
    if let Some(ConfigChange::Set(value)) = topic_change {
        return Some(value.clone());
    }

    let has_own_value = entry.source == ConfigSource::Topic;
    let loses_own_value = has_own_value && matches!(topic_change, Some(ConfigChange::Delete));
    let follows_changed_default = !has_own_value && default_change.is_some();
    if loses_own_value || follows_changed_default {
        inherited_value(entry, default_change)
    } else {
        entry.value.clone()
    }
}

/// The value that a topic without one of its own inherits from the brokers. `None` stands for Kafka's default.
fn inherited_value(entry: &ConfigEntry, default_change: Option<&ConfigChange>) -> Option<String> {
    // Find the synonym with the highest precedence. Skip the topic's own value, and a default that is being changed.
    let synonym = entry.synonyms.iter().find(|synonym| match synonym.source {
        ConfigSource::Topic => false,
        ConfigSource::AllBrokers => default_change.is_none(),
        _ => true,
    });

    // A new default for all brokers applies, unless the broker has a value of its own.
    let broker_has_own_value = synonym.is_some_and(|synonym| synonym.source == ConfigSource::Broker);
    if let Some(ConfigChange::Set(value)) = default_change
        && !broker_has_own_value
    {
        return Some(value.clone());
    }

    value_in_topic_unit(synonym?)
}

impl ConfigEntry {
    /// The value that a topic has after a reset of this config, by its synonyms. `None` stands for Kafka's default.
    pub fn value_after_reset(&self) -> Option<String> {
        let default_change = None;
        inherited_value(self, default_change)
    }
}

impl Alteration {
    /// Whether a topic keeps fewer records than it would without this alteration's change of `key`. `entries` are the
    /// topic's configs now, with their synonyms.
    pub fn keeps_fewer_records_by(&self, key: &str, entries: &[ConfigEntry]) -> bool {
        let mut other_changes = self.changes.clone();
        other_changes.retain(|(other_key, _)| other_key != key);
        !lowered(&limits_after(entries, &other_changes, &[]), limits_after(entries, &self.changes, &[])).is_empty()
    }
}

/// A synonym's value in the unit of the topic's config. Brokers may have their retention in hours or minutes.
fn value_in_topic_unit(synonym: &ConfigSynonym) -> Option<String> {
    let value = synonym.value.as_deref()?;
    let unit_ms = match synonym.name.as_str() {
        "log.retention.hours" => 3_600_000,
        "log.retention.minutes" => 60_000,
        _ => return Some(value.to_owned()),
    };
    Some(value.parse::<i64>().ok()?.saturating_mul(unit_ms).to_string())
}

/// Keeps the `new` limits that are lower than in `old`, or that `old` does not have.
pub(super) fn lowered(old: &Limits, mut new: Limits) -> Limits {
    new.retain(|name, new_limit| old.get(name).is_none_or(|old_limit| *new_limit < *old_limit));
    new
}

/// Whether these are the limits of a compacted topic: only such a topic has the limits of compaction.
pub(super) fn compacts(limits: &Limits) -> bool {
    COMPACTION_CONFIGS.iter().any(|config| limits.contains_key(config.name))
}
