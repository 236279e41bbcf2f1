//! Reads batches from data objects. SlateDB's checksums do not cover them, so each batch is checked here.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use lockgate_log::store::header::{StoredBatchHeader, crc_matches};
use lockgate_log::store::{Offset, StoreError};

use super::super::context::ShardContext;
use super::super::keys::SegmentPrefix;
use super::super::shard::shard_path;
use super::super::{corrupt, rejected};
use super::layout::{BatchPointer, ObjectName};
use super::objects_folder;

/// Requests of one read at the same time.
const PARALLEL_REQUESTS: usize = 64;
const REMEDY: &str =
    "restore it from a backup or an earlier version, or accept the loss with `lockgate cluster repair`";

/// The row of a batch in SlateDB.
pub(crate) struct BatchRow {
    pub last_offset: Offset,
    value: BatchValue,
}

enum BatchValue {
    Inline(Bytes),
    /// The batch is in a data object. `home` is the shard that has the object, if the partition has moved here from there.
    Pointer {
        home: Option<u32>,
        object: ObjectName,
        range: Range<u64>,
    },
}

impl BatchRow {
    /// Decodes a row's value. The `prefix` of the row's key is also part of the name of its data object.
    pub(crate) fn decode(
        home: Option<u32>,
        prefix: SegmentPrefix,
        last_offset: Offset,
        value: Bytes,
    ) -> Result<Self, StoreError> {
        if !BatchPointer::is_pointer(&value) {
            return Ok(Self { last_offset, value: BatchValue::Inline(value) });
        }

        let pointer = BatchPointer::decode(&value)
            .ok_or_else(|| corrupt(format_args!("the pointer to the batch at offset {last_offset} is invalid")))?;
        let object = ObjectName { prefix, id: pointer.object };
        Ok(Self { last_offset, value: BatchValue::Pointer { home, object, range: pointer.range() } })
    }

    pub(crate) fn len(&self) -> usize {
        match &self.value {
            BatchValue::Inline(batch) => batch.len(),
            BatchValue::Pointer { range, .. } => (range.end - range.start) as usize,
        }
    }

    pub(crate) fn is_inline(&self) -> bool {
        matches!(self.value, BatchValue::Inline(_))
    }

    fn inline_batch(&self) -> Option<LoadedBatch> {
        match &self.value {
            BatchValue::Inline(batch) => Some((self.last_offset, batch.clone())),
            BatchValue::Pointer { .. } => None,
        }
    }

    /// Whether one request reads this batch and the next one, or neither needs a request.
    fn is_followed_by(&self, next: &Self) -> bool {
        match (&self.value, &next.value) {
            (BatchValue::Inline(_), BatchValue::Inline(_)) => true,
            (
                BatchValue::Pointer { home, object, range },
                BatchValue::Pointer { home: next_home, object: next_object, range: next_range },
            ) => home == next_home && object == next_object && range.end == next_range.start,
            _ => false,
        }
    }
}

/// A batch with its last offset.
pub(crate) type LoadedBatch = (Offset, Bytes);

/// Loads the batches of the rows, and stops at the first one that cannot be read. It fails only if that is the very first batch.
/// So consumers get all records before the damage, and none after it.
pub(crate) async fn load_batches(shard: &ShardContext, rows: &[BatchRow]) -> Result<Vec<LoadedBatch>, StoreError> {
    let loads: Vec<_> =
        rows.chunk_by(BatchRow::is_followed_by).map(|adjacent_rows| load_adjacent(shard, adjacent_rows)).collect();
    let mut loads_in_order = stream::iter(loads).buffered(PARALLEL_REQUESTS);

    let mut batches = Vec::with_capacity(rows.len());
    while let Some(loaded_batches) = loads_in_order.next().await {
        for batch in loaded_batches {
            match batch {
                Ok(batch) => batches.push(batch),
                Err(error) if batches.is_empty() => return Err(error),
                Err(_) => return Ok(batches),
            }
        }
    }
    Ok(batches)
}

/// Returns a result for each row, or a single error if the request fails. The rows are all inline, or point to adjacent
/// ranges.
async fn load_adjacent(shard: &ShardContext, adjacent_rows: &[BatchRow]) -> Vec<Result<LoadedBatch, StoreError>> {
    let Some(BatchValue::Pointer { home, object, range }) = adjacent_rows.first().map(|row| &row.value) else {
        // The first row is inline, so all are.
        return adjacent_rows.iter().filter_map(BatchRow::inline_batch).map(Ok).collect();
    };

    let path = match home {
        Some(home) => object.path(&objects_folder(&shard_path(&shard.bucket, *home))),
        None => shard.objects.path(*object),
    };
    let total_bytes: u64 = adjacent_rows.iter().map(|row| row.len() as u64).sum();
    let whole_range = range.start..range.start + total_bytes;
    let mut rest = match shard.reads.queue.get(path.clone(), whole_range).await {
        Ok(response) => response.bytes,
        Err(object_store::Error::NotFound { .. }) => {
            return vec![Err(corrupt(format_args!("data object {path} is missing; {REMEDY}")))];
        }
        Err(error) => return vec![Err(rejected(format_args!("reading data object {path} failed: {error}")))],
    };

    let mut batches = Vec::with_capacity(adjacent_rows.len());
    for row in adjacent_rows {
        let batch = rest.split_to(row.len().min(rest.len()));
        batches.push(match find_damage(row, &batch) {
            None => Ok((row.last_offset, batch)),
            Some(damage) => Err(corrupt(format_args!(
                "data object {path} is damaged: the batch that ends at offset {} {damage}; {REMEDY}",
                row.last_offset
            ))),
        });
    }
    batches
}

/// Describes the damage of a batch for an error message. Returns `None` if the batch is intact.
fn find_damage(row: &BatchRow, batch: &[u8]) -> Option<&'static str> {
    if batch.len() < row.len() {
        return Some("is incomplete");
    }
    match StoredBatchHeader::parse(batch) {
        None => Some("has an invalid header"),
        Some(header) if header.size != batch.len() as u64 => Some("has the wrong length"),
        Some(header) if header.last_offset != row.last_offset => Some("has the wrong offset"),
        Some(_) if !crc_matches(batch) => Some("does not match its CRC"),
        Some(_) => None,
    }
}
