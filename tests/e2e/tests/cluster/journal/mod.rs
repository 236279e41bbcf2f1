//! A cluster whose brokers keep each other's newest writes until the bucket has them: `cluster.acknowledge = "journal"`.

mod expired_keys;
mod fixture;
mod folder;
mod losses;
mod power;
mod stop;
mod upgrade;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use lockgate_harness::arguments::{
    ABORT, Brokers, COMMIT, MaxBytes, Offset, PartitionIndex, Partitions, RecordCount, WaitMs,
};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::Broker;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{
    ACKS_ALL, PRODUCE, add_to_transaction, end_transaction, fetch_request, fetch_with, init_transactions, produce,
    produce_request, produced, transactional_id,
};
use lockgate_harness::sequence::{SequenceProducer, each_once};
use lockgate_harness::store_proxy::{Faults, StoreOutage};
use lockgate_harness::wire::{Connection, check};
use lockgate_harness::{step, until};

use self::fixture::{TIMEOUT, TOPIC, erase_disk, is_logged, kill_all, launch_all, leader, options, status, values};
use super::operating::forget_as_printed;

/// Added to every request to the store, so that no answer of the store can be faster.
const STORE_LATENCY: Duration = Duration::from_millis(150);

fn record(number: usize) -> Bytes {
    Batch::of([Bytes::from(number.to_string())]).encode().freeze()
}

/// Sends 48 batches of almost 1 MiB without waiting in between, and returns their number.
fn send_burst(cluster: &Cluster, leader: usize) -> Result<usize> {
    let address = cluster.brokers[leader].plaintext_address();
    let batch = Batch::of([vec![b'x'; 1_000_000]]);
    let batch = batch.encode().freeze();
    let send = || produce(&mut Connection::plain(address)?, TOPIC, PartitionIndex(0), batch.clone());
    thread::scope(|scope| {
        let sending: Vec<_> = (0..48).map(|_| scope.spawn(send)).collect();
        sending.into_iter().try_fold(0, |sent, one| one.join().expect("no panic").map(|_| sent + 1))
    })
}

#[test]
fn journaled_records_survive_loss_of_leader() -> Result<()> {
    let mut cluster = Cluster::start_with_latency(Brokers(3), STORE_LATENCY, &options())?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[])?;

    let owner = until(TIMEOUT, "the partition has a leader", || leader(&cluster))?;
    let mut connection = Connection::plain(cluster.brokers[owner].plaintext_address())?;
    let mut sent = 0;
    let mut send = |connection: &mut Connection| -> Result<Duration> {
        let began = Instant::now();
        produce(connection, TOPIC, PartitionIndex(0), record(sent))?;
        sent += 1;
        Ok(began.elapsed())
    };

    step("wait until the journal acknowledges");
    until(TIMEOUT, "the journal acknowledges", || send(&mut connection).ok().filter(|took| *took < STORE_LATENCY))?;
    // The members do not get all of it, and have to acknowledge again after the gap.
    let burst = send_burst(&cluster, owner)?;
    until(TIMEOUT, "the journal acknowledges again", || {
        send(&mut connection).ok().filter(|took| *took < STORE_LATENCY)
    })?;

    step("measure the latency");
    let mut waited = (0..100).map(|_| send(&mut connection)).collect::<Result<Vec<_>>>()?;
    waited.sort();
    println!("acknowledged after {:?}, 99th percentile {:?}", waited[50], waited[98]);
    ensure!(waited[50] < STORE_LATENCY / 2, "median latency is {:?}", waited[50]);

    // From now on, the bucket cannot have what is acknowledged.
    cluster.proxies[owner].set(Faults { cut: Some(StoreOutage::Refuse), ..Faults::default() });
    send(&mut connection)?;
    let cut = Instant::now();
    // On a busy machine, a broker may be late and count as failed. Then only the bucket could acknowledge.
    while cut.elapsed() < Duration::from_millis(1_500) && send(&mut connection).is_ok() {}

    step("kill the leader");
    cluster.brokers[owner].kill()?;
    until(TIMEOUT, "another broker leads the partition", || leader(&cluster).filter(|now| *now != owner))?;

    let stored = until(TIMEOUT, "the partition can be read", || cluster.batches(TOPIC, PartitionIndex(0)).ok())?;
    let sent = sent + burst;
    let expected = sent..=sent + 1;
    ensure!(expected.contains(&stored.len()), "{sent} records were acknowledged, and {} are stored", stored.len());
    ensure!(is_logged(&cluster, "journal recovered"), "no broker read from the journal");
    Ok(())
}

#[test]
fn acknowledged_records_survive_restarts_of_all_brokers() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(3), &options())?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(8), &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let flow = SequenceProducer::start(&kcat, TOPIC)?;
    for (index, broker) in cluster.brokers[..3].iter_mut().enumerate() {
        Operator::of(broker)?.await_new_records(TOPIC, RecordCount(200))?;
        match index {
            0 => _ = broker.stop().context("it stops")?,
            _ => broker.kill()?,
        }
        thread::sleep(Duration::from_secs(1));
        broker.start_again()?;
    }
    Operator::of(&cluster.brokers[0])?.await_new_records(TOPIC, RecordCount(200))?;
    let count = flow.finish()?;
    each_once(&kcat.read(TOPIC)?, count)
}

/// A transaction with one record, and a connection to its coordinator.
struct OpenTransaction {
    id: String,
    producer: (i64, i16),
    coordinator: Connection,
}

impl OpenTransaction {
    /// Chooses a transactional id whose coordinator is the broker with this index.
    fn begin(cluster: &Cluster, name: &str, coordinator: usize, leader: &mut Connection) -> Result<Self> {
        const TRANSACTIONAL: i16 = 0x10;
        let mut coordinator = Connection::plain(cluster.brokers[coordinator].plaintext_address())?;
        let mut ids = (0..).map(|number| format!("{name}-{number}"));
        let (id, producer) = until(TIMEOUT, "the broker coordinates an id", || {
            let id = ids.next()?;
            let (code, producer) = init_transactions(&mut coordinator, &id).ok()?;
            (code == 0).then_some((id, producer))
        })?;
        check(add_to_transaction(&mut coordinator, &id, producer, TOPIC)?, "AddPartitionsToTxn")?;
        let (producer_id, producer_epoch) = producer;
        let batch = Batch {
            producer_id,
            producer_epoch,
            base_sequence: 0,
            attributes: TRANSACTIONAL,
            ..Batch::of([id.clone()])
        };
        let request = produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, batch.encode().freeze());
        let request = request.with_transactional_id(Some(transactional_id(&id)));
        check(produced(&leader.call(&request, PRODUCE)?)?.0, "Produce")?;
        Ok(Self { id, producer, coordinator })
    }

    fn end(&mut self, commit: bool) -> Result<()> {
        check(end_transaction(&mut self.coordinator, &self.id, self.producer, commit)?, "EndTxn")
    }
}

/// Whether the broker's metrics have this line.
fn has_metric(broker: &Broker, line: &str) -> bool {
    broker.metrics().is_ok_and(|metrics| metrics.lines().any(|found| found == line))
}

/// Whether the bucket has all writes of a broker, and the other of two brokers keeps its next ones.
fn is_stored_and_journaled(owner: &Broker) -> bool {
    let copies = values(owner, "lockgate_shard_journal_copies").unwrap_or_default();
    !copies.is_empty() && copies.iter().all(|copies| *copies == 2.0) && has_metric(owner, "lockgate_undurable_bytes 0")
}

/// Whether a coordinator has completed one commit and one abort, and the bucket has all of its writes.
fn has_stored_both_ends(coordinator: &Broker) -> bool {
    has_metric(coordinator, r#"lockgate_transactions{state="CompleteCommit"} 1"#)
        && has_metric(coordinator, r#"lockgate_transactions{state="CompleteAbort"} 1"#)
        && has_metric(coordinator, "lockgate_undurable_bytes 0")
}

/// Loses the markers of a committed and an aborted transaction. Returns whether the leader had to ask the coordinator.
fn lose_markers() -> Result<bool> {
    const UNTIL_IN_BUCKET: Duration = Duration::from_millis(2_500);
    let mut cluster = Cluster::start_on_store(Brokers(2), &options())?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[])?;
    let owner = until(TIMEOUT, "the partition has a leader", || leader(&cluster))?;
    let mut connection = Connection::plain(cluster.brokers[owner].plaintext_address())?;
    let mut begin = |name| OpenTransaction::begin(&cluster, name, 1 - owner, &mut connection);
    let mut committed = begin("committed")?;
    let mut aborted = begin("aborted")?;
    let _running = begin("running")?;
    until(TIMEOUT, "the bucket has the records, and the journal is in use", || {
        is_stored_and_journaled(&cluster.brokers[owner]).then_some(())
    })
    .with_context(|| cluster.log_tails())?;

    cluster.proxies[owner].set(Faults { cut: Some(StoreOutage::Refuse), ..Faults::default() });
    committed.end(COMMIT)?;
    aborted.end(ABORT)?;
    // A timeout is not an error: if the journal is out of use, the transactions are completed only after the restart.
    let coordinator = &cluster.brokers[1 - owner];
    let _ = until(UNTIL_IN_BUCKET, "the bucket has both ends", || has_stored_both_ends(coordinator).then_some(()));
    kill_all(&mut cluster, owner)?;
    cluster.brokers.iter().try_for_each(erase_disk)?;
    cluster.proxies[owner].set(Faults::default());
    launch_all(&mut cluster)?;
    until(TIMEOUT, "all shards are served again", || {
        let shards = status(&cluster.brokers[0])?.shards;
        if shards.iter().any(|shard| !shard.waits_for.is_empty()) {
            forget_as_printed(&cluster.brokers[0]).inspect_err(|error| eprintln!("{error:#}")).ok()?;
        }
        shards.iter().all(|shard| shard.owner.is_some()).then_some(())
    })
    .with_context(|| cluster.log_tails())?;

    let read_committed =
        fetch_request(TOPIC, PartitionIndex(0), Offset(0), WaitMs(0), MaxBytes(1 << 20)).with_isolation_level(1);
    let fetched = until(TIMEOUT, "both transactions have ended", || {
        let mut connection = Connection::plain(cluster.brokers[leader(&cluster)?].plaintext_address()).ok()?;
        fetch_with(&mut connection, &read_committed).ok().filter(|fetched| fetched.last_stable >= 2)
    })
    .with_context(|| cluster.log_tails())?;
    ensure!(fetched.last_stable == 2, "the running transaction was ended too");
    ensure!(fetched.aborted == [(aborted.producer.0, 1)], "aborted: {:?}", fetched.aborted);
    let is_ended = || is_logged(&cluster, "hanging transaction ended").then_some(());
    Ok(until(Duration::from_secs(2), "the end is logged", is_ended).is_ok())
}

#[test]
fn transactions_whose_markers_are_lost_get_the_outcome_of_their_coordinator() -> Result<()> {
    // On a busy machine the journal may be out of use. Then no marker is acknowledged, and the coordinator repeats them.
    ensure!(lose_markers()? || lose_markers()? || lose_markers()?, "no marker was lost");
    Ok(())
}
