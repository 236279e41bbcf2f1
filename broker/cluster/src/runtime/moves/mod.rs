//! The controller's part in moving partitions between shards. The catalog lists the moves to make.
//!
//! Moves between the same two shards go through their [steps](MoveStep) together, as a [`MoveBatch`]. A move is
//! finished when the catalog has the partition's new placement.
//!
//! One task drives all batches, and each move passes these places:
//!
//! 1. `new_batches` finds it in the catalog, and `finish_batch` repeats attempts for its batch.
//! 2. `attempt` seals and imports it, and adds it to `Shared::imported`.
//! 3. `store_placements` writes its placement to the catalog, and passes it on to `Shared::finishing`.
//! 4. `log_finished` logs and forgets it when the catalog shows the placement.
//!
//! Invariant: only the catalog and the shards have state. Every step can be repeated, so a new controller starts each move
//! from its beginning, and a late request of an earlier controller changes nothing.

mod owners;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use lockgate_auth::audit::AuditLog;
use lockgate_catalog::moves::{FinishedMove, MoveOutcome, MovePlan};
use lockgate_catalog::{Catalog, CatalogImage, CatalogRecord};
use lockgate_cluster_state::ShardId;
use lockgate_cluster_state::view::Membership;
use lockgate_common::clock::Clock;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

pub(super) use self::owners::{OwnerSteps, ShardOwners};
use crate::limits;
use crate::rpc::{MoveBatch, MoveId, MoveStep, StepResults};

/// The first and the longest pause before a failed move is tried again (ms). They are short, because the partition
/// may be sealed already, in which case its producers are waiting.
type Backoff = lockgate_common::Backoff<50, 500>;
/// A failover is over within this time. A move that fails for longer gets a warning, which is repeated at this interval.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Sends a step of a batch to the owner of the shard that has to do it.
pub(super) trait MoveSteps: Send + Sync + 'static {
    fn run(&self, step: MoveStep, batch: MoveBatch) -> BoxFuture<'_, anyhow::Result<StepResults>>;
}

/// Carries out the moves that the catalog lists as running.
pub(super) struct Mover {
    pub(super) catalog: Arc<Catalog>,
    pub(super) membership: Arc<Membership>,
    pub(super) steps: Arc<dyn MoveSteps>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) audit: Arc<AuditLog>,
}

/// The state that all batches of one controller share.
struct Shared {
    /// Limits the number of batches that seal and import at the same time.
    batch_slots: Semaphore,
    /// The moves whose placement is not stored yet, from all batches. The next change of the catalog stores them all.
    imported: Mutex<Vec<ImportedMove>>,
    /// Moves whose placement is being stored. [`Mover::run`] logs them as soon as the catalog shows the placement, whereas
    /// the change itself returns only when the other brokers have it too.
    finishing: Mutex<BTreeMap<MoveId, FinishedMove>>,
}

/// A move whose partition the target shard has imported.
struct ImportedMove {
    id: MoveId,
    outcome: MoveOutcome,
}

/// The result of one step for a batch.
struct StepOutcome {
    leader_epoch: i32,
    /// The moves for which the step has succeeded.
    succeeded: MoveBatch,
    /// The reason why the first of the other moves has failed.
    first_failure: Option<String>,
}

/// Whether the catalog has this very move in progress, and not a later move of the same partition.
fn is_running(image: &CatalogImage, id: &MoveId) -> bool {
    image.moves.running.get(&id.partition).is_some_and(|running| running.number == id.move_number)
}

impl Mover {
    /// Runs while this broker leads the catalog, and is dropped when it stops.
    pub(super) async fn run(&self) {
        let shared = Shared {
            batch_slots: Semaphore::new(limits::MOVE_BATCHES),
            imported: Mutex::default(),
            finishing: Mutex::default(),
        };
        let mut changes = self.catalog.watch();
        let mut batched_moves: HashSet<MoveId> = HashSet::new();
        let mut batches = FuturesUnordered::new();

        // The first round runs at once, for the moves that an earlier controller has left.
        changes.mark_changed();
        loop {
            tokio::select! {
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let image = self.catalog.image();
                    self.log_finished(&image, &shared);

                    batched_moves.retain(|move_id| is_running(&image, move_id));
                    for batch in new_batches(&image, &batched_moves) {
                        batched_moves.extend(batch.moves.iter().copied());
                        batches.push(self.finish_batch(batch, &shared));
                    }
                }
                // This arm drives the batches. A finished batch needs no further action.
                Some(()) = batches.next() => {}
            }
        }
    }

    /// Repeats attempts until none of the batch's moves is in progress: they have finished, or their topics were deleted.
    async fn finish_batch(&self, mut batch: MoveBatch, shared: &Shared) {
        let mut backoff = Backoff::default();
        let mut warn_at = Instant::now() + WARNING_INTERVAL;
        loop {
            let result = self.attempt(&batch, shared).await;
            let image = self.catalog.image();
            batch.moves.retain(|move_id| is_running(&image, move_id));
            let Some(MoveId { partition: first_partition, .. }) = batch.moves.first() else {
                return;
            };

            if let Err(error) = result {
                let from = batch.source;
                let to = batch.target;
                let partitions = batch.moves.len();
                if Instant::now() >= warn_at {
                    warn_at = Instant::now() + WARNING_INTERVAL;
                    let topic = image.topic_by_id(first_partition.topic).map(|topic| topic.name.as_str());
                    let partition = first_partition.index;
                    tracing::warn!(topic, partition, partitions, from, to, %error, "partition move delayed, retrying");
                } else {
                    tracing::debug!(partitions, from, to, %error, "partition move failed, retrying");
                }
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Finishes as many moves as possible. If some fail, it returns the first error.
    async fn attempt(&self, batch: &MoveBatch, shared: &Shared) -> anyhow::Result<()> {
        let permit = shared.batch_slots.acquire().await?;
        // An empty import tests whether the target is ready. If it is not, nothing is sealed, and the source keeps serving.
        self.steps.run(MoveStep::Import, MoveBatch { moves: Vec::new(), ..*batch }).await?;

        let seal = self.step(MoveStep::Seal, batch).await?;
        let import = self.step(MoveStep::Import, &seal.succeeded).await?;
        drop(permit);

        let outcome = self.outcome_of(batch, seal.leader_epoch, import.leader_epoch);
        shared.imported.lock().extend(import.succeeded.moves.iter().map(|&id| ImportedMove { id, outcome }));
        self.store_placements(shared).await?;
        match seal.first_failure.or(import.first_failure) {
            Some(reason) => Err(anyhow::anyhow!(reason)),
            None => Ok(()),
        }
    }

    /// Describes an imported batch for the catalog.
    fn outcome_of(&self, batch: &MoveBatch, seal_epoch: i32, import_epoch: i32) -> MoveOutcome {
        let source_leader = self.membership.leader(batch.source);
        let target_leader = self.membership.leader(batch.target);

        // The higher epoch counts: the source may have been opened again since the seal, and the partition's next leader
        // epoch has to exceed all that clients have seen.
        let source_epoch = match source_leader {
            Some(leader) => leader.epoch.max(seal_epoch),
            None => seal_epoch,
        };
        MoveOutcome {
            source_epoch,
            target_epoch: import_epoch,
            from_broker: source_leader.map(|leader| leader.id),
            to_broker: target_leader.map(|leader| leader.id),
        }
    }

    /// Has a shard's owner do a step for all moves of the batch. Each move can fail on its own.
    async fn step(&self, step: MoveStep, batch: &MoveBatch) -> anyhow::Result<StepOutcome> {
        let StepResults { leader_epoch, results } = self.steps.run(step, batch.clone()).await?;

        let mut succeeded = MoveBatch { moves: Vec::new(), ..*batch };
        let mut first_failure = None;
        for (move_id, result) in batch.moves.iter().zip(results) {
            match result {
                Ok(()) => succeeded.moves.push(*move_id),
                Err(reason) => first_failure = first_failure.or(Some(reason)),
            }
        }
        Ok(StepOutcome { leader_epoch, succeeded, first_failure })
    }

    /// Finishes the imported moves of all batches, in one change of the catalog.
    async fn store_placements(&self, shared: &Shared) -> anyhow::Result<()> {
        let mut imported_moves = Vec::new();
        let change = self.catalog.change(|image| {
            // None are left if the change of another batch has taken this batch's moves along. A second decision keeps those of
            // the first.
            imported_moves.append(&mut shared.imported.lock());
            let records = self.plan_placements(image, &imported_moves, shared);
            Ok::<_, Infallible>((records, ()))
        });
        change.await.map_err(|error| anyhow::anyhow!("{error}"))
    }

    /// Passes the moves on to `Shared::finishing`, and returns the records with their placements.
    fn plan_placements(
        &self,
        image: &CatalogImage,
        imported_moves: &[ImportedMove],
        shared: &Shared,
    ) -> Vec<CatalogRecord> {
        let mut plan = MovePlan::new(image, self.clock.now_ms());

        let mut finishing_moves = shared.finishing.lock();
        for &ImportedMove { id, outcome } in imported_moves {
            if let Some(finished_move) = plan.finish(id.partition, id.move_number, outcome) {
                finishing_moves.insert(id, finished_move);
            }
        }
        drop(finishing_moves);

        plan.into_records()
    }

    /// Logs the moves whose placement `image` has, and forgets all moves that no longer run.
    fn log_finished(&self, image: &CatalogImage, shared: &Shared) {
        let mut finishing_moves = shared.finishing.lock();
        for (&MoveId { partition, move_number }, finished_move) in finishing_moves.iter() {
            // The partition may even have moved again since.
            let is_stored = image.placement(partition).is_some_and(|placement| placement.move_number >= move_number);
            if is_stored {
                self.log(finished_move);
            }
        }
        finishing_moves.retain(|move_id, _| is_running(image, move_id));
    }

    fn log(&self, finished: &FinishedMove) {
        let FinishedMove { topic, moved, from_broker, to_broker, finished_ms } = finished;
        tracing::info!(
            topic = topic.as_str(),
            partition = moved.index,
            from = moved.from,
            to = moved.to,
            from_broker,
            to_broker,
            cause = moved.cause.as_str(),
            reason = moved.reason.as_str(),
            // `started_ms` is from the clock of the broker that took the request. If that clock is ahead, the
            // difference can be negative.
            ms = finished_ms.saturating_sub(moved.started_ms).max(0),
            "partition moved"
        );
        self.audit.log_move(finished);
    }
}

/// Groups the running moves into new batches, except for `batched_moves`, which have a batch already.
fn new_batches(image: &CatalogImage, batched_moves: &HashSet<MoveId>) -> Vec<MoveBatch> {
    let mut by_shards: BTreeMap<(ShardId, ShardId), Vec<MoveId>> = BTreeMap::new();
    for (id, running_move) in image.moves.running.iter() {
        let move_id = MoveId { partition: *id, move_number: running_move.number };
        if !batched_moves.contains(&move_id) {
            by_shards.entry((running_move.from, running_move.to)).or_default().push(move_id);
        }
    }

    let mut batches = Vec::new();
    for ((source, target), moves) in by_shards {
        for moves in moves.chunks(limits::MOVES_PER_BATCH) {
            batches.push(MoveBatch { catalog_version: image.version, source, target, moves: moves.to_vec() });
        }
    }
    batches
}
