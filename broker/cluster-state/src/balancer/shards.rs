//! Empties shards, so that a cluster does not pay for more busy shards than it has brokers.
//!
//! Each broker keeps its receiving shard. Its other busy shards are emptied, unless they have a pinned partition.

use std::collections::{BTreeMap, BTreeSet};

use crate::balancer::layout::Layout;
use crate::balancer::limits::BUSY_WRITES;
use crate::balancer::{Reason, ShardId};

/// Counts the shards that are busy after the moves so far.
pub(crate) fn busy_count(layout: &Layout) -> usize {
    // The key includes the broker, because shards that have yet to be added have no number.
    let mut writes_by_shard: BTreeMap<_, f64> = BTreeMap::new();
    for partition in &layout.partitions {
        let broker_and_shard = (partition.broker, layout.shard_of(partition));
        *writes_by_shard.entry(broker_and_shard).or_default() += partition.writes;
    }
    writes_by_shard.values().filter(|writes| **writes >= BUSY_WRITES).count()
}

/// Returns the busy shards that can be emptied, because their owner has another one.
pub(crate) fn surplus(layout: &Layout) -> BTreeSet<ShardId> {
    let receiving_shards: BTreeSet<_> = layout.brokers.iter().filter_map(|broker| broker.receiving_shard).collect();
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
    let surplus_shards = surplus(layout);
    let must_move: Vec<bool> =
        layout.partitions.iter().map(|load| surplus_shards.contains(&load.partition.shard)).collect();

    // All of these partitions are taken out first, so that their old places do not affect the choice of the new ones.
    for partition in (0..must_move.len()).filter(|partition| must_move[*partition]) {
        layout.take(partition, Reason::BusyShards);
    }

    for topic in 0..layout.topics.len() {
        let (moving_partitions, staying_partitions): (Vec<usize>, Vec<usize>) =
            layout.topics[topic].partitions.iter().partition(|partition| must_move[**partition]);
        let mut topic_counts_by_broker = layout.count_by_broker(&staying_partitions);
        for partition in moving_partitions {
            let to = layout.receiver(topic, layout.preferred_zone(partition), &topic_counts_by_broker);
            layout.put(partition, to);
            topic_counts_by_broker[to] += 1;
        }
    }
}
