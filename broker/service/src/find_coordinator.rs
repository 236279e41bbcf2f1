//! FindCoordinator: the coordinator of a group or transactional id, which is the leader of the partition with its state.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_cluster_state::view::Node;
use lockgate_coordinator::CoordinatorKind;

use super::cluster::CoordinatorKey;
use super::{RequestContext, RequestHandler, Services};

/// First version with several keys.
const BATCHED: i16 = 4;

impl RequestHandler for FindCoordinatorRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> FindCoordinatorResponse {
        let (request, denied, _) = request.into_parts();
        let found = |key: StrBytes| {
            let Some(kind) = CoordinatorKind::from_key_type(request.key_type) else {
                return coordinator_error(key, ResponseError::InvalidRequest);
            };
            match coordinator_node(services, context, CoordinatorKey::new(kind, &key)) {
                Some(node) => Coordinator::default()
                    .with_node_id(BrokerId(node.id))
                    .with_host(node.host)
                    .with_port(node.port)
                    .with_key(key),
                None => coordinator_error(key, ResponseError::CoordinatorNotAvailable),
            }
        };
        if context.version < BATCHED {
            return unbatched_response(found(request.key));
        }
        let refused = denied.into_iter().map(|(key, error)| coordinator_error(key, error));
        let coordinators = request.coordinator_keys.into_iter().map(found).chain(refused).collect();
        FindCoordinatorResponse::default().with_coordinators(coordinators)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> FindCoordinatorResponse {
        if context.version < BATCHED {
            return unbatched_response(coordinator_error(request.key.clone(), refusal.0));
        }
        let coordinators = request.coordinator_keys.iter().map(|key| coordinator_error(key.clone(), refusal.0));
        FindCoordinatorResponse::default().with_coordinators(coordinators.collect())
    }
}

fn coordinator_node(
    services: &Services,
    context: &RequestContext,
    coordinator_key: CoordinatorKey<'_>,
) -> Option<Node> {
    let leader = services.cluster.coordinator_of(coordinator_key)?;
    services.cluster.membership.node(leader.id, &context.listener, &context.advertised)
}

fn coordinator_error(key: StrBytes, error: ResponseError) -> Coordinator {
    Coordinator::default()
        .with_key(key)
        .with_node_id(BrokerId(-1))
        .with_port(-1)
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(error.to_string())))
}

/// The response of versions before `BATCHED`.
fn unbatched_response(found: Coordinator) -> FindCoordinatorResponse {
    FindCoordinatorResponse::default()
        .with_error_code(found.error_code)
        .with_error_message(found.error_message)
        .with_node_id(found.node_id)
        .with_host(found.host)
        .with_port(found.port)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::{Encodable, Message};

    use super::*;

    #[test]
    fn coordinator_errors_fit_every_version() {
        let versions = FindCoordinatorRequest::VERSIONS;
        for version in versions.min..=versions.max {
            let refused = coordinator_error(StrBytes::from_static_str("g"), ResponseError::GroupAuthorizationFailed);
            let response = match version < BATCHED {
                true => unbatched_response(refused),
                false => FindCoordinatorResponse::default().with_coordinators(vec![refused]),
            };
            response.encode(&mut BytesMut::new(), version).expect("a refusal");
        }
    }
}
