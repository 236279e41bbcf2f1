//! The free-space reserve. Client records are refused before the disk is full, so that retention, changes of metadata
//! and the coordinators still work.

use std::io;
use std::time::{Duration, Instant};

use lockgate_log::store::StoreError;
use parking_lot::Mutex;

use super::fs::Volume;

/// The free space is read again after this time.
const MAX_AGE: Duration = Duration::from_secs(1);
/// The free space is read again after this many written bytes, which are few compared with a useful reserve.
const MAX_WRITTEN: u64 = 16 << 20;
/// Minimum time between two log messages about a full volume.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct SpaceReserve {
    /// The size of the reserve. 0 turns it off.
    bytes: u64,
    /// The last reading of the free space. It saves most appends a system call.
    seen: Mutex<Option<SpaceReading>>,
    /// When a full volume was last logged.
    logged_at: Mutex<Option<Instant>>,
}

struct SpaceReading {
    at: Instant,
    /// The free bytes at the time of the reading.
    free: u64,
    /// The bytes of the appends that were admitted since.
    written: u64,
}

impl SpaceReading {
    /// Whether the reading is still good enough for an append of `size` bytes.
    fn is_fresh(&self, reserve_bytes: u64, size: u64) -> bool {
        // A reading serves for at most half of the usable space, so readings become more frequent near the reserve.
        let usable_bytes = self.free.saturating_sub(reserve_bytes);
        let max_written_bytes = MAX_WRITTEN.min(usable_bytes / 2);
        self.written + size <= max_written_bytes && self.at.elapsed() < MAX_AGE
    }
}

impl SpaceReserve {
    pub(super) fn new(bytes: u64) -> Self {
        Self { bytes, seen: Mutex::default(), logged_at: Mutex::default() }
    }

    /// Fails if a file of `size` bytes would use the reserve.
    pub(super) fn check_free(&self, volume: &dyn Volume, size: u64) -> io::Result<()> {
        let free = volume.space()?.free;
        if free >= self.bytes + size {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("{free} bytes are free, and {} of them are kept in reserve", self.bytes),
        ))
    }

    /// Admits an append of `size` bytes, and counts them as written. Returns `Full` if they would use the reserve.
    pub(super) fn check(&self, volume: &dyn Volume, size: u64) -> Result<(), StoreError> {
        if self.bytes == 0 {
            return Ok(());
        }

        let mut last_reading = self.seen.lock();
        let reading = match last_reading.as_mut() {
            Some(reading) if reading.is_fresh(self.bytes, size) => reading,
            _ => {
                let space = volume
                    .space()
                    .map_err(|error| StoreError::Rejected(format!("reading the free space failed: {error}").into()))?;
                last_reading.insert(SpaceReading { at: Instant::now(), free: space.free, written: 0 })
            }
        };

        if reading.free < self.bytes + reading.written + size {
            self.log_full_volume(reading.free);
            return Err(StoreError::Full(
                format!("{} bytes are free, and {} of them are kept in reserve", reading.free, self.bytes).into(),
            ));
        }
        reading.written += size;
        Ok(())
    }

    fn log_full_volume(&self, free: u64) {
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                free,
                reserve_bytes = self.bytes,
                "data volume full: client records are refused until there is more space"
            );
        }
    }
}
