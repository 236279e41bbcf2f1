//! The TLS handshake of a new connection, logins by client certificate, and their revocation.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lockgate_auth::Session;
use lockgate_common::limits;
use lockgate_connection::{ConnectionInfo, TcpSocket, TlsSocket};
use lockgate_trust::tls::{ListenerTls, subject_rfc2253, with_refusal_reason};
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{Admission, ListenerApi};

impl Admission {
    /// Does the TLS handshake, authenticates the client by its certificate, and serves it.
    pub(super) async fn serve_tls(
        &self,
        stream: TcpSocket,
        hello: Vec<u8>,
        tls: &Arc<ListenerTls>,
        mut info: ConnectionInfo,
    ) {
        let host = info.host;

        let time_limit = Duration::from_secs(limits::AUTHENTICATION_SECONDS);
        let handshake = timeout(time_limit, TlsSocket::accept(tls.config(), stream, hello));
        // rustls's error does not say why a client certificate was refused, so that reason is captured separately.
        let (timeout_result, refusal_reason) = with_refusal_reason(handshake).await;
        let stream = match timeout_result {
            Ok(Ok(stream)) => stream,
            Ok(Err((error, stream))) => return self.end_failed_handshake(stream, host, error, refusal_reason).await,
            Err(_elapsed) => return self.audit_failure(host, "TLS handshake timed out"),
        };

        // With SASL, the certificate only allows the connection, and SASL determines the principal.
        let logs_in_by_certificate = info.sasl.is_none();
        if logs_in_by_certificate {
            match tls.principal(stream.peer_certificates()) {
                Some(principal) => info.principal = principal,
                None => return self.audit_failure(host, "no mapping rule matches the client certificate's subject"),
            }
            if info.principal.is_reserved(&self.allowed_super_users) {
                let principal = &info.principal;
                let reason =
                    format!("{principal} needs its password, unless it is in the listener's allowed_super_users");
                self.services.audit().log_authentication_failure(
                    Some(principal.name()),
                    host,
                    &self.listener_name,
                    &reason,
                );
                return;
            }
        }

        let certificates = stream.peer_certificates().unwrap_or_default();
        let chain: Arc<[_]> = certificates.iter().map(|certificate| certificate.clone().into_owned()).collect();
        let has_client_certificate = !chain.is_empty();
        if has_client_certificate {
            self.note_client_certificate(tls, &chain, &mut info);
        }

        // This token ends only this connection. A revocation cancels it, and so does the listener's stop.
        let stop = self.stop.child_token();
        let drop_after_revocation = async {
            self.stop_when_revoked(tls, &chain, host, &stop).await;
            match self.api {
                // It ends by itself after `stop`, and must not be dropped before it has closed its share sessions.
                ListenerApi::Kafka => std::future::pending::<()>().await,
                // It does not watch `stop`, so the `select!` has to drop it.
                ListenerApi::SchemaRegistry(_) => {}
            }
        };
        tokio::select! {
            () = self.serve_api(stream, info, stop.clone()) => {}
            () = drop_after_revocation, if has_client_certificate => {}
        }
    }

    /// Audits the login, unless SASL is still to follow, and gives the connection a way to check for a revocation.
    fn note_client_certificate(
        &self,
        tls: &Arc<ListenerTls>,
        chain: &Arc<[CertificateDer<'static>]>,
        info: &mut ConnectionInfo,
    ) {
        if info.sasl.is_none() {
            let session =
                Session { principal: info.principal.clone(), host: info.host, listener: info.listener.clone() };
            self.services.audit().log_login(&session, "certificate");
        }

        let tls = tls.clone();
        let chain = chain.clone();
        info.is_revoked = Some(Arc::new(move || tls.is_revoked(&chain)));
    }

    /// Logs a failed TLS handshake, and closes the connection. `refusal_reason` is logged in place of `error`, if there is one.
    async fn end_failed_handshake(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        host: IpAddr,
        error: io::Error,
        refusal_reason: Option<String>,
    ) {
        // Port scans and health probes close the connection early, which is not an authentication failure.
        if error.kind() != io::ErrorKind::InvalidData {
            tracing::debug!(%host, listener = &*self.listener_name, %error, "connection lost during the TLS handshake");
            return;
        }

        let reason = refusal_reason.unwrap_or_else(|| error.to_string());
        self.audit_failure(host, &format!("TLS handshake: {reason}"));
        close_after_alert(stream).await;
    }

    /// Waits until the client's certificate is revoked, and then cancels the connection's token `stop`.
    async fn stop_when_revoked(
        &self,
        tls: &ListenerTls,
        chain: &[CertificateDer<'static>],
        host: IpAddr,
        stop: &CancellationToken,
    ) {
        tls.wait_until_revoked(chain).await;
        let name = chain.first().and_then(|leaf| subject_rfc2253(leaf)).unwrap_or_default();
        self.audit_failure(host, &format!("the client certificate {name:?} is revoked: its connection is closed"));
        stop.cancel();
    }
}

/// Closes the connection so that the client can read the TLS alert. With unread data, the kernel would reset the
/// connection, and the client would not learn the reason.
async fn close_after_alert(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    // Errors and the timeout are ignored: the client may have disconnected already, or may never do so.
    let _ = timeout(Duration::from_secs(limits::TLS_ALERT_SECONDS), shut_down_and_drain(&mut stream)).await;
}

/// Closes the sending side, and discards a limited number of the bytes that the client still sends.
async fn shut_down_and_drain(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<u64> {
    stream.shutdown().await?;
    let mut rest = stream.take(limits::FRAME_BEFORE_AUTHENTICATION as u64);
    tokio::io::copy(&mut rest, &mut tokio::io::sink()).await
}
