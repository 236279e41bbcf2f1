//! The part of ASN.1's DER that Kerberos uses: tags of one byte, and sequences whose fields have explicit numbers.
//!
//! A *value* is a tag, a length and that many bytes of *content*. A *field* of a sequence is a value whose tag has the
//! field's number, and whose content is another value.

use time::{Date, Month};

use crate::Malformed;

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;
pub(crate) const GENERALIZED_TIME: u8 = 0x18;
pub(crate) const GENERAL_STRING: u8 = 0x1b;
pub(crate) const SEQUENCE: u8 = 0x30;
/// The tag of an `APPLICATION` type is this plus the number of the type.
pub(crate) const APPLICATION: u8 = 0x60;
const FIELD_TAG_BASE: u8 = 0xa0;

const TRUNCATED: Malformed = Malformed("an ASN.1 value is truncated");

/// Removes the first value from `input`, and returns its tag and content.
fn take_any<'a>(input: &mut &'a [u8]) -> Result<(u8, &'a [u8]), Malformed> {
    let (&[tag, length_byte], rest) = input.split_first_chunk().ok_or(TRUNCATED)?;
    // A length below 128 is one byte. Otherwise the low bits of that byte say how many bytes the length has.
    let (length, rest) = match length_byte {
        0..=0x7f => (usize::from(length_byte), rest),
        0x81..=0x84 => {
            let byte_count = usize::from(length_byte & 0x7f);
            let (big_endian_bytes, rest) = rest.split_at_checked(byte_count).ok_or(TRUNCATED)?;
            let length = big_endian_bytes.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte));
            (length, rest)
        }
        _ => return Err(Malformed("an ASN.1 value has an invalid length")),
    };

    let (content, rest) = rest.split_at_checked(length).ok_or(TRUNCATED)?;
    *input = rest;
    Ok((tag, content))
}

/// Removes the first value from `input`, and returns its content.
pub(crate) fn take<'a>(input: &mut &'a [u8], tag: u8) -> Result<&'a [u8], Malformed> {
    match take_any(input)? {
        (actual_tag, content) if actual_tag == tag => Ok(content),
        _ => Err(Malformed("an ASN.1 value has an unexpected type")),
    }
}

/// The content of a sequence. Its methods read the field with a given number.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// Reads the fields of a message of the type `[APPLICATION number] SEQUENCE`.
    pub(crate) fn of_message(mut input: &'a [u8], number: u8) -> Result<Self, Malformed> {
        let mut message = take(&mut input, APPLICATION + number)?;
        take(&mut message, SEQUENCE).map(Self)
    }

    fn find(self, number: u8) -> Result<Option<&'a [u8]>, Malformed> {
        let mut rest = self.0;
        while !rest.is_empty() {
            let (tag, value) = take_any(&mut rest)?;
            if tag == FIELD_TAG_BASE + number {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Reads an optional field. `read` is the method for the field's type, such as [`Self::integer`].
    pub(crate) fn optional<T>(
        self,
        number: u8,
        read: impl FnOnce(Self, u8) -> Result<T, Malformed>,
    ) -> Result<Option<T>, Malformed> {
        if self.find(number)?.is_none() {
            return Ok(None);
        }
        read(self, number).map(Some)
    }

    /// The field's value with its tag.
    pub(crate) fn value(self, number: u8) -> Result<&'a [u8], Malformed> {
        self.find(number)?.ok_or(Malformed("a required field is missing"))
    }

    pub(crate) fn content(self, number: u8, tag: u8) -> Result<&'a [u8], Malformed> {
        take(&mut self.value(number)?, tag)
    }

    pub(crate) fn sequence(self, number: u8) -> Result<Self, Malformed> {
        self.content(number, SEQUENCE).map(Self)
    }

    /// Some implementations write large unsigned numbers as negative ones, so both forms give the same 32 bits.
    pub(crate) fn integer(self, number: u8) -> Result<u32, Malformed> {
        let bytes = self.content(number, INTEGER)?;
        let is_negative = match bytes.len() {
            1..=4 => bytes[0] >= 0x80,
            // An unsigned number whose highest bit is set has a fifth byte: a leading zero.
            5 if bytes[0] == 0 => false,
            _ => return Err(Malformed("an integer is empty or has more than 32 bits")),
        };

        let sign_extension = if is_negative { u32::MAX } else { 0 };
        Ok(bytes.iter().fold(sign_extension, |value, byte| (value << 8) | u32::from(*byte)))
    }

    /// The first 32 flags; flag 0 is the highest bit.
    pub(crate) fn flags(self, number: u8) -> Result<u32, Malformed> {
        let bytes = self.content(number, BIT_STRING)?;
        // The first byte of a bit string only counts its unused bits, and is skipped. Missing flags are zero.
        let flag_bytes = std::array::from_fn(|index| bytes.get(1 + index).copied().unwrap_or(0));
        Ok(u32::from_be_bytes(flag_bytes))
    }

    pub(crate) fn string(self, number: u8) -> Result<String, Malformed> {
        take_string(&mut self.value(number)?)
    }

    pub(crate) fn strings(self, number: u8) -> Result<Vec<String>, Malformed> {
        let mut rest = self.content(number, SEQUENCE)?;
        let mut strings = Vec::new();
        while !rest.is_empty() {
            strings.push(take_string(&mut rest)?);
        }
        Ok(strings)
    }

    /// Reads a time, in milliseconds since 1970.
    pub(crate) fn time(self, number: u8) -> Result<i64, Malformed> {
        parse_time(self.content(number, GENERALIZED_TIME)?).ok_or(Malformed("a time is not YYYYMMDDHHMMSSZ"))
    }
}

fn take_string(input: &mut &[u8]) -> Result<String, Malformed> {
    String::from_utf8(take(input, GENERAL_STRING)?.to_vec()).map_err(|_| Malformed("a name is not UTF-8"))
}

fn parse_time(text: &[u8]) -> Option<i64> {
    let digits = text.strip_suffix(b"Z")?;
    if digits.len() != "YYYYMMDDHHMMSS".len() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }

    // Each part has two decimal digits.
    let [century, year, month, day, hour, minute, second] =
        std::array::from_fn(|at| (digits[2 * at] - b'0') * 10 + (digits[2 * at + 1] - b'0'));
    let year = i32::from(century) * 100 + i32::from(year);
    let date = Date::from_calendar_date(year, Month::try_from(month).ok()?, day).ok()?;
    Some(date.with_hms(hour, minute, second).ok()?.assume_utc().unix_timestamp() * 1000)
}

pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut value = vec![tag];
    if content.len() < 0x80 {
        value.push(content.len() as u8);
    } else {
        // The long form: 0x80 plus the number of length bytes, then the length without leading zeros.
        let length_bytes: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
        value.push(0x80 | length_bytes.len() as u8);
        value.extend(length_bytes);
    }
    value.extend_from_slice(content);
    value
}

pub(crate) fn encode_integer(value: u32) -> Vec<u8> {
    // DER integers are signed and as short as possible, so the value needs its own bits and one sign bit.
    let value_bits = (u32::BITS - value.leading_zeros()) as usize;
    let length = (value_bits + 1).div_ceil(8);
    let bytes = u64::from(value).to_be_bytes();
    encode(INTEGER, &bytes[bytes.len() - length..])
}

/// A sequence of encoded values with their field numbers.
pub(crate) fn encode_fields(fields: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let content: Vec<u8> = fields.iter().flat_map(|(number, value)| encode(FIELD_TAG_BASE + number, value)).collect();
    encode(SEQUENCE, &content)
}

pub(crate) fn encode_message(number: u8, fields: &[(u8, Vec<u8>)]) -> Vec<u8> {
    encode(APPLICATION + number, &encode_fields(fields))
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    #[test]
    fn values_of_all_sizes_round_trip() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..500 {
            let number = random.random::<u32>() >> random.random_range(0..32_u32);
            let bytes = vec![7; random.random_range(0..100_000_usize) >> random.random_range(0..12_u32)];
            let message = encode_message(3, &[(0, encode(OCTET_STRING, &bytes)), (2, encode_integer(number))]);
            let fields = Fields::of_message(&message, 3).expect("valid");
            assert_eq!((fields.content(0, OCTET_STRING), fields.integer(2)), (Ok(&bytes[..]), Ok(number)));
            assert_eq!(fields.optional(1, Fields::integer), Ok(None));
            assert!(Fields::of_message(&message[..message.len() - 1], 3).is_err());
        }
    }

    #[test]
    fn integers_are_written_in_shortest_form_and_read_with_sign() {
        assert_eq!([0, 127, 128].map(encode_integer), [vec![2, 1, 0], vec![2, 1, 127], vec![2, 2, 0, 128]]);
        assert_eq!(Fields(&[0xa0, 3, 2, 1, 0xfe]).integer(0), Ok(u32::MAX - 1));
        assert!(Fields(&[0xa0, 7, 2, 5, 1, 0, 0, 0, 0]).integer(0).is_err());
    }

    #[test]
    fn parse_time_accepts_only_existing_times_in_utc() {
        assert_eq!(parse_time(b"19700102000001Z"), Some(86_401_000));
        for text in ["19700230000000Z", "19700101240000Z", "19700101000000", "1970010100000+Z", "19700101000000.5Z"] {
            assert_eq!(parse_time(text.as_bytes()), None, "{text}");
        }
    }
}
