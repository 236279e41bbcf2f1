//! Whether new topics and partitions are within the limit of the cluster, and the limits and rules of their namespaces.

use std::collections::{BTreeMap, HashMap};

use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_common::holdings::SharedLimit;
use lockgate_common::limits::PARTITIONS_PER_BROKER;

use super::TopicError;
use crate::Services;
use crate::namespaces::{NAMES_IN_LINE, Rules, enforce};

/// The limit of partitions in the cluster, which still holds when one broker fails.
pub(crate) fn partition_limit(brokers: usize) -> SharedLimit {
    SharedLimit::fixed(PARTITIONS_PER_BROKER as usize * brokers.saturating_sub(1).max(1))
}

/// Counts the partitions of each holder, which is the principal that created the topic.
pub(crate) fn partitions_by_holder(image: &CatalogImage) -> HashMap<&str, u64> {
    let mut held = HashMap::new();
    for topic in image.stored_topics() {
        if let Some(holder) = topic.holder.as_deref() {
            *held.entry(holder).or_default() += u64::from(topic.partitions.unsigned_abs());
        }
    }
    held
}

/// Decides on the topics of one request, each as if the previous ones existed.
pub(crate) struct TopicAdmission<'a> {
    services: &'a Services,
    image: &'a CatalogImage,
    /// The change is about to be stored, so violations that are only reported are logged.
    is_final: bool,
    /// The partitions that were admitted so far, which `image` does not have.
    added: u64,
    /// The partitions of each principal. They are counted only when the limit is reached.
    held: Option<HashMap<&'a str, u64>>,
    /// The rules of each namespace and the number of its partitions, by its prefix.
    namespaces: HashMap<&'a str, (Rules<'a>, u64)>,
}

impl<'a> TopicAdmission<'a> {
    pub(crate) fn new(services: &'a Services, image: &'a CatalogImage, is_final: bool) -> Self {
        Self { services, image, is_final, added: 0, held: None, namespaces: HashMap::new() }
    }

    pub(crate) fn admit_topic(&mut self, topic: &Topic) -> Result<(), TopicError> {
        self.admit(topic, topic.partitions, Some(&topic.configs))
    }

    pub(crate) fn admit_partitions(&mut self, grown: &Topic, more: i32) -> Result<(), TopicError> {
        self.admit(grown, more, None)
    }

    /// Admits a deleted topic that is restored under another name. Its partitions kept counting while it was deleted, so they
    /// are added only if the new name is in another namespace.
    pub(crate) fn admit_renamed(&mut self, topic: &Topic, old_name: &str) -> Result<(), TopicError> {
        let old = self.image.namespaces.of(ResourceType::Topic, old_name);
        let new = self.image.namespaces.of(ResourceType::Topic, topic.name.as_str());
        let more = if old == new { 0 } else { topic.partitions.unsigned_abs() };
        self.admit_to_namespace(topic.name.as_str(), more.into(), Some(&topic.configs))
    }

    fn admit(
        &mut self,
        topic: &Topic,
        more: i32,
        configs: Option<&BTreeMap<String, String>>,
    ) -> Result<(), TopicError> {
        let image = self.image;
        let more = u64::from(more.unsigned_abs());
        let used = image.partitions.unsigned_abs() + self.added;
        let limit = partition_limit(self.services.cluster.membership.ids().len());

        if used + more > limit.0 && !self.has_reserve(topic, limit, used, more) {
            let remedy = if image.retained.is_empty() {
                "delete topics first"
            } else {
                "deleted topics count until they are purged, see `lockgate topic list --deleted`"
            };
            return Err(TopicError::Partitions(format!(
                "partition limit reached: cannot add {more} to the existing {used} partitions, the limit is {}; {remedy}",
                limit.0
            )));
        }

        self.admit_to_namespace(topic.name.as_str(), more, configs)?;
        self.added += more;
        Ok(())
    }

    /// Whether the topic's holder may add partitions although the cluster is at its limit.
    fn has_reserve(&mut self, topic: &Topic, limit: SharedLimit, used: u64, more: u64) -> bool {
        let Some(holder) = topic.holder.as_deref() else { return false };
        let by_holder = self.held.get_or_insert_with(|| partitions_by_holder(self.image));
        let held = by_holder.get(holder).copied().unwrap_or(0);
        limit.admits(used, more, || Some(held + self.added))
            || limit.admits_after_failover(by_holder.values().copied(), held, self.added + more)
    }

    /// Checks that the topic's namespace has room for `more` partitions. For a new topic, its name and `configs` are also checked
    /// against the namespace's rules. For a topic that only grows, `configs` is `None`.
    pub(crate) fn admit_to_namespace(
        &mut self,
        name: &str,
        more: u64,
        configs: Option<&BTreeMap<String, String>>,
    ) -> Result<(), TopicError> {
        let image = self.image;
        let Some(namespace) = image.namespaces.of(ResourceType::Topic, name) else { return Ok(()) };
        let known = self.namespaces.entry(&namespace.spec.prefix);
        let (rules, used) = known.or_insert_with(|| (Rules::new(namespace), namespace.partitions(image)));

        let defaults = self.services.topic_defaults(image);
        let mut violations = match configs {
            Some(configs) => rules.of_topic(name, configs, &defaults),
            None => Vec::new(),
        };
        if let Some(limit) = namespace.spec.limits.partitions
            && more > 0
            && *used + more > limit
        {
            violations.push(format!("topic '{name}': cannot add {more} partitions to {used}; the limit is {limit}"));
            let mut deleted = Vec::from_iter(namespace.deleted_topics(image));
            deleted.sort_by_key(|topic| -topic.partitions);
            for topic in deleted.iter().take(NAMES_IN_LINE) {
                violations
                    .push(format!("deleted topic '{}' holds {} until it is purged", topic.name, topic.partitions));
            }
        }

        enforce(namespace, violations, self.is_final)?;
        *used += more;
        Ok(())
    }
}
