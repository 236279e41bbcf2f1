//! What the workers saw, and the rules that it has to follow.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Partition and offset.
pub(super) type RecordId = (i32, i64);

/// A period in which one worker held a record.
#[derive(Clone, Debug)]
pub(super) struct Hold {
    /// When the fetch was sent. The broker acquired the record later.
    pub(super) requested: Instant,
    /// The time from the response until the worker acknowledged or was killed, or until the lock may have timed out.
    pub(super) held: Range<Instant>,
    pub(super) delivery_count: i16,
    /// The broker's port.
    pub(super) broker: u16,
    /// The partition's leader epoch, if it was the same before and after the fetch.
    pub(super) leader_epoch: Option<i32>,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) holds: BTreeMap<RecordId, Vec<Hold>>,
    /// Records whose acceptance was sent and not refused. Its outcome may be unknown.
    pub(super) accepted: BTreeSet<RecordId>,
    /// When an acceptance was first confirmed.
    pub(super) confirmed: BTreeMap<RecordId, Instant>,
    /// The port of each killed broker, and the period in which its process ended.
    pub(super) killed_brokers: Vec<(u16, Range<Instant>)>,
    pub(super) killed_workers: usize,
    /// Error codes of partitions in ShareFetch.
    pub(super) fetch_errors: BTreeSet<i16>,
}

impl History {
    /// The violations of the rules. `ends` has the end offset of each partition.
    pub(super) fn violations(&self, ends: &[i64], dead_letters: &BTreeSet<RecordId>) -> Vec<String> {
        let records = (0..).zip(ends).flat_map(|(partition, end)| (0..*end).map(move |offset| (partition, offset)));
        let lost = records.filter(|record| !self.accepted.contains(record) && !dead_letters.contains(record));
        let mut violations: Vec<_> = lost.map(|record| format!("{record:?} was lost")).collect();
        for (record, holds) in &self.holds {
            if self.confirmed.get(record).is_some_and(|at| holds.iter().any(|hold| hold.requested > *at)) {
                violations.push(format!("{record:?} was delivered after its acceptance: {holds:?}"));
            }
            let pairs =
                holds.iter().enumerate().flat_map(|(at, one)| holds[..at].iter().map(move |other| (one, other)));
            for pair in pairs.filter(|(one, other)| self.is_held_twice(one, other)) {
                violations.push(format!("{record:?} was held twice: {pair:?}"));
            }
        }
        violations
    }

    fn is_held_twice(&self, one: &Hold, other: &Hold) -> bool {
        let fetching = one.requested.min(other.requested)..one.held.start.max(other.held.start);
        let was_killed = self.killed_brokers.iter().any(|(port, at)| *port == one.broker && overlap(at, &fetching));
        let has_same_leader = (one.broker, one.leader_epoch) == (other.broker, other.leader_epoch);
        has_same_leader && one.leader_epoch.is_some() && !was_killed && overlap(&one.held, &other.held)
    }

    pub(super) fn confirmed_in(&self, partition: i32) -> usize {
        self.confirmed.range((partition, 0)..(partition + 1, 0)).count()
    }

    pub(super) fn redeliveries(&self) -> usize {
        self.holds.values().flatten().filter(|hold| hold.delivery_count > 1).count()
    }
}

fn overlap(one: &Range<Instant>, other: &Range<Instant>) -> bool {
    one.start.max(other.start) < one.end.min(other.end)
}

#[test]
fn checker_finds_each_kind_of_violation() {
    /// A record is held from the start, and a second time. All times are seconds since the start.
    #[derive(Clone, Copy)]
    struct Case {
        second_requested_at: u64,
        second_leader_epoch: i32,
        confirmed_at: u64,
        broker_killed_at: &'static [u64],
        end_offset: i64,
        dead_letters: &'static [RecordId],
    }

    let began = Instant::now();
    let at = |seconds| began + Duration::from_secs(seconds);
    let hold = |requested, leader_epoch| Hold {
        requested: at(requested),
        held: at(requested + 1)..at(requested + 9),
        delivery_count: 1,
        broker: 1,
        leader_epoch,
    };

    let check = |case: Case| {
        let history = History {
            holds: [((0, 0), vec![hold(0, Some(1)), hold(case.second_requested_at, Some(case.second_leader_epoch))])]
                .into(),
            accepted: [(0, 0)].into(),
            confirmed: [((0, 0), at(case.confirmed_at))].into(),
            killed_brokers: case.broker_killed_at.iter().map(|seconds| (1, at(*seconds)..at(seconds + 1))).collect(),
            ..History::default()
        };
        history.violations(&[case.end_offset], &case.dead_letters.iter().copied().collect()).join("\n")
    };

    let later = Case {
        second_requested_at: 10,
        second_leader_epoch: 1,
        confirmed_at: 20,
        broker_killed_at: &[],
        end_offset: 1,
        dead_letters: &[],
    };
    assert_eq!(check(Case { end_offset: 2, dead_letters: &[(0, 1)], ..later }), "");
    assert_eq!(check(Case { end_offset: 2, ..later }), "(0, 1) was lost");
    assert!(check(Case { second_leader_epoch: 2, confirmed_at: 9, ..later }).contains("after its acceptance"));

    let overlapping = Case { second_requested_at: 5, ..later };
    assert!(check(Case { broker_killed_at: &[7], ..overlapping }).contains("held twice"));
    assert_eq!(check(Case { broker_killed_at: &[3], ..overlapping }), "");
    assert_eq!(check(Case { second_leader_epoch: 2, ..overlapping }), "");
}
