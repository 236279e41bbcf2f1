//! `lockgate consume`.
//!
//! A [`Printer`] takes records from a [`RecordSource`], prints them, and tells the source which ones it has printed. The
//! source is a [`ShareReader`] for a share group, and otherwise a [`LogReader`].

mod append_times;
mod last_records;
mod log;
mod member;
mod open_transactions;
mod period;
mod share;

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use clap::{Args, ValueEnum};
use krafka::ConsumerRecord;
use lockgate_client::admin::{GroupKind, TopicPartition};
use lockgate_client::time_argument::RecordTime;
use lockgate_client::{Admin, ErrorCode, IsolationLevel};
use lockgate_common::display::shell_quoted;
use rustix::event::{PollFd, PollFlags, Timespec};

use self::append_times::AppendTimes;
use self::log::LogReader;
use self::period::Period;
use self::share::{Acknowledgement, ShareReader};
use super::connection::ConnectionArgs;
use super::escapes::unescape;
use super::failure::{CliError, CliResult};
use super::group::group_kind;
use super::interrupt::interrupted;
use super::offsets::{partitions_for_operation, time_ms};
use super::output::Output;
use super::record_format::{RecordFormat, write_json};
use super::record_schema::{DecodingArgs, RecordDecoder};
use super::refused::name_missing_acl;
use super::unreadable::ReadCheck;

pub(super) const POLL_TIMEOUT: Duration = Duration::from_millis(500);
/// As much as a pipe holds on Linux.
const OUTPUT_BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug, Args)]
pub struct ConsumeArgs {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Read as a member of this group, and commit or acknowledge what was printed
    #[arg(long, short)]
    group: Option<String>,
    /// If the group does not exist, create a share group and not a consumer group
    #[arg(long, requires = "group", conflicts_with_all = ["offset", "partitions", "since", "until"])]
    share: bool,
    /// What a share group does with the printed records; by default accept
    #[arg(long, value_enum, value_name = "HOW", requires = "group")]
    acknowledge: Option<Acknowledgement>,
    /// Start at the first record (with --group: of partitions without a committed offset)
    #[arg(long, short = 'b', conflicts_with = "offset")]
    from_beginning: bool,
    /// Start at this offset; -N starts at the last N records of each partition
    #[arg(long, short, conflicts_with = "group", allow_negative_numbers = true)]
    offset: Option<i64>,
    /// Start at this time: an age (90s, 15m, 1h, 7d), a day in UTC (2026-01-31), a time (2026-01-31T14:00:00Z), or
    /// milliseconds since 1970
    #[arg(long, value_name = "TIME", conflicts_with_all = ["group", "offset", "from_beginning"])]
    since: Option<RecordTime>,
    /// Stop before this time, in the same forms as --since; without another start, begin at the first record
    #[arg(long, value_name = "TIME", conflicts_with = "group")]
    until: Option<RecordTime>,
    /// Read this partition only, repeatable
    #[arg(long = "partition", short, value_name = "INDEX", conflicts_with = "group")]
    partitions: Vec<i32>,
    /// Stop after this many records
    #[arg(long, short = 'n', value_name = "COUNT")]
    max_messages: Option<u64>,
    /// Stop at the end offsets that the topics had when the command started
    #[arg(long, short = 'e')]
    exit_at_end: bool,
    /// How to print a record: %t topic, %p partition, %o offset, %T timestamp, %k key, %v value, %h headers, %d
    /// delivery count in a share group, \n \t \\ %%
    #[arg(long, short = 'f', default_value = "%v\\n")]
    format: RecordFormat,
    /// What --format prints for a key or value that is null; produce takes the same text
    #[arg(long, value_name = "TEXT", value_parser = unescape, default_value = "", hide_default_value = true)]
    null_marker: String,
    /// read_committed ends at an open transaction, and read_uncommitted prints open and aborted ones too. Without this
    /// flag or isolation.level in the properties file, only committed records are printed, and the command fails if a
    /// transaction keeps it from its end for 5 seconds
    #[arg(long, value_enum, value_name = "LEVEL")]
    isolation_level: Option<Isolation>,
    #[command(flatten)]
    decoding: DecodingArgs,
}

/// Isolation levels with Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Isolation {
    #[value(name = "read_uncommitted")]
    ReadUncommitted,
    #[value(name = "read_committed")]
    ReadCommitted,
}

impl From<Isolation> for IsolationLevel {
    fn from(isolation: Isolation) -> Self {
        match isolation {
            Isolation::ReadUncommitted => Self::ReadUncommitted,
            Isolation::ReadCommitted => Self::ReadCommitted,
        }
    }
}

pub(super) async fn run(args: ConsumeArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let period = Period::new(args.since.map(time_ms), args.until.map(time_ms))?;
    let settings = connection.resolved()?;
    let isolation = args.isolation_level.map(IsolationLevel::from).or(settings.isolation_level);
    let admin = tokio::select! {
        admin = Admin::open(settings) => admin?,
        () = interrupted() => return Err(CliError::Interrupted),
    };

    match (consume(&args, period, isolation, &admin, output).await, &args.group) {
        (Err(CliError::Client(error)), Some(group)) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
            Err(name_missing_acl(&admin, error, "Read", group).into())
        }
        (result, _) => result,
    }
}

async fn consume(
    args: &ConsumeArgs,
    period: Period,
    isolation: Option<IsolationLevel>,
    admin: &Admin,
    output: Output,
) -> CliResult {
    let (reader, printer) = tokio::select! {
        prepared = prepare(args, period, isolation, admin.clone(), output) => prepared?,
        () = interrupted() => return Err(CliError::Interrupted),
    };

    match reader {
        Reader::Log(reader) => reader.run(printer).await,
        Reader::Share(reader) => reader.run(printer).await,
    }
}

/// The result of a member that has printed and then left its group. An interruption must not hide a failed commit.
fn result_after_leaving(print_result: CliResult, leave_result: CliResult) -> CliResult {
    match print_result {
        Ok(()) | Err(CliError::Interrupted) => leave_result.and(print_result),
        Err(error) => Err(error),
    }
}

async fn prepare(
    args: &ConsumeArgs,
    period: Period,
    isolation: Option<IsolationLevel>,
    admin: Admin,
    output: Output,
) -> CliResult<(Reader, Printer<'_>)> {
    let partitions = partitions_for_operation(&admin, &args.topics, &args.partitions, Some("Read")).await?;
    let read_check = ReadCheck::start(&admin, partitions.clone()).await?;

    let mut printer = Printer::new(args, &admin, output);
    let reader = match share_group(args, &admin).await? {
        Some(group) => {
            if output.is_json() || args.format.has_timestamp() {
                printer.append_times = Some(AppendTimes::new(admin.clone()));
            }
            Reader::Share(Box::new(ShareReader::start(args, group, admin, read_check, &partitions).await?))
        }
        None => Reader::Log(Box::new(LogReader::start(args, isolation, period, admin, partitions).await?)),
    };
    Ok((reader, printer))
}

impl ConsumeArgs {
    /// Whether the runtime must have only one worker thread. With more, krafka's share consumer may fetch again while a
    /// poll ends. It would acquire records beyond `--max-messages`, which counts against their delivery limit.
    /// The kind of the group is not known before connecting, so this applies to every group.
    pub(super) fn needs_one_thread(&self) -> bool {
        self.group.is_some() && self.max_messages.is_some()
    }
}

enum Reader {
    Log(Box<LogReader>),
    Share(Box<ShareReader>),
}

/// The name of `--group`, if that is a share group or is to become one. Refuses flags that do not fit the group's kind.
async fn share_group<'a>(args: &'a ConsumeArgs, admin: &Admin) -> CliResult<Option<&'a str>> {
    let Some(group) = args.group.as_deref() else { return Ok(None) };
    let existing_kind = group_kind(admin, group, args.share).await?;
    let is_share = existing_kind == Some(GroupKind::Share) || args.share;

    if is_share && args.isolation_level.is_some() {
        return Err(CliError::Usage(format!(
            "a share group has one isolation level for all members; set it with `lockgate config set --group {} \
             share.isolation.level=LEVEL`",
            shell_quoted(group)
        )));
    }
    if !is_share && args.acknowledge.is_some() {
        return Err(CliError::Usage("--acknowledge needs a share group; add --share".to_owned()));
    }
    Ok(is_share.then_some(group))
}

trait RecordSource {
    /// Polls for records. The list is empty if none have arrived yet, and `None` means that reading is finished.
    async fn next_records(&mut self) -> CliResult<Option<Vec<ConsumerRecord>>>;
    /// Tells the source which records of the last poll were printed, so that only those are committed or acknowledged.
    async fn settle(&self, printed: &[ConsumerRecord], unprinted: &[ConsumerRecord]) -> CliResult;
}

struct Printer<'a> {
    args: &'a ConsumeArgs,
    decoder: RecordDecoder<'a>,
    output: Output,
    /// Only for a share group whose times are printed.
    append_times: Option<AppendTimes>,
    remaining_records: u64,
}

impl<'a> Printer<'a> {
    fn new(args: &'a ConsumeArgs, admin: &Admin, output: Output) -> Self {
        let decoder = args.decoding.decoder(admin.schema_registry());
        Self { args, decoder, output, append_times: None, remaining_records: args.max_messages.unwrap_or(u64::MAX) }
    }

    /// Prints records until the source is finished, `--max-messages` is reached, the output is closed, or the command is
    /// interrupted.
    async fn print_all(mut self, reader: &mut impl RecordSource) -> CliResult {
        let interrupt = interrupted();
        tokio::pin!(interrupt);

        while self.remaining_records > 0 && !is_stdout_closed() {
            let next_records = tokio::select! {
                result = reader.next_records() => result?,
                () = &mut interrupt => return Err(CliError::Interrupted),
            };
            let Some(mut records) = next_records else { break };

            // The source is told even if printing fails. All of these records then count as unprinted.
            let print_result = self.print(&mut records).await;
            let printed_count = print_result.as_ref().copied().unwrap_or(0);
            let (printed, unprinted) = records.split_at(printed_count);
            let settle_result = reader.settle(printed, unprinted).await;
            print_result?;
            settle_result?;
        }
        Ok(())
    }

    /// Prints as many of the records as `--max-messages` still allows, and returns their number.
    async fn print(&mut self, records: &mut [ConsumerRecord]) -> CliResult<usize> {
        let count = usize::try_from(self.remaining_records).unwrap_or(usize::MAX).min(records.len());
        self.decoder.decode(&mut records[..count]).await?;
        if let Some(append_times) = &mut self.append_times {
            append_times.correct(&mut records[..count]).await?;
        }
        self.remaining_records -= count as u64;

        let mut out = BufWriter::with_capacity(OUTPUT_BUFFER_BYTES, io::stdout().lock());
        for record in &records[..count] {
            if self.output.is_json() {
                write_json(record, &mut out)?;
            } else {
                self.args.format.write(record, &self.args.null_marker, &mut out)?;
            }
        }
        out.flush()?;
        Ok(count)
    }
}

fn partition_of(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(&record.topic, record.partition)
}

/// A failed write would show that too, but nothing is written while no records arrive.
fn is_stdout_closed() -> bool {
    let out = io::stdout();
    // Errors and hang-ups are always reported, so no other events are requested.
    let mut fds = [PollFd::new(&out, PollFlags::empty())];
    let no_wait = Timespec { tv_sec: 0, tv_nsec: 0 };
    let poll_result = rustix::event::poll(&mut fds, Some(&no_wait));
    poll_result.is_ok() && fds[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}
