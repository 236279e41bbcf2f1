//! Keys, values and headers as they are shown.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shown {
    /// `null`, `text`, `JSON`, `hex`, or the schema.
    pub(super) format: String,
    pub(super) text: String,
    is_cut: bool,
}

impl Shown {
    /// `limit` is for the shown text (bytes).
    pub(super) fn new(data: Option<&[u8]>, limit: usize) -> Self {
        let is_printable =
            |text: &&str| !text.chars().any(|letter| letter.is_control() && !matches!(letter, '\n' | '\r' | '\t'));
        let is_json =
            |text: &str| text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok();
        let (format, mut text) = match data.map(|bytes| (bytes, str::from_utf8(bytes).ok().filter(is_printable))) {
            None => ("null", String::new()),
            Some((_, Some(text))) if is_json(text) => ("JSON", indented(text, limit)),
            Some((_, Some(text))) => ("text", text[..text.ceil_char_boundary(limit + 1)].to_owned()),
            Some((bytes, None)) => (
                "hex",
                bytes.iter().take(limit / 3 + 2).map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" "),
            ),
        };
        let is_cut = text.len() > limit;
        text.truncate(text.floor_char_boundary(limit));
        Self { format: format.to_owned(), text, is_cut }
    }
}

/// Changes only whitespace: a parser would sort keys and round large numbers. Stops soon after `limit`.
fn indented(json: &str, limit: usize) -> String {
    let (mut out, mut depth, mut in_string, mut escaped, mut previous) = (String::new(), 0usize, false, false, ' ');
    for letter in json.chars() {
        if out.len() > limit {
            break;
        }
        if !in_string {
            if letter.is_ascii_whitespace() {
                continue;
            }
            let (opened, closes) = (matches!(previous, '{' | '['), matches!(letter, '}' | ']'));
            depth = (depth + usize::from(opened)).saturating_sub(usize::from(closes));
            if opened != closes || previous == ',' {
                out.extend(["\n", &"  ".repeat(depth)]);
            } else if previous == ':' {
                out.push(' ');
            }
        }
        out.push(letter);
        in_string ^= letter == '"' && !escaped;
        (escaped, previous) = (letter == '\\' && !escaped, letter);
    }
    out
}

#[cfg(fuzzing)]
pub fn fuzz_record_text(data: &[u8], limit: usize) {
    assert!(Shown::new(Some(data), limit).text.len() <= limit);
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;
    use serde_json::Value;

    use super::*;

    fn random_json(random: &mut StdRng, depth: usize) -> Value {
        let text =
            |random: &mut StdRng| (0..3).filter_map(|_| "{[,:\"\\ ä]".chars().choose(random)).collect::<String>();
        match random.random_range(0..if depth == 0 { 2 } else { 4 }) {
            0 => random.random::<i64>().into(),
            1 => text(random).into(),
            2 => (0..random.random_range(0..3)).map(|_| random_json(random, depth - 1)).collect(),
            _ => (0..random.random_range(0..3)).map(|_| (text(random), random_json(random, depth - 1))).collect(),
        }
    }

    #[test]
    fn json_is_indented_as_by_a_parser() {
        let mut random = StdRng::seed_from_u64(1);
        for json in (0..500).map(|_| random_json(&mut random, 4)) {
            assert_eq!(indented(&json.to_string(), usize::MAX), format!("{json:#}"));
        }
    }

    #[test]
    fn long_data_is_cut() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        for (data, format) in [(deep.into_bytes(), "JSON"), ("ä".repeat(99).into(), "text"), (vec![0; 99], "hex")] {
            let shown = Shown::new(Some(&data), 21);
            assert!(shown.is_cut && shown.text.len() <= 21 && shown.format == format, "{shown:?}");
        }
    }
}
