//! Valid JSON as a page shows it. It is split into tokens, because a parser would sort keys and round large numbers.
//!
//! The [`tokens`] are laid out in two ways: as [`indented`] text, and as the lines of a [`tree`].

use std::borrow::Cow;
use std::iter::Peekable;

use lockgate_schema_formats::string_length;

use super::text::shortened;
use crate::limits::{TREE_DEPTH, TREE_LINES};

/// Splits JSON into brackets, commas, colons and scalars. Strings are rewritten by [`readable`].
pub(super) fn tokens(json: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let mut rest = json;
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let (token, after) = rest.split_at(first_token_length(rest)?);
        rest = after;
        Some(if token.starts_with('"') { readable(token) } else { token.into() })
    })
}

/// The length of the token with which `json` begins (bytes), or `None` if it is empty.
fn first_token_length(json: &str) -> Option<usize> {
    let length = match *json.as_bytes().first()? {
        b'"' => string_length(json),
        byte if is_punctuation(byte) => 1,
        _ => json.bytes().position(|byte| is_punctuation(byte) || byte.is_ascii_whitespace()).unwrap_or(json.len()),
    };
    Some(length)
}

pub(super) fn is_punctuation(byte: u8) -> bool {
    matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':')
}

/// Control characters, and those that change the direction of the text after them.
fn is_invisible(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Rewrites a string token so that only quotes, backslashes and invisible characters are escaped.
fn readable(token: &str) -> Cow<'_, str> {
    if !token.contains(|letter| letter == '\\' || is_invisible(letter)) {
        return token.into();
    }
    // A string with half of a surrogate pair cannot be parsed, and stays as it is.
    let Ok(text) = serde_json::from_str::<String>(token) else { return token.into() };

    let mut out = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' | '\n' | '\r' | '\t' => out.extend(letter.escape_default()),
            _ if is_invisible(letter) => out.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => out.push(letter),
        }
    }
    (out + "\"").into()
}

/// The tokens with a line break and an indentation for each member.
pub(super) fn indented(json: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let mut indenter = Indenter::default();
    tokens(json).flat_map(move |token| [indenter.advance(&token), token])
}

#[derive(Clone, Copy, PartialEq)]
enum TokenKind {
    Opening,
    Closing,
    Comma,
    Colon,
    Scalar,
}

impl TokenKind {
    fn of(token: &str) -> Self {
        match token {
            "{" | "[" => Self::Opening,
            "}" | "]" => Self::Closing,
            "," => Self::Comma,
            ":" => Self::Colon,
            _ => Self::Scalar,
        }
    }
}

#[derive(Default)]
struct Indenter {
    /// The number of objects and arrays that are open.
    depth: usize,
    previous: Option<TokenKind>,
}

impl Indenter {
    /// Moves on to the next token, and returns the whitespace that goes before it.
    fn advance(&mut self, token: &str) -> Cow<'static, str> {
        let kind = TokenKind::of(token);
        if kind == TokenKind::Closing {
            self.depth = self.depth.saturating_sub(1);
        }

        let whitespace = match (self.previous, kind) {
            // `{}` and `[]` stay on one line.
            (Some(TokenKind::Opening), TokenKind::Closing) => Cow::Borrowed(""),
            (Some(TokenKind::Opening | TokenKind::Comma), _) | (_, TokenKind::Closing) => {
                Cow::Owned(format!("\n{}", "  ".repeat(self.depth)))
            }
            (Some(TokenKind::Colon), _) => Cow::Borrowed(" "),
            _ => Cow::Borrowed(""),
        };

        if kind == TokenKind::Opening {
            self.depth += 1;
        }
        self.previous = Some(kind);
        whitespace
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum LineKind {
    /// The start of an object or array that has members. The lines up to its `Close` are inside it.
    Open,
    Close,
    String,
    Number,
    /// `true`, `false`, `null`, `{}` or `[]`.
    Constant,
}

impl LineKind {
    fn of_token(token: &str) -> Self {
        match token.as_bytes()[0] {
            b'{' | b'[' => Self::Open,
            b'}' | b']' => Self::Close,
            b'"' => Self::String,
            b'-' | b'0'..=b'9' => Self::Number,
            _ => Self::Constant,
        }
    }
}

/// One line of a tree. For example, `{"a": 1, "b": []}` has four:
///
/// | `kind` | `key` | `text` | `has_comma` |
/// |---|---|---|---|
/// | `Open` | | `{` | no |
/// | `Number` | `"a"` | `1` | yes |
/// | `Constant` | `"b"` | `[]` | no |
/// | `Close` | | `}` | no |
#[derive(Debug)]
pub(crate) struct TreeLine {
    pub(crate) kind: LineKind,
    /// The member's name with its quotes. It is empty outside of objects.
    pub(crate) key: String,
    pub(crate) text: String,
    pub(crate) has_comma: bool,
}

#[derive(Default)]
pub(crate) struct Tree {
    pub(crate) lines: Vec<TreeLine>,
    pub(crate) is_cut: bool,
}

/// Lays JSON out as the lines of a tree, which is cut off at `max_bytes` of text, at [`TREE_LINES`] or at [`TREE_DEPTH`].
/// Even then, every `Open` has its `Close`.
pub(crate) fn tree(json: &str, max_bytes: usize) -> Tree {
    let mut builder = TreeBuilder::default();
    let mut tokens = tokens(json).peekable();
    let mut bytes_left = max_bytes;

    while let Some(token) = tokens.next() {
        let shown = shortened([&token], bytes_left);
        bytes_left -= shown.text.len();
        let is_at_line_limit = builder.lines.len() >= TREE_LINES;

        // The token that reaches a limit is still added, as far as it fits.
        builder.add(Element::read(&token, shown.text, &mut tokens));
        if shown.is_cut || is_at_line_limit || builder.depth > TREE_DEPTH {
            return Tree { lines: builder.finish(), is_cut: true };
        }
    }
    Tree { lines: builder.finish(), is_cut: false }
}

/// What one or two tokens add to a tree.
enum Element {
    /// It goes on the line before it.
    Comma,
    /// A member's name. It goes on the line of its value.
    Key(String),
    Line(LineKind, String),
}

impl Element {
    /// Reads the element that begins with `token`, of which `text` is the part to show. The colon after a name, and the
    /// end of an empty object or array, are taken from `rest`.
    fn read<'a>(token: &str, mut text: String, rest: &mut Peekable<impl Iterator<Item = Cow<'a, str>>>) -> Self {
        if token == "," {
            return Self::Comma;
        }

        let kind = LineKind::of_token(token);
        if kind == LineKind::String && rest.next_if(|next| next == ":").is_some() {
            return Self::Key(text);
        }
        if kind == LineKind::Open
            && let Some(close) = rest.next_if(|next| next == "}" || next == "]")
        {
            text.push_str(&close);
            return Self::Line(LineKind::Constant, text);
        }
        Self::Line(kind, text)
    }
}

#[derive(Default)]
struct TreeBuilder {
    lines: Vec<TreeLine>,
    /// The name of the member whose value comes next.
    next_key: Option<String>,
    /// The number of objects and arrays that are open.
    depth: usize,
}

impl TreeBuilder {
    fn add(&mut self, element: Element) {
        match element {
            Element::Comma => {
                if let Some(line) = self.lines.last_mut() {
                    line.has_comma = true;
                }
            }
            Element::Key(key) => self.next_key = Some(key),
            Element::Line(kind, text) => self.add_line(kind, text),
        }
    }

    fn add_line(&mut self, kind: LineKind, text: String) {
        match kind {
            LineKind::Open => self.depth += 1,
            LineKind::Close => self.depth -= 1,
            LineKind::String | LineKind::Number | LineKind::Constant => {}
        }
        let key = self.next_key.take().unwrap_or_default();
        self.lines.push(TreeLine { kind, key, text, has_comma: false });
    }

    /// Closes the objects and arrays that a cut has left open.
    fn finish(self) -> Vec<TreeLine> {
        let Self { mut lines, depth, .. } = self;
        for _ in 0..depth {
            lines
                .push(TreeLine { kind: LineKind::Close, key: String::new(), text: "…".to_owned(), has_comma: false });
        }
        lines
    }
}

#[cfg(test)]
pub(super) mod tests {
    use rand::prelude::*;
    use serde_json::Value;

    use super::*;

    pub(crate) fn random_json(random: &mut StdRng, depth: usize) -> Value {
        let text =
            |random: &mut StdRng| (0..3).filter_map(|_| "{[,:\"\\ \nä]".chars().choose(random)).collect::<String>();
        match random.random_range(0..if depth == 0 { 2 } else { 4 }) {
            0 => random.random::<i64>().into(),
            1 => text(random).into(),
            2 => (0..random.random_range(0..3)).map(|_| random_json(random, depth - 1)).collect(),
            _ => (0..random.random_range(0..3)).map(|_| (text(random), random_json(random, depth - 1))).collect(),
        }
    }

    fn count(lines: &[TreeLine], kind: LineKind) -> usize {
        lines.iter().filter(|line| line.kind == kind).count()
    }

    #[test]
    fn json_is_indented_as_by_a_parser() {
        let mut random = lockgate_seed::rng(1);
        for json in (0..500).map(|_| random_json(&mut random, 4)) {
            assert_eq!(indented(&json.to_string()).collect::<String>(), format!("{json:#}"));
        }
    }

    #[test]
    fn a_tree_has_the_lines_of_indented_json_and_is_closed_when_it_is_cut() {
        let mut random = lockgate_seed::rng(2);
        for _ in 0..500 {
            let json = format!("{:#}", random_json(&mut random, 4));
            let Tree { lines, is_cut } = tree(&json, usize::MAX);
            let printed = lines.iter().map(|TreeLine { key, text, has_comma, .. }| {
                format!("{key}{}{text}{}", if key.is_empty() { "" } else { ": " }, if *has_comma { "," } else { "" })
            });
            assert!(!is_cut && printed.eq(json.lines().map(str::trim_start)), "{json}");
            let Tree { lines, .. } = tree(&json, random.random_range(0..json.len()));
            assert_eq!(count(&lines, LineKind::Open), count(&lines, LineKind::Close), "{json}");
        }
    }

    #[test]
    fn deep_and_long_trees_are_cut() {
        let Tree { lines, is_cut } = tree(&("[".repeat(100_000) + &"]".repeat(100_000)), usize::MAX);
        assert_eq!((count(&lines, LineKind::Close), is_cut), (TREE_DEPTH + 1, true));
        let Tree { lines, is_cut } = tree(&format!("[{}1]", "1,".repeat(100_000)), usize::MAX);
        assert!(is_cut && lines.len() <= TREE_LINES + 2);
    }

    #[test]
    fn strings_have_only_the_escapes_that_they_need() {
        let stored = "[\"Z\\u00fcrich \\/ \\ud83d\\ude00\", \"\\u0022\\n\\u0000\u{85}\u{202e}\", \"\\ud83d\"]";
        let shown = r#"["Zürich / 😀","\"\n\u0000\u0085\u202e","\ud83d"]"#;
        assert_eq!(tokens(stored).collect::<String>(), shown);
    }
}
