//! Starts the loads that a partition's fetches need, and runs the task of each chunk until it expires.

use std::sync::{Arc, Weak};
use std::time::Duration;

use lockgate_log::store::{BatchSlice, BufferedRead, ColdRead, Offset, ReadRange, StoreError};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{
    BatchEnd, Chunk, ChunkBytes, ChunkState, ChunkSummary, Load, LoadOutcome, LoadedChunk, ReadAhead, ReadEnd, ReadStop,
};
use crate::cold::ColdReads;
use crate::cold::memory::Reservation;
use crate::cold::scan::RowScan;
use crate::limits::{FIRST_READ_AHEAD_BYTES, MAX_READ_AHEAD_BYTES};
use crate::objects::read::BatchRow;
use crate::partition_handle::BucketPartitionHandle;

impl BucketPartitionHandle {
    /// Returns the batches that are in memory, in chunks or in the tail. If the next one is being loaded, `waiter` is
    /// woken later.
    pub(crate) fn read_loaded(&self, read: ReadRange, waiter: &Arc<Notify>) -> Result<BufferedRead, StoreError> {
        let mut slice = BatchSlice { pieces: Vec::new(), next_offset: read.from };
        let log = self.partition.log.lock();
        log.check_usable(self.generation)?;
        let from = read.from.max(log.log_start);
        let tail_start = log.tail.start();
        if from >= tail_start {
            log.tail.read(from, &read, &mut slice);
            return Ok(BufferedRead { slice, cold: None });
        }

        let mut chunks = self.read_ahead.chunks.lock();
        let ReadStop { reason, reached_offset } = chunks.read(from, tail_start, &read, &mut slice, waiter)?;
        // `cold` tells the caller that the next batch comes from the bucket, and how far the loads are ahead.
        let cold = match reason {
            ReadEnd::EndOfRange => None,
            ReadEnd::Tail => {
                log.tail.read(reached_offset, &read, &mut slice);
                None
            }
            ReadEnd::Full | ReadEnd::Missing => {
                // The slice may end within a chunk.
                let first_unread = reached_offset.max(slice.next_offset);
                let is_missing = matches!(reason, ReadEnd::Missing);
                Some(ColdRead { is_missing, bytes_ahead: chunks.bytes_ahead(first_unread) })
            }
        };
        Ok(BufferedRead { slice, cold })
    }

    /// Starts to load the next chunk for a consumer at `from`. Returns its size, or 0 if no load is needed.
    pub(crate) fn start_load(&self, from: Offset, max_bytes: usize, waiter: &Arc<Notify>) -> usize {
        let tail_start = self.partition.log.lock().tail.start();
        let mut chunks = self.read_ahead.chunks.lock();
        let Some(start) = chunks.next_start(from, waiter) else { return 0 };
        if start >= tail_start {
            return 0;
        }

        let previous = chunks.summaries.iter().rev().find(|summary| summary.end == start).copied();
        let bytes = self.chunk_size(previous, max_bytes);

        chunks.last_id += 1;
        let id = chunks.last_id;
        let consumed = Arc::new(Notify::new());
        let task = run_chunk(self.clone(), Load { id, from: start, bytes, previous }, consumed.clone());
        let chunk = Chunk {
            id,
            state: ChunkState::Loading { bytes },
            used_at: Instant::now(),
            waiters: vec![Arc::downgrade(waiter)],
            consumed,
            _task: AbortOnDropHandle::new(self.shard.reads.broker.runtime.spawn(task)),
        };
        chunks.by_start.insert(start, chunk);
        bytes
    }

    /// The size of the chunk that follows `previous`, or of a consumer's first chunk (bytes).
    fn chunk_size(&self, previous: Option<ChunkSummary>, max_bytes: usize) -> usize {
        // The first chunk is small, so that a consumer gets its first records soon, and one that seeks wastes little.
        let wanted_bytes = previous.map_or(FIRST_READ_AHEAD_BYTES, |previous| previous.next_bytes(max_bytes));
        // One chunk must leave most of the broker's read-ahead memory to others.
        let memory_share = self.shard.reads.broker.memory.total_bytes() / 4;
        wanted_bytes.min(MAX_READ_AHEAD_BYTES).min(memory_share).max(1)
    }

    /// Waits for the broker's limits on loads and memory, and then loads the chunk if it is still wanted.
    async fn load_chunk(&self, load: &Load) -> Result<LoadOutcome, StoreError> {
        let limits = &self.shard.reads.broker;
        let mut permit = Some(limits.load_permits.acquire().await);
        // The end of a scan is an estimate. A quarter more memory avoids throwing away its last rows.
        let max_bytes = load.bytes + load.bytes / 4;
        let mut reservation = limits.memory.reserve(max_bytes).await;

        while self.is_wanted(load) {
            let until = self.partition.log.lock().tail.start();
            let read = ReadRange { from: load.from, until, max_bytes, at_least_one: true };
            let rows = self.with_read_timeout(load.from, self.scan_chunk(read, load)).await?;

            let needed_bytes = rows.iter().map(|row| row.len() + size_of::<BatchEnd>()).sum();
            if let Some(resized) = limits.memory.try_resize(reservation, needed_bytes) {
                let (chunk, summary) = self.with_read_timeout(load.from, self.load_rows(read, rows, resized)).await?;
                return Ok(LoadOutcome::Loaded(chunk, summary));
            }

            // The wait may be long, so the load keeps nothing: its rows may have whole batches, and other loads need its permit.
            drop((rows, permit.take()));
            reservation = limits.memory.reserve_in_turn(needed_bytes).await;
        }
        Ok(LoadOutcome::Abandoned)
    }

    fn is_wanted(&self, load: &Load) -> bool {
        let is_memory_full = self.shard.reads.broker.memory.is_short();
        self.read_ahead.chunks.lock().get(load.from, load.id).is_some_and(|chunk| chunk.is_wanted(is_memory_full))
    }

    /// Finds the rows of about `load.bytes` of batches: at least one, unless the range has none.
    async fn scan_chunk(&self, read: ReadRange, load: &Load) -> Result<Vec<BatchRow>, StoreError> {
        // The scan estimates its end from a segment's average record size. Sizes may change within a segment, so the
        // previous chunk gives a second estimate: if it had 100 offsets in 32 KiB, a load of 64 KiB scans at most 200.
        let offsets_per_batch = load.previous.map_or(1, |previous| previous.offsets_per_batch());
        let max_offsets = load.previous.map_or(Offset::MAX, |previous| previous.offsets_in(load.bytes));

        let mut scan = RowScan::new(self, read, offsets_per_batch);
        while scan.rows.is_empty() && !scan.is_done() {
            scan.advance_at_most(load.bytes, max_offsets).await?;
        }
        Ok(scan.rows)
    }

    /// Builds a chunk from the batches of `rows`. It ends before the first batch that is missing or damaged.
    async fn load_rows(
        &self,
        read: ReadRange,
        rows: Vec<BatchRow>,
        reservation: Reservation,
    ) -> Result<(LoadedChunk, ChunkSummary), StoreError> {
        // A scan finds no rows only if it has reached the end of the range.
        let reached_end = if rows.is_empty() { Some(read.until) } else { None };
        let loaded_batches = self.load_without_gaps(read.from, &rows, reached_end).await?.batches;

        let mut batches = Vec::with_capacity(loaded_batches.len());
        let mut len = 0;
        for (last_offset, batch) in &loaded_batches {
            len += batch.len();
            batches.push(BatchEnd { last_offset: *last_offset, end_byte: len });
        }

        let pieces: Vec<_> = loaded_batches.into_iter().map(|(_, batch)| batch).collect();
        let reservation = Arc::new(reservation);
        let bytes = if rows.iter().any(BatchRow::is_inline) {
            ChunkBytes::Joined(reservation.attach_to(pieces.concat().into()))
        } else {
            ChunkBytes::Separate(pieces.into_iter().map(|batch| reservation.attach_to(batch)).collect())
        };

        // The consumer continues after the last batch, so the next chunk has to start there.
        let end = batches.last().map_or(read.until, |batch| batch.last_offset + 1);
        let largest_inline_batch_bytes =
            rows.iter().filter(|row| row.is_inline()).map(BatchRow::len).max().unwrap_or(0);
        let now = Instant::now();
        let summary = ChunkSummary {
            end,
            offset_count: end - read.from,
            bytes: len,
            batches: batches.len(),
            largest_inline_batch_bytes,
            loaded_at: now,
        };
        let chunk = LoadedChunk {
            end,
            bytes,
            batches,
            has_returned_any_batch: false,
            has_returned_last_batch: false,
            loaded_at: now,
        };
        Ok((chunk, summary))
    }
}

/// The task of a chunk: loads it, and removes it when it has expired.
async fn run_chunk(handle: BucketPartitionHandle, load: Load, consumed: Arc<Notify>) {
    let outcome = handle.load_chunk(&load).await.unwrap_or_else(LoadOutcome::Failed);
    let chunk_exists = handle.read_ahead.chunks.lock().finish_load(&load, outcome);
    if !chunk_exists {
        return;
    }

    // From here on the task has only a weak reference, so that it does not keep the chunks of a closed partition alive.
    let read_ahead = Arc::downgrade(&handle.read_ahead);
    let limits = handle.shard.reads.broker.clone();
    drop(handle);
    expire(&read_ahead, &load, &limits, &consumed).await;
}

/// Waits until the load's chunk has no time left, and removes it.
async fn expire(read_ahead: &Weak<ReadAhead>, load: &Load, limits: &ColdReads, consumed: &Notify) {
    let mut memory_waiters = limits.memory.watch_waiters();
    loop {
        let is_memory_full = *memory_waiters.borrow_and_update() > 0;
        let Expiry::After(time_left) = remove_if_expired(read_ahead, load, is_memory_full) else { return };

        // The time left can shrink when the chunk is consumed, or when a load begins to wait for memory.
        tokio::select! {
            () = tokio::time::sleep(time_left) => {}
            () = consumed.notified() => {}
            _ = memory_waiters.changed() => {}
        }
    }
}

enum Expiry {
    Gone,
    After(Duration),
}

fn remove_if_expired(read_ahead: &Weak<ReadAhead>, load: &Load, is_memory_full: bool) -> Expiry {
    let Some(read_ahead) = read_ahead.upgrade() else { return Expiry::Gone };
    let mut chunks = read_ahead.chunks.lock();
    let Some(chunk) = chunks.get(load.from, load.id) else { return Expiry::Gone };

    let time_left = chunk.time_left(is_memory_full);
    if time_left.is_zero() {
        chunks.by_start.remove(&load.from);
        return Expiry::Gone;
    }
    Expiry::After(time_left)
}
