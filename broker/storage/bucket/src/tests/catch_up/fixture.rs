//! Shards with stored records, and a consumer that reads them like the fetch handler.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use lockgate_bucket::Bucket;
use lockgate_common::clock::SystemClock;
use lockgate_log::store::conformance::{batch, bytes_of, options};
use lockgate_log::store::{Offset, PartitionId, PartitionStore, ReadRange, Store, StoreError};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use slatedb::compactor::{
    CompactionScheduler, CompactionSchedulerSupplier, CompactionSpec, CompactorBuilder, CompactorStateView, SourceId,
};
use slatedb::config::{CompactionWorkerOptions, CompactorOptions, FlushOptions, FlushType};
use slatedb::object_store_tag::{ObjectStoreCallTag, TableStoreKind};
use slatedb::{Db, FilterPolicy, Settings, WriteBatch};
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::super::{bucket_on, open_with, settings, store_of};
use crate::clock::ClusterClock;
use crate::keys::{self, RetentionClass, SegmentPrefix, SegmentPrefixExtractor};
use crate::requests::{RequestCount, RequestKind, RequestStats, count_requests};
use crate::rows::SegmentRow;
use crate::{BucketSettings, Shard, ShardEnvironment};

/// A store on which merges never read, so that files stay as they are.
#[derive(Debug)]
pub(super) struct FrozenStore {
    pub(super) inner: Arc<InMemory>,
    /// The store that gets the ranged reads. Polls of the manifest are not counted, because their number depends on time.
    counted: Arc<dyn ObjectStore>,
    /// Whether ranged reads wait, and how many do.
    pub(super) held: watch::Sender<bool>,
    pub(super) waiting: AtomicUsize,
}

impl fmt::Display for FrozenStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("FrozenStore")
    }
}

#[async_trait]
impl ObjectStore for FrozenStore {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        if options.extensions.get::<ObjectStoreCallTag>().is_some_and(|tag| tag.kind == TableStoreKind::Compactor) {
            std::future::pending::<()>().await;
        }
        if options.range.is_none() {
            return self.inner.get_opts(location, options).await;
        }
        if *self.held.borrow() {
            self.waiting.fetch_add(1, Ordering::SeqCst);
            _ = self.held.subscribe().wait_for(|held| !held).await;
        }
        self.counted.get_opts(location, options).await
    }

    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.inner.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(path, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.inner.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}

pub(super) struct Counted<T> {
    pub(super) result: T,
    pub(super) requests: u64,
    pub(super) bytes: u64,
}

/// An open shard that keeps no durable records in memory.
pub(super) struct ColdShard {
    pub(super) store: Arc<FrozenStore>,
    pub(super) bucket: Bucket,
    pub(super) shard: Arc<Shard>,
    pub(super) partitions: Vec<Arc<dyn PartitionStore>>,
    requests: Arc<RequestStats>,
}

impl ColdShard {
    pub(super) async fn with_partitions(partitions: i32, cache_bytes: u64) -> Self {
        Self::open(Arc::default(), partitions, cache_bytes).await
    }

    /// Creates the partitions that the store lacks. Their numbers are their indexes.
    pub(super) async fn open(inner: Arc<InMemory>, partitions: i32, cache_bytes: u64) -> Self {
        let (Bucket { store: counted, .. }, requests) = count_requests(bucket_on(inner.clone()));
        let store = Arc::new(FrozenStore { inner, counted, held: Default::default(), waiting: Default::default() });
        let bucket = bucket_on(store.clone());
        let hour = Duration::from_secs(3_600);
        let settings = BucketSettings {
            recent_bytes: 0,
            manifest_poll: hour,
            compactor_poll: hour,
            garbage_interval: hour,
            garbage_age: hour,
            ..settings()
        };
        let environment = ShardEnvironment::new(settings, ClusterClock::new(Arc::new(SystemClock)), cache_bytes);
        let shard = open_with(&bucket, environment).await;
        let shards = store_of(shard.clone());
        let ids: Vec<_> = (0..partitions).map(|index| PartitionId { topic: Uuid::from_u128(1), index }).collect();
        for id in ids.iter().filter(|id| !shard.has(**id)) {
            shards.create(*id, options(1 << 30)).await.expect("created");
        }
        let opened = join_all(ids.iter().map(|id| shards.open(*id, options(1 << 30)))).await;
        let partitions = opened.into_iter().map(|opened| opened.unwrap_or_else(|error| panic!("{error}")).0).collect();
        Self { store, bucket, shard, partitions, requests }
    }

    /// Opens the shard again with empty caches, and nothing to replay.
    pub(super) async fn restart(self, cache_bytes: u64) -> Self {
        self.shard.flush_memory().await.expect("flushed");
        self.shard.abort();
        Self::open(self.store.inner.clone(), self.partitions.len() as i32, cache_bytes).await
    }

    /// Runs `work`, and counts its reads.
    pub(super) async fn count<T>(&self, work: impl Future<Output = T>) -> Counted<T> {
        let before = self.requests.of(RequestKind::Get);
        let result = work.await;
        let RequestCount { requests, bytes, .. } = self.requests.of(RequestKind::Get);
        Counted { result, requests: requests - before.requests, bytes: bytes - before.bytes }
    }
}

/// Reads these offsets of the partitions, in responses of up to `max_bytes` for each.
pub(super) async fn consume(
    partitions: &[Arc<dyn PartitionStore>],
    Range { start: from, end: until }: Range<Offset>,
    max_bytes: usize,
) -> Result<Vec<Vec<u8>>, StoreError> {
    let loaded = Arc::new(Notify::new());
    let mut read = vec![(from, Vec::new()); partitions.len()];
    while read.iter().any(|(from, _)| *from < until) {
        let mut has_records = false;
        for (partition, (from, bytes)) in partitions.iter().zip(&mut read).filter(|(_, (from, _))| *from < until) {
            let range = ReadRange { from: *from, until, max_bytes, at_least_one: true };
            let found = partition.read_buffered(range, &loaded).expect("a bucket")?;
            has_records |= !found.slice.is_empty();
            bytes.extend(bytes_of(&found.slice));
            *from = found.slice.next_offset;
            if found.cold.is_some() {
                partition.read_ahead(*from, max_bytes, &loaded);
            }
        }
        if !has_records {
            tokio::time::timeout(Duration::from_secs(60), loaded.notified()).await.expect("a load ends");
        }
    }
    Ok(read.into_iter().map(|(_, bytes)| bytes).collect())
}

/// The batch of a partition in a run of [`with_sorted_runs`]. Sizes differ, so that scans do not end in the same run.
pub(super) fn small_batch(partition: u32, run: Offset) -> Bytes {
    batch(2 * run, 2, partition.into(), 1_000 + (partition as usize * 37 + run as usize * 11) % 600)
}

/// A shard with one small batch of every partition in each sorted run.
pub(super) async fn with_sorted_runs(partitions: u32, runs: i64, filters: Vec<Arc<dyn FilterPolicy>>) -> Arc<InMemory> {
    let store = Arc::new(InMemory::new());
    let empty = ColdShard::open(store.clone(), partitions as i32, 1 << 20).await;
    empty.shard.close().await.expect("closed");
    let path = empty.bucket.path("shards/0");
    let poll = Duration::from_millis(2);
    let worker = CompactionWorkerOptions { compactions_poll_interval: poll, ..CompactionWorkerOptions::default() };
    let compactor = CompactorBuilder::new(path.clone(), store.clone())
        .with_options(CompactorOptions {
            poll_interval: poll,
            commit_compacted_interval: poll,
            worker: Some(worker),
            ..CompactorOptions::default()
        })
        .with_scheduler_supplier(Arc::new(RunForEachFile));
    let settings = Settings {
        min_filter_keys: 0,
        l0_max_ssts: 1_000,
        l0_max_ssts_per_key: 1_000,
        compactor_options: None,
        ..Settings::default()
    };
    let db = Db::builder(path, store.clone())
        .with_settings(settings)
        .with_segment_extractor(Arc::new(SegmentPrefixExtractor))
        .with_compactor_builder(compactor)
        .with_filter_policies(filters);
    let db = db.build().await.expect("opened");
    let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 };
    for run in 0..runs {
        let mut write = WriteBatch::new();
        for number in 0..partitions {
            write.put(keys::batch(prefix, number, 2 * run + 1), small_batch(number, run));
            if run == runs - 1 {
                let bytes = (0..runs).map(|run| small_batch(number, run).len() as u64).sum();
                let row =
                    SegmentRow { bytes, max_timestamp: 0, first_append_ms: 0, ..SegmentRow::empty(prefix, 2 * runs) };
                write.put(keys::segment(number, 0), row.encode());
            }
        }
        db.write(write).await.expect("written");
        db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await.expect("flushed");
    }
    while sorted_runs(&db) < runs as usize {
        tokio::time::sleep(Duration::from_millis(50)).await;
        db.refresh_manifest().await.expect("a manifest");
    }
    db.close().await.expect("closed");
    store
}

pub(super) fn sorted_runs(db: &Db) -> usize {
    db.manifest().segments().last().map_or(0, |segment| segment.compacted().len())
}

/// Turns each L0 file of records into a sorted run.
struct RunForEachFile;

impl CompactionSchedulerSupplier for RunForEachFile {
    fn compaction_scheduler(&self, _: &CompactorOptions) -> Box<dyn CompactionScheduler + Send + Sync> {
        Box::new(Self)
    }
}

impl CompactionScheduler for RunForEachFile {
    fn propose(&self, state: &CompactorStateView) -> Vec<CompactionSpec> {
        let mut compactions = state.compactions().into_iter().flat_map(|all| all.recent_compactions());
        let is_idle = !compactions.any(|compaction| compaction.active());
        let is_records = |prefix: &[u8]| SegmentPrefix::parse(prefix).is_some_and(|prefix| prefix.class.byte() > 0);
        let segments = state.manifest().segments().iter().filter(|segment| is_idle && is_records(segment.prefix()));
        segments
            .filter_map(|segment| {
                let oldest = vec![SourceId::SstView(segment.l0().back()?.id)];
                let run = 1_000 + segment.compacted().len() as u32;
                Some(CompactionSpec::for_segment(segment.prefix().clone(), oldest, run))
            })
            .collect()
    }
}
