//! The owner's side of a journal: which of its writes are acknowledged.
//!
//! The owner's row has a sequence number like any other write. The *current* row is the newest one that the bucket has,
//! and the *next* row is still on its way there.
//!
//! A *follower* is a member of either row. A write is *acknowledged* when it is *durable*, which means in the bucket,
//! or when all followers hold it. A broker can be a member several times, so its answers are matched by its incarnation
//! and by `joined`, the number of the row that began its membership.
//!
//! In this example, C replaces the member B:
//!
//! | Event                               | Current row | Next row | Acknowledged up to        |
//! |-------------------------------------|-------------|----------|---------------------------|
//! | `held`: A and B have write 19       | A, B        |          | 19                        |
//! | `failed`: B does not answer         | A, B        |          | 19                        |
//! | `named`: row 20 names A and C       | A, B        | A, C     | 19                        |
//! | `held`: A and C have write 25       | A, B        | A, C     | 19, as B still counts     |
//! | `durable`: the bucket has write 20  | A, C        |          | 25                        |

use super::{JournalMember, Sequence, choose_members};
use crate::{Incarnation, ShardId, View};

/// Follows the writes of one shard, the bucket, and the journal members.
///
/// Without members, the bucket alone acknowledges.
#[derive(Debug)]
pub struct JournalOwner {
    last_durable: Sequence,
    /// Members in the current row, in the next one, or in both.
    followers: Vec<Follower>,
    /// Number of the row that names the next members, until it is durable.
    next_row: Option<Sequence>,
}

#[derive(Debug)]
struct Follower {
    member: JournalMember,
    /// Number of the row that first named the member. The member gets all writes after that row.
    joined: Sequence,
    last_held: Sequence,
    /// A failed member gets no more writes. The writes that it holds still count towards acknowledgements.
    has_failed: bool,
    named_by: NamedBy,
}

/// The rows that name a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NamedBy {
    CurrentRow,
    NextRow,
    BothRows,
}

impl Follower {
    /// A member that the next row, which has the number `row`, names for the first time.
    fn joining(member: JournalMember, row: Sequence) -> Self {
        Self { member, joined: row, last_held: row, has_failed: false, named_by: NamedBy::NextRow }
    }

    fn is_current(&self) -> bool {
        matches!(self.named_by, NamedBy::CurrentRow | NamedBy::BothRows)
    }

    fn is_next(&self) -> bool {
        matches!(self.named_by, NamedBy::NextRow | NamedBy::BothRows)
    }

    fn add_to_next_row(&mut self) {
        if self.named_by == NamedBy::CurrentRow {
            self.named_by = NamedBy::BothRows;
        }
    }

    /// Whether this is the membership of `broker` that began with the row `joined`, and it has not failed.
    fn is_working_as(&self, broker: Incarnation, joined: Sequence) -> bool {
        self.member.incarnation == broker && self.joined == joined && !self.has_failed
    }
}

impl JournalOwner {
    /// Creates an owner without members. The bucket must have no members row.
    pub fn new(last_durable: Sequence) -> Self {
        Self { last_durable, followers: Vec::new(), next_row: None }
    }

    /// Whether other members may be named now: only one change happens at a time.
    pub fn may_change(&self) -> bool {
        self.next_row.is_none()
    }

    /// Whether the bucket has a row with members, or may have one.
    pub fn has_row(&self) -> bool {
        !self.followers.is_empty()
    }

    /// Whether the row in the bucket, or the next one, names this broker.
    pub fn names(&self, broker: Incarnation) -> bool {
        self.followers.iter().any(|follower| follower.member.incarnation == broker)
    }

    /// Returns the members to name now, if they should change. `own` is this broker, and `excluded` has the brokers that
    /// failed a short time ago.
    ///
    /// A failed member is not named again until a row without it is durable. Joining again discards the writes that the
    /// member keeps, and until then a new owner may need them.
    pub fn next_members(
        &self,
        view: &View,
        shard: ShardId,
        own: Incarnation,
        excluded: &[Incarnation],
    ) -> Option<Vec<JournalMember>> {
        let failed_followers = self.followers.iter().filter(|follower| follower.has_failed);
        let mut excluded_brokers = excluded.to_vec();
        excluded_brokers.extend(failed_followers.map(|follower| follower.member.incarnation));

        let mut working_members: Vec<_> = self.followers().map(|(member, _)| member.clone()).collect();
        let chosen_members = choose_members(view, shard, own, &working_members, &excluded_brokers);

        // The chosen members are sorted too, so the lists can be compared.
        working_members.sort();
        let has_failed_member = self.followers.iter().any(|follower| follower.has_failed);
        let needs_new_row = chosen_members != working_members || has_failed_member;
        if self.may_change() && needs_new_row { Some(chosen_members) } else { None }
    }

    /// All members that get the next write, with the number of the row that named them first.
    pub fn followers(&self) -> impl Iterator<Item = (&JournalMember, Sequence)> {
        self.followers
            .iter()
            .filter(|follower| !follower.has_failed)
            .map(|follower| (&follower.member, follower.joined))
    }

    /// Drops all members, because the shard is being handed over. From now on only the bucket acknowledges writes, so the
    /// caller can remove the row.
    pub fn close(&mut self) {
        self.followers.clear();
    }

    /// Whether the member that the row `joined` has named still gets writes.
    pub fn is_follower(&self, member: Incarnation, joined: Sequence) -> bool {
        self.followers.iter().any(|follower| follower.is_working_as(member, joined))
    }

    /// The members that lack a write, with the number of the row that named them.
    pub fn lagging(&self, sequence: Sequence) -> Vec<(Incarnation, Sequence)> {
        self.followers
            .iter()
            .filter(|follower| !follower.has_failed && follower.last_held < sequence)
            .map(|follower| (follower.member.incarnation, follower.joined))
            .collect()
    }

    /// Takes note of a written row, which must not name failed members. Returns the members that have to join.
    pub fn named(&mut self, row: Sequence, members: &[JournalMember]) -> Vec<JournalMember> {
        debug_assert!(self.may_change(), "the last change is not durable");

        let mut joining = Vec::new();
        self.next_row = Some(row);
        for member in members {
            match self.followers.iter_mut().find(|follower| follower.member.incarnation == member.incarnation) {
                Some(follower) => follower.add_to_next_row(),
                None => {
                    joining.push(member.clone());
                    self.followers.push(Follower::joining(member.clone(), row));
                }
            }
        }
        joining
    }

    /// Records that a member has all writes after the row `joined`, up to `last_write`.
    pub fn held(&mut self, member: Incarnation, joined: Sequence, last_write: Sequence) {
        if let Some(follower) = self.follower(member, joined) {
            follower.last_held = follower.last_held.max(last_write);
        }
    }

    /// Records that a member refuses writes, or does not answer.
    pub fn failed(&mut self, member: Incarnation, joined: Sequence) {
        if let Some(follower) = self.follower(member, joined) {
            follower.has_failed = true;
        }
    }

    fn follower(&mut self, member: Incarnation, joined: Sequence) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.is_working_as(member, joined))
    }

    /// Records that the bucket has all writes up to `last_write`.
    pub fn durable(&mut self, last_write: Sequence) {
        self.last_durable = self.last_durable.max(last_write);
        if self.next_row.is_some_and(|row| row <= self.last_durable) {
            self.make_next_row_current();
        }
    }

    fn make_next_row_current(&mut self) {
        self.next_row = None;
        self.followers.retain(Follower::is_next);
        for follower in &mut self.followers {
            follower.named_by = NamedBy::CurrentRow;
        }
    }

    /// The last write that the bucket is known to have. Members may forget the writes up to it.
    pub fn durable_sequence(&self) -> Sequence {
        self.last_durable
    }

    /// The write up to which all writes are acknowledged. It decreases only after [`close`](Self::close).
    pub fn acknowledged(&self) -> Sequence {
        match self.acknowledged_by_members() {
            Some(last_write) => last_write.max(self.last_durable),
            None => self.last_durable,
        }
    }

    /// The last write that a new owner could recover from the members; `None` if it would find no members.
    fn acknowledged_by_members(&self) -> Option<Sequence> {
        // A new owner finds the members through the row in the bucket.
        if !self.followers.iter().any(Follower::is_current) {
            return None;
        }

        let held_by_all = self.followers.iter().map(|follower| follower.last_held).min()?;
        match self.next_row {
            // The next row names no members, so only the bucket can acknowledge the writes after it.
            Some(next_row) if !self.followers.iter().any(Follower::is_next) => Some(held_by_all.min(next_row)),
            _ => Some(held_by_all),
        }
    }

    /// Whether the members can acknowledge new writes, so that producers need not wait for the bucket. That takes a durable row
    /// whose members all work.
    pub fn acknowledges(&self) -> bool {
        self.may_change()
            && !self.followers.is_empty()
            && self.followers.iter().all(|follower| follower.is_current() && !follower.has_failed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{member, view};
    use super::*;

    const FIRST_ROW: Sequence = 10;

    fn id(number: u128) -> Incarnation {
        member(number).incarnation
    }

    fn owner_with_members_1_and_2() -> JournalOwner {
        let mut owner = JournalOwner::new(9);
        assert_eq!(owner.named(FIRST_ROW, &[member(1), member(2)]), [member(1), member(2)]);
        owner.durable(FIRST_ROW);
        owner
    }

    #[test]
    fn members_count_when_their_row_is_durable() {
        let mut owner = JournalOwner::new(9);
        owner.named(FIRST_ROW, &[member(1)]);
        owner.held(id(1), FIRST_ROW, 12);
        assert_eq!(owner.acknowledged(), 9);
        assert!(!owner.acknowledges() && !owner.may_change());
        owner.durable(FIRST_ROW);
        assert_eq!(owner.acknowledged(), 12);
        assert!(owner.acknowledges() && owner.may_change());
    }

    #[test]
    fn write_needs_all_members_or_the_bucket() {
        let mut owner = owner_with_members_1_and_2();
        owner.held(id(1), FIRST_ROW, 15);
        assert_eq!(owner.acknowledged(), 10);
        owner.held(id(2), FIRST_ROW, 13);
        assert_eq!(owner.acknowledged(), 13);
        owner.durable(14);
        assert_eq!(owner.acknowledged(), 14);
    }

    #[test]
    fn change_needs_old_and_new_members() {
        let mut owner = owner_with_members_1_and_2();
        for number in &[1, 2] {
            owner.held(id(*number), FIRST_ROW, 20);
        }
        owner.failed(id(2), FIRST_ROW);
        assert_eq!(owner.named(21, &[member(1), member(3)]), [member(3)]);
        owner.held(id(1), FIRST_ROW, 25);
        owner.held(id(3), 21, 25);
        assert_eq!(owner.acknowledged(), 20, "member 2 has nothing newer");
        owner.durable(21);
        assert_eq!((owner.acknowledged(), owner.acknowledges()), (25, true));
    }

    #[test]
    fn answers_of_a_failed_or_earlier_membership_do_not_count() {
        let mut owner = owner_with_members_1_and_2();
        owner.failed(id(2), FIRST_ROW);
        owner.held(id(2), FIRST_ROW, 30);
        owner.held(id(1), FIRST_ROW, 30);
        assert_eq!(owner.acknowledged(), 10);
        owner.named(31, &[member(1)]);
        owner.durable(31);
        assert_eq!(owner.named(32, &[member(1), member(2)]), [member(2)]);
        owner.durable(32);
        owner.held(id(2), FIRST_ROW, 40);
        owner.held(id(1), FIRST_ROW, 40);
        assert_eq!(owner.acknowledged(), 32);
    }

    #[test]
    fn members_change_when_one_fails_or_leaves() {
        let mut owner = owner_with_members_1_and_2();
        let next = |owner: &JournalOwner, brokers: &[u128]| owner.next_members(&view(brokers), 0, id(1), &[]);
        assert_eq!(next(&owner, &[1, 2]), None);
        assert_eq!(next(&owner, &[1, 3]), Some(vec![member(1), member(3)]));
        owner.failed(id(2), FIRST_ROW);
        assert_eq!(next(&owner, &[1, 2]), Some(vec![]), "2 has failed");
        owner.named(11, &[]);
        assert_eq!(next(&owner, &[1, 2]), None, "one change at a time");
        assert!(owner.has_row());
        owner.durable(11);
        assert!(!owner.has_row());
        assert_eq!(next(&owner, &[1, 2]), Some(vec![member(1), member(2)]));
    }

    #[test]
    fn removed_members_leave_the_bucket_alone() {
        let mut owner = owner_with_members_1_and_2();
        for number in &[1, 2] {
            owner.held(id(*number), FIRST_ROW, 11);
        }
        assert_eq!(owner.named(12, &[]), []);
        for number in &[1, 2] {
            owner.held(id(*number), FIRST_ROW, 20);
        }
        assert_eq!((owner.acknowledged(), owner.acknowledges()), (12, false), "the bucket may lack later writes");
        owner.durable(13);
        assert_eq!((owner.acknowledged(), owner.followers().count(), owner.acknowledges()), (13, 0, false));
    }
}
