//! Recompresses stored lz4 batches that Kafka's Java client cannot read, when they are fetched: frames whose blocks refer to earlier
//! ones, or that lack the end mark.
//!
//! Appends refuse such [legacy frames](lz4::is_legacy_frame), so this module runs only for a partition whose config has
//! [`may_have_legacy_lz4`](crate::LogConfig::may_have_legacy_lz4). There, a fetch first scans the batch headers for them. If it
//! finds none, the offsets are remembered in [`CheckedLz4Ranges`], so that later fetches skip the scan.

use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::LogError;
use super::codec::{self, Codec, lz4};
use super::handle::PartitionHandle;
use super::header::{BatchHeader, HEADER_LEN, RecordBatches, crc_of};
use super::partition::Partition;
use super::records;
use super::slices::{read_slice_blocking, run_blocking};
use crate::store::{BatchSlice, ByteSource, FileRange, Offset, ReadRange, StoreError};

/// Bytes that are read at a time to find batch headers in a file: one page.
const HEADER_READ_BYTES: usize = 4096;
/// Maximum size of a fetch that is held in memory because some of its batches are recompressed.
const MAX_RECOMPRESSED_BYTES: usize = 1 << 20;
/// At this many checked ranges, all are forgotten. That is rare: consumers read in order, so their ranges merge.
const MAX_CHECKED_RANGES: usize = 1_000;

/// Offsets without legacy lz4 frames, so that stored batches are checked only once after a start.
///
/// For example, a partition is opened with log end 1000, and fetches then scan 0..200 and 500..600.
/// `checked_from` is 1000, and `checked_ranges` has those two ranges. A scan of 200..500 merges them into 0..600.
pub(super) struct CheckedLz4Ranges {
    /// Batches from here on were validated when they were appended.
    checked_from: Offset,
    /// Checked ranges below that, in order and with gaps between them.
    checked_ranges: Mutex<Vec<Range<Offset>>>,
}

impl CheckedLz4Ranges {
    pub(super) fn new(checked_from: Offset) -> Self {
        Self { checked_from, checked_ranges: Mutex::default() }
    }

    /// Whether all of these offsets are known to have no legacy frames.
    pub(crate) fn covers(&self, offsets: &Range<Offset>) -> bool {
        // Only the offsets below `checked_from` need a checked range.
        let end = offsets.end.min(self.checked_from);
        if offsets.start >= end {
            return true;
        }

        // Ranges never touch, so a single one has to cover the offsets: the first that reaches `end`.
        let ranges = self.checked_ranges.lock();
        let index = ranges.partition_point(|range| range.end < end);
        ranges.get(index).is_some_and(|range| range.start <= offsets.start)
    }

    /// Adds a checked range, and merges it with those that it touches.
    fn add(&self, offsets: Range<Offset>) {
        let mut ranges = self.checked_ranges.lock();
        if ranges.len() >= MAX_CHECKED_RANGES {
            ranges.clear();
        }

        let first_touching = ranges.partition_point(|range| range.end < offsets.start);
        let first_beyond = ranges.partition_point(|range| range.start <= offsets.end);
        let mut merged = offsets;
        for range in &ranges[first_touching..first_beyond] {
            merged.start = merged.start.min(range.start);
            merged.end = merged.end.max(range.end);
        }
        ranges.splice(first_touching..first_beyond, [merged]);
    }
}

impl Partition {
    /// Returns `slice`, which the store has returned for `range`, in a form that every client can read.
    pub(super) async fn with_readable_lz4(
        &self,
        handle: &Arc<PartitionHandle>,
        checked_ranges: &CheckedLz4Ranges,
        range: ReadRange,
        slice: BatchSlice,
    ) -> Result<BatchSlice, LogError> {
        let offsets = range.from..slice.next_offset;
        if checked_ranges.covers(&offsets) {
            return Ok(slice);
        }

        let has_legacy_frames = scan_without_blocking(&slice).await.map_err(|error| self.read_error(handle, error))?;
        if !has_legacy_frames {
            checked_ranges.add(offsets);
            return Ok(slice);
        }

        // Recompressed batches are held in memory, so read again with a lower limit.
        let smaller_range = ReadRange { max_bytes: range.max_bytes.min(MAX_RECOMPRESSED_BYTES), ..range };
        let smaller_slice = self.read(handle, smaller_range).await?;
        let result = run_blocking(move || recompress_legacy_lz4(smaller_slice, &smaller_range)).await;
        result.map_err(|error| self.read_error(handle, error))
    }
}

/// Runs [`has_legacy_lz4`], on a blocking thread if it has to read files.
async fn scan_without_blocking(slice: &BatchSlice) -> Result<bool, StoreError> {
    // Headers in memory are checked faster than another thread wakes up.
    let is_in_memory = slice.pieces.iter().all(|piece| matches!(piece, ByteSource::Memory(_)));
    if is_in_memory {
        return has_legacy_lz4(slice).map_err(read_failed);
    }

    let slice = slice.clone();
    run_blocking(move || has_legacy_lz4(&slice).map_err(read_failed)).await
}

fn read_failed(error: io::Error) -> StoreError {
    StoreError::Rejected(format!("cannot read batch headers of a segment: {error}").into())
}

fn has_legacy_lz4(slice: &BatchSlice) -> io::Result<bool> {
    for piece in &slice.pieces {
        let has_legacy_frame = match piece {
            ByteSource::Memory(bytes) => {
                RecordBatches::new(bytes).flatten().any(|(header, batch)| is_legacy_lz4(&header, batch))
            }
            ByteSource::File(range) => has_legacy_lz4_in_file(range)?,
        };
        if has_legacy_frame {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads the beginnings of a file range's batches in order. Small batches share one read.
/// Positions count bytes from the start of the range.
struct BatchPrefixReader<'a> {
    range: &'a FileRange,
    buffer: [u8; HEADER_READ_BYTES],
    /// The positions whose bytes are in `buffer`.
    buffered: Range<usize>,
}

impl<'a> BatchPrefixReader<'a> {
    fn new(range: &'a FileRange) -> Self {
        Self { range, buffer: [0; HEADER_READ_BYTES], buffered: 0..0 }
    }

    /// The bytes from `batch_start` on: at least a header and the start of an lz4 frame, unless the range ends first.
    fn prefix_at(&mut self, batch_start: usize) -> io::Result<&[u8]> {
        let needed_end = (batch_start + HEADER_LEN + lz4::LEGACY_CHECK_PREFIX_LEN).min(self.range.len);
        if needed_end > self.buffered.end {
            self.refill_from(batch_start)?;
        }

        let start_in_buffer = batch_start - self.buffered.start;
        Ok(&self.buffer[start_in_buffer..self.buffered.len()])
    }

    fn refill_from(&mut self, start: usize) -> io::Result<()> {
        let len = HEADER_READ_BYTES.min(self.range.len - start);
        self.buffered = start..start + len;
        read_in_range(self.range, start, &mut self.buffer[..len])
    }
}

/// Fills `buffer` with the bytes that begin `start` bytes into the range.
fn read_in_range(range: &FileRange, start: usize, buffer: &mut [u8]) -> io::Result<()> {
    range.file.read_exact_at(buffer, range.position + start as u64)
}

/// Scans a file range by reading only each batch's header and both ends of its lz4 frame. Blocks.
fn has_legacy_lz4_in_file(range: &FileRange) -> io::Result<bool> {
    let mut reader = BatchPrefixReader::new(range);
    let mut batch_start = 0;
    while batch_start < range.len {
        let batch_prefix = reader.prefix_at(batch_start)?;
        // Damaged data is sent as it is, so that the client's CRC check reports it.
        let Ok(header) = BatchHeader::parse(batch_prefix) else { return Ok(false) };
        let batch_end = batch_start + header.total_len();

        if is_lz4(&header) && batch_end <= range.len {
            let frame_prefix = &batch_prefix[HEADER_LEN..];
            let mut frame_suffix = [0; lz4::LEGACY_CHECK_SUFFIX_LEN];
            read_in_range(range, batch_end - lz4::LEGACY_CHECK_SUFFIX_LEN, &mut frame_suffix)?;
            if lz4::is_legacy_frame(frame_prefix, &frame_suffix) {
                return Ok(true);
            }
        }
        batch_start = batch_end;
    }
    Ok(false)
}

fn is_lz4(header: &BatchHeader) -> bool {
    header.attributes.codec() == Some(Codec::Lz4) && header.count > 0
}

fn is_legacy_lz4(header: &BatchHeader, batch: &[u8]) -> bool {
    if !is_lz4(header) {
        return false;
    }

    // The check looks only at the first bytes of one argument, and at the last bytes of the other.
    let from_frame_start = &batch[HEADER_LEN..];
    let up_to_frame_end = batch;
    lz4::is_legacy_frame(from_frame_start, up_to_frame_end)
}

/// Copies as many batches of a slice as fit into `read.max_bytes`, and recompresses the legacy ones among them.
fn recompress_legacy_lz4(slice: BatchSlice, read: &ReadRange) -> Result<BatchSlice, StoreError> {
    let bytes = read_slice_blocking(&slice)?;
    let mut output = Vec::with_capacity(bytes.len());
    let mut next_offset = read.from;
    for parse_result in RecordBatches::new(&bytes) {
        // A slice with a damaged header is sent as it is stored.
        let Ok((header, stored_batch)) = parse_result else { return Ok(slice) };
        let batch = batch_to_send(&header, stored_batch);

        if !read.fits(output.len(), batch.len()) {
            return Ok(BatchSlice { pieces: vec![ByteSource::Memory(output.into())], next_offset });
        }
        output.extend_from_slice(&batch);
        next_offset = header.last_offset().saturating_add(1);
    }
    Ok(BatchSlice { pieces: vec![ByteSource::Memory(Bytes::from(output))], next_offset: slice.next_offset })
}

/// Recompresses an intact legacy batch, and returns any other batch as it is stored.
fn batch_to_send<'a>(header: &BatchHeader, stored_batch: &'a [u8]) -> Cow<'a, [u8]> {
    if is_legacy_lz4(header, stored_batch)
        && let Some(recompressed) = with_independent_blocks(header, stored_batch)
    {
        return Cow::Owned(recompressed);
    }
    Cow::Borrowed(stored_batch)
}

/// Recompresses one batch. Returns `None` for a damaged one, because a new CRC would hide the damage.
fn with_independent_blocks(header: &BatchHeader, batch: &[u8]) -> Option<Vec<u8>> {
    if crc_of(batch) != header.crc {
        return None;
    }

    let mut buffer = Vec::new();
    let plain = records::plain(header, batch, &mut buffer).ok()?;
    let records = codec::compress(Codec::Lz4, plain).ok()?;
    let mut header = *header;
    // Sets the new length and CRC.
    header.seal(&records);
    Some([&header.encode()[..], &records].concat())
}

#[cfg(test)]
mod tests {

    use rand::RngExt;

    use super::super::memory::MemoryStore;

    use super::super::{IsolationLevel, LogConfig, read_slice};
    use super::*;
    use crate::testing::flags::AT_LEAST_ONE_BATCH;
    use crate::testing::legacy_lz4::{check, legacy_config, linked, opened_with, values};

    #[tokio::test]
    async fn fetch_recompresses_legacy_lz4_frames() {
        check(Arc::new(MemoryStore::default())).await;
    }

    #[tokio::test]
    async fn fetch_looks_for_legacy_lz4_only_where_it_can_be_stored() {
        let batch = linked(&values(0));
        for may_have_legacy_lz4 in [false, true] {
            let config = LogConfig { may_have_legacy_lz4, ..LogConfig::default() };
            let partition = opened_with(Arc::new(MemoryStore::default()), config, std::slice::from_ref(&batch)).await;

            let slice = partition
                .fetch(0, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted)
                .await
                .unwrap()
                .slice;
            let is_recompressed = read_slice(slice).await.unwrap()[HEADER_LEN..] != batch[HEADER_LEN..];
            assert_eq!(is_recompressed, may_have_legacy_lz4);
        }
    }

    #[tokio::test]
    async fn fetch_returns_damaged_lz4_batch_unchanged() {
        let mut batch = linked(&values(0)).to_vec();
        *batch.last_mut().unwrap() ^= 1;
        let partition = opened_with(Arc::new(MemoryStore::default()), legacy_config(), &[batch.clone().into()]).await;
        let slice =
            partition.fetch(0, usize::MAX, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await.unwrap().slice;
        assert_eq!(read_slice(slice).await.unwrap()[12..], batch[12..]);
    }

    #[test]
    fn checked_ranges_agree_with_a_model() {
        let mut random = lockgate_seed::rng(3);
        for _ in 0..200 {
            let checked_lz4 = CheckedLz4Ranges::new(40);
            let mut seen = [false; 50];
            seen[40..].fill(true);
            for _ in 0..20 {
                let start = random.random_range(0..45);
                let end = random.random_range(start..50);
                let expected = seen[start..end].iter().all(|seen| *seen);
                let offsets = start as Offset..end as Offset;
                assert_eq!(
                    checked_lz4.covers(&offsets),
                    expected,
                    "{offsets:?} of {:?}",
                    checked_lz4.checked_ranges.lock()
                );
                if start < end && random.random_bool(0.5) {
                    checked_lz4.add(offsets);
                    seen[start..end].fill(true);
                }
            }
        }
    }

    #[test]
    fn recompression_passes_on_batch_with_damaged_base_offset() {
        let mut batch = crate::testing::plain_batch(1).to_vec();
        batch[..8].copy_from_slice(&i64::MAX.to_be_bytes());
        let slice = BatchSlice { pieces: vec![ByteSource::Memory(batch.clone().into())], next_offset: 1 };
        let read = ReadRange { from: 0, until: 1, max_bytes: 1 << 20, at_least_one: true };
        let slice = recompress_legacy_lz4(slice, &read).unwrap();
        assert_eq!((read_slice_blocking(&slice).unwrap().to_vec(), slice.next_offset), (batch, 1));
    }
}
