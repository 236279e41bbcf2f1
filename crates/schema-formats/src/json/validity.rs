//! Checks of a new schema: against the meta-schema of its draft, and for the targets of `$ref`.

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
/// Each array or object in a list is compared with the whole list. This many such comparisons cost the list's weight.
const COMPARISONS_PER_WEIGHT: usize = 8;
/// Items of a list among which the cause of an error is searched.
const MAX_SEARCHED_ITEMS: usize = 1_000;

/// The JSON pointer to a whole document.
const ROOT_POINTER: &str = "";

pub(super) fn check(root: Node<'_>, dialect: Dialect, budget: &Budget) -> Result<(), SchemaError> {
    // The validator cannot be interrupted, so all its work is charged beforehand.
    visit(root, ROOT_POINTER, budget, &mut |node, _| budget.spend(validation_steps(node.value)))?;

    if !meta_validator(dialect).is_valid(root.value) {
        // The error is searched one subschema at a time. Given the whole schema, the validator would collect all errors.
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
    match node.value["$ref"].as_str() {
        Some(url) if node.targets("$ref", budget)?.is_empty() && !url.contains("://json-schema.org/") => {
            Err(SchemaError::new(format!("#{pointer}: $ref {url:?} is neither in the schema nor in its references")))
        }
        _ => Ok(()),
    }
}

/// Estimates the validator's work for one subschema. It may compare all lists and objects in a list with each other, and parse a
/// pattern again for each escape.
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
    let checked = meta_validator(dialect).validate(schema);
    checked.err().map(|error| format!("{}: {error}", error.instance_path()))
}

/// A small copy, in which each subschema is `{}`.
fn without_subschemas(schema: &Value) -> Value {
    let Value::Object(keywords) = schema else { return json!({}) };
    keywords.iter().map(|(keyword, value)| (keyword.clone(), pruned_keyword(keyword, value))).collect()
}

/// Copies the value of a keyword without its subschemas.
fn pruned_keyword(keyword: &str, value: &Value) -> Value {
    match value {
        Value::Object(entries) if SCHEMA_MAPS.contains(&keyword) => {
            entries.iter().map(|(key, entry)| (key.clone(), emptied(entry))).collect()
        }
        _ if APPLICATORS.contains(&keyword) => emptied(value),
        _ => {
            let all_levels = usize::MAX;
            pruned(value, all_levels)
        }
    }
}

/// Replaces a subschema, or each one in a list, by `{}`.
fn emptied(value: &Value) -> Value {
    let kept_levels = if value.is_array() { 1 } else { 0 };
    pruned(value, kept_levels)
}

/// A copy whose lists are short, and whose lists and objects are empty below this number of levels.
fn pruned(value: &Value, levels: usize) -> Value {
    match (value, levels.checked_sub(1)) {
        (Value::Array(_), None) => json!([]),
        (Value::Object(_), None) => json!({}),
        (Value::Array(items), Some(levels_left)) => {
            items.iter().take(MAX_SEARCHED_ITEMS).map(|item| pruned(item, levels_left)).collect()
        }
        (Value::Object(entries), Some(levels_left)) => {
            entries.iter().map(|(key, entry)| (key.clone(), pruned(entry, levels_left))).collect()
        }
        (scalar, _) => scalar.clone(),
    }
}
