//! Producers with `acks=all`: at full speed, or at a fixed rate.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use lockgate_harness::batch::{Batch, now_ms, renumber, seal};
use lockgate_harness::requests::{PRODUCE, init_producer_id, topic_name};
use lockgate_harness::wire::{Connection, check, frame};
use rand::Rng;

use super::{RECORD_BYTES, Topic, connect, in_parallel, joined, partition_mark};

/// Producers of a load. Each has a connection to every leader, and writes to all partitions.
const PRODUCERS: usize = 4;
/// The most requests that a broker reads ahead from a connection.
const FLOOD_WINDOW: usize = 64;
/// Records of one request. With [`PRODUCERS`] and [`FLOOD_WINDOW`], 64 MiB are in flight to each broker.
const FLOOD_REQUEST_RECORDS: usize = 256;
/// The Java producer's `max.in.flight.requests.per.connection`, `linger.ms`, and the records in its `max.request.size`.
const STEADY_WINDOW: usize = 5;
const LINGER: Duration = Duration::from_millis(5);
const STEADY_REQUEST_RECORDS: usize = 1_000;

/// Producers that send as fast as the brokers allow.
#[derive(Clone, Copy, Debug)]
pub(in crate::bench) struct Flood {
    pub(in crate::bench) bytes: u64,
    pub(in crate::bench) batch_records: usize,
}

/// Idempotent producers with a fixed rate that batch like the Java producer: a request has the records that arrived while
/// the producer waited, in at most one batch for each partition.
#[derive(Clone, Copy, Debug)]
pub(in crate::bench) struct Steady {
    pub(in crate::bench) mib_per_second: f64,
    pub(in crate::bench) duration: Duration,
    /// The records in `batch.size`.
    pub(in crate::bench) batch_records: usize,
    pub(in crate::bench) linger: Duration,
    /// With keys, each record goes to another partition. Without, a batch is filled first.
    pub(in crate::bench) has_keys: bool,
}

/// What producers saw.
#[derive(Clone, Debug, Default)]
pub(in crate::bench) struct Produced {
    /// Size of the acknowledged batches.
    pub(in crate::bench) bytes: u64,
    pub(in crate::bench) batches: u64,
    /// Acknowledged records of each partition.
    pub(in crate::bench) records: BTreeMap<i32, i64>,
    pub(in crate::bench) refused_batches: u64,
    pub(in crate::bench) first_refusal: Option<String>,
    pub(in crate::bench) elapsed: Duration,
    /// The longest time between two acknowledgements on one connection.
    pub(in crate::bench) longest_wait: Duration,
    /// The time from the creation of each request's oldest record to the response (milliseconds).
    pub(in crate::bench) latencies: Vec<f64>,
}

impl Produced {
    pub(in crate::bench) fn merge(mut self, other: Self) -> Self {
        for (partition, count) in &other.records {
            *self.records.entry(*partition).or_default() += count;
        }
        self.latencies.extend(other.latencies);
        Self {
            bytes: self.bytes + other.bytes,
            batches: self.batches + other.batches,
            refused_batches: self.refused_batches + other.refused_batches,
            first_refusal: self.first_refusal.or(other.first_refusal),
            elapsed: self.elapsed.max(other.elapsed),
            longest_wait: self.longest_wait.max(other.longest_wait),
            ..self
        }
    }
}

/// An encoded request.
struct Request {
    frame: BytesMut,
    /// Partition, records and bytes of each batch.
    batches: Vec<(i32, usize, usize)>,
}

impl Request {
    fn of(topic: &Topic, batches: Vec<(i32, usize, BytesMut)>) -> Result<Arc<Self>> {
        let sizes = batches.iter().map(|(partition, records, batch)| (*partition, *records, batch.len())).collect();
        let data = batches.into_iter().map(|(partition, _, batch)| {
            PartitionProduceData::default().with_index(partition).with_records(Some(batch.freeze()))
        });
        let data = TopicProduceData::default().with_name(topic_name(&topic.name)).with_partition_data(data.collect());
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![data]);
        Ok(Arc::new(Self { frame: frame(&request, PRODUCE, 1)?, batches: sizes }))
    }
}

/// Encodes a batch of each size once.
#[derive(Default)]
pub(super) struct Templates(BTreeMap<usize, BytesMut>);

impl Templates {
    /// A batch with this many records for a partition. Its CRC is not valid yet.
    pub(super) fn batch(&mut self, partition: i32, records: usize) -> BytesMut {
        let encode = || {
            let mut values = vec![0; records * RECORD_BYTES];
            rand::rng().fill_bytes(&mut values);
            Batch::of(values.chunks(RECORD_BYTES).map(Bytes::copy_from_slice)).encode()
        };
        let mut batch = self.0.entry(records).or_insert_with(encode).clone();
        let mark = partition_mark(batch.len());
        batch[mark].copy_from_slice(&partition.to_be_bytes());
        batch
    }
}

impl Flood {
    pub(in crate::bench) fn run(self, topic: &Topic) -> Result<Produced> {
        let results = in_parallel(&topic.leaders, |(leader, partitions)| {
            let requests = self.prepare(topic, partitions)?;
            let request_bytes = requests[0].batches.len() * self.batch_records * RECORD_BYTES;
            let count = (self.bytes as usize * partitions.len() / topic.partitions).div_ceil(request_bytes);
            in_parallel(0..PRODUCERS.min(count), |producer| {
                let mut own = requests.iter().cycle().take(count).skip(producer).step_by(PRODUCERS);
                let next = || Ok(own.next().map(|request| (request.clone(), Instant::now())));
                pipeline(connect(*leader)?, FLOOD_WINDOW, OnRefusal::Continue, next)
            })
        })?;
        Ok(results.into_iter().flatten().fold(Produced::default(), Produced::merge))
    }

    /// Requests that together have one batch for each partition.
    fn prepare(self, topic: &Topic, partitions: &[i32]) -> Result<Vec<Arc<Request>>> {
        let mut templates = Templates::default();
        let mut batch = |partition: &i32| {
            let mut batch = templates.batch(*partition, self.batch_records);
            seal(&mut batch);
            (*partition, self.batch_records, batch)
        };
        let chunks = partitions.chunks(FLOOD_REQUEST_RECORDS.div_ceil(self.batch_records));
        chunks.map(|partitions| Request::of(topic, partitions.iter().map(&mut batch).collect())).collect()
    }
}

impl Steady {
    /// Producers with the Java producer's default settings, and records without keys.
    pub(in crate::bench) fn new(mib_per_second: f64, duration: Duration) -> Self {
        Self { mib_per_second, duration, batch_records: 15, linger: LINGER, has_keys: false }
    }

    pub(in crate::bench) fn run(self, topic: &Topic) -> Result<Produced> {
        let connections = topic.leaders.iter().flat_map(|leader| (0..PRODUCERS).map(move |index| (leader, index)));
        let results = in_parallel(connections, |((leader, partitions), index)| {
            let mut connection = connect(*leader)?;
            let share = partitions.len() as f64 / (topic.partitions * PRODUCERS) as f64;
            let mut accumulator = Accumulator {
                load: self,
                topic,
                partitions,
                first_partition: index * partitions.len() / PRODUCERS,
                records_per_second: self.mib_per_second * share * f64::from(1 << 20) / RECORD_BYTES as f64,
                producer: init_producer_id(&mut connection)?,
                began: Instant::now(),
                sent: 0,
                sequences: BTreeMap::new(),
                templates: Templates::default(),
            };
            // After a refusal, all later sequence numbers of that partition would be refused too.
            pipeline(connection, STEADY_WINDOW, OnRefusal::Stop, || accumulator.next_request())
        })?;
        Ok(results.into_iter().fold(Produced::default(), Produced::merge))
    }
}

/// The records of one steady producer for one leader.
struct Accumulator<'a> {
    load: Steady,
    topic: &'a Topic,
    partitions: &'a [i32],
    first_partition: usize,
    records_per_second: f64,
    producer: (i64, i16),
    began: Instant,
    sent: usize,
    sequences: BTreeMap<i32, i32>,
    templates: Templates,
}

impl Accumulator<'_> {
    /// Waits for the next records. Also returns when the oldest of them was created.
    fn next_request(&mut self) -> Result<Option<(Arc<Request>, Instant)>> {
        let total = (self.load.duration.as_secs_f64() * self.records_per_second) as usize;
        if self.sent >= total {
            return Ok(None);
        }

        let oldest = self.began + Duration::from_secs_f64(self.sent as f64 / self.records_per_second);
        thread::sleep((oldest + self.load.linger).saturating_duration_since(Instant::now()));
        let created = (self.began.elapsed().as_secs_f64() * self.records_per_second) as usize + 1;
        let run = if self.load.has_keys { 1 } else { self.load.batch_records };
        let mut counts = BTreeMap::<i32, usize>::new();
        for record in (self.sent..created.min(total)).take(STEADY_REQUEST_RECORDS) {
            let partition = self.partitions[(self.first_partition + record / run) % self.partitions.len()];
            let count = counts.entry(partition).or_default();
            if *count == self.load.batch_records {
                break;
            }
            *count += 1;
            self.sent += 1;
        }

        let timestamp = (now_ms() - oldest.elapsed().as_millis() as i64).to_be_bytes();
        let batches = counts.into_iter().map(|(partition, records)| {
            let mut batch = self.templates.batch(partition, records);
            let sequence = self.sequences.entry(partition).or_default();
            // The first and the largest timestamp.
            batch[27..35].copy_from_slice(&timestamp);
            batch[35..43].copy_from_slice(&timestamp);
            renumber(&mut batch, self.producer.0, self.producer.1, *sequence);
            *sequence += records as i32;
            (partition, records, batch)
        });
        Ok(Some((Request::of(self.topic, batches.collect())?, oldest)))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OnRefusal {
    Continue,
    Stop,
}

/// Sends requests with at most `window` in flight. `next` is called when one may be sent.
fn pipeline(
    connection: Connection,
    window: usize,
    on_refusal: OnRefusal,
    mut next: impl FnMut() -> Result<Option<(Arc<Request>, Instant)>>,
) -> Result<Produced> {
    let mut socket = connection.socket().try_clone()?;
    let (release, free) = mpsc::channel();
    let (sent, in_flight) = mpsc::channel();
    (0..window).try_for_each(|_| release.send(()))?;
    thread::scope(|scope| {
        let receiver = scope.spawn(move || {
            let mut connection = connection;
            let produced = receive(&mut connection, &in_flight, &release, on_refusal);
            // Ends a write that waits for the broker.
            let _ = connection.socket().shutdown(Shutdown::Both);
            produced
        });
        while free.recv().is_ok()
            && let Some((request, created)) = next()?
        {
            // The receiver reports why the connection has ended.
            if sent.send((request.clone(), created)).is_err() || socket.write_all(&request.frame).is_err() {
                break;
            }
        }
        drop(sent);
        joined(receiver)
    })
}

fn receive(
    connection: &mut Connection,
    in_flight: &Receiver<(Arc<Request>, Instant)>,
    release: &Sender<()>,
    on_refusal: OnRefusal,
) -> Result<Produced> {
    let mut produced = Produced::default();
    let began = Instant::now();
    for (request, created) in in_flight {
        let response = connection.answer::<ProduceRequest>(PRODUCE, 1)?;
        let elapsed = began.elapsed();
        produced.longest_wait = produced.longest_wait.max(elapsed - produced.elapsed);
        produced.elapsed = elapsed;
        produced.latencies.push(created.elapsed().as_secs_f64() * 1e3);

        let mut refused = Vec::new();
        for partition in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
            if let Err(error) = check(partition.error_code, "Produce") {
                produced.first_refusal.get_or_insert_with(|| error.to_string());
                produced.refused_batches += 1;
                refused.push(partition.index);
            }
        }

        for (partition, records, bytes) in request.batches.iter().filter(|batch| !refused.contains(&batch.0)) {
            *produced.records.entry(*partition).or_default() += *records as i64;
            produced.bytes += *bytes as u64;
            produced.batches += 1;
        }
        if on_refusal == OnRefusal::Stop && !refused.is_empty() {
            break;
        }
        release.send(())?;
    }
    Ok(produced)
}
