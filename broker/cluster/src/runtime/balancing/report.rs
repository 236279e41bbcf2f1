//! Reports which partitions have moved and why: in the cluster's status, in metrics, and to
//! `lockgate cluster rebalance`.

use std::collections::BTreeMap;

use bytes::Bytes;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::limits::MAX_MOVE_HISTORY_ENTRIES;
use lockgate_catalog::moves::{MoveCause, PartitionMove};
use lockgate_cluster_state::balancer::{LoadReports, Plan, Reason, Unsettled, Wait};
use lockgate_cluster_state::{SLOW_BUCKET_MS, View};
use lockgate_extensions::{BalancerStatus, BrokerTraffic, MoveStatus, PlannedMove, RebalancePlan};
use lockgate_monitoring::metrics::ObservedMoves;

use super::{Balancing, input};

const CAUSES: [MoveCause; 4] =
    [MoveCause::Balancer, MoveCause::Rebalance, MoveCause::Reassignment, MoveCause::Cancellation];

#[derive(Clone, Copy)]
pub(super) enum LastDecision {
    Wait(Wait),
    AddShardsOrMove,
}

/// A copy of the balancer's state that can be read while it plans, and totals since the start.
#[derive(Default)]
pub(super) struct Activity {
    last_decision: Option<LastDecision>,
    unstarted_moves: usize,
    loads: Vec<BrokerTraffic>,
    started_by_reason: BTreeMap<Reason, u64>,
    /// It includes moves that the balancer has not started.
    finished_by_cause: BTreeMap<&'static str, u64>,
    pub(super) added_shards: u64,
}

impl Activity {
    /// Clears the copy of the balancer's state, and keeps the totals.
    pub(super) fn pause(&mut self) {
        self.last_decision = None;
        self.unstarted_moves = 0;
        self.loads = Vec::new();
    }

    pub(super) fn record_decision(&mut self, decision: LastDecision, planned_moves: usize) {
        self.last_decision = Some(decision);
        self.unstarted_moves = planned_moves;
    }

    /// The balancer's state as the status shows it. The last decision may be a poll interval old. If the shards have
    /// settled since, the balancer only waits for its next poll.
    fn describe(&self, view: &View, shards_are_balanced: bool) -> String {
        match self.last_decision {
            Some(LastDecision::AddShardsOrMove) => "balancing".to_owned(),
            Some(LastDecision::Wait(reason)) if !has_ended(reason, view, shards_are_balanced) => reason.to_string(),
            Some(LastDecision::Wait(_)) | None => Wait::Unsettled(Unsettled::Measuring).to_string(),
        }
    }

    /// Stores the total traffic of each broker.
    pub(super) fn set_loads(&mut self, reports: &LoadReports) {
        let totals = reports.iter().map(|(&broker, partition_loads)| {
            let bytes_in: f64 = partition_loads.iter().map(|(_, load)| load.bytes_in).sum();
            let bytes_out: f64 = partition_loads.iter().map(|(_, load)| load.bytes_out).sum();
            BrokerTraffic { broker, bytes_in: bytes_in as u64, bytes_out: bytes_out as u64 }
        });
        self.loads = totals.collect();
    }

    pub(super) fn count_started(&mut self, reasons: &[Reason]) {
        for reason in reasons {
            *self.started_by_reason.entry(*reason).or_default() += 1;
        }
    }
}

impl Balancing {
    /// Returns the balancer's part of the cluster's status. Only the controller calls this.
    pub(in crate::runtime) fn status(&self, view: &View, shards_are_balanced: bool) -> BalancerStatus {
        let activity = self.activity.lock();
        let state =
            if !self.is_automatic { "switched off".to_owned() } else { activity.describe(view, shards_are_balanced) };
        let loads = activity.loads.clone();
        let planned_moves = activity.unstarted_moves;
        drop(activity);

        // The catalog is read after the planned moves, so that a move that starts in between is counted twice rather
        // than not at all.
        let image = self.cluster.catalog.image();
        BalancerStatus {
            enabled: self.is_automatic,
            state,
            bucket_is_slow: self.handle.bucket_ms() >= SLOW_BUCKET_MS,
            loads,
            moves_in_progress: image.moves.running.len() as u64,
            moves_planned: planned_moves as u64,
            moves: recent_moves(&image, view, self.clock.now_ms()),
        }
    }

    /// Returns the numbers of moves for the metrics.
    pub(in crate::runtime) fn observe(&self, is_controller: bool) -> ObservedMoves {
        let activity = self.activity.lock();
        let finished = CAUSES
            .map(MoveCause::as_str)
            .map(|cause| (cause, activity.finished_by_cause.get(cause).copied().unwrap_or(0)));
        let started =
            Reason::ALL.map(|reason| (reason.name(), activity.started_by_reason.get(&reason).copied().unwrap_or(0)));
        ObservedMoves {
            finished: finished.into(),
            in_progress: if is_controller { self.cluster.catalog.image().moves.running.len() } else { 0 },
            started: started.into(),
            added_shards: activity.added_shards,
        }
    }

    /// Follows the catalog. On the controller, it counts the moves that finish, and wakes the balancer when none is
    /// left.
    pub(super) async fn count_finished_moves(&self) {
        let mut versions = self.cluster.catalog.watch();
        let mut running_moves = self.cluster.catalog.image().moves.running.clone();
        while versions.changed().await.is_ok() {
            let image = self.cluster.catalog.image();
            let previous_moves = running_moves;
            running_moves = image.moves.running.clone();
            if previous_moves.is_empty() || self.controller_epoch().is_none() {
                continue;
            }

            let mut activity = self.activity.lock();
            for partition_move in previous_moves.values() {
                if has_finished(&image, partition_move) {
                    *activity.finished_by_cause.entry(partition_move.cause.as_str()).or_default() += 1;
                }
            }
            if running_moves.is_empty() {
                self.wake.notify_one();
            }
        }
    }
}

/// Whether the balancer has waited for shards that have settled by now.
fn has_ended(reason: Wait, view: &View, shards_are_balanced: bool) -> bool {
    match reason {
        Wait::Unsettled(Unsettled::NoOwner(_) | Unsettled::ShardsMove) => shards_are_balanced,
        // If all brokers drain, the shards stay with them and count as balanced.
        Wait::Unsettled(Unsettled::Draining(broker)) => {
            let is_draining = view.brokers.get(&broker).is_some_and(|found| found.draining);
            let has_shards = view.shards.values().any(|shard| shard.owner == broker);
            shards_are_balanced && !(is_draining && has_shards)
        }
        Wait::Unsettled(Unsettled::PartitionsMove | Unsettled::NoReport(_) | Unsettled::Measuring)
        | Wait::Finding { .. }
        | Wait::NothingToMove => false,
    }
}

/// Whether this move, or a later one of the same partition, has put the partition in its current place.
fn has_finished(image: &CatalogImage, partition_move: &PartitionMove) -> bool {
    let placement = image.moves.placed(partition_move.partition());
    placement.is_some_and(|placement| placement.move_number >= partition_move.number)
}

/// Lists the running moves, and then the finished ones from the newest to the oldest.
fn recent_moves(image: &CatalogImage, view: &View, now_ms: i64) -> Vec<MoveStatus> {
    let running_moves = image.moves.running.values().filter_map(|partition_move| {
        let topic = image.topic_by_id(partition_move.topic)?;
        Some(move_status(topic.name.to_string(), partition_move, view))
    });
    let finished_moves = image.moves.history.iter().rev().map(|entry| {
        let age_ms = u64::try_from(now_ms.saturating_sub(entry.finished_ms)).unwrap_or(0);
        MoveStatus {
            from_broker: entry.from_broker,
            to_broker: entry.to_broker,
            finished_seconds_ago: Some(age_ms / 1_000),
            ..move_status(entry.topic.to_string(), &entry.moved, view)
        }
    });
    running_moves.chain(finished_moves).take(MAX_MOVE_HISTORY_ENTRIES).collect()
}

/// Describes a move as running, between the current owners of its two shards.
fn move_status(topic: String, partition_move: &PartitionMove, view: &View) -> MoveStatus {
    MoveStatus {
        topic,
        partition: partition_move.index,
        from_shard: partition_move.from,
        to_shard: partition_move.to,
        from_broker: view.shards.get(&partition_move.from).map(|shard| shard.owner),
        to_broker: view.shards.get(&partition_move.to).map(|shard| shard.owner),
        cause: partition_move.cause.as_str().to_owned(),
        reason: partition_move.reason.clone(),
        finished_seconds_ago: None,
    }
}

pub(super) fn plan_json(image: &CatalogImage, plan: &Plan, dry_run: bool) -> Bytes {
    let moves = plan.moves.iter().filter_map(|planned| {
        let id = input::partition_id(planned.partition);
        Some(PlannedMove {
            topic: image.topic_by_id(id.topic)?.name.to_string(),
            partition: id.index,
            from_shard: planned.from_shard,
            to_shard: planned.to_shard,
            from_broker: planned.from_broker,
            to_broker: planned.to_broker,
            bytes_per_second: planned.bytes,
            reason: planned.reason.name().to_owned(),
        })
    });

    let plan = RebalancePlan { dry_run, added_shards: plan.shards_to_add, moves: moves.collect() };
    serde_json::to_vec(&plan).expect("strings and numbers serialize to JSON").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balanced_shards_are_not_shown_as_awaited() {
        let view = View::default();
        let mut activity = Activity::default();
        for reason in [Unsettled::NoOwner(1), Unsettled::ShardsMove, Unsettled::Draining(2)] {
            activity.record_decision(LastDecision::Wait(Wait::Unsettled(reason)), 0);
            assert_eq!(activity.describe(&view, false), format!("waiting: {reason}"));
            assert_eq!(activity.describe(&view, true), "waiting: loads are being measured");
        }

        activity.record_decision(LastDecision::Wait(Wait::NothingToMove), 0);
        assert_eq!(activity.describe(&view, true), "nothing to move");
    }
}
