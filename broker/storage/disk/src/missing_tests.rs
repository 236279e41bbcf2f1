//! Missing segments, on real files.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use lockgate_log::store::conformance::{options, read_all};
use lockgate_log::store::{Offset, PartitionId, PartitionOptions, ReadRange, Store, StoreError};
use tempfile::TempDir;

use super::missing::CLEANED_FILE;
use super::segment::{LOG_EXTENSION, file_path};
use super::tests::{created, files, fill, open, settings, temp};
use super::{LocalStore, folder_name};

/// A stopped store with one partition, whose closed segments have the offsets 0..10, 10..20 and so on up to 50.
struct StoppedStore {
    folder: TempDir,
    id: PartitionId,
}

impl StoppedStore {
    async fn new() -> Self {
        Self::create(false).await
    }

    /// The segment 10 keeps only its first three records.
    async fn with_compacted_segment() -> Self {
        Self::create(true).await
    }

    async fn create(compacts: bool) -> Self {
        let folder = temp();
        let store = open(settings(&folder));
        let (id, (handle, _)) = created(&store, 1 << 20).await;
        let mut batches = Vec::new();
        for base_offset in (0..50).step_by(10) {
            batches.extend(fill(&*handle, base_offset, base_offset + 10).await);
            handle.roll().expect("rolled");
        }
        if compacts {
            let kept = Vec::from_iter(batches.drain(10..13).map(Ok));
            handle.replace(10..20, Box::new(kept.into_iter())).await.expect("replaced");
        }
        store.close().await.expect("closed");
        Self { folder, id }
    }

    fn partition_folder(&self) -> PathBuf {
        self.folder.path().join("data/partitions").join(folder_name(self.id))
    }

    fn segment(&self, base_offset: Offset) -> PathBuf {
        file_path(&self.partition_folder(), base_offset, LOG_EXTENSION)
    }

    async fn start(&self, expected: &[(Offset, Offset)]) -> Arc<LocalStore> {
        self.start_with(options(1 << 20), expected).await
    }

    async fn start_as_compacted(&self, expected: &[(Offset, Offset)]) -> Arc<LocalStore> {
        self.start_with(PartitionOptions { may_be_compacted: true, ..options(1 << 20) }, expected).await
    }

    /// Opens the store, and checks that exactly these offsets keep the partition closed.
    async fn start_with(&self, options: PartitionOptions, expected: &[(Offset, Offset)]) -> Arc<LocalStore> {
        let store = open(settings(&self.folder));
        let opened = store.open(self.id, options).await;
        let missing = Vec::from_iter(store.missing_offsets().iter().map(|missing| bounds(&missing.offsets)));
        assert_eq!(missing, expected);
        assert_eq!(matches!(opened, Err(StoreError::Corrupt(_))), !expected.is_empty());
        store
    }
}

fn bounds(offsets: &Range<Offset>) -> (Offset, Offset) {
    (offsets.start, offsets.end)
}

#[tokio::test]
async fn missing_and_incomplete_segments_keep_the_partition_closed_until_they_are_filled() {
    let stopped = StoppedStore::new().await;
    let batch_len = fs::metadata(stopped.segment(40)).expect("metadata").len() / 10;
    for base_offset in [0, 20, 30] {
        fs::remove_file(stopped.segment(base_offset)).expect("removed");
    }
    fs::File::options()
        .write(true)
        .open(stopped.segment(40))
        .and_then(|file| file.set_len(4 * batch_len))
        .expect("cut");
    let expected = [(0, 10), (20, 40), (44, 50)];
    let store = stopped.start(&expected).await;

    let filled = store.fill_missing_offsets(stopped.id).await.expect("filled");
    assert_eq!(Vec::from_iter(filled.iter().map(bounds)), expected);
    let (handle, loaded) = store.open(stopped.id, options(1 << 20)).await.expect("opened");
    assert_eq!((loaded.log_start, loaded.end), (0, 50));
    let empty_batches = 3 * super::batch::HEADER_LEN as u64;
    assert_eq!(read_all(&*handle, 0, Offset::MAX, 1 << 20).await.len() as u64, 14 * batch_len + empty_batches);
    assert_eq!(files(&stopped.partition_folder(), "index").len(), 5, "that of segment 30 is gone");
    store.close().await.expect("closed");
    stopped.start(&[]).await;
}

#[tokio::test]
async fn segment_that_was_restored_meanwhile_is_not_replaced() {
    let stopped = StoppedStore::new().await;
    let records = fs::read(stopped.segment(20)).expect("read");
    fs::remove_file(stopped.segment(20)).expect("removed");
    let store = stopped.start(&[(20, 30)]).await;

    fs::write(stopped.segment(20), &records).expect("restored");
    assert_eq!(store.fill_missing_offsets(stopped.id).await.expect("nothing to fill"), []);
    assert_eq!(fs::read(stopped.segment(20)).expect("read"), records);
}

#[tokio::test]
async fn gap_of_compaction_is_told_from_the_missing_segment_after_it() {
    for lacks_list in [false, true] {
        let stopped = StoppedStore::with_compacted_segment().await;
        if lacks_list {
            fs::remove_file(stopped.partition_folder().join(CLEANED_FILE)).expect("removed");
        }
        stopped
            .start_with(PartitionOptions { may_be_compacted: lacks_list, ..options(1 << 20) }, &[])
            .await
            .close()
            .await
            .expect("closed");

        fs::remove_file(stopped.segment(20)).expect("removed");
        stopped.start_as_compacted(&[(20, 30)]).await;
    }
}

#[tokio::test]
async fn segment_that_is_deleted_while_the_store_runs_ends_the_handle() {
    let stopped = StoppedStore::new().await;
    let store = open(settings(&stopped.folder));
    let (handle, _) = store.open(stopped.id, options(1 << 20)).await.expect("opened");

    fs::remove_file(stopped.segment(20)).expect("removed");
    let read = handle.read(ReadRange { from: 20, until: 50, max_bytes: 1 << 20, at_least_one: true }).await;
    assert!(read.is_err() && handle.durable_end().borrow().failed.is_some());
    assert!(matches!(store.open(stopped.id, options(1 << 20)).await, Err(StoreError::Corrupt(_))));
}

#[tokio::test]
async fn restored_partition_skips_offsets_once_unless_it_is_mirrored() {
    const SKIPPED: Offset = lockgate_extensions::SKIPPED_OFFSETS;
    for (mirrored, last_base, end) in
        [(false, 0, 50 + SKIPPED), (false, 50 + 2 * SKIPPED, 50 + 3 * SKIPPED), (true, 0, 50)]
    {
        let stopped = StoppedStore::new().await;
        let damaged = stopped.folder.path().join(format!("data/damaged-{}", folder_name(stopped.id)));
        fs::create_dir(&damaged).expect("created");
        fs::write(file_path(&damaged, last_base, LOG_EXTENSION), "").expect("written");

        for appended in 0..2 {
            let store = open(settings(&stopped.folder));
            let opened = store.open(stopped.id, PartitionOptions { mirrored, ..options(1 << 20) }).await;
            let (handle, log) = opened.expect("opened");
            assert_eq!(log.end, end + appended);
            fill(&*handle, log.end, log.end + 1).await;
            store.close().await.expect("closed");
        }
    }
}
