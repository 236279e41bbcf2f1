//! The source's step of a move: the partition takes no more writes, and its batches become a loan.

use std::sync::Arc;

use lockgate_log::store::StoreError;

use super::super::registry::ShardPartitions;
use super::super::rows::Seal;
use super::super::writer::WriteOp;
use super::super::{Shard, rejected};
use super::rules::{Step, decide_seal};
use super::{MovedRow, PartitionMove};

impl Shard {
    /// Seals partitions, and returns a result for each move when the bucket has the seals. Appends that were accepted
    /// before are still acknowledged.
    ///
    /// `release` is called for each sealed partition, before the wait for the bucket.
    pub(crate) async fn seal(
        &self,
        moves: &[PartitionMove],
        release: impl Fn(&PartitionMove),
    ) -> Vec<Result<(), StoreError>> {
        let mut ops = Vec::new();
        let mut rows = Vec::new();
        let mut results = Vec::with_capacity(moves.len());
        let queued_write = {
            let mut partitions = self.context.registry.write();
            for partition_move in moves {
                let result = self.seal_in_memory(&mut partitions, partition_move, &mut ops);
                if result.is_ok()
                    && let Some(row) = sealed_row(&partitions, partition_move)
                {
                    rows.push(row);
                }
                results.push(result);
            }
            self.context.send_moved_rows(ops)
        };

        for (partition_move, result) in moves.iter().zip(&results) {
            if result.is_ok() {
                release(partition_move);
            }
        }

        let write_result = self.context.confirm_moved_rows(queued_write, &rows).await;
        let reason: Arc<str> = Arc::from("the partition has moved to another shard");
        for row in &rows {
            row.partition.fail(&reason);
        }
        results.into_iter().map(|result| result.and_then(|()| write_result.clone())).collect()
    }

    /// Seals the partition in the registry and adds its write to `ops`, unless this move has already sealed it.
    fn seal_in_memory(
        &self,
        partitions: &mut ShardPartitions,
        partition_move: &PartitionMove,
        ops: &mut Vec<WriteOp>,
    ) -> Result<(), StoreError> {
        let PartitionMove { id, number, source, target } = *partition_move;
        self.context.check_usable()?;
        if source != self.number() || target == source {
            return Err(rejected(format_args!("shard {} cannot seal a move from {source} to {target}", self.number())));
        }

        if decide_seal(&partitions.moves_of(id), partition_move)? == Step::Write {
            let partition = partitions.by_id.get(&id).cloned().ok_or(StoreError::NotFound)?;
            partition.check_undamaged()?;
            let mut log = partition.log.lock();
            log.seal(Seal { number, target, is_imported: false });
            ops.push(partition.update_op(&log));
            // The partition stays in `by_number`, so merges and the sweep keep its batches.
            partitions.remove_id(id, partition.number);
            partitions.sealed.insert((id, partition.number), partition.clone());
        }
        Ok(())
    }
}

/// Finds the partition's row that this move has sealed.
fn sealed_row(partitions: &ShardPartitions, partition_move: &PartitionMove) -> Option<MovedRow> {
    let PartitionMove { id, number, .. } = *partition_move;
    let partition = partitions.rows_of(id).find(|partition| partition.log.lock().moves.last() == number)?;
    Some(MovedRow { partition: partition.clone(), move_number: number })
}
