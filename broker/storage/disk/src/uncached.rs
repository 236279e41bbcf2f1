//! Reads from the disk without the page cache. Cached pages would hide damage, and the reads would evict pages that
//! clients need.

use std::fs::{File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use lockgate_log::descriptors::StoredFile;
use lockgate_log::linux;
use parking_lot::Mutex;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::fs::{ReadFile, ReadMode};

/// Alignment of direct reads, in the file and in memory (bytes). At least the block size of common disks.
const BLOCK_BYTES: usize = 4096;

/// A file that is read directly. If the file system does not support that, it is read through the page cache, and new
/// pages are dropped.
pub(super) struct UncachedFile {
    /// A `File` that is included in the broker's count of open file descriptors.
    file: StoredFile,
    bypasses_cache: AtomicBool,
    reused_buffer: Mutex<Vec<u8>>,
}

impl UncachedFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        match OpenOptions::new().read(true).custom_flags(linux::DIRECT.bits() as i32).open(path) {
            Ok(file) => Ok(Self::new(file)),
            // The file system does not support direct reads.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                let file = Self::new(File::open(path)?);
                file.use_cache()?;
                Ok(file)
            }
            Err(error) => Err(error),
        }
    }

    fn new(file: File) -> Self {
        Self { file: file.into(), bypasses_cache: AtomicBool::new(true), reused_buffer: Mutex::default() }
    }

    /// Switches to reads through the page cache.
    fn use_cache(&self) -> io::Result<()> {
        rustix::fs::fcntl_setfl(&self.file, OFlags::empty())?;
        // Read-ahead would fill the cache, too.
        linux::disable_read_ahead(&self.file)?;
        self.bypasses_cache.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Reads the whole blocks around the requested range, copies that range to `buffer`, and returns its length.
    fn read_direct(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let offset_in_block = (position % BLOCK_BYTES as u64) as usize;
        let aligned_len = (offset_in_block + buffer.len()).next_multiple_of(BLOCK_BYTES);

        // Direct reads need an aligned address. The buffer has one block to spare, so that the read can start at one.
        let mut blocks = self.reused_buffer.lock();
        let needed_len = aligned_len + BLOCK_BYTES;
        if blocks.len() < needed_len {
            blocks.resize(needed_len, 0);
        }
        let aligned_start = blocks.as_ptr().align_offset(BLOCK_BYTES);
        let aligned_blocks = &mut blocks[aligned_start..aligned_start + aligned_len];

        let first_block_position = position - offset_in_block as u64;
        let read_len = read_whole_blocks(&self.file, first_block_position, aligned_blocks)?;

        // The file may end inside the requested range, or before it.
        let copied_len = read_len.saturating_sub(offset_in_block).min(buffer.len());
        buffer[..copied_len].copy_from_slice(&aligned_blocks[offset_in_block..offset_in_block + copied_len]);
        Ok(copied_len)
    }

    /// Reads once, and then drops the pages that this read has added to the page cache.
    fn read_through_cache(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        // Probe with one byte. Pages that were cached before may be in use by clients, and are not dropped.
        let was_cached = linux::read_cached(&self.file, &mut [0], position).is_ok();
        let read_len = self.file.read_at(buffer, position)?;
        if !was_cached && let Some(len) = NonZeroU64::new(read_len as u64) {
            linux::drop_pages(&self.file, position, Some(len))?;
        }
        Ok(read_len)
    }
}

/// Fills `blocks`, and returns the number of bytes read. It stops early at the end of the file, which may be within a
/// block.
fn read_whole_blocks(file: &File, position: u64, blocks: &mut [u8]) -> io::Result<usize> {
    let mut filled_len = 0;
    while filled_len < blocks.len() {
        match file.read_at(&mut blocks[filled_len..], position + filled_len as u64) {
            Ok(read_len) => {
                filled_len += read_len;
                let is_end_of_file = read_len == 0 || !read_len.is_multiple_of(BLOCK_BYTES);
                if is_end_of_file {
                    break;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled_len)
}

impl ReadFile for UncachedFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, position: u64, buffer: &mut [u8], _mode: ReadMode) -> io::Result<usize> {
        if self.bypasses_cache.load(Ordering::Relaxed) {
            match self.read_direct(position, buffer) {
                // The disk has larger blocks, or the file system opens files for direct reads without supporting them.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => self.use_cache()?,
                result => return result,
            }
        }

        let mut filled_len = 0;
        while filled_len < buffer.len() {
            match self.read_through_cache(position + filled_len as u64, &mut buffer[filled_len..])? {
                0 => break,
                read_len => filled_len += read_len,
            }
        }
        Ok(filled_len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_range_is_read_with_direct_and_cached_io() {
        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        let path = folder.path().join("file");
        let bytes: Vec<u8> = (0..3 * BLOCK_BYTES + 17).map(|index| (index / 7) as u8).collect();
        std::fs::write(&path, &bytes).expect("written");
        let file = UncachedFile::open(&path).expect("opened");
        for direct in [true, false] {
            if !direct {
                file.use_cache().expect("changed");
            }
            assert_eq!(file.size().expect("a size"), bytes.len() as u64);
            for (position, len) in [
                (0, 1),
                (0, bytes.len()),
                (5, BLOCK_BYTES),
                (BLOCK_BYTES, BLOCK_BYTES),
                (BLOCK_BYTES - 1, 2),
                (3 * BLOCK_BYTES, 100),
            ] {
                let mut buffer = vec![0; len];
                let read = file.read_at(position as u64, &mut buffer, ReadMode::Blocking).expect("read");
                let there = &bytes[position..bytes.len().min(position + len)];
                assert_eq!(&buffer[..read], there, "{len} bytes at {position}, direct: {direct}");
            }
            assert_eq!(file.read_at(1 << 20, &mut [0], ReadMode::Blocking).expect("read"), 0, "past the end");
        }
    }
}
