//! Partitions move between brokers while clients use them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, PartitionIndex};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::moves::{
    ClusterMetadata, OFFSETS_TOPIC, Partition, TRANSACTIONS_TOPIC, coordinator_partition, in_progress, reassign,
};
use lockgate_harness::operator::Operator;
use lockgate_harness::sequence::{Reader, SequenceProducer, each_once};
use lockgate_harness::wire::Connection;
use lockgate_harness::{step, until};
use lockgate_tools::kafka_tools::Jvm;
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(120);
/// A move raises the leader epoch by at least this, and a failover by far less.
const EPOCH_MARGIN: i32 = 1_000;
const ORDERS: &str = "orders";
const PAYMENTS: &str = "payments";
const ARCHIVE: &str = "archive";
const ARCHIVED: &str = "written once and never copied ";
/// Records of each transaction. They are many, because kcat sends nothing before it has read a block of its input.
const TRANSACTION_RECORDS: usize = 1_000;

/// Two data shards leave the controller without one, until a partition is to move there.
#[test]
fn clients_lose_nothing_while_partitions_move_and_brokers_are_killed() -> Result<()> {
    // Kafka's tool refuses to start while the balancer moves a partition.
    let settings = ["shards = 2", "balance = false"].map(str::to_owned).to_vec();
    let options = Options { plaintext: true, cluster: settings, ..Options::default() };
    let mut cluster = Cluster::start(Brokers(3), &options)?;
    cluster.settled()?;
    let operator = Operator::of(&cluster.brokers[0])?;
    for (topic, partitions) in [(ORDERS, 4), (PAYMENTS, 1), (ARCHIVE, 1)] {
        operator.create_topic(topic, partitions, &[])?;
    }
    move_under_load(&mut cluster).with_context(|| cluster.log_tails())
}

fn move_under_load(cluster: &mut Cluster) -> Result<()> {
    step("start the clients");
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    // The small batch is stored in a row, and the large one in a data object.
    for size in [1, 20_000] {
        kcat.produce(ARCHIVE, PartitionIndex(0), "none", &format!("key:{}\n", ARCHIVED.repeat(size)))?;
    }
    let home = shards_with_archive(cluster)?;

    let mut partitions: Vec<Partition> = (0..4).map(|index| (ORDERS.to_owned(), index)).collect();
    partitions.extend([PAYMENTS, ARCHIVE].map(|topic| (topic.to_owned(), 0)));
    partitions.extend(["readers", "member"].map(|group| coordinator_partition(OFFSETS_TOPIC, group)));
    partitions.extend(["long", "short"].map(|id| coordinator_partition(TRANSACTIONS_TOPIC, id)));

    let producer = SequenceProducer::start(&kcat, ORDERS)?;
    let member = Reader::start(&kcat, "member", ORDERS)?;
    let long = begin_transaction(&kcat, "long", "long")?;
    let mut aborted = begin_transaction(&kcat, "short", "aborted")?;
    until(TIMEOUT, "both transactions have records", || {
        let values = payments(&kcat, "read_uncommitted").ok()?;
        ["long", "aborted"].iter().all(|name| values.iter().any(|value| value.starts_with(name))).then_some(())
    })?;
    aborted.kill()?;
    aborted.wait()?;

    step("move the partitions through all brokers");
    // Three moves lead through all brokers and back.
    let controller = cluster.controller()?;
    let mut connection = cluster.connect((controller + 1) % 3)?;
    let mut read = kcat.read_as("readers", ORDERS)?;
    for round in 0..3 {
        let before = start_moves(&mut connection, &partitions)?;
        let after = finished(&mut connection, &partitions, &before)?;
        ensure!(
            partitions.iter().all(|partition| Some(after.leaders[partition].broker) == before.next_broker(partition)),
            "round {round}: {before:?} became {after:?}"
        );
        commit(begin_transaction(&kcat, "short", &format!("round{round}"))?)?;
    }
    read.extend(kcat.read_as("readers", ORDERS)?);
    ensure!(payments(&kcat, "read_committed")?.is_empty(), "an open transaction holds back what follows it");

    let logs: String = cluster.brokers.iter().map(|broker| broker.log_text()).collect();
    let audited = logs.lines().filter(|line| line.contains("lockgate::audit") && line.contains("partition moved"));
    ensure!(audited.filter(|line| line.contains("User:admin")).count() >= partitions.len(), "moves are not audited");

    step("move a partition with Kafka's tool");
    kafka_tool_moves_a_partition(cluster, &mut connection)?;

    step("kill the controller during a move");
    let before = start_moves(&mut connection, &partitions)?;
    cluster.brokers[controller].kill()?;
    finished(&mut connection, &partitions, &before)?;

    step("move partitions to a broker that fails");
    let survivor = move_to_a_broker_that_fails(cluster, &partitions, controller)?;

    step("check the records");
    commit(long)?;
    let count = producer.finish()?;
    drop(member);
    // kcat exits if its first bootstrap server refuses before it has added the others.
    let kcat = cluster.kcat(&cluster.brokers[survivor].bootstrap())?;
    read.extend(kcat.read_as("readers", ORDERS)?);
    each_once(&read, count).context("as read by a group")?;
    each_once(&kcat.read(ORDERS)?, count).context("as read")?;

    let mut expected: Vec<_> = ["long", "round0", "round1", "round2"].into_iter().flat_map(values).collect();
    expected.sort();
    // The markers follow the response to a commit.
    until(TIMEOUT, "exactly the committed payments are read", || {
        payments(&kcat, "read_committed").ok().filter(|found| *found == expected)
    })?;

    let sizes: Vec<_> = kcat.read(ARCHIVE)?.iter().map(|record| record.value().len() / ARCHIVED.len()).collect();
    ensure!(sizes == [1, 20_000], "the archive has {sizes:?}");
    let now = shards_with_archive(cluster)?;
    ensure!(home.len() == 1 && now == home, "records of the shards {home:?} are in {now:?}");
    Ok(())
}

/// The last broker gets all shards, so the partitions move between two of its own. Returns its index.
fn move_to_a_broker_that_fails(cluster: &mut Cluster, partitions: &[Partition], killed: usize) -> Result<usize> {
    let survivor = until(TIMEOUT, "a new controller", || cluster.controller().ok().filter(|now| *now != killed))?;
    let victim = 3 - killed - survivor;
    let mut connection = cluster.connect(survivor)?;
    let brokers = ClusterMetadata::of(&mut connection)?.ports;

    let all_to = |broker: usize| -> Result<Vec<_>> {
        let port = cluster.brokers[broker].address().port();
        let (id, _) = brokers.iter().find(|(_, other)| **other == port).context("a broker is not listed")?;
        Ok(partitions.iter().map(|partition| (partition.clone(), vec![*id])).collect())
    };
    let gather = all_to(survivor)?;
    let moves = all_to(victim)?;

    let before = until(TIMEOUT, "one broker leads all partitions", || {
        reassign(&mut connection, &gather).ok().filter(BTreeMap::is_empty)?;
        in_progress(&mut connection).ok().filter(BTreeSet::is_empty)?;
        leaders(&mut connection, partitions)
    })?;

    cluster.brokers[victim].pause()?;
    let refused = reassign(&mut connection, &moves)?;
    cluster.brokers[victim].kill()?;
    // On a busy machine, the cluster may notice the failure first.
    let moving: Vec<_> = partitions.iter().filter(|partition| !refused.contains_key(partition)).cloned().collect();
    println!("{} partitions move to a failed broker", moving.len());
    finished(&mut connection, &moving, &before)?;
    Ok(survivor)
}

/// `None` unless all partitions have a leader.
fn leaders(connection: &mut Connection, partitions: &[Partition]) -> Option<ClusterMetadata> {
    let metadata = ClusterMetadata::of(connection).ok()?;
    partitions.iter().all(|partition| metadata.leaders.contains_key(partition)).then_some(metadata)
}

/// Reassigns each partition to the next broker. Returns the leaders before.
fn start_moves(connection: &mut Connection, partitions: &[Partition]) -> Result<ClusterMetadata> {
    let before = until(TIMEOUT, "all partitions have leaders", || leaders(connection, partitions))?;
    let moves: Vec<_> = partitions
        .iter()
        .map(|partition| (partition.clone(), before.next_broker(partition).into_iter().collect()))
        .collect();
    let mut refused = BTreeMap::new();
    let accepted = until(TIMEOUT, "the moves are accepted", || {
        refused = reassign(connection, &moves).ok()?;
        refused.is_empty().then_some(())
    });
    accepted.with_context(|| format!("{refused:?}"))?;
    Ok(before)
}

fn finished(connection: &mut Connection, moved: &[Partition], before: &ClusterMetadata) -> Result<ClusterMetadata> {
    until(TIMEOUT, "the moves have finished and raised the leader epochs", || {
        in_progress(connection).ok().filter(BTreeSet::is_empty)?;
        let after = leaders(connection, moved)?;
        moved
            .iter()
            .all(|partition| after.leaders[partition].epoch >= before.leaders[partition].epoch + EPOCH_MARGIN)
            .then_some(after)
    })
}

fn values(name: &str) -> impl Iterator<Item = String> {
    (0..TRANSACTION_RECORDS).map(move |number| format!("{name}-{number}"))
}

/// The transaction stays open until [`commit`]. It aborts an earlier one with this id.
fn begin_transaction(kcat: &Kcat, id: &str, name: &str) -> Result<Child> {
    let id = format!("transactional.id={id}");
    let settings = ["-X", &id, "-X", "transaction.timeout.ms=900000", "-m", "120"];
    let mut command = kcat.command(&[&["-P", "-t", PAYMENTS][..], &settings].concat());
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let lines: String = values(name).map(|value| value + "\n").collect();
    child.stdin.as_mut().context("standard input")?.write_all(lines.as_bytes())?;
    Ok(child)
}

fn commit(transaction: Child) -> Result<()> {
    let output = transaction.wait_with_output()?;
    ensure!(output.status.success(), "not committed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// The values in the topic of payments, sorted.
fn payments(kcat: &Kcat, isolation: &str) -> Result<Vec<String>> {
    let isolation = format!("isolation.level={isolation}");
    let output = kcat.command(&["-C", "-t", PAYMENTS, "-o", "beginning", "-e", "-q", "-X", &isolation]).output()?;
    ensure!(output.status.success(), "not read: {}", String::from_utf8_lossy(&output.stderr));
    let mut values: Vec<_> = String::from_utf8(output.stdout)?.lines().map(str::to_owned).collect();
    values.sort();
    Ok(values)
}

/// The shards that have a record of [`ARCHIVE`] in any of their objects.
fn shards_with_archive(cluster: &Cluster) -> Result<BTreeSet<String>> {
    fn contains(path: &Path) -> bool {
        match std::fs::read_dir(path) {
            Ok(entries) => entries.flatten().any(|entry| contains(&entry.path())),
            Err(_) => std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(ARCHIVED)),
        }
    }
    let shards = std::fs::read_dir(cluster.bucket().join("shards"))?.flatten();
    Ok(shards.filter(|shard| contains(&shard.path())).map(|shard| shard.file_name().display().to_string()).collect())
}

/// The steps of `docs/cluster-operations.md`, for a topic and a partition of an internal one.
fn kafka_tool_moves_a_partition(cluster: &Cluster, connection: &mut Connection) -> Result<()> {
    let mut jvm = Jvm::start()?;
    let file = tempfile::NamedTempFile::new()?;
    let server = cluster.brokers[0].plaintext_address();
    let path = file.path().display();
    let mut tool = |line: &str| {
        let arguments: Vec<_> = format!("--bootstrap-server {server} {line}").split(' ').map(str::to_owned).collect();
        let run = jvm.run("org.apache.kafka.tools.reassign.ReassignPartitionsCommand", &arguments, "")?;
        ensure!(run.status == 0, "{line}: {run:?}");
        Ok(run.out)
    };

    let partitions = [(ARCHIVE.to_owned(), 0), (OFFSETS_TOPIC.to_owned(), 0)];
    let before = until(TIMEOUT, "the partitions have leaders", || leaders(connection, &partitions))?;
    let [target, other] = [0, 1].map(|at| before.next_broker(&partitions[at]).unwrap_or_default());

    std::fs::write(&file, json!({"version": 1, "topics": [{"topic": ARCHIVE}]}).to_string())?;
    let generated = tool(&format!("--generate --topics-to-move-json-file {path} --broker-list {target}"))?;
    let mut plan: serde_json::Value = serde_json::from_str(generated.trim().lines().last().context("no plan")?)?;
    let internal = json!({"topic": OFFSETS_TOPIC, "partition": 0, "replicas": [other]});
    plan["partitions"].as_array_mut().context("no partitions")?.push(internal);
    std::fs::write(&file, plan.to_string())?;

    until(TIMEOUT, "no move is in progress", || in_progress(connection).ok().filter(BTreeSet::is_empty))?;
    tool(&format!("--execute --reassignment-json-file {path}"))?;
    finished(connection, &partitions, &before)?;
    let verified = tool(&format!("--verify --reassignment-json-file {path}"))?;
    ensure!(verified.matches("is completed").count() == 2, "{verified}");
    tool(&format!("--cancel --reassignment-json-file {path}"))?;
    tool("--list").map(drop)
}
