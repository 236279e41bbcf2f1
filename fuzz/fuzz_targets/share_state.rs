//! The stored delivery state of a share group's partition.

#![no_main]

use std::time::Instant;

use libfuzzer_sys::fuzz_target;
use lockgate_share_groups::state::{SharePartition, Snapshot};

fuzz_target!(|input: &[u8]| {
    let Ok(snapshot) = Snapshot::decode(&mut &input[..]) else { return };
    let mut encoded = Vec::new();
    snapshot.encode(&mut encoded);
    assert!(input.starts_with(&encoded));
    let restored = SharePartition::new(&snapshot, 0..i64::MAX, Instant::now()).snapshot();
    assert_eq!(restored.lag(0..i64::MAX), snapshot.lag(0..i64::MAX));
});
