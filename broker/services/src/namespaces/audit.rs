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
    let root_path = "";
    match namespace {
        Some(namespace) => settings(root_path, &json!(status(namespace).namespace)),
        None => BTreeSet::new(),
    }
}

/// Flattens JSON to lines such as `limits.partitions=10`. `path` has a dot before each name, and the first dot is dropped.
fn settings(path: &str, value: &Value) -> BTreeSet<String> {
    match value {
        Value::Object(fields) => fields.iter().flat_map(|(name, it)| settings(&format!("{path}.{name}"), it)).collect(),
        Value::Array(items) => items.iter().flat_map(|item| settings(path, item)).collect(),
        Value::Null | Value::Bool(false) => BTreeSet::new(),
        _ => [format!("{}={value}", &path[1..])].into(),
    }
}
