//! Checks a history: whether anything happened that a cluster promises not to do.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::history::{Event, Isolation, Place};

/// Violations of the promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// An acknowledged record is missing.
    Lost,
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
    /// Something did not continue after the end of all faults.
    Stuck,
    /// A task of a broker panicked.
    Panicked,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub kind: Kind,
    pub what: String,
}

type Log = BTreeMap<Place, BTreeMap<i64, String>>;

/// All violations in a history, the worst kind first, with a few examples of each.
pub fn check(history: &[Event]) -> Vec<Violation> {
    const EXAMPLES: usize = 5;
    let mut checker = Checker::default();
    checker.gather(history);
    checker.acknowledged(history);
    checker.each_once_and_in_order();
    checker.transactions(history);
    checker.readers(history);
    let mut shown: HashMap<Kind, usize> = HashMap::new();
    checker.found.sort_by_key(|violation| violation.kind);
    checker.found.retain(|violation| {
        let count = shown.entry(violation.kind).or_default();
        *count += 1;
        *count <= EXAMPLES
    });
    checker.found
}

#[derive(Default)]
struct Checker {
    /// The records in the logs at the end, for both isolation levels.
    all: Log,
    committed: Log,
    /// All partitions were read to their end, so records that were not found are missing.
    whole: bool,
    found: Vec<Violation>,
}

impl Checker {
    fn report(&mut self, kind: Kind, what: String) {
        self.found.push(Violation { kind, what });
    }

    fn gather(&mut self, history: &[Event]) {
        for event in history {
            match event {
                Event::Found { place, isolation, offset, value } => {
                    let log = match isolation {
                        Isolation::ReadUncommitted => &mut self.all,
                        Isolation::ReadCommitted => &mut self.committed,
                    };
                    log.entry(place.clone()).or_default().insert(*offset, value.clone());
                }
                Event::Stuck { what } => self.report(Kind::Stuck, what.clone()),
                _ => {}
            }
        }
        self.whole = history.last() == Some(&Event::End) && !history.contains(&Event::Unread);
        if history.last() != Some(&Event::End) {
            self.report(Kind::Stuck, "the history has no end".to_owned());
        }
    }

    fn acknowledged(&mut self, history: &[Event]) {
        for event in history {
            let Event::Acknowledged { place, offset, value } = event else { continue };
            let Some(offset) = offset else {
                let is_there = self.all.get(place).is_some_and(|log| log.values().any(|there| there == value));
                if self.whole && !is_there {
                    self.report(Kind::Lost, format!("{value} was acknowledged in {place}, and is not there"));
                }
                continue;
            };
            match at(&self.all, place, *offset) {
                Some(there) if there == value => {}
                Some(there) => {
                    let what = format!("{value} was acknowledged at {offset} of {place}, where {there} is now");
                    self.report(Kind::OffsetReused, what);
                }
                None if !self.whole => {}
                None => {
                    self.report(
                        Kind::Lost,
                        format!("{value} was acknowledged at {offset} of {place}, and nothing is there"),
                    );
                }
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

    fn transactions(&mut self, history: &[Event]) {
        let (mut sent, mut ended) = (BTreeMap::<&str, Vec<&str>>::new(), HashMap::new());
        for event in history {
            match event {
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
        let (all, committed) = (values(&self.all), values(&self.committed));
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

    fn readers(&mut self, history: &[Event]) {
        // The highest committed offset, and the position of each member.
        let mut committed: BTreeMap<&Place, i64> = BTreeMap::new();
        let mut next: HashMap<(&str, &Place), (i64, Kind)> = HashMap::new();
        let mut read: BTreeMap<&Place, BTreeSet<i64>> = BTreeMap::new();
        let mut found = Vec::new();
        for event in history {
            match event {
                Event::Assigned { member, place } => {
                    let floor = committed.get(place).copied().unwrap_or(0);
                    next.insert((member, place), (floor, Kind::CommitLost));
                }
                Event::OffsetCommitted { place, offset, .. } => {
                    let greatest = committed.entry(place).or_default();
                    *greatest = (*greatest).max(*offset);
                }
                Event::Read { member, place, offset, value } => {
                    let (floor, kind) =
                        next.insert((member, place), (offset + 1, Kind::ReadBackwards)).unwrap_or((0, Kind::Stuck));
                    if *offset < floor {
                        let what =
                            format!("{member} was given {offset} of {place}, and should have gone on from {floor}");
                        found.push(Violation { kind, what });
                    }
                    read.entry(place).or_default().insert(*offset);
                    let there = at(&self.committed, place, *offset);
                    let unread = there.is_none() && !self.whole;
                    if there != Some(value) && !unread {
                        let there = there.map_or("nothing", String::as_str);
                        let what = format!("{member} was given {value} at {offset} of {place}, where {there} is now");
                        found.push(Violation { kind: Kind::OffsetReused, what });
                    }
                }
                _ => {}
            }
        }
        for (place, end) in committed {
            let (log, read) = (self.committed.get(place), read.get(place));
            let passed = log.into_iter().flat_map(|log| log.range(..end));
            for (offset, value) in passed.filter(|(offset, _)| read.is_none_or(|read| !read.contains(offset))) {
                let what = format!("the group committed {end} of {place}, and nobody was given {value} at {offset}");
                found.push(Violation { kind: Kind::Skipped, what });
            }
        }
        self.found.extend(found);
    }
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
mod tests {
    use super::super::history::parse;
    use super::*;

    fn kinds(lines: &[String]) -> Vec<Kind> {
        let history = parse(&lines.join("\n")).expect("a history");
        check(&history).iter().map(|violation| violation.kind).collect()
    }

    fn line(event: &str, topic: &str, partition: i32, rest: &str) -> String {
        format!("{{\"event\":\"{event}\",\"topic\":\"{topic}\",\"partition\":{partition},{rest}}}")
    }

    fn sent(value: &str) -> String {
        let topic = if value.contains('.') { "t" } else { "p" };
        line("sent", topic, 0, &format!("\"value\":\"{value}\""))
    }

    fn acknowledged(offset: i64, value: &str) -> String {
        line("acknowledged", "p", 0, &format!("\"offset\":{offset},\"value\":\"{value}\""))
    }

    fn read(offset: i64, value: &str) -> String {
        line("read", "p", 0, &format!("\"member\":\"m\",\"offset\":{offset},\"value\":\"{value}\""))
    }

    fn of_member(event: &str, rest: &str) -> String {
        line(event, "p", 0, &format!("\"member\":\"m\"{rest}"))
    }

    /// Read at the end, with both isolation levels.
    fn found(topic: &str, records: &[(i64, &str)]) -> Vec<String> {
        let mut lines = Vec::new();
        for isolation in ["read_committed", "read_uncommitted"] {
            lines.extend(found_as(topic, isolation, records));
        }
        lines
    }

    fn found_as(topic: &str, isolation: &str, records: &[(i64, &str)]) -> Vec<String> {
        let found = |(offset, value): &(i64, &str)| {
            line("found", topic, 0, &format!("\"isolation\":\"{isolation}\",\"offset\":{offset},\"value\":\"{value}\""))
        };
        records.iter().map(found).collect()
    }

    fn judged(parts: &[&[String]]) -> Vec<Kind> {
        kinds(&[&parts.concat()[..], &["{\"event\":\"end\"}".to_owned()]].concat())
    }

    #[test]
    fn checker_accepts_correct_history() {
        let load = [
            sent("w-0"),
            sent("w-1"),
            acknowledged(0, "w-0"),
            acknowledged(1, "w-1"),
            of_member("assigned", ""),
            read(0, "w-0"),
            of_member("offset_committed", ",\"offset\":1"),
            of_member("assigned", ""),
            read(1, "w-1"),
            sent("x.1-0"),
            "{\"event\":\"committed\",\"transaction\":\"x.1\"}".to_owned(),
        ];
        let end = found("p", &[(0, "w-0"), (1, "w-1")]);
        assert_eq!(judged(&[&load, &end, &found("t", &[(0, "x.1-0")])]), []);
    }

    #[test]
    fn checker_finds_lost_duplicated_and_reordered_records() {
        let load = [sent("w-0"), sent("w-1"), acknowledged(0, "w-0"), acknowledged(1, "w-1")];
        assert_eq!(judged(&[&load, &found("p", &[(0, "w-0")])]), [Kind::Lost]);
        assert_eq!(judged(&[&load, &found("p", &[(0, "w-0"), (1, "w-1"), (2, "w-0")])]), [Kind::Duplicated]);
        assert_eq!(judged(&[&load[..2], &found("p", &[(0, "w-1"), (1, "w-0")])]), [Kind::Reordered]);
        let again = [sent("w-0"), line("acknowledged", "p", 0, "\"offset\":null,\"value\":\"w-0\"")];
        assert_eq!(judged(&[&again, &found("p", &[(3, "w-0")])]), []);
        assert_eq!(judged(&[&again, &found("p", &[])]), [Kind::Lost]);
    }

    #[test]
    fn checker_finds_duplicate_offset() {
        let load = [sent("w-0"), acknowledged(0, "w-0")];
        assert_eq!(judged(&[&load, &found("p", &[(0, "v-7")])]), [Kind::OffsetReused]);
        let load = [of_member("assigned", ""), read(0, "w-0")];
        assert_eq!(judged(&[&load, &found("p", &[(0, "v-7")])]), [Kind::OffsetReused], "a reader saw it");
    }

    #[test]
    fn checker_finds_readers_that_repeat_or_skip_records() {
        let end = found("p", &[(0, "w-0"), (1, "w-1")]);
        let assigned = of_member("assigned", "");
        let committed = of_member("offset_committed", ",\"offset\":2");
        let back = [assigned.clone(), read(1, "w-1"), read(0, "w-0")];
        assert_eq!(judged(&[&back, &end]), [Kind::ReadBackwards]);
        let again =
            [assigned.clone(), read(0, "w-0"), read(1, "w-1"), committed.clone(), assigned.clone(), read(0, "w-0")];
        assert_eq!(judged(&[&again, &end]), [Kind::CommitLost]);
        assert_eq!(judged(&[&[assigned, read(1, "w-1"), committed], &end]), [Kind::Skipped]);
    }

    #[test]
    fn checker_finds_partial_transactions() {
        let load = [sent("x.1-0"), sent("x.1-1")];
        let ended = |how: &str| [format!("{{\"event\":\"{how}\",\"transaction\":\"x.1\"}}")];
        let (both, one) = ([(0, "x.1-0"), (1, "x.1-1")], [(0, "x.1-0")]);
        let all = found_as("t", "read_uncommitted", &both);
        let (seen, half) = (found_as("t", "read_committed", &both), found_as("t", "read_committed", &one));
        assert_eq!(judged(&[&load, &all, &half]), [Kind::Torn]);
        assert_eq!(judged(&[&load, &ended("committed"), &all, &half]), [Kind::Torn]);
        assert_eq!(judged(&[&load, &ended("aborted"), &all, &seen]), [Kind::Torn]);
        assert_eq!(judged(&[&load, &ended("committed"), &all]), [Kind::Torn], "nothing is seen of it");
        for whole in [judged(&[&load, &all, &seen]), judged(&[&load, &all]), judged(&[&load, &ended("aborted"), &all])]
        {
            assert_eq!(whole, []);
        }
    }

    #[test]
    fn checker_finds_operations_that_never_end() {
        assert_eq!(kinds(&[sent("w-0")]), [Kind::Stuck]);
        let stuck = "{\"event\":\"stuck\",\"what\":\"t1\"}".to_owned();
        assert_eq!(judged(&[&[stuck]]), [Kind::Stuck]);
        let unread = "{\"event\":\"unread\"}".to_owned();
        assert_eq!(judged(&[&[acknowledged(0, "w-0"), unread]]), [], "what was not read is not lost");
    }
}
