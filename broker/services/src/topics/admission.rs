//! Whether new topics and partitions are within the limit of the cluster, and the limits and rules of their namespaces.
//!
//! Deleted topics count until they are purged.
//!
//! A topic counts for the principal that created it. Beyond the cluster's limit there is a small reserve for holders with few
//! partitions, so that one principal cannot lock out all others.
//!
//! `admit_topic` and `admit_partitions` check both the cluster and the namespace. `admit_renamed` and `admit_to_namespace` check
//! only the namespace. A successful call counts its partitions, so that later calls see less room.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;

use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::namespaces::StoredNamespace;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_common::holdings::SharedLimit;
use lockgate_common::limits::PARTITIONS_PER_BROKER;
use lockgate_config::Config;

use super::TopicError;
use crate::cluster::ClusterServices;
use crate::namespaces::{CheckStage, MAX_NAMES_PER_LINE, Rules, enforce};

/// The limit of partitions in the cluster: as many as the remaining brokers can serve when one broker fails.
pub(crate) fn partition_limit(brokers: usize) -> SharedLimit {
    let remaining_brokers = brokers.saturating_sub(1).max(1);
    SharedLimit::fixed(PARTITIONS_PER_BROKER as usize * remaining_brokers)
}

/// Counts the partitions of each holder.
pub(crate) fn partitions_by_holder(image: &CatalogImage) -> HashMap<&str, u64> {
    let mut counts = HashMap::new();
    for topic in image.stored_topics() {
        if let Some(holder) = topic.holder.as_deref() {
            *counts.entry(holder).or_default() += u64::from(topic.partitions.unsigned_abs());
        }
    }
    counts
}

/// Decides on the topics of one request, each as if the previous ones existed.
pub(crate) struct TopicAdmission<'a> {
    config: &'a Config,
    cluster: &'a ClusterServices,
    image: &'a CatalogImage,
    stage: CheckStage,
    /// `image` does not have these.
    admitted_partitions: u64,
    /// Counted only when the limit is reached.
    partitions_by_holder: OnceLock<HashMap<&'a str, u64>>,
    /// The namespaces that the request has touched so far, by prefix.
    namespaces: HashMap<&'a str, NamespaceState<'a>>,
}

/// What a request adds, which decides whether the namespace's rules are checked besides its limit.
#[derive(Clone, Copy)]
pub(crate) enum Addition<'a> {
    /// A topic whose name and configs have to meet the rules.
    Topic { configs: &'a BTreeMap<String, String> },
    /// Further partitions of an existing topic.
    Partitions,
}

struct NamespaceState<'a> {
    rules: Rules<'a>,
    /// Includes the partitions that were admitted so far.
    partition_count: u64,
}

impl<'a> TopicAdmission<'a> {
    pub(crate) fn new(
        config: &'a Config,
        cluster: &'a ClusterServices,
        image: &'a CatalogImage,
        stage: CheckStage,
    ) -> Self {
        Self {
            config,
            cluster,
            image,
            stage,
            admitted_partitions: 0,
            partitions_by_holder: OnceLock::new(),
            namespaces: HashMap::new(),
        }
    }

    pub(crate) fn admit_topic(&mut self, topic: &Topic) -> Result<(), TopicError> {
        self.admit(topic, topic.partitions, Addition::Topic { configs: &topic.configs })
    }

    /// Admits further partitions of an existing topic. Its name and configs are not checked again.
    pub(crate) fn admit_partitions(&mut self, topic: &Topic, new_partitions: i32) -> Result<(), TopicError> {
        self.admit(topic, new_partitions, Addition::Partitions)
    }

    /// Admits a deleted topic that is restored under another name. Its partitions kept counting while it was deleted, so they
    /// are added only if the new name is in another namespace.
    pub(crate) fn admit_renamed(&mut self, topic: &Topic, old_name: &str) -> Result<(), TopicError> {
        let old_namespace = self.image.namespaces.of(ResourceType::Topic, old_name);
        let new_namespace = self.image.namespaces.of(ResourceType::Topic, topic.name.as_str());
        let new_partitions = if old_namespace == new_namespace { 0 } else { topic.partitions.unsigned_abs() };
        self.admit_to_namespace(topic.name.as_str(), new_partitions.into(), Addition::Topic { configs: &topic.configs })
    }

    /// Checks the limit of the cluster, then calls [`Self::admit_to_namespace`], and counts the partitions as added.
    fn admit(&mut self, topic: &Topic, new_partitions: i32, addition: Addition<'_>) -> Result<(), TopicError> {
        let new_partitions = u64::from(new_partitions.unsigned_abs());
        self.check_cluster_limit(topic, new_partitions)?;
        self.admit_to_namespace(topic.name.as_str(), new_partitions, addition)?;
        self.admitted_partitions += new_partitions;
        Ok(())
    }

    /// Fails if the new partitions fit neither within the cluster's limit nor into its reserve.
    fn check_cluster_limit(&self, topic: &Topic, new_partitions: u64) -> Result<(), TopicError> {
        let image = self.image;
        let partition_count = image.partitions.unsigned_abs() + self.admitted_partitions;
        let limit = partition_limit(self.cluster.membership.ids().len());
        let SharedLimit(max_partitions) = limit;

        let exceeds_limit = partition_count + new_partitions > max_partitions;
        if exceeds_limit && !self.has_reserve(topic, limit, partition_count, new_partitions) {
            let remedy = if image.retained.is_empty() {
                "delete topics first"
            } else {
                "deleted topics count until they are purged, see `lockgate topic list --deleted`"
            };
            return Err(TopicError::Partitions(format!(
                "partition limit reached: cannot add {new_partitions} to the existing {partition_count} partitions, \
                 the limit is {max_partitions}; {remedy}"
            )));
        }
        Ok(())
    }

    /// Whether the topic's holder may add partitions although the cluster is at its limit.
    fn has_reserve(&self, topic: &Topic, limit: SharedLimit, partition_count: u64, new_partitions: u64) -> bool {
        let Some(holder) = topic.holder.as_deref() else { return false };
        let by_holder = self.partitions_by_holder.get_or_init(|| partitions_by_holder(self.image));
        let own_partitions = by_holder.get(holder).copied().unwrap_or(0);
        let count_held_partitions = || Some(own_partitions + self.admitted_partitions);
        let fits_into_reserve = limit.admits(partition_count, new_partitions, count_held_partitions);
        if fits_into_reserve {
            return true;
        }

        // The limit shrinks when a broker leaves, so the existing partitions alone may exceed limit and reserve. Holders with few
        // partitions may still add some in that case.
        limit.admits_after_failover(
            by_holder.values().copied(),
            own_partitions,
            self.admitted_partitions + new_partitions,
        )
    }

    /// Checks that the topic's namespace has room for the new partitions, and that a new topic meets the namespace's rules.
    pub(crate) fn admit_to_namespace(
        &mut self,
        name: &str,
        new_partitions: u64,
        addition: Addition<'_>,
    ) -> Result<(), TopicError> {
        let image = self.image;
        let Some(namespace) = image.namespaces.of(ResourceType::Topic, name) else { return Ok(()) };
        let NamespaceState { rules, partition_count } =
            self.namespaces.entry(&namespace.spec.prefix).or_insert_with(|| NamespaceState {
                rules: Rules::new(namespace),
                partition_count: namespace.partitions(image),
            });

        let defaults = image.config_defaults(&self.config.topic_defaults);
        let mut violations = match addition {
            Addition::Topic { configs } => rules.of_topic(name, configs, &defaults),
            Addition::Partitions => Vec::new(),
        };
        if let Some(limit) = namespace.spec.limits.partitions
            && new_partitions > 0
            && *partition_count + new_partitions > limit
        {
            violations.push(format!(
                "topic '{name}': cannot add {new_partitions} partitions to {partition_count}; the limit is {limit}"
            ));
            violations.extend(purge_hints(namespace, image));
        }

        // In a namespace with `report_only`, `enforce` accepts the violations.
        enforce(namespace, violations, self.stage)?;
        *partition_count += new_partitions;
        Ok(())
    }
}

/// Names the namespace's largest deleted topics, because purging them would make room.
fn purge_hints(namespace: &StoredNamespace, image: &CatalogImage) -> impl Iterator<Item = String> {
    let mut deleted_topics = Vec::from_iter(namespace.deleted_topics(image));
    deleted_topics.sort_by_key(|topic| Reverse(topic.partitions));
    let largest_topics = deleted_topics.into_iter().take(MAX_NAMES_PER_LINE);
    largest_topics.map(|topic| format!("deleted topic '{}' holds {} until it is purged", topic.name, topic.partitions))
}
