//! Parses input lines of `lockgate produce`: the reverse of [`super::record_format`].

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use lockgate_common::text::without_mark;
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::{Map, Value};

/// A header's key, and its value unless that is null.
type Header = (String, Option<Bytes>);

#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct RecordContent {
    pub(super) key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
    pub(super) headers: Vec<Header>,
    /// Milliseconds since 1970; by default the time of sending.
    pub(super) timestamp: Option<i64>,
    /// The partition from which `consume` has read the record.
    pub(super) partition: Option<i32>,
    pub(super) lacks_separator: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum LineFormat {
    Text {
        /// The text between key and value. Without it, the whole line is the value.
        separator: Option<String>,
        null_marker: Option<String>,
    },
    /// The output of `lockgate consume --json`.
    Json,
}

impl LineFormat {
    /// Whether to skip the line, because it is blank where JSON is expected. Any other blank line is a record.
    pub(super) fn skips(&self, line: &[u8], values_are_json: bool) -> bool {
        match self {
            Self::Json => is_blank(line),
            Self::Text { .. } if values_are_json && is_blank(line) => {
                // The null marker may itself be blank. Such a line is a tombstone, so only lines with a value are
                // skipped.
                self.parse(&Bytes::copy_from_slice(line)).is_ok_and(|content| content.value.is_some())
            }
            Self::Text { .. } => false,
        }
    }

    pub(super) fn parse(&self, line: &Bytes) -> Result<RecordContent, String> {
        match self {
            Self::Json => parse_json(line),
            Self::Text { separator, null_marker } => {
                let (key, value) = split(line, separator.as_deref());
                let lacks_separator = separator.is_some() && key.is_none();
                let key = key.and_then(|key| unless_null_marker(key, null_marker.as_deref()));
                let value = unless_null_marker(value, null_marker.as_deref());
                Ok(RecordContent { key, value, lacks_separator, ..RecordContent::default() })
            }
        }
    }
}

fn is_blank(line: &[u8]) -> bool {
    json_text(line).is_ok_and(|text| text.trim_ascii().is_empty())
}

fn unless_null_marker(bytes: Bytes, null_marker: Option<&str>) -> Option<Bytes> {
    match null_marker {
        Some(marker) if bytes == marker.as_bytes() => None,
        _ => Some(bytes),
    }
}

/// A line without the separator has no key.
fn split(line: &Bytes, separator: Option<&str>) -> (Option<Bytes>, Bytes) {
    if let Some(separator) = separator
        && let Some(at) = line.windows(separator.len()).position(|window| window == separator.as_bytes())
    {
        return (Some(line.slice(..at)), line.slice(at + separator.len()..));
    }
    (None, line.clone())
}

/// Reads a line as UTF-8 and strips a byte order mark, which concatenated files can have on any line.
pub(super) fn json_text(bytes: &[u8]) -> Result<&str, String> {
    match str::from_utf8(bytes) {
        // JSON has no zero bytes. They are a sign of UTF-16, which can otherwise pass as UTF-8.
        Ok(text) if !text.contains('\0') => Ok(without_mark(text)),
        _ => Err("it is not UTF-8; save the file as UTF-8".to_owned()),
    }
}

/// Words an error in one line of JSON, with advice for the usual mistakes.
pub(super) fn describe_syntax_error(error: &serde_json::Error) -> String {
    let reason = error.to_string().replace("at line 1 column", "at column");
    // A data error means valid JSON of the wrong type, such as an array of records.
    if error.is_data() {
        return format!("{reason}; `jq -c '.[]'` turns an array into lines");
    }
    if error.is_eof() || reason.starts_with("trailing characters") {
        format!("{reason}; each record needs one line of its own, as `jq -c` prints it")
    } else {
        reason
    }
}

/// Parses a JSON line. Each known field is removed from the object, so that only unknown ones remain at the end.
fn parse_json(line: &Bytes) -> Result<RecordContent, String> {
    let line = json_text(line)?;
    let mut fields: Map<String, Value> = serde_json::from_str(line)
        .map_err(|error| format!("it is not a JSON object: {}", describe_syntax_error(&error)))?;

    let partition_number = fields.remove("partition").and_then(|field| field.as_i64());
    let partition = partition_number.and_then(|number| i32::try_from(number).ok());
    // Ignore the other fields with which `consume` says where and how it has read the record.
    for ignored in ["topic", "offset", "delivery_count"] {
        fields.remove(ignored);
    }

    let key = take_bytes(&mut fields, "key")?.into_bytes();
    if fields.contains_key("payload") {
        return Err(
            "it has the format of `kcat -J`; rename \"payload\" to \"value\", and \"ts\" to \"timestamp\"".to_owned()
        );
    }

    // A missing or misspelt value must not become null, which deletes the key from compacted topics.
    let value = match take_bytes(&mut fields, "value")? {
        BytesField::Missing => return Err("it has no value; a null value is written as \"value\":null".to_owned()),
        BytesField::Null => None,
        BytesField::Present(bytes) => Some(bytes),
    };

    let headers = match fields.remove("headers") {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(headers)) => headers.into_iter().map(parse_header).collect::<Result<_, _>>()?,
        Some(Value::Object(_)) => parse_header_object(line)?,
        Some(_) => return Err("headers must be an array or an object".to_owned()),
    };
    let timestamp = match fields.remove("timestamp") {
        None | Some(Value::Null) => None,
        Some(time) => Some(time.as_i64().ok_or("timestamp must be an integer (milliseconds)")?),
    };

    refuse_unknown_fields(&fields)?;
    // Kafka's -1 means that a record has no timestamp.
    let timestamp = timestamp.filter(|time| *time >= 0);
    Ok(RecordContent { key, value, headers, timestamp, partition, lacks_separator: false })
}

fn parse_header(header: Value) -> Result<Header, String> {
    let Value::Object(mut fields) = header else {
        return Err("a header must be an object with key and value".to_owned());
    };
    let Some(Value::String(key)) = fields.remove("key") else { return Err("a header has no key".to_owned()) };
    let value = take_bytes(&mut fields, "value")?.into_bytes();
    refuse_unknown_fields(&fields)?;
    Ok((key, value))
}

/// Parses headers that are written as an object. It reads the line again, because a [`Map`] loses order and repeated
/// keys.
fn parse_header_object(line: &str) -> Result<Vec<Header>, String> {
    #[derive(Deserialize)]
    struct Line {
        #[serde(deserialize_with = "entries")]
        headers: Vec<(String, Value)>,
    }

    fn entries<'a, D: Deserializer<'a>>(parser: D) -> Result<Vec<(String, Value)>, D::Error> {
        parser.deserialize_map(EntriesVisitor)
    }

    let Line { headers } = serde_json::from_str(line).map_err(|error| error.to_string())?;
    let headers = headers.into_iter().map(|(key, value)| match value {
        Value::Null => Ok((key, None)),
        Value::String(text) => Ok((key, Some(text.into()))),
        _ => Err(format!("the header {key:?} must be a string or null; put quotes around its value")),
    });
    headers.collect()
}

/// Collects the entries of a JSON object in their order, including repeated keys.
struct EntriesVisitor;

impl<'a> Visitor<'a> for EntriesVisitor {
    type Value = Vec<(String, Value)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = access.next_entry()? {
            entries.push(entry);
        }
        Ok(entries)
    }
}

fn refuse_unknown_fields(fields: &Map<String, Value>) -> Result<(), String> {
    match fields.keys().next() {
        Some(name) => Err(format!("the field {name:?} is unknown")),
        None => Ok(()),
    }
}

enum BytesField {
    Missing,
    Null,
    Present(Bytes),
}

impl BytesField {
    fn into_bytes(self) -> Option<Bytes> {
        match self {
            Self::Missing | Self::Null => None,
            Self::Present(bytes) => Some(bytes),
        }
    }
}

/// Removes and decodes the field `name` or `name_base64`.
fn take_bytes(fields: &mut Map<String, Value>, name: &str) -> Result<BytesField, String> {
    let plain = fields.remove(name);
    let base64 = fields.remove(&format!("{name}_base64"));
    match (plain, base64) {
        (None, None) => Ok(BytesField::Missing),
        (Some(Value::Null), None) => Ok(BytesField::Null),
        (Some(Value::String(text)), None) => Ok(BytesField::Present(text.into())),
        (Some(_), None) => Err(format!("{name} must be a string or null; encode other JSON as a string")),
        (None, Some(Value::String(text))) => match STANDARD.decode(text) {
            Ok(bytes) => Ok(BytesField::Present(bytes.into())),
            Err(error) => Err(format!("{name}_base64 is not base64: {error}")),
        },
        (None, Some(_)) => Err(format!("{name}_base64 must be a string")),
        (Some(_), Some(_)) => Err(format!("it has both {name} and {name}_base64")),
    }
}

#[cfg(test)]
mod tests {
    use krafka::ConsumerRecord;
    use rand::RngExt;
    use rand::rngs::StdRng;

    use super::super::record_format::{RecordFormat, write_json};
    use super::*;

    fn text(separator: Option<&str>, null_marker: Option<&str>) -> LineFormat {
        LineFormat::Text { separator: separator.map(str::to_owned), null_marker: null_marker.map(str::to_owned) }
    }

    #[test]
    fn split_uses_first_separator() {
        let line = Bytes::from("a::b::c");
        assert_eq!(split(&line, Some("::")), (Some("a".into()), "b::c".into()));
        assert_eq!(split(&line, Some("|")), (None, line.clone()));
        assert_eq!(split(&line, None), (None, line.clone()));
        assert_eq!(split(&Bytes::from("::v"), Some("::")), (Some(Bytes::new()), "v".into()));
        let lacks_separator = |format: LineFormat| format.parse(&line).expect("a record").lacks_separator;
        assert!(
            lacks_separator(text(Some("|"), None))
                && !lacks_separator(text(Some("::"), None))
                && !lacks_separator(text(None, None))
        );
    }

    #[test]
    fn null_marker_replaces_whole_key_or_value_only() {
        let read = |line: &'static str, null_marker| {
            text(Some("\t"), Some(null_marker)).parse(&line.into()).expect("a record")
        };
        assert_eq!(read("k\tNULL", "NULL"), RecordContent { key: Some("k".into()), ..RecordContent::default() });
        assert_eq!(
            read("NULL\tNULLS", "NULL"),
            RecordContent { value: Some("NULLS".into()), ..RecordContent::default() }
        );
        assert_eq!(read("k\t", "").value, None);
    }

    fn random_part(random: &mut StdRng) -> Option<Bytes> {
        const SAMPLES: [&[u8]; 6] = [b"", b"\0\n\r\t\\\"", "größe".as_bytes(), b"\xff\xfe", b"null", b"{\"a\":1}"];
        match random.random_range(0..8) {
            0 => None,
            1..=6 => Some(Bytes::from_static(SAMPLES[random.random_range(0..SAMPLES.len())])),
            _ => Some((0..random.random_range(0..40)).map(|_| random.random::<u8>()).collect()),
        }
    }

    #[test]
    fn parse_reverses_json_output_of_consume() {
        let mut random = lockgate_seed::rng(22);
        for round in 0..500 {
            let mut record = ConsumerRecord::new("t", 3, round, random_part(&mut random), random_part(&mut random));
            record.timestamp = random.random_range(0..i64::MAX);
            let names = ["", "a", "trace id"];
            record.headers =
                (0..random.random_range(0..3)).map(|index| (names[index].into(), random_part(&mut random))).collect();
            let mut line = Vec::new();
            write_json(&record, &mut line).expect("written");
            let read = LineFormat::Json.parse(&line.into()).expect("readable");
            let wanted = RecordContent {
                key: record.key,
                value: record.value,
                headers: record.headers,
                timestamp: Some(record.timestamp),
                partition: Some(3),
                lacks_separator: false,
            };
            assert_eq!(read, wanted);
        }
    }

    #[test]
    fn parse_reverses_text_output_of_consume() {
        let format: RecordFormat = r"%k\t%v".parse().expect("valid");
        for (key, value) in [(Some("k"), Some("v")), (Some("k"), None), (None, Some("")), (None, None)] {
            let record = ConsumerRecord::new("t", 0, 0, key.map(Bytes::from), value.map(Bytes::from));
            let mut line = Vec::new();
            format.write(&record, "NULL", &mut line).expect("written");
            let read = text(Some("\t"), Some("NULL")).parse(&line.into()).expect("readable");
            assert_eq!((read.key, read.value), (record.key, record.value));
        }
    }

    #[test]
    fn headers_may_be_an_object() {
        let line = "\u{feff}{\"value\":\"v\",\"headers\":{\"b\":\"1\",\"a\":null,\"b\":\"2\"}} ";
        let headers = [("b", Some("1")), ("a", None), ("b", Some("2"))];
        let headers = headers.map(|(key, value)| (key.to_owned(), value.map(Bytes::from)));
        assert_eq!(LineFormat::Json.parse(&line.into()).expect("a record").headers, headers);
    }

    #[test]
    fn empty_lines_are_skipped_only_where_json_is_needed() {
        for line in ["", " \t", "\r", "\u{feff}"].map(str::as_bytes) {
            assert!(LineFormat::Json.skips(line, false) && text(Some("\t"), None).skips(line, true));
            assert!(!text(None, None).skips(line, false));
        }
        assert!(!LineFormat::Json.skips(b"{}", false) && !text(None, Some("")).skips(b"", true));
    }

    #[test]
    fn parse_refuses_invalid_json_lines() {
        for (line, reason) in [
            ("plain", "not a JSON object"),
            ("[1]", "not a JSON object"),
            (r#"{"key":"a"}"#, "no value"),
            (r#"{"key":"a","payload":"b"}"#, "kcat -J"),
            (r#"{"key":"a","vlaue":"b"}"#, "no value"),
            (r#"{"value":{"a":1}}"#, "must be a string or null"),
            (r#"{"value":"a","value_base64":"YQ=="}"#, "both value and value_base64"),
            (r#"{"value_base64":"?"}"#, "not base64"),
            (r#"{"value":"a","tiemstamp":5}"#, "tiemstamp"),
            (r#"{"value":"a","timestamp":"now"}"#, "must be an integer"),
            (r#"{"value":"a","headers":"a=b"}"#, "must be an array"),
            (r#"{"value":"a","headers":{"a":1}}"#, "header \"a\" must be a string"),
            ("{", "one line of its own"),
            ("{\"value\":null}\r{\"value\":null}", "one line of its own"),
            ("{\0\"\0", "save the file as UTF-8"),
            (r#"{"value":"a","headers":[{"value":"b"}]}"#, "has no key"),
        ] {
            let error = LineFormat::Json.parse(&line.into()).expect_err(line);
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
