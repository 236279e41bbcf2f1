//! Kafka's `simple` assignor. With more members than partitions, each partition is shared by the same number of members.
//! Members keep their partitions as far as the balance allows.

use std::collections::{BTreeMap, HashMap};

use uuid::Uuid;

use crate::group::modern::Assignment;

pub(super) const NAME: &str = "simple";

pub(super) struct MemberSpec<'a> {
    /// Ids of the subscribed topics that exist.
    pub(super) topics: Vec<Uuid>,
    pub(super) previous: &'a Assignment,
}

/// Returns an assignment for each member, in their order. `partitions` has the number of partitions of each topic.
pub(super) fn assign(members: &[MemberSpec], partitions: &BTreeMap<Uuid, i32>) -> Vec<Assignment> {
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for topic in &member.topics {
            subscribers.entry(*topic).or_default().push(index);
        }
    }

    // Topics with the same subscribers are balanced together.
    let mut pools: BTreeMap<Vec<usize>, Vec<(Uuid, i32)>> = BTreeMap::new();
    for (topic, indexes) in subscribers {
        let count = partitions.get(&topic).copied().unwrap_or(0);
        pools.entry(indexes).or_default().extend((0..count).map(|partition| (topic, partition)));
    }

    let mut assignments = vec![Assignment::default(); members.len()];
    for (mut indexes, pool) in pools.into_iter().filter(|(_, pool)| !pool.is_empty()) {
        // The remainder goes to the first members, which have the fewest partitions of other pools.
        indexes.sort_by_cached_key(|index| assignments[*index].len());
        let previous: Vec<_> = indexes.iter().map(|index| members[*index].previous).collect();
        for (index, held) in indexes.into_iter().zip(balance(&previous, &pool)) {
            assignments[index].extend(held.into_iter().map(|position| pool[position]));
        }
    }
    assignments
}

/// Returns the positions in `pool` of each member's partitions.
fn balance(previous: &[&Assignment], pool: &[(Uuid, i32)]) -> Vec<Vec<usize>> {
    // Each partition has `sharing` seats. Each member gets `share` seats, and `remainder` members get one more.
    let sharing = previous.len().div_ceil(pool.len());
    let seats = sharing * pool.len();
    let share = seats / previous.len();
    let remainder = seats % previous.len();

    let positions: HashMap<_, _> = pool.iter().copied().zip(0..).collect();
    let mut free = vec![sharing; pool.len()];
    let mut held = vec![Vec::new(); previous.len()];

    // Members keep their previous partitions, first up to their share, and then one more while the remainder lasts.
    let mut keep = |member: usize, held: &mut Vec<usize>, limit: usize| {
        for position in previous[member].partitions().filter_map(|partition| positions.get(&partition).copied()) {
            let is_held = sharing > 1 && held.contains(&position);
            if held.len() < limit && free[position] > 0 && !is_held {
                free[position] -= 1;
                held.push(position);
            }
        }
    };
    for (member, held) in held.iter_mut().enumerate() {
        keep(member, held, share);
    }
    let mut larger = 0;
    for (member, held) in held.iter_mut().enumerate() {
        if larger < remainder && held.len() == share {
            keep(member, held, share + 1);
            larger += held.len() - share;
        }
    }

    fill_free_seats(&mut held, free, share);
    held
}

/// Brings all members up to their share, and gives each seat that is left to another member.
fn fill_free_seats(held: &mut [Vec<usize>], free: Vec<usize>, share: usize) {
    // If partitions are shared, `share` is 1, so no member gets one twice here.
    let mut open = free.into_iter().enumerate().flat_map(|(position, seats)| std::iter::repeat_n(position, seats));
    for held in &mut *held {
        let missing = share.saturating_sub(held.len());
        held.extend(open.by_ref().take(missing));
    }

    for position in open {
        let member = held.iter_mut().find(|held| held.len() == share && !held.contains(&position));
        debug_assert!(member.is_some(), "more members have room than share one partition");
        if let Some(held) = member {
            held.push(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::Rng;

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
