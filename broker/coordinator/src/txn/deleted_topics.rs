//! Transactions with a topic that was deleted with a grace period, and may be restored.
//!
//! A transaction knows only the names of its topics. Its markers also go to the
//! [former topics](lockgate_catalog::CatalogImage::former_topics) that had one of these names while the transaction was open. So if
//! such a topic is restored, the transaction has the same outcome there as in its other topics.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::retained::id_alias;
use tokio::sync::MutexGuard;

use super::coordinator::TransactionCoordinator;
use super::handle::{LatestTransaction, TransactionEntry};
use super::limits::DELETION_CLOCK_MARGIN_MS;
use super::state::{Transaction, TransactionStatus};

impl TransactionCoordinator {
    /// Returns the current time on the clock that the start times of transactions come from, which all brokers of a cluster
    /// share. The deletion times of topics are compared with those start times.
    pub fn now_ms(&self) -> i64 {
        self.clock.now_ms()
    }

    /// Whether one of its topics was deleted while the transaction was open, so that it has to be aborted.
    pub(super) fn has_lost_topic(&self, latest: &LatestTransaction) -> bool {
        let transaction = &latest.transaction;
        if transaction.status != TransactionStatus::Ongoing {
            return false;
        }

        // A deletion time is in the future if the clock was set back. It is ignored, or it would also abort the transactions
        // of a new topic with the same name, which began after the deletion.
        transaction
            .partitions
            .keys()
            .flat_map(|topic| self.markers.former_topics(topic))
            .filter(|deletion| !latest.future_dated_deletions.contains(deletion))
            .any(|(_, deleted_ms)| transaction.started_ms < deleted_ms && deleted_ms <= self.now_ms())
    }

    /// Remembers the future-dated deletions of the topics that `next` adds, so that they are still ignored when the clock has caught up.
    pub(super) fn note_future_dated_deletions(&self, latest: &mut LatestTransaction, next: &Transaction) {
        if next.status != TransactionStatus::Ongoing {
            latest.future_dated_deletions.clear();
            return;
        }

        let was_open = latest.transaction.status == TransactionStatus::Ongoing;
        for topic in next.partitions.keys() {
            if was_open && latest.transaction.partitions.contains_key(topic) {
                continue;
            }
            for (id, deleted_ms) in self.markers.former_topics(topic) {
                if deleted_ms > next.updated_ms {
                    latest.future_dated_deletions.push((id, deleted_ms));
                }
            }
        }
    }

    /// Aborts the transaction and fences its producer, as a timeout does.
    pub(super) async fn abort_for_lost_topic(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        latest: MutexGuard<'_, LatestTransaction>,
    ) -> Result<(), ResponseError> {
        let decision = latest.transaction.aborted_by_timeout(self.now_ms());
        let producer_id = decision.producer_id;
        tracing::info!(transactional_id = %entry.id, producer_id, "transaction aborted: one of its topics was deleted");
        self.decide(entry, latest, decision).await
    }

    /// Returns the [`id_alias`] of each of the former topics with this name that may have records of
    /// the transaction.
    pub(super) fn former_topics_of(&self, transaction: &Transaction, topic: &str) -> Vec<Arc<str>> {
        let earliest_ms = transaction.started_ms.saturating_sub(DELETION_CLOCK_MARGIN_MS);
        self.markers
            .former_topics(topic)
            .into_iter()
            .filter(|(_, deleted_ms)| *deleted_ms >= earliest_ms)
            .map(|(id, _)| id_alias(id))
            .collect()
    }
}
