//! A shard has one owner at a time. Records that an earlier owner acknowledged are never lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use lockgate_bucket::Bucket;
use lockgate_log::store::conformance::{append, batch, new_id, options, read_all, wait_durable};
use lockgate_log::store::{
    FlushTiming, LoadedLog, Offset, PartitionId, PartitionPlacement, PartitionStore, ShardStore, Store, StoreError,
};

use super::super::requests::count_requests;
use super::super::testing::{ConditionalWrites, TestStore};
use super::super::{BucketStore, Shard, stored_epoch};
use super::{bucket_on, create_partition, environment, in_memory, open, settings, store_of};
use crate::tests::{LARGE_SEGMENT_BYTES, SMALLEST_SEGMENT_BYTES};

async fn reopen(store: &BucketStore, id: PartitionId) -> (Arc<dyn PartitionStore>, LoadedLog) {
    store.open(id, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"))
}

async fn create(store: &BucketStore) -> (PartitionId, Arc<dyn PartitionStore>) {
    create_partition(store, options(LARGE_SEGMENT_BYTES)).await
}

/// A batch that differs for each writer.
fn record(offset: Offset, writer: u8) -> Bytes {
    batch(offset, 1, i64::from(writer), 20)
}

#[tokio::test(flavor = "multi_thread")]
async fn old_owner_is_fenced_when_another_opens_the_shard() {
    let bucket = in_memory();
    let old = open(&bucket).await;
    let old_store = store_of(old.clone());
    let (id, handle) = create(&old_store).await;
    append(&*handle, &record(0, 1), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 1).await;
    let new = open(&bucket).await;
    assert!(new.epoch() > old.epoch());
    // The old owner may still accept a batch, but never acknowledges it.
    _ = append(&*handle, &record(1, 1), FlushTiming::Now);
    let mut durable = handle.durable_end();
    let end = durable.wait_for(|durable| durable.failed.is_some()).await.expect("the failure is published").end;
    assert_eq!(end, 1);
    assert!(matches!(append(&*handle, &record(2, 1), FlushTiming::Now), Err(StoreError::Unknown(_))));
    assert!(old.failed().borrow().is_some());
    assert!(matches!(old_store.open(id, options(SMALLEST_SEGMENT_BYTES)).await.err(), Some(StoreError::NotOwner(_))));
    let new_store = store_of(new);
    let (handle, loaded) = reopen(&new_store, id).await;
    assert_eq!(loaded.end, 1);
    assert!(read_all(&*handle, 0, 9, 1 << 20).await == record(0, 1));
    append(&*handle, &record(1, 2), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 2).await;
    new_store.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_whose_shard_is_released_while_it_opens_has_another_owner() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let shard = open(&bucket_on(test_store.clone())).await;
    let (id, handle) = create(&store_of(shard.clone())).await;
    test_store.hold(true);
    append(&*handle, &record(0, 1), FlushTiming::Now).expect("appended");
    let mut opening = ShardStore::open(&*shard, id, options(LARGE_SEGMENT_BYTES), PartitionPlacement::default());
    assert!((&mut opening).now_or_never().is_none(), "it waits until the batch is durable");
    shard.abort();
    test_store.hold(false);
    let error = opening.await.err();
    assert!(matches!(error, Some(StoreError::NotOwner(_))), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_without_an_object_does_not_fence_the_owner() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    test_store.refuse_creates(1);
    let (bucket, _) = count_requests(bucket_on(test_store));
    let first = open(&bucket).await;
    let store = store_of(first.clone());
    let (id, handle) = create(&store).await;
    append(&*handle, &record(0, 1), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 1).await;
    assert!(first.failed().borrow().is_none(), "it is still the owner");
    // If a new owner skipped a number of the write-ahead log, the next one could not open the shard.
    for owner in 2..5 {
        let store = store_of(open(&bucket).await);
        let (handle, loaded) = reopen(&store, id).await;
        assert_eq!(loaded.end, i64::from(owner) - 1);
        append(&*handle, &record(loaded.end, owner), FlushTiming::Now).expect("appended");
        wait_durable(&*handle, loaded.end + 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_owner_detects_that_it_is_fenced() {
    let bucket = in_memory();
    let old = open(&bucket).await;
    old.prove_ownership().await.expect("it is the owner");
    let _new = open(&bucket).await;
    assert!(old.prove_ownership_by_listing(&bucket).await.is_err(), "finds the newer manifest");
    assert!(old.prove_ownership().await.is_err(), "reads the manifest");
    let mut failed = old.failed();
    let told = tokio::time::timeout(Duration::from_secs(60), failed.wait_for(Option::is_some)).await;
    assert!(told.is_ok(), "the poll detects it, too");
}

#[tokio::test(flavor = "multi_thread")]
async fn open_with_another_epoch_than_expected_is_refused() {
    let bucket = in_memory();
    let open = |expected| Shard::open(&bucket, 7, expected, environment(settings()));
    assert_eq!(stored_epoch(&bucket, 7).await.expect("read"), None);
    let first = open(Some(0)).await.unwrap_or_else(|error| panic!("{error}"));
    let epoch = stored_epoch(&bucket, 7).await.expect("read").expect("an epoch");
    assert_eq!(u64::try_from(first.epoch()), Ok(epoch));
    assert!(matches!(open(Some(epoch + 1)).await.err(), Some(StoreError::NotOwner(_))));
    assert!(matches!(open(Some(epoch - 1)).await.err(), Some(StoreError::NotOwner(_))));
    first.prove_ownership().await.expect("refused openings changed nothing");
    let (one, two) = tokio::join!(open(Some(epoch)), open(Some(epoch)));
    assert!(one.is_ok() != two.is_ok(), "one of two concurrent openings succeeds");
    let lost = one.and(two).err();
    assert!(matches!(lost, Some(StoreError::NotOwner(_))), "a lost race is no failure of the storage: {lost:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_of_a_closed_shard_returns_not_owner() {
    let bucket = in_memory();
    let store = BucketStore::new(Arc::new(|id: PartitionId| (id.index != 9).then_some(0)));
    let id = new_id();
    assert!(matches!(store.create(id, options(SMALLEST_SEGMENT_BYTES)).await, Err(StoreError::NotOwner(_))));
    assert!(matches!(store.open(id, options(SMALLEST_SEGMENT_BYTES)).await.err(), Some(StoreError::NotOwner(_))));
    let unknown = PartitionId { index: 9, ..id };
    assert!(matches!(store.open(unknown, options(SMALLEST_SEGMENT_BYTES)).await.err(), Some(StoreError::NotFound)));
    assert!(store.insert(open(&bucket).await).is_none());
    store.create(id, options(SMALLEST_SEGMENT_BYTES)).await.expect("created");
    let shard = store.remove(0).expect("the shard was open");
    assert!(matches!(store.open(id, options(SMALLEST_SEGMENT_BYTES)).await.err(), Some(StoreError::NotOwner(_))));
    assert_eq!(store.list().await.expect("listed"), []);
    shard.close().await.expect("closed");
}

/// Appends until the handle fails, and returns the acknowledged records.
async fn write_until_failed(handle: Arc<dyn PartitionStore>, from: Offset, writer: u8) -> BTreeMap<Offset, Bytes> {
    let mut durable = handle.durable_end();
    let mut next = from;
    let mut written = BTreeMap::new();
    loop {
        for _ in 0..5 {
            if append(&*handle, &record(next, writer), FlushTiming::Soon).is_ok() {
                written.insert(next, record(next, writer));
                next += 1;
            }
        }
        let wait = durable.wait_for(|durable| durable.end >= next || durable.failed.is_some());
        let (end, failed) = match tokio::time::timeout(Duration::from_millis(3), wait).await {
            Ok(Ok(durable)) => (durable.end, durable.failed.is_some()),
            Ok(Err(_)) => (handle.durable_end().borrow().end, true),
            Err(_) => continue,
        };
        if failed {
            written.retain(|offset, _| *offset < end);
            return written;
        }
    }
}

async fn take_over(bucket: &Bucket, id: PartitionId, acknowledged: &BTreeMap<Offset, Bytes>) -> TakenOver {
    let shard = open(bucket).await;
    let store = store_of(shard.clone());
    let (handle, loaded) = reopen(&store, id).await;
    let all = read_all(&*handle, 0, loaded.end, 1 << 20).await;
    let size = record(0, 0).len();
    assert_eq!(all.len(), loaded.end as usize * size, "a prefix without gaps");
    for (offset, record) in acknowledged {
        let at = *offset as usize * size;
        assert!(
            all.get(at..at + size) == Some(&record[..]),
            "offset {offset} has another record than the acknowledged one"
        );
    }
    TakenOver { shard, store, handle, end: loaded.end }
}

fn add_acknowledged(acknowledged: &mut BTreeMap<Offset, Bytes>, more: BTreeMap<Offset, Bytes>) {
    for (offset, record) in more {
        let other = acknowledged.insert(offset, record);
        assert_eq!(other, None, "offset {offset} was acknowledged twice");
    }
}

struct TakenOver {
    shard: Arc<Shard>,
    store: Arc<BucketStore>,
    handle: Arc<dyn PartitionStore>,
    end: Offset,
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_survive_many_owners() {
    let bucket = in_memory();
    let first = open(&bucket).await;
    let (id, _) = create(&store_of(first.clone())).await;
    first.close().await.expect("closed");
    let mut acknowledged = BTreeMap::new();
    let mut writers = Vec::new();
    for writer in 0..8 {
        let owner = take_over(&bucket, id, &acknowledged).await;
        // The previous owner learns only now that it is fenced, and stops.
        for task in writers.drain(..) {
            let (shard, task): (Arc<Shard>, tokio::task::JoinHandle<BTreeMap<Offset, Bytes>>) = task;
            add_acknowledged(&mut acknowledged, task.await.expect("the writer ended"));
            drop(shard);
        }
        let writing = tokio::spawn(write_until_failed(owner.handle.clone(), owner.end, writer));
        writers.push((owner.shard.clone(), writing));
        wait_durable(&*owner.handle, owner.end + 10).await;
    }
    for (shard, task) in writers {
        shard.close().await.expect("closed");
        add_acknowledged(&mut acknowledged, task.await.expect("the writer ended"));
    }
    assert!(acknowledged.len() > 50, "{} were acknowledged", acknowledged.len());
    let last = take_over(&bucket, id, &acknowledged).await;
    last.store.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn planned_move_loses_no_record_and_needs_no_close() {
    let bucket = in_memory();
    let old = open(&bucket).await;
    let old_store = store_of(old.clone());
    let (id, handle) = create(&old_store).await;
    for offset in 0..20 {
        append(&*handle, &record(offset, 1), FlushTiming::Soon).expect("appended");
    }
    old.flush_memory().await.expect("flushed");
    for offset in 20..40 {
        append(&*handle, &record(offset, 1), FlushTiming::Soon).expect("appended");
    }
    old.stop_writes().await.expect("stopped");
    assert!(append(&*handle, &record(40, 1), FlushTiming::Soon).is_err());
    assert_eq!(handle.durable_end().borrow().end, 40, "all accepted records are durable");
    let new = open(&bucket).await;
    let new_store = store_of(new);
    let (handle, loaded) = reopen(&new_store, id).await;
    assert_eq!(loaded.end, 40);
    append(&*handle, &record(40, 2), FlushTiming::Soon).expect("appended");
    wait_durable(&*handle, 41).await;
    _ = old.close().await;
    new_store.close().await.expect("closed");
}
