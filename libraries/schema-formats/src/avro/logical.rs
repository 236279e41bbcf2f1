//! Logical types, and the texts that people write for dates, times, UUIDs and durations.

use std::sync::LazyLock;

use regex::Regex;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::types::Kind;
use crate::exact_json::Json;

const DAY_NANOS: i128 = 86_400_000_000_000;
// The number of digits after the seconds, for each unit.
const MILLI_DIGITS: u8 = 3;
const MICRO_DIGITS: u8 = 6;
const NANO_DIGITS: u8 = 9;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Logical {
    Decimal {
        precision: usize,
        scale: usize,
    },
    /// Each value has its own scale.
    BigDecimal,
    Temporal(Temporal),
    /// A UUID on `fixed`. On `string` it needs no conversion.
    Uuid,
    Duration,
}

/// A date or a time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Temporal {
    Date,
    Time { fraction_digits: u8 },
    Timestamp { fraction_digits: u8 },
    LocalTimestamp { fraction_digits: u8 },
}

impl Logical {
    /// Reads the logical type of a schema. `None` also for an unknown or invalid one, which the specification says to ignore.
    pub(super) fn of(schema: &Json<'_>, kind: &Kind) -> Option<Self> {
        Some(match (schema.get_str("logicalType")?, kind) {
            ("decimal", Kind::Bytes | Kind::Fixed(_)) => {
                let precision = schema.get("precision")?.integer()?;
                let scale = match schema.get("scale") {
                    Some(scale) => scale.integer()?,
                    None => 0,
                };
                if precision == 0 || scale > precision {
                    return None;
                }
                Self::Decimal { precision, scale }
            }
            ("big-decimal", Kind::Bytes) => Self::BigDecimal,
            ("uuid", Kind::Fixed(16)) => Self::Uuid,
            ("duration", Kind::Fixed(12)) => Self::Duration,
            ("date", Kind::Int) => Self::Temporal(Temporal::Date),
            ("time-millis", Kind::Int) => Self::Temporal(Temporal::Time { fraction_digits: MILLI_DIGITS }),
            ("time-micros", Kind::Long) => Self::Temporal(Temporal::Time { fraction_digits: MICRO_DIGITS }),
            ("timestamp-millis", Kind::Long) => Self::Temporal(Temporal::Timestamp { fraction_digits: MILLI_DIGITS }),
            ("timestamp-micros", Kind::Long) => Self::Temporal(Temporal::Timestamp { fraction_digits: MICRO_DIGITS }),
            ("timestamp-nanos", Kind::Long) => Self::Temporal(Temporal::Timestamp { fraction_digits: NANO_DIGITS }),
            ("local-timestamp-millis", Kind::Long) => {
                Self::Temporal(Temporal::LocalTimestamp { fraction_digits: MILLI_DIGITS })
            }
            ("local-timestamp-micros", Kind::Long) => {
                Self::Temporal(Temporal::LocalTimestamp { fraction_digits: MICRO_DIGITS })
            }
            ("local-timestamp-nanos", Kind::Long) => {
                Self::Temporal(Temporal::LocalTimestamp { fraction_digits: NANO_DIGITS })
            }
            _ => return None,
        })
    }
}

impl Temporal {
    /// The name in a schema, such as `timestamp-millis`.
    pub(super) fn name(self) -> String {
        let (kind, fraction_digits) = match self {
            Self::Date => return "date".to_owned(),
            Self::Time { fraction_digits } => ("time", fraction_digits),
            Self::Timestamp { fraction_digits } => ("timestamp", fraction_digits),
            Self::LocalTimestamp { fraction_digits } => ("local-timestamp", fraction_digits),
        };
        let unit = match fraction_digits {
            MILLI_DIGITS => "millis",
            MICRO_DIGITS => "micros",
            _ => "nanos",
        };
        format!("{kind}-{unit}")
    }

    fn unit_nanos(self) -> i128 {
        match self {
            Self::Date => DAY_NANOS,
            Self::Time { fraction_digits }
            | Self::Timestamp { fraction_digits }
            | Self::LocalTimestamp { fraction_digits } => 10i128.pow(u32::from(NANO_DIGITS - fraction_digits)),
        }
    }

    /// Converts a text to the number of units since 1970, or since midnight for a time.
    /// Returns `None` for an invalid text, and for a time that is more precise than the type.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        // Each text is completed to a timestamp of RFC 3339, so that one parser reads them all.
        let timestamp = match self {
            Self::Date => format!("{text}T00:00:00Z"),
            Self::Time { .. } => format!("1970-01-01T{text}Z"),
            Self::Timestamp { .. } => text.replacen(' ', "T", 1),
            Self::LocalTimestamp { .. } => text.replacen(' ', "T", 1) + "Z",
        };

        // The parser silently drops digits beyond nanoseconds, so they are checked here.
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        let is_finer_than_nanos =
            fraction.bytes().take_while(u8::is_ascii_digit).skip(NANO_DIGITS.into()).any(|digit| digit != b'0');
        let nanos = OffsetDateTime::parse(&timestamp, &Rfc3339).ok()?.unix_timestamp_nanos();
        if is_finer_than_nanos || nanos % self.unit_nanos() != 0 {
            return None;
        }
        (nanos / self.unit_nanos()).try_into().ok()
    }

    /// The inverse of [`Self::parse`]. `None` outside the years 0 to 9999, and for a time outside a day.
    pub(super) fn print(self, value: i64) -> Option<String> {
        let nanos = i128::from(value) * self.unit_nanos();
        let at = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok().filter(|at| (0..=9999).contains(&at.year()))?;
        let date = format!("{:04}-{:02}-{:02}", at.year(), u8::from(at.month()), at.day());

        match self {
            Self::Date => Some(date),
            Self::Time { fraction_digits } => (0..DAY_NANOS).contains(&nanos).then(|| time_of_day(at, fraction_digits)),
            Self::Timestamp { fraction_digits } => Some(format!("{date}T{}Z", time_of_day(at, fraction_digits))),
            Self::LocalTimestamp { fraction_digits } => Some(format!("{date}T{}", time_of_day(at, fraction_digits))),
        }
    }

    /// The name of the type with an example, for messages.
    pub(super) fn example(self) -> String {
        let time = |fraction_digits: u8| format!("12:30:00.{}", "0".repeat(fraction_digits.into()));
        match self {
            Self::Date => "date, such as \"2024-01-31\"".to_owned(),
            Self::Time { fraction_digits } => format!("time, such as \"{}\"", time(fraction_digits)),
            Self::Timestamp { fraction_digits } => {
                format!("timestamp with a time zone, such as \"2024-01-31T{}Z\"", time(fraction_digits))
            }
            Self::LocalTimestamp { fraction_digits } => {
                format!("timestamp without a time zone, such as \"2024-01-31T{}\"", time(fraction_digits))
            }
        }
    }
}

/// Prints a time such as `12:30:00.000`, with this many digits after the seconds.
fn time_of_day(at: OffsetDateTime, fraction_digits: u8) -> String {
    let fraction = &format!("{:09}", at.nanosecond())[..usize::from(fraction_digits)];
    format!("{:02}:{:02}:{:02}.{fraction}", at.hour(), at.minute(), at.second())
}

pub(super) fn parse_uuid(text: &str) -> Option<Vec<u8>> {
    let has_groups = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    // `from_str_radix` would accept a plus sign.
    if !has_groups || text.starts_with('+') {
        return None;
    }
    let number = u128::from_str_radix(&text.replace('-', ""), 16).ok()?;
    Some(number.to_be_bytes().into())
}

pub(super) fn print_uuid(bytes: &[u8]) -> Option<String> {
    let hex = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
    Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
}

/// Parses a duration of ISO 8601 into Avro's three numbers: months, days and milliseconds.
pub(super) fn parse_duration(text: &str) -> Option<Vec<u8>> {
    /// The pattern's group for the digits after the seconds.
    const FRACTION_GROUP: usize = 8;
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern =
            r"^P(?:(\d+)Y)?(?:(\d+)M)?(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,3}))?S)?)?$";
        Regex::new(pattern).expect("the pattern is valid")
    });

    // The pattern also matches a `P` or `T` that no number follows, which is invalid.
    if text.ends_with(['P', 'T']) {
        return None;
    }
    let groups = PATTERN.captures(text)?;

    // Group 0 is the whole match. Each further group is one number, which is 0 if the text omits it.
    let mut numbers = [0u64; 8];
    for (number, group) in numbers.iter_mut().zip(groups.iter().skip(1)) {
        if let Some(digits) = group {
            *number = digits.as_str().parse::<u32>().ok()?.into();
        }
    }
    let [years, months, weeks, days, hours, minutes, seconds, fraction] = numbers;

    // The fraction is padded to three digits: ".5" is 500 ms.
    let fraction_digits = groups.get(FRACTION_GROUP).map_or(0, |digits| digits.as_str().chars().count() as u32);
    let fraction_millis = fraction * 10u64.pow(3 - fraction_digits);
    let millis = ((hours * 60 + minutes) * 60 + seconds) * 1_000 + fraction_millis;

    let mut bytes = Vec::new();
    for part in [years * 12 + months, weeks * 7 + days, millis] {
        bytes.extend(u32::try_from(part).ok()?.to_le_bytes());
    }
    Some(bytes)
}

pub(super) fn print_duration(bytes: &[u8]) -> Option<String> {
    let (chunks, _) = bytes.as_chunks::<4>();
    let &[months, days, millis] = chunks else { return None };
    let [months, days, millis] = [months, days, millis].map(u32::from_le_bytes);
    Some(format!("P{months}M{days}DT{}.{:03}S", millis / 1_000, millis % 1_000))
}
