//! Checkpoints: storing the whole state of a partition, such as its producers' sequence numbers. An entry with an empty
//! value counts as removed.
//!
//! Appends already store each change of state with their batch. A checkpoint writes only the other changes: entries
//! that no longer exist, and entries that the caller changed without an append.
//!
//! Invariant: a checkpoint never replaces an entry that a later append has written.

use std::collections::HashMap;
use std::hash::BuildHasher;

use bytes::Bytes;
use lockgate_log::store::{Offset, StateEntry, StoreError};

use super::keys::{self, PartitionNumber};
use super::partition_handle::BucketPartitionHandle;
use super::rows::StateRow;
use super::writer::WriteOp;

impl BucketPartitionHandle {
    /// Stores `state`, which is the partition's state at the end offset `end`.
    pub(super) async fn store_state(&self, end: Offset, state: Vec<StateEntry>) -> Result<(), StoreError> {
        // The bucket gets the batches up to `end` first.
        self.wait_durable(end).await?;
        let durable_write = {
            let mut log = self.partition.log.lock();
            log.check_usable(self.generation)?;
            let ops = log.stored_state.checkpoint(self.partition.number, end, state);
            self.shard.write_durably(ops, log.next_route())?
        };
        durable_write.await
    }
}

/// Remembers the stored rows of an open partition's state, so that a checkpoint need not read them from the bucket.
#[derive(Default)]
pub(super) struct StoredState {
    rows: HashMap<Box<[u8]>, StoredRow>,
    /// State entries of the last append. Equal entries of the next one are not written again.
    last_delta: Vec<StateEntry>,
}

struct StoredRow {
    /// The partition's end offset at which the entry had this value.
    end: Offset,
    /// A hash is enough to detect a change. It has a random key, so producers cannot cause a collision.
    value_hash: u64,
}

impl StoredState {
    pub(super) fn of(rows: &[(Bytes, StateRow)]) -> Self {
        let mut state = Self::default();
        for (key, row) in rows {
            state.remember(key, row);
        }
        state
    }

    fn remember(&mut self, key: &[u8], row: &StateRow) {
        let stored_row = StoredRow { end: row.end, value_hash: self.rows.hasher().hash_one(&row.value) };
        // The lookup avoids allocating a key that the map already has.
        if let Some(existing_row) = self.rows.get_mut(key) {
            *existing_row = stored_row;
        } else {
            self.rows.insert(key.into(), stored_row);
        }
    }

    /// Remembers the row as stored, and returns the write that stores it.
    fn put(&mut self, number: PartitionNumber, key: &[u8], row: StateRow) -> WriteOp {
        self.remember(key, &row);
        WriteOp::Put(keys::state(number, key), row.encode())
    }

    /// Adds to `ops` the writes for `delta`: the entries that an append has changed. `end` is the append's end offset.
    pub(super) fn append(
        &mut self,
        number: PartitionNumber,
        end: Offset,
        delta: Vec<StateEntry>,
        ops: &mut Vec<WriteOp>,
    ) {
        for entry in &delta {
            if !self.last_delta.contains(entry) {
                // A removed entry is written as an empty row, so that a checkpoint of an earlier offset cannot bring it
                // back.
                ops.push(self.put(number, &entry.key, StateRow { end, value: entry.value.clone() }));
            }
        }
        self.last_delta = delta;
    }

    /// Returns the writes that turn the stored state into the state at `end`, and updates `self` to match. Entries that
    /// later appends have changed are left alone.
    fn checkpoint(&mut self, number: PartitionNumber, end: Offset, state: Vec<StateEntry>) -> Vec<WriteOp> {
        // The next append writes all its entries: the checkpoint may delete rows that equal those of the last append.
        self.last_delta.clear();
        let state: HashMap<Bytes, Bytes> =
            state.into_iter().filter(|entry| !entry.value.is_empty()).map(|entry| (entry.key, entry.value)).collect();

        let mut ops = Vec::new();
        let obsolete_rows = self.rows.extract_if(|key, row| row.end <= end && !state.contains_key(&**key));
        for (key, _) in obsolete_rows {
            ops.push(WriteOp::Delete(keys::state(number, &key)));
        }

        for (key, value) in state {
            let value_hash = self.rows.hasher().hash_one(&value);
            let needs_write = match self.rows.get(&*key) {
                None => true,
                // A later append has written a newer value.
                Some(row) if row.end > end => false,
                Some(row) => row.value_hash != value_hash,
            };
            if needs_write {
                ops.push(self.put(number, &key, StateRow { end, value }));
            }
        }
        ops
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &'static str, value: &'static str) -> StateEntry {
        StateEntry { key: Bytes::from_static(key.as_bytes()), value: Bytes::from_static(value.as_bytes()) }
    }

    /// Keys that a checkpoint at offset 10 writes and deletes.
    fn changes(state: Vec<StateEntry>, stored: &[(&'static str, Offset, &'static str)]) -> (Vec<String>, Vec<String>) {
        let row = |end, value: &'static str| StateRow { end, value: Bytes::from_static(value.as_bytes()) };
        let rows: Vec<_> =
            stored.iter().map(|(key, end, value)| (Bytes::from_static(key.as_bytes()), row(*end, value))).collect();
        let mut stored = StoredState::of(&rows);
        stored.append(7, 11, vec![entry("racing", "2")], &mut Vec::new());

        let mut put = Vec::new();
        let mut deleted = Vec::new();
        for op in stored.checkpoint(7, 10, state.clone()) {
            let name = |key: Bytes| String::from_utf8_lossy(&key[keys::STATE_PREFIX_LEN..]).into_owned();
            match op {
                WriteOp::Put(key, _) => put.push(name(key)),
                WriteOp::Delete(key) => deleted.push(name(key)),
            }
        }
        assert!(stored.checkpoint(7, 10, state).is_empty(), "a repeated checkpoint writes nothing");
        (put, deleted)
    }

    #[test]
    fn checkpoint_writes_only_changed_entries_that_are_not_newer() {
        let stored = [("same", 3, "1"), ("other", 3, "1"), ("gone", 3, "1"), ("newer", 11, "2"), ("late", 11, "1")];
        let state = vec![
            entry("same", "1"),
            entry("other", "2"),
            entry("new", "1"),
            entry("newer", "1"),
            entry("racing", "1"),
            entry("none", ""),
        ];
        let (mut put, deleted) = changes(state, &stored);
        put.sort();
        assert_eq!(put, ["new", "other"]);
        assert_eq!(deleted, ["gone"]);
    }
}
