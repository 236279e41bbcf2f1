//! `lockgate produce`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use krafka::producer::{Acks, DeliveryHandle, Producer, Record};
use krafka::{CloseOptions, Compression, KrafkaError};
use lockgate_client::{Admin, ErrorCode, Partitioner};
use serde::Serialize;
use tokio::sync::{Notify, mpsc};

use super::config::key_value;
use super::connection::ConnectionArgs;
use super::escapes::{parse_separator, unescape};
use super::failure::{CliError, CliResult};
use super::input::{Lines, read_lines};
use super::line_warnings::LineWarnings;
use super::missing_lines::MissingLines;
use super::offsets::partitions;
use super::output::Output;
use super::progress::Progress;
use super::record_line::{LineFormat, RecordContent};
use super::record_schema::{EncodingArgs, RecordEncoder};
use super::refused::explain_refusal;

/// Maximum number of unacknowledged records. krafka limits their bytes.
pub(super) const IN_FLIGHT: usize = 100_000;
/// Time for sending queued records after Ctrl-C.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest record (bytes). The default limit of topics is 1 MiB.
pub(super) const RECORD_BYTES: usize = 64 << 20;
/// Buffer for unacknowledged records (bytes). The largest record fits with its headers.
const BUFFER_BYTES: usize = RECORD_BYTES + (16 << 20);
/// Longest `--linger`. krafka drops a record after two minutes, of which the request may take half a minute.
const MAX_LINGER_MILLIS: u64 = 90_000;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("keyed").args(["key_separator", "json_lines"]))]
pub struct ProduceArgs {
    topic: String,
    /// Read lines from this file and not from standard input
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Separator of key and value in a line (\t \n \r \0 \\ as in consume --format); without it each line is a value
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = parse_separator)]
    key_separator: Option<String>,
    /// Stop at a line without a key; by default it becomes a record without a key
    #[arg(long, requires = "keyed")]
    require_key: bool,
    /// Treat a key or value with this text as null; a null value deletes the key from a compacted topic
    #[arg(long, value_name = "TEXT", value_parser = unescape, conflicts_with = "json_lines")]
    null_marker: Option<String>,
    /// Lines are JSON objects as consume --json prints them; key, value, headers and timestamp are used. Headers may also
    /// be an object, and empty lines are skipped
    #[arg(long)]
    json_lines: bool,
    /// Header for every record, repeatable
    #[arg(long = "header", short = 'H', value_name = "KEY=VALUE", value_parser = key_value)]
    headers: Vec<(String, String)>,
    /// Write to this partition instead of the one for the key
    #[arg(long, short, value_name = "INDEX", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Write each record to the partition that its JSON line names
    #[arg(long, requires = "json_lines", conflicts_with = "partition")]
    keep_partitions: bool,
    /// How a key selects its partition; by default murmur2. Use the one of the topic's other producers
    #[arg(long, value_enum, value_name = "HASH", conflicts_with_all = ["partition", "keep_partitions"])]
    partitioner: Option<PartitionerArg>,
    #[command(flatten)]
    encoding: EncodingArgs,
    #[command(flatten)]
    producer: ProducerArgs,
}

/// Settings of the producer, shared with the benchmark.
#[derive(Debug, Args)]
pub(super) struct ProducerArgs {
    /// Compression of record batches
    #[arg(long, short = 'z', value_enum, default_value_t = CompressionArg::None)]
    pub(super) compression: CompressionArg,
    /// What an acknowledgement means: all = stored, 1 = the leader has it, 0 = none is sent
    #[arg(long, value_enum, default_value_t = AcksArg::All)]
    pub(super) acks: AcksArg,
    /// Maximum time that a batch waits for more records, in milliseconds
    #[arg(long, value_name = "MILLIS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(..=MAX_LINGER_MILLIS))]
    pub(super) linger: u64,
    /// Size at which a batch is sent, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256 * 1024, value_parser = batch_size)]
    pub(super) batch_size: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum PartitionerArg {
    /// As Kafka's Java client
    Murmur2,
    /// As librdkafka
    Crc32,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum CompressionArg {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(super) enum AcksArg {
    All,
    #[value(name = "1")]
    One,
    #[value(name = "0")]
    Zero,
}

#[derive(Serialize)]
struct ProduceResult {
    topic: String,
    records: u64,
    bytes: u64,
    /// Lines that lack the separator.
    without_separator: u64,
    #[serde(skip)]
    missing: MissingLines,
}

/// A line that was sent as a record.
struct SentLine {
    line: u64,
    bytes: u64,
    unseparated: bool,
}

/// Parses `--batch-size`. A batch has to fit into the buffer.
fn batch_size(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(bytes @ 1..=BUFFER_BYTES) => Ok(bytes),
        _ => Err(format!("it must be a whole number from 1 to {BUFFER_BYTES}")),
    }
}

impl ProducerArgs {
    /// Creates the producer. With `acks=all` it is idempotent, which prevents duplicates after a reconnect.
    pub(super) async fn build(&self, admin: &Admin, topic: &str, partitioner: Partitioner) -> CliResult<Producer> {
        let compression = match self.compression {
            CompressionArg::None => Compression::None,
            CompressionArg::Gzip => Compression::Gzip,
            CompressionArg::Snappy => Compression::Snappy,
            CompressionArg::Lz4 => Compression::Lz4,
            CompressionArg::Zstd => Compression::Zstd,
        };
        let acks = match self.acks {
            AcksArg::All => Acks::All,
            AcksArg::One => Acks::Leader,
            AcksArg::Zero => Acks::None,
        };

        let kafka = admin.kafka().await?;
        let mut builder = kafka
            .producer()
            .compression(compression)
            .acks(acks)
            .idempotent(self.acks == AcksArg::All)
            .linger(Duration::from_millis(self.linger))
            .batch_size(self.batch_size)
            .metrics_push(false)
            .buffer_memory(BUFFER_BYTES)
            .max_request_size(BUFFER_BYTES);
        // For murmur2, keep krafka's own partitioner: it also fills one batch after the other with records without a key.
        if partitioner != Partitioner::Murmur2 {
            builder = builder.partitioner(partitioner);
        }
        builder.build().await.map_err(|error| start_error(admin, topic, &error))
    }
}

/// The error of a producer that cannot start. Its first request is allowed to all users who may write to any topic, but
/// the error names the cluster.
fn start_error(admin: &Admin, topic: &str, error: &KrafkaError) -> CliError {
    let error = admin.krafka_error("starting the producer", error);
    match (error.code(), admin.profile().username()) {
        (Some(ErrorCode::ClusterAuthorizationFailed), Some(user)) => CliError::Text(format!(
            "CLUSTER_AUTHORIZATION_FAILED: the user {user} may not write to any topic. An administrator can allow it: \
             lockgate acl create --principal User:{user} --operation Write --topic {topic}"
        )),
        _ => error.into(),
    }
}

pub(super) async fn run(args: ProduceArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let (lines, size) = read_lines(args.file.as_deref())?;
    let admin = connection.admin().await?;
    // The producer would wait a minute for a missing topic.
    let partitions = partitions(&admin, std::slice::from_ref(&args.topic), &[]).await?.len() as i32;
    let encoder = args.encoding.encoder(&admin.schema_registry()).await?;

    let partitioner = match args.partitioner {
        None | Some(PartitionerArg::Murmur2) => Partitioner::Murmur2,
        Some(PartitionerArg::Crc32) => Partitioner::Crc32,
    };
    let producer = args.producer.build(&admin, &args.topic, partitioner).await?;

    // No progress bar between lines that the user types.
    let is_interactive = args.file.is_none() && std::io::IsTerminal::is_terminal(&std::io::stdin());
    let progress = Progress::bytes(size, is_interactive);
    let (sent, outcome) = send_all(&args, partitions, lines, &encoder, &producer, &admin, &progress).await;
    progress.finish();

    // All records are acknowledged or failed by now.
    let closed = producer.close_with(CloseOptions::new().timeout(CLOSE_TIMEOUT)).await;
    print_result(&sent, output)?;
    outcome?;
    closed.map_err(|error| admin.krafka_error("closing the producer", &error).into())
}

fn print_result(sent: &ProduceResult, output: Output) -> CliResult {
    let line = format!("Wrote {} record{} to {}.", sent.records, if sent.records == 1 { "" } else { "s" }, sent.topic);
    if output.is_json() {
        output.print_line(sent, &line)?;
    } else {
        eprintln!("{line}");
    }

    if sent.without_separator > 0 {
        eprintln!(
            "lockgate: {} of them have no key, because their lines have no key separator; --require-key makes that an error.",
            sent.without_separator
        );
    }
    for sentence in sent.missing.sentences() {
        eprintln!("lockgate: {sentence}");
    }
    Ok(())
}

/// Sends lines until the input ends, a record is refused, or Ctrl-C. Then waits for all acknowledgements.
async fn send_all(
    args: &ProduceArgs,
    partitions: i32,
    mut lines: Lines,
    encoder: &RecordEncoder<'_>,
    producer: &Producer,
    admin: &Admin,
    progress: &Progress,
) -> (ProduceResult, CliResult) {
    let format = args.line_format();
    let (handles, acknowledged) = mpsc::channel::<(DeliveryHandle, SentLine)>(IN_FLIGHT);
    let refused = &Notify::new();

    // The result says whether the input has ended.
    let send = async move {
        let mut warnings = LineWarnings::default();
        for number in 1.. {
            let line = tokio::select! {
                line = lines.recv() => line,
                () = refused.notified() => return Ok(false),
                _ = tokio::signal::ctrl_c() => return Err(CliError::Interrupted),
            };
            let Some(line) = line else { break };
            let line = line?;
            if format.skips(&line, args.encoding.has_value_schema()) {
                progress.advance(line.len() as u64 + 1);
                continue;
            }

            let content = format.parse(&line).and_then(|content| encoder.encode(content, number));
            let content = content.map_err(|reason| CliError::Text(format!("Line {number}: {reason}.")))?;
            check_line(args, &content, number, partitions)?;

            warnings.check_timestamp(number, &content);
            if args.partition.is_none() && args.partitioner.is_none() && !args.keep_partitions {
                warnings.check_partition(number, &content, partitions);
            }

            let sent = SentLine { line: number, bytes: line.len() as u64, unseparated: content.unseparated };
            let handle = match producer.enqueue(record(args, content)).await {
                Ok(handle) => handle,
                Err(error) => return Err(send_error(args, admin, &sent, &error).await),
            };
            handles.send((handle, sent)).await.expect("the receiver waits for all records");
        }
        Ok(true)
    };

    let count = count_acknowledged(args, acknowledged, refused, admin, progress);
    let (has_ended, (mut produced, answered)) = tokio::join!(send, count);

    produced.missing.has_stopped_early = !matches!(has_ended, Ok(true));
    (produced, answered.and(has_ended.map(drop)))
}

/// Checks what `--require-key` and `--keep-partitions` need of a line.
fn check_line(args: &ProduceArgs, content: &RecordContent, number: u64, partitions: i32) -> CliResult {
    if args.require_key && content.key.is_none() {
        return Err(CliError::Text(format!("Line {number} has no key, but --require-key is set.")));
    }
    if args.keep_partitions && content.partition.is_none_or(|index| !(0..partitions).contains(&index)) {
        let last = partitions - 1;
        return Err(CliError::Text(format!(
            "Line {number}: --keep-partitions needs a \"partition\" that {} has, which is 0 to {last}.",
            args.topic
        )));
    }
    Ok(())
}

async fn send_error(args: &ProduceArgs, admin: &Admin, sent: &SentLine, error: &KrafkaError) -> CliError {
    explain_refusal(admin, &args.topic, &format!("line {}", sent.line), sent.bytes, error).await
}

/// Waits for every record, since those after a refused one may have been sent already. Returns the first error.
async fn count_acknowledged(
    args: &ProduceArgs,
    mut acknowledged: mpsc::Receiver<(DeliveryHandle, SentLine)>,
    refused: &Notify,
    admin: &Admin,
    progress: &Progress,
) -> (ProduceResult, CliResult) {
    let mut produced = ProduceResult {
        topic: args.topic.clone(),
        records: 0,
        bytes: 0,
        without_separator: 0,
        missing: MissingLines::default(),
    };
    let mut outcome = Ok(());

    while let Some((handle, sent)) = acknowledged.recv().await {
        produced.missing.last_sent = sent.line;
        if let Err(error) = handle.await {
            produced.missing.add(sent.line, &error);
            if outcome.is_ok() {
                refused.notify_one();
                outcome = Err(send_error(args, admin, &sent, &error).await);
            }
            continue;
        }

        produced.records += 1;
        produced.bytes += sent.bytes;
        if sent.unseparated {
            produced.without_separator += 1;
        }
        progress.advance(sent.bytes + 1);
    }
    (produced, outcome)
}

impl ProduceArgs {
    fn line_format(&self) -> LineFormat {
        if self.json_lines {
            LineFormat::Json
        } else {
            LineFormat::Text { separator: self.key_separator.clone(), null: self.null_marker.clone() }
        }
    }
}

fn record(args: &ProduceArgs, content: RecordContent) -> Record {
    let mut record = Record::new(args.topic.clone(), "");
    record.key = content.key;
    record.value = content.value;
    record.partition = if args.keep_partitions { content.partition } else { args.partition };
    record.timestamp = content.timestamp;
    record.headers = content.headers;
    for (key, value) in &args.headers {
        record = record.header(key.clone(), value.clone());
    }
    record
}
