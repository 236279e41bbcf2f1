//! Records of the catalog's log, and the values of configs in them.

#![no_main]

use libfuzzer_sys::fuzz_target;
use lockgate_catalog::CatalogRecord;
use lockgate_catalog::share_config::OffsetReset;

fuzz_target!(|input: &[u8]| {
    OffsetReset::parse(&format!("by_duration:{}", String::from_utf8_lossy(input)));
    if let Ok(record) = serde_json::from_slice::<CatalogRecord>(input) {
        let bytes = serde_json::to_vec(&record).expect("a record can be written");
        serde_json::from_slice::<CatalogRecord>(&bytes).expect("what was written can be read");
    }
});
