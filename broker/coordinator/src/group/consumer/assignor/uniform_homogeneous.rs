//! The uniform assignor for groups whose members all subscribe to the same topics.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use uuid::Uuid;

use super::GroupSpec;
use crate::group::modern::Assignment;

pub(super) fn assign(spec: &GroupSpec) -> BTreeMap<Arc<str>, Assignment> {
    let Some(first) = spec.members.values().next() else { return BTreeMap::new() };
    let topics = &first.topics;
    let owned_partitions: HashSet<(Uuid, i32)> =
        spec.members.values().flat_map(|member| member.owned.partitions()).collect();
    let all_partitions =
        topics.iter().flat_map(|topic| (0..spec.partitions(*topic)).map(|partition| (*topic, partition)));
    let partition_count = all_partitions.clone().count();
    let mut free_partitions: Vec<_> =
        all_partitions.filter(|partition| !owned_partitions.contains(partition)).collect();

    let quota = partition_count / spec.members.len();
    let members_with_extra = members_with_extra_partition(spec, topics, quota, partition_count % spec.members.len());

    // Members keep their partitions up to their quotas, and give up the others.
    let mut assignments = BTreeMap::new();
    let mut members_below_quota = Vec::new();
    for (id, member) in &spec.members {
        let mut quota_left = if members_with_extra.contains(id) { quota + 1 } else { quota };
        let mut kept_partitions = Assignment::default();
        for (topic, partition) in member.owned.partitions().filter(|(topic, _)| topics.contains(topic)) {
            if quota_left > 0 {
                quota_left -= 1;
                kept_partitions.insert(topic, partition);
            } else {
                free_partitions.push((topic, partition));
            }
        }
        assignments.insert(Arc::clone(id), kept_partitions);
        if quota_left > 0 {
            members_below_quota.push((id, quota_left));
        }
    }

    // The free partitions fill the remaining quotas.
    let mut free_partitions = free_partitions.into_iter();
    for (id, quota_left) in members_below_quota {
        if let Some(assignment) = assignments.get_mut(id) {
            assignment.extend(free_partitions.by_ref().take(quota_left));
        }
    }
    assignments
}

/// Chooses the `count` members that get one partition more than the quota. Members that are already above the quota are
/// preferred, so that fewer partitions move.
fn members_with_extra_partition<'a>(
    spec: &'a GroupSpec,
    topics: &BTreeSet<Uuid>,
    quota: usize,
    count: usize,
) -> HashSet<&'a Arc<str>> {
    let (members_above_quota, other_members): (Vec<_>, Vec<_>) = spec.members.iter().partition(|(_, member)| {
        let owned_count = member.owned.partitions().filter(|(topic, _)| topics.contains(topic)).count();
        owned_count > quota
    });
    members_above_quota.into_iter().chain(other_members).take(count).map(|(id, _)| id).collect()
}
