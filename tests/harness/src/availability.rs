//! One producer per partition of a topic, to measure the longest time without acknowledgements.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use crate::arguments::ApiVersion;
use crate::batch::Batch;
use crate::cluster::Cluster;
use crate::requests::{ACKS_ALL, PRODUCE, produce_request, produced, topic_name};
use crate::wire::Connection;

/// Delay before a producer retries after an error.
const RETRY: Duration = Duration::from_millis(20);
/// Pause between two records.
const PAUSE: Duration = Duration::from_millis(5);

/// The leader of each partition of a topic, by the port of its plaintext listener. Partitions without a leader are omitted.
pub type Leaders = BTreeMap<i32, u16>;

/// The leaders of a topic's partitions in the metadata of one broker.
pub fn leaders(broker: SocketAddr, topic: &str) -> Result<Leaders> {
    let wanted = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![wanted])).with_allow_auto_topic_creation(false);
    let answer = Connection::plain(broker)?.call(&request, ApiVersion(12))?;
    let ports: BTreeMap<i32, u16> =
        answer.brokers.iter().map(|broker| Ok((broker.node_id.0, broker.port.try_into()?))).collect::<Result<_>>()?;
    let partitions = &answer.topics.first().context("no topic")?.partitions;
    Ok(partitions
        .iter()
        .filter_map(|partition| Some((partition.partition_index, *ports.get(&partition.leader_id.0)?)))
        .collect())
}

/// The state of one producer.
struct ProducerProgress {
    /// When the last record was acknowledged.
    last: Instant,
    /// The longest time without an acknowledgement since the last report.
    longest: Duration,
}

/// Producers that run until this is dropped.
pub struct AvailabilityProbe {
    partitions_progress: Vec<Arc<Mutex<ProducerProgress>>>,
    stop: Arc<AtomicBool>,
    producers: Vec<JoinHandle<Result<()>>>,
}

impl AvailabilityProbe {
    /// Needs brokers with plaintext listeners. Returns when every partition has acknowledged a record.
    pub fn start(cluster: &Cluster, topic: &'static str, partitions: i32) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let seeds: Vec<_> = cluster.brokers.iter().map(|broker| broker.plaintext_address()).collect();
        let mut availability = Self { partitions_progress: Vec::new(), stop, producers: Vec::new() };
        for partition in 0..partitions {
            let progress = Arc::new(Mutex::new(ProducerProgress { last: Instant::now(), longest: Duration::ZERO }));
            let producer =
                Producer { topic, partition, seeds: seeds.clone(), progress: progress.clone(), leader: None };
            let stop = availability.stop.clone();
            availability.partitions_progress.push(progress);
            availability.producers.push(thread::spawn(move || producer.run(&stop)));
        }
        availability.wait_for_all()?;
        availability.longest()?;
        Ok(availability)
    }

    /// Waits until every partition has acknowledged another record.
    pub fn wait_for_all(&self) -> Result<()> {
        let began = Instant::now();
        crate::until(Duration::from_secs(120), "every partition accepts records", || {
            self.partitions_progress.iter().all(|progress| lock(progress).last > began).then_some(())
        })
    }

    /// The longest time without an acknowledgement since the last call, by partition. It includes a pause that is still
    /// going on.
    pub fn longest(&self) -> Result<Vec<Duration>> {
        ensure!(!self.producers.iter().any(JoinHandle::is_finished), "a producer has failed");
        let read = |progress: &Arc<Mutex<ProducerProgress>>| {
            let mut progress = lock(progress);
            let current_pause = progress.last.elapsed();
            std::mem::take(&mut progress.longest).max(current_pause)
        };
        Ok(self.partitions_progress.iter().map(read).collect())
    }

    /// Stops the producers, and returns the error of a failed one.
    pub fn finish(mut self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let mut producers = std::mem::take(&mut self.producers).into_iter();
        producers.try_for_each(|producer| producer.join().map_err(|_| anyhow!("a producer panicked"))?)
    }
}

impl Drop for AvailabilityProbe {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct Producer {
    topic: &'static str,
    partition: i32,
    /// Brokers to request metadata from.
    seeds: Vec<SocketAddr>,
    progress: Arc<Mutex<ProducerProgress>>,
    leader: Option<Connection>,
}

impl Producer {
    fn run(mut self, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::Relaxed) {
            if self.leader.is_none() {
                self.leader = self.find();
            }
            let is_acknowledged = match &mut self.leader {
                Some(leader) => send(leader, self.topic, self.partition)?,
                None => false,
            };
            if is_acknowledged {
                let mut progress = lock(&self.progress);
                let waited = progress.last.elapsed();
                progress.longest = progress.longest.max(waited);
                progress.last = Instant::now();
            } else {
                self.leader = None;
            }
            thread::sleep(if is_acknowledged { PAUSE } else { RETRY });
        }
        Ok(())
    }

    /// Connects to the leader that the first responding broker names.
    fn find(&self) -> Option<Connection> {
        let leaders = self.seeds.iter().find_map(|seed| leaders(*seed, self.topic).ok())?;
        let port = leaders.get(&self.partition)?;
        Connection::plain(SocketAddr::from((Ipv4Addr::LOCALHOST, *port))).ok()
    }
}

/// Whether a record was acknowledged. Errors that clients do not retry are returned.
fn send(leader: &mut Connection, topic: &str, partition: i32) -> Result<bool> {
    let batch = Batch::of([vec![7; 100]]).encode().freeze();
    let Ok(answer) = leader.call(&produce_request(topic, partition, ACKS_ALL, batch), PRODUCE) else {
        return Ok(false);
    };
    let (code, _) = produced(&answer)?;
    match ResponseError::try_from_code(code) {
        None => Ok(true),
        Some(error) if error.is_retriable() => Ok(false),
        Some(error) => Err(anyhow!("partition {partition} answers {error:?}")),
    }
}

fn lock(progress: &Mutex<ProducerProgress>) -> MutexGuard<'_, ProducerProgress> {
    progress.lock().expect("no producer panics under the lock")
}
