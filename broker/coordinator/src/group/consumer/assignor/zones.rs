//! The assignors that consider availability zones, Kafka's racks (KIP-881). They balance as well as the *plain*
//! assignors, which ignore zones. Among the balanced assignments, they choose one that gives members as many partitions
//! of their own zone as possible.
//!
//! This file translates a group into the input of [`place`], and the result back into assignments.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use super::placement::{Grouping, Member, Unit, place};
use super::{GroupSpec, MemberSpec};
use crate::group::modern::Assignment;

// The range assignor calls `place` once for each set of topics, with only the subscribers of that set. Within such a
// call all members subscribe to all units, so there is one subscription and one audience.
const ONLY_SUBSCRIPTION: usize = 0;
const ONLY_AUDIENCE: usize = 0;

/// The zone-aware uniform assignor, in which each partition is a unit. `plain_assignments` says how many partitions
/// each member should get. Returns `None` if the group has too many different subscriptions and zones.
pub(super) fn uniform(
    spec: &GroupSpec,
    plain_assignments: &BTreeMap<Arc<str>, Assignment>,
) -> Option<BTreeMap<Arc<str>, Assignment>> {
    let group = NumberedGroup::new(spec);
    let members: Vec<_> = plain_assignments
        .values()
        .enumerate()
        .map(|(number, assignment)| group.member(number, assignment.len()))
        .collect();

    let mut partitions = Vec::new();
    let mut units = Vec::new();
    for &(topic, audience) in &group.topics_with_audiences {
        for index in 0..spec.partitions(topic) {
            partitions.push((topic, index));
            units.push(group.unit(audience, &[topic], index));
        }
    }

    let member_of_unit = place(&members, &units, &group.subscriptions_by_audience)?;
    let mut assignments = vec![Assignment::default(); members.len()];
    for ((topic, index), member) in partitions.into_iter().zip(member_of_unit) {
        assignments[member].insert(topic, index);
    }
    Some(spec.members.keys().cloned().zip(assignments).collect())
}

/// Topics with equal keys are co-partitioned.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TopicSetKey {
    audience: usize,
    partition_count: i32,
}

/// The zone-aware range assignor. Returns `None` if the group has too many different zones.
///
/// Topics with the same subscribers and partition count are co-partitioned: their partitions with one index are a unit.
/// Each such set of topics is balanced by itself.
pub(super) fn range(spec: &GroupSpec) -> Option<BTreeMap<Arc<str>, Assignment>> {
    let group = NumberedGroup::new(spec);
    let mut topic_sets: BTreeMap<TopicSetKey, Vec<Uuid>> = BTreeMap::new();
    for &(topic, audience) in &group.topics_with_audiences {
        let key = TopicSetKey { audience, partition_count: spec.partitions(topic) };
        topic_sets.entry(key).or_default().push(topic);
    }

    let mut assignments = vec![Assignment::default(); group.members.len()];
    for (TopicSetKey { audience, partition_count }, topics) in topic_sets {
        // `place` gets only the subscribers of this set, so a member number becomes a position in `subscribers`.
        let subscribers = group.subscribers(audience);
        let mut units = Vec::new();
        for index in 0..partition_count {
            let mut unit = group.unit(ONLY_AUDIENCE, &topics, index);
            unit.owner = unit.owner.and_then(|owner| subscribers.binary_search(&owner).ok());
            units.push(unit);
        }

        let share = units.len() / subscribers.len();
        let members: Vec<_> = subscribers
            .iter()
            .map(|number| Member { subscription: ONLY_SUBSCRIPTION, ..group.member(*number, share) })
            .collect();
        let subscriber_of_unit = place(&members, &units, &[vec![ONLY_SUBSCRIPTION]])?;

        for (index, position) in (0..).zip(subscriber_of_unit) {
            let member = subscribers[position];
            assignments[member].extend(topics.iter().map(|topic| (*topic, index)));
        }
    }
    Some(spec.members.keys().cloned().zip(assignments).collect())
}

/// A group that identifies each member by a number: its position in the order of member ids.
struct NumberedGroup<'a> {
    spec: &'a GroupSpec,
    members: Vec<&'a MemberSpec>,
    subscriptions: Grouping,
    subscriptions_by_audience: Vec<Vec<usize>>,
    topics_with_audiences: Vec<(Uuid, usize)>,
    /// The member that currently has each partition.
    owners: HashMap<(Uuid, i32), usize>,
}

impl<'a> NumberedGroup<'a> {
    fn new(spec: &'a GroupSpec) -> Self {
        let members: Vec<_> = spec.members.values().collect();
        let subscriptions = Grouping::by(members.iter().map(|member| &member.topics));

        let mut by_topic: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (subscription, member_numbers) in subscriptions.items.iter().enumerate() {
            // All members of a subscription have the same topics.
            let first_member = members[member_numbers[0]];
            for topic in first_member.topics.iter() {
                by_topic.entry(*topic).or_default().push(subscription);
            }
        }

        // Topics that are in the same subscriptions share an audience.
        let (topic_ids, subscriptions_of_topic): (Vec<_>, Vec<_>) = by_topic.into_iter().unzip();
        let by_audience = Grouping::by(subscriptions_of_topic.iter());
        let mut audiences = Vec::new();
        for topic_indexes in &by_audience.items {
            let first_topic = topic_indexes[0];
            audiences.push(subscriptions_of_topic[first_topic].clone());
        }
        let topics = topic_ids.into_iter().zip(by_audience.group_of).collect();

        let mut owners = HashMap::new();
        for (number, member) in members.iter().enumerate() {
            owners.extend(member.owned.partitions().map(|partition| (partition, number)));
        }
        Self {
            spec,
            members,
            subscriptions,
            subscriptions_by_audience: audiences,
            topics_with_audiences: topics,
            owners,
        }
    }

    /// Returns the numbers of an audience's members, in ascending order.
    fn subscribers(&self, audience: usize) -> Vec<usize> {
        let mut subscribers = Vec::new();
        for subscription in &self.subscriptions_by_audience[audience] {
            subscribers.extend_from_slice(&self.subscriptions.items[*subscription]);
        }
        subscribers.sort_unstable();
        subscribers
    }

    /// Describes a member for [`place`]. `share` is the number of units that it would get if zones were ignored.
    fn member(&self, number: usize, share: usize) -> Member {
        Member { subscription: self.subscriptions.group_of[number], zone: self.members[number].zone, share }
    }

    /// Makes one unit of the partitions that have this index in these topics.
    fn unit(&self, audience: usize, topics: &[Uuid], index: i32) -> Unit {
        let mut zones: Vec<_> = topics.iter().filter_map(|topic| self.spec.zone(*topic, index)).collect();
        zones.sort_unstable();
        // If the partitions have different owners, the first owner counts.
        let owner = topics.iter().find_map(|topic| self.owners.get(&(*topic, index))).copied();
        Unit { audience, zones, owner }
    }
}
