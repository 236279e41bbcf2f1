//! A damaged file holds up neither the shard's producers nor its other partitions.

use std::sync::Arc;
use std::time::Duration;

use lockgate_log::store::conformance::{options, read_all};
use lockgate_log::store::{PartitionOptions, StateEntry, Store};
use object_store::ObjectStoreExt;

use super::super::check::snapshot::file_path;
use super::super::keys::SegmentPrefix;
use super::super::shard::shard_path;
use super::super::{BucketSettings, Shard};
use super::merges::{flush_batch, wait_until};
use super::{create_partition, environment, in_memory, open_with, settings, store_of};
use crate::tests::LARGE_SEGMENT_BYTES;

enum FileContent {
    Headers,
    Records,
}

/// Flips a bit in the middle of the blocks of the newest L0 file with this content. A second call undoes it.
fn bit_flip(shard: &Shard, content: FileContent) -> impl AsyncFn() + use<> {
    let bucket = shard.context.bucket.clone();
    let manifest = shard.context.db.manifest();
    let of_headers = matches!(content, FileContent::Headers);
    let mut prefixes = manifest.segments().iter();
    let files =
        prefixes.find(|files| (*files.prefix() == SegmentPrefix::META.to_bytes()) == of_headers).expect("files");
    let path = file_path(&shard_path(&bucket, 0), files.l0()[0].sst.id);
    async move || {
        let mut bytes = bucket.store.get(&path).await.expect("stored").bytes().await.expect("read").to_vec();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        bucket.store.put(&path, bytes.into()).await.expect("stored");
    }
}

async fn open_shard() -> Arc<Shard> {
    open_with(
        &in_memory(),
        environment(BucketSettings { recent_bytes: 0, garbage_age: Duration::from_secs(4), ..settings() }),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_merge_does_not_throttle_producers_and_ends_when_its_file_is_restored() {
    for compacted in [false, true] {
        let shard = open_shard().await;
        let options = PartitionOptions { compacted, ..options(LARGE_SEGMENT_BYTES) };
        let store = store_of(shard.clone());
        let (_, damaged) = create_partition(&store, options.clone()).await;
        let (_, other) = create_partition(&store, options).await;
        let first = flush_batch(&shard, &*damaged, 0).await;
        let flip = bit_flip(&shard, FileContent::Records);
        flip().await;
        let mut all = Vec::new();
        for offset in 0..48 {
            all.extend(flush_batch(&shard, &*other, offset).await);
            if offset == 24 {
                wait_until("the merge fails", async || shard.failing_merges() == 1).await;
            }
        }
        // At any limited rate, the second of these requests would have to wait.
        wait_until("producers are not throttled", async || (0..2).all(|_| other.throttle(1 << 30).is_none())).await;
        let manifest = shard.context.db.manifest();
        assert!(manifest.segments().iter().all(|files| files.l0().len() <= 26), "new records go to another prefix");
        assert!(read_all(&*other, 0, 48, 1 << 20).await == all);
        flip().await;
        wait_until("the merge succeeds", async || shard.failing_merges() == 0).await;
        assert!(read_all(&*damaged, 0, 1, 1 << 20).await == first);
        store.close().await.expect("closed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_partition_whose_state_is_damaged_cannot_move() {
    let shard = open_shard().await;
    let store = store_of(shard.clone());
    let (_, handle) = create_partition(&store, options(LARGE_SEGMENT_BYTES)).await;
    let damaged = shard.partitions()[0];
    create_partition(&store, options(LARGE_SEGMENT_BYTES)).await;
    let entry = |key: u8| StateEntry { key: vec![key].into(), value: vec![0; 1_000].into() };
    handle.checkpoint(0, (0..100).map(entry).collect()).await.expect("stored");
    shard.flush_memory().await.expect("flushed");
    bit_flip(&shard, FileContent::Headers)().await;
    let immovable = store.immovable(shard.partitions()).await;
    assert!(immovable.len() == 1 && immovable[&damaged].contains("compacted/"), "{immovable:?}");
}
