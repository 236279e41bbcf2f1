//! The lag of consumer groups, and further series that let alerts distinguish a fault from a harmless lag.
//!
//! A group's lag has a series for each partition. When the limit of series is reached, a group has *only sums*: one
//! series for each topic, which merges the values of the topic's partitions.

use std::sync::Arc;

use super::scrape::{Scrape, Value};

/// A consumer group with its own series.
#[derive(Clone, Debug, Default)]
pub struct ObservedGroup {
    pub group: Arc<str>,
    pub state: &'static str,
    pub members: usize,
    pub rebalances: i32,
    /// Sorted by topic.
    pub lags: Vec<PartitionLag>,
    /// The limit of series is reached, so this group's series are by topic and have no label `partition`.
    pub has_only_sums: bool,
    /// The group's config `alert.max.lag.ms`, in seconds.
    pub max_lag_seconds: Option<u64>,
    /// Whether the group raises no alerts on lag, commits and lost records.
    pub is_exempt: bool,
}

/// How far a group is behind in one partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionLag {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The number of records between the committed offset and the high watermark.
    pub lag: i64,
    /// The partition is assigned and has no committed offset, so `lag` counts from the log start.
    pub is_uncommitted: bool,
    /// The age of the oldest unread record, if it is known.
    pub seconds: Option<u64>,
    /// The fraction of the retention that the oldest unread record has used up. It is 0 without a committed offset.
    pub retention_used: f64,
    /// The number of records in the whole topic that were deleted before the group had committed them. `None` before
    /// the first check.
    pub lost: Option<i64>,
    pub has_member: bool,
    /// Whether the group has committed recently, and is not getting closer to the retention limit.
    pub is_catching_up: bool,
    pub stall: Option<Stall>,
}

/// A member has a partition with unread records, and commits no progress.
#[derive(Clone, Debug)]
pub struct Stall {
    /// The member's client id and address.
    pub member: String,
    pub seconds: u64,
}

/// Writes all metrics of the groups' lags. Each call of `family` begins a metric, to which the next samples belong.
pub(super) fn write(scrape: &mut Scrape, groups: &[ObservedGroup]) {
    scrape.family(
        "lockgate_group_lag",
        "Records between a group's committed offset and the high watermark, by partition",
    );
    write_partitions(scrape, groups, PartitionLag::lag_from_commit, i64::saturating_add);

    scrape.family("lockgate_group_uncommitted_lag", "Records in an assigned partition without a committed offset");
    write_partitions(scrape, groups, PartitionLag::lag_without_commit, i64::saturating_add);

    scrape.family("lockgate_group_lag_seconds", "Age of the oldest record that a group has not committed");
    write_partitions(scrape, groups, |partition| partition.seconds, u64::max);

    scrape.family("lockgate_group_retention_used_ratio", "Share of the retention that this record has used up");
    write_topics(scrape, groups, |partition| Some(partition.retention_used), f64::max);

    scrape.family("lockgate_group_lost_records_total", "Records deleted before a group had committed them");
    // Each partition has the total of its whole topic, so the values are not added up.
    write_topics(scrape, groups, |partition| partition.lost, i64::max);

    scrape.family("lockgate_group_reading", "1 if a member of the group has a partition of the topic");
    write_topics(scrape, groups, |partition| partition.has_member.then_some(1), u8::max);

    scrape.family(
        "lockgate_group_catching_up",
        "1 if the group gains in all partitions in which it is near the retention",
    );
    // The minimum is 1 only if the gauge is 1 in all partitions that have it.
    write_topics(scrape, groups, PartitionLag::catching_up_gauge, u8::min);

    write_stalls(scrape, groups);

    let limits = groups.iter().filter_map(|it| Some((&it.group, it.max_lag_seconds?)));
    scrape.by_label("lockgate_group_max_lag_seconds", "The group's config alert.max.lag.ms", "group", limits);

    scrape.family("lockgate_group_exempt", "1 for the alerts that a group does not raise");
    for ObservedGroup { group, .. } in groups.iter().filter(|group| group.is_exempt) {
        scrape.sample(&[("group", group), ("alerts", &"all")], 1);
    }
}

impl PartitionLag {
    /// The share of the retention above which a record is about to be deleted, as in the alert.
    pub const NEAR_RETENTION: f64 = 0.8;

    pub fn is_near_retention(&self) -> bool {
        self.retention_used > Self::NEAR_RETENTION
    }

    fn lag_from_commit(&self) -> Option<i64> {
        if self.is_uncommitted { None } else { Some(self.lag) }
    }

    fn lag_without_commit(&self) -> Option<i64> {
        if self.is_uncommitted { Some(self.lag) } else { None }
    }

    /// 1 if the group is catching up, and 0 if not. Only a partition near the retention has this gauge.
    fn catching_up_gauge(&self) -> Option<u8> {
        if self.is_near_retention() { Some(u8::from(self.is_catching_up)) } else { None }
    }
}

fn write_stalls(scrape: &mut Scrape, groups: &[ObservedGroup]) {
    scrape.family(
        "lockgate_group_stalled_seconds",
        "Time for which members have had unread records and committed no progress",
    );
    for group in groups {
        if group.has_only_sums {
            write_longest_stall_by_topic(scrape, group);
        } else {
            write_stalls_by_partition(scrape, group);
        }
    }
}

fn write_stalls_by_partition(scrape: &mut Scrape, ObservedGroup { group, lags, .. }: &ObservedGroup) {
    for PartitionLag { topic, partition, stall, .. } in lags {
        if let Some(Stall { member, seconds }) = stall {
            scrape
                .sample(&[("group", group), ("topic", topic), ("partition", partition), ("member", member)], *seconds);
        }
    }
}

fn write_longest_stall_by_topic(scrape: &mut Scrape, ObservedGroup { group, lags, .. }: &ObservedGroup) {
    for (topic, topic_lags) in by_topic(lags) {
        let stalls = topic_lags.iter().filter_map(|lag| lag.stall.as_ref());
        if let Some(Stall { member, seconds }) = stalls.max_by_key(|stall| stall.seconds) {
            // Prometheus treats the empty label `partition` as absent.
            scrape.sample(&[("group", group), ("topic", topic), ("partition", &""), ("member", member)], *seconds);
        }
    }
}

/// Writes a sample for each partition that has a value. For a group with only sums, `merge` combines those of a topic.
fn write_partitions<T: Into<Value>>(
    scrape: &mut Scrape,
    groups: &[ObservedGroup],
    value_of: fn(&PartitionLag) -> Option<T>,
    merge: fn(T, T) -> T,
) {
    for group in groups {
        if group.has_only_sums {
            write_topics_of_group(scrape, group, value_of, merge);
            continue;
        }

        for lag in &group.lags {
            if let Some(value) = value_of(lag) {
                scrape.sample(&[("group", &group.group), ("topic", &lag.topic), ("partition", &lag.partition)], value);
            }
        }
    }
}

/// Writes a sample for each topic of each group. `merge` combines the values of the topic's partitions.
fn write_topics<T: Into<Value>>(
    scrape: &mut Scrape,
    groups: &[ObservedGroup],
    value_of: fn(&PartitionLag) -> Option<T>,
    merge: fn(T, T) -> T,
) {
    for group in groups {
        write_topics_of_group(scrape, group, value_of, merge);
    }
}

fn write_topics_of_group<T: Into<Value>>(
    scrape: &mut Scrape,
    group: &ObservedGroup,
    value_of: fn(&PartitionLag) -> Option<T>,
    merge: fn(T, T) -> T,
) {
    for (topic, topic_lags) in by_topic(&group.lags) {
        if let Some(value) = topic_lags.iter().filter_map(value_of).reduce(merge) {
            scrape.sample(&[("group", &group.group), ("topic", topic)], value);
        }
    }
}

/// Each topic with the lags of its partitions. `lags` has to be sorted by topic.
fn by_topic(lags: &[PartitionLag]) -> impl Iterator<Item = (&Arc<str>, &[PartitionLag])> {
    lags.chunk_by(|a, b| a.topic == b.topic).map(|topic_lags| (&topic_lags[0].topic, topic_lags))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{Metrics, ObservedState};

    #[test]
    fn group_beyond_the_limit_keeps_its_sum_and_its_age() {
        let lags = [0, 1].map(|partition| PartitionLag {
            topic: "t".into(),
            partition,
            lag: 10,
            seconds: Some(70 + partition as u64),
            stall: Some(Stall { member: format!("m{partition}"), seconds: 60 + partition as u64 }),
            ..PartitionLag::default()
        });
        let group =
            ObservedGroup { group: "g".into(), lags: lags.into(), has_only_sums: true, ..ObservedGroup::default() };
        let text =
            Metrics::new(0).text(&ObservedState { groups_with_own_series: vec![group], ..ObservedState::default() });

        let series = text
            .lines()
            .filter(|line| line.starts_with("lockgate_group_lag") || line.starts_with("lockgate_group_stalled"));
        let expected = [
            r#"lockgate_group_lag{group="g",topic="t"} 20"#,
            r#"lockgate_group_lag_seconds{group="g",topic="t"} 71"#,
            r#"lockgate_group_stalled_seconds{group="g",topic="t",partition="",member="m1"} 61"#,
        ];
        assert_eq!(Vec::from_iter(series), expected);
    }
}
