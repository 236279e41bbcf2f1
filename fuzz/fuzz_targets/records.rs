//! Reads stored batches back. Whatever is on the disk may cause an error, but no panic.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use lockgate_log::header::BatchHeader;
use lockgate_log::owned_record::read_batch;
use lockgate_log::records::{read_records, views};

fuzz_target!(|input: &[u8]| {
    let _ = read_records(Bytes::copy_from_slice(input));
    if let Ok(header) = BatchHeader::parse(input)
        && let Ok(records) = read_batch(&header, input)
    {
        for record in records.flatten() {
            record.to_batch(0);
        }
    }
    if let Some((&count, plain)) = input.split_first() {
        for view in views(plain, i32::from(count)) {
            if view.is_err() {
                break;
            }
        }
    }
});
