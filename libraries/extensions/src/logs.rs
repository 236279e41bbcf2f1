//! The logs that brokers keep in the bucket: a query, and a page of its result.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogStream {
    /// Everything but audit entries.
    #[default]
    Broker,
    Audit,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    #[default]
    Trace,
    Debug,
    Info,
    Warn,
    Error,
}

/// The place of an entry in the order of all brokers' entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    pub time_ms: i64,
    /// A random number that identifies the broker process that wrote the entry.
    pub process: u64,
    /// The number of the log object in the bucket, among the objects of that process.
    pub object: u64,
    /// The entry's line in that object.
    pub line: u64,
}

impl LogPosition {
    /// The position before all entries with this time.
    pub fn at(time_ms: i64) -> Self {
        Self { time_ms, ..Self::default() }
    }
}

/// Asks for the entries that match all of its filters. A broker refuses a filter that it does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogQuery {
    pub stream: LogStream,
    /// The first position that may be returned.
    pub from: LogPosition,
    /// Selects entries before this time.
    pub until_ms: Option<i64>,
    pub broker: Option<i32>,
    pub host: Option<String>,
    /// Selects entries of this level and of more severe levels.
    pub level: LogLevel,
    /// Selects entries whose field `principal` has this value. The prefix `User:` is optional.
    pub principal: Option<String>,
    /// Omits denied operations and failed authentications.
    pub only_changes: bool,
    /// Selects entries with this text in the target, the message or a field (as `name=value`), ignoring case.
    pub text: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// The entries, oldest first. The list may be empty although a page follows.
    pub entries: Vec<LogEntry>,
    /// [`LogQuery::from`] for the next page; `None` on the last one.
    pub next: Option<LogPosition>,
    /// The URL of an object that could not be read completely.
    pub damaged: Option<String>,
    /// Whether the responding broker has `log.bucket` set.
    pub is_enabled: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    pub time_ms: i64,
    /// The name of the broker's machine. In a stored log object, only the first entry has `host` and `broker`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// `None` before the broker has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker: Option<i32>,
    pub level: LogLevel,
    pub target: String,
    pub message: String,
    pub fields: BTreeMap<String, LogValue>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum LogValue {
    Text(String),
    Integer(i64),
    Boolean(bool),
}

impl fmt::Display for LogValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => text.fmt(f),
            Self::Integer(number) => number.fmt(f),
            Self::Boolean(value) => value.fmt(f),
        }
    }
}
