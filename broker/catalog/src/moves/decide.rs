//! Builds the records that start, queue and finish moves of partitions.
//!
//! In a move, the source shard first seals the partition against writes, and the target shard then imports it.
//! The leader epoch that clients see must not fall in a move; see [`Placement::epoch_offset`].

use lockgate_log::store::PartitionId;
use thiserror::Error;

use super::{FinishedMove, MoveCause, NextMove, PartitionMove, Placement, placed_record};
use crate::{CatalogImage, CatalogRecord, limits};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveRequest {
    pub partition: PartitionId,
    pub to: u32,
    pub cause: MoveCause,
    /// A phrase for operators; may be empty.
    pub reason: String,
}

/// Why a partition is not moved.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum MoveRefusal {
    #[error("the partition does not exist")]
    UnknownPartition,
    #[error("data shard {0} does not exist")]
    UnknownShard(u32),
    #[error("the partition is being moved; try again when that has finished")]
    InProgress,
    #[error("the partition was reassigned less than an hour ago")]
    Pinned,
    #[error("the partition is not being moved")]
    NotInProgress,
    #[error("the partition has used up its leader epochs, and cannot be moved again")]
    TooManyMoves,
    #[error("the partition is damaged and cannot be moved; see `lockgate cluster check`: {0}")]
    Damaged(String),
}

/// The epochs and the owners of both shards, at the time when the target has imported a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveOutcome {
    /// The highest known writer epoch of the source. It is at least the epoch in which the source sealed the partition.
    pub source_epoch: i32,
    /// The writer epoch in which the target imported the partition. The target opens it in this epoch or a later one.
    pub target_epoch: i32,
    pub from_broker: Option<i32>,
    pub to_broker: Option<i32>,
}

impl MoveOutcome {
    /// The epoch offset that puts the leader epoch in the target above all that clients may have seen from the source.
    fn target_epoch_offset(self, source_epoch_offset: i32) -> i32 {
        let last_leader_epoch = self.source_epoch.saturating_add(source_epoch_offset);
        // The margin covers further openings of the source while the move finishes.
        let min_leader_epoch = last_leader_epoch.saturating_add(limits::EPOCH_MARGIN);
        (min_leader_epoch - self.target_epoch).max(0)
    }
}

/// Collects the records of one catalog change, which may start or finish several moves.
pub struct MovePlan {
    /// A private copy of the image with `records` applied, so that each step sees the effect of the earlier ones.
    image: CatalogImage,
    records: Vec<CatalogRecord>,
    now_ms: i64,
}

impl MovePlan {
    pub fn new(image: &CatalogImage, now_ms: i64) -> Self {
        Self { image: image.clone(), records: Vec::new(), now_ms }
    }

    pub fn into_records(self) -> Vec<CatalogRecord> {
        self.records
    }

    /// Starts a move, unless the partition is in the target already. If another move is running, a person's request is queued
    /// behind it, and a request from balancing is refused.
    pub fn start(&mut self, request: &MoveRequest) -> Result<(), MoveRefusal> {
        let MoveRequest { partition: id, to, cause, .. } = *request;
        let placement = self.image.placement(id).ok_or(MoveRefusal::UnknownPartition)?;
        let running_move = self.image.moves.running.get(&id).cloned();
        self.check_possible(placement, to)?;

        let is_chosen_by_person = cause.is_chosen_by_person();
        if is_chosen_by_person {
            self.pin(id, placement);
        } else {
            self.check_balancing_allowed(id, placement, to)?;
        }

        let requested_move = NextMove { to, cause, reason: request.reason.clone() };
        match running_move {
            Some(running_move) => self.queue_behind(running_move, requested_move),
            // The partition is in the target already.
            None if to == placement.shard => {}
            None => self.begin(id, placement, requested_move),
        }
        Ok(())
    }

    /// Checks that the target exists, and that the partition's leader epoch has room for another move.
    fn check_possible(&self, placement: Placement, to: u32) -> Result<(), MoveRefusal> {
        // Shard 0 is no target.
        if !(1..=self.image.data_shards).contains(&to) {
            return Err(MoveRefusal::UnknownShard(to));
        }
        let has_used_up_epochs = placement.epoch_offset > limits::MAX_EPOCH_OFFSET;
        if has_used_up_epochs {
            return Err(MoveRefusal::TooManyMoves);
        }
        Ok(())
    }

    /// Checks that balancing would interfere neither with a running move nor with a person's choice.
    fn check_balancing_allowed(&self, id: PartitionId, placement: Placement, to: u32) -> Result<(), MoveRefusal> {
        if self.image.moves.running.contains_key(&id) {
            return Err(MoveRefusal::InProgress);
        }
        if to != placement.shard && self.image.is_pinned(id, self.now_ms) {
            return Err(MoveRefusal::Pinned);
        }
        Ok(())
    }

    /// Pins a partition from now on, without changing its shard.
    fn pin(&mut self, id: PartitionId, placement: Placement) {
        let pinned_placement = Placement { pinned_until_ms: self.pin_end_ms(), ..placement };
        self.push(placed_record(id, pinned_placement));
    }

    /// Replaces the move that follows a running one, which cannot be redirected. If the running move already has the requested
    /// target, nothing follows it.
    fn queue_behind(&mut self, running_move: PartitionMove, requested_move: NextMove) {
        let next = if requested_move.to == running_move.to { None } else { Some(requested_move) };
        // `MoveStarted` with the number of a running move updates that move.
        self.push(CatalogRecord::MoveStarted(PartitionMove { next, ..running_move }));
    }

    /// Moves a partition back after its running move has finished. That move cannot stop: its source may be sealed already.
    pub fn cancel(&mut self, partition: PartitionId, reason: String) -> Result<(), MoveRefusal> {
        if self.image.placement(partition).is_none() {
            return Err(MoveRefusal::UnknownPartition);
        }
        let running_move = self.image.moves.running.get(&partition).ok_or(MoveRefusal::NotInProgress)?;

        // If the partition is already on its way back, a second cancellation must not turn it around again.
        let to = if running_move.cause == MoveCause::Cancellation { running_move.to } else { running_move.from };
        self.start(&MoveRequest { partition, to, cause: MoveCause::Cancellation, reason })
    }

    /// Places a partition in the target of its move with this `number`, and starts the queued move if there is one. Returns the
    /// new entry of the history, or `None` if that move is not running.
    pub fn finish(&mut self, id: PartitionId, number: u32, outcome: MoveOutcome) -> Option<FinishedMove> {
        let mut this_move = self.image.moves.running.get(&id).filter(|running| running.number == number)?.clone();
        let old_placement = self.image.placement(id)?;
        let topic = self.image.stored_topic(id.topic)?.name.clone();
        assert_eq!(
            (old_placement.shard, old_placement.move_number + 1),
            (this_move.from, number),
            "a move starts where the last ended"
        );

        let is_chosen_by_person = this_move.cause.is_chosen_by_person();
        let new_placement = Placement {
            shard: this_move.to,
            move_number: number,
            epoch_offset: outcome.target_epoch_offset(old_placement.epoch_offset),
            moved_ms: self.now_ms,
            pinned_until_ms: if is_chosen_by_person { self.pin_end_ms() } else { old_placement.pinned_until_ms },
        };

        let queued_move = this_move.next.take();
        let MoveOutcome { from_broker, to_broker, .. } = outcome;
        let history_entry = FinishedMove { topic, moved: this_move, from_broker, to_broker, finished_ms: self.now_ms };

        // It is the new placement that ends the move. `MoveFinished` only adds to the history.
        self.push(placed_record(id, new_placement));
        self.push(CatalogRecord::MoveFinished(history_entry.clone()));
        if let Some(queued_move) = queued_move {
            self.begin(id, new_placement, queued_move);
        }
        Some(history_entry)
    }

    /// Adds the record that starts the partition's next move from `placement`. The request has been checked already.
    fn begin(&mut self, id: PartitionId, placement: Placement, NextMove { to, cause, reason }: NextMove) {
        self.push(CatalogRecord::MoveStarted(PartitionMove {
            topic: id.topic,
            index: id.index,
            number: placement.move_number + 1,
            from: placement.shard,
            to,
            cause,
            reason,
            started_ms: self.now_ms,
            next: None,
        }));
    }

    fn pin_end_ms(&self) -> i64 {
        self.now_ms.saturating_add(limits::PIN_TIME.as_millis() as i64)
    }

    fn push(&mut self, record: CatalogRecord) {
        self.image.apply(&record);
        self.records.push(record);
    }
}
