//! Imports the partitions that move to this shard, each under a new partition number.
//!
//! 1. The rows of the partitions that are not imported yet are fetched from their sources, page by page, without a lock.
//! 2. Under the registry's lock, the partitions are added in memory, and one write for all of them is queued.
//! 3. The import returns when the bucket has that write.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use lockgate_log::store::StoreError;

use super::super::load::find_damage;
use super::super::partition::BucketPartition;
use super::super::registry::ShardPartitions;
use super::super::rows::{PartitionRow, RowMoves, ShardRow};
use super::super::writer::WriteOp;
use super::super::{Shard, keys, rejected};
use super::messages::{ExportPage, ExportRequest, Request, Response};
use super::rules::{Step, decide_import, first_own_segment};
use super::{MovedRow, PartitionMove, invalid_response};
use crate::limits::MAX_SHARD_REQUEST_PARTITIONS;

/// All rows of a partition, joined into one page.
type FetchedRows = Result<ExportPage, StoreError>;

/// A partition whose source has more pages.
struct UnfinishedFetch {
    /// The index of the partition's move.
    index: usize,
    /// The pages so far, joined. `None` before the first one.
    rows: Option<ExportPage>,
}

/// The imports of one call, when they are made in memory but not yet written.
struct StagedImports {
    /// One result for each move.
    results: Vec<Result<(), StoreError>>,
    /// The rows of the successful moves, including those that an earlier call has imported.
    rows: Vec<MovedRow>,
    /// The changes that store the newly imported partitions.
    ops: Vec<WriteOp>,
}

impl Shard {
    /// Imports partitions, and returns a result for each move when the bucket has them. Repeating it changes nothing. A
    /// result is `Rejected` while the source cannot be reached, or has not sealed the partition.
    pub fn import<'a>(&'a self, moves: &'a [PartitionMove]) -> BoxFuture<'a, Vec<Result<(), StoreError>>> {
        Box::pin(self.import_partitions(moves))
    }

    async fn import_partitions(&self, moves: &[PartitionMove]) -> Vec<Result<(), StoreError>> {
        let exports = self.fetch_missing(moves).await;

        let (results, rows, queued_write) = {
            let mut partitions = self.context.registry.write();
            let StagedImports { results, rows, ops } = self.stage_imports(&mut partitions, moves, exports);
            // The write is queued under the lock, before other tasks can see the partitions.
            let queued_write = self.context.send_moved_rows(ops);
            (results, rows, queued_write)
        };

        let write_result = self.context.confirm_moved_rows(queued_write, &rows).await;
        results.into_iter().map(|result| result.and_then(|()| write_result.clone())).collect()
    }

    /// Imports the partitions in memory. `exports` has the fetched rows by the index of their move.
    fn stage_imports(
        &self,
        partitions: &mut ShardPartitions,
        moves: &[PartitionMove],
        mut exports: BTreeMap<usize, FetchedRows>,
    ) -> StagedImports {
        let mut results = Vec::with_capacity(moves.len());
        let mut rows = Vec::new();
        let mut ops = Vec::new();
        for (index, partition_move) in moves.iter().enumerate() {
            let export = exports.remove(&index);
            let result = self.import_in_memory(partitions, partition_move, export, &mut ops);
            if result.is_ok()
                && let Some(row) = newest_row(partitions, partition_move)
            {
                rows.push(row);
            }
            results.push(result);
        }

        let has_used_partition_numbers = !ops.is_empty();
        if has_used_partition_numbers {
            ops.push(WriteOp::Put(keys::shard(), ShardRow { next_number: partitions.next_number }.encode()));
        }
        StagedImports { results, rows, ops }
    }

    /// Fetches the rows of the partitions that are not imported yet, and returns them by the index of their move.
    async fn fetch_missing(&self, moves: &[PartitionMove]) -> BTreeMap<usize, FetchedRows> {
        let mut by_source: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for (index, partition_move) in moves.iter().enumerate() {
            let decision = self.decide(&self.context.registry.read(), partition_move);
            if matches!(decision, Ok(Step::Write)) {
                by_source.entry(partition_move.source).or_default().push(index);
            }
        }

        let mut fetches = Vec::new();
        for (source, indexes) in &by_source {
            for indexes in indexes.chunks(MAX_SHARD_REQUEST_PARTITIONS) {
                fetches.push(self.fetch(*source, moves, indexes));
            }
        }
        join_all(fetches).await.into_iter().flatten().collect()
    }

    /// Fetches all pages for the moves at `indexes`. Each request asks for the next page of every unfinished partition.
    async fn fetch(&self, source: u32, moves: &[PartitionMove], indexes: &[usize]) -> Vec<(usize, FetchedRows)> {
        let mut unfinished: Vec<_> = indexes.iter().map(|&index| UnfinishedFetch { index, rows: None }).collect();
        let mut finished = Vec::new();
        while !unfinished.is_empty() {
            let requests =
                unfinished.iter().map(|fetch| next_request(&moves[fetch.index], fetch.rows.as_ref())).collect();
            let pages = match self.request_pages(source, requests).await {
                Ok(pages) => pages,
                Err(error) => {
                    finished.extend(unfinished.into_iter().map(|fetch| (fetch.index, Err(error.clone()))));
                    break;
                }
            };

            let mut still_unfinished = Vec::new();
            for (UnfinishedFetch { index, rows }, page) in unfinished.into_iter().zip(pages) {
                let page = page
                    .map_err(|reason| rejected(format_args!("shard {source} did not export the partition: {reason}")));
                match page.and_then(|page| add_page(rows, page)) {
                    Ok(rows) if rows.is_last => finished.push((index, Ok(rows))),
                    Ok(rows) => still_unfinished.push(UnfinishedFetch { index, rows: Some(rows) }),
                    Err(error) => finished.push((index, Err(error))),
                }
            }
            unfinished = still_unfinished;
        }
        finished
    }

    /// Asks the source for pages. Returns for each request its page, or the source's reason for refusing it.
    async fn request_pages(
        &self,
        source: u32,
        requests: Vec<ExportRequest>,
    ) -> Result<Vec<Result<ExportPage, String>>, StoreError> {
        let request_count = requests.len();
        match self.context.call(source, Request::Export(requests)).await? {
            Response::Export(pages) if pages.len() == request_count => Ok(pages),
            _ => Err(invalid_response()),
        }
    }

    /// Returns [`Step::Write`] if the partition still has to be imported. Fails if this shard cannot accept the move.
    fn decide(&self, partitions: &ShardPartitions, partition_move: &PartitionMove) -> Result<Step, StoreError> {
        self.context.check_usable()?;
        if partition_move.target != self.number() || partition_move.number == 0 {
            let PartitionMove { number, target, .. } = partition_move;
            return Err(rejected(format_args!("shard {} cannot import move {number} to {target}", self.number())));
        }
        decide_import(&partitions.moves_of(partition_move.id), partition_move.number)
    }

    /// Adds the partition to the registry and its writes to `ops`, unless it is already imported. `export` is `None` if nothing was
    /// fetched, because no import seemed necessary then.
    fn import_in_memory(
        &self,
        partitions: &mut ShardPartitions,
        partition_move: &PartitionMove,
        export: Option<FetchedRows>,
        ops: &mut Vec<WriteOp>,
    ) -> Result<(), StoreError> {
        // The decision is made again, because another call may have been faster.
        if self.decide(partitions, partition_move)? == Step::Write {
            let Some(export) = export else { return Err(rejected("the partition was deleted during its import")) };
            add_partition(partitions, partition_move, export?, ops)?;
        }
        Ok(())
    }
}

/// The partition's newest row, with the move that created it. A partition that has moved away and back has several rows here.
fn newest_row(partitions: &ShardPartitions, partition_move: &PartitionMove) -> Option<MovedRow> {
    let partition = partitions.rows_of(partition_move.id).next_back()?;
    let creating_move = partition.log.lock().moves.creating_move;
    Some(MovedRow { partition: partition.clone(), move_number: creating_move })
}

/// The request for the page that follows the `rows` fetched so far.
fn next_request(partition_move: &PartitionMove, rows: Option<&ExportPage>) -> ExportRequest {
    let segments_from = match rows.and_then(|rows| rows.segments.last()) {
        Some(last_segment) => last_segment.row.end,
        None => 0,
    };
    let state_from = match rows.and_then(|rows| rows.state.last()) {
        // This is the smallest key after the last one.
        Some((last_key, _)) => Bytes::from([&last_key[..], b"\0"].concat()),
        None => Bytes::new(),
    };
    ExportRequest {
        id: partition_move.id,
        number: partition_move.number,
        target: partition_move.target,
        segments_from,
        state_from,
    }
}

/// Appends a page to the `rows` fetched so far.
fn add_page(rows: Option<ExportPage>, page: ExportPage) -> Result<ExportPage, StoreError> {
    // An empty page makes no progress, so the fetch would never end.
    if !page.is_last && page.segments.is_empty() && page.state.is_empty() {
        return Err(invalid_response());
    }
    let Some(mut rows) = rows else { return Ok(page) };
    if rows.log_start != page.log_start || rows.end != page.end {
        return Err(rejected("the partition changed during its export"));
    }

    rows.segments.extend(page.segments);
    rows.state.extend(page.state);
    Ok(ExportPage { is_last: page.is_last, ..rows })
}

/// Checks the exported rows, adds the partition to the registry under a new number, and adds its writes to `ops`.
fn add_partition(
    partitions: &mut ShardPartitions,
    partition_move: &PartitionMove,
    exported: ExportPage,
    ops: &mut Vec<WriteOp>,
) -> Result<(), StoreError> {
    let ExportPage { log_start, end, mut segments, state, .. } = exported;
    let moves = RowMoves { creating_move: partition_move.number, seal: None };
    let row = PartitionRow { id: partition_move.id, is_set_aside: false, log_start, moves };
    // The batches of the exported segments stay where they are. Appends in this shard go to a new, empty segment.
    segments.push(first_own_segment(end));
    if find_damage(&row, &segments).is_some() || segments[0].start > log_start {
        return Err(rejected(format_args!(
            "the segments from shard {} do not cover {log_start}..{end}",
            partition_move.source
        )));
    }

    let number = partitions.next_number;
    partitions.next_number =
        number.checked_add(1).ok_or_else(|| rejected("the shard has no unused partition numbers"))?;
    ops.push(WriteOp::Put(keys::partition(number), row.encode()));
    ops.extend(segments.iter().map(|segment| segment.put_op(number, moves)));
    ops.extend(state.iter().map(|(key, row)| WriteOp::Put(keys::state(number, key), row.encode())));

    let partition = Arc::new(BucketPartition::imported(number, row, segments));
    partitions.by_number.insert(number, partition.clone());
    partitions.by_id.insert(partition_move.id, partition);
    Ok(())
}
