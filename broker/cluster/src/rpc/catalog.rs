//! Requests to the controller about the catalog: proposing a change, and following updates.

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryStreamExt};
use lockgate_catalog::CatalogError;
use lockgate_catalog::replication::{CatalogProposal, CatalogUpdate, ProposeError};
use lockgate_cluster_state::Address;
use lockgate_common::limits;
use prost::Message as _;
use tokio::time::{Instant, timeout, timeout_at};

use super::PeerError;
use super::connection::{PeerConnection, was_not_sent};
use super::mesh::{PeerMesh, failed, timeout_text, was_refused};
use super::wire::{self, PROTOCOL, UpdateAssembler, proto};

impl PeerMesh {
    /// Proposes a catalog change to the controller, and returns the new version.
    ///
    /// [`ProposeError::NoController`] stands for any failure after which the catalog is certainly unchanged. If the
    /// controller may have received the request but has not answered, the error is [`ProposeError::Unknown`].
    pub async fn propose(&self, to: &Address, proposal: CatalogProposal) -> Result<u64, ProposeError> {
        let deadline = Instant::now() + self.timeouts().propose;
        let Some(peer) = self.peer(to) else {
            return Err(ProposeError::NoController("broker limit reached".to_owned()));
        };

        let request = proto::ProposeRequest::from(proposal);
        let bytes = request.encoded_len();
        let max_bytes = limits::PEER_REQUEST_BYTES;
        if bytes > max_bytes {
            let reason = format!("the change is too large: {bytes} bytes, the limit is {max_bytes}; split it");
            return Err(ProposeError::NoController(reason));
        }

        let mut has_retried = false;
        loop {
            let connection = match timeout_at(deadline, peer.catalog_proposals.connection()).await {
                Ok(Ok(connection)) => connection,
                Ok(Err(error)) => return Err(ProposeError::NoController(error.to_string())),
                Err(_elapsed) => return Err(ProposeError::NoController(timeout_text(to))),
            };

            let mut client = connection.client();
            let Ok(call_result) = timeout_at(deadline, client.propose(request.clone())).await else {
                return Err(unknown_outcome(timeout_text(to)));
            };

            match call_result {
                Ok(response) => return wire::outcome(response.into_inner()),
                // The reused connection may have been closed before the request. A new one is tried once.
                Err(status) if was_not_sent(&status) => {
                    peer.catalog_proposals.forget(&connection).await;
                    if has_retried {
                        let reason = format!("broker {to} closes connections: {}", status.message());
                        return Err(ProposeError::NoController(reason));
                    }
                    has_retried = true;
                }
                Err(status) if was_refused(&status) => {
                    return Err(ProposeError::NoController(status.message().to_owned()));
                }
                Err(status) => {
                    peer.catalog_proposals.forget(&connection).await;
                    return Err(unknown_outcome(format!("broker {to} did not answer: {}", status.message())));
                }
            }
        }
    }

    /// Streams the controller's catalog updates after `known_version`. The stream ends after the first error, and when
    /// the broker at `to` is no longer the controller.
    pub fn watch_catalog(
        &self,
        to: &Address,
        known_version: u64,
    ) -> BoxStream<'static, Result<CatalogUpdate, PeerError>> {
        let connector = self.connector().clone();
        let address = to.clone();
        let stop = connector.stop.clone().cancelled_owned();

        let open_stream = async move {
            let connection = connector.connect(&address).await?;
            let request = proto::WatchCatalogRequest { version: PROTOCOL, catalog_version: known_version };
            let mut client = connection.client();
            let parts = match timeout(connector.dial_timeout, client.watch_catalog(request)).await {
                Ok(call_result) => call_result.map_err(|status| failed(&address, &status))?.into_inner(),
                Err(_elapsed) => return Err(PeerError::Broken { reason: timeout_text(&address), address }),
            };
            Ok(join_parts(address, connection, parts))
        };
        stream::once(open_stream).try_flatten().take_until(stop).boxed()
    }
}

fn unknown_outcome(reason: String) -> ProposeError {
    ProposeError::Unknown(CatalogError::Log(reason.into()))
}

/// Joins the parts, in which the controller sends its updates, to whole updates. The stream keeps the connection open.
fn join_parts(
    address: Address,
    connection: PeerConnection,
    parts: tonic::Streaming<proto::CatalogPart>,
) -> impl Stream<Item = Result<CatalogUpdate, PeerError>> {
    let reader = UpdateReader { address, _connection: connection, parts, assembler: UpdateAssembler::default() };
    stream::try_unfold(reader, |mut reader| async move {
        let update = reader.next_update().await?;
        Ok(update.map(|update| (update, reader)))
    })
}

/// Reads the response to a `WatchCatalog` request.
struct UpdateReader {
    address: Address,
    _connection: PeerConnection,
    parts: tonic::Streaming<proto::CatalogPart>,
    assembler: UpdateAssembler,
}

impl UpdateReader {
    /// Reads parts until an update is complete. Returns `None` when the controller has ended the stream.
    async fn next_update(&mut self) -> Result<Option<CatalogUpdate>, PeerError> {
        let Self { address, parts, assembler, .. } = self;
        while let Some(part) = parts.message().await.map_err(|status| failed(address, &status))? {
            if let Some(update) = assembler.add(part).map_err(|status| failed(address, &status))? {
                return Ok(Some(update));
            }
        }

        if assembler.is_incomplete() {
            return Err(PeerError::broken(address, "the stream ended in the middle of an update"));
        }
        Ok(None)
    }
}
