//! The background work of the transaction coordinator. It loads the transactional ids of a partition, aborts transactions that
//! have timed out or *lost a topic* (one of their topics was deleted), and removes ids that are no longer used.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_common::extensions::FreeRequest;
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
            let epoch = self.runtime.log.leader_epoch(index)?;
            let (transactions, mut holders) = read_transactions(&*self.runtime.log, index).await?;
            let now_ms = self.clock.now_ms();

            let mut loaded = Vec::with_capacity(transactions.len());
            for (id, mut transaction) in transactions {
                if self.producer_ids.is_from_before_restore(transaction.producer_id) {
                    transaction = transaction.fenced_by_restore(now_ms);
                }
                let holder = self.runtime.loaded_holder(&mut holders, &id);
                loaded.push((id, TransactionHandle::new(transaction, epoch, holder, now_ms)));
            }

            self.runtime.remove_unused_holders(index, holders, now_ms);
            Ok(loaded)
        })
    }

    fn on_loaded(self: &Arc<Self>, entry: &Arc<TransactionEntry>) {
        self.id_added.notify_one();
        // Resume a transaction that was decided, but not completed, before the load. One that a request has decided since then is
        // completed by that request.
        if entry.was_prepared {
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
        // A broker without transactional ids does not have to wake up for the checks.
        self.id_added.notified().await;
        loop {
            tokio::time::sleep(self.settings.timeout_check).await;
            self.abort_timed_out_transactions().await;
        }
    }

    /// Aborts transactions that are open for longer than their timeout or have lost a topic, and fences their producers.
    pub(super) async fn abort_timed_out_transactions(self: &Arc<Self>) {
        for entry in self.runtime.partitions.entries() {
            // A locked transaction is in use. The next check finds it if it still times out.
            let is_due = entry
                .latest
                .try_lock()
                .is_ok_and(|latest| latest.has_timed_out() || self.has_lost_topic(&latest.transaction));
            if is_due {
                let coordinator = Arc::clone(self);
                self.runtime.tasks.spawn(async move { coordinator.abort_if_still_due(&entry).await });
            }
        }
    }

    async fn abort_if_still_due(self: &Arc<Self>, entry: &Arc<TransactionEntry>) {
        let latest = entry.latest.lock().await;
        if self.has_lost_topic(&latest.transaction) {
            let _ = self.abort_for_lost_topic(entry, latest).await;
            return;
        }
        if !latest.has_timed_out() {
            return;
        }

        let aborted = latest.transaction.aborted_by_timeout(self.clock.now_ms());
        tracing::info!(
            transactional_id = %entry.id, producer_id = aborted.producer_id, timeout_ms = aborted.timeout_ms,
            "transaction timed out"
        );
        let result = self.decide(entry, latest, aborted).await;
        if result.is_ok() {
            self.timed_out.fetch_add(1, Ordering::Relaxed);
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

    /// Transactional ids without an open transaction that match the request.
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
        self.run_detached(async move {
            let mut latest = entry.latest.lock().await;
            let now_ms = coordinator.clock.now_ms();
            if !latest.transaction.is_expired(idle_ms, now_ms) {
                return Ok(false);
            }

            let tombstone = None;
            coordinator.append_record(&entry, tombstone)?.await?;
            coordinator.runtime.forget_holder(&entry, entry.holder.as_ref(), now_ms);
            latest.transaction.status = TransactionStatus::Dead;
            if let Some(partition) = coordinator.runtime.partitions.get(entry.partition) {
                partition.remove(&entry);
            }
            Ok(true)
        })
        .await
    }
}
