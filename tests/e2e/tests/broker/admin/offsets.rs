//! Commands that take offsets and times: moving a group, reading a period, deleting records.

use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, COMMIT, Epoch, PartitionIndex, Partitions};
use lockgate_harness::batch::{Batch, now_ms};
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::operator::admin_login;
use lockgate_harness::requests::{
    ACKS_ALL, PRODUCE, add_to_transaction, end_transaction, init_transactions, produce, produce_request, produced,
    transactional_id, when_loaded,
};
use lockgate_harness::wire::{Connection, check, tls_config};
use lockgate_harness::{step, streams, until};
use serde_json::{Value, json};

use super::Fixture;
use super::records::{as_admin, as_guest, fails, start, succeeds};

const MINUTE_MS: i64 = 60_000;

impl Fixture {
    /// Starts the fixture with a topic "orders" of three partitions. Each has the records "old", "mid" and "new", written
    /// 150, 90 and 30 minutes ago.
    pub(super) fn with_orders() -> Result<Self> {
        let fixture = Self::start()?;
        fixture.operator.create_topic("orders", Partitions(3), &[])?;
        let mut connection = fixture.admin()?;
        for (value, age) in [("old", 150), ("mid", 90), ("new", 30)] {
            let batch = Batch { timestamp: now_ms() - age * MINUTE_MS, ..Batch::of([value]) };
            for partition in 0..3 {
                produce(&mut connection, "orders", partition, batch.encode().freeze())?;
            }
        }
        Ok(fixture)
    }

    /// The standard output and the warnings of an administrator's command.
    pub(super) fn run(&self, line: &str) -> Result<(String, String)> {
        succeeds(as_admin(&self.broker, &words(line))?, b"")
    }

    pub(super) fn prints(&self, line: &str, expected: &str) -> Result<()> {
        let (found, _) = self.run(line)?;
        ensure!(found.split_whitespace().eq(expected.split_whitespace()), "{line}: {found:?}");
        Ok(())
    }

    pub(super) fn refuses(&self, line: &str, because: &str) -> Result<()> {
        fails(start(as_admin(&self.broker, &words(line))?, b"")?, &[because])
    }

    pub(super) fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("{line} --json"))?.0)?)
    }

    /// Runs the commands of a page or section.
    pub(super) fn follow(&self, guide: &Guide) -> Result<String> {
        let folder = self.broker.data();
        shell(folder, &format!("export LOCKGATE_CLUSTER=file://{}\n{}", folder.display(), guide.blocks("sh").concat()))
    }
}

pub(super) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// One field of each element.
pub(super) fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().into_iter().flatten().map(|row| row[field].clone()).collect()
}

#[test]
fn reset_moves_single_partitions_and_takes_times() -> Result<()> {
    let fixture = Fixture::with_orders()?;
    let reset = |flags: &str, warning: &str, expected: Value| {
        let (_, warnings) = fixture.run(&format!("group reset-offsets billing {flags}"))?;
        ensure!(warnings.contains(warning) && warnings.is_empty() == warning.is_empty(), "{flags}: {warnings}");
        let found = column(&fixture.json("group describe billing")?[0]["offsets"], "committed");
        ensure!(found == expected, "{flags}: {found}");
        Ok(())
    };

    step("reset offsets");
    fixture.refuses("group reset-offsets billing -t orders --shift-by 1", "orders-0: The group has no offset")?;
    reset("-t orders --to-time 2h", "the group billing does not exist yet", json!([1, 1, 1]))?;
    reset("-t orders -p 2 --shift-by 1", "", json!([1, 1, 2]))?;
    reset("-t orders -p 0 --to-offset 3", "", json!([3, 1, 2]))?;
    reset("--shift-by -2", "orders-1 has the offsets 0 to 3, so -1 is out of range", json!([1, 0, 0]))?;
    reset("--to-latest --dry-run", "", json!([1, 0, 0]))?;
    let hour_ago = now_ms() - 60 * MINUTE_MS;
    reset(&format!("--to-time {hour_ago}"), "", json!([2, 2, 2]))?;
    reset(&format!("--to-time {}", hour_ago / 1_000), "looks like seconds", json!([0, 0, 0]))?;
    reset("--to-time 1970-01-02T06:50", "read as UTC", json!([0, 0, 0]))?;
    reset("--to-time 9999-12-26T06:50:00Z", "", json!([3, 3, 3]))?;

    step("name unknown partitions and groups");
    fixture.refuses("group reset-offsets billing -t orders -p 3 --to-earliest", "has no partition 3")?;
    fixture.refuses("group reset-offsets bliling --to-latest", "The group bliling does not exist")?;
    let (_, printed) = fixture.run("group reset-offsets biling -t orders --to-latest")?;
    ensure!(printed.contains("Created the consumer group biling."), "{printed}");
    let (_, printed) = fixture.run("group reset-offsets -t orders --to-latest -- -a;b")?;
    ensure!(printed.contains("`lockgate group delete -- '-a;b'`"), "{printed}");
    fixture.refuses("group describe bliling", "Group bliling not found")?;
    fixture.refuses("group delete-offsets bliling -t orders", "does not exist")?;

    fixture.run("group reset-offsets billing -t open-b --to-earliest")?;
    let page = Guide::read("docs/consumer-groups.md")?;
    fixture.follow(&page.section("## Members and lag")?)?;
    fixture.follow(&page.section("## Reset offsets")?)?;
    let topics = column(&fixture.json("group describe billing")?[0]["offsets"], "topic");
    ensure!(topics == json!(["open-b"]), "{topics}");
    Ok(())
}

#[test]
fn deleted_transaction_marker_is_no_lost_record() -> Result<()> {
    const TRANSACTIONAL: i16 = 1 << 4;
    let fixture = Fixture::start()?;
    fixture.operator.create_topic("payments", Partitions(1), &[])?;

    let mut connection = fixture.admin()?;
    let (_, producer) = when_loaded(|| init_transactions(&mut connection, "pay"), |(code, _)| *code)?;
    ensure!(add_to_transaction(&mut connection, "pay", producer, "payments")? == 0);

    let (producer_id, producer_epoch) = producer;
    let batch =
        Batch { producer_id, producer_epoch, base_sequence: 0, attributes: TRANSACTIONAL, ..Batch::of(["a", "b"]) };
    let request = produce_request("payments", PartitionIndex(0), ACKS_ALL, batch.encode().freeze());
    let response = connection.call(&request.with_transactional_id(Some(transactional_id("pay"))), PRODUCE)?;
    ensure!(produced(&response)? == (0, 0));
    ensure!(end_transaction(&mut connection, "pay", producer, COMMIT)? == 0);

    // A group that has read both records stays at their marker.
    fixture.run("group reset-offsets done -t payments --to-offset 2")?;
    fixture.run("group reset-offsets behind -t payments --to-offset 0")?;
    let offsets_of =
        |group: &str| Some(fixture.json(&format!("group describe {group}")).ok()?[0]["offsets"][0].clone());
    until(Duration::from_secs(60), "the marker is written", || offsets_of("done").filter(|row| row["end"] == 3))?;

    fixture.run("topic delete-records payments --all --yes")?;
    for (group, has_lost_records) in [("done", false), ("behind", true)] {
        let lost = offsets_of(group).and_then(|row| row["lost"].as_i64());
        ensure!(lost.map(|count| count > 0) == Some(has_lost_records), "{group} has lost {lost:?}");
    }
    Ok(())
}

#[test]
fn consume_uses_the_time_of_the_broker_with_log_append_time() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.operator.create_topic("stamped", Partitions(1), &[("message.timestamp.type", "LogAppendTime")])?;
    let began_ms = now_ms();
    let mut connection = fixture.admin()?;
    for values in [["a", "b"], ["c", "d"]] {
        let batch = Batch { timestamp: began_ms - 150 * MINUTE_MS, ..Batch::of(values) };
        produce(&mut connection, "stamped", PartitionIndex(0), batch.encode().freeze())?;
    }

    fixture.prints("consume stamped --since 1h -e", "a b c d")?;
    fixture.prints("consume stamped --until 1h", "")?;
    for flags in ["-b -e", "-b -n 4 --group queue --share"] {
        let (printed, _) = fixture.run(&format!("consume stamped {flags} -f %T\\n"))?;
        let times = printed.lines().map(str::parse).collect::<Result<Vec<i64>, _>>()?;
        ensure!(
            times.len() == 4 && times.iter().all(|time| (began_ms..=now_ms()).contains(time)),
            "{flags}: {times:?}"
        );
    }
    Ok(())
}

#[test]
fn consume_reads_a_period() -> Result<()> {
    let fixture = Fixture::with_orders()?;
    fixture.prints("consume orders --since 2h --until 1h", "mid mid mid")?;
    fixture.prints("consume orders -p 1 --until 1h", "old mid")?;
    fixture.prints("consume orders -p 1 --since 2h -e", "mid new")?;
    fixture.prints("consume orders -p 1 --since 1m --until 1s", "")?;
    fixture.prints(&format!("consume orders -p 1 --since 1h --until {}", now_ms() + 500), "new")?;

    // Partition 0 has more records after the period than the consumer's buffer holds.
    let mut connection = fixture.admin()?;
    let mut write = |partition, age: i64, value: &'static str, count| {
        let batch = Batch { timestamp: now_ms() - age * MINUTE_MS, ..Batch::of(vec![value; count]) };
        produce(&mut connection, "open-a", partition, batch.encode().freeze())
    };
    write(0, 90, "x", 1)?;
    write(0, 30, "late", 20_000)?;
    write(1, 90, "x", 3_000)?;
    write(1, 150, "early", 1)?;
    write(1, 90, "x", 1)?;
    fixture.prints("consume open-a --since 2h --until 1h", &"x ".repeat(3_002))
}

#[test]
fn delete_records_moves_the_start_that_describe_shows() -> Result<()> {
    let fixture = Fixture::with_orders()?;
    let starts = |expected: Value| {
        let found = column(&fixture.json("topic describe orders")?[0]["partitions"], "start_offset");
        ensure!(found == expected, "{found}");
        Ok(())
    };

    let planned = column(&fixture.json("topic delete-records orders --before-time 1h --dry-run")?, "after");
    ensure!(planned == json!([2, 2, 2]), "{planned}");
    fixture.refuses("topic delete-records orders -p 0 --before-offset 4", "so 4 is out of range")?;
    starts(json!([0, 0, 0]))?;

    fixture.run("topic delete-records orders --before-time 2h")?;
    fixture.run("topic delete-records orders -p 0 --before-offset 2")?;
    fixture.run("topic delete-records orders -p 0 --before-offset 1")?;
    starts(json!([2, 1, 1]))?;
    fixture.prints("consume orders -p 0 -b -e", "new")?;

    fixture.operator.create_topic("table", Partitions(1), &[("cleanup.policy", "compact")])?;
    fixture.refuses("topic delete-records table --all", "the topic is compacted")?;

    fixture.operator.allow(
        "guest",
        AclResourceType::Topic,
        "orders",
        &[AclOperation::Describe, AclOperation::DescribeConfigs],
    )?;

    let last_row =
        |table: &str| table.lines().last().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
    let (table, warnings) = succeeds(as_guest(&fixture.broker, &words("topic describe orders"))?, b"")?;
    ensure!(last_row(&table).ends_with(" 1 3") && warnings.is_empty(), "{table}{warnings}");
    ensure!(!fixture.broker.log_text().contains("denied"), "{}", fixture.broker.log_tail());

    let bytes = &fixture.json("topic describe orders")?[0]["partitions"][2]["bytes"];
    let (table, _) = fixture.run("topic describe orders")?;
    ensure!(bytes.as_i64() > Some(0) && last_row(&table).ends_with(&format!(" 1 3 {bytes}")), "{table}");

    let denied = start(as_guest(&fixture.broker, &words("topic delete-records orders --all"))?, b"")?;
    fails(denied, &["orders-0: TOPIC_AUTHORIZATION_FAILED"])?;

    let page = Guide::read("docs/cli-records.md")?;
    let mut printed = String::new();
    for heading in ["## Read a part of a topic", "## Offsets and sizes", "## Delete records"] {
        printed += &fixture.follow(&page.section(heading)?)?;
    }
    ensure!(printed.starts_with("new\nnew\nnew\nmid\nmid\nTOPIC"), "{printed}");
    starts(json!([3, 3, 3]))
}

#[test]
fn bash_completes_commands() -> Result<()> {
    let complete = "source <(lockgate completion bash); COMP_WORDS=(lockgate topic delete-r); COMP_CWORD=2; \
                    _lockgate lockgate delete-r topic; echo ${COMPREPLY[@]}";
    let found = shell(&std::env::temp_dir(), &format!("bash -c '{complete}'"))?;
    ensure!(found == "delete-records\n", "{found:?}");
    Ok(())
}

#[test]
fn streams_group_is_configured_as_the_manual_says_and_its_offsets_are_reset() -> Result<()> {
    let fixture = Fixture::with_orders()?;
    let printed = fixture.follow(&Guide::read("docs/streams-groups.md")?.section("## Configure a group")?)?;
    ensure!(printed.contains("streams.num.standby.replicas") && printed.contains("20000"), "{printed}");
    fixture.refuses("config set --group counting streams.heartbeat.interval.ms=20000", "must be greater than")?;

    let mut member = Connection::login(
        fixture.broker.address(),
        tls_config(&fixture.broker.ca_path())?,
        &admin_login(&fixture.broker)?,
    )?;
    check(
        member.call(&streams::join("counting", "a", streams::counting("orders")), ApiVersion(1))?.error_code,
        "joined",
    )?;

    let reset = "group reset-offsets counting -t orders --to-earliest";
    fixture.refuses(reset, "member")?;
    check(member.call(&streams::beat("counting", "a", Epoch(-1)), ApiVersion(1))?.error_code, "left")?;
    fixture.run(reset)?;
    let group = &fixture.json("group describe counting")?[0];
    ensure!(group["group_type"] == "streams" && column(&group["offsets"], "lag") == json!([3, 3, 3]), "{group}");

    fixture.run("group delete counting")?;
    ensure!(fixture.json("group list")? == json!([]));
    Ok(())
}
