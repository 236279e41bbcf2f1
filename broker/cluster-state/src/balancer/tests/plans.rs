//! Single plans, for exact loads.

use std::time::Instant;

use rand::RngExt;

use super::simulated::{MIB, Setup, SimulatedCluster};
use crate::balancer::plan::{Trigger, examine, plan};
use crate::balancer::{Plan, Reason};

fn plan_of(simulated: &SimulatedCluster, trigger: Trigger) -> Plan {
    plan(&simulated.cluster, &simulated.history(), trigger)
}

/// Adds shards until a plan needs none, and applies that one.
fn carry_out(simulated: &mut SimulatedCluster, trigger: Trigger) -> Plan {
    loop {
        let plan = plan_of(simulated, trigger);
        if plan.shards_to_add == 0 {
            simulated.apply(&plan.moves);
            return plan;
        }
        simulated.cluster.shards += plan.shards_to_add;
        simulated.settle();
    }
}

/// Two brokers of one zone with these partitions (MiB/s).
fn two_brokers(first: &[f64], second: &[f64]) -> SimulatedCluster {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "aa", shards: 2 });
    for (shard, rates) in [(1, first), (2, second)] {
        simulated.create_topic_in(&[shard], &rates.iter().map(|rate| rate * MIB).collect::<Vec<_>>());
    }
    simulated
}

#[test]
fn moves_need_a_difference_of_20_percent_and_1_mib() {
    let moves = |first: &[f64], second: &[f64]| plan_of(&two_brokers(first, second), Trigger::Automatic).moves.len();
    assert_eq!(moves(&[1.0; 109], &[1.0; 91]), 0);
    assert_eq!(moves(&[1.0; 111], &[1.0; 89]), 6);
    assert_eq!(moves(&[0.1; 24], &[0.1; 16]), 0);
    assert_eq!(moves(&[0.1; 36], &[0.1; 25]), 4);
    assert_eq!(moves(&[0.1; 9], &[]), 0);
    assert_eq!(moves(&[0.1; 12], &[0.1; 4]), 4, "a broker with more than 1 MiB/s stays within the bound");
}

#[test]
fn few_large_partitions_move_instead_of_many_small_ones() {
    let mut rates = vec![0.01; 200];
    rates.extend([4.0, 2.0]);
    let moves = plan_of(&two_brokers(&rates, &[]), Trigger::Automatic).moves;
    assert_eq!(moves.iter().map(|planned| planned.partition.index).collect::<Vec<_>>(), [200]);
}

#[test]
fn one_hot_partition_causes_no_moves_and_no_shards() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "aaaaaa", shards: 4 });
    simulated.create_topic(&[50.0 * MIB]);
    simulated.create_topic(&[1_000.0; 400]);
    assert_eq!(plan_of(&simulated, Trigger::Automatic), Plan::default());
}

#[test]
fn shards_are_added_only_for_brokers_that_get_a_load() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: &"a".repeat(12), shards: 1 });
    simulated.create_topic(&[5.0 * MIB; 3]);
    simulated.create_topic(&[0.0; 50]);
    let plan = plan_of(&simulated, Trigger::Automatic);
    assert_eq!((plan.shards_to_add, plan.moves.len()), (2, 2));
    carry_out(&mut simulated, Trigger::Command);
    assert_eq!((simulated.cluster.shards, simulated.written_shards()), (3, 3));
}

#[test]
fn broker_that_cannot_accept_shards_causes_at_most_one() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "aa", shards: 2 });
    simulated.create_topic(&[MIB; 24]);
    simulated.join("a");
    assert_eq!(plan_of(&simulated, Trigger::Automatic).shards_to_add, 1);
    simulated.cluster.shards = 3;
    simulated.cluster.owners.insert(3, 0);
    assert_eq!(plan_of(&simulated, Trigger::Automatic), Plan::default());
}

#[test]
fn topics_with_one_partition_cross_zones() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "abcabc", shards: 6 });
    for _ in 0..24 {
        simulated.create_topic_in(&[1], &[MIB]);
    }
    assert_eq!(carry_out(&mut simulated, Trigger::Automatic).moves.len(), 20);
    assert_eq!(simulated.above_bound("abc"), [0; 0]);
}

#[test]
fn zones_are_evened_out_for_topics_with_traffic_although_the_bytes_are_even() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "abc", shards: 3 });
    let topics = [1, 2, 3].map(|shard| simulated.create_topic_in(&[shard], &[MIB; 6]));
    let idle = simulated.create_topic_in(&[1], &[0.0; 6]);
    let moves = carry_out(&mut simulated, Trigger::Automatic).moves;
    assert!(moves.len() == 12 && moves.iter().all(|planned| planned.reason == Reason::Zones), "{moves:?}");
    let zone_of = |partition: &crate::balancer::Partition| simulated.cluster.owners[&partition.shard];
    assert!(simulated.cluster.partitions[..18].iter().all(|partition| zone_of(partition) == partition.key.index % 3));
    assert_eq!((topics.map(|topic| simulated.zone_difference(topic)), simulated.zone_difference(idle)), ([0; 3], 6));
}

#[test]
fn pinned_partitions_stay_and_keep_their_shard_busy() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "a", shards: 3 });
    simulated.create_topic_in(&[1, 1, 2, 3], &[MIB; 8]);
    simulated.cluster.partitions[2].is_pinned = true;
    carry_out(&mut simulated, Trigger::Automatic);
    assert!(simulated.cluster.partitions.iter().all(|partition| partition.shard == 2));

    let mut simulated = two_brokers(&[1.0; 8], &[]);
    for partition in &mut simulated.cluster.partitions[..6] {
        partition.is_pinned = true;
    }
    assert_eq!(carry_out(&mut simulated, Trigger::Command).moves.len(), 2);
    assert_eq!(examine(&simulated.cluster, &simulated.history()).found, []);
}

#[test]
fn command_spreads_idle_topics_by_count() {
    for zones in ["aaa", "abc"] {
        let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones, shards: 4 });
        let topic = simulated.create_topic_in(&[1, 2, 3, 4], &[0.0; 24]);
        assert_eq!(plan_of(&simulated, Trigger::Automatic), Plan::default());
        assert_eq!(carry_out(&mut simulated, Trigger::Command).moves.len(), 4);
        assert_eq!(simulated.leaders(topic), [8, 8, 8]);
        for _ in 0..9 {
            simulated.create_topic_in(&[1], &[0.0]);
        }
        assert_eq!(carry_out(&mut simulated, Trigger::Command).moves.len(), 6);
        assert_eq!(plan_of(&simulated, Trigger::Command), Plan::default());
    }
}

#[test]
fn random_clusters_become_even_and_then_stay() {
    for seed in 0..300 {
        let mut simulated = SimulatedCluster::new(Setup { seed, zones: "a", shards: 1 });
        let random = &mut simulated.random;
        let zone_count = random.random_range(1..=3);
        let zones: String =
            (0..random.random_range(0..12)).map(|_| ['a', 'b', 'c'][random.random_range(0..zone_count)]).collect();
        let shards = random.random_range(1..=16);
        let has_pins = random.random_bool(0.2);
        simulated.cluster.shards = shards;
        simulated.join(&zones);
        simulated.settle();
        let mut topics = Vec::new();
        for _ in 0..simulated.random.random_range(1..8) {
            let random = &mut simulated.random;
            let count = random.random_range(1..40);
            let scale = 2.0 * MIB * 10f64.powf(random.random_range(0.0..2.0));
            let rates: Vec<_> = (0..count).map(|_| scale * 10f64.powf(random.random_range(0.0..1.5))).collect();
            let placed: Vec<_> = (0..random.random_range(1..6)).map(|_| random.random_range(1..=shards)).collect();
            topics.push(simulated.create_topic_in(&placed, &rates));
        }
        for partition in &mut simulated.cluster.partitions {
            partition.is_pinned = has_pins && simulated.random.random_bool(0.1);
        }
        let trigger = if seed % 2 == 0 { Trigger::Automatic } else { Trigger::Command };
        carry_out(&mut simulated, trigger);
        let brokers = simulated.cluster.brokers.len();
        assert!(simulated.cluster.shards <= shards.max(brokers as u32), "seed {seed}");
        assert_eq!(plan_of(&simulated, trigger), Plan::default(), "seed {seed}");
        assert_eq!(examine(&simulated.cluster, &simulated.history()).found, [], "seed {seed}");
        if !has_pins {
            assert!(simulated.written_shards() <= brokers, "seed {seed}");
            assert!(topics.iter().all(|topic| simulated.zone_difference(*topic) <= 1), "seed {seed}");
            assert!(["a", "b", "c"].iter().all(|zone| simulated.above_bound(zone).is_empty()), "seed {seed}");
        }
    }
}

/// Doubles the brokers of a cluster with 1,000 partitions for each of them in the end.
fn double_cluster(brokers: usize) {
    let zones: String = "ab".chars().cycle().take(brokers / 2).collect();
    let mut simulated = SimulatedCluster::new(Setup { seed: 1, zones: &zones, shards: brokers as u32 / 2 });
    let shards: Vec<_> = simulated.cluster.owners.keys().copied().collect();
    for topic in 0..brokers * 20 {
        let rates: Vec<_> = (0..50).map(|_| 10f64.powf(simulated.random.random_range(3.0..5.5))).collect();
        simulated.create_topic_in(&[&shards[topic % shards.len()..], &shards[..topic % shards.len()]].concat(), &rates);
    }
    simulated.join(&zones);
    simulated.cluster.shards = brokers as u32;
    simulated.settle();
    let history = simulated.history();
    let began = Instant::now();
    let found = examine(&simulated.cluster, &history).found;
    let examined = began.elapsed();
    let moves = plan(&simulated.cluster, &history, Trigger::Automatic).moves;
    println!("{brokers} brokers: {examined:?} for a poll, {:?} for {} moves", began.elapsed() - examined, moves.len());
    assert!(found.len() >= brokers / 2);
    // Half of the bytes move, in the largest partitions.
    assert!(moves.len() < simulated.rates.len() / 5, "{} moves", moves.len());
    simulated.apply(&moves);
    assert_eq!((simulated.above_bound("ab"), simulated.written_shards()), (vec![], brokers));
    assert_eq!(examine(&simulated.cluster, &history).found, []);
}

#[test]
fn hundred_brokers_with_100_000_partitions_become_even() {
    double_cluster(12);
    double_cluster(100);
}
