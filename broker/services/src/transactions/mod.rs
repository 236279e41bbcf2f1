//! Verifies transactional writes with the coordinator of their transactional id, which is this broker or a peer.
//!
//! Before a partition accepts the first write of a transaction, the coordinator has to confirm that the partition belongs to the
//! transaction. But the transaction may end between that answer and the append, and no marker would then ever close the write.
//!
//! A *guard* prevents this. It is a value that changes when a transaction marker reaches the partition. It is read before the
//! coordinator is asked, and the append fails if it has changed since.

mod markers;
mod producer_ids;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_cluster_state::Address;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::group;
use lockgate_coordinator::txn::{
    FoundTransactions, TRANSACTION_VERSION_2, TransactionCoordinator, TransactionPartitions, VerifyPartitionsRequest,
};

pub use self::markers::{ClusterMarkerWriter, LocalMarkerWriter};
pub use self::producer_ids::ProducerIdAllocator;
use crate::cluster::{ClusterServices, CoordinatorKey, LeaderLocation};
use crate::peers::PeerBrokers;

/// The number of times that a coordinator at a peer is asked, if the guard changes during each request.
const VERIFICATION_ATTEMPTS: usize = 3;

/// Asks transaction coordinators what belongs to a transaction.
#[derive(Clone, Copy)]
pub struct TransactionChecks<'a> {
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) transactions: &'a Arc<TransactionCoordinator>,
}

impl<'a> TransactionChecks<'a> {
    /// Asks the coordinator to verify the partitions of a transaction, or to add them to it.
    ///
    /// Returns the guard to append with, and the partitions that do *not* belong to the transaction.
    pub async fn verify<G: PartialEq>(
        self,
        verification: VerifyPartitionsRequest,
        leases: &ConfirmedLeases,
        read_guard: impl Fn() -> Result<G, ResponseError>,
    ) -> Result<(G, TransactionPartitions), ResponseError> {
        let coordinator = self.cluster.coordinator_location(CoordinatorKey::TransactionalId(&verification.id));
        match coordinator {
            LeaderLocation::ThisBroker => {
                let id = verification.id.clone();
                let answer = self.verify_locally(verification, read_guard);
                self.cluster.as_coordinator(CoordinatorKey::TransactionalId(&id), leases, answer).await
            }
            LeaderLocation::Peer(address) => {
                let peers = self.cluster.peers.as_deref().ok_or(ResponseError::CoordinatorNotAvailable)?;
                verify_at_peer(peers, address, verification, read_guard).await
            }
            LeaderLocation::Unavailable => Err(ResponseError::CoordinatorNotAvailable),
        }
    }

    /// Does [`Self::verify`] with this broker's coordinator.
    async fn verify_locally<G>(
        &self,
        verification: VerifyPartitionsRequest,
        read_guard: impl Fn() -> Result<G, ResponseError>,
    ) -> Result<(G, TransactionPartitions), ResponseError> {
        // The markers of the previous transaction would change the guard, so wait until they are written.
        self.transactions.wait_for_completion(&verification.id).await?;
        let guard = read_guard()?;
        let missing_partitions = self.add_or_verify(verification).await?;
        Ok((guard, missing_partitions))
    }

    /// Answers a peer as the coordinator. Returns the partitions that do not belong to the transaction.
    pub async fn verify_for_peer(
        self,
        verification: VerifyPartitionsRequest,
    ) -> Result<TransactionPartitions, ResponseError> {
        // If this broker's catalog lags behind and lacks a partition, the peer has to retry. Otherwise the coordinator would
        // take the partition for deleted when the transaction ends, and write no marker to it.
        let image = self.cluster.catalog.image();
        for (topic, indexes) in &verification.partitions {
            let partition_count = image.topic(topic).map_or(0, |topic| topic.partitions);
            if !indexes.iter().all(|index| (0..partition_count).contains(index)) {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
        }

        let id = verification.id.clone();
        let answer = self.add_or_verify(verification);
        self.cluster.as_coordinator(CoordinatorKey::TransactionalId(&id), &ConfirmedLeases::NONE, answer).await
    }

    /// The transactions of these producers that this broker coordinates.
    pub fn find_by_producers(self, producer_ids: Vec<i64>) -> BoxFuture<'a, FoundTransactions> {
        Box::pin(async move {
            let leases = &self.cluster.confirm_leases().await;
            let topic = self.cluster.catalog.image().topic(CoordinatorKind::Transaction.topic().name).cloned();
            let Some(topic) = topic else { return FoundTransactions::default() };

            // Each partition of the transaction topic needs its lease both before and during the search. If the partition moves in
            // between, the search may read stale state from its old place, while the later check sees the lease for the new one.
            let leased_partitions: Vec<_> =
                (0..topic.partitions).filter(|index| self.cluster.has_state_lease(&topic, *index, leases)).collect();
            let producer_ids = producer_ids.into_iter().collect();
            let search = self.transactions.find_by_producers(&producer_ids, |index| {
                leased_partitions.contains(&index) && self.cluster.has_state_lease(&topic, index, leases)
            });
            search.await
        })
    }

    /// Returns the partitions that do not belong to the transaction. After adding them, there are none.
    async fn add_or_verify(
        &self,
        verification: VerifyPartitionsRequest,
    ) -> Result<TransactionPartitions, ResponseError> {
        let VerifyPartitionsRequest { id, producer, partitions, add } = verification;
        if add {
            self.transactions.add_partitions(&id, producer, partitions, TRANSACTION_VERSION_2).await?;
            Ok(TransactionPartitions::new())
        } else {
            self.transactions.verify_partitions(&id, producer, &partitions).await
        }
    }
}

/// Does [`TransactionChecks::verify`] with a coordinator at another broker.
async fn verify_at_peer<G: PartialEq>(
    peers: &dyn PeerBrokers,
    address: Address,
    verification: VerifyPartitionsRequest,
    read_guard: impl Fn() -> Result<G, ResponseError>,
) -> Result<(G, TransactionPartitions), ResponseError> {
    if !verification.is_within_limits() {
        return Err(ResponseError::InvalidRequest);
    }

    for _ in 0..VERIFICATION_ATTEMPTS {
        let guard = read_guard()?;
        let missing_partitions = peers.add_or_verify(address.clone(), verification.clone()).await?;
        if read_guard()? == guard {
            return Ok((guard, missing_partitions));
        }
        // A marker arrived during the request. That need not be an error: it may have ended the previous transaction, whose
        // markers the coordinator awaits before it answers. So ask again with the new guard.
    }
    Err(ResponseError::ConcurrentTransactions)
}

/// The partition of the offsets topic that has a group's offsets.
pub fn offsets_partition(
    group: &str,
    groups: &group::GroupCoordinator,
) -> Result<TransactionPartitions, ResponseError> {
    let partition = groups.partition_for(group)?;
    let topic = Arc::from(CoordinatorKind::Group.topic().name);
    Ok(TransactionPartitions::from([(topic, [partition].into())]))
}
