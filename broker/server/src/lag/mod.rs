//! Follows the groups that this broker coordinates: their lag in records and in seconds, and what retention takes from them.
//!
//! A scrape only reads the results of the last round, so it causes no request to another broker or to the bucket.

mod progress;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::{CatalogImage, group_config};
use lockgate_common::display::printable;
use lockgate_common::extensions::{BacklogQuery, ReadPosition, matches_pattern};
use lockgate_coordinator::group::limits::MAX_GROUP_SERIES;
use lockgate_coordinator::group::{CommittedOffset, GroupSeries, PartitionOwner};
use lockgate_log::store::{Offset, PartitionId};
use lockgate_monitoring::metrics::{Exemption, ObservedGroup, PartitionLag, Stall};
use tokio::time::sleep;

use self::progress::Progress;
use super::observer::ServerObserver;

/// About the usual interval between two scrapes.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// The length at which a client id in a label is cut.
const CLIENT_ID_CHARACTERS: usize = 128;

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

fn owner<'a>(series: &'a GroupSeries, committed: &CommittedOffset) -> Option<&'a PartitionOwner> {
    series.owners.get(&(committed.topic.clone(), committed.partition))
}

fn member_name(owner: &PartitionOwner) -> String {
    format!("{} at {}", printable(&owner.client_id, CLIENT_ID_CHARACTERS), owner.client_host.trim_start_matches('/'))
}

fn partition_id(committed: &CommittedOffset) -> PartitionId {
    PartitionId { topic: committed.topic_id, index: committed.partition }
}

impl ServerObserver {
    /// Never returns.
    pub(super) async fn follow_lags(&self) {
        loop {
            sleep(ROUND_INTERVAL).await;
            self.services.note_arrivals();
            // The log starts are read before the offsets, because Kafka Streams deletes records as soon as it has committed them.
            if let Some(cluster) = &self.cluster {
                cluster.refresh_readable(&self.services).await;
            }
            let round = self.next_round(&self.lag_round.load_full()).await;
            self.lag_round.store(Arc::new(round));
        }
    }

    async fn next_round(&self, last: &LagRound) -> LagRound {
        let image = self.services.cluster.catalog.image();
        let (groups, _) = self.services.groups.series(&image, MAX_GROUP_SERIES);
        let mut round = LagRound::default();
        let mut keys = Vec::new();
        let mut positions = Vec::new();
        for series in &groups {
            let is_watched = self.exemption(series, &image) != Some(Exemption::All);
            for committed in self.advance_group(series, is_watched, last, &mut round) {
                keys.push((&series.group, partition_id(committed)));
                let topic = committed.topic.to_string();
                positions.push(ReadPosition { topic, partition: committed.partition, offset: committed.offset });
            }
        }

        let mut backlogs = Vec::new();
        for positions in positions.chunks(BacklogQuery::MAX_POSITIONS) {
            backlogs.extend(self.services.backlogs(positions, |_| true).await);
        }
        for ((group, id), backlog) in keys.into_iter().zip(backlogs) {
            round.groups.entry(group.clone()).or_default().entry(id).or_default().measure(backlog);
        }
        round
    }

    /// Adds a group to the new round. Returns the offsets about which their leaders have to be asked.
    fn advance_group<'a>(
        &self,
        series: &'a GroupSeries,
        is_watched: bool,
        last: &LagRound,
        round: &mut LagRound,
    ) -> Vec<&'a CommittedOffset> {
        let group = &series.group;
        let mut partitions = HashMap::with_capacity(series.offsets.len() + series.uncommitted.len());
        let mut behind = Vec::new();
        for committed in series.offsets.iter().chain(&series.uncommitted) {
            let id = partition_id(committed);
            let mut progress = last.progress(group, id).cloned();
            let key = (group.clone(), committed.topic.clone());
            let lost_before = last.lost.get(&key).copied();
            let lost = round.lost.entry(key).or_insert(lost_before.unwrap_or(0));

            // A partition that is not open has the bounds 0..0.
            let earlier_start = progress.as_ref().map_or(0, |progress| progress.readable.start);
            if let Some(readable) = self.readable(committed).filter(|it| it.end >= earlier_start) {
                let progress = progress.get_or_insert_with(|| Progress::new(committed, &readable, series.members > 0));
                let records = progress.newly_lost(committed, readable.start);
                // Only the first partition of a topic is logged in a round.
                if records > 0 && is_watched && lost_before == Some(*lost) {
                    tracing::warn!(?group, topic = %committed.topic, partition = committed.partition, records, "unread records deleted");
                }
                *lost += records;
                if progress.advance(committed, readable, owner(series, committed).is_some()) {
                    behind.push(committed);
                }
            }

            if let Some(progress) = progress {
                partitions.insert(id, progress);
            }
        }
        round.groups.insert(group.clone(), partitions);
        behind
    }

    /// `None` if the partition is not open and its leader has not reported the high watermark yet.
    fn readable(&self, committed: &CommittedOffset) -> Option<Range<Offset>> {
        let id = partition_id(committed);
        match self.services.cluster.logs.get(id) {
            Ok(partition) => Some(partition.bounds().readable()),
            Err(_) => self.cluster.as_ref()?.readable(id),
        }
    }

    /// A group whose owner has stated its greatest lag is never exempt.
    fn exemption(&self, series: &GroupSeries, image: &CatalogImage) -> Option<Exemption> {
        let settings = &self.services.config.groups;
        if group_config::max_lag(&series.group, image).is_some() {
            None
        } else if settings.alert_exempt.iter().any(|pattern| matches_pattern(pattern, &series.group)) {
            Some(Exemption::All)
        } else if settings.alert_without_members {
            None
        } else if series.members == 0 && series.is_short_lived {
            Some(Exemption::All)
        } else {
            Some(Exemption::WithoutMembers)
        }
    }

    pub(super) fn observe_group(&self, series: GroupSeries, image: &CatalogImage) -> ObservedGroup {
        ObservedGroup {
            state: series.state.name(),
            members: series.members,
            rebalances: series.rebalances,
            lags: self.lags(&series),
            has_only_sums: series.has_only_sums,
            max_lag_seconds: group_config::max_lag(&series.group, image).map(|lag| lag.as_secs()),
            exemption: self.exemption(&series, image),
            group: series.group,
        }
    }

    /// Counts up to the high watermark like Kafka's tools, since the group's isolation level is unknown.
    fn lags(&self, series: &GroupSeries) -> Vec<PartitionLag> {
        let round = self.lag_round.load();
        let mut lags = Vec::new();
        for (index, committed) in series.offsets.iter().chain(&series.uncommitted).enumerate() {
            let Some(readable) = self.readable(committed) else { continue };
            let progress = round.progress(&series.group, partition_id(committed));
            let lag = committed.lag(&readable);
            let owner = owner(series, committed);
            let stall = owner.zip(progress.and_then(|progress| progress.stall(committed.offset)));
            let is_shared = committed.snapshot.is_some() && series.members > 0;

            lags.push(PartitionLag {
                topic: committed.topic.clone(),
                partition: committed.partition,
                lag,
                is_uncommitted: index >= series.offsets.len(),
                seconds: if lag == 0 { Some(0) } else { progress.and_then(Progress::seconds) },
                retention_used: progress.map_or(0.0, Progress::retention_used),
                lost: round.lost.get(&(series.group.clone(), committed.topic.clone())).copied(),
                has_member: owner.is_some() || is_shared,
                is_catching_up: progress.is_some_and(Progress::is_catching_up),
                stall: stall.map(|(owner, time)| Stall { member: member_name(owner), seconds: time.as_secs() }),
            });
        }
        lags.sort_by(|a, b| a.topic.cmp(&b.topic));
        lags
    }
}
