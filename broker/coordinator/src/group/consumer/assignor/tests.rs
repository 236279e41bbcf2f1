//! Expected results follow Kafka's tests of its assignors.

use super::*;

const TOPIC_1: Uuid = Uuid::from_u128(1);
const TOPIC_2: Uuid = Uuid::from_u128(2);
const TOPIC_3: Uuid = Uuid::from_u128(3);

type PartitionsByTopic<'a> = &'a [(Uuid, &'a [i32])];
type AssignmentsByMember<'a> = &'a [(&'a str, PartitionsByTopic<'a>)];

fn partitions(topics: PartitionsByTopic<'_>) -> Assignment {
    topics.iter().flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index))).collect()
}

#[derive(Default)]
struct Member {
    id: Arc<str>,
    instance: Option<Arc<str>>,
    topics: Arc<BTreeSet<Uuid>>,
    owned: Assignment,
}

fn member(id: &str, subscribed_topics: &[Uuid]) -> Member {
    Member { id: id.into(), topics: Arc::new(subscribed_topics.iter().copied().collect()), ..Member::default() }
}

impl Member {
    fn with_instance(self, instance: &str) -> Self {
        Self { instance: Some(instance.into()), ..self }
    }

    fn owning(self, owned: PartitionsByTopic<'_>) -> Self {
        Self { owned: partitions(owned), ..self }
    }
}

fn spec(partition_counts: &[(Uuid, i32)], members: &[Member]) -> GroupSpec {
    let mut spec = GroupSpec { topics: partition_counts.iter().copied().collect(), ..GroupSpec::default() };
    for Member { id, instance, topics, owned } in members {
        let member =
            MemberSpec { instance: instance.clone(), zone: None, topics: topics.clone(), owned: owned.clone() };
        spec.members.insert(id.clone(), member);
    }
    spec
}

#[track_caller]
fn assert_assigns(assignor: Assignor, spec: &GroupSpec, expected: AssignmentsByMember<'_>) {
    let expected: BTreeMap<Arc<str>, Assignment> =
        expected.iter().map(|(id, owned)| (Arc::from(*id), partitions(owned))).collect();
    assert_eq!(super::assign(assignor, spec), expected);
}

#[test]
fn names_round_trip() {
    for assignor in Assignor::ALL {
        assert_eq!(Assignor::parse(assignor.name()), Some(assignor));
    }
    assert_eq!(Assignor::parse("sticky"), None);
}

#[test]
fn members_without_topics_get_empty_assignment() {
    for assignor in Assignor::ALL {
        assert_assigns(assignor, &GroupSpec::default(), &[]);
        let idle = spec(&[], &[member("A", &[])]);
        assert_assigns(assignor, &idle, &[("A", &[])]);
    }
}

#[test]
fn range_assigns_ranges_of_each_topic() {
    let both =
        spec(&[(TOPIC_1, 3), (TOPIC_3, 2)], &[member("A", &[TOPIC_1, TOPIC_3]), member("B", &[TOPIC_1, TOPIC_3])]);
    assert_assigns(
        Assignor::Range,
        &both,
        &[("A", &[(TOPIC_1, &[0, 1]), (TOPIC_3, &[0])]), ("B", &[(TOPIC_1, &[2]), (TOPIC_3, &[1])])],
    );
}

#[test]
fn range_with_different_subscriptions() {
    let members: &[Member] =
        &[member("A", &[TOPIC_1, TOPIC_2]), member("B", &[TOPIC_3]), member("C", &[TOPIC_2, TOPIC_3])];
    let expected: AssignmentsByMember<'_> = &[
        ("A", &[(TOPIC_1, &[0, 1, 2]), (TOPIC_2, &[0, 1])]),
        ("B", &[(TOPIC_3, &[0])]),
        ("C", &[(TOPIC_2, &[2]), (TOPIC_3, &[1])]),
    ];
    assert_assigns(Assignor::Range, &spec(&[(TOPIC_1, 3), (TOPIC_2, 3), (TOPIC_3, 2)], members), expected);
}

#[test]
fn range_with_more_members_than_partitions() {
    let members: &[Member] =
        &[member("A", &[TOPIC_1, TOPIC_3]), member("B", &[TOPIC_1, TOPIC_3]), member("C", &[TOPIC_1, TOPIC_3])];
    let expected: AssignmentsByMember<'_> = &[
        ("A", &[(TOPIC_1, &[0]), (TOPIC_3, &[0])]),
        ("B", &[(TOPIC_1, &[1]), (TOPIC_3, &[1])]),
        ("C", &[(TOPIC_1, &[2])]),
    ];
    assert_assigns(Assignor::Range, &spec(&[(TOPIC_1, 3), (TOPIC_3, 2)], members), expected);
}

#[test]
fn range_keeps_ranges_of_static_members() {
    let before: &[Member] = &[
        member("A", &[TOPIC_1]).with_instance("i1"),
        member("B", &[TOPIC_1]),
        member("C", &[TOPIC_1]).with_instance("i0"),
    ];
    assert_assigns(
        Assignor::Range,
        &spec(&[(TOPIC_1, 5)], before),
        &[("A", &[(TOPIC_1, &[2, 3])]), ("B", &[(TOPIC_1, &[4])]), ("C", &[(TOPIC_1, &[0, 1])])],
    );
    let after: &[Member] = &[
        member("Z", &[TOPIC_1]).with_instance("i1"),
        member("B", &[TOPIC_1]),
        member("C", &[TOPIC_1]).with_instance("i0"),
    ];
    assert_assigns(
        Assignor::Range,
        &spec(&[(TOPIC_1, 5)], after),
        &[("Z", &[(TOPIC_1, &[2, 3])]), ("B", &[(TOPIC_1, &[4])]), ("C", &[(TOPIC_1, &[0, 1])])],
    );
}

#[test]
fn uniform_fills_one_member_after_another() {
    let both =
        spec(&[(TOPIC_1, 3), (TOPIC_3, 2)], &[member("A", &[TOPIC_1, TOPIC_3]), member("B", &[TOPIC_1, TOPIC_3])]);
    assert_assigns(Assignor::Uniform, &both, &[("A", &[(TOPIC_1, &[0, 1, 2])]), ("B", &[(TOPIC_3, &[0, 1])])]);
    let scarce = spec(&[(TOPIC_3, 2)], &[member("A", &[TOPIC_3]), member("B", &[TOPIC_3]), member("C", &[TOPIC_3])]);
    assert_assigns(Assignor::Uniform, &scarce, &[("A", &[(TOPIC_3, &[0])]), ("B", &[(TOPIC_3, &[1])]), ("C", &[])]);
}

#[test]
fn uniform_moves_as_few_partitions_as_possible() {
    // A third member joins.
    let owned: &[Member] = &[
        member("A", &[TOPIC_1, TOPIC_2]).owning(&[(TOPIC_1, &[0, 1]), (TOPIC_2, &[0])]),
        member("B", &[TOPIC_1, TOPIC_2]).owning(&[(TOPIC_1, &[2]), (TOPIC_2, &[1, 2])]),
        member("C", &[TOPIC_1, TOPIC_2]),
    ];
    assert_assigns(
        Assignor::Uniform,
        &spec(&[(TOPIC_1, 3), (TOPIC_2, 3)], owned),
        &[("A", &[(TOPIC_1, &[0, 1])]), ("B", &[(TOPIC_1, &[2]), (TOPIC_2, &[1])]), ("C", &[(TOPIC_2, &[0, 2])])],
    );
    // A member has left.
    let left: &[Member] = &[
        member("A", &[TOPIC_1, TOPIC_2]).owning(&[(TOPIC_1, &[0]), (TOPIC_2, &[0])]),
        member("B", &[TOPIC_1, TOPIC_2]).owning(&[(TOPIC_1, &[1]), (TOPIC_2, &[1])]),
    ];
    assert_assigns(
        Assignor::Uniform,
        &spec(&[(TOPIC_1, 3), (TOPIC_2, 3)], left),
        &[("A", &[(TOPIC_1, &[0, 2]), (TOPIC_2, &[0])]), ("B", &[(TOPIC_1, &[1]), (TOPIC_2, &[1, 2])])],
    );
}

/// The order of member ids must not move a partition.
#[test]
fn uniform_leaves_extra_partition_with_its_owner() {
    let alone = spec(&[(TOPIC_1, 1)], &[member("A", &[TOPIC_1]), member("B", &[TOPIC_1]).owning(&[(TOPIC_1, &[0])])]);
    assert_assigns(Assignor::Uniform, &alone, &[("A", &[]), ("B", &[(TOPIC_1, &[0])])]);
    let three =
        spec(&[(TOPIC_1, 3)], &[member("A", &[TOPIC_1]), member("B", &[TOPIC_1]).owning(&[(TOPIC_1, &[0, 1, 2])])]);
    assert_assigns(Assignor::Uniform, &three, &[("A", &[(TOPIC_1, &[2])]), ("B", &[(TOPIC_1, &[0, 1])])]);
}

#[test]
fn uniform_revokes_topics_without_subscription() {
    let members: &[Member] = &[
        member("A", &[TOPIC_2]).owning(&[(TOPIC_1, &[0, 2]), (TOPIC_2, &[0])]),
        member("B", &[TOPIC_2]).owning(&[(TOPIC_1, &[1]), (TOPIC_2, &[1])]),
    ];
    let expected: AssignmentsByMember<'_> = &[("A", &[(TOPIC_2, &[0])]), ("B", &[(TOPIC_2, &[1])])];
    assert_assigns(Assignor::Uniform, &spec(&[(TOPIC_2, 2)], members), expected);
}

#[test]
fn uniform_with_different_subscriptions() {
    let members: &[Member] = &[member("A", &[TOPIC_1, TOPIC_3]), member("B", &[TOPIC_3])];
    let expected: AssignmentsByMember<'_> =
        &[("A", &[(TOPIC_1, &[0, 1, 2]), (TOPIC_3, &[4])]), ("B", &[(TOPIC_3, &[0, 1, 2, 3, 5])])];
    assert_assigns(Assignor::Uniform, &spec(&[(TOPIC_1, 3), (TOPIC_3, 6)], members), expected);
    let members: &[Member] = &[member("A", &[TOPIC_3]), member("B", &[TOPIC_3]), member("C", &[TOPIC_1])];
    let expected: AssignmentsByMember<'_> = &[("A", &[(TOPIC_3, &[0])]), ("B", &[]), ("C", &[(TOPIC_1, &[0, 1])])];
    assert_assigns(Assignor::Uniform, &spec(&[(TOPIC_3, 1), (TOPIC_1, 2)], members), expected);
}

#[test]
fn uniform_balances_unbalanced_assignment() {
    let members: &[Member] = &[
        member("A", &[TOPIC_1]).owning(&[(TOPIC_1, &[0, 1, 2])]),
        member("B", &[TOPIC_1, TOPIC_2]).owning(&[(TOPIC_1, &[3]), (TOPIC_2, &[0])]),
        member("C", &[TOPIC_1, TOPIC_2, TOPIC_3]).owning(&[
            (TOPIC_1, &[4, 5]),
            (TOPIC_2, &[1, 2, 3]),
            (TOPIC_3, &[0, 1, 2, 3]),
        ]),
    ];
    let expected: AssignmentsByMember<'_> = &[
        ("A", &[(TOPIC_1, &[0, 1, 2, 5])]),
        ("B", &[(TOPIC_1, &[3]), (TOPIC_2, &[0, 1, 2, 3])]),
        ("C", &[(TOPIC_1, &[4]), (TOPIC_3, &[0, 1, 2, 3])]),
    ];
    assert_assigns(Assignor::Uniform, &spec(&[(TOPIC_1, 6), (TOPIC_2, 4), (TOPIC_3, 4)], members), expected);
}

/// Each partition of a subscribed topic has exactly one owner, which subscribes to it.
#[test]
fn random_assignments_are_complete() {
    use rand::RngExt;
    for seed in 0..300 {
        let mut random = lockgate_seed::rng(seed);
        let topics: BTreeMap<Uuid, i32> =
            (0..random.random_range(1..6)).map(|number| (Uuid::from_u128(number), random.random_range(1..9))).collect();
        let mut free: Vec<_> = topics.iter().flat_map(|(id, count)| (0..*count).map(|index| (*id, index))).collect();
        let mut members = BTreeMap::new();
        for number in 0..random.random_range(1..7) {
            let wanted: BTreeSet<_> = topics.keys().copied().filter(|_| random.random_bool(0.7)).collect();
            let take = random.random_range(0..=free.len());
            let owned = free.split_off(free.len() - take).into_iter().collect();
            members.insert(
                Arc::from(format!("m{number}")),
                MemberSpec { instance: None, zone: None, topics: Arc::new(wanted), owned },
            );
        }
        let spec = GroupSpec { members, topics, zones: BTreeMap::new() };
        for assignor in Assignor::ALL {
            let assigned = super::assign(assignor, &spec);
            let mut given: Vec<_> = assigned.values().flat_map(Assignment::partitions).collect();
            given.sort();
            let wanted: BTreeSet<_> = spec.members.values().flat_map(|member| member.topics.iter().copied()).collect();
            let every: Vec<_> = wanted.iter().flat_map(|id| (0..spec.topics[id]).map(|index| (*id, index))).collect();
            assert_eq!(given, every, "{assignor:?}, seed {seed}");
            for (id, assignment) in &assigned {
                assert!(assignment.topics().all(|(topic, _)| spec.members[id].topics.contains(&topic)), "seed {seed}");
            }
            let sizes = assigned.values().map(Assignment::len);
            if assignor == Assignor::Uniform && spec.is_homogeneous() {
                let least = sizes.clone().min().unwrap_or(0);
                let most = sizes.max().unwrap_or(0);
                assert!(most - least <= 1, "seed {seed}: {least} to {most}");
            }
        }
    }
}
