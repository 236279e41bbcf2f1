//! Assignments by zones, compared with the plain assignors and with all possible assignments.

use rand::RngExt;
use rand::rngs::StdRng;

use super::*;
use crate::group::limits::MAX_ZONE_LINKS;

type Assignments = BTreeMap<Arc<str>, Assignment>;

fn topic(number: usize) -> Uuid {
    Uuid::from_u128(number as u128)
}

/// `topics`: the zones of their partitions. `members`: their zones and topics.
fn spec(topics: Vec<Vec<Option<Zone>>>, members: impl IntoIterator<Item = (Option<Zone>, Vec<usize>)>) -> GroupSpec {
    let member = |(number, (zone, topics)): (usize, (Option<Zone>, Vec<usize>))| {
        let topics = Arc::new(topics.into_iter().map(topic).collect());
        (Arc::from(format!("m{number:05}")), MemberSpec { zone, topics, ..MemberSpec::default() })
    };
    let zones: BTreeMap<_, _> = (0..).map(topic).zip(topics).collect();
    let topics = zones.iter().map(|(topic, zones)| (*topic, zones.len() as i32)).collect();
    GroupSpec { members: members.into_iter().enumerate().map(member).collect(), topics, zones }
}

fn in_three_zones(count: usize) -> Vec<Option<Zone>> {
    (0..count).map(|index| Some(index % 3)).collect()
}

/// Up to four members, and up to three topics of up to `max_partitions` partitions with random owners.
fn random_spec(seed: u64, max_partitions: usize) -> GroupSpec {
    let mut random = lockgate_seed::rng(seed);
    let zone = |random: &mut StdRng| Some(random.random_range(0..4)).filter(|zone: &Zone| *zone < 3);
    let topics: Vec<Vec<_>> = (0..random.random_range(1..=3))
        .map(|_| (0..random.random_range(1..=max_partitions)).map(|_| zone(&mut random)).collect())
        .collect();
    let share = if seed.is_multiple_of(2) { 1.0 } else { 0.7 };
    let members: Vec<_> = (0..random.random_range(1..=4))
        .map(|_| (zone(&mut random), (0..topics.len()).filter(|_| random.random_bool(share)).collect()))
        .collect();
    let mut spec = spec(topics, members);
    for (topic, count) in &spec.topics {
        for index in 0..*count {
            let owner = spec.members.values_mut().nth(random.random_range(0..5));
            if let Some(owner) = owner {
                owner.owned.insert(*topic, index);
            }
        }
    }
    spec
}

fn subscribed_partitions(spec: &GroupSpec) -> Vec<(Uuid, i32)> {
    let topics: BTreeSet<_> = spec.members.values().flat_map(|member| member.topics.iter().copied()).collect();
    topics.into_iter().flat_map(|topic| (0..spec.partitions(topic)).map(move |index| (topic, index))).collect()
}

/// Checks that each subscribed partition has one subscriber as its owner, and that a repetition moves nothing.
fn assign_and_own(assignor: Assignor, spec: &mut GroupSpec) -> Assignments {
    let assigned = super::assign(assignor, spec);
    let mut given: Vec<_> = assigned.values().flat_map(Assignment::partitions).collect();
    given.sort();
    assert_eq!(given, subscribed_partitions(spec), "{spec:?}");
    for (id, member) in &mut spec.members {
        assert!(assigned[id].topics().all(|(topic, _)| member.topics.contains(&topic)), "{id}: {assigned:?}");
        member.owned = assigned[id].clone();
    }
    assert_eq!(super::assign(assignor, spec), assigned, "{spec:?}");
    assigned
}

fn without_zones(assignor: Assignor, spec: &mut GroupSpec) -> Assignments {
    let zones = std::mem::take(&mut spec.zones);
    let assigned = super::assign(assignor, spec);
    spec.zones = zones;
    assigned
}

/// The lower, the more balanced.
fn sum_of_squares(sizes: impl Iterator<Item = usize>) -> usize {
    sizes.map(|size| size * size).sum()
}

/// The squares of the most balanced assignments, and the most local partitions of any of them.
fn optimum(spec: &GroupSpec) -> (usize, usize) {
    let partitions = subscribed_partitions(spec);
    let members = spec.members.values().collect::<Vec<_>>();
    let evaluate = |mut choices: usize| {
        let mut sizes = [0; 4];
        let mut local = 0;
        for (topic, index) in &partitions {
            let number = choices % members.len();
            choices /= members.len();
            let member = Some(members[number]).filter(|member| member.topics.contains(topic))?;
            sizes[number] += 1;
            local += usize::from(member.zone.is_some() && member.zone == spec.zone(*topic, *index));
        }
        Some((sum_of_squares(sizes.into_iter()), std::cmp::Reverse(local)))
    };
    let best = (0..members.len().pow(partitions.len() as u32)).filter_map(evaluate).min();
    best.map(|(squares, local)| (squares, local.0)).expect("each topic has a subscriber")
}

#[test]
fn uniform_has_the_most_local_partitions_of_all_balanced_assignments() {
    for seed in 0..400 {
        let mut spec = random_spec(seed, 2 + usize::from(seed % 16 < 2));
        let assigned = assign_and_own(Assignor::Uniform, &mut spec);
        let found = (sum_of_squares(assigned.values().map(Assignment::len)), spec.local_partitions(&assigned));
        assert_eq!(found, optimum(&spec), "seed {seed}");
    }
}

#[test]
fn uniform_is_as_balanced_as_without_zones() {
    for seed in 0..300 {
        let mut spec = random_spec(seed, 20);
        let plain = without_zones(Assignor::Uniform, &mut spec);
        let assigned = assign_and_own(Assignor::Uniform, &mut spec);
        let [plain, assigned] =
            [plain, assigned].map(|assigned| sum_of_squares(assigned.values().map(Assignment::len)));
        assert!(assigned <= plain, "seed {seed}");
    }
}

#[test]
fn range_balances_each_topic_and_keeps_topics_co_partitioned() {
    for seed in 0..400 {
        let mut spec = random_spec(seed, 5);
        let plain = without_zones(Assignor::Range, &mut spec);
        let assigned = assign_and_own(Assignor::Range, &mut spec);
        assert!(spec.local_partitions(&assigned) >= spec.local_partitions(&plain), "seed {seed}");
        let indexes_of = |topic: &Uuid| -> BTreeMap<_, Vec<i32>> {
            let subscribers = spec.members.iter().filter(|(_, member)| member.topics.contains(topic));
            let owned = |id: &Arc<str>| assigned[id].partitions().filter(|of| of.0 == *topic).map(|of| of.1).collect();
            subscribers.map(|(id, _)| (id.clone(), owned(id))).collect()
        };
        for (topic, count) in &spec.topics {
            let indexes = indexes_of(topic);
            let sizes = || indexes.values().map(Vec::len);
            assert!(sizes().max().unwrap_or(0) - sizes().min().unwrap_or(0) <= 1, "seed {seed}");
            for other in spec.topics.iter().filter(|other| other.1 == count).map(|other| indexes_of(other.0)) {
                assert!(!other.keys().eq(indexes.keys()) || other == indexes, "seed {seed}");
            }
        }
    }
}

#[test]
fn range_follows_the_majority_of_co_partitioned_topics() {
    let shifted = in_three_zones(7)[1..].to_vec();
    let mut spec = spec(
        vec![shifted, in_three_zones(6), in_three_zones(6)],
        in_three_zones(3).into_iter().map(|zone| (zone, vec![0, 1, 2])),
    );
    let assigned = assign_and_own(Assignor::Range, &mut spec);
    assert_eq!(spec.local_partitions(&assigned), 12);
}

#[test]
fn member_that_leaves_or_joins_moves_few_partitions() {
    for assignor in Assignor::ALL {
        let mut spec = spec(vec![in_three_zones(72)], in_three_zones(9).into_iter().map(|zone| (zone, vec![0])));
        let mut assigned = assign_and_own(assignor, &mut spec);
        let mut moves = |spec: &mut GroupSpec| {
            let before = std::mem::replace(&mut assigned, assign_and_own(assignor, spec));
            let is_new = |id, (topic, index)| !before.get(id).is_some_and(|had| had.contains(topic, index));
            let moved = assigned.iter().map(|(id, now)| now.partitions().filter(|of| is_new(id, *of)).count());
            (moved.sum::<usize>(), spec.local_partitions(&assigned))
        };
        let (id, member) = spec.members.pop_first().expect("nine members");
        assert_eq!(moves(&mut spec), (8, 66), "only its partitions move, and its zone takes two of them");
        spec.members.insert(id, MemberSpec { owned: Assignment::default(), ..member });
        assert_eq!(moves(&mut spec), (8, 72));
    }
}

#[test]
fn large_group_is_local_with_any_number_of_members() {
    for assignor in Assignor::ALL {
        let mut spec =
            spec(vec![in_three_zones(9_000); 2], in_three_zones(3_000).into_iter().map(|zone| (zone, vec![0, 1])));
        let assigned = assign_and_own(assignor, &mut spec);
        assert_eq!(spec.local_partitions(&assigned), 18_000);
    }
}

#[test]
fn group_with_too_many_links_gets_the_plain_assignment() {
    for (zones, is_local) in [(MAX_ZONE_LINKS.isqrt(), true), (MAX_ZONE_LINKS.isqrt() + 1, false)] {
        for assignor in Assignor::ALL {
            let mut spec =
                spec(vec![(0..zones).rev().map(Some).collect()], (0..zones).map(|zone| (Some(zone), vec![0])));
            let assigned = super::assign(assignor, &spec);
            assert_eq!(spec.local_partitions(&assigned) == zones, is_local);
            assert_eq!(assigned == without_zones(assignor, &mut spec), !is_local);
        }
    }
}
