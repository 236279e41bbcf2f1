//! Clusters of 100 brokers.

use super::super::Event;
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};
use super::failover::{REPLAY_MS, follower, take_over};
use super::scenarios::{assert_invariants, controller};
use super::{number, run_with_faults};

const BROKERS: usize = 100;
/// The number of data shards. Together with shard 0, there are two shards for each broker.
const SHARDS: u32 = 199;

fn start_large(seed: u64) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(Setup { seed, brokers: BROKERS, shards: 1 });
    cluster.conditions.replay_ms = REPLAY_MS;
    cluster.journal = seed % 2 == 1;
    cluster.has_fast_catalog = true;
    // The shards are added when all brokers have registered: moving them one by one would take minutes.
    cluster.run_for(4_000);
    cluster.data_shards = SHARDS;
    for host in 0..BROKERS {
        cluster.event(host, Event::DataShards { count: SHARDS });
    }
    let is_healthy = cluster.run(15_000, |cluster| cluster.health_problem().is_none());
    assert!(is_healthy, "seed {seed}: {:?}, {:?}", cluster.failure.clone(), cluster.health_problem());
    cluster
}

#[test]
fn hundred_brokers_fail_over_as_fast_as_three() {
    let mut cluster = start_large(0);
    let before = cluster.messages;
    cluster.run_for(1_000);
    let idle = cluster.messages - before;
    assert!(idle <= 5 * BROKERS as u64, "{idle} messages in a second");
    let failed = follower(&cluster);
    let broker = take_over(&mut cluster, failed, ScenarioAction::Kill);
    let failed = controller(&cluster);
    let before = cluster.messages;
    let leader = take_over(&mut cluster, failed, ScenarioAction::Kill);
    let election = cluster.messages - before;
    println!("{idle} messages a second; broker: {broker:?}; controller: {leader:?} with {election} messages");
    assert!(broker.last_shard_ms <= 3_000 && leader.last_shard_ms <= 5_000, "{broker:?}, {leader:?}");
    assert_invariants(&mut cluster, 0);
}

/// Runs one seed, and one more for each 10 of `LOCKGATE_LONGER`.
#[test]
#[ignore = "takes minutes; `make simulate` runs it"]
fn hundred_brokers_with_random_faults_lose_no_acknowledged_record() {
    let first = lockgate_seed::seed();
    for seed in first..=first + number("LOCKGATE_LONGER", 1) / 10 {
        let mut cluster = start_large(seed);
        cluster.plan_suspicions(super::FAULTS_MS);
        let outcome = run_with_faults(cluster);
        assert_eq!(outcome.failure, None, "seed {seed}");
        println!("seed {seed}: {} suspicions, healthy again within {} ms", outcome.suspicions, outcome.recovered_ms);
    }
}
