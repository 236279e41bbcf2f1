//! Completes decided transactions: writes a marker to each partition, then stores that the transaction is complete.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use kafka_protocol::ResponseError;
use lockgate_log::EndMarker;
use uuid::Uuid;

use super::coordinator::TransactionCoordinator;
use super::handle::TransactionEntry;
use super::state::{Transaction, TransactionStatus};

/// Markers of one transaction that are written at the same time.
const CONCURRENT_MARKERS: usize = 64;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Writes markers to partitions of any broker.
pub trait MarkerWriter: Send + Sync + 'static {
    /// Returns true if the marker is durable, or not needed because the partition was deleted or the marker is fenced.
    /// On false the caller retries.
    fn write<'a>(&'a self, topic: &'a str, partition: i32, marker: EndMarker) -> BoxFuture<'a, bool>;

    /// See [`lockgate_catalog::CatalogImage::former_topics`]. [`Self::write`] accepts the aliases of their ids.
    fn former_topics(&self, _name: &str) -> Vec<(Uuid, i64)> {
        Vec::new()
    }
}

/// Where the decision to commit or abort comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DecisionSource {
    /// This coordinator has just made it, for a request or a timeout.
    Request,
    /// It was read from the log.
    Load,
}

impl TransactionCoordinator {
    /// Completes a decided transaction in the background.
    pub(super) fn spawn_completion(self: &Arc<Self>, entry: &Arc<TransactionEntry>, source: DecisionSource) {
        let coordinator = Arc::clone(self);
        let entry = Arc::clone(entry);
        self.runtime.tasks.spawn(async move { coordinator.complete_transaction(&entry, source).await });
    }

    /// Writes the markers, and then stores the completion. The markers need no lock, because no request changes a decided
    /// transaction. The next transaction may begin before the completion is durable: its records come later in the log, so
    /// a crash that loses the completion loses them too.
    async fn complete_transaction(self: &Arc<Self>, entry: &Arc<TransactionEntry>, source: DecisionSource) {
        let (decided, durable) = {
            let mut latest = entry.latest.lock().await;
            if !latest.transaction.status.is_prepared() {
                return;
            }
            if source == DecisionSource::Load {
                // A load may find a decision that only the journal has.
                latest.durable = self.persist_after(entry, latest.durable.clone());
            }
            (latest.transaction.clone(), latest.durable.clone())
        };
        if durable.await.is_err() {
            return;
        }

        self.write_markers(entry, &decided).await;

        let stored = loop {
            let mut latest = entry.latest.lock().await;
            if latest.transaction != decided {
                return;
            }
            let complete = latest.transaction.completed(self.clock.now_ms());
            let stored = self.append_state(entry, &mut latest, complete);
            drop(latest);

            match stored {
                Err(ResponseError::CoordinatorNotAvailable) if !self.runtime.tasks.is_closed() => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                stored => break stored,
            }
        };

        entry.completed.notify_waiters();
        // After a failure, the next load of the partition completes the transaction.
        if let Ok(durable) = stored {
            let _ = durable.await;
        }
    }

    async fn write_markers(&self, entry: &TransactionEntry, decided: &Transaction) {
        let marker = EndMarker {
            producer_id: decided.producer_id,
            producer_epoch: decided.epoch,
            coordinator_epoch: entry.coordinator_epoch,
            commit: decided.status == TransactionStatus::PrepareCommit,
            attempt: 0,
            decided_ms: Some(decided.updated_ms),
        };

        let mut partitions = Vec::new();
        for (topic, indexes) in &decided.partitions {
            partitions.extend(indexes.iter().map(|index| (Arc::clone(topic), *index)));
        }

        stream::iter(partitions)
            .for_each_concurrent(CONCURRENT_MARKERS, |(topic, index)| async move {
                self.write_marker(&topic, index, marker).await;
                // The aliases are looked up after the write, because the topic may have been deleted during it.
                for alias in self.former_topics_of(decided, &topic) {
                    self.write_marker(&alias, index, marker).await;
                }
            })
            .await;
    }

    /// Retries until the marker is written or the coordinator stops.
    async fn write_marker(&self, topic: &str, index: i32, marker: EndMarker) {
        loop {
            let is_done = self.markers.write(topic, index, marker).await;
            if is_done || self.runtime.tasks.is_closed() {
                return;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}
