//! Names and content of the objects under `logs/`.
//!
//! An object has entries of one process, one stream and one hour, as JSON lines after a line with their source. Its name
//! has the times of its oldest and newest entry, so that queries and retention choose objects by a listing alone.

use lockgate_extensions::{LogEntry, LogStream};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

pub(crate) const HOUR_MS: i64 = 3_600_000;
/// The last millisecond of the year 9999. Only with four-digit years do the names of folders sort by time.
const LAST_MS: i64 = 253_402_300_799_999;

pub(crate) fn stream_folder(stream: LogStream) -> &'static str {
    match stream {
        LogStream::Broker => "logs/broker",
        LogStream::Audit => "logs/audit",
    }
}

/// The folder of an hour in UTC, such as `2026-01-31T14`.
pub(crate) fn hour_folder(time_ms: i64) -> String {
    let time =
        OffsetDateTime::from_unix_timestamp(time_ms.clamp(0, LAST_MS) / 1_000).expect("the year has four digits");
    format!("{:04}-{:02}-{:02}T{:02}", time.year(), u8::from(time.month()), time.day(), time.hour())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    pub(crate) first_ms: i64,
    pub(crate) last_ms: i64,
    /// A random number that identifies the process. A broker id would not do: ids are reused, and a starting broker
    /// has none yet.
    pub(crate) process: u64,
    /// The sequence number of the object among those of its process.
    pub(crate) number: u64,
}

impl ObjectName {
    /// Parses the name of an object. Returns `None` for a file that no broker has written.
    pub fn parse(file: &str) -> Option<Self> {
        let mut parts = file.strip_suffix(".jsonl")?.split('-');
        let name = Self {
            first_ms: parts.next()?.parse().ok()?,
            last_ms: parts.next()?.parse().ok()?,
            process: u64::from_str_radix(parts.next()?, 16).ok()?,
            number: parts.next()?.parse().ok()?,
        };
        // Other spellings of the numbers and additional parts are refused.
        (name.file() == file).then_some(name)
    }

    pub fn file(&self) -> String {
        format!("{:013}-{:013}-{:016x}-{}.jsonl", self.first_ms, self.last_ms, self.process, self.number)
    }

    /// The name below the cluster's URL.
    pub(crate) fn path(&self, stream: LogStream) -> String {
        format!("{}/{}/{}", stream_folder(stream), hour_folder(self.first_ms), self.file())
    }
}

/// The first line of an object.
#[derive(Serialize, Deserialize)]
pub(crate) struct LogSource {
    pub(crate) host: String,
    pub(crate) broker: Option<i32>,
}

pub(crate) fn encode_line(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("strings and numbers serialize to JSON");
    line.push(b'\n');
    line
}

/// Decodes the lines of an object. Each item is an entry with its size in bytes (its line and the host name), or `None`
/// for a damaged line. The first line has the source, and yields an item only if it is damaged or missing.
pub fn decode(content: &[u8]) -> impl Iterator<Item = Option<(LogEntry, usize)>> {
    let mut lines = content.split_inclusive(|&byte| byte == b'\n');
    let source = lines.next().and_then(|line| serde_json::from_slice::<LogSource>(line).ok());
    let source_damage = source.is_none().then_some(None);

    let source = source.unwrap_or(LogSource { host: String::new(), broker: None });
    let entries = lines.map(move |line| decode_entry(line, &source));
    source_damage.into_iter().chain(entries)
}

/// Decodes one line, and fills in the entry's source. Also returns the entry's size in bytes.
fn decode_entry(line: &[u8], source: &LogSource) -> Option<(LogEntry, usize)> {
    let stored_entry = serde_json::from_slice(line).ok()?;
    let entry = LogEntry { host: source.host.clone(), broker: source.broker, ..stored_entry };
    Some((entry, line.len() + source.host.len()))
}
