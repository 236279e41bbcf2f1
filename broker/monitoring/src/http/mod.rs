//! The HTTP listener for operations: `/metrics`, `/sd`, `/ca.pem`, `/healthz`, `/readyz` and `/console`.
//!
//! On loopback it serves plain HTTP. On other addresses it needs HTTPS, and a bearer token for `/metrics` and `/sd`.
//! Behind a proxy it needs the token on loopback too.
//! Time and size of each request are limited.

mod proxy_header;
mod routes;
#[cfg(test)]
mod tests;
mod token;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use lockgate_common::limits;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::proxy_header::read_proxy_header;
use self::routes::respond;
pub use self::routes::{ConsoleHandler, ConsoleRoute, OperationsSources, response_of_type};
pub use self::token::MetricsToken;

pub type HttpResponse = Response<Full<Bytes>>;

/// Returns the TLS configuration for the next connection.
pub type TlsConfigSource = Arc<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

pub struct OperationsListener(TcpListener);

impl OperationsListener {
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        Ok(Self(TcpListener::bind(address).await?))
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Serves until cancelled. Returns after the last connection is closed.
    pub fn run(
        self,
        tls: Option<TlsConfigSource>,
        operations: OperationsSources,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let connections = TaskTracker::new();
            stop.run_until_cancelled(self.accept(tls, operations, &connections, &stop)).await;
            connections.close();
            connections.wait().await;
        })
    }

    /// Serves while `work` runs, and returns its result.
    pub async fn run_during<T>(
        &self,
        tls: Option<TlsConfigSource>,
        operations: OperationsSources,
        work: impl Future<Output = T>,
    ) -> T {
        let connections = TaskTracker::new();
        let stop = CancellationToken::new();
        let _stop_on_return = stop.clone().drop_guard();
        tokio::select! {
            output = work => output,
            never = self.accept(tls, operations, &connections, &stop) => match never {},
        }
    }

    /// Accepts connections forever, and serves each one in a task of `connections`.
    fn accept<'a>(
        &'a self,
        tls: Option<TlsConfigSource>,
        operations: OperationsSources,
        connections: &'a TaskTracker,
        stop: &'a CancellationToken,
    ) -> BoxFuture<'a, Infallible> {
        Box::pin(async move {
            let operations = Arc::new(operations);
            // One token for each connection, oldest first. Cancelling a token closes its connection, and a connection that
            // ends cancels its own.
            let mut open_connections: VecDeque<CancellationToken> = VecDeque::new();
            loop {
                let stream = match self.0.accept().await {
                    Ok((stream, _)) => stream,
                    Err(error) => {
                        tracing::warn!(%error, "operations listener cannot accept connections");
                        tokio::time::sleep(limits::ACCEPT_RETRY).await;
                        continue;
                    }
                };

                make_room_for_connection(&mut open_connections);
                let connection_stop = CancellationToken::new();
                open_connections.push_back(connection_stop.clone());

                let tls = tls.clone();
                let operations = Arc::clone(&operations);
                let stop = stop.clone();
                connections.spawn(async move {
                    let time_limit = Duration::from_secs(limits::HTTP_CONNECTION_SECONDS);
                    let serving = timeout(time_limit, serve_connection(stream, tls, operations, stop));
                    if let Some(Err(_timed_out)) = connection_stop.run_until_cancelled(serving).await {
                        tracing::debug!("operations connection timed out");
                    }
                    connection_stop.cancel();
                });
            }
        })
    }
}

/// Forgets the connections that have ended, and closes the oldest one if the limit is still reached. A new connection
/// thus always gets a place, and clients that keep connections open cannot block health checks.
fn make_room_for_connection(open_connections: &mut VecDeque<CancellationToken>) {
    open_connections.retain(|connection_stop| !connection_stop.is_cancelled());
    if open_connections.len() < limits::HTTP_CONNECTIONS {
        return;
    }

    if let Some(oldest) = open_connections.pop_front() {
        oldest.cancel();
    }
}

async fn serve_connection(
    stream: TcpStream,
    tls: Option<TlsConfigSource>,
    operations: Arc<OperationsSources>,
    stop: CancellationToken,
) {
    let Ok(peer_address) = stream.peer_addr().map(|address| address.ip().to_canonical()) else { return };
    let Some(tls) = tls else { return serve_http(stream, peer_address, operations, stop).await };

    let time_limit = Duration::from_secs(limits::HTTP_HEADER_SECONDS);
    match timeout(time_limit, accept_tls(stream, &tls)).await {
        Ok(Ok(stream)) => serve_http(stream, peer_address, operations, stop).await,
        Ok(Err(error)) => tracing::debug!(%error, "operations connection failed in TLS handshake"),
        Err(_) => tracing::debug!("operations connection timed out in TLS handshake"),
    }
}

async fn accept_tls(mut stream: TcpStream, tls: &TlsConfigSource) -> io::Result<TlsStream<TcpStream>> {
    // A load balancer that sends PROXY headers also sends them in its health checks. The addresses in the header are
    // not trusted, so it is discarded.
    read_proxy_header(&mut stream).await?;
    TlsAcceptor::from(tls()).accept(stream).await
}

async fn serve_http<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    peer_address: IpAddr,
    operations: Arc<OperationsSources>,
    stop: CancellationToken,
) {
    let idle_timeout = Duration::from_secs(limits::HTTP_HEADER_SECONDS);
    serve_requests(
        stream,
        move |request| {
            let operations = Arc::clone(&operations);
            async move { respond(&operations, request, peer_address).await }
        },
        idle_timeout,
        limits::HTTP_HEADER_BYTES,
        stop,
    )
    .await;
}

/// Serves HTTP/1 until `stop`, or until the headers of the next request take longer than `idle_timeout`.
pub async fn serve_requests<F: Future<Output = HttpResponse>>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    respond: impl Fn(Request<Incoming>) -> F,
    idle_timeout: Duration,
    header_bytes: usize,
    stop: CancellationToken,
) {
    let service = service_fn(move |request| respond(request).map(Ok::<_, Infallible>));
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle_timeout)
        .max_buf_size(header_bytes)
        .max_headers(limits::HTTP_HEADERS)
        .serve_connection(TokioIo::new(stream), service);

    let mut connection = std::pin::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "HTTP connection failed");
    }
}
