//! DescribeProducers: the producers of a partition, and the start of their open transactions.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_log::{ActiveProducer, LogError};
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;

use crate::groups::answer_size::SeenPartitions;
use crate::{RequestContext, RequestHandler};

impl RequestHandler for DescribeProducersRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeProducersResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let topics = without_repeated_partitions(&request.topics);
        let descriptions = topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|&index| {
                match active_producers(&services.cluster, context, &access, &topic.name, index) {
                    Ok(producers) => PartitionResponse::default()
                        .with_partition_index(index)
                        .with_active_producers(producers.into_iter().map(state).collect()),
                    Err(error) => partition_error(index, error.code()),
                }
            });
            topic_response(topic, partitions.collect())
        });

        let denied_topics = denied.iter().map(|topic| refuse(topic, ResponseError::TopicAuthorizationFailed));
        DescribeProducersResponse::default().with_topics(descriptions.chain(denied_topics).collect())
    }

    fn answer_bytes(services: &Services, context: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let mut producer_count = 0;
        for topic in without_repeated_partitions(&request.request.topics) {
            for index in topic.partition_indexes {
                let producers = active_producers(&services.cluster, context, &request.access, &topic.name, index);
                producer_count += producers.map_or(0, |producers| producers.len());
            }
        }
        producer_count * size_of::<ProducerState>()
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> DescribeProducersResponse {
        let topics = request.topics.iter().map(|topic| refuse(topic, refusal.0));
        DescribeProducersResponse::default().with_topics(topics.collect())
    }
}

/// Each further mention of a partition would get another copy of its producers.
fn without_repeated_partitions(topics: &[TopicRequest]) -> Vec<TopicRequest> {
    let mut topics = topics.to_vec();
    let mut seen = SeenPartitions::default();
    for topic in &mut topics {
        seen.remove_repeated(&topic.name, &mut topic.partition_indexes);
    }
    topics
}

fn active_producers(
    cluster: &ClusterServices,
    context: &RequestContext,
    access: &Access,
    topic: &str,
    index: i32,
) -> Result<Vec<ActiveProducer>, LogError> {
    let catalog_topic = access.image().topic(topic).ok_or(LogError::UnknownPartition)?;
    let producers = cluster.partition(catalog_topic, index)?.active_producers();
    cluster.check_lease(catalog_topic, index, &context.leases)?;
    producers
}

fn state(producer: ActiveProducer) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(i32::from(producer.producer_epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_seen)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.transaction_start)
}

fn refuse(topic: &TopicRequest, error: ResponseError) -> TopicResponse {
    topic_response(topic, topic.partition_indexes.iter().map(|index| partition_error(*index, error)).collect())
}

fn topic_response(topic: &TopicRequest, partitions: Vec<PartitionResponse>) -> TopicResponse {
    TopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions)
}

fn partition_error(index: i32, error: ResponseError) -> PartitionResponse {
    PartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(error.code())
        .with_error_message(Some(error.to_string().into()))
}
