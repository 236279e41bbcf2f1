//! Formats sizes, counts, error codes and untrusted text for display.

const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/// A size with its unit, such as `1.5 MiB` or `512 KiB`.
pub fn bytes(value: f64) -> String {
    // Each unit is 2^10 times the previous one.
    let power = (value.max(1.0).log2() as usize / 10).min(UNITS.len() - 1);
    let scaled = value / 1024f64.powi(power as i32);
    let decimals = if power > 0 && scaled < 100.0 { 1 } else { 0 };
    format!("{scaled:.decimals$} {}", UNITS[power])
}

/// A number with its noun: `1 host`, `2 hosts`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Kafka's name of a code, such as `TOPIC_ALREADY_EXISTS`.
pub fn code_name(code: impl std::fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{code:?}").chars() {
        // A capital letter starts a new word. A variant with a value is printed as `Name(Value)`.
        if letter.is_ascii_uppercase() && !name.is_empty() && !name.ends_with('(') {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// The word, quoted for a POSIX shell if necessary.
pub fn shell_quoted(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    quoted.expect("only a NUL can be refused, and it is allowed").into_owned()
}

/// Whether it is a control character, a line separator, or a mark that changes the direction of text.
pub fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The first `max` characters of a client's text. Characters that could control a terminal or forge a line of the log
/// are replaced by U+FFFD.
pub fn printable(text: &str, max: usize) -> String {
    text.chars().take(max).map(|character| if is_unprintable(character) { '\u{fffd}' } else { character }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_quoted_quotes_empty_and_special_words() {
        for (word, quoted) in [("s3://b/p", "s3://b/p"), ("", "''"), ("$a b", "'$a b'"), ("a\0", "'a\0'")] {
            assert_eq!(shell_quoted(word), quoted);
        }
    }
}
