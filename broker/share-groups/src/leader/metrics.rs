//! Reports the counters and gauges of the delivery states to the broker's metrics.

use std::sync::Arc;

use lockgate_monitoring::metrics::{Metrics, OpenRecords, ShareCounts};
use tokio::time::Instant;

use super::ShareLeader;
use super::dead_letters::may_warn;
use super::live::LivePartition;
use crate::state::{Counters, DeliveryConfig, Gauges, SharePartition};

impl ShareLeader {
    /// From now on, each scrape of the metrics reports the open records: those that were delivered and are not finished.
    pub fn report_to(self: &Arc<Self>, metrics: &Metrics) {
        let weak_leader = Arc::downgrade(self);
        metrics.observe_shares(move |report| {
            let Some(leader) = weak_leader.upgrade() else { return };
            let now = Instant::now().into_std();
            leader.visit(|group, topic, _, state| {
                let Gauges { in_flight, delayed, awaiting_dead_letter, oldest_open } = state.gauges();
                let oldest = oldest_open.map(|since| now.saturating_duration_since(since)).unwrap_or_default();
                report(group, topic, OpenRecords { in_flight, delayed, awaiting_dead_letter, oldest });
            });
        });
    }
}

impl LivePartition {
    /// Moves the state's counters into the metrics, and warns of discarded records.
    pub(super) fn report_counters(&self, state: &mut SharePartition, config: &DeliveryConfig) {
        let group = &*self.group.name;
        let topic = self.log.topic.name.as_str();
        let Counters { redelivered, accepted, rejected, exhausted, lock_timeouts, discarded } = state.take_counters();
        let counts =
            ShareCounts { accepted, rejected, redelivered, exhausted, lock_timeouts, discarded, dead_letters: 0 };
        self.group.metrics.count_share(group, topic, counts);

        if discarded > 0 && may_warn(group, format!("discarded from {topic}")) {
            let reason = if config.dead_letters {
                "the topic is the group's own dead letter topic, or retention has not waited for the letters"
            } else {
                "the group has no dead letter topic; set its config errors.deadletterqueue.topic.name"
            };
            let partition = self.id().index;
            let counted_in = "lockgate_share_discarded_records_total";
            tracing::warn!(group, topic, partition, reason, counted_in, "records discarded without dead letters");
        }
    }
}
