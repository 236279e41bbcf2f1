//! Checks a history: whether anything happened that a cluster promises not to do.

mod journal_loss;
mod moves;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use self::journal_loss::JournalLoss;
pub use self::moves::check_moves;
use super::history::{Entry, Event, Isolation, Place};

/// Violations of the promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// An acknowledged record is missing.
    Lost,
    /// A record has other bytes than were sent.
    Damaged,
    /// A record is stored more than once.
    Duplicated,
    /// Records of one producer are not in the order in which it sent them.
    Reordered,
    /// An offset that was acknowledged or read has another record.
    OffsetReused,
    /// A consumer read an earlier record after a later one.
    ReadBackwards,
    /// A transaction is stored partially, or its result differs from the producer's response.
    Torn,
    /// A group member started before the committed offset.
    CommitLost,
    /// A group committed an offset after records that no member has read.
    Skipped,
    /// A partition has a lower leader epoch than it had before.
    EpochDecreased,
    /// A record can be read after its deletion was acknowledged.
    NotDeleted,
    /// An idempotent producer could not deliver its records, although it lost none with a journal.
    WriterFailed,
    /// Something did not continue after the end of all faults.
    Stuck,
    /// A task of a broker panicked.
    Panicked,
    /// The run did not move a partition, or write, read and delete a data object, so it proves less than it should.
    NotExercised,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub kind: Kind,
    pub what: String,
}

type Log = BTreeMap<Place, BTreeMap<i64, String>>;

/// All violations in a history, the worst kind first, with a few examples of each.
pub fn check(history: &[Entry]) -> Vec<Violation> {
    let mut checker = Checker::default();
    checker.gather(history);
    let loss = JournalLoss::of(history, &checker.all);
    checker.acknowledged(history, &loss);
    checker.deletions(history);
    checker.each_once_and_in_order();
    checker.transactions(history, &loss);
    checker.reads(history, &loss);
    checker.positions(history, &loss);
    checker.commits(history, &loss);
    checker.writers(history);
    checker.stored_epochs(history);
    examples(checker.found)
}

/// The number of acknowledged records that compaction has removed, and of those that retention has.
pub fn removed_records(history: &[Entry]) -> (usize, usize) {
    let mut checker = Checker::default();
    checker.gather(history);

    let mut log_starts = HashMap::new();
    for event in events(history) {
        if let Event::Expired { place, offset, .. } = event {
            log_starts.insert(place, *offset);
        }
    }

    let mut compacted = 0;
    let mut expired = 0;
    for event in events(history) {
        match event {
            Event::Acknowledged { place, offset: Some(offset), value } if checker.replaced.contains(value) => {
                compacted += usize::from(at(&checker.all, place, *offset).is_none());
            }
            Event::Acknowledged { place, offset: Some(offset), .. }
                if log_starts.get(place).is_some_and(|start| offset < start) =>
            {
                expired += 1;
            }
            _ => {}
        }
    }
    (compacted, expired)
}

fn examples(mut found: Vec<Violation>) -> Vec<Violation> {
    const EXAMPLES: usize = 5;
    let mut shown: HashMap<Kind, usize> = HashMap::new();
    found.sort_by_key(|violation| violation.kind);
    found.retain(|violation| {
        let count = shown.entry(violation.kind).or_default();
        *count += 1;
        *count <= EXAMPLES
    });
    found
}

#[derive(Default)]
struct Checker {
    /// The records in the logs at the end, for both isolation levels.
    all: Log,
    committed: Log,
    /// All partitions were read to their end, so records that were not found are missing.
    whole: bool,
    /// Offsets below which the load has asked to delete records, or retention has deleted them.
    deleted_below: HashMap<Place, i64>,
    /// Records that compaction may remove: a later one with the same key is in the log.
    replaced: HashSet<String>,
    /// Producers of the records that were lost with a journal.
    truncated_producers: HashSet<String>,
    found: Vec<Violation>,
}

impl Checker {
    fn report(&mut self, kind: Kind, what: String) {
        self.found.push(Violation { kind, what });
    }

    fn gather(&mut self, history: &[Entry]) {
        for event in events(history) {
            match event {
                Event::Found { place, isolation, offset, value, .. } => {
                    let log = match isolation {
                        Isolation::ReadUncommitted => &mut self.all,
                        Isolation::ReadCommitted => &mut self.committed,
                    };
                    log.entry(place.clone()).or_default().insert(*offset, value.clone());
                }
                Event::Deleting { place, offset } => {
                    raise(self.deleted_below.entry(place.clone()).or_default(), *offset)
                }
                Event::Expired { place, offset, required_from } => {
                    raise(self.deleted_below.entry(place.clone()).or_default(), *offset.min(required_from))
                }
                Event::Damaged { place, offset } => {
                    self.report(Kind::Damaged, format!("the record at {offset} of {place} is not what was sent"));
                }
                Event::Stuck { what } => self.report(Kind::Stuck, what.clone()),
                _ => {}
            }
        }
        self.find_replaced(history);
        let has_end = events(history).next_back() == Some(&Event::End);
        self.whole = has_end && !events(history).any(|event| *event == Event::Unread);
        if !has_end {
            self.report(Kind::Stuck, "the history has no end".to_owned());
        }
    }

    fn find_replaced(&mut self, history: &[Entry]) {
        let stored: HashSet<_> = self.all.values().flat_map(BTreeMap::values).collect();
        let mut stored_keys = HashSet::new();
        for event in events(history).rev() {
            let Event::Sent { place, value, key: Some(key) } = event else { continue };
            if stored_keys.contains(&(place, key)) {
                self.replaced.insert(value.clone());
            } else if stored.contains(value) {
                stored_keys.insert((place, key));
            }
        }
    }

    /// Whether a record may be missing at the end.
    fn is_removed(&self, place: &Place, offset: i64, value: &str) -> bool {
        !self.whole || self.is_deleted(place, offset) || self.replaced.contains(value)
    }

    fn is_deleted(&self, place: &Place, offset: i64) -> bool {
        self.deleted_below.get(place).is_some_and(|start| offset < *start)
    }

    /// Whether a record that is missing may have been lost with a journal. If so, notes its producer.
    fn accepts_loss(&mut self, loss: &JournalLoss, place: &Place, offset: Option<i64>, value: &str) -> bool {
        let is_accepted = loss.may_lose_record(place, offset, value);
        if is_accepted {
            self.truncated_producers.insert(origin(value).0.to_owned());
        }
        is_accepted
    }

    fn acknowledged(&mut self, history: &[Entry], loss: &JournalLoss) {
        for event in events(history) {
            let Event::Acknowledged { place, offset, value } = event else { continue };
            let there = match offset {
                Some(offset) => at(&self.all, place, *offset),
                None => self.all.get(place).and_then(|log| log.values().find(|there| *there == value)),
            };
            let there = there.cloned();
            if there.as_ref() == Some(value) || there.is_none() && self.accepts_loss(loss, place, *offset, value) {
                continue;
            }
            let at = offset.map_or_else(|| format!("in {place}"), |offset| format!("at {offset} of {place}"));
            match there {
                Some(there) => {
                    self.report(Kind::OffsetReused, format!("{value} was acknowledged {at}, where {there} is now"));
                }
                None if self.is_removed(place, offset.unwrap_or(0), value) => {}
                None => self.report(Kind::Lost, format!("{value} was acknowledged {at}, and is not there")),
            }
        }
    }

    fn deletions(&mut self, history: &[Entry]) {
        for event in events(history) {
            let Event::Deleted { place, offset } = event else { continue };
            if let Some((first, value)) = self.all.get(place).and_then(|log| log.range(..offset).next()) {
                let what = format!("{place} was deleted below {offset}, and has {value} at {first}");
                self.report(Kind::NotDeleted, what);
            }
        }
    }

    fn writers(&mut self, history: &[Entry]) {
        for event in events(history) {
            if let Event::WriterFailed { producer, reason } = event
                && !self.truncated_producers.contains(producer)
            {
                self.report(Kind::WriterFailed, format!("{producer}: {reason}"));
            }
        }
    }

    fn stored_epochs(&mut self, history: &[Entry]) {
        let mut epochs = BTreeMap::new();
        for event in events(history) {
            if let Event::Found { place, offset, leader_epoch: Some(epoch), .. } = event {
                epochs.insert((place, *offset), *epoch);
            }
        }
        for (((before, _), higher), ((place, offset), epoch)) in epochs.iter().zip(epochs.iter().skip(1)) {
            if before == place && epoch < higher {
                let what = format!("the record at {offset} of {place} has leader epoch {epoch} after {higher}");
                self.report(Kind::EpochDecreased, what);
            }
        }
    }

    fn each_once_and_in_order(&mut self) {
        let mut found = Vec::new();
        let mut seen: HashMap<&str, (&Place, i64)> = HashMap::new();
        for (place, log) in &self.all {
            let mut last: HashMap<&str, Vec<u64>> = HashMap::new();
            for (offset, value) in log {
                if let Some((before, at)) = seen.insert(value, (place, *offset)) {
                    let what = format!("{value} is at {at} of {before} and at {offset} of {place}");
                    found.push(Violation { kind: Kind::Duplicated, what });
                    continue;
                }
                let (producer, numbers) = origin(value);
                if last.get(producer).is_some_and(|before| *before > numbers) {
                    let what = format!("{value} at {offset} of {place} comes after a later record of its producer");
                    found.push(Violation { kind: Kind::Reordered, what });
                }
                last.insert(producer, numbers);
            }
        }
        self.found.extend(found);
    }

    fn transactions(&mut self, history: &[Entry], loss: &JournalLoss) {
        let mut sent = BTreeMap::<&str, Vec<&str>>::new();
        let mut ended = HashMap::new();
        for event in events(history) {
            match event {
                // The transaction's other records still have to agree with its outcome.
                Event::Sent { place, value, .. } if loss.may_lose_marker(place, value) => {}
                Event::Sent { value, .. } => {
                    if let Some(transaction) = transaction_of(value) {
                        sent.entry(transaction).or_default().push(value);
                    }
                }
                Event::Committed { transaction } => _ = ended.insert(transaction.as_str(), true),
                Event::Aborted { transaction } => _ = ended.insert(transaction.as_str(), false),
                _ => {}
            }
        }
        let values = |log: &Log| log.values().flat_map(|log| log.values().cloned()).collect::<HashSet<_>>();
        let all = values(&self.all);
        let committed = values(&self.committed);
        // Uncommitted records are checked too.
        if !self.whole {
            return;
        }
        for (transaction, values) in sent {
            let visible = values.iter().filter(|value| committed.contains(**value)).count();
            let stored = values.iter().filter(|value| all.contains(**value)).count();
            let (whole, described) = match ended.get(transaction) {
                Some(true) => (visible == values.len(), "committed"),
                Some(false) => (visible == 0, "aborted"),
                None => (visible == 0 || visible == stored, "neither committed nor aborted for its producer"),
            };
            if !whole {
                let count = values.len();
                let what = format!(
                    "{transaction} was {described}; of its {count} records {stored} are stored and {visible} visible"
                );
                self.report(Kind::Torn, what);
            }
        }
    }

    /// Checks that what members of the group have read is still there.
    fn reads(&mut self, history: &[Entry], loss: &JournalLoss) {
        for event in events(history) {
            let Event::Read { member, place, offset, value } = event else { continue };
            let there = at(&self.committed, place, *offset).cloned();
            let stored = at(&self.all, place, *offset).cloned();
            let is_explained = there.as_ref() == Some(value)
                || stored.as_ref() == Some(value) && loss.may_lose_marker(place, value)
                || stored.is_none() && self.accepts_loss(loss, place, Some(*offset), value)
                || there.is_none() && self.is_removed(place, *offset, value);
            if !is_explained {
                let there = there.as_deref().unwrap_or("nothing");
                let what = format!("{member} was given {value} at {offset} of {place}, where {there} is now");
                self.report(Kind::OffsetReused, what);
            }
        }
    }

    /// Checks that members begin at the committed offset, and do not go back.
    fn positions(&mut self, history: &[Entry], loss: &JournalLoss) {
        // The highest committed offsets: all, and those that no lost journal can take back.
        let mut committed = HashMap::<&Place, i64>::new();
        let mut durable = HashMap::<&Place, i64>::new();
        let mut next: HashMap<(&str, &Place), (i64, Kind)> = HashMap::new();
        let mut last_outage = i64::MIN;

        for Entry { at, event } in history {
            match event {
                Event::Assigned { member, place } => {
                    let floor = committed.get(place).copied().unwrap_or(0);
                    next.insert((member, place), (floor, Kind::CommitLost));
                }
                Event::OffsetCommitted { place, offset, sent_at, .. } => {
                    let is_durable = !loss.may_lose_commit(*sent_at, *at);
                    if is_durable {
                        raise(durable.entry(place).or_default(), *offset);
                    }
                    if is_durable || *sent_at > last_outage {
                        raise(committed.entry(place).or_default(), *offset);
                    }
                }
                Event::DisksLost => {
                    last_outage = *at;
                    committed.clone_from(&durable);
                    for ((_, place), (floor, _)) in next.iter_mut().filter(|(_, (_, kind))| *kind == Kind::CommitLost) {
                        *floor = durable.get(place).copied().unwrap_or(0).min(*floor);
                    }
                }
                Event::Read { member, place, offset, .. } => {
                    let (floor, kind) =
                        next.insert((member, place), (offset + 1, Kind::ReadBackwards)).unwrap_or((0, Kind::Stuck));
                    if *offset < floor {
                        let what =
                            format!("{member} was given {offset} of {place}, and should have gone on from {floor}");
                        self.report(kind, what);
                    }
                }
                _ => {}
            }
        }
    }

    /// Checks that the group has read all records below its committed offsets.
    fn commits(&mut self, history: &[Entry], loss: &JournalLoss) {
        let mut committed: BTreeMap<&Place, i64> = BTreeMap::new();
        let mut read: BTreeSet<(&Place, i64)> = BTreeSet::new();
        for event in events(history) {
            match event {
                Event::OffsetCommitted { place, offset, .. } => raise(committed.entry(place).or_default(), *offset),
                Event::Read { place, offset, .. } => _ = read.insert((place, *offset)),
                _ => {}
            }
        }
        let mut found = Vec::new();
        for (place, end) in committed {
            let passed = self.committed.get(place).into_iter().flat_map(|log| log.range(..end));
            for (offset, value) in passed.filter(|(offset, _)| !read.contains(&(place, **offset))) {
                // The record may have counted as aborted when the group passed it.
                if !self.is_deleted(place, *offset) && !loss.may_lose_marker(place, value) {
                    let what = format!("the group committed {end} of {place}, and no member got {value} at {offset}");
                    found.push(Violation { kind: Kind::Skipped, what });
                }
            }
        }
        self.found.extend(found);
    }
}

fn events(history: &[Entry]) -> impl DoubleEndedIterator<Item = &Event> {
    history.iter().map(|entry| &entry.event)
}

fn raise(highest: &mut i64, value: i64) {
    *highest = value.max(*highest);
}

fn at<'a>(log: &'a Log, place: &Place, offset: i64) -> Option<&'a String> {
    log.get(place)?.get(&offset)
}

/// The producer of a value, and the value's numbers in ascending order.
fn origin(value: &str) -> (&str, Vec<u64>) {
    let mut parts = value.split(['.', '-']);
    let producer = parts.next().unwrap_or_default();
    (producer, parts.filter_map(|part| part.parse().ok()).collect())
}

fn transaction_of(value: &str) -> Option<&str> {
    let (transaction, _) = value.rsplit_once('-')?;
    transaction.contains('.').then_some(transaction)
}

#[cfg(test)]
mod tests;
