//! The scrubber on real files with damage.

use std::fs;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use lockgate_log::store::conformance::gaps::fill_with_gaps;
use lockgate_log::store::conformance::options;
use lockgate_log::store::{PartitionId, PartitionStore, Store};
use tempfile::TempDir;

use super::small_file::read_checksummed;
use super::state::ScrubRound;
use super::tests::{created, files, fill, open, settings, temp};
use super::{LocalStore, SCRUB_FILE, folder_name};

const FAST: NonZeroU64 = NonZeroU64::new(1 << 40).unwrap();

async fn until(what: &str, holds: impl Fn() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < Duration::from_secs(60), "not within a minute: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// A partition with `count` closed segments of one batch.
async fn with_segments(store: &LocalStore, count: i64) -> (PartitionId, Arc<dyn PartitionStore>) {
    let (id, (handle, _)) = created(store, 1).await;
    fill(&*handle, 0, count + 1).await;
    (id, handle)
}

fn logs(folder: &TempDir, id: PartitionId) -> Vec<PathBuf> {
    files(&folder.path().join("data/partitions").join(folder_name(id)), "log")
}

fn stored(folder: &TempDir) -> Option<ScrubRound> {
    let bytes = read_checksummed(&super::fs::RealFs, &folder.path().join("data").join(SCRUB_FILE)).ok()??;
    ScrubRound::decode(&bytes)
}

fn damaged(store: &LocalStore) -> usize {
    store.scrub_status().damaged_segments
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).expect("read");
    let middle = bytes.len() / 2 + 10;
    bytes[middle] ^= 1;
    fs::write(path, bytes).expect("written");
}

#[tokio::test]
async fn damage_is_reported_until_it_is_repaired_or_deleted() {
    let folder = temp();
    let store = open(settings(&folder));
    let (id, _) = with_segments(&store, 6).await;
    let (other, _) = with_segments(&store, 3).await;
    flip(&logs(&folder, id)[2]);
    flip(&logs(&folder, id)[4]);
    store.start_scrubber(FAST, Duration::ZERO).expect("started");
    until("the round is complete", || stored(&folder).is_some_and(|round| round.next_segment.is_none())).await;
    assert_eq!(damaged(&store), 2);
    store.close().await.expect("closed");

    // One file is restored from a backup.
    flip(&logs(&folder, id)[4]);
    let store = open(settings(&folder));
    let (handle, _) = store.open(id, options(1)).await.expect("opened");
    store.open(other, options(1)).await.expect("opened");
    store.start_scrubber(FAST, Duration::from_millis(200)).expect("started");
    assert_eq!(damaged(&store), 2, "damage is known after a restart");
    until("the repair is detected", || damaged(&store) == 1).await;
    handle.trim(3).await.expect("trimmed");
    assert_eq!(damaged(&store), 0, "deleted segments do not count");
    store.close().await.expect("closed");
}

#[tokio::test]
async fn round_continues_after_a_restart() {
    const SEGMENTS: i64 = 20;
    let folder = temp();
    let store = open(settings(&folder));
    let (id, _) = with_segments(&store, SEGMENTS).await;
    let size = fs::metadata(&logs(&folder, id)[0]).expect("metadata").len();
    // The scrubber reads a segment each 100 ms, because small ones count as 64 KiB. So the round is not complete when the
    // store is closed.
    let started = Instant::now();
    store.start_scrubber(NonZeroU64::new(10 * (64 << 10)).unwrap(), Duration::ZERO).expect("started");
    until("a part is read", || store.scrub_status().bytes >= size * 3).await;
    assert!(started.elapsed() >= Duration::from_millis(200), "{:?} for three segments", started.elapsed());
    store.close().await.expect("closed");

    let store = open(settings(&folder));
    store.open(id, options(1)).await.expect("opened");
    store.start_scrubber(FAST, Duration::ZERO).expect("started");
    until("the round is complete", || stored(&folder).is_some_and(|round| round.next_segment.is_none())).await;
    let read = store.scrub_status().bytes;
    assert!((1..=size * (SEGMENTS as u64 - 2)).contains(&read), "{read} bytes were read after the restart");
    store.close().await.expect("closed");
}

#[tokio::test]
async fn gap_of_a_mirror_is_damage_only_if_its_batch_is() {
    let folder = temp();
    let store = open(settings(&folder));
    let (id, (handle, _)) = created(&store, 1 << 20).await;
    fill_with_gaps(&*handle).await;
    handle.roll().expect("rolled");
    // The first segment has only a wide gap.
    flip(&logs(&folder, id)[0]);
    store.start_scrubber(FAST, Duration::ZERO).expect("started");
    until("the round is complete", || stored(&folder).is_some_and(|round| round.next_segment.is_none())).await;
    assert_eq!(damaged(&store), 1);
    store.close().await.expect("closed");
}
