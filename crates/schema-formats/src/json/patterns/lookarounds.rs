//! Splits a regular expression at its lookarounds, which automata cannot express. There are two ways:
//!
//! - [`without_lookaheads`] returns *parts*, which each apply to the whole property name. `^(?!x-)\w+` has two: the name
//!   must not match `^x-`, and must match `^\w+`.
//! - [`pieces`] returns *pieces*, which are matched one after the other. `a(?!b)\w` has three: the text `a`, a check that
//!   no `b` follows, and the text `\w`.

use std::iter::Enumerate;
use std::str::Bytes;

/// The kind of a piece of a pattern.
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
        // The first `)` that leaves no group open closes this lookahead.
        let (end, _) = outside_groups(rest).find(|(_, byte)| *byte == b')')?;
        // Both kinds of opening have the same length.
        let content = &rest["(?=".len()..end];
        parts.push(Part { text: format!("^(?:{content})"), must_match: rest.starts_with("(?=") });
        rest = &rest[end + 1..];
    }
    parts.push(Part { text: format!("^{rest}"), must_match: true });

    // In `^(?=a)?b` and in `^(?=a)b|c`, a name can match without satisfying the lookahead.
    let has_quantifier = rest.starts_with(['*', '+', '?', '{']);
    if has_quantifier || has_top_level_alternative(rest) {
        return None;
    }
    Some(parts)
}

fn has_top_level_alternative(pattern: &str) -> bool {
    outside_groups(pattern).any(|(_, byte)| byte == b'|')
}

/// Splits a pattern at the lookarounds that are in no group, and returns the kind and the text of each piece. `None` if there is no
/// such lookaround, or if an alternative or a flag affects several pieces.
pub(super) fn pieces(pattern: &str) -> Option<Vec<(Piece, &str)>> {
    let mut pieces = Vec::new();
    // Where the text after the last lookaround begins.
    let mut plain_start = 0;
    // Where the current element begins: a character, an escape, a class or a group.
    let mut element_start = 0;
    for (offset, byte) in outside_groups(pattern) {
        match byte {
            // Alternatives reach across pieces.
            b'|' => return None,
            b')' => {
                // The iterator has skipped the inside of the group. For `a(?!b)c`, this is `(?!b`.
                let group = pattern.get(element_start..offset)?;
                if let Some(lookaround) = as_lookaround(group) {
                    pieces.push((Piece::Plain, &pattern[plain_start..element_start]));
                    pieces.push(lookaround);
                    plain_start = offset + 1;
                } else if sets_flags(group) {
                    // Flags reach across pieces too.
                    return None;
                }
            }
            _ => {}
        }
        // An escape also includes the byte after its backslash.
        element_start = if byte == b'\\' { offset + 2 } else { offset + 1 };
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

fn outside_groups(pattern: &str) -> TopLevelBytes<'_> {
    TopLevelBytes { bytes: pattern.bytes().enumerate(), open_groups: 0, in_class: false }
}

/// Iterates over the offsets and bytes at the top level of a pattern. It yields only the closing bracket of a group or class, and
/// only the backslash of an escape. So for `a(b|c)\d`, it yields `a`, `)` and `\`.
struct TopLevelBytes<'a> {
    bytes: Enumerate<Bytes<'a>>,
    open_groups: i32,
    in_class: bool,
}

impl Iterator for TopLevelBytes<'_> {
    type Item = (usize, u8);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (offset, byte) = self.bytes.next()?;
            match byte {
                b'\\' => {
                    // Skip the escaped byte.
                    self.bytes.next();
                }
                b'[' => self.in_class = true,
                b']' => self.in_class = false,
                b'(' if !self.in_class => self.open_groups += 1,
                b')' if !self.in_class => self.open_groups -= 1,
                _ => {}
            }

            if self.open_groups == 0 && !self.in_class {
                return Some((offset, byte));
            }
        }
    }
}
