//! When to move: follows the loads over time, and hands out the moves of a plan in batches.
//!
//! A plan is made when a [`Finding`] has lasted long enough, and the cluster [is settled](Cluster::check_settled).
//!
//! The controller passes each poll of the loads to [`Balancer::record`], and asks [`Balancer::decide`] what to do.
//!
//! For example, when a broker joins:
//!
//! 1. The balancer drops its findings and its plan, and waits for new measurements.
//! 2. The first poll of the settled cluster is not used, because it covers a time in which shards may have moved.
//! 3. The next poll finds that an old broker is overloaded. Each poll with that finding adds its 5 s to the finding's age.
//! 4. At an age of 20 s, a plan is made. Without the recent change of brokers, that would take 5 minutes.
//! 5. The plan's moves are handed out in batches, each when the cluster has settled again.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use crate::balancer::history::LoadHistory;
use crate::balancer::plan::{self, Trigger};
use crate::balancer::{Broker, BrokerId, Cluster, Finding, Load, Move, PartitionKey, Plan, ShardId, Unsettled, limits};

/// The loads of the partitions with traffic, by the broker that has reported them.
pub type LoadReports = BTreeMap<BrokerId, Vec<(PartitionKey, Load)>>;

/// The durations of balancing. [`limits`] explains each of them.
#[derive(Clone, Copy, Debug)]
pub struct BalancerTiming {
    pub poll_interval: Duration,
    window: Duration,
    delay: Duration,
    change_delay: Duration,
    change_period: Duration,
}

impl BalancerTiming {
    /// The documented durations times `factor`, which is 1 outside of tests.
    pub fn scaled(factor: f64) -> Self {
        Self {
            poll_interval: limits::LOAD_POLL_INTERVAL.mul_f64(factor),
            window: limits::LOAD_WINDOW.mul_f64(factor),
            delay: limits::IMBALANCE_DELAY.mul_f64(factor),
            change_delay: limits::BROKER_CHANGE_DELAY.mul_f64(factor),
            change_period: limits::BROKER_CHANGE_PERIOD.mul_f64(factor),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Wait(Wait),
    AddShards(u32),
    /// Start these moves, each of which has a target shard.
    Move {
        moves: Vec<Move>,
        by_command: bool,
    },
}

/// Why nothing moves now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    Unsettled(Unsettled),
    Finding { finding: Finding, remaining: Duration },
    NothingToMove,
}

impl fmt::Display for Wait {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsettled(reason) => write!(formatter, "waiting: {reason}"),
            Self::Finding { finding, remaining } => {
                write!(formatter, "{finding}; partitions move if that lasts {} s more", remaining.as_secs().max(1))
            }
            Self::NothingToMove => formatter.write_str("nothing to move"),
        }
    }
}

/// Whether the loads of all present brokers are known.
#[derive(Clone, Copy)]
enum Measured {
    /// The balancer waits for a usable poll.
    NotYet,
    /// This broker has not reported in the last poll.
    LacksReport(BrokerId),
    Completely,
}

/// Measures how long ago a broker has joined or left.
struct ChangeClock {
    since_change: Duration,
    /// The part of `since_change` in which some broker had a significant load.
    loaded_time_since_change: Duration,
    is_quiet: bool,
}

impl ChangeClock {
    fn new() -> Self {
        Self { since_change: Duration::ZERO, loaded_time_since_change: Duration::ZERO, is_quiet: true }
    }

    fn advance(&mut self, interval: Duration, is_quiet: bool) {
        self.is_quiet = is_quiet;
        self.since_change += interval;
        if !is_quiet {
            self.loaded_time_since_change += interval;
        }
    }

    /// In a cluster under load, only the time under load counts. So the change is still recent for a broker that was added
    /// long before the load arrived.
    fn elapsed(&self) -> Duration {
        if self.is_quiet { self.since_change } else { self.loaded_time_since_change }
    }
}

/// The balancer of one controller. The next controller starts with a new one.
pub struct Balancer {
    timing: BalancerTiming,
    history: LoadHistory,
    /// The brokers and the owners of shards, as the balancer has last seen them.
    brokers: Vec<Broker>,
    owners: BTreeMap<ShardId, BrokerId>,

    measured: Measured,
    /// Whether the cluster has been settled since the last poll. If not, the loads are distorted: clients have paused
    /// or caught up.
    is_undisturbed: bool,
    change_clock: ChangeClock,

    finding_ages: BTreeMap<Finding, Duration>,
    unstarted_moves: VecDeque<Move>,
    trigger: Trigger,
}

impl Balancer {
    pub fn new(timing: BalancerTiming) -> Self {
        Self {
            timing,
            history: LoadHistory::default(),
            brokers: Vec::new(),
            owners: BTreeMap::new(),
            measured: Measured::NotYet,
            is_undisturbed: false,
            change_clock: ChangeClock::new(),
            finding_ages: BTreeMap::new(),
            unstarted_moves: VecDeque::new(),
            trigger: Trigger::Automatic,
        }
    }

    /// Takes the result of a poll. The brokers have reported for `interval`, the time since the previous poll.
    pub fn record(&mut self, cluster: &Cluster, interval: Duration, reports: &LoadReports) {
        self.drop_obsolete_state(cluster);

        if let Some(silent_broker) = cluster.brokers_accepting_shards().find(|broker| !reports.contains_key(&broker.id))
        {
            self.measured = Measured::LacksReport(silent_broker.id);
            self.is_undisturbed = false;
            return;
        }

        let is_settled = cluster.check_settled().is_ok();
        let are_loads_usable = self.is_undisturbed && is_settled && !interval.is_zero();
        if are_loads_usable {
            self.add_measurement(cluster, interval, reports);
            self.measured = Measured::Completely;
        } else if let Measured::LacksReport(_) = self.measured {
            // All brokers have reported, so a missing report is no longer the reason to wait.
            self.measured = Measured::NotYet;
        }

        // The interval of the next poll begins here.
        self.is_undisturbed = is_settled;
    }

    fn add_measurement(&mut self, cluster: &Cluster, interval: Duration, reports: &LoadReports) {
        self.history.add(self.timing.window, interval, reports.values().flatten());

        let findings = plan::examine(cluster, &self.history);
        let earlier_findings = std::mem::take(&mut self.finding_ages);
        for finding in findings.found {
            let age = earlier_findings.get(&finding).copied().unwrap_or_default();
            self.finding_ages.insert(finding, age + interval);
        }

        self.change_clock.advance(interval, findings.is_quiet);
    }

    /// Decides what to do now, and removes the returned moves from the plan. If `is_automatic` is false, the current plan is
    /// continued, but no new one is made.
    pub fn decide(&mut self, cluster: &Cluster, is_automatic: bool) -> Decision {
        self.drop_obsolete_state(cluster);
        if let Err(reason) = self.check_ready(cluster) {
            return Decision::Wait(Wait::Unsettled(reason));
        }

        let may_make_plan = is_automatic && self.unstarted_moves.is_empty();
        if may_make_plan && let Some((finding, age)) = self.oldest_finding() {
            return self.act_on_finding(cluster, finding, age);
        }
        self.take_next_batch()
    }

    fn oldest_finding(&self) -> Option<(Finding, Duration)> {
        let (finding, age) = self.finding_ages.iter().max_by_key(|(_, age)| **age)?;
        Some((*finding, *age))
    }

    /// Makes a plan and begins with it, if the finding has lasted long enough.
    fn act_on_finding(&mut self, cluster: &Cluster, finding: Finding, age: Duration) -> Decision {
        let remaining = self.delay(cluster).saturating_sub(age);
        if !remaining.is_zero() {
            return Decision::Wait(Wait::Finding { finding, remaining });
        }

        let plan = plan::plan(cluster, &self.history, Trigger::Automatic);
        // The findings stay, so the moves follow as soon as the shards have owners.
        if plan.shards_to_add > 0 {
            return Decision::AddShards(plan.shards_to_add);
        }

        self.adopt(plan.moves, Trigger::Automatic);
        self.take_next_batch()
    }

    fn take_next_batch(&mut self) -> Decision {
        if self.unstarted_moves.is_empty() {
            return Decision::Wait(Wait::NothingToMove);
        }

        // The moves will distort the loads of the next poll.
        self.is_undisturbed = false;
        let batch_size = self.unstarted_moves.len().min(limits::MOVES_AT_ONCE);
        let moves = self.unstarted_moves.drain(..batch_size).collect();
        Decision::Move { moves, by_command: self.trigger == Trigger::Command }
    }

    /// The plan for `lockgate cluster rebalance`. Unless it is a dry run or needs more shards, [`Self::decide`] continues with it.
    pub fn rebalance(&mut self, cluster: &Cluster, dry_run: bool) -> Result<Plan, Unsettled> {
        self.drop_obsolete_state(cluster);
        self.check_ready(cluster)?;
        if !self.unstarted_moves.is_empty() {
            return Err(Unsettled::PartitionsMove);
        }

        let plan = plan::plan(cluster, &self.history, Trigger::Command);
        if !dry_run && plan.shards_to_add == 0 {
            self.adopt(plan.moves.clone(), Trigger::Command);
        }
        Ok(plan)
    }

    /// Moves of the current plan that have not been started.
    pub fn planned_moves(&self) -> usize {
        self.unstarted_moves.len()
    }

    fn adopt(&mut self, moves: Vec<Move>, trigger: Trigger) {
        self.finding_ages.clear();
        self.unstarted_moves = moves.into();
        self.trigger = trigger;
    }

    /// Checks that partitions may move: the cluster is settled, and the loads of all brokers are known.
    fn check_ready(&self, cluster: &Cluster) -> Result<(), Unsettled> {
        cluster.check_settled()?;
        match self.measured {
            Measured::NotYet => Err(Unsettled::Measuring),
            Measured::LacksReport(broker) => Err(Unsettled::NoReport(broker)),
            Measured::Completely => Ok(()),
        }
    }

    /// Drops the measurements, findings and moves that the cluster's changes have made obsolete.
    fn drop_obsolete_state(&mut self, cluster: &Cluster) {
        let has_other_brokers = self.brokers != cluster.brokers;
        if has_other_brokers {
            self.brokers.clone_from(&cluster.brokers);
            self.measured = Measured::NotYet;
            self.change_clock = ChangeClock::new();
            self.finding_ages.clear();
        }

        if has_other_brokers || self.owners != cluster.owners {
            self.owners.clone_from(&cluster.owners);
            self.is_undisturbed = false;
            self.unstarted_moves.clear();
        }

        if cluster.check_settled().is_err() {
            self.is_undisturbed = false;
        }
    }

    /// How long a finding has to last before partitions move.
    fn delay(&self, cluster: &Cluster) -> Duration {
        let is_change_recent = self.change_clock.elapsed() <= self.timing.change_period;
        // During an upgrade or a drain, the same brokers will soon serve again, so there is no hurry.
        if is_change_recent && !cluster.is_in_maintenance() { self.timing.change_delay } else { self.timing.delay }
    }
}
