//! OffsetForLeaderEpoch: the end offset of a leader epoch, by which clients detect truncation.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_log::{EpochEnd, LogError, Partition};
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;

use crate::{RequestContext, RequestHandler};

/// A leader epoch that passes every epoch check, so that only a failure of the partition is reported.
const ANY_EPOCH: i32 = -1;

impl RequestHandler for OffsetForLeaderEpochRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> OffsetForLeaderEpochResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut responses: Vec<_> =
            denied.iter().map(|topic| topic_error(topic, ResponseError::TopicAuthorizationFailed)).collect();

        for topic in request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for requested in &topic.partitions {
                let end = epoch_end(&services.cluster, &context.leases, access.image(), &topic.topic, requested);
                partitions.push(match end {
                    Ok(end) => partition_response(requested.partition, 0, end),
                    Err(error) => partition_response(requested.partition, error.code(), None),
                });
            }
            responses.push(OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions));
        }
        OffsetForLeaderEpochResponse::default().with_topics(responses)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> OffsetForLeaderEpochResponse {
        let topics = request.topics.iter().map(|topic| topic_error(topic, refusal.0));
        OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
    }
}

/// Returns `Ok(None)` if the partition does not know the end of the requested epoch.
fn epoch_end(
    cluster: &ClusterServices,
    leases: &ConfirmedLeases,
    image: &CatalogImage,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<Option<EpochEnd>, ResponseError> {
    let topic = image.topic(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let partition = cluster.partition(topic, requested.partition).map_err(|error| error.code())?;
    let end = epoch_end_in(&partition, requested);
    // If the lease is lost, its error replaces the result of the lookup, even if that is an error too.
    cluster.check_lease(topic, requested.partition, leases).and(end).map_err(|error| error.code())
}

fn epoch_end_in(partition: &Partition, requested: &OffsetForLeaderPartition) -> Result<Option<EpochEnd>, LogError> {
    partition.check_epoch(requested.current_leader_epoch)?;

    let end = partition.epoch_end(requested.leader_epoch);
    if end.is_none() {
        // A partition that has just failed has no epochs. Clients would take that for a truncated log, so they get its error.
        partition.check_epoch(ANY_EPOCH)?;
    }
    Ok(end)
}

fn partition_response(partition: i32, error_code: i16, end: Option<EpochEnd>) -> EpochEndOffset {
    let end = end.unwrap_or(EpochEnd { leader_epoch: -1, end_offset: -1 });
    EpochEndOffset::default()
        .with_partition(partition)
        .with_error_code(error_code)
        .with_leader_epoch(end.leader_epoch)
        .with_end_offset(end.end_offset)
}

fn topic_error(topic: &OffsetForLeaderTopic, error: ResponseError) -> OffsetForLeaderTopicResult {
    let partitions =
        topic.partitions.iter().map(|partition| partition_response(partition.partition, error.code(), None));
    OffsetForLeaderTopicResult::default().with_topic(topic.topic.clone()).with_partitions(partitions.collect())
}
