//! Assigns the tasks of a streams group. It balances the active tasks, moves as little state as it can, and puts a
//! task's standbys into other processes, and if possible other racks.
//!
//! A member's *load* is its number of task copies, active or standby. A *rack* is
//! a process's values of the configured tags, such as `[zone-a, cluster-1]`.
//!
//! The steps are:
//!
//! 1. An active task stays with its previous member, or else goes to a member that had its standby.
//! 2. If it is still unassigned, it goes to a process that has its state on disk.
//! 3. The remaining active tasks go to the least loaded members.
//! 4. Standbys go to members that had a copy, or whose process has the state on disk.
//! 5. The missing standbys go to the processes whose racks differ most from those of the task's other copies.
//!
//! A member gets a task for its state only within its [`Quota`], an even share of the load. For example, A runs tasks
//! 0 to 3 when B joins. Each may have two, so A keeps tasks 0 and 1, and B gets tasks 2 and 3.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use kafka_protocol::messages::streams_group_heartbeat_request::TaskOffset;

use super::member::{Role, TaskKey, Tasks};
use crate::group::limits::MAX_RACK_COMPARISONS;

pub(super) const NAME: &str = "sticky";
/// [`Process::load`] multiplies an average by this, to keep its fraction in an integer.
const LOAD_SCALE: u64 = 1 << 20;

type MemberIndex = usize;
type ProcessIndex = usize;

pub(super) struct MemberSpec<'a> {
    pub(super) process: &'a str,
    /// Its values of the tags in `streams.rack.aware.assignment.tags`.
    pub(super) rack: Vec<Option<&'a str>>,
    /// Its tasks in the previous target assignment.
    pub(super) previous: &'a Tasks,
    /// The offsets of the task state that it has on disk. All members of its process can use that state.
    pub(super) offsets: &'a [TaskOffset],
}

pub(super) struct SubtopologySpec {
    pub(super) id: Arc<str>,
    pub(super) task_count: i32,
    pub(super) standbys_per_task: usize,
}

struct Task<'a> {
    subtopology: &'a SubtopologySpec,
    partition: i32,
    /// The active one is first.
    previous_copies: Vec<PreviousCopy>,
    /// The newest is first.
    stored_copies: Vec<StoredCopy>,
    /// The members that have a copy in the new assignment, the active one first.
    copies: Vec<MemberIndex>,
}

impl Task<'_> {
    fn is_unassigned(&self) -> bool {
        self.copies.is_empty()
    }

    /// The number of copies that the task should have: the active one and the standbys, but at most one in each process.
    fn wanted_copies(&self, process_count: usize) -> usize {
        process_count.min(1 + self.subtopology.standbys_per_task)
    }
}

struct PreviousCopy {
    role: Role,
    member: MemberIndex,
}

/// The state of a task on a member's disk.
struct StoredCopy {
    /// The changelog offset that the state has reached. Higher is newer.
    offset: i64,
    member: MemberIndex,
}

pub(super) fn assign(members: &[MemberSpec], subtopologies: &[SubtopologySpec]) -> Vec<Tasks> {
    let mut assignments = vec![Tasks::default(); members.len()];
    if members.is_empty() {
        return assignments;
    }

    let mut tasks = tasks(members, subtopologies);
    let mut loads = Loads::new(members, can_compare_racks(members, &tasks));
    assign_active(&mut tasks, &mut loads);
    assign_standbys(&mut tasks, &mut loads);

    for task in tasks {
        for (position, member) in task.copies.into_iter().enumerate() {
            let role = if position == 0 { Role::Active } else { Role::Standby };
            assignments[member].insert(TaskKey { role, subtopology: Arc::clone(&task.subtopology.id) }, task.partition);
        }
    }
    assignments
}

/// Whether it is affordable to compare all racks for each standby.
fn can_compare_racks(members: &[MemberSpec], tasks: &[Task]) -> bool {
    let racks: BTreeSet<_> = members.iter().map(|member| &member.rack).collect();
    let tag_count: usize = racks.iter().map(|rack| rack.len()).sum();
    let standby_count: usize = tasks.iter().map(|task| task.subtopology.standbys_per_task).sum();
    tag_count.saturating_mul(standby_count) <= MAX_RACK_COMPARISONS
}

/// Lists all tasks, sorted by partition. A member above its quota loses its last tasks in this order, so it gives up some of
/// each subtopology, and not all of one.
fn tasks<'a>(members: &[MemberSpec], subtopologies: &'a [SubtopologySpec]) -> Vec<Task<'a>> {
    let mut previous_by_task = previous_copies(members);
    let mut stored_by_task = stored_copies(members);

    let mut tasks = Vec::new();
    for subtopology in subtopologies {
        for partition in 0..subtopology.task_count {
            let mut previous = previous_by_task.remove(&(Arc::clone(&subtopology.id), partition)).unwrap_or_default();
            previous.sort_by_key(|copy| (copy.role, copy.member));
            let mut stored = stored_by_task.remove(&(&*subtopology.id, partition)).unwrap_or_default();
            stored.sort_by_key(|copy| (Reverse(copy.offset), copy.member));
            tasks.push(Task {
                subtopology,
                partition,
                previous_copies: previous,
                stored_copies: stored,
                copies: Vec::new(),
            });
        }
    }

    tasks.sort_by_key(|task| task.partition);
    tasks
}

fn previous_copies(members: &[MemberSpec]) -> BTreeMap<(Arc<str>, i32), Vec<PreviousCopy>> {
    let mut by_task: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for (key, partition) in member.previous.partitions() {
            let copy = PreviousCopy { role: key.role, member: index };
            by_task.entry((key.subtopology, partition)).or_default().push(copy);
        }
    }
    by_task
}

fn stored_copies<'a>(members: &[MemberSpec<'a>]) -> BTreeMap<(&'a str, i32), Vec<StoredCopy>> {
    let mut by_task: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for task in member.offsets {
            let copy = StoredCopy { offset: task.offset, member: index };
            by_task.entry((task.subtopology_id.as_str(), task.partition)).or_default().push(copy);
        }
    }
    by_task
}

/// Gives each task its active copy. The members' loads then differ by at most one.
fn assign_active(tasks: &mut [Task], loads: &mut Loads) {
    let mut quota = Quota::new(tasks.len(), &loads.of_members);
    assign_to_previous_members(tasks, loads, &mut quota);
    assign_to_stored_state(tasks, loads, &mut quota);
    assign_to_least_loaded(tasks, loads);
}

/// Leaves each task with the member that runs it, or else gives it to one that has its standby.
fn assign_to_previous_members(tasks: &mut [Task], loads: &mut Loads, quota: &mut Quota) {
    for role in [Role::Active, Role::Standby] {
        for task in tasks.iter_mut().filter(|task| task.is_unassigned()) {
            let candidates = task.previous_copies.iter().filter(|copy| copy.role == role).map(|copy| copy.member);
            if let Some(member) = candidates.min_by_key(|member| loads.of_members[*member])
                && quota.has_room(member, loads)
            {
                quota.assign(task, member, loads);
            }
        }
    }
}

/// Which of a task's states on disk make their processes candidates for the task.
#[derive(Clone, Copy)]
enum AcceptedState {
    Newest,
    Any,
}

/// Gives unassigned tasks to processes that have their state on disk.
fn assign_to_stored_state(tasks: &mut [Task], loads: &mut Loads, quota: &mut Quota) {
    // The first round considers only the newest copies, so that an outdated one does not take their place.
    for accepted_state in [AcceptedState::Newest, AcceptedState::Any] {
        for task in tasks.iter_mut().filter(|task| task.is_unassigned()) {
            if let Some(member) = best_member_with_state(task, accepted_state, loads, quota) {
                quota.assign(task, member, loads);
            }
        }
    }
}

/// Chooses among the members that have room, and whose process has the task's state on disk: by the newest state, and then
/// by the lowest load.
fn best_member_with_state(
    task: &Task,
    accepted_state: AcceptedState,
    loads: &Loads,
    quota: &Quota,
) -> Option<MemberIndex> {
    let newest = task.stored_copies.first()?;
    let accepted_copies = task.stored_copies.iter().filter(|copy| match accepted_state {
        AcceptedState::Newest => copy.offset == newest.offset,
        AcceptedState::Any => true,
    });

    // All members of a process can use the state on its disk, so the least loaded one stands for the process.
    let (_, best_member) = accepted_copies
        .map(|copy| (copy.offset, loads.least_loaded_in_process_of(copy.member)))
        .filter(|&(_, member)| quota.has_room(member, loads))
        .min_by_key(|&(offset, member)| (Reverse(offset), loads.of_members[member]))?;
    Some(best_member)
}

/// A member in the queue for the next task. The smallest candidate is next: by `load`, then by `turn`, then by `member`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    load: usize,
    /// The member's position in its process, so that among equally loaded members the processes take turns. With members
    /// A1 and A2 in one process and B1 in another, the order is A1, B1, A2.
    turn: usize,
    member: MemberIndex,
}

/// Assigns the remaining tasks, one subtopology after the other, so that each subtopology is spread over the members.
fn assign_to_least_loaded(tasks: &mut [Task], loads: &mut Loads) {
    let mut unassigned_tasks: Vec<_> = tasks.iter_mut().filter(|task| task.is_unassigned()).collect();
    unassigned_tasks.sort_by_key(|task| &task.subtopology.id);

    let mut queue = BinaryHeap::new();
    for process in &loads.processes {
        for (turn, &MemberLoad { load, member }) in process.members.iter().enumerate() {
            queue.push(Reverse(Candidate { load, turn, member }));
        }
    }

    for task in unassigned_tasks {
        let Some(Reverse(mut next)) = queue.pop() else { return };
        loads.add(task, next.member);
        next.load += 1;
        queue.push(Reverse(next));
    }
}

fn assign_standbys(tasks: &mut [Task], loads: &mut Loads) {
    assign_standbys_to_members_with_state(tasks, loads);
    assign_missing_standbys(tasks, loads);
}

/// Gives standbys to the members that already have a task's state, unless another process would spread the copies better.
fn assign_standbys_to_members_with_state(tasks: &mut [Task], loads: &mut Loads) {
    let process_count = loads.processes.len();
    let copy_count = tasks.iter().map(|task| task.wanted_copies(process_count)).sum();
    let mut quota = Quota::new(copy_count, &loads.of_members);

    for task in tasks {
        let previous_members = task.previous_copies.iter().map(|copy| copy.member);
        let members_with_state = task.stored_copies.iter().map(|copy| loads.least_loaded_in_process_of(copy.member));
        let candidates: Vec<_> = previous_members.chain(members_with_state).collect();

        for member in candidates {
            if task.copies.len() >= task.wanted_copies(process_count) {
                break;
            }
            let process = loads.process_of[member];
            let is_suitable = !loads.has_copy(task, process) && loads.is_most_diverse(task, process);
            if is_suitable && quota.has_room(member, loads) {
                quota.assign(task, member, loads);
            }
        }
    }
}

/// Gives each copy that is still missing to the least loaded member of the best process.
fn assign_missing_standbys(tasks: &mut [Task], loads: &mut Loads) {
    let process_count = loads.processes.len();
    for task in tasks {
        let missing_copies = task.wanted_copies(process_count).saturating_sub(task.copies.len());
        for _ in 0..missing_copies {
            if let Some(process) = loads.best_process(task)
                && let Some(member) = loads.processes[process].least_loaded_member()
            {
                loads.add(task, member);
            }
        }
    }
}

/// Limits the members' loads, so that they stay even. With 10 copies and 4 members, each member may have a share of 2, and
/// the remainder lets 2 members have a third copy.
struct Quota {
    /// The load that every member may have.
    share: usize,
    /// How many more members may exceed the share by one task.
    remainder: usize,
}

impl Quota {
    /// Divides `copy_count` copies, which include those that the members already have.
    fn new(copy_count: usize, member_loads: &[usize]) -> Self {
        let member_count = member_loads.len();
        let share = copy_count / member_count;
        let remainder = copy_count % member_count;

        // Members that are already above the share have used up their part of the remainder.
        let members_above_share = member_loads.iter().filter(|load| **load > share).count();
        Self { share, remainder: remainder.saturating_sub(members_above_share) }
    }

    fn has_room(&self, member: MemberIndex, loads: &Loads) -> bool {
        let max_load = if self.remainder > 0 { self.share + 1 } else { self.share };
        loads.of_members[member] < max_load
    }

    /// Gives a copy of the task to a member that [has room](Self::has_room).
    fn assign(&mut self, task: &mut Task, member: MemberIndex, loads: &mut Loads) {
        loads.add(task, member);
        if loads.of_members[member] > self.share {
            self.remainder -= 1;
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MemberLoad {
    load: usize,
    member: MemberIndex,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ProcessLoad {
    load: u64,
    process: ProcessIndex,
}

#[derive(Default)]
struct Process<'a> {
    /// Its members, the least loaded one first.
    members: BTreeSet<MemberLoad>,
    total_load: usize,
    rack: &'a [Option<&'a str>],
}

impl Process<'_> {
    /// The average load of its members, times [`LOAD_SCALE`]. A float could not be the key of a sorted set.
    fn load(&self) -> u64 {
        self.total_load as u64 * LOAD_SCALE / self.members.len() as u64
    }

    fn least_loaded_member(&self) -> Option<MemberIndex> {
        self.members.first().map(|least_loaded| least_loaded.member)
    }
}

/// The numbers of tasks that members and processes have so far.
struct Loads<'a> {
    of_members: Vec<usize>,
    process_of: Vec<ProcessIndex>,
    processes: Vec<Process<'a>>,
    /// The processes of each rack, the least loaded one first.
    racks: BTreeMap<&'a [Option<&'a str>], BTreeSet<ProcessLoad>>,
}

impl<'a> Loads<'a> {
    fn new(members: &'a [MemberSpec<'a>], uses_racks: bool) -> Self {
        let mut process_indexes = BTreeMap::new();
        let mut processes = Vec::new();
        let mut process_of = Vec::new();
        let mut racks: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();

        for (index, member) in members.iter().enumerate() {
            if !process_indexes.contains_key(member.process) {
                let process = processes.len();
                process_indexes.insert(member.process, process);
                let rack = if uses_racks { member.rack.as_slice() } else { &[] };
                processes.push(Process { rack, ..Process::default() });
                racks.entry(rack).or_default().insert(ProcessLoad { load: 0, process });
            }

            let process = process_indexes[member.process];
            processes[process].members.insert(MemberLoad { load: 0, member: index });
            process_of.push(process);
        }
        Self { of_members: vec![0; members.len()], process_of, processes, racks }
    }

    fn add(&mut self, task: &mut Task, member: MemberIndex) {
        let index = self.process_of[member];
        let load = self.of_members[member];
        let process = &mut self.processes[index];
        let rack = self.racks.entry(process.rack).or_default();

        // The sets are ordered by load, so their entries are removed and inserted again.
        rack.remove(&ProcessLoad { load: process.load(), process: index });
        process.members.remove(&MemberLoad { load, member });
        process.members.insert(MemberLoad { load: load + 1, member });
        process.total_load += 1;
        rack.insert(ProcessLoad { load: process.load(), process: index });

        self.of_members[member] += 1;
        task.copies.push(member);
    }

    fn least_loaded_in_process_of(&self, member: MemberIndex) -> MemberIndex {
        let process = &self.processes[self.process_of[member]];
        process.least_loaded_member().unwrap_or(member)
    }

    fn has_copy(&self, task: &Task, process: ProcessIndex) -> bool {
        task.copies.iter().any(|member| self.process_of[*member] == process)
    }

    /// The number of rack tags in which a process differs from all processes that have a copy of the task.
    ///
    /// With one copy in `[zone-a, cluster-1]`, it is 1 for `[zone-b, cluster-1]`, and 2 for `[zone-b, cluster-2]`.
    fn diversity(&self, task: &Task, process: ProcessIndex) -> usize {
        let mut different_tags = 0;
        for (tag_index, value) in self.processes[process].rack.iter().enumerate() {
            if task.copies.iter().all(|member| self.rack_of(*member).get(tag_index) != Some(value)) {
                different_tags += 1;
            }
        }
        different_tags
    }

    fn rack_of(&self, member: MemberIndex) -> &'a [Option<&'a str>] {
        self.processes[self.process_of[member]].rack
    }

    /// Whether a process spreads the copies of a task as well as the best process would.
    fn is_most_diverse(&self, task: &Task, process: ProcessIndex) -> bool {
        self.best_process(task).is_some_and(|best| self.diversity(task, process) >= self.diversity(task, best))
    }

    /// Chooses the process for a task's next copy among those without one: by highest diversity, and then by lowest load.
    fn best_process(&self, task: &Task) -> Option<ProcessIndex> {
        // The processes of a rack are equally diverse, so each rack has only one candidate.
        let candidates = self.racks.values().filter_map(|rack| self.least_loaded_without_copy(task, rack));
        let best = candidates.min_by_key(|candidate| {
            let most_diverse_first = Reverse(self.diversity(task, candidate.process));
            (most_diverse_first, candidate.load)
        })?;
        Some(best.process)
    }

    fn least_loaded_without_copy<'r>(&self, task: &Task, rack: &'r BTreeSet<ProcessLoad>) -> Option<&'r ProcessLoad> {
        rack.iter().find(|candidate| !self.has_copy(task, candidate.process))
    }
}
