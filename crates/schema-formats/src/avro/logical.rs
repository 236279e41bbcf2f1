//! Logical types, and the texts that people write for dates, times, UUIDs and durations.

use std::sync::LazyLock;

use regex::Regex;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::types::Kind;
use crate::exact_json::Json;

const DAY_NANOS: i128 = 86_400_000_000_000;
/// Nanoseconds have this many digits after the seconds.
const NANO_DIGITS: usize = 9;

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

/// A date or a time. The number says how many digits follow the seconds: 3 for milliseconds, 6 for microseconds, 9 for nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Temporal {
    Date,
    Time(u8),
    Timestamp(u8),
    LocalTimestamp(u8),
}

impl Logical {
    /// A logical type that is unknown or invalid is ignored, as the specification demands.
    pub(super) fn of(schema: &Json<'_>, kind: &Kind) -> Option<Self> {
        Some(match (schema.text("logicalType")?, kind) {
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
            ("time-millis", Kind::Int) => Self::Temporal(Temporal::Time(3)),
            ("time-micros", Kind::Long) => Self::Temporal(Temporal::Time(6)),
            (name, Kind::Long) => {
                let (name, unit) = name.rsplit_once('-')?;
                let digits = match unit {
                    "millis" => 3,
                    "micros" => 6,
                    "nanos" => 9,
                    _ => return None,
                };
                match name {
                    "timestamp" => Self::Temporal(Temporal::Timestamp(digits)),
                    "local-timestamp" => Self::Temporal(Temporal::LocalTimestamp(digits)),
                    _ => return None,
                }
            }
            _ => return None,
        })
    }
}

impl Temporal {
    /// The unit in which this type counts, in nanoseconds.
    fn unit_nanos(self) -> i128 {
        match self {
            Self::Date => DAY_NANOS,
            Self::Time(digits) | Self::Timestamp(digits) | Self::LocalTimestamp(digits) => {
                10i128.pow(NANO_DIGITS as u32 - u32::from(digits))
            }
        }
    }

    /// Returns `None` for an invalid text, and for a time that is more precise than the type.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        let timestamp = match self {
            Self::Date => format!("{text}T00:00:00Z"),
            Self::Time(_) => format!("1970-01-01T{text}Z"),
            Self::Timestamp(_) => text.replacen(' ', "T", 1),
            Self::LocalTimestamp(_) => text.replacen(' ', "T", 1) + "Z",
        };

        // The parser silently drops what is finer than nanoseconds, so those digits are checked here.
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        let is_finer_than_nanos =
            fraction.bytes().take_while(u8::is_ascii_digit).skip(NANO_DIGITS).any(|digit| digit != b'0');
        let nanos = OffsetDateTime::parse(&timestamp, &Rfc3339).ok()?.unix_timestamp_nanos();
        if is_finer_than_nanos || nanos % self.unit_nanos() != 0 {
            return None;
        }
        (nanos / self.unit_nanos()).try_into().ok()
    }

    /// `None` outside the years 0 to 9999, and for a time outside a day.
    pub(super) fn print(self, value: i64) -> Option<String> {
        let nanos = i128::from(value) * self.unit_nanos();
        let at = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok().filter(|at| (0..=9999).contains(&at.year()))?;
        let date = format!("{:04}-{:02}-{:02}", at.year(), u8::from(at.month()), at.day());
        let time = |digits: u8| {
            let fraction = &format!("{:09}", at.nanosecond())[..usize::from(digits)];
            format!("{:02}:{:02}:{:02}.{fraction}", at.hour(), at.minute(), at.second())
        };

        match self {
            Self::Date => Some(date),
            Self::Time(digits) => (0..DAY_NANOS).contains(&nanos).then(|| time(digits)),
            Self::Timestamp(digits) => Some(format!("{date}T{}Z", time(digits))),
            Self::LocalTimestamp(digits) => Some(format!("{date}T{}", time(digits))),
        }
    }

    /// The name of the type with an example, for messages.
    pub(super) fn example(self) -> String {
        let (name, text, digits, zone) = match self {
            Self::Date => return "date, such as \"2024-01-31\"".to_owned(),
            Self::Time(digits) => ("time", "12:30:00", digits, ""),
            Self::Timestamp(digits) => ("timestamp with a time zone", "2024-01-31T12:30:00", digits, "Z"),
            Self::LocalTimestamp(digits) => ("timestamp without a time zone", "2024-01-31T12:30:00", digits, ""),
        };
        format!("{name}, such as \"{text}.{}{zone}\"", "0".repeat(digits.into()))
    }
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
