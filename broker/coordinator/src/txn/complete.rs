//! Completes transactions whose commit or abort is appended to the coordinator's log:
//!
//! 1. Wait until the decision is durable.
//! 2. Write a commit or abort marker to each partition of the transaction.
//! 3. Store that the transaction is complete, and wake the requests that wait for that.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use kafka_protocol::ResponseError;
use lockgate_log::EndMarker;
use uuid::Uuid;

use super::coordinator::TransactionCoordinator;
use super::handle::{DurableFuture, TransactionEntry};
use super::state::{Transaction, TransactionStatus};

/// Markers of one transaction that are written at the same time.
const CONCURRENT_MARKERS: usize = 64;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Writes markers to partitions of any broker.
pub trait MarkerWriter: Send + Sync + 'static {
    /// Returns true if the marker is durable, or not needed because the partition was deleted or the marker is fenced.
    /// On false the caller retries.
    fn write<'a>(&'a self, topic: &'a str, partition: i32, marker: EndMarker) -> BoxFuture<'a, bool>;

    /// Returns the id and the deletion time (ms) of each topic that was deleted under this name and is still stored. To address
    /// such a topic, [`Self::write`] takes its [`id_alias`](lockgate_catalog::retained::id_alias).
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

/// The outcome of one attempt to append that a transaction is complete.
enum CompletionAttempt {
    Appended(DurableFuture),
    /// The log takes no appends at the moment.
    Rejected,
    Failed,
    /// The state has changed while the markers were written.
    Outdated,
}

impl TransactionCoordinator {
    /// Completes a decided transaction in the background.
    pub(super) fn spawn_completion(self: &Arc<Self>, entry: &Arc<TransactionEntry>, source: DecisionSource) {
        let coordinator = Arc::clone(self);
        let entry = Arc::clone(entry);
        self.runtime.tasks.spawn(async move { coordinator.complete_transaction(&entry, source).await });
    }

    /// Writes the markers, and then stores the completion. The lock is not held for the markers, because no request changes a
    /// decided transaction.
    async fn complete_transaction(self: &Arc<Self>, entry: &Arc<TransactionEntry>, source: DecisionSource) {
        let Some(transaction) = self.wait_for_durable_decision(entry, source).await else { return };
        self.write_markers(entry, &transaction).await;
        self.store_completion(entry, &transaction).await;
    }

    /// Returns the decided transaction, or `None` if there is no decision, or it could not be stored.
    async fn wait_for_durable_decision(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        source: DecisionSource,
    ) -> Option<Transaction> {
        let mut latest = entry.latest.lock().await;
        let is_decided = latest.transaction.status.is_prepared();
        if !is_decided {
            return None;
        }
        if source == DecisionSource::Load {
            // The loaded decision may so far exist only in a journal. Wait until the bucket has it too, or the loss of the
            // journal would leave markers without their decision.
            latest.durable = self.persist_after(entry, latest.durable.clone());
        }
        let transaction = latest.transaction.clone();
        let decision_write = latest.durable.clone();
        drop(latest);

        decision_write.await.ok()?;
        Some(transaction)
    }

    /// Stores that a transaction is complete, unless its state has changed. Retries while the log rejects the append.
    /// Other failures are ignored, because the next load of the partition completes the transaction again.
    async fn store_completion(self: &Arc<Self>, entry: &Arc<TransactionEntry>, transaction: &Transaction) {
        let mut attempt = self.append_completion(entry, transaction).await;
        while matches!(attempt, CompletionAttempt::Rejected) && !self.is_stopping() {
            tokio::time::sleep(RETRY_INTERVAL).await;
            attempt = self.append_completion(entry, transaction).await;
        }

        match attempt {
            CompletionAttempt::Appended(completion_write) => {
                // The next transaction may begin before the completion is durable. Its states come later in the log, so a
                // crash that loses the completion loses them too.
                entry.completed.notify_waiters();
                let _ = completion_write.await;
            }
            CompletionAttempt::Rejected | CompletionAttempt::Failed => entry.completed.notify_waiters(),
            CompletionAttempt::Outdated => {}
        }
    }

    async fn append_completion(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        transaction: &Transaction,
    ) -> CompletionAttempt {
        let mut latest = entry.latest.lock().await;
        if latest.transaction != *transaction {
            return CompletionAttempt::Outdated;
        }

        let completed_state = latest.transaction.completed(self.clock.now_ms());
        match self.append_state(entry, &mut latest, completed_state) {
            Ok(completion_write) => CompletionAttempt::Appended(completion_write),
            Err(ResponseError::CoordinatorNotAvailable) => CompletionAttempt::Rejected,
            Err(_) => CompletionAttempt::Failed,
        }
    }

    fn is_stopping(&self) -> bool {
        self.runtime.tasks.is_closed()
    }

    async fn write_markers(&self, entry: &TransactionEntry, transaction: &Transaction) {
        let marker = EndMarker {
            producer_id: transaction.producer_id,
            producer_epoch: transaction.epoch,
            coordinator_epoch: entry.coordinator_epoch,
            commit: transaction.status == TransactionStatus::PrepareCommit,
            // Attempts are numbered only when a marker is sent to another broker.
            attempt: 0,
            decided_ms: Some(transaction.updated_ms),
        };

        let mut partitions = Vec::new();
        for (topic, indexes) in &transaction.partitions {
            partitions.extend(indexes.iter().map(|index| (Arc::clone(topic), *index)));
        }

        stream::iter(partitions)
            .for_each_concurrent(CONCURRENT_MARKERS, |(topic, index)| async move {
                self.write_marker(&topic, index, marker).await;
                // A deleted topic that had this name may be restored, so it needs the marker too, under the alias of its id.
                // The aliases are looked up after the write, because the topic may have been deleted during it.
                for alias in self.former_topics_of(transaction, &topic) {
                    self.write_marker(&alias, index, marker).await;
                }
            })
            .await;
    }

    /// Retries until the marker is written or the coordinator stops.
    async fn write_marker(&self, topic: &str, index: i32, marker: EndMarker) {
        loop {
            let is_done = self.markers.write(topic, index, marker).await;
            if is_done || self.is_stopping() {
                return;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}
