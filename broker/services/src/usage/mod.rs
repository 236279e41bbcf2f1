//! Who uses how much: the limits that all principals share, and the namespaces.

mod free;
pub(crate) mod peers;
mod traffic;

use std::collections::{BTreeMap, HashMap};

use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::namespaces::StoredNamespace;
use lockgate_common::extensions::{LimitUsage, NamespaceUsage, PrincipalUsage, Usage};
use lockgate_common::holdings::{Holdings, SharedLimit, largest};
use lockgate_common::limits::{QUOTA_BUCKETS, QUOTA_ENTITIES};
use lockgate_coordinator::group::limits::MAX_BYTES;
use lockgate_coordinator::runtime::{Admission, Coordinator};
use lockgate_share_groups::limits::SHARE_SESSION_PARTITIONS;

use self::peers::Query;
pub use self::peers::count_namespaces;
pub use self::traffic::Direction;
pub use self::traffic::Traffic;
use crate::access::acls::{MAX_BINDINGS, acls_by_namespace};
use crate::access::users::MAX_USERS;
use crate::configs::group_limit;
use crate::control::ControlError;
use crate::{Services, topics};

pub fn denial(access: &Access, subject: &str) -> ControlError {
    access.log_denied(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME);
    let reason = format!("this request about {subject} needs Describe on the cluster, or an owner of the namespace");
    ControlError { code: ResponseError::ClusterAuthorizationFailed, reason }
}

pub fn limit(name: &str, used: u64, max: Option<u64>, holders: Vec<(String, u64)>) -> LimitUsage {
    LimitUsage { name: name.to_owned(), broker: None, used, max, holders }
}

impl Services {
    /// Collects the usage of all brokers. A caller without Describe on the cluster sees only its own part.
    pub async fn usage(&self, access: &Access) -> Result<Usage, ControlError> {
        let sees_all = access.allows_on_cluster(Operation::Describe);
        if !sees_all && access.own_namespaces().next().is_none() {
            return Err(denial(access, "usage"));
        }

        let (of_peers, missing_brokers) = self.ask_peers::<Usage>(access.session(), &Query::Usage).await;
        let mut usage = Usage { missing_brokers, ..self.own_usage(true) };
        for other in of_peers {
            add(&mut usage, other);
        }

        if !sees_all {
            keep_own_part(&mut usage, access);
        }
        Ok(usage)
    }

    /// Returns this broker's part of the usage, and the limits of the whole cluster.
    pub fn own_usage(&self, with_holders: bool) -> Usage {
        let image = self.cluster.catalog.image();
        let broker = Some(self.cluster.membership.id());
        let own = self.broker_limits().into_iter().map(|limit| LimitUsage { broker, ..limit });
        Usage {
            limits: self.cluster_limits(&image, with_holders).into_iter().chain(own).collect(),
            namespaces: if image.namespaces.is_empty() { Vec::new() } else { self.namespace_usage(&image) },
            principals: self.clients.traffic.of_principals(),
            missing_brokers: Vec::new(),
        }
    }

    fn cluster_limits(&self, image: &CatalogImage, with_holders: bool) -> Vec<LimitUsage> {
        let holders = |count: fn(&CatalogImage) -> HashMap<&str, u64>| {
            if with_holders { largest(count(image)) } else { Vec::new() }
        };
        let partitions = topics::partition_limit(self.cluster.membership.ids().len());
        let configs = group_limit::limit();

        let mut limits = vec![
            limit(
                "partitions",
                image.partitions.unsigned_abs(),
                Some(partitions.0),
                holders(topics::partitions_by_holder),
            ),
            limit(
                "groups_with_configs",
                image.group_configs.len() as u64,
                Some(configs.0),
                holders(group_limit::by_holder),
            ),
            limit(
                "acls",
                image.acls.len() as u64,
                Some(MAX_BINDINGS as u64),
                holders(|image| acls_by_namespace(image, image.acls.iter().map(AsRef::as_ref))),
            ),
            limit("users", image.users.len() as u64, Some(MAX_USERS as u64), Vec::new()),
            limit("quotas", image.quotas.len() as u64, Some(QUOTA_ENTITIES as u64), Vec::new()),
        ];
        limits.extend(self.schemas.usage(&image.namespaces, with_holders));
        limits
    }

    fn broker_limits(&self) -> Vec<LimitUsage> {
        let of = |name, held: &Holdings, max: u64| limit(name, held.total(), Some(max), held.largest());
        let entries = |name, used: usize, admission: &Admission| {
            limit(name, used as u64, Some(admission.limit.0), admission.holdings.largest())
        };
        let groups = self.groups.runtime();
        let transactions = self.transactions.runtime();
        let config = &self.config;
        let [sessions, session_partitions] = self.share.session_holdings();

        let mut limits = vec![
            entries("groups", groups.partitions.entry_count(), &groups.admission),
            of("group_memory_bytes", self.groups.memory_holdings(), SharedLimit::fixed(MAX_BYTES).0),
            entries("transactional_ids", transactions.partitions.entry_count(), &transactions.admission),
            of("share_sessions", &sessions, config.share_groups.max_sessions as u64),
            of("share_session_partitions", &session_partitions, SharedLimit::fixed(SHARE_SESSION_PARTITIONS).0),
            of("connections", &self.clients.connections, config.limits.connections as u64),
            of("request_bytes", &self.clients.request_memory, config.limits.in_flight_bytes as u64),
            limit("quota_clients", self.clients.quotas.bucket_count() as u64, Some(QUOTA_BUCKETS as u64), Vec::new()),
        ];
        limits.extend(self.clients.fetch_sessions.usage());
        limits
    }

    pub(crate) fn namespace_limits(&self, namespace: &StoredNamespace, partitions: u64, acls: u64) -> Vec<LimitUsage> {
        let prefix = &namespace.spec.prefix;
        let limits = namespace.spec.limits;
        let groups = self.groups.runtime().admission.count_of(prefix);
        let transactional_ids = self.transactions.runtime().admission.count_of(prefix);
        vec![
            limit("partitions", partitions, limits.partitions, Vec::new()),
            limit("groups", groups, limits.groups, Vec::new()),
            limit("transactional_ids", transactional_ids, limits.transactional_ids, Vec::new()),
            limit("acls", acls, Some(namespace.acl_limit()), Vec::new()),
        ]
    }

    fn namespace_usage(&self, image: &CatalogImage) -> Vec<NamespaceUsage> {
        let prefix_of =
            |id| Some(&*image.namespaces.of(ResourceType::Topic, image.stored_topic(id)?.name.as_str())?.spec.prefix);

        let mut partitions = HashMap::<_, u64>::new();
        let mut bytes = HashMap::<_, u64>::new();
        for topic in image.stored_topics() {
            *partitions.entry(prefix_of(topic.id)).or_default() += u64::from(topic.partitions.unsigned_abs());
        }
        for (id, size) in self.cluster.logs.sizes() {
            *bytes.entry(prefix_of(id.topic)).or_default() += size;
        }
        let acls = acls_by_namespace(image, image.acls.iter().map(AsRef::as_ref));

        image
            .namespaces
            .iter()
            .map(|namespace| {
                let prefix = namespace.spec.prefix.as_str();
                let [produced_bytes, fetched_bytes] = self.clients.traffic.of_namespace(prefix);
                let partitions = partitions.get(&Some(prefix)).copied().unwrap_or(0);
                let stored_bytes = bytes.get(&Some(prefix)).copied().unwrap_or(0);
                let limits = self.namespace_limits(namespace, partitions, acls.get(prefix).copied().unwrap_or(0));
                NamespaceUsage { prefix: prefix.to_owned(), stored_bytes, produced_bytes, fetched_bytes, limits }
            })
            .collect()
    }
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

/// Adds the part of another broker.
fn add(usage: &mut Usage, other: Usage) {
    usage.limits.extend(other.limits.into_iter().filter(|limit| limit.broker.is_some()));
    for part in other.namespaces {
        let Ok(at) = usage.namespaces.binary_search_by(|own| own.prefix.cmp(&part.prefix)) else { continue };
        let own = &mut usage.namespaces[at];
        own.stored_bytes += part.stored_bytes;
        own.produced_bytes += part.produced_bytes;
        own.fetched_bytes += part.fetched_bytes;
    }

    let mut principals = BTreeMap::<String, PrincipalUsage>::new();
    for part in usage.principals.drain(..).chain(other.principals) {
        let sum = principals.entry(part.principal.clone()).or_default();
        let produced_bytes = sum.produced_bytes + part.produced_bytes;
        let fetched_bytes = sum.fetched_bytes + part.fetched_bytes;
        *sum = PrincipalUsage { produced_bytes, fetched_bytes, ..part };
    }
    usage.principals = principals.into_values().collect();
}
