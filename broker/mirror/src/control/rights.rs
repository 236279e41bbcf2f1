//! The ACLs that a mirror's own login needs at the source.

use std::collections::BTreeSet;

use lockgate_auth::acl::WILDCARD;
use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use lockgate_extensions::MirrorSpec;
use lockgate_services::schemas::SCHEMAS_TOPIC;

use crate::follow::selects;

/// The narrowest ACLs that let `user` copy what the spec selects.
pub(super) fn needed_acls(spec: &MirrorSpec, user: &str) -> Vec<AclBinding> {
    let allow = |resource_type, pattern: &str, operation| binding(user, resource_type, pattern, operation);
    let mut acls = BTreeSet::new();

    for pattern in spec.topics.iter().map(String::as_str).chain(spec.schemas.then_some(SCHEMAS_TOPIC)) {
        acls.insert(allow(ResourceType::Topic, pattern, Operation::Read));
        acls.insert(allow(ResourceType::Topic, pattern, Operation::DescribeConfigs));
    }
    for pattern in &spec.exclude_topics {
        let denial = AclBinding { permission: Permission::Deny, ..allow(ResourceType::Topic, pattern, Operation::All) };
        // An ACL for `a*b` would also deny topics that are not excluded. The registry's topic is selected in spite of exclusions.
        let is_exact = !pattern.trim_end_matches('*').contains('*');
        let denies_schemas = selects(spec, SCHEMAS_TOPIC) && denial.covers(SCHEMAS_TOPIC);
        if is_exact && !denies_schemas {
            acls.insert(denial);
        }
    }
    for pattern in &spec.groups {
        acls.insert(allow(ResourceType::Group, pattern, Operation::Describe));
    }

    if spec.acls || spec.cluster_acls {
        acls.insert(allow(ResourceType::Cluster, CLUSTER_NAME, Operation::Describe));
    }
    if spec.quotas {
        acls.insert(allow(ResourceType::Cluster, CLUSTER_NAME, Operation::DescribeConfigs));
    }
    if spec.users {
        acls.insert(allow(ResourceType::User, WILDCARD, Operation::DescribeTokens));
    }
    acls.into_iter().collect()
}

/// An allowing ACL for all names that begin like `pattern`, up to its first `*`.
fn binding(user: &str, resource_type: ResourceType, pattern: &str, operation: Operation) -> AclBinding {
    let (pattern_type, name) = match pattern.split_once('*') {
        None => (PatternType::Literal, pattern),
        Some(("", _)) => (PatternType::Literal, WILDCARD),
        Some((prefix, _)) => (PatternType::Prefixed, prefix),
    };
    AclBinding {
        resource_type,
        pattern_type,
        resource_name: name.to_owned(),
        principal: format!("User:{user}"),
        host: WILDCARD.to_owned(),
        operation,
        permission: Permission::Allow,
    }
}

/// Whether the login that was made for the spec `old` can also copy what `new` selects.
pub(super) fn suffices(old: &MirrorSpec, new: &MirrorSpec) -> bool {
    let is_denial = |acl: &AclBinding| acl.permission == Permission::Deny;
    let (old_denials, old_grants): (Vec<_>, Vec<_>) = needed_acls(old, "").into_iter().partition(is_denial);
    let (new_denials, new_grants): (Vec<_>, Vec<_>) = needed_acls(new, "").into_iter().partition(is_denial);

    let are_included = |inner: &[AclBinding], outer: &[AclBinding]| {
        inner.iter().all(|narrow| outer.iter().any(|wide| includes(wide, narrow)))
    };
    are_included(&new_grants, &old_grants) && are_included(&old_denials, &new_denials)
}

/// Whether `wide` applies wherever `narrow` does.
fn includes(wide: &AclBinding, narrow: &AclBinding) -> bool {
    let is_single_name = wide.pattern_type == PatternType::Literal && wide.resource_name != WILDCARD;
    wide.resource_type == narrow.resource_type
        && wide.operation == narrow.operation
        && wide.covers(&narrow.resource_name)
        && !(is_single_name && narrow.pattern_type == PatternType::Prefixed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(topics: &[&str], excluded: &[&str]) -> MirrorSpec {
        let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        MirrorSpec { topics: list(topics), exclude_topics: list(excluded), ..MirrorSpec::default() }
    }

    #[test]
    fn login_suffices_only_for_selections_within_its_own() {
        let old = spec(&["orders", "pay-*-eu"], &["pay-secret*"]);
        assert!(suffices(&old, &spec(&["orders", "pay-a", "pay-b*"], &["pay-s*", "x"])));
        for new in [
            spec(&["orders*"], &["pay-secret*"]),
            spec(&["*"], &["pay-secret*"]),
            spec(&["pay-*"], &[]),
            MirrorSpec { groups: vec!["g".to_owned()], ..old.clone() },
            MirrorSpec { users: true, ..old.clone() },
            MirrorSpec { schemas: true, ..old.clone() },
        ] {
            assert!(!suffices(&old, &new), "{new:?}");
        }
    }

    #[test]
    fn exclusions_deny_nothing_that_is_copied() {
        let spec = MirrorSpec { schemas: true, ..spec(&["*"], &["_*", "a*b", "secret-*"]) };
        let denials = needed_acls(&spec, "u").into_iter().filter(|acl| acl.permission == Permission::Deny);
        assert_eq!(Vec::from_iter(denials.map(|acl| acl.resource_name)), ["secret-"]);
    }
}
