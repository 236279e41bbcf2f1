//! The background work of the transaction coordinator. It loads the transactional ids of a partition, aborts transactions that
//! have timed out or *lost a topic* (one of their topics was deleted), and removes ids that are no longer used.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_extensions::FreeRequest;
use lockgate_log::LogError;

use super::complete::DecisionSource;
use super::coordinator::TransactionCoordinator;
use super::handle::{TransactionEntry, TransactionHandle, read_transactions};
use super::state::TransactionStatus;
use crate::runtime::{Coordinator, CoordinatorRuntime, EntryHolder, LoadedState};

impl Coordinator for TransactionCoordinator {
    type State = TransactionHandle;

    fn runtime(&self) -> &CoordinatorRuntime<TransactionHandle> {
        &self.runtime
    }

    fn read_partition(&self, index: i32) -> BoxFuture<'_, Result<LoadedState<TransactionHandle>, LogError>> {
        Box::pin(async move {
            let coordinator_epoch = self.runtime.log.leader_epoch(index)?;
            let (transactions, mut holders) = read_transactions(&*self.runtime.log, index).await?;
            let now_ms = self.clock.now_ms();

            let mut handles = Vec::with_capacity(transactions.len());
            for (id, mut transaction) in transactions {
                // After a restore from a backup, an old producer could commit a transaction that was only partly restored.
                if self.producer_ids.is_from_before_restore(transaction.producer_id) {
                    transaction = transaction.fenced_by_restore(now_ms);
                }
                let holder = self.runtime.loaded_holder(&mut holders, &id);
                handles.push((
                    id,
                    TransactionHandle::new(transaction, coordinator_epoch, holder, &self.open_partition_bytes, now_ms),
                ));
            }

            // The loop has taken out the holders of all ids that exist.
            self.runtime.remove_unused_holders(index, holders, now_ms);
            Ok(handles)
        })
    }

    fn on_loaded(self: &Arc<Self>, entry: &Arc<TransactionEntry>) {
        self.id_added.notify_one();
        // Write the markers of a transaction that was loaded as PrepareCommit or PrepareAbort. One that a request has prepared
        // since the load is completed by that request.
        if entry.was_loaded_as_prepared {
            self.spawn_completion(entry, DecisionSource::Load);
        }
    }

    fn refuse_waiting(&self, entries: Vec<Arc<TransactionEntry>>) {
        for entry in &entries {
            entry.completed.notify_waiters();
        }
    }

    fn run_timers(self: &Arc<Self>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::join!(self.run_transaction_timeouts(), self.run_expiration());
        })
    }
}

impl TransactionCoordinator {
    async fn run_transaction_timeouts(self: &Arc<Self>) {
        // Wait for the first transactional id, so that a broker without any does not wake up for the checks.
        self.id_added.notified().await;
        loop {
            tokio::time::sleep(self.settings.timeout_check).await;
            self.abort_timed_out_transactions().await;
        }
    }

    /// Aborts transactions that are open for longer than their timeout or have lost a topic, and fences their producers.
    pub(super) async fn abort_timed_out_transactions(self: &Arc<Self>) {
        for entry in self.runtime.partitions.entries() {
            if self.is_due_for_abort(&entry) {
                let coordinator = Arc::clone(self);
                self.runtime.tasks.spawn(async move { coordinator.abort_if_still_due(&entry).await });
            }
        }
    }

    fn is_due_for_abort(&self, entry: &TransactionEntry) -> bool {
        // A locked transaction is in use by a request. It is left to the next check.
        let Ok(latest) = entry.latest.try_lock() else { return false };
        latest.has_timed_out() || self.has_lost_topic(&latest)
    }

    /// Checks again under the lock, because the producer may have ended the transaction in the meantime. If the abort fails,
    /// a later check tries again.
    async fn abort_if_still_due(self: &Arc<Self>, entry: &Arc<TransactionEntry>) {
        let latest = entry.latest.lock().await;
        if self.has_lost_topic(&latest) {
            let _ = self.abort_for_lost_topic(entry, latest).await;
            return;
        }
        if !latest.has_timed_out() {
            return;
        }

        let decision = latest.transaction.aborted_by_timeout(self.clock.now_ms());
        tracing::info!(
            transactional_id = %entry.id, producer_id = decision.producer_id, timeout_ms = decision.timeout_ms,
            "transaction timed out"
        );
        let result = self.decide(entry, latest, decision).await;
        if result.is_ok() {
            self.timed_out_count.fetch_add(1, Ordering::Relaxed);
        }
    }

    async fn run_expiration(self: &Arc<Self>) {
        loop {
            tokio::time::sleep(self.settings.expiration_check).await;
            self.remove_expired_ids().await;
        }
    }

    /// Removes transactional ids that have not been used for the expiration time.
    pub(super) async fn remove_expired_ids(self: &Arc<Self>) {
        for entry in self.runtime.partitions.entries() {
            // They are removed one at a time, because there can be very many.
            let _ = self.remove_if_idle(entry, self.settings.expiration_ms).await;
        }
    }

    /// The transactional ids without an open transaction that match the request's holder, prefix and idle time.
    pub fn find_unused(&self, request: &FreeRequest) -> Vec<Arc<str>> {
        self.runtime
            .partitions
            .entries()
            .into_iter()
            .filter(|entry| self.is_unused(entry, request))
            .map(|entry| entry.id.clone())
            .collect()
    }

    fn is_unused(&self, entry: &TransactionEntry, request: &FreeRequest) -> bool {
        let holder = entry.holder.as_ref().and_then(EntryHolder::principal);
        let matches_holder = request.holder.as_deref().is_none_or(|wanted| holder == Some(wanted));
        if !matches_holder || !entry.id.starts_with(&request.prefix) {
            return false;
        }

        // A locked transaction is in use.
        let Ok(mut latest) = entry.latest.try_lock() else { return false };
        latest.transaction.is_expired(request.idle_ms, self.now_ms())
    }

    /// Deletes an id that [`Self::find_unused`] has returned. Returns false if it is gone, or in use again.
    pub async fn delete_unused(self: &Arc<Self>, id: &str, request: &FreeRequest) -> Result<bool, ResponseError> {
        let Some(entry) = self.runtime.partitions.find(id)? else { return Ok(false) };
        self.remove_if_idle(entry, request.idle_ms).await
    }

    /// Deletes a transactional id if it has been unused for `idle_ms`. Returns whether it was deleted.
    async fn remove_if_idle(
        self: &Arc<Self>,
        entry: Arc<TransactionEntry>,
        idle_ms: i64,
    ) -> Result<bool, ResponseError> {
        let coordinator = Arc::clone(self);
        self.run_detached(async move { coordinator.remove_if_idle_detached(&entry, idle_ms).await }).await
    }

    async fn remove_if_idle_detached(
        self: &Arc<Self>,
        entry: &Arc<TransactionEntry>,
        idle_ms: i64,
    ) -> Result<bool, ResponseError> {
        let mut latest = entry.latest.lock().await;
        let now_ms = self.clock.now_ms();
        if !latest.transaction.is_expired(idle_ms, now_ms) {
            return Ok(false);
        }

        let tombstone_write = self.append_record(entry, None)?;
        tombstone_write.await?;
        self.runtime.forget_holder(entry, entry.holder.as_ref(), now_ms);

        // Requests that already wait for the lock see this status, and are refused.
        latest.transaction.status = TransactionStatus::Dead;
        if let Some(partition) = self.runtime.partitions.get(entry.partition) {
            partition.remove(entry);
        }
        Ok(true)
    }
}
