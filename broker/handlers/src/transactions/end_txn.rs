//! EndTxn: commits or aborts a transaction. The response waits until the decision is durable, but not for the markers.

use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_coordinator::txn::TRANSACTION_VERSION_2;
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::{TRANSACTION_VERSION_1, error_for_version};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 2;
/// First version with the producer epoch of the next transaction.
const FIRST_VERSION_WITH_NEXT_EPOCH: i16 = 5;

impl RequestHandler for EndTxnRequest {
    async fn handle(services: &Services, context: &RequestContext, request: AuthorizedRequest<Self>) -> EndTxnResponse {
        let AuthorizedRequest { request, .. } = request;
        let client_version = if context.version >= FIRST_VERSION_WITH_NEXT_EPOCH {
            TRANSACTION_VERSION_2
        } else {
            TRANSACTION_VERSION_1
        };
        let producer = (request.producer_id.0, request.producer_epoch);
        let decision = services.transactions.end_transaction(
            &request.transactional_id,
            producer,
            request.committed,
            client_version,
        );

        let id = CoordinatorKey::TransactionalId(&request.transactional_id);
        match services.cluster.as_coordinator(id, &context.leases, decision).await {
            Ok((id, epoch)) if context.version >= FIRST_VERSION_WITH_NEXT_EPOCH => {
                EndTxnResponse::default().with_producer_id(ProducerId(id)).with_producer_epoch(epoch)
            }
            Ok(_) => EndTxnResponse::default(),
            Err(error) => EndTxnResponse::default()
                .with_error_code(error_for_version(error, context.version, FIRST_VERSION_WITH_PRODUCER_FENCED).code()),
        }
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> EndTxnResponse {
        EndTxnResponse::default().with_error_code(refusal.0.code())
    }
}
