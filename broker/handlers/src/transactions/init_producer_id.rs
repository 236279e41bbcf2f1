//! InitProducerId: a producer id and epoch for idempotent and transactional producers.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_services::Services;
use lockgate_services::cluster::CoordinatorKey;

use super::error_for_version;
use crate::conversions::requester;
use crate::{RequestContext, RequestHandler};

const FIRST_VERSION_WITH_PRODUCER_FENCED: i16 = 4;

impl RequestHandler for InitProducerIdRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> InitProducerIdResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let requester = requester(&access);
        // A producer that has no id and epoch yet sends -1 for both.
        let current = match (request.producer_id.0, request.producer_epoch) {
            (-1, -1) => None,
            (id, epoch) if id >= 0 && epoch >= 0 => Some((id, epoch)),
            _ => return error_response(ResponseError::InvalidRequest),
        };

        if let Some(id) = &request.transactional_id {
            let init = services.transactions.init_producer_id(&requester, id, request.transaction_timeout_ms, current);
            let key = CoordinatorKey::TransactionalId(id);
            return match services.cluster.as_coordinator(key, &context.leases, init).await {
                Ok((id, epoch)) => {
                    let is_new_id = epoch == 0;
                    if is_new_id {
                        services.metrics.producer_ids.inc();
                    }
                    InitProducerIdResponse::default().with_producer_id(ProducerId(id)).with_producer_epoch(epoch)
                }
                Err(error) => {
                    error_response(error_for_version(error, context.version, FIRST_VERSION_WITH_PRODUCER_FENCED))
                }
            };
        }

        // A producer that already has an id only needs a higher epoch (KIP-360). Without transactions, a new id with epoch 0 does the same
        // and needs no stored state.
        match services.producer_ids.allocate().await {
            Ok(id) => {
                services.metrics.producer_ids.inc();
                InitProducerIdResponse::default().with_producer_id(ProducerId(id)).with_producer_epoch(0)
            }
            Err(error) => error_response(error),
        }
    }

    fn refuse(refusal: AuthorizationError, _: &Self, _: &RequestContext) -> InitProducerIdResponse {
        error_response(refusal.0)
    }
}

fn error_response(error: ResponseError) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(error.code())
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1)
}
