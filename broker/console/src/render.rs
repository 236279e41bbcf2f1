//! Links, and the formats of numbers and times.

use lockgate_client::time_argument::TimeArgument;
pub(super) use lockgate_common::display::bytes;
pub(super) use lockgate_common::duration::approximate as duration;
use lockgate_extensions::ClientEvent;
use time::OffsetDateTime;

use super::{PageError, ROOT};

pub(super) fn link<'a>(path: &str, fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    format!("{ROOT}/{path}?{}", url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish())
}

pub(super) fn ago(event: &ClientEvent) -> String {
    format!("{} ago", duration(event.seconds_ago))
}

/// Formats a number with commas between its thousands.
pub(super) fn count(value: i64) -> String {
    if value.unsigned_abs() < 1_000 {
        value.to_string()
    } else {
        format!("{},{:03}", count(value / 1_000), value.unsigned_abs() % 1_000)
    }
}

/// Formats a time in UTC. Producers can set any timestamp, so one that is out of range is shown as a number.
pub(super) fn time(ms: i64) -> String {
    match OffsetDateTime::from_unix_timestamp(ms / 1_000) {
        Ok(at) if ms >= 0 => {
            format!("{} {:02}:{:02}:{:02}.{:03}", at.date(), at.hour(), at.minute(), at.second(), ms % 1_000)
        }
        _ => ms.to_string(),
    }
}

/// Milliseconds since 1970, for a day or a time in the forms of the command line.
pub(super) fn parse_time(text: &str) -> Result<i64, PageError> {
    match text.trim().parse() {
        Ok(TimeArgument::At(ms)) => Ok(ms.max(0)),
        Ok(TimeArgument::Ago(_)) | Err(_) => Err(PageError::invalid(
            "Write the time as 2026-03-31 14:05 in UTC, with a zone such as +01:00, as an age such as 15m, or in milliseconds since 1970.",
        )),
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;

    #[test]
    fn shown_times_can_be_entered() {
        let mut random = lockgate_seed::rng(1);
        for ms in (0..1_000).map(|_| random.random_range(0..1 << 42)) {
            assert_eq!(parse_time(&time(ms)).ok(), Some(ms));
        }
        assert_eq!(parse_time("1970-01-02 00:01").ok(), Some(86_460_000));
        assert!(parse_time("yesterday").is_err());
    }

    #[test]
    fn numbers_are_grouped_and_scaled() {
        assert_eq!([0, 1_002_003, -1_000].map(count), ["0", "1,002,003", "-1,000"]);
        assert_eq!([0.0, 1_536.0, 2e8].map(bytes), ["0 B", "1.5 KiB", "191 MiB"]);
    }
}
