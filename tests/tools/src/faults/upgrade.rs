//! A rolling upgrade from the release before, with the load and the checker of the fault tests.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::checker::{check, check_moves};
use super::fixture::{Played, STORE_DELAYS, keep_logs};
use super::history::{self, Event};
use super::load::{Load, LoadSettings, MOVED_TOPICS, create_topics, finish_mover, start_mover};
use super::plan::BROKERS;
use super::{count, empty_folder, finished_moves};
use crate::bench::store::{DataObjects, MeteredStore, ObjectKind, Traffic};
use lockgate_common::format::Format;
use lockgate_extensions::{BackupRequest, Namespace, NamespaceRequest};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::batch::now_ms;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::moves::MoveEvent;
use lockgate_harness::operator::Operator;
use lockgate_harness::previous_release::PreviousRelease;
use lockgate_harness::until;

const NEW: &str = "lockgate";
const SHARDS: u32 = 4;
const TIMEOUT: Duration = Duration::from_secs(120);
/// The format of a new cluster of the release before.
const FIRST_FORMAT: &str = "format=6";

struct Upgrade {
    cluster: Cluster,
    store: MeteredStore,
    old: String,
    began: Instant,
}

/// `baseline`: the program of the release before. `journal`: the brokers have `cluster.acknowledge = "journal"`.
pub fn run(baseline: &Path, journal: bool) -> Result<()> {
    let previous = PreviousRelease::install(baseline)?;
    let folder = empty_folder(if journal { "upgrade-journal" } else { "upgrade" })?;
    let mut upgrade = Upgrade::start(&previous, journal)?;
    let played = upgrade.play(&folder, journal);
    let mut violations = keep_logs(&upgrade.cluster, &folder)?;
    let played = played.with_context(|| format!("logs: {}", folder.display()))?;

    let history = history::read(&played.history)?;
    violations.extend(check(&history));
    violations.extend(check_moves(&played.moves));
    ensure!(violations.is_empty(), "{violations:#?}\nlogs: {}", folder.display());

    let records = count(&history, |event| matches!(event, Event::Acknowledged { .. }));
    let transactions = count(&history, |event| matches!(event, Event::Committed { .. }));
    let objects = upgrade.data_objects().puts;
    let moves = finished_moves(&played.moves);
    upgrade.report(&format!(
        "clean: {records} records, {transactions} transactions, {objects} data objects, {moves} moves"
    ));
    Ok(std::fs::remove_dir_all(folder)?)
}

impl Upgrade {
    fn start(previous: &PreviousRelease, journal: bool) -> Result<Self> {
        let old = previous.program().display().to_string();
        // Small memtables, so that each release reads the other's data files, and not only its write-ahead log.
        let mut cluster =
            vec![format!("shards = {SHARDS}"), "replay_bytes = 1048576".into(), "flush_interval_ms = 300".into()];
        cluster.extend(journal.then(|| "acknowledge = \"journal\"".to_owned()));
        // A scheduled restore point raises the format of the old release, so only one of the two runs has them.
        if journal {
            cluster.extend(["backup_interval_ms = 30000", "backup_retention_ms = 120000"].map(str::to_owned));
        }
        let mut environment = MeteredStore::environment();
        environment.push(("LOCKGATE_HOLD_FEATURES", "true".to_owned()));
        // A release build ignores the time scale, and all brokers need the same timing.
        let options =
            Options { program: Some(old.clone()), cluster, environment, real_timing: true, ..Options::default() };
        let mut machines = vec![options; BROKERS];
        for (number, machine) in machines.iter_mut().enumerate() {
            machine.environment.push(previous.runtime_directory(number)?);
        }

        let store = MeteredStore::start(STORE_DELAYS, DataObjects::Keep)?;
        let cluster = Cluster::of_store_at(store.address(), BROKERS, |number| machines[number].clone())?;
        Ok(Self { cluster, store, old, began: Instant::now() })
    }

    fn play(&mut self, folder: &Path, journal: bool) -> Result<Played> {
        create_topics(&self.cluster, TIMEOUT)?;
        let settings = LoadSettings {
            journal_is_default: journal,
            has_auto: false,
            later_ports: &[],
            burst_interval: Duration::from_secs(6),
            max_bursts: 1_000,
            timeout: TIMEOUT,
        };
        let mut load = Load::start(&self.cluster, folder, &settings)?;
        load.configure_topics()?;
        load.wait_until_running()?;
        wait_for_bursts(&load)?;
        let mut moves = self.move_partitions(folder)?;
        self.report("the old release has written large records, and has moved partitions");

        let controller = self.cluster.controller()?;
        let [second, last] = [1, 2].map(|distance| (controller + distance) % BROKERS);
        if !journal {
            self.check_first_format()?;
        }
        self.stop(second)?;
        self.start_with(second, NEW)?;
        self.cluster.settled()?;
        ensure!(self.cluster.controller()? == controller, "not exercised: the controller has changed");
        self.use_base_format("old-controller")?;
        self.report("a new broker has raised the format under an old controller");

        self.cluster.brokers[controller].kill()?;
        self.start_with(controller, NEW)?;
        self.cluster.settled()?;
        self.report("two brokers are upgraded, the controller after SIGKILL");

        self.make_controller_new(last)?;
        self.use_base_format("new-controller")?;
        moves.extend(self.move_partitions(folder)?);
        self.report("partitions of all topics have moved in a cluster of both releases");
        self.roll_back(&load, [controller, second], last)?;

        self.stop(last)?;
        self.start_with(last, NEW)?;
        self.cluster.settled()?;
        moves.extend(self.move_partitions(folder)?);
        self.report("all brokers are upgraded, and partitions have moved again");

        if journal {
            self.wait_for_scheduled_restore_point()?;
        }
        ensure!(self.format(last)? == Some(Format::BASE.number()), "the format was not held");
        self.replace_all(&self.old.clone())?;
        wait_for_bursts(&load)?;
        self.read_everything_with_old_release()?;
        self.use_base_format("rolled-back")?;
        self.report("all brokers were rolled back");

        self.replace_all(NEW)?;
        let operator = Operator::of(&self.cluster.brokers[0])?;
        until(TIMEOUT, "the upgrade is finalized", || operator.wait(operator.admin().finalize_upgrade()).ok())?;
        ensure!(self.format(last)? == Some(Format::NEWEST.number()), "the format has not risen");
        self.check_old_broker_is_refused()?;

        self.cluster.brokers.iter_mut().try_for_each(Broker::kill)?;
        self.cluster.start_together()?;
        wait_for_bursts(&load)?;
        self.report("all processes were killed, and have continued from their journal folders");
        // The brokers have restarted, so the last reads are from the bucket.
        let read_before = self.data_objects().read_bytes;
        let history = load.finish()?;
        ensure!(self.data_objects().read_bytes > read_before, "not exercised: no data object was read");
        Ok(Played { history, moves })
    }

    /// The format that the status shows. An old controller shows none.
    fn format(&self, broker: usize) -> Result<Option<u8>> {
        let operator = Operator::of(&self.cluster.brokers[broker])?;
        Ok(operator.wait(operator.admin().cluster_status())?.format)
    }

    fn check_first_format(&self) -> Result<()> {
        let logs: String = self.cluster.brokers.iter().map(Broker::log_text).collect();
        let switches: Vec<_> = logs.lines().filter(|line| line.contains("cluster switched format")).collect();
        let has_first_format = matches!(switches[..], [switch] if switch.contains(FIRST_FORMAT));
        ensure!(has_first_format, "not exercised: the cluster lacks {FIRST_FORMAT}: {switches:?}");
        Ok(())
    }

    /// Each broker stores what an old one stores only with an active feature.
    fn use_base_format(&self, name: &str) -> Result<()> {
        for (number, broker) in self.cluster.brokers.iter().enumerate() {
            let operator = Operator::of(broker)?;
            let namespace = Namespace {
                prefix: format!("{name}-{number}."),
                owners: ["Group:team:ops".to_owned()].into(),
                ..Namespace::default()
            };
            let request = NamespaceRequest::Create { namespace, dry_run: false };
            operator.wait(operator.admin().namespaces(&request)).with_context(|| format!("{name}: broker {number}"))?;
        }

        let operator = Operator::of(&self.cluster.brokers[0])?;
        operator.wait(operator.admin().restore_points(&BackupRequest::Create { retention_ms: None }))?;
        Ok(())
    }

    fn check_old_broker_is_refused(&mut self) -> Result<()> {
        let broker = (self.cluster.controller()? + 1) % BROKERS;
        self.stop(broker)?;
        ensure!(self.start_with(broker, &self.old.clone()).is_err(), "an old broker has joined after the finalization");
        let log = self.cluster.brokers[broker].log_text();
        ensure!(log.contains("the cluster has format"), "{}", self.cluster.brokers[broker].log_tail());

        self.start_with(broker, NEW)?;
        self.cluster.settled()?;
        self.report("after the finalization, an old broker was refused");
        Ok(())
    }

    fn wait_for_scheduled_restore_point(&self) -> Result<()> {
        let after_ms = now_ms();
        let operator = Operator::of(&self.cluster.brokers[0])?;
        until(TIMEOUT, "a restore point is scheduled", || {
            let points = operator.wait(operator.admin().restore_points(&BackupRequest::List)).ok()?;
            points.iter().any(|point| point.reason == "schedule" && point.created_ms > after_ms).then_some(())
        })
    }

    fn replace_all(&mut self, program: &str) -> Result<()> {
        for broker in 0..BROKERS {
            self.stop(broker)?;
            self.start_with(broker, program)?;
            self.cluster.settled()?;
        }
        Ok(())
    }

    /// The old brokers serve each topic to its end. What the records are is checked at the end of the run.
    fn read_everything_with_old_release(&self) -> Result<()> {
        let operator = Operator::of(&self.cluster.brokers[0])?;
        let kcat = self.cluster.kcat(&self.cluster.bootstrap())?.with("isolation.level=read_uncommitted");
        // kcat ends at an empty response. Under load, a fetch that waits would always get records.
        let kcat = kcat.with("fetch.wait.max.ms=1");
        for topic in operator.wait(operator.admin().list_topics())? {
            if !topic.name.starts_with('_') {
                let mut read = kcat.command(&["-C", "-t", &topic.name, "-o", "beginning", "-e", "-q", "-f", "."]);
                let records = stdout_of(&mut read)?.len();
                self.report(&format!("the old release has served {records} records of {}", topic.name));
            }
        }
        Ok(())
    }

    fn make_controller_new(&mut self, old: usize) -> Result<()> {
        if self.cluster.controller()? == old {
            self.stop(old)?;
            self.start_with(old, &self.old.clone())?;
            self.cluster.settled()?;
        }
        ensure!(self.cluster.controller()? != old, "the old broker is the controller again");
        Ok(())
    }

    /// Moves partitions of every topic, with what the old release wrote into them.
    fn move_partitions(&self, folder: &Path) -> Result<Vec<(Duration, MoveEvent)>> {
        let mover = start_mover(&self.cluster)?;
        until(TIMEOUT, "partitions of all topics have moved", || {
            (mover.finished().len() == MOVED_TOPICS).then_some(())
        })?;
        finish_mover(mover, folder, TIMEOUT)
    }

    /// The old broker takes over the catalog and all shards. One of the new ones is killed, and then runs the old release
    /// beside its journal files.
    fn roll_back(&mut self, load: &Load, new: [usize; 2], old: usize) -> Result<()> {
        self.cluster.brokers[new[0]].kill()?;
        self.start_with(new[0], &self.old.clone())?;
        self.cluster.settled()?;
        new.iter().try_for_each(|broker| self.stop(*broker))?;
        self.cluster.settled_with(old, Brokers(1))?;
        wait_for_bursts(load)?;
        new.iter().try_for_each(|broker| self.start_with(*broker, NEW))?;
        self.report("a broker was downgraded, and an old one has served all shards alone");
        Ok(())
    }

    fn stop(&mut self, broker: usize) -> Result<()> {
        let status = self.cluster.brokers[broker].stop()?;
        ensure!(status.success(), "broker {broker} stopped with {status}");
        Ok(())
    }

    fn start_with(&mut self, broker: usize, program: &str) -> Result<()> {
        self.cluster.brokers[broker].use_program(program);
        self.cluster.brokers[broker].start_again().map(drop)
    }

    fn data_objects(&self) -> Traffic {
        self.store.counts()[ObjectKind::Records]
    }

    fn report(&self, step: &str) {
        println!("{:>4} s {step}", self.began.elapsed().as_secs());
    }
}

/// Waits for two more bursts. One of them is a single batch of more than 1 MiB, which format 5 always puts into a data object.
fn wait_for_bursts(load: &Load) -> Result<()> {
    let wanted = load.bursts()? + 2;
    until(TIMEOUT, "large records are acknowledged", || load.bursts().ok().filter(|bursts| *bursts >= wanted)).map(drop)
}
