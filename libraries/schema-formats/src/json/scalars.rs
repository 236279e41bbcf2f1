//! Compatibility of JSON Schema's keywords without subschemas: types, listed values (`enum` and `const`) and limits.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::fmt;

use serde_json::Value;

use super::compatibility::Problems;
use super::node::Node;
use super::numbers::{ExactValue, Numbers};
use crate::Incompatibility;
use crate::budget::BYTES_PER_HASH_STEP;
use crate::decimal::Decimal;

/// A set of JSON types, with one bit for each. Integers and numbers with a fraction are separate types.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Types(u8);

/// The names of the types, in the order of their bits. [`Types::FRACTION`] has no name in JSON Schema, and is shown as "number".
const TYPE_NAMES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

impl Types {
    pub(super) const NONE: Self = Self(0);
    pub(super) const ALL: Self = Self(0x7f);
    const NULL: Self = Self(1);
    const BOOLEAN: Self = Self(1 << 1);
    const INTEGER: Self = Self(1 << 2);
    const FRACTION: Self = Self(1 << 3);
    const NUMBER: Self = Self(Self::INTEGER.0 | Self::FRACTION.0);
    const STRING: Self = Self(1 << 4);
    pub(super) const ARRAY: Self = Self(1 << 5);
    pub(super) const OBJECT: Self = Self(1 << 6);

    /// The types that the schema's `type` allows and, if it lists its values, that one of those values has.
    pub(super) fn of_schema(schema: Node<'_>) -> Self {
        if *schema.value == false {
            return Self::NONE;
        }

        let declared_types = match schema.keyword("type") {
            Value::Null => Self::ALL,
            Value::Array(names) => names.iter().map(Self::named).fold(Self::NONE, Self::union),
            name => Self::named(name),
        };
        let listed_types = match listed_values(schema) {
            Some(values) => {
                values.iter().map(|value| Self::of_value(value, schema.numbers())).fold(Self::NONE, Self::union)
            }
            None => Self::ALL,
        };
        declared_types.intersection(listed_types)
    }

    fn named(name: &Value) -> Self {
        match name.as_str() {
            Some("null") => Self::NULL,
            Some("boolean") => Self::BOOLEAN,
            Some("integer") => Self::INTEGER,
            Some("number") => Self::NUMBER,
            Some("string") => Self::STRING,
            Some("array") => Self::ARRAY,
            Some("object") => Self::OBJECT,
            _ => Self::NONE,
        }
    }

    fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) fn of_value(value: &Value, numbers: &Numbers) -> Self {
        match value {
            Value::Null => Self::NULL,
            Value::Bool(_) => Self::BOOLEAN,
            Value::Number(_) if numbers.is_integer(value) => Self::INTEGER,
            Value::Number(_) => Self::FRACTION,
            Value::String(_) => Self::STRING,
            Value::Array(_) => Self::ARRAY,
            Value::Object(_) => Self::OBJECT,
        }
    }

    /// All values, if this is the type null or boolean.
    pub(super) fn values(self) -> Option<&'static [Value]> {
        static NULLS: [Value; 1] = [Value::Null];
        static BOOLEANS: [Value; 2] = [Value::Bool(false), Value::Bool(true)];
        match self {
            Self::NULL => Some(&NULLS),
            Self::BOOLEAN => Some(&BOOLEANS),
            _ => None,
        }
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn single_types(self) -> impl Iterator<Item = Self> {
        (0..TYPE_NAMES.len()).map(|index| Self(1 << index)).filter(move |single_type| self.overlaps(*single_type))
    }
}

impl fmt::Display for Types {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::ALL {
            return formatter.write_str("any value");
        }
        let mut names = Vec::new();
        for (bit, name) in TYPE_NAMES.into_iter().enumerate() {
            if self.overlaps(Self(1 << bit)) {
                names.push(name);
            }
        }
        formatter.write_str(&names.join(", "))
    }
}

/// Keywords for the smallest and the largest size, and the type that they apply to.
struct SizeKeywords {
    min: &'static str,
    max: &'static str,
    json_type: Types,
}

const SIZES: [SizeKeywords; 3] = [
    SizeKeywords { min: "minLength", max: "maxLength", json_type: Types::STRING },
    SizeKeywords { min: "minItems", max: "maxItems", json_type: Types::ARRAY },
    SizeKeywords { min: "minProperties", max: "maxProperties", json_type: Types::OBJECT },
];

#[derive(Clone, Copy)]
enum Side {
    Minimum,
    Maximum,
}

impl Side {
    fn inclusive_keyword(self) -> &'static str {
        match self {
            Self::Minimum => "minimum",
            Self::Maximum => "maximum",
        }
    }

    fn exclusive_keyword(self) -> &'static str {
        match self {
            Self::Minimum => "exclusiveMinimum",
            Self::Maximum => "exclusiveMaximum",
        }
    }

    /// How a limit that allows fewer numbers compares with one that allows more.
    fn tighter(self) -> Ordering {
        match self {
            Self::Minimum => Ordering::Greater,
            Self::Maximum => Ordering::Less,
        }
    }
}

const BOUNDS: [Side; 2] = [Side::Minimum, Side::Maximum];

/// The keywords that restrict values, apart from [`SIZES`], references, `allOf`, `anyOf` and `oneOf`.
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
    ASSERTIONS.into_iter().chain(SIZES.into_iter().flat_map(|size| [size.min, size.max]))
}

/// Whether the schema restricts values by itself: it is `false`, or has one of the keywords of `assertions`.
pub(super) fn has_assertions(node: Node<'_>) -> bool {
    *node.value == false || (node.value.is_object() && assertions().any(|keyword| node.get(keyword).is_some()))
}

/// The value of `const`, or else the values of `enum`. `None` if the schema has neither.
pub(super) fn listed_values(schema: Node<'_>) -> Option<&[Value]> {
    schema.get("const").map(std::slice::from_ref).or(schema.keyword("enum").as_array().map(Vec::as_slice))
}

/// The work of hashing, comparing or printing a value. Each nested value takes one step, and numbers and long texts
/// take more.
pub(super) fn value_steps(value: &Value) -> usize {
    /// The work of converting a number to its decimal digits.
    const NUMBER_STEPS: usize = 3;

    1 + match value {
        Value::Number(_) => NUMBER_STEPS,
        Value::String(text) => text.len() / BYTES_PER_HASH_STEP,
        Value::Array(items) => items.iter().map(value_steps).sum(),
        Value::Object(entries) => {
            entries.iter().map(|(key, entry)| key.len() / BYTES_PER_HASH_STEP + value_steps(entry)).sum()
        }
        Value::Null | Value::Bool(_) => 0,
    }
}

/// The work of [`compare`] for those keywords of one schema whose values can be large.
pub(super) fn keyword_steps(schema: Node<'_>) -> usize {
    let keywords = ["const", "enum", "pattern", "uniqueItems"];
    let values: usize = keywords.into_iter().map(|keyword| value_steps(schema.keyword(keyword))).sum();
    values * (1 + schema.numbers().extra_steps())
}

/// Whether [`compare`] finds no problem, and the writer has the reader's `pattern`.
pub(super) fn is_compatible(reader: Node<'_>, writer: Node<'_>, types: Types) -> bool {
    // The path appears only in messages, which are discarded.
    !has_other_pattern(reader, writer, types) && compare(reader, writer, types, "").is_empty()
}

/// Lists the ways in which the reader is stricter than the writer for values of these `types`. `path` is for the messages.
/// It leaves out `pattern`.
pub(super) fn compare(reader: Node<'_>, writer: Node<'_>, types: Types, path: &str) -> Problems {
    let mut problems = Problems::new();
    for keyword in stricter_keywords(reader, writer, types) {
        problems.push(stricter_keyword(reader, writer, keyword, path));
    }

    for keyword in ["const", "enum"] {
        if let Some(problem) = compare_listed(reader, writer, keyword, types, path) {
            problems.push(problem);
        }
    }
    problems
}

pub(super) fn stricter_keyword(reader: Node<'_>, writer: Node<'_>, keyword: &str, path: &str) -> Incompatibility {
    let reader_value = reader.numbers().text_of(reader.keyword(keyword));
    let writer_value = writer.get(keyword).map_or_else(|| "none".to_owned(), |value| writer.numbers().text_of(value));
    Incompatibility::new(
        &format!("{path}/{keyword}"),
        format!("the reader has {reader_value}, the writer {writer_value}"),
    )
}

/// Whether the reader has a `pattern` for values of these types, and the writer has none or one with another text.
pub(super) fn has_other_pattern(reader: Node<'_>, writer: Node<'_>, types: Types) -> bool {
    types.overlaps(Types::STRING) && reader.get("pattern").is_some_and(|pattern| pattern != writer.keyword("pattern"))
}

/// The keywords with which the reader restricts values of these types more than the writer does.
fn stricter_keywords(reader: Node<'_>, writer: Node<'_>, types: Types) -> Vec<&'static str> {
    let mut keywords = Vec::new();
    if types.overlaps(Types::ARRAY) && *reader.keyword("uniqueItems") == true && *writer.keyword("uniqueItems") != true
    {
        keywords.push("uniqueItems");
    }
    if types.overlaps(Types::NUMBER) && !has_only_multiples(reader, writer) {
        keywords.push("multipleOf");
    }

    for SizeKeywords { min, max, .. } in SIZES.into_iter().filter(|size| types.overlaps(size.json_type)) {
        if reader.number_or(min, 0.0) > writer.number_or(min, 0.0) {
            keywords.push(min);
        }
        if reader.number_or(max, f64::MAX) < writer.number_or(max, f64::MAX) {
            keywords.push(max);
        }
    }

    if types.overlaps(Types::NUMBER) {
        keywords.extend(BOUNDS.into_iter().filter_map(|side| stricter_bound_keyword(reader, writer, side)));
    }
    keywords
}

/// Whether the writer's numbers are sure to satisfy the reader's `multipleOf`. Multiples of 6 suit a reader that wants multiples
/// of 3, but not the other way round.
fn has_only_multiples(reader: Node<'_>, writer: Node<'_>) -> bool {
    let Some(reader_factor) = number_of(reader, "multipleOf") else { return true };
    let Some(writer_factor) = number_of(writer, "multipleOf") else { return false };
    writer_factor.is_multiple_of(&reader_factor) == Some(true)
}

/// The keyword of the reader's minimum or maximum, if that is stricter than the writer's.
fn stricter_bound_keyword(reader: Node<'_>, writer: Node<'_>, side: Side) -> Option<&'static str> {
    let reader_bound = bound(reader, side)?;
    let keyword = if reader_bound.is_exclusive { side.exclusive_keyword() } else { side.inclusive_keyword() };
    let is_stricter = bound(writer, side).is_none_or(|writer_bound| reader_bound.is_stricter_than(&writer_bound, side));
    is_stricter.then_some(keyword)
}

/// Whether a value satisfies the keywords without subschemas, apart from `type`. `None` if that is not certain.
pub(super) fn accepts(schema: Node<'_>, value: &ExactValue<'_>) -> Option<bool> {
    if !is_listed(schema, value) {
        return Some(false);
    }
    match value {
        ExactValue::Null | ExactValue::Bool(_) => Some(true),
        ExactValue::Number(number) => accepts_number(schema, number),
        ExactValue::String(text) if !has_allowed_length(schema, text) => Some(false),
        // Patterns are not evaluated here, nor are the keywords for arrays and objects.
        ExactValue::String(_) if schema.get("pattern").is_none() => Some(true),
        ExactValue::String(_) | ExactValue::Array(_) | ExactValue::Object(_) => None,
    }
}

/// Whether a value satisfies `const` and `enum`, as far as the schema has them.
fn is_listed(schema: Node<'_>, value: &ExactValue<'_>) -> bool {
    let is_same = |listed: &Value| schema.numbers().exact(listed) == *value;
    schema.get("const").is_none_or(is_same)
        && schema.keyword("enum").as_array().is_none_or(|choices| choices.iter().any(is_same))
}

fn has_allowed_length(schema: Node<'_>, text: &str) -> bool {
    let lengths = schema.number_or("minLength", 0.0)..=schema.number_or("maxLength", f64::MAX);
    lengths.contains(&(text.chars().count() as f64))
}

fn accepts_number(schema: Node<'_>, number: &Decimal) -> Option<bool> {
    // For example, a schema refuses 5 if its maximum is stricter than "at most 5".
    let up_to_number = Bound { limit: number.clone(), is_exclusive: false };
    for side in BOUNDS {
        if bound(schema, side).is_some_and(|bound| bound.is_stricter_than(&up_to_number, side)) {
            return Some(false);
        }
    }

    match number_of(schema, "multipleOf") {
        Some(factor) => number.is_multiple_of(&factor),
        None => Some(true),
    }
}

/// The exact value of a keyword. `None` if that is not a number.
fn number_of(schema: Node<'_>, keyword: &str) -> Option<Decimal> {
    schema.numbers().number(schema.keyword(keyword))
}

struct Bound {
    limit: Decimal,
    is_exclusive: bool,
}

impl Bound {
    fn is_stricter_than(&self, other: &Self, side: Side) -> bool {
        match self.limit.compare(&other.limit) {
            Ordering::Equal => self.is_exclusive && !other.is_exclusive,
            ordering => ordering == side.tighter(),
        }
    }
}

/// The stricter of a schema's inclusive and exclusive limit on one side. `None` if it has neither.
fn bound(schema: Node<'_>, side: Side) -> Option<Bound> {
    // In draft 4 the exclusive keyword is a boolean, which makes `minimum` or `maximum` exclusive.
    let is_exclusive = *schema.keyword(side.exclusive_keyword()) == true;
    let plain_bound = number_of(schema, side.inclusive_keyword()).map(|limit| Bound { limit, is_exclusive });

    // In later drafts the exclusive keyword is a limit of its own.
    let Some(limit) = number_of(schema, side.exclusive_keyword()) else { return plain_bound };
    let exclusive_bound = Bound { limit, is_exclusive: true };
    match plain_bound {
        Some(plain_bound) if plain_bound.is_stricter_than(&exclusive_bound, side) => Some(plain_bound),
        _ => Some(exclusive_bound),
    }
}

/// Checks that the reader's `const` or `enum` has all values of these types that the writer allows. `None` if it does.
fn compare_listed(
    reader: Node<'_>,
    writer: Node<'_>,
    keyword: &str,
    types: Types,
    path: &str,
) -> Option<Incompatibility> {
    let reader_values = match reader.get(keyword) {
        Some(constant) if keyword == "const" => std::slice::from_ref(constant),
        Some(Value::Array(choices)) => choices.as_slice(),
        _ => return None,
    };
    let problem = |reason: String| Incompatibility::new(&format!("{path}/{keyword}"), reason);
    let Some(writer_values) = listed_values(writer) else {
        return Some(problem("the reader accepts only listed values, and the writer has no list".to_owned()));
    };

    let reader_values: HashSet<_> = reader_values.iter().map(|value| reader.numbers().exact(value)).collect();
    let numbers = writer.numbers();
    for value in writer_values.iter().filter(|value| types.overlaps(Types::of_value(value, numbers))) {
        let exact_value = numbers.exact(value);
        if !reader_values.contains(&exact_value) && allows_listed_value(writer, &exact_value) {
            return Some(problem(format!("the reader lacks the writer's value {}", numbers.text_of(value))));
        }
    }
    None
}

/// Whether a schema really allows one of its [`listed_values`]. `{"const": 1, "enum": [2]}` lists 1, but does not allow it.
fn allows_listed_value(schema: Node<'_>, value: &ExactValue<'_>) -> bool {
    schema.get("const").is_none() || is_listed(schema, value)
}
