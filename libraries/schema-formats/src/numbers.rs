//! Keys and values without a schema, as the number serializers of Kafka's Java client write them: big-endian, in a fixed size.

/// Decodes a value of `ShortSerializer`, `IntegerSerializer` or `LongSerializer`.
pub fn integer(bytes: &[u8]) -> Option<i64> {
    match bytes.len() {
        2 => Some(i16::from_be_bytes(bytes.try_into().ok()?).into()),
        4 => Some(i32::from_be_bytes(bytes.try_into().ok()?).into()),
        8 => Some(i64::from_be_bytes(bytes.try_into().ok()?)),
        _ => None,
    }
}

/// Prints a value of `FloatSerializer` or `DoubleSerializer`, with the fewest digits that identify it.
pub fn float(bytes: &[u8]) -> Option<String> {
    match bytes.len() {
        4 => Some(format!("{:?}", f32::from_be_bytes(bytes.try_into().ok()?))),
        8 => Some(format!("{:?}", f64::from_be_bytes(bytes.try_into().ok()?))),
        _ => None,
    }
}

/// Decodes a `long` that may have been mistaken for data with a schema.
///
/// Data with a schema starts with a zero byte and the schema's id, and every small `long` starts with a zero byte too. Returns
/// `None` if `data` does not have the size of a `long`, or if the record has a `header` with a schema's id, which rules out a mistake.
pub fn framed_lookalike(data: &[u8], header: Option<&[u8]>) -> Option<i64> {
    if data.len() == size_of::<i64>() && header.is_none() { integer(data) } else { None }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    #[test]
    fn numbers_of_each_size_are_read_back() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..1_000 {
            let (short, int, long): (i16, i32, i64) = random.random();
            let read = [&short.to_be_bytes()[..], &int.to_be_bytes(), &long.to_be_bytes()].map(integer);
            assert_eq!(read, [Some(short.into()), Some(int.into()), Some(long)]);
            let (single, double): (f32, f64) = random.random();
            assert_eq!(float(&single.to_be_bytes()).map(|text| text.parse()), Some(Ok(single)));
            assert_eq!(float(&double.to_be_bytes()).map(|text| text.parse()), Some(Ok(double)));
        }
        for length in [0, 1, 3, 7, 9] {
            assert_eq!((integer(&vec![0; length]), float(&vec![0; length])), (None, None));
        }
    }
}
