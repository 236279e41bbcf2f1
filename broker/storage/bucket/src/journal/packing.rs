//! Shortens the writes that are sent to journal members, for the network between zones.
//!
//! Each append also writes the rows of its segment and its producer. For a small batch these are as large as the batch, and repeat
//! its offset, time and sequence number. So each number is sent as its difference from a *guess*, which the receiver can make too.
//! Records are copied uncompressed, so that their size on the network reveals nothing about their content.
//!
//! A packed write begins with its time. Each change then has:
//!
//! 1. the index of its [`Layout`], which divides the start of the row into numeric *fields*;
//! 2. the length of the key, unless the layout fixes it, and the length of the value;
//! 3. for each group of eight fields, a byte that *marks* those that differ from their guess, and their differences;
//! 4. the bytes after the last field, unchanged.
//!
//! Time, lengths and differences are zigzag varints. For example, a batch with the offsets 1000 to 1002 is followed by
//! the row of its segment:
//!
//! | field | value | guess | sent |
//! | --- | --- | --- | --- |
//! | batch's last offset | 1002 | 0, as the write has had no offset yet | 1002 |
//! | batch's base offset | 1000 | 1002 | -2 |
//! | batch's magic | 2 | 2 | nothing |
//! | segment's end | 1003 | 1000 | 3 |
//!
//! Invariant: unpacking returns the same bytes, also for a row that differs from its layout. Brokers of different releases must
//! have the same layouts, so they never change.

use bytes::{Buf, BufMut, Bytes};
use lockgate_common::varint::{put_signed, take_i64};

use self::Guess::{Near, Updates, Usually};
use self::Quantity::{Offset, Partition, Prefix, Producer, Sequence, Time};
use super::encoding::DELETED_VALUE_LEN;
use crate::keys::ShardKey;

/// Writes whose changes are larger on average are not packed (bytes). The saving would not justify the time for the copy.
const MAX_AVERAGE_CHANGE_BYTES: usize = 4 << 10;
/// A group has one field for each bit of the byte that marks its differences.
const FIELDS_IN_GROUP: usize = 8;

/// A kind of number that occurs several times in a write.
#[derive(Clone, Copy)]
enum Quantity {
    /// The [`SegmentPrefix`](crate::keys::SegmentPrefix) of a batch's key.
    Prefix,
    Partition,
    Offset,
    Time,
    Producer,
    Sequence,
}

const QUANTITY_COUNT: usize = 6;

/// How sender and receiver predict the value of a field.
#[derive(Clone, Copy)]
enum Guess {
    /// The field is close to this constant.
    Usually(i64),
    /// The field is close to the quantity's last value.
    Near(Quantity),
    /// The field is close to the quantity's last value, and replaces it.
    Updates(Quantity),
}

/// A big-endian number in a row.
struct Field {
    _name: &'static str,
    width: usize,
    guess: Guess,
}

/// The numbers at the start of one kind of row. A row is a key, directly followed by its value.
struct Layout {
    /// The fixed length of the key. With `None`, the length is sent with each change.
    key_len: Option<usize>,
    fields: &'static [Field],
}

// Indexes into `LAYOUTS`.
const PLAIN_LAYOUT: usize = 0;
const BATCH_LAYOUT: usize = 1;
const SEGMENT_LAYOUT: usize = 2;
const PRODUCER_STATE_LAYOUT: usize = 3;

const LAYOUTS: [Layout; 4] = [
    Layout { key_len: None, fields: &[] },
    Layout { key_len: Some(17), fields: BATCH },
    Layout { key_len: Some(18), fields: SEGMENT },
    Layout { key_len: Some(19), fields: PRODUCER_STATE },
];

/// The key of a batch (prefix, partition, last offset), and then the header of Kafka's record batch.
const BATCH: &[Field] = &[
    Field { _name: "prefix", width: 5, guess: Updates(Prefix) },
    Field { _name: "partition", width: 4, guess: Updates(Partition) },
    Field { _name: "last_offset", width: 8, guess: Updates(Offset) },
    Field { _name: "base_offset", width: 8, guess: Updates(Offset) },
    Field { _name: "length", width: 4, guess: Usually(0) },
    Field { _name: "leader_epoch", width: 4, guess: Usually(0) },
    Field { _name: "magic", width: 1, guess: Usually(2) },
    Field { _name: "crc", width: 4, guess: Usually(0) },
    Field { _name: "attributes", width: 2, guess: Usually(0) },
    Field { _name: "last_offset_delta", width: 4, guess: Usually(0) },
    Field { _name: "base_timestamp", width: 8, guess: Updates(Time) },
    Field { _name: "max_timestamp", width: 8, guess: Updates(Time) },
    Field { _name: "producer_id", width: 8, guess: Updates(Producer) },
    Field { _name: "producer_epoch", width: 2, guess: Usually(0) },
    Field { _name: "base_sequence", width: 4, guess: Updates(Sequence) },
    Field { _name: "record_count", width: 4, guess: Usually(1) },
];

/// The key of a segment (the first three fields), and then its value.
const SEGMENT: &[Field] = &[
    Field { _name: "meta_prefix_and_key_kind", width: 6, guess: Usually(2) },
    Field { _name: "partition", width: 4, guess: Near(Partition) },
    Field { _name: "start", width: 8, guess: Near(Offset) },
    Field { _name: "row_version", width: 1, guess: Usually(1) },
    Field { _name: "prefix", width: 5, guess: Near(Prefix) },
    Field { _name: "end", width: 8, guess: Near(Offset) },
    Field { _name: "bytes", width: 8, guess: Usually(0) },
    Field { _name: "max_timestamp", width: 8, guess: Near(Time) },
    Field { _name: "first_append_ms", width: 8, guess: Near(Time) },
];

/// The key of a producer's state (the first four fields), and then its value.
const PRODUCER_STATE: &[Field] = &[
    Field { _name: "meta_prefix_and_key_kind", width: 6, guess: Usually(3) },
    Field { _name: "partition", width: 4, guess: Near(Partition) },
    Field { _name: "entry_kind", width: 1, guess: Usually(b'p' as i64) },
    Field { _name: "producer_id", width: 8, guess: Near(Producer) },
    Field { _name: "row_version", width: 1, guess: Usually(1) },
    Field { _name: "end", width: 8, guess: Near(Offset) },
    Field { _name: "state_version", width: 1, guess: Usually(2) },
    Field { _name: "producer_epoch", width: 2, guess: Usually(0) },
    Field { _name: "last_seen_ms", width: 8, guess: Near(Time) },
    Field { _name: "contiguous_sequences", width: 4, guess: Near(Sequence) },
    Field { _name: "batch_count", width: 1, guess: Usually(5) },
    Field { _name: "base_sequence", width: 4, guess: Near(Sequence) },
    Field { _name: "last_offset_delta", width: 4, guess: Usually(0) },
    Field { _name: "base_offset", width: 8, guess: Near(Offset) },
    Field { _name: "timestamp", width: 8, guess: Near(Time) },
    Field { _name: "base_sequence", width: 4, guess: Near(Sequence) },
    Field { _name: "last_offset_delta", width: 4, guess: Usually(0) },
    Field { _name: "base_offset", width: 8, guess: Near(Offset) },
    Field { _name: "timestamp", width: 8, guess: Near(Time) },
    Field { _name: "base_sequence", width: 4, guess: Near(Sequence) },
    Field { _name: "last_offset_delta", width: 4, guess: Usually(0) },
    Field { _name: "base_offset", width: 8, guess: Near(Offset) },
    Field { _name: "timestamp", width: 8, guess: Near(Time) },
    Field { _name: "base_sequence", width: 4, guess: Near(Sequence) },
    Field { _name: "last_offset_delta", width: 4, guess: Usually(0) },
    Field { _name: "base_offset", width: 8, guess: Near(Offset) },
    Field { _name: "timestamp", width: 8, guess: Near(Time) },
    Field { _name: "base_sequence", width: 4, guess: Near(Sequence) },
    Field { _name: "last_offset_delta", width: 4, guess: Usually(0) },
    Field { _name: "base_offset", width: 8, guess: Near(Offset) },
    Field { _name: "timestamp", width: 8, guess: Near(Time) },
    Field { _name: "coordinator_epoch", width: 4, guess: Usually(-1) },
    Field { _name: "open_transaction_offset", width: 8, guess: Usually(-1) },
];

impl Layout {
    /// Chooses the layout for a row with this key, and returns its index in [`LAYOUTS`].
    fn index_for(key: &[u8]) -> usize {
        let index = match ShardKey::parse(key) {
            Some(ShardKey::Batch(..)) => BATCH_LAYOUT,
            Some(ShardKey::Segment(..)) => SEGMENT_LAYOUT,
            Some(ShardKey::State(_)) => PRODUCER_STATE_LAYOUT,
            _ => PLAIN_LAYOUT,
        };
        if LAYOUTS[index].key_len == Some(key.len()) { index } else { PLAIN_LAYOUT }
    }

    /// The fields that fit into a row of this length.
    fn fields_in(&self, len: usize) -> &'static [Field] {
        let mut end = 0;
        for (index, Field { width, .. }) in self.fields.iter().enumerate() {
            end += width;
            if end > len {
                return &self.fields[..index];
            }
        }
        self.fields
    }
}

/// The last value of each [`Quantity`] in one write.
struct LastValues([i64; QUANTITY_COUNT]);

impl LastValues {
    /// The values at the start of a write: its time, and zero for the other quantities.
    fn at(written_ms: i64) -> Self {
        let mut values = [0; QUANTITY_COUNT];
        values[Time as usize] = written_ms;
        Self(values)
    }

    fn guess(&self, guess: Guess) -> i64 {
        match guess {
            Usually(value) => value,
            Near(quantity) | Updates(quantity) => self.0[quantity as usize],
        }
    }

    /// Remembers a field's value for later guesses, if its guess is [`Guess::Updates`].
    fn learn(&mut self, guess: Guess, value: i64) {
        if let Updates(quantity) = guess {
            self.0[quantity as usize] = value;
        }
    }
}

/// One change of an *encoded* write, the form before packing: the time (8 bytes), and then for each change the two
/// lengths (4 bytes each) and the row.
struct Change<'a> {
    key_len: usize,
    /// The length of the value, or [`DELETED_VALUE_LEN`] if the change deletes the key.
    value_len: u32,
    /// The key, followed by the value.
    row: &'a [u8],
}

fn row_len(key_len: usize, value_len: u32) -> usize {
    if value_len == DELETED_VALUE_LEN { key_len } else { key_len + value_len as usize }
}

/// Splits what follows the time in an encoded write. Returns `None` if the last change is incomplete.
fn parse_changes(mut rest: &[u8]) -> Option<Vec<Change<'_>>> {
    let mut changes = Vec::new();
    while !rest.is_empty() {
        let key_len = rest.try_get_u32().ok()? as usize;
        let value_len = rest.try_get_u32().ok()?;
        let row = rest.split_off(..row_len(key_len, value_len))?;
        changes.push(Change { key_len, value_len, row });
    }
    Some(changes)
}

/// Packs an encoded write. Returns `None` if that is not worthwhile, or if the bytes are not a write.
pub fn pack_write(write: &[u8]) -> Option<Bytes> {
    let mut rest = write;
    let written_ms = rest.try_get_i64().ok()?;
    let changes = parse_changes(rest)?;

    if write.len() > changes.len().max(1) * MAX_AVERAGE_CHANGE_BYTES {
        return None;
    }

    let mut packed = Vec::with_capacity(write.len());
    put_signed(&mut packed, written_ms);
    let mut last_values = LastValues::at(written_ms);
    for change in changes {
        pack_change(&change, &mut last_values, &mut packed);
    }
    if packed.len() < write.len() { Some(packed.into()) } else { None }
}

fn pack_change(change: &Change<'_>, last_values: &mut LastValues, packed: &mut Vec<u8>) {
    let index = Layout::index_for(&change.row[..change.key_len]);
    let layout = &LAYOUTS[index];
    packed.put_u8(index as u8);
    if layout.key_len.is_none() {
        put_signed(packed, change.key_len as i64);
    }
    put_signed(packed, change.value_len.into());

    let mut row = change.row;
    for group in layout.fields_in(row.len()).chunks(FIELDS_IN_GROUP) {
        pack_group(group, &mut row, last_values, packed);
    }

    packed.put_slice(row);
}

/// Takes the fields of one group from the front of `row`, and writes their marks and differences.
fn pack_group(group: &[Field], row: &mut &[u8], last_values: &mut LastValues, packed: &mut Vec<u8>) {
    // This byte gets one bit for each field of the group that differs from its guess.
    let marks_position = packed.len();
    packed.put_u8(0);
    for (bit, &Field { width, guess, .. }) in group.iter().enumerate() {
        let value = row.get_int(width);
        let difference = value.wrapping_sub(last_values.guess(guess));
        if difference != 0 {
            packed[marks_position] |= 1 << bit;
            put_signed(packed, difference);
        }
        last_values.learn(guess, value);
    }
}

/// Returns the bytes that [`pack_write`] was given, or `None` if the packed write is damaged.
pub fn unpack_write(mut packed: &[u8]) -> Option<Bytes> {
    // The capacity is only an estimate of the unpacked size.
    let mut write = Vec::with_capacity(3 * packed.len());
    let written_ms = take_i64(&mut packed)?;
    write.put_i64(written_ms);

    let mut last_values = LastValues::at(written_ms);
    while !packed.is_empty() {
        unpack_change(&mut packed, &mut last_values, &mut write)?;
    }

    // The copy drops the spare capacity, which a journal member's memory limit would not count.
    Some(Bytes::copy_from_slice(&write))
}

/// Moves one change from `packed` to `write`. Returns `None` if the change is damaged.
fn unpack_change(packed: &mut &[u8], last_values: &mut LastValues, write: &mut Vec<u8>) -> Option<()> {
    let layout_index = packed.try_get_u8().ok()?;
    let layout = LAYOUTS.get(usize::from(layout_index))?;
    let key_len = match layout.key_len {
        Some(len) => len as u32,
        None => u32::try_from(take_i64(packed)?).ok()?,
    };
    let value_len = u32::try_from(take_i64(packed)?).ok()?;
    write.put_u32(key_len);
    write.put_u32(value_len);

    let len = row_len(key_len as usize, value_len);
    let row_start = write.len();
    for group in layout.fields_in(len).chunks(FIELDS_IN_GROUP) {
        unpack_group(group, packed, last_values, write)?;
    }

    let fields_len = write.len() - row_start;
    write.put_slice(packed.split_off(..len - fields_len)?);
    Some(())
}

/// Reverses [`pack_group`]. Returns `None` if the group is damaged.
fn unpack_group(group: &[Field], packed: &mut &[u8], last_values: &mut LastValues, write: &mut Vec<u8>) -> Option<()> {
    let marks = packed.try_get_u8().ok()?;
    for (bit, &Field { width, guess, .. }) in group.iter().enumerate() {
        let difference = if marks & (1 << bit) == 0 { 0 } else { take_i64(packed)? };
        let value = last_values.guess(guess).wrapping_add(difference);
        write.put_int(value, width);
        last_values.learn(guess, value);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::super::{encode_write, fuzz_journal_write};
    use super::*;
    use crate::keys::{self, RetentionClass, SegmentPrefix};
    use crate::writer::WriteOp;

    /// One key for each layout.
    fn sample_keys() -> [Bytes; 4] {
        let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 };
        [keys::partition(7), keys::batch(prefix, 7, 1_000), keys::segment(7, 900), keys::state(7, b"p12345678")]
    }

    #[test]
    fn any_rows_are_unpacked_as_they_were_and_damage_causes_no_panic() {
        let mut random = lockgate_seed::next_rng();
        let mut packed_writes = 0;
        for _ in 0..1_000 {
            let mut ops = Vec::new();
            for _ in 0..random.random_range(0..6) {
                let key = sample_keys()[random.random_range(0..4)].clone();
                let mut value = vec![0; random.random_range(0..200)];
                let start = random.random_range(0..=value.len());
                random.fill(&mut value[start..]);
                ops.push(if random.random_bool(0.2) { WriteOp::Delete(key) } else { WriteOp::Put(key, value.into()) });
            }

            let write = encode_write(random.random::<i64>() >> random.random_range(0..64), ops.iter());
            let Some(packed) = pack_write(&write) else { continue };
            assert_eq!(unpack_write(&packed), Some(write));
            packed_writes += 1;

            let mut damaged = packed.to_vec();
            damaged[random.random_range(0..packed.len())] = random.random();
            fuzz_journal_write(&damaged);
        }
        assert!(packed_writes > 500, "{packed_writes}");
    }

    #[test]
    fn layouts_stay_as_released() {
        let value: Bytes = (0..200).map(|index| if index % 16 == 0 { index } else { 0 }).collect();
        let ops = sample_keys().map(|key| WriteOp::Put(key, value.clone()));
        let packed = pack_write(&encode_write(5_000, ops.iter())).expect("the rows are small");
        assert_eq!(crc32c::crc32c(&packed), 3_463_824_108);
    }

    #[test]
    fn large_batches_are_not_copied() {
        let ops = sample_keys().map(|key| WriteOp::Put(key, vec![0; MAX_AVERAGE_CHANGE_BYTES].into()));
        assert_eq!(pack_write(&encode_write(5_000, ops.iter())), None);
    }
}
