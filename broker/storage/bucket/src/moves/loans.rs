//! Frees the batches that moved partitions have left in this shard, their home.
//!
//! The home regularly asks the borrower from which offset on they are still needed, and moves the sealed row's log
//! start there. Earlier batches are then deleted like any expired records.
//!
//! A sealed row is *obsolete*, and is deleted, when its loan is empty and the shard has a newer row of the same partition.
//!
//! The first answer also proves that the new shard has imported the partition, which the seal then records as `is_imported`.
//!
//! The work is done in *rounds*. Each applies the answers of earlier rounds, deletes obsolete rows, and asks for new answers.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lockgate_log::store::{Offset, StoreError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::super::context::ShardContext;
use super::super::keys::{self, PartitionNumber};
use super::super::partition::BucketPartition;
use super::super::rows::{RowMoves, Seal, SegmentHome};
use super::super::writer::{WriteOp, WriteRoute};
use super::super::{BucketStore, Shard};
use super::invalid_response;
use super::messages::{Loan, Request, Response};
use super::rules::{is_obsolete, needed_from};
use crate::limits::MAX_SHARD_REQUEST_PARTITIONS;

/// The records that a shard keeps for partitions that have moved away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoanUsage {
    /// Loans that still have records.
    pub loans: u64,
    pub bytes: u64,
}

impl Shard {
    pub fn loan_usage(&self) -> LoanUsage {
        let mut usage = LoanUsage::default();
        for partition in self.context.sealed_rows() {
            let log = partition.log.lock();
            let segments = log.segments_in(log.log_start..log.end());
            let own_segments = segments.iter().filter(|segment| segment.row.home.is_none());
            let bytes: u64 = own_segments.map(|segment| segment.row.bytes).sum();
            if bytes > 0 {
                usage.loans += 1;
                usage.bytes += bytes;
            }
        }
        usage
    }
}

/// Shrinks the shard's loans at intervals until it is closed.
pub(crate) async fn run_loans(shard: Arc<ShardContext>, stop: CancellationToken) {
    let mut answers = LoanAnswers::default();
    let shrinking = async {
        loop {
            tokio::time::sleep(shard.settings.garbage_interval).await;
            if let Err(error) = answers.round(&shard, Instant::now()).await {
                // Such an error is expected while another shard changes its owner.
                tracing::debug!(shard = shard.number, %error, "loans not checked");
            }
        }
    };
    stop.run_until_cancelled(shrinking).await;
}

/// Answers that are not applied yet. Each waits for `garbage_age`, because reads in progress may still need the batches that it
/// frees. They are not stored: a new owner asks again.
#[derive(Default)]
pub(crate) struct LoanAnswers {
    waiting: HashMap<PartitionNumber, LoanAnswer>,
}

struct LoanAnswer {
    partition: Arc<BucketPartition>,
    /// The first offset of the loan that the partition's current shard still needs.
    needed_from: Offset,
    received: Instant,
}

/// The sealed rows that a round deletes, and those that it asks about.
struct RoundPlan {
    obsolete_rows: Vec<ObsoleteRow>,
    /// The rows to ask about, by the current shard of their partition.
    questions: BTreeMap<u32, Vec<SealedRow>>,
}

struct ObsoleteRow {
    partition: Arc<BucketPartition>,
    /// The moves that created and sealed the row. The deletion fails if the row has taken part in another one since.
    moves: RowMoves,
}

struct SealedRow {
    partition: Arc<BucketPartition>,
    seal: Seal,
}

/// What a round does with one sealed row.
enum RowAction {
    Delete(RowMoves),
    Ask(Seal),
    Skip,
}

impl LoanAnswers {
    /// Runs one round at the time `now`. It goes on with the other loans after a failure, and returns the first error.
    pub(crate) async fn round(&mut self, shard: &ShardContext, now: Instant) -> Result<(), StoreError> {
        let due_answers = self.take_due(now, shard.settings.garbage_age);
        let mut results = shard.apply_loan_answers(&due_answers).await;

        // Other shards are reached through the broker's store, to which this shard may not be attached.
        let Some(store) = shard.moves.store() else { return Ok(()) };
        let RoundPlan { obsolete_rows, questions } = self.plan_round(shard, &store);
        drop(store);

        results.extend(shard.delete_obsolete_rows(&obsolete_rows).await);
        results.push(self.collect_answers(shard, &questions).await);
        results.into_iter().collect()
    }

    /// Asks all shards at once, and keeps their answers for a later round. Returns the first error.
    async fn collect_answers(
        &mut self,
        shard: &ShardContext,
        questions: &BTreeMap<u32, Vec<SealedRow>>,
    ) -> Result<(), StoreError> {
        let mut requests = Vec::new();
        for (current_shard, rows) in questions {
            for chunk in rows.chunks(MAX_SHARD_REQUEST_PARTITIONS) {
                requests.push(shard.ask_loans(*current_shard, chunk));
            }
        }

        let mut first_error = None;
        for answers in join_all(requests).await {
            match answers {
                Ok(answers) => self.waiting.extend(answers.into_iter().map(|answer| (answer.partition.number, answer))),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    fn plan_round(&self, shard: &ShardContext, store: &BucketStore) -> RoundPlan {
        let mut questions = BTreeMap::<u32, Vec<_>>::new();
        let mut obsolete_rows = Vec::new();
        for partition in shard.sealed_rows().into_iter().filter(|partition| partition.check_undamaged().is_ok()) {
            match self.action_for(shard, &partition) {
                RowAction::Delete(moves) => obsolete_rows.push(ObsoleteRow { partition, moves }),
                RowAction::Ask(seal) => {
                    if let Some(current_shard) = store.placement.shard_of(partition.id) {
                        questions.entry(current_shard).or_default().push(SealedRow { partition, seal });
                    }
                }
                RowAction::Skip => {}
            }
        }
        RoundPlan { obsolete_rows, questions }
    }

    fn action_for(&self, shard: &ShardContext, partition: &BucketPartition) -> RowAction {
        let (moves, is_empty) = {
            let log = partition.log.lock();
            (log.moves, log.log_start >= log.end())
        };
        let Some(seal) = moves.seal else { return RowAction::Skip };
        let moves_of_all_rows = shard.registry.read().moves_of(partition.id);
        if is_obsolete(moves, is_empty, &moves_of_all_rows) {
            return RowAction::Delete(moves);
        }

        // Until the import is confirmed, even an empty loan has something to free: the partition's state, such as producers' sequences.
        let has_nothing_to_free = is_empty && seal.is_imported;
        let has_answer = self.waiting.contains_key(&partition.number);
        if has_nothing_to_free || has_answer { RowAction::Skip } else { RowAction::Ask(seal) }
    }

    /// Removes and returns the answers that have waited for at least `age`.
    fn take_due(&mut self, now: Instant, age: Duration) -> Vec<LoanAnswer> {
        self.waiting
            .extract_if(|_, answer| now.saturating_duration_since(answer.received) >= age)
            .map(|(_, answer)| answer)
            .collect()
    }
}

impl ShardContext {
    fn sealed_rows(&self) -> Vec<Arc<BucketPartition>> {
        self.registry.read().sealed.values().cloned().collect()
    }

    async fn apply_loan_answers(&self, answers: &[LoanAnswer]) -> Vec<Result<(), StoreError>> {
        let mut results = Vec::new();
        for chunk in answers.chunks(MAX_SHARD_REQUEST_PARTITIONS) {
            let shrinking = chunk.iter().map(|answer| self.shrink_loan(&answer.partition, answer.needed_from));
            results.extend(join_all(shrinking).await);
        }
        results
    }

    async fn delete_obsolete_rows(&self, rows: &[ObsoleteRow]) -> Vec<Result<(), StoreError>> {
        let mut results = Vec::new();
        for chunk in rows.chunks(MAX_SHARD_REQUEST_PARTITIONS) {
            let deletions = chunk.iter().map(|row| self.delete_row(&row.partition, row.moves));
            results.extend(join_all(deletions).await);
        }
        results
    }

    /// Asks a shard from which offsets on it needs the loans of these rows. Loans for which it cannot tell get no answer.
    async fn ask_loans(&self, current_shard: u32, rows: &[SealedRow]) -> Result<Vec<LoanAnswer>, StoreError> {
        let mut loans = Vec::with_capacity(rows.len());
        for SealedRow { partition, seal } in rows {
            let home = SegmentHome { shard: self.number, number: partition.number };

            loans.push(Loan { id: partition.id, home, sealing_move: seal.number });
        }

        let needed_offsets = match self.call(current_shard, Request::Loans(loans)).await? {
            Response::Loans(offsets) if offsets.len() == rows.len() => offsets,
            _ => return Err(invalid_response()),
        };

        let received = Instant::now();
        let mut answers = Vec::new();
        for (SealedRow { partition, .. }, needed_from) in rows.iter().zip(needed_offsets) {
            if let Some(needed_from) = needed_from {
                answers.push(LoanAnswer { partition: partition.clone(), needed_from, received });
            }
        }
        Ok(answers)
    }

    /// Returns the offset from which this shard needs each loan, or `None` where it cannot tell. That offset only grows, so even
    /// the outdated answer of a former owner is safe to apply.
    pub(super) async fn answer_loans(&self, loans: &[Loan]) -> Result<Vec<Option<Offset>>, StoreError> {
        let answers = loans.iter().map(|loan| self.answer_loan(loan)).collect();
        // The answers may rest on changes that the bucket does not have yet, and that a crash would undo.
        self.wait_durable().await?;
        Ok(answers)
    }

    fn answer_loan(&self, loan: &Loan) -> Option<Offset> {
        let partition = self.registry.read().by_id.get(&loan.id).cloned()?;
        partition.check_undamaged().ok()?;
        let log = partition.log.lock();
        needed_from(log.moves, log.log_start, &log.segments, loan.home, loan.sealing_move)
    }

    /// Moves the start of a loan to `needed_from`. The first call also deletes the partition's state rows here, because an
    /// answer proves that the new shard has imported the partition durably.
    async fn shrink_loan(&self, partition: &BucketPartition, needed_from: Offset) -> Result<(), StoreError> {
        let number = partition.number;
        let is_imported = partition.log.lock().moves.seal.is_some_and(|seal| seal.is_imported);
        let state_to_delete = if is_imported { Vec::new() } else { self.read_whole_state(number).await? };

        let (start, freed_segment_starts, durable_write) = {
            let partitions = self.registry.read();
            let mut log = partition.log.lock();
            let start = needed_from.min(log.end()).max(log.log_start);
            // The partition's topic may have been deleted since the answer.
            let is_deleted = !partitions.sealed.contains_key(&(partition.id, number));
            let is_unchanged = is_imported && start == log.log_start;
            if is_deleted || is_unchanged {
                return Ok(());
            }

            log.log_start = start;
            if let Some(seal) = &mut log.moves.seal {
                seal.is_imported = true;
            }
            log.tail.remove_below(start);
            let freed_segment_starts = log.closed_below(start);

            let mut ops = vec![partition.update_op(&log)];
            for segment_start in &freed_segment_starts {
                ops.push(WriteOp::Delete(keys::segment(number, *segment_start)));
            }
            for (key, _) in &state_to_delete {
                ops.push(WriteOp::Delete(keys::state(number, key)));
            }
            let durable_write = self.write_durably(ops, WriteRoute::Withheld)?;
            (start, freed_segment_starts, durable_write)
        };

        durable_write.await?;
        // A crash can no longer restore the old start, so the segments are forgotten, and their batches may be deleted.
        partition.finish_trim(start, &freed_segment_starts);
        Ok(())
    }
}
