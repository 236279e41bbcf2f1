//! DescribeCluster: the cluster's id, its brokers and its controller, with addresses for clients of this listener.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeClusterResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest, requests_cluster_status};
use lockgate_extensions::{CONSOLE_TAG, REGISTRY_TAG};
use lockgate_services::Services;

use super::commands;
use super::control_fields::with_result;
use super::relay::{relay, relay_field};
use crate::{RequestContext, RequestHandler};

/// Version 0 has no type and means brokers (KIP-919).
const BROKER_ENDPOINT_TYPE: i8 = 1;
const CONTROLLER_ENDPOINT_TYPE: i8 = 2;
/// Kafka's value for authorized operations that the client has not asked for.
const OPERATIONS_OMITTED: i32 = i32::MIN;

/// The error for clients that ask for controllers: this is a broker.
fn endpoint_type_error(endpoint_type: i8) -> Option<(ResponseError, String)> {
    match endpoint_type {
        BROKER_ENDPOINT_TYPE => None,
        CONTROLLER_ENDPOINT_TYPE => Some((
            ResponseError::MismatchedEndpointType,
            "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER"
                .to_owned(),
        )),
        other => Some((ResponseError::UnsupportedEndpointType, format!("Unsupported endpoint type {other}"))),
    }
}

impl RequestHandler for DescribeClusterRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeClusterResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let response = DescribeClusterResponse::default()
            .with_cluster_id(StrBytes::from_string(services.cluster.id.to_string()))
            .with_endpoint_type(BROKER_ENDPOINT_TYPE);

        // Lockgate's own requests travel in tagged fields. They get their result instead of the description.
        if let Some(field) = relay_field(&request) {
            return with_result(response, relay(&services.cluster, context, field).await);
        }
        if let Some(field) = request.unknown_tagged_fields.get(&REGISTRY_TAG) {
            let answer = services.schemas.respond_to_field(services, &context.session, field).await;
            return with_result(response, Ok(answer));
        }
        if let Some(field) = request.unknown_tagged_fields.get(&CONSOLE_TAG) {
            let answer = services.console.clone().respond_to_field(services, &context.session, field).await;
            return with_result(response, Ok(answer));
        }
        for (tag, field) in &request.unknown_tagged_fields {
            if let Some(result) = commands::respond(services, &access, &context.leases, *tag, field).await {
                return with_result(response, result);
            }
        }

        if let Some((error, message)) = endpoint_type_error(request.endpoint_type) {
            return response.with_error_code(error.code()).with_error_message(Some(message.into()));
        }

        let brokers = context.all_nodes(&services.cluster.membership).into_iter().map(|node| {
            DescribeClusterBroker::default()
                .with_broker_id(BrokerId(node.id))
                .with_host(node.host)
                .with_port(node.port)
                .with_rack(node.rack)
        });
        let operations = if request.include_cluster_authorized_operations {
            access.cluster_operations()
        } else {
            OPERATIONS_OMITTED
        };
        let response = response
            .with_controller_id(BrokerId(services.cluster.membership.controller(&context.listener)))
            .with_brokers(brokers.collect())
            .with_cluster_authorized_operations(operations);

        if requests_cluster_status(&request) {
            with_result(response, services.health_reports().cluster_status().await)
        } else {
            response
        }
    }

    fn answer_bytes(_: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let image = request.access.image();
        let fields = request.request.unknown_tagged_fields.iter();
        fields.map(|(tag, field)| commands::answer_bytes(image, *tag, field)).max().unwrap_or(0)
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> DescribeClusterResponse {
        DescribeClusterResponse::default().with_error_code(refusal.0.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_cluster_accepts_only_broker_endpoints() {
        assert_eq!(
            endpoint_type_error(DescribeClusterRequest::default().endpoint_type),
            None,
            "the default of version 0"
        );
        let error = |kind| endpoint_type_error(kind).map(|(error, _)| error);
        assert_eq!(error(2), Some(ResponseError::MismatchedEndpointType));
        for kind in [0, 3, -1] {
            assert_eq!(error(kind), Some(ResponseError::UnsupportedEndpointType), "{kind}");
        }
    }
}
