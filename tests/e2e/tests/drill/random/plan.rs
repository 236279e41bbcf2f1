//! The sequence of commands that a seed stands for.
//!
//! It leaves out only what `docs/durability.md` names as a loss: while the keys are expired, no stop is clean, so no machine is
//! rebooted, removed, or left without its broker.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use crate::drill::fixture::{BROKERS, JOURNAL_WAIT, MACHINES};
use crate::drill::installation::{ACKNOWLEDGE, JOURNAL_WAIT_MS};

/// The variable that keeps the records of topics without a retention of their own.
pub(super) const RETENTION_MS: &str = "LOCKGATE_TOPIC_DEFAULTS__RETENTION_MS";
const COMMANDS: usize = 7;
const MAX_GAP_MS: u64 = 2_000;
/// The slower the bucket is, the more often a signal arrives in the middle of a hand-over.
const WRITE_DELAYS_MS: [u64; 3] = [10, 100, 250];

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

pub(super) struct Plan {
    pub(super) write_delay: Duration,
    pub(super) steps: Vec<Step>,
}

/// The steps so far, and the machines after them.
struct Planner {
    random: StdRng,
    steps: Vec<Step>,
    machines: Vec<usize>,
    next_machine: usize,
    stopped: BTreeSet<usize>,
}

impl Plan {
    pub(super) fn of_seed(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let write_delay = Duration::from_millis(*WRITE_DELAYS_MS.choose(&mut random).expect("there are delays"));

        let machines = Vec::from_iter(0..BROKERS);
        let mut planner =
            Planner { random, steps: Vec::new(), machines, next_machine: BROKERS, stopped: BTreeSet::new() };
        for _ in 0..COMMANDS {
            planner.any_command();
            if planner.random.random_bool(0.6) {
                planner.wait_for_acknowledgements();
            } else {
                let gap = planner.gap();
                planner.steps.push(Step::Pause(gap));
            }
        }

        planner.on_all(Action::Start);
        Self { write_delay, steps: planner.steps }
    }
}

impl Planner {
    fn any_command(&mut self) {
        match self.random.random_range(0..12) {
            0..4 => self.on_one_or_all(Action::Reboot),
            4 => self.on_one_or_all(Action::Restart),
            5..8 if self.stopped.is_empty() => self.on_one_or_all(Action::Stop),
            5..8 => self.on_one_or_all(Action::Start),
            8 => self.expire_and_renew_keys(),
            9 => self.remove_setting(),
            10 => self.scale(),
            _ => {
                self.wait_for_acknowledgements();
                self.steps.extend([Step::CreatePoint, Step::CopyPoint]);
            }
        }
    }

    /// Short gaps are more frequent, because most races are short.
    fn gap(&mut self) -> Duration {
        let longest_ms = self.random.random_range(0..=MAX_GAP_MS);
        Duration::from_millis(self.random.random_range(0..=longest_ms))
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
        for index in 0..count {
            let machine = self.machines[index];
            let after = if index == 0 { Duration::ZERO } else { self.gap() };
            targets.push(Target { machine, after });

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
