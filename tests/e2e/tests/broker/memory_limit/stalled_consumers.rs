//! Consumers that fetch, and then stop reading their sockets.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use lockgate_harness::arguments::{Brokers, Consumers, MaxBytes, Offset, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::batch::{self, Batch};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::requests::{FETCH, fetch, fetch_request, produce};
use lockgate_harness::share::{self, ShareMember};
use lockgate_harness::wire::{Connection, tls_config};
use lockgate_harness::{step, until};
use uuid::Uuid;

const MIB: u64 = 1 << 20;
/// Each partition of this topic has one batch.
const BACKLOG: &str = "backlog";
/// This is more than the buffers of both sockets take.
const BATCH_BYTES: usize = 7_000_000;
const SMALL_BATCHES: &str = "small";
const SMALL_BATCH_COUNT: i64 = 10;
/// No fetch ends by its time during a test.
const WAIT_MS: i32 = 300_000;
const TIMEOUT: Duration = Duration::from_secs(240);
const DISCONNECTED: &str = "the client does not read its response";

fn options(cache_bytes: u64) -> Options {
    // A short lease could expire while a busy machine loads the backlogs, which would end the waiting fetches.
    let cluster = vec![format!("cache_bytes = {cache_bytes}")];
    Options { plaintext: true, real_timing: true, cluster, ..Options::default() }
}

/// Even numbers connect without TLS.
fn connect(broker: &Broker, number: i32) -> Result<Connection> {
    if number % 2 == 0 {
        return Connection::plain(broker.plaintext_address());
    }
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)
}

/// Its bytes show if a part is lost or repeated.
fn large_value() -> Bytes {
    (0..BATCH_BYTES).map(|index| (index % 251) as u8).collect()
}

fn create_backlog(broker: &Broker, partitions: impl Into<Partitions>) -> Result<Uuid> {
    let Partitions(partitions) = partitions.into();
    Operator::of(broker)?.create_topic(BACKLOG, partitions, &[("max.message.bytes", "8000000")])
}

fn store(broker: &Broker, topic: &str, partition: impl Into<PartitionIndex>, batch: &Bytes) -> Result<i64> {
    let PartitionIndex(partition) = partition.into();
    let mut connection = Connection::plain(broker.plaintext_address())?;
    until(TIMEOUT, "the batch is stored", || produce(&mut connection, topic, partition, batch.clone()).ok())
}

/// Stores the backlog, and restarts the broker, so that the records are only in the bucket. Returns the topic's id.
fn move_backlog_to_bucket(broker: &mut Broker, partitions: impl Into<Partitions>) -> Result<Uuid> {
    let Partitions(partitions) = partitions.into();
    let topic_id = create_backlog(broker, partitions)?;
    let batch = Batch::of([large_value()]).encode().freeze();
    for partition in 0..partitions {
        store(broker, BACKLOG, partition, &batch)?;
    }
    broker.stop()?;
    broker.start_again()?;

    let mut connection = Connection::plain(broker.plaintext_address())?;
    for partition in 0..partitions {
        let is_open = |connection: &mut Connection| {
            fetch(connection, BACKLOG, partition, Offset(1), WaitMs(0)).is_ok_and(|end| end.code == 0)
        };
        until(TIMEOUT, "the partition is open", || is_open(&mut connection).then_some(()))?;
    }
    Ok(topic_id)
}

fn backlog_fetch(partition: impl Into<PartitionIndex>) -> FetchRequest {
    let PartitionIndex(partition) = partition.into();
    fetch_request(BACKLOG, partition, Offset(0), WAIT_MS, MaxBytes(50 << 20))
}

/// A consumer that has sent a fetch, and reads no records.
struct StalledConsumer {
    connection: Connection,
    /// `None` for a member of a share group.
    fetch: Option<FetchRequest>,
    correlation: i32,
    /// Whether the broker has begun to send its records.
    is_served: bool,
    first_bytes_at: Option<Instant>,
}

impl StalledConsumer {
    fn start(mut connection: Connection, fetch: FetchRequest) -> Result<Self> {
        let correlation = connection.send(&fetch, FETCH)?;
        Ok(Self { connection, fetch: Some(fetch), correlation, is_served: false, first_bytes_at: None })
    }

    /// Looks at the start of the response. As with any client, a fetch that is answered without records is repeated.
    fn check(&mut self) -> Result<()> {
        let mut start = [0; 4_096];
        let socket = self.connection.socket();
        socket.set_nonblocking(true)?;
        let received_bytes = socket.peek(&mut start).unwrap_or(0);
        socket.set_nonblocking(false)?;
        if self.is_served || received_bytes == 0 {
            return Ok(());
        }

        if let Some(fetch) = &self.fetch
            && received_bytes < start.len()
        {
            // The records may follow their header a moment later.
            if self.first_bytes_at.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(10) {
                return Ok(());
            }

            self.first_bytes_at = None;
            let response = self.connection.answer::<FetchRequest>(FETCH, self.correlation)?;
            let partition = &response.responses[0].partitions[0];
            if partition.records.as_ref().is_none_or(Bytes::is_empty) {
                println!("a fetch is repeated after error {}", partition.error_code);
                self.correlation = self.connection.send(fetch, FETCH)?;
                return Ok(());
            }
        }
        self.is_served = true;
        Ok(())
    }

    fn read_backlog(&mut self) -> Result<()> {
        let response = self.connection.answer::<FetchRequest>(FETCH, self.correlation)?;
        let records = response.responses[0].partitions[0].records.clone().unwrap_or_default();
        let values: Vec<_> = batch::parse(records).0.iter().map(|batch| batch.values()).collect();
        ensure!(values == [Some(vec![large_value()])], "the response has other records");
        Ok(())
    }
}

/// Waits until at least `count` consumers are served, and returns their number.
fn wait_until_served(consumers: &mut [StalledConsumer], count: usize) -> Result<usize> {
    until(TIMEOUT, "the responses have begun", || {
        if let Err(error) = consumers.iter_mut().try_for_each(StalledConsumer::check) {
            return Some(Err(error));
        }
        let served = consumers.iter().filter(|consumer| consumer.is_served).count();
        (served >= count).then_some(Ok(served))
    })?
}

fn stall_on_backlogs(Consumers(consumers): Consumers, cache_bytes: u64) -> Result<()> {
    step("store the backlogs");
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options(cache_bytes))?;
    let broker = &mut cluster.brokers[0];
    let operator = Operator::of(broker)?;
    operator.configure_group(BACKLOG, &[("share.auto.offset.reset", "earliest")])?;
    operator.create_topic(SMALL_BATCHES, Partitions(1), &[])?;
    for _ in 0..SMALL_BATCH_COUNT {
        store(broker, SMALL_BATCHES, PartitionIndex(0), &Batch::of([vec![b'x'; 10_000]]).encode().freeze())?;
    }
    let topic_id = move_backlog_to_bucket(broker, consumers)?;

    step("connect");
    let mut reader = connect(broker, 0)?;
    let connections = (0..consumers).map(|number| connect(broker, number)).collect::<Result<Vec<_>>>()?;
    let members: Vec<_> = (0..4).map(|_| ShareMember::new(BACKLOG, BACKLOG, topic_id)).collect();
    for member in &members {
        member.join(&mut reader)?;
    }
    let mut share_fetches = Vec::new();
    for (partition, member) in (0..).zip(&members) {
        share_fetches.push(member.session(connect(broker, 0)?, [partition]).next_fetch(&[], WAIT_MS));
    }
    // This resets the peak to the present size.
    std::fs::write(format!("/proc/{}/clear_refs", broker.process_id()?), "5")?;
    let bytes_before = broker.usage()?.resident_bytes;

    step("fetch and stop reading");
    let mut stalled = Vec::new();
    for (partition, mut connection) in (0..).zip(connections) {
        stalled.push(match share_fetches.get(partition as usize) {
            Some(share_fetch) => {
                let correlation = connection.send(share_fetch, share::VERSION)?;
                StalledConsumer { connection, fetch: None, correlation, is_served: false, first_bytes_at: None }
            }
            None => StalledConsumer::start(connection, backlog_fetch(partition))?,
        });
    }
    wait_until_served(&mut stalled, 2)?;

    step("read another backlog meanwhile");
    reader.set_timeout(TIMEOUT)?;
    let mut offset = 0;
    while offset < SMALL_BATCH_COUNT {
        // As with any client, a fetch is repeated while the partition opens or the broker renews its lease.
        let fetched = until(TIMEOUT, "the fetch succeeds", || {
            fetch(&mut reader, SMALL_BATCHES, PartitionIndex(0), offset, WAIT_MS)
                .ok()
                .filter(|fetched| fetched.code == 0)
        })?;
        offset += batch::parse(fetched.records).0.len() as i64;
    }
    let answered_before_reader = wait_until_served(&mut stalled, 0)?;

    step("wait until each has had its turn");
    wait_until_served(&mut stalled, consumers as usize)?;
    let peak_bytes = broker.usage()?.peak_bytes;
    let figures = format!(
        "from {} to {} MiB; the reader has finished after {answered_before_reader} of {consumers} responses",
        bytes_before / MIB,
        peak_bytes / MIB
    );
    println!("{figures}");
    // The allocator keeps freed memory for a while, and the size includes the pages of the program.
    ensure!(peak_bytes < bytes_before + 2 * cache_bytes, "{figures}");
    ensure!(answered_before_reader < stalled.len(), "{figures}");
    ensure!(broker.log_text().contains(DISCONNECTED), "{}", broker.log_tail());
    Ok(())
}

#[test]
fn backlogs_of_stalled_consumers_stay_within_the_cache() -> Result<()> {
    stall_on_backlogs(Consumers(24), 64 * MIB)
}

#[test]
#[ignore = "stores 1.3 GB, and takes three minutes: make test-damage"]
fn backlogs_of_180_stalled_consumers_stay_within_the_default_cache() -> Result<()> {
    stall_on_backlogs(Consumers(180), 128 * MIB)
}

#[test]
fn fetch_stops_waiting_for_min_bytes_when_others_need_its_memory() -> Result<()> {
    // There is memory for two of the three batches.
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options(32 * MIB))?;
    let broker = &mut cluster.brokers[0];
    move_backlog_to_bucket(broker, Partitions(3))?;

    let mut consumers = Vec::new();
    for partition in 0..3 {
        consumers.push(StalledConsumer::start(connect(broker, 0)?, backlog_fetch(partition).with_min_bytes(50 << 20))?);
    }
    wait_until_served(&mut consumers, 1)?;
    Ok(())
}

#[test]
fn stalled_consumers_of_the_newest_records_are_disconnected() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| options(128 * MIB))?;
    let broker = &cluster.brokers[0];
    create_backlog(broker, Partitions(1))?;
    store(broker, BACKLOG, PartitionIndex(0), &Batch::of([large_value()]).encode().freeze())?;

    let mut stalled = Vec::new();
    for _ in 0..40 {
        let mut consumer = connect(broker, 0)?;
        consumer.send(&backlog_fetch(PartitionIndex(0)), FETCH)?;
        stalled.push(consumer);
    }
    until(TIMEOUT, "a consumer is disconnected", || broker.log_text().contains(DISCONNECTED).then_some(()))
}

#[test]
fn single_broker_keeps_no_records_for_stalled_consumers_and_lets_them_continue() -> Result<()> {
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    create_backlog(&broker, Partitions(1))?;
    store(&broker, BACKLOG, PartitionIndex(0), &Batch::of([large_value()]).encode().freeze())?;
    let connections = (0..24).map(|number| connect(&broker, number)).collect::<Result<Vec<_>>>()?;
    let bytes_before = broker.usage()?.anonymous_bytes;

    let mut stalled = Vec::new();
    for connection in connections {
        stalled.push(StalledConsumer::start(connection, backlog_fetch(PartitionIndex(0)))?);
    }
    wait_until_served(&mut stalled, 24)?;
    // The pause is longer than that after which a client counts as stalled.
    std::thread::sleep(Duration::from_secs(4));
    let added_bytes = broker.usage()?.anonymous_bytes.saturating_sub(bytes_before);
    println!("{} KiB more", added_bytes >> 10);
    ensure!(added_bytes < 24 * MIB, "{added_bytes} bytes more");

    for consumer in &mut stalled[..2] {
        consumer.read_backlog()?;
    }
    ensure!(!broker.log_text().contains(DISCONNECTED), "{}", broker.log_tail());
    Ok(())
}
