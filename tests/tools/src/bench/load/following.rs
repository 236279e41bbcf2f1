//! An idempotent producer with a fixed rate for each partition, which follows partitions to their new leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use lockgate_harness::batch::renumber;
use lockgate_harness::moves::{ClusterMetadata, Partition};
use lockgate_harness::requests::{PRODUCE, init_producer_id, topic_name};
use lockgate_harness::until;
use lockgate_harness::wire::Connection;
use parking_lot::Mutex;

use super::produce::Templates;
use super::{Produced, RECORD_BYTES, TIMEOUT, Topic, connect, joined};

const MAX_BATCH_RECORDS: usize = 256;
/// Time between two Metadata requests while a partition has no known leader.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// The producer while it runs.
pub(in crate::bench) struct Following {
    /// A broker that runs until the end.
    seed: SocketAddr,
    /// Time between two requests to one broker.
    interval: Duration,
    producer: (i64, i16),
    began: Instant,
    partitions: Mutex<BTreeMap<Partition, Progress>>,
    templates: Mutex<Templates>,
    is_stopped: AtomicBool,
}

struct Progress {
    records_per_second: f64,
    /// The port of the broker that gets the next batch. An error clears it.
    leader: Option<u16>,
    /// The pending batch with its number of records. It is sent until it is acknowledged.
    batch: Option<(usize, Bytes)>,
    records: usize,
    bytes: u64,
    last_acknowledged: Instant,
    longest_wait: Duration,
}

impl Following {
    /// Writes to each topic with its MiB/s until `work` has ended. Also returns what was acknowledged in each topic.
    pub(in crate::bench) fn run<T>(
        seed: SocketAddr,
        topics: &[(&Topic, f64)],
        interval: Duration,
        work: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<(T, Vec<Produced>)> {
        let producer = until(TIMEOUT, "a producer id is assigned", || init_producer_id(&mut connect(seed).ok()?).ok())?;
        let began = Instant::now();
        let mut partitions = BTreeMap::new();
        for (topic, mib_per_second) in topics {
            let records_per_second = mib_per_second * f64::from(1 << 20) / (RECORD_BYTES * topic.partitions) as f64;
            partitions.extend(
                (0..topic.partitions as i32)
                    .map(|index| ((topic.name.clone(), index), Progress::new(records_per_second, began))),
            );
        }
        let partitions = Mutex::new(partitions);
        let templates = Mutex::default();
        let is_stopped = AtomicBool::new(false);
        let load = Self { seed, interval, producer, began, partitions, templates, is_stopped };
        let done = thread::scope(|scope| {
            let router = scope.spawn(|| load.route());
            let done = work(&load);
            load.is_stopped.store(true, Ordering::Release);
            joined(router).and(done)
        })?;
        Ok((done, topics.iter().map(|(topic, _)| load.produced(topic)).collect()))
    }

    /// MiB/s of each partition.
    pub(in crate::bench) fn rates(&self) -> BTreeMap<Partition, f64> {
        let rate = |progress: &Progress| progress.records_per_second * RECORD_BYTES as f64 / f64::from(1 << 20);
        self.partitions.lock().iter().map(|(partition, progress)| (partition.clone(), rate(progress))).collect()
    }

    /// The acknowledged records so far, relative to those that were due.
    pub(in crate::bench) fn acknowledged_share(&self) -> f64 {
        let partitions = self.partitions.lock();
        let records: usize = partitions.values().map(|progress| progress.records).sum();
        let rate: f64 = partitions.values().map(|progress| progress.records_per_second).sum();
        records as f64 / (rate * self.began.elapsed().as_secs_f64())
    }

    /// Waits until each partition has acknowledged a batch that is sent from now on. Returns the longest time between two
    /// acknowledgements of one partition since the last call.
    pub(in crate::bench) fn take_longest_wait(&self) -> Result<Duration> {
        // The first acknowledgement may be that of a batch in flight.
        for _ in 0..2 {
            let now = Instant::now();
            until(TIMEOUT, "all partitions accept records", || {
                self.partitions.lock().values().all(|progress| progress.last_acknowledged > now).then_some(())
            })?;
        }
        let mut partitions = self.partitions.lock();
        Ok(partitions.values_mut().map(|progress| std::mem::take(&mut progress.longest_wait)).max().unwrap_or_default())
    }

    fn produced(&self, topic: &Topic) -> Produced {
        let mut produced = Produced { elapsed: self.began.elapsed(), ..Produced::default() };
        for ((_, index), progress) in self.partitions.lock().iter().filter(|((name, _), _)| *name == topic.name) {
            produced.records.insert(*index, progress.records as i64);
            produced.bytes += progress.bytes;
        }
        produced
    }

    /// Finds the leaders, and starts a sender for each. After the stop, it goes on until all batches are acknowledged.
    fn route(&self) -> Result<()> {
        let has_ended = AtomicBool::new(false);
        thread::scope(|scope| {
            let mut ports = BTreeSet::new();
            let mut senders = Vec::new();
            let mut connection = None;
            let mut last_running = Instant::now();
            // A sender ends early only with an error.
            while last_running.elapsed() < TIMEOUT && !senders.iter().any(thread::ScopedJoinHandle::is_finished) {
                if !self.is_stopped.load(Ordering::Acquire) {
                    last_running = Instant::now();
                } else if !self.has_batches() {
                    break;
                }
                for port in self.find_leaders(&mut connection).into_iter().filter(|port| ports.insert(*port)) {
                    let has_ended = &has_ended;
                    senders.push(scope.spawn(move || self.send_to(port, has_ended)));
                }
                thread::sleep(RETRY_BACKOFF);
            }
            has_ended.store(true, Ordering::Release);
            senders.into_iter().try_for_each(joined)?;
            ensure!(!self.has_batches(), "the last batches were not acknowledged within {TIMEOUT:?}");
            Ok(())
        })
    }

    fn has_batches(&self) -> bool {
        self.partitions.lock().values().any(|progress| progress.batch.is_some())
    }

    /// Returns the ports of the leaders that it has found.
    fn find_leaders(&self, connection: &mut Option<Connection>) -> Vec<u16> {
        if self.partitions.lock().values().all(|progress| progress.leader.is_some()) {
            return Vec::new();
        }
        let Some(metadata) = with_connection(connection, self.seed, ClusterMetadata::of) else { return Vec::new() };
        let mut found = Vec::new();
        for (partition, progress) in self.partitions.lock().iter_mut().filter(|(_, it)| it.leader.is_none()) {
            progress.leader = metadata.leaders.get(partition).map(|leader| metadata.ports[&leader.broker]);
            found.extend(progress.leader);
        }
        found
    }

    /// Sends to one broker, with one request in flight. Only this thread takes a partition away from that broker.
    fn send_to(&self, port: u16, has_ended: &AtomicBool) -> Result<()> {
        let address = (Ipv4Addr::LOCALHOST, port).into();
        let mut connection = None;
        while !has_ended.load(Ordering::Acquire) {
            let next = Instant::now() + self.interval;
            if let Some(request) = self.next_request(port) {
                match with_connection(&mut connection, address, |connection| connection.call(&request, PRODUCE)) {
                    Some(response) => self.handle_response(&response)?,
                    None => {
                        for progress in self.partitions.lock().values_mut() {
                            progress.leader.take_if(|leader| *leader == port);
                        }
                    }
                }
            }
            thread::sleep(next.saturating_duration_since(Instant::now()));
        }
        Ok(())
    }

    fn next_request(&self, port: u16) -> Option<ProduceRequest> {
        let mut topics = BTreeMap::<String, Vec<_>>::new();
        for ((topic, index), progress) in self.partitions.lock().iter_mut().filter(|(_, it)| it.leader == Some(port)) {
            let due = (self.began.elapsed().as_secs_f64() * progress.records_per_second) as usize;
            let records = due.saturating_sub(progress.records).min(MAX_BATCH_RECORDS);
            if progress.batch.is_none() && records > 0 && !self.is_stopped.load(Ordering::Acquire) {
                let mut batch = self.templates.lock().batch(*index, records);
                renumber(&mut batch, self.producer.0, self.producer.1, progress.records as i32);
                progress.batch = Some((records, batch.freeze()));
            }
            if let Some((_, batch)) = &progress.batch {
                let data = PartitionProduceData::default().with_index(*index).with_records(Some(batch.clone()));
                topics.entry(topic.clone()).or_default().push(data);
            }
        }
        let topics: Vec<_> = topics
            .into_iter()
            .map(|(name, data)| TopicProduceData::default().with_name(topic_name(&name)).with_partition_data(data))
            .collect();
        (!topics.is_empty())
            .then(|| ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(topics))
    }

    fn handle_response(&self, response: &ProduceResponse) -> Result<()> {
        let mut partitions = self.partitions.lock();
        for topic in &response.responses {
            for result in &topic.partition_responses {
                let partition = (topic.name.0.to_string(), result.index);
                let Some(progress) = partitions.get_mut(&partition) else { continue };
                if let Some(error) = ResponseError::try_from_code(result.error_code) {
                    ensure!(error.is_retriable(), "{}-{} refuses a batch: {error:?}", partition.0, partition.1);
                    progress.leader = None;
                } else if let Some((records, batch)) = progress.batch.take() {
                    progress.records += records;
                    progress.bytes += batch.len() as u64;
                    progress.longest_wait = progress.longest_wait.max(progress.last_acknowledged.elapsed());
                    progress.last_acknowledged = Instant::now();
                }
            }
        }
        Ok(())
    }
}

impl Progress {
    fn new(records_per_second: f64, began: Instant) -> Self {
        let last_acknowledged = began;
        let longest_wait = Duration::ZERO;
        Self { records_per_second, leader: None, batch: None, records: 0, bytes: 0, last_acknowledged, longest_wait }
    }
}

/// Connects if necessary, and closes the connection if `call` fails.
fn with_connection<T>(
    connection: &mut Option<Connection>,
    address: SocketAddr,
    call: impl FnOnce(&mut Connection) -> Result<T>,
) -> Option<T> {
    let mut open = connection.take().or_else(|| connect(address).ok())?;
    let response = call(&mut open).ok()?;
    *connection = Some(open);
    Some(response)
}
