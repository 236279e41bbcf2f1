//! *Scrubbing* checks closed segments in the background, so that damage is found before a consumer reads the records.
//!
//! A round reads all partitions in the order of their ids, and starts at most once a week. Its progress and the damaged
//! segments are stored in `<data>/scrub`, so that rounds also finish if the broker restarts often.

use std::io;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use lockgate_log::descriptors::are_exhausted;
use lockgate_log::store::{Offset, PartitionId, ScrubStatus};
use parking_lot::{Condvar, Mutex};
use uuid::Uuid;

use super::batch::BatchScanner;
use super::fs::{ReadFile, ReadMode};
use super::segment::{LOG_EXTENSION, LocalSegment, file_path};
use super::small_file::{read_checksummed, write_checksummed};
use super::space::WritePurpose;
use super::state::{DamagedSegment, ScrubRound, SegmentId};
use super::{PartitionTable, SCRUB_FILE, StoreContext};

/// Minimum time between the starts of two rounds.
const ROUND_INTERVAL_MS: i64 = 7 * 86_400_000;
const DUE_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Interval at which progress is stored. A crash loses at most this much of it.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(300);
/// Limits the list of damaged segments. With more of them, their exact number no longer matters.
const MAX_DAMAGED_SEGMENTS: usize = 10_000;
/// Smaller reads count as this size (bytes), because many small files cost a disk as much as a few large ones.
const MIN_COUNTED_BYTES: u64 = 64 << 10;
/// Where a new round starts: no segment has a smaller id.
const FIRST_SEGMENT: SegmentId = SegmentId { partition: PartitionId { topic: Uuid::nil(), index: 0 }, base_offset: 0 };

/// The store is being closed.
struct ScrubStopped;

enum ScrubResult {
    Intact,
    Damaged(BadBatch),
    /// The segment was not read, because too many files are open.
    Unread,
}

/// The first batch of a segment that cannot be read.
struct BadBatch {
    first_unreadable_offset: Offset,
    /// The byte at which the batch starts.
    position: u64,
    reason: String,
}

impl ScrubResult {
    /// Classifies an error at the batch with this offset and position.
    fn from_error(error: &io::Error, first_unreadable_offset: Offset, position: u64) -> Self {
        if are_exhausted(error) {
            Self::Unread
        } else {
            Self::Damaged(BadBatch { first_unreadable_offset, position, reason: error.to_string() })
        }
    }
}

pub(super) struct Scrubber {
    bytes_per_second: NonZeroU64,
    stopped: Mutex<bool>,
    wake: Condvar,
    round: Mutex<ScrubRound>,
    progress_stored_at: Mutex<Instant>,
    read_bytes: AtomicU64,
}

impl Scrubber {
    pub(super) fn new(shared: &StoreContext, bytes_per_second: NonZeroU64) -> Self {
        let file_bytes = read_checksummed(&*shared.fs, &shared.data.join(SCRUB_FILE)).ok().flatten();
        let stored_round = file_bytes.and_then(|bytes| ScrubRound::decode(&bytes));
        // If the file is missing or damaged, the last round counts as long ago, so that a new one is due at once.
        let round = stored_round.unwrap_or(ScrubRound { began_ms: i64::MIN, ..ScrubRound::default() });

        Self {
            bytes_per_second,
            stopped: Mutex::new(false),
            wake: Condvar::new(),
            round: Mutex::new(round),
            progress_stored_at: Mutex::new(Instant::now()),
            read_bytes: AtomicU64::new(0),
        }
    }

    pub(super) fn stop(&self) {
        *self.stopped.lock() = true;
        self.wake.notify_all();
    }

    /// The bytes that this process has checked, and the number of damaged segments that still exist.
    pub(super) fn status(&self, table: &PartitionTable) -> ScrubStatus {
        let damaged = self.round.lock().damaged.clone();
        let damaged_segments = damaged.iter().filter(|damage| is_stored(table, damage)).count();
        ScrubStatus { bytes: self.read_bytes.load(Ordering::Relaxed), damaged_segments }
    }

    /// Runs the thread. It starts after `pause`, because other reads are more urgent at the start of the broker.
    pub(super) fn run(&self, shared: &StoreContext, table: &PartitionTable, pause: Duration) {
        // The only error is that the store is being closed.
        let _ = self.scrub_until_stopped(shared, table, pause);
        self.store_progress(shared);
    }

    fn scrub_until_stopped(
        &self,
        shared: &StoreContext,
        table: &PartitionTable,
        pause: Duration,
    ) -> Result<(), ScrubStopped> {
        self.wait(pause)?;
        self.recheck_damaged_segments(shared, table)?;
        loop {
            self.run_round(shared, table)?;
        }
    }

    /// Checks damaged segments again, which may have been restored from a backup.
    fn recheck_damaged_segments(&self, shared: &StoreContext, table: &PartitionTable) -> Result<(), ScrubStopped> {
        let damaged = self.round.lock().damaged.clone();
        for damage in damaged {
            for segment in
                closed_segments(table, damage.id).iter().filter(|segment| segment.base_offset == damage.base_offset)
            {
                self.scrub_segment(shared, table, damage.id, segment)?;
            }
        }
        Ok(())
    }

    /// Checks the remaining segments of the current round, or waits for the next round and checks all.
    fn run_round(&self, shared: &StoreContext, table: &PartitionTable) -> Result<(), ScrubStopped> {
        let SegmentId { partition: resume_partition, base_offset: resume_offset } = self.next_segment(shared, table)?;
        let mut ids: Vec<_> = table.lock().keys().copied().filter(|id| *id >= resume_partition).collect();
        ids.sort_unstable();

        for id in ids {
            let min_base = if id == resume_partition { resume_offset } else { 0 };
            self.scrub_partition(shared, table, id, min_base)?;
        }

        // A round without a next segment is complete.
        self.round.lock().next_segment = None;
        self.store_progress(shared);
        Ok(())
    }

    /// Checks a partition's closed segments from the base offset `min_base` on, and notes the progress after each.
    fn scrub_partition(
        &self,
        shared: &StoreContext,
        table: &PartitionTable,
        id: PartitionId,
        min_base: Offset,
    ) -> Result<(), ScrubStopped> {
        for segment in closed_segments(table, id).iter().filter(|segment| segment.base_offset >= min_base) {
            self.scrub_segment(shared, table, id, segment)?;
            self.round.lock().next_segment = Some(SegmentId { partition: id, base_offset: segment.end });
            if self.progress_stored_at.lock().elapsed() >= PROGRESS_INTERVAL {
                self.store_progress(shared);
            }
        }
        Ok(())
    }

    /// Returns the segment where the current round continues. If that round is complete, waits until a new one is due,
    /// and starts it.
    fn next_segment(&self, shared: &StoreContext, table: &PartitionTable) -> Result<SegmentId, ScrubStopped> {
        loop {
            let now = shared.clock.now_ms();
            let mut round = self.round.lock();
            if let Some(next_segment) = round.next_segment {
                return Ok(next_segment);
            }

            if is_next_round_due(&round, now) {
                begin_round(&mut round, table, now);
                return Ok(FIRST_SEGMENT);
            }

            drop(round);
            self.wait(DUE_CHECK_INTERVAL)?;
        }
    }

    /// Checks one segment, and updates the list of damaged segments.
    fn scrub_segment(
        &self,
        shared: &StoreContext,
        table: &PartitionTable,
        id: PartitionId,
        segment: &LocalSegment,
    ) -> Result<(), ScrubStopped> {
        match self.read_segment(shared, segment)? {
            ScrubResult::Unread => {}
            ScrubResult::Intact => self.forget_damage(id, segment),
            ScrubResult::Damaged(bad_batch) => self.record_damage(shared, table, id, segment, bad_batch),
        }
        Ok(())
    }

    /// Removes an intact segment from the list of damaged segments, if it is listed.
    fn forget_damage(&self, id: PartitionId, segment: &LocalSegment) {
        let mut round = self.round.lock();
        let previous_count = round.damaged.len();
        round
            .damaged
            .retain(|damage| damage.segment_id() != SegmentId { partition: id, base_offset: segment.base_offset });
        if round.damaged.len() < previous_count {
            let path = file_path(segment.folder(), segment.base_offset, LOG_EXTENSION);
            tracing::info!(segment = %path.display(), "damaged segment repaired");
        }
    }

    /// Adds a segment to the list of damaged segments and logs the damage, unless it is listed already or the list is
    /// full.
    fn record_damage(
        &self,
        shared: &StoreContext,
        table: &PartitionTable,
        id: PartitionId,
        segment: &LocalSegment,
        bad_batch: BadBatch,
    ) {
        let damage = DamagedSegment { id, base_offset: segment.base_offset, end: segment.end, len: segment.len };
        // Retention or compaction may have removed the segment during the read.
        if !is_stored_now(table, &damage) {
            return;
        }

        let BadBatch { first_unreadable_offset: from, position, reason } = bad_batch;
        let until = self.next_readable_offset(shared, segment, position);
        let mut round = self.round.lock();
        let is_listed = round.damaged.iter().any(|other| other.segment_id() == damage.segment_id());
        if is_listed || round.damaged.len() >= MAX_DAMAGED_SEGMENTS {
            return;
        }
        round.damaged.push(damage);
        drop(round);

        let path = file_path(segment.folder(), segment.base_offset, LOG_EXTENSION);
        tracing::error!(
            topic = %id.topic, partition = id.index, segment = %path.display(), byte = position, from, until, reason,
            "segment damaged: consumers cannot read the offsets from `from` to before `until`"
        );
        self.store_progress(shared);
    }

    fn read_segment(&self, shared: &StoreContext, segment: &LocalSegment) -> Result<ScrubResult, ScrubStopped> {
        let mut position = 0;
        let mut next_offset = segment.base_offset;

        // The page cache is bypassed, because it would hide damage on the disk.
        let file = match shared.fs.open_uncached(&file_path(segment.folder(), segment.base_offset, LOG_EXTENSION)) {
            Ok(file) => ThrottledFile { file, scrubber: self },
            Err(error) => return Ok(ScrubResult::from_error(&error, next_offset, position)),
        };

        let mut scanner = BatchScanner::new(&file, segment.len);
        while position < segment.len {
            match scanner.batch(position) {
                Ok(Some((header, _))) if header.base_offset >= next_offset && header.last_offset < segment.end => {
                    position += header.size;
                    next_offset = header.last_offset + 1;
                }
                // The batch is incomplete or damaged, or its offsets are out of order.
                Ok(_) => {
                    let reason = "no valid record batch".to_owned();
                    return Ok(ScrubResult::Damaged(BadBatch {
                        first_unreadable_offset: next_offset,
                        position,
                        reason,
                    }));
                }
                // `ThrottledFile` fails its reads when the store is closed. That is no damage.
                Err(_) if *self.stopped.lock() => return Err(ScrubStopped),
                Err(error) => return Ok(ScrubResult::from_error(&error, next_offset, position)),
            }
        }
        Ok(ScrubResult::Intact)
    }

    /// First offset after a damaged batch at which the index has an entry, so that reads can continue there.
    fn next_readable_offset(&self, shared: &StoreContext, segment: &LocalSegment, position: u64) -> Offset {
        let Ok(open_segment) = segment.open(&*shared.fs, &shared.segment_cache, ReadMode::Blocking) else {
            return segment.end;
        };
        match open_segment.next_after(position) {
            Ok(Some(entry)) => segment.base_offset + i64::from(entry.relative_offset),
            Ok(None) | Err(_) => segment.end,
        }
    }

    /// Waits for a time. Fails as soon as the store is closed.
    fn wait(&self, time: Duration) -> Result<(), ScrubStopped> {
        let until = Instant::now() + time;
        let mut stopped = self.stopped.lock();
        while !*stopped {
            let waited = self.wake.wait_until(&mut stopped, until);
            if waited.timed_out() {
                break;
            }
        }
        if *stopped { Err(ScrubStopped) } else { Ok(()) }
    }

    fn store_progress(&self, shared: &StoreContext) {
        let round = self.round.lock().encode();
        *self.progress_stored_at.lock() = Instant::now();

        let write = || write_checksummed(&*shared.fs, &shared.data.join(SCRUB_FILE), &round);
        if let Err(error) = shared.space.write(WritePurpose::Maintenance, round.len() as u64, write) {
            tracing::debug!(%error, "scrub progress not stored");
        }
    }
}

/// Starts over at the first segment, and forgets the damaged segments that no longer exist.
fn begin_round(round: &mut ScrubRound, table: &PartitionTable, now_ms: i64) {
    round.damaged.retain(|damage| is_stored(table, damage));
    round.began_ms = now_ms;
    round.next_segment = Some(FIRST_SEGMENT);
}

fn is_next_round_due(last_round: &ScrubRound, now_ms: i64) -> bool {
    let elapsed_ms = now_ms.saturating_sub(last_round.began_ms);
    let was_clock_set_back = elapsed_ms < 0;
    was_clock_set_back || elapsed_ms >= ROUND_INTERVAL_MS
}

/// Closed segments of a partition; none if it is not open.
fn closed_segments(table: &PartitionTable, id: PartitionId) -> Vec<Arc<LocalSegment>> {
    let entry = table.lock().get(&id).cloned();
    let handle = entry.and_then(|entry| entry.last_opening.lock().handle.clone());
    handle.map(|handle| handle.view.read().closed_segments.clone()).unwrap_or_default()
}

/// Whether a damaged segment is still part of its partition. A partition that is not open cannot lose segments, so the
/// result is true for it.
fn is_stored(table: &PartitionTable, damage: &DamagedSegment) -> bool {
    let Some(entry) = table.lock().get(&damage.id).cloned() else { return false };
    let Some(handle) = entry.last_opening.lock().handle.clone() else { return true };
    let view = handle.view.read();
    view.closed_segments.iter().any(|segment| {
        segment.base_offset == damage.base_offset && segment.end == damage.end && segment.len == damage.len
    })
}

/// Checks like [`is_stored`], but first waits for a running change of the partition's files.
fn is_stored_now(table: &PartitionTable, damage: &DamagedSegment) -> bool {
    let Some(entry) = table.lock().get(&damage.id).cloned() else { return false };
    let _structure = entry.structure_lock.lock();
    is_stored(table, damage)
}

/// A file that is read at the scrubber's rate. Reads fail as soon as the store is closed.
struct ThrottledFile<'a> {
    file: Arc<dyn ReadFile>,
    scrubber: &'a Scrubber,
}

impl ReadFile for ThrottledFile<'_> {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, position: u64, buffer: &mut [u8], mode: ReadMode) -> io::Result<usize> {
        let read_len = self.file.read_at(position, buffer, mode)?;
        self.scrubber.read_bytes.fetch_add(read_len as u64, Ordering::Relaxed);

        let counted_bytes = (read_len as u64).max(MIN_COUNTED_BYTES);
        let pause = Duration::from_secs_f64(counted_bytes as f64 / self.scrubber.bytes_per_second.get() as f64);
        self.scrubber.wait(pause).map_err(|ScrubStopped| io::Error::other("the store is being closed"))?;
        Ok(read_len)
    }
}
