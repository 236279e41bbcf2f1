//! The tails that earlier processes of a broker kept as journal members, and left in its journal folder.

use std::collections::BTreeMap;

use super::{JournalWrite, Sequence, TailCopy, TailSource};
use crate::{Epoch, Incarnation, ShardId};

/// The writes of a shard that a member had flushed when its process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InheritedTail<W> {
    /// Epoch of the owner that named the member.
    pub epoch: Epoch,
    /// The bucket had all writes up to this one.
    pub durable: Sequence,
    /// The later writes by their numbers. Only damage leaves a gap.
    pub writes: BTreeMap<Sequence, W>,
    /// Whether writes may be missing, also at the end.
    pub is_damaged: bool,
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
    /// They have acknowledged nothing outside of `tails`.
    processes_with_whole_log: Vec<Incarnation>,
}

impl<W> Default for InheritedTails<W> {
    fn default() -> Self {
        Self { tails: BTreeMap::new(), processes_with_whole_log: Vec::new() }
    }
}

impl<W: JournalWrite> InheritedTails<W> {
    pub fn insert(&mut self, shard: ShardId, member: Incarnation, tail: InheritedTail<W>) {
        self.tails.insert(TailKey { shard, member }, tail);
    }

    /// Notes that all tails of a process are inserted. For other shards and owners, it then has an empty journal.
    pub fn insert_whole_log(&mut self, member: Incarnation) {
        self.processes_with_whole_log.push(member);
    }

    pub fn bytes(&self) -> usize {
        self.tails.values().flat_map(|tail| tail.writes.values()).map(W::size).sum()
    }

    pub fn has_writes(&self) -> bool {
        self.tails.values().any(|tail| !tail.writes.is_empty())
    }

    /// The writes that `member` kept for the owner of `epoch`, from the one that follows `after`, the last write in the bucket.
    ///
    /// Returns `None` if the member's log is not here, or if the bucket has lost writes that the member had dropped.
    pub fn read(&self, shard: ShardId, member: Incarnation, epoch: Epoch, after: Sequence) -> Option<TailCopy<W>> {
        let tail = self.tails.get(&TailKey { shard, member }).filter(|tail| tail.epoch >= epoch);
        let Some(tail) = tail else {
            // The member has flushed nothing for this owner, so it has acknowledged nothing.
            let has_whole_log = self.processes_with_whole_log.contains(&member);
            return has_whole_log.then_some(TailCopy { source: TailSource::Disk, writes: Vec::new() });
        };
        if tail.epoch != epoch || after < tail.durable {
            return None;
        }

        let mut source = if tail.is_damaged { TailSource::DamagedDisk } else { TailSource::Disk };
        let mut writes = Vec::new();
        let first = after.saturating_add(1);
        for ((sequence, write), expected_sequence) in tail.writes.range(first..).zip(first..) {
            if *sequence != expected_sequence {
                source = TailSource::DamagedDisk;
                break;
            }
            writes.push((*sequence, write.clone()));
        }
        Some(TailCopy { source, writes })
    }

    /// Forgets the tails of owners before `epoch`, which now serves the shard.
    pub fn forget_before(&mut self, shard: ShardId, epoch: Epoch) {
        self.tails.retain(|key, tail| key.shard != shard || tail.epoch >= epoch);
    }

    /// Forgets all tails of a shard if this process has replaced the earlier ones as a member.
    ///
    /// `joined` is the number of the write that made this process a member, and `durable` that of the last write in the bucket.
    pub fn forget_replaced(&mut self, shard: ShardId, joined: Sequence, durable: Sequence) {
        // Before that, the membership is not certain: its write may come from a fenced owner, and never reach the bucket.
        if durable >= joined {
            self.forget_before(shard, Epoch::MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::member;
    use super::TailSource::{DamagedDisk, Disk};
    use super::*;

    /// Member 1 has kept these writes of shard 3 for owner 5. The bucket had write 10.
    fn inherited(sequences: &[Sequence]) -> InheritedTails<&'static str> {
        let writes = sequences.iter().map(|sequence| (*sequence, "write")).collect();
        let mut tails = InheritedTails::default();
        tails.insert(3, member(1).incarnation, InheritedTail { epoch: 5, durable: 10, writes, is_damaged: false });
        tails
    }

    fn read(tails: &InheritedTails<&'static str>, epoch: Epoch, after: Sequence) -> Option<(TailSource, usize)> {
        tails.read(3, member(1).incarnation, epoch, after).map(|copy| (copy.source, copy.writes.len()))
    }

    #[test]
    fn gap_counts_as_damage_unless_the_bucket_has_filled_it() {
        let tails = inherited(&[11, 12, 14]);
        assert_eq!(
            [10, 12, 13, 20].map(|after| read(&tails, 5, after).unwrap()),
            [(DamagedDisk, 2), (DamagedDisk, 0), (Disk, 1), (Disk, 0)]
        );
        assert_eq!(read(&tails, 5, 9), None, "the bucket has gone back");
    }

    #[test]
    fn only_a_whole_log_shows_that_the_member_never_joined() {
        let mut tails = inherited(&[11]);
        assert_eq!(read(&tails, 6, 20), None);
        tails.insert_whole_log(member(1).incarnation);
        assert_eq!((read(&tails, 6, 20), read(&tails, 4, 5)), (Some((Disk, 0)), None));
        assert_eq!(tails.read(3, member(2).incarnation, 5, 10), None);
    }
}
