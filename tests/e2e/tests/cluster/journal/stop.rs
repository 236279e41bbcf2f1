//! Brokers that are told to stop: they leave their disks behind only if the bucket has all records.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, ExitsWith, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::sequence::{SequenceProducer, each_once};
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::{step, until};

use super::fixture::{
    Records, TIMEOUT, TOPIC, expire_keys, is_logged, keeps_writes, mend_bucket, one_shard, options, stop_all,
    wait_for_ends,
};

/// A hand-over tries for 3 s to flush the shard's memory, and then waits for its last writes.
const SIGNAL_GAP: Duration = Duration::from_millis(3_200);
/// The bucket stays away for so long after the last signal, which is more than a broker without shards needs to stop.
const REST_OF_OUTAGE: Duration = Duration::from_secs(2);

#[test]
fn cluster_that_was_stopped_cleanly_starts_on_new_machines() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(3), &one_shard())?;
    let mut records = Records::start(&cluster)?;
    records.write_past_bucket(&cluster)?;
    ensure!(cluster.brokers.iter().all(Broker::is_disk_needed), "a member has no marker");
    mend_bucket(&cluster);
    stop_all(&mut cluster, ExitsWith(0))?;

    // The first one has to become ready alone: the next may start only afterwards.
    cluster.join(&one_shard())?;
    records.write(&cluster)?;
    records.check_nothing_is_lost(&cluster)
}

#[test]
fn stop_without_the_bucket_ends_with_status_1_and_keeps_the_marker() -> Result<()> {
    let options = Options { limits: vec!["stop_seconds = 5".to_owned()], ..one_shard() };
    let mut cluster = Cluster::start_on_store(Brokers(3), &options)?;
    let mut records = Records::start(&cluster)?;
    records.write_past_bucket(&cluster)?;
    expire_keys(&cluster);
    stop_all(&mut cluster, ExitsWith(1))?;

    step("start with new keys");
    mend_bucket(&cluster);
    cluster.start_together()?;
    records.check_nothing_is_lost(&cluster)?;

    step("the next stop is clean");
    stop_all(&mut cluster, ExitsWith(0))
}

#[test]
fn nothing_is_lost_when_the_other_brokers_stop_during_a_hand_over() -> Result<()> {
    // With shorter times, the owner would give its shard up during the outage.
    let options = Options { real_timing: true, ..one_shard() };
    let mut cluster = Cluster::start_on_store(Brokers(3), &options)?;
    let mut records = Records::start(&cluster)?;

    step("stop the owner while only the journal has its newest records");
    let owner = records.write_past_bucket(&cluster)?;
    let others = [1, 2].map(|distance| (owner + distance) % 3);
    for other in others {
        cluster.proxies[other].set(Faults::default());
    }
    cluster.brokers[owner].terminate()?;

    step("stop the others");
    thread::sleep(SIGNAL_GAP);
    for other in others {
        cluster.brokers[other].terminate()?;
    }
    thread::sleep(REST_OF_OUTAGE);
    mend_bucket(&cluster);
    wait_for_ends(&mut cluster.brokers, ExitsWith(0))?;

    step("count the records on a new machine");
    cluster.join(&options)?;
    records.check_nothing_is_lost(&cluster)
}

#[test]
fn stopping_member_waits_until_the_bucket_has_its_writes() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(3), &one_shard())?;
    let mut records = Records::start(&cluster)?;
    let owner = records.write_past_bucket(&cluster)?;
    for distance in [1, 2] {
        cluster.proxies[(owner + distance) % 3].set(Faults::default());
    }

    // This one has no shard to hand over.
    let controller = cluster.controller()?;
    let member = (0..3).find(|index| ![owner, controller].contains(index)).context("a third broker")?;
    let broker = &mut cluster.brokers[member];
    broker.terminate()?;
    thread::sleep(Duration::from_secs(3));
    ensure!(broker.is_running() && broker.is_disk_needed(), "{}", broker.log_tail());

    mend_bucket(&cluster);
    wait_for_ends(&mut cluster.brokers[member..=member], ExitsWith(0))
}

/// A rolling update on Google Cloud starts three brokers, and then stops three at once: all members of a shard.
#[test]
fn acknowledged_records_survive_replacement_of_three_brokers_at_once() -> Result<()> {
    let mut options = options();
    options.cluster.push("shards = 2".to_owned());
    let mut cluster = Cluster::start_with_latency(Brokers(3), Duration::from_millis(20), &options)?;
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(8), &[])?;
    let flow = SequenceProducer::start(&cluster.kcat(&cluster.bootstrap())?, TOPIC)?;
    until(TIMEOUT, "the brokers keep each other's writes", || {
        (cluster.brokers.iter().filter(|broker| keeps_writes(broker)).count() >= 2).then_some(())
    })?;
    (0..3).try_for_each(|_| cluster.launch_another(&options))?;
    cluster.brokers[3..].iter_mut().try_for_each(Broker::wait_ready)?;

    let (old, new) = cluster.brokers.split_at_mut(3);
    until(TIMEOUT, "the bucket lacks acknowledged writes", || old.iter().any(keeps_writes).then_some(()))?;
    old.iter().try_for_each(Broker::terminate)?;
    wait_for_ends(old, ExitsWith(0))?;

    let bootstrap = new[0].bootstrap();
    let count = flow.finish()?;
    each_once(&cluster.kcat(&bootstrap)?.read(TOPIC)?, count)?;
    ensure!(!is_logged(&cluster, "journal lost"), "{}", cluster.log_tails());
    Ok(())
}
