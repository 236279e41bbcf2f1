//! Topics of one shard that choose what acknowledges their records.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use lockgate_client::admin::{AlterMode, Alteration, ConfigChange, ConfigResource};
use lockgate_harness::arguments::{Brokers, ByteCount, PartitionIndex, Partitions};
use lockgate_harness::availability::leaders;
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{ACKS_NONE, PRODUCE, produce, produce_request};
use lockgate_harness::wire::Connection;
use lockgate_harness::{step, until};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Journal members keep a write for at least this time.
const STORE_LATENCY: Duration = Duration::from_millis(150);
/// A record of this size is large enough for a data object.
const LARGE_BYTES: usize = 1_200_000;

fn batch(bytes: impl Into<ByteCount>) -> Bytes {
    let ByteCount(bytes) = bytes.into();
    Batch::of([vec![b'x'; bytes]]).encode().freeze()
}

fn metric(broker: &Broker, series: &str) -> Result<usize> {
    let text = broker.metrics()?;
    Ok(text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')).context("no series")?.parse()?)
}

fn choose(operator: &Operator, topic: &str, value: &str) -> Result<()> {
    let changes = vec![("acknowledge".to_owned(), ConfigChange::Set(value.to_owned()))];
    let alteration = Alteration { resource: ConfigResource::Topic(topic.to_owned()), changes };
    Ok(operator.wait(operator.admin().alter_configs(&[alteration], AlterMode::Apply))?.remove(0).1?)
}

/// Sends a large record, and a small one behind it. Returns what the journal member keeps when the small one is acknowledged.
fn copied_bytes(owner: &Broker, member: &Broker) -> Result<usize> {
    let mut connection = Connection::plain(owner.plaintext_address())?;
    connection.send(&produce_request("large", PartitionIndex(0), ACKS_NONE, batch(LARGE_BYTES)), PRODUCE)?;
    produce(&mut connection, "small", PartitionIndex(0), batch(ByteCount(10)))?;
    let copied = metric(member, "lockgate_journal_bytes");
    // Waits for the bucket, so that records do not pile up.
    produce(&mut connection, "default", PartitionIndex(0), batch(ByteCount(10)))?;
    copied
}

#[test]
fn only_records_of_journal_topics_travel_between_brokers() -> Result<()> {
    let settings = vec!["shards = 1".to_owned()];
    let options = Options { plaintext: true, cluster: settings, ..Options::default() };
    let mut cluster = Cluster::start_with_latency(Brokers(2), STORE_LATENCY, &options)?;
    cluster.settled()?;

    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic("default", Partitions(1), &[])?;
    operator.create_topic("large", Partitions(1), &[("acknowledge", "bucket"), ("max.message.bytes", "2000000")])?;
    operator.create_topic("small", Partitions(1), &[("acknowledge", "journal")])?;

    let port = until(TIMEOUT, "the shard has an owner", || {
        leaders(cluster.brokers[0].plaintext_address(), "small").ok()?.get(&0).copied()
    })?;
    let owner = usize::from(cluster.brokers[1].plaintext_address().port() == port);
    let member = &cluster.brokers[1 - owner];
    let owner = &cluster.brokers[owner];

    let copied =
        until(TIMEOUT, "the journal is in use", || copied_bytes(owner, member).ok().filter(|bytes| *bytes > 0))?;
    ensure!(copied < LARGE_BYTES / 10, "the member keeps {copied} bytes");
    let in_objects = metric(owner, r#"lockgate_batches_written_bytes_total{place="object"}"#)?;
    ensure!(in_objects >= LARGE_BYTES, "a new cluster writes data objects at once");

    choose(&operator, "large", "journal")?;
    until(TIMEOUT, "large records are copied", || {
        copied_bytes(owner, member).ok().filter(|bytes| *bytes > LARGE_BYTES)
    })?;

    // Without a journal topic the shard has no members, so there is no journal to lose.
    choose(&operator, "large", "bucket")?;
    choose(&operator, "small", "bucket")?;
    until(TIMEOUT, "nothing is copied", || copied_bytes(owner, member).ok().filter(|bytes| *bytes == 0))?;

    let stored = cluster.batches("small", PartitionIndex(0))?.len();
    cluster.brokers.iter_mut().try_for_each(|broker| broker.kill())?;
    cluster.brokers.iter_mut().try_for_each(|broker| broker.launch())?;
    let small = until(TIMEOUT, "the shard is open again", || cluster.batches("small", PartitionIndex(0)).ok())?;
    ensure!(small.len() == stored, "{} of {stored} small records are stored", small.len());
    ensure!(
        cluster.brokers.iter().all(|broker| !broker.log_text().contains("journal lost")),
        "{}",
        cluster.log_tails()
    );
    Ok(())
}

/// A load, and the state that `auto` has to reach under it.
struct Phase {
    switch_count: usize,
    bytes: usize,
    pause_ms: u64,
    /// The value of the metric: 0 or 1.
    uses_bucket: usize,
}

#[test]
fn auto_goes_to_the_bucket_and_back_and_loses_nothing() -> Result<()> {
    let settings = ["shards = 1", "acknowledge = 'auto'"].map(str::to_owned).into();
    let options = Options { plaintext: true, cluster: settings, ..Options::default() };
    let mut cluster = Cluster::start_with_latency(Brokers(2), STORE_LATENCY, &options)?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic("auto", Partitions(1), &[])?;

    let port = until(TIMEOUT, "the shard has an owner", || {
        leaders(cluster.brokers[0].plaintext_address(), "auto").ok()?.get(&0).copied()
    })?;
    let at = usize::from(cluster.brokers[1].plaintext_address().port() == port);
    let owner = &cluster.brokers[at];
    let mut acknowledged = 0;
    let mut connection = Connection::plain(owner.plaintext_address())?;
    until(TIMEOUT, "the partition is open", || {
        produce(&mut connection, "auto", PartitionIndex(0), batch(ByteCount(10))).ok()
    })?;

    step("switch to the bucket and back");
    let switches = || owner.log_text().matches("acknowledgement switched").count();
    // Few large batches are cheaper in the bucket, and a program that waits for each small record is held back by it.
    let few_large = Phase { switch_count: 1, bytes: 600_000, pause_ms: 400, uses_bucket: 1 };
    let many_small = Phase { switch_count: 2, bytes: 10, pause_ms: 0, uses_bucket: 0 };
    for Phase { switch_count: count, bytes, pause_ms, uses_bucket } in [few_large, many_small] {
        let deadline = Instant::now() + 2 * TIMEOUT;
        while switches() < count {
            ensure!(Instant::now() < deadline, "no switch {count}: {}", owner.log_tail());
            produce(&mut connection, "auto", PartitionIndex(0), batch(bytes))?;
            acknowledged += 1;
            std::thread::sleep(Duration::from_millis(pause_ms));
        }

        ensure!(metric(owner, r#"lockgate_shard_auto_uses_bucket{shard="1"}"#)? == uses_bucket);
        let is_copied =
            || metric(&cluster.brokers[1 - at], "lockgate_journal_bytes").is_ok_and(|bytes| bytes > 100_000);
        until(TIMEOUT, "records are copied only in the journal", || {
            produce(&mut connection, "auto", PartitionIndex(0), batch(ByteCount(200_000))).ok()?;
            acknowledged += 1;
            (is_copied() == (uses_bucket == 0)).then_some(())
        })?;
    }

    step("kill the owner");
    cluster.brokers[at].kill()?;
    cluster.brokers[at].launch()?;
    let stored = until(TIMEOUT, "the shard is open again", || cluster.batches("auto", PartitionIndex(0)).ok())?.len();
    ensure!(stored > acknowledged, "{stored} of {} records are stored", acknowledged + 1);
    Ok(())
}
