//! Errors in syncs of the whole volume, which older kernels hide, and newer ones report only once.

use std::sync::Arc;

use lockgate_common::clock::ManualClock;
use lockgate_log::store::conformance::{batch, options, read_all};
use lockgate_log::store::{DurableEnd, FlushTiming, NewBatch, Offset, PartitionStore, Store, StoreError};

use super::fault::FaultFs;
use super::tests::created;
use super::wal::WalSettings;
use super::{Durability, LocalSettings, LocalStore};

const SEGMENT_BYTES: u64 = 1 << 30;
/// Enough partitions for a flush to sync the whole volume.
const MANY_PARTITIONS: usize = 20;
/// Batches with this padding go to the write-ahead log, and the large ones do not.
const SMALL: usize = 100;
const LARGE: usize = 300 << 10;

fn start(disk: &FaultFs) -> Result<Arc<LocalStore>, StoreError> {
    let settings = LocalSettings { path: "/data".into(), durability: Durability::Fsync, reserve_bytes: 0 };
    let wal = WalSettings { segment_bytes: 32 << 10, flushes_before_creation: 0 };
    LocalStore::open_with_wal(settings, Some(wal), disk.boot(), Arc::new(ManualClock::at(0)))
}

async fn many_partitions(store: &LocalStore) -> Vec<Arc<dyn PartitionStore>> {
    let mut handles = Vec::new();
    for _ in 0..MANY_PARTITIONS {
        let (_, (handle, _)) = created(store, SEGMENT_BYTES).await;
        handles.push(handle);
    }
    handles
}

/// Appends a batch to each partition, flushes them in one round, and returns their outcomes.
async fn flush_together(handles: &[Arc<dyn PartitionStore>], padding: usize) -> Vec<DurableEnd> {
    let mut offsets: Vec<Offset> = Vec::new();
    for handle in handles {
        let offset = handle.durable_end().borrow().end;
        let bytes = batch(offset, 1, 0, padding);
        let parts = [&bytes[..], &[]];
        let batch = NewBatch { base_offset: offset, last_offset: offset, max_timestamp: 0, parts, delta: &Vec::new };
        handle.append(batch, FlushTiming::Now).unwrap();
        offsets.push(offset);
    }
    handles[0].flush();

    let mut outcomes = Vec::new();
    for (handle, offset) in handles.iter().zip(offsets) {
        let mut durable = handle.durable_end();
        let outcome = durable.wait_for(|durable| durable.failed.is_some() || durable.end > offset).await.unwrap();
        outcomes.push(outcome.clone());
    }
    outcomes
}

#[tokio::test]
async fn lost_writes_are_not_acknowledged_if_the_kernel_hides_the_error() {
    let disk = FaultFs::new(1 << 30);
    disk.hide_errors_of_volume_syncs();
    let store = start(&disk).unwrap();
    let handles = many_partitions(&store).await;
    for outcome in flush_together(&handles, LARGE).await {
        assert_eq!((outcome.end, outcome.failed), (1, None));
    }

    disk.fail_syncs(1);
    for outcome in flush_together(&handles, LARGE).await {
        assert_eq!((outcome.end, outcome.failed.is_some()), (1, true));
    }
}

#[tokio::test]
async fn start_keeps_the_write_ahead_log_if_the_kernel_hides_that_its_replay_was_lost() {
    let disk = FaultFs::new(1 << 30);
    disk.hide_errors_of_volume_syncs();
    let store = start(&disk).unwrap();
    let (id, (handle, _)) = created(&store, SEGMENT_BYTES).await;
    assert_eq!(flush_together(&[handle], SMALL).await[0].end, 1);

    for seed in 0..8 {
        let disk = disk.fork();
        disk.crash(seed);
        disk.fail_syncs(1);
        assert!(start(&disk).is_err(), "seed {seed}");

        disk.crash(seed);
        let store = start(&disk).unwrap();
        assert_eq!(store.open(id, options(SEGMENT_BYTES)).await.unwrap().1.end, 1, "seed {seed}");
    }
}

#[tokio::test]
async fn later_volume_sync_does_not_vouch_for_bytes_that_a_failed_one_has_lost() {
    let disk = FaultFs::new(1 << 30);
    let store = start(&disk).unwrap();
    let (id, (logged, _)) = created(&store, SEGMENT_BYTES).await;
    assert_eq!(flush_together(std::slice::from_ref(&logged), SMALL).await[0].end, 1);

    // This round loses the logged bytes in the partition's file, although the partition is not part of it.
    let others = many_partitions(&store).await;
    disk.fail_syncs(1);
    assert!(flush_together(&others, LARGE).await[0].failed.is_some());

    let mut handles = many_partitions(&store).await;
    handles.insert(0, logged);
    let outcomes = flush_together(&handles, LARGE).await;
    assert!(outcomes[0].failed.is_some(), "the write-ahead log would drop the only copy");
    assert_eq!(outcomes[1].end, 1);

    let (reopened, _) = store.open(id, options(SEGMENT_BYTES)).await.unwrap();
    assert!(read_all(&*reopened, 0, 1, 1 << 20).await == batch(0, 1, 0, SMALL));
}
