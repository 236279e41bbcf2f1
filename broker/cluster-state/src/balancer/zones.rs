//! Gives each topic equally many partitions in each zone, so that clients can keep their traffic within their own zone.

use std::collections::BTreeSet;

use crate::balancer::Reason;
use crate::balancer::layout::{Layout, PartitionPosition, TopicPosition};
use crate::balancer::limits::{IDLE_LOAD, SIGNIFICANT_LOAD};

/// Moving a partition makes two zones more even only if their numbers of partitions differ by this much.
const MIN_UNEVEN_DIFFERENCE: u32 = 2;

/// A partition that is not pinned. Sets of these are ordered by weight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MovablePartition {
    weight: u64,
    partition: PartitionPosition,
}

pub(crate) fn uneven_topics(layout: &Layout) -> Vec<TopicPosition> {
    (0..layout.topics.len()).filter(|topic| is_uneven(layout, *topic)).collect()
}

/// Whether the topic has a movable partition in a zone that has at least two more of its partitions than another zone.
fn is_uneven(layout: &Layout, topic: TopicPosition) -> bool {
    let topic = &layout.topics[topic];
    let fewest = topic.partitions_by_zone.iter().min().copied().unwrap_or(0);
    topic.partitions.iter().any(|partition| {
        let load = &layout.partitions[*partition];
        let zone = layout.brokers[load.broker].zone;
        !load.partition.is_pinned && topic.partitions_by_zone[zone] >= fewest + MIN_UNEVEN_DIFFERENCE
    })
}

/// The uneven topics that are not idle. Returns no topic if even their combined load is too small to be worth moves.
pub(crate) fn costly_topics(layout: &Layout) -> Vec<TopicPosition> {
    let mut topics = uneven_topics(layout);
    topics.retain(|topic| layout.topics[*topic].bytes >= IDLE_LOAD);
    let bytes: u64 = topics.iter().map(|topic| layout.topics[*topic].bytes).sum();
    if bytes > SIGNIFICANT_LOAD { topics } else { Vec::new() }
}

/// Moves the topic's partitions from its fullest zones to the emptiest, until their numbers differ by at most one.
pub(crate) fn spread(layout: &mut Layout, topic: TopicPosition) {
    let mut topic_counts_by_broker = layout.count_by_broker(&layout.topics[topic].partitions);
    move_to_preferred_zones(layout, topic, &mut topic_counts_by_broker);
    move_from_fullest_zones(layout, topic, &mut topic_counts_by_broker);
}

/// Moves one partition at a time from the fullest broker to the emptiest, until their zones are even or no partition can
/// move.
fn move_from_fullest_zones(layout: &mut Layout, topic: TopicPosition, topic_counts_by_broker: &mut [u32]) {
    let mut zone_weight = vec![0; layout.zones.len()];
    let mut movable_by_broker = vec![BTreeSet::new(); layout.brokers.len()];
    for &partition in &layout.topics[topic].partitions {
        let load = &layout.partitions[partition];
        zone_weight[layout.brokers[load.broker].zone] += load.weight;
        if !load.partition.is_pinned {
            movable_by_broker[load.broker].insert(MovablePartition { weight: load.weight, partition });
        }
    }

    loop {
        // `fullness` ranks a broker first by the topic's partitions in its zone, and `receiver` picks the lowest rank.
        // So `from` is in the fullest zone with a movable partition, and `to` is in the emptiest zone.
        let sources = (0..layout.brokers.len()).filter(|broker| !movable_by_broker[*broker].is_empty());
        let fullest_source = sources.max_by_key(|broker| layout.fullness(topic, *broker, topic_counts_by_broker));
        let Some(from) = fullest_source else { return };
        let to = layout.receiver(topic, None, topic_counts_by_broker);

        let from_zone = layout.brokers[from].zone;
        let to_zone = layout.brokers[to].zone;
        let partitions_in_zone = &layout.topics[topic].partitions_by_zone;
        let count_difference = partitions_in_zone[from_zone] - partitions_in_zone[to_zone];
        if count_difference < MIN_UNEVEN_DIFFERENCE {
            return;
        }

        // If all moved partitions have the ideal weight, the two zones reach equal weights when they reach equal numbers.
        let weight_difference = zone_weight[from_zone].saturating_sub(zone_weight[to_zone]);
        let ideal_weight = weight_difference / u64::from(count_difference);
        let chosen = nearest(&movable_by_broker[from], ideal_weight).expect("the broker has a movable partition");
        movable_by_broker[from].remove(&chosen);

        let MovablePartition { weight, partition } = chosen;
        layout.relocate(partition, to, Reason::Zones);
        topic_counts_by_broker[from] -= 1;
        topic_counts_by_broker[to] += 1;
        zone_weight[from_zone] -= weight;
        zone_weight[to_zone] += weight;
    }
}

fn nearest(partitions: &BTreeSet<MovablePartition>, ideal_weight: u64) -> Option<MovablePartition> {
    // The boundary sorts before every partition that has at least the ideal weight.
    let boundary = MovablePartition { weight: ideal_weight, partition: 0 };
    let below = partitions.range(..boundary).next_back();
    let above = partitions.range(boundary..).next();
    [below, above].into_iter().flatten().min_by_key(|movable| movable.weight.abs_diff(ideal_weight)).copied()
}

/// Moves partitions from zones with more than their share to their [preferred zones](Layout::preferred_zone).
fn move_to_preferred_zones(layout: &mut Layout, topic: TopicPosition, topic_counts_by_broker: &mut [u32]) {
    let partitions = layout.topics[topic].partitions.clone();
    let max_per_zone = partitions.len().div_ceil(layout.zones.len());

    for partition in partitions {
        let load = &layout.partitions[partition];
        let from = load.broker;
        let is_pinned = load.partition.is_pinned;
        let has_too_many = layout.topics[topic].partitions_by_zone[layout.brokers[from].zone] as usize > max_per_zone;
        if has_too_many
            && !is_pinned
            && let Some(zone) = layout.preferred_zone(partition)
        {
            let to = layout.receiver(topic, Some(zone), topic_counts_by_broker);
            layout.relocate(partition, to, Reason::Zones);
            topic_counts_by_broker[from] -= 1;
            topic_counts_by_broker[to] += 1;
        }
    }
}
