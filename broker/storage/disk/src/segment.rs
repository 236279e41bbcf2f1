//! Closed segments, which take no more appends.
//!
//! A segment's files are opened at the first read, and the [`OpenSegmentCache`] keeps them
//! open for further reads.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use lockgate_log::descriptors::Descriptors;
use lockgate_log::store::Offset;
use parking_lot::Mutex;

use super::batch::HeaderScanner;
use super::fs::{DataFile, FileSystem, ReadMode};
use super::index::{IndexFiles, OffsetEntry, SegmentIndex, newest_timestamp};

/// Closed segments that are kept open for reads, in the whole store. Each needs three file descriptors, so there are
/// fewer if the process may open few files.
const MAX_OPEN_SEGMENTS: u64 = 128;
/// The process's limit of file descriptors is divided by this, so that open segments use under 5% of them (3 in 64).
const DESCRIPTOR_LIMIT_PER_OPEN_SEGMENT: u64 = 64;

/// Maximum size of a segment: index files have signed positions of 32 bits, like Kafka's.
pub(super) const MAX_SEGMENT_BYTES: u64 = i32::MAX as u64;

pub(super) const LOG_EXTENSION: &str = "log";
pub(super) const INDEX_EXTENSION: &str = "index";
pub(super) const TIME_INDEX_EXTENSION: &str = "timeindex";

/// The path of a segment's file: `<folder>/<base offset, 20 digits>.<extension>`.
pub(super) fn file_path(folder: &Path, base_offset: Offset, extension: &str) -> PathBuf {
    folder.join(format!("{base_offset:020}.{extension}"))
}

/// Base offset in a file name of [`file_path`]; `None` for another extension.
pub(super) fn base_of(name: &str, extension: &str) -> Option<Offset> {
    let digits = name.strip_suffix(extension)?.strip_suffix('.')?;
    if digits.len() != 20 {
        return None;
    }
    let base_offset: Offset = digits.parse().ok()?;
    if base_offset >= 0 { Some(base_offset) } else { None }
}

pub(super) fn damage_error(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

/// A closed segment.
pub(super) struct LocalSegment {
    pub(super) base_offset: Offset,
    /// Base offset of the next segment.
    pub(super) end: Offset,
    pub(super) len: u64,
    pub(super) max_timestamp: i64,
    /// Whether the file may have [preallocated](super::preallocation) zeros after `len`, until its index is written.
    pub(super) is_preallocated: bool,
    folder: PathBuf,
    /// The index, until its files are durable.
    unwritten_index: Mutex<Option<Arc<SegmentIndex>>>,
    /// The open files, for as long as a reader or the [`OpenSegmentCache`] holds them.
    open_files: Mutex<Weak<OpenSegment>>,
}

/// The open file of a closed segment, and its index.
pub(super) struct OpenSegment {
    pub(super) file: Arc<dyn DataFile>,
    index: IndexSource,
}

enum IndexSource {
    Memory(Arc<SegmentIndex>),
    Files(IndexFiles),
}

impl LocalSegment {
    /// A segment that was just closed, with its index in memory.
    pub(super) fn closed(folder: &Path, end: Offset, len: u64, index: Arc<SegmentIndex>) -> Self {
        Self {
            base_offset: index.base_offset(),
            end,
            len,
            max_timestamp: index.max_timestamp(),
            is_preallocated: false,
            folder: folder.to_owned(),
            unwritten_index: Mutex::new(Some(index)),
            open_files: Mutex::new(Weak::new()),
        }
    }

    /// A segment on the disk. Its index is built again if the index files are missing or damaged.
    pub(super) fn load(fs: &dyn FileSystem, folder: &Path, base_offset: Offset, end: Offset) -> io::Result<Self> {
        let file = fs.open(&file_path(folder, base_offset, LOG_EXTENSION))?;
        let len = file.size()?;

        // Only the largest timestamp is read now. The files are checked at the first read of the segment.
        let stored_timestamp =
            fs.open(&file_path(folder, base_offset, TIME_INDEX_EXTENSION)).and_then(|times| newest_timestamp(&*times));
        let (rebuilt_index, max_timestamp) = match stored_timestamp {
            Ok(timestamp) => (None, timestamp),
            Err(_) => {
                let index = Arc::new(index_of(&*file, base_offset, len)?);
                (Some(index.clone()), index.max_timestamp())
            }
        };

        let unwritten_index = Mutex::new(rebuilt_index);
        let open_files = Mutex::new(Weak::new());
        Ok(Self {
            base_offset,
            end,
            len,
            max_timestamp,
            is_preallocated: false,
            folder: folder.to_owned(),
            unwritten_index,
            open_files,
        })
    }

    /// Opens the files for reads. With [`ReadMode::CacheOnly`], returns `WouldBlock` unless they are open already.
    pub(super) fn open(
        &self,
        fs: &dyn FileSystem,
        cache: &OpenSegmentCache,
        mode: ReadMode,
    ) -> io::Result<Arc<OpenSegment>> {
        let mut weak_segment = match mode {
            ReadMode::Blocking => self.open_files.lock(),
            // Another reader may hold the lock while it waits for the disk.
            ReadMode::CacheOnly => self.open_files.try_lock().ok_or(io::ErrorKind::WouldBlock)?,
        };
        if let Some(open_segment) = weak_segment.upgrade() {
            return Ok(open_segment);
        }
        if mode == ReadMode::CacheOnly {
            return Err(io::ErrorKind::WouldBlock.into());
        }

        let file = fs.open(&file_path(&self.folder, self.base_offset, LOG_EXTENSION))?;
        let index = self.load_index(fs, &*file)?;
        let open_segment = Arc::new(OpenSegment { file, index });
        *weak_segment = Arc::downgrade(&open_segment);
        cache.keep(open_segment.clone());
        Ok(open_segment)
    }

    /// Takes the files out of the cache, so that they are closed when the running reads end. A deleted file keeps its disk
    /// space until then.
    pub(super) fn close_files(&self, cache: &OpenSegmentCache) {
        let open_segment = self.open_files.lock().upgrade();
        if let Some(open_segment) = open_segment {
            cache.segments.lock().retain(|cached| !Arc::ptr_eq(cached, &open_segment));
        }
    }

    /// Returns the index in memory, or else the index files. If these are unusable, it rebuilds the index and keeps it
    /// in memory.
    fn load_index(&self, fs: &dyn FileSystem, log_file: &dyn DataFile) -> io::Result<IndexSource> {
        if let Some(index) = self.unwritten_index() {
            return Ok(IndexSource::Memory(index));
        }
        if let Some(files) = open_index(fs, &self.folder, self.base_offset, self.len) {
            return Ok(IndexSource::Files(files));
        }

        let index = Arc::new(index_of(log_file, self.base_offset, self.len)?);
        *self.unwritten_index.lock() = Some(index.clone());
        Ok(IndexSource::Memory(index))
    }

    /// The index, if its files are not written yet.
    pub(super) fn unwritten_index(&self) -> Option<Arc<SegmentIndex>> {
        self.unwritten_index.lock().clone()
    }

    /// The index files have to be durable.
    pub(super) fn drop_index_from_memory(&self) {
        self.unwritten_index.lock().take();
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }
}

impl OpenSegment {
    /// The position of the last index entry that `matches`. Without such an entry, it is the start of the segment.
    pub(super) fn floor(&self, matches: impl Fn(OffsetEntry) -> bool, mode: ReadMode) -> io::Result<u64> {
        let entry = match &self.index {
            IndexSource::Memory(index) => index.floor(matches),
            IndexSource::Files(files) => files.floor(matches, mode)?,
        };
        Ok(entry.map_or(0, |entry| u64::from(entry.position)))
    }

    /// The first index entry after this byte.
    pub(super) fn next_after(&self, position: u64) -> io::Result<Option<OffsetEntry>> {
        match &self.index {
            IndexSource::Memory(index) => Ok(index.next_after(position)),
            IndexSource::Files(files) => files.next_after(position),
        }
    }

    /// The offset at which a search for the first batch at or after `timestamp` starts.
    pub(super) fn time_floor(&self, timestamp: i64) -> io::Result<Offset> {
        match &self.index {
            IndexSource::Memory(index) => Ok(index.time_floor(timestamp)),
            IndexSource::Files(files) => files.time_floor(timestamp),
        }
    }
}

/// Opens a segment's index files. Returns `None` if they are missing, unreadable or damaged.
fn open_index(fs: &dyn FileSystem, folder: &Path, base_offset: Offset, len: u64) -> Option<IndexFiles> {
    let offsets = fs.open(&file_path(folder, base_offset, INDEX_EXTENSION)).ok()?;
    let times = fs.open(&file_path(folder, base_offset, TIME_INDEX_EXTENSION)).ok()?;
    IndexFiles::open(base_offset, offsets, times, len).ok()?
}

/// Builds an index from batch headers.
pub(super) fn index_of(file: &dyn DataFile, base_offset: Offset, len: u64) -> io::Result<SegmentIndex> {
    let mut index = SegmentIndex::new(base_offset);
    extend_index(&mut index, file, 0, len)?;
    Ok(index)
}

/// Adds the batches of `position..len` to an index.
pub(super) fn extend_index(
    index: &mut SegmentIndex,
    file: &dyn DataFile,
    mut position: u64,
    len: u64,
) -> io::Result<()> {
    let mut scanner = HeaderScanner::new(file, len, ReadMode::Blocking);
    while position < len {
        let Some(header) = scanner.header(position)? else {
            return Err(damage_error(format_args!("no batch at byte {position} of segment {}", index.base_offset())));
        };
        index.add(&header, position);
        position += header.size;
    }
    Ok(())
}

/// Keeps the files of recently read segments open.
pub(super) struct OpenSegmentCache {
    segments: Mutex<VecDeque<Arc<OpenSegment>>>,
    limit: usize,
}

impl Default for OpenSegmentCache {
    fn default() -> Self {
        let affordable_segments = Descriptors::now().limit / DESCRIPTOR_LIMIT_PER_OPEN_SEGMENT;
        Self { segments: Mutex::default(), limit: MAX_OPEN_SEGMENTS.min(affordable_segments) as usize }
    }
}

impl OpenSegmentCache {
    /// Adds a segment, and evicts the oldest one if the cache is full.
    fn keep(&self, segment: Arc<OpenSegment>) {
        let mut cache = self.segments.lock();
        if cache.len() >= self.limit {
            cache.pop_front();
        }
        cache.push_back(segment);
    }
}
