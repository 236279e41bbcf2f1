//! A frame from the network: its header, the check along the schema, and what the codec makes of what passes.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|frame: &[u8]| lockgate_protocol::api::fuzz_request(frame));
