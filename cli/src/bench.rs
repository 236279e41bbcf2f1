//! `lockgate bench`: throughput and latency of a single client.
//!
//! `produce` runs two loops at once: [`send`] passes records to the producer, and [`acknowledge`] awaits their
//! acknowledgements. `consume` reads up to the end offsets that the topic had at the start.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Args, Subcommand};
use krafka::ConsumerRecord;
use lockgate_client::admin::OffsetSpec;
use lockgate_client::{Admin, IsolationLevel, Partitioner};
use rand::Rng;
use serde::Serialize;
use tokio::sync::mpsc;

use super::connection::ConnectionArgs;
use super::consume::POLL_TIMEOUT;
use super::failure::{CliError, CliResult};
use super::histogram::{Histogram, Latency};
use super::interrupt::interrupted;
use super::offsets::{ALL_PARTITIONS, offsets, partitions_for_operation};
use super::output::{Output, Table};
use super::produce::{MAX_IN_FLIGHT_RECORDS, ProducerArgs};
use super::progress::Progress;
use super::records::{Delivery, DeliveryError, Offsets, OnDeleted, Producer, Reader, Record};
use super::refused::explain_refusal;
use super::unacknowledged::DeliveryWatch;
use super::unreadable::ReadCheck;

/// The default limit of topics is 1 MiB.
const MAX_RECORD_BYTES: usize = 64 << 20;
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const RECORDS_PER_YIELD: u64 = 1024;
const RECORDS_PER_PROGRESS_STEP: u64 = 1000;
const BYTES_PER_MIB: f64 = 1024.0 * 1024.0;

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Write records and measure throughput and the time until each is acknowledged
    Produce(ProduceBenchArgs),
    /// Read a topic from its beginning and measure throughput
    Consume(ConsumeBenchArgs),
}

#[derive(Debug, Args)]
pub struct ProduceBenchArgs {
    topic: String,
    /// Records to write
    #[arg(long, short = 'n', default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// Size of a record's value, in bytes
    #[arg(long, short = 's', value_name = "BYTES", default_value_t = 1024,
        value_parser = clap::value_parser!(u32).range(..=MAX_RECORD_BYTES as i64))]
    record_size: u32,
    /// Maximum records per second; by default unlimited
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u64).range(1..))]
    throughput: Option<u64>,
    #[command(flatten)]
    producer: ProducerArgs,
}

#[derive(Debug, Args)]
pub struct ConsumeBenchArgs {
    topic: String,
    /// Stop after this many records; by default at the topic's end
    #[arg(long, short = 'n')]
    count: Option<u64>,
}

#[derive(Serialize)]
struct BenchResult {
    records: u64,
    bytes: u64,
    seconds: f64,
    records_per_second: f64,
    mib_per_second: f64,
    /// The time from passing a record to the producer until its acknowledgement.
    #[serde(skip_serializing_if = "Option::is_none")]
    latency: Option<Latency>,
    #[serde(skip)]
    is_interrupted: bool,
}

impl BenchResult {
    fn new(records: u64, bytes: u64, elapsed: Duration, latency: Option<Latency>) -> Self {
        // Avoids a division by zero for very short runs.
        let seconds = elapsed.as_secs_f64().max(1e-6);
        Self {
            records,
            bytes,
            seconds,
            records_per_second: records as f64 / seconds,
            mib_per_second: bytes as f64 / BYTES_PER_MIB / seconds,
            latency,
            is_interrupted: false,
        }
    }

    fn table(&self) -> Table {
        let mut heading = vec!["RECORDS", "SECONDS", "RECORDS/S", "MIB/S"];
        let mut row = vec![
            self.records.to_string(),
            format!("{:.2}", self.seconds),
            format!("{:.0}", self.records_per_second),
            format!("{:.1}", self.mib_per_second),
        ];
        if let Some(latency) = self.latency {
            heading.extend(["P50 MS", "P99 MS", "MAX MS"]);
            row.extend([latency.p50_ms, latency.p99_ms, latency.max_ms].map(|millis| format!("{millis:.2}")));
        }

        let mut table = Table::new(&heading);
        table.add_row(row);
        table
    }
}

pub(super) async fn run(command: BenchCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let result = match command {
        BenchCommand::Produce(args) => produce(&args, connection, output).await?,
        BenchCommand::Consume(args) => consume(&args, connection, output).await?,
    };
    output.print(&result, || result.table())?;
    if result.is_interrupted { Err(CliError::Interrupted) } else { Ok(()) }
}

async fn produce(args: &ProduceBenchArgs, connection: &ConnectionArgs, output: Output) -> CliResult<BenchResult> {
    let admin = connection.admin().await?;
    let topics = std::slice::from_ref(&args.topic);
    let partition_count = partitions_for_operation(&admin, topics, ALL_PARTITIONS, Some("Write")).await?.len() as i32;
    let producer =
        Producer::start(&admin, &args.topic, partition_count, args.producer.config(Partitioner::Murmur2)).await?;

    let progress = Progress::records(args.count, output.is_json());
    let (in_flight_sender, in_flight_receiver) = mpsc::channel(MAX_IN_FLIGHT_RECORDS);
    let watch = DeliveryWatch::new(&admin, args.producer.linger);
    let start = Instant::now();
    let ((), ack_result) =
        tokio::join!(send(args, producer, in_flight_sender), acknowledge(in_flight_receiver, watch, &progress));
    let elapsed = start.elapsed();
    progress.finish();

    let record_bytes = u64::from(args.record_size);
    let Acknowledgements { records, latencies } = match ack_result {
        Ok(acknowledgements) => acknowledgements,
        Err(error) => return Err(explain_refusal(&admin, &args.topic, "a record", record_bytes, &error.cause).await),
    };
    let result = BenchResult::new(records, records * record_bytes, elapsed, Some(latencies.latency()));
    Ok(BenchResult { is_interrupted: records < args.count, ..result })
}

struct InFlight {
    sent_at: Instant,
    delivery: Delivery,
}

struct Acknowledgements {
    records: u64,
    latencies: Histogram,
}

/// Sends all records. Ends early at a signal, or when a record was refused.
async fn send(args: &ProduceBenchArgs, mut producer: Producer, in_flight: mpsc::Sender<InFlight>) {
    // Random bytes, since zeros would make compression look better than it is.
    let mut value = vec![0; args.record_size as usize];
    rand::rng().fill_bytes(&mut value);
    let value = Bytes::from(value);

    let interrupt = interrupted();
    tokio::pin!(interrupt);
    let start = Instant::now();
    for index in 0..args.count {
        if let Some(send_at) = throttled_until(start, index, args.throughput) {
            tokio::select! {
                () = tokio::time::sleep_until(send_at.into()) => {}
                () = &mut interrupt => return,
            }
        }

        let record = Record { value: Some(value.clone()), ..Record::default() };
        let sent_at = Instant::now();
        let delivery = tokio::select! {
            biased;
            delivery = producer.send(record) => delivery,
            () = &mut interrupt => return,
        };
        // The channel closes when `acknowledge` meets a failed record, and that function returns the error.
        if in_flight.send(InFlight { sent_at, delivery }).await.is_err() {
            return;
        }

        // Yield now and then. If the producer never has to wait, signals and `acknowledge` would otherwise not be polled.
        if index % RECORDS_PER_YIELD == 0 {
            tokio::select! {
                biased;
                () = &mut interrupt => return,
                () = tokio::task::yield_now() => {}
            }
        }
    }
}

/// Until when the record `index` has to wait on an even schedule, or `None` if it may be sent now.
fn throttled_until(start: Instant, index: u64, records_per_second: Option<u64>) -> Option<Instant> {
    let rate = records_per_second?;
    let send_at = start + Duration::from_secs_f64(index as f64 / rate as f64);
    (send_at > Instant::now()).then_some(send_at)
}

/// Waits for acknowledgements in the order of sending. Batches of a partition are acknowledged in order, so the
/// latencies are accurate as long as all partitions are equally fast.
async fn acknowledge(
    mut in_flight: mpsc::Receiver<InFlight>,
    mut watch: DeliveryWatch<'_>,
    progress: &Progress,
) -> Result<Acknowledgements, Arc<DeliveryError>> {
    let mut latencies = Histogram::new();
    let mut records = 0;
    while let Some(InFlight { sent_at, delivery }) = in_flight.recv().await {
        match watch.wait(delivery.acknowledged()).await {
            Ok(()) => {}
            Err(error) if error.is_interruption() => continue,
            Err(error) => return Err(error),
        }
        latencies.record(sent_at.elapsed());
        records += 1;
        if records % RECORDS_PER_PROGRESS_STEP == 0 {
            progress.advance(RECORDS_PER_PROGRESS_STEP);
        }
    }
    Ok(Acknowledgements { records, latencies })
}

struct ReadTotals {
    records: u64,
    bytes: u64,
    started_at: Instant,
    last_batch_at: Instant,
}

impl ReadTotals {
    fn start() -> Self {
        let now = Instant::now();
        Self { records: 0, bytes: 0, started_at: now, last_batch_at: now }
    }

    fn add_batch(&mut self, batch: &[ConsumerRecord]) {
        self.last_batch_at = Instant::now();
        self.records += batch.len() as u64;
        self.bytes += batch.iter().map(key_and_value_bytes).sum::<u64>();
    }

    fn is_stalled(&self) -> bool {
        self.last_batch_at.elapsed() >= STALL_TIMEOUT
    }

    /// The time after the last batch does not count.
    fn result(&self) -> BenchResult {
        let latency = None;
        BenchResult::new(self.records, self.bytes, self.last_batch_at - self.started_at, latency)
    }
}

async fn consume(args: &ConsumeBenchArgs, connection: &ConnectionArgs, output: Output) -> CliResult<BenchResult> {
    let settings = connection.resolved()?;
    let isolation = settings.isolation_level.unwrap_or(IsolationLevel::ReadCommitted);
    let admin = Admin::open(settings).await?;
    let topics = [args.topic.clone()];
    let partitions = partitions_for_operation(&admin, &topics, ALL_PARTITIONS, Some("Read")).await?;
    ReadCheck::start(&admin, partitions.clone()).await?;

    let start_offsets = offsets(&admin, &partitions, OffsetSpec::Earliest).await?;
    let end = if isolation == IsolationLevel::ReadCommitted { OffsetSpec::LastStable } else { OffsetSpec::Latest };
    let end_offsets = offsets(&admin, &partitions, end).await?;
    let available_records = count_offsets(&start_offsets, &end_offsets);
    let wanted_records = args.count.unwrap_or(available_records).min(available_records);
    if wanted_records == 0 {
        return Err(CliError::Text(format!("The topic {} has no records to read.", args.topic)));
    }

    let mut reader = Reader::new(&admin, isolation, OnDeleted::Skip);
    reader.read_all(&start_offsets, &end_offsets);

    let progress = Progress::records(wanted_records, output.is_json());
    let mut totals = ReadTotals::start();
    let mut is_interrupted = false;
    let interrupt = interrupted();
    tokio::pin!(interrupt);

    // `wanted_records` assumes a record at every offset, but compaction and transactions leave fewer.
    while totals.records < wanted_records && !reader.is_at_end() && !totals.is_stalled() {
        let batch = tokio::select! {
            batch = reader.poll(POLL_TIMEOUT) => batch?,
            () = &mut interrupt => {
                is_interrupted = true;
                break;
            }
        };
        if batch.is_empty() {
            continue;
        }

        totals.add_batch(&batch);
        progress.advance(batch.len() as u64);
    }

    progress.finish();
    Ok(BenchResult { is_interrupted, ..totals.result() })
}

fn count_offsets(start_offsets: &Offsets, end_offsets: &Offsets) -> u64 {
    let mut count: i64 = 0;
    for (partition, end_offset) in end_offsets {
        let start_offset = start_offsets.get(partition).copied().unwrap_or(0);
        count += end_offset - start_offset;
    }
    u64::try_from(count).unwrap_or(0)
}

fn key_and_value_bytes(record: &ConsumerRecord) -> u64 {
    let key_bytes = record.key.as_ref().map_or(0, Bytes::len);
    let value_bytes = record.value.as_ref().map_or(0, Bytes::len);
    (key_bytes + value_bytes) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bench_result_has_rates_per_second() {
        let measured = BenchResult::new(2048, 2 << 20, Duration::from_secs(2), None);
        assert_eq!((measured.records_per_second, measured.mib_per_second), (1024.0, 1.0));
        assert!(!measured.table().to_string().contains("P99"));
    }
}
