//! Prints consumed records: with a format like kcat's, or as one JSON object per line.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use krafka::ConsumerRecord;
use serde::Serialize;
use serde_json::{Map, Value};

use super::escapes::unescape_char;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct RecordFormat(Vec<FormatPiece>);

#[derive(Clone, Debug, PartialEq)]
enum FormatPiece {
    Text(String),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
    DeliveryCount,
}

impl RecordFormat {
    pub(super) fn has_timestamp(&self) -> bool {
        self.0.contains(&FormatPiece::Timestamp)
    }
}

impl std::str::FromStr for RecordFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut characters = text.chars();
        while let Some(character) = characters.next() {
            let incomplete = || format!("{character} at the end is incomplete; write {character}{character}");
            let piece = match character {
                '%' => {
                    let placeholder = characters.next().ok_or_else(incomplete)?;
                    piece(placeholder)?
                }
                '\\' => {
                    let escaped_character = characters.next().ok_or_else(incomplete)?;
                    FormatPiece::Text(unescape_char(escaped_character)?.to_string())
                }
                other => FormatPiece::Text(other.to_string()),
            };

            // Adjacent texts become one piece.
            if let FormatPiece::Text(new_text) = &piece
                && let Some(FormatPiece::Text(last_text)) = pieces.last_mut()
            {
                last_text.push_str(new_text);
            } else {
                pieces.push(piece);
            }
        }
        Ok(Self(pieces))
    }
}

fn piece(name: char) -> Result<FormatPiece, String> {
    Ok(match name {
        't' => FormatPiece::Topic,
        'p' => FormatPiece::Partition,
        'o' => FormatPiece::Offset,
        'T' => FormatPiece::Timestamp,
        'k' => FormatPiece::Key,
        's' | 'v' => FormatPiece::Value,
        'h' => FormatPiece::Headers,
        'd' => FormatPiece::DeliveryCount,
        '%' => FormatPiece::Text("%".to_owned()),
        other => return Err(format!("%{other} is unknown; expected one of %t %p %o %T %k %v %h %d %%")),
    })
}

impl RecordFormat {
    /// Writes a record in this format. Keys and values are written as raw bytes, and null ones as `null_marker`.
    pub(super) fn write(&self, record: &ConsumerRecord, null_marker: &str, out: &mut impl Write) -> io::Result<()> {
        for piece in &self.0 {
            match piece {
                FormatPiece::Text(text) => out.write_all(text.as_bytes())?,
                FormatPiece::Topic => out.write_all(record.topic.as_bytes())?,
                FormatPiece::Partition => write!(out, "{}", record.partition)?,
                FormatPiece::Offset => write!(out, "{}", record.offset)?,
                FormatPiece::Timestamp => write!(out, "{}", record.timestamp)?,
                FormatPiece::DeliveryCount => write!(out, "{}", record.delivery_count.unwrap_or(1))?,
                FormatPiece::Key => out.write_all(record.key.as_deref().unwrap_or(null_marker.as_bytes()))?,
                FormatPiece::Value => out.write_all(record.value.as_deref().unwrap_or(null_marker.as_bytes()))?,
                FormatPiece::Headers => {
                    for (index, (key, value)) in record.headers.iter().enumerate() {
                        let comma = if index > 0 { "," } else { "" };
                        write!(out, "{comma}{key}=")?;
                        out.write_all(value.as_deref().unwrap_or(null_marker.as_bytes()))?;
                    }
                }
            }
        }
        Ok(())
    }
}

#[derive(Serialize)]
struct RecordView<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    /// How often the record was delivered, which only share groups count.
    #[serde(skip_serializing_if = "Option::is_none")]
    delivery_count: Option<i16>,
    /// The fields for the key and the value, whose names depend on their encoding.
    #[serde(flatten)]
    content: Map<String, Value>,
    headers: Vec<Map<String, Value>>,
}

/// Writes one line. Keys and values that are not UTF-8 have the fields `key_base64` and `value_base64`.
pub(super) fn write_json(record: &ConsumerRecord, out: &mut impl Write) -> io::Result<()> {
    let mut content = Map::new();
    insert(&mut content, "key", record.key.as_deref());
    insert(&mut content, "value", record.value.as_deref());

    let headers = record.headers.iter().map(|(key, value)| {
        let mut header = Map::new();
        header.insert("key".to_owned(), key.as_str().into());
        insert(&mut header, "value", value.as_deref());
        header
    });

    let view = RecordView {
        topic: &record.topic,
        partition: record.partition,
        offset: record.offset,
        timestamp: record.timestamp,
        delivery_count: record.delivery_count,
        content,
        headers: headers.collect(),
    };
    serde_json::to_writer(&mut *out, &view).map_err(io::Error::from)?;
    out.write_all(b"\n")
}

/// Inserts bytes as the field `name` if they are null or UTF-8, and else as `name_base64`.
fn insert(map: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    let Some(bytes) = bytes else {
        map.insert(name.to_owned(), Value::Null);
        return;
    };
    match std::str::from_utf8(bytes) {
        Ok(text) => map.insert(name.to_owned(), text.into()),
        Err(_) => map.insert(format!("{name}_base64"), STANDARD.encode(bytes).into()),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> ConsumerRecord {
        let mut record = ConsumerRecord::new("orders", 3, 7, Some("k".into()), Some(vec![0xff, b'v'].into()));
        record.timestamp = 5;
        record.headers = vec![("a".into(), Some("1".into())), ("b".into(), None)];
        record
    }

    #[test]
    fn format_prints_all_fields() {
        let format: RecordFormat = "%t %p %o %T\\t%k=%v [%h] 100%%\\n".parse().expect("valid");
        let mut out = Vec::new();
        format.write(&record(), "", &mut out).expect("written");
        assert_eq!(out, b"orders 3 7 5\tk=\xffv [a=1,b=] 100%\n");
    }

    #[test]
    fn format_refuses_unknown_letters() {
        for text in ["%x", "%", "\\", "\\q"] {
            assert!(text.parse::<RecordFormat>().is_err(), "{text}");
        }
    }

    #[test]
    fn write_json_encodes_binary_values_as_base64() {
        let mut out = Vec::new();
        write_json(&record(), &mut out).expect("written");
        let value: Value = serde_json::from_slice(&out).expect("JSON");
        assert_eq!(value["key"], "k");
        assert_eq!(value["value_base64"], "/3Y=");
        assert_eq!(value["headers"][1]["value"], Value::Null);
    }
}
