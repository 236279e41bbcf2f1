//! Checks of a new schema: against the meta-schema of its draft, and for the targets of `$ref`.
//!
//! The `jsonschema` crate does the validation. Its work is estimated here, and charged to the request's [`Budget`] in *steps*.

use jsonschema::meta::MetaValidator;
use serde_json::{Value, json};

use super::dialect::Dialect;
use super::documents::{APPLICATORS, SCHEMA_MAPS, visit};
use super::node::Node;
use super::patterns::translation_steps;
use super::scalars::weight;
use crate::{Budget, SchemaError};

/// Work of the meta-schema's validator for one subschema (steps).
const SUBSCHEMA_STEPS: usize = 40;
/// To find duplicates, the validator compares each array or object in a list with all other items. This many such passes over
/// the list are charged as one [`weight`] of the list.
const COMPARISONS_PER_WEIGHT: usize = 8;
/// The search for the cause of an error looks only at this many items of each list.
const MAX_SEARCHED_ITEMS: usize = 1_000;

/// The JSON pointer to a whole document.
const ROOT_POINTER: &str = "";

pub(super) fn check(root: Node<'_>, dialect: Dialect, budget: &Budget) -> Result<(), SchemaError> {
    // The validator cannot be interrupted, so all its work is charged beforehand.
    visit(root, ROOT_POINTER, budget, &mut |node, _| budget.spend(validation_steps(node.value)))?;

    if !meta_validator(dialect).is_valid(root.value) {
        // Asked for the reason, the validator would collect all errors of the whole schema. So it gets one subschema at a time.
        visit(root, ROOT_POINTER, budget, &mut |node, pointer| {
            budget.spend(validation_steps(node.value))?;
            match first_error(&without_subschemas(node.value), dialect) {
                Some(error) => Err(SchemaError::new(format!("#{pointer}{error}"))),
                None => Ok(()),
            }
        })?;
        return Err(SchemaError::new("the schema is not valid for its draft of JSON Schema"));
    }

    visit(root, ROOT_POINTER, budget, &mut |node, pointer| check_reference(node, pointer, budget))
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

/// Estimates the validator's work for one subschema. Two things are expensive: lists whose items have to be unique, and
/// patterns, which the validator may parse again for each escape in them.
fn validation_steps(schema: &Value) -> usize {
    let mut steps = SUBSCHEMA_STEPS;
    for keyword in ["enum", "required", "type"] {
        steps += list_steps(&schema[keyword]);
    }
    for keyword in ["dependencies", "dependentRequired"] {
        if let Value::Object(lists) = &schema[keyword] {
            steps += lists.values().map(list_steps).sum::<usize>();
        }
    }

    if let Value::Object(patterns) = &schema["patternProperties"] {
        steps += patterns.keys().map(|pattern| translation_steps(pattern)).sum::<usize>();
    }
    if let Value::String(pattern) = &schema["pattern"] {
        steps += translation_steps(pattern);
    }
    steps
}

/// The work of comparing the items of a list with each other.
fn list_steps(list: &Value) -> usize {
    let Value::Array(items) = list else { return 0 };
    let containers = items.iter().filter(|item| item.is_array() || item.is_object()).count();
    weight(list) * (1 + containers / COMPARISONS_PER_WEIGHT)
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
fn without_subschemas(schema: &Value) -> Value {
    let Value::Object(keywords) = schema else { return json!({}) };
    keywords.iter().map(|(keyword, value)| (keyword.clone(), pruned_keyword(keyword, value))).collect()
}

/// Copies the value of a keyword without its subschemas.
fn pruned_keyword(keyword: &str, value: &Value) -> Value {
    match value {
        // A keyword with named subschemas, such as `properties`.
        Value::Object(entries) if SCHEMA_MAPS.contains(&keyword) => {
            entries.iter().map(|(key, entry)| (key.clone(), emptied(entry))).collect()
        }
        // A keyword with one subschema or a list of them, such as `not` or `allOf`.
        _ if APPLICATORS.contains(&keyword) => emptied(value),
        _ => pruned(value),
    }
}

/// Replaces a subschema, or each one in a list, by `{}`.
fn emptied(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().take(MAX_SEARCHED_ITEMS).map(without_content).collect(),
        other => without_content(other),
    }
}

/// Empties an array or an object. The type stays, so that the validator still finds a value of a wrong type.
fn without_content(value: &Value) -> Value {
    match value {
        Value::Array(_) => json!([]),
        Value::Object(_) => json!({}),
        scalar => scalar.clone(),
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
