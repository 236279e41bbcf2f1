//! Commands and file names of an SSH config, with any host name in their tokens.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_ssh::tokens::{Tokens, words};

fuzz_target!(|input: &[u8]| {
    let input = String::from_utf8_lossy(input);
    let (host, text) = input.split_once('\n').unwrap_or(("db", &input));
    let tokens = Tokens::default().with('h', host);
    let _ = (tokens.expand(text), tokens.shell_command(text), words(text));
    // A name that is accepted is one word, without quotes or escapes.
    if let Ok(command) = tokens.shell_command("nc x%h") {
        assert_eq!(words(&command), Some(vec!["nc".to_owned(), format!("x{host}")]));
    }
});
