//! Tells whether the bytes of a data object, or of one of SlateDB's files, are intact.

use std::collections::VecDeque;

use lockgate_log::store::StoreError;
use lockgate_log::store::header::{StoredBatchHeader, crc_matches};

use crate::check::cursor::Cursor;
use crate::check::file::{ends_with_crc, open_file};
use crate::check::headers::Headers;
use crate::check::segments::verified_base_offset;
use crate::check::snapshot::{Snapshot, StoredFile};
use crate::keys::{self, ShardKey};
use crate::objects::layout::{BatchPointer, ObjectName, ObjectRow, ObjectRun};

const BYTES_BEFORE_CRC: usize = 17;

struct Batch<'a> {
    header: StoredBatchHeader,
    bytes: &'a [u8],
}

impl Batch<'_> {
    /// Compares the CRCs and all bytes that they cover.
    fn has_same_content(&self, other: &Self) -> bool {
        self.bytes[BYTES_BEFORE_CRC..] == other.bytes[BYTES_BEFORE_CRC..]
    }
}

/// Splits a data object into its batches. Returns `None` unless all match their checksums.
fn batches(mut bytes: &[u8]) -> Option<Vec<Batch<'_>>> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        let header = StoredBatchHeader::parse(bytes)?;
        let (batch, rest) = bytes.split_at_checked(header.size as usize)?;
        if !crc_matches(batch) {
            return None;
        }
        batches.push(Batch { header, bytes: batch });
        bytes = rest;
    }
    Some(batches)
}

/// Whether a data object has the runs that its row lists, with intact batches. The CRC of a batch does not cover its
/// base offset, so the offsets are compared with those in the row.
pub(super) fn matches_row(mut bytes: &[u8], row: &ObjectRow) -> bool {
    for run in &row.runs {
        let Some((run_bytes, rest)) = bytes.split_at_checked(run.bytes as usize) else { return false };
        if !matches_run(run_bytes, run) {
            return false;
        }
        bytes = rest;
    }
    true
}

fn matches_run(run_bytes: &[u8], run: &ObjectRun) -> bool {
    let Some(batches) = batches(run_bytes) else { return false };
    let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return false };
    first.header.last_offset == run.first_batch_last_offset
        && last.header.last_offset == run.last_offset
        && are_consecutive(&batches)
}

/// Whether each batch begins at the offset after the previous batch.
fn are_consecutive(batches: &[Batch<'_>]) -> bool {
    batches.windows(2).all(|pair| pair[0].header.last_offset + 1 == pair[1].header.base_offset)
}

/// Whether a data object has an intact batch with this last offset at the place that the pointer names.
fn has_intact_batch(object: &[u8], pointer: &BatchPointer, last_offset: i64) -> bool {
    let range = pointer.range();
    let Some(batch) = object.get(range.start as usize..range.end as usize) else { return false };
    verified_base_offset(batch, last_offset).is_some()
}

/// Whether a data object has each batch that the shard still points to. After a repair or a compaction, that can be
/// true of an object that no longer matches its row. Unlike [`matches_row`], this reads from the bucket.
pub(super) async fn matches_pointers(
    bytes: &[u8],
    shard: &Snapshot,
    name: ObjectName,
    row: &ObjectRow,
) -> Result<bool, StoreError> {
    for run in &row.runs {
        let is_emptied_by_compaction = run.first_batch_last_offset > run.last_offset;
        if is_emptied_by_compaction {
            continue;
        }
        let Some(damaged_offset) = find_last_damaged_batch(bytes, shard, name, run).await? else { continue };

        // Damage below the log start does not count: pointers to deleted records stay until SlateDB merges their files.
        let shard_headers = Headers::read(shard).await?;
        if let Some(partition) = shard_headers.partitions.get(&run.partition)
            && damaged_offset >= partition.row.log_start
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Follows the shard's pointers into one run of a data object. Returns the last offset of the last batch that is not intact.
async fn find_last_damaged_batch(
    bytes: &[u8],
    shard: &Snapshot,
    name: ObjectName,
    run: &ObjectRun,
) -> Result<Option<i64>, StoreError> {
    // The keys of all pointers into this object begin with `name.prefix`.
    let batch_keys = keys::batch_range(name.prefix, run.partition, run.first_batch_last_offset..run.last_offset + 1);
    let mut cursor = Cursor::new(shard, name.prefix, batch_keys.start.clone());
    let mut last_damaged_offset = None;
    while let Some((key, value)) = cursor.next(&batch_keys).await? {
        let Some(ShardKey::Batch(_prefix, _partition, last_offset)) = ShardKey::parse(&key) else { continue };
        let Some(pointer) = BatchPointer::decode(&value).filter(|pointer| pointer.object == name.id) else {
            // The batch is stored in SlateDB itself, or in another data object.
            continue;
        };

        if !has_intact_batch(bytes, &pointer, last_offset) {
            last_damaged_offset = Some(last_offset);
        }
    }
    Ok(last_damaged_offset)
}

/// Whether the source's data object may overwrite the target's copy: only if the copy is damaged, or if the source
/// begins with all of the copy's batches.
///
/// A bucket that was rolled back by hand reuses object names. So a copy with different, intact batches is another
/// object, which earlier restore points may need.
pub(super) fn may_replace(source: &[u8], copy: &[u8]) -> bool {
    let Some(source_batches) = batches(source) else {
        // The source is damaged.
        return false;
    };
    let Some(copied_batches) = batches(copy) else {
        // The copy is damaged.
        return true;
    };

    copied_batches.len() <= source_batches.len()
        && copied_batches.iter().zip(&source_batches).all(|(copy, original)| copy.has_same_content(original))
}

/// Checks one of SlateDB's files, whose bytes arrive in order. The file begins with *data blocks*, each of which ends with a CRC.
pub(super) struct FileCheck {
    /// The lengths of the blocks that are not complete yet.
    pending_block_lengths: VecDeque<usize>,
    /// The bytes of the current block that have arrived so far.
    partial_block: Vec<u8>,
    is_damaged: bool,
}

impl FileCheck {
    /// Checks everything except the file's data blocks, which [`Self::add`] checks as they arrive.
    pub(super) async fn begin(shard: &Snapshot, file: &StoredFile) -> Result<Self, StoreError> {
        let opened_file = open_file(shard, file).await?;
        // Each data block ends where the next one starts. The last one ends at the file's filter.
        let mut block_bounds = Vec::new();
        if let Some((sst, index)) = &opened_file.content {
            block_bounds.extend(index.iter().map(|(block_start, _)| block_start as usize));
            block_bounds.push(sst.info().filter_offset as usize);
        }

        let block_lengths = block_bounds.windows(2).map(|bounds| bounds[1].saturating_sub(bounds[0])).collect();
        Ok(Self { pending_block_lengths: block_lengths, partial_block: Vec::new(), is_damaged: opened_file.is_damaged })
    }

    /// Takes the next bytes of the file, and checks each block that they complete.
    ///
    /// For example, with blocks of 100 bytes, adding the first 250 bytes checks two blocks, and leaves 50 bytes in
    /// `partial_block`.
    pub(super) fn add(&mut self, mut bytes: &[u8]) {
        while let Some(block_len) = self.pending_block_lengths.front() {
            let missing_len = block_len - self.partial_block.len();
            let Some((block_suffix, rest)) = bytes.split_at_checked(missing_len) else {
                self.partial_block.extend_from_slice(bytes);
                return;
            };

            self.partial_block.extend_from_slice(block_suffix);
            if !ends_with_crc(&self.partial_block) {
                self.is_damaged = true;
            }
            self.partial_block.clear();
            self.pending_block_lengths.pop_front();
            bytes = rest;
        }
    }

    /// Whether all blocks have arrived, and no damage was found.
    pub(super) fn is_intact(&self) -> bool {
        !self.is_damaged && self.pending_block_lengths.is_empty()
    }
}
