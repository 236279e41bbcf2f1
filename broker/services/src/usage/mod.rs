//! Reports how much of each limit is in use, and the storage and traffic of namespaces and principals.
//!
//! A limit applies to the whole cluster, to one broker, or to one namespace. A report lists its largest holders.

mod counts;
mod free;
pub(crate) mod peers;
mod traffic;

use std::collections::{BTreeMap, HashMap};

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_common::holdings::{Holdings, SharedLimit, largest};
use lockgate_common::limits::{QUOTA_BUCKETS, QUOTA_ENTITIES};
use lockgate_config::Config;
use lockgate_coordinator::group::GroupCoordinator;
use lockgate_coordinator::group::limits::MAX_BYTES;
use lockgate_coordinator::runtime::{Admission, Coordinator};
use lockgate_coordinator::txn::TransactionCoordinator;
use lockgate_extensions::{LimitUsage, NamespaceUsage, PrincipalUsage, Usage};
use lockgate_share_groups::leader::ShareLeader;
use lockgate_share_groups::limits::SHARE_SESSION_PARTITIONS;
use uuid::Uuid;

pub use self::counts::{EntryCounts, count_namespaces};
pub use self::free::UnusedEntries;
use self::peers::{PeerAnswers, Query, ask_peers};
pub use self::traffic::{Direction, Traffic, TrafficMeter};
use crate::access::acls::{MAX_BINDINGS, acls_by_namespace};
use crate::access::users::MAX_USERS;
use crate::cluster::ClusterServices;
use crate::configs::group_limit;
use crate::control::ControlError;
use crate::schemas::SchemaService;
use crate::{ClientServices, topics};

/// Whether a report lists the holders of the cluster's limits. Finding them reads much of the catalog.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Holders {
    Listed,
    Omitted,
}

/// Audits a denied request about `subject`, and returns its error.
pub fn denial(access: &Access, subject: &str) -> ControlError {
    access.log_denied(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME);
    let reason = format!("this request about {subject} needs Describe on the cluster, or an owner of the namespace");
    ControlError { code: ResponseError::ClusterAuthorizationFailed, reason }
}

/// Builds the report of one limit. `max` is `None` if it is unlimited, and `holders` has names with their amounts.
pub fn limit(name: &str, used: u64, max: Option<u64>, holders: Vec<(String, u64)>) -> LimitUsage {
    LimitUsage { name: name.to_owned(), broker: None, used, max, holders }
}

fn limit_without_holders(name: &str, used: u64, max: Option<u64>) -> LimitUsage {
    limit(name, used, max, Vec::new())
}

/// Reports a limit from its `Holdings`, which count its use in total and by principal.
fn limit_from_holdings(name: &str, holdings: &Holdings, max: u64) -> LimitUsage {
    limit(name, holdings.total(), Some(max), holdings.largest())
}

/// Reports the limit on a coordinator's entries, which are groups or transactional ids. `admission` has that limit and its holders.
fn coordinator_limit(name: &str, entry_count: usize, admission: &Admission) -> LimitUsage {
    let SharedLimit(max) = admission.limit;
    limit(name, entry_count as u64, Some(max), admission.holdings.largest())
}

/// Reports the usage of this broker, or of the whole cluster.
#[derive(Clone, Copy)]
pub struct UsageReports<'a> {
    pub(crate) config: &'a Config,
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) groups: &'a GroupCoordinator,
    pub(crate) transactions: &'a TransactionCoordinator,
    pub(crate) share: &'a ShareLeader,
    pub(crate) schemas: &'a dyn SchemaService,
    pub(crate) clients: &'a ClientServices,
    pub(crate) counts: EntryCounts<'a>,
}

impl<'a> UsageReports<'a> {
    /// Collects the usage of all brokers. A caller without Describe on the cluster sees only its own part.
    pub fn of_cluster(self, access: &'a Access) -> BoxFuture<'a, Result<Usage, ControlError>> {
        Box::pin(async move {
            let sees_all = access.allows_on_cluster(Operation::Describe);
            if !sees_all && access.own_namespaces().next().is_none() {
                return Err(denial(access, "usage"));
            }

            let PeerAnswers { answers, missing_brokers } =
                ask_peers::<Usage>(self.cluster, access.session(), &Query::Usage).await;
            let mut usage = Usage { missing_brokers, ..self.of_this_broker(Holders::Listed) };
            for peer_usage in answers {
                add(&mut usage, peer_usage);
            }

            if !sees_all {
                keep_own_part(&mut usage, access);
            }
            Ok(usage)
        })
    }

    /// Returns this broker's part of the usage, and the limits of the whole cluster.
    pub fn of_this_broker(&self, holders: Holders) -> Usage {
        let image = self.cluster.catalog.image();
        let broker = Some(self.cluster.membership.id());
        let broker_limits = self.broker_limits().into_iter().map(|limit| LimitUsage { broker, ..limit });
        Usage {
            limits: self.cluster_limits(&image, holders).into_iter().chain(broker_limits).collect(),
            namespaces: if image.namespaces.is_empty() { Vec::new() } else { self.namespace_usage(&image) },
            principals: self.clients.traffic.of_principals(),
            missing_brokers: Vec::new(),
        }
    }

    fn cluster_limits(&self, image: &CatalogImage, holders: Holders) -> Vec<LimitUsage> {
        let with_holders = holders == Holders::Listed;
        let SharedLimit(max_partitions) = topics::partition_limit(self.cluster.membership.ids().len());
        let SharedLimit(max_groups) = group_limit::limit();

        let mut partitions = limit_without_holders("partitions", image.partitions.unsigned_abs(), Some(max_partitions));
        let mut groups =
            limit_without_holders("groups_with_configs", image.group_configs.len() as u64, Some(max_groups));
        let mut acls = limit_without_holders("acls", image.acls.len() as u64, Some(MAX_BINDINGS as u64));
        let users = limit_without_holders("users", image.users.len() as u64, Some(MAX_USERS as u64));
        let quotas = limit_without_holders("quotas", image.quotas.len() as u64, Some(QUOTA_ENTITIES as u64));

        if with_holders {
            partitions.holders = largest(topics::partitions_by_holder(image));
            groups.holders = largest(group_limit::by_holder(image));
            acls.holders = largest(acls_by_namespace(image, image.acls.iter().map(AsRef::as_ref)));
        }

        let mut limits = vec![partitions, groups, acls, users, quotas];
        limits.extend(self.schemas.usage(&image.namespaces, with_holders));
        limits
    }

    fn broker_limits(&self) -> Vec<LimitUsage> {
        let groups = self.groups.runtime();
        let transactions = self.transactions.runtime();
        let config = self.config;
        let share_holdings = self.share.session_holdings();
        let SharedLimit(max_group_bytes) = SharedLimit::fixed(MAX_BYTES);
        let SharedLimit(max_session_partitions) = SharedLimit::fixed(SHARE_SESSION_PARTITIONS);

        let mut limits = vec![
            coordinator_limit("groups", groups.partitions.entry_count(), &groups.admission),
            limit_from_holdings("group_memory_bytes", self.groups.memory_holdings(), max_group_bytes),
            coordinator_limit("transactional_ids", transactions.partitions.entry_count(), &transactions.admission),
            limit_from_holdings("share_sessions", &share_holdings.sessions, config.share_groups.max_sessions as u64),
            limit_from_holdings("share_session_partitions", &share_holdings.partitions, max_session_partitions),
            limit_from_holdings("connections", &self.clients.connections, config.limits.connections as u64),
            limit_from_holdings("request_bytes", &self.clients.request_memory, config.limits.in_flight_bytes as u64),
            limit_without_holders(
                "quota_clients",
                // Each user, client id or address whose traffic is being counted has a token bucket.
                self.clients.quotas.bucket_count() as u64,
                Some(QUOTA_BUCKETS as u64),
            ),
        ];
        limits.extend(self.clients.fetch_sessions.usage());
        limits
    }

    fn namespace_usage(&self, image: &CatalogImage) -> Vec<NamespaceUsage> {
        let mut partitions_by_prefix = HashMap::<&str, u64>::new();
        // The stored topics include deleted ones that can still be restored.
        for topic in image.stored_topics() {
            if let Some(prefix) = namespace_prefix(image, topic.id) {
                *partitions_by_prefix.entry(prefix).or_default() += u64::from(topic.partitions.unsigned_abs());
            }
        }

        let mut bytes_by_prefix = HashMap::<&str, u64>::new();
        for (partition, bytes) in self.cluster.logs.sizes() {
            if let Some(prefix) = namespace_prefix(image, partition.topic) {
                *bytes_by_prefix.entry(prefix).or_default() += bytes;
            }
        }

        let acls_by_prefix = acls_by_namespace(image, image.acls.iter().map(AsRef::as_ref));

        let mut usages = Vec::new();
        for namespace in image.namespaces.iter() {
            let prefix = namespace.spec.prefix.as_str();
            let traffic = self.clients.traffic.of_namespace(prefix);
            let stored_bytes = bytes_by_prefix.get(prefix).copied().unwrap_or(0);
            let partitions = partitions_by_prefix.get(prefix).copied().unwrap_or(0);
            let acls = acls_by_prefix.get(prefix).copied().unwrap_or(0);

            let limits = self.counts.namespace_limits(namespace, partitions, acls);
            usages.push(NamespaceUsage {
                prefix: prefix.to_owned(),
                stored_bytes,
                produced_bytes: traffic.produced,
                fetched_bytes: traffic.fetched,
                limits,
            });
        }
        usages
    }
}

/// Returns the prefix of the namespace that a topic is in, if any.
fn namespace_prefix(image: &CatalogImage, topic_id: Uuid) -> Option<&str> {
    let topic = image.stored_topic(topic_id)?;
    let namespace = image.namespaces.of(ResourceType::Topic, topic.name.as_str())?;
    Some(&namespace.spec.prefix)
}

/// Removes everything about other principals and their namespaces.
fn keep_own_part(usage: &mut Usage, access: &Access) {
    let namespaces = &access.image().namespaces;
    usage.namespaces.retain(|part| namespaces.get(&part.prefix).is_some_and(|namespace| access.owns(namespace)));

    let principal = access.session().principal.as_str();
    usage.principals.retain(|traffic| traffic.principal == principal);
    for limit in &mut usage.limits {
        limit.holders.retain(|(holder, _)| holder == principal);
    }
    usage.limits.retain(|limit| !limit.holders.is_empty());
}

/// Adds the report of another broker to `usage`.
fn add(usage: &mut Usage, peer: Usage) {
    // Limits without a broker apply to the whole cluster, and `usage` has them already.
    usage.limits.extend(peer.limits.into_iter().filter(|limit| limit.broker.is_some()));

    // Namespaces are sorted by their prefixes. One that this broker's catalog does not have is skipped.
    for part in peer.namespaces {
        let Ok(position) = usage.namespaces.binary_search_by(|total| total.prefix.cmp(&part.prefix)) else { continue };
        let total = &mut usage.namespaces[position];
        total.stored_bytes += part.stored_bytes;
        total.produced_bytes += part.produced_bytes;
        total.fetched_bytes += part.fetched_bytes;
    }

    let mut principals = BTreeMap::<String, PrincipalUsage>::new();
    for part in usage.principals.drain(..).chain(peer.principals) {
        let total = principals.entry(part.principal.clone()).or_default();
        total.principal = part.principal;
        total.produced_bytes += part.produced_bytes;
        total.fetched_bytes += part.fetched_bytes;
    }
    usage.principals = principals.into_values().collect();
}
