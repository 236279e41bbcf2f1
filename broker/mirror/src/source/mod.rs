//! A client for a mirror's source.
//!
//! A source is not trusted. Each connection is checked against the cluster id, responses are bounded in size and time, and
//! its texts reach errors only through [`printable`], which shortens them and removes control characters.

mod access;
mod address;
mod configs;
mod connection;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod groups;
pub mod limits;
mod logins;
mod metadata;
mod mirrors;
#[cfg(test)]
pub mod mock;
mod offsets;
mod server_address;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use futures_util::StreamExt;
use kafka_protocol::protocol::Request;
use lockgate_config::MirrorCredential;
use lockgate_extensions::{MirrorSecrets, MirrorSource};
use parking_lot::Mutex;

pub use access::SourceUsers;
pub use configs::SourceConfig;
pub use connection::SourceConnection;
use connection::{Api, Dialer};
pub use error::{Result, SourceError, code_name, printable};
pub use groups::GroupOffset;
pub use kafka_protocol::ResponseError;
pub use limits::Backoff;
pub use metadata::{SourceMetadata, SourcePartition, SourceTopic};
pub use offsets::{EpochQuery, OffsetQuery};
pub use server_address::ServerAddress;
use settings::SourceSettings;

/// The sections `[mirror_credentials.NAME]` of the config file.
pub type NamedCredentials = BTreeMap<String, MirrorCredential>;

/// A handle to a source. Clones share connections and tokens.
#[derive(Clone)]
pub struct Source {
    shared: Arc<SourceShared>,
}

struct SourceShared {
    dialer: Arc<Dialer>,
    /// The connection for requests that every broker can answer, such as Metadata.
    any_broker: SourceConnection,
    shared_connections: Mutex<HashMap<ServerAddress, Arc<SourceConnection>>>,
    coordinator_by_group: Mutex<HashMap<String, ServerAddress>>,
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Source").field(&self.shared.dialer.settings.servers()).finish()
    }
}

impl Source {
    /// Validates the settings, and opens no connection. Without a `cluster_id`, that of the first connection is required of
    /// all later ones.
    pub fn new(
        source: &MirrorSource,
        secrets: &MirrorSecrets,
        credentials: &NamedCredentials,
        cluster_id: Option<&str>,
    ) -> Result<Self> {
        let dialer = Arc::new(Dialer::new(SourceSettings::new(source, secrets, credentials)?, cluster_id));
        let any_broker = SourceConnection::to_any_broker(dialer.clone());
        let shared = SourceShared {
            dialer,
            any_broker,
            shared_connections: Mutex::default(),
            coordinator_by_group: Mutex::default(),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Warnings about unsafe settings, such as a password that is sent without TLS.
    pub fn warnings(&self) -> Vec<String> {
        self.shared.dialer.settings.warnings()
    }

    /// A connection that no other caller uses. A fetch needs one, because it blocks its connection while it waits.
    pub fn connection(&self, server: &ServerAddress) -> SourceConnection {
        SourceConnection::to_broker(self.shared.dialer.clone(), server.clone())
    }

    /// The cached connection to a broker, for requests other than Fetch. A full cache is emptied.
    fn shared_connection(&self, server: &ServerAddress) -> Arc<SourceConnection> {
        let mut shared_connections = self.shared.shared_connections.lock();
        if shared_connections.len() >= limits::SOURCE_CONNECTIONS && !shared_connections.contains_key(server) {
            shared_connections.clear();
        }
        shared_connections.entry(server.clone()).or_insert_with(|| Arc::new(self.connection(server))).clone()
    }

    /// Sends each request to its broker. `on_response` gets the responses as they arrive, so that few are in memory at a time.
    async fn call_brokers<R: Request + Sync>(
        &self,
        api: Api,
        requests: Vec<(ServerAddress, R)>,
        mut on_response: impl FnMut(&ServerAddress, Result<R::Response>),
    ) {
        let mut calls = Vec::new();
        for (server, request) in requests {
            calls.push(async move {
                let response = self.shared_connection(&server).call(api, &request).await;
                (server, response)
            });
        }

        let mut responses = futures_util::stream::iter(calls).buffer_unordered(limits::SOURCE_PARALLEL_REQUESTS);
        while let Some((server, response)) = responses.next().await {
            on_response(&server, response);
        }
    }
}
