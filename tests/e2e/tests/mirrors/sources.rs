//! The newest and the oldest Apache Kafka as sources: records of all kinds, open transactions, and changes of topics.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AlterMode, Alteration, ConfigChange, ConfigResource, NewPartitions};
use lockgate_extensions::{MirrorRequest, MirrorSecrets, MirrorSpec, MirrorState, MirrorStatus};
use lockgate_harness::arguments::{Offset, PartitionIndex, Partitions, RecordCount};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::kafka::{Kafka, OldestKafka};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::mirrors::{TIMEOUT, plain_spec};
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{delete_records, log_start};
use lockgate_harness::transaction::Transaction;
use lockgate_harness::until;
use lockgate_harness::wire::Connection;

use super::compare::{committed, same_records, values};

pub(super) const TOPIC: &str = "orders";
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// The log start offset, which is in the middle of the first batch.
const LOG_START: i64 = 7;
const GROUP: &str = "billing";
/// A topic with the broker's timestamps.
const STAMPED: &str = "stamped";
const LATE_TOPIC: &str = "late";
const RECREATED: &str = "recreated";

/// Creates a topic whose partition 0 begins above offset 0, has batches of all codecs and transactions of both outcomes,
/// and ends with an aborted one.
pub(super) fn fill(kafka: SocketAddr) -> Result<()> {
    Operator::plain(kafka)?.create_topic(TOPIC, Partitions(2), &[("retention.ms", "-1")])?;
    for codec in CODECS {
        let lines: String = (0..20).map(|index| format!("key-{}:{codec} record number {index}\n", index % 7)).collect();
        Kcat::plain(kafka).produce(TOPIC, PartitionIndex(0), codec, &lines)?;
    }
    for (round, commit) in [false, true, false].into_iter().enumerate() {
        Transaction::open(kafka, &format!("mirrored-{round}"), TOPIC, RecordCount(5))?.end(commit)?;
    }
    delete_records(&mut Connection::plain(kafka)?, TOPIC, LOG_START)?;
    // Kafka writes the markers after its response.
    until(TIMEOUT, "the committed transaction can be read", || {
        Kcat::plain(kafka).read(TOPIC).ok()?.iter().any(|record| record.key.is_none()).then_some(())
    })
}

#[test]
#[ignore = "waits for many rounds of the mirror: make test-mirrors"]
fn mirror_follows_apache_kafka() -> Result<()> {
    let kafka = Kafka::shared()?;
    follow(kafka.plaintext_address())
}

#[test]
#[ignore = "starts Apache Kafka 2.8 and ZooKeeper: make test-mirrors"]
fn mirror_follows_the_oldest_kafka() -> Result<()> {
    let kafka = OldestKafka::start()?;
    follow(kafka.address())
}

fn follow(kafka: SocketAddr) -> Result<()> {
    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let pair = Pair::new(kafka, broker.plaintext_address())?;
    let result = pair.copies_records().and_then(|()| pair.follows_changes()).and_then(|()| pair.promotes());
    result.with_context(|| broker.log_tail())
}

struct Pair {
    kafka: SocketAddr,
    lockgate: SocketAddr,
    source: Operator,
    target: Operator,
    from: Kcat,
    to: Kcat,
}

impl Pair {
    fn new(kafka: SocketAddr, lockgate: SocketAddr) -> Result<Self> {
        let source = Operator::plain(kafka)?;
        let target = Operator::plain(lockgate)?;
        Ok(Self { kafka, lockgate, source, target, from: Kcat::plain(kafka), to: Kcat::plain(lockgate) })
    }

    fn copies_records(&self) -> Result<()> {
        fill(self.kafka)?;
        for (topic, configs) in [(STAMPED, &[("message.timestamp.type", "LogAppendTime")][..]), (RECREATED, &[])] {
            self.source.create_topic(topic, Partitions(1), configs)?;
            self.from.produce(topic, PartitionIndex(0), "lz4", "a:1\nb:2\n")?;
        }
        let spec = MirrorSpec { follow_retention: true, ..plain_spec(&[self.kafka], &["*"]) };
        self.target.create_mirror("kafka", spec, MirrorSecrets::default())?;
        for topic in [TOPIC, STAMPED, RECREATED] {
            self.has_same_records(topic)?;
        }
        ensure!(self.log_start()? == LOG_START, "the log starts at {:?}", self.log_start());
        Ok(())
    }

    fn follows_changes(&self) -> Result<()> {
        let source = &self.source;
        let mirror = self.target.mirror("kafka");
        source.create_topic(LATE_TOPIC, Partitions(1), &[])?;
        self.from.produce(LATE_TOPIC, PartitionIndex(0), "none", "a:1\n")?;
        let more = [NewPartitions { topic: TOPIC.to_owned(), total: 3 }];
        source
            .wait(source.admin().create_partitions(&more, AlterMode::Apply))?
            .into_values()
            .collect::<Result<(), _>>()?;
        until(TIMEOUT, "the partition is added", || {
            self.from.produce(TOPIC, PartitionIndex(2), "none", "a:added\n").ok()
        })?;
        let resource = ConfigResource::Topic(TOPIC.to_owned());
        let changes = vec![("max.message.bytes".to_owned(), ConfigChange::Set("2000000".to_owned()))];
        let alteration = [Alteration { resource: resource.clone(), changes }];
        source
            .wait(source.admin().alter_configs(&alteration, AlterMode::Apply))?
            .into_iter()
            .try_for_each(|(_, result)| result)?;
        delete_records(&mut Connection::plain(self.kafka)?, TOPIC, Offset(50))?;

        self.has_same_records(LATE_TOPIC)?;
        self.has_same_records(TOPIC)?;
        ensure!(self.log_start()? == 50, "the log starts at {:?}", self.log_start());
        until(TIMEOUT, "the config is copied", || {
            let described = self.target.wait(self.target.admin().describe_configs(std::slice::from_ref(&resource)));
            let entries = described.ok()?.pop()?.1.ok()?;
            entries.iter().any(|entry| entry.name == "max.message.bytes" && entry.has_value("2000000")).then_some(())
        })?;

        // The new topic is longer, and the mirror does not see it missing: only its id tells it from the old one.
        mirror.send(|name| MirrorRequest::Pause { name })?;
        source.wait(source.admin().delete_topics(&[RECREATED]))?.into_values().collect::<Result<(), _>>()?;
        until(TIMEOUT, "the topic is created again", || source.create_topic(RECREATED, Partitions(1), &[]).ok())?;
        self.from.produce(RECREATED, PartitionIndex(0), "none", "a:3\nb:4\nc:5\n")?;
        mirror.send(|name| MirrorRequest::Resume { name })?;
        let status = mirror.until("the topic is stopped", |status| state(status, RECREATED) == MirrorState::Stopped)?;
        let kept = self.to.read(RECREATED)?;
        ensure!(values(&kept) == ["1", "2"], "{kept:?}\n{status:#?}");
        mirror.send(|name| MirrorRequest::Failover { name, topics: vec![RECREATED.to_owned()] }).map(drop)
    }

    fn promotes(&self) -> Result<()> {
        let mirror = self.target.mirror("kafka");
        self.from.read_as(GROUP, TOPIC)?;
        let open = Transaction::open(self.kafka, "mirrored-open", TOPIC, RecordCount(5))?;
        mirror.send(|name| MirrorRequest::Promote { name, topics: Vec::new(), dry_run: false, force: false })?;
        let status = mirror.until("the promotion waits for the transaction", |status| {
            status.topics.iter().any(|topic| topic.reason.as_ref().is_some_and(|reason| reason.contains("transaction")))
        })?;
        ensure!(state(&status, TOPIC) == MirrorState::Promoting, "{status:#?}");
        open.commit()?;
        mirror.until("the mirror has ended", |status| status.state.is_final())?;

        same_records(&self.from, &self.to, TOPIC)?;
        let expected = committed(&self.source, GROUP)?;
        let found = committed(&self.target, GROUP)?;
        ensure!(!expected.is_empty() && expected == found, "the group has the offsets {found:?}, not {expected:?}");
        Transaction::open(self.lockgate, "mirrored-open", TOPIC, RecordCount(1))?.commit()?;
        let read = self.to.read_as(GROUP, TOPIC)?;
        ensure!(read.len() == 6, "the group does not get the last two transactions: {read:?}");
        Ok(())
    }

    fn has_same_records(&self, topic: &str) -> Result<()> {
        let compare = || same_records(&self.from, &self.to, topic);
        until(TIMEOUT, "the records are copied", || compare().ok())
            .with_context(|| format!("{:?}\n{:#?}", compare().err(), self.target.mirror("kafka").status()))
            .map(drop)
    }

    fn log_start(&self) -> Result<i64> {
        log_start(&mut Connection::plain(self.lockgate)?, TOPIC)
    }
}

fn state(status: &MirrorStatus, topic: &str) -> MirrorState {
    status.topics.iter().find(|found| found.name == topic).map_or(MirrorState::Skipped, |found| found.state)
}
