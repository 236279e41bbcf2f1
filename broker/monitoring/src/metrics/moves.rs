//! Metrics about moves of partitions. A broker counts while it is the controller.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::observed::{gauge, raise_to};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CauseLabels {
    cause: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

/// Totals since the start, except for `in_progress`.
#[derive(Clone, Debug, Default)]
pub struct ObservedMoves {
    /// The number of finished moves, by their cause.
    pub finished: Vec<(&'static str, u64)>,
    pub in_progress: usize,
    /// Moves that the balancer has started, by reason.
    pub started: Vec<(&'static str, u64)>,
    pub added_shards: u64,
}

#[derive(Default)]
pub(super) struct MoveGauges {
    finished: Family<CauseLabels, Counter<u64, AtomicU64>>,
    in_progress: Gauge,
    started: Family<ReasonLabels, Counter<u64, AtomicU64>>,
    added_shards: Counter<u64, AtomicU64>,
}

impl MoveGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Moves of partitions that have finished while this broker was the controller, by who asked for them";
        registry.register("lockgate_partition_moves", help, self.finished.clone());
        let help = "Partitions that are being moved, as seen by the controller; 0 on other brokers";
        registry.register("lockgate_partition_moves_in_progress", help, self.in_progress.clone());
        let help = "Moves that this broker has started as the controller for balance, by reason";
        registry.register("lockgate_balancer_moves", help, self.started.clone());
        let help = "Shards that this broker has added as the controller for balance";
        registry.register("lockgate_balancer_shards_added", help, self.added_shards.clone());
    }

    pub(super) fn set(&self, observed: &ObservedMoves) {
        for &(cause, count) in &observed.finished {
            raise_to(&self.finished.get_or_create(&CauseLabels { cause }), count);
        }
        self.in_progress.set(gauge(observed.in_progress as u64));
        for &(reason, count) in &observed.started {
            raise_to(&self.started.get_or_create(&ReasonLabels { reason }), count);
        }
        raise_to(&self.added_shards, observed.added_shards);
    }
}
