//! [`Admin`], and how its requests reach a broker.
//!
//! A request takes one of two routes:
//!
//! - `call` sends it to a bootstrap server. These requests share one connection, which is opened on first use and
//!   reopened after it breaks.
//! - `call_broker` sends it to one broker: through the bootstrap server in a Lockgate cluster, and to the broker's advertised
//!   address in others.
//!
//! Each has a `_raw` variant, which does the I/O and leaves the response undecoded. Concurrent calls do not wait for
//! each other: their requests are in flight together.

use std::collections::HashMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::protocol::{Decodable, Request, VersionRange};
use lockgate_ssh::SshError;
use tokio::sync::{Mutex, OnceCell};

use super::routing::Routes;
use super::spare_connections::SpareConnections;
use crate::connection::{AnyRequest, BrokerConnection, ConnectionError, Login, decode};
use crate::error::{Error, ErrorContext, Result, UnreachableCause, UnreachableServer};
use crate::profile::{FIRST_LOGIN_INDEX, Profile};
use crate::records::SocksServer;
use crate::settings::Settings;

/// Describes how this client uses one API of the Kafka protocol.
#[derive(Clone, Copy)]
pub(super) struct Api {
    pub(super) name_in_errors: &'static str,
    /// Versions that this client speaks.
    pub(super) versions: VersionRange,
    pub(super) is_repeatable: bool,
}

impl Api {
    pub(super) const fn repeatable(name: &'static str, versions: RangeInclusive<i16>) -> Self {
        Self {
            name_in_errors: name,
            versions: VersionRange { min: *versions.start(), max: *versions.end() },
            is_repeatable: true,
        }
    }

    /// After a broken connection it is not known whether the change was made.
    pub(super) const fn not_repeatable(name: &'static str, versions: RangeInclusive<i16>) -> Self {
        Self { is_repeatable: false, ..Self::repeatable(name, versions) }
    }

    /// Whether a request may be sent again after this error.
    fn may_repeat_after(self, error: &ConnectionError) -> bool {
        match error {
            ConnectionError::NotSent => true,
            // The connection broke, so the broker may have carried out the request.
            ConnectionError::Io(_) | ConnectionError::Tls(_) => self.is_repeatable,
            _ => false,
        }
    }

    /// The newest version that both sides speak.
    pub(super) fn version_for(self, api_key: i16, connection: &BrokerConnection) -> Result<i16> {
        connection.negotiate_version(api_key, self.versions).ok_or_else(|| {
            let server = connection.server().to_owned();
            Error::Unsupported { what: self.name_in_errors.to_owned(), server }
        })
    }
}

/// A broker's id, and its advertised address as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BrokerAddress {
    pub(super) id: i32,
    pub(super) server: String,
}

impl BrokerAddress {
    pub(super) fn new(id: i32, host: &str, port: i32) -> Self {
        Self { id, server: format!("{host}:{port}") }
    }
}

/// A response that is not decoded yet.
pub(super) struct RawResponse {
    /// The connection that the response arrived on. A decoding error names its server.
    pub(super) connection: Arc<BrokerConnection>,
    pub(super) version: i16,
    pub(super) body: Bytes,
}

/// What a broker does with a change of topics, configs or quotas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlterMode {
    Apply,
    ValidateOnly,
}

impl AlterMode {
    pub fn from_dry_run(dry_run: bool) -> Self {
        if dry_run { Self::ValidateOnly } else { Self::Apply }
    }
}

/// A handle to a cluster; cheap to clone, shared by concurrent calls.
#[derive(Clone)]
pub struct Admin {
    pub(crate) shared: Arc<AdminShared>,
    /// See [`Self::for_plans`].
    pub(super) is_for_plans: bool,
    /// See [`Self::with_spare_connections`].
    pub(super) uses_spare_connections: bool,
}

pub(crate) struct AdminShared {
    first_profile: ProfileVersion,
    connections: Connections,
    pub(super) spare_connections: SpareConnections,
    pub(super) routes: Routes,
    /// The local proxy for krafka's producers and consumers. It is started on first use.
    pub(crate) socks: OnceCell<SocksServer>,
}

/// A profile, and the one that has replaced it after a change of the password or the CA. Earlier ones are kept, because callers borrow them.
struct ProfileVersion {
    profile: Profile,
    next: OnceLock<Box<ProfileVersion>>,
}

impl ProfileVersion {
    fn new(profile: Profile) -> Self {
        Self { profile, next: OnceLock::new() }
    }

    fn newest(&self) -> &Self {
        let mut version = self;
        while let Some(next) = version.next.get() {
            version = next;
        }
        version
    }
}

/// The place of one connection. It is locked while that is opened, which holds up no other connection.
type ConnectionSlot = Mutex<Option<Arc<BrokerConnection>>>;

#[derive(Default)]
struct Connections {
    bootstrap: ConnectionSlot,
    /// Tried first when a connection is opened again.
    accepted_login_index: AtomicUsize,
    /// Direct connections to particular brokers, by `host:port`.
    brokers: Mutex<HashMap<String, Arc<ConnectionSlot>>>,
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("profile", self.profile()).finish_non_exhaustive()
    }
}

impl Admin {
    /// Creates a handle without connecting. The first request opens the connection.
    pub fn new(profile: Profile) -> Self {
        let first_profile = ProfileVersion::new(profile);
        let shared = AdminShared {
            first_profile,
            connections: Connections::default(),
            spare_connections: SpareConnections::default(),
            routes: Routes::default(),
            socks: OnceCell::new(),
        };
        Self { shared: Arc::new(shared), is_for_plans: false, uses_spare_connections: false }
    }

    /// Finds the cluster that the settings name, and connects.
    pub async fn open(settings: Settings) -> Result<Self> {
        Self::connect(Profile::from_settings(settings).await?).await
    }

    /// Creates a handle and connects at once, so that a wrong address or password fails here and not in the first request.
    pub async fn connect(profile: Profile) -> Result<Self> {
        let admin = Self::new(profile);
        admin.ensure_connected().await?;
        Ok(admin)
    }

    async fn ensure_connected(&self) -> Result<()> {
        self.connection().await?;
        Ok(())
    }

    pub fn profile(&self) -> &Profile {
        &self.shared.first_profile.newest().profile
    }

    /// How often this handle has read a rotated password. Producers and consumers keep the one that they were created with.
    pub fn password_rotations(&self) -> usize {
        let mut rotations = 0;
        let mut version = &self.shared.first_profile;
        while let Some(next) = version.next.get() {
            if !next.profile.has_credentials_of(&version.profile) {
                rotations += 1;
            }
            version = next;
        }
        rotations
    }

    /// Index of the profile's credential that the broker accepted, for [`Profile::security`].
    pub async fn accepted_credential(&self) -> Result<usize> {
        self.ensure_connected().await?;
        Ok(self.shared.connections.accepted_login_index.load(Ordering::Relaxed))
    }

    /// Sends a request to a bootstrap server.
    pub(super) async fn call<R: Request + Sync>(&self, api: Api, request: &R) -> Result<R::Response> {
        self.decode_response(api, self.call_raw(api, request).await?)
    }

    fn decode_response<T: Decodable>(&self, api: Api, response: RawResponse) -> Result<T> {
        let RawResponse { connection, version, body } = response;
        decode(version, body).map_err(|error| self.error_context(&connection, api).connection_error(error))
    }

    /// Sends a request, with at most one retry. It is boxed and not generic, so that retries and I/O are compiled once for
    /// all APIs and callers.
    fn call_raw<'a>(&'a self, api: Api, request: &'a dyn AnyRequest) -> BoxFuture<'a, Result<RawResponse>> {
        Box::pin(async move {
            let mut retries_left = 1;
            loop {
                let chosen = self.choose_connection().await?;
                let connection = Arc::clone(&chosen.connection);
                let version = api.version_for(request.api_key(), &connection)?;
                let error = match connection.send(version, request).await {
                    Ok(body) => return Ok(RawResponse { connection, version, body }),
                    Err(error) => error,
                };

                if retries_left == 0 || !api.may_repeat_after(&error) {
                    let error = self.error_context(&connection, api).connection_error(error);
                    return Err(self.with_sasl_hint(error));
                }
                retries_left -= 1;
                self.forget(&connection).await;
            }
        })
    }

    /// Adds a hint to the error of a broken connection if the profile has no login: a port with SASL closes the
    /// connection of a client that sends a request without logging in.
    fn with_sasl_hint(&self, error: Error) -> Error {
        // If a profile has any login, it has one for its first credential.
        let has_login = self.profile().login(FIRST_LOGIN_INDEX).is_some();
        match error {
            Error::Connection { what, server, reason } if !has_login => {
                let reason = format!("{reason}; the port may expect SASL, and no user is set");
                Error::Connection { what, server, reason }
            }
            other => other,
        }
    }

    /// Sends a request to one broker. In a Lockgate cluster the bootstrap server relays it, as the broker may be unreachable.
    /// Brokers of other clusters are asked at their advertised addresses.
    pub(super) async fn call_broker<R: Request + Sync>(
        &self,
        broker: &BrokerAddress,
        api: Api,
        request: &R,
    ) -> Result<R::Response> {
        self.decode_response(api, self.call_broker_raw(broker, api, request).await?)
    }

    fn call_broker_raw<'a>(
        &'a self,
        broker: &'a BrokerAddress,
        api: Api,
        request: &'a dyn AnyRequest,
    ) -> BoxFuture<'a, Result<RawResponse>> {
        Box::pin(async move {
            if self.is_lockgate().await? {
                return self.call_relayed(broker.id, api, request).await;
            }
            self.call_directly(broker, api, request).await
        })
    }

    /// Sends a request straight to a broker's advertised address, without a relay.
    fn call_directly<'a>(
        &'a self,
        broker: &'a BrokerAddress,
        api: Api,
        request: &'a dyn AnyRequest,
    ) -> BoxFuture<'a, Result<RawResponse>> {
        Box::pin(async move {
            let connection = self.connection_to(&broker.server).await?;
            let version = api.version_for(request.api_key(), &connection)?;
            let response = connection.send(version, request).await;
            let body = response.map_err(|error| self.error_context(&connection, api).connection_error(error))?;
            Ok(RawResponse { connection, version, body })
        })
    }

    /// Returns the direct connection to a broker, and opens it if there is no usable one.
    pub(super) async fn connection_to(&self, server: &str) -> Result<Arc<BrokerConnection>> {
        let slot = Arc::clone(self.shared.connections.brokers.lock().await.entry(server.to_owned()).or_default());
        self.usable_connection(&slot, &[server.to_owned()]).await
    }

    pub(super) fn error_context<'a>(&self, connection: &'a BrokerConnection, api: Api) -> ErrorContext<'a> {
        let timeout = self.profile().request_timeout;
        ErrorContext { server: connection.server(), operation: api.name_in_errors, user_and_mechanism: None, timeout }
    }

    /// The timeout to put into a request. It is 90% of the client's own, so that the broker's response arrives in time.
    pub(super) fn broker_timeout_ms(&self) -> i32 {
        let millis = self.profile().request_timeout.as_millis() * 9 / 10;
        i32::try_from(millis).unwrap_or(i32::MAX)
    }

    /// Returns the connection to a bootstrap server, and opens it if there is no usable one.
    pub(super) async fn connection(&self) -> Result<Arc<BrokerConnection>> {
        self.usable_connection(&self.shared.connections.bootstrap, self.profile().servers()).await
    }

    async fn usable_connection(&self, slot: &ConnectionSlot, servers: &[String]) -> Result<Arc<BrokerConnection>> {
        let mut slot = slot.lock().await;
        if let Some(connection) = &*slot
            && connection.is_usable()
        {
            return Ok(connection.clone());
        }

        let connection = self.log_in(servers).await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }

    /// Whether the bootstrap server speaks a version of the API.
    pub(super) async fn supports(&self, api_key: i16, api: Api) -> Result<bool> {
        Ok(self.connection().await?.negotiate_version(api_key, api.versions).is_some())
    }

    /// Connects to one of the servers. After a refused login or certificate it reads the password or the CA under the cluster URL
    /// again, and retries if that has changed.
    pub(super) async fn log_in(&self, servers: &[String]) -> Result<Arc<BrokerConnection>> {
        let preferred_index = &self.shared.connections.accepted_login_index;
        loop {
            let version = self.shared.first_profile.newest();
            let refusal = match connect_any_credential(
                &version.profile,
                servers,
                preferred_index.load(Ordering::Relaxed),
            )
            .await
            {
                Ok((connection, login_index)) => {
                    preferred_index.store(login_index, Ordering::Relaxed);
                    return Ok(Arc::new(connection));
                }
                Err(error @ (Error::Authentication { .. } | Error::Tls { .. })) => error,
                Err(error) => return Err(error),
            };

            // The future is boxed, because that of every request would otherwise have space for the bucket's client.
            let rotation: BoxFuture<'_, Result<Option<Profile>>> = match refusal {
                Error::Tls { .. } => Box::pin(async { Ok(version.profile.after_ca_change().await) }),
                _ => Box::pin(version.profile.after_rotation()),
            };
            let Some(profile) = rotation.await? else { return Err(refusal) };
            version.next.get_or_init(|| Box::new(ProfileVersion::new(profile)));
            preferred_index.store(FIRST_LOGIN_INDEX, Ordering::Relaxed);
        }
    }

    /// Drops the bootstrap connection, unless another caller has already replaced it.
    async fn forget(&self, broken: &Arc<BrokerConnection>) {
        let mut bootstrap = self.shared.connections.bootstrap.lock().await;
        if bootstrap.as_ref().is_some_and(|connection| Arc::ptr_eq(connection, broken)) {
            *bootstrap = None;
        }
    }
}

/// Tries each credential at each server, beginning with `preferred_index`. Returns the connection and the accepted
/// credential, or the first refusal if all are refused.
async fn connect_any_credential(
    profile: &Profile,
    servers: &[String],
    preferred_index: usize,
) -> Result<(BrokerConnection, usize)> {
    // A profile without SASL counts as having one credential.
    let login_count = profile.login_count();
    let mut first_refusal = None;
    for step in 0..login_count {
        let login_index = (preferred_index + step) % login_count;
        match connect_any_server(profile, servers, login_index).await {
            Ok(connection) => return Ok((connection, login_index)),
            Err(error @ Error::Authentication { .. }) => {
                first_refusal.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    Err(first_refusal.unwrap_or(Error::Unreachable { tried: Vec::new() }))
}

/// Tries each server with one credential, and returns the first connection that succeeds.
///
/// If all servers fail, the error is the first [refusal](ConnectFailure::Refusal). Without one, the error lists why
/// each server was unreachable.
async fn connect_any_server(profile: &Profile, servers: &[String], login_index: usize) -> Result<BrokerConnection> {
    let settings = profile.connection_settings(login_index);
    let uses_kerberos = matches!(settings.login, Some(Login::Kerberos(_)));

    let mut unreachable_servers = Vec::new();
    let mut first_refusal = None;
    for server in servers {
        let error = match BrokerConnection::connect(server, settings).await {
            Ok(connection) => return Ok(connection),
            Err(error) => error,
        };
        tracing::debug!(server, ?error, "connection failed");

        let context = ErrorContext {
            server,
            operation: "the connection",
            user_and_mechanism: profile.user_and_mechanism(login_index),
            timeout: profile.connect_timeout,
        };
        match ConnectFailure::of(context.connection_error(error), server, profile, uses_kerberos) {
            ConnectFailure::Unreachable(tried) => unreachable_servers.extend(tried),
            ConnectFailure::Refusal(error) => {
                first_refusal.get_or_insert(error);
            }
            ConnectFailure::Fatal(error) => return Err(error),
        }
    }
    Err(first_refusal.unwrap_or(Error::Unreachable { tried: unreachable_servers }))
}

/// What a failed connection to one server means for trying the others.
enum ConnectFailure {
    /// Another server may work.
    Unreachable(Vec<UnreachableServer>),
    /// A more specific cause, such as a wrong password. Another server may still work.
    Refusal(Error),
    /// The other servers would fail in the same way.
    Fatal(Error),
}

impl ConnectFailure {
    fn of(error: Error, server: &str, profile: &Profile, uses_kerberos: bool) -> Self {
        let not_reached = |cause| Self::Unreachable(vec![UnreachableServer { server: server.to_owned(), cause }]);
        match error {
            // The SSH host may allow connections to some of the other servers.
            Error::Ssh(SshError::ForwardingRefused(_)) => Self::Refusal(error),
            // Without the SSH host, no other server can be reached either.
            Error::Ssh(_) => Self::Fatal(error),
            // A credential that cannot be obtained is missing for the other servers too. Kerberos is the exception, because
            // it obtains a separate ticket for each server.
            Error::Credential { .. } if !uses_kerberos => Self::Fatal(error),
            Error::Unreachable { tried } => Self::Unreachable(tried),
            Error::Connection { reason, .. } => not_reached(UnreachableCause::of_socket_error(&reason)),
            Error::Timeout { .. } => {
                not_reached(UnreachableCause::Other(format!("no answer within {:?}", profile.connect_timeout)))
            }
            // If only one side uses TLS, the reply cannot be decoded.
            Error::Answer { .. } => not_reached(UnreachableCause::Closed),
            _ => Self::Refusal(error),
        }
    }
}
