//! Brokers that join, and those that must not: on a copy of the bucket, behind a closed port, or with another broker's address.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::Operator;
use lockgate_harness::sequence::{SequenceProducer, each_once};
use lockgate_harness::until;

use super::operating::forget_as_printed;

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 8;
const TIMEOUT: Duration = Duration::from_secs(60);
const JOURNAL: &str = "acknowledge = \"journal\"";

/// Launches a broker on this folder. With `advertised`, it advertises another port than the one that it listens on.
fn launch(bucket: &Path, advertised: Option<u16>, settings: &str) -> Result<Broker> {
    let [port] = free_ports();
    let table = format!(
        "\n[cluster]\nurl = \"file://{}\"\nbind = \"127.0.0.1:{port}\"\nadvertised = \"127.0.0.1:{}\"\n{settings}\n",
        bucket.display(),
        advertised.unwrap_or(port)
    );
    Broker::launched(&Options { data: Some(bucket.to_owned()), tables: vec![table], ..Options::default() })
}

fn copy(bucket: &Path, to: &Path) -> Result<()> {
    // Running brokers delete files meanwhile.
    until(TIMEOUT, "the bucket is copied", || {
        let _ = std::fs::remove_dir_all(to);
        Command::new("cp").arg("--archive").arg(bucket).arg(to).status().ok()?.success().then_some(())
    })
}

fn produce_1024(kcat: &Kcat) -> Result<()> {
    (0..PARTITIONS).try_for_each(|partition| kcat.produce(TOPIC, partition, "none", &"record\n".repeat(128)))
}

fn has_pending_writes(broker: &Broker) -> bool {
    let is_pending = |line: &str| line.starts_with("lockgate_shard_undurable_seconds{") && !line.ends_with(" 0.0");
    broker.metrics().map_or(true, |text| text.lines().any(is_pending))
}

fn controllers(cluster: &Cluster) -> Result<usize> {
    Ok(std::fs::read_dir(cluster.bucket().join("controller"))?.count())
}

#[test]
fn copy_of_the_bucket_is_a_separate_cluster_and_a_moved_bucket_works() -> Result<()> {
    let mut live = Cluster::start(Brokers(2), &Options { cluster: vec![JOURNAL.to_owned()], ..Options::default() })?;
    live.settled()?;
    Operator::of(&live.brokers[0])?.create_topic(TOPIC, PARTITIONS, &[])?;
    let kcat = live.kcat(&live.bootstrap())?;
    let folder = tempfile::tempdir()?;

    produce_1024(&kcat)?;
    until(TIMEOUT, "the bucket has all records", || (!live.brokers.iter().any(has_pending_writes)).then_some(()))?;
    copy(&live.bucket(), &folder.path().join("copy"))?;
    produce_1024(&kcat)?;

    let on_copy = launch(&folder.path().join("copy"), None, JOURNAL)?;
    // The copy's shards wait for the original's journal members, one shard after the other.
    until(TIMEOUT, "the broker on the copy is ready", || {
        let (code, reason) = on_copy.health("/readyz").ok()?;
        if reason.contains("waits for the journal member") {
            forget_as_printed(&on_copy).inspect_err(|error| eprintln!("{error:#}")).ok()?;
        }
        (code == 200).then_some(())
    })
    .with_context(|| on_copy.log_tail())?;

    let copied = live.kcat(&on_copy.bootstrap())?.read(TOPIC)?.len();
    ensure!(copied == 1024, "the copy has {copied} records\n{}", on_copy.log_tail());

    produce_1024(&kcat)?;
    let read = kcat.read(TOPIC)?.len();
    ensure!(read == 3072, "the original has {read} records\n{}", live.log_tails());

    let logs: String = live.brokers.iter().map(Broker::log_text).collect();
    ensure!(logs.contains("uses another bucket") && on_copy.log_text().contains("uses another bucket"), "{logs}");
    ensure!(logs.matches("broker joined").count() == 4, "each has seen only itself and the other:\n{logs}");
    drop(on_copy);

    live.brokers.iter_mut().try_for_each(|broker| broker.stop().map(drop))?;
    copy(&live.bucket(), &folder.path().join("moved"))?;
    let mut moved = launch(&folder.path().join("moved"), None, JOURNAL)?;
    moved.wait_ready()?;
    ensure!(live.kcat(&moved.bootstrap())?.read(TOPIC)?.len() == 3072, "{}", moved.log_tail());
    Ok(())
}

#[test]
fn broker_with_a_wrong_address_stays_out_and_says_why() -> Result<()> {
    let cluster = Cluster::start(Brokers(2), &Options::default())?;
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, PARTITIONS, &[])?;
    let kcat = cluster.kcat(&cluster.bootstrap())?;
    let flow = SequenceProducer::start(&kcat, TOPIC)?;
    let before = controllers(&cluster)?;

    let [closed] = free_ports();
    let newcomer = launch(&cluster.bucket(), Some(closed), "")?;
    let expected = format!("cannot reach this broker at 127.0.0.1:{closed}");
    until(TIMEOUT, "/readyz names the address", || {
        newcomer.health("/readyz").ok().filter(|(status, text)| *status == 503 && text.contains(&expected))
    })
    .with_context(|| newcomer.log_tail())?;
    ensure!(newcomer.log_text().lines().any(|line| line.contains("WARN") && line.contains(&expected)));
    let controller = &cluster.brokers[cluster.controller()?];
    // By then the newcomer has been without an answer for more than three times the failover time.
    until(TIMEOUT, "the controller warns", || {
        controller.log_text().contains("broker stays unreachable").then_some(())
    })?;
    ensure!(controller.log_text().contains("broker cannot join"), "{}", controller.log_tail());

    let config = std::fs::read_to_string(controller.config_path())?;
    let taken = config.split("advertised = \"127.0.0.1:").nth(1).and_then(|rest| rest.split('"').next());
    let mut twin = launch(&cluster.bucket(), Some(taken.context("no address")?.parse()?), "")?;
    ensure!(twin.wait_ready().is_err() && twin.log_text().contains("another broker answers at"), "{}", twin.log_tail());

    let count = flow.finish()?;
    each_once(&kcat.read(TOPIC)?, count)?;
    ensure!(controllers(&cluster)? == before, "the controller changed\n{}", cluster.log_tails());
    ensure!(controller.log_text().matches("broker joined").count() == 2, "{}", controller.log_text());
    Ok(())
}

#[test]
fn new_broker_has_its_shards_when_a_rollout_may_go_on() -> Result<()> {
    let mut cluster = Cluster::of_folder(Brokers(2), |_| Options::default())?;
    cluster.settled()?;
    let operator = Operator::of(&cluster.brokers[0])?;
    cluster.launch_another(&Options::default())?;

    until(TIMEOUT, "the new broker reports its shards", || {
        cluster.brokers[2].health("/readyz?shards").ok().filter(|(status, _)| *status == 200)
    })?;
    let status = operator.wait(operator.admin().cluster_status())?;
    assert_eq!(status.brokers.len(), 3);
    for broker in &status.brokers {
        assert!(status.shards.iter().any(|shard| shard.owner == Some(broker.id)), "{status:?}");
    }
    Ok(())
}
