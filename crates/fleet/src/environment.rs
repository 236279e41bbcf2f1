//! Environment variables of the brokers: a file with `NAME=value` lines, as `docker --env-file` and systemd read them.

use std::collections::BTreeMap;

use lockgate_ssh::Secret;

/// Values may be in quotes. Problems name the line, and never its content.
pub(crate) fn parse(text: &str) -> Result<BTreeMap<String, Secret>, Vec<String>> {
    let mut variables = BTreeMap::new();
    let mut problems = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        let variable = line.strip_prefix("export ").unwrap_or(line).split_once('=');
        match variable.map(|(name, value)| (name.trim(), unquote(value.trim()))) {
            Some((name, value)) if is_name(name) => drop(variables.insert(name.to_owned(), value.into())),
            _ => problems.push(format!("line {} does not have the form NAME=value", index + 1)),
        }
    }
    if problems.is_empty() { Ok(variables) } else { Err(problems) }
}

pub(crate) fn check(variables: &BTreeMap<String, Secret>) -> Result<(), Vec<String>> {
    let wrong = variables.iter().filter_map(|(name, value)| {
        if !is_name(name) {
            return Some(format!(
                "environment: {name:?} is not a valid variable name; it must consist of letters, digits \
                 and '_'"
            ));
        }
        value.expose().contains('\0').then(|| format!("environment: the value of {name} contains a NUL character"))
    });
    let wrong: Vec<_> = wrong.collect();
    if wrong.is_empty() { Ok(()) } else { Err(wrong) }
}

fn is_name(name: &str) -> bool {
    !name.is_empty()
        && !name.starts_with(|first: char| first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Removes quotes around a value. Between double ones, a backslash keeps the next character.
fn unquote(value: &str) -> String {
    let inner = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    if let Some(text) = inner('\'') {
        return text.to_owned();
    }
    let Some(text) = inner('"') else { return value.to_owned() };
    let mut unquoted = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        unquoted.extend(if character == '\\' { characters.next() } else { Some(character) });
    }
    unquoted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_accepts_comments_quotes_and_export() {
        let text = "# a\n\nAWS_ACCESS_KEY_ID=test=1\r\nexport B='x y'\nC=\"say \\\"hi\\\"\"\n";
        let variables = parse(text).expect("variables");
        let values: Vec<_> = variables.iter().map(|(name, value)| (name.as_str(), value.expose())).collect();
        assert_eq!(values, [("AWS_ACCESS_KEY_ID", "test=1"), ("B", "x y"), ("C", "say \"hi\"")]);
    }

    #[test]
    fn parse_names_wrong_lines_without_their_content() {
        assert_eq!(parse("A=1\nsecret").expect_err("no name"), ["line 2 does not have the form NAME=value"]);
        assert_eq!(parse("1A=secret").expect_err("a wrong name"), ["line 1 does not have the form NAME=value"]);
    }
}
