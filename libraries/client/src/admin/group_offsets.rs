//! Moves and deletes a group's offsets: the committed offsets of a consumer group, or the start offsets of a share group.

use std::collections::BTreeMap;
use std::fmt;

use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use serde::Serialize;

use super::client::{Admin, Api};
use super::groups::GroupKind;
use super::names::{group_id, topic_name};
use super::offsets::{OffsetSpec, StartsAndEnds, TopicPartition};
use super::routing::{KeyResults, result_of_only};
use crate::error::{Error, Result, check_code};

const DELETE: Api = Api::not_repeatable("OffsetDelete", 0..=0);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetTarget {
    Earliest,
    Latest,
    Offset(i64),
    /// The first record at or after this time (milliseconds since 1970), or the end of the log if there is no such record.
    Time(i64),
    /// Forward by this number, or back by a negative one.
    Shift(i64),
}

/// The planned change of a group's offset in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OffsetMove {
    #[serde(flatten)]
    pub partition: TopicPartition,
    /// `None` if the group has no offset in the partition.
    pub before: Option<i64>,
    pub after: i64,
    /// Set if the requested offset is outside the log. `after` is then the start or the end of the log.
    #[serde(skip)]
    pub out_of_range: Option<OutOfRange>,
}

/// An offset that the user asked for, and the start and end offsets of the log that does not contain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfRange {
    pub wanted: i64,
    pub first: i64,
    pub end: i64,
}

/// The text is meant to follow the name of the partition.
impl fmt::Display for OutOfRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "has the offsets {} to {}, so {} is out of range", self.first, self.end, self.wanted)
    }
}

/// The offsets between which a group's new offset has to lie, both included.
struct Bounds {
    first: i64,
    end: i64,
}

impl Admin {
    /// The committed offsets of a consumer group, or the start offsets of a share group.
    pub async fn group_offsets(&self, group: &str, kind: GroupKind) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
        let mut results = self.offsets_of_groups(&[group.to_owned()], kind).await?;
        results.remove(group).expect("each key has a result")
    }

    /// Like [`Self::group_offsets`] for many groups of one kind, by name.
    pub async fn offsets_of_groups(
        &self,
        groups: &[String],
        kind: GroupKind,
    ) -> Result<BTreeMap<String, Result<BTreeMap<TopicPartition, Result<i64>>>>> {
        let mut results = BTreeMap::new();
        match kind {
            GroupKind::Consumer => {
                for (group, commits) in self.committed_offsets_of(groups).await? {
                    results.insert(group, commits.map(|commits| map_offsets(commits, |commit| commit.offset)));
                }
            }
            GroupKind::Share => {
                for (group, offsets) in self.share_offsets_of(groups).await? {
                    results.insert(group, offsets.map(|offsets| map_offsets(offsets, |offset| offset.start)));
                }
            }
        }
        Ok(results)
    }

    /// Sets offsets of a group without members, and creates the group if it does not exist. A share group forgets which
    /// records of these partitions it has delivered.
    pub async fn set_group_offsets(
        &self,
        group: &str,
        kind: GroupKind,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, Result<()>>> {
        match kind {
            GroupKind::Consumer => self.commit_offsets(group, offsets).await,
            GroupKind::Share => self.alter_share_group_offsets(group, offsets).await,
        }
    }

    /// Deletes a group's offsets of one topic. Fails if a share group has members, or if a member of a consumer group
    /// reads the topic.
    pub async fn delete_group_offsets(&self, group: &str, kind: GroupKind, topic: &str) -> Result<()> {
        match kind {
            GroupKind::Consumer => self.delete_committed_offsets(group, topic).await,
            GroupKind::Share => self.delete_share_group_offsets(group, topic).await,
        }
    }

    async fn delete_committed_offsets(&self, group: &str, topic: &str) -> Result<()> {
        let mut partitions = Vec::new();
        for description in self.describe_topics(&[topic]).await?.into_values() {
            let indexes = description?.partitions.into_iter().map(|partition| partition.index);
            partitions.extend(indexes.map(|index| OffsetDeleteRequestPartition::default().with_partition_index(index)));
        }
        let topic = OffsetDeleteRequestTopic::default().with_name(topic_name(topic)).with_partitions(partitions);
        let request = OffsetDeleteRequest::default().with_group_id(group_id(group)).with_topics(vec![topic]);

        self.call_for_group(group, DELETE, &request, decode_deletion).await
    }

    /// Computes the new offsets for a target, and changes nothing. As in Kafka's tools, they are clamped to the log: a consumer
    /// with an offset out of range would follow its `auto.offset.reset`, which usually skips to the end.
    ///
    /// For example, if a log has the offsets 10 to 20 and the group is at 15, `Shift(-3)` moves it to 12. `Shift(-8)` moves it
    /// to 10, and reports 7 as out of range.
    pub async fn plan_offsets(
        &self,
        partitions: &[TopicPartition],
        current_offsets: &BTreeMap<TopicPartition, i64>,
        target: OffsetTarget,
    ) -> Result<BTreeMap<TopicPartition, Result<OffsetMove>>> {
        let bounds_by_partition = match target {
            OffsetTarget::Earliest => self.exact_bounds(partitions, OffsetSpec::Earliest).await?,
            OffsetTarget::Latest => self.exact_bounds(partitions, OffsetSpec::Latest).await?,
            OffsetTarget::Time(time_ms) => self.exact_bounds(partitions, OffsetSpec::AtTime(time_ms)).await?,
            OffsetTarget::Offset(_) | OffsetTarget::Shift(_) => self.log_bounds(partitions).await?,
        };

        let mut moves = BTreeMap::new();
        for (partition, bounds) in bounds_by_partition {
            let before = current_offsets.get(&partition).copied();
            let offset_move =
                bounds.and_then(|Bounds { first, end }| plan_move(&partition, before, target, first, end));
            moves.insert(partition, offset_move);
        }
        Ok(moves)
    }

    /// Bounds that allow only one offset in each partition: the one that the broker finds for `spec`.
    async fn exact_bounds(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Result<Bounds>>> {
        let mut bounds_by_partition = BTreeMap::new();
        for (partition, offset) in self.list_offsets(partitions, spec).await? {
            bounds_by_partition.insert(partition, offset.map(|offset| Bounds { first: offset, end: offset }));
        }
        Ok(bounds_by_partition)
    }

    async fn log_bounds(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, Result<Bounds>>> {
        let StartsAndEnds { mut starts, ends } = self.list_starts_and_ends(partitions).await?;

        let mut bounds_by_partition = BTreeMap::new();
        for (partition, end) in ends {
            let first = starts.remove(&partition).unwrap_or(Ok(0));
            let bounds = match (first, end) {
                (Ok(first), Ok(end)) => Ok(Bounds { first, end }),
                (Err(error), _) | (_, Err(error)) => Err(error),
            };
            bounds_by_partition.insert(partition, bounds);
        }
        Ok(bounds_by_partition)
    }
}

fn map_offsets<T>(offsets: KeyResults<TopicPartition, T>, number_of: fn(T) -> i64) -> KeyResults<TopicPartition, i64> {
    offsets.into_iter().map(|(partition, offset)| (partition, offset.map(number_of))).collect()
}

fn decode_deletion(groups: &[String], response: OffsetDeleteResponse) -> Result<KeyResults<String, ()>> {
    let mut result = check_code(response.error_code, None);
    for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
        result = result.and(check_code(partition.error_code, None));
    }
    result_of_only(groups, result)
}

fn plan_move(
    partition: &TopicPartition,
    before: Option<i64>,
    target: OffsetTarget,
    first: i64,
    end: i64,
) -> Result<OffsetMove> {
    let wanted = match (target, before) {
        // The bounds of these targets allow only one offset.
        (OffsetTarget::Earliest | OffsetTarget::Latest | OffsetTarget::Time(_), _) => end,
        (OffsetTarget::Offset(offset), _) => offset,
        (OffsetTarget::Shift(distance), Some(before)) => before.saturating_add(distance),
        (OffsetTarget::Shift(_), None) => {
            let reason =
                "The group has no offset to shift in this partition; choose other partitions, or set an offset.";
            return Err(Error::Settings(reason.to_owned()));
        }
    };

    // A log's bounds come from two requests, and `clamp` panics if they are in the wrong order.
    let first = first.min(end);
    let after = wanted.clamp(first, end);
    let out_of_range = if after == wanted { None } else { Some(OutOfRange { wanted, first, end }) };
    Ok(OffsetMove { partition: partition.clone(), before, after, out_of_range })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_stay_within_the_log() {
        let partition = TopicPartition { topic: "orders".to_owned(), partition: 0 };
        for (before, target, after, wanted) in [
            (Some(12), OffsetTarget::Shift(1), 13, None),
            (Some(12), OffsetTarget::Shift(-2), 10, None),
            (Some(12), OffsetTarget::Shift(-13), 10, Some(-1)),
            (Some(12), OffsetTarget::Shift(i64::MAX), 20, Some(i64::MAX)),
            (None, OffsetTarget::Offset(20), 20, None),
            (None, OffsetTarget::Offset(3), 10, Some(3)),
        ] {
            let planned = plan_move(&partition, before, target, 10, 20).expect("planned");
            assert_eq!((planned.after, planned.out_of_range.map(|range| range.wanted)), (after, wanted), "{target:?}");
        }
        assert!(plan_move(&partition, None, OffsetTarget::Shift(1), 10, 20).is_err());
    }
}
