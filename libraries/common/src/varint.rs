//! Varints, as in Kafka's messages and records, in Avro and in the journal.
//!
//! A varint has seven bits of a number in each byte, the lowest first. The top bit says that another byte follows. Signed
//! numbers are zigzag-encoded: 0, -1, 1, -2 become 0, 1, 2, 3.
//!
//! Every record passes through these functions, so they are inlined and allocate nothing. They get and put bytes through
//! closures, because records are also read from a decompressor. A reader fails with the error of `next_byte`, or with that
//! of `overflow` if the varint has more bytes or bits than its type.

const VALUE_BITS: u8 = 0x7f;
/// The bit that is set in every byte except the last.
const CONTINUATION_BIT: u8 = 0x80;

/// Reads an unsigned varint of at most five bytes.
#[inline]
pub fn read_u32<E>(mut next_byte: impl FnMut() -> Result<u8, E>, overflow: impl FnOnce() -> E) -> Result<u32, E> {
    let first_byte = next_byte()?;
    let mut value = u32::from(first_byte & VALUE_BITS);
    if first_byte & CONTINUATION_BIT == 0 {
        return Ok(value);
    }

    for shift in [7, 14, 21, 28] {
        let byte = next_byte()?;
        value |= u32::from(byte & VALUE_BITS) << shift;
        if byte & CONTINUATION_BIT == 0 {
            // Only four bits of the fifth byte fit into the value.
            if shift == 28 && byte > 0x0f {
                break;
            }
            return Ok(value);
        }
    }
    Err(overflow())
}

/// Reads a zigzag varint of at most five bytes.
#[inline]
pub fn read_i32<E>(next_byte: impl FnMut() -> Result<u8, E>, overflow: impl FnOnce() -> E) -> Result<i32, E> {
    let zigzag = read_u32(next_byte, overflow)?;
    Ok((zigzag >> 1) as i32 ^ -((zigzag & 1) as i32))
}

/// Reads a zigzag varint of at most ten bytes.
#[inline]
pub fn read_i64<E>(mut next_byte: impl FnMut() -> Result<u8, E>, overflow: impl FnOnce() -> E) -> Result<i64, E> {
    let mut zigzag = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = next_byte()?;
        zigzag |= u64::from(byte & VALUE_BITS) << shift;
        if byte & CONTINUATION_BIT == 0 {
            // Only one bit of the tenth byte fits into the value.
            if shift == 63 && byte > 1 {
                break;
            }
            return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
        }
    }
    Err(overflow())
}

/// Takes an unsigned varint off the front of `rest`. `None` if it is truncated or too large.
#[inline]
pub fn take_u32(rest: &mut &[u8]) -> Option<u32> {
    read_u32(|| rest.split_off_first().copied().ok_or(()), || ()).ok()
}

/// Takes a zigzag varint off the front of `rest`. `None` if it is truncated or too large.
#[inline]
pub fn take_i64(rest: &mut &[u8]) -> Option<i64> {
    read_i64(|| rest.split_off_first().copied().ok_or(()), || ()).ok()
}

#[inline]
pub fn write_unsigned(mut value: u64, mut put_byte: impl FnMut(u8)) {
    while value > u64::from(VALUE_BITS) {
        put_byte(value as u8 | CONTINUATION_BIT);
        value >>= 7;
    }
    put_byte(value as u8);
}

/// Appends a zigzag varint. Numbers of 32 and of 64 bits have the same encoding.
#[inline]
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    write_unsigned(to_zigzag(value), |byte| out.push(byte));
}

/// The number of bytes that [`write_unsigned`] writes.
#[inline]
pub fn unsigned_len(value: u64) -> usize {
    // Setting the lowest bit makes 0 take one byte, too.
    let significant_bits = u64::BITS - (value | 1).leading_zeros();
    (significant_bits as usize).div_ceil(7)
}

/// The number of bytes that [`put_signed`] appends.
#[inline]
pub fn signed_len(value: i64) -> usize {
    unsigned_len(to_zigzag(value))
}

#[inline]
fn to_zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    fn read_signed_32(mut bytes: &[u8]) -> Result<i32, &'static str> {
        read_i32(|| bytes.split_off_first().copied().ok_or("truncated"), || "overflow")
    }

    fn read_signed_64(mut bytes: &[u8]) -> Result<i64, &'static str> {
        read_i64(|| bytes.split_off_first().copied().ok_or("truncated"), || "overflow")
    }

    #[test]
    fn known_numbers_have_their_bytes() {
        for (number, bytes) in [
            (0, &b"\x00"[..]),
            (-1, b"\x01"),
            (63, b"\x7e"),
            (64, b"\x80\x01"),
            (i64::from(i32::MIN), b"\xff\xff\xff\xff\x0f"),
            (i64::MIN, b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ] {
            let mut written = Vec::new();
            put_signed(&mut written, number);
            assert_eq!(written, bytes, "{number}");
            assert_eq!(read_signed_64(bytes), Ok(number));
        }
    }

    #[test]
    fn excess_bits_and_bytes_are_refused() {
        assert_eq!(read_signed_32(b"\x80\x80\x80\x80\x00"), Ok(0));
        assert_eq!(read_signed_32(b"\x80\x80\x80\x80\x10"), Err("overflow"));
        assert_eq!(read_signed_32(b"\x80\x80\x80\x80\x80\x00"), Err("overflow"));
        assert_eq!(read_signed_64(b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x00"), Ok(0));
        assert_eq!(read_signed_64(b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x02"), Err("overflow"));
        assert_eq!(read_signed_64(b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80\x00"), Err("overflow"));
    }

    #[test]
    fn random_numbers_round_trip_unless_they_are_too_large_or_truncated() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..2_000 {
            let shift: u32 = random.random_range(0..64);

            let signed = random.random::<i64>() >> shift;
            let mut bytes = Vec::new();
            put_signed(&mut bytes, signed);
            assert_eq!(bytes.len(), signed_len(signed));
            assert_eq!(take_i64(&mut bytes.as_slice()), Some(signed));
            assert_eq!(read_signed_32(&bytes).ok(), i32::try_from(signed).ok());
            assert_eq!(read_signed_64(&bytes[..bytes.len() - 1]), Err("truncated"));

            let unsigned = random.random::<u64>() >> shift;
            let mut bytes = Vec::new();
            write_unsigned(unsigned, |byte| bytes.push(byte));
            assert_eq!(bytes.len(), unsigned_len(unsigned));
            assert_eq!(take_u32(&mut bytes.as_slice()), u32::try_from(unsigned).ok());
        }
    }
}
