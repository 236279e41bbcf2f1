//! Reads from the bucket: their bytes and requests, their limits, and missing or damaged data objects.

mod fixture;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use lockgate_common::format::Format;
use lockgate_log::store::conformance::{append, batch, bytes_of, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, Offset, ReadRange, StoreError};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::sync::Notify;

use self::fixture::{ColdShard, Counted, consume, small_batch, sorted_runs, with_sorted_runs};
use super::super::cold::filter::filter_policies;
use crate::limits::COLD_REQUESTS;

const CACHE_BYTES: u64 = 16 << 20;

fn range(from: Offset, until: Offset, max_bytes: usize) -> ReadRange {
    ReadRange { from, until, max_bytes, at_least_one: true }
}

struct Batches {
    count: usize,
    kib: usize,
}

/// Appends the batches to every partition in one group, and adds them to `logs`. Each batch has 10 offsets.
async fn write_group(cold: &ColdShard, logs: &mut [Vec<Bytes>], Batches { count, kib }: Batches) {
    let end = |log: &Vec<Bytes>| 10 * log.len() as Offset;
    for (index, log) in logs.iter_mut().enumerate() {
        for _ in 0..count {
            log.push(batch(end(log), 10, index as i64, kib << 10));
        }
    }
    for (partition, log) in cold.partitions.iter().zip(&*logs) {
        for batch in &log[log.len() - count..] {
            append(&**partition, batch, FlushTiming::Now).expect("appended");
        }
    }
    for (partition, log) in cold.partitions.iter().zip(&*logs) {
        wait_durable(&**partition, end(log)).await;
    }
}

async fn data_objects(cold: &ColdShard) -> Vec<Path> {
    let listed = cold.store.list(Some(&cold.bucket.path("shards/0/records")));
    listed.map_ok(|object| object.location).try_collect().await.expect("listed")
}

async fn until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.expect("the condition holds");
}

#[tokio::test]
async fn catching_up_on_48_partitions_reads_each_byte_about_once() {
    for has_objects in [true, false] {
        let cold = ColdShard::with_partitions(48, CACHE_BYTES).await;
        let mut logs = vec![Vec::new(); 48];
        if has_objects {
            cold.shard.enable_format(Format::DataObjects).await.expect("enabled");
        }
        for _ in 0..4 {
            write_group(&cold, &mut logs, Batches { count: 9, kib: 16 }).await;
            cold.shard.flush_memory().await.expect("flushed");
        }
        assert_eq!(data_objects(&cold).await.is_empty(), !has_objects);
        let cold = cold.restart(CACHE_BYTES).await;
        let Counted { result: read, requests, bytes } = cold.count(consume(&cold.partitions, 0..360, 1 << 20)).await;
        let logs: Vec<_> = logs.iter().map(|log| log.concat()).collect();
        assert!(read.expect("read") == logs);
        let returned = logs.iter().map(|log| log.len() as u64).sum::<u64>();
        println!("objects {has_objects}: {requests} requests, {bytes} bytes for {returned}");
        assert!(bytes >= returned && bytes * 10 <= returned * 12, "{bytes} bytes were read for {returned}");
        assert!(requests <= 48 * 8, "{requests} requests for {} batches", 48 * 36);
    }
}

#[tokio::test]
async fn catching_up_on_100_sorted_runs_reads_only_files_with_the_wanted_offsets() {
    let store = with_sorted_runs(100, 100, filter_policies()).await;
    let log = |partition| (0..100).flat_map(|run| small_batch(partition, run)).collect::<Vec<u8>>();
    // The cache is a third of the records.
    let cold = ColdShard::open(store.clone(), 100, 4 << 20).await;
    let Counted { result: read, requests, bytes } = cold.count(consume(&cold.partitions, 0..200, 64 << 10)).await;
    let logs: Vec<_> = (0..100).map(log).collect();
    assert!(read.expect("read") == logs);
    let returned = logs.iter().map(|log| log.len() as u64).sum::<u64>();
    println!("{requests} requests, {bytes} bytes for {returned}");
    assert!(bytes >= returned && bytes <= 2 * returned, "{bytes} bytes were read for {returned}");
    assert!(requests <= 100 * 100 / 2, "{requests} requests: neighbours do not share them");
    assert_eq!(sorted_runs(&cold.shard.context.db), 100);

    let cold = cold.restart(4 << 20).await;
    cold.store.held.send_replace(true);
    let release = async {
        // The filters of all files are requested in the first round trip.
        until(|| cold.store.waiting.load(Ordering::SeqCst) >= 100).await;
        cold.store.held.send_replace(false);
    };
    let (first, ()) = tokio::join!(cold.partitions[3].read(range(0, 200, 1)), release);
    assert_eq!(bytes_of(&first.expect("read")), small_batch(3, 0));
    let Counted { result: slice, requests, .. } = cold.count(cold.partitions[50].read(range(100, 200, 16 << 10))).await;
    assert!(slice.expect("read").len() > 14 << 10);
    assert!(requests <= 30, "{requests} requests for at most two scans of about 13 files each");
}

#[tokio::test]
async fn files_of_earlier_releases_have_no_filter_and_are_read_completely() {
    let cold = ColdShard::open(with_sorted_runs(3, 5, Vec::new()).await, 3, CACHE_BYTES).await;
    let mut logs: Vec<Vec<u8>> = (0..3).map(|at| (0..5).flat_map(|run| small_batch(at, run)).collect()).collect();
    for (partition, log) in cold.partitions.iter().zip(&mut logs) {
        append(&**partition, &batch(10, 1, 0, 9), FlushTiming::Now).expect("appended");
        log.extend(batch(10, 1, 0, 9));
    }
    let cold = cold.restart(CACHE_BYTES).await;
    assert!(consume(&cold.partitions, 0..11, 2_000).await.expect("read") == logs);
}

/// One partition: small batches, a data object, small batches, a data object.
async fn with_mixed_rows() -> (ColdShard, Vec<Bytes>) {
    let cold = ColdShard::with_partitions(1, CACHE_BYTES).await;
    let mut logs = [Vec::new()];
    cold.shard.enable_format(Format::DataObjects).await.expect("enabled");
    for (count, kib) in [(5, 1), (20, 64), (5, 1), (20, 64)] {
        write_group(&cold, &mut logs, Batches { count, kib }).await;
    }
    assert_eq!(data_objects(&cold).await.len(), 2);
    let [log] = logs;
    (cold, log)
}

#[tokio::test]
async fn inline_rows_and_pointers_are_read_in_order_and_adjacent_pointers_with_one_request() {
    let (mut cold, log) = with_mixed_rows().await;
    let Counted { result: all, requests, .. } = cold.count(read_all(&*cold.partitions[0], 0, 500, usize::MAX)).await;
    assert!(all == log.concat());
    assert!(requests <= 4, "{requests} requests for two objects, with rows in the memtable");
    // The smallest cache has less memory than a batch.
    for (from, max_bytes, cache_bytes) in [(0, 1, CACHE_BYTES), (57, 200_000, CACHE_BYTES), (249, 1 << 20, 0)] {
        cold = cold.restart(cache_bytes).await;
        let expected = log[from as usize / 10..].concat();
        assert!(read_all(&*cold.partitions[0], from, 500, max_bytes).await == expected);
        assert!(consume(&cold.partitions, from..500, max_bytes).await.expect("read") == [expected]);
    }
}

#[tokio::test]
async fn missing_or_damaged_object_is_an_error_that_names_it_and_never_a_gap() {
    let (mut cold, log) = with_mixed_rows().await;
    let path = data_objects(&cold).await.remove(0);
    let object = cold.store.get(&path).await.expect("an object").bytes().await.expect("its bytes");
    // The second batch of the object has the offsets 60 to 69.
    let second = log[5].len();
    let flipped = |at: usize| {
        let mut bytes = object.to_vec();
        bytes[second + at] ^= 1;
        Some(Bytes::from(bytes))
    };
    for (stored, first_lost, reason) in [
        (None, 50, "is missing"),
        (flipped(5_000), 60, "does not match its CRC"),
        (flipped(7), 60, "has the wrong offset"),
        (flipped(11), 60, "has the wrong length"),
        (flipped(16), 60, "has an invalid header"),
        (Some(object.slice(..second + 100)), 60, "is incomplete"),
    ] {
        cold = cold.restart(CACHE_BYTES).await;
        match stored {
            Some(bytes) => drop(cold.store.put(&path, bytes.into()).await.expect("stored")),
            None => cold.store.delete(&path).await.expect("deleted"),
        }
        let partition = &*cold.partitions[0];
        let before = partition.read(range(0, 500, usize::MAX)).await.expect("the records before it");
        assert!(bytes_of(&before) == log[..first_lost as usize / 10].concat() && before.next_offset == first_lost);
        let waiting = partition.read(range(first_lost, 500, usize::MAX)).await.map(drop);
        for result in [waiting, consume(&cold.partitions, 0..500, 1 << 20).await.map(drop)] {
            let Err(StoreError::Corrupt(error)) = result else { panic!("{reason}: {result:?}") };
            assert!(error.contains(path.as_ref()) && error.contains(reason), "{error}");
        }
        assert!(read_all(partition, 250, 500, 1 << 20).await == log[25..].concat(), "later records are readable");
        cold.store.put(&path, object.clone().into()).await.expect("restored");
        assert!(consume(&cold.partitions, 0..500, 1 << 20).await.expect("read") == [log.concat()]);
    }
    write_group(&cold, &mut [log], Batches { count: 1, kib: 1 }).await;
}

#[tokio::test]
async fn replaced_batches_are_read_neither_from_data_objects_nor_from_earlier_loads() {
    let (cold, log) = with_mixed_rows().await;
    let cold = cold.restart(CACHE_BYTES).await;
    assert!(consume(&cold.partitions, 0..500, 1 << 20).await.expect("read") == [log.concat()]);
    cold.partitions[0].roll().expect("rolled");
    let kept = vec![log[7].clone(), batch(400, 10, 0, 3), log[49].clone()];
    cold.partitions[0].replace(0..500, Box::new(kept.clone().into_iter().map(Ok))).await.expect("replaced");
    for path in data_objects(&cold).await {
        cold.store.delete(&path).await.expect("deleted");
    }
    assert!(consume(&cold.partitions, 0..500, 1 << 20).await.expect("read") == [kept.concat()]);
    let cold = cold.restart(CACHE_BYTES).await;
    assert!(consume(&cold.partitions, 0..500, 1).await.expect("read") == [kept.concat()]);
}

#[tokio::test]
async fn loads_stay_within_their_limits_and_the_end_of_the_log_does_not_wait_for_them() {
    let mut cold = ColdShard::with_partitions(1, CACHE_BYTES).await;
    let mut logs = [Vec::new()];
    write_group(&cold, &mut logs, Batches { count: 1_500, kib: 8 }).await;
    let log = &logs[0];
    // The first load of a consumer reserves 40 KiB.
    for (cache_bytes, max_requests) in [(CACHE_BYTES, COLD_REQUESTS), (800 << 10, 10)] {
        cold = cold.restart(cache_bytes).await;
        let partition = &*cold.partitions[0];
        let loaded = Arc::new(Notify::new());
        partition.read(range(14_990, 15_000, 1)).await.expect("the index is cached");
        cold.store.held.send_replace(true);
        for consumer in 0..150 {
            assert!(partition.read_ahead(consumer * 100, 1 << 20, &loaded) > 0);
        }
        until(|| cold.store.waiting.load(Ordering::SeqCst) >= max_requests).await;

        let from = partition.segments().last().expect("a segment").offsets.end;
        append(partition, &batch(from, 1, 0, 9), FlushTiming::Now).expect("appended");
        let newest = partition.read_buffered(range(from, from + 1, 100), &loaded).expect("a bucket").expect("read");
        assert_eq!((newest.slice.next_offset, newest.cold), (from + 1, None));
        wait_durable(partition, from + 1).await;
        assert_eq!(cold.store.waiting.load(Ordering::SeqCst), max_requests);

        cold.store.held.send_replace(false);
        let Counted { result: read, bytes, .. } = cold.count(consume(&cold.partitions, 0..10, 1)).await;
        assert!(read.expect("read") == [log[0].to_vec()]);
        assert!(bytes < cache_bytes, "{bytes} bytes were read for a cache of {cache_bytes}");
    }
}

#[tokio::test]
async fn sequential_consumer_finds_its_next_records_loaded() {
    let (cold, log) = with_mixed_rows().await;
    let cold = cold.restart(CACHE_BYTES).await;
    let partition = &*cold.partitions[0];
    let loaded = Arc::new(Notify::new());
    let read = |from| partition.read_buffered(range(from, 500, 1), &loaded).expect("a bucket").expect("read");
    assert!(read(50).cold.is_some_and(|cold| cold.is_missing && cold.bytes_ahead == 0));
    let mut from = 50;
    let mut loads = 0;
    while from < 500 {
        if partition.read_ahead(from, 8 << 20, &loaded) > 0 {
            loads += 1;
            assert_eq!(partition.read_ahead(from, 8 << 20, &loaded), 0, "one load at a time");
        }
        while read(from).slice.is_empty() {
            loaded.notified().await;
        }
        from += 10;
    }
    assert!(loads <= log.len() / 4, "{loads} loads: they do not grow");
}

#[tokio::test]
async fn records_keep_their_memory_while_a_response_has_them() {
    for has_objects in [true, false] {
        let cold = ColdShard::with_partitions(3, CACHE_BYTES).await;
        if has_objects {
            cold.shard.enable_format(Format::DataObjects).await.expect("enabled");
        }
        let mut logs = vec![Vec::new(); 3];
        write_group(&cold, &mut logs, Batches { count: 1, kib: 900 }).await;
        // There is memory for two of the batches.
        let cold = cold.restart(4 << 20).await;
        let loaded = Arc::new(Notify::new());
        let fetch = async |index: usize| loop {
            let partition = &cold.partitions[index];
            let found = partition.read_buffered(range(0, 10, 1), &loaded).expect("a bucket").expect("read");
            if !found.slice.is_empty() {
                return found.slice;
            }
            partition.read_ahead(0, 1 << 20, &loaded);
            loaded.notified().await;
        };

        let first_response = fetch(0).await;
        let _second_response = fetch(1).await;
        let third_partition = &*cold.partitions[2];
        assert!(third_partition.read_ahead(0, 1 << 20, &loaded) > 0);
        until(|| third_partition.is_short_of_load_memory()).await;
        for partition in &cold.partitions[..2] {
            until(|| {
                partition.read_buffered(range(0, 10, 1), &loaded).expect("a bucket").expect("read").slice.is_empty()
            })
            .await;
        }

        assert!(read_all(third_partition, 0, 10, 1).await == logs[2].concat(), "the broker's own reads do not wait");
        assert!(third_partition.is_short_of_load_memory(), "the chunks are gone, but not the responses");
        drop(first_response);
        assert!(bytes_of(&fetch(2).await) == logs[2].concat());
    }
}

#[tokio::test]
async fn scans_request_large_inline_batches_only_as_far_as_memory_allows() {
    let cold = ColdShard::with_partitions(12, CACHE_BYTES).await;
    let mut logs = vec![Vec::new(); 12];
    write_group(&cold, &mut logs, Batches { count: 1, kib: 900 }).await;
    // There is memory for two of the batches, and for the first small load of all partitions.
    let cold = cold.restart(4 << 20).await;
    for partition in &cold.partitions {
        partition.read(range(0, 10, 1)).await.expect("the index is cached");
    }

    cold.store.held.send_replace(true);
    let release = async {
        until(|| cold.store.waiting.load(Ordering::SeqCst) > 0).await;
        // This gives further requests the time to arrive.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let requests = cold.store.waiting.load(Ordering::SeqCst);
        cold.store.held.send_replace(false);
        requests
    };
    let (read, requests) = tokio::join!(consume(&cold.partitions, 0..10, 1 << 20), release);
    assert!(requests <= 2, "{requests} requests at once");
    assert!(read.expect("read") == logs.iter().map(|log| log.concat()).collect::<Vec<_>>());
}
