//! The sticky assignor. The members' numbers of active tasks differ by at most one. Within that, a task stays with its
//! member, or goes to one with its standby, or to the process with its newest state on disk.
//! The copies of a task are in different processes, and if possible racks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use lockgate_messages::streams::TaskOffset;

use super::member::{Role, TaskKey, Tasks};

pub(super) const NAME: &str = "sticky";

pub(super) struct MemberSpec<'a> {
    pub(super) process: &'a str,
    /// Its values of the tags in `streams.rack.aware.assignment.tags`.
    pub(super) rack: Vec<Option<&'a str>>,
    pub(super) previous: &'a Tasks,
    /// The state that it reports. All members of its process can use that.
    pub(super) offsets: &'a [TaskOffset],
}

pub(super) struct SubtopologySpec {
    pub(super) id: Arc<str>,
    pub(super) tasks: i32,
    pub(super) standbys: usize,
}

struct Task<'a> {
    subtopology: &'a SubtopologySpec,
    partition: i32,
    /// Members that have its state, the active one first.
    previous: Vec<(Role, usize)>,
    /// Members that report its state, with their offsets, the newest first.
    stored: Vec<(Reverse<i64>, usize)>,
    /// Members with a copy, the active one first.
    copies: Vec<usize>,
}

/// Returns the tasks of each member.
pub(super) fn assign(members: &[MemberSpec], subtopologies: &[SubtopologySpec]) -> Vec<Tasks> {
    let mut assigned = vec![Tasks::default(); members.len()];
    if members.is_empty() {
        return assigned;
    }
    let mut tasks = tasks(members, subtopologies);
    let mut loads = Loads::new(members);
    assign_active(&mut tasks, &mut loads);
    assign_standbys(&mut tasks, &mut loads);
    for task in tasks {
        for (copy, member) in task.copies.into_iter().enumerate() {
            let role = if copy == 0 { Role::Active } else { Role::Standby };
            assigned[member].insert(TaskKey { role, subtopology: Arc::clone(&task.subtopology.id) }, task.partition);
        }
    }
    assigned
}

/// Sorted by partition, so that a member with too many tasks gives up some of each subtopology.
fn tasks<'a>(members: &[MemberSpec], subtopologies: &'a [SubtopologySpec]) -> Vec<Task<'a>> {
    let mut previous: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut stored: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for task in member.offsets {
            stored
                .entry((task.subtopology_id.as_str(), task.partition))
                .or_default()
                .push((Reverse(task.offset), index));
        }
        for (key, partition) in member.previous.partitions() {
            previous.entry((key.subtopology, partition)).or_default().push((key.role, index));
        }
    }
    let mut tasks = Vec::new();
    for subtopology in subtopologies {
        for partition in 0..subtopology.tasks {
            let mut previous = previous.remove(&(Arc::clone(&subtopology.id), partition)).unwrap_or_default();
            previous.sort();
            let mut stored = stored.remove(&(&*subtopology.id, partition)).unwrap_or_default();
            stored.sort();
            tasks.push(Task { subtopology, partition, previous, stored, copies: Vec::new() });
        }
    }
    tasks.sort_by_key(|task| task.partition);
    tasks
}

fn assign_active(tasks: &mut [Task], loads: &mut Loads) {
    let mut quota = Quota::new(tasks.len(), &loads.of_members);
    for role in [Role::Active, Role::Standby] {
        for task in tasks.iter_mut().filter(|task| task.copies.is_empty()) {
            let candidates = task.previous.iter().filter(|(had, _)| *had == role).map(|(_, member)| *member);
            if let Some(member) = candidates.min_by_key(|member| loads.of_members[*member])
                && quota.take(loads.of_members[member])
            {
                loads.add(task, member);
            }
        }
    }
    // An outdated copy must not take the place of another task's newest one.
    for takes_outdated in [false, true] {
        for task in tasks.iter_mut().filter(|task| task.copies.is_empty()) {
            let stored = task.stored.iter().filter(|(offset, _)| takes_outdated || *offset == task.stored[0].0);
            let mut candidates: Vec<_> =
                stored.map(|(offset, member)| (*offset, loads.least_loaded_beside(*member))).collect();
            candidates.sort_by_key(|(offset, member)| (*offset, loads.of_members[*member]));
            if let Some((_, member)) = candidates.into_iter().find(|(_, member)| quota.take(loads.of_members[*member]))
            {
                loads.add(task, member);
            }
        }
    }
    // One subtopology after the other, so that each is spread. Among equal members, the processes take turns.
    let mut rest: Vec<_> = tasks.iter_mut().filter(|task| task.copies.is_empty()).collect();
    rest.sort_by_key(|task| &task.subtopology.id);
    let mut by_load = BinaryHeap::new();
    for process in &loads.processes {
        let turns = process.members.iter().enumerate();
        by_load.extend(turns.map(|(turn, (load, member))| Reverse((*load, turn, *member))));
    }
    for task in rest {
        let Some(Reverse((load, turn, member))) = by_load.pop() else { return };
        loads.add(task, member);
        by_load.push(Reverse((load + 1, turn, member)));
    }
}

fn assign_standbys(tasks: &mut [Task], loads: &mut Loads) {
    let processes = loads.processes.len();
    let copies = |task: &Task| processes.min(1 + task.subtopology.standbys);
    let mut quota = Quota::new(tasks.iter().map(copies).sum(), &loads.of_members);
    for task in tasks.iter_mut() {
        let stored = task.stored.iter().map(|(_, member)| loads.least_loaded_beside(*member));
        let candidates: Vec<_> = task.previous.iter().map(|(_, member)| *member).chain(stored).collect();
        for member in candidates {
            let process = loads.process_of[member];
            let is_best = |best| loads.diversity(task, process) >= loads.diversity(task, best);
            if task.copies.len() < copies(task)
                && !loads.has_copy(task, process)
                && loads.best_process(task).is_some_and(is_best)
                && quota.take(loads.of_members[member])
            {
                loads.add(task, member);
            }
        }
    }
    for task in tasks {
        for _ in task.copies.len()..copies(task) {
            let least_loaded = loads.best_process(task).and_then(|process| loads.processes[process].members.first());
            if let Some(&(_, member)) = least_loaded {
                loads.add(task, member);
            }
        }
    }
}

/// An even share of tasks for each member, and one more for some.
struct Quota {
    share: usize,
    remainder: usize,
}

impl Quota {
    fn new(tasks: usize, loads: &[usize]) -> Self {
        let share = tasks / loads.len();
        Self { share, remainder: (tasks % loads.len()).saturating_sub(loads.iter().filter(|it| **it > share).count()) }
    }

    /// Whether a member with this load gets another task.
    fn take(&mut self, load: usize) -> bool {
        let is_extra = load == self.share && self.remainder > 0;
        self.remainder -= usize::from(is_extra);
        load < self.share || is_extra
    }
}

#[derive(Default)]
struct Process<'a> {
    /// Loads and members.
    members: BTreeSet<(usize, usize)>,
    tasks: usize,
    rack: &'a [Option<&'a str>],
}

impl Process<'_> {
    /// Tasks for each member, as a fixed-point number.
    fn load(&self) -> u64 {
        ((self.tasks as u64) << 20) / self.members.len() as u64
    }
}

/// The numbers of tasks that members and processes have so far.
struct Loads<'a> {
    of_members: Vec<usize>,
    process_of: Vec<usize>,
    processes: Vec<Process<'a>>,
    /// Loads and processes, by rack.
    racks: BTreeMap<&'a [Option<&'a str>], BTreeSet<(u64, usize)>>,
}

impl<'a> Loads<'a> {
    fn new(members: &'a [MemberSpec<'a>]) -> Self {
        let mut indexes = BTreeMap::new();
        let mut processes = Vec::new();
        let mut process_of = Vec::new();
        let mut racks: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            let process = *indexes.entry(member.process).or_insert_with(|| {
                racks.entry(&member.rack[..]).or_default().insert((0, processes.len()));
                processes.push(Process { rack: &member.rack, ..Process::default() });
                processes.len() - 1
            });
            processes[process].members.insert((0, index));
            process_of.push(process);
        }
        Self { of_members: vec![0; members.len()], process_of, processes, racks }
    }

    fn add(&mut self, task: &mut Task, member: usize) {
        let index = self.process_of[member];
        let load = self.of_members[member];
        let process = &mut self.processes[index];
        let rack = self.racks.entry(process.rack).or_default();
        rack.remove(&(process.load(), index));
        process.members.remove(&(load, member));
        process.members.insert((load + 1, member));
        process.tasks += 1;
        rack.insert((process.load(), index));
        self.of_members[member] += 1;
        task.copies.push(member);
    }

    /// The member with the fewest tasks in the process of this one.
    fn least_loaded_beside(&self, member: usize) -> usize {
        self.processes[self.process_of[member]].members.first().map_or(member, |(_, least)| *least)
    }

    fn has_copy(&self, task: &Task, process: usize) -> bool {
        task.copies.iter().any(|member| self.process_of[*member] == process)
    }

    /// The number of tags in which a process differs from all that have the task.
    fn diversity(&self, task: &Task, process: usize) -> usize {
        let rack_of = |member: &usize| self.processes[self.process_of[*member]].rack;
        let tags = self.processes[process].rack.iter().enumerate();
        tags.filter(|(tag, value)| task.copies.iter().all(|member| rack_of(member).get(*tag) != Some(value))).count()
    }

    /// The process for the next copy: the least loaded of the most different ones.
    fn best_process(&self, task: &Task) -> Option<usize> {
        let free = self.racks.values().filter_map(|rack| rack.iter().find(|(_, it)| !self.has_copy(task, *it)));
        let best = free.min_by_key(|(load, process)| (Reverse(self.diversity(task, *process)), *load));
        best.map(|(_, process)| *process)
    }
}
