//! Journal members that stop, or that fail together with the owner of their shard.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{ClusterStatus, JournalMemberStatus};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::sequence::{SequenceProducer, each_once};
use lockgate_harness::store_proxy::{Faults, StoreOutage};
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

use super::{TIMEOUT, TOPIC, leader, options, record};

/// Options for a cluster with one shard and this additional setting.
pub(super) fn options_with(setting: &str) -> Options {
    let mut options = options();
    options.cluster.extend(["shards = 1".to_owned(), setting.to_owned()]);
    options
}

pub(super) fn status(through: &Broker) -> Option<ClusterStatus> {
    let operator = Operator::plain(through.plaintext_address()).ok()?;
    operator.wait(operator.admin().cluster_status()).ok()
}

/// The members that the shard waits for, once there are so many.
fn awaited(through: &Broker, count: usize) -> Result<Vec<JournalMemberStatus>> {
    let members = || Some(status(through)?.shards.pop()?.waits_for).filter(|members| members.len() == count);
    until(TIMEOUT, "the shard waits for its members", members).with_context(|| through.log_tail())
}

fn keeps_writes(broker: &Broker) -> bool {
    let is_positive = |line: &str| line.starts_with("lockgate_journal_bytes ") && !line.ends_with(" 0");
    broker.metrics().is_ok_and(|metrics| metrics.lines().any(is_positive))
}

/// Writes records until all other brokers are members. Returns the leader, and the number of records in the bucket.
pub(super) fn use_journal(cluster: &Cluster) -> Result<(usize, usize)> {
    cluster.settled()?;
    Operator::of(&cluster.brokers[0])?.topic(TOPIC, 1, &[])?;
    let owner = until(TIMEOUT, "the partition has a leader", || leader(cluster))?;
    let mut connection = Connection::plain(cluster.brokers[owner].plaintext_address())?;
    let members = || cluster.brokers.iter().enumerate().filter(|(index, _)| *index != owner).map(|(_, broker)| broker);
    let mut sent = 0;
    until(TIMEOUT, "the members keep writes", || {
        produce(&mut connection, TOPIC, 0, record(sent)).ok()?;
        sent += 1;
        members().all(keeps_writes).then_some(())
    })?;
    until(TIMEOUT, "the bucket has all writes", || (!members().any(keeps_writes)).then_some(()))?;
    Ok((owner, sent))
}

/// The owner goes first. It would drop a member that fails before it, and the shard would not wait for that one.
pub(super) fn kill_all(cluster: &mut Cluster, owner: usize) -> Result<()> {
    let count = cluster.brokers.len();
    (0..count).try_for_each(|step| cluster.brokers[(owner + step) % count].kill())
}

#[test]
fn shard_returns_after_the_wait_when_all_brokers_are_replaced() -> Result<()> {
    // The wait is longer than the start of a broker, because the status can only be requested after the start.
    const WAIT: Duration = Duration::from_secs(20);
    let options = options_with(&format!("journal_wait_ms = {}", WAIT.as_millis()));
    let mut cluster = Cluster::start(3, &options)?;
    let (owner, sent) = use_journal(&cluster)?;
    kill_all(&mut cluster, owner)?;
    (0..2).try_for_each(|_| cluster.launch_another(&options))?;

    let members = awaited(&cluster.brokers[3], 2)?;
    let left = members.iter().filter(|member| member.state == "silent").filter_map(|member| member.lost_in_ms).max();
    let seen = Instant::now();
    let left = Duration::from_millis(left.with_context(|| format!("{members:?}"))?);
    ensure!(left <= WAIT, "{members:?}");
    let stored = until(TIMEOUT, "the partition can be read", || cluster.batches(TOPIC, 0).ok())?;
    ensure!(seen.elapsed() >= left, "the shard was opened early, after {:?}", seen.elapsed());
    ensure!(stored.len() == sent, "{} of {sent} records are stored", stored.len());
    let log: String = cluster.brokers[3..].iter().map(Broker::log_text).collect();
    for line in ["s have passed", "journal member counts as lost", "journal lost"] {
        ensure!(log.contains(line), "the log lacks {line:?}: {log}");
    }
    let shard = status(&cluster.brokers[3]).and_then(|mut status| status.shards.pop()).context("no status")?;
    ensure!(shard.waits_for.is_empty(), "{shard:?}");
    Ok(())
}

/// Readiness must not wait for brokers that do not run: they may start only afterwards, or never again.
#[test]
fn first_broker_and_the_replacement_of_all_machines_become_ready_alone() -> Result<()> {
    let options = options_with("accept_journal_loss = false");
    let mut cluster = Cluster::of_folder(1, |_| options.clone())?;
    cluster.join(&options)?;
    let (owner, sent) = use_journal(&cluster)?;
    kill_all(&mut cluster, owner)?;

    cluster.join(&options)?;
    let replacement = &cluster.brokers[2];
    let member = awaited(replacement, 1)?.remove(0);
    ensure!(member.state == "silent", "{member:?}");
    let operator = Operator::plain(replacement.plaintext_address())?;
    operator.wait(operator.admin().forget_broker(&member.address))?;
    let stored = until(TIMEOUT, "the partition can be read", || cluster.batches(TOPIC, 0).ok())?;
    ensure!(stored.len() == sent, "{} of {sent} records are stored", stored.len());
    Ok(())
}

#[test]
fn forget_applies_to_a_restarted_member_and_not_to_its_successor() -> Result<()> {
    let mut options = options_with("accept_journal_loss = false");
    options.cluster.push("journal_wait_ms = 1000".to_owned());
    let mut cluster = Cluster::start(2, &options)?;
    let (owner, sent) = use_journal(&cluster)?;
    kill_all(&mut cluster, owner)?;
    cluster.brokers.iter_mut().try_for_each(Broker::launch)?;

    let is_past_limit = || awaited(&cluster.brokers[owner], 1).ok()?.pop().filter(|member| member.waited_ms > 2_000);
    let member =
        until(TIMEOUT, "the shard waits for an operator", is_past_limit).with_context(|| cluster.log_tails())?;
    ensure!(member.state == "restarted" && member.lost_in_ms.is_none(), "{member:?}");
    until(TIMEOUT, "both are registered", || {
        status(&cluster.brokers[owner]).filter(|status| status.brokers.len() == 2)
    })?;
    let operator = Operator::plain(cluster.brokers[owner].plaintext_address())?;
    operator.wait(operator.admin().forget_broker(&member.address))?;
    let stored = until(TIMEOUT, "the partition can be read", || cluster.batches(TOPIC, 0).ok())?;
    ensure!(stored.len() == sent, "{} of {sent} records are stored", stored.len());
    let refused = operator.wait(operator.admin().forget_broker(&member.address)).err().context("it is running")?;
    ensure!(refused.to_string().contains("is registered, so it is not lost"), "{refused}");
    Ok(())
}

#[test]
fn stopping_member_waits_until_the_bucket_has_its_writes() -> Result<()> {
    let mut cluster = Cluster::start_on_store(3, &options_with("journal_wait_ms = 120000"))?;
    let (owner, sent) = use_journal(&cluster)?;
    // This one has no shard to hand over.
    let controller = cluster.controller()?;
    let member = (0..3).find(|index| ![owner, controller].contains(index)).context("a third broker")?;
    let mut connection = Connection::plain(cluster.brokers[owner].plaintext_address())?;
    let proxy = &cluster.proxies[owner];
    let broker = &mut cluster.brokers[member];
    proxy.set(Faults { cut: Some(StoreOutage::Refuse), ..Faults::default() });
    produce(&mut connection, TOPIC, 0, record(sent))?;
    let has_waited = thread::scope(|scope| {
        let stopping = scope.spawn(|| broker.stop());
        thread::sleep(Duration::from_secs(3));
        let has_waited = !stopping.is_finished();
        proxy.set(Faults::default());
        stopping.join().expect("no panic").map(|_| has_waited)
    })?;
    ensure!(has_waited && !broker.log_text().contains("drain timed out"), "{}", broker.log_tail());
    Ok(())
}

/// A rolling update on Google Cloud starts three brokers, and then stops three at once: a leader and both of its members.
#[test]
fn acknowledged_records_survive_replacement_of_three_brokers_at_once() -> Result<()> {
    let mut options = options();
    options.cluster.extend(["shards = 2".to_owned(), "journal_wait_ms = 120000".to_owned()]);
    let mut cluster = Cluster::start_with_latency(3, Duration::from_millis(20), &options)?;
    Operator::of(&cluster.brokers[0])?.topic(TOPIC, 8, &[])?;
    let flow = SequenceProducer::start(&cluster.kcat(&cluster.bootstrap())?, TOPIC)?;
    let has_members = || (cluster.brokers.iter().filter(|broker| keeps_writes(broker)).count() >= 2).then_some(());
    until(TIMEOUT, "the brokers keep each other's writes", has_members)?;
    (0..3).try_for_each(|_| cluster.launch_another(&options))?;
    cluster.brokers[3..].iter_mut().try_for_each(Broker::wait_ready)?;

    let (old, new) = cluster.brokers.split_at_mut(3);
    until(TIMEOUT, "the bucket lacks acknowledged writes", || old.iter().any(keeps_writes).then_some(()))?;
    old.iter().try_for_each(Broker::terminate)?;
    for broker in old {
        let ended = until(TIMEOUT, "the broker stops", || broker.ended().ok()?).with_context(|| broker.log_tail())?;
        ensure!(ended.success() && !broker.log_text().contains("drain timed out"), "{}", broker.log_tail());
    }
    let bootstrap = new[0].bootstrap();
    let count = flow.finish()?;
    each_once(&cluster.kcat(&bootstrap)?.read(TOPIC)?, count)?;
    let is_lost = cluster.brokers.iter().any(|broker| broker.log_text().contains("journal lost"));
    ensure!(!is_lost, "{}", cluster.log_tails());
    Ok(())
}
