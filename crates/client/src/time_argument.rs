//! Times as users write them: ages, days, RFC 3339, and for records also milliseconds.

use std::ops::Range;
use std::str::FromStr;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const UNITS: [(char, i64); 4] = [('s', 1_000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];
/// As seconds these are the years 2001 to 2286, and as milliseconds a few months of 1970.
const LIKELY_SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;

/// In milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeArgument {
    Ago(i64),
    At(i64),
}

impl TimeArgument {
    pub fn time_ms(self, now_ms: i64) -> i64 {
        match self {
            Self::Ago(age_ms) => now_ms - age_ms,
            Self::At(time_ms) => time_ms,
        }
    }
}

impl FromStr for TimeArgument {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let age = |&(unit, ms): &(char, i64)| Some(i64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * ms);
        if let Some(age_ms) = UNITS.iter().find_map(age) {
            return Ok(Self::Ago(age_ms));
        }
        let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
        let time = parse(text).or_else(|| parse(&format!("{text}T00:00:00Z")));
        time.map(|time| Self::At(time.unix_timestamp() * 1_000 + i64::from(time.millisecond())))
            .ok_or("expected an age such as 90s, 15m, 1h or 7d, a day such as 2026-01-31, or a time such as 2026-01-31T14:00:00Z")
    }
}

/// A time to look for in a partition: a [`TimeArgument`], or a plain number of milliseconds since 1970, as records have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordTime {
    Millis(i64),
    Written(TimeArgument),
}

impl RecordTime {
    /// Never negative, because ListOffsets gives negative times other meanings.
    pub fn time_ms(self, now_ms: i64) -> i64 {
        match self {
            Self::Millis(time_ms) => time_ms,
            Self::Written(time) => time.time_ms(now_ms),
        }
        .max(0)
    }

    /// A warning for a number that looks like seconds.
    pub fn warning(self) -> Option<String> {
        match self {
            Self::Millis(number) if LIKELY_SECONDS.contains(&number) => Some(format!(
                "the time {number} looks like seconds, but is read as milliseconds, which is in 1970; for seconds, write {number}000"
            )),
            _ => None,
        }
    }
}

impl FromStr for RecordTime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let millis = text.parse().ok().filter(|millis| *millis >= 0).map(Self::Millis);
        millis.or_else(|| text.parse().ok().map(Self::Written)).ok_or(
            "expected an age such as 90s, 15m, 1h or 7d, a day such as 2026-01-31, a time with its zone such as \
             2026-01-31T14:00:00Z, or milliseconds since 1970",
        )
    }
}

#[cfg(test)]
mod tests {
    use rand::Rng;

    use super::*;

    #[test]
    fn ages_days_and_times_are_accepted() {
        for (text, parsed) in [
            ("90s", TimeArgument::Ago(90_000)),
            ("7d", TimeArgument::Ago(604_800_000)),
            ("4294967295d", TimeArgument::Ago(4_294_967_295 * 86_400_000)),
            ("1970-01-02", TimeArgument::At(86_400_000)),
            ("1970-01-01T02:00:00.5+01:00", TimeArgument::At(3_600_500)),
        ] {
            assert_eq!(text.parse(), Ok(parsed));
        }
        for text in ["", "1", "h", "-1h", "1.5h", "1w", "99999999999d", "2026-02-30", "2026-01-31T14:00:00", "€"] {
            assert!(text.parse::<TimeArgument>().is_err(), "{text}");
        }
    }

    #[test]
    fn record_times_are_milliseconds_ages_or_dates() {
        let time_ms = |text: &str| text.parse::<RecordTime>().map(|time| time.time_ms(100_000)).ok();
        for (text, expected) in [
            ("0", Some(0)),
            ("1798267800", Some(1_798_267_800)),
            ("90s", Some(10_000)),
            ("2026-12-26T06:50:00Z", Some(1_798_267_800_000)),
            ("1h", Some(0)),
            ("1969-12-31T23:59:59.999Z", Some(0)),
            ("-1", None),
            ("2026-12-26T06:50:00", None),
        ] {
            assert_eq!(time_ms(text), expected, "{text}");
        }
    }

    #[test]
    fn only_numbers_that_look_like_seconds_get_a_warning() {
        let warning = |text: &str| text.parse::<RecordTime>().expect("valid").warning();
        assert!(warning("1798267800").is_some_and(|warning| warning.ends_with("write 1798267800000")));
        for text in ["0", "5000", "1798267800000", "1970-01-21", "1798267800s"] {
            assert_eq!(warning(text), None, "{text}");
        }
    }

    #[test]
    fn record_time_is_the_same_as_number_and_as_date() {
        let mut random = lockgate_seed::rng(10);
        for _ in 0..1_000 {
            let time_ms: i64 = random.random_range(0..200_000_000_000_000);
            let date = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time_ms) * 1_000_000).expect("in range");
            for text in [time_ms.to_string(), date.format(&Rfc3339).expect("in range")] {
                assert_eq!(text.parse::<RecordTime>().map(|time| time.time_ms(0)), Ok(time_ms), "{text}");
            }
        }
    }
}
