//! Namespaces as the catalog stores them, and which names and ACLs belong to one.
//!
//! A *namespace* is a name prefix with owners and limits. It contains the topics, groups, transactional ids and schema registry
//! subjects whose names start with the prefix. It may have a second prefix for its dead letter topics.
//!
//! A subject named `TOPIC-key` or `TOPIC-value` is an exception: it belongs to the namespace of that topic.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use lockgate_extensions::Namespace;
use serde::{Deserialize, Serialize};

use crate::acl::{AclBinding, PatternType, ResourceType};
use crate::limits::DEFAULT_MAX_NAMESPACE_ACLS;
use crate::{CatalogImage, Topic, TopicName};

const SUBJECT_SUFFIXES: [&str; 2] = ["-key", "-value"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredNamespace {
    pub spec: Namespace,
    /// The prefix of the namespace's dead letter topics. It is fixed when the namespace is created, so that a later change of
    /// the brokers' dead letter prefix does not give the owners other topics.
    pub dead_letter_prefix: Option<String>,
    /// Whether owners may purge deleted topics. It is stored here, and not in `spec`.
    #[serde(default)]
    pub owners_may_purge: bool,
}

/// All namespaces of a cluster. They do not overlap: no prefix of one namespace starts with a prefix of another, dead letter
/// prefixes included.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Namespaces {
    by_prefix: BTreeMap<String, Arc<StoredNamespace>>,
    by_dead_letter_prefix: BTreeMap<String, Arc<StoredNamespace>>,
}

/// The topic whose ACLs also apply to a subject.
pub fn topic_of_subject(subject: &str) -> Option<&str> {
    let topic = SUBJECT_SUFFIXES.iter().find_map(|suffix| subject.strip_suffix(suffix));
    topic.filter(|topic| TopicName::parse(topic).is_ok())
}

/// Finds the namespace whose prefix the name starts with. Prefixes do not overlap, so the only candidate is the greatest prefix
/// that does not sort after the name.
fn find_by_prefix<'a>(map: &'a BTreeMap<String, Arc<StoredNamespace>>, name: &str) -> Option<&'a StoredNamespace> {
    let (prefix, namespace) = map.range::<str, _>((Bound::Unbounded, Bound::Included(name))).next_back()?;
    name.starts_with(prefix).then_some(namespace)
}

/// Whether a prefix of subjects also matches a subject of a topic whose name is shorter than the namespace's prefix.
/// For example, `orders-` matches `orders-value`, which belongs to the topic `orders`.
fn matches_shorter_topic(subject_prefix: &str, namespace_prefix: &str) -> bool {
    // Try each beginning of the namespace's prefix as a topic name: `o`, `or`, `ord` and so on.
    for (length, _) in namespace_prefix.char_indices() {
        let shorter_topic = &namespace_prefix[..length];
        for suffix in SUBJECT_SUFFIXES {
            let subject = format!("{shorter_topic}{suffix}");
            if subject.starts_with(subject_prefix) && topic_of_subject(&subject).is_some() {
                return true;
            }
        }
    }
    false
}

impl Namespaces {
    pub fn is_empty(&self) -> bool {
        self.by_prefix.is_empty()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &StoredNamespace> {
        self.by_prefix.values().map(AsRef::as_ref)
    }

    pub fn get(&self, prefix: &str) -> Option<&StoredNamespace> {
        self.by_prefix.get(prefix).map(AsRef::as_ref)
    }

    /// The namespace that contains a resource, if there is one.
    pub fn of(&self, resource: ResourceType, name: &str) -> Option<&StoredNamespace> {
        if self.is_empty() {
            return None;
        }

        match resource {
            ResourceType::Topic => {
                find_by_prefix(&self.by_prefix, name).or_else(|| find_by_prefix(&self.by_dead_letter_prefix, name))
            }
            ResourceType::Subject if let Some(topic) = topic_of_subject(name) => self.of(ResourceType::Topic, topic),
            ResourceType::Subject | ResourceType::Group | ResourceType::TransactionalId => {
                find_by_prefix(&self.by_prefix, name)
            }
            ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => None,
        }
    }

    /// The namespace that contains all resources which the ACL matches, if there is one.
    pub fn of_acl(&self, acl: &AclBinding) -> Option<&StoredNamespace> {
        let name = acl.resource_name.as_str();
        let namespace = self.of(acl.resource_type, name)?;
        let is_subject_prefix = acl.resource_type == ResourceType::Subject && acl.pattern_type == PatternType::Prefixed;
        if !is_subject_prefix {
            return Some(namespace);
        }

        // A prefix of subjects may also match subjects that belong to topics outside of the namespace.
        let prefix = &namespace.spec.prefix;
        let is_inside = name.starts_with(prefix) && !matches_shorter_topic(name, prefix);
        is_inside.then_some(namespace)
    }

    /// Adds a namespace, or replaces the one with the same prefix.
    pub fn insert(&mut self, namespace: &StoredNamespace) {
        self.remove(&namespace.spec.prefix);
        let namespace = Arc::new(namespace.clone());
        if let Some(prefix) = &namespace.dead_letter_prefix {
            self.by_dead_letter_prefix.insert(prefix.clone(), namespace.clone());
        }
        self.by_prefix.insert(namespace.spec.prefix.clone(), namespace);
    }

    pub(crate) fn remove(&mut self, prefix: &str) {
        let Some(namespace) = self.by_prefix.remove(prefix) else { return };
        if let Some(dead_letter_prefix) = &namespace.dead_letter_prefix {
            self.by_dead_letter_prefix.remove(dead_letter_prefix);
        }
    }
}

impl StoredNamespace {
    /// The prefixes of the namespace's topics. No topic matches more than one of them.
    pub fn topic_prefixes(&self) -> impl Iterator<Item = &str> {
        // Leave out a dead letter prefix that the main prefix covers, such as `dlq.dlq` in the namespace `dlq`.
        let dead_letters = self.dead_letter_prefix.as_deref().filter(|prefix| !prefix.starts_with(&self.spec.prefix));
        std::iter::once(self.spec.prefix.as_str()).chain(dead_letters)
    }

    pub fn acl_limit(&self) -> u64 {
        self.spec.limits.acls.unwrap_or(DEFAULT_MAX_NAMESPACE_ACLS)
    }

    pub fn topics<'a>(&'a self, image: &'a CatalogImage) -> impl Iterator<Item = &'a Arc<Topic>> {
        self.topic_prefixes().flat_map(|prefix| {
            // Topics are sorted by name, so those with the prefix are adjacent.
            let topics_from_prefix = image.topics.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
            topics_from_prefix.take_while(move |(name, _)| name.as_str().starts_with(prefix)).map(|(_, topic)| topic)
        })
    }

    /// The namespace's deleted topics that are not purged yet.
    pub fn deleted_topics<'a>(&self, image: &'a CatalogImage) -> impl Iterator<Item = &'a Arc<Topic>> {
        let retained_topics = image.retained.values().map(|retained| &retained.topic);
        retained_topics.filter(|topic| self.topic_prefixes().any(|prefix| topic.name.as_str().starts_with(prefix)))
    }

    /// The number of partitions in the namespace. Deleted topics count until they are purged, as they do for the cluster.
    pub fn partitions(&self, image: &CatalogImage) -> u64 {
        self.topics(image)
            .chain(self.deleted_topics(image))
            .map(|topic| u64::from(topic.partitions.unsigned_abs()))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{Operation, Permission};

    fn namespaces() -> Namespaces {
        let mut all = Namespaces::default();
        for prefix in ["orders-", "pay."] {
            let spec = Namespace { prefix: prefix.to_owned(), ..Namespace::default() };
            all.insert(&StoredNamespace {
                spec,
                dead_letter_prefix: Some(format!("dlq.{prefix}")),
                owners_may_purge: false,
            });
        }
        all
    }

    #[test]
    fn names_belong_to_the_namespace_of_their_prefix_or_topic() {
        use ResourceType::{Cluster, Group, Subject, Topic};
        for (resource, name, expected) in [
            (Topic, "pay.in", Some("pay.")),
            (Topic, "dlq.pay.in", Some("pay.")),
            (Topic, "pay", None),
            (Topic, "payroll", None),
            (Group, "dlq.pay.in", None),
            (Cluster, "pay.in", None),
            (Subject, "dlq.pay.in-value", Some("pay.")),
            (Subject, "orders-eu-value", Some("orders-")),
            (Subject, "orders-value", None),
        ] {
            assert_eq!(namespaces().of(resource, name).map(|found| found.spec.prefix.as_str()), expected, "{name}");
        }
    }

    #[test]
    fn prefixed_acl_of_subjects_is_outside_if_it_matches_a_subject_of_another_topic() {
        for (name, is_inside) in
            [("pay.", true), ("orders-", false), ("orders-va", false), ("orders-eu", true), ("dlq.pay.in-key", false)]
        {
            let acl = AclBinding {
                resource_type: ResourceType::Subject,
                pattern_type: PatternType::Prefixed,
                resource_name: name.to_owned(),
                principal: "User:a".to_owned(),
                host: "*".to_owned(),
                operation: Operation::Write,
                permission: Permission::Allow,
            };
            assert_eq!(namespaces().of_acl(&acl).is_some(), is_inside, "{name}");
        }
    }
}
