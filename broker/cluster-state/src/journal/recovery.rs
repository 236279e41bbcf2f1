//! The search of a new owner for the writes that the bucket lacks.

use super::{JournalMember, JournalRow, Sequence};
use crate::Incarnation;

/// Of two, one may be stale. A row with fewer members needs fewer.
const REQUIRED_DISKS: usize = 2;

/// Where a member's answer comes from, which says how far it can be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailSource {
    /// The memory of the named process, which refuses older owners from now on. It has all acknowledged writes.
    Process,
    /// The log of a process that has ended. It has all acknowledged writes, unless the disk is stale or ignores flushes.
    Disk,
    /// A log that is known to be incomplete.
    DamagedDisk,
}

/// The writes that a member has returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailCopy<W> {
    pub source: TailSource,
    pub writes: Vec<(Sequence, W)>,
}

/// How the wait for one member has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TailAnswer<W> {
    /// From [`TailSource::Process`].
    Process(Vec<(Sequence, W)>),
    /// From [`TailSource::Disk`].
    Disk(Vec<(Sequence, W)>),
    /// An operator has given the member up. These are the writes that a damaged disk still has, if any.
    Forgotten(Vec<(Sequence, W)>),
}

/// What a new owner does next. It repeats the writes in this order and with these numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchStep<W> {
    /// All acknowledged writes. Empty if the bucket has all of them.
    Found(Vec<(Sequence, W)>),
    /// The answers so far are not enough.
    Waiting,
    /// The longest copy that is left. Acknowledged writes may be missing.
    GivenUp(Vec<(Sequence, W)>),
}

/// All journal members are asked at once, and those without an answer again. No time limit ends the search.
#[derive(Debug)]
pub struct TailSearch<W> {
    unanswered: Vec<JournalMember>,
    forgotten: Vec<JournalMember>,
    needed_disks: usize,
    answered_disks: usize,
    last_durable: Sequence,
    longest_tail: Vec<(Sequence, W)>,
}

impl<W> TailSearch<W> {
    pub fn new(row: &JournalRow, last_durable: Sequence) -> Self {
        Self {
            unanswered: row.members.clone(),
            forgotten: Vec::new(),
            needed_disks: REQUIRED_DISKS.min(row.members.len()),
            answered_disks: 0,
            last_durable,
            longest_tail: Vec::new(),
        }
    }

    pub fn unanswered(&self) -> &[JournalMember] {
        &self.unanswered
    }

    pub fn forgotten(&self) -> &[JournalMember] {
        &self.forgotten
    }

    /// Whether a member has answered from an intact disk.
    pub fn has_disk(&self) -> bool {
        self.answered_disks > 0
    }

    /// Takes the answer of a member. Only its first answer counts, so a disk and its clone are one copy.
    pub fn answered(&mut self, member: Incarnation, answer: TailAnswer<W>) -> SearchStep<W> {
        let Some(index) = self.unanswered.iter().position(|unanswered| unanswered.incarnation == member) else {
            return SearchStep::Waiting;
        };
        let member = self.unanswered.remove(index);

        match answer {
            TailAnswer::Process(writes) => return SearchStep::Found(self.missing(writes)),
            TailAnswer::Disk(writes) => {
                self.answered_disks += 1;
                self.keep_if_longer(writes);
            }
            TailAnswer::Forgotten(writes) => {
                self.forgotten.push(member);
                self.keep_if_longer(writes);
            }
        }

        if self.answered_disks >= self.needed_disks {
            SearchStep::Found(std::mem::take(&mut self.longest_tail))
        } else if self.unanswered.is_empty() {
            SearchStep::GivenUp(std::mem::take(&mut self.longest_tail))
        } else {
            SearchStep::Waiting
        }
    }

    fn keep_if_longer(&mut self, writes: Vec<(Sequence, W)>) {
        let missing_writes = self.missing(writes);
        if missing_writes.len() > self.longest_tail.len() {
            self.longest_tail = missing_writes;
        }
    }

    /// The writes that follow the last one in the bucket without a gap.
    fn missing(&self, writes: Vec<(Sequence, W)>) -> Vec<(Sequence, W)> {
        let newer_writes = writes.into_iter().skip_while(|(sequence, _)| *sequence <= self.last_durable);
        let mut missing_writes = Vec::new();
        let mut previous_sequence = self.last_durable;
        for (sequence, write) in newer_writes {
            if sequence != previous_sequence + 1 {
                break;
            }
            missing_writes.push((sequence, write));
            previous_sequence = sequence;
        }
        missing_writes
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::member;
    use super::SearchStep::{Found, GivenUp, Waiting};
    use super::TailAnswer::{Disk, Forgotten, Process};
    use super::*;

    fn writes(sequences: impl IntoIterator<Item = Sequence>) -> Vec<(Sequence, ())> {
        sequences.into_iter().map(|sequence| (sequence, ())).collect()
    }

    /// The steps after these answers of numbered members. The bucket has write 10.
    fn steps<const N: usize>(members: u128, answers: [(u128, TailAnswer<()>); N]) -> [SearchStep<()>; N] {
        let mut search = TailSearch::new(&JournalRow { epoch: 5, members: (1..=members).map(member).collect() }, 10);
        answers.map(|(number, answer)| search.answered(member(number).incarnation, answer))
    }

    #[test]
    fn running_member_is_enough_and_only_writes_that_follow_the_bucket_are_repeated() {
        assert_eq!(steps(3, [(2, Process(writes(9..=12)))]), [Found(writes(11..=12))]);
        assert_eq!(steps(3, [(2, Process(writes([11, 13])))]), [Found(writes([11]))]);
        assert_eq!(steps(3, [(2, Process(writes([12])))]), [Found(vec![])]);
    }

    #[test]
    fn longer_of_two_disks_wins() {
        for (first, second) in [(11, 14), (14, 11)] {
            let answers = [(1, Disk(writes(11..=first))), (3, Disk(writes(11..=second)))];
            assert_eq!(steps(3, answers), [Waiting, Found(writes(11..=14))]);
        }
        assert_eq!(steps(1, [(1, Disk(writes([11])))]), [Found(writes([11]))], "the row has no second member");
    }

    #[test]
    fn disk_and_its_clone_are_one_copy() {
        assert_eq!(steps(3, [(1, Disk(vec![])), (1, Disk(vec![]))]), [Waiting, Waiting]);
    }

    #[test]
    fn lone_disk_is_used_when_all_others_are_given_up() {
        let answers = [(1, Forgotten(writes([11]))), (2, Disk(writes(11..=12))), (3, Forgotten(vec![]))];
        assert_eq!(steps(3, answers), [Waiting, Waiting, GivenUp(writes(11..=12))]);
        let answers = [(1, Forgotten(vec![])), (2, Disk(writes([11]))), (3, Disk(vec![]))];
        assert_eq!(steps(3, answers), [Waiting, Waiting, Found(writes([11]))]);
    }
}
