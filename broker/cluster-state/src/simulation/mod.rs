//! Simulation of many clusters with random faults. A seed always gives the same run, and a failed run is repeated
//! with a trace of its events.

mod admin;
mod bucket;
mod checker;
mod cluster;
mod disk;
mod failover;
mod faults;
mod health;
mod host;
mod journal;
mod journal_loss;
mod large;
mod mutation;
mod network;
mod newcomer;
mod power;
mod scenarios;
mod slow;
mod suspicions;
mod upgrade;
mod workload;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use cluster::{ScenarioAction, Setup, SimulatedCluster};
use mutation::Mutation;

/// Duration of the phase with faults (ms).
const FAULTS_MS: u64 = 60_000;
/// Time after the last fault in which the cluster has to recover (ms).
const RECOVERY_MS: u64 = 90_000;
/// Longest move of a shard for balance, with its replay (ms).
const MOVE_MS: u64 = 1_500;
/// Number of trace lines that are printed for a failed run.
const SHOWN: usize = 400;

struct Outcome {
    failure: Option<String>,
    recovered_ms: u64,
    acknowledged: usize,
    controller_changes: usize,
    suspicions: usize,
    steps: u64,
    trace: Vec<String>,
}

/// Simulates one cluster of 3 to 7 brokers with a minute of faults.
fn run(seed: u64, mutation: Option<Mutation>, traced: bool) -> Outcome {
    let mut random = StdRng::seed_from_u64(seed ^ 0x5eed);
    let brokers = random.random_range(3..=7);
    let shards = random.random_range(1..=6);
    let mut cluster = SimulatedCluster::with_mutation(Setup { seed, brokers, shards }, mutation);
    cluster.trace = traced.then(Vec::new);
    cluster.conditions.loss = random.random_range(0..20);
    cluster.journal = mutation.map_or(seed % 2 == 1, Mutation::needs_journal);
    if random.random_range(0..4) > 0 {
        cluster.run(40_000, |cluster| cluster.health_problem().is_none());
    }
    if random.random() {
        cluster.plan_suspicions(FAULTS_MS);
    }
    if cluster.journal && random.random() {
        cluster.plan_power_cut(FAULTS_MS);
    }
    run_with_faults(cluster)
}

/// A minute of faults, and the recovery from them.
fn run_with_faults(mut cluster: SimulatedCluster) -> Outcome {
    cluster.plan_faults(1, FAULTS_MS);
    cluster.run_for(FAULTS_MS);
    // All faults end now.
    cluster.clear_schedule();
    cluster.schedule(0, ScenarioAction::Heal);
    let healed = cluster.time;
    // Shards return one at a time, so after a split network a large cluster has one in transit for minutes.
    let limit_ms = RECOVERY_MS.max(u64::from(cluster.data_shards) * MOVE_MS);
    let healthy =
        cluster.run(healed + limit_ms, |cluster| cluster.time > healed + 1_000 && cluster.health_problem().is_none());
    let recovered_ms = cluster.time - healed;
    if !healthy && cluster.failure.is_none() {
        let what = cluster.health_problem();
        cluster.check(Err(format!("not healthy {limit_ms} ms after the last fault: {what:?}")));
    }
    // The newest acknowledged records may be in the journals only.
    cluster.conditions.produces = false;
    cluster.run_for(3_000);
    let logs = cluster.checker.logs(&cluster.bucket);
    cluster.check(logs);
    Outcome {
        failure: cluster.failure.take(),
        recovered_ms,
        acknowledged: cluster.checker.acknowledged_count(),
        controller_changes: cluster.checker.controller_changes,
        suspicions: cluster.suspicions.len(),
        steps: cluster.steps,
        trace: cluster.trace.take().unwrap_or_default(),
    }
}

fn number(variable: &str, otherwise: u64) -> u64 {
    std::env::var(variable).ok().and_then(|value| value.parse().ok()).unwrap_or(otherwise)
}

/// `LOCKGATE_LONGER` multiplies the number of seeds. `LOCKGATE_SEED` is the first seed.
#[test]
fn random_faults_lose_no_acknowledged_record() {
    let first = lockgate_seed::seed();
    let count = 200 * number("LOCKGATE_LONGER", 1);
    let mut slowest = 0;
    let mut acknowledged = 0;
    let mut controller_changes = 0;
    let mut steps = 0;
    let mut suspicions = 0;
    for seed in first..first + count {
        let outcome = run(seed, None, false);
        if let Some(what) = outcome.failure {
            let traced = run(seed, None, true);
            let from = traced.trace.len().saturating_sub(SHOWN);
            panic!("seed {seed}: {what}\n{}", traced.trace[from..].join("\n"));
        }
        slowest = slowest.max(outcome.recovered_ms);
        acknowledged += outcome.acknowledged;
        controller_changes += outcome.controller_changes;
        suspicions += outcome.suspicions;
        steps += outcome.steps;
    }
    println!(
        "{count} seeds, {steps} steps, {acknowledged} records, {controller_changes} controllers, {suspicions} suspicions, healthy again within {slowest} ms"
    );
    assert!(acknowledged as u64 > count * 100, "too few records were acknowledged");
    assert!(suspicions as u64 > count, "too few suspicions started a takeover");
}

#[test]
fn checker_detects_every_mutation() {
    for mutation in Mutation::ALL {
        let failure = |seed| match mutation {
            // This mutation violates no promise to clients, but causes needless elections.
            Mutation::PeersIgnored => scenarios::one_way_cut(seed, Some(mutation)).err(),
            // These mutations are wrong only for a moment, so each has a scenario that aims at it.
            Mutation::OldMembersSuffice => scenarios::owner_killed_during_member_change(seed, Some(mutation)).err(),
            Mutation::RowKept => scenarios::next_owner_killed(seed, Some(mutation)).err(),
            Mutation::SuspicionTrusted | Mutation::SuspectedForgotten => {
                suspicions::owner_behind_firewall(seed, Some(mutation)).err()
            }
            Mutation::ProofUndated => suspicions::controller_and_owner_behind_firewall(seed, Some(mutation)).err(),
            Mutation::EarlierLeasesForgotten => suspicions::new_controller_behind_firewall(seed, Some(mutation)).err(),
            Mutation::OlderOwnersJoined => scenarios::late_join_of_a_former_owner(seed, Some(mutation)).err(),
            Mutation::NotSealed | Mutation::RowReadEarly => {
                scenarios::running_owner_replaced(seed, Some(mutation)).err()
            }
            Mutation::LogsDeletedEarly
            | Mutation::AnswerBeforeFlush
            | Mutation::FirstDiskCounts
            | Mutation::WritesRenumbered => power::outages(seed, Some(mutation)).err(),
            Mutation::MissingLogIsEmpty => journal_loss::two_disks_lost(seed, Some(mutation)).err(),
            Mutation::UnreachableIsLost => journal_loss::members_return(seed, Some(mutation)).err(),
            Mutation::LeaseIgnored => journal_loss::forgotten_members_return(seed, Some(mutation)).err(),
            _ => run(seed, Some(mutation), false).failure,
        };
        let first = mutation.first_seed();
        let caught = (first..first + 2_000).find_map(|seed| Some((seed, failure(seed)?)));
        match caught {
            Some((seed, what)) => println!("{mutation:?}: seed {seed}: {what}"),
            None => panic!("{mutation:?} is not detected"),
        }
    }
}
