//! An HTTP proxy between one client and an S3-compatible store. It delays, refuses and loses requests, restricts the
//! client to some keys, and counts requests. Each broker has its own, so that a single broker can be disconnected.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{AUTHORIZATION, CONNECTION, IF_MATCH, IF_NONE_MATCH, TRANSFER_ENCODING};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rand::RngExt;
use tokio::net::TcpListener;
use tokio::sync::watch;

/// The injected faults. There are none by default.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Faults {
    /// Latency that is added to every request, as over a distance.
    pub latency: Duration,
    /// Upper bound of an additional random delay.
    pub delay: Duration,
    /// Fraction of requests that get 503 SlowDown and are not applied.
    pub slow_down: f64,
    /// Fraction of requests that get 500 and are not applied. Half of those that create an object only if absent get
    /// the 409 of S3 instead, which does not mean that the object exists.
    pub errors: f64,
    /// Fraction of requests that are applied but whose response is lost.
    pub lost_answers: f64,
    /// Fraction of reads and replacements that get 404, as they may on S3 for 15 minutes after versioning is enabled.
    pub missed_objects: f64,
    /// Reads work, and everything else gets 503 SlowDown.
    pub refuses_writes: bool,
    /// Fraction of requests that get 403 AccessDenied, as they may until a new permission has reached all servers of a cloud.
    pub denied: f64,
    /// Deletions get 403.
    pub refuses_deletes: bool,
    /// Requests that are signed with this access key id get 403, as when it has expired. The brokers of a cluster have `test`.
    pub refused_key: Option<&'static str>,
    /// Writes and deletions that are signed with this access key id get 403.
    pub read_only_key: Option<&'static str>,
    pub cut: Option<StoreOutage>,
    /// Removes `If-None-Match`: requests that create an object only if absent overwrite it.
    pub overwrites: bool,
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |part: f64, what: &str| (part > 0.0).then(|| format!("{:.0} % {what}", part * 100.0));
        let wrong = [
            self.cut.map(|cut| format!("{cut:?}s").to_lowercase()),
            (!self.latency.is_zero()).then(|| format!("{} ms away", self.latency.as_millis())),
            (!self.delay.is_zero()).then(|| format!("up to {} ms late", self.delay.as_millis())),
            part(self.slow_down, "slow down"),
            part(self.errors, "errors"),
            part(self.lost_answers, "answers lost"),
            part(self.missed_objects, "objects missed"),
            part(self.denied, "denied"),
            self.refuses_writes.then(|| "writes refused".to_owned()),
            self.refuses_deletes.then(|| "deletions refused".to_owned()),
            self.refused_key.map(|key| format!("key {key} refused")),
            self.read_only_key.map(|key| format!("key {key} read-only")),
            self.overwrites.then(|| "overwrites".to_owned()),
        ];
        write!(f, "{}", wrong.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// How the store is unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreOutage {
    /// Connections are closed.
    Refuse,
    /// Connections stay open without a response.
    Swallow,
}

/// The total of one kind of request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub requests: u64,
    /// Size of the bodies in both directions.
    pub sent: u64,
    pub received: u64,
}

/// Traffic by method and folder. The folder is below the cluster's URL and has no numbers: `shards/wal`, `controller`, `public`.
pub type RequestCounts = BTreeMap<(String, String), Traffic>;

/// A proxy to the store, which runs until it is dropped.
pub struct StoreProxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    /// Dropping it ends the proxy's tasks, and with them every connection.
    runtime: Option<tokio::runtime::Runtime>,
}

struct Shared {
    store: SocketAddr,
    /// `bucket/prefix/` of the cluster.
    root: String,
    client: Client<HttpConnector, Full<Bytes>>,
    faults: watch::Sender<Faults>,
    /// Prefixes below the root that the client may use; all when absent.
    allowed: Mutex<Option<Vec<String>>>,
    counted: Mutex<RequestCounts>,
}

/// The connection is closed without a response.
#[derive(Debug, thiserror::Error)]
#[error("the proxy lost this request")]
struct LostRequest;

type ProxyResponse = Response<Full<Bytes>>;

impl StoreProxy {
    /// Starts a proxy for the store at this address and a cluster at `s3://<bucket>/<prefix>`.
    pub fn start(store: SocketAddr, bucket: &str, prefix: &str) -> Result<Self> {
        Self::at(Ipv4Addr::LOCALHOST, store, bucket, prefix)
    }

    /// Starts such a proxy at another address of this machine.
    pub fn at(host: Ipv4Addr, store: SocketAddr, bucket: &str, prefix: &str) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind((host, 0)))?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            store,
            root: format!("{bucket}/{prefix}/"),
            client: Client::builder(TokioExecutor::new()).build_http(),
            faults: watch::Sender::new(Faults::default()),
            allowed: Mutex::new(None),
            counted: Mutex::new(BTreeMap::new()),
        });
        runtime.spawn(accept(listener, shared.clone()));
        Ok(Self { address, shared, runtime: Some(runtime) })
    }

    /// The `endpoint` for a cluster URL.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Applies to new requests and to those in flight.
    pub fn set(&self, faults: Faults) {
        self.shared.faults.send_replace(faults);
    }

    /// Refuses every key that does not begin with one of these below the cluster's URL, such as `public/`.
    pub fn allow_only(&self, prefixes: &[&str]) {
        *self.shared.allowed.lock().expect("no panic under the lock") =
            Some(prefixes.iter().map(|prefix| prefix.to_string()).collect());
    }

    /// Requests that reached the store since the last call.
    pub fn take_counted(&self) -> RequestCounts {
        std::mem::take(&mut *self.shared.counted.lock().expect("no panic under the lock"))
    }
}

impl Drop for StoreProxy {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let _ = stream.set_nodelay(true);
        let shared = shared.clone();
        tokio::spawn(async move {
            let service = service_fn(|request| {
                let shared = shared.clone();
                async move { shared.serve(request).await }
            });
            // An error means that the connection was cut, by the proxy or by the client.
            let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

impl Shared {
    async fn serve(&self, request: Request<Incoming>) -> Result<ProxyResponse, LostRequest> {
        let (mut parts, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| LostRequest)?.to_bytes();
        let keys = self.keys(&parts.uri, &parts.method, &body);
        if !self.may_use(&keys) {
            return Ok(refusal(StatusCode::FORBIDDEN, "AccessDenied"));
        }

        let faults = self.faults.borrow().clone();
        let delay = faults.latency + faults.delay.mul_f64(lockgate_seed::next_rng().random());
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        self.reachable().await?;

        let signature = parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if faults.refused_key.is_some_and(|key| signature.contains(&format!("Credential={key}/"))) {
            return Ok(refusal(StatusCode::FORBIDDEN, "InvalidAccessKeyId"));
        }
        let deletes =
            parts.method == Method::DELETE || parts.uri.query().is_some_and(|query| query.starts_with("delete"));
        if faults.refuses_deletes && deletes || with_probability(faults.denied) {
            return Ok(refusal(StatusCode::FORBIDDEN, "AccessDenied"));
        }
        let reads = matches!(parts.method, Method::GET | Method::HEAD);
        if !reads && faults.read_only_key.is_some_and(|key| signature.contains(&format!("Credential={key}/"))) {
            return Ok(refusal(StatusCode::FORBIDDEN, "AccessDenied"));
        }

        if with_probability(faults.slow_down) || faults.refuses_writes && !reads {
            return Ok(refusal(StatusCode::SERVICE_UNAVAILABLE, "SlowDown"));
        }
        if with_probability(faults.errors) {
            return Ok(if parts.headers.contains_key(IF_NONE_MATCH) && !reads && with_probability(0.5) {
                refusal(StatusCode::CONFLICT, "ConditionalRequestConflict")
            } else {
                refusal(StatusCode::INTERNAL_SERVER_ERROR, "InternalError")
            });
        }

        let is_listing = parts.uri.query().is_some_and(|query| query.contains("list-type"));
        let needs_object = reads && !is_listing || parts.headers.contains_key(IF_MATCH);
        if needs_object && with_probability(faults.missed_objects) {
            return Ok(refusal(StatusCode::NOT_FOUND, "NoSuchKey"));
        }
        if faults.overwrites {
            parts.headers.remove(IF_NONE_MATCH);
        }

        let method = parts.method.to_string();
        let sent = body.len() as u64;
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        parts.uri = format!("http://{}{path}", self.store).parse().map_err(|_| LostRequest)?;
        let answer = self.client.request(Request::from_parts(parts, Full::new(body))).await.map_err(|_| LostRequest)?;
        let answer = whole(answer).await?;
        let received = answer.body().size_hint().exact().unwrap_or_default();
        self.count(method, keys.first().map_or("", String::as_str), sent, received);

        self.reachable().await?;
        if with_probability(faults.lost_answers) { Err(LostRequest) } else { Ok(answer) }
    }

    /// Requests that wait for the end of a cut fail as well.
    async fn reachable(&self) -> Result<(), LostRequest> {
        let cut = self.faults.borrow().cut;
        if cut == Some(StoreOutage::Swallow) {
            let _ = self.faults.subscribe().wait_for(|faults| faults.cut != Some(StoreOutage::Swallow)).await;
        }
        if cut.is_some() { Err(LostRequest) } else { Ok(()) }
    }

    /// The keys or prefixes of a request, relative to the cluster's URL. Keys outside of it are complete.
    fn keys(&self, uri: &Uri, method: &Method, body: &[u8]) -> Vec<String> {
        let path = percent_encoding::percent_decode_str(uri.path().trim_start_matches('/')).decode_utf8_lossy();
        let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
        let keys = match (key, method) {
            ("", &Method::POST) => keys_to_delete(&String::from_utf8_lossy(body)),
            ("", _) => {
                let mut options = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
                let prefix = options.find(|(name, _)| name == "prefix");
                vec![prefix.map_or_else(String::new, |(_, prefix)| prefix.into_owned())]
            }
            (key, _) => vec![key.to_owned()],
        };
        let below = |key: String| {
            let whole = format!("{bucket}/{key}");
            whole.strip_prefix(&self.root).map(str::to_owned).unwrap_or(whole)
        };
        keys.into_iter().map(below).collect()
    }

    fn may_use(&self, keys: &[String]) -> bool {
        let allowed = self.allowed.lock().expect("no panic under the lock");
        let Some(allowed) = &*allowed else { return true };
        keys.iter().all(|key| allowed.iter().any(|prefix| key.starts_with(prefix)))
    }

    fn count(&self, method: String, key: &str, sent: u64, received: u64) {
        let mut counted = self.counted.lock().expect("no panic under the lock");
        let traffic = counted.entry((method, place(key))).or_default();
        traffic.requests += 1;
        traffic.sent += sent;
        traffic.received += received;
    }
}

/// A request for many objects at once, which has the keys in its body.
fn keys_to_delete(body: &str) -> Vec<String> {
    let keys = body.split("<Key>").skip(1).filter_map(|rest| rest.split_once("</Key>"));
    keys.map(|(key, _)| key.to_owned()).collect()
}

/// The folder of a key without the numbers in it.
fn place(key: &str) -> String {
    let folder = key.rsplit_once('/').map_or("", |(folder, _)| folder);
    let named = folder.split('/').filter(|part| !part.bytes().all(|byte| byte.is_ascii_digit()));
    named.collect::<Vec<_>>().join("/")
}

fn with_probability(part: f64) -> bool {
    part > 0.0 && lockgate_seed::next_rng().random_bool(part.min(1.0))
}

fn refusal(status: StatusCode, code: &str) -> ProxyResponse {
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?><Error><Code>{code}</Code><Message>{code}</Message></Error>"
    );
    let mut answer = Response::new(Full::new(Bytes::from(body)));
    *answer.status_mut() = status;
    answer
}

/// Reads the body into memory, and removes the headers about its transfer.
async fn whole(answer: Response<Incoming>) -> Result<ProxyResponse, LostRequest> {
    let (mut parts, body) = answer.into_parts();
    let body = body.collect().await.map_err(|_| LostRequest)?.to_bytes();
    parts.headers.remove(TRANSFER_ENCODING);
    parts.headers.remove(CONNECTION);
    Ok(Response::from_parts(parts, Full::new(body)))
}
