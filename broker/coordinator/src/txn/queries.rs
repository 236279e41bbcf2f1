//! Lists, descriptions and counts of transactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::coordinator::TransactionCoordinator;
use super::handle::TransactionHandle;
use super::state::{Transaction, TransactionStatus};

impl TransactionHandle {
    /// Returns the latest state, after waiting until it is durable.
    pub(super) async fn durable_state(&self) -> Result<Transaction, ResponseError> {
        let latest = self.latest.lock().await;
        let transaction = latest.transaction.clone();
        let durable = latest.durable.clone();
        drop(latest);

        durable.await?;
        Ok(transaction)
    }

    /// When the transaction began, unless it is complete or locked.
    fn open_since_ms(&self) -> Option<i64> {
        let Transaction { status, started_ms, .. } = self.latest.try_lock().ok()?.transaction;
        let is_open = status == TransactionStatus::Ongoing || status.is_prepared();
        if is_open && started_ms >= 0 { Some(started_ms) } else { None }
    }
}

impl TransactionCoordinator {
    /// Returns this broker's transactions by id. Fails while some are missing, because their partitions are not loaded.
    pub async fn list(&self) -> Result<Vec<(Arc<str>, Transaction)>, ResponseError> {
        if self.runtime.partitions.listing_error().is_some() {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }

        let mut found = Vec::new();
        for entry in self.runtime.partitions.entries() {
            if let Ok(transaction) = entry.durable_state().await {
                found.push((Arc::clone(&entry.id), transaction));
            }
        }
        Ok(found)
    }

    pub async fn describe(&self, id: &str) -> Result<Transaction, ResponseError> {
        let entry = self.find(id).map_err(|code| match code {
            ResponseError::InvalidProducerIdMapping => ResponseError::TransactionalIdNotFound,
            other => other,
        })?;
        entry.durable_state().await
    }

    /// Start of the oldest transaction that is not complete (ms since 1970), without those that a request has locked.
    pub fn oldest_start_ms(&self) -> Option<i64> {
        self.runtime.partitions.entries().iter().filter_map(|entry| entry.open_since_ms()).min()
    }

    /// Number of transactional ids by status, without those that a request has locked.
    pub fn counts(&self) -> BTreeMap<TransactionStatus, usize> {
        let mut counts = BTreeMap::new();
        for entry in self.runtime.partitions.entries() {
            if let Ok(latest) = entry.latest.try_lock() {
                *counts.entry(latest.transaction.status).or_default() += 1;
            }
        }
        counts
    }
}
