//! The cluster of one run, and how it applies a plan.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::checker::{Kind, Violation};
use super::clocks::WallClock;
use super::load::{Load, LoadSettings, create_topics, finish_mover, start_mover};
use super::plan::{BROKERS, Blackout, Fault, FaultPlan, FaultStep, Resize};
use crate::bench::store::{DataObjects, Delays, MeteredStore, ObjectKind, Traffic};
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::moves::{MoveEvent, Mover};
use lockgate_harness::operator::Operator;
use lockgate_harness::peer_network::PeerLink;
use lockgate_harness::store_proxy::Faults;
use lockgate_harness::until;

/// Time with load before and after the faults (s).
const FAULT_FREE_TIME: Duration = Duration::from_secs(2);
/// Delay before a broker that ended by itself is started again, like a service manager does.
const RESTART: Duration = Duration::from_secs(1);
/// Files are written and deleted often, so that a paused broker finds its files deleted. The buffer cannot keep all large
/// records of a partition, so some are read from the bucket.
const CLUSTER: [&str; 4] =
    ["garbage_age_ms = 4000", "replay_bytes = 16384", "flush_interval_ms = 300", "buffer_bytes = 16777216"];
/// `auto` follows the waves of its load.
const AUTO_AVERAGE: &str = "auto_average_ms = 1000";
/// Compaction and retention run several times during the faults.
const MAINTENANCE: &str = "maintenance_interval_ms = 1000";
/// Long enough that faults happen between the upload of a data object and the write of its rows.
pub(super) const STORE_DELAYS: Delays = Delays { write: Duration::from_millis(20), read: Duration::from_millis(5) };
/// Large records of each of the two idempotent producers. They last until the end of the faults.
const BURST_INTERVAL: Duration = Duration::from_millis(2_500);
const MAX_BURSTS: usize = 8;

pub(super) struct FaultFixture {
    pub(super) cluster: Cluster,
    store: MeteredStore,
    clocks: Vec<WallClock>,
    base: [i64; BROKERS],
    /// Links that stay cut.
    newcomer: Vec<PeerLink>,
    /// The ports for clients after a blackout, if they differ.
    later_ports: Vec<u16>,
    /// The brokers that are kept running, and when to start one again that ended by itself.
    restarts: BTreeMap<usize, Option<Instant>>,
    /// The brokers that were told to stop.
    leavers: Vec<usize>,
}

/// What the clients of a run have recorded.
pub(super) struct Played {
    /// The path of the load's history.
    pub(super) history: PathBuf,
    pub(super) moves: Vec<(Duration, MoveEvent)>,
}

fn options(plan: &FaultPlan, clock: Option<&WallClock>) -> Result<Options> {
    let mut cluster: Vec<_> = CLUSTER.map(str::to_owned).into();
    cluster.extend(plan.journal.then(|| "acknowledge = \"journal\"".to_owned()));
    cluster.push(AUTO_AVERAGE.to_owned());
    let mut environment = MeteredStore::environment();
    environment.extend(clock.map(WallClock::environment).transpose()?.unwrap_or_default());
    // The durations of the faults are chosen around the real failover time.
    Ok(Options { top: vec![MAINTENANCE.to_owned()], cluster, environment, real_timing: true, ..Options::default() })
}

impl FaultFixture {
    pub(super) fn start(plan: &FaultPlan, folder: &Path) -> Result<Self> {
        let clock = |(broker, ahead): (usize, &i64)| WallClock::new(folder.join(format!("clock-{broker}")), *ahead);
        let clocks = plan.clocks.iter().enumerate().map(clock).collect::<Result<Vec<_>>>()?;
        let options = clocks.iter().map(|clock| options(plan, Some(clock))).collect::<Result<Vec<_>>>()?;
        let store = MeteredStore::start(STORE_DELAYS, DataObjects::Keep)?;
        let cluster = Cluster::of_store_at(store.address(), BROKERS, |broker| options[broker].clone())?;
        let later_ports = (plan.blackout == Some(Blackout::OtherPorts)).then(free_ports::<BROKERS>);
        Ok(Self {
            cluster,
            store,
            clocks,
            base: plan.clocks,
            newcomer: plan.newcomer.clone(),
            later_ports: later_ports.map(Vec::from).unwrap_or_default(),
            restarts: (0..BROKERS).map(|broker| (broker, None)).collect(),
            leavers: Vec::new(),
        })
    }

    pub(super) fn play(&mut self, plan: &FaultPlan, folder: &Path) -> Result<Played> {
        let settings = LoadSettings {
            journal_is_default: plan.journal,
            has_auto: true,
            later_ports: &self.later_ports,
            burst_interval: BURST_INTERVAL,
            max_bursts: MAX_BURSTS,
            timeout: plan.recovery_timeout,
        };
        create_topics(&self.cluster, plan.recovery_timeout)?;
        let mut load = Load::start(&self.cluster, folder, &settings)?;
        load.configure_topics()?;
        load.wait_until_running()?;
        let mover = start_mover(&self.cluster)?;
        if !plan.newcomer.is_empty() {
            self.add_newcomer(plan)?;
        }
        thread::sleep(FAULT_FREE_TIME);

        let began = Instant::now();
        let mut is_active = vec![false; plan.steps.len()];
        let end = plan.steps.iter().map(|step| step.ends).max().unwrap_or_default();
        let mut resizes = plan.resizes.iter().peekable();
        while began.elapsed() <= end || is_active.contains(&true) || resizes.peek().is_some() {
            let now = began.elapsed();
            let before = is_active.clone();
            let count = self.cluster.brokers.len();
            // Resizes that are planned for after the faults happen at their end instead, which keeps the run short.
            while let Some((_, resize)) = resizes.next_if(|(at, _)| *at.min(&end) <= now) {
                self.resize(plan, *resize, &mover)?;
            }
            for (step, was) in plan.steps.iter().zip(&mut is_active) {
                let is = (step.begins..step.ends).contains(&now);
                if is != *was {
                    *was = is;
                    self.process(step, is)?;
                }
            }
            if before != is_active || count != self.cluster.brokers.len() {
                self.apply_faults(plan.steps.iter().zip(&is_active).filter(|(_, is)| **is).map(|(step, _)| step))?;
            }
            self.restart_exited()?;
            thread::sleep(Duration::from_millis(50));
        }

        if let Some(blackout) = plan.blackout {
            for broker in &mut self.cluster.brokers {
                if broker.ended()?.is_none() && broker.is_running() {
                    broker.kill()?;
                }
                if blackout == Blackout::EmptyDisks {
                    std::fs::remove_dir_all(broker.journal_folder())?;
                }
            }
            if blackout != Blackout::SamePorts {
                load.note_disks_lost()?;
            }
            // A broker that was leaving may still be a journal member, so it starts again with the others.
            self.restarts.extend(self.leavers.drain(..).map(|broker| (broker, None)));
            match blackout {
                Blackout::SamePorts | Blackout::EmptyDisks => {
                    for restart in self.restarts.values_mut() {
                        *restart = Some(Instant::now());
                    }
                }
                Blackout::OtherPorts => self.replace_brokers(plan)?,
            }
            mover.use_brokers_of(&self.cluster);
            if blackout != Blackout::SamePorts {
                self.accept_loss(plan.recovery_timeout)?;
            }
            self.wait_for_return(&load, plan.recovery_timeout)?;
        }

        let calm = Instant::now();
        // A deletion that takes too much has to precede the last reads.
        let is_early = |fixture: &Self| {
            let has_recovered = fixture.data_objects().deleted_objects > 0 && !mover.finished().is_empty();
            let wait = match (has_recovered, fixture.switches().contains(&0)) {
                (false, _) => plan.recovery_timeout,
                // `auto` needs a whole wave after the recovery, and starts again after each move.
                (true, true) => 2 * plan.recovery_timeout,
                (true, false) => FAULT_FREE_TIME,
            };
            calm.elapsed() < wait
        };
        while is_early(self) || self.restarts.values().any(Option::is_some) {
            self.restart_exited()?;
            thread::sleep(Duration::from_millis(50));
        }

        // The last moves finish while the clients end, and the topics are read after both.
        load.stop()?;
        let moves = finish_mover(mover, folder, plan.recovery_timeout)?;
        Ok(Played { history: load.finish()?, moves })
    }

    fn resize(&mut self, plan: &FaultPlan, resize: Resize, mover: &Mover) -> Result<()> {
        match resize {
            Resize::Join => {
                self.restarts.insert(self.cluster.brokers.len(), None);
                self.cluster.launch_another(&options(plan, None)?)?;
                mover.use_brokers_of(&self.cluster);
            }
            Resize::Leave { broker } => {
                self.restarts.remove(&broker);
                self.leavers.push(broker);
                if self.cluster.brokers[broker].is_running() {
                    self.cluster.brokers[broker].terminate()?;
                }
            }
        }
        Ok(())
    }

    /// Waits for the brokers that were told to stop, and reports those that do not.
    pub(super) fn wait_for_leavers(&mut self, timeout: Duration) -> Vec<Violation> {
        let stuck = self.leavers.iter().filter_map(|number| {
            let broker = &mut self.cluster.brokers[*number];
            until(timeout, &format!("broker {number} stops"), || (!broker.is_running()).then_some(())).err()
        });
        stuck.map(|error| Violation { kind: Kind::Stuck, what: error.to_string() }).collect()
    }

    /// Forgets the members that shards wait for, until all shards are served. If they are not in time, the load's end reports
    /// what is stuck.
    fn accept_loss(&mut self, timeout: Duration) -> Result<()> {
        let through = *self.restarts.keys().next().context("no broker runs")?;
        let began = Instant::now();
        while began.elapsed() < timeout {
            self.restart_exited()?;
            // The broker may still be starting.
            if forget_awaited_members(&self.cluster.brokers[through]).is_ok_and(|is_served| is_served) {
                break;
            }
            thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    /// Keeps the load running until a transaction is committed, so that the clients meet what the blackout has left. If none is
    /// in time, the load's end reports what is stuck.
    fn wait_for_return(&mut self, load: &Load, timeout: Duration) -> Result<()> {
        let began = Instant::now();
        let before = load.commits()?;
        while load.commits()? == before && began.elapsed() < timeout {
            self.restart_exited()?;
            thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    /// Starts new brokers on other ports, with the clocks of the old ones.
    fn replace_brokers(&mut self, plan: &FaultPlan) -> Result<()> {
        self.restarts.clear();
        for (clock, port) in self.clocks.iter().zip(&self.later_ports) {
            self.restarts.insert(self.cluster.brokers.len(), None);
            let options = options(plan, Some(clock))?;
            self.cluster.launch_another(&Options { port: Some(*port), ..options })?;
        }
        Ok(())
    }

    /// Starts a broker that is cut off, and waits until it knows that.
    fn add_newcomer(&mut self, plan: &FaultPlan) -> Result<()> {
        self.apply_faults([].into_iter())?;
        self.cluster.launch_another(&options(plan, None)?)?;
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
            _ if process.ended()?.is_some() => _ = self.restarts.insert(broker, Some(Instant::now())),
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
        let mut stores = vec![Faults::default(); self.cluster.proxies.len()];
        let mut latency = Duration::ZERO;
        let mut cut = HashSet::<PeerLink>::from_iter(self.newcomer.clone());
        let mut clocks = self.base;
        for step in steps {
            match &step.fault {
                Fault::Store { broker, faults } => stores[*broker] = faults.clone(),
                Fault::SlowStore { latency: added } => latency = *added,
                Fault::Cut { ways } => cut.extend(ways),
                Fault::Clock { broker, ahead } => clocks[*broker] = *ahead,
                Fault::Killed { .. } | Fault::Paused { .. } => {}
            }
        }
        for (proxy, faults) in self.cluster.proxies.iter().zip(stores) {
            proxy.set(Faults { latency, ..faults });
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
        for (number, restart) in &mut self.restarts {
            let broker = &mut self.cluster.brokers[*number];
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

    /// How often `auto` has switched to the bucket, and back.
    pub(super) fn switches(&self) -> [usize; 2] {
        let logs: String = self.cluster.brokers.iter().map(Broker::log_text).collect();
        let lines = || logs.lines().filter(|line| line.contains("acknowledgement switched"));
        ["true", "false"].map(|uses_bucket| lines().filter(|line| line.contains(uses_bucket)).count())
    }

    /// The requests for data objects so far.
    pub(super) fn data_objects(&self) -> Traffic {
        self.store.counts()[ObjectKind::Records]
    }
}

/// Returns whether all shards are served.
fn forget_awaited_members(through: &Broker) -> Result<bool> {
    let operator = Operator::of(through)?;
    let shards = operator.wait(operator.admin().cluster_status())?.shards;

    let addresses: BTreeSet<_> =
        shards.iter().flat_map(|shard| &shard.waits_for).map(|member| &member.address).collect();
    if addresses.is_empty() {
        return Ok(shards.iter().all(|shard| shard.owner.is_some()));
    }

    let mut forget = Command::new(binary("lockgate")?);
    forget.arg(format!("--cluster=file://{}", through.data().display()));
    // The command is refused if a shard has opened since the status. The caller then repeats this.
    forget.args(["--bootstrap-servers", &through.bootstrap(), "broker", "forget"]).args(addresses).output()?;
    Ok(false)
}

/// Copies the brokers' logs, which are checked as well.
pub(super) fn keep_logs(cluster: &Cluster, folder: &Path) -> Result<Vec<Violation>> {
    let mut found = Vec::new();
    for (number, broker) in cluster.brokers.iter().enumerate() {
        let log = broker.log_text();
        std::fs::write(folder.join(format!("broker-{number}.log")), &log)?;
        let panics = log.lines().filter(|line| line.contains("panicked at"));
        found.extend(panics.map(|line| Violation { kind: Kind::Panicked, what: format!("broker {number}: {line}") }));
    }
    Ok(found)
}
