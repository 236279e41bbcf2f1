//! Names and content of the objects under `logs/`.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_monitoring::logs::object::{ObjectName, decode};

fuzz_target!(|bytes: &[u8]| {
    if let Some(name) = str::from_utf8(bytes).ok().and_then(ObjectName::parse) {
        assert_eq!(name.file().as_bytes(), bytes);
    }
    assert!(decode(bytes).count() <= bytes.len() + 1);
});
