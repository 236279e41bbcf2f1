//! Lists, descriptions and counts of transactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::coordinator::TransactionCoordinator;
use super::handle::{TransactionEntry, TransactionHandle};
use super::state::{Transaction, TransactionStatus};
use crate::pattern::limits::MAX_REGEX_STEPS;
use crate::pattern::{NamePattern, PatternError};
use crate::runtime::Requester;

/// A transaction for ListTransactions, without its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    pub id: Arc<str>,
    pub producer_id: i64,
    pub status: TransactionStatus,
    /// Start of the transaction (ms since 1970), or -1 before the first one.
    pub started_ms: i64,
}

impl TransactionHandle {
    /// Returns the latest state, after waiting until it is durable.
    pub(super) async fn durable_state(&self) -> Result<Transaction, ResponseError> {
        self.read_durable(Transaction::clone).await
    }

    /// Calls `read` with the latest state, and waits until that state is durable.
    async fn read_durable<T>(&self, read: impl FnOnce(&Transaction) -> T) -> Result<T, ResponseError> {
        let latest = self.latest.lock().await;
        let result = read(&latest.transaction);
        let durable = latest.durable.clone();
        drop(latest);

        durable.await?;
        Ok(result)
    }

    /// When the transaction began, unless it is complete or locked.
    fn open_since_ms(&self) -> Option<i64> {
        let Transaction { status, started_ms, .. } = self.latest.try_lock().ok()?.transaction;
        let is_open = status == TransactionStatus::Ongoing || status.is_prepared();
        if is_open && started_ms >= 0 { Some(started_ms) } else { None }
    }
}

impl TransactionCoordinator {
    /// Returns this broker's transactions whose whole id matches `pattern`. Fails while some are missing, because their partitions are
    /// not loaded.
    pub async fn list(
        &self,
        requester: &Requester,
        pattern: Option<&str>,
    ) -> Result<Vec<TransactionListing>, ResponseError> {
        if self.runtime.partitions.listing_error().is_some() {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }

        let entries = match pattern {
            Some(pattern) => {
                let matching = self.pattern_queue.run(&requester.principal, || self.entries_matching(pattern)).await;
                // The response has no field for the reason.
                matching.map_err(|_| ResponseError::InvalidRegularExpression)?
            }
            None => self.runtime.partitions.entries(),
        };

        let mut found = Vec::new();
        for entry in entries {
            let listing = entry.read_durable(|transaction| TransactionListing {
                id: Arc::clone(&entry.id),
                producer_id: transaction.producer_id,
                status: transaction.status,
                started_ms: transaction.started_ms,
            });
            if let Ok(listing) = listing.await {
                found.push(listing);
            }
        }
        Ok(found)
    }

    fn entries_matching(&self, pattern: &str) -> Result<Vec<Arc<TransactionEntry>>, PatternError> {
        let mut pattern = NamePattern::compile(pattern, MAX_REGEX_STEPS)?;
        let mut matching = Vec::new();
        for entry in self.runtime.partitions.entries() {
            if pattern.is_match(&entry.id)? {
                matching.push(entry);
            }
        }
        Ok(matching)
    }

    /// The memory of a list of all transactions, which takes `bytes_per_transaction` for each besides its id.
    pub fn listing_bytes(&self, bytes_per_transaction: usize) -> usize {
        self.runtime.partitions.listing_bytes(bytes_per_transaction)
    }

    /// The memory of a list of a transaction's partitions, which takes `bytes_per_topic` for each topic besides its name and indexes.
    /// It is zero while a request has locked the transaction.
    pub fn description_bytes(&self, id: &str, bytes_per_topic: usize) -> usize {
        let Ok(entry) = self.find(id) else { return 0 };
        let Ok(latest) = entry.latest.try_lock() else { return 0 };
        let topics = latest.transaction.partitions.iter();
        topics.map(|(name, indexes)| bytes_per_topic + name.len() + indexes.len() * size_of::<i32>()).sum()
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
