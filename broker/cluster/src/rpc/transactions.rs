//! Requests to other brokers for transactions. All of them can be repeated, so a lost response does not matter.

use kafka_protocol::ResponseError;
use lockgate_cluster_state::Address;
use lockgate_coordinator::txn::{
    FoundTransactions, MarkerOutcome, MarkerRequest, TransactionPartitions, VerifyPartitionsRequest,
};

use super::mesh::PeerMesh;
use super::wire::{self, WireFormat};

impl PeerMesh {
    /// Returns the transactions of these producers that another broker coordinates. If it does not answer, the result
    /// says that nothing was searched.
    pub async fn find_transactions(&self, to: &Address, producer_ids: Vec<i64>) -> FoundTransactions {
        let request = wire::proto::FindTransactionsRequest { version: wire::PROTOCOL, producer_ids };
        let response =
            self.ask(to, request, |mut client, request| async move { client.find_transactions(request).await }).await;
        match response {
            Ok(response) => FoundTransactions::decode(response).unwrap_or_default(),
            Err(_) => FoundTransactions::default(),
        }
    }

    /// Writes a marker to a partition that another broker leads.
    pub async fn write_marker(&self, to: &Address, marker_request: &MarkerRequest) -> MarkerOutcome {
        let request = marker_request.encode();
        let response = self
            .ask_within(self.timeouts().marker, to, request, |mut client, request| async move {
                client.write_marker(request).await
            })
            .await;

        match response {
            Ok(response) => response.into(),
            Err(error) => {
                tracing::debug!(
                    topic = %marker_request.topic,
                    partition = marker_request.partition,
                    %error,
                    "transaction marker not written, retrying"
                );
                MarkerOutcome::Retry
            }
        }
    }

    /// Asks the coordinator of a transactional id to add partitions to the transaction, or to verify that it has them.
    /// Returns the partitions that are not part of the transaction.
    pub async fn add_or_verify(
        &self,
        to: &Address,
        verification: &VerifyPartitionsRequest,
    ) -> Result<TransactionPartitions, ResponseError> {
        let request = verification.encode();
        let response = self
            .ask(to, request, |mut client, request| async move { client.add_or_verify(request).await })
            .await
            .map_err(|error| no_answer(verification, &error))?;

        match wire::missing_partitions(response) {
            Ok(result_of_coordinator) => result_of_coordinator,
            Err(malformed) => Err(no_answer(verification, &malformed)),
        }
    }
}

/// Logs why a request to a coordinator has no usable response, and returns the error for its caller.
fn no_answer(verification: &VerifyPartitionsRequest, error: &dyn std::fmt::Display) -> ResponseError {
    tracing::debug!(transactional_id = %verification.id, %error, "transaction coordinator did not respond");
    ResponseError::CoordinatorNotAvailable
}
