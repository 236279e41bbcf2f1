//! DeleteRecords: deletes old records by moving the log start offset.

use futures_util::{StreamExt, stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::DeleteRecordsTopic;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::CatalogImage;
use lockgate_log::store::Offset;
use lockgate_services::{Services, mirrors, schemas, topics};

use crate::{RequestContext, RequestHandler};

/// On a bucket, each deletion waits for two flushes of its shard, so many run at once and share them.
const DELETIONS_AT_ONCE_ON_BUCKET: usize = 1_024;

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
        for topic in &request.topics {
            for partition in &topic.partitions {
                deletions.push((topic.name.clone(), partition.partition_index, partition.offset));
            }
        }
        let image = access.image();
        let at_once = if services.cluster.logs.has_shared_store() { DELETIONS_AT_ONCE_ON_BUCKET } else { 1 };
        let mut results = stream::iter(deletions)
            .map(|(topic, index, before)| async move {
                delete_partition_records(services, image, &topic, index, before).await
            })
            .buffered(at_once);

        for topic in request.topics {
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let deleted = results.next().await.expect("a result for each partition");
                let resource = format!(
                    "Topic:{} partition={index} before={}",
                    topic.name.as_str(),
                    deleted.unwrap_or(partition.offset)
                );
                services.audit().log_result(&context.session, "DeleteRecords", &resource, deleted.err());

                partitions.push(match deleted {
                    Ok(low_watermark) => partition_result(index, 0).with_low_watermark(low_watermark),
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

    let checked = schemas::update_protection(services, topic.name.as_str()).await.and_then(|()| {
        schemas::check_unprotected(&services.config, &services.cluster.catalog.image(), topic, "delete records of")
    });
    let checked = checked.and_then(|()| mirrors::check_own_records(topic));
    if let Err(reason) = checked {
        // The response has no field for a message.
        tracing::warn!(reason = reason.to_string(), "records not deleted");
        return Err(ResponseError::PolicyViolation);
    }

    let partition = services.cluster.partition(topic, index).map_err(|error| error.code())?;
    partition.delete_records(before).await.map_err(|error| error.code())
}

fn partition_result(index: i32, code: i16) -> DeleteRecordsPartitionResult {
    DeleteRecordsPartitionResult::default().with_partition_index(index).with_error_code(code).with_low_watermark(-1)
}

fn topic_error(topic: &DeleteRecordsTopic, error: ResponseError) -> DeleteRecordsTopicResult {
    let partitions = topic.partitions.iter().map(|partition| partition_result(partition.partition_index, error.code()));
    DeleteRecordsTopicResult::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
}
