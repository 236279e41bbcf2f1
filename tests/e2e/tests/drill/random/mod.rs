//! An operator who does not keep to the manual: random sequences of ordinary commands under load, between power
//! cuts and partitions.
//!
//! No acknowledged record may be lost, no broker may report a loss, and a verified backup has to remain.

mod plan;

use std::os::unix::process::ExitStatusExt;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, bail, ensure};
use lockgate_harness::arguments::{PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, binary};
use lockgate_harness::operator::Operator;
use lockgate_harness::records::{Record, Sender, encode};
use lockgate_harness::requests::produce;
use lockgate_harness::store_proxy::{Faults, StoreOutage, StoreProxy};
use lockgate_harness::volume::{NestedVolumes, Snapshot};
use lockgate_harness::{step, until};
use rustix::process::Signal;

use self::plan::{Action, RETENTION_MS, Step, Target};
use super::TIMEOUT;
use super::fixture::{BROKERS, Drill, MACHINES, Setup};
use super::installation::{Installation, OLD_KEY};

/// A topic with a record from 1970, which only the default of [`RETENTION_MS`] keeps.
const ARCHIVE: &str = "archive";
/// For so long before a power cut, the load goes on and no flush completes.
const FLUSHES_HELD: Duration = Duration::from_millis(100);
const UNCLEAN_STOP: &str = "the stop is not clean";

struct RandomDrill {
    drill: Drill,
    disks: Vec<NestedVolumes>,
    /// Whether the bucket or a disk may be unreachable since the last acknowledgements, so that a stop may be unclean.
    is_disturbed: bool,
    /// The id of the newest key for the bucket.
    key: String,
    /// The cluster's URL for copies, which read the whole bucket.
    source_url: String,
    backup_url: String,
    _source_proxy: StoreProxy,
}

#[test]
fn first_seed() -> Result<()> {
    let seed = lockgate_seed::seed();
    let disks = (0..MACHINES).map(|_| NestedVolumes::build()).collect::<Result<_>>()?;
    let Some(disks) = disks else { return Ok(()) };
    let mut random_drill = RandomDrill::start(seed, disks)?;

    let played = random_drill.play(&plan::steps_of(seed)).inspect_err(|error| eprintln!("{error:#}"));
    // This is also done after a failure, to report whether it has cost records.
    let result = random_drill.check().and(played);
    random_drill.drill.print_logs();
    result
}

impl RandomDrill {
    fn start(seed: u64, disks: Vec<NestedVolumes>) -> Result<Self> {
        let has_full_log = false;
        let mut installation = Installation::new(binary("lockgate")?, has_full_log)?;
        installation.set(RETENTION_MS, "-1")?;
        // The last writes of a hand-over wait for the next flush, so more signals arrive before they are stored.
        if !seed.is_multiple_of(2) {
            installation.set("LOCKGATE_CLUSTER__FLUSH_INTERVAL_MS", "1800")?;
        }

        let backup = installation.path("backup");
        fs::create_dir(&backup)?;

        let folders = disks.iter().map(NestedVolumes::data).collect();
        let setup = Setup { installation, previous_release: None, disks: folders, has_clocks: false };
        let drill = Drill::start(setup)?;
        write_archive(&drill)?;

        let (proxy, source_url) = drill.cluster.restricted_proxy(&[""])?;
        let backup_url = format!("file://{}", backup.display());
        Ok(Self {
            drill,
            disks,
            is_disturbed: false,
            key: OLD_KEY.to_owned(),
            source_url,
            backup_url,
            _source_proxy: proxy,
        })
    }

    fn play(&mut self, steps: &[Step]) -> Result<()> {
        let began = Instant::now();
        for next in steps {
            step(&format!("after {} s: {next:?}", began.elapsed().as_secs()));
            self.take(next)?;
        }
        Ok(())
    }

    fn take(&mut self, next: &Step) -> Result<()> {
        match next {
            Step::OnMachines(action, targets) => self.act_on_machines(*action, targets)?,
            Step::AddMachine => _ = self.drill.add_machine()?,
            Step::RemoveMachine(machine) => self.drill.remove_machines(&[*machine])?,
            Step::SetBucketLatency(latency) => {
                self.drill.set_bucket_faults(Faults { latency: *latency, ..Faults::default() })
            }
            Step::CutOff(machines) => self.cut_off(machines)?,
            Step::Reconnect => self.cut_off(&[])?,
            Step::ExpireKeys => {
                self.is_disturbed = true;
                self.drill.store.revoke_key(Some(&self.key));
            }
            Step::RenewKeys => {
                self.key += "-renewed";
                self.drill.installation.set("AWS_ACCESS_KEY_ID", &self.key)?;
            }
            Step::RemoveSetting(name) => self.drill.installation.remove(name)?,
            Step::CreatePoint => {
                // It is refused while a shard moves.
                let args = ["backup", "create"];
                until(TIMEOUT, "a point is created", || {
                    self.run(&args).inspect_err(|error| eprintln!("{error}")).ok()
                })?;
            }
            Step::CopyPoint => {
                self.run(&["backup", "copy", "--from", &self.source_url, "--to", &self.backup_url, "--keep", "1"])?;
                self.verify_backup()?;
            }
            Step::WaitForAcknowledgements => {
                self.drill.load.wait_for_progress()?;
                self.is_disturbed = false;
            }
            Step::Pause(length) => thread::sleep(*length),
        }
        Ok(())
    }

    /// Also reconnects all other machines.
    fn cut_off(&mut self, machines: &[usize]) -> Result<()> {
        self.is_disturbed = true;
        let cluster = &self.drill.cluster;

        let mut links = Vec::new();
        for (number, proxy) in cluster.proxies.iter().enumerate() {
            if machines.contains(&number) {
                proxy.set(Faults { cut: Some(StoreOutage::Swallow), ..Faults::default() });
                links.extend(
                    (0..MACHINES).filter(|other| *other != number).flat_map(|other| [(number, other), (other, number)]),
                );
            } else {
                proxy.set(Faults::default());
            }
        }

        cluster.network.as_ref().context("no network")?.cut(links);
        Ok(())
    }

    fn act_on_machines(&mut self, action: Action, targets: &[Target]) -> Result<()> {
        self.is_disturbed |= action == Action::CutPower;
        let may_be_unclean = self.is_disturbed;

        thread::scope(|scope| {
            let mut threads = Vec::new();
            for (machine, (broker, disk)) in self.drill.cluster.brokers.iter_mut().zip(&mut self.disks).enumerate() {
                let Some(target) = targets.iter().find(|target| target.machine == machine) else { continue };
                threads.push(scope.spawn(move || {
                    thread::sleep(target.after);
                    act(broker, disk, action, may_be_unclean).with_context(|| format!("machine {machine}"))
                }));
            }

            for thread in threads {
                thread.join().map_err(|_| anyhow!("a thread has panicked"))??;
            }
            Ok(())
        })
    }

    fn run(&self, args: &[&str]) -> Result<()> {
        if let Some(message) = self.drill.failure_of(args)? {
            bail!("{args:?} has failed: {message}");
        }
        Ok(())
    }

    /// This also fails if the backup has no point.
    fn verify_backup(&self) -> Result<()> {
        self.run(&["backup", "verify", "--from", &self.backup_url, "--checksums"])
    }

    fn check(&mut self) -> Result<()> {
        step("check the records and the backup");
        self.cut_off(&[])?;
        for machine in &self.drill.in_service {
            start(&mut self.drill.cluster.brokers[*machine])?;
        }
        self.drill.check_records()?;
        ensure!(self.drill.read(ARCHIVE)?.len() == 1, "retention has deleted the record of {ARCHIVE}");

        for (number, broker) in self.drill.cluster.brokers.iter().enumerate() {
            ensure!(!broker.log_text().contains("journal lost"), "broker {number} has reported a loss");
        }
        self.verify_backup()
    }
}

fn write_archive(drill: &Drill) -> Result<()> {
    Operator::of(&drill.cluster.brokers[0])?.create_topic(ARCHIVE, Partitions(1), &[])?;

    let record = Record { timestamp: 1_000, key: None, value: Some("old".into()), headers: Vec::new() };
    let batch = encode(&[record], Sender::default());
    until(TIMEOUT, "the leader takes the old record", || {
        (0..BROKERS).find_map(|number| {
            produce(&mut drill.cluster.connect(number).ok()?, ARCHIVE, PartitionIndex(0), batch.clone()).ok()
        })
    })?;
    Ok(())
}

fn act(broker: &mut Broker, disk: &mut NestedVolumes, action: Action, may_be_unclean: bool) -> Result<()> {
    match action {
        Action::Start => start(broker),
        Action::Stop => stop(broker, may_be_unclean),
        Action::Restart => {
            stop(broker, may_be_unclean)?;
            start(broker)
        }
        Action::ReplaceDisk => {
            stop(broker, may_be_unclean)?;
            if !broker.is_disk_needed() {
                disk.restore(&Snapshot::empty()?)?;
            }
            start(broker)
        }
        Action::CutPower => {
            let frozen = disk.hold_flushes()?;
            thread::sleep(FLUSHES_HELD);
            disk.cut_power(broker, frozen)
        }
    }
}

fn start(broker: &mut Broker) -> Result<()> {
    if broker.is_running() {
        return Ok(());
    }
    broker.ended()?;
    broker.launch()
}

fn stop(broker: &mut Broker, may_be_unclean: bool) -> Result<()> {
    if !broker.is_running() {
        return Ok(());
    }

    let earlier_log = broker.log_text().len();
    let status = broker.stop()?;
    if status.success() {
        ensure!(!broker.is_disk_needed(), "the broker has stopped with status 0, and has left its marker");
    } else {
        // The signal may arrive before the process handles it.
        let is_early = status.signal() == Some(Signal::TERM.as_raw());
        // A broker that is still starting has not compared the files of its last process with the bucket.
        let log = &broker.log_text()[earlier_log..];
        let may_be_unclean = may_be_unclean || log.contains(UNCLEAN_STOP) && !log.contains("broker stopping");
        ensure!(is_early || may_be_unclean && status.code() == Some(1), "the broker has stopped with {status}");
    }
    Ok(())
}
