//! Connections for callers that choose their brokers and build their requests themselves, and do not trust the answers.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::protocol::{Request, VersionRange};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::{
    AddressFilter, AnyRequest, BrokerConnection, ConnectionError, ConnectionSettings, DecodeLimits, Login,
    MessageStream, ResponseBudget, TlsCredentials, decode_within,
};
use crate::error::{Error, ErrorContext, Result};

#[derive(Clone, Debug)]
pub struct Connector {
    pub tls: Option<TlsCredentials>,
    pub login: Option<Login>,
    pub is_allowed: AddressFilter,
    /// Bounds the memory of each decoded response.
    pub limits: DecodeLimits,
    /// Applies twice: once to opening the TCP connection, and once to the TLS handshake and the login together.
    pub connect_timeout: Duration,
    pub request_timeout: Duration,
}

impl Connector {
    /// Connects to `host:port`, and logs in.
    pub fn connect<'a>(&'a self, server: &'a str) -> BoxFuture<'a, Result<Connection>> {
        let settings = ConnectionSettings {
            tls: self.tls.as_ref(),
            login: self.login.as_ref(),
            is_allowed: self.is_allowed,
            limits: self.limits,
            ssh: None,
            in_process: None,
            connect_timeout: self.connect_timeout,
            request_timeout: self.request_timeout,
        };

        Box::pin(async move {
            match BrokerConnection::open(server, settings, |stream, _timeout| Mutex::new(stream)).await {
                Ok(inner) => Ok(Connection { inner, limits: self.limits }),
                Err(error) => Err(self.connect_error(server, error)),
            }
        })
    }

    /// Explains to the user why a connection could not be opened.
    fn connect_error(&self, server: &str, error: ConnectionError) -> Error {
        let user_and_mechanism = self.login.as_ref().map(|login| (login.user(), login.mechanism()));
        let context =
            ErrorContext { server, operation: "the connection", user_and_mechanism, timeout: self.connect_timeout };

        match error {
            // A likely cause is a TLS port, whose reply to a plaintext request cannot be parsed as a Kafka response.
            ConnectionError::Malformed(reason) => Error::unreachable(
                server,
                format!("malformed response ({reason}); the port may expect TLS, or not be Kafka's"),
            ),
            ConnectionError::Io(error) => Error::unreachable(server, error.to_string()),
            error => context.connection_error(error),
        }
    }
}

/// An open connection to one broker. It carries one request at a time, so that it has at most one response in memory.
pub struct Connection {
    inner: BrokerConnection<Mutex<MessageStream>>,
    limits: DecodeLimits,
}

impl Connection {
    /// `host:port`, as it was dialled.
    pub fn server(&self) -> &str {
        self.inner.server()
    }

    /// False when the server has closed it, a request has failed or was cancelled, or the login is about to expire.
    pub fn is_usable(&self) -> bool {
        if self.inner.is_login_expiring() {
            return false;
        }
        match self.inner.transport.try_lock() {
            Ok(mut stream) => stream.is_open(),
            // Another caller is using the stream, so it cannot be probed. `send` checks it again.
            Err(_) => true,
        }
    }

    /// The newest of these versions that the broker speaks.
    pub fn version_of<R: Request>(&self, versions: VersionRange) -> Option<i16> {
        self.inner.negotiate_version(R::KEY, versions)
    }

    /// From now on, an unexpectedly long response is read only once `budget`, a memory limit shared by connections, has room for it.
    pub fn set_budget(&mut self, budget: ResponseBudget) {
        self.inner.transport.get_mut().frames.budget = Some(budget);
    }

    /// Sends a request without retries. `name` identifies it in error messages. Concurrent requests are sent one at a time.
    pub async fn call<R: Request + Sync>(&self, name: &str, version: i16, request: &R) -> Result<R::Response> {
        let body = self.send(version, request).await.map_err(|error| self.error(name, error))?;
        decode_within(version, body, self.limits)
            .map_err(|reason| self.error(name, ConnectionError::Malformed(reason.to_string())))
    }

    async fn send(&self, version: i16, request: &dyn AnyRequest) -> Result<Bytes, ConnectionError> {
        let mut stream = self.inner.transport.lock().await;
        // Stop counting the last response against the memory limit that connections share, so that none of them waits for our pause.
        stream.release_budget();
        stream.wait_for_throttle().await;
        if !stream.is_open() {
            return Err(ConnectionError::NotSent);
        }
        timeout(self.inner.request_timeout, stream.exchange_raw(version, request)).await?
    }

    fn error(&self, operation: &str, error: ConnectionError) -> Error {
        ErrorContext { server: self.server(), operation, user_and_mechanism: None, timeout: self.inner.request_timeout }
            .connection_error(error)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, SaslAuthenticateRequest, SaslAuthenticateResponse};
    use tokio::sync::Semaphore;

    use super::*;
    use crate::mock_broker::{MockBroker, Reply};

    fn connector(is_allowed: AddressFilter) -> Connector {
        let timeout = Duration::from_secs(60);
        Connector {
            tls: None,
            login: None,
            is_allowed,
            limits: DecodeLimits::NONE,
            connect_timeout: timeout,
            request_timeout: timeout,
        }
    }

    #[tokio::test]
    async fn long_response_holds_the_budget_until_the_next_request() {
        let broker = MockBroker::start(|header, _| {
            let long = SaslAuthenticateResponse::default().with_auth_bytes(vec![0; 200_000].into());
            (header.request_api_key == ApiKey::SaslAuthenticate as i16).then(|| Reply::response(1, &long))
        })
        .await;
        let budget = ResponseBudget { expected: 100_000, excess: Arc::new(Semaphore::new(150_000)) };
        let connector = connector(|_| true);
        let mut first = connector.connect(&broker.server).await.expect("connected");
        let mut second = connector.connect(&broker.server).await.expect("connected");
        first.set_budget(budget.clone());
        second.set_budget(budget.clone());
        let long = SaslAuthenticateRequest::default();
        first.call("long", 1, &long).await.expect("within the budget");
        assert!(budget.excess.available_permits() < 50_000);
        let release = async {
            // The second response takes what is left, and waits for more.
            while budget.excess.available_permits() > 0 {
                tokio::task::yield_now().await;
            }
            first.call("short", 0, &ApiVersionsRequest::default()).await.expect("no budget needed");
        };
        let (response, ()) = tokio::join!(second.call("long", 1, &long), release);
        assert_eq!(response.expect("read in the end").auth_bytes.len(), 200_000);
    }

    #[tokio::test]
    async fn refused_address_is_not_dialled() {
        let broker = MockBroker::start(|_, _| None).await;
        let by_name = broker.server.replace("127.0.0.1", "localhost");
        for server in [&broker.server, &by_name] {
            let error = connector(|_| false).connect(server).await.err().expect("refused");
            assert!(error.to_string().contains("are not allowed"), "{error}");
        }
        assert!(connector(|_| true).connect(&broker.server).await.is_ok());
        assert_eq!(broker.count(ApiKey::ApiVersions), 1);
    }
}
