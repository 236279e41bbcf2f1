//! Converts records between JSON text and the format of their schema. Numbers keep their digits.
//!
//! The library for JSON Schema sees numbers as doubles, in which 12345678901234567.89 is an integer. So a record with
//! such a number is checked a second time, as a *probe*: a copy in which the number is replaced by a double that has a fraction.
//! The library refuses the probe if the schema needs an integer there.
//!
//! | The number                | Its value             | Passes as an integer |
//! |---------------------------|-----------------------|----------------------|
//! | as written                | 12345678901234567.89  | should not           |
//! | as the nearest double     | 12345678901234568     | yes                  |
//! | in the probe (not stored) | 4503599627370495.5    | no                   |

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::avro::FieldOrder;
use crate::decimal::Decimal;
use crate::exact_json::{Json, nearest_number};
use crate::protobuf::Style;
use crate::{Format, Schema, SchemaError};

/// The largest double that has a fraction. From 2^52 on, all doubles are integers.
const LARGEST_WITH_FRACTION: f64 = (1u64 << 52) as f64 - 0.5;

/// How JSON shows the logical types of Avro.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// They are written like their underlying types, as in Avro's JSON encoding. The input may also have a number for a decimal.
    Underlying,
    /// They are written as people write them: `19.99`, `"2024-01-31"`.
    Logical,
}

#[derive(Debug, PartialEq, Eq)]
pub struct EncodedRecord {
    /// The encoded record, without the schema's id.
    pub bytes: Vec<u8>,
    /// A warning about the first value that may not be stored as it was meant.
    pub warning: Option<String>,
}

impl Schema {
    /// Encodes a record that is given as JSON. For Protobuf, `message` or the key `@type` may name another message than the first.
    pub fn encode_text(
        &self,
        text: &str,
        message: Option<&str>,
        notation: Notation,
    ) -> Result<EncodedRecord, SchemaError> {
        let record = Json::parse(text)?;

        let bytes = match &self.0 {
            Format::Avro(schema) => return schema.encode(&record, text.len(), notation),
            Format::Json(schema) => {
                schema.check_record(&record.to_value(&mut nearest_number))?;
                if let Some(probe) = probe_of(&record) {
                    schema.check_record(&probe)?;
                }
                record.to_text().into_bytes()
            }
            Format::Protobuf(schema) => schema.encode(&record, message)?,
        };
        Ok(EncodedRecord { bytes, warning: None })
    }

    /// Decodes the bytes that follow a schema's id. The text has no whitespace, and its keys are sorted.
    pub fn decode_text(&self, bytes: &[u8], notation: Notation) -> Result<String, SchemaError> {
        match &self.0 {
            Format::Avro(schema) => schema.decode(bytes, notation, FieldOrder::Sorted),
            Format::Json(_) => compact_sorted(str::from_utf8(bytes).map_err(SchemaError::new)?),
            Format::Protobuf(schema) => compact_sorted(&schema.decode(bytes, Style::Standard)?),
        }
    }

    /// Like [`Self::decode_text`], for people: fields are in the order of the schema, and decimals and times as people write them.
    /// A record of a JSON schema stays as it is stored.
    pub fn decode_readable(&self, bytes: &[u8]) -> Result<String, SchemaError> {
        match &self.0 {
            Format::Avro(schema) => schema.decode(bytes, Notation::Logical, FieldOrder::Declared),
            Format::Json(_) => {
                let text = str::from_utf8(bytes).map_err(SchemaError::new)?;
                serde_json::from_str::<IgnoredAny>(text)
                    .map_err(|error| SchemaError::new(format!("invalid JSON: {error}")))?;
                Ok(text.to_owned())
            }
            Format::Protobuf(schema) => schema.decode(bytes, Style::Readable),
        }
    }
}

fn compact_sorted(json: &str) -> Result<String, SchemaError> {
    Ok(Json::parse(json)?.to_text())
}

/// Whether the text is a number whose exact value is not an integer.
fn has_fraction(text: &str) -> bool {
    Decimal::parse(text).is_some_and(|number| number.normalized().scale() > 0)
}

/// Builds the probe of a record, by replacing each number that only looks like an integer after rounding to a double.
/// Returns `None` if there is no such number, so that no probe is needed.
fn probe_of(record: &Json<'_>) -> Option<Value> {
    let mut replaced_count = 0u32;
    let probe = record.to_value(&mut |text| {
        let rounded_value = nearest_number(text);
        let Some(double) = rounded_value.as_f64() else { return rounded_value };
        let only_looks_like_integer = double.fract() == 0.0 && has_fraction(text);
        if !only_looks_like_integer {
            return rounded_value;
        }

        let replacement = double_with_fraction(double, replaced_count);
        replaced_count += 1;
        replacement.into()
    });

    if replaced_count == 0 { None } else { Some(probe) }
}

/// A double that has a fraction and the sign of `integer`, and that is close to `integer` where doubles allow that.
fn double_with_fraction(integer: f64, earlier_replacements: u32) -> f64 {
    // A tiny number, such as 1e-999, has been rounded to zero.
    if integer == 0.0 {
        return f64::MIN_POSITIVE.copysign(integer);
    }

    // The next double towards zero has a fraction, unless it is too large. Large numbers are therefore capped. The cap shrinks with
    // each replacement, so that they do not all become equal and fail `uniqueItems`.
    let max_magnitude = LARGEST_WITH_FRACTION - f64::from(earlier_replacements);
    let magnitude = integer.abs().next_down().min(max_magnitude);
    magnitude.copysign(integer)
}

#[cfg(test)]
impl Schema {
    pub(crate) fn encode(&self, record: &Value, message: Option<&str>) -> Result<Vec<u8>, SchemaError> {
        Ok(self.encode_text(&record.to_string(), message, Notation::Underlying)?.bytes)
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<Value, SchemaError> {
        serde_json::from_str(&self.decode_text(bytes, Notation::Underlying)?).map_err(SchemaError::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Budget, SchemaType};

    fn stored(kind: SchemaType, schema: &str, record: &str) -> Result<String, SchemaError> {
        let schema = Schema::parse(kind, schema, &[], &Budget::for_request())?;
        schema.decode_text(&schema.encode_text(record, None, Notation::Underlying)?.bytes, Notation::Underlying)
    }

    #[test]
    fn readable_records_keep_the_order_of_their_fields() {
        let avro = r#"{"type":"record","name":"R","fields":[
            {"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":6,"scale":2}},
            {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;
        let record = r#"{"total":19.90,"at":"2024-01-31T12:30:00.000Z"}"#;
        let parse = |kind, text| Schema::parse(kind, text, &[], &Budget::for_request()).expect("a schema");
        let avro = parse(SchemaType::Avro, avro);
        let json = parse(SchemaType::Json, "{}");
        let encoded = avro.encode_text(record, None, Notation::Logical).expect("valid").bytes;
        assert_eq!(avro.decode_readable(&encoded).as_deref(), Ok(record));
        assert_eq!(json.decode_readable(record.as_bytes()).as_deref(), Ok(record));
        assert!(json.decode_readable(b"{").is_err());
    }

    #[test]
    fn json_numbers_keep_their_digits() {
        let numbers = r#"{"items":{"type":"number","minimum":0},"uniqueItems":true}"#;
        let record = "[12345678901234567.89,22345678901234567.89,1.10,123456789012345678901234567890]";
        assert_eq!(stored(SchemaType::Json, numbers, record).as_deref(), Ok(record));
        let integer = |record| stored(SchemaType::Json, r#"{"type":"integer"}"#, record);
        assert_eq!(integer("18446744073709551617").as_deref(), Ok("18446744073709551617"));
        for record in ["12345678901234567.89", "1.00000000000000000001", "1e-400"] {
            assert!(integer(record).is_err(), "{record}");
        }
    }

    #[test]
    fn protobuf_numbers_keep_their_digits() {
        let schema = "syntax = \"proto3\"; message M { int64 i = 1; uint64 u = 2; float f = 3; double d = 4; }";
        let stored = |record| stored(SchemaType::Protobuf, schema, record);
        let printed = stored(r#"{"i":9007199254740993.0,"u":18446744073709551615,"f":0.1,"d":1e300}"#).expect("valid");
        let expected =
            format!(r#"{{"d":{},"f":0.1,"i":"9007199254740993","u":"18446744073709551615"}}"#, Value::from(1e300));
        assert_eq!(printed, expected);
        for record in
            [r#"{"i":12345678901234567.89}"#, r#"{"u":18446744073709551616}"#, r#"{"i":-9223372036854775809}"#]
        {
            assert!(stored(record).is_err(), "{record}");
        }
    }
}
