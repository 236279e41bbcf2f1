//! One partition of a coordinator's topic, with the state that its records add up to.
//!
//! A partition can be loaded, lost to another broker and loaded again. The *load epoch* numbers the loads, so that work
//! which began in an earlier one can be recognized and ignored.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use parking_lot::RwLock;

/// The state of one group or transactional id.
pub struct CoordinatorEntry<T> {
    pub id: Arc<str>,
    pub partition: i32,
    /// The load of the partition that the entry belongs to.
    pub load_epoch: u64,
    state: T,
}

impl<T> Deref for CoordinatorEntry<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.state
    }
}

/// Whether this broker answers for the ids of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CoordinatorState {
    Active,
    Loading,
    /// The partition is offline, or the coordinator is stopping.
    Unavailable,
    /// Another broker is their coordinator.
    NotOwned,
}

impl CoordinatorState {
    fn needs_load(self) -> bool {
        matches!(self, CoordinatorState::Loading | CoordinatorState::Unavailable)
    }

    fn error(self) -> Option<ResponseError> {
        match self {
            CoordinatorState::Active => None,
            CoordinatorState::Loading => Some(ResponseError::CoordinatorLoadInProgress),
            CoordinatorState::Unavailable => Some(ResponseError::CoordinatorNotAvailable),
            CoordinatorState::NotOwned => Some(ResponseError::NotCoordinator),
        }
    }
}

pub struct CoordinatorPartition<T> {
    pub index: i32,
    inner: RwLock<Inner<T>>,
}

struct Inner<T> {
    /// Increases whenever a load finishes or its entries are unloaded.
    load_epoch: u64,
    state: CoordinatorState,
    /// Empty unless the state is `Active`.
    entries: HashMap<Arc<str>, Arc<CoordinatorEntry<T>>>,
}

impl<T> Inner<T> {
    fn unload(&mut self, state: CoordinatorState) -> Vec<Arc<CoordinatorEntry<T>>> {
        self.load_epoch += 1;
        self.state = state;
        std::mem::take(&mut self.entries).into_values().collect()
    }
}

impl<T> CoordinatorPartition<T> {
    pub(super) fn new(index: i32, state: CoordinatorState) -> Self {
        Self { index, inner: RwLock::new(Inner { load_epoch: 0, state, entries: HashMap::new() }) }
    }

    pub(super) fn state(&self) -> CoordinatorState {
        self.inner.read().state
    }

    /// The error for all requests to this partition; `None` while it is active.
    pub fn error(&self) -> Option<ResponseError> {
        self.state().error()
    }

    pub fn get(&self, id: &str) -> Result<Option<Arc<CoordinatorEntry<T>>>, ResponseError> {
        let inner = self.inner.read();
        match inner.state.error() {
            Some(error) => Err(error),
            None => Ok(inner.entries.get(id).cloned()),
        }
    }

    /// Returns the entry, or a new one with the state from `create`. Nothing of a new entry is stored yet.
    pub fn get_or_insert(
        &self,
        id: &Arc<str>,
        create: impl FnOnce() -> Result<T, ResponseError>,
    ) -> Result<Arc<CoordinatorEntry<T>>, ResponseError> {
        let mut inner = self.inner.write();
        if let Some(error) = inner.state.error() {
            return Err(error);
        }
        if let Some(entry) = inner.entries.get(id) {
            return Ok(Arc::clone(entry));
        }

        let entry = self.new_entry(Arc::clone(id), inner.load_epoch, create()?);
        inner.entries.insert(Arc::clone(id), Arc::clone(&entry));
        Ok(entry)
    }

    fn new_entry(&self, id: Arc<str>, load_epoch: u64, state: T) -> Arc<CoordinatorEntry<T>> {
        Arc::new(CoordinatorEntry { id, partition: self.index, load_epoch, state })
    }

    pub fn entries(&self) -> Vec<Arc<CoordinatorEntry<T>>> {
        self.inner.read().entries.values().cloned().collect()
    }

    pub(super) fn len(&self) -> usize {
        self.inner.read().entries.len()
    }

    /// Runs `append`, or returns `None` if the entry was unloaded. The lock keeps an unload from happening in between, so
    /// no entry of an earlier load can append while a later load reads the log.
    pub fn append<R>(&self, entry: &CoordinatorEntry<T>, append: impl FnOnce() -> R) -> Option<R> {
        let inner = self.inner.read();
        if inner.load_epoch == entry.load_epoch { Some(append()) } else { None }
    }

    /// Removes an entry, unless a new one has its id.
    pub fn remove(&self, entry: &Arc<CoordinatorEntry<T>>) {
        let mut inner = self.inner.write();
        if inner.entries.get(&entry.id).is_some_and(|current| Arc::ptr_eq(current, entry)) {
            inner.entries.remove(&entry.id);
        }
    }

    pub(super) fn unload_current(&self, state: CoordinatorState) -> Vec<Arc<CoordinatorEntry<T>>> {
        self.inner.write().unload(state)
    }

    /// Like [`Self::unload_current`], but does nothing and returns `None` unless `load_epoch` is the current one.
    pub(super) fn unload(&self, load_epoch: u64, state: CoordinatorState) -> Option<Vec<Arc<CoordinatorEntry<T>>>> {
        let mut inner = self.inner.write();
        if load_epoch != inner.load_epoch {
            return None;
        }
        Some(inner.unload(state))
    }

    /// Marks the partition as this broker's, and as loading. Returns false, and changes nothing, if this broker already has it.
    pub(super) fn acquire(&self) -> bool {
        let mut inner = self.inner.write();
        let is_new = inner.state == CoordinatorState::NotOwned;
        if is_new {
            inner.state = CoordinatorState::Loading;
        }
        is_new
    }

    /// The epoch for [`Self::finish_load`]; `None` if the partition does not have to be loaded.
    pub(super) fn pending_load(&self) -> Option<u64> {
        let inner = self.inner.read();
        if inner.state.needs_load() { Some(inner.load_epoch) } else { None }
    }

    /// Notes that a load has found the partition offline. Does nothing if that load is outdated.
    pub(super) fn set_unavailable(&self, load_epoch: u64) {
        let mut inner = self.inner.write();
        if inner.load_epoch == load_epoch && inner.state == CoordinatorState::Loading {
            inner.state = CoordinatorState::Unavailable;
        }
    }

    /// Activates the partition and returns its entries: none if it was unloaded, or loaded by another task, in the
    /// meantime.
    pub(super) fn finish_load(&self, load_epoch: u64, loaded: Vec<(Arc<str>, T)>) -> Vec<Arc<CoordinatorEntry<T>>> {
        let mut inner = self.inner.write();
        if inner.load_epoch != load_epoch || !inner.state.needs_load() {
            return Vec::new();
        }

        inner.load_epoch += 1;
        inner.state = CoordinatorState::Active;
        let entries: Vec<_> =
            loaded.into_iter().map(|(id, state)| self.new_entry(id, inner.load_epoch, state)).collect();
        inner.entries = entries.iter().map(|entry| (Arc::clone(&entry.id), Arc::clone(entry))).collect();
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_an_earlier_load_cannot_append() {
        let partition = CoordinatorPartition::new(0, CoordinatorState::NotOwned);
        assert_eq!(partition.get("a").err(), Some(ResponseError::NotCoordinator));
        assert!(partition.acquire() && !partition.acquire(), "the second call changes nothing");
        let load_epoch = partition.pending_load().expect("a pending load");
        let entries = partition.finish_load(load_epoch, vec![("a".into(), 1)]);
        assert_eq!(partition.append(&entries[0], || "appended"), Some("appended"));
        assert!(partition.finish_load(load_epoch, vec![("b".into(), 2)]).is_empty(), "another task has loaded it");

        let unloaded = partition.unload(entries[0].load_epoch, CoordinatorState::Loading).expect("entries");
        assert!(Arc::ptr_eq(&unloaded[0], &entries[0]));
        assert!(partition.unload(entries[0].load_epoch, CoordinatorState::Loading).is_none());
        assert_eq!(partition.append(&entries[0], || "appended"), None);
        assert_eq!(partition.get("a").err(), Some(ResponseError::CoordinatorLoadInProgress));
    }
}
