//! The registry's REST API on one connection: authentication, bodies and media types.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use hyper::{Request, StatusCode};
use lockgate_auth::Session;
use lockgate_auth::credentials::HttpCredentials;
use lockgate_common::holdings::{Holdings, SharedLimit};
use lockgate_common::limits::{HTTP_HEADER_BYTES, TOKEN_BYTES};
use lockgate_common::names::REGISTRY_MEDIA_TYPE as MEDIA_TYPE;
use lockgate_monitoring::http::{HttpResponse, response_of_type, serve_requests};
use lockgate_services::Services;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};

use crate::model::ApiError;
use crate::{Reply, SchemaRegistry};

/// Largest body of a request. The largest schema fits with all its quotes escaped.
pub(super) const MAX_BODY_BYTES: usize = 5 << 20;
/// The largest size of all bodies in memory, over all connections (bytes).
const BODY_BYTES: usize = 64 << 20;
const BODY_LIMIT: SharedLimit = SharedLimit(BODY_BYTES as u64);
static BODY_BUDGET: Semaphore = Semaphore::const_new(BODY_BYTES);
/// Further memory that only principals with few bytes in flight may use. So they need not wait if another principal's slow requests
/// have taken all of `BODY_BUDGET`.
static BODY_RESERVE: Semaphore = Semaphore::const_new(BODY_LIMIT.reserve() as usize);
/// The bytes of the bodies that each principal has in flight.
static HELD_BODIES: LazyLock<Arc<Holdings>> = LazyLock::new(Arc::default);
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// This is longer than clients keep idle connections, so that they do not send a request into one that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The media types that a body may have. A form on a web page cannot send any of them, so it cannot forge a request.
const ACCEPTED_TYPES: [&str; 4] =
    [MEDIA_TYPE, "application/vnd.schemaregistry+json", "application/json", "application/octet-stream"];

/// A connection with or without TLS.
pub trait HttpStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> HttpStream for S {}

/// Serves the requests of one connection. `peer` has the principal of the client's certificate, or the anonymous one.
pub fn serve(
    stream: Box<dyn HttpStream>,
    peer: Session,
    registry: Arc<SchemaRegistry>,
    services: Arc<Services>,
) -> BoxFuture<'static, ()> {
    let stop = services.stopping.clone();
    let respond = move |request| {
        let registry = registry.clone();
        let services = services.clone();
        let peer = peer.clone();
        async move {
            let reply = match answer(&registry, &services, peer, request).await {
                Ok(reply) => reply,
                Err(error) => super::finish(&services.metrics, Err(error)),
            };
            response(reply)
        }
    };
    let max_header_bytes = HTTP_HEADER_BYTES + TOKEN_BYTES;
    Box::pin(serve_requests(stream, respond, IDLE_TIMEOUT, max_header_bytes, stop))
}

/// Authenticates a request, reads its body, and passes it to the registry. Fails if the request is refused before that last step.
async fn answer(
    registry: &SchemaRegistry,
    services: &Services,
    peer: Session,
    request: Request<Incoming>,
) -> Result<Reply, ApiError> {
    let (head, body) = request.into_parts();
    let session = Arc::new(authenticate(services, peer, head.headers.get(AUTHORIZATION)).await?);

    let expects_body = matches!(head.method.as_str(), "POST" | "PUT");
    if expects_body && !head.headers.get(CONTENT_TYPE).is_some_and(is_accepted_type) {
        return Err(ApiError::new(415, format!("Send the header Content-Type: {MEDIA_TYPE}")));
    }

    // A body of unknown length counts as one of the maximum size.
    let length = body.size_hint().exact().unwrap_or(MAX_BODY_BYTES as u64);
    if length > MAX_BODY_BYTES as u64 {
        return Err(body_too_large());
    }

    // Count the body towards its principal, and reserve memory for it. Both last until the response is ready.
    let holding = HELD_BODIES.take(Some(session.principal.as_str()), length);
    let principal_bytes = holding.held();
    let _permit = acquire_body_memory(length as u32, principal_bytes).await;
    let body = read_body(body).await?;

    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let request_or_error = crate::model::Request::new(head.method.as_str(), target, body.into());
    Ok(super::respond(registry, services, &session, request_or_error).await)
}

async fn read_body(body: Incoming) -> Result<Bytes, ApiError> {
    match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(body_too_large()),
        Ok(Err(_)) => Err(ApiError::new(400, "The request body is incomplete, or its chunked encoding is invalid.")),
        Err(_elapsed) => Err(ApiError::new(408, "Timed out reading the request body.")),
    }
}

/// Waits until there is memory for a body. `principal_bytes` is the size of all bodies that its principal has in flight.
async fn acquire_body_memory(
    body_bytes: u32,
    principal_bytes: Option<u64>,
) -> Result<SemaphorePermit<'static>, AcquireError> {
    let max_bytes_for_reserve = BODY_LIMIT.little();
    let may_use_reserve = principal_bytes.is_none_or(|bytes| bytes <= max_bytes_for_reserve);
    if may_use_reserve && let Ok(permit) = BODY_RESERVE.try_acquire_many(body_bytes) {
        return Ok(permit);
    }
    BODY_BUDGET.acquire_many(body_bytes).await
}

fn is_accepted_type(content_type: &HeaderValue) -> bool {
    let Ok(text) = content_type.to_str() else { return false };
    let media_type = text.split(';').next().unwrap_or_default().trim();
    ACCEPTED_TYPES.iter().any(|accepted_type| accepted_type.eq_ignore_ascii_case(media_type))
}

async fn authenticate(services: &Services, peer: Session, header: Option<&HeaderValue>) -> Result<Session, ApiError> {
    let settings = &services.config.schema_registry;
    if !settings.protocol.sasl() {
        return Ok(peer);
    }

    let refusal = || ApiError::new(401, "Unauthorized: the credentials are missing or wrong.");
    let credentials = header
        .and_then(|header| HttpCredentials::from_header(header.to_str().ok()?))
        .filter(|credentials| settings.mechanisms.contains(&credentials.mechanism()))
        .ok_or_else(refusal)?;
    let (principal, _) =
        credentials.verify(&services.clients.authenticator, services.audit(), &peer).await.ok_or_else(refusal)?;

    let session = Session { principal, ..peer };
    services.clients.registry.note_http_login(&session, "schema registry");
    Ok(session)
}

pub(super) fn body_too_large() -> ApiError {
    ApiError::new(413, format!("The request has more than {MAX_BODY_BYTES} bytes."))
}

fn response(Reply { status, body }: Reply) -> HttpResponse {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = response_of_type(status, MEDIA_TYPE, body);

    let headers = response.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"Lockgate\", charset=\"UTF-8\""));
    }
    response
}
