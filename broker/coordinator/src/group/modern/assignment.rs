//! Sets of partitions.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

pub(in crate::group) type Assignment = Partitions<Uuid>;

/// Partition indexes by key: a topic id, or in a streams group a subtopology and role. No key has an empty set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct Partitions<K>(BTreeMap<K, BTreeSet<i32>>);

impl<K> Default for Partitions<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Clone + Ord> Partitions<K> {
    /// Adds a partition, and returns whether it is new.
    pub(in crate::group) fn insert(&mut self, topic: K, partition: i32) -> bool {
        self.0.entry(topic).or_default().insert(partition)
    }

    pub(in crate::group) fn remove(&mut self, topic: K, partition: i32) {
        if let Some(partitions) = self.0.get_mut(&topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.0.remove(&topic);
            }
        }
    }

    pub(in crate::group) fn contains(&self, topic: K, partition: i32) -> bool {
        self.0.get(&topic).is_some_and(|partitions| partitions.contains(&partition))
    }

    pub(in crate::group) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Number of partitions.
    pub(in crate::group) fn len(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    pub(in crate::group) fn topics(&self) -> impl Iterator<Item = (K, &BTreeSet<i32>)> {
        self.0.iter().map(|(topic, partitions)| (topic.clone(), partitions))
    }

    pub(in crate::group) fn of_topic(&self, topic: &K) -> impl Iterator<Item = i32> {
        self.0.get(topic).into_iter().flatten().copied()
    }

    /// The number of topics and partitions together, which the memory grows with.
    pub(in crate::group) fn item_count(&self) -> usize {
        self.topic_count() + self.len()
    }

    pub(in crate::group) fn topic_count(&self) -> usize {
        self.0.len()
    }

    pub(in crate::group) fn partitions(&self) -> impl Iterator<Item = (K, i32)> {
        self.topics()
            .flat_map(|(topic, partitions)| partitions.iter().map(move |partition| (topic.clone(), *partition)))
    }

    pub(in crate::group) fn is_subset(&self, other: &Self) -> bool {
        self.partitions().all(|(topic, partition)| other.contains(topic, partition))
    }

    pub(in crate::group) fn overlaps(&self, other: &Self) -> bool {
        self.partitions().any(|(topic, partition)| other.contains(topic, partition))
    }
}

impl<K: Clone + Ord> FromIterator<(K, i32)> for Partitions<K> {
    fn from_iter<I: IntoIterator<Item = (K, i32)>>(partitions: I) -> Self {
        let mut assignment = Self::default();
        assignment.extend(partitions);
        assignment
    }
}

impl<K: Clone + Ord> Extend<(K, i32)> for Partitions<K> {
    fn extend<I: IntoIterator<Item = (K, i32)>>(&mut self, partitions: I) {
        for (topic, partition) in partitions {
            self.insert(topic, partition);
        }
    }
}
