//! The log in which a broker of a cluster flushes its copies of journals. It keeps the tail of each shard: the newest
//! writes, which the bucket may lack.
//!
//! Each process has a log of its own, in a folder of its own. It only writes that log. Later processes only [`read_log`].
//!
//! ```text
//! <folder>/origin         one entry with the log's id, and a text that names cluster and bucket
//! <folder>/<number>.log   a preallocated segment, which is overwritten when the bucket has all its writes
//! ```
//!
//! One thread writes the queued writes of all shards as one entry, and then calls their listeners. So one write is in
//! flight, and no byte that a listener has been told of is written again while it is needed.
//!
//! A failed write is never repeated. All tails end with it, and their owners have to join again.

mod reading;
mod record;
mod segments;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

pub use self::reading::{StoredLog, StoredTail, read_log};
use self::record::Record;
pub use self::record::fuzz_records;
use self::segments::{Segments, files_were_deleted};
use crate::fs::FileSystem;

/// Least time from one flush to the next. The clouds' smallest disks and machines sustain 500 writes a second.
const FLUSH_INTERVAL: Duration = Duration::from_micros(2_500);
/// After this time without writes, the log stores what the bucket has got since. It checks its files as often.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// A tail adds no more writes to an entry once they have this size (bytes), so that it does not delay the others for long.
const TAIL_BYTES_PER_ENTRY: usize = 1 << 20;

/// A write of a shard, with its number.
pub type NumberedWrite = (u64, Bytes);

/// Gets the number of a tail's last flushed write, or the reason why the tail has ended. The log's thread calls it.
pub type FlushListener = Arc<dyn Fn(Result<u64, String>) + Send + Sync>;

/// Identifies one period in which a process keeps the writes of a shard for one owner. Later ones are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TailId {
    pub shard: u32,
    /// The owner's epoch.
    pub epoch: u64,
    /// The number of the write with which the process has joined. The tail has the writes after it.
    pub joined: u64,
}

pub struct JournalLogSettings {
    /// The log's own folder, which does not exist yet.
    pub folder: PathBuf,
    /// Names the cluster and the bucket.
    pub origin: String,
    /// An empty file that exists from the first tail on, until [`JournalLog::remove_marker`].
    pub marker: PathBuf,
    pub segment_bytes: u64,
    /// The most that all segments may take (bytes).
    pub max_bytes: u64,
}

/// The log of this process. Dropping it ends its thread.
pub struct JournalLog {
    shared: Arc<Shared>,
}

struct Shared {
    fs: Arc<dyn FileSystem>,
    /// Its lock is taken before that of `state`, and is held while the file is created or removed.
    marker: Mutex<PathBuf>,
    state: Mutex<LogState>,
    wake: Condvar,
}

#[derive(Default)]
struct LogState {
    tails: BTreeMap<u32, Tail>,
    /// A tail has begun, or has queued writes.
    is_flush_due: bool,
    /// The bucket has got writes since the last entry, or a tail was forgotten.
    is_outdated: bool,
    /// A tail has begun since the marker was last created.
    needs_marker: bool,
    last_write_error: Option<String>,
    failures: u64,
    is_stopped: bool,
}

struct Tail {
    id: TailId,
    last_write_in_bucket: u64,
    queued: VecDeque<NumberedWrite>,
    /// The error if a write has failed. The tail then takes no more writes, and its flushed ones stay.
    listener: Result<FlushListener, String>,
}

impl Tail {
    fn take_record(&mut self) -> Record {
        let mut writes = Vec::new();
        let mut bytes = 0;
        while bytes < TAIL_BYTES_PER_ENTRY
            && let Some((sequence, write)) = self.queued.pop_front()
        {
            bytes += write.len();
            writes.push((sequence, write));
        }
        Record { tail: self.id, last_write_in_bucket: self.last_write_in_bucket, writes }
    }
}

impl JournalLog {
    /// Creates the log. From then on a later process finds it, even after a power failure.
    pub fn create(fs: Arc<dyn FileSystem>, settings: JournalLogSettings) -> io::Result<Self> {
        let segments = Segments::create(fs.clone(), &settings)?;
        let shared =
            Arc::new(Shared { fs, marker: Mutex::new(settings.marker), state: Mutex::default(), wake: Condvar::new() });

        let writer = shared.clone();
        thread::Builder::new().name("journal-log".to_owned()).spawn(move || writer.run(segments))?;
        Ok(Self { shared })
    }

    /// Begins a tail, which replaces the shard's earlier one.
    pub fn join(&self, id: TailId, listener: FlushListener) -> Result<(), String> {
        let mut state = self.shared.state.lock();
        if state.tails.get(&id.shard).is_some_and(|tail| tail.id >= id) {
            return Err("this membership has begun before".to_owned());
        }

        state.tails.insert(
            id.shard,
            Tail { id, last_write_in_bucket: id.joined, queued: VecDeque::new(), listener: Ok(listener) },
        );
        state.needs_marker = true;
        state.is_flush_due = true;
        self.shared.wake.notify_one();
        Ok(())
    }

    /// Forgets a tail's writes up to `durable`, which the bucket has, and queues those that follow its earlier ones.
    pub fn append(&self, id: TailId, durable: u64, writes: Vec<NumberedWrite>) -> Result<(), String> {
        let state = &mut *self.shared.state.lock();
        let Some(tail) = state.tails.get_mut(&id.shard).filter(|tail| tail.id == id) else {
            return Err("this membership has ended".to_owned());
        };

        if durable > tail.last_write_in_bucket {
            tail.last_write_in_bucket = durable;
            state.is_outdated = true;
            // This lets a disk that is slower than the bucket catch up, and limits the queue.
            while tail.queued.pop_front_if(|(sequence, _)| *sequence <= durable).is_some() {}
        }
        if let Err(reason) = &tail.listener {
            return Err(reason.clone());
        }

        if !writes.is_empty() {
            tail.queued.extend(writes);
            state.is_flush_due = true;
            self.shared.wake.notify_one();
        }
        Ok(())
    }

    /// Forgets a shard's tail if its owner had an epoch before this one.
    pub fn forget_before(&self, shard: u32, epoch: u64) {
        let mut state = self.shared.state.lock();
        if state.tails.get(&shard).is_some_and(|tail| tail.id.epoch < epoch) {
            state.tails.remove(&shard);
            state.is_outdated = true;
        }
    }

    /// Removes the marker, which the next tail creates again.
    pub fn remove_marker(&self) -> io::Result<()> {
        let marker = self.shared.marker.lock();
        self.shared.state.lock().needs_marker = false;
        // The removal needs no flush: a marker that returns after a power failure only keeps the disk longer.
        match self.shared.fs.remove_file(&marker) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Why the last write has failed. `None` if it has succeeded.
    pub fn failure(&self) -> Option<String> {
        self.shared.state.lock().last_write_error.clone()
    }

    pub fn failures(&self) -> u64 {
        self.shared.state.lock().failures
    }
}

impl Drop for JournalLog {
    fn drop(&mut self) {
        self.shared.state.lock().is_stopped = true;
        self.shared.wake.notify_one();
    }
}

/// The next work of the log's thread.
enum Round {
    Write(Vec<Record>),
    Idle,
    Stop,
}

impl Shared {
    fn run(&self, mut segments: Segments) {
        let mut last_check = Instant::now();
        loop {
            let round = self.next_round();
            let began = Instant::now();
            match round {
                Round::Write(records) => match self.create_marker().and_then(|()| segments.write(&records)) {
                    Ok(()) => self.report_flush(&records),
                    Err(error) => self.fail(&error),
                },
                Round::Idle => {}
                Round::Stop => return,
            }

            if began.duration_since(last_check) >= IDLE_INTERVAL {
                last_check = began;
                if let Err(error) = segments.check() {
                    self.fail(&error);
                }
            }
            thread::sleep(FLUSH_INTERVAL.saturating_sub(began.elapsed()));
        }
    }

    /// Waits for queued writes, and takes them.
    fn next_round(&self) -> Round {
        let mut state = self.state.lock();
        self.wake.wait_while_for(&mut state, |state| !state.is_flush_due && !state.is_stopped, IDLE_INTERVAL);
        if state.is_stopped {
            return Round::Stop;
        }
        if !state.is_flush_due && !state.is_outdated {
            return Round::Idle;
        }

        let records = state.tails.values_mut().map(Tail::take_record).collect();
        state.is_flush_due = state.tails.values().any(|tail| !tail.queued.is_empty());
        state.is_outdated = false;
        Round::Write(records)
    }

    fn create_marker(&self) -> io::Result<()> {
        let marker = self.marker.lock();
        let needs_marker = std::mem::take(&mut self.state.lock().needs_marker);
        if !needs_marker || self.fs.open(&marker).is_ok() {
            return Ok(());
        }
        match self.fs.create(&marker) {
            Ok(_) => sync_parent(&*self.fs, &marker),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(files_were_deleted()),
            Err(error) => Err(error),
        }
    }

    fn report_flush(&self, records: &[Record]) {
        let mut answers = Vec::new();
        let mut state = self.state.lock();
        state.last_write_error = None;
        for record in records {
            if let Some(last_write) = record.last_write()
                && let Some(tail) = state.tails.get(&record.tail.shard)
                && tail.id == record.tail
                && let Ok(listener) = &tail.listener
            {
                answers.push((listener.clone(), last_write));
            }
        }
        drop(state);

        for (listener, last_write) in answers {
            listener(Ok(last_write));
        }
    }

    /// Ends all tails, because any of them may lack a write now.
    fn fail(&self, error: &io::Error) {
        let reason = format!("its journal folder has failed: {error}");
        let mut listeners = Vec::new();
        let mut state = self.state.lock();
        state.failures += 1;
        let is_new_failure = state.last_write_error.replace(error.to_string()).is_none();
        for tail in state.tails.values_mut() {
            tail.queued.clear();
            if let Ok(listener) = std::mem::replace(&mut tail.listener, Err(reason.clone())) {
                listeners.push(listener);
            }
        }
        drop(state);

        if is_new_failure {
            tracing::warn!(%error, "journal folder failed");
        }
        for listener in listeners {
            listener(Err(reason.clone()));
        }
    }
}

/// Makes the creation or removal of a file or folder durable.
fn sync_parent(fs: &dyn FileSystem, path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) => fs.sync_dir(parent),
        None => Ok(()),
    }
}
