//! A connection to a broker of the source. It is reopened after a failure, and before its login expires.
//!
//! A [`SourceConnection`] carries one request at a time. All connections of a source share a [`Dialer`], which logs in and checks
//! that the broker belongs to the right cluster.

use std::sync::{Arc, OnceLock};

use kafka_protocol::messages::{FetchRequest, FetchResponse, MetadataRequest};
use kafka_protocol::protocol::{Request, VersionRange};
use lockgate_client::connection::{Connection, Connector, ResponseBudget};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};

use super::limits::{SOURCE_CALL_TIMEOUT, SOURCE_EXCESS_BYTES, SOURCE_PARALLEL_REQUESTS};
use super::metadata::{METADATA, cluster_id_of, metadata_request};
use super::settings::SourceSettings;
use super::{Backoff, Result, ServerAddress, SourceError, printable};

/// A request with the versions that mirrors speak.
#[derive(Clone, Copy)]
pub(super) struct Api {
    pub(super) name: &'static str,
    versions: VersionRange,
}

impl Api {
    pub(super) const fn new(name: &'static str, min: i16, max: i16) -> Self {
        Self { name, versions: VersionRange { min, max } }
    }

    fn version_for<R: Request>(self, connection: &Connection) -> Result<i16> {
        connection
            .version_of::<R>(self.versions)
            .ok_or_else(|| SourceError::Unsupported { server: printable(connection.server()), request: self.name })
    }
}

/// Version 5 is the first with the log start offset.
const FETCH_BY_NAME: Api = Api::new("Fetch", 5, 12);
const FETCH_BY_ID: Api = Api::new("Fetch", 13, 17);

/// The next login waits this many times as long as the last one took, up to the longest back-off.
const LOGIN_PAUSE_FACTOR: u32 = 4;

pub(super) struct Dialer {
    pub(super) settings: SourceSettings,
    /// The id that every broker has to report. If none was given, the first broker that answers sets it.
    cluster_id: OnceLock<String>,
    /// Limits concurrent logins. Each may keep a thread busy with hashing, for as long as the source asks for.
    login_permits: Semaphore,
    /// A response to Fetch can be larger than its request allows. This limits the sum of those extra bytes over all connections.
    excess_byte_permits: Arc<Semaphore>,
    /// The brokers of the last metadata. They stand in for bootstrap servers that are down.
    pub(super) known_brokers: Mutex<Vec<ServerAddress>>,
}

impl Dialer {
    pub(super) fn new(settings: SourceSettings, cluster_id: Option<&str>) -> Self {
        let cluster_id = match cluster_id {
            Some(id) => OnceLock::from(id.to_owned()),
            None => OnceLock::new(),
        };
        Self {
            settings,
            cluster_id,
            login_permits: Semaphore::new(SOURCE_PARALLEL_REQUESTS),
            excess_byte_permits: Arc::new(Semaphore::new(SOURCE_EXCESS_BYTES)),
            known_brokers: Mutex::default(),
        }
    }

    /// The bootstrap servers, followed by the other known brokers.
    fn all_servers(&self) -> Vec<String> {
        let bootstrap = self.settings.servers();
        let others = self
            .known_brokers
            .lock()
            .iter()
            .map(|server| server.as_str().to_owned())
            .filter(|server| !bootstrap.contains(server))
            .collect();
        [bootstrap, others].concat()
    }

    /// Connects, and checks the cluster id: an address may lead to another cluster at any time, whose offsets mean something else.
    async fn connect(&self, connector: &Connector, server: &str) -> Result<Connection> {
        let _permit = self.login_permits.acquire().await;
        let connection = connector.connect(server).await?;
        let version = METADATA.version_for::<MetadataRequest>(&connection)?;
        let request_without_topics = metadata_request(Some(&[]));
        let response = connection.call(METADATA.name, version, &request_without_topics).await?;
        self.check_cluster_id(server, &cluster_id_of(server, &response)?)?;
        Ok(connection)
    }

    /// Fails if the id that was `found` at a server is not the expected one. If none is expected yet, this one is from now on.
    pub(super) fn check_cluster_id(&self, server: &str, found: &str) -> Result<()> {
        let expected = self.cluster_id.get_or_init(|| found.to_owned());
        if expected == found {
            return Ok(());
        }
        Err(SourceError::OtherCluster {
            server: printable(server),
            expected: expected.clone(),
            found: found.to_owned(),
        })
    }
}

/// A connection that is opened on first use. After a failure, the next request waits for a back-off first.
pub struct SourceConnection {
    dialer: Arc<Dialer>,
    target: Target,
    state: tokio::sync::Mutex<ConnectionState>,
}

enum Target {
    AnyBroker,
    Broker(ServerAddress),
}

#[derive(Default)]
struct ConnectionState {
    connection: Option<Connection>,
    /// The next attempt begins with the next server of the list.
    tried_server_count: usize,
    backoff: Backoff,
    connect_not_before: Option<Instant>,
}

impl ConnectionState {
    fn next_server<'a>(&mut self, servers: &'a [String]) -> &'a str {
        let index = self.tried_server_count % servers.len();
        self.tried_server_count += 1;
        &servers[index]
    }

    /// Closes the connection after a failure, and starts the next back-off.
    fn failed(&mut self) {
        self.connection = None;
        self.connect_not_before = Some(Instant::now() + self.backoff.next_delay());
    }
}

impl SourceConnection {
    pub(super) fn to_any_broker(dialer: Arc<Dialer>) -> Self {
        Self { dialer, target: Target::AnyBroker, state: tokio::sync::Mutex::default() }
    }

    pub(super) fn to_broker(dialer: Arc<Dialer>, server: ServerAddress) -> Self {
        Self { dialer, target: Target::Broker(server), state: tokio::sync::Mutex::default() }
    }

    /// What messages call the other end.
    pub fn server(&self) -> &str {
        match &self.target {
            Target::Broker(server) => server.as_str(),
            Target::AnyBroker => "the source",
        }
    }

    /// Whether [`Self::fetch`] can name topics by their ids.
    pub async fn supports_topic_ids(&self) -> Result<bool> {
        let mut state = self.state.lock().await;
        let connection = self.connected(&mut state).await?;
        Ok(FETCH_BY_ID.version_for::<FetchRequest>(connection).is_ok())
    }

    /// Sends a Fetch whose topics have both names and ids. `by_topic_id` selects a version that uses the ids, also in the
    /// response. The caller has to check the response's error codes.
    pub async fn fetch(&self, request: &FetchRequest, by_topic_id: bool) -> Result<FetchResponse> {
        let api = if by_topic_id { FETCH_BY_ID } else { FETCH_BY_NAME };
        self.fetch_with(api, request).await
    }

    pub(crate) async fn fetch_by_name(&self, request: &FetchRequest) -> Result<FetchResponse> {
        self.fetch_with(FETCH_BY_NAME, request).await
    }

    async fn fetch_with(&self, api: Api, request: &FetchRequest) -> Result<FetchResponse> {
        let mut state = self.state.lock().await;
        let connection = self.connected(&mut state).await?;
        let version = api.version_for::<FetchRequest>(connection)?;

        // Bytes of the response beyond `max_bytes` count against a limit that all connections share.
        let expected = usize::try_from(request.max_bytes).unwrap_or(0);
        connection.set_budget(ResponseBudget { expected, excess: self.dialer.excess_byte_permits.clone() });
        send(&mut state, api, version, request).await
    }

    /// Sends a request other than Fetch. The time limit includes the wait for the connection.
    pub(super) async fn call<R: Request + Sync>(&self, api: Api, request: &R) -> Result<R::Response> {
        let call = async {
            let mut state = self.state.lock().await;
            let connection = self.connected(&mut state).await?;
            let version = api.version_for::<R>(connection)?;
            send(&mut state, api, version, request).await
        };

        timeout(SOURCE_CALL_TIMEOUT, call).await.unwrap_or_else(|_| {
            let seconds = SOURCE_CALL_TIMEOUT.as_secs();
            let server = printable(self.server());
            Err(SourceError::Connection(format!(
                "Timed out after {seconds} s of waiting for {} from {server}.",
                api.name
            )))
        })
    }

    /// Returns the open connection, or opens a new one after the back-off.
    async fn connected<'a>(&self, state: &'a mut ConnectionState) -> Result<&'a mut Connection> {
        let usable_connection = state.connection.take().filter(Connection::is_usable);
        let connection = match usable_connection {
            Some(connection) => connection,
            None => self.connect_after_pause(state).await?,
        };
        Ok(state.connection.insert(connection))
    }

    /// Waits until `state.connect_not_before`, connects, and sets the pause before the next attempt.
    async fn connect_after_pause(&self, state: &mut ConnectionState) -> Result<Connection> {
        if let Some(connect_not_before) = state.connect_not_before {
            sleep_until(connect_not_before).await;
        }

        let start = Instant::now();
        let result = Box::pin(self.connect(state)).await;
        if result.is_ok() {
            // Even a successful login delays the next one. Otherwise a source that closes each connection at once would keep this
            // broker busy with logins.
            let pause = (LOGIN_PAUSE_FACTOR * start.elapsed()).min(Backoff::LONGEST);
            state.connect_not_before = Some(Instant::now() + pause);
        } else {
            state.failed();
        }
        result
    }

    /// Tries each server at most once, until one accepts the connection.
    async fn connect(&self, state: &mut ConnectionState) -> Result<Connection> {
        let connector = self.dialer.settings.connector().await?;
        let servers = match &self.target {
            Target::Broker(server) => vec![server.as_str().to_owned()],
            Target::AnyBroker => self.dialer.all_servers(),
        };

        let mut failure = None;
        for _ in 0..servers.len() {
            let server = state.next_server(&servers);
            let error = match self.dialer.connect(&connector, server).await {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };

            // Other brokers would refuse too, and some sources lock a user after a few failures.
            if matches!(error, SourceError::Authentication(_) | SourceError::Settings(_)) {
                return Err(error);
            }

            // The error of a server that answers is more useful than that of one which cannot be reached.
            let has_answered = !matches!(error, SourceError::Connection(_));
            if has_answered || failure.is_none() {
                failure = Some(error);
            }
        }
        Err(failure.expect("a source has at least one server"))
    }
}

/// Sends a request on the open connection, which is closed if the request fails.
async fn send<R: Request + Sync>(
    state: &mut ConnectionState,
    api: Api,
    version: i16,
    request: &R,
) -> Result<R::Response> {
    let connection = state.connection.as_ref().expect("a version is negotiated on an open connection");
    let response = connection.call(api.name, version, request).await;
    match response {
        Ok(_) => state.backoff.reset(),
        Err(_) => state.failed(),
    }
    Ok(response?)
}
