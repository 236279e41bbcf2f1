//! `lockgate group` and `lockgate consume` with share groups.

use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::guide::Guide;
use lockgate_harness::moves::{OFFSETS_TOPIC, coordinator_partition};
use lockgate_harness::{step, until};
use serde_json::json;

use super::Fixture;
use super::offsets::{column, words};
use super::records::{as_admin, as_guest, end, fails, start, succeeds};

#[test]
fn consume_acknowledges_what_it_prints() -> Result<()> {
    let fixture = Fixture::start()?;
    succeeds(as_admin(&fixture.broker, &words("produce open-b"))?, b"a\nb\nc\nd\n")?;
    let consume =
        |flags: &str, expected| fixture.prints(&format!("consume open-b -g queue -f %v%d\\n {flags}"), expected);

    step("accept, release and reject records");
    consume("--share -b -n 1", "a1")?;
    consume("-b -n 1 --acknowledge release", "b1")?;
    consume("-n 1 --acknowledge reject", "b2")?;

    step("describe the group");
    let group = &fixture.json("group describe queue")?[0];
    let seconds = &group["offsets"][0]["lag_seconds"];
    ensure!(seconds.is_u64(), "{group}");
    let offsets = json!([
        {"topic": "open-b", "partition": 0, "committed": 2, "end": 4, "lag": 2, "lag_seconds": seconds, "lost": 0}
    ]);
    ensure!(group["group_type"] == "share" && group["offsets"] == offsets, "{group}");

    step("skip a record");
    fixture.run("group reset-offsets queue --shift-by 1")?;
    let (line, _) = fixture.run("consume open-b -g queue -e --json")?;
    ensure!(line.lines().count() == 1 && line.contains(r#""delivery_count":1,"key":null,"value":"d""#), "{line}");
    succeeds(as_admin(&fixture.broker, &words("produce open-a --json-lines"))?, line.as_bytes())?;

    fixture.operator.allow("guest", AclResourceType::Topic, "open-", &[AclOperation::Read])?;
    let guest = || as_guest(&fixture.broker, &words("consume open-b -g own --share -b -n 1"));
    fails(start(guest()?, b"")?, &["GROUP_AUTHORIZATION_FAILED"])?;
    fixture.operator.allow("guest", AclResourceType::Group, "own", &[AclOperation::Read])?;
    ensure!(succeeds(guest()?, b"")?.0 == "a\n");
    Ok(())
}

#[test]
fn group_commands_find_the_kind_of_group() -> Result<()> {
    let fixture = Fixture::with_orders()?;
    let printed = fixture.follow(&Guide::read("docs/consumer-groups.md")?.section("## Share groups")?)?;
    ensure!(printed.matches(", delivery 1\n").count() == 9 && printed.contains("START"), "{printed}");
    let lags = || Ok::<_, anyhow::Error>(column(&fixture.json("group describe workers")?[0]["offsets"], "lag"));
    ensure!(lags()? == json!([3, 3, 3]), "after the reset");
    fixture.run("group reset-offsets workers -t orders -p 1 --to-time 1h")?;
    ensure!(lags()? == json!([3, 1, 3]));
    fixture.run("group delete-offsets workers -t orders")?;
    ensure!(lags()? == json!([]));

    fixture.run("group reset-offsets billing -t orders --to-latest")?;
    fixture.refuses("consume orders -g billing --share", "is a consumer group")?;
    fixture.run("group reset-offsets idle --share -t open-b --to-latest")?;
    let types = column(&fixture.json("group list")?, "group_type");
    ensure!(types == json!(["classic", "share", "share"]), "{types}");

    let member = start(as_admin(&fixture.broker, &words("consume open-b -g idle -n 1"))?, b"")?;
    until(Duration::from_secs(30), "the member has its partition", || {
        let members = fixture.json("group describe idle").ok()?[0]["members"].take();
        (members[0]["assignment"] == json!([{"topic": "open-b", "partitions": [0]}])).then_some(())
    })?;
    fixture.refuses("group reset-offsets idle --to-earliest", "NON_EMPTY_GROUP")?;
    succeeds(as_admin(&fixture.broker, &words("produce open-b"))?, b"last\n")?;
    ensure!(end(member)?.stdout == b"last\n");
    fixture.run("group delete idle workers")?;
    fixture.refuses("group describe idle", "GROUP_ID_NOT_FOUND")
}

#[test]
fn states_of_many_partitions_are_compressed_and_survive_a_kill() -> Result<()> {
    let mut fixture = Fixture::start()?;
    fixture.operator.create_topic("wide", Partitions(40), &[])?;
    succeeds(as_admin(&fixture.broker, &words("produce wide --partition 39"))?, b"a\nb\n")?;
    fixture.run("group reset-offsets queue --share -t wide --to-latest")?;

    let partition = coordinator_partition(OFFSETS_TOPIC, "queue").1;
    let described = fixture.json(&format!("topic describe {OFFSETS_TOPIC}"))?;
    let bytes = described[0]["partitions"][partition as usize]["bytes"].as_u64();
    ensure!(bytes.is_some_and(|bytes| (1..40 * 40).contains(&bytes)), "{described}");

    fixture.broker.kill()?;
    fixture.broker.start_again()?;
    let starts = column(&fixture.json("group describe queue")?[0]["offsets"], "committed");
    ensure!(starts == json!([vec![0; 39], vec![2]].concat()), "{starts}");
    Ok(())
}
