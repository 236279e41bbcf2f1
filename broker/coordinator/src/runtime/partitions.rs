//! All partitions of a coordinator's topic, and which of them this broker coordinates.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use kafka_protocol::ResponseError;
use parking_lot::Mutex;

use super::partition::{CoordinatorEntry, CoordinatorPartition, CoordinatorState};

/// Which partitions of its topic a coordinator serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionOwnership {
    /// A single broker serves all partitions.
    All,
    /// The coordinator has a partition from `load_partition` until `unload_partition`.
    Assigned,
}

/// The partition that stores an id, as in Kafka: Java's `String.hashCode`, made positive, modulo the partitions.
pub fn partition_for(id: &str, partitions: i32) -> i32 {
    let hash = java_hash(id);
    let positive = if hash == i32::MIN { 0 } else { hash.abs() };
    positive % partitions.max(1)
}

fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

pub struct CoordinatorPartitions<T> {
    /// Absent until the topic exists.
    partitions: OnceLock<Box<[Arc<CoordinatorPartition<T>>]>>,
    /// This broker's partitions. They can be assigned before the topic is open.
    assigned: Mutex<BTreeSet<i32>>,
}

impl<T> Default for CoordinatorPartitions<T> {
    fn default() -> Self {
        Self { partitions: OnceLock::new(), assigned: Mutex::default() }
    }
}

impl<T> CoordinatorPartitions<T> {
    pub(super) fn create(&self, count: i32, ownership: PartitionOwnership) {
        let state = match ownership {
            PartitionOwnership::All => CoordinatorState::Loading,
            PartitionOwnership::Assigned => CoordinatorState::NotOwned,
        };
        self.partitions
            .get_or_init(|| (0..count).map(|index| Arc::new(CoordinatorPartition::new(index, state))).collect());

        // Catch up on the assignments that were made before the partitions existed. `acquire` marks them as loading.
        let assigned_indexes = self.assigned.lock().clone();
        for partition in self.iter() {
            if assigned_indexes.contains(&partition.index) {
                partition.acquire();
            }
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<CoordinatorPartition<T>>> {
        match self.partitions.get() {
            Some(partitions) => partitions.iter(),
            None => [].iter(),
        }
    }

    pub fn get(&self, index: i32) -> Option<&Arc<CoordinatorPartition<T>>> {
        self.partitions.get()?.get(usize::try_from(index).ok()?)
    }

    pub fn partition_for(&self, id: &str) -> Result<&Arc<CoordinatorPartition<T>>, ResponseError> {
        let partitions = self.partitions.get().ok_or(ResponseError::CoordinatorLoadInProgress)?;
        let index = partition_for(id, partitions.len() as i32);
        self.get(index).ok_or(ResponseError::CoordinatorNotAvailable)
    }

    pub fn find(&self, id: &str) -> Result<Option<Arc<CoordinatorEntry<T>>>, ResponseError> {
        self.partition_for(id)?.get(id)
    }

    pub fn entries(&self) -> Vec<Arc<CoordinatorEntry<T>>> {
        self.iter().flat_map(|partition| partition.entries()).collect()
    }

    /// The memory of a list of all entries, which takes `bytes_per_entry` for each besides its id.
    pub fn listing_bytes(&self, bytes_per_entry: usize) -> usize {
        self.entries().iter().map(|entry| bytes_per_entry + entry.id.len()).sum()
    }

    pub fn entry_count(&self) -> usize {
        self.iter().map(|partition| partition.len()).sum()
    }

    /// Whether a partition is still being loaded. False before the topic is open.
    pub(super) fn is_loading(&self) -> bool {
        self.iter().any(|partition| partition.state() == CoordinatorState::Loading)
    }

    /// Returns the reason why [`Self::entries`] is incomplete, or `None` if it is complete. Partitions of other brokers do not
    /// count, because those brokers list them.
    pub fn listing_error(&self) -> Option<ResponseError> {
        if self.partitions.get().is_none() {
            return Some(ResponseError::CoordinatorLoadInProgress);
        }
        self.iter().filter_map(|partition| partition.error()).find(|error| *error != ResponseError::NotCoordinator)
    }

    /// Assigns a partition to this broker. Returns it if it has to be loaded.
    pub(super) fn assign(&self, index: i32) -> Option<Arc<CoordinatorPartition<T>>> {
        // The index is inserted first, so that `create` on another thread finds it.
        self.assigned.lock().insert(index);
        let partition = self.get(index)?;
        let is_newly_acquired = partition.acquire();
        if is_newly_acquired { Some(Arc::clone(partition)) } else { None }
    }

    /// Takes a partition from this broker. Returns its entries.
    pub(super) fn unassign(&self, index: i32) -> Vec<Arc<CoordinatorEntry<T>>> {
        self.assigned.lock().remove(&index);
        match self.get(index) {
            Some(partition) => partition.unload_current(CoordinatorState::NotOwned),
            None => Vec::new(),
        }
    }

    /// Unloads all partitions when the coordinator stops. Returns their entries.
    pub(super) fn close(&self) -> Vec<Arc<CoordinatorEntry<T>>> {
        self.iter().flat_map(|partition| partition.unload_current(CoordinatorState::Unavailable)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_for_uses_javas_hash() {
        assert_eq!(java_hash("abc"), 96_354);
        assert_eq!(java_hash(""), 0);
        // Known collision with Integer.MIN_VALUE.
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(partition_for("polygenelubricants", 50), 0);
        // One char in Rust, two in Java.
        assert_eq!(java_hash("\u{1F600}"), 0xD83D * 31 + 0xDE00);
        assert_eq!(partition_for("abc", 50), 4);
    }
}
