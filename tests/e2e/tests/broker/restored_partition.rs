//! A partition that is put back from a copy, by the steps of docs/disks.md.

use anyhow::{Result, ensure};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::Operator;

#[test]
fn groups_miss_no_new_record_of_a_restored_partition() -> Result<()> {
    let groups = vec!["initial_rebalance_delay_ms = 0".to_owned()];
    let mut broker = Broker::start(&Options { plaintext: true, groups, ..Options::default() })?;
    let id = Operator::of(&broker)?.topic("orders", 2, &[])?;
    let kcat = Kcat::plain(broker.plaintext_address());
    let read = |group: &str| -> Result<Vec<String>> {
        Ok(kcat.read_as(group, "orders")?.iter().map(|record| record.value().to_owned()).collect())
    };
    let data = broker.data().display().to_string();
    let prompt = Prompt::new(format!(
        "export LOCKGATE_CLUSTER=file://{data}
        DATA={data} BACKUP=backup FOLDER={id}-0 TOPIC=orders PARTITION=0"
    ))?;
    prompt.run(
        "seq 10 | lockgate produce orders -p 0
        lockgate group reset-offsets behind -t orders --to-offset 8",
    )?;
    broker.stop()?;
    let since = prompt.run("cp --archive $DATA backup; date +%s%3N")?;
    broker.start_again()?;
    prompt.run("seq 15 | lockgate produce orders -p 0; seq 5 | lockgate produce orders -p 1")?;
    for group in ["stopped", "too-early"] {
        ensure!(read(group)?.len() == 30);
    }
    prompt.until("lockgate group reset-offsets queue --share -t orders --to-latest", "orders")?;
    prompt.run("lockgate group reset-offsets behind -t orders -p 1 --to-latest")?;

    let steps = Guide::read("docs/disks.md")?.section("### Restore a partition")?.block("sh")?;
    broker.stop()?;
    prompt.run(&steps)?;
    broker.start_again()?;
    prompt.run("seq 101 130 | lockgate produce orders -p 0")?;
    let skipping = read("too-early")?;
    ensure!(skipping.len() == 15, "a group that starts before the next step reads {skipping:?}");
    let steps = Guide::read("docs/consumer-groups.md")?.section("## Offsets that are used again")?.block("sh")?;
    prompt.run(&format!("SINCE={since}\n{steps}"))?;

    let new: Vec<_> = (101..=130).map(|value: i32| value.to_string()).collect();
    for group in ["stopped", "too-early"] {
        let values = read(group)?;
        ensure!(values == new, "{group} reads {values:?}");
    }
    let values = read("behind")?;
    ensure!(values[..2] == ["9", "10"] && values[2..] == new, "a group that was behind reads {values:?}");
    prompt.prints("lockgate --json group describe queue | jq -c '[.[].offsets[].committed]'", "[10,5]").map(drop)
}
