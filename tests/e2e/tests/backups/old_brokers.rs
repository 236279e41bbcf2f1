//! Brokers of a lost cluster that outlive a restore to its URL.

use anyhow::Result;
use lockgate_harness::arguments::Brokers;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::{step, until};

use super::{options, prompt_of};

#[test]
fn suspended_broker_does_not_change_a_restore_at_its_url() -> Result<()> {
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    let prompt = prompt_of(&cluster)?;
    let bucket = cluster.bucket().display().to_string();
    prompt.run("lockgate topic create orders; seq 20 | lockgate produce orders; lockgate backup create")?;
    prompt.run("lockgate backup copy --to file://$PWD/backup")?;

    step("restore while the broker is suspended");
    let broker = &mut cluster.brokers[0];
    broker.pause()?;
    prompt
        .run(&format!("rm -rf {bucket}/*; lockgate backup restore --from file://$PWD/backup --to $LOCKGATE_CLUSTER"))?;
    prompt.run(&format!("cp -r {bucket} restored"))?;

    step("let it run again");
    broker.resume()?;
    // The broker's own log is the only thing that it may still write.
    let compare = format!("diff -r -x logs -x audit restored {bucket}");
    until(TIMEOUT, "the broker tries to write", || {
        (broker.log_text().contains("cluster replaced") || prompt.run(&compare).is_err()).then_some(())
    })?;
    broker.kill()?;
    prompt.run(&compare)?;

    broker.start_again()?;
    prompt.prints("lockgate consume orders -b -e | wc -l", "20").map(drop)
}
