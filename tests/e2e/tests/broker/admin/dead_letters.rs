//! Dead letter topics of share groups on a single broker.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::broker::Options;
use lockgate_harness::until;

use super::Fixture;
use super::offsets::{column, words};
use super::records::{as_admin, as_guest, fails, start, succeeds};

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "errors.deadletterqueue.topic.name=dlq.jobs";
const COPIES: &str = "errors.deadletterqueue.copy.record.enable=true";
const ACCEPTS: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");
const REJECTED: &str = "Offset rejected by client.";
const EXHAUSTED: &str = "Offset delivery count exceeded the threshold.";

/// The group is "jobs", and its dead letter topic "dlq.jobs".
impl Fixture {
    /// Writes records `KEY:VALUE` with a header to partition 0.
    fn write(&self, topic: &str, lines: &str) -> Result<()> {
        let command = as_admin(&self.broker, &words(&format!("produce {topic} --partition 0 -K : -H own=header")))?;
        succeeds(command, lines.as_bytes()).map(drop)
    }

    /// Gets one record of "open-b", which has to have this value.
    fn acknowledge(&self, value: &str, how: &str) -> Result<()> {
        self.prints(&format!("consume open-b -g jobs --share -b -n 1 -f %v --acknowledge {how}"), value)
    }

    fn await_metric(&self, name: &str, value: u64) -> Result<()> {
        let line = format!("\nlockgate_share_{name}{{group=\"jobs\",topic=\"open-b\"}} {value}\n");
        until(TIMEOUT, line.trim(), || self.broker.metrics().ok()?.contains(&line).then_some(()))
    }

    fn await_log(&self, text: &str) -> Result<()> {
        let logged = until(TIMEOUT, text, || self.broker.log_text().contains(text).then_some(()));
        logged.with_context(|| self.broker.log_tail())
    }

    /// The smallest start offset.
    fn start_offset(&self) -> Result<Option<i64>> {
        let starts = column(&self.json("group describe jobs")?[0]["offsets"], "committed");
        Ok(serde_json::from_value::<Vec<i64>>(starts)?.into_iter().min())
    }

    /// Waits for the start offset, and then expects the letters at once.
    fn expect_letters(&self, start: i64, expected: &[String]) -> Result<()> {
        until(TIMEOUT, "the records are archived", || (self.start_offset().ok()? == Some(start)).then_some(()))?;
        let (found, _) = self.run(r"consume dlq.jobs -b -e --null-marker - -f %k:%v,%h\n")?;
        ensure!(found.lines().eq(expected), "{found}");
        Ok(())
    }
}

fn letter(record: &str, topic: &str, offset: i64, deliveries: i16, message: &str) -> String {
    format!(
        "{record},__dlq.errors.topic={topic},__dlq.errors.partition=0,__dlq.errors.offset={offset},\
         __dlq.errors.group=jobs,__dlq.errors.delivery.count={deliveries},__dlq.errors.message={message}"
    )
}

#[test]
fn rejected_and_exhausted_records_get_dead_letters() -> Result<()> {
    let tables = vec!["[share_groups]".to_owned(), "auto_create_dead_letter_topics = true".to_owned()];
    let fixture = Fixture::with_options(&Options { tables, ..Options::default() })?;
    fixture.run(&format!("config set --group jobs {TOPIC} share.delivery.count.limit=2"))?;
    fixture.write("open-b", "1:a\n2:b\n3:c\n")?;
    fixture.acknowledge("a", "reject")?;
    let mut letters = vec![letter("-:-", "open-b", 0, 1, REJECTED)];
    fixture.expect_letters(1, &letters)?;

    fixture.run(&format!("config set --group jobs {COPIES}"))?;
    for (value, how) in [("b", "accept"), ("c", "release"), ("c", "release")] {
        fixture.acknowledge(value, how)?;
    }
    letters.push(letter("3:c", "open-b", 2, 2, EXHAUSTED));
    fixture.expect_letters(3, &letters)?;

    fixture.run("config set --topic dlq.jobs max.message.bytes=1000 compression.type=zstd")?;
    fixture.run("config set --topic open-b compression.type=lz4")?;
    fixture.write("open-b", &format!("4:{}\n5:e\n", "d".repeat(1_000)))?;
    fixture.run("consume open-b -g jobs -n 2 --acknowledge reject")?;
    letters.extend([letter("-:-", "open-b", 3, 1, REJECTED), letter("5:e", "open-b", 4, 1, REJECTED)]);
    fixture.expect_letters(5, &letters)?;
    let counts = [("accepted_records", 1), ("rejected_records", 3), ("exhausted_records", 1), ("redeliveries", 1)];
    counts.into_iter().try_for_each(|(name, value)| fixture.await_metric(&format!("{name}_total"), value))?;
    fixture.await_metric("dead_letters_total", 4)
}

#[test]
fn record_waits_for_its_dead_letter_also_after_a_crash() -> Result<()> {
    let mut fixture = Fixture::start()?;
    fixture.run(&format!("config set --group jobs {TOPIC}"))?;
    fixture.write("open-b", "1:a\n2:b\n")?;
    fixture.acknowledge("a", "reject")?;
    fixture.await_log("the dead letter topic does not exist")?;
    fixture.operator.topic("dlq.jobs", 1, &[("cleanup.policy", "compact")])?;
    fixture.await_log("does not accept dead letters")?;

    fixture.broker.kill()?;
    fixture.broker.start_again()?;
    fixture.run(&format!("config set --topic dlq.jobs {}=true", ACCEPTS.0))?;
    fixture.acknowledge("b", "accept")?;
    fixture.await_log("a compacted topic needs keys")?;
    fixture.await_metric("dead_letters_pending", 1)?;
    fixture.expect_letters(0, &[])?;
    fixture.run("config set --topic dlq.jobs cleanup.policy=delete")?;
    fixture.expect_letters(2, &[letter("-:-", "open-b", 0, 1, REJECTED)])?;
    fixture.await_metric("dead_letters_pending", 0)
}

#[test]
fn dead_letters_end_with_their_config_offsets_or_group() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.operator.topic("dlq.jobs", 1, &[])?;
    fixture.write("open-b", "1:a\n2:b\n")?;
    let accept = |value: bool| fixture.run(&format!("config set --topic dlq.jobs {}={value}", ACCEPTS.0));
    for (value, ending) in [
        ("a", "group delete jobs"),
        ("a", "group delete-offsets jobs -t open-b"),
        ("a", "group reset-offsets jobs --to-offset 1"),
        ("b", "config delete --group jobs errors.deadletterqueue.topic.name"),
    ] {
        fixture.run(&format!("config set --group jobs {TOPIC}"))?;
        accept(false)?;
        fixture.acknowledge(value, "reject")?;
        fixture.await_metric("dead_letters_pending", 1)?;
        fixture.run(ending)?;
        accept(true)?;
        fixture.await_metric("dead_letters_pending", 0).context(ending)?;
    }
    fixture.expect_letters(2, &[])
}

#[test]
fn dead_letters_need_the_rights_of_the_user_who_configures_them() -> Result<()> {
    let fixture = Fixture::start()?;
    let allow = |resource, name, operation| fixture.operator.allow("guest", resource, name, &[operation]);
    let set = |config: &str| as_guest(&fixture.broker, &words(&format!("config set --group jobs {config}")));
    fixture.operator.topic("dlq.jobs", 1, &[ACCEPTS])?;
    fixture.write("open-b", "1:a\n")?;
    fixture.run("group reset-offsets jobs --share -t open-b --to-earliest")?;
    allow(AclResourceType::Group, "jobs", AclOperation::AlterConfigs)?;
    fails(start(set(TOPIC)?, b"")?, &["needs Write on the dead letter topic"])?;
    allow(AclResourceType::Topic, "dlq.", AclOperation::Write)?;
    succeeds(set(TOPIC)?, b"")?;
    fails(start(set(COPIES)?, b"")?, &["needs Read on all topics that the group reads"])?;
    allow(AclResourceType::Topic, "open-b", AclOperation::Read)?;
    succeeds(set(COPIES)?, b"")?;
    for (topic, reason) in [("__consumer_offsets", "must not start with"), ("_schemas", "schema registry")] {
        fixture.refuses(&format!("config set --group jobs errors.deadletterqueue.topic.name={topic}"), reason)?;
    }
    fixture.acknowledge("a", "reject")?;
    let mut letters = vec![letter("1:a", "open-b", 0, 1, REJECTED)];
    fixture.expect_letters(1, &letters)?;

    // The group subscribes to a topic that the user may not read.
    fixture.operator.topic("salaries", 1, &[])?;
    fixture.write("salaries", "alice:100\n")?;
    fixture.prints("consume salaries -g jobs -b -n 1 -f %v --acknowledge reject", "100")?;
    letters.push(letter("-:-", "salaries", 0, 1, REJECTED));
    fixture.expect_letters(1, &letters)?;
    fixture.await_log("dead letters written without copies")
}
