//! A broker whose bucket takes 50 ms or 5 ms for every request: throughput, and how long a producer waits with each flush interval.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use rand::RngExt;

use super::measure::{Cost, Latency, fill_page_cache, mib};
use super::metered::{MeteredCluster, Setup};
use super::store::Delays;
use lockgate_harness::batch::Batch;
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, produce, produce_request, produced};
use lockgate_harness::wire::{Connection, frame};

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
/// Merges count as complete when they have written nothing for this long.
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

fn start(request_ms: u64, flush_interval_ms: u64) -> Result<MeteredCluster> {
    let request = Duration::from_millis(request_ms);
    let delays = Delays { write: request, read: request };
    let interval = format!("flush_interval_ms = {flush_interval_ms}");
    let cluster = MeteredCluster::start(Setup { settings: &[&interval], delays, ..Setup::default() })?;
    cluster.create_topic(TOPIC, PARTITIONS as usize)?;
    Ok(cluster)
}

fn records(count: usize) -> Bytes {
    Batch::of(std::iter::repeat_n(Bytes::from(vec![b'x'; RECORD]), count)).encode().freeze()
}

fn throughput(mib_wanted: usize) -> Result<()> {
    let cluster = start(50, 100)?;
    let broker = &cluster.brokers[0];
    let folder = tempfile::tempdir()?;
    fill_page_cache(folder.path())?;

    let total = (mib_wanted << 20) / (RECORDS * RECORD) / PRODUCERS;
    let (refused, cost) = Cost::of(broker, || {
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

    cluster.wait_for_merges(QUIET)?;
    let asked = cluster.store.counts().total();
    println!(
        "for each byte of records {:.1} written to the bucket and {:.1} read, for each MiB {:.2} PUT and {:.2} GET",
        mib(asked.written_bytes) / sent,
        mib(asked.read_bytes) / sent,
        asked.puts as f64 / sent,
        asked.gets as f64 / sent,
    );
    Ok(())
}

/// Sends batches until all are acknowledged. Returns the number of retries.
fn send(mut connection: Connection, partition: i32, total: usize) -> Result<usize> {
    let bytes = frame(&produce_request(TOPIC, partition, ACKS_ALL, records(RECORDS)), PRODUCE, 1)?;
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
    let cluster = start(request_ms, flush_interval_ms)?;
    let broker = &cluster.brokers[0];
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
