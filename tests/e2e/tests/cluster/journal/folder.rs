//! The folder in which a member keeps its copies: moved, deleted, full, unusable, or in memory.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{BrokerIndex, Brokers, ExitsWith, PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::produce;
use lockgate_harness::volume::Volume;
use lockgate_harness::wire::Connection;
use lockgate_harness::{step, until};
use serde_json::Value;

use super::fixture::{
    Records, TIMEOUT, TOPIC, erase_disk, kill_all, launch_all, mend_bucket, one_shard, stop_all, wait_for_copies,
    wait_for_leader,
};
use crate::cluster::operating::done;

/// The exit status for a wrong configuration.
const USAGE_ERROR: i32 = 64;

/// Starts a member at a URL without a cluster, and kills it when it has refused that.
fn start_with_mistyped_url(member: &mut Broker) -> Result<()> {
    let config = fs::read_to_string(member.config_path())?;
    let url = config.lines().find(|line| line.starts_with("url = ")).context("no URL")?;
    let empty = tempfile::tempdir()?;
    fs::write(member.config_path(), config.replace(url, &format!("url = 'file://{}'", empty.path().display())))?;

    member.launch()?;
    until(TIMEOUT, "the member refuses the URL", || {
        member.log_text().contains("records of another cluster").then_some(())
    })
    .with_context(|| member.log_tail())?;
    member.kill()?;
    Ok(fs::write(member.config_path(), config)?)
}

#[test]
fn no_record_is_lost_when_all_processes_are_killed_again_and_again() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(3), &one_shard())?;
    let mut records = Records::start(&cluster)?;
    let owner = records.write_past_bucket(&cluster)?;
    kill_all(&mut cluster, owner)?;
    mend_bucket(&cluster);

    start_with_mistyped_url(&mut cluster.brokers[(owner + 2) % 3])?;
    for _ in 0..2 {
        launch_all(&mut cluster)?;
        thread::sleep(Duration::from_secs(2));
        kill_all(&mut cluster, owner)?;
    }

    // One member's files are gone, and the other's are at the first one's address, as containers may get them.
    let [first, second] = [1, 2].map(|distance| &cluster.brokers[(owner + distance) % 3]);
    erase_disk(first)?;
    fs::rename(second.journal_folder(), first.journal_folder())?;
    launch_all(&mut cluster)?;
    records.write(&cluster)?;
    records.check_nothing_is_lost(&cluster)
}

#[test]
#[ignore = "measures time, so it needs a quiet machine; `make test-damage` runs it"]
fn producers_continue_within_20_s_after_all_processes_are_killed() -> Result<()> {
    let mut cluster = Cluster::start_on_store(Brokers(3), &Options { real_timing: true, ..one_shard() })?;
    let mut records = Records::start(&cluster)?;
    let owner = records.write_past_bucket(&cluster)?;
    kill_all(&mut cluster, owner)?;
    mend_bucket(&cluster);
    let killed = Instant::now();

    // systemd waits as long before a restart (`RestartSec` of the unit).
    thread::sleep(Duration::from_secs(2));
    launch_all(&mut cluster)?;
    records.write(&cluster)?;
    let pause = killed.elapsed();
    println!("the next record is acknowledged after {pause:?}");
    ensure!(pause < Duration::from_secs(20), "{}", cluster.log_tails());
    records.check_nothing_is_lost(&cluster)
}

#[test]
fn bucket_that_is_restored_at_its_url_opens_with_the_same_disks() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(2), &one_shard())?;
    let mut records = Records::start(&cluster)?;
    let owner = wait_for_leader(&cluster)?;
    kill_all(&mut cluster, owner)?;

    let bucket = cluster.bucket();
    let original = cluster.bucket().with_extension("original");
    fs::rename(&bucket, &original)?;
    ensure!(Command::new("cp").arg("--archive").args([original, bucket]).status()?.success());

    launch_all(&mut cluster)?;
    records.write(&cluster)?;
    records.check_nothing_is_lost(&cluster)
}

#[test]
fn deleted_folder_leaves_the_acknowledgement_to_the_bucket_until_its_broker_restarts() -> Result<()> {
    let mut cluster = Cluster::start(Brokers(3), &one_shard())?;
    let mut records = Records::start(&cluster)?;
    let member = (wait_for_leader(&cluster)? + 1) % 3;

    // No record is written, so the member has to notice the deletion by itself. While three brokers run, two copies make no journal.
    erase_disk(&cluster.brokers[member])?;
    wait_for_copies(&cluster, 1)?;
    records.write(&cluster)?;
    let folder = cluster.brokers[member].journal_folder().display().to_string();
    until(TIMEOUT, "the status names the folder and the remedy", || {
        let status = done(&cluster.brokers[member], &["cluster", "status"]).ok()?;
        (status.contains(&folder) && status.contains("restart the broker")).then_some(())
    })?;

    cluster.brokers[member].stop()?;
    cluster.brokers[member].start_again()?;
    wait_for_copies(&cluster, 3)?;
    records.check_nothing_is_lost(&cluster)
}

fn fill(volume: &Path) -> Result<()> {
    let space = rustix::fs::statvfs(volume)?;
    let free_bytes = (space.f_bavail * space.f_frsize) as usize;
    Ok(fs::write(volume.join("other"), vec![1; free_bytes.saturating_sub(256 << 10)])?)
}

#[test]
fn member_with_a_full_disk_leaves_the_acknowledgement_to_the_bucket() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Ok(volume) = Volume::make(folder.path(), "disk", 64 << 20) else {
        println!("SKIPPED: no file system can be mounted here");
        return Ok(());
    };
    let mut cluster = Cluster::of(Brokers(2), |number| Options {
        disk: (number == 1).then(|| volume.path().to_owned()),
        ..one_shard()
    })?;
    let mut records = Records::start(&cluster)?;
    fill(volume.path())?;

    // The space that the member has reserved lasts for some of these.
    let large = Batch::of([vec![b'x'; 1_000_000]]).encode().freeze();
    let mut connection = Connection::plain(cluster.brokers[wait_for_leader(&cluster)?].plaintext_address())?;
    until(TIMEOUT, "the member notices its full disk", || {
        let sent = produce(&mut connection, TOPIC, PartitionIndex(0), large.clone());
        (sent.is_err() || cluster.brokers[1].log_text().contains("journal folder failed")).then_some(sent)
    })??;
    records.write(&cluster)?;

    let owner = wait_for_leader(&cluster)?;
    kill_all(&mut cluster, owner)?;
    cluster.start_together()?;
    records.write(&cluster)?;
    records.check_nothing_is_lost(&cluster)
}

#[test]
fn default_folder_that_is_unusable_or_in_memory_fails_no_start_and_the_status_says_why() -> Result<()> {
    let unusable = tempfile::tempdir_in("/var/tmp")?;
    // Permissions do not stop root, but a file in the folder's place does.
    fs::write(unusable.path().join("journal"), "")?;
    let memory = tempfile::tempdir_in("/dev/shm")?;
    let disks = [Some(unusable.path().to_owned()), Some(memory.path().to_owned()), None];
    let mut cluster = Cluster::of(Brokers(3), |number| Options { disk: disks[number].clone(), ..one_shard() })?;
    cluster.settled()?;

    let status: Value = serde_json::from_str(&done(&cluster.brokers[2], &["--json", "cluster", "status"])?)?;
    for (number, cause) in [(0, "Not a directory"), (1, "memory")] {
        let brokers = status["brokers"].as_array().context("no brokers")?;
        let broker = brokers.iter().find(|broker| broker["zone"] == format!("zone-{number}")).context("no broker")?;
        let problem = &broker["problems"][0];
        let folder = cluster.brokers[number].journal_folder().display().to_string();
        let text = problem.to_string();
        ensure!(problem["kind"] == "journal" && text.contains(&folder) && text.contains(cause), "{broker}");
    }

    step("the bucket acknowledges, so no disk is needed");
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[])?;
    let mut records = Records::default();
    records.write(&cluster)?;
    kill_all(&mut cluster, BrokerIndex(0))?;
    cluster.join(&one_shard())?;
    records.check_nothing_is_lost(&cluster)
}

#[test]
fn named_folder_in_memory_and_removed_settings_are_refused_at_the_start() -> Result<()> {
    let memory = tempfile::tempdir_in("/dev/shm")?;
    let in_memory = memory.path().display().to_string();
    let mut cluster = Cluster::of_folder(Brokers(1), |_| one_shard())?;
    stop_all(&mut cluster, ExitsWith(0))?;

    for (variable, value, setting) in [
        ("LOCKGATE_JOURNAL_FOLDER", in_memory.as_str(), "journal_folder"),
        ("LOCKGATE_CLUSTER__JOURNAL_WAIT_MS", "120000", "cluster.journal_wait_ms"),
        ("LOCKGATE_CLUSTER__ACCEPT_JOURNAL_LOSS", "false", "cluster.accept_journal_loss"),
    ] {
        cluster.launch_another(&Options { environment: vec![(variable, value.to_owned())], ..one_shard() })?;
        let broker = cluster.brokers.last_mut().context("no broker")?;
        let status = until(TIMEOUT, "the broker exits", || broker.ended().ok()?)?;
        ensure!(status.code() == Some(USAGE_ERROR) && broker.log_text().contains(setting), "{}", broker.log_tail());
    }
    Ok(())
}
