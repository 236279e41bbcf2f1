//! Shell scripts that run as root on a host. Values get into them through [`shell_quoted`] only.
//!
//! SSH passes a command to the user's login shell, which may be csh or fish. So [`portable_words`] encodes the script in
//! a form that every shell leaves alone, and [`AS_ROOT`] decodes it on the host and runs it with `sh`.

use lockgate_common::display::shell_quoted;

/// Shell code that decodes the script in its arguments, and runs it as root. It is sent in single quotes as it is, so it
/// must not contain any character that [`portable_words`] would escape.
const AS_ROOT: &str =
    r#"s=$(printf %b "$@"); if [ "$(id -u)" = 0 ]; then exec sh -c "$s"; else exec sudo -n -- sh -c "$s"; fi"#;

/// The length from which a word for the login shell is split (bytes). Some builds of csh refuse words of more than 1 KiB.
const WORD_BYTES: usize = 512;

/// The start of every script. It sets PATH, which may lack the folders of system tools in a session without a login shell.
const PRELUDE: &str = include_str!("scripts/prelude.sh");

/// The line that `prelude.sh` prints before the output of a script.
const OUTPUT_MARK: &[u8] = b"lockgate-output\n";

/// Returns what the script itself has printed, without earlier output such as that of the user's shell profile.
pub(crate) fn own_output(mut output: Vec<u8>) -> Vec<u8> {
    match memchr::memmem::find(&output, OUTPUT_MARK) {
        Some(mark) => output.split_off(mark + OUTPUT_MARK.len()),
        None => output,
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Script {
    variables: String,
    body: &'static str,
}

impl Script {
    pub(crate) fn new(body: &'static str) -> Self {
        Self { variables: String::new(), body }
    }

    pub(crate) fn set(mut self, name: &str, value: &str) -> Self {
        self.variables.push_str(&format!("{name}={}\n", shell_quoted(value)));
        self
    }

    /// The command for the user's login shell. `setup` comes first; tests set another root folder there.
    pub(crate) fn command(&self, setup: &str) -> String {
        format!("sh -c '{AS_ROOT}' lockgate {}", portable_words(&self.text(setup)))
    }

    pub(crate) fn text(&self, setup: &str) -> String {
        format!("{PRELUDE}{setup}\n{}{}", self.variables, self.body)
    }
}

/// Writes the text as arguments of `printf %b` that mean the same in every login shell.
///
/// Even in single quotes, csh and tcsh refuse line breaks and expand `!`, fish has escapes, and bytes other than ASCII
/// depend on the locale. All of these become octal numbers.
fn portable_words(text: &str) -> String {
    let mut words = String::from("'");
    let mut word_start = 0;
    for byte in text.bytes() {
        if words.len() - word_start >= WORD_BYTES {
            // Close this word and open the next one. `printf` joins them again.
            word_start = words.len();
            words.push_str("' '");
        }

        let is_portable = matches!(byte, b' '..=b'~') && !matches!(byte, b'\'' | b'\\' | b'!');
        if is_portable {
            words.push(char::from(byte));
        } else {
            words.push_str(&format!("\\0{byte:03o}"));
        }
    }
    words + "'"
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rand::RngExt;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    use super::*;

    fn is_installed(shell: &&str) -> bool {
        let found = Command::new("sh").args(["-c", "command -v \"$0\"", shell]).output().expect("a shell").status;
        if !found.success() {
            println!("SKIPPED: {shell} is not installed");
        }
        found.success()
    }

    fn shells() -> Vec<&'static str> {
        ["sh", "dash", "bash", "fish"].into_iter().filter(is_installed).collect()
    }

    fn random_text(random: &mut StdRng) -> String {
        let special: Vec<char> = "'\"\\$`!*?[]{}()<>|&;#~%=^\n\t\r -aé😀".chars().collect();
        let length = random.random_range(0..20);
        (0..length).filter_map(|_| special.choose(random)).collect()
    }

    #[test]
    fn quote_with_random_text_returns_one_word_of_every_shell() {
        let mut random = lockgate_seed::rng(7);
        for shell in shells() {
            for _ in 0..20 {
                let texts: Vec<_> = (0..20).map(|_| random_text(&mut random)).collect();
                let words: Vec<_> = texts.iter().map(|text| shell_quoted(text)).collect();
                let script = format!("/usr/bin/env printf '%s\\0' {}", words.join(" "));
                let output = Command::new(shell).args(["-c", &script]).output().expect("a shell");
                let printed = String::from_utf8(output.stdout).expect("the same texts");
                let printed: Vec<_> = printed.split_terminator('\0').collect();
                assert_eq!(printed, texts, "{shell} {script}");
            }
        }
    }

    #[test]
    fn script_with_random_variable_keeps_its_value() {
        let mut random = lockgate_seed::rng(8);
        for shell in shells() {
            for _ in 0..20 {
                let text = random_text(&mut random);
                let script = Script::new("printf '%s|' \"$text\"").set("text", &text);
                let command = format!("sh -c {}", shell_quoted(&script.text("")));
                let output = Command::new(shell).args(["-c", &command]).output();
                let printed = own_output(output.expect("a shell").stdout);
                assert_eq!(String::from_utf8(printed).expect("the same text"), format!("{text}|"), "{shell}");
            }
        }
    }

    #[test]
    fn command_runs_the_same_script_from_every_login_shell() {
        let mut random = lockgate_seed::rng(9);
        let tools = tempfile::tempdir().expect("a folder");
        for (name, text) in [("id", "echo \"$USER_ID\""), ("sudo", "shift 2; BY=sudo exec \"$@\"")] {
            // Written by another process, so that no child of a parallel test has the file open when it is run.
            let script = format!("printf '#!/bin/sh\\n%s\\n' \"$0\" >{name} && chmod +x {name}");
            assert!(
                Command::new("sh").args(["-c", &script, text]).current_dir(&tools).status().expect("a shell").success()
            );
        }
        for shell in ["dash", "bash", "zsh", "fish", "tcsh", "bsd-csh"].into_iter().filter(is_installed) {
            for (user, by) in [("0", ""), ("1000", "sudo")] {
                let text: String = (0..2_000).map(|_| random_text(&mut random)).collect();
                let script = Script::new("printf '%s|' \"$text\" \"$BY\"\nexit 7\n").set("text", &text);
                let mut command = Command::new(shell);
                command.args(["-c", &script.command("")]).env("USER_ID", user).env("HOME", tools.path());
                let path = format!("{}:{}", tools.path().display(), std::env::var("PATH").expect("a PATH"));
                let output = command.env("PATH", path).output().expect("a shell");
                assert_eq!(output.status.code(), Some(7), "{shell}: {}", String::from_utf8_lossy(&output.stderr));
                assert!(own_output(output.stdout) == format!("{text}|{by}|").as_bytes(), "{shell} changes the text");
            }
        }
    }

    #[test]
    fn own_output_begins_after_greeting_of_the_shell() {
        assert_eq!(own_output(b"Welcome!\nlockgate-output\nlockgate-output\n".to_vec()), b"lockgate-output\n");
        assert_eq!(own_output(b"sh: not found".to_vec()), b"sh: not found");
    }
}
