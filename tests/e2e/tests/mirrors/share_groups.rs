//! Start offsets of share groups.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use lockgate_extensions::MirrorSecrets;
use lockgate_harness::arguments::{Brokers, Groups, PartitionIndex, Partitions};
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::kcat::Kcat;
use lockgate_harness::mirrors::{TIMEOUT, plain_spec};
use lockgate_harness::operator::Operator;
use lockgate_harness::until;

const TOPIC: &str = "jobs";

fn plaintext() -> Options {
    Options { plaintext: true, ..Options::default() }
}

#[test]
fn workers_continue_at_the_copied_start_offset() -> Result<()> {
    let source = Broker::start(&plaintext())?;
    let target = Broker::start(&plaintext())?;
    move_workers(&source, &target, Groups(1)).with_context(|| target.log_text())
}

#[test]
#[ignore = "starts four brokers: make test-mirrors"]
fn start_offsets_reach_the_coordinators_on_all_brokers() -> Result<()> {
    let source = Broker::start(&plaintext())?;
    let cluster = Cluster::start(Brokers(3), &plaintext())?;
    cluster.settled()?;
    move_workers(&source, &cluster.brokers[0], Groups(12)).with_context(|| cluster.log_tails())
}

fn run(broker: &Broker, arguments: &str) -> Result<String> {
    let mut command = Command::new(binary("lockgate")?);
    command.args(["--bootstrap-servers", &broker.plaintext_address().to_string()]);
    stdout_of(command.args(arguments.split(' ')))
}

/// Mirrors the group `workers`, which consumes, and some idle groups.
fn move_workers(source: &Broker, target: &Broker, Groups(idle_groups): Groups) -> Result<()> {
    let address = source.plaintext_address();
    let operator = Operator::plain(target.plaintext_address())?;
    Operator::plain(address)?.create_topic(TOPIC, Partitions(1), &[])?;
    Kcat::plain(address).produce(TOPIC, PartitionIndex(0), "none", "a:1\nb:2\nc:3\nd:4\ne:5\n")?;
    let work = |broker, flags: &str| run(broker, &format!("consume {TOPIC} -g workers --share -f %k {flags}"));
    let starts_at = |group: &str, expected: i64| {
        until(TIMEOUT, &format!("{group} starts at {expected}"), || {
            let offsets = operator.wait(operator.admin().share_group_offsets(group)).ok()?;
            offsets.values().flatten().map(|offset| offset.start).eq([expected]).then_some(())
        })
    };
    let idle: Vec<_> = (0..idle_groups).map(|number| format!("idle-{number}")).collect();
    for group in &idle {
        run(source, &format!("group reset-offsets {group} --share -t {TOPIC} --to-offset 4"))?;
    }
    ensure!(work(source, "-b -n 2")? == "ab");

    let mirror = operator.create_mirror("old", plain_spec(&[address], &[TOPIC]), MirrorSecrets::default())?;
    starts_at("workers", 2)?;
    idle.iter().try_for_each(|group| starts_at(group, 4))?;
    // The promotion copies the offsets once more, so it includes this record's.
    ensure!(work(source, "-n 1")? == "c");
    mirror.promote()?;
    let rest = work(target, "-e")?;
    ensure!(rest == "de", "the workers have got {rest:?}");
    Ok(())
}
