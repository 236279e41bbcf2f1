//! Encodes the writes that journal members get.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{pack_write, unpack_write};
use crate::writer::WriteOp;

pub(super) const DELETED_VALUE_LEN: u32 = u32::MAX;

/// Encodes a write for journal members: its time (ms since 1970), and for each change the lengths of key and value, the
/// key, and the value.
pub(crate) fn encode_write<'a>(written_ms: i64, ops: impl Iterator<Item = &'a WriteOp> + Clone) -> Bytes {
    let size: usize = ops.clone().map(|op| 2 * size_of::<u32>() + op.len()).sum();
    let mut write = BytesMut::with_capacity(size_of::<i64>() + size);
    write.put_i64(written_ms);

    for op in ops {
        let (key, value) = match op {
            WriteOp::Put(key, value) => (key, Some(value)),
            WriteOp::Delete(key) => (key, None),
        };
        write.put_u32(key.len() as u32);
        write.put_u32(value.map_or(DELETED_VALUE_LEN, |value| value.len() as u32));
        write.put_slice(key);
        if let Some(value) = value {
            write.put_slice(value);
        }
    }
    write.freeze()
}

/// Decodes the result of [`encode_write`] into the write's time and changes. Returns `None` if the write is damaged.
pub(crate) fn decode_write(mut write: Bytes) -> Option<(i64, Vec<WriteOp>)> {
    let written_ms = write.try_get_i64().ok()?;
    let mut ops = Vec::new();
    while !write.is_empty() {
        let key_len = write.try_get_u32().ok()? as usize;
        let value_len = write.try_get_u32().ok()?;
        if key_len == 0 || key_len > write.len() {
            return None;
        }

        let key = write.split_to(key_len);
        ops.push(match value_len {
            DELETED_VALUE_LEN => WriteOp::Delete(key),
            len if len as usize <= write.len() => WriteOp::Put(key, write.split_to(len as usize)),
            _ => return None,
        });
    }
    Some((written_ms, ops))
}

/// A fuzz target: unpacking must not panic, packing must lose nothing, and a write that decodes must encode to the
/// same bytes.
pub fn fuzz_journal_write(input: &[u8]) {
    _ = unpack_write(input);
    if let Some(packed) = pack_write(input) {
        assert_eq!(unpack_write(&packed).as_deref(), Some(input));
    }
    if let Some((written_ms, ops)) = decode_write(Bytes::copy_from_slice(input)) {
        assert_eq!(encode_write(written_ms, ops.iter()), input);
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use rand::rngs::StdRng;

    use super::*;

    fn any_bytes(random: &mut StdRng, len: std::ops::Range<usize>) -> Bytes {
        let len = random.random_range(len);
        (0..len).map(|_| random.random::<u8>()).collect()
    }

    #[test]
    fn journal_write_round_trip_and_damaged_writes_are_refused() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..2_000 {
            let count = random.random_range(0..5);
            let mut any_op = || match random.random_range(0..3) {
                0 => WriteOp::Delete(any_bytes(&mut random, 1..20)),
                _ => WriteOp::Put(any_bytes(&mut random, 1..20), any_bytes(&mut random, 0..20)),
            };
            let ops: Vec<_> = (0..count).map(|_| any_op()).collect();
            let time = random.random();
            let write = encode_write(time, ops.iter());
            assert_eq!(decode_write(write.clone()), Some((time, ops.clone())));
            let cut = write.slice(..random.random_range(0..write.len()));
            if let Some((_, fewer)) = decode_write(cut) {
                assert!(fewer.len() < ops.len() && ops.starts_with(&fewer));
            }
            let mut changed = write.to_vec();
            let at = random.random_range(0..changed.len());
            changed[at] ^= 1 << random.random_range(0..8);
            fuzz_journal_write(&changed);
        }
    }
}
