//! Seals and imports: repeated, late, interrupted, and many at once.

use std::pin::pin;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use lockgate_common::format::Format;
use lockgate_log::store::conformance::{append, new_id, options, wait_durable};
use lockgate_log::store::{FlushTiming, StateEntry, Store, StoreError};

use super::{Cluster, assert_records, fill, manual_settings, record, small_segments};
use crate::keys::{self, ShardKey};
use crate::limits::{MAX_SHARD_REQUEST_PARTITIONS, MAX_SHARD_RESPONSE_BYTES};
use crate::tests::SMALLEST_SEGMENT_BYTES;
use crate::{PartitionMove, PartitionPlacement, Shard};

async fn rows(shard: &Shard) -> Vec<(ShardKey, Bytes)> {
    let mut scan = shard.context.db.scan(keys::shard()..).await.expect("scanned");
    let mut rows = Vec::new();
    while let Some(row) = scan.next().await.expect("read") {
        rows.push((ShardKey::parse(&row.key).expect("a key"), row.value));
    }
    rows
}

#[tokio::test]
async fn move_copies_no_batch_and_only_a_move_changes_the_format() {
    let mut cluster = Cluster::with_shards(3, manual_settings()).await;
    let (id, handle) = cluster.create(small_segments()).await;
    let (_, staying) = cluster.create(small_segments()).await;
    fill(&handle, 0..8).await;
    handle.trim(1).await.expect("trimmed");
    assert!(rows(&cluster.shard(0)).await.iter().all(|(key, value)| match key {
        ShardKey::Partition(_) | ShardKey::Segment(..) => value[0] == 1,
        key => *key != ShardKey::Format(Format::PartitionMoves),
    }));
    let moved = cluster.move_to(id, 1).await;
    assert!(append(&*handle, &record(8), FlushTiming::Soon).is_err());
    assert!(!rows(&cluster.shard(1)).await.iter().any(|(key, _)| matches!(key, ShardKey::Batch(..))));
    assert_eq!(moved.segments().iter().map(|segment| segment.offsets.end).collect::<Vec<_>>(), [3, 6, 8, 8]);
    fill(&moved, 8..10).await;
    fill(&staying, 0..1).await;
    for shard in 0..3 {
        cluster.take_over(shard).await;
    }
    assert_eq!([0, 1, 2].map(|shard| cluster.shard(shard).has_format(Format::PartitionMoves)), [true, true, false]);
    assert_records(&cluster.open(id).await, 0, 1..10).await;
    cluster.shard(2).enable_format(Format::PartitionMoves).await.expect("enabled");
    cluster.shard(2).enable_format(Format::Mirrors).await.expect("enabled");
    cluster.shard(2).enable_format(Format::ShareGroups).await.expect("enabled");
    cluster.take_over(2).await;
    assert!(
        cluster.shard(2).has_format(Format::PartitionMoves)
            && cluster.shard(2).context.registry.read().formats.contains(&Format::Mirrors)
    );
    assert!(cluster.shard(2).context.registry.read().formats.contains(&Format::ShareGroups));
}

#[tokio::test]
async fn steps_survive_takeovers_and_can_be_repeated() {
    let mut cluster = Cluster::with_shards(3, manual_settings()).await;
    let (id, handle) = cluster.create(small_segments()).await;
    fill(&handle, 0..4).await;
    let wanted = cluster.next_move(id, 1);
    assert!(matches!(cluster.import(wanted).await, Err(StoreError::Rejected(_))), "it is not sealed");
    assert!(matches!(cluster.seal(PartitionMove { id: new_id(), ..wanted }).await, Err(StoreError::NotFound)));
    for _ in 0..2 {
        cluster.seal(wanted).await.expect("sealed");
        cluster.take_over(0).await;
    }
    // The source is a new owner with an old catalog.
    let source = cluster.shard(0);
    let default = PartitionPlacement::default();
    assert!(source.has_moved_away(id) && source.partitions().is_empty() && source.stored_partitions() == [id]);
    assert!(matches!(source.create(id, &small_segments()).await, Err(StoreError::Rejected(_))));
    assert!(matches!(source.open_partition(id, small_segments(), default).await, Err(StoreError::NotOwner(_))));
    let elsewhere = PartitionMove { target: 2, ..wanted };
    assert!(cluster.seal(elsewhere).await.is_err() && cluster.import(elsewhere).await.is_err());
    for _ in 0..2 {
        let (one, two) = tokio::join!(cluster.import(wanted), cluster.import(wanted));
        one.and(two).expect("imported");
        cluster.take_over(1).await;
    }
    let target = cluster.shard(1);
    assert_eq!(target.context.registry.read().next_number, 1);
    let early = target.open_partition(id, small_segments(), default).await;
    assert!(matches!(early, Err(StoreError::NotOwner(_))), "the catalog has not finished the move");
    cluster.finish(wanted);
    for broker in [&cluster.brokers[&0], &cluster.brokers[&1]] {
        assert!(matches!(broker.delete(id).await, Err(StoreError::Rejected(_))) && broker.set_aside(id).await.is_err());
    }
    assert_records(&cluster.open(id).await, 0, 0..4).await;
}

#[tokio::test]
async fn late_steps_do_not_touch_a_partition_that_has_moved_on_or_returned() {
    let mut cluster = Cluster::with_shards(3, manual_settings()).await;
    let (id, mut handle) = cluster.create(small_segments()).await;
    let mut earlier = Vec::new();
    let mut end = 0;
    for target in [1, 2, 0, 1, 0] {
        fill(&handle, end..end + 2).await;
        end += 2;
        earlier.push(cluster.next_move(id, target));
        cluster.move_to(id, target).await;
        cluster.take_over(target).await;
        for late in &earlier {
            cluster.seal(*late).await.and(cluster.import(*late).await).expect("repeated");
        }
        let unsealed: Vec<_> = (0..3).filter(|shard| !cluster.shard(*shard).partitions().is_empty()).collect();
        assert_eq!(unsealed, [target]);
        handle = cluster.open(id).await;
        assert_records(&handle, 0, 0..end).await;
    }
    assert_eq!(cluster.loan_starts(0).len(), 2);
}

#[tokio::test]
async fn seal_counts_only_when_the_bucket_has_it_and_acknowledges_earlier_appends() {
    let cluster = Cluster::with_shards(2, manual_settings()).await;
    let (id, handle) = cluster.create(small_segments()).await;
    let wanted = cluster.next_move(id, 1);
    cluster.test_store.hold(true);
    append(&*handle, &record(0), FlushTiming::Soon).expect("appended");
    // The caller gives up.
    assert!(cluster.seal(wanted).now_or_never().is_none());
    assert!(append(&*handle, &record(1), FlushTiming::Soon).is_err());
    let mut again = pin!(cluster.seal(wanted));
    let mut import = pin!(cluster.import(wanted));
    for _ in 0..3 {
        assert!(again.as_mut().now_or_never().is_none() && import.as_mut().now_or_never().is_none());
        cluster.shard(0).context.wait_readable().await.expect("SlateDB has the seal");
    }
    assert!(cluster.network.response_sizes.lock().is_empty());
    cluster.test_store.hold(false);
    wait_durable(&*handle, 1).await;
    again.await.and(import.await).expect("moved");
    cluster.finish(wanted);
    assert_records(&cluster.open(id).await, 0, 0..1).await;
}

#[tokio::test]
async fn former_owners_neither_seal_nor_import() {
    let mut cluster = Cluster::with_shards(2, manual_settings()).await;
    let (id, _) = cluster.create(small_segments()).await;
    let wanted = cluster.next_move(id, 1);
    let source = cluster.shard(0);
    let target = cluster.shard(1);
    cluster.take_over(0).await;
    cluster.take_over(1).await;
    let current = cluster.shard(0);
    assert!(source.seal(&[wanted], |_| {}).await[0].is_err());
    cluster.network.owners.lock().insert(0, source);
    assert!(cluster.import(wanted).await.is_err());
    cluster.network.owners.lock().insert(0, current);
    fill(&cluster.open(id).await, 0..2).await;
    cluster.seal(wanted).await.expect("sealed");
    for _ in 0..2 {
        assert!(target.import(&[wanted]).await[0].is_err());
    }
    assert_records(&cluster.move_to(id, 1).await, 0, 0..2).await;
}

#[tokio::test]
async fn hundreds_of_partitions_move_with_one_write_of_each_shard() {
    let cluster = Cluster::with_shards(2, manual_settings()).await;
    let created = join_all((0..MAX_SHARD_REQUEST_PARTITIONS + 1).map(|_| cluster.create(small_segments()))).await;
    join_all(created.iter().map(|(_, handle)| fill(handle, 0..1))).await;
    let moves: Vec<_> = created.iter().map(|(id, _)| cluster.next_move(*id, 1)).collect();
    let wal_objects = async |shard: u32| {
        let folder = cluster.bucket.path(&format!("shards/{shard}/wal"));
        cluster.bucket.store.list_with_delimiter(Some(&folder)).await.expect("listed").objects.len()
    };
    let before = [wal_objects(0).await, wal_objects(1).await];
    assert!(cluster.shard(0).seal(&moves, |_| {}).await.iter().all(Result::is_ok));
    assert!(cluster.shard(1).import(&moves).await.iter().all(Result::is_ok));
    assert_eq!([wal_objects(0).await, wal_objects(1).await], before.map(|count| count + 1));
    assert_eq!(cluster.network.calls.load(Ordering::SeqCst), 2);
    // Openings do not wait for the writes of other partitions.
    for moved in &moves {
        cluster.finish(*moved);
    }
    let busy = cluster.open(moves[0].id).await;
    cluster.test_store.hold(true);
    append(&*busy, &record(1), FlushTiming::Soon).expect("appended");
    for moved in &moves[1..] {
        assert_eq!(cluster.open(moved.id).await.durable_end().borrow().end, 1);
    }
}

#[tokio::test]
async fn many_segments_and_large_state_move_in_pages() {
    let cluster = Cluster::with_shards(2, manual_settings()).await;
    let (id, handle) = cluster.create(options(SMALLEST_SEGMENT_BYTES)).await;
    let others =
        join_all((1..MAX_SHARD_REQUEST_PARTITIONS).map(|_| cluster.create(options(SMALLEST_SEGMENT_BYTES)))).await;
    // The partition has more segments than fit into its part of the first response.
    fill(&handle, 0..200).await;
    let entry = |key: u8| StateEntry { key: vec![key].into(), value: vec![key; MAX_SHARD_RESPONSE_BYTES / 16].into() };
    let state: Vec<_> = (0..20).map(entry).collect();
    handle.checkpoint(200, state.clone()).await.expect("stored");
    let moves: Vec<_> = others.iter().map(|(id, _)| *id).chain([id]).map(|id| cluster.next_move(id, 1)).collect();
    assert!(cluster.shard(0).seal(&moves, |_| {}).await.iter().all(Result::is_ok));
    assert!(cluster.shard(1).import(&moves).await.iter().all(Result::is_ok));
    let response_sizes = cluster.network.response_sizes.lock().clone();
    assert!(response_sizes.len() == 3 && response_sizes[1] < MAX_SHARD_RESPONSE_BYTES / 16 * 17, "{response_sizes:?}");
    for moved in &moves {
        cluster.finish(*moved);
    }
    let (moved, loaded) = cluster.open_with(id, options(SMALLEST_SEGMENT_BYTES)).await.expect("opened");
    assert!(loaded.state == state && loaded.end == 200 && moved.segments().len() == 201);
}

#[tokio::test]
async fn invalid_request_is_refused() {
    let cluster = Cluster::with_shards(1, manual_settings()).await;
    assert!(matches!(cluster.shard(0).serve(Bytes::from_static(b"\x09")).await, Err(StoreError::Rejected(_))));
}
