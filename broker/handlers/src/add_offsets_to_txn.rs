//! AddOffsetsToTxn: adds the partition with a group's offsets to a transaction.

use std::time::Duration;

use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};

use super::cluster::CoordinatorKey;
use super::transactions::{error_for_version, offsets_partition};
use super::{RequestContext, RequestHandler, Services};

/// First version whose clients know PRODUCER_FENCED.
const FENCED: i16 = 2;

/// librdkafka remembers a coordinator for 15 minutes after its last use.
const REMEMBERED_COORDINATOR: Duration = Duration::from_secs(20 * 60);
/// A transaction counts as stalled after this many checks in a row.
const STALL_CHECKS: u32 = 3;
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Services {
    /// Returns when a client that has not ended its transaction since AddOffsetsToTxn may be waiting for a group coordinator that has
    /// left the cluster, and the group has a new one. librdkafka looks that up only when one of its connections opens or
    /// closes, and otherwise waits for ever.
    pub async fn wait_for_stalled_offset_commit(&self, group: &str) {
        let mut checks = 0;
        while checks < STALL_CHECKS {
            tokio::time::sleep(STALL_CHECK_INTERVAL).await;
            let has_coordinator = self.cluster.coordinator_of(CoordinatorKey::Group(group)).is_some();
            let may_have_left = self.cluster.membership.had_departure_within(REMEMBERED_COORDINATOR);
            checks = if has_coordinator && may_have_left { checks + 1 } else { 0 };
        }
    }
}

impl RequestHandler for AddOffsetsToTxnRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> AddOffsetsToTxnResponse {
        let (request, (), _) = request.into_parts();
        let producer = (request.producer_id.0, request.producer_epoch);
        let add = async {
            let offsets = offsets_partition(&request.group_id, &services.groups)?;
            services.transactions.add_partitions(&request.transactional_id, producer, offsets, 1).await
        };
        let id = CoordinatorKey::TransactionalId(&request.transactional_id);
        let added = services.cluster.as_coordinator(id, add).await;
        let code = added.err().map_or(0, |error| error_for_version(error, context.version, FENCED).code());
        AddOffsetsToTxnResponse::default().with_error_code(code)
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> AddOffsetsToTxnResponse {
        AddOffsetsToTxnResponse::default().with_error_code(refusal.0.code())
    }
}
