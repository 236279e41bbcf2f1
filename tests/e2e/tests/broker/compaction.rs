//! Compaction and retention keep all required records and free the rest, under load and across crashes. Offsets never
//! change.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use lockgate_harness::arguments::{PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::keyed::{self, ABORTED_PREFIX, AcknowledgedRecord, Kind, Shared, TopicHistory, lock};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::records::{Record, Sender, decode, encode};
use lockgate_harness::requests::produce;
use lockgate_harness::scan::{READ_UNCOMMITTED, Scan, scan};
use lockgate_harness::segments::{segment_files, stored_batches};
use lockgate_harness::wire::{Connection, tls_config};
use lockgate_harness::workload::{ProduceError, Target};
use lockgate_harness::{longer, step};
use rand::RngExt;
use uuid::Uuid;

const LOAD_SECONDS: u64 = 20;
/// A record without a key of the test. It makes the broker close a segment and compact.
const FILLER_RECORD: &[u8] = b"nudge";
/// Broker and test use the same clock, but responses take time.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(50);

/// A topic under test, and the guarantees of its settings.
struct Topic {
    name: &'static str,
    kind: Kind,
    producers: usize,
    configs: &'static [(&'static str, &'static str)],
    /// `delete.retention.ms`, if the topic is compacted.
    tombstones: Option<Duration>,
    retention_ms: Option<i64>,
    retention_bytes: Option<u64>,
}

const TOMBSTONES: Duration = Duration::from_millis(2500);
const SEGMENT_BYTES: u64 = 1 << 20;

const TOPICS: &[Topic] = &[
    Topic {
        name: "compacted",
        kind: Kind::Keyed,
        producers: 2,
        configs: &[
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "2500"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("segment.bytes", "1048576"),
            ("segment.ms", "400"),
        ],
        tombstones: Some(TOMBSTONES),
        retention_ms: None,
        retention_bytes: None,
    },
    Topic {
        // The cleaner closes segments itself, and compresses records again.
        name: "compacted-gzip",
        kind: Kind::Keyed,
        producers: 1,
        configs: &[
            ("cleanup.policy", "compact"),
            ("compression.type", "gzip"),
            ("delete.retention.ms", "2500"),
            ("max.compaction.lag.ms", "500"),
            ("min.cleanable.dirty.ratio", "1.0"),
            ("segment.bytes", "1048576"),
        ],
        tombstones: Some(TOMBSTONES),
        retention_ms: None,
        retention_bytes: None,
    },
    Topic {
        name: "transactional",
        kind: Kind::Transactional,
        producers: 3,
        configs: &[
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "2500"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("segment.bytes", "1048576"),
            ("segment.ms", "400"),
        ],
        tombstones: Some(TOMBSTONES),
        retention_ms: None,
        retention_bytes: None,
    },
    Topic {
        name: "by-size",
        kind: Kind::Unkeyed,
        producers: 1,
        configs: &[("retention.bytes", "3145728"), ("segment.bytes", "1048576")],
        tombstones: None,
        retention_ms: None,
        retention_bytes: Some(3 << 20),
    },
    Topic {
        name: "by-time",
        kind: Kind::Unkeyed,
        producers: 1,
        configs: &[("retention.ms", "4000"), ("segment.bytes", "1048576"), ("segment.ms", "500")],
        tombstones: None,
        retention_ms: Some(4000),
        retention_bytes: None,
    },
    Topic {
        name: "compacted-by-time",
        kind: Kind::Keyed,
        producers: 1,
        configs: &[
            ("cleanup.policy", "compact,delete"),
            ("delete.retention.ms", "2500"),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("retention.ms", "4000"),
            ("segment.bytes", "1048576"),
            ("segment.ms", "400"),
        ],
        tombstones: Some(TOMBSTONES),
        retention_ms: Some(4000),
        retention_bytes: None,
    },
];

fn earlier(moment: Instant, by: Duration) -> Instant {
    moment.checked_sub(by).unwrap_or(moment)
}

/// The records that a scan starting now must find: the newest record of each key.
type ExpectedRecords = HashMap<Bytes, (i64, AcknowledgedRecord)>;

fn promised(history: &TopicHistory) -> ExpectedRecords {
    history.latest.iter().map(|(key, offset)| (key.clone(), (*offset, history.placed[offset].clone()))).collect()
}

impl Topic {
    /// Reads until the load is over, and checks the records against the recorded ones.
    fn read_until_stopped(&self, target: &Target, history: &Shared, running: &AtomicBool) {
        let mut committed = true;
        while let Some(mut connection) = target.connect_while(running) {
            while running.load(Ordering::Relaxed) {
                match self.read(&mut connection, history, committed) {
                    Ok(()) => committed = !committed,
                    Err(ProduceError::Broken) => break,
                    Err(ProduceError::Wrong(fault)) => {
                        lock(history).faults.push(format!("{}: {fault}", self.name));
                        return;
                    }
                }
                thread::sleep(Duration::from_millis(20));
            }
        }
    }

    fn read(&self, connection: &mut Connection, history: &Shared, committed: bool) -> Result<(), ProduceError> {
        let promised = promised(&lock(history));
        let Some(scan) = scan(connection, self.name, committed)? else { return Ok(()) };
        self.check(&scan, &promised, &mut lock(history), committed)
            .map_err(|error| ProduceError::Wrong(format!("{error:#} (committed only: {committed})")))
    }

    fn check(
        &self,
        scan: &Scan,
        promised: &ExpectedRecords,
        history: &mut TopicHistory,
        committed: bool,
    ) -> Result<()> {
        for (offset, record) in &scan.records {
            if let Some(before) = history.seen.insert(*offset, record.clone()) {
                ensure!(before == *record, "offset {offset} was {before:?}, and is {record:?}");
            }
            if committed {
                let doomed = record.value.as_ref().is_some_and(|value| value.starts_with(ABORTED_PREFIX));
                ensure!(!doomed && !history.doomed.contains(offset), "an aborted record was read: {offset} {record:?}");
            }
        }
        ensure!(scan.log_start >= history.log_start, "the log start went back to {}", scan.log_start);
        history.log_start = scan.log_start;
        self.check_start(scan, history)?;
        match self.tombstones {
            None => check_gapless(scan),
            Some(_) if committed || self.kind == Kind::Keyed => self.check_keys(scan, promised, history),
            Some(_) => Ok(()),
        }
    }

    /// Checks that retention has not removed records too early.
    fn check_start(&self, scan: &Scan, history: &TopicHistory) -> Result<()> {
        if scan.log_start == 0 {
            return Ok(());
        }
        // Compaction may remove records before retention does.
        let kept = |(offset, placed): &(&i64, &AcknowledgedRecord)| {
            let newest = placed.record.key.as_ref().is_some_and(|key| history.latest.get(key) == Some(offset));
            self.tombstones.is_none() || (newest && placed.record.value.is_some())
        };
        let mut gone = history.placed.range(..scan.log_start).rev().filter(kept).take(1000);
        match (self.retention_ms, self.retention_bytes) {
            (Some(keep), _) => {
                let young = gone.find(|(_, placed)| placed.record.timestamp + keep > scan.ended_ms);
                ensure!(young.is_none(), "deleted at {} within the retention of {keep} ms: {young:?}", scan.ended_ms);
            }
            (None, Some(keep)) => {
                ensure!(scan.bytes >= keep, "{} bytes are left, but retention is {keep} bytes", scan.bytes);
            }
            (None, None) => anyhow::bail!("the log starts at {}, without retention", scan.log_start),
        }
        Ok(())
    }

    /// Checks that the newest record of each key exists, and that no later record of the key does.
    fn check_keys(&self, scan: &Scan, promised: &ExpectedRecords, history: &TopicHistory) -> Result<()> {
        let grace = self.tombstones.unwrap_or_default();
        let keyed = scan.records.iter().filter_map(|(offset, record)| Some((record.key.as_ref()?, *offset)));
        let newest: HashMap<_, _> = keyed.collect();
        for (key, (offset, placed)) in promised.iter().filter(|(_, (offset, _))| *offset < scan.end) {
            let found = newest.get(key);
            let record = &placed.record;
            let expired = self.retention_ms.is_some_and(|keep| record.timestamp + keep <= scan.ended_ms);
            let forgotten = record.value.is_none() && scan.ended + CLOCK_TOLERANCE >= placed.sent + grace;
            // A slow reader may get a value whose tombstone is removed before the reader reaches it.
            let slow = forgotten && scan.began + CLOCK_TOLERANCE < earlier(scan.ended, grace);
            // Between two fetches, compaction may remove a record because of a newer one beyond the end of the scan.
            let replaced = history.latest.get(key).is_some_and(|latest| *latest >= scan.end);
            match found {
                _ if replaced => {}
                Some(found) if found >= offset => {}
                None if expired || forgotten => {}
                Some(_) if slow => {}
                _ => anyhow::bail!("{key:?} has {found:?} instead of {offset}: {record:?}"),
            }
        }
        Ok(())
    }

    /// Whether all removable records are removed.
    fn is_settled(&self, scan: &Scan, history: &TopicHistory, size: u64) -> Result<()> {
        match (self.retention_ms, self.retention_bytes) {
            (Some(_), _) => {
                let left = scan.records.iter().filter(|(_, record)| !is_nudge(record)).count();
                ensure!(left == 0, "{left} expired records were not deleted");
                ensure!(size < SEGMENT_BYTES, "an empty partition uses {size} bytes");
            }
            (None, Some(keep)) => {
                let most = keep + 2 * SEGMENT_BYTES;
                ensure!(size <= most, "{size} bytes are stored, more than {most}");
            }
            (None, None) => {
                let mut live: Vec<_> = history
                    .latest
                    .values()
                    .filter(|offset| history.placed[*offset].record.value.is_some())
                    .copied()
                    .collect();
                live.sort_unstable();
                let left: Vec<_> =
                    scan.records.iter().filter(|(_, record)| !is_nudge(record)).map(|(offset, _)| *offset).collect();
                ensure!(left == live, "of {} records only {} should be left", left.len(), live.len());
                let most = 2 * history.written / history.placed.len() as u64 * live.len() as u64 + (64 << 10);
                ensure!(size <= most, "{size} bytes are stored, more than {most}");
            }
        }
        Ok(())
    }
}

fn is_nudge(record: &Record) -> bool {
    record.key.as_deref() == Some(FILLER_RECORD)
}

/// Checks that retention removes records only from the start of the log.
fn check_gapless(scan: &Scan) -> Result<()> {
    let mut expected = scan.log_start..scan.end;
    for (offset, _) in &scan.records {
        ensure!(expected.next() == Some(*offset), "offset {offset} follows a gap");
    }
    ensure!(expected.is_empty(), "{expected:?} are missing");
    Ok(())
}

/// The topics with their load.
struct Fixture {
    broker: Broker,
    target: Target,
    topics: Vec<(&'static Topic, Uuid, Shared)>,
}

impl Fixture {
    fn start() -> Result<Self> {
        let options = Options { top: vec!["maintenance_interval_ms = 100".to_owned()], ..Options::default() };
        let broker = Broker::start(&options)?;
        let operator = Operator::of(&broker)?;
        let mut topics = Vec::new();
        for topic in TOPICS {
            topics.push((topic, operator.create_topic(topic.name, Partitions(1), topic.configs)?, Shared::default()));
        }
        let target =
            Target { address: broker.address(), tls: tls_config(&broker.ca_path())?, login: admin_login(&broker)? };
        Ok(Self { broker, target, topics })
    }

    fn folder(&self, topic: Uuid) -> std::path::PathBuf {
        self.broker.data().join("partitions").join(format!("{topic}-0"))
    }

    /// Whether the cleaner is replacing segments now.
    fn replaces(&self) -> bool {
        self.topics.iter().any(|(_, id, _)| {
            let names = std::fs::read_dir(self.folder(*id)).into_iter().flatten().flatten();
            names.map(|entry| entry.file_name()).any(|name| name == "swap" || is_cleaned(Path::new(&name)))
        })
    }

    /// Waits until every producer has a new acknowledgement.
    fn progress(&self) -> Result<()> {
        let written = |history: &Shared| lock(history).written;
        let before: Vec<_> = self.topics.iter().map(|(_, _, history)| written(history)).collect();
        lockgate_harness::until(Duration::from_secs(20), "records are acknowledged again", || {
            let faults = self.topics.iter().any(|(_, _, history)| !lock(history).faults.is_empty());
            let all = self.topics.iter().zip(&before).all(|((_, _, history), before)| written(history) > *before);
            (all || faults).then_some(())
        })
        .with_context(|| self.broker.log_tail())?;
        self.no_faults()
    }

    fn no_faults(&self) -> Result<()> {
        for (_, _, history) in &self.topics {
            let history = lock(history);
            ensure!(history.faults.is_empty(), "{}\n{}", history.faults.join("\n"), self.broker.log_tail());
        }
        Ok(())
    }

    fn size(&self, topic: Uuid) -> Result<u64> {
        let mut size = 0;
        for path in segment_files(self.broker.data(), topic, PartitionIndex(0))? {
            size += std::fs::metadata(path)?.len();
        }
        Ok(size)
    }

    /// Checks after the load that removable records are removed, also from the disk, and all others stay.
    fn settle(&self) -> Result<()> {
        let mut connection = self.target.connect()?;
        for (topic, id, history) in &self.topics {
            let end = Instant::now() + Duration::from_secs(25);
            loop {
                let unsettled = {
                    let promised = promised(&lock(history));
                    let scan =
                        scan(&mut connection, topic.name, READ_UNCOMMITTED).map_err(|error| anyhow!("{error:?}"))?;
                    scan.context("the log start moved").and_then(|scan| {
                        topic.check(&scan, &promised, &mut lock(history), false)?;
                        topic.is_settled(&scan, &lock(history), self.size(*id)?)
                    })
                };
                let Err(error) = unsettled else { break };
                ensure!(Instant::now() < end, "{}: {error:#}\n{}", topic.name, self.broker.log_tail());
                self.nudge(&mut connection)?;
                thread::sleep(Duration::from_millis(200));
            }
        }
        Ok(())
    }

    /// Starts a compaction, which needs a new record in a closed segment.
    fn nudge(&self, connection: &mut Connection) -> Result<()> {
        for (topic, _, _) in self.topics.iter().filter(|(topic, _, _)| topic.tombstones.is_some()) {
            let key = Some(Bytes::from_static(FILLER_RECORD));
            let value = Some(Bytes::from_static(b"now"));
            let record = Record { timestamp: lockgate_harness::batch::now_ms(), key, value, headers: Vec::new() };
            produce(connection, topic.name, PartitionIndex(0), encode(&[record], Sender::default()))?;
        }
        Ok(())
    }

    /// Checks that read and acknowledged records equal the sent ones, and stored records the acknowledged ones.
    fn account_for_all(&mut self) -> Result<()> {
        let status = self.broker.stop()?;
        ensure!(status.success(), "the broker stopped with {status}");
        for (topic, id, history) in &self.topics {
            let history = lock(history);
            let stored = stored_batches(self.broker.data(), *id, PartitionIndex(0))?;
            let stored: Vec<_> =
                stored.iter().filter(|batch| !batch.is_control()).map(decode).collect::<Result<_>>()?;
            let found = stored.iter().flatten().map(|(offset, record)| (offset, record));
            for (offset, record) in found.chain(&history.seen).filter(|(_, record)| !is_nudge(record)) {
                let placed = history.placed.get(offset).map(|placed| &placed.record);
                ensure!(placed == Some(record), "{}: {offset} is {record:?}, sent was {placed:?}", topic.name);
            }
        }
        Ok(())
    }
}

fn is_cleaned(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "cleaned")
}

/// Kills the broker repeatedly, often while segments are being replaced. Returns the number of kills, and of those
/// during a replacement.
fn kill_repeatedly(fixture: &mut Fixture, seconds: u64, rng: &mut impl RngExt) -> Result<(usize, usize)> {
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut kills = 0;
    let mut during_replacement = 0;
    while Instant::now() < end {
        fixture.progress()?;
        thread::sleep(Duration::from_millis(rng.random_range(300..2500)));
        if rng.random_bool(0.7) {
            lockgate_harness::until(Duration::from_secs(20), "segments are replaced", || {
                fixture.replaces().then_some(())
            })?;
        }
        fixture.broker.kill()?;
        during_replacement += usize::from(fixture.replaces());
        kills += 1;
        fixture.broker.start_again()?;
    }
    fixture.progress()?;
    Ok((kills, during_replacement))
}

#[test]
fn compaction_and_retention_keep_and_remove_correct_records() -> Result<()> {
    let seed = lockgate_seed::seed();
    let mut fixture = Fixture::start()?;
    let draining = Arc::new(AtomicBool::new(false));
    let reading = Arc::new(AtomicBool::new(true));

    step("start producers and readers");
    let mut producers = Vec::new();
    let mut readers = Vec::new();
    for (topic, _, history) in &fixture.topics {
        for number in 0..topic.producers {
            let rng = keyed::rng(seed, producers.len());
            producers.push(keyed::start(&fixture.target, topic.name, topic.kind, history, rng, number, &draining));
        }
        let topic = *topic;
        let target = fixture.target.clone();
        let history = history.clone();
        let reading = reading.clone();
        readers.push(thread::spawn(move || topic.read_until_stopped(&target, &history, &reading)));
    }

    step("kill the broker under load");
    let (kills, during_replacement) =
        kill_repeatedly(&mut fixture, longer(LOAD_SECONDS), &mut keyed::rng(seed, usize::MAX))?;
    // On a busy machine the producers have not written enough by now.
    lockgate_harness::until(Duration::from_secs(120), "retention by size frees records", || {
        let mut by_size = fixture.topics.iter().filter(|(topic, ..)| topic.retention_bytes.is_some());
        by_size.all(|(.., history)| lock(history).log_start > 0).then_some(())
    })?;

    draining.store(true, Ordering::Relaxed);
    lockgate_harness::until(Duration::from_secs(30), "the producers finish", || {
        producers.iter().all(|thread| thread.is_finished()).then_some(())
    })
    .with_context(|| fixture.broker.log_tail())?;
    fixture.settle()?;
    reading.store(false, Ordering::Relaxed);
    for thread in producers.into_iter().chain(readers) {
        thread.join().map_err(|_| anyhow!("a load thread panicked"))?;
    }

    step("check the records");
    fixture.no_faults()?;
    fixture.account_for_all()?;
    ensure!(during_replacement > 0, "none of {kills} kills hit a segment replacement");
    println!("{kills} kills, {during_replacement} of them while segments were replaced");

    for (topic, _, history) in &fixture.topics {
        let history = lock(history);
        let records = history.placed.len();
        let aborted = history.doomed.len();
        println!("{}: {records} records ({aborted} aborted), log start {}", topic.name, history.log_start);
        ensure!(topic.kind != Kind::Transactional || aborted > 0, "nothing was aborted");
        ensure!(history.log_start > 0 || topic.retention_ms.is_none(), "{}: retention freed nothing", topic.name);
    }
    Ok(())
}
