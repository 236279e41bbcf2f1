//! The state of idempotent and transactional producers, as in Kafka's `ProducerStateManager`: detects duplicates, gaps
//! in sequence numbers, and batches outside of a transaction.
//!
//! As in Kafka, the last five batches of each producer are kept, so that a producer may have five requests in flight.
//!
//! An append has two steps. `check_batch` or `check_marker` computes the producer's next state without changing anything, and
//! `update` applies that state once the write has succeeded.

use std::collections::HashMap;

use bytes::{BufMut, Bytes};
use kafka_protocol::ResponseError;

use super::header::{BatchHeader, NO_PRODUCER};
use super::marker::EndMarker;
use super::producer_entry::{BatchMetadata, NO_OFFSET, ProducerStateEntry};
use super::{LogError, refusal};
use crate::store::{Offset, StateEntry};

/// Producers without an open transaction that are kept per partition; beyond that, those that have been idle longest are
/// removed. An entry has some 200 bytes, so they use about 20 MiB, whatever producer ids clients send. Open transactions
/// cannot be forgotten, and their coordinators limit them.
const MAX_PRODUCERS: usize = 100_000;
/// Producers without an open transaction that an eviction leaves.
const KEPT_PRODUCERS: usize = MAX_PRODUCERS / 10 * 9;
/// The first byte in the key of a producer's state entry.
const KEY_TAG: u8 = b'p';

/// A producer, for DescribeProducers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The last sequence number, or -1 if it has written no batch in this epoch.
    pub last_sequence: i32,
    /// Time of its last append on the broker's clock (ms).
    pub last_seen: i64,
    /// The epoch of the coordinator that ended its last transaction, or -1 if none has ended.
    pub coordinator_epoch: i32,
    /// First offset of the open transaction; -1 if there is none.
    pub transaction_start: Offset,
}

/// The result of comparing a batch with its producer's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SequenceCheck {
    /// The batch is not in the log yet. Pass the state change to [`ProducerStateManager::update`] once it is appended.
    /// There is no state change if the batch has no producer id.
    New(Option<ProducerAppendInfo>),
    /// A retry of one of the retained batches. The fields are those of the original.
    Duplicate { base_offset: Offset, last_offset: Offset, timestamp: i64 },
    /// A retry of a batch older than the retained ones.
    OldDuplicate { original_ends_below: Offset },
}

/// Whether the result of [`ProducerStateManager::check_batch`] shows that batches are missing before the checked one.
///
/// - For a known producer, the batch was then refused as out of order.
/// - An unknown producer may begin at any sequence number. Its batch was accepted, but does not begin at 0.
pub(super) fn has_gap_before(check: &Result<SequenceCheck, LogError>) -> bool {
    match check {
        Err(LogError::Refused { code, .. }) => *code == ResponseError::OutOfOrderSequenceNumber,
        Ok(SequenceCheck::New(Some(change))) => {
            // The new state has only this batch if it is the first one that the partition knows of the producer.
            let [only_batch] = change.producer.batches() else { return false };
            only_batch.first_sequence > 0
        }
        _ => false,
    }
}

/// The change of one producer's state by an append, as in Kafka's `ProducerAppendInfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProducerAppendInfo {
    producer_id: i64,
    /// The producer's state after the append.
    producer: ProducerStateEntry,
    /// First offset of the transaction that the batch begins.
    pub(super) begun_transaction: Option<Offset>,
    /// First offset of the transaction that the marker ends.
    pub(super) ended_transaction: Option<Offset>,
}

/// The producers of one partition. They are changed only under the lock that serializes appends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ProducerStateManager {
    by_id: HashMap<i64, ProducerStateEntry>,
    /// The number of producers at which the next eviction runs, if that is above [`MAX_PRODUCERS`].
    next_eviction_count: usize,
}

impl ProducerStateManager {
    /// Checks a batch that is to be appended at `base_offset`. A transactional one is refused unless its transaction is
    /// open, or it `may_begin_transaction` because the coordinator has verified the transaction.
    pub(super) fn check_batch(
        &self,
        header: &BatchHeader,
        base_offset: Offset,
        may_begin_transaction: bool,
        now_ms: i64,
    ) -> Result<SequenceCheck, LogError> {
        if header.producer_id == NO_PRODUCER {
            return Ok(SequenceCheck::New(None));
        }

        let Some(state) = self.by_id.get(&header.producer_id) else {
            // An unknown producer may begin with any epoch and sequence number.
            check_transaction_is_allowed(header, may_begin_transaction)?;
            let change = ProducerAppendInfo::for_batch(None, header, base_offset, now_ms);
            return Ok(SequenceCheck::New(Some(change)));
        };

        state.check_epoch(header.producer_id, header.producer_epoch)?;
        if header.producer_epoch == state.epoch
            && let Some(duplicate) = state.find_duplicate(header)
        {
            return Ok(duplicate);
        }

        let continues_transaction = has_transaction_in_epoch(state, header.producer_epoch);
        check_transaction_is_allowed(header, continues_transaction || may_begin_transaction)?;
        state.check_sequence(header)?;
        check_stays_in_transaction(state, header)?;

        let change = ProducerAppendInfo::for_batch(Some(state), header, base_offset, now_ms);
        Ok(SequenceCheck::New(Some(change)))
    }

    /// Checks a marker, and returns the state change that it makes.
    pub(super) fn check_marker(&self, marker: &EndMarker, now_ms: i64) -> Result<ProducerAppendInfo, LogError> {
        let state = self.by_id.get(&marker.producer_id);
        if let Some(state) = state {
            state.check_epoch(marker.producer_id, marker.producer_epoch)?;
            check_marker_is_current(state, marker)?;
        }

        let producer = ProducerStateEntry::after_marker(state, marker, now_ms);
        let ended_transaction = state.and_then(|state| state.open_transaction);
        Ok(ProducerAppendInfo { producer_id: marker.producer_id, producer, begun_transaction: None, ended_transaction })
    }

    /// Number of transactions that the producer has ended; `None` if one is open in this epoch.
    ///
    /// Callers read it before and after they ask the coordinator to verify a new transaction. If it has changed, a marker
    /// was written in between, and the coordinator's answer is outdated.
    pub(super) fn ended_transactions_unless_open(&self, producer_id: i64, epoch: i16) -> Option<u32> {
        match self.by_id.get(&producer_id) {
            Some(state) if has_transaction_in_epoch(state, epoch) => None,
            Some(state) => Some(state.ended_transactions),
            None => Some(0),
        }
    }

    pub(super) fn active_producers(&self) -> Vec<ActiveProducer> {
        self.by_id
            .iter()
            .map(|(id, producer)| ActiveProducer {
                producer_id: *id,
                producer_epoch: producer.epoch,
                last_sequence: producer.last_batch().map_or(-1, BatchMetadata::last_sequence),
                last_seen: producer.last_seen_ms,
                coordinator_epoch: producer.coordinator_epoch,
                transaction_start: producer.open_transaction.unwrap_or(NO_OFFSET),
            })
            .collect()
    }

    pub(super) fn has_open_transaction(&self, producer_id: i64) -> bool {
        self.by_id.get(&producer_id).is_some_and(|producer| producer.open_transaction.is_some())
    }

    /// Open transactions, as (producer id, first offset).
    pub(super) fn open_transactions(&self) -> impl Iterator<Item = (i64, Offset)> {
        self.by_id.iter().filter_map(|(id, producer)| producer.open_transaction.map(|first| (*id, first)))
    }

    /// Applies the state change of a batch or marker that has been written.
    pub(super) fn update(&mut self, update: ProducerAppendInfo) {
        if let Some(state) = self.by_id.get(&update.producer_id) {
            debug_assert!(state.epoch <= update.producer.epoch, "a producer's epoch never goes back");
            debug_assert!(
                update.producer.follows(state),
                "a producer's sequence numbers are contiguous within an epoch"
            );
        }
        self.insert(update.producer_id, update.producer);
    }

    /// Stores a producer's state, and makes room for it if needed. Replays call this instead of [`Self::update`], whose
    /// assertions would fail: the log has gaps in sequence numbers where a producer expired and came back.
    fn insert(&mut self, producer_id: i64, producer: ProducerStateEntry) {
        if self.by_id.len() >= MAX_PRODUCERS.max(self.next_eviction_count) && !self.by_id.contains_key(&producer_id) {
            self.evict_longest_idle();
        }
        self.by_id.insert(producer_id, producer);
    }

    /// The state that a replayed batch or marker of this epoch continues. If the known state has a higher epoch, the
    /// producer starts afresh like an unknown one.
    fn state_before_replay(&self, producer_id: i64, epoch: i16) -> Option<&ProducerStateEntry> {
        self.by_id.get(&producer_id).filter(|state| state.epoch <= epoch)
    }

    /// Updates the state for a batch that is already in the log. Its producer counts as active now, because timestamps
    /// of records do not tell when they were appended.
    pub(super) fn replay(&mut self, header: &BatchHeader, now_ms: i64) {
        if header.producer_id <= NO_PRODUCER || header.attributes.control() {
            return;
        }

        let state = self.state_before_replay(header.producer_id, header.producer_epoch);
        let producer = ProducerStateEntry::after_batch(state, header, header.base_offset, now_ms);
        self.insert(header.producer_id, producer);
    }

    /// Updates the state for a marker that is already in the log. Returns the first offset of the transaction that it ends.
    pub(super) fn replay_marker(&mut self, marker: &EndMarker, now_ms: i64) -> Option<Offset> {
        let state = self.state_before_replay(marker.producer_id, marker.producer_epoch);
        let ended_transaction = state.and_then(|state| state.open_transaction);
        let producer = ProducerStateEntry::after_marker(state, marker, now_ms);
        self.insert(marker.producer_id, producer);
        ended_transaction
    }

    /// Removes producers without an open transaction that have appended nothing for `max_idle_ms`.
    pub(super) fn remove_expired(&mut self, max_idle_ms: i64, now_ms: i64) {
        // If the clock was set back, times in the future would delay the expiry, so they are reset to now.
        for producer in self.by_id.values_mut() {
            producer.last_seen_ms = producer.last_seen_ms.min(now_ms);
        }

        let cutoff_ms = now_ms.saturating_sub(max_idle_ms);
        self.by_id.retain(|_, producer| producer.last_seen_ms >= cutoff_ms || producer.open_transaction.is_some());
        self.next_eviction_count = self.next_eviction_count.min(next_eviction(self.by_id.len()));
    }

    /// Forgets the batches at or above `end`, which are not in the log, and the producers that lose all their batches by that.
    pub(super) fn truncate(&mut self, end: Offset) {
        // Each producer's `truncate` drops its lost batches, and returns whether to keep the producer.
        self.by_id.retain(|_, producer| producer.truncate(end));
    }

    /// The batch of each producer that compaction must keep: its last one, or the marker that began its epoch.
    pub(super) fn last_records(&self) -> HashMap<i64, LastRecord> {
        self.by_id
            .iter()
            .map(|(id, producer)| match producer.last_batch() {
                Some(batch) => (*id, LastRecord::Batch { last_offset: batch.last_offset() }),
                None => (*id, LastRecord::Marker { epoch: producer.epoch }),
            })
            .collect()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = StateEntry> {
        self.by_id.iter().map(|(id, producer)| entry(*id, producer))
    }

    /// Restores an entry and returns true, or returns false if it is not a producer's.
    pub(super) fn restore(&mut self, stored: &StateEntry) -> Result<bool, String> {
        let Some((&KEY_TAG, id_bytes)) = stored.key.split_first() else { return Ok(false) };
        let id = id_bytes
            .try_into()
            .map(i64::from_be_bytes)
            .map_err(|_| "a producer's key has an invalid length".to_owned())?;

        // An empty value stands for a removed entry.
        if stored.value.is_empty() {
            self.by_id.remove(&id);
        } else {
            self.by_id.insert(id, ProducerStateEntry::decode(&stored.value)?);
        }
        Ok(true)
    }

    /// Removes the producers without an open transaction that have been idle longest, until [`KEPT_PRODUCERS`] of them are left.
    fn evict_longest_idle(&mut self) {
        let without_transaction = self.by_id.iter().filter(|(_, producer)| producer.open_transaction.is_none());
        let mut candidates: Vec<_> = without_transaction.map(|(id, producer)| (producer.last_seen_ms, *id)).collect();

        let excess = candidates.len().saturating_sub(KEPT_PRODUCERS);
        if excess > 0 {
            let (longest_idle, _, _) = candidates.select_nth_unstable(excess);
            for (_, id) in longest_idle {
                self.by_id.remove(id);
            }
        }
        self.next_eviction_count = next_eviction(self.by_id.len());
    }
}

/// The number of producers at which to evict again, when `count` are left. An eviction visits all of them, so the distance grows
/// with their number. Then each new producer pays for ten visits, however many transactions are open.
fn next_eviction(count: usize) -> usize {
    count + count / 9
}

fn has_transaction_in_epoch(state: &ProducerStateEntry, epoch: i16) -> bool {
    state.epoch == epoch && state.open_transaction.is_some()
}

fn check_transaction_is_allowed(header: &BatchHeader, may_be_transactional: bool) -> Result<(), LogError> {
    if header.attributes.transactional() && !may_be_transactional {
        return Err(refusal(ResponseError::InvalidTxnState, "the batch is not part of an open transaction"));
    }
    Ok(())
}

/// While a producer's transaction is open, all its batches have to be transactional.
fn check_stays_in_transaction(state: &ProducerStateEntry, header: &BatchHeader) -> Result<(), LogError> {
    if state.open_transaction.is_some() && !header.attributes.transactional() {
        let text =
            format!("producer {} has an open transaction, but this batch is not transactional", header.producer_id);
        return Err(refusal(ResponseError::InvalidTxnState, text));
    }
    Ok(())
}

/// Refuses the marker of a replaced coordinator, and a delayed copy of a marker.
///
/// For example, attempt 1 to send a marker is delayed, and attempt 2 ends the transaction. The producer begins its next
/// transaction. If attempt 1 were accepted when it arrives, it would end that one.
fn check_marker_is_current(state: &ProducerStateEntry, marker: &EndMarker) -> Result<(), LogError> {
    if marker.coordinator_epoch < state.coordinator_epoch {
        let text = format!("the coordinator is fenced: the current epoch is {}", state.coordinator_epoch);
        return Err(refusal(ResponseError::TransactionCoordinatorFenced, text));
    }

    // Only a coordinator on another broker numbers its attempts. All other markers have attempt 0.
    let is_numbered = marker.attempt > 0;
    let is_superseded =
        marker.coordinator_epoch == state.coordinator_epoch && marker.attempt <= state.last_marker_attempt;
    if is_numbered && is_superseded {
        return Err(refusal(
            ResponseError::InvalidTxnState,
            "stale transaction marker: a later attempt was already written",
        ));
    }
    Ok(())
}

/// The batch from which a producer's state can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastRecord {
    Batch {
        last_offset: Offset,
    },
    /// The marker with this epoch, in which the producer has written nothing yet.
    Marker {
        epoch: i16,
    },
}

impl ProducerAppendInfo {
    /// The change by a batch that is appended at `base_offset`. `state` is `None` for an unknown producer.
    fn for_batch(state: Option<&ProducerStateEntry>, header: &BatchHeader, base_offset: Offset, now_ms: i64) -> Self {
        let producer = ProducerStateEntry::after_batch(state, header, base_offset, now_ms);
        let had_open_transaction = state.is_some_and(|state| state.open_transaction.is_some());
        let begun_transaction = if had_open_transaction { None } else { producer.open_transaction };
        Self { producer_id: header.producer_id, producer, begun_transaction, ended_transaction: None }
    }

    /// The producer's new state as a key-value entry for the store.
    pub(super) fn entry(&self) -> StateEntry {
        entry(self.producer_id, &self.producer)
    }
}

fn entry(id: i64, producer: &ProducerStateEntry) -> StateEntry {
    let mut key = Vec::with_capacity(1 + size_of::<i64>());
    key.put_u8(KEY_TAG);
    key.put_i64(id);
    StateEntry { key: Bytes::from(key), value: producer.encode() }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::super::codec::Codec;
    use super::super::header::{Attributes, sequence_after};
    use super::super::producer_entry::BATCHES_TO_RETAIN;
    use super::*;
    use crate::testing::flags::CREATE_TIME;

    struct Producer(i64);
    struct Epoch(i16);
    struct FirstSequence(i32);
    struct Records(i32);

    fn header(
        Producer(producer_id): Producer,
        Epoch(producer_epoch): Epoch,
        FirstSequence(base_sequence): FirstSequence,
        Records(count): Records,
    ) -> BatchHeader {
        BatchHeader {
            base_offset: 0,
            batch_length: 49,
            leader_epoch: 0,
            crc: 0,
            attributes: Attributes::new(Codec::None, CREATE_TIME),
            last_offset_delta: count - 1,
            base_timestamp: 0,
            max_timestamp: 0,
            producer_id,
            producer_epoch,
            base_sequence,
            count,
        }
    }

    /// Appends the batch if it is new, and returns the result of the check.
    fn append(
        producers: &mut ProducerStateManager,
        header: BatchHeader,
        offset: &mut Offset,
    ) -> Result<SequenceCheck, ResponseError> {
        let check = producers.check_batch(&header, *offset, false, 0).map_err(|error| error.code())?;
        if let SequenceCheck::New(update) = check.clone() {
            if let Some(update) = update {
                producers.update(update);
            }
            *offset += i64::from(header.count);
        }
        Ok(check)
    }

    fn is_new(check: Result<SequenceCheck, ResponseError>) -> bool {
        matches!(check, Ok(SequenceCheck::New(_)))
    }

    #[test]
    fn new_epoch_fences_old_one_and_begins_at_sequence_0() {
        let mut producers = ProducerStateManager::default();
        let mut offset = 0;
        assert!(
            is_new(append(&mut producers, header(Producer(1), Epoch(3), FirstSequence(77), Records(2)), &mut offset)),
            "without state, any sequence number is accepted"
        );
        assert_eq!(
            append(&mut producers, header(Producer(1), Epoch(2), FirstSequence(79), Records(1)), &mut offset),
            Err(ResponseError::InvalidProducerEpoch)
        );
        assert_eq!(
            append(&mut producers, header(Producer(1), Epoch(4), FirstSequence(79), Records(1)), &mut offset),
            Err(ResponseError::OutOfOrderSequenceNumber)
        );
        assert!(is_new(append(
            &mut producers,
            header(Producer(1), Epoch(4), FirstSequence(0), Records(1)),
            &mut offset
        )));
        assert_eq!(
            append(&mut producers, header(Producer(1), Epoch(3), FirstSequence(77), Records(2)), &mut offset),
            Err(ResponseError::InvalidProducerEpoch)
        );
    }

    #[test]
    fn sequence_numbers_wrap() {
        let mut producers = ProducerStateManager::default();
        let mut offset = 0;
        assert!(is_new(append(
            &mut producers,
            header(Producer(1), Epoch(0), FirstSequence(i32::MAX - 1), Records(2)),
            &mut offset
        )));
        assert!(is_new(append(
            &mut producers,
            header(Producer(1), Epoch(0), FirstSequence(0), Records(3)),
            &mut offset
        )));
        let retry =
            append(&mut producers, header(Producer(1), Epoch(0), FirstSequence(i32::MAX - 1), Records(2)), &mut offset)
                .unwrap();
        assert_eq!(retry, SequenceCheck::Duplicate { base_offset: 0, last_offset: 1, timestamp: 0 });
        assert!(is_new(append(
            &mut producers,
            header(Producer(1), Epoch(0), FirstSequence(3), Records(1)),
            &mut offset
        )));
    }

    #[test]
    fn batch_that_never_arrived_is_out_of_order() {
        let mut producers = ProducerStateManager::default();
        let mut offset = 0;
        assert!(is_new(append(
            &mut producers,
            header(Producer(1), Epoch(0), FirstSequence(60), Records(10)),
            &mut offset
        )));
        for first in [50, 0, 65] {
            assert_eq!(
                append(&mut producers, header(Producer(1), Epoch(0), FirstSequence(first), Records(10)), &mut offset),
                Err(ResponseError::OutOfOrderSequenceNumber)
            );
        }
    }

    #[test]
    fn idle_producers_expire_and_their_number_is_bounded() {
        let mut producers = ProducerStateManager::default();
        for id in 0..=MAX_PRODUCERS as i64 {
            let Ok(SequenceCheck::New(Some(update))) =
                producers.check_batch(&header(Producer(id), Epoch(0), FirstSequence(0), Records(1)), id, false, id)
            else {
                panic!("new")
            };
            producers.update(update);
        }
        assert!(producers.by_id.len() <= MAX_PRODUCERS);
        assert!(!producers.by_id.contains_key(&0));
        assert!(producers.by_id.contains_key(&(MAX_PRODUCERS as i64)));
        producers.remove_expired(0, MAX_PRODUCERS as i64);
        assert_eq!(producers.by_id.len(), 1);
        // The clock was set back: the idle time counts from when that is noticed.
        producers.remove_expired(10, 500);
        producers.remove_expired(10, 510);
        assert_eq!(producers.by_id.len(), 1);
        producers.remove_expired(10, 511);
        assert!(producers.by_id.is_empty());
    }

    /// Adds a producer whose id is also the time of its append.
    fn add_producer(producers: &mut ProducerStateManager, id: i64, is_transactional: bool) {
        let mut header = header(Producer(id), Epoch(0), FirstSequence(0), Records(1));
        if is_transactional {
            header.attributes = header.attributes.with_transactional();
        }
        producers.replay(&header, id);
    }

    #[test]
    fn open_transactions_neither_stop_the_eviction_nor_make_it_frequent() {
        for open_count in [10_001, 120_000] {
            let mut producers = ProducerStateManager::default();
            let end = open_count + 2 * MAX_PRODUCERS as i64;
            for id in 0..end {
                let previous_count = producers.by_id.len();
                add_producer(&mut producers, id, id < open_count);
                // An eviction visits all producers, so the next one has to be far away.
                if producers.by_id.len() <= previous_count {
                    assert!(producers.next_eviction_count - producers.by_id.len() > producers.by_id.len() / 11);
                }
                assert!(
                    producers.by_id.len() <= MAX_PRODUCERS.max(producers.next_eviction_count),
                    "each append would evict"
                );
            }

            assert_eq!(producers.open_transactions().count(), open_count as usize);
            assert!(!producers.by_id.contains_key(&open_count), "the longest idle producer is evicted");
            assert!((end - KEPT_PRODUCERS as i64..end).all(|id| producers.by_id.contains_key(&id)));
            assert!(producers.by_id.len() <= next_eviction(open_count as usize + KEPT_PRODUCERS));

            producers.by_id.clear();
            producers.remove_expired(0, end);
            assert!(producers.next_eviction_count <= MAX_PRODUCERS, "the limit is the usual one again");
        }
    }

    #[test]
    fn random_histories_agree_with_a_model() {
        for seed in 0..200 {
            let mut rng = lockgate_seed::rng(seed);
            let mut producers = ProducerStateManager::default();
            let mut offset = 0;
            // The model: every batch ever appended, as (sequence, count, offset).
            let mut history: Vec<(i32, i32, Offset)> = Vec::new();
            let mut next = rng.random_range(0..=i32::MAX);
            for _ in 0..200 {
                if history.is_empty() || rng.random_bool(0.5) {
                    let count = rng.random_range(1..20);
                    let base = offset;
                    assert!(is_new(append(
                        &mut producers,
                        header(Producer(1), Epoch(0), FirstSequence(next), Records(count)),
                        &mut offset
                    )));
                    history.push((next, count, base));
                    next = sequence_after(next, count);
                } else if rng.random_bool(0.7) {
                    let index = rng.random_range(0..history.len());
                    let (sequence, count, base) = history[index];
                    let check = append(
                        &mut producers,
                        header(Producer(1), Epoch(0), FirstSequence(sequence), Records(count)),
                        &mut offset,
                    );
                    if history.len() - index <= BATCHES_TO_RETAIN {
                        let last_offset = base + i64::from(count) - 1;
                        assert_eq!(
                            check,
                            Ok(SequenceCheck::Duplicate { base_offset: base, last_offset, timestamp: 0 })
                        );
                    } else {
                        let below = history[history.len() - BATCHES_TO_RETAIN].2;
                        assert_eq!(check, Ok(SequenceCheck::OldDuplicate { original_ends_below: below }));
                    }
                } else {
                    let gap = sequence_after(next, rng.random_range(1..100));
                    let check = append(
                        &mut producers,
                        header(Producer(1), Epoch(0), FirstSequence(gap), Records(1)),
                        &mut offset,
                    );
                    assert_eq!(check, Err(ResponseError::OutOfOrderSequenceNumber));
                }
                let mut restored = ProducerStateManager::default();
                assert!(producers.entries().all(|entry| restored.restore(&entry) == Ok(true)));
                assert_eq!(restored, producers);
            }
        }
    }
}
