//! SASL authentication of a connection, at its start and when the client reauthenticates before its session expires
//! (KIP-368).
//!
//! An *exchange* is one authentication, during which only ApiVersions and SASL requests are allowed. It begins with
//! SaslHandshake, which selects the mechanism. The tokens follow in SaslAuthenticate requests, or, from old clients, as
//! *bare* frames without a request header. The last token creates the session.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::sasl::{FAILURE_DELAY, SaslFailure, SaslSession, SaslStep, mechanism_name};
use lockgate_auth::{Authorizer, Principal, Proof, Session};
use lockgate_common::limits;
use lockgate_config::SaslMechanism;
use lockgate_log::store::ByteSource;
use lockgate_protocol::api::ApiKey;
use lockgate_protocol::api::Handler;
use lockgate_protocol::{EncodedRequest, EncodedResponse, ProtocolError, encode};
use lockgate_services::Services;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ConnectionInfo;
use super::api_versions::api_versions_response;
use super::password_watch::PasswordWatch;

/// The session of a connection, and the SASL exchange that is in progress.
///
/// | `login` | `exchange` | The client |
/// |---|---|---|
/// | `None` | `Some` | is authenticating for the first time |
/// | `Some` | `None` | is authenticated, or needs no SASL |
/// | `Some` | `Some` | is reauthenticating |
pub(super) struct Authentication {
    login: Option<Login>,
    exchange: Option<SaslExchange>,
    last_reauthentication: Option<Instant>,
    /// Closes the connection.
    stop: CancellationToken,
}

struct Login {
    session: Arc<Session>,
    /// `None` without SASL.
    mechanism: Option<SaslMechanism>,
    expires: Option<Instant>,
    /// It is `None` unless the client has logged in with a password.
    password_watch: Option<PasswordWatch>,
}

struct SaslExchange {
    sasl: SaslSession,
    /// Whether tokens are frames without a request header, as after SaslHandshake version 0 and with GSSAPI without a
    /// handshake.
    has_bare_tokens: bool,
    started: Instant,
}

/// The response to one frame. If authentication has failed, the connection is closed after it.
pub(super) struct AuthenticationResponse {
    pub(super) response: EncodedResponse,
    pub(super) failed: bool,
}

impl From<EncodedResponse> for AuthenticationResponse {
    fn from(response: EncodedResponse) -> Self {
        Self { response, failed: false }
    }
}

/// The result of a SASL token.
enum TokenResult {
    /// The server's next token; another one has to come from the client.
    Continue(Bytes),
    /// The server's last token, and how long the session may last. Without a `lifetime`, it never expires.
    Authenticated {
        token: Bytes,
        lifetime: Option<Duration>,
    },
    Failed(SaslFailure),
}

impl Authentication {
    /// Starts an exchange on a listener with SASL. On other listeners, the connection gets its session at once.
    pub(super) fn new(
        info: &ConnectionInfo,
        certificate: Option<&[u8]>,
        services: &Services,
        stop: CancellationToken,
    ) -> Self {
        if info.sasl.is_some() {
            return Self {
                login: None,
                exchange: SaslExchange::start(info, services),
                last_reauthentication: None,
                stop,
            };
        }

        let proof = certificate.and_then(|certificate| Proof::of_certificate(certificate, info.is_revoked.clone()));
        let principal = match proof {
            Some(proof) => info.principal.clone().with_proof(proof),
            None => info.principal.clone(),
        };
        let login =
            Login { session: new_session(info, principal), mechanism: None, expires: None, password_watch: None };
        Self { login: Some(login), exchange: None, last_reauthentication: None, stop }
    }

    pub(super) fn session(&self) -> Option<&Arc<Session>> {
        self.login.as_ref().map(|login| &login.session)
    }

    fn session_mechanism(&self) -> Option<SaslMechanism> {
        self.login.as_ref().and_then(|login| login.mechanism)
    }

    /// Whether [`Self::handle_frame`] has to handle the next frame.
    pub(super) fn is_in_progress(&self) -> bool {
        self.exchange.is_some()
    }

    /// Whether the next frame may have an OAuth bearer token, which needs a higher frame limit.
    pub(super) fn expects_token(&self) -> bool {
        self.exchange.as_ref().is_some_and(|exchange| exchange.sasl.mechanism() == Some(SaslMechanism::OauthBearer))
    }

    /// When the exchange in progress has to be finished.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let timeout = Duration::from_secs(limits::AUTHENTICATION_SECONDS);
        self.exchange.as_ref().map(|exchange| exchange.started + timeout)
    }

    /// Whether the session has expired, so that the client may only reauthenticate.
    pub(super) fn has_expired(&self) -> bool {
        let Some(login) = &self.login else { return false };
        login.expires.is_some_and(|expires| expires <= Instant::now())
    }

    /// Whether the session has ended with its password, so that no further request may start.
    pub(super) fn is_revoked(&self) -> bool {
        let Some(login) = &self.login else { return false };
        login.password_watch.as_ref().is_some_and(PasswordWatch::has_ended_session)
    }

    pub(super) async fn handle_frame(
        &mut self,
        frame: Bytes,
        info: &ConnectionInfo,
        services: &Services,
    ) -> Result<AuthenticationResponse, ProtocolError> {
        if let Some(exchange) = &mut self.exchange {
            exchange.detect_skipped_handshake(&frame);
            if exchange.has_bare_tokens {
                return Ok(self.bare_token(&frame, info, services).await);
            }
        }

        let request = EncodedRequest::parse(frame)?;
        if request.api.handler != Handler::Authentication {
            return Err(ProtocolError::NotAuthenticated(request.api.key));
        }
        match request.api.key {
            ApiKey::ApiVersions => Ok(api_versions_response(&request, &services.cluster)?.into()),
            ApiKey::SaslHandshake => self.handshake(&request, info, services),
            // SaslAuthenticate is the only other API of this handler.
            _ => self.sasl_authenticate(&request, info, services).await,
        }
    }

    /// Handles SaslHandshake on a connection with a session. Refused without SASL, and within a second of the last one.
    pub(super) fn reauthenticate(
        &mut self,
        request: &EncodedRequest,
        info: &ConnectionInfo,
        services: &Services,
    ) -> Result<AuthenticationResponse, ProtocolError> {
        let is_too_early =
            self.last_reauthentication.is_some_and(|last| last.elapsed() < limits::REAUTHENTICATION_INTERVAL);
        if info.sasl.is_none() || is_too_early {
            return Ok(respond_after_authentication(request, services)?.into());
        }

        self.last_reauthentication = Some(Instant::now());
        self.exchange = SaslExchange::start(info, services);
        self.handshake(request, info, services)
    }

    fn handshake(
        &mut self,
        request: &EncodedRequest,
        info: &ConnectionInfo,
        services: &Services,
    ) -> Result<AuthenticationResponse, ProtocolError> {
        let Some(exchange) = &mut self.exchange else {
            return Ok(respond_after_authentication(request, services)?.into());
        };

        let handshake: SaslHandshakeRequest = request.decode()?;
        let mechanisms = exchange.sasl.mechanisms().map(StrBytes::from_static_str).collect();
        let mut response = SaslHandshakeResponse::default().with_mechanisms(mechanisms);

        let handshake_result = exchange.sasl.handshake(&handshake.mechanism);
        let failed = handshake_result.is_err();
        match handshake_result {
            // Version 0 is older than SaslAuthenticate, so its tokens come as bare frames.
            Ok(()) => exchange.has_bare_tokens = request.version == 0,
            Err(error) => {
                let audit = services.clients.authorizer.audit();
                audit.log_authentication_failure(None, info.host, &info.listener, "mechanism is not offered");
                response.error_code = error.code();
            }
        }

        let response = encode(&response, request.version, request.correlation_id)?;
        Ok(AuthenticationResponse { response, failed })
    }

    async fn sasl_authenticate(
        &mut self,
        request: &EncodedRequest,
        info: &ConnectionInfo,
        services: &Services,
    ) -> Result<AuthenticationResponse, ProtocolError> {
        if self.exchange.is_none() {
            return Ok(respond_after_authentication(request, services)?.into());
        }

        let message: SaslAuthenticateRequest = request.decode()?;
        let response = SaslAuthenticateResponse::default();
        let result = self.check_token(&message.auth_bytes, info, services).await;
        let failed = matches!(result, TokenResult::Failed(_));
        let response = match result {
            TokenResult::Continue(token) => response.with_auth_bytes(token),
            TokenResult::Authenticated { token, lifetime } => response
                .with_auth_bytes(token)
                .with_session_lifetime_ms(announced_lifetime_ms(lifetime, request.version)),
            TokenResult::Failed(failure) => {
                let message = Some(StrBytes::from_string(failure.message));
                response.with_error_code(failure.error.code()).with_error_message(message)
            }
        };

        let response = encode(&response, request.version, request.correlation_id)?;
        Ok(AuthenticationResponse { response, failed })
    }

    /// Handles a token without a request header. Errors have no response, so the connection is only closed.
    async fn bare_token(
        &mut self,
        message: &[u8],
        info: &ConnectionInfo,
        services: &Services,
    ) -> AuthenticationResponse {
        match self.check_token(message, info, services).await {
            // GSSAPI ends with the client's token, so nothing is sent. The client would mistake even an empty frame for
            // the response to its first request.
            TokenResult::Authenticated { .. } if self.session_mechanism() == Some(SaslMechanism::Gssapi) => {
                EncodedResponse::default().into()
            }
            TokenResult::Continue(token) | TokenResult::Authenticated { token, .. } => bare_response(&token).into(),
            TokenResult::Failed(_) => AuthenticationResponse { response: EncodedResponse::default(), failed: true },
        }
    }

    /// Handles the client's next token, and creates the session after the last one.
    async fn check_token(&mut self, message: &[u8], info: &ConnectionInfo, services: &Services) -> TokenResult {
        let session_mechanism = self.session_mechanism();
        // Both callers have checked that an exchange is in progress.
        let Some(exchange) = &mut self.exchange else { return TokenResult::Continue(Bytes::new()) };
        let mechanism = exchange.sasl.mechanism();

        // A reauthentication has to use the mechanism of the existing session.
        let step = match (session_mechanism, mechanism) {
            (Some(session_mechanism), Some(new_mechanism)) if new_mechanism != session_mechanism => {
                SaslStep::Failed(other_mechanism(session_mechanism))
            }
            _ => exchange.sasl.authenticate(message).await,
        };

        match step {
            SaslStep::Continue(bytes) => TokenResult::Continue(bytes),
            // The client has to acknowledge the challenge before it gets the error. It may disconnect instead, so the
            // failure is audited now.
            SaslStep::Rejected { challenge, failure } => {
                audit_failure(&failure, info, &services.clients.authorizer);
                TokenResult::Continue(challenge)
            }
            SaslStep::Done { principal, bytes, ends_ms: credential_expiry_ms } => {
                if let Some(failure) = self.failure_if_principal_changes(&principal) {
                    return fail_after_delay(failure, info, services).await;
                }

                let lifetime = session_lifetime(credential_expiry_ms, services);
                self.start_session(new_session(info, principal), mechanism, lifetime, services);
                TokenResult::Authenticated { token: bytes, lifetime }
            }
            SaslStep::Failed(failure) => fail_after_delay(failure, info, services).await,
        }
    }

    /// A reauthentication must not change the principal.
    fn failure_if_principal_changes(&self, new_principal: &Principal) -> Option<SaslFailure> {
        let principal = &self.session()?.principal;
        if principal == new_principal { None } else { Some(other_principal(principal, new_principal)) }
    }

    /// Ends a successful exchange. A reauthentication also replaces the session, although the principal's name is the
    /// same: the new [`Principal`] carries the [`Proof`] of the newer credential.
    fn start_session(
        &mut self,
        session: Arc<Session>,
        mechanism: Option<SaslMechanism>,
        lifetime: Option<Duration>,
        services: &Services,
    ) {
        services.clients.authorizer.audit().log_login(&session, mechanism.map_or("", mechanism_name));
        let expires = lifetime.map(|lifetime| Instant::now() + lifetime);
        let password_watch = PasswordWatch::start(&session, services, self.stop.clone());
        self.login = Some(Login { session, mechanism, expires, password_watch });
        self.exchange = None;
    }
}

/// Writes a failure to the audit log, and returns it after [`FAILURE_DELAY`].
async fn fail_after_delay(failure: SaslFailure, info: &ConnectionInfo, services: &Services) -> TokenResult {
    audit_failure(&failure, info, &services.clients.authorizer);
    tokio::time::sleep(FAILURE_DELAY).await;
    TokenResult::Failed(failure)
}

impl SaslExchange {
    fn start(info: &ConnectionInfo, services: &Services) -> Option<Self> {
        let mechanisms = info.sasl.as_ref()?;
        let sasl = services.clients.authenticator.session(Arc::clone(mechanisms));
        Some(Self { sasl, has_bare_tokens: false, started: Instant::now() })
    }

    /// A GSSAPI client may skip the handshake. If `frame` is its first token, this selects the mechanism, and switches
    /// to bare tokens.
    fn detect_skipped_handshake(&mut self, frame: &Bytes) {
        if !self.has_bare_tokens {
            self.has_bare_tokens = self.sasl.select_by_token(frame);
        }
    }
}

/// The session lifetime for a SaslAuthenticate response, in which 0 stands for none. Version 0 lacks the field. Such
/// clients are disconnected when the session expires, as in Kafka.
fn announced_lifetime_ms(lifetime: Option<Duration>, version: i16) -> i64 {
    match lifetime {
        Some(lifetime) if version >= 1 => lifetime.as_millis() as i64,
        _ => 0,
    }
}

/// Answers ApiVersions, and refuses SASL requests, when no exchange is in progress.
pub(super) fn respond_after_authentication(
    request: &EncodedRequest,
    services: &Services,
) -> Result<EncodedResponse, ProtocolError> {
    let error = ResponseError::IllegalSaslState;
    let message = StrBytes::from_static_str("this connection needs no (further) authentication");
    match request.api.key {
        ApiKey::ApiVersions => api_versions_response(request, &services.cluster),
        ApiKey::SaslHandshake => {
            let response = SaslHandshakeResponse::default().with_error_code(error.code());
            encode(&response, request.version, request.correlation_id)
        }
        // SaslAuthenticate is the only other API that gets here.
        _ => {
            let response =
                SaslAuthenticateResponse::default().with_error_code(error.code()).with_error_message(Some(message));
            encode(&response, request.version, request.correlation_id)
        }
    }
}

/// How long a session may last: until its credential expires, and at most `connections_max_reauth_ms`.
/// Returns `None` if neither limits it.
fn session_lifetime(credential_expiry_ms: Option<i64>, services: &Services) -> Option<Duration> {
    let max_ms = match services.config.connections_max_reauth_ms {
        0 => None,
        max_ms => Some(max_ms),
    };
    // At least 1 ms, because a lifetime of 0 tells the client that the session never expires.
    let left_ms = credential_expiry_ms.map(|at_ms| at_ms.saturating_sub(services.clock.now_ms()).max(1) as u64);

    let lifetime_ms = match (left_ms, max_ms) {
        (Some(left_ms), Some(max_ms)) => left_ms.min(max_ms),
        (Some(only_limit_ms), None) | (None, Some(only_limit_ms)) => only_limit_ms,
        (None, None) => return None,
    };
    Some(Duration::from_millis(lifetime_ms).min(limits::SESSION))
}

fn other_mechanism(before: SaslMechanism) -> SaslFailure {
    SaslFailure {
        error: ResponseError::SaslAuthenticationFailed,
        message: format!(
            "Authentication failed: a connection that was authenticated with SASL mechanism {0} can authenticate again \
             only with {0}",
            mechanism_name(before)
        ),
        claimed: None,
        reason: Some("another SASL mechanism than before on the same connection".into()),
    }
}

fn other_principal(before: &Principal, now: &Principal) -> SaslFailure {
    SaslFailure {
        error: ResponseError::SaslAuthenticationFailed,
        message: format!("Authentication failed: the principal of a connection cannot change from {before} to {now}"),
        claimed: Some(now.name().to_owned()),
        reason: Some("another principal than before on the same connection".into()),
    }
}

fn new_session(info: &ConnectionInfo, principal: Principal) -> Arc<Session> {
    Arc::new(Session { principal, host: info.host, listener: Arc::clone(&info.listener) })
}

fn bare_response(token: &[u8]) -> EncodedResponse {
    let mut frame = BytesMut::with_capacity(size_of::<u32>() + token.len());
    frame.put_u32(token.len() as u32);
    frame.put_slice(token);
    EncodedResponse { parts: vec![ByteSource::Memory(frame.freeze())] }
}

fn audit_failure(failure: &SaslFailure, info: &ConnectionInfo, authorizer: &Authorizer) {
    // A failure without a reason was audited at an earlier step.
    let Some(reason) = &failure.reason else { return };
    authorizer.audit().log_authentication_failure(failure.claimed.as_deref(), info.host, &info.listener, reason);
}
