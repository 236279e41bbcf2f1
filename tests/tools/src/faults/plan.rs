//! The faults of a run with their times, determined by its seed.

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use lockgate_harness::peer_network::PeerLink;
use lockgate_harness::store_proxy::{Faults, StoreOutage};

pub const BROKERS: usize = 3;
/// Greatest difference of clocks without a clock fault (s).
const SKEW: i64 = 30;
const YEAR: i64 = 365 * 24 * 3600;
/// Faults begin within the first time, and last at most the second.
const BEGIN: Duration = Duration::from_secs(6);
const LONGEST: Duration = Duration::from_secs(10);
/// Longer than a failover and than the minimum age of garbage.
const PAUSE: Duration = Duration::from_secs(9);
/// The shortest time between the join of a broker and its leaving.
const SHORTEST_STAY: Duration = Duration::from_secs(3);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Every third seed adds the next of these to all requests to the store (ms).
const LATENCIES_MS: [u64; 7] = [700, 2_000, 100, 1_200, 200, 1_600, 400];

/// One fault with a duration.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// The broker gets SIGKILL, and is restarted at the end.
    Killed { broker: usize },
    /// The broker gets SIGSTOP, and SIGCONT at the end.
    Paused { broker: usize },
    /// The connection between a broker and the store.
    Store { broker: usize, faults: Faults },
    /// This latency is added to every request of every broker to the store.
    SlowStore { latency: Duration },
    /// The connections between brokers.
    Cut { ways: Vec<PeerLink> },
    /// A wall clock that is this far ahead (s).
    Clock { broker: usize, ahead: i64 },
}

#[derive(Clone, Debug, PartialEq)]
pub struct FaultStep {
    pub begins: Duration,
    pub ends: Duration,
    pub fault: Fault,
}

/// A change of the number of brokers during the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resize {
    /// Starts another broker, which gets the next number.
    Join,
    /// The broker gets SIGTERM, and does not return.
    Leave { broker: usize },
}

/// Where the brokers start after all of them were killed at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blackout {
    /// The brokers start on the same ports, and only their processes were lost. No record may be lost.
    SamePorts,
    /// The brokers start on the same ports with empty disks, and the run accepts the loss.
    EmptyDisks,
    /// The brokers start on new machines, and the run accepts the loss. Nothing answers at the addresses of the journal's members.
    OtherPorts,
}

#[derive(Clone, Debug, PartialEq)]
pub struct FaultPlan {
    /// How far each broker's clock is ahead at the start (s).
    pub clocks: [i64; BROKERS],
    pub steps: Vec<FaultStep>,
    /// The changes of the number of brokers, in the order of their times.
    pub resizes: Vec<(Duration, Resize)>,
    /// Whether all brokers are killed at once at the end.
    pub blackout: Option<Blackout>,
    /// The links of an additional broker that are cut from its start to the end of the run. Empty without one.
    pub newcomer: Vec<PeerLink>,
    /// `cluster.acknowledge` is `journal`, for internal topics and those without the config.
    pub journal: bool,
    /// Time limit for each operation of the clients after the end of all faults.
    pub recovery_timeout: Duration,
}

impl FaultPlan {
    pub fn of(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let clocks = std::array::from_fn(|_| rng.random_range(-SKEW / 2..=SKEW / 2));
        let mut steps: Vec<FaultStep> = Vec::new();
        let count = rng.random_range(2..=4);
        while steps.len() < count {
            let step = step(&mut rng);
            // A process has at most one such fault at a time.
            if stopped(&step).is_none() || steps.iter().all(|other| stopped(other) != stopped(&step)) {
                steps.push(step);
            }
        }
        steps.sort_by_key(|step| step.begins);

        let blackout = rng.random_bool(0.25);
        // After a blackout the newcomer could be the first to start, and the others would stay out.
        let newcomer = if !blackout && rng.random_bool(0.25) { newcomer_links(&mut rng) } else { Vec::new() };
        let blackout = blackout.then(|| match rng.random::<f64>() {
            ..0.6 => Blackout::SamePorts,
            ..0.7 => Blackout::EmptyDisks,
            _ => Blackout::OtherPorts,
        });

        let journal = seed.is_multiple_of(2);
        // A broker that joins would reach the newcomer, and could let it in.
        let resizes = if newcomer.is_empty() && rng.random_bool(0.75) { resizes(&mut rng, &steps) } else { Vec::new() };
        if seed.is_multiple_of(3) {
            let latency = Duration::from_millis(LATENCIES_MS[(seed / 3) as usize % LATENCIES_MS.len()]);
            let ends = steps.iter().map(|step| step.ends).fold(LONGEST, Duration::max);
            steps.insert(0, FaultStep { begins: Duration::ZERO, ends, fault: Fault::SlowStore { latency } });
        }
        Self { clocks, steps, resizes, blackout, newcomer, journal, recovery_timeout: RECOVERY_TIMEOUT }
    }

    /// This plan for a cluster whose default is the journal.
    pub fn with_journal(self) -> Self {
        Self { journal: true, ..self }
    }
}

fn step(rng: &mut StdRng) -> FaultStep {
    let begins = BEGIN.mul_f64(rng.random());
    let broker = rng.random_range(0..BROKERS);
    let fault = match rng.random_range(0..8) {
        0 | 1 => Fault::Killed { broker },
        2 => Fault::Paused { broker },
        3 => Fault::Clock { broker, ahead: *[YEAR, -SKEW / 2, SKEW / 2, -YEAR].choose(rng).unwrap_or(&YEAR) },
        4 | 5 => Fault::Cut { ways: ways(rng, broker) },
        _ => Fault::Store { broker, faults: store(rng) },
    };
    let least = if matches!(fault, Fault::Paused { .. }) { PAUSE } else { Duration::from_secs(1) };
    FaultStep { begins, ends: begins + least + (LONGEST - least).mul_f64(rng.random()), fault }
}

/// The broker whose process a step kills or pauses.
fn stopped(step: &FaultStep) -> Option<usize> {
    match step.fault {
        Fault::Killed { broker } | Fault::Paused { broker } => Some(broker),
        _ => None,
    }
}

/// Up to two brokers join, and one of all may leave.
fn resizes(rng: &mut StdRng, steps: &[FaultStep]) -> Vec<(Duration, Resize)> {
    let joins = *[0, 1, 1, 2].choose(rng).unwrap_or(&1);
    let mut resizes: Vec<_> = (0..joins).map(|_| (BEGIN.mul_f64(rng.random()), Resize::Join)).collect();
    resizes.sort_by_key(|(at, _)| *at);
    // Together with two killed brokers, one that leaves could take the last copy of a journal with it.
    let may_leave = steps.iter().filter(|step| matches!(step.fault, Fault::Killed { .. })).count() < BROKERS - 1;
    let running = (0..BROKERS + joins).filter(|broker| steps.iter().all(|step| stopped(step) != Some(*broker)));
    if let Some(&broker) = running.collect::<Vec<_>>().choose(rng).filter(|_| may_leave) {
        let earliest = broker.checked_sub(BROKERS).map_or(Duration::ZERO, |join| resizes[join].0 + SHORTEST_STAY);
        resizes.push((earliest + (LONGEST - earliest).mul_f64(rng.random()), Resize::Leave { broker }));
    }
    resizes.sort_by_key(|(at, _)| *at);
    resizes
}

/// A broker is disconnected from all others or from one of them, in a third of the cases in one direction only.
fn ways(rng: &mut StdRng, broker: usize) -> Vec<PeerLink> {
    let mut others: Vec<_> = (0..BROKERS).filter(|other| *other != broker).collect();
    if rng.random_bool(0.5) {
        others.remove(rng.random_range(0..others.len()));
    }
    cut_links(rng, broker, &others)
}

fn newcomer_links(rng: &mut StdRng) -> Vec<PeerLink> {
    cut_links(rng, BROKERS, &Vec::from_iter(0..BROKERS))
}

fn cut_links(rng: &mut StdRng, broker: usize, others: &[usize]) -> Vec<PeerLink> {
    let (out, back) = *[(true, true), (true, false), (false, true)].choose(rng).unwrap_or(&(true, true));
    let out = others.iter().filter(|_| out).map(|other| (broker, *other));
    out.chain(others.iter().filter(|_| back).map(|other| (*other, broker))).collect()
}

fn store(rng: &mut StdRng) -> Faults {
    let none = Faults::default();
    match rng.random_range(0..6) {
        0 => Faults { cut: Some(StoreOutage::Refuse), ..none },
        1 => Faults { cut: Some(StoreOutage::Swallow), ..none },
        2 => Faults { delay: Duration::from_millis(rng.random_range(100..1000)), ..none },
        3 => Faults { slow_down: rng.random_range(0.1..0.7), ..none },
        4 => Faults { errors: rng.random_range(0.1..0.5), ..none },
        _ => Faults { lost_answers: rng.random_range(0.05..0.4), ..none },
    }
}

impl fmt::Display for FaultPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "clocks {:+} {:+} {:+} s", self.clocks[0], self.clocks[1], self.clocks[2])?;
        for step in &self.steps {
            write!(f, "; {:.0}-{:.0} s {}", step.begins.as_secs_f64(), step.ends.as_secs_f64(), step.fault)?;
        }
        for (at, resize) in &self.resizes {
            match resize {
                Resize::Join => write!(f, "; {:.0} s a broker joins", at.as_secs_f64())?,
                Resize::Leave { broker } => write!(f, "; {:.0} s {broker} leaves", at.as_secs_f64())?,
            }
        }
        if !self.newcomer.is_empty() {
            write!(f, "; newcomer, {}", Fault::Cut { ways: self.newcomer.clone() })?;
        }
        if self.journal {
            write!(f, "; journal")?;
        }
        match self.blackout {
            Some(Blackout::EmptyDisks) => write!(f, "; all killed, disks lost"),
            Some(Blackout::SamePorts) => write!(f, "; all killed"),
            Some(Blackout::OtherPorts) => write!(f, "; all killed, other ports"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Killed { broker } => write!(f, "{broker} killed"),
            Self::Paused { broker } => write!(f, "{broker} paused"),
            Self::Clock { broker, ahead } => write!(f, "{broker}'s clock {ahead:+} s"),
            Self::Cut { ways } => {
                let ways: Vec<_> = ways.iter().map(|(from, to)| format!("{from}>{to}")).collect();
                write!(f, "cut {}", ways.join(" "))
            }
            Self::SlowStore { latency } => write!(f, "store {} ms slower for all", latency.as_millis()),
            Self::Store { broker, faults } => write!(f, "{broker}'s store {faults}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_is_determined_by_seed_and_first_seeds_have_all_faults() {
        assert_eq!(FaultPlan::of(7), FaultPlan::of(7));

        let steps: Vec<_> = (1..=40).flat_map(|seed| FaultPlan::of(seed).steps).collect();
        let has = |wanted: fn(&Fault) -> bool| steps.iter().any(|step| wanted(&step.fault));
        assert!(has(|fault| matches!(fault, Fault::Killed { .. })));
        assert!(has(|fault| matches!(fault, Fault::Paused { .. })));
        assert!(has(|fault| matches!(fault, Fault::Store { .. })));
        assert!(has(|fault| matches!(fault, Fault::Cut { ways } if ways.len() == 1)));
        assert!(has(|fault| matches!(fault, Fault::Clock { ahead: YEAR, .. })));

        for links in [BROKERS, 2 * BROKERS] {
            assert!((1..=40).any(|seed| FaultPlan::of(seed).newcomer.len() == links));
        }
        for latency in LATENCIES_MS.map(Duration::from_millis) {
            assert!(steps.iter().any(|step| step.fault == Fault::SlowStore { latency }));
        }
        assert!(steps.iter().all(|step| step.ends <= BEGIN + LONGEST));

        let killed =
            |plan: &FaultPlan| plan.steps.iter().filter(|step| matches!(step.fault, Fault::Killed { .. })).count();
        assert!((1..=400).any(|seed| killed(&FaultPlan::of(seed)) == BROKERS));
        for journal in [false, true] {
            for blackout in [None, Some(Blackout::SamePorts), Some(Blackout::EmptyDisks), Some(Blackout::OtherPorts)] {
                assert!((1..=200).map(FaultPlan::of).any(|plan| (plan.journal, plan.blackout) == (journal, blackout)));
            }
        }
    }

    #[test]
    fn brokers_join_and_leave_and_only_running_ones_leave() {
        let mut final_counts = std::collections::BTreeSet::new();
        let mut has_joined_and_left = false;
        for plan in (1..=200).map(FaultPlan::of) {
            let mut started = BROKERS;
            let mut left = 0;
            for (_, resize) in &plan.resizes {
                let Resize::Leave { broker } = *resize else {
                    started += 1;
                    continue;
                };
                assert!(broker < started && plan.steps.iter().all(|step| stopped(step) != Some(broker)), "{plan}");
                has_joined_and_left |= broker >= BROKERS;
                left += 1;
            }
            final_counts.insert(started - left);
        }
        assert_eq!(Vec::from_iter(final_counts), [2, 3, 4, 5]);
        assert!(has_joined_and_left);
    }
}
