//! The balancer over time.

use std::time::Duration;

use rand::RngExt;

use super::simulated::{MIB, Setup, SimulatedCluster};
use crate::balancer::limits::MOVES_AT_ONCE;
use crate::balancer::{Decision, Finding, Reason, Unsettled, Wait};

const SEEDS: u64 = 6;
const LONG: Duration = Duration::from_secs(1_800);

/// Three brokers of one zone with 8 MiB/s each, long after their start.
fn loaded_cluster() -> SimulatedCluster {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "aaa", shards: 4 });
    simulated.create_topic(&[MIB; 24]);
    simulated.assert_stable(LONG, "even from the start");
    simulated
}

/// Triples the load of broker 0.
fn overload(simulated: &mut SimulatedCluster) {
    for (partition, rate) in simulated.cluster.partitions.iter().zip(&mut simulated.rates) {
        *rate = if simulated.cluster.owners[&partition.shard] == 0 { 3.0 * MIB } else { MIB };
    }
}

#[test]
fn from_3_to_12_brokers_and_back_takes_two_minutes_each() {
    for seed in 0..SEEDS {
        let zones = if seed % 2 == 0 { "abc" } else { "aaa" };
        let mib = if seed % 3 == 0 { 24.0 } else { 240.0 };
        let mut simulated = SimulatedCluster::new(Setup { seed, zones, shards: 4 });
        simulated.noise = 0.2;
        simulated.create_topic_in(&[1, 2, 3, 4], &[0.0; 100]);
        let topic = simulated.create_topic(&[mib * MIB / 96.0; 96]);
        simulated.assert_stable(LONG, "three brokers");
        for round in 0..2 {
            let context = format!("seed {seed}, round {round}");
            let before = simulated.moves.len();
            simulated.join(&zones.repeat(3));
            simulated.run(120);
            assert_eq!(simulated.above_bound("abc"), [0; 0], "{context}: {:?}", simulated.leaders(topic));
            assert_eq!((simulated.cluster.shards, simulated.written_shards()), (12, 12), "{context}");
            assert_eq!(simulated.zone_difference(topic), 0, "{context}");
            // Nine brokers need 72 partitions. A shard that has gone to another zone sends its last 8 back, too.
            let moves = simulated.moves.len() - before;
            let most = if zones == "aaa" { 76 } else { 72 + 2 * 8 };
            assert!(moves <= most, "{context}: {moves} moves");
            simulated.assert_stable(LONG, &context);
            for id in (3..12).rev() {
                simulated.leave(id);
                simulated.run(10);
            }
            simulated.run(110);
            assert_eq!((simulated.leaders(topic).len(), simulated.above_bound("abc")), (3, vec![]), "{context}");
            assert_eq!((simulated.written_shards(), simulated.zone_difference(topic)), (3, 0), "{context}");
            simulated.assert_stable(LONG, &context);
        }
    }
}

#[test]
fn topic_with_80_percent_is_spread_in_two_minutes_and_then_stays() {
    for seed in 0..SEEDS {
        let mut simulated =
            SimulatedCluster::new(Setup { seed, zones: if seed % 2 == 0 { "abcabc" } else { "aaaaaa" }, shards: 4 });
        simulated.noise = 0.3;
        let hot = simulated.create_topic_in(&[1, 1, 2], &[0.0; 24]);
        for _ in 0..18 {
            simulated.create_topic(&[0.0; 4]);
        }
        simulated.assert_stable(LONG, "idle");
        for (at, rate) in simulated.rates.iter_mut().enumerate() {
            let mean = if at < 24 { 0.8 / 24.0 } else { 0.2 / 72.0 };
            *rate = 48.0 * MIB * mean * simulated.random.random_range(0.7..1.3);
        }
        simulated.run(120);
        assert_eq!((simulated.above_bound("abc"), simulated.zone_difference(hot)), (vec![], 0), "seed {seed}");
        simulated.assert_stable(2 * LONG, &format!("seed {seed}"));
    }
}

#[test]
fn uneven_zones_get_equal_shares_which_their_brokers_divide() {
    for seed in 0..SEEDS {
        let mut simulated = SimulatedCluster::new(Setup { seed, zones: "abc", shards: 4 });
        simulated.noise = 0.2;
        let topic = simulated.create_topic(&[MIB; 37]);
        simulated.join("aaab");
        simulated.run(120);
        let leaders = simulated.leaders(topic);
        assert!(leaders[2] == 12 && simulated.zone_difference(topic) == 1, "seed {seed}: {leaders:?}");
        assert_eq!((simulated.above_bound("a"), simulated.above_bound("b")), (vec![], vec![]), "seed {seed}");
        simulated.assert_stable(LONG, &format!("seed {seed}"));
    }
}

#[test]
fn noise_does_not_move_the_odd_partition_back_and_forth() {
    for seed in 0..SEEDS {
        let mut simulated = SimulatedCluster::new(Setup { seed, zones: "abc", shards: 4 });
        simulated.create_topic(&[10.0 * MIB; 4]);
        simulated.run(180);
        simulated.noise = 0.9;
        simulated.assert_stable(4 * LONG, &format!("seed {seed}"));
    }
}

#[test]
fn difference_has_to_last_five_minutes() {
    let mut simulated = loaded_cluster();
    for _ in 0..3 {
        overload(&mut simulated);
        simulated.run(200);
        simulated.rates.fill(MIB);
        simulated.run(70);
    }
    overload(&mut simulated);
    simulated.run(295);
    assert_eq!(simulated.moves, []);
    let Decision::Wait(wait @ Wait::Finding { finding: Finding::Overloaded(0), .. }) = simulated.step() else {
        panic!("broker 0 is not found");
    };
    assert!(wait.to_string().starts_with("broker 0 has more load than others; partitions move if that lasts "));
    simulated.run(60);
    assert!(!simulated.moves.is_empty() && simulated.moves.iter().all(|moved| moved.reason == Reason::Load));
    assert_eq!(simulated.above_bound("a"), [0; 0]);
}

#[test]
fn new_broker_gets_its_share_after_20_seconds() {
    let mut simulated = loaded_cluster();
    simulated.join("aaa");
    simulated.assert_stable(Duration::from_secs(25), "just joined");
    simulated.run(15);
    assert_eq!((simulated.leaders(0), simulated.cluster.shards), (vec![4; 6], 6));
}

#[test]
fn new_brokers_get_their_share_of_small_batches_and_then_nothing_moves() {
    for seed in 0..SEEDS {
        let mut simulated = SimulatedCluster::new(Setup { seed, zones: "abc", shards: 4 });
        simulated.noise = 0.2;
        simulated.batch_bytes = 270.0;
        let topic = simulated.create_topic(&[2.0 * 270.0 * 2_000.0 / 60.0; 60]);
        simulated.assert_stable(LONG, "three brokers");

        simulated.join("abc");
        simulated.run(120);
        let leaders = simulated.leaders(topic);
        assert!(leaders.iter().all(|count| (9..=11).contains(count)), "seed {seed}: {leaders:?}");
        simulated.assert_stable(LONG, "six brokers");
    }
}

#[test]
fn new_brokers_get_their_share_of_many_idle_partitions() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "abc", shards: 4 });
    let topic = simulated.create_topic(&[0.0; 3_000]);
    for zones in ["a", "bc"] {
        simulated.join(zones);
        simulated.run(120);
        let leaders = simulated.leaders(topic);
        assert!(leaders.iter().all(|count| *count >= 499), "{leaders:?}");
        simulated.assert_stable(LONG / 4, zones);
        assert_eq!(simulated.step(), Decision::Wait(Wait::NothingToMove));
    }
}

#[test]
fn quiet_cluster_gets_no_shards_and_no_moves() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "abc", shards: 4 });
    simulated.create_topic_in(&[1], &[0.9 * MIB / 24.0; 24]);
    simulated.create_topic_in(&[1, 2, 3, 4], &[10.0; 100]);
    simulated.assert_stable(LONG, "three brokers");
    simulated.join("abcabcabc");
    simulated.assert_stable(LONG, "twelve brokers");
}

#[test]
fn small_cluster_keeps_one_busy_shard_for_each_broker() {
    for (zones, leaders) in [("a", vec![24]), ("abc", vec![8, 8, 8])] {
        let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones, shards: 4 });
        let topic = simulated.create_topic_in(&[1, 2, 3, 4], &[0.0; 24]);
        simulated.assert_stable(LONG, "idle");
        simulated.rates.fill(2_000.0);
        simulated.assert_stable(Duration::from_secs(295), "before five minutes");
        simulated.run(60);
        assert_eq!((simulated.written_shards(), simulated.leaders(topic)), (zones.len(), leaders));
        assert_eq!(simulated.moves.len(), 6 * (4 - zones.len()));
        assert!(simulated.moves.iter().all(|moved| moved.reason == Reason::BusyShards));
        simulated.assert_stable(LONG, zones);
    }
}

#[test]
fn nothing_moves_while_the_cluster_is_unsettled_or_a_report_is_missing() {
    type Disturbance = fn(&mut SimulatedCluster);
    let disturbances: [(Disturbance, Unsettled); 5] = [
        (|simulated| simulated.cluster.owners.retain(|shard, _| *shard != 2), Unsettled::NoOwner(2)),
        (|simulated| simulated.cluster.brokers[1].draining = true, Unsettled::Draining(1)),
        (|simulated| simulated.cluster.shards_are_balanced = false, Unsettled::ShardsMove),
        (|simulated| simulated.cluster.moves_in_progress = 1, Unsettled::PartitionsMove),
        (|simulated| simulated.silent = Some(2), Unsettled::NoReport(2)),
    ];
    for (disturb, reason) in disturbances {
        let mut simulated = loaded_cluster();
        overload(&mut simulated);
        simulated.run(290);
        let settled = simulated.cluster.clone();
        disturb(&mut simulated);
        for _ in 0..200 {
            assert_eq!(simulated.step(), Decision::Wait(Wait::Unsettled(reason)));
        }
        assert_eq!(simulated.balancer.rebalance(&simulated.cluster, false), Err(reason));
        simulated.cluster = settled;
        simulated.silent = None;
        simulated.run(60);
        assert_ne!(simulated.moves, [], "after {reason}");
    }
}

#[test]
fn nothing_moves_during_a_rolling_restart() {
    // The steps are short, or longer while the releases differ.
    for (step_seconds, has_several_releases) in [(15, false), (240, true)] {
        let mut simulated = loaded_cluster();
        simulated.cluster.has_several_releases = has_several_releases;
        for at in 0..3 {
            simulated.cluster.brokers[at].draining = true;
            simulated.run(240);
            let broker = simulated.cluster.brokers[at].clone();
            simulated.leave(broker.id);
            simulated.run(step_seconds);
            simulated.cluster.brokers.insert(at, crate::balancer::Broker { incarnation: 1, draining: false, ..broker });
            simulated.run(step_seconds);
        }
        assert_eq!(simulated.moves, []);
    }
}

#[test]
fn large_plan_runs_in_batches_and_ends_when_brokers_change() {
    let mut simulated = SimulatedCluster::new(Setup { seed: 0, zones: "aaaa", shards: 4 });
    simulated.is_automatic = false;
    simulated.create_topic_in(&[1], &[MIB; 800]);
    assert_eq!(simulated.balancer.rebalance(&simulated.cluster, true), Err(Unsettled::Measuring));
    simulated.assert_stable(LONG, "balancing is off");
    let plan = simulated.balancer.rebalance(&simulated.cluster, true).expect("settled");
    simulated.assert_stable(LONG, "dry run");
    assert_eq!(simulated.balancer.rebalance(&simulated.cluster, false).as_ref(), Ok(&plan));
    assert_eq!(simulated.step(), Decision::Move { moves: plan.moves[..MOVES_AT_ONCE].to_vec(), by_command: true });
    assert_eq!(simulated.step(), Decision::Wait(Wait::Unsettled(Unsettled::PartitionsMove)));
    simulated.settle();
    assert_eq!(simulated.balancer.rebalance(&simulated.cluster, true), Err(Unsettled::PartitionsMove));
    simulated.run(5);
    assert_eq!(simulated.balancer.planned_moves(), plan.moves.len() - 2 * MOVES_AT_ONCE);
    simulated.leave(3);
    simulated.assert_stable(LONG, "a target has left");
}
