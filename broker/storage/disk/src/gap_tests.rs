//! Damage beside the gaps of a mirror, on real files.

use std::fs;
use std::path::Path;

use lockgate_log::store::conformance::gaps::{fill_with_gaps, gap, joined};
use lockgate_log::store::conformance::{options, read_all};
use lockgate_log::store::{Offset, Store};

use super::checkpoint::STATE_FILE;
use super::folder_name;
use super::fs::RealFs;
use super::small_file::write_checksummed;
use super::state::PartitionState;
use super::tests::{created, files, kill, open, settings, temp};

fn base_of(segment: &Path) -> Offset {
    segment.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).expect("a base offset")
}

/// Damages each segment of a killed store in turn. The recovered log has to end where that segment began.
async fn assert_log_ends_at_damage(damage: impl Fn(&Path) -> bool) {
    let mut damaged = 0;
    for index in 1..=usize::MAX {
        let folder = temp();
        let store = open(settings(&folder));
        let (id, (handle, _)) = created(&store, 1 << 20).await;
        let (appended_batches, _) = fill_with_gaps(&*handle).await;
        let place = folder.path().join("data/partitions").join(folder_name(id));
        handle.close().await.expect("flushed");
        kill(store, handle).await;
        // Recovery checks all segments, and no write-ahead log repairs them.
        write_checksummed(&RealFs, &place.join(STATE_FILE), &PartitionState::default().encode()).expect("written");
        _ = fs::remove_dir_all(folder.path().join("data/wal"));
        let Some(segment) = files(&place, "log").into_iter().nth(index) else { break };
        if !damage(&segment) {
            continue;
        }
        damaged += 1;
        let store = open(settings(&folder));
        let (handle, loaded) = store.open(id, options(1 << 20)).await.expect("opened");
        assert_eq!(loaded.end, base_of(&segment));
        let before = appended_batches.partition_point(|(first, _)| *first < loaded.end);
        assert!(read_all(&*handle, 0, Offset::MAX, 1 << 20).await == joined(&appended_batches[..before]));
        store.close().await.expect("closed");
    }
    assert!(damaged >= 3, "only {damaged} segments were damaged");
}

#[tokio::test]
async fn recovery_does_not_take_a_lost_segment_for_a_gap() {
    assert_log_ends_at_damage(|segment| fs::remove_file(segment).is_ok()).await;
}

/// The CRC covers a gap's width, but not its base offset.
#[tokio::test]
async fn recovery_refuses_a_gap_with_a_damaged_offset() {
    assert_log_ends_at_damage(|segment| {
        let mut bytes = fs::read(segment).expect("read");
        bytes[7] ^= 1;
        bytes.len() == gap(0..1).len() && fs::write(segment, bytes).is_ok()
    })
    .await;
}
