//! Times as users write them: durations, ages, days, RFC 3339, and for records also milliseconds.

use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use lockgate_common::duration::{self, DurationError};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Numbers that the user probably meant as seconds since 1970. As seconds they are in the years 2001 to 2286, but as
/// milliseconds in the first months of 1970.
const LIKELY_SECONDS: Range<i64> = 1_000_000_000..10_000_000_000;
/// The highest `--timeout` of a command that waits: one year.
const MAX_WAIT_SECONDS: u64 = 365 * 24 * 60 * 60;

/// Parses a `--timeout`. A plain number means seconds.
pub fn wait_time(text: &str) -> Result<Duration, DurationError> {
    duration::parse_flag(text, Duration::from_secs, Duration::from_secs(MAX_WAIT_SECONDS))
}

/// Parses a duration for a request, which has it in milliseconds. A plain number means milliseconds, too.
pub fn milliseconds(text: &str) -> Result<i64, DurationError> {
    let max = Duration::from_millis(i64::MAX.unsigned_abs());
    Ok(duration::parse_flag(text, Duration::from_millis, max)?.as_millis() as i64)
}

/// An age or a point in time, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeArgument {
    Ago(i64),
    At(i64),
}

impl TimeArgument {
    /// The time in milliseconds since 1970.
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
        if let Ok(age) = duration::parse(text)
            && let Ok(age_ms) = i64::try_from(age.as_millis())
        {
            return Ok(Self::Ago(age_ms));
        }

        parse_date(text).map(|date| Self::At(date.time_ms)).ok_or(
            "expected an age such as 90s, 15m, 1h or 7d, a day such as 2026-01-31, or a time such as 2026-01-31T14:00:00Z",
        )
    }
}

struct ParsedDate {
    time_ms: i64,
    /// Whether a time of day was given without a zone.
    lacks_zone: bool,
}

/// Parses RFC 3339, also with a space before the time, and without the time, its seconds or its zone. The zone may be ` UTC`, as the
/// console shows it.
fn parse_date(text: &str) -> Option<ParsedDate> {
    if let Some(without_zone) = text.strip_suffix(" UTC") {
        return parse_date(&format!("{without_zone}Z"));
    }

    // A day without a time means midnight in UTC.
    let (day, time_of_day) = text.split_once([' ', 'T', 't']).unwrap_or((text, "00:00Z"));
    let zone_start = time_of_day.find(['Z', 'z', '+', '-']).unwrap_or(time_of_day.len());
    let (clock, zone) = time_of_day.split_at(zone_start);

    // Add the parts that RFC 3339 requires and the text lacks.
    let added_seconds = if clock.len() == "HH:MM".len() { ":00" } else { "" };
    let zone_or_utc = if zone.is_empty() { "Z" } else { zone };
    let time = OffsetDateTime::parse(&format!("{day}T{clock}{added_seconds}{zone_or_utc}"), &Rfc3339).ok()?;

    let time_ms = time.unix_timestamp() * 1_000 + i64::from(time.millisecond());
    Some(ParsedDate { time_ms, lacks_zone: zone.is_empty() })
}

/// A time to look for in a partition: a [`TimeArgument`], or a plain number of milliseconds since 1970, as records have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordTime {
    /// A plain number of milliseconds since 1970.
    Millis(i64),
    /// An age, a day, or a time with a zone.
    Written(TimeArgument),
    /// A time without a zone, in milliseconds since 1970. It is taken as UTC, although the user may mean local time.
    WithoutZone(i64),
}

impl RecordTime {
    /// The time in milliseconds since 1970. It is never negative, because ListOffsets gives negative times other meanings.
    pub fn time_ms(self, now_ms: i64) -> i64 {
        let time_ms = match self {
            Self::Millis(time_ms) | Self::WithoutZone(time_ms) => time_ms,
            Self::Written(time) => time.time_ms(now_ms),
        };
        time_ms.max(0)
    }

    /// A warning for a number that looks like seconds, and for a time without a zone.
    pub fn warning(self) -> Option<String> {
        match self {
            Self::Millis(number) if LIKELY_SECONDS.contains(&number) => Some(format!(
                "the time {number} looks like seconds, but is read as milliseconds, which is in 1970; for seconds, write {number}000"
            )),
            Self::WithoutZone(_) => {
                Some("the time has no zone, so it is read as UTC; add Z, or an offset such as +01:00".to_owned())
            }
            Self::Millis(_) | Self::Written(_) => None,
        }
    }
}

impl FromStr for RecordTime {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(millis) = text.parse::<i64>()
            && millis >= 0
        {
            return Ok(Self::Millis(millis));
        }
        if let Some(date) = parse_date(text)
            && date.lacks_zone
        {
            return Ok(Self::WithoutZone(date.time_ms));
        }

        text.parse().map(Self::Written).map_err(|_| {
            "expected an age such as 90s, 15m, 1h or 7d, a day such as 2026-01-31, a time such as \
             2026-01-31T14:00:00Z, or milliseconds since 1970"
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    #[test]
    fn plain_numbers_are_seconds_to_wait_and_milliseconds_in_requests() {
        assert_eq!(wait_time("300"), Ok(Duration::from_secs(300)));
        assert_eq!(wait_time("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(milliseconds("600000"), Ok(600_000));
        assert_eq!(milliseconds("10m"), Ok(600_000));
        assert!(wait_time("366d").is_err() && milliseconds("9223372036854775808").is_err());
    }

    #[test]
    fn ages_days_and_times_are_accepted() {
        for (text, parsed) in [
            ("90s", TimeArgument::Ago(90_000)),
            ("500ms", TimeArgument::Ago(500)),
            ("1h30m", TimeArgument::Ago(5_400_000)),
            ("7d", TimeArgument::Ago(604_800_000)),
            ("4294967295d", TimeArgument::Ago(4_294_967_295 * 86_400_000)),
            ("1970-01-02", TimeArgument::At(86_400_000)),
            ("1970-01-01T02:00:00.5+01:00", TimeArgument::At(3_600_500)),
            ("1970-01-01 00:01", TimeArgument::At(60_000)),
            ("1970-01-01 00:01:00.877 UTC", TimeArgument::At(60_877)),
            ("1970-01-01 00:01-01:00", TimeArgument::At(3_660_000)),
        ] {
            assert_eq!(text.parse(), Ok(parsed));
        }
        for text in ["", "0", "1", "h", "-1h", "5M", "99999999999y", "2026-02-30", "2026-01-31T14", "2026-01-31 ", "€"]
        {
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
            ("2026-12-26T06:50:00", Some(1_798_267_800_000)),
        ] {
            assert_eq!(time_ms(text), expected, "{text}");
        }
    }

    #[test]
    fn only_seconds_and_times_without_a_zone_get_a_warning() {
        let warning = |text: &str| text.parse::<RecordTime>().expect("valid").warning();
        assert!(warning("1798267800").is_some_and(|warning| warning.ends_with("write 1798267800000")));
        assert!(warning("1970-01-21 14:00").is_some_and(|warning| warning.contains("read as UTC")));
        for text in ["0", "5000", "1798267800000", "1970-01-21", "1970-01-21 14:00Z", "1798267800s"] {
            assert_eq!(warning(text), None, "{text}");
        }
    }

    #[test]
    fn record_time_is_the_same_as_number_and_as_date() {
        let mut random = lockgate_seed::rng(10);
        for _ in 0..1_000 {
            let time_ms: i64 = random.random_range(0..200_000_000_000_000);
            let date = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time_ms) * 1_000_000).expect("in range");
            let written = date.format(&Rfc3339).expect("in range");
            for text in [time_ms.to_string(), written.replace('T', " ").replace('Z', ""), written] {
                assert_eq!(text.parse::<RecordTime>().map(|time| time.time_ms(0)), Ok(time_ms), "{text}");
            }
        }
    }
}
