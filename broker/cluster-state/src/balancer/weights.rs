//! Evens out the weights (loads) of brokers. Each move lowers the sum of the squared weights, so with constant traffic the
//! moves come to an end.
//!
//! A partition moves to another zone only if that zone has fewer partitions of its topic. Partitions of different zones are
//! never swapped: the load of clients that stay in their zone does not move with a partition, so swaps would not end.
//!
//! Take two brokers of one zone with 130 and 70 MB/s, so that the mean is 100:
//!
//! * Balancing starts because they differ by more than 20 % of the mean. It ends when they differ by 10 % or less.
//! * A move is *worthwhile* for a partition of up to 48 MB/s, because the difference of 60 has to be 1.25 times its weight.
//! * A move *fits* for a partition of up to 35 MB/s, which takes neither broker more than 5 % past the mean.
//! * Moves are *urgent* if the first broker's largest partition is below 30 MB/s, and so cannot explain its excess.

use std::collections::BTreeSet;

use crate::balancer::Reason;
use crate::balancer::layout::{BrokerPosition, Layout, PartitionPosition, ZonePosition};
use crate::balancer::limits::{END_DIFFERENCE, SIGNIFICANT_LOAD, START_DIFFERENCE};

/// After a move, the target must be lighter than the source was before, by at least this share of the partition's weight.
/// Otherwise noise would move the partition back.
const MIN_GAIN: f64 = 0.25;
/// A broker's smallest partitions are not moved while their sum is below this share of its weight. Moving them would take
/// many moves and gain little.
const SMALL_SHARE: f64 = 0.05;
/// How often [`even_out`] repeats its steps at most, which bounds the time for a plan. A few times are usual.
const MAX_PASSES: usize = 32;

/// A difference between two brokers' weights is worth a move if it exceeds both of these limits.
#[derive(Clone, Copy)]
struct Threshold {
    share: f64,
    weight: u64,
}

const START_THRESHOLD: Threshold = Threshold { share: START_DIFFERENCE, weight: SIGNIFICANT_LOAD };
/// Once balancing has started, it continues down to this smaller difference.
const END_THRESHOLD: Threshold = Threshold { share: END_DIFFERENCE, weight: 0 };

/// A broker to which a partition could move.
struct Target {
    broker: BrokerPosition,
    /// The partition's broker is so far above the mean that even its small partitions move.
    is_urgent: bool,
    /// The move takes neither broker far beyond the mean, so it causes no other move.
    fits: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AllowedMoves {
    /// Only moves whose target [fits](Target::fits).
    Fitting,
    All,
}

/// The weights by which one possible move is judged, as they are before the move.
struct MoveWeights {
    partition: f64,
    source: f64,
    target: f64,
    /// The weight that both brokers should approach.
    mean: f64,
}

impl MoveWeights {
    /// Whether the source is too far above the mean, and the target below it.
    fn is_urgent(&self, largest_partition_of_source: u64) -> bool {
        // A broker may exceed the mean by a tolerance, or by its largest partition, which cannot be split.
        let mean_with_tolerance = self.mean * (1.0 + START_DIFFERENCE);
        let mean_with_largest = self.mean + largest_partition_of_source as f64;
        let tolerated_weight = mean_with_tolerance.max(mean_with_largest).max(SIGNIFICANT_LOAD as f64);
        self.source > tolerated_weight && self.target < self.mean
    }

    /// Whether the brokers differ by more than the threshold, and the move brings them clearly closer.
    fn is_worthwhile(&self, threshold: Threshold) -> bool {
        let difference = self.source - self.target;
        let min_difference = (self.mean * threshold.share).max(threshold.weight as f64);
        let gains_enough = difference >= self.partition * (1.0 + MIN_GAIN);
        self.source > self.mean && difference > min_difference && gains_enough
    }

    /// Whether neither broker passes the mean by more than half of the difference at which balancing ends.
    fn fits(&self) -> bool {
        let source_excess = self.source - self.mean;
        let target_room = self.mean - self.target;
        let allowed_overshoot = self.mean * END_DIFFERENCE / 2.0;
        self.partition <= source_excess.min(target_room) + allowed_overshoot
    }
}

/// The brokers that have a partition which is worth moving away.
pub(crate) fn overloaded(layout: &Layout) -> BTreeSet<BrokerPosition> {
    let candidates = Pass::new(layout, START_THRESHOLD).candidates(layout);
    candidates.into_iter().map(|partition| layout.partitions[partition].broker).collect()
}

/// Evens out the zones that have an overloaded broker.
pub(crate) fn even_out(layout: &mut Layout) {
    // A zone stays in this set when its brokers fall below `START_THRESHOLD`, so that its moves continue down to `END_THRESHOLD`.
    let mut zones = BTreeSet::new();
    for _ in 0..MAX_PASSES {
        zones.extend(overloaded(layout).into_iter().map(|broker| layout.brokers[broker].zone));
        if zones.is_empty() {
            return;
        }

        // The moves that cause no further move come first.
        let moved_fitting = move_partitions(layout, &zones, AllowedMoves::Fitting);
        let moved_others = move_partitions(layout, &zones, AllowedMoves::All);
        if !moved_fitting && !moved_others {
            return;
        }
    }
}

/// Tries to move each partition in `zones` once, the largest first, so that few have to move. Returns whether any moved.
fn move_partitions(layout: &mut Layout, zones: &BTreeSet<ZonePosition>, allowed: AllowedMoves) -> bool {
    let mut pass = Pass::new(layout, END_THRESHOLD);
    let mut has_moved = false;
    for partition in pass.candidates(layout) {
        let load = &layout.partitions[partition];
        if !zones.contains(&layout.brokers[load.broker].zone) {
            continue;
        }

        // Earlier moves have changed the weights, so a candidate may have another target now, or none.
        let Some(target) = pass.target(layout, partition) else { continue };
        if target.fits || allowed == AllowedMoves::All {
            pass.note_arrival(target.broker, load.weight);
            layout.relocate(partition, target.broker, Reason::Load);
            has_moved = true;
        }
    }
    has_moved
}

/// One walk over all partitions in search of moves.
struct Pass {
    threshold: Threshold,
    cluster_mean: f64,
    /// It includes the partitions that have left a broker during the pass.
    largest_weight_by_broker: Vec<u64>,
}

impl Pass {
    fn new(layout: &Layout, threshold: Threshold) -> Self {
        let mut largest = vec![0; layout.brokers.len()];
        for load in &layout.partitions {
            largest[load.broker] = load.weight.max(largest[load.broker]);
        }

        let weight: u64 = layout.zones.iter().map(|zone| zone.weight).sum();
        Self { threshold, cluster_mean: weight as f64 / layout.brokers.len() as f64, largest_weight_by_broker: largest }
    }

    fn note_arrival(&mut self, broker: BrokerPosition, weight: u64) {
        self.largest_weight_by_broker[broker] = self.largest_weight_by_broker[broker].max(weight);
    }

    /// The partitions that have a target now, the largest first.
    fn candidates(&self, layout: &Layout) -> Vec<PartitionPosition> {
        // The walk begins with the smallest partitions, and adds up the movable weight of each broker. Partitions are left
        // out until that sum reaches `SMALL_SHARE` of the broker's weight.
        let mut movable_weight = vec![0; layout.brokers.len()];
        let mut candidates = Vec::new();
        let smallest_first = layout.partitions.iter().enumerate().rev();
        for (partition, load) in smallest_first {
            let Some(target) = self.target(layout, partition) else { continue };
            movable_weight[load.broker] += load.weight;
            let small_weight_limit = layout.brokers[load.broker].weight as f64 * SMALL_SHARE;
            let is_too_small = (movable_weight[load.broker] as f64) < small_weight_limit;
            if target.is_urgent || !is_too_small {
                candidates.push(partition);
            }
        }

        candidates.reverse();
        candidates
    }

    /// The least loaded broker to which a move of the partition is allowed and worthwhile.
    fn target(&self, layout: &Layout, partition: PartitionPosition) -> Option<Target> {
        let load = &layout.partitions[partition];
        if load.partition.is_pinned || load.weight == 0 {
            return None;
        }

        let targets = [self.target_in_own_zone(layout, partition), self.target_in_other_zone(layout, partition)];
        targets.into_iter().flatten().min_by_key(|target| layout.brokers[target.broker].weight)
    }

    fn target_in_own_zone(&self, layout: &Layout, partition: PartitionPosition) -> Option<Target> {
        let load = &layout.partitions[partition];
        let zone = &layout.zones[layout.brokers[load.broker].zone];
        let lightest = zone.brokers.first()?;
        let zone_mean = zone.weight as f64 / zone.brokers.len() as f64;
        self.judge(layout, partition, lightest.broker, zone_mean)
    }

    /// Looks only at the zones that have fewer partitions of the topic than the partition's own.
    fn target_in_other_zone(&self, layout: &Layout, partition: PartitionPosition) -> Option<Target> {
        let load = &layout.partitions[partition];
        let own_zone = layout.brokers[load.broker].zone;
        let partitions_in_zone = &layout.topics[load.topic].partitions_by_zone;

        let emptier_zones =
            (0..layout.zones.len()).filter(|zone| partitions_in_zone[*zone] < partitions_in_zone[own_zone]);
        let lightest_of_each_zone = emptier_zones.filter_map(|zone| layout.zones[zone].brokers.first());
        let lightest = lightest_of_each_zone.min()?;
        self.judge(layout, partition, lightest.broker, self.cluster_mean)
    }

    /// Returns the broker as a target if a move of the partition to it is urgent or worthwhile. `mean` is the weight that both
    /// brokers should approach: the zone's mean for a move within a zone, and otherwise the cluster's.
    fn judge(
        &self,
        layout: &Layout,
        partition: PartitionPosition,
        broker: BrokerPosition,
        mean: f64,
    ) -> Option<Target> {
        let load = &layout.partitions[partition];
        let weights = MoveWeights {
            partition: load.weight as f64,
            source: layout.brokers[load.broker].weight as f64,
            target: layout.brokers[broker].weight as f64,
            mean,
        };

        let is_urgent = weights.is_urgent(self.largest_weight_by_broker[load.broker]);
        if is_urgent || weights.is_worthwhile(self.threshold) {
            Some(Target { broker, is_urgent, fits: weights.fits() })
        } else {
            None
        }
    }
}
