//! A store in memory for the log's tests. They can delay flushes, make handles fail, and simulate crashes, which lose
//! everything that is not durable.
//!
//! Each opening of a partition ends the previous handle like a crash.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::header::RecordBatches;
use crate::store::conformance;
use crate::store::{
    BatchSlice, ByteSource, DurableEnd, FlushTiming, LoadedLog, LogSegment, NewBatch, Offset, PartitionId,
    PartitionOptions, PartitionStore, ReadRange, StateEntry, StorageSpace, Store, StoreError,
};

#[derive(Clone)]
struct StoredBatch {
    base_offset: Offset,
    last_offset: Offset,
    max_timestamp: i64,
    bytes: Bytes,
}

impl StoredBatch {
    /// Panics unless `bytes` is exactly one batch.
    fn parse(bytes: Bytes) -> Self {
        let (header, whole) = RecordBatches::new(&bytes).next().expect("a batch").expect("a valid batch");
        assert_eq!(whole.len(), bytes.len(), "one batch at a time");
        let base = header.base_offset;
        let last = header.last_offset();
        Self { base_offset: base, last_offset: last, max_timestamp: header.max_timestamp, bytes }
    }
}

struct MemorySegment {
    offsets: Range<Offset>,
    batches: Vec<StoredBatch>,
}

struct MemoryPartitionData {
    segments: Vec<MemorySegment>,
    options: PartitionOptions,
    log_start: Offset,
    durable: Offset,
    /// The last checkpoint of the partition's state, such as its producers. It covers the batches below `state_end`.
    state: Vec<StateEntry>,
    state_end: Offset,
    /// The number of openings. It is the leader epoch, and identifies the newest handle.
    epoch: i32,
    /// Tells the live handle what is durable. `None` if no handle is live.
    handle: Option<watch::Sender<DurableEnd>>,
    corrupt: bool,
}

#[derive(Default)]
pub(super) struct MemoryStore {
    partitions: Mutex<BTreeMap<PartitionId, Arc<Mutex<MemoryPartitionData>>>>,
    controls: Arc<StoreControls>,
    /// The partitions that `set_aside` has removed.
    pub(super) strays: Mutex<Vec<PartitionId>>,
}

#[derive(Default)]
struct StoreControls {
    holds_flushes: Mutex<bool>,
    next_append_error: Mutex<Option<StoreError>>,
    failing_opens_left: Mutex<u32>,
    deltas: Mutex<HashMap<Bytes, Bytes>>,
}

impl MemoryStore {
    /// Delays flushes until [`Self::release_flushes`].
    pub(super) fn hold_flushes(&self) {
        *self.controls.holds_flushes.lock() = true;
    }

    pub(super) fn release_flushes(&self) {
        *self.controls.holds_flushes.lock() = false;
        for data in self.partitions.lock().values() {
            data.lock().flush();
        }
    }

    pub(super) fn refuse_next_append(&self, error: StoreError) {
        *self.controls.next_append_error.lock() = Some(error);
    }

    pub(super) fn fail_opens(&self, count: u32) {
        *self.controls.failing_opens_left.lock() = count;
    }

    pub(super) fn fail_handle(&self, id: PartitionId) {
        self.partition_data(id).expect("the partition exists").lock().fail();
    }

    pub(super) fn corrupt(&self, id: PartitionId) {
        self.partition_data(id).expect("the partition exists").lock().corrupt = true;
    }

    /// The state that results from the *deltas*: the key-value entries that each append changes.
    pub(super) fn deltas(&self) -> HashMap<Bytes, Bytes> {
        self.controls.deltas.lock().clone()
    }

    pub(super) fn state(&self, id: PartitionId) -> (Offset, Vec<StateEntry>) {
        let data = self.partition_data(id).expect("the partition exists");
        let data = data.lock();
        (data.state_end, data.state.clone())
    }

    fn partition_data(&self, id: PartitionId) -> Option<Arc<Mutex<MemoryPartitionData>>> {
        self.partitions.lock().get(&id).cloned()
    }
}

impl MemoryPartitionData {
    fn end(&self) -> Offset {
        self.segments.last().map_or(0, |segment| segment.offsets.end)
    }

    fn flush(&mut self) {
        self.durable = self.end();
        let end = self.durable;
        if let Some(handle) = &self.handle {
            handle.send_modify(|durable| durable.end = end);
        }
    }

    /// Ends the live handle. Closing and deleting do this too.
    fn fail(&mut self) {
        if let Some(handle) = self.handle.take() {
            handle.send_modify(|durable| durable.failed = Some(Arc::from("injected failure")));
        }
    }

    fn roll(&mut self) {
        let end = self.end();
        if self.segments.last().is_some_and(|segment| !segment.batches.is_empty()) {
            self.segments.push(MemorySegment { offsets: end..end, batches: Vec::new() });
        }
    }

    /// Loses the batches that are not durable.
    fn crash(&mut self) {
        let durable = self.durable;
        for segment in &mut self.segments {
            segment.batches.retain(|batch| batch.last_offset < durable);
            segment.offsets.end = segment.offsets.end.min(durable);
        }
        self.segments.retain(|segment| segment.offsets.start <= durable);
    }
}

impl Store for MemoryStore {
    fn create(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<(), StoreError>> {
        let mut partitions = self.partitions.lock();
        if partitions.contains_key(&id) {
            return ready(Err(StoreError::Rejected(Arc::from("exists")))).boxed();
        }
        let data = MemoryPartitionData {
            segments: vec![MemorySegment { offsets: 0..0, batches: Vec::new() }],
            options,
            log_start: 0,
            durable: 0,
            state: Vec::new(),
            state_end: 0,
            epoch: 0,
            handle: None,
            corrupt: false,
        };
        partitions.insert(id, Arc::new(Mutex::new(data)));
        ready(Ok(())).boxed()
    }

    fn open(
        &self,
        id: PartitionId,
        options: PartitionOptions,
    ) -> BoxFuture<'_, Result<(Arc<dyn PartitionStore>, LoadedLog), StoreError>> {
        async move {
            let stored = self.partition_data(id).ok_or(StoreError::NotFound)?;
            let mut data = stored.lock();
            data.fail();

            if data.corrupt {
                return Err(StoreError::Corrupt(Arc::from("injected corruption")));
            }
            let mut failing = self.controls.failing_opens_left.lock();
            if *failing > 0 {
                *failing -= 1;
                return Err(StoreError::Unknown(Arc::from("not now")));
            }

            data.crash();
            data.epoch += 1;
            data.options = options;
            let (sender, durable) = watch::channel(DurableEnd { end: data.durable, failed: None });
            data.handle = Some(sender);

            let loaded = LoadedLog {
                log_start: data.log_start,
                end: data.durable,
                leader_epoch: data.epoch,
                state: data.state.clone(),
                state_end: data.state_end,
            };
            let handle = MemoryPartition {
                data: Arc::clone(&stored),
                controls: Arc::clone(&self.controls),
                epoch: data.epoch,
                durable,
            };
            Ok((Arc::new(handle) as Arc<dyn PartitionStore>, loaded))
        }
        .boxed()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<PartitionId>, StoreError>> {
        ready(Ok(self.partitions.lock().keys().copied().collect())).boxed()
    }

    fn delete(&self, id: PartitionId) -> BoxFuture<'_, Result<(), StoreError>> {
        let removed = self.partitions.lock().remove(&id);
        ready(removed.map(|data| data.lock().fail()).ok_or(StoreError::NotFound)).boxed()
    }

    fn set_aside(&self, id: PartitionId) -> BoxFuture<'_, Result<String, StoreError>> {
        let Some(data) = self.partitions.lock().remove(&id) else { return ready(Err(StoreError::NotFound)).boxed() };
        data.lock().fail();
        self.strays.lock().push(id);
        ready(Ok("aside".to_owned())).boxed()
    }

    fn space(&self) -> StorageSpace {
        StorageSpace { free: 1, total: 2 }
    }

    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        for data in self.partitions.lock().values() {
            data.lock().fail();
        }
        ready(Ok(())).boxed()
    }
}

struct MemoryPartition {
    data: Arc<Mutex<MemoryPartitionData>>,
    controls: Arc<StoreControls>,
    epoch: i32,
    durable: watch::Receiver<DurableEnd>,
}

impl MemoryPartition {
    fn with_live_handle<T>(
        &self,
        work: impl FnOnce(&mut MemoryPartitionData) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut data = self.data.lock();
        if data.handle.is_none() || data.epoch != self.epoch {
            return Err(StoreError::Unknown(Arc::from("the handle is dead")));
        }
        work(&mut data)
    }

    fn respond<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut MemoryPartitionData) -> Result<T, StoreError>,
    ) -> BoxFuture<'_, Result<T, StoreError>> {
        ready(self.with_live_handle(work)).boxed()
    }
}

impl PartitionStore for MemoryPartition {
    fn append(&self, batch: NewBatch<'_>, flush: FlushTiming) -> Result<(), StoreError> {
        if let Some(error) = self.controls.next_append_error.lock().take() {
            return Err(error);
        }
        self.with_live_handle(|data| {
            if batch.base_offset != data.end() {
                return Err(StoreError::Rejected(Arc::from("not at the end")));
            }

            let bytes = Bytes::from(batch.parts.concat());
            let active = data.segments.last().expect("one segment is always active");
            let size: usize = active.batches.iter().map(|batch| batch.bytes.len()).sum();
            if (size + bytes.len()) as u64 > data.options.segment_bytes {
                data.roll();
            }
            self.controls.deltas.lock().extend((batch.delta)().into_iter().map(|entry| (entry.key, entry.value)));

            let active = data.segments.last_mut().expect("one segment is always active");
            active.offsets.end = batch.last_offset + 1;
            active.batches.push(StoredBatch {
                base_offset: batch.base_offset,
                last_offset: batch.last_offset,
                max_timestamp: batch.max_timestamp,
                bytes,
            });
            // With `FlushTiming::Now` the caller calls `flush`.
            if flush == FlushTiming::Soon && !*self.controls.holds_flushes.lock() {
                data.flush();
            }
            Ok(())
        })
    }

    fn flush(&self) {
        if !*self.controls.holds_flushes.lock() {
            self.data.lock().flush();
        }
    }

    fn durable_end(&self) -> watch::Receiver<DurableEnd> {
        self.durable.clone()
    }

    fn read(&self, read: ReadRange) -> BoxFuture<'_, Result<BatchSlice, StoreError>> {
        self.respond(|data| {
            let from = read.from.max(data.log_start);
            let mut slice = BatchSlice { pieces: Vec::new(), next_offset: read.from };
            let batches = data.segments.iter().flat_map(|segment| &segment.batches);
            for batch in batches.filter(|batch| batch.last_offset >= from && batch.last_offset < read.until) {
                if !read.fits(slice.len(), batch.bytes.len()) {
                    break;
                }
                slice.pieces.push(ByteSource::Memory(batch.bytes.clone()));
                slice.next_offset = batch.last_offset + 1;
            }
            Ok(slice)
        })
    }

    fn seek_time(&self, timestamp: i64) -> BoxFuture<'_, Result<Option<Offset>, StoreError>> {
        self.respond(|data| {
            let mut batches = data.segments.iter().flat_map(|segment| &segment.batches);
            Ok(batches.find(|batch| batch.max_timestamp >= timestamp).map(|batch| batch.base_offset))
        })
    }

    fn segments(&self) -> Vec<LogSegment> {
        let data = self.data.lock();
        let last = data.segments.len() - 1;
        let segment = |(index, segment): (usize, &MemorySegment)| LogSegment {
            offsets: segment.offsets.clone(),
            bytes: segment.batches.iter().map(|batch| batch.bytes.len() as u64).sum(),
            max_timestamp: segment.batches.iter().map(|batch| batch.max_timestamp).max().unwrap_or(-1),
            closed: index < last,
        };
        data.segments.iter().enumerate().map(segment).collect()
    }

    fn roll(&self) -> Result<(), StoreError> {
        self.with_live_handle(|data| {
            data.roll();
            Ok(())
        })
    }

    fn trim(&self, log_start: Offset) -> BoxFuture<'_, Result<(), StoreError>> {
        self.respond(|data| {
            if log_start > data.end() {
                return Err(StoreError::Rejected(Arc::from("beyond the end")));
            }
            data.log_start = data.log_start.max(log_start);
            let active = data.segments.pop().expect("one segment is always active");
            data.segments.retain(|segment| segment.offsets.end > log_start);
            data.segments.push(active);
            Ok(())
        })
    }

    fn replace(
        &self,
        offsets: Range<Offset>,
        batches: Box<dyn Iterator<Item = Result<Bytes, StoreError>> + Send>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        let batches: Result<Vec<_>, StoreError> = batches.map(|bytes| bytes.map(StoredBatch::parse)).collect();
        self.respond(|data| {
            let batches = batches?;
            let first = data.segments.iter().position(|segment| segment.offsets.start == offsets.start);
            let last = data.segments.iter().position(|segment| segment.offsets.end == offsets.end);
            let inside =
                |batch: &StoredBatch| offsets.contains(&batch.base_offset) && offsets.contains(&batch.last_offset);
            let ordered = batches.is_sorted_by_key(|batch| batch.base_offset) && batches.iter().all(inside);
            let is_closed = |index: usize| index + 1 < data.segments.len();
            match (first, last) {
                (Some(first), Some(last)) if is_closed(last) && ordered => {
                    data.segments.splice(first..=last, [MemorySegment { offsets, batches }]);
                    Ok(())
                }
                _ => Err(StoreError::Rejected(Arc::from("not the bounds of closed segments"))),
            }
        })
    }

    fn checkpoint(&self, end: Offset, mut state: Vec<StateEntry>) -> BoxFuture<'_, Result<(), StoreError>> {
        self.respond(|data| {
            assert!(end <= data.durable, "state is never ahead of the log");
            state.retain(|entry| !entry.value.is_empty());
            data.state = state;
            data.state_end = end;
            Ok(())
        })
    }

    fn set_options(&self, options: PartitionOptions) {
        self.data.lock().options = options;
    }

    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.respond(|data| {
            data.flush();
            data.fail();
            Ok(())
        })
    }
}

#[tokio::test]
async fn memory_store_conforms() {
    struct MemoryStores(Arc<MemoryStore>);
    impl conformance::StoreFixture for MemoryStores {
        fn open(&self) -> BoxFuture<'_, Arc<dyn Store>> {
            ready(Arc::clone(&self.0) as Arc<dyn Store>).boxed()
        }
    }
    conformance::run(|| MemoryStores(Arc::default())).await;
}
