//! Turns the events of `tracing` into log entries. An entry also gets the fields of the spans around its event.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::Arc;

use lockgate_extensions::{LogEntry, LogLevel, LogValue};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

use crate::logs::LogBuffer;
use crate::logs::limits::{LOG_ENTRY_BYTES, LOG_VALUE_BYTES};

/// Adds the events that pass the subscriber's filter to a buffer.
pub struct LogLayer(pub Arc<LogBuffer>);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LogLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut fields = EntryFields::default();
        attributes.record(&mut fields);
        span.extensions_mut().insert(fields);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        if let Some(fields) = span.extensions_mut().get_mut::<EntryFields>() {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = EntryFields::default();
        event.record(&mut fields);
        for span in context.event_scope(event).into_iter().flatten() {
            if let Some(span_fields) = span.extensions().get::<EntryFields>() {
                fields.inherit(span_fields);
            }
        }

        let level = match *event.metadata().level() {
            Level::ERROR => LogLevel::Error,
            Level::WARN => LogLevel::Warn,
            Level::INFO => LogLevel::Info,
            Level::DEBUG => LogLevel::Debug,
            Level::TRACE => LogLevel::Trace,
        };
        self.0.add(fields.into_entry(level, event.metadata().target()));
    }
}

/// The fields of an event or a span, truncated to the size limits of an entry.
#[derive(Default)]
pub(crate) struct EntryFields {
    /// Names and values. Each connection has a span, and a short list takes less memory than a map.
    values: Vec<(&'static str, LogValue)>,
    /// The total length of the text values that were set so far.
    text_bytes: usize,
}

impl EntryFields {
    /// Sets a text field, truncated to the limit of one value and to the room that is left in the entry.
    pub(crate) fn set_text(&mut self, name: &'static str, text: impl fmt::Display) {
        let max_bytes = LOG_VALUE_BYTES.min(LOG_ENTRY_BYTES.saturating_sub(self.text_bytes));
        let mut writer = CutText { text: String::new(), max_bytes, is_cut: false };
        // If formatting fails, the field gets the text that was written up to the failure.
        let _ = write!(writer, "{text}");

        self.text_bytes += writer.text.len();
        self.set(name, LogValue::Text(writer.text));
    }

    /// Sets a field, and replaces an earlier value of it.
    fn set(&mut self, name: &'static str, value: LogValue) {
        self.values.retain(|(existing_name, _)| *existing_name != name);
        self.values.push((name, value));
    }

    /// Adds the fields of a span that are not set yet.
    fn inherit(&mut self, span: &Self) {
        for (name, value) in &span.values {
            if self.values.iter().any(|(existing_name, _)| existing_name == name) {
                continue;
            }
            match value {
                LogValue::Text(text) => self.set_text(name, text),
                other => self.set(name, other.clone()),
            }
        }
    }

    pub(crate) fn into_entry(self, level: LogLevel, target: &str) -> LogEntry {
        let mut fields: BTreeMap<_, _> =
            self.values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let message = fields.remove("message").map(|message| message.to_string()).unwrap_or_default();
        LogEntry { level, target: target.to_owned(), message, fields, ..LogEntry::default() }
    }
}

impl Visit for EntryFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set_text(field.name(), format_args!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set_text(field.name(), value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field.name(), LogValue::Integer(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match i64::try_from(value) {
            Ok(value) => self.record_i64(field, value),
            Err(_) => self.set_text(field.name(), value),
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field.name(), LogValue::Boolean(value));
    }
}

/// A writer that truncates its text, and then ends it with an ellipsis.
struct CutText {
    text: String,
    /// The maximum length of `text`, without the ellipsis (bytes).
    max_bytes: usize,
    is_cut: bool,
}

impl Write for CutText {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        if self.is_cut {
            return Ok(());
        }

        let fitting_bytes = part.floor_char_boundary(self.max_bytes - self.text.len());
        self.text.push_str(&part[..fitting_bytes]);
        if fitting_bytes < part.len() {
            self.is_cut = true;
            self.text.push('…');
        }
        Ok(())
    }
}
