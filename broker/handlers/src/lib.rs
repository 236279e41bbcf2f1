//! Handlers of Kafka's requests, one file per API: an authorized request in, its response out.
//!
//! They know the versions of requests, but no sockets. The state that they work on is in [`lockgate_services`].

mod client_errors;
mod cluster;
mod conversions;
mod cost;
mod dispatch;
mod groups;
mod limits;
mod records;
mod security;
#[cfg(test)]
mod tests;
mod topics;
mod transactions;

use std::sync::Arc;

use kafka_protocol::protocol::{Request, StrBytes};
use lockgate_auth::quota::QuotaClient;
use lockgate_auth::{AuthorizationError, AuthorizeRequest, AuthorizedRequest, ConnectionId, Session};
use lockgate_cluster_state::view::{ConfirmedLeases, Membership, Node};
use lockgate_services::Services;
use lockgate_services::clients::activity::ClientActivity;

pub use self::client_errors::topic_name;
pub use self::cluster::api_versions::{api_versions, check_expected_broker};
pub use self::cluster::relay::RelayedRequests;
pub use self::cost::Cost;
pub use self::dispatch::{Admission, ThrottledResponse, dispatch};
pub use self::records::fetch::fetch;
pub use self::records::produce::forward::{is_from_kafkajs, produce_or_forward};
pub use self::records::produce::{PendingProduce, ProduceProgress, produce};

/// Where clients are told to reach a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdvertisedAddress {
    pub host: StrBytes,
    pub port: i32,
}

/// The version, client and listener of a request.
#[derive(Clone, Debug)]
pub struct RequestContext {
    pub version: i16,
    pub client_id: Option<StrBytes>,
    pub session: Arc<Session>,
    pub connection: ConnectionId,
    pub activity: Arc<ClientActivity>,
    pub listener: Arc<str>,
    pub advertised: AdvertisedAddress,
    /// The proof that this broker still owned its shards when the request arrived. [`dispatch()`] or its caller fills it in.
    pub leases: ConfirmedLeases,
}

impl RequestContext {
    /// Copies the client id out of the request's buffer, so that a context that waits does not keep the whole buffer in memory.
    pub fn detach(&mut self) {
        self.client_id = self.client_id.as_ref().map(|id| StrBytes::from_string(id.to_string()));
    }

    /// The client whose quotas apply.
    pub fn client(&self) -> QuotaClient<'_> {
        QuotaClient::new(&self.session, self.client_id.as_deref())
    }

    /// Returns the addresses of these brokers for clients of this listener, each broker once.
    fn nodes(&self, membership: &Membership, mut ids: Vec<i32>) -> Vec<Node> {
        ids.sort_unstable();
        ids.dedup();
        ids.into_iter().filter_map(|id| self.node(membership, id)).collect()
    }

    fn node(&self, membership: &Membership, id: i32) -> Option<Node> {
        membership.node(id, &self.listener, &(self.advertised.host.clone(), self.advertised.port))
    }

    fn all_nodes(&self, membership: &Membership) -> Vec<Node> {
        membership.nodes(&self.listener, &(self.advertised.host.clone(), self.advertised.port))
    }
}

/// Handles the requests of one API.
pub trait RequestHandler: AuthorizeRequest + Request<Response: Send + Sync + 'static> {
    /// Answers a request that has passed authorization. `request.denied` reports the parts, such as topics, that the client may
    /// not access; the handler answers those with errors.
    fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> impl Future<Output = Self::Response> + Send;

    /// The memory that the answer will take, as far as it grows with the catalog and not just with the request (bytes). The handler
    /// runs only once that much is reserved, and not at all if it is above the limit. This has to take less time than the handler.
    fn answer_bytes(_services: &Services, _context: &RequestContext, _request: &AuthorizedRequest<Self>) -> usize {
        0
    }

    /// The response to a request that is refused as a whole.
    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> Self::Response;
}
