//! A new broker that cannot reach the others, or that they cannot reach.

use super::super::ShardId;
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};
use super::scenarios::{assert_invariants, controller, epochs, wait_until_stable};

const SHARDS: [ShardId; 4] = [1, 2, 3, 4];
const CUT_MS: u64 = 90_000;

/// The directions in which the newcomer's messages are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    Inbound,
    Outbound,
    Both,
}

const CUTS: [Cut; 3] = [Cut::Inbound, Cut::Outbound, Cut::Both];

/// A stable cluster. The newcomer is the last host, and does not run yet.
fn start_without_newcomer(seed: u64, brokers: usize) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(Setup { seed, brokers: brokers + 1, shards: SHARDS.len() as u32 });
    cluster.clear_schedule();
    for (index, host) in cluster.hosts[..=brokers].iter_mut().enumerate() {
        host.zone = format!("z{index}").into();
    }
    for host in 0..brokers {
        cluster.schedule(1_000 * host as u64, ScenarioAction::Start(host));
    }
    cluster.journal = seed % 2 == 1;
    wait_until_stable(&mut cluster, seed);
    assert_eq!(controller(&cluster), 0);
    cluster
}

fn cut_off(cluster: &mut SimulatedCluster, host: usize, cut: Cut) {
    for other in (0..cluster.hosts.len()).filter(|other| *other != host) {
        cluster.disconnected[other][host] = cut != Cut::Outbound;
        cluster.disconnected[host][other] = cut != Cut::Inbound;
    }
}

fn is_isolated(cluster: &mut SimulatedCluster, host: usize) -> bool {
    let now = cluster.now(host);
    cluster.hosts[host].node.as_mut().is_some_and(|node| node.is_isolated(now) && !node.has_lease(now))
}

/// Starts the newcomer, checks that nothing changes for the others, and that it joins when the cut ends.
fn assert_stays_out(mut cluster: SimulatedCluster, seed: u64, cut: Cut) -> SimulatedCluster {
    let newcomer = cluster.hosts.len() - 1;
    let state = |cluster: &SimulatedCluster| {
        let view = cluster.hosts[0].node.as_ref().map(|node| node.view().clone());
        (cluster.checker.controller_changes, epochs(cluster), view)
    };
    let before = state(&cluster);
    cut_off(&mut cluster, newcomer, cut);
    cluster.schedule(1_500, ScenarioAction::Start(newcomer));
    cluster.conditions.work_ms = 10;
    cluster.checker.measure_from(cluster.time);
    cluster.run_for(CUT_MS);
    let pause = cluster.checker.longest(&SHARDS, cluster.time);
    assert_eq!(state(&cluster), before, "seed {seed}, {cut:?}");
    assert!(pause < 1_000, "seed {seed}, {cut:?}: {pause} ms");
    assert!(is_isolated(&mut cluster, newcomer), "seed {seed}, {cut:?}");
    cluster.schedule(0, ScenarioAction::Heal);
    wait_until_stable(&mut cluster, seed);
    assert!(!is_isolated(&mut cluster, newcomer), "seed {seed}, {cut:?}");
    cluster
}

#[test]
fn newcomer_that_is_cut_off_stays_out() {
    for (seed, (brokers, cut)) in (0..).zip((1..=4).flat_map(|brokers| CUTS.map(|cut| (brokers, cut)))) {
        let cluster = assert_stays_out(start_without_newcomer(seed, brokers), seed, cut);
        assert_eq!(cluster.reported_isolated.first(), Some(&cluster.hosts[brokers].address), "seed {seed}");
    }
}

#[test]
fn broker_that_is_cut_off_after_joining_stays_out() {
    for (seed, cut) in (0..).zip(CUTS) {
        let mut cluster = start_without_newcomer(seed, 3);
        cluster.schedule(0, ScenarioAction::Start(3));
        wait_until_stable(&mut cluster, seed);
        let controller_changes = cluster.checker.controller_changes;
        cut_off(&mut cluster, 3, cut);
        cluster.run_for(CUT_MS);
        assert_eq!(cluster.checker.controller_changes, controller_changes, "{cut:?}");
        assert!(is_isolated(&mut cluster, 3), "{cut:?}");
        assert_invariants(&mut cluster, seed);
    }
}

#[test]
fn majority_replaces_a_controller_that_is_killed_or_cut_off() {
    for seed in 0..12 {
        let mut cluster = start_without_newcomer(seed, 3);
        cut_off(&mut cluster, 3, CUTS[seed as usize % 3]);
        cluster.schedule(0, ScenarioAction::Start(3));
        cluster.run_for(20_000 + 370 * seed);
        let controller_changes = cluster.checker.controller_changes;
        if seed < 6 {
            cluster.schedule(0, ScenarioAction::Kill(0))
        } else {
            cut_off(&mut cluster, 0, Cut::Both)
        }
        cluster.run_for(CUT_MS);
        assert_eq!(cluster.checker.controller_changes, controller_changes + 1, "seed {seed}");
        let is_served = |shard| (1..3).any(|host| cluster.hosts[host].served(shard).is_some());
        assert!((0..=4).all(is_served), "seed {seed}");
        assert_invariants(&mut cluster, seed);
    }
}

#[test]
fn healthy_cluster_writes_no_liveness_objects() {
    let mut cluster = start_without_newcomer(0, 3);
    cluster.schedule(0, ScenarioAction::Start(3));
    cluster.run_for(CUT_MS);
    assert_eq!(cluster.bucket.liveness_writes, 0);
}

/// Two brokers have one address if both advertise a loopback address on different machines.
#[test]
fn two_brokers_with_one_address_do_not_take_turns() {
    let mut cluster = start_without_newcomer(0, 1);
    let controller_changes = cluster.checker.controller_changes;
    cluster.hosts[1].address = cluster.hosts[0].address.clone();
    cut_off(&mut cluster, 1, Cut::Both);
    cluster.schedule(0, ScenarioAction::Start(1));
    cluster.run_for(CUT_MS);
    assert_eq!(cluster.checker.controller_changes, controller_changes + 1);
    assert!(is_isolated(&mut cluster, 0));
}

#[test]
fn larger_part_of_a_split_cluster_keeps_the_controller() {
    for seed in 0..4 {
        let mut cluster = start_without_newcomer(seed, 5);
        let controller_changes = cluster.checker.controller_changes;
        for (small, large) in (0..2).flat_map(|small| (2..5).map(move |large| (small, large))) {
            cluster.disconnected[small][large] = true;
            cluster.disconnected[large][small] = true;
        }
        cluster.run_for(CUT_MS);
        assert_eq!(cluster.checker.controller_changes, controller_changes + 1, "seed {seed}");
        assert!(controller(&cluster) >= 2, "seed {seed}");
        // A shard waits for journal members on the other side.
        cluster.schedule(0, ScenarioAction::Heal);
        cluster.run_for(30_000);
        assert_invariants(&mut cluster, seed);
    }
}

/// The newcomer cannot know that it is cut off, and may become the controller.
#[test]
fn cluster_recovers_when_its_controller_is_killed_as_the_newcomer_starts() {
    for seed in 0..12 {
        let mut cluster = start_without_newcomer(seed, 3);
        let controller_changes = cluster.checker.controller_changes;
        cut_off(&mut cluster, 3, CUTS[seed as usize % 3]);
        cluster.schedule(0, ScenarioAction::Start(3));
        cluster.schedule(700 * seed, ScenarioAction::Kill(0));
        cluster.run_for(CUT_MS);
        assert!(cluster.checker.controller_changes <= controller_changes + 2, "seed {seed}");
        assert!((1..3).contains(&controller(&cluster)), "seed {seed}");
        assert_invariants(&mut cluster, seed);
    }
}
