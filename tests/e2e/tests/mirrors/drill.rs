//! The drill of docs/disaster-recovery.md between two clusters: failover, work, the way back, and a person's mistakes.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use lockgate_extensions::MirrorRequest;
use lockgate_harness::arguments::{Brokers, CodeBlock, Offset, PartitionIndex, Partitions, RecordCount};
use lockgate_harness::batch::now_ms;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::kcat::{Kcat, KcatRecord};
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::delete_records;
use lockgate_harness::transaction::Transaction;
use lockgate_harness::{step, until};

use super::compare::{committed, same_records, values};

const ORDERS: &str = "orders";
const PAYMENTS: &str = "payments";
const GROUP: &str = "billing";

struct Region {
    cluster: Cluster,
    operator: Operator,
    kcat: Kcat,
}

impl Region {
    fn start(Brokers(brokers): Brokers) -> Result<Self> {
        let top = vec!["topic_deletion_grace_ms = 86400000".to_owned()];
        let options = Options { plaintext: true, top, cluster: vec!["shards = 2".to_owned()], ..Options::default() };
        let cluster = Cluster::of_folder(brokers, |_| options.clone())?;
        cluster.settled()?;
        // A retry after a change of the leader must not repeat a record.
        let kcat = cluster.kcat(&cluster.bootstrap())?.with("enable.idempotence=true");
        Ok(Self { operator: Operator::of(&cluster.brokers[0])?, kcat, cluster })
    }

    fn write(&self, topic: &str, value: &str) -> Result<()> {
        self.kcat.produce(topic, PartitionIndex(0), "zstd", &format!("key:{value}\n"))
    }

    /// The consumer reads these records and no others, and commits.
    fn consumes(&self, expected: &[&str]) -> Result<()> {
        has_values(&self.kcat.read_as(GROUP, ORDERS)?, expected)
    }

    fn topics(&self) -> Result<Vec<(String, String)>> {
        let topics = self.operator.wait(self.operator.admin().list_topics())?.into_iter();
        Ok(topics.filter(|topic| !topic.internal).map(|topic| (topic.name, format!("{:?}", topic.topic_id))).collect())
    }
}

struct Drill {
    primary: Region,
    standby: Region,
    page: Guide,
    folder: tempfile::TempDir,
}

#[test]
fn drill_fails_over_goes_back_and_undoes_mistakes() -> Result<()> {
    let page = Guide::read("docs/disaster-recovery.md")?;
    let folder = tempfile::tempdir()?;
    let mut drill = Drill { primary: Region::start(Brokers(2))?, standby: Region::start(Brokers(1))?, page, folder };
    let result = drill.set_up().and_then(|()| drill.fail_over()).and_then(|()| drill.go_back());
    result.and_then(|()| drill.undo_mistakes()).with_context(|| {
        format!("primary: {}\nstandby: {}", drill.primary.cluster.log_tails(), drill.standby.cluster.log_tails())
    })
}

impl Drill {
    /// Runs one block of a section, and returns its output.
    fn run(&self, heading: &str, CodeBlock(block): CodeBlock) -> Result<String> {
        let blocks = self.page.section(heading)?.blocks("shell");
        self.shell(blocks.get(block).with_context(|| format!("{heading} has no block {block}"))?)
    }

    fn shell(&self, commands: &str) -> Result<String> {
        let [primary, standby] = [&self.primary, &self.standby].map(|region| region.cluster.bucket());
        let primary = primary.display();
        let standby = standby.display();
        let time = std::fs::read_to_string(self.folder.path().join("time")).unwrap_or_default();
        shell(self.folder.path(), &format!("PRIMARY=file://{primary} STANDBY=file://{standby} TIME={time}\n{commands}"))
    }

    fn set_up(&self) -> Result<()> {
        step("set up the standby");
        let primary = &self.primary;
        let standby = &self.standby;
        for topic in [ORDERS, PAYMENTS] {
            primary.operator.create_topic(topic, Partitions(2), &[])?;
            primary.write(topic, "one")?;
            primary.write(topic, "two")?;
        }
        primary.consumes(&["one", "two"])?;
        primary.write(ORDERS, "three")?;
        self.run("## A machine or a zone", CodeBlock(0))?;
        self.run("### Set up a standby", CodeBlock(0))?;

        let mirror = standby.operator.mirror("standby");
        mirror.reaches(ORDERS, PartitionIndex(0), Offset(3))?;
        mirror.reaches(PAYMENTS, PartitionIndex(0), Offset(2))?;
        let expected = committed(&primary.operator, GROUP)?;
        until(TIMEOUT, "the offsets are copied", || {
            committed(&standby.operator, GROUP).ok().filter(|found| *found == expected)
        })?;
        ensure!(standby.write(ORDERS, "early").is_err(), "a mirrored topic accepts a producer");
        self.run("### Set up a standby", CodeBlock(1)).map(drop)
    }

    fn fail_over(&mut self) -> Result<()> {
        step("lose the primary");
        // The last payment does not reach the standby before the region fails.
        self.standby.cluster.brokers[0].kill()?;
        self.primary.write(PAYMENTS, "stranded")?;
        self.primary.cluster.brokers.iter_mut().try_for_each(Broker::kill)?;
        self.standby.cluster.brokers[0].start_again()?;

        step("fail over");
        let began = Instant::now();
        let report = self.run("### Fail over", CodeBlock(0))?;
        println!("the failover took {:?}:\n{report}", began.elapsed());
        let standby = &self.standby;
        standby.write(ORDERS, "four")?;
        standby.consumes(&["three", "four"])?;
        // Its aborted record and its marker are offsets that the way back has to skip.
        Transaction::open(standby.cluster.brokers[0].plaintext_address(), "aborted", ORDERS, RecordCount(1))?
            .abort()?;
        standby.write(PAYMENTS, "three")?;

        step("an open transaction keeps the recipe from deleting the topic");
        // The standby stands in for the primary, because a `Transaction` needs a cluster of one broker.
        let open = Transaction::open(standby.cluster.brokers[0].plaintext_address(), "open", PAYMENTS, RecordCount(1))?;
        let recipe = self.page.section("### Check the primary")?.blocks("shell").pop().context("no recipe")?;
        let result = self.shell(&format!("set +e; PRIMARY=$STANDBY\n{recipe}"));
        ensure!(result.is_err(), "the recipe has passed an open transaction: {result:?}");
        open.abort()?;

        standby.operator.create_topic("returns", Partitions(1), &[])?;
        standby.write("returns", "one")
    }

    fn go_back(&mut self) -> Result<()> {
        step("check the primary");
        self.primary.cluster.brokers.iter_mut().try_for_each(Broker::launch)?;
        self.primary.cluster.brokers.iter_mut().try_for_each(Broker::wait_ready)?;
        self.primary.cluster.settled()?;
        let primary = &self.primary;
        let standby = &self.standby;
        let old_topics = primary.topics()?;
        let standby_topics = standby.topics()?;

        let plan = self.run("### Check the primary", CodeBlock(0))?;
        ensure!(plan.contains("payments-back") && !plan.contains("orders-back"), "{plan}");
        self.run("### Check the primary", CodeBlock(1))?;

        step("go back to the primary");
        self.run("### Go back", CodeBlock(0))?;
        ensure!(primary.write(ORDERS, "early").is_err(), "a topic that continues in place accepts a producer");
        standby.write(ORDERS, "five")?;
        standby.consumes(&["five"])?;
        standby.write(ORDERS, "six")?;
        self.run("### Go back", CodeBlock(1))?;

        let topics = primary.topics()?;
        ensure!(topics.len() == 3 && topics[0] == old_topics[0], "orders was not continued in place: {topics:?}");
        has_values(&same_records(&standby.kcat, &primary.kcat, PAYMENTS)?, &["one", "two", "three", "stranded"])?;
        same_records(&standby.kcat, &primary.kcat, ORDERS)?;
        same_records(&standby.kcat, &primary.kcat, "returns")?;
        primary.write(ORDERS, "seven")?;
        primary.consumes(&["six", "seven"])?;

        step("make the standby follow again");
        let resumed = standby.operator.mirror("standby").send(|name| MirrorRequest::Resume { name });
        ensure!(resumed.is_err(), "a mirror that has failed over was resumed: {resumed:?}");
        self.run("### Go back", CodeBlock(2))?;
        let end = primary.kcat.read(ORDERS)?.last().context("no records")?.offset + 1;
        standby.operator.mirror("standby").reaches(ORDERS, PartitionIndex(0), end)?;
        same_records(&primary.kcat, &standby.kcat, ORDERS)?;
        ensure!(standby.topics()? == standby_topics, "the standby has other topics: {:?}", standby.topics());
        let expected = committed(&primary.operator, GROUP)?;
        until(TIMEOUT, "the offsets are copied again", || {
            committed(&standby.operator, GROUP).ok().filter(|found| *found == expected)
        })
        .map(drop)
    }

    fn undo_mistakes(&self) -> Result<()> {
        step("restore a deleted topic");
        let primary = &self.primary;
        let standby = &self.standby;
        let good = primary.kcat.read(ORDERS)?;
        self.shell("date -u +%FT%T.%3NZ >time")?;
        let time = now_ms();
        until(TIMEOUT, "the clock has moved on", || (now_ms() > time).then_some(()))?;

        self.shell("lockgate --cluster $PRIMARY topic delete orders --yes")?;
        ensure!(standby.kcat.read(ORDERS)? == good, "the standby has lost the deleted topic");
        self.run("### A deleted topic", CodeBlock(0))?;
        primary.write(ORDERS, "wrong")?;
        primary.consumes(&["wrong"])?;
        let all = primary.kcat.read(ORDERS)?;
        let end = all.last().context("no records")?.offset + 1;
        standby.operator.mirror("standby").reaches(ORDERS, PartitionIndex(0), end)?;

        step("undo wrong records");
        self.run("### Wrong records", CodeBlock(0))?;
        has_records(&primary.kcat, "orders-restored", &good)?;
        primary.write("orders-restored", "right")?;

        step("recover deleted records");
        let mut connections = (0..2).map(|number| primary.cluster.connect(number)).collect::<Result<Vec<_>>>()?;
        until(TIMEOUT, "the leader deletes the records", || {
            connections.iter_mut().find_map(|connection| delete_records(connection, ORDERS, end).ok())
        })?;
        primary.write(ORDERS, "eight")?;
        standby.operator.mirror("standby").reaches(ORDERS, PartitionIndex(0), end + 1)?;
        self.run("### Deleted records", CodeBlock(0))?;
        has_records(&primary.kcat, "orders-recovered", &[all, primary.kcat.read(ORDERS)?].concat())
    }
}

fn has_values(records: &[KcatRecord], expected: &[&str]) -> Result<()> {
    ensure!(values(records) == expected, "expected {expected:?}: {records:#?}");
    Ok(())
}

/// A topic has these records of another one.
fn has_records(kcat: &Kcat, topic: &str, expected: &[KcatRecord]) -> Result<()> {
    let expected: Vec<_> = expected.iter().map(|record| KcatRecord { topic: topic.into(), ..record.clone() }).collect();
    let found = kcat.read(topic)?;
    ensure!(found == expected, "{found:#?} instead of {expected:#?}");
    Ok(())
}
