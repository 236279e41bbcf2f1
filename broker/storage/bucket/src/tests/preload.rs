//! The state of partitions that is read when their shard is opened.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use lockgate_log::store::conformance::{new_id, options};
use lockgate_log::store::{PartitionId, StateEntry, Store};

use super::super::Shard;
use super::super::testing::{ConditionalWrites, TestStore};
use super::{bucket_on, open, store_of};
use crate::tests::LARGE_SEGMENT_BYTES;

fn state(values: &[u8]) -> Vec<StateEntry> {
    let entry = |value: &u8| StateEntry { key: Bytes::from(vec![*value]), value: Bytes::from(vec![*value; 100]) };
    values.iter().map(entry).collect()
}

async fn store_state(shard: &Arc<Shard>, id: PartitionId, values: &[u8]) {
    let opened = store_of(shard.clone()).open(id, options(LARGE_SEGMENT_BYTES)).await;
    opened.unwrap_or_else(|error| panic!("{error}")).0.checkpoint(0, state(values)).await.expect("stored");
}

async fn assert_state(shard: &Arc<Shard>, id: PartitionId, values: &[u8]) {
    let store = store_of(shard.clone());
    let opened = tokio::time::timeout(Duration::from_secs(60), store.open(id, options(LARGE_SEGMENT_BYTES))).await;
    assert_eq!(opened.expect("in time").unwrap_or_else(|error| panic!("{error}")).1.state, state(values));
}

#[tokio::test(flavor = "multi_thread")]
async fn preloaded_state_is_complete_and_needs_no_request() {
    let objects = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(objects.clone());
    let partitions = [&[1, 2][..], &[], &[3, 4], &[5], &[]].map(|values| (new_id(), values));
    let shard = open(&bucket).await;
    for (id, values) in partitions {
        store_of(shard.clone()).create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
        store_state(&shard, id, values).await;
    }
    shard.flush_memory().await.expect("flushed");
    shard.close().await.expect("closed");

    // The limit ends the scan in the middle of the third partition.
    let shard = open(&bucket).await;
    shard.preload_up_to(400).await;
    for (id, values) in partitions {
        assert_state(&shard, id, values).await;
    }
    shard.close().await.expect("closed");

    let shard = open(&bucket).await;
    shard.preload_state().await;
    objects.fail(true);
    for (id, values) in partitions {
        assert_state(&shard, id, values).await;
    }
    objects.fail(false);
    shard.abort();

    let shard = open(&bucket).await;
    let id = partitions[0].0;
    shard.preload_state().await;
    store_state(&shard, id, &[7]).await;
    assert_state(&shard, id, &[7]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_reads_nothing_back() {
    let objects = TestStore::new(ConditionalWrites::Honored);
    let shard = open(&bucket_on(objects.clone())).await;
    let store = store_of(shard.clone());
    let id = new_id();
    store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
    let (partition, _) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));

    let producers: Vec<_> = (0..=100).collect();
    partition.checkpoint(0, state(&producers[..100])).await.expect("stored");
    shard.flush_memory().await.expect("flushed");
    partition.checkpoint(0, state(&producers[1..])).await.expect("stored");
    assert_eq!(objects.file_reads.load(Ordering::SeqCst), 0);

    assert_state(&shard, id, &producers[1..]).await;
    assert_ne!(objects.file_reads.load(Ordering::SeqCst), 0, "the state was in a file");
}
