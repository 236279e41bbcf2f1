//! The sequence of commands that a seed stands for.
//!
//! It leaves out only what `docs/durability.md` names as a loss: while the keys are expired, no stop is clean, so no machine is
//! rebooted, removed, or left without its broker.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use crate::drill::fixture::{BROKERS, JOURNAL_WAIT, MACHINES};
use crate::drill::installation::{ACKNOWLEDGE, JOURNAL_WAIT_MS};

/// The variable that keeps the records of topics without a retention of their own.
pub(super) const RETENTION_MS: &str = "LOCKGATE_TOPIC_DEFAULTS__RETENTION_MS";
const COMMANDS: usize = 5;
/// Each command draws its gaps below one of these limits.
const MAX_GAPS_MS: [u64; 3] = [200, 600, 2_000];
/// With this latency, records still arrive while a hand-over flushes the shard's memory.
const SLOW_BUCKET_MS: Range<u64> = 20..150;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Stop,
    Start,
    Restart,
    /// A restart that the journal folder does not outlast.
    Reboot,
}

/// A machine, and when it gets a command, counted from the start of the step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) machine: usize,
    pub(super) after: Duration,
}

#[derive(Debug)]
pub(super) enum Step {
    /// No machine waits for another one.
    OnMachines(Action, Vec<Target>),
    AddMachine,
    RemoveMachine(usize),
    SetBucketLatency(Duration),
    ExpireKeys,
    /// Each broker gets the new keys with its next start.
    RenewKeys,
    /// Each broker loses the setting with its next start.
    RemoveSetting(&'static str),
    CreatePoint,
    CopyPoint,
    WaitForAcknowledgements,
    Pause(Duration),
}

/// The steps so far, and the machines after them.
struct Planner {
    random: StdRng,
    steps: Vec<Step>,
    machines: Vec<usize>,
    next_machine: usize,
    stopped: BTreeSet<usize>,
}

pub(super) fn steps_of(seed: u64) -> Vec<Step> {
    let mut planner = Planner {
        random: StdRng::seed_from_u64(seed),
        steps: vec![Step::CreatePoint, Step::CopyPoint],
        machines: Vec::from_iter(0..BROKERS),
        next_machine: BROKERS,
        stopped: BTreeSet::new(),
    };

    for _ in 0..COMMANDS {
        planner.any_command();
        if planner.random.random_bool(0.6) {
            planner.wait_for_acknowledgements();
        } else {
            let gaps = planner.gaps();
            planner.steps.push(Step::Pause(planner.random.random_range(gaps)));
        }
    }
    planner.steps
}

impl Planner {
    fn any_command(&mut self) {
        match self.random.random_range(0..13) {
            0..4 => self.reboot_all_with_slow_bucket(),
            4 => self.on_one_or_all(Action::Reboot),
            5 => self.on_one_or_all(Action::Restart),
            6..8 if self.stopped.is_empty() => self.on_one_or_all(Action::Stop),
            6..8 => self.on_one_or_all(Action::Start),
            8..10 => self.expire_and_renew_keys(),
            10 => self.remove_setting(),
            11 => self.scale(),
            _ => {
                self.wait_for_acknowledgements();
                self.steps.extend([Step::CreatePoint, Step::CopyPoint]);
            }
        }
    }

    fn gaps(&mut self) -> Range<Duration> {
        let longest_ms = MAX_GAPS_MS.choose(&mut self.random).expect("there are limits");
        Duration::ZERO..Duration::from_millis(*longest_ms)
    }

    /// No machine is back before the last one is down, so the last owners have no broker to hand over to.
    fn reboot_all_with_slow_bucket(&mut self) {
        self.wait_for_acknowledgements();
        self.steps.push(Step::SetBucketLatency(Duration::from_millis(self.random.random_range(SLOW_BUCKET_MS))));
        self.on_all(Action::Stop);
        self.steps.push(Step::SetBucketLatency(Duration::ZERO));
        self.on_all(Action::Reboot);
    }

    fn on_one_or_all(&mut self, action: Action) {
        if self.random.random_bool(0.7) {
            self.on_all(action);
        } else {
            self.on_random_machines(action, 1);
        }
    }

    fn on_all(&mut self, action: Action) {
        self.on_random_machines(action, self.machines.len());
    }

    fn on_random_machines(&mut self, action: Action, count: usize) {
        self.machines.shuffle(&mut self.random);

        let mut targets = Vec::new();
        let gaps = self.gaps();
        let mut after = Duration::ZERO;
        for index in 0..count {
            let machine = self.machines[index];
            targets.push(Target { machine, after });
            after += self.random.random_range(gaps.clone());

            if action == Action::Stop {
                self.stopped.insert(machine);
            } else {
                self.stopped.remove(&machine);
            }
        }
        self.steps.push(Step::OnMachines(action, targets));
    }

    fn wait_for_acknowledgements(&mut self) {
        if self.stopped.len() == self.machines.len() {
            self.on_one_or_all(Action::Start);
        }
        self.steps.push(Step::WaitForAcknowledgements);
    }

    fn expire_and_renew_keys(&mut self) {
        self.wait_for_acknowledgements();
        self.steps.push(Step::ExpireKeys);
        for _ in 0..self.random.random_range(0..3) {
            match self.random.random_range(0..4) {
                0 => self.steps.push(Step::CopyPoint),
                1 => self.remove_setting(),
                _ => self.on_one_or_all(Action::Restart),
            }
        }

        self.steps.push(Step::RenewKeys);
        if self.random.random_bool(0.5) {
            // The operator tries the keys on one machine, for longer than a shard waits for a silent member.
            self.on_random_machines(Action::Restart, 1);
            self.steps.push(Step::Pause(3 * JOURNAL_WAIT));
        }
        self.on_all(Action::Restart);
        self.wait_for_acknowledgements();
    }

    fn remove_setting(&mut self) {
        let name = match self.random.random_range(0..4) {
            0 => ACKNOWLEDGE,
            1 => JOURNAL_WAIT_MS,
            _ => RETENTION_MS,
        };
        self.steps.push(Step::RemoveSetting(name));
        self.on_one_or_all(Action::Restart);
    }

    fn scale(&mut self) {
        let can_grow = self.next_machine < MACHINES;
        if can_grow && (self.machines.len() == 1 || self.random.random_bool(0.5)) {
            self.machines.push(self.next_machine);
            self.next_machine += 1;
            self.steps.push(Step::AddMachine);
        } else {
            let machine = self.machines.remove(self.random.random_range(0..self.machines.len()));
            self.stopped.remove(&machine);
            self.steps.push(Step::RemoveMachine(machine));
        }
    }
}
