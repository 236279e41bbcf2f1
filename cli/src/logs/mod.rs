//! `lockgate logs` and `lockgate audit`.

mod line;

use std::io::{self, BufWriter, Write};

use clap::{Args, ValueEnum};
use lockgate_client::Error;
use lockgate_client::time_argument::TimeArgument;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_extensions::{LogLevel, LogPage, LogPosition, LogQuery, LogStream};

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::output::{Output, format_time, printable};

const NOT_ENABLED: &str = "the broker does not write its log to the bucket; set log.bucket = true on all brokers";

#[derive(Debug, Args)]
struct EntryFilters {
    /// End of the period, in the same forms as --since; by default now
    #[arg(long, value_name = "TIME")]
    until: Option<TimeArgument>,
    /// Only entries of the brokers that had this id
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    broker: Option<i32>,
    /// Only entries of the brokers on the machine with this name
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// Only entries with this text in the message, the target or a field (topic=orders), in any case
    #[arg(long, value_name = "TEXT")]
    grep: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LevelArgument {
    Error,
    Warn,
    Info,
    Debug,
}

#[derive(Debug, Args)]
pub struct LogsArgs {
    /// Start of the period: an age (90s, 15m, 1h, 7d), a day in UTC (2026-01-31), or a time (2026-01-31T14:00:00Z)
    #[arg(long, value_name = "TIME", default_value = "1h")]
    since: TimeArgument,
    #[command(flatten)]
    filters: EntryFilters,
    /// Only entries of this level and of more severe ones
    #[arg(long, value_enum)]
    level: Option<LevelArgument>,
}

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Start of the period: an age (90s, 15m, 1h, 7d), a day in UTC (2026-01-31), or a time (2026-01-31T14:00:00Z)
    #[arg(long, value_name = "TIME", default_value = "24h")]
    since: TimeArgument,
    #[command(flatten)]
    filters: EntryFilters,
    /// Only entries about this principal, such as User:alice or alice
    #[arg(long, value_name = "NAME")]
    principal: Option<String>,
    /// Only changes that succeeded, without logins and denied operations
    #[arg(long)]
    changes: bool,
}

pub(super) async fn run_logs(args: LogsArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let level = match args.level {
        Some(LevelArgument::Error) => LogLevel::Error,
        Some(LevelArgument::Warn) => LogLevel::Warn,
        Some(LevelArgument::Info) => LogLevel::Info,
        Some(LevelArgument::Debug) => LogLevel::Debug,
        None => LogLevel::Trace,
    };
    let query = args.filters.into_query(LogStream::Broker, args.since, SystemClock.now_ms())?;
    run(LogQuery { level, ..query }, connection, output).await
}

pub(super) async fn run_audit(args: AuditArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let query = args.filters.into_query(LogStream::Audit, args.since, SystemClock.now_ms())?;
    run(LogQuery { principal: args.principal, only_changes: args.changes, ..query }, connection, output).await
}

impl EntryFilters {
    fn into_query(self, stream: LogStream, since: TimeArgument, now_ms: i64) -> CliResult<LogQuery> {
        let from = LogPosition::at(since.time_ms(now_ms));
        let until_ms = self.until.map(|until| until.time_ms(now_ms));
        if until_ms.is_some_and(|until_ms| until_ms <= from.time_ms) {
            let since = format_time(from.time_ms);
            return Err(CliError::Usage(format!("--until must be later than --since, which is {since}")));
        }

        let Self { broker, host, grep, .. } = self;
        Ok(LogQuery { stream, from, until_ms, broker, host, text: grep, ..LogQuery::default() })
    }
}

async fn run(query: LogQuery, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    let read_page = async |query: &LogQuery| admin.read_logs(query).await;
    let notices = print_pages(query, read_page, output, &mut BufWriter::new(io::stdout())).await?;
    for notice in notices {
        eprintln!("lockgate: {notice}");
    }
    Ok(())
}

/// Returns notices for standard error.
async fn print_pages(
    mut query: LogQuery,
    read_page: impl AsyncFn(&LogQuery) -> Result<LogPage, Error>,
    output: Output,
    out: &mut impl Write,
) -> CliResult<Vec<String>> {
    let format = if output.is_json() { line::json } else { line::text };
    let mut has_entries = false;
    let mut first_damaged_url = None;
    // The last page tells whether the broker currently writes its log to the bucket.
    let is_bucket_log_enabled = loop {
        let page = read_page(&query).await.map_err(explain)?;
        for entry in &page.entries {
            writeln!(out, "{}", format(entry))?;
        }
        out.flush()?;

        has_entries |= !page.entries.is_empty();
        first_damaged_url = first_damaged_url.or(page.damaged);
        match page.next {
            Some(next) => query.from = next,
            None => break page.is_enabled,
        }
    };

    // Entries from a time when the log was enabled are still useful, so with them this is only a warning.
    if !is_bucket_log_enabled && !has_entries {
        return Err(CliError::Text(NOT_ENABLED.to_owned()));
    }

    let mut notices = Vec::new();
    if !is_bucket_log_enabled {
        notices.push(format!("warning: {NOT_ENABLED}"));
    }
    if !has_entries {
        notices.push("no entries match; brokers upload theirs every 10 s".to_owned());
    }
    if let Some(url) = first_damaged_url {
        notices.push(format!("warning: entries are missing: {} is damaged", printable(&url)));
    }
    Ok(notices)
}

fn explain(error: Error) -> CliError {
    match error {
        Error::Unsupported { server, .. } => {
            CliError::Text(format!("{server} does not serve logs: it is not a broker of Lockgate."))
        }
        error if error.is_denied() => CliError::Text(format!("{error} Reading logs needs Alter on the cluster.")),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_extensions::LogEntry;

    use super::*;

    /// The messages and notices for these pages, which are asked for by their number.
    async fn printed(pages: &[Result<LogPage, Error>]) -> Result<(Vec<String>, Vec<String>), String> {
        let read = async |query: &LogQuery| pages[query.from.time_ms as usize].clone();
        let mut out = Vec::new();
        let notices = print_pages(LogQuery::default(), read, Output::new(true), &mut out).await;
        let message = |line| serde_json::from_str::<LogEntry>(line).expect("one object a line").message;
        let messages = str::from_utf8(&out).expect("text").lines().map(message).collect();
        Ok((messages, notices.map_err(|error| error.to_string())?))
    }

    fn page(messages: &[&str], next: Option<i64>) -> LogPage {
        let entries = messages.iter().map(|&message| LogEntry { message: message.to_owned(), ..LogEntry::default() });
        LogPage { entries: entries.collect(), next: next.map(LogPosition::at), damaged: None, is_enabled: true }
    }

    #[tokio::test]
    async fn all_pages_are_printed_and_damage_is_named() {
        let empty = LogPage { damaged: Some("s3://b/logs/x".to_owned()), ..page(&[], Some(2)) };
        let (messages, notices) =
            printed(&[page(&["a", "b"], Some(1)), empty, page(&["c"], None)].map(Ok)).await.expect("printed");
        assert_eq!(messages, ["a", "b", "c"]);
        assert_eq!(notices, ["warning: entries are missing: s3://b/logs/x is damaged"]);
    }

    #[tokio::test]
    async fn disabled_logs_and_other_servers_are_explained() {
        let disabled = |messages| [Ok(LogPage { is_enabled: false, ..page(messages, None) })];
        assert_eq!(printed(&disabled(&[])).await, Err(NOT_ENABLED.to_owned()));
        assert_eq!(
            printed(&disabled(&["a"])).await,
            Ok((vec!["a".to_owned()], vec![format!("warning: {NOT_ENABLED}")]))
        );
        let unsupported = Error::Unsupported { what: "for logs".to_owned(), server: "b1:9093".to_owned() };
        let error = printed(&[Err(unsupported)]).await.expect_err("not Lockgate");
        assert!(error.starts_with("b1:9093 does not serve logs: it is not"), "{error}");
    }

    #[test]
    fn period_must_not_be_empty() {
        let query = |until: &str| {
            let filters = EntryFilters { until: until.parse().ok(), broker: None, host: None, grep: None };
            filters.into_query(LogStream::Audit, "1h".parse().expect("an age"), 7_200_000)
        };
        let valid = query("30m").expect("a period");
        assert_eq!((valid.from.time_ms, valid.until_ms), (3_600_000, Some(5_400_000)));
        let error = query("2h").expect_err("no period").to_string();
        assert_eq!(error, "--until must be later than --since, which is 1970-01-01T01:00:00.000Z");
    }
}
