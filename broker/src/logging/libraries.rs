//! Forwards warnings and errors of libraries that use the `log` crate, above all SlateDB, to the broker's log.

use std::sync::LazyLock;
use std::time::Instant;

use lockgate_monitoring::metrics::LogLimiter;
use log::{Level, LevelFilter, Log, Metadata, Record, SetLoggerError};

use super::limits::{LIBRARY_LOG_INTERVAL, LIBRARY_LOG_PLACES, LIBRARY_MESSAGE_CHARACTERS};

/// Parts of SlateDB's messages that say that another broker has opened the shard. The broker reports that itself, so
/// these are logged only at the level `debug`. A failed WAL flush can also have other causes, but SlateDB then names
/// the cause in its next message, which keeps its level.
const TAKEOVER_TEXTS: [&str; 4] =
    ["error=Fenced", "Closed(Fenced)", "detected newer DB client", "failed to flush WAL [wal_id="];

/// The logger for the `log` crate. It limits the rate of messages from each place in a library's source code.
struct LibraryLog(LogLimiter<Place>);

#[derive(Clone, PartialEq, Eq, Hash)]
struct Place {
    file: Option<&'static str>,
    line: Option<u32>,
    /// Takeovers are limited apart from other messages, so that they do not suppress a real error from the same place.
    is_takeover: bool,
}

/// Starts to forward the libraries' messages. It can be called only once.
pub(super) fn forward() -> Result<(), SetLoggerError> {
    static LOG: LazyLock<LibraryLog> =
        LazyLock::new(|| LibraryLog(LogLimiter::new(LIBRARY_LOG_INTERVAL, LIBRARY_LOG_PLACES)));
    log::set_logger(&*LOG)?;
    log::set_max_level(LevelFilter::Warn);
    Ok(())
}

impl Log for LibraryLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record<'_>) {
        let text = record.args().to_string();
        let is_takeover = TAKEOVER_TEXTS.iter().any(|part| text.contains(part));
        let place = Place { file: record.file_static(), line: record.line(), is_takeover };
        let Some(suppressed) = self.0.admit(place, Instant::now()) else { return };

        let one_line = text.chars().map(|character| if character.is_control() { ' ' } else { character });
        let text: String = one_line.take(LIBRARY_MESSAGE_CHARACTERS).collect();

        let module = record.target();
        if !module.starts_with("slatedb") {
            // Other libraries warn of bad input from clients, such as handshakes and schemas. The client gets an error,
            // so the operator needs no warning.
            tracing::debug!(target: "libraries", module, suppressed, "{text}");
        } else if is_takeover {
            tracing::debug!(target: "slatedb", module, suppressed, "{text}");
        } else if record.level() == Level::Error {
            tracing::error!(target: "slatedb", module, suppressed, "{text}");
        } else {
            tracing::warn!(target: "slatedb", module, suppressed, "{text}");
        }
    }

    fn flush(&self) {}
}
