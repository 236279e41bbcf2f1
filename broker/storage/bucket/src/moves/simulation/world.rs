//! The model of shards, their owners and the catalog. Every batch has one record.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use lockgate_log::store::Offset;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::super::{PartitionMove, PartitionPlacement};
use super::mutation::Mutation;
use crate::keys::PartitionNumber;
use crate::partition::BucketSegment;
use crate::rows::{RowMoves, SegmentHome};

pub(super) const SHARDS: u32 = 3;
pub(super) const GARBAGE_AGE: u64 = 4;

/// What the state rows say after a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    /// A number that is unique for each append.
    pub(super) last_record: u64,
    pub(super) open_transaction: Option<Offset>,
    pub(super) leader_epoch: i32,
}

/// All rows under one partition number.
#[derive(Clone, Default)]
pub(super) struct Row {
    pub(super) moves: RowMoves,
    pub(super) log_start: Offset,
    pub(super) segments: Vec<BucketSegment>,
    pub(super) state: State,
    pub(super) batches: BTreeMap<Offset, State>,
    /// The offsets that compaction has removed. Only the checker uses them.
    pub(super) compacted: BTreeSet<Offset>,
}

impl Row {
    pub(super) fn end(&self) -> Offset {
        self.segments.last().map_or(0, |segment| segment.row.end)
    }

    pub(super) fn move_log_start(&mut self, log_start: Offset) {
        self.log_start = self.log_start.max(log_start);
        let open = self.segments.pop();
        self.segments.retain(|segment| segment.row.end > log_start);
        self.segments.extend(open);
    }
}

#[derive(Clone, Default)]
pub(super) struct Database {
    pub(super) rows: BTreeMap<PartitionNumber, Row>,
    pub(super) next_number: PartitionNumber,
}

impl Database {
    pub(super) fn moves(&self) -> Vec<RowMoves> {
        self.rows.values().map(|row| row.moves).collect()
    }

    pub(super) fn unsealed(&self) -> Option<(PartitionNumber, &Row)> {
        self.rows.iter().find(|(_, row)| row.moves.seal.is_none()).map(|(number, row)| (*number, row))
    }

    pub(super) fn add(&mut self, row: Row) {
        self.rows.insert(self.next_number, row);
        self.next_number += 1;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct OwnerId {
    pub(super) shard: u32,
    pub(super) epoch: usize,
}

/// An owner of a shard. A former owner goes on in memory, but the bucket gets none of its writes.
#[derive(Default)]
pub(super) struct Owner {
    pub(super) memory: Database,
    /// The database after each write that the bucket lacks.
    pending: VecDeque<Database>,
    pub(super) written: u64,
    pub(super) durable: u64,
    /// Index of the catalog that it knows.
    pub(super) catalog: usize,
    /// The answer for each loan: the first offset that is needed, and when that was received.
    pub(super) answers: BTreeMap<PartitionNumber, (Offset, u64)>,
}

pub(super) struct ModelShard {
    pub(super) bucket: Database,
    owners: Vec<Owner>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Catalog {
    pub(super) shard: u32,
    pub(super) placement: PartitionPlacement,
    pub(super) is_deleted: bool,
}

/// A message between shards. It can be delivered when the bucket has `after` writes of its sender.
#[derive(Clone)]
pub(super) struct Message {
    pub(super) sender: OwnerId,
    pub(super) after: u64,
    pub(super) body: Body,
}

#[derive(Clone)]
pub(super) enum Body {
    Export(PartitionMove, Box<Row>),
    Imported(PartitionMove),
    Answer { to: OwnerId, loan: PartitionNumber, needed_from: Offset },
}

/// The scan of a loan that a consumer waits for.
pub(super) struct Read {
    pub(super) home: SegmentHome,
    pub(super) offsets: Range<Offset>,
    pub(super) expected: Vec<Offset>,
    /// The time until which the read must succeed. It is `None` at a former owner.
    pub(super) deadline: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) moves: u64,
    pub(super) returns: u64,
    pub(super) moves_in_transactions: u64,
    pub(super) lost_seals: u64,
    pub(super) lost_imports: u64,
    pub(super) brought_home: u64,
    pub(super) foreign_reads: u64,
    pub(super) refused_reads: u64,
    pub(super) deletions_during_moves: u64,
}

pub(super) struct World {
    pub(super) random: StdRng,
    mutation: Option<Mutation>,
    pub(super) has_faults: bool,
    pub(super) now: u64,
    pub(super) shards: Vec<ModelShard>,
    /// All versions of the catalog.
    pub(super) catalogs: Vec<Catalog>,
    pub(super) running: Option<PartitionMove>,
    /// The moves that have started. Former controllers may repeat the steps of any of them.
    pub(super) started: Vec<PartitionMove>,
    pub(super) messages: Vec<Message>,
    pub(super) reads: Vec<Read>,
    pub(super) appends: u64,
    /// The records that the bucket has had, by offset.
    pub(super) acknowledged: Vec<State>,
    pub(super) counts: Counts,
    pub(super) violation: Option<String>,
}

impl World {
    pub(super) fn new(seed: u64, mutation: Option<Mutation>) -> Self {
        let shard = |_| ModelShard { bucket: Database::default(), owners: vec![Owner::default()] };
        let mut world = Self {
            random: StdRng::seed_from_u64(seed),
            mutation,
            has_faults: true,
            now: 0,
            shards: (0..SHARDS).map(shard).collect(),
            catalogs: vec![Catalog::default()],
            running: None,
            started: Vec::new(),
            messages: Vec::new(),
            reads: Vec::new(),
            appends: 0,
            acknowledged: Vec::new(),
            counts: Counts::default(),
            violation: None,
        };
        world.create(world.newest(0));
        world
    }

    pub(super) fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    pub(super) fn catalog(&self) -> Catalog {
        self.catalogs[self.catalogs.len() - 1]
    }

    pub(super) fn catalog_of(&mut self, owner: OwnerId) -> Catalog {
        let index = self.owner(owner).catalog;
        self.catalogs[index]
    }

    pub(super) fn learn_catalog(&mut self, owner: OwnerId) {
        let known = self.owner(owner).catalog;
        let newest = self.catalogs.len() - 1;
        self.owner(owner).catalog =
            if self.random.random_bool(0.8) { newest } else { self.random.random_range(known..=newest) };
    }

    pub(super) fn owner(&mut self, id: OwnerId) -> &mut Owner {
        &mut self.shards[id.shard as usize].owners[id.epoch]
    }

    pub(super) fn newest(&self, shard: u32) -> OwnerId {
        OwnerId { shard, epoch: self.shards[shard as usize].owners.len() - 1 }
    }

    pub(super) fn any_owner(&mut self, shard: u32) -> OwnerId {
        let newest = self.newest(shard);
        if self.has_faults && self.random.random_bool(0.2) {
            OwnerId { shard, epoch: self.random.random_range(0..=newest.epoch) }
        } else {
            newest
        }
    }

    /// Makes one atomic write.
    pub(super) fn write(&mut self, id: OwnerId, change: impl FnOnce(&mut Database)) {
        let is_newest = id == self.newest(id.shard);
        let owner = self.owner(id);
        change(&mut owner.memory);
        owner.written += 1;
        if is_newest {
            owner.pending.push_back(owner.memory.clone());
        }
    }

    pub(super) fn write_row(&mut self, id: OwnerId, number: PartitionNumber, change: impl FnOnce(&mut Row)) {
        self.write(id, |database| change(database.rows.get_mut(&number).expect("the row exists")));
    }

    /// Sends a message when the bucket has the sender's writes so far, or at once with this mutation.
    pub(super) fn send(&mut self, sender: OwnerId, body: Body, early: Mutation) {
        let after = if self.has(early) { 0 } else { self.owner(sender).written };
        self.messages.push(Message { sender, after, body });
    }

    pub(super) fn flush(&mut self, shard: u32) {
        let pending = self.owner(self.newest(shard)).pending.len();
        for _ in 0..self.random.random_range(pending.min(1)..=pending) {
            self.store_next_write(shard);
            self.owner(self.newest(shard)).durable += 1;
        }
    }

    pub(super) fn flush_all(&mut self, shard: u32) {
        while !self.owner(self.newest(shard)).pending.is_empty() {
            self.flush(shard);
        }
    }

    /// Stores the next write of a shard in the bucket. Merges and the sweep at once delete what they may.
    fn store_next_write(&mut self, shard: u32) {
        let mut database = self.owner(self.newest(shard)).pending.pop_front().expect("a write is pending");
        for row in database.rows.values_mut() {
            let is_dropped = row.moves.seal.is_some() && self.has(Mutation::LoanDropped);
            row.batches.retain(|offset, _| *offset >= row.log_start && !is_dropped);
        }
        self.shards[shard as usize].bucket = database;
        self.check_bucket();
    }

    /// Gives a shard a new owner, which may have any catalog. The journal restores some of the pending writes, or is lost.
    pub(super) fn take_over(&mut self, shard: u32) {
        let old = self.newest(shard);
        let pending = self.owner(old).pending.len();
        let recovered = if self.random.random() { self.random.random_range(0..=pending) } else { 0 };
        for _ in 0..recovered {
            self.store_next_write(shard);
        }
        let memory = self.shards[shard as usize].bucket.clone();
        let last = |database: &Database| database.moves().into_iter().max_by_key(|row| row.last());
        if let Some(lost) =
            last(&self.owner(old).memory).filter(|row| row.last() > last(&memory).map_or(0, RowMoves::last))
        {
            self.counts.lost_seals += u64::from(lost.seal.is_some());
            self.counts.lost_imports += u64::from(lost.seal.is_none());
        }
        let catalog = self.random.random_range(0..self.catalogs.len());
        self.shards[shard as usize].owners.push(Owner { memory, catalog, ..Owner::default() });
    }
}
