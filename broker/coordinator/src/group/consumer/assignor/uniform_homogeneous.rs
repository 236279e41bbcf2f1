//! The uniform assignor for groups whose members all subscribe to the same topics.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use uuid::Uuid;

use super::GroupSpec;
use crate::group::modern::Assignment;

pub(super) fn assign(spec: &GroupSpec) -> BTreeMap<Arc<str>, Assignment> {
    let Some(first) = spec.members.values().next() else { return BTreeMap::new() };
    let topics = &first.topics;
    let taken: HashSet<(Uuid, i32)> = spec.members.values().flat_map(|member| member.owned.partitions()).collect();
    let every = topics.iter().flat_map(|topic| (0..spec.partitions(*topic)).map(|partition| (*topic, partition)));
    let total = every.clone().count();
    let mut unassigned: Vec<_> = every.filter(|partition| !taken.contains(partition)).collect();

    let quota = total / spec.members.len();
    let with_extra = members_with_extra_partition(spec, topics, quota, total % spec.members.len());

    // Members keep their partitions up to their quotas, and give up the others.
    let mut assigned = BTreeMap::new();
    let mut unfilled = Vec::new();
    for (id, member) in &spec.members {
        let mut quota = if with_extra.contains(id) { quota + 1 } else { quota };
        let mut kept = Assignment::default();
        for (topic, partition) in member.owned.partitions().filter(|(topic, _)| topics.contains(topic)) {
            if quota > 0 {
                quota -= 1;
                kept.insert(topic, partition);
            } else {
                unassigned.push((topic, partition));
            }
        }
        assigned.insert(Arc::clone(id), kept);
        if quota > 0 {
            unfilled.push((id, quota));
        }
    }

    // The unassigned partitions fill the remaining quotas.
    let mut unassigned = unassigned.into_iter();
    for (id, quota) in unfilled {
        if let Some(assignment) = assigned.get_mut(id) {
            assignment.extend(unassigned.by_ref().take(quota));
        }
    }
    assigned
}

/// The members that get one partition more than the others. Those that have one more now come first, so that it does
/// not move.
fn members_with_extra_partition<'a>(
    spec: &'a GroupSpec,
    topics: &BTreeSet<Uuid>,
    quota: usize,
    count: usize,
) -> HashSet<&'a Arc<str>> {
    let (first, others): (Vec<_>, Vec<_>) = spec.members.iter().partition(|(_, member)| {
        let owned = member.owned.partitions().filter(|(topic, _)| topics.contains(topic)).count();
        owned > quota
    });
    first.into_iter().chain(others).take(count).map(|(id, _)| id).collect()
}
