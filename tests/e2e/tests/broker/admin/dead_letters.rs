//! Dead letter topics of share groups on a single broker.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{DeliveryCount, Offset, Partitions, StartOffset};
use lockgate_harness::broker::Options;
use lockgate_harness::{step, until};
use serde_json::json;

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

    /// Runs a command that succeeds with this warning, or without any if it is empty.
    fn warns(&self, line: &str, warning: &str) -> Result<()> {
        let (_, warnings) = self.run(line)?;
        ensure!(warnings.contains(warning) && warnings.is_empty() == warning.is_empty(), "{line}: {warnings}");
        Ok(())
    }

    /// The smallest start offset.
    fn start_offset(&self) -> Result<Option<i64>> {
        let starts = column(&self.json("group describe jobs")?[0]["offsets"], "committed");
        Ok(serde_json::from_value::<Vec<i64>>(starts)?.into_iter().min())
    }

    /// Waits for the start offset, and then expects the letters at once.
    fn expect_letters(&self, StartOffset(start): StartOffset, expected: &[String]) -> Result<()> {
        until(TIMEOUT, "the records are archived", || (self.start_offset().ok()? == Some(start)).then_some(()))?;
        let (found, _) = self.run(r"consume dlq.jobs -b -e --null-marker - -f %k:%v,%h\n")?;
        ensure!(found.lines().eq(expected), "{found}");
        Ok(())
    }
}

fn letter(
    record: &str,
    topic: &str,
    Offset(offset): Offset,
    DeliveryCount(deliveries): DeliveryCount,
    message: &str,
) -> String {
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
    let mut letters = vec![letter("-:-", "open-b", Offset(0), DeliveryCount(1), REJECTED)];
    fixture.expect_letters(StartOffset(1), &letters)?;

    fixture.run(&format!("config set --group jobs {COPIES}"))?;
    for (value, how) in [("b", "accept"), ("c", "release"), ("c", "release")] {
        fixture.acknowledge(value, how)?;
    }
    letters.push(letter("3:c", "open-b", Offset(2), DeliveryCount(2), EXHAUSTED));
    fixture.expect_letters(StartOffset(3), &letters)?;

    fixture.run("config set --topic dlq.jobs max.message.bytes=1000 compression.type=zstd")?;
    fixture.run("config set --topic open-b compression.type=lz4")?;
    fixture.write("open-b", &format!("4:{}\n5:e\n", "d".repeat(1_000)))?;
    fixture.run("consume open-b -g jobs -n 2 --acknowledge reject")?;
    letters.extend([
        letter("-:-", "open-b", Offset(3), DeliveryCount(1), REJECTED),
        letter("5:e", "open-b", Offset(4), DeliveryCount(1), REJECTED),
    ]);
    fixture.expect_letters(StartOffset(5), &letters)?;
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
    fixture.operator.create_topic("dlq.jobs", Partitions(1), &[("cleanup.policy", "compact")])?;
    fixture.await_log("does not accept dead letters")?;

    fixture.broker.kill()?;
    fixture.broker.start_again()?;
    let (described, _) = fixture.run("group describe jobs")?;
    ensure!(described.contains("WAITING DEAD LETTERS") && described.contains("does not accept"), "{described}");

    fixture.run(&format!("config set --topic dlq.jobs {}=true", ACCEPTS.0))?;
    fixture.acknowledge("b", "accept")?;
    fixture.await_log("a compacted topic needs keys")?;
    fixture.await_metric("dead_letters_pending", 1)?;
    let waiting = fixture.json("group describe jobs")?[0]["waiting_dead_letters"].take();
    ensure!(column(&waiting, "records") == json!([1]) && waiting.to_string().contains("is compacted"), "{waiting}");
    fixture.expect_letters(StartOffset(0), &[])?;

    fixture.run("config set --topic dlq.jobs cleanup.policy=delete")?;
    fixture.expect_letters(StartOffset(2), &[letter("-:-", "open-b", Offset(0), DeliveryCount(1), REJECTED)])?;
    fixture.await_metric("dead_letters_pending", 0)
}

#[test]
fn dead_letters_end_with_their_config_offsets_or_group() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.operator.create_topic("dlq.jobs", Partitions(1), &[])?;
    fixture.write("open-b", "1:a\n2:b\n")?;
    let set_acceptance = |value: bool| fixture.run(&format!("config set --topic dlq.jobs {}={value}", ACCEPTS.0));

    for (value, ending) in [
        ("a", "group delete jobs"),
        ("a", "group delete-offsets jobs -t open-b"),
        ("a", "group reset-offsets jobs --to-offset 1"),
        ("b", "config delete --group jobs errors.deadletterqueue.topic.name"),
    ] {
        fixture.run(&format!("config set --group jobs {TOPIC}"))?;
        set_acceptance(false)?;
        fixture.acknowledge(value, "reject")?;
        fixture.await_metric("dead_letters_pending", 1)?;
        fixture.run(ending)?;
        set_acceptance(true)?;
        fixture.await_metric("dead_letters_pending", 0).context(ending)?;
    }

    fixture.await_metric("discarded_records_total", 1)?;
    fixture.expect_letters(StartOffset(2), &[])
}

#[test]
fn dead_letters_need_the_rights_of_the_user_who_configures_them() -> Result<()> {
    let fixture = Fixture::start()?;
    let allow = |resource, name, operation| fixture.operator.allow("guest", resource, name, &[operation]);
    let set = |config: &str| as_guest(&fixture.broker, &words(&format!("config set --group jobs {config}")));

    fixture.operator.create_topic("dlq.jobs", Partitions(1), &[ACCEPTS])?;
    fixture.write("open-b", "1:a\n")?;
    fixture.run("group reset-offsets jobs --share -t open-b --to-earliest")?;

    step("configure dead letters with more and more rights");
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

    step("reject a record");
    fixture.acknowledge("a", "reject")?;
    let mut letters = vec![letter("1:a", "open-b", Offset(0), DeliveryCount(1), REJECTED)];
    fixture.expect_letters(StartOffset(1), &letters)?;

    // The group subscribes to a topic that the user may not read.
    fixture.operator.create_topic("salaries", Partitions(1), &[])?;
    fixture.write("salaries", "alice:100\n")?;
    fixture.prints("consume salaries -g jobs -b -n 1 -f %v --acknowledge reject", "100")?;
    letters.push(letter("-:-", "salaries", Offset(0), DeliveryCount(1), REJECTED));
    fixture.expect_letters(StartOffset(1), &letters)?;
    fixture.await_log("dead letters written without copies")
}

#[test]
fn records_without_a_dead_letter_are_reported_and_letters_get_no_letters() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.run("config set --group jobs share.delivery.count.limit=2")?;
    fixture.write("open-b", "1:a\n2:b\n3:c\n")?;
    for (value, how) in [("a", "release"), ("a", "release"), ("b", "reject")] {
        fixture.acknowledge(value, how)?;
    }
    fixture.await_metric("discarded_records_total", 2)?;
    fixture.await_log("the group has no dead letter topic")?;

    fixture.operator.create_topic("dlq.jobs", Partitions(1), &[ACCEPTS])?;
    fixture.run(&format!("config set --group jobs {TOPIC} {COPIES}"))?;
    fixture.acknowledge("c", "reject")?;
    fixture.prints("consume dlq.jobs -g jobs -b -n 1 -f %v --acknowledge reject", "c")?;
    fixture.await_log("the group's own dead letter topic")?;
    fixture.expect_letters(StartOffset(1), &[letter("3:c", "open-b", Offset(2), DeliveryCount(1), REJECTED)])
}

#[test]
fn changes_that_make_dead_letters_wait_succeed_with_a_warning() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.warns(&format!("config set --group jobs {TOPIC} --dry-run"), "does not exist")?;
    fixture.warns(&format!("config set --group jobs {TOPIC}"), "group jobs sends its dead letters to dlq.jobs")?;
    fixture.operator.create_topic("dlq.jobs", Partitions(1), &[ACCEPTS])?;

    for (line, warning) in [
        (&*format!("config set --group jobs {COPIES}"), ""),
        ("topic alter dlq.jobs --config cleanup.policy=compact", "is compacted"),
        (&format!("config set --group jobs {TOPIC}"), "is compacted"),
        ("config delete --topic dlq.jobs cleanup.policy", "loses records sooner"),
        ("config set --topic dlq.jobs cleanup.policy=delete", ""),
        ("config delete --topic dlq.jobs errors.deadletterqueue.group.enable --dry-run", "does not accept"),
        ("config set --all-brokers errors.deadletterqueue.topic.name.prefix=dead. --dry-run", "begin with 'dead.'"),
        ("topic delete secret", ""),
    ] {
        fixture.warns(line, warning)?;
    }

    // This user learns nothing about the group, and only about topics that it may describe.
    let as_guest = |line: &str| succeeds(as_guest(&fixture.broker, &words(line))?, b"").map(|(_, warnings)| warnings);
    fixture.operator.allow("guest", AclResourceType::Topic, "dlq.", &[AclOperation::Delete])?;
    let warnings = as_guest("topic delete dlq.jobs")?;
    ensure!(warnings.contains("A share group sends") && warnings.contains("does not exist"), "{warnings}");

    fixture.operator.allow("guest", AclResourceType::Group, "own", &[AclOperation::AlterConfigs])?;
    fixture.operator.allow("guest", AclResourceType::Topic, "dlq.", &[AclOperation::Write])?;
    ensure!(as_guest(&format!("config set --group own {TOPIC}"))?.contains("The share group own sends"));
    Ok(())
}

#[test]
fn broker_configs_of_dead_letters_change_without_a_restart() -> Result<()> {
    let prefix = "errors.deadletterqueue.topic.name.prefix";
    let create = "errors.deadletterqueue.auto.create.topics.enable";
    let fixture = Fixture::start()?;
    fixture.refuses(&format!("config set --all-brokers {create}=perhaps"), create)?;
    fixture.run(&format!("config set --all-brokers {prefix}= {create}=true"))?;

    let set = fixture.json("config describe --all-brokers")?;
    ensure!(
        column(&set, "value") == json!(["true", ""]) && column(&set, "read_only") == json!([false, false]),
        "{set}"
    );

    fixture.warns("config set --group jobs errors.deadletterqueue.topic.name=failed", "")?;
    fixture.write("open-b", "1:a\n")?;
    fixture.acknowledge("a", "reject")?;
    fixture.await_metric("dead_letters_total", 1)?;

    fixture.warns(&format!("config delete --all-brokers {prefix}"), "does not begin with 'dlq.'")?;
    let all = fixture.json("config describe --broker 1 --all")?;
    let of = |name: &str| all.as_array()?.iter().find(|config| config["name"] == name).map(|config| &config["value"]);
    ensure!([of(create), of(prefix)] == [Some(&json!("true")), Some(&json!("dlq."))], "{all}");
    Ok(())
}

#[test]
fn only_copies_of_the_named_topic_and_group_are_sent_back() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.operator.create_topic("dlq.jobs", Partitions(2), &[ACCEPTS])?;
    let resend = |flags: &str| format!("group resend-dead-letters jobs {flags}");
    fixture.refuses(&resend("-t open-a"), "Name the dead letter topic with --from")?;
    fixture.run(&format!("config set --group jobs {TOPIC}"))?;
    fixture.refuses(&resend("-t dlq.jobs"), "is the dead letter topic")?;
    ensure!(fixture.json(&resend("-t open-a"))?["sent"] == 0);

    let line = |key: Option<&str>, value: Option<&str>, topic: &str, group: &str, partition: &str| {
        let headers =
            json!({"__dlq.errors.topic": topic, "__dlq.errors.group": group, "__dlq.errors.partition": partition});
        format!("{}\n", json!({"key": key, "value": value, "headers": headers}))
    };

    let lines = [
        line(Some("k"), Some("first"), "open-a", "jobs", "1"),
        line(Some("k"), None, "open-a", "jobs", "2"),
        line(None, Some("anywhere"), "open-a", "jobs", "99"),
        line(None, None, "open-a", "jobs", "0"),
        line(None, Some("forged"), "secret", "jobs", "0"),
        line(None, Some("of another group"), "open-a", "other", "0"),
        "{\"value\": \"no letter\"}\n".to_owned(),
    ];
    succeeds(as_admin(&fixture.broker, &words("produce dlq.jobs --json-lines"))?, lines.concat().as_bytes())?;

    let counts =
        |dry_run| json!({"sent": 3, "of_other_topics": 2, "of_other_groups": 1, "without_copy": 1, "dry_run": dry_run});
    assert_eq!(fixture.json(&resend("-t open-a --dry-run"))?, counts(true));
    assert_eq!(fixture.json(&resend("-t open-a --since 2999-01-01"))?["sent"], 0);
    let (printed, notes) = fixture.run(&resend("-t open-a --json"))?;
    assert_eq!(serde_json::from_str::<serde_json::Value>(&printed)?, counts(false));
    ensure!(notes.contains("every group of open-a reads them again"), "{notes}");

    let (found, _) = fixture.run(r"consume open-a secret -b -e --null-marker - -f %t%h/%k:%v@%p\n")?;
    let expected = ["open-a/k:first@1\n", "open-a/k:-@2\n", "open-a/-:anywhere@"];
    ensure!(found.lines().count() == 3 && expected.iter().all(|record| found.contains(record)), "{found}");

    fixture.run("topic create latest -c cleanup.policy=compact")?;
    fixture.refuses(&resend("-t latest"), "would replace the later values")?;
    fixture.run(&resend("-t latest --replace-later-values"))?;

    fixture.operator.allow("guest", AclResourceType::Topic, "open-a", &[AclOperation::DescribeConfigs])?;
    fixture.operator.allow("guest", AclResourceType::Topic, "dlq.", &[AclOperation::Read, AclOperation::Write])?;
    let denied = as_guest(&fixture.broker, &words(&resend("-t open-a --from dlq.jobs")))?;
    fails(start(denied, b"")?, &["Stopped at the dead letter at offset", "TOPIC_AUTHORIZATION_FAILED"])
}
