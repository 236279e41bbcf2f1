//! The attribute `config` of topics, groups and the cluster: its changes, and its values in the cluster.

use std::collections::BTreeMap;

use lockgate_client::admin::{ConfigChange, ConfigEntry, ConfigSource};
use lockgate_tfplugin::Field;

/// Values by Kafka's keys.
pub(crate) type ConfigField = Field<BTreeMap<String, Field<String>>>;

/// The changes from one `config` to another. Keys in neither stay as they are, and unknown values are left out.
pub(super) fn config_changes(prior: &ConfigField, planned: &ConfigField) -> Vec<(String, ConfigChange)> {
    let before = prior.entries();
    let after = planned.entries();

    let mut changes = Vec::new();
    for (key, value) in &after {
        if before.get(key) != Some(value) {
            changes.push((key.clone(), ConfigChange::Set(value.clone())));
        }
    }
    for key in before.keys() {
        // `after` also lacks the keys whose values are unknown, but the plan does not remove those.
        if !after.contains_key(key) && !has_unknown_value(planned, key) {
            changes.push((key.clone(), ConfigChange::Delete));
        }
    }
    changes
}

fn has_unknown_value(config: &ConfigField, key: &str) -> bool {
    match config {
        Field::Null => false,
        Field::Unknown => true,
        Field::Known(entries) => entries.get(key).is_some_and(Field::is_unknown),
    }
}

/// The configs that are set on the topic itself; null when there are none.
pub(crate) fn topic_configs(entries: &[ConfigEntry]) -> ConfigField {
    configs_from(entries, ConfigSource::Topic)
}

/// The writable configs that have this source; null when there are none.
pub(super) fn configs_from(entries: &[ConfigEntry], source: ConfigSource) -> ConfigField {
    let mut configs: BTreeMap<String, Field<String>> = BTreeMap::new();
    for entry in entries {
        if entry.source == source
            && !entry.read_only
            && let Some(value) = &entry.value
        {
            configs.insert(entry.name.clone(), Field::Known(value.clone()));
        }
    }
    if configs.is_empty() { Field::Null } else { Field::Known(configs) }
}

/// Updates the keys of a `config` with the cluster's values, and adds no other keys. `own_source` is the source that the
/// brokers report for values which the resource has set, as opposed to inherited ones.
pub(super) fn refreshed_config(config: ConfigField, entries: &[ConfigEntry], own_source: ConfigSource) -> ConfigField {
    let Field::Known(config) = config else { return config };
    let mut new_config = BTreeMap::new();
    for (key, value) in config {
        let entry = entries.iter().find(|entry| entry.name == key);
        if let Some(new_value) = refreshed_value(value, entry, own_source) {
            new_config.insert(key, new_value);
        }
    }
    Field::Known(new_config)
}

/// Updates the `value` that the state has for a key from the cluster's `entry`. `None` if the key is no longer set.
fn refreshed_value(
    value: Field<String>,
    entry: Option<&ConfigEntry>,
    own_source: ConfigSource,
) -> Option<Field<String>> {
    // A key with the value null counts as left out, so it has no value to update.
    if value.is_null() {
        return Some(value);
    }

    let entry = entry?;
    let Some(cluster_value) = &entry.value else {
        // Brokers do not return sensitive values, so such a value is assumed to be unchanged.
        return if entry.sensitive { Some(value) } else { None };
    };

    if value.as_str().is_some_and(|text| entry.has_value(text)) {
        // An equal value is not a change, even when it is inherited.
        Some(value)
    } else if entry.source == own_source {
        // The value was changed outside Terraform.
        Some(cluster_value.as_str().into())
    } else {
        // The key was reset outside Terraform. Without it in the state, the next plan sets it again.
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(entries: &[(&str, &str)]) -> ConfigField {
        Field::Known(entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect())
    }

    fn entry(name: &str, value: Option<&str>, source: ConfigSource) -> ConfigEntry {
        ConfigEntry {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            source,
            read_only: false,
            sensitive: value.is_none(),
            synonyms: Vec::new(),
            documentation: None,
            type_code: 0,
        }
    }

    #[test]
    fn config_changes_set_what_differs_and_reset_missing_keys() {
        let prior = config(&[("same", "1"), ("other", "1"), ("gone", "1")]);
        let planned = config(&[("same", "1"), ("other", "2"), ("new", "1")]);
        let set = |key: &str, value: &str| (key.to_owned(), ConfigChange::Set(value.to_owned()));
        let expected = vec![set("new", "1"), set("other", "2"), ("gone".to_owned(), ConfigChange::Delete)];
        assert_eq!(config_changes(&prior, &planned), expected);
        assert_eq!(config_changes(&prior, &Field::Null).len(), 3);
        let null_value = Field::Known([("off".to_owned(), Field::Null)].into());
        assert!(config_changes(&Field::Null, &null_value).is_empty());
    }

    #[test]
    fn a_refreshed_config_has_the_present_values_of_its_keys() {
        let known = config(&[
            ("kept", "1"),
            ("spaced", " a, b"),
            ("changed", "1"),
            ("reset", "1"),
            ("inherited", "5"),
            ("secret", "s"),
        ]);
        let entries = [
            entry("kept", Some("1"), ConfigSource::Topic),
            entry("spaced", Some("a,b"), ConfigSource::Topic),
            entry("changed", Some("2"), ConfigSource::Topic),
            entry("reset", Some("9"), ConfigSource::Default),
            entry("inherited", Some("5"), ConfigSource::Default),
            entry("secret", None, ConfigSource::Topic),
            entry("external", Some("7"), ConfigSource::Topic),
        ];
        let expected =
            config(&[("kept", "1"), ("spaced", " a, b"), ("changed", "2"), ("inherited", "5"), ("secret", "s")]);
        assert_eq!(refreshed_config(known, &entries, ConfigSource::Topic), expected);
        assert!(refreshed_config(Field::Null, &entries, ConfigSource::Topic).is_null());
    }

    #[test]
    fn a_refreshed_config_keeps_an_equal_value_in_another_notation() {
        const DOUBLE: i8 = 6;
        let ratio =
            ConfigEntry { type_code: DOUBLE, ..entry("min.cleanable.dirty.ratio", Some("0.5"), ConfigSource::Topic) };
        let known = config(&[("min.cleanable.dirty.ratio", "0.50")]);
        assert_eq!(refreshed_config(known.clone(), &[ratio], ConfigSource::Topic), known);
    }

    #[test]
    fn topic_configs_are_those_set_on_the_topic() {
        let entries =
            [entry("own", Some("1"), ConfigSource::Topic), entry("inherited", Some("5"), ConfigSource::Default)];
        assert_eq!(topic_configs(&entries), config(&[("own", "1")]));
        assert!(topic_configs(&entries[1..]).is_null(), "without any the attribute is null");
    }
}
