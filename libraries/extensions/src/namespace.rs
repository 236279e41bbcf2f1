//! Namespaces, the requests about them, and the query for the caller's identity.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A namespace: all resources whose names have one prefix, with their owners, limits and rules.
/// The catalog stores it in this form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Namespace {
    pub prefix: String,
    /// `User:` or `Group:` principals.
    pub owners: BTreeSet<String>,
    pub limits: NamespaceLimits,
    pub topics: TopicRules,
    /// Violations of limits and rules are logged, but not refused. The limit of ACLs always holds.
    pub report_only: bool,
    /// Whether owners may purge the namespace's deleted topics.
    /// In an update, `None` keeps the stored value; in a response, it means false.
    /// The catalog stores the value outside of this struct.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owners_may_purge: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NamespaceLimits {
    pub partitions: Option<u64>,
    pub groups: Option<u64>,
    pub transactional_ids: Option<u64>,
    pub acls: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TopicRules {
    /// A regular expression that a whole name has to match.
    pub name_pattern: Option<String>,
    /// Regular expressions of names to which these rules do not apply.
    pub exempt: BTreeSet<String>,
    pub configs: BTreeMap<String, ConfigRule>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ConfigRule {
    pub min: Option<i64>,
    pub max: Option<i64>,
    pub one_of: BTreeSet<String>,
}

/// A request in [`NAMESPACE_TAG`](super::NAMESPACE_TAG). The response has the namespaces that it concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum NamespaceRequest {
    List { prefix: Option<String>, with_violations: bool },
    Create { namespace: Namespace, dry_run: bool },
    Update { namespace: Namespace, dry_run: bool },
    Delete { prefix: String, dry_run: bool },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceStatus {
    #[serde(flatten)]
    pub namespace: Namespace,
    /// The prefix of the names of the namespace's dead letter topics.
    pub dead_letter_prefix: Option<String>,
    /// The current violations of the namespace's rules and limits.
    pub violations: Vec<String>,
    /// The resources that existed before the namespace was created, and now belong to its owners.
    pub taken_over: Vec<String>,
    /// The ACLs in the namespace that stay although the namespace or an owner is removed.
    pub remaining_acls: Vec<String>,
    /// Settings of a change that are probably mistakes.
    pub warnings: Vec<String>,
}

/// A request in [`IDENTITY_TAG`](super::IDENTITY_TAG).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct IdentityQuery {}

/// The caller as the broker sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    pub principal: String,
    pub groups: Vec<String>,
    pub is_super_user: bool,
    /// All super users of the broker. Empty unless the caller may describe the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub super_users: Vec<String>,
    /// The prefixes of the namespaces that the caller owns.
    pub namespaces: Vec<String>,
    /// Expiry of the caller's token or certificate, milliseconds since 1970.
    pub expires_ms: Option<i64>,
    pub host: String,
    pub listener: String,
    /// Whether the cluster has namespaces, so that the rules for a topic may depend on its name.
    pub cluster_has_namespaces: bool,
    /// When the cluster was last restored from a backup (milliseconds since 1970).
    /// The restore may have brought back old passwords.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_restored_ms: Option<i64>,
}
