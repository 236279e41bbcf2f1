//! DeleteRecords: deletes old records by moving the log start offset.

use std::collections::HashSet;

use futures_util::{StreamExt, stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::DeleteRecordsTopic;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse, TopicName};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_log::store::Offset;
use lockgate_services::topics::TopicError;
use lockgate_services::{Services, mirrors, schemas, topics};

use crate::{RequestContext, RequestHandler};

/// On a bucket, each deletion waits for two flushes of its shard. Deletions that run at once share these flushes.
const DELETIONS_AT_ONCE_ON_BUCKET: usize = 1_024;

struct Deletion {
    topic: TopicName,
    index: i32,
    before: Offset,
    /// Each deletion waits for the disk or the bucket, so a request may name a partition only once.
    is_repeated: bool,
}

impl RequestHandler for DeleteRecordsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DeleteRecordsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let mut responses: Vec<_> =
            denied.iter().map(|topic| topic_error(topic, ResponseError::TopicAuthorizationFailed)).collect();

        let mut deletions = Vec::new();
        let mut named = HashSet::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                deletions.push(Deletion {
                    topic: topic.name.clone(),
                    index: partition.partition_index,
                    before: partition.offset,
                    is_repeated: !named.insert((topic.name.clone(), partition.partition_index)),
                });
            }
        }

        let image = access.image();
        let at_once = if services.cluster.logs.has_shared_store() { DELETIONS_AT_ONCE_ON_BUCKET } else { 1 };
        let mut results = stream::iter(deletions)
            .map(|Deletion { topic, index, before, is_repeated }| async move {
                if is_repeated {
                    return Err(ResponseError::InvalidRequest);
                }
                delete_partition_records(services, image, &topic, index, before).await
            })
            .buffered(at_once);

        // `buffered` keeps the order, so the results arrive in the order of the request's partitions.
        for topic in request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let result = results.next().await.expect("a result for each partition");

                // The audit log gets the new log start offset, or after a failure the requested offset.
                let before = result.unwrap_or(partition.offset);
                let resource = format!("Topic:{} partition={index} before={before}", topic.name.as_str());
                services.audit().log_result(&context.session, "DeleteRecords", &resource, result.err());

                partitions.push(match result {
                    Ok(log_start) => DeleteRecordsPartitionResult::default()
                        .with_partition_index(index)
                        .with_low_watermark(log_start),
                    Err(error) => partition_result(index, error.code()),
                });
            }
            responses.push(DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions));
        }
        DeleteRecordsResponse::default().with_topics(responses)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> DeleteRecordsResponse {
        let topics = request.topics.iter().map(|topic| topic_error(topic, refusal.0));
        DeleteRecordsResponse::default().with_topics(topics.collect())
    }
}

/// Deletes the records before an offset, and returns the new log start offset.
async fn delete_partition_records(
    services: &Services,
    image: &CatalogImage,
    topic: &str,
    index: i32,
    before: Offset,
) -> Result<Offset, ResponseError> {
    if topics::is_internal(topic) {
        return Err(ResponseError::PolicyViolation);
    }
    let topic = image.topic(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;

    if let Err(reason) = check_unprotected(services, topic).await {
        // The response has no field for a message, so the reason goes to the log.
        tracing::warn!(reason = reason.to_string(), "records not deleted");
        return Err(ResponseError::PolicyViolation);
    }

    let partition = services.cluster.partition(topic, index).map_err(|error| error.code())?;
    partition.delete_records(before).await.map_err(|error| error.code())
}

/// Refuses topics that belong to the schema registry or to a mirror.
async fn check_unprotected(services: &Services, topic: &Topic) -> Result<(), TopicError> {
    schemas::update_protection(services, topic.name.as_str()).await?;
    schemas::check_unprotected(&services.config, &services.cluster.catalog.image(), topic, "delete records of")?;
    mirrors::check_own_records(topic)
}

/// The result of a failed deletion. Its low watermark, which is Kafka's name for the log start offset, is unknown.
fn partition_result(index: i32, code: i16) -> DeleteRecordsPartitionResult {
    DeleteRecordsPartitionResult::default().with_partition_index(index).with_error_code(code).with_low_watermark(-1)
}

fn topic_error(topic: &DeleteRecordsTopic, error: ResponseError) -> DeleteRecordsTopicResult {
    let partitions = topic.partitions.iter().map(|partition| partition_result(partition.partition_index, error.code()));
    DeleteRecordsTopicResult::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
}
