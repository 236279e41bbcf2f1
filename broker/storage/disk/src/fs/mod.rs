//! All file access of the local store, so that tests can replace the disk by a simulated one.
//!
//! Nothing is durable before a sync: bytes by [`DataFile::sync_data`], names (creates, renames, removals) by
//! [`FileSystem::sync_dir`], both by [`Volume::sync`].

mod real;

use std::io;
use std::path::Path;
use std::sync::Arc;

use lockgate_log::descriptors::DescriptorPurpose;
use lockgate_log::store::{ByteSource, StorageSpace};

pub use self::real::RealFs;
pub use super::preallocation::Preallocation;

const ZEROS_PER_WRITE: u64 = 512 << 10;

/// Files and folders by name.
pub trait FileSystem: Send + Sync + 'static {
    /// Creates a folder and its parents, unless they exist.
    fn create_dir(&self, path: &Path) -> io::Result<()>;
    /// Names in a folder, in any order.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Creates an empty file, or truncates an existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DataFile>>;
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DataFile>>;
    /// Opens a preallocated file whose writes are durable when they return, and overwrites its first block with zeros.
    /// Positions, lengths and addresses of writes have to be multiples of 4096.
    fn open_durable(&self, path: &Path) -> io::Result<Arc<dyn DataFile>>;
    /// Opens a file to read it from the disk, without filling the page cache.
    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn ReadFile>> {
        Ok(self.open(path)?)
    }
    /// Renames atomically, and replaces a file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty folder.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Makes all creates, renames and removals in the folder durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Whether enough file descriptors are free for this purpose. Files that are necessary are opened without asking.
    fn allows_open(&self, _purpose: DescriptorPurpose) -> bool {
        true
    }
    fn preallocation(&self) -> Preallocation {
        Preallocation::of_this_kernel()
    }
    /// Locks a data folder exclusively. `WouldBlock` if another process has the lock.
    fn lock_volume(&self, data: &Path) -> io::Result<Arc<dyn Volume>>;
}

/// The file system of a locked data folder.
pub trait Volume: Send + Sync + 'static {
    /// Makes all earlier writes durable: bytes and names.
    fn sync(&self) -> io::Result<()>;
    /// Whether a successful [`Self::sync`] proves that. If not, it only saves time, and each file needs a sync of its own.
    fn is_sync_reliable(&self) -> bool;
    fn space(&self) -> io::Result<StorageSpace>;
    /// Releases the lock; `sync` and `space` still work.
    fn unlock(&self);
}

/// Whether a read may wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// Waits for the disk if necessary.
    Blocking,
    /// Fails with `WouldBlock` if the bytes are not in the page cache or not in the file, so that an async worker can
    /// try the read.
    CacheOnly,
}

pub trait ReadFile: Send + Sync {
    /// Length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Reads up to `buffer.len()` bytes; fewer only at the end of the file.
    fn read_at(&self, position: u64, buffer: &mut [u8], mode: ReadMode) -> io::Result<usize>;
}

pub trait DataFile: ReadFile + 'static {
    /// Writes both parts, one after the other, from `position` on.
    fn write_at(&self, position: u64, parts: [&[u8]; 2]) -> io::Result<()>;
    fn write_bytes_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(position, [bytes, &[]])
    }
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Takes disk space for the first `len` bytes, and adds zeros if the file is shorter.
    fn allocate(&self, len: u64) -> io::Result<()> {
        extend_with_zeros(self, len)
    }
    /// Makes bytes and length durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Drops clean cached pages from `position` on, so that reads return what the disk has.
    fn drop_cache(&self, position: u64) -> io::Result<()>;
    /// A range of the file that can be sent without copying.
    fn byte_source(&self, position: u64, len: usize) -> io::Result<ByteSource>;
}

fn extend_with_zeros(file: &(impl DataFile + ?Sized), len: u64) -> io::Result<()> {
    let zeros = vec![0; ZEROS_PER_WRITE as usize];
    let mut position = file.size()?;
    while position < len {
        let part_len = (len - position).min(ZEROS_PER_WRITE);
        file.write_bytes_at(position, &zeros[..part_len as usize])?;
        position += part_len;
    }
    Ok(())
}

/// Fills the buffer, or returns `UnexpectedEof`.
pub(super) fn read_exact_at(file: &dyn ReadFile, position: u64, buffer: &mut [u8]) -> io::Result<()> {
    match file.read_at(position, buffer, ReadMode::Blocking)? {
        read if read == buffer.len() => Ok(()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Reads the whole file, if it has at most `limit` bytes.
pub(super) fn read_whole(file: &dyn DataFile, limit: u64) -> io::Result<Vec<u8>> {
    let len = file.size()?;
    if len > limit {
        return Err(io::Error::other(format!("the file has {len} bytes, more than the {limit} expected")));
    }
    let mut bytes = vec![0; len as usize];
    read_exact_at(file, 0, &mut bytes)?;
    Ok(bytes)
}
