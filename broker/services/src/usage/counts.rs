//! Counts groups and transactional ids across the cluster.
//!
//! A namespace limits both for the whole cluster. Each coordinator enforces its limit from its own count plus the peers' counts,
//! which the task [`count_namespaces`] keeps up to date.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_auth::Session;
use lockgate_catalog::Catalog;
use lockgate_catalog::namespaces::{Namespaces, StoredNamespace};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_coordinator::group::GroupCoordinator;
use lockgate_coordinator::runtime::{Coordinator, NamespaceCounts};
use lockgate_coordinator::txn::TransactionCoordinator;
use lockgate_extensions::LimitUsage;
use serde::{Deserialize, Serialize, Serializer};
use tokio::sync::watch;
use tokio::time::timeout;

use super::limit_without_holders;
use super::peers::{PeerAnswers, Query, ask, ask_peers};
use crate::Services;
use crate::cluster::{ClusterServices, CoordinatorKey, LeaderLocation};

/// How often a broker counts its groups and transactional ids, and fetches the latest counts of its peers.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);

/// One broker's counts from its two coordinators. It is sent as the JSON array `[groups, transactional_ids]`.
#[derive(Deserialize)]
#[serde(from = "[T; 2]")]
pub(super) struct BrokerCounts<T> {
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
pub fn count_namespaces(services: Arc<Services>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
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
    })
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
        services.entry_counts().update_peer_counts().await;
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

/// Counts the entries of the coordinators, which are groups and transactional ids.
#[derive(Clone, Copy)]
pub struct EntryCounts<'a> {
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) groups: &'a GroupCoordinator,
    pub(crate) transactions: &'a TransactionCoordinator,
}

impl EntryCounts<'_> {
    /// This broker's latest counts for each namespace.
    pub(super) fn own_namespace_counts(&self) -> BrokerCounts<NamespaceCounts> {
        BrokerCounts {
            groups: self.groups.runtime().admission.own_counts(),
            transactional_ids: self.transactions.runtime().admission.own_counts(),
        }
    }

    /// Gives both coordinators the sums of the peers' counts. A peer that does not answer counts as zero.
    async fn update_peer_counts(&self) {
        let PeerAnswers { answers, .. } =
            ask_peers::<BrokerCounts<NamespaceCounts>>(self.cluster, &own_session(), &Query::Counts).await;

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
            ask_peers::<BrokerCounts<u64>>(self.cluster, &own_session(), &query).await;

        let mut totals = self.count_own_prefix(prefix);
        for answer in answers {
            totals.groups += answer.groups;
            totals.transactional_ids += answer.transactional_ids;
        }
        PrefixCounts { groups: totals.groups, transactional_ids: totals.transactional_ids, missing_brokers }
    }

    /// Counts the groups and transactional ids with a prefix that this broker coordinates.
    pub(super) fn count_own_prefix(&self, prefix: &str) -> BrokerCounts<u64> {
        let groups = &self.groups.runtime().partitions;
        let group_count = groups.entries().iter().filter(|entry| entry.id.starts_with(prefix)).count();

        let transactions = &self.transactions.runtime().partitions;
        let id_count = transactions.entries().iter().filter(|entry| entry.id.starts_with(prefix)).count();

        BrokerCounts { groups: group_count as u64, transactional_ids: id_count as u64 }
    }

    /// Asks the group's coordinator, on whichever broker it is, whether the group exists.
    pub(crate) async fn has_group(&self, group: &str, leases: &ConfirmedLeases) -> Result<bool, String> {
        match self.cluster.group_coordinator_location(group) {
            LeaderLocation::ThisBroker => self.has_own_group(group, leases),
            LeaderLocation::Peer(address) => {
                ask(self.cluster, address, &own_session(), &Query::HasGroup(group.to_owned())).await
            }
            LeaderLocation::Unavailable => Err("it has no coordinator".to_owned()),
        }
    }

    /// Whether the group exists. Fails unless this broker is its coordinator.
    pub(super) fn has_own_group(&self, group: &str, leases: &ConfirmedLeases) -> Result<bool, String> {
        let exists =
            self.cluster.as_coordinator_sync(CoordinatorKey::Group(group), leases, || self.groups.exists(group));
        exists.map_err(|code| code.to_string())
    }

    /// Reports the limits of a namespace. The caller supplies its numbers of partitions and ACLs.
    pub(crate) fn namespace_limits(&self, namespace: &StoredNamespace, partitions: u64, acls: u64) -> Vec<LimitUsage> {
        let prefix = &namespace.spec.prefix;
        let limits = namespace.spec.limits;
        let groups = self.groups.runtime().admission.count_of(prefix);
        let transactional_ids = self.transactions.runtime().admission.count_of(prefix);
        vec![
            limit_without_holders("partitions", partitions, limits.partitions),
            limit_without_holders("groups", groups, limits.groups),
            limit_without_holders("transactional_ids", transactional_ids, limits.transactional_ids),
            limit_without_holders("acls", acls, Some(namespace.acl_limit())),
        ]
    }
}
