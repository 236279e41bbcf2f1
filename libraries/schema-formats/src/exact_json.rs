//! JSON whose numbers keep their digits. It also takes a fraction of the memory of a [`Value`].

use std::borrow::Cow;
use std::fmt::{self, Write};

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};

use crate::decimal::Decimal;
use crate::{Budget, SchemaError};

/// Memory for a value or a key, including the allocator's overhead (bytes).
const NODE_BYTES: usize = 48;
/// The work of parsing: an amount for each value or key, and one step for this many bytes of text.
const NODE_STEPS: usize = 2;
const TEXT_BYTES_PER_STEP: usize = 16;

#[derive(Debug, PartialEq)]
pub(crate) enum Json<'a> {
    Null,
    Bool(bool),
    /// A number as it was written.
    Number(Cow<'a, str>),
    String(Cow<'a, str>),
    Array(Vec<Self>),
    /// An object's entries, sorted by key. If the text repeats a key, only its last value is kept.
    Object(Vec<(Cow<'a, str>, Self)>),
}

/// Whether both texts are JSON with the same content. Numbers are compared by their exact values, so `1.0` equals `1`.
pub fn is_same_json(first: &str, second: &str) -> bool {
    let Some(first) = comparable_text(first) else { return false };
    comparable_text(second) == Some(first)
}

/// A text that is the same for all spellings of this JSON. `None` if it is invalid.
fn comparable_text(text: &str) -> Option<String> {
    let mut out = String::new();
    // The text is only compared, so the `Debug` form of a number is good enough.
    Json::parse(text).ok()?.write(&mut out, |out, number| match Decimal::parse(number) {
        Some(decimal) => push(out, format_args!("{:?}", decimal.normalized())),
        None => out.push_str(number),
    });
    Some(out)
}

impl<'a> Json<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, SchemaError> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let mut numbers = NumberTokens { rest: text };
        let invalid = |error: serde_json::Error| SchemaError::new(format!("invalid JSON: {error}"));

        let json = JsonVisitor { numbers: &mut numbers }.deserialize(&mut parser).map_err(invalid)?;
        parser.end().map_err(invalid)?;
        Ok(json)
    }

    pub(crate) fn parse_within(text: &'a str, budget: &Budget) -> Result<Self, SchemaError> {
        // Each value or key but the first follows one of these characters, so this is an upper bound.
        let nodes = 1 + text.bytes().filter(|byte| b"[{,:".contains(byte)).count();
        budget.spend(NODE_STEPS * nodes + text.len() / TEXT_BYTES_PER_STEP)?;
        budget.reserve(nodes * NODE_BYTES + text.len())?;
        Self::parse(text)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let entries = self.entries();
        let index = entries.binary_search_by(|(other, _)| other.as_ref().cmp(key)).ok()?;
        let (_, value) = &entries[index];
        Some(value)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn get_str(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    /// A number without a fraction or an exponent, if `T` can hold it.
    pub(crate) fn integer<T: std::str::FromStr>(&self) -> Option<T> {
        if let Self::Number(text) = self { text.parse().ok() } else { None }
    }

    /// The items of an array. Other values have none.
    pub(crate) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    /// The entries of an object. Other values have none.
    pub(crate) fn entries(&self) -> &[(Cow<'a, str>, Self)] {
        if let Self::Object(entries) = self { entries } else { &[] }
    }

    /// A copy that outlives the text.
    pub(crate) fn detached(&self) -> Json<'static> {
        let copy = |text: &str| Cow::Owned(text.to_owned());
        match self {
            Self::Null => Json::Null,
            Self::Bool(value) => Json::Bool(*value),
            Self::Number(text) => Json::Number(copy(text)),
            Self::String(text) => Json::String(copy(text)),
            Self::Array(items) => Json::Array(items.iter().map(Self::detached).collect()),
            Self::Object(entries) => {
                Json::Object(entries.iter().map(|(key, value)| (copy(key), value.detached())).collect())
            }
        }
    }

    /// The memory that the copy from [`Self::detached`] takes.
    pub(crate) fn detached_bytes(&self) -> usize {
        let contents: usize = match self {
            Self::Null | Self::Bool(_) => 0,
            Self::Number(text) | Self::String(text) => text.len(),
            Self::Array(items) => items.iter().map(Self::detached_bytes).sum(),
            Self::Object(entries) => {
                entries.iter().map(|(key, value)| NODE_BYTES + key.len() + value.detached_bytes()).sum()
            }
        };
        NODE_BYTES + contents
    }

    fn shrink(&mut self) {
        match self {
            Self::Array(items) => items.shrink_to_fit(),
            Self::Object(entries) => entries.shrink_to_fit(),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => {}
        }
    }

    pub(crate) fn to_value(&self, number: &mut impl FnMut(&str) -> Value) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Number(text) => number(text),
            Self::String(text) => text.as_ref().into(),
            Self::Array(items) => items.iter().map(|item| item.to_value(number)).collect(),
            Self::Object(entries) => {
                entries.iter().map(|(key, value)| (key.as_ref(), value.to_value(number))).collect()
            }
        }
    }

    pub(crate) fn to_text(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, String::push_str);
        out
    }

    /// Appends the same text that a [`Value`] would print, so that `1.50` and `1.5` give the same result.
    pub(crate) fn write_normalized(&self, out: &mut String) {
        self.write(out, |out, text| push(out, nearest_number(text)));
    }

    /// Appends the JSON text. `number` appends each number, given its original text.
    pub(crate) fn write(&self, out: &mut String, number: fn(&mut String, &str)) {
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => push(out, value),
            Self::Number(text) => number(out, text),
            Self::String(text) => push_string(out, text),
            Self::Array(items) => {
                out.push('[');
                for item in items {
                    push_comma(out);
                    item.write(out, number);
                }
                out.push(']');
            }
            Self::Object(entries) => {
                out.push('{');
                for (key, value) in entries {
                    push_key(out, key);
                    value.write(out, number);
                }
                out.push('}');
            }
        }
    }
}

/// The integer of 64 bits or the double that is nearest to the text of a [`Json::Number`].
pub(crate) fn nearest_number(text: &str) -> Value {
    text.parse::<Number>().map_or(Value::Null, Value::Number)
}

pub(crate) fn push(out: &mut String, value: impl fmt::Display) {
    write!(out, "{value}").expect("writing to a string does not fail");
}

pub(crate) fn push_string(out: &mut String, text: &str) {
    push(out, Value::from(text));
}

/// Appends the comma before an item or entry, unless it is the first of its array or object.
pub(crate) fn push_comma(out: &mut String) {
    if !out.ends_with(['[', '{']) {
        out.push(',');
    }
}

pub(crate) fn push_key(out: &mut String, key: &str) {
    push_comma(out);
    push_string(out, key);
    out.push(':');
}

/// Replaces `//` and `/* */` comments by spaces, so that errors name the same lines and columns.
pub(crate) fn without_comments(text: &str) -> Cow<'_, str> {
    let mut out = String::new();
    // `out` has the text before `copied_until`, which is the end of the last comment.
    let mut copied_until = 0;
    let mut position = 0;
    while let Some(distance) = text[position..].find(['"', '/']) {
        position += distance;
        let rest = &text[position..];
        if rest.starts_with('"') {
            position += string_length(rest);
            continue;
        }

        // A slash that starts no comment is invalid JSON. It stays in the text, so that the parser reports it.
        let Some(length) = comment_length(rest) else { break };
        out.push_str(&text[copied_until..position]);
        out.extend(rest[..length].bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
        position += length;
        copied_until = position;
    }

    let has_comments = copied_until > 0;
    if has_comments { Cow::Owned(out + &text[copied_until..]) } else { Cow::Borrowed(text) }
}

/// The length of the comment at the start of `text`. `None` if there is no comment, or if it is never closed.
fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    let content_length = text.strip_prefix("/*")?.find("*/")?;
    Some(content_length + "/**/".len())
}

/// The length of the string at the start of `text`, with its quotes.
pub fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (index, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return index + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}

/// The numbers in valid JSON, as they are written.
pub(crate) fn number_texts(json: &str) -> impl Iterator<Item = &str> {
    let mut numbers = NumberTokens { rest: json };
    std::iter::repeat_with(move || numbers.take_text()).take_while(|text| !text.is_empty())
}

/// A second cursor in the JSON text, which finds the original digits of numbers. serde_json gives a visitor only the rounded value
/// of a number. But it visits the numbers in the order of the text, so each visit takes the next number from this cursor.
struct NumberTokens<'a> {
    rest: &'a str,
}

impl<'a> NumberTokens<'a> {
    fn take(&mut self) -> Json<'a> {
        Json::Number(self.take_text().into())
    }

    /// The text of the next number. It is empty after the last one.
    fn take_text(&mut self) -> &'a str {
        loop {
            let Some(start) = self.rest.find(|letter| matches!(letter, '"' | '-' | '0'..='9')) else { return "" };
            self.rest = &self.rest[start..];
            if !self.rest.starts_with('"') {
                break;
            }
            self.rest = &self.rest[string_length(self.rest)..];
        }

        let length = self.rest.find(|letter| !matches!(letter, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
        let (token, rest) = self.rest.split_at(length.unwrap_or(self.rest.len()));
        self.rest = rest;
        token
    }
}

struct JsonVisitor<'t, 'a> {
    numbers: &'t mut NumberTokens<'a>,
}

impl<'a> DeserializeSeed<'a> for JsonVisitor<'_, 'a> {
    type Value = Json<'a>;

    fn deserialize<D: Deserializer<'a>>(self, parser: D) -> Result<Json<'a>, D::Error> {
        let mut json = parser.deserialize_any(self)?;
        json.shrink();
        Ok(json)
    }
}

impl<'a> Visitor<'a> for JsonVisitor<'_, 'a> {
    type Value = Json<'a>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Json<'a>, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json<'a>, E> {
        Ok(Json::Bool(value))
    }

    fn visit_i64<E>(self, _: i64) -> Result<Json<'a>, E> {
        Ok(self.numbers.take())
    }

    fn visit_u64<E>(self, _: u64) -> Result<Json<'a>, E> {
        Ok(self.numbers.take())
    }

    fn visit_f64<E>(self, _: f64) -> Result<Json<'a>, E> {
        Ok(self.numbers.take())
    }

    fn visit_borrowed_str<E>(self, text: &'a str) -> Result<Json<'a>, E> {
        Ok(Json::String(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Json<'a>, E> {
        Ok(Json::String(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut access: A) -> Result<Json<'a>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(JsonVisitor { numbers: self.numbers })? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut access: A) -> Result<Json<'a>, A::Error> {
        let mut entries = Vec::new();
        while let Some(Json::String(key)) = access.next_key_seed(JsonVisitor { numbers: self.numbers })? {
            let value = access.next_value_seed(JsonVisitor { numbers: self.numbers })?;
            entries.push((key, value));
        }

        // Keep the last value of a repeated key: the reversal puts it first, the stable sort leaves it first, and `dedup_by`
        // keeps the first.
        entries.reverse();
        entries.sort_by(|(left, _), (right, _)| left.cmp(right));
        entries.dedup_by(|(left, _), (right, _)| left == right);
        Ok(Json::Object(entries))
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn numbers_keep_their_digits() {
        let text = r#"{"b":"1 \" 2\\","3":[1.10,true,-0,1E+2],"a":7,"a":12345678901234567.89}"#;
        let printed = Json::parse(text).expect("valid").to_text();
        assert_eq!(printed, r#"{"3":[1.10,true,-0,1E+2],"a":12345678901234567.89,"b":"1 \" 2\\"}"#);
    }

    #[test]
    fn comments_become_spaces() {
        assert_eq!(without_comments("[1,// \"ä\r\n\"//\"/* a\n*/]//"), "[1,      \r\n\"//\"    \n  ]  ");
        assert_eq!(without_comments("1 /*/ 2"), "1 /*/ 2");
    }

    #[test]
    fn random_texts_are_read_as_serde_json_reads_them() {
        let parts =
            ["[", "]", "{", "}", ",", "\"a\":", "\"1\":", "\"\\\"2ä\"", "-1", "0.50", "e3", "false", " ", "/", "\""];
        let mut random = lockgate_seed::rng(1);
        let mut valid = 0;
        for _ in 0..50_000 {
            let text: String =
                (0..random.random_range(1..7)).filter_map(|_| parts.choose(&mut random).copied()).collect();
            let text = format!("[{text},2]");
            let text = without_comments(&text);
            let normalized = Json::parse(&text).ok().map(|json| {
                let mut out = String::new();
                json.write_normalized(&mut out);
                out
            });
            valid += usize::from(normalized.is_some());
            assert_eq!(normalized, serde_json::from_str::<Value>(&text).ok().map(|value| value.to_string()), "{text}");
        }
        assert!(valid > 1_000, "only {valid} texts");
    }
}
