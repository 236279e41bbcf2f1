//! Batches of idempotent producers that this broker has refused with a retriable error.
//!
//! A producer has several batches in flight. If a later batch were appended before the retry of a refused batch arrives,
//! the refused batch could never be written, because its sequence would be too low. So the produce handler notes each refusal
//! here, and asks before each append whether the retry of an earlier batch is still outstanding.
//!
//! Clients retry their oldest batch first. So if a batch's sequence is not above the last refused sequence, the client has gone
//! back to start a *round of retries*, and normally no earlier batch is outstanding.
//!
//! For example, a producer has batches with the sequences 10, 20 and 30 in flight, and 10 is refused. A batch that has to wait
//! is refused too. The last two columns show the producer's [`Refusals`] after each step.
//!
//! | Arriving batch | Outcome                                   | `lowest_awaited_sequence` | `last_refused_sequence` |
//! |----------------|-------------------------------------------|---------------------------|-------------------------|
//! | 10             | Is refused.                               | 10                        | 10                      |
//! | 20             | Waits: it follows a refused batch.        | 10                        | 20                      |
//! | 30             | Waits: it follows a refused batch.        | 10                        | 30                      |
//! | 20 again       | Waits: it has overtaken the retry of 10.  | 10                        | 20                      |
//! | 10 again       | Starts a round of retries; is appended.   | forgotten                 | forgotten               |
//!
//! If the retry of 10 does not come within [`REORDER_WINDOW`], the retry of 20 starts the round instead.
//!
//! This state is not kept by the partition, which may not exist yet, or by the connection, because the client may reconnect.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lockgate_log::header::BatchHeader;
use lockgate_log::{EarlierBatches, RETRY_WINDOW};
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

/// For this long after a batch was refused, even retries of later batches wait for it. Some clients retry each request on its
/// own, so their retries can arrive out of order.
const REORDER_WINDOW: Duration = Duration::from_secs(10);
/// There is an entry for each producer and partition. Both generations together take 7 MiB at most.
const MAX_ENTRIES_PER_GENERATION: usize = 50_000;
/// The topic name of a batch whose request has an unknown topic id.
const UNKNOWN_TOPIC: &str = "";

/// A batch as the client has addressed it.
#[derive(Clone, Copy)]
pub struct SentBatch<'a> {
    /// Empty if the request has an unknown topic id.
    pub topic: &'a str,
    /// Nil if the topic does not exist.
    pub topic_id: Uuid,
    pub partition: i32,
    pub records: &'a [u8],
}

/// The hash of producer id, producer epoch, topic name and partition.
type EntryId = u64;

/// Where a batch belongs in the table.
struct BatchKey {
    entry_id: EntryId,
    /// The sequence of the batch's first record.
    sequence: i32,
}

/// The refused batches of one producer in one partition.
#[derive(Clone, Copy)]
struct Refusals {
    /// Nil if the topic did not exist when the batch was refused.
    topic_id: Uuid,
    last_refused_sequence: i32,
    lowest_awaited_sequence: i32,
    /// When the batch with `lowest_awaited_sequence` was last refused.
    lowest_refused_at: Instant,
}

impl Refusals {
    /// The state after the refusal of a batch that waits for no earlier one.
    fn starting_at(sequence: i32, topic_id: Uuid) -> Self {
        Self {
            topic_id,
            last_refused_sequence: sequence,
            lowest_awaited_sequence: sequence,
            lowest_refused_at: Instant::now(),
        }
    }

    /// Whether an arriving batch has to wait for the retry of an earlier one.
    fn holds_back(&self, sequence: i32, topic_id: Uuid) -> bool {
        let follows_refused_batch = is_before(self.last_refused_sequence, sequence);
        if follows_refused_batch {
            return true;
        }

        // The client has gone back, so this is a retry. It waits only if it has overtaken the retry of an earlier batch.
        self.awaits_lower_than(sequence, topic_id)
    }

    /// Whether the retry of a batch before `sequence` is still expected. A batch for a deleted topic of the same name does
    /// not count, because another broker may have written it to that topic.
    fn awaits_lower_than(&self, sequence: i32, topic_id: Uuid) -> bool {
        let may_be_same_topic = self.topic_id.is_nil() || self.topic_id == topic_id;
        is_before(self.lowest_awaited_sequence, sequence)
            && self.lowest_refused_at.elapsed() < REORDER_WINDOW
            && may_be_same_topic
    }
}

/// Compares sequences, which wrap around after `i32::MAX`: `later` has to be ahead by less than half of the range.
fn is_before(earlier: i32, later: i32) -> bool {
    // The mask clears the sign bit, which gives the distance modulo 2^31.
    let distance = later.wrapping_sub(earlier) & i32::MAX;
    distance > 0 && distance <= i32::MAX / 2
}

/// The table of refusals. New entries go into `current`. When that is full or old, it replaces `previous`, whose entries thereby
/// expire. So a full table still accepts new entries.
#[derive(Default)]
struct Generations {
    current: HashMap<EntryId, Refusals>,
    previous: HashMap<EntryId, Refusals>,
    rotated_at: Option<Instant>,
}

impl Generations {
    fn get(&self, id: EntryId) -> Option<Refusals> {
        self.current.get(&id).or_else(|| self.previous.get(&id)).copied()
    }

    fn rotate_if_due(&mut self) {
        let is_full = self.current.len() >= MAX_ENTRIES_PER_GENERATION;
        if is_full || self.rotated_at.is_none_or(|rotated_at| rotated_at.elapsed() >= RETRY_WINDOW) {
            self.previous = std::mem::take(&mut self.current);
            self.rotated_at = Some(Instant::now());
        }
    }
}

#[derive(Default)]
pub struct RefusedBatches {
    generations: Mutex<Generations>,
    /// Lets appends skip the lock while the table is empty.
    has_entries: AtomicBool,
    hasher: RandomState,
}

impl RefusedBatches {
    /// Says whether the producer still has to retry batches that come before this one:
    ///
    /// - `Pending`: it has to, so this batch waits.
    /// - `Completed`: this batch starts a round of retries.
    /// - `Unknown`: the table has no refusal of this producer in this partition.
    pub fn earlier_than(&self, batch: SentBatch<'_>) -> EarlierBatches {
        let Some(BatchKey { entry_id, sequence }) = self.key_unless_table_is_empty(batch) else {
            return EarlierBatches::Unknown;
        };
        // The client may have sent its earlier batches with the id of a deleted topic of this name. The broker could not resolve
        // that id, so it has noted those refusals under `UNKNOWN_TOPIC`.
        let id_without_topic = self.key(SentBatch { topic: UNKNOWN_TOPIC, ..batch }).map(|key| key.entry_id);

        self.with_entries(|entries| match entries.get(entry_id) {
            Some(refusals) if refusals.holds_back(sequence, batch.topic_id) => EarlierBatches::Pending,
            Some(_) => EarlierBatches::Completed,
            None if id_without_topic.is_some_and(|id| entries.get(id).is_some()) => EarlierBatches::Pending,
            None => EarlierBatches::Unknown,
        })
    }

    /// Records a refusal, so that the producer's later batches wait for the retry.
    pub fn note_refused(&self, batch: SentBatch<'_>) {
        let Some(BatchKey { entry_id, sequence }) = self.key(batch) else { return };
        self.with_entries(|entries| {
            let refusals = match entries.get(entry_id) {
                // The retry of an earlier batch is still expected, so that batch stays the lowest.
                Some(earlier_refusals) if earlier_refusals.awaits_lower_than(sequence, batch.topic_id) => {
                    Refusals { last_refused_sequence: sequence, ..earlier_refusals }
                }
                _ => Refusals::starting_at(sequence, batch.topic_id),
            };
            entries.current.insert(entry_id, refusals);
        });
    }

    /// Forgets the refusals of the batch's producer in this partition.
    pub fn note_appended(&self, batch: SentBatch<'_>) {
        if let Some(BatchKey { entry_id, .. }) = self.key_unless_table_is_empty(batch) {
            self.with_entries(|entries| {
                entries.current.remove(&entry_id);
                entries.previous.remove(&entry_id);
            });
        }
    }

    /// Like [`Self::key`], but returns `None` without parsing the batch while the table is empty.
    fn key_unless_table_is_empty(&self, batch: SentBatch<'_>) -> Option<BatchKey> {
        if self.has_entries.load(Ordering::Acquire) { self.key(batch) } else { None }
    }

    /// Returns `None` unless the batch has a valid header from an idempotent producer.
    fn key(&self, batch: SentBatch<'_>) -> Option<BatchKey> {
        let header = BatchHeader::parse(batch.records).ok().filter(|header| header.producer_id >= 0)?;
        let entry_id = self.hasher.hash_one((header.producer_id, header.producer_epoch, batch.topic, batch.partition));
        Some(BatchKey { entry_id, sequence: header.base_sequence })
    }

    /// Expires old entries, then runs `change` under the same lock. Lookups also go through here, so that they trigger the expiry too.
    fn with_entries<T>(&self, change: impl FnOnce(&mut Generations) -> T) -> T {
        let entries = &mut *self.generations.lock();
        entries.rotate_if_due();

        let result = change(entries);

        let is_empty = entries.current.is_empty() && entries.previous.is_empty();
        if is_empty {
            // Free the memory of the maps.
            *entries = Generations::default();
        }
        self.has_entries.store(!is_empty, Ordering::Release);
        result
    }
}

#[cfg(test)]
mod tests {
    use EarlierBatches::{Completed, Pending, Unknown};

    use super::*;

    /// The header of a batch of producer 0.
    fn batch(sequence: i32) -> SentBatch<'static> {
        let mut header = vec![0; 61];
        header[11] = 49;
        header[16] = 2;
        header[53..57].copy_from_slice(&sequence.to_be_bytes());
        SentBatch { topic: "orders", topic_id: Uuid::from_u128(1), partition: 0, records: header.leak() }
    }

    #[tokio::test(start_paused = true)]
    async fn batches_wait_for_a_refused_one_until_the_client_has_given_it_up() {
        for (first, second) in [(0, 1), (i32::MAX, 3)] {
            let refused = RefusedBatches::default();
            refused.note_refused(SentBatch { topic_id: Uuid::nil(), ..batch(first) });
            assert_eq!(refused.earlier_than(SentBatch { partition: 1, ..batch(second) }), Unknown);
            for _ in 0..2 {
                assert_eq!(refused.earlier_than(batch(second)), Pending);
                refused.note_refused(batch(second));
            }
            assert_eq!(refused.earlier_than(batch(first)), Completed);
            tokio::time::advance(REORDER_WINDOW).await;
            assert_eq!(refused.earlier_than(batch(second)), Completed);
            assert_eq!(refused.earlier_than(batch(second + 1)), Pending);
            refused.note_appended(batch(second));
            assert_eq!(refused.earlier_than(batch(second + 1)), Unknown);
        }
    }

    #[test]
    fn refusal_for_a_deleted_topic_costs_one_retry() {
        for (topic, topic_id) in [("orders", Uuid::from_u128(2)), ("", Uuid::nil())] {
            let refused = RefusedBatches::default();
            refused.note_refused(SentBatch { topic, topic_id, ..batch(4) });
            assert_eq!(refused.earlier_than(batch(5)), Pending);
            refused.note_refused(batch(5));
            assert_eq!(refused.earlier_than(batch(5)), Completed);
        }
    }

    #[test]
    fn full_table_forgets_its_oldest_entries() {
        let refused = RefusedBatches::default();
        let first = batch(0);
        let last = 2 * MAX_ENTRIES_PER_GENERATION as i32;
        for partition in 0..=last {
            refused.note_refused(SentBatch { partition, ..first });
        }
        assert_eq!(refused.earlier_than(batch(1)), Unknown);
        assert_eq!(refused.earlier_than(SentBatch { partition: last, ..batch(1) }), Pending);
    }
}
