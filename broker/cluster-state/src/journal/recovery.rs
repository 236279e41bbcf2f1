//! The search of a new owner for the writes that the bucket lacks.

use super::{JournalMember, JournalRow, Sequence};
use crate::Incarnation;

/// The answer of a journal member that a new owner has asked for its writes. Once asked, the member refuses older owners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TailAnswer<W> {
    Writes(Vec<(Sequence, W)>),
    /// The writes are gone: another incarnation without them answers at the member's address, an operator says so, or
    /// the member has been silent for too long.
    Lost,
}

/// What a new owner does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchStep<W> {
    /// Writes to repeat, in this order and with these numbers. Empty if the bucket has all of them.
    Found(Vec<(Sequence, W)>),
    /// Another member may still answer.
    Waiting,
    /// No member has kept its writes. Acknowledged writes may be lost.
    Lost,
}

/// All journal members are asked at once, and the first one that answers with its writes ends the search: each of them
/// has every acknowledged write. Members that cannot be reached are asked again.
#[derive(Debug)]
pub struct TailSearch {
    unanswered: Vec<JournalMember>,
    /// The last write in the bucket.
    last: Sequence,
}

impl TailSearch {
    pub fn new(row: &JournalRow, last: Sequence) -> Self {
        Self { unanswered: row.members.clone(), last }
    }

    /// The members to ask.
    pub fn unanswered(&self) -> &[JournalMember] {
        &self.unanswered
    }

    /// Takes the answer of a member.
    pub fn answered<W>(&mut self, member: Incarnation, answer: TailAnswer<W>) -> SearchStep<W> {
        self.unanswered.retain(|unanswered| unanswered.incarnation != member);
        match answer {
            TailAnswer::Writes(writes) => SearchStep::Found(self.missing(writes)),
            TailAnswer::Lost if self.unanswered.is_empty() => SearchStep::Lost,
            TailAnswer::Lost => SearchStep::Waiting,
        }
    }

    /// The writes that follow the last one in the bucket without a gap.
    fn missing<W>(&self, writes: Vec<(Sequence, W)>) -> Vec<(Sequence, W)> {
        let newer_writes = writes.into_iter().skip_while(|(sequence, _)| *sequence <= self.last);
        let mut missing_writes = Vec::new();
        let mut previous_sequence = self.last;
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
    use super::*;

    fn search() -> (TailSearch, [JournalMember; 2]) {
        let members = [1, 2].map(member);
        (TailSearch::new(&JournalRow { epoch: 5, members: members.to_vec() }, 10), members)
    }

    #[test]
    fn unreachable_members_are_asked_again_and_restarted_ones_are_not() {
        let (mut search, [one, two]) = search();
        assert_eq!(search.unanswered(), [one.clone(), two.clone()]);
        for _ in 0..2 {
            assert_eq!(search.answered::<()>(two.incarnation, TailAnswer::Lost), SearchStep::Waiting);
            assert_eq!(search.unanswered(), std::slice::from_ref(&one));
        }
        assert_eq!(search.answered::<()>(one.incarnation, TailAnswer::Lost), SearchStep::Lost);
    }

    #[test]
    fn only_writes_that_follow_the_bucket_are_repeated() {
        let found = |writes: &[Sequence]| {
            let writes = writes.iter().map(|sequence| (*sequence, ())).collect();
            match search().0.answered(member(1).incarnation, TailAnswer::Writes(writes)) {
                SearchStep::Found(writes) => writes.into_iter().map(|(sequence, ())| sequence).collect::<Vec<_>>(),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(found(&[9, 10, 11, 12]), [11, 12]);
        assert_eq!(found(&[11, 13]), [11]);
        assert!(found(&[12]).is_empty() && found(&[]).is_empty());
    }
}
