//! Partitions that the journal acknowledges and partitions that only the bucket acknowledges, in one shard.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use lockgate_common::format::Format;
use lockgate_log::store::conformance::{append, batch, options, read_all, wait_durable};
use lockgate_log::store::{FlushTiming, PartitionId, PartitionOptions, PartitionStore, Store, StoreError};
use parking_lot::Mutex;

use super::super::testing::{ConditionalWrites, TestStore};
use super::super::{BucketSettings, JournalReader, RecoveredJournal, Shard, ShardEnvironment, ShardJournal};
use super::{bucket_on, create_partition, environment, open_with, settings, store_of};
use crate::tests::LARGE_SEGMENT_BYTES;

const JOURNALED: bool = true;
const BUCKET_ONLY: bool = false;

/// A member that acknowledges at once, except after a withheld write that the bucket lacks.
struct Member {
    shard: Weak<Shard>,
    state: Mutex<MemberState>,
}

#[derive(Default)]
struct MemberState {
    last: Option<u64>,
    withheld: u64,
    durable: u64,
    writes: Vec<(u64, Bytes)>,
}

impl ShardJournal for Member {
    fn has_followers(&self) -> bool {
        true
    }

    fn written(&self, sequence: u64, write: Option<Bytes>, _: bool) {
        let mut state = self.state.lock();
        assert!(state.last.replace(sequence).is_none_or(|last| last + 1 == sequence), "numbers have no gap");
        match write {
            None => state.withheld = sequence,
            Some(_) if state.durable < state.withheld => {}
            Some(write) => {
                state.writes.push((sequence, write));
                self.shard.upgrade().inspect(|shard| shard.acknowledge(sequence));
            }
        }
    }

    fn durable(&self, sequence: u64) {
        self.state.lock().durable = sequence;
    }

    fn acknowledges(&self) -> bool {
        let state = self.state.lock();
        state.durable >= state.withheld
    }

    fn close(&self) {}
}

impl JournalReader for Member {
    fn read(&self, _: u32, _: u64, _: Bytes, last: u64) -> BoxFuture<'_, Result<RecoveredJournal, StoreError>> {
        let writes = self.state.lock().writes.iter().filter(|(sequence, _)| *sequence > last).cloned().collect();
        ready(Ok(RecoveredJournal::complete(writes))).boxed()
    }
}

struct TestShard {
    test_store: Arc<TestStore>,
    shard: Arc<Shard>,
    member: Arc<Member>,
}

fn partition_options(journaled: bool) -> PartitionOptions {
    PartitionOptions { journaled, ..options(LARGE_SEGMENT_BYTES) }
}

impl TestShard {
    /// The journal's writes are not flushed by themselves, and only 10 KB of them may wait.
    async fn new() -> Self {
        let test_store = TestStore::new(ConditionalWrites::Honored);
        let journal_flush_interval = Duration::from_secs(3_600);
        let settings = BucketSettings { journal_flush_interval, max_journal_backlog_bytes: 10_000, ..settings() };
        let shard = open_with(&bucket_on(test_store.clone()), environment(settings)).await;
        let member = Arc::new(Member { shard: Arc::downgrade(&shard), state: Mutex::default() });
        shard.attach_journal(member.clone());
        shard.name_journal_members(Some(Bytes::from_static(b"the member"))).expect("written");
        shard.enable_format(Format::DataObjects).await.expect("enabled");
        Self { test_store, shard, member }
    }

    async fn create(&self, journaled: bool) -> (PartitionId, Arc<dyn PartitionStore>) {
        create_partition(&store_of(self.shard.clone()), partition_options(journaled)).await
    }

    fn bytes_at_member(&self) -> usize {
        self.member.state.lock().writes.iter().map(|(_, write)| write.len()).sum()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_bucket_acknowledges_a_bucket_partition() {
    let owner = TestShard::new().await;
    let (_, large) = owner.create(BUCKET_ONLY).await;
    let (small_id, small) = owner.create(JOURNALED).await;
    // No journaled write would cause this flush.
    append(&*large, &batch(0, 1, 0, 100_000), FlushTiming::Now).expect("appended");
    wait_durable(&*large, 1).await;
    owner.test_store.hold(true);
    let records: Vec<_> = (0..3).map(|offset| batch(offset, 1, 0, 20)).collect();
    for (end, record) in (1..).zip(&records) {
        append(&*large, &batch(end, 1, 0, 100_000), FlushTiming::Now).expect("appended");
        owner.shard.context.wait_readable().await.expect("its group has ended");
        append(&*small, record, FlushTiming::Now).expect("appended");
        wait_durable(&*small, end).await;
    }
    assert_eq!(large.durable_end().borrow().end, 1);
    assert!(owner.bytes_at_member() < 2_000, "the member has {} bytes", owner.bytes_at_member());
    owner.shard.abort();
    owner.test_store.hold(false);

    let next = ShardEnvironment { journal: Some(owner.member), ..environment(settings()) };
    let next = store_of(open_with(&bucket_on(owner.test_store), next).await);
    let (small, _) = next.open(small_id, partition_options(JOURNALED)).await.unwrap_or_else(|error| panic!("{error}"));
    assert!(read_all(&*small, 0, 9, 1 << 20).await == records.concat());
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_acknowledges_a_changed_partition_after_the_bucket_has_its_earlier_records() {
    let owner = TestShard::new().await;
    let (_, handle) = owner.create(BUCKET_ONLY).await;
    owner.test_store.hold(true);
    append(&*handle, &batch(0, 1, 0, 20), FlushTiming::Now).expect("appended");
    handle.set_options(partition_options(JOURNALED));
    for offset in 1..3 {
        append(&*handle, &batch(offset, 1, 0, 20), FlushTiming::Now).expect("appended");
        owner.shard.context.wait_readable().await.expect("the writer has taken the record");
    }
    assert!(!owner.member.acknowledges(), "the member lacks the first record");
    assert_eq!(handle.durable_end().borrow().end, 0);
    owner.test_store.hold(false);
    wait_durable(&*handle, 3).await;

    owner.test_store.hold(true);
    append(&*handle, &batch(3, 1, 0, 20), FlushTiming::Now).expect("appended");
    wait_durable(&*handle, 4).await;
    owner.test_store.hold(false);
}
