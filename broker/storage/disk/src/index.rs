//! Sparse indexes of a segment in Kafka's file format: offset to position, and timestamp to offset.
//!
//! The indexes of the active segment are in memory. Those of closed segments are searched in their files, so that they
//! need no memory. An index only tells where a search starts; its positions are always starts of batches.

use std::io;
use std::sync::Arc;

use lockgate_log::store::Offset;

use super::batch::StoredBatchHeader;
use super::fs::{DataFile, ReadMode, read_whole};

/// Bytes of records per index entry, like Kafka's `index.interval.bytes`.
const INTERVAL_BYTES: u64 = 4096;
const OFFSET_ENTRY_LEN: usize = 8;
const TIME_ENTRY_LEN: usize = 12;
/// Largest valid index file: more than a 2 GiB segment needs with an entry every [`INTERVAL_BYTES`] bytes.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// The largest timestamp of a segment without records.
const NO_TIMESTAMP: i64 = -1;

/// Position of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetEntry {
    pub(super) relative_offset: u32,
    pub(super) position: u32,
}

/// An entry of the time index: no record up to the batch at `relative_offset` (inclusive) has a later timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimeEntry {
    pub(super) timestamp: i64,
    pub(super) relative_offset: u32,
}

impl TimeEntry {
    const NO_RECORDS: Self = Self { timestamp: NO_TIMESTAMP, relative_offset: 0 };

    fn encode(&self, output: &mut Vec<u8>) {
        output.extend_from_slice(&self.timestamp.to_be_bytes());
        output.extend_from_slice(&self.relative_offset.to_be_bytes());
    }
}

pub(super) struct EncodedIndex {
    /// The `.index` file.
    pub(super) offsets: Vec<u8>,
    /// The `.timeindex` file.
    pub(super) times: Vec<u8>,
}

#[derive(Clone, Debug)]
pub(super) struct SegmentIndex {
    base_offset: Offset,
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    max_time_entry: TimeEntry,
}

impl SegmentIndex {
    pub(super) fn new(base_offset: Offset) -> Self {
        Self { base_offset, offsets: Vec::new(), times: Vec::new(), max_time_entry: TimeEntry::NO_RECORDS }
    }

    pub(super) fn base_offset(&self) -> Offset {
        self.base_offset
    }

    pub(super) fn max_timestamp(&self) -> i64 {
        self.max_time_entry.timestamp
    }

    /// Adds the batch at `position`. Batches are added in their order.
    pub(super) fn add(&mut self, header: &StoredBatchHeader, position: u64) {
        let relative_offset = (header.base_offset - self.base_offset) as u32;
        if header.max_timestamp > self.max_time_entry.timestamp {
            self.max_time_entry = TimeEntry { timestamp: header.max_timestamp, relative_offset };
        }

        let needs_entry = self.offsets.last().is_none_or(|last| position - u64::from(last.position) >= INTERVAL_BYTES);
        if needs_entry {
            self.offsets.push(OffsetEntry { relative_offset, position: position as u32 });
            self.add_time_entry();
        }
    }

    /// Whether the largest timestamp is later than the last entry of the time index.
    fn lacks_time_entry(&self) -> bool {
        self.max_time_entry.timestamp > self.times.last().map_or(NO_TIMESTAMP, |last| last.timestamp)
    }

    fn add_time_entry(&mut self) {
        if self.lacks_time_entry() {
            self.times.push(self.max_time_entry);
        }
    }

    /// Finds the last entry that `matches` by binary search. All matching entries have to come before all others.
    pub(super) fn floor(&self, matches: impl Fn(OffsetEntry) -> bool) -> Option<OffsetEntry> {
        let matching_count = self.offsets.partition_point(|entry| matches(*entry));
        self.offsets[..matching_count].last().copied()
    }

    /// The first entry after this byte.
    pub(super) fn next_after(&self, position: u64) -> Option<OffsetEntry> {
        let next_index = self.offsets.partition_point(|entry| u64::from(entry.position) <= position);
        self.offsets.get(next_index).copied()
    }

    /// Offset at which a search for the first batch at or after `timestamp` starts.
    pub(super) fn time_floor(&self, timestamp: i64) -> Offset {
        let earlier_count = self.times.partition_point(|entry| entry.timestamp < timestamp);
        let relative_offset = self.times[..earlier_count].last().map_or(0, |entry| entry.relative_offset);
        self.base_offset + i64::from(relative_offset)
    }

    pub(super) fn encode(&self) -> EncodedIndex {
        let mut offsets = Vec::with_capacity(self.offsets.len() * OFFSET_ENTRY_LEN);
        for entry in &self.offsets {
            offsets.extend_from_slice(&entry.relative_offset.to_be_bytes());
            offsets.extend_from_slice(&entry.position.to_be_bytes());
        }

        let mut times = Vec::with_capacity(self.times.len() * TIME_ENTRY_LEN);
        for entry in &self.times {
            entry.encode(&mut times);
        }
        // `newest_timestamp` takes the segment's largest timestamp from the last entry, so it must not be missing.
        if self.lacks_time_entry() {
            self.max_time_entry.encode(&mut times);
        }
        EncodedIndex { offsets, times }
    }

    /// Reads the result of [`SegmentIndex::encode`]. `None` if entries are out of order or beyond `len` bytes.
    pub(super) fn decode(base_offset: Offset, offsets: &[u8], times: &[u8], len: u64) -> Option<Self> {
        let (offsets, []) = offsets.as_chunks::<OFFSET_ENTRY_LEN>() else { return None };
        let (times, []) = times.as_chunks::<TIME_ENTRY_LEN>() else { return None };

        let offsets: Vec<_> = offsets.iter().map(|entry| offset_entry(entry)).collect();
        let times: Vec<_> = times.iter().map(|entry| time_entry(entry)).collect();

        let offsets_ascend = offsets
            .is_sorted_by(|entry, next| entry.relative_offset < next.relative_offset && entry.position < next.position);
        let times_ascend = times.is_sorted_by(|entry, next| {
            entry.timestamp < next.timestamp && entry.relative_offset < next.relative_offset
        });
        // The entries have to start at the first batch, and stay within the segment. Only an empty segment has none.
        let matches_segment = match offsets.first() {
            Some(first) => first.position == 0 && u64::from(offsets[offsets.len() - 1].position) < len,
            None => len == 0 && times.is_empty(),
        };
        let is_valid = offsets_ascend && times_ascend && matches_segment;
        if !is_valid {
            return None;
        }

        let max = times.last().copied().unwrap_or(TimeEntry::NO_RECORDS);
        Some(Self { base_offset, offsets, times, max_time_entry: max })
    }
}

fn offset_entry(bytes: &[u8]) -> OffsetEntry {
    // An entry has two numbers of four bytes each.
    let word = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("four bytes of an entry"));
    OffsetEntry { relative_offset: word(0), position: word(4) }
}

fn time_entry(bytes: &[u8]) -> TimeEntry {
    TimeEntry {
        timestamp: i64::from_be_bytes(bytes[..8].try_into().expect("eight bytes of an entry")),
        relative_offset: u32::from_be_bytes(bytes[8..12].try_into().expect("four bytes of an entry")),
    }
}

/// The index files of a closed segment, which were checked when they were opened.
pub(super) struct IndexFiles {
    base_offset: Offset,
    offsets: Arc<dyn DataFile>,
    offset_entries: usize,
    times: Arc<dyn DataFile>,
    time_entries: usize,
}

impl IndexFiles {
    /// Opens and checks the index files. Returns `None` if they do not match a segment of `len` bytes; then they are
    /// rebuilt.
    pub(super) fn open(
        base_offset: Offset,
        offsets: Arc<dyn DataFile>,
        times: Arc<dyn DataFile>,
        len: u64,
    ) -> io::Result<Option<Self>> {
        let offset_bytes = read_whole(&*offsets, MAX_FILE_BYTES)?;
        let time_bytes = read_whole(&*times, MAX_FILE_BYTES)?;
        let Some(index) = SegmentIndex::decode(base_offset, &offset_bytes, &time_bytes, len) else { return Ok(None) };
        Ok(Some(Self {
            base_offset,
            offsets,
            offset_entries: index.offsets.len(),
            times,
            time_entries: index.times.len(),
        }))
    }

    fn offset_entry(&self, number: usize, mode: ReadMode) -> io::Result<OffsetEntry> {
        let mut bytes = [0; OFFSET_ENTRY_LEN];
        read_entry(&*self.offsets, number * OFFSET_ENTRY_LEN, &mut bytes, mode)?;
        Ok(offset_entry(&bytes))
    }

    fn time_entry(&self, number: usize) -> io::Result<TimeEntry> {
        let mut bytes = [0; TIME_ENTRY_LEN];
        read_entry(&*self.times, number * TIME_ENTRY_LEN, &mut bytes, ReadMode::Blocking)?;
        Ok(time_entry(&bytes))
    }

    /// Like [`SegmentIndex::floor`].
    pub(super) fn floor(
        &self,
        matches: impl Fn(OffsetEntry) -> bool,
        mode: ReadMode,
    ) -> io::Result<Option<OffsetEntry>> {
        let matching_count = partition_point(self.offset_entries, |number| {
            let entry = self.offset_entry(number, mode)?;
            Ok(matches(entry))
        })?;
        if matching_count == 0 {
            return Ok(None);
        }
        self.offset_entry(matching_count - 1, mode).map(Some)
    }

    /// Like [`SegmentIndex::next_after`].
    pub(super) fn next_after(&self, position: u64) -> io::Result<Option<OffsetEntry>> {
        let next_number = partition_point(self.offset_entries, |number| {
            let entry = self.offset_entry(number, ReadMode::Blocking)?;
            Ok(u64::from(entry.position) <= position)
        })?;
        if next_number >= self.offset_entries {
            return Ok(None);
        }
        self.offset_entry(next_number, ReadMode::Blocking).map(Some)
    }

    /// Like [`SegmentIndex::time_floor`].
    pub(super) fn time_floor(&self, timestamp: i64) -> io::Result<Offset> {
        let earlier_count = partition_point(self.time_entries, |number| {
            let entry = self.time_entry(number)?;
            Ok(entry.timestamp < timestamp)
        })?;
        let relative_offset = if earlier_count == 0 { 0 } else { self.time_entry(earlier_count - 1)?.relative_offset };
        Ok(self.base_offset + i64::from(relative_offset))
    }
}

/// The last entry of an `.index` file, unchecked; `None` if the file is empty.
pub(super) fn last_offset_entry(offsets: &dyn DataFile) -> io::Result<Option<OffsetEntry>> {
    let Some(last_position) = offsets.size()?.checked_sub(OFFSET_ENTRY_LEN as u64) else { return Ok(None) };
    let mut bytes = [0; OFFSET_ENTRY_LEN];
    read_entry(offsets, last_position as usize, &mut bytes, ReadMode::Blocking)?;
    Ok(Some(offset_entry(&bytes)))
}

/// The largest timestamp in a `.timeindex` file; -1 if it is empty.
pub(super) fn newest_timestamp(times: &dyn DataFile) -> io::Result<i64> {
    let len = times.size()?;
    if !len.is_multiple_of(TIME_ENTRY_LEN as u64) {
        return Err(io::ErrorKind::InvalidData.into());
    }

    let Some(last_position) = len.checked_sub(TIME_ENTRY_LEN as u64) else { return Ok(NO_TIMESTAMP) };
    let mut bytes = [0; TIME_ENTRY_LEN];
    read_entry(times, last_position as usize, &mut bytes, ReadMode::Blocking)?;
    Ok(time_entry(&bytes).timestamp)
}

fn read_entry(file: &dyn DataFile, position: usize, bytes: &mut [u8], mode: ReadMode) -> io::Result<()> {
    match file.read_at(position as u64, bytes, mode)? {
        read if read == bytes.len() => Ok(()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Like [`slice::partition_point`] for the entry numbers `0..count`, with a predicate that can fail.
fn partition_point(count: usize, matches: impl Fn(usize) -> io::Result<bool>) -> io::Result<usize> {
    let mut low = 0;
    let mut high = count;
    while low < high {
        let middle = low + (high - low) / 2;
        if matches(middle)? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}
