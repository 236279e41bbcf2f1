//! Sets of partitions by topic id.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

/// Partitions by topic id. Topics without partitions are removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Assignment(BTreeMap<Uuid, BTreeSet<i32>>);

impl Assignment {
    pub(super) fn insert(&mut self, topic: Uuid, partition: i32) -> bool {
        self.0.entry(topic).or_default().insert(partition)
    }

    pub(super) fn remove(&mut self, topic: Uuid, partition: i32) {
        if let Some(partitions) = self.0.get_mut(&topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.0.remove(&topic);
            }
        }
    }

    pub(in crate::group) fn contains(&self, topic: Uuid, partition: i32) -> bool {
        self.0.get(&topic).is_some_and(|partitions| partitions.contains(&partition))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Number of partitions.
    pub(in crate::group) fn len(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    pub(in crate::group) fn topics(&self) -> impl Iterator<Item = (Uuid, &BTreeSet<i32>)> {
        self.0.iter().map(|(topic, partitions)| (*topic, partitions))
    }

    pub(super) fn topic_count(&self) -> usize {
        self.0.len()
    }

    pub(in crate::group) fn partitions(&self) -> impl Iterator<Item = (Uuid, i32)> {
        self.topics().flat_map(|(topic, partitions)| partitions.iter().map(move |partition| (topic, *partition)))
    }

    pub(in crate::group) fn is_subset(&self, of: &Assignment) -> bool {
        self.partitions().all(|(topic, partition)| of.contains(topic, partition))
    }

    pub(super) fn overlaps(&self, with: &Assignment) -> bool {
        self.partitions().any(|(topic, partition)| with.contains(topic, partition))
    }
}

impl FromIterator<(Uuid, i32)> for Assignment {
    fn from_iter<I: IntoIterator<Item = (Uuid, i32)>>(partitions: I) -> Self {
        let mut assignment = Self::default();
        assignment.extend(partitions);
        assignment
    }
}

impl Extend<(Uuid, i32)> for Assignment {
    fn extend<I: IntoIterator<Item = (Uuid, i32)>>(&mut self, partitions: I) {
        for (topic, partition) in partitions {
            self.insert(topic, partition);
        }
    }
}
