//! Reads a partition: its newest batches from memory, and older batches and its stored state from the bucket.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use lockgate_log::store::{BatchSlice, ByteSource, Offset, ReadRange, StoreError};

use super::cold::scan::RowScan;
use super::cold::scan_options;
use super::context::ShardContext;
use super::gaps::LoadedBatches;
use super::keys::{self, PartitionNumber};
use super::partition_handle::BucketPartitionHandle;
use super::rows::StateRow;
use super::{corrupt, rejected, unknown};

/// Least size of a scan (bytes). Below it, another round trip costs more than the bytes.
const MIN_SCAN_BYTES: usize = 16 << 10;
/// The size of batches is not known before the first scan, so the smallest is assumed. [`RowScan`] adapts it afterwards.
const ASSUMED_OFFSETS_PER_BATCH: Offset = 1;

/// Turns a panic of SlateDB's decoders into an error. Otherwise one damaged object would end each broker that reads it.
pub(crate) fn catch_damage<T>(
    read: impl Future<Output = Result<T, slatedb::Error>>,
) -> impl Future<Output = Result<T, slatedb::Error>> {
    AssertUnwindSafe(read).catch_unwind().map(|caught| match caught {
        Ok(read) => read,
        Err(_panic) => Err(slatedb::Error::data("its decoder panicked".to_owned())),
    })
}

/// Consecutive entries of a partition's stored state.
pub(super) struct StatePage {
    pub(super) entries: Vec<(Bytes, StateRow)>,
    pub(super) is_last: bool,
}

impl BucketPartitionHandle {
    /// Reads a range, and waits for the bucket if necessary. It bypasses the consumers' read-ahead and its memory limit.
    pub(super) async fn read_slice(&self, read: ReadRange) -> Result<BatchSlice, StoreError> {
        let mut slice = BatchSlice { pieces: Vec::new(), next_offset: read.from };
        let (from, tail_start) = {
            let log = self.partition.log.lock();
            log.check_usable(self.generation)?;
            let from = read.from.max(log.log_start);
            if from >= log.tail.start() {
                log.tail.read(from, &read, &mut slice);
                return Ok(slice);
            }
            (from, log.tail.start())
        };

        // The batches before the tail come from the bucket. The lock is not held meanwhile.
        let stored_range = ReadRange { from, until: read.until.min(tail_start), ..read };
        let reading = self.read_stored(stored_range, tail_start, &mut slice);
        let has_all_stored_batches = self.with_read_timeout(from, reading).await?;

        let log = self.partition.log.lock();
        // If batches have left the tail meanwhile, continuing there would skip them. The next read finds them in the bucket.
        if has_all_stored_batches && log.tail.start() == tail_start {
            log.tail.read(tail_start, &read, &mut slice);
        }
        Ok(slice)
    }

    /// Adds the stored batches of a range to the slice, and returns whether it got all of them.
    async fn read_stored(
        &self,
        read: ReadRange,
        tail_start: Offset,
        slice: &mut BatchSlice,
    ) -> Result<bool, StoreError> {
        let scan = self.scan_until_full(read).await?;

        // The check for lost batches needs an offset at which a batch is known to end. A scan that hit the size limit stopped before it.
        let batch_boundary = self.last_batch_boundary(read, tail_start);
        let reached_end = if scan.is_full { None } else { batch_boundary };

        // Loading stops before a batch that is lost or unreadable.
        let LoadedBatches { batches, has_all_batches } =
            self.load_without_gaps(read.from, &scan.rows, reached_end).await?;
        let is_complete = !scan.is_full && has_all_batches;
        for (last_offset, batch) in batches {
            slice.pieces.push(ByteSource::Memory(batch));
            slice.next_offset = last_offset + 1;
        }
        Ok(is_complete)
    }

    /// Finds the rows that SlateDB has for a range's batches. It stops at `read.max_bytes`.
    async fn scan_until_full(&self, read: ReadRange) -> Result<RowScan<'_>, StoreError> {
        let mut scan = RowScan::new(self, read, ASSUMED_OFFSETS_PER_BATCH);
        while !scan.is_done() {
            // Scan a sixteenth more than fits, because it takes a batch that does not fit to show that the slice is full.
            let bytes_left = read.max_bytes.saturating_sub(scan.bytes);
            let scan_bytes = bytes_left.saturating_add(bytes_left / 16).max(MIN_SCAN_BYTES);
            scan.advance(scan_bytes).await?;

            // A scan that has used up the limit need not look for such a batch. Even with a limit of 0, it has to find one batch.
            if scan.bytes > 0 && scan.bytes >= read.max_bytes {
                scan.is_full = true;
            }
        }
        Ok(scan)
    }

    /// The last offset of a range that is known to lie between two batches: the start of the tail, or the end of a segment. The
    /// end of the range itself may lie within a batch.
    fn last_batch_boundary(&self, read: ReadRange, tail_start: Offset) -> Option<Offset> {
        if read.until == tail_start {
            return Some(tail_start);
        }

        let log = self.partition.log.lock();
        let mut ends = log.segments_in(read.from..read.until).iter().map(|segment| segment.row.end);
        ends.rfind(|end| *end <= read.until)
    }

    /// Limits the time of a read from the bucket at `offset`, and logs its error.
    pub(super) async fn with_read_timeout<T>(
        &self,
        offset: Offset,
        read: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let timeout = self.shard.settings.read_timeout;
        let result = match tokio::time::timeout(timeout, read).await {
            Ok(result) => result,
            Err(_) => Err(rejected(format_args!("reading timed out after {} s", timeout.as_secs()))),
        };
        result.inspect_err(|error| {
            self.shard.health.read_failed(self.partition.number, offset, error);
            self.shard.reads.broker.warn(self.partition.id, offset, error);
        })
    }

    /// Reads all entries of the partition's state. Their keys are returned without the partition's prefix.
    pub(super) async fn read_state(&self) -> Result<Vec<(Bytes, StateRow)>, StoreError> {
        self.shard.read_whole_state(self.partition.number).await
    }
}

impl ShardContext {
    pub(super) async fn read_whole_state(&self, number: PartitionNumber) -> Result<Vec<(Bytes, StateRow)>, StoreError> {
        // No key is smaller than the empty one, so a page without a size limit has all entries.
        let page = self.read_state(number, &[], usize::MAX).await?;
        Ok(page.entries)
    }

    /// Reads the state of a partition from the key `from` on, until it has `max_bytes`.
    pub(super) async fn read_state(
        &self,
        number: PartitionNumber,
        from: &[u8],
        max_bytes: usize,
    ) -> Result<StatePage, StoreError> {
        let range = keys::state(number, from)..keys::state_range(number).end;
        // An expected size of 0 selects the smallest read-ahead.
        let options = scan_options(0);
        let mut rows = catch_damage(self.db.scan_with_options(range, &options)).await.map_err(read_error)?;

        let mut state = Vec::new();
        let mut bytes = 0;
        while let Some(row) = catch_damage(rows.next()).await.map_err(read_error)? {
            if bytes >= max_bytes {
                return Ok(StatePage { entries: state, is_last: false });
            }
            bytes += row.key.len() + row.value.len();
            let entry = StateRow::decode(&row.value).ok_or_else(|| corrupt("an entry of the state is damaged"))?;
            state.push((row.key.slice(keys::STATE_PREFIX_LEN..), entry));
        }
        Ok(StatePage { entries: state, is_last: true })
    }
}

/// Converts the error of a read. It need not close the shard: another task detects when another broker has taken over.
pub(super) fn read_error(error: slatedb::Error) -> StoreError {
    match error.kind() {
        slatedb::ErrorKind::Closed(_) => unknown(format_args!("the shard is closed: {error}")),
        slatedb::ErrorKind::Data => corrupt(format_args!("a file is missing or corrupt: {error}")),
        _ => StoreError::Rejected(Arc::from(format!("reading from the bucket failed: {error}"))),
    }
}
