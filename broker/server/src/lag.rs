//! Follows the groups that this broker coordinates: their lag in records and in seconds, and what retention takes from them.
//!
//! A scrape only reads the results of the last round, so it causes no request to another broker or to the bucket.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use lockgate_common::extensions::{BacklogQuery, ReadPosition};
use lockgate_coordinator::group::limits::MAX_GROUP_SERIES;
use lockgate_coordinator::group::{CommittedOffset, GroupSeries};
use lockgate_log::store::{Offset, PartitionId};
use lockgate_monitoring::metrics::PartitionLag;
use tokio::time::{Instant, sleep};

use super::observer::ServerObserver;

/// About the usual interval between two scrapes.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// The record at an offset that keeps moving is read only this often, since each read may be a request to the bucket.
const READ_INTERVAL: Duration = Duration::from_secs(60);
/// The share of the retention from which a record is about to be deleted, as in the alert.
const NEAR_RETENTION: f64 = 0.8;

#[derive(Default)]
pub(super) struct LagRound {
    /// One table for all groups would take megabytes from the system in each round, and as much again while it grows.
    groups: HashMap<Arc<str>, HashMap<PartitionId, Progress>>,
    /// Lost records by group and topic.
    lost: HashMap<(Arc<str>, Arc<str>), i64>,
}

impl LagRound {
    fn progress(&self, group: &str, id: PartitionId) -> Option<&Progress> {
        self.groups.get(group)?.get(&id)
    }
}

/// What is known of one group in one partition.
#[derive(Clone, Default)]
struct Progress {
    /// The partition's bounds in the last round.
    readable: Range<Offset>,
    /// Most groups never fall behind, and need no memory for this.
    delay: Option<Box<Delay>>,
}

#[derive(Clone, Default)]
struct Delay {
    /// The group's offset in the last round.
    committed: Option<CommittedOffset>,
    /// The offset for which the leader last told the two values below, and when it first did.
    measured: Option<(Offset, Instant)>,
    seconds: Option<u64>,
    retention_used: f64,
}

impl Progress {
    fn seconds(&self) -> Option<u64> {
        self.delay.as_ref().map_or(Some(0), |delay| delay.seconds)
    }

    /// The unread records that were deleted since the last round.
    fn newly_lost(&self, committed: &CommittedOffset, log_start: Offset) -> i64 {
        // A running consumer that is overtaken resets its offset within seconds, so only its previous offset shows the loss.
        let at_risk = self.delay.as_ref().filter(|delay| delay.retention_used >= NEAR_RETENTION);
        let committed = at_risk.and_then(|delay| delay.committed.as_ref()).unwrap_or(committed);
        if committed.offset < 0 { 0 } else { committed.lag(&(self.readable.start..log_start)) }
    }

    /// Takes the values of a new round, and returns whether the leader has to be asked.
    fn advance(&mut self, committed: &CommittedOffset, readable: Range<Offset>) -> bool {
        // A group that has read all that the last round saw is less than a round behind.
        let keeps_up = committed.lag(&(readable.start..self.readable.end)) == 0;
        self.readable = readable;
        if keeps_up {
            if let Some(delay) = &mut self.delay {
                delay.seconds = Some(0);
                delay.retention_used = 0.0;
            }
            return false;
        }
        let delay = self.delay.get_or_insert_default();
        delay.committed = Some(committed.clone());
        delay.measured.is_none_or(|(offset, at)| offset == committed.offset || at.elapsed() >= READ_INTERVAL)
    }
}

fn partition_id(committed: &CommittedOffset) -> PartitionId {
    PartitionId { topic: committed.topic_id, index: committed.partition }
}

impl ServerObserver {
    /// Never returns.
    pub(super) async fn follow_lags(&self) {
        loop {
            sleep(ROUND_INTERVAL).await;
            // The log starts are read before the offsets, because Kafka Streams deletes records as soon as it has committed them.
            if let Some(cluster) = &self.cluster {
                cluster.refresh_readable(&self.services).await;
            }
            let round = self.next_round(&self.lag_round.load_full()).await;
            self.lag_round.store(Arc::new(round));
        }
    }

    async fn next_round(&self, last: &LagRound) -> LagRound {
        let (groups, _) = self.services.groups.series(&self.services.cluster.catalog.image(), MAX_GROUP_SERIES);
        let mut round = LagRound::default();
        let mut keys = Vec::new();
        let mut positions = Vec::new();
        for GroupSeries { group, offsets, uncommitted, .. } in groups {
            let mut partitions = HashMap::with_capacity(offsets.len() + uncommitted.len());
            for committed in offsets.iter().chain(&uncommitted) {
                let CommittedOffset { ref topic, partition, offset, .. } = *committed;
                let id = partition_id(committed);
                let mut progress = last.progress(&group, id).cloned();
                let total = round.lost.entry((group.clone(), topic.clone()));
                let total = total.or_insert_with_key(|key| last.lost.get(key).copied().unwrap_or(0));
                // A partition that is not open has the bounds 0..0.
                let earlier_start = progress.as_ref().map_or(0, |progress| progress.readable.start);
                if let Some(readable) = self.readable(committed).filter(|it| it.end >= earlier_start) {
                    let progress = progress.get_or_insert(Progress { readable: 0..readable.end, delay: None });
                    let records = progress.newly_lost(committed, readable.start);
                    // Only the first partition of a topic is logged in a round.
                    if records > 0 && last.lost.get(&(group.clone(), topic.clone())) == Some(total) {
                        tracing::warn!(?group, %topic, partition, records, "unread records deleted");
                    }
                    *total += records;
                    if progress.advance(committed, readable) {
                        keys.push((group.clone(), id));
                        positions.push(ReadPosition { topic: topic.to_string(), partition, offset });
                    }
                }
                if let Some(progress) = progress {
                    partitions.insert(id, progress);
                }
            }
            round.groups.insert(group, partitions);
        }
        let mut backlogs = Vec::new();
        for positions in positions.chunks(BacklogQuery::MAX_POSITIONS) {
            backlogs.extend(self.services.backlogs(positions, |_| true).await);
        }
        for (((group, id), position), backlog) in keys.into_iter().zip(positions).zip(backlogs) {
            let progress = round.groups.entry(group).or_default().entry(id).or_default();
            let delay = progress.delay.get_or_insert_default();
            delay.seconds = backlog.and_then(|backlog| backlog.seconds);
            let Some(backlog) = backlog else { continue };
            delay.measured.take_if(|(offset, _)| *offset != position.offset);
            delay.measured.get_or_insert((position.offset, Instant::now()));
            // Without a commit the position is the log start, which is always about to be deleted.
            delay.retention_used = if position.offset < 0 { 0.0 } else { backlog.retention_used };
        }
        round
    }

    /// `None` if the partition is not open and its leader has not reported the high watermark yet.
    fn readable(&self, committed: &CommittedOffset) -> Option<Range<Offset>> {
        let id = partition_id(committed);
        match self.services.cluster.logs.get(id) {
            Ok(partition) => Some(partition.bounds().readable()),
            Err(_) => self.cluster.as_ref()?.readable(id),
        }
    }

    /// Counts up to the high watermark like Kafka's tools, since the group's isolation level is unknown.
    pub(super) fn lags(&self, series: &GroupSeries) -> Vec<PartitionLag> {
        let round = self.lag_round.load();
        let mut lags = Vec::new();
        for (index, committed) in series.offsets.iter().chain(&series.uncommitted).enumerate() {
            let Some(readable) = self.readable(committed) else { continue };
            let progress = round.progress(&series.group, partition_id(committed));
            let delay = progress.and_then(|progress| progress.delay.as_ref());
            let lag = committed.lag(&readable);
            lags.push(PartitionLag {
                topic: committed.topic.clone(),
                partition: committed.partition,
                lag,
                is_uncommitted: index >= series.offsets.len(),
                seconds: if lag == 0 { Some(0) } else { progress.and_then(Progress::seconds) },
                retention_used: delay.map_or(0.0, |delay| delay.retention_used),
                lost: round.lost.get(&(series.group.clone(), committed.topic.clone())).copied(),
            });
        }
        lags.sort_by(|a, b| a.topic.cmp(&b.topic));
        lags
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: Offset) -> CommittedOffset {
        CommittedOffset { topic: "t".into(), topic_id: uuid::Uuid::nil(), partition: 0, offset, snapshot: None }
    }

    #[test]
    fn each_lost_record_counts_once() {
        let mut progress = Progress::default();
        progress.advance(&at(10), 0..100);
        assert_eq!(progress.newly_lost(&at(50), 50), 0, "the consumer has deleted what it had committed");
        assert_eq!(progress.newly_lost(&at(-1), 50), 0, "nothing is committed");
        assert_eq!(progress.newly_lost(&at(10), 50), 40);
        progress.advance(&at(10), 50..100);
        assert_eq!(progress.newly_lost(&at(10), 50), 0);
        progress.delay.as_mut().unwrap().retention_used = 0.99;
        assert_eq!(progress.newly_lost(&at(100), 70), 20, "the consumer has reset its offset");
    }

    #[tokio::test(start_paused = true)]
    async fn records_are_read_only_for_groups_that_are_behind_and_once_a_minute() {
        let mut progress = Progress::default();
        assert!(!progress.advance(&at(100), 0..100));
        assert!(!progress.advance(&at(150), 0..200));
        assert!(progress.delay.is_none(), "a group that keeps up needs no more memory");
        assert!(progress.advance(&at(160), 0..300));
        progress.delay.as_mut().unwrap().measured = Some((160, Instant::now()));
        assert!(progress.advance(&at(160), 0..400), "the leader has this timestamp in its cache");
        assert!(!progress.advance(&at(170), 0..500));
        sleep(READ_INTERVAL).await;
        assert!(progress.advance(&at(180), 0..600));
    }
}
