//! Counts the records of many topics at once, and those of them that exceed a retention.

use std::collections::BTreeMap;

use time::OffsetDateTime;

use super::client::Admin;
use super::offsets::{StartsAndEnds, TopicPartition};
use super::routing::KeyResults;
use super::topics::Topic;
use crate::error::Result;

/// A topic, and the limits that its records are compared with.
pub(super) struct Retention<'a> {
    pub(super) topic: &'a Topic,
    pub(super) max_age_ms: Option<i64>,
    pub(super) max_bytes_per_partition: Option<i64>,
}

/// The numbers count offsets, so they include transaction markers and compacted records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordCounts {
    pub(super) total: i64,
    /// The number of records that are already beyond the limits.
    pub(super) expired: i64,
}

/// What the leaders have said about the partitions.
struct Logs {
    bounds: StartsAndEnds,
    /// The first offset that is young enough, or a negative number if none is. Only for logs with records and a limit of age.
    first_kept_offsets: KeyResults<TopicPartition, i64>,
    /// Only for logs with records and a limit of size.
    sizes_in_bytes: KeyResults<TopicPartition, i64>,
}

impl Retention<'_> {
    fn partitions(&self) -> Vec<TopicPartition> {
        self.topic.partitions.iter().map(|partition| TopicPartition::new(&self.topic.name, partition.index)).collect()
    }

    /// Fails if any partition has failed.
    fn count(&self, logs: &Logs) -> Result<RecordCounts> {
        let mut counts = RecordCounts::default();
        for partition in self.partitions() {
            let start = logs.bounds.starts[&partition].clone()?;
            let end = logs.bounds.ends[&partition].clone()?;
            let records = end - start;

            let expired_by_age = match logs.first_kept_offsets.get(&partition).cloned().transpose()? {
                None => 0,
                Some(..0) => records,
                Some(first_kept) => first_kept.clamp(start, end) - start,
            };
            let expired_by_size =
                match (logs.sizes_in_bytes.get(&partition).cloned().transpose()?, self.max_bytes_per_partition) {
                    (Some(size_bytes), Some(max_bytes_per_partition)) => {
                        excess_records(records, size_bytes, max_bytes_per_partition)
                    }
                    _ => 0,
                };

            counts.total += records;
            // Both limits delete the oldest records first, so the larger number includes the smaller one.
            counts.expired += expired_by_age.max(expired_by_size);
        }
        Ok(counts)
    }
}

/// Estimates how many of a log's `records` exceed the limit, assuming that all have the same size.
fn excess_records(records: i64, size_bytes: i64, max_bytes_per_partition: i64) -> i64 {
    let excess_bytes = (size_bytes - max_bytes_per_partition).max(0);
    let excess_fraction = excess_bytes as f64 / size_bytes.max(1) as f64;
    (records as f64 * excess_fraction).ceil() as i64
}

impl Admin {
    /// One result for each of these distinct topics, in their order.
    pub(super) async fn count_records(&self, retentions: &[Retention<'_>]) -> Vec<Result<RecordCounts>> {
        match self.describe_logs(retentions).await {
            Ok(logs) => retentions.iter().map(|retention| retention.count(&logs)).collect(),
            Err(error) => vec![Err(error); retentions.len()],
        }
    }

    async fn describe_logs(&self, retentions: &[Retention<'_>]) -> Result<Logs> {
        let mut partitions = Vec::new();
        for retention in retentions {
            partitions.extend(retention.partitions());
        }
        let bounds = self.list_starts_and_ends(&partitions).await?;

        // The time is rounded up to the end of the current second.
        let now_ms = OffsetDateTime::now_utc().unix_timestamp() * 1000 + 999;
        let mut oldest_kept_ms = BTreeMap::new();
        let mut partitions_to_measure = Vec::new();
        for retention in retentions {
            for partition in retention.partitions() {
                let (Ok(start), Ok(end)) = (&bounds.starts[&partition], &bounds.ends[&partition]) else { continue };
                if start == end {
                    continue;
                }
                if let Some(max_age_ms) = retention.max_age_ms {
                    oldest_kept_ms.insert(partition.clone(), now_ms.saturating_sub(max_age_ms).max(0));
                }
                if retention.max_bytes_per_partition.is_some() {
                    partitions_to_measure.push(partition);
                }
            }
        }

        let (first_kept_offsets, sizes_in_bytes) =
            tokio::join!(self.find_times(&oldest_kept_ms), self.request_sizes(&partitions_to_measure));
        Ok(Logs { bounds, first_kept_offsets: first_kept_offsets?, sizes_in_bytes: sizes_in_bytes? })
    }
}
