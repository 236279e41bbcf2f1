//! Durations and sizes with units, such as `3d` and `1.5 GiB`, for configs and quotas. Brokers take only plain numbers.

use std::time::Duration;

use lockgate_common::display;
use lockgate_common::duration::{self, DurationError};
use thiserror::Error;

use super::names::name;

const UNLIMITED: &str = "unlimited";
const SIZE_UNITS: [(&str, u64); 11] = [
    ("B", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("PiB", 1 << 50),
    ("kB", 1_000),
    ("MB", 1_000_u64.pow(2)),
    ("GB", 1_000_u64.pow(3)),
    ("TB", 1_000_u64.pow(4)),
    ("PB", 1_000_u64.pow(5)),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum UnitError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error("expected a whole number of milliseconds")]
    BelowMillisecond,
    #[error("expected a number of bytes, or a size such as 512KiB, 1.5GiB or 10MB")]
    Size,
    #[error("expected a positive number")]
    NotPositive,
    #[error("the value is too large")]
    TooLarge,
}

#[derive(Clone, Copy)]
enum Unit {
    Milliseconds,
    Bytes,
    BytesPerSecond,
}

impl Unit {
    /// Kafka's names of configs and quotas end with their unit.
    fn of(key: &str) -> Option<Self> {
        if key.ends_with(".ms") {
            Some(Self::Milliseconds)
        } else if key.ends_with(".bytes") {
            Some(Self::Bytes)
        } else if key.ends_with("_byte_rate") {
            Some(Self::BytesPerSecond)
        } else {
            None
        }
    }
}

/// The number with which a config sets no limit.
fn unlimited(key: &str) -> i64 {
    let topic_key = key.strip_prefix("log.").unwrap_or(key);
    if topic_key.starts_with("retention.") { -1 } else { i64::MAX }
}

/// The value of a config as brokers take it: `259200000` for a `retention.ms` of `3d`.
pub fn config_value(key: &str, typed: &str) -> Result<String, UnitError> {
    let typed = name(typed);
    let Some(unit) = Unit::of(key) else { return Ok(typed.to_owned()) };
    if typed.is_empty() || typed.parse::<i64>().is_ok() {
        return Ok(typed.to_owned());
    }
    if typed == UNLIMITED {
        return Ok(unlimited(key).to_string());
    }

    let number = match unit {
        Unit::Milliseconds => milliseconds(typed)?,
        Unit::Bytes | Unit::BytesPerSecond => bytes(typed)?,
    };
    Ok(number.to_string())
}

/// The value of a quota. A byte rate may be a size, with or without `/s`.
pub fn rate(key: &str, typed: &str) -> Result<f64, UnitError> {
    let mut typed = name(typed);
    if key.ends_with("_percentage") {
        typed = name(typed.strip_suffix('%').unwrap_or(typed));
    }

    let rate = match (typed.parse::<f64>(), Unit::of(key)) {
        (Ok(number), _) => number,
        (Err(_), Some(Unit::BytesPerSecond)) => bytes(typed.strip_suffix("/s").unwrap_or(typed))? as f64,
        (Err(_), _) => return Err(UnitError::NotPositive),
    };
    if rate.is_finite() && rate > 0.0 { Ok(rate) } else { Err(UnitError::NotPositive) }
}

/// The value of a config or quota for a preview, such as `3d (259200000)`. One without a unit stays as it is.
pub fn shown_value(key: &str, value: &str) -> String {
    match with_unit(key, value) {
        Some(with_unit) => format!("{with_unit} ({value})"),
        None => value.to_owned(),
    }
}

/// The value of a config or quota as people type it, such as `3d`, if it has a unit.
pub fn with_unit(key: &str, value: &str) -> Option<String> {
    let unit = Unit::of(key)?;
    let number = value.parse::<i64>().ok()?;
    if number == i64::MAX || number == unlimited(key) {
        return Some(UNLIMITED.to_owned());
    }

    let number = u64::try_from(number).ok()?;
    Some(match unit {
        Unit::Milliseconds => duration::format(Duration::from_millis(number)),
        Unit::Bytes => display::bytes(number as f64),
        Unit::BytesPerSecond => format!("{}/s", display::bytes(number as f64)),
    })
}

fn milliseconds(text: &str) -> Result<i64, UnitError> {
    let duration = duration::parse(text)?;
    let milliseconds = i64::try_from(duration.as_millis()).map_err(|_| UnitError::TooLarge)?;
    if Duration::from_millis(milliseconds.unsigned_abs()) != duration {
        return Err(UnitError::BelowMillisecond);
    }
    Ok(milliseconds)
}

/// Reads a number with one of [`SIZE_UNITS`], and rounds it to whole bytes. A bare `M` or `G` is refused, because
/// programs disagree on its base.
fn bytes(text: &str) -> Result<i64, UnitError> {
    let unit_start = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').ok_or(UnitError::Size)?;
    let (number, unit) = text.split_at(unit_start);
    let number: f64 = number.parse().map_err(|_| UnitError::Size)?;
    let known_unit = SIZE_UNITS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name(unit)));
    let &(_, factor) = known_unit.ok_or(UnitError::Size)?;

    let bytes = (number * factor as f64).round();
    if bytes < i64::MAX as f64 { Ok(bytes as i64) } else { Err(UnitError::TooLarge) }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn configs_take_the_unit_of_their_name() {
        for (key, typed, stored) in [
            ("retention.ms", "3d", "259200000"),
            ("retention.ms", " 3 d ", "259200000"),
            ("retention.ms", "1h 30m", "5400000"),
            ("retention.ms", "0", "0"),
            ("retention.ms", "-1", "-1"),
            ("log.retention.bytes", "unlimited", "-1"),
            ("max.compaction.lag.ms", "unlimited", "9223372036854775807"),
            ("retention.bytes", "1.5 GiB", "1610612736"),
            ("message.max.bytes", "10mb", "10000000"),
            ("segment.bytes", "", ""),
            ("cleanup.policy", "3d ", "3d"),
        ] {
            assert_eq!(config_value(key, typed).as_deref(), Ok(stored), "{key}={typed}");
        }
    }

    #[test]
    fn unclear_values_are_refused() {
        for (key, typed, error) in [
            ("retention.ms", "3M", UnitError::Duration(DurationError::AmbiguousUnit)),
            ("retention.ms", "1GiB", UnitError::Duration(DurationError::Malformed)),
            ("retention.ms", "1500us", UnitError::BelowMillisecond),
            ("retention.ms", "99999999999y", UnitError::TooLarge),
            ("retention.bytes", "10M", UnitError::Size),
            ("retention.bytes", "1.5", UnitError::Size),
            ("retention.bytes", "1,5GiB", UnitError::Size),
            ("retention.bytes", "-1GiB", UnitError::Size),
            ("retention.bytes", "8192PiB", UnitError::TooLarge),
        ] {
            assert_eq!(config_value(key, typed), Err(error), "{key}={typed}");
        }
    }

    #[test]
    fn only_byte_rates_take_sizes() {
        for typed in ["1MiB", "1 MiB/s", " 1048576"] {
            assert_eq!(rate("producer_byte_rate", typed), Ok(1_048_576.0), "{typed}");
        }
        assert_eq!(rate("request_percentage", "50 %"), Ok(50.0));
        for typed in ["1MiB", "0", "-1", "NaN", "inf"] {
            assert_eq!(rate("request_percentage", typed), Err(UnitError::NotPositive), "{typed}");
        }
    }

    #[test]
    fn shown_values_can_be_typed() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..1_000 {
            let time = random.random_range(-1..100 * 86_400_000_i64);
            let size = random.random_range(1..1_000_i64) << (10 * random.random_range(0..6_u32));
            for (key, number) in [("retention.ms", time), ("retention.bytes", size)] {
                let shown = shown_value(key, &number.to_string());
                let with_unit = shown.strip_suffix(&format!(" ({number})")).expect("the number");
                assert_eq!(config_value(key, with_unit), Ok(number.to_string()), "{shown}");
            }
        }
    }
}
