//! Reads a range of a partition, forwards or backwards, in steps that take little memory however well it is compressed.
//!
//! A *fetch* reads some batches from the log into a queue. A *step* decodes records from the first batch in that queue,
//! up to [`STEP_BYTES`], and removes their offsets from the range that is left. It fetches first if the queue is empty.
//!
//! A log can only be read forwards. So to read backwards, a fetch covers a *window* of offsets at the end of the range,
//! and its batches are reversed. With `0..100` left, the fetches cover `99..100`, `97..99`, `93..97` and so on: the window
//! doubles each time. If a window has more bytes than a fetch returns, it is halved, and the fetch is repeated.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use lockgate_log::codec::Codec;
use lockgate_log::header::{BatchHeader, RecordBatches};
use lockgate_log::owned_record::{OwnedRecord, read_batch};
use lockgate_log::records::RecordError;
use lockgate_log::store::BatchSlice;
use lockgate_log::{IsolationLevel, LogError, Partition, read_slice};
use serde::{Deserialize, Serialize};

const FETCH_BYTES: usize = 128 << 10;
/// Makes a fetch return its first batch even if that is larger than [`FETCH_BYTES`].
const AT_LEAST_ONE_BATCH: bool = true;
/// The most memory for the records of one step, unless it has only one record (bytes). A batch that needs several
/// steps is decompressed again for each.
const STEP_BYTES: usize = 2 << 20;

/// The state of a record's transaction, unless it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Uncommitted {
    Aborted,
    Open,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredRecord {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) transaction: Option<Uncommitted>,
    #[serde(with = "super::base64_record")]
    pub(crate) record: OwnedRecord,
}

impl StoredRecord {
    /// The size of key, value and headers together (bytes).
    pub(crate) fn size(&self) -> usize {
        let view = self.record.view();
        let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let headers: usize = view.each_header().map(|(name, value)| name.len() + length(value)).sum();
        length(view.key) + length(view.value) + headers
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.record.as_bytes().len()
    }
}

/// The batches that the log has returned for one fetch.
struct FetchedSlice {
    slice: BatchSlice,
    /// The offsets that the fetch covers, including those without a record.
    offsets: Range<i64>,
    /// No transaction is open below this offset.
    last_stable: i64,
}

struct Batch {
    header: BatchHeader,
    bytes: Bytes,
    transaction: Option<Uncommitted>,
}

/// An open or aborted transaction.
struct Transaction {
    producer_id: i64,
    first_offset: i64,
}

impl Transaction {
    /// Whether a batch belongs to this transaction, provided that no marker has ended the transaction before it.
    fn contains(&self, header: &BatchHeader) -> bool {
        header.attributes.transactional()
            && self.producer_id == header.producer_id
            && self.first_offset <= header.last_offset()
    }
}

/// The records that one step has decoded from a batch.
struct DecodedRecords {
    records: VecDeque<StoredRecord>,
    memory_bytes: usize,
    /// False if the batch has more records in the range, which did not fit into the step. `records` is not empty then.
    is_batch_finished: bool,
}

impl DecodedRecords {
    /// Whether one more record fits into the step. The first one always does.
    fn has_room_for(&self, record: &StoredRecord) -> bool {
        self.records.is_empty() || self.memory_bytes + record.memory_bytes() <= STEP_BYTES
    }

    fn append(&mut self, record: StoredRecord) {
        self.memory_bytes += record.memory_bytes();
        self.records.push_back(record);
    }

    /// Adds a record when reading backwards. The step needs the newest records, but a batch yields the oldest first. So
    /// older records are dropped to make room, and a later step decodes them again.
    fn prepend_dropping_oldest(&mut self, record: StoredRecord) {
        while !self.has_room_for(&record)
            && let Some(oldest) = self.records.pop_back()
        {
            self.memory_bytes -= oldest.memory_bytes();
            self.is_batch_finished = false;
        }
        self.memory_bytes += record.memory_bytes();
        self.records.push_front(record);
    }
}

#[derive(Clone, Copy)]
pub(super) struct ReadOptions {
    pub(super) is_backwards: bool,
    pub(super) skips_aborted: bool,
}

pub(super) struct RecordReader {
    partition: Arc<Partition>,
    pub(super) offsets_left: Range<i64>,
    /// The bytes that were fetched and decompressed so far.
    pub(super) bytes_read: usize,
    is_backwards: bool,
    skips_aborted: bool,
    /// The batches of the last fetch that are not finished yet, in the order of reading.
    batches: VecDeque<Batch>,
    /// The offset up to which the last fetch reaches, in the direction of reading.
    fetched_to: i64,
    /// When reading backwards, how many offsets before the end of `offsets_left` the next fetch starts.
    window: i64,
}

impl RecordReader {
    pub(super) fn new(partition: Arc<Partition>, offsets_left: Range<i64>, options: ReadOptions) -> Self {
        let ReadOptions { is_backwards, skips_aborted } = options;
        let batches = VecDeque::new();
        Self { partition, offsets_left, bytes_read: 0, is_backwards, skips_aborted, batches, fetched_to: 0, window: 1 }
    }

    /// A reader for the one record at `offset`, even if its transaction was aborted.
    pub(super) fn at(partition: Arc<Partition>, offset: i64) -> Self {
        Self::new(partition, offset..offset + 1, ReadOptions { is_backwards: false, skips_aborted: false })
    }

    /// The next records in the order of reading, perhaps none. Call it only while `self.offsets_left` is not empty.
    pub(super) async fn step(&mut self) -> Result<VecDeque<StoredRecord>, LogError> {
        if self.batches.is_empty() {
            match self.fetch().await {
                Ok(fetched_to) => self.fetched_to = fetched_to,
                // Retention has deleted records during the scan. The next step continues with those that remain.
                Err(LogError::OffsetOutOfRange { start: log_start, .. }) if log_start > self.offsets_left.start => {
                    self.offsets_left.start = log_start.min(self.offsets_left.end);
                    return Ok(VecDeque::new());
                }
                Err(error) => return Err(error),
            }
        }

        let records = match self.batches.pop_front() {
            Some(batch) => self.take_records(batch)?,
            None => VecDeque::new(),
        };
        if self.batches.is_empty() {
            // Also pass the fetched offsets that were never queued, such as those of transaction markers.
            self.advance(self.fetched_to);
        }
        Ok(records)
    }

    /// Takes the next records of a batch and advances past them. A batch that is not finished is queued again.
    fn take_records(&mut self, batch: Batch) -> Result<VecDeque<StoredRecord>, RecordError> {
        let DecodedRecords { records, is_batch_finished, .. } = self.records_of(&batch)?;
        if is_batch_finished {
            self.advance_past(batch.header.base_offset..=batch.header.last_offset());
        } else if let Some(last_record) = records.back() {
            self.advance_past(last_record.offset..=last_record.offset);
            self.batches.push_front(batch);
        }
        Ok(records)
    }

    /// Removes these offsets from the remaining range, with all that come before them in the order of reading.
    fn advance_past(&mut self, offsets: RangeInclusive<i64>) {
        if self.is_backwards {
            self.advance(*offsets.start());
        } else {
            self.advance(offsets.end() + 1);
        }
    }

    /// Shrinks the remaining range up to `to`: from its end when reading backwards, and otherwise from its start.
    fn advance(&mut self, to: i64) {
        let to = to.clamp(self.offsets_left.start, self.offsets_left.end);
        if self.is_backwards {
            self.offsets_left.end = to;
        } else {
            self.offsets_left.start = to;
        }
    }

    /// Reads the next batches from the log into the queue. Returns the offset up to which the fetch reaches, in the
    /// direction of reading.
    async fn fetch(&mut self) -> Result<i64, LogError> {
        let FetchedSlice { slice, offsets, last_stable } = if self.is_backwards {
            self.fetch_window().await?
        } else {
            self.fetch_from(self.offsets_left.start).await?
        };
        let fetched_to = if self.is_backwards { offsets.start } else { offsets.end };

        let bytes = read_slice(slice).await?;
        self.bytes_read += bytes.len();
        self.queue_batches(&bytes, offsets, last_stable)?;
        Ok(fetched_to)
    }

    /// Fetches the last offsets of the range. The window is halved until one fetch covers it, and doubled afterwards.
    async fn fetch_window(&mut self) -> Result<FetchedSlice, LogError> {
        let Range { start, end } = self.offsets_left;
        loop {
            let window_start = end.saturating_sub(self.window).max(start);
            let fetched = self.fetch_from(window_start).await?;
            let covers_window = fetched.offsets.end >= end;
            if covers_window {
                self.window = self.window.saturating_mul(2).min(end - start);
                return Ok(fetched);
            }
            self.window = (self.window / 2).max(1);
        }
    }

    async fn fetch_from(&self, from: i64) -> Result<FetchedSlice, LogError> {
        let fetched =
            self.partition.fetch(from, FETCH_BYTES, AT_LEAST_ONE_BATCH, IsolationLevel::ReadUncommitted).await?;
        // An empty fetch means that there are no records from `from` on.
        let end = if fetched.slice.is_empty() { self.offsets_left.end } else { fetched.slice.next_offset };
        Ok(FetchedSlice { slice: fetched.slice, offsets: from..end, last_stable: fetched.bounds.last_stable })
    }

    fn open_transactions(&self) -> Result<Vec<Transaction>, LogError> {
        let mut transactions = Vec::new();
        for producer in self.partition.active_producers()? {
            let has_open_transaction = producer.transaction_start >= 0;
            if has_open_transaction {
                transactions
                    .push(Transaction { producer_id: producer.producer_id, first_offset: producer.transaction_start });
            }
        }
        Ok(transactions)
    }

    fn aborted_transactions(&self, offsets: Range<i64>) -> Result<Vec<Transaction>, LogError> {
        let pairs = self.partition.aborted_transactions(offsets.start, offsets.end)?;
        Ok(pairs.into_iter().map(|(producer_id, first_offset)| Transaction { producer_id, first_offset }).collect())
    }

    /// Queues the fetched batches that have records, each with the state of its transaction.
    fn queue_batches(&mut self, bytes: &Bytes, offsets: Range<i64>, last_stable: i64) -> Result<(), LogError> {
        // Open transactions are read before the aborted ones, so that a transaction that is aborted
        // meanwhile does not look committed.
        let open_transactions = if offsets.end > last_stable { self.open_transactions()? } else { Vec::new() };
        let mut aborted_transactions = self.aborted_transactions(offsets)?;

        for batch in RecordBatches::new(bytes) {
            let (header, batch) = batch.map_err(RecordError::from)?;
            if header.attributes.control() {
                // The marker ends its transaction, so the producer's later batches are not part of it.
                aborted_transactions.retain(|transaction| !transaction.contains(&header));
                continue;
            }

            let is_aborted = aborted_transactions.iter().any(|transaction| transaction.contains(&header));
            if is_aborted && self.skips_aborted {
                continue;
            }

            let transaction = if is_aborted {
                Some(Uncommitted::Aborted)
            } else if open_transactions.iter().any(|transaction| transaction.contains(&header)) {
                Some(Uncommitted::Open)
            } else {
                None
            };
            // A fetch is limited by bytes, so it may return batches beyond the range.
            if header.base_offset < self.offsets_left.end {
                self.batches.push_back(Batch { header, bytes: bytes.slice_ref(batch), transaction });
            }
        }

        if self.is_backwards {
            self.batches.make_contiguous().reverse();
        }
        Ok(())
    }

    /// Decodes as many of a batch's remaining records as fit into a step, and adds to `bytes_read`.
    fn records_of(&mut self, batch: &Batch) -> Result<DecodedRecords, RecordError> {
        let Batch { header, bytes, transaction } = batch;
        let mut decoded = DecodedRecords { records: VecDeque::new(), memory_bytes: 0, is_batch_finished: true };

        for record in read_batch(header, bytes)? {
            let record = record?;
            // The fetch has counted the stored bytes. Decompressed bytes count on top of those.
            if header.attributes.codec() != Some(Codec::None) {
                self.bytes_read += record.as_bytes().len();
            }

            let view = record.view();
            let offset = header.offset(view.offset_delta);
            let timestamp = header.timestamp(view.timestamp_delta);
            if offset >= self.offsets_left.end {
                break;
            } else if offset < self.offsets_left.start {
                continue;
            }

            let stored = StoredRecord { offset, timestamp, transaction: *transaction, record };
            if self.is_backwards {
                decoded.prepend_dropping_oldest(stored);
            } else if decoded.has_room_for(&stored) {
                decoded.append(stored);
            } else {
                decoded.is_batch_finished = false;
                break;
            }
        }
        Ok(decoded)
    }
}
