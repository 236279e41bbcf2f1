//! Scenarios with single faults, and limits for their duration.

use super::super::{Epoch, Event, ShardId};
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};
use super::mutation::Mutation;
use super::power::run_until_moment;

const SEEDS: u64 = 12;

/// Starts a healthy, balanced cluster in which shards open within 1 to 2 s.
fn start_healthy(setup: Setup) -> SimulatedCluster {
    let mut cluster = SimulatedCluster::new(setup);
    cluster.conditions.replay_ms = (1_000, 1_800);
    wait_until_stable(&mut cluster, setup.seed);
    cluster
}

/// Runs until no shard has moved for longer than the minimum pause between moves.
pub(super) fn wait_until_stable(cluster: &mut SimulatedCluster, seed: u64) {
    let mut since = cluster.time;
    let mut before = epochs(cluster);
    let healthy = cluster.run(cluster.time + 250_000, |cluster| {
        let now = epochs(cluster);
        if cluster.health_problem().is_some() || !is_even(cluster) || now != before {
            since = cluster.time;
            before = now;
        }
        cluster.time > since + 35_000
    });
    assert_invariants(cluster, seed);
    assert!(healthy, "seed {seed}: {:?}", cluster.health_problem());
}

fn is_even(cluster: &SimulatedCluster) -> bool {
    let loads: Vec<usize> =
        cluster.hosts.iter().filter(|host| host.node.is_some()).map(|host| host.handles.len()).collect();
    loads.iter().max().zip(loads.iter().min()).is_none_or(|(most, least)| most - least <= 1)
}

pub(super) fn assert_invariants(cluster: &mut SimulatedCluster, seed: u64) {
    if cluster.journal {
        // The newest acknowledged records may be in the journals only.
        cluster.conditions.produces = false;
        cluster.run_for(3_000);
        cluster.conditions.produces = true;
    }
    let logs = cluster.checker.logs(&cluster.bucket);
    cluster.check(logs);
    assert_eq!(cluster.failure, None, "seed {seed}");
}

pub(super) fn controller(cluster: &SimulatedCluster) -> usize {
    let controller_epoch =
        |host: &&super::host::Host| host.node.as_ref().is_some_and(|node| node.controller_epoch().is_some());
    cluster.hosts.iter().find(controller_epoch).map(|host| host.index).expect("there is a controller")
}

pub(super) fn shards_of(cluster: &SimulatedCluster, host: usize) -> Vec<ShardId> {
    cluster.hosts[host].handles.keys().copied().filter(|shard| *shard != 0).collect()
}

pub(super) fn shard_with_other_owner(cluster: &SimulatedCluster, host: usize) -> Vec<ShardId> {
    (1..=cluster.data_shards).filter(|shard| !cluster.hosts[host].handles.contains_key(shard)).collect()
}

pub(super) fn epochs(cluster: &SimulatedCluster) -> Vec<Epoch> {
    (1..=cluster.data_shards).map(|shard| cluster.bucket.shards.get(&shard).map_or(0, |shard| shard.epoch)).collect()
}

/// Starts to measure the pauses that producers and consumers see.
pub(super) fn measure(cluster: &mut SimulatedCluster) {
    cluster.conditions.work_ms = 5;
    cluster.run_for(1_000);
    let began = cluster.time;
    cluster.checker.measure_from(began);
}

/// Returns the longest pause that producers and consumers of `shards` see from now on (ms).
fn longest_pause(cluster: &mut SimulatedCluster, shards: &[ShardId], for_ms: u64) -> u64 {
    measure(cluster);
    cluster.run_for(for_ms);
    cluster.checker.longest(shards, cluster.time)
}

#[test]
fn killed_broker_shards_move_within_10_seconds() {
    let mut longest = 0;
    for seed in 0..SEEDS {
        let mut cluster = start_healthy(Setup { seed, brokers: 3, shards: 4 });
        let victim = (controller(&cluster) + 1) % 3;
        let shards = shards_of(&cluster, victim);
        assert!(!shards.is_empty());
        cluster.schedule(1_500, ScenarioAction::Kill(victim));
        longest = longest.max(longest_pause(&mut cluster, &shards, 25_000));
        assert_invariants(&mut cluster, seed);
    }
    println!("shards of a killed broker: {longest} ms");
    assert!(longest < 10_000, "{longest} ms");
}

#[test]
fn killed_controller_interrupts_only_its_own_shards() {
    let mut own = 0;
    let mut other = 0;
    for seed in 0..SEEDS {
        let mut cluster = start_healthy(Setup { seed, brokers: 2 + seed as usize % 4, shards: 6 });
        let victim = controller(&cluster);
        let mine = shards_of(&cluster, victim);
        let others = shard_with_other_owner(&cluster, victim);
        let before = epochs(&cluster);
        cluster.schedule(1_500, ScenarioAction::Kill(victim));
        measure(&mut cluster);
        // Moves for balance begin when the new controller has waited for all brokers.
        let controller_changes = cluster.checker.controller_changes;
        cluster.run(cluster.time + 12_800, |cluster| cluster.checker.controller_changes > controller_changes);
        cluster.run_for(cluster.timing.failover_ms - 200);
        other = other.max(cluster.checker.longest(&others, cluster.time));
        let after = epochs(&cluster);
        for shard in &others {
            let index = *shard as usize - 1;
            assert_eq!(before[index], after[index], "seed {seed}: shard {shard} was opened again");
        }
        cluster.run_for(4_000);
        own = own.max(cluster.checker.longest(&mine, cluster.time));
        assert_invariants(&mut cluster, seed);
    }
    println!("the controller's own shards: {own} ms, others: {other} ms");
    assert!(own < 15_000, "{own} ms");
    assert!(other < 1_000, "{other} ms");
}

#[test]
fn drain_interrupts_shards_for_less_than_2_seconds() {
    let mut longest = 0;
    for seed in 0..SEEDS {
        let mut cluster = start_healthy(Setup { seed, brokers: 3, shards: 6 });
        // An opening takes about 25 requests of 30 ms.
        cluster.conditions.replay_ms = (700, 900);
        let host = (controller(&cluster) + seed as usize % 2) % 3;
        let all: Vec<ShardId> = (1..=6).collect();
        cluster.schedule(1_500, ScenarioAction::Drain(host));
        longest = longest.max(longest_pause(&mut cluster, &all, 15_000));
        assert!(cluster.hosts[host].drained, "seed {seed}: host {host} still has shards");
        cluster.schedule(0, ScenarioAction::Stop(host));
        cluster.run_for(1_500);
        assert_eq!(cluster.health_problem(), None, "seed {seed}");
        assert_invariants(&mut cluster, seed);
    }
    println!("a drain: {longest} ms");
    assert!(longest < 2_000, "{longest} ms");
}

/// A process may end before its last message is sent. The next owners must not have to wait for its leases.
#[test]
fn drained_broker_may_exit_immediately() {
    let mut longest = 0;
    for seed in 0..SEEDS {
        let mut cluster = start_healthy(Setup { seed, brokers: 3, shards: 6 });
        cluster.conditions.replay_ms = (700, 900);
        cluster.conditions.ends_when_drained = true;
        let host = (controller(&cluster) + seed as usize % 2) % 3;
        let all: Vec<ShardId> = (1..=6).collect();
        cluster.schedule(1_500, ScenarioAction::Drain(host));
        longest = longest.max(longest_pause(&mut cluster, &all, 15_000));
        assert!(cluster.hosts[host].node.is_none(), "seed {seed}: host {host} still has shards");
        assert_invariants(&mut cluster, seed);
    }
    println!("a drain that ends the process: {longest} ms");
    assert!(longest < 2_000, "{longest} ms");
}

/// No broker is left to take shards over, so no broker may wait for that, whether all are stopped at once or one
/// after the other.
#[test]
fn simultaneous_drain_of_all_brokers_ends() {
    let mut longest = 0;
    for (seed, apart_ms) in (0..SEEDS).zip([0, 20, 300, 1_500].into_iter().cycle()) {
        let brokers = 1 + seed as usize % 5;
        let mut cluster = start_healthy(Setup { seed, brokers, shards: 6 });
        cluster.conditions.ends_when_drained = true;
        measure(&mut cluster);
        // The controller is stopped first, last, or in between.
        let first = (controller(&cluster) + seed as usize / 5) % brokers;
        for host in 0..brokers {
            cluster.schedule(apart_ms * host as u64, ScenarioAction::Drain((first + host) % brokers));
        }
        cluster.run_for(apart_ms * (brokers as u64 - 1));
        let told = cluster.time;
        let gone = cluster.run(told + 30_000, |cluster| cluster.hosts.iter().all(|host| host.node.is_none()));
        assert!(gone, "seed {seed}: {:?}", cluster.health_problem());
        longest = longest.max(cluster.time - told);
        cluster.conditions.ends_when_drained = false;
        for host in 0..brokers {
            cluster.schedule(1_000, ScenarioAction::Start(host));
        }
        cluster.run_for(1_500);
        wait_until_stable(&mut cluster, seed);
    }
    println!("all stop at once: {longest} ms");
    // All last messages are lost here. Brokers that miss the controller's wait for twice the failover time.
    assert!(longest < 13_000, "{longest} ms");
}

#[test]
fn broker_that_leaves_a_new_controller_is_not_listed_again() {
    for seed in 0..SEEDS {
        let mut cluster = start_healthy(Setup { seed, brokers: 3, shards: 2 });
        cluster.conditions.replay_ms = (100, 200);
        let first = controller(&cluster);
        drain_and_stop(&mut cluster, first);
        let is_successor = |cluster: &SimulatedCluster, host: usize| {
            cluster.hosts[host]
                .node
                .as_ref()
                .is_some_and(|node| node.id().is_some() && node.view().controller_id == node.id())
        };
        assert!(
            cluster.run(cluster.time + 15_000, |cluster| (0..3).any(|host| is_successor(cluster, host))),
            "seed {seed}"
        );

        let last = (0..3).find(|host| is_successor(&cluster, *host)).expect("a controller");
        drain_and_stop(&mut cluster, 3 - first - last);
        cluster.run_for(200);
        let view = cluster.hosts[last].node.as_ref().expect("it runs").view();
        assert_eq!(view.brokers.len(), 1, "seed {seed}: {view:?}");
    }
}

fn drain_and_stop(cluster: &mut SimulatedCluster, host: usize) {
    cluster.schedule(0, ScenarioAction::Drain(host));
    assert!(cluster.run(cluster.time + 15_000, |cluster| cluster.hosts[host].drained), "host {host} still has shards");
    cluster.schedule(0, ScenarioAction::Stop(host));
    cluster.run_for(1);
}

/// Without a controller, brokers cannot know which others are left.
#[test]
fn drain_without_controller_ends() {
    for seed in 0..SEEDS {
        let mut cluster = start_healthy(Setup { seed, brokers: 3, shards: 6 });
        let victim = controller(&cluster);
        cluster.schedule(0, ScenarioAction::Kill(victim));
        for host in (0..3).filter(|host| *host != victim) {
            cluster.schedule(10, ScenarioAction::Drain(host));
        }
        cluster.run_for(15_000);
        assert!((0..3).all(|host| host == victim || cluster.hosts[host].drained), "seed {seed}");
        assert_invariants(&mut cluster, seed);
    }
}

/// For two minutes, either the controller's messages to a broker are lost, or the broker's messages to the
/// controller.
pub(super) fn one_way_cut(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let mut cluster = start_healthy(Setup { seed, brokers: 4, shards: 4 });
    cluster.mutation = mutation;
    let controller_changes = cluster.checker.controller_changes;
    let leader = controller(&cluster);
    let other = (leader + 1) % 4;
    let (from, to) = if seed.is_multiple_of(2) { (leader, other) } else { (other, leader) };
    cluster.schedule(0, ScenarioAction::Disconnect { from, to });
    cluster.run_for(120_000);
    if cluster.checker.controller_changes != controller_changes {
        return Err(format!("shard 0 was stolen {} times", cluster.checker.controller_changes - controller_changes));
    }
    // The other brokers have taken the shards of the unreachable one.
    if (1..=4).any(|shard| cluster.hosts[other].handles.contains_key(&shard)) {
        return Err("it still has shards".to_owned());
    }
    cluster.schedule(0, ScenarioAction::Heal);
    wait_until_stable(&mut cluster, seed);
    Ok(())
}

/// Four brokers with one shard. Returns its owner, the two other journal members, and the fourth broker.
fn start_with_journal(seed: u64, mutation: Option<Mutation>) -> (SimulatedCluster, [usize; 4]) {
    let mut cluster = start_healthy(Setup { seed, brokers: 4, shards: 1 });
    cluster.journal = true;
    cluster.mutation = mutation;
    cluster.conditions.work_ms = 5;
    cluster.run_for(1_000);
    let owner = (0..4).find(|host| cluster.hosts[*host].handles.contains_key(&1)).expect("it has an owner");
    let members: Vec<_> =
        cluster.hosts[owner].handles[&1].journal.followers().map(|(member, _)| member.clone()).collect();
    let is_member = |host: &usize| members.iter().any(|member| member.address == cluster.hosts[*host].address);
    let (members, others): (Vec<_>, Vec<_>) = (0..4).filter(|host| *host != owner).partition(is_member);
    (cluster, [owner, members[0], members[1], others[0]])
}

/// Ends all faults, and checks the records.
pub(super) fn heal(mut cluster: SimulatedCluster) -> Result<(), String> {
    cluster.schedule(0, ScenarioAction::Heal);
    cluster.run_for(20_000);
    cluster.conditions.produces = false;
    cluster.run_for(3_000);
    let logs = cluster.checker.logs(&cluster.bucket);
    cluster.check(logs);
    cluster.failure.map_or(Ok(()), Err)
}

/// A journal member leaves, the next one is unreachable, and then the owner is killed.
pub(super) fn owner_killed_during_member_change(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let (mut cluster, [owner, member, _, other]) = start_with_journal(seed, mutation);
    cluster.schedule(0, ScenarioAction::Disconnect { from: owner, to: other });
    cluster.schedule(0, ScenarioAction::Drain(member));
    cluster.schedule(seed * 37 % 800, ScenarioAction::Kill(owner));
    cluster.run_for(15_000);
    heal(cluster)
}

/// One journal member lacks the newest writes. The next owner reads from it, and is killed after its first writes.
pub(super) fn next_owner_killed(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let (mut cluster, [owner, one, two, _]) = start_with_journal(seed, mutation);
    let (lagging, ahead) = if seed.is_multiple_of(2) { (one, two) } else { (two, one) };
    cluster.schedule(0, ScenarioAction::Disconnect { from: owner, to: lagging });
    cluster.schedule(40, ScenarioAction::Kill(owner));
    cluster.schedule(40, ScenarioAction::Pause(ahead));
    let is_served = |cluster: &mut SimulatedCluster| (0..4).any(|host| cluster.hosts[host].served(1).is_some());
    cluster.run_for(100);
    // In half of the runs, the next owner names no members of its own.
    cluster.journal = seed % 4 < 2;
    cluster.run(cluster.time + 30_000, is_served);
    cluster.schedule(0, ScenarioAction::Resume(ahead));
    if let Some(next) = (0..4).find(|host| cluster.hosts[*host].served(1).is_some()) {
        cluster.schedule(seed * 13 % 100, ScenarioAction::Kill(next));
        cluster.schedule(seed * 13 % 100, ScenarioAction::Kill(lagging));
    }
    cluster.run_for(15_000);
    heal(cluster)
}

/// The owner names a new member and is killed. Its request arrives when that member serves the next owner, which is then
/// killed too.
pub(super) fn late_join_of_a_former_owner(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let (mut cluster, [owner, member, _, other]) = start_with_journal(seed, mutation);
    let arrival = cluster.time + 15_000;
    cluster.journal_arrivals.insert((owner, other, 1), arrival);
    cluster.schedule(0, ScenarioAction::Drain(member));
    cluster.schedule(800, ScenarioAction::Kill(owner));
    cluster.run(arrival, |_| false);

    if let Some(next) = (0..4).find(|host| cluster.hosts[*host].served(1).is_some()) {
        cluster.perform(ScenarioAction::Kill(next));
    }
    heal(cluster)
}

/// The owner is cut off from the controller, and still has a lease and producers when the next owner opens the shard. In
/// even seeds, it names its first members at that moment.
pub(super) fn running_owner_replaced(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let mut cluster = start_healthy(Setup { seed, brokers: 5, shards: 2 });
    cluster.mutation = mutation;
    cluster.journal = seed % 2 == 1;
    cluster.conditions.work_ms = 5;
    cluster.conditions.replay_ms = (10, 50);
    let leader = controller(&cluster);
    let owner = (0..5).find(|host| *host != leader && !shards_of(&cluster, *host).is_empty()).expect("it is balanced");
    cluster.perform(ScenarioAction::Disconnect { from: owner, to: leader });
    cluster.perform(ScenarioAction::Disconnect { from: leader, to: owner });

    let epochs_before = epochs(&cluster);
    run_until_moment(&mut cluster, "an opening", |cluster| epochs(cluster) != epochs_before)?;
    cluster.journal = true;
    cluster.maintain_journals(owner);
    cluster.run_for(3_000);
    heal(cluster)
}

#[test]
fn journal_keeps_records_when_a_former_owner_is_still_heard() {
    for seed in 0..lockgate_seed::longer(SEEDS / 3) {
        assert_eq!(late_join_of_a_former_owner(seed, None), Ok(()), "seed {seed}");
        assert_eq!(running_owner_replaced(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn journal_keeps_records_when_owners_are_killed_one_after_the_other() {
    for seed in 0..lockgate_seed::longer(2 * SEEDS) {
        assert_eq!(owner_killed_during_member_change(seed, None), Ok(()), "seed {seed}");
        assert_eq!(next_owner_killed(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn one_way_interruption_causes_no_election() {
    for seed in 0..SEEDS {
        assert_eq!(one_way_cut(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn two_separated_brokers_keep_the_controller() {
    let mut cluster = start_healthy(Setup { seed: 1, brokers: 2, shards: 2 });
    let controller_changes = cluster.checker.controller_changes;
    cluster.schedule(0, ScenarioAction::Disconnect { from: 0, to: 1 });
    cluster.schedule(0, ScenarioAction::Disconnect { from: 1, to: 0 });
    cluster.run_for(600_000);
    assert_invariants(&mut cluster, 1);
    assert_eq!(cluster.checker.controller_changes, controller_changes);
}

#[test]
fn single_broker_cluster_restarts_immediately() {
    let mut cluster = start_healthy(Setup { seed: 3, brokers: 1, shards: 2 });
    cluster.schedule(0, ScenarioAction::Kill(0));
    cluster.schedule(1_000, ScenarioAction::Start(0));
    cluster.run_for(1_500);
    wait_until_stable(&mut cluster, 3);
}

#[test]
fn duplicate_broker_id_is_refused_with_reason() {
    let mut cluster = SimulatedCluster::new(Setup { seed: 5, brokers: 3, shards: 2 });
    for host in 0..3 {
        cluster.hosts[host].configured_id = Some([1, 2, 2][host]);
    }
    cluster.run_for(30_000);
    let registered =
        |cluster: &SimulatedCluster, host: usize| cluster.hosts[host].node.as_ref().and_then(|node| node.id());
    assert_eq!(registered(&cluster, 0), Some(1));
    let (winner, loser) = if registered(&cluster, 1).is_some() { (1, 2) } else { (2, 1) };
    assert_eq!((registered(&cluster, winner), registered(&cluster, loser)), (Some(2), None));
    let reason = cluster.hosts[loser].refused.clone().expect("a reason for the refusal");
    assert!(reason.contains("broker id 2 is in use"), "{reason}");
    // The id of the first broker becomes free when it ends.
    cluster.schedule(0, ScenarioAction::Kill(winner));
    cluster.run_for(30_000);
    assert_eq!(registered(&cluster, loser), Some(2));
}

#[test]
fn restarted_broker_keeps_id_and_gets_shards() {
    let mut cluster = start_healthy(Setup { seed: 7, brokers: 3, shards: 6 });
    let host = (controller(&cluster) + 1) % 3;
    let id = cluster.hosts[host].node.as_ref().and_then(|node| node.id());
    cluster.schedule(0, ScenarioAction::Kill(host));
    cluster.schedule(1_000, ScenarioAction::Start(host));
    cluster.run_for(70_000);
    wait_until_stable(&mut cluster, 7);
    assert_eq!(cluster.hosts[host].node.as_ref().and_then(|node| node.id()), id);
    assert!(shards_of(&cluster, host).len() >= 2);
}

#[test]
fn shard_with_stalled_writes_moves() {
    let mut cluster = start_healthy(Setup { seed: 9, brokers: 3, shards: 3 });
    let leader = controller(&cluster);
    let host = (leader + 1) % 3;
    let bucket = cluster.bucket_index();
    cluster.schedule(0, ScenarioAction::Disconnect { from: host, to: bucket });
    cluster.run_for(40_000);
    assert!(
        shards_of(&cluster, host)
            .iter()
            .all(|shard| cluster.hosts[host].node.as_ref().is_some_and(|node| node.active(*shard).is_none()))
    );
    let elsewhere =
        (1..=3).all(|shard| (0..3).any(|other| other != host && cluster.hosts[other].served(shard).is_some()));
    assert!(elsewhere, "a shard is left with a broker that cannot write");
    assert_invariants(&mut cluster, 9);
}

#[test]
fn clock_jump_releases_only_shards_of_that_broker() {
    for (seed, jump) in [(1, 61_000), (2, -61_000), (3, 365 * 86_400_000)] {
        let mut cluster = start_healthy(Setup { seed, brokers: 3, shards: 3 });
        let host = (controller(&cluster) + seed as usize % 2) % 3;
        cluster.schedule(0, ScenarioAction::ShiftWallClock(host, jump));
        cluster.run_for(30_000);
        assert!(shards_of(&cluster, host).is_empty(), "seed {seed}");
        for index in 0..3 {
            let time = cluster.time;
            let now = cluster.now(index);
            let ahead = cluster.hosts[index]
                .node
                .as_mut()
                .map(|node| node.cluster_ms(now) - super::host::START_MS - time as i64);
            assert!(ahead.is_some_and(|ahead| ahead.abs() < 1_000), "seed {seed}: {ahead:?}");
        }
        cluster.schedule(0, ScenarioAction::CorrectWallClock(host));
        cluster.run_for(60_000);
        wait_until_stable(&mut cluster, seed);
        assert!(!shards_of(&cluster, host).is_empty(), "seed {seed}");
    }
}

#[test]
fn stopped_node_returns_no_effects() {
    let mut cluster = start_healthy(Setup { seed: 13, brokers: 3, shards: 2 });
    let now = cluster.now(0);
    let Some(node) = &mut cluster.hosts[0].node else { return };
    node.handle(now, Event::Stop);
    assert_eq!(node.handle(now, Event::Tick), vec![]);
    assert!(!node.has_lease(now) && (0..=2).all(|shard| !node.may_read(shard, now)));
}
