//! The time until another broker serves the shards of a failed one.

use super::super::{ClusterNode, ShardId, SuspicionCause};
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};
use super::mutation::Mutation;
use super::scenarios::{assert_invariants, controller, measure, shard_with_other_owner, shards_of, wait_until_stable};

const SEEDS: u64 = 8;
/// With the requests before and after it, an opening takes about 0.9 s, as on a bucket with a latency of 30 ms.
pub(super) const REPLAY_MS: (u64, u64) = (650, 750);

/// A stable cluster in which every broker has two data shards or more. Odd seeds have journals.
pub(super) fn start_stable(seed: u64, brokers: usize) -> SimulatedCluster {
    start_mutated(seed, brokers, None)
}

pub(super) fn start_mutated(seed: u64, brokers: usize, mutation: Option<Mutation>) -> SimulatedCluster {
    let mut cluster =
        SimulatedCluster::with_mutation(Setup { seed, brokers, shards: 3 * brokers as u32 - 1 }, mutation);
    cluster.conditions.replay_ms = REPLAY_MS;
    cluster.conditions.work_ms = 200;
    cluster.has_fast_catalog = true;
    wait_until_stable(&mut cluster, seed);
    cluster.journal = seed % 2 == 1;
    measure(&mut cluster);
    // The failure comes at any time between two heartbeats.
    cluster.run_for(seed * 67 % 500);
    cluster
}

pub(super) fn follower(cluster: &SimulatedCluster) -> usize {
    (controller(cluster) + 1) % cluster.hosts.len()
}

/// Whether a host other than `failed` serves the shard, and all of them tell clients so.
fn is_taken_over(cluster: &SimulatedCluster, failed: usize, shard: ShardId) -> bool {
    let others = || cluster.hosts.iter().filter(|host| host.index != failed);
    let owner =
        others().find(|host| host.node.as_ref().is_some_and(|node| node.may_read(shard, host.now(cluster.time))));
    owner.is_some_and(|owner| {
        let shows = |node: &ClusterNode| {
            node.view().shards.get(&shard).is_some_and(|shown| shown.incarnation == owner.incarnation())
        };
        others().filter_map(|host| host.node.as_ref()).all(shows)
    })
}

/// Times after a failure (ms).
#[derive(Debug, Default)]
pub(super) struct Takeover {
    pub(super) first_shard_ms: u64,
    pub(super) last_shard_ms: u64,
    /// The last time at which another broker had no lease on the catalog.
    pub(super) without_catalog_ms: u64,
}

/// Fails a host, and runs until others serve its shards.
pub(super) fn take_over(cluster: &mut SimulatedCluster, failed: usize, fail: fn(usize) -> ScenarioAction) -> Takeover {
    let shards = shards_of(cluster, failed);
    let began = cluster.time;
    let mut times = Takeover::default();
    assert!(!shards.is_empty());
    cluster.schedule(0, fail(failed));
    let is_done = cluster.run(began + 30_000, |cluster| {
        let elapsed = cluster.time - began;
        let taken = shards.iter().filter(|shard| is_taken_over(cluster, failed, **shard)).count();
        if taken > 0 && times.first_shard_ms == 0 {
            times.first_shard_ms = elapsed;
        }
        let mut others = cluster.hosts.iter().filter(|host| host.index != failed);
        if others.any(|host| host.node.as_ref().is_some_and(|node| !node.has_lease(host.now(cluster.time)))) {
            times.without_catalog_ms = elapsed;
        }
        times.last_shard_ms = elapsed;
        taken == shards.len()
    });
    assert!(is_done, "{:?}, {:?}", cluster.failure.clone(), cluster.health_problem());
    times
}

/// The longest times of several clusters of 3 to 5 brokers. The shards of the other brokers are not interrupted.
fn slowest_takeover(victim: fn(&SimulatedCluster) -> usize, fail: fn(usize) -> ScenarioAction) -> Takeover {
    let mut slowest = Takeover::default();
    for seed in 0..SEEDS {
        let mut cluster = start_stable(seed, 3 + seed as usize % 3);
        let failed = victim(&cluster);
        let others = shard_with_other_owner(&cluster, failed);
        cluster.conditions.work_ms = 1;
        cluster.checker.measure_from(cluster.time);
        let times = take_over(&mut cluster, failed, fail);
        assert!(times.last_shard_ms - times.first_shard_ms <= 300, "seed {seed}: not at the same time: {times:?}");
        // An owner needs some time to notice a silent journal member.
        let limit = if cluster.journal { 1_500 } else { 500 };
        let pause = cluster.checker.longest(&others, cluster.time);
        assert!(pause < limit, "seed {seed}: other shards paused for {pause} ms");
        assert_invariants(&mut cluster, seed);
        slowest.last_shard_ms = slowest.last_shard_ms.max(times.last_shard_ms);
        slowest.without_catalog_ms = slowest.without_catalog_ms.max(times.without_catalog_ms);
    }
    println!("{slowest:?}");
    slowest
}

#[test]
fn killed_broker_is_replaced_within_3_seconds() {
    let times = slowest_takeover(follower, ScenarioAction::Kill);
    assert!(times.last_shard_ms <= 3_000 && times.without_catalog_ms == 0, "{times:?}");
}

#[test]
fn killed_controller_is_replaced_within_5_seconds() {
    let times = slowest_takeover(controller, ScenarioAction::Kill);
    assert!(times.last_shard_ms <= 5_000 && times.without_catalog_ms == 0, "{times:?}");
}

#[test]
fn vanished_broker_is_replaced_within_6_seconds() {
    let times = slowest_takeover(follower, ScenarioAction::Vanish);
    assert!(times.last_shard_ms <= 6_000 && times.without_catalog_ms == 0, "{times:?}");
}

/// The leases on the catalog end after 3.5 s at the earliest, and listeners hold new connections for 6 s.
#[test]
fn vanished_controller_is_replaced_within_8_seconds() {
    let times = slowest_takeover(controller, ScenarioAction::Vanish);
    assert!(times.last_shard_ms <= 8_000 && times.without_catalog_ms < times.last_shard_ms, "{times:?}");
}

#[test]
fn restart_starts_the_takeover_without_a_refused_connection() {
    let mut cluster = start_stable(0, 3);
    let failed = follower(&cluster);
    let began = cluster.time;
    let shards = shards_of(&cluster, failed);
    cluster.schedule(0, ScenarioAction::Vanish(failed));
    cluster.schedule(100, ScenarioAction::Start(failed));
    cluster.run_for(200);
    let is_served = |cluster: &mut SimulatedCluster| {
        shards.iter().all(|shard| cluster.hosts.iter_mut().any(|host| host.served(*shard).is_some()))
    };
    assert!(cluster.run(began + 3_000, is_served));
    assert_eq!(cluster.suspicions, [SuspicionCause::Restarted]);
    assert_invariants(&mut cluster, 0);
}

/// The other broker is no majority, so it has to ask through the bucket first.
#[test]
fn killed_controller_of_two_brokers_is_replaced_within_9_seconds() {
    for seed in 0..2 {
        let mut cluster = start_stable(seed, 2);
        let failed = controller(&cluster);
        let times = take_over(&mut cluster, failed, ScenarioAction::Kill);
        assert!((4_000..=9_000).contains(&times.last_shard_ms), "{times:?}");
    }
}

#[test]
fn journal_recovery_does_not_wait_for_a_killed_member() {
    let mut cluster = start_stable(1, 5);
    let leader = controller(&cluster);
    let failed = follower(&cluster);
    let members = cluster.hosts[failed].handles.values().flat_map(|handle| handle.journal.followers());
    let hosts = members.filter_map(|(member, _)| cluster.hosts.iter().find(|host| host.address == member.address));
    let member = hosts.map(|host| host.index).filter(|host| ![leader, failed].contains(host)).min().expect("a member");
    cluster.schedule(0, ScenarioAction::Kill(member));
    let times = take_over(&mut cluster, failed, ScenarioAction::Kill);
    assert!(times.last_shard_ms <= 3_000, "{times:?}");
    assert_invariants(&mut cluster, 1);
}

#[test]
fn restarted_broker_that_is_killed_again_is_replaced_as_fast() {
    let mut cluster = start_stable(0, 3);
    let failed = follower(&cluster);
    for _ in 0..2 {
        let times = take_over(&mut cluster, failed, ScenarioAction::Kill);
        assert!(times.last_shard_ms <= 3_000, "{times:?}");
        cluster.schedule(0, ScenarioAction::Start(failed));
        cluster.run_for(15_000);
    }
}
