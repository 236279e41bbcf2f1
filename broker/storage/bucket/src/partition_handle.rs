//! The handle of an open partition, which the log uses to append and read.

use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockgate_log::store::{
    BatchSlice, BufferedRead, DurableEnd, FlushTiming, LogSegment, NewBatch, Offset, PartitionOptions, PartitionStore,
    ReadRange, StateEntry, StoreError,
};
use tokio::sync::{Notify, watch};

use super::cold::read_ahead::ReadAhead;
use super::context::ShardContext;
use super::partition::{AppendOps, BucketPartition, MAX_SEGMENT_BYTES};
use super::writer::{AppendedBatch, WriteCallback};
use super::{rejected, unknown};

#[derive(Clone)]
pub(super) struct BucketPartitionHandle {
    pub(super) shard: Arc<ShardContext>,
    pub(super) partition: Arc<BucketPartition>,
    /// The handle works as long as the partition has the same generation.
    pub(super) generation: u64,
    pub(super) read_ahead: Arc<ReadAhead>,
}

impl BucketPartitionHandle {
    pub(super) fn new(shard: Arc<ShardContext>, partition: Arc<BucketPartition>, generation: u64) -> Self {
        Self { shard, partition, generation, read_ahead: Arc::default() }
    }

    pub(super) async fn wait_durable(&self, end: Offset) -> Result<(), StoreError> {
        let mut durable = {
            let log = self.partition.log.lock();
            log.check_usable(self.generation)?;
            log.durable.subscribe()
        };
        wait_for_durable_end(&mut durable, end).await
    }

    fn append_bytes(&self, batch: &NewBatch<'_>, bytes: Bytes) -> Result<(), StoreError> {
        let mut log = self.partition.log.lock();
        log.check_usable(self.generation)?;
        log.check_batch(batch, bytes.len())?;

        let is_internal = log.is_internal();
        // Only internal topics can be refused here. The producers of other topics are throttled instead.
        let is_reserved = self.shard.memory.reserve(bytes.len(), is_internal);
        if !is_reserved {
            return Err(rejected(format_args!(
                "the bucket is too slow: {} bytes are waiting to become durable",
                self.shard.memory.undurable_bytes()
            )));
        }

        let now_ms = self.shard.clock.now_ms();
        let has_data_objects = self.shard.objects.are_enabled();
        let prefix = log.prefix_at(now_ms, has_data_objects, &self.shard.registry.failing_merges);
        let AppendOps { ops, end, bytes: size } = log.append(self.partition.number, batch, bytes, now_ms, prefix);

        let partition = self.partition.clone();
        let may_use_objects = log.may_use_objects();
        let callback =
            WriteCallback::Appended(AppendedBatch { partition, end, bytes: size, is_internal, may_use_objects });
        // The writes are sent under the lock, so that the writer task receives the appends of a partition in order.
        let send_result = self.shard.send(ops, log.next_route(), callback);
        if let Err(StoreError::Unknown(reason)) = &send_result {
            log.fail(reason);
        }
        send_result
    }

    /// The first readable offset of the first segment that has a record at or after `timestamp`.
    fn first_segment_since(&self, timestamp: i64) -> Result<Option<Offset>, StoreError> {
        let log = self.partition.log.lock();
        log.check_usable(self.generation)?;

        let mut readable =
            log.segments.iter().filter(|segment| segment.row.bytes > 0 && segment.row.end > log.log_start);
        let segment = readable.find(|segment| segment.row.max_timestamp >= timestamp);
        Ok(segment.map(|segment| segment.start.max(log.log_start)))
    }

    /// Refuses further appends, waits until the earlier ones are durable, and then ends the handle.
    async fn close_handle(&self) -> Result<(), StoreError> {
        let (mut durable, end) = {
            let mut log = self.partition.log.lock();
            log.start_closing(self.generation)?;
            (log.durable.subscribe(), log.end())
        };
        wait_for_durable_end(&mut durable, end).await?;

        let mut log = self.partition.log.lock();
        if log.is_current(self.generation) {
            log.fail(&Arc::from("the partition was closed"));
        }
        Ok(())
    }
}

async fn wait_for_durable_end(durable: &mut watch::Receiver<DurableEnd>, end: Offset) -> Result<(), StoreError> {
    match durable.wait_for(|durable| durable.end >= end || durable.failed.is_some()).await {
        Ok(durable) if durable.end >= end => Ok(()),
        Ok(durable) => {
            Err(StoreError::Unknown(durable.failed.clone().unwrap_or_else(|| Arc::from("the handle failed"))))
        }
        // An opening replaces the channel, which drops its sender.
        Err(_) => Err(unknown("the partition was reopened")),
    }
}

impl PartitionStore for BucketPartitionHandle {
    fn append(&self, batch: NewBatch<'_>, _flush: FlushTiming) -> Result<(), StoreError> {
        let [head, rest] = batch.parts;
        // The batch is copied once here. The cache of the newest batches and the write to SlateDB share this copy.
        let mut bytes = BytesMut::with_capacity(head.len() + rest.len());
        bytes.put_slice(head);
        bytes.put_slice(rest);
        self.append_bytes(&batch, bytes.freeze())
    }

    fn throttle(&self, bytes: usize) -> Option<BoxFuture<'static, ()>> {
        self.shard.throttle_request(bytes)
    }

    fn bypass_journal(&self, bypasses: bool) {
        self.partition.log.lock().bypasses_journal = bypasses;
    }

    /// Does nothing: every append already schedules a flush. Flushing earlier would keep other writes from sharing the request.
    fn flush(&self) {}

    fn durable_end(&self) -> watch::Receiver<DurableEnd> {
        let log = self.partition.log.lock();
        if log.is_current(self.generation) {
            log.durable.subscribe()
        } else {
            // An outdated handle gets a channel of its own, which only reports the failure.
            let failed = Some(Arc::from("the partition was reopened"));
            watch::Sender::new(DurableEnd { end: 0, failed }).subscribe()
        }
    }

    fn read(&self, read: ReadRange) -> BoxFuture<'_, Result<BatchSlice, StoreError>> {
        self.read_slice(read).boxed()
    }

    fn read_buffered(&self, read: ReadRange, loaded: &Arc<Notify>) -> Option<Result<BufferedRead, StoreError>> {
        Some(self.read_loaded(read, loaded))
    }

    fn read_ahead(&self, from: Offset, max_bytes: usize, loaded: &Arc<Notify>) -> usize {
        self.start_load(from, max_bytes, loaded)
    }

    fn is_short_of_load_memory(&self) -> bool {
        self.shard.reads.broker.is_short_of_memory()
    }

    fn seek_time(&self, timestamp: i64) -> BoxFuture<'_, Result<Option<Offset>, StoreError>> {
        futures_util::future::ready(self.first_segment_since(timestamp)).boxed()
    }

    fn segments(&self) -> Vec<LogSegment> {
        self.partition.log.lock().log_segments()
    }

    fn is_foreign(&self, offsets: Range<Offset>) -> bool {
        self.partition.log.lock().segments_in(offsets).iter().any(|segment| segment.row.home.is_some())
    }

    fn max_segment_bytes(&self) -> u64 {
        MAX_SEGMENT_BYTES
    }

    fn roll(&self) -> Result<(), StoreError> {
        let mut log = self.partition.log.lock();
        log.check_usable(self.generation)?;
        match log.roll(self.partition.number) {
            Some(op) => self.shard.send(vec![op], log.next_route(), WriteCallback::None),
            None => Ok(()),
        }
    }

    fn persist(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            match self.shard.journal() {
                Some(_) => self.shard.wait_durable().await,
                // Without a journal, all acknowledged writes are already in the bucket.
                None => Ok(()),
            }
        })
    }

    fn trim(&self, log_start: Offset) -> BoxFuture<'_, Result<(), StoreError>> {
        self.advance_log_start(log_start).boxed()
    }

    fn replace(
        &self,
        offsets: Range<Offset>,
        batches: Box<dyn Iterator<Item = Result<Bytes, StoreError>> + Send>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let result = self.replace_segments(offsets.clone(), batches).await;
            // The sweep deletes the data objects that are now unused. It is told even after an error, whose outcome may be unknown.
            self.shard.objects.sweep.add_replacement(self.partition.number, offsets);
            result
        })
    }

    fn checkpoint(&self, end: Offset, state: Vec<StateEntry>) -> BoxFuture<'_, Result<(), StoreError>> {
        self.store_state(end, state).boxed()
    }

    fn set_options(&self, options: PartitionOptions) {
        self.partition.log.lock().set_options(self.generation, options);
    }

    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.close_handle().boxed()
    }
}
