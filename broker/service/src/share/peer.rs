//! What the leader of a partition asks of a share group's coordinator and of the leader of a dead letter topic.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_coordinator::group::{LoadedShareState, ShareStateLoad, ShareStateWrite};
use lockgate_storage::store::PartitionId;

use crate::cluster::CoordinatorKey;
use crate::{LeaderLocation, Services};

#[derive(Clone, Debug, PartialEq)]
pub enum SharePeerRequest {
    Load { group: Arc<str>, loads: Vec<ShareStateLoad> },
    Write { group: Arc<str>, writes: Vec<ShareStateWrite> },
    DeadLetters { partition: PartitionId, batch: Bytes },
}

/// One result for each partition of the request, in its order.
#[derive(Clone, Debug, PartialEq)]
pub enum SharePeerResponse {
    Loaded(Vec<Result<LoadedShareState, ResponseError>>),
    Written(Vec<Result<(), ResponseError>>),
    DeadLettersStored,
}

impl Services {
    pub fn answer_share_request(
        &self,
        request: SharePeerRequest,
    ) -> BoxFuture<'_, Result<SharePeerResponse, ResponseError>> {
        Box::pin(async move {
            match request {
                SharePeerRequest::Load { group, loads } => {
                    let load = self.groups.load_share_states(&group, &loads);
                    self.cluster
                        .as_coordinator(CoordinatorKey::Group(&group), load)
                        .await
                        .map(SharePeerResponse::Loaded)
                }
                SharePeerRequest::Write { group, writes } => {
                    let write = self.groups.write_share_states(&group, writes);
                    let written = self.cluster.as_coordinator(CoordinatorKey::Group(&group), write).await;
                    written.map(SharePeerResponse::Written)
                }
                SharePeerRequest::DeadLetters { partition, batch } => {
                    self.append_dead_letters(partition, batch).await.map(|()| SharePeerResponse::DeadLettersStored)
                }
            }
        })
    }
}

/// Whether the coordinator would answer the same again. After other errors the request may have had its effect.
pub(super) fn is_refusal(error: ResponseError) -> bool {
    use ResponseError::{FencedLeaderEpoch, FencedStateEpoch, GroupIdNotFound, InvalidRequest};
    matches!(error, FencedLeaderEpoch | FencedStateEpoch | GroupIdNotFound | InvalidRequest)
}

pub(super) async fn load_states(
    services: &Services,
    group: Arc<str>,
    loads: Vec<ShareStateLoad>,
) -> Result<Vec<Result<LoadedShareState, ResponseError>>, ResponseError> {
    // Brokers of earlier releases do not know the request.
    if !services.cluster.catalog.image().has_format_8 {
        return Err(ResponseError::GroupIdNotFound);
    }
    let count = loads.len();
    match ask_coordinator(services, &group, SharePeerRequest::Load { group: group.clone(), loads }).await? {
        SharePeerResponse::Loaded(results) if results.len() == count => Ok(results),
        _ => Err(ResponseError::CoordinatorNotAvailable),
    }
}

pub(super) async fn write_states(
    services: &Services,
    group: Arc<str>,
    writes: Vec<ShareStateWrite>,
) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
    let count = writes.len();
    match ask_coordinator(services, &group, SharePeerRequest::Write { group: group.clone(), writes }).await? {
        SharePeerResponse::Written(results) if results.len() == count => Ok(results),
        _ => Err(ResponseError::CoordinatorNotAvailable),
    }
}

async fn ask_coordinator(
    services: &Services,
    group: &str,
    request: SharePeerRequest,
) -> Result<SharePeerResponse, ResponseError> {
    match (services.cluster.coordinator_location(CoordinatorKey::Group(group)), &services.cluster.peers) {
        (LeaderLocation::ThisBroker, _) => services.answer_share_request(request).await,
        (LeaderLocation::Peer(address), Some(peers)) => peers.exchange_share(address, request).await,
        _ => Err(ResponseError::CoordinatorNotAvailable),
    }
}
