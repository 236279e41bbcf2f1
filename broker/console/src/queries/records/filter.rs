//! Finds records by text that was copied from a page: from the line, the tree, the raw view or the hex view.
//!
//! Those views format the same data differently. So a [`Pattern`] is tried in three forms: exactly as typed,
//! without layout whitespace ([`Compact`]), and as the bytes that its hex digits stand for.

use lockgate_log::records::RecordView;
use memchr::memmem;

use super::json::is_punctuation;
use super::schemas::Part;
use super::text::Content;

/// A long text is searched in parts of this size (bytes).
const WINDOW_BYTES: usize = 64 << 10;
/// A pattern with fewer pairs of hex digits than this is searched as bytes only in binary data: `42`
/// would find every text with a `B`.
const MIN_HEX_BYTES_IN_TEXT: usize = 4;

pub(super) struct Filter<'a> {
    key: Pattern<'a>,
    text: Pattern<'a>,
}

struct Pattern<'a> {
    typed: &'a str,
    compact: String,
    /// The bytes that the pattern stands for, if it consists of pairs of hex digits.
    hex_bytes: Option<Vec<u8>>,
    ignores_case: bool,
}

impl<'a> Filter<'a> {
    /// `key` has to match the whole key, and `text` a part of key, value or headers. An empty one matches all records.
    pub(super) fn new(key: &'a str, text: &'a str, ignores_case: bool) -> Self {
        Self { key: Pattern::new(key, ignores_case), text: Pattern::new(text, ignores_case) }
    }

    pub(super) fn has_key(&self, key: &Part<'_>) -> bool {
        let pattern = &self.key;
        if pattern.typed.is_empty() || key.stored == Some(pattern.typed.as_bytes()) {
            return true;
        }

        match key.content() {
            Content::Null => false,
            Content::Text(text) => pattern.equals_text(text),
            Content::Binary(bytes) => pattern.equals_binary(bytes),
            Content::Json(json) => pattern.equals_json(json),
        }
    }

    /// Whether the text pattern occurs in the key, the value or a header.
    pub(super) fn has_text(&self, key: &Part<'_>, value: &Part<'_>, record: &RecordView<'_>) -> bool {
        let pattern = &self.text;
        pattern.typed.is_empty()
            || pattern.is_in(value)
            || pattern.is_in(key)
            || record.each_header().any(|(name, value)| pattern.is_in_header(name, value))
    }
}

impl<'a> Pattern<'a> {
    fn new(typed: &'a str, ignores_case: bool) -> Self {
        let bytes = typed.split_whitespace().map(hex_byte).collect::<Option<Vec<_>>>();
        Self {
            typed,
            compact: Compact::of(typed, ignores_case),
            hex_bytes: bytes.filter(|bytes| !bytes.is_empty()),
            ignores_case,
        }
    }

    fn equals_text(&self, text: &str) -> bool {
        if text == self.typed {
            return true;
        }
        self.ignores_case && text.chars().flat_map(fold_case).eq(self.typed.chars().flat_map(fold_case))
    }

    /// Whether the pattern is these bytes in hex, or the integer that they encode.
    fn equals_binary(&self, bytes: &[u8]) -> bool {
        let is_equal_as_hex = self.hex_bytes.as_deref() == Some(bytes);
        is_equal_as_hex || integer_in(bytes).is_some_and(|number| self.typed.parse() == Ok(number))
    }

    /// Whether the pattern is this JSON, apart from its layout. A JSON string may be typed without its quotes.
    fn equals_json(&self, json: &str) -> bool {
        // Only as much of the key is formatted as could still match. Formatting adds at most one space to each
        // typed character, and two quotes.
        let line = Content::Json(json).line(2 * self.typed.len() + 2);
        if line.is_cut {
            return false;
        }
        self.equals_text(line.text.trim_matches('"')) || Compact::of(&line.text, self.ignores_case) == self.compact
    }

    fn is_in_header(&self, name: &[u8], value: Option<&[u8]>) -> bool {
        let name = Part::plain(Some(name));
        let value = Part::plain(value);
        if self.is_in(&name) || self.is_in(&value) {
            return true;
        }
        if !self.typed.contains(':') {
            return false;
        }

        // The pattern may span both halves, as in `name: value`. `pieces` yields the text of each half bit by bit.
        let header_line = name.content().pieces().chain([": ".into()]).chain(value.content().pieces());
        self.is_in_text(header_line)
    }

    fn is_in(&self, part: &Part<'_>) -> bool {
        // Decoded data is searched as JSON, because the encoding of a schema has bytes that only look like text.
        let is_exact_match = match &part.decoded {
            Some(decoded) => decoded.json.contains(self.typed),
            None => contains_bytes(part, self.typed.as_bytes()),
        };
        if is_exact_match {
            return true;
        }

        match part.content() {
            Content::Binary(bytes) => self.is_in_binary(bytes),
            text => self.is_in_hex_view_of_text(part) || self.is_in_text(text.pieces()),
        }
    }

    fn is_in_hex_view_of_text(&self, part: &Part<'_>) -> bool {
        let Some(hex_bytes) = &self.hex_bytes else { return false };
        hex_bytes.len() >= MIN_HEX_BYTES_IN_TEXT && contains_bytes(part, hex_bytes)
    }

    /// Whether binary data has the pattern as hex bytes, in the digits of its integer, or as text in another case.
    fn is_in_binary(&self, bytes: &[u8]) -> bool {
        if self.hex_bytes.as_deref().is_some_and(|hex_bytes| memmem::find(bytes, hex_bytes).is_some()) {
            return true;
        }
        if integer_in(bytes).is_some_and(|number| number.to_string().contains(self.typed)) {
            return true;
        }

        // A NUL stands for the bytes that are not UTF-8, so that no match spans them.
        let text_pieces = bytes.utf8_chunks().flat_map(|chunk| [chunk.valid(), "\0"]);
        self.ignores_case && self.is_in_text(text_pieces)
    }

    /// Whether the joined pieces contain the pattern, ignoring layout. A sliding window limits the memory used.
    fn is_in_text(&self, pieces: impl Iterator<Item = impl AsRef<str>>) -> bool {
        if self.compact.is_empty() {
            return false;
        }

        // With room for the pattern twice, each slide drops more text than it keeps, however long the pattern is.
        let full_window_bytes = WINDOW_BYTES + 2 * self.compact.len();
        let mut window = Compact { ignores_case: self.ignores_case, ..Compact::default() };
        for piece in pieces {
            for letter in piece.as_ref().chars() {
                window.push(letter);
                if window.text.len() >= full_window_bytes {
                    if window.text.contains(&self.compact) {
                        return true;
                    }
                    // A match may begin in the window's end.
                    window.keep_last(self.compact.len());
                }
            }
        }
        window.text.contains(&self.compact)
    }
}

fn integer_in(bytes: &[u8]) -> Option<i64> {
    Content::Binary(bytes).number()
}

fn contains_bytes(part: &Part<'_>, bytes: &[u8]) -> bool {
    part.stored.is_some_and(|stored| memmem::find(stored, bytes).is_some())
}

/// Text without the whitespace that depends on its layout. Whitespace at the ends and beside JSON's punctuation is
/// dropped, and any other run of it becomes one space.
#[derive(Default)]
struct Compact {
    text: String,
    is_after_space: bool,
    ignores_case: bool,
}

impl Compact {
    fn of(text: &str, ignores_case: bool) -> String {
        let mut compact = Self { ignores_case, ..Self::default() };
        for letter in text.chars() {
            compact.push(letter);
        }
        compact.text
    }

    fn push(&mut self, letter: char) {
        if letter.is_whitespace() {
            self.is_after_space = true;
            return;
        }

        if self.is_after_space {
            self.is_after_space = false;
            if self.is_between_words(letter) {
                self.text.push(' ');
            }
        }
        self.push_folded(letter);
    }

    /// Whether a space between the text and `next_letter` would separate two words.
    fn is_between_words(&self, next_letter: char) -> bool {
        let follows_word = self.text.bytes().next_back().is_some_and(|last| !is_punctuation(last));
        let starts_word = !u8::try_from(next_letter).is_ok_and(is_punctuation);
        follows_word && starts_word
    }

    /// Drops all but the last `byte_count` bytes, rounded up to whole characters.
    fn keep_last(&mut self, byte_count: usize) {
        let kept_from = self.text.floor_char_boundary(self.text.len() - byte_count);
        self.text.drain(..kept_from);
    }

    fn push_folded(&mut self, letter: char) {
        if !self.ignores_case {
            self.text.push(letter);
        } else if letter.is_ascii() {
            self.text.push(letter.to_ascii_lowercase());
        } else {
            self.text.extend(fold_case(letter));
        }
    }
}

fn hex_byte(pair: &str) -> Option<u8> {
    let mut byte = [0];
    hex::decode_to_slice(pair, &mut byte).ok()?;
    Some(byte[0])
}

/// Folds the case by way of upper case, so that `ß` equals `SS`, and both forms of the small sigma are one.
fn fold_case(letter: char) -> impl Iterator<Item = char> {
    letter.to_uppercase().flat_map(char::to_lowercase)
}

#[cfg(test)]
mod tests {
    use lockgate_log::owned_record::OwnedRecord;
    use rand::prelude::*;

    use super::super::json::tests::random_json;
    use super::super::schemas::Decoded;
    use super::super::text::Format;
    use super::*;

    fn finds(text: &str, value: &[u8]) -> bool {
        finds_with(text, value, false)
    }

    fn finds_with(text: &str, value: &[u8], ignores_case: bool) -> bool {
        let record = OwnedRecord::new(Some(b"order-1"), Some(value), &[(b"source", Some(b"checkout"))]);
        let view = record.view();
        Filter::new("", text, ignores_case).has_text(&Part::plain(view.key), &Part::plain(view.value), &view)
    }

    #[test]
    fn every_part_of_what_is_shown_is_found() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..1_000 {
            let stored = format!("[{}]", random_json(&mut random, 4)).replace('ä', "\\u00E4");
            let content = Content::of(Some(stored.as_bytes()));
            for shown in [content.whole_line(), content.indented(usize::MAX).text, stored.clone()] {
                let mut ends = [(); 2].map(|()| shown.floor_char_boundary(random.random_range(0..=shown.len())));
                ends.sort_unstable();
                // A field of a form has no line breaks.
                let copied = shown[ends[0]..ends[1]].replace('\n', " ");
                assert!(copied.trim().is_empty() || finds(&copied, stored.as_bytes()), "{copied:?} in {stored}");
            }
        }
    }

    #[test]
    fn text_is_found_however_it_is_stored() {
        let value = br#"{"state":"FAILED","city":"Z\u00fcrich","note":"Be late"}"#;
        for text in [r#""state": "FAILED""#, "Zürich", r"Z\u00fcrich", "order-1", "source: checkout", "7b 22 73 74"] {
            assert!(finds(text, value), "{text}");
        }
        for text in [r#""state": "OK""#, "zürich", "Belate", "source: shop", "42", "  "] {
            assert!(!finds(text, value), "{text}");
        }
        assert!(finds("00 AB", &[255, 0, 171]) && !finds("ab 00", &[255, 0, 171]));
    }

    #[test]
    fn case_can_be_ignored() {
        let json = r#"{"state":"Failed","at":"Z\u00fcrich, Straße"}"#.as_bytes();
        for (text, value) in [
            (r#""STATE": "failed""#, json),
            ("ZÜRICH, STRASSE", json),
            ("Source: Checkout", json),
            ("ORDER-1", json),
            ("timeout", b"\xff\0TimeOut\xff"),
        ] {
            assert!(finds_with(text, value, true) && !finds(text, value), "{text}");
        }
        assert!(!finds_with("timeout", b"time\xffout", true));
    }

    #[test]
    fn text_is_found_across_the_windows_of_a_long_value() {
        for length in WINDOW_BYTES - 10..WINDOW_BYTES + 20 {
            assert!(finds("Zürich", format!(r#"["{}Z\u00fcrich{}"]"#, "x".repeat(length), "x".repeat(40)).as_bytes()));
        }
    }

    #[test]
    fn keys_match_as_a_whole() {
        let decoded = |json: &str| Part {
            decoded: Some(Decoded { json: json.to_owned(), format: Format::Text }),
            ..Part::plain(Some(&[0]))
        };
        for (key, same, other) in [
            (Part::plain(Some(b"k1")), "k1", "k"),
            (Part::plain(Some(&[255, 0])), "ff 00", "ff"),
            (Part::plain(Some(&[0, 0, 1, 2])), "258", "25"),
            (Part::plain(Some(br#"{"id":1,"at":"\u00fc"}"#)), r#"{"id": 1, "at": "ü"}"#, r#"{"id": 1"#),
            (decoded(r#""k1""#), "k1", "k"),
            (decoded(r#""k1""#), r#""k1""#, "1"),
        ] {
            assert!(
                Filter::new(same, "", false).has_key(&key) && !Filter::new(other, "", false).has_key(&key),
                "{same}"
            );
            assert!(Filter::new(&same.to_uppercase(), "", true).has_key(&key), "{same}");
            assert!(!Filter::new(other, "", true).has_key(&key), "{other}");
        }
    }
}
