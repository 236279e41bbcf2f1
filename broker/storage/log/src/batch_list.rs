//! Lists batches with their offsets, so that a share group can choose which of them it sends to a consumer.
//!
//! Only the batch headers are read from files.

use std::collections::HashSet;
use std::iter::Peekable;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use tokio::sync::Notify;

use super::fetch::ColdBatches;
use super::header::{BatchHeader, HEADER_LEN};
use super::partition::Partition;
use super::slices::run_blocking;
use super::{FetchDataInfo, IsolationLevel, LogError};
use crate::linux::read_cached;
use crate::store::{BatchSlice, ByteSource, ColdRead, FileRange, Offset, ReadRange, StoreError};

/// After a batch smaller than this, more small ones are likely. Reading [`HEADER_BUFFER_BYTES`] at once then costs less than a
/// system call for each header.
const SMALL_BATCH_BYTES: usize = 2 << 10;
const HEADER_BUFFER_BYTES: usize = 16 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedBatch {
    /// The batch's base offset.
    pub first: Offset,
    /// The batch's last offset.
    pub last: Offset,
    /// Whether consumers get its records. That excludes markers, empty batches and, with `ReadCommitted`, aborted transactions.
    pub is_for_consumers: bool,
    /// The batch's byte positions, counted through all pieces of the list.
    byte_range: Range<usize>,
}

#[derive(Debug, Default)]
pub struct BatchList {
    pub batches: Vec<ListedBatch>,
    /// Where the next read starts. The list has all batches from the start of the read up to this offset.
    pub next_offset: Offset,
    /// How far the batches after the list are loaded, if they are cold.
    pub cold: Option<ColdRead>,
    pieces: Vec<ByteSource>,
}

impl Partition {
    /// Lists the batches that contain any of `offsets`, or else the next batch. Does not wait for a bucket, like
    /// [`fetch_buffered`](Self::fetch_buffered): `loaded` is notified when more batches have arrived from there.
    pub async fn list_batches(
        &self,
        offsets: Range<Offset>,
        max_bytes: usize,
        at_least_one: bool,
        isolation: IsolationLevel,
        loaded: &Arc<Notify>,
    ) -> Result<BatchList, LogError> {
        let read = ReadRange { from: offsets.start, until: offsets.end, max_bytes, at_least_one };
        let (fetched, cold) = self.fetch_with(read, isolation, ColdBatches::Notify(loaded)).await?;
        let FetchDataInfo { slice, bounds, mut aborted } = fetched;
        let fetched_bytes = slice.len();
        // This is the high watermark, or with `ReadCommitted` the last stable offset.
        let visible_end = bounds.visible_end(isolation);
        let mut list = BatchList { next_offset: slice.next_offset, cold, pieces: slice.pieces, batches: Vec::new() };

        // Stores return no batch that ends after the range. For the offsets `0..15` and the batches `0..10` and `10..20`,
        // the read above returns only the first batch, so the second needs a read of its own. That read is left out if
        // the first one has stopped at cold batches.
        let ends_early = list.next_offset < offsets.end.min(visible_end);
        if ends_early && cold.is_none() {
            let (extra_fetch, extra_cold) =
                self.fetch_one_batch(list.next_offset..visible_end, isolation, loaded).await?;
            list.cold = extra_cold;

            let fits = fetched_bytes + extra_fetch.slice.len() <= max_bytes;
            let is_required = at_least_one && fetched_bytes == 0;
            let has_no_more_batches = extra_fetch.slice.is_empty() && extra_cold.is_none();
            if has_no_more_batches {
                // Compaction has removed all batches up to `visible_end`.
                list.next_offset = visible_end;
            } else if fits || is_required {
                list.append_slice(extra_fetch.slice);
                aborted.extend(extra_fetch.aborted);
            }
        }

        // The next read skips nothing that is still invisible, and never starts before this one.
        list.next_offset = list.next_offset.min(visible_end).max(offsets.start);
        let headers = read_headers(&list.pieces).await?;
        list.batches = describe(&headers, aborted);
        Ok(list)
    }

    /// Reads only the first batch of `offsets`, however large it is.
    async fn fetch_one_batch(
        &self,
        offsets: Range<Offset>,
        isolation: IsolationLevel,
        loaded: &Arc<Notify>,
    ) -> Result<(FetchDataInfo, Option<ColdRead>), LogError> {
        let read = ReadRange { from: offsets.start, until: offsets.end, max_bytes: 0, at_least_one: true };
        self.fetch_with(read, isolation, ColdBatches::Notify(loaded)).await
    }
}

impl BatchList {
    /// Adds the bytes that follow the list's own.
    fn append_slice(&mut self, slice: BatchSlice) {
        self.next_offset = slice.next_offset;
        for piece in slice.pieces {
            push_joined(&mut self.pieces, piece);
        }
    }

    /// Returns the bytes of all batches that contain offsets from `first` to `last`.
    pub fn slice(&self, first: Offset, last: Offset) -> BatchSlice {
        let start_index = self.batches.partition_point(|batch| batch.last < first);
        let end_index = self.batches.partition_point(|batch| batch.first <= last);
        if start_index >= end_index {
            return BatchSlice::default();
        }
        let first_batch = &self.batches[start_index];
        let last_batch = &self.batches[end_index - 1];

        BatchSlice {
            pieces: self.pieces_in(first_batch.byte_range.start..last_batch.byte_range.end),
            next_offset: last_batch.last + 1,
        }
    }

    /// Cuts out a range of bytes, which count through all pieces. With two pieces of 100 bytes, `80..130` gives the last 20
    /// bytes of the first and the first 30 of the second.
    fn pieces_in(&self, bytes: Range<usize>) -> Vec<ByteSource> {
        let mut pieces = Vec::new();
        let mut piece_start = 0;
        for piece in &self.pieces {
            let start = bytes.start.max(piece_start);
            let end = bytes.end.min(piece_start + piece.len());
            if start < end {
                pieces.push(part_of(piece, start - piece_start..end - piece_start));
            }
            piece_start += piece.len();
        }
        pieces
    }
}

/// A byte range of a piece, counted from the piece's start. No bytes are copied.
pub(super) fn part_of(piece: &ByteSource, part: Range<usize>) -> ByteSource {
    match piece {
        ByteSource::Memory(bytes) => ByteSource::Memory(bytes.slice(part)),
        ByteSource::File(FileRange { file, position, .. }) => {
            ByteSource::File(FileRange { file: file.clone(), position: position + part.start as u64, len: part.len() })
        }
    }
}

/// Adds a piece, and joins adjacent ranges of a file, so that they are sent with one system call.
fn push_joined(pieces: &mut Vec<ByteSource>, piece: ByteSource) {
    if let Some(ByteSource::File(last)) = pieces.last_mut()
        && let ByteSource::File(next) = &piece
        && Arc::ptr_eq(&last.file, &next.file)
        && last.position + last.len as u64 == next.position
    {
        last.len += next.len;
        return;
    }
    pieces.push(piece);
}

/// Follows aborted transactions through consecutive batches. Each lasts from its first offset to its producer's next
/// marker.
struct AbortTracker {
    /// The producer id and first offset of the transactions that have not begun yet, oldest first.
    upcoming: Peekable<std::vec::IntoIter<(i64, Offset)>>,
    /// The producers that are within an aborted transaction.
    aborting_producers: HashSet<i64>,
}

impl AbortTracker {
    fn new(mut aborted_transactions: Vec<(i64, Offset)>) -> Self {
        aborted_transactions.sort_unstable_by_key(|(_, first_offset)| *first_offset);
        Self { upcoming: aborted_transactions.into_iter().peekable(), aborting_producers: HashSet::new() }
    }

    /// Moves past the next batch, and returns whether it belongs to an aborted transaction.
    fn advance(&mut self, header: &BatchHeader) -> bool {
        while let Some(&(producer_id, first_offset)) = self.upcoming.peek()
            && first_offset <= header.last_offset()
        {
            self.aborting_producers.insert(producer_id);
            self.upcoming.next();
        }

        let is_marker = header.attributes.control();
        let is_aborted = header.attributes.transactional() && self.aborting_producers.contains(&header.producer_id);
        if is_marker && is_aborted {
            self.aborting_producers.remove(&header.producer_id);
        }
        is_aborted
    }
}

/// Builds the list entry for each header. `aborted_transactions` has the producer id and first offset of each aborted
/// transaction that ends in these batches or later.
fn describe(headers: &[BatchHeader], aborted_transactions: Vec<(i64, Offset)>) -> Vec<ListedBatch> {
    let mut aborts = AbortTracker::new(aborted_transactions);
    let mut position = 0;

    let mut batches = Vec::with_capacity(headers.len());
    for header in headers {
        let is_aborted = aborts.advance(header);
        let is_marker = header.attributes.control();
        let bytes = position..position + header.total_len();
        position = bytes.end;
        let is_for_consumers = header.count > 0 && !is_marker && !is_aborted;
        batches.push(ListedBatch {
            first: header.base_offset,
            last: header.last_offset(),
            is_for_consumers,
            byte_range: bytes,
        });
    }
    batches
}

/// Reads the headers of all batches in `pieces`, without blocking the async worker.
pub(super) async fn read_headers(pieces: &[ByteSource]) -> Result<Vec<BatchHeader>, StoreError> {
    // Headers in the page cache are read at once. Only if that fails, a blocking thread reads them again.
    if let Ok(headers) = scan(pieces, read_exact_cached) {
        return Ok(headers);
    }

    let pieces = pieces.to_vec();
    run_blocking(move || scan(&pieces, |range, position, buffer| range.file.read_exact_at(buffer, position))).await
}

/// Fills `buffer` from the page cache, and fails if that would have to wait for the disk.
fn read_exact_cached(range: &FileRange, position: u64, buffer: &mut [u8]) -> std::io::Result<()> {
    match read_cached(&*range.file, buffer, position) {
        Ok(count) if count == buffer.len() => Ok(()),
        _ => Err(std::io::ErrorKind::WouldBlock.into()),
    }
}

/// Reads the headers of all batches. Each piece has to consist of whole batches.
/// `read_file` fills a buffer from a position in a range's file.
fn scan(
    pieces: &[ByteSource],
    read_file: impl Fn(&FileRange, u64, &mut [u8]) -> std::io::Result<()>,
) -> Result<Vec<BatchHeader>, StoreError> {
    let mut headers = Vec::<BatchHeader>::new();
    let mut buffer = Vec::new();
    for piece in pieces {
        let mut position = 0;
        while position < piece.len() {
            let bytes = match piece {
                ByteSource::Memory(bytes) => &bytes[position..],
                ByteSource::File(range) => {
                    buffer.resize((range.len - position).min(header_read_len(headers.last())), 0);
                    read_file(range, range.position + position as u64, &mut buffer).map_err(|error| {
                        StoreError::Rejected(format!("cannot read a batch header from a segment: {error}").into())
                    })?;
                    &buffer[..]
                }
            };
            position += parse_headers(bytes, &mut headers)?;
        }

        if position > piece.len() {
            return Err(StoreError::Corrupt("a record batch is longer than the stored bytes".into()));
        }
    }
    Ok(headers)
}

/// How many bytes to read from a file after the batch `previous`: many after a small batch, and else only one header.
fn header_read_len(previous: Option<&BatchHeader>) -> usize {
    let expects_small_batches = previous.is_some_and(|header| header.total_len() < SMALL_BATCH_BYTES);
    if expects_small_batches { HEADER_BUFFER_BYTES } else { HEADER_LEN }
}

/// Adds all complete headers in `bytes` to `headers`, and fails if there is not even one.
/// Returns the total length of their batches, the last of which may reach beyond `bytes`.
fn parse_headers(bytes: &[u8], headers: &mut Vec<BatchHeader>) -> Result<usize, StoreError> {
    let mut position = 0;
    loop {
        let header =
            BatchHeader::parse(&bytes[position..]).map_err(|error| StoreError::Corrupt(error.to_string().into()))?;
        position += header.total_len();
        headers.push(header);

        if position + HEADER_LEN > bytes.len() {
            return Ok(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::LogFixture;
    use super::super::{Acks, LogConfig};
    use super::*;
    use crate::testing::flags::AT_LEAST_ONE_BATCH;
    use crate::testing::plain_batch;
    use crate::testing::{marker, write};

    #[tokio::test]
    async fn list_completes_the_last_batch_and_marks_aborted_ones() {
        let (_fixture, partition) = LogFixture::new(LogConfig::default()).await;
        for (sequence, commit) in [(0, false), (1, true)] {
            write(&partition, 1, 0, sequence).unwrap();
            partition.append_marker(marker(1, 0, commit)).unwrap();
        }
        partition.append(plain_batch(3), Acks::All).unwrap();
        partition.append(plain_batch(3), Acks::All).unwrap().wait_until_durable().await.unwrap();
        let list = async |offsets, max_bytes, isolation| {
            let list = partition
                .list_batches(offsets, max_bytes, AT_LEAST_ONE_BATCH, isolation, &Arc::default())
                .await
                .unwrap();
            let wanted = list.batches.iter().filter(|batch| batch.is_for_consumers).map(|batch| batch.first);
            (wanted.collect::<Vec<_>>(), list.next_offset)
        };
        assert_eq!(list(0..5, usize::MAX, IsolationLevel::ReadCommitted).await, (vec![2, 4], 7));
        assert_eq!(list(0..5, usize::MAX, IsolationLevel::ReadUncommitted).await, (vec![0, 2, 4], 7));
        assert_eq!(list(5..6, usize::MAX, IsolationLevel::ReadCommitted).await, (vec![4], 7));
        assert_eq!(list(4..99, 1, IsolationLevel::ReadCommitted).await, (vec![4], 7));
    }
}
