//! The options of `sasl.jaas.config`: `org.apache.….ScramLoginModule required username="alice" password="secret";`

use std::collections::BTreeMap;
use std::str::Chars;

/// Parses the options. Unlike in Kafka, any value may lack quotes, and then ends at a blank or `;`.
/// Errors never quote the text, because it may contain a password.
pub(super) fn parse_options(jaas: &str) -> Result<BTreeMap<&str, String>, &'static str> {
    let mut options = BTreeMap::new();
    let mut rest = jaas.trim_start();
    while !rest.is_empty() && !rest.starts_with(';') {
        let end = rest.find(|letter: char| letter.is_whitespace() || matches!(letter, '=' | ';')).unwrap_or(rest.len());
        let (name, after_name) = rest.split_at(end);
        let after_name = after_name.trim_start();

        let Some(after_equals) = after_name.strip_prefix('=') else {
            // Words without `=` are skipped before the first option: they are the module's class and `required`. After an
            // option, such a word is the rest of a value that needed quotes.
            let is_before_options = options.is_empty() && !name.is_empty();
            if !is_before_options {
                return Err("has a value that contains a space or quote: put the value between double quotes");
            }
            rest = after_name;
            continue;
        };

        let (value, after_value) = parse_value(after_equals.trim_start())?;
        options.insert(name, value);
        rest = after_value.trim_start();
    }
    Ok(options)
}

/// Returns the value, and the text that follows it.
fn parse_value(text: &str) -> Result<(String, &str), &'static str> {
    match text.chars().next() {
        Some(quote @ ('"' | '\'')) => parse_quoted_value(&text[1..], quote),
        _ => {
            let end = text.find(|letter: char| letter.is_whitespace() || letter == ';').unwrap_or(text.len());
            Ok((text[..end].to_owned(), &text[end..]))
        }
    }
}

/// `text` begins after the opening `quote`. Returns the value, and the text after the closing quote.
fn parse_quoted_value(text: &str, quote: char) -> Result<(String, &str), &'static str> {
    let mut value = String::new();
    let mut letters = text.chars();
    loop {
        match letters.next() {
            None => return Err("has a value whose closing quote is missing"),
            Some(letter) if letter == quote => return Ok((value, letters.as_str())),
            Some('\\') => {
                if let Some(letter) = unescape(&mut letters) {
                    value.push(letter);
                }
            }
            Some(letter) => value.push(letter),
        }
    }
}

/// Reads the escape after a backslash. The escapes are those of C, which Java's tokenizer follows.
/// Returns `None` at the end of the text.
fn unescape(letters: &mut Chars<'_>) -> Option<char> {
    // Up to three octal digits are the code of a character.
    let digits: String = letters.as_str().chars().take(3).take_while(|letter| ('0'..='7').contains(letter)).collect();
    if let Ok(code) = u8::from_str_radix(&digits, 8) {
        *letters = letters.as_str()[digits.len()..].chars();
        return Some(char::from(code));
    }

    Some(match letters.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0C',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0B',
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

    /// Expected values are those of Kafka's `JaasContext`, but for the last three, which it refuses.
    #[test]
    fn parse_options_reads_values_with_and_without_quotes() {
        for (given, expected) in [
            ("username=\"alice\" password=\"a\\\"b;c\";", ("alice", "a\"b;c")),
            ("username='alice' password='a\"b';", ("alice", "a\"b")),
            ("username=alice password=se-cr_et1;", ("alice", "se-cr_et1")),
            ("username = \"alice\"\n password = \"a\\\\b\\tc\" ;", ("alice", "a\\b\tc")),
            ("password=\"x username=\\\"bob\\\"\" username=\"alice\";", ("alice", "x username=\"bob\"")),
            ("username=alice password=\"a\\101\\x\";", ("alice", "aAx")),
            ("username=alice password=12345;", ("alice", "12345")),
            ("username=alice password=a!b==;", ("alice", "a!b==")),
            ("username=\"alice\" password=\"x\"", ("alice", "x")),
        ] {
            let jaas = format!("{MODULE} {given}");
            let options = parse_options(&jaas).expect(given);
            assert_eq!((&*options["username"], &*options["password"]), expected, "{given}");
        }
    }

    #[test]
    fn parse_options_refuses_ambiguous_values() {
        for given in ["username=alice password=my secret;", "username=\"alice\" password=\"x", "username=a \"b\";"] {
            parse_options(&format!("{MODULE} {given}")).expect_err(given);
        }
    }
}
