//! Compatibility of JSON Schema's keywords without subschemas: types, listed values (`enum` and `const`) and limits.
//!
//! [`compare`] checks that the *reader's* schema accepts all values that the *writer's* schema allows. A reader with
//! `"maximum": 5` is stricter than a writer with `"maximum": 10`, so it is incompatible. [`accepts`] and
//! [`is_within_limits`] check a single value against one schema.
//!
//! A `Node` is a schema or a subschema. For a keyword that it lacks, [`Node::get`] returns `None`, and [`Node::keyword`]
//! returns JSON's null.

use std::collections::HashSet;
use std::fmt;

use serde_json::Value;

use super::compatibility::Problems;
use super::node::Node;
use crate::Incompatibility;
use crate::budget::BYTES_PER_HASH_STEP;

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
        // The schema `false` allows no value.
        if *schema.value == false {
            return Self::NONE;
        }

        let declared_types = match schema.keyword("type") {
            Value::Null => Self::ALL,
            Value::Array(names) => names.iter().map(Self::named).fold(Self::NONE, Self::union),
            name => Self::named(name),
        };
        let listed_types = match listed_values(schema) {
            Some(values) => values.iter().map(Self::of_value).fold(Self::NONE, Self::union),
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

    pub(super) fn of_value(value: &Value) -> Self {
        match value {
            Value::Null => Self::NULL,
            Value::Bool(_) => Self::BOOLEAN,
            Value::Number(number) if number.as_f64().is_some_and(|number| number.fract() == 0.0) => Self::INTEGER,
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

    /// Whether the sets have a type in common.
    pub(super) fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Splits the set into sets of one type each.
    pub(super) fn each(self) -> impl Iterator<Item = Self> {
        (0..TYPE_NAMES.len()).map(|index| Self(1 << index)).filter(move |single_type| self.has(*single_type))
    }
}

impl fmt::Display for Types {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::ALL {
            return formatter.write_str("any value");
        }
        let mut names = Vec::new();
        for (bit, name) in TYPE_NAMES.into_iter().enumerate() {
            if self.has(Self(1 << bit)) {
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

/// The side from which numbers are limited.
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

    /// Whether `limit` allows fewer numbers than `other`.
    fn is_tighter<T: PartialOrd>(self, limit: T, other: T) -> bool {
        match self {
            Self::Minimum => limit > other,
            Self::Maximum => limit < other,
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

/// The keywords that restrict values: those of `ASSERTIONS` and of `SIZES`.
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

/// The work of hashing, comparing or printing a value, in *steps*: the unit in which the work of a request is limited.
/// Each nested value takes one step, and long texts take more.
pub(super) fn weight(value: &Value) -> usize {
    1 + match value {
        Value::String(text) => text.len() / BYTES_PER_HASH_STEP,
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(entries) => {
            entries.iter().map(|(key, entry)| key.len() / BYTES_PER_HASH_STEP + weight(entry)).sum()
        }
        _ => 0,
    }
}

/// The work of [`compare`] for those keywords of one schema whose values can be large.
pub(super) fn steps(schema: Node<'_>) -> usize {
    ["const", "enum", "pattern", "uniqueItems"].into_iter().map(|keyword| weight(schema.keyword(keyword))).sum()
}

/// Whether [`compare`] finds no problem.
pub(super) fn is_compatible(reader: Node<'_>, writer: Node<'_>, types: Types) -> bool {
    // The path appears only in messages, which are discarded.
    compare(reader, writer, types, "").is_empty()
}

/// Lists the ways in which the reader is stricter than the writer for values of these `types`. `path` is for the messages.
pub(super) fn compare(reader: Node<'_>, writer: Node<'_>, types: Types, path: &str) -> Problems {
    let mut problems = Problems::new();
    for keyword in stricter_keywords(reader, writer, types) {
        let writer_value = match writer.get(keyword) {
            Some(value) if value.is_number() || value.is_boolean() || keyword == "pattern" => value.to_string(),
            _ => "none".to_owned(),
        };
        let reason = format!("the reader has {}, the writer {writer_value}", reader.keyword(keyword));
        problems.push(Incompatibility::new(&format!("{path}/{keyword}"), reason));
    }

    for keyword in ["const", "enum"] {
        if let Some(problem) = compare_listed(reader, writer, keyword, types, path) {
            problems.push(problem);
        }
    }
    problems
}

/// The keywords with which the reader restricts values of these types more than the writer does.
fn stricter_keywords(reader: Node<'_>, writer: Node<'_>, types: Types) -> Vec<&'static str> {
    let differs = |keyword: &str| reader.get(keyword).is_some_and(|value| value != writer.keyword(keyword));
    let mut keywords = Vec::new();
    if types.has(Types::STRING) && differs("pattern") {
        keywords.push("pattern");
    }
    if types.has(Types::ARRAY) && *reader.keyword("uniqueItems") == true && differs("uniqueItems") {
        keywords.push("uniqueItems");
    }
    // A writer's multiples of 6 suit a reader that wants multiples of 3, but not the other way round.
    if types.has(Types::NUMBER) && !is_multiple(writer.keyword("multipleOf"), reader.keyword("multipleOf")) {
        keywords.push("multipleOf");
    }

    for SizeKeywords { min, max, .. } in SIZES.into_iter().filter(|size| types.has(size.json_type)) {
        if reader.number_or(min, 0.0) > writer.number_or(min, 0.0) {
            keywords.push(min);
        }
        if reader.number_or(max, f64::MAX) < writer.number_or(max, f64::MAX) {
            keywords.push(max);
        }
    }

    if types.has(Types::NUMBER) {
        keywords.extend(BOUNDS.into_iter().filter_map(|side| stricter_bound_keyword(reader, writer, side)));
    }
    keywords
}

/// The keyword of the reader's minimum or maximum, if that is stricter than the writer's.
fn stricter_bound_keyword(reader: Node<'_>, writer: Node<'_>, side: Side) -> Option<&'static str> {
    let reader_bound = bound(reader, side);
    let writer_bound = bound(writer, side);
    let keyword = if reader_bound.is_exclusive { side.exclusive_keyword() } else { side.inclusive_keyword() };
    reader_bound.is_stricter_than(writer_bound, side).then_some(keyword)
}

/// Whether a value satisfies the keywords without subschemas, apart from `type`. `None` if that is not certain.
pub(super) fn accepts(schema: Node<'_>, value: &Value) -> Option<bool> {
    if !can_be_checked_exactly(value) {
        return None;
    }
    if !is_within_limits(schema, value) {
        return Some(false);
    }

    // Patterns are not evaluated here.
    let has_pattern = value.is_string() && schema.get("pattern").is_some();
    if has_pattern { None } else { Some(true) }
}

fn can_be_checked_exactly(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(_) | Value::String(_) => true,
        // Large or fractional numbers may be rounded in a comparison.
        Value::Number(number) => number.as_i64().is_some_and(|integer| i32::try_from(integer).is_ok()),
        // `is_within_limits` does not check the keywords for arrays and objects.
        Value::Array(_) | Value::Object(_) => false,
    }
}

/// Whether a value satisfies the lists of values, and the limits of numbers and of lengths.
pub(super) fn is_within_limits(schema: Node<'_>, value: &Value) -> bool {
    value.as_str().is_none_or(|text| has_allowed_length(schema, text))
        && value.as_f64().is_none_or(|number| is_allowed_number(schema, number))
        && schema.get("const").is_none_or(|constant| is_same(constant, value))
        && schema.keyword("enum").as_array().is_none_or(|choices| choices.iter().any(|choice| is_same(choice, value)))
}

fn has_allowed_length(schema: Node<'_>, text: &str) -> bool {
    let lengths = schema.number_or("minLength", 0.0)..=schema.number_or("maxLength", f64::MAX);
    lengths.contains(&(text.chars().count() as f64))
}

fn is_allowed_number(schema: Node<'_>, number: f64) -> bool {
    // `is_multiple` handles only positive numbers. Zero is a multiple of everything, and the sign does not matter.
    let meets_multiple_of = number == 0.0 || is_multiple(&number.abs().into(), schema.keyword("multipleOf"));
    meets_multiple_of && BOUNDS.into_iter().all(|side| is_within_bound(schema, side, number))
}

fn is_within_bound(schema: Node<'_>, side: Side, number: f64) -> bool {
    // For example, a schema refuses 5 if its maximum is stricter than "at most 5".
    let is_refused = bound(schema, side).is_stricter_than(Bound::inclusive(number), side);
    !is_refused
}

/// Compares two values. Unlike with `==`, 1 and 1.0 are the same.
pub(super) fn is_same(left: &Value, right: &Value) -> bool {
    left == right || (left.is_number() && left.as_f64() == right.as_f64())
}

/// A minimum or a maximum.
#[derive(Clone, Copy)]
struct Bound {
    /// The limit, rounded to the nearest float.
    rounded: f64,
    /// The exact limit minus `rounded`. Only large integers have one: 2^53 + 1 is rounded to 2^53, with an error of 1.
    rounding_error: i128,
    is_exclusive: bool,
}

impl Bound {
    fn inclusive(limit: f64) -> Self {
        Self { rounded: limit, rounding_error: 0, is_exclusive: false }
    }

    /// The bound that allows every number.
    fn unlimited(side: Side) -> Self {
        match side {
            Side::Minimum => Self::inclusive(f64::MIN),
            Side::Maximum => Self::inclusive(f64::MAX),
        }
    }

    /// The inclusive bound for a keyword's value. `None` if that is not a number.
    fn of(limit: &Value) -> Option<Self> {
        let number = limit.as_number()?;
        let rounded = number.as_f64()?;
        let rounding_error = number.as_i128().map_or(0, |integer| integer - rounded as i128);
        Some(Self { rounded, rounding_error, is_exclusive: false })
    }

    fn is_stricter_than(self, other: Self, side: Side) -> bool {
        if self.rounded != other.rounded {
            side.is_tighter(self.rounded, other.rounded)
        } else if self.rounding_error != other.rounding_error {
            side.is_tighter(self.rounding_error, other.rounding_error)
        } else {
            self.is_exclusive && !other.is_exclusive
        }
    }
}

/// The stricter of a schema's inclusive and exclusive limit on one side.
fn bound(schema: Node<'_>, side: Side) -> Bound {
    let exclusive_value = schema.keyword(side.exclusive_keyword());
    let plain_bound = match Bound::of(schema.keyword(side.inclusive_keyword())) {
        // In draft 4 the exclusive keyword is a boolean, which makes `minimum` or `maximum` exclusive.
        Some(bound) => Bound { is_exclusive: *exclusive_value == true, ..bound },
        None => Bound::unlimited(side),
    };

    // In later drafts the exclusive keyword is a limit of its own.
    let Some(bound) = Bound::of(exclusive_value) else { return plain_bound };
    let exclusive_bound = Bound { is_exclusive: true, ..bound };
    if exclusive_bound.is_stricter_than(plain_bound, side) { exclusive_bound } else { plain_bound }
}

/// Whether `number` is a multiple of `factor`. It calculates with decimal digits, because floats such as 0.1 are not exact.
/// A missing `factor` allows everything. Otherwise a missing `number` is not a multiple.
fn is_multiple(number: &Value, factor: &Value) -> bool {
    let Some(Scientific { digits: divisor, exponent: divisor_exponent }) = decimal(factor) else { return true };
    let Some(Scientific { digits, exponent }) = decimal(number) else { return false };

    // The side with the greater exponent gets zeros appended, so that two integers can be divided.
    // For example, 1.5 (15e-1) is a multiple of 0.25 (25e-2), because 150 is a multiple of 25.
    let zeros = exponent.abs_diff(divisor_exponent);
    if divisor_exponent >= exponent {
        // A scaled divisor that overflows is greater than `digits`, so it cannot divide them.
        with_zeros(divisor, zeros).is_some_and(|scaled_divisor| digits % scaled_divisor == 0)
    } else {
        is_divisible_with_zeros(digits, zeros, divisor)
    }
}

/// Appends decimal zeros. `None` if the result overflows.
fn with_zeros(digits: u128, zeros: u32) -> Option<u128> {
    10u128.checked_pow(zeros)?.checked_mul(digits)
}

/// Whether `digits`, with one or more `zeros` appended, is divisible by `divisor`. It keeps only remainders, to avoid overflow.
fn is_divisible_with_zeros(digits: u128, zeros: u32, divisor: u128) -> bool {
    // Each zero adds a factor of 2 and one of 5. The divisor fits into 64 bits, so it has fewer than 64 of either, and
    // further zeros change nothing.
    const MAX_USEFUL_ZEROS: u32 = 64;
    let mut remainder = digits;
    for _ in 0..zeros.min(MAX_USEFUL_ZEROS) {
        remainder = remainder * 10 % divisor;
    }
    remainder == 0
}

/// The number `digits` times ten to the power of `exponent`.
struct Scientific {
    digits: u128,
    exponent: i32,
}

/// Splits a number into its decimal digits and exponent: 1.25 has 125 and -2. `None` unless the value is a positive number.
fn decimal(number: &Value) -> Option<Scientific> {
    let float = number.as_f64().filter(|float| *float > 0.0)?;
    if let Some(integer) = number.as_u64() {
        return Some(Scientific { digits: integer.into(), exponent: 0 });
    }

    // 12.5 is printed as `1.25e1`. Dropping the point lowers the exponent by the two digits after it: 125e-1.
    let text = format!("{float:e}");
    let (mantissa, exponent) = text.split_once('e')?;
    let fraction_length = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i32);
    Some(Scientific {
        digits: mantissa.replace('.', "").parse().ok()?,
        exponent: exponent.parse::<i32>().ok()? - fraction_length,
    })
}

/// Checks that the reader's `const` or `enum` has all values of these types that the writer allows. `None` if it does.
fn compare_listed(
    reader: Node<'_>,
    writer: Node<'_>,
    keyword: &str,
    types: Types,
    path: &str,
) -> Option<Incompatibility> {
    let reader_values: HashSet<&Value> = match reader.get(keyword) {
        Some(constant) if keyword == "const" => HashSet::from([constant]),
        Some(Value::Array(choices)) => choices.iter().collect(),
        // The reader lists no values under this keyword, so it refuses none.
        _ => return None,
    };
    let problem = |reason: String| Incompatibility::new(&format!("{path}/{keyword}"), reason);

    let Some(writer_values) = listed_values(writer) else {
        return Some(problem("the reader accepts only listed values, and the writer has no list".to_owned()));
    };
    for value in writer_values {
        let reader_lacks_it = types.has(Types::of_value(value)) && !reader_values.contains(&value);
        if reader_lacks_it && allows_listed_value(writer, value) {
            return Some(problem(format!("the reader lacks the writer's value {value}")));
        }
    }
    None
}

/// Whether a schema really allows one of its [`listed_values`]. `{"const": 1, "enum": [2]}` lists 1, but does not allow it.
fn allows_listed_value(schema: Node<'_>, value: &Value) -> bool {
    let has_const_and_enum = schema.get("const").is_some() && schema.get("enum").is_some();
    if has_const_and_enum { schema.items_of("enum").contains(value) } else { true }
}
