//! The operations listener on loopback.

use std::io::Write;

use arc_swap::ArcSwap;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

struct RunningListener {
    address: SocketAddr,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

fn operations(token: MetricsToken, not_ready: Option<&'static str>) -> OperationsSources {
    OperationsSources {
        metrics: Box::new(|| "lockgate_up 1\n# EOF\n".to_owned()),
        targets: Box::new(|| "[]".to_owned()),
        authorities: Box::new(String::new),
        not_ready: Box::new(move || not_ready.map(str::to_owned)),
        has_share_of_shards: Box::new(|| false),
        shard_waits_for_journal: Box::new(|| false),
        console: None,
        token,
    }
}

async fn bound() -> OperationsListener {
    OperationsListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.expect("a free port")
}

async fn start(token: MetricsToken, not_ready: Option<&'static str>) -> RunningListener {
    let http = bound().await;
    let stop = CancellationToken::new();
    let address = http.address().expect("bound");
    let task = tokio::spawn(http.run(None, operations(token, not_ready), stop.clone()));
    RunningListener { address, stop, task }
}

impl RunningListener {
    /// Sends a request and returns everything that comes back.
    async fn ask(&self, request: &str) -> String {
        let mut stream = TcpStream::connect(self.address).await.expect("the listener accepts");
        stream.write_all(request.as_bytes()).await.expect("the request is taken");
        let mut answer = Vec::new();
        // The connection may be reset after the response.
        let _ = stream.read_to_end(&mut answer).await;
        String::from_utf8(answer).expect("answers are text")
    }

    async fn get(&self, path: &str, headers: &str) -> String {
        self.ask(&format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{headers}\r\n")).await
    }
}

#[tokio::test]
async fn routes_return_health_readiness_and_metrics() {
    let running = start(MetricsToken::None, Some("partitions are being opened")).await;
    assert!(running.get("/healthz", "").await.starts_with("HTTP/1.1 200"));
    let ready = running.get("/readyz", "").await;
    assert!(ready.starts_with("HTTP/1.1 503") && ready.contains("partitions are being opened"), "{ready}");
    let metrics = running.get("/metrics", "").await;
    assert!(metrics.contains("openmetrics-text") && metrics.ends_with("# EOF\n"), "{metrics}");
    let older = running.get("/metrics", "Accept: application/json\r\nAccept: text/plain;version=0.0.4\r\n").await;
    assert!(older.contains("text/plain; version=0.0.4") && older.ends_with("\r\n\r\nlockgate_up 1\n"), "{older}");
    assert!(running.get("/secret", "").await.starts_with("HTTP/1.1 404"));
    let post = running.ask("POST /metrics HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await;
    assert!(post.starts_with("HTTP/1.1 405"), "{post}");

    let without_shards = start(MetricsToken::None, None).await;
    assert!(without_shards.get("/readyz", "").await.starts_with("HTTP/1.1 200"));
    assert!(without_shards.get("/readyz?shards", "").await.starts_with("HTTP/1.1 503"));
}

#[tokio::test]
async fn metrics_need_current_token_of_file() {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    writeln!(file, "first").expect("written");
    let running = start(MetricsToken::in_file(file.path()).expect("a token"), None).await;
    for headers in ["", "Authorization: Bearer wrong\r\n", "Authorization: first\r\n", "Authorization: Bearer \r\n"] {
        assert!(running.get("/metrics", headers).await.starts_with("HTTP/1.1 401"), "{headers} was accepted");
    }
    assert!(running.get("/metrics", "Authorization: Bearer first\r\n").await.starts_with("HTTP/1.1 200"));
    assert!(running.get("/healthz", "").await.starts_with("HTTP/1.1 200"), "health needs no token");
    assert!(running.get("/sd", "").await.starts_with("HTTP/1.1 401"));
    let list = running.get("/sd", "Authorization: Bearer first\r\n").await;
    assert!(list.contains("application/json") && list.ends_with("[]"), "{list}");
    std::fs::write(file.path(), "second").expect("written");
    assert!(running.get("/metrics", "Authorization: Bearer first\r\n").await.starts_with("HTTP/1.1 401"));
    assert!(running.get("/metrics", "Authorization: Bearer second\r\n").await.starts_with("HTTP/1.1 200"));
    let utf16 = [0xFF, 0xFE].into_iter().chain("third\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(file.path(), utf16.collect::<Vec<u8>>()).expect("written");
    assert!(running.get("/metrics", "Authorization: Bearer third\r\n").await.starts_with("HTTP/1.1 200"));
    std::fs::write(file.path(), "").expect("written");
    assert!(running.get("/metrics", "Authorization: Bearer \r\n").await.starts_with("HTTP/1.1 401"));
}

#[test]
fn in_file_refuses_empty_file() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    assert!(
        MetricsToken::in_file(file.path()).err().is_some_and(|error| error.to_string().contains("contains no token"))
    );
}

#[tokio::test]
async fn health_is_served_before_token_is_known() {
    let http = bound().await;
    let address = http.address().expect("bound");
    let asking = async {
        let early = RunningListener { address, stop: CancellationToken::new(), task: tokio::spawn(async {}) };
        (early.get("/healthz", "").await, early.get("/metrics", "Authorization: Bearer \r\n").await)
    };
    let (health, metrics) = http.run_during(None, operations(MetricsToken::Unknown, None), asking).await;
    assert!(health.starts_with("HTTP/1.1 200") && metrics.starts_with("HTTP/1.1 401"), "{health} {metrics}");
    // The listener can be used again.
    let token = Arc::new(ArcSwap::from_pointee("token".to_owned()));
    let operations = operations(MetricsToken::Shared(token.clone()), None);
    let later = tokio::spawn(http.run(None, operations, CancellationToken::new()));
    let running = RunningListener { address, stop: CancellationToken::new(), task: later };
    assert!(running.get("/metrics", "Authorization: Bearer token\r\n").await.starts_with("HTTP/1.1 200"));
    token.store(Arc::new("newer".to_owned()));
    assert!(running.get("/metrics", "Authorization: Bearer token\r\n").await.starts_with("HTTP/1.1 401"));
    assert!(running.get("/metrics", "Authorization: Bearer other\r\n").await.starts_with("HTTP/1.1 401"));
}

#[tokio::test]
async fn idle_connections_do_not_block_health_checks() {
    let running = start(MetricsToken::None, None).await;
    let mut held = Vec::new();
    for _ in 0..3 * limits::HTTP_CONNECTIONS {
        held.push(TcpStream::connect(running.address).await.expect("the listener accepts"));
    }
    for _ in 0..10 {
        assert!(running.get("/healthz", "").await.starts_with("HTTP/1.1 200"));
    }
    let last = held.last_mut().expect("many");
    last.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("the newest are still open");
    assert!(last.read(&mut [0; 64]).await.is_ok_and(|count| count > 0));
}

#[tokio::test]
async fn large_headers_are_refused_and_stop_closes_idle_connections() {
    let running = start(MetricsToken::None, None).await;
    let large = format!("X: {}\r\n", "x".repeat(2 * limits::HTTP_HEADER_BYTES));
    let refused = running.get("/healthz", &large).await;
    assert!(!refused.starts_with("HTTP/1.1 200"), "{refused}");
    // An idle connection does not delay the stop.
    let mut idle = TcpStream::connect(running.address).await.expect("the listener accepts");
    idle.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").await.expect("the request is taken");
    let _ = idle.read(&mut [0; 64]).await.expect("an answer");
    running.stop.cancel();
    timeout(Duration::from_secs(5), running.task).await.expect("the listener ends").expect("without a panic");
}
