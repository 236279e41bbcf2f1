//! What the tests of the journal share: a topic with one partition, its acknowledged records, and the state of its shard.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use lockgate_client::admin::{ClusterStatus, JournalMemberStatus};
use lockgate_harness::arguments::{BrokerIndex, ExitsWith, PartitionIndex, Partitions};
use lockgate_harness::availability::leaders;
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

pub(super) const TOPIC: &str = "orders";
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// A record that takes longer than this waits for the bucket.
pub(super) const JOURNAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How many records [`Records::write_past_bucket`] writes.
pub(super) const PAST_BUCKET: usize = 5;

pub(super) fn options() -> Options {
    Options { plaintext: true, cluster: vec!["acknowledge = \"journal\"".to_owned()], ..Options::default() }
}

pub(super) fn one_shard() -> Options {
    let mut options = options();
    options.cluster.push("shards = 1".to_owned());
    options
}

/// The broker that leads the only partition.
pub(super) fn leader(cluster: &Cluster) -> Option<usize> {
    let mut running = cluster.brokers.iter().filter_map(|broker| leaders(broker.plaintext_address(), TOPIC).ok());
    let port = running.find_map(|leaders| leaders.get(&0).copied())?;
    cluster.brokers.iter().position(|broker| broker.plaintext_address().port() == port)
}

pub(super) fn wait_for_leader(cluster: &Cluster) -> Result<usize> {
    until(TIMEOUT, "the partition has a leader", || leader(cluster)).with_context(|| cluster.log_tails())
}

pub(super) fn status(through: &Broker) -> Option<ClusterStatus> {
    let operator = Operator::plain(through.plaintext_address()).ok()?;
    operator.wait(operator.admin().cluster_status()).ok()
}

/// The members that the last shard waits for, once there are so many.
pub(super) fn awaited_members(through: &Broker, count: usize) -> Result<Vec<JournalMemberStatus>> {
    until(TIMEOUT, &format!("the shard waits for {count} members"), || {
        Some(status(through)?.shards.pop()?.waits_for).filter(|members| members.len() == count)
    })
    .with_context(|| through.log_tail())
}

/// The values of all series of a metric.
pub(super) fn values(broker: &Broker, metric: &str) -> Option<Vec<f64>> {
    let metrics = broker.metrics().ok()?;
    let series = metrics.lines().filter_map(|line| line.strip_prefix(metric));
    series.filter(|rest| rest.starts_with([' ', '{'])).map(|rest| rest.rsplit(' ').next()?.parse().ok()).collect()
}

pub(super) fn is_positive(broker: &Broker, metric: &str) -> bool {
    values(broker, metric).is_some_and(|values| values.iter().any(|value| *value > 0.0))
}

pub(super) fn keeps_writes(broker: &Broker) -> bool {
    is_positive(broker, "lockgate_journal_bytes")
}

pub(super) fn is_logged(cluster: &Cluster, text: &str) -> bool {
    cluster.brokers.iter().any(|broker| broker.log_text().contains(text))
}

pub(super) fn set_bucket_faults(cluster: &Cluster, faults: &Faults) {
    for proxy in &cluster.proxies {
        proxy.set(faults.clone());
    }
}

/// Reads go on, so that the leases last while the journal acknowledges.
pub(super) fn stall_bucket(cluster: &Cluster) {
    set_bucket_faults(cluster, &Faults { refuses_writes: true, ..Faults::default() });
}

pub(super) fn mend_bucket(cluster: &Cluster) {
    set_bucket_faults(cluster, &Faults::default());
}

pub(super) fn expire_keys(cluster: &Cluster) {
    set_bucket_faults(cluster, &Faults { refused_key: Some("test"), ..Faults::default() });
}

/// The owner goes first. It would drop a member that fails before it, and the shard would not wait for that one.
pub(super) fn kill_all(cluster: &mut Cluster, owner: impl Into<BrokerIndex>) -> Result<()> {
    let BrokerIndex(owner) = owner.into();
    let count = cluster.brokers.len();
    (0..count).try_for_each(|step| cluster.brokers[(owner + step) % count].kill())
}

pub(super) fn launch_all(cluster: &mut Cluster) -> Result<()> {
    cluster.brokers.iter_mut().try_for_each(Broker::launch)
}

/// Sends SIGTERM to all brokers at once. Each has to end with this status, and to keep its marker unless that is 0.
pub(super) fn stop_all(cluster: &mut Cluster, ExitsWith(expected): ExitsWith) -> Result<()> {
    cluster.brokers.iter().try_for_each(Broker::terminate)?;
    wait_for_ends(&mut cluster.brokers, expected)
}

pub(super) fn wait_for_ends(brokers: &mut [Broker], expected: impl Into<ExitsWith>) -> Result<()> {
    let ExitsWith(expected) = expected.into();
    for broker in brokers {
        let status = until(TIMEOUT, "the broker stops", || broker.ended().ok()?).with_context(|| broker.log_tail())?;
        ensure!(status.code() == Some(expected), "the broker has stopped with {status}; {}", broker.log_tail());
        ensure!(broker.is_disk_needed() == (expected != 0), "the marker contradicts {status}; {}", broker.log_tail());
    }
    Ok(())
}

pub(super) fn erase_disk(broker: &Broker) -> Result<()> {
    Ok(fs::remove_dir_all(broker.journal_folder())?)
}

/// Waits until the status and the leader's metrics show that the only shard has so many copies.
pub(super) fn wait_for_copies(cluster: &Cluster, kept: u32) -> Result<()> {
    until(TIMEOUT, &format!("the shard has {kept} copies"), || {
        let owner = &cluster.brokers[leader(cluster)?];
        if values(owner, "lockgate_shard_journal_copies")? != [f64::from(kept)] {
            return None;
        }
        let shown = status(owner)?.shards.pop()?.journal_copies?;
        let wanted = values(owner, "lockgate_shard_journal_copies_wanted")?;
        (shown.kept == kept && wanted == [f64::from(shown.wanted)]).then_some(())
    })
    .with_context(|| cluster.log_tails())
}

/// The records of the partition that were acknowledged, by their offsets.
#[derive(Default)]
pub(super) struct Records {
    acknowledged: BTreeMap<i64, Bytes>,
    sent: usize,
}

impl Records {
    /// Creates the topic, and returns when all brokers are members and the bucket has the first records.
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        cluster.settled()?;
        Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[])?;

        let mut records = Self::default();
        records.write(cluster)?;
        wait_for_copies(cluster, cluster.brokers.len() as u32)?;
        records.write(cluster)?;

        let is_stored = |broker| values(broker, "lockgate_undurable_bytes") == Some(vec![0.0]) && !keeps_writes(broker);
        until(TIMEOUT, "the bucket has all writes", || cluster.brokers.iter().all(is_stored).then_some(()))?;
        Ok(records)
    }

    /// Sends one record, and returns its offset if it is acknowledged in time.
    pub(super) fn send(&mut self, leader: SocketAddr, timeout: Duration) -> Option<i64> {
        let value = Bytes::from(self.sent.to_string());
        self.sent += 1;

        let mut connection = Connection::plain(leader).ok()?;
        connection.set_timeout(timeout).ok()?;
        let offset =
            produce(&mut connection, TOPIC, PartitionIndex(0), Batch::of([value.clone()]).encode().freeze()).ok()?;

        let last = self.acknowledged.keys().next_back();
        assert!(last < Some(&offset), "offset {offset} was acknowledged after {last:?}");
        self.acknowledged.insert(offset, value);
        Some(offset)
    }

    /// Sends records until one is acknowledged, and returns its offset.
    pub(super) fn write(&mut self, cluster: &Cluster) -> Result<i64> {
        until(TIMEOUT, "a record is acknowledged", || {
            self.send(cluster.brokers[leader(cluster)?].plaintext_address(), TIMEOUT / 3)
        })
        .with_context(|| cluster.log_tails())
    }

    /// Stalls the bucket, and writes records that only the journal has. The bucket stays stalled. Returns the leader.
    pub(super) fn write_past_bucket(&mut self, cluster: &Cluster) -> Result<usize> {
        // On a busy machine a member may be late and count as failed. Then only the bucket could acknowledge.
        for _ in 0..5 {
            wait_for_copies(cluster, cluster.brokers.len() as u32)?;
            let owner = wait_for_leader(cluster)?;
            let address = cluster.brokers[owner].plaintext_address();

            stall_bucket(cluster);
            if (0..PAST_BUCKET).all(|_| self.send(address, JOURNAL_TIMEOUT).is_some()) {
                return Ok(owner);
            }

            mend_bucket(cluster);
            self.write(cluster)?;
        }
        anyhow::bail!("the journal does not acknowledge\n{}", cluster.log_tails())
    }

    /// The number of acknowledged records that are not at their offsets.
    pub(super) fn count_lost(&self, cluster: &Cluster) -> Result<usize> {
        let batches = until(TIMEOUT, "the partition can be read", || cluster.batches(TOPIC, PartitionIndex(0)).ok())
            .with_context(|| cluster.log_tails())?;
        let stored: BTreeMap<_, _> = batches.iter().map(|batch| (batch.base_offset, batch.values())).collect();

        let mut lost = 0;
        for (offset, value) in &self.acknowledged {
            if stored.get(offset) != Some(&Some(vec![value.clone()])) {
                lost += 1;
            }
        }
        Ok(lost)
    }

    pub(super) fn check_all_are_stored(&self, cluster: &Cluster) -> Result<()> {
        let lost = self.count_lost(cluster)?;
        ensure!(
            lost == 0,
            "{}\n{lost} of {} acknowledged records are lost",
            cluster.log_tails(),
            self.acknowledged.len()
        );
        Ok(())
    }

    /// Also fails if a broker has reported a loss.
    pub(super) fn check_nothing_is_lost(&self, cluster: &Cluster) -> Result<()> {
        self.check_all_are_stored(cluster)?;
        ensure!(!is_logged(cluster, "journal lost"), "a loss was reported\n{}", cluster.log_tails());
        Ok(())
    }
}
