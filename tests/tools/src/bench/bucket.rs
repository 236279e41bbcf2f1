//! A broker whose bucket takes 50 ms or 5 ms for every request (`slow_bucket`, an example of the broker's crate): throughput,
//! and how long a producer waits with each flush interval.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, ProduceRequest};
use rand::Rng;

use super::measure::{Cost, Latency, fill_page_cache, mib};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::requests::{PRODUCE, produce, produce_request, produced, topic_name};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, check, frame};

const TOPIC: &str = "bench-bucket";
const PARTITIONS: i32 = 16;
const PRODUCERS: usize = 64;
const RECORD: usize = 1024;
/// Records of one batch.
const RECORDS: usize = 64;
/// In-flight requests per producer, the default of clients.
const WINDOW: usize = 5;
/// MiB of records, all producers together.
pub const MIB: usize = 2048;
/// Time limit of merging files after the last record, and how long nothing must be written until merging counts as
/// complete.
const MERGING: Duration = Duration::from_secs(120);
const QUIET: Duration = Duration::from_secs(6);
/// Measured waits for each flush interval, and the number of concurrent producers.
const WAITS: usize = 25;
const WAITING: usize = 8;

/// Prints both tables.
pub fn run(mib: usize) -> Result<()> {
    throughput(mib)?;
    println!("\n{:<40} {:>10} {:>10}", "acks=all, 1 KiB", "p50 ms", "p99 ms");
    for (request_ms, interval_ms) in [(50, 20), (50, 100), (50, 250), (5, 10)] {
        let Latency { p50, p99 } = waits(request_ms, interval_ms)?;
        let setting = format!("requests of {request_ms} ms, flush every {interval_ms} ms");
        println!("{setting:<40} {p50:>10.0} {p99:>10.0}");
    }
    println!();
    Ok(())
}

fn start(request_ms: u64, flush_interval_ms: u64) -> Result<Broker> {
    let [port] = free_ports();
    let cluster = format!(
        "\n[cluster]\nurl = \"s3://memory\"\nbind = \"127.0.0.1:{port}\"\nadvertised = \"127.0.0.1:{port}\"\nflush_interval_ms = {flush_interval_ms}\n"
    );
    let program = Some("examples/slow_bucket".to_owned());
    let environment = vec![("BUCKET_MS", request_ms.to_string())];
    let options = Options { plaintext: true, program, tables: vec![cluster], environment, ..Options::default() };
    let broker = Broker::start(&options)?;
    let topic = CreatableTopic::default().with_name(topic_name(TOPIC)).with_num_partitions(PARTITIONS);
    let request =
        CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(-1)]).with_timeout_ms(30_000);
    let mut connection = Connection::plain(broker.plaintext_address())?;
    let made = connection.call(&request, 7)?;
    check(made.topics.first().context("the response lacks the topic")?.error_code, "CreateTopics")?;
    for partition in 0..PARTITIONS {
        until(Duration::from_secs(30), "the partition has a leader", || {
            produce(&mut connection, TOPIC, partition, records(1)).ok()
        })?;
    }
    Ok(broker)
}

fn records(count: usize) -> Bytes {
    Batch::of(std::iter::repeat_n(Bytes::from(vec![b'x'; RECORD]), count)).encode().freeze()
}

fn throughput(mib_wanted: usize) -> Result<()> {
    let broker = start(50, 100)?;
    let folder = tempfile::tempdir()?;
    fill_page_cache(folder.path())?;
    let total = (mib_wanted << 20) / (RECORDS * RECORD) / PRODUCERS;
    let (refused, cost) = Cost::of(&broker, || {
        let each = |index| {
            let address = broker.plaintext_address();
            move || send(Connection::plain(address)?, index as i32 % PARTITIONS, total)
        };
        let sending: Vec<_> = (0..PRODUCERS).map(|index| thread::spawn(each(index))).collect();
        let ended = sending.into_iter().map(|one| one.join().map_err(|_| anyhow::anyhow!("a producer panicked"))?);
        ended.sum::<Result<usize>>()
    })?;
    let sent = mib((total * PRODUCERS * RECORDS * RECORD) as u64);
    println!(
        "{PRODUCERS} producers, acks=all, 1 KiB: {:.0} MiB/s (goal 100), CPU {:.2} s/GiB, resident {:.0} MiB, {refused} batches sent again",
        sent / cost.elapsed.as_secs_f64(),
        cost.cpu / (sent / 1024.0),
        mib(broker.usage()?.resident_bytes),
    );
    let asked = BucketRequests::when_quiet(&broker)?;
    println!(
        "for each byte of records {:.1} written to the bucket and {:.1} read, for each MiB {:.2} PUT and {:.2} GET",
        mib(asked.put_bytes) / sent,
        mib(asked.got_bytes) / sent,
        asked.puts as f64 / sent,
        asked.gets as f64 / sent,
    );
    Ok(())
}

/// Requests to the bucket since the broker started.
#[derive(Clone, Copy, PartialEq)]
struct BucketRequests {
    puts: u64,
    gets: u64,
    put_bytes: u64,
    got_bytes: u64,
}

impl BucketRequests {
    fn of(broker: &Broker) -> Result<Self> {
        let metrics = broker.metrics()?;
        let total = |name: &str| {
            let line = metrics.lines().find_map(|line| line.strip_prefix(name)).context("a metric is missing")?;
            anyhow::Ok(line.trim().parse()?)
        };
        Ok(Self {
            puts: total("lockgate_bucket_requests_total{kind=\"put\"}")?,
            gets: total("lockgate_bucket_requests_total{kind=\"get\"}")?,
            put_bytes: total("lockgate_bucket_transferred_bytes_total{kind=\"put\"}")?,
            got_bytes: total("lockgate_bucket_transferred_bytes_total{kind=\"get\"}")?,
        })
    }

    /// The requests after merging has ended. It goes on for a while after the last record.
    fn when_quiet(broker: &Broker) -> Result<Self> {
        let mut last = Self::of(broker)?;
        until(MERGING, "nothing more is written to the bucket", || {
            thread::sleep(QUIET);
            let now = Self::of(broker).ok()?;
            (std::mem::replace(&mut last, now).put_bytes == now.put_bytes).then_some(now)
        })
    }
}

/// Sends batches until all are acknowledged. Returns the number of retries.
fn send(mut connection: Connection, partition: i32, total: usize) -> Result<usize> {
    let bytes = frame(&produce_request(TOPIC, partition, -1, records(RECORDS)), PRODUCE, 1)?;
    let mut under_way = 0;
    let mut acknowledged = 0;
    let mut refused = 0;
    while acknowledged < total {
        while under_way < WINDOW && acknowledged + under_way < total {
            connection.send_raw(&bytes)?;
            under_way += 1;
        }
        let (code, _) = produced(&connection.answer::<ProduceRequest>(PRODUCE, 1)?)?;
        under_way -= 1;
        if code == 0 {
            acknowledged += 1;
        } else {
            refused += 1;
            ensure!(refused < 10 * total, "the broker refuses with error {code}");
            thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(refused)
}

/// How long single records wait that are sent at random times.
fn waits(request_ms: u64, flush_interval_ms: u64) -> Result<Latency> {
    let broker = start(request_ms, flush_interval_ms)?;
    let each = |index| {
        let address = broker.plaintext_address();
        move || -> Result<Vec<f64>> {
            let mut connection = Connection::plain(address)?;
            let mut waited = Vec::with_capacity(WAITS);
            for _ in 0..WAITS {
                thread::sleep(Duration::from_millis(rand::rng().random_range(0..=flush_interval_ms)));
                let began = Instant::now();
                produce(&mut connection, TOPIC, index, records(1))?;
                waited.push(began.elapsed().as_secs_f64() * 1e3);
            }
            Ok(waited)
        }
    };
    let waiting: Vec<_> = (0..WAITING).map(|index| thread::spawn(each(index as i32))).collect();
    let ended = waiting.into_iter().map(|one| one.join().map_err(|_| anyhow::anyhow!("a producer panicked"))?);
    Ok(Latency::of(ended.collect::<Result<Vec<_>>>()?.concat()))
}
