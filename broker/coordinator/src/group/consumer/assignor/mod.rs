//! Kafka's server-side assignors, which distribute partitions among the members of a consumer group.

mod flow;
mod placement;
mod range;
#[cfg(test)]
mod tests;
mod uniform_heterogeneous;
mod uniform_homogeneous;
#[cfg(test)]
mod zone_tests;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use lockgate_catalog::group_config::Assignor;
use uuid::Uuid;

use crate::group::modern::Assignment;

pub(super) fn assign(assignor: Assignor, spec: &GroupSpec) -> BTreeMap<Arc<str>, Assignment> {
    let plain_assignment = match assignor {
        Assignor::Range => range::assign(spec),
        Assignor::Uniform if spec.is_homogeneous() => uniform_homogeneous::assign(spec),
        Assignor::Uniform => uniform_heterogeneous::assign(spec),
    };
    if spec.zones.is_empty() {
        return plain_assignment;
    }

    let zone_aware_assignment = match assignor {
        Assignor::Range => zones::range(spec),
        Assignor::Uniform => zones::uniform(spec, &plain_assignment),
    };
    // The zone-aware assignors give up on groups with too many different subscriptions and zones.
    zone_aware_assignment.unwrap_or(plain_assignment)
}

/// An index that identifies an availability zone. Only zones with both members and shards get one.
pub(super) type Zone = usize;

/// Members and topics of a group, as the input of an assignor.
#[derive(Debug, Default)]
pub(super) struct GroupSpec {
    pub(super) members: BTreeMap<Arc<str>, MemberSpec>,
    /// Partition counts of all subscribed topics.
    pub(super) topics: BTreeMap<Uuid, i32>,
    /// The zone of each partition of these topics. Empty if no member has a zone.
    pub(super) zones: BTreeMap<Uuid, Vec<Option<Zone>>>,
}

#[derive(Debug, Default)]
pub(super) struct MemberSpec {
    pub(super) instance: Option<Arc<str>>,
    pub(super) zone: Option<Zone>,
    /// The subscribed topics that exist.
    pub(super) topics: Arc<BTreeSet<Uuid>>,
    /// The current target assignment.
    pub(super) owned: Assignment,
}

impl GroupSpec {
    /// Whether all members subscribe to the same topics.
    fn is_homogeneous(&self) -> bool {
        let mut members = self.members.values();
        let Some(first) = members.next() else { return true };
        members.all(|member| member.topics == first.topics)
    }

    /// Returns the number of partitions of a topic, or 0 if the group does not subscribe to it.
    fn partitions(&self, topic: Uuid) -> i32 {
        self.topics.get(&topic).copied().unwrap_or(0)
    }

    fn zone(&self, topic: Uuid, partition: i32) -> Option<Zone> {
        let zones = self.zones.get(&topic)?;
        let index = usize::try_from(partition).ok()?;
        *zones.get(index)?
    }

    /// The number of partitions that are in the zone of their member.
    pub(super) fn local_partitions(&self, assignments: &BTreeMap<Arc<str>, Assignment>) -> usize {
        let mut local_count = 0;
        for (id, assignment) in assignments {
            if let Some(member) = self.members.get(id)
                && member.zone.is_some()
            {
                local_count +=
                    assignment.partitions().filter(|(topic, index)| self.zone(*topic, *index) == member.zone).count();
            }
        }
        local_count
    }
}
