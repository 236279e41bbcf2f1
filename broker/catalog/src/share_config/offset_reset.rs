//! The values of `share.auto.offset.reset`.

use std::time::Duration;

const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// Where a share group starts in a partition for which it has no start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// The group starts at the first record that is at most this old.
    ByDuration(Duration),
}

impl OffsetReset {
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => {
                let duration_text = text.strip_prefix("by_duration:")?.to_ascii_uppercase();
                parse_duration(&duration_text).map(Self::ByDuration)
            }
        }
    }
}

/// Parses an ISO 8601 duration of the form `PnDTnHnMn.nS`, such as `P1DT12H`. As in Java, every part may be missing or
/// have a sign. The sum must not be negative.
fn parse_duration(text: &str) -> Option<Duration> {
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let parts = text.strip_prefix(['-', '+']).unwrap_or(text).strip_prefix('P')?;
    if parts.is_empty() || parts.ends_with('T') {
        return None;
    }

    let (mut date, mut time) = parts.split_once('T').unwrap_or((parts, ""));
    let days = take_part(&mut date, 'D')?;
    let hours = take_part(&mut time, 'H')?;
    let minutes = take_part(&mut time, 'M')?;
    let seconds_in_nanos = if time.is_empty() { 0 } else { parse_seconds(time.strip_suffix('S')?)? };
    // Days are the only unit that may come before the `T`.
    if !date.is_empty() {
        return None;
    }

    let total_minutes = (days * 24 + hours) * 60 + minutes;
    let nanos = sign * (total_minutes * 60 * NANOS_PER_SECOND + seconds_in_nanos);
    if nanos < 0 {
        return None;
    }
    let seconds = i64::try_from(nanos / NANOS_PER_SECOND).ok()?;
    Some(Duration::new(seconds as u64, (nanos % NANOS_PER_SECOND) as u32))
}

/// Removes a number and its unit from the start of `rest`. Returns the number, 0 if the part is missing, or `None` if it is invalid.
fn take_part(rest: &mut &str, unit: char) -> Option<i128> {
    let Some((number, after)) = rest.split_once(unit) else { return Some(0) };
    *rest = after;
    number.parse::<i64>().ok().map(i128::from)
}

/// Parses seconds with an optional fraction, and returns nanoseconds.
fn parse_seconds(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    // Padded with zeros to nine digits, the fraction is a number of nanoseconds.
    let nanos: i128 = format!("{fraction:0<9}").parse().ok()?;
    let whole_nanos = i128::from(whole.parse::<i64>().ok()?) * NANOS_PER_SECOND;
    // The sign of the whole seconds applies to the fraction too.
    Some(if whole.starts_with('-') { whole_nanos - nanos } else { whole_nanos + nanos })
}
