//! Formats a log entry as one line. Parts of an entry come from clients, so unprintable characters are escaped.

use std::fmt::Write;

use lockgate_extensions::{LogEntry, LogLevel};
use serde::Serialize;

use crate::output::{escape, format_time, or_dash, printable};

pub(super) fn text(entry: &LogEntry) -> String {
    let level = match entry.level {
        LogLevel::Error => "ERROR",
        LogLevel::Warn => "WARN",
        LogLevel::Info => "INFO",
        LogLevel::Debug => "DEBUG",
        LogLevel::Trace => "TRACE",
    };
    let broker = or_dash(entry.broker);
    let mut line = format!("{} {level:<5} {}/{broker} {}", format_time(entry.time_ms), entry.host, entry.message);

    for (name, value) in &entry.fields {
        let value = value.to_string();
        // Without quotes, a value could look like further fields.
        let is_word =
            !value.is_empty() && !value.contains(|c: char| c.is_whitespace() || matches!(c, '"' | '=' | '\\'));
        let written = if is_word { write!(line, " {name}={value}") } else { write!(line, " {name}={value:?}") };
        written.expect("writing to a string cannot fail");
    }
    printable(&line)
}

pub(super) fn json(entry: &LogEntry) -> String {
    #[derive(Serialize)]
    struct JsonEntry<'a> {
        time: String,
        #[serde(flatten)]
        entry: &'a LogEntry,
    }

    let json_entry = JsonEntry { time: format_time(entry.time_ms), entry };
    let line = serde_json::to_string(&json_entry).expect("strings and numbers serialize to JSON");
    // Of the unprintable characters, serde_json has escaped only those below U+0020.
    escape(&line, |character| format!("\\u{:04x}", u32::from(character)))
}

#[cfg(test)]
mod tests {

    use lockgate_extensions::LogValue;

    use super::*;

    fn entry(message: &str, value: &str) -> LogEntry {
        let fields = [("id".to_owned(), LogValue::Integer(3)), ("reason".to_owned(), LogValue::Text(value.to_owned()))];
        LogEntry {
            time_ms: 1_800_000_000_042,
            host: "kafka-1".to_owned(),
            broker: Some(2),
            level: LogLevel::Warn,
            target: "lockgate::audit".to_owned(),
            message: message.to_owned(),
            fields: fields.into(),
        }
    }

    #[test]
    fn entry_is_printed_as_text_and_as_json() {
        let start = "2027-01-15T08:00:00.042Z WARN  kafka-1";
        assert_eq!(text(&entry("denied", "Größe")), format!("{start}/2 denied id=3 reason=Größe"));
        let not_joined = LogEntry { broker: None, ..entry("denied", "a id=\"4\"") };
        assert_eq!(text(&not_joined), format!(r#"{start}/- denied id=3 reason="a id=\"4\"""#));
        assert_eq!(
            json(&entry("denied", "a")),
            r#"{"time":"2027-01-15T08:00:00.042Z","time_ms":1800000000042,"host":"kafka-1","broker":2,"level":"warn","#
                .to_owned()
                + r#""target":"lockgate::audit","message":"denied","fields":{"id":3,"reason":"a"}}"#
        );
    }

    #[test]
    fn terminal_escapes_and_line_breaks_are_escaped() {
        for hostile in ["\u{1b}]0;title\u{7}", "\u{9b}2J", "a\r\nforged", "\u{7f}\u{8}", "\u{202e}txet", "\u{2028}"] {
            let entry = LogEntry { host: hostile.to_owned(), ..entry(hostile, hostile) };
            for line in [text(&entry), json(&entry)] {
                assert!(line.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{line:?}");
            }
            assert_eq!(serde_json::from_str::<LogEntry>(&json(&entry)).expect("JSON"), entry);
        }
    }
}
