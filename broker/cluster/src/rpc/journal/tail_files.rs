//! The files in which this broker, as a *journal member*, keeps the *tail* of another broker's database (*shard*): the
//! writes that the bucket does not have yet. They are `header`, and numbered segment files of equal size. Records and
//! segments here are not Kafka's.
//!
//! The *stream* is all records in a row, one for each write. Segment file `n` has the bytes from `n * SEGMENT_BYTES`
//! on. The header says which range of the stream, `start..end`, has the writes that the bucket may still lack. Its
//! field `durable` is the sequence number of the write just before that range.
//!
//! Records are written before the header that covers them, so a process that ends in between leaves valid files.
//! Segment files that lie wholly before `start` are *spare*: they are reused for new records, or deleted by
//! [`TailFiles::shrink`].
//!
//! Example with records of 400 KiB and segments of 512 KiB:
//!
//! | Event                         | `durable` | `start..end` (KiB) | Segment files             |
//! |-------------------------------|-----------|--------------------|---------------------------|
//! | The writes 11 to 13 arrive    | 10        | 0..1200            | 0, 1, 2                   |
//! | The bucket has write 12       | 12        | 800..1200          | 0 (spare), 1, 2           |
//! | Write 14 arrives              | 12        | 800..1600          | 1, 2, 3 (0 was renamed)   |
//! | The bucket has write 14       | 14        | 1600..1600         | 1 and 2 (spare), 3        |
//! | `shrink`                      | 14        | 2048..2048         | none                      |

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use lockgate_cluster_state::journal::{InheritedTail, Sequence, TailHeader};
use thiserror::Error;

use crate::rpc::wire::proto::JournalWrite;

const HEADER: &str = "header";
/// Size of a segment file (bytes). It is small, because the first file of each shard is partly filled with writes that
/// are no longer needed.
pub(super) const SEGMENT_BYTES: u64 = 512 << 10;
/// A quarter of the file system stays free, up to this much (bytes). systemd stops working when `/run` is full.
const MAX_RESERVE_BYTES: u64 = 64 << 20;

/// Why the files of an earlier process cannot be used.
#[derive(Debug, Error)]
pub(super) enum UnusableFiles {
    #[error("a file is missing, too short or unreadable: {0}")]
    Unreadable(#[from] io::Error),
    #[error("a file is damaged")]
    Damaged,
    #[error("they are from another boot, cluster or bucket, or the bucket was restored: {}", String::from_utf8_lossy(.0))]
    OtherOrigin(Bytes),
}

/// Writes the files of one shard. Even if the process crashes, they have each write that [`keep`](Self::keep) has
/// confirmed.
pub(super) struct TailFiles {
    header: TailHeader,
    header_file: File,
    /// The position in the stream at which each kept record ends, oldest record first.
    ends: VecDeque<u64>,
    stream: BufWriter<Segments>,
}

/// Writes the stream, and goes on to the next segment file whenever one is full.
struct Segments {
    folder: PathBuf,
    /// The position in the stream at which the next byte is written.
    position: u64,
    /// The segment file that was written last, unless it has been closed.
    current: Option<File>,
    /// The number of the oldest segment file that exists.
    oldest: u64,
    /// The number of the first segment that the stored header refers to. The files from `oldest` up to before this one are spare.
    /// Overwriting one of them takes a third of the CPU time of filling a new file.
    first_needed: u64,
}

impl TailFiles {
    pub(super) fn create(folder: PathBuf, header: TailHeader) -> io::Result<Self> {
        // Without this check, a member with a full folder would count as a copy of the journal until its first write
        // fails.
        check_space(folder.parent().unwrap_or(&folder))?;
        fs::create_dir(&folder)?;
        let header_file = File::create_new(folder.join(HEADER))?;
        header_file.write_all_at(&header.encode(), 0)?;
        let stream = BufWriter::new(Segments { folder, position: 0, current: None, oldest: 0, first_needed: 0 });
        Ok(Self { header, header_file, ends: VecDeque::new(), stream })
    }

    /// Forgets the writes up to `durable`, which the bucket has, and appends the `writes` that continue the sequence.
    /// Returns the sequence number of the last write. Must not be called again after an error.
    pub(super) fn keep(&mut self, durable: Sequence, writes: &[JournalWrite]) -> io::Result<Sequence> {
        if durable > self.header.durable {
            self.trim(durable)?;
        }

        let mut has_appended = false;
        for JournalWrite { sequence, write } in writes {
            // A repeated write, or one after a gap, is skipped. The result shows the caller how far the files reach.
            let next_sequence = self.last() + 1;
            if *sequence == next_sequence {
                self.append_record(*sequence, write)?;
                has_appended = true;
            }
        }

        if has_appended {
            self.stream.flush()?;
            self.write_header()?;
        }
        Ok(self.last())
    }

    /// Adds the record of a write to the buffered stream, and to the header in memory.
    fn append_record(&mut self, sequence: Sequence, write: &[u8]) -> io::Result<()> {
        // The prefix has the write's length and checksum.
        let prefix = TailHeader::record_prefix(sequence, write);
        self.stream.write_all(&prefix)?;
        self.stream.write_all(write)?;
        self.header.end += (prefix.len() + write.len()) as u64;
        self.ends.push_back(self.header.end);
        Ok(())
    }

    /// The sequence number of the last write. The kept records follow the last durable write without a gap.
    fn last(&self) -> Sequence {
        self.header.durable + self.ends.len() as Sequence
    }

    /// Moves the start of the stream past the records up to `durable`.
    fn trim(&mut self, durable: Sequence) -> io::Result<()> {
        // Writes to a deleted file succeed, so only the link count shows that it is gone.
        if self.header_file.metadata()?.nlink() == 0 {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the files were deleted"));
        }

        // The bucket may be ahead of this member. In that case, all kept records are flushed.
        let last_flushed_write = durable.min(self.last());
        let flushed_records = (last_flushed_write - self.header.durable) as usize;
        if flushed_records > 0 {
            self.header.start = self.ends[flushed_records - 1];
            self.ends.drain(..flushed_records);
        }
        self.header.durable = durable;
        self.write_header()
    }

    /// Deletes the spare segment files, and checks that the folder can take new ones.
    pub(super) fn shrink(&mut self) -> io::Result<()> {
        // Without kept writes, the stream skips to the next segment, so that the current one can be deleted too.
        let has_open_segment = self.stream.get_ref().current.is_some();
        if self.ends.is_empty() && has_open_segment {
            self.skip_to_next_segment()?;
        }

        let segments = self.stream.get_mut();
        segments.delete_spare_files()?;
        // With the header's path, the check also fails if that file was deleted.
        check_space(&segments.folder.join(HEADER))
    }

    /// Closes the current segment file, and lets the stream, which has to be empty, start at the next segment boundary.
    fn skip_to_next_segment(&mut self) -> io::Result<()> {
        let boundary = self.header.end.next_multiple_of(SEGMENT_BYTES);
        self.header.start = boundary;
        self.header.end = boundary;
        self.stream.get_mut().skip_to(boundary);
        self.write_header()
    }

    /// Stores the header. The segments before its `start` become spare only now, because the previously stored header
    /// may have referred to them.
    fn write_header(&mut self) -> io::Result<()> {
        self.header_file.write_all_at(&self.header.encode(), 0)?;
        self.stream.get_mut().mark_spare_before(self.header.start);
        Ok(())
    }
}

impl Segments {
    /// Closes the current file. The next byte is written at `boundary`, which is the start of a segment.
    fn skip_to(&mut self, boundary: u64) {
        self.current = None;
        self.position = boundary;
    }

    /// Makes the files spare that lie wholly before this position in the stream.
    fn mark_spare_before(&mut self, position: u64) {
        self.first_needed = position / SEGMENT_BYTES;
    }

    fn delete_spare_files(&mut self) -> io::Result<()> {
        let spare_segments = self.oldest..self.first_needed;
        self.oldest = self.first_needed;
        for number in spare_segments {
            fs::remove_file(segment(&self.folder, number))?;
        }
        Ok(())
    }

    /// Opens the segment file for `position`: a renamed spare file if there is one, or else a new file.
    fn open_next(&mut self) -> io::Result<File> {
        let path = segment(&self.folder, self.position / SEGMENT_BYTES);
        let has_spare_file = self.oldest < self.first_needed;
        if has_spare_file {
            fs::rename(segment(&self.folder, self.oldest), &path)?;
            self.oldest += 1;
            return File::options().write(true).open(path);
        }
        check_space(&self.folder)?;
        File::create_new(path)
    }
}

impl Write for Segments {
    /// Writes as many of the bytes as fit into the segment file at `position`.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let offset = self.position % SEGMENT_BYTES;
        let starts_segment = offset == 0;
        let file = match self.current.take() {
            Some(file) if !starts_segment => file,
            // The previous file is full, or none is open.
            _ => self.open_next()?,
        };

        let room_in_segment = (SEGMENT_BYTES - offset) as usize;
        let len = bytes.len().min(room_in_segment);
        let file = self.current.insert(file);
        file.write_all_at(&bytes[..len], offset)?;
        self.position += len as u64;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Fails if the path is gone, or if its file system has only the reserve left.
fn check_space(path: &Path) -> io::Result<()> {
    let space = rustix::fs::statvfs(path)?;
    let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
    let total_bytes = space.f_blocks.saturating_mul(space.f_frsize);
    let reserve_bytes = MAX_RESERVE_BYTES.min(total_bytes / 4);
    if free_bytes < reserve_bytes {
        let free_mib = free_bytes >> 20;
        let total_mib = total_bytes >> 20;
        let reason = format!("only {free_mib} of {total_mib} MiB are free; enlarge the file system");
        return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
    }
    Ok(())
}

/// The path of a segment file.
fn segment(folder: &Path, number: u64) -> PathBuf {
    folder.join(number.to_string())
}

pub(super) fn read_header(folder: &Path) -> Result<TailHeader, UnusableFiles> {
    TailHeader::decode(fs::read(folder.join(HEADER))?.into()).ok_or(UnusableFiles::Damaged)
}

/// Reads the header and the writes that an earlier process has left in `folder`. Fails unless all of them are intact,
/// and the header has this `origin`, which names the boot, the cluster and the bucket.
pub(super) fn read(folder: &Path, origin: &[u8]) -> Result<(TailHeader, InheritedTail<Bytes>), UnusableFiles> {
    let header = read_header(folder)?;
    if header.origin != origin {
        return Err(UnusableFiles::OtherOrigin(header.origin));
    }

    let records = read_kept_range(folder, &header)?;
    let tail = header.decode_records(records.into()).ok_or(UnusableFiles::Damaged)?;
    Ok((header, tail))
}

/// Reads the header's range of the stream, with one piece from each segment file.
fn read_kept_range(folder: &Path, header: &TailHeader) -> io::Result<Vec<u8>> {
    let mut records = Vec::new();
    let mut position = header.start;
    while position < header.end {
        let offset = position % SEGMENT_BYTES;
        let bytes_read = records.len();
        let len = (SEGMENT_BYTES - offset).min(header.end - position);
        records.resize(bytes_read + len as usize, 0);

        let file = File::open(segment(folder, position / SEGMENT_BYTES))?;
        file.read_exact_at(&mut records[bytes_read..], offset)?;
        position += len;
    }
    Ok(records)
}
