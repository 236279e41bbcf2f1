//! A file of zeros that the store shortens when another program has filled the volume: a start, retention and the deletion of a
//! topic have to write a little before they free anything.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_log::store::StoreError;
use parking_lot::Mutex;

use super::fs::{FileSystem, Volume};

const BALLAST_FILE: &str = "ballast";
const BALLAST_BYTES: u64 = 8 << 20;
/// Bytes that are released at a time. They are few, because the other program may take what is left over.
const STEP_BYTES: u64 = 512 << 10;

pub(super) struct Ballast {
    fs: Arc<dyn FileSystem>,
    volume: Arc<dyn Volume>,
    path: PathBuf,
    reserve_bytes: u64,
    /// Length of the file; locked while it changes.
    len: Mutex<u64>,
}

impl Ballast {
    pub(super) fn new(fs: Arc<dyn FileSystem>, volume: Arc<dyn Volume>, data: &Path, reserve_bytes: u64) -> Self {
        let path = data.join(BALLAST_FILE);
        let len = Mutex::new(fs.open(&path).and_then(|file| file.size()).unwrap_or(0));
        Self { fs, volume, path, reserve_bytes, len }
    }

    /// Fills the file up if there is space. A store with a small reserve has no ballast: records would use up what it releases.
    pub(super) fn fill(&self) {
        let mut len = self.len.lock();
        if *len >= BALLAST_BYTES || self.reserve_bytes < BALLAST_BYTES {
            return;
        }

        let has_space = self.volume.space().is_ok_and(|space| space.free >= 2 * BALLAST_BYTES);
        if has_space && let Err(error) = self.write_zeros(&mut len) {
            tracing::warn!(path = %self.path.display(), %error, "ballast file not written");
        }
    }

    fn write_zeros(&self, len: &mut u64) -> io::Result<()> {
        let file = if *len == 0 { self.fs.create(&self.path) } else { self.fs.open(&self.path) }?;
        let zeros = vec![0; STEP_BYTES as usize];
        while *len < BALLAST_BYTES {
            file.write_at(*len, [&zeros, &[]])?;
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

    /// Repeats a change that fails on a full volume, while there is space to release.
    pub(super) fn with_room(&self, change: impl Fn() -> Result<(), StoreError>) -> Result<(), StoreError> {
        loop {
            match change() {
                Err(StoreError::Full(_)) if self.make_room() => {}
                result => return result,
            }
        }
    }

    /// Frees some space if the volume is full. Returns whether it did.
    pub(super) fn make_room(&self) -> bool {
        let mut len = self.len.lock();
        if *len == 0 || !self.volume.space().is_ok_and(|space| space.free < STEP_BYTES / 2) {
            return false;
        }

        *len = len.saturating_sub(STEP_BYTES);
        let released = self.shorten(*len);
        match &released {
            Ok(()) => tracing::warn!(left_bytes = *len, "data volume full: ballast file shortened"),
            Err(error) => tracing::warn!(%error, "data volume full: ballast file not shortened"),
        }
        released.is_ok()
    }
}
