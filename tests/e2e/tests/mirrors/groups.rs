//! Offsets of groups whose coordinators are on all brokers of a cluster.

use anyhow::{Context, Result};
use lockgate_extensions::MirrorSecrets;
use lockgate_harness::arguments::{ApiVersion, Brokers, Offset, PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::mirrors::{TIMEOUT, plain_spec};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::commit;
use lockgate_harness::wire::{Connection, check};
use lockgate_harness::{streams, until};

use super::compare::committed;

const TOPIC: &str = "orders";
const GROUPS: usize = 24;

#[test]
#[ignore = "kills the controller, and waits for rounds of the mirror: make test-mirrors"]
fn groups_follow_their_source_until_they_commit_here_also_after_a_failover() -> Result<()> {
    let options = Options { plaintext: true, ..Options::default() };
    let source = Broker::start(&options)?;
    let mut cluster = Cluster::start(Brokers(3), &options)?;
    cluster.settled()?;
    copy_offsets(&source, &mut cluster).with_context(|| cluster.log_tails())
}

#[test]
fn offsets_of_a_streams_group_are_copied() -> Result<()> {
    let options = Options { plaintext: true, ..Options::default() };
    let source = Broker::start(&options)?;
    let target = Broker::start(&options)?;
    let address = source.plaintext_address();
    Operator::plain(address)?.create_topic(TOPIC, Partitions(1), &[])?;
    Kcat::plain(address).produce(TOPIC, PartitionIndex(0), "none", "a:1\nb:2\n")?;

    let mut member = Connection::plain(address)?;
    commit(&mut member, "counting", TOPIC, Offset(1))?;
    check(member.call(&streams::join("counting", "a", streams::counting(TOPIC)), ApiVersion(1))?.error_code, "joined")?;

    let operator = Operator::plain(target.plaintext_address())?;
    let _mirror = operator.create_mirror("old", plain_spec(&[address], &[TOPIC]), MirrorSecrets::default())?;
    until(TIMEOUT, "the offset is copied", || {
        committed(&operator, "counting").ok().filter(|found| found.values().map(|at| at.0).eq([1]))
    })
    .map(drop)
}

fn copy_offsets(source: &Broker, cluster: &mut Cluster) -> Result<()> {
    let address = source.plaintext_address();
    Operator::plain(address)?.create_topic(TOPIC, Partitions(1), &[])?;
    Kcat::plain(address).produce(TOPIC, PartitionIndex(0), "none", "a:1\nb:2\nc:3\nd:4\n")?;
    let groups: Vec<_> = (0..GROUPS).map(|number| format!("group-{number}")).collect();
    let commit_at_source =
        |offset| groups.iter().try_for_each(|group| commit(&mut Connection::plain(address)?, group, TOPIC, offset));
    let controller = cluster.controller()?;
    let operator = Operator::plain(cluster.brokers[(controller + 1) % 3].plaintext_address())?;
    let have = |groups: &[String], offset: i64| {
        let has =
            |group: &String| committed(&operator, group).is_ok_and(|found| found.values().map(|at| at.0).eq([offset]));
        until(TIMEOUT, &format!("the groups have offset {offset}"), || groups.iter().all(has).then_some(()))
    };

    commit_at_source(1)?;
    let mirror = operator.create_mirror("old", plain_spec(&[address], &[TOPIC]), MirrorSecrets::default())?;
    have(&groups, 1)?;
    let (moved, waiting) = groups.split_at(GROUPS / 2);
    for group in moved {
        let commit_at = |broker: &Broker| {
            commit(&mut Connection::plain(broker.plaintext_address()).ok()?, group, TOPIC, Offset(2)).ok()
        };
        until(TIMEOUT, "the coordinator takes the commit", || cluster.brokers.iter().find_map(commit_at))?;
    }
    cluster.brokers[controller].kill()?;
    // This offset is beyond the topic's end.
    commit_at_source(9)?;
    have(waiting, 4)?;
    mirror.until("a round was complete", |status| status.groups == waiting.len() as u64)?;
    have(moved, 2)
}
