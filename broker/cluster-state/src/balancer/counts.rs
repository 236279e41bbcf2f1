//! Spreads partitions without a load by their number: first those of each topic, then all.

use crate::balancer::Reason;
use crate::balancer::layout::Layout;
use crate::balancer::limits::{IDLE_LOAD, SIGNIFICANT_LOAD, SIGNIFICANT_PARTITIONS, START_DIFFERENCE};

/// The maximum number of passes, which bounds the time for a plan. A few are usual.
const MAX_PASSES: usize = 8;

/// Whether moves would lower the difference between two brokers' numbers of partitions significantly.
pub(crate) fn are_uneven(layout: &Layout) -> bool {
    let mean = layout.partitions.len() as f64 / layout.brokers.len() as f64;
    let allowed = SIGNIFICANT_PARTITIONS.max((mean * START_DIFFERENCE) as usize);
    if largest_difference(layout) <= allowed {
        return false;
    }

    // Zones, loads or pinned partitions may demand the difference.
    let mut evened = layout.clone();
    even_out(&mut evened);
    let mut brokers = layout.brokers.iter().zip(&evened.brokers);
    brokers.any(|(now, then)| then.partitions > now.partitions + allowed / 2)
}

fn largest_difference(layout: &Layout) -> usize {
    let counts = layout.brokers.iter().map(|broker| broker.partitions);
    counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0)
}

pub(crate) fn even_out(layout: &mut Layout) {
    let topics: Vec<_> = (0..layout.topics.len()).filter(|topic| layout.is_spread_by_count(*topic)).collect();
    for _ in 0..MAX_PASSES {
        if topics.iter().filter(|topic| spread(layout, **topic)).count() == 0 {
            return;
        }
    }
}

/// Spreads the partitions of one topic, and returns whether one has moved.
fn spread(layout: &mut Layout, topic: usize) -> bool {
    let partitions = layout.topics[topic].partitions.clone();
    let mut counts = layout.count_by_broker(&partitions);
    let mut has_moved = false;
    for partition in partitions {
        if let Some(to) = target(layout, partition, &counts) {
            counts[layout.partitions[partition].broker] -= 1;
            counts[to] += 1;
            layout.relocate(partition, to, Reason::PartitionCount);
            has_moved = true;
        }
    }
    has_moved
}

fn target(layout: &Layout, partition: usize, counts: &[u32]) -> Option<usize> {
    let load = &layout.partitions[partition];
    let from = &layout.brokers[load.broker];
    let in_zone = &layout.topics[load.topic].in_zone;
    let is_allowed = |at: &usize| {
        let to = &layout.brokers[*at];
        // A significant load would have to be moved away again.
        let has_room = load.weight < IDLE_LOAD || to.weight + load.weight <= SIGNIFICANT_LOAD;
        has_room && (to.zone == from.zone || in_zone[to.zone] < in_zone[from.zone])
    };
    let to = (0..counts.len()).filter(is_allowed).min_by_key(|at| (counts[*at], layout.brokers[*at].partitions))?;
    let is_better = (counts[to] + 1, layout.brokers[to].partitions + 1) < (counts[load.broker], from.partitions);
    (is_better && !load.partition.is_pinned).then_some(to)
}
