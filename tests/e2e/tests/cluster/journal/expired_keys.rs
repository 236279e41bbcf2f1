//! The bucket's keys expire while journal members have records that it lacks, and one broker is restarted with new keys.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::Broker;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::until;

use super::fixture::{
    Records, TIMEOUT, awaited_members, erase_disk, expire_keys, kill_all, mend_bucket, one_shard, status,
};
use crate::cluster::operating::{forget_as_printed, printed_despite_failure};

/// A part of the advice that loses nothing.
const SAFE_ADVICE: &str = "rewrite its credentials file";

struct ExpiredKeys {
    cluster: Cluster,
    records: Records,
    /// The broker that was the leader when the keys expired.
    leader: usize,
    members: [usize; 2],
}

impl ExpiredKeys {
    fn start() -> Result<Self> {
        let cluster = Cluster::start_on_store(Brokers(3), &one_shard())?;
        let mut records = Records::start(&cluster)?;
        let leader = records.write_past_bucket(&cluster)?;
        expire_keys(&cluster);
        Ok(Self { cluster, records, leader, members: [1, 2].map(|distance| (leader + distance) % 3) })
    }

    /// Kills all brokers, and starts the two members with the expired keys.
    fn start_with_refused_members() -> Result<Self> {
        let mut expired = Self::start()?;
        kill_all(&mut expired.cluster, expired.leader)?;
        for number in expired.members {
            let member = &mut expired.cluster.brokers[number];
            member.launch()?;
            until(TIMEOUT, "the member says why it is not ready", || {
                let (code, reason) = member.health("/readyz").ok()?;
                (code == 503 && reason.contains("cannot use its bucket")).then_some(())
            })
            .with_context(|| member.log_tail())?;
            ensure!(member.health("/healthz")?.0 == 200, "a cloud would replace the machine");
        }
        Ok(expired)
    }

    fn start_with_new_keys(&mut self, broker: usize) -> Result<()> {
        if self.cluster.brokers[broker].is_running() {
            self.cluster.brokers[broker].kill()?;
        }
        self.cluster.proxies[broker].set(Faults::default());
        self.cluster.brokers[broker].launch()
    }

    fn former_leader(&self) -> &Broker {
        &self.cluster.brokers[self.leader]
    }

    /// Waits until the shard has waited so long for a member. The former leader must not become ready meanwhile.
    fn check_shard_waits(&self, waited_ms: u64) -> Result<()> {
        let is_ready = until(3 * TIMEOUT, "the shard waits for its members", || {
            if self.former_leader().health("/readyz").ok()?.0 == 200 {
                return Some(true);
            }
            // Each request for the status starts a client, which takes CPU time from other tests.
            thread::sleep(Duration::from_millis(400));
            let members = status(self.former_leader())?.shards.pop()?.waits_for;
            members.iter().any(|member| member.waited_ms > waited_ms).then_some(false)
        })
        .with_context(|| self.cluster.log_tails())?;
        ensure!(
            !is_ready,
            "the broker is ready, so a rollout would go on to the members\n{}",
            self.cluster.log_tails()
        );
        Ok(())
    }

    fn check_nothing_is_lost(&mut self) -> Result<()> {
        self.cluster.brokers[self.leader].wait_ready()?;
        self.records.check_nothing_is_lost(&self.cluster)
    }
}

#[test]
fn restarted_broker_stays_unready_until_a_running_member_gets_new_keys() -> Result<()> {
    let mut expired = ExpiredKeys::start()?;
    expired.start_with_new_keys(expired.leader)?;
    // For other causes, a starting broker waits 25 s at most.
    expired.check_shard_waits(28_000)?;

    let printed = printed_despite_failure(expired.former_leader(), &["cluster", "status"])?;
    ensure!(printed.contains("running") && printed.contains(SAFE_ADVICE), "{printed}");

    expired.start_with_new_keys(expired.members[0])?;
    expired.check_nothing_is_lost()
}

#[test]
fn members_that_are_restarted_with_the_expired_keys_keep_their_records() -> Result<()> {
    let mut expired = ExpiredKeys::start_with_refused_members()?;

    // A broker whose disk has nothing exits, as it does for any other wrong setting.
    let leader = &mut expired.cluster.brokers[expired.leader];
    erase_disk(leader)?;
    leader.launch()?;
    let status = until(TIMEOUT, "the broker without files exits", || leader.ended().ok()?)?;
    ensure!(status.code() == Some(1), "{}", leader.log_tail());

    expired.start_with_new_keys(expired.leader)?;
    expired.check_shard_waits(2_000)?;

    // The members try again by themselves.
    mend_bucket(&expired.cluster);
    expired.check_nothing_is_lost()
}

#[test]
fn wait_for_refused_members_ends_when_they_are_forgotten() -> Result<()> {
    let mut expired = ExpiredKeys::start_with_refused_members()?;
    expired.start_with_new_keys(expired.leader)?;
    let members = awaited_members(expired.former_leader(), 2)?;
    ensure!(members.iter().all(|member| member.state == "silent"), "{members:?}");

    forget_as_printed(expired.former_leader())?;
    expired.cluster.brokers[expired.leader].wait_ready()?;
    expired.records.check_all_are_stored(&expired.cluster)
}
