//! Administrators may send a request that only one broker can answer to any broker, for example through a load balancer. The broker
//! relays it to the right one.
//!
//! Such a request is in a tagged field of DescribeCluster: the broker's id (4 bytes), the API key and version (2 bytes each), and the
//! body. The same field of the response has the body of the response. Applications ask the right broker themselves.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_auth::{ConnectionId, Session};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::limits;
use lockgate_extensions::RELAY_TAG;
use lockgate_protocol::EncodedRequest;
use lockgate_protocol::api::{APIS, ApiKey, Relay};
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;
use lockgate_services::control::{ControlError, invalid};
use lockgate_services::peers::{PeerApi, RelayedRequest, answer_peer};

use crate::dispatch::{Admission, dispatch};
use crate::records::produce::forward::{self, ForwardedWrites};
use crate::{Cost, RequestContext};

const TAG: i32 = RELAY_TAG;

pub(crate) fn relay_field(request: &DescribeClusterRequest) -> Option<Bytes> {
    request.unknown_tagged_fields.get(&TAG).cloned()
}

/// Relays the request to the broker that the field names, which may be this one. Returns the body of its response.
pub(crate) async fn relay(
    cluster: &ClusterServices,
    context: &RequestContext,
    mut field: Bytes,
) -> Result<Bytes, ControlError> {
    let short = |_| invalid(format!("tagged field {TAG} is too short for a broker id and a request"));
    let broker = field.try_get_i32().map_err(short)?;
    let api_key = field.try_get_i16().map_err(short)?;
    let version = field.try_get_i16().map_err(short)?;

    if !PeerApi::may_be_relayed(api_key) {
        return Err(invalid(format!("API key {api_key} is only for requests between brokers")));
    }
    // Allow only half of a peer message, because that message also has to carry the client's session.
    if field.len() > limits::PEER_REQUEST_BYTES / 2 {
        return Err(invalid(format!("a request of {} bytes is too large to relay to another broker", field.len())));
    }

    let not_found =
        |code| ControlError { code, reason: format!("cannot relay the request: broker {broker} not found") };
    let Some(peers) = &cluster.peers else {
        // A single broker cannot relay at all.
        return Err(not_found(ResponseError::InvalidRequest));
    };
    let Some(address) = cluster.membership.address(broker) else {
        // The broker may have left since the client read the metadata, so return an error that clients retry.
        return Err(not_found(ResponseError::BrokerNotAvailable));
    };

    let request = RelayedRequest { session: Session::clone(&context.session), api_key, version, body: field };
    let response = peers.answer(address, request).await;
    response.map_err(|error| ControlError { code: ResponseError::BrokerNotAvailable, reason: error.to_string() })
}

/// Answers the requests that other brokers send in the name of a client.
pub struct RelayedRequests {
    services: Arc<Services>,
    forwarded_writes: ForwardedWrites,
}

impl RelayedRequests {
    pub fn new(services: Arc<Services>) -> Self {
        Self { services, forwarded_writes: ForwardedWrites::default() }
    }

    /// Returns the body of the response, or why there is none.
    pub fn answer(&self, request: RelayedRequest) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            match PeerApi::from_key(request.api_key) {
                Some(PeerApi::ForwardedWrite) => self.append_forwarded(request).await,
                Some(PeerApi::ForwardedOutcome) => self.forwarded_writes.outcome(&request.body).await,
                _ => answer_relayed(Arc::clone(&self.services), request).await,
            }
        })
    }

    async fn append_forwarded(&self, request: RelayedRequest) -> Result<Bytes, String> {
        let RelayedRequest { session, body, .. } = request;
        let version = forward::KAFKAJS_PRODUCE_VERSION;
        let api = APIS.iter().find(|api| api.key == ApiKey::Produce).ok_or("Produce is not supported")?;
        let request = EncodedRequest { api, version, correlation_id: 0, client_id: None, body };
        let request = request.decode().map_err(|error| error.to_string())?;
        self.forwarded_writes.append(&self.services, &relayed_context(session, version), request).await
    }
}

/// Answers a request that came to another broker as if its client were connected to this one. Returns the body of the
/// response, or why there is none.
async fn answer_relayed(services: Arc<Services>, request: RelayedRequest) -> Result<Bytes, String> {
    if let Some(api) = PeerApi::from_key(request.api_key) {
        return answer_peer(&services, api, request).await;
    }

    let RelayedRequest { session, api_key, version, body } = request;
    let relayable_api = APIS.iter().find(|api| api.key as i16 == api_key && api.relay == Relay::Allowed);
    let Some(api) = relayable_api.filter(|api| api.supports(version)) else {
        return Err(format!("API key {api_key} version {version} cannot be relayed"));
    };

    let request = EncodedRequest { api, version, correlation_id: 0, client_id: None, body };
    let context = relayed_context(session, version);

    let admission = Admission::<()> { cost: Cost::of(&request), memory_permit: None, order: None };
    let answer = dispatch(services, context, request, admission).await.map_err(|error| error.to_string())?;
    let header_version = api.key.response_header_version(version);
    answer.response.into_body(header_version).ok_or_else(|| "a file-backed response cannot be relayed".to_owned())
}

fn relayed_context(session: Session, version: i16) -> RequestContext {
    RequestContext {
        version,
        client_id: None,
        listener: session.listener.clone(),
        session: Arc::new(session),
        connection: ConnectionId::unique(),
        activity: Arc::default(),
        // Responses to these requests have no addresses of brokers.
        advertised: Default::default(),
        leases: ConfirmedLeases::NONE,
    }
}
