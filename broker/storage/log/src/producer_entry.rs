//! The state of one producer in a partition: its last batches and its open transaction.
//!
//! Owned by [`ProducerStateManager`](super::producer_state::ProducerStateManager), which replaces it after each append.
//!
//! A producer's sequence numbers begin at 0 in each of its epochs and wrap at 2^31. Its last five batches are *retained*: a
//! retry of one of them is answered with the original's offsets. A retry of an earlier batch is an *old duplicate*, which is
//! recognised by its sequence numbers alone.
//!
//! For example, the partition has appended eight batches of ten records, with the sequence numbers 20 to 99.
//! The batches from 50 on are retained, and `contiguous_sequences` is 80.
//!
//! | next batch | verdict |
//! | --- | --- |
//! | 100 to 109 | new |
//! | 60 to 69 | duplicate of a retained batch |
//! | 30 to 39 | old duplicate |
//! | 10 to 19 | out of order: it is not known to have been appended |
//! | 110 to 119 | out of order: 100 to 109 are missing |

use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::ResponseError;

use super::header::{BatchHeader, sequence_after};
use super::marker::EndMarker;
use super::producer_state::SequenceCheck;
use super::{LogError, refusal};
use crate::store::Offset;

/// Batches kept per producer: the maximum of `max.in.flight.requests.per.connection` with idempotence.
pub(super) const BATCHES_TO_RETAIN: usize = 5;
/// The version of the stored form. Version 1 has no transactions.
const VALUE_VERSION: u8 = 2;
/// The bytes of the stored form without batches, and the bytes that each batch adds.
const FIXED_VALUE_LEN: usize = 28;
const BATCH_VALUE_LEN: usize = 24;
/// Sequence numbers wrap at 2^31. Up to half of that, an old number can be told from a future one.
const MAX_CONTIGUOUS_SEQUENCES: u32 = 1 << 30;
/// The offset that is stored for producers without an open transaction.
pub(super) const NO_OFFSET: Offset = -1;

/// What is remembered of a batch, to recognise its retry and to answer it like the original.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BatchMetadata {
    pub(super) first_sequence: i32,
    /// The last offset minus the base offset. The last and the first sequence number differ by the same amount.
    last_offset_delta: i32,
    base_offset: Offset,
    timestamp: i64,
}

impl BatchMetadata {
    pub(super) fn last_sequence(&self) -> i32 {
        sequence_after(self.first_sequence, self.last_offset_delta)
    }

    /// The sequence number with which the following batch has to begin.
    fn next_sequence(&self) -> i32 {
        sequence_after(self.last_sequence(), 1)
    }

    fn has_same_sequences_as(&self, header: &BatchHeader) -> bool {
        self.first_sequence == header.base_sequence && self.last_offset_delta == header.last_offset_delta
    }

    pub(super) fn last_offset(&self) -> Offset {
        self.base_offset.saturating_add(i64::from(self.last_offset_delta))
    }

    /// Takes one batch off the front of a producer's stored form.
    fn decode(value: &mut &[u8]) -> Result<Self, String> {
        let batch = Self {
            first_sequence: value.try_get_i32().map_err(truncation_error)?,
            last_offset_delta: value.try_get_i32().map_err(truncation_error)?,
            base_offset: value.try_get_i64().map_err(truncation_error)?,
            timestamp: value.try_get_i64().map_err(truncation_error)?,
        };
        if batch.first_sequence < 0 || batch.last_offset_delta < 0 || batch.base_offset < 0 {
            return Err("a producer's state has a negative sequence or offset".to_owned());
        }
        Ok(batch)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProducerStateEntry {
    pub(super) epoch: i16,
    /// Time of its last append on the broker's clock.
    pub(super) last_seen_ms: i64,
    /// How many sequence numbers, counting back from the newest, were appended without a gap. A batch within them is a
    /// duplicate. A batch before them may never have arrived.
    contiguous_sequences: u32,
    /// The last batches, oldest first; the first `batch_count` are valid.
    batches: [BatchMetadata; BATCHES_TO_RETAIN],
    batch_count: usize,
    /// First offset of the open transaction.
    pub(super) open_transaction: Option<Offset>,
    /// Epoch of the coordinator that ended its last transaction; -1 if none has.
    pub(super) coordinator_epoch: i32,
    /// The number of the coordinator's attempt that wrote the last marker, or 0 if attempts are not numbered.
    /// Delayed markers of earlier attempts are recognised by it. It is not stored.
    pub(super) last_marker_attempt: u64,
    /// Number of transactions that ended since the partition was opened.
    /// A change shows that a transaction has ended while its batch was being verified. It is not stored.
    pub(super) ended_transactions: u32,
}

impl ProducerStateEntry {
    /// A producer without batches and transactions.
    fn new(epoch: i16, last_seen_ms: i64) -> Self {
        Self {
            epoch,
            last_seen_ms,
            contiguous_sequences: 0,
            batches: Default::default(),
            batch_count: 0,
            open_transaction: None,
            coordinator_epoch: -1,
            last_marker_attempt: 0,
            ended_transactions: 0,
        }
    }

    pub(super) fn last_batch(&self) -> Option<&BatchMetadata> {
        self.batches().last()
    }

    pub(super) fn batches(&self) -> &[BatchMetadata] {
        &self.batches[..self.batch_count]
    }

    /// Whether this state continues `previous` without a gap in sequence numbers.
    pub(super) fn follows(&self, previous: &Self) -> bool {
        let Some(old_batch) = previous.last_batch() else { return true };
        let Some(new_batch) = self.last_batch() else { return true };

        // Only a new batch in the same epoch can leave a gap.
        if self.epoch != previous.epoch || old_batch == new_batch {
            return true;
        }
        new_batch.first_sequence == old_batch.next_sequence()
    }

    /// Compares a batch with the earlier ones of its epoch. Returns `None` if it repeats none of them.
    pub(super) fn find_duplicate(&self, header: &BatchHeader) -> Option<SequenceCheck> {
        if has_no_sequence(header) {
            return None;
        }

        let original = self.batches().iter().rev().find(|batch| batch.has_same_sequences_as(header));
        if let Some(batch) = original {
            return Some(SequenceCheck::Duplicate {
                base_offset: batch.base_offset,
                last_offset: batch.last_offset(),
                timestamp: batch.timestamp,
            });
        }
        self.find_old_duplicate(header)
    }

    /// Recognises a duplicate of a batch that is older than the retained ones. Its sequence numbers have to be among those that
    /// were appended without a gap.
    fn find_old_duplicate(&self, header: &BatchHeader) -> Option<SequenceCheck> {
        let oldest_batch = self.batches().first()?;
        let newest_sequence = self.last_batch()?.last_sequence();

        // Sequence numbers wrap, so they are compared by their *age*: how many steps they are behind the newest one.
        // For the batch 30 to 39 in the module's example, the three ages are 69, 60 and 49.
        let first_record_age = sequence_distance(header.base_sequence, newest_sequence);
        let last_record_age = sequence_distance(header.last_sequence(), newest_sequence);
        let oldest_retained_age = sequence_distance(oldest_batch.first_sequence, newest_sequence);

        // If the batch reached beyond the newest sequence number, the age of its last record would wrap and be the larger one.
        let is_wholly_in_past = first_record_age >= last_record_age;
        let was_appended = first_record_age < self.contiguous_sequences;
        let ends_before_retained = last_record_age > oldest_retained_age;
        let is_duplicate = is_wholly_in_past && was_appended && ends_before_retained;
        is_duplicate.then_some(SequenceCheck::OldDuplicate { original_ends_below: oldest_batch.base_offset })
    }

    pub(super) fn check_epoch(&self, producer_id: i64, epoch: i16) -> Result<(), LogError> {
        if epoch >= self.epoch {
            return Ok(());
        }
        let text = format!("producer {producer_id} is fenced: its current epoch is {}", self.epoch);
        Err(refusal(ResponseError::InvalidProducerEpoch, text))
    }

    /// Fails unless the batch has the next sequence number, which is 0 for the first batch of an epoch.
    pub(super) fn check_sequence(&self, header: &BatchHeader) -> Result<(), LogError> {
        let expected_sequence = match self.last_batch() {
            Some(last) if header.producer_epoch == self.epoch => last.next_sequence(),
            _ => 0,
        };
        let in_order = has_no_sequence(header) || header.base_sequence == expected_sequence;
        if in_order { Ok(()) } else { Err(out_of_order_error(header, expected_sequence)) }
    }

    /// Returns the producer's state after this batch is appended at `base_offset`.
    pub(super) fn after_batch(
        previous_state: Option<&ProducerStateEntry>,
        header: &BatchHeader,
        base_offset: Offset,
        now_ms: i64,
    ) -> ProducerStateEntry {
        let mut producer = ProducerStateEntry::in_epoch(previous_state, header.producer_epoch, now_ms);
        if header.attributes.transactional() && producer.open_transaction.is_none() {
            producer.open_transaction = Some(base_offset);
        }
        if has_no_sequence(header) {
            return producer;
        }

        producer.count_contiguous_sequences(header);
        producer.retain_batch(BatchMetadata {
            first_sequence: header.base_sequence,
            last_offset_delta: header.last_offset_delta,
            base_offset,
            timestamp: header.max_timestamp,
        });
        producer
    }

    /// Adds a new batch to `contiguous_sequences`. After a gap, the count begins anew with this batch.
    fn count_contiguous_sequences(&mut self, header: &BatchHeader) {
        let sequence_count = header.last_offset_delta.max(0) as u32 + 1;
        let is_contiguous = self.last_batch().is_some_and(|last| last.next_sequence() == header.base_sequence);
        let earlier_count = if is_contiguous { self.contiguous_sequences } else { 0 };
        self.contiguous_sequences = earlier_count.saturating_add(sequence_count).min(MAX_CONTIGUOUS_SEQUENCES);
    }

    /// Adds the newest batch, and drops the oldest one if there is no room.
    fn retain_batch(&mut self, batch: BatchMetadata) {
        if self.batch_count == BATCHES_TO_RETAIN {
            self.batches.rotate_left(1);
            self.batch_count -= 1;
        }
        self.batches[self.batch_count] = batch;
        self.batch_count += 1;
    }

    /// Copies the previous state, or creates one, for an append in `epoch` at `now_ms`. If the epoch changes, the
    /// retained batches are dropped, because sequence numbers begin at 0 again.
    fn in_epoch(previous_state: Option<&ProducerStateEntry>, epoch: i16, now_ms: i64) -> ProducerStateEntry {
        let mut producer = match previous_state {
            Some(state) => state.clone(),
            None => Self::new(epoch, now_ms),
        };

        if producer.epoch != epoch {
            producer.epoch = epoch;
            producer.contiguous_sequences = 0;
            producer.batch_count = 0;
            producer.batches = Default::default();
        }
        producer.last_seen_ms = producer.last_seen_ms.max(now_ms);
        producer
    }

    /// Returns the producer's state after this commit or abort marker is appended.
    pub(super) fn after_marker(
        previous_state: Option<&ProducerStateEntry>,
        marker: &EndMarker,
        now_ms: i64,
    ) -> ProducerStateEntry {
        let mut producer = ProducerStateEntry::in_epoch(previous_state, marker.producer_epoch, now_ms);
        producer.open_transaction = None;
        producer.coordinator_epoch = marker.coordinator_epoch;
        producer.last_marker_attempt = marker.attempt;
        producer.ended_transactions = producer.ended_transactions.wrapping_add(1);
        producer
    }

    /// Removes batches at or above `end`. Returns whether to keep the producer: false if it had batches and has lost them all.
    pub(super) fn truncate(&mut self, end: Offset) -> bool {
        let had_batches = self.batch_count > 0;
        if self.open_transaction.is_some_and(|first_offset| first_offset >= end) {
            self.open_transaction = None;
        }

        while self.last_batch().is_some_and(|newest| newest.last_offset() >= end) {
            self.drop_newest_batch();
        }

        let has_lost_all_batches = had_batches && self.batch_count == 0;
        !has_lost_all_batches
    }

    /// Forgets the newest batch, which has to exist, and its sequence numbers.
    fn drop_newest_batch(&mut self) {
        let newest_batch = self.batches[self.batch_count - 1];
        self.batch_count -= 1;
        let lost_sequences = newest_batch.last_offset_delta as u32 + 1;
        self.contiguous_sequences = self.contiguous_sequences.saturating_sub(lost_sequences);
    }

    /// The stored form; [`Self::decode`] reads it.
    pub(super) fn encode(&self) -> Bytes {
        let mut value = Vec::with_capacity(FIXED_VALUE_LEN + BATCH_VALUE_LEN * self.batch_count);
        value.put_u8(VALUE_VERSION);
        value.put_i16(self.epoch);
        value.put_i64(self.last_seen_ms);
        value.put_u32(self.contiguous_sequences);
        value.put_u8(self.batch_count as u8);

        for batch in self.batches() {
            value.put_i32(batch.first_sequence);
            value.put_i32(batch.last_offset_delta);
            value.put_i64(batch.base_offset);
            value.put_i64(batch.timestamp);
        }

        value.put_i32(self.coordinator_epoch);
        value.put_i64(self.open_transaction.unwrap_or(NO_OFFSET));
        Bytes::from(value)
    }

    pub(super) fn decode(mut value: &[u8]) -> Result<Self, String> {
        let version = value.try_get_u8().map_err(truncation_error)?;
        if !(1..=VALUE_VERSION).contains(&version) {
            return Err(format!("unsupported version {version} of a producer's state"));
        }

        let epoch = value.try_get_i16().map_err(truncation_error)?;
        let last_seen_ms = value.try_get_i64().map_err(truncation_error)?;
        let mut producer = Self::new(epoch, last_seen_ms);
        producer.contiguous_sequences = value.try_get_u32().map_err(truncation_error)?;
        producer.batch_count = usize::from(value.try_get_u8().map_err(truncation_error)?);

        let batches =
            producer.batches.get_mut(..producer.batch_count).ok_or("a producer's state has too many batches")?;
        for batch in batches {
            *batch = BatchMetadata::decode(&mut value)?;
        }

        let has_transaction_fields = version >= 2;
        if has_transaction_fields {
            producer.coordinator_epoch = value.try_get_i32().map_err(truncation_error)?;
            let transaction_start = value.try_get_i64().map_err(truncation_error)?;
            if transaction_start != NO_OFFSET {
                producer.open_transaction = Some(transaction_start);
            }
        }
        Ok(producer)
    }
}

fn truncation_error(_: bytes::TryGetError) -> String {
    "a producer's state is truncated".to_owned()
}

/// The number of steps from one sequence number forward to another. Sequence numbers wrap at 2^31.
/// So the distance from 5 to 8 is 3, and that from `i32::MAX` to 0 is 1.
fn sequence_distance(from: i32, to: i32) -> u32 {
    (to.wrapping_sub(from) & i32::MAX) as u32
}

/// Whether a batch lacks sequence numbers. That is so if the broker wrote it for the producer, as it does with the
/// consumer offsets of a transaction.
fn has_no_sequence(header: &BatchHeader) -> bool {
    header.base_sequence < 0
}

fn out_of_order_error(header: &BatchHeader, expected: i32) -> LogError {
    refusal(
        ResponseError::OutOfOrderSequenceNumber,
        format!("producer {} sent sequence {}, expected {expected}", header.producer_id, header.base_sequence),
    )
}
