//! The delivery state survives moves and failovers of the partition and of the group's coordinator.

use anyhow::{Context, Result, ensure};
use kafka_protocol::ResponseError;
use lockgate_harness::arguments::{Brokers, PartitionIndex, Partitions, WaitMs};
use lockgate_harness::availability::leaders;
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::moves::{OFFSETS_TOPIC, coordinator_partition, move_and_wait};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::share::AcknowledgeType::{Accept, Reject, Release};
use lockgate_harness::share::{Delivery, ShareMember, ShareSession, connect_to_coordinator};
use lockgate_harness::wire::Connection;
use lockgate_harness::{step, until};

use super::{FROM_EARLIEST, GROUP, TIMEOUT, TOPIC};

/// No lock times out and no member expires during the test.
const SETTINGS: &str = "[share_groups]\nrecord_lock_duration_ms = 3600000\nmax_record_lock_duration_ms = 3600000\n\
                        session_timeout_ms = 3600000\nmax_session_timeout_ms = 3600000";

#[test]
fn delivery_state_survives_moves_and_a_failover() -> Result<()> {
    let settings = ["acknowledge = \"journal\"", "shards = 3", "balance = false"].map(str::to_owned).to_vec();
    let options =
        Options { plaintext: true, cluster: settings, tables: vec![SETTINGS.to_owned()], ..Options::default() };
    // With shorter leases, a busy machine could cause a failover that ends the locks.
    let mut cluster = Cluster::start(Brokers(3), &Options { real_timing: true, ..options })?;
    cluster.settled()?;
    move_and_kill(&mut cluster).with_context(|| cluster.log_tails())
}

fn move_and_kill(cluster: &mut Cluster) -> Result<()> {
    step("acquire and acknowledge records");
    let operator = Operator::of(&cluster.brokers[0])?;
    operator.configure_group(GROUP, &[FROM_EARLIEST])?;
    let member = ShareMember::new(GROUP, TOPIC, operator.create_topic(TOPIC, Partitions(1), &[])?);
    let mut admin = Connection::plain(cluster.brokers[0].plaintext_address())?;
    until(TIMEOUT, "the member joins", || member.join(&mut connect_to_coordinator(&mut admin, GROUP).ok()?).ok())?;
    until(TIMEOUT, "the records are stored", || {
        produce(&mut connect_to_leader(cluster)?, TOPIC, PartitionIndex(0), Batch::of(["job"; 6]).encode().freeze())
            .ok()
    })?;
    let (mut session, held) = acquire(cluster, &member)?;
    ensure!(summary(&held) == [(0, 1), (1, 1), (2, 1), (3, 1), (4, 1), (5, 1)], "{held:?}");
    session.acknowledge_all(&held[1..2], Accept)?;
    session.acknowledge_all(&held[3..4], Reject)?;

    step("move the coordinator");
    // The leader keeps its locks, and stores the next state with the new coordinator.
    move_and_wait(&mut admin, &coordinator_partition(OFFSETS_TOPIC, GROUP))?;
    session.acknowledge_all(&held[2..3], Release)?;

    step("move the partition");
    move_and_wait(&mut admin, &(TOPIC.to_owned(), 0))?;
    let late = session.acknowledge(&[(held[0], Accept)])?;
    ensure!(late.responses[0].partitions[0].error_code == ResponseError::NotLeaderOrFollower.code(), "{late:?}");
    let (mut session, held) = acquire(cluster, &member)?;
    ensure!(summary(&held) == [(0, 1), (2, 2), (4, 1), (5, 1)], "after the move: {held:?}");
    session.acknowledge_all(&held[..1], Accept)?;
    session.acknowledge_all(&held[1..3], Release)?;

    step("kill the leader");
    let leader = session.connection.socket().peer_addr()?;
    cluster.brokers.iter_mut().find(|broker| broker.plaintext_address() == leader).context("no leader")?.kill()?;
    let (_, held) = acquire(cluster, &member)?;
    ensure!(summary(&held) == [(2, 3), (4, 2), (5, 1)], "after the failover: {held:?}");
    Ok(())
}

fn connect_to_leader(cluster: &Cluster) -> Option<Connection> {
    let port = cluster.brokers.iter().find_map(|broker| leaders(broker.plaintext_address(), TOPIC).ok()?.remove(&0))?;
    Connection::plain(([127, 0, 0, 1], port).into()).ok()
}

/// Opens sessions until one gets records.
fn acquire(cluster: &Cluster, member: &ShareMember) -> Result<(ShareSession, Vec<Delivery>)> {
    until(TIMEOUT, "records are acquired", || {
        let mut session = member.session(connect_to_leader(cluster)?, [0]);
        session.poll(WaitMs(500)).ok().filter(|held| !held.is_empty()).map(|held| (session, held))
    })
}

/// Offsets and delivery counts.
fn summary(deliveries: &[Delivery]) -> Vec<(i64, i16)> {
    deliveries.iter().map(|delivery| (delivery.offset, delivery.count)).collect()
}
