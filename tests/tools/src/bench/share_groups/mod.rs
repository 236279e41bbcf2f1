//! Share groups: Java's workers beside Apache Kafka, and the cost of idle groups.

pub mod idle;
mod workers;

use std::time::Duration;

use anyhow::Result;

use super::metered::{MeteredCluster, Setup};
use super::rows::{self, Row};

const IDLE_GROUPS: usize = 1_000;
const IDLE: Duration = Duration::from_secs(60);

const ROWS: &[Row] = &[
    Row { name: "single", title: "16 Java workers on one partition", is_default: true, run: workers::on_one_broker },
    Row {
        name: "journal",
        title: "16 Java workers on one partition, three brokers with a journal",
        is_default: true,
        run: workers::on_three_brokers,
    },
    Row {
        name: "idle",
        title: "1,000 idle groups with 100 partitions each",
        is_default: true,
        run: |size| idle::on_single_broker(IDLE_GROUPS, size.duration(IDLE)),
    },
    Row {
        name: "idle-bucket",
        title: "1,000 idle groups with 100 partitions each, cluster of one broker",
        is_default: true,
        run: |size| {
            let cluster = MeteredCluster::start(Setup { tables: &[idle::SETTINGS], ..Setup::default() })?;
            idle::measure(&cluster.brokers[0], IDLE_GROUPS, size.duration(IDLE))
        },
    },
];

pub(super) fn run(args: &[String]) -> Result<()> {
    rows::run("share-groups", ROWS, args)
}
