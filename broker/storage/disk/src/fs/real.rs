//! The files of the operating system.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use lockgate_log::descriptors::{DescriptorPurpose, Descriptors, StoredFile};
use lockgate_log::linux;
use lockgate_log::store::{ByteSource, FileRange, StorageSpace};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, FlockOperation, OFlags};
use rustix::io::Errno;

use super::{DataFile, FileSystem, ReadFile, ReadMode, Volume, extend_with_zeros};
use crate::kernel::{RELIABLE_FSYNC, RELIABLE_SYNCFS};
use crate::uncached::UncachedFile;

/// Largest page size of the supported systems (64 KiB on some arm64 and ppc64 machines).
const LARGEST_PAGE: u64 = 64 << 10;

/// One block at an address that direct writes accept.
#[repr(align(4096))]
struct AlignedBlock([u8; 4096]);

pub struct RealFs;

impl FileSystem for RealFs {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        // Only the broker's user may read records.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        // The store creates only names in UTF-8.
        Ok(fs::read_dir(path)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DataFile>> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)?;
        Ok(Arc::new(RealFile::new(file)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DataFile>> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Arc::new(RealFile::new(file)))
    }

    fn open_durable(&self, path: &Path) -> io::Result<Arc<dyn DataFile>> {
        // Some file systems refuse direct access when a file is opened, others at the first write.
        open_with_dsync(path, linux::DIRECT).or_else(|_| open_with_dsync(path, OFlags::empty()))
    }

    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn ReadFile>> {
        Ok(Arc::new(UncachedFile::open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn allows_open(&self, purpose: DescriptorPurpose) -> bool {
        Descriptors::now().allow(purpose)
    }

    fn lock_volume(&self, data: &Path) -> io::Result<Arc<dyn Volume>> {
        let lock = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(data.join(".lock"))?;
        rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive)?;

        if !RELIABLE_FSYNC.is_reached() {
            tracing::warn!("kernel older than Linux 4.13: it may not report a failed write to the disk; upgrade it");
        }
        Ok(Arc::new(RealVolume { folder: File::open(data)?, lock: Mutex::new(Some(lock)) }))
    }
}

/// Opens a file with `O_DSYNC` and `flags`. Writes zeros to its first block, to find out whether writes work with these
/// flags.
fn open_with_dsync(path: &Path, flags: OFlags) -> io::Result<Arc<dyn DataFile>> {
    static ZEROS: AlignedBlock = AlignedBlock([0; 4096]);

    // The flag comes from libc, because on Linux rustix's `OFlags::DSYNC` is really `O_SYNC`. With that, each write
    // would wait for the file system's journal.
    let flags = flags.bits() as i32 | libc::O_DSYNC;
    let file = OpenOptions::new().read(true).write(true).custom_flags(flags).open(path)?;
    let file = RealFile(Arc::new(file.into()));
    file.write_bytes_at(0, &ZEROS.0)?;
    Ok(Arc::new(file))
}

struct RealVolume {
    /// Opened before the first write: syncfs reports only errors after its descriptor was opened.
    folder: File,
    /// The locked `.lock` file. Closing it releases the lock.
    lock: Mutex<Option<File>>,
}

impl Volume for RealVolume {
    fn sync(&self) -> io::Result<()> {
        Ok(linux::sync_file_system(&self.folder)?)
    }

    fn is_sync_reliable(&self) -> bool {
        RELIABLE_SYNCFS.is_reached()
    }

    fn space(&self) -> io::Result<StorageSpace> {
        let stat = rustix::fs::fstatvfs(&self.folder)?;
        // `f_bavail` counts the blocks that are free for users other than root, and `f_frsize` is their size.
        Ok(StorageSpace { free: stat.f_bavail * stat.f_frsize, total: stat.f_blocks * stat.f_frsize })
    }

    fn unlock(&self) {
        self.lock.lock().take();
    }
}

struct RealFile(Arc<StoredFile>);

impl RealFile {
    fn new(file: File) -> Self {
        // Turn off updates of the access time, which make even cached reads wait for the file system's journal.
        // An error is ignored, because only the file's owner may set this flag.
        _ = rustix::fs::fcntl_setfl(&file, linux::NO_ACCESS_TIME);
        Self(Arc::new(file.into()))
    }
}

impl ReadFile for RealFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, position: u64, buffer: &mut [u8], mode: ReadMode) -> io::Result<usize> {
        let mut filled_len = 0;
        while filled_len < buffer.len() {
            let read_position = position + filled_len as u64;
            let rest = &mut buffer[filled_len..];
            let result = match mode {
                ReadMode::CacheOnly => linux::read_cached(&*self.0, rest, read_position),
                ReadMode::Blocking => rustix::io::pread(&*self.0, rest, read_position),
            };

            match result {
                Ok(0) => break,
                Ok(read_len) => filled_len += read_len,
                Err(Errno::INTR) => {}
                // Some file systems, and some emulated systems, do not support reads from the cache alone.
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => return Err(io::ErrorKind::WouldBlock.into()),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(filled_len)
    }
}

impl DataFile for RealFile {
    fn write_at(&self, position: u64, parts: [&[u8]; 2]) -> io::Result<()> {
        let [head, rest] = parts;
        let total_len = head.len() + rest.len();

        let mut written_len = 0;
        while written_len < total_len {
            // A short write may have ended in either part.
            let unwritten_head = head.get(written_len..).unwrap_or(&[]);
            let unwritten_rest = &rest[written_len.saturating_sub(head.len())..];
            let slices = [IoSlice::new(unwritten_head), IoSlice::new(unwritten_rest)];
            match rustix::io::pwritev(&*self.0, &slices, position + written_len as u64) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(len) => written_len += len,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(&*self.0, FallocateFlags::empty(), 0, len) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => extend_with_zeros(self, len),
            result => Ok(result?),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn drop_cache(&self, position: u64) -> io::Result<()> {
        // The kernel drops only whole pages. Without a length, it drops them up to the end of the file.
        let page_start = position - position % LARGEST_PAGE;
        Ok(linux::drop_pages(&*self.0, page_start, None)?)
    }

    fn byte_source(&self, position: u64, len: usize) -> io::Result<ByteSource> {
        Ok(ByteSource::File(FileRange { file: self.0.clone(), position, len }))
    }
}
