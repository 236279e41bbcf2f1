//! Keeps copies of shards' newest writes in memory until the bucket has them.
//!
//! A member first [joins](JournalTails::join) an owner. It then [appends](JournalTails::append) that owner's writes,
//! and [trims](JournalTails::trim) them when they are durable. After a failover, the new owner
//! [seals](JournalTails::seal) the tail, so that the old owner can add nothing, and then [reads](JournalTails::read)
//! it.
//!
//! In this example for one shard, `epoch` is that of the owner whose writes are kept:
//!
//! | Call                                  | Newest   | `epoch` | Durable   | Kept writes |
//! |---------------------------------------|----------|---------|-----------|-------------|
//! | `join` by owner 5, with row 10        | 5        | 5       | 10        | none        |
//! | `append` of the writes 11, 12 and 13  | 5        | 5       | 10        | 11, 12, 13  |
//! | `trim` up to write 11                 | 5        | 5       | 11        | 12, 13      |
//! | `seal` by owner 6, which reads next   | 6        | 5       | 11        | 12, 13      |
//! | `forget_before` owner 6, which serves | 6        | 5       | 11        | none        |

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use thiserror::Error;

use super::Sequence;
use crate::{Epoch, ShardId};

/// Stands for no owner, and is older than any, because real epochs start at 1.
const NO_OWNER: Epoch = 0;

/// A write as a member keeps it.
pub trait JournalWrite: Clone {
    /// The memory that the write takes (bytes).
    fn size(&self) -> usize;
}

impl JournalWrite for Bytes {
    fn size(&self) -> usize {
        self.len() + std::mem::size_of::<Self>()
    }
}

/// Why a broker does not keep a write, or does not have the requested ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum JournalRefusal {
    #[error("the shard has a newer owner, with epoch {0}")]
    NewerOwner(Epoch),
    #[error("this broker does not keep writes for this owner")]
    NotJoined,
    #[error("writes before this one are missing")]
    Gap,
    #[error("this broker has no memory left for journals")]
    Full,
}

/// The writes that a broker keeps for the owners of shards, within a limit.
#[derive(Debug)]
pub struct JournalTails<W> {
    shards: BTreeMap<ShardId, ShardTail<W>>,
    /// The size of the kept writes of all shards.
    bytes: usize,
    max_bytes: usize,
}

#[derive(Debug)]
struct ShardTail<W> {
    /// Older owners are refused.
    newest_owner_epoch: Epoch,
    /// The epoch of the owner whose writes are kept, or [`NO_OWNER`] before this broker has joined any.
    epoch: Epoch,
    joined_row: Sequence,
    /// The bucket has all writes up to this one. The kept ones follow it without a gap.
    last_durable: Sequence,
    writes: VecDeque<W>,
}

impl<W: JournalWrite> ShardTail<W> {
    fn without_owner() -> Self {
        Self { newest_owner_epoch: NO_OWNER, epoch: NO_OWNER, joined_row: 0, last_durable: 0, writes: VecDeque::new() }
    }

    /// Whether the kept writes are those of the owner `epoch`, since its row `joined_row`.
    fn has_joined(&self, epoch: Epoch, joined_row: Sequence) -> bool {
        self.epoch == epoch && self.joined_row == joined_row
    }

    /// Records `epoch` as that of the newest owner, so that older owners are refused. Fails if a newer owner is known.
    fn accept_owner(&mut self, epoch: Epoch) -> Result<(), JournalRefusal> {
        if epoch < self.newest_owner_epoch {
            return Err(JournalRefusal::NewerOwner(self.newest_owner_epoch));
        }
        self.newest_owner_epoch = epoch;
        Ok(())
    }

    /// Like [`Self::accept_owner`], but also fails unless this broker has joined that owner with the row `joined_row`.
    fn accept_joined_owner(&mut self, epoch: Epoch, joined_row: Sequence) -> Result<(), JournalRefusal> {
        self.accept_owner(epoch)?;
        if self.has_joined(epoch, joined_row) { Ok(()) } else { Err(JournalRefusal::NotJoined) }
    }

    /// The number of the last kept write, or of the last durable one if none is kept.
    fn last_sequence(&self) -> Sequence {
        self.last_durable + self.writes.len() as Sequence
    }

    /// Removes the writes that the bucket has, and returns their size.
    fn trim(&mut self, last_durable: Sequence) -> usize {
        let newly_durable_writes = last_durable.saturating_sub(self.last_durable);
        // The bucket may be ahead of this member, and have writes that never arrived here.
        let count = newly_durable_writes.min(self.writes.len() as Sequence);
        self.last_durable = self.last_durable.max(last_durable);
        self.writes.drain(..count as usize).map(|write| write.size()).sum()
    }

    /// Removes all writes, and returns their size.
    fn clear(&mut self) -> usize {
        self.writes.drain(..).map(|write| write.size()).sum()
    }
}

impl<W: JournalWrite> JournalTails<W> {
    pub fn new(max_bytes: usize) -> Self {
        Self { shards: BTreeMap::new(), bytes: 0, max_bytes }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn has_writes(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(|tail| !tail.writes.is_empty())
    }

    /// Starts to keep an owner's writes that follow its row `joined_row`. Discards the shard's kept writes.
    pub fn join(&mut self, shard: ShardId, epoch: Epoch, joined_row: Sequence) -> Result<(), JournalRefusal> {
        let tail = self.shards.entry(shard).or_insert_with(ShardTail::without_owner);
        tail.accept_owner(epoch)?;

        debug_assert!(tail.epoch <= epoch, "a journal member never returns to an older owner");
        if tail.has_joined(epoch, joined_row) {
            // The request was repeated.
            return Ok(());
        }
        if tail.epoch == epoch && tail.joined_row > joined_row {
            // The request is outdated: a later row has named this broker again.
            return Err(JournalRefusal::NotJoined);
        }

        tail.epoch = epoch;
        tail.joined_row = joined_row;
        tail.last_durable = joined_row;
        let freed_bytes = tail.clear();
        self.bytes -= freed_bytes;
        Ok(())
    }

    /// Forgets the writes up to `last_durable`, which the bucket has, and keeps a new one. Returns the number of the last kept
    /// write.
    pub fn append(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        joined_row: Sequence,
        last_durable: Sequence,
        (sequence, write): (Sequence, W),
    ) -> Result<Sequence, JournalRefusal> {
        let tail = self.shards.entry(shard).or_insert_with(ShardTail::without_owner);
        tail.accept_joined_owner(epoch, joined_row)?;
        let freed_bytes = tail.trim(last_durable);
        self.bytes -= freed_bytes;

        let last_sequence = tail.last_sequence();
        if sequence <= last_sequence {
            // The write is kept or durable already.
            return Ok(last_sequence);
        }
        if sequence != last_sequence + 1 {
            return Err(JournalRefusal::Gap);
        }
        let size = write.size();
        if self.bytes + size > self.max_bytes {
            return Err(JournalRefusal::Full);
        }

        tail.writes.push_back(write);
        self.bytes += size;
        Ok(sequence)
    }

    /// Forgets the writes that the bucket has. Returns the number of the last kept write.
    pub fn trim(
        &mut self,
        shard: ShardId,
        epoch: Epoch,
        joined_row: Sequence,
        last_durable: Sequence,
    ) -> Result<Sequence, JournalRefusal> {
        let tail = self.shards.entry(shard).or_insert_with(ShardTail::without_owner);
        tail.accept_joined_owner(epoch, joined_row)?;
        let freed_bytes = tail.trim(last_durable);
        self.bytes -= freed_bytes;
        Ok(tail.last_sequence())
    }

    /// Refuses all owners before `epoch` from now on.
    pub fn seal(&mut self, shard: ShardId, epoch: Epoch) -> Result<(), JournalRefusal> {
        let tail = self.shards.entry(shard).or_insert_with(ShardTail::without_owner);
        tail.accept_owner(epoch)
    }

    /// The kept writes of the owner `epoch` after the write `after`, which is the last one in the bucket.
    pub fn read(&self, shard: ShardId, epoch: Epoch, after: Sequence) -> Result<Vec<(Sequence, W)>, JournalRefusal> {
        let tail = match self.shards.get(&shard) {
            Some(tail) if tail.epoch == epoch => tail,
            // This broker never joined that owner, and so acknowledged no write. The bucket has all acknowledged writes.
            _ => return Ok(Vec::new()),
        };
        if after < tail.last_durable {
            // Some of the requested writes are not kept here.
            return Err(JournalRefusal::Gap);
        }

        let first_kept = tail.last_durable + 1;
        let numbered_writes = (first_kept..).zip(&tail.writes);
        let newer_writes = numbered_writes.filter(|(sequence, _)| *sequence > after);
        Ok(newer_writes.map(|(sequence, write)| (sequence, write.clone())).collect())
    }

    /// Forgets the writes of owners before `epoch`. That owner serves the shard, so they are not needed any more.
    pub fn forget_before(&mut self, shard: ShardId, epoch: Epoch) {
        let Some(tail) = self.shards.get_mut(&shard) else { return };
        if tail.epoch < epoch {
            tail.newest_owner_epoch = tail.newest_owner_epoch.max(epoch);
            let freed_bytes = tail.clear();
            self.bytes -= freed_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = 1;
    const OWNER: Epoch = 5;
    const NEXT_OWNER: Epoch = 6;
    const LATER_OWNER: Epoch = 7;
    const ROW: Sequence = 10;
    const LATER_ROW: Sequence = 20;
    const MAX_BYTES: usize = 10;

    impl JournalWrite for &'static str {
        fn size(&self) -> usize {
            self.len()
        }
    }

    fn tails_with_writes_11_to_13() -> JournalTails<&'static str> {
        let mut tails = JournalTails::new(MAX_BYTES);
        tails.join(SHARD, OWNER, ROW).expect("joined");
        for (sequence, write) in [(11, "a"), (12, "bb"), (13, "ccc")] {
            assert_eq!(tails.append(SHARD, OWNER, ROW, 10, (sequence, write)), Ok(sequence));
        }
        tails
    }

    #[test]
    fn writes_are_kept_until_the_bucket_has_them() {
        let mut tails = tails_with_writes_11_to_13();
        assert_eq!(tails.read(SHARD, OWNER, 11), Ok(vec![(12, "bb"), (13, "ccc")]));
        assert_eq!(tails.append(SHARD, OWNER, ROW, 12, (14, "d")), Ok(14));
        assert_eq!((tails.read(SHARD, OWNER, 12), tails.bytes()), (Ok(vec![(13, "ccc"), (14, "d")]), 4));
        assert_eq!(tails.read(SHARD, OWNER, 11), Err(JournalRefusal::Gap));
        tails.trim(SHARD, OWNER, ROW, 20).expect("known");
        assert_eq!((tails.read(SHARD, OWNER, 20), tails.bytes()), (Ok(vec![]), 0));
        assert_eq!(tails.append(SHARD, OWNER, ROW, 20, (21, "e")), Ok(21), "a gap that the bucket fills");
    }

    #[test]
    fn repeated_writes_are_ignored_and_gaps_refused() {
        let mut tails = tails_with_writes_11_to_13();
        assert_eq!(tails.append(SHARD, OWNER, ROW, 10, (12, "x")), Ok(13));
        assert_eq!(tails.append(SHARD, OWNER, ROW, 10, (15, "x")), Err(JournalRefusal::Gap));
        assert_eq!(tails.read(SHARD, OWNER, 10).map(|kept| kept.len()), Ok(3));
    }

    #[test]
    fn full_memory_refuses_writes() {
        let mut tails = tails_with_writes_11_to_13();
        assert_eq!(tails.append(SHARD, OWNER, ROW, 10, (14, "ddddd")), Err(JournalRefusal::Full));
        assert_eq!(tails.append(SHARD, OWNER, ROW, 11, (14, "ddddd")), Ok(14));
    }

    #[test]
    fn older_owners_are_refused_after_a_seal() {
        let mut tails = tails_with_writes_11_to_13();
        tails.seal(SHARD, LATER_OWNER).expect("newer");
        assert_eq!(tails.append(SHARD, OWNER, ROW, 10, (14, "d")), Err(JournalRefusal::NewerOwner(LATER_OWNER)));
        assert_eq!(tails.join(SHARD, NEXT_OWNER, LATER_ROW), Err(JournalRefusal::NewerOwner(LATER_OWNER)));
        assert_eq!(tails.seal(SHARD, NEXT_OWNER), Err(JournalRefusal::NewerOwner(LATER_OWNER)));
        assert_eq!(tails.read(SHARD, OWNER, 10).map(|kept| kept.len()), Ok(3));
        assert_eq!(tails.read(SHARD, NEXT_OWNER, 10), Ok(vec![]));
        tails.join(SHARD, LATER_OWNER, LATER_ROW).expect("the new owner");
        assert_eq!((tails.read(SHARD, LATER_OWNER, LATER_ROW), tails.bytes()), (Ok(vec![]), 0));
    }

    #[test]
    fn later_row_starts_a_new_tail() {
        let mut tails = tails_with_writes_11_to_13();
        tails.join(SHARD, OWNER, ROW).expect("repeated");
        assert_eq!(tails.bytes(), 6);
        tails.join(SHARD, OWNER, LATER_ROW).expect("named again");
        assert_eq!(tails.bytes(), 0);
        assert_eq!(tails.join(SHARD, OWNER, ROW), Err(JournalRefusal::NotJoined));
        assert_eq!(tails.append(SHARD, OWNER, ROW, 10, (21, "x")), Err(JournalRefusal::NotJoined));
        assert_eq!(tails.append(SHARD, OWNER, LATER_ROW, 10, (21, "x")), Ok(21));
    }

    #[test]
    fn tail_of_a_replaced_owner_is_forgotten() {
        let mut tails = tails_with_writes_11_to_13();
        tails.forget_before(SHARD, OWNER);
        assert_eq!(tails.bytes(), 6);
        tails.forget_before(SHARD, NEXT_OWNER);
        assert_eq!(tails.bytes(), 0);
        assert_eq!(tails.join(SHARD, OWNER, LATER_ROW), Err(JournalRefusal::NewerOwner(NEXT_OWNER)));
    }
}
