//! The configs of a topic that were set outside Terraform.
//!
//! The resource owns all configs: a refresh puts each key into the state, so that a plan shows its removal. A key is *external*
//! until an apply sets or removes it. Somebody may have set it to keep records safe, so a plan stops if its removal would undo that.

use std::collections::BTreeSet;

use lockgate_client::admin::{Alteration, ConfigChange, ConfigEntry, ConfigSource};
use lockgate_common::hcl::quoted;
use lockgate_tfplugin::{AttributePath, Diagnostic, Field, PrivateState};

use crate::resources::config_field::{ConfigField, refreshed_config, topic_configs};

/// Holds the external keys as a JSON list.
const EXTERNAL_CONFIGS_KEY: &str = "external_configs";
/// Is set while `config` would be null without the external keys.
const CONFIG_WAS_NULL_KEY: &str = "config_was_null";

fn external_keys(private: &PrivateState) -> BTreeSet<String> {
    private.get(EXTERNAL_CONFIGS_KEY).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

fn store_external_keys(private: &mut PrivateState, keys: &BTreeSet<String>) {
    if keys.is_empty() {
        private.remove(EXTERNAL_CONFIGS_KEY);
    } else {
        private.set(EXTERNAL_CONFIGS_KEY, serde_json::json!(keys).to_string());
    }
}

/// Updates `config` with the cluster's values, and adds the other keys that are set on the topic. Hidden keys, whose values the
/// brokers do not tell, and read-only ones are left out.
pub(super) fn with_external_configs(
    config: ConfigField,
    entries: &[ConfigEntry],
    private: &mut PrivateState,
) -> ConfigField {
    let was_null = config.is_null() || private.get(CONFIG_WAS_NULL_KEY).is_some();
    let mut values = refreshed_config(config, entries, ConfigSource::Topic).known().cloned().unwrap_or_default();

    let mut external = external_keys(private);
    let set_on_topic = topic_configs(entries).entries();
    // An external key that was reset leaves the state, even if its value equals the default.
    values.retain(|key, _| !external.contains(key) || set_on_topic.contains_key(key));
    external.retain(|key| values.contains_key(key));
    for (key, value) in set_on_topic {
        if values.get(&key).is_none_or(Field::is_null) {
            external.insert(key.clone());
            values.insert(key, value.into());
        }
    }
    store_external_keys(private, &external);

    // An empty map would differ from a configuration without the attribute.
    if was_null && values.is_empty() {
        private.remove(CONFIG_WAS_NULL_KEY);
        return Field::Null;
    }
    if was_null {
        private.set(CONFIG_WAS_NULL_KEY, "true");
    }
    Field::Known(values)
}

/// Notes that an apply has made these changes, so that their keys are no longer external.
pub(super) fn set_applied(private: &mut PrivateState, changes: &[(String, ConfigChange)]) {
    let mut external = external_keys(private);
    for (key, _) in changes {
        external.remove(key);
    }
    store_external_keys(private, &external);

    if !changes.is_empty() {
        private.remove(CONFIG_WAS_NULL_KEY);
    }
}

/// The external keys that the alteration removes.
pub(super) fn removed_external_keys(alteration: &Alteration, private: &PrivateState) -> BTreeSet<String> {
    let mut keys = external_keys(private);
    keys.retain(|key| alteration.changes.contains(&(key.clone(), ConfigChange::Delete)));
    keys
}

/// The error if the removal of one of `removed_keys` makes the topic keep fewer records, or lowers its durability. `entries`
/// are the topic's configs with their synonyms.
pub(super) fn unsafe_removal_error(
    alteration: &Alteration,
    removed_keys: &BTreeSet<String>,
    entries: &[ConfigEntry],
) -> Option<Diagnostic> {
    let mut effects = Vec::new();
    let mut lines = Vec::new();
    for entry in entries.iter().filter(|entry| removed_keys.contains(&entry.name)) {
        let key = &entry.name;
        let Some(value) = &entry.value else { continue };
        let default = entry.value_after_reset();
        let effect = if alteration.keeps_fewer_records_by(key, entries) {
            "keep fewer records"
        } else if lowers_durability(key, value, default.as_deref()) {
            "lower the durability"
        } else {
            continue;
        };

        let new_value = default.map(|default| format!(", {default},")).unwrap_or_default();
        effects.push(format!("{key}={value} was set outside Terraform, and the default{new_value} would {effect}."));
        lines.push(format!("  {} = {}", quoted(key), quoted(value)));
    }
    if lines.is_empty() {
        return None;
    }

    let detail = format!(
        "{} Add this to config:\n\n{}\n\nTo give a value up, write the new one there and apply; after that you can remove the \
         line. To leave a key to others, name it in ignore_changes.",
        effects.join(" "),
        lines.join("\n")
    );
    let summary = format!("The plan would remove a config that protects the records of {}", alteration.resource);
    Some(Diagnostic::error(summary, detail).at(AttributePath::root("config")))
}

/// Whether acknowledged records are easier to lose with the `default` than with `value`. `None` stands for Kafka's default.
fn lowers_durability(key: &str, value: &str, default: Option<&str>) -> bool {
    let number = |text: &str| text.trim().parse::<i64>().ok();
    let is_true = |text: &str| text.trim().eq_ignore_ascii_case("true");
    match key {
        // `journal` and `auto` both depend on the brokers' disks.
        "acknowledge" => value == "bucket" && default.is_some_and(|default| default != "bucket"),
        "unclean.leader.election.enable" => !is_true(value) && default.is_some_and(is_true),
        "min.insync.replicas" => number(value).is_some_and(|replicas| replicas > default.and_then(number).unwrap_or(1)),
        "flush.messages" | "flush.ms" => {
            number(value).is_some_and(|interval| interval < default.and_then(number).unwrap_or(i64::MAX))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::{ConfigResource, ConfigSynonym};

    use super::*;

    /// A config that is set on the topic, unless it equals its default.
    fn entry(name: &str, value: &str, default: &str) -> ConfigEntry {
        let synonym =
            ConfigSynonym { name: name.to_owned(), value: Some(default.to_owned()), source: ConfigSource::Default };
        ConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source: if value == default { ConfigSource::Default } else { ConfigSource::Topic },
            read_only: false,
            sensitive: false,
            synonyms: vec![synonym],
            documentation: None,
            type_code: 0,
        }
    }

    #[test]
    fn removal_stops_only_if_it_keeps_fewer_records_or_lowers_durability() {
        const REFUSED: bool = true;
        const ALLOWED: bool = false;

        for (key, value, default, stops) in [
            ("retention.ms", "-1", "1000", REFUSED),
            ("retention.ms", "2000", "1000", REFUSED),
            ("retention.ms", "60", "1000", ALLOWED),
            ("retention.bytes", "5", "-1", ALLOWED),
            ("cleanup.policy", "compact", "delete", REFUSED),
            ("cleanup.policy", "compact,delete", "delete", ALLOWED),
            ("acknowledge", "bucket", "auto", REFUSED),
            ("acknowledge", "journal", "auto", ALLOWED),
            ("acknowledge", "journal", "bucket", ALLOWED),
            ("min.insync.replicas", "3", "2", REFUSED),
            ("min.insync.replicas", "1", "2", ALLOWED),
            ("unclean.leader.election.enable", "false", "true", REFUSED),
            ("unclean.leader.election.enable", "true", "false", ALLOWED),
            ("flush.messages", "1", "1000", REFUSED),
            ("max.message.bytes", "5", "1", ALLOWED),
        ] {
            let mut entries = vec![entry("cleanup.policy", "delete", "delete"), entry("retention.ms", "1000", "1000")];
            entries.retain(|entry| entry.name != key);
            entries.push(entry(key, value, default));
            let changes = vec![(key.to_owned(), ConfigChange::Delete)];
            let alteration = Alteration { resource: ConfigResource::Topic("t".to_owned()), changes };

            let error = unsafe_removal_error(&alteration, &BTreeSet::from([key.to_owned()]), &entries);
            assert_eq!(error.is_some(), stops, "{key}={value} with the default {default}");
        }
    }

    #[test]
    fn hidden_and_read_only_keys_stay_out_of_the_state() {
        let hidden = ConfigEntry { value: None, sensitive: true, ..entry("secret", "s", "") };
        let read_only = ConfigEntry { read_only: true, ..entry("fixed", "1", "") };
        let mut private = PrivateState::default();
        assert!(with_external_configs(Field::Null, &[hidden, read_only], &mut private).is_null());
        assert_eq!(private, PrivateState::default());
    }

    #[test]
    fn config_is_null_again_when_the_external_key_is_removed_outside() {
        let mut private = PrivateState::default();
        let config = with_external_configs(Field::Null, &[entry("segment.ms", "5", "9")], &mut private);
        assert_eq!(config.entries()["segment.ms"], "5");
        assert!(with_external_configs(config, &[entry("segment.ms", "9", "9")], &mut private).is_null());
        assert_eq!(private, PrivateState::default());
    }
}
