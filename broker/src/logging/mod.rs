//! The broker's log: text or JSON on standard error, with the configured filter, and a copy for the bucket.

mod libraries;
mod limits;
mod output;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::{panic, thread};

use lockgate_config::{LogFormat, LogSettings};
use lockgate_monitoring::logs::{AUDIT_TARGET, LogBuffer, LogLayer};
use lockgate_monitoring::metrics::Counter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{EnvFilter, reload};

use self::output::LogOutput;

/// Why logging cannot be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    #[error("`log.level` {level:?} is not a level or filter: {reason}")]
    Filter { level: String, reason: String },
    #[error("a log is already set up in this process")]
    AlreadyStarted,
    #[error("the log level can no longer be changed")]
    Closed,
    #[error("cannot start the thread that writes the log: {0}")]
    Thread(#[from] std::io::Error),
}

/// Changes the log level of the running process.
pub struct LogLevelHandle {
    reload: ReloadFilter,
    /// Whether audit entries are logged at any level. That is so if the log is copied to the bucket.
    keeps_audit: bool,
}

type ReloadFilter = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

impl LogLevelHandle {
    /// Uses another `log.level` from now on.
    pub fn set(&self, level: &str) -> Result<(), LoggingError> {
        let new_filter = filter(level, self.keeps_audit)?;
        (self.reload)(new_filter).map_err(|_| LoggingError::Closed)
    }
}

/// A handle of the thread that writes the log to standard error. Dropping it waits briefly for the last lines.
pub struct LogOutputGuard(Arc<LogOutput>);

impl LogOutputGuard {
    /// Uses `metric` to count the lines that cannot be written to standard error, including those dropped so far.
    pub fn count_dropped_in(&self, metric: Counter) {
        self.0.count_dropped_in(metric);
    }

    /// Sends panic messages through the log's thread too. The default hook writes to standard error directly, so a
    /// stalled reader would block the panicking task forever.
    pub fn print_panics(&self) {
        let output = self.0.clone();
        panic::set_hook(Box::new(move |panic| {
            let mut text = format!("thread '{}' {panic}\n", thread::current().name().unwrap_or_default());
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                text += &backtrace.to_string();
            }
            _ = (&*output).write_all(text.as_bytes());
        }));
    }
}

impl Drop for LogOutputGuard {
    fn drop(&mut self) {
        self.0.wait_until_written(limits::EXIT_WAIT);
    }
}

/// Sets up logging for the process. Can be called only once. `buffer` gets a copy of each entry.
pub fn start(
    settings: &LogSettings,
    buffer: Option<Arc<LogBuffer>>,
) -> Result<(LogLevelHandle, LogOutputGuard), LoggingError> {
    let output = LogOutput::start(std::io::stderr())?;
    let colours = if std::io::stderr().is_terminal() { Colours::On } else { Colours::Off };
    let (subscriber, level) = subscriber(settings, buffer, output.clone(), colours)?;
    tracing::subscriber::set_global_default(subscriber).map_err(|_| LoggingError::AlreadyStarted)?;
    libraries::forward().map_err(|_| LoggingError::AlreadyStarted)?;
    Ok((level, LogOutputGuard(output)))
}

/// Returns a warning for a `log.level` that is a valid filter but hides the whole log: an empty one, or a word such as `warning`.
pub fn level_warning(level: &str) -> Option<String> {
    if level.split(',').all(str::is_empty) {
        return Some("log.level is empty, so even errors are hidden; use error, warn, info, debug or trace".to_owned());
    }

    let is_one_word = level.chars().all(|character| character.is_ascii_alphabetic());
    let is_known = level.parse::<LevelFilter>().is_ok() || level == "lockgate";
    if !is_one_word || is_known {
        return None;
    }

    Some(format!(
        "log.level {level:?} is not a level, so it is taken as a module's name, and all other messages are hidden; \
         use error, warn, info, debug or trace"
    ))
}

const GROUP_TARGET_IN_MANUAL: &str = "lockgate::group";
const GROUP_MODULE: &str = "lockgate_coordinator::group";

/// Builds the filter for a level. With `keeps_audit`, audit entries pass at any level, unless the filter names their target.
fn filter(level: &str, keeps_audit: bool) -> Result<EnvFilter, LoggingError> {
    let mut directives = vec![level.replace(GROUP_TARGET_IN_MANUAL, GROUP_MODULE)];
    if keeps_audit && !level.contains(AUDIT_TARGET) {
        directives.push(format!("{AUDIT_TARGET}=info"));
    }

    let has_debug_messages = ["debug", "trace"].iter().any(|name| level.to_lowercase().contains(name));
    if has_debug_messages {
        // Spans cost time and change the form of log lines, so they come only with debug messages.
        directives.insert(0, "lockgate::span=debug".to_owned());
    } else if !level.contains("object_store") {
        // `object_store` logs each retry of each request. Our message "bucket requests failed" sums them up, so they
        // are hidden unless the filter asks for them.
        directives.push("object_store::client::retry=off".to_owned());
    }

    EnvFilter::builder()
        .parse(directives.join(","))
        .map_err(|error| LoggingError::Filter { level: level.to_owned(), reason: error.to_string() })
}

#[derive(PartialEq)]
enum Colours {
    On,
    Off,
}

type Subscriber = Box<dyn tracing::Subscriber + Send + Sync>;

fn subscriber<W>(
    settings: &LogSettings,
    buffer: Option<Arc<LogBuffer>>,
    writer: W,
    colours: Colours,
) -> Result<(Subscriber, LogLevelHandle), LoggingError>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let keeps_audit = buffer.is_some();
    let builder = tracing_subscriber::fmt().with_env_filter(filter(&settings.level, keeps_audit)?);
    let builder = builder.with_writer(writer).with_ansi(colours == Colours::On);

    // The arms look alike, but the builder and its reload handle have a different type for each format.
    match settings.format {
        LogFormat::Text => {
            let builder = builder.with_filter_reloading();
            let handle = builder.reload_handle();
            let level_handle = LogLevelHandle { reload: Box::new(move |filter| handle.reload(filter)), keeps_audit };
            Ok((with_buffer(builder.finish(), buffer), level_handle))
        }
        LogFormat::Json => {
            let builder = builder.json().flatten_event(true).with_current_span(false).with_filter_reloading();
            let handle = builder.reload_handle();
            let level_handle = LogLevelHandle { reload: Box::new(move |filter| handle.reload(filter)), keeps_audit };
            Ok((with_buffer(builder.finish(), buffer), level_handle))
        }
    }
}

fn with_buffer<S>(subscriber: S, buffer: Option<Arc<LogBuffer>>) -> Subscriber
where
    S: tracing::Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    match buffer {
        Some(buffer) => Box::new(subscriber.with(LogLayer(buffer))),
        None => Box::new(subscriber),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn only_an_unknown_word_counts_as_a_mistyped_level() {
        for level in ["warning", "verbose", "Err"] {
            assert!(level_warning(level).is_some_and(|warning| warning.contains(level)), "{level}");
        }
        for level in ["warn", "INFO", "off", "lockgate", "lockgate_server", "info,slatedb=debug"] {
            assert_eq!(level_warning(level), None);
        }
    }

    #[test]
    fn empty_level_hides_the_log_and_gets_a_warning() {
        for level in ["", ","] {
            assert_eq!(written(LogFormat::Text, level), "");
            assert!(level_warning(level).is_some_and(|warning| warning.contains("is empty")), "{level:?}");
        }
    }

    #[derive(Clone, Default)]
    struct WrittenLog(Arc<Mutex<Vec<u8>>>);

    impl io::Write for WrittenLog {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// The log of one warning and one debug message.
    fn written(format: LogFormat, level: &str) -> String {
        written_after_level_change(format, level, level)
    }

    fn written_after_level_change(format: LogFormat, first: &str, level: &str) -> String {
        let written = WrittenLog::default();
        let writer = written.clone();
        let settings = LogSettings { format, level: first.to_owned(), ..LogSettings::default() };
        let (subscriber, level_handle) =
            subscriber(&settings, None, move || writer.clone(), Colours::Off).expect("a valid filter");
        level_handle.set(level).expect("another one");
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(topic = "orders", "kept");
            tracing::debug!("left out");
        });
        let bytes = written.0.lock().clone();
        String::from_utf8(bytes).expect("logs are text")
    }

    #[test]
    fn text_and_json_contain_messages_of_current_level() {
        let text = written(LogFormat::Text, "info");
        assert!(text.contains("WARN") && text.contains("kept topic=\"orders\""), "{text}");
        assert!(!text.contains("left out"));
        let json: serde_json::Value = serde_json::from_str(&written(LogFormat::Json, "info")).expect("one JSON object");
        assert_eq!(
            (&json["message"], &json["topic"], &json["level"]),
            (&"kept".into(), &"orders".into(), &"WARN".into())
        );
        assert!(written(LogFormat::Text, "info,lockgate=debug").contains("left out"));
        assert_eq!(written(LogFormat::Text, "error"), "");
        assert_eq!(written_after_level_change(LogFormat::Text, "info", "error"), "");
        assert!(written_after_level_change(LogFormat::Json, "error", "debug").contains("left out"));
    }

    #[test]
    fn buffer_gets_what_passes_the_filter_and_audit_entries_at_any_level() {
        let buffer = LogBuffer::new(1 << 20, Arc::new(lockgate_common::clock::ManualClock::at(0)));
        let (subscriber, level) =
            subscriber(&LogSettings::default(), Some(buffer.clone()), io::sink, Colours::Off).expect("a valid filter");
        let is_kept = |log: fn()| {
            let before = buffer.observe().pending_bytes;
            log();
            buffer.observe().pending_bytes > before
        };
        let info = || tracing::info!("ready");
        let audit = || tracing::info!(target: "lockgate::audit", "changed");
        tracing::subscriber::with_default(subscriber, || {
            level.set("info").expect("a valid filter");
            assert!(is_kept(info) && is_kept(audit));

            level.set("error").expect("a valid filter");
            assert!(!is_kept(info) && is_kept(audit));

            level.set("info,lockgate::audit=off").expect("a valid filter");
            assert!(is_kept(info) && !is_kept(audit));
        });
    }

    #[test]
    fn messages_of_libraries_are_logged_once_for_each_place() {
        let written = WrittenLog::default();
        let writer = written.clone();
        let settings = LogSettings { format: LogFormat::Text, level: "info".to_owned(), ..LogSettings::default() };
        let (subscriber, _level) =
            subscriber(&settings, None, move || writer.clone(), Colours::Off).expect("a valid filter");
        libraries::forward().expect("the first logger");
        tracing::subscriber::with_default(subscriber, || {
            for (id, cause) in [(0, "error=Fenced")].into_iter().chain((0..319).map(|id| (id, "denied"))) {
                log::error!(target: "slatedb::garbage_collector", "error deleting SST {id}:\n{cause}");
            }
            log::warn!(target: "slatedb_txn_obj", "{}", "long ".repeat(10_000));
            log::info!(target: "slatedb::db", "progress");
            log::warn!(target: "rustls::server", "caused by a client");
        });
        let text = String::from_utf8(written.0.lock().clone()).expect("logs are text");
        let [error, warning] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
        assert!(error.contains("ERROR slatedb: error deleting SST 0: denied"), "{error}");
        assert!(warning.contains("WARN slatedb: long") && warning.len() < 2_200, "{warning}");
    }

    #[test]
    fn filter_of_the_manual_selects_messages_about_groups() {
        let written = WrittenLog::default();
        let writer = written.clone();
        let settings = LogSettings {
            format: LogFormat::Text,
            level: "info,lockgate::group=debug".to_owned(),
            ..LogSettings::default()
        };
        let (subscriber, _level) =
            subscriber(&settings, None, move || writer.clone(), Colours::Off).expect("a valid filter");
        tracing::subscriber::with_default(subscriber, || {
            tracing::debug!(target: "lockgate_coordinator::group::coordinator", "kept");
            tracing::debug!(target: "lockgate_coordinator::txn", "left out");
        });
        let text = String::from_utf8(written.0.lock().clone()).expect("logs are text");
        assert!(text.contains("kept") && !text.contains("left out"), "{text}");
    }

    #[derive(Debug, PartialEq)]
    struct LineCounts {
        in_shard_3: usize,
        in_shard_4: usize,
        total: usize,
    }

    #[test]
    fn spans_come_with_debug_messages_and_select_them() {
        let lines = |level: &str| {
            let written = WrittenLog::default();
            let writer = written.clone();
            let settings = LogSettings { format: LogFormat::Text, level: level.to_owned(), ..LogSettings::default() };
            let (subscriber, _level) = subscriber(&settings, None, move || writer.clone(), Colours::Off).unwrap();
            tracing::subscriber::with_default(subscriber, || {
                for shard in [3, 4] {
                    let _span = lockgate_store_bucket::Shard::span(shard).entered();
                    tracing::info!("event");
                    tracing::debug!("detail");
                }
            });
            let text = String::from_utf8(written.0.lock().clone()).unwrap();
            LineCounts {
                in_shard_3: text.matches("shard{shard=3}").count(),
                in_shard_4: text.matches("shard{shard=4}").count(),
                total: text.lines().count(),
            }
        };
        assert_eq!(lines("info"), LineCounts { in_shard_3: 0, in_shard_4: 0, total: 2 });
        assert_eq!(lines("info,lockgate_auth=debug"), LineCounts { in_shard_3: 1, in_shard_4: 1, total: 2 });
        assert_eq!(lines("info,[shard{shard=3}]=debug"), LineCounts { in_shard_3: 2, in_shard_4: 1, total: 3 });
    }
}
