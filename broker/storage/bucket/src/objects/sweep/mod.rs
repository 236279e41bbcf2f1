//! The *sweep* finds and deletes the unused data objects of a shard. [`task`] connects it to the shard.
//!
//! A run is *live* while one of its batches is neither replaced by log compaction nor deleted. An object is *dead* if
//! it has no live run, or no row. The row is absent if the shard's owner stopped between the upload and the write of
//! the row, if retention has dropped all keys with the same prefix, or if a sweep has removed the row.
//!
//! For example, an object has the offsets 0 to 9 of partition A, and 50 to 59 of B. When A's log start reaches 10, its
//! first run dies. When B is deleted too, the object dies. Both changes count only once they are in the bucket.
//!
//! An object passes three fields of [`Sweeper`]: `uploaded` until its row is durable, `index` while it is live, and
//! `dead` until it is deleted.
//!
//! A round does this:
//!
//! - It deletes the objects that have been dead for `garbage_age`, unless a restore point needs them.
//! - It learns of objects from the shard's uploads, and sometimes from a listing. It ignores those after the last durable one: their
//!   rows may be on their way, or belong to a later owner. Nothing else keeps a former owner from deleting them.
//! - It reads the rows of those [blocks](index) that have new objects or deleted batches.
//! - It removes the rows of dead objects. They count as dead only when that write is durable, and with it all that the round has read.

mod index;
#[cfg(test)]
mod simulation;
pub(crate) mod task;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use lockgate_log::store::{Offset, StoreError};

use self::index::{LiveObject, ObjectIndex, OffsetRanges};
use super::super::keys::{PartitionNumber, SegmentPrefix};
use super::layout::{ObjectId, ObjectName, ObjectRow, ObjectRun};

/// The bucket is listed in the rounds 1, 4, 16 and so on. A former owner that was paused can still upload an object at any time,
/// but that becomes ever less likely.
const LISTING_BACKOFF: u64 = 4;
const CONCURRENT_DELETIONS: usize = 32;
/// A round stops deleting when this many deletions in a row have failed.
const MAX_FAILED_DELETIONS: usize = 256;

/// The data objects of a shard, as of its last sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataObjectUsage {
    pub objects: u64,
    pub bytes: u64,
    /// Bytes of deleted records whose objects also have other records, or are not deleted yet.
    pub dead_bytes: u64,
}

/// A data object with its size (bytes).
type SizedObject = (ObjectName, u32);

/// The object that each batch points to, by partition and by the batch's last offset.
type PointersByPartition = BTreeMap<PartitionNumber, BTreeMap<Offset, ObjectId>>;

/// The sweep's access to its shard. A read that is incomplete has to return an error.
trait SweptShard {
    /// The time of a monotonic clock.
    fn now(&self) -> Duration;

    /// The last object such that the rows of all objects up to it are durable, or will never be.
    fn last_durable(&self) -> ObjectId;

    /// The objects whose upload has begun since the last call.
    fn take_uploaded(&self) -> Vec<SizedObject>;

    /// The offsets that Kafka's compaction may have replaced since the last call.
    fn take_replaced(&self) -> OffsetRanges;

    fn has_damaged_partition(&self) -> bool;

    /// Whether a batch is below a durable log start, or its partition is durably deleted.
    fn is_deleted(&self, partition: PartitionNumber, last_offset: Offset) -> bool;

    /// Passes each stored object to `found`. There may be millions.
    async fn list(&self, found: impl FnMut(SizedObject)) -> Result<(), StoreError>;

    /// Reads the rows of the objects in a range. All of `names` have to be under one prefix.
    async fn rows(&self, names: RangeInclusive<ObjectName>) -> Result<BTreeMap<ObjectName, ObjectRow>, StoreError>;

    /// The objects that the batches with these last offsets point to.
    async fn pointers(
        &self,
        prefix: SegmentPrefix,
        partition: PartitionNumber,
        offsets: RangeInclusive<Offset>,
    ) -> Result<BTreeMap<Offset, ObjectId>, StoreError>;

    /// Replaces rows, or removes those given as `None`. Waits until this write and all earlier ones are durable.
    async fn write_rows(&self, rows: Vec<(ObjectName, Option<ObjectRow>)>) -> Result<(), StoreError>;

    /// Returns the objects among the sorted `dead` ones that no restore point needs.
    async fn unpinned(&self, dead: Vec<ObjectName>) -> Result<Vec<ObjectName>, StoreError> {
        Ok(dead)
    }

    /// Deletes an object. It also succeeds if the object is missing.
    async fn delete(&self, name: ObjectName) -> Result<(), StoreError>;
}

/// The first error of each step of a round. The next round tries again.
#[derive(Debug, Default)]
struct RoundErrors {
    deleting: Option<StoreError>,

    searching: Option<StoreError>,
}

struct DeadObject {
    /// When the object was found dead, on the clock of [`SweptShard::now`].
    since: Duration,
    bytes: u32,
}

/// What the rows of some objects say about them.
#[derive(Default)]
struct Findings {
    live_objects: Vec<LiveObject>,
    dead_objects: Vec<ObjectName>,
    /// The rows to replace, and with `None` those to remove.
    row_changes: Vec<(ObjectName, Option<ObjectRow>)>,
}

impl Findings {
    /// Judges an object by `row`, which is its `stored_row` without the replaced batches.
    fn add(&mut self, shard: &impl SweptShard, name: ObjectName, stored_row: &ObjectRow, row: ObjectRow) {
        let live_runs: Vec<_> = row.runs.iter().copied().filter(|run| is_live(shard, run)).collect();
        if live_runs.is_empty() {
            self.row_changes.push((name, None));
            self.dead_objects.push(name);
            return;
        }

        if row != *stored_row {
            self.row_changes.push((name, Some(row)));
        }
        self.live_objects.push(LiveObject { name, runs: live_runs });
    }
}

struct Sweeper {
    /// How long a dead object is kept before it is deleted.
    garbage_age: Duration,
    /// The shard may have data objects, so a listing may find some.
    may_have_objects: bool,
    round: u64,
    next_listing_round: u64,
    /// Uploaded objects that are not in the index yet, because they come after the last durable object.
    uploaded: Vec<SizedObject>,
    /// Offsets that Kafka's compaction has replaced. They are kept until a round has checked all blocks against them.
    replaced: OffsetRanges,
    index: ObjectIndex,
    /// The dead objects that are not deleted yet.
    dead: BTreeMap<ObjectName, DeadObject>,
}

impl Sweeper {
    /// `may_have_objects` says whether earlier owners may have written data objects.
    fn new(garbage_age: Duration, may_have_objects: bool) -> Self {
        Self {
            garbage_age,
            may_have_objects,
            round: 0,
            next_listing_round: 1,
            uploaded: Vec::new(),
            replaced: OffsetRanges::default(),
            index: ObjectIndex::default(),
            dead: BTreeMap::new(),
        }
    }

    async fn sweep(&mut self, shard: &impl SweptShard) -> RoundErrors {
        self.round += 1;
        let deleting = self.delete_dead(shard).await.err();
        let searching = self.find_dead(shard).await.err();
        RoundErrors { deleting, searching }
    }

    fn usage(&self) -> DataObjectUsage {
        let live = self.index.usage();
        let dead_bytes = self.dead.values().map(|dead| u64::from(dead.bytes)).sum::<u64>();
        DataObjectUsage {
            objects: live.objects + self.dead.len() as u64,
            bytes: live.bytes + dead_bytes,
            dead_bytes: live.dead_bytes + dead_bytes,
        }
    }

    /// Deletes the objects that have been dead for long enough. It goes on after a failed deletion, and returns the first error.
    async fn delete_dead(&mut self, shard: &impl SweptShard) -> Result<(), StoreError> {
        let now = shard.now();
        let old_enough = self.dead.iter().filter(|(_, dead)| dead.since + self.garbage_age <= now);
        let deletable = shard.unpinned(old_enough.map(|(name, _)| *name).collect()).await?;
        let deletions = stream::iter(deletable).map(|name| async move { (name, shard.delete(name).await) });
        let mut deletions = deletions.buffered(CONCURRENT_DELETIONS);

        let mut first_error = None;
        let mut failures_in_a_row = 0;
        while let Some((name, result)) = deletions.next().await {
            match result {
                Ok(()) => {
                    self.dead.remove(&name);
                    failures_in_a_row = 0;
                }
                Err(error) => {
                    first_error.get_or_insert(error);
                    failures_in_a_row += 1;
                }
            }
            if failures_in_a_row == MAX_FAILED_DELETIONS {
                break;
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Finds the objects that have died. It goes on after a failed listing or block, and returns the first error.
    async fn find_dead(&mut self, shard: &impl SweptShard) -> Result<(), StoreError> {
        self.take_changes(shard);
        if !self.may_have_objects {
            // The replacements concern no object.
            self.replaced = OffsetRanges::default();
            return Ok(());
        }

        let listing_result = self.list_if_due(shard).await;
        if !self.replaced.is_empty() {
            // The pointers that are read below have to reflect the replacements.
            wait_for_earlier_writes(shard).await?;
        }

        self.index_durable_uploads(shard);

        // Nothing is declared dead while a partition is damaged, because its repair may need any object.
        if shard.has_damaged_partition() {
            return listing_result;
        }
        let examining_result = self.examine_changed_blocks(shard).await;

        // After either error, the replacements are kept for the next round.
        listing_result?;
        examining_result?;
        self.replaced = OffsetRanges::default();
        Ok(())
    }

    /// Takes over the replacements and the uploads that the shard has noted since the last round.
    fn take_changes(&mut self, shard: &impl SweptShard) {
        // Replacements are taken before uploads, so that the objects of all replaced batches are known.
        self.replaced.extend(shard.take_replaced());
        self.uploaded.extend(shard.take_uploaded());
        if !self.uploaded.is_empty() {
            self.may_have_objects = true;
        }
    }

    /// Examines all blocks that have new objects, or a run that may have died. Returns the first error.
    async fn examine_changed_blocks(&mut self, shard: &impl SweptShard) -> Result<(), StoreError> {
        let name_ranges = self.index.changed(&self.replaced, |partition, offset| shard.is_deleted(partition, offset));
        let mut first_error = None;
        for names in name_ranges {
            // Go on after an error: a damaged row must not prevent the deletion of objects in other blocks.
            if let Err(error) = self.examine(shard, names).await {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Moves the uploaded objects up to the last durable one into the index.
    fn index_durable_uploads(&mut self, shard: &impl SweptShard) {
        // This id is read before any row is. So if an object up to it turns out to have no row, it will never get one.
        let last_durable_id = shard.last_durable();
        for (name, bytes) in self.uploaded.extract_if(.., |(name, _)| name.id <= last_durable_id) {
            if !self.dead.contains_key(&name) {
                self.index.insert(name, bytes);
            }
        }
    }

    /// Adds the bucket's objects up to the last durable one to the index, if a listing is due in this round.
    async fn list_if_due(&mut self, shard: &impl SweptShard) -> Result<(), StoreError> {
        if self.round < self.next_listing_round {
            return Ok(());
        }

        let last_durable_id = shard.last_durable();
        let listing = shard.list(|(name, bytes)| {
            if name.id <= last_durable_id && !self.dead.contains_key(&name) {
                self.index.insert(name, bytes);
            }
        });
        listing.await?;
        self.next_listing_round = self.round.saturating_mul(LISTING_BACKOFF);
        Ok(())
    }

    /// Updates the rows of adjacent blocks, and moves their dead objects from the index to `self.dead`.
    async fn examine(&mut self, shard: &impl SweptShard, names: RangeInclusive<ObjectName>) -> Result<(), StoreError> {
        let Findings { live_objects, dead_objects, row_changes } = self.classify_objects(shard, &names).await?;
        if !row_changes.is_empty() || !dead_objects.is_empty() {
            // Even without rows to write, wait for durability: the reads above may have seen replacements that a crash would undo.
            shard.write_rows(row_changes).await?;
        }

        let since = shard.now();
        for name in dead_objects {
            if let Some(bytes) = self.index.remove(name) {
                self.dead.insert(name, DeadObject { since, bytes });
            }
        }
        self.index.set_live_runs(&names, live_objects);
        Ok(())
    }

    /// Reads the rows of the indexed objects in a range, and tells the live objects from the dead. Changes nothing.
    async fn classify_objects(
        &self,
        shard: &impl SweptShard,
        names: &RangeInclusive<ObjectName>,
    ) -> Result<Findings, StoreError> {
        let mut findings = Findings::default();
        let mut stored_rows = shard.rows(names.clone()).await?;
        let mut rows = Vec::new();
        for name in self.index.names(names) {
            match stored_rows.remove(&name) {
                Some(row) => rows.push((name, row)),
                None => findings.dead_objects.push(name),
            }
        }

        let pointers = self.remaining_pointers(shard, names.start().prefix, &rows).await?;
        for (name, stored_row) in rows {
            let row = self.without_replaced_batches(&stored_row, name.id, &pointers);
            findings.add(shard, name, &stored_row, row);
        }
        Ok(findings)
    }

    /// Returns a copy of an object's row, with each run that compaction may have changed limited to its remaining batches.
    fn without_replaced_batches(
        &self,
        stored_row: &ObjectRow,
        object: ObjectId,
        pointers: &PointersByPartition,
    ) -> ObjectRow {
        let mut row = stored_row.clone();
        for run in row.runs.iter_mut().filter(|run| self.replaced.overlaps_run(run)) {
            if let Some(pointers) = pointers.get(&run.partition) {
                shrink_run(run, object, pointers);
            }
        }
        row
    }

    /// The pointers of the live runs that compaction may have changed, by partition.
    async fn remaining_pointers(
        &self,
        shard: &impl SweptShard,
        prefix: SegmentPrefix,
        rows: &[(ObjectName, ObjectRow)],
    ) -> Result<PointersByPartition, StoreError> {
        let mut ranges = OffsetRanges::default();
        for run in rows.iter().flat_map(|(_, row)| &row.runs) {
            // A run that is not live now never becomes live, so its pointers do not matter.
            if self.replaced.overlaps_run(run) && is_live(shard, run) {
                ranges.add(run.partition, run.offsets());
            }
        }

        let mut pointers = BTreeMap::new();
        for (partition, offsets) in ranges.into_ranges() {
            pointers.insert(partition, shard.pointers(prefix, partition, offsets).await?);
        }
        Ok(pointers)
    }
}

/// Waits until all earlier writes are durable, by means of an empty write.
async fn wait_for_earlier_writes(shard: &impl SweptShard) -> Result<(), StoreError> {
    shard.write_rows(Vec::new()).await
}

fn is_live(shard: &impl SweptShard, run: &ObjectRun) -> bool {
    !run.offsets().is_empty() && !shard.is_deleted(run.partition, run.last_offset)
}

/// Limits a run that is not empty to the batches that still point to its object.
///
/// A run names batches by their last offsets. If those are 9, 19 and 29, and compaction has replaced the first batch,
/// the run `9..=29` becomes `19..=29`.
fn shrink_run(run: &mut ObjectRun, object: ObjectId, pointers: &BTreeMap<Offset, ObjectId>) {
    let mut offsets = pointers.range(run.offsets()).filter(|(_, id)| **id == object).map(|(offset, _)| *offset);
    match offsets.next() {
        Some(first) => {
            run.first_batch_last_offset = first;
            run.last_offset = offsets.next_back().unwrap_or(first);
        }
        // A first offset after the last one marks the run as empty.
        None => run.first_batch_last_offset = run.last_offset + 1,
    }
}
