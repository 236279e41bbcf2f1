//! The clients that load the cluster, as one process that writes its history to a file.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use lockgate_harness::cluster::Cluster;
use lockgate_harness::moves::{
    MoveEvent, Mover, MoverSettings, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, coordinator_partition,
};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::until;

/// Names and partitions. The load gives each the `acknowledge` that its name says, and changes that of `switching`.
const TOPICS: [(&str, i32); 9] = [
    ("bucket", 4),
    ("journal", 2),
    ("switching", 2),
    ("auto", 1),
    ("trimmed", 1),
    ("compacted", 1),
    ("expiring", 1),
    ("transactional-bucket", 3),
    ("transactional-journal", 3),
];
/// Number of topics whose partitions are moved: those of the load, and the two internal ones.
pub(super) const MOVED_TOPICS: usize = TOPICS.len() + 2;
const SHORT_SEGMENTS: (&str, &str) = ("segment.ms", "1000");
/// Retention is by size, which does not depend on the brokers' clocks.
const RETENTION_BYTES: &str = "2000";
const MOVE_INTERVAL: Duration = Duration::from_millis(500);
const COMMITTED: &str = r#""event": "committed""#;

pub fn create_topics(cluster: &Cluster, timeout: Duration) -> Result<()> {
    let operator = Operator::of(&cluster.brokers[0])?;
    for (topic, partitions) in TOPICS {
        let mut configs = vec![("max.message.bytes", "2000000")];
        match topic {
            // Another retention class, so that its data objects contain no records that stay.
            "trimmed" => configs.push(("retention.ms", "-1")),
            "compacted" => {
                configs.extend([("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01"), SHORT_SEGMENTS])
            }
            "expiring" => configs.extend([("retention.bytes", RETENTION_BYTES), SHORT_SEGMENTS]),
            _ => {}
        }
        // On a busy machine a new cluster may still be electing its controller. A second attempt finds the topics of the first.
        let mut last = None;
        let made = until(timeout, "a topic is created", || match operator.create_topic(topic, partitions, &configs) {
            Ok(_) => Some(()),
            Err(error) if error.to_string().contains("exists") => Some(()),
            Err(error) => {
                last = Some(error);
                None
            }
        });
        made.with_context(|| format!("{topic}: {last:?}"))?;
    }
    Ok(())
}

/// Keeps moving the partitions of the load's topics, and those of its group's and transactions' coordinators.
pub(super) fn start_mover(cluster: &Cluster) -> Result<Mover> {
    let topics = TOPICS.iter().flat_map(|(topic, count)| (0..*count).map(|index| ((*topic).to_owned(), index)));
    let internal = [(OFFSETS_TOPIC, "readers"), (TRANSACTIONS_TOPIC, "t1"), (TRANSACTIONS_TOPIC, "t2")];
    let partitions = topics.chain(internal.map(|(topic, id)| coordinator_partition(topic, id)));
    let groups = partitions.map(|partition| vec![partition]).collect();
    Mover::start(cluster, MoverSettings { groups, interval: MOVE_INTERVAL })
}

/// Lets the moves finish, and stores their events in the run's folder.
pub(super) fn finish_mover(mover: Mover, folder: &Path, timeout: Duration) -> Result<Vec<(Duration, MoveEvent)>> {
    let events = mover.finish(timeout)?;
    let lines: String = events.iter().map(|(at, event)| format!("{:.2} {event:?}\n", at.as_secs_f64())).collect();
    std::fs::write(folder.join("moves"), lines)?;
    Ok(events)
}

pub struct LoadSettings<'a> {
    /// The brokers have `cluster.acknowledge = "journal"`.
    pub journal_is_default: bool,
    /// The topic `auto` gets that value, and waves of large records. Earlier releases do not know it.
    pub has_auto: bool,
    /// Further bootstrap servers, at which brokers will listen later.
    pub later_ports: &'a [u16],
    /// A burst is more than 1 MiB of large records for one partition.
    pub burst_interval: Duration,
    pub max_bursts: usize,
    /// Time limit for each operation after the end of all faults.
    pub timeout: Duration,
}

/// The process of the load, which is killed when dropped.
pub struct Load {
    client: Child,
    history: PathBuf,
    timeout: Duration,
}

impl Load {
    pub fn start(cluster: &Cluster, folder: &Path, settings: &LoadSettings) -> Result<Self> {
        let timeout = settings.timeout;
        let later = settings.later_ports.iter().map(|port| format!("localhost:{port}"));
        let bootstrap: Vec<_> = std::iter::once(cluster.bootstrap()).chain(later).collect();
        let broker = cluster.brokers.first().context("a cluster without brokers")?;
        let login = admin_login(broker)?;
        let history = folder.join("history");
        let client = Command::new(installed("venv/bin/python")?)
            .arg(workspace().join("tests/clients/python/faults_client.py"))
            .env("LG_BOOTSTRAP", bootstrap.join(","))
            .env("LG_ACKNOWLEDGE", if settings.journal_is_default { "journal" } else { "bucket" })
            .env("LG_AUTO", if settings.has_auto { "1" } else { "" })
            .env("LG_BURST_INTERVAL", settings.burst_interval.as_secs_f64().to_string())
            .env("LG_MAX_BURSTS", settings.max_bursts.to_string())
            .env("LG_RETENTION_BYTES", RETENTION_BYTES)
            .env("LG_CA", broker.ca_path())
            .env("LG_USER", login.user)
            .env("LG_PASSWORD", login.password)
            .env("LG_TIMEOUT", timeout.as_secs().to_string())
            .stdin(Stdio::piped())
            .stdout(File::create(&history)?)
            .stderr(File::create(folder.join("client.log"))?)
            .spawn()?;
        Ok(Self { client, history, timeout })
    }

    /// Tells the load to set `acknowledge` of its topics, which needs format 5, and waits until it has.
    pub(super) fn configure_topics(&mut self) -> Result<()> {
        self.send("configure")?;
        self.wait_for("the topics are configured", r#""event": "configured""#)
    }

    /// Waits for the first committed transaction, so that on a busy machine the faults are not over before the load begins.
    pub(super) fn wait_until_running(&self) -> Result<()> {
        self.wait_for("a transaction is committed", COMMITTED)
    }

    /// Tells the load, for its history, that the disks of all brokers are gone.
    pub(super) fn note_disks_lost(&mut self) -> Result<()> {
        self.send("disks_lost")
    }

    /// Tells the clients to end, without waiting for them.
    pub(super) fn stop(&mut self) -> Result<()> {
        self.send("stop")
    }

    fn send(&mut self, command: &str) -> Result<()> {
        Ok(writeln!(self.client.stdin.as_mut().context("the load has ended")?, "{command}")?)
    }

    fn wait_for(&self, what: &str, text: &str) -> Result<()> {
        until(self.timeout, what, || (self.count(text).ok()? > 0).then_some(()))
    }

    /// The bursts that were acknowledged so far in the topic `bucket`. They all go to one partition.
    pub(super) fn bursts(&self) -> Result<usize> {
        self.count(r#""event": "burst", "topic": "bucket""#)
    }

    /// The transactions that were committed so far.
    pub fn commits(&self) -> Result<usize> {
        self.count(COMMITTED)
    }

    /// The offsets that the group has committed so far.
    pub fn offset_commits(&self) -> Result<usize> {
        self.count(r#""event": "offset_committed""#)
    }

    fn count(&self, text: &str) -> Result<usize> {
        Ok(std::fs::read_to_string(&self.history)?.matches(text).count())
    }

    /// Lets all clients complete, and returns the path of the history. If a client does not end, the history has no end
    /// either.
    pub fn finish(mut self) -> Result<PathBuf> {
        drop(self.client.stdin.take());
        // The clients stop, and then read the topics.
        let _ = until(self.timeout * 3 + Duration::from_secs(10), "the clients end", || {
            self.client.try_wait().ok().flatten()
        });
        Ok(self.history.clone())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}
