//! The records that start, queue and finish moves. These are pure functions of an image.
//!
//! In a move, the *source* shard first *seals* the partition against writes, and the *target* shard then *imports* it.
//! A partition that a person has placed is *pinned*: for some time, balancing leaves it where it is.

use lockgate_common::features::Feature;
use lockgate_log::store::PartitionId;
use thiserror::Error;

use super::{FinishedMove, MoveCause, NextMove, PartitionMove, Placement, placed_record};
use crate::{CatalogImage, CatalogRecord, limits};

/// A request to move a partition to a shard.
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

/// What the controller knows when the target has stored a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveOutcome {
    /// The highest known writer epoch of the source. It is at least the epoch in which the source sealed the partition.
    pub source_epoch: i32,
    /// The writer epoch in which the target imported the partition. The target opens it in this epoch or a later one.
    pub target_epoch: i32,
    pub from_broker: Option<i32>,
    pub to_broker: Option<i32>,
}

/// The records of one catalog change. Each step sees the earlier ones.
pub struct MovePlan {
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

    /// Starts a move, unless the partition is in the target already. Only a person's request may follow a move in progress.
    pub fn start(&mut self, request: &MoveRequest) -> Result<(), MoveRefusal> {
        let MoveRequest { partition: id, to, cause, .. } = *request;
        let placement = self.image.placement(id).ok_or(MoveRefusal::UnknownPartition)?;
        let running = self.image.moves.running.get(&id).cloned();
        if !(1..=self.image.data_shards).contains(&to) {
            return Err(MoveRefusal::UnknownShard(to));
        }
        if placement.epoch_offset > limits::EPOCH_OFFSET {
            return Err(MoveRefusal::TooManyMoves);
        }

        if cause.pins() {
            self.push(placed_record(id, Placement { pinned_until_ms: self.pin_end_ms(), ..placement }));
        } else if running.is_some() {
            return Err(MoveRefusal::InProgress);
        } else if to != placement.shard && self.image.is_pinned(id, self.now_ms) {
            return Err(MoveRefusal::Pinned);
        }

        let requested = NextMove { to, cause, reason: request.reason.clone() };
        match running {
            Some(running) => {
                // A running move cannot be redirected, so a move to another shard is queued behind it.
                let next = if to == running.to { None } else { Some(requested) };
                self.push(CatalogRecord::MoveStarted(PartitionMove { next, ..running }));
            }
            None if to == placement.shard => {}
            None => self.begin(id, placement, requested),
        }
        Ok(())
    }

    /// Moves a partition back after its running move has finished. That move cannot stop: its source may be sealed already.
    pub fn cancel(&mut self, partition: PartitionId, reason: String) -> Result<(), MoveRefusal> {
        self.image.placement(partition).ok_or(MoveRefusal::UnknownPartition)?;
        let running = self.image.moves.running.get(&partition).ok_or(MoveRefusal::NotInProgress)?;
        // If the partition is already on its way back, a second cancellation must not turn it around again.
        let to = if running.cause == MoveCause::Cancellation { running.to } else { running.from };
        self.start(&MoveRequest { partition, to, cause: MoveCause::Cancellation, reason })
    }

    /// Places a partition in the target of move `number`. `None` if that move is not in progress.
    pub fn finish(&mut self, id: PartitionId, number: u32, outcome: MoveOutcome) -> Option<FinishedMove> {
        let mut moved = self.image.moves.running.get(&id).filter(|running| running.number == number)?.clone();
        let before = self.image.placement(id)?;
        let topic = self.image.stored_topic(id.topic)?.name.clone();
        assert_eq!((before.shard, before.move_number + 1), (moved.from, number), "a move starts where the last ended");

        // A partition's leader epoch is its shard's writer epoch plus `epoch_offset`. Choose the new offset so that the leader
        // epoch in the target is above all that clients may have seen from the source.
        let last_leader_epoch = outcome.source_epoch.saturating_add(before.epoch_offset);
        let min_leader_epoch = last_leader_epoch.saturating_add(limits::EPOCH_MARGIN);
        let placement = Placement {
            shard: moved.to,
            move_number: number,
            epoch_offset: (min_leader_epoch - outcome.target_epoch).max(0),
            moved_ms: self.now_ms,
            pinned_until_ms: if moved.cause.pins() { self.pin_end_ms() } else { before.pinned_until_ms },
        };

        let next = moved.next.take();
        let MoveOutcome { from_broker, to_broker, .. } = outcome;
        let finished = FinishedMove { topic, moved, from_broker, to_broker, finished_ms: self.now_ms };
        self.push(placed_record(id, placement));
        self.push(CatalogRecord::MoveFinished(finished.clone()));
        if let Some(next) = next {
            self.begin(id, placement, next);
        }
        Some(finished)
    }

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

    /// Adds a record to the plan. The first record about a move switches the cluster to format 6.
    fn push(&mut self, record: CatalogRecord) {
        if !self.image.has_format(Feature::PartitionMoves) {
            self.image.apply(&CatalogRecord::Format6);
            self.records.push(CatalogRecord::Format6);
        }

        self.image.apply(&record);
        self.records.push(record);
    }
}
