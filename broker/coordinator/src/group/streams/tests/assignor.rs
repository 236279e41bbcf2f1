use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::streams_group_heartbeat_request::TaskOffset;
use rand::RngExt;

use crate::group::limits::MAX_RACK_COMPARISONS;
use crate::group::streams::assignor::{MemberSpec, SubtopologySpec, assign};
use crate::group::streams::member::{Role, TaskKey, Tasks};

struct TaskCount(i32);

struct StandbysPerTask(usize);

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

#[derive(Clone)]
struct Member {
    process: usize,
    tasks: Tasks,
}

impl Member {
    fn in_process(process: usize) -> Self {
        Self { process, tasks: Tasks::default() }
    }

    /// Two processes in a row share a zone.
    fn zone(&self) -> usize {
        self.process / 2
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Racks {
    None,
    ByZone,
}

struct TaskCopy {
    role: Role,
    process: usize,
    zone: usize,
}

fn reassign(members: &mut [Member], subtopologies: &[SubtopologySpec], racks: Racks) {
    let specs = members.iter().map(|member| MemberSpec {
        process: NAMES[member.process],
        rack: match racks {
            Racks::None => Vec::new(),
            Racks::ByZone => vec![Some(NAMES[member.zone()])],
        },
        previous: &member.tasks,
        offsets: &[],
    });
    let assigned = assign(&Vec::from_iter(specs), subtopologies);

    for (member, tasks) in members.iter_mut().zip(assigned) {
        member.tasks = tasks;
    }
}

fn active(tasks: &Tasks) -> Tasks {
    tasks.partitions().filter(|(key, _)| key.role == Role::Active).collect()
}

fn spec(
    id: &str,
    TaskCount(task_count): TaskCount,
    StandbysPerTask(standbys_per_task): StandbysPerTask,
) -> SubtopologySpec {
    SubtopologySpec { id: id.into(), task_count, standbys_per_task }
}

#[test]
fn random_groups_are_complete_balanced_sticky_and_spread() {
    for seed in 0..200 {
        let mut random = lockgate_seed::rng(seed);
        let racks = if seed % 2 == 0 { Racks::ByZone } else { Racks::None };
        let subtopologies = ["0", "1", "2"]
            .map(|id| spec(id, TaskCount(random.random_range(1..12)), StandbysPerTask(random.random_range(0..3))));
        let mut members = Vec::new();
        for _ in 0..12 {
            let joins = members.len() < 2 || random.random_bool(0.6);
            if joins {
                members.push(Member::in_process(random.random_range(0..NAMES.len())));
            } else {
                members.remove(random.random_range(0..members.len()));
            }
            let before = members.clone();
            reassign(&mut members, &subtopologies, racks);
            let loads: BTreeSet<_> = members.iter().map(|member| active(&member.tasks).len()).collect();
            assert!(loads.last().zip(loads.first()).is_some_and(|(max, min)| max - min <= 1), "seed {seed}");
            for (Member { tasks: before, .. }, Member { tasks: after, .. }) in before.iter().zip(&members) {
                let before = active(before);
                let after = active(after);
                assert!(before.is_subset(&after) || after.is_subset(&before), "seed {seed}");
            }
            let mut copies: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for member in &members {
                for (key, index) in member.tasks.partitions() {
                    let copy = TaskCopy { role: key.role, process: member.process, zone: member.zone() };
                    copies.entry((key.subtopology, index)).or_default().push(copy);
                }
            }
            let distinct = |values: &mut dyn Iterator<Item = usize>| BTreeSet::from_iter(values).len();
            let processes = distinct(&mut members.iter().map(|member| member.process));
            let zones = distinct(&mut members.iter().map(Member::zone));
            for (subtopology, index) in
                subtopologies.iter().flat_map(|it| (0..it.task_count).map(move |index| (it, index)))
            {
                let copies = &copies[&(subtopology.id.clone(), index)];
                let wanted = processes.min(1 + subtopology.standbys_per_task);
                assert_eq!(copies.iter().filter(|copy| copy.role == Role::Active).count(), 1, "seed {seed}");
                assert_eq!(
                    (copies.len(), distinct(&mut copies.iter().map(|copy| copy.process))),
                    (wanted, wanted),
                    "seed {seed}"
                );
                assert!(
                    racks == Racks::None || distinct(&mut copies.iter().map(|copy| copy.zone)) == wanted.min(zones),
                    "seed {seed}"
                );
            }
        }
    }
}

#[test]
fn tasks_of_a_lost_member_go_to_their_standbys() {
    let subtopologies = [spec("0", TaskCount(12), StandbysPerTask(1))];
    let mut members = Vec::from_iter((0..3).map(Member::in_process));
    reassign(&mut members, &subtopologies, Racks::None);
    members.pop();
    let before = members.clone();
    reassign(&mut members, &subtopologies, Racks::None);
    for (Member { tasks: before, .. }, Member { tasks: after, .. }) in before.iter().zip(&members) {
        let had_state = |(key, index): (TaskKey, i32)| {
            before.contains(key.clone(), index) || before.contains(TaskKey { role: Role::Standby, ..key }, index)
        };
        assert!(active(after).partitions().all(had_state), "{before:?} {after:?}");
    }
}

#[test]
fn tasks_go_to_the_process_with_their_newest_state_and_standbys_to_older_state() {
    let stored = |tasks: &[(i32, i64)]| {
        let offset = |&(partition, offset)| {
            TaskOffset::default().with_subtopology_id("0".into()).with_partition(partition).with_offset(offset)
        };
        Vec::from_iter(tasks.iter().map(offset))
    };
    // Only one thread of each process reports.
    let reports = [
        stored(&[(4, 9), (5, 9), (0, 1), (1, 1)]),
        stored(&[(0, 9), (1, 9), (2, 1), (3, 1)]),
        stored(&[(2, 9), (3, 9), (4, 1), (5, 1)]),
    ];
    let none = Tasks::default();
    let members = (0..6).map(|member| MemberSpec {
        process: NAMES[member / 2],
        rack: Vec::new(),
        previous: &none,
        offsets: if member % 2 == 0 { &reports[member / 2] } else { &[] },
    });
    let assigned = assign(&Vec::from_iter(members), &[spec("0", TaskCount(6), StandbysPerTask(1))]);
    let of = |role, members: &[Tasks]| {
        let ids = members.iter().flat_map(|tasks| tasks.by_subtopology(role));
        Vec::from_iter(BTreeSet::from_iter(ids.flat_map(|(_, partitions)| partitions)))
    };
    assert_eq!(Vec::from_iter(assigned.chunks(2).map(|it| of(Role::Active, it))), [[4, 5], [0, 1], [2, 3]]);
    assert_eq!(Vec::from_iter(assigned.chunks(2).map(|it| of(Role::Standby, it))), [[0, 1], [2, 3], [4, 5]]);
}

#[test]
fn each_subtopology_is_spread_over_the_members() {
    let subtopologies = [spec("0", TaskCount(6), StandbysPerTask(0)), spec("1", TaskCount(6), StandbysPerTask(0))];
    let mut members = Vec::new();
    for count in 1..=2 {
        members.push(Member::in_process(count));
        reassign(&mut members, &subtopologies, Racks::None);
        assert!(
            members.iter().all(|member| member.tasks.topics().all(|(_, partitions)| partitions.len() == 6 / count))
        );
    }
}

#[test]
fn racks_are_ignored_beyond_the_limit_of_comparisons() {
    const PROCESSES: usize = 2_000;
    let names: Vec<_> = (0..PROCESSES).map(|number| number.to_string()).collect();
    let no_tasks = Tasks::default();
    let subtopologies = [spec("0", TaskCount((MAX_RACK_COMPARISONS / PROCESSES + 1) as i32), StandbysPerTask(1))];
    let assign_with = |has_racks: bool| {
        // The second tag is one of two zones, so racks would change the result.
        let members = names.iter().enumerate().map(|(number, name)| MemberSpec {
            process: name,
            rack: if has_racks { vec![Some(name.as_str()), Some(names[number / 1_000].as_str())] } else { Vec::new() },
            previous: &no_tasks,
            offsets: &[],
        });
        assign(&Vec::from_iter(members), &subtopologies)
    };
    assert!(assign_with(true) == assign_with(false));
}
