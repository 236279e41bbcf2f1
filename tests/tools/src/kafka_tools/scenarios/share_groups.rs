//! `kafka-share-groups` and `kafka-console-share-consumer`.

use anyhow::Result;

use super::records::write;
use crate::differential::scenarios::share::{beat, join};
use crate::kafka_tools::ToolFixture;
use lockgate_harness::arguments::{ApiVersion, Offset, PartitionIndex, RecordCount};
use lockgate_harness::requests::commit;
use lockgate_harness::wire::check;

const VIEWS: [&str; 6] =
    ["", " --offsets --verbose", " --members", " --members --verbose", " --state", " --state --verbose"];

pub(super) fn lifecycle(fixture: &mut ToolFixture<'_>) -> Result<()> {
    // Records of 2023 would be beyond their retention.
    fixture.run(&[
        "kafka-topics --create --topic @t --partitions 2 --config retention.ms=-1",
        "kafka-topics --create --topic @jobs --config retention.ms=-1",
    ])?;
    let mut admin = fixture.admin()?;
    write(&mut admin, &fixture.own("t"), PartitionIndex(0), RecordCount(10))?;
    write(&mut admin, &fixture.own("t"), PartitionIndex(1), RecordCount(4))?;
    write(&mut admin, &fixture.own("jobs"), PartitionIndex(0), RecordCount(3))?;
    commit(&mut admin, &fixture.own("classic"), &fixture.own("t"), Offset(6))?;
    with_member(fixture)?;
    reset(fixture)?;
    consumed(fixture)?;
    deleted(fixture)
}

fn with_member(fixture: &mut ToolFixture<'_>) -> Result<()> {
    let mut member = fixture.admin()?;
    let group = fixture.own("g");
    let topic = fixture.own("t");
    let epoch = join(&mut member, &group, "a", &topic)?;
    let views = VIEWS.map(|view| format!("kafka-share-groups --describe --group @g{view}"));
    let others = [
        "kafka-share-groups --list",
        "kafka-share-groups --list --state",
        "kafka-share-groups --list --state Empty",
        "kafka-share-groups --list --state stable",
        "kafka-groups --list --share",
        "kafka-consumer-groups --describe --group @g",
        "kafka-share-groups --reset-offsets --group @g --topic @t --to-earliest --execute",
        "kafka-share-groups --delete-offsets --group @g --topic @t",
        "kafka-share-groups --delete --group @g",
    ];
    for command in views.iter().map(String::as_str).chain(others) {
        check(member.call(&beat(&group, "a", epoch), ApiVersion(1))?.error_code, "ShareGroupHeartbeat")?;
        fixture.run_unordered(&[command])?;
    }
    check(member.call(&beat(&group, "a", -1), ApiVersion(1))?.error_code, "ShareGroupHeartbeat")
}

fn reset(fixture: &mut ToolFixture<'_>) -> Result<()> {
    for options in [
        "--topic @t --to-latest --dry-run",
        "--topic @t --to-latest --execute",
        "--topic @t:1 --to-earliest --execute",
        "--topic @t --to-datetime 2023-11-14T22:13:22.000 --execute",
        "--topic @t:7 --to-earliest --execute",
        "--topic @none --to-earliest --execute",
        "--all-topics --to-earliest --execute",
    ] {
        fixture.run_unordered(&[
            &format!("kafka-share-groups --reset-offsets --group @g {options}"),
            "kafka-share-groups --describe --group @g",
        ])?;
    }
    for view in VIEWS {
        fixture.run_unordered(&[&format!("kafka-share-groups --describe --group @g{view}")])?;
    }
    fixture.run_unordered(&[
        "kafka-share-groups --describe --group @none",
        "kafka-share-groups --describe --group @classic",
        "kafka-share-groups --reset-offsets --group @classic --topic @t --to-earliest --execute",
        "kafka-share-groups --reset-offsets --group @workers --topic @jobs --to-earliest --execute",
        "kafka-share-groups --describe --all-groups",
        "kafka-share-groups --describe --all-groups --state",
    ])
}

/// A released record comes again, and an accepted one does not.
fn consumed(fixture: &mut ToolFixture<'_>) -> Result<()> {
    let consume = "kafka-console-share-consumer --group @workers --topic @jobs --timeout-ms 60000 \
                   --formatter-property print.offset=true --formatter-property print.delivery=true";
    fixture.run(&[&format!("{consume} --max-messages 3 --release"), &format!("{consume} --max-messages 3")])?;
    write(&mut fixture.admin()?, &fixture.own("jobs"), PartitionIndex(0), RecordCount(1))?;
    fixture.run(&[&format!("{consume} --max-messages 1 --release"), "kafka-share-groups --describe --group @workers"])
}

fn deleted(fixture: &mut ToolFixture<'_>) -> Result<()> {
    fixture.run_unordered(&[
        "kafka-share-groups --delete-offsets --group @g --topic @t --topic @jobs --topic @none",
        "kafka-share-groups --describe --group @g",
        "kafka-share-groups --delete-offsets --group @none --topic @t",
        "kafka-share-groups --delete --group @classic",
        "kafka-share-groups --delete --group @g",
        "kafka-share-groups --delete --group @g",
        "kafka-share-groups --delete --all-groups",
        "kafka-share-groups --list",
    ])
}
