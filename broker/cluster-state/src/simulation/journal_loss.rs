//! The loss of a shard's owner and all its journal members, and the time for which the next owner waits for them.

use super::super::journal::{JournalMember, MemberReport, Sequence, TailAnswer};
use super::super::{ClusterNode, Epoch, Incarnation, ShardId};
use super::bucket::WriteOp;
use super::cluster::{ScenarioAction, SimulatedCluster};
use super::host::Host;
use super::mutation::Mutation;
use super::scenarios::{assert_invariants, wait_until_stable};

const SHARDS: u32 = 4;
/// The limit for the wait (ms). It is longer than several openings.
const WAIT_MS: u64 = 60_000;
/// Time for an election, for the first order, and for the step from one opening to the next (ms).
const MARGIN_MS: u64 = 35_000;

impl SimulatedCluster {
    /// Reports a member to the controller. Returns whether it counts as lost.
    pub(super) fn is_overdue(&mut self, index: usize, report: MemberReport) -> bool {
        let controller = self.hosts[index].node.as_ref().and_then(ClusterNode::controller);
        let is_controller = |host: &Host| controller.is_some_and(|known| known.incarnation == host.incarnation());
        let Some(to) = self.hosts.iter().position(|host| host.is_running() && is_controller(host)) else {
            return false;
        };
        if self.disconnected[index][to] || self.disconnected[to][index] {
            return false;
        }
        let Host { node: Some(node), journal_waits, .. } = &mut self.hosts[to] else { return false };
        journal_waits.report(self.time, node.view(), report).is_some_and(|awaited| awaited.is_overdue())
    }

    /// The answer that a process gives for an earlier one, from its journal folder.
    pub(super) fn read_inherited(
        &self,
        index: usize,
        shard: ShardId,
        member: Incarnation,
        owner: Epoch,
        after: Sequence,
    ) -> TailAnswer<WriteOp> {
        let writes = self.hosts[index].inherited.read(shard, member, owner, after);
        let missing = (self.mutation == Some(Mutation::MissingFilesAreEmpty)).then(Vec::new);
        writes.or(missing).map_or(TailAnswer::Lost, TailAnswer::Writes)
    }

    /// A shard is opened without its journal.
    pub(super) fn journal_lost(&mut self, shard: ShardId, members: &[JournalMember]) {
        let kept = |member: &JournalMember| {
            self.hosts.iter().any(|host| host.node.is_some() && host.incarnation() == member.incarnation)
        };
        if members.iter().any(kept) {
            self.check(Err(format!("shard {shard} was given up although a member has its writes")));
        }
        // If a machine of a member has kept its folder, nothing may be missing.
        let has_folder = |member: &JournalMember| {
            self.hosts.iter().any(|host| host.has_journal_folder && host.address == member.address)
        };
        if !members.iter().any(has_folder) {
            self.checker.lost(shard);
        }
    }
}

/// Hosts 0 to 2 form a cluster and then fail together. Hosts 3 to 5 replace them, with these limits for the wait.
fn replace_all(seed: u64, fail: fn(usize) -> ScenarioAction, limits_ms: [Option<u64>; 3]) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(seed, 6, SHARDS, None);
    cluster.clear_schedule();
    cluster.journal = true;
    for host in 0..3 {
        cluster.schedule(0, ScenarioAction::Start(host));
    }
    wait_until_stable(&mut cluster, seed);
    for (host, limit_ms) in (3..).zip(limits_ms) {
        cluster.hosts[host].journal_wait_ms = limit_ms;
        cluster.schedule(0, fail(host - 3));
        cluster.schedule(100, ScenarioAction::Start(host));
    }
    cluster
}

/// The number of shards that the new hosts serve.
fn served(cluster: &mut SimulatedCluster) -> u32 {
    (1..=SHARDS).filter(|shard| (3..6).any(|host| cluster.hosts[host].served(*shard).is_some())).count() as u32
}

fn assert_none_served_for(cluster: &mut SimulatedCluster, duration_ms: u64) {
    let began = cluster.time;
    let is_served = cluster.run(began + duration_ms, |cluster| served(cluster) > 0);
    assert!(!is_served && cluster.failure.is_none(), "after {} ms: {:?}", cluster.time - began, cluster.failure);
}

/// All processes are killed, again and again. Hosts 1 and 2 have journal folders. In odd seeds they restart first while
/// host 0 cannot reach the bucket, so that its next row of members never becomes durable.
pub(super) fn all_processes_killed(seed: u64, mutation: Option<Mutation>) -> Option<String> {
    let mut cluster = SimulatedCluster::new(seed, 3, SHARDS, mutation);
    cluster.journal = true;
    for host in &mut cluster.hosts[1..] {
        host.has_journal_folder = true;
    }
    wait_until_stable(&mut cluster, seed);
    let rounds = [(1..3, 1_000), (0..3, seed * 997 % 16_000), (0..3, 1_000)];
    for (hosts, runs_ms) in rounds.into_iter().skip(usize::from(seed.is_multiple_of(2))) {
        cluster.disconnected[0][3] = !hosts.contains(&0);
        for host in hosts {
            cluster.perform(ScenarioAction::Kill(host));
            cluster.perform(ScenarioAction::Start(host));
        }
        cluster.run_for(runs_ms);
    }
    if !cluster.run(cluster.time + WAIT_MS, |cluster| cluster.health_problem().is_none()) {
        return cluster.failure.or(Some("the cluster has not recovered".to_owned()));
    }
    cluster.conditions.produces = false;
    cluster.run_for(3_000);
    cluster.failure.take().or(cluster.checker.logs(&cluster.bucket).err())
}

#[test]
fn journal_folders_lose_nothing_when_all_processes_are_killed() {
    for seed in 0..20 {
        assert_eq!(all_processes_killed(seed, None), None, "seed {seed}");
    }
}

#[test]
fn shards_return_after_the_wait_when_all_brokers_are_replaced() {
    for seed in 0..3 {
        let mut cluster = replace_all(seed, ScenarioAction::Kill, [Some(WAIT_MS); 3]);
        assert_none_served_for(&mut cluster, WAIT_MS);
        assert!(cluster.run(cluster.time + MARGIN_MS, |cluster| served(cluster) == SHARDS), "seed {seed}");
        assert_invariants(&mut cluster, seed);
    }
}

#[test]
fn shards_wait_for_ever_without_a_limit() {
    assert_none_served_for(&mut replace_all(0, ScenarioAction::Kill, [None; 3]), 5 * WAIT_MS);
}

/// Only one broker has a limit, as during an upgrade from a release without the setting.
#[test]
fn one_broker_with_a_limit_gets_its_turn_for_all_shards() {
    for seed in 0..3 {
        let mut limits_ms = [None; 3];
        limits_ms[seed as usize] = Some(WAIT_MS);
        let mut cluster = replace_all(seed, ScenarioAction::Kill, limits_ms);
        assert_none_served_for(&mut cluster, WAIT_MS);
        assert!(cluster.run(cluster.time + 4 * MARGIN_MS, |cluster| served(cluster) == SHARDS), "seed {seed}");
        assert_invariants(&mut cluster, seed);
    }
}

#[test]
fn members_that_return_within_the_wait_lose_nothing() {
    for seed in 0..3 {
        let mut cluster = replace_all(seed, ScenarioAction::Pause, [Some(WAIT_MS); 3]);
        assert_none_served_for(&mut cluster, WAIT_MS);
        for host in 0..3 {
            cluster.schedule(0, ScenarioAction::Resume(host));
        }
        wait_until_stable(&mut cluster, seed);
        assert_eq!(cluster.checker.losses, 0, "seed {seed}");
    }
}
