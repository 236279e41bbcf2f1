//! Reads and replacements of foreign segments, and gaps.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use lockgate_common::format::Format;
use lockgate_log::store::conformance::gaps::{assert_readable, fill_with_gaps, gap, joined};
use lockgate_log::store::conformance::{append, batch, bytes_of, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, Offset, PartitionOptions, ReadRange, StoreError};
use tokio::sync::Notify;

use super::{Cluster, Handle, assert_records, fill, manual_settings, record, small_segments};
use crate::keys;
use crate::limits::{MAX_SHARD_RESPONSE_BYTES, MIN_OBJECT_BYTES};
use crate::writer::{WriteOp, WriteRoute};
use crate::{BucketSettings, Shard};

pub(super) fn from(from: Offset) -> ReadRange {
    ReadRange { from, until: Offset::MAX, max_bytes: 1 << 30, at_least_one: true }
}

pub(super) fn replace<'a>(
    handle: &'a Handle,
    offsets: std::ops::Range<Offset>,
    kept: &[Offset],
) -> BoxFuture<'a, Result<(), StoreError>> {
    let batches: Vec<_> = kept.iter().map(|offset| Ok(record(*offset))).collect();
    handle.replace(offsets, Box::new(batches.into_iter()))
}

/// Reads like a consumer, up to `end` or the first error.
async fn consume(handle: &Handle, end: Offset) -> (Vec<u8>, Option<StoreError>) {
    let loaded = Arc::new(Notify::new());
    let mut next = 0;
    let mut bytes = Vec::new();
    while next < end {
        match handle.read_buffered(from(next), &loaded).expect("buffered") {
            Ok(read) if read.slice.is_empty() => {
                handle.read_ahead(next, 1 << 20, &loaded);
                loaded.notified().await;
            }
            Ok(read) => {
                bytes.extend(bytes_of(&read.slice));
                next = read.slice.next_offset;
            }
            Err(error) => return (bytes, Some(error)),
        }
    }
    (bytes, None)
}

/// Deletes the row of a batch of the shard's first partition.
async fn lose(shard: &Shard, offset: Offset) {
    let partition = shard.context.registry.read().by_number[&0].clone();
    let prefix = partition.log.lock().segments_in(offset..offset + 1)[0].row.prefix;
    let lost = vec![WriteOp::Delete(keys::batch(prefix, 0, offset))];
    shard.context.write_durably(lost, WriteRoute::Bucket).expect("sent").await.expect("written");
}

#[tokio::test]
async fn home_sends_pointers_for_data_objects_and_bytes_for_the_rest() {
    let cluster = Cluster::with_shards(2, manual_settings()).await;
    let large = |offset| batch(offset, 1, offset, MAX_SHARD_RESPONSE_BYTES / 4);
    let (inline_id, inline) = cluster.create(options(1 << 30)).await;
    let (id, handle) = cluster.create(options(1 << 30)).await;
    let batches: Vec<_> = (0..5).map(large).collect();
    for (partition, has_objects) in [(&inline, false), (&handle, true)] {
        if has_objects {
            cluster.shard(0).enable_format(Format::DataObjects).await.expect("enabled");
        }
        for batch in &batches {
            append(&**partition, batch, FlushTiming::Soon).expect("appended");
        }
        wait_durable(&**partition, 5).await;
    }
    let inline = cluster.move_to(inline_id, 1).await;
    let moved = cluster.move_to(id, 1).await;
    let response_sizes = || std::mem::take(&mut *cluster.network.response_sizes.lock());
    response_sizes();
    assert!(
        consume(&moved, 5).await.0 == batches.concat() && read_all(&*moved, 0, 5, 1 << 30).await == batches.concat()
    );
    assert!(response_sizes().iter().sum::<usize>() < 1_000);
    assert!(bytes_of(&inline.read(from(0)).await.expect("read")) == batches.concat());
    let sizes = response_sizes();
    assert!(sizes.len() == 2 && sizes.iter().all(|size| *size <= MAX_SHARD_RESPONSE_BYTES), "{sizes:?}");
    assert_eq!(moved.seek_time(3).await.expect("found"), Some(0));
}

#[tokio::test]
async fn unreachable_home_is_an_error_and_a_home_on_the_same_broker_needs_no_call() {
    let cluster = Cluster::with_shards(2, manual_settings()).await;
    let (id, handle) = cluster.create(small_segments()).await;
    fill(&handle, 0..4).await;
    let moved = cluster.move_to(id, 1).await;
    cluster.network.is_down.store(true, Ordering::SeqCst);
    fill(&moved, 4..6).await;
    assert!(matches!(moved.read(from(0)).await, Err(StoreError::Rejected(reason)) if reason.contains("shard 0")));
    assert!(matches!(consume(&moved, 6).await, (bytes, Some(StoreError::Rejected(_))) if bytes.is_empty()));
    assert_records(&moved, 4, 4..6).await;
    cluster.brokers[&1].insert(cluster.shard(0));
    assert_records(&moved, 0, 0..6).await;
    cluster.network.has_no_leases.store(true, Ordering::SeqCst);
    assert!(moved.read(from(0)).await.is_err());
}

#[tokio::test]
async fn read_below_the_start_of_a_loan_fails() {
    let mut cluster = Cluster::with_shards(2, manual_settings()).await;
    // Gaps are expected here, so only the home can notice.
    let (id, handle) = cluster.create(small_segments()).await;
    fill(&handle, 0..7).await;
    replace(&handle, 0..6, &[0, 2, 5]).await.expect("replaced");
    let former = cluster.move_to(id, 1).await;
    cluster.take_over(1).await;
    cluster.open(id).await.trim(4).await.expect("trimmed");
    assert_records(&former, 0, [0, 2, 5, 6]).await;
    cluster.shrink_loans(0).await;
    assert!(matches!(former.read(from(0)).await, Err(StoreError::Rejected(reason)) if reason.contains("loan of 4..7")));
}

#[tokio::test]
async fn replacement_writes_unchanged_foreign_batches_and_reads_wait_for_them() {
    // Until a flush, SlateDB lacks the replacement.
    let linger = std::time::Duration::from_millis(50);
    let mut cluster = Cluster::with_shards(2, BucketSettings { linger, ..manual_settings() }).await;
    let (id, handle) = cluster.create(small_segments()).await;
    fill(&handle, 0..12).await;
    let moved = cluster.move_to(id, 1).await;
    replace(&moved, 3..6, &[]).await.expect("replaced");
    assert_records(&moved, 0, (0..3).chain(6..12)).await;
    let mut replacing = pin!(replace(&moved, 0..9, &[0, 1, 2, 7]));
    let switched = async {
        while moved.is_foreign(0..9) {
            tokio::task::yield_now().await;
        }
        bytes_of(&moved.read(ReadRange { until: 9, ..from(0) }).await.expect("read"))
    };
    let (replaced, read) = tokio::join!(&mut replacing, switched);
    assert!(replaced.is_ok() && read == [0, 1, 2, 7].map(record).concat());
    cluster.shrink_loans(0).await;
    assert_eq!(cluster.loan_starts(0), [9]);
    cluster.take_over(1).await;
    assert_records(&cluster.open(id).await, 0, [0, 1, 2, 7, 9, 10, 11]).await;
}

#[tokio::test]
async fn lost_batch_is_an_error_and_never_a_gap() {
    struct Case {
        lost: Offset,
        /// After a reopening, the segment is no longer known to be complete, and has to be counted.
        reopens: bool,
        moves: bool,
    }

    for Case { lost, reopens, moves } in [
        Case { lost: 1, reopens: false, moves: false },
        Case { lost: 2, reopens: true, moves: false },
        Case { lost: 7, reopens: true, moves: false },
        Case { lost: 4, reopens: false, moves: true },
        Case { lost: 0, reopens: true, moves: true },
    ] {
        let mut cluster = Cluster::with_shards(2, manual_settings()).await;
        let (id, mut handle) = cluster.create(small_segments()).await;
        fill(&handle, 0..8).await;
        lose(&cluster.shard(0), lost).await;
        if reopens {
            cluster.take_over(0).await;
            handle = cluster.open(id).await;
        }
        if moves {
            handle = cluster.move_to(id, 1).await;
        }
        let before: Vec<_> = (0..lost).map(record).collect();
        assert!(lost == 0 || bytes_of(&handle.read(from(0)).await.expect("read")) == before.concat());
        assert!(
            matches!(handle.read(from(lost)).await, Err(StoreError::Corrupt(reason)) if reason.contains("shard 0"))
        );
        assert!(matches!(consume(&handle, 8).await, (bytes, Some(StoreError::Corrupt(_))) if bytes == before.concat()));
        assert_records(&handle, lost + 1, lost + 1..8).await;
    }
}

#[tokio::test]
async fn gaps_of_a_mirror_are_read_after_a_takeover_and_a_move() {
    let mut cluster = Cluster::with_shards(2, manual_settings()).await;
    cluster.shard(0).enable_format(Format::DataObjects).await.expect("enabled");
    let (id, handle) = cluster.create(small_segments()).await;
    let (mut made, end) = fill_with_gaps(&*handle).await;
    for (first, bytes) in [(end, batch(end, 1, 0, MIN_OBJECT_BYTES)), (end + 1, gap(end + 1..end + (1 << 40)))] {
        append(&*handle, &bytes, FlushTiming::Soon).expect("appended");
        made.push((first, bytes));
    }
    let end = end + (1 << 40);
    wait_durable(&*handle, end).await;
    cluster.take_over(0).await;
    assert!(matches!(consume(&cluster.open(id).await, end).await, (bytes, None) if bytes == joined(&made)));
    let moved = cluster.move_to(id, 1).await;
    assert!(matches!(consume(&moved, end).await, (bytes, None) if bytes == joined(&made)));
    assert_readable(&*moved, &made, end).await;
}

#[tokio::test]
async fn lost_batch_beside_a_gap_of_a_mirror_is_an_error() {
    // The lost batch has the records between wide gaps, or is a wide gap, or a narrow one.
    for lost in [1, 2, 12] {
        let mut cluster = Cluster::with_shards(1, manual_settings()).await;
        let (id, handle) = cluster.create(small_segments()).await;
        let (made, end) = fill_with_gaps(&*handle).await;
        lose(&cluster.shard(0), made[lost + 1].0 - 1).await;
        cluster.take_over(0).await;
        let found = consume(&cluster.open(id).await, end).await;
        assert!(
            matches!(found, (bytes, Some(StoreError::Corrupt(_))) if bytes == joined(&made[..lost])),
            "batch {lost}"
        );
    }
}

#[tokio::test]
async fn gaps_of_a_topic_that_was_compacted_are_no_error() {
    let mut cluster = Cluster::with_shards(2, manual_settings()).await;
    let (id, handle) = cluster.create(PartitionOptions { may_be_compacted: true, ..small_segments() }).await;
    fill(&handle, 0..7).await;
    replace(&handle, 0..6, &[1, 3]).await.expect("replaced");
    cluster.take_over(0).await;
    assert_records(&cluster.open(id).await, 0, [1, 3, 6]).await;
    assert_records(&cluster.move_to(id, 1).await, 0, [1, 3, 6]).await;
}
