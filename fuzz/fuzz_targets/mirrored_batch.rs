//! A batch from a mirror's source, with corrected size, magic and CRC. What is stored of it for a compacted topic must be
//! readable, with ascending offsets within the wanted ones.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use lockgate_log::header::{HEADER_LEN, LENGTH_OVERHEAD, crc_of};
use lockgate_log::mirrored_batch::prepare;
use lockgate_log::records::read_records;

fuzz_target!(|input: &[u8]| {
    let Some((&[from, until], batch)) = input.split_first_chunk() else { return };
    let mut batch = batch.to_vec();
    if batch.len() >= HEADER_LEN {
        let length = (batch.len() - LENGTH_OVERHEAD) as i32;
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        batch[16] = 2;
        let crc = crc_of(&batch);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    let wanted = i64::from(from)..if until == 0 { i64::MAX } else { until.into() };
    _ = prepare(&batch, wanted.clone(), false);
    let Ok(prepared) = prepare(&batch, wanted.clone(), true) else { return };
    assert!(prepared.end <= wanted.end);
    let Some((header, records)) = prepared.stored else { return };
    let stored = [&header.encode()[..], &records].concat();
    assert_eq!((crc_of(&stored), header.skipped_offsets()), (header.crc, 0));
    let records = read_records(Bytes::from(stored)).expect("what was accepted can be read");
    assert!(records.is_sorted_by(|one, two| one.offset < two.offset));
    assert!(records.iter().all(|record| (wanted.start..prepared.end).contains(&record.offset)));
});
