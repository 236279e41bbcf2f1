//! Decides which writes may use the free space of the data volume.
//!
//! Every write that takes space names its [`WritePurpose`] to [`VolumeSpace`]. As the volume fills, the purposes are
//! refused one after the other, so that there is room for those that keep the broker running or free space again:
//!
//! ```text
//! |<--------------------------- free space --------------------------->|
//! |                     |<--------------- the reserve ---------------->|<- ballast ->|
//! | Records, Optional   |                               |<- quarter -->|             |
//! | Maintenance, and compaction                         |              |             |
//! | Internal                                                           |             |
//! | Essential                                                                        |
//! ```

mod ballast;
#[cfg(test)]
mod compaction_tests;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lockgate_log::store::CompactionSpace;
use parking_lot::Mutex;

use self::ballast::{BASE_BYTES, Ballast, STEP_BYTES};
use super::fs::{FileSystem, Volume};

/// What a new folder or a small file takes: one block of common file systems.
pub(super) const BLOCK_BYTES: u64 = 4096;
const MAX_READING_AGE: Duration = Duration::from_secs(1);
const MAX_BYTES_PER_READING: u64 = 16 << 20;
/// Minimum time between two log messages about a full volume.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The part of the reserve that only internal topics and checkpoints may use: a quarter, but at most this many bytes,
/// which hold hundreds of thousands of offset commits. So a larger reserve helps compaction with all that was added.
const MAX_INTERNAL_BYTES: u64 = 64 << 20;
/// Free space that is enough for new folders and small files.
const SMALL_FILES_BYTES: u64 = STEP_BYTES / 2;

/// The volume counts as full when a batch of the default `max.message.bytes` no longer fits above the reserve.
const USUAL_BATCH_BYTES: u64 = 1 << 20;
/// The indexes of a segment take less than its size divided by this: 20 bytes for each 4 KiB.
const BATCH_BYTES_PER_INDEX_BYTE: u64 = 128;
/// What the files of a new segment lose by being rounded up to blocks.
const SEGMENT_ROUNDING_BYTES: u64 = 3 * BLOCK_BYTES;

/// The space that a new segment takes with its indexes.
pub(super) fn segment_file_bytes(batch_bytes: u64) -> u64 {
    batch_bytes + batch_bytes / BATCH_BYTES_PER_INDEX_BYTE + SEGMENT_ROUNDING_BYTES
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePurpose {
    /// The records of clients.
    Records,
    /// What only saves time: the write-ahead log and preallocated zeros.
    Optional,
    /// New partitions of clients, the scrub's progress, and copies of bytes that recovery cuts.
    Maintenance,
    /// The broker's own topics, such as the committed offsets, and checkpoints, indexes and empty files.
    Internal,
    /// What a start needs, the catalog, and what has to be written before data can be deleted.
    Essential,
}

/// The free space of the data volume, with its reserve and ballast.
pub(super) struct VolumeSpace {
    volume: Arc<dyn Volume>,
    /// The size of the reserve. 0 turns it off.
    reserve_bytes: u64,
    ballast: Ballast,
    usage: Mutex<SpaceUsage>,
    full_volume_logged_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct SpaceUsage {
    /// The last reading of the free space. It saves most appends a system call.
    reading: Option<SpaceReading>,
    /// The bytes that running compactions have claimed, and not written yet.
    claimed_bytes: u64,
    last_refused_batch_bytes: u64,
}

struct SpaceReading {
    at: Instant,
    /// The free bytes at the time of the reading.
    free: u64,
    /// The bytes of the writes that were admitted since.
    admitted_bytes: u64,
}

impl SpaceReading {
    /// Whether the reading is still good enough for a write of `bytes`.
    fn is_fresh(&self, min_free_bytes: u64, bytes: u64) -> bool {
        // A reading serves for at most half of the usable space, so readings become more frequent near the minimum.
        let usable_bytes = self.free.saturating_sub(min_free_bytes);
        // If another program takes that space meanwhile, most of the minimum still has to remain.
        let max_written_bytes = MAX_BYTES_PER_READING.min(usable_bytes / 2).min(min_free_bytes / 4);
        self.admitted_bytes + bytes <= max_written_bytes && self.at.elapsed() < MAX_READING_AGE
    }
}

impl SpaceUsage {
    /// Counts `bytes` as written, unless they would leave less free space than `min_free_bytes`.
    fn take(&mut self, volume: &dyn Volume, min_free_bytes: u64, bytes: u64) -> io::Result<()> {
        let reading = match &mut self.reading {
            Some(reading) if reading.is_fresh(min_free_bytes, bytes) => reading,
            outdated => {
                outdated.insert(SpaceReading { at: Instant::now(), free: free_bytes(volume)?, admitted_bytes: 0 })
            }
        };

        if reading.free < min_free_bytes.saturating_add(reading.admitted_bytes + bytes) {
            return Err(no_space_error(reading.free, min_free_bytes, bytes));
        }
        reading.admitted_bytes += bytes;
        Ok(())
    }

    fn count(&mut self, bytes: u64) {
        if let Some(reading) = &mut self.reading {
            reading.admitted_bytes += bytes;
        }
    }
}

fn free_bytes(volume: &dyn Volume) -> io::Result<u64> {
    let space = volume.space().map_err(|error| io::Error::other(format!("reading the free space failed: {error}")))?;
    // Some network and user-space file systems report no sizes at all.
    let is_known = space.total > 0;
    Ok(if is_known { space.free } else { i64::MAX as u64 })
}

fn no_space_error(free: u64, min_free_bytes: u64, bytes: u64) -> io::Error {
    let text = format!("{bytes} bytes are needed, {free} are free, and {min_free_bytes} are kept in reserve");
    io::Error::new(io::ErrorKind::StorageFull, text)
}

pub(super) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Runs a write that has been admitted. The simulated disk counts the writes that come another way.
fn run_admitted<T>(write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    #[cfg(test)]
    let _admitted = crate::fault::AdmittedWrites::begin();
    write()
}

impl VolumeSpace {
    pub(super) fn new(fs: Arc<dyn FileSystem>, volume: Arc<dyn Volume>, data: &Path, reserve_bytes: u64) -> Self {
        let ballast = Ballast::new(fs, data);
        Self { volume, reserve_bytes, ballast, usage: Mutex::default(), full_volume_logged_at: Mutex::default() }
    }

    fn internal_bytes(&self) -> u64 {
        MAX_INTERNAL_BYTES.min(self.reserve_bytes / 4)
    }

    /// The free space that writes with this purpose have to leave. `None` if its writes are always tried.
    fn min_free_bytes(&self, purpose: WritePurpose) -> Option<u64> {
        match purpose {
            WritePurpose::Records | WritePurpose::Maintenance if self.reserve_bytes == 0 => None,
            WritePurpose::Records | WritePurpose::Optional => Some(self.reserve_bytes),
            WritePurpose::Maintenance => Some(self.internal_bytes()),
            WritePurpose::Internal | WritePurpose::Essential => None,
        }
    }

    /// Admits writes that take `bytes` in total. Fails with `StorageFull` if they would go below the purpose's minimum.
    pub(super) fn admit(&self, purpose: WritePurpose, bytes: u64) -> io::Result<Admission<'_>> {
        let mut usage = self.usage.lock();
        let Some(min_free_bytes) = self.min_free_bytes(purpose) else {
            usage.count(bytes);
            return Ok(Admission { space: self, purpose, bytes });
        };

        let min_free_bytes = min_free_bytes.saturating_add(usage.claimed_bytes);
        let result = usage.take(&*self.volume, min_free_bytes, bytes);
        if let Err(error) = &result
            && purpose == WritePurpose::Records
            && is_out_of_space(error)
        {
            usage.last_refused_batch_bytes = bytes;
            drop(usage);
            self.log_full_volume(error);
        }
        result.map(|()| Admission { space: self, purpose, bytes })
    }

    /// Admits and runs one write. See [`Admission::write`].
    pub(super) fn write<T>(
        &self,
        purpose: WritePurpose,
        bytes: u64,
        write: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        self.admit(purpose, bytes)?.write(write)
    }

    fn log_full_volume(&self, error: &io::Error) {
        let mut logged_at = self.full_volume_logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                %error,
                reserve_bytes = self.reserve_bytes,
                "data volume full: client records are refused until there is more space"
            );
        }
    }

    /// A compaction may always use half of the `free` bytes with which it begins, because it gives back
    /// more than it takes: a reserve that is nearly used up could otherwise never be freed.
    fn min_free_bytes_for_compaction(&self, free: u64) -> u64 {
        self.internal_bytes().max(SMALL_FILES_BYTES).min(free / 2)
    }

    pub(super) fn compaction_space(&self) -> CompactionSpace {
        // Without a reading, compaction goes ahead, and its claim reports the error.
        let Ok(free) = free_bytes(&*self.volume) else {
            return CompactionSpace { usable_bytes: u64::MAX, is_full: false };
        };

        let usage = self.usage.lock();
        let file_bytes = free
            .saturating_sub(self.min_free_bytes_for_compaction(free) + usage.claimed_bytes + SEGMENT_ROUNDING_BYTES);
        let usable_bytes = file_bytes - file_bytes.div_ceil(BATCH_BYTES_PER_INDEX_BYTE);
        let is_full = free < self.reserve_bytes.saturating_add(usage.last_refused_batch_bytes.max(USUAL_BATCH_BYTES));
        CompactionSpace { usable_bytes, is_full }
    }

    /// Sets `bytes` aside for new segments that replace others, so that producers cannot take the space halfway through.
    pub(super) fn claim(&self, bytes: u64) -> io::Result<SpaceClaim<'_>> {
        let free = free_bytes(&*self.volume)?;
        let min_free_bytes = self.min_free_bytes_for_compaction(free);

        let mut usage = self.usage.lock();
        if free < min_free_bytes + usage.claimed_bytes + bytes {
            return Err(no_space_error(free, min_free_bytes + usage.claimed_bytes, bytes));
        }
        usage.claimed_bytes += bytes;
        usage.reading = None;
        Ok(SpaceClaim { space: self, min_free_bytes, unwritten_bytes: bytes })
    }

    /// No ballast is kept with a smaller reserve, because client records could take the space that it releases.
    fn keeps_ballast(&self) -> bool {
        self.reserve_bytes >= BASE_BYTES
    }

    /// Grows the ballast towards its full size, as far as the free space allows.
    pub(super) fn refill_ballast(&self) {
        if let Err(error) = self.grow_ballast() {
            tracing::warn!(%error, "ballast file not written");
        }
    }

    fn grow_ballast(&self) -> io::Result<()> {
        if !self.keeps_ballast() || self.ballast.is_complete() {
            return Ok(());
        }

        let min_free_bytes = self.internal_bytes().max(BASE_BYTES) + self.usage.lock().claimed_bytes;
        let usable_bytes = free_bytes(&*self.volume)?.saturating_sub(min_free_bytes);
        let result = run_admitted(|| self.ballast.grow(usable_bytes));
        self.usage.lock().reading = None;
        result
    }

    /// Grows the ballast so that a start on a full volume can copy `wal_bytes` from the write-ahead log to the partitions.
    pub(super) fn provide_for_replay(&self, wal_bytes: u64) -> io::Result<()> {
        self.ballast.set_replay_bytes(wal_bytes);
        self.grow_ballast()?;

        if self.keeps_ballast() && !self.ballast.is_complete() {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space for the ballast file"));
        }
        Ok(())
    }

    /// Frees some space for small files, if the volume is full.
    pub(super) fn make_room(&self) {
        self.shorten_ballast_below(SMALL_FILES_BYTES, STEP_BYTES);
    }

    /// Frees some space after a write that a deletion depends on has found the volume full. Returns whether it did.
    pub(super) fn make_room_after_failure(&self) -> bool {
        self.shorten_ballast_below(BASE_BYTES, STEP_BYTES)
    }

    /// Shortens the ballast if less than `wanted_bytes` is free. With more, something else has run out, such as inodes.
    fn shorten_ballast_below(&self, wanted_bytes: u64, step_bytes: u64) -> bool {
        let is_volume_full = free_bytes(&*self.volume).is_ok_and(|free| free < wanted_bytes);
        is_volume_full && self.ballast.shorten(step_bytes)
    }
}

/// The permission to write.
pub(super) struct Admission<'a> {
    space: &'a VolumeSpace,
    purpose: WritePurpose,
    bytes: u64,
}

impl Admission<'_> {
    /// Runs `write`. If an essential one finds the volume full, it is repeated with more and more of the ballast's space.
    /// So it must not sync bytes that it has not written itself: a repeated sync can succeed without having stored them.
    pub(super) fn write<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        // The first step is small, because another program may take all that this write leaves.
        let mut step_bytes = STEP_BYTES;
        loop {
            let result = run_admitted(&mut write);
            let may_use_ballast =
                self.purpose == WritePurpose::Essential && result.as_ref().is_err_and(is_out_of_space);
            // ext4 may refuse a write of several MiB as a whole, although some space is free.
            if !may_use_ballast || !self.space.shorten_ballast_below(self.bytes + BASE_BYTES, step_bytes) {
                return result;
            }
            step_bytes *= 2;
        }
    }
}

/// Space that is set aside for new segments, until it is written or this is dropped.
pub(super) struct SpaceClaim<'a> {
    space: &'a VolumeSpace,
    min_free_bytes: u64,
    unwritten_bytes: u64,
}

impl SpaceClaim<'_> {
    /// Runs a write of `bytes`, unless it would go below the minimum. That happens if the claim was too small, or if another
    /// program has taken the space.
    pub(super) fn write<T>(&mut self, bytes: u64, write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let claimed_part = self.unwritten_bytes.min(bytes);
        self.unwritten_bytes -= claimed_part;

        let mut usage = self.space.usage.lock();
        usage.claimed_bytes -= claimed_part;
        usage.take(&*self.space.volume, self.min_free_bytes, bytes)?;
        drop(usage);

        run_admitted(write)
    }
}

impl Drop for SpaceClaim<'_> {
    fn drop(&mut self) {
        self.space.usage.lock().claimed_bytes -= self.unwritten_bytes;
    }
}
