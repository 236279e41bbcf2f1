//! Writes the markers that end transactions: to partitions of this broker, or through the peers that lead the others.
//!
//! Transactions store topic names. A topic can be deleted and recreated while the deleted one can still be restored, so markers
//! also go to the former topics of a name, each addressed by its id.
//!
//! A marker starts at [`ClusterMarkerWriter::write_to_leader`], and takes one of two ways to [`LocalMarkerWriter::try_write`]:
//!
//! | The partition's leader | Way                           | If the partition was deleted |
//! |------------------------|-------------------------------|------------------------------|
//! | This broker            | `write_locally`               | The marker counts as written |
//! | A peer                 | `write_for_peer` at that peer | The coordinator retries      |

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_catalog::retained::parse_id_alias;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_cluster_state::Address;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::group;
use lockgate_coordinator::txn::{MarkerOutcome, MarkerRequest, MarkerWriter};
use lockgate_log::{ActiveProducer, EndMarker, LogError, Partition};
use uuid::Uuid;

use crate::cluster::{ClusterServices, LeaderLocation};

/// How often the leader of a partition is looked up while a peer does not answer.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Writes markers to the partitions of this broker.
#[derive(Clone)]
pub struct LocalMarkerWriter {
    pub cluster: ClusterServices,
    pub groups: Arc<group::GroupCoordinator>,
}

impl LocalMarkerWriter {
    /// Appends the marker to a partition of this broker, and waits until it is durable.
    pub async fn try_write(&self, topic_name: &str, index: i32, marker: EndMarker) -> Result<(), LogError> {
        let is_offsets_topic = matches!(CoordinatorKind::from_topic(topic_name), Some(CoordinatorKind::Group));
        if is_offsets_topic {
            // The marker also commits or drops the transaction's pending offsets.
            return self.groups.end_transaction(index, marker).await;
        }

        let image = self.cluster.catalog.image();
        let is_former_topic = parse_id_alias(topic_name).is_some();
        let Some(topic) = find_topic(&image, topic_name, index) else {
            return Err(self.missing_partition_error(topic_name, index).await);
        };
        let partition = self.local_partition(topic, index)?;

        if is_former_topic && !self.may_need_marker(&partition, topic, index, marker.producer_id)? {
            // That answer counts only if this broker still leads the partition, which `confirm_lease` checks.
            return self.cluster.confirm_lease(topic, index).await;
        }

        partition.append_marker(marker)?.wait_until_durable().await
    }

    /// Whether the producer may have an open transaction in this partition of a former topic. If not, it wrote to another topic of
    /// the same name.
    fn may_need_marker(
        &self,
        partition: &Partition,
        topic: &Topic,
        index: i32,
        producer_id: i64,
    ) -> Result<bool, LogError> {
        // Unlike `local_partition`, this lookup fails if the partition has been moved, so that the open log is the wrong one.
        let bounds = self.cluster.partition(topic, index)?.bounds();
        let has_pending_records = bounds.last_stable != bounds.log_end;
        Ok(has_pending_records || has_open_transaction(&partition.active_producers()?, producer_id))
    }

    /// Finds the open log of a partition that the catalog has.
    fn local_partition(&self, topic: &Topic, index: i32) -> Result<Arc<Partition>, LogError> {
        match self.cluster.logs.get(topic.partition_id(index)) {
            // The partition exists and still needs the marker, but a peer leads it, or this broker is still opening it.
            Err(LogError::UnknownPartition) if !self.cluster.membership.is_single_broker() => Err(LogError::NotLeader),
            result => result,
        }
    }

    /// The error for a partition that the catalog does not have: `UnknownPartition` if the catalog is up to date, which proves the
    /// deletion. Otherwise it is `NotLeader`, so that the coordinator retries.
    async fn missing_partition_error(&self, topic: &str, index: i32) -> LogError {
        let is_current = self.cluster.membership.confirm_catalog().await && self.cluster.catalog.is_usable();
        if !is_current {
            return LogError::NotLeader;
        }

        // The partition may have appeared in the catalog during the wait.
        let is_still_missing = find_topic(&self.cluster.catalog.image(), topic, index).is_none();
        if is_still_missing { LogError::UnknownPartition } else { LogError::NotLeader }
    }

    /// Like [`Self::try_write`], with the result translated for the coordinator. A deleted partition gives `if_deleted`.
    async fn write(&self, topic: &str, partition: i32, marker: EndMarker, if_deleted: MarkerOutcome) -> MarkerOutcome {
        match self.try_write(topic, partition, marker).await {
            Ok(()) => MarkerOutcome::Written,
            Err(LogError::UnknownPartition) => if_deleted,
            Err(LogError::Refused { code, message }) => {
                let producer_id = marker.producer_id;
                tracing::warn!(topic, partition, producer_id, %code, message, "transaction marker refused");
                match code {
                    ResponseError::InvalidProducerEpoch | ResponseError::TransactionCoordinatorFenced => {
                        MarkerOutcome::Fenced
                    }
                    _ => MarkerOutcome::Retry,
                }
            }
            Err(error) => {
                tracing::debug!(topic, partition, %error, "transaction marker not written: the coordinator retries");
                MarkerOutcome::Retry
            }
        }
    }

    /// Writes a marker for a coordinator at a peer. For a deleted partition the peer retries, until its own catalog shows the deletion.
    pub async fn write_for_peer(&self, marker_request: MarkerRequest) -> MarkerOutcome {
        let MarkerRequest { topic, partition, marker } = marker_request;
        self.write(&topic, partition, marker, MarkerOutcome::Retry).await
    }

    fn leader_location(&self, topic: &str, partition: i32) -> LeaderLocation {
        let image = self.cluster.catalog.image();
        match find_topic(&image, topic, partition) {
            Some(topic) => self.cluster.leader_location(topic, partition),
            // `try_write` decides whether the partition was deleted.
            None => LeaderLocation::ThisBroker,
        }
    }
}

fn has_open_transaction(producers: &[ActiveProducer], producer_id: i64) -> bool {
    // `transaction_start` is an offset, which is negative without an open transaction.
    producers.iter().any(|producer| producer.producer_id == producer_id && producer.transaction_start >= 0)
}

/// The topic with this name or alias, if it has the partition.
fn find_topic<'a>(image: &'a CatalogImage, name: &str, partition: i32) -> Option<&'a Arc<Topic>> {
    let topic = match parse_id_alias(name) {
        Some(id) => image.stored_topic(id),
        None => image.topic(name),
    };
    topic.filter(|topic| (0..topic.partitions).contains(&partition))
}

/// Writes markers to the leaders of their partitions, wherever they are.
pub struct ClusterMarkerWriter {
    local: LocalMarkerWriter,
    /// Each marker carries this count as its `attempt`, so that the peer can refuse a delayed copy of an earlier attempt.
    markers_sent_to_peers: AtomicU64,
}

impl ClusterMarkerWriter {
    pub fn new(local: LocalMarkerWriter) -> Self {
        Self { local, markers_sent_to_peers: AtomicU64::new(0) }
    }

    async fn write_to_leader(&self, topic: &str, partition: i32, marker: EndMarker) -> MarkerOutcome {
        let Some(peers) = &self.local.cluster.peers else {
            return self.write_locally(topic, partition, marker).await;
        };

        match self.local.leader_location(topic, partition) {
            LeaderLocation::Peer(address) => {
                let attempt = self.markers_sent_to_peers.fetch_add(1, Ordering::Relaxed) + 1;
                let marker = EndMarker { attempt, ..marker };
                let marker_request = MarkerRequest { topic: topic.into(), partition, marker };
                tokio::select! {
                    outcome = peers.write_marker(address.clone(), marker_request) => outcome,
                    () = self.leader_moved(topic, partition, &address) => MarkerOutcome::Retry,
                }
            }
            LeaderLocation::ThisBroker => self.write_locally(topic, partition, marker).await,
            LeaderLocation::Unavailable => MarkerOutcome::Retry,
        }
    }

    /// Writes to a partition of this broker. A deleted partition needs no marker, so it counts as written.
    async fn write_locally(&self, topic: &str, partition: i32, marker: EndMarker) -> MarkerOutcome {
        self.local.write(topic, partition, marker, MarkerOutcome::Written).await
    }

    /// Waits until the peer no longer leads the partition. This ends the wait for a failed leader, which may never answer.
    async fn leader_moved(&self, topic: &str, partition: i32, address: &Address) {
        while self.local.leader_location(topic, partition) == LeaderLocation::Peer(address.clone()) {
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        }
    }
}

impl MarkerWriter for ClusterMarkerWriter {
    /// Returns false if the coordinator has to retry.
    fn write<'a>(&'a self, topic: &'a str, partition: i32, marker: EndMarker) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            match self.write_to_leader(topic, partition, marker).await {
                // A fenced marker has an outdated epoch, and must never be written.
                MarkerOutcome::Written | MarkerOutcome::Fenced => true,
                MarkerOutcome::Retry => false,
            }
        })
    }

    fn former_topics(&self, name: &str) -> Vec<(Uuid, i64)> {
        self.local.cluster.catalog.image().former_topics(name).collect()
    }
}
