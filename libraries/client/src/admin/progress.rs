//! How far a group is behind, in records and in time, also in partitions for which it has committed nothing.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use lockgate_extensions::{Backlog, BacklogQuery, ReadPosition, SKIPPED_OFFSETS, lag_without_gaps};
use serde::Serialize;

use super::client::{Admin, Api};
use super::groups::{Group, GroupKind};
use super::offsets::{CommittedOffsets, Lag, StartsAndEnds, TopicPartition};
use super::share_groups::{ShareOffset, ShareOffsets};
use crate::error::{Error, Result};

const BACKLOGS: Api = Api::repeatable("the lag in seconds", 0..=1);

#[derive(Clone, Debug, Serialize)]
pub struct PartitionProgress {
    #[serde(flatten)]
    pub partition: TopicPartition,
    /// `None` if the partition is assigned and has no committed offset. Then all its records count as lag.
    pub committed: Option<i64>,
    /// The partition's end offset, if it could be read.
    pub end: Option<i64>,
    /// The number of unread records, if it is known.
    pub lag: Option<i64>,
    /// The age of the oldest unread record.
    pub lag_seconds: Option<u64>,
    /// How many offsets were deleted before the group read them: those from its next record to the log start offset.
    pub lost: Option<i64>,
}

struct GroupToReport {
    name: String,
    kind: GroupKind,
    /// The partitions that are reported even without a committed offset.
    assigned: BTreeSet<TopicPartition>,
}

impl GroupToReport {
    fn of(group: &Group) -> Self {
        // A share group is reported only for the partitions in which it has a start offset.
        let assigned = match group.kind() {
            GroupKind::Share => BTreeSet::new(),
            GroupKind::Consumer => assigned_partitions(group),
        };
        Self { name: group.group.clone(), kind: group.kind(), assigned }
    }
}

impl PartitionProgress {
    fn new(partition: TopicPartition, committed: Option<i64>, lag: Option<i64>) -> Self {
        Self { partition, committed, end: None, lag, lag_seconds: None, lost: None }
    }

    fn position(&self) -> ReadPosition {
        ReadPosition {
            topic: self.partition.topic.clone(),
            partition: self.partition.partition,
            offset: self.committed.unwrap_or(0),
        }
    }

    /// Fills in `end`, and the lag of a consumer group. That of a share group comes from its coordinator.
    fn add_log(&mut self, kind: GroupKind, logs: &StartsAndEnds) {
        let start = logs.starts[&self.partition].as_ref().ok().copied();
        self.end = logs.ends[&self.partition].as_ref().ok().copied();
        if kind == GroupKind::Share {
            return;
        }

        // Deleted records are no part of the lag. If the start is unknown, none counts as deleted.
        let next_to_read = match self.committed {
            Some(committed) => Some(committed.max(start.unwrap_or(0))),
            None => start,
        };
        self.lag = self.end.zip(next_to_read).map(|(end, next)| (end - next).max(0));
    }
}

impl Admin {
    /// The progress in each of the group's partitions, sorted. [`Self::add_backlogs`] fills in `lag_seconds` and `lost`.
    pub async fn group_progress(&self, group: &Group) -> Result<Vec<PartitionProgress>> {
        self.read_progress(&[GroupToReport::of(group)]).await?.remove(0)
    }

    /// Like [`Self::group_progress`] for many groups, in their order. They share all requests.
    pub async fn progress_of_groups(&self, groups: &[Group]) -> Result<Vec<Result<Vec<PartitionProgress>>>> {
        let reported_groups = Vec::from_iter(groups.iter().map(GroupToReport::of));
        self.read_progress(&reported_groups).await
    }

    /// How far the group is behind in every partition that it has committed. Records that are deleted do not count.
    pub async fn group_lag(&self, group: &str) -> Result<Vec<Lag>> {
        self.lag_of(group, GroupKind::Consumer).await
    }

    /// How far the share group is behind in every partition that has a start offset.
    pub async fn share_group_lag(&self, group: &str) -> Result<Vec<Lag>> {
        self.lag_of(group, GroupKind::Share).await
    }

    async fn lag_of(&self, group: &str, kind: GroupKind) -> Result<Vec<Lag>> {
        let reported_group = GroupToReport { name: group.to_owned(), kind, assigned: BTreeSet::new() };
        let mut lags = Vec::new();
        for PartitionProgress { partition, committed, end, lag, .. } in
            self.read_progress(&[reported_group]).await?.remove(0)?
        {
            lags.push(Lag { partition, committed: committed.unwrap_or(0), end, lag });
        }
        Ok(lags)
    }

    async fn read_progress(&self, reported_groups: &[GroupToReport]) -> Result<Vec<Result<Vec<PartitionProgress>>>> {
        let mut progress = self.read_positions(reported_groups).await?;

        let mut partitions = BTreeSet::new();
        for row in progress.iter().flatten().flatten() {
            partitions.insert(row.partition.clone());
        }
        let logs = self.list_starts_and_ends(&Vec::from_iter(partitions)).await?;

        let mut large_lags = Vec::new();
        for (reported_group, rows) in reported_groups.iter().zip(&mut progress) {
            let Ok(rows) = rows else { continue };
            // If the user cannot see a topic, the group's commits there are hidden too. Do not report them as missing.
            rows.retain(|row| row.committed.is_some() || !is_hidden(&logs.ends[&row.partition]));
            for row in rows {
                row.add_log(reported_group.kind, &logs);
                if row.lag.is_some_and(|count| count >= SKIPPED_OFFSETS) {
                    large_lags.push(row);
                }
            }
        }
        self.subtract_gaps(large_lags).await?;
        Ok(progress)
    }

    /// The sorted partitions of each group, with only what the coordinators know.
    async fn read_positions(&self, reported_groups: &[GroupToReport]) -> Result<Vec<Result<Vec<PartitionProgress>>>> {
        let mut consumer_groups = Vec::new();
        let mut share_groups = Vec::new();
        for reported_group in reported_groups {
            match reported_group.kind {
                GroupKind::Consumer => consumer_groups.push(reported_group.name.clone()),
                GroupKind::Share => share_groups.push(reported_group.name.clone()),
            }
        }
        let (commits, share_offsets) =
            tokio::join!(self.committed_offsets_of(&consumer_groups), self.share_offsets_of(&share_groups));
        let commits = commits?;
        let share_offsets = share_offsets?;

        let mut positions = Vec::new();
        for reported_group in reported_groups {
            positions.push(match reported_group.kind {
                GroupKind::Consumer => {
                    commits[&reported_group.name].clone().and_then(|commits| consumer_rows(reported_group, commits))
                }
                GroupKind::Share => share_offsets[&reported_group.name].clone().and_then(share_rows),
            });
        }
        Ok(positions)
    }

    /// Subtracts the offsets that partitions have skipped after a lost journal.
    async fn subtract_gaps(&self, rows: Vec<&mut PartitionProgress>) -> Result<()> {
        let positions = Vec::from_iter(rows.iter().map(|row| row.position()));
        let backlogs = self.backlogs(&positions).await?;

        for (row, backlog) in rows.into_iter().zip(backlogs) {
            if let (Some(backlog), Some(count), Some(end)) = (backlog, row.lag, row.end) {
                let unread = row.committed.unwrap_or(0)..end;
                row.lag = Some(lag_without_gaps(count, &unread, &backlog.gaps));
            }
        }
        Ok(())
    }

    /// Fills in `lag_seconds` and `lost`. They stay `None` with Apache Kafka.
    pub async fn add_backlogs(&self, mut rows: Vec<&mut PartitionProgress>) -> Result<()> {
        // Many groups read the same partitions, and most of them are at the end.
        let mut index_by_position = BTreeMap::new();
        let mut positions = Vec::new();
        let mut indexes = Vec::new();
        for row in &rows {
            let index = *index_by_position.entry((row.partition.clone(), row.committed)).or_insert(positions.len());
            if index == positions.len() {
                positions.push(row.position());
            }
            indexes.push(index);
        }
        let backlogs = self.backlogs(&positions).await?;

        for (row, index) in rows.iter_mut().zip(indexes) {
            let Some(backlog) = &backlogs[index] else { continue };
            row.lag_seconds = backlog.seconds;
            row.lost = match row.committed {
                Some(offset) if offset >= 0 => backlog.lost,
                _ => None,
            };
        }
        Ok(())
    }

    /// One entry for each position. It is `None` if the partition's leader has not reported a backlog.
    async fn backlogs(&self, positions: &[ReadPosition]) -> Result<Vec<Option<Backlog>>> {
        let mut queries = Vec::new();
        for chunk in positions.chunks(BacklogQuery::MAX_POSITIONS) {
            queries.push(self.query_backlogs(chunk));
        }

        let mut backlogs = Vec::new();
        for chunk_backlogs in join_all(queries).await {
            backlogs.extend(chunk_backlogs?);
        }
        Ok(backlogs)
    }

    async fn query_backlogs(&self, positions: &[ReadPosition]) -> Result<Vec<Option<Backlog>>> {
        let mut backlogs = match self.command(BACKLOGS, &BacklogQuery { positions: positions.to_vec() }).await {
            Ok(backlogs) => backlogs,
            Err(Error::Unsupported { .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        backlogs.resize(positions.len(), None);
        Ok(backlogs)
    }
}

fn consumer_rows(reported_group: &GroupToReport, commits: CommittedOffsets) -> Result<Vec<PartitionProgress>> {
    let mut offsets = BTreeMap::from_iter(reported_group.assigned.iter().map(|partition| (partition.clone(), None)));
    for (partition, commit) in commits {
        offsets.insert(partition, Some(commit?.offset));
    }
    Ok(offsets.into_iter().map(|(partition, offset)| PartitionProgress::new(partition, offset, None)).collect())
}

fn share_rows(offsets: ShareOffsets) -> Result<Vec<PartitionProgress>> {
    let mut rows = Vec::new();
    for (partition, offset) in offsets {
        let ShareOffset { start, lag } = offset?;
        rows.push(PartitionProgress::new(partition, Some(start), lag));
    }
    Ok(rows)
}

fn is_hidden(end: &Result<i64>) -> bool {
    end.as_ref().is_err_and(|error| error.is_denied() || error.is_not_found())
}

fn assigned_partitions(group: &Group) -> BTreeSet<TopicPartition> {
    let mut partitions = BTreeSet::new();
    for topic in group.members.iter().flat_map(|member| &member.assignment) {
        for &partition in &topic.partitions {
            partitions.insert(TopicPartition::new(&topic.topic, partition));
        }
    }
    partitions
}
