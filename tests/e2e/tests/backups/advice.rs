//! The commands that messages of `lockgate backup` advise run as printed, and mend what was named.

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::step;

use super::{advised_commands, copied_cluster, follow_advice, options, prompt_of};

const VERIFY: &str = "lockgate backup verify --from \"$BACKUP\"";
/// Changes a record in the files that follow, and keeps their size.
const CORRUPT: &str = "sed -i s/order-7/order-x/";

#[test]
fn advice_mends_a_backup() -> Result<()> {
    let (_cluster, mut prompt) = copied_cluster()?;
    // This URL needs quotes, like that of a bucket with a region and an endpoint.
    prompt.setup += " BACKUP=\"file://$PWD/a&b\" STORED='a&b/private/backup'";
    let first = prompt.run("lockgate --json backup copy --to $BACKUP | jq -j .point.id")?;
    prompt.run("lockgate backup create; lockgate backup copy --to $BACKUP; lockgate backup create")?;
    let corrupt_shared_file = format!("{CORRUPT} $STORED/clusters/*/shards/1/compacted/*");
    let lose_first_manifest = "rm $(ls $STORED/clusters/*/shards/1/manifest/* | head -n 1)";
    let mends = |damage: &str, advice: &str, points: &str| {
        step(damage);
        prompt.run(damage)?;
        follow_advice(&prompt, &prompt.fails(VERIFY, advice)?)?;
        prompt.prints(&format!("{VERIFY} --json >points; jq length points"), points).map(drop)
    };

    mends(&corrupt_shared_file, "backup copy", "2")?;
    mends(lose_first_manifest, "backup copy", "2")?;
    mends(&format!("echo damaged >$STORED/points/{first}"), "backup copy", "2")?;

    step("the cluster no longer has the first point");
    prompt.run(&format!("lockgate backup delete {first} --yes"))?;
    mends(&corrupt_shared_file, "That also mends", "2")?;
    mends(lose_first_manifest, "give it up", "1")?;

    step("no deletion is advised while the cluster is unknown");
    prompt.run(&corrupt_shared_file)?;
    prompt.prints(&format!("{VERIFY} --quick"), "Data objects were not read")?;
    let message = prompt.fails(&format!("env -u LOCKGATE_CLUSTER {VERIFY}"), "--cluster")?;
    ensure!(!message.contains('`'), "{message}");
    Ok(())
}

#[test]
fn advice_finds_and_deletes_points() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    let id = prompt.run("lockgate --json backup list | jq -j '.[0].id'")?;

    step("a point that does not exist");
    for command in ["verify typo --from $BACKUP", "delete typo --from $BACKUP", "delete typo", "copy typo --to $BACKUP"]
    {
        let listed = follow_advice(&prompt, &prompt.fails(&format!("lockgate backup {command}"), "does not exist")?)?;
        ensure!(listed.contains(&id), "{listed}");
    }

    step("corrupt records");
    let copy = "lockgate backup copy --to $BACKUP --keep 2";
    for record in ["backup/private/backup/points/1", "$BUCKET/private/points/9"] {
        prompt.run(&format!("echo damaged >{record}"))?;
        follow_advice(&prompt, &prompt.fails(copy, "is not a valid restore point")?)?;
        prompt.run(copy)?;
    }

    step("a cluster in place of a backup");
    let second = prompt.run("lockgate --json backup create | jq -j .id")?;
    let refusal = prompt.fails(&format!("lockgate backup delete {second} --from $LOCKGATE_CLUSTER"), "not a backup")?;
    follow_advice(&prompt, &refusal)?;
    prompt.fails(&format!("lockgate backup verify {second}"), "does not exist")?;

    step("a damaged source");
    prompt.run(&format!("{CORRUPT} $BUCKET/shards/1/compacted/*"))?;
    let refusal = prompt.fails("lockgate backup copy --to file://$PWD/other", "is corrupt in the source")?;
    let verify = refusal.split('`').nth(1).context("no advice")?;
    follow_advice(&prompt, &prompt.fails(&format!("unset LOCKGATE_CLUSTER; {verify}"), ".sst corrupt")?)?;
    prompt.prints("lockgate --json backup list | jq length", "0").map(drop)
}

#[test]
fn advice_repairs_the_restored_cluster() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    // A file in place of a folder stops the restore's own repair.
    prompt.run(&format!(
        "{CORRUPT} backup/private/backup/clusters/*/shards/1/compacted/*; mkdir -m 700 new; touch new/set-aside"
    ))?;
    let message = prompt.fails("lockgate backup restore --from $BACKUP --to file://$PWD/new", "still needs")?;

    prompt.run("rm new/set-aside")?;
    ensure!(follow_advice(&prompt, &message)?.contains("Shard 1 was repaired"));
    prompt.run("lockgate --cluster file://$PWD/new cluster check --direct").map(drop)
}

#[test]
#[ignore = "make test-backups"]
fn advice_shows_why_no_point_is_created() -> Result<()> {
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 2"]))?;
    let prompt = prompt_of(&cluster)?;
    cluster.brokers[0].kill()?;
    std::fs::remove_dir_all(cluster.bucket().join("shards/1/manifest"))?;
    cluster.brokers[0].start_again()?;

    let refusal = prompt.fails("lockgate backup create", "shard 1 has no owner")?;
    prompt.fails(&advised_commands(&refusal)?, "is missing manifest/").map(drop)
}
