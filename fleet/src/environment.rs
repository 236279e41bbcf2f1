//! Environment variables of the brokers: a file with `NAME=value` lines, as `docker --env-file` and systemd read them.

use std::collections::BTreeMap;

use lockgate_ssh::Secret;

/// Parses the file. A value may be in quotes, and in double quotes it may have several lines. Problems name the line,
/// and never its content.
pub fn parse(text: &str) -> Result<BTreeMap<String, Secret>, Vec<String>> {
    let mut variables = BTreeMap::new();
    let mut problems = Vec::new();
    let mut rest = text;
    let mut next_line_number = 1;
    while !rest.is_empty() {
        let (entry, after_entry) = rest.split_at(entry_length(rest));
        let line_number = next_line_number;
        next_line_number += entry.lines().count();
        rest = after_entry;

        let entry = entry.trim();
        if entry.is_empty() || entry.starts_with(['#', ';']) {
            continue;
        }
        let assignment = entry.strip_prefix("export ").unwrap_or(entry);
        if let Some((name, value)) = assignment.split_once('=')
            && is_name(name.trim())
        {
            variables.insert(name.trim().to_owned(), unquote(value.trim()).into());
        } else {
            problems.push(format!("line {line_number} does not have the form NAME=value"));
        }
    }

    if problems.is_empty() { Ok(variables) } else { Err(problems) }
}

/// Returns the length of the first entry in bytes. An entry is one line, except that `NAME="…"` extends to the line
/// that ends with its closing quote.
fn entry_length(text: &str) -> usize {
    let line = first_line(text);
    let Some((name, _)) = line.split_once("=\"").filter(|(name, _)| is_name(name)) else { return line.len() };

    let value_start = name.len() + "=\"".len();
    let Some(quote_position) = find_closing_quote(text, value_start) else { return line.len() };

    let line_from_quote = first_line(&text[quote_position..]);
    let quote_ends_line = line_from_quote.trim_end() == "\"";
    if quote_ends_line { quote_position + line_from_quote.len() } else { line.len() }
}

/// Returns the position of the first unescaped double quote at or after `value_start`.
fn find_closing_quote(text: &str, value_start: usize) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().skip(value_start);
    while let Some((position, byte)) = bytes.next() {
        if byte == b'\\' {
            bytes.next();
        } else if byte == b'"' {
            return Some(position);
        }
    }
    None
}

fn first_line(text: &str) -> &str {
    text.split_inclusive('\n').next().unwrap_or_default()
}

pub(crate) fn check(variables: &BTreeMap<String, Secret>) -> Result<(), Vec<String>> {
    let mut problems = Vec::new();
    for (name, value) in variables {
        if !is_name(name) {
            problems.push(format!(
                "environment: {name:?} is not a valid variable name; it must consist of letters, digits \
                 and '_'"
            ));
        } else if value.expose().contains('\0') {
            problems.push(format!("environment: the value of {name} contains a NUL character"));
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

fn is_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with(|first: char| first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn between_quotes(value: &str, quote: char) -> Option<&str> {
    value.strip_prefix(quote)?.strip_suffix(quote)
}

/// Removes the quotes around a value. Between double quotes, a backslash escapes the next character.
fn unquote(value: &str) -> String {
    if let Some(text) = between_quotes(value, '\'') {
        return text.to_owned();
    }
    let Some(text) = between_quotes(value, '"') else { return value.to_owned() };

    let mut unquoted = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            unquoted.push(character);
        } else if let Some(escaped) = characters.next() {
            unquoted.push(escaped);
        }
    }
    unquoted
}

#[cfg(test)]
mod tests {
    use rand::seq::IndexedRandom;

    use super::*;
    use crate::files::HostFile;

    #[test]
    fn parse_accepts_comments_quotes_and_export() {
        let text = "# a\n\nAWS_ACCESS_KEY_ID=test=1\r\nexport B='x y'\nC=\"say \\\"hi\\\"\"\n";
        let variables = parse(text).expect("variables");
        let values: Vec<_> = variables.iter().map(|(name, value)| (name.as_str(), value.expose())).collect();
        assert_eq!(values, [("AWS_ACCESS_KEY_ID", "test=1"), ("B", "x y"), ("C", "say \"hi\"")]);
    }

    #[test]
    fn parse_reads_every_value_that_a_host_gets() {
        for seed in 0..500 {
            let mut random = lockgate_seed::rng(seed);
            let mut variables = BTreeMap::new();
            for name in ["A", "B"] {
                let characters = ['\n', '\r', '"', '\\', '=', '#', ' ', 'ö'];
                let value: String = (0..6).filter_map(|_| characters.choose(&mut random)).collect();
                variables.insert(name.to_owned(), Secret::from(value));
            }
            let text = HostFile::environment("", &variables).content.expect("it has variables");
            assert_eq!(parse(text.expose()), Ok(variables), "seed {seed}");
        }
    }

    #[test]
    fn parse_ends_an_unclosed_quote_at_its_line() {
        assert_eq!(parse("A=\"a\nB=\"b\"\n").expect("variables")["A"].expose(), "\"a");
    }

    #[test]
    fn parse_names_wrong_lines_without_their_content() {
        assert_eq!(parse("A=1\nsecret").expect_err("no name"), ["line 2 does not have the form NAME=value"]);
        assert_eq!(parse("1A=secret").expect_err("a wrong name"), ["line 1 does not have the form NAME=value"]);
    }
}
