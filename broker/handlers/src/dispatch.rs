//! Routes each request to the code that answers it, by its kind of [`Handler`] in the table of APIs.
//!
//! Most requests go to their [`RequestHandler`]. Fetch and ShareFetch may wait a long time for records, so they have
//! functions of their own, which release the request's memory before they wait. The connection itself answers Produce
//! and the requests before authentication.
//!
//! A request whose [`Cost`] is low runs inline. Any other first reserves its memory, and then runs as
//! [`RequestWork`](lockgate_services::work::RequestWork), off the threads that serve sockets. If its answer turns out
//! to need more memory, the *attempt* ends before the handler is called. It releases all that it has, and is repeated
//! with a larger reservation.

use std::future::poll_fn;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::*;
use lockgate_auth::{AuthorizationError, authorize};
use lockgate_protocol::api::{Handler, Work, for_each_api};
use lockgate_protocol::fetch::FetchResponse;
use lockgate_protocol::throttle::throttle_time_ms;
use lockgate_protocol::{EncodedRequest, EncodedResponse, MeasuredResponse, ProtocolError};
use lockgate_services::Services;
use tokio::sync::OwnedMutexGuard;

use crate::limits::UNRESERVED_ANSWER_BYTES;
use crate::records::share_fetch::share_fetch;
use crate::{Cost, RequestContext, RequestHandler, fetch, topic_name};

/// A response, and how long its connection reads no further requests because the client has exceeded a quota (KIP-219).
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

/// The cost of a request, and what it holds while it runs.
pub struct Admission<M> {
    pub cost: Cost,
    /// The request's reservation in the broker's memory budget, if it has one. Its type does not matter here: it is only dropped, as
    /// soon as the request's bytes are no longer needed.
    pub memory_permit: Option<M>,
    /// Keeps later requests of the connection back until this one has reached its coordinator.
    pub order: Option<OwnedMutexGuard<()>>,
}

/// Answers one request. Unless its cost is [`Cost::Inline`], it needs a task of its own.
pub async fn dispatch<M: Send>(
    services: Arc<Services>,
    mut context: RequestContext,
    request: EncodedRequest,
    admission: Admission<M>,
) -> Result<ThrottledResponse, ProtocolError> {
    // Handlers may answer only under a lease. Wait for the leases once here, unless the caller has done so. Metadata
    // and FindCoordinator must not wait: clients need them to find another broker.
    let needs_lease = !matches!(request.api.key, ApiKey::Metadata | ApiKey::FindCoordinator);
    if needs_lease && !context.leases.has_waited() {
        context.leases = services.cluster.confirm_leases().await;
    }

    let Admission { cost, memory_permit, order } = admission;
    match (request.api.handler, cost) {
        (Handler::Fetch, Cost::Inline) => handle_fetch(&services, &mut context, request, memory_permit).await,
        (Handler::ShareFetch, Cost::Inline) => handle_share_fetch(&services, context, request, memory_permit).await,
        (Handler::Fetch | Handler::ShareFetch, Cost::Work { bytes }) => {
            handle_large_fetch(&services, context, request, bytes, memory_permit).await
        }
        // The last two kinds belong to the connection, so `handle_request` answers them with an error.
        (Handler::Service | Handler::Authentication | Handler::Produce, _) => {
            let response = handle_within_budget(&services, &context, &request, cost, order).await;
            drop(memory_permit);
            response
        }
    }
}

enum Attempt {
    Answered(ThrottledResponse),
    /// It has changed nothing, and has to be repeated with this many bytes reserved for its answer.
    NeedsMemory(usize),
}

/// Makes attempts at a request until one has enough memory for its answer.
async fn handle_within_budget(
    services: &Services,
    context: &RequestContext,
    request: &EncodedRequest,
    cost: Cost,
    order: Option<OwnedMutexGuard<()>>,
) -> Result<ThrottledResponse, ProtocolError> {
    let Cost::Work { bytes } = cost else {
        // The handler reaches its coordinator before this task does anything else.
        drop(order);
        return match handle_request(services, context, request, 0).await? {
            Attempt::Answered(response) => Ok(response),
            Attempt::NeedsMemory(answer) => {
                handle_as_work(services, context, request, WorkBytes { request: 0, answer }, None).await
            }
        };
    };
    handle_as_work(services, context, request, WorkBytes { request: bytes, answer: 0 }, order).await
}

struct WorkBytes {
    /// For the decoded request, and all that grows with it.
    request: usize,
    /// For what grows with the broker's state.
    answer: usize,
}

/// The future is boxed, so that it does not enlarge that of a request which runs inline.
fn handle_as_work<'a>(
    services: &'a Services,
    context: &'a RequestContext,
    request: &'a EncodedRequest,
    mut needed: WorkBytes,
    mut order: Option<OwnedMutexGuard<()>>,
) -> ResponseFuture<'a> {
    Box::pin(async move {
        let work = &services.clients.work;
        // The size of a request has a limit of its own, so only the answer can be too large.
        needed.request = needed.request.min(work.max_bytes() / 2);
        let limit = work.max_bytes() - needed.request;

        loop {
            if needed.answer > limit {
                return Err(ProtocolError::AnswerTooLarge { key: request.api.key, bytes: needed.answer, limit });
            }
            // Without a margin, a catalog that keeps growing would make every attempt fail.
            let answer_bytes = (needed.answer + needed.answer / 8).min(limit);
            let reservation = work.reserve(&context.session.principal, needed.request + answer_bytes).await;

            let mut attempt = handle_request(services, context, request, answer_bytes);
            let attempt_in_order = poll_fn(|task| {
                let progress = attempt.as_mut().poll(task);
                drop(order.take());
                progress
            });
            match work.run(reservation.size(), attempt_in_order).await? {
                Attempt::Answered(response) => return Ok(response),
                Attempt::NeedsMemory(bytes) => needed.answer = bytes,
            }
        }
    })
}

/// Answers a Fetch or ShareFetch that is too large to run inline. It releases its reservation before it waits for records.
fn handle_large_fetch<'a, M: Send + 'a>(
    services: &'a Arc<Services>,
    mut context: RequestContext,
    request: EncodedRequest,
    bytes: usize,
    memory_permit: Option<M>,
) -> ResponseFuture<'a> {
    Box::pin(async move {
        let work = &services.clients.work;
        let reservation = work.reserve(&context.session.principal, bytes).await;
        let size = reservation.size();
        let permits = Some((memory_permit, reservation));

        if request.api.handler == Handler::Fetch {
            work.run(size, handle_fetch(services, &mut context, request, permits)).await
        } else {
            work.run(size, handle_share_fetch(services, context, request, permits)).await
        }
    })
}

/// Keeps a request's bytes and their memory permit alive. A fetch drops it before it waits for records.
struct RequestMemory<M> {
    _request: EncodedRequest,
    _permit: Option<M>,
}

fn prepare_release<M>(context: &mut RequestContext, request: EncodedRequest, permit: Option<M>) -> RequestMemory<M> {
    if permit.is_some() {
        // The context's client id points into the request's bytes, and would keep them alive after the permit is gone. Copy it.
        context.detach();
    }
    RequestMemory { _request: request, _permit: permit }
}

async fn handle_fetch<M>(
    services: &Services,
    context: &mut RequestContext,
    request: EncodedRequest,
    memory_permit: Option<M>,
) -> Result<ThrottledResponse, ProtocolError> {
    let fetch_request: FetchRequest = request.decode()?;
    let max_bytes = fetch_request.max_bytes;
    let correlation_id = request.correlation_id;
    let memory = prepare_release(context, request, memory_permit);

    let response = fetch(services, context, fetch_request, memory).await;
    count_fetch_errors(services, context, &response, max_bytes);

    let throttle_ms = response.throttle_time_ms;
    Ok(ThrottledResponse { response: response.encode(context.version, correlation_id), throttle_ms })
}

/// Adds the first error of each topic to the client's statistics. `max_bytes` is the limit in the request.
fn count_fetch_errors(services: &Services, context: &RequestContext, response: &FetchResponse, max_bytes: i32) {
    // `lockgate consume` tests its rights by fetching 0 bytes beyond the log's end. That error is intended, and not counted.
    let is_probe = max_bytes == 0;

    for topic in &response.topics {
        let first_failure = topic.partitions.iter().find(|partition| {
            let is_intended = is_probe && partition.error_code == ResponseError::OffsetOutOfRange.code();
            partition.error_code != 0 && !is_intended
        });
        if let Some(partition) = first_failure {
            let name = topic_name(&services.cluster.catalog, &topic.name, topic.id);
            context.count_topic_error(ApiKey::Fetch, partition.error_code, &name);
        }
    }
}

type ResponseFuture<'a> = BoxFuture<'a, Result<ThrottledResponse, ProtocolError>>;
type AttemptFuture<'a> = BoxFuture<'a, Result<Attempt, ProtocolError>>;

/// The future is boxed because it is large, and would otherwise enlarge the future of [`dispatch`] for every request.
fn handle_share_fetch<'a, M: Send + 'a>(
    services: &'a Arc<Services>,
    mut context: RequestContext,
    request: EncodedRequest,
    memory_permit: Option<M>,
) -> ResponseFuture<'a> {
    Box::pin(async move {
        let fetch_request = request.decode()?;
        let correlation_id = request.correlation_id;
        let memory = prepare_release(&mut context, request, memory_permit);

        let response = share_fetch(services, &context, fetch_request, memory).await;
        context.count_request_error(ApiKey::ShareFetch, response.error_code);

        let throttle_ms = response.throttle_time_ms;
        Ok(ThrottledResponse { response: response.encode(context.version, correlation_id), throttle_ms })
    })
}

fn unknown_api(key: ApiKey) -> AttemptFuture<'static> {
    Box::pin(std::future::ready(Err(ProtocolError::UnknownApi(key as i16))))
}

/// Expands to the body of one match arm in `handle_request`: a call of [`handle`] if the API's kind of handler is `Service`,
/// and an error for any other kind.
macro_rules! call_handler {
    (Service $request_type:ident, $services:ident, $context:ident, $request:ident, $reserved:ident) => {
        Box::pin(handle::<$request_type>($services, $context, $request, $reserved))
    };
    ($other:ident $request_type:ident, $services:ident, $context:ident, $request:ident, $reserved:ident) => {
        unknown_api($request.api.key)
    };
}

/// Defines `handle_request`, with one match arm for each API, such as
/// `ApiKey::Metadata => Box::pin(handle::<MetadataRequest>(services, context, request, reserved_answer_bytes))`.
///
/// `for_each_api!` passes in all rows of the table. Of their columns, only `$key`, `$handler` and `$request_type` are used.
macro_rules! define_handle_request {
    ($([$key:ident $min:literal..=$max:literal $handler:ident $throttle_time:ident $pipelining:ident
        $on_disconnect:ident $relay:ident $work:ident $request_type:ident])*) => {
        /// Boxed, so that the handlers are compiled once, and not in every crate that dispatches requests.
        fn handle_request<'a>(
            services: &'a Services,
            context: &'a RequestContext,
            request: &'a EncodedRequest,
            reserved_answer_bytes: usize,
        ) -> AttemptFuture<'a> {
            match request.api.key {
                $(ApiKey::$key => call_handler!($handler $request_type, services, context, request, reserved_answer_bytes),)*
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
    reserved_answer_bytes: usize,
) -> Result<Attempt, ProtocolError> {
    let decoded_request = request.decode::<R>()?;
    let mut access = services.access(&context.session);
    // `access` fills this cell if an ACL check fails, in `authorize` or later in the handler.
    let denial_cell = access.watch_denials();
    let (response, refusal) = match authorize(decoded_request, access) {
        Ok(authorized_request) => {
            let answer_bytes = R::answer_bytes(services, context, &authorized_request);
            if answer_bytes > reserved_answer_bytes.max(UNRESERVED_ANSWER_BYTES) {
                return Ok(Attempt::NeedsMemory(answer_bytes));
            }
            (R::handle(services, context, authorized_request).await, None)
        }
        Err((refusal, refused_request)) => (R::refuse(refusal, &refused_request, context), Some(refusal)),
    };

    // Update the client's error statistics from the most specific source: a failed ACL check names its resource, while the
    // refusal of a whole request has only a code.
    if let Some(denial) = denial_cell.get() {
        context.count_denial(request.api.key, denial);
    } else if let Some(AuthorizationError(error)) = refusal {
        context.count_request_error(request.api.key, error.code());
    } else {
        context.count_errors_in(request.api.key, &response);
    }

    // A large response counts until the socket has taken it.
    let response = MeasuredResponse::new(&response, request.version)?;
    let size = response.size();
    let work = &services.clients.work;
    let user = &context.session.principal;
    let permit = if size <= UNRESERVED_ANSWER_BYTES {
        None
    } else if request.api.work == Work::Listing && reserved_answer_bytes == 0 {
        // This answer has no reservation, so it must not stay in memory while it waits.
        let Some(permit) = work.try_reserve_response(user, size) else {
            return Ok(Attempt::NeedsMemory(size.min(work.max_bytes() / 2)));
        };
        Some(permit)
    } else {
        Some(work.reserve_response(user, size).await)
    };

    let response = response.encode(request.correlation_id, permit)?;
    // Handlers that charge a quota, such as CreateTopics, put the throttle time into their response. Read it back from there.
    let throttle_ms = throttle_time_ms(request.api, context.version, &response);
    Ok(Attempt::Answered(ThrottledResponse { response, throttle_ms }))
}
