//! Gives each topic equally many partitions in each zone, so that clients can stay in theirs.

use std::collections::BTreeSet;

use crate::balancer::Reason;
use crate::balancer::layout::Layout;
use crate::balancer::limits::{IDLE_LOAD, SIGNIFICANT_LOAD};

pub(crate) fn uneven_topics(layout: &Layout) -> Vec<usize> {
    (0..layout.topics.len()).filter(|topic| is_uneven(layout, *topic)).collect()
}

/// Whether the topic has a movable partition in a zone that has at least two more of its partitions than another zone.
fn is_uneven(layout: &Layout, topic: usize) -> bool {
    let topic = &layout.topics[topic];
    let fewest = topic.in_zone.iter().min().copied().unwrap_or(0);
    topic.partitions.iter().any(|partition| {
        let load = &layout.partitions[*partition];
        let zone = layout.brokers[load.broker].zone;
        !load.partition.is_pinned && topic.in_zone[zone] >= fewest + 2
    })
}

/// The uneven topics that are not idle, if together they have a significant load.
pub(crate) fn costly_topics(layout: &Layout) -> Vec<usize> {
    let mut topics = uneven_topics(layout);
    topics.retain(|topic| layout.topics[*topic].bytes >= IDLE_LOAD);
    let bytes: u64 = topics.iter().map(|topic| layout.topics[*topic].bytes).sum();
    if bytes > SIGNIFICANT_LOAD { topics } else { Vec::new() }
}

/// Moves the topic's partitions from its fullest zones to the emptiest, until their numbers differ by at most one.
pub(crate) fn spread(layout: &mut Layout, topic: usize) {
    let mut counts = layout.count_by_broker(&layout.topics[topic].partitions);
    move_to_preferred_zones(layout, topic, &mut counts);

    let mut zone_weight = vec![0; layout.zones.len()];
    let mut movable = vec![BTreeSet::new(); layout.brokers.len()];
    for &at in &layout.topics[topic].partitions {
        let load = &layout.partitions[at];
        zone_weight[layout.brokers[load.broker].zone] += load.weight;
        if !load.partition.is_pinned {
            movable[load.broker].insert((load.weight, at));
        }
    }

    let by_count = layout.is_spread_by_count(topic);
    loop {
        let in_zone = &layout.topics[topic].in_zone;
        let fullest = (0..movable.len()).filter(|at| !movable[*at].is_empty()).max_by_key(|at| {
            let broker = &layout.brokers[*at];
            let weight = if by_count { 0 } else { broker.weight };
            (in_zone[broker.zone], weight, counts[*at], broker.partitions)
        });
        let Some(from) = fullest else { return };

        let to = layout.receiver(topic, None, &counts);
        let from_zone = layout.brokers[from].zone;
        let to_zone = layout.brokers[to].zone;
        let difference = in_zone[from_zone] - in_zone[to_zone];
        if difference < 2 {
            return;
        }

        // With partitions of this size, the two zones get equal weight when they have equal numbers.
        let ideal = zone_weight[from_zone].saturating_sub(zone_weight[to_zone]) / u64::from(difference);
        let (weight, partition) = nearest(&movable[from], ideal).expect("the broker has a movable partition");

        movable[from].remove(&(weight, partition));
        layout.relocate(partition, to, Reason::Zones);
        counts[from] -= 1;
        counts[to] += 1;
        zone_weight[from_zone] -= weight;
        zone_weight[to_zone] += weight;
    }
}

/// Finds the partition whose weight is nearest to `ideal`, in a set of weights and positions.
fn nearest(partitions: &BTreeSet<(u64, usize)>, ideal: u64) -> Option<(u64, usize)> {
    let below = partitions.range(..(ideal, 0)).next_back();
    let above = partitions.range((ideal, 0)..).next();
    [below, above].into_iter().flatten().min_by_key(|(weight, _)| weight.abs_diff(ideal)).copied()
}

/// Moves partitions out of zones with more than their share, beginning with those whose number belongs to another zone.
fn move_to_preferred_zones(layout: &mut Layout, topic: usize, counts: &mut [u32]) {
    let partitions = layout.topics[topic].partitions.clone();
    let most = partitions.len().div_ceil(layout.zones.len());

    for partition in partitions {
        let load = &layout.partitions[partition];
        let from = load.broker;
        let is_pinned = load.partition.is_pinned;
        let has_too_many = layout.topics[topic].in_zone[layout.brokers[from].zone] as usize > most;
        if has_too_many
            && !is_pinned
            && let Some(zone) = layout.preferred_zone(partition)
        {
            let to = layout.receiver(topic, Some(zone), counts);
            layout.relocate(partition, to, Reason::Zones);
            counts[from] -= 1;
            counts[to] += 1;
        }
    }
}
