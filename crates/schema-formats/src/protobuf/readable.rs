//! Protobuf records as JSON for people. Unlike Protobuf's own mapping, it has the fields in the order of the schema, also those with
//! their default value, and integers, decimals, dates and times of day as they are usually written.

use std::collections::HashMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::{DynamicMessage, Kind, MapKey, ReflectMessage, Value};

use super::ProtobufSchema;
use crate::SchemaError;
use crate::decimal::{Decimal, MAX_DECIMAL_DIGITS};
use crate::exact_json::{push, push_comma, push_key, push_string};

/// Names and default values take no bytes in a record, so its text needs a limit of its own (bytes).
const MAX_TEXT_BYTES: usize = 16 << 20;

impl ProtobufSchema {
    pub(crate) fn decode_readable(&self, bytes: &[u8]) -> Result<String, SchemaError> {
        let mut printer = Printer { schema: self, out: String::new() };
        printer.message(&self.decode_within_depth(bytes)?)?;
        Ok(printer.out)
    }
}

struct Printer<'a> {
    schema: &'a ProtobufSchema,
    out: String,
}

impl Printer<'_> {
    fn message(&mut self, message: &DynamicMessage) -> Result<(), SchemaError> {
        if let Some(json) = common_type(message) {
            self.out.push_str(&json);
            return Ok(());
        }

        self.out.push('{');
        match self.schema.unpack_any(message) {
            Some(inner) => {
                push_key(&mut self.out, "@type");
                push_string(&mut self.out, inner.descriptor().full_name());
                push_key(&mut self.out, "value");
                self.message(&inner)?;
            }
            None => self.fields(message)?,
        }
        self.out.push('}');
        Ok(())
    }

    fn fields(&mut self, message: &DynamicMessage) -> Result<(), SchemaError> {
        let descriptor = message.descriptor();
        let mut fields: Vec<_> =
            descriptor.fields().filter(|field| !field.supports_presence() || message.has_field(field)).collect();
        // The end of a field's path is its position in the schema.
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
        if out.len() > MAX_TEXT_BYTES {
            return Err(SchemaError::new(format!("the record has more than {} MiB as JSON", MAX_TEXT_BYTES >> 20)));
        }

        match value {
            Value::Bool(value) => push(out, value),
            Value::I32(number) => push(out, number),
            Value::I64(number) => push(out, number),
            Value::U32(number) => push(out, number),
            Value::U64(number) => push(out, number),
            Value::F32(number) => push_float(out, *number),
            Value::F64(number) => push_float(out, *number),
            Value::String(text) => push_string(out, text),
            Value::Bytes(bytes) => push_string(out, &BASE64_STANDARD.encode(bytes)),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|symbols| symbols.get_value(*number)) {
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

/// Prints NaN and infinity as strings, because JSON has no numbers for them.
fn push_float<F: Copy + Into<f64> + serde::Serialize>(out: &mut String, number: F) {
    let double: f64 = number.into();
    match serde_json::to_string(&number) {
        Ok(json) if double.is_finite() => out.push_str(&json),
        _ => push_string(out, &double.to_string()),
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

/// The JSON of a type of Google or Confluent that has a notation of its own. `None` also if the value is invalid for its type.
fn common_type(message: &DynamicMessage) -> Option<String> {
    let field = |name: &str| message.get_field_by_name(name);
    let field_up_to = |name: &str, max: i32| field(name)?.as_i32().filter(|number| (0..=max).contains(number));

    match message.descriptor().full_name() {
        "confluent.type.Decimal" => {
            Some(Decimal::from_bytes(field("value")?.as_bytes()?, field("scale")?.as_i32()?.into())?.to_string())
        }
        "google.type.Decimal" => {
            let number = Decimal::parse(field("value")?.as_str()?)?;
            (number.scale().unsigned_abs() <= MAX_DECIMAL_DIGITS as u64).then(|| number.to_string())
        }
        "google.type.Date" => Some(format!(
            "\"{:04}-{:02}-{:02}\"",
            field_up_to("year", 9_999)?,
            field_up_to("month", 12)?,
            field_up_to("day", 31)?
        )),
        "google.type.TimeOfDay" => {
            let hours = field_up_to("hours", 24)?;
            let minutes = field_up_to("minutes", 59)?;
            let seconds = field_up_to("seconds", 60)?;
            let fraction = format!(".{:09}", field_up_to("nanos", 999_999_999)?);
            Some(format!(
                "\"{hours:02}:{minutes:02}:{seconds:02}{}\"",
                fraction.trim_end_matches('0').trim_end_matches('.')
            ))
        }
        "google.protobuf.Int64Value" => Some(field("value")?.as_i64()?.to_string()),
        "google.protobuf.UInt64Value" => Some(field("value")?.as_u64()?.to_string()),
        "google.protobuf.Any" => None,
        name if name.starts_with("google.protobuf.") => serde_json::to_string(message).ok(),
        _ => None,
    }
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
                r#"{"@type":"google.type.Decimal","value":1.5}"#,
            ),
        ] {
            let printed = readable(&format!("message M {{ {kind} v = 1; }}"), &format!(r#"{{"v":{stored}}}"#));
            assert_eq!(printed, format!(r#"{{"v":{expected}}}"#));
        }
    }
}
