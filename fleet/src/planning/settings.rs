//! Compares two configs, setting by setting.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};

use crate::files;
use crate::plan::Change;

pub(super) fn setting_changes(wanted_config: &Table, current_config: &Table) -> Vec<Change> {
    let wanted_settings = settings_by_dotted_name(wanted_config);
    let current_settings = settings_by_dotted_name(current_config);
    let names: BTreeSet<_> = wanted_settings.keys().chain(current_settings.keys()).collect();

    let mut changes = Vec::new();
    for name in names {
        let from = current_settings.get(name).copied();
        let to = wanted_settings.get(name).copied();
        if from != to {
            changes.push(Change::Setting {
                name: name.clone(),
                from: from.map(files::value_text),
                to: to.map(files::value_text),
            });
        }
    }
    changes
}

/// Flattens a config to dotted names. Lists of sections are flattened too, by index: `listeners.0.bind`.
pub(crate) fn settings_by_dotted_name(config: &Table) -> BTreeMap<String, &Value> {
    let mut settings = BTreeMap::new();
    for (name, value) in files::flatten(config) {
        let Some(sections) = list_of_sections(value) else {
            settings.insert(name, value);
            continue;
        };
        for (index, section) in sections.into_iter().enumerate() {
            for (key, value) in files::flatten(section) {
                settings.insert(format!("{name}.{index}.{key}"), value);
            }
        }
    }
    settings
}

/// The items of a list that has only sections, and at least one.
fn list_of_sections(value: &Value) -> Option<Vec<&Table>> {
    let items = value.as_array()?;
    if items.is_empty() {
        return None;
    }
    items.iter().map(Value::as_table).collect()
}
