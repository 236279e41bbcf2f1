//! What brokers ask each other about usage, and the task that keeps the counts of namespaces for the whole cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{FutureExt, TryFutureExt};
use lockgate_auth::Session;
use lockgate_cluster_state::Address;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::extensions::{ClientsRequest, FreeRequest};
use lockgate_coordinator::runtime::{Admission, Coordinator, NamespaceCounts};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::Services;
use crate::cluster::{CoordinatorKey, LeaderLocation};
use crate::control::to_json;
use crate::peers::{PeerApi, PeerQuery, RelayedRequest};

/// How often a broker counts its groups and transactional ids, and asks for those of the others. A count can lag by twice this.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Freeing takes longer than other queries, but has to end before the client gives up.
const FREE_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Query {
    Usage,
    /// Asks for the numbers of groups and transactional ids in each namespace.
    Counts,
    /// Asks for these numbers for one prefix, which need not be a namespace yet.
    Prefix(String),
    HasGroup(String),
    Free(FreeRequest),
    Clients(ClientsRequest),
}

impl PeerQuery for Query {
    const API: PeerApi = PeerApi::Usage;
}

pub(crate) struct PrefixCounts {
    pub(crate) groups: u64,
    pub(crate) transactional_ids: u64,
    /// The brokers that did not answer, with their reasons.
    pub(crate) missing_brokers: Vec<String>,
}

fn own_session() -> Session {
    Session::internal("Broker:usage", "broker")
}

/// Keeps the counts of namespaces up to date until it is dropped. Without namespaces it only waits for one.
pub async fn count_namespaces(services: Arc<Services>) {
    let catalog = &services.cluster.catalog;
    let mut versions = catalog.watch();
    loop {
        let image = catalog.image();
        let namespaces = image.namespaces.clone();
        services.clients.traffic.follow(&namespaces);
        if !namespaces.is_empty() {
            services.groups.runtime().recount(&image);
            services.transactions.runtime().recount(&image);
            services.update_peer_counts().await;
        }
        drop(image);

        // Images share their namespaces until one of them changes, so comparing the pointers is enough.
        let changed = versions.wait_for(|_| !Arc::ptr_eq(&namespaces, &catalog.image().namespaces)).map(drop);
        if namespaces.is_empty() {
            changed.await;
        } else {
            // Count again after the interval, or earlier if the namespaces change.
            let _ = timeout(COUNT_INTERVAL, changed).await;
        }
    }
}

impl Services {
    /// The admissions of groups and of transactional ids, in the order in which brokers exchange their counts.
    fn admissions(&self) -> [&Admission; 2] {
        [&self.groups.runtime().admission, &self.transactions.runtime().admission]
    }

    async fn update_peer_counts(&self) {
        // Each broker answers with its counts in the order of `admissions`.
        let (of_peers, _) = self.ask_peers::<[NamespaceCounts; 2]>(&own_session(), &Query::Counts).await;
        for (kind, admission) in self.admissions().into_iter().enumerate() {
            let mut sums = NamespaceCounts::new();
            let parts = of_peers.iter().flat_map(|counts| &counts[kind]);
            for (prefix, count) in parts {
                *sums.entry(prefix.clone()).or_default() += count;
            }
            admission.set_peer_counts(sums);
        }
    }

    /// Counts the groups and transactional ids with a prefix, in the whole cluster.
    pub(crate) async fn count_prefix(&self, prefix: &str) -> PrefixCounts {
        let query = Query::Prefix(prefix.to_owned());
        let (of_peers, missing_brokers) = self.ask_peers::<[u64; 2]>(&own_session(), &query).await;
        let mut counts = PrefixCounts { groups: 0, transactional_ids: 0, missing_brokers };
        for [groups, transactional_ids] in of_peers.into_iter().chain([self.count_own_prefix(prefix)]) {
            counts.groups += groups;
            counts.transactional_ids += transactional_ids;
        }
        counts
    }

    /// Returns the groups and then the transactional ids, as brokers send them to each other.
    fn count_own_prefix(&self, prefix: &str) -> [u64; 2] {
        let groups =
            self.groups.runtime().partitions.entries().iter().filter(|entry| entry.id.starts_with(prefix)).count();
        let ids = self
            .transactions
            .runtime()
            .partitions
            .entries()
            .iter()
            .filter(|entry| entry.id.starts_with(prefix))
            .count();
        [groups as u64, ids as u64]
    }

    pub(crate) async fn has_group(&self, group: &str, leases: &ConfirmedLeases) -> Result<bool, String> {
        match self.group_coordinator_location(group) {
            LeaderLocation::ThisBroker => self.has_own_group(group, leases),
            LeaderLocation::Peer(address) => {
                self.ask(address, &own_session(), &Query::HasGroup(group.to_owned())).await
            }
            LeaderLocation::Unavailable => Err("it has no coordinator".to_owned()),
        }
    }

    pub(super) fn has_own_group(&self, group: &str, leases: &ConfirmedLeases) -> Result<bool, String> {
        let exists =
            self.cluster.as_coordinator_sync(CoordinatorKey::Group(group), leases, || self.groups.exists(group));
        exists.map_err(|code| code.to_string())
    }

    /// The responses of the other brokers, and those that gave none with their reasons.
    pub(crate) async fn ask_peers<T: DeserializeOwned>(
        &self,
        session: &Session,
        query: &Query,
    ) -> (Vec<T>, Vec<String>) {
        let membership = &self.cluster.membership;
        let mut queries = Vec::new();
        for id in membership.ids() {
            if id != membership.id()
                && let Some(address) = membership.address(id)
            {
                queries.push(self.ask(address, session, query).map_err(move |why| format!("broker {id}: {why}")));
            }
        }

        let mut responses = Vec::new();
        let mut missing = Vec::new();
        for result in join_all(queries).await {
            match result {
                Ok(response) => responses.push(response),
                Err(reason) => missing.push(reason),
            }
        }
        (responses, missing)
    }

    async fn ask<T: DeserializeOwned>(&self, address: Address, session: &Session, query: &Query) -> Result<T, String> {
        let limit = if matches!(query, Query::Free(_)) { FREE_TIMEOUT } else { QUERY_TIMEOUT };
        let answer = timeout(limit, self.cluster.ask_peer(address, session, query)).await.map_err(|_| "timeout")?;
        answer.map_err(|error| match error.to_string() {
            reason if reason.contains("unknown variant") => {
                "it runs an earlier release, which cannot answer".to_owned()
            }
            reason => reason,
        })
    }

    pub(crate) async fn answer_usage_query(&self, request: RelayedRequest) -> Result<Bytes, String> {
        Ok(match serde_json::from_slice(&request.body).map_err(|error| error.to_string())? {
            Query::Usage => {
                // The broker that asks finds the holders of the cluster's limits in its own catalog.
                let with_holders = false;
                to_json(&self.own_usage(with_holders))
            }
            Query::Counts => to_json(&self.admissions().map(Admission::own_counts)),
            Query::Prefix(prefix) => to_json(&self.count_own_prefix(&prefix)),
            Query::HasGroup(group) => to_json(&self.has_own_group(&group, &ConfirmedLeases::NONE)?),
            Query::Clients(query) => to_json(&self.own_clients(&self.access(&Arc::new(request.session)), &query)),
            Query::Free(free) => {
                to_json(&self.free_own(&self.access(&Arc::new(request.session)), &ConfirmedLeases::NONE, &free).await)
            }
        })
    }
}
