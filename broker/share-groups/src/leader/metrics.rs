//! Passes the numbers of the live states to the metrics.

use std::sync::Arc;

use lockgate_monitoring::metrics::{Metrics, OpenRecords, ShareCounts};
use tokio::time::Instant;

use super::ShareLeader;
use crate::state::{Counters, SharePartition};

impl ShareLeader {
    /// Reports the open records at each scrape from now on.
    pub fn report_to(self: &Arc<Self>, metrics: &Metrics) {
        let service = Arc::downgrade(self);
        metrics.observe_shares(move |report| {
            let Some(service) = service.upgrade() else { return };
            let now = Instant::now().into_std();
            service.visit(|group, topic, _, state| {
                let gauges = state.gauges();
                let oldest = gauges.oldest_open.map(|since| now.saturating_duration_since(since)).unwrap_or_default();
                let (in_flight, awaiting_dead_letter) = (gauges.in_flight, gauges.awaiting_dead_letter);
                report(group, topic, OpenRecords { in_flight, awaiting_dead_letter, oldest });
            });
        });
    }
}

/// Counts what has happened to a state since the last call.
pub(super) fn count(metrics: &Metrics, group: &str, topic: &str, state: &mut SharePartition) {
    let Counters { redelivered, accepted, rejected, exhausted, lock_timeouts } = state.take_counters();
    let counts = ShareCounts { accepted, rejected, redelivered, exhausted, lock_timeouts, dead_letters: 0 };
    metrics.count_share(group, topic, counts);
}
