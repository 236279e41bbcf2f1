//! The file `known_hosts`, which other programs and people write.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_ssh::known_hosts::{KeyRole, keys_of, line_for, listed_name};

fuzz_target!(|file: &[u8]| {
    let text = String::from_utf8_lossy(file);
    let name = listed_name("a.b", 2222);
    for known in keys_of(&text, &name).keys {
        // A key that was read can be written again, and is then found.
        let line = line_for(&name, &known.key, false);
        let again = keys_of(&line, &name).keys;
        assert!(again.len() == 1 && again[0].key == known.key && again[0].role == KeyRole::Host);
    }
});
