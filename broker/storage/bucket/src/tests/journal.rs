//! Records that a journal has are acknowledged before the bucket has them, and the next owner has them, too.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use lockgate_common::format::Format;
use lockgate_log::store::conformance::gaps::gap;
use lockgate_log::store::conformance::{append, batch, new_id, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, PartitionId, Store, StoreError};
use object_store::ObjectStoreExt;
use parking_lot::Mutex;

use super::super::testing::{ConditionalWrites, TestStore};
use super::super::{
    AcceptedLoss, BucketSettings, CreatedPartition, JournalReader, OffsetSkip, PartitionMove, RecoveredJournal,
    SKIPPED_OFFSETS, Shard, ShardEnvironment, ShardJournal, check, read_stored_journal_row, repair,
};
use super::{
    NEVER_MOVED, WITH_CHECKSUMS, bucket_on, environment, in_memory, manual_environment, open_with, settings, store_of,
};
use crate::object_reads::list;
use crate::tests::LARGE_SEGMENT_BYTES;

/// A single journal member, which acknowledges at once.
struct TestJournal {
    shard: Weak<Shard>,
    writes: Mutex<Vec<(u64, Bytes)>>,
}

impl ShardJournal for TestJournal {
    fn has_followers(&self) -> bool {
        true
    }

    fn written(&self, sequence: u64, write: Option<Bytes>, names_members: bool) {
        let Some(write) = write else { return };
        if !names_members {
            self.writes.lock().push((sequence, write));
        }
        if let Some(shard) = self.shard.upgrade() {
            shard.acknowledge(sequence);
        }
    }

    fn durable(&self, _: u64) {}

    fn acknowledges(&self) -> bool {
        true
    }

    fn close(&self) {}
}

impl JournalReader for TestJournal {
    fn read(&self, _: u32, _: u64, members: Bytes, last: u64) -> BoxFuture<'_, Result<RecoveredJournal, StoreError>> {
        assert_eq!(members, "the members");
        let writes = self.writes.lock().iter().filter(|(sequence, _)| *sequence > last).cloned().collect();
        ready(Ok(RecoveredJournal::complete(writes))).boxed()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_in_the_journal_are_acknowledged_and_recovered() {
    const END: i64 = 1 << 62;
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(test_store.clone());
    let settings = BucketSettings { journal_flush_interval: Duration::from_secs(3_600), ..settings() };
    let shard = open_with(&bucket, environment(settings.clone())).await;
    let journal = Arc::new(TestJournal { shard: Arc::downgrade(&shard), writes: Mutex::default() });
    shard.attach_journal(journal.clone());
    shard.name_journal_members(Some(Bytes::from_static(b"the members"))).expect("written");
    let id = new_id();
    let store = store_of(shard.clone());
    // Returns when the bucket has the partition, and so also the members.
    store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
    let (handle, _) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
    let records: Vec<_> = (0..5).map(|offset| batch(offset, 1, 7, 20)).chain([gap(5..END)]).collect();
    // The creation may have requested one more flush.
    test_store.hold(true);
    for record in &records {
        append(&*handle, record, FlushTiming::Now).expect("appended");
    }
    wait_durable(&*handle, END).await;
    assert!(shard.undurable_bytes() > 0, "the bucket has them, too");
    shard.abort();
    test_store.hold(false);

    let without_reader = Shard::open(&bucket, 0, None, environment(settings.clone())).await.err();
    assert!(without_reader.is_some_and(|error| error.to_string().contains("journal members")));
    let next = ShardEnvironment { journal: Some(journal), ..environment(settings) };
    let next = store_of(open_with(&bucket, next).await);
    let (handle, loaded) = next.open(id, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(loaded.end, END);
    assert!(read_all(&*handle, 0, END + 4, 1 << 20).await == records.concat());
    // The members of the old owner are not asked again.
    next.close().await.expect("closed");
    open_with(&bucket, environment(BucketSettings::default())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_of_a_repair_follows_the_records_in_the_journal() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(test_store.clone());
    let settings = BucketSettings { journal_flush_interval: Duration::from_secs(3_600), ..settings() };
    let shard = open_with(&bucket, environment(settings.clone())).await;
    let journal = Arc::new(TestJournal { shard: Arc::downgrade(&shard), writes: Mutex::default() });
    shard.attach_journal(journal.clone());
    shard.name_journal_members(Some(Bytes::from_static(b"the members"))).expect("written");

    // Each creation returns when it is in an object of the write-ahead log.
    let store = store_of(shard.clone());
    let [written, lost, last] = [new_id(), new_id(), new_id()];
    for id in [written, lost] {
        store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
    }
    let wal = list(&*bucket.store, &bucket.path("shards/0/wal")).await.expect("listed");
    let lost_object = wal.into_keys().max().expect("it has the creation");
    store.create(last, options(LARGE_SEGMENT_BYTES)).await.expect("created");

    let (handle, _) = store.open(written, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
    let records = batch(0, 3, 7, 20);
    test_store.hold(true);
    append(&*handle, &records, FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 3).await;
    assert!(shard.undurable_bytes() > 0, "the bucket has them, too");
    shard.abort();
    test_store.hold(false);

    bucket.store.delete(&lost_object).await.expect("deleted");
    let report = check(&bucket, WITH_CHECKSUMS).await.expect("checked").remove(0);
    assert!(report.lacks_writes && report.has_journal, "{report:?}");
    let mut skip = OffsetSkip::default();
    skip.created_partitions.extend([written, lost, last].map(|id| CreatedPartition::new(id, NEVER_MOVED)));
    repair(&bucket, &report, WITH_CHECKSUMS, Some(&skip)).await.expect("run").expect("damaged");

    let end = 3 + SKIPPED_OFFSETS;
    for _opening in 0..2 {
        let next = ShardEnvironment { journal: Some(journal.clone()), ..environment(settings.clone()) };
        let next = store_of(open_with(&bucket, next).await);
        let (handle, loaded) =
            next.open(written, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(loaded.end, end);
        assert!(read_all(&*handle, 0, end, 1 << 20).await == [records.clone(), gap(3..end)].concat());
        let (_, loaded) = next.open(lost, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(loaded.end, SKIPPED_OFFSETS);
        next.close().await.expect("closed");
    }
}

#[tokio::test]
async fn row_is_read_without_opening_the_shard() {
    let bucket = in_memory();
    assert!(read_stored_journal_row(&bucket, 0).await.is_err(), "a lost shard may have named members");

    let shard = open_with(&bucket, environment(settings())).await;
    let store = store_of(shard.clone());
    let mut last_write = 0;
    for members in [Some(Bytes::from_static(b"the members")), None] {
        shard.name_journal_members(members.clone()).expect("written");
        // Returns when the bucket has the partition, and so also the row.
        store.create(new_id(), options(LARGE_SEGMENT_BYTES)).await.expect("created");
        let row = read_stored_journal_row(&bucket, 0).await.expect("read");
        assert_eq!(row.members, members);
        assert!(row.last_write > last_write && row.fencing_epoch <= shard.epoch() as u64, "{row:?}");
        last_write = row.last_write;
    }

    store.close().await.expect("closed");
    let row = read_stored_journal_row(&bucket, 0).await.expect("read");
    assert!(row.members.is_none() && row.last_write >= last_write, "{row:?}");
    assert_eq!(row.fencing_epoch, shard.epoch() as u64);
}

/// All members are gone.
struct LostJournal {
    mirrored: PartitionId,
}

impl JournalReader for LostJournal {
    fn read(&self, _: u32, _: u64, _: Bytes, _: u64) -> BoxFuture<'_, Result<RecoveredJournal, StoreError>> {
        let loss = AcceptedLoss { mirrored_topics: [self.mirrored.topic].into() };
        ready(Ok(RecoveredJournal { writes: Vec::new(), loss: Some(loss) })).boxed()
    }
}

#[tokio::test]
async fn partitions_skip_offsets_once_after_a_loss_unless_they_are_mirrored() {
    let bucket = in_memory();
    let shard = open_with(&bucket, environment(settings())).await;
    shard.name_journal_members(Some(Bytes::from_static(b"the members"))).expect("written");
    let store = store_of(shard.clone());
    let [written, empty, mirrored] = [new_id(), new_id(), new_id()];
    for id in [written, empty, mirrored] {
        store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
    }
    let (handle, _) = store.open(written, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
    append(&*handle, &batch(0, 3, 7, 20), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 3).await;
    shard.abort();

    let with_loss =
        || ShardEnvironment { journal: Some(Arc::new(LostJournal { mirrored })), ..environment(settings()) };
    open_with(&bucket, with_loss()).await.abort();
    let store = store_of(open_with(&bucket, with_loss()).await);
    for (id, end) in [(empty, SKIPPED_OFFSETS), (mirrored, 0)] {
        assert_eq!(
            store.open(id, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}")).1.end,
            end
        );
    }

    let end = 3 + SKIPPED_OFFSETS;
    let (handle, _) = store.open(written, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
    append(&*handle, &batch(end, 1, 8, 20), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, end + 1).await;
    let after_loss = [gap(3..end), batch(end, 1, 8, 20)].concat();
    assert!(read_all(&*handle, 0, end + 1, 1 << 20).await == [&batch(0, 3, 7, 20)[..], &after_loss].concat());
    assert!(read_all(&*handle, 40, end + 1, 1 << 20).await == after_loss, "a consumer of the lost records goes on");
}

#[tokio::test]
async fn owners_with_earlier_clocks_write_during_and_after_a_recovery() {
    const NOW_MS: i64 = 1_700_000_000_000;
    let bucket = in_memory();
    let open_at = async |ahead_ms| {
        let journal = Arc::new(TestJournal { shard: Weak::new(), writes: Mutex::default() });
        let (_, environment) = manual_environment(settings(), NOW_MS + ahead_ms);
        open_with(&bucket, ShardEnvironment { journal: Some(journal), ..environment }).await
    };
    let crash_with_members = async |shard: Arc<Shard>| {
        shard.name_journal_members(Some(Bytes::from_static(b"the members"))).expect("written");
        store_of(shard.clone()).create(new_id(), options(LARGE_SEGMENT_BYTES)).await.expect("created");
        shard.abort();
    };
    crash_with_members(open_at(20_000).await).await;
    crash_with_members(open_at(0).await).await;
    // This owner writes nothing but the end of the recovery.
    open_at(50_000).await.abort();
    store_of(open_at(0).await).create(new_id(), options(LARGE_SEGMENT_BYTES)).await.expect("created");
}

#[tokio::test]
async fn journal_acknowledges_neither_a_seal_nor_an_import() {
    let settings = BucketSettings { journal_flush_interval: Duration::from_secs(3_600), ..settings() };
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(test_store.clone());
    let source = open_with(&bucket, environment(settings.clone())).await;
    let target = Shard::open(&bucket, 1, None, environment(settings)).await.expect("opened");
    let id = new_id();
    let store = store_of(source.clone());
    store.insert(target.clone());
    store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
    let moves = [PartitionMove { id, number: 1, source: 0, target: 1 }];
    for (shard, mut step) in [(&source, source.seal(&moves, |_| {}).boxed()), (&target, target.import(&moves))] {
        let journal = Arc::new(TestJournal { shard: Arc::downgrade(shard), writes: Mutex::default() });
        shard.attach_journal(journal.clone());
        test_store.hold(true);
        while shard.context.db.get(super::super::keys::format(Format::PartitionMoves)).await.expect("read").is_none() {
            assert!(step.as_mut().now_or_never().is_none());
            shard.context.wait_readable().await.expect("the writer has taken the rows");
        }
        assert!(step.as_mut().now_or_never().is_none() && journal.writes.lock().is_empty());
        test_store.hold(false);
        step.await.remove(0).expect("stored");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_get_nothing_while_the_bucket_lacks_too_much() {
    let records: Vec<_> = (0..4).map(|offset| batch(offset, 1, 7, 20)).collect();
    let settings = BucketSettings {
        journal_flush_interval: Duration::from_secs(3_600),
        max_journal_backlog_bytes: 2 * records[0].len(),
        ..settings()
    };
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let shard = open_with(&bucket_on(test_store.clone()), environment(settings)).await;
    let journal = Arc::new(TestJournal { shard: Arc::downgrade(&shard), writes: Mutex::default() });
    shard.attach_journal(journal.clone());
    let id = new_id();
    let store = store_of(shard.clone());
    store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
    let (handle, _) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
    journal.writes.lock().clear();
    // The creation may have requested one more flush.
    test_store.hold(true);
    for (end, (record, copies)) in (1..).zip(records.iter().zip([1, 2, 2, 3])) {
        append(&*handle, record, FlushTiming::Now).expect("appended");
        shard.context.wait_readable().await.expect("the writer has taken the record");
        assert_eq!(journal.writes.lock().len(), copies, "after record {end}");
        if end == 3 {
            assert_eq!(handle.durable_end().borrow().end, 2, "neither the journal nor the bucket has it");
            test_store.hold(false);
            shard.request_flush();
        }
        wait_durable(&*handle, end).await;
    }
}

#[tokio::test]
async fn second_caller_of_stop_writes_waits_for_the_bucket_too() {
    let test_store = TestStore::new(ConditionalWrites::Honored);
    let bucket = bucket_on(test_store.clone());
    let shard = open_with(&bucket, environment(settings())).await;
    shard.attach_journal(Arc::new(TestJournal { shard: Arc::downgrade(&shard), writes: Mutex::default() }));
    shard.name_journal_members(Some(Bytes::from_static(b"the members"))).expect("written");
    let id = new_id();
    let store = store_of(shard.clone());
    store.create(id, options(LARGE_SEGMENT_BYTES)).await.expect("created");
    let (handle, _) = store.open(id, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));

    test_store.hold(true);
    append(&*handle, &batch(0, 1, 7, 20), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 1).await;
    for caller in ["first", "second"] {
        assert!(shard.stop_writes().now_or_never().is_none(), "the {caller} caller has not waited");
    }

    test_store.hold(false);
    shard.stop_writes().await.expect("stopped");
    shard.abort();

    // This owner cannot read journals, so it would fail if the shard still named members.
    let next = store_of(open_with(&bucket, environment(settings())).await);
    let (_, loaded) = next.open(id, options(LARGE_SEGMENT_BYTES)).await.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(loaded.end, 1);
}
