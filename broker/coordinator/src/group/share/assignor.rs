//! Kafka's `simple` assignor. With more members than partitions, each partition is shared by the same number of
//! members. Members keep their partitions as far as the balance allows.
//!
//! A *pool* is all partitions of the topics that have the same subscribers. Each pool is balanced by itself. A
//! partition has one *seat* for each member that shares it. There are just enough seats for every member to get one.
//! The *quota* is the number of seats per member, rounded down, and the remainder are the *extra* seats.
//!
//! For example, C joins A and B, who have partitions 0 and 1. Three members need two seats in each partition. That makes
//! four seats: a quota of one, and one extra seat.
//!
//! | step of [`balance`]                                     | A    | B | C |
//! | ------------------------------------------------------- | ---- | - | - |
//! | members keep previous partitions, up to the quota       | 0    | 1 |   |
//! | members that had more keep one of them as an extra seat | 0    | 1 |   |
//! | members below the quota get free seats                  | 0    | 1 | 0 |
//! | the extra seats that are still free are handed out      | 0, 1 | 1 | 0 |

use std::collections::{BTreeMap, HashMap};

use uuid::Uuid;

use super::PartitionKey;
use crate::group::modern::Assignment;

pub(super) const NAME: &str = "simple";

type PoolIndex = usize;

pub(super) struct MemberSpec<'a> {
    /// Ids of the subscribed topics that exist.
    pub(super) topics: Vec<Uuid>,
    /// The member's assignment so far.
    pub(super) previous: &'a Assignment,
}

/// Returns an assignment for each member, in their order. `partitions` has the number of partitions of each topic.
pub(super) fn assign(members: &[MemberSpec], partitions: &BTreeMap<Uuid, i32>) -> Vec<Assignment> {
    let mut assignments = vec![Assignment::default(); members.len()];
    let mut loads = vec![0; members.len()];
    for (mut member_indexes, pool) in pools_by_subscribers(members, partitions) {
        if pool.is_empty() {
            continue;
        }

        // If seats do not divide evenly, the first members get one more. So put the least loaded members first.
        member_indexes.sort_by_key(|index| loads[*index]);
        let previous_assignments: Vec<_> = member_indexes.iter().map(|index| members[*index].previous).collect();
        let seats_by_member = balance(&previous_assignments, &pool);
        for (index, positions) in member_indexes.into_iter().zip(seats_by_member) {
            loads[index] += positions.len();
            assignments[index].extend(positions.into_iter().map(|position| pool[position]));
        }
    }
    assignments
}

/// Groups the partitions into pools. A pool's key lists its subscribers, as indexes into `members`.
fn pools_by_subscribers(
    members: &[MemberSpec],
    partitions: &BTreeMap<Uuid, i32>,
) -> BTreeMap<Vec<usize>, Vec<PartitionKey>> {
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for topic in &member.topics {
            subscribers.entry(*topic).or_default().push(index);
        }
    }

    let mut pools: BTreeMap<Vec<usize>, Vec<PartitionKey>> = BTreeMap::new();
    for (topic, member_indexes) in subscribers {
        let count = partitions.get(&topic).copied().unwrap_or(0);
        pools.entry(member_indexes).or_default().extend((0..count).map(|partition| (topic, partition)));
    }
    pools
}

/// Distributes a pool among the members that have these previous assignments. Returns the positions in `pool` of each
/// member's partitions.
fn balance(previous: &[&Assignment], pool: &[PartitionKey]) -> Vec<Vec<PoolIndex>> {
    let member_count = previous.len();
    let mut seating = Seating::new(member_count, pool);

    let total_seats = seating.seats_per_partition * pool.len();
    let quota = total_seats / member_count;
    let extra_seats = total_seats % member_count;

    seating.keep_up_to_quota(previous, quota);
    seating.keep_as_extra_seats(previous, quota, extra_seats);

    let mut vacancies = list_vacancies(seating.free_seats);
    let mut seats_by_member = seating.seats_by_member;
    fill_up_to_quota(&mut seats_by_member, quota, &mut vacancies);
    hand_out_extra_seats(&mut seats_by_member, quota, vacancies);
    seats_by_member
}

/// The seats of one pool, while members take those in their previous partitions.
struct Seating {
    seats_per_partition: usize,
    /// The pool's topics, in ascending order.
    topics: Vec<Uuid>,
    positions: HashMap<PartitionKey, PoolIndex>,
    free_seats: Vec<usize>,
    seats_by_member: Vec<Vec<PoolIndex>>,
}

impl Seating {
    fn new(member_count: usize, pool: &[PartitionKey]) -> Self {
        let seats_per_partition = member_count.div_ceil(pool.len());
        let mut topics: Vec<_> = pool.iter().map(|(topic, _)| *topic).collect();
        topics.dedup();
        Self {
            seats_per_partition,
            topics,
            positions: pool.iter().copied().zip(0..).collect(),
            free_seats: vec![seats_per_partition; pool.len()],
            seats_by_member: vec![Vec::new(); member_count],
        }
    }

    fn seat_count(&self, member: usize) -> usize {
        self.seats_by_member[member].len()
    }

    fn keep_up_to_quota(&mut self, previous: &[&Assignment], quota: usize) {
        for (member, assignment) in previous.iter().enumerate() {
            self.keep_previous(member, assignment, quota);
        }
    }

    /// Lets up to `extra_seats` members keep one partition more than the quota.
    fn keep_as_extra_seats(&mut self, previous: &[&Assignment], quota: usize, mut extra_seats: usize) {
        for (member, assignment) in previous.iter().enumerate() {
            if extra_seats == 0 {
                return;
            }
            if self.seat_count(member) < quota {
                // The member has already kept all that it can.
                continue;
            }

            self.keep_previous(member, assignment, quota + 1);
            let has_extra_seat = self.seat_count(member) > quota;
            if has_extra_seat {
                extra_seats -= 1;
            }
        }
    }

    /// Gives a member free seats in its previous partitions, until it has `max_seats`.
    fn keep_previous(&mut self, member: usize, previous: &Assignment, max_seats: usize) {
        let member_seats = &mut self.seats_by_member[member];
        // A group may have thousands of pools, so the member's partitions in other pools are not visited.
        for partition in self.topics.iter().flat_map(|topic| previous.of_topic(topic).map(|index| (*topic, index))) {
            let Some(&position) = self.positions.get(&partition) else {
                // This broker's metadata does not have the partition yet.
                continue;
            };
            if member_seats.len() >= max_seats || self.free_seats[position] == 0 {
                continue;
            }
            // A member gets at most one seat in a partition. If a partition's only seat is free, the member cannot have
            // it already, so the slow search is skipped.
            if self.seats_per_partition > 1 && member_seats.contains(&position) {
                continue;
            }

            self.free_seats[position] -= 1;
            member_seats.push(position);
        }
    }
}

/// Yields each partition once for each of its free seats: the counts `[2, 0, 1]` become the positions `0, 0, 2`.
fn list_vacancies(free_seats: Vec<usize>) -> impl Iterator<Item = PoolIndex> {
    free_seats.into_iter().enumerate().flat_map(|(position, seats)| std::iter::repeat_n(position, seats))
}

/// Gives free seats to the members below the quota. None gets a partition twice: if partitions have several seats, the
/// quota is 1.
fn fill_up_to_quota(
    seats_by_member: &mut [Vec<PoolIndex>],
    quota: usize,
    vacancies: &mut impl Iterator<Item = PoolIndex>,
) {
    for positions in seats_by_member {
        let missing = quota.saturating_sub(positions.len());
        positions.extend(vacancies.by_ref().take(missing));
    }
}

/// Gives each free seat to a member that has neither an extra seat nor a seat in that partition.
fn hand_out_extra_seats(
    seats_by_member: &mut [Vec<PoolIndex>],
    quota: usize,
    vacancies: impl Iterator<Item = PoolIndex>,
) {
    for position in vacancies {
        let member_with_room =
            seats_by_member.iter_mut().find(|positions| positions.len() == quota && !positions.contains(&position));
        debug_assert!(member_with_room.is_some(), "more members have room than share one partition");
        if let Some(positions) = member_with_room {
            positions.push(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    fn topics(counts: &[i32]) -> BTreeMap<Uuid, i32> {
        (1..).map(Uuid::from_u128).zip(counts.iter().copied()).collect()
    }

    fn assign_all(previous: &[Assignment], topics: &BTreeMap<Uuid, i32>) -> Vec<Assignment> {
        let spec = |previous| MemberSpec { topics: topics.keys().copied().collect(), previous };
        assign(&previous.iter().map(spec).collect::<Vec<_>>(), topics)
    }

    fn holders(assignments: &[Assignment], topic: Uuid, partition: i32) -> usize {
        assignments.iter().filter(|assignment| assignment.contains(topic, partition)).count()
    }

    #[test]
    fn random_groups_are_balanced_and_stable() {
        let mut random = lockgate_seed::rng(932);
        let mut assignments: Vec<Assignment> = Vec::new();
        for round in 0..2_000 {
            let topics = topics(&[random.random_range(1..8), random.random_range(0..8)]);
            assignments.retain(|_| random.random_bool(0.8));
            assignments.resize(assignments.len() + random.random_range(1..5), Assignment::default());
            assignments = assign_all(&assignments, &topics);
            let total = topics.values().sum::<i32>() as usize;
            let sharing = assignments.len().div_ceil(total);
            for (&topic, &count) in &topics {
                assert!((0..count).all(|index| holders(&assignments, topic, index) == sharing), "round {round}");
            }
            let sizes: Vec<_> = assignments.iter().map(Assignment::len).collect();
            assert_eq!(sizes.iter().sum::<usize>(), sharing * total, "round {round}");
            let least = sharing * total / sizes.len();
            assert!(sizes.iter().all(|size| (least..=least + 1).contains(size)), "round {round}: {sizes:?}");
            assert_eq!(assign_all(&assignments, &topics), assignments, "round {round}");
        }
    }

    #[test]
    fn joining_member_takes_only_its_share() {
        let topics = topics(&[12]);
        let mut before = assign_all(&vec![Assignment::default(); 3], &topics);
        before.push(Assignment::default());
        let after = assign_all(&before, &topics);
        assert!((0..3).all(|member| after[member].len() == 3 && after[member].is_subset(&before[member])));
    }

    #[test]
    fn members_get_only_their_topics() {
        let topics = topics(&[1, 4]);
        let none = Assignment::default();
        let small = Uuid::from_u128(1);
        let large = Uuid::from_u128(2);
        let members = [vec![small], vec![small, large], vec![large], Vec::new()];
        let assignments = assign(&members.map(|topics| MemberSpec { topics, previous: &none }), &topics);
        assert_eq!(assignments.iter().map(Assignment::len).collect::<Vec<_>>(), [1, 3, 2, 0]);
        assert!(assignments[0].contains(small, 0) && assignments[1].contains(small, 0));
        assert!((0..4).all(|index| holders(&assignments, large, index) == 1));
    }
}
