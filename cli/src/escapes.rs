//! Backslash escapes in values of flags, since shells pass `'\t'` as two characters.

pub(super) fn unescape_char(name: char) -> Result<char, String> {
    Ok(match name {
        'n' => '\n',
        't' => '\t',
        'r' => '\r',
        '0' => '\0',
        '\\' => '\\',
        other => return Err(format!("\\{other} is unknown; expected one of \\n \\t \\r \\0 \\\\")),
    })
}

pub(super) fn unescape(text: &str) -> Result<String, String> {
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        if letter == '\\' {
            let name = letters.next().ok_or("\\ at the end is incomplete; write \\\\")?;
            plain.push(unescape_char(name)?);
        } else {
            plain.push(letter);
        }
    }
    Ok(plain)
}

/// Parses a separator of key and value. Text with unknown escapes is used as it is, since `\|` was valid before escapes
/// were supported.
pub(super) fn parse_separator(text: &str) -> Result<String, String> {
    match text {
        "" => Err("the separator must not be empty".to_owned()),
        text => Ok(unescape(text).unwrap_or_else(|_| text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unescape_replaces_escapes() {
        assert_eq!(unescape(r"a\tb\n\r\0\\t"), Ok("a\tb\n\r\0\\t".to_owned()));
        for text in [r"\q", "\\"] {
            assert!(unescape(text).is_err(), "{text}");
        }
    }

    #[test]
    fn parse_separator_accepts_escapes_and_backslashes() {
        for (text, wanted) in [(r"\t", "\t"), ("\t", "\t"), ("::", "::"), (r"\|", r"\|"), (r"\", r"\")] {
            assert_eq!(parse_separator(text), Ok(wanted.to_owned()));
        }
        assert!(parse_separator("").is_err());
    }
}
