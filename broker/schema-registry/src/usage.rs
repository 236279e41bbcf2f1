//! What namespaces have in the registry.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::namespaces::Namespaces;
use lockgate_common::extensions::LimitUsage;
use lockgate_common::holdings::{SharedLimit, largest};

use crate::limits::MAX_VERSIONS;
use crate::model::RegistryState;

/// How much of the limit of versions is used. The holders are namespaces, and subjects outside of them.
pub(crate) fn of_versions(state: &RegistryState, namespaces: &Namespaces, with_holders: bool) -> LimitUsage {
    let mut held = BTreeMap::<&str, u64>::new();
    if with_holders {
        for subject in state.subjects() {
            let holder =
                namespaces.of(ResourceType::Subject, subject).map_or(subject, |namespace| &namespace.spec.prefix);
            *held.entry(holder).or_default() += state.versions(subject, true).count() as u64;
        }
    }

    let (_, versions) = state.counts();
    let SharedLimit(max) = SharedLimit::fixed(MAX_VERSIONS);
    LimitUsage {
        name: "schema_versions".to_owned(),
        broker: None,
        used: versions as u64,
        max: Some(max),
        holders: largest(held),
    }
}

/// The subjects of the only namespace, and those outside that they refer to.
pub(crate) fn contents_of(state: &RegistryState, namespace: &Namespaces) -> (Vec<String>, Vec<String>) {
    let is_inside = |subject: &str| namespace.of(ResourceType::Subject, subject).is_some();
    let inside = state.subjects().filter(|subject| is_inside(subject)).map(str::to_owned).collect();

    let mut outside = BTreeSet::new();
    for (referenced, referrer) in state.reference_subjects() {
        if is_inside(referrer) && !is_inside(referenced) {
            outside.insert(referenced.to_owned());
        }
    }
    (inside, Vec::from_iter(outside))
}
