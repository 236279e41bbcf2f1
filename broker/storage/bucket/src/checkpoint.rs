//! Storing the whole state of a partition.
//!
//! Appends already store each change of state with their batch. A checkpoint writes only what appends do not know of: entries
//! that no longer exist, and entries that the caller changed without an append.
//!
//! Invariant: a checkpoint never replaces an entry that a later append has written.

use std::collections::HashMap;

use bytes::Bytes;
use lockgate_log::store::{Offset, StateEntry, StoreError};

use super::keys::{self, PartitionNumber};
use super::partition_handle::BucketPartitionHandle;
use super::rows::StateRow;
use super::writer::WriteOp;

impl BucketPartitionHandle {
    pub(super) async fn store_state(&self, end: Offset, state: Vec<StateEntry>) -> Result<(), StoreError> {
        self.wait_durable(end).await?;
        {
            let mut log = self.partition.log.lock();
            log.check_usable(self.generation)?;
            log.begin_checkpoint();
        }
        let stored = self.read_latest_state().await;
        let written = {
            let mut log = self.partition.log.lock();
            let changed = log.end_checkpoint();
            let stored = stored?;
            log.check_usable(self.generation)?;
            let ops = checkpoint_ops(self.partition.number, end, state, &stored, |key| changed.contains(key));
            self.shard.write_durably(ops, log.next_route())?
        };
        written.await
    }

    /// The stored state, including all appends before this call.
    async fn read_latest_state(&self) -> Result<HashMap<Bytes, StateRow>, StoreError> {
        self.shard.wait_readable().await?;
        let rows = self.read_state().await?;
        Ok(rows.into_iter().collect())
    }
}

/// The writes that turn the stored state into the state at `end`, without entries that later appends have changed.
/// `changed` tells whether an append has changed an entry since the checkpoint began.
fn checkpoint_ops(
    number: PartitionNumber,
    end: Offset,
    state: Vec<StateEntry>,
    stored: &HashMap<Bytes, StateRow>,
    changed: impl Fn(&Bytes) -> bool,
) -> Vec<WriteOp> {
    let is_newer = |key: &Bytes| changed(key) || stored.get(key).is_some_and(|row| row.end > end);
    let state: HashMap<Bytes, Bytes> =
        state.into_iter().filter(|entry| !entry.value.is_empty()).map(|entry| (entry.key, entry.value)).collect();
    let removed = stored.keys().filter(|key| !state.contains_key(*key) && !is_newer(key));
    let mut ops: Vec<WriteOp> = removed.map(|key| WriteOp::Delete(keys::state(number, key))).collect();
    let differs = |(key, value): &(&Bytes, &Bytes)| stored.get(*key).is_none_or(|row| row.value != **value);
    let changed = state.iter().filter(|(key, _)| !is_newer(key)).filter(differs);
    ops.extend(
        changed.map(|(key, value)| {
            WriteOp::Put(keys::state(number, key), StateRow { end, value: value.clone() }.encode())
        }),
    );
    ops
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
        let stored =
            stored.iter().map(|(key, end, value)| (Bytes::from_static(key.as_bytes()), row(*end, value))).collect();
        let mut put = Vec::new();
        let mut deleted = Vec::new();
        for op in checkpoint_ops(7, 10, state, &stored, |key| key == "racing") {
            let name = |key: Bytes| String::from_utf8_lossy(&key[keys::STATE_PREFIX_LEN..]).into_owned();
            match op {
                WriteOp::Put(key, _) => put.push(name(key)),
                WriteOp::Delete(key) => deleted.push(name(key)),
            }
        }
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
