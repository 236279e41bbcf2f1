//! Splits the text of a pattern at its lookarounds, which automata cannot express.

/// A part of a pattern: a lookaround, with whether it has to match, or the text between two of them.
#[derive(Clone, Copy)]
pub(super) enum Piece {
    Plain,
    Ahead(bool),
    Behind(bool),
}

const LOOKAROUNDS: [(&str, Piece); 4] = [
    ("(?=", Piece::Ahead(true)),
    ("(?!", Piece::Ahead(false)),
    ("(?<=", Piece::Behind(true)),
    ("(?<!", Piece::Behind(false)),
];

/// Patterns that together mean the same, each with whether a name has to match it: `^(?!a)b` is "not `^(?:a)`" and `^b`.
pub(super) fn without_lookaheads(pattern: &str) -> Vec<(String, bool)> {
    split_lookaheads(pattern).unwrap_or_else(|| vec![(pattern.to_owned(), true)])
}

/// Returns `None` unless the pattern begins with `^`, and the lookaheads after that apply to all of it.
fn split_lookaheads(pattern: &str) -> Option<Vec<(String, bool)>> {
    let mut rest = pattern.strip_prefix('^')?;
    let mut parts = Vec::new();
    while rest.starts_with("(?=") || rest.starts_with("(?!") {
        let (end, _) = outside_groups(rest).find(|(_, byte)| *byte == b')')?;
        parts.push((format!("^(?:{})", &rest[3..end]), rest.starts_with("(?=")));
        rest = &rest[end + 1..];
    }
    parts.push((format!("^{rest}"), true));

    let is_sequence = !rest.starts_with(['*', '+', '?', '{']) && outside_groups(rest).all(|(_, byte)| byte != b'|');
    is_sequence.then_some(parts)
}

/// Splits a pattern at the lookarounds that are in no group. `None` without any, or if the pieces depend on each other.
pub(super) fn pieces(pattern: &str) -> Option<Vec<(Piece, &str)>> {
    let mut found = Vec::new();
    let mut plain_start = 0;
    let mut start = 0;
    for (offset, byte) in outside_groups(pattern) {
        let group = if byte == b')' { pattern.get(start..offset)? } else { "" };
        let lookaround = LOOKAROUNDS.iter().find_map(|(opening, piece)| Some((*piece, group.strip_prefix(opening)?)));
        if let Some(lookaround) = lookaround {
            found.extend([(Piece::Plain, &pattern[plain_start..start]), lookaround]);
            plain_start = offset + 1;
        } else if byte == b'|' || (group.starts_with("(?") && !group.contains([':', '<'])) {
            // Alternatives and flags reach across pieces.
            return None;
        }
        start = if byte == b'\\' { offset + 2 } else { offset + 1 };
    }

    found.push((Piece::Plain, &pattern[plain_start..]));
    (plain_start > 0).then_some(found)
}

/// The bytes of a pattern, with their offsets, that are not escaped and after which no group or class is open.
fn outside_groups(pattern: &str) -> impl Iterator<Item = (usize, u8)> {
    let mut depth = 0;
    let mut in_class = false;
    let mut escaped = false;
    pattern.bytes().enumerate().filter(move |(_, byte)| {
        if std::mem::take(&mut escaped) {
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
