//! Checks that a new JSON Schema is valid, and that each `$ref` in it has a target.
//!
//! Each draft of JSON Schema has a *meta-schema*, which describes the valid schemas. The `jsonschema` crate validates
//! against it. That crate cannot charge the [`Budget`], so its work is estimated here.

use jsonschema::meta::MetaValidator;
use serde_json::{Value, json};

use super::dialect::Dialect;
use super::documents::{APPLICATORS, SCHEMA_MAPS, visit};
use super::node::Node;
use super::patterns::translation_steps;
use super::scalars::value_steps;
use crate::{Budget, SchemaError};

/// Work of the meta-schema's validator for one subschema (steps).
const SUBSCHEMA_STEPS: usize = 40;
/// In the search for duplicates in a list, this many further passes over it are charged as much as reading it once.
const PASSES_PER_READING: usize = 8;
/// The search for the cause of an error looks only at this many items of each list.
const MAX_SEARCHED_ITEMS: usize = 1_000;

const ROOT_POINTER: &str = "";

pub(super) fn check(root: Node<'_>, dialect: Dialect, budget: &Budget) -> Result<(), SchemaError> {
    charge_validation(root, budget)?;

    if !meta_validator(dialect).is_valid(root.value) {
        check_each_subschema(root, dialect, budget)?;
        // No single subschema shows the fault. It may be in a list, after the first `MAX_SEARCHED_ITEMS` items.
        return Err(SchemaError::new("the schema is not valid for its draft of JSON Schema"));
    }

    visit(root, ROOT_POINTER, budget, &mut |node, pointer| check_reference(node, pointer, budget))
}

/// Charges the budget for validating all subschemas. This comes first, because the validator cannot be interrupted.
fn charge_validation(root: Node<'_>, budget: &Budget) -> Result<(), SchemaError> {
    visit(root, ROOT_POINTER, budget, &mut |node, _| budget.spend(validation_steps(node.value)))
}

/// Fails with the place and the reason of the first error. Given the whole schema, the validator would collect all its
/// errors, so it gets a small copy of one subschema at a time.
fn check_each_subschema(root: Node<'_>, dialect: Dialect, budget: &Budget) -> Result<(), SchemaError> {
    visit(root, ROOT_POINTER, budget, &mut |node, pointer| {
        budget.spend(validation_steps(node.value))?;
        match first_error(&without_subschemas(node.value), dialect) {
            Some(error) => Err(SchemaError::new(format!("#{pointer}{error}"))),
            None => Ok(()),
        }
    })
}

/// Refuses a `$ref` without a target, unless it refers to a meta-schema.
fn check_reference(node: Node<'_>, pointer: &str, budget: &Budget) -> Result<(), SchemaError> {
    let Some(url) = node.value["$ref"].as_str() else { return Ok(()) };
    let has_target = !node.targets("$ref", budget)?.is_empty();
    let is_meta_schema = url.contains("://json-schema.org/");
    if has_target || is_meta_schema {
        return Ok(());
    }
    Err(SchemaError::new(format!("#{pointer}: $ref {url:?} is neither in the schema nor in its references")))
}

fn validation_steps(schema: &Value) -> usize {
    SUBSCHEMA_STEPS + uniqueness_steps(schema) + pattern_steps(schema)
}

/// The work for all lists of a subschema whose items have to be unique.
fn uniqueness_steps(schema: &Value) -> usize {
    let mut steps = 0;
    for keyword in ["enum", "required", "type"] {
        steps += list_steps(&schema[keyword]);
    }
    for keyword in ["dependencies", "dependentRequired"] {
        if let Value::Object(lists) = &schema[keyword] {
            steps += lists.values().map(list_steps).sum::<usize>();
        }
    }
    steps
}

/// The work of translating a subschema's regular expressions from ECMAScript's syntax to Rust's.
fn pattern_steps(schema: &Value) -> usize {
    let mut steps = 0;
    if let Value::Object(patterns) = &schema["patternProperties"] {
        steps += patterns.keys().map(|pattern| translation_steps(pattern)).sum::<usize>();
    }
    if let Value::String(pattern) = &schema["pattern"] {
        steps += translation_steps(pattern);
    }
    steps
}

/// The work of finding duplicates in a list. The validator reads the list once, and passes over it again for each array
/// or object in it. So a list of 16 strings is charged as one reading, and a list of 16 objects as three.
fn list_steps(list: &Value) -> usize {
    let Value::Array(items) = list else { return 0 };
    let further_passes = items.iter().filter(|item| item.is_array() || item.is_object()).count();
    let steps_per_reading = value_steps(list);
    steps_per_reading * (1 + further_passes / PASSES_PER_READING)
}

fn meta_validator(dialect: Dialect) -> MetaValidator<'static> {
    match dialect {
        Dialect::Draft4 => jsonschema::draft4::meta::validator(),
        Dialect::Draft6 => jsonschema::draft6::meta::validator(),
        Dialect::Draft7 => jsonschema::draft7::meta::validator(),
        Dialect::Draft2019 => jsonschema::draft201909::meta::validator(),
        Dialect::Draft2020 | Dialect::AllKeywords => jsonschema::draft202012::meta::validator(),
    }
}

/// The pointer and the reason of the first error that the meta-schema finds.
fn first_error(schema: &Value, dialect: Dialect) -> Option<String> {
    let error = meta_validator(dialect).validate(schema).err()?;
    Some(format!("{}: {error}", error.instance_path()))
}

/// A copy of the schema in which each subschema is `{}`, so that only the schema's own keywords are validated.
///
/// For example, `{"minItems": -1, "items": {"type": "string"}}` becomes `{"minItems": -1, "items": {}}`.
fn without_subschemas(schema: &Value) -> Value {
    let Value::Object(keywords) = schema else { return json!({}) };

    let mut copy = serde_json::Map::new();
    for (keyword, value) in keywords {
        let copied_value: Value = match value {
            Value::Object(subschemas) if SCHEMA_MAPS.contains(&keyword.as_str()) => {
                subschemas.iter().map(|(name, subschema)| (name.clone(), placeholder_for(subschema))).collect()
            }
            _ if APPLICATORS.contains(&keyword.as_str()) => placeholder_for(value),
            _ => pruned(value),
        };
        copy.insert(keyword.clone(), copied_value);
    }
    Value::Object(copy)
}

/// Returns `{}` for a subschema, and `[{}, {}, …]` for a list of them. Each value keeps its JSON type, so that the
/// validator still refuses a wrong one, such as the number in `"allOf": [3]`.
fn placeholder_for(subschema_or_list: &Value) -> Value {
    let empty_of_same_type = |value: &Value| match value {
        Value::Array(_) => json!([]),
        Value::Object(_) => json!({}),
        scalar => scalar.clone(),
    };

    match subschema_or_list {
        Value::Array(list) => list.iter().take(MAX_SEARCHED_ITEMS).map(empty_of_same_type).collect(),
        subschema => empty_of_same_type(subschema),
    }
}

/// A copy in which each list has at most [`MAX_SEARCHED_ITEMS`] items.
fn pruned(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().take(MAX_SEARCHED_ITEMS).map(pruned).collect(),
        Value::Object(entries) => entries.iter().map(|(key, entry)| (key.clone(), pruned(entry))).collect(),
        scalar => scalar.clone(),
    }
}
