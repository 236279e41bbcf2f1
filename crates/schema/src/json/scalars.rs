//! Compatibility of the keywords without subschemas: types, listed values and limits.

use std::collections::HashSet;
use std::fmt;

use serde_json::Value;

use super::compatibility::Problems;
use super::documents::Node;
use crate::Incompatibility;

/// A set of JSON's types. Integers and other numbers count as two.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Types(u8);

const TYPE_NAMES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

impl Types {
    pub(super) const NONE: Self = Self(0);
    pub(super) const ALL: Self = Self(0x7f);
    const NUMBER: Self = Self(0b1100);
    const STRING: Self = Self(1 << 4);
    pub(super) const ARRAY: Self = Self(1 << 5);
    pub(super) const OBJECT: Self = Self(1 << 6);

    pub(super) fn of_schema(schema: &Value) -> Self {
        let named = |name: &Value| match TYPE_NAMES.iter().position(|known| name == known) {
            _ if name == "number" => Self::NUMBER.0,
            index => index.map_or(0, |index| 1 << index),
        };
        let declared = match &schema["type"] {
            _ if *schema == false => 0,
            Value::Null => Self::ALL.0,
            Value::Array(names) => names.iter().fold(0, |types, name| types | named(name)),
            name => named(name),
        };
        let listed =
            listed_values(schema).map(|values| values.iter().fold(0, |types, value| types | Self::of_value(value).0));
        Self(declared & listed.unwrap_or(Self::ALL.0))
    }

    fn of_value(value: &Value) -> Self {
        match value {
            Value::Null => Self(1),
            Value::Bool(_) => Self(1 << 1),
            Value::Number(number) if number.as_f64().is_some_and(|number| number.fract() == 0.0) => Self(1 << 2),
            Value::Number(_) => Self(1 << 3),
            Value::String(_) => Self::STRING,
            Value::Array(_) => Self::ARRAY,
            Value::Object(_) => Self::OBJECT,
        }
    }

    pub(super) fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn each(self) -> impl Iterator<Item = Self> {
        (0..TYPE_NAMES.len()).map(|index| Self(1 << index)).filter(move |one| self.has(*one))
    }
}

impl fmt::Display for Types {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.each().map(|one| TYPE_NAMES[one.0.trailing_zeros() as usize]).collect();
        formatter.write_str(&if *self == Self::ALL { "any value".to_owned() } else { names.join(", ") })
    }
}

/// Keywords for the smallest and the largest size, and the type that they apply to.
const SIZES: [(&str, &str, Types); 4] = [
    ("minLength", "maxLength", Types::STRING),
    ("minItems", "maxItems", Types::ARRAY),
    ("minContains", "maxContains", Types::ARRAY),
    ("minProperties", "maxProperties", Types::OBJECT),
];
/// The other keywords that restrict values, apart from `$ref`, `allOf`, `anyOf` and `oneOf`.
const ASSERTIONS: [&str; 27] = [
    "$dynamicRef",
    "$recursiveRef",
    "additionalProperties",
    "const",
    "contains",
    "dependencies",
    "dependentRequired",
    "dependentSchemas",
    "enum",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "if",
    "items",
    "maximum",
    "minimum",
    "multipleOf",
    "not",
    "pattern",
    "patternProperties",
    "prefixItems",
    "properties",
    "propertyNames",
    "required",
    "type",
    "unevaluatedItems",
    "unevaluatedProperties",
    "uniqueItems",
];

pub(super) fn has_assertions(node: Node<'_>) -> bool {
    let mut keywords = ASSERTIONS.into_iter().chain(SIZES.into_iter().flat_map(|(min, max, _)| [min, max]));
    *node.value == false || has_unknown_target(node) || keywords.any(|keyword| node.value.get(keyword).is_some())
}

fn has_unknown_target(node: Node<'_>) -> bool {
    node.value["$ref"].is_string() && node.target().is_none()
}

pub(super) fn listed_values(schema: &Value) -> Option<&[Value]> {
    schema.get("const").map(std::slice::from_ref).or(schema["enum"].as_array().map(Vec::as_slice))
}

/// Compares the keywords that apply to `types`.
pub(super) fn compare(reader: Node<'_>, writer: Node<'_>, types: Types, path: &str) -> Problems {
    let (own, written) = (reader.value, writer.value);
    let differs = |keyword: &str| own.get(keyword).is_some_and(|value| *value != written[keyword]);
    let mut stricter = vec![
        ("pattern", types.has(Types::STRING) && differs("pattern")),
        ("uniqueItems", types.has(Types::ARRAY) && own["uniqueItems"] == true && differs("uniqueItems")),
        ("multipleOf", types.has(Types::NUMBER) && !is_multiple(&written["multipleOf"], &own["multipleOf"])),
        ("$ref", has_unknown_target(reader) && differs("$ref")),
        ("$dynamicRef", differs("$dynamicRef")),
        ("$recursiveRef", differs("$recursiveRef")),
    ];
    for (min, max, _) in SIZES.into_iter().filter(|(_, _, sized)| types.has(*sized)) {
        let least = if min == "minContains" { 1.0 } else { 0.0 };
        stricter.push((min, own[min].as_f64().unwrap_or(least) > written[min].as_f64().unwrap_or(least)));
        stricter.push((max, own[max].as_f64().unwrap_or(f64::MAX) < written[max].as_f64().unwrap_or(f64::MAX)));
    }
    if types.has(Types::NUMBER) {
        for (keywords, sign) in [(["minimum", "exclusiveMinimum"], 1.0), (["maximum", "exclusiveMaximum"], -1.0)] {
            let needed = bound(own, keywords, sign);
            stricter.push((keywords[usize::from(needed.1)], needed > bound(written, keywords, sign)));
        }
    }
    let problem = |keyword: &str| {
        let written = written.get(keyword).map_or_else(|| "none".to_owned(), Value::to_string);
        Incompatibility::new(
            &format!("{path}/{keyword}"),
            format!("the reader has {}, the writer {written}", own[keyword]),
        )
    };
    let limits = stricter.into_iter().filter(|(_, is_stricter)| *is_stricter).map(|(keyword, _)| problem(keyword));
    limits.chain(compare_listed(own, written, types, path)).collect()
}

/// A limit of numbers and whether it is exclusive. With `sign`, a greater result is stricter.
fn bound(schema: &Value, [inclusive, exclusive]: [&str; 2], sign: f64) -> (f64, bool) {
    let limit = |keyword: &str| schema[keyword].as_f64().map(|limit| limit * sign);
    // In draft 4 the exclusive keyword is a boolean.
    let first = (limit(inclusive).unwrap_or(f64::MIN), schema[exclusive] == true);
    limit(exclusive).map(|limit| (limit, true)).filter(|second| *second > first).unwrap_or(first)
}

fn is_multiple(written: &Value, needed: &Value) -> bool {
    let Some(needed) = needed.as_f64() else { return true };
    written
        .as_f64()
        .map(|written| written / needed)
        .is_some_and(|times| times > 0.5 && (times - times.round()).abs() < 1e-9)
}

fn compare_listed(reader: &Value, writer: &Value, types: Types, path: &str) -> Option<Incompatibility> {
    let accepted: HashSet<_> = listed_values(reader)?.iter().collect();
    let reason = match listed_values(writer) {
        None => "the reader accepts only listed values, and the writer has no list".to_owned(),
        Some(written) => {
            let missing =
                written.iter().find(|value| types.has(Types::of_value(value)) && !accepted.contains(value))?;
            format!("the reader lacks the writer's value {missing}")
        }
    };
    Some(Incompatibility::new(
        &format!("{path}/{}", if reader.get("const").is_some() { "const" } else { "enum" }),
        reason,
    ))
}
