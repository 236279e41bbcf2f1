//! Parses the lines of a properties file as `java.util.Properties` does.
//!
//! librdkafka's files look alike but have no escapes, so a backslash in a password stands for itself. Lines with a key
//! that only librdkafka has are therefore taken literally.
//!
//! The crate `java-properties` refuses files that Java reads: those with a surrogate pair of `\u` escapes, or with a path
//! such as `C:\users` in a comment. It also writes `\u` with too few digits.

use std::collections::BTreeMap;

/// The keys that only librdkafka has and whose values may contain a backslash.
const LIBRDKAFKA_KEYS: [&str; 10] = [
    "metadata.broker.list",
    "sasl.mechanisms",
    "sasl.password",
    "sasl.username",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
];
const BLANKS: [char; 3] = [' ', '\t', '\x0C'];

/// Parses keys with their values. If a key repeats, the last value wins. Errors quote no text, which may be a password.
pub(super) fn parse_pairs(text: &str) -> Result<BTreeMap<String, String>, String> {
    let text = text.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).zip(1..);
    let mut pairs = BTreeMap::new();
    while let Some((line, line_number)) = lines.next() {
        let line = line.trim_start_matches(BLANKS);
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        if let Some((key, value)) = parse_literal(line) {
            pairs.insert(key.to_owned(), value.to_owned());
            continue;
        }

        // A logical line is a line joined with its continuation lines, without the backslashes that announce them.
        let mut logical_line = line.to_owned();
        while is_continued(&logical_line) {
            logical_line.pop();
            let Some((next_line, _)) = lines.next() else { break };
            logical_line.push_str(next_line.trim_start_matches(BLANKS));
        }
        if logical_line.is_empty() {
            continue;
        }

        let (key, value) = parse_logical_line(&logical_line, line_number)?;
        pairs.insert(key, value);
    }
    Ok(pairs)
}

/// The key and the value of a line in Java's syntax, with their escapes resolved.
fn parse_logical_line(line: &str, line_number: i32) -> Result<(String, String), String> {
    let (key, value) = split(line);
    // Java takes a line without a separator as a key with an empty value. Such a line is accepted here only if it looks like
    // one of Kafka's keys, by containing a dot.
    if value.is_none() && !key.contains('.') {
        return Err(format!("line {line_number} is not of the form key=value"));
    }

    let invalid_escape = || format!("line {line_number} has a \\u without the four hexadecimal digits of a character");
    let key = unescape(key).ok_or_else(invalid_escape)?;
    let value = unescape(value.unwrap_or_default()).ok_or_else(invalid_escape)?;

    // Java keeps blanks at the end of a value, but Kafka trims them.
    Ok((key, value.trim().to_owned()))
}

/// The key and the value of a line with one of librdkafka's keys. `None` for any other line.
fn parse_literal(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once('=')?;
    if LIBRDKAFKA_KEYS.contains(&key.trim()) { Some((key.trim(), value.trim())) } else { None }
}

/// Whether the line ends with an odd number of backslashes. Each pair stands for one backslash.
fn is_continued(line: &str) -> bool {
    let backslashes = line.len() - line.trim_end_matches('\\').len();
    backslashes % 2 == 1
}

/// The position of the first `=`, `:` or blank that no backslash escapes.
fn find_separator(line: &str) -> Option<usize> {
    let mut is_escaped = false;
    for (position, letter) in line.char_indices() {
        if is_escaped {
            is_escaped = false;
        } else if letter == '\\' {
            is_escaped = true;
        } else if matches!(letter, '=' | ':') || BLANKS.contains(&letter) {
            return Some(position);
        }
    }
    None
}

/// Splits a line into key and value, without the blanks around the separator. A line without a separator has no value.
fn split(line: &str) -> (&str, Option<&str>) {
    let Some(end) = find_separator(line) else { return (line, None) };

    let rest = line[end..].trim_start_matches(BLANKS);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (&line[..end], Some(rest.trim_start_matches(BLANKS)))
}

/// Resolves Java's escapes. Returns `None` if a `\u` escape is invalid.
fn unescape(text: &str) -> Option<String> {
    // Collect UTF-16 code units, because two `\u` escapes may form a surrogate pair.
    let mut units = Vec::with_capacity(text.len());
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        if letter != '\\' {
            push_utf16(&mut units, letter);
            continue;
        }

        match letters.next() {
            Some('u') => units.push(read_hex_unit(&mut letters)?),
            Some('t') => push_utf16(&mut units, '\t'),
            Some('n') => push_utf16(&mut units, '\n'),
            Some('r') => push_utf16(&mut units, '\r'),
            Some('f') => push_utf16(&mut units, '\x0C'),
            Some(other) => push_utf16(&mut units, other),
            None => break,
        }
    }
    String::from_utf16(&units).ok()
}

fn push_utf16(units: &mut Vec<u16>, letter: char) {
    units.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
}

/// Reads the four hexadecimal digits after `\u`.
fn read_hex_unit(letters: &mut std::str::Chars<'_>) -> Option<u16> {
    let (digits, rest) = letters.as_str().split_at_checked(4)?;
    if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    *letters = rest.chars();
    u16::from_str_radix(digits, 16).ok()
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    /// Cases and results as `java.util.Properties` of Java 17 gives them.
    #[test]
    fn parse_pairs_reads_lines_as_java_does() {
        for (text, expected) in [
            ("a.b=c", &[("a.b", "c")][..]),
            ("a.b = c", &[("a.b", "c")][..]),
            ("a.b: c", &[("a.b", "c")][..]),
            ("a.b c", &[("a.b", "c")][..]),
            ("a.b\tc d", &[("a.b", "c d")][..]),
            ("a.b  =  = c", &[("a.b", "= c")][..]),
            ("a.b :=c", &[("a.b", "=c")][..]),
            ("a.b", &[("a.b", "")][..]),
            ("a.b=", &[("a.b", "")][..]),
            (" \t\x0Ca.b=c", &[("a.b", "c")][..]),
            ("bootstrap.servers=h\\:9092,i\\:9093", &[("bootstrap.servers", "h:9092,i:9093")][..]),
            ("a\\ b\\=c\\:d=e", &[("a b=c:d", "e")][..]),
            ("a.b=\\u0061\\u00E4\\uD83D\\uDE00", &[("a.b", "aä😀")][..]),
            ("a.b=x\\ty\\nz\\q\\\\", &[("a.b", "x\ty\nzq\\")][..]),
            ("a.b=x\\\n   y\\\r\n\t z\nc.d=1", &[("a.b", "xyz"), ("c.d", "1")][..]),
            ("a.b=x\\\\\nc.d=1", &[("a.b", "x\\"), ("c.d", "1")][..]),
            ("a.b=x\\\\\\\nc.d=1", &[("a.b", "x\\c.d=1")][..]),
            ("a.b=x\\\n\nc.d=1", &[("a.b", "x"), ("c.d", "1")][..]),
            ("a.b=x\\\n#y\nc.d=1", &[("a.b", "x#y"), ("c.d", "1")][..]),
            ("# x\\\na.b=1\r! y\rc.d=2", &[("a.b", "1"), ("c.d", "2")][..]),
            ("# C:\\users\na.b=c", &[("a.b", "c")][..]),
            ("a.b=x\\", &[("a.b", "x")][..]),
            ("a.b=1\na.b=2", &[("a.b", "2")][..]),
            ("a.b=x=y:z #w", &[("a.b", "x=y:z #w")][..]),
            ("a.b=\\ x", &[("a.b", "x")][..]),
            ("=x.y", &[("", "x.y")][..]),
            ("a.b\\\n=c", &[("a.b", "c")][..]),
            ("a.b\\\nc d", &[("a.bc", "d")][..]),
        ] {
            let expected = expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            assert_eq!(parse_pairs(text), Ok(expected), "{text:?}");
        }
    }

    #[test]
    fn parse_pairs_takes_librdkafka_keys_literally() {
        let text = "sasl.username = a\\u0062\r\nsasl.password=p\\=q\\\\\\\nssl.ca.location=/a\\ b\nclient.id=x\\=y\n";
        let read = parse_pairs(text).expect("valid");
        assert_eq!(read["sasl.username"], "a\\u0062");
        assert_eq!(read["sasl.password"], "p\\=q\\\\\\");
        assert_eq!(read["ssl.ca.location"], "/a\\ b");
        assert_eq!(read["client.id"], "x=y");
    }

    #[test]
    fn parse_pairs_error_names_the_line_without_its_text() {
        for (text, says) in
            [("# x\n\nhunter2\n", "line 3"), ("a.b=hunter2\\u12x4", "line 1"), ("a.b=hunter2\\uD800", "line 1")]
        {
            let error = parse_pairs(text).expect_err(says);
            assert!(error.contains(says) && !error.contains("hunter2"), "{error}");
        }
    }

    /// Escapes as `Properties.store` does.
    fn store_escaped(text: &str, is_key: bool) -> String {
        let mut stored = String::new();
        for (at, letter) in text.chars().enumerate() {
            match letter {
                ' ' if is_key || at == 0 => stored.push_str("\\ "),
                '\t' => stored.push_str("\\t"),
                '\n' => stored.push_str("\\n"),
                '\r' => stored.push_str("\\r"),
                '\x0C' => stored.push_str("\\f"),
                '\\' | '=' | ':' | '#' | '!' => stored.extend(['\\', letter]),
                ' '..='~' => stored.push(letter),
                _ => {
                    for unit in letter.encode_utf16(&mut [0; 2]).iter() {
                        stored.push_str(&format!("\\u{unit:04X}"));
                    }
                }
            }
        }
        stored
    }

    #[test]
    fn parse_pairs_reads_what_java_stores() {
        let mut random = lockgate_seed::rng(9);
        let mut word = || -> String {
            let letters = (0..random.random_range(1..12)).map(|_| match random.random_range(0..3) {
                0 => random.random::<char>(),
                1 => char::from(random.random_range(b' '..=b'~')),
                _ => ['\\', '=', ':', ' ', '#', '\n', '\r', '\t', 'u', 'n'][random.random_range(0..10)],
            });
            letters.collect()
        };
        for _ in 0..500 {
            let key = word();
            let value = word();
            let text = format!("#Thu Dec 24\n{}={}\nlast=1\n", store_escaped(&key, true), store_escaped(&value, false));
            let read = parse_pairs(&text).expect("valid");
            assert_eq!(read[&key], value.trim(), "{text}");
            assert_eq!(read["last"], "1", "{text}");
        }
    }
}
