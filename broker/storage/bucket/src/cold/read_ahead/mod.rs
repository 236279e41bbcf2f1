//! Loads batches for consumers in the background, and keeps them until a fetch takes them.
//!
//! Each load fills one [`Chunk`]. It goes on when the fetch that started it has to
//! answer. Chunks end where the partition's tail starts.
//!
//! The life of a chunk:
//!
//! 1. The handle's `start_load` adds it as `Loading`, and spawns its task, in [`load`].
//! 2. The task reserves memory, scans the rows, and reads the data objects. The chunk becomes `Loaded` or `Failed`,
//!    and the fetches that wait for it are woken.
//! 3. Fetches take batches with `read_loaded`. Once they have begun, the next chunk may be
//!    loaded.
//! 4. The task removes the chunk when it has been idle for a while, or sooner if other loads wait for memory. Its
//!    memory is free once no response has its batches either.
//!
//! A consumer stays one chunk behind the loads. For example:
//!
//! | fetch at offset | finds | load that it starts |
//! | --- | --- | --- |
//! | 0 | nothing, and waits | a small chunk at 0, which turns out to end at 100 |
//! | 0, woken | chunk `0..100`, and takes `0..60` | at 100, sized by the [`ChunkSummary`] of the first chunk |
//! | 60 | the rest of that chunk | none: it has not begun to read the chunk at 100 |
//!
//! Invariant: a loaded chunk has every batch of the log whose last offset is between its start and its end.

mod load;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use lockgate_log::limits::MIN_READ_AHEAD_BYTES;
use lockgate_log::store::{BatchSlice, ByteSource, Offset, ReadRange, StoreError};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::limits::{READ_AHEAD_AGE_WHEN_FULL, READ_AHEAD_IDLE};

/// How much larger a chunk may be than the one before it.
const MAX_GROWTH: f64 = 8.0;
/// The time that a consumer should need to read a chunk. Chunks grow or shrink towards it, so slow consumers hold
/// little memory.
const TARGET_CHUNK_READ_TIME: Duration = Duration::from_secs(1);
/// A chunk has room for at least this many inline batches: a scan also reads the block before its first row, which is a
/// whole batch if batches are large.
const MIN_INLINE_BATCHES: usize = 8;
/// The most [`ChunkSummary`]s that are remembered, and so the most sequential consumers of a partition whose chunks
/// grow.
const MAX_SUMMARIES: usize = 8;
/// The chunks that a lookup examines. Each consumer has one that it reads, and one ahead of it.
const MAX_SEARCHED_CHUNKS: usize = 2 * MAX_SUMMARIES;

/// The chunks of one partition handle.
#[derive(Default)]
pub(crate) struct ReadAhead {
    chunks: Mutex<Chunks>,
}

#[derive(Default)]
struct Chunks {
    by_start: BTreeMap<Offset, Chunk>,
    /// The summaries of the newest chunks, which are kept after the chunks are dropped.
    summaries: VecDeque<ChunkSummary>,
    last_id: u64,
}

/// Where a loaded chunk ended and how large it was. The chunk that continues from there is sized by it.
#[derive(Clone, Copy)]
struct ChunkSummary {
    end: Offset,
    offset_count: Offset,
    bytes: usize,
    batches: usize,
    largest_inline_batch_bytes: usize,
    loaded_at: Instant,
}

impl ChunkSummary {
    /// The size of the next chunk. This is called when the consumer begins to read the present chunk. So the time since
    /// the present chunk was loaded shows how long the consumer was busy with the previous one.
    fn next_bytes(&self, max_bytes: usize) -> usize {
        // For example, a consumer that needed half of `TARGET_CHUNK_READ_TIME` gets twice as many bytes.
        let growth = TARGET_CHUNK_READ_TIME.div_duration_f64(self.loaded_at.elapsed()).min(MAX_GROWTH);
        let wanted_bytes = ((self.bytes as f64 * growth) as usize).max(MIN_READ_AHEAD_BYTES);
        let min_bytes_for_inline = self.largest_inline_batch_bytes.saturating_mul(MIN_INLINE_BATCHES);
        wanted_bytes.min(max_bytes).max(min_bytes_for_inline)
    }

    fn offsets_per_batch(&self) -> Offset {
        self.offset_count / self.batches as Offset
    }

    /// How many offsets `bytes` would hold, with records of the same size as in this chunk.
    fn offsets_in(&self, bytes: usize) -> Offset {
        (self.offset_count as f64 * bytes as f64 / self.bytes as f64).ceil() as Offset
    }
}

/// Consecutive batches. Dropping it cancels the load.
struct Chunk {
    /// Tells this chunk from an earlier one with the same start offset.
    id: u64,
    state: ChunkState,
    /// When the chunk was loaded, or last asked for.
    used_at: Instant,
    /// Fetches to wake when it is loaded or dropped.
    waiters: Vec<Weak<Notify>>,
    /// Wakes the chunk's task when the last batch was returned.
    consumed: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

enum ChunkState {
    Loading { bytes: usize },
    Loaded(LoadedChunk),
    Failed(StoreError),
}

struct LoadedChunk {
    end: Offset,
    bytes: ChunkBytes,
    batches: Vec<BatchEnd>,
    has_returned_any_batch: bool,
    has_returned_last_batch: bool,
    loaded_at: Instant,
}

/// Where a batch ends, in the log and in its chunk.
#[derive(Clone, Copy)]
struct BatchEnd {
    last_offset: Offset,
    end_byte: usize,
}

/// The batches of a chunk, which keep its reservation of memory.
enum ChunkBytes {
    /// A copy of all batches in one buffer. Inline batches are slices of SlateDB's blocks, so without the copy they
    /// would keep whole blocks in memory.
    Joined(Bytes),
    /// Each batch as it came from its data object.
    Separate(Vec<Bytes>),
}

/// Why a read of chunks ended.
enum ReadEnd {
    /// The next batch does not fit.
    Full,
    EndOfRange,
    /// The next batch is not loaded.
    Missing,
    /// The next batch is in the partition's tail.
    Tail,
}

struct ReadStop {
    reason: ReadEnd,
    /// It advances only by whole chunks.
    reached_offset: Offset,
}

/// How far a read got in one chunk.
enum ChunkRead {
    /// The read has taken the chunk's last batch, and can continue in the next chunk.
    Finished,
    Stopped(ReadEnd),
}

/// The consecutive batches of a chunk that a read can take.
struct Selection {
    count: usize,
    /// Why the read takes no more.
    outcome: ChunkRead,
}

impl LoadedChunk {
    fn len(&self) -> usize {
        self.batches.last().map_or(0, |batch| batch.end_byte)
    }

    /// The index of the first batch that has the offset `from` or a later one.
    fn seek(&self, from: Offset) -> usize {
        self.batches.partition_point(|batch| batch.last_offset < from)
    }

    /// The total size of the batches before this index.
    fn bytes_before(&self, index: usize) -> usize {
        self.batches[..index].last().map_or(0, |batch| batch.end_byte)
    }

    /// Adds the batches from the offset `from` on to `slice`, within the limits of `read`.
    fn read(&mut self, from: Offset, read: &ReadRange, slice: &mut BatchSlice) -> ChunkRead {
        let first_index = self.seek(from);
        let Selection { count, outcome } = self.select_batches(first_index, read, slice.len());
        let added_bytes = self.add_to_slice(first_index..first_index + count, slice);

        if matches!(outcome, ChunkRead::Finished) {
            self.has_returned_last_batch = true;
        }
        if added_bytes > 0 || self.has_returned_last_batch {
            self.has_returned_any_batch = true;
        }
        outcome
    }

    /// Adds the batches with these indexes to `slice`. Returns their size.
    fn add_to_slice(&self, indexes: Range<usize>, slice: &mut BatchSlice) -> usize {
        let Some(last_batch) = self.batches[indexes.clone()].last() else { return 0 };
        slice.next_offset = last_batch.last_offset + 1;

        let start_byte = self.bytes_before(indexes.start);
        let end_byte = last_batch.end_byte;
        match &self.bytes {
            ChunkBytes::Joined(bytes) => slice.pieces.push(ByteSource::Memory(bytes.slice(start_byte..end_byte))),
            ChunkBytes::Separate(batches) => {
                slice.pieces.extend(batches[indexes].iter().cloned().map(ByteSource::Memory));
            }
        }
        end_byte - start_byte
    }

    /// Counts the batches from `first_index` on that `read` allows, if its slice already has `slice_bytes`.
    fn select_batches(&self, first_index: usize, read: &ReadRange, mut slice_bytes: usize) -> Selection {
        let candidates = &self.batches[first_index..];
        for (count, batch) in candidates.iter().enumerate() {
            if batch.last_offset >= read.until {
                return Selection { count, outcome: ChunkRead::Stopped(ReadEnd::EndOfRange) };
            }
            let batch_bytes = batch.end_byte - self.bytes_before(first_index + count);
            if !read.fits(slice_bytes, batch_bytes) {
                return Selection { count, outcome: ChunkRead::Stopped(ReadEnd::Full) };
            }
            slice_bytes += batch_bytes;
        }
        Selection { count: candidates.len(), outcome: ChunkRead::Finished }
    }
}

impl Chunk {
    /// Whether this chunk, which starts at `start`, is known to cover `offset`. Only a loaded chunk has a known end.
    fn covers(&self, start: Offset, offset: Offset) -> bool {
        match &self.state {
            ChunkState::Loaded(content) => (start..content.end).contains(&offset),
            ChunkState::Loading { .. } | ChunkState::Failed(_) => start == offset,
        }
    }

    /// Whether a fetch has asked for the chunk recently, or still waits for it.
    fn is_wanted(&self, is_memory_full: bool) -> bool {
        let max_idle = if is_memory_full { READ_AHEAD_AGE_WHEN_FULL } else { READ_AHEAD_IDLE };
        self.used_at.elapsed() < max_idle || self.waiters.iter().any(|waiter| waiter.strong_count() > 0)
    }

    fn add_waiter(&mut self, waiter: &Arc<Notify>) {
        // Drop the waiters that have gone, and an earlier entry of this one.
        self.waiters.retain(|other| other.strong_count() > 0 && other.as_ptr() != Arc::as_ptr(waiter));
        self.waiters.push(Arc::downgrade(waiter));
    }

    fn finish_loading(&mut self, state: ChunkState) {
        self.state = state;
        self.used_at = Instant::now();
        self.wake_waiters();
    }

    fn wake_waiters(&mut self) {
        for waiter in self.waiters.drain(..).filter_map(|waiter| waiter.upgrade()) {
            waiter.notify_one();
        }
    }

    /// How much longer the chunk is kept. Normally each use extends its life. While other loads wait for memory, only
    /// its age counts, and a chunk that was read to its end goes at once.
    fn time_left(&self, is_memory_full: bool) -> Duration {
        match &self.state {
            ChunkState::Loaded(chunk) if is_memory_full && chunk.has_returned_last_batch => Duration::ZERO,
            ChunkState::Loaded(chunk) if is_memory_full => {
                READ_AHEAD_AGE_WHEN_FULL.saturating_sub(chunk.loaded_at.elapsed())
            }
            _ => READ_AHEAD_IDLE.saturating_sub(self.used_at.elapsed()),
        }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.wake_waiters();
    }
}

impl Chunks {
    /// Finds the chunk that has or is loading the batch at `offset`, and marks it as used. Returns it with its start
    /// offset.
    fn find(&mut self, offset: Offset) -> Option<(Offset, &mut Chunk)> {
        // Chunks of different consumers may overlap, so the one with the nearest start need not be the right one.
        let mut candidates = self.by_start.range_mut(..=offset).rev().take(MAX_SEARCHED_CHUNKS);
        let (start, chunk) = candidates.find(|(start, chunk)| chunk.covers(**start, offset))?;
        chunk.used_at = Instant::now();
        Some((*start, chunk))
    }

    /// The chunk of a particular load, unless it was removed. Unlike [`Self::find`], this does not count as a use.
    fn get(&mut self, start: Offset, id: u64) -> Option<&mut Chunk> {
        self.by_start.get_mut(&start).filter(|chunk| chunk.id == id)
    }

    /// Stores the result of a load in its chunk, and wakes the fetches that wait. Returns whether the chunk still
    /// exists.
    fn finish_load(&mut self, load: &Load, outcome: LoadOutcome) -> bool {
        let Some(chunk) = self.get(load.from, load.id) else { return false };
        match outcome {
            LoadOutcome::Loaded(content, summary) => {
                chunk.finish_loading(ChunkState::Loaded(content));
                self.remember_summary(summary);
                true
            }
            LoadOutcome::Failed(error) => {
                chunk.finish_loading(ChunkState::Failed(error));
                true
            }
            LoadOutcome::Abandoned => {
                self.by_start.remove(&load.from);
                false
            }
        }
    }

    fn remember_summary(&mut self, summary: ChunkSummary) {
        // An empty chunk says nothing about the size of batches.
        if summary.batches == 0 {
            return;
        }
        if self.summaries.len() == MAX_SUMMARIES {
            self.summaries.pop_front();
        }
        self.summaries.push_back(summary);
    }

    /// Adds loaded batches to a slice.
    fn read(
        &mut self,
        mut from: Offset,
        tail_start: Offset,
        read: &ReadRange,
        slice: &mut BatchSlice,
        waiter: &Arc<Notify>,
    ) -> Result<ReadStop, StoreError> {
        while from < tail_start.min(read.until) {
            let Some((start, chunk)) = self.find(from) else {
                return Ok(ReadStop { reason: ReadEnd::Missing, reached_offset: from });
            };
            match &mut chunk.state {
                ChunkState::Loaded(content) => {
                    if let ChunkRead::Stopped(reason) = content.read(from, read, slice) {
                        return Ok(ReadStop { reason, reached_offset: from });
                    }
                    from = content.end;
                    chunk.consumed.notify_one();
                }
                // An error is reported only by a read that has no batches to return. The chunk is then removed, so
                // that the next fetch starts a new load.
                ChunkState::Failed(error) if slice.is_empty() => {
                    let error = error.clone();
                    self.by_start.remove(&start);
                    return Err(error);
                }
                ChunkState::Loading { .. } | ChunkState::Failed(_) => {
                    chunk.add_waiter(waiter);
                    return Ok(ReadStop { reason: ReadEnd::Missing, reached_offset: from });
                }
            }
        }
        let reason = if from >= tail_start { ReadEnd::Tail } else { ReadEnd::EndOfRange };
        Ok(ReadStop { reason, reached_offset: from })
    }

    /// Bytes from `from` on that are loaded or being loaded.
    fn bytes_ahead(&mut self, mut from: Offset) -> usize {
        let mut loaded_bytes = 0;
        while let Some((_, chunk)) = self.find(from) {
            match &chunk.state {
                ChunkState::Loaded(content) => {
                    let first_index = content.seek(from);
                    loaded_bytes += content.len() - content.bytes_before(first_index);
                    from = content.end;
                }
                ChunkState::Loading { bytes } => return loaded_bytes + bytes,
                ChunkState::Failed(_) => break,
            }
        }
        loaded_bytes
    }

    /// Where the next load of a consumer at `from` starts. Returns `None` if the consumer already has a chunk that it
    /// has not begun to read.
    ///
    /// Another fetch may have added chunks since the caller last read. So `waiter` is woken at once for a chunk with
    /// batches or an error, and later for a chunk that is still loading.
    fn next_start(&mut self, mut from: Offset, waiter: &Arc<Notify>) -> Option<Offset> {
        while let Some((_, chunk)) = self.find(from) {
            match &chunk.state {
                ChunkState::Loaded(content) if content.has_returned_any_batch => {
                    if !content.batches.is_empty() {
                        waiter.notify_one();
                    }
                    from = content.end;
                }
                ChunkState::Loaded(_) | ChunkState::Failed(_) => {
                    waiter.notify_one();
                    return None;
                }
                ChunkState::Loading { .. } => {
                    chunk.add_waiter(waiter);
                    return None;
                }
            }
        }
        Some(from)
    }
}

impl ReadAhead {
    /// Forgets all chunks, because stored batches were replaced.
    pub(crate) fn clear(&self) {
        self.chunks.lock().by_start.clear();
    }
}

/// The parameters of one load.
struct Load {
    id: u64,
    from: Offset,
    /// The size that the chunk should have.
    bytes: usize,
    /// The summary of the chunk that ends at `from`, if the consumer reads sequentially.
    previous: Option<ChunkSummary>,
}

enum LoadOutcome {
    Loaded(LoadedChunk, ChunkSummary),
    Failed(StoreError),
    /// The consumer went away while the load waited for its permit or its memory.
    Abandoned,
}
