//! Finds the imbalances of a settled cluster, and the moves that repair them. Both depend only on the cluster and its loads.
//!
//! A plan is made by moving partitions in a [`Layout`]. Surplus shards are emptied first. Then the zones, the brokers'
//! weights and their numbers of partitions are evened out.

use std::collections::BTreeSet;
use std::fmt;

use crate::balancer::history::LoadHistory;
use crate::balancer::layout::{Layout, NewShards};
use crate::balancer::{BrokerId, Cluster, PartitionKey, ShardId, counts, shards, weights, zones};

/// An imbalance that is worth moves if it lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    BusyShards,
    Zones,
    PartitionCounts,
    Overloaded(BrokerId),
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BusyShards => formatter.write_str("more shards are busy than there are brokers"),
            Self::Zones => formatter.write_str("topics are spread unevenly over the zones"),
            Self::PartitionCounts => formatter.write_str("some brokers have many more partitions than others"),
            Self::Overloaded(broker) => write!(formatter, "broker {broker} has more load than others"),
        }
    }
}

/// Why a partition moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    BusyShards,
    Zones,
    Load,
    PartitionCount,
}

impl Reason {
    pub const ALL: [Self; 4] = [Self::BusyShards, Self::Zones, Self::Load, Self::PartitionCount];

    /// The name in the status, in logs and in the label of a metric.
    pub fn name(self) -> &'static str {
        match self {
            Self::BusyShards => "busy-shards",
            Self::Zones => "uneven-zones",
            Self::Load => "uneven-load",
            Self::PartitionCount => "uneven-count",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    pub partition: PartitionKey,
    pub from_shard: ShardId,
    /// The target shard; `None` if it has to be added first.
    pub to_shard: Option<ShardId>,
    pub from_broker: BrokerId,
    pub to_broker: BrokerId,
    /// The partition's bytes in and out per second.
    pub bytes: u64,
    pub reason: Reason,
}

impl Move {
    fn needs_new_shard(&self) -> bool {
        self.to_shard.is_none()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The number of new shards. If there are any, the moves are only a forecast: the plan is made again when they have owners.
    pub shards_to_add: u32,
    /// The moves, the largest first.
    pub moves: Vec<Move>,
}

/// Who asks for a plan. A command also makes moves that gain nothing at the present load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    Automatic,
    Command,
}

pub(crate) struct Findings {
    pub(crate) found: Vec<Finding>,
    /// No broker has a significant load.
    pub(crate) is_quiet: bool,
}

/// Lists the cluster's imbalances, without planning moves.
pub(crate) fn examine(cluster: &Cluster, history: &LoadHistory) -> Findings {
    let layout = current_layout(cluster, history);

    let mut found: Vec<_> =
        weights::overloaded(&layout).into_iter().map(|broker| Finding::Overloaded(layout.brokers[broker].id)).collect();
    if !zones::costly_topics(&layout).is_empty() {
        found.push(Finding::Zones);
    }
    if has_surplus_shards(cluster, &layout) {
        found.push(Finding::BusyShards);
    }
    if counts::are_uneven(&layout) {
        found.push(Finding::PartitionCounts);
    }
    Findings { found, is_quiet: layout.is_quiet }
}

/// Plans the moves that even out the cluster, and counts the new shards that they need.
pub(crate) fn plan(cluster: &Cluster, history: &LoadHistory, trigger: Trigger) -> Plan {
    let max_new_shards = room_for_shards(cluster);
    let layout = current_layout(cluster, history);
    let has_uneven_counts = counts::are_uneven(&layout);
    let moves = plan_moves(cluster, layout, trigger);
    if !moves.iter().any(Move::needs_new_shard) {
        return Plan { shards_to_add: 0, moves };
    }

    // A new shard is worth its cost only for partitions with traffic, or if the numbers of partitions are uneven.
    let brokers_needing_shard: BTreeSet<_> = moves
        .iter()
        .filter(|planned| planned.needs_new_shard())
        .filter(|planned| planned.bytes > 0 || has_uneven_counts)
        .map(|planned| planned.to_broker)
        .collect();

    // If new shards would get only a few idle partitions, the plan is made again without them.
    if brokers_needing_shard.is_empty() {
        let layout_without_new_shards = Layout::new(cluster, history, NewShards::Forbidden);
        return Plan { shards_to_add: 0, moves: plan_moves(cluster, layout_without_new_shards, trigger) };
    }
    Plan { shards_to_add: brokers_needing_shard.len().min(max_new_shards) as u32, moves }
}

fn current_layout(cluster: &Cluster, history: &LoadHistory) -> Layout {
    let new_shards = if room_for_shards(cluster) > 0 { NewShards::Allowed } else { NewShards::Forbidden };
    Layout::new(cluster, history, new_shards)
}

/// How many shards may be added: the balancer adds shards only until there are as many as serving brokers.
fn room_for_shards(cluster: &Cluster) -> usize {
    cluster.brokers_accepting_shards().count().saturating_sub(cluster.shards as usize)
}

/// Whether more shards are busy than there are brokers, and some of them can be emptied.
fn has_surplus_shards(cluster: &Cluster, layout: &Layout) -> bool {
    !shards::surplus(layout).is_empty() && shards::busy_count(layout) > cluster.brokers_accepting_shards().count()
}

/// Runs the steps of a plan. Surplus shards are emptied first if too many shards are busy, either now or after a trial run
/// of the other steps.
fn plan_moves(cluster: &Cluster, mut layout: Layout, trigger: Trigger) -> Vec<Move> {
    if !has_surplus_shards(cluster, &layout) {
        let mut trial_layout = layout.clone();
        even_out(&mut trial_layout, trigger);
        if !has_surplus_shards(cluster, &trial_layout) {
            return moves_of(&trial_layout);
        }
    }

    shards::empty_surplus(&mut layout);
    even_out(&mut layout, trigger);
    moves_of(&layout)
}

fn even_out(layout: &mut Layout, trigger: Trigger) {
    // A command spreads every uneven topic, even one whose traffic is not worth the moves.
    let topics = match trigger {
        Trigger::Automatic => zones::costly_topics(layout),
        Trigger::Command => zones::uneven_topics(layout),
    };
    for topic in topics {
        zones::spread(layout, topic);
    }

    weights::even_out(layout);
    if trigger == Trigger::Command || counts::are_uneven(layout) {
        counts::even_out(layout);
    }
}

/// Lists the partitions that the layout has in another shard than before.
fn moves_of(layout: &Layout) -> Vec<Move> {
    let mut moves = Vec::new();
    for load in &layout.partitions {
        let Some(reason) = load.reason else {
            // No step has moved this partition.
            continue;
        };
        assert!(!load.partition.is_pinned, "a pinned partition is never moved");

        let from_shard = load.partition.shard;
        let to_shard = layout.shard_of(load);
        if to_shard != Some(from_shard) {
            moves.push(Move {
                partition: load.partition.key,
                from_shard,
                to_shard,
                from_broker: layout.brokers[load.broker_before_plan].id,
                to_broker: layout.brokers[load.broker].id,
                bytes: load.bytes,
                reason,
            });
        }
    }
    moves
}
