//! Keys, values and headers that the console formats.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u8, &[u8])| lockgate_console::fuzz::record_text(input.1, input.0.into()));
