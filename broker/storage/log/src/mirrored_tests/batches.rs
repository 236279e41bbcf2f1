//! Tests of how single batches of a source are checked and cut.

use rand::RngExt;

use super::super::header::{HEADER_LEN, LENGTH_OVERHEAD, crc_of};
use super::super::mirrored_batch::{MirroredBatch, gap_batch, prepare};
use super::*;
use crate::testing::flags::{COMPACTED, CREATE_TIME, NOT_COMPACTED};

fn stored_bytes(prepared: &MirroredBatch<'_>) -> Vec<u8> {
    prepared.stored.as_ref().map_or(Vec::new(), |(header, records)| [&header.encode()[..], records].concat())
}

#[test]
fn cut_keeps_exactly_the_wanted_records() {
    let kinds: [fn(Attributes) -> Attributes; 3] =
        [|plain| plain, Attributes::with_log_append_time, Attributes::with_delete_horizon];
    for (codec, kind) in CODECS.into_iter().flat_map(|codec| kinds.map(|kind| (codec, kind))) {
        let batch = source_batch(10, &[1, 2, 5], codec, |header| {
            header.attributes = kind(header.attributes);
            header.last_offset_delta = 7;
        });
        for (from, until) in [(0, 99), (12, 99), (0, 15), (12, 13), (13, 15), (16, 99), (0, 5), (18, 99)] {
            let prepared = prepare(&batch, from..until, NOT_COMPACTED).unwrap();
            let mut expected = records_of(&batch);
            expected.retain(|record| (from..until).contains(&record.offset));
            assert_eq!(records_of(&stored_bytes(&prepared)), expected, "{codec:?} in {from}..{until}");
            assert_eq!((prepared.end, prepared.stored.is_none()), (until.min(18), expected.is_empty()));
            if let Some((header, _)) = prepared.stored {
                assert_eq!((header.base_offset, header.last_offset() + 1), (from.max(10), prepared.end));
                assert_eq!(Some(header.max_timestamp), expected.iter().map(|record| record.timestamp).max());
                assert_eq!(header.attributes, kind(Attributes::new(codec, CREATE_TIME)));
            }
        }
    }
}

#[test]
fn markers_and_empty_batches_only_move_the_end() {
    let control = source_batch(7, &[0], Codec::None, |header| header.attributes = Attributes::control_batch());
    let empty = source_batch(3, &[], Codec::None, |header| header.last_offset_delta = 4);
    for batch in [control, empty] {
        assert!(matches!(prepare(&batch, 0..99, COMPACTED), Ok(MirroredBatch { end: 8, stored: None })));
    }
}

#[test]
fn gap_format_never_changes() {
    let fields = |offsets| {
        let header = gap_batch(offsets);
        assert_eq!(
            (header.count, header.producer_id, header.max_timestamp, header.total_len()),
            (0, -1, -1, HEADER_LEN)
        );
        (header.base_offset, header.last_offset_delta, header.attributes.0, header.base_timestamp)
    };
    assert_eq!(fields(5..6), (5, 0, 0, -1));
    assert_eq!(fields(5..5 + (1 << 31)), (5, i32::MAX, 0, -1));
    assert_eq!(fields(5..6 + (1 << 31)), (5 + (1 << 31), 0, 0x40, -(1 << 31)));
}

#[tokio::test]
async fn invalid_batches_are_refused_with_the_reason_and_leave_no_gap() {
    let changed = |change: fn(&mut BatchHeader)| source_batch(5, &[0, 1], Codec::Gzip, change);
    let patched = |at: usize, byte: u8| {
        let mut batch = plain(5, &[0]).to_vec();
        batch[at] = byte;
        Bytes::from(batch)
    };
    let gzip = BatchHeader::parse(&changed(|_| {})).unwrap();
    let (_, partition) = LogFixture::new(LogConfig { cleanup: COMPACT, ..mirrored() }).await;
    for (batch, reason) in [
        (patched(16, 1), "before Kafka 0.11"),
        (patched(HEADER_LEN + 3, 9), "CRC"),
        (plain(5, &[0]).slice(..HEADER_LEN + 1), "declares"),
        (plain(5, &[0]).slice(..20), "truncated"),
        (plain(-1, &[0, 1]), "offsets"),
        (plain(MAX_MIRRORED_OFFSET, &[0]), "offsets"),
        (plain(Offset::MAX, &[0, 1]), "offsets"),
        (changed(|header| header.last_offset_delta = -1), "offsets"),
        (changed(|header| header.count = 3), "3 records"),
        (changed(|header| header.count = i32::MIN), "records"),
        (changed(|header| header.count = 1), "number of records"),
        (changed(|header| header.attributes = Attributes(7)), "codec"),
        (
            changed(|header| {
                header.attributes = header.attributes.with_delete_horizon();
                header.base_timestamp = -9;
            }),
            "horizon",
        ),
        (with_body(gzip, b""), "2 records"),
        (with_body(gzip, b"not gzip at all"), "decompress"),
        (plain(5, &[1, 1, 4]), "offset delta 1"),
        (plain(5, &[9, 4]), "offset delta 9"),
    ] {
        let error = mirror(&partition, &batch).unwrap_err();
        assert!(matches!(error, LogError::Refused { .. }) && error.to_string().contains(reason), "{reason}: {error}");
    }
    assert_eq!(partition.bounds().log_end, 0);
}

#[test]
fn changed_bytes_are_refused_or_give_readable_records_within_the_wanted_offsets() {
    let mut random = lockgate_seed::rng(46);
    let mut accepted = 0;
    let samples = CODECS.map(|codec| source_batch(10, &[0, 2, 3, 7], codec, |_| {}));
    for _ in 0..3_000 {
        let mut batch = samples[random.random_range(0..samples.len())].to_vec();
        for _ in 0..random.random_range(1..4) {
            let at = random.random_range(0..batch.len());
            batch[at] = [0, 0x7f, 0xff, random.random()][random.random_range(0..4)];
        }
        let length = (batch.len() - LENGTH_OVERHEAD) as i32;
        batch[8..12].copy_from_slice(&length.to_be_bytes());
        let crc = crc_of(&batch);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        let wanted = random.random_range(0..14)..[16, Offset::MAX][random.random_range(0..2)];
        let Ok(prepared) = prepare(&batch, wanted.clone(), COMPACTED) else { continue };
        let found = records_of(&stored_bytes(&prepared));
        assert!(
            found.is_sorted_by(|one, two| one.offset < two.offset)
                && prepared.end <= wanted.end.min(MAX_MIRRORED_OFFSET)
        );
        assert!(found.iter().all(|record| (wanted.start..prepared.end).contains(&record.offset)));
        accepted += 1;
    }
    assert!((300..2_700).contains(&accepted), "{accepted}");
}
