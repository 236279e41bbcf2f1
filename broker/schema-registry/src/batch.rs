//! Several requests in one field of a Kafka request. A broker answers the requests of a connection one after the other, so only
//! those of a batch can share a flush.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use lockgate_auth::Session;
use lockgate_extensions::registry::{BatchedRequest, BatchedResponse, MAX_BATCHED_REQUESTS};
use lockgate_services::Services;

use crate::model::{ApiError, code};
use crate::{SchemaRegistry, exchange, finish};

/// Beyond this size of all responses (bytes), larger ones are left out, and the client sends their requests alone.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Answers the requests concurrently. Returns a JSON array with the response to each, or `null` if it has to be sent alone.
pub(crate) async fn run(
    registry: &SchemaRegistry,
    services: &Services,
    session: &Arc<Session>,
    body: &[u8],
) -> Result<String, ApiError> {
    let requests: Vec<BatchedRequest> = serde_json::from_slice(body)
        .map_err(|_| ApiError::new(400, "A batch must be an array of objects with method, target and body."))?;
    if requests.len() > MAX_BATCHED_REQUESTS {
        return Err(ApiError::new(413, format!("A batch has at most {MAX_BATCHED_REQUESTS} requests.")));
    }

    let mut responses: Vec<Option<BatchedResponse>> = vec![None; requests.len()];
    let mut exchanges = FuturesUnordered::new();
    for (index, BatchedRequest { method, target, body }) in requests.into_iter().enumerate() {
        exchanges.push(async move {
            // A second deletion has another answer than the first.
            let can_be_repeated = method != "DELETE";
            let answer = match crate::field_request(&method, &target, body.into_bytes()) {
                Ok(request) => exchange::run(registry, services, session, request).await,
                Err(error) => Err(error),
            };
            Answered { index, can_be_repeated, answer }
        });
    }

    let mut response_bytes = 0;
    while let Some(Answered { index, can_be_repeated, answer }) = exchanges.next().await {
        // Large checks run one at a time, so a request may have spent its time waiting for others of the batch.
        let has_timed_out = answer.as_ref().is_err_and(|error| error.error_code == code::TIMEOUT);
        let reply = finish(&services.metrics, answer);
        let is_too_large = response_bytes + reply.body.len() > MAX_RESPONSE_BYTES;
        if can_be_repeated && (has_timed_out || is_too_large) {
            continue;
        }

        response_bytes += reply.body.len();
        responses[index] = Some(BatchedResponse { status: reply.status, body: reply.body });
    }
    Ok(serde_json::json!(responses).to_string())
}

struct Answered {
    /// The request's position in the batch.
    index: usize,
    can_be_repeated: bool,
    answer: Result<String, ApiError>,
}
