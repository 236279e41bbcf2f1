//! The loss of a shard's journal members: the wait for them, and the operator who ends it.

use super::super::ClusterNode;
use super::super::journal::{MemberReport, MemberState};
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};
use super::disk::Disk;
use super::host::Host;
use super::mutation::Mutation;
use super::power::{check_records, recover, wait_for_three_copies};

const SHARDS: u32 = 4;
/// Time for which the shards have to stay offline (ms). It is longer than several openings.
const WAIT_MS: u64 = 60_000;

impl SimulatedCluster {
    /// Does what `lockgate broker forget` does with the address of a host.
    pub(super) fn forget(&mut self, lost: usize) {
        self.checker.has_operator_accepted_loss = true;
        let address = self.hosts[lost].address.clone();
        let running_process = self.hosts[lost].is_running().then(|| self.hosts[lost].incarnation());
        for host in self.hosts.iter_mut().filter(|host| host.is_running()) {
            let view = host.node.as_ref().expect("it is running").view();
            host.forgotten.forget(view, address.clone(), running_process);
        }
    }

    pub(super) fn is_forgotten(&self, index: usize, report: &MemberReport) -> bool {
        let forgotten = &self.hosts[index].forgotten;
        if report.state == MemberState::Restarted {
            forgotten.is_lost_even_if_running(report.shard, &report.member.address)
        } else {
            forgotten.is_lost(report.shard, &report.member) || self.mutation == Some(Mutation::UnreachableIsLost)
        }
    }

    /// Tells the controller why a shard waits for a member.
    pub(super) fn report_member(&mut self, index: usize, report: MemberReport) {
        let controller = self.hosts[index].node.as_ref().and_then(ClusterNode::controller);
        let is_controller = |host: &Host| controller.is_some_and(|known| known.incarnation == host.incarnation());
        let Some(to) = self.hosts.iter().position(|host| host.is_running() && is_controller(host)) else { return };
        if !self.disconnected[index][to]
            && let Host { node: Some(node), journal_waits, .. } = &mut self.hosts[to]
        {
            journal_waits.report(self.time, node.view(), report);
        }
    }
}

/// Hosts 0 to 2 form a cluster under load, and the others do not run yet.
fn start_three(seed: u64, hosts: usize, mutation: Option<Mutation>) -> Result<SimulatedCluster, String> {
    let mut cluster = SimulatedCluster::with_mutation(Setup { seed, brokers: hosts, shards: SHARDS }, mutation);
    cluster.clear_schedule();
    cluster.journal = true;
    for host in 0..3 {
        cluster.schedule(0, ScenarioAction::Start(host));
    }
    wait_for_three_copies(&mut cluster)?;
    cluster.conditions.work_ms = 2;
    cluster.run_for(300 + seed * 67 % 500);
    cluster.conditions.work_ms = 50;
    Ok(cluster)
}

/// Hosts 0 to 2 fail together, and hosts 3 to 5 replace them.
fn replace_all(
    seed: u64,
    mutation: Option<Mutation>,
    fail: fn(usize) -> ScenarioAction,
) -> Result<SimulatedCluster, String> {
    let mut cluster = start_three(seed, 6, mutation)?;
    for host in 0..3 {
        cluster.perform(fail(host));
        cluster.schedule(100, ScenarioAction::Start(host + 3));
    }
    Ok(cluster)
}

/// The number of shards that running hosts serve.
fn served(cluster: &mut SimulatedCluster) -> u32 {
    let shards = (1..=SHARDS)
        .filter(|shard| cluster.hosts.iter_mut().any(|host| host.is_running() && host.served(*shard).is_some()));
    shards.count() as u32
}

fn check_none_served_for(cluster: &mut SimulatedCluster, duration_ms: u64) -> Result<(), String> {
    // The run does not end when a shard is served, so that the checker can say what was lost.
    cluster.run_for(duration_ms);
    if served(cluster) > 0 {
        cluster.check(Err("a shard was opened without enough members".to_owned()));
    }
    cluster.failure.clone().map_or(Ok(()), Err)
}

/// The states of the members that `lockgate cluster status` would list.
fn awaited_states(cluster: &SimulatedCluster) -> Vec<MemberState> {
    let members = cluster.hosts.iter().flat_map(|host| host.journal_waits.members());
    members.map(|awaited| awaited.report.state).collect()
}

/// The power fails, and two machines return with empty disks. The operator gives those up, and the third disk is used.
pub(super) fn two_disks_lost(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let mut cluster = start_three(seed, 3, mutation)?;
    let lost_hosts = [seed as usize % 3, (seed as usize + 1) % 3];
    cluster.perform(ScenarioAction::PowerCut);
    for host in lost_hosts {
        cluster.hosts[host].disk = Disk::default();
    }
    for host in 0..3 {
        cluster.schedule(100, ScenarioAction::Start(host));
    }
    check_none_served_for(&mut cluster, WAIT_MS)?;
    assert_eq!(awaited_states(&cluster), [MemberState::Restarted; 2 * SHARDS as usize], "seed {seed}");

    cluster.forget(lost_hosts[0]);
    check_none_served_for(&mut cluster, WAIT_MS / 2)?;
    cluster.forget(lost_hosts[1]);
    recover(&mut cluster)?;
    check_records(&mut cluster)?;
    assert_eq!((cluster.checker.losses, cluster.checker.lost_records), (SHARDS as usize, 0), "seed {seed}");
    Ok(())
}

/// All members are paused for so long that the operator gives them up. Then they continue, and find old answers.
pub(super) fn forgotten_members_return(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let mut cluster = replace_all(seed, mutation, ScenarioAction::Pause)?;
    check_none_served_for(&mut cluster, WAIT_MS / 2)?;
    for host in 0..3 {
        cluster.forget(host);
    }
    if !cluster.run(cluster.time + WAIT_MS, |cluster| served(cluster) == SHARDS) {
        return Err(cluster.failure.unwrap_or("the shards still wait".to_owned()));
    }

    for host in 0..3 {
        cluster.perform(ScenarioAction::Resume(host));
    }
    recover(&mut cluster)?;
    check_records(&mut cluster)
}

/// All members are paused for a long time, and nobody gives them up.
pub(super) fn members_return(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let mut cluster = replace_all(seed, mutation, ScenarioAction::Pause)?;
    check_none_served_for(&mut cluster, WAIT_MS)?;
    for host in 0..3 {
        cluster.perform(ScenarioAction::Resume(host));
    }
    recover(&mut cluster)?;
    check_records(&mut cluster)
}

#[test]
fn shards_wait_until_an_operator_forgets_all_members() {
    let mut cluster = replace_all(0, None, ScenarioAction::Vanish).expect("started");
    assert_eq!(check_none_served_for(&mut cluster, 10 * WAIT_MS), Ok(()));
    assert_eq!(awaited_states(&cluster), [MemberState::Silent; 3 * SHARDS as usize]);

    for host in 0..3 {
        cluster.forget(host);
    }
    assert_eq!(recover(&mut cluster), Ok(()));
    assert_eq!(check_records(&mut cluster), Ok(()));
    assert_eq!((cluster.checker.losses, awaited_states(&cluster)), (SHARDS as usize, vec![]));
    assert!(cluster.checker.lost_records > 0, "only the journals had the newest records");
}

#[test]
fn lone_disk_loses_nothing_when_the_other_members_are_forgotten() {
    for seed in 0..3 {
        assert_eq!(two_disks_lost(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn members_that_return_lose_nothing() {
    for seed in 0..3 {
        assert_eq!(members_return(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn forgotten_owner_acknowledges_nothing_when_it_returns() {
    for seed in 0..3 {
        assert_eq!(forgotten_members_return(seed, None), Ok(()), "seed {seed}");
    }
}
