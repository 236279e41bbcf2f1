//! Empties shards, so that a cluster does not pay for more busy ones than it has brokers.

use std::collections::{BTreeMap, BTreeSet};

use crate::balancer::layout::Layout;
use crate::balancer::limits::BUSY_WRITES;
use crate::balancer::{Reason, ShardId};

/// Counts the shards that are busy after the moves so far.
pub(crate) fn busy_count(layout: &Layout) -> usize {
    // The key includes the broker, because shards that have yet to be added have no number.
    let mut writes: BTreeMap<_, f64> = BTreeMap::new();
    for partition in &layout.partitions {
        *writes.entry((partition.broker, layout.shard_of(partition))).or_default() += partition.writes;
    }
    writes.values().filter(|writes| **writes >= BUSY_WRITES).count()
}

/// Returns the busy shards that can be emptied, because their owner has another one.
pub(crate) fn surplus(layout: &Layout) -> BTreeSet<ShardId> {
    let receiving_shards: BTreeSet<_> = layout.brokers.iter().filter_map(|broker| broker.shard).collect();
    layout
        .shards
        .iter()
        .filter(|(number, shard)| shard.is_busy() && !shard.has_pinned && !receiving_shards.contains(number))
        .map(|(number, _)| *number)
        .collect()
}

/// Empties the surplus shards. A move to another broker costs the same as one to the owner's other shard, so each
/// partition goes where it fits best.
pub(crate) fn empty_surplus(layout: &mut Layout) {
    let surplus = surplus(layout);
    let leaves: Vec<_> = layout.partitions.iter().map(|load| surplus.contains(&load.partition.shard)).collect();
    for partition in (0..leaves.len()).filter(|partition| leaves[*partition]) {
        layout.take(partition, Reason::BusyShards);
    }

    for topic in 0..layout.topics.len() {
        let (leaving, staying): (Vec<usize>, Vec<usize>) =
            layout.topics[topic].partitions.iter().partition(|partition| leaves[**partition]);
        let mut counts = layout.count_by_broker(&staying);
        for partition in leaving {
            let to = layout.receiver(topic, layout.preferred_zone(partition), &counts);
            layout.put(partition, to);
            counts[to] += 1;
        }
    }
}
