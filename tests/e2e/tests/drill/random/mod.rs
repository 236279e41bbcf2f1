//! An operator who does not keep to the manual: random sequences of ordinary commands under load.
//!
//! No acknowledged record may be lost, no broker may report a loss, and a verified backup has to remain.

mod plan;

use std::os::unix::process::ExitStatusExt;
use std::time::Instant;
use std::{fs, thread};

use anyhow::{Result, anyhow, bail, ensure};
use lockgate_harness::broker::{Broker, binary};
use lockgate_harness::operator::Operator;
use lockgate_harness::records::{Record, Sender, encode};
use lockgate_harness::requests::produce;
use lockgate_harness::store_proxy::{Faults, StoreProxy};
use lockgate_harness::{step, until};
use rustix::process::Signal;

use self::plan::{Action, RETENTION_MS, Step, Target};
use super::TIMEOUT;
use super::fixture::{BROKERS, Drill, Setup};
use super::installation::{Installation, OLD_KEY};

/// A topic with a record from 1970, which only the default of [`RETENTION_MS`] keeps.
const ARCHIVE: &str = "archive";

struct RandomDrill {
    drill: Drill,
    /// The id of the newest key for the bucket.
    key: String,
    /// The cluster's URL for copies, which read the whole bucket.
    source_url: String,
    backup_url: String,
    _source_proxy: StoreProxy,
}

#[test]
fn first_seed() -> Result<()> {
    run(lockgate_seed::seed())
}

#[test]
fn second_seed() -> Result<()> {
    run(lockgate_seed::seed() + 1)
}

fn run(seed: u64) -> Result<()> {
    let mut random_drill = RandomDrill::start(seed)?;

    let played = random_drill.play(&plan::steps_of(seed)).inspect_err(|error| eprintln!("{error:#}"));
    // This is also done after a failure, to report whether it has cost records.
    let result = random_drill.check().and(played);
    random_drill.drill.print_logs();
    result
}

impl RandomDrill {
    fn start(seed: u64) -> Result<Self> {
        let mut installation = Installation::new(binary("lockgate")?, false)?;
        installation.set(RETENTION_MS, "-1")?;
        // The last writes of a hand-over wait for the next flush, so more signals arrive before they are stored.
        if !seed.is_multiple_of(2) {
            installation.set("LOCKGATE_CLUSTER__FLUSH_INTERVAL_MS", "1800")?;
        }

        let backup = installation.path("backup");
        fs::create_dir(&backup)?;

        let setup = Setup { installation, has_journal_folders: true, has_clocks: false };
        let drill = Drill::start(setup)?;
        write_archive(&drill)?;

        let (proxy, source_url) = drill.cluster.restricted_proxy(&[""])?;
        let backup_url = format!("file://{}", backup.display());
        Ok(Self { drill, key: OLD_KEY.to_owned(), source_url, backup_url, _source_proxy: proxy })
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
            Step::OnMachines(action, targets) => act_on_machines(&mut self.drill.cluster.brokers, *action, targets)?,
            Step::AddMachine => _ = self.drill.add_machine()?,
            Step::RemoveMachine(machine) => self.drill.remove_machines(&[*machine])?,
            Step::SetBucketLatency(latency) => {
                self.drill.set_bucket_faults(Faults { latency: *latency, ..Faults::default() })
            }
            Step::ExpireKeys => self.drill.store.revoke_key(Some(&self.key)),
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
            Step::WaitForAcknowledgements => self.drill.load.wait_for_progress()?,
            Step::Pause(length) => thread::sleep(*length),
        }
        Ok(())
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
        for machine in &self.drill.in_service {
            act(&mut self.drill.cluster.brokers[*machine], Action::Start)?;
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
    Operator::of(&drill.cluster.brokers[0])?.topic(ARCHIVE, 1, &[])?;

    let record = Record { timestamp: 1_000, key: None, value: Some("old".into()), headers: Vec::new() };
    let batch = encode(&[record], Sender::default());
    until(TIMEOUT, "the leader takes the old record", || {
        (0..BROKERS)
            .find_map(|number| produce(&mut drill.cluster.connect(number).ok()?, ARCHIVE, 0, batch.clone()).ok())
    })?;
    Ok(())
}

fn act_on_machines(brokers: &mut [Broker], action: Action, targets: &[Target]) -> Result<()> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (machine, broker) in brokers.iter_mut().enumerate() {
            let Some(target) = targets.iter().find(|target| target.machine == machine) else { continue };
            threads.push(scope.spawn(move || {
                thread::sleep(target.after);
                act(broker, action)
            }));
        }

        for thread in threads {
            thread.join().map_err(|_| anyhow!("a thread has panicked"))??;
        }
        Ok(())
    })
}

fn act(broker: &mut Broker, action: Action) -> Result<()> {
    if action != Action::Start && broker.is_running() {
        let status = broker.stop()?;
        // The signal may arrive before the process handles it. A restart may meet a broker that exits because of its keys.
        let is_clean = status.success() || status.signal() == Some(Signal::TERM.as_raw());
        ensure!(is_clean || action == Action::Restart, "a broker has stopped with {status}");
    }

    if action == Action::Reboot {
        fs::remove_dir_all(broker.journal_folder())?;
        fs::create_dir(broker.journal_folder())?;
    }

    if action != Action::Stop && !broker.is_running() {
        broker.ended()?;
        broker.launch()?;
    }
    Ok(())
}
