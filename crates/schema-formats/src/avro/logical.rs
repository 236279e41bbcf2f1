//! Logical types, and the texts that people write for dates, times, UUIDs and durations.

use std::sync::LazyLock;

use regex::Regex;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::types::Kind;
use crate::exact_json::Json;

const DAY_NANOS: i128 = 86_400_000_000_000;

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

/// A date or a time. The number is that of the digits after the seconds.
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
                let precision = schema.get("precision")?.integer().filter(|precision| *precision > 0)?;
                let scale = schema.get("scale").map_or(Some(0), Json::integer).filter(|scale| *scale <= precision)?;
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
                let digits = [("millis", 3), ("micros", 6), ("nanos", 9)].into_iter().find(|known| known.0 == unit)?.1;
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
    fn unit_nanos(self) -> i128 {
        match self {
            Self::Date => DAY_NANOS,
            Self::Time(digits) | Self::Timestamp(digits) | Self::LocalTimestamp(digits) => {
                10i128.pow(9 - u32::from(digits))
            }
        }
    }

    /// `None` also for a time that is more precise than the type.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        let full = match self {
            Self::Date => format!("{text}T00:00:00Z"),
            Self::Time(_) => format!("1970-01-01T{text}Z"),
            Self::Timestamp(_) => text.replacen(' ', "T", 1),
            Self::LocalTimestamp(_) => text.replacen(' ', "T", 1) + "Z",
        };
        // The parser drops digits after the ninth.
        let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
        let is_cut = fraction.bytes().take_while(u8::is_ascii_digit).skip(9).any(|digit| digit != b'0');
        let nanos = OffsetDateTime::parse(&full, &Rfc3339).ok()?.unix_timestamp_nanos();
        (!is_cut && nanos % self.unit_nanos() == 0).then(|| (nanos / self.unit_nanos()).try_into().ok())?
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
    let has_groups = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.starts_with('+');
    let number = u128::from_str_radix(&text.replace('-', ""), 16).ok().filter(|_| has_groups)?;
    Some(number.to_be_bytes().into())
}

pub(super) fn print_uuid(bytes: &[u8]) -> Option<String> {
    let hex = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
    Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
}

/// ISO 8601, stored as months, days and milliseconds.
pub(super) fn parse_duration(text: &str) -> Option<Vec<u8>> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern =
            r"^P(?:(\d+)Y)?(?:(\d+)M)?(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,3}))?S)?)?$";
        Regex::new(pattern).expect("the pattern is valid")
    });
    let found = PATTERN.captures(text).filter(|_| !text.ends_with(['P', 'T']))?;
    let part = |index| found.get(index).map_or(Some(0), |digits| digits.as_str().parse::<u32>().ok().map(u64::from));
    let millis = part(8)? * 10u64.pow(3 - found.get(8).map_or(0, |digits| digits.as_str().chars().count() as u32));
    let parts = [
        part(1)? * 12 + part(2)?,
        part(3)? * 7 + part(4)?,
        ((part(5)? * 60 + part(6)?) * 60 + part(7)?) * 1_000 + millis,
    ];
    let parts = parts.into_iter().map(|part| u32::try_from(part).ok().map(u32::to_le_bytes));
    Some(parts.collect::<Option<Vec<_>>>()?.concat())
}

pub(super) fn print_duration(bytes: &[u8]) -> Option<String> {
    let [months, days, millis] = <[[u8; 4]; 3]>::try_from(bytes.as_chunks().0).ok()?.map(u32::from_le_bytes);
    Some(format!("P{months}M{days}DT{}.{:03}S", millis / 1_000, millis % 1_000))
}
