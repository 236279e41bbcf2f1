//! Converts patterns and replacements from Java's syntax to that of the regex crate, and compiles them.

use std::iter::Peekable;
use std::str::Chars;

use regex::Regex;
use regex_automata::hybrid::dfa::DFA;

const MAX_COMPILED_BYTES: usize = 1 << 20;

/// Compiles a pattern in Java's syntax that may match any part of a text.
pub(crate) fn compile(java: &str) -> Result<Regex, regex::Error> {
    regex::RegexBuilder::new(&convert_pattern(java)).size_limit(MAX_COMPILED_BYTES).build()
}

/// Compiles a pattern in Java's syntax so that it has to match a whole text.
pub fn compile_whole(java: &str) -> Result<Regex, regex::Error> {
    regex::RegexBuilder::new(&whole_pattern(java)).size_limit(MAX_COMPILED_BYTES).build()
}

/// The text that [`compile_whole`] compiles.
pub fn whole_pattern(java: &str) -> String {
    format!("^(?:{})$", convert_pattern(java))
}

/// Whether a pattern from [`compile_whole`] is known to match no text that begins with the prefix. The answer is also
/// `false` if that cannot be decided.
pub fn excludes_prefix(pattern: &Regex, prefix: &str) -> bool {
    // Feed the prefix to the pattern's automaton, byte by byte.
    let Ok(automaton) = DFA::new(pattern.as_str()) else { return false };
    let mut cache = automaton.create_cache();
    let Ok(mut state) = automaton.start_state_forward(&mut cache, &prefix.into()) else { return false };
    for byte in prefix.bytes() {
        let Ok(next_state) = automaton.next_state(&mut cache, state, byte) else { return false };
        state = next_state;
    }

    // No further input leads from a dead state to a match.
    state.is_dead()
}

/// Replaces two constructs that only Java's syntax has: the quotes `\Q…\E` that Hadoop's tools write, and `\p{Alnum}`.
fn convert_pattern(java: &str) -> String {
    let mut pattern = String::new();
    let mut rest = java;
    while let Some((before, escaped)) = rest.split_once('\\') {
        pattern.push_str(before);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            // Without `\E`, the quote runs to the end of the pattern.
            let (text, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            pattern.push_str(&regex::escape(text));
            rest = after;
        } else if let Some(after) = escaped.strip_prefix("p{Alnum}") {
            pattern.push_str("[[:alnum:]]");
            rest = after;
        } else {
            // Any other escape is copied together with the escaped character.
            let character_bytes = escaped.chars().next().map_or(0, char::len_utf8);
            let (character, after) = escaped.split_at(character_bytes);
            pattern.extend(["\\", character]);
            rest = after;
        }
    }
    pattern + rest
}

/// Converts a replacement from Java's syntax to the regex crate's. Java takes as many digits after `$` as form the
/// number of an existing group, and a backslash quotes the next character. The regex crate reads `$1a` as a group named
/// `1a`, so groups get braces. As in Kafka, a `$` before the number of a missing group is plain text.
pub(crate) fn convert_replacement(java: &str, group_count: usize) -> String {
    /// How the regex crate writes a plain `$` in a replacement.
    const LITERAL_DOLLAR: &str = "$$";

    let mut replacement = String::new();
    let mut characters = java.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '$' => match take_group_number(&mut characters, group_count) {
                Some(group) => replacement.push_str(&format!("${{{group}}}")),
                None => replacement.push_str(LITERAL_DOLLAR),
            },
            '\\' => match characters.next() {
                Some('$') => replacement.push_str(LITERAL_DOLLAR),
                Some(plain) => replacement.push(plain),
                None => {}
            },
            _ => replacement.push(character),
        }
    }
    replacement
}

/// Takes as many digits as form the number of an existing group.
fn take_group_number(characters: &mut Peekable<Chars<'_>>, group_count: usize) -> Option<usize> {
    let mut group = None;
    while let Some(digit) = characters.peek().and_then(|next| next.to_digit(10)) {
        let extended_number = group.unwrap_or(0) * 10 + digit as usize;
        if extended_number > group_count {
            break;
        }
        group = Some(extended_number);
        characters.next();
    }
    group
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_excludes_a_prefix_only_if_no_name_with_it_matches() {
        let excludes = |pattern| excludes_prefix(&compile_whole(pattern).expect("valid"), "pay.");
        for pattern in [r"pay\.[a-z]+", ".*", ".*?v1", r"p|pay\.x", r"(?i)PAY\..+", r"\Qpay.\E"] {
            assert!(!excludes(pattern), "{pattern}");
        }
        for pattern in ["[a-z]+", "pay", r"payments\..*", r"ay\..*"] {
            assert!(excludes(pattern), "{pattern}");
        }
    }
}
