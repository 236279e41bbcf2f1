//! Compares two configs.

use serde_json::Value;

use super::Config;

/// Names of the settings that differ (`limits.connections`). A list is one setting.
pub fn changed_settings(one: &Config, other: &Config) -> Vec<String> {
    let mut names = Vec::new();
    if let (Ok(one), Ok(other)) = (serde_json::to_value(one), serde_json::to_value(other)) {
        compare("", &one, &other, &mut names);
    }
    names
}

fn compare(name: &str, one: &Value, other: &Value, names: &mut Vec<String>) {
    let (Value::Object(one), Value::Object(other)) = (one, other) else {
        if one != other {
            names.push(name.to_owned());
        }
        return;
    };
    let added = other.keys().filter(|key| !one.contains_key(*key));
    for key in one.keys().chain(added) {
        let inner = if name.is_empty() { key.clone() } else { format!("{name}.{key}") };
        compare(&inner, one.get(key).unwrap_or(&Value::Null), other.get(key).unwrap_or(&Value::Null), names);
    }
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
}
