//! Splits the text of a pattern at its lookarounds, which automata cannot express.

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
pub(super) fn without_lookaheads(pattern: &str) -> Vec<Part> {
    split_lookaheads(pattern).unwrap_or_else(|| vec![Part { text: pattern.to_owned(), must_match: true }])
}

/// Returns `None` unless the pattern begins with `^`, and the lookaheads after that apply to all of it.
fn split_lookaheads(pattern: &str) -> Option<Vec<Part>> {
    let mut rest = pattern.strip_prefix('^')?;
    let mut parts = Vec::new();
    while rest.starts_with("(?=") || rest.starts_with("(?!") {
        let (end, _) = outside_groups(rest).find(|(_, byte)| *byte == b')')?;
        let content = &rest["(?=".len()..end];
        parts.push(Part { text: format!("^(?:{content})"), must_match: rest.starts_with("(?=") });
        rest = &rest[end + 1..];
    }
    parts.push(Part { text: format!("^{rest}"), must_match: true });

    // A quantifier would apply to the last lookahead, and an alternative would bypass all of them.
    if rest.starts_with(['*', '+', '?', '{']) || outside_groups(rest).any(|(_, byte)| byte == b'|') {
        return None;
    }
    Some(parts)
}

/// Splits a pattern at the lookarounds that are in no group. `None` without any, or if the pieces depend on each other.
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
                let group = pattern.get(element_start..offset)?;
                if let Some(lookaround) = as_lookaround(group) {
                    pieces.push((Piece::Plain, &pattern[plain_start..element_start]));
                    pieces.push(lookaround);
                    plain_start = offset + 1;
                } else if group.starts_with("(?") && !group.contains([':', '<']) {
                    // Flags such as `(?i)` reach across pieces too.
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
    LOOKAROUNDS.iter().find_map(|(opening, piece)| Some((*piece, group.strip_prefix(opening)?)))
}

/// The bytes of a pattern, with their offsets, that are not escaped and after which no group or class is open.
fn outside_groups(pattern: &str) -> impl Iterator<Item = (usize, u8)> {
    let mut depth = 0;
    let mut in_class = false;
    let mut escaped = false;
    pattern.bytes().enumerate().filter(move |(_, byte)| {
        if escaped {
            escaped = false;
            return false;
        }
        match byte {
            b'\\' => escaped = true,
            b'[' | b']' => in_class = *byte == b'[',
            b'(' if !in_class => depth += 1,
            b')' if !in_class => depth -= 1,
            _ => {}
        }
        depth == 0 && !in_class
    })
}
