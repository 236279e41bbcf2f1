//! How the user wants keys or values to be read.

use lockgate_schema_formats::numbers;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::schemas::{Decoded, Part, Side};
use super::text::{Content, Format};
use crate::limits::MAX_DECODED_BYTES;

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) enum Decoder {
    /// Data is decoded with its schema, unless it is more likely a number.
    #[default]
    Auto,
    Schema,
    Text,
    Integer,
    Float,
    Hex,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Decoders {
    pub(crate) key: Decoder,
    pub(crate) value: Decoder,
}

impl Decoder {
    pub(crate) const ALL: [Self; 6] = [Self::Auto, Self::Schema, Self::Text, Self::Integer, Self::Float, Self::Hex];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Schema => "schema",
            Self::Text => "text",
            Self::Integer => "integer",
            Self::Float => "float",
            Self::Hex => "hex",
        }
    }

    /// Decodes a key or value as a number or as text. `Auto` and `Schema` leave it undecoded, for the caller.
    pub(super) fn apply(self, side: Side, stored: Option<&[u8]>) -> Part<'_> {
        let part = Part { is_hex: self == Self::Hex, ..Part::plain(stored) };
        let Some(bytes) = stored else { return part };

        let (json, format) = match self {
            Self::Integer => (numbers::integer(bytes).map(|number| number.to_string()), Format::Integer),
            Self::Float => (numbers::float(bytes), Format::Float),
            // The text is shown as a JSON string, whose escapes make control characters visible.
            Self::Text if bytes.len() <= MAX_DECODED_BYTES && matches!(part.content(), Content::Binary(_)) => {
                (Some(json!(String::from_utf8_lossy(bytes)).to_string()), Format::Text)
            }
            Self::Auto | Self::Schema | Self::Text | Self::Hex => return part,
        };

        let Some(json) = json else {
            let problem = format!("The {} has {} bytes, so it is no {}.", side.name(), bytes.len(), self.name());
            return Part { problem: Some(problem), ..part };
        };
        Part { decoded: Some(Decoded { json, format }), ..part }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_decoder_shows_its_reading() {
        for (decoder, stored, format, text) in [
            (Decoder::Integer, &b"\xff\xfe"[..], "integer", "-2"),
            (Decoder::Integer, b"abc", "text", "abc"),
            (Decoder::Float, &1.5f64.to_be_bytes(), "float", "1.5"),
            (Decoder::Hex, b"ab", "hex", "61 62"),
            (Decoder::Text, b"a\0\xff", "text", "\"a\\u0000\u{fffd}\""),
        ] {
            let part = decoder.apply(Side::Key, Some(stored));
            let shown = part.show(|content| content.line(99));
            assert_eq!(
                (&*shown.format.to_string(), &*shown.text, part.problem.is_some()),
                (format, text, stored == b"abc")
            );
        }
    }
}
