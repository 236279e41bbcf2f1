//! What moved and why, for status, metrics and the command.

use std::collections::BTreeMap;

use bytes::Bytes;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::limits::MOVE_HISTORY;
use lockgate_catalog::moves::{MoveCause, PartitionMove};
use lockgate_cluster_state::balancer::{Load, LoadReports, Plan, Reason, Unsettled, Wait};
use lockgate_cluster_state::{SLOW_BUCKET_MS, View};
use lockgate_common::extensions::{BalancerStatus, BrokerTraffic, MoveStatus, PlannedMove, RebalancePlan};
use lockgate_monitoring::metrics::ObservedMoves;

use super::{Balancing, input};

const CAUSES: [MoveCause; 4] =
    [MoveCause::Balancer, MoveCause::Rebalance, MoveCause::Reassignment, MoveCause::Cancellation];

/// A copy of the balancer's state that can be read while it plans, and totals since the start.
#[derive(Default)]
pub(super) struct Activity {
    /// The balancer's state as the status shows it; `None` before the first decision.
    state: Option<String>,
    planned: usize,
    loads: Vec<BrokerTraffic>,
    started: BTreeMap<Reason, u64>,
    finished: BTreeMap<&'static str, u64>,
    pub(super) added_shards: u64,
}

impl Activity {
    pub(super) fn pause(&mut self) {
        self.state = None;
        self.planned = 0;
        self.loads = Vec::new();
    }

    /// Records a decision. `wait` is `None` if the balancer has acted.
    pub(super) fn set_state(&mut self, wait: Option<Wait>, planned: usize) {
        self.state = Some(match wait {
            Some(wait) => wait.to_string(),
            None => "balancing".to_owned(),
        });
        self.planned = planned;
    }

    pub(super) fn set_loads(&mut self, reports: &LoadReports) {
        let loads = reports.iter().map(|(&broker, loads)| {
            let sum = loads.iter().fold(Load::default(), |sum, (_, load)| sum.plus(*load, 1.0));
            BrokerTraffic { broker, bytes_in: sum.bytes_in as u64, bytes_out: sum.bytes_out as u64 }
        });
        self.loads = loads.collect();
    }

    pub(super) fn count_started(&mut self, reasons: &[Reason]) {
        for reason in reasons {
            *self.started.entry(*reason).or_default() += 1;
        }
    }
}

impl Balancing {
    /// Returns the balancer's part of the cluster's status. Only the controller calls this.
    pub(in crate::runtime) fn status(&self, view: &View) -> BalancerStatus {
        let activity = self.activity.lock();
        let state = if !self.is_enabled {
            "switched off".to_owned()
        } else if let Err(reason) = self.cluster.can_move_partitions() {
            reason.to_string()
        } else {
            activity.state.clone().unwrap_or_else(|| Wait::Unsettled(Unsettled::Measuring).to_string())
        };
        let loads = activity.loads.clone();
        let planned = activity.planned;
        drop(activity);

        // The catalog is read after the planned moves, so that a move that starts in between is counted twice rather
        // than not at all.
        let image = self.cluster.catalog.image();
        BalancerStatus {
            enabled: self.is_enabled,
            state,
            bucket_is_slow: self.handle.bucket_ms() >= SLOW_BUCKET_MS,
            loads,
            moves_in_progress: image.moves.running.len() as u64,
            moves_planned: planned as u64,
            moves: recent_moves(&image, view, self.clock.now_ms()),
        }
    }

    pub(in crate::runtime) fn observe(&self, is_controller: bool) -> ObservedMoves {
        let activity = self.activity.lock();
        let finished =
            CAUSES.map(MoveCause::as_str).map(|cause| (cause, activity.finished.get(cause).copied().unwrap_or(0)));
        let started = Reason::ALL.map(|reason| (reason.name(), activity.started.get(&reason).copied().unwrap_or(0)));
        ObservedMoves {
            finished: finished.into(),
            in_progress: if is_controller { self.cluster.catalog.image().moves.running.len() } else { 0 },
            started: started.into(),
            added_shards: activity.added_shards,
        }
    }

    /// Follows the catalog, and wakes the balancer when the last move of a batch has finished.
    pub(super) async fn count_finished_moves(&self) {
        let mut versions = self.cluster.catalog.watch();
        let mut running = self.cluster.catalog.image().moves.running.clone();
        while versions.changed().await.is_ok() {
            let image = self.cluster.catalog.image();
            let before = std::mem::replace(&mut running, image.moves.running.clone());
            if before.is_empty() || self.controller_epoch().is_none() {
                continue;
            }

            let mut activity = self.activity.lock();
            for moved in before.values() {
                if let Some(placement) = image.moves.placed(moved.partition())
                    && placement.move_number >= moved.number
                {
                    *activity.finished.entry(moved.cause.as_str()).or_default() += 1;
                }
            }
            if running.is_empty() {
                self.wake.notify_one();
            }
        }
    }
}

fn recent_moves(image: &CatalogImage, view: &View, now_ms: i64) -> Vec<MoveStatus> {
    let owner = |shard| view.shards.get(&shard).map(|shard| shard.owner);
    let status = |topic: String, moved: &PartitionMove| MoveStatus {
        topic,
        partition: moved.index,
        from_shard: moved.from,
        to_shard: moved.to,
        from_broker: owner(moved.from),
        to_broker: owner(moved.to),
        cause: moved.cause.as_str().to_owned(),
        reason: moved.reason.clone(),
        finished_seconds_ago: None,
    };

    let running = image
        .moves
        .running
        .values()
        .filter_map(|moved| Some(status(image.topic_by_id(moved.topic)?.name.to_string(), moved)));
    let finished = image.moves.history.iter().rev().map(|finished| MoveStatus {
        from_broker: finished.from_broker,
        to_broker: finished.to_broker,
        finished_seconds_ago: Some(u64::try_from(now_ms.saturating_sub(finished.finished_ms)).unwrap_or(0) / 1_000),
        ..status(finished.topic.to_string(), &finished.moved)
    });
    running.chain(finished).take(MOVE_HISTORY).collect()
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
