//! The writes that earlier processes of a broker kept as journal members, and left in its journal folder.
//!
//! A *tail* is the newest writes of one shard, which the bucket may lack.

use std::collections::BTreeMap;

use super::{JournalWrite, Sequence};
use crate::{Epoch, Incarnation, ShardId};

/// The writes of a shard that a member had when its process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InheritedTail<W> {
    /// Epoch of the owner that named the member.
    pub epoch: Epoch,
    /// The bucket had all writes up to this one. The kept ones follow it without a gap.
    pub durable: Sequence,
    pub writes: Vec<W>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TailKey {
    shard: ShardId,
    /// The process that kept the tail.
    member: Incarnation,
}

/// The tails of this broker's earlier processes. No owner can append to them, so they can be read without fencing the old
/// owner first.
#[derive(Debug)]
pub struct InheritedTails<W> {
    tails: BTreeMap<TailKey, InheritedTail<W>>,
}

impl<W> Default for InheritedTails<W> {
    fn default() -> Self {
        Self { tails: BTreeMap::new() }
    }
}

impl<W: JournalWrite> InheritedTails<W> {
    pub fn insert(&mut self, shard: ShardId, member: Incarnation, tail: InheritedTail<W>) {
        self.tails.insert(TailKey { shard, member }, tail);
    }

    pub fn bytes(&self) -> usize {
        self.tails.values().flat_map(|tail| &tail.writes).map(W::size).sum()
    }

    /// The writes that `member` kept for the owner of `epoch`, from the one that follows `after`, the last write in the bucket.
    ///
    /// Returns `None` if there is no such tail, as when its files were lost, or if there is a gap between `after` and the tail.
    pub fn read(
        &self,
        shard: ShardId,
        member: Incarnation,
        epoch: Epoch,
        after: Sequence,
    ) -> Option<Vec<(Sequence, W)>> {
        let tail = self.tails.get(&TailKey { shard, member })?;
        if tail.epoch != epoch || after < tail.durable {
            return None;
        }

        let numbered_writes = (tail.durable + 1..).zip(tail.writes.iter().cloned());
        Some(numbered_writes.filter(|(sequence, _)| *sequence > after).collect())
    }

    /// Forgets the tails of owners before `epoch`, which now serves the shard. Returns the members that had them.
    pub fn forget_before(&mut self, shard: ShardId, epoch: Epoch) -> Vec<Incarnation> {
        let removed_tails = self.tails.extract_if(.., |key, tail| key.shard == shard && tail.epoch < epoch);
        removed_tails.map(|(key, _)| key.member).collect()
    }

    /// Forgets all tails of a shard if this process has replaced the earlier ones as a member. Returns the members that had
    /// the tails.
    ///
    /// `joined` is the number of the write that made this process a member, and `durable` that of the last write in the bucket.
    pub fn forget_replaced(&mut self, shard: ShardId, joined: Sequence, durable: Sequence) -> Vec<Incarnation> {
        if durable < joined {
            // The membership is not certain yet: its write may come from a fenced owner, and never reach the bucket.
            return Vec::new();
        }
        self.forget_before(shard, Epoch::MAX)
    }
}
