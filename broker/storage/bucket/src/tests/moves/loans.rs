//! Loans shrink when they may, and their space is freed.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use lockgate_common::format::Format;
use lockgate_log::store::conformance::{append, batch, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, PartitionOptions, StateEntry};
use tokio::time::Instant;

use super::super::settings;
use super::{Cluster, HOUR, assert_records, fill, manual_settings, record, small_segments, wait_until};
use crate::keys::{self, RetentionClass, SegmentPrefix};
use crate::limits::MIN_OBJECT_BYTES;
use crate::moves::loans::LoanAnswers;
use crate::{BucketSettings, LoanUsage, PartitionPlacement};

#[tokio::test]
async fn loan_shrinks_garbage_age_after_an_answer_of_the_durable_row() {
    let mut cluster = Cluster::with_shards(2, manual_settings()).await;
    let (id, handle) = cluster.create(small_segments()).await;
    fill(&handle, 0..8).await;
    let state = vec![StateEntry { key: Bytes::from_static(b"k"), value: Bytes::from_static(b"v") }];
    handle.checkpoint(8, state).await.expect("stored");
    let moved = cluster.move_to(id, 1).await;
    let home = cluster.shard(0);
    let mut answers = LoanAnswers::default();
    assert_eq!(home.loan_usage(), LoanUsage { loans: 1, bytes: 8 * record(0).len() as u64 });
    cluster.test_store.hold(true);
    assert!(moved.trim(4).now_or_never().is_none());
    {
        let mut asking = pin!(answers.round(&home.context, Instant::now()));
        for _ in 0..3 {
            assert!(asking.as_mut().now_or_never().is_none(), "the bucket lacks the trim");
            cluster.shard(1).context.wait_readable().await.expect("SlateDB has the trim");
        }
        cluster.test_store.hold(false);
        asking.await.expect("answered");
    }
    answers.round(&home.context, Instant::now() + HOUR / 2).await.expect("checked");
    assert_eq!(cluster.loan_starts(0), [0]);
    answers.round(&home.context, Instant::now() + HOUR).await.expect("checked");
    cluster.take_over(0).await;
    let home = cluster.shard(0);
    assert_eq!((cluster.loan_starts(0), home.loan_usage().bytes), (vec![4], 5 * record(0).len() as u64));
    assert!(home.has_moved_away(id) && home.context.db.get(keys::state(0, b"k")).await.expect("read").is_none());
    assert_records(&moved, 0, 4..8).await;
}

#[tokio::test]
async fn only_the_unsealed_row_of_a_later_move_shrinks_a_loan() {
    let mut cluster = Cluster::with_shards(3, manual_settings()).await;
    let (id, handle) = cluster.create(small_segments()).await;
    fill(&handle, 0..3).await;
    fill(&cluster.move_to(id, 1).await, 3..6).await;
    let before_seal = cluster.shard(1);
    cluster.take_over(1).await;
    let last = cluster.move_to(id, 2).await;
    fill(&last, 6..9).await;
    cluster.shrink_loans(1).await;
    assert_eq!(cluster.loan_starts(1), [3], "shard 1 has no use for the segments of shard 0");
    let current = cluster.catalog.lock()[&id];
    // Nothing shrinks if an old catalog names a sealed row, or if the shard does not answer.
    for (shard, is_down) in [(1, false), (0, false), (2, true)] {
        cluster.catalog.lock().insert(id, (shard, PartitionPlacement::default()));
        cluster.network.is_down.store(is_down, Ordering::SeqCst);
        cluster.shrink_loans(0).await;
        assert_eq!(cluster.loan_starts(0), [0]);
    }
    cluster.network.is_down.store(false, Ordering::SeqCst);
    cluster.catalog.lock().insert(id, current);
    let returned = cluster.move_to(id, 1).await;
    // Nothing shrinks if a former owner answers, whose unsealed row is older than the loan.
    let owner = cluster.network.owners.lock().insert(1, before_seal).expect("an owner");
    cluster.shrink_loans(2).await;
    assert_eq!(cluster.loan_starts(2), [0]);
    cluster.network.owners.lock().insert(1, owner);
    assert_records(&returned, 0, 0..9).await;
    returned.trim(9).await.expect("trimmed");
    for shard in 0..3 {
        cluster.shrink_loans(shard).await;
        cluster.take_over(shard).await;
        assert_eq!(cluster.shard(shard).loan_usage(), LoanUsage::default());
    }
    assert_eq!(
        [0, 1, 2].map(|shard| cluster.loan_starts(shard).len()),
        [1, 0, 1],
        "the newest row of each shard stays"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn files_and_data_objects_stay_on_loan_and_go_with_expiry_or_the_topic() {
    let cluster = Cluster::with_shards(2, BucketSettings { recent_bytes: 0, ..settings() }).await;
    let home = cluster.shard(0);
    home.enable_format(Format::DataObjects).await.expect("enabled");
    let batches = [batch(0, 1, 0, MIN_OBJECT_BYTES), record(1)];
    let mut partitions = Vec::new();
    // Each partition has a segment prefix and a data object of its own.
    for hours in [1, 6, 24] {
        let (id, handle) = cluster
            .create(PartitionOptions { retention_ms: hours * 3_600_000, segment_bytes: 1 << 30, ..small_segments() })
            .await;
        for (end, batch) in (1..).zip(&batches) {
            append(&*handle, batch, FlushTiming::Soon).expect("appended");
            wait_durable(&*handle, end).await;
        }
        partitions.push((id, cluster.move_to(id, 1).await));
    }
    home.flush_memory().await.expect("flushed");
    let has_left = async |count: usize| {
        let manifest = home.context.db.manifest();
        let with_files = manifest.segments().iter().filter(|one| !one.l0().is_empty() || !one.compacted().is_empty());
        let classes = with_files.filter_map(|one| SegmentPrefix::parse(one.prefix())).map(|prefix| prefix.class);
        let classes: BTreeSet<_> = classes.filter(|class| *class != RetentionClass::META).collect();
        classes.len() == count && cluster.bucket.store.list(Some(&home.context.objects.folder)).count().await == count
    };
    wait_until("all are stored", async || has_left(3).await).await;
    partitions[0].1.trim(2).await.expect("trimmed");
    wait_until("the expired loan is freed", async || has_left(2).await).await;
    for shard in [0, 1] {
        cluster.shard(shard).delete_with_loans(partitions[1].0).await.expect("deleted");
    }
    wait_until("the deleted loan is freed", async || has_left(1).await).await;
    assert!(read_all(&*partitions[2].1, 0, 2, 8 << 20).await == batches.concat());
    assert!(!home.stored_partitions().contains(&partitions[1].0));
}
