//! The queries with which a broker collects usage from its *peers*, the other brokers of the cluster.
//!
//! Each broker knows only its own clients, and the groups and transactional ids that it coordinates. To see the whole cluster, it
//! sends a [`Query`] with [`Services::ask_peers`], and each peer responds in [`Services::answer_usage_query`].
//!
//! A *namespace* is a name prefix with cluster-wide limits on its groups and transactional ids. Each coordinator enforces its
//! limit in its `admission`, from its own count plus the peers' counts. The task [`count_namespaces`] keeps both up to date.
//! Namespaces are stored in the *catalog*, the cluster's metadata, of which an *image* is one version.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::join_all;
use lockgate_auth::Session;
use lockgate_catalog::Catalog;
use lockgate_catalog::namespaces::Namespaces;
use lockgate_cluster_state::Address;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::runtime::{Coordinator, NamespaceCounts};
use lockgate_extensions::{ClientsRequest, FreeRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Services;
use crate::cluster::{CoordinatorKey, LeaderLocation};
use crate::control::to_json;
use crate::peers::{PeerApi, PeerQuery, RelayedRequest};

/// How often a broker counts its groups and transactional ids, and fetches the latest counts of its peers.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// [`Query::Free`] deletes many entries, so it gets more time. It still has to end before the client gives up.
const FREE_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Query {
    /// Asks for the peer's part of the usage report.
    Usage,
    /// Asks for the numbers of groups and transactional ids in each namespace.
    Counts,
    /// Asks for these numbers for one prefix, which need not be a namespace yet.
    Prefix(String),
    /// Asks a group's coordinator whether the group exists.
    HasGroup(String),
    /// Makes the peer delete its unused groups, transactional ids and group configs.
    Free(FreeRequest),
    /// Makes the peer report on its clients, or disconnect some.
    Clients(ClientsRequest),
}

impl PeerQuery for Query {
    const API: PeerApi = PeerApi::Usage;
}

/// One broker's counts from its two coordinators. It is sent as the JSON array `[groups, transactional_ids]`.
#[derive(Deserialize)]
#[serde(from = "[T; 2]")]
struct BrokerCounts<T> {
    groups: T,
    transactional_ids: T,
}

impl<T> From<[T; 2]> for BrokerCounts<T> {
    fn from([groups, transactional_ids]: [T; 2]) -> Self {
        Self { groups, transactional_ids }
    }
}

impl<T: Serialize> Serialize for BrokerCounts<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        [&self.groups, &self.transactional_ids].serialize(serializer)
    }
}

/// The outcome of a query to all peers.
pub(crate) struct PeerAnswers<T> {
    pub(crate) answers: Vec<T>,
    /// A line `broker <id>: <reason>` for each peer that did not answer.
    pub(crate) missing_brokers: Vec<String>,
}

/// How many groups and transactional ids in the whole cluster begin with some prefix.
pub(crate) struct PrefixCounts {
    pub(crate) groups: u64,
    pub(crate) transactional_ids: u64,
    /// The brokers that did not answer, with their reasons.
    pub(crate) missing_brokers: Vec<String>,
}

/// The session for queries that this broker sends on its own behalf, not for a client.
fn own_session() -> Session {
    Session::internal("Broker:usage", "broker")
}

/// A background task that recounts the groups and transactional ids of all namespaces. It is idle while there are no namespaces.
pub async fn count_namespaces(services: Arc<Services>) {
    let catalog = &services.cluster.catalog;
    let mut catalog_versions = catalog.watch();
    loop {
        let namespaces = recount_namespaces(&services).await;

        let next_change = wait_for_namespace_change(catalog, &mut catalog_versions, &namespaces);
        if namespaces.is_empty() {
            next_change.await;
        } else {
            // Count again after the interval, or earlier if the namespaces change.
            let _ = timeout(COUNT_INTERVAL, next_change).await;
        }
    }
}

/// Brings this broker's and the peers' counts up to date. Returns the namespaces that were counted.
async fn recount_namespaces(services: &Services) -> Arc<Namespaces> {
    let image = services.cluster.catalog.image();
    let namespaces = image.namespaces.clone();
    // The traffic counters also depend on which namespaces exist.
    services.clients.traffic.follow(&namespaces);
    if !namespaces.is_empty() {
        services.groups.runtime().recount(&image);
        services.transactions.runtime().recount(&image);
        services.update_peer_counts().await;
    }
    namespaces
}

/// Waits until the catalog has other namespaces than `old_namespaces`.
async fn wait_for_namespace_change(
    catalog: &Catalog,
    catalog_versions: &mut watch::Receiver<u64>,
    old_namespaces: &Arc<Namespaces>,
) {
    // A new version of the catalog reuses the `Arc` unless a namespace has changed, so comparing the pointers is enough.
    while Arc::ptr_eq(old_namespaces, &catalog.image().namespaces) {
        if catalog_versions.changed().await.is_err() {
            return;
        }
    }
}

fn add_counts(totals: &mut NamespaceCounts, counts: NamespaceCounts) {
    for (prefix, count) in counts {
        *totals.entry(prefix).or_default() += count;
    }
}

impl Services {
    /// This broker's latest counts for each namespace.
    fn own_namespace_counts(&self) -> BrokerCounts<NamespaceCounts> {
        BrokerCounts {
            groups: self.groups.runtime().admission.own_counts(),
            transactional_ids: self.transactions.runtime().admission.own_counts(),
        }
    }

    /// Gives both coordinators the sums of the peers' counts. A peer that does not answer counts as zero.
    async fn update_peer_counts(&self) {
        let PeerAnswers { answers, .. } =
            self.ask_peers::<BrokerCounts<NamespaceCounts>>(&own_session(), &Query::Counts).await;

        let mut groups = NamespaceCounts::new();
        let mut transactional_ids = NamespaceCounts::new();
        for answer in answers {
            add_counts(&mut groups, answer.groups);
            add_counts(&mut transactional_ids, answer.transactional_ids);
        }

        self.groups.runtime().admission.set_peer_counts(groups);
        self.transactions.runtime().admission.set_peer_counts(transactional_ids);
    }

    /// Counts the groups and transactional ids with a prefix, in the whole cluster.
    pub(crate) async fn count_prefix(&self, prefix: &str) -> PrefixCounts {
        let query = Query::Prefix(prefix.to_owned());
        let PeerAnswers { answers, missing_brokers } =
            self.ask_peers::<BrokerCounts<u64>>(&own_session(), &query).await;

        let mut totals = self.count_own_prefix(prefix);
        for answer in answers {
            totals.groups += answer.groups;
            totals.transactional_ids += answer.transactional_ids;
        }
        PrefixCounts { groups: totals.groups, transactional_ids: totals.transactional_ids, missing_brokers }
    }

    /// Counts the groups and transactional ids with a prefix that this broker coordinates.
    fn count_own_prefix(&self, prefix: &str) -> BrokerCounts<u64> {
        let groups = &self.groups.runtime().partitions;
        let group_count = groups.entries().iter().filter(|entry| entry.id.starts_with(prefix)).count();

        let transactions = &self.transactions.runtime().partitions;
        let id_count = transactions.entries().iter().filter(|entry| entry.id.starts_with(prefix)).count();

        BrokerCounts { groups: group_count as u64, transactional_ids: id_count as u64 }
    }

    /// Asks the group's coordinator, on whichever broker it is, whether the group exists.
    pub(crate) async fn has_group(&self, group: &str, leases: &ConfirmedLeases) -> Result<bool, String> {
        match self.group_coordinator_location(group) {
            LeaderLocation::ThisBroker => self.has_own_group(group, leases),
            LeaderLocation::Peer(address) => {
                self.ask(address, &own_session(), &Query::HasGroup(group.to_owned())).await
            }
            LeaderLocation::Unavailable => Err("it has no coordinator".to_owned()),
        }
    }

    /// Whether the group exists. Fails unless this broker is its coordinator, for which it needs a *lease*, a time-limited right.
    /// `leases` are those that the caller has waited for. With `ConfirmedLeases::NONE`, only leases that are valid now count.
    pub(super) fn has_own_group(&self, group: &str, leases: &ConfirmedLeases) -> Result<bool, String> {
        let exists =
            self.cluster.as_coordinator_sync(CoordinatorKey::Group(group), leases, || self.groups.exists(group));
        exists.map_err(|code| code.to_string())
    }

    /// Sends the query to all peers at once.
    pub(crate) async fn ask_peers<T: DeserializeOwned>(&self, session: &Session, query: &Query) -> PeerAnswers<T> {
        let membership = &self.cluster.membership;
        let mut queries = Vec::new();
        for id in membership.ids() {
            if id != membership.id()
                && let Some(address) = membership.address(id)
            {
                let answer = self.ask(address, session, query);
                queries.push(answer.map_err(move |reason| format!("broker {id}: {reason}")));
            }
        }

        let mut answers = Vec::new();
        let mut missing_brokers = Vec::new();
        for result in join_all(queries).await {
            match result {
                Ok(answer) => answers.push(answer),
                Err(reason) => missing_brokers.push(reason),
            }
        }
        PeerAnswers { answers, missing_brokers }
    }

    /// Sends the query to one peer, with a timeout.
    async fn ask<T: DeserializeOwned>(&self, address: Address, session: &Session, query: &Query) -> Result<T, String> {
        let time_limit = if matches!(query, Query::Free(_)) { FREE_TIMEOUT } else { QUERY_TIMEOUT };
        match timeout(time_limit, self.cluster.ask_peer(address, session, query)).await {
            Ok(answer) => answer.map_err(|failure| failure.to_string()),
            Err(_elapsed) => Err("timeout".to_owned()),
        }
    }

    /// Answers a peer's [`Query`] with JSON. Queries on behalf of a client are carried out with that client's rights.
    pub(crate) async fn answer_usage_query(&self, request: RelayedRequest) -> Result<Bytes, String> {
        let query: Query = serde_json::from_slice(&request.body).map_err(|error| error.to_string())?;
        Ok(match query {
            Query::Usage => {
                // Leave out the largest users of each cluster-wide limit: the asking broker finds them in its own catalog.
                to_json(&self.own_usage(/* with_holders */ false))
            }
            Query::Counts => to_json(&self.own_namespace_counts()),
            Query::Prefix(prefix) => to_json(&self.count_own_prefix(&prefix)),
            Query::HasGroup(group) => to_json(&self.has_own_group(&group, &ConfirmedLeases::NONE)?),
            Query::Clients(clients_request) => {
                let access = self.access(&Arc::new(request.session));
                to_json(&self.own_clients(&access, &clients_request))
            }
            Query::Free(free_request) => {
                let access = self.access(&Arc::new(request.session));
                let report = self.free_own(&access, &ConfirmedLeases::NONE, &free_request).await;
                to_json(&report)
            }
        })
    }
}
