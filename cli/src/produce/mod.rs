//! `lockgate produce`: writes each line of the input as a record.
//!
//! Two loops run at the same time. One passes lines to the producer, and the other waits for their
//! acknowledgements. The first record that fails stops the sending.

mod line_warnings;
mod missing_lines;

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use lockgate_client::admin::Acks;
use lockgate_client::{Admin, Partitioner};
use lockgate_common::duration::{self, DurationError};
use lockgate_log::codec::Codec;
use serde::Serialize;
use tokio::sync::{Notify, mpsc};

use self::line_warnings::LineWarnings;
use self::missing_lines::MissingLines;
use super::config::key_value;
use super::connection::ConnectionArgs;
use super::escapes::{parse_separator, unescape};
use super::failure::{CliError, CliResult};
use super::input::{Input, Lines, read_lines};
use super::interrupt::interrupted;
use super::offsets::{ALL_PARTITIONS, partitions_for_operation};
use super::output::Output;
use super::progress::Progress;
use super::record_line::{LineFormat, RecordContent};
use super::record_schema::{EncodingArgs, RecordEncoder};
use super::records::{Delivery, Producer, ProducerConfig, Record};
use super::refused::explain_refusal;
use super::unacknowledged::DeliveryWatch;

/// The producer limits their bytes.
pub(super) const MAX_IN_FLIGHT_RECORDS: usize = 100_000;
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
    /// What an acknowledgement means: all or 1 = stored, 0 = none is sent
    #[arg(long, value_enum, default_value_t = AcksArg::All)]
    pub(super) acks: AcksArg,
    /// Maximum time that a batch waits for more records, in milliseconds or with a unit, such as 1s
    #[arg(long, value_name = "DURATION", default_value = "5", value_parser = parse_linger)]
    pub(super) linger: Duration,
    /// Size at which a batch is sent, in bytes before compression; it shrinks if the topic allows less
    #[arg(long, value_name = "BYTES", default_value_t = ProducerConfig::DEFAULT.batch_bytes, value_parser = batch_size)]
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
    without_separator: u64,
    /// The lines that failed or were never sent, so that the user can send those again.
    #[serde(skip)]
    missing: MissingLines,
}

struct SentLine {
    /// Counted from 1.
    line: u64,
    /// Without the newline.
    bytes: u64,
    lacks_separator: bool,
}

struct PendingRecord {
    delivery: Delivery,
    sent: SentLine,
}

enum SendEnd {
    EndOfInput,
    DeliveryFailed,
}

/// The counts of a run, which are printed even if the run has failed.
struct Outcome {
    produced: ProduceResult,
    result: CliResult,
}

/// Parses `--batch-size`. A batch has to fit into the buffer.
fn batch_size(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(bytes @ 1..=ProducerConfig::BUFFER_BYTES) => Ok(bytes),
        _ => Err(format!("it must be a whole number from 1 to {}", ProducerConfig::BUFFER_BYTES)),
    }
}

fn parse_linger(text: &str) -> Result<Duration, DurationError> {
    duration::parse_flag(text, Duration::from_millis, Duration::from_millis(MAX_LINGER_MILLIS))
}

impl ProducerArgs {
    pub(super) fn config(&self, partitioner: Partitioner) -> ProducerConfig {
        let codec = match self.compression {
            CompressionArg::None => Codec::None,
            CompressionArg::Gzip => Codec::Gzip,
            CompressionArg::Snappy => Codec::Snappy,
            CompressionArg::Lz4 => Codec::Lz4,
            CompressionArg::Zstd => Codec::Zstd,
        };
        let acks = match self.acks {
            AcksArg::All => Acks::All,
            AcksArg::One => Acks::Leader,
            AcksArg::Zero => Acks::None,
        };
        ProducerConfig { codec, acks, linger: self.linger, batch_bytes: self.batch_size, partitioner }
    }
}

pub(super) async fn run(args: ProduceArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let Input { lines, total_bytes } = read_lines(args.file.as_deref())?;
    let admin = connection.admin().await?;
    let topics = std::slice::from_ref(&args.topic);
    let partition_count = partitions_for_operation(&admin, topics, ALL_PARTITIONS, Some("Write")).await?.len() as i32;
    if let Some(missing) = args.partition.filter(|index| *index >= partition_count) {
        return Err(CliError::Text(format!(
            "The topic {} has no partition {missing}; it has {partition_count}.",
            args.topic
        )));
    }
    let encoder = args.encoding.encoder(&admin.schema_registry()).await?;

    let partitioner = match args.partitioner {
        None | Some(PartitionerArg::Murmur2) => Partitioner::Murmur2,
        Some(PartitionerArg::Crc32) => Partitioner::Crc32,
    };
    let producer = Producer::start(&admin, &args.topic, partition_count, args.producer.config(partitioner)).await?;

    // No progress bar between lines that the user types.
    let is_interactive = args.file.is_none() && std::io::IsTerminal::is_terminal(&std::io::stdin());
    let progress = Progress::bytes(total_bytes, is_interactive);
    let sender = LineSender {
        args: &args,
        partition_count,
        encoder: &encoder,
        admin: &admin,
        progress: &progress,
        delivery_failed: Notify::new(),
    };
    let outcome = sender.send_all(lines, producer).await;
    progress.finish();

    print_result(&outcome.produced, output)?;
    outcome.result
}

fn print_result(produced: &ProduceResult, output: Output) -> CliResult {
    let plural = if produced.records == 1 { "" } else { "s" };
    let line = format!("Wrote {} record{plural} to {}.", produced.records, produced.topic);
    if output.is_json() {
        output.print_line(produced, &line)?;
    } else {
        eprintln!("{line}");
    }

    if produced.without_separator > 0 {
        eprintln!(
            "lockgate: {} of them have no key, because their lines have no key separator; --require-key makes that an error.",
            produced.without_separator
        );
    }
    for sentence in produced.missing.sentences() {
        eprintln!("lockgate: {sentence}");
    }
    Ok(())
}

/// The state that the sending loop and the loop over the acknowledgements share.
struct LineSender<'a> {
    args: &'a ProduceArgs,
    partition_count: i32,
    encoder: &'a RecordEncoder<'a>,
    admin: &'a Admin,
    progress: &'a Progress,
    /// Tells the sending loop to stop.
    delivery_failed: Notify,
}

impl LineSender<'_> {
    /// Sends lines until the input ends, a record is refused, or a signal comes. Then waits for all acknowledgements.
    async fn send_all(&self, lines: Lines, producer: Producer) -> Outcome {
        let (pending_sender, pending_receiver) = mpsc::channel(MAX_IN_FLIGHT_RECORDS);
        let sending = self.send_lines(lines, producer, pending_sender);
        let counting = self.count_acknowledged(pending_receiver);
        let (send_end, mut outcome) = tokio::join!(sending, counting);

        outcome.produced.missing.has_stopped_early = !matches!(send_end, Ok(SendEnd::EndOfInput));

        // If both loops have failed, report the failed delivery: it concerns an earlier line.
        if outcome.result.is_ok()
            && let Err(error) = send_end
        {
            outcome.result = Err(error);
        }
        outcome
    }

    /// Passes each line to the producer. Returning closes `pending`, which lets [`Self::count_acknowledged`] finish.
    async fn send_lines(
        &self,
        mut lines: Lines,
        mut producer: Producer,
        pending: mpsc::Sender<PendingRecord>,
    ) -> CliResult<SendEnd> {
        let args = self.args;
        let format = args.line_format();
        let mut warnings = LineWarnings::default();
        // One listener serves all lines, so that it also notices a signal that comes while the producer's queue is full.
        let mut interrupt = pin!(interrupted());

        for line_number in 1..=u64::MAX {
            let next_line = tokio::select! {
                line = lines.recv() => line,
                () = self.delivery_failed.notified() => return Ok(SendEnd::DeliveryFailed),
                () = &mut interrupt => return Err(CliError::Interrupted),
            };
            let Some(read_result) = next_line else { break };
            let line = read_result?;
            let values_are_json = args.encoding.has_value_schema();
            // A blank line is no record where JSON is expected.
            if format.skips(&line, values_are_json) {
                self.advance_progress(line.len() as u64);
                continue;
            }

            let content = format
                .parse(&line)
                .and_then(|content| self.encoder.encode(content, line_number))
                .map_err(|reason| CliError::Text(format!("Line {line_number}: {reason}.")))?;
            check_line(args, &content, line_number, self.partition_count)?;
            self.warn_of_likely_mistakes(&mut warnings, &content, line_number);

            let sent =
                SentLine { line: line_number, bytes: line.len() as u64, lacks_separator: content.lacks_separator };
            let delivery = tokio::select! {
                biased;
                delivery = producer.send(record(args, content)) => delivery,
                () = &mut interrupt => return Err(CliError::Interrupted),
            };
            if pending.send(PendingRecord { delivery, sent }).await.is_err() {
                return Err(CliError::Interrupted);
            }
        }
        Ok(SendEnd::EndOfInput)
    }

    fn warn_of_likely_mistakes(&self, warnings: &mut LineWarnings, content: &RecordContent, line_number: u64) {
        warnings.check_timestamp(line_number, content);

        let args = self.args;
        let uses_default_partitioner = args.partition.is_none() && args.partitioner.is_none() && !args.keep_partitions;
        if uses_default_partitioner {
            warnings.check_partition(line_number, content, self.partition_count);
        }
    }

    /// Counts the acknowledged records, and keeps the first error. It goes on after an error, because later records may
    /// have been sent already.
    async fn count_acknowledged(&self, mut pending: mpsc::Receiver<PendingRecord>) -> Outcome {
        let mut produced = ProduceResult {
            topic: self.args.topic.clone(),
            records: 0,
            bytes: 0,
            without_separator: 0,
            missing: MissingLines::default(),
        };
        let mut result = Ok(());
        let mut watch = DeliveryWatch::new(self.admin, self.args.producer.linger);
        let mut has_line_at_fault = false;

        while let Some(PendingRecord { delivery, sent }) = pending.recv().await {
            produced.missing.last_sent_line = sent.line;
            if let Err(error) = watch.wait(delivery.acknowledged()).await {
                if error.may_be_written {
                    produced.missing.add_unknown(sent.line);
                } else {
                    produced.missing.add_refused(sent.line);
                }

                // The line at fault may come after others of its batch, which have failed only because of it.
                let is_first_at_fault = error.is_at_fault && !has_line_at_fault;
                if error.is_interruption() {
                    result = result.and(Err(CliError::Interrupted));
                } else if result.is_ok() || is_first_at_fault {
                    self.delivery_failed.notify_one();
                    let line = format!("line {}", sent.line);
                    let mut reason =
                        explain_refusal(self.admin, &self.args.topic, &line, sent.bytes, &error.cause).await;
                    if is_first_at_fault {
                        has_line_at_fault = true;
                        reason = CliError::Text(format!("Line {}: {reason}", sent.line));
                    }
                    result = Err(reason);
                }
                continue;
            }

            produced.records += 1;
            produced.bytes += sent.bytes;
            if sent.lacks_separator {
                produced.without_separator += 1;
            }
            self.advance_progress(sent.bytes);
        }
        Outcome { produced, result }
    }

    fn advance_progress(&self, line_bytes: u64) {
        self.progress.advance(line_bytes + 1);
    }
}

fn check_line(args: &ProduceArgs, content: &RecordContent, number: u64, partition_count: i32) -> CliResult {
    if args.require_key && content.key.is_none() {
        return Err(CliError::Text(format!("Line {number} has no key, but --require-key is set.")));
    }

    let has_valid_partition = content.partition.is_some_and(|index| (0..partition_count).contains(&index));
    if args.keep_partitions && !has_valid_partition {
        let last = partition_count - 1;
        return Err(CliError::Text(format!(
            "Line {number}: --keep-partitions needs a \"partition\" that {} has, which is 0 to {last}.",
            args.topic
        )));
    }
    Ok(())
}

impl ProduceArgs {
    fn line_format(&self) -> LineFormat {
        if self.json_lines {
            LineFormat::Json
        } else {
            LineFormat::Text { separator: self.key_separator.clone(), null_marker: self.null_marker.clone() }
        }
    }
}

fn record(args: &ProduceArgs, content: RecordContent) -> Record {
    let RecordContent { key, value, mut headers, timestamp, partition, .. } = content;
    for (name, value) in &args.headers {
        headers.push((name.clone(), Some(value.clone().into())));
    }
    let partition = if args.keep_partitions { partition } else { args.partition };
    Record { key, value, headers, timestamp, partition }
}
