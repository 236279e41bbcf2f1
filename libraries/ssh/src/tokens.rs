//! The tokens of ssh_config(5), such as `%h`, in file names and commands.

/// The characters, besides letters and digits, that a value may contain in a shell command. Other values are refused
/// rather than quoted, because the token may already stand inside quotes.
const PLAIN_IN_SHELL: &str = "._-:@%+=,/";

/// The value of each token, by its letter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tokens(Vec<(char, String)>);

impl Tokens {
    /// Sets or replaces a value.
    pub fn with(mut self, letter: char, value: impl Into<String>) -> Self {
        self.0.retain(|(other, _)| *other != letter);
        self.0.push((letter, value.into()));
        self
    }

    /// The value of a token such as `%h`, or `None` if it is unknown. `%%` is a percent sign.
    fn value(&self, token: &str) -> Option<&str> {
        match token.strip_prefix('%')?.parse().ok()? {
            '%' => Some("%"),
            letter => self.0.iter().find(|(other, _)| *other == letter).map(|(_, value)| value.as_str()),
        }
    }

    /// Replaces tokens and `${NAME}`. Unknown tokens stay.
    pub fn expand(&self, text: &str) -> String {
        let mut expanded = String::new();
        let mut rest = text;
        while let Some(at) = rest.find(['%', '$']) {
            expanded += &rest[..at];
            let (token, after) = split_token(&rest[at..]);
            match token.strip_prefix("${").and_then(|name| name.strip_suffix('}')) {
                Some(name) => expanded += &std::env::var(name).unwrap_or_default(),
                None => expanded += self.value(token).unwrap_or(token),
            }
            rest = after;
        }
        expanded + rest
    }

    /// Replaces the tokens of a command for a shell. A value that the shell would not take as plain text is refused.
    pub fn shell_command(&self, text: &str) -> Result<String, String> {
        let mut command = String::new();
        let mut rest = text;
        while let Some(at) = rest.find('%') {
            command += &rest[..at];
            let (token, after) = split_token(&rest[at..]);
            let value = self
                .value(token)
                .ok_or_else(|| format!("{token} is not a known token; write %% for a percent sign"))?;
            if let Some(special) = special_in_shell(value) {
                return Err(format!(
                    "{token} is {value:?}, whose {special:?} has a meaning in a command; write the quoted value instead of {token}"
                ));
            }

            command += value;
            rest = after;
        }
        Ok(command + rest)
    }
}

/// A character of the value that has a meaning in a command. A leading `-` would make it an option.
fn special_in_shell(value: &str) -> Option<char> {
    let special = value.chars().find(|c| !c.is_alphanumeric() && !PLAIN_IN_SHELL.contains(*c));
    if special.is_none() && value.starts_with('-') { Some('-') } else { special }
}

/// Splits a text that starts with `%` or `$` into its leading token (`%x` or `${NAME}`) and the rest. If no token starts
/// there, the first part is just the `%` or `$`.
fn split_token(text: &str) -> (&str, &str) {
    let end = if text.starts_with("${")
        && let Some(brace) = text.find('}')
    {
        brace + 1
    } else if let Some(rest) = text.strip_prefix('%')
        && let Some(letter) = rest.chars().next()
    {
        '%'.len_utf8() + letter.len_utf8()
    } else {
        1
    };
    text.split_at(end)
}

/// Splits the arguments of a keyword, up to a comment. Quotes group them, and a backslash escapes quotes, spaces and
/// itself. Returns `None` if a quote is not closed.
pub fn words(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    // The word that is being read, or `None` between words.
    let mut word = None::<String>;
    // The opening quote character, while inside quotes.
    let mut quote = None;
    let mut rest = text.chars().peekable();

    while let Some(c) = rest.next() {
        match (c, quote) {
            ('#', None) if word.is_none() => break,
            (' ' | '\t', None) => {
                if let Some(word) = word.take() {
                    words.push(word);
                }
            }
            ('"' | '\'', None) => {
                quote = Some(c);
                // A quote starts a word, so that `""` yields an empty one.
                if word.is_none() {
                    word = Some(String::new());
                }
            }
            (_, Some(open)) if c == open => quote = None,
            ('\\', _) => {
                // A backslash that escapes nothing stands for itself.
                let escapable_chars = if quote.is_some() { "\"'\\" } else { "\"'\\ " };
                let escaped_char = rest.next_if(|next| escapable_chars.contains(*next));
                word.get_or_insert_default().push(escaped_char.unwrap_or('\\'));
            }
            _ => word.get_or_insert_default().push(c),
        }
    }

    if let Some(word) = word {
        words.push(word);
    }
    if quote.is_none() { Some(words) } else { None }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rand::RngExt;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    use super::*;

    fn random_text(random: &mut StdRng, longest: usize) -> String {
        let letters: Vec<char> = "aah1é.-:@%+=,/'\"\\$`!*?[]{}()<>|&;#~^ \t\n".chars().collect();
        let length = random.random_range(1..=longest);
        (0..length).filter_map(|_| letters.choose(random)).collect()
    }

    #[test]
    fn shell_command_replaces_tokens_once_and_leaves_variables_to_the_shell() {
        let tokens = Tokens::default().with('h', "fe80::1%p").with('p', "22").with('r', "a$b");
        assert_eq!(tokens.shell_command("nc '%h' %p ${X} 5%%").as_deref(), Ok("nc 'fe80::1%p' 22 ${X} 5%"));
        for (command, reason) in [("nc %r", "whose '$'"), ("nc %x", "%x is not a known"), ("nc %", "% is not a known")]
        {
            let error = tokens.shell_command(command).expect_err(command);
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn random_value_reaches_the_command_as_text_or_is_refused() {
        let mut random = lockgate_seed::rng(9);
        let mut script = String::new();
        let mut expected = String::new();
        for _ in 0..5_000 {
            let value = random_text(&mut random, 3);
            if let Ok(line) = Tokens::default().with('h', &value).shell_command("printf '%%s|' %h '%h' \"%h\"\n") {
                script += &line;
                expected += &format!("{value}|").repeat(3);
            }
        }
        assert!(script.lines().count() > 500, "{script}");
        let output = Command::new("sh").args(["-c", &script]).output().expect("a shell");
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    }

    #[test]
    fn words_are_split_as_openssh_splits_them() {
        let found = words(r#" a "b c"d 'e"f' g\ h i\j "" k#l # m'"#).expect("closed quotes");
        assert_eq!(found, ["a", "b cd", "e\"f", "g h", "i\\j", "", "k#l"]);
        assert_eq!(words("a \"b"), None);
    }

    #[test]
    fn random_words_survive_being_quoted_and_split() {
        let mut random = lockgate_seed::rng(10);
        for _ in 0..2_000 {
            let texts: Vec<_> = (0..3).map(|_| random_text(&mut random, 8)).collect();
            let quoted = texts.iter().map(|text| format!("\"{}\" ", text.replace('\\', "\\\\").replace('"', "\\\"")));
            let line: String = quoted.collect();
            assert_eq!(words(&line), Some(texts), "{line}");
            let escaped = line.replace('%', "%%").replace('$', "");
            assert_eq!(Tokens::default().with('h', "x").expand(&escaped), line.replace('$', ""));
        }
    }
}
