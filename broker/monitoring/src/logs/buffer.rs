//! Holds log entries until their upload to the bucket, within a limit of bytes per minute and a limit of memory.
//!
//! Entries are collected in *batches*, each of which becomes one object. The uploader takes the batches, and
//! releases each one after its upload. Only then does its memory count as free again.
//!
//! Each kind of entry may use a quarter of both limits, so a flood of one kind drops no entry of another. Only audit
//! entries of changes may exceed their quarter, as long as the total stays within the limit.

use std::sync::Arc;

use lockgate_common::clock::Clock;
use lockgate_extensions::{LogEntry, LogLevel, LogStream, LogValue};
use parking_lot::Mutex;

use crate::logs::limits::{LOG_BUFFER_BYTES, LOG_OBJECT_BYTES};
use crate::logs::object::{HOUR_MS, ObjectName, encode_line};
use crate::logs::{AUDIT_TARGET, DROPPED_TARGET};
use crate::metrics::ObservedLogs;

const MINUTE_MS: i64 = 60_000;
const KINDS: usize = EntryKind::ALL.len();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// Entries of the log below the level `warn`.
    Info,
    /// Warnings and errors.
    Problem,
    /// The audit entries that any client can cause.
    RefusalOrLogin,
    /// All other audit entries.
    Change,
}

impl EntryKind {
    const ALL: [Self; 4] = [Self::Info, Self::Problem, Self::RefusalOrLogin, Self::Change];

    pub(crate) fn of(entry: &LogEntry) -> Self {
        let is_problem = entry.level >= LogLevel::Warn;
        if entry.target != AUDIT_TARGET {
            return if is_problem { Self::Problem } else { Self::Info };
        }
        if is_problem || entry.message == "logged in" { Self::RefusalOrLogin } else { Self::Change }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Problem => "problem",
            Self::RefusalOrLogin => "refusal",
            Self::Change => "change",
        }
    }

    fn stream(self) -> LogStream {
        match self {
            Self::Info | Self::Problem => LogStream::Broker,
            Self::RefusalOrLogin | Self::Change => LogStream::Audit,
        }
    }
}

/// A byte count for each [`EntryKind`], which is the index.
#[derive(Clone, Copy, Default)]
struct BytesByKind([usize; KINDS]);

impl BytesByKind {
    fn add(&mut self, kind: EntryKind, bytes: usize) {
        self.0[kind as usize] += bytes;
    }

    fn subtract(&mut self, other: Self) {
        for (bytes, other_bytes) in self.0.iter_mut().zip(other.0) {
            *bytes -= other_bytes;
        }
    }

    fn total(&self) -> usize {
        self.0.iter().sum()
    }

    /// Whether `bytes` more of this kind fit into `limit`, which all kinds share.
    fn has_room(&self, kind: EntryKind, bytes: usize, limit: usize) -> bool {
        let fits_in_total = self.total() + bytes <= limit;
        let fits_in_share = self.0[kind as usize] + bytes <= limit / KINDS;
        fits_in_total && (fits_in_share || kind == EntryKind::Change)
    }
}

/// The entries of one object.
pub(crate) struct Batch {
    pub(crate) stream: LogStream,
    pub(crate) name: ObjectName,
    pub(crate) lines: Vec<u8>,
    /// The bytes that these entries count towards the memory limit until they are uploaded.
    reserved_bytes: BytesByKind,
}

impl Batch {
    /// Whether the line belongs to this batch's hour, and fits into its object.
    fn accepts(&self, time_ms: i64, line: &[u8]) -> bool {
        let is_same_hour = self.name.first_ms / HOUR_MS == time_ms / HOUR_MS;
        is_same_hour && self.lines.len() + line.len() <= LOG_OBJECT_BYTES
    }
}

/// Counts the entries of one kind that were dropped because a limit was reached.
#[derive(Clone, Copy, Default)]
struct DroppedEntries {
    total: u64,
    /// The number of entries dropped since the last notice about them in the log.
    unreported: u64,
    last_ms: i64,
}

#[derive(Default)]
struct BufferState {
    batches: Vec<Batch>,
    next_object_number: u64,
    minute: i64,
    bytes_in_minute: BytesByKind,
    /// The bytes that wait for their upload, including the batches that the uploader has taken.
    pending_bytes: BytesByKind,
    dropped: [DroppedEntries; KINDS],
    uploads: u64,
    uploaded_bytes: u64,
    failed_uploads: u64,
}

impl BufferState {
    /// Resets `bytes_in_minute` if an entry with this time begins another minute.
    fn update_minute(&mut self, time_ms: i64) {
        // The time was read before the lock was taken, so another thread may have begun the next minute already. The
        // entry then counts towards that minute: going back would reset the count.
        let minute = time_ms / MINUTE_MS;
        let is_current_or_previous_minute = minute == self.minute || minute == self.minute - 1;
        if !is_current_or_previous_minute {
            self.minute = minute;
            self.bytes_in_minute = BytesByKind::default();
        }
    }

    fn count_dropped(&mut self, kind: EntryKind, time_ms: i64) {
        let dropped = &mut self.dropped[kind as usize];
        dropped.total += 1;
        dropped.unreported += 1;
        dropped.last_ms = time_ms;
    }
}

/// The entries that wait for their upload. A process has one buffer.
pub struct LogBuffer {
    clock: Arc<dyn Clock>,
    bytes_per_minute: usize,
    /// A random number that identifies this process in the names of its objects.
    process: u64,
    state: Mutex<BufferState>,
}

impl LogBuffer {
    pub fn new(bytes_per_minute: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, bytes_per_minute, process: rand::random(), state: Mutex::default() })
    }

    /// Adds an entry with the current time, or counts it as dropped.
    pub(crate) fn add(&self, entry: LogEntry) {
        let time_ms = self.clock.now_ms();
        let kind = EntryKind::of(&entry);
        let line = encode_line(&LogEntry { time_ms, ..entry });

        let mut state = self.state.lock();
        state.update_minute(time_ms);
        let is_within_limits = state.bytes_in_minute.has_room(kind, line.len(), self.bytes_per_minute)
            && state.pending_bytes.has_room(kind, line.len(), LOG_BUFFER_BYTES);
        if !is_within_limits {
            state.count_dropped(kind, time_ms);
            return;
        }

        state.bytes_in_minute.add(kind, line.len());
        state.pending_bytes.add(kind, line.len());
        let batch = self.append(&mut state, kind.stream(), time_ms, &line);
        batch.reserved_bytes.add(kind, line.len());
    }

    /// Adds a line to the stream's last batch, or to a new one if that is full or belongs to another hour.
    /// Returns the batch that got the line.
    fn append<'a>(&self, state: &'a mut BufferState, stream: LogStream, time_ms: i64, line: &[u8]) -> &'a mut Batch {
        let last_index = state.batches.iter().rposition(|batch| batch.stream == stream);
        let index = match last_index {
            Some(index) if state.batches[index].accepts(time_ms, line) => index,
            Some(finished_index) => {
                state.batches[finished_index].lines.shrink_to_fit();
                self.start_batch(state, stream, time_ms)
            }
            None => self.start_batch(state, stream, time_ms),
        };

        let batch = &mut state.batches[index];
        batch.name.first_ms = batch.name.first_ms.min(time_ms);
        batch.name.last_ms = batch.name.last_ms.max(time_ms);
        batch.lines.extend_from_slice(line);
        batch
    }

    /// Adds an empty batch, and returns its index.
    fn start_batch(&self, state: &mut BufferState, stream: LogStream, time_ms: i64) -> usize {
        let name =
            ObjectName { first_ms: time_ms, last_ms: time_ms, process: self.process, number: state.next_object_number };
        state.next_object_number += 1;

        state.batches.push(Batch { stream, name, lines: Vec::new(), reserved_bytes: BytesByKind::default() });
        state.batches.len() - 1
    }

    /// Takes all batches for their upload, after adding a notice for each kind of which entries were dropped. The
    /// batches count towards the memory limit until [`Self::release`].
    pub(crate) fn take(&self) -> Vec<Batch> {
        let mut state = self.state.lock();
        for kind in EntryKind::ALL {
            let dropped = &mut state.dropped[kind as usize];
            let count = std::mem::take(&mut dropped.unreported);
            let time_ms = dropped.last_ms;
            if count > 0 {
                // A notice counts towards neither limit, so it is never dropped itself.
                let notice = encode_line(&dropped_entry(kind, count, time_ms));
                self.append(&mut state, kind.stream(), time_ms, &notice);
            }
        }
        std::mem::take(&mut state.batches)
    }

    /// Counts a batch as uploaded, and its memory as free.
    pub(crate) fn release(&self, batch: &Batch) {
        let mut state = self.state.lock();
        state.pending_bytes.subtract(batch.reserved_bytes);
        state.uploads += 1;
        state.uploaded_bytes += batch.lines.len() as u64;
    }

    pub(crate) fn count_failed_upload(&self) {
        self.state.lock().failed_uploads += 1;
    }

    pub fn observe(&self) -> ObservedLogs {
        let state = self.state.lock();
        ObservedLogs {
            uploads: state.uploads,
            failed_uploads: state.failed_uploads,
            uploaded_bytes: state.uploaded_bytes,
            pending_bytes: state.pending_bytes.total(),
            dropped: EntryKind::ALL.map(|kind| (kind.name(), state.dropped[kind as usize].total)).into(),
        }
    }
}

/// The notice that `count` entries of this kind were dropped.
fn dropped_entry(kind: EntryKind, count: u64, time_ms: i64) -> LogEntry {
    let fields = [("kind", LogValue::Text(kind.name().to_owned())), ("count", LogValue::Integer(count as i64))];
    LogEntry {
        time_ms,
        level: LogLevel::Warn,
        target: DROPPED_TARGET.to_owned(),
        message: "entries dropped: `log.bucket_bytes_per_minute` was reached, or uploads failed".to_owned(),
        fields: fields.map(|(name, value)| (name.to_owned(), value)).into(),
        ..LogEntry::default()
    }
}
