//! A shard that lacks objects, as after an interrupted copy, stays offline and unchanged until they are back.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::{Brokers, ByteCount, ExitsWith};
use lockgate_harness::until;

use super::damage::{TIMEOUT, files, find, offsets, produce, run, start};

const RECORDS: i64 = 20;

/// `choose` returns what to remove and what the error has to name, given the folder of the shard with the records.
fn lose(choose: impl Fn(&Path) -> (Vec<PathBuf>, String)) -> Result<()> {
    let (mut cluster, kcat) = start(Brokers(1), &["shards = 1"])?;
    produce(&kcat, 0..RECORDS, ByteCount(10))?;
    cluster.brokers[0].kill()?;
    let bucket = cluster.bucket();
    let aside = tempfile::tempdir()?;
    let wal_object = find(&bucket, "wal", "record-0-")?.0;
    let shard = wal_object.ancestors().nth(2).context("no shard")?;
    let (removed, named) = choose(shard);
    let places = || removed.iter().enumerate().map(|(index, path)| (path, aside.path().join(index.to_string())));
    places().try_for_each(|(path, aside)| fs::rename(path, aside))?;
    let before = files(shard);

    let broker = &mut cluster.brokers[0];
    broker.launch()?;
    until(TIMEOUT, &format!("the log has '{named}'"), || broker.log_text().contains(&named).then_some(()))?;
    broker.kill()?;
    ensure!(files(shard) == before && removed.iter().all(|path| !path.exists()), "the shard was changed");
    run(&bucket, "check", ExitsWith(1))?;

    places().try_for_each(|(path, aside)| fs::rename(aside, path))?;
    broker.start_again()?;
    cluster.settled()?;
    assert_eq!(offsets(&kcat)?, Vec::from_iter(0..RECORDS));
    Ok(())
}

#[test]
fn shard_without_any_object_is_not_created_again() -> Result<()> {
    lose(|shard| (vec![shard.to_owned()], "shards/1 is missing manifest/".to_owned()))
}

/// The loss is also detected in a bucket that has no floors.
#[test]
fn shard_without_its_wal_stays_offline() -> Result<()> {
    lose(|shard| {
        _ = fs::remove_dir_all(shard.join("../../floors"));
        (vec![shard.join("wal")], "shards/1 is missing wal/".to_owned())
    })
}

#[test]
fn missing_catalog_is_not_created_again() -> Result<()> {
    lose(|shard| {
        _ = fs::remove_dir_all(shard.join("../../floors"));
        (vec![shard.with_file_name("0")], "shards/0 is missing manifest/".to_owned())
    })
}

/// The missing object is number 16, because SlateDB probes the powers of two to find the end of the log.
#[test]
fn no_fence_is_written_into_a_hole_of_the_wal() -> Result<()> {
    let name = format!("wal/{:020}.sst", 16);
    lose(|shard| (vec![shard.join(&name)], format!("shards/1 is missing {name}")))
}
