//! `lockgate backup`, with the commands of docs/backup.md, and the schedule.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Guide;
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::{step, until};

use super::{options, prompt_of, restored};

fn with_registry() -> Options {
    let [port] = free_ports();
    let tables = vec![format!("[schema_registry]\nenabled = true\nbind = '127.0.0.1:{port}'")];
    Options { tables, ..options(&["shards = 2"]) }
}

#[test]
fn commands_of_the_page_restore_a_cluster_beside_the_original() -> Result<()> {
    step("start the cluster and fill it");
    let cluster = Cluster::of_folder(Brokers(2), |_| with_registry())?;
    let source = Broker::start(&Options::default())?;
    cluster.settled()?;
    let mut prompt = prompt_of(&cluster)?;
    let alice = |broker: &Broker| {
        let servers = broker.bootstrap();
        let ca = broker.ca_path();
        format!(
            "env -u LOCKGATE_CLUSTER LOCKGATE_SASL_PASSWORD=correct-horse lockgate --bootstrap-servers {servers} \
             --tls-ca-file {} --sasl-username alice",
            ca.display()
        )
    };
    prompt.setup += &format!(" BACKUP=file://$PWD/backup SRC=file://{}", source.data().display());
    let page = Guide::read("docs/backup.md")?;
    let block = |heading: &str| page.section(heading)?.block("shell");
    let register =
        |name: &str| format!(r#"echo '"{name}"' >s.avsc; lockgate --json schema register {name} s.avsc | jq .id"#);
    prompt.run(&format!(
        "echo correct-horse >password; lockgate user create alice --password-file password
        lockgate acl create -p User:alice -o Read -t orders
        lockgate topic create orders --partitions 4; seq 100 | lockgate produce orders
        lockgate group reset-offsets billing -t orders --to-latest
        lockgate --cluster $SRC topic create copied; lockgate mirror create m --from $SRC --topic copied
        lockgate mirror wait m --until caught-up
        {}",
        register("int")
    ))?;

    step("create a restore point");
    let as_alice = alice(&cluster.brokers[0]);
    prompt.fails("lockgate backup restore --to file://$PWD/none", "there is no restore point")?;
    prompt.fails("lockgate backup list --from file://$PWD/mistyped", "the folder does not exist; check the path")?;
    prompt.fails(&format!("{as_alice} backup create"), "Alter")?;
    let content = "lockgate consume orders -b -e -f '%p %o %T %v\n' | sort; lockgate schema get --id 1
        lockgate --json group describe billing | jq -c '[.[].offsets[].committed]'";
    let before = prompt.run(content)?;
    prompt.prints(&block("### Create")?, "manual complete")?;
    let id = prompt.run("lockgate --json backup list | jq -j '.[0].id'")?;

    step("change the cluster and copy the point");
    let later_id = prompt.run(&register("long"))?;
    prompt.run("lockgate topic delete orders --yes; lockgate acl create -p User:alice -o Alter --cluster-resource")?;
    prompt.prints(&block("### Copy")?, "0 were there already")?;
    prompt.prints(&block("### Copy")?, ": 0 objects")?;

    prompt.prints(&block("### Verify")?, "manual complete")?;

    step("refuse invalid copies, restores and deletions");
    prompt.fails("lockgate backup copy --from $BACKUP --to $LOCKGATE_CLUSTER", "has a cluster")?;
    prompt.fails("lockgate backup restore --to $LOCKGATE_CLUSTER", "is not empty")?;
    prompt.fails("lockgate backup restore --to $BACKUP", "is not empty")?;
    prompt.fails(&format!("{as_alice} backup delete {id} --yes"), "super user")?;

    step("delete the point at the original");
    prompt.run(&format!("{as_alice} backup create; lockgate backup delete {id} --yes"))?;
    let outside = prompt.run("find backup -type f ! -path 'backup/private/*'")?;
    ensure!(outside.is_empty(), "the backup has {outside}");

    step("restore the copy");
    let new = restored(&prompt, &block("### Restore")?, &with_registry())?;
    let at_new = prompt_of(&new)?;

    step("compare the restored cluster with the point");
    ensure!(at_new.run(content)? == before, "{}\ninstead of\n{before}", at_new.run(content)?);
    at_new.prints("lockgate mirror list", "paused")?;
    at_new.prints(&format!("{} consume orders -b -e | wc -l", alice(&new.brokers[0])), "100")?;
    at_new.fails(&format!("{} backup create", alice(&new.brokers[0])), "Alter")?;

    step("get the deleted topic back into the original");
    prompt.prints(&block("### One topic")?, "Restored all 100 records")?;
    prompt.prints("lockgate consume orders-again -b -e | wc -l", "100")?;
    prompt.run(&format!("NEW=file://{}\n{}", new.bucket().display(), block("### One topic with its offsets")?))?;
    prompt.prints("lockgate consume restored.orders -b -e | wc -l", "100")?;

    step("write to the restored cluster");
    let new_id = at_new.run(&register("string"))?;
    ensure!(new_id.trim().parse::<i32>()? > later_id.trim().parse()?, "schema id {new_id} after {later_id}");
    at_new.run("echo new | lockgate produce orders; lockgate backup create; lockgate cluster check")?;

    step("check that the original is undisturbed");
    ensure!(!cluster.log_tails().contains("peer refused"), "{}", cluster.log_tails());
    cluster.settled()
}

#[test]
fn schedule_creates_points_and_lets_them_expire() -> Result<()> {
    let cluster =
        Cluster::of_folder(Brokers(1), |_| options(&["backup_interval_ms = 1000", "backup_retention_ms = 3000"]))?;
    let prompt = prompt_of(&cluster)?;
    let first = prompt.until("lockgate --json backup list | jq -j '.[0].id'", "-")?;
    prompt.until(
        &format!("lockgate --json backup list | jq '.[0].id > \"{first}\" and .[0].reason == \"schedule\"'"),
        "true",
    )?;
    let series = "lockgate_restore_point_interval_seconds 1\n";
    let metrics = until(TIMEOUT, series, || cluster.brokers[0].metrics().ok().filter(|text| text.contains(series)))?;
    ensure!(metrics.contains("lockgate_restore_point_age_seconds ") && !metrics.contains("lockgate_restore_points 0"));
    Ok(())
}

#[test]
fn rollout_begins_with_a_point() -> Result<()> {
    let of = |revision| Options {
        top: vec![format!("revision = '{revision}'")],
        ..options(&["backup_interval_ms = 3600000"])
    };
    let mut cluster = Cluster::of_folder(Brokers(1), |_| of("old"))?;
    let prompt = prompt_of(&cluster)?;
    let reasons = "lockgate --json backup list | jq -c '[.[].reason]'";
    prompt.until(reasons, r#"["schedule"]"#)?;
    cluster.join(&of("new"))?;
    cluster.join(&of("new"))?;
    prompt.prints(reasons, r#"["schedule","rollout"]"#).map(drop)
}
