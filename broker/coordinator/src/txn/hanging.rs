//! A hanging transaction is open in a partition, although its coordinator will write no marker. That happens when a
//! cluster loses an acknowledged write: the marker, or the coordinator's record that the transaction has the partition.

use std::collections::BTreeSet;

use lockgate_log::ActiveProducer;

use super::coordinator::TransactionCoordinator;
use super::handle::TransactionHandle;
use super::state::{TRANSACTION_VERSION_2, Transaction, TransactionStatus};
use crate::runtime::CoordinatorPartition;

/// The transactions of some producers, as far as one broker coordinates them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundTransactions {
    /// The partitions of `__transaction_state` that were searched. A producer that is not in `transactions` may still have a
    /// transaction in another partition.
    pub searched: Vec<i32>,
    pub transactions: Vec<Transaction>,
}

/// What a partition's leader does with an open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenTransactionAction {
    /// The coordinator will end it.
    Wait,
    Commit,
    Abort,
}

impl TransactionCoordinator {
    /// Searches the loaded partitions for the transactions of these producer ids. `has_lease` tells whether this broker still
    /// leads a partition.
    pub async fn find_by_producers(&self, ids: &BTreeSet<i64>, has_lease: impl Fn(i32) -> bool) -> FoundTransactions {
        let mut found = FoundTransactions::default();
        for partition in self.runtime.partitions.iter() {
            // The lease is checked after the search, because another broker may have taken over during it.
            if let Some(mut transactions) = search_partition(partition, ids).await
                && has_lease(partition.index)
            {
                found.searched.push(partition.index);
                found.transactions.append(&mut transactions);
            }
        }
        found
    }
}

/// Returns the durable transactions of these producers, or `None` if the partition cannot be searched completely.
async fn search_partition(
    partition: &CoordinatorPartition<TransactionHandle>,
    producer_ids: &BTreeSet<i64>,
) -> Option<Vec<Transaction>> {
    if partition.error().is_some() {
        return None;
    }
    let entries = partition.entries();
    // Check again: if the partition was unloaded just now, `entries` is empty although it may have transactions.
    if partition.error().is_some() {
        return None;
    }

    let mut transactions = Vec::new();
    for entry in entries {
        let is_wanted = entry.latest.lock().await.transaction.producer_ids().any(|id| producer_ids.contains(&id));
        if is_wanted {
            let transaction = entry.durable_state().await.ok()?;
            transactions.push(transaction);
        }
    }
    Some(transactions)
}

impl Transaction {
    /// The current producer id, and the one before it.
    pub fn producer_ids(&self) -> impl Iterator<Item = i64> + use<> {
        std::iter::once(self.producer_id).chain(self.previous_producer_id)
    }

    /// Decides how to end `open`, a transaction that was open in a partition both before and after `self` was read from the
    /// coordinator. The coordinator knows only the outcome of the producer's last transaction, so an earlier one is aborted.
    pub fn action_for(&self, topic: &str, index: i32, open: &ActiveProducer) -> OpenTransactionAction {
        let is_running = self.status == TransactionStatus::Ongoing || self.status.is_prepared();
        let has_partition = self.partitions.get(topic).is_some_and(|indexes| indexes.contains(&index));
        if is_running && has_partition && self.producer_id == open.producer_id {
            return OpenTransactionAction::Wait;
        }

        let producer = (open.producer_id, open.producer_epoch);
        let is_last_transaction = if self.client_version >= TRANSACTION_VERSION_2 {
            // Each transaction has its own epoch. `ran_last_completed_transaction` compares it with that of the last completed one.
            self.ran_last_completed_transaction(producer)
        } else {
            // Transactions of older clients share an epoch, so only the time of the last append (`last_seen`) tells them apart.
            self.producer() == producer && (self.started_ms..=self.updated_ms).contains(&open.last_seen)
        };

        if is_last_transaction && self.status == TransactionStatus::CompleteCommit {
            OpenTransactionAction::Commit
        } else {
            OpenTransactionAction::Abort
        }
    }
}

#[cfg(test)]
mod tests {
    use OpenTransactionAction::{Abort, Commit, Wait};

    use super::*;
    use crate::txn::tests::{ABORT, COMMIT};

    struct Epoch(i16);

    struct LastSeenMs(i64);

    fn ongoing(client_version: i16) -> Transaction {
        let partitions = [("t".into(), [0].into())].into();
        let initialized = Transaction { epoch: 3, ..Transaction::new(7, 60_000, 0) };
        initialized.add((7, 3), &partitions, client_version, 100).expect("accepted").expect("changed")
    }

    fn open(Epoch(producer_epoch): Epoch, LastSeenMs(last_seen): LastSeenMs) -> ActiveProducer {
        ActiveProducer {
            producer_id: 7,
            producer_epoch,
            last_sequence: 0,
            last_seen,
            coordinator_epoch: -1,
            transaction_start: 0,
        }
    }

    #[test]
    fn running_transaction_is_left_to_the_coordinator_if_it_knows_the_partition() {
        for running in
            [ongoing(0), ongoing(0).prepared(COMMIT, 200), ongoing(2).prepared_with_bump(ABORT, 2, None, 200)]
        {
            assert_eq!(running.action_for("t", 0, &open(Epoch(3), LastSeenMs(150))), Wait);
            assert_eq!(running.action_for("t", 1, &open(Epoch(3), LastSeenMs(150))), Abort);
        }
    }

    #[test]
    fn only_the_last_transaction_is_committed() {
        let by_time = |commit| ongoing(0).prepared(commit, 200).completed(210);
        let actions =
            [50, 150, 250].map(|last_seen| by_time(COMMIT).action_for("t", 0, &open(Epoch(3), LastSeenMs(last_seen))));
        assert_eq!(actions, [Abort, Commit, Abort]);
        assert_eq!(by_time(ABORT).action_for("t", 0, &open(Epoch(3), LastSeenMs(150))), Abort);

        let by_epoch = |commit| ongoing(2).prepared_with_bump(commit, 2, None, 200).completed(210);
        let actions = [2, 3, 4].map(|epoch| by_epoch(COMMIT).action_for("t", 0, &open(Epoch(epoch), LastSeenMs(999))));
        assert_eq!(actions, [Abort, Commit, Abort]);
        assert_eq!(by_epoch(ABORT).action_for("t", 0, &open(Epoch(3), LastSeenMs(150))), Abort);
    }
}
