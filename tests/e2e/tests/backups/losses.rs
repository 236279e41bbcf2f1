//! Lost buckets and damaged backups: no command reports success, and nothing that is intact is lost.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::broker::{Broker, Options, binary, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::guide::Prompt;
use lockgate_harness::mirrors::TIMEOUT;
use lockgate_harness::{step, until};

use super::stores::{new_store, prompt_with_store, url};
use super::{copied_cluster, options, prompt_of, restored};

const COUNT: &str = "lockgate consume orders -b -e -f '%o\n' | wc -l";

/// A broker on the bucket in this folder ends with the status 1 and this reason, and creates no cluster.
fn refuses_start(folder: &Path, setting: &str, reason: &str) -> Result<()> {
    let had_files = folder.join("public").exists();
    let [port] = free_ports();
    let table = format!("[cluster]\nurl = 'file://{}'\nbind = '127.0.0.1:{port}'\n{setting}", folder.display());
    let mut broker = Broker::launched(&Options { tables: vec![table], ..Options::default() })?;
    let status = until(TIMEOUT, "the broker ends", || broker.ended().ok().flatten())?;
    ensure!(status.code() == Some(1) && broker.log_text().contains(reason), "{status}: {}", broker.log_text());
    ensure!(folder.join("public").exists() == had_files, "the broker has begun a cluster");
    Ok(())
}

/// Starts the stopped broker as after the operator has set `cluster.create = true`.
fn start_empty(broker: &mut Broker) -> Result<()> {
    let config = std::fs::read_to_string(broker.config_path())?;
    std::fs::write(broker.config_path(), config.replace("[cluster]\n", "[cluster]\ncreate = true\n"))?;
    broker.start_again().map(drop)
}

#[test]
fn broker_creates_no_second_cluster_at_the_url_of_its_first() -> Result<()> {
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    let bucket = cluster.bucket();
    let broker = &mut cluster.brokers[0];
    broker.kill()?;

    step("lose the whole bucket");
    std::fs::remove_dir_all(&bucket)?;
    broker.launch()?;
    let status = until(TIMEOUT, "the broker ends", || broker.ended().ok().flatten())?;
    let is_refused = status.code() == Some(1) && broker.log_text().contains("there is no cluster at");
    ensure!(is_refused && !bucket.join("public").exists(), "{status}: {}", broker.log_tail());

    step("move to a new URL");
    let config = std::fs::read_to_string(broker.config_path())?;
    std::fs::write(broker.config_path(), config.replace("/bucket\"\nbind", "/other\"\nbind"))?;
    broker.launch()?;
    until(TIMEOUT, "the broker is ready", || broker.health("/readyz").ok().filter(|(status, _)| *status == 200))
        .map(drop)
}

#[test]
fn empty_cluster_displaces_no_point_of_the_lost_one() -> Result<()> {
    let (mut cluster, prompt) = copied_cluster()?;
    let id = prompt.run("lockgate --json backup list | jq -j '.[0].id'")?;

    cluster.brokers[0].kill()?;
    std::fs::remove_dir_all(cluster.bucket())?;
    start_empty(&mut cluster.brokers[0])?;
    prompt.run("for _ in 1 2 3; do lockgate backup create; lockgate backup copy --to $BACKUP --keep 2; done")?;

    let origins = "lockgate --json backup verify --from $BACKUP | jq -c 'group_by(.origin) | map(length) | sort'";
    prompt.prints(origins, "[1,2]")?;
    let refusal = prompt.fails("lockgate backup restore --from $BACKUP --to file://$PWD/new", "several origins")?;
    ensure!(refusal.contains(&id), "{refusal}");
    let dry_run = format!("lockgate backup restore {id} --from $BACKUP --to file://$PWD/new --dry-run");
    prompt.prints(&dry_run, "orders: end offsets 10,10; newest record 20").map(drop)
}

/// Prints how many intact points each origin has in the backup.
const POINTS_BY_ORIGIN: &str = "lockgate --json backup verify --from $BACKUP --checksums >points
    jq -c 'group_by(.origin) | map(length) | sort' points";
const CREATE_AND_COPY: &str = "lockgate backup create; lockgate backup copy --to $BACKUP --keep 2";

#[test]
fn empty_cluster_with_the_old_ca_displaces_no_point() -> Result<()> {
    let (mut cluster, prompt) = copied_cluster()?;
    prompt.run(CREATE_AND_COPY)?;
    let copied = prompt.run("lockgate --json backup list | jq -j '.[-1].id'")?;
    let uncopied = prompt.run("lockgate --json backup create | jq -j .id")?;

    step("begin an empty cluster, whose manifests reach the numbers of the lost ones");
    cluster.brokers[0].kill()?;
    prompt.run("mv $BUCKET/private/points lost; find $BUCKET -type f ! -name ca.pem -delete")?;
    start_empty(&mut cluster.brokers[0])?;
    prompt.run(&[CREATE_AND_COPY; 4].join("\n"))?;
    prompt.run("cp lost/* $BUCKET/private/points")?;
    prompt.fails(&format!("lockgate backup copy {uncopied} --to $BACKUP --keep 1"), "has begun again")?;
    prompt.fails(&format!("lockgate backup restore {uncopied} --to file://$PWD/new --dry-run"), "has begun again")?;

    prompt.prints(POINTS_BY_ORIGIN, "[2,2]")?;
    prompt.run(&format!("lockgate backup restore-topic orders {copied} --from $BACKUP --as orders"))?;
    prompt.prints(COUNT, "20").map(drop)
}

#[test]
fn no_empty_cluster_begins_where_a_catalog_has_existed() -> Result<()> {
    const LOST: &str = "has lost its catalog";
    let (mut cluster, prompt) = copied_cluster()?;
    cluster.brokers[0].stop()?;
    let bucket = cluster.bucket();

    step("lose the shards");
    prompt.run("cp -a $BUCKET whole; rm -r $BUCKET/shards")?;
    refuses_start(&bucket, "", LOST)?;
    names_restore_first(&prompt.fails("lockgate cluster repair --direct", "Nothing was repaired")?)?;

    step("lose everything but the CA and one more object");
    for trace in ["admin/admin.json", "admin/terraform.json", "public/cluster.json", "private/points"] {
        prompt
            .run(&format!("rm -r $BUCKET/*; cd whole; cp -a --parents private/ca.pem public/ca.pem {trace} $BUCKET"))?;
        refuses_start(&bucket, "create = true", LOST)?;
    }

    step("put the objects back");
    prompt.run("rm -r $BUCKET/*; cp -a whole/* $BUCKET")?;
    cluster.brokers[0].start_again()?;
    prompt.prints(COUNT, "20").map(drop)
}

#[test]
fn first_start_continues_after_an_interruption_before_the_catalog() -> Result<()> {
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    cluster.brokers[0].stop()?;
    prompt_of(&cluster)?.run(&format!(
        "cd {}; rm -r shards floors controller; touch admin/create-permit public/jump_host.pub
        change() {{ jq \"$1\" $2 >new; mv new $2; }}
        change '.pending = true' admin/admin.json; change '.pending = true' admin/terraform.json
        change '.bootstrap_servers = []' public/cluster.json",
        cluster.bucket().display()
    ))?;
    std::fs::remove_file(cluster.brokers[0].journal_folder().join("cluster-url"))?;
    cluster.brokers[0].start_again()?;
    cluster.settled()
}

#[test]
fn single_broker_begins_no_empty_catalog_beside_its_old_ca() -> Result<()> {
    let mut broker = Broker::start(&Options::default())?;
    broker.stop()?;
    let prompt = Prompt::new(format!("export LOCKGATE_CLUSTER=file://{}", broker.data().display()))?;
    let advice = prompt.fails("lockgate cluster check --direct", "data folder of a single broker")?;
    ensure!(!advice.contains("restore"), "{advice}");

    let partitions = broker.data().join("partitions");
    for (earlier_losses, loss) in
        ["find . -name '*.log' -exec truncate --size 0 {} +", "rm -r ../partitions"].iter().enumerate()
    {
        prompt.run(&format!("cd {} && {loss}", partitions.display()))?;
        broker.launch()?;
        until(TIMEOUT, "the broker ends", || broker.ended().ok().flatten())?;
        let refusals = broker.log_text().matches("has lost its catalog").count();
        ensure!(refusals > earlier_losses, "{loss}: {}", broker.log_tail());
    }
    Ok(())
}

#[test]
fn cluster_keeps_its_origin_when_it_restarts() -> Result<()> {
    let (mut cluster, prompt) = copied_cluster()?;
    cluster.brokers[0].stop()?;
    cluster.join(&options(&["shards = 2", "create = false"]))?;
    prompt.run(&[CREATE_AND_COPY; 2].join("\n"))?;
    prompt.prints(POINTS_BY_ORIGIN, "[2]").map(drop)
}

#[test]
#[ignore = "make test-backups"]
fn upgrade_and_rollback_keep_the_origin_and_the_backups() -> Result<()> {
    let earlier = std::env::var("LOCKGATE_BASELINE").context("LOCKGATE_BASELINE must name the release before")?;
    let current = binary("lockgate")?.display().to_string();
    let top = vec!["hold_features = true".to_owned()];
    let held = Options { program: Some(earlier.clone()), top, ..options(&["shards = 2"]) };
    let mut cluster = Cluster::of_folder(Brokers(2), |_| held.clone())?;
    let store = new_store()?;
    let mut prompt = prompt_with_store(&cluster)?;
    prompt.setup += &format!(" BACKUP='{}'", url(&store, "backup"));

    prompt.run("lockgate topic create orders; seq 20 | lockgate produce orders")?;
    prompt.run(&CREATE_AND_COPY.replace("lockgate", &earlier))?;

    for (round, program) in [&current, &current, &earlier, &earlier].into_iter().enumerate() {
        step(&format!("replace a broker with {program}"));
        let broker = &mut cluster.brokers[round % 2];
        broker.stop()?;
        broker.use_program(program);
        broker.start_again()?;

        prompt.run(&CREATE_AND_COPY.replace("lockgate", program))?;
        for (name, reader) in [("earlier", &earlier), ("current", &current)] {
            prompt.prints(&POINTS_BY_ORIGIN.replace("lockgate", reader), "[2]")?;
            let new = url(&store, &format!("{name}-{round}"));
            prompt.prints(&format!("{reader} backup restore --from $BACKUP --to '{new}'"), "end offsets 20")?;
        }
        prompt.prints(&format!("lockgate backup restore-topic orders --from $BACKUP --as t{round}"), "all 20")?;
    }
    Ok(())
}

fn names_restore_first(message: &str) -> Result<()> {
    let restore = message.find("lockgate backup restore").with_context(|| message.to_owned())?;
    let repair = message.find("lockgate cluster repair").with_context(|| message.to_owned())?;
    ensure!(restore < repair, "{message}");
    Ok(())
}

/// Waits until `/readyz` fails for this reason, and returns its text.
fn wait_until_unready(broker: &Broker, reason: &str) -> Result<String> {
    until(TIMEOUT, reason, || match broker.health("/readyz") {
        Ok((503, text)) if text.contains(reason) => Some(text),
        _ => None,
    })
    .with_context(|| broker.log_tail())
}

#[test]
fn bucket_that_is_emptied_under_a_running_broker_is_named() -> Result<()> {
    const GONE_MESSAGE: &str = "objects are gone";
    let cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1", "garbage_age_ms = 1000"]))?;
    let broker = &cluster.brokers[0];
    let prompt = prompt_of(&cluster)?;
    let bucket = cluster.bucket().display().to_string();

    // A new cluster still has its whole catalog in memory, and its first flush would put that into the emptied bucket.
    step("write the shards to files");
    cluster.settled()?;
    prompt.run("lockgate backup create")?;

    step("take all objects away");
    prompt.run(&format!("mkdir {bucket}.lost; mv {bucket}/* {bucket}.lost"))?;
    names_restore_first(&wait_until_unready(broker, GONE_MESSAGE)?)?;
    until(TIMEOUT, "the log names it", || broker.log_text().contains("bucket emptied").then_some(()))?;
    names_restore_first(&prompt.fails("lockgate cluster status", GONE_MESSAGE)?)?;
    names_restore_first(&prompt.fails("lockgate cluster check --direct", GONE_MESSAGE)?)?;

    step("put them back");
    broker.pause()?;
    prompt.run(&format!("rm -rf {bucket}/*; mv {bucket}.lost/* {bucket}"))?;
    broker.resume()?;
    until(TIMEOUT, "the broker is ready", || broker.health("/readyz").ok().filter(|(status, _)| *status == 200))
        .map(drop)
}

#[test]
fn broker_that_has_lost_its_bucket_does_not_damage_a_restore_there() -> Result<()> {
    let options =
        Options { limits: vec!["stop_seconds = 1".to_owned()], ..options(&["shards = 1", "garbage_age_ms = 1000"]) };
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options.clone())?;
    let mut prompt = prompt_of(&cluster)?;
    prompt.setup += " BACKUP=file://$PWD/backup";
    let bucket = cluster.bucket().display().to_string();
    prompt.run("lockgate topic create orders; seq 20 | lockgate produce orders; lockgate backup create")?;
    prompt.run("lockgate backup copy --to $BACKUP; lockgate backup restore-topic orders; lockgate backup create")?;
    prompt.prints("lockgate backup restore-topic orders 2>&1", "To restore the newer")?;

    step("empty the bucket");
    let broker = &mut cluster.brokers[0];
    let released_before = broker.log_text().matches("shard released").count();
    prompt.run(&format!("mkdir {bucket}.lost; mv {bucket}/* {bucket}.lost"))?;
    wait_until_unready(broker, "objects are gone")?;
    until(TIMEOUT, "the broker gives up both shards", || {
        (broker.log_text().matches("shard released").count() >= released_before + 2).then_some(())
    })?;

    // Nothing in the log shows when SlateDB has finished the writes that it had begun.
    step("wait for the last writes of the closing shards");
    let remove_last_writes = format!("rm -rf {bucket}/*; sleep 2; test ! -e {bucket}/shards");
    until(TIMEOUT, "the shards are closed", || prompt.run(&remove_last_writes).ok())?;

    step("restore first, and stop the broker afterwards");
    prompt.run("lockgate backup restore --from $BACKUP --to $LOCKGATE_CLUSTER")?;
    broker.stop()?;
    broker.start_again()?;
    prompt.prints(COUNT, "20").map(drop)
}

#[test]
fn restore_to_the_old_url_lets_a_running_broker_notice_the_loss_first() -> Result<()> {
    let cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    let mut prompt = prompt_of(&cluster)?;
    prompt.setup += " BACKUP=file://$PWD/backup";
    let bucket = cluster.bucket().display().to_string();
    prompt.run("lockgate topic create orders; lockgate backup create; lockgate backup copy --to $BACKUP")?;

    // The restore is refused if the broker writes meanwhile.
    let restore = format!("rm -rf {bucket}/*; lockgate backup restore --from $BACKUP --to $LOCKGATE_CLUSTER");
    until(TIMEOUT, "the restore succeeds", || prompt.run(&restore).ok())?;
    ensure!(cluster.brokers[0].log_text().contains("bucket emptied"), "the broker may still write");
    Ok(())
}

#[test]
fn running_broker_begins_no_empty_catalog() -> Result<()> {
    let mut cluster = Cluster::of_folder(Brokers(1), |_| options(&["shards = 1"]))?;
    cluster.brokers[0].stop()?;
    let prompt = prompt_of(&cluster)?;
    let bucket = cluster.bucket().display().to_string();
    prompt.run(&format!("rm -r {bucket}/shards/0"))?;
    cluster.brokers[0].launch()?;
    let broker = &cluster.brokers[0];
    names_restore_first(&wait_until_unready(broker, "is missing manifest/")?)?;

    // Without these objects, shard 0 can be opened as a new one.
    prompt.run(&format!("rm -r {bucket}/shards/1 {bucket}/floors"))?;
    wait_until_unready(broker, "has lost its catalog")?;
    prompt.fails("lockgate cluster check --direct", "shards/0/ missing").map(drop)
}

#[test]
fn backup_in_the_place_of_its_cluster_gets_no_new_copies() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    prompt.fails("lockgate backup copy --to $LOCKGATE_CLUSTER/backup", "cluster's own folder")?;
    prompt.run("test ! -e $BUCKET/backup; lockgate backup copy --to $LOCKGATE_CLUSTER-backup")?;

    let store = new_store()?;
    let backup = url(&store, "events").replace('?', "-backup?");
    let variables = format!("COPY_FROM='{}' COPY_TO='{backup}'", url(&store, "events"));
    for command in ["backup copy --from $COPY_FROM --to $COPY_TO", "check-change copy"] {
        prompt.fails(&format!("export {variables}; lockgate {command}"), "cluster's own bucket")?;
    }

    step("use a backup that is there already");
    prompt.run("mv backup $BUCKET/backup; lockgate backup copy --from $LOCKGATE_CLUSTER/backup --to $BACKUP")?;
    prompt.prints("lockgate backup restore --from $LOCKGATE_CLUSTER/backup --to file://$PWD/new", "10,10").map(drop)
}

#[test]
fn only_the_owner_can_enter_the_folders_of_clusters_and_backups() -> Result<()> {
    let (mut cluster, prompt) = copied_cluster()?;
    cluster.brokers[0].stop()?;
    prompt.run(
        "mkdir second new; chmod 755 $BUCKET second new
        lockgate backup copy --to file://$PWD/second; lockgate backup restore --to file://$PWD/new",
    )?;
    cluster.brokers[0].start_again()?;
    prompt.prints("stat -c %a $BUCKET second new", "700 700 700").map(drop)
}

#[test]
fn restored_cluster_keeps_records_that_are_past_their_retention() -> Result<()> {
    let hasty = Options { top: vec!["maintenance_interval_ms = 100".to_owned()], ..options(&["shards = 1"]) };
    // The original deletes nothing, because its maintenance never comes.
    let idle = Options { top: vec!["maintenance_interval_ms = 3600000".to_owned()], ..hasty.clone() };
    let cluster = Cluster::of_folder(Brokers(1), |_| idle.clone())?;
    let prompt = prompt_of(&cluster)?;
    prompt.run(
        "lockgate topic create orders -c retention.ms=1; seq 100 | lockgate produce orders; lockgate backup create",
    )?;
    let resumes = "lockgate --json cluster status | jq .retention_resumes_ms";
    prompt.prints(resumes, "null")?;

    let new = restored(&prompt, "lockgate backup restore --to $NEW", &hasty)?;
    let at_new = prompt_of(&new)?;
    at_new.prints(&format!("{resumes} | jq '(. / 1000 - now) / 3600 | round'"), "24")?;
    at_new.prints("lockgate cluster status", "paused until")?;
    at_new
        .prints("lockgate topic alter orders -c retention.ms=0 --dry-run 2>&1", "100 records when retention resumes")?;
    // Nothing shows a round of maintenance that has deleted nothing, so this leaves time for twenty.
    at_new.prints(&format!("sleep 2; {COUNT}"), "100").map(drop)
}

#[test]
fn broker_starts_neither_on_a_backup_nor_before_the_end_of_a_restore() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    refuses_start(&prompt.folder.path().join("backup"), "", "has a backup")?;
    prompt.run("lockgate backup copy --to $BACKUP")?;

    let folder = tempfile::tempdir()?;
    let new = folder.path().join("bucket");
    refuses_start(&new, "create = false", "`cluster.create` is false")?;

    // A file in place of a folder stops the restore after its first writes.
    let restore = format!("lockgate backup restore --from $BACKUP --to file://{}", new.display());
    std::fs::write(new.join("public"), "")?;
    prompt.fails(&restore, "public/cluster.json")?;
    std::fs::remove_file(new.join("public"))?;
    refuses_start(&new, "", "has not finished")?;

    prompt.prints(&restore, "Restored")?;
    let restored = Cluster::in_folder(folder, Brokers(1), |_| options(&["create = false"]))?;
    prompt.prints(&restore, "Nothing was written")?;
    prompt.fails(&format!("{restore} --disable-retention"), "without --disable-retention")?;
    prompt_of(&restored)?.prints(COUNT, "20").map(drop)
}

#[test]
fn single_broker_can_refuse_an_empty_folder() -> Result<()> {
    let environment = vec![("LOCKGATE_CLUSTER__CREATE", "false".to_owned())];
    let mut refused = Broker::launched(&Options { environment, ..Options::default() })?;
    until(TIMEOUT, "the broker ends", || refused.ended().ok().flatten())?;
    ensure!(refused.log_text().contains("has no data"), "{}", refused.log_text());
    let mut other = Broker::start(&Options::default())?;
    other.stop()?;
    refused.use_data(other.data())?;
    refused.start_again().map(drop)
}

/// Damages shard 1 of the backup, whose folder is `$SHARD`. The restore names `loss`, and saves this many records.
fn restore_saves(damage: &str, loss: &str, records: &str) -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    prompt.run(&format!("SHARD=$(echo backup/private/backup/clusters/*/shards/1)\n{damage}"))?;
    prompt.prints("lockgate backup list --from $BACKUP", "lost in shards 1")?;
    prompt.fails("lockgate backup verify --from $BACKUP", "missing")?;
    prompt.fails("lockgate backup restore --from $BACKUP --to file://$PWD/new --dry-run", "missing")?;

    let folder = tempfile::tempdir()?;
    let restore = format!("lockgate backup restore --from $BACKUP --to file://{}/bucket", folder.path().display());
    for _ in 0..2 {
        prompt.fails(&restore, loss)?;
    }

    let new = Cluster::in_folder(folder, Brokers(1), |_| options(&["shards = 2"]))?;
    new.settled()?;
    let at_new = prompt_of(&new)?;
    at_new.prints(COUNT, records)?;
    at_new.run("for partition in 0 1; do echo new | lockgate produce orders --partition $partition; done")?;
    at_new.run("lockgate backup create; lockgate cluster check")?;
    prompt.run("lockgate backup copy --to $BACKUP; lockgate backup verify --from $BACKUP --checksums").map(drop)
}

#[test]
fn restore_without_a_shard_saves_the_others() -> Result<()> {
    restore_saves("rm -r $SHARD", "from 0 lost", "10")
}

#[test]
fn restore_without_a_file_saves_the_others() -> Result<()> {
    restore_saves("rm $(grep -l order-7 $SHARD/compacted/*)", "0-9 lost", "10")
}

#[test]
fn restore_without_a_manifest_saves_its_files() -> Result<()> {
    restore_saves("rm -r $SHARD/manifest", "from 10 possibly lost", "20")
}

#[test]
fn object_that_only_a_point_needs_is_missed() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    prompt.run(
        "lockgate topic create large; printf '%0900000d\n' 0 | lockgate produce large; lockgate backup create
        lockgate topic delete-records large --all --yes; lockgate cluster check; rm -r $BUCKET/shards/*/records",
    )?;
    prompt.prints("lockgate backup list", "lost in shards")?;
    let report = prompt.fails("lockgate cluster check", "is damaged")?;
    ensure!(report.contains("No damage found in 3 shards") && report.contains("/records/"), "{report}");
    prompt.fails("lockgate backup restore --to file://$PWD/new --dry-run", "/records/")?;
    prompt.fails("lockgate backup copy --to $BACKUP --keep 1", "is missing in the source")?;
    prompt.prints("lockgate backup verify --from $BACKUP", "complete").map(drop)
}

#[test]
fn check_reads_objects_that_only_a_point_needs() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    prompt.run(
        "lockgate topic create large; printf '%0900000d\n' 0 | lockgate produce large; lockgate backup create
        lockgate topic delete-records large --all --yes
        printf x | dd of=$(find $BUCKET/shards/*/records -type f) bs=1 seek=1000 conv=notrunc",
    )?;
    prompt.fails("lockgate cluster check", "The restore point")?;
    let quick = prompt.prints("lockgate cluster check --quick", "Data objects were not read")?;
    ensure!(!quick.contains("No damage"), "{quick}");
    Ok(())
}

#[test]
fn missing_key_of_the_ca_fails_each_command() -> Result<()> {
    let (_cluster, prompt) = copied_cluster()?;
    prompt.run("rm $BUCKET/private/ca.pem")?;
    prompt.fails("lockgate cluster check", "private/ca.pem missing")?;
    prompt.fails("lockgate backup create", "private/ca.pem is missing")?;

    step("use a point that was created without the key");
    prompt.run(r#"jq 'del(.checksum, .trust_files["private/ca.pem"])' $BUCKET/private/points/* >point; mv point $BUCKET/private/points/*"#)?;
    prompt.fails("lockgate backup copy --to $BACKUP", "private/ca.pem is missing")?;
    let restore = "lockgate backup restore --to $NEW 2>error && exit 9; grep 'creates a new CA' error";
    let new = restored(&prompt, restore, &options(&["create = false"]))?;
    prompt_of(&new)?.prints(COUNT, "20").map(drop)
}

#[test]
fn last_scheduled_point_stays_while_a_shard_is_offline() -> Result<()> {
    let schedule = options(&["shards = 2", "backup_interval_ms = 1000", "backup_retention_ms = 2000"]);

    step("start a cluster that schedules points");
    let mut cluster = Cluster::of_folder(Brokers(1), |_| schedule.clone())?;
    let prompt = prompt_of(&cluster)?;
    let list = "lockgate --json backup list --from $LOCKGATE_CLUSTER";
    prompt.until(&format!("{list} | jq 'length > 0'"), "true")?;

    step("let all points expire while it is down");
    cluster.brokers[0].kill()?;
    let last = prompt.run(&format!("{list} | jq -j '.[-1].id'"))?;
    prompt.until(&format!("{list} | jq 'all(.expires_ms < now * 1000)'"), "true")?;

    step("start it with a shard offline");
    let floor = cluster.bucket().join("floors/1");
    std::fs::write(&floor, r#"{"epoch": 1000, "wal_id": 0}"#)?;
    cluster.brokers[0].launch()?;
    // The controller counts the points after it has deleted the expired ones.
    let series = "lockgate_restore_points 1\n";
    until(TIMEOUT, series, || cluster.brokers[0].metrics().ok().filter(|text| text.contains(series)))?;
    prompt.prints(&format!("{list} | jq -c 'map(.id)'"), &format!("[\"{last}\"]"))?;

    step("bring the shard back");
    std::fs::remove_file(floor)?;
    prompt.until(&format!("{list} | jq '.[0].id > \"{last}\"'"), "true").map(drop)
}

#[test]
fn controller_reports_the_age_of_the_last_copy() -> Result<()> {
    let cluster =
        Cluster::of_folder(Brokers(1), |_| options(&["backup_copy_max_age_ms = 60000", "garbage_age_ms = 1000"]))?;
    let prompt = prompt_of(&cluster)?;
    let wait_for =
        |series: &str| until(TIMEOUT, series, || cluster.brokers[0].metrics().ok().filter(|it| it.contains(series)));
    wait_for("lockgate_backup_copy_max_age_seconds 60\n")?;
    prompt.run(&format!(
        "lockgate backup create; point=$(echo {}/private/points/*); jq '.created_ms -= 7770000000' $point >old; mv old $point
        lockgate backup copy --to file://$PWD/backup --notify-cluster",
        cluster.bucket().display()
    ))?;
    wait_for("lockgate_backup_copy_age_seconds 7770").map(drop)
}
