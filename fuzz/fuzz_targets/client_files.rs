//! The files that users give to the command line: client configs with their addresses, and key files.

#![no_main]

use std::io::Read;

use libfuzzer_sys::fuzz_target;
use lockgate_client::{connection, properties};
use lockgate_common::pem;
use lockgate_common::text::Utf8Reader;

fuzz_target!(|file: &[u8]| {
    let mut text = Vec::new();
    if Utf8Reader::new(file).read_to_end(&mut text).is_err() {
        return;
    }
    if let Ok(text) = std::str::from_utf8(&text) {
        let _ = properties::parse(text);
        let _ = connection::remaining_lifetime(text, 0);
        if let Ok(servers) = lockgate_client::parse_servers(&[text.to_owned()]) {
            assert!(servers.iter().all(|server| server.contains(':') && !server.contains([',', '@'])));
        }
        let _ = pem::private_key(text);
        if let Ok(bundle) = pem::certificate_bundle(text) {
            assert_eq!(pem::certificates(&bundle), pem::certificates(text));
        }
    }
});
