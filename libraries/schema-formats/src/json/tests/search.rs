//! Searches for a document that a writer's schema accepts and a reader's refuses, among those made of the schemas' own words.

use std::collections::BTreeSet;

use jsonschema::Validator;
use rand::prelude::*;
use serde_json::{Value, json};

/// A walk starts again from an empty document after this number of changes.
const WALK_LENGTH: usize = 25;

/// The parts of documents that the schemas can tell apart.
struct Words {
    names: Vec<String>,
    pattern_names: Vec<String>,
    values: Vec<Value>,
}

impl Words {
    fn of(schemas: &[Value]) -> Self {
        let mut names = BTreeSet::new();
        let mut pieces = BTreeSet::from(["", "c"]);
        let mut values = json!([null, true, 0, 1, 2, 0.5, 1.5, "", "a", [], {}]).as_array().expect("a list").clone();
        let mut pending: Vec<_> = schemas.iter().collect();
        while let Some(value) = pending.pop() {
            pending.extend(value.as_array().into_iter().flatten());
            for (keyword, value) in value.as_object().into_iter().flatten() {
                pending.push(value);
                let keys = value.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
                let items = value.as_array().into_iter().flatten();
                match keyword.as_str() {
                    "properties" | "dependencies" | "dependentRequired" | "dependentSchemas" => names.extend(keys),
                    "required" => names.extend(items.filter_map(Value::as_str)),
                    "patternProperties" => {
                        pieces.extend(keys.flat_map(|key| key.split(|one| "^$()?<!=.*+[]|".contains(one))));
                    }
                    "enum" => values.extend(items.cloned()),
                    "maxLength" => values.extend(value.as_u64().map(|limit| "a".repeat(limit as usize + 1).into())),
                    "maxItems" | "maxContains" => values.extend(value.as_u64().map(|limit| (0..=limit).collect())),
                    "const" => values.push(value.clone()),
                    _ => values
                        .extend(value.as_i64().into_iter().flat_map(|limit| limit - 1..=limit + 1).map(Value::from)),
                }
            }
        }
        let longer = |texts: BTreeSet<String>, _| {
            texts.iter().flat_map(|text| pieces.iter().map(move |piece| format!("{text}{piece}"))).collect()
        };
        let pattern_names = (0..4).fold(BTreeSet::from([String::new()]), longer).into_iter().collect();
        values.sort_by_key(Value::to_string);
        values.dedup();
        Self { names: names.into_iter().map(str::to_owned).collect(), pattern_names, values }
    }

    /// Adds, replaces or removes one member, at any depth.
    fn change(&self, document: &mut Value, random: &mut StdRng) {
        let inner = match document {
            Value::Array(items) => items.iter_mut().choose(random),
            Value::Object(entries) => entries.values_mut().choose(random),
            _ => None,
        };
        // Often all members have to be of one kind.
        let repeated = inner.as_deref().filter(|_| random.random_ratio(1, 3));
        let value = repeated.or(self.values.choose(random)).expect("not empty").clone();
        if let Some(inner) = inner.filter(|_| random.random_ratio(1, 4)) {
            return self.change(inner, random);
        }
        let removes = random.random_ratio(1, 4);
        match document {
            Value::Array(items) if removes => drop(items.pop()),
            Value::Array(items) => items.push(value),
            Value::Object(entries) if removes => {
                let name = entries.keys().choose(random).cloned();
                entries.remove(&name.unwrap_or_default());
            }
            Value::Object(entries) => {
                let declared = self.names.choose(random).filter(|_| random.random_ratio(2, 3));
                entries.insert(declared.or(self.pattern_names.choose(random)).expect("not empty").clone(), value);
            }
            scalar => *scalar = value,
        }
    }
}

/// Changes documents at random, and mostly goes on from those that the writer accepts.
pub(super) fn counterexample(
    schemas: &[Value],
    writer: &Validator,
    reader: &Validator,
    empty: &Value,
    attempts: usize,
) -> Option<Value> {
    let words = Words::of(schemas);
    let mut random = lockgate_seed::rng(0);
    let mut current = Value::Null;
    let mut is_written = false;
    for attempt in 0..attempts {
        if attempt % WALK_LENGTH == 0 {
            current = empty.clone();
            is_written = false;
        }
        let mut next = current.clone();
        words.change(&mut next, &mut random);
        let is_accepted = writer.is_valid(&next);
        if is_accepted && !reader.is_valid(&next) {
            return Some(next);
        }
        if is_accepted || random.random_ratio(1, if is_written { 8 } else { 2 }) {
            current = next;
            is_written = is_accepted;
        }
    }
    None
}
