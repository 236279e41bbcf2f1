//! What a browser or a proxy sends to the console: paths, headers, the page after a login, cursors and times.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| lockgate_console::fuzz::request_text(text));
