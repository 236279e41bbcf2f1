//! The simulated bucket: the databases of shards with their writer epochs and fences, and controller objects. Requests
//! take effect when they arrive, even if the response is lost.

use std::collections::{BTreeMap, HashSet};

use super::super::journal::{JournalRow, JournalWrite, Sequence};
use super::super::{ControllerRef, Epoch, LivenessNote, LivenessObject, ShardId};

/// Unique number of a record.
pub(super) type RecordNumber = u64;

/// A write to the database of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteOp {
    /// Stores a record, and overwrites the row with the end of the log.
    Append { offset: usize, record: RecordNumber },
    /// Overwrites or deletes the row with the journal members.
    Members(Option<JournalRow>),
}

impl JournalWrite for WriteOp {
    fn size(&self) -> usize {
        1
    }
}

#[derive(Debug, Default)]
pub(super) struct StoredShard {
    /// Writer epoch in the manifest.
    pub(super) epoch: Epoch,
    /// Writes with lower epochs are refused.
    fence: Epoch,
    /// Number of the last write.
    pub(super) last: Sequence,
    records: Vec<RecordNumber>,
    pub(super) end: usize,
    pub(super) members: Option<JournalRow>,
    /// Ids of all writes, which detect repeated ones.
    puts: HashSet<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Bucket {
    pub(super) shards: BTreeMap<ShardId, StoredShard>,
    pub(super) controllers: BTreeMap<Epoch, ControllerRef>,
    pub(super) liveness: BTreeMap<LivenessObject, LivenessNote>,
    pub(super) liveness_writes: u64,
}

impl Bucket {
    pub(super) fn shard(&mut self, shard: ShardId) -> &mut StoredShard {
        self.shards.entry(shard).or_default()
    }

    /// Creates the object unless it exists, and returns the existing one.
    pub(super) fn create_controller(&mut self, object: ControllerRef) -> ControllerRef {
        self.controllers.entry(object.epoch).or_insert(object).clone()
    }

    pub(super) fn list_controllers(&self) -> Vec<ControllerRef> {
        self.controllers.values().rev().take(10).cloned().collect()
    }
}

impl StoredShard {
    /// First step of opening a shard.
    pub(super) fn raise(&mut self, expected: Option<Epoch>) -> Option<Epoch> {
        if expected.is_some_and(|expected| expected != self.epoch) {
            return None;
        }
        self.epoch += 1;
        Some(self.epoch)
    }

    /// Second step: writes of earlier owners fail from now on. Returns whether the opening can continue.
    pub(super) fn fence(&mut self, epoch: Epoch) -> bool {
        let is_newest = self.epoch == epoch;
        if is_newest {
            self.fence = self.fence.max(epoch);
        }
        is_newest
    }

    pub(super) fn log(&self) -> &[RecordNumber] {
        &self.records[..self.end]
    }

    /// Writes one object, and returns whether its writes are in the database.
    pub(super) fn put(&mut self, epoch: Epoch, id: u64, writes: &[(Sequence, WriteOp)]) -> bool {
        if self.puts.contains(&id) {
            return true;
        }
        if self.fence > epoch {
            return false;
        }
        self.puts.insert(id);
        for (sequence, op) in writes {
            self.last = self.last.max(*sequence);
            match op {
                WriteOp::Append { offset, record } => {
                    self.end = offset + 1;
                    self.records.resize(self.records.len().max(self.end), 0);
                    self.records[*offset] = *record;
                }
                WriteOp::Members(row) => self.members = row.clone(),
            }
        }
        true
    }
}
