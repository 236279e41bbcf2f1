//! AlterShareGroupOffsets: sets start offsets of a share group without members. The response waits until they are
//! durable.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_coordinator::group::{GroupError, StartOffset};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use crate::conversions::{error_code, error_message, owned_str, requester, wire_str};
use crate::{RequestContext, RequestHandler};

impl RequestHandler for AlterShareGroupOffsetsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> AlterShareGroupOffsetsResponse {
        let AuthorizedRequest { request, denied, access, .. } = request;
        let requester = requester(&access);

        let mut responses = Vec::new();
        let mut offsets = Vec::new();
        let denied = denied.into_iter().map(|topic| (topic, Err(ResponseError::TopicAuthorizationFailed)));
        let allowed = request.topics.into_iter().map(|topic| {
            let known = access.image().topic(&topic.topic_name).ok_or(ResponseError::UnknownTopicOrPartition);
            (topic, known)
        });
        for (topic, known) in denied.chain(allowed) {
            let partitions = topic.partitions.iter().map(|partition| {
                let index = partition.partition_index;
                let checked = match known {
                    Ok(known) if (0..known.partitions).contains(&index) => {
                        offsets.push(StartOffset { topic: known.id, partition: index, offset: partition.start_offset });
                        Ok(())
                    }
                    Ok(_) => Err(ResponseError::UnknownTopicOrPartition),
                    Err(error) => Err(error),
                };
                AlterShareGroupOffsetsResponsePartition::default()
                    .with_partition_index(index)
                    .with_error_code(error_code(&checked))
                    .with_error_message(checked.err().map(error_message))
            });

            let response = AlterShareGroupOffsetsResponseTopic::default().with_partitions(partitions.collect());
            let id = known.map(|known| known.id).unwrap_or_default();
            responses.push(response.with_topic_name(topic.topic_name).with_topic_id(id));
        }

        let group = owned_str(&request.group_id);
        let altered = async {
            if !offsets.is_empty() {
                services.prepare_share_group(&group, &context.leases).await?;
            }
            let altered = services.groups.alter_share_offsets(&requester, &group, &offsets);
            services.cluster.as_coordinator(CoordinatorKey::Group(&group), &context.leases, altered).await
        };

        let topics: Vec<_> = responses.iter().map(|topic| topic.topic_name.as_str()).collect();
        let entry = services.audit().begin(
            &context.session,
            "AlterShareGroupOffsets",
            format!("Group:{group} topics={topics:?}"),
        );
        let altered = altered.await;
        entry.end(altered.as_ref().err().map(|error| error.code));

        match altered {
            Ok(()) => AlterShareGroupOffsetsResponse::default().with_responses(responses),
            Err(error) => error_response(error),
        }
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> AlterShareGroupOffsetsResponse {
        error_response(refusal.0.into())
    }
}

fn error_response(error: GroupError) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(Some(wire_str(&error.message)))
}
