use lockgate_common::tasks::testing::lets_other_tasks_run;
use lockgate_log::codec::{Codec, compress};
use rand::RngExt;
use rand::rngs::StdRng;

use super::*;
use crate::fetch::stop::each_record;
use crate::fetch::{BatchError, BatchKind, SourceBatches};

type AbortedTransaction = (i64, i64);

/// The offsets of committed batches.
fn committed(bytes: &[u8], aborted: &[AbortedTransaction], from: i64, until: i64) -> Result<Vec<i64>, BatchError> {
    let batches: Vec<_> = SourceBatches::new(bytes, aborted.iter().copied(), from..until).collect::<Result<_, _>>()?;
    Ok(batches.iter().filter(|batch| batch.kind == BatchKind::Records).map(|batch| batch.header.base_offset).collect())
}

struct RandomLog {
    batches: Vec<Bytes>,
    /// The offsets of the committed batches.
    visible: Vec<i64>,
    /// Each aborted transaction comes with the offset of its marker.
    aborts: Vec<(AbortedTransaction, i64)>,
}

/// Interleaves the transactions of three producers.
fn random_log(random: &mut StdRng) -> RandomLog {
    let mut batches = Vec::new();
    let mut visible = Vec::new();
    let mut aborts = Vec::new();
    let mut open: [Vec<i64>; 3] = Default::default();
    while batches.len() < 30 || open.iter().any(|offsets| !offsets.is_empty()) {
        let offset = batches.len() as i64;
        let producer = random.random_range(0..3);
        let commit = random.random::<bool>();
        let offsets = &mut open[producer as usize];
        batches.push(match random.random_range(0..4) {
            0 => {
                visible.push(offset);
                batch(offset, "plain")
            }
            1 | 2 if offset < 30 => {
                offsets.push(offset);
                transactional(offset, producer, "open")
            }
            _ => {
                aborts.extend(offsets.first().filter(|_| !commit).map(|first| ((producer, *first), offset)));
                visible.extend(offsets.drain(..).filter(|_| commit));
                marker(offset, producer, commit)
            }
        });
    }
    visible.sort_unstable();
    RandomLog { batches, visible, aborts }
}

#[test]
fn exactly_the_committed_batches_are_found_wherever_responses_are_cut() {
    for seed in 0..100 {
        let mut random = lockgate_seed::rng(seed);
        let RandomLog { batches, visible, aborts } = random_log(&mut random);
        let mut position = 0;
        let mut found = Vec::new();
        let end = batches.len() as i64;
        while position < end {
            let bytes = batches[position as usize..].concat();
            let bytes = &bytes[..random.random_range(0..600).min(bytes.len())];
            let listed = aborts.iter().rev().filter(|(_, marker)| *marker >= position);
            let listed: Vec<_> = listed.map(|(aborted, _)| *aborted).collect();
            found.extend(committed(bytes, &listed, position, end).expect("valid batches"));
            position += SourceBatches::new(bytes, listed, position..end).count() as i64;
        }
        assert_eq!(found, visible, "seed {seed}");
    }
}

#[test]
fn damaged_bytes_give_an_error_or_ascending_offsets_below_the_last_stable_one() {
    for seed in 0..500 {
        let mut random = lockgate_seed::rng(seed);
        let mut bytes = random_log(&mut random).batches.concat();
        for _ in 0..5 {
            let at = random.random_range(0..bytes.len());
            bytes[at] = [0, 0x7f, 0xff, random.random()][random.random_range(0..4)];
        }
        let mut end = 0;
        for batch in SourceBatches::new(&bytes, [(1, 0)], 0..1_000).map_while(Result::ok) {
            assert!(
                end <= batch.offsets().start && !batch.offsets().is_empty() && batch.offsets().end <= 1_000,
                "{seed}"
            );
            end = batch.offsets().end;
        }
    }
}

#[test]
fn batches_that_would_skip_or_repeat_offsets_are_refused() {
    let read = |batches: &[Bytes], until| committed(&batches.concat(), &[], 5, until);
    assert_eq!(read(&[batch(4, "old"), batch(5, "a"), batch(6, "unstable")], 6), Ok(vec![4, 5]));
    assert_eq!(read(&[batch(6, "a"), batch(5, "b")], 9), Err(BatchError::Offsets));
    assert_eq!(read(&[batch(i64::MAX, "far")], 9), Err(BatchError::Unstable));
    // The damage is in the marker's last offset, up to which records would be skipped with it.
    let mut damaged = marker(5, 1, true).to_vec();
    damaged[26] = 2;
    assert_eq!(read(&[damaged.into()], 9), Err(BatchError::Crc));
}

/// A message of Kafka before 0.11, without a key.
fn old_message(format: u8, offset: i64, attributes: i16, timestamp: i64, value: &[u8]) -> Vec<u8> {
    let timestamp = &timestamp.to_be_bytes()[..8 * usize::from(format)];
    let lengths = [-1, value.len() as i32].map(i32::to_be_bytes).concat();
    let fields = [&[format, attributes as u8], timestamp, &lengths, value].concat();
    let mut crc = flate2::Crc::new();
    crc.update(&fields);
    [&offset.to_be_bytes()[..], &(fields.len() as i32 + 4).to_be_bytes(), &crc.sum().to_be_bytes(), &fields].concat()
}

/// Compressed messages at the offsets 10 and 12, and a plain one at 13.
fn old_messages(format: u8, attributes: Attributes) -> Vec<u8> {
    let first = if format == 0 { 10 } else { 3 };
    let codec = attributes.codec().expect("a codec");
    let inner = [old_message(format, first, 0, 7, b"a"), old_message(format, first + 2, 0, 5, b"b")].concat();
    let mut compressed = compress(codec, &inner).expect("compressed");
    if (format, codec) == (0, Codec::Lz4) {
        compressed[6] ^= 1;
    }
    [old_message(format, 12, attributes.0, 9, &compressed), old_message(format, 13, 0, 8, b"c")].concat()
}

#[test]
fn messages_of_old_formats_become_batches_with_the_same_records() {
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4] {
        for (format, is_append_time, times) in [(0, false, [-1, -1, -1]), (1, false, [7, 5, 8]), (1, true, [9, 9, 8])] {
            let messages = old_messages(format, Attributes::new(codec, is_append_time));
            let bytes = [&messages[..], &batch(14, "d"), &messages[..20]].concat();
            let batches =
                SourceBatches::new(&bytes, [], 11..20).map(|batch| batch.expect("a batch").bytes.into_owned());
            let records = read_records(batches.collect::<Vec<_>>().concat().into()).expect("records");
            let found: Vec<_> =
                records.into_iter().map(|it| (it.offset, it.timestamp, it.value.expect("a value"))).collect();
            let expected = [(10, times[0], "a"), (12, times[1], "b"), (13, times[2], "c"), (14, NOW, "d")];
            assert_eq!(
                found,
                expected.map(|(offset, time, value)| (offset, time, Bytes::from(value))),
                "{codec:?} {format}"
            );
        }
    }
}

#[test]
fn compressed_message_of_an_old_format_is_converted_off_the_worker() {
    let format = 1;
    let is_append_time = false;
    let messages = old_messages(format, Attributes::new(Codec::Gzip, is_append_time));
    assert!(lets_other_tasks_run(move || {
        SourceBatches::new(&messages, [], 11..20).next().expect("a batch").expect("it is valid");
    }));
}

#[test]
fn timestamps_of_a_compressed_batch_are_read_off_the_worker() {
    let records = [lockgate_log::testing::record("key", "value", NOW)];
    let bytes = lockgate_log::testing::batch_of(&records, Codec::Zstd, |_| {});
    assert!(lets_other_tasks_run(move || {
        let batch = SourceBatches::new(&bytes, [], 0..1).next().expect("a batch").expect("it is valid");
        each_record(&batch, |_, timestamp| assert_eq!(timestamp, NOW)).expect("its records are valid");
    }));
}

#[test]
fn damaged_message_of_an_old_format_is_refused() {
    let mut random = lockgate_seed::rng(1);
    for _ in 0..500 {
        let format = random.random_range(0..2);
        let mut value = old_message(1, 0, 0, 7, b"value");
        let at = random.random_range(8..value.len());
        value[at] ^= random.random_range(1..=u8::MAX);
        let wrapped =
            old_message(format, 5, Codec::Snappy.id(), 7, &compress(Codec::Snappy, &value).expect("compressed"));
        assert_eq!(committed(&wrapped, &[], 0, 9), Err(BatchError::OldFormat), "byte {at}");
    }
}
