//! Durations as people write and read them, such as `500ms`, `1h 30m` or `7d`.

use std::time::Duration;

use thiserror::Error;

const MINUTE_SECONDS: u64 = 60;
const HOUR_SECONDS: u64 = 60 * MINUTE_SECONDS;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;
/// The most digits in a duration, which is enough for a year in milliseconds. Even as years, they stay far below 2^64
/// seconds, at which `humantime` panics, and can be added to an `Instant`.
const MAX_DIGITS: usize = 11;

/// Why a text is not a usable duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DurationError {
    #[error("expected a number with a unit, such as 500ms, 30s, 10m, 1h30m or 7d")]
    Malformed,
    #[error("M could mean minutes or months; write m for minutes, or d for days")]
    AmbiguousUnit,
    #[error("it has more than {MAX_DIGITS} digits")]
    TooManyDigits,
    #[error("the maximum is {}", format(*.0))]
    Above(Duration),
}

/// Parses numbers with units.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    if text.bytes().filter(u8::is_ascii_digit).count() > MAX_DIGITS {
        return Err(DurationError::TooManyDigits);
    }

    // `humantime` takes 0 without a unit, but where an age is expected, a plain 0 may also mean the year 1970.
    let text = text.strip_prefix('+').unwrap_or(text);
    if text == "0" {
        return Err(DurationError::Malformed);
    }

    let duration = humantime::parse_duration(text).map_err(|_| DurationError::Malformed)?;
    if text.contains('M') {
        return Err(DurationError::AmbiguousUnit);
    }
    Ok(duration)
}

/// Parses the value of a flag that also takes a whole number without a unit, which `plain_number` converts.
pub fn parse_flag(text: &str, plain_number: fn(u64) -> Duration, max: Duration) -> Result<Duration, DurationError> {
    let duration = match text.parse() {
        Ok(number) => plain_number(number),
        Err(_) => parse(text)?,
    };
    if duration > max {
        return Err(DurationError::Above(max));
    }
    Ok(duration)
}

/// The exact duration, such as `7d` or `1m 30s 500ms`.
pub fn format(duration: Duration) -> String {
    // `humantime` has months of 30.44 days, and would show 31 days as "1month 13h 26m 24s".
    let days = duration.as_secs() / DAY_SECONDS;
    let rest = duration - Duration::from_secs(days * DAY_SECONDS);

    if days == 0 {
        humantime::format_duration(rest).to_string()
    } else if rest.is_zero() {
        format!("{days}d")
    } else {
        format!("{days}d {}", humantime::format_duration(rest))
    }
}

/// A measured time, rounded down to its largest unit and the next one, such as `3d 4h`.
pub fn approximate(seconds: u64) -> String {
    let precision = match seconds {
        DAY_SECONDS.. => HOUR_SECONDS,
        HOUR_SECONDS.. => MINUTE_SECONDS,
        _ => 1,
    };
    format(Duration::from_secs(seconds - seconds % precision))
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::seq::IndexedRandom;

    use super::*;

    #[test]
    fn durations_have_the_usual_units() {
        for (text, ms) in [
            ("500ms", 500),
            ("0s", 0),
            ("+30s", 30_000),
            ("010m", 600_000),
            ("1.5h", 5_400_000),
            ("1h30m0s", 5_400_000),
            ("90 min", 5_400_000),
            ("7d", 604_800_000),
            ("1w", 604_800_000),
            ("31536000000ms", 31_536_000_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn unclear_durations_are_refused() {
        for text in ["", "0", "+0", "30", "s", "-1h", "1h30", "1,5h", "5S", "5MS", "€"] {
            assert_eq!(parse(text), Err(DurationError::Malformed), "{text}");
        }
        assert_eq!(parse("1h5M"), Err(DurationError::AmbiguousUnit));
        assert_eq!(parse("18446744073709551615s 1000ms"), Err(DurationError::TooManyDigits));
    }

    #[test]
    fn plain_number_has_the_unit_of_its_flag() {
        let max = Duration::from_secs(90);
        assert_eq!(parse_flag("90", Duration::from_secs, max), Ok(max));
        assert_eq!(parse_flag("90", Duration::from_millis, max), Ok(Duration::from_millis(90)));
        assert_eq!(parse_flag("500ms", Duration::from_secs, max), Ok(Duration::from_millis(500)));
        assert_eq!(parse_flag("0", Duration::from_secs, max), Ok(Duration::ZERO));

        for text in ["91", "2m", "18446744073709551615"] {
            let error = parse_flag(text, Duration::from_secs, max).expect_err(text);
            assert_eq!(error.to_string(), "the maximum is 1m 30s");
        }
    }

    #[test]
    fn formatted_durations_count_in_days() {
        let exact = [0, 1_500, 5_400_000, 31 * 86_400_000, 400 * 86_400_000 + 1].map(Duration::from_millis);
        assert_eq!(exact.map(format), ["0s", "1s 500ms", "1h 30m", "31d", "400d 1ms"]);

        let measured = [0, 59, 95, 3_659, 3_661, 93_599];
        assert_eq!(measured.map(approximate), ["0s", "59s", "1m 35s", "1h", "1h 1m", "1d 1h"]);
    }

    #[test]
    fn formatted_durations_can_be_typed() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..1_000 {
            let duration = Duration::from_millis(random.random_range(0..100 * 86_400_000));
            assert_eq!(parse(&format(duration)), Ok(duration));
        }
    }

    #[test]
    fn any_accepted_duration_can_be_added_to_the_clock() {
        const PARTS: [&str; 12] = ["0", "1", "99999", "999999", ".", " ", "+", "ms", "s", "d", "y", "µ"];
        let mut random = lockgate_seed::rng(2);
        for _ in 0..5_000 {
            let length = random.random_range(0..7);
            let text: String = (0..length).filter_map(|_| PARTS.choose(&mut random).copied()).collect();
            if let Ok(duration) = parse(&text) {
                assert!(std::time::Instant::now().checked_add(duration).is_some(), "{text}");
            }
        }
    }
}
