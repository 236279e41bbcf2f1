//! Encodes all values but records, arrays, maps and unions, and reports whether a value is stored exactly.

use lockgate_common::varint::put_signed;

use super::decoder::widened;
use super::logical::{Logical, parse_duration, parse_uuid};
use super::types::{DecimalType, Kind, Type};
use crate::Notation;
use crate::decimal::{Decimal, MAX_DECIMAL_DIGITS, shortest, sign_byte};
use crate::exact_json::Json;

/// How a stored value differs from the given one, from least to most.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Loss {
    #[default]
    None,
    NearestDouble,
    NearestFloat,
    /// A string is not stored as text. It becomes NaN or infinity, or it looks like a number but becomes the raw bytes of a decimal.
    Reinterpreted,
}

/// How exactly a value was written. The default means that it is exact.
#[derive(Default)]
pub(super) struct Written {
    pub(super) loss: Loss,
    pub(super) warning: Option<&'static str>,
}

pub(super) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_signed(out, bytes.len() as i64);
    out.extend(bytes);
}

/// Appends the encoded value. An error or a warning is the end of a sentence that starts with the value's path.
pub(super) fn write(out: &mut Vec<u8>, scalar: &Type, json: &Json<'_>, notation: Notation) -> Result<Written, String> {
    let invalid = || not_valid(scalar);
    match (&scalar.kind, json) {
        (Kind::Null, Json::Null) => {}
        (Kind::Boolean, Json::Bool(value)) => out.push(u8::from(*value)),
        (Kind::Int | Kind::Long, _) => put_signed(out, integer_of(scalar, json, notation)?),
        (Kind::Float, _) => return write_float(out, Width::Float, json).ok_or_else(invalid),
        (Kind::Double, _) => return write_float(out, Width::Double, json).ok_or_else(invalid),
        (Kind::String, Json::String(text)) => write_bytes(out, text.as_bytes()),
        (Kind::Enum { symbols, .. }, Json::String(symbol)) => {
            put_signed(out, symbols.position(symbol).ok_or_else(invalid)? as i64)
        }
        (Kind::Bytes | Kind::Fixed(_), _) => return write_binary(out, scalar, json, notation),
        _ => return Err(invalid()),
    }
    Ok(Written::default())
}

fn not_valid(scalar: &Type) -> String {
    format!("is not a valid {}", scalar.label())
}

/// The value of an int or a long. With the logical notation, a date or a time may be given as text.
fn integer_of(scalar: &Type, json: &Json<'_>, notation: Notation) -> Result<i64, String> {
    let number = if let Some(Logical::Temporal(temporal)) = scalar.logical
        && let Json::String(text) = json
    {
        if notation == Notation::Underlying {
            return Err(format!("{}; text needs --logical-types", not_valid(scalar)));
        }
        temporal.parse(text).ok_or_else(|| format!("is not a valid {}", temporal.example()))?
    } else {
        json.integer().ok_or_else(|| not_valid(scalar))?
    };

    if matches!(scalar.kind, Kind::Int) && i32::try_from(number).is_err() {
        return Err(not_valid(scalar));
    }
    Ok(number)
}

/// Writes bytes or a fixed. A decimal is extended to the size of its fixed.
fn write_binary(out: &mut Vec<u8>, scalar: &Type, json: &Json<'_>, notation: Notation) -> Result<Written, String> {
    let (bytes, written) = bytes_of(scalar, json, notation)?;

    let fixed_size = scalar.fixed_size();
    match fixed_size {
        None => write_bytes(out, &bytes),
        Some(size) if scalar.decimal().is_some() => {
            // A decimal is a two's complement, so it is padded on the left with bytes that repeat its sign.
            let digits = shortest(&bytes);
            let padding = size.checked_sub(digits.len()).ok_or_else(|| format!("does not fit into {size} bytes"))?;
            out.extend(std::iter::repeat_n(sign_byte(digits), padding));
            out.extend(digits);
        }
        Some(size) if size == bytes.len() => out.extend(bytes),
        Some(_) => return Err(not_valid(scalar)),
    }
    Ok(written)
}

#[derive(Clone, Copy)]
enum Width {
    Float,
    Double,
}

/// Writes a float or a double. `None` if the JSON is not a value of that type.
fn write_float(out: &mut Vec<u8>, width: Width, json: &Json<'_>) -> Option<Written> {
    let (Json::Number(text) | Json::String(text)) = json else { return None };
    let double: f64 = text.parse().ok()?;
    let float: f32 = text.parse().ok()?;
    // The number that the record will hold, and the one that the decoder will print for it.
    let (stored_number, printed_number) = match width {
        Width::Float => (f64::from(float), widened(float)),
        Width::Double => (double, double),
    };

    let given_number = exact_number(text);
    let written = match json {
        // JSON has no numbers for NaN and infinity, so these, and only these, are strings.
        Json::String(_) if given_number.is_none() && !double.is_finite() => {
            Written { loss: Loss::Reinterpreted, warning: None }
        }
        Json::Number(_) if stored_number.is_finite() => rounding(width, given_number, stored_number, printed_number),
        _ => return None,
    };

    match width {
        Width::Float => out.extend(float.to_le_bytes()),
        Width::Double => out.extend(double.to_le_bytes()),
    }
    Some(written)
}

/// Says whether a number is rounded. There is a warning only if the decoder would print another number: no double is exactly 0.1,
/// but the nearest one is printed as 0.1.
fn rounding(width: Width, given_number: Option<Decimal>, stored_number: f64, printed_number: f64) -> Written {
    let (loss, warning) = match width {
        Width::Float => (Loss::NearestFloat, "has more digits than a float holds, and is rounded"),
        Width::Double => (Loss::NearestDouble, "has more digits than a double holds, and is rounded"),
    };

    if exact_number(&format!("{printed_number:e}")) != given_number {
        return Written { loss, warning: Some(warning) };
    }
    // 40 digits show the rounding error, which the shortest text hides.
    if exact_number(&format!("{stored_number:.40e}")) != given_number {
        return Written { loss, warning: None };
    }
    Written::default()
}

/// Parses a number into a form that is the same for all its spellings.
fn exact_number(text: &str) -> Option<Decimal> {
    Decimal::parse(text).map(|number| number.normalized())
}

fn bytes_of(scalar: &Type, json: &Json<'_>, notation: Notation) -> Result<(Vec<u8>, Written), String> {
    let is_logical = notation == Notation::Logical;
    let bytes = match (scalar.logical, json) {
        (Some(Logical::Decimal { .. } | Logical::BigDecimal), Json::Number(text)) => decimal_bytes(scalar, text)?,
        (Some(Logical::Decimal { .. } | Logical::BigDecimal), Json::String(text)) if is_logical => {
            decimal_bytes(scalar, text)?
        }
        (Some(Logical::Uuid), Json::String(text)) if is_logical => {
            parse_uuid(text).ok_or("is not a valid UUID, such as \"123e4567-e89b-12d3-a456-426614174000\"")?
        }
        (Some(Logical::Duration), Json::String(text)) if is_logical => {
            parse_duration(text).ok_or("is not a valid duration, such as \"P1M2DT3.500S\"")?
        }
        (_, Json::String(text)) => return raw_bytes(scalar, text),
        _ => return Err(not_valid(scalar)),
    };
    Ok((bytes, Written::default()))
}

/// Converts a string of Avro's JSON encoding, in which each code point from 0 to 255 is one byte.
fn raw_bytes(scalar: &Type, text: &str) -> Result<(Vec<u8>, Written), String> {
    let bytes = text.chars().map(|point| u8::try_from(point).ok()).collect::<Option<Vec<_>>>();
    let bytes = bytes.ok_or_else(|| not_valid(scalar))?;
    let written = check_decimal(scalar, text, &bytes)?;
    Ok((bytes, written))
}

/// Encodes the text of a number as a decimal or a big decimal.
fn decimal_bytes(scalar: &Type, text: &str) -> Result<Vec<u8>, String> {
    let number = Decimal::parse(text).ok_or("is not a valid decimal, such as 12.34")?;
    let Some(DecimalType { precision, scale }) = scalar.decimal() else { return big_decimal_bytes(&number) };

    number.rescaled(precision, scale).and_then(|number| number.to_bytes()).ok_or_else(|| {
        let whole = precision.min(MAX_DECIMAL_DIGITS).saturating_sub(scale);
        format!(
            "does not fit decimal({precision}, {scale}), which has {whole} digits before the point and {scale} after it"
        )
    })
}

/// A big decimal stores its scale after its digits.
fn big_decimal_bytes(number: &Decimal) -> Result<Vec<u8>, String> {
    let too_long = || format!("has more than {MAX_DECIMAL_DIGITS} digits");
    let digits = number.to_bytes().ok_or_else(too_long)?;
    let scale = i32::try_from(number.scale()).map_err(|_| too_long())?;

    let mut bytes = Vec::new();
    write_bytes(&mut bytes, &digits);
    put_signed(&mut bytes, scale.into());
    Ok(bytes)
}

/// Whether the two's complement in `bytes` has at most `precision` decimal digits.
fn fits_precision(bytes: &[u8], precision: usize) -> bool {
    let scale = 0;
    match Decimal::from_bytes(bytes, scale) {
        Some(number) => number.precision() <= precision,
        // The number is too long to convert, so its digits are estimated as two for each byte.
        None => precision > MAX_DECIMAL_DIGITS && 2 * shortest(bytes).len() <= precision,
    }
}

/// Catches a common mistake: in Avro's JSON encoding, the string for a decimal has its bytes, but people write its digits.
/// Fails if the bytes exceed the decimal's precision, and returns a warning if they fit but look like digits.
fn check_decimal(scalar: &Type, text: &str, bytes: &[u8]) -> Result<Written, String> {
    if let Some(DecimalType { precision, scale }) = scalar.decimal()
        && !fits_precision(bytes, precision)
    {
        return Err(format!(
            "exceeds the precision of decimal({precision}, {scale}): a string has the bytes of a decimal, not its digits; \
             write a number without quotes, or use --logical-types"
        ));
    }

    // Warn about a string that looks like a number, unless it has only one or two bytes: those are often digits by chance.
    let is_decimal = matches!(scalar.logical, Some(Logical::Decimal { .. } | Logical::BigDecimal));
    Ok(if is_decimal && text.len() > 2 && Decimal::parse(text).is_some() {
        Written {
            loss: Loss::Reinterpreted,
            warning: Some(
                "is a string, so it is stored as the bytes of a decimal, not as its digits; write a number without quotes, or \
                 use --logical-types",
            ),
        }
    } else {
        Written::default()
    })
}
