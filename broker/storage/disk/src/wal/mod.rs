//! The write-ahead log: makes small appends to many partitions durable with one write.
//!
//! Flushing a partition's file is slow, because the file system has to write its metadata too. So small appends are
//! copied to one preallocated file instead, and the partitions' files are flushed later. After a crash, [`replay()`]
//! writes the copies back to them.
//!
//! In this module, *the log* is the write-ahead log, and a segment is one of its own files. A [round](crate::flush) writes
//! one entry, which has a sequence number and the new bytes of each partition.
//!
//! A round never waits for space in the log: if there is none, the round flushes the partitions' files instead. A
//! background thread provides the space. It allocates segments, and flushes partitions so that their entries can be
//! overwritten.
//!
//! For example, with the partitions A and B:
//!
//! | event | entries that A needs | that B needs |
//! | --- | --- | --- |
//! | segment 0 gets entry 0 with A, and entry 1 with A and B | 0 to 1 | 1 |
//! | it is full: a background flush is requested, and entry 2 with B goes to segment 1 | 0 to 1 | 1 to 2 |
//! | A's file is flushed, and A calls [`WriteAheadLog::release`] | none | 1 to 2 |
//! | B does the same, so segment 0 can be overwritten | none | none |
//!
//! ```text
//! <data>/wal/<log id>-<number>.log   a segment of the log
//! <data>/wal/<number>.free           a preallocated file without content, for the next log
//! ```
//!
//! Invariants:
//! - A partition's durable bytes after its last flushed position are all in the log, without a gap.
//! - A segment is used again only when no partition needs its entries.
//! - After a failed write, nothing more is logged until the next start.

mod allocation;
mod background;
mod entry;
mod logged;
mod replay;
mod round;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use lockgate_log::store::PartitionId;
use parking_lot::{Condvar, Mutex};

pub(super) use self::allocation::release_segments;
#[cfg(fuzzing)]
pub(super) use self::entry::fuzz;
use self::entry::{EntryWriter, entry_len};
pub(super) use self::replay::{ReplayScope, replay};
use self::round::{RoundPlan, advance_durable_ends, extent_lens};
use super::flush::PartitionFlush;
use super::fs::{DataFile, read_exact_at};
use super::partition::LocalPartition;

const WAL_FOLDER: &str = "wal";
const SEGMENT_EXTENSION: &str = ".log";
const FREE_EXTENSION: &str = ".free";

/// A round uses the log only up to this average of new bytes per partition. With more, flushing the partitions' files
/// costs less than writing the bytes twice.
const MAX_BYTES_PER_PARTITION: usize = 256 << 10;
/// Longest entry. Limits the memory of a round, and how much a replay reads because of a damaged length.
const MAX_ENTRY_BYTES: usize = 4 << 20;
/// While one segment is written and one is flushed, a third one is free.
const MAX_SEGMENTS: usize = 3;
const VOLUME_BYTES_PER_SEGMENT_BYTE: u64 = 512;
const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 4 << 20..=16 << 20;
/// Partitions are flushed in the background after this many logged bytes. Larger flushes would delay writes to the log.
const BACKGROUND_FLUSH_BYTES: u64 = 4 << 20;
/// Raises [`BACKGROUND_FLUSH_BYTES`] if there are very many partitions, because each of them costs a flush of its own.
const MIN_FLUSH_BYTES_PER_PARTITION: u64 = 8 << 10;
/// Bytes per write while a segment is allocated. Writes to the log would wait behind larger ones.
const FILL_WRITE_BYTES: usize = 512 << 10;
/// Every this many bytes count as one more flush towards [`WalSettings::flushes_before_creation`], because a slow disk handles the
/// same load with fewer and larger flushes.
const BYTES_PER_COUNTED_FLUSH: u64 = 8 << 10;
const FLUSHES_BEFORE_CREATION: u64 = 200;

#[derive(Clone, Copy, Debug)]
pub(super) struct WalSettings {
    pub(super) segment_bytes: u64,
    /// A broker with little to flush does not need the log. 0 creates it at the start.
    pub(super) flushes_before_creation: u64,
}

impl WalSettings {
    /// Settings with which the log is never created.
    const DISABLED: Self = Self { segment_bytes: 0, flushes_before_creation: u64::MAX };

    pub(super) fn for_volume(total_bytes: u64) -> Self {
        let wanted_bytes =
            (total_bytes / VOLUME_BYTES_PER_SEGMENT_BYTE).clamp(*SEGMENT_BYTES.start(), *SEGMENT_BYTES.end());
        // Round down to a multiple of `FILL_WRITE_BYTES`.
        let segment_bytes = wanted_bytes - wanted_bytes % FILL_WRITE_BYTES as u64;
        Self { segment_bytes, flushes_before_creation: FLUSHES_BEFORE_CREATION }
    }

    fn allocates_at_start(&self) -> bool {
        self.flushes_before_creation == 0
    }
}

/// A partition with bytes that are durable only in the write-ahead log.
struct LoggedPartition {
    first_sequence: u64,
    last_sequence: u64,
    handle: Weak<LocalPartition>,
}

struct WalSegment {
    file: Arc<dyn DataFile>,
    /// `None` while the segment is empty.
    entries: Option<SequenceRange>,
}

#[derive(Clone, Copy)]
struct SequenceRange {
    first_sequence: u64,
    last_sequence: u64,
}

/// The state of the latest request to flush partitions in the background.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum BackgroundFlush {
    #[default]
    Idle,
    /// The partitions that need an entry up to this sequence number are to be flushed.
    Requested {
        up_to: u64,
    },
    Running,
}

/// What the background thread does next.
enum BackgroundJob {
    AddSegment,
    FlushPartitions { up_to: u64 },
}

#[derive(Default)]
struct WalState {
    segments: Vec<WalSegment>,
    active_index: usize,
    /// Where the next entry starts in the active segment.
    position: u64,
    next_sequence: u64,
    /// Partitions that need the log after a crash.
    logged_partitions: HashMap<PartitionId, LoggedPartition>,

    /// Bytes that were logged since the last background flush of partitions was requested.
    unflushed_bytes: u64,
    background_flush: BackgroundFlush,

    /// A request to the background thread for another segment.
    wants_segment: bool,
    /// No more segments are requested until the next start. The existing ones stay in use.
    allocation_failed: bool,
    /// The log takes no more entries, because a write failed or the first segment could not be allocated.
    disabled: bool,
    /// The store is being closed, which ends the background thread.
    stopped: bool,
}

impl WalState {
    /// Takes the next request to the background thread. A new segment comes first.
    fn take_job(&mut self) -> Option<BackgroundJob> {
        let wants_segment = std::mem::take(&mut self.wants_segment);
        // The request may have come while the last segment was being allocated.
        let may_grow = self.segments.len() < MAX_SEGMENTS && !self.disabled;
        if wants_segment && may_grow {
            return Some(BackgroundJob::AddSegment);
        }

        let BackgroundFlush::Requested { up_to } = self.background_flush else { return None };
        self.background_flush = BackgroundFlush::Running;
        Some(BackgroundJob::FlushPartitions { up_to })
    }

    fn is_background_flush_due(&self) -> bool {
        let threshold = BACKGROUND_FLUSH_BYTES.max(self.logged_partitions.len() as u64 * MIN_FLUSH_BYTES_PER_PARTITION);
        self.unflushed_bytes >= threshold
    }

    /// Whether a partition still needs an entry of this segment.
    fn needs(&self, segment: &WalSegment) -> bool {
        let Some(entries) = segment.entries else { return false };
        self.logged_partitions.values().any(|partition| {
            partition.first_sequence <= entries.last_sequence && partition.last_sequence >= entries.first_sequence
        })
    }

    /// Records that a partition needs the entry `sequence` until its own files are flushed.
    fn keep_entry_for(&mut self, partition: &Arc<LocalPartition>, sequence: u64) {
        let first = self.logged_partitions.get(&partition.id).map_or(sequence, |logged| logged.first_sequence);
        self.logged_partitions.insert(
            partition.id,
            LoggedPartition { first_sequence: first, last_sequence: sequence, handle: Arc::downgrade(partition) },
        );
    }

    /// Gives the next `len` bytes of the active segment to the entry `sequence`.
    fn claim_space(&mut self, len: u64, sequence: u64) -> Reservation {
        let position = self.position;
        self.position += len;
        self.unflushed_bytes += len;

        let segment = &mut self.segments[self.active_index];
        let first = segment.entries.map_or(sequence, |entries| entries.first_sequence);
        segment.entries = Some(SequenceRange { first_sequence: first, last_sequence: sequence });
        Reservation { file: segment.file.clone(), position, sequence }
    }
}

/// Where a new entry is written.
struct Reservation {
    file: Arc<dyn DataFile>,
    position: u64,
    sequence: u64,
}

pub(super) struct WriteAheadLog {
    settings: WalSettings,
    folder: PathBuf,
    /// A random number that tells this process's entries from older ones in a reused file.
    log_id: u64,
    state: Mutex<WalState>,
    /// Wakes the background thread.
    wake: Condvar,
    /// This lock is held from the reservation of an entry to the end of its write.
    writer: Mutex<EntryWriter>,
    /// The number of flushes so far, as they count towards [`WalSettings::flushes_before_creation`].
    counted_flushes: AtomicU64,
}

fn segment_name(log_id: u64, number: usize) -> String {
    format!("{log_id:016x}-{number}{SEGMENT_EXTENSION}")
}

/// The log's id in the name of a segment.
fn log_id_of(name: &str) -> Option<u64> {
    let (id, _) = name.strip_suffix(SEGMENT_EXTENSION)?.split_once('-')?;
    u64::from_str_radix(id, 16).ok()
}

impl WriteAheadLog {
    /// Creates a log without segments. `settings` is `None` if the page cache counts as durable.
    pub(super) fn new(settings: Option<WalSettings>, data: &Path) -> Self {
        Self {
            settings: settings.unwrap_or(WalSettings::DISABLED),
            folder: data.join(WAL_FOLDER),
            log_id: rand::random(),
            state: Mutex::default(),
            wake: Condvar::new(),
            writer: Mutex::default(),
            counted_flushes: AtomicU64::new(0),
        }
    }

    /// Makes small appends durable. Returns the partitions whose files have to be flushed instead.
    pub(super) fn write(&self, flushes: Vec<PartitionFlush>) -> Vec<PartitionFlush> {
        let mut plan = RoundPlan::new(flushes);
        let new_bytes: usize = extent_lens(&plan.wal_flushes).sum();
        let is_busy_enough = self.count_round(new_bytes) >= self.settings.flushes_before_creation;
        let are_appends_small = new_bytes <= plan.wal_flushes.len() * MAX_BYTES_PER_PARTITION;
        let is_worthwhile = is_busy_enough && are_appends_small;

        let mut writer = self.writer.lock();
        if !is_worthwhile {
            return plan.into_all_flushes();
        }

        let mut state = self.state.lock();
        plan.exclude_failed_partitions();
        let reservation = self.reserve(&mut state, &plan.wal_flushes);
        drop(state);
        let Some(reservation) = reservation else {
            return plan.into_all_flushes();
        };

        match self.write_entry(&mut writer, &reservation, &plan.wal_flushes) {
            Ok(()) => advance_durable_ends(&plan.wal_flushes, reservation.sequence),
            Err(error) => self.disable(&plan.wal_flushes, &error),
        }
        plan.file_flushes
    }

    /// Counts a round towards [`WalSettings::flushes_before_creation`], and returns the count before it. A round of 100 bytes counts
    /// as one flush, and one of 80 KiB as eleven.
    fn count_round(&self, new_bytes: usize) -> u64 {
        let counted_flushes = 1 + new_bytes as u64 / BYTES_PER_COUNTED_FLUSH;
        self.counted_flushes.fetch_add(counted_flushes, Ordering::Relaxed)
    }

    /// Disables the log after a failed write, and fails the partitions whose appends were in that write.
    fn disable(&self, flushes: &[PartitionFlush], error: &io::Error) {
        self.state.lock().disabled = true;
        tracing::error!(%error, "write-ahead log failed: partitions are flushed one by one until the next start");

        let reason = format!("writing the write-ahead log in {} failed: {error}", self.folder.display());
        for flush in flushes {
            flush.partition.fail(&reason);
        }
    }

    /// Reserves space for an entry with these flushes. Returns `None` if the log cannot take it now.
    fn reserve(&self, state: &mut WalState, flushes: &[PartitionFlush]) -> Option<Reservation> {
        let len = entry_len(extent_lens(flushes));
        if flushes.is_empty() || len > MAX_ENTRY_BYTES || state.disabled {
            return None;
        }

        if state.is_background_flush_due() {
            // If background flushes cannot keep up, writing the data twice would cost more than it saves.
            if state.background_flush != BackgroundFlush::Idle {
                return None;
            }
            self.request_flush(state);
        }

        let has_space = self.find_space(state, len as u64);
        if !has_space {
            return None;
        }

        let sequence = state.next_sequence;
        state.next_sequence += 1;
        for flush in flushes {
            state.keep_entry_for(&flush.partition, sequence);
        }
        Some(state.claim_space(len as u64, sequence))
    }

    /// Makes room for `len` bytes at the write position, if necessary by switching to another segment. Returns false if
    /// there is no room now. It asks the background thread for the room that later entries will need.
    fn find_space(&self, state: &mut WalState, len: u64) -> bool {
        if state.segments.is_empty() {
            self.request_segment(state);
            return false;
        }

        let segment_bytes = self.settings.segment_bytes;
        if state.position + len <= segment_bytes {
            // Request the second segment when the first is half full, so that it is there in time.
            if state.position > segment_bytes / 2 && state.segments.len() == 1 {
                self.request_segment(state);
            }
            return true;
        }

        // The active segment is full. It can be used again once its partitions are flushed.
        self.request_flush(state);
        let has_switched = self.switch_to_free_segment(state);
        has_switched && len <= segment_bytes
    }

    /// Continues at the start of a segment whose entries no partition needs any more. If there is none, it requests a
    /// new segment and returns false.
    fn switch_to_free_segment(&self, state: &mut WalState) -> bool {
        let Some(free_index) = state.segments.iter().position(|segment| !state.needs(segment)) else {
            if state.segments.len() < MAX_SEGMENTS {
                self.request_segment(state);
            }
            return false;
        };

        state.active_index = free_index;
        state.position = 0;
        state.segments[free_index].entries = None;
        true
    }

    /// Asks the background thread to allocate another segment.
    fn request_segment(&self, state: &mut WalState) {
        if !state.allocation_failed && !state.wants_segment {
            state.wants_segment = true;
            self.wake.notify_one();
        }
    }

    /// Asks the background thread to flush all partitions that need an entry up to the active segment's last one.
    fn request_flush(&self, state: &mut WalState) {
        let was_requested = matches!(state.background_flush, BackgroundFlush::Requested { .. });
        state.background_flush = match state.segments[state.active_index].entries {
            Some(entries) => BackgroundFlush::Requested { up_to: entries.last_sequence },
            None => BackgroundFlush::Idle,
        };
        state.unflushed_bytes = 0;
        if !was_requested {
            self.wake.notify_one();
        }
    }

    /// Reads the new bytes back from the partitions' files, where they are in the page cache, and writes them as one
    /// durable entry.
    fn write_entry(
        &self,
        writer: &mut EntryWriter,
        reservation: &Reservation,
        flushes: &[PartitionFlush],
    ) -> io::Result<()> {
        writer.begin(entry_len(extent_lens(flushes)));
        for flush in flushes {
            if let Some(place) = flush.place() {
                writer.add(&place, |bytes| read_exact_at(&*flush.work.active, place.position, bytes))?;
            }
        }

        let entry = writer.finish(self.log_id, reservation.sequence);
        reservation.file.write_bytes_at(reservation.position, entry)
    }

    /// Notes that the files of a partition have all entries up to `sequence`.
    pub(super) fn release(&self, id: PartitionId, sequence: u64) {
        let mut state = self.state.lock();
        let Some(partition) = state.logged_partitions.get_mut(&id) else { return };
        if partition.last_sequence <= sequence {
            state.logged_partitions.remove(&id);
        } else {
            partition.first_sequence = partition.first_sequence.max(sequence + 1);
        }
    }

    /// Stops keeping entries for a partition that was deleted, moved out of the store, or recovered.
    pub(super) fn forget(&self, id: PartitionId) {
        self.state.lock().logged_partitions.remove(&id);
    }

    /// Waits until a running write has ended. No later write includes a partition that had failed before this call.
    pub(super) fn finish_write(&self) {
        drop(self.writer.lock());
    }

    pub(super) fn stop(&self) {
        self.state.lock().stopped = true;
        self.wake.notify_all();
    }
}
