//! The range assignor: contiguous ranges of each topic's partitions, for static members first.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::{GroupSpec, MemberSpec};
use crate::group::modern::Assignment;

/// The partitions of a topic that are not assigned yet.
struct UnassignedRange {
    partitions: i32,
    /// The number of partitions that each subscriber gets at least.
    quota: i32,
    /// Number of members that still get one more than the quota.
    extra: i32,
    /// The first unassigned partition.
    next: i32,
}

impl UnassignedRange {
    /// Removes and returns the partitions for the next subscriber.
    fn take(&mut self) -> std::ops::Range<i32> {
        let mut quota = self.quota;
        if self.extra > 0 {
            quota += 1;
            self.extra -= 1;
        }

        let start = self.next;
        self.next = (start + quota).min(self.partitions);
        start..self.next
    }
}

pub(super) fn assign(spec: &GroupSpec) -> BTreeMap<Arc<str>, Assignment> {
    let mut subscribers: BTreeMap<Uuid, i32> = BTreeMap::new();
    for topic in spec.members.values().flat_map(|member| &member.topics) {
        *subscribers.entry(*topic).or_default() += 1;
    }

    let mut topics = BTreeMap::new();
    for (topic, members) in subscribers {
        let partitions = spec.partitions(topic);
        let range = UnassignedRange { partitions, quota: partitions / members, extra: partitions % members, next: 0 };
        topics.insert(topic, range);
    }

    let mut assigned = BTreeMap::new();
    for (id, member) in sorted_members(spec) {
        let mut assignment = Assignment::default();
        for topic in &member.topics {
            let range = topics.get_mut(topic).map(UnassignedRange::take).unwrap_or_default();
            assignment.extend(range.map(|partition| (*topic, partition)));
        }
        assigned.insert(Arc::clone(id), assignment);
    }
    assigned
}

/// Sorts static members first, by instance id, and then the others by member id. So a restarted static member gets the
/// same ranges.
fn sorted_members(spec: &GroupSpec) -> Vec<(&Arc<str>, &MemberSpec)> {
    let mut members: Vec<_> = spec.members.iter().collect();
    members.sort_by_key(|(id, member)| (member.instance.is_none(), member.instance.as_ref().unwrap_or(id)));
    members
}
