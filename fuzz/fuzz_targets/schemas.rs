//! Schemas with a record or another schema, and the registry's stored records.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_schema_formats::{Budget, Notation, Schema, SchemaType, framing};
use lockgate_schema_registry::model::{RegistryRecord, RegistryState, Request};

fuzz_target!(|input: (&str, &[u8])| {
    let (text, bytes) = input;
    let _ = (framing::split(bytes), Request::new("GET", text, Vec::new()));
    if let Ok(Some(record)) = RegistryRecord::decode(text.as_bytes(), Some(bytes)) {
        RegistryState::default().apply(record);
    }
    for kind in SchemaType::ALL {
        let budget = Budget::for_request();
        let Ok(schema) = Schema::parse(kind, text, &[], &budget) else { continue };
        let _ = schema.validate(&budget);
        let _ = schema.decode_readable(bytes);
        for notation in [Notation::Underlying, Notation::Logical] {
            let _ = schema.decode_text(bytes, notation);
            let _ = schema.encode_text(&String::from_utf8_lossy(bytes), None, notation);
        }
        if let Ok(other) = Schema::parse(kind, &String::from_utf8_lossy(bytes), &[], &budget) {
            let _ = schema.reading_problems(&other, &budget);
        }
    }
});
