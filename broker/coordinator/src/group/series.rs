//! Collects the metrics of individual groups: state, members and committed offsets.
//!
//! The number of time series is limited. Groups get one series for each partition until the limit is reached. The next
//! groups get only *sums*, one series for each topic. When the limit of sums is reached too, the remaining groups are
//! omitted.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use lockgate_catalog::CatalogImage;
use lockgate_share_groups::state::Snapshot;
use uuid::Uuid;

use super::CONSUMER_PROTOCOL_TYPE;
use super::consumer::decode_assignment;
use super::coordinator::{GroupCoordinator, GroupEntry};
use super::offsets::StoredOffset;
use super::state::{Group, GroupKind, GroupState};

/// A group's state and its members.
const FIXED_SERIES_PER_GROUP: usize = 2;
/// The limit of sums is this multiple of the limit of series.
const SUMS_PER_SERIES: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSeries {
    pub group: Arc<str>,
    pub state: GroupState,
    pub members: usize,
    /// The generation or epoch, which rises with each rebalance. It is 0 for a share group.
    pub rebalances: i32,
    pub offsets: Vec<CommittedOffset>,
    /// The assigned partitions without a committed offset, with the offset -1.
    pub uncommitted: Vec<CommittedOffset>,
    /// The member to which each partition is assigned. A share group has none here.
    pub owners: BTreeMap<(Arc<str>, i32), PartitionOwner>,
    /// The group is beyond the limit, so the metrics have only the sums of its topics.
    pub has_only_sums: bool,
    /// All its commits were within one hour.
    pub is_short_lived: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOwner {
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
}

impl PartitionOwner {
    pub(super) fn new(client_id: &Arc<str>, client_host: &Arc<str>) -> Self {
        Self { client_id: client_id.clone(), client_host: client_host.clone() }
    }
}

/// A committed offset, or the start offset of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    pub partition: i32,
    pub offset: i64,
    /// For a share group, the delivery progress of the records after `offset`. Finished ones do not count as lag.
    pub snapshot: Option<Snapshot>,
}

impl CommittedOffset {
    /// Number of records that the group has not read. `readable` is the range from log start to high watermark: deleted
    /// records do not count.
    pub fn lag(&self, readable: &Range<i64>) -> i64 {
        match &self.snapshot {
            Some(snapshot) => snapshot.lag(readable.clone()),
            None => readable.end.saturating_sub(self.offset.max(readable.start)).max(0),
        }
    }
}

/// What is left of the limits during one scrape.
struct SeriesBudget {
    series_left: usize,
    sums_left: usize,
    /// Partitions without a commit have a limit of their own, so that they displace no group.
    uncommitted_left: usize,
}

enum Detail {
    Partitions,
    OnlySums,
    Omitted { series: usize },
}

impl SeriesBudget {
    fn new(max_series: usize) -> Self {
        Self {
            series_left: max_series,
            sums_left: max_series.saturating_mul(SUMS_PER_SERIES),
            uncommitted_left: max_series,
        }
    }

    /// Spends the budget for a group and its committed offsets, in the finest detail that still fits.
    fn spend_on_group(&mut self, group: &GroupSeries) -> Detail {
        let series_needed = FIXED_SERIES_PER_GROUP + group.offsets.len();
        // The offsets of one topic are next to each other.
        let topic_count = group.offsets.chunk_by(|a, b| a.topic == b.topic).count();
        let sums_needed = FIXED_SERIES_PER_GROUP + topic_count;

        if series_needed <= self.series_left {
            self.series_left -= series_needed;
            Detail::Partitions
        } else if sums_needed <= self.sums_left {
            self.sums_left -= sums_needed;
            Detail::OnlySums
        } else {
            Detail::Omitted { series: series_needed }
        }
    }

    /// Spends the budget for up to `count` partitions without a commit. Returns how many of them fit.
    fn spend_on_uncommitted(&mut self, count: usize) -> usize {
        let shown_count = count.min(self.uncommitted_left);
        self.uncommitted_left -= shown_count;
        shown_count
    }
}

impl GroupCoordinator {
    /// Returns the groups for the metrics, and the number of omitted series. Groups get all their series while
    /// `max_series` lasts, and only sums after that. Their order is fixed, so that each scrape has the same groups.
    pub fn series(&self, image: &CatalogImage, max_series: usize) -> (Vec<GroupSeries>, usize) {
        let mut groups = Vec::new();
        let mut budget = SeriesBudget::new(max_series);
        let mut omitted_series = 0;

        for entry in self.groups_in_series_order() {
            let mut group = group_series(&entry.lock(), image);
            match budget.spend_on_group(&group) {
                Detail::Partitions => {}
                Detail::OnlySums => group.has_only_sums = true,
                Detail::Omitted { series } => {
                    omitted_series += series;
                    continue;
                }
            }

            let shown_count = budget.spend_on_uncommitted(group.uncommitted.len());
            omitted_series += group.uncommitted.len() - shown_count;
            group.uncommitted.truncate(shown_count);
            groups.push(group);
        }
        (groups, omitted_series)
    }

    /// Returns the live groups: first those with members and then the empty ones, each in the order of their names.
    fn groups_in_series_order(&self) -> Vec<Arc<GroupEntry>> {
        let mut with_members = Vec::new();
        let mut empty = Vec::new();
        for entry in self.runtime.partitions.entries() {
            let group = entry.lock();
            if group.is_dead() {
                continue;
            }
            let has_members = group.member_count() > 0;
            drop(group);

            if has_members {
                with_members.push(entry);
            } else {
                empty.push(entry);
            }
        }

        with_members.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        empty.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        let mut groups = with_members;
        groups.extend(empty);
        groups
    }
}

fn group_series(group: &Group, image: &CatalogImage) -> GroupSeries {
    let owners = owners(group, image);
    GroupSeries {
        group: Arc::clone(&group.id),
        state: group.state(),
        members: group.member_count(),
        rebalances: match &group.kind {
            GroupKind::Classic(classic) => classic.generation,
            GroupKind::Consumer(consumer) => consumer.epoch.epoch,
            GroupKind::Streams(streams) => streams.epoch.epoch,
            GroupKind::Share(_) => 0,
        },
        uncommitted: uncommitted(group, &owners, image),
        owners,
        has_only_sums: false,
        is_short_lived: match &group.kind {
            GroupKind::Share(share) => share.is_short_lived(),
            _ => group.offsets.are_all_of_first_hour(),
        },
        offsets: match &group.kind {
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => committed(group, image),
            GroupKind::Share(share) => share.committed_offsets(image),
        },
    }
}

fn committed(group: &Group, image: &CatalogImage) -> Vec<CommittedOffset> {
    let mut offsets = Vec::new();
    for StoredOffset { topic: name, partition, value } in group.offsets.iter() {
        if value.is_current(image, name)
            && let Some(topic) = image.topic(name)
        {
            offsets.push(CommittedOffset {
                topic: Arc::clone(name),
                topic_id: topic.id,
                partition,
                offset: value.offset,
                snapshot: None,
            });
        }
    }
    offsets
}

/// Returns the assigned partitions that have no committed offset, each with the offset -1.
fn uncommitted(
    group: &Group,
    owners: &BTreeMap<(Arc<str>, i32), PartitionOwner>,
    image: &CatalogImage,
) -> Vec<CommittedOffset> {
    let mut offsets = Vec::new();
    for (name, partition) in owners.keys().cloned() {
        let is_committed = group.offsets.get(&name, partition).is_some_and(|value| value.is_current(image, &name));
        // The leader of a classic group can assign partitions that do not exist.
        if !is_committed
            && let Some(topic) = image.topic(&name)
            && (0..topic.partitions).contains(&partition)
        {
            offsets.push(CommittedOffset { topic: name, topic_id: topic.id, partition, offset: -1, snapshot: None });
        }
    }
    offsets
}

fn owners(group: &Group, image: &CatalogImage) -> BTreeMap<(Arc<str>, i32), PartitionOwner> {
    let mut owners = BTreeMap::new();
    match &group.kind {
        GroupKind::Classic(classic) if classic.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE) => {
            for member in classic.members.values() {
                for partition in decode_assignment(&member.assignment).unwrap_or_default() {
                    owners.insert(partition, PartitionOwner::new(&member.client_id, &member.client_host));
                }
            }
        }
        GroupKind::Consumer(consumer) => {
            for member in consumer.members.values() {
                let owner = PartitionOwner::new(&member.metadata.client_id, &member.metadata.client_host);
                for (id, partition) in member.current.owned() {
                    if let Some(topic) = image.topic_by_id(id) {
                        owners.insert((topic.name.as_str().into(), partition), owner.clone());
                    }
                }
            }
        }
        GroupKind::Streams(streams) => owners.extend(streams.assigned_inputs()),
        GroupKind::Classic(_) | GroupKind::Share(_) => {}
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_excludes_deleted_records() {
        let lag = |offset, readable| {
            CommittedOffset { topic: "t".into(), topic_id: Uuid::nil(), partition: 0, offset, snapshot: None }
                .lag(&readable)
        };
        assert_eq!(lag(30, 0..100), 70);
        assert_eq!(lag(30, 90..100), 10);
        assert_eq!(lag(30, 100..100), 0, "retention has emptied the partition");
        assert_eq!(lag(100, 90..100), 0);
        assert_eq!(lag(120, 90..100), 0, "the topic was recreated");
    }
}
