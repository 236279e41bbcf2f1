//! Answers the requests to the operations listener.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderValue, LOCATION, VARY, WWW_AUTHENTICATE};
use hyper::{Method, Request, Response, StatusCode};

use super::HttpResponse;
use super::token::MetricsToken;
use crate::metrics::MetricsFormat;

/// Where the responses come from.
pub struct OperationsSources {
    /// All metrics as OpenMetrics text. Called on a blocking thread.
    pub metrics: Box<dyn Fn() -> String + Send + Sync>,
    /// The metrics endpoints of all brokers, as JSON for Prometheus's HTTP service discovery.
    pub targets: Box<dyn Fn() -> String + Send + Sync>,
    /// The CAs that verify this listener, as PEM. During a rotation they include the next one. Empty while they are unknown.
    pub authorities: Box<dyn Fn() -> String + Send + Sync>,
    /// Why the broker is not ready. `None` if it is.
    pub not_ready: Box<dyn Fn() -> Option<String> + Send + Sync>,
    pub has_share_of_shards: Box<dyn Fn() -> bool + Send + Sync>,
    /// Whether a shard is offline until journal members return. Only the controller knows that.
    pub shard_waits_for_journal: Box<dyn Fn() -> bool + Send + Sync>,
    /// The token for `/metrics` and `/sd`.
    pub token: MetricsToken,
    pub console: Option<ConsoleRoute>,
}

/// Answers a request to the console. The second argument is the IP address of the connection's peer.
pub type ConsoleHandler = Box<dyn Fn(Request<Incoming>, IpAddr) -> BoxFuture<'static, HttpResponse> + Send + Sync>;

/// The paths below `/console`. The console has its own logins.
pub struct ConsoleRoute {
    pub respond: ConsoleHandler,
    /// Whether a reverse proxy is in front of the console. A proxy may put its own prefix before the console's paths,
    /// so the console then also gets all paths that the listener does not know.
    pub is_behind_proxy: bool,
}

impl ConsoleRoute {
    /// Whether the console answers this request, instead of the listener's own paths.
    fn takes(&self, request: &Request<Incoming>) -> bool {
        match request.uri().path() {
            "/healthz" | "/readyz" | "/metrics" | "/sd" | "/ca.pem" => false,
            path => self.is_behind_proxy || path.split('/').nth(1) == Some("console"),
        }
    }
}

pub(super) async fn respond(
    operations: &Arc<OperationsSources>,
    request: Request<Incoming>,
    peer_address: IpAddr,
) -> HttpResponse {
    if let Some(console) = &operations.console
        && console.takes(&request)
    {
        return (console.respond)(request, peer_address).await;
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return text_response(StatusCode::METHOD_NOT_ALLOWED, "method not allowed; use GET or HEAD\n");
    }

    match request.uri().path() {
        "/" if operations.console.is_some() => {
            let mut response = text_response(StatusCode::SEE_OTHER, "");
            response.headers_mut().insert(LOCATION, HeaderValue::from_static("/console"));
            response
        }
        // A cloud's alarm can watch a probe of its load balancer, but cannot read metrics.
        "/healthz" if request.uri().query() == Some("journals") && (operations.shard_waits_for_journal)() => {
            text_response(
                StatusCode::SERVICE_UNAVAILABLE,
                "a shard waits for its journal; see lockgate cluster status\n",
            )
        }
        "/healthz" => text_response(StatusCode::OK, "ok\n"),
        "/readyz" => match (operations.not_ready)() {
            None if request.uri().query() == Some("shards") && !(operations.has_share_of_shards)() => {
                text_response(StatusCode::SERVICE_UNAVAILABLE, "the broker does not have its share of the shards yet\n")
            }
            None => text_response(StatusCode::OK, "ready\n"),
            Some(reason) => text_response(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        },
        "/ca.pem" => {
            let authorities = (operations.authorities)();
            if authorities.is_empty() {
                return text_response(StatusCode::SERVICE_UNAVAILABLE, "the broker has not read its CA yet\n");
            }
            text_response(StatusCode::OK, authorities)
        }
        "/metrics" | "/sd" => respond_with_token(operations, &request).await,
        _ => text_response(
            StatusCode::NOT_FOUND,
            "not found; available paths are /metrics, /sd, /ca.pem, /healthz and /readyz\n",
        ),
    }
}

/// Answers `/metrics` or `/sd`, if the request has the token.
async fn respond_with_token(operations: &Arc<OperationsSources>, request: &Request<Incoming>) -> HttpResponse {
    let is_allowed = match operations.token.allows(request).await {
        Ok(is_allowed) => is_allowed,
        Err(error) => {
            tracing::error!(%error, "token file cannot be read: refusing metrics requests");
            return text_response(StatusCode::INTERNAL_SERVER_ERROR, "the token file cannot be read\n");
        }
    };
    if !is_allowed {
        let mut response = text_response(StatusCode::UNAUTHORIZED, "the bearer token is missing or wrong\n");
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        return response;
    }

    if request.uri().path() == "/sd" {
        return response_of_type(StatusCode::OK, "application/json", (operations.targets)());
    }
    let accept = request.headers().get_all(ACCEPT).iter().filter_map(|accept| accept.to_str().ok());
    metrics_text(operations, MetricsFormat::from_accept(accept)).await
}

async fn metrics_text(operations: &Arc<OperationsSources>, format: MetricsFormat) -> HttpResponse {
    let operations = Arc::clone(operations);
    match tokio::task::spawn_blocking(move || format.convert((operations.metrics)())).await {
        Ok(body) => {
            let mut response = response_of_type(StatusCode::OK, format.content_type(), body);
            response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
            response
        }
        Err(error) => {
            tracing::error!(%error, "metrics cannot be collected");
            text_response(StatusCode::INTERNAL_SERVER_ERROR, "metrics could not be collected\n")
        }
    }
}

pub fn response_of_type(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

fn text_response(status: StatusCode, body: impl Into<Bytes>) -> HttpResponse {
    response_of_type(status, "text/plain; charset=utf-8", body)
}
