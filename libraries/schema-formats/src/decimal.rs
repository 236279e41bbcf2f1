//! Decimal numbers of any length: their text, their order, and the two's complement that Avro stores.

use std::cmp::Ordering;
use std::fmt;

/// The largest precision and scale of a decimal that is converted to or from bytes. The conversion takes quadratic time.
pub(crate) const MAX_DECIMAL_DIGITS: usize = 1_000;

/// `digits` times ten to the power of `exponent`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// The digits without leading zeros. The number 0 has none.
    digits: String,
    exponent: i64,
}

impl Decimal {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        let exponent = i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64;
        Some(Self::new(mantissa.starts_with('-'), &digits, exponent))
    }

    fn new(is_negative: bool, digits: &str, exponent: i64) -> Self {
        let digits = digits.trim_start_matches('0').to_owned();
        Self { is_negative: is_negative && !digits.is_empty(), digits, exponent }
    }

    /// Reads the big-endian two's complement of the digits. `None` beyond [`MAX_DECIMAL_DIGITS`].
    pub(crate) fn from_bytes(bytes: &[u8], scale: i64) -> Option<Self> {
        let mut magnitude = shortest(bytes).to_vec();
        // Each byte holds more than two digits, so this refuses long numbers before the slow conversion.
        if magnitude.len() > MAX_DECIMAL_DIGITS / 2 || scale.unsigned_abs() > MAX_DECIMAL_DIGITS as u64 {
            return None;
        }

        let is_negative = sign_byte(bytes) != 0;
        if is_negative {
            negate(&mut magnitude);
        }

        let number = Self::new(is_negative, &decimal_digits(magnitude), -scale);
        (number.precision() <= MAX_DECIMAL_DIGITS).then_some(number)
    }

    /// The shortest big-endian two's complement of the digits. `None` beyond [`MAX_DECIMAL_DIGITS`].
    pub(crate) fn to_bytes(&self) -> Option<Vec<u8>> {
        if self.precision() > MAX_DECIMAL_DIGITS {
            return None;
        }

        // A byte holds at least two digits. One more byte is for an odd digit and the sign.
        let mut bytes = vec![0u8; self.precision() / 2 + 1];
        // For each digit, the bytes are multiplied by ten, and the digit is added.
        for digit in self.digits.bytes() {
            let mut carry = u16::from(digit - b'0');
            for byte in bytes.iter_mut().rev() {
                let value = u16::from(*byte) * 10 + carry;
                *byte = value as u8;
                carry = value >> 8;
            }
        }

        if self.is_negative {
            negate(&mut bytes);
        }
        Some(shortest(&bytes).to_vec())
    }

    pub(crate) fn precision(&self) -> usize {
        self.digits.len()
    }

    pub(crate) fn scale(&self) -> i64 {
        -self.exponent
    }

    /// The same number without trailing zeros, so that `==` compares values: 1.50 becomes 1.5.
    pub(crate) fn normalized(&self) -> Self {
        let digits = self.digits.trim_end_matches('0');
        let removed_zeros = self.digits.len() - digits.len();
        let exponent = if digits.is_empty() { 0 } else { self.exponent + removed_zeros as i64 };
        Self::new(self.is_negative, digits, exponent)
    }

    /// The same number with exactly `scale` digits after the point. `None` if that would round the number, or if the result would
    /// have more than `precision` digits.
    pub(crate) fn rescaled(&self, precision: usize, scale: usize) -> Option<Self> {
        let number = self.normalized();
        let scale = i64::try_from(scale).ok()?;
        let zeros_to_append = if number.digits.is_empty() {
            0
        } else {
            // The sum is negative, and the conversion fails, if the number has more than `scale` digits after the point.
            usize::try_from(number.exponent.checked_add(scale)?).ok()?
        };

        if number.precision().saturating_add(zeros_to_append) > precision.min(MAX_DECIMAL_DIGITS) {
            return None;
        }
        let digits = number.digits + &"0".repeat(zeros_to_append);
        Some(Self::new(number.is_negative, &digits, -scale))
    }

    /// Compares the values of two [normalized](Self::normalized) numbers.
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        // Zero has no digits, and is the smallest magnitude. Of the others, the one with more places before the point is larger.
        let places = |number: &Self| (number.precision() > 0).then_some(number.precision() as i64 + number.exponent);
        let magnitudes = places(self).cmp(&places(other)).then_with(|| self.digits.cmp(&other.digits));
        match (self.is_negative, other.is_negative) {
            (false, false) => magnitudes,
            (true, true) => magnitudes.reverse(),
            (false, true) => Ordering::Greater,
            (true, false) => Ordering::Less,
        }
    }

    /// Whether one [normalized](Self::normalized) number is a multiple of another. `None` if `factor` is 0, or if the numbers
    /// differ and it has more than 37 digits.
    pub(crate) fn is_multiple_of(&self, factor: &Self) -> Option<bool> {
        /// Ten times a remainder of this many digits still fits into 128 bits.
        const MAX_FACTOR_DIGITS: usize = 37;
        /// Each zero adds a factor of 2 and one of 5. The divisor has fewer than 128 of either, so further zeros change nothing.
        const MAX_USEFUL_ZEROS: usize = 128;

        if self == factor || self.precision() == 0 {
            return Some(true);
        }
        // The last digit of a multiple is never further to the right than that of its factor.
        let Ok(zeros) = usize::try_from(self.exponent - factor.exponent) else { return Some(false) };
        if factor.precision() > MAX_FACTOR_DIGITS {
            return None;
        }

        // With the zeros appended, two integers are divided: 1.5 is a multiple of 0.25, because 150 is one of 25.
        let divisor: u128 = factor.digits.parse().ok()?;
        let mut remainder = 0;
        for digit in self.digits.bytes().chain(std::iter::repeat_n(b'0', zeros.min(MAX_USEFUL_ZEROS))) {
            remainder = (remainder * 10 + u128::from(digit - b'0')) % divisor;
        }
        Some(remainder == 0)
    }

    /// The number as JSON. Beyond the range of a double it is a string, because parsers refuse such a number.
    pub(crate) fn to_json(&self) -> String {
        let whole_digits = self.precision().max(1) as i64 + self.exponent;
        if whole_digits > i64::from(f64::MAX_10_EXP) { format!("\"{self}\"") } else { self.to_string() }
    }

    /// The number as JSON. Unlike its `Display`, this has an exponent in place of the zeros that begin a tiny number.
    pub(crate) fn to_short_text(&self) -> String {
        if self.scale() <= self.precision() as i64 {
            return self.to_string();
        }
        format!("{}e{}", Self { exponent: 0, ..self.clone() }, self.exponent)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        // A negative scale means that there is no fraction.
        let scale = usize::try_from(self.scale()).unwrap_or(0);
        // Pad with zeros so that there is a digit before the point, as in 0.05.
        let leading_zeros = (scale + 1).saturating_sub(self.digits.len());
        let digits = "0".repeat(leading_zeros) + &self.digits;
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        match self.exponent {
            0 => write!(formatter, "{sign}{whole}"),
            1.. => write!(formatter, "{sign}{whole}e{}", self.exponent),
            ..0 => write!(formatter, "{sign}{whole}.{fraction}"),
        }
    }
}

/// Converts an unsigned big-endian number to decimal digits, which may start with zeros.
fn decimal_digits(mut magnitude: Vec<u8>) -> String {
    /// The largest power of ten whose remainders still fit into a `u64` when a byte is appended.
    const DIVISOR: u64 = 10u64.pow(16);

    // Each long division by 10^16 leaves the next 16 digits as its remainder, from the right.
    let mut groups = Vec::new();
    while magnitude.iter().any(|byte| *byte != 0) {
        let mut remainder = 0u64;
        for byte in &mut magnitude {
            let dividend = remainder << 8 | u64::from(*byte);
            *byte = (dividend / DIVISOR) as u8;
            remainder = dividend % DIVISOR;
        }
        groups.push(format!("{remainder:016}"));
    }
    groups.reverse();
    groups.concat()
}

/// The byte that extends a two's complement to the left.
pub(crate) fn sign_byte(bytes: &[u8]) -> u8 {
    if bytes.first().is_some_and(|first| *first >= 0x80) { 0xff } else { 0 }
}

/// A two's complement without the bytes that only repeat its sign.
pub(crate) fn shortest(mut bytes: &[u8]) -> &[u8] {
    while bytes.len() > 1 && bytes[0] == sign_byte(&bytes[1..]) {
        bytes = &bytes[1..];
    }
    bytes
}

/// Negates a big-endian two's complement: inverts all bits, and adds one.
fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn bytes_are_those_of_integers() {
        let mut random = lockgate_seed::rng(1);
        let edges = [0, 9, 99, 127, 128, -128, -129, 255, 256, 999, i128::MIN, i128::MAX];
        for number in (0..2_000).map(|index| random.random::<i128>() >> (index % 128)).chain(edges) {
            let text = number.to_string();
            let bytes = number.to_be_bytes();
            assert_eq!(Decimal::parse(&text).and_then(|number| number.to_bytes()), Some(shortest(&bytes).to_vec()));
            assert_eq!(Decimal::from_bytes(&bytes, 0).map(|number| number.to_string()), Some(text));
        }
    }

    #[test]
    fn order_and_multiples_are_those_of_integers() {
        let mut random = lockgate_seed::rng(1);
        let thousandths = |number: i128| Decimal::parse(&format!("{number}e-3")).expect("a number").normalized();
        for _ in 0..5_000 {
            let [number, other] =
                [(); 2].map(|()| random.random_range(-30..30) * 10i128.pow(random.random_range(0..6)));
            let [decimal, other_decimal] = [number, other].map(thousandths);
            assert_eq!(decimal.compare(&other_decimal), number.cmp(&other), "{number} and {other}");
            if other != 0 {
                assert_eq!(decimal.is_multiple_of(&other_decimal), Some(number % other == 0), "{number} and {other}");
            }
        }
    }

    #[test]
    fn rescaling_keeps_the_value() {
        let rescaled = |text| Some(Decimal::parse(text)?.rescaled(4, 2)?.to_string());
        for (text, expected) in
            [("1.5", "1.50"), ("-.0500", "-0.05"), ("-0", "0.00"), ("+9999e-2", "99.99"), ("0e9", "0.00")]
        {
            assert_eq!(rescaled(text).as_deref(), Some(expected));
        }
        for text in ["1.234", "100", "1e2147483647", "1e-2147483648", "", ".", "-", "1,5", "1e", "--1"] {
            assert_eq!(rescaled(text), None, "{text}");
        }
    }
}
