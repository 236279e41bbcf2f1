//! Follows the groups that this broker coordinates: their lag in records and in seconds, and the unread records that
//! retention has deleted (*lost* records).
//!
//! All groups are measured in regular *rounds*. A scrape combines the current offsets with the results of the last round, so
//! it causes no request to another broker or to the bucket.
//!
//! A round has two steps. First, the [`Progress`] of each group in each partition is advanced from the last round.
//! Then, wherever a group is behind, the partition's leader is asked for the backlog.
//!
//! A partition's *readable* offsets are those from its log start offset to its high watermark.

mod absence;
mod membership;
mod progress;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::{CatalogImage, group_config};
use lockgate_common::display::printable;
use lockgate_coordinator::group::limits::MAX_GROUP_SERIES;
use lockgate_coordinator::group::{CommittedOffset, GroupSeries, PartitionOwner};
use lockgate_extensions::{BacklogQuery, ReadPosition, matches_pattern};
use lockgate_log::store::{Offset, PartitionId};
use lockgate_monitoring::metrics::{ObservedGroup, PartitionLag, Stall};
use lockgate_services::cluster::LeaderLocation;
use tokio::time::sleep;

use self::absence::Absences;
use self::membership::TimeWithMembers;
use self::progress::{Progress, Retention};
use super::observer::ServerObserver;

/// About the usual interval between two scrapes.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);
const MAX_LABEL_CLIENT_ID_CHARACTERS: usize = 128;

/// The results of one round.
#[derive(Default)]
pub(super) struct LagRound {
    /// The progress by group and partition. Each group has its own table: a single table would need an allocation of
    /// megabytes in each round, and a second one while it grows.
    groups: HashMap<Arc<str>, HashMap<PartitionId, Progress>>,
    lost_by_group_and_topic: HashMap<(Arc<str>, Arc<str>), i64>,
    times_with_members: HashMap<Arc<str>, TimeWithMembers>,
    absences: Absences,
}

impl LagRound {
    /// The groups that have had neither members nor offsets for longer than their greatest lag.
    pub(super) fn overdue_groups(&self, image: &CatalogImage) -> Vec<String> {
        self.absences.overdue(image)
    }

    fn progress(&self, group: &str, id: PartitionId) -> Option<&Progress> {
        self.groups.get(group)?.get(&id)
    }
}

struct BacklogQuestion<'a> {
    group: &'a Arc<str>,
    committed: &'a CommittedOffset,
    retention: Retention,
}

struct NewRound<'a> {
    image: &'a CatalogImage,
    previous: &'a LagRound,
    result: LagRound,
    /// The first step collects these, and the second step sends them to the leaders.
    questions: Vec<BacklogQuestion<'a>>,
    /// The retention by topic name. It is cached because many groups read the same topics.
    retentions: HashMap<&'a str, Retention>,
}

impl NewRound<'_> {
    fn count_loss(&mut self, group: &Arc<str>, topic: &Arc<str>, loss: Option<Loss>, has_alerts: bool) {
        let key = (group.clone(), topic.clone());
        let previous_total = self.previous.lost_by_group_and_topic.get(&key).copied();
        // A topic comes here twice in a round if only some of its partitions have commits.
        let total = self.result.lost_by_group_and_topic.entry(key).or_insert(previous_total.unwrap_or(0));

        let Some(Loss { first_partition, records }) = loss else { return };
        *total += records;

        // A loss that is found in the topic's first round may be old, so it is not logged.
        let is_first_round = previous_total.is_none();
        if has_alerts && !is_first_round {
            tracing::warn!(?group, %topic, partition = first_partition, records, "unread records deleted");
        }
    }
}

struct Loss {
    first_partition: i32,
    records: i64,
}

fn by_topic(offsets: &[CommittedOffset]) -> impl Iterator<Item = &[CommittedOffset]> {
    offsets.chunk_by(|one, other| one.topic_id == other.topic_id)
}

/// The group's member to which the partition is assigned.
fn owner<'a>(series: &'a GroupSeries, committed: &CommittedOffset) -> Option<&'a PartitionOwner> {
    series.owners.get(&(committed.topic.clone(), committed.partition))
}

fn member_name(owner: &PartitionOwner) -> String {
    format!(
        "{} at {}",
        printable(&owner.client_id, MAX_LABEL_CLIENT_ID_CHARACTERS),
        owner.client_host.trim_start_matches('/')
    )
}

fn partition_id(committed: &CommittedOffset) -> PartitionId {
    PartitionId { topic: committed.topic_id, index: committed.partition }
}

struct PartitionStep {
    progress: Progress,
    lost_records: i64,
    must_ask_leader: bool,
}

/// Advances a group's progress in one partition from the last round, or begins to follow it.
fn advance_partition(
    last_progress: Option<Progress>,
    series: &GroupSeries,
    committed: &CommittedOffset,
    readable: Range<Offset>,
    retention: Retention,
) -> PartitionStep {
    let group_has_members = series.members > 0;
    let mut progress = last_progress.unwrap_or_else(|| Progress::new(committed, &readable, group_has_members));
    let lost_records = progress.newly_lost(committed, readable.start);

    let is_assigned = owner(series, committed).is_some();
    let needs_backlog = progress.advance(committed, readable, is_assigned);

    // For a group without members, the backlog is derived from the leader's last answer where possible.
    let is_extrapolated = if needs_backlog && !group_has_members { progress.extrapolate(retention) } else { false };
    PartitionStep { progress, lost_records, must_ask_leader: needs_backlog && !is_extrapolated }
}

fn stall(owner: Option<&PartitionOwner>, progress: Option<&Progress>, offset: Offset) -> Option<Stall> {
    let owner = owner?;
    let duration = progress?.stall(offset)?;
    Some(Stall { member: member_name(owner), seconds: duration.as_secs() })
}

impl ServerObserver {
    /// Measures the lags in regular rounds. Never returns.
    pub(super) async fn follow_lags(&self) {
        loop {
            sleep(ROUND_INTERVAL).await;
            // Sample the high watermarks, from which this broker as a leader tells which records are new.
            self.services.backlogs().note_arrivals();

            // Log start offsets are read before committed offsets. Kafka Streams deletes records as soon as it has committed
            // them, so in the other order these records would count as lost.
            if let Some(cluster) = &self.cluster {
                cluster.refresh_readable(&self.services).await;
            }
            let round = self.next_round(&self.lag_round.load_full()).await;
            self.lag_round.store(Arc::new(round));
        }
    }

    async fn next_round(&self, previous: &LagRound) -> LagRound {
        let image = self.services.cluster.catalog.image();
        let (groups, omitted_series) = self.services.groups.series(&image, MAX_GROUP_SERIES);
        let mut round = NewRound {
            image: &image,
            previous,
            result: LagRound::default(),
            questions: Vec::new(),
            retentions: HashMap::new(),
        };
        for series in &groups {
            self.advance_group(series, &mut round);
        }

        // A group whose series are omitted would look absent.
        if omitted_series == 0 {
            let present = groups.iter().filter(|series| series.members > 0 || !series.offsets.is_empty());
            let present = present.map(|series| &*series.group).collect();
            let is_coordinated =
                |group: &str| self.services.cluster.group_coordinator_location(group) == LeaderLocation::ThisBroker;
            round.result.absences = previous.absences.after_round(&image, &present, is_coordinated);
        }

        for questions in round.questions.chunks(BacklogQuery::MAX_POSITIONS) {
            self.ask_leaders(questions, &mut round.result).await;
        }
        round.result
    }

    async fn ask_leaders(&self, questions: &[BacklogQuestion<'_>], result: &mut LagRound) {
        let mut positions = Vec::new();
        for BacklogQuestion { committed, .. } in questions {
            let topic = committed.topic.to_string();
            positions.push(ReadPosition { topic, partition: committed.partition, offset: committed.offset });
        }

        // The result has an entry for each position, which is `None` if it is unknown.
        let backlogs = self.services.backlogs().measure(&positions, &|_topic| true).await;
        for (question, backlog) in questions.iter().zip(backlogs) {
            let partitions = result.groups.entry(question.group.clone()).or_default();
            let progress = partitions.entry(partition_id(question.committed)).or_default();
            progress.measure(backlog, question.retention);
        }
    }

    fn advance_group<'a>(&self, series: &'a GroupSeries, round: &mut NewRound<'a>) {
        let group = &series.group;
        let has_alerts = !self.is_exempt(series, round.image, round.previous);
        let time_with_members = round.previous.times_with_members.get(group).copied().unwrap_or_default();
        round.result.times_with_members.insert(group.clone(), time_with_members.after_round(series.members));

        let mut partitions = HashMap::with_capacity(series.offsets.len() + series.uncommitted.len());
        // `series.uncommitted` has the assigned partitions without a commit, each with the offset -1.
        for offsets in by_topic(&series.offsets).chain(by_topic(&series.uncommitted)) {
            let topic = &offsets[0].topic;
            let loss = self.advance_topic(series, offsets, &mut partitions, round);
            round.count_loss(group, topic, loss, has_alerts);
        }
        round.result.groups.insert(group.clone(), partitions);
    }

    fn advance_topic<'a>(
        &self,
        series: &'a GroupSeries,
        offsets: &'a [CommittedOffset],
        partitions: &mut HashMap<PartitionId, Progress>,
        round: &mut NewRound<'a>,
    ) -> Option<Loss> {
        let topic = &offsets[0].topic;
        let retention = *round.retentions.entry(topic).or_insert_with(|| self.retention(topic, round.image));
        let last_partitions = round.previous.groups.get(&series.group);

        let mut loss = None;
        for committed in offsets {
            let id = partition_id(committed);
            let last_progress = last_partitions.and_then(|partitions| partitions.get(&id)).cloned();

            let Some(readable) = self.plausible_bounds(committed, last_progress.as_ref()) else {
                // Without bounds, the progress is carried over unchanged.
                if let Some(progress) = last_progress {
                    partitions.insert(id, progress);
                }
                continue;
            };

            let step = advance_partition(last_progress, series, committed, readable, retention);
            if step.lost_records > 0 {
                let loss = loss.get_or_insert(Loss { first_partition: committed.partition, records: 0 });
                loss.records += step.lost_records;
            }
            if step.must_ask_leader {
                round.questions.push(BacklogQuestion { group: &series.group, committed, retention });
            }
            partitions.insert(id, step.progress);
        }
        loss
    }

    /// The partition's readable offsets, unless they end before the last round's log start offset. That happens with a partition
    /// that is not open, whose bounds are 0..0.
    fn plausible_bounds(&self, committed: &CommittedOffset, last_progress: Option<&Progress>) -> Option<Range<Offset>> {
        let last_log_start = last_progress.map_or(0, |progress| progress.readable.start);
        let readable = self.readable(committed)?;
        if readable.end >= last_log_start { Some(readable) } else { None }
    }

    fn retention(&self, topic: &str, image: &CatalogImage) -> Retention {
        let defaults = image.config_defaults(&self.services.config.topic_defaults);
        image.topic(topic).map(|topic| Retention::of(&topic.log_config(&defaults))).unwrap_or_default()
    }

    /// Returns the partition's readable offsets, or `None` if it is not open here and its leader has not reported them.
    fn readable(&self, committed: &CommittedOffset) -> Option<Range<Offset>> {
        let id = partition_id(committed);
        match self.services.cluster.logs.get(id) {
            Ok(partition) => Some(partition.bounds().readable()),
            Err(_) => self.cluster.as_ref()?.readable(id),
        }
    }

    /// Whether a group raises no alerts. A group with a configured maximum lag is never exempt.
    fn is_exempt(&self, series: &GroupSeries, image: &CatalogImage, round: &LagRound) -> bool {
        if group_config::max_lag(&series.group, image).is_some() {
            return false;
        }

        let patterns = &self.services.config.groups.alert_exempt;
        let time_with_members = round.times_with_members.get(&series.group).copied().unwrap_or_default();
        patterns.iter().any(|pattern| matches_pattern(pattern, &series.group))
            || time_with_members.is_abandoned(series.members, series.is_short_lived)
    }

    pub(super) fn observe_group(&self, series: GroupSeries, image: &CatalogImage) -> ObservedGroup {
        ObservedGroup {
            state: series.state.name(),
            members: series.members,
            rebalances: series.rebalances,
            lags: self.lags(&series),
            has_only_sums: series.has_only_sums,
            max_lag_seconds: group_config::max_lag(&series.group, image).map(|lag| lag.as_secs()),
            is_exempt: self.is_exempt(&series, image, &self.lag_round.load()),
            group: series.group,
        }
    }

    /// The group's lag in each partition. As in Kafka's tools, it counts up to the high watermark, since the group's isolation
    /// level is unknown.
    fn lags(&self, series: &GroupSeries) -> Vec<PartitionLag> {
        let round = self.lag_round.load();
        let mut lags = Vec::new();
        for committed in &series.offsets {
            if let Some(lag) = self.partition_lag(series, committed, &round) {
                lags.push(lag);
            }
        }
        for uncommitted in &series.uncommitted {
            if let Some(lag) = self.partition_lag(series, uncommitted, &round) {
                lags.push(PartitionLag { is_uncommitted: true, ..lag });
            }
        }

        lags.sort_by(|a, b| a.topic.cmp(&b.topic));
        lags
    }

    /// The group's lag from one offset. `None` while the partition's readable offsets are unknown.
    fn partition_lag(
        &self,
        series: &GroupSeries,
        committed: &CommittedOffset,
        round: &LagRound,
    ) -> Option<PartitionLag> {
        let readable = self.readable(committed)?;
        let progress = round.progress(&series.group, partition_id(committed));
        let lag = match progress {
            Some(progress) => progress.unread_records(readable, committed),
            None => committed.lag(&readable),
        };
        let owner = owner(series, committed);
        // A share group lists no owners of partitions, so any of its members counts as a reader.
        let is_share_group = committed.snapshot.is_some();
        let is_read_by_share_group = is_share_group && series.members > 0;

        Some(PartitionLag {
            topic: committed.topic.clone(),
            partition: committed.partition,
            lag,
            is_uncommitted: false,
            seconds: if lag == 0 { Some(0) } else { progress.and_then(Progress::seconds) },
            retention_used: progress.map_or(0.0, Progress::retention_used),
            lost: round.lost_by_group_and_topic.get(&(series.group.clone(), committed.topic.clone())).copied(),
            has_member: owner.is_some() || is_read_by_share_group,
            is_catching_up: progress.is_some_and(Progress::is_catching_up),
            stall: stall(owner, progress, committed.offset),
        })
    }
}
