//! What a shard writes to data objects, and when.

use std::time::Duration;

use futures_util::TryStreamExt;
use lockgate_bucket::Bucket;
use lockgate_common::format::Format;
use lockgate_log::store::conformance::{append, batch, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, PartitionOptions, Store};

use super::super::BucketSettings;
use super::super::keys;
use super::super::testing::{ConditionalWrites, TestStore, stored_bytes};
use super::{bucket_on, create_partition, environment, in_memory, open, open_with, settings, store_of};

const MIB: usize = 1 << 20;

async fn objects(bucket: &Bucket) -> usize {
    let listed = bucket.store.list(Some(&bucket.path("shards/0/records"))).try_collect::<Vec<_>>().await;
    listed.expect("listed").len()
}

#[tokio::test(flavor = "multi_thread")]
async fn data_objects_are_written_after_the_switch_and_mix_with_earlier_rows() {
    let bucket = in_memory();
    let records: Vec<_> = (0..).zip([MIB, MIB, 20, MIB]).map(|(offset, len)| batch(offset, 1, 0, len)).collect();
    let id = create_partition(&store_of(open(&bucket).await), options(64 << 20)).await.0;
    for (end, (record, expected)) in (1..).zip(records.iter().zip([0, 1, 1, 2])) {
        // Only the second owner switches. The later ones find the header.
        let shard = open(&bucket).await;
        if end == 2 {
            shard.enable_format(Format::DataObjects).await.expect("enabled");
        }
        let opened = store_of(shard.clone()).open(id, options(64 << 20)).await;
        let (handle, _) = opened.unwrap_or_else(|error| panic!("{error}"));
        append(&*handle, record, FlushTiming::Now).expect("appended");
        wait_durable(&*handle, end).await;
        assert_eq!(objects(&bucket).await, expected, "after record {end}");
        assert!(read_all(&*handle, 0, end, 8 * MIB).await == records[..end as usize].concat());
        shard.close().await.expect("closed");
    }
    let stored = stored_bytes(&*bucket.store, &bucket.path("shards/0/records")).await;
    assert_eq!(stored as usize, records[1].len() + records[3].len());
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_and_compacted_topics_stay_in_slatedb() {
    let bucket = in_memory();
    let shard = open(&bucket).await;
    shard.enable_format(Format::DataObjects).await.expect("enabled");
    for (internal, may_be_compacted) in [(true, false), (false, true)] {
        let (_, handle) = create_partition(
            &store_of(shard.clone()),
            PartitionOptions { internal, may_be_compacted, ..options(64 << 20) },
        )
        .await;
        append(&*handle, &batch(0, 1, 0, 2 * MIB), FlushTiming::Now).expect("appended");
        wait_durable(&*handle, 1).await;
    }
    assert_eq!(objects(&bucket).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn slatedb_gets_neither_a_group_nor_later_ones_before_its_upload() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(test_store.clone());
    let shard = open_with(&bucket, environment(BucketSettings { max_retries: 1, ..settings() })).await;
    shard.enable_format(Format::DataObjects).await.expect("enabled");
    let (id, handle) = create_partition(&store_of(shard.clone()), options(64 << 20)).await;
    let segment_row = async || shard.context.db.get(keys::segment(0, 0)).await.expect("read");
    let empty = segment_row().await;
    test_store.hold(true);
    append(&*handle, &batch(0, 1, 0, 3 * MIB), FlushTiming::Now).expect("appended");
    append(&*handle, &batch(1, 1, 0, 20), FlushTiming::Now).expect("appended");
    assert!(tokio::time::timeout(Duration::from_millis(100), shard.context.wait_readable()).await.is_err());
    assert_eq!(segment_row().await, empty);

    test_store.fail(true);
    test_store.hold(false);
    shard.failed().wait_for(Option::is_some).await.expect("a failed upload ends the shard");
    assert_eq!(handle.durable_end().borrow().end, 0);
    test_store.fail(false);
    let opened = store_of(open(&bucket).await).open(id, options(64 << 20)).await;
    assert_eq!(opened.unwrap_or_else(|error| panic!("{error}")).1.end, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_l0_files_slow_producers_but_not_internal_topics() {
    let shard = open(&in_memory()).await;
    let (_, handle) = create_partition(&store_of(shard.clone()), options(64 << 20)).await;
    let (_, internal) =
        create_partition(&store_of(shard.clone()), PartitionOptions { internal: true, ..options(64 << 20) }).await;
    // A new manifest sets the real number again, so the test repeats it.
    let throttled = loop {
        shard.context.throttle.set_l0_files(100);
        if let Some(throttled) = handle.throttle(1 << 30) {
            break throttled;
        }
    };
    append(&*internal, &batch(0, 1, 0, 20), FlushTiming::Now).expect("appended");
    wait_durable(&*internal, 1).await;
    shard.context.throttle.set_l0_files(0);
    throttled.await;
    assert!(shard.context.stats.throttled() > Duration::ZERO);
}
