//! Appends to a partition: batches of clients, records of the broker, and transaction markers.
//!
//! A client's batch goes through these steps:
//!
//! 1. Validate it, without a lock.
//! 2. Lock the log's [tail](crate::handle::LogTail). Readers do not take this lock.
//! 3. Check its sequence numbers. A duplicate is not written again, and gets the offsets of the original.
//! 4. Write it to the store, update the producer's state, and unlock the tail.
//!
//! The batch need not be durable at that point. The caller waits for that with the returned [`LogAppendInfo`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;

use super::codec::{self, Codec};
use super::config::{LogConfig, TimestampType, WriteMode};
use super::handle::{LogTail, PartitionHandle};
use super::header::{BatchHeader, NO_TIMESTAMP};
use super::marker::EndMarker;
use super::partition::Partition;
use super::producer_state::{ProducerAppendInfo, SequenceCheck, has_gap_before};
use super::validation_work::validate_without_stalling;
use super::{Acks, LogAppendInfo, LogError, PendingFlush, records, refusal, validate};
use crate::store::{FlushTiming, NewBatch, StateEntry};

/// How long the broker expects the retries of a refused batch and of those after it. Earlier responses and quotas can
/// delay a retry, but librdkafka closes a connection after this time (`socket.timeout.ms`).
pub const RETRY_WINDOW: Duration = Duration::from_secs(60);
/// The broker compresses its own records at zstd's fastest regular level.
const BROKER_ZSTD_LEVEL: i32 = 1;

/// What the broker knows about the batches that a producer has sent to the partition before this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlierBatches {
    /// Nothing is known. The partition expects earlier batches only within [`RETRY_WINDOW`] after it was opened.
    Unknown,
    /// An earlier batch was refused, and the client will send it again.
    Pending,
    /// No earlier batch is outstanding: the client has begun its retries with this batch.
    Completed,
}

/// Proof that no transaction of the producer has ended in this partition since the coordinator was asked to verify the
/// transaction. Without the proof, a batch that arrives after its marker would begin a transaction that never ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerificationGuard {
    producer_id: i64,
    /// The opening of the partition in which the guard was taken.
    opening_id: u64,
    /// How many of the producer's transactions had ended in that opening.
    ended_transactions: u32,
}

/// What is known about the producer of a batch, apart from its state in the log.
#[derive(Clone, Copy)]
struct ProducerContext {
    /// Only a batch that begins a transaction needs a guard.
    guard: Option<VerificationGuard>,
    earlier: EarlierBatches,
}

impl ProducerContext {
    /// The context of the broker's own batches outside of transactions.
    const BROKER: Self = Self { guard: None, earlier: EarlierBatches::Completed };
}

/// How a batch is flushed and acknowledged.
#[derive(Clone, Copy)]
struct AppendOptions {
    flush: FlushTiming,
    /// The time to report to the producer (ms), if the topic uses LogAppendTime.
    log_append_time: Option<i64>,
}

impl Partition {
    /// Returns a guard, which the caller takes before it asks the transaction's coordinator. Returns `None` if the
    /// transaction is already open in this partition.
    pub fn begin_verification(&self, producer_id: i64, epoch: i16) -> Result<Option<VerificationGuard>, LogError> {
        let handle = self.handle()?;
        let ended_count = handle.tail.lock().producers.ended_transactions_unless_open(producer_id, epoch);
        let Some(ended_transactions) = ended_count else { return Ok(None) };
        Ok(Some(VerificationGuard { producer_id, opening_id: handle.opening_id, ended_transactions }))
    }

    /// Validates and appends exactly one batch from a client.
    pub fn append(&self, batch: Bytes, acks: Acks) -> Result<LogAppendInfo, LogError> {
        self.append_verified(batch, acks, None, EarlierBatches::Unknown)
    }

    /// Appends like [`Self::append`]. With a guard, the batch may begin a transaction that its coordinator has verified.
    pub fn append_verified(
        &self,
        batch: Bytes,
        acks: Acks,
        guard: Option<VerificationGuard>,
        earlier: EarlierBatches,
    ) -> Result<LogAppendInfo, LogError> {
        let config = self.config.load();
        if config.internal {
            return Err(refusal(ResponseError::InvalidTopicException, "clients may not append to an internal topic"));
        }

        let handle = self.handle()?;
        let now = self.clock.now_ms();
        let validated = validate_without_stalling(&batch, &config, now)?;

        let flush = if acks == Acks::All { FlushTiming::Now } else { FlushTiming::Soon };
        let log_append_time = (config.timestamp_type == TimestampType::LogAppendTime).then_some(now);
        let options = AppendOptions { flush, log_append_time };
        let context = ProducerContext { guard, earlier };
        let is_expired = is_older_than_retention(&validated.header, &config, now);

        let mut info = self.append_batch(&handle, validated.header, &validated.records, options, context)?;
        info.is_expired = is_expired && !info.duplicate;
        Ok(info)
    }

    /// Appends the broker's own records, such as committed offsets, as one uncompressed batch.
    pub fn append_records(&self, records: &[records::NewRecord]) -> Result<LogAppendInfo, LogError> {
        let handle = self.handle()?;
        let (header, body) = validate::build_broker_batch(records, &self.config.load())?;
        self.append_broker_batch(&handle, header, &body, ProducerContext::BROKER)
    }

    /// Appends like [`Self::append_records`], and compresses the records with zstd if that makes them smaller.
    pub fn append_compressed_records(&self, records: &[records::NewRecord]) -> Result<LogAppendInfo, LogError> {
        let handle = self.handle()?;
        let (mut header, mut body) = validate::build_broker_batch(records, &self.config.load())?;

        if let Ok(compressed) = codec::compress_at(Codec::Zstd, Some(BROKER_ZSTD_LEVEL), &body)
            && compressed.len() < body.len()
        {
            body = compressed;
            header.attributes = header.attributes.with_codec(Codec::Zstd);
            header.seal(&body);
        }

        self.append_broker_batch(&handle, header, &body, ProducerContext::BROKER)
    }

    /// Appends like [`Self::append_records`] if the log ends at `offset`. Returns `None` if it does not.
    pub fn append_records_at(
        &self,
        offset: i64,
        records: &[records::NewRecord],
    ) -> Result<Option<LogAppendInfo>, LogError> {
        let handle = self.handle()?;
        let (mut header, body) = validate::build_broker_batch(records, &self.config.load())?;

        let mut tail = handle.tail.lock();
        self.check_writable(&tail)?;
        if tail.next_offset != offset {
            return Ok(None);
        }

        self.write_batch(&handle, &mut tail, &mut header, &body, FlushTiming::Now, &no_state_changes)?;
        drop(tail);
        Ok(Some(append_info(&handle, &header, FlushTiming::Now)))
    }

    /// Waits until the bucket has the records below the high watermark. Until then, some may be only in a journal.
    pub async fn persist(&self) -> Result<(), LogError> {
        Ok(self.handle()?.store.persist().await?)
    }

    /// Appends like [`Self::append_records`], as part of a transaction of this producer (id and epoch).
    pub fn append_transactional(
        &self,
        records: &[records::NewRecord],
        (producer_id, producer_epoch): (i64, i16),
        guard: Option<VerificationGuard>,
    ) -> Result<LogAppendInfo, LogError> {
        let handle = self.handle()?;
        let (mut header, body) = validate::build_broker_batch(records, &self.config.load())?;
        header.producer_id = producer_id;
        header.producer_epoch = producer_epoch;
        header.attributes = header.attributes.with_transactional();
        header.seal(&body);

        let context = ProducerContext { guard, earlier: EarlierBatches::Completed };
        self.append_broker_batch(&handle, header, &body, context)
    }

    fn append_broker_batch(
        &self,
        handle: &Arc<PartitionHandle>,
        header: BatchHeader,
        body: &[u8],
        context: ProducerContext,
    ) -> Result<LogAppendInfo, LogError> {
        let options = AppendOptions { flush: FlushTiming::Now, log_append_time: None };
        self.append_batch(handle, header, body, options, context)
    }

    /// Appends the marker that ends a producer's transaction in this partition.
    pub fn append_marker(&self, marker: EndMarker) -> Result<LogAppendInfo, LogError> {
        let handle = self.handle()?;
        let now = self.clock.now_ms();
        let (mut header, body) = marker.batch(now);

        let mut tail = handle.tail.lock();
        match self.config.load().mode {
            WriteMode::Writable => {}
            // The transaction added this partition before a mirror took it over, and has no records in it.
            WriteMode::Mirrored { .. } if !tail.producers.has_open_transaction(marker.producer_id) => {
                // No marker is written. The result names an offset that is already durable, so the caller does not wait.
                header.base_offset = handle.bounds().high_watermark - 1;
                return Ok(append_info(&handle, &header, FlushTiming::Soon));
            }
            // The coordinator retries: the partition may become writable.
            WriteMode::Mirrored { .. } | WriteMode::Sealed { .. } => return Err(LogError::NotLeader),
        }

        let update = tail.producers.check_marker(&marker, now)?;
        self.write_marker(&handle, &mut tail, &marker, &mut header, &body, update)?;
        drop(tail);
        Ok(append_info(&handle, &header, FlushTiming::Now))
    }

    /// Writes a marker's batch, ends the producer's open transaction, and applies `update` to the producer's state.
    /// If the write fails, the transaction stays open.
    fn write_marker(
        &self,
        handle: &Arc<PartitionHandle>,
        tail: &mut LogTail,
        marker: &EndMarker,
        header: &mut BatchHeader,
        body: &[u8],
        update: ProducerAppendInfo,
    ) -> Result<(), LogError> {
        header.base_offset = tail.next_offset;
        let marker_offset = header.base_offset;
        // This is `None` if the producer has no open transaction in this partition.
        let transaction_start = update.ended_transaction;
        let aborted_transaction = match transaction_start {
            Some(first_offset) => {
                handle.transactions.lock().end(marker.producer_id, first_offset, marker_offset, marker.commit)
            }
            None => None,
        };

        let state_changes = || match aborted_transaction {
            Some(transaction) => vec![update.entry(), transaction.entry()],
            None => vec![update.entry()],
        };
        if let Err(error) = self.write_batch(handle, tail, header, body, FlushTiming::Now, &state_changes) {
            if let Some(first_offset) = transaction_start {
                handle.transactions.lock().undo_end(marker.producer_id, first_offset, marker_offset);
            }
            return Err(error);
        }

        tail.producers.update(update);
        Ok(())
    }

    /// Checks a batch against its producer's state and writes it, unless it is a duplicate.
    fn append_batch(
        &self,
        handle: &Arc<PartitionHandle>,
        mut header: BatchHeader,
        records: &[u8],
        AppendOptions { flush, log_append_time }: AppendOptions,
        ProducerContext { guard, earlier }: ProducerContext,
    ) -> Result<LogAppendInfo, LogError> {
        let now = self.clock.now_ms();
        let mut tail = handle.tail.lock();
        let may_begin_transaction = match guard {
            Some(guard) => guard.allows(handle, &tail, &header)?,
            None => false,
        };

        // An error of this check is returned last, because those of the next two checks take precedence.
        let sequence_check = tail.producers.check_batch(&header, tail.next_offset, may_begin_transaction, now);
        // A duplicate writes nothing, so it is acknowledged even if a mirror has made the partition read-only since.
        let is_duplicate = matches!(sequence_check, Ok(SequenceCheck::Duplicate { .. }));
        if !is_duplicate {
            self.check_writable(&tail)?;
        }
        check_missing_batches(handle, &sequence_check, earlier)?;

        match sequence_check? {
            SequenceCheck::New(update) => {
                self.write_new_batch(handle, &mut tail, &mut header, records, flush, update)?;
                drop(tail);

                let mut info = append_info(handle, &header, flush);
                info.log_append_time = log_append_time.unwrap_or(NO_TIMESTAMP);
                Ok(info)
            }
            SequenceCheck::Duplicate { base_offset, last_offset, timestamp } => {
                let original_append_time = if log_append_time.is_some() { timestamp } else { NO_TIMESTAMP };
                Ok(duplicate_append_info(handle, base_offset, last_offset, original_append_time))
            }
            SequenceCheck::OldDuplicate { original_ends_below: below } => Err(refuse_old_duplicate(handle, below)),
        }
    }

    /// Writes a batch that has passed the sequence check, and applies `update` to its producer's state.
    /// A batch without a producer id has no `update`.
    fn write_new_batch(
        &self,
        handle: &Arc<PartitionHandle>,
        tail: &mut LogTail,
        header: &mut BatchHeader,
        records: &[u8],
        flush: FlushTiming,
        update: Option<ProducerAppendInfo>,
    ) -> Result<(), LogError> {
        // The transaction begins before its records are written, or consumers with `read_committed` could see them.
        let transaction_start = update.as_ref().and_then(|update| update.begun_transaction);
        if let Some(first_offset) = transaction_start {
            handle.transactions.lock().begin(header.producer_id, first_offset);
            handle.may_have_unstable_transaction.store(true, Ordering::Release);
        }

        // The entries are built on demand, because only some stores write them together with the batch.
        let state_changes = || match &update {
            Some(update) => vec![update.entry()],
            None => Vec::new(),
        };
        if let Err(error) = self.write_batch(handle, tail, header, records, flush, &state_changes) {
            if let Some(first_offset) = transaction_start {
                handle.transactions.lock().undo_begin(first_offset);
            }
            return Err(error);
        }

        if let Some(update) = update {
            tail.producers.update(update);
        }
        Ok(())
    }

    /// Gives a batch its offset and leader epoch, and writes it at the log end.
    /// `state_changes` builds the entries of the partition's stored state that the batch changes.
    pub(super) fn write_batch(
        &self,
        handle: &Arc<PartitionHandle>,
        tail: &mut LogTail,
        header: &mut BatchHeader,
        records: &[u8],
        flush: FlushTiming,
        state_changes: &dyn Fn() -> Vec<StateEntry>,
    ) -> Result<(), LogError> {
        debug_assert!(handle.durable.borrow().end <= tail.next_offset, "the high watermark is not above the log end");
        // `skipped_offsets` is 0, except for an empty batch that fills a gap too wide for its 32-bit offset delta.
        header.base_offset = tail.next_offset + header.skipped_offsets();
        header.leader_epoch = handle.leader_epoch;
        let header_bytes = header.encode();

        let epochs = &tail.epochs;
        // The current leader epoch is stored with every batch, in addition to the caller's entries.
        let all_state_changes =
            || -> Vec<StateEntry> { epochs.last_entry().into_iter().chain(state_changes()).collect() };

        let now = self.clock.now_ms();
        // Retention needs a time: records without a timestamp count from now.
        let lacks_timestamp = header.max_timestamp == NO_TIMESTAMP && header.count > 0;
        let batch = NewBatch {
            base_offset: tail.next_offset,
            last_offset: header.last_offset(),
            max_timestamp: if lacks_timestamp { now } else { header.max_timestamp },
            parts: [&header_bytes, records],
            delta: &all_state_changes,
        };
        handle.store.append(batch, flush).map_err(|error| self.handle_write_error(handle, error))?;

        self.traffic.count_write(header_bytes.len() + records.len());
        tail.next_offset = header.last_offset() + 1;
        handle.log_end.store(tail.next_offset, Ordering::Release);
        Ok(())
    }
}

/// Whether the topic's `retention.ms` has passed for all records of a batch. False for a batch without timestamps.
fn is_older_than_retention(header: &BatchHeader, config: &LogConfig, now_ms: i64) -> bool {
    let has_time_retention = config.cleanup.delete && config.retention_ms >= 0;
    if !has_time_retention {
        return false;
    }

    let cutoff_ms = now_ms - config.retention_ms;
    let has_timestamp = header.max_timestamp >= 0;
    has_timestamp && header.max_timestamp < cutoff_ms
}

/// Fails with `NotLeader` if earlier batches of the producer are missing in the log, and may still arrive.
///
/// Clients simply retry after that error, unlike after OUT_OF_ORDER_SEQUENCE_NUMBER. The latter is fatal for
/// librdkafka, and makes other clients begin a new producer epoch, in which duplicates of earlier batches go undetected.
fn check_missing_batches(
    handle: &PartitionHandle,
    sequence_check: &Result<SequenceCheck, LogError>,
    earlier: EarlierBatches,
) -> Result<(), LogError> {
    if !has_gap_before(sequence_check) {
        return Ok(());
    }

    // A gap passes the sequence check only if the partition does not know the producer.
    let is_unknown_producer = sequence_check.is_ok();
    if handle.may_miss_batches(earlier, is_unknown_producer) {
        return Err(LogError::NotLeader);
    }
    Ok(())
}

/// The result for a duplicate, given the offsets and time of the original batch. It makes the caller wait until the
/// original is durable. Otherwise a retry would acknowledge records that a crash then loses.
fn duplicate_append_info(
    handle: &PartitionHandle,
    base_offset: i64,
    last_offset: i64,
    log_append_time: i64,
) -> LogAppendInfo {
    let durable_end = handle.durable.borrow().end;
    let needs_flush = durable_end <= last_offset;
    LogAppendInfo {
        base_offset,
        last_offset,
        log_append_time,
        log_start: handle.log_start.load(Ordering::Acquire),
        duplicate: true,
        is_expired: false,
        durable: handle.durable.clone(),
        flush: PendingFlush(needs_flush.then(|| Arc::clone(&handle.store))),
    }
}

/// Returns the error for a duplicate whose original is so old that only an upper bound of its offsets is known.
/// If the original may not be durable yet, this requests a flush, and the error makes the client retry.
fn refuse_old_duplicate(handle: &PartitionHandle, offset_after_original: i64) -> LogError {
    let durable_end = handle.durable.borrow().end;
    if durable_end < offset_after_original {
        handle.store.flush();
        return LogError::NotLeader;
    }
    refusal(ResponseError::DuplicateSequenceNumber, "duplicate batch: it is already in the log")
}

impl VerificationGuard {
    fn allows(self, handle: &PartitionHandle, tail: &LogTail, header: &BatchHeader) -> Result<bool, LogError> {
        // The partition was reopened since the guard was taken, so its count of ended transactions has restarted at 0.
        // The leader epoch would not show that, because two openings may have the same one.
        if self.opening_id != handle.opening_id {
            return Err(LogError::NotLeader);
        }

        if self.producer_id != header.producer_id {
            return Ok(false);
        }

        match tail.producers.ended_transactions_unless_open(header.producer_id, header.producer_epoch) {
            Some(ended_count) => Ok(ended_count == self.ended_transactions),
            // The transaction is already open.
            None => Ok(true),
        }
    }
}

/// The `state_changes` of [`Partition::write_batch`] for a batch without a producer.
pub(super) fn no_state_changes() -> Vec<StateEntry> {
    Vec::new()
}

/// The result for a newly written batch, without a log append time.
pub(super) fn append_info(handle: &PartitionHandle, header: &BatchHeader, flush: FlushTiming) -> LogAppendInfo {
    // A `PendingFlush` flushes this store when the caller begins to wait, or drops the result.
    let store_to_flush = (flush == FlushTiming::Now).then(|| Arc::clone(&handle.store));
    LogAppendInfo {
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        log_append_time: NO_TIMESTAMP,
        log_start: handle.log_start.load(Ordering::Acquire),
        duplicate: false,
        is_expired: false,
        durable: handle.durable.clone(),
        flush: PendingFlush(store_to_flush),
    }
}
