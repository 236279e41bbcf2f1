//! Metrics of single groups: state, members and committed offsets, up to a maximum number of series.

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

/// Series of a group without those of its offsets: state and members. That of its rebalances is not counted.
const SERIES_PER_GROUP: usize = 2;
/// Beyond their limit, groups have a series for each topic instead of each partition, up to this multiple of the limit.
const SUMS_PER_SERIES: usize = 5;

/// A group with its own series.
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

/// A member as its operator knows it.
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
    /// Only a share group has one, because it may have finished records behind `offset`.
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

impl GroupCoordinator {
    /// Returns groups with at most `max_series` series, further ones with sums, and the number of omitted series. Groups with
    /// members come first, then the order of names, so that each scrape has the same groups. Series of one group are never split.
    pub fn series(&self, image: &CatalogImage, max_series: usize) -> (Vec<GroupSeries>, usize) {
        let mut entries: Vec<_> = self.runtime.partitions.entries().into_iter().filter_map(with_rank).collect();
        entries.sort_unstable_by(|(rank, a), (other_rank, b)| (rank, &a.id).cmp(&(other_rank, &b.id)));
        let mut groups = Vec::new();
        let mut left = max_series;
        // These have a limit of their own, so that they displace no group.
        let mut uncommitted_left = max_series;
        let mut sums_left = max_series.saturating_mul(SUMS_PER_SERIES);
        let mut omitted = 0;
        for (_, entry) in entries {
            let mut group = group_series(&entry.lock(), image);
            let series = SERIES_PER_GROUP + group.offsets.len();
            let sums = SERIES_PER_GROUP + group.offsets.chunk_by(|a, b| a.topic == b.topic).count();
            if series <= left {
                left -= series;
            } else if sums <= sums_left {
                sums_left -= sums;
                group.has_only_sums = true;
            } else {
                omitted += series;
                continue;
            }

            omitted += group.uncommitted.len().saturating_sub(uncommitted_left);
            group.uncommitted.truncate(uncommitted_left);
            uncommitted_left -= group.uncommitted.len();
            groups.push(group);
        }
        (groups, omitted)
    }
}

/// A group after its rank, which is true for groups without members.
fn with_rank(entry: Arc<GroupEntry>) -> Option<(bool, Arc<GroupEntry>)> {
    let rank = {
        let group = entry.lock();
        (!group.is_dead()).then(|| group.member_count() == 0)
    };
    rank.map(|is_empty| (is_empty, entry))
}

fn group_series(group: &Group, image: &CatalogImage) -> GroupSeries {
    let current = group.offsets.iter().filter(|stored| stored.value.is_current(image, stored.topic));
    let offsets = current.filter_map(|StoredOffset { topic, partition, value }| {
        let topic_id = image.topic(topic)?.id;
        Some(CommittedOffset { topic: Arc::clone(topic), topic_id, partition, offset: value.offset, snapshot: None })
    });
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
        is_short_lived: group.offsets.are_all_of_first_hour(),
        offsets: match &group.kind {
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => offsets.collect(),
            GroupKind::Share(share) => share.committed_offsets(image),
        },
    }
}

fn uncommitted(
    group: &Group,
    owners: &BTreeMap<(Arc<str>, i32), PartitionOwner>,
    image: &CatalogImage,
) -> Vec<CommittedOffset> {
    let mut found = Vec::new();
    for (name, partition) in owners.keys().cloned() {
        let is_committed = group.offsets.get(&name, partition).is_some_and(|value| value.is_current(image, &name));
        // The leader of a classic group can assign partitions that do not exist.
        if !is_committed
            && let Some(topic) = image.topic(&name)
            && (0..topic.partitions).contains(&partition)
        {
            found.push(CommittedOffset { topic: name, topic_id: topic.id, partition, offset: -1, snapshot: None });
        }
    }
    found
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
