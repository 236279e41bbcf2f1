//! Workers and brokers are killed at random. `make test-share-faults` repeats the faults; `LOCKGATE_SEED` repeats the random
//! choices of a run.

mod clients;
mod history;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka_protocol::ResponseError;
use lockgate_harness::arguments::{Brokers, PartitionIndex, Partitions};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::moves::{ClusterMetadata, OFFSETS_TOPIC, Partition, coordinator_partition, move_and_wait};
use lockgate_harness::operator::Operator;
use lockgate_harness::records::{Record, decode};
use lockgate_harness::wire::Connection;
use lockgate_harness::{longer, until};
use lockgate_tools::bench::{DataObjects, Delays, MeteredStore};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use self::clients::{Clients, LOCK};
use self::history::RecordId;
use super::{FROM_EARLIEST, GROUP, TIMEOUT, TOPIC};

const DEAD_LETTERS: &str = "dlq.jobs";
const PARTITIONS: i32 = 2;
const WORKERS_PER_PARTITION: usize = 3;
/// Acceptances that each partition confirms between two faults.
const PROGRESS: usize = 60;
/// Workers send only their first heartbeat, and would otherwise fill the group.
const SETTINGS: &str = "[share_groups]\nmin_record_lock_duration_ms = 1000\nsession_timeout_ms = 3000\n\
                        min_session_timeout_ms = 3000\nheartbeat_interval_ms = 1000\nmin_heartbeat_interval_ms = 1000";
/// Java's consumer tries again after these errors of a partition.
const RETRIED: [ResponseError; 4] = [
    ResponseError::NotLeaderOrFollower,
    ResponseError::FencedLeaderEpoch,
    ResponseError::KafkaStorageError,
    ResponseError::UnknownTopicId,
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillLeaderOf(Target),
    Move(Target),
}

#[derive(Clone, Copy, Debug)]
enum Target {
    Records,
    DeliveryState,
    DeadLetters,
}

#[test]
fn single_broker_loses_no_record_when_it_and_workers_are_killed() -> Result<()> {
    run(Cluster::start(Brokers(1), &options(&[]))?, &[Fault::KillLeaderOf(Target::Records); 2])
}

#[test]
#[ignore = "make test-share-faults"]
fn cluster_with_journal_loses_no_record_when_brokers_and_workers_are_killed() -> Result<()> {
    let options = options(&["acknowledge = \"journal\"", "balance = false"]);
    let options = Options { environment: MeteredStore::environment(), real_timing: true, ..options };
    // With a slow bucket, a killed broker's last writes are only in the journal.
    let store = MeteredStore::start(Delays::S3, DataObjects::Keep)?;
    let cluster = Cluster::of_store_at(store.address(), Brokers(3), |_| options.clone())?;
    cluster.settled()?;
    let targets = [Target::Records, Target::DeliveryState, Target::DeadLetters];
    run(cluster, &[targets.map(Fault::KillLeaderOf), targets.map(Fault::Move)].concat())
}

fn options(cluster: &[&str]) -> Options {
    let cluster = cluster.iter().map(|line| line.to_string()).collect();
    Options { plaintext: true, tables: vec![SETTINGS.to_owned()], cluster, ..Options::default() }
}

fn run(mut cluster: Cluster, faults: &[Fault]) -> Result<()> {
    let seed = lockgate_seed::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut faults = faults.repeat(longer(1));
    faults.shuffle(&mut rng);

    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic(DEAD_LETTERS, Partitions(1), &[("errors.deadletterqueue.group.enable", "true")])?;
    let lock = ("share.record.lock.duration.ms", &*LOCK.as_millis().to_string());
    operator.configure_group(GROUP, &[FROM_EARLIEST, lock, ("errors.deadletterqueue.topic.name", DEAD_LETTERS)])?;
    let clients = &Clients {
        brokers: cluster.brokers.iter().map(|broker| broker.plaintext_address()).collect(),
        topic_id: operator.create_topic(TOPIC, PARTITIONS, &[])?,
        is_producing: true.into(),
        is_working: true.into(),
        history: Default::default(),
    };

    let ends = thread::scope(|scope| {
        let mut producers = Vec::new();
        for partition in 0..PARTITIONS {
            let own = StdRng::from_rng(&mut rng);
            producers.push(scope.spawn(move || clients.produce(partition, own)));
            for own in (0..WORKERS_PER_PARTITION).map(|_| StdRng::from_rng(&mut rng)) {
                scope.spawn(move || clients.work(partition, own));
            }
        }

        let injected = await_progress(clients).and_then(|()| {
            faults.iter().try_for_each(|fault| {
                println!("{fault:?}");
                inject(*fault, &mut cluster, clients, &mut rng).and_then(|()| await_progress(clients))
            })
        });

        clients.is_producing.store(false, Ordering::Relaxed);
        for producer in producers {
            let _ = producer.join();
        }
        let ends = injected.and_then(|()| await_end(&cluster, &operator));
        clients.is_working.store(false, Ordering::Relaxed);
        ends
    });
    let ends = ends.with_context(|| cluster.log_tails())?;

    let dead_letters =
        until(TIMEOUT, "the dead letters are read", || cluster.batches(DEAD_LETTERS, PartitionIndex(0)).ok())?;
    let dead_letters = dead_letters.iter().map(decode).collect::<Result<Vec<_>>>()?;
    let dead_letters =
        dead_letters.iter().flatten().map(|(_, record)| origin(record)).collect::<Result<BTreeSet<_>>>()?;
    check(clients, &ends, &dead_letters).with_context(|| cluster.log_tails())
}

fn inject(fault: Fault, cluster: &mut Cluster, clients: &Clients, rng: &mut StdRng) -> Result<()> {
    let (Fault::KillLeaderOf(target) | Fault::Move(target)) = fault;
    let partition: Partition = match target {
        Target::Records => (TOPIC.to_owned(), rng.random_range(0..PARTITIONS)),
        Target::DeliveryState => coordinator_partition(OFFSETS_TOPIC, GROUP),
        Target::DeadLetters => (DEAD_LETTERS.to_owned(), 0),
    };

    thread::sleep(Duration::from_millis(rng.random_range(0..300)));
    let mut connection = Connection::plain(clients.brokers[0])?;
    if matches!(fault, Fault::Move(_)) {
        return move_and_wait(&mut connection, &partition);
    }

    let port = until(TIMEOUT, "the partition has a leader", || {
        let metadata = ClusterMetadata::of(&mut connection).ok()?;
        Some(metadata.ports[&metadata.leaders.get(&partition)?.broker])
    })?;
    let victim = clients.brokers.iter().position(|address| address.port() == port).context("an unknown broker")?;
    let before = Instant::now();
    cluster.brokers[victim].kill()?;
    clients.history().killed_brokers.push((port, before..Instant::now()));

    let is_cluster = cluster.brokers.len() > 1;
    if is_cluster && rng.random() {
        await_progress(clients).context("without the killed broker")?;
    }
    cluster.brokers[victim].start_again()?;
    // The next fault could otherwise hit a broker that leads nothing yet.
    if is_cluster { cluster.settled() } else { Ok(()) }
}

fn await_progress(clients: &Clients) -> Result<()> {
    let confirmed = || (0..PARTITIONS).map(|partition| clients.history().confirmed_in(partition)).collect::<Vec<_>>();
    let before = confirmed();
    let killed = clients.history().killed_workers;
    until(TIMEOUT, "each partition confirms records, and a worker is killed", || {
        let has_progress = confirmed().iter().zip(&before).all(|(now, before)| *now >= before + PROGRESS);
        (has_progress && clients.history().killed_workers > killed).then_some(())
    })
}

/// Returns the end offsets, when the group's start offsets have reached them.
fn await_end(cluster: &Cluster, operator: &Operator) -> Result<Vec<i64>> {
    let end = |partition| Some(cluster.batches(TOPIC, partition).ok()?.last()?.end());
    let ends: Vec<_> = until(TIMEOUT, "the records are read", || (0..PARTITIONS).map(end).collect())?;
    let mut starts = Vec::new();
    let reached = until(TIMEOUT, "all records are finished", || {
        let offsets = operator.wait(operator.admin().share_group_offsets(GROUP)).ok()?;
        starts = offsets.into_values().flatten().map(|offset| offset.start).collect();
        (starts == ends).then_some(())
    });
    reached.with_context(|| format!("the group is at {starts:?}, and the partitions end at {ends:?}"))?;
    Ok(ends)
}

fn origin(dead_letter: &Record) -> Result<RecordId> {
    let number = |name: &str| -> Result<i64> {
        let value = dead_letter.headers.iter().find(|(key, _)| key == name).and_then(|(_, value)| value.as_deref());
        Ok(str::from_utf8(value.with_context(|| format!("no header {name}"))?)?.parse()?)
    };
    Ok((number("__dlq.errors.partition")?.try_into()?, number("__dlq.errors.offset")?))
}

fn check(clients: &Clients, ends: &[i64], dead_letters: &BTreeSet<RecordId>) -> Result<()> {
    let history = clients.history();
    let holds = || history.holds.values().flatten();
    let of_known_leader = holds().filter(|hold| hold.leader_epoch.is_some()).count();
    println!(
        "{} records, {} deliveries ({of_known_leader} of a known leader), {} redeliveries, {} dead letters, {} killed \
         workers, {} killed brokers, errors of fetches: {:?}",
        ends.iter().sum::<i64>(),
        holds().count(),
        history.redeliveries(),
        dead_letters.len(),
        history.killed_workers,
        history.killed_brokers.len(),
        history.fetch_errors,
    );
    let violations = history.violations(ends, dead_letters);
    ensure!(
        violations.is_empty(),
        "{} violations, first: {:#?}",
        violations.len(),
        &violations[..violations.len().min(5)]
    );
    let is_retried = |code: &i16| RETRIED.iter().any(|error| error.code() == *code);
    ensure!(history.fetch_errors.iter().all(is_retried), "errors of fetches: {:?}", history.fetch_errors);
    ensure!(
        of_known_leader > 0 && history.redeliveries() > 0 && !dead_letters.is_empty(),
        "the run checked too little"
    );
    Ok(())
}
