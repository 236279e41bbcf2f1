//! Answers the requests of share leaders, of this broker or of a peer, as a group's coordinator or a dead letter topic's leader.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::group::GroupCoordinator;
use lockgate_log::Acks;
use lockgate_log::store::PartitionId;
use lockgate_monitoring::metrics::Metrics;
use lockgate_share_groups::leader::{SharePeerRequest, SharePeerResponse};

use crate::cluster::{ClusterServices, CoordinatorKey};
use crate::dead_letters::DeadLetters;

/// Loads and stores the state of share groups, and appends their dead letters.
#[derive(Clone, Copy)]
pub struct ShareRequests<'a> {
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) groups: &'a Arc<GroupCoordinator>,
    pub(crate) metrics: &'a Metrics,
    pub(crate) dead_letters: DeadLetters<'a>,
}

impl<'a> ShareRequests<'a> {
    pub fn answer(
        self,
        request: SharePeerRequest,
        leases: &'a ConfirmedLeases,
    ) -> BoxFuture<'a, Result<SharePeerResponse, ResponseError>> {
        Box::pin(async move {
            match request {
                SharePeerRequest::Load { group, loads } => {
                    let load = self.groups.load_share_states(&group, &loads);
                    let states = self.cluster.as_coordinator(CoordinatorKey::Group(&group), leases, load).await?;
                    Ok(SharePeerResponse::Loaded(states))
                }
                SharePeerRequest::Write { group, writes } => {
                    let write = self.groups.write_share_states(&group, writes);
                    let results = self.cluster.as_coordinator(CoordinatorKey::Group(&group), leases, write).await?;
                    Ok(SharePeerResponse::Written(results))
                }
                SharePeerRequest::DeadLetters { partition, batch } => {
                    self.append_dead_letters(partition, batch).await.map(|()| SharePeerResponse::DeadLettersStored)
                }
            }
        })
    }

    /// Stores a batch in a partition that this broker leads, as a producer with `acks=all` would.
    pub(super) async fn append_dead_letters(&self, id: PartitionId, batch: Bytes) -> Result<(), ResponseError> {
        let image = self.cluster.catalog.image();
        let topic = image.topic_by_id(id.topic).ok_or(ResponseError::UnknownTopicId)?;
        // Check that the topic still accepts dead letters.
        self.dead_letters.topic(&image, topic.name.as_str()).map_err(|_| ResponseError::InvalidTopicException)?;

        let partition = self.cluster.partition(topic, id.index).map_err(|error| error.code())?;
        // Wait if the storage applies back pressure.
        if let Some(delay) = partition.throttle(batch.len()) {
            delay.await;
        }

        let bytes = batch.len() as u64;
        let mut pending_append = partition.append(batch, Acks::All).map_err(|error| error.code())?;
        self.metrics.count_produced(topic.name.as_str(), bytes);
        pending_append.wait_until_durable().await.map_err(|error| error.code())
    }
}
