//! The zeros of preallocated segments. The random power failures of `crash_tests` include them too.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use lockgate_common::clock::ManualClock;
use lockgate_log::store::conformance::{append, batch, options, read_all};
use lockgate_log::store::{FlushTiming, Offset, PartitionId, PartitionStore, Store, StoreError};

use super::fault::FaultFs;
use super::segment::{LOG_EXTENSION, file_path};
use super::tests::{created, open, settings, temp};
use super::{Durability, LocalSettings, LocalStore, folder_name};

const SEGMENT_BYTES: u64 = 1 << 20;
const REAL_BLOCK_BYTES: u64 = 128 << 10;

/// A partition on the simulated disk whose active segment ends with zeros.
struct BusyPartition {
    disk: FaultFs,
    store: Arc<LocalStore>,
    handle: Arc<dyn PartitionStore>,
    id: PartitionId,
    end: Offset,
    batches: Vec<u8>,
}

fn start(disk: &FaultFs) -> Arc<LocalStore> {
    // Appends are durable without a flush here, so none runs between them.
    let settings = LocalSettings { path: "/data".into(), durability: Durability::PageCache, reserve_bytes: 0 };
    LocalStore::open(settings, disk.boot(), Arc::new(ManualClock::at(0))).expect("started")
}

impl BusyPartition {
    async fn new() -> Self {
        let disk = FaultFs::new(1 << 30);
        let store = start(&disk);
        let (id, (handle, _)) = created(&store, SEGMENT_BYTES).await;
        let mut partition = Self { disk, store, handle, id, end: 0, batches: Vec::new() };

        while partition.file_len() == partition.batches.len() {
            assert!(partition.end < 1000, "the segment is not preallocated");
            partition.append().expect("appended");
        }
        partition
    }

    fn append(&mut self) -> Result<(), StoreError> {
        let bytes = batch(self.end, 1, self.end, 0);
        append(&*self.handle, &bytes, FlushTiming::Soon)?;
        self.batches.extend_from_slice(&bytes);
        self.end += 1;
        Ok(())
    }

    fn folder(&self) -> PathBuf {
        PathBuf::from("/data/partitions").join(folder_name(self.id))
    }

    fn file_len(&self) -> usize {
        let file = self.disk.boot().open(&file_path(&self.folder(), 0, LOG_EXTENSION)).expect("opened");
        file.size().expect("a size") as usize
    }

    /// Checks the first segment's file and the records after each of several power failures.
    async fn assert_only_batches_survive(&self) {
        for seed in 0..20 {
            let disk = self.disk.fork();
            disk.crash(seed);
            let file = disk.boot().open(&file_path(&self.folder(), 0, LOG_EXTENSION)).expect("opened");
            assert_eq!(file.size().expect("a size"), self.batches.len() as u64, "seed {seed}");

            let store = start(&disk);
            let (handle, _) = store.open(self.id, options(SEGMENT_BYTES)).await.expect("opened");
            assert!(read_all(&*handle, 0, self.end, 1 << 20).await == self.batches, "other bytes");
        }
    }
}

#[tokio::test]
async fn readers_get_no_zeros() {
    let partition = BusyPartition::new().await;
    assert!(read_all(&*partition.handle, 0, partition.end, 1 << 20).await == partition.batches, "active segment");

    partition.disk.hold_syncs();
    partition.handle.roll().expect("rolled");
    assert!(read_all(&*partition.handle, 0, partition.end, 1 << 20).await == partition.batches, "closed segment");
    assert_eq!(partition.handle.segments()[0].bytes, partition.batches.len() as u64);
    partition.disk.release_syncs();
}

#[tokio::test]
async fn batches_use_the_space_that_is_too_small_for_a_block() {
    let mut partition = BusyPartition::new().await;
    let preallocated_len = partition.file_len();
    let space = partition.store.space();
    partition.disk.set_total(space.total - space.free + 400);

    let error = loop {
        if let Err(error) = partition.append() {
            break error;
        }
    };
    assert!(matches!(error, StoreError::Full(_)), "{error:?}");
    assert!(partition.batches.len() > preallocated_len + 300);
    assert_eq!(partition.file_len(), partition.batches.len());
    assert!(read_all(&*partition.handle, 0, partition.end, 1 << 20).await == partition.batches, "other bytes");
}

#[tokio::test]
async fn clean_stop_cuts_the_zeros_durably() {
    let partition = BusyPartition::new().await;
    partition.store.close().await.expect("closed");
    partition.assert_only_batches_survive().await;
}

#[tokio::test]
async fn checkpoint_cuts_the_zeros_of_a_closed_segment_durably() {
    let partition = BusyPartition::new().await;
    partition.handle.roll().expect("rolled");
    partition.handle.checkpoint(partition.end, vec![]).await.expect("stored");
    partition.assert_only_batches_survive().await;
}

#[tokio::test]
async fn recovery_cuts_the_zeros_without_keeping_them() {
    let partition = BusyPartition::new().await;
    partition.disk.kill();

    let store = start(&partition.disk);
    let (_, loaded) = store.open(partition.id, options(SEGMENT_BYTES)).await.expect("opened");
    assert_eq!(loaded.end, partition.end);
    assert_eq!(partition.file_len(), partition.batches.len());
    let names = partition.disk.boot().read_dir(&partition.folder()).expect("listed");
    assert!(!names.iter().any(|name| name.ends_with(".cut")), "{names:?}");
}

/// Stops a store with one batch cleanly, changes its segment file, and returns the log end that the next start finds.
async fn end_after_change(change: impl FnOnce(&mut Vec<u8>)) -> Result<Offset, StoreError> {
    let folder = temp();
    let store = open(settings(&folder));
    let (id, (handle, _)) = created(&store, SEGMENT_BYTES).await;
    append(&*handle, &batch(0, 1, 0, 100), FlushTiming::Now).expect("appended");
    store.close().await.expect("closed");

    let path = file_path(&settings(&folder).path.join("partitions").join(folder_name(id)), 0, LOG_EXTENSION);
    let mut bytes = fs::read(&path).expect("read");
    change(&mut bytes);
    fs::write(&path, bytes).expect("written");

    let (_, loaded) = open(settings(&folder)).open(id, options(SEGMENT_BYTES)).await?;
    Ok(loaded.end)
}

#[tokio::test]
async fn partition_from_a_snapshot_opens_after_a_clean_stop() {
    let end = end_after_change(|bytes| bytes.resize(REAL_BLOCK_BYTES as usize, 0)).await;
    assert_eq!(end.expect("opened"), 1);
}

#[tokio::test]
async fn damage_after_a_clean_stop_is_not_taken_for_preallocation() {
    let zeroed_batch = end_after_change(|bytes| bytes.fill(0)).await;
    assert!(matches!(zeroed_batch, Err(StoreError::Corrupt(_))), "{zeroed_batch:?}");

    let other_bytes = end_after_change(|bytes| bytes.resize(REAL_BLOCK_BYTES as usize, 1)).await;
    assert!(matches!(other_bytes, Err(StoreError::Corrupt(_))), "{other_bytes:?}");

    let two_blocks = end_after_change(|bytes| bytes.resize(2 * REAL_BLOCK_BYTES as usize, 0)).await;
    assert!(matches!(two_blocks, Err(StoreError::Corrupt(_))), "{two_blocks:?}");
}
