//! The uniform assignor for groups whose members subscribe to different topics. A member's *load* is its number of
//! partitions in all topics. There are three steps:
//!
//! 1. Members keep their partitions of the topics that they still subscribe to.
//! 2. Each partition without an owner goes to the least loaded subscriber of its topic.
//! 3. Partitions move from the most to the least loaded subscribers of each topic, until nothing changes.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::GroupSpec;
use crate::group::modern::Assignment;

/// Balancing ends after this many rounds over all topics, as in Kafka.
const MAX_ROUNDS: usize = 16;

pub(super) fn assign(spec: &GroupSpec) -> BTreeMap<Arc<str>, Assignment> {
    let mut builder = UniformAssignmentBuilder::new(spec);
    builder.keep_owned();
    builder.assign_free();
    builder.balance();
    let ids = spec.members.keys().cloned();
    ids.zip(builder.assigned).collect()
}

/// An assignment under construction. It identifies each member by a number: its position in the order of member ids.
struct UniformAssignmentBuilder<'a> {
    spec: &'a GroupSpec,
    subscribers: BTreeMap<Uuid, Vec<usize>>,
    assigned: Vec<Assignment>,
    loads: Vec<usize>,
    /// The new owner of each partition.
    owners: BTreeMap<Uuid, Vec<Option<usize>>>,
}

impl<'a> UniformAssignmentBuilder<'a> {
    fn new(spec: &'a GroupSpec) -> Self {
        let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (number, member) in spec.members.values().enumerate() {
            for topic in member.topics.iter() {
                subscribers.entry(*topic).or_default().push(number);
            }
        }

        let mut owners = BTreeMap::new();
        for topic in subscribers.keys() {
            let partitions = usize::try_from(spec.partitions(*topic)).unwrap_or(0);
            owners.insert(*topic, vec![None; partitions]);
        }

        let count = spec.members.len();
        Self { spec, subscribers, assigned: vec![Assignment::default(); count], loads: vec![0; count], owners }
    }

    fn keep_owned(&mut self) {
        for (number, member) in self.spec.members.values().enumerate() {
            for (topic, partition) in member.owned.partitions().filter(|(topic, _)| member.topics.contains(topic)) {
                self.assign_partition(topic, partition, number);
            }
        }
    }

    /// Gives a partition to a member, and takes it from its previous owner. Ignores a partition that does not exist.
    fn assign_partition(&mut self, topic: Uuid, partition: i32, member: usize) {
        let owner = self.owners.get_mut(&topic).and_then(|owners| owners.get_mut(partition as usize));
        let Some(owner) = owner else { return };

        let previous_owner = owner.replace(member);
        if let Some(previous_owner) = previous_owner {
            self.assigned[previous_owner].remove(topic, partition);
            self.loads[previous_owner] -= 1;
        }
        self.assigned[member].insert(topic, partition);
        self.loads[member] += 1;
    }

    fn assign_free(&mut self) {
        for topic in self.sorted_topics() {
            let mut subscribers = SubscriberLoads::new(&self.subscribers[&topic], &self.loads);
            for partition in self.free_partitions(topic) {
                let member = subscribers.next_receiver(&self.loads);
                self.assign_partition(topic, partition, member);
            }
        }
    }

    fn free_partitions(&self, topic: Uuid) -> Vec<i32> {
        let owners = self.owners[&topic].iter().enumerate();
        owners.filter(|(_, owner)| owner.is_none()).map(|(partition, _)| partition as i32).collect()
    }

    fn partitions_by_owner(&self, topic: Uuid) -> BTreeMap<usize, Vec<i32>> {
        let mut partitions_by_owner: BTreeMap<usize, Vec<i32>> = BTreeMap::new();
        for (partition, owner) in self.owners[&topic].iter().enumerate() {
            if let Some(owner) = owner {
                partitions_by_owner.entry(*owner).or_default().push(partition as i32);
            }
        }
        partitions_by_owner
    }

    /// Returns the topics, beginning with those that have the most partitions per subscriber.
    fn sorted_topics(&self) -> Vec<Uuid> {
        let mut topics: Vec<Uuid> = self.subscribers.keys().copied().collect();
        topics.sort_by(|one, other| self.compare_topics(*one, *other));
        topics
    }

    /// Orders by more partitions per subscriber, then by fewer subscribers, then by id.
    fn compare_topics(&self, one: Uuid, other: Uuid) -> Ordering {
        let partitions = self.spec.partitions(one) as u64;
        let subscribers = self.subscribers[&one].len() as u64;
        let other_partitions = self.spec.partitions(other) as u64;
        let other_subscribers = self.subscribers[&other].len() as u64;

        // Cross-multiplying compares the two ratios without rounding.
        let by_ratio = (other_partitions * subscribers).cmp(&(partitions * other_subscribers));
        by_ratio.then(subscribers.cmp(&other_subscribers)).then(one.cmp(&other))
    }

    /// Balances the topics in turn, until all of them are balanced at the same time.
    fn balance(&mut self) {
        let mut topics = self.sorted_topics();
        topics.retain(|topic| self.subscribers[topic].len() >= 2);

        let mut balanced_topics_in_a_row = 0;
        for &topic in std::iter::repeat_n(&topics, MAX_ROUNDS).flatten() {
            let has_moved_partitions = self.balance_topic(topic);
            if has_moved_partitions {
                // The loads have changed, so all other topics have to be checked again.
                balanced_topics_in_a_row = 0;
            }
            balanced_topics_in_a_row += 1;
            if balanced_topics_in_a_row == topics.len() {
                return;
            }
        }
    }

    /// Moves partitions from the most to the least loaded subscribers of a topic. Returns whether any moved.
    fn balance_topic(&mut self, topic: Uuid) -> bool {
        let mut subscribers = SubscriberLoads::new(&self.subscribers[&topic], &self.loads);
        if subscribers.imbalance(&self.loads) <= 1 {
            return false;
        }

        // This is a working copy. Taking a partition from it changes nothing until `assign_partition`.
        let mut partitions_by_owner = self.partitions_by_owner(topic);
        let mut has_moved_partitions = false;
        while let Some(Move { partition, receiver }) = subscribers.next_move(&self.loads, &mut partitions_by_owner) {
            self.assign_partition(topic, partition, receiver);
            has_moved_partitions = true;
        }
        has_moved_partitions
    }
}

/// A partition that should go to the member with the number `receiver`.
struct Move {
    partition: i32,
    receiver: usize,
}

/// Finds the least and the most loaded subscribers of a topic, without sorting them again after each move.
///
/// `members` is sorted once, by ascending load. The least loaded members are the *receivers*, and the most loaded ones
/// are the *donors*. A donor that has no partition of this topic left is *exhausted*.
///
/// ```text
/// | receivers    | other members | donors        | exhausted donors |
/// 0              receivers_end   donors_start    donors_end
/// ```
///
/// In one *pass*, each receiver gets one partition. That raises the receivers' load by one, so the members that already
/// have this load become receivers for the next pass. The donors give partitions away in the same manner, from right to
/// left.
///
/// For example, A, B and C begin with the loads 1, 2 and 6:
///
/// | Move | Receivers | `receiver_load` | Donors | `donor_load` | Loads afterwards |
/// |---|---|---|---|---|---|
/// | C to A | A | 1 | C | 6 | 2, 2, 5 |
/// | C to A | A, B | 2 | C | 5 | 3, 2, 4 |
/// | C to B | A, B | 2 | C | 4 | 3, 3, 3 |
struct SubscriberLoads {
    members: Vec<usize>,
    receivers_end: usize,
    /// The load of each receiver at the start of the current pass.
    receiver_load: i64,
    /// The index of the next receiver in the current pass.
    next_receiver: usize,
    donors_start: usize,
    donors_end: usize,
    /// The load of each donor at the start of the current pass.
    donor_load: i64,
    /// The index of the donor that was chosen last. The next donor is the one before it.
    last_donor: usize,
}

impl SubscriberLoads {
    /// `members` must not be empty. Each topic of a group has a subscriber.
    fn new(members: &[usize], loads: &[usize]) -> Self {
        let mut members = members.to_vec();
        members.sort_by_key(|member| (loads[*member], *member));
        let count = members.len();
        let lowest_load = loads[members[0]] as i64;
        let highest_load = loads[members[count - 1]] as i64;

        // There are no receivers or donors yet. Both loads begin one step outside the members' range, so that the first
        // passes move them to the lowest and the highest load.
        let receiver_load = lowest_load - 1;
        let donor_load = highest_load + 1;

        Self {
            members,
            receivers_end: 0,
            receiver_load,
            next_receiver: 0,
            donors_start: count,
            donors_end: count,
            donor_load,
            last_donor: count,
        }
    }

    fn load_at(&self, index: usize, loads: &[usize]) -> i64 {
        loads[self.members[index]] as i64
    }

    /// Returns the difference between the highest and the lowest load.
    fn imbalance(&self, loads: &[usize]) -> usize {
        let subscriber_loads = self.members.iter().map(|member| loads[*member]);
        let highest_load = subscriber_loads.clone().max().unwrap_or(0);
        let lowest_load = subscriber_loads.min().unwrap_or(0);
        highest_load - lowest_load
    }

    /// Whether the donors have at most one partition more than the receivers, so that a move cannot help.
    fn is_balanced(&self) -> bool {
        self.donor_load - self.receiver_load <= 1
    }

    /// Chooses a partition of a most loaded subscriber for a least loaded one. Returns `None` if no move can help.
    fn next_move(&mut self, loads: &[usize], partitions_by_owner: &mut BTreeMap<usize, Vec<i32>>) -> Option<Move> {
        if self.is_balanced() {
            return None;
        }

        let partition = self.take_from_donor(loads, partitions_by_owner)?;
        let receiver = self.next_receiver(loads);
        // Either call may have started a new pass, in which the loads of donors and receivers are closer together.
        if self.is_balanced() { None } else { Some(Move { partition, receiver }) }
    }

    /// Advances to the next receiver, and returns its member number.
    fn next_receiver(&mut self, loads: &[usize]) -> usize {
        let is_pass_over = self.next_receiver >= self.receivers_end;
        if is_pass_over {
            self.start_receiver_pass(loads);
        }

        let member = self.members[self.next_receiver];
        self.next_receiver += 1;
        member
    }

    /// Raises the receivers' load by one, and adds the members with that load to the receivers.
    fn start_receiver_pass(&mut self, loads: &[usize]) {
        self.receiver_load += 1;
        while self.receivers_end < self.members.len() && self.load_at(self.receivers_end, loads) == self.receiver_load {
            self.receivers_end += 1;
        }
        self.next_receiver = 0;
    }

    /// Advances to the next donor, and returns its member number. Returns `None` if all members are exhausted.
    fn next_donor(&mut self, loads: &[usize]) -> Option<usize> {
        let is_pass_over = self.last_donor <= self.donors_start;
        if is_pass_over {
            self.start_donor_pass(loads);
        }

        let are_all_exhausted = self.last_donor == 0;
        if are_all_exhausted {
            return None;
        }
        self.last_donor -= 1;
        Some(self.members[self.last_donor])
    }

    /// Lowers the donors' load, and adds the members with that load to the donors.
    fn start_donor_pass(&mut self, loads: &[usize]) {
        let has_no_donors = self.donors_end <= self.donors_start;
        let has_other_members = self.donors_start > 0;
        if has_no_donors && has_other_members {
            // Skip to the highest load among the other members.
            self.donor_load = self.load_at(self.donors_start - 1, loads);
        } else {
            self.donor_load -= 1;
        }

        while self.donors_start > 0 && self.load_at(self.donors_start - 1, loads) == self.donor_load {
            self.donors_start -= 1;
        }
        self.last_donor = self.donors_end;
    }

    /// Takes a partition of the next donor out of `partitions_by_owner`. Returns `None` if no donor is left.
    fn take_from_donor(&mut self, loads: &[usize], partitions_by_owner: &mut BTreeMap<usize, Vec<i32>>) -> Option<i32> {
        loop {
            let donor = self.next_donor(loads)?;
            if let Some(partition) = partitions_by_owner.get_mut(&donor).and_then(Vec::pop) {
                return Some(partition);
            }
            self.exhaust_current_donor();
        }
    }

    /// Moves the donor that was chosen last to the exhausted ones. The rightmost donor, which has had its turn in this
    /// pass, takes its place.
    fn exhaust_current_donor(&mut self) {
        self.members.swap(self.last_donor, self.donors_end - 1);
        self.donors_end -= 1;
    }
}
