//! Compares a partition with its copy, offset by offset.
//!
//! The source and the copy are the two *sides*. They compact at their own pace, so in a compacted topic a record that
//! only one side has is not necessarily a difference. The comparison therefore has two passes:
//!
//! 1. Read both sides in step, and compare the records at each offset. If only one side has a record, its key becomes a
//!    *suspect*. The key is cleared when both sides have the same later record of it.
//! 2. Read both sides again, and compare the last values of the remaining suspects.
//!
//! For example, a key was written at the offsets 3 and 8, and only the source has compacted offset 3 away. At 3 the key
//! becomes a suspect, and at 8 it is cleared. If the copy lacked offset 8, the second pass would find different last values.
//!
//! If the suspects do not fit in memory, the keys are split in halves, and both passes run for each half.
//!
//! [`Comparison`] has this logic, and sees records only as [`Fingerprint`]s. [`Side`] and [`SideRecords`] get them from a cluster.

use std::cmp::Ordering;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use krafka::ConsumerRecord;
use lockgate_client::admin::{OffsetSpec, TopicPartition};
use lockgate_client::{Admin, IsolationLevel};

use crate::consume::POLL_TIMEOUT;
use crate::failure::CliResult;
use crate::offsets::offsets;
use crate::records::{OnDeleted, Reader};

/// The most keys of one partition that are kept in memory, with about 100 bytes each.
const MAX_SUSPECTS: usize = 400_000;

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

impl<T> Pair<T> {
    fn get(&self, role: Role) -> &T {
        match role {
            Role::Copy => &self.copy,
            Role::Source => &self.source,
        }
    }

    fn set(&mut self, role: Role, value: T) {
        match role {
            Role::Copy => self.copy = value,
            Role::Source => self.source = value,
        }
    }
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

/// A partition's committed records. It is a trait so that tests can compare logs in memory.
pub(super) trait Log {
    type Records: Records;

    /// The log start offset and the end offset, as they were when the log was opened.
    fn bounds(&self) -> Range<i64>;
    /// Reads the records from an offset on. Without `until`, it reads up to the partition's present end.
    async fn read(&self, from: i64, until: Option<i64>) -> CliResult<Self::Records>;

    async fn read_to_present_end(&self, from: i64) -> CliResult<Self::Records> {
        self.read(from, None).await
    }
}

pub(super) trait Records {
    /// The next record in the order of offsets, or `None` after the last one.
    async fn next(&mut self) -> CliResult<Option<Fingerprint>>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint {
    offset: i64,
    key_hash: u128,
    /// Covers the timestamp, the value and the headers.
    content_hash: u64,
    is_tombstone: bool,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) equal_records: u64,
    pub(super) differences: u64,
    pub(super) first_difference: Option<String>,
}

impl Outcome {
    /// Counts a difference. Only the first one is described.
    fn differs(&mut self, describe: impl FnOnce() -> String) {
        self.differences += 1;
        if self.first_difference.is_none() {
            self.first_difference = Some(describe());
        }
    }

    fn add(&mut self, other: Self) {
        self.equal_records += other.equal_records;
        self.differences += other.differences;
        if self.first_difference.is_none() {
            self.first_difference = other.first_difference;
        }
    }

    /// Compares the last records of a key on both sides. A tombstone counts as no record.
    fn compare_last_values(&mut self, last_records: Pair<Option<Fingerprint>>) {
        let in_copy = last_records.copy.filter(|record| !record.is_tombstone);
        let at_source = last_records.source.filter(|record| !record.is_tombstone);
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
/// For example, `mask` 0b11 with `bits` 0b01 is the quarter of the keys whose hashes end in 01.
#[derive(Clone, Copy)]
struct KeySubset {
    mask: u128,
    bits: u128,
}

impl KeySubset {
    const ALL: Self = Self { mask: 0, bits: 0 };

    fn contains(self, key: u128) -> bool {
        key & self.mask == self.bits
    }

    /// Splits the keys by the next bit of their hashes.
    fn halves(self) -> [Self; 2] {
        // The mask is a run of low ones, such as 0b011, so adding 1 gives the bit above them, 0b100.
        let next_bit = self.mask + 1;
        let mask = self.mask | next_bit;
        [Self { mask, bits: self.bits }, Self { mask, bits: self.bits | next_bit }]
    }
}

/// The suspects, by the hash of the key. The first pass only adds and removes keys. The value is the key's last record
/// that the second pass has seen on each side, if any.
type Suspects = HashMap<u128, Pair<Option<Fingerprint>>>;

/// How the sides compare at an offset for which at least one of them has a record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    Equal,
    Different,
    OnlyInCopy,
    OnlyAtSource,
}

/// Given each side's next record, returns the one with the lower offset and the finding at that offset. Returns `None`
/// if both sides are read to their ends.
fn compare_next(copy: Option<Fingerprint>, source: Option<Fingerprint>) -> Option<(Fingerprint, Finding)> {
    match (copy, source) {
        (None, None) => None,
        (Some(copy), None) => Some((copy, Finding::OnlyInCopy)),
        (None, Some(source)) => Some((source, Finding::OnlyAtSource)),
        (Some(copy), Some(source)) => match copy.offset.cmp(&source.offset) {
            Ordering::Less => Some((copy, Finding::OnlyInCopy)),
            Ordering::Greater => Some((source, Finding::OnlyAtSource)),
            Ordering::Equal if copy == source => Some((copy, Finding::Equal)),
            Ordering::Equal => Some((copy, Finding::Different)),
        },
    }
}

#[derive(Default)]
struct Tally {
    outcome: Outcome,
    suspects: Suspects,
}

impl Tally {
    fn note(&mut self, record: Fingerprint, finding: Finding, compaction: Compaction) {
        let Self { outcome, suspects } = self;
        let Fingerprint { offset, key_hash: key, .. } = record;
        let is_compacted = compaction != Compaction::Never;

        match finding {
            Finding::Equal => {
                outcome.equal_records += 1;
                suspects.remove(&key);
            }
            Finding::Different => outcome.differs(|| format!("offset {offset} has another record")),
            Finding::OnlyInCopy | Finding::OnlyAtSource if is_compacted => {
                suspects.insert(key, Pair::default());
            }
            Finding::OnlyAtSource => outcome.differs(|| format!("offset {offset} is missing")),
            Finding::OnlyInCopy => outcome.differs(|| format!("offset {offset} is not at the source")),
        }
    }
}

enum FirstPass {
    Finished(Tally),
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

    /// The number of the source's offsets after the end of the comparison.
    pub(super) fn lag(&self) -> i64 {
        (self.logs.source.bounds().end - self.end).max(0)
    }

    /// The number of the source's offsets below the start of the comparison.
    pub(super) fn before_start(&self) -> i64 {
        let comparison_start = self.start(&self.logs.source);
        (comparison_start - self.logs.source.bounds().start).max(0)
    }

    /// The first offset to read on one side. With retention, it is the higher of the two log start offsets, because
    /// records that one side has deleted cannot be compared. With compaction alone, each side is read from its own
    /// start, because a key's last value may be at any offset.
    fn start(&self, log: &L) -> i64 {
        match self.compaction {
            Compaction::Only => log.bounds().start,
            Compaction::Never | Compaction::WithRetention => {
                self.logs.copy.bounds().start.max(self.logs.source.bounds().start)
            }
        }
    }

    /// Runs both passes. It begins with all keys, and starts over with each half of a subset that has too many suspects.
    pub(super) async fn run(&self) -> CliResult<Outcome> {
        let mut total = Outcome::default();
        let mut subsets = vec![KeySubset::ALL];
        while let Some(subset) = subsets.pop() {
            match self.compare_offsets(subset).await? {
                FirstPass::TooManySuspects => subsets.extend(subset.halves()),
                FirstPass::Finished(Tally { outcome, suspects }) => {
                    total.add(outcome);
                    total.add(self.compare_suspects(suspects).await?);
                }
            }
        }
        Ok(total)
    }

    /// The first pass, which compares the records at each offset, for the keys in `subset`.
    async fn compare_offsets(&self, subset: KeySubset) -> CliResult<FirstPass> {
        let source_end = self.end.min(self.logs.source.bounds().end);
        let mut copy = self.logs.copy.read(self.start(&self.logs.copy), Some(self.end)).await?;
        let mut source = self.logs.source.read(self.start(&self.logs.source), Some(source_end)).await?;
        let (mut copy_record, mut source_record) = tokio::try_join!(copy.next(), source.next())?;

        let mut tally = Tally::default();
        while let Some((record, finding)) = compare_next(copy_record, source_record) {
            if subset.contains(record.key_hash) {
                tally.note(record, finding, self.compaction);
            }
            if tally.suspects.len() > self.max_suspects {
                return Ok(FirstPass::TooManySuspects);
            }

            match finding {
                Finding::OnlyInCopy => copy_record = copy.next().await?,
                Finding::OnlyAtSource => source_record = source.next().await?,
                Finding::Equal | Finding::Different => {
                    copy_record = copy.next().await?;
                    source_record = source.next().await?;
                }
            }
        }
        Ok(FirstPass::Finished(tally))
    }

    /// The second pass, which compares the last values of the suspects.
    async fn compare_suspects(&self, mut suspects: Suspects) -> CliResult<Outcome> {
        self.find_last_records(Role::Copy, &mut suspects).await?;
        self.find_last_records(Role::Source, &mut suspects).await?;

        let mut outcome = Outcome::default();
        for last_records in suspects.into_values() {
            outcome.compare_last_values(last_records);
        }
        Ok(outcome)
    }

    /// Fills in the suspects' last records on one side. A key with a record at or after `self.end` is no longer
    /// a suspect: because of that record, compaction may have removed the earlier ones on one side only.
    async fn find_last_records(&self, role: Role, suspects: &mut Suspects) -> CliResult {
        if suspects.is_empty() {
            return Ok(());
        }

        let log = self.logs.get(role);
        let mut records = log.read_to_present_end(self.start(log)).await?;
        while let Some(record) = records.next().await? {
            if record.offset >= self.end {
                suspects.remove(&record.key_hash);
            } else if let Some(last_records) = suspects.get_mut(&record.key_hash) {
                last_records.set(role, Some(record));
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
    let offset_by_partition = offsets(admin, std::slice::from_ref(partition), spec).await?;
    Ok(offset_by_partition.into_values().next().unwrap_or(0))
}

impl<'a> Side<'a> {
    pub(super) async fn open(admin: &'a Admin, partition: TopicPartition) -> CliResult<Self> {
        let (start, end) = tokio::try_join!(
            offset(admin, &partition, OffsetSpec::Earliest),
            offset(admin, &partition, OffsetSpec::LastStable)
        )?;
        Ok(Self { admin, partition, bounds: start..end })
    }
}

impl Log for Side<'_> {
    type Records = SideRecords;

    fn bounds(&self) -> Range<i64> {
        self.bounds.clone()
    }

    async fn read(&self, from: i64, until: Option<i64>) -> CliResult<SideRecords> {
        let until = match until {
            Some(until) => until,
            None => offset(self.admin, &self.partition, OffsetSpec::LastStable).await?,
        };

        // Records that retention deletes meanwhile are an error and not a difference.
        let mut reader = Reader::new(self.admin, IsolationLevel::ReadCommitted, OnDeleted::Fail);
        reader.read(self.partition.clone(), from..until);
        Ok(SideRecords { reader, unreturned: VecDeque::new() })
    }
}

pub(super) struct SideRecords {
    reader: Reader,
    unreturned: VecDeque<Fingerprint>,
}

impl Records for SideRecords {
    async fn next(&mut self) -> CliResult<Option<Fingerprint>> {
        while self.unreturned.is_empty() && !self.reader.is_at_end() {
            self.unreturned.extend(self.reader.poll(POLL_TIMEOUT).await?.iter().map(fingerprint));
        }
        Ok(self.unreturned.pop_front())
    }
}

fn fingerprint(record: &ConsumerRecord) -> Fingerprint {
    static HASHER: std::sync::LazyLock<RandomState> = std::sync::LazyLock::new(RandomState::new);

    // The key's 128 bits are two hashes of 64 bits, which the prefixes 0 and 1 make independent.
    let high = u128::from(HASHER.hash_one((0, &record.key)));
    let low = u128::from(HASHER.hash_one((1, &record.key)));
    let content_hash = HASHER.hash_one((record.timestamp, &record.value, Vec::from_iter(record.headers.iter())));
    Fingerprint {
        offset: record.offset,
        key_hash: high << 64 | low,
        content_hash,
        is_tombstone: record.value.is_none(),
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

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
        let last: HashMap<_, _> = log.iter().map(|record| (record.key_hash, record)).collect();
        last.into_iter().filter(|(_, record)| !record.is_tombstone).map(|(key, record)| (key, record.offset)).collect()
    }

    #[tokio::test]
    async fn differences_are_the_keys_with_another_last_value_however_few_suspects_fit() {
        let mut random = lockgate_seed::rng(0);
        for round in 0..200 {
            let all = Vec::from_iter((0..200).map(|offset| Fingerprint {
                offset,
                key_hash: random.random_range(0..40),
                content_hash: random.random(),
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
            assert_eq!((plain.equal_records, plain.differences), (common, one_sided));
            let comparison =
                Comparison { max_suspects: 1 + round % 20, ..Comparison::new(logs, Compaction::Only, None) };
            let outcome = comparison.run().await.expect("compared");
            assert_eq!((outcome.equal_records, outcome.differences), (common, expected));
        }
    }
}
