//! The files of a journal's log, as its thread writes them.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::record::{EntryWriter, Record};
use super::{JournalLogSettings, TailId, sync_parent};
use crate::block_entry::padded_len;
use crate::fs::{DataFile, FileSystem, Volume};

pub(super) const ORIGIN_FILE: &str = "origin";
pub(super) const SEGMENT_EXTENSION: &str = ".log";

const FREE_SEGMENT_LIFETIME: Duration = Duration::from_secs(60);
/// While the bucket gets the writes of one segment, the other is written.
const MIN_SEGMENTS: usize = 2;
/// A quarter of the file system stays free, up to this much (bytes), because the operating system may share it.
const MAX_RESERVE_BYTES: u64 = 64 << 20;
const FILL_WRITE_BYTES: usize = 512 << 10;

pub(super) struct Segments {
    fs: Arc<dyn FileSystem>,
    volume: Arc<dyn Volume>,
    folder: PathBuf,
    segment_bytes: u64,
    max_bytes: u64,
    log_id: u64,
    last_entry_sequence: u64,
    last_file_number: u64,
    /// The last one has the newest entry.
    segments: Vec<Segment>,
    /// Where the next entry starts in the last segment. `None` if it has to go to another one.
    next_position: Option<u64>,
    writer: EntryWriter,
}

struct Segment {
    name: String,
    file: Arc<dyn DataFile>,
    /// The last write of each tail in this segment, as long as the bucket may lack it.
    needed_writes: BTreeMap<TailId, u64>,
    last_written: Instant,
}

impl Segments {
    /// Creates the folder with the file `origin`, and no segment yet.
    pub(super) fn create(fs: Arc<dyn FileSystem>, settings: &JournalLogSettings) -> io::Result<Self> {
        let JournalLogSettings { folder, origin, segment_bytes, max_bytes, .. } = settings;
        fs.create_dir(folder)?;
        let volume = fs.lock_volume(folder)?;

        let log_id = rand::random();
        let mut writer = EntryWriter::default();
        writer.begin(padded_len(origin.len()));
        writer.put(origin.as_bytes());
        let file = fs.create(&folder.join(ORIGIN_FILE))?;
        file.write_bytes_at(0, writer.finish(log_id, 0))?;
        file.sync_data()?;
        fs.sync_dir(folder)?;
        sync_parent(&*fs, folder)?;

        Ok(Self {
            fs,
            volume,
            folder: folder.clone(),
            segment_bytes: *segment_bytes,
            max_bytes: *max_bytes,
            log_id,
            last_entry_sequence: 0,
            last_file_number: 0,
            segments: Vec::new(),
            next_position: None,
            writer,
        })
    }

    /// Flushes an entry with these records, which have to include all tails.
    pub(super) fn write(&mut self, records: &[Record]) -> io::Result<()> {
        self.last_entry_sequence += 1;
        let mut writer = std::mem::take(&mut self.writer);
        writer.begin_with(records);
        let result = self.write_entry(writer.finish(self.log_id, self.last_entry_sequence), records);
        self.writer = writer;
        result
    }

    fn write_entry(&mut self, entry: &[u8], records: &[Record]) -> io::Result<()> {
        let len = entry.len() as u64;
        // The position is taken, so that the entry after a failed one goes to another segment.
        let position = match self.next_position.take() {
            Some(position) if position + len <= self.segment_bytes => position,
            // An entry that is larger than a segment extends its file.
            _ => {
                self.begin_segment(records)?;
                0
            }
        };

        let segment = self.segments.last_mut().expect("a segment has begun");
        segment.file.write_bytes_at(position, entry)?;
        segment.last_written = Instant::now();
        for record in records {
            if let Some(last_write) = record.last_write() {
                segment.needed_writes.insert(record.tail, last_write);
            }
        }
        self.next_position = Some(position + len);

        // Without new writes, no further segment may begin for a long time.
        if records.iter().all(|record| record.writes.is_empty()) {
            self.release_writes(records);
        }
        Ok(())
    }

    /// Makes a free segment the last one, or a new one if none is free.
    fn begin_segment(&mut self, records: &[Record]) -> io::Result<()> {
        self.release_writes(records);

        // The segment with the newest entry stays, because that entry says how far the bucket has got. Of the others, the
        // most recent one is chosen, so that spare ones stay unused and are deleted.
        let earlier_segments = &self.segments[..self.segments.len().saturating_sub(1)];
        let segment = match earlier_segments.iter().rposition(|segment| segment.needed_writes.is_empty()) {
            Some(index) => self.segments.remove(index),
            None => self.allocate()?,
        };
        self.segments.push(segment);
        Ok(())
    }

    /// Forgets the writes that the bucket has, and those of tails that have been replaced or forgotten.
    fn release_writes(&mut self, records: &[Record]) {
        let durable_writes: BTreeMap<_, _> =
            records.iter().map(|record| (record.tail, record.last_write_in_bucket)).collect();
        for segment in &mut self.segments {
            segment
                .needed_writes
                .retain(|tail, last_write| durable_writes.get(tail).is_some_and(|durable| *durable < *last_write));
        }
    }

    fn allocate(&mut self) -> io::Result<Segment> {
        // Without this file, no later process could read the segment.
        self.fs.open(&self.folder.join(ORIGIN_FILE)).map_err(|_| files_were_deleted())?;
        self.check_space()?;

        self.last_file_number += 1;
        let name = format!("{}{SEGMENT_EXTENSION}", self.last_file_number);
        match self.create_segment_file(&name) {
            Ok(file) => Ok(Segment { name, file, needed_writes: BTreeMap::new(), last_written: Instant::now() }),
            Err(error) => {
                _ = self.fs.remove_file(&self.folder.join(name));
                Err(error)
            }
        }
    }

    /// Fills a file with zeros, so that a flush has no metadata to write.
    fn create_segment_file(&self, name: &str) -> io::Result<Arc<dyn DataFile>> {
        let path = self.folder.join(name);
        let file = self.fs.create(&path)?;
        let zeros = vec![0; FILL_WRITE_BYTES.min(self.segment_bytes as usize)];
        for position in (0..self.segment_bytes).step_by(zeros.len()) {
            file.write_bytes_at(position, &zeros)?;
        }
        file.sync_data()?;
        file.drop_cache(0)?;

        self.fs.sync_dir(&self.folder)?;
        self.fs.open_durable(&path)
    }

    fn check_space(&self) -> io::Result<()> {
        let used_bytes = self.segments.len() as u64 * self.segment_bytes;
        if used_bytes >= self.max_bytes {
            let reason = format!("it has {} MiB of writes that the bucket lacks", used_bytes >> 20);
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }

        let space = self.volume.space()?;
        if space.free < self.segment_bytes + MAX_RESERVE_BYTES.min(space.total / 4) {
            let reason =
                format!("only {} of {} MiB are free; enlarge the file system", space.free >> 20, space.total >> 20);
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        Ok(())
    }

    /// Deletes spare segments. Fails if a file was deleted by someone else, because writes to it would still succeed.
    pub(super) fn check(&mut self) -> io::Result<()> {
        let names = match self.fs.read_dir(&self.folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let count = self.segments.len();
        let has_origin = names.iter().any(|name| name == ORIGIN_FILE);
        self.segments.retain(|segment| has_origin && names.contains(&segment.name));
        if !has_origin || self.segments.len() < count {
            self.next_position = None;
            return Err(files_were_deleted());
        }

        while self.segments.len() > MIN_SEGMENTS
            && let Some(index) = self.segments[..self.segments.len() - 1].iter().position(Segment::is_spare)
        {
            let segment = self.segments.remove(index);
            self.fs.remove_file(&self.folder.join(segment.name))?;
        }
        Ok(())
    }
}

impl Segment {
    fn is_spare(&self) -> bool {
        self.needed_writes.is_empty() && self.last_written.elapsed() >= FREE_SEGMENT_LIFETIME
    }
}

pub(super) fn files_were_deleted() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "its files were deleted; restart the broker")
}
