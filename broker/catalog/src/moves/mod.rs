//! Moves of partitions between shards: where moved partitions are, which moves are in progress, and the last ones that
//! have finished.
//!
//! The moves of a partition are numbered, and its [`Placement`] has the number of the last finished one. At most one move is in
//! progress, and it has the next number. Once a move is stored, it is never rolled back.
//!
//! A partition whose shard a person has chosen is *pinned*: for some time, balancing does not move it.

mod decide;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use lockgate_log::store::PartitionId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::decide::{MoveOutcome, MovePlan, MoveRefusal, MoveRequest};
use crate::{CatalogImage, CatalogRecord, Topic, TopicName, limits};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveCause {
    /// A client has sent AlterPartitionReassignments.
    Reassignment,
    /// A client has cancelled a move, so the partition returns to its previous shard.
    Cancellation,
    /// An operator has run `lockgate cluster rebalance`.
    Rebalance,
    /// The controller's balancer has planned the move.
    Balancer,
}

impl MoveCause {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Reassignment => "reassignment",
            Self::Cancellation => "cancellation",
            Self::Rebalance => "rebalance",
            Self::Balancer => "balancer",
        }
    }

    /// Balancing has to leave the partition in a target that a person has chosen.
    fn is_chosen_by_person(self) -> bool {
        match self {
            Self::Reassignment | Self::Cancellation => true,
            Self::Rebalance | Self::Balancer => false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionMove {
    pub topic: Uuid,
    pub index: i32,
    /// The number of this move among those of its partition, from 1.
    pub number: u32,
    pub from: u32,
    pub to: u32,
    pub cause: MoveCause,
    /// A phrase for operators; may be empty.
    pub reason: String,
    pub started_ms: i64,
    /// The move that starts when this one has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<NextMove>,
}

impl PartitionMove {
    pub fn partition(&self) -> PartitionId {
        PartitionId { topic: self.topic, index: self.index }
    }

    /// The shard in which the partition ends up, after this move and the one that is queued behind it.
    pub fn destination(&self) -> u32 {
        self.next.as_ref().map_or(self.to, |next| next.to)
    }
}

/// A move that was requested while another one was in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextMove {
    pub to: u32,
    pub cause: MoveCause,
    pub reason: String,
}

/// An entry of the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedMove {
    pub topic: TopicName,
    pub moved: PartitionMove,
    /// The owners of the two shards at the end of the move.
    pub from_broker: Option<i32>,
    pub to_broker: Option<i32>,
    pub finished_ms: i64,
}

/// Where a partition is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub shard: u32,
    /// The number of the move that brought the partition to this shard; 0 if it was created there.
    pub move_number: u32,
    /// The partition's leader epoch is this offset plus the shard's epoch.
    pub epoch_offset: i32,
    /// The time at which the last move finished; 0 if the partition has never moved.
    pub moved_ms: i64,
    /// Until this time, only a person moves the partition.
    pub pinned_until_ms: i64,
}

impl Placement {
    fn created_in(shard: u32) -> Self {
        Self { shard, move_number: 0, epoch_offset: 0, moved_ms: 0, pinned_until_ms: 0 }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Moves {
    /// The moves in progress.
    pub running: Arc<BTreeMap<PartitionId, PartitionMove>>,
    /// The last finished moves, oldest first.
    pub history: Arc<VecDeque<FinishedMove>>,
    /// The placements of partitions that were ever moved or pinned. All others are in the shard in which they were created.
    placements: Arc<BTreeMap<PartitionId, Placement>>,
}

/// The range of map keys that covers all partitions of a topic.
fn partitions_of(topic: Uuid) -> RangeInclusive<PartitionId> {
    PartitionId { topic, index: 0 }..=PartitionId { topic, index: i32::MAX }
}

fn remove_topic<T: Clone>(map: &mut Arc<BTreeMap<PartitionId, T>>, topic: Uuid) {
    // Look first, because `make_mut` copies a map that other images share.
    if map.range(partitions_of(topic)).next().is_some() {
        Arc::make_mut(map).retain(|id, _| id.topic != topic);
    }
}

impl Moves {
    /// The placement of a partition that was ever moved or pinned. Cheaper than [`CatalogImage::placement`].
    pub fn placed(&self, id: PartitionId) -> Option<Placement> {
        self.placements.get(&id).copied()
    }

    /// Whether no partition is moving, or was ever moved or pinned.
    pub fn is_empty(&self) -> bool {
        self.record_count() == 0
    }

    /// Whether a partition of the topic is being moved.
    pub fn has_running(&self, topic: Uuid) -> bool {
        self.running.range(partitions_of(topic)).next().is_some()
    }

    /// Returns a copy of `topic` that has the current shards of its moved partitions. A topic record may name outdated shards.
    pub(crate) fn with_current_shards(&self, topic: &Topic) -> Topic {
        let mut topic = topic.clone();
        for (id, placement) in self.placements.range(partitions_of(topic.id)) {
            if let Some(shard) = topic.shards.get_mut(id.index as usize) {
                *shard = placement.shard;
            }
        }
        topic
    }

    pub(crate) fn forget_topic(&mut self, topic: Uuid) {
        remove_topic(&mut self.running, topic);
        remove_topic(&mut self.placements, topic);
    }

    pub(crate) fn add_to_history(&mut self, finished: &FinishedMove) {
        // An interrupted snapshot is replayed on top of the existing history, so its entries may be here already.
        if self.history.contains(finished) {
            return;
        }

        let history = Arc::make_mut(&mut self.history);
        history.push_back(finished.clone());
        if history.len() > limits::MAX_MOVE_HISTORY_ENTRIES {
            history.pop_front();
        }
    }

    /// The number of records that [`Self::snapshot`] returns.
    pub(crate) fn record_count(&self) -> usize {
        self.placements.len() + self.running.len() + self.history.len()
    }

    /// The records that rebuild this part of the image. They have to be applied after the records of the topics.
    pub(crate) fn snapshot(&self) -> impl Iterator<Item = CatalogRecord> {
        let placements = self.placements.iter().map(|(id, placement)| placed_record(*id, *placement));
        let running_moves = self.running.values().cloned().map(CatalogRecord::MoveStarted);
        let finished_moves = self.history.iter().cloned().map(CatalogRecord::MoveFinished);
        placements.chain(running_moves).chain(finished_moves)
    }
}

fn placed_record(id: PartitionId, placement: Placement) -> CatalogRecord {
    CatalogRecord::PartitionPlaced { topic: id.topic, index: id.index, placement }
}

impl CatalogImage {
    /// Where a partition is, which during a move is the source. `None` if the partition does not exist or there are no shards.
    pub fn placement(&self, id: PartitionId) -> Option<Placement> {
        self.moves.placed(id).or_else(|| self.shard_of(id).map(Placement::created_in))
    }

    /// Whether a person has placed the partition within [`limits::PIN_TIME`].
    pub fn is_pinned(&self, id: PartitionId, now_ms: i64) -> bool {
        self.moves.placed(id).is_some_and(|placement| now_ms < placement.pinned_until_ms)
    }

    /// Records a move as running, unless it has finished already or its partition is gone.
    pub(crate) fn start_move(&mut self, new_move: &PartitionMove) {
        let id = new_move.partition();
        if self.placement(id).is_some_and(|placement| placement.move_number < new_move.number) {
            Arc::make_mut(&mut self.moves.running).insert(id, new_move.clone());
        }
    }

    /// Stores a placement, and ends the move that led to it. A placement with an unchanged move number only updates the pin.
    pub(crate) fn place(&mut self, id: PartitionId, placement: Placement) {
        let Some(old_placement) = self.placement(id) else { return };
        let is_outdated = placement.move_number < old_placement.move_number;
        if is_outdated {
            return;
        }

        Arc::make_mut(&mut self.moves.placements).insert(id, placement);
        if self.moves.running.get(&id).is_some_and(|running| running.number <= placement.move_number) {
            Arc::make_mut(&mut self.moves.running).remove(&id);
        }

        let has_moved = placement.move_number > old_placement.move_number;
        if has_moved && let Some(topic) = self.stored_topic_mut(id.topic) {
            topic.shards[id.index as usize] = placement.shard;
            self.update_shard_loads(&[old_placement.shard], &[placement.shard]);
        }
    }
}
