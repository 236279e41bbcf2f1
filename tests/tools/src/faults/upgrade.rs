//! A rolling upgrade from the release before, with the load and the checker of the fault tests.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::checker::{check, check_moves};
use super::fixture::{Played, STORE_DELAYS, keep_logs};
use super::history::{self, Event};
use super::load::{Load, LoadSettings, MOVED_TOPICS, create_topics, finish_mover, start_mover};
use super::plan::BROKERS;
use super::{count, empty_folder, finished_moves};
use crate::bench::store::{DataObjects, MeteredStore, ObjectKind, Traffic};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::moves::{ClusterMetadata, MoveEvent, Partition, in_progress, move_and_wait, reassign};
use lockgate_harness::operator::Operator;
use lockgate_harness::until;

const NEW: &str = "lockgate";
const SHARDS: u32 = 4;
/// Replaces the 15 minutes that a development build waits after the last older broker.
const ROLLBACK: Duration = Duration::from_secs(10);
/// Longer than a controller needs to switch when it believes that all brokers are new.
const MIXED_TIME: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(120);
/// What the older release logs when the controller refuses it, and when it finds format 5 in a shard.
const REFUSED_BY_CLUSTER: &str = "install a newer release";
const REFUSED_BY_BUCKET: &str = "use the version that wrote it";
/// A part of the reason for which a new broker refuses a move.
const REFUSED_MOVE: &str = "all brokers";

struct Upgrade {
    cluster: Cluster,
    store: MeteredStore,
    old: String,
    began: Instant,
}

/// `baseline`: the program of the release before. `journal`: the brokers have `cluster.acknowledge = "journal"`.
pub fn run(baseline: &Path, journal: bool) -> Result<()> {
    let old = baseline.canonicalize().with_context(|| format!("cannot find the baseline {}", baseline.display()))?;
    let folder = empty_folder(if journal { "upgrade-journal" } else { "upgrade" })?;
    let mut upgrade = Upgrade::start(old.display().to_string(), journal)?;
    let played = upgrade.play(&folder, journal);
    let mut violations = keep_logs(&upgrade.cluster, &folder)?;
    let played = played.with_context(|| format!("logs: {}", folder.display()))?;
    let history = history::read(&played.history)?;
    violations.extend(check(&history));
    violations.extend(check_moves(&played.moves));
    ensure!(violations.is_empty(), "{violations:#?}\nlogs: {}", folder.display());
    let records = count(&history, |event| matches!(event, Event::Acknowledged { .. }));
    let transactions = count(&history, |event| matches!(event, Event::Committed { .. }));
    let (objects, moves) = (upgrade.data_objects().puts, finished_moves(&played.moves));
    upgrade.report(&format!(
        "clean: {records} records, {transactions} transactions, {objects} data objects, {moves} moves"
    ));
    Ok(std::fs::remove_dir_all(folder)?)
}

impl Upgrade {
    fn start(old: String, journal: bool) -> Result<Self> {
        // Small memtables, so that each release reads the other's data files, and not only its write-ahead log.
        let mut cluster =
            vec![format!("shards = {SHARDS}"), "replay_bytes = 1048576".into(), "flush_interval_ms = 300".into()];
        cluster.extend(journal.then(|| "acknowledge = \"journal\"".to_owned()));
        let mut environment = MeteredStore::environment();
        environment.push(("LOCKGATE_TEST_ROLLBACK_MS", ROLLBACK.as_millis().to_string()));
        // A release build ignores the time scale, and all brokers need the same timing.
        let options =
            Options { program: Some(old.clone()), cluster, environment, real_timing: true, ..Options::default() };
        let store = MeteredStore::start(STORE_DELAYS, DataObjects::Keep)?;
        let cluster = Cluster::of_store_at(store.address(), BROKERS, |_| options.clone())?;
        Ok(Self { cluster, store, old, began: Instant::now() })
    }

    fn play(&mut self, folder: &Path, journal: bool) -> Result<Played> {
        create_topics(&self.cluster, TIMEOUT)?;
        let settings = LoadSettings {
            journal_is_default: journal,
            later_ports: &[],
            burst_interval: Duration::from_secs(6),
            max_bursts: 1_000,
            timeout: TIMEOUT,
        };
        let mut load = Load::start(&self.cluster, folder, &settings)?;
        load.wait_until_running()?;
        wait_for_bursts(&load)?;
        self.report("the old release has written large records");

        let controller = self.cluster.controller()?;
        let [second, last] = [1, 2].map(|distance| (controller + distance) % BROKERS);
        self.stop(second)?;
        self.start_with(second, NEW)?;
        self.cluster.settled()?;
        self.cluster.brokers[controller].kill()?;
        self.start_with(controller, NEW)?;
        self.cluster.settled()?;
        self.report("two brokers are upgraded, the controller after SIGKILL");
        self.stay_mixed(&load, last)?;
        self.roll_back(&load, [controller, second], last)?;

        self.stop(last)?;
        self.start_with(last, NEW)?;
        let appear = "data objects appear; only a development build shortens the 15 minutes before the switch";
        until(TIMEOUT, appear, || (self.data_objects().puts > 0).then_some(()))?;
        if journal {
            load.configure_topics()?;
        }
        wait_for_bursts(&load)?;
        self.find_new_rows()?;
        self.report("the cluster has switched, and a partition has old and new rows");
        let moves = self.move_partitions(folder)?;

        self.refuse_old_program(last)?;
        // The brokers have restarted, so the last reads are from the bucket.
        let read_before = self.data_objects().read_bytes;
        let history = load.finish()?;
        ensure!(self.data_objects().read_bytes > read_before, "not exercised: no data object was read");
        Ok(Played { history, moves })
    }

    /// A new controller waits for as long as an old broker is in the cluster.
    fn stay_mixed(&mut self, load: &Load, old: usize) -> Result<()> {
        if self.cluster.controller()? == old {
            self.stop(old)?;
            self.start_with(old, &self.old.clone())?;
            self.cluster.settled()?;
        }
        ensure!(self.cluster.controller()? != old, "the old broker is the controller again");
        thread::sleep(MIXED_TIME);
        wait_for_bursts(load)?;
        let created = Operator::of(&self.cluster.brokers[old])?.topic("early", 1, &[("acknowledge", "bucket")]);
        ensure!(created.is_err(), "the config `acknowledge` was accepted beside an old broker");
        ensure!(self.data_objects().puts == 0, "a data object was written beside an old broker");
        self.report("a new controller has not switched beside an old broker");
        (0..BROKERS).filter(|broker| *broker != old).try_for_each(|broker| self.expect_refused_move(broker))
    }

    fn expect_refused_move(&self, broker: usize) -> Result<()> {
        let (mut connection, partition) = (self.cluster.connect(broker)?, partition_with_old_rows());
        let target = until(TIMEOUT, "the partition has a leader", || {
            ClusterMetadata::of(&mut connection).ok()?.next_broker(&partition)
        })?;
        let refusal = reassign(&mut connection, &[(partition.clone(), vec![target])])?.remove(&partition);
        let refusal = refusal.context("a move was accepted beside an old broker")?;
        ensure!(refusal.contains(REFUSED_MOVE), "a move was refused for another reason: {refusal}");
        ensure!(in_progress(&mut connection)?.is_empty(), "a move is in progress beside an old broker");
        self.report(&format!("a move is refused: {refusal}"));
        Ok(())
    }

    /// Moves partitions of every topic, with what the old release wrote into them.
    fn move_partitions(&self, folder: &Path) -> Result<Vec<(Duration, MoveEvent)>> {
        move_and_wait(&mut self.cluster.connect(0)?, &partition_with_old_rows())?;
        let mover = start_mover(&self.cluster)?;
        until(TIMEOUT, "partitions of all topics have moved", || {
            (mover.finished().len() == MOVED_TOPICS).then_some(())
        })?;
        self.report("partitions of all topics have moved");
        finish_mover(mover, folder, TIMEOUT)
    }

    /// The old broker takes over the catalog and all shards, which it would refuse if they had anything of format 5.
    fn roll_back(&mut self, load: &Load, new: [usize; 2], old: usize) -> Result<()> {
        new.iter().try_for_each(|broker| self.stop(*broker))?;
        self.cluster.settled_with(old, 1)?;
        wait_for_bursts(load)?;
        new.iter().try_for_each(|broker| self.start_with(*broker, NEW))?;
        ensure!(self.data_objects().puts == 0, "a data object was written beside an old broker");
        self.report("the old broker has served all shards alone");
        Ok(())
    }

    /// The producer `w1` writes large records to one partition only, as it did before the upgrade.
    fn find_new_rows(&self) -> Result<()> {
        for shard in 1..=SHARDS {
            let objects = self.cluster.objects_in(&format!("shards/{shard}/records"))?;
            if objects.iter().any(|object| object.windows(3).take(1_000).any(|bytes| bytes == b"w1-")) {
                return Ok(());
            }
        }
        anyhow::bail!("no data object has records of the partition with the old large records")
    }

    fn refuse_old_program(&mut self, broker: usize) -> Result<()> {
        self.stop(broker)?;
        self.expect_refusal(broker, REFUSED_BY_CLUSTER)?;
        (0..BROKERS).filter(|other| *other != broker).try_for_each(|other| self.stop(other))?;
        self.expect_refusal(broker, REFUSED_BY_BUCKET)?;
        for broker in &mut self.cluster.brokers {
            broker.use_program(NEW);
            broker.launch()?;
        }
        self.cluster.brokers.iter_mut().try_for_each(|broker| broker.wait_ready())
    }

    fn expect_refusal(&mut self, number: usize, message: &str) -> Result<()> {
        let broker = &mut self.cluster.brokers[number];
        let earlier_lines = broker.log_text().lines().count();
        broker.use_program(&self.old);
        broker.launch()?;
        let refusal = until(TIMEOUT, &format!("the old program logs {message:?}"), || {
            broker.log_text().lines().skip(earlier_lines).find(|line| line.contains(message)).map(str::to_owned)
        })?;
        ensure!(!broker.health("/readyz").is_ok_and(|(status, _)| status == 200), "the old program is ready");
        if broker.ended()?.is_none() {
            broker.kill()?;
        }
        self.report(&format!("the old program is refused: {refusal}"));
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

/// It gets the large records of the producer `w1`.
fn partition_with_old_rows() -> Partition {
    ("bucket".to_owned(), 0)
}

/// Waits for two more bursts. One of them is a single batch of more than 1 MiB, which format 5 always puts into a data object.
fn wait_for_bursts(load: &Load) -> Result<()> {
    let wanted = load.bursts()? + 2;
    until(TIMEOUT, "large records are acknowledged", || load.bursts().ok().filter(|bursts| *bursts >= wanted)).map(drop)
}
