//! The model: a bucket, the durable state of one shard, its journal, and what its owners do. Also the checker.
//!
//! Each batch has one record and a length of its own, which stands for its content.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use lockgate_log::store::Offset;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::super::index::COUNTERS_PER_BLOCK;
use super::mutation::Mutation;
use super::owner::{Group, Owner};
use crate::keys::{self, PartitionNumber, RetentionClass, SegmentPrefix, ShardKey};
use crate::limits::MIN_OBJECT_BYTES;
use crate::objects::layout::{BatchPointer, ObjectId, ObjectName};
use crate::objects::select::move_into_objects;
use crate::writer::WriteOp;

pub(super) const GARBAGE_AGE: Duration = Duration::from_secs(4);
const TIME_SPAN_SECS: u64 = 25;
/// The number of partitions. Those with even numbers use the journal.
const PARTITIONS: PartitionNumber = 4;
/// Log start of a deleted partition.
const DELETED: Offset = Offset::MAX;
/// All batches are slices of this.
static ZEROS: LazyLock<Bytes> = LazyLock::new(|| vec![0; MIN_OBJECT_BYTES].into());

/// Partition and offset.
type Record = (PartitionNumber, Offset);

#[derive(Clone)]
pub(super) enum Change {
    /// A batch that is appended or replaced, or removed if it has no length.
    Record(Record, Option<usize>),
    Row(WriteOp),
    LogStart(PartitionNumber, Offset),
}

/// The content of the shard's database.
#[derive(Clone, Default)]
pub(super) struct Database {
    /// The batches by their decoded keys, which keeps the checker fast.
    pub(super) batches: BTreeMap<Record, (SegmentPrefix, Bytes)>,
    pub(super) objects: BTreeMap<ObjectName, Bytes>,
    pub(super) log_starts: [Offset; PARTITIONS as usize],
    ends: [Offset; PARTITIONS as usize],
    /// What consumers have to get: the length of each batch.
    expected: BTreeMap<Record, usize>,
}

impl Database {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Record(record, Some(len)) => {
                self.expected.insert(*record, *len);
                self.ends[record.0 as usize] = self.ends[record.0 as usize].max(record.1 + 1);
            }
            Change::Record(record, None) => _ = self.expected.remove(record),
            Change::LogStart(partition, start) => self.log_starts[*partition as usize] = *start,
            Change::Row(WriteOp::Put(key, value)) => match ShardKey::parse(key) {
                Some(ShardKey::Batch(prefix, partition, offset)) => {
                    self.batches.insert((partition, offset), (prefix, value.clone()));
                }
                Some(ShardKey::Object(name)) => _ = self.objects.insert(name, value.clone()),
                other => panic!("unexpected key {other:?}"),
            },
            Change::Row(WriteOp::Delete(key)) => match ShardKey::parse(key) {
                Some(ShardKey::Batch(_, partition, offset)) => _ = self.batches.remove(&(partition, offset)),
                Some(ShardKey::Object(name)) => _ = self.objects.remove(&name),
                other => panic!("unexpected key {other:?}"),
            },
        }
    }

    fn live_batches(&self, partition: PartitionNumber) -> impl Iterator<Item = (&Record, &(SegmentPrefix, Bytes))> {
        self.batches.range((partition, self.log_starts[partition as usize])..=(partition, Offset::MAX))
    }

    fn live_objects(&self) -> BTreeSet<ObjectName> {
        let batches = (0..PARTITIONS).flat_map(|partition| self.live_batches(partition));
        let name = |(_, (prefix, value)): (_, &(SegmentPrefix, Bytes))| {
            Some(ObjectName { prefix: *prefix, id: BatchPointer::decode(value)?.object })
        };
        batches.filter_map(name).collect()
    }
}

/// Counts of events, which show that a run has tested something.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) deleted: u64,
    pub(super) deleted_by_former_owners: u64,
    pub(super) late_uploads: u64,
    pub(super) recovered: u64,
    pub(super) replaced_pointers: u64,
    pub(super) drains: u64,
}

pub(super) struct World {
    pub(super) random: StdRng,
    pub(super) now: Duration,
    pub(super) has_faults: bool,
    mutation: Option<Mutation>,
    /// The lengths of each object's batches.
    pub(super) bucket: BTreeMap<ObjectName, Vec<usize>>,
    durable: Database,
    /// Changes of the newest owner that the bucket lacks, with the numbers of their groups.
    journal: Vec<(u64, Change)>,
    /// All owners so far. The last one has fenced all others.
    pub(super) owners: Vec<Owner>,
    last_len: usize,
    /// Objects that were deleted by hand.
    lost: BTreeSet<ObjectName>,
    /// When a read could last have found a pointer to each object.
    last_read: BTreeMap<ObjectName, Duration>,
    /// Objects that the sweep has deleted since the last check.
    deleted: Vec<ObjectName>,
    needs_check: bool,
    pub(super) counts: Counts,
}

impl World {
    pub(super) fn new(seed: u64, mutation: Option<Mutation>) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            has_faults: true,
            mutation,
            bucket: BTreeMap::new(),
            durable: Database::default(),
            journal: Vec::new(),
            owners: Vec::new(),
            // Two batches are enough for an object, and one stays in SlateDB.
            last_len: MIN_OBJECT_BYTES / 2,
            lost: BTreeSet::new(),
            last_read: BTreeMap::new(),
            deleted: Vec::new(),
            needs_check: false,
            counts: Counts::default(),
        }
    }

    pub(super) fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    pub(super) fn fails(&mut self, probability: f64) -> bool {
        self.has_faults && self.random.random_bool(probability)
    }

    fn is_fenced(&self, owner: usize) -> bool {
        owner + 1 < self.owners.len()
    }

    /// Adds a new owner and returns it. It writes the batches of the journal into SlateDB.
    pub(super) fn take_over(&mut self) -> usize {
        self.counts.recovered += self.journal.len() as u64;
        for (_, change) in self.journal.drain(..) {
            self.durable.apply(&change);
        }
        self.needs_check = true;
        let epoch = if self.has(Mutation::NamesReused) { 1 } else { self.owners.len() as u32 + 1 };
        // The counter starts near the end of a block, so that a run has several blocks.
        self.owners.push(Owner::new(ObjectId { epoch, counter: COUNTERS_PER_BLOCK - 4 }, &self.durable));
        self.owners.len() - 1
    }

    pub(super) fn send(&mut self, owner: usize, is_journaled: bool, changes: Vec<Change>) {
        let is_copied = is_journaled && !self.is_fenced(owner);
        let owner = &mut self.owners[owner];
        for change in changes {
            owner.sent.apply(&change);
            self.journal.extend(is_copied.then(|| (owner.ended_groups + 1, change.clone())));
            owner.open_group.push(change);
        }
    }

    fn any_partition(&mut self, owner: usize) -> Option<PartitionNumber> {
        let partition = self.random.random_range(0..PARTITIONS);
        (self.owners[owner].sent.log_starts[partition as usize] != DELETED).then_some(partition)
    }

    fn put_batch(&mut self, prefix: SegmentPrefix, record: Record) -> [Change; 2] {
        self.last_len += 1;
        let row = WriteOp::Put(keys::batch(prefix, record.0, record.1), ZEROS.slice(..self.last_len));
        [Change::Row(row), Change::Record(record, Some(self.last_len))]
    }

    pub(super) fn append(&mut self, owner: usize) {
        let Some(partition) = self.any_partition(owner) else { return };
        let class = RetentionClass::from_byte(5).expect("a class");
        let prefix = SegmentPrefix { class, time_span: (self.now.as_secs() / TIME_SPAN_SECS) as u32 };
        for _ in 0..self.random.random_range(1..3) {
            let changes = self.put_batch(prefix, (partition, self.owners[owner].sent.ends[partition as usize]));
            let state = &mut self.owners[owner];
            state.appended.push(state.open_group.len());
            self.send(owner, partition.is_multiple_of(2), changes.into());
        }
    }

    pub(super) fn trim(&mut self, owner: usize) {
        let Some(partition) = self.any_partition(owner) else { return };
        let sent = &self.owners[owner].sent;
        let start = sent.log_starts[partition as usize];
        let end = sent.ends[partition as usize];
        let start = self.random.random_range(start..=end + 5).min(end);
        self.send(owner, partition.is_multiple_of(2), vec![Change::LogStart(partition, start)]);
    }

    pub(super) fn delete_partition(&mut self, owner: usize) {
        let Some(partition) = self.any_partition(owner) else { return };
        self.send(owner, partition.is_multiple_of(2), vec![Change::LogStart(partition, DELETED)]);
    }

    /// Kafka's compaction rewrites or removes some batches that SlateDB has.
    pub(super) fn replace(&mut self, owner: usize) {
        let Some(partition) = self.any_partition(owner) else { return };
        let state = &self.owners[owner];
        let first = self.random.random_range(0..=state.readable.ends[partition as usize]);
        let last = first + self.random.random_range(0..8);
        let batches = state.readable.batches.range((partition, first)..=(partition, last));
        let batches: Vec<_> = batches.map(|(record, batch)| (*record, batch.clone())).collect();
        let mut changes = Vec::new();
        for (record, (prefix, value)) in batches {
            self.counts.replaced_pointers += u64::from(BatchPointer::is_pointer(&value));
            let removal = Change::Row(WriteOp::Delete(keys::batch(prefix, record.0, record.1)));
            let is_kept = self.random.random();
            changes.extend(if is_kept {
                self.put_batch(prefix, record)
            } else {
                [removal, Change::Record(record, None)]
            });
        }
        self.send(owner, partition.is_multiple_of(2), changes);
        self.owners[owner].replaced.add(partition, first..=last);
    }

    /// SlateDB drops all rows of a prefix without live batches.
    pub(super) fn drain(&mut self, owner: usize) {
        let Some(prefix) = self.durable.objects.keys().choose(&mut self.random).map(|name| name.prefix) else { return };
        let is_live = |((partition, offset), batch): (&Record, &(SegmentPrefix, Bytes))| {
            batch.0 == prefix && *offset >= self.durable.log_starts[*partition as usize]
        };
        let Owner { sent, unflushed, .. } = &self.owners[owner];
        // Only files are dropped, and these have no rows that are not durable.
        if self.is_fenced(owner)
            || !unflushed.is_empty()
            || self.durable.batches.iter().chain(&sent.batches).any(is_live)
        {
            return;
        }
        self.counts.drains += 1;
        for database in [&mut self.durable, &mut self.owners[owner].readable] {
            database.batches.retain(|_, batch| batch.0 != prefix);
            database.objects.retain(|name, _| name.prefix != prefix);
        }
    }

    pub(super) fn end_group(&mut self, owner: usize) {
        let owner = &mut self.owners[owner];
        let mut changes = std::mem::take(&mut owner.open_group);
        let appended = std::mem::take(&mut owner.appended);
        let row = |index: &usize| match &changes[*index] {
            Change::Row(op) => op.clone(),
            _ => panic!("not a batch"),
        };
        let mut ops: Vec<_> = appended.iter().map(row).collect();
        let all: Vec<_> = (0..appended.len()).collect();
        let uploads = move_into_objects(&mut ops, &all, &mut owner.last_object);
        let mut ops = ops.into_iter().map(Change::Row);
        for (index, op) in appended.iter().zip(&mut ops) {
            changes[*index] = op;
        }
        changes.extend(ops);
        let lens = |batches: &[Bytes]| batches.iter().map(Bytes::len).collect::<Vec<_>>();
        for object in uploads {
            owner.uploaded.push((object.name, lens(&object.batches).iter().sum::<usize>() as u32));
            owner.uploads.push((object.name, lens(&object.batches)));
        }
        owner.ended_groups += 1;
        owner.uploading.push_back(Group { changes, last_object: owner.last_object });
    }

    /// Finishes any of the running uploads. One that fails may have been stored.
    pub(super) fn upload(&mut self, owner: usize) {
        let Some(index) = (0..self.owners[owner].uploads.len()).choose(&mut self.random) else { return };
        let (name, batches) = self.owners[owner].uploads.swap_remove(index);
        let has_failed = self.fails(0.02);
        if !has_failed || self.random.random() {
            self.bucket.insert(name, batches);
            self.counts.late_uploads += u64::from(self.is_fenced(owner));
            self.needs_check = true;
        }
        self.owners[owner].has_ended |= has_failed && !self.has(Mutation::FailedUploadIgnored);
    }

    /// Gives the next group to SlateDB.
    pub(super) fn commit(&mut self, owner: usize) {
        let waits = !self.has(Mutation::RowsBeforeUpload);
        let Owner { uploading, uploads, readable, unflushed, .. } = &mut self.owners[owner];
        let is_ready = |group: &mut Group| !waits || uploads.iter().all(|(name, _)| name.id > group.last_object);
        if let Some(group) = uploading.pop_front_if(is_ready) {
            for change in &group.changes {
                readable.apply(change);
            }
            unflushed.push(group);
        }
    }

    /// Flushes an owner's writes. A fenced owner learns of its fencing when it has something to flush.
    pub(super) fn flush(&mut self, owner: usize) {
        let is_fenced = self.is_fenced(owner);
        let owner = &mut self.owners[owner];
        for group in std::mem::take(&mut owner.unflushed) {
            if is_fenced && !group.changes.is_empty() {
                owner.has_ended = true;
                return;
            }
            owner.durable_groups += 1;
            owner.last_durable = group.last_object;
            if !is_fenced {
                for change in &group.changes {
                    self.durable.apply(change);
                }
                self.journal.retain(|(group, _)| *group > owner.durable_groups);
                owner.durable_log_starts = self.durable.log_starts.into();
                self.needs_check |= !group.changes.is_empty();
            }
        }
    }

    pub(super) fn finish_writes(&mut self, owner: usize) {
        if self.owners[owner].has_ended {
            return;
        }
        self.end_group(owner);
        for _ in 0..self.owners[owner].uploads.len() {
            self.upload(owner);
        }
        if !self.owners[owner].has_ended {
            for _ in 0..self.owners[owner].uploading.len() {
                self.commit(owner);
            }
            self.flush(owner);
        }
    }

    pub(super) fn delete_object(&mut self, owner: usize, name: ObjectName) {
        if self.bucket.remove(&name).is_some() {
            self.counts.deleted += 1;
            self.counts.deleted_by_former_owners += u64::from(self.is_fenced(owner));
            self.deleted.push(name);
            self.needs_check = true;
        }
    }

    /// An operator or a lifecycle rule deletes a live object.
    pub(super) fn lose_object(&mut self) {
        if let Some(name) = self.durable.live_objects().into_iter().choose(&mut self.random) {
            self.bucket.remove(&name);
            self.lost.insert(name);
            self.needs_check = true;
        }
    }

    /// The length of a batch; `None` if its object was deleted by hand.
    fn read_batch(&mut self, prefix: SegmentPrefix, value: &Bytes) -> Result<Option<usize>, String> {
        let Some(pointer) = BatchPointer::decode(value) else { return Ok(Some(value.len())) };
        let name = ObjectName { prefix, id: pointer.object };
        self.last_read.insert(name, self.now);
        let Some(batches) = self.bucket.get(&name) else {
            return if self.lost.contains(&name) { Ok(None) } else { Err(format!("{name:?} is missing")) };
        };
        let mut ranges = batches.iter().scan(0, |end, len| Some(std::mem::replace(end, *end + *len as u64)..*end));
        if !ranges.any(|range| range == pointer.range()) {
            return Err(format!("{name:?} has other bytes"));
        }
        Ok(Some(pointer.len as usize))
    }

    /// Reads all partitions as the next owner would. A batch is returned, or its read fails because of an operator.
    pub(super) fn check(&mut self) -> Result<(), String> {
        if !std::mem::take(&mut self.needs_check) {
            return Ok(());
        }
        let durable = std::mem::take(&mut self.durable);
        for partition in 0..PARTITIONS {
            let start = durable.log_starts[partition as usize];
            let mut expected = durable.expected.range((partition, start)..=(partition, Offset::MAX));
            for (record, (prefix, value)) in durable.live_batches(partition) {
                let len = self.read_batch(*prefix, value)?;
                if len.is_none() && self.has(Mutation::MissingObjectSkipped) {
                    continue;
                }
                let next = expected.next();
                if !next.is_some_and(|next| next.0 == record && len.is_none_or(|len| len == *next.1)) {
                    return Err(format!("a consumer gets {record:?} with {len:?} bytes instead of {next:?}"));
                }
            }
            if let Some(next) = expected.next() {
                return Err(format!("a consumer gets nothing instead of {next:?}"));
            }
        }
        self.durable = durable;
        let is_read = |name: &ObjectName| self.last_read.get(name).is_some_and(|read| self.now < *read + GARBAGE_AGE);
        match self.deleted.drain(..).find(is_read) {
            Some(name) => Err(format!("{name:?} is deleted during a read")),
            None => Ok(()),
        }
    }

    pub(super) fn check_nothing_is_left(&self) -> Result<(), String> {
        let live = self.durable.live_objects();
        let rows = self.durable.objects.keys().filter(|name| !self.lost.contains(name));
        match self.bucket.keys().chain(rows).find(|name| !live.contains(name)) {
            Some(name) => Err(format!("{name:?} or its row is left")),
            None => Ok(()),
        }
    }
}
