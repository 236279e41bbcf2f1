//! Slow, stalled and failing stores: memory stays limited, every request ends, and no lost record is acknowledged.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use lockgate_bucket::Bucket;
use lockgate_log::store::conformance::{append, batch, new_id, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, PartitionOptions, ReadRange, Store, StoreError};

use super::super::testing::{ConditionalWrites, EMPTY_PAGE_TIME, TestStore};
use super::super::{BucketSettings, Shard};
use super::{bucket_on, create_partition, environment, open, open_with, settings, store_of};
use crate::tests::LARGE_SEGMENT_BYTES;

fn small_settings() -> BucketSettings {
    BucketSettings {
        max_undurable_bytes: 256 << 10,
        recent_bytes: 64 << 10,
        memtable_bytes: 1 << 20,
        l0_bytes: 128 << 10,
        ..settings()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_store_limits_memory_and_holds_back_producers() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let shard = open_with(&bucket_on(test_store.clone()), environment(small_settings())).await;
    let (_, handle) = create_partition(&store_of(shard.clone()), options(LARGE_SEGMENT_BYTES)).await;
    let (_, internal) =
        create_partition(&store_of(shard.clone()), PartitionOptions { internal: true, ..options(LARGE_SEGMENT_BYTES) })
            .await;
    assert_eq!(shard.undurable_age(), None);
    test_store.hold(true);
    let mut taken = Vec::new();
    let mut throttled = loop {
        let next = batch(taken.len() as i64, 1, 0, 10_000);
        if let Some(throttled) = handle.throttle(next.len()) {
            break throttled;
        }
        append(&*handle, &next, FlushTiming::Now).expect("appended");
        taken.push(next);
        assert!(taken.len() < 1000, "there is a limit");
    };
    assert!((85 << 10..266 << 10).contains(&shard.undurable_bytes()), "{}", shard.undurable_bytes());
    append(&*internal, &batch(0, 1, 0, 10_000), FlushTiming::Now).expect("internal records are not throttled");
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut throttled).await.is_err());
    assert!(shard.undurable_age().is_some_and(|age| age >= Duration::from_millis(50)));
    assert_eq!(handle.durable_end().borrow().end, 0, "nothing is acknowledged");
    let end = taken.len() as i64;
    assert!(
        read_all(&*handle, 0, end, 1 << 20).await == taken.concat(),
        "records are readable before they are durable"
    );
    test_store.hold(false);
    throttled.await;
    wait_durable(&*handle, end).await;
    wait_durable(&*internal, 1).await;
    assert_eq!((shard.undurable_bytes(), shard.undurable_age()), (0, None));
    assert!(handle.throttle(10_000).is_none());
    append(&*handle, &batch(end, 1, 0, 10_000), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, end + 1).await;
    shard.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_store_accepts_more_data_than_memory() {
    let test_store = TestStore::slow(Duration::from_millis(5));
    let bucket = bucket_on(test_store.clone());
    // A read may take long on a busy machine, and its files must not be deleted meanwhile.
    let settings = BucketSettings { garbage_age: Duration::from_secs(60), ..small_settings() };
    let shard = open_with(&bucket, environment(settings.clone())).await;
    let (_, handle) = create_partition(&store_of(shard.clone()), options(LARGE_SEGMENT_BYTES)).await;
    let mut next = 0;
    let mut all = Vec::new();
    let began = Instant::now();
    while next < 600 && began.elapsed() < Duration::from_secs(60) {
        let one = batch(next, 1, 0, 10_000);
        if let Some(throttled) = handle.throttle(one.len()) {
            throttled.await;
        }
        append(&*handle, &one, FlushTiming::Soon).expect("appended");
        all.extend_from_slice(&one);
        next += 1;
        assert!(shard.undurable_bytes() < (256 << 10) + one.len());
    }
    assert_eq!(next, 600, "6 MB through 1 MiB");
    wait_durable(&*handle, next).await;
    assert!(read_all(&*handle, 0, next, 100_000).await == all);
    shard.close().await.expect("closed");
    drop(shard);
    let shard = open_with(&bucket, environment(settings)).await;
    let id = store_of(shard.clone()).list().await.expect("listed")[0];
    let (handle, loaded) = store_of(shard.clone()).open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened");
    assert_eq!(loaded.end, next);
    assert!(read_all(&*handle, 0, next, 1 << 20).await == all);
    shard.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_within_an_interval_share_a_flush() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let every = BucketSettings { flush_interval: Duration::from_millis(100), ..settings() };
    let shard = open_with(&bucket_on(test_store.clone()), environment(every)).await;
    let (_, handle) = create_partition(&store_of(shard.clone()), options(LARGE_SEGMENT_BYTES)).await;
    let before = test_store.puts.load(Ordering::SeqCst);
    let began = Instant::now();
    for offset in 0..200 {
        append(&*handle, &batch(offset, 1, 0, 10), FlushTiming::Now).expect("appended");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    wait_durable(&*handle, 200).await;
    let flushes = began.elapsed().as_millis() as usize / 100 + 2;
    let puts = test_store.puts.load(Ordering::SeqCst) - before;
    // Compaction writes a few objects, too.
    assert!(puts <= 2 * flushes + 5, "{puts} objects were written in {:?}", began.elapsed());
    shard.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_store_ends_the_shard_without_acknowledging() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(test_store.clone());
    let quick = BucketSettings { max_retries: 1, ..settings() };
    let shard = open_with(&bucket, environment(quick)).await;
    let (_, handle) = create_partition(&store_of(shard.clone()), options(LARGE_SEGMENT_BYTES)).await;
    append(&*handle, &batch(0, 1, 0, 10), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 1).await;
    test_store.fail(true);
    append(&*handle, &batch(1, 1, 0, 10), FlushTiming::Now).expect("accepted");
    let mut durable = handle.durable_end();
    let waiting = durable.wait_for(|durable| durable.failed.is_some());
    let failed = tokio::time::timeout(Duration::from_secs(30), waiting).await.expect("before the timeout");
    assert_eq!(failed.expect("the failure is published").end, 1);
    assert!(matches!(append(&*handle, &batch(2, 1, 0, 10), FlushTiming::Now), Err(StoreError::Unknown(_))));
    let read = ReadRange { from: 0, until: 1, max_bytes: 1, at_least_one: true };
    assert!(handle.read(read).await.is_err(), "a failed shard refuses reads");
    assert!(handle.trim(1).await.is_err());
    assert!(shard.failed().borrow().is_some());
    test_store.fail(false);
    let shard = open(&bucket).await;
    let store = store_of(shard.clone());
    let id = store.list().await.expect("listed")[0];
    let (_, loaded) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.expect("opened");
    assert!((1..=2).contains(&loaded.end), "unacknowledged records may survive");
    shard.close().await.expect("closed");
}

#[tokio::test(start_paused = true)]
async fn shard_opens_however_long_its_listings_return_empty_pages() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(test_store.clone());
    let settings = BucketSettings { open_timeout: 15 * EMPTY_PAGE_TIME, ..BucketSettings::default() };
    let first_owner = open_with(&bucket, environment(settings.clone())).await;
    first_owner.close().await.expect("closed");

    test_store.begin_listings_with_empty_pages(1_000);
    let began = tokio::time::Instant::now();
    let second_owner = open_with(&bucket, environment(settings)).await;
    assert!(second_owner.epoch() > first_owner.epoch());
    // An election allows for eight listings in a row before it takes a shard for abandoned.
    let listings = began.elapsed().div_duration_f64(1_000 * EMPTY_PAGE_TIME);
    println!("opened after {listings:.1} listings");
    assert!((1.0..8.0).contains(&listings));
}

#[tokio::test(flavor = "multi_thread")]
async fn opening_ends_at_its_timeout() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket: Bucket = bucket_on(test_store.clone());
    let short_timeout = BucketSettings { open_timeout: Duration::from_millis(200), ..settings() };
    test_store.hold(true);
    let error = Shard::open(&bucket, 0, None, environment(short_timeout)).await.err();
    assert!(matches!(&error, Some(StoreError::Unknown(reason)) if reason.contains("timed out after")), "{error:?}");
    test_store.hold(false);
    // The opening continues after its timeout, uses up an epoch, and is closed then.
    for attempt in 0..=usize::MAX {
        let created = async {
            let shard = Shard::open(&bucket, 0, None, environment(settings())).await?;
            let created = store_of(shard.clone()).create(new_id(), options(LARGE_SEGMENT_BYTES)).await;
            _ = shard.close().await;
            created
        };
        match created.await {
            Ok(()) => break,
            Err(error) => assert!(attempt < 3, "{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_ends_at_its_timeout() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(test_store.clone());
    let short_timeout = BucketSettings { read_timeout: Duration::from_millis(200), recent_bytes: 0, ..settings() };
    let shard = open_with(&bucket, environment(short_timeout)).await;
    let (_, handle) = create_partition(&store_of(shard.clone()), options(LARGE_SEGMENT_BYTES)).await;
    append(&*handle, &batch(0, 1, 0, 10), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 1).await;
    shard.flush_memory().await.expect("flushed");
    let read = ReadRange { from: 0, until: 1, max_bytes: 1, at_least_one: true };
    test_store.hold(true);
    // The read may succeed, because new blocks are cached.
    let began = Instant::now();
    let answer = handle.read(read).await;
    assert!(began.elapsed() < settings().read_timeout);
    assert!(matches!(answer, Ok(_) | Err(StoreError::Rejected(_))));
    test_store.hold(false);
    assert_eq!(handle.read(read).await.expect("read").next_offset, 1);
    shard.close().await.expect("closed");
}

#[tokio::test(start_paused = true)]
async fn opening_on_a_slow_bucket_outlasts_its_timeout() {
    let latency = Duration::from_secs(2);
    let open_timeout = Duration::from_secs(15);
    let bucket: Bucket = bucket_on(TestStore::slow(latency));
    let open = || Shard::open(&bucket, 0, None, environment(BucketSettings { open_timeout, ..settings() }));
    let first = open().await.expect("created");
    first.prove_ownership_by_listing(&bucket).await.expect("it is the owner");
    let began = tokio::time::Instant::now();
    let second = open().await.expect("taken over");
    assert!(began.elapsed() > open_timeout, "{:?}", began.elapsed());
    assert!(first.prove_ownership_by_listing(&bucket).await.is_err());
    second.prove_ownership_by_listing(&bucket).await.expect("it is the owner");
}
