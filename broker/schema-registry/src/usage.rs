//! Reports the subjects and versions that namespaces have in the registry.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::namespaces::Namespaces;
use lockgate_common::holdings::{SharedLimit, largest};
use lockgate_extensions::LimitUsage;
use lockgate_services::schemas::NamespaceSubjects;

use crate::limits::MAX_VERSIONS;
use crate::model::RegistryState;

/// How much of the limit of versions is used. `with_holders` adds who has the most versions. That is a namespace, or a subject that is
/// in none.
pub(crate) fn of_versions(state: &RegistryState, namespaces: &Namespaces, with_holders: bool) -> LimitUsage {
    let mut versions_by_holder = BTreeMap::<&str, u64>::new();
    if with_holders {
        for subject in state.subjects() {
            let holder =
                namespaces.of(ResourceType::Subject, subject).map_or(subject, |namespace| &namespace.spec.prefix);
            *versions_by_holder.entry(holder).or_default() += state.all_versions(subject).count() as u64;
        }
    }

    let (_, versions) = state.counts();
    let SharedLimit(max) = SharedLimit::fixed(MAX_VERSIONS);
    LimitUsage {
        name: "schema_versions".to_owned(),
        broker: None,
        used: versions as u64,
        max: Some(max),
        holders: largest(versions_by_holder),
    }
}

/// Returns the subjects in a namespace, and the subjects outside of it that they refer to. `namespace` has only that one namespace.
pub(crate) fn contents_of(state: &RegistryState, namespace: &Namespaces) -> NamespaceSubjects {
    let is_inside = |subject: &str| namespace.of(ResourceType::Subject, subject).is_some();
    let inside = state.subjects().filter(|subject| is_inside(subject)).map(str::to_owned).collect();

    let mut outside = BTreeSet::new();
    for (referenced, referrer) in state.reference_subjects() {
        if is_inside(referrer) && !is_inside(referenced) {
            outside.insert(referenced.to_owned());
        }
    }
    NamespaceSubjects { inside, outside_references: Vec::from_iter(outside) }
}
