//! An application of Kafka Streams writes with exactly-once to Apache Kafka while it and the brokers of both sides are
//! killed. After the promotion it continues on Lockgate.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use lockgate_client::admin::{AlterMode, NewTopic, OffsetSpec, TopicPartition};
use lockgate_extensions::{MirrorRequest, MirrorSecrets, MirrorState};
use lockgate_harness::arguments::{Brokers, KafkaNodes};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::{Process, stdout_of};
use lockgate_harness::kafka::{Kafka, KafkaNode, KafkaOptions};
use lockgate_harness::kcat::{Kcat, KcatRecord};
use lockgate_harness::mirrors::{TIMEOUT, plain_spec};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::streams::{Streams, check_numbers, output_tail};
use lockgate_harness::{longer, until};

use super::compare::{committed, last_values, same_at_common_offsets, same_records};

const INPUT: &str = "streams-counted-in";
const PLAIN: &str = "streams-numbered";
const COMPACTED: &str = "streams-latest";
const CHANGELOG: &str = "streams-numbering-numbers-changelog";
const REPARTITION: &str = "streams-numbering-numbers-repartition";
const GROUP: &str = "streams-numbering";
const PARTITIONS: i32 = 2;
/// Records of one run of the feeding program.
const FEED_RECORDS: &str = "500";
/// Compaction has to remove this many records from the start of a partition.
const REPLACED_RECORDS: i64 = 500;
/// The reading programs have to leave the processors to the others.
const READ_INTERVAL: Duration = Duration::from_secs(1);
const ATTEMPTS: usize = 3;

/// After a kill of Apache Kafka, Kafka Streams 4.3 sometimes stands still or loses records there, before it has moved.
#[derive(Debug)]
struct FailedOnKafka;

impl fmt::Display for FailedOnKafka {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("the application has failed on Apache Kafka")
    }
}

/// How the application ends on Apache Kafka.
#[derive(Clone, Copy)]
enum Stop {
    /// It keeps its state folder, whose offsets have to be right on Lockgate.
    Clean,
    /// It leaves a transaction open, and restores its state from the mirrored changelog.
    Kill,
}

#[test]
#[ignore = "minutes: make test-mirrors"]
fn streams_application_moves_to_a_single_broker() -> Result<()> {
    migrate(KafkaNodes(1), Brokers(1), Stop::Clean)
}

#[test]
#[ignore = "minutes: make test-mirrors"]
fn streams_application_moves_to_a_cluster() -> Result<()> {
    migrate(KafkaNodes(1), Brokers(3), Stop::Kill)
}

#[test]
#[ignore = "minutes: make test-mirrors"]
fn streams_application_moves_from_three_nodes() -> Result<()> {
    migrate(KafkaNodes(3), Brokers(1), Stop::Kill)
}

/// Begins again if the application has failed on Apache Kafka. No other failure is repeated.
fn migrate(KafkaNodes(kafka_nodes): KafkaNodes, Brokers(brokers): Brokers, stop: Stop) -> Result<()> {
    for _ in 1..ATTEMPTS {
        match Migration::start(kafka_nodes, brokers)?.run(stop) {
            Err(error) if error.is::<FailedOnKafka>() => println!("beginning again: {}", error.root_cause()),
            result => return result,
        }
    }
    Migration::start(kafka_nodes, brokers)?.run(stop)
}

/// The clients of one cluster.
struct Side {
    streams: Streams,
    kcat: Kcat,
    operator: Operator,
}

struct Migration {
    kafka: Vec<Kafka>,
    lockgate: Cluster,
    source: Side,
    target: Side,
    folder: tempfile::TempDir,
}

impl Migration {
    fn start(kafka_nodes: usize, brokers: usize) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let kafka = start_kafka(kafka_nodes, folder.path())?;
        // Node 1 is the controller, and is killed only if it is alone.
        let address = kafka[0].plaintext_address();
        let streams = Streams { bootstrap: address.to_string(), login: None };
        let source = Side { streams, kcat: Kcat::plain(address), operator: Operator::plain(address)? };

        let lockgate = Cluster::start(brokers, &Options::default())?;
        let first = &lockgate.brokers[0];
        let target = Side {
            streams: Streams { bootstrap: lockgate.bootstrap(), login: Some((first.ca_path(), admin_login(first)?)) },
            kcat: lockgate.kcat(&lockgate.bootstrap())?,
            operator: Operator::of(first)?,
        };
        Ok(Self { kafka, lockgate, source, target, folder })
    }

    fn run(mut self, stop: Stop) -> Result<()> {
        self.steps(stop).with_context(|| format!("{}\n{}", output_tail(&self.output()), self.lockgate.log_tails()))
    }

    fn steps(&mut self, stop: Stop) -> Result<()> {
        self.mirror_with_crashes(stop)?;
        self.compare()?;
        self.check_source_is_complete()?;
        self.go_on()
    }

    fn mirror_with_crashes(&mut self, stop: Stop) -> Result<()> {
        let compacted = [("cleanup.policy", "compact"), ("segment.ms", "2000"), ("min.cleanable.dirty.ratio", "0.01")];
        for (topic, configs) in [(INPUT, &[][..]), (PLAIN, &[]), (COMPACTED, &compacted)] {
            self.create_topic(topic, configs)?;
        }
        // This program feeds until it is killed, and sends each record once.
        let feeder = self.source.streams.start(&["Counting", "feed", &i32::MAX.to_string()], &self.output())?;
        let mut application = self.application(&self.source)?;
        self.wait_for_compaction_and_trim()?;

        let servers: Vec<_> = self.kafka.iter().map(Kafka::plaintext_address).collect();
        self.target.operator.create_mirror("kafka", plain_spec(&servers, &["streams-*"]), MirrorSecrets::default())?;
        for round in 0..longer::<usize>(2) {
            self.wait_for_progress()?;
            let count = self.lockgate.brokers.len();
            let victim = if count > 1 && round % 2 == 0 { self.lockgate.controller()? } else { round % count };
            self.lockgate.brokers[victim].kill()?;
            self.lockgate.brokers[victim].start_again()?;

            self.wait_for_progress()?;
            let victim = self.kafka.len().saturating_sub(1 + round % 2);
            self.kafka[victim].crash()?;

            self.wait_for_progress()?;
            drop(application);
            application = self.application(&self.source)?;
        }
        self.wait_for_progress()?;
        match stop {
            Stop::Clean => application.stop(TIMEOUT)?,
            Stop::Kill => drop(application),
        }
        drop(feeder);
        // The application has not processed these records, and will find them on Lockgate.
        self.feed(&self.source)?;

        let mirror = self.target.operator.mirror("kafka");
        mirror.send(|name| MirrorRequest::Promote { name, topics: Vec::new(), dry_run: false, force: false })?;
        let victim = if self.lockgate.brokers.len() > 1 { self.lockgate.controller()? } else { 0 };
        self.lockgate.brokers[victim].kill()?;
        self.lockgate.brokers[victim].start_again()?;
        let status = mirror.promoted()?;
        let promoted = status.topics.iter().filter(|topic| topic.state == MirrorState::Promoted);
        ensure!(promoted.count() == [INPUT, PLAIN, COMPACTED, CHANGELOG, REPARTITION].len(), "{status:#?}");
        Ok(())
    }

    /// Waits until Kafka has removed records, so that the mirror has to begin at an offset above 0 and gets compacted batches.
    fn wait_for_compaction_and_trim(&self) -> Result<()> {
        let first_offset = |topic| {
            let args = ["-C", "-t", topic, "-p", "0", "-o", "beginning", "-c", "1", "-q", "-f", "%o"];
            stdout_of(&mut self.source.kcat.command(&args)).ok()?.parse::<i64>().ok()
        };
        until(TIMEOUT, "Kafka has compacted and trimmed topics", || {
            std::thread::sleep(READ_INTERVAL);
            let starts = offsets(&self.source, REPARTITION, OffsetSpec::Earliest).ok()?;
            let is_compacted = |topic| first_offset(topic) > Some(REPLACED_RECORDS);
            (starts.iter().all(|start| *start > 0) && is_compacted(COMPACTED) && is_compacted(CHANGELOG)).then_some(())
        })
    }

    /// Waits until the application has written more, and the mirror has copied it.
    fn wait_for_progress(&self) -> Result<()> {
        let stable = || offsets(&self.source, PLAIN, OffsetSpec::LastStable).ok();
        let before = until(TIMEOUT, "Kafka has leaders", stable)?;
        let later = until(TIMEOUT, "the application writes", || {
            stable().filter(|now| now.iter().zip(&before).all(|(now, before)| *now > before + 200))
        })
        .context(FailedOnKafka)?;
        let mirror = self.target.operator.mirror("kafka");
        (0..).zip(later).try_for_each(|(partition, end)| mirror.reaches(PLAIN, partition, end).map(drop))
    }

    fn compare(&self) -> Result<()> {
        let source = &self.source;
        let target = &self.target;
        let input = same_records(&source.kcat, &target.kcat, INPUT)?.len();
        let output = same_records(&source.kcat, &target.kcat, PLAIN)?.len();
        ensure!(output < input, "not exercised: the application has no work left");
        let with_aborted = |side: &Side, topic| side.kcat.with("isolation.level=read_uncommitted").read(topic);
        ensure!(with_aborted(target, PLAIN)?.len() == output, "the mirror has aborted records");
        let aborted = with_aborted(source, PLAIN)?.len() - output;
        println!("{input} records of input, {output} of output and {aborted} aborted ones");

        for topic in [INPUT, PLAIN, COMPACTED, CHANGELOG, REPARTITION] {
            let expected = source.kcat.read(topic)?;
            let found = target.kcat.read(topic)?;
            let common = same_at_common_offsets(&expected, &found)?;
            println!("{topic}: both sides hold {common} offsets");
            if topic == REPARTITION {
                self.compare_repartition(&expected, common)?;
            } else {
                ensure!(common > 0 && last_values(&expected) == last_values(&found), "{topic} has other last values");
            }
            let ends = |side| offsets(side, topic, OffsetSpec::Latest);
            ensure!(ends(source)? == ends(target)?, "{topic} ends at {:?}, not at {:?}", ends(target), ends(source));
        }
        let expected = committed(&source.operator, GROUP)?;
        let found = committed(&target.operator, GROUP)?;
        ensure!(!expected.is_empty() && expected == found, "the group has the offsets {found:?}, not {expected:?}");
        Ok(())
    }

    /// Kafka checkpoints its log starts once a minute, so a crash brings purged records back. The mirror may lack
    /// those, but none that the application has yet to process. `common`: the number of offsets that both sides hold.
    fn compare_repartition(&self, source: &[KcatRecord], common: usize) -> Result<()> {
        let starts = offsets(&self.target, REPARTITION, OffsetSpec::Earliest)?;
        let source_starts = offsets(&self.source, REPARTITION, OffsetSpec::Earliest)?;
        println!("{REPARTITION} starts at {starts:?}, and its source at {source_starts:?}");
        let group = committed(&self.source.operator, GROUP)?;
        for (partition, start) in starts.iter().enumerate() {
            let (next, _) = group.get(&format!("{REPARTITION}-{partition}")).context("no committed offset")?;
            ensure!(start <= next, "{REPARTITION}-{partition} starts at {start}, but the application is at {next}");
        }
        let expected = source.iter().filter(|record| record.offset >= starts[record.partition as usize]).count();
        ensure!(common == expected, "{REPARTITION} has {common} of the {expected} records from {starts:?} on");
        Ok(())
    }

    /// Without this check, a record that the application has lost before the move would look like a loss of Lockgate.
    fn check_source_is_complete(&self) -> Result<()> {
        let source = &self.source;
        let input = source.kcat.read(INPUT)?.len();
        let output = source.kcat.read(PLAIN)?.len();
        let waiting = unprocessed(source, INPUT)? + unprocessed(source, REPARTITION)?;
        if output + waiting != input {
            let error = anyhow!("on Apache Kafka, {output} of {input} records are numbered and {waiting} wait");
            return Err(error.context(FailedOnKafka));
        }
        Ok(())
    }

    /// Continues the application on Lockgate, without Kafka. The second start restores the state from mirrored and new records.
    fn go_on(&mut self) -> Result<()> {
        self.kafka.clear();
        for _ in 0..2 {
            let _application = self.application(&self.target)?;
            self.feed(&self.target)?;
            let input = self.target.kcat.read(INPUT)?;
            // A duplicate cannot follow: it would precede the output of the last records.
            let output = until(TIMEOUT, "all records are numbered", || {
                std::thread::sleep(READ_INTERVAL);
                self.target.kcat.read(PLAIN).ok().filter(|output| output.len() >= input.len())
            });
            let output = output.with_context(|| format!("{:?}", self.explain_missing_output(&input)))?;
            check_numbers(&input, &output)?;
            println!("{} records are numbered once", output.len());
        }
        Ok(())
    }

    /// Tells lost records from those that wait for the application, or for the end of a transaction.
    fn explain_missing_output(&self, input: &[KcatRecord]) -> Result<String> {
        let target = &self.target;
        let numbers = check_numbers(input, &target.kcat.read(PLAIN)?).map_err(|error| error.to_string());
        let waiting = unprocessed(target, INPUT)? + unprocessed(target, REPARTITION)?;
        let stable = offsets(target, PLAIN, OffsetSpec::LastStable)?;
        let ends = offsets(target, PLAIN, OffsetSpec::Latest)?;
        Ok(format!("{numbers:?}; {waiting} records wait; the output is stable up to {stable:?} and ends at {ends:?}"))
    }

    fn create_topic(&self, name: &str, configs: &[(&str, &str)]) -> Result<()> {
        let topic = [NewTopic {
            name: name.to_owned(),
            partitions: Some(PARTITIONS),
            replication_factor: Some(self.kafka.len() as i16),
            configs: configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        }];
        let operator = &self.source.operator;
        until(TIMEOUT, "all nodes have joined", || {
            operator.wait(operator.admin().create_topics(&topic, AlterMode::Apply)).ok()?.remove(name)?.ok()
        })
        .map(drop)
    }

    fn application(&self, side: &Side) -> Result<Process> {
        let state = self.folder.path().join("state").display().to_string();
        side.streams.start(&["Numbering", &state], &self.output())
    }

    fn feed(&self, side: &Side) -> Result<()> {
        let mut feeder = side.streams.start(&["Counting", "feed", FEED_RECORDS], &self.output())?;
        feeder.succeeds(TIMEOUT, "the records are written")
    }

    /// The file with the output of all Java programs.
    fn output(&self) -> PathBuf {
        self.folder.path().join("output")
    }
}

fn start_kafka(count: usize, folder: &Path) -> Result<Vec<Kafka>> {
    let first = KafkaNode::first(folder)?;
    let properties =
        ["log.cleaner.backoff.ms=500", "log.cleaner.dedupe.buffer.size=4194304", "auto.create.topics.enable=false"];
    let start = |id| {
        let node = (count > 1).then(|| KafkaNode { id, ..first.clone() });
        Kafka::start_quickly(&KafkaOptions { properties: properties.map(String::from).into(), node, ..<_>::default() })
    };
    (1..=count).map(start).collect()
}

/// The number of records behind the offsets that the application has committed.
fn unprocessed(side: &Side, topic: &str) -> Result<usize> {
    let group = committed(&side.operator, GROUP)?;
    let mut count = 0;
    for record in side.kcat.read(topic)? {
        let (next, _) = group.get(&format!("{topic}-{}", record.partition)).context("no committed offset")?;
        if record.offset >= *next {
            count += 1;
        }
    }
    Ok(count)
}

fn offsets(side: &Side, topic: &str, which: OffsetSpec) -> Result<Vec<i64>> {
    let partitions: Vec<_> =
        (0..PARTITIONS).map(|partition| TopicPartition { topic: topic.into(), partition }).collect();
    let offsets = side.operator.wait(side.operator.admin().list_offsets(&partitions, which))?;
    Ok(offsets.into_values().collect::<Result<_, _>>()?)
}
