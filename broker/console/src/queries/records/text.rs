//! Keys, values and headers as they are shown.

use std::borrow::Cow;
use std::fmt;

use lockgate_schema_formats::numbers;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::json;

/// The bytes of a key, value or header, classified by how they can be displayed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Content<'a> {
    Null,
    Json(&'a str),
    Text(&'a str),
    Binary(&'a [u8]),
}

/// Brokers exchange it as the label that pages show.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) enum Format {
    #[default]
    Null,
    Text,
    Json,
    Hex,
    Integer,
    Float,
    Schema {
        label: String,
    },
}

impl Format {
    fn label(&self) -> &str {
        match self {
            Self::Null => "null",
            Self::Text => "text",
            Self::Json => "JSON",
            Self::Hex => "hex",
            Self::Integer => "integer",
            Self::Float => "float",
            Self::Schema { label } => label,
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        *self == Self::Null
    }

    pub(crate) fn is_hex(&self) -> bool {
        *self == Self::Hex
    }

    pub(crate) fn is_integer(&self) -> bool {
        *self == Self::Integer
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

impl From<Format> for String {
    fn from(format: Format) -> Self {
        format.label().to_owned()
    }
}

impl From<String> for Format {
    fn from(label: String) -> Self {
        let fixed_formats = [Self::Null, Self::Text, Self::Json, Self::Hex, Self::Integer, Self::Float];
        fixed_formats.into_iter().find(|format| format.label() == label).unwrap_or(Self::Schema { label })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shown {
    pub(crate) format: Format,
    pub(crate) text: String,
    pub(crate) is_cut: bool,
    /// The number that the data may stand for, see [`Content::number`].
    pub(crate) number: Option<i64>,
}

impl<'a> Content<'a> {
    pub(crate) fn of(data: Option<&'a [u8]>) -> Self {
        let Some(bytes) = data else { return Self::Null };
        match str::from_utf8(bytes) {
            Ok(text) if is_json(text) => Self::Json(text),
            Ok(text) if !text.contains(is_control) => Self::Text(text),
            _ => Self::Binary(bytes),
        }
    }

    pub(crate) fn format(self) -> Format {
        match self {
            Self::Null => Format::Null,
            Self::Json(_) => Format::Json,
            Self::Text(_) => Format::Text,
            Self::Binary(_) => Format::Hex,
        }
    }

    /// The integer in binary data of 4 or 8 bytes, as Java's `IntegerSerializer` and `LongSerializer` write it.
    pub(crate) fn number(self) -> Option<i64> {
        match self {
            Self::Binary(bytes) if matches!(bytes.len(), 4 | 8) => numbers::integer(bytes),
            _ => None,
        }
    }

    /// The content as one line of text. It comes in lazy pieces, so that a caller can stop early.
    pub(super) fn pieces(self) -> Box<dyn Iterator<Item = Cow<'a, str>> + 'a> {
        match self {
            Self::Null => Box::new(std::iter::empty()),
            Self::Json(text) => Box::new(json::tokens(text).map(|token| match &*token {
                "," => ", ".into(),
                ":" => ": ".into(),
                _ => token,
            })),
            Self::Text(text) => Box::new(std::iter::once(text.into())),
            Self::Binary(bytes) => Box::new(bytes.iter().enumerate().map(|(index, byte)| {
                let separator = if index == 0 { "" } else { " " };
                Cow::Owned(format!("{separator}{byte:02x}"))
            })),
        }
    }

    /// Shows the content in one line, with at most `limit` bytes of text.
    pub(crate) fn line(self, limit: usize) -> Shown {
        self.shown(self.pieces(), limit)
    }

    pub(crate) fn whole_line(self) -> String {
        self.line(usize::MAX).text
    }

    /// Like [`Self::line`], but JSON is indented over several lines.
    pub(crate) fn indented(self, limit: usize) -> Shown {
        match self {
            Self::Json(text) => self.shown(json::indented(text), limit),
            Self::Null | Self::Text(_) | Self::Binary(_) => self.line(limit),
        }
    }

    fn shown(self, pieces: impl Iterator<Item = Cow<'a, str>>, limit: usize) -> Shown {
        let Shortened { text, is_cut } = shortened(pieces, limit);
        Shown { format: self.format(), text, is_cut, number: self.number() }
    }
}

/// Only objects and arrays count as JSON. A single number or string is shown as text.
fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

fn is_control(letter: char) -> bool {
    letter.is_control() && !matches!(letter, '\n' | '\r' | '\t')
}

/// Text that fits a limit.
pub(crate) struct Shortened {
    pub(crate) text: String,
    pub(crate) is_cut: bool,
}

/// Joins pieces up to `limit` bytes.
pub(crate) fn shortened(pieces: impl IntoIterator<Item = impl AsRef<str>>, limit: usize) -> Shortened {
    let mut text = String::new();
    for piece in pieces {
        let piece = piece.as_ref();
        let length = piece.floor_char_boundary(limit - text.len());
        text.push_str(&piece[..length]);
        if length < piece.len() {
            return Shortened { text, is_cut: true };
        }
    }
    Shortened { text, is_cut: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_travel_between_brokers_as_their_labels() {
        let schema = Format::Schema { label: "AVRO schema 7".to_owned() };
        for (format, label) in [(Format::Null, "null"), (Format::Json, "JSON"), (schema, "AVRO schema 7")] {
            assert_eq!(serde_json::json!(format), label);
            assert_eq!(serde_json::from_value::<Format>(label.into()).expect("a format"), format);
        }
    }

    #[test]
    fn long_data_is_cut() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        for (data, format) in
            [(deep.into_bytes(), Format::Json), ("ä".repeat(99).into(), Format::Text), (vec![0; 99], Format::Hex)]
        {
            for shown in [Content::of(Some(&data)).line(21), Content::of(Some(&data)).indented(21)] {
                assert!(shown.is_cut && shown.text.len() <= 21 && shown.format == format, "{shown:?}");
            }
        }
    }

    #[test]
    fn json_with_a_control_character_is_not_hex() {
        let shown = Content::of(Some("{\"bytes\":\"\u{7f}\u{90}\",\n\"n\":[1,2]}".as_bytes())).line(100);
        assert_eq!((shown.format, &*shown.text), (Format::Json, r#"{"bytes": "\u007f\u0090", "n": [1, 2]}"#));
    }
}
