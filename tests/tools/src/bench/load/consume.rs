//! A consumer that fetches like the Java consumer with default settings, and verifies that it gets each offset once.

use std::io::Read;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse, ResponseHeader};
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use lockgate_harness::batch::{now_ms, parse};
use lockgate_harness::requests::{FETCH, topic_name};
use lockgate_harness::wire::{Connection, check};

use super::{Produced, Steady, TIMEOUT, Topic, connect, in_parallel, joined, partition_mark};

/// `fetch.max.bytes`, `max.partition.fetch.bytes`, `fetch.max.wait.ms` and `retry.backoff.ms`.
const MAX_BYTES: i32 = 50 << 20;
const MAX_PARTITION_BYTES: i32 = 1 << 20;
const MAX_WAIT_MS: i32 = 500;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Where a consumer begins and ends.
#[derive(Clone, Copy)]
pub(in crate::bench) enum Until<'a> {
    /// Reads from offset 0 to the end of the log, which must have exactly these records.
    End(&'a Produced),
    /// Reads from offset 0 until the flag is set, and begins again when it has read these records.
    StoppedRepeating(&'a Produced, &'a AtomicBool),
    /// Reads from these offsets to the end that the log has when the flag is set.
    StoppedFrom(&'a [i64], &'a AtomicBool),
}

/// What a consumer saw.
#[derive(Clone, Debug, Default)]
pub(in crate::bench) struct Consumed {
    /// Size of the complete batches.
    pub(in crate::bench) bytes: u64,
    pub(in crate::bench) elapsed: Duration,
    /// Time until the first record of the slowest leader.
    pub(in crate::bench) first_record: Duration,
    /// The time from each batch's timestamp to its arrival (milliseconds).
    pub(in crate::bench) latencies: Vec<f64>,
}

/// Consumes the topic, with one fetch in flight to each leader.
pub(in crate::bench) fn consume(topic: &Topic, until: Until) -> Result<Consumed> {
    let results = in_parallel(&topic.leaders, |(leader, partitions)| consume_from(*leader, topic, partitions, until))?;
    let merge = |one: Consumed, other: Consumed| Consumed {
        bytes: one.bytes + other.bytes,
        elapsed: one.elapsed.max(other.elapsed),
        first_record: one.first_record.max(other.first_record),
        latencies: [one.latencies, other.latencies].concat(),
    };
    Ok(results.into_iter().fold(Consumed::default(), merge))
}

/// Runs `consumer` for each input until `work` has ended.
pub(in crate::bench) fn with_consumers<I: Sync, T>(
    inputs: &[I],
    consumer: impl Fn(&I, &AtomicBool) -> Result<Consumed> + Sync,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Vec<Consumed>)> {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let consumers = scope.spawn(|| in_parallel(inputs, |input| consumer(input, &stop)));
        let done = work();
        stop.store(true, Ordering::Release);
        Ok((done?, joined(consumers)?))
    })
}

/// Runs the load, with a consumer that reads its records as they arrive.
pub(in crate::bench) fn with_tail_consumer(topic: &Topic, load: Steady) -> Result<(Produced, Consumed)> {
    let consumer = |offsets: &Vec<i64>, stop: &AtomicBool| consume(topic, Until::StoppedFrom(offsets, stop));
    let (produced, mut consumed) = with_consumers(&[topic.end_offsets()?], consumer, || load.run(topic))?;
    let consumed = consumed.remove(0);
    ensure!(produced.refused_batches == 0, "a batch was refused: {}", produced.first_refusal.unwrap_or_default());
    ensure!(consumed.bytes == produced.bytes, "{} bytes were read instead of {}", consumed.bytes, produced.bytes);
    Ok((produced, consumed))
}

fn consume_from(leader: SocketAddr, topic: &Topic, partitions: &[i32], until: Until) -> Result<Consumed> {
    let first = |partition: i32| match until {
        Until::End(_) | Until::StoppedRepeating(..) => 0,
        Until::StoppedFrom(offsets, _) => offsets[partition as usize],
    };
    let from_start = || partitions.iter().map(|partition| (*partition, first(*partition))).collect::<Vec<_>>();
    let end = |produced: &Produced, partition: i32| produced.records.get(&partition).copied().unwrap_or(0);
    let mut consumer = Consumer {
        connection: connect(leader)?,
        topic: &topic.name,
        positions: from_start(),
        buffer: BytesMut::new(),
        began: Instant::now(),
        consumed: Consumed::default(),
    };
    let name = &topic.name;
    let mut last_offsets = None;
    loop {
        if let Until::StoppedFrom(_, stop) = until
            && last_offsets.is_none()
            && stop.load(Ordering::Acquire)
        {
            last_offsets = Some(topic.end_offsets()?);
        }
        let has_reached = |ends: &[i64]| consumer.positions.iter().all(|(index, next)| *next >= ends[*index as usize]);
        let is_at_end = |produced| consumer.positions.iter().all(|(index, next)| *next >= end(produced, *index));
        match until {
            Until::End(produced) if is_at_end(produced) => break,
            Until::StoppedFrom(..) if last_offsets.as_deref().is_some_and(has_reached) => break,
            Until::StoppedRepeating(_, stop) if stop.load(Ordering::Acquire) => break,
            Until::StoppedRepeating(produced, _) if is_at_end(produced) => consumer.positions = from_start(),
            Until::End(_) | Until::StoppedRepeating(..) | Until::StoppedFrom(..) => {}
        }
        for (partition, found) in consumer.fetch()? {
            if let Until::End(produced) = until {
                let acknowledged = end(produced, partition);
                ensure!(
                    found == acknowledged,
                    "{name}-{partition} ends at {found}, but {acknowledged} were acknowledged"
                );
            }
        }
        ensure!(consumer.began.elapsed() - consumer.consumed.elapsed < TIMEOUT, "no records of {name} for {TIMEOUT:?}");
    }
    Ok(consumer.consumed)
}

struct Consumer<'a> {
    connection: Connection,
    topic: &'a str,
    /// Partition and next offset. Partitions that return records move to the end, so that all get their turn.
    positions: Vec<(i32, i64)>,
    /// The buffer is reused, because new memory for each response would take more time than the broker does.
    buffer: BytesMut,
    began: Instant,
    consumed: Consumed,
}

impl Consumer<'_> {
    /// Returns the high watermarks of the partitions that had records.
    fn fetch(&mut self) -> Result<Vec<(i32, i64)>> {
        let request = self.request();
        self.connection.send(&request, FETCH)?;
        let mut len = [0; 4];
        self.connection.socket().read_exact(&mut len)?;
        let len = u32::from_be_bytes(len) as usize;
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(len.max(buffer.len()), 0);
        self.connection.socket().read_exact(&mut buffer[..len])?;
        let buffer = buffer.freeze();
        let ends = self.handle_response(buffer.slice(..len))?;
        self.buffer = buffer.try_into_mut().unwrap_or_default();
        Ok(ends)
    }

    fn request(&self) -> FetchRequest {
        let any = FetchPartition::default().with_current_leader_epoch(-1).with_partition_max_bytes(MAX_PARTITION_BYTES);
        let wanted =
            self.positions.iter().map(|(index, next)| any.clone().with_partition(*index).with_fetch_offset(*next));
        FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(MAX_BYTES)
            .with_session_epoch(-1)
            .with_topics(vec![
                FetchTopic::default().with_topic(topic_name(self.topic)).with_partitions(wanted.collect()),
            ])
    }

    fn handle_response(&mut self, mut frame: Bytes) -> Result<Vec<(i32, i64)>> {
        ResponseHeader::decode(&mut frame, FetchResponse::header_version(FETCH))?;
        let response = FetchResponse::decode(&mut frame, FETCH)?;
        check(response.error_code, "Fetch")?;

        let opening = [ResponseError::NotLeaderOrFollower, ResponseError::LeaderNotAvailable].map(|error| error.code());
        let mut ends = Vec::new();
        let mut must_retry = false;
        for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let topic = self.topic;
            let index = partition.partition_index;
            if opening.contains(&partition.error_code) {
                must_retry = true;
                continue;
            }
            check(partition.error_code, "Fetch").with_context(|| format!("{topic}-{index}"))?;
            if let Some(records) = partition.records.filter(|records| !records.is_empty()) {
                self.verify(index, records).with_context(|| format!("{topic}-{index}"))?;
                ends.push((index, partition.high_watermark));
            }
        }

        if must_retry && ends.is_empty() {
            thread::sleep(RETRY_BACKOFF);
        }
        Ok(ends)
    }

    fn verify(&mut self, partition: i32, records: Bytes) -> Result<()> {
        let place = self.positions.iter().position(|(index, _)| *index == partition).context("was not requested")?;
        let (_, mut next) = self.positions.remove(place);

        let now = now_ms();
        let (batches, len) = parse(records);
        for batch in batches {
            ensure!(batch.base_offset == next, "got offset {} instead of {next}", batch.base_offset);
            ensure!(batch.intact, "the batch at offset {next} is damaged");
            let mark = &batch.records[partition_mark(batch.records.len())];
            ensure!(mark == partition.to_be_bytes(), "the batch at offset {next} is of another partition");
            next = batch.end();
            self.consumed.latencies.push((now - batch.base_timestamp) as f64);
        }

        self.positions.push((partition, next));
        self.consumed.elapsed = self.began.elapsed();
        if self.consumed.bytes == 0 {
            self.consumed.first_record = self.consumed.elapsed;
        }
        self.consumed.bytes += len as u64;
        Ok(())
    }
}
