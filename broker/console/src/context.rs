//! The context of a page: the request, the user's permissions, and access to the cluster as that user.

use std::sync::Arc;

use futures_util::future::join_all;
use lockgate_auth::{Access, Session};
use lockgate_catalog::Topic;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::topic_config::effective_configs;
use lockgate_client::{Admin, Profile};
use lockgate_common::listeners::ClusterDescription;
use lockgate_connection as connection;
use lockgate_connection::{ConnectionInfo, MemoryBudget};
use lockgate_services::Services;
use lockgate_services::schemas::SCHEMAS_TOPIC;
use serde::de::DeserializeOwned;
use tokio::io::DuplexStream;

use super::queries::{self, Query};
use super::view::{Paging, Search};
use super::{Console, PageError, PageRequest, render};

const ROWS_PER_PAGE: usize = 100;
const IN_MEMORY_BUFFER_BYTES: usize = 64 << 10;
const MAX_IN_MEMORY_REQUEST_BYTES: usize = 8 << 20;

pub(super) struct BrokerAnswers<T> {
    /// The id and the answer of each broker that has answered.
    pub(super) answers: Vec<(i32, T)>,
    /// A note for the page about each broker that has not.
    pub(super) notes: Vec<String>,
}

pub(super) struct PageContext {
    pub(super) console: Arc<Console>,
    pub(super) services: Arc<Services>,
    pub(super) access: Access,
    /// A client that is connected to this broker as the user.
    pub(super) admin: Admin,
    pub(super) request: PageRequest,
}

impl PageContext {
    pub(super) fn new(
        console: Arc<Console>,
        services: Arc<Services>,
        session: Arc<Session>,
        request: PageRequest,
    ) -> Self {
        let access = services.access(&session);
        let broker = services.clone();
        let admin = Admin::new(Profile::in_process(move || connect_in_memory(&broker, &session)));
        Self { console, services, access, admin, request }
    }

    pub(super) fn may_on_cluster(&self, operation: Operation) -> bool {
        self.access.allows_on_cluster(operation)
    }

    pub(super) fn may_on_topic(&self, operation: Operation, topic: &str) -> bool {
        self.access.allows_unaudited(operation, ResourceType::Topic, topic)
    }

    pub(super) fn may_write(&self, topic: &str) -> bool {
        !is_internal(topic) && self.may_on_topic(Operation::Write, topic)
    }

    pub(super) fn may_on_group(&self, operation: Operation, group: &str) -> bool {
        self.access.allows_unaudited(operation, ResourceType::Group, group)
    }

    /// The value of a config that applies to a topic. Rights are not checked.
    pub(super) fn config_of(&self, topic: &Topic, name: &str) -> String {
        let defaults = self.services.topic_defaults(self.access.image());
        let found = effective_configs(&topic.configs, &defaults).find(|effective| effective.config.name == name);
        found.map_or_else(String::new, |effective| effective.value.to_owned())
    }

    /// The topic in the field `topic`. Fails unless the user may do the operation on it.
    pub(super) fn topic(&self, operation: Operation) -> Result<Arc<Topic>, PageError> {
        queries::topic(&self.access, operation, self.request.field("topic"))
    }

    pub(super) async fn ask<T: DeserializeOwned>(&self, broker: i32, query: &Query) -> Result<T, PageError> {
        queries::ask(&self.console, &self.services, &self.access, broker, query).await
    }

    pub(super) async fn ask_all<T: DeserializeOwned>(&self, query: &Query) -> BrokerAnswers<T> {
        let ids = self.services.cluster.membership.ids();
        let results = join_all(ids.iter().map(|id| self.ask(*id, query))).await;

        let mut answers = Vec::new();
        let mut notes = Vec::new();
        for (id, answer) in ids.iter().zip(results) {
            match answer {
                Ok(answer) => answers.push((*id, answer)),
                Err(error) => notes.push(format!("The metrics of broker {id} are missing: {}", error.message)),
            }
        }
        BrokerAnswers { answers, notes }
    }

    /// The bootstrap addresses and the CA certificates that clients get.
    pub(super) async fn published(&self) -> Result<(ClusterDescription, String), PageError> {
        self.console.source()?.published().await.map_err(PageError::unavailable)
    }

    pub(super) fn search(&self) -> Search {
        Search { path: self.request.path.clone(), text: self.request.field("search").to_owned() }
    }

    /// Whether the search field selects a name.
    pub(super) fn matches(&self, name: &str) -> bool {
        name.to_lowercase().contains(&self.request.field("search").trim().to_lowercase())
    }

    /// The link to this page with one field changed. It drops the field `done`, which reports a finished change.
    pub(super) fn link_with(&self, name: &str, value: &str) -> String {
        let others = self.request.fields.iter().filter(|(other, _)| *other != name && *other != "done");
        render::link(
            &self.request.path,
            others.map(|(name, value)| (name.as_str(), value.as_str())).chain([(name, value)]),
        )
    }

    /// The items of the requested page, and the links to the others.
    pub(super) fn page_of<'a, T>(&self, items: &'a [T]) -> Result<(&'a [T], Paging), PageError> {
        let pages = items.len().div_ceil(ROWS_PER_PAGE).max(1);
        let page = self.request.number("page")?.unwrap_or(1).clamp(1, pages);

        let previous = (page > 1).then(|| self.link_with("page", &(page - 1).to_string()));
        let next = (page < pages).then(|| self.link_with("page", &(page + 1).to_string()));
        let is_search = !self.request.field("search").is_empty();
        let paging = Paging { page, pages, total: items.len(), previous, next, is_search };
        Ok((items.chunks(ROWS_PER_PAGE).nth(page - 1).unwrap_or_default(), paging))
    }
}

/// Opens a connection to this broker on which the session's user is already logged in.
fn connect_in_memory(broker: &Arc<Services>, session: &Session) -> DuplexStream {
    // Metadata lists the brokers' addresses on the connection's listener. This one has none, so it borrows the first.
    let listener = broker.config.listeners.first().map_or_else(Arc::default, |listener| listener.name.as_str().into());
    let info = ConnectionInfo {
        host: session.host,
        listener,
        advertised: Default::default(),
        sasl: None,
        principal: session.principal.clone(),
        is_revoked: None,
        slot: None,
    };

    let (client, server) = tokio::io::duplex(IN_MEMORY_BUFFER_BYTES);
    // One half of the budget is the reserve for the largest request, and the other half is for all requests.
    let budget = MemoryBudget::new(2 * MAX_IN_MEMORY_REQUEST_BYTES, MAX_IN_MEMORY_REQUEST_BYTES);
    tokio::spawn(connection::serve(server, info, broker.clone(), budget, broker.stopping.clone()));
    client
}

/// Whether brokers keep their own state in a topic. The console offers no change of its records or partitions.
pub(super) fn is_internal(topic: &str) -> bool {
    topic == SCHEMAS_TOPIC || lockgate_services::topics::is_internal(topic)
}

/// The note that a broker has not listed its `things`. A single broker has no id.
pub(super) fn missing_of_broker(things: &str, broker: Option<i32>, error: &lockgate_client::Error) -> String {
    match broker {
        Some(id) => format!("{things} of broker {id} are missing: {error}"),
        None => format!("{things} are missing: {error}"),
    }
}

pub(super) fn all_succeeded<K, T>(
    results: impl IntoIterator<Item = (K, lockgate_client::Result<T>)>,
) -> Result<Vec<(K, T)>, PageError> {
    results.into_iter().map(|(key, result)| Ok((key, result?))).collect()
}
