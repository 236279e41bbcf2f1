//! An index in memory of a shard's data objects, from which the sweep learns which ones to examine.
//!
//! Keeping all runs would need too much memory, so objects with adjacent names form a [`Block`], which keeps one summary for each
//! partition. The summary tells without a request whether a run may have died.
//!
//! Names sort by prefix, epoch and counter. The names in a block differ only in their counters.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use lockgate_log::store::Offset;

use super::super::layout::{ObjectId, ObjectName, ObjectRun};
use super::DataObjectUsage;
use crate::keys::PartitionNumber;

pub(super) const COUNTERS_PER_BLOCK: u32 = 1_024;
/// The most blocks that the sweep reads in one scan. All runs of their objects are in memory during that scan.
const MAX_SCANNED_BLOCKS: usize = 8;

/// One range of offsets for each partition, which covers all that were added.
#[derive(Debug, Default)]
pub(super) struct OffsetRanges(BTreeMap<PartitionNumber, RangeInclusive<Offset>>);

impl OffsetRanges {
    pub(super) fn add(&mut self, partition: PartitionNumber, offsets: RangeInclusive<Offset>) {
        let range = self.0.entry(partition).or_insert_with(|| offsets.clone());
        *range = covering_range(range, &offsets);
    }

    pub(super) fn extend(&mut self, other: Self) {
        for (partition, offsets) in other.into_ranges() {
            self.add(partition, offsets);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn overlaps_run(&self, run: &ObjectRun) -> bool {
        self.overlaps(run.partition, &run.offsets())
    }

    fn overlaps(&self, partition: PartitionNumber, offsets: &RangeInclusive<Offset>) -> bool {
        let Some(range) = self.0.get(&partition) else { return false };
        let overlap_start = range.start().max(offsets.start());
        let overlap_end = range.end().min(offsets.end());
        overlap_start <= overlap_end
    }

    pub(super) fn into_ranges(self) -> impl Iterator<Item = (PartitionNumber, RangeInclusive<Offset>)> {
        self.0.into_iter()
    }
}

fn covering_range(one: &RangeInclusive<Offset>, other: &RangeInclusive<Offset>) -> RangeInclusive<Offset> {
    let start = *one.start().min(other.start());
    let end = *one.end().max(other.end());
    start..=end
}

/// An object with those of its runs that are live.
pub(super) struct LiveObject {
    pub(super) name: ObjectName,
    pub(super) runs: Vec<ObjectRun>,
}

/// The summary of one partition's live runs in a block.
struct LiveRuns {
    /// A range that covers all the runs.
    offsets: RangeInclusive<Offset>,
    /// No run is trimmed away until the log start has passed it.
    lowest_last_offset: Offset,
}

struct IndexedObject {
    counter: u32,
    bytes: u32,
}

/// Objects with adjacent names. It uses lists, which need less than half the memory of maps: a shard may have millions of objects.
#[derive(Default)]
struct Block {
    /// The objects, sorted by their counters.
    objects: Vec<IndexedObject>,
    /// Whether the block has objects that the summaries do not cover yet.
    has_new_objects: bool,
    /// The summary of each partition.
    live: Vec<(PartitionNumber, LiveRuns)>,
    /// The bytes of these objects that belong to no live run.
    dead_bytes: u64,
}

impl Block {
    /// The position of an object, or else the position at which it belongs.
    fn position(&self, name: ObjectName) -> Result<usize, usize> {
        self.objects.binary_search_by_key(&name.id.counter, |object| object.counter)
    }

    /// Whether the block has new objects, or a run that may have died.
    fn has_changed(&self, replaced: &OffsetRanges, is_deleted: impl Fn(PartitionNumber, Offset) -> bool) -> bool {
        self.has_new_objects
            || self.live.iter().any(|(partition, runs)| {
                is_deleted(*partition, runs.lowest_last_offset) || replaced.overlaps(*partition, &runs.offsets)
            })
    }

    /// Empties the summaries, and marks the block's objects as examined.
    fn reset_summaries(&mut self) {
        self.has_new_objects = false;
        self.live = Vec::new();
        self.dead_bytes = 0;
    }

    /// The bytes of an object that belong to none of its live runs.
    fn dead_bytes_of(&self, LiveObject { name, runs }: &LiveObject) -> u64 {
        let object_bytes = self.position(*name).map_or(0, |index| u64::from(self.objects[index].bytes));
        let live_bytes = runs.iter().map(|run| u64::from(run.bytes)).sum();
        object_bytes.saturating_sub(live_bytes)
    }

    /// Computes the summaries and `dead_bytes` from all objects of the block.
    fn set_live_runs(&mut self, objects: &[LiveObject]) {
        self.dead_bytes = objects.iter().map(|object| self.dead_bytes_of(object)).sum();

        let mut by_partition = BTreeMap::new();
        for LiveObject { runs, .. } in objects {
            for run in runs {
                let only_this_run = LiveRuns { offsets: run.offsets(), lowest_last_offset: run.last_offset };
                let summary = by_partition.entry(run.partition).or_insert(only_this_run);
                summary.offsets = covering_range(&summary.offsets, &run.offsets());
                summary.lowest_last_offset = summary.lowest_last_offset.min(run.last_offset);
            }
        }
        self.live = by_partition.into_iter().collect();
    }
}

#[derive(Default)]
pub(super) struct ObjectIndex {
    /// The blocks, by the first name that each can have.
    blocks: BTreeMap<ObjectName, Block>,
}

fn with_counter(name: ObjectName, counter: u32) -> ObjectName {
    ObjectName { id: ObjectId { counter, ..name.id }, ..name }
}

/// The first name of the block to which an object belongs.
fn block_start(name: ObjectName) -> ObjectName {
    with_counter(name, name.id.counter - name.id.counter % COUNTERS_PER_BLOCK)
}

/// The last name of the block that begins at `start`.
fn block_end(start: ObjectName) -> ObjectName {
    with_counter(start, start.id.counter + (COUNTERS_PER_BLOCK - 1))
}

/// A block that may have a dead object.
struct ChangedBlock {
    /// Its position among all blocks.
    position: usize,
    start: ObjectName,
}

impl ChangedBlock {
    fn can_share_scan_with(&self, next: &Self) -> bool {
        self.position + 1 == next.position && self.start.prefix == next.start.prefix
    }
}

impl ObjectIndex {
    /// Adds an object, unless the index has it already.
    pub(super) fn insert(&mut self, name: ObjectName, bytes: u32) {
        let block = self.blocks.entry(block_start(name)).or_default();
        if let Err(index) = block.position(name) {
            block.objects.insert(index, IndexedObject { counter: name.id.counter, bytes });
            block.has_new_objects = true;
        }
    }

    /// Removes an object, and returns its size.
    pub(super) fn remove(&mut self, name: ObjectName) -> Option<u32> {
        let block = self.blocks.get_mut(&block_start(name))?;
        let removed = block.objects.remove(block.position(name).ok()?);
        if block.objects.is_empty() {
            self.blocks.remove(&block_start(name));
        }
        Some(removed.bytes)
    }

    /// Finds the blocks that may have a dead object, and returns them as ranges of names, one for each scan. A range has up to
    /// [`MAX_SCANNED_BLOCKS`] adjacent blocks with the same prefix.
    ///
    /// `is_deleted` tells whether a partition's batch with this last offset is deleted.
    pub(super) fn changed(
        &self,
        replaced: &OffsetRanges,
        is_deleted: impl Fn(PartitionNumber, Offset) -> bool,
    ) -> Vec<RangeInclusive<ObjectName>> {
        let mut changed_blocks = Vec::new();
        for (position, (&start, block)) in self.blocks.iter().enumerate() {
            if block.has_changed(replaced, &is_deleted) {
                changed_blocks.push(ChangedBlock { position, start });
            }
        }

        let mut ranges = Vec::new();
        for adjacent_blocks in changed_blocks.chunk_by(ChangedBlock::can_share_scan_with) {
            for blocks in adjacent_blocks.chunks(MAX_SCANNED_BLOCKS) {
                let first = &blocks[0];
                let last = &blocks[blocks.len() - 1];
                ranges.push(first.start..=block_end(last.start));
            }
        }
        ranges
    }

    /// All objects of a range of whole blocks.
    pub(super) fn names(&self, blocks: &RangeInclusive<ObjectName>) -> Vec<ObjectName> {
        let blocks = self.blocks.range(blocks.clone());
        blocks
            .flat_map(|(start, block)| block.objects.iter().map(|object| with_counter(*start, object.counter)))
            .collect()
    }

    /// Rebuilds the summaries of a range of whole blocks. `objects` has all their objects with the live runs, sorted by name.
    pub(super) fn set_live_runs(&mut self, blocks: &RangeInclusive<ObjectName>, objects: Vec<LiveObject>) {
        for (_, block) in self.blocks.range_mut(blocks.clone()) {
            block.reset_summaries();
        }

        for block_objects in objects.chunk_by(|one, other| block_start(one.name) == block_start(other.name)) {
            if let Some(block) = self.blocks.get_mut(&block_start(block_objects[0].name)) {
                block.set_live_runs(block_objects);
            }
        }
    }

    pub(super) fn usage(&self) -> DataObjectUsage {
        let mut usage = DataObjectUsage::default();
        for block in self.blocks.values() {
            usage.objects += block.objects.len() as u64;
            usage.bytes += block.objects.iter().map(|object| u64::from(object.bytes)).sum::<u64>();
            usage.dead_bytes += block.dead_bytes;
        }
        usage
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{RetentionClass, SegmentPrefix};

    #[test]
    fn only_the_blocks_that_a_change_concerns_are_read_again() {
        let prefix = SegmentPrefix { class: RetentionClass::from_byte(8).expect("a class"), time_span: 1 };
        let name = |counter| ObjectName { prefix, id: ObjectId { epoch: 1, counter } };
        let mut index = ObjectIndex::default();
        for counter in 0..20 * COUNTERS_PER_BLOCK {
            index.insert(name(counter), 10);
        }
        let nothing = OffsetRanges::default();
        let scans = index.changed(&nothing, |_, _| false);
        assert_eq!(scans.len(), 20_usize.div_ceil(MAX_SCANNED_BLOCKS));
        for blocks in scans {
            let runs = |name: ObjectName| {
                let offset = Offset::from(name.id.counter);
                LiveObject {
                    name,
                    runs: vec![ObjectRun {
                        partition: 7,
                        first_batch_last_offset: offset,
                        last_offset: offset,
                        bytes: 6,
                    }],
                }
            };
            index.set_live_runs(&blocks, index.names(&blocks).into_iter().map(runs).collect());
        }
        let objects = u64::from(20 * COUNTERS_PER_BLOCK);
        assert_eq!(index.usage(), DataObjectUsage { objects, bytes: 10 * objects, dead_bytes: 4 * objects });
        index.insert(name(5), 10);
        assert_eq!(index.changed(&nothing, |_, _| false), [], "a listing has found a known object");
        let block = |number: u32| name(number * COUNTERS_PER_BLOCK)..=name((number + 1) * COUNTERS_PER_BLOCK - 1);
        let mut replaced = OffsetRanges::default();
        replaced.add(7, Offset::from(9 * COUNTERS_PER_BLOCK)..=Offset::from(9 * COUNTERS_PER_BLOCK + 5));
        replaced.add(8, 0..=Offset::MAX);
        assert_eq!(index.changed(&replaced, |_, offset| offset < 1), [block(0), block(9)]);
    }
}
