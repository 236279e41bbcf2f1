//! Prints Protobuf records as JSON, which [`super::input`] reads again. The library's own printer cannot do that: it prints a wrapped
//! NaN as null, and fails at an `Any` whose type the schema lacks.

use std::collections::HashMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{DynamicMessage, Kind, MapKey, ReflectMessage, Value};

use super::ProtobufSchema;
use super::records::{ANY, ANY_TYPE_URL, TYPE_KEY, has_own_mapping};
use crate::SchemaError;
use crate::decimal::{Decimal, MAX_DECIMAL_DIGITS};
use crate::exact_json::{push, push_comma, push_key, push_string};

/// The limit for readable JSON (bytes). A small record can give a huge text, because names and defaults take no bytes in it.
const MAX_TEXT_BYTES: usize = 16 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// Protobuf's JSON mapping, with the schema's names of fields.
    Standard,
    /// For people. Fields are shown even if they have their default value. 64-bit integers and decimals are plain numbers, and dates
    /// and times of day are strings, such as `"2024-01-31"` and `"14:00:00"`.
    Readable,
}

impl ProtobufSchema {
    pub(crate) fn decode(&self, bytes: &[u8], style: Style) -> Result<String, SchemaError> {
        let message = self.decode_within_depth(bytes)?;
        let descriptor = message.descriptor();
        let mut printer = Printer { schema: self, style, out: String::new() };

        // The fields of several messages can look the same, so all but the first are named.
        if descriptor == self.message(None)? {
            printer.message(&message)?;
        } else {
            printer.out.push('{');
            push_key(&mut printer.out, TYPE_KEY);
            push_string(&mut printer.out, descriptor.full_name());
            printer.fields(&message)?;
            printer.out.push('}');
        }
        Ok(printer.out)
    }
}

struct Printer<'a> {
    schema: &'a ProtobufSchema,
    style: Style,
    out: String,
}

impl Printer<'_> {
    fn message(&mut self, message: &DynamicMessage) -> Result<(), SchemaError> {
        let descriptor = message.descriptor();
        if has_own_mapping(descriptor.full_name()) && descriptor.full_name() != ANY {
            return self.well_known(message);
        }
        if self.style == Style::Readable
            && let Some(json) = common_type(message)
        {
            self.out.push_str(&json);
            return Ok(());
        }

        self.out.push('{');
        match self.schema.unpack_any(message) {
            Some(inner) => self.any(message, &inner)?,
            None => self.fields(message)?,
        }
        self.out.push('}');
        Ok(())
    }

    /// Prints one of Google's types that has a mapping of its own. A wrapper is printed as its value.
    fn well_known(&mut self, message: &DynamicMessage) -> Result<(), SchemaError> {
        let descriptor = message.descriptor();
        if let Some(field) = descriptor.get_field_by_name("value") {
            return self.value(&message.get_field(&field), &field.kind());
        }

        match serde_json::to_string(message) {
            Ok(json) => self.out.push_str(&json),
            // A time that is out of range is often one in the wrong unit, which its fields show.
            Err(_) if matches!(descriptor.name(), "Timestamp" | "Duration") => {
                self.out.push('{');
                self.fields(message)?;
                self.out.push('}');
            }
            Err(error) => return Err(SchemaError::new(error)),
        }
        Ok(())
    }

    /// Prints the members of an `Any` in the layout of Protobuf's own mapping.
    fn any(&mut self, any: &DynamicMessage, inner: &DynamicMessage) -> Result<(), SchemaError> {
        let url = any.get_field_by_number(ANY_TYPE_URL);
        push_key(&mut self.out, TYPE_KEY);
        push_string(&mut self.out, url.as_deref().and_then(Value::as_str).unwrap_or_default());

        if !has_own_mapping(inner.descriptor().full_name()) {
            return self.fields(inner);
        }
        push_key(&mut self.out, "value");
        self.message(inner)
    }

    fn fields(&mut self, message: &DynamicMessage) -> Result<(), SchemaError> {
        let descriptor = message.descriptor();
        // An unset field is left out if Protobuf can tell "unset" from the default value. Otherwise people see its default.
        let shows_defaults = self.style == Style::Readable;
        let mut fields: Vec<_> = descriptor
            .fields()
            .filter(|field| message.has_field(field) || (shows_defaults && !field.supports_presence()))
            .collect();
        // The last number of a field's path in the descriptor is the position at which its message declares it.
        fields.sort_by_key(|field| field.path().last().copied());

        for field in fields {
            push_key(&mut self.out, field.name());
            self.value(&message.get_field(&field), &field.kind())?;
        }
        for (extension, value) in message.extensions() {
            push_key(&mut self.out, extension.json_name());
            self.value(value, &extension.kind())?;
        }
        Ok(())
    }

    fn value(&mut self, value: &Value, kind: &Kind) -> Result<(), SchemaError> {
        let out = &mut self.out;
        let is_standard = self.style == Style::Standard;
        if !is_standard && out.len() > MAX_TEXT_BYTES {
            return Err(SchemaError::new(format!("the record has more than {} MiB as JSON", MAX_TEXT_BYTES >> 20)));
        }

        match value {
            Value::Bool(value) => push(out, value),
            Value::I64(number) if is_standard => push(out, format_args!("\"{number}\"")),
            Value::U64(number) if is_standard => push(out, format_args!("\"{number}\"")),
            Value::I32(number) => push(out, number),
            Value::I64(number) => push(out, number),
            Value::U32(number) => push(out, number),
            Value::U64(number) => push(out, number),
            Value::F32(number) => push_float(out, *number),
            Value::F64(number) => push_float(out, *number),
            Value::String(text) => push_string(out, text),
            Value::Bytes(bytes) => push_string(out, &BASE64_STANDARD.encode(bytes)),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|symbols| symbols.get_value(*number)) {
                Some(symbol) if symbol.full_name() == "google.protobuf.NULL_VALUE" => out.push_str("null"),
                Some(symbol) => push_string(out, symbol.name()),
                None => push(out, number),
            },
            Value::Message(message) => self.message(message)?,
            Value::List(items) => {
                out.push('[');
                for item in items {
                    push_comma(&mut self.out);
                    self.value(item, kind)?;
                }
                self.out.push(']');
            }
            Value::Map(entries) => self.map(entries, kind)?,
        }
        Ok(())
    }

    /// Prints a map as an object with sorted keys. `entry_kind` is the message for the map's entries.
    fn map(&mut self, entries: &HashMap<MapKey, Value>, entry_kind: &Kind) -> Result<(), SchemaError> {
        let value_kind = entry_kind.as_message().map_or(Kind::Bytes, |entry| entry.map_entry_value_field().kind());
        let mut entries: Vec<_> = entries.iter().collect();
        entries.sort_unstable_by_key(|(key, _)| *key);

        self.out.push('{');
        for (key, item) in entries {
            push_key(&mut self.out, &key_text(key));
            self.value(item, &value_kind)?;
        }
        self.out.push('}');
        Ok(())
    }
}

/// Prints a float as a number. NaN and infinity become strings, because JSON has no numbers for them.
fn push_float<F: Copy + Into<f64> + serde::Serialize>(out: &mut String, number: F) {
    let double: f64 = number.into();
    match serde_json::to_string(&number) {
        Ok(json) if double.is_finite() => out.push_str(&json),
        _ if double.is_nan() => push_string(out, "NaN"),
        _ if double > 0.0 => push_string(out, "Infinity"),
        _ => push_string(out, "-Infinity"),
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(value) => value.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}

/// The readable JSON of a decimal, a date or a time of day. Returns `None` for other types and for
/// invalid values, which the caller then prints field by field.
fn common_type(message: &DynamicMessage) -> Option<String> {
    match message.descriptor().full_name() {
        "confluent.type.Decimal" => confluent_decimal(message),
        "google.type.Decimal" => google_decimal(message),
        "google.type.Date" => date(message),
        "google.type.TimeOfDay" => time_of_day(message),
        _ => None,
    }
}

fn confluent_decimal(message: &DynamicMessage) -> Option<String> {
    let unscaled_value = message.get_field_by_name("value")?;
    let scale = message.get_field_by_name("scale")?.as_i32()?;
    let precision = message.get_field_by_name("precision")?.as_u32()?;
    let number = Decimal::from_bytes(unscaled_value.as_bytes()?, scale.into())?;

    // Confluent's libraries round the number to its precision, so its digits alone would be another value.
    let is_rounded = precision > 0 && (precision as usize) < number.precision();
    if is_rounded { None } else { Some(number.to_json()) }
}

fn google_decimal(message: &DynamicMessage) -> Option<String> {
    let text = message.get_field_by_name("value")?;
    let number = Decimal::parse(text.as_str()?)?;
    // A short text such as `1e-999999` would be written out with too many digits.
    if number.scale().unsigned_abs() > MAX_DECIMAL_DIGITS as u64 {
        return None;
    }
    Some(number.to_json())
}

fn date(message: &DynamicMessage) -> Option<String> {
    let year = field_up_to(message, "year", 9_999)?;
    let month = field_up_to(message, "month", 12)?;
    let day = field_up_to(message, "day", 31)?;
    Some(format!("\"{year:04}-{month:02}-{day:02}\""))
}

fn time_of_day(message: &DynamicMessage) -> Option<String> {
    // The type allows 24:00:00 and leap seconds.
    let hours = field_up_to(message, "hours", 24)?;
    let minutes = field_up_to(message, "minutes", 59)?;
    let seconds = field_up_to(message, "seconds", 60)?;
    let nanos = field_up_to(message, "nanos", 999_999_999)?;

    let padded_fraction = format!(".{nanos:09}");
    let fraction = padded_fraction.trim_end_matches('0').trim_end_matches('.');
    Some(format!("\"{hours:02}:{minutes:02}:{seconds:02}{fraction}\""))
}

/// The value of an `int32` field, if it is from 0 to `max`.
fn field_up_to(message: &DynamicMessage, name: &str, max: i32) -> Option<i32> {
    message.get_field_by_name(name)?.as_i32().filter(|number| (0..=max).contains(number))
}

#[cfg(test)]
mod tests {
    use crate::{Budget, Notation, Schema, SchemaType};

    fn readable(definitions: &str, record: &str) -> String {
        let imports = ["confluent/type/decimal", "google/type/decimal", "google/type/date", "google/type/timeofday"]
            .into_iter()
            .chain(["google/protobuf/timestamp", "google/protobuf/any"]);
        let imports: String = imports.map(|file| format!("import \"{file}.proto\";")).collect();
        let text = format!("syntax = \"proto3\"; {imports} {definitions}");
        let schema = Schema::parse(SchemaType::Protobuf, &text, &[], &Budget::for_request()).expect("a schema");
        let encoded = schema.encode_text(record, None, Notation::Logical).expect("a record");
        schema.decode_readable(&encoded.bytes).expect("it is decoded")
    }

    #[test]
    fn fields_are_in_the_order_of_the_schema_with_their_defaults() {
        let schema = "message M { int64 z = 9; oneof o { string y = 7; int32 unset = 8; } int32 count = 1; M next = 2; \
                      map<int32, E> m = 3; repeated float f = 4; bytes b = 5; } enum E { A = 0; B = 1; }";
        let record = r#"{"z":9007199254740993,"y":"ü","m":{"10":"B","9":7},"f":[0.1,"NaN"],"b":"/w=="}"#;
        let expected = r#"{"z":9007199254740993,"y":"ü","count":0,"m":{"9":7,"10":"B"},"f":[0.1,"NaN"],"b":"/w=="}"#;
        assert_eq!(readable(schema, record), expected);
    }

    #[test]
    fn decimals_and_times_are_written_as_usual() {
        for (kind, stored, expected) in [
            ("confluent.type.Decimal", r#"{"value":"B88=","scale":2}"#, "19.99"),
            ("google.type.Decimal", r#"{"value":"-.50"}"#, "-0.50"),
            ("google.type.Decimal", r#"{"value":"1e-2000000000"}"#, r#"{"value":"1e-2000000000"}"#),
            ("google.type.Date", r#"{"year":2024,"month":1,"day":31}"#, r#""2024-01-31""#),
            ("google.type.Date", r#"{"month":13}"#, r#"{"year":0,"month":13,"day":0}"#),
            ("google.type.TimeOfDay", r#"{"hours":9,"seconds":10}"#, r#""09:00:10""#),
            ("google.type.TimeOfDay", r#"{"nanos":250000000}"#, r#""00:00:00.25""#),
            ("google.protobuf.Timestamp", r#""2024-01-31T12:30:00Z""#, r#""2024-01-31T12:30:00Z""#),
            (
                "google.protobuf.Any",
                r#"{"@type":"type.googleapis.com/google.type.Decimal","value":"1.5"}"#,
                r#"{"@type":"type.googleapis.com/google.type.Decimal","value":"1.5"}"#,
            ),
        ] {
            let printed = readable(&format!("message M {{ {kind} v = 1; }}"), &format!(r#"{{"v":{stored}}}"#));
            assert_eq!(printed, format!(r#"{{"v":{expected}}}"#));
        }
    }
}
