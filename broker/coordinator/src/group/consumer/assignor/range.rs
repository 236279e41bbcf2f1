//! The range assignor: contiguous ranges of each topic's partitions, for static members first.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::{GroupSpec, MemberSpec};
use crate::group::modern::Assignment;

/// The partitions of a topic that are not assigned yet.
struct UnassignedRange {
    partition_count: i32,
    min_per_member: i32,
    members_with_extra: i32,
    first_unassigned: i32,
}

impl UnassignedRange {
    /// Removes and returns the partitions for the next subscriber.
    fn take(&mut self) -> std::ops::Range<i32> {
        let mut quota = self.min_per_member;
        if self.members_with_extra > 0 {
            quota += 1;
            self.members_with_extra -= 1;
        }

        let start = self.first_unassigned;
        self.first_unassigned = (start + quota).min(self.partition_count);
        start..self.first_unassigned
    }
}

pub(super) fn assign(spec: &GroupSpec) -> BTreeMap<Arc<str>, Assignment> {
    let mut subscriber_counts: BTreeMap<Uuid, i32> = BTreeMap::new();
    for topic in spec.members.values().flat_map(|member| member.topics.iter()) {
        *subscriber_counts.entry(*topic).or_default() += 1;
    }

    let mut unassigned_ranges = BTreeMap::new();
    for (topic, subscriber_count) in subscriber_counts {
        let partition_count = spec.partitions(topic);
        let quota = partition_count / subscriber_count;
        let extra = partition_count % subscriber_count;
        unassigned_ranges.insert(
            topic,
            UnassignedRange { partition_count, min_per_member: quota, members_with_extra: extra, first_unassigned: 0 },
        );
    }

    let mut assignments = BTreeMap::new();
    for (id, member) in sorted_members(spec) {
        let mut assignment = Assignment::default();
        for topic in member.topics.iter() {
            if let Some(unassigned_range) = unassigned_ranges.get_mut(topic) {
                let partitions = unassigned_range.take();
                assignment.extend(partitions.map(|partition| (*topic, partition)));
            }
        }
        assignments.insert(Arc::clone(id), assignment);
    }
    assignments
}

/// Sorts static members first, by instance id, and then the others by member id. So a restarted static member gets the
/// same ranges.
fn sorted_members(spec: &GroupSpec) -> Vec<(&Arc<str>, &MemberSpec)> {
    let (mut static_members, dynamic_members): (Vec<_>, Vec<_>) =
        spec.members.iter().partition(|(_, member)| member.instance.is_some());
    static_members.sort_by_key(|(_, member)| &member.instance);
    // The map has yielded the dynamic members in the order of their ids.
    static_members.into_iter().chain(dynamic_members).collect()
}
