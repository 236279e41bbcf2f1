//! Closes the connection of a transactional producer that waits for a group coordinator that has left the cluster. The
//! client then looks up the new one.

use std::future::pending;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use kafka_protocol::messages::AddOffsetsToTxnRequest;
use lockgate_handlers::Cost;
use lockgate_protocol::EncodedRequest;
use lockgate_protocol::api::ApiKey;
use lockgate_services::Services;
use lockgate_services::groups::wait_for_stalled_offset_commit;

use super::CloseReason;

#[derive(Default)]
pub(super) struct StalledTransaction {
    /// Completes when the client looks stuck. `None` while no transaction is watched.
    stall: Option<BoxFuture<'static, ()>>,
}

impl StalledTransaction {
    /// Starts to watch at AddOffsetsToTxn, and stops at any request which shows that the client has moved on.
    pub(super) fn observe(&mut self, services: &Arc<Services>, request: &EncodedRequest) {
        match request.api.key {
            ApiKey::AddOffsetsToTxn if !services.cluster.membership.is_single_broker() => {
                // This runs on the socket's thread, and no client library sends a large one.
                if Cost::of(request) != Cost::Inline {
                    return;
                }

                let Ok(request) = request.decode::<AddOffsetsToTxnRequest>() else { return };
                let services = Arc::clone(services);
                let group = request.group_id.to_string();
                self.stall =
                    Some(Box::pin(async move { wait_for_stalled_offset_commit(&services.cluster, &group).await }));
            }
            // librdkafka also sends these while it is stuck, so the watch goes on.
            ApiKey::AddPartitionsToTxn | ApiKey::FindCoordinator | ApiKey::Metadata => {}
            _ => self.stall = None,
        }
    }

    /// Waits until the transaction has stalled, and returns the reason for closing the connection. Cancel safe.
    pub(super) async fn detected(&mut self) -> CloseReason {
        match &mut self.stall {
            Some(stall) => stall.await,
            None => pending().await,
        }
        CloseReason::Timeout("a transaction has not committed its offsets since a broker left; the client reconnects")
    }
}
