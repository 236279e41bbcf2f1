//! Reads of a partition: fetches, and lookups by timestamp that find the exact record.
//!
//! Clients never get records at or above the high watermark.
//!
//! In a cluster, batches that are only in the bucket are *cold*. A *buffered* fetch does not wait for them: it returns
//! the batches in memory, and a [`ColdRead`] that describes the rest. The caller starts a load, and fetches again when
//! `loaded` is notified.
//!
//! Each lookup is a [`BatchSearch`], which [`Partition::find_in_batches`] runs over the log.

use std::ops::ControlFlow;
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
/// A minimum timestamp that every record reaches.
const ANY_TIMESTAMP: i64 = i64::MIN;

/// How a fetch treats cold batches.
#[derive(Clone, Copy)]
pub(super) enum ColdBatches<'a> {
    /// It waits until they are read from the bucket.
    Wait,
    /// It returns without them. The store notifies the caller when their load has ended.
    Notify(&'a Arc<Notify>),
}

impl Partition {
    /// Reads whole batches from `from` up to the high watermark, or to the last stable offset for `ReadCommitted`.
    pub async fn fetch(
        &self,
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        isolation: IsolationLevel,
    ) -> Result<FetchDataInfo, LogError> {
        let read = ReadRange { from, until: Offset::MAX, max_bytes, at_least_one };
        let (fetched, _cold) = self.fetch_with(read, isolation, ColdBatches::Wait).await?;
        Ok(fetched)
    }

    /// Reads like [`fetch`](Self::fetch), but does not wait for a bucket: it returns the batches that
    /// [`read_ahead`](Self::read_ahead) has loaded. `loaded` is notified when there may be more.
    pub fn fetch_buffered(
        &self,
        from: Offset,
        max_bytes: usize,
        at_least_one: bool,
        isolation: IsolationLevel,
        loaded: &Arc<Notify>,
    ) -> impl Future<Output = Result<(FetchDataInfo, Option<ColdRead>), LogError>> {
        let read = ReadRange { from, until: Offset::MAX, max_bytes, at_least_one };
        self.fetch_with(read, isolation, ColdBatches::Notify(loaded))
    }

    /// Starts to load up to about `max_bytes` for a consumer at `from`. Returns the size of the new load, or 0 if none
    /// was started.
    pub fn read_ahead(&self, from: Offset, max_bytes: usize, loaded: &Arc<Notify>) -> usize {
        self.handle().map_or(0, |handle| handle.store.read_ahead(from, max_bytes, loaded))
    }

    /// Reads the part of `request` that is visible with this isolation level. If cold batches follow and the fetch has
    /// not waited for them, it also returns their [`ColdRead`].
    pub(super) async fn fetch_with(
        &self,
        request: ReadRange,
        isolation: IsolationLevel,
        cold_batches: ColdBatches<'_>,
    ) -> Result<(FetchDataInfo, Option<ColdRead>), LogError> {
        let handle = self.handle()?;
        let from = request.from;
        let bounds = check_in_range(&handle, from)?;
        let until = bounds.visible_end(isolation).min(request.until);
        if from >= until {
            let slice = BatchSlice { pieces: Vec::new(), next_offset: from };
            return Ok((FetchDataInfo { slice, bounds, aborted: Vec::new() }, None));
        }

        let read = ReadRange { until, ..request };
        // A store that needs no network has no buffered reads.
        let BufferedRead { slice: stored_slice, cold } = if let ColdBatches::Notify(loaded) = cold_batches
            && let Some(result) = handle.store.read_buffered(read, loaded)
        {
            self.check_read(&handle, from, result)?
        } else {
            BufferedRead { slice: self.read(&handle, read).await?, cold: None }
        };
        let slice = match &handle.checked_lz4 {
            Some(checked_ranges) => self.with_readable_lz4(&handle, checked_ranges, read, stored_slice).await?,
            None => stored_slice,
        };

        // The slice includes aborted records. The consumer drops them by this list.
        let aborted = match isolation {
            IsolationLevel::ReadCommitted if !slice.is_empty() => {
                handle.transactions.lock().aborted_transactions_in(from, slice.next_offset.min(until))
            }
            IsolationLevel::ReadCommitted | IsolationLevel::ReadUncommitted => Vec::new(),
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
        let result = handle.store.read(read).await;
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
        // The pending log start moves before segments are deleted, unlike the one in the log's bounds.
        let start = handle.pending_log_start.load(Ordering::Acquire);
        if from < start {
            return Err(LogError::OffsetOutOfRange { wanted: from, start, end: handle.bounds().log_end });
        }
        result.map_err(|error| self.read_error(handle, error))
    }

    /// Converts the store's error for a read. A read error by itself does not make the partition reopen.
    pub(super) fn read_error(&self, handle: &Arc<PartitionHandle>, error: StoreError) -> LogError {
        if !handle.has_failed() {
            return LogError::Store(error);
        }

        match self.check_open() {
            Err(partition_error) => partition_error,
            // The partition has a new handle already, so the client should retry.
            Ok(()) => LogError::NotLeader,
        }
    }

    /// The first record with this timestamp (ms) or a later one.
    pub async fn offset_for_time(&self, timestamp: i64) -> Result<Option<TimestampOffset>, LogError> {
        let handle = self.handle()?;
        // The store's index only tells where to start the scan.
        let start = handle.store.seek_time(timestamp).await.map_err(|error| self.read_error(&handle, error))?;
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
        let search = TimestampSearch { min_timestamp: timestamp, record: None };
        Ok(self.find_in_batches(handle, start, search).await?.record)
    }

    /// The first record from this offset on that every consumer gets: markers and aborted transactions are skipped.
    pub async fn next_record(&self, from: Offset) -> Result<Option<TimestampOffset>, LogError> {
        let handle = self.handle()?;
        let search = VisibleRecordSearch { handle: Arc::clone(&handle), min_offset: from, record: None };
        Ok(self.find_in_batches(&handle, from, search).await?.record)
    }

    /// The record with the largest timestamp (timestamp -3 in ListOffsets).
    pub async fn offset_of_max_timestamp(&self) -> Result<Option<TimestampOffset>, LogError> {
        let handle = self.handle()?;
        let segments = handle.store.segments();
        let Some(max_timestamp) = segments.iter().map(|segment| segment.max_timestamp).max() else { return Ok(None) };
        if let Some(record) = self.offset_for_time(max_timestamp).await? {
            return Ok(Some(record));
        }

        // The segments' largest timestamp belongs to a record that is not durable or is below the log start, so scan all records.
        let Some(max_readable_timestamp) = self.largest_timestamp(&handle).await? else { return Ok(None) };
        self.find_timestamp(&handle, handle.bounds().log_start, max_readable_timestamp).await
    }

    /// The largest timestamp between the log start and the high watermark, or `None` if there are no records.
    async fn largest_timestamp(&self, handle: &Arc<PartitionHandle>) -> Result<Option<i64>, LogError> {
        let search = MaxTimestampSearch { max_timestamp: None };
        Ok(self.find_in_batches(handle, handle.bounds().log_start, search).await?.max_timestamp)
    }

    /// Shows `search` each durable batch from the offset `start` on, until it is finished. Returns it with its result.
    async fn find_in_batches<S: BatchSearch>(
        &self,
        handle: &Arc<PartitionHandle>,
        start: Offset,
        mut search: S,
    ) -> Result<S, LogError> {
        let bounds = handle.bounds();
        let mut from = start.max(bounds.log_start);
        while from < bounds.high_watermark {
            let read = ReadRange { from, until: bounds.high_watermark, max_bytes: LOOKUP_BYTES, at_least_one: true };
            let slice = match self.read(handle, read).await {
                // These records were deleted during the lookup.
                Err(LogError::OffsetOutOfRange { start: new_log_start, .. }) if new_log_start > from => {
                    from = new_log_start;
                    continue;
                }
                read_result => read_result?,
            };

            let next_offset = slice.next_offset;
            search = self.visit_slice(handle, slice, bounds.log_start, search).await?;

            let has_no_more_batches = next_offset <= from;
            if search.is_finished() || has_no_more_batches {
                break;
            }
            from = next_offset;
        }
        Ok(search)
    }

    /// Shows `search` the batches of a slice on a blocking thread, and hands it back.
    async fn visit_slice<S: BatchSearch>(
        &self,
        handle: &Arc<PartitionHandle>,
        slice: BatchSlice,
        log_start: Offset,
        search: S,
    ) -> Result<S, LogError> {
        let visit = run_blocking(move || {
            let bytes = read_slice_blocking(&slice)?;
            Ok(visit_batches(&bytes, log_start, search))
        });
        match visit.await {
            Ok(Ok(search)) => Ok(search),
            Ok(Err(decode_error)) => Err(LogError::from(decode_error)),
            Err(store_error) => Err(self.read_error(handle, store_error)),
        }
    }
}

/// A lookup that sees batches in log order, on blocking threads, and keeps its own result.
trait BatchSearch: Send + 'static {
    /// Looks at one batch. Its records below `log_start` are deleted, and do not count.
    fn visit(&mut self, header: &BatchHeader, batch: &[u8], log_start: Offset) -> Result<(), RecordError>;

    /// Whether the search needs no further batches.
    fn is_finished(&self) -> bool;
}

/// Finds the first record with `min_timestamp` or a later one.
struct TimestampSearch {
    min_timestamp: i64,
    record: Option<TimestampOffset>,
}

impl BatchSearch for TimestampSearch {
    fn visit(&mut self, header: &BatchHeader, batch: &[u8], log_start: Offset) -> Result<(), RecordError> {
        if header.max_timestamp >= self.min_timestamp {
            self.record = first_record_at(header, batch, self.min_timestamp, log_start)?;
        }
        Ok(())
    }

    fn is_finished(&self) -> bool {
        self.record.is_some()
    }
}

/// Finds the first record from `min_offset` on that is neither a transaction marker nor aborted.
struct VisibleRecordSearch {
    handle: Arc<PartitionHandle>,
    min_offset: Offset,
    record: Option<TimestampOffset>,
}

impl BatchSearch for VisibleRecordSearch {
    fn visit(&mut self, header: &BatchHeader, batch: &[u8], log_start: Offset) -> Result<(), RecordError> {
        if header.attributes.control() || is_aborted(&self.handle, header) {
            return Ok(());
        }
        self.record = first_record_at(header, batch, ANY_TIMESTAMP, self.min_offset.max(log_start))?;
        Ok(())
    }

    fn is_finished(&self) -> bool {
        self.record.is_some()
    }
}

/// Finds the largest timestamp of all records.
struct MaxTimestampSearch {
    max_timestamp: Option<i64>,
}

impl MaxTimestampSearch {
    fn is_new_maximum(&self, timestamp: i64) -> bool {
        self.max_timestamp.is_none_or(|max_timestamp| timestamp > max_timestamp)
    }
}

impl BatchSearch for MaxTimestampSearch {
    fn visit(&mut self, header: &BatchHeader, batch: &[u8], log_start: Offset) -> Result<(), RecordError> {
        if !self.is_new_maximum(header.max_timestamp) {
            return Ok(());
        }

        for_each_record(header, batch, |offset, timestamp| {
            if offset >= log_start && self.is_new_maximum(timestamp) {
                self.max_timestamp = Some(timestamp);
            }
            ControlFlow::Continue(())
        })
    }

    /// Any later batch may have a larger timestamp.
    fn is_finished(&self) -> bool {
        false
    }
}

/// Shows `search` each batch in `bytes` until it is finished, and hands it back.
fn visit_batches<S: BatchSearch>(bytes: &[u8], log_start: Offset, mut search: S) -> Result<S, RecordError> {
    for batch in RecordBatches::new(bytes) {
        let (header, batch) = batch?;
        search.visit(&header, batch, log_start)?;
        if search.is_finished() {
            break;
        }
    }
    Ok(search)
}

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
    let mut first_record = None;
    for_each_record(header, batch, |offset, timestamp| {
        if timestamp < min_timestamp || offset < min_offset {
            return ControlFlow::Continue(());
        }
        first_record = Some(TimestampOffset { timestamp, offset, leader_epoch: header.leader_epoch });
        ControlFlow::Break(())
    })?;
    Ok(first_record)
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
