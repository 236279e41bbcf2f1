//! Tests of the bucket store on object stores in memory and in directories, also on failing ones.

mod acknowledgement;
mod catch_up;
mod conformance;
mod containment;
mod faults;
mod fencing;
mod journal;
mod merges;
mod moves;
mod preload;
mod probe;
mod retention;
mod with_log;
mod writing;

use std::sync::Arc;
use std::time::Duration;

use lockgate_bucket::Bucket;
use lockgate_common::clock::{Clock, ManualClock, SystemClock};
use lockgate_log::store::conformance::new_id;
use lockgate_log::store::{PartitionId, PartitionOptions, PartitionStore, Store};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::path::Path;

use super::clock::ClusterClock;
use super::{BucketSettings, BucketStore, MoveNumber, OffsetSkip, Shard, ShardEnvironment};

pub(super) const WITH_CHECKSUMS: bool = true;
pub(super) const WITHOUT_CHECKSUMS: bool = false;
pub(super) const NO_OFFSET_SKIP: Option<&OffsetSkip> = None;
const NEVER_MOVED: MoveNumber = 0;
pub(crate) const LARGE_SEGMENT_BYTES: u64 = 1 << 20;
/// Each batch then gets a segment of its own.
pub(crate) const SMALLEST_SEGMENT_BYTES: u64 = 1;

/// Settings with short intervals, because requests cost nothing here.
pub(super) fn settings() -> BucketSettings {
    BucketSettings {
        flush_interval: Duration::from_millis(1),
        linger: Duration::from_millis(1),
        manifest_poll: Duration::from_millis(200),
        compactor_poll: Duration::from_millis(200),
        garbage_interval: Duration::from_millis(500),
        garbage_age: Duration::from_millis(500),
        ..BucketSettings::default()
    }
}

pub(super) fn environment(settings: BucketSettings) -> ShardEnvironment {
    environment_at(settings, Arc::new(SystemClock))
}

fn environment_at(settings: BucketSettings, clock: Arc<dyn Clock>) -> ShardEnvironment {
    ShardEnvironment::new(settings, ClusterClock::new(clock), 16 << 20)
}

fn manual_environment(settings: BucketSettings, now_ms: i64) -> (Arc<ManualClock>, ShardEnvironment) {
    let clock = Arc::new(ManualClock::at(now_ms));
    (clock.clone(), environment_at(settings, clock))
}

pub(super) fn bucket_on(store: Arc<dyn ObjectStore>) -> Bucket {
    Bucket { store, prefix: Path::from("cluster"), url: "memory://cluster".to_owned(), local: false }
}

fn in_memory() -> Bucket {
    bucket_on(Arc::new(InMemory::new()))
}

/// A store with all partitions in one shard.
pub(super) fn store_of(shard: Arc<Shard>) -> Arc<BucketStore> {
    let number = shard.number();
    let store = BucketStore::new(Arc::new(move |_| Some(number)));
    store.insert(shard);
    store
}

async fn open(bucket: &Bucket) -> Arc<Shard> {
    open_with(bucket, environment(settings())).await
}

pub(super) async fn open_with(bucket: &Bucket, environment: ShardEnvironment) -> Arc<Shard> {
    Shard::open(bucket, 0, None, environment).await.unwrap_or_else(|error| panic!("{error}"))
}

async fn create_partition(store: &BucketStore, options: PartitionOptions) -> (PartitionId, Arc<dyn PartitionStore>) {
    let id = new_id();
    store.create(id, options.clone()).await.expect("created");
    (id, store.open(id, options).await.unwrap_or_else(|error| panic!("{error}")).0)
}
