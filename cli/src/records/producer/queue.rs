//! The unacknowledged records of one partition, without I/O.
//!
//! The n-th record has the sequence number n, however the records are packed. A broker appends a batch only if it follows the
//! last one, and recognizes repeated ones. So after an error, the queue awaits the other responses, and starts again with the
//! oldest batch.
//!
//! A broker that does not know the producer accepts any sequence number. So a batch is sent behind others only after a recent
//! acknowledgement.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lockgate_client::admin::Acks;
use lockgate_client::{BrokerError, Error, ErrorCode};
use lockgate_log::header::{Attributes, BatchHeader};
use lockgate_log::owned_record::OwnedRecord;
use lockgate_log::records::{self, RecordView};
use lockgate_log::store::committed::BatchBuilder;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::{DeliveryError, DeliveryResult, ProducerConfig, RETRY_PAUSE, RETRY_TIME};

/// Kafka remembers this many batches of a producer, to recognize them when they are repeated.
const MAX_UNACKNOWLEDGED_BATCHES: usize = 5;
/// How long a broker surely knows the producer after an acknowledgement. By default it does for a day.
const PRODUCER_REMEMBERED_TIME: Duration = Duration::from_secs(30);
/// How long a topic may be unknown, because a leader learns of a new one a moment after the other brokers.
const UNKNOWN_TOPIC_TIME: Duration = Duration::from_secs(5);

pub(super) struct QueuedRecord {
    pub(super) encoded: OwnedRecord,
    pub(super) timestamp: i64,
    pub(super) queued_at: Instant,
    pub(super) reply: oneshot::Sender<DeliveryResult>,
    pub(super) _room: OwnedSemaphorePermit,
}

struct Batch {
    /// The sequence number of the first record, without wrapping.
    sequence: i64,
    records: Vec<QueuedRecord>,
    encoded: Bytes,
    state: BatchState,
    /// Whether earlier batches were unacknowledged when it was last sent.
    was_behind_others: bool,
}

impl Batch {
    fn end_sequence(&self) -> i64 {
        self.sequence + self.records.len() as i64
    }
}

enum BatchState {
    Unsent,
    InFlight,
    Acknowledged,
    Failed(Error),
}

/// A batch that is to be sent now. [`Queue::answer`] takes its result.
pub(super) struct OutgoingBatch {
    pub(super) sequence: i64,
    pub(super) encoded: Bytes,
}

pub(super) struct Queue {
    producer_id: i64,
    /// Its `batch_bytes` shrinks if the topic refuses a batch as too large.
    config: ProducerConfig,
    batches: VecDeque<Batch>,
    unbatched: VecDeque<QueuedRecord>,
    unbatched_bytes: usize,
    first_unbatched_sequence: i64,
    /// No record from this sequence number on can be written, except by a request that is in flight.
    unwritten_from: i64,
    /// `None` before the first acknowledgement, and after an error.
    acknowledged_at: Option<Instant>,
    failing_since: Option<Instant>,
    retry_at: Instant,
    /// What all further records get, once one has failed.
    final_error: Option<Arc<DeliveryError>>,
}

impl Queue {
    pub(super) fn new(producer_id: i64, config: ProducerConfig, now: Instant) -> Self {
        Self {
            producer_id,
            config,
            batches: VecDeque::new(),
            unbatched: VecDeque::new(),
            unbatched_bytes: 0,
            first_unbatched_sequence: 0,
            unwritten_from: 0,
            acknowledged_at: None,
            failing_since: None,
            retry_at: now,
            final_error: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty() && self.unbatched.is_empty()
    }

    pub(super) fn stop_lingering(&mut self) {
        self.config.linger = Duration::ZERO;
    }

    pub(super) fn push(&mut self, record: QueuedRecord) {
        if let Some(error) = &self.final_error {
            reply_to([record], &Err(error.clone()));
            return;
        }
        self.unbatched_bytes += record.encoded.as_bytes().len();
        self.unbatched.push_back(record);
    }

    /// When the next batch is to be sent. `None` if that needs a record or a response first.
    pub(super) fn due_at(&self, now: Instant) -> Option<Instant> {
        let mut sent_count = 0;
        for batch in &self.batches {
            match batch.state {
                BatchState::Unsent => {}
                BatchState::InFlight | BatchState::Acknowledged => sent_count += 1,
                BatchState::Failed(_) => return None,
            }
        }
        if sent_count >= self.max_batches_in_flight(now) {
            return None;
        }

        let oldest = self.unbatched.front();
        if sent_count < self.batches.len() || self.unbatched_bytes >= self.config.batch_bytes {
            return Some(self.retry_at);
        }
        oldest.map(|record| self.retry_at.max(record.queued_at + self.config.linger))
    }

    fn max_batches_in_flight(&self, now: Instant) -> usize {
        let is_remembered = self.acknowledged_at.is_some_and(|time| now < time + PRODUCER_REMEMBERED_TIME);
        if is_remembered && self.config.acks != Acks::None { MAX_UNACKNOWLEDGED_BATCHES } else { 1 }
    }

    pub(super) fn take_due(&mut self, now: Instant) -> Option<OutgoingBatch> {
        if self.due_at(now)? > now {
            return None;
        }

        let unsent = self.batches.iter().position(|batch| matches!(batch.state, BatchState::Unsent));
        let index = unsent.unwrap_or(self.batches.len());
        if unsent.is_none() {
            self.pack();
        }
        let batch = &mut self.batches[index];
        batch.state = BatchState::InFlight;
        batch.was_behind_others = index > 0;
        Some(OutgoingBatch { sequence: batch.sequence, encoded: batch.encoded.clone() })
    }

    fn pack(&mut self) {
        // The builder takes records of other batches. This header stands for one whose timestamps count from 0.
        let (empty, _no_records) = records::build_batch(&[]);
        let source = BatchHeader { attributes: Attributes(self.config.codec.id()), base_timestamp: 0, ..empty };

        let mut builder = BatchBuilder::default();
        let mut records = Vec::new();
        while let Some(record) = self.unbatched.front() {
            let view = RecordView { timestamp_delta: record.timestamp, ..record.encoded.view() };
            if !builder.try_add(&source, &view, self.config.batch_bytes) {
                break;
            }
            self.unbatched_bytes -= record.encoded.as_bytes().len();
            records.extend(self.unbatched.pop_front());
        }

        let sequence = self.first_unbatched_sequence;
        self.first_unbatched_sequence += records.len() as i64;
        let encoded = builder.finish(self.producer_id, sequence).expect("compressing in memory does not fail").into();
        let state = BatchState::Unsent;
        self.batches.push_back(Batch { sequence, records, encoded, state, was_behind_others: false });
    }

    /// Takes the result of a batch in flight.
    pub(super) fn answer(&mut self, sequence: i64, result: Result<(), Error>, now: Instant) {
        // The batch is gone if the partition has failed meanwhile.
        let Some(batch) = self.batches.iter_mut().find(|batch| batch.sequence == sequence) else { return };
        if !result.as_ref().is_err_and(is_refusal) {
            self.unwritten_from = self.unwritten_from.max(batch.end_sequence());
        }
        batch.state = match result {
            Err(error) if error.code() != Some(ErrorCode::DuplicateSequenceNumber) => BatchState::Failed(error),
            _ => BatchState::Acknowledged,
        };

        while let Some(batch) = self.batches.pop_front_if(|batch| matches!(batch.state, BatchState::Acknowledged)) {
            reply_to(batch.records, &Ok(()));
            self.acknowledged_at = Some(now);
            self.failing_since = None;
        }

        let is_any_in_flight = self.batches.iter().any(|batch| matches!(batch.state, BatchState::InFlight));
        if !is_any_in_flight && let Some(Batch { state: BatchState::Failed(error), .. }) = self.batches.front() {
            self.recover(error.clone(), now);
        }
    }

    fn recover(&mut self, error: Error, now: Instant) {
        for batch in &mut self.batches {
            batch.state = BatchState::Unsent;
        }
        self.acknowledged_at = None;

        let oldest = &self.batches[0];
        match error.code() {
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) if oldest.records.len() > 1 => {
                self.repack_in_halves();
            }
            // The batch has overtaken an earlier one, which is acknowledged by now.
            Some(ErrorCode::OutOfOrderSequenceNumber) if oldest.was_behind_others => {}
            // The broker has lost acknowledged records.
            Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId) => self.fail(error),
            _ => self.pause(error, now),
        }
    }

    /// Unpacks all batches, and makes new ones at most half as large as the oldest.
    fn repack_in_halves(&mut self) {
        let oldest_bytes: usize = self.batches[0].records.iter().map(|record| record.encoded.as_bytes().len()).sum();
        self.config.batch_bytes = (oldest_bytes / 2).max(1);

        while let Some(batch) = self.batches.pop_back() {
            self.first_unbatched_sequence = batch.sequence;
            for record in batch.records.into_iter().rev() {
                self.unbatched_bytes += record.encoded.as_bytes().len();
                self.unbatched.push_front(record);
            }
        }
    }

    /// Waits before the next attempt, or gives up. It also takes the errors of finding and reaching the leader.
    pub(super) fn pause(&mut self, error: Error, now: Instant) {
        let retry_time = if error.is_transient() || matches!(error, Error::Credential { .. }) {
            RETRY_TIME
        } else if error.code() == Some(ErrorCode::UnknownTopicOrPartition) {
            UNKNOWN_TOPIC_TIME
        } else {
            Duration::ZERO
        };

        if now < *self.failing_since.get_or_insert(now) + retry_time {
            self.retry_at = now + RETRY_PAUSE;
        } else {
            self.fail(error);
        }
    }

    /// Fails all present and further records.
    pub(super) fn fail(&mut self, mut cause: Error) {
        if let Some(BadRecord { index, error }) = first_bad_record(&cause)
            && let Some(oldest) = self.batches.front_mut()
            && index < oldest.records.len()
        {
            cause = error;
            let may_be_written = oldest.sequence < self.unwritten_from;
            let at_fault = DeliveryError { cause: cause.clone(), may_be_written, is_at_fault: true };
            reply_to([oldest.records.remove(index)], &Err(Arc::new(at_fault)));
        }

        let unknown = Arc::new(DeliveryError { cause: cause.clone(), may_be_written: true, is_at_fault: false });
        let not_written = Arc::new(DeliveryError { cause, may_be_written: false, is_at_fault: false });

        for batch in self.batches.drain(..) {
            let may_be_written = batch.sequence < self.unwritten_from || matches!(batch.state, BatchState::InFlight);
            reply_to(batch.records, &Err(if may_be_written { unknown.clone() } else { not_written.clone() }));
        }
        for (sequence, record) in (self.first_unbatched_sequence..).zip(self.unbatched.drain(..)) {
            reply_to(
                [record],
                &Err(if sequence < self.unwritten_from { unknown.clone() } else { not_written.clone() }),
            );
        }
        self.unbatched_bytes = 0;
        self.final_error = Some(not_written);
    }
}

struct BadRecord {
    /// The position in the batch.
    index: usize,
    /// The refusal without positions, which mean nothing to the user.
    error: Error,
}

fn first_bad_record(error: &Error) -> Option<BadRecord> {
    let Error::Broker(BrokerError { code, message: Some(message) }) = error else { return None };
    let (index, fault) = if let Some(list) = message.strip_prefix("one or more records are refused: record ") {
        let (index, rest) = list.split_once(": ")?;
        (index, rest.split(", record ").next()?.to_owned())
    } else {
        // As in "the value of record 3 has no schema id".
        let (part, rest) = message.split_once(" of record ")?;
        let (index, fault) = rest.split_once(' ')?;
        (index, format!("{part} {fault}"))
    };
    let error = BrokerError { code: *code, message: Some(fault) }.into();
    Some(BadRecord { index: index.parse().ok()?, error })
}

/// Whether the error proves that this attempt has not appended the batch.
fn is_refusal(error: &Error) -> bool {
    match error.code() {
        Some(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId) => true,
        Some(ErrorCode::UnknownServerError) | None => false,
        Some(_) => !error.is_transient(),
    }
}

fn reply_to(records: impl IntoIterator<Item = QueuedRecord>, result: &DeliveryResult) {
    for record in records {
        // The command may have stopped waiting for it.
        let _ = record.reply.send(result.clone());
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use tokio::sync::Semaphore;

    use super::*;

    const CONFIG: ProducerConfig =
        ProducerConfig { batch_bytes: 400, linger: Duration::ZERO, ..ProducerConfig::DEFAULT };

    /// Queues records whose timestamps are their numbers.
    fn queue_of(count: i64, now: Instant) -> (Queue, Vec<oneshot::Receiver<DeliveryResult>>) {
        let buffer = Arc::new(Semaphore::new(count as usize));
        let mut queue = Queue::new(7, CONFIG, now);
        let mut deliveries = Vec::new();
        for timestamp in 0..count {
            let (reply, delivery) = oneshot::channel();
            let encoded = OwnedRecord::new(None, Some(&[0; 30]), &[]);
            let room = buffer.clone().try_acquire_owned().expect("room");
            queue.push(QueuedRecord { encoded, timestamp, queued_at: now, reply, _room: room });
            deliveries.push(delivery);
        }
        (queue, deliveries)
    }

    fn error(code: ErrorCode) -> Result<(), Error> {
        Err(BrokerError { code, message: None }.into())
    }

    /// A partition as Kafka keeps it for one producer.
    #[derive(Default)]
    struct Partition {
        timestamps: Vec<i64>,
        last_batches: VecDeque<(i32, i32)>,
    }

    impl Partition {
        fn append(&mut self, batch: Bytes, max_bytes: usize) -> Result<(), Error> {
            let header = BatchHeader::parse(&batch).expect("a batch");
            let sequences = (header.base_sequence, header.last_sequence());
            if batch.len() > max_bytes {
                return error(ErrorCode::MessageTooLarge);
            }
            if self.last_batches.contains(&sequences) {
                return Ok(());
            }
            if self.last_batches.back().is_some_and(|(_, last)| header.base_sequence != last + 1) {
                return error(ErrorCode::OutOfOrderSequenceNumber);
            }

            self.timestamps
                .extend(records::read_records(batch).expect("records").iter().map(|record| record.timestamp));
            self.last_batches.push_back(sequences);
            if self.last_batches.len() > 5 {
                self.last_batches.pop_front();
            }
            Ok(())
        }
    }

    #[test]
    fn bad_record_is_found_in_a_refusal_for_its_schema() {
        let refusal =
            |text: &str| Error::Broker(BrokerError { code: ErrorCode::InvalidRecord, message: Some(text.to_owned()) });
        let bad = first_bad_record(&refusal("the value of record 3 has no schema id")).expect("a record");
        assert_eq!((bad.index, bad.error), (3, refusal("the value has no schema id")));
    }

    #[test]
    fn five_batches_are_in_flight_after_the_first_acknowledgement() {
        let now = Instant::now();
        let (mut queue, _deliveries) = queue_of(200, now);
        assert_eq!(std::iter::from_fn(|| queue.take_due(now)).count(), 1);
        queue.answer(0, Ok(()), now);
        assert_eq!(std::iter::from_fn(|| queue.take_due(now)).count(), 5);
    }

    #[test]
    fn records_are_written_once_and_in_order_or_reported_truly() {
        let mut random = lockgate_seed::rng(0);
        let mut complete_runs = 0;
        for _ in 0..300 {
            let mut now = Instant::now();
            let (mut queue, deliveries) = queue_of(300, now);
            let mut partition = Partition::default();
            let max_bytes = random.random_range(100..800);
            let refusal_rate = if random.random() { 0.0 } else { 0.02 };

            let mut in_flight = VecDeque::new();
            while !queue.is_empty() {
                now += RETRY_PAUSE;
                in_flight.extend(std::iter::from_fn(|| queue.take_due(now)));
                // A request on a new connection may overtake one on the old.
                let index = usize::from(in_flight.len() > 1 && random.random_bool(0.1));
                let Some(OutgoingBatch { sequence, encoded }) = in_flight.remove(index) else { continue };

                let result = if random.random_bool(refusal_rate) {
                    error(ErrorCode::TopicAuthorizationFailed)
                } else if random.random_bool(0.1) {
                    error(ErrorCode::NotLeaderOrFollower)
                } else {
                    let result = partition.append(encoded, max_bytes);
                    if random.random_bool(0.1) { error(ErrorCode::RequestTimedOut) } else { result }
                };
                queue.answer(sequence, result, now);
            }

            let written = partition.timestamps.len();
            assert_eq!(partition.timestamps, Vec::from_iter(0..written as i64));
            for (index, mut delivery) in deliveries.into_iter().enumerate() {
                match delivery.try_recv().expect("answered") {
                    Ok(()) => assert!(index < written),
                    Err(error) => {
                        assert!(error.cause.is_denied(), "{error:?}");
                        assert!(error.may_be_written || index >= written);
                    }
                }
            }
            if written == 300 {
                complete_runs += 1;
            }
        }
        assert!(complete_runs >= 100, "{complete_runs}");
    }
}
