//! Computes the configs of a copy from the mirror's spec, and from the topic's configs at the source. To *follow* a config means
//! to copy its later changes too.

use std::collections::BTreeMap;

use lockgate_catalog::topic_config::{
    self, ConfigDefinition, TOPIC_CONFIGS, TopicDefaults, acknowledge, list_items, normalize,
};
use lockgate_extensions::MirrorSpec;
use lockgate_services::schemas::{CLEANUP_POLICY, COMPACT, SCHEMAS_TOPIC};

use super::limits::MAX_CONFIG_VALUE_BYTES;
use crate::source::{SourceConfig, printable};

pub(super) type Configs = BTreeMap<String, String>;
pub(super) type SourceConfigs = BTreeMap<String, SourceConfig>;

/// These configs are not copied, because they describe the brokers of the source.
const NOT_COPIED: [&str; 3] =
    [acknowledge::NAME, "follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];
/// These configs are set on the topic even if they are defaults on both sides, so that a change of this
/// cluster's defaults deletes nothing.
const ALWAYS_SET: [&str; 3] = [CLEANUP_POLICY, "retention.bytes", "retention.ms"];
/// Applications depend on these configs, so a default of the source is copied if it differs from this cluster's.
const SET_IF_DIFFERENT: [&str; 8] = [
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
];
/// A mistake in one of these configs deletes records. Changes that keep fewer are followed only with `follow_retention`.
///
/// `delete.retention.ms` is not among them. The checks for missed tombstones take the copy's value as the source's, so a longer
/// one here would hide that the source has removed tombstones.
const RETENTION: [&str; 5] =
    [CLEANUP_POLICY, "max.compaction.lag.ms", "min.compaction.lag.ms", "retention.bytes", "retention.ms"];

enum ConfigAction {
    Set(String),
    UseDefault,
    Keep,
    KeepAndWarn(String),
    SetAndWarn { value: String, warning: String },
}

#[derive(Debug, PartialEq)]
pub(super) struct FollowedConfigs {
    pub(super) configs: Configs,
    pub(super) warnings: Vec<String>,
}

pub(super) struct ConfigRules<'a> {
    pub(super) spec: &'a MirrorSpec,
    pub(super) defaults: TopicDefaults<'a>,
}

impl ConfigRules<'_> {
    /// The configs that the local topic `name` should have. `current_configs` is `None` for a new topic.
    pub(super) fn follow(
        &self,
        name: &str,
        current_configs: Option<&Configs>,
        source: &SourceConfigs,
    ) -> FollowedConfigs {
        let mut configs = current_configs.cloned().unwrap_or_default();
        let mut warnings = Vec::new();
        let overrides = overrides(self.spec, name);

        for config in TOPIC_CONFIGS.iter().filter(|config| !NOT_COPIED.contains(&config.name)) {
            if overrides.contains_key(config.name) {
                continue;
            }

            match self.action(name, config, current_configs, source) {
                ConfigAction::Set(value) => {
                    configs.insert(config.name.to_owned(), value);
                }
                ConfigAction::UseDefault => {
                    configs.remove(config.name);
                }
                ConfigAction::Keep => {}
                ConfigAction::KeepAndWarn(warning) => warnings.push(warning),
                ConfigAction::SetAndWarn { value, warning } => {
                    configs.insert(config.name.to_owned(), value);
                    warnings.push(warning);
                }
            }
        }

        configs.extend(overrides);
        FollowedConfigs { configs, warnings }
    }

    fn action(
        &self,
        name: &str,
        config: &ConfigDefinition,
        current_configs: Option<&Configs>,
        source: &SourceConfigs,
    ) -> ConfigAction {
        let default = self.defaults.value_of(config);
        let affects_retention = RETENTION.contains(&config.name);
        let Some(source_config) = source.get(config.name) else {
            // The source does not report the value. A retention config then stays, because this cluster's default could delete
            // records that the source keeps.
            return if affects_retention { ConfigAction::Keep } else { ConfigAction::UseDefault };
        };

        let new_value = match value_to_set(config, source_config, default) {
            Ok(value) => value,
            Err(reason) => {
                let warning = format!("topic '{name}': config {} is not copied: {reason}", config.name);
                return ConfigAction::KeepAndWarn(warning);
            }
        };

        if let Some(configs) = current_configs
            && affects_retention
            && !self.spec.follow_retention
        {
            let here = configs.get(config.name).map_or(default, String::as_str);
            let there = new_value.as_deref().unwrap_or(default);
            if let Some(action) = guard_retention(name, config.name, here, there) {
                return action;
            }
        }

        match new_value {
            Some(value) => ConfigAction::Set(value),
            None => ConfigAction::UseDefault,
        }
    }
}

/// Makes sure that an existing topic never keeps less than before. Returns `None` if the source's value is to be followed.
fn guard_retention(topic: &str, config: &str, here: &str, there: &str) -> Option<ConfigAction> {
    // An adopted topic may have `here` only as a default of this cluster, which can be lowered.
    let is_always_set = ALWAYS_SET.contains(&config);
    if here == there {
        return if is_always_set { None } else { Some(ConfigAction::Keep) };
    }

    let safe_value = keeping_more(config, here, there);
    if safe_value == there {
        return None;
    }

    let warning = format!(
        "topic '{topic}': {config} is '{safe_value}' here and '{there}' at the source; to change it, alter the mirror \
         with --follow-retention or --config, in Terraform follow_retention or topic_configs"
    );
    if safe_value == here && !is_always_set {
        Some(ConfigAction::KeepAndWarn(warning))
    } else {
        Some(ConfigAction::SetAndWarn { value: safe_value, warning })
    }
}

/// The value of a config in [`RETENTION`] that keeps every record which either of the two values keeps.
fn keeping_more(config: &str, here: &str, there: &str) -> String {
    if config == CLEANUP_POLICY {
        // `delete` and `compact` each remove records that the other keeps. A change between them leaves no cleanup at all.
        let shared_policies: Vec<_> =
            list_items(there).filter(|policy| list_items(here).any(|local| local == *policy)).collect();
        return shared_policies.join(",");
    }

    // A negative number means that there is no limit.
    let limit = |value: &str| value.parse::<u64>().unwrap_or(u64::MAX);
    if limit(there) >= limit(here) { there.to_owned() } else { here.to_owned() }
}

/// The value to set on the local topic. `None` if this cluster's default will do. The error says why the source's value is invalid.
fn value_to_set(
    config: &ConfigDefinition,
    source_config: &SourceConfig,
    default: &str,
) -> Result<Option<String>, String> {
    let value = &source_config.value;
    let is_needed = source_config.is_set_on_topic
        || ALWAYS_SET.contains(&config.name)
        || (SET_IF_DIFFERENT.contains(&config.name) && value != default);
    if !is_needed {
        return Ok(None);
    }

    if value.len() > MAX_CONFIG_VALUE_BYTES {
        return Err(format!("its value is longer than {MAX_CONFIG_VALUE_BYTES} bytes"));
    }
    topic_config::validate(config.name, value).map_err(|error| printable(&error))?;
    Ok(Some(normalize(config.kind, value)))
}

/// The configs of the local topic `name` that do not depend on the source.
pub(super) fn overrides(spec: &MirrorSpec, name: &str) -> Configs {
    // The schema registry's topic is always compacted, so that retention deletes no schemas.
    if name == SCHEMAS_TOPIC {
        return [(CLEANUP_POLICY.to_owned(), COMPACT.to_owned())].into();
    }

    let mut configs = Configs::new();
    for (key, value) in &spec.topic_configs {
        if let Some(definition) = topic_config::find(key) {
            configs.insert(key.clone(), normalize(definition.kind, value));
        }
    }
    configs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(pairs: &[(&str, &str)]) -> Configs {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn source(own: &[(&str, &str)], defaults: &[(&str, &str)]) -> SourceConfigs {
        let entries = |pairs, is_set_on_topic| {
            configs(pairs).into_iter().map(move |(name, value)| (name, SourceConfig { value, is_set_on_topic }))
        };
        entries(own, true).chain(entries(defaults, false)).collect()
    }

    fn follow(spec: &MirrorSpec, name: &str, current: Option<&Configs>, source: &SourceConfigs) -> FollowedConfigs {
        let none = Configs::new();
        ConfigRules { spec, defaults: TopicDefaults { file: &none, dynamic: &none } }.follow(name, current, source)
    }

    #[test]
    fn new_topic_gets_own_configs_and_the_defaults_that_matter() {
        let source = source(
            &[("segment.ms", "5"), ("segment.bytes", "100"), ("acknowledge", "journal"), ("vendor.option", "1")],
            &[
                ("cleanup.policy", "delete"),
                ("retention.ms", "-1"),
                ("max.message.bytes", "9000000"),
                ("message.timestamp.type", "CreateTime"),
                ("flush.ms", "1"),
            ],
        );
        let FollowedConfigs { configs: found, warnings } = follow(&MirrorSpec::default(), "t", None, &source);
        let expected = [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("max.message.bytes", "9000000"),
            ("segment.ms", "5"),
        ];
        assert_eq!(found, configs(&expected));
        assert!(matches!(&warnings[..], [only] if only.contains("segment.bytes is not copied")), "{warnings:?}");
    }

    #[test]
    fn changes_that_keep_more_are_always_followed() {
        for (config, here, there, expected) in [
            ("retention.ms", "5", "60", "60"),
            ("retention.ms", "60", "-1", "-1"),
            ("retention.ms", "60", "5", "60"),
            ("retention.bytes", "900", "1000", "1000"),
            ("retention.bytes", "-1", "1000", "-1"),
            ("min.compaction.lag.ms", "5", "60", "60"),
            ("max.compaction.lag.ms", "5", "60", "60"),
            ("cleanup.policy", "compact,delete", "compact", "compact"),
            ("cleanup.policy", "compact,delete", "delete", "delete"),
            ("cleanup.policy", "compact", "compact,delete", "compact"),
            ("cleanup.policy", "delete", "compact", ""),
            ("cleanup.policy", "compact", "delete", ""),
        ] {
            let current = configs(&[(config, here)]);
            let FollowedConfigs { configs: found, warnings } =
                follow(&MirrorSpec::default(), "t", Some(&current), &source(&[(config, there)], &[]));
            assert_eq!(found, configs(&[(config, expected)]), "from {here} to {there}");
            assert_eq!(warnings.is_empty(), expected == there, "{warnings:?}");
        }
    }

    #[test]
    fn adopted_topic_stops_depending_on_the_default_retention() {
        let default_ms = topic_config::find("retention.ms").expect("a config").default;
        let without_own_configs = Configs::new();

        for source_ms in [default_ms, "1"] {
            let source = source(&[("retention.ms", source_ms)], &[]);
            let followed = follow(&MirrorSpec::default(), "t", Some(&without_own_configs), &source);
            assert_eq!(followed.configs, configs(&[("retention.ms", default_ms)]), "{source_ms} at the source");
        }
    }

    #[test]
    fn shorter_lifetime_of_tombstones_is_always_followed() {
        let current = configs(&[("delete.retention.ms", "60")]);
        let source = source(&[("delete.retention.ms", "5")], &[]);

        let followed = follow(&MirrorSpec::default(), "t", Some(&current), &source);

        assert_eq!(followed.configs, configs(&[("delete.retention.ms", "5")]));
    }

    #[test]
    fn changes_that_keep_less_are_followed_only_by_choice() {
        let current = configs(&[("cleanup.policy", "compact"), ("retention.ms", "-1"), ("segment.ms", "5")]);
        let source = source(&[("cleanup.policy", "compact,delete"), ("retention.ms", "1"), ("flush.ms", "7")], &[]);
        let FollowedConfigs { configs: kept, warnings } = follow(&MirrorSpec::default(), "t", Some(&current), &source);
        assert_eq!(kept, configs(&[("cleanup.policy", "compact"), ("retention.ms", "-1"), ("flush.ms", "7")]));
        assert!(warnings[1].contains("retention.ms is '-1' here and '1' at the source"), "{warnings:?}");

        let spec = MirrorSpec { follow_retention: true, ..MirrorSpec::default() };
        let followed = configs(&[("cleanup.policy", "compact,delete"), ("retention.ms", "1"), ("flush.ms", "7")]);
        assert_eq!(
            follow(&spec, "t", Some(&current), &source),
            FollowedConfigs { configs: followed, warnings: Vec::new() }
        );
        let FollowedConfigs { configs: unknown, .. } = follow(&spec, "t", Some(&current), &SourceConfigs::new());
        assert_eq!(unknown, configs(&[("cleanup.policy", "compact"), ("retention.ms", "-1")]));
    }

    #[test]
    fn spec_replaces_the_source_but_schemas_are_always_compacted() {
        let spec = MirrorSpec { topic_configs: configs(&[("retention.ms", " 9 ")]), ..MirrorSpec::default() };
        let source = source(&[("cleanup.policy", "delete"), ("retention.ms", "1")], &[]);
        let expected = configs(&[("cleanup.policy", "delete"), ("retention.ms", "9")]);
        assert_eq!(follow(&spec, "t", None, &source), FollowedConfigs { configs: expected, warnings: Vec::new() });
        assert_eq!(follow(&spec, "_schemas", None, &source).configs["cleanup.policy"], "compact");
    }
}
