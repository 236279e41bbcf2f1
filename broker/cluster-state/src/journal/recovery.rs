//! The search of a new owner for the writes that the bucket lacks.

use super::{JournalMember, JournalRow, Sequence};

/// The answer of a member that was asked for its writes. It refuses older owners since then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TailAnswer<W> {
    Writes(Vec<(Sequence, W)>),
    /// The writes are gone: the member's address answers with another incarnation, or an operator says so.
    Lost,
    /// Nothing is known about the member.
    Unreachable,
}

/// What a new owner does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchStep<W> {
    /// Writes to repeat, in this order and with these numbers. Empty if the bucket has all of them.
    Found(Vec<(Sequence, W)>),
    Ask(JournalMember),
    /// No member has kept its memory. Acknowledged writes may be lost.
    Lost,
}

/// Asks the members of a row one after the other, until one answers with its writes: each of them has every acknowledged
/// write. Members that cannot be reached are asked again.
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

    /// The member to ask first. The row must not be empty.
    pub fn start<W>(&self) -> SearchStep<W> {
        self.unanswered.first().map_or(SearchStep::Lost, |member| SearchStep::Ask(member.clone()))
    }

    /// Takes the answer of the member that was asked last.
    pub fn answered<W>(&mut self, answer: TailAnswer<W>) -> SearchStep<W> {
        match answer {
            TailAnswer::Writes(writes) => return SearchStep::Found(self.missing(writes)),
            TailAnswer::Lost => drop(self.unanswered.remove(0)),
            TailAnswer::Unreachable => self.unanswered.rotate_left(1),
        }
        self.start()
    }

    /// The writes that follow the last one in the bucket without a gap.
    fn missing<W>(&self, writes: Vec<(Sequence, W)>) -> Vec<(Sequence, W)> {
        let newer = writes.into_iter().skip_while(|(sequence, _)| *sequence <= self.last);
        let numbered = (self.last + 1..).zip(newer);
        numbered.take_while(|(next, (sequence, _))| next == sequence).map(|(_, write)| write).collect()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::Incarnation;

    fn search() -> (TailSearch, [JournalMember; 2]) {
        let members = [1, 2].map(|number| JournalMember {
            incarnation: Incarnation(Uuid::from_u128(number)),
            address: format!("b{number}:9").into(),
        });
        (TailSearch::new(&JournalRow { epoch: 5, members: members.to_vec() }, 10), members)
    }

    #[test]
    fn unreachable_members_are_asked_again_and_restarted_ones_are_not() {
        let (mut search, [one, two]) = search();
        assert_eq!(search.start::<()>(), SearchStep::Ask(one.clone()));
        assert_eq!(search.answered::<()>(TailAnswer::Unreachable), SearchStep::Ask(two));
        assert_eq!(search.answered::<()>(TailAnswer::Lost), SearchStep::Ask(one.clone()));
        assert_eq!(search.answered::<()>(TailAnswer::Unreachable), SearchStep::Ask(one));
        assert_eq!(search.answered::<()>(TailAnswer::Lost), SearchStep::Lost);
    }

    #[test]
    fn only_writes_that_follow_the_bucket_are_repeated() {
        let found = |writes: &[Sequence]| {
            let writes = writes.iter().map(|sequence| (*sequence, ())).collect();
            match search().0.answered(TailAnswer::Writes(writes)) {
                SearchStep::Found(writes) => writes.into_iter().map(|(sequence, ())| sequence).collect::<Vec<_>>(),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(found(&[9, 10, 11, 12]), [11, 12]);
        assert_eq!(found(&[11, 13]), [11]);
        assert!(found(&[12]).is_empty() && found(&[]).is_empty());
    }
}
