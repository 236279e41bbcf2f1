//! The queries with which a broker collects usage from its peers.
//!
//! Each broker knows only its own clients, and the groups and transactional ids that it coordinates. To see the whole cluster, it
//! sends a [`Query`] with [`ask_peers`], and each peer responds in [`answer`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt;
use futures_util::future::join_all;
use lockgate_auth::Session;
use lockgate_cluster_state::Address;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_extensions::{ClientsRequest, FreeRequest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::Holders;
use crate::Services;
use crate::cluster::ClusterServices;
use crate::control::to_json;
use crate::peers::{PeerApi, PeerQuery, RelayedRequest};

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

pub(crate) struct PeerAnswers<T> {
    pub(crate) answers: Vec<T>,
    /// A line `broker <id>: <reason>` for each peer that did not answer.
    pub(crate) missing_brokers: Vec<String>,
}

/// Sends the query to all peers at once.
pub(crate) async fn ask_peers<T: DeserializeOwned>(
    cluster: &ClusterServices,
    session: &Session,
    query: &Query,
) -> PeerAnswers<T> {
    let membership = &cluster.membership;
    let mut queries = Vec::new();
    for id in membership.ids() {
        if id != membership.id()
            && let Some(address) = membership.address(id)
        {
            let answer = ask(cluster, address, session, query);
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

pub(super) async fn ask<T: DeserializeOwned>(
    cluster: &ClusterServices,
    address: Address,
    session: &Session,
    query: &Query,
) -> Result<T, String> {
    let time_limit = if matches!(query, Query::Free(_)) { FREE_TIMEOUT } else { QUERY_TIMEOUT };
    match timeout(time_limit, cluster.ask_peer(address, session, query)).await {
        Ok(answer) => answer.map_err(|failure| failure.to_string()),
        Err(_elapsed) => Err("timeout".to_owned()),
    }
}

/// Answers a peer's [`Query`] with JSON. Queries on behalf of a client are carried out with that client's rights.
pub(crate) async fn answer(services: &Services, request: RelayedRequest) -> Result<Bytes, String> {
    let query: Query = serde_json::from_slice(&request.body).map_err(|error| error.to_string())?;
    Ok(match query {
        Query::Usage => {
            // Leave out the largest users of each cluster-wide limit: the asking broker finds them in its own catalog.
            to_json(&services.usage_reports().of_this_broker(Holders::Omitted))
        }
        Query::Counts => to_json(&services.entry_counts().own_namespace_counts()),
        Query::Prefix(prefix) => to_json(&services.entry_counts().count_own_prefix(&prefix)),
        Query::HasGroup(group) => to_json(&services.entry_counts().has_own_group(&group, &ConfirmedLeases::NONE)?),
        Query::Clients(clients_request) => {
            let access = services.access(&Arc::new(request.session));
            to_json(&services.cluster_clients().respond_locally(&access, &clients_request))
        }
        Query::Free(free_request) => {
            let access = services.access(&Arc::new(request.session));
            let report = services.unused_entries().free_own(&access, &ConfirmedLeases::NONE, &free_request).await;
            to_json(&report)
        }
    })
}
