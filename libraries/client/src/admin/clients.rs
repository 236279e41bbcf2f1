//! The clients of a Lockgate cluster.

use lockgate_extensions::{ClientsRequest, ClientsResponse};

use super::client::{Admin, Api};
use crate::error::Result;

impl Admin {
    /// Sends a request about the cluster's clients. Even a request to disconnect a client is safe to repeat: the client
    /// just reconnects once more.
    pub async fn clients(&self, request: &ClientsRequest) -> Result<ClientsResponse> {
        self.command(Api::repeatable("for clients", 0..=1), request).await
    }
}
