//! Answers about the groups that this broker coordinates, and about deliveries from the partitions that it leads.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use lockgate_monitoring::metrics::{ObservedGroup, ObservedShare, PartitionLag};
use serde::{Deserialize, Serialize};

/// A group that has offsets in a topic.
#[derive(Serialize, Deserialize)]
pub(crate) struct Consumer {
    pub(crate) group: String,
    pub(crate) state: String,
    pub(crate) kind: String,
    pub(crate) members: usize,
    /// The group's lag in this topic.
    pub(crate) lag: i64,
}

/// The visible groups that have offsets in a topic. `kinds` has the name of each group's type.
pub(super) fn consumers(
    groups: Vec<ObservedGroup>,
    kinds: &HashMap<Arc<str>, &str>,
    topic: &str,
    is_visible: impl Fn(&str) -> bool,
) -> Vec<Consumer> {
    let mut consumers = Vec::new();
    for group in groups {
        let lags = group.lags.iter().filter(|partition| &*partition.topic == topic).map(|partition| partition.lag);
        // There is no sum if the group has no offsets in the topic.
        let Some(lag) = lags.reduce(i64::saturating_add) else { continue };
        let Some(&kind) = kinds.get(&group.group) else { continue };

        if is_visible(&group.group) {
            consumers.push(Consumer {
                group: group.group.to_string(),
                state: group.state.to_owned(),
                kind: kind.to_owned(),
                members: group.members,
                lag,
            });
        }
    }
    consumers
}

/// The age of a group's oldest unread record in the visible topics, if it is known.
pub(super) fn seconds_behind(lags: &[PartitionLag], sees_topic: impl Fn(&str) -> bool) -> Option<u64> {
    let visible = Vec::from_iter(lags.iter().filter(|partition| sees_topic(&partition.topic)));
    let oldest = visible.iter().filter_map(|partition| partition.seconds).max()?;

    // Zero would claim that the group has caught up, which is unknown while a partition has not been measured.
    if oldest == 0 && visible.iter().any(|partition| partition.seconds.is_none()) {
        return None;
    }
    Some(oldest)
}

/// Counts of a share group's records, by the state of their delivery.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Deliveries {
    pub(crate) in_flight: u64,
    /// The time since the first delivery of the oldest record that is not finished. `None` without one.
    pub(crate) oldest_seconds: Option<u64>,
    pub(crate) redelivered: u64,
    pub(crate) accepted: u64,
    pub(crate) rejected: u64,
    pub(crate) dead_letters: u64,
}

impl Deliveries {
    pub(crate) fn merged(self, other: Self) -> Self {
        Self {
            in_flight: self.in_flight + other.in_flight,
            oldest_seconds: self.oldest_seconds.max(other.oldest_seconds),
            redelivered: self.redelivered + other.redelivered,
            accepted: self.accepted + other.accepted,
            rejected: self.rejected + other.rejected,
            dead_letters: self.dead_letters + other.dead_letters,
        }
    }
}

/// A share group's deliveries by topic, for the topics that the user may see.
pub(super) fn deliveries(
    shares: Vec<ObservedShare>,
    group: &str,
    sees_topic: impl Fn(&str) -> bool,
) -> BTreeMap<String, Deliveries> {
    let mut by_topic = BTreeMap::new();
    for share in shares {
        if share.group != group || !sees_topic(&share.topic) {
            continue;
        }

        let ObservedShare { topic, open, totals, .. } = share;
        let has_unfinished = open.in_flight > 0 || !open.oldest.is_zero();
        let deliveries = Deliveries {
            in_flight: open.in_flight,
            oldest_seconds: has_unfinished.then_some(open.oldest.as_secs()),
            redelivered: totals.redelivered,
            accepted: totals.accepted,
            rejected: totals.rejected,
            dead_letters: totals.dead_letters,
        };
        by_topic.insert(topic, deliveries);
    }
    by_topic
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lockgate_monitoring::metrics::{OpenRecords, ShareCounts};

    use super::*;

    #[test]
    fn group_is_as_far_behind_as_its_oldest_visible_record() {
        let lags = [("read", Some(0)), ("new", None), ("slow", Some(60)), ("hidden", Some(900))]
            .map(|(topic, seconds)| PartitionLag { topic: topic.into(), seconds, ..PartitionLag::default() });

        assert_eq!(seconds_behind(&lags, |topic| topic != "hidden"), Some(60));
        assert_eq!(seconds_behind(&lags[..2], |_| true), None);
        assert_eq!(seconds_behind(&lags[..1], |_| true), Some(0));
    }

    #[test]
    fn deliveries_of_visible_topics_add_up_with_the_oldest_age() {
        let share = |(group, topic, number): (&str, &str, u64)| ObservedShare {
            group: group.to_owned(),
            topic: topic.to_owned(),
            open: OpenRecords { in_flight: number, oldest: Duration::from_secs(number), ..OpenRecords::default() },
            totals: ShareCounts { redelivered: 1, ..ShareCounts::default() },
            since_discard: None,
        };
        let shares = [("g", "a", 2), ("g", "b", 5), ("g", "idle", 0), ("g", "hidden", 9), ("other", "c", 9)];
        let found = deliveries(shares.map(share).into(), "g", |topic| topic != "hidden");
        assert_eq!(found["idle"].oldest_seconds, None);
        let total = found.into_values().fold(Deliveries::default(), Deliveries::merged);
        assert_eq!((total.in_flight, total.oldest_seconds, total.redelivered), (7, Some(5), 3));
    }
}
