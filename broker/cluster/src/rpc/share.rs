//! Requests to other brokers for share groups.

use kafka_protocol::ResponseError;
use lockgate_cluster_state::Address;
use lockgate_share_groups::leader::{SharePeerRequest, SharePeerResponse};

use super::mesh::PeerMesh;
use super::wire::WireFormat;

impl PeerMesh {
    /// Sends a share group's request to a broker. Without a response the outcome is unknown, and the error is
    /// BROKER_NOT_AVAILABLE.
    pub async fn exchange_share(
        &self,
        to: &Address,
        request: &SharePeerRequest,
    ) -> Result<SharePeerResponse, ResponseError> {
        // Like a transaction marker, the request waits for an append to become durable.
        let response = self
            .ask_within(self.timeouts().marker, to, request.encode(), |mut client, request| async move {
                client.exchange_share(request).await
            })
            .await
            .map_err(|error| no_answer(to, &error))?;

        match WireFormat::decode(response) {
            Ok(result_of_peer) => result_of_peer,
            Err(malformed) => Err(no_answer(to, &malformed)),
        }
    }
}

/// Logs why a request has no usable response, and returns the error for its caller.
fn no_answer(to: &Address, error: &dyn std::fmt::Display) -> ResponseError {
    tracing::debug!(address = %to, %error, "share request not answered");
    ResponseError::BrokerNotAvailable
}
