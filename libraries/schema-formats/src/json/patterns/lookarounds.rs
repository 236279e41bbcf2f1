//! Splits a regular expression for property names at its *lookarounds*, such as `(?=a)` and `(?<!a)`, which test the text
//! ahead or behind without consuming it. The regex engine lacks them, so each is matched on its own. There are two ways:
//!
//! - [`without_lookaheads`] returns *parts*, which each apply to the whole property name. `^(?!x-)\w+` has two: the
//!   name must not match `^x-`, and must match `^\w+`. This works for lookaheads right after `^`. A pattern without
//!   lookarounds is a single part.
//! - [`pieces`] returns *pieces*, which are matched one after the other. `a(?!b)\w` has three: the text `a`, a check that
//!   no `b` follows, and the text `\w`.

use std::iter::Enumerate;
use std::str::Bytes;

#[derive(Clone, Copy)]
pub(super) enum Piece {
    /// The text between two lookarounds.
    Plain,
    Ahead {
        must_match: bool,
    },
    Behind {
        must_match: bool,
    },
}

/// The text that opens each kind of lookaround.
const LOOKAROUNDS: [(&str, Piece); 4] = [
    ("(?=", Piece::Ahead { must_match: true }),
    ("(?!", Piece::Ahead { must_match: false }),
    ("(?<=", Piece::Behind { must_match: true }),
    ("(?<!", Piece::Behind { must_match: false }),
];

/// One of several patterns that all apply to the whole name.
pub(super) struct Part {
    pub(super) text: String,
    /// False if the name has to fail this pattern.
    pub(super) must_match: bool,
}

/// A unit of a pattern's syntax: a single byte, an escape (`\d`), a class (`[a-z]`) or a whole group (`(a|b)`).
struct Element {
    start: usize,
    /// The byte that shows the element's kind: the closing bracket of a group or class, the backslash of an escape, or else
    /// the single byte.
    symbol: u8,
    symbol_offset: usize,
}

impl Element {
    fn is_group(&self) -> bool {
        self.symbol == b')'
    }

    fn separates_alternatives(&self) -> bool {
        self.symbol == b'|'
    }
}

/// Splits a pattern into parts that together mean the same: `^(?!a)b` is "not `^(?:a)`" and `^b`.
/// A pattern that cannot be split in this way is returned as a single part.
pub(super) fn without_lookaheads(pattern: &str) -> Vec<Part> {
    split_lookaheads(pattern).unwrap_or_else(|| vec![Part { text: pattern.to_owned(), must_match: true }])
}

/// Returns `None` unless the pattern begins with `^`, and the lookaheads after that apply to all of it.
fn split_lookaheads(pattern: &str) -> Option<Vec<Part>> {
    let mut rest = pattern.strip_prefix('^')?;
    let mut parts = Vec::new();
    while rest.starts_with("(?=") || rest.starts_with("(?!") {
        let (lookahead, text_after) = split_first_lookahead(rest)?;
        parts.push(lookahead);
        rest = text_after;
    }
    parts.push(Part { text: format!("^{rest}"), must_match: true });

    // In `^(?=a)?b` and in `^(?=a)b|c`, a name can match without satisfying the lookahead.
    let has_quantifier = rest.starts_with(['*', '+', '?', '{']);
    if has_quantifier || has_top_level_alternative(rest) {
        return None;
    }
    Some(parts)
}

/// Splits a pattern that begins with a lookahead into the part for that lookahead, and the text after it.
fn split_first_lookahead(pattern: &str) -> Option<(Part, &str)> {
    let group = top_level_elements(pattern).find(Element::is_group)?;
    let closing_offset = group.symbol_offset;
    let content = &pattern["(?=".len()..closing_offset];
    let part = Part { text: format!("^(?:{content})"), must_match: pattern.starts_with("(?=") };
    Some((part, &pattern[closing_offset + 1..]))
}

fn has_top_level_alternative(pattern: &str) -> bool {
    top_level_elements(pattern).any(|element| element.separates_alternatives())
}

/// Splits a pattern at the lookarounds that are in no group, and returns the kind and the text of each piece. `None` if there is no
/// such lookaround, or if an alternative or a flag affects several pieces.
pub(super) fn pieces(pattern: &str) -> Option<Vec<(Piece, &str)>> {
    let mut pieces = Vec::new();
    // Where the text after the last lookaround begins.
    let mut plain_start = 0;
    for element in top_level_elements(pattern) {
        // In `a(?!b)|c`, the pieces would not be matched one after the other.
        if element.separates_alternatives() {
            return None;
        }
        if element.is_group() {
            // For `a(?!b)c`, this is `(?!b`.
            let group = pattern.get(element.start..element.symbol_offset)?;
            if let Some(lookaround) = as_lookaround(group) {
                pieces.push((Piece::Plain, &pattern[plain_start..element.start]));
                pieces.push(lookaround);
                plain_start = element.symbol_offset + 1;
            } else if sets_flags(group) {
                // A flag such as `(?i)` would have to apply to the later pieces too.
                return None;
            }
        }
    }

    if pieces.is_empty() {
        return None;
    }
    pieces.push((Piece::Plain, &pattern[plain_start..]));
    Some(pieces)
}

/// The kind and the content of a group, if it is a lookaround. `group` lacks its closing parenthesis.
fn as_lookaround(group: &str) -> Option<(Piece, &str)> {
    for (opening, piece) in LOOKAROUNDS {
        if let Some(content) = group.strip_prefix(opening) {
            return Some((piece, content));
        }
    }
    None
}

/// Whether a group that is not a lookaround only sets flags, like `(?i)` and unlike `(?:a)` or `(?<name>a)`.
fn sets_flags(group: &str) -> bool {
    group.starts_with("(?") && !group.contains([':', '<'])
}

/// The elements at the top level of a pattern. Those of `a(b|c)\d` are `a`, `(b|c)` and `\d`.
fn top_level_elements(pattern: &str) -> impl Iterator<Item = Element> {
    let mut bytes = pattern.bytes().enumerate();
    std::iter::from_fn(move || take_element(&mut bytes))
}

/// Takes the next element from `bytes`. `None` if the pattern ends before an element is complete.
fn take_element(bytes: &mut Enumerate<Bytes<'_>>) -> Option<Element> {
    let (start, _) = bytes.clone().next()?;
    let mut open_groups = 0i32;
    let mut in_class = false;
    loop {
        let (offset, byte) = bytes.next()?;
        match byte {
            b'\\' => {
                bytes.next();
            }
            b'[' => in_class = true,
            b']' => in_class = false,
            b'(' if !in_class => open_groups += 1,
            b')' if !in_class => open_groups -= 1,
            _ => {}
        }

        if open_groups == 0 && !in_class {
            return Some(Element { start, symbol: byte, symbol_offset: offset });
        }
    }
}
