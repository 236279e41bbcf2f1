//! The encoding of a record's fields: varints, and bytes that follow their length. A length of -1 means null.
//!
//! A varint has seven bits in each byte, lowest first. The top bit says that another byte follows. Signed numbers are
//! zigzag-encoded: 0, -1, 1, -2 become 0, 1, 2, 3.

use super::RecordError;

/// The bits of a varint's byte that belong to the number.
const VALUE_BITS: u8 = 0x7f;
/// The bit that is set in every byte of a varint except the last.
const CONTINUATION_BIT: u8 = 0x80;
const NULL_LEN: i32 = -1;

/// Reads a zigzag varint of at most five bytes.
#[inline]
pub(crate) fn varint(mut next_byte: impl FnMut() -> Result<u8, RecordError>) -> Result<i32, RecordError> {
    let first_byte = next_byte()?;
    let mut value = u32::from(first_byte & VALUE_BITS);
    if first_byte & CONTINUATION_BIT == 0 {
        return Ok(zigzag(value));
    }

    for shift in [7, 14, 21, 28] {
        let byte = next_byte()?;
        value |= u32::from(byte & VALUE_BITS) << shift;
        if byte & CONTINUATION_BIT == 0 {
            // Only four bits of the fifth byte fit into the value.
            if shift == 28 && byte > 0x0f {
                return Err(RecordError::Malformed);
            }
            return Ok(zigzag(value));
        }
    }
    Err(RecordError::Malformed)
}

/// Decodes a zigzag-encoded number.
fn zigzag(value: u32) -> i32 {
    (value >> 1) as i32 ^ -((value & 1) as i32)
}

/// Decodes like [`zigzag`], for 64 bits.
#[inline]
fn zigzag_long(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// Reads a zigzag varint of at most ten bytes.
#[inline]
pub(super) fn varlong(mut next_byte: impl FnMut() -> Result<u8, RecordError>) -> Result<i64, RecordError> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = next_byte()?;
        value |= u64::from(byte & VALUE_BITS) << shift;
        if byte & CONTINUATION_BIT == 0 {
            // Only one bit of the tenth byte fits into the value.
            if shift == 63 && byte > 1 {
                return Err(RecordError::Malformed);
            }
            return Ok(zigzag_long(value));
        }
    }
    Err(RecordError::Malformed)
}

#[inline]
pub(super) fn take_byte(rest: &mut &[u8]) -> Result<u8, RecordError> {
    let (&byte, tail) = rest.split_first().ok_or(RecordError::Malformed)?;
    *rest = tail;
    Ok(byte)
}

pub(super) fn take_varint(rest: &mut &[u8]) -> Result<i32, RecordError> {
    varint(|| take_byte(rest))
}

/// Takes a length and that number of bytes off the front of `rest`.
#[inline]
pub(super) fn take_nullable<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, RecordError> {
    let len = take_varint(rest)?;
    take_bytes(rest, len)
}

/// Takes `len` bytes off the front of `rest`. Returns `None` for a null field.
#[inline]
pub(super) fn take_bytes<'a>(rest: &mut &'a [u8], len: i32) -> Result<Option<&'a [u8]>, RecordError> {
    if len == NULL_LEN {
        return Ok(None);
    }
    let len = usize::try_from(len).map_err(|_| RecordError::Malformed)?;
    let (bytes, tail) = rest.split_at_checked(len).ok_or(RecordError::Malformed)?;
    *rest = tail;
    Ok(Some(bytes))
}

/// The number of bytes that [`put_nullable`] appends.
pub(super) fn nullable_len(bytes: Option<&[u8]>) -> usize {
    match bytes {
        Some(bytes) => varlong_len(bytes.len() as i64) + bytes.len(),
        None => varlong_len(i64::from(NULL_LEN)),
    }
}

pub(crate) fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => {
            put_varlong(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
        None => put_varlong(out, i64::from(NULL_LEN)),
    }
}

fn to_zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// The number of bytes that [`put_varlong`] appends.
pub(super) fn varlong_len(value: i64) -> usize {
    // Setting the lowest bit makes 0 take one byte, too.
    let significant_bits = u64::BITS - (to_zigzag(value) | 1).leading_zeros();
    (significant_bits as usize).div_ceil(7)
}

/// Appends a zigzag varlong. It also serves for varints, which have the same encoding.
pub(crate) fn put_varlong(out: &mut Vec<u8>, value: i64) {
    let mut remaining_bits = to_zigzag(value);
    while remaining_bits > u64::from(VALUE_BITS) {
        out.push(remaining_bits as u8 | CONTINUATION_BIT);
        remaining_bits >>= 7;
    }
    out.push(remaining_bits as u8);
}
