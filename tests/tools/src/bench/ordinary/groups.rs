//! What it costs to follow the lag of groups that have stopped.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest};
use lockgate_harness::arguments::{ApiVersion, Offset};
use lockgate_harness::batch::{Batch, now_ms};
use lockgate_harness::requests::{produce, topic_name};
use lockgate_harness::wire::Connection;

use super::TOPIC;
use crate::bench::load::in_parallel;
use crate::bench::metered::{JOURNAL, MeteredCluster, Setup};
use crate::bench::rows::Goal::AtMost;
use crate::bench::rows::{Size, print_figure, print_goal};

const GROUPS: usize = 2_000;
const PARTITIONS: i32 = 30;
const COMMITS_AT_ONCE: usize = 20;
/// The brokers follow lags in rounds of this length.
const ROUND: Duration = Duration::from_secs(10);
const RECORD_AGE_SECONDS: i64 = 3_600;

/// What three brokers use together.
#[derive(Debug)]
pub struct Usage {
    pub percent_of_a_core: f64,
    pub kib_per_second: f64,
}

#[derive(Debug)]
pub struct StoppedGroups {
    pub without_groups: Usage,
    pub without_lag: Usage,
    pub behind: Usage,
}

pub(super) fn run(_: &Size) -> Result<()> {
    let StoppedGroups { without_groups, without_lag, behind } = measure(6)?;
    for (name, usage) in [("no groups", &without_groups), ("no lag", &without_lag), ("behind", &behind)] {
        print_figure(&format!("{name}: % of a core"), usage.percent_of_a_core);
        print_figure(&format!("{name}: KiB/s between brokers"), usage.kib_per_second);
    }
    print_goal("CPU, relative to no lag", behind.percent_of_a_core / without_lag.percent_of_a_core, AtMost(1.2));
    print_goal("bytes, relative to no groups", behind.kib_per_second / without_groups.kib_per_second, AtMost(1.2));
    Ok(())
}

/// Measures each state for this many rounds.
pub fn measure(rounds: u32) -> Result<StoppedGroups> {
    let settings = &[JOURNAL, "balance = false"];
    let cluster = MeteredCluster::start(Setup { brokers: 3, settings, ..Setup::default() })?;
    let topic = cluster.create_topic(TOPIC, PARTITIONS as usize)?;
    sleep(ROUND);
    let without_groups = usage(&cluster, rounds)?;

    commit_for_all_groups(&cluster, Offset(0))?;
    sleep(ROUND);
    let without_lag = usage(&cluster, rounds)?;

    let batch = Batch { timestamp: now_ms() - RECORD_AGE_SECONDS * 1_000, ..Batch::of(["unread"]) }.encode().freeze();
    for (leader, partitions) in &topic.leaders {
        for partition in partitions {
            produce(&mut Connection::plain(*leader)?, TOPIC, *partition, batch.clone())?;
        }
    }
    // A record counts as new for some rounds.
    sleep(5 * ROUND);
    let behind = usage(&cluster, rounds)?;

    let seconds = cluster.metric("lockgate_group_lag_seconds")?;
    ensure!(seconds > GROUPS as f64 * RECORD_AGE_SECONDS as f64, "the lags add up to only {seconds} s");
    Ok(StoppedGroups { without_groups, without_lag, behind })
}

fn usage(cluster: &MeteredCluster, rounds: u32) -> Result<Usage> {
    let traffic = cluster.peer_traffic()?;
    let cpu_seconds = cluster.cpu_seconds()?;
    sleep(rounds * ROUND);

    let seconds = (rounds * ROUND).as_secs_f64();
    Ok(Usage {
        percent_of_a_core: 100.0 * (cluster.cpu_seconds()? - cpu_seconds) / seconds,
        kib_per_second: cluster.peer_traffic()?.bytes_since(&traffic) as f64 / 1024.0 / seconds,
    })
}

/// Gives each group this offset in the first partitions of the topic.
pub(super) fn commit_for_all_groups(cluster: &MeteredCluster, offset: impl Into<Offset>) -> Result<()> {
    let Offset(offset) = offset.into();
    let addresses: Vec<_> = cluster.brokers.iter().map(|broker| broker.plaintext_address()).collect();
    in_parallel(0..COMMITS_AT_ONCE, |first| {
        let mut connections =
            addresses.iter().map(|address| Connection::plain(*address)).collect::<Result<Vec<_>>>()?;
        for group in (first..GROUPS).step_by(COMMITS_AT_ONCE) {
            commit(&mut connections, &format!("stopped-{group}"), offset)?;
        }
        Ok(())
    })?;
    Ok(())
}

/// Sends the commit to each broker until it finds the coordinator.
fn commit(brokers: &mut [Connection], group: &str, offset: i64) -> Result<()> {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let partitions = (0..PARTITIONS).map(|index| partition.clone().with_partition_index(index)).collect();
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(partitions);
    let request =
        OffsetCommitRequest::default().with_group_id(GroupId(group.to_owned().into())).with_topics(vec![topic]);

    for broker in brokers {
        if broker.call(&request, ApiVersion(8))?.topics[0].partitions.iter().all(|partition| partition.error_code == 0)
        {
            return Ok(());
        }
    }
    bail!("no broker has accepted the offsets of {group}")
}
