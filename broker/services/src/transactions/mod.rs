//! What requests about transactions share: verification with the coordinator of a transactional id, at this broker or a peer.

mod markers;
mod producer_ids;

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::group;
use lockgate_coordinator::txn::{
    FoundTransactions, TRANSACTION_VERSION_2, TransactionPartitions, VerifyPartitionsRequest,
};

pub use self::markers::{ClusterMarkerWriter, LocalMarkerWriter};
pub use self::producer_ids::ProducerIdAllocator;
use crate::Services;
use crate::cluster::{CoordinatorKey, LeaderLocation};

/// How often a coordinator at a peer is asked again because an earlier transaction ended here meanwhile.
const VERIFICATION_ATTEMPTS: usize = 3;

impl Services {
    /// Asks the coordinator of a transactional id which partitions do not belong to the transaction.
    ///
    /// Also returns the value that `guard` had before the coordinator answered, and after all earlier transactions had ended.
    /// An append with that guard fails if the transaction ends in between.
    pub async fn verify_transaction<G: PartialEq>(
        &self,
        verification: VerifyPartitionsRequest,
        leases: &ConfirmedLeases,
        guard: impl Fn() -> Result<G, ResponseError>,
    ) -> Result<(G, TransactionPartitions), ResponseError> {
        let coordinator = self.cluster.coordinator_location(CoordinatorKey::TransactionalId(&verification.id));
        match (coordinator, &self.cluster.peers) {
            (LeaderLocation::ThisBroker, _) => {
                let id = verification.id.clone();
                let answer = async {
                    self.transactions.wait_for_completion(&verification.id).await?;
                    let guard = guard()?;
                    Ok((guard, self.add_or_verify(verification).await?))
                };
                self.cluster.as_coordinator(CoordinatorKey::TransactionalId(&id), leases, answer).await
            }
            (LeaderLocation::Peer(address), Some(peers)) => {
                if !verification.is_within_limits() {
                    return Err(ResponseError::InvalidRequest);
                }

                for _ in 0..VERIFICATION_ATTEMPTS {
                    let before = guard()?;
                    let missing = peers.add_or_verify(address.clone(), verification.clone()).await?;
                    // An end that arrives meanwhile may belong to the previous transaction: the coordinator waited for it.
                    if guard()? == before {
                        return Ok((before, missing));
                    }
                }
                Err(ResponseError::ConcurrentTransactions)
            }
            (LeaderLocation::Peer(_) | LeaderLocation::Unavailable, _) => Err(ResponseError::CoordinatorNotAvailable),
        }
    }

    /// Answers the request of a peer.
    pub async fn verify_transaction_for_peer(
        &self,
        verification: VerifyPartitionsRequest,
    ) -> Result<TransactionPartitions, ResponseError> {
        // A partition that this broker's catalog does not have yet would count as deleted when the transaction ends.
        let image = self.cluster.catalog.image();
        for (topic, indexes) in &verification.partitions {
            let known = image.topic(topic).map_or(0, |topic| topic.partitions);
            if !indexes.iter().all(|index| (0..known).contains(index)) {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
        }

        let id = verification.id.clone();
        let answer = self.add_or_verify(verification);
        self.cluster.as_coordinator(CoordinatorKey::TransactionalId(&id), &ConfirmedLeases::NONE, answer).await
    }

    /// The transactions of these producers that this broker coordinates.
    pub async fn find_transactions(&self, producer_ids: Vec<i64>) -> FoundTransactions {
        let leases = &self.cluster.confirm_leases().await;
        let topic = self.cluster.catalog.image().topic(CoordinatorKind::Transaction.topic().name).cloned();
        let Some(topic) = topic else { return FoundTransactions::default() };

        // The leases are checked before the search too, because a state may be from the shard that its partition has just left.
        let leased: Vec<_> =
            (0..topic.partitions).filter(|index| self.cluster.has_state_lease(&topic, *index, leases)).collect();
        let has_lease = |index| leased.contains(&index) && self.cluster.has_state_lease(&topic, index, leases);
        self.transactions.find_by_producers(&producer_ids.into_iter().collect(), has_lease).await
    }

    async fn add_or_verify(
        &self,
        verification: VerifyPartitionsRequest,
    ) -> Result<TransactionPartitions, ResponseError> {
        let VerifyPartitionsRequest { id, producer, partitions, add } = verification;
        if add {
            let added = self.transactions.add_partitions(&id, producer, partitions, TRANSACTION_VERSION_2).await;
            added.map(|()| TransactionPartitions::new())
        } else {
            self.transactions.verify_partitions(&id, producer, &partitions).await
        }
    }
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
