//! A partition that is put back from a copy, by the steps of docs/disks.md.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Partitions;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::guide::{Guide, Prompt};
use lockgate_harness::kcat::Kcat;
use lockgate_harness::operator::Operator;
use lockgate_harness::step;

#[test]
fn groups_miss_no_new_record_of_a_restored_partition() -> Result<()> {
    let groups = vec!["initial_rebalance_delay_ms = 0".to_owned()];
    let mut broker = Broker::start(&Options { plaintext: true, groups, ..Options::default() })?;
    let id = Operator::of(&broker)?.create_topic("orders", Partitions(2), &[])?;
    let kcat = Kcat::plain(broker.plaintext_address());
    let read = |group: &str| -> Result<Vec<String>> {
        Ok(kcat.read_as(group, "orders")?.iter().map(|record| record.value().to_owned()).collect())
    };

    let data = broker.data().display().to_string();
    let prompt = Prompt::new(format!(
        "export LOCKGATE_CLUSTER=file://{data}
        DATA={data} BACKUP=backup FOLDER={id}-0"
    ))?;

    step("write records and back up the folder");
    prompt.run(
        "seq 10 | lockgate produce orders -p 0
        lockgate group reset-offsets behind -t orders --to-offset 8",
    )?;
    broker.stop()?;
    prompt.run("cp --archive $DATA backup")?;
    broker.start_again()?;

    step("write and read records that the backup lacks");
    prompt.run("seq 15 | lockgate produce orders -p 0; seq 5 | lockgate produce orders -p 1")?;
    ensure!(read("ahead")?.len() == 30);
    prompt.run("lockgate group reset-offsets behind -t orders -p 1 --to-latest")?;

    let steps = Guide::read("docs/disks.md")?.section("### Restore a partition")?.block("sh")?;
    broker.stop()?;
    prompt.run(&steps)?;
    broker.start_again()?;
    prompt.run("seq 101 130 | lockgate produce orders -p 0")?;

    let new: Vec<_> = (101..=130).map(|value: i32| value.to_string()).collect();
    let values = read("ahead")?;
    ensure!(values == new, "a group that had read the lost records reads {values:?}");
    let values = read("behind")?;
    ensure!(values[..2] == ["9", "10"] && values[2..] == new, "a group that was behind reads {values:?}");
    Ok(())
}
