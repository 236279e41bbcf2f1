//! The writes that earlier processes of a broker kept as journal members, and left in its journal folder.
//!
//! A *tail* is the newest writes of one shard, which the bucket may lack.

use std::collections::BTreeMap;

use super::{JournalWrite, Sequence};
use crate::{Epoch, Incarnation, ShardId};

/// All that a member had of a shard when its process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InheritedTail<W> {
    /// Epoch of the owner that named the member.
    pub epoch: Epoch,
    /// The bucket had all writes up to this one. The kept ones follow it without a gap.
    pub durable: Sequence,
    pub writes: Vec<W>,
}

/// The tails of a broker's predecessors. They never grow, so reading them needs no promise to refuse older owners.
#[derive(Debug)]
pub struct InheritedTails<W> {
    tails: BTreeMap<(ShardId, Incarnation), InheritedTail<W>>,
}

impl<W> Default for InheritedTails<W> {
    fn default() -> Self {
        Self { tails: BTreeMap::new() }
    }
}

impl<W: JournalWrite> InheritedTails<W> {
    pub fn insert(&mut self, shard: ShardId, member: Incarnation, tail: InheritedTail<W>) {
        self.tails.insert((shard, member), tail);
    }

    pub fn bytes(&self) -> usize {
        self.tails.values().flat_map(|tail| &tail.writes).map(W::size).sum()
    }

    /// The writes that `member` kept for the owner `epoch`, after the last one in the bucket.
    ///
    /// Returns `None` if there is no such tail, as when its files were lost, or if there is a gap between `after` and the tail.
    pub fn read(
        &self,
        shard: ShardId,
        member: Incarnation,
        epoch: Epoch,
        after: Sequence,
    ) -> Option<Vec<(Sequence, W)>> {
        let tail = self.tails.get(&(shard, member))?;
        if tail.epoch != epoch || after < tail.durable {
            return None;
        }

        let numbered = (tail.durable + 1..).zip(tail.writes.iter().cloned());
        Some(numbered.filter(|(sequence, _)| *sequence > after).collect())
    }

    /// Forgets the tails of owners before `epoch`, which now serves the shard. Returns the members that had them.
    pub fn forget_before(&mut self, shard: ShardId, epoch: Epoch) -> Vec<Incarnation> {
        let forgotten = self.tails.extract_if(.., |(tail_shard, _), tail| *tail_shard == shard && tail.epoch < epoch);
        forgotten.map(|((_, member), _)| member).collect()
    }

    /// Forgets all tails of a shard once the bucket has the write number `joined`, which made this process a member. This
    /// process then has all that a new owner needs. Before that, the write may be from a fenced owner. Returns the members
    /// that had the tails.
    pub fn forget_replaced(&mut self, shard: ShardId, joined: Sequence, durable: Sequence) -> Vec<Incarnation> {
        if durable < joined {
            return Vec::new();
        }
        let after_all_epochs = Epoch::MAX;
        self.forget_before(shard, after_all_epochs)
    }
}
