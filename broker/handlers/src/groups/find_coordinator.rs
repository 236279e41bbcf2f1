//! FindCoordinator: the coordinator of a group or transactional id, which is the leader of the partition with its state.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_cluster_state::view::Node;
use lockgate_coordinator::CoordinatorKind;
use lockgate_services::Services;
use lockgate_services::cluster::{ClusterServices, CoordinatorKey};

use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_BATCHING: i16 = 4;
/// The key type with which a client asks for the coordinator of one partition of a share group.
const SHARE_KEY_TYPE: i8 = 2;
const FIRST_VERSION_WITH_SHARE_KEYS: i16 = 6;

impl RequestHandler for FindCoordinatorRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> FindCoordinatorResponse {
        let AuthorizedRequest { request, denied, .. } = request;
        let find_key = |key| find(&services.cluster, context, request.key_type, key);
        if context.version < FIRST_VERSION_WITH_BATCHING {
            return unbatched_response(find_key(request.key));
        }

        let denied_results = denied.into_iter().map(|(key, error)| coordinator_error(key, error));
        let coordinators = request.coordinator_keys.into_iter().map(find_key).chain(denied_results).collect();
        FindCoordinatorResponse::default().with_coordinators(coordinators)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> FindCoordinatorResponse {
        if context.version < FIRST_VERSION_WITH_BATCHING {
            return unbatched_response(coordinator_error(request.key.clone(), refusal.0));
        }
        let coordinators = request.coordinator_keys.iter().map(|key| coordinator_error(key.clone(), refusal.0));
        FindCoordinatorResponse::default().with_coordinators(coordinators.collect())
    }
}

fn find(cluster: &ClusterServices, context: &RequestContext, key_type: i8, key: StrBytes) -> Coordinator {
    let coordinator_key = match key_type {
        SHARE_KEY_TYPE if context.version >= FIRST_VERSION_WITH_SHARE_KEYS => {
            group_of_share_key(&key).map(CoordinatorKey::Group)
        }
        other => CoordinatorKind::from_key_type(other).map(|kind| CoordinatorKey::new(kind, &key)),
    };
    let Some(coordinator_key) = coordinator_key else {
        return coordinator_error(key, ResponseError::InvalidRequest);
    };

    match coordinator_node(cluster, context, coordinator_key) {
        Some(node) => Coordinator::default()
            .with_node_id(BrokerId(node.id))
            .with_host(node.host)
            .with_port(node.port)
            .with_key(key),
        None => coordinator_error(key, ResponseError::CoordinatorNotAvailable),
    }
}

/// Returns the group in a key of the form `group:topic id:partition`, or `None` if the key is malformed.
/// Only the group matters, because its coordinator stores the state of all its partitions.
fn group_of_share_key(key: &str) -> Option<&str> {
    let (rest, partition) = key.rsplit_once(':')?;
    let (group, topic) = rest.rsplit_once(':')?;
    let is_topic_id = BASE64_URL_SAFE_NO_PAD.decode(topic).is_ok_and(|id| uuid::Uuid::from_slice(&id).is_ok());
    let is_valid = is_topic_id && partition.parse::<i32>().is_ok() && !group.trim().is_empty();
    is_valid.then_some(group)
}

fn coordinator_node(
    cluster: &ClusterServices,
    context: &RequestContext,
    coordinator_key: CoordinatorKey<'_>,
) -> Option<Node> {
    let leader = cluster.coordinator_of(coordinator_key)?;
    context.node(&cluster.membership, leader.id)
}

fn coordinator_error(key: StrBytes, error: ResponseError) -> Coordinator {
    Coordinator::default()
        .with_key(key)
        .with_node_id(BrokerId(-1))
        .with_port(-1)
        .with_error_code(error.code())
        .with_error_message(Some(error.to_string().into()))
}

fn unbatched_response(coordinator: Coordinator) -> FindCoordinatorResponse {
    FindCoordinatorResponse::default()
        .with_error_code(coordinator.error_code)
        .with_error_message(coordinator.error_message)
        .with_node_id(coordinator.node_id)
        .with_host(coordinator.host)
        .with_port(coordinator.port)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::{Encodable, Message};

    use super::*;

    #[test]
    fn share_key_names_its_group() {
        assert_eq!(group_of_share_key("a:b:AAAAAAAAAAAAAAAAAAAAAQ:3"), Some("a:b"));
        for invalid in ["g", "g:topic:3", "g:AAAAAAAAAAAAAAAAAAAAAQ:x", ":AAAAAAAAAAAAAAAAAAAAAQ:3"] {
            assert_eq!(group_of_share_key(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn coordinator_errors_fit_every_version() {
        let versions = FindCoordinatorRequest::VERSIONS;
        for version in versions.min..=versions.max {
            let refused = coordinator_error(StrBytes::from_static_str("g"), ResponseError::GroupAuthorizationFailed);
            let response = if version < FIRST_VERSION_WITH_BATCHING {
                unbatched_response(refused)
            } else {
                FindCoordinatorResponse::default().with_coordinators(vec![refused])
            };
            response.encode(&mut BytesMut::new(), version).expect("a refusal");
        }
    }
}
