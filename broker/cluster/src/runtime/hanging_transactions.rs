//! Ends the transactions that are left open because writes were lost, in a failure of several brokers or a repair of storage.
//!
//! A transaction that is open in a partition, and unchanged from one round to the next, is looked up at all coordinators.
//! The coordinator's state decides whether the transaction is left alone, or gets a commit or abort marker. A
//! transaction that no coordinator knows is aborted.
//!
//! Every broker checks its partitions regularly. It would not be enough for the broker that noticed a loss to do so: the
//! lost writes may have been a coordinator's, and that broker may fail too.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lockgate_catalog::Topic;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::txn::{OpenTransactionAction, Transaction};
use lockgate_log::{ActiveProducer, EndMarker};
use lockgate_services::Services;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::rpc::PeerMesh;

/// Coordinators are asked about transactions that have not changed for this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Keeps the coordinators' answers below the size limit of messages.
const TRANSACTIONS_PER_REQUEST: usize = 200;

/// A transaction that is open in a partition of this broker.
struct OpenTransaction {
    topic: Arc<Topic>,
    partition_index: i32,
    producer: ActiveProducer,
}

/// Identifies an open transaction: a producer has at most one in a partition.
#[derive(PartialEq, Eq, Hash)]
struct TransactionKey {
    topic: Uuid,
    partition_index: i32,
    producer_id: i64,
}

type OpenTransactions = HashMap<TransactionKey, OpenTransaction>;

pub(super) struct HangingTransactionCheck {
    pub(super) services: Arc<Services>,
    pub(super) mesh: Arc<PeerMesh>,
}

impl HangingTransactionCheck {
    pub(super) async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(self.check_regularly()).await;
    }

    async fn check_regularly(&self) {
        let mut previous_round = OpenTransactions::new();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;

            let this_round = self.open_transactions();
            let unchanged_transactions: Vec<_> = previous_round
                .into_iter()
                .filter(|(key, before)| this_round.get(key).is_some_and(|now| now.producer == before.producer))
                .map(|(_, transaction)| transaction)
                .collect();
            previous_round = this_round;

            for transactions in unchanged_transactions.chunks(TRANSACTIONS_PER_REQUEST) {
                self.check(transactions).await;
            }
        }
    }

    fn open_transactions(&self) -> OpenTransactions {
        let mut transactions = OpenTransactions::new();
        for topic in self.services.cluster.catalog.image().topics.values() {
            for partition_index in 0..topic.partitions {
                for producer in self.open_producers(topic, partition_index) {
                    let key = TransactionKey { topic: topic.id, partition_index, producer_id: producer.producer_id };
                    transactions.insert(key, OpenTransaction { topic: topic.clone(), partition_index, producer });
                }
            }
        }
        transactions
    }

    /// The producers with an open transaction in a partition. The list is empty if this broker does not lead the partition.
    fn open_producers(&self, topic: &Topic, partition_index: i32) -> Vec<ActiveProducer> {
        let Ok(partition) = self.services.cluster.partition(topic, partition_index) else { return Vec::new() };
        let bounds = partition.bounds();
        // An open transaction would hold the last stable offset below the high watermark.
        if bounds.last_stable == bounds.high_watermark {
            return Vec::new();
        }
        let producers = partition.active_producers().unwrap_or_default();
        // `transaction_start` is -1 for a producer without an open transaction.
        producers.into_iter().filter(|producer| producer.transaction_start >= 0).collect()
    }

    /// Asks the coordinators about these transactions, and writes the markers of those that hang.
    async fn check(&self, transactions: &[OpenTransaction]) {
        let producer_ids = transactions.iter().map(|transaction| transaction.producer.producer_id).collect();
        let Some(coordinator_states) = self.ask_coordinators(producer_ids).await else { return };

        let mut marker_writes = Vec::new();
        for transaction in transactions {
            let OpenTransaction { topic, partition_index, producer } = transaction;
            let state =
                coordinator_states.iter().find(|state| state.producer_ids().any(|id| id == producer.producer_id));
            let action = match state {
                Some(state) => state.action_for(topic.name.as_str(), *partition_index, producer),
                None => OpenTransactionAction::Abort,
            };
            let commit = match action {
                OpenTransactionAction::Wait => continue,
                OpenTransactionAction::Commit => true,
                OpenTransactionAction::Abort => false,
            };
            marker_writes.push(self.end(transaction, commit));
        }
        join_all(marker_writes).await;
    }

    /// Returns the transactions of these producers, or `None` unless all coordinators have answered.
    async fn ask_coordinators(&self, producer_ids: Vec<i64>) -> Option<Vec<Transaction>> {
        let cluster = &self.services.cluster;
        let log_topic = CoordinatorKind::Transaction.topic().name;
        let log_partition_count = cluster.catalog.image().topic(log_topic)?.partitions;
        let view = cluster.membership.view()?;

        let peers = view.brokers.iter().filter(|(id, _)| **id != cluster.membership.id());
        let requests = peers.map(|(_, peer)| self.mesh.find_transactions(&peer.address, producer_ids.clone()));
        let mut answers = join_all(requests).await;
        answers.push(self.services.transaction_checks().find_by_producers(producer_ids).await);

        // The caller aborts a transaction that is not found. That is safe only if the whole transaction log was searched.
        let searched_partitions: BTreeSet<i32> =
            answers.iter().flat_map(|answer| answer.searched.iter().copied()).collect();
        let is_whole_log_searched =
            (0..log_partition_count).all(|partition_index| searched_partitions.contains(&partition_index));
        if !is_whole_log_searched {
            return None;
        }
        Some(answers.into_iter().flat_map(|answer| answer.transactions).collect())
    }

    /// Writes the commit or abort marker of a hanging transaction.
    async fn end(&self, transaction: &OpenTransaction, commit: bool) {
        let lease_result = self.services.cluster.confirm_lease(&transaction.topic, transaction.partition_index).await;
        // The transaction may have ended in the usual way while the coordinators were asked.
        let has_changed =
            !self.open_producers(&transaction.topic, transaction.partition_index).contains(&transaction.producer);
        if has_changed || lease_result.is_err() {
            return;
        }

        let ActiveProducer { producer_id, producer_epoch, coordinator_epoch, transaction_start, .. } =
            transaction.producer;
        let marker = EndMarker { producer_id, producer_epoch, coordinator_epoch, commit, attempt: 0, decided_ms: None };
        let topic = transaction.topic.name.as_str();
        let partition = transaction.partition_index;
        match self.services.local_marker_writer().try_write(topic, partition, marker).await {
            Ok(()) => {
                tracing::warn!(topic, partition, producer_id, transaction_start, commit, "hanging transaction ended")
            }
            Err(error) => {
                tracing::warn!(topic, partition, producer_id, %error, "hanging transaction not ended, retrying")
            }
        }
    }
}
