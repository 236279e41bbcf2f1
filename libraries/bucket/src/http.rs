//! Sends object_store's requests through the HTTP client that the rest of Lockgate uses (reqwest on rustls and ring).
//! object_store's own connector would bring a second reqwest with a second crypto library.
//!
//! It also keeps a stalled connection from delaying a request for long. If the response to a small request is late,
//! the request is *retried early*, on a new connection. And a response fails if its body stops arriving.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper::body::{Frame, SizeHint};
use object_store::ClientOptions;
use object_store::client::{
    ClientConfigKey, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use reqwest::{Body, Client, ClientBuilder, Method, Request, StatusCode, Url, redirect};
use rustls::{ClientConfig, RootCertStore};
use tokio::time::{Instant, Sleep, sleep, timeout};

use crate::answers::note_answer;
use crate::copier::{add_source, is_copy};
use crate::error::{Result, SetupError};
use crate::s3_deletions::{is_delete_objects, normalize_response};

/// The time limit for one whole request, which is enough for the largest ones: upload parts of a few MiB.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for a copy within the store, which sends no response until it has copied up to 512 MiB.
const COPY_TIMEOUT: Duration = Duration::from_secs(300);
/// Requests below this size usually get their response within some tens of milliseconds. This size and the timeouts
/// below are what AWS recommends.
const SMALL_REQUEST_BYTES: usize = 512 << 10;
/// The base timeouts of the first and second attempt at a small request. Twice the average response time is added to
/// each. The third and last attempt has [`REQUEST_TIMEOUT`].
const FIRST_ATTEMPT_TIMEOUTS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(4)];
/// A response time enters the moving average with at most this, so that an outage does not inflate later timeouts.
const MAX_SAMPLE_MS: u64 = 5_000;
/// A response fails if no further part of its body arrives for this long. object_store then requests the rest.
const BODY_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause before status 429 is passed on. Some stores let an object change only once a second (Google Cloud Storage,
/// R2), and without the pause object_store would retry too soon.
const TOO_MANY_REQUESTS_PAUSE: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit for one request to the instance's metadata service, which is near.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// A request extension that selects a separate connection pool for background work. A connection's task stays on the
/// runtime that opened it, so with one pool urgent requests could have to wait for the background runtime.
#[derive(Clone, Copy, Debug)]
pub struct BackgroundRequest;

/// A request extension for one of many uploads that saturate the network. A late response is expected for such an
/// upload, so it is not retried early.
#[derive(Clone)]
pub struct BulkUpload;

/// Makes clients for object_store.
#[derive(Debug)]
pub struct StoreHttpConnector;

impl HttpConnector for StoreHttpConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let service =
            if is_metadata(options) { StoreHttpService::for_metadata() } else { StoreHttpService::for_store() };
        let service = service
            .map_err(|reason| object_store::Error::Generic { store: "HTTP", source: reason.to_string().into() })?;
        Ok(HttpClient::new(service))
    }
}

/// Whether object_store wants a client for the metadata service. Its connect timeout of one second is the only sign of that.
fn is_metadata(options: &ClientOptions) -> bool {
    options.get_config_value(&ClientConfigKey::ConnectTimeout).as_deref() == Some("1s")
}

/// Gives the same client, and so the same connections, to all stores that are built with it.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedHttpConnector(Arc<OnceLock<HttpClient>>);

impl HttpConnector for SharedHttpConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        if is_metadata(options) {
            return StoreHttpConnector.connect(options);
        }
        if let Some(client) = self.0.get() {
            return Ok(client.clone());
        }

        let client = StoreHttpConnector.connect(options)?;
        Ok(self.0.get_or_init(|| client).clone())
    }
}

/// A client that trusts the root certificates of this machine.
pub fn client(connect_timeout: Duration) -> Result<Client> {
    build_client(Client::builder().timeout(REQUEST_TIMEOUT).connect_timeout(connect_timeout), native_roots())
}

fn native_roots() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    // Errors in loading are ignored: plain HTTP needs no roots, and HTTPS then fails with a certificate error.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(roots)
}

/// A client for the metadata service of this machine. It uses no TLS, and no proxy, which would return the proxy machine's metadata.
pub fn metadata_client() -> Result<Client> {
    build_client(
        Client::builder().timeout(METADATA_TIMEOUT).connect_timeout(METADATA_TIMEOUT).no_proxy(),
        Arc::new(RootCertStore::empty()),
    )
}

fn build_client(builder: ClientBuilder, roots: Arc<RootCertStore>) -> Result<Client> {
    let provider = Arc::new(lockgate_common::crypto::ring_provider());
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    builder
        .tls_backend_preconfigured(tls)
        // A request's signature is valid for one address only, so a redirected request would be refused.
        .redirect(redirect::Policy::none())
        .user_agent(concat!("lockgate/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(SetupError::Client)
}

#[derive(Debug)]
struct StoreHttpService {
    client: Client,
    background_client: Client,
    /// `None` for the metadata service, whose requests are not retried early.
    early_retrier: Option<EarlyRetrier>,
}

impl StoreHttpService {
    fn for_store() -> Result<Self> {
        let roots = native_roots();
        let builder = || Client::builder().timeout(REQUEST_TIMEOUT).connect_timeout(CONNECT_TIMEOUT);
        let unpooled_client = build_client(builder().pool_max_idle_per_host(0), roots.clone())?;
        let background_client = build_client(builder(), roots.clone())?;
        Ok(Self {
            client: build_client(builder(), roots)?,
            background_client,
            early_retrier: Some(EarlyRetrier { unpooled_client, average_response_ms: AtomicU64::new(0) }),
        })
    }

    fn for_metadata() -> Result<Self> {
        let client = metadata_client()?;
        Ok(Self { background_client: client.clone(), client, early_retrier: None })
    }

    fn pooled(&self, request: &HttpRequest) -> &Client {
        if request.extensions().get::<BackgroundRequest>().is_some() { &self.background_client } else { &self.client }
    }
}

/// Decides when the response to a small request is late, and repeats the request then.
#[derive(Debug)]
struct EarlyRetrier {
    /// The client for the retries. It opens a new connection for every request, since pooled ones may lead to the
    /// server that has not responded.
    unpooled_client: Client,
    /// The moving average of the response time of small requests. It extends their timeouts, so that a slow store gets
    /// no needless retries.
    average_response_ms: AtomicU64,
}

impl EarlyRetrier {
    /// Sends a small request through `pooled`, and retries it on a new connection if the response is late.
    ///
    /// The first attempt of a conditional write may have succeeded, in which case the store refuses the retry. The same happens with
    /// object_store's own retries, so callers read the object after a failed condition.
    async fn send_small(&self, pooled: &Client, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut attempts = FuturesUnordered::new();
        attempts.push(self.send_timed(pooled, request.clone()));
        for base_timeout in FIRST_ATTEMPT_TIMEOUTS {
            let average_time = Duration::from_millis(self.average_response_ms.load(Ordering::Relaxed));
            let wait = base_timeout + 2 * average_time;
            if let Ok(response) = timeout(wait, attempts.select_next_some()).await {
                return response;
            }

            tracing::debug!(
                target: "lockgate_client::bucket::http",
                method = %request.method(),
                patience = ?wait,
                "no response from the store: request repeated on a new connection"
            );
            // A page of a listing is also late if the store walks over many deleted objects. A new attempt would take as long.
            if !is_listing(&request) {
                attempts.clear();
            }
            attempts.push(self.send_timed(&self.unpooled_client, request.clone()));
        }
        attempts.select_next_some().await
    }

    /// Sends a request, and adds its response time to the moving average.
    async fn send_timed(&self, client: &Client, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let began = Instant::now();
        let response = send(client, request).await?;
        let took_ms = (began.elapsed().as_millis() as u64).min(MAX_SAMPLE_MS);

        // The new sample makes up a quarter of the moving average.
        let average_response_ms = (3 * self.average_response_ms.load(Ordering::Relaxed) + took_ms) / 4;
        self.average_response_ms.store(average_response_ms, Ordering::Relaxed);
        Ok(response)
    }
}

#[async_trait::async_trait]
impl HttpService for StoreHttpService {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        add_source(&mut request)?;
        let is_deletion = is_delete_objects(&request);

        let pooled = self.pooled(&request);
        let response = match &self.early_retrier {
            Some(retrier) if may_retry_early(&request) => retrier.send_small(pooled, request).await?,
            _ => send(pooled, request).await?,
        };

        let is_from_store = self.early_retrier.is_some();
        if is_from_store && shows_that_store_works(response.status()) {
            note_answer();
        }
        if response.status() == StatusCode::TOO_MANY_REQUESTS {
            sleep(TOO_MANY_REQUESTS_PAUSE).await;
        }
        if is_deletion && response.status().is_success() {
            return normalize_response(response).await;
        }
        Ok(response)
    }
}

fn shows_that_store_works(status: StatusCode) -> bool {
    status.is_success()
        || matches!(
            status,
            StatusCode::NOT_MODIFIED | StatusCode::NOT_FOUND | StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED
        )
}

/// Whether the request asks S3, Google or Azure for a page of a listing.
fn is_listing(request: &HttpRequest) -> bool {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    parameters.any(|parameter| matches!(parameter, "list-type=2" | "comp=list"))
}

/// Whether the request is safe to repeat, and should get its response quickly.
fn may_retry_early(request: &HttpRequest) -> bool {
    let is_repeatable = matches!(*request.method(), Method::GET | Method::HEAD | Method::PUT);
    let is_small = request.body().content_length() < SMALL_REQUEST_BYTES;
    let is_expected_to_be_slow = is_copy(request.headers()) || request.extensions().get::<BulkUpload>().is_some();
    is_repeatable && is_small && !is_expected_to_be_slow
}

/// Sends a request once, and converts between the types of object_store and reqwest.
async fn send(client: &Client, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    let (parts, body) = request.into_parts();
    let url = Url::parse(&parts.uri.to_string()).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
    let mut request = Request::new(parts.method, url);
    let mut body_timeout = BODY_TIMEOUT;
    if is_copy(&parts.headers) {
        *request.timeout_mut() = Some(COPY_TIMEOUT);
        body_timeout = COPY_TIMEOUT;
    }
    *request.headers_mut() = parts.headers;
    *request.body_mut() = Some(match body.as_bytes() {
        Some(bytes) => Body::from(bytes.clone()),
        None => Body::wrap(body),
    });

    let response = client.execute(request).await.map_err(http_error)?;
    let response: hyper::Response<Body> = response.into();
    let (parts, body) = response.into_parts();
    let body = TimedBody { body, timeout: body_timeout, silence_timer: None };
    Ok(HttpResponse::from_parts(parts, HttpResponseBody::new(body)))
}

/// The body of a response, which fails when nothing more of it arrives.
struct TimedBody {
    body: Body,
    timeout: Duration,
    /// The timer for `timeout`. It starts when the body has no frame ready, and is removed when a frame arrives.
    silence_timer: Option<Pin<Box<Sleep>>>,
}

impl hyper::body::Body for TimedBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.silence_timer = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(http_error)));
        }

        let timeout = self.timeout;
        let silence_timer = self.silence_timer.get_or_insert_with(|| Box::pin(sleep(timeout)));
        ready!(silence_timer.as_mut().poll(cx));

        let error = HttpError::new(HttpErrorKind::Timeout, io::Error::from(io::ErrorKind::TimedOut));
        Poll::Ready(Some(Err(error)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

fn http_error(error: reqwest::Error) -> HttpError {
    let kind = if error.is_timeout() {
        HttpErrorKind::Timeout
    } else if error.is_connect() {
        HttpErrorKind::Connect
    } else if error.is_decode() {
        HttpErrorKind::Decode
    } else {
        kind_of_cause(&error)
    };
    // The URL may contain a secret. object_store adds it to its own error when that is safe.
    HttpError::new(kind, error.without_url())
}

/// Classifies an error by its chain of causes. The kind decides whether object_store retries the request: it may do so
/// after a broken connection or a timeout, but not after an `Unknown` error, such as a malformed response.
fn kind_of_cause(error: &reqwest::Error) -> HttpErrorKind {
    let mut cause = error.source();
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<hyper::Error>() {
            if error.is_closed() || error.is_incomplete_message() || error.is_body_write_aborted() {
                return HttpErrorKind::Request;
            } else if error.is_timeout() {
                return HttpErrorKind::Timeout;
            }
        }

        if let Some(error) = error.downcast_ref::<io::Error>() {
            match error.kind() {
                io::ErrorKind::TimedOut => return HttpErrorKind::Timeout,
                io::ErrorKind::ConnectionAborted
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::BrokenPipe
                | io::ErrorKind::UnexpectedEof => return HttpErrorKind::Interrupted,
                _ => {}
            }
        }
        cause = error.source();
    }
    HttpErrorKind::Unknown
}
