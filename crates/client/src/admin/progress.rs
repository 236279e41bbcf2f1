//! How far a group is behind, in records and in time, also in partitions for which it has committed nothing.

use std::collections::BTreeSet;

use lockgate_common::extensions::{BacklogQuery, ReadPosition};
use serde::Serialize;

use super::client::{Admin, Api};
use super::groups::{Group, GroupKind};
use super::offsets::{Lag, OffsetSpec, TopicPartition};
use crate::error::{Error, Result};

const BACKLOGS: Api = Api::read("the lag in seconds", 0, 1);

#[derive(Clone, Debug, Serialize)]
pub struct PartitionProgress {
    #[serde(flatten)]
    pub partition: TopicPartition,
    /// `None` if the partition is assigned and has no committed offset. Then all its records count as lag.
    pub committed: Option<i64>,
    pub end: Option<i64>,
    pub lag: Option<i64>,
    /// The age of the oldest unread record.
    pub lag_seconds: Option<u64>,
    /// How many offsets were deleted before the group read them: those from the committed offset to the log start offset.
    pub lost: Option<i64>,
}

impl PartitionProgress {
    fn new(partition: TopicPartition, committed: Option<i64>, end: Option<i64>, lag: Option<i64>) -> Self {
        Self { partition, committed, end, lag, lag_seconds: None, lost: None }
    }
}

impl Admin {
    /// The progress in each of the group's partitions, sorted. [`Self::add_backlogs`] fills in `lag_seconds` and `lost`.
    pub async fn group_progress(&self, group: &Group) -> Result<Vec<PartitionProgress>> {
        let mut assigned = BTreeSet::new();
        let lags = match group.kind() {
            GroupKind::Share => self.share_group_lag(&group.group).await?,
            GroupKind::Consumer => {
                for topic in group.members.iter().flat_map(|member| &member.assignment) {
                    for &partition in &topic.partitions {
                        assigned.insert(TopicPartition::new(&topic.topic, partition));
                    }
                }
                self.group_lag(&group.group).await?
            }
        };

        let mut rows = Vec::new();
        for Lag { partition, committed, end, lag } in lags {
            assigned.remove(&partition);
            rows.push(PartitionProgress::new(partition, Some(committed), end, lag));
        }

        let uncommitted = Vec::from_iter(assigned);
        let mut starts = self.list_offsets(&uncommitted, OffsetSpec::Earliest).await?;
        for (partition, end) in self.list_offsets(&uncommitted, OffsetSpec::Latest).await? {
            // If the user cannot see the topic, the group's commits there are hidden too. Do not report them as missing.
            if end.as_ref().is_err_and(|error| error.is_denied() || error.is_not_found()) {
                continue;
            }
            let end = end.ok();
            let lag = match (starts.remove(&partition), end) {
                (Some(Ok(start)), Some(end)) => Some(end - start),
                _ => None,
            };
            rows.push(PartitionProgress::new(partition, None, end, lag));
        }

        rows.sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok(rows)
    }

    /// Sets `lag_seconds` and `lost`. Apache Kafka and earlier releases tell neither.
    pub async fn add_backlogs(&self, rows: &mut [PartitionProgress]) -> Result<()> {
        for rows in rows.chunks_mut(BacklogQuery::MAX_POSITIONS) {
            let positions = rows.iter().map(|row| ReadPosition {
                topic: row.partition.topic.clone(),
                partition: row.partition.partition,
                offset: row.committed.unwrap_or(0),
            });
            let query = BacklogQuery { positions: positions.collect() };
            let backlogs = match self.command(BACKLOGS, &query).await {
                Err(Error::Unsupported { .. }) => break,
                backlogs => backlogs?,
            };

            for (row, backlog) in rows.iter_mut().zip(backlogs) {
                let Some(backlog) = backlog else { continue };
                row.lag_seconds = backlog.seconds;
                row.lost = match row.committed {
                    Some(offset) if offset >= 0 => Some((backlog.log_start - offset).max(0)),
                    _ => None,
                };
            }
        }
        Ok(())
    }
}
