//! The uniform assignor for groups whose members subscribe to different topics. Members keep their partitions of
//! subscribed topics, and the least loaded subscribers get the free ones. Then partitions move from the most to the
//! least loaded subscribers of each topic until nothing changes.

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

/// Members are numbers here, in the order of their ids.
struct UniformAssignmentBuilder<'a> {
    spec: &'a GroupSpec,
    /// Numbers of the members that subscribe to a topic.
    subscribers: BTreeMap<Uuid, Vec<usize>>,
    assigned: Vec<Assignment>,
    /// The *load* of each member: the number of partitions in its assignment.
    sizes: Vec<usize>,
    /// The new owner of each partition.
    owners: BTreeMap<Uuid, Vec<Option<usize>>>,
}

impl<'a> UniformAssignmentBuilder<'a> {
    fn new(spec: &'a GroupSpec) -> Self {
        let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (number, member) in spec.members.values().enumerate() {
            for topic in &member.topics {
                subscribers.entry(*topic).or_default().push(number);
            }
        }

        let mut owners = BTreeMap::new();
        for topic in subscribers.keys() {
            let partitions = usize::try_from(spec.partitions(*topic)).unwrap_or(0);
            owners.insert(*topic, vec![None; partitions]);
        }

        let count = spec.members.len();
        Self { spec, subscribers, assigned: vec![Assignment::default(); count], sizes: vec![0; count], owners }
    }

    fn keep_owned(&mut self) {
        for (number, member) in self.spec.members.values().enumerate() {
            for (topic, partition) in member.owned.partitions().filter(|(topic, _)| member.topics.contains(topic)) {
                self.assign_partition(topic, partition, number);
            }
        }
    }

    fn assign_partition(&mut self, topic: Uuid, partition: i32, member: usize) {
        let owner = self.owners.get_mut(&topic).and_then(|owners| owners.get_mut(partition as usize));
        let Some(owner) = owner else { return };
        if let Some(before) = owner.replace(member) {
            self.assigned[before].remove(topic, partition);
            self.sizes[before] -= 1;
        }
        self.assigned[member].insert(topic, partition);
        self.sizes[member] += 1;
    }

    fn assign_free(&mut self) {
        for topic in self.sorted_topics() {
            let mut loads = SubscriberLoads::new(&self.subscribers[&topic], &self.sizes);
            let free: Vec<i32> = self.owners[&topic]
                .iter()
                .enumerate()
                .filter(|(_, owner)| owner.is_none())
                .map(|(partition, _)| partition as i32)
                .collect();
            for partition in free {
                let member = loads.next_least(&self.sizes);
                self.assign_partition(topic, partition, member);
            }
        }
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

    fn balance(&mut self) {
        let mut topics = self.sorted_topics();
        topics.retain(|topic| self.subscribers[topic].len() >= 2);

        // The index of the last topic in which a partition moved, or of the first topic until one does.
        let mut last_moved = None;
        for _ in 0..MAX_ROUNDS {
            for (index, topic) in topics.iter().enumerate() {
                // A full round has passed without a move.
                if last_moved == Some(index) {
                    return;
                }
                let moved = self.balance_topic(*topic);
                if moved || last_moved.is_none() {
                    last_moved = Some(index);
                }
            }
        }
    }

    /// Moves partitions from the most to the least loaded subscribers of a topic. Returns whether any moved.
    fn balance_topic(&mut self, topic: Uuid) -> bool {
        let mut loads = SubscriberLoads::new(&self.subscribers[&topic], &self.sizes);
        if loads.imbalance(&self.sizes) <= 1 {
            return false;
        }

        let mut owned: BTreeMap<usize, Vec<i32>> = BTreeMap::new();
        for (partition, owner) in self.owners[&topic].iter().enumerate() {
            if let Some(owner) = owner {
                owned.entry(*owner).or_default().push(partition as i32);
            }
        }

        let mut moved = false;
        while !loads.is_balanced() {
            let Some(partition) = loads.take_from_most(&self.sizes, &mut owned) else { break };
            let member = loads.next_least(&self.sizes);
            // Choosing the two members has updated the loads of both ranges, so the move may no longer help.
            if loads.is_balanced() {
                break;
            }
            self.assign_partition(topic, partition, member);
            moved = true;
        }
        moved
    }
}

/// A topic's subscribers, sorted by load. The range of the least loaded ones grows to the right, that of the most
/// loaded ones to the left. Before a range grows, each member in it has given or received a partition.
struct SubscriberLoads {
    members: Vec<usize>,
    /// The least loaded members are those before this index.
    least_end: usize,
    /// The load that each of them has before it receives a partition.
    least_count: i64,
    /// Index of the next member to give to.
    next_least: usize,
    /// The most loaded members are those in `most_start..most_end`.
    most_start: usize,
    most_end: usize,
    /// The load that each of them has before it gives a partition away.
    most_count: i64,
    /// Index after the next member to take from.
    next_most: usize,
}

impl SubscriberLoads {
    /// `members` must not be empty. Each topic of a group has a subscriber.
    fn new(members: &[usize], sizes: &[usize]) -> Self {
        let mut members = members.to_vec();
        members.sort_by_key(|member| (sizes[*member], *member));
        let count = members.len();
        let load = |at: usize| sizes[members[at]] as i64;

        // Both ranges start empty, one step outside the real loads. The first use of each range takes that step.
        let least_count = load(0) - 1;
        let most_count = load(count - 1) + 1;

        Self {
            members,
            least_end: 0,
            least_count,
            next_least: 0,
            most_start: count,
            most_end: count,
            most_count,
            next_most: count,
        }
    }

    fn imbalance(&self, sizes: &[usize]) -> usize {
        let loads = self.members.iter().map(|member| sizes[*member]);
        loads.clone().max().unwrap_or(0) - loads.min().unwrap_or(0)
    }

    fn is_balanced(&self) -> bool {
        self.most_count - self.least_count <= 1
    }

    /// Returns the next member that should receive a partition.
    fn next_least(&mut self, sizes: &[usize]) -> usize {
        if self.next_least >= self.least_end {
            // Each member of the range has received a partition. Widen the range to the members with the new load.
            self.least_count += 1;
            while self.least_end < self.members.len() && sizes[self.members[self.least_end]] as i64 == self.least_count
            {
                self.least_end += 1;
            }
            self.next_least = 0;
        }

        let member = self.members[self.next_least];
        self.next_least += 1;
        member
    }

    /// Returns the next member that should give a partition away.
    fn next_most(&mut self, sizes: &[usize]) -> Option<usize> {
        if self.next_most <= self.most_start {
            // Each member of the range has had its turn. Lower the load, and widen the range to the members that have it.
            if self.most_end <= self.most_start && self.most_start > 0 {
                // No member of the range had a partition of this topic. Continue with the next load.
                self.most_count = sizes[self.members[self.most_start - 1]] as i64;
            } else {
                self.most_count -= 1;
            }
            while self.most_start > 0 && sizes[self.members[self.most_start - 1]] as i64 == self.most_count {
                self.most_start -= 1;
            }
            self.next_most = self.most_end;
        }

        self.next_most = self.next_most.checked_sub(1)?;
        Some(self.members[self.next_most])
    }

    /// Removes the last partition of the most loaded member that has one of this topic.
    fn take_from_most(&mut self, sizes: &[usize], owned: &mut BTreeMap<usize, Vec<i32>>) -> Option<i32> {
        loop {
            let member = self.next_most(sizes)?;
            if let Some(partition) = owned.get_mut(&member).and_then(Vec::pop) {
                return Some(partition);
            }
            // Move the member to the end of the range, then shorten the range.
            self.members.swap(self.next_most, self.most_end - 1);
            self.most_end -= 1;
        }
    }
}
