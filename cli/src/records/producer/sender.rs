//! The producer's task: it finds the leaders, connects to them, and sends the batches that are due.

use std::collections::BTreeMap;
use std::pin::pin;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use lockgate_client::admin::{Acks, BaseOffsets, Leader, LeaderConnection, TopicPartition};
use lockgate_client::{Admin, Result};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep_until};

use super::queue::{OutgoingBatch, Queue, QueuedRecord};
use super::{ProducerConfig, interruption};

/// A request takes batches of further partitions until it has this size (bytes).
const REQUEST_BYTES: usize = 1 << 20;
/// While a broker has so many in flight, the batches grow.
const MAX_REQUESTS_PER_BROKER: usize = 16;
/// The most records that are queued between two looks at the responses.
const RECORDS_PER_TURN: usize = 4096;

pub(super) struct Sender {
    admin: Admin,
    topic: String,
    acks: Acks,
    /// By the partition's index.
    partitions: Vec<Partition>,
    brokers: BTreeMap<Leader, Broker>,
    is_finding_leaders: bool,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
}

struct Partition {
    queue: Queue,
    leader: Option<Leader>,
}

#[derive(Default)]
struct Broker {
    /// `None` while it is being opened.
    connection: Option<LeaderConnection>,
    requests_in_flight: usize,
}

#[derive(Default)]
struct Request {
    batches: Vec<(i32, Bytes)>,
    sequence_by_partition: BTreeMap<i32, i64>,
    bytes: usize,
}

enum Event {
    Leaders(Vec<(TopicPartition, Result<Leader>)>),
    Connected { leader: Leader, result: Result<LeaderConnection> },
    Produced { leader: Leader, sequence_by_partition: BTreeMap<i32, i64>, offsets: BaseOffsets },
}

impl Sender {
    pub(super) fn new(
        admin: Admin,
        topic: &str,
        partition_count: i32,
        producer_id: i64,
        config: ProducerConfig,
    ) -> Self {
        let mut partitions = Vec::new();
        for _ in 0..partition_count {
            partitions.push(Partition { queue: Queue::new(producer_id, config, Instant::now()), leader: None });
        }
        Self {
            admin,
            topic: topic.to_owned(),
            acks: config.acks,
            partitions,
            brokers: BTreeMap::new(),
            is_finding_leaders: false,
            events: FuturesUnordered::new(),
        }
    }

    /// Runs until the producer is dropped and all records are answered. When `give_up` ends, the remaining ones fail.
    pub(super) async fn run(
        mut self,
        mut records: UnboundedReceiver<(i32, QueuedRecord)>,
        give_up: impl Future<Output = ()>,
    ) {
        let mut give_up = pin!(give_up.fuse());
        let mut is_open = true;
        let mut received = Vec::new();
        // All partitions are looked at only at this time, because there may be thousands.
        let mut wake_at = None;
        while is_open || self.partitions.iter().any(|partition| !partition.queue.is_empty()) {
            tokio::select! {
                count = records.recv_many(&mut received, RECORDS_PER_TURN), if is_open => {
                    is_open = count > 0;
                    wake_at = earlier(wake_at, self.queue_records(&mut received, is_open));
                }
                Some(event) = self.events.next() => {
                    self.handle(event);
                    wake_at = Some(Instant::now());
                }
                () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {}
                () = &mut give_up => {
                    for partition in &mut self.partitions {
                        partition.queue.fail(interruption());
                    }
                }
            }

            if wake_at.is_some_and(|time| time <= Instant::now()) {
                wake_at = self.send_due();
            }
        }
    }

    /// Returns when the first of these records is due.
    fn queue_records(&mut self, records: &mut Vec<(i32, QueuedRecord)>, is_open: bool) -> Option<Instant> {
        let now = Instant::now();
        if !is_open {
            for partition in &mut self.partitions {
                partition.queue.stop_lingering();
            }
            return Some(now);
        }

        let mut due_at = None;
        for (index, record) in records.drain(..) {
            let queue = &mut self.partitions[index as usize].queue;
            let due_before = queue.due_at(now);
            queue.push(record);
            // A partition that was due already waits for its broker, and an event ends that.
            if queue.due_at(now) != due_before {
                due_at = earlier(due_at, queue.due_at(now));
            }
        }
        due_at
    }

    /// Sends all batches that are due and whose brokers have room. Returns when the next one becomes due.
    fn send_due(&mut self) -> Option<Instant> {
        let now = Instant::now();
        self.forget_unusable_connections();
        while self.send_one_batch_each(now) {}

        let mut next_due_at = None;
        let mut needs_leaders = false;
        for Partition { queue, leader } in &self.partitions {
            let Some(due_at) = queue.due_at(now) else { continue };
            if due_at > now {
                next_due_at = earlier(next_due_at, Some(due_at));
                continue;
            }

            let Some(leader) = leader else {
                needs_leaders = true;
                continue;
            };
            match self.brokers.get(leader) {
                None => {
                    self.brokers.insert(leader.clone(), Broker::default());
                    let connecting = self.admin.connect_to_leader(leader.clone());
                    let leader = leader.clone();
                    self.events.push(connecting.map(|result| Event::Connected { leader, result }).boxed());
                }
                // The connection has broken just now, and no event tells that.
                Some(Broker { connection: Some(_), requests_in_flight: 0 }) => next_due_at = Some(now),
                Some(_) => {}
            }
        }

        if needs_leaders && !self.is_finding_leaders {
            self.find_leaders();
        }
        next_due_at
    }

    /// The leaders are looked up again too, because with `acks=0` a broker can only report a move by closing the connection.
    fn forget_unusable_connections(&mut self) {
        let mut unusable = Vec::new();
        for (leader, Broker { connection, requests_in_flight }) in &self.brokers {
            if *requests_in_flight == 0 && connection.as_ref().is_some_and(|connection| !connection.is_usable()) {
                unusable.push(leader.clone());
            }
        }

        for leader in unusable {
            self.brokers.remove(&leader);
            for partition in &mut self.partitions {
                partition.leader.take_if(|own| *own == leader);
            }
        }
    }

    /// A request may have only one batch of a partition. Returns whether any was sent.
    fn send_one_batch_each(&mut self, now: Instant) -> bool {
        let mut requests: BTreeMap<Leader, Request> = BTreeMap::new();
        let mut has_sent = false;
        // While brokers lack room, each partition has the same chance to be first.
        let count = self.partitions.len();
        let first = rand::random_range(0..count);
        for index in (first..count).chain(0..first) {
            let Partition { queue, leader: Some(leader) } = &mut self.partitions[index] else { continue };
            if queue.is_empty() || !self.brokers.get(&*leader).is_some_and(Broker::has_room) {
                continue;
            }
            let Some(OutgoingBatch { sequence, encoded }) = queue.take_due(now) else { continue };
            has_sent = true;

            let leader = leader.clone();
            let mut request = requests.remove(&leader).unwrap_or_default();
            // A batch above the broker's limit for requests must not take others with it.
            if !request.batches.is_empty() && request.bytes + encoded.len() > REQUEST_BYTES {
                self.send(leader.clone(), std::mem::take(&mut request));
            }
            request.bytes += encoded.len();
            request.batches.push((index as i32, encoded));
            request.sequence_by_partition.insert(index as i32, sequence);
            requests.insert(leader, request);
        }

        for (leader, request) in requests {
            self.send(leader, request);
        }
        has_sent
    }

    fn send(&mut self, leader: Leader, Request { batches, sequence_by_partition, .. }: Request) {
        let broker = self.brokers.get_mut(&leader).expect("batches are taken only for connected brokers");
        let connection = broker.connection.as_ref().expect("batches are taken only for connected brokers");
        broker.requests_in_flight += 1;
        let response = connection.produce(&self.topic, batches, self.acks);
        self.events.push(response.map(|offsets| Event::Produced { leader, sequence_by_partition, offsets }).boxed());
    }

    fn find_leaders(&mut self) {
        let mut without_leader = Vec::new();
        for (index, partition) in self.partitions.iter().enumerate() {
            if partition.leader.is_none() {
                without_leader.push(TopicPartition::new(&self.topic, index as i32));
            }
        }
        self.is_finding_leaders = true;
        self.events.push(self.admin.find_leaders(without_leader).map(Event::Leaders).boxed());
    }

    pub(super) fn set_leaders(&mut self, leaders: Vec<(TopicPartition, Result<Leader>)>, now: Instant) {
        for (partition, result) in leaders {
            let partition = &mut self.partitions[partition.partition as usize];
            match result {
                Ok(leader) => partition.leader = Some(leader),
                Err(error) => partition.lose_leader(error, now),
            }
        }
    }

    fn handle(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Leaders(leaders) => {
                self.is_finding_leaders = false;
                self.set_leaders(leaders, now);
            }
            Event::Connected { leader, result: Ok(connection) } => {
                self.brokers.entry(leader).or_default().connection = Some(connection);
            }
            Event::Connected { leader, result: Err(error) } => {
                self.brokers.remove(&leader);
                for partition in &mut self.partitions {
                    if partition.leader.as_ref() == Some(&leader) {
                        partition.lose_leader(error.clone(), now);
                    }
                }
            }
            Event::Produced { leader, sequence_by_partition, offsets } => {
                self.brokers.get_mut(&leader).expect("a broker with requests is kept").requests_in_flight -= 1;
                for (index, offset) in offsets {
                    let partition = &mut self.partitions[index as usize];
                    if offset.is_err() {
                        partition.leader = None;
                    }
                    partition.queue.answer(sequence_by_partition[&index], offset.map(drop), now);
                }
            }
        }
    }
}

impl Partition {
    fn lose_leader(&mut self, error: lockgate_client::Error, now: Instant) {
        self.leader = None;
        if self.queue.due_at(now).is_some() {
            self.queue.pause(error, now);
        }
    }
}

impl Broker {
    fn has_room(&self) -> bool {
        self.requests_in_flight < MAX_REQUESTS_PER_BROKER
            && self.connection.as_ref().is_some_and(LeaderConnection::is_usable)
    }
}

fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    one.into_iter().chain(other).min()
}
