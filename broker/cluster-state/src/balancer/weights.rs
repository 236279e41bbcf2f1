//! Evens out the weights of brokers. Each move lowers the sum of their squared loads, so moves end while the loads stay.
//!
//! A partition changes its zone only for one with fewer partitions of its topic. Partitions of different zones are never
//! swapped: the load of clients that stay in their zone does not move with a partition, so swaps would not end.

use std::collections::BTreeSet;

use crate::balancer::Reason;
use crate::balancer::layout::Layout;
use crate::balancer::limits::{END_DIFFERENCE, SIGNIFICANT_LOAD, START_DIFFERENCE};

/// Share of a partition's weight by which a move has to lower the higher load. Otherwise noise would move it back.
const MIN_GAIN: f64 = 0.25;
/// The smallest partitions of a broker stay, up to this share of its weight: many moves would gain little.
const SMALL_SHARE: f64 = 0.05;
/// The maximum number of passes, which bounds the time for a plan. A few are usual.
const MAX_PASSES: usize = 32;

/// The difference between two brokers that is worth a move: above a share of the mean, and above some weight.
#[derive(Clone, Copy)]
struct Threshold {
    share: f64,
    weight: u64,
}

const START: Threshold = Threshold { share: START_DIFFERENCE, weight: SIGNIFICANT_LOAD };
const END: Threshold = Threshold { share: END_DIFFERENCE, weight: 0 };

struct Target {
    broker: usize,
    /// The source has more than both the mean with its tolerance and the mean plus its largest partition.
    is_urgent: bool,
    /// The move takes neither broker beyond the mean, so it causes no other move.
    fits: bool,
}

/// Brokers whose load is worth moves.
pub(crate) fn overloaded(layout: &Layout) -> BTreeSet<usize> {
    let candidates = Pass::new(layout, START).candidates(layout);
    candidates.into_iter().map(|partition| layout.partitions[partition].broker).collect()
}

/// Evens out the zones that have an overloaded broker.
pub(crate) fn even_out(layout: &mut Layout) {
    let mut zones = BTreeSet::new();
    for _ in 0..MAX_PASSES {
        zones.extend(overloaded(layout).into_iter().map(|broker| layout.brokers[broker].zone));
        if zones.is_empty() {
            return;
        }

        // The moves that cause no further move come first.
        let moved_fitting = move_partitions(layout, &zones, true);
        let moved_others = move_partitions(layout, &zones, false);
        if !moved_fitting && !moved_others {
            return;
        }
    }
}

/// Offers each partition once, the largest first, so that few have to move. Returns whether one did.
fn move_partitions(layout: &mut Layout, zones: &BTreeSet<usize>, must_fit: bool) -> bool {
    let mut pass = Pass::new(layout, END);
    let mut has_moved = false;
    for partition in pass.candidates(layout) {
        let load = &layout.partitions[partition];
        if zones.contains(&layout.brokers[load.broker].zone)
            && let Some(target) = pass.target(layout, partition)
            && (target.fits || !must_fit)
        {
            pass.largest[target.broker] = pass.largest[target.broker].max(load.weight);
            layout.relocate(partition, target.broker, Reason::Load);
            has_moved = true;
        }
    }
    has_moved
}

struct Pass {
    threshold: Threshold,
    /// The mean weight of all brokers.
    mean: f64,
    /// The largest partition that each broker has had during the pass.
    largest: Vec<u64>,
}

impl Pass {
    fn new(layout: &Layout, threshold: Threshold) -> Self {
        let mut largest = vec![0; layout.brokers.len()];
        for load in &layout.partitions {
            largest[load.broker] = load.weight.max(largest[load.broker]);
        }

        let weight: u64 = layout.zones.iter().map(|zone| zone.weight).sum();
        Self { threshold, mean: weight as f64 / layout.brokers.len() as f64, largest }
    }

    /// The partitions that have a target now, the largest first.
    fn candidates(&self, layout: &Layout) -> Vec<usize> {
        // The walk begins with the smallest partitions, and adds up the movable weight of each broker.
        let mut smaller = vec![0; layout.brokers.len()];
        let mut candidates = Vec::new();
        for (partition, load) in layout.partitions.iter().enumerate().rev() {
            let Some(target) = self.target(layout, partition) else { continue };
            smaller[load.broker] += load.weight;
            let small_share = layout.brokers[load.broker].weight as f64 * SMALL_SHARE;
            if target.is_urgent || smaller[load.broker] as f64 >= small_share {
                candidates.push(partition);
            }
        }

        candidates.reverse();
        candidates
    }

    /// The least loaded broker to which a move of the partition is allowed and worthwhile.
    fn target(&self, layout: &Layout, partition: usize) -> Option<Target> {
        let load = &layout.partitions[partition];
        if load.partition.is_pinned || load.weight == 0 {
            return None;
        }

        let targets = [self.target_in_own_zone(layout, partition), self.target_in_other_zone(layout, partition)];
        targets.into_iter().flatten().min_by_key(|target| layout.brokers[target.broker].weight)
    }

    fn target_in_own_zone(&self, layout: &Layout, partition: usize) -> Option<Target> {
        let load = &layout.partitions[partition];
        let zone = &layout.zones[layout.brokers[load.broker].zone];
        let &(_, lightest) = zone.brokers.first()?;
        let zone_mean = zone.weight as f64 / zone.brokers.len() as f64;
        self.judge(layout, partition, lightest, zone_mean)
    }

    /// Looks only at the zones that have fewer partitions of the topic than the partition's own.
    fn target_in_other_zone(&self, layout: &Layout, partition: usize) -> Option<Target> {
        let load = &layout.partitions[partition];
        let own = layout.brokers[load.broker].zone;
        let in_zone = &layout.topics[load.topic].in_zone;
        let &(_, lightest) = layout
            .zones
            .iter()
            .zip(in_zone)
            .filter(|(_, count)| **count < in_zone[own])
            .filter_map(|(zone, _)| zone.brokers.first())
            .min()?;
        self.judge(layout, partition, lightest, self.mean)
    }

    /// Returns the broker as a target if a move of the partition to it is urgent or worthwhile.
    fn judge(&self, layout: &Layout, partition: usize, broker: usize, mean: f64) -> Option<Target> {
        let load = &layout.partitions[partition];
        let from = layout.brokers[load.broker].weight as f64;
        let to = layout.brokers[broker].weight as f64;
        let weight = load.weight as f64;
        let difference = from - to;

        let bound = (mean * (1.0 + START_DIFFERENCE)).max(mean + self.largest[load.broker] as f64);
        let is_urgent = from > bound.max(SIGNIFICANT_LOAD as f64) && to < mean;
        let is_worthwhile = from > mean
            && difference > (mean * self.threshold.share).max(self.threshold.weight as f64)
            && difference >= weight * (1.0 + MIN_GAIN);
        if !is_urgent && !is_worthwhile {
            return None;
        }

        let fits = weight <= (from - mean).min(mean - to) + mean * END_DIFFERENCE / 2.0;
        Some(Target { broker, is_urgent, fits })
    }
}
