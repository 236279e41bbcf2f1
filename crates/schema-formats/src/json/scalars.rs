//! Compatibility of the keywords without subschemas: types, listed values and limits.

use std::collections::HashSet;
use std::fmt;

use serde_json::Value;

use super::compatibility::Problems;
use super::node::Node;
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

    pub(super) fn of_schema(schema: Node<'_>) -> Self {
        let named = |name: &Value| match TYPE_NAMES.iter().position(|known| name == known) {
            _ if name == "number" => Self::NUMBER.0,
            index => index.map_or(0, |index| 1 << index),
        };
        let declared = match schema.keyword("type") {
            _ if *schema.value == false => 0,
            Value::Null => Self::ALL.0,
            Value::Array(names) => names.iter().fold(0, |types, name| types | named(name)),
            name => named(name),
        };
        let listed =
            listed_values(schema).map(|values| values.iter().fold(0, |types, value| types | Self::of_value(value).0));
        Self(declared & listed.unwrap_or(Self::ALL.0))
    }

    pub(super) fn of_value(value: &Value) -> Self {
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

    /// All values, if this is the type null or boolean.
    pub(super) fn values(self) -> Option<&'static [Value]> {
        static FEW: [Value; 3] = [Value::Null, Value::Bool(false), Value::Bool(true)];
        [&FEW[..1], &FEW[1..]].into_iter().find(|values| Self::of_value(&values[0]) == self)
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
const SIZES: [(&str, &str, Types); 3] = [
    ("minLength", "maxLength", Types::STRING),
    ("minItems", "maxItems", Types::ARRAY),
    ("minProperties", "maxProperties", Types::OBJECT),
];
/// Keywords for the limits of numbers, and the sign with which a greater limit is stricter.
const BOUNDS: [([&str; 2], i8); 2] = [(["minimum", "exclusiveMinimum"], 1), (["maximum", "exclusiveMaximum"], -1)];
/// The other keywords that restrict values, apart from references, `allOf`, `anyOf` and `oneOf`.
const ASSERTIONS: [&str; 25] = [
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

pub(super) fn assertions() -> impl Iterator<Item = &'static str> {
    ASSERTIONS.into_iter().chain(SIZES.into_iter().flat_map(|(min, max, _)| [min, max]))
}

pub(super) fn has_assertions(node: Node<'_>) -> bool {
    *node.value == false || node.value.is_object() && assertions().any(|keyword| node.get(keyword).is_some())
}

pub(super) fn listed_values(schema: Node<'_>) -> Option<&[Value]> {
    schema.get("const").map(std::slice::from_ref).or(schema.keyword("enum").as_array().map(Vec::as_slice))
}

/// Work (steps) for hashing, comparing or printing a value.
pub(super) fn weight(value: &Value) -> usize {
    1 + match value {
        Value::String(text) => text.len() / 32,
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(entries) => entries.iter().map(|(key, entry)| key.len() / 32 + weight(entry)).sum(),
        _ => 0,
    }
}

/// Work that [`compare`] has with the large values of one side.
pub(super) fn steps(schema: Node<'_>) -> usize {
    ["const", "enum", "pattern", "uniqueItems"].into_iter().map(|keyword| weight(schema.keyword(keyword))).sum()
}

/// Compares the keywords that apply to `types`.
pub(super) fn compare(reader: Node<'_>, writer: Node<'_>, types: Types, path: &str) -> Problems {
    let differs = |keyword: &str| reader.get(keyword).is_some_and(|value| value != writer.keyword(keyword));
    let mut stricter = vec![
        ("pattern", types.has(Types::STRING) && differs("pattern")),
        ("uniqueItems", types.has(Types::ARRAY) && *reader.keyword("uniqueItems") == true && differs("uniqueItems")),
        (
            "multipleOf",
            types.has(Types::NUMBER) && !is_multiple(writer.keyword("multipleOf"), reader.keyword("multipleOf")),
        ),
    ];
    for (min, max, _) in SIZES.into_iter().filter(|(_, _, sized)| types.has(*sized)) {
        let sizes =
            |keyword, otherwise| [reader, writer].map(|node| node.keyword(keyword).as_f64().unwrap_or(otherwise));
        let [least, written_least] = sizes(min, 0.0);
        let [most, written_most] = sizes(max, f64::MAX);
        stricter.extend([(min, least > written_least), (max, most < written_most)]);
    }
    if types.has(Types::NUMBER) {
        for (keywords, sign) in BOUNDS {
            let needed = bound(reader, keywords, sign);
            stricter.push((keywords[usize::from(needed.1)], needed > bound(writer, keywords, sign)));
        }
    }
    let problem = |keyword: &str| {
        let written = match writer.get(keyword) {
            Some(value) if value.is_number() || value.is_boolean() || keyword == "pattern" => value.to_string(),
            _ => "none".to_owned(),
        };
        let reason = format!("the reader has {}, the writer {written}", reader.keyword(keyword));
        Incompatibility::new(&format!("{path}/{keyword}"), reason)
    };
    let limits = stricter.into_iter().filter(|(_, is_stricter)| *is_stricter).map(|(keyword, _)| problem(keyword));
    let lists =
        ["const", "enum"].into_iter().filter_map(|keyword| compare_listed(reader, writer, keyword, types, path));
    limits.chain(lists).collect()
}

/// Whether a value satisfies the keywords without subschemas, apart from `type`. `None` if that is not certain.
pub(super) fn accepts(schema: Node<'_>, value: &Value) -> Option<bool> {
    let is_small_integer = value.as_i64().is_some_and(|integer| i32::try_from(integer).is_ok());
    let is_exact = is_small_integer || matches!(value, Value::Null | Value::Bool(_) | Value::String(_));
    let has_pattern = value.is_string() && schema.get("pattern").is_some();
    is_exact.then(|| is_within_limits(schema, value)).filter(|accepts| !accepts || !has_pattern)
}

/// Whether a value satisfies the lists of values, and the limits of numbers and of lengths.
pub(super) fn is_within_limits(schema: Node<'_>, value: &Value) -> bool {
    let is_within = match (value, value.as_f64()) {
        (Value::String(text), _) => {
            let limit = |keyword, otherwise| schema.keyword(keyword).as_f64().unwrap_or(otherwise);
            (limit("minLength", 0.0)..=limit("maxLength", f64::MAX)).contains(&(text.chars().count() as f64))
        }
        (_, Some(number)) => {
            let is_within = |(keywords, sign)| bound(schema, keywords, sign) <= ((number * f64::from(sign), 0), false);
            let divides = number == 0.0 || is_multiple(&number.abs().into(), schema.keyword("multipleOf"));
            divides && BOUNDS.into_iter().all(is_within)
        }
        _ => true,
    };
    is_within
        && schema.get("const").is_none_or(|only| is_same(only, value))
        && schema.keyword("enum").as_array().is_none_or(|listed| listed.iter().any(|one| is_same(one, value)))
}

/// 1 and 1.0 are the same value.
pub(super) fn is_same(left: &Value, right: &Value) -> bool {
    left == right || left.is_number() && left.as_f64() == right.as_f64()
}

/// A limit of numbers and whether it is exclusive. With `sign`, a greater result is stricter. The limit is a float and, for integers
/// that a float cannot tell apart, the difference to it.
fn bound(schema: Node<'_>, [inclusive, exclusive]: [&str; 2], sign: i8) -> ((f64, i128), bool) {
    let limit = |keyword: &str| {
        let number = schema.keyword(keyword).as_number()?;
        let float = number.as_f64()?;
        let difference = number.as_i128().map_or(0, |integer| integer - float as i128);
        Some((float * f64::from(sign), difference * i128::from(sign)))
    };
    // In draft 4 the exclusive keyword is a boolean.
    let first = limit(inclusive).map_or(((f64::MIN, 0), false), |limit| (limit, *schema.keyword(exclusive) == true));
    limit(exclusive).map(|limit| (limit, true)).filter(|second| *second > first).unwrap_or(first)
}

fn is_multiple(written: &Value, needed: &Value) -> bool {
    let Some((divisor, needed_exponent)) = decimal(needed) else { return true };
    let Some((digits, exponent)) = decimal(written) else { return false };
    match u32::try_from(needed_exponent - exponent) {
        Ok(shift) => {
            10u128.checked_pow(shift).and_then(|power| power.checked_mul(divisor)).is_some_and(|all| digits % all == 0)
        }
        // A divisor has fewer than 64 factors of 2 or 5.
        Err(_) => (0..(exponent - needed_exponent).min(64)).fold(digits, |rest, _| rest * 10 % divisor) == 0,
    }
}

/// The digits of a positive number, and the power of ten by which they are multiplied.
fn decimal(number: &Value) -> Option<(u128, i32)> {
    let float = number.as_f64().filter(|float| *float > 0.0)?;
    let text = number.as_u64().map_or_else(|| format!("{float:e}"), |integer| format!("{integer}e0"));
    let (digits, exponent) = text.split_once('e')?;
    let places = digits.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i32);
    Some((digits.replace('.', "").parse().ok()?, exponent.parse::<i32>().ok()? - places))
}

fn compare_listed(
    reader: Node<'_>,
    writer: Node<'_>,
    keyword: &str,
    types: Types,
    path: &str,
) -> Option<Incompatibility> {
    let listed = reader.get(keyword)?;
    let accepted: HashSet<_> =
        if keyword == "const" { HashSet::from([listed]) } else { listed.as_array()?.iter().collect() };
    let reason = match listed_values(writer) {
        None => "the reader accepts only listed values, and the writer has no list".to_owned(),
        Some(written) => {
            // A writer with both keywords allows only what is in both.
            let is_allowed = |value| {
                writer.get("const").and(writer.get("enum")).is_none() || writer.items_of("enum").contains(value)
            };
            let mut written = written.iter().filter(|value| types.has(Types::of_value(value)));
            let missing = written.find(|value| !accepted.contains(value) && is_allowed(*value))?;
            format!("the reader lacks the writer's value {missing}")
        }
    };
    Some(Incompatibility::new(&format!("{path}/{keyword}"), reason))
}
