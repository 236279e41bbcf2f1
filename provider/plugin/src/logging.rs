//! Log lines in the form that Terraform reads from a plugin's stderr: `[LEVEL] message key=value`.

use std::fmt::{self, Write as _};

use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Logs to Terraform, at the level of `TF_LOG_PROVIDER` or `TF_LOG`.
pub(super) fn init_logging() {
    let level = std::env::var("TF_LOG_PROVIDER").or_else(|_| std::env::var("TF_LOG")).unwrap_or_default();
    let filter = EnvFilter::new(filter_directives(&level));
    let subscriber =
        tracing_subscriber::fmt().with_env_filter(filter).event_format(TerraformLogFormat).with_writer(std::io::stderr);
    // Fails in tests, where several plugins share a process and the first subscriber stays.
    let _ = subscriber.try_init();
}

/// Translates Terraform's log level into a filter. The gRPC and TLS libraries log only warnings and errors, because their
/// details do not help to debug a provider.
fn filter_directives(terraform_level: &str) -> String {
    let level = match terraform_level.to_ascii_lowercase().as_str() {
        "trace" | "json" => "trace",
        "debug" => "debug",
        "warn" => "warn",
        "error" => "error",
        "off" => "off",
        _ => "info",
    };
    format!("{level},h2=warn,hyper=warn,hyper_util=warn,tonic=warn,tower=warn,rustls=warn")
}

struct TerraformLogFormat;

impl<S, N> FormatEvent<S, N> for TerraformLogFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut event_fields = EventFields::default();
        event.record(&mut event_fields);
        let metadata = event.metadata();
        let text = format!("{}: {}{}", metadata.target(), event_fields.message, event_fields.fields);
        // Terraform treats each line as a separate message, so line breaks are replaced.
        writeln!(writer, "[{}] {}", metadata.level(), text.replace('\n', " "))
    }
}

#[derive(Default)]
struct EventFields {
    message: String,
    fields: String,
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = if field.name() == "message" {
            write!(self.message, "{value:?}")
        } else {
            write!(self.fields, " {}={value:?}", field.name())
        };
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no test panics while it writes").extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn an_event_is_logged_as_one_line_with_its_level_first() {
        let sink = Sink::default();
        let writer = sink.clone();
        let subscriber =
            tracing_subscriber::fmt().event_format(TerraformLogFormat).with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!(target: "lockgate", broker = 3, "two\nlines");
        });
        let bytes = sink.0.lock().expect("no writer panicked").clone();
        assert_eq!(String::from_utf8(bytes).expect("text"), "[WARN] lockgate: two lines broker=3\n");
    }

    #[test]
    fn terraforms_levels_become_filter_directives() {
        assert!(filter_directives("TRACE").starts_with("trace,"));
        assert!(filter_directives("JSON").starts_with("trace,"));
        assert!(filter_directives("").starts_with("info,"));
        assert!(filter_directives("WARN").starts_with("warn,"));
    }
}
