//! `kafka-cluster`, `kafka-features`, `kafka-broker-api-versions`, `kafka-leader-election`, and unsupported tools.

use anyhow::Result;

use crate::kafka_tools::ToolFixture;

pub(super) fn described(fixture: &mut ToolFixture<'_>) -> Result<()> {
    fixture.run(&[
        "kafka-cluster cluster-id",
        "kafka-cluster list-endpoints",
        "kafka-cluster list-endpoints --include-fenced-brokers",
        "kafka-cluster unregister --id 7",
        "kafka-features describe",
        "kafka-features upgrade --feature group.version=1",
        "kafka-broker-api-versions",
        "kafka-share-groups --list",
    ])
}

pub(super) fn elections(fixture: &mut ToolFixture<'_>) -> Result<()> {
    fixture
        .file("both.json", r#"{"partitions": [{"topic": "@t", "partition": 0}, {"topic": "@t", "partition": 1}]}"#)?;
    fixture.file(
        "none.json",
        r#"{"partitions": [{"topic": "@none", "partition": 0}, {"topic": "@t", "partition": 9}]}"#,
    )?;
    fixture.run(&["kafka-topics --create --topic @t --partitions 2"])?;
    fixture.run_unordered(&[
        "kafka-leader-election --election-type preferred --topic @t --partition 0",
        "kafka-leader-election --election-type unclean --topic @t --partition 0",
        "kafka-leader-election --election-type preferred --topic @t --partition 9",
        "kafka-leader-election --election-type preferred --topic @none --partition 0",
        "kafka-leader-election --election-type preferred --path-to-json-file %/both.json",
        "kafka-leader-election --election-type preferred --path-to-json-file %/none.json",
        "kafka-leader-election --election-type preferred --all-topic-partitions",
        "kafka-leader-election --election-type free --topic @t --partition 0",
        "kafka-leader-election --election-type preferred --topic @t",
        "kafka-leader-election --election-type preferred",
    ])
}
