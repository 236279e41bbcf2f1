//! Reads of a partition: fetches, and lookups by timestamp that find the exact record.
//!
//! Clients never get records at or above the high watermark.
//!
//! In a cluster, batches that are only in the bucket are *cold*. A *buffered* fetch does not wait for them: it returns what is in
//! memory, and a [`ColdRead`] that describes the rest. The caller starts a load, and fetches again when `loaded` is notified.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::Notify;

use super::handle::PartitionHandle;
use super::header::{BatchHeader, HEADER_LEN, RecordBatches};
use super::partition::Partition;
use super::records::{self, RecordError};
use super::slices::{read_slice_blocking, run_blocking};
use super::{FetchDataInfo, IsolationLevel, LogBounds, LogError, TimestampOffset};
use crate::store::{BatchSlice, BufferedRead, ColdRead, Offset, ReadRange, StoreError};

/// Bytes that a lookup by timestamp reads at a time.
const LOOKUP_BYTES: usize = 256 * 1024;

impl Partition {
    /// Reads whole batches from `from` up to the high watermark, or to the last stable offset for `ReadCommitted`.
    pub async fn fetch(
        &self,
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        isolation: IsolationLevel,
    ) -> Result<FetchDataInfo, LogError> {
        let loaded = None;
        let (fetched, _cold) = self.fetch_with(from..Offset::MAX, max_bytes, at_least_one, isolation, loaded).await?;
        Ok(fetched)
    }

    /// Reads like [`fetch`](Self::fetch), but does not wait for a bucket: it returns what
    /// [`read_ahead`](Self::read_ahead) has loaded. `loaded` is notified when there may be more.
    pub fn fetch_buffered(
        &self,
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        isolation: IsolationLevel,
        loaded: &Arc<Notify>,
    ) -> impl Future<Output = Result<(FetchDataInfo, Option<ColdRead>), LogError>> {
        self.fetch_with(from..Offset::MAX, max_bytes, at_least_one, isolation, Some(loaded))
    }

    /// Starts to load up to about `max_bytes` for a consumer at `from`. Returns the size of the new load, or 0.
    pub fn read_ahead(&self, from: Offset, max_bytes: usize, loaded: &Arc<Notify>) -> usize {
        self.handle().map_or(0, |handle| handle.bytes.read_ahead(from, max_bytes, loaded))
    }

    /// Reads the batches of a range, but none that ends after it. With `loaded`, it does not wait for a bucket.
    pub(super) async fn fetch_with(
        &self,
        Range { start: from, end }: Range<Offset>,
        max_bytes: usize,
        at_least_one: bool,
        isolation: IsolationLevel,
        loaded: Option<&Arc<Notify>>,
    ) -> Result<(FetchDataInfo, Option<ColdRead>), LogError> {
        let handle = self.handle()?;
        let bounds = check_in_range(&handle, from)?;
        let until = bounds.visible_end(isolation).min(end);

        let (slice, cold) = if from >= until {
            (BatchSlice { pieces: Vec::new(), next_offset: from }, None)
        } else {
            let read = ReadRange { from, until, max_bytes, at_least_one };
            // A store whose reads need no network has no buffered reads, and is read directly.
            let buffered_result = loaded.and_then(|loaded| handle.bytes.read_buffered(read, loaded));
            let BufferedRead { slice, cold } = match buffered_result {
                Some(result) => self.check_read(&handle, from, result)?,
                None => BufferedRead { slice: self.read(&handle, read).await?, cold: None },
            };
            (self.with_readable_lz4(&handle, read, slice).await?, cold)
        };

        // The slice includes aborted records. The consumer drops them by this list.
        let aborted = match isolation {
            IsolationLevel::ReadCommitted if !slice.is_empty() => {
                handle.transactions.lock().aborted_transactions_in(from, slice.next_offset.min(until))
            }
            _ => Vec::new(),
        };
        Ok((FetchDataInfo { slice, bounds, aborted }, cold))
    }

    /// Returns the aborted transactions with records in `from..until`, as (producer id, first offset). The range may
    /// reach above the last stable offset.
    pub fn aborted_transactions(&self, from: Offset, until: Offset) -> Result<Vec<(i64, Offset)>, LogError> {
        Ok(self.handle()?.transactions.lock().aborted_transactions_in(from, until))
    }

    /// Reads whole batches up to the log end, durable or not. The broker loads its own topics with it.
    pub async fn read_to_log_end(&self, from: Offset, max_bytes: usize) -> Result<BatchSlice, LogError> {
        let handle = self.handle()?;
        let bounds = check_in_range(&handle, from)?;
        self.read(&handle, ReadRange { from, until: bounds.log_end, max_bytes, at_least_one: true }).await
    }

    pub(super) async fn read(&self, handle: &Arc<PartitionHandle>, read: ReadRange) -> Result<BatchSlice, LogError> {
        let result = handle.bytes.read(read).await;
        self.check_read(handle, read.from, result)
    }

    /// Passes on the store's result for a read at `from`, unless the log start has passed that offset meanwhile.
    fn check_read<T>(
        &self,
        handle: &Arc<PartitionHandle>,
        from: Offset,
        result: Result<T, StoreError>,
    ) -> Result<T, LogError> {
        // The records at `from` may have been deleted during the read. Returning the next ones would hide that.
        let start = handle.pending_log_start.load(Ordering::Acquire);
        if from < start {
            return Err(LogError::OffsetOutOfRange { wanted: from, start, end: handle.bounds().log_end });
        }
        result.map_err(|error| self.read_error(handle, error))
    }

    /// Converts the error of a read. Unlike a failed append, it does not end the handle.
    pub(super) fn read_error(&self, handle: &Arc<PartitionHandle>, error: StoreError) -> LogError {
        if handle.has_failed() {
            return self.handle().err().unwrap_or(LogError::NotLeader);
        }
        LogError::Store(error)
    }

    /// The first record with this timestamp (ms) or a later one.
    pub async fn offset_for_time(&self, timestamp: i64) -> Result<Option<TimestampOffset>, LogError> {
        let handle = self.handle()?;
        let start = handle.bytes.seek_time(timestamp).await.map_err(|error| self.read_error(&handle, error))?;
        let Some(start) = start else { return Ok(None) };
        self.find_timestamp(&handle, start, timestamp).await
    }

    /// Scans from the offset `start` for the first record with this timestamp or a later one.
    async fn find_timestamp(
        &self,
        handle: &Arc<PartitionHandle>,
        start: Offset,
        timestamp: i64,
    ) -> Result<Option<TimestampOffset>, LogError> {
        self.find_in_batches(handle, start, move |header, batch, log_start| {
            if header.max_timestamp < timestamp {
                return Ok(None);
            }
            first_record_at(header, batch, timestamp, log_start)
        })
        .await
    }

    /// The first record from this offset on that every consumer gets: markers and aborted transactions are skipped.
    pub async fn next_record(&self, from: Offset) -> Result<Option<TimestampOffset>, LogError> {
        let handle = self.handle()?;
        let visitor_handle = Arc::clone(&handle);
        self.find_in_batches(&handle, from, move |header, batch, log_start| {
            if header.attributes.control() || is_aborted(&visitor_handle, header) {
                return Ok(None);
            }
            let any_timestamp = i64::MIN;
            first_record_at(header, batch, any_timestamp, from.max(log_start))
        })
        .await
    }

    /// The record with the largest timestamp (timestamp -3 in ListOffsets).
    pub async fn offset_of_max_timestamp(&self) -> Result<Option<TimestampOffset>, LogError> {
        let handle = self.handle()?;
        let segments = handle.bytes.segments();
        let Some(newest) = segments.iter().map(|segment| segment.max_timestamp).max() else { return Ok(None) };
        if let Some(found) = self.offset_for_time(newest).await? {
            return Ok(Some(found));
        }

        // The segments' largest timestamp belongs to a record that is not durable or is below the log start, so scan all records.
        let Some(largest) = self.largest_timestamp(&handle).await? else { return Ok(None) };
        self.find_timestamp(&handle, handle.bounds().log_start, largest).await
    }

    async fn largest_timestamp(&self, handle: &Arc<PartitionHandle>) -> Result<Option<i64>, LogError> {
        // The visitor runs on blocking threads, hence the mutex. It never returns a result, so it sees every batch.
        let largest = Arc::new(parking_lot::Mutex::new(None));
        let visitor_largest = Arc::clone(&largest);
        self.find_in_batches(handle, handle.bounds().log_start, move |header, batch, log_start| {
            let mut largest_so_far = visitor_largest.lock();
            if largest_so_far.is_none_or(|max| header.max_timestamp > max) {
                for_each_record(header, batch, |offset, timestamp| {
                    if offset >= log_start && largest_so_far.is_none_or(|max| timestamp > max) {
                        *largest_so_far = Some(timestamp);
                    }
                    ControlFlow::Continue(())
                })?;
            }
            Ok(None)
        })
        .await?;

        let largest = *largest.lock();
        Ok(largest)
    }

    /// Calls `visit` with each durable batch in order, and with the log start, until it returns a result.
    async fn find_in_batches(
        &self,
        handle: &Arc<PartitionHandle>,
        start: Offset,
        visit: impl Fn(&BatchHeader, &[u8], Offset) -> Result<Option<TimestampOffset>, RecordError> + Send + Sync + 'static,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let visit = Arc::new(visit);
        let bounds = handle.bounds();
        let mut from = start.max(bounds.log_start);
        while from < bounds.high_watermark {
            let read = ReadRange { from, until: bounds.high_watermark, max_bytes: LOOKUP_BYTES, at_least_one: true };
            let slice = match self.read(handle, read).await {
                // These records were deleted during the lookup.
                Err(LogError::OffsetOutOfRange { start, .. }) if start > from => {
                    from = start;
                    continue;
                }
                slice => slice?,
            };

            let next_offset = slice.next_offset;
            let visit = Arc::clone(&visit);
            let search = run_blocking(move || {
                let bytes = read_slice_blocking(&slice)?;
                Ok(visit_batches(&bytes, bounds.log_start, &*visit))
            });
            // The outer error is from reading the bytes, and the inner one from decoding them.
            let visit_result = search.await.map_err(|error| self.read_error(handle, error))?;
            if let Some(record) = visit_result? {
                return Ok(Some(record));
            }

            if next_offset <= from {
                break;
            }
            from = next_offset;
        }
        Ok(None)
    }
}

/// Calls `visit` with each batch in `bytes`, and returns its first result.
fn visit_batches(
    bytes: &[u8],
    log_start: Offset,
    visit: &impl Fn(&BatchHeader, &[u8], Offset) -> Result<Option<TimestampOffset>, RecordError>,
) -> Result<Option<TimestampOffset>, RecordError> {
    for batch in RecordBatches::new(bytes) {
        let (header, batch) = batch?;
        if let Some(found) = visit(&header, batch, log_start)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Whether a batch belongs to an aborted transaction.
fn is_aborted(handle: &PartitionHandle, header: &BatchHeader) -> bool {
    if !header.attributes.transactional() {
        return false;
    }
    let transactions = handle.transactions.lock().aborted_transactions_in(header.base_offset, header.base_offset + 1);
    transactions.iter().any(|(producer_id, _)| *producer_id == header.producer_id)
}

/// Returns the log's bounds, or `OffsetOutOfRange` if `from` is outside of them.
fn check_in_range(handle: &PartitionHandle, from: Offset) -> Result<LogBounds, LogError> {
    let bounds = handle.bounds();
    if (bounds.log_start..=bounds.log_end).contains(&from) {
        Ok(bounds)
    } else {
        Err(LogError::OffsetOutOfRange { wanted: from, start: bounds.log_start, end: bounds.log_end })
    }
}

/// The first record of a batch with at least this timestamp and offset.
fn first_record_at(
    header: &BatchHeader,
    batch: &[u8],
    min_timestamp: i64,
    min_offset: Offset,
) -> Result<Option<TimestampOffset>, RecordError> {
    let mut found = None;
    for_each_record(header, batch, |offset, timestamp| {
        if timestamp < min_timestamp || offset < min_offset {
            return ControlFlow::Continue(());
        }
        found = Some(TimestampOffset { timestamp, offset, leader_epoch: header.leader_epoch });
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Visits offset and timestamp of each record of a batch.
fn for_each_record(
    header: &BatchHeader,
    batch: &[u8],
    mut visit: impl FnMut(Offset, i64) -> ControlFlow<()>,
) -> Result<(), RecordError> {
    let codec = header.attributes.codec().ok_or(RecordError::UnknownCodec)?;
    if header.count == 0 {
        return Ok(());
    }
    records::walk(codec, batch.get(HEADER_LEN..).unwrap_or_default(), header.count, |record| {
        visit(header.offset(record.offset_delta), header.timestamp(record.timestamp_delta))
    })
}
