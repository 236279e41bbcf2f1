//! Removes or corrupts one object of a bucket on which no broker runs.

use std::sync::Arc;

use lockgate_bucket::Bucket;
use lockgate_log::store::{Offset, StoreError};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use rand::RngExt;
use rand::rngs::StdRng;

use super::super::floor::read_floor;
use super::super::integrity::read_manifest;
use super::super::listing::number;
use super::super::shard::shard_path;
use super::super::tests::bucket_on;
use super::super::{ShardReport, repair};
use super::client::Client;
use super::cluster::{Cluster, SHARDS};
use super::store::SimulatedBucket;
use crate::tests::{NO_OFFSET_SKIP, WITH_CHECKSUMS};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    Removed,
    BitFlipped,
    Truncated,
}

pub(super) fn bucket_of(objects: &Arc<SimulatedBucket>) -> Bucket {
    bucket_on(Arc::new(objects.connect()))
}

/// Each damage of each object, except for objects that only wait for the garbage collector, and damage that cannot be noticed.
pub(super) async fn cases(objects: &Arc<SimulatedBucket>) -> Vec<(Path, Damage)> {
    let bucket = bucket_of(objects);
    let paths = objects.paths();
    let mut cases = Vec::new();
    for shard in SHARDS {
        let replayed = read_manifest(&bucket, shard).await.expect("read").expect("a manifest").replay_after_wal_id();
        let floor = read_floor(&bucket, shard).await.expect("read").expect("a floor");
        let is_own = |path: &&Path| {
            path.prefix_matches(&shard_path(&bucket, shard)) || path.filename() == Some(&shard.to_string())
        };
        for path in paths.iter().filter(is_own) {
            let newer = paths.iter().filter(|other| other.parent() == path.parent() && *other > path).count();
            let damages: &[_] = match folder(path).as_str() {
                "wal" if number(path) < Some(replayed) => &[],
                "manifest" | "compactions" if newer > 1 => &[],
                "wal" if newer == 0 && number(path) > Some(floor.wal_id) => &[Damage::BitFlipped, Damage::Truncated],
                _ => &[Damage::Removed, Damage::BitFlipped, Damage::Truncated],
            };
            cases.extend(damages.iter().map(|damage| (path.clone(), *damage)));
        }
    }
    cases
}

fn folder(path: &Path) -> String {
    path.as_ref().rsplit('/').nth(1).expect("a folder").to_owned()
}

async fn apply(bucket: &Bucket, path: &Path, damage: Damage, random: &mut StdRng) -> object_store::Result<()> {
    let mut bytes = bucket.store.get(path).await?.bytes().await?.to_vec();
    let len = bytes.len();
    match damage {
        Damage::Removed => return bucket.store.delete(path).await,
        _ if len < 2 => {}
        Damage::BitFlipped => bytes[random.random_range(0..len)] ^= 1 << random.random_range(0..8),
        Damage::Truncated => bytes.truncate(random.random_range(1..len)),
    }
    bucket.store.put(path, bytes.into()).await.map(drop)
}

async fn missing(cluster: &Arc<Cluster>, clients: &[Client]) -> Result<Vec<(i32, Offset)>, StoreError> {
    // Without its newest manifest, a shard uses an epoch of its compactor again and fences itself. Brokers retry.
    match cluster.restart_without_journal().await {
        Err(StoreError::NotOwner(_)) => cluster.restart_without_journal().await?,
        opened => opened?,
    }
    let mut missing = Vec::new();
    for client in clients {
        missing.extend(client.missing(cluster).await?.into_iter().map(|offset| (client.id.index, offset)));
    }
    Ok(missing)
}

async fn check_and_repair(bucket: &Bucket) -> Vec<ShardReport> {
    let mut reports = super::super::check(bucket, WITH_CHECKSUMS).await.expect("checked");
    reports.retain(ShardReport::is_damaged);
    for report in &reports {
        let repaired = repair(bucket, report, WITH_CHECKSUMS, NO_OFFSET_SKIP).await.expect("repaired");
        assert!(
            repaired.is_none_or(|repaired| repaired.is_complete),
            "left after the repair: {:?}",
            super::super::check(bucket, WITH_CHECKSUMS).await
        );
    }
    reports
}

pub(super) async fn check(
    (path, damage): (Path, Damage),
    objects: Arc<SimulatedBucket>,
    original: &Cluster,
    clients: &[Client],
    random: &mut StdRng,
) {
    let bucket = bucket_of(&objects);
    let cluster = Cluster::new(objects.clone());
    cluster.catalog.lock().clone_from(&original.catalog.lock());
    apply(&bucket, &path, damage, random).await.expect("damaged");
    eprintln!("{path} {damage:?}");
    let result = missing(&cluster, clients).await;
    cluster.crash();
    let case = format!("{path} {damage:?}");
    let error = match result {
        Ok(missing) => return assert_eq!(missing, [], "{case}: lost without an error"),
        Err(error) => error.to_string(),
    };
    let name = match folder(&path).as_str() {
        // Nothing records the numbers of their newest objects.
        folder @ ("manifest" | "compactions") => format!("{folder}/"),
        _ => path.filename().expect("a name").to_owned(),
    };
    assert!(error.contains(&name), "{case}: not named in: {error}");

    let mut reports = check_and_repair(&bucket).await;
    assert!(!reports.is_empty(), "{case}: the check does not find: {error}");
    let lacks_writes = reports.iter().any(|report| report.lacks_writes);
    if lacks_writes {
        // The repair is repeated, as the command asks for when rebuilt headers need more from other shards.
        reports.extend(check_and_repair(&bucket).await);
    }
    let is_reported = |(index, offset): &(i32, Offset)| {
        let mut lost = reports.iter().flat_map(|report| &report.lost);
        let ends = reports.iter().flat_map(|report| &report.ends).filter(|(id, _)| id.index == *index);
        lost.any(|lost| lost.id.index == *index && lost.offsets.contains(offset))
            || reports.iter().flat_map(|report| &report.unnamed).any(|unnamed| unnamed.offsets.contains(offset))
            || (lacks_writes && ends.map(|(_, end)| end).max() <= Some(offset))
    };
    match missing(&cluster, clients).await {
        // The creation of a partition is lost.
        Err(StoreError::NotFound) if lacks_writes => {}
        result => {
            let missing = result.unwrap_or_else(|error| panic!("{case}: after the repair: {error}"));
            assert!(missing.iter().all(is_reported), "{case}: {missing:?} are lost, but the check says {reports:?}");
        }
    }
    cluster.crash();
}
