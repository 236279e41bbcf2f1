//! Tells whether the bytes of a data object or of a file are intact.

use std::collections::VecDeque;

use lockgate_log::store::StoreError;
use lockgate_log::store::header::{StoredBatchHeader, crc_matches};

use crate::check::cursor::{Cursor, ends_with_crc, open_file};
use crate::check::headers::Headers;
use crate::check::segments::first_offset;
use crate::check::snapshot::{Snapshot, StoredFile};
use crate::keys::{self, ShardKey};
use crate::objects::layout::{BatchPointer, ObjectName, ObjectRow};

/// The bytes of a batch before its CRC, which does not cover them.
const UNCOVERED_BYTES: usize = 17;

/// Splits a data object into its batches. Returns `None` unless all match their checksums.
fn batches(mut bytes: &[u8]) -> Option<Vec<(StoredBatchHeader, &[u8])>> {
    let mut found = Vec::new();
    while !bytes.is_empty() {
        let header = StoredBatchHeader::parse(bytes)?;
        let (batch, rest) = bytes.split_at_checked(header.size as usize)?;
        if !crc_matches(batch) {
            return None;
        }
        found.push((header, batch));
        bytes = rest;
    }
    Some(found)
}

/// Whether a data object is exactly what its row describes. No checksum covers the offsets, so they are compared.
pub(super) fn matches_row(mut bytes: &[u8], row: &ObjectRow) -> bool {
    for run in &row.runs {
        let Some((run_bytes, rest)) = bytes.split_at_checked(run.bytes as usize) else { return false };
        let Some(batches) = batches(run_bytes) else { return false };

        let headers = Vec::from_iter(batches.iter().map(|(header, _)| header));
        // A run names both its first and its last batch by the batch's last offset.
        let matches = headers.first().is_some_and(|first| first.last_offset == run.first_offset)
            && headers.last().is_some_and(|last| last.last_offset == run.last_offset)
            && headers.is_sorted_by(|one, next| one.last_offset + 1 == next.base_offset);
        if !matches {
            return false;
        }
        bytes = rest;
    }
    true
}

/// Whether a data object has each batch that the shard still points to. After a repair or a compaction, that can be true of an
/// object that no longer matches its row. Unlike [`matches_row`], this reads from the bucket.
pub(super) async fn matches_pointers(
    bytes: &[u8],
    shard: &Snapshot,
    name: ObjectName,
    row: &ObjectRow,
) -> Result<bool, StoreError> {
    for run in row.runs.iter().filter(|run| run.first_offset <= run.last_offset) {
        let keys = keys::batch_range(name.prefix, run.partition, run.first_offset..run.last_offset + 1);
        let mut rows = Cursor::new(shard, name.prefix, keys.start.clone());
        let mut last_damaged = None;
        while let Some((key, value)) = rows.next(&keys).await? {
            let Some(ShardKey::Batch(_, _, last)) = ShardKey::parse(&key) else { continue };
            let Some(pointer) = BatchPointer::decode(&value).filter(|it| it.object == name.id) else { continue };
            let batch = bytes.get(pointer.range().start as usize..pointer.range().end as usize);
            if batch.and_then(|batch| first_offset(batch, last)).is_none() {
                last_damaged = Some(last);
            }
        }

        // Damage below the log start does not count: pointers to deleted records stay until a merge.
        if let Some(offset) = last_damaged
            && let Some(partition) = Headers::read(shard).await?.partitions.get(&run.partition)
            && offset >= partition.row.log_start
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the source's data object may overwrite the target's copy: only if the copy is damaged, or is a prefix of the source.
///
/// A bucket that was rolled back by hand reuses object names. So a copy with different, intact batches belongs to earlier points.
pub(super) fn may_replace(source: &[u8], copy: &[u8]) -> bool {
    let Some(source) = batches(source) else { return false };
    let Some(copy) = batches(copy) else { return true };
    copy.len() <= source.len()
        && copy.iter().zip(&source).all(|((_, one), (_, other))| one[UNCOVERED_BYTES..] == other[UNCOVERED_BYTES..])
}

/// Checks one of SlateDB's files, whose bytes arrive in order.
pub(super) struct FileCheck {
    /// The lengths of the blocks that are not complete yet.
    blocks: VecDeque<usize>,
    /// The bytes of the current block that have arrived so far.
    begun: Vec<u8>,
    is_damaged: bool,
}

impl FileCheck {
    /// Checks everything except the file's data blocks, which [`Self::add`] checks as they arrive.
    pub(super) async fn begin(shard: &Snapshot, file: &StoredFile) -> Result<Self, StoreError> {
        let opened = open_file(shard, file).await?;
        let mut bounds = Vec::new();
        if let Some((file, index)) = &opened.content {
            bounds.extend(index.iter().map(|(position, _)| position as usize));
            bounds.push(file.info().filter_offset as usize);
        }

        let blocks = bounds.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
        Ok(Self { blocks, begun: Vec::new(), is_damaged: opened.is_damaged })
    }

    pub(super) fn add(&mut self, mut bytes: &[u8]) {
        while let Some(block_len) = self.blocks.front() {
            let missing_len = block_len - self.begun.len();
            let Some((block_suffix, rest)) = bytes.split_at_checked(missing_len) else {
                self.begun.extend_from_slice(bytes);
                return;
            };

            self.begun.extend_from_slice(block_suffix);
            self.is_damaged |= !ends_with_crc(&self.begun);
            self.begun.clear();
            self.blocks.pop_front();
            bytes = rest;
        }
    }

    pub(super) fn is_intact(&self) -> bool {
        !self.is_damaged && self.blocks.is_empty()
    }
}
