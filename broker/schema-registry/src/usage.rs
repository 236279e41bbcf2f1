//! What namespaces have in the registry.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_catalog::acl::ResourceType;
use lockgate_catalog::namespaces::Namespaces;
use lockgate_common::extensions::LimitUsage;
use lockgate_common::holdings::{SharedLimit, largest};

use crate::limits::MAX_VERSIONS;
use crate::model::RegistryState;

/// The holders are namespaces, and subjects outside of them.
pub(crate) fn of_versions(state: &RegistryState, namespaces: &Namespaces, with_holders: bool) -> LimitUsage {
    let mut held = BTreeMap::<&str, u64>::new();
    for subject in state.subjects().take_while(|_| with_holders) {
        let holder = namespaces.of(ResourceType::Subject, subject).map_or(subject, |it| &it.spec.prefix);
        *held.entry(holder).or_default() += state.versions(subject, true).count() as u64;
    }
    let used = state.counts().1 as u64;
    let max = Some(SharedLimit::fixed(MAX_VERSIONS).0);
    LimitUsage { name: "schema_versions".to_owned(), broker: None, used, max, holders: largest(held) }
}

/// The subjects of the only namespace, and those outside that they refer to.
pub(crate) fn contents_of(state: &RegistryState, namespace: &Namespaces) -> (Vec<String>, Vec<String>) {
    let is_inside = |subject: &str| namespace.of(ResourceType::Subject, subject).is_some();
    let leaving =
        state.reference_subjects().filter(|(referenced, referrer)| is_inside(referrer) && !is_inside(referenced));
    let referenced: BTreeSet<_> = leaving.map(|(referenced, _)| referenced.to_owned()).collect();
    (state.subjects().filter(|subject| is_inside(subject)).map(str::to_owned).collect(), Vec::from_iter(referenced))
}
