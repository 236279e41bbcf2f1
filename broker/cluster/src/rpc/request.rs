//! Sends one request to another broker, with a time limit.

use std::time::Duration;

use lockgate_cluster_state::Address;
use tokio::time::{Instant, timeout_at};
use tonic::{Response, Status};

use super::PeerError;
use super::connection::{PeerConnection, PeerLink, was_not_sent};
use super::mesh::{PeerMesh, RemoteBroker, failed, timeout_text};
use super::wire::proto::cluster_client::ClusterClient;

pub(super) type Client = ClusterClient<PeerConnection>;

impl PeerMesh {
    /// Sends a request with the default time limit. `call` chooses the gRPC method.
    pub(super) async fn ask<R: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        to: &Address,
        request: R,
        call: impl Fn(Client, R) -> F,
    ) -> Result<T, PeerError> {
        self.ask_within(self.timeouts().ask, to, request, call).await
    }

    /// Like [`Self::ask`], with a time limit of the caller's choice.
    pub(super) async fn ask_within<R: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        time_limit: Duration,
        to: &Address,
        request: R,
        call: impl Fn(Client, R) -> F,
    ) -> Result<T, PeerError> {
        self.ask_over(|peer| &peer.requests, time_limit, to, |connection| call(connection.client(), request.clone()))
            .await
    }

    /// Sends a request over the existing connection. If that connection had closed before the request could be sent,
    /// the request is tried once more, over a new connection.
    ///
    /// `choose_link` selects one of the connections to the broker, and `call` sends the request over it.
    pub(super) async fn ask_over<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        choose_link: fn(&RemoteBroker) -> &PeerLink,
        time_limit: Duration,
        to: &Address,
        call: impl Fn(PeerConnection) -> F,
    ) -> Result<T, PeerError> {
        let deadline = Instant::now() + time_limit;
        let peer = self.peer(to).ok_or_else(|| PeerError::broken(to, "broker limit reached"))?;
        let link = choose_link(&peer);

        let mut has_retried = false;
        loop {
            let connection = match timeout_at(deadline, link.connection()).await {
                Ok(connect_result) => connect_result?,
                Err(_elapsed) => return Err(PeerError::broken(to, timeout_text(to))),
            };

            let status = match timeout_at(deadline, call(connection.clone())).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_elapsed) => {
                    link.forget(&connection).await;
                    return Err(PeerError::broken(to, timeout_text(to)));
                }
            };

            let error = failed(to, &status);
            if matches!(error, PeerError::Broken { .. }) {
                link.forget(&connection).await;
            }

            let may_retry = !has_retried && was_not_sent(&status);
            if !may_retry {
                return Err(error);
            }
            has_retried = true;
        }
    }
}
