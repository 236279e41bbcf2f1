//! Power cuts and long outages, on volumes that lose what was not flushed. Nobody helps the cluster, and it loses nothing.
//!
//! The long tests have the clients and the checker of the fault tests: idempotent producers, transactions and a group.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use lockgate_harness::arguments::ExitsWith;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::store_proxy::{Faults, StoreOutage};
use lockgate_harness::volume::{NestedVolumes, Snapshot, cut_power_of_all};
use lockgate_harness::{step, until};
use lockgate_tools::bench::store::{DataObjects, Delays, MeteredStore};
use lockgate_tools::faults::checker::check;
use lockgate_tools::faults::history;
use lockgate_tools::faults::load::{Load, LoadSettings, create_topics};
use tempfile::TempDir;

use super::fixture::{
    JOURNAL_TIMEOUT, Records, expire_keys, is_logged, mend_bucket, one_shard, options, stall_bucket, status, stop_all,
};

const BROKERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(120);
const STORE_DELAYS: Delays = Delays { write: Duration::from_millis(10), read: Duration::from_millis(2) };
/// For so long before a power cut, clients write and no flush completes.
const FLUSHES_HELD: Duration = Duration::from_millis(300);
/// For how long shards wait during a partition. The first is longer than any time limit of a broker.
const LONG_WAIT: Duration = Duration::from_secs(125);
const SHORT_WAIT: Duration = Duration::from_secs(5);

/// `None` if nothing can be mounted here.
fn build_disks() -> Result<Option<Vec<NestedVolumes>>> {
    (0..BROKERS).map(|_| NestedVolumes::build()).collect()
}

/// The folder is named, so that these tests can also judge a release that has no default for it.
fn on_disk(disk: &NestedVolumes, options: &Options) -> Options {
    Options { disk: Some(disk.data()), journal_folder: true, ..options.clone() }
}

#[test]
fn acknowledged_records_survive_a_power_cut_of_all_machines() -> Result<()> {
    let Some(mut disks) = build_disks()? else { return Ok(()) };
    let mut cluster = Cluster::of_store(BROKERS, |number| on_disk(&disks[number], &one_shard()))?;
    let mut records = Records::start(&cluster)?;
    let owner = records.write_past_bucket(&cluster)?;

    let leader = cluster.brokers[owner].plaintext_address();
    thread::scope(|scope| {
        scope.spawn(|| while records.send(leader, JOURNAL_TIMEOUT).is_some() {});
        cut_power_of_all(&mut disks, &mut cluster.brokers, FLUSHES_HELD)
    })?;

    mend_bucket(&cluster);
    cluster.start_together()?;
    records.check_nothing_is_lost(&cluster)
}

/// What has become of a machine's disk when its broker starts again.
#[derive(Clone, Copy, Debug)]
enum Disk {
    Intact,
    /// It was put back from a snapshot, which the same process had written.
    Stale,
    Empty,
}

/// Three machines under load.
struct Site {
    load: Load,
    cluster: Cluster,
    disks: Vec<NestedVolumes>,
    _store: MeteredStore,
    _history: TempDir,
}

impl Site {
    fn start() -> Result<Option<Self>> {
        let Some(disks) = build_disks()? else { return Ok(None) };
        let mut options = Options { real_timing: true, limits: vec!["stop_seconds = 8".to_owned()], ..options() };
        options.cluster.push("shards = 3".to_owned());
        options.environment = MeteredStore::environment();
        let store = MeteredStore::start(STORE_DELAYS, DataObjects::Keep)?;
        let cluster = Cluster::of_store_at(store.address(), BROKERS, |number| on_disk(&disks[number], &options))?;
        cluster.settled()?;

        // The topics are not configured, so the journal acknowledges all of them, and the clients go on without the bucket.
        create_topics(&cluster, TIMEOUT)?;
        let settings = LoadSettings {
            journal_is_default: true,
            has_auto: false,
            later_ports: &[],
            burst_interval: Duration::from_secs(20),
            max_bursts: 4,
            timeout: TIMEOUT,
        };
        let history = tempfile::tempdir()?;
        let load = Load::start(&cluster, history.path(), &settings)?;
        Ok(Some(Self { load, cluster, disks, _store: store, _history: history }))
    }

    /// Waits until more transactions are committed, and the group has committed more offsets.
    fn wait_for_progress(&self, timeout: Duration) -> Result<()> {
        // A commit that is under way may be in the bucket already.
        let transactions = self.load.commits()? + 3;
        until(timeout, "transactions are committed", || self.load.commits().ok().filter(|now| *now >= transactions))?;

        let offsets = self.load.offset_commits()?;
        until(timeout, "the group commits", || self.load.offset_commits().ok().filter(|now| *now > offsets)).map(drop)
    }

    fn wait_until_healthy(&self) -> Result<()> {
        self.cluster.settled().with_context(|| self.cluster.log_tails())?;
        self.wait_for_progress(TIMEOUT).with_context(|| self.cluster.log_tails())?;
        until(TIMEOUT, "all shards have three copies", || {
            let shards = status(&self.cluster.brokers[0])?.shards;
            shards[1..].iter().all(|shard| shard.journal_copies.is_some_and(|copies| copies.kept == 3)).then_some(())
        })
    }

    /// Stalls the bucket until the clients have records, transactions and offsets that only the journal has. The bucket stays
    /// stalled. Returns what is to replace the disk of this machine.
    fn get_ahead_of_bucket(&self, machine: usize, disk: Disk) -> Result<Option<Snapshot>> {
        // On a busy machine a member may be late and count as failed. Then only the bucket could acknowledge.
        for _ in 0..10 {
            self.wait_until_healthy()?;
            let volumes = &self.disks[machine];
            let replacement = match disk {
                Disk::Intact => None,
                Disk::Stale => Some(volumes.snapshot(&volumes.hold_flushes()?)?),
                Disk::Empty => Some(Snapshot::empty()?),
            };

            self.wait_until_healthy()?;
            stall_bucket(&self.cluster);
            if self.wait_for_progress(JOURNAL_TIMEOUT).is_ok() {
                return Ok(replacement);
            }
            mend_bucket(&self.cluster);
        }
        bail!("the journal does not acknowledge\n{}", self.cluster.log_tails())
    }

    fn replace_disk(&mut self, machine: usize, replacement: Option<Snapshot>) -> Result<()> {
        match replacement {
            Some(snapshot) => self.disks[machine].restore(&snapshot),
            None => Ok(()),
        }
    }

    /// Returns when a shard has waited so long for a member, or when one was given up, which [`Self::finish`] reports.
    fn let_shards_wait(&self, through: usize, length: Duration) -> Result<()> {
        let broker = &self.cluster.brokers[through];
        until(length + TIMEOUT, &format!("a shard has waited for {length:?}"), || {
            // Each request for the status starts a client.
            thread::sleep(Duration::from_secs(1));
            let mut members = status(broker)?.shards.into_iter().flat_map(|shard| shard.waits_for);
            let has_waited = members.any(|member| Duration::from_millis(member.waited_ms) >= length);
            (has_waited || broker.log_text().contains("journal lost")).then_some(())
        })
        .with_context(|| broker.log_tail())
    }

    fn finish(self) -> Result<()> {
        self.wait_until_healthy()?;
        let violations = check(&history::read(&self.load.finish()?)?);
        ensure!(violations.is_empty(), "{}\n{violations:#?}", self.cluster.log_tails());
        ensure!(!is_logged(&self.cluster, "journal lost"), "a loss was reported\n{}", self.cluster.log_tails());
        Ok(())
    }
}

/// Each machine leads a shard, so the one with the bad disk is a leader and a member at once.
fn each_kind_of_disk() -> [(usize, Disk); 3] {
    [(0, Disk::Intact), (1, Disk::Stale), (2, Disk::Empty)]
}

#[test]
#[ignore = "minutes: make test-power"]
fn all_machines_lose_power() -> Result<()> {
    let Some(mut site) = Site::start()? else { return Ok(()) };
    let mut rounds = vec![(0, Disk::Intact)];
    for machine in 0..BROKERS {
        rounds.extend([(machine, Disk::Stale), (machine, Disk::Empty)]);
    }

    for (machine, disk) in rounds {
        step(&format!("cut the power; the disk of machine {machine} is {disk:?}"));
        let replacement = site.get_ahead_of_bucket(machine, disk)?;
        cut_power_of_all(&mut site.disks, &mut site.cluster.brokers, FLUSHES_HELD)?;
        site.replace_disk(machine, replacement)?;

        mend_bucket(&site.cluster);
        site.cluster.start_together()?;
    }
    site.finish()
}

#[test]
#[ignore = "minutes: make test-power"]
fn two_brokers_are_cut_off_and_the_third_restarts() -> Result<()> {
    let Some(mut site) = Site::start()? else { return Ok(()) };
    for (third, disk) in each_kind_of_disk() {
        step(&format!("cut two brokers off; the disk of machine {third} is {disk:?}"));
        let replacement = site.get_ahead_of_bucket(third, disk)?;
        let others = [1, 2].map(|distance| (third + distance) % BROKERS);
        let network = site.cluster.network.as_ref().context("no network")?;
        network.cut(others.into_iter().flat_map(|other| [(third, other), (other, third)]));
        for other in others {
            site.cluster.proxies[other].set(Faults { cut: Some(StoreOutage::Swallow), ..Faults::default() });
        }

        let frozen = site.disks[third].hold_flushes()?;
        site.disks[third].cut_power(&mut site.cluster.brokers[third], frozen)?;
        site.replace_disk(third, replacement)?;
        site.cluster.proxies[third].set(Faults::default());
        site.cluster.brokers[third].launch()?;
        site.let_shards_wait(third, if third == 0 { LONG_WAIT } else { SHORT_WAIT })?;

        step("end the partition");
        site.cluster.network.as_ref().context("no network")?.cut([]);
        mend_bucket(&site.cluster);
        site.cluster.start_together()?;
    }
    site.finish()
}

#[test]
#[ignore = "minutes: make test-power"]
fn keys_expire_and_all_machines_are_stopped_and_rebooted() -> Result<()> {
    let Some(mut site) = Site::start()? else { return Ok(()) };
    for (machine, disk) in each_kind_of_disk() {
        step(&format!("let the keys expire, and reboot; the disk of machine {machine} is {disk:?}"));
        let replacement = site.get_ahead_of_bucket(machine, disk)?;
        expire_keys(&site.cluster);
        stop_all(&mut site.cluster, ExitsWith(1))?;
        cut_power_of_all(&mut site.disks, &mut site.cluster.brokers, Duration::ZERO)?;
        ensure!(site.cluster.brokers.iter().all(Broker::is_disk_needed), "a marker was not flushed");
        site.replace_disk(machine, replacement)?;

        mend_bucket(&site.cluster);
        site.cluster.start_together()?;
    }
    site.finish()
}
