//! Counts of subscriptions, kept up to date with each member, so that reading them does not take longer in larger
//! groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::MemberMetadata;

#[derive(Debug, Default)]
pub(super) struct SubscriptionCounts {
    members_by_name: BTreeMap<Arc<str>, usize>,
    members_by_regex: BTreeMap<Arc<str>, usize>,
    /// The sum of the numbers in `members_by_name`.
    name_count: usize,
    members_with_rack: usize,
}

impl SubscriptionCounts {
    /// Updates the counts for a changed, new or removed member.
    pub(super) fn update(&mut self, before: Option<&MemberMetadata>, after: Option<&MemberMetadata>) {
        if let Some(after) = after {
            self.add_member(after);
        }
        if let Some(before) = before {
            self.remove_member(before);
        }
    }

    fn add_member(&mut self, member: &MemberMetadata) {
        self.name_count += member.topic_names.len();
        for name in &member.topic_names {
            add(&mut self.members_by_name, name);
        }
        if let Some(regex) = &member.regex {
            add(&mut self.members_by_regex, regex);
        }
        if member.rack.is_some() {
            self.members_with_rack += 1;
        }
    }

    fn remove_member(&mut self, member: &MemberMetadata) {
        self.name_count -= member.topic_names.len();
        for name in &member.topic_names {
            remove(&mut self.members_by_name, name);
        }
        if let Some(regex) = &member.regex {
            remove(&mut self.members_by_regex, regex);
        }
        if member.rack.is_some() {
            self.members_with_rack -= 1;
        }
    }

    pub(super) fn has_racks(&self) -> bool {
        self.members_with_rack > 0
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.members_by_name.keys()
    }

    pub(super) fn regexes(&self) -> impl Iterator<Item = &Arc<str>> {
        self.members_by_regex.keys()
    }

    pub(super) fn name_count(&self) -> usize {
        self.name_count
    }

    pub(super) fn members_with(&self, regex: &str) -> usize {
        self.members_by_regex.get(regex).copied().unwrap_or(0)
    }

    pub(super) fn has_regex(&self, regex: &str) -> bool {
        self.members_by_regex.contains_key(regex)
    }
}

fn add(counts: &mut BTreeMap<Arc<str>, usize>, key: &Arc<str>) {
    if let Some(count) = counts.get_mut(key) {
        *count += 1;
    } else {
        counts.insert(Arc::clone(key), 1);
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
