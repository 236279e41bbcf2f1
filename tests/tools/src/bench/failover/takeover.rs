//! The time from a failure until other brokers have accepted a record for each partition of the failed one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use lockgate_harness::arguments::{Brokers, PartitionIndex};
use lockgate_harness::availability::{AvailabilityProbe, leaders};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, produce_request};
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

use super::super::figures;
use super::super::metered::{JOURNAL, wait_for_journals};
use super::super::store::{DataObjects, Delays, MeteredStore};
use super::{NO_BALANCING, PARTITIONS, REQUEST, TIMEOUT, TOPIC};

/// Topics of 1,000 partitions each, for 10,000 in all.
const LARGE_TOPICS: usize = 10;
const LARGE_PARTITIONS: i32 = 1_000;
const RETRY_PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
pub(super) struct Failure {
    pub(super) name: &'static str,
    is_controller: bool,
    /// The process is paused, so that no connection is closed or refused.
    vanishes: bool,
    goal_seconds: u64,
}

pub(super) const FAILURES: [Failure; 4] = [
    Failure { name: "a broker is killed", is_controller: false, vanishes: false, goal_seconds: 3 },
    Failure { name: "the controller is killed", is_controller: true, vanishes: false, goal_seconds: 5 },
    Failure { name: "a broker disappears", is_controller: false, vanishes: true, goal_seconds: 6 },
    Failure { name: "the controller disappears", is_controller: true, vanishes: true, goal_seconds: 8 },
];

/// Partitions of one topic.
pub(in crate::bench) type Partitions = (String, BTreeSet<i32>);

pub(in crate::bench) struct Takeover {
    pub(super) failed_at: Instant,
    pub(in crate::bench) took: Duration,
    pub(super) moved: Vec<Partitions>,
    /// Connections that the remaining brokers closed without a response.
    refused: usize,
}

pub(super) fn print_takeovers() -> Result<()> {
    print_header("records accepted after, s");
    for (suffix, settings) in [("", Vec::new()), (", with journals", vec![JOURNAL.to_owned()])] {
        for failure in FAILURES {
            let (_store, mut cluster) = start_cluster(settings.clone())?;
            if !settings.is_empty() {
                wait_for_journals(&cluster.brokers)?;
            }

            // The next owner has to replay what these write.
            let _producers = AvailabilityProbe::start(&cluster, TOPIC, PARTITIONS)?;
            std::thread::sleep(Duration::from_secs(2));
            let takeover = failure.apply(&mut cluster, &[TOPIC.to_owned()])?;
            print_row(&format!("{}{suffix}", failure.name), &takeover, Some(failure.goal_seconds));
        }
    }
    println!();
    Ok(())
}

pub(super) fn print_with_many_partitions() -> Result<()> {
    print_header("with 10,000 partitions, s");
    for failure in &FAILURES[..2] {
        let (_store, mut cluster) = start_cluster(Vec::new())?;
        let operator = Operator::of(&cluster.brokers[0])?;
        let mut topics = vec![TOPIC.to_owned()];
        for topic in (0..LARGE_TOPICS).map(|index| format!("{TOPIC}-{index}")) {
            operator.create_topic(&topic, LARGE_PARTITIONS, &[])?;
            let all = (topic.clone(), (0..LARGE_PARTITIONS).collect());
            produce_to_all(&addresses(&cluster), &all, &mut 0)?;
            topics.push(topic);
        }
        cluster.settled()?;
        // After a minute the state is in data files, and the next owner does not find it in the write-ahead log.
        std::thread::sleep(Duration::from_secs(65));
        print_row(failure.name, &failure.apply(&mut cluster, &topics)?, Some(failure.goal_seconds + 2));
    }
    println!();
    Ok(())
}

fn print_header(title: &str) {
    println!("{title:<42} {:>8} {:>6} {:>20}", "measured", "goal", "refused connections");
}

fn print_row(name: &str, takeover: &Takeover, goal_seconds: Option<u64>) {
    let is_missed = goal_seconds.is_some_and(|goal| takeover.took > Duration::from_secs(goal) || takeover.refused > 0);
    let goal = goal_seconds.map_or_else(String::new, |goal| goal.to_string());
    figures::record(name, takeover.took.as_secs_f64());
    let verdict = if is_missed { "  missed" } else { "" };
    println!("{name:<42} {:>8.2} {goal:>6} {:>20}{verdict}", takeover.took.as_secs_f64(), takeover.refused);
}

/// Three new brokers for each failure, so that no failure affects the next.
pub(super) fn start_cluster(settings: Vec<String>) -> Result<(MeteredStore, Cluster)> {
    // The controller has two data shards, and the others three each.
    let cluster = [vec!["shards = 8".to_owned(), NO_BALANCING.to_owned()], settings].concat();
    let options = Options { real_timing: true, plaintext: true, journal_folder: true, cluster, ..Options::default() };
    // The S3 emulator is too slow to open several shards at the same time.
    let store = MeteredStore::start(Delays { write: REQUEST, read: REQUEST }, DataObjects::Keep)?;
    let cluster = Cluster::of_store_at(store.address(), Brokers(3), |_| options.clone())?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, PARTITIONS, &[])?;
    produce_to_all(&addresses(&cluster), &(TOPIC.to_owned(), (0..PARTITIONS).collect()), &mut 0)?;
    // Journals are activated, and leases from before the election have expired, 6 s after the start.
    std::thread::sleep(Duration::from_secs(6));
    Ok((store, cluster))
}

pub(super) fn addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    cluster.brokers.iter().map(Broker::plaintext_address).collect()
}

impl Failure {
    pub(super) fn apply(self, cluster: &mut Cluster, topics: &[String]) -> Result<Takeover> {
        let index = (cluster.controller()? + usize::from(!self.is_controller)) % cluster.brokers.len();
        let mut others = addresses(cluster);
        let failed = others.remove(index);
        let broker = &mut cluster.brokers[index];
        measure(failed, &others, topics, || if self.vanishes { broker.pause() } else { broker.kill() })
    }
}

pub(in crate::bench) fn measure(
    failed: SocketAddr,
    others: &[SocketAddr],
    topics: &[String],
    fail: impl FnOnce() -> Result<()>,
) -> Result<Takeover> {
    let led = |topic: &String| {
        let leaders = until(TIMEOUT, "the leaders are known", || leaders(others[0], topic).ok())?;
        Ok((topic.clone(), leaders.into_iter().filter(|(_, port)| *port == failed.port()).map(|led| led.0).collect()))
    };
    let moved: Vec<Partitions> = topics.iter().map(led).collect::<Result<_>>()?;
    ensure!(moved.iter().any(|(_, partitions)| !partitions.is_empty()), "the broker leads no partition");
    let failed_at = Instant::now();
    let mut refused = 0;
    fail()?;
    moved.iter().try_for_each(|partitions| produce_to_all(others, partitions, &mut refused))?;
    Ok(Takeover { failed_at, took: failed_at.elapsed(), moved, refused })
}

/// Returns when `brokers` have accepted a record for each partition. Every attempt uses new connections, and counts those
/// that fail in `refused`.
pub(in crate::bench) fn produce_to_all(
    brokers: &[SocketAddr],
    (topic, partitions): &Partitions,
    refused: &mut usize,
) -> Result<()> {
    let mut pending = partitions.clone();
    let began = Instant::now();
    for asked in brokers.iter().cycle() {
        let mut by_leader: BTreeMap<u16, Vec<i32>> = BTreeMap::new();
        let known = leaders(*asked, topic).inspect_err(|_| *refused += 1).unwrap_or_default();
        for (partition, port) in known {
            if pending.contains(&partition) && brokers.iter().any(|broker| broker.port() == port) {
                by_leader.entry(port).or_default().push(partition);
            }
        }
        let sent: Vec<_> = by_leader.into_iter().map(|(port, partitions)| send(port, topic, &partitions)).collect();
        for accepted in sent.into_iter().map(|sent| sent.and_then(receive)) {
            for partition in accepted.inspect_err(|_| *refused += 1).unwrap_or_default() {
                pending.remove(&partition);
            }
        }
        if pending.is_empty() {
            break;
        }
        ensure!(began.elapsed() < TIMEOUT, "{} partitions of {topic} accept no records", pending.len());
        std::thread::sleep(RETRY_PAUSE);
    }
    Ok(())
}

/// Returns the connection and the correlation id.
fn send(port: u16, topic: &str, partitions: &[i32]) -> Result<(Connection, i32)> {
    let batch = Batch::of([vec![7; 100]]).encode().freeze();
    let mut request = produce_request(topic, PartitionIndex(0), ACKS_ALL, batch.clone());
    request.topic_data[0].partition_data = partitions
        .iter()
        .map(|index| PartitionProduceData::default().with_index(*index).with_records(Some(batch.clone())))
        .collect();
    let mut connection = Connection::plain(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
    let correlation = connection.send(&request, PRODUCE)?;
    Ok((connection, correlation))
}

/// The partitions that have accepted their record.
fn receive((mut connection, correlation): (Connection, i32)) -> Result<Vec<i32>> {
    let response = connection.answer::<ProduceRequest>(PRODUCE, correlation)?;
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    Ok(partitions.filter(|partition| partition.error_code == 0).map(|partition| partition.index).collect())
}
