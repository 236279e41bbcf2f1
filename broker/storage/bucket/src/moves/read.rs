//! Reads the batches that a moved partition has left in its old shard.
//!
//! The borrower sends the request, in `read_loan`. The home answers in `read_lent_rows`, with the row of each batch. If
//! that is a pointer, the borrower then reads the data object from the bucket.

use std::ops::Range;
use std::time::Duration;

use lockgate_log::store::{Offset, StoreError};
use tokio::time::{Instant, sleep};

use super::super::cold::scan::StoredRows;
use super::super::context::ShardContext;
use super::super::keys::SegmentPrefix;
use super::super::objects::read::BatchRow;
use super::super::partition_handle::BucketPartitionHandle;
use super::super::rejected;
use super::super::rows::SegmentHome;
use super::invalid_response;
use super::messages::{LentRows, LoanRead, ROW_OVERHEAD_BYTES, Request, Response};
use crate::limits::MAX_SHARD_RESPONSE_BYTES;

/// How long a request is retried, so that it outlasts the hand-over of the home from one broker to another.
const HAND_OVER_TIME: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(crate) struct LoanPage {
    pub rows: Vec<BatchRow>,
    /// The size of the first batch that did not fit, or `None` if the range has no more batches.
    pub next_batch_len: Option<usize>,
}

impl BucketPartitionHandle {
    /// Sends a read to the home. It is retried for a short time, because no broker serves the home during a hand-over.
    async fn ask_home(&self, shard: u32, read: LoanRead) -> Result<Response, StoreError> {
        let retry_time = HAND_OVER_TIME.min(self.shard.settings.read_timeout / 2);
        let began = Instant::now();
        loop {
            let answer = self.shard.call(shard, Request::Read(read.clone())).await;
            if answer.is_ok() || began.elapsed() >= retry_time {
                return answer;
            }
            if self.shard.is_ending() {
                return Err(StoreError::NotOwner("its shard is released".into()));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Reads the rows of the batches whose last offsets are in `offsets`, up to `max_bytes`. The first batch may be
    /// larger.
    pub(crate) async fn read_loan(
        &self,
        home: SegmentHome,
        prefix: SegmentPrefix,
        offsets: Range<Offset>,
        max_bytes: usize,
    ) -> Result<LoanPage, StoreError> {
        let max_bytes = u32::try_from(max_bytes).unwrap_or(u32::MAX);
        let read = LoanRead { id: self.partition.id, number: home.number, prefix, offsets: offsets.clone(), max_bytes };
        let Response::Read(LentRows { rows, next_batch_len }) = self.ask_home(home.shard, read).await? else {
            return Err(invalid_response());
        };

        // In the response, a length of 0 means that no batch follows.
        let next_batch_len = if next_batch_len == 0 { None } else { Some(next_batch_len as usize) };
        let is_ordered = rows.is_sorted_by(|(one, _), (two, _)| one < two);
        let is_in_range = rows.iter().all(|(last_offset, _)| offsets.contains(last_offset));
        let makes_progress = !rows.is_empty() || next_batch_len.is_none();
        let is_valid = is_ordered && is_in_range && makes_progress;
        if !is_valid {
            return Err(invalid_response());
        }

        let rows =
            rows.into_iter().map(|(last_offset, value)| BatchRow::decode(Some(home.shard), prefix, last_offset, value));
        Ok(LoanPage { rows: rows.collect::<Result<_, _>>()?, next_batch_len })
    }
}

impl ShardContext {
    /// Answers a read as the home, and reports the result to the shard's health.
    pub(super) async fn read_lent_rows(&self, read: &LoanRead) -> Result<LentRows, StoreError> {
        let result = self.scan_lent_rows(read).await;
        match &result {
            Ok(page) => self.health.read_succeeded(read.number, read.offsets.start, &page.rows),
            Err(error) => self.health.read_failed(read.number, read.offsets.start, error),
        }
        result
    }

    async fn scan_lent_rows(&self, read: &LoanRead) -> Result<LentRows, StoreError> {
        self.check_lent(read)?;
        let max_bytes = read.max_bytes as usize;
        let scanned_bytes = max_bytes.min(MAX_SHARD_RESPONSE_BYTES);
        let mut scan = StoredRows::scan(self, read.prefix, read.number, read.offsets.clone(), scanned_bytes).await?;

        let mut page = LentRows { rows: Vec::new(), next_batch_len: 0 };
        // The two sizes differ for batches in data objects, of which the response has only the pointers.
        let mut batch_bytes = 0;
        let mut response_bytes = 0;
        while let Some((last_offset, value)) = scan.next().await? {
            let len = BatchRow::decode(None, read.prefix, last_offset, value.clone())?.len();
            batch_bytes += len;
            response_bytes += value.len() + ROW_OVERHEAD_BYTES;
            let exceeds_limit = batch_bytes > max_bytes || response_bytes > MAX_SHARD_RESPONSE_BYTES;
            if exceeds_limit && !page.rows.is_empty() {
                // The length is at least 1, because 0 means that no batch follows.
                page.next_batch_len = u32::try_from(len).unwrap_or(u32::MAX).max(1);
                break;
            }
            page.rows.push((last_offset, value));
        }

        // The loan may have shrunk during the scan.
        self.check_lent(read)?;
        Ok(page)
    }

    /// Fails unless the loan still has the whole range. Returning only the later batches would be wrong: the reader would assume
    /// that log compaction has removed the earlier ones.
    fn check_lent(&self, read: &LoanRead) -> Result<(), StoreError> {
        let partition = self.registry.read().sealed.get(&(read.id, read.number)).cloned();
        let partition = partition.ok_or_else(|| rejected("it has no loan of the partition"))?;
        partition.check_undamaged()?;

        let log = partition.log.lock();
        let offsets = &read.offsets;
        let mut segments = log.segments_in(offsets.clone()).iter();
        let is_within_log = log.log_start <= offsets.start && offsets.start < offsets.end && offsets.end <= log.end();
        let is_lent =
            is_within_log && segments.all(|segment| segment.row.home.is_none() && segment.row.prefix == read.prefix);
        if !is_lent {
            return Err(rejected(format_args!("its loan of {}..{} lacks {offsets:?}", log.log_start, log.end())));
        }
        Ok(())
    }
}
