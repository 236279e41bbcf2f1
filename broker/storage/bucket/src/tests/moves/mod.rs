//! Moves between real shards, each on a broker of its own.

mod loans;
mod reads;
mod repair;
mod steps;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_bucket::Bucket;
use lockgate_log::store::conformance::{append, batch, new_id, options, read_all, wait_durable};
use lockgate_log::store::{
    FlushTiming, Offset, OpenPartition, PartitionId, PartitionOptions, PartitionStore, StoreError,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::super::moves::loans::LoanAnswers;
use super::super::testing::{ConditionalWrites, TestStore};
use super::super::{BucketSettings, BucketStore, PartitionMove, PartitionPlacement, RemoteShards, Shard, rejected};
use super::{bucket_on, environment, settings};

const HOUR: Duration = Duration::from_secs(3_600);

type Handle = Arc<dyn PartitionStore>;

/// Settings with which nothing runs in the background, and no durable record stays in memory.
fn manual_settings() -> BucketSettings {
    BucketSettings {
        garbage_interval: HOUR,
        garbage_age: HOUR,
        manifest_poll: HOUR,
        compactor_poll: HOUR,
        recent_bytes: 0,
        ..settings()
    }
}

/// Options with which three batches of [`record`] fill a segment.
fn small_segments() -> PartitionOptions {
    PartitionOptions { retention_ms: 3_600_000, ..options(3 * record(0).len() as u64) }
}

fn record(offset: Offset) -> Bytes {
    batch(offset, 1, offset, 100)
}

async fn fill(handle: &Handle, offsets: Range<Offset>) {
    for offset in offsets.clone() {
        append(&**handle, &record(offset), FlushTiming::Soon).expect("appended");
    }
    wait_durable(&**handle, offsets.end).await;
}

async fn assert_records(handle: &Handle, from: Offset, offsets: impl IntoIterator<Item = Offset>) {
    let expected: Vec<_> = offsets.into_iter().map(record).collect();
    for max_bytes in [1, 400, 1 << 20] {
        assert!(
            read_all(&**handle, from, Offset::MAX, max_bytes).await == expected.concat(),
            "{max_bytes} bytes a read"
        );
    }
}

#[derive(Default)]
struct Network {
    owners: Mutex<HashMap<u32, Arc<Shard>>>,
    is_down: AtomicBool,
    has_no_leases: AtomicBool,
    response_sizes: Mutex<Vec<usize>>,
    calls: AtomicUsize,
}

impl RemoteShards for Network {
    fn call(&self, shard: u32, request: Bytes) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        Box::pin(async move {
            self.calls.fetch_add(1, Ordering::SeqCst);
            let owner = self.owners.lock().get(&shard).cloned().filter(|_| !self.is_down.load(Ordering::SeqCst));
            let response = owner.ok_or_else(|| rejected("connection refused"))?.serve(request).await?;
            self.response_sizes.lock().push(response.len());
            Ok(response)
        })
    }

    fn has_lease(&self, _: u32) -> bool {
        !self.has_no_leases.load(Ordering::SeqCst)
    }
}

struct Cluster {
    test_store: Arc<TestStore>,
    bucket: Bucket,
    settings: BucketSettings,
    network: Arc<Network>,
    catalog: Arc<Mutex<HashMap<PartitionId, (u32, PartitionPlacement)>>>,
    /// The broker that has opened each shard last.
    brokers: HashMap<u32, Arc<BucketStore>>,
    former_brokers: Vec<Arc<BucketStore>>,
}

impl Cluster {
    async fn with_shards(shards: u32, settings: BucketSettings) -> Self {
        let test_store = TestStore::new(ConditionalWrites::Honored);
        let mut cluster = Self {
            bucket: bucket_on(test_store.clone()),
            test_store,
            settings,
            network: Arc::default(),
            catalog: Arc::default(),
            brokers: HashMap::new(),
            former_brokers: Vec::new(),
        };
        for number in 0..shards {
            cluster.take_over(number).await;
        }
        cluster
    }

    /// Opens a shard on a new broker. The former owner is not told.
    async fn take_over(&mut self, number: u32) {
        let shard = Shard::open(&self.bucket, number, None, environment(self.settings.clone())).await;
        let shard = shard.unwrap_or_else(|error| panic!("{error}"));
        let catalog = self.catalog.clone();
        let broker = BucketStore::new(Arc::new(move |id| catalog.lock().get(&id).map(|(shard, _)| *shard)));
        broker.set_remote_shards(self.network.clone());
        broker.insert(shard.clone());
        self.network.owners.lock().insert(number, shard);
        self.former_brokers.extend(self.brokers.insert(number, broker));
    }

    fn shard(&self, number: u32) -> Arc<Shard> {
        self.network.owners.lock()[&number].clone()
    }

    /// Creates a partition in shard 0, and opens it.
    async fn create(&self, options: PartitionOptions) -> (PartitionId, Handle) {
        let id = new_id();
        self.catalog.lock().insert(id, (0, PartitionPlacement::default()));
        self.shard(0).create(id, &options).await.expect("created");
        (id, self.open_with(id, options).await.expect("opened").0)
    }

    async fn open_with(&self, id: PartitionId, options: PartitionOptions) -> Result<OpenPartition, StoreError> {
        let (shard, placement) = self.catalog.lock()[&id];
        self.shard(shard).open_partition(id, options, placement).await
    }

    async fn open(&self, id: PartitionId) -> Handle {
        self.open_with(id, small_segments()).await.unwrap_or_else(|error| panic!("{error}")).0
    }

    fn next_move(&self, id: PartitionId, target: u32) -> PartitionMove {
        let (source, placement) = self.catalog.lock()[&id];
        PartitionMove { id, number: placement.last_move + 1, source, target }
    }

    async fn seal(&self, wanted: PartitionMove) -> Result<(), StoreError> {
        self.shard(wanted.source).seal(&[wanted], |_| {}).await.remove(0)
    }

    async fn import(&self, wanted: PartitionMove) -> Result<(), StoreError> {
        self.shard(wanted.target).import(&[wanted]).await.remove(0)
    }

    fn finish(&self, moved: PartitionMove) {
        let placement = PartitionPlacement { last_move: moved.number, epoch_offset: 0 };
        self.catalog.lock().insert(moved.id, (moved.target, placement));
    }

    async fn move_to(&self, id: PartitionId, target: u32) -> Handle {
        let wanted = self.next_move(id, target);
        self.seal(wanted).await.expect("sealed");
        self.import(wanted).await.expect("imported");
        self.finish(wanted);
        self.open(id).await
    }

    /// Asks for the loans of a shard, and applies the answers as if `garbage_age` had passed.
    async fn shrink_loans(&self, shard: u32) {
        let shard = self.shard(shard);
        let mut answers = LoanAnswers::default();
        for now in [Instant::now(), Instant::now() + 2 * HOUR] {
            _ = answers.round(&shard.context, now).await;
        }
    }

    /// The start of each loan of a shard.
    fn loan_starts(&self, shard: u32) -> Vec<Offset> {
        let shard = self.shard(shard);
        shard.context.registry.read().sealed.values().map(|partition| partition.durable_log_start()).collect()
    }
}

async fn wait_until(what: &str, condition: impl AsyncFn() -> bool) {
    for _ in 0..3_000 {
        if condition().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("timeout: {what}");
}
