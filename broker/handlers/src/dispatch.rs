//! Dispatch of requests to their handlers, derived from the table of APIs.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::authorize;
use lockgate_messages::*;
use lockgate_protocol::api::{Handler, for_each_api};
use lockgate_protocol::throttle::throttle_time_ms;
use lockgate_protocol::{EncodedRequest, EncodedResponse, ProtocolError};
use lockgate_services::Services;

use crate::records::share_fetch::share_fetch;
use crate::{RequestContext, RequestHandler, fetch, topic_name};

/// A response, and how long its connection is muted after it (KIP-219).
#[derive(Debug)]
pub struct ThrottledResponse {
    pub response: EncodedResponse,
    pub throttle_ms: i32,
}

impl From<EncodedResponse> for ThrottledResponse {
    fn from(response: EncodedResponse) -> Self {
        Self { response, throttle_ms: 0 }
    }
}

/// Answers all requests except those that the connection handles: Produce, and the ones before authentication. `memory` is the
/// request's share of the memory budget.
pub async fn dispatch<M: Send>(
    services: Arc<Services>,
    mut context: RequestContext,
    request: EncodedRequest,
    memory: Option<M>,
) -> Result<ThrottledResponse, ProtocolError> {
    // These two need no lease, and clients find other brokers with them.
    let needs_lease = !matches!(request.api.key, ApiKey::Metadata | ApiKey::FindCoordinator);
    if needs_lease && !context.leases.has_waited() {
        context.leases = services.cluster.confirm_leases().await;
    }

    if request.api.handler == Handler::ShareFetch {
        return handle_share_fetch(&services, context, request, memory).await;
    }
    if request.api.handler != Handler::Fetch {
        let response = handle_request(&services, &context, &request).await;
        drop(memory);
        return response;
    }

    let fetch_request: FetchRequest = request.decode()?;
    // `lockgate consume` tests its rights by fetching 0 bytes beyond the log's end. That error is intended, and not counted.
    let is_probe = fetch_request.max_bytes == 0;
    let correlation_id = request.correlation_id;
    if memory.is_some() {
        context.detach();
    }
    let response = fetch(&services, &context, fetch_request, (request, memory)).await;

    for topic in &response.topics {
        let first_failure = topic.partitions.iter().find(|partition| {
            let is_intended = is_probe && partition.error_code == ResponseError::OffsetOutOfRange.code();
            partition.error_code != 0 && !is_intended
        });
        if let Some(failed) = first_failure {
            context.count_error(ApiKey::Fetch, failed.error_code, &topic_name(&services, &topic.name, topic.id), "");
        }
    }

    let throttle_ms = response.throttle_time_ms;
    Ok(ThrottledResponse { response: response.encode(context.version, correlation_id), throttle_ms })
}

type ResponseFuture<'a> = BoxFuture<'a, Result<ThrottledResponse, ProtocolError>>;

/// Boxed, so that its size does not add to that of all other requests.
fn handle_share_fetch<'a, M: Send + 'a>(
    services: &'a Arc<Services>,
    mut context: RequestContext,
    request: EncodedRequest,
    memory: Option<M>,
) -> ResponseFuture<'a> {
    Box::pin(async move {
        let decoded = request.decode()?;
        let correlation_id = request.correlation_id;
        if memory.is_some() {
            context.detach();
        }

        let response = share_fetch(services, &context, decoded, (request, memory)).await;
        context.count_error(ApiKey::ShareFetch, response.error_code, "", "");
        let throttle_ms = response.throttle_time_ms;
        Ok(ThrottledResponse { response: response.encode(context.version, correlation_id), throttle_ms })
    })
}

fn unknown_api(key: ApiKey) -> ResponseFuture<'static> {
    Box::pin(std::future::ready(Err(ProtocolError::UnknownApi(key as i16))))
}

/// The handler of one row: a request type with `Service` has to implement [`RequestHandler`].
macro_rules! call_handler {
    (Service $request_type:ident, $services:ident, $context:ident, $request:ident) => {
        Box::pin(handle::<$request_type>($services, $context, $request))
    };
    ($other:ident $request_type:ident, $services:ident, $context:ident, $request:ident) => {
        unknown_api($request.api.key)
    };
}

macro_rules! define_handle_request {
    ($([$key:ident $min:literal..=$max:literal $handler:ident $throttle_time:ident $pipelining:ident
        $on_disconnect:ident $relay:ident $request_type:ident])*) => {
        /// Boxed, so that the handlers are compiled once, and not in every crate that dispatches requests.
        fn handle_request<'a>(
            services: &'a Services,
            context: &'a RequestContext,
            request: &'a EncodedRequest,
        ) -> ResponseFuture<'a> {
            match request.api.key {
                $(ApiKey::$key => call_handler!($handler $request_type, services, context, request),)*
                // kafka-protocol has more APIs than the table.
                key => unknown_api(key),
            }
        }
    };
}
for_each_api!(define_handle_request);

/// Decodes and authorizes a request, calls its handler, and encodes the response.
async fn handle<R: RequestHandler>(
    services: &Services,
    context: &RequestContext,
    request: &EncodedRequest,
) -> Result<ThrottledResponse, ProtocolError> {
    let decoded = R::decode_request(request)?;
    let mut access = services.access(&context.session);
    let denial = access.watch_denials();
    let (response, refusal) = match authorize(decoded, access) {
        Ok(authorized) => (R::handle(services, context, authorized).await, None),
        Err((refusal, decoded)) => (R::refuse(refusal, &decoded, context), Some(refusal)),
    };

    match (denial.get(), refusal) {
        (Some(denial), _) => context.count_denial(request.api.key, denial),
        (None, Some(refusal)) => context.count_error(request.api.key, refusal.0.code(), "", ""),
        (None, None) => context.count_errors_in(request.api.key, &response),
    }

    let response = R::encode_response(response, request)?;
    // Handlers that charge a quota, such as CreateTopics, have put the throttle time into their response.
    let throttle_ms = throttle_time_ms(request.api, context.version, &response);
    Ok(ThrottledResponse { response, throttle_ms })
}
