//! Metrics about moves of partitions. A broker counts while it is the controller.

use super::scrape::Scrape;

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

impl ObservedMoves {
    pub(super) fn write(&self, scrape: &mut Scrape) {
        scrape.by_label(
            "lockgate_partition_moves_total",
            "Moves of partitions that have finished while this broker was the controller, by who asked for them",
            "cause",
            self.finished.clone(),
        );
        scrape.single(
            "lockgate_partition_moves_in_progress",
            "Partitions that are being moved, as seen by the controller; 0 on other brokers",
            self.in_progress,
        );

        scrape.by_label(
            "lockgate_balancer_moves_total",
            "Moves that this broker has started as the controller for balance, by reason",
            "reason",
            self.started.clone(),
        );
        scrape.single(
            "lockgate_balancer_shards_added_total",
            "Shards that this broker has added as the controller for balance",
            self.added_shards,
        );
    }
}
