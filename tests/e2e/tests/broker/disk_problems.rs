//! What the commands say about a single broker with a missing segment or a full disk.

use std::fs;

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::operator::Operator;

fn prompt(broker: &Broker) -> Result<Prompt> {
    Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))
}

#[test]
fn missing_segment_is_an_error_until_its_gap_is_accepted() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    let id = Operator::of(&broker)?.create_topic("orders", Partitions(1), &[("segment.bytes", "1048576")])?;
    let prompt = prompt(&broker)?;
    prompt.run("for record in 0 1 2 3; do printf '%600000s\\n' $record | lockgate produce orders; done")?;
    broker.stop()?;
    fs::remove_file(broker.data().join(format!("partitions/{id}-0/{:020}.log", 1)))?;
    broker.start_again()?;

    prompt.fails("lockgate consume orders -b -e", "data is missing or damaged")?;
    let status = prompt.fails("lockgate cluster status", "serving(!)")?;
    ensure!(status.contains("offsets 1-1 are missing") && status.contains("accept-gaps orders"), "{status}");
    ensure!(broker.metrics()?.contains("lockgate_partitions_offline 1"));

    let command = Guide::read("docs/disks.md")?.section("### Missing segments")?.block("sh")?;
    prompt.prints(&command, "Gave up the offsets 1-1 of orders-0.")?;
    prompt.prints(&command, "No segment of orders is missing.")?;
    prompt.run("lockgate cluster status; echo 4 | lockgate produce orders")?;
    prompt.prints("lockgate consume orders -b -e -f '[%o]'", "[0][2][3][4]").map(drop)
}

#[test]
fn full_disk_is_named_by_the_status_and_by_a_waiting_producer() -> Result<()> {
    let broker = Broker::start(&Options { reserve_bytes: Some(1 << 60), ..Options::default() })?;
    Operator::of(&broker)?.create_topic("orders", Partitions(1), &[])?;
    let prompt = prompt(&broker)?;

    let status = prompt.fails("lockgate cluster status", "serving(!)")?;
    ensure!(status.contains("the data volume is full"), "{status}");
    prompt.prints("lockgate --json cluster status | jq -c '[.brokers[].problems[].kind]'", r#"["disk"]"#)?;

    prompt.run("echo record >line")?;
    for command in ["produce orders --file line", "bench produce orders --count 1"] {
        prompt.run(&format!(
            ": >errors; lockgate {command} >/dev/null 2>errors & producer=$!
            for _ in $(seq 600); do grep -q . errors && break; sleep 0.1; done
            kill $producer"
        ))?;
        prompt.prints("cat errors", "the data volume is full")?;
    }
    Ok(())
}
