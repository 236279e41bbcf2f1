//! The *ballast* is a file of zeros that holds disk space for an emergency.
//!
//! Another program may fill the volume. A start, retention and the deletion of a topic then still have to write a
//! little before they can free anything. The store shortens the ballast to make room for these writes, and refills it
//! when space is free again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_log::store::StoreError;
use parking_lot::Mutex;

use super::fs::{FileSystem, Volume};

const BALLAST_FILE: &str = "ballast";
const BALLAST_BYTES: u64 = 8 << 20;
/// The ballast is shortened by this many bytes at a time. The step is small, because the other program may take any
/// space that the store does not use at once.
const STEP_BYTES: u64 = 512 << 10;
/// With less free space than this, the volume counts as full even before a write has failed.
const MIN_FREE_BYTES: u64 = STEP_BYTES / 2;

pub(super) struct Ballast {
    fs: Arc<dyn FileSystem>,
    volume: Arc<dyn Volume>,
    path: PathBuf,
    /// Client records are refused when less space than this is free.
    reserve_bytes: u64,
    /// Length of the file; locked while it changes.
    len: Mutex<u64>,
}

impl Ballast {
    pub(super) fn new(
        fs: Arc<dyn FileSystem>,
        volume: Arc<dyn Volume>,
        data_folder: &Path,
        reserve_bytes: u64,
    ) -> Self {
        let path = data_folder.join(BALLAST_FILE);
        let existing_len = fs.open(&path).and_then(|file| file.size()).unwrap_or(0);
        Self { fs, volume, path, reserve_bytes, len: Mutex::new(existing_len) }
    }

    /// Grows the file to its full size, if the volume has twice that much free space.
    ///
    /// No ballast is kept if `reserve_bytes` is below its size, because client records could take the released space.
    pub(super) fn fill(&self) {
        let mut len = self.len.lock();
        if *len >= BALLAST_BYTES || self.reserve_bytes < BALLAST_BYTES {
            return;
        }

        let has_space = self.volume.space().is_ok_and(|space| space.free >= 2 * BALLAST_BYTES);
        if !has_space {
            return;
        }

        if let Err(error) = self.write_zeros(&mut len) {
            tracing::warn!(path = %self.path.display(), %error, "ballast file not written");
        }
    }

    /// Appends zeros up to the full size. `len` follows each write, so that it is also up to date after an error.
    fn write_zeros(&self, len: &mut u64) -> io::Result<()> {
        let file = if *len == 0 { self.fs.create(&self.path) } else { self.fs.open(&self.path) }?;
        let zeros = vec![0; STEP_BYTES as usize];
        while *len < BALLAST_BYTES {
            file.write_bytes_at(*len, &zeros)?;
            *len += STEP_BYTES;
        }
        Ok(())
    }

    fn shorten(&self, len: u64) -> io::Result<()> {
        let file = self.fs.open(&self.path)?;
        file.set_len(len)?;
        // File systems with a journal reuse the blocks only after a flush.
        file.sync_data()
    }

    /// Runs `change`. For as long as it fails on a full volume, shortens the ballast and runs it again.
    pub(super) fn with_room(&self, change: impl Fn() -> Result<(), StoreError>) -> Result<(), StoreError> {
        loop {
            let result = change();
            if !matches!(result, Err(StoreError::Full(_))) {
                return result;
            }

            let has_freed_space = self.make_room_after_failure();
            if !has_freed_space {
                return result;
            }
        }
    }

    /// Frees some space for a small write, if the volume is full.
    pub(super) fn make_room(&self) {
        self.shorten_if_less_is_free(MIN_FREE_BYTES);
    }

    /// Frees some space after a write has failed with [`StoreError::Full`]. Returns whether it did.
    pub(super) fn make_room_after_failure(&self) -> bool {
        // A segment's index has several MiB, and ext4 refuses such a write as a whole although a part of it would fit.
        self.shorten_if_less_is_free(BALLAST_BYTES)
    }

    fn shorten_if_less_is_free(&self, wanted_bytes: u64) -> bool {
        let mut len = self.len.lock();
        if *len == 0 {
            return false;
        }
        let is_volume_full = self.volume.space().is_ok_and(|space| space.free < wanted_bytes);
        if !is_volume_full {
            return false;
        }

        *len = len.saturating_sub(STEP_BYTES);
        let result = self.shorten(*len);
        match &result {
            Ok(()) => tracing::warn!(left_bytes = *len, "data volume full: ballast file shortened"),
            Err(error) => tracing::warn!(%error, "data volume full: ballast file not shortened"),
        }
        result.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::FaultFs;

    const TOTAL_BYTES: u64 = 1 << 30;

    /// A complete ballast on a volume that has `free_bytes` left.
    fn ballast_with(free_bytes: u64) -> Ballast {
        let disk = FaultFs::new(TOTAL_BYTES);
        let fs = disk.boot();
        let folder = Path::new("/data");
        fs.create_dir(folder).unwrap();
        let volume = fs.lock_volume(folder).unwrap();

        let ballast = Ballast::new(fs, volume, folder, BALLAST_BYTES);
        ballast.fill();
        disk.set_total(TOTAL_BYTES - free_bytes_of(&ballast) + free_bytes);
        ballast
    }

    fn free_bytes_of(ballast: &Ballast) -> u64 {
        ballast.volume.space().unwrap().free
    }

    #[test]
    fn ballast_is_shortened_until_a_large_write_fits() {
        let ballast = ballast_with(0);
        let needed_bytes = 3 << 20;

        let result = ballast.with_room(|| {
            if free_bytes_of(&ballast) < needed_bytes { Err(StoreError::Full("no space".into())) } else { Ok(()) }
        });
        result.unwrap();
        assert_eq!(free_bytes_of(&ballast), needed_bytes);
    }

    #[test]
    fn ballast_stays_if_something_other_than_space_has_run_out() {
        let ballast = ballast_with(100 << 20);

        let result = ballast.with_room(|| Err(StoreError::Full("too many open files".into())));
        assert!(matches!(result, Err(StoreError::Full(_))));
        assert_eq!(*ballast.len.lock(), BALLAST_BYTES);
    }
}
