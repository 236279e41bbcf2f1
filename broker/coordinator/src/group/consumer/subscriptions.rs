//! Counts of subscriptions, kept up to date with each member, so that reading them does not take longer in larger
//! groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::MemberMetadata;

/// Numbers of members by topic name and by regular expression.
#[derive(Debug, Default)]
pub(super) struct SubscriptionCounts {
    names: BTreeMap<Arc<str>, usize>,
    regexes: BTreeMap<Arc<str>, usize>,
    /// Members with a rack.
    racks: usize,
}

impl SubscriptionCounts {
    /// Updates the counts for a changed, new or removed member.
    pub(super) fn update(&mut self, before: Option<&MemberMetadata>, after: Option<&MemberMetadata>) {
        for name in after.iter().flat_map(|metadata| &metadata.names) {
            add(&mut self.names, name);
        }
        for regex in after.iter().flat_map(|metadata| &metadata.regex) {
            add(&mut self.regexes, regex);
        }
        for name in before.iter().flat_map(|metadata| &metadata.names) {
            remove(&mut self.names, name);
        }
        for regex in before.iter().flat_map(|metadata| &metadata.regex) {
            remove(&mut self.regexes, regex);
        }
        let racks = |metadata: Option<&MemberMetadata>| metadata.iter().flat_map(|metadata| &metadata.rack).count();
        self.racks = self.racks + racks(after) - racks(before);
    }

    pub(super) fn has_racks(&self) -> bool {
        self.racks > 0
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.names.keys()
    }

    pub(super) fn regexes(&self) -> impl Iterator<Item = &Arc<str>> {
        self.regexes.keys()
    }

    pub(super) fn has_regex(&self, regex: &str) -> bool {
        self.regexes.contains_key(regex)
    }
}

fn add(counts: &mut BTreeMap<Arc<str>, usize>, key: &Arc<str>) {
    match counts.get_mut(key) {
        Some(count) => *count += 1,
        None => _ = counts.insert(Arc::clone(key), 1),
    }
}

fn remove(counts: &mut BTreeMap<Arc<str>, usize>, key: &Arc<str>) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}
