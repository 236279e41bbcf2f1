//! Decides which batches of a group go into data objects.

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

/// A batch that may go into a data object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    prefix: SegmentPrefix,
    partition: PartitionNumber,
    last_offset: Offset,
    len: usize,
    /// The index of the batch's write in the group.
    index: usize,
}

fn total_len(batches: &[Candidate]) -> usize {
    batches.iter().map(|batch| batch.len).sum()
}

/// Replaces the batches of large runs in `ops` by pointers, and adds a row for each returned object.
///
/// `candidates` are the indexes of the batches whose topics allow it. `last` is the id before the first new one, and is advanced.
/// When an epoch has used up its ids, batches stay in SlateDB.
pub(crate) fn move_into_objects(ops: &mut Vec<WriteOp>, candidates: &[usize], last: &mut ObjectId) -> Vec<NewObject> {
    let candidate = |index: &usize| {
        let WriteOp::Put(key, batch) = &ops[*index] else { return None };
        let ShardKey::Batch(prefix, partition, last_offset) = ShardKey::parse(key)? else { return None };
        Some(Candidate { prefix, partition, last_offset, len: batch.len(), index: *index })
    };
    let mut candidates: Vec<_> = candidates.iter().filter_map(candidate).collect();
    candidates.sort_unstable();
    let mut objects = Vec::new();
    for batches in candidates.chunk_by(|one, two| one.prefix == two.prefix) {
        let is_large =
            |run: &&[Candidate]| total_len(run) >= MIN_OBJECT_RUN_BYTES.max(run.len() * MIN_OBJECT_BATCH_BYTES);
        let runs: Vec<_> = batches.chunk_by(|one, two| one.partition == two.partition).filter(is_large).collect();
        let len: usize = runs.iter().map(|run| total_len(run)).sum();
        if (MIN_OBJECT_BYTES..=u32::MAX as usize).contains(&len) && last.counter < u32::MAX {
            last.counter += 1;
            objects.push(new_object(ops, ObjectName { prefix: batches[0].prefix, id: *last }, &runs));
        }
    }
    objects
}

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
    let describe = |run: &&[Candidate]| {
        let first_offset = run.first()?.last_offset;
        let last = run.last()?;
        Some(ObjectRun {
            partition: last.partition,
            first_offset,
            last_offset: last.last_offset,
            bytes: total_len(run) as u32,
        })
    };
    let row = ObjectRow { runs: runs.iter().filter_map(describe).collect() };
    ops.push(WriteOp::Put(keys::object(name), row.encode()));
    NewObject { name, batches }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::super::super::keys::RetentionClass;
    use super::*;

    /// A run as an object's row describes it.
    type Run = (PartitionNumber, Offset, u32);

    /// Moves these batches into objects, and returns the time span and the runs of each object.
    fn objects(runs: &[(u32, PartitionNumber, i64, usize)]) -> Vec<(u32, Vec<Run>)> {
        let mut ops = Vec::new();
        for offset in 0..runs.iter().map(|run| run.2).max().unwrap_or(0) {
            for (time_span, partition, _, kib) in runs.iter().filter(|run| offset < run.2) {
                let prefix =
                    SegmentPrefix { class: RetentionClass::from_byte(5).expect("a class"), time_span: *time_span };
                let batch = vec![(ops.len() % 128) as u8; kib << 10];
                ops.push(WriteOp::Put(keys::batch(prefix, *partition, offset), batch.into()));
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
            (
                object.name.prefix.time_span,
                runs.iter().map(|run| (run.partition, run.last_offset, run.bytes >> 10)).collect(),
            )
        };
        assert_eq!(ops.len(), before.len() + objects.len());
        objects.iter().zip(&ops[before.len()..]).map(describe).collect()
    }

    #[test]
    fn only_large_runs_of_large_batches_go_into_objects() {
        let large = (1, 9, 14, 64);
        let smallest = (1, 3, 32, 4);
        let short = (1, 4, 1, 127);
        let small_batches = (1, 5, 500, 3);
        assert_eq!(objects(&[large, smallest, short, small_batches]), [(1, vec![(3, 31, 128), (9, 13, 896)])]);
        assert_eq!(objects(&[(1, 9, 7, 64), short, small_batches]), [], "448 KiB would not pay for their request");
        assert_eq!(objects(&[(1, 9, 1, 880)]), [(1, vec![(9, 0, 880)])], "librdkafka's batch of 900 KB does");
    }

    #[test]
    fn each_segment_prefix_has_its_own_object() {
        let found = objects(&[(2, 1, 2, 512), (1, 2, 1, 1024), (3, 3, 1, 459)]);
        assert_eq!(found, [(1, vec![(2, 0, 1024)]), (2, vec![(1, 1, 1024)])]);
    }
}
