//! Journal members that keep their records in a folder, which outlives their process.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::requests::produce;
use lockgate_harness::store_proxy::{Faults, StoreOutage};
use lockgate_harness::until;
use lockgate_harness::volume::Volume;
use lockgate_harness::wire::Connection;

use super::members::{kill_all, status, use_journal};
use super::{TIMEOUT, TOPIC, leader, record, shard_values};

fn options() -> Options {
    let mut options = Options { journal_folder: true, ..super::options() };
    options.cluster.push("shards = 1".to_owned());
    options
}

pub(super) fn send(cluster: &Cluster, number: usize) -> Option<i64> {
    let mut connection = Connection::plain(cluster.brokers[leader(cluster)?].plaintext_address()).ok()?;
    produce(&mut connection, TOPIC, 0, record(number)).ok()
}

/// Kills all brokers after they have acknowledged records that the bucket cannot have. Returns the former leader, and the
/// number of all acknowledged records.
fn kill_with_journaled_records(cluster: &mut Cluster) -> Result<(usize, usize)> {
    let (owner, stored) = use_journal(cluster)?;
    cluster.proxies[owner].set(Faults { cut: Some(StoreOutage::Refuse), ..Faults::default() });
    let sent = stored + 5;
    (stored..sent).try_for_each(|number| send(cluster, number).map(drop)).with_context(|| cluster.log_tails())?;
    kill_all(cluster, owner)?;
    cluster.proxies[owner].set(Faults::default());
    Ok((owner, sent))
}

/// Starts all brokers, and returns the number of records before the first new one.
fn restart(cluster: &mut Cluster) -> Result<usize> {
    cluster.brokers.iter_mut().try_for_each(Broker::launch)?;
    let offset =
        until(TIMEOUT, "a record is acknowledged", || send(cluster, 0)).with_context(|| cluster.log_tails())?;
    Ok(offset as usize)
}

pub(super) fn is_logged(cluster: &Cluster, text: &str) -> bool {
    cluster.brokers.iter().any(|broker| broker.log_text().contains(text))
}

fn has_counted(broker: &Broker, metric: &str) -> bool {
    let is_positive = |line: &str| line.starts_with(metric) && !line.ends_with(" 0");
    broker.metrics().is_ok_and(|metrics| metrics.lines().any(is_positive))
}

/// Starts a member at a URL without a cluster, and kills it when it has refused that.
fn start_with_mistyped_url(member: &mut Broker) -> Result<()> {
    let config = fs::read_to_string(member.config_path())?;
    let url = config.lines().find(|line| line.starts_with("url = ")).context("no URL")?;
    let empty = tempfile::tempdir()?;
    fs::write(member.config_path(), config.replace(url, &format!("url = 'file://{}'", empty.path().display())))?;

    member.launch()?;
    until(TIMEOUT, "the member refuses the URL", || {
        member.log_text().contains("records of another cluster").then_some(())
    })?;
    member.kill()?;
    Ok(fs::write(member.config_path(), config)?)
}

#[test]
fn no_record_is_lost_when_all_processes_are_killed_again_and_again() -> Result<()> {
    let mut cluster = Cluster::start_on_store(3, &options())?;
    let (owner, sent) = kill_with_journaled_records(&mut cluster)?;
    start_with_mistyped_url(&mut cluster.brokers[(owner + 2) % 3])?;
    for _ in 0..2 {
        cluster.brokers.iter_mut().try_for_each(Broker::launch)?;
        thread::sleep(Duration::from_secs(2));
        kill_all(&mut cluster, owner)?;
    }
    // One member's files are gone, and the other's are at the first one's address, as containers may get them.
    let [first, second] = [1, 2].map(|step| cluster.brokers[(owner + step) % 3].journal_folder());
    fs::remove_dir_all(&first)?;
    fs::rename(second, first)?;
    let kept = restart(&mut cluster)?;
    ensure!(kept >= sent, "{kept} of {sent} acknowledged records are left\n{}", cluster.log_tails());
    // A move for balance may start as soon as the owner has settled.
    let stored = until(TIMEOUT, "the partition can be read", || cluster.batches(TOPIC, 0).ok())?;
    ensure!(stored.len() == kept + 1 && !is_logged(&cluster, "journal lost"), "{}", cluster.log_tails());
    Ok(())
}

#[test]
#[ignore = "measures time, so it needs a quiet machine; `make test-damage` runs it"]
fn producers_continue_within_20_s_after_all_processes_are_killed() -> Result<()> {
    let mut cluster = Cluster::start_on_store(3, &Options { real_timing: true, ..options() })?;
    let (_, sent) = kill_with_journaled_records(&mut cluster)?;
    let killed = Instant::now();
    // systemd waits as long before a restart (`RestartSec` of the unit).
    thread::sleep(Duration::from_secs(2));
    let kept = restart(&mut cluster)?;
    let pause = killed.elapsed();
    println!("{kept} of {sent} records are left, and the next one is acknowledged after {pause:?}");
    ensure!(kept == sent && pause < Duration::from_secs(20), "{}", cluster.log_tails());
    Ok(())
}

#[test]
fn bucket_that_is_restored_at_its_url_does_not_use_the_files() -> Result<()> {
    let mut cluster = Cluster::start(2, &options())?;
    let (owner, _) = use_journal(&cluster)?;
    kill_all(&mut cluster, owner)?;
    let bucket = cluster.bucket();
    let original = cluster.bucket().with_extension("original");
    fs::rename(&bucket, &original)?;
    ensure!(Command::new("cp").arg("--archive").args([original, bucket]).status()?.success());
    restart(&mut cluster)?;
    ensure!(is_logged(&cluster, "the bucket was restored"), "{}", cluster.log_tails());
    ensure!(cluster.brokers.iter().any(|broker| has_counted(broker, "lockgate_journals_lost")));
    Ok(())
}

/// Waits until the status and the leader's metrics show that the shard has so many copies.
fn wait_for_copies(cluster: &Cluster, kept: u32) -> Result<()> {
    let wanted = cluster.brokers.len() as u32;
    until(TIMEOUT, &format!("the shard has {kept} of {wanted} copies"), || {
        let owner = &cluster.brokers[leader(cluster)?];
        let shown = status(owner)?.shards.pop()?.journal_copies?;
        let is_measured = shard_values(owner, "lockgate_shard_journal_copies")? == [kept]
            && shard_values(owner, "lockgate_shard_journal_copies_wanted")? == [wanted];
        (is_measured && shown.kept == kept && shown.wanted == wanted).then_some(())
    })
    .with_context(|| cluster.log_tails())
}

#[test]
fn deleted_folder_is_created_again_and_is_a_missing_copy_while_that_fails() -> Result<()> {
    let cluster = Cluster::start(3, &options())?;
    let (owner, _) = use_journal(&cluster)?;
    let folder = cluster.brokers[(owner + 1) % 3].journal_folder();
    // No record is written, so the member has to notice the deletion by itself.
    fs::remove_dir_all(&folder)?;
    until(TIMEOUT, "the folder is created again", || folder.join("lockgate-journal").is_dir().then_some(()))?;
    wait_for_copies(&cluster, 3)?;

    // A file in its place keeps the broker from creating it.
    fs::remove_dir_all(&folder)?;
    fs::write(&folder, "")?;
    wait_for_copies(&cluster, 2)?;
    fs::remove_file(&folder)?;
    wait_for_copies(&cluster, 3)
}

fn free_bytes(folder: &Path) -> Result<u64> {
    let space = rustix::fs::statvfs(folder)?;
    Ok(space.f_bavail * space.f_frsize)
}

#[test]
fn member_with_a_full_folder_leaves_the_acknowledgement_to_the_bucket() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Ok(volume) = Volume::make(folder.path(), "run", 16 << 20) else {
        println!("SKIPPED: no file system can be mounted here");
        return Ok(());
    };
    let mut cluster = Cluster::of(2, |number| {
        let environment = vec![("LOCKGATE_JOURNAL_FOLDER", format!("{}/{number}", volume.path().display()))];
        Options { environment, journal_folder: false, ..options() }
    })?;
    let (owner, stored) = use_journal(&cluster)?;
    fs::write(volume.path().join("other"), vec![1; free_bytes(volume.path())? as usize - (1 << 20)])?;
    // This record does not fit into the member's current file.
    let large = Batch::of([vec![b'x'; 600_000]]).encode().freeze();
    produce(&mut Connection::plain(cluster.brokers[owner].plaintext_address())?, TOPIC, 0, large)?;
    let sent = stored + 5;
    (stored + 1..sent).try_for_each(|number| send(&cluster, number).map(drop)).with_context(|| cluster.log_tails())?;
    ensure!(has_counted(&cluster.brokers[1 - owner], "lockgate_journal_folder_failures"), "{}", cluster.log_tails());
    // The member is tried again, and must refuse although the shard is idle.
    let refusals = || cluster.brokers[1 - owner].log_text().matches("journal folder failed").count();
    let before = refusals();
    until(TIMEOUT, "the member refuses again", || (refusals() > before).then_some(()))?;
    wait_for_copies(&cluster, 1)?;
    kill_all(&mut cluster, owner)?;
    let kept = restart(&mut cluster)?;
    ensure!(kept >= sent, "{kept} of {sent} acknowledged records are left");
    Ok(())
}
