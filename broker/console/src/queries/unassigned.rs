//! The *unassigned* partitions of consumer groups: those of a group's topics that have neither a committed offset nor a
//! member. A consumer that hangs at a partition's first record leaves one behind when it stops. The coordinator knows
//! nothing of it, but its records are unread.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use lockgate_extensions::{BacklogQuery, ReadPosition, lag_without_gaps};
use lockgate_services::Services;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Maximum number of offsets that are examined, and of unassigned partitions. The metrics of groups have as many series.
const MAX_PARTITIONS: usize = 20_000;
/// The wait for the partitions' leaders. It is well below the time that another broker waits for this one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub(crate) struct UnassignedPartition {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// `None` if the leader has not answered.
    pub(crate) unread: Option<UnreadRecords>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct UnreadRecords {
    pub(crate) count: i64,
    pub(crate) end: i64,
    /// The age of the oldest one.
    pub(crate) seconds: Option<u64>,
}

/// For each group, the topics that its members were last seen reading without any commit. Once the members have left,
/// nothing else connects the group with them.
#[derive(Default)]
pub(super) struct UnassignedPartitions(Mutex<HashMap<Arc<str>, BTreeSet<Arc<str>>>>);

impl UnassignedPartitions {
    /// The unassigned partitions of the wanted groups among those that this broker coordinates.
    pub(super) async fn of_groups(
        &self,
        services: &Services,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<UnassignedPartition> {
        let mut partitions = self.find(services, is_wanted);

        let mut unread = BTreeMap::new();
        let distinct = BTreeSet::from_iter(partitions.iter().map(|found| (found.topic.clone(), found.partition)));
        let distinct = Vec::from_iter(distinct);
        let ask_leaders = async {
            for chunk in distinct.chunks(BacklogQuery::MAX_POSITIONS / 2) {
                unread.extend(unread_records(services, chunk).await);
            }
        };
        // After the timeout, the remaining partitions are reported without their records.
        tokio::time::timeout(LEADER_TIMEOUT, ask_leaders).await.ok();

        for found in &mut partitions {
            found.unread = unread.get(&(found.topic.clone(), found.partition)).copied();
        }
        partitions
    }

    /// Lists the partitions, and brings the remembered topics of all groups up to date.
    fn find(&self, services: &Services, is_wanted: impl Fn(&str) -> bool) -> Vec<UnassignedPartition> {
        let image = services.cluster.catalog.image();
        let (groups, _omitted) = services.groups.series(&image, MAX_PARTITIONS);
        let mut remembered = self.0.lock();
        let mut earlier = std::mem::take(&mut *remembered);

        let mut found = Vec::new();
        for group in groups {
            // Only the offsets of a share group have snapshots. It has a start offset in all partitions that it reads.
            if group.offsets.iter().any(|offset| offset.snapshot.is_some()) {
                continue;
            }

            let committed_topics = BTreeSet::from_iter(group.offsets.iter().map(|offset| offset.topic.clone()));
            let mut other_topics = if group.owners.is_empty() {
                earlier.remove(&group.group).unwrap_or_default()
            } else {
                group.uncommitted.iter().map(|offset| offset.topic.clone()).collect()
            };
            other_topics.retain(|name| !committed_topics.contains(name) && image.topic(name).is_some());

            if is_wanted(&group.group) {
                let known = group.offsets.iter().chain(&group.uncommitted);
                let known: HashSet<_> = known.map(|offset| (&*offset.topic, offset.partition)).collect();
                for topic in committed_topics.union(&other_topics).filter_map(|name| image.topic(name)) {
                    let name = topic.name.as_str();
                    let indexes = (0..topic.partitions).filter(|index| !known.contains(&(name, *index)));
                    for partition in indexes.take(MAX_PARTITIONS - found.len()) {
                        let group = group.group.to_string();
                        found.push(UnassignedPartition { group, topic: name.to_owned(), partition, unread: None });
                    }
                }
            }
            if !other_topics.is_empty() {
                remembered.insert(group.group, other_topics);
            }
        }
        found
    }
}

/// Counts all records of the partitions whose leaders answer.
async fn unread_records(services: &Services, partitions: &[(String, i32)]) -> BTreeMap<(String, i32), UnreadRecords> {
    // The backlog from the start has the oldest record, and that from beyond the end has the high watermark.
    let mut positions = Vec::new();
    for (topic, partition) in partitions {
        positions.extend([0, i64::MAX].map(|offset| ReadPosition {
            topic: topic.clone(),
            partition: *partition,
            offset,
        }));
    }
    let backlogs = services.backlogs().measure(&positions, &|_topic| true).await;

    let mut unread = BTreeMap::new();
    for (partition, pair) in partitions.iter().zip(backlogs.chunks(2)) {
        let [Some(from_start), Some(from_end)] = pair else { continue };
        let offsets = from_start.log_start..from_end.next_offset;
        let count = lag_without_gaps((offsets.end - offsets.start).max(0), &offsets, &from_start.gaps);
        unread.insert(partition.clone(), UnreadRecords { count, end: offsets.end, seconds: from_start.seconds });
    }
    unread
}
