//! Records are copied unchanged, consumer groups continue at their offsets, and no record is lost when MirrorMaker is
//! killed.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::TopicPartition;
use lockgate_harness::kcat::{Kcat, KcatRecord};
use lockgate_harness::operator::Operator;
use lockgate_harness::step;
use lockgate_harness::transaction::Transaction;

use super::fixture::{MirrorFixture, count};

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 3;
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// Number of records of each codec in each partition.
const RECORDS: usize = 60;
/// Records of a transaction.
const IN_TRANSACTION: usize = 5;
/// Number of records that a reader of committed records gets.
const ALL: usize = CODECS.len() * RECORDS * PARTITIONS as usize + IN_TRANSACTION;
/// A group with offsets in the middle of the topic, and one that has read everything.
const BEHIND: &str = "behind";
const CAUGHT_UP: &str = "caught-up";

/// Committed and aborted transactions, which leave gaps, then records with keys and headers in every codec.
fn fill(fixture: &MirrorFixture) -> Result<()> {
    for (round, commit) in [false, true, false].into_iter().enumerate() {
        Transaction::open(fixture.kafka.plaintext_address(), &format!("tx-{round}"), TOPIC, IN_TRANSACTION)?
            .end(commit)?;
    }
    for codec in CODECS {
        for partition in 0..PARTITIONS {
            let line = |i| format!("key-{}:{codec} {partition} {i}\n", i % 7);
            fixture.from.produce(TOPIC, partition, codec, &(0..RECORDS).map(line).collect::<String>())?;
        }
    }
    Ok(())
}

/// The records of each partition, in order, with everything but their offsets.
fn contents(records: &[KcatRecord]) -> BTreeMap<i32, Vec<KcatRecord>> {
    let mut contents: BTreeMap<i32, Vec<KcatRecord>> = BTreeMap::new();
    for record in records {
        contents.entry(record.partition).or_default().push(KcatRecord { offset: 0, ..record.clone() });
    }
    contents
}

fn committed(operator: &Operator, group: &str) -> Result<BTreeMap<i32, i64>> {
    let offsets = operator.wait(operator.admin().committed_offsets(group))?;
    offsets.into_iter().map(|(place, committed)| Ok((place.partition, committed?.offset))).collect()
}

/// Commits offsets in the middle of each partition on Kafka. Returns the offsets.
fn commit_midway(fixture: &MirrorFixture, source: &[KcatRecord]) -> Result<BTreeMap<i32, i64>> {
    let middle = |partition| {
        let own: Vec<_> = source.iter().filter(|record| record.partition == partition).collect();
        (partition, own[own.len() / 2].offset)
    };
    let middle: BTreeMap<i32, i64> = (0..PARTITIONS).map(middle).collect();
    let place = |partition| TopicPartition { topic: TOPIC.into(), partition };
    let offsets = middle.iter().map(|(&partition, &offset)| (place(partition), offset)).collect();
    let answers = fixture.at_kafka.wait(fixture.at_kafka.admin().commit_offsets(BEHIND, &offsets))?;
    answers.into_values().collect::<Result<(), _>>()?;
    Ok(middle)
}

/// The records that a reader gets, once there are this many.
fn read(kcat: &Kcat, wanted: usize) -> Option<Vec<KcatRecord>> {
    kcat.read(TOPIC).ok().filter(|found| found.len() >= wanted)
}

#[test]
fn migration_keeps_all_records_and_group_offsets() -> Result<()> {
    step("start both clusters and fill Kafka");
    let fixture = MirrorFixture::start()?;
    fixture.at_kafka.create_topic(TOPIC, PARTITIONS, &[])?;
    fixture.at_lockgate.create_topic(TOPIC, PARTITIONS, &[])?;
    fill(&fixture)?;
    fixture.admit_at_kafka(fixture.folder()?.path())?;
    fixture.admit_at_lockgate()?;
    let source = fixture.from.read(TOPIC)?;
    ensure!(source.len() == ALL, "{} records instead of {ALL} are on Kafka", source.len());
    let middle = commit_midway(&fixture, &source)?;
    ensure!(fixture.from.read_as(CAUGHT_UP, TOPIC)?.len() == ALL, "a group does not get everything on Kafka");

    step("copy the records");
    let mut mirror = fixture.mirror()?;
    let target = fixture.until(&mut mirror, "the records are copied", || read(&fixture.to, ALL))?;
    ensure!(contents(&target) == contents(&source), "the records differ from those on Kafka");

    step("translate the offsets");
    let all = contents(&target);
    let ends: BTreeMap<i32, i64> = all.iter().map(|(&partition, records)| (partition, records.len() as i64)).collect();
    let caught_up = fixture.until(&mut mirror, "the offsets of the caught-up group are exact", || {
        committed(&fixture.at_lockgate, CAUGHT_UP).ok().filter(|committed| *committed == ends).map(drop)
    });
    caught_up.with_context(|| format!("{:?} of {ends:?}", committed(&fixture.at_lockgate, CAUGHT_UP)))?;
    // MirrorMaker keeps few old offset mappings, and none for some partitions, where a group starts at the beginning.
    let translated = committed(&fixture.at_lockgate, BEHIND)?;

    step("resume the groups on Lockgate");
    // Consumers with lag miss no record, and only repeat records after the translated offset.
    let resumed = contents(&fixture.to.read_as(BEHIND, TOPIC)?);
    for (partition, all) in &all {
        let place = translated.get(partition).copied().unwrap_or(0);
        let middle = middle[partition];
        let done = source.iter().filter(|record| record.partition == *partition && record.offset < middle).count();
        ensure!((0..=done as i64).contains(&place), "{place} in {partition}, where {done} records had been read");
        ensure!(resumed[partition] == all[place as usize..], "the group does not resume at {place} in {partition}");
    }
    let again = fixture.to.read_as(CAUGHT_UP, TOPIC)?;
    ensure!(again.is_empty(), "a group that had read everything gets {again:?}");

    step("copy new records after a kill");
    // MirrorMaker is killed and restarted.
    drop(mirror);
    let late: Vec<String> = (0..PARTITIONS).map(|partition| format!("late {partition}")).collect();
    for (partition, value) in (0..).zip(&late) {
        fixture.from.produce(TOPIC, partition, "zstd", &format!("key:{value}\n"))?;
    }
    let mut mirror = fixture.mirror()?;
    let target = fixture.until(&mut mirror, "the new records are copied", || {
        let target = fixture.to.read(TOPIC).ok()?;
        late.iter().all(|value| count(&target, value) > 0).then_some(target)
    })?;
    for record in &source {
        ensure!(count(&target, record.value()) > 0, "{record:?} is lost");
    }
    let news = fixture.to.read_as(CAUGHT_UP, TOPIC)?;
    ensure!(late.iter().all(|value| count(&news, value) > 0), "{news:?}");
    mirror.stop()?;
    fixture.refused_nothing()
}
