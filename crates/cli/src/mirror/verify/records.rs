//! Compares a partition with its copy, offset by offset.
//!
//! Both sides compact at their own pace. In a compacted topic, a record that only one side has is therefore no difference
//! yet: its key is a *suspect*, until both sides have a later record of it. A second pass compares the last values of the
//! suspects. If there are too many, each half of the keys gets its own passes.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use krafka::consumer::{AutoOffsetReset, Consumer, IsolationLevel};
use krafka::{ConsumerRecord, KrafkaError};
use lockgate_client::Admin;
use lockgate_client::admin::{OffsetSpec, TopicPartition};

use crate::consume::POLL_TIMEOUT;
use crate::failure::CliResult;
use crate::offsets::offsets;
use crate::unreadable::ReadCheck;

/// The most keys that are kept in memory, with about 100 bytes each.
const MAX_SUSPECTS: usize = 400_000;

/// One value for each side of the comparison.
#[derive(Clone, Default)]
pub(super) struct Pair<T> {
    pub(super) copy: T,
    pub(super) source: T,
}

#[derive(Clone, Copy)]
enum Role {
    Copy,
    Source,
}

/// The topic's `cleanup.policy`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compaction {
    /// `delete`
    Never,
    /// `compact,delete`
    WithRetention,
    /// `compact`
    Only,
}

/// A partition's committed records.
pub(super) trait Log {
    type Records: Records;

    fn bounds(&self) -> Range<i64>;
    /// Reads the records from an offset on. Without `until`, it reads up to the partition's present end.
    async fn read(&self, from: i64, until: Option<i64>) -> CliResult<Self::Records>;
}

pub(super) trait Records {
    async fn next(&mut self) -> CliResult<Option<Fingerprint>>;
}

/// Hashes of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint {
    offset: i64,
    key: u128,
    /// A hash of timestamp, value and headers.
    content: u64,
    is_tombstone: bool,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) equal: u64,
    pub(super) differences: u64,
    pub(super) first_difference: Option<String>,
}

impl Outcome {
    /// Counts a difference. Only the first one is described.
    fn differs(&mut self, describe: impl FnOnce() -> String) {
        self.differences += 1;
        self.first_difference.get_or_insert_with(describe);
    }

    fn add(&mut self, other: Self) {
        self.equal += other.equal;
        self.differences += other.differences;
        if self.first_difference.is_none() {
            self.first_difference = other.first_difference;
        }
    }

    /// Compares the last records of a key on both sides. A tombstone counts as no record.
    fn compare_last_values(&mut self, last: Pair<Option<Fingerprint>>) {
        let in_copy = last.copy.filter(|record| !record.is_tombstone);
        let at_source = last.source.filter(|record| !record.is_tombstone);
        if in_copy == at_source {
            return;
        }

        if let Some(record) = at_source {
            self.differs(|| format!("the last value of the key at offset {} is missing", record.offset));
        } else if let Some(record) = in_copy {
            self.differs(|| format!("the key at offset {} is deleted at the source", record.offset));
        }
    }
}

/// A subset of the keys: those whose hash has `bits` in the low bits that `mask` selects.
#[derive(Clone, Copy)]
struct KeyShare {
    mask: u128,
    bits: u128,
}

impl KeyShare {
    const ALL: Self = Self { mask: 0, bits: 0 };

    fn contains(self, key: u128) -> bool {
        key & self.mask == self.bits
    }

    /// Splits the keys by the next bit of their hashes.
    fn halves(self) -> [Self; 2] {
        let next_bit = self.mask + 1;
        let mask = self.mask | next_bit;
        [Self { mask, bits: self.bits }, Self { mask, bits: self.bits | next_bit }]
    }
}

/// The last record of each suspect on both sides, by the hash of its key.
type Suspects = HashMap<u128, Pair<Option<Fingerprint>>>;

enum FirstPass {
    Finished { outcome: Outcome, suspects: Suspects },
    TooManySuspects,
}

pub(super) struct Comparison<L> {
    logs: Pair<L>,
    compaction: Compaction,
    /// The first offset that is not compared.
    end: i64,
    max_suspects: usize,
}

impl<L: Log> Comparison<L> {
    /// `final_end` is the offset at which mirroring has ended. With `None`, the whole copy is compared.
    pub(super) fn new(logs: Pair<L>, compaction: Compaction, final_end: Option<i64>) -> Self {
        let end = final_end.unwrap_or(logs.copy.bounds().end);
        Self { logs, compaction, end, max_suspects: MAX_SUSPECTS }
    }

    pub(super) fn lag(&self) -> i64 {
        (self.logs.source.bounds().end - self.end).max(0)
    }

    /// The number of the source's offsets below the start of the comparison.
    pub(super) fn before_start(&self) -> i64 {
        let start = self.start(&self.logs.source);
        start - self.logs.source.bounds().start.min(start)
    }

    /// The first offset to read on one side. What retention has deleted on either side is not compared. Without
    /// retention, each side is read from its own start, because a key may be anywhere.
    fn start(&self, log: &L) -> i64 {
        match self.compaction {
            Compaction::Only => log.bounds().start,
            Compaction::Never | Compaction::WithRetention => {
                self.logs.copy.bounds().start.max(self.logs.source.bounds().start)
            }
        }
    }

    pub(super) async fn run(&self) -> CliResult<Outcome> {
        let mut total = Outcome::default();
        let mut shares = vec![KeyShare::ALL];
        while let Some(share) = shares.pop() {
            match self.compare_offsets(share).await? {
                FirstPass::TooManySuspects => shares.extend(share.halves()),
                FirstPass::Finished { outcome, mut suspects } => {
                    total.add(outcome);
                    self.find_last_records(&mut suspects).await?;
                    for last in suspects.into_values() {
                        total.compare_last_values(last);
                    }
                }
            }
        }
        Ok(total)
    }

    /// The first pass, which compares the records at each offset, for the keys in `share`.
    async fn compare_offsets(&self, share: KeyShare) -> CliResult<FirstPass> {
        let mut outcome = Outcome::default();
        let mut suspects = Suspects::new();

        let source_end = self.end.min(self.logs.source.bounds().end);
        let mut copy = self.logs.copy.read(self.start(&self.logs.copy), Some(self.end)).await?;
        let mut source = self.logs.source.read(self.start(&self.logs.source), Some(source_end)).await?;
        let mut copy_record = copy.next().await?;
        let mut source_record = source.next().await?;

        // Each round takes the lowest offset that either side has next.
        while let Some(lowest) = [copy_record, source_record].into_iter().flatten().min_by_key(|record| record.offset) {
            let Fingerprint { offset, key, .. } = lowest;
            let is_in_copy = copy_record.is_some_and(|record| record.offset == offset);
            let is_at_source = source_record.is_some_and(|record| record.offset == offset);

            if share.contains(key) {
                if copy_record == source_record {
                    outcome.equal += 1;
                    suspects.remove(&key);
                } else if is_in_copy && is_at_source {
                    outcome.differs(|| format!("offset {offset} has another record"));
                } else if self.compaction != Compaction::Never {
                    // The second pass fills in the key's last records.
                    suspects.insert(key, Pair::default());
                } else if is_at_source {
                    outcome.differs(|| format!("offset {offset} is missing"));
                } else {
                    outcome.differs(|| format!("offset {offset} is not at the source"));
                }
            }
            if suspects.len() > self.max_suspects {
                return Ok(FirstPass::TooManySuspects);
            }

            if is_in_copy {
                copy_record = copy.next().await?;
            }
            if is_at_source {
                source_record = source.next().await?;
            }
        }
        Ok(FirstPass::Finished { outcome, suspects })
    }

    /// The second pass, which finds the suspects' last records. A key with a record at or after `self.end` is no longer a
    /// suspect: because of that record, compaction may have removed the earlier ones on one side only.
    async fn find_last_records(&self, suspects: &mut Suspects) -> CliResult {
        for (role, log) in [(Role::Copy, &self.logs.copy), (Role::Source, &self.logs.source)] {
            if suspects.is_empty() {
                break;
            }

            let until_present_end = None;
            let mut records = log.read(self.start(log), until_present_end).await?;
            while let Some(record) = records.next().await? {
                if record.offset >= self.end {
                    suspects.remove(&record.key);
                } else if let Some(last) = suspects.get_mut(&record.key) {
                    match role {
                        Role::Copy => last.copy = Some(record),
                        Role::Source => last.source = Some(record),
                    }
                }
            }
        }
        Ok(())
    }
}

/// A partition in one of the two clusters, with the offsets that it had when it was opened.
pub(super) struct Side<'a> {
    admin: &'a Admin,
    partition: TopicPartition,
    bounds: Range<i64>,
}

async fn offset(admin: &Admin, partition: &TopicPartition, spec: OffsetSpec) -> CliResult<i64> {
    Ok(offsets(admin, std::slice::from_ref(partition), spec).await?.into_values().next().unwrap_or(0))
}

impl<'a> Side<'a> {
    pub(super) async fn open(admin: &'a Admin, partition: TopicPartition) -> CliResult<Self> {
        let start = offset(admin, &partition, OffsetSpec::Earliest).await?;
        let end = offset(admin, &partition, OffsetSpec::LastStable).await?;
        Ok(Self { admin, partition, bounds: start..end })
    }
}

impl<'a> Log for Side<'a> {
    type Records = Reader<'a>;

    fn bounds(&self) -> Range<i64> {
        self.bounds.clone()
    }

    async fn read(&self, from: i64, until: Option<i64>) -> CliResult<Reader<'a>> {
        let admin = self.admin;
        let partition = self.partition.clone();
        let until = match until {
            Some(until) => until,
            None => offset(admin, &partition, OffsetSpec::LastStable).await?,
        };

        let failed = |error: KrafkaError| admin.krafka_error(&format!("reading {partition}"), &error);
        let read_check = ReadCheck::start(admin, vec![partition.clone()]).await?;

        // Without a reset policy, records that retention deletes meanwhile are an error and not a difference.
        let builder = admin.kafka().await?.consumer_without_group().auto_offset_reset(AutoOffsetReset::None);
        let builder = builder.isolation_level(IsolationLevel::ReadCommitted).enable_auto_commit(false);
        let consumer = builder.metrics_push(false).build().await.map_err(failed)?;
        consumer.assign(&partition.topic, vec![partition.partition]).await.map_err(failed)?;
        consumer.seek(&partition.topic, partition.partition, from).await.map_err(failed)?;
        Ok(Reader { admin, partition, consumer, read_check, offsets: from..until, polled: VecDeque::new() })
    }
}

pub(super) struct Reader<'a> {
    admin: &'a Admin,
    partition: TopicPartition,
    consumer: Consumer,
    read_check: ReadCheck,
    /// The offsets that are not polled yet.
    offsets: Range<i64>,
    /// The records that were polled, and that `next` has not returned yet.
    polled: VecDeque<Fingerprint>,
}

impl Records for Reader<'_> {
    async fn next(&mut self) -> CliResult<Option<Fingerprint>> {
        while self.polled.is_empty() && !self.offsets.is_empty() {
            let polled = self.consumer.poll(POLL_TIMEOUT).await;
            let records =
                polled.map_err(|error| self.admin.krafka_error(&format!("reading {}", self.partition), &error))?;
            if records.is_empty() {
                self.read_check.check_after_empty_poll(self.admin).await?;
            }

            self.polled.extend(records.iter().filter(|record| self.offsets.contains(&record.offset)).map(fingerprint));
            let position = self.consumer.position(&self.partition.topic, self.partition.partition).await;
            self.offsets.start = position.unwrap_or(self.offsets.start);
            if self.offsets.is_empty() {
                _ = self.consumer.close().await;
            }
        }
        Ok(self.polled.pop_front())
    }
}

fn fingerprint(record: &ConsumerRecord) -> Fingerprint {
    static HASHER: std::sync::LazyLock<RandomState> = std::sync::LazyLock::new(RandomState::new);

    // Two hashes of 64 bits make the key's hash of 128 bits.
    let high = u128::from(HASHER.hash_one((0, &record.key)));
    let low = u128::from(HASHER.hash_one((1, &record.key)));
    let content = HASHER.hash_one((record.timestamp, &record.value, Vec::from_iter(record.headers.iter())));
    Fingerprint { offset: record.offset, key: high << 64 | low, content, is_tombstone: record.value.is_none() }
}

#[cfg(test)]
mod tests {
    use rand::Rng;

    use super::*;

    impl Log for Vec<Fingerprint> {
        type Records = std::vec::IntoIter<Fingerprint>;

        fn bounds(&self) -> Range<i64> {
            0..200
        }

        async fn read(&self, from: i64, until: Option<i64>) -> CliResult<Self::Records> {
            let offsets = from..until.unwrap_or(i64::MAX);
            Ok(Vec::from_iter(self.iter().copied().filter(|record| offsets.contains(&record.offset))).into_iter())
        }
    }

    impl Records for std::vec::IntoIter<Fingerprint> {
        async fn next(&mut self) -> CliResult<Option<Fingerprint>> {
            Ok(Iterator::next(self))
        }
    }

    fn last_values(log: &[Fingerprint]) -> HashMap<u128, i64> {
        let last: HashMap<_, _> = log.iter().map(|record| (record.key, record)).collect();
        last.into_iter().filter(|(_, record)| !record.is_tombstone).map(|(key, record)| (key, record.offset)).collect()
    }

    #[tokio::test]
    async fn differences_are_the_keys_with_another_last_value_however_few_suspects_fit() {
        let mut random = lockgate_seed::rng(0);
        for round in 0..200 {
            let all = Vec::from_iter((0..200).map(|offset| Fingerprint {
                offset,
                key: random.random_range(0..40),
                content: random.random(),
                is_tombstone: random.random_bool(0.3),
            }));
            let logs = [(); 2].map(|()| Vec::from_iter(all.iter().copied().filter(|_| random.random_bool(0.9))));
            let [here, there] = logs.each_ref().map(|log| last_values(log));
            let expected = (0..40).filter(|key| here.get(key) != there.get(key)).count() as u64;
            let common = logs[0].iter().filter(|record| logs[1].contains(record)).count() as u64;
            let one_sided = (logs[0].len() + logs[1].len()) as u64 - 2 * common;
            let [copy, source] = logs;
            let logs = Pair { copy, source };
            let plain = Comparison::new(logs.clone(), Compaction::Never, None).run().await.expect("compared");
            assert_eq!((plain.equal, plain.differences), (common, one_sided));
            let comparison =
                Comparison { max_suspects: 1 + round % 20, ..Comparison::new(logs, Compaction::Only, None) };
            let outcome = comparison.run().await.expect("compared");
            assert_eq!((outcome.equal, outcome.differences), (common, expected));
        }
    }
}
