//! [`PartitionStore`] for a partition on the disk.

use std::io;
use std::ops::Range;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use lockgate_log::store::{
    BatchSlice, CompactionSpace, DurableEnd, FlushTiming, LogSegment, NewBatch, Offset, PartitionOptions,
    PartitionStore, ReadRange, StateEntry, StoreError,
};
use tokio::sync::watch;

use super::LocalPartition;
use super::append::write_error;
use crate::flush::FlushUrgency;
use crate::fs::ReadMode;
use crate::reading::read_error;
use crate::replace::Batches;
use crate::space::WritePurpose;
use crate::{Durability, rejected, run_blocking};

impl PartitionStore for LocalPartition {
    fn append(&self, batch: NewBatch<'_>, flush: FlushTiming) -> Result<(), StoreError> {
        if let Err(error) = self.shared.worker_calls.call(|| self.append_locked(&mut self.writer.lock(), &batch)) {
            if let StoreError::Unknown(reason) = &error {
                self.fail(reason);
            }
            return Err(error);
        }

        if self.shared.durability == Durability::PageCache {
            self.durable_end.send_modify(|durable| durable.end = durable.end.max(batch.last_offset + 1));
        }

        let urgency = match (self.shared.durability, flush) {
            // This only queues the partition. The caller starts the flush with `flush`, after its last append.
            (Durability::Fsync, FlushTiming::Now) => FlushUrgency::Awaited,
            (Durability::Fsync, FlushTiming::Soon) => FlushUrgency::Soon,
            (Durability::PageCache, _) => FlushUrgency::Background,
        };
        self.request_flush(urgency);
        Ok(())
    }

    fn flush(&self) {
        // With the page cache as durability, appends are durable already. Their flush follows within a second, and
        // operations that need an earlier one, such as a checkpoint, request it themselves.
        if self.shared.durability == Durability::PageCache {
            return;
        }

        if self.pending_request.exists() {
            self.shared.flusher.flush_now(&self.shared);
        }
    }

    fn durable_end(&self) -> watch::Receiver<DurableEnd> {
        self.durable_end.subscribe()
    }

    fn read(&self, read: ReadRange) -> BoxFuture<'_, Result<BatchSlice, StoreError>> {
        // The first attempt uses only the page cache, so that it does not block this async worker.
        match self.try_read(&read, ReadMode::CacheOnly) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let partition = self.to_arc();
                run_blocking(move || partition.read_blocking(&read).map_err(read_error)).boxed()
            }
            result => ready(result.map_err(read_error)).boxed(),
        }
    }

    fn seek_time(&self, timestamp: i64) -> BoxFuture<'_, Result<Option<Offset>, StoreError>> {
        let partition = self.to_arc();
        run_blocking(move || partition.seek_blocking(timestamp).map_err(read_error)).boxed()
    }

    /// Estimates the size of the batches that are newer than the stored state entries. Closed segments count as a
    /// whole.
    fn replay_bytes(&self) -> u64 {
        let state_end = self.checkpoint_status.lock().state_end;
        let view = self.view.read();
        if state_end >= view.end {
            return 0;
        }

        let newer_segments = view.closed_segments.iter().rev().take_while(|segment| segment.end > state_end);
        let closed_bytes: u64 = newer_segments.map(|segment| segment.len).sum();
        closed_bytes + view.active.bytes_from(state_end)
    }

    fn segments(&self) -> Vec<LogSegment> {
        let view = self.view.read();
        let closed = view.closed_segments.iter().map(|segment| LogSegment {
            offsets: segment.base_offset..segment.end,
            bytes: segment.len,
            max_timestamp: segment.max_timestamp,
            closed: true,
        });
        let active = LogSegment {
            offsets: view.active.base_offset..view.end,
            bytes: view.active.len,
            max_timestamp: view.active.index.max_timestamp(),
            closed: false,
        };
        closed.chain([active]).collect()
    }

    fn roll(&self) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        writer.check_open()?;
        if writer.len > 0 {
            self.shared
                .worker_calls
                .call(|| self.shared.space.write(WritePurpose::Internal, 0, || self.roll_locked(&mut writer)))
                .map_err(|error| write_error("starting a new segment", &self.folder, &error))?;
            drop(writer);
            self.request_flush(FlushUrgency::Soon);
        }
        Ok(())
    }

    fn trim(&self, log_start: Offset) -> BoxFuture<'_, Result<(), StoreError>> {
        let partition = self.to_arc();
        async move {
            let end = partition.view.read().end;
            if log_start > end {
                return Err(rejected(format_args!("the log start cannot move to {log_start}, beyond the end {end}")));
            }
            partition.wait_synced(log_start).await?;
            run_blocking(move || partition.trim_blocking(log_start)).await
        }
        .boxed()
    }

    fn make_room(&self) -> BoxFuture<'_, bool> {
        let shared = self.shared.clone();
        let shortening = run_blocking(move || Ok(shared.space.make_room_after_failure()));
        async move { shortening.await.unwrap_or(false) }.boxed()
    }

    fn replace(&self, offsets: Range<Offset>, batches: Batches) -> BoxFuture<'_, Result<(), StoreError>> {
        self.replace_sized(offsets, 0, batches)
    }

    fn compaction_space(&self) -> CompactionSpace {
        self.shared.space.compaction_space()
    }

    fn replace_sized(
        &self,
        offsets: Range<Offset>,
        bytes: u64,
        batches: Batches,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        let partition = self.to_arc();
        async move {
            partition.wait_synced(offsets.end).await?;
            run_blocking(move || partition.replace_blocking(offsets, bytes, batches)).await
        }
        .boxed()
    }

    fn checkpoint(&self, end: Offset, entries: Vec<StateEntry>) -> BoxFuture<'_, Result<(), StoreError>> {
        let partition = self.to_arc();
        async move {
            partition.wait_synced(end).await?;
            run_blocking(move || partition.checkpoint_blocking(end, entries)).await
        }
        .boxed()
    }

    fn set_options(&self, options: PartitionOptions) {
        self.writer.lock().options = options;
    }

    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        let partition = self.to_arc();
        async move {
            let end = {
                let mut writer = partition.writer.lock();
                writer.is_closing = true;
                writer.end
            };
            partition.wait_synced(end).await?;

            let handle = partition.clone();
            let result = run_blocking(move || handle.close_blocking()).await;
            if result.is_err() {
                // The partition stays open, so it accepts appends again unless the handle has failed.
                partition.writer.lock().is_closing = false;
            }
            result
        }
        .boxed()
    }
}
