//! Describes a change of a namespace line by line for the audit log, because a whole namespace may not fit into one entry.

use std::collections::BTreeSet;

use lockgate_catalog::namespaces::StoredNamespace;
use serde_json::{Value, json};

use super::{Changed, status};

/// Returns one line for each owner, limit or rule, such as `added owners="User:alice"`.
pub(super) fn differences(Changed { before, after }: &Changed) -> Vec<String> {
    let before = settings_of(before.as_ref());
    let after = settings_of(after.as_ref());

    let removed = before.difference(&after).map(|setting| format!("removed {setting}"));
    let added = after.difference(&before).map(|setting| format!("added {setting}"));
    removed.chain(added).collect()
}

fn settings_of(namespace: Option<&StoredNamespace>) -> BTreeSet<String> {
    match namespace {
        Some(namespace) => settings(&[], &json!(status(namespace).namespace)),
        None => BTreeSet::new(),
    }
}

/// Flattens JSON to lines such as `limits.partitions=10`. `path` has the names of the fields that lead to `value`.
fn settings(path: &[&str], value: &Value) -> BTreeSet<String> {
    match value {
        Value::Object(fields) => {
            let mut lines = BTreeSet::new();
            for (name, field) in fields {
                let mut field_path = path.to_vec();
                field_path.push(name);
                lines.extend(settings(&field_path, field));
            }
            lines
        }
        Value::Array(items) => items.iter().flat_map(|item| settings(path, item)).collect(),
        Value::Null | Value::Bool(false) => BTreeSet::new(),
        Value::Bool(true) | Value::Number(_) | Value::String(_) => {
            BTreeSet::from([format!("{}={value}", path.join("."))])
        }
    }
}
