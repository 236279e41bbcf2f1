//! Evens out the numbers of partitions on the brokers, for topics with too little traffic to be balanced by load. An even
//! spread of each topic comes first, and an even total second.

use crate::balancer::Reason;
use crate::balancer::layout::{BrokerPosition, Layout, PartitionPosition, TopicPosition};
use crate::balancer::limits::{IDLE_LOAD, SIGNIFICANT_LOAD, SIGNIFICANT_PARTITIONS, START_DIFFERENCE};

/// The maximum number of passes, which bounds the time for a plan. A few are usual.
const MAX_PASSES: usize = 8;

/// Whether moves would lower the difference between two brokers' numbers of partitions significantly.
pub(crate) fn are_uneven(layout: &Layout) -> bool {
    let mean = layout.partitions.len() as f64 / layout.brokers.len() as f64;
    // Brokers may differ by a share of the mean, or by a fixed number of partitions if that is more.
    let allowed_difference = SIGNIFICANT_PARTITIONS.max((mean * START_DIFFERENCE) as usize);
    if largest_difference(layout) <= allowed_difference {
        return false;
    }

    // Zones, loads or pinned partitions may prevent the moves, so they are tried on a copy.
    let mut even_layout = layout.clone();
    even_out(&mut even_layout);

    // Each moved partition lowers the difference between two brokers by two. So a broker that gains half of the allowed
    // difference makes up for all of it.
    let significant_gain = allowed_difference / 2;
    layout
        .brokers
        .iter()
        .zip(&even_layout.brokers)
        .any(|(before, after)| after.partitions > before.partitions + significant_gain)
}

fn largest_difference(layout: &Layout) -> usize {
    let counts = layout.brokers.iter().map(|broker| broker.partitions);
    counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0)
}

/// Spreads each topic that is balanced by count, until no partition moves.
pub(crate) fn even_out(layout: &mut Layout) {
    let topics: Vec<_> = (0..layout.topics.len()).filter(|topic| layout.is_spread_by_count(*topic)).collect();
    for _ in 0..MAX_PASSES {
        let mut has_moved = false;
        for &topic in &topics {
            has_moved |= spread(layout, topic);
        }
        if !has_moved {
            return;
        }
    }
}

/// Spreads the partitions of one topic, and returns whether one has moved.
fn spread(layout: &mut Layout, topic: TopicPosition) -> bool {
    let partitions = layout.topics[topic].partitions.clone();
    let mut topic_counts_by_broker = layout.count_by_broker(&partitions);
    let mut has_moved = false;
    for partition in partitions {
        if let Some(to) = target(layout, partition, &topic_counts_by_broker) {
            topic_counts_by_broker[layout.partitions[partition].broker] -= 1;
            topic_counts_by_broker[to] += 1;
            layout.relocate(partition, to, Reason::PartitionCount);
            has_moved = true;
        }
    }
    has_moved
}

/// A broker's numbers of partitions. Those of the topic are compared first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PartitionCounts {
    of_topic: u32,
    total: usize,
}

/// Returns the emptiest broker that may receive the partition, if the move would make the numbers more even.
fn target(layout: &Layout, partition: PartitionPosition, topic_counts_by_broker: &[u32]) -> Option<BrokerPosition> {
    let load = &layout.partitions[partition];
    if load.partition.is_pinned {
        return None;
    }

    let receivers = (0..topic_counts_by_broker.len()).filter(|broker| may_receive(layout, *broker, partition));
    let to = receivers.min_by_key(|broker| PartitionCounts {
        of_topic: topic_counts_by_broker[*broker],
        total: layout.brokers[*broker].partitions,
    })?;

    let target_after =
        PartitionCounts { of_topic: topic_counts_by_broker[to] + 1, total: layout.brokers[to].partitions + 1 };
    let source_before = PartitionCounts {
        of_topic: topic_counts_by_broker[load.broker],
        total: layout.brokers[load.broker].partitions,
    };
    if target_after < source_before { Some(to) } else { None }
}

/// Whether the broker has room for the partition, and is in its zone or in one with fewer partitions of its topic.
fn may_receive(layout: &Layout, broker: BrokerPosition, partition: PartitionPosition) -> bool {
    let load = &layout.partitions[partition];
    let from = &layout.brokers[load.broker];
    let to = &layout.brokers[broker];
    let partitions_in_zone = &layout.topics[load.topic].partitions_by_zone;

    // The move must not give the broker a significant load, which would have to be moved away again.
    let has_room = load.weight < IDLE_LOAD || to.weight + load.weight <= SIGNIFICANT_LOAD;
    let keeps_zones_even = to.zone == from.zone || partitions_in_zone[to.zone] < partitions_in_zone[from.zone];
    has_room && keeps_zones_even
}
