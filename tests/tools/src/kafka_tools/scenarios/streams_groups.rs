//! `kafka-streams-groups`.

use anyhow::Result;

use super::records::write;
use crate::differential::scenarios::streams_groups::{Member, settle};
use crate::kafka_tools::ToolFixture;
use lockgate_harness::arguments::{Offset, PartitionIndex, RecordCount};
use lockgate_harness::requests::commit;

pub(super) fn lifecycle(fixture: &mut ToolFixture<'_>) -> Result<()> {
    fixture.run(&[
        "kafka-topics --create --topic @g-t --partitions 2 --config retention.ms=-1",
        "kafka-configs --alter --group @g --add-config streams.initial.rebalance.delay.ms=0,streams.assignment.interval.ms=0",
    ])?;
    let mut admin = fixture.admin()?;
    // The tool takes topics for internal ones if their names begin with the group's.
    let group = fixture.own("g");
    let topic = fixture.own("g-t");
    write(&mut admin, &topic, PartitionIndex(0), RecordCount(10))?;
    commit(&mut admin, &group, &topic, Offset(6))?;
    let mut members = [Member::new(&group, "a", &topic)];
    for options in ["", " --offsets --verbose", " --members", " --members --verbose", " --state"] {
        settle(&mut admin, &mut members)?;
        fixture.run_unordered(&[&format!("kafka-streams-groups --describe --group @g{options}")])?;
    }
    fixture
        .run_unordered(&["kafka-streams-groups --list --state stable", "kafka-streams-groups --delete --group @g"])?;
    members.into_iter().try_for_each(|member| member.leave(&mut admin))?;
    fixture.run_unordered(&[
        "kafka-streams-groups --reset-offsets --group @g --input-topic @g-t --to-earliest --execute",
        "kafka-streams-groups --delete-offsets --group @g --input-topic @g-t",
        "kafka-streams-groups --delete --group @g --delete-all-internal-topics",
        "kafka-topics --list --topic @g-t.*",
        "kafka-streams-groups --describe --group @g",
    ])
}
