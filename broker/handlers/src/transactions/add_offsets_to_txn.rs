//! AddOffsetsToTxn: adds the partition with a group's offsets to a transaction.

use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;
use lockgate_services::transactions::offsets_partition;

use super::{TRANSACTION_VERSION_1, error_for_version};
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 2;

impl RequestHandler for AddOffsetsToTxnRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> AddOffsetsToTxnResponse {
        let AuthorizedRequest { request, .. } = request;
        let producer = (request.producer_id.0, request.producer_epoch);

        let add = async {
            let offsets = offsets_partition(&request.group_id, &services.groups)?;
            services
                .transactions
                .add_partitions(&request.transactional_id, producer, offsets, TRANSACTION_VERSION_1)
                .await
        };
        let id = CoordinatorKey::TransactionalId(&request.transactional_id);
        let result = services.cluster.as_coordinator(id, &context.leases, add).await;

        let code = match result {
            Ok(()) => 0,
            Err(error) => error_for_version(error, context.version, FIRST_VERSION_WITH_PRODUCER_FENCED).code(),
        };
        AddOffsetsToTxnResponse::default().with_error_code(code)
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> AddOffsetsToTxnResponse {
        AddOffsetsToTxnResponse::default().with_error_code(refusal.0.code())
    }
}
