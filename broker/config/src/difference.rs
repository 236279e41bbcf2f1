//! Compares configs: two of one broker, or those of all brokers in a cluster.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_catalog::broker_settings::{CHECKSUM_PREFIX, Retention};
use lockgate_catalog::topic_config;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::Config;

/// Settings and sections that describe one broker or its machine. All others should be the same in a cluster.
const PER_BROKER_SETTINGS: [&str; 25] = [
    "data",
    "journal_folder",
    "node_id",
    "revision",
    "machine",
    "certificate_names",
    "durability",
    "reserve_bytes",
    "worker_threads",
    "scrub_bytes_per_second",
    "cluster.url",
    "cluster.create",
    "cluster.node_id",
    "cluster.zone",
    "cluster.auto_scaling_group",
    "cluster.cache_bytes",
    "cluster.buffer_bytes",
    "cluster.journal_bytes",
    "cluster.replay_bytes",
    "kerberos.keytab",
    "log.format",
    "log.level",
    "http",
    "console",
    "limits",
];
/// Suffixes of the settings for addresses and file paths, which differ between brokers in any section.
const PER_BROKER_ENDINGS: [&str; 3] = [".bind", ".advertised", "_file"];
/// Text in these sections may contain a secret, also as part of a URL.
const CONFIDENTIAL_SECTIONS: [&str; 3] = ["mirror_credentials", "oauthbearer", "issuers"];

/// Names of the settings that differ (`limits.connections`). A list is one setting.
pub fn changed_settings(one: &Config, other: &Config) -> Vec<String> {
    differing_names(&flatten_config(one), &flatten_config(other))
}

/// The settings that brokers compare with each other: the cluster-wide ones that do not have their defaults, and all retention
/// times. Lists and confidential text are replaced by checksums.
pub fn cluster_wide_settings(config: &Config) -> BTreeMap<String, String> {
    let mut config = config.clone();
    // A topic default that repeats the built-in value has no effect, so it is treated as not set.
    config
        .topic_defaults
        .retain(|name, value| topic_config::find(name).is_none_or(|definition| definition.default != value));

    let values = flatten_with_lists(&config);
    let default_values = flatten_with_lists(&Config::default());
    let mut names = differing_names(&values, &default_values);
    names.extend(Retention::ALL.map(|retention| retention.setting().to_owned()));

    let mut settings = BTreeMap::new();
    for name in names {
        if !is_per_broker(&name) {
            let text = reported_text(&name, values.get(&name));
            settings.insert(name, text);
        }
    }
    settings
}

fn is_per_broker(name: &str) -> bool {
    is_listed(name, &PER_BROKER_SETTINGS) || PER_BROKER_ENDINGS.iter().any(|ending| name.ends_with(ending))
}

/// Whether the list has this setting, or its top-level section.
fn is_listed(name: &str, list: &[&str]) -> bool {
    let section = name.split('.').next().unwrap_or(name);
    list.contains(&name) || list.contains(&section)
}

/// A setting's value as other brokers get to see it.
fn reported_text(name: &str, value: Option<&Value>) -> String {
    match value {
        None => "(not set)".to_owned(),
        Some(value @ (Value::Bool(_) | Value::Number(_))) => value.to_string(),
        Some(Value::String(text)) if !is_listed(name, &CONFIDENTIAL_SECTIONS) => text.clone(),
        Some(list_or_secret) => {
            let digest = Sha256::digest(list_or_secret.to_string());
            let first_8_bytes = digest.first_chunk().expect("a digest has 32 bytes");
            format!("{CHECKSUM_PREFIX}{:016x}", u64::from_be_bytes(*first_8_bytes))
        }
    }
}

/// All settings that have a value, by full name. A list is one setting.
fn flatten_config(config: &Config) -> BTreeMap<String, Value> {
    let mut settings = BTreeMap::new();
    flatten("", serde_json::to_value(config).unwrap_or_default(), &mut settings);
    settings
}

/// Like [`flatten_config`], but splits listeners and issuers into their settings: `listeners.NAME.bind`, `issuers.0.prefix`.
fn flatten_with_lists(config: &Config) -> BTreeMap<String, Value> {
    let mut settings = flatten_config(config);

    for list in ["listeners", "issuers"] {
        let Some(Value::Array(sections)) = settings.remove(list) else { continue };
        for (index, section) in sections.into_iter().enumerate() {
            let label = match section["name"].as_str() {
                Some(name) => name.to_owned(),
                None => index.to_string(),
            };
            flatten(&format!("{list}.{label}"), section, &mut settings);
        }
    }
    settings
}

/// Adds `value` to `settings` under `name`. The keys of a section are added as `name.key`. The top level has an empty name.
fn flatten(name: &str, value: Value, settings: &mut BTreeMap<String, Value>) {
    match value {
        Value::Null => {}
        Value::Object(section) => {
            for (key, value) in section {
                let full_name = if name.is_empty() { key } else { format!("{name}.{key}") };
                flatten(&full_name, value, settings);
            }
        }
        value => {
            settings.insert(name.to_owned(), value);
        }
    }
}

fn differing_names(one: &BTreeMap<String, Value>, other: &BTreeMap<String, Value>) -> Vec<String> {
    let names: BTreeSet<_> = one.keys().chain(other.keys()).collect();
    names.into_iter().filter(|name| one.get(*name) != other.get(*name)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_settings_returns_full_names() {
        let one = Config::default();
        assert!(changed_settings(&one, &one).is_empty());
        let mut other = one.clone();
        other.node_id += 1;
        other.limits.connections += 1;
        other.listeners.clear();
        other.topic_defaults.insert("retention.ms".into(), "1".into());
        let mut names = changed_settings(&one, &other);
        names.sort();
        assert_eq!(names, ["limits.connections", "listeners", "node_id", "topic_defaults.retention.ms"]);
    }

    #[test]
    fn settings_of_one_machine_and_written_out_defaults_are_no_difference() {
        let mut config = Config { node_id: 7, revision: Some("new".into()), ..Config::default() };
        config.cluster.zone = "b".into();
        config.cluster.advertised = Some("b:9094".into());
        config.listeners[0].bind.set_port(1);
        config.listeners[0].certificate_file = Some("b.pem".into());
        config.limits.connections += 1;
        config.topic_defaults.insert("retention.ms".into(), "604800000".into());
        let settings = cluster_wide_settings(&config);
        assert_eq!(settings, cluster_wide_settings(&Config::default()));
        assert_eq!(settings.len(), Retention::ALL.len());
        assert!(settings.values().all(|value| value.parse::<u64>().is_ok()), "{settings:?}");
    }

    #[test]
    fn cluster_wide_settings_have_no_confidential_text() {
        let mut config = Config { hold_features: true, ..Config::default() };
        config.topic_defaults.insert("retention.ms".into(), "-1".into());
        config.listeners[0].protocol = crate::SecurityProtocol::Ssl;
        config.oauthbearer.jwks = Some("https://host/keys?token=hunter2".into());
        config.super_users.push("User:hunter2".into());
        let settings = cluster_wide_settings(&config);
        assert_eq!(settings["hold_features"], "true");
        assert_eq!(settings["topic_defaults.retention.ms"], "-1");
        assert_eq!(settings["listeners.clients.protocol"], "SSL");
        assert!(settings.contains_key("oauthbearer.jwks") && settings.contains_key("super_users"));
        assert!(!format!("{settings:?}").contains("hunter2"));
    }
}
