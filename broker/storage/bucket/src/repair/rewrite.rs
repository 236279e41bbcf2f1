//! Writes the content of a repaired shard: the batches that can still be read, empty batches in place of lost ones, and
//! matching headers.
//!
//! The files of the headers and of damaged prefixes are replaced. Intact prefixes only get their rows from the
//! write-ahead log as additional files.
//!
//! An *orphan* is a data object that may still contain lost batches, to which no row points any more.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use lockgate_log::lost_batches::{aborted_producers, lost_batches};
use lockgate_log::store::{Offset, StateEntry, StoreError};
use slatedb::ValueDeletable;
use slatedb::manifest::SsTableView;

use super::super::check::cursor::{Cursor, key_range};
use super::super::check::segments::{SegmentContent, ShardScan, batch_len};
use super::super::keys::{self, PartitionNumber, SegmentPrefix, ShardKey};
use super::super::objects::layout::{BatchPointer, ObjectId, ObjectName, ObjectRow, ObjectRun};
use super::super::rows::{ShardRow, StateRow};
use super::super::writer::WriteOp;
use super::files::FileWriter;
use super::manifest::{Manifest, SortedRun, Tree};

/// The end of each gap, by its partition and start.
type GapEnds = BTreeMap<(PartitionNumber, Offset), Offset>;

/// The files that were written for one prefix.
enum NewFiles {
    /// They have all rows of the prefix, and replace its old files as one sorted run.
    Replacing(Vec<SsTableView>),
    /// They have only the rows from the write-ahead log, and become the prefix's newest unmerged (L0) files.
    Additional(Vec<SsTableView>),
}

struct Rewrite<'a> {
    scan: &'a ShardScan,
    files: FileWriter<'a>,
    segment_bytes_by_start: BTreeMap<(PartitionNumber, Offset), u64>,
    /// Data objects with batches that no row points to any more.
    orphans: BTreeSet<ObjectName>,
}

/// Replaces the files of the headers and of the `damaged` prefixes in `manifest`, and adds files for the write-ahead
/// log. Returns the orphans, which a broker would delete as unused.
pub(super) async fn rewrite(
    scan: &ShardScan,
    damaged: &BTreeSet<SegmentPrefix>,
    manifest: &mut Manifest,
) -> Result<BTreeSet<ObjectName>, StoreError> {
    // All new rows get the highest sequence number that the shard has used.
    let last_wal_sequence = scan.shard.wal.values().map(|row| row.seq).max().unwrap_or(0);
    manifest.last_sequence = manifest.last_sequence.max(scan.headers.last_sequence).max(last_wal_sequence).max(1);
    let files = FileWriter::new(&scan.shard, manifest.writer_epoch, manifest.last_sequence, scan.headers.last_write_ms);
    let mut rewrite = Rewrite { scan, files, segment_bytes_by_start: BTreeMap::new(), orphans: BTreeSet::new() };

    let mut last_run_id = manifest.trees.values().flat_map(|tree| &tree.runs).map(|run| run.id).max().unwrap_or(0);
    let mut prefixes = scan.prefixes();
    prefixes.extend(damaged);
    prefixes.extend(scan.objects.keys().map(|name| name.prefix));
    prefixes.insert(SegmentPrefix::META);

    // In reverse order the headers (`META`) come last. They need the new sizes of the rewritten segments.
    for prefix in prefixes.into_iter().rev() {
        let tree = manifest.trees.entry(prefix.to_bytes()).or_default();
        let is_damaged = scan.shard.is_manifest_lost || damaged.contains(&prefix);
        match rewrite.write_prefix(prefix, is_damaged).await? {
            NewFiles::Replacing(files) => {
                last_run_id += 1;
                *tree = Tree::default();
                if !files.is_empty() {
                    tree.runs.push(SortedRun { id: last_run_id, files });
                }
            }
            NewFiles::Additional(files) => {
                tree.l0.splice(..0, files);
            }
        }
    }
    Ok(rewrite.orphans)
}

impl Rewrite<'_> {
    async fn write_prefix(&mut self, prefix: SegmentPrefix, is_damaged: bool) -> Result<NewFiles, StoreError> {
        if prefix == SegmentPrefix::META {
            self.write_headers().await?;
            return Ok(NewFiles::Replacing(self.files.finish().await?));
        }
        if is_damaged {
            self.write_records(prefix).await?;
            return Ok(NewFiles::Replacing(self.files.finish().await?));
        }

        self.write_wal(prefix).await?;
        if self.scan.may_lack_headers {
            let object_rows = self.object_rows(prefix).await?;
            self.add_orphans_without_row(prefix, &object_rows);
        }
        Ok(NewFiles::Additional(self.files.finish().await?))
    }

    /// Writes the prefix's rows from the write-ahead log to new files.
    async fn write_wal(&mut self, prefix: SegmentPrefix) -> Result<(), StoreError> {
        for (key, row) in self.scan.shard.wal.range(key_range(prefix)) {
            let op = match &row.value {
                ValueDeletable::Value(value) => WriteOp::Put(key.clone(), value.clone()),
                _ => WriteOp::Delete(key.clone()),
            };
            self.files.add(op).await?;
        }
        Ok(())
    }

    /// Returns the rows of the prefix's data objects that exist in the bucket.
    async fn object_rows(&self, prefix: SegmentPrefix) -> Result<BTreeMap<ObjectName, ObjectRow>, StoreError> {
        let keys = keys::object(lowest_object_name(prefix))..key_range(prefix).end;
        let mut found = BTreeMap::new();
        let mut rows = Cursor::new(&self.scan.shard, prefix, keys.start.clone());
        while let Some((key, value)) = rows.next(&keys).await? {
            let Some(ShardKey::Object(name)) = ShardKey::parse(&key) else { continue };
            if let Some(row) = ObjectRow::decode(&value)
                && self.scan.objects.contains_key(&name)
            {
                found.insert(name, row);
            }
        }
        Ok(found)
    }

    fn add_orphans_without_row(&mut self, prefix: SegmentPrefix, object_rows: &BTreeMap<ObjectName, ObjectRow>) {
        let first = lowest_object_name(prefix);
        let names = self.scan.objects.range(first..).map(|(name, _)| *name).take_while(|name| name.prefix == prefix);
        self.orphans.extend(names.filter(|name| !object_rows.contains_key(name)));
    }

    /// Rewrites all batches of a prefix with the gaps filled, and rebuilds the rows of the data objects that they point to.
    async fn write_records(&mut self, prefix: SegmentPrefix) -> Result<(), StoreError> {
        let mut cursor = Cursor::new(&self.scan.shard, prefix, Bytes::new());
        let mut runs_by_object = BTreeMap::<_, Vec<ObjectRun>>::new();
        let mut gap_ends = GapEnds::new();
        for (number, segment) in self.scan.segments(prefix) {
            let content = self.scan.read_segment(&mut cursor, number, segment).await?;
            for gap in &content.gaps {
                gap_ends.insert((number, gap.start), gap.end);
            }
            let rows = self.with_gaps_filled(content, number, segment.row.max_timestamp);
            let segment_bytes = rows.iter().map(|(_, value)| batch_len(value)).sum();
            self.segment_bytes_by_start.insert((number, segment.start), segment_bytes);

            for (last_offset, value) in rows {
                if let Some(BatchPointer { object, len, .. }) = BatchPointer::decode(&value) {
                    let object_runs = runs_by_object.entry(ObjectName { prefix, id: object }).or_default();
                    add_to_runs(object_runs, number, last_offset, len);
                }
                self.files.add(WriteOp::Put(keys::batch(prefix, number, last_offset), value)).await?;
            }
        }

        self.add_orphans_of_rewritten_prefix(prefix, &gap_ends).await?;
        for (name, runs) in runs_by_object {
            self.files.add(WriteOp::Put(keys::object(name), ObjectRow { runs }.encode())).await?;
        }
        Ok(())
    }

    /// Returns a segment's batches by their last offsets, with stand-ins of this `timestamp` for the lost ones. Those are empty,
    /// except that lost abort markers are rebuilt from the partition's state.
    fn with_gaps_filled(
        &self,
        content: SegmentContent,
        number: PartitionNumber,
        timestamp: i64,
    ) -> Vec<(Offset, Bytes)> {
        let SegmentContent { mut rows, gaps } = content;
        if !gaps.is_empty() {
            let producers_by_abort_marker = aborted_producers(self.state(number));
            for gap in gaps {
                rows.extend(lost_batches(gap, &producers_by_abort_marker, timestamp));
            }
        }
        rows.sort_by_key(|(last_offset, _)| *last_offset);
        rows
    }

    /// Adds the objects that may contain lost batches: their old row is missing, or lists offsets that are now in a gap.
    async fn add_orphans_of_rewritten_prefix(
        &mut self,
        prefix: SegmentPrefix,
        gap_ends: &GapEnds,
    ) -> Result<(), StoreError> {
        let old_object_rows = self.object_rows(prefix).await?;
        self.add_orphans_without_row(prefix, &old_object_rows);
        for (name, row) in old_object_rows {
            if row.runs.iter().any(|run| has_gap(run, gap_ends)) {
                self.orphans.insert(name);
            }
        }
        Ok(())
    }

    /// The readable entries of a partition's state, such as its aborted transactions.
    fn state(&self, number: PartitionNumber) -> impl Iterator<Item = StateEntry> {
        self.scan.headers.others.range(keys::state_range(number)).filter_map(|(key, row)| {
            Some(StateEntry { key: key.slice(keys::STATE_PREFIX_LEN..), value: StateRow::decode(row)?.value })
        })
    }

    /// Writes all headers and the partitions' state, with the new sizes of the rewritten segments.
    async fn write_headers(&mut self) -> Result<(), StoreError> {
        let headers = &self.scan.headers;
        // The rows that are not rebuilt below, such as those of the partitions' state, are copied unchanged.
        let mut rows = headers.others.clone();
        rows.insert(keys::shard(), ShardRow { next_number: headers.next_number }.encode());
        for (number, partition) in &headers.partitions {
            rows.insert(keys::partition(*number), partition.row.encode());
            for segment in &partition.segments {
                let mut row = segment.row;
                if let Some(new_bytes) = self.segment_bytes_by_start.get(&(*number, segment.start)) {
                    row.bytes = *new_bytes;
                }
                // Only version 2 can name another shard as the place of the batches.
                let has_moved = partition.row.moves.creating_move > 0 || row.home.is_some();
                let encoded = if has_moved { row.encode_version_2() } else { row.encode() };
                rows.insert(keys::segment(*number, segment.start), encoded);
            }
        }

        for (key, value) in rows {
            self.files.add(WriteOp::Put(key, value)).await?;
        }
        Ok(())
    }
}

fn lowest_object_name(prefix: SegmentPrefix) -> ObjectName {
    ObjectName { prefix, id: ObjectId { epoch: 0, counter: 0 } }
}

/// Adds a batch to the runs of its data object.
fn add_to_runs(runs: &mut Vec<ObjectRun>, partition: PartitionNumber, last_offset: Offset, bytes: u32) {
    match runs.last_mut() {
        Some(run) if run.partition == partition => {
            run.last_offset = last_offset;
            run.bytes += bytes;
        }
        _ => runs.push(ObjectRun { partition, first_batch_last_offset: last_offset, last_offset, bytes }),
    }
}

/// Whether a run overlaps a gap.
fn has_gap(run: &ObjectRun, gap_ends: &GapEnds) -> bool {
    // Gaps do not overlap each other, so only the last one that starts before the run's end has to be checked.
    let nearest_gap = gap_ends.range(..=(run.partition, run.last_offset)).next_back();
    let Some((&(gap_partition, _gap_start), &gap_end)) = nearest_gap else { return false };
    gap_partition == run.partition && run.first_batch_last_offset < gap_end
}
