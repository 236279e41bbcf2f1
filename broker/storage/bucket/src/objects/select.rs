//! Decides which batches of a group go into data objects.
//!
//! A group's batches of one partition under one segment prefix become an [`ObjectRun`] if they are large enough.

use bytes::Bytes;
use lockgate_log::store::Offset;

use super::super::keys::{self, PartitionNumber, SegmentPrefix, ShardKey};
use super::super::writer::WriteOp;
use super::layout::{BatchPointer, ObjectId, ObjectName, ObjectRow, ObjectRun};
use crate::limits::{MIN_OBJECT_BATCH_BYTES, MIN_OBJECT_BYTES, MIN_OBJECT_RUN_BYTES};

/// A data object before its upload.
pub(crate) struct NewObject {
    pub name: ObjectName,
    pub batches: Vec<Bytes>,
}

/// A batch that may go into a data object. Candidates sort by prefix, then by partition, then by offset.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    prefix: SegmentPrefix,
    partition: PartitionNumber,
    last_offset: Offset,
    len: usize,
    /// The index of the batch's write in the group.
    index: usize,
}

impl Candidate {
    /// Describes the write at `index`, if it stores a batch.
    fn at(ops: &[WriteOp], index: usize) -> Option<Self> {
        let WriteOp::Put(key, batch) = &ops[index] else { return None };
        let ShardKey::Batch(prefix, partition, last_offset) = ShardKey::parse(key)? else { return None };
        Some(Self { prefix, partition, last_offset, len: batch.len(), index })
    }
}

fn total_len(batches: &[Candidate]) -> usize {
    batches.iter().map(|batch| batch.len).sum()
}

/// Whether a run is large enough for a data object, both as a whole and in the average size of its batches.
fn is_large(run: &[Candidate]) -> bool {
    total_len(run) >= MIN_OBJECT_RUN_BYTES.max(run.len() * MIN_OBJECT_BATCH_BYTES)
}

/// Replaces the batches of large runs in `ops` by pointers, and adds a row for each returned object.
///
/// `indexes` are the positions in `ops` of the batches whose topics allow it. `last_id` is advanced for each new object.
/// When an epoch has used up its ids, batches stay in SlateDB.
pub(crate) fn move_into_objects(ops: &mut Vec<WriteOp>, indexes: &[usize], last_id: &mut ObjectId) -> Vec<NewObject> {
    let mut candidates: Vec<_> = indexes.iter().filter_map(|index| Candidate::at(ops, *index)).collect();
    candidates.sort_unstable();

    let mut objects = Vec::new();
    // Each segment prefix gets an object of its own.
    for batches in candidates.chunk_by(|one, two| one.prefix == two.prefix) {
        let runs: Vec<_> =
            batches.chunk_by(|one, two| one.partition == two.partition).filter(|run| is_large(run)).collect();
        let object_bytes: usize = runs.iter().map(|run| total_len(run)).sum();
        // Pointers store positions as `u32`.
        let has_valid_size = (MIN_OBJECT_BYTES..=u32::MAX as usize).contains(&object_bytes);
        if has_valid_size && last_id.counter < u32::MAX {
            last_id.counter += 1;
            objects.push(new_object(ops, ObjectName { prefix: batches[0].prefix, id: *last_id }, &runs));
        }
    }
    objects
}

/// Moves the batches of `runs` from `ops` into a new object. `ops` gets pointers in their place, and the object's row.
fn new_object(ops: &mut Vec<WriteOp>, name: ObjectName, runs: &[&[Candidate]]) -> NewObject {
    let mut batches = Vec::new();
    let mut position = 0;
    for batch in runs.iter().copied().flatten() {
        if let WriteOp::Put(_, value) = &mut ops[batch.index] {
            let pointer = BatchPointer { object: name.id, position, len: batch.len as u32 };
            batches.push(std::mem::replace(value, pointer.encode()));
            position += pointer.len;
        }
    }

    let row = ObjectRow { runs: runs.iter().filter_map(|run| describe_run(run)).collect() };
    ops.push(WriteOp::Put(keys::object(name), row.encode()));
    NewObject { name, batches }
}

fn describe_run(run: &[Candidate]) -> Option<ObjectRun> {
    let first_batch_last_offset = run.first()?.last_offset;
    let last = run.last()?;
    Some(ObjectRun {
        partition: last.partition,
        first_batch_last_offset,
        last_offset: last.last_offset,
        bytes: total_len(run) as u32,
    })
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::keys::RetentionClass;

    /// A run as an object's row describes it.
    #[derive(Debug, PartialEq, Eq)]
    struct Run {
        partition: PartitionNumber,
        last_offset: Offset,
        kib: u32,
    }

    /// Batches of one partition that all have the same size.
    #[derive(Clone, Copy)]
    struct Batches {
        time_span: u32,
        partition: PartitionNumber,
        count: i64,
        kib: usize,
    }

    /// Moves these batches into objects, and returns the time span and the runs of each object.
    fn objects(runs: &[Batches]) -> Vec<(u32, Vec<Run>)> {
        let mut ops = Vec::new();
        for offset in 0..runs.iter().map(|run| run.count).max().unwrap_or(0) {
            for &Batches { time_span, partition, kib, .. } in runs.iter().filter(|run| offset < run.count) {
                let prefix = SegmentPrefix { class: RetentionClass::from_byte(5).expect("a class"), time_span };
                let batch = vec![(ops.len() % 128) as u8; kib << 10];
                ops.push(WriteOp::Put(keys::batch(prefix, partition, offset), batch.into()));
            }
        }
        let before = ops.clone();
        let all: Vec<_> = (0..ops.len()).collect();
        let objects = move_into_objects(&mut ops, &all, &mut ObjectId { epoch: 2, counter: 0 });
        for (before, after) in before.iter().zip(&ops).filter(|(before, after)| before != after) {
            let (WriteOp::Put(_, batch), WriteOp::Put(_, pointer)) = (before, after) else { panic!("not a put") };
            let pointer = BatchPointer::decode(pointer).expect("a pointer");
            let object = objects.iter().find(|object| object.name.id == pointer.object).expect("an object");
            let Range { start, end } = pointer.range();
            assert!(
                object.batches.concat()[start as usize..end as usize] == batch[..],
                "the pointer leads to the batch"
            );
        }
        let describe = |(object, row): (&NewObject, &WriteOp)| {
            let WriteOp::Put(key, row) = row else { panic!("not a put") };
            assert_eq!(ShardKey::parse(key), Some(ShardKey::Object(object.name)));
            let runs = ObjectRow::decode(row).expect("a row").runs;
            let runs: Vec<_> = runs
                .iter()
                .map(|run| Run { partition: run.partition, last_offset: run.last_offset, kib: run.bytes >> 10 })
                .collect();
            (object.name.prefix.time_span, runs)
        };
        assert_eq!(ops.len(), before.len() + objects.len());
        objects.iter().zip(&ops[before.len()..]).map(describe).collect()
    }

    #[test]
    fn only_large_runs_of_large_batches_go_into_objects() {
        let large = Batches { time_span: 1, partition: 9, count: 14, kib: 64 };
        let smallest = Batches { time_span: 1, partition: 3, count: 32, kib: 4 };
        let short = Batches { time_span: 1, partition: 4, count: 1, kib: 127 };
        let small_batches = Batches { time_span: 1, partition: 5, count: 500, kib: 3 };
        let runs =
            vec![Run { partition: 3, last_offset: 31, kib: 128 }, Run { partition: 9, last_offset: 13, kib: 896 }];
        assert_eq!(objects(&[large, smallest, short, small_batches]), [(1, runs)]);

        let half = Batches { count: 7, ..large };
        assert_eq!(objects(&[half, short, small_batches]), [], "448 KiB would not pay for their request");

        let single = Batches { count: 1, kib: 880, ..large };
        let runs = vec![Run { partition: 9, last_offset: 0, kib: 880 }];
        assert_eq!(objects(&[single]), [(1, runs)], "librdkafka's batch of 900 KB does");
    }

    #[test]
    fn each_segment_prefix_has_its_own_object() {
        let found = objects(&[
            Batches { time_span: 2, partition: 1, count: 2, kib: 512 },
            Batches { time_span: 1, partition: 2, count: 1, kib: 1024 },
            Batches { time_span: 3, partition: 3, count: 1, kib: 459 },
        ]);
        let first = vec![Run { partition: 2, last_offset: 0, kib: 1024 }];
        let second = vec![Run { partition: 1, last_offset: 1, kib: 1024 }];
        assert_eq!(found, [(1, first), (2, second)]);
    }
}
