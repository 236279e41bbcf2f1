//! The cluster of one run, and how it applies a plan.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::checker::{Kind, Violation};
use super::clocks::WallClock;
use super::load::Load;
use super::plan::{BROKERS, Fault, FaultPlan, FaultStep};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::peer_network::PeerLink;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::until;

/// Time with load before and after the faults (s).
const FAULT_FREE_TIME: Duration = Duration::from_secs(2);
/// Delay before a broker that ended by itself is started again, like a service manager does.
const RESTART: Duration = Duration::from_secs(1);
/// Files are written and deleted often, so that a paused broker finds its files deleted.
const CLUSTER: [&str; 3] = ["garbage_age_ms = 4000", "replay_bytes = 16384", "flush_interval_ms = 300"];

pub(super) struct FaultFixture {
    cluster: Cluster,
    clocks: Vec<WallClock>,
    base: [i64; BROKERS],
    /// Links that stay cut.
    newcomer: Vec<PeerLink>,
    /// When to start a broker again that ended by itself.
    restarts: [Option<Instant>; BROKERS],
}

fn options(plan: &FaultPlan) -> Options {
    let mut cluster: Vec<_> = CLUSTER.map(str::to_owned).into();
    cluster.extend(plan.journal.then(|| "acknowledge = \"journal\"".to_owned()));
    // The durations of the faults are chosen around the real failover time.
    Options { cluster, real_timing: true, ..Options::default() }
}

impl FaultFixture {
    pub(super) fn start(plan: &FaultPlan, folder: &Path) -> Result<Self> {
        let clocks = plan.clocks.iter().enumerate().map(|(broker, ahead)| {
            let clock = WallClock::new(folder.join(format!("clock-{broker}")), *ahead)?;
            Ok((clock.environment()?, clock))
        });
        let (environments, clocks): (Vec<_>, Vec<_>) = clocks.collect::<Result<Vec<_>>>()?.into_iter().unzip();
        let cluster = Cluster::of_store(BROKERS, |broker| Options {
            environment: environments[broker].clone(),
            ..options(plan)
        })?;
        Ok(Self { cluster, clocks, base: plan.clocks, newcomer: plan.newcomer.clone(), restarts: [None; BROKERS] })
    }

    /// Runs the plan. Returns the path of the load's history.
    pub(super) fn play(&mut self, plan: &FaultPlan, folder: &Path) -> Result<PathBuf> {
        let operator = Operator::of(&self.cluster.brokers[0])?;
        for (topic, partitions) in [("plain", 8), ("transactional", 6)] {
            // On a busy machine a new cluster may still be electing its controller. A second attempt finds the topics
            // of the first.
            let exists = |error: &anyhow::Error| error.to_string().contains("exists");
            let mut last = None;
            let made =
                until(plan.recovery_timeout, "a topic is created", || match operator.topic(topic, partitions, &[]) {
                    Ok(_) => Some(()),
                    Err(error) if exists(&error) => Some(()),
                    Err(error) => {
                        last = Some(error);
                        None
                    }
                });
            made.with_context(|| format!("{topic}: {last:?}"))?;
        }
        let load = Load::start(&self.cluster, folder, plan.recovery_timeout)?;
        load.wait_until_running()?;
        if !plan.newcomer.is_empty() {
            self.add_newcomer(plan)?;
        }
        thread::sleep(FAULT_FREE_TIME);
        let began = Instant::now();
        let mut under_way = vec![false; plan.steps.len()];
        let end = plan.steps.iter().map(|step| step.ends).max().unwrap_or_default();
        while began.elapsed() <= end || under_way.contains(&true) {
            let (now, before) = (began.elapsed(), under_way.clone());
            for (step, was) in plan.steps.iter().zip(&mut under_way) {
                let is = (step.begins..step.ends).contains(&now);
                if is != *was {
                    *was = is;
                    self.process(step, is)?;
                }
            }
            if before != under_way {
                self.apply_faults(plan.steps.iter().zip(&under_way).filter(|(_, is)| **is).map(|(step, _)| step))?;
            }
            self.restart_exited()?;
            thread::sleep(Duration::from_millis(50));
        }
        if plan.blackout {
            self.cluster
                .brokers
                .iter_mut()
                .try_for_each(|broker| if broker.is_running() { broker.kill() } else { Ok(()) })?;
            self.restarts = [Some(Instant::now()); BROKERS];
        }
        let calm = Instant::now();
        while calm.elapsed() < FAULT_FREE_TIME || self.restarts.iter().any(Option::is_some) {
            self.restart_exited()?;
            thread::sleep(Duration::from_millis(50));
        }
        load.finish()
    }

    /// Starts a broker that is cut off, and waits until it knows that.
    fn add_newcomer(&mut self, plan: &FaultPlan) -> Result<()> {
        self.apply_faults([].into_iter())?;
        self.cluster.launch_another(&options(plan))?;
        let newcomer = &self.cluster.brokers[BROKERS];
        until(plan.recovery_timeout, "the newcomer reports that it is cut off", || {
            newcomer.health("/readyz").ok().filter(|(status, text)| *status == 503 && text.contains("cannot reach"))
        })
        .map(drop)
    }

    /// Applies a process fault at its beginning or end.
    fn process(&mut self, step: &FaultStep, begins: bool) -> Result<()> {
        let broker = match step.fault {
            Fault::Killed { broker } | Fault::Paused { broker } => broker,
            _ => return Ok(()),
        };
        let process = &mut self.cluster.brokers[broker];
        match (&step.fault, begins) {
            _ if process.ended()?.is_some() => self.restarts[broker] = Some(Instant::now()),
            (Fault::Killed { .. }, true) if process.is_running() => process.kill()?,
            (Fault::Killed { .. }, false) if !process.is_running() => process.launch()?,
            (Fault::Paused { .. }, true) if process.is_running() => process.pause()?,
            (Fault::Paused { .. }, false) if process.is_running() => process.resume()?,
            _ => {}
        }
        Ok(())
    }

    /// Applies the current faults to store, network and clocks.
    fn apply_faults<'a>(&self, steps: impl Iterator<Item = &'a FaultStep>) -> Result<()> {
        let mut stores = vec![Faults::default(); BROKERS];
        let (mut cut, mut clocks) = (HashSet::<PeerLink>::from_iter(self.newcomer.clone()), self.base);
        for step in steps {
            match &step.fault {
                Fault::Store { broker, faults } => stores[*broker] = faults.clone(),
                Fault::Cut { ways } => cut.extend(ways),
                Fault::Clock { broker, ahead } => clocks[*broker] = *ahead,
                Fault::Killed { .. } | Fault::Paused { .. } => {}
            }
        }
        for (proxy, faults) in self.cluster.proxies.iter().zip(stores) {
            proxy.set(faults);
        }
        for (clock, ahead) in self.clocks.iter().zip(clocks) {
            clock.set(ahead)?;
        }
        if let Some(network) = &self.cluster.network {
            network.cut(cut);
        }
        Ok(())
    }

    fn restart_exited(&mut self) -> Result<()> {
        for (broker, restart) in self.cluster.brokers.iter_mut().zip(&mut self.restarts) {
            if broker.ended()?.is_some() {
                *restart = Some(Instant::now() + RESTART);
            }
            if restart.is_some_and(|at| at <= Instant::now()) {
                *restart = None;
                if !broker.is_running() {
                    broker.launch()?;
                }
            }
        }
        Ok(())
    }

    /// Copies the brokers' logs, which are checked as well.
    pub(super) fn keep_logs(&self, folder: &Path) -> Result<Vec<Violation>> {
        let mut found = Vec::new();
        for (number, broker) in self.cluster.brokers.iter().enumerate() {
            let log = broker.log_text();
            std::fs::write(folder.join(format!("broker-{number}.log")), &log)?;
            let panics = log.lines().filter(|line| line.contains("panicked at"));
            found.extend(
                panics.map(|line| Violation { kind: Kind::Panicked, what: format!("broker {number}: {line}") }),
            );
        }
        Ok(found)
    }
}
