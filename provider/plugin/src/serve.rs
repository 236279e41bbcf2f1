//! The plugin's process: handshake, socket, connections and shutdown.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::codegen::BoxFuture;

use super::handshake::{self, HandshakeError, PluginEnvironment};
use super::plugin_services::PluginServices;
use super::proto::tfplugin6::provider_server::ProviderServer;
use super::router::Router;
use super::server::GrpcProvider;
use super::tls::{PluginTls, TlsError};
use super::{Provider, logging};

/// The largest message in either direction. gRPC's default of 4 MiB may be too small for a schema or for the state of a large
/// resource. Terraform's own limit is 64 MiB.
const MAX_MESSAGE_BYTES: usize = 256 * 1024 * 1024;

const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a connection could not be accepted, so that a lasting error does not make the loop spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long calls that are under way may continue at shutdown. Terraform kills the process after two seconds.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(1500);

/// Time between checks whether Terraform is still the parent process.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Passes connections to the gRPC server after their TLS handshake.
type ConnectionSender = mpsc::Sender<io::Result<TlsStream<UnixStream>>>;

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Handshake(#[from] HandshakeFailure),
    #[error("could not listen on a socket for Terraform in {}: {source}", dir.display())]
    Socket { dir: PathBuf, source: io::Error },
    #[error("could not talk to Terraform: {0}")]
    Io(#[from] io::Error),
    #[error("serving Terraform failed: {0}")]
    Transport(#[from] tonic::transport::Error),
}

/// Terraform's environment variables were missing or could not be used.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct HandshakeFailure(#[from] HandshakeCause);

#[derive(Debug, thiserror::Error)]
enum HandshakeCause {
    #[error(transparent)]
    Environment(#[from] HandshakeError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// Serves Terraform until it shuts the plugin down, or has ended.
pub fn serve(provider: impl Provider) -> BoxFuture<(), ServeError> {
    serve_boxed(GrpcProvider::new(provider))
}

/// This function is not generic, so that the server is compiled in this crate, and not again in each one that awaits it.
fn serve_boxed(provider: GrpcProvider) -> BoxFuture<(), ServeError> {
    Box::pin(handshake_and_serve(provider))
}

async fn handshake_and_serve(provider: GrpcProvider) -> Result<(), ServeError> {
    let environment = PluginEnvironment::read(|key| std::env::var(key).ok()).map_err(|e| HandshakeFailure(e.into()))?;
    logging::init_logging();
    let tls = PluginTls::for_client(&environment.client_certificate_pem).map_err(|e| HandshakeFailure(e.into()))?;

    let parent_dir = environment.socket_dir.map_or_else(std::env::temp_dir, PathBuf::from);
    let socket_error = |source| ServeError::Socket { dir: parent_dir.clone(), source };
    // The folder is private to this user, and is deleted with its socket when this function returns.
    let folder = tempfile::Builder::new().prefix("lockgate-").tempdir_in(&parent_dir).map_err(socket_error)?;
    let socket_path = folder.path().join("plugin.sock");
    let listener = UnixListener::bind(&socket_path).map_err(socket_error)?;

    let stop = CancellationToken::new();
    spawn_shutdown_watcher(stop.clone())?;
    print_handshake_line(&socket_path, &tls)?;
    serve_on(listener, &tls, provider, stop).await
}

/// Tells Terraform where to connect, and which certificate to trust.
fn print_handshake_line(socket_path: &Path, tls: &PluginTls) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{}", handshake::handshake_line(socket_path, &tls.certificate))?;
    stdout.flush()
}

/// Serves on a socket until `stop`.
pub(super) async fn serve_on(
    listener: UnixListener,
    tls: &PluginTls,
    provider: GrpcProvider,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let (connection_sender, connection_receiver) = mpsc::channel(1);
    let acceptor = TlsAcceptor::from(Arc::clone(&tls.config));
    tokio::spawn(accept_connections(listener, acceptor, connection_sender, stop.clone()));

    let services = PluginServices { stop: stop.clone() };
    let provider = ProviderServer::new(provider)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let server = tonic::transport::Server::builder().serve_with_incoming_shutdown(
        Router { provider, services },
        ReceiverStream::new(connection_receiver),
        stop.clone().cancelled_owned(),
    );

    let grace_period = async {
        stop.cancelled().await;
        tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
    };
    tokio::select! {
        result = server => result.map_err(ServeError::from),
        () = grace_period => Ok(()),
    }
}

/// Accepts connections until `stop`, and starts a task for the TLS handshake of each.
async fn accept_connections(
    listener: UnixListener,
    acceptor: TlsAcceptor,
    connections: ConnectionSender,
    stop: CancellationToken,
) {
    loop {
        let accept_result = tokio::select! {
            result = listener.accept() => result,
            () = stop.cancelled() => return,
        };
        let stream = match accept_result {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::error!(%error, "connection from Terraform not accepted");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        tokio::spawn(complete_tls_handshake(stream, acceptor.clone(), connections.clone()));
    }
}

async fn complete_tls_handshake(stream: UnixStream, acceptor: TlsAcceptor, connections: ConnectionSender) {
    match tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => {
            // The channel is closed when the server has ended.
            let _ = connections.send(Ok(stream)).await;
        }
        Ok(Err(error)) => tracing::error!(%error, "TLS handshake failed"),
        Err(_) => tracing::error!("TLS handshake timed out"),
    }
}

/// Shuts the plugin down on SIGTERM and when Terraform has ended. SIGINT is ignored: Terraform gets it too, and then calls
/// StopProvider.
fn spawn_shutdown_watcher(stop: CancellationToken) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let terraform_pid = std::os::unix::process::parent_id();
    let mut parent_check = tokio::time::interval(PARENT_CHECK_INTERVAL);

    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => stop.cancel(),
                _ = parent_check.tick() => {
                    // A process gets another parent when its parent ends.
                    if std::os::unix::process::parent_id() != terraform_pid {
                        stop.cancel();
                    }
                }
                () = stop.cancelled() => return,
            }
        }
    });
    Ok(())
}
